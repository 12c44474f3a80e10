//! The arguments of `FT.SEARCH`, `FT.AGGREGATE` and `FT.TAGVALS`. Every node that takes part parses them.

use crate::aggregate::{Pipeline, PipelineParser};
use crate::args::{Args, is, unknown_option};
use crate::cursor::CursorOptions;
use crate::edition::Edition;
use crate::error::{Result, check_limit, rejected, shown, unsupported};
use crate::geo::Circle;
use crate::highlight::{Highlight, HighlightOptions};
use crate::limits::{FIELDS_MAX, RESULTS_MAX};
use crate::plan::score::Scorer;
use crate::query::parse::{Context, parse};
use crate::query::{Clause, Query};
use crate::row::{Projection, Source};
use crate::schema::{FieldKind, Schema};
use crate::text::Language;
use base::Duration;
use bytes::Bytes;
use std::borrow::Cow;
use std::sync::Arc;

const UNSUPPORTED: &[&str] = &[
    "SUMMARIZE",
    "SLOP",
    "INORDER",
    "EXPANDER",
    "EXPLAINSCORE",
    "PAYLOAD",
    "WITHPAYLOADS",
    "WITHSORTKEYS",
    "FORMAT",
];

/// A parsed search.
#[derive(Debug)]
pub struct Request {
    pub(crate) schema: Arc<Schema>,
    pub(crate) edition: Edition,
    pub(crate) query: Query,
    /// The scoring function; `None` if no score is needed.
    pub(crate) scorer: Option<Scorer>,
    /// The values that each row has from the start.
    pub(crate) columns: Vec<Source>,
    /// The parts of each document that the reply has; `None` for no content at all.
    pub(crate) projection: Option<Projection>,
    /// Whether a JSON path returns all its matches, as in dialect 3.
    pub(crate) as_arrays: bool,
    pub(crate) output: Output,
    cursor: Option<CursorOptions>,
    timeout: Option<Duration>,
}

#[derive(Debug)]
pub(crate) enum Output {
    Page(Page),
    Aggregate(Pipeline),
    /// The tags of this field, each as a row.
    Tags(usize),
}

/// The results of `FT.SEARCH`.
#[derive(Debug, Default)]
pub(crate) struct Page {
    pub(crate) offset: usize,
    pub(crate) count: usize,
    /// The column to sort by, and whether in descending order.
    pub(crate) sort: Option<(usize, bool)>,
    pub(crate) with_scores: bool,
    pub(crate) highlight: Option<Highlight>,
    /// The columns that are returned before the content, with their names.
    pub(crate) shown: Vec<(Bytes, usize)>,
}

/// The options that `FT.SEARCH` and `FT.AGGREGATE` share.
struct Options<'a> {
    context: Context<'a>,
    scorer: Scorer,
    timeout: Option<Duration>,
}

/// The options of `FT.SEARCH` that can be resolved only once its query is parsed.
#[derive(Default)]
struct SearchOptions<'a> {
    has_no_content: bool,
    /// The fields of RETURN, each with its name in the reply.
    returned: Option<Vec<(&'a [u8], &'a [u8])>>,
    sort: Option<(&'a [u8], bool)>,
    filters: Vec<Clause>,
    highlight: Option<HighlightOptions<'a>>,
}

impl Request {
    /// Parses a whole command: its name, the index, the query and the options.
    pub fn parse(schema: &Arc<Schema>, args: &[&[u8]], edition: Edition) -> Result<Self> {
        let [command, _, query, options @ ..] = args else {
            return Err(rejected("No query string provided"));
        };
        let context = Context::new(schema, edition);
        let (common, args) = (Options { context, scorer: Scorer::Bm25, timeout: None }, Args(options));
        match command {
            _ if is(command, "FT.TAGVALS") => Self::tags(schema, query, common),
            _ if is(command, "FT.AGGREGATE") => Self::aggregate(schema, query, common, args),
            _ => Self::search(schema, query, common, args),
        }
    }

    /// The rules by which every node must parse this request.
    pub fn edition(&self) -> Edition {
        self.edition
    }

