//! Parses the arguments of `FT.CREATE`.

use super::filter::Filter;
use super::{Element, Field, FieldKind, Flag, GraphOptions, Locator, Metric, Schema, VectorOptions};
use crate::args::{Args, bad_value, is, unknown_option};
use crate::edition::Edition;
use crate::error::{Result, check_limit, rejected, shown, unsupported};
use crate::limits::{DIMENSIONS_MAX, FIELDS_MAX, TEXT_FIELDS_MAX};
use crate::text::{Language, Rules, Tokenizer};
use std::ops::RangeInclusive;

/// The allowed parameters of HNSW. Larger values would make one insertion stall the node.
const M_RANGE: RangeInclusive<usize> = 2..=256;
const EF_CONSTRUCTION_RANGE: RangeInclusive<usize> = 1..=4096;

const UNSUPPORTED: &[&str] =
    &["LANGUAGE_FIELD", "SCORE_FIELD", "PAYLOAD_FIELD", "TEMPORARY", "SKIPINITIALSCAN", "INDEXALL"];

impl Schema {
    /// Parses the arguments that follow the index's name.
    pub fn parse(args: &[&[u8]]) -> Result<Self> {
        let mut args = Args(args);
        let mut schema = Self {
            is_json: false,
            prefixes: Vec::new(),
            language: Language::english(),
            score: 1.0,
            tokenizer: Tokenizer::new(Rules::Basic, None),
            has_own_stop_words: false,
            hints: Vec::new(),
            fields: Vec::new(),
            filter: None,
            names_tokenizer: false,
            edition: None,
        };
        // These options are applied later, because they depend on options or fields that may follow them.
        let (mut stop_words, mut rules, mut filter) = (None, None, None);
        while !args.eat("SCHEMA") {
            let option =
                args.keyword().ok_or_else(|| rejected("No schema found: the fields follow SCHEMA"))?;
            match &option[..] {
                "STOPWORDS" => stop_words = Some(args.list(&option)?),
                "TOKENIZER" => rules = Some(args.value(&option)?),
                "FILTER" => filter = Some(args.value(&option)?),
                _ => schema.parse_option(option, &mut args)?,
            }
        }
        (schema.has_own_stop_words, schema.names_tokenizer) = (stop_words.is_some(), rules.is_some());
        schema.tokenizer =
            Tokenizer::new(Rules::named(rules.unwrap_or(b"basic"), &schema.language.name)?, stop_words);
        while let Some(identifier) = args.next() {
            check_limit(schema.fields.len() + 1, FIELDS_MAX, "fields", "search-fields-max")?;
            let field = schema.parse_field(identifier, &mut args)?;
            if schema.field(&field.name).is_some() {
                return Err(rejected(format_args!("Duplicate field in schema - {}", shown(&field.name))));
            }
            schema.fields.push(field);
        }
        schema.filter = filter.map(|text| Filter::parse(text, &schema)).transpose()?;
        if schema.prefixes.is_empty() {
            schema.prefixes.push(Vec::new());
        }
        if schema.fields.is_empty() { Err(rejected("Fields arguments are missing")) } else { Ok(schema) }
    }

    fn parse_option(&mut self, option: String, args: &mut Args<'_>) -> Result<()> {
        match &option[..] {
            "ON" => match args.value("ON")? {
                kind if is(kind, "HASH") || is(kind, "JSON") => self.is_json = is(kind, "JSON"),
                kind => return Err(bad_value("ON", kind, "HASH or JSON")),
            },
            "PREFIX" => self.prefixes.extend(args.list("PREFIX")?.iter().map(|prefix| prefix.to_vec())),
            "EDITION" => self.edition = Some(Edition::named(args.value("EDITION")?)?),
            "LANGUAGE" => self.language = Language::named(args.value("LANGUAGE")?)?,
            "SCORE" => match args.number("SCORE")? {
                score @ 0.0..=1.0 => self.score = score,
                _ => return Err(rejected("Invalid score: it is between 0 and 1")),
            },
            "NOFREQS" | "NOFIELDS" | "NOOFFSETS" | "NOHL" | "MAXTEXTFIELDS" => self.hints.push(option),
            _ => return Err(unknown_option(&option, UNSUPPORTED)),
        }
        Ok(())
    }

    fn parse_field(&self, identifier: &[u8], args: &mut Args<'_>) -> Result<Field> {
        let name = args.alias()?.unwrap_or(identifier).to_vec();
        let (locator, field) = (self.locator(identifier, self.edition())?, shown(&name));
        let mut kind = match args.keyword().as_deref() {
            Some("TEXT") => {
                let before = self.text_bits(|_| true).count_ones();
                check_limit(before as usize + 1, TEXT_FIELDS_MAX, "TEXT fields", "search-text-fields-max")?;
                FieldKind::Text { weight: 1.0, bit: 1 << before }
            }
            Some("TAG") => FieldKind::Tag { separator: (!self.is_json).then_some(b','), folding: None },
            Some("NUMERIC") => FieldKind::Numeric,
            Some("GEO") => FieldKind::Geo,
            Some("VECTOR") if locator.path.as_ref().is_some_and(|path| !path.is_singular()) => {
                return Err(unsupported(format_args!("a path to several vectors, as of field `{field}`,")));
            }
            Some("VECTOR") => FieldKind::Vector(parse_vector(args)?),
            Some("GEOSHAPE") => FieldKind::Shape { is_flat: !args.eat("SPHERICAL") && args.eat("FLAT") },
            Some(other) => {
                return Err(rejected(format_args!(
                    "Invalid field type for field `{field}`: '{other}' is not TEXT, TAG, NUMERIC, GEO, GEOSHAPE or VECTOR"
                )));
            }
            None => return Err(rejected(format_args!("Field `{field}` does not have a type"))),
        };
        let flags = parse_field_options(&mut kind, args)?;
        if let FieldKind::Tag { folding, .. } = &mut kind {
            *folding = (!flags.contains(&Flag::CaseSensitive)).then(|| self.tokenizer.rules.for_tags());
        }
        Ok(Field { name, locator, kind, flags })
    }

