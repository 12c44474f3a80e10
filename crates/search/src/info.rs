//! `FT.INFO`. A field of Redis's reply is omitted if Sihai has no true value for it. Some clients read the
//! reply by position, so new fields are only ever appended.

use crate::schema::{Field, FieldKind, Flag, Schema};
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use bytes::Bytes;
use resp::{Protocol, Writer};

/// The state of an index on one shard, or the sum over several.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Status {
    /// The number of indexed keys.
    pub documents: u64,
    /// The number of distinct words.
    pub terms: u64,
    /// The memory of the index.
    pub memory_bytes: u64,
    /// The part of `memory_bytes` that vectors take.
    pub vector_bytes: u64,
    /// The number of vectors that aren't in their graph yet.
    pub pending_vectors: u64,
    /// The number of keys in the database. `scanned_keys` counts the keys that the build has indexed, and is
    /// 0 while the build is still listing them.
    pub(crate) keys: u64,
    pub(crate) scanned_keys: u64,
    pub(crate) is_building: bool,
    /// The keys that couldn't be indexed.
    pub failures: Failures,
}

/// The writes whose keys couldn't be indexed, since this replica has built the index.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Failures {
    /// The number of failed writes.
    pub count: u64,
    /// The reason for the last failure.
    pub error: String,
    /// The key of the last failure.
    pub key: Bytes,
}

impl Status {
    /// Adds another shard's status to this sum.
    pub fn add(&mut self, mut other: Self) {
        self.counters()
            .into_iter()
            .zip(other.counters())
            .for_each(|(sum, more)| *sum = sum.saturating_add(*more));
        self.is_building |= other.is_building;
        if other.failures.count > 0 {
            self.failures = Failures { count: self.failures.count, ..other.failures };
        }
    }

    /// Whether existing keys are still being indexed.
    pub fn is_building(&self) -> bool {
        self.is_building
    }

    /// Whether one shard's build is still listing the keys, so that `documents` is too low.
    pub fn is_listing(&self) -> bool {
        self.is_building && self.scanned_keys == 0 && self.keys > 0
    }

    /// The fraction of the existing keys that is indexed, from 0 to 1.
    pub fn progress(&self) -> f64 {
        if self.is_building {
            self.scanned_keys as f64 / self.keys.max(self.scanned_keys + 1) as f64
        } else {
            1.0
        }
    }

    /// Writes the reply of `FT.INFO`. `cursors` counts the gateway's open cursors, and `own_cursors` counts
    /// the cursors of this index among them.
    pub fn write(&self, name: &[u8], schema: &Schema, [cursors, own_cursors]: [u64; 2], to: &mut Writer<'_>) {
        let megabytes = |bytes: u64| bytes as f64 / f64::from(1 << 20);
        to.map(24 + usize::from(schema.has_own_stop_words));
        entry(to, "index_name").bulk(name);
        entry(to, "index_options").array(schema.hints.len());
        schema.hints.iter().for_each(|hint| to.simple(hint));
        entry(to, "index_definition").map(4 + usize::from(schema.filter.is_some()));
        entry(to, "key_type").simple(if schema.is_json { "JSON" } else { "HASH" });
        write_list(schema.prefixes(), entry(to, "prefixes"));
        entry(to, "default_language").text(&schema.language.name);
        entry(to, "default_score").double(schema.score);
        schema.filter.iter().for_each(|filter| entry(to, "filter").bulk(&filter.text));
        entry(to, "attributes").array(schema.fields.len());
        schema.fields.iter().for_each(|field| write_field(field, to));
        entry(to, "num_docs").count(self.documents);
        entry(to, "num_terms").count(self.terms);
        entry(to, "vector_index_sz_mb").double(megabytes(self.vector_bytes));
        entry(to, "total_index_memory_sz_mb").double(megabytes(self.memory_bytes));
        entry(to, "hash_indexing_failures").count(self.failures.count);
        entry(to, "indexing").count(self.is_building.into());
        entry(to, "percent_indexed").double(self.progress());
        entry(to, "vectors_not_in_graph").count(self.pending_vectors);
        if schema.has_own_stop_words {
            write_list(&schema.tokenizer.stop_words(), entry(to, "stopwords_list"));
        }
        let Failures { count, error, key } = &self.failures;
        entry(to, "Index Errors").map(3);
        entry(to, "indexing failures").count(*count);
        entry(to, "last indexing error").text(if *count == 0 { "N/A" } else { error });
        entry(to, "last indexing error key").bulk(if *count == 0 { b"N/A" } else { key });
        entry(to, "tokenizer").simple(schema.tokenizer.rules.name());
        entry(to, "database_keys").count(self.keys);
        entry(to, "scanned_keys").count(self.scanned_keys);
        entry(to, "cleaning").count(0);
        // An index stores neither positions nor copies of values.
        for name in [
            "offset_vectors_sz_mb",
            "offsets_per_term_avg",
            "offset_bits_per_record_avg",
            "sortable_values_size_mb",
            "geoshapes_sz_mb",
        ] {
            entry(to, name).double(0.0);
        }
        let unindexed = schema.fields.iter().filter(|it| it.has(Flag::NoIndex)).map(|it| it.name.clone());
        write_list(&Vec::from_iter(unindexed), entry(to, "fields_not_indexed"));
        entry(to, "cursor_stats").map(4);
        entry(to, "global_idle").count(cursors);
        entry(to, "global_total").count(cursors);
        entry(to, "index_capacity").count(crate::limits::CURSORS_MAX as u64);
        entry(to, "index_total").count(own_cursors);
    }