    /// Whether the shards must first report their statistics.
    pub fn needs_statistics(&self) -> bool {
        self.scorer.is_some_and(|scorer| scorer != Scorer::Document)
    }

    /// The value of TIMEOUT.
    pub fn timeout(&self) -> Option<Duration> {
        self.timeout
    }

    /// The options of WITHCURSOR. With them, the output is for [`Pages`](crate::cursor::Pages).
    pub fn cursor(&self) -> Option<CursorOptions> {
        self.cursor
    }

    fn tags(schema: &Arc<Schema>, name: &[u8], common: Options<'_>) -> Result<Self> {
        let field =
            schema.field(name).ok_or_else(|| rejected(format_args!("No such field: `{}`", shown(name))))?;
        if !matches!(schema.fields[field].kind, FieldKind::Tag { .. }) {
            return Err(rejected(format_args!("Not a tag field: `{}`", shown(name))));
        }
        Ok(Self { output: Output::Tags(field), ..Self::aggregate(schema, b"*", common, Args(&[]))? })
    }

    fn search<'a>(
        schema: &Arc<Schema>,
        text: &[u8],
        mut common: Options<'a>,
        mut args: Args<'a>,
    ) -> Result<Self> {
        let (mut page, mut options) = (Page { count: 10, ..Page::default() }, SearchOptions::default());
        while let Some(option) = args.keyword() {
            match &option[..] {
                "WITHSCORES" => page.with_scores = true,
                "LIMIT" => (page.offset, page.count) = limit(&mut args)?,
                _ => options.parse(&option, &mut args, &mut common)?,
            }
        }
        let mut query = parse(text, &common.context)?;
        if !options.filters.is_empty() {
            options.filters.push(query.clause);
            query.clause = Clause::And(std::mem::take(&mut options.filters));
        }
        let mut columns = Vec::new();
        let projection = options.resolve(&common.context, &query, &mut page, &mut columns)?;
        if let Some((highlight, projection)) = options.highlight.as_ref().zip(projection.as_ref()) {
            if schema.is_json && common.context.dialect > 2 {
                return Err(unsupported("HIGHLIGHT of JSON beyond DIALECT 2"));
            }
            page.highlight = Some(highlight.resolve(schema, &query.clause, projection)?);
        }
        let is_ranked = page.sort.is_none() && page.count > 0 && query.knn.is_none();
        Ok(Self {
            schema: Arc::clone(schema),
            edition: common.context.edition,
            scorer: (page.with_scores || is_ranked).then(|| common.scorer_for(&query)),
            query,
            columns,
            projection,
            as_arrays: common.context.dialect > 2,
            output: Output::Page(page),
            cursor: None,
            timeout: common.timeout,
        })
    }

    fn aggregate<'a>(
        schema: &Arc<Schema>,
        text: &[u8],
        mut common: Options<'a>,
        mut args: Args<'a>,
    ) -> Result<Self> {
        let (mut parser, mut cursor) = (PipelineParser::default(), None);
        while let Some(option) = args.keyword() {
            if option == "WITHCURSOR" {
                cursor = Some(CursorOptions::parse(&mut args)?);
            } else if !parser.parse_step(&option, &mut args)? {
                common.parse(&option, &mut args)?;
            }
        }
        let query = parse(text, &common.context)?;
        let (pipeline, columns, projection) = parser.finish(&query, &common.context)?;
        Ok(Self {
            schema: Arc::clone(schema),
            edition: common.context.edition,
            scorer: columns.iter().any(|it| matches!(it, Source::Score)).then(|| common.scorer_for(&query)),
            query,
            columns,
            projection,
            as_arrays: common.context.dialect > 2,
            output: Output::Aggregate(pipeline),
            cursor,
            timeout: common.timeout,
        })
    }
}