    /// Parses the name of a hash field or, for a JSON index, a path.
    pub(crate) fn locator(&self, text: &[u8], edition: Edition) -> Result<Locator> {
        let bad_path = |error| rejected(format_args!("'{}': {error}", shown(text)));
        let path = self.is_json.then(|| edition.parse_path(text).map_err(bad_path)).transpose()?;
        Ok(Locator { text: text.to_vec(), path })
    }
}

fn parse_field_options(kind: &mut FieldKind, args: &mut Args<'_>) -> Result<Vec<Flag>> {
    let mut flags = Vec::from_iter(matches!(kind, FieldKind::Shape { .. }).then_some(Flag::NoIndex));
    loop {
        if let Some((flag, _)) = Flag::NAMES.into_iter().find(|(_, name)| args.eat(name)) {
            flags.push(flag);
            continue;
        }
        match kind {
            FieldKind::Text { weight, .. } if args.eat("WEIGHT") => match args.number("WEIGHT")? {
                given @ 0.0..=f64::MAX => *weight = given,
                _ => {
                    return Err(rejected(
                        "Bad arguments for WEIGHT: it is a finite number that isn't negative",
                    ));
                }
            },
            FieldKind::Text { .. } if args.eat("PHONETIC") => return Err(unsupported("PHONETIC")),
            FieldKind::Tag { separator, .. } if args.eat("SEPARATOR") => match args.value("SEPARATOR")? {
                [byte] => *separator = Some(*byte),
                other => return Err(bad_value("SEPARATOR", other, "a single ASCII character")),
            },
            _ => break,
        }
    }
    flags.sort_unstable();
    flags.dedup();
    Ok(flags)
}

fn parse_vector(args: &mut Args<'_>) -> Result<VectorOptions> {
    let mut graph = match &args.keyword().unwrap_or_default()[..] {
        "FLAT" => None,
        "HNSW" => Some(GraphOptions { m: 16, ef_construction: 200, ef_runtime: 10 }),
        other => return Err(unsupported(format_args!("the vector algorithm '{other}' (use FLAT or HNSW)"))),
    };
    let (mut args, mut dimensions, mut metric, mut element) = (Args(args.list("VECTOR")?), None, None, None);
    while let Some(option) = args.keyword() {
        let mut count_in = |range: RangeInclusive<usize>, limit: &str| {
            let (count, (first, last)) = (args.count(&option)?, range.clone().into_inner());
            let error =
                || rejected(format_args!("Bad arguments for {option}: it is from {first} to {last}{limit}"));
            range.contains(&count).then_some(count).ok_or_else(error)
        };
        match (&option[..], &mut graph) {
            ("DIM", _) => dimensions = Some(count_in(1..=DIMENSIONS_MAX, " (search-dimensions-max)")?),
            ("M", Some(graph)) => graph.m = count_in(M_RANGE, "")?,
            ("EF_CONSTRUCTION", Some(graph)) => graph.ef_construction = count_in(EF_CONSTRUCTION_RANGE, "")?,
            ("EF_RUNTIME", Some(graph)) => graph.ef_runtime = count_in(1..=u32::MAX as usize, "")?,
            ("TYPE", _) => {
                let (name, all) =
                    (args.value("TYPE")?, [Element::Float16, Element::Float32, Element::Float64]);
                let unknown =
                    || format!("the vector TYPE '{}' (use FLOAT16, FLOAT32 or FLOAT64)", shown(name));
                element = Some(
                    all.into_iter().find(|it| is(name, it.name())).ok_or_else(|| unsupported(unknown()))?,
                );
            }
            ("DISTANCE_METRIC", _) => {
                let name = args.value(&option)?;
                let known = [Metric::Cosine, Metric::L2, Metric::InnerProduct]
                    .into_iter()
                    .find(|it| is(name, it.name()));
                metric = Some(known.ok_or_else(|| bad_value(&option, name, "COSINE, L2 or IP"))?);
            }
            // These options are ignored: memory grows as vectors are added, and range queries are exact.
            ("INITIAL_CAP" | "BLOCK_SIZE" | "EPSILON", _) => _ = args.number(&option)?,
            _ => return Err(unknown_option(&option, &[])),
        }
    }
    match (dimensions, metric, element) {
        (Some(dimensions), Some(metric), Some(element)) => {
            Ok(VectorOptions { element, dimensions, metric, graph })
        }
        _ => Err(rejected("Missing mandatory parameter: a VECTOR field needs TYPE, DIM and DISTANCE_METRIC")),
    }
}
