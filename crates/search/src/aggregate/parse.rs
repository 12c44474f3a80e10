//! Parses the steps of `FT.AGGREGATE`, and resolves their names to columns.
//!
//! Parsing takes two passes, because the query and PARAMS define names too, and PARAMS may come last.

use super::expression::Expression;
use super::functions::Function;
use super::group::{Grouping, Reducer, ReducerKind};
use super::{Arrangement, Pipeline, Step};
use crate::args::{Args, bad_value, is};
use crate::edition::Edition;
use crate::error::{Result, check_limit, rejected, shown, unsupported};
use crate::limits::FIELDS_MAX;
use crate::query::Query;
use crate::query::parse::Context;
use crate::request::{limit, named};
use crate::row::{Projection, Source};
use crate::schema::{FieldKind, Flag};
use bytes::Bytes;
use json::path::Path;

type List<'a> = &'a [&'a [u8]];

/// The steps as they were written.
#[derive(Default)]
pub(crate) struct PipelineParser<'a> {
    steps: Vec<Written<'a>>,
    loads_all: bool,
    adds_scores: bool,
}

enum Written<'a> {
    Load(List<'a>),
    Apply(&'a [u8], &'a [u8]),
    Filter(&'a [u8]),
    /// The keys, and each reducer's function, arguments and name.
    Group(List<'a>, Vec<(String, List<'a>, Option<&'a [u8]>)>),
    Sort(List<'a>, Option<usize>),
    Limit(usize, usize),
}

/// The columns of the rows at one step.
struct Columns<'a> {
    query: &'a Query,
    context: &'a Context<'a>,
    /// The columns' names. A later column hides an earlier column of the same name.
    names: Vec<Bytes>,
    /// The source of each column before the first GROUPBY.
    sources: Vec<Source>,
    is_grouped: bool,
    /// The columns that APPLY has set.
    computed: Vec<usize>,
    /// In edition 26: the columns of SORTABLE hash fields that no LOAD has named. That edition folds their
    /// case only for GROUPBY.
    folded: Vec<usize>,
    /// The JSON paths that are returned as arrays.
    arrays: Vec<(Bytes, Source)>,
    loads_all: bool,
}

impl<'a> PipelineParser<'a> {
    /// Parses the step that `option` begins. Returns false if `option` isn't part of the pipeline.
    pub(crate) fn parse_step(&mut self, option: &str, args: &mut Args<'a>) -> Result<bool> {
        match option {
            "ADDSCORES" => self.adds_scores = true,
            "LOAD" if args.eat("*") => self.loads_all = true,
            "LOAD" => self.steps.push(Written::Load(args.list(option)?)),
            "APPLY" => {
                let expression = args.value(option)?;
                self.steps.push(Written::Apply(expression, args.alias()?.unwrap_or(expression)));
            }
            "FILTER" => self.steps.push(Written::Filter(args.value(option)?)),
            "GROUPBY" => {
                let (keys, mut reducers) = (args.list(option)?, Vec::new());
                while args.eat("REDUCE") {
                    reducers.push((args.keyword().unwrap_or_default(), args.list("REDUCE")?, args.alias()?));
                }
                self.steps.push(Written::Group(keys, reducers));
            }
            "SORTBY" => {
                let (keys, max) =
                    (args.list(option)?, args.eat("MAX").then(|| args.count("MAX")).transpose()?);
                self.steps.push(Written::Sort(keys, max));
            }
            "LIMIT" => self.steps.push(limit(args).map(|(offset, count)| Written::Limit(offset, count))?),
            _ => return Ok(false),
        }
        check_limit(self.steps.len(), FIELDS_MAX, "steps", "search-fields-max").map(|()| true)
    }

    /// Resolves the names. Returns the pipeline, the sources of its rows' first columns, and the projection
    /// for `LOAD *`.
    pub(crate) fn finish(
        self,
        query: &Query,
        context: &Context<'_>,
    ) -> Result<(Pipeline, Vec<Source>, Option<Projection>)> {
        let (names, sources, mut steps) = (Vec::new(), Vec::new(), Vec::new());
        let mut columns = Columns {
            query,
            context,
            names,
            sources,
            is_grouped: false,
            computed: Vec::new(),
            folded: Vec::new(),
            arrays: Vec::new(),
            loads_all: self.loads_all,
        };
        for alias in query.vectors.iter().filter_map(|vector| vector.alias.as_ref()) {
            columns.find(alias)?;
        }
        if self.adds_scores {
            columns.add(b"__score", Source::Score)?;
        }
        for step in self.steps {
            match step {
                Written::Load(list) => {
                    named(list)?.into_iter().try_for_each(|(from, name)| columns.load(from, name))?
                }
                Written::Apply(text, name) => {
                    let expression = columns.expression(text)?;
                    let column =
                        columns.position(name).map_or_else(|| columns.add(name, Source::Computed), Ok)?;
                    columns.computed.push(column);
                    columns.folded.retain(|other| *other != column);
                    columns.arrays.retain(|(other, _)| other != name);
                    steps.push(Step::Apply(column, expression));
                }
                Written::Filter(text) => steps.push(Step::Filter(columns.expression(text)?)),
                Written::Group(keys, reducers) => {
                    let grouping = columns.group(keys, reducers)?;
                    let counted =
                        grouping.reducers.iter().filter(|it| matches!(it.kind, ReducerKind::CountDistinct));
                    let is_compared = |column: &usize| {
                        grouping.keys.contains(column) || counted.clone().any(|it| it.column == *column)
                    };
                    let lower = |column| {
                        Expression::Call(
                            Function::Fold(context.tokenizer.rules.for_tags()),
                            vec![Expression::Column(column)],
                        )
                    };
                    steps.extend(
                        columns.folded.drain(..).filter(is_compared).map(|it| Step::Apply(it, lower(it))),
                    );
                    steps.push(Step::Group(grouping));
                }
                Written::Sort(keys, max) => {
                    // A sort must follow the steps that compute its keys, so an earlier LIMIT moves into this
                    // step.
                    let earlier =
                        last_arrangement(&steps).filter(|(_, it)| it.keys.is_empty()).map(|(at, _)| at);
                    let mut arrangement = match earlier.map(|at| steps.remove(at)) {
                        Some(Step::Arrange(limit)) => limit,
                        _ => Arrangement::ALL,
                    };
                    (arrangement.keys, arrangement.is_grouped) =
                        (columns.sort_keys(keys)?, columns.is_grouped);
                    // As in Redis, LIMIT 0 0 asks for no rows, whatever MAX says.
                    if arrangement.count > 0 || context.edition < Edition::V27 {
                        arrangement.count = max.filter(|max| *max > 0).unwrap_or(arrangement.count);
                    }
                    steps.push(Step::Arrange(arrangement));
                }
                Written::Limit(offset, count) => match steps.last_mut() {
                    Some(Step::Arrange(sort)) => (sort.offset, sort.count) = (offset, count),
                    _ => steps.push(Step::Arrange(Arrangement { offset, count, ..Arrangement::ALL })),
                },
            }
        }
        let shown = columns.visible();
        let arrays =
            (!columns.arrays.is_empty() && !columns.is_grouped).then_some(Projection::Named(columns.arrays));
        let projection = (self.loads_all && !columns.is_grouped).then_some(Projection::Whole);
        Ok((Pipeline { steps, arrays, shown }, columns.sources, projection))
    }
}

/// The last arrangement since the last grouping, and its position.
fn last_arrangement(steps: &[Step]) -> Option<(usize, &Arrangement)> {
    let mut ungrouped =
        steps.iter().enumerate().rev().take_while(|(_, step)| !matches!(step, Step::Group(_)));
    ungrouped.find_map(|(at, step)| if let Step::Arrange(found) = step { Some((at, found)) } else { None })
}

impl Columns<'_> {
    fn position(&self, name: &[u8]) -> Option<usize> {
        self.names.iter().rposition(|known| known == name)
    }

    /// The columns that no later column hides, with their names.
    fn visible(&self) -> Vec<(Bytes, usize)> {
        let all = self.names.iter().cloned().zip(0..);
        all.filter(|(name, column)| self.position(name) == Some(*column)).collect()
    }

    /// The source of a column, unless a step has replaced its values.
    fn source(&self, column: usize) -> Option<&Source> {
        self.sources.get(column).filter(|_| !self.is_grouped && !self.computed.contains(&column))
    }

    fn add(&mut self, name: &[u8], source: Source) -> Result<usize> {
        check_limit(self.names.len() + 1, FIELDS_MAX, "properties", "search-fields-max")?;
        self.names.push(Bytes::copy_from_slice(name));
        self.sources.extend((!self.is_grouped).then_some(source));
        Ok(self.names.len() - 1)
    }

    /// The column of a property. A field of the schema is loaded when it is first named. As in Redis, a
    /// SORTABLE field of hashes then has its case folded.
    fn find(&mut self, name: &[u8]) -> Result<usize> {
        let name = name.strip_prefix(b"@").unwrap_or(name);
        let resolve = if self.loads_all { Source::in_content } else { Source::named };
        match (self.position(name), resolve(name, self.context, self.query)) {
            (Some(column), _) => Ok(column),
            (None, Some(source)) if !self.is_grouped => {
                let schema = self.context.schema;
                let folds = matches!(source, Source::Field(at, _) if schema.fields[at].sorts_folded());
                let folds = folds && !schema.is_json && !self.loads_all;
                match source {
                    Source::Field(at, _) if self.context.edition >= Edition::V27 => {
                        self.add(name, Source::Field(at, folds))
                    }
                    source => {
                        self.folded.extend(folds.then_some(self.names.len()));
                        self.add(name, source)
                    }
                }
            }
            _ => Err(rejected(format_args!("Property `{}` not loaded nor in pipeline", shown(name)))),
        }
    }

    fn load(&mut self, identifier: &[u8], name: &[u8]) -> Result<()> {
        if self.is_grouped {
            return Err(rejected("LOAD cannot be applied after projectors or reducers"));
        }
        // LOAD replaces a field that an earlier step has read with its case folded.
        if self.position(name).is_some_and(|it| !matches!(self.source(it), Some(Source::Field(_, true)))) {
            return Ok(());
        }
        let schema = self.context.schema;
        let source = || Source::in_content(identifier, self.context, self.query).unwrap_or(Source::Computed);
        let array = match source() {
            _ if !schema.is_json || self.context.dialect <= 2 => None,
            // Redis returns a single SORTABLE value by itself.
            Source::Field(at, _)
                if schema.fields[at].has(Flag::Sortable)
                    && schema.fields[at].locator.path.as_ref().is_none_or(Path::is_singular) =>
            {
                (self.context.edition >= Edition::V27).then_some(Source::Array(at))
            }
            source => matches!(source, Source::Field(..) | Source::Other(_)).then_some(source),
        };
        self.arrays.extend(array.map(|source| (Bytes::copy_from_slice(name), source)));
        self.add(name, source()).map(drop)
    }

    fn expression(&mut self, text: &[u8]) -> Result<Expression> {
        let context = self.context;
        Expression::parse(text, context, &mut |name| self.find(name))
    }

    fn sort_keys(&mut self, list: List<'_>) -> Result<Vec<(usize, bool)>> {
        let (mut args, mut keys) = (Args(list), Vec::new());
        while let Some(name) = args.next() {
            keys.push((self.find(name)?, !args.eat("ASC") && args.eat("DESC")));
        }
        check_limit(keys.len(), FIELDS_MAX, "keys of SORTBY", "search-fields-max").map(|()| keys)
    }

    fn group(&mut self, keys: List<'_>, written: Vec<(String, List<'_>, Option<&[u8]>)>) -> Result<Grouping> {
        check_limit(keys.len() + written.len(), FIELDS_MAX, "properties", "search-fields-max")?;
        let keys: Vec<usize> = keys.iter().map(|key| self.group_key(key)).collect::<Result<_>>()?;
        let (mut names, mut reducers): (Vec<_>, _) =
            (keys.iter().map(|key| self.names[*key].clone()).collect(), Vec::new());
        for (function, args, alias) in written {
            reducers.push(self.reducer(&function, args)?);
            let stripped: Vec<_> = args.iter().map(|arg| arg.strip_prefix(b"@").unwrap_or(arg)).collect();
            let generated = [b"__generated_alias", function.as_bytes(), &stripped.join(&b',')].concat();
            let name = alias.map_or_else(|| generated.to_ascii_lowercase().into(), Bytes::copy_from_slice);
            if names.contains(&name) {
                return Err(rejected(format_args!("Property `{}` specified more than once", shown(&name))));
            }
            names.push(name);
        }
        (self.names, self.is_grouped) = (names, true);
        Ok(Grouping { keys, reducers })
    }

    /// The column of a GROUPBY key. Other steps see only the first element of a JSON array of numbers. In the
    /// cases where Redis groups by the array's text, a further column with that text is added.
    fn group_key(&mut self, name: &[u8]) -> Result<usize> {
        let (known, column, context) = (self.names.len(), self.find(name)?, self.context);
        let Some(Source::Field(at, _)) = self.source(column) else { return Ok(column) };
        let field = &context.schema.fields[*at];
        let is_by_text = context.edition >= Edition::V27 && context.schema.is_json && context.dialect < 3;
        if !is_by_text || !matches!(field.kind, FieldKind::Numeric) || field.has(Flag::Sortable) {
            return Ok(column);
        }
        let name = self.names[column].clone();
        // No earlier step needs a column that `find` has only just added.
        self.names.truncate(known);
        self.sources.truncate(known);
        self.add(&name, Source::Other(context.schema.locator(&field.locator.text, context.schema.edition())?))
    }

    fn reducer(&mut self, function: &str, args: List<'_>) -> Result<Reducer> {
        let kind = match (function, args) {
            ("COUNT", []) => return Ok(Reducer { kind: ReducerKind::Count, column: 0 }),
            ("COUNT_DISTINCT" | "COUNT_DISTINCTISH", [_]) => ReducerKind::CountDistinct,
            ("SUM", [_]) => ReducerKind::Sum,
            ("MIN", [_]) => ReducerKind::Extreme { is_max: false },
            ("MAX", [_]) => ReducerKind::Extreme { is_max: true },
            ("AVG", [_]) => ReducerKind::Average,
            ("STDDEV", [_]) => ReducerKind::Deviation,
            ("TOLIST", [_]) => ReducerKind::List,
            ("QUANTILE", [_, text]) => {
                let quantile = crate::args::number(text).filter(|quantile| (0.0..=1.0).contains(quantile));
                ReducerKind::Quantile(quantile.ok_or_else(|| bad_value(function, text, "between 0 and 1"))?)
            }
            ("FIRST_VALUE", [_]) => ReducerKind::First { by: None },
            ("FIRST_VALUE", [_, by, key @ ..]) if is(by, "BY") && matches!(key.len(), 1 | 2) => {
                ReducerKind::First { by: self.sort_keys(key)?.first().copied() }
            }
            ("RANDOM_SAMPLE" | "COLLECT" | "HLL" | "HLL_SUM", _) => {
                return Err(unsupported(format_args!("REDUCE {function}")));
            }
            _ => {
                return Err(rejected(format_args!(
                    "No such reducer: {function} with {} arguments",
                    args.len()
                )));
            }
        };
        Ok(Reducer { kind, column: self.find(args[0])? })
    }
}