impl<'a> Options<'a> {
    fn parse(&mut self, option: &str, args: &mut Args<'a>) -> Result<()> {
        let context = &mut self.context;
        match option {
            "VERBATIM" => context.language = None,
            "NOSTOPWORDS" => context.tokenizer = Cow::Owned(context.tokenizer.without_stop_words()),
            "LANGUAGE" => {
                let language = Language::named(args.value(option)?)?;
                context.language = context.language.as_ref().map(|_| Cow::Owned(language));
            }
            "DIALECT" => match args.count(option)? {
                // Dialect 4 differs from dialect 3 only in how Redis executes a search.
                dialect @ 1..=4 => context.dialect = dialect,
                other => return Err(unsupported(format_args!("DIALECT {other}"))),
            },
            "TIMEOUT" => {
                self.timeout =
                    Some(Duration::from_millis(args.count(option)? as u64)).filter(|it| !it.is_zero())
            }
            "PARAMS" => {
                let (pairs, []) = args.list(option)?.as_chunks() else {
                    return Err(rejected("Parameters must be specified in PARAM VALUE pairs"));
                };
                if let Some([name, _]) =
                    pairs.iter().find(|[name, value]| context.parameters.insert(name, value).is_some())
                {
                    return Err(rejected(format_args!("Duplicate parameter `{}`", shown(name))));
                }
            }
            "SCORER" => {
                self.scorer = match &shown(args.value(option)?).to_ascii_uppercase()[..] {
                    "BM25STD" | "BM25" => Scorer::Bm25,
                    "TFIDF" => Scorer::TfIdf,
                    "TFIDF.DOCNORM" => Scorer::TfIdfByLength,
                    "DOCSCORE" => Scorer::Document,
                    other => return Err(unsupported(format_args!("SCORER {other}"))),
                }
            }
            // These options are ignored, because the total is always exact.
            "WITHCOUNT" | "WITHOUTCOUNT" => {}
            _ => return Err(unknown_option(option, UNSUPPORTED)),
        }
        Ok(())
    }

    /// The scorer to use. Without words or a choice of tags, all matches are equally good, so none is scored.
    fn scorer_for(&self, query: &Query) -> Scorer {
        if query.clause.is_ranked(false) { self.scorer } else { Scorer::Document }
    }
}

impl<'a> SearchOptions<'a> {
    fn parse(&mut self, option: &str, args: &mut Args<'a>, common: &mut Options<'a>) -> Result<()> {
        let (schema, context) = (common.context.schema, &mut common.context);
        let mut field = |kind: &str| {
            let name = args.value(option)?;
            let found = schema.field(name).filter(|field| schema.fields[*field].kind.name() == kind);
            found.ok_or_else(|| {
                rejected(format_args!("{option}: the index has no {kind} field `{}`", shown(name)))
            })
        };
        match option {
            "NOCONTENT" => self.has_no_content = true,
            "HIGHLIGHT" => self.highlight = Some(HighlightOptions::parse(args)?),
            "RETURN" => self.returned.get_or_insert_default().extend(named(args.list(option)?)?),
            "SORTBY" => {
                let name = args.value(option)?;
                self.sort =
                    Some((name.strip_prefix(b"@").unwrap_or(name), !args.eat("ASC") && args.eat("DESC")));
            }
            "INKEYS" => {
                self.filters.push(Clause::Keys(args.list(option)?.iter().map(|key| key.to_vec()).collect()))
            }
            "INFIELDS" => {
                let names = args.list(option)?;
                context.fields &=
                    schema.text_bits(|field| names.is_empty() || names.contains(&&field.name[..]));
            }
            "FILTER" => {
                let field = field("NUMERIC")?;
                let (min, max) = context.bounds(args.value(option)?, args.value(option)?)?;
                self.filters.push(Clause::Range { field, min, max });
            }
            "GEOFILTER" => {
                let field = field("GEO")?;
                let [longitude, latitude, radius, unit] = [(); 4].map(|()| args.value(option));
                self.filters.push(Clause::Near {
                    field,
                    circle: Circle::parse([longitude?, latitude?, radius?, unit?])?,
                });
            }
            _ => common.parse(option, args)?,
        }
        Ok(())
    }