    fn counters(&mut self) -> [&mut u64; 8] {
        let Self {
            documents, terms, memory_bytes, vector_bytes, pending_vectors, keys, scanned_keys, ..
        } = self;
        [
            documents,
            terms,
            memory_bytes,
            vector_bytes,
            pending_vectors,
            keys,
            scanned_keys,
            &mut self.failures.count,
        ]
    }
}

/// Writes the key of a map's entry.
pub(crate) fn entry<'a, 'b>(to: &'a mut Writer<'b>, key: &str) -> &'a mut Writer<'b> {
    to.simple(key);
    to
}

fn write_list(texts: &[Vec<u8>], to: &mut Writer<'_>) {
    to.array(texts.len());
    texts.iter().for_each(|text| to.bulk(text));
}

/// Describes one field. In RESP2 its flags follow the pairs of names and values, and in RESP3 they are one
/// more entry.
fn write_field(field: &Field, to: &mut Writer<'_>) {
    let pairs = 3 + match field.kind {
        FieldKind::Text { .. } | FieldKind::Tag { .. } | FieldKind::Shape { .. } => 1,
        FieldKind::Numeric | FieldKind::Geo => 0,
        FieldKind::Vector(options) => 4 + options.graph.map_or(0, |_| 3),
    };
    let is_map = to.protocol() == Protocol::Resp3;
    if is_map {
        to.map(pairs + 1)
    } else {
        to.array(2 * pairs + field.flags.len())
    }
    entry(to, "identifier").bulk(&field.locator.text);
    entry(to, "attribute").bulk(&field.name);
    entry(to, "type").simple(field.kind.name());
    match field.kind {
        FieldKind::Text { weight, .. } => entry(to, "WEIGHT").double(weight),
        FieldKind::Tag { separator, .. } => entry(to, "SEPARATOR").bulk(separator.as_slice()),
        FieldKind::Numeric | FieldKind::Geo => {}
        FieldKind::Shape { is_flat } => {
            entry(to, "coord_system").simple(if is_flat { "FLAT" } else { "SPHERICAL" })
        }
        FieldKind::Vector(options) => {
            entry(to, "algorithm").simple(if options.graph.is_some() { "HNSW" } else { "FLAT" });
            entry(to, "data_type").simple(options.element.name());
            entry(to, "dim").count(options.dimensions as u64);
            entry(to, "distance_metric").simple(options.metric.name());
            if let Some(graph) = options.graph {
                entry(to, "M").count(graph.m as u64);
                entry(to, "ef_construction").count(graph.ef_construction as u64);
                entry(to, "ef_runtime").count(graph.ef_runtime as u64);
            }
        }
    }
    if is_map {
        entry(to, "flags").array(field.flags.len());
    }
    field.flags.iter().for_each(|flag| to.simple(flag.name()));
}

impl Encode for Status {
    fn encode(&self, to: &mut Encoder<'_>) {
        self.clone().counters().into_iter().for_each(|counter| to.u64(*counter));
        to.bool(self.is_building);
        to.str(&self.failures.error);
        to.bytes(&self.failures.key);
    }
}

impl Decode for Status {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let mut status = Self::default();
        for counter in status.counters() {
            *counter = from.u64()?;
        }
        status.is_building = from.bool()?;
        (status.failures.error, status.failures.key) = (from.string()?, from.bytes()?);
        Ok(status)
    }
}