    /// Resolves the names of SORTBY and RETURN.
    fn resolve(
        &self,
        context: &Context<'_>,
        query: &Query,
        page: &mut Page,
        columns: &mut Vec<Source>,
    ) -> Result<Option<Projection>> {
        let schema = context.schema;
        if let Some((name, is_descending)) = self.sort {
            let unknown = || rejected(format_args!("Property `{}` not loaded nor in schema", shown(name)));
            // As in Redis, the text of JSON documents keeps its case.
            let may_fold = !schema.is_json || context.edition < Edition::V27;
            columns.push(match Source::named(name, context, query).ok_or_else(unknown)? {
                Source::Field(field, _) => {
                    Source::Field(field, may_fold && schema.fields[field].sorts_folded())
                }
                source => source,
            });
            page.sort = Some((0, is_descending));
        }
        if self.has_no_content || self.returned.as_ref().is_some_and(Vec::is_empty) {
            return Ok(None);
        }
        let mut show = |name: &[u8], source| {
            page.shown.push((Bytes::copy_from_slice(name), columns.len()));
            columns.push(source);
        };
        let Some(returned) = &self.returned else {
            for (vector, query) in query.vectors.iter().enumerate() {
                query.alias.iter().for_each(|alias| show(alias, Source::Distance(vector)));
            }
            // As in Redis, a JSON result also shows the SORTBY field. A hash's content has that field anyway.
            if let Some((name, field)) =
                self.sort.filter(|_| schema.is_json).and_then(|(name, _)| Some((name, schema.field(name)?)))
            {
                show(name, Source::Field(field, false));
            }
            return Ok(Some(Projection::Whole));
        };
        let mut content = Vec::new();
        for (at, (identifier, name)) in returned.iter().enumerate() {
            match Source::in_content(identifier, context, query) {
                _ if returned[..at].iter().any(|(_, earlier)| earlier == name) => {}
                Some(source @ Source::Distance(_)) => show(name, source),
                source => content.extend(source.map(|source| (Bytes::copy_from_slice(name), source))),
            }
        }
        Ok(Some(Projection::Named(content)))
    }
}

impl Source {
    /// Resolves a name to a vector's distance, a field of the schema, or the key.
    pub(crate) fn named(name: &[u8], context: &Context<'_>, query: &Query) -> Option<Self> {
        let distance = query
            .vectors
            .iter()
            .position(|vector| vector.alias.as_deref() == Some(name))
            .map(Source::Distance);
        let field = || context.schema.field(name).map(|field| Source::Field(field, false));
        distance.or_else(field).or((name == b"__key").then_some(Source::Key))
    }

    /// Like `named`, but also resolves any field of a hash, or a JSON path.
    pub(crate) fn in_content(name: &[u8], context: &Context<'_>, query: &Query) -> Option<Self> {
        let schema = context.schema;
        let other = || {
            schema.locator(name, context.edition).ok().filter(|_| !schema.is_json || name.starts_with(b"$"))
        };
        Self::named(name, context, query).or_else(|| other().map(Source::Other))
    }
}

/// Parses the offset and the count of LIMIT.
pub(crate) fn limit(args: &mut Args<'_>) -> Result<(usize, usize)> {
    let (offset, count) = (args.count("LIMIT")?, args.count("LIMIT")?);
    check_limit(offset.max(count), RESULTS_MAX, "results in LIMIT", "search-results-max")?;
    Ok((offset, count))
}

/// Parses the list of RETURN or LOAD: identifiers, each with its name, which AS may give.
pub(crate) fn named<'a>(list: &'a [&'a [u8]]) -> Result<Vec<(&'a [u8], &'a [u8])>> {
    let (mut args, mut all) = (Args(list), Vec::new());
    while let Some(identifier) = args.next() {
        let identifier = identifier.strip_prefix(b"@").unwrap_or(identifier);
        all.push((identifier, args.alias()?.unwrap_or(identifier)));
    }
    check_limit(all.len(), FIELDS_MAX, "returned fields", "search-fields-max")?;
    Ok(all)
}
