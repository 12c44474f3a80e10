//! One index of one shard. Cloning takes time in proportion to its fields, not to its documents.
//!
//! A document keeps its id while it changes, and only the fields that differ are indexed again.

use crate::budget::{Budget, LOOKUP_STEPS};
use crate::document::{Document, Values};
use crate::error::Result;
use crate::schema::{FieldKind, Flag, Schema};
use crate::text::PIECE_BYTES;
use array::{Id, Slab};
use backlog::{Allowance, Backlog};
use base::UnixMillis;
use dictionary::{Dictionary, Texts};
use keyspace::SharedValue;
use numbers::Numbers;
use postings::Postings;
use siphasher::sip::SipHasher13;
use std::sync::Arc;
use vectors::Vectors;

pub(crate) mod array;
pub(crate) mod backlog;
mod compaction;
pub(crate) mod dictionary;
pub(crate) mod distance;
mod entries;
mod graph;
mod nearest;
pub(crate) mod numbers;
pub(crate) mod postings;
mod store;
pub(crate) mod vectors;

/// The cost of indexing or removing a document, without its size.
pub(crate) const DOCUMENT_STEPS: usize = 20 * LOOKUP_STEPS;

/// The usual length of a word with its separator.
const BYTES_PER_WORD: usize = 6;

#[derive(Clone, Debug)]
pub(crate) struct Index {
    pub(crate) schema: Arc<Schema>,
    /// A keyed hash, so that clients can't make keys collide.
    hasher: SipHasher13,
    documents: Slab<Arc<Document>>,
    by_key_hash: Numbers,
    by_deadline: Numbers,
    /// The terms of all TEXT fields.
    words: Dictionary,
    /// For each word that differs from its stem: the stem, a zero byte, and the word. So a word is stemmed
    /// once, and not in every document.
    stems: Texts,
    /// The index of each field, in the order of the schema's fields.
    fields: Vec<FieldIndex>,
    /// The memory of `fields`. The node asks for it in every round, and a schema may have a thousand fields.
    field_bytes: u64,
    /// The positions of the VECTOR fields in `fields`.
    vector_fields: Arc<[usize]>,
    /// The total number of words in all documents.
    length: u64,
    document_bytes: u64,
    backlog: Backlog,
}

#[derive(Clone, Debug)]
pub(crate) enum FieldIndex {
    /// No index of its own: TEXT fields share `Index::words`, and NOINDEX and GEOSHAPE fields aren't indexed.
    None,
    Tags(Dictionary),
    Numbers(Numbers),
    Vectors(Box<Vectors>),
}

impl FieldIndex {
    fn memory_bytes(&self) -> u64 {
        match self {
            FieldIndex::None => 0,
            FieldIndex::Tags(tags) => tags.memory_bytes(),
            FieldIndex::Numbers(numbers) => numbers.memory_bytes(),
            FieldIndex::Vectors(vectors) => vectors.memory_bytes(),
        }
    }

    /// Changes this field's index, and keeps `total_bytes`, the memory of all fields, up to date.
    fn change<R>(&mut self, total_bytes: &mut u64, change: impl FnOnce(&mut Self) -> R) -> R {
        let before = self.memory_bytes();
        let result = change(self);
        *total_bytes = *total_bytes - before + self.memory_bytes();
        result
    }
}

impl Index {
    pub(crate) fn new(schema: Arc<Schema>, [first, second]: [u64; 2]) -> Self {
        let hasher = SipHasher13::new_with_keys(first, second);
        let fields = schema.fields.iter().map(|field| match field.kind {
            _ if field.has(Flag::NoIndex) => FieldIndex::None,
            FieldKind::Text { .. } | FieldKind::Shape { .. } => FieldIndex::None,
            FieldKind::Tag { .. } => FieldIndex::Tags(Dictionary::new(hasher)),
            FieldKind::Numeric | FieldKind::Geo => FieldIndex::Numbers(Numbers::default()),
            FieldKind::Vector(options) => FieldIndex::Vectors(Box::new(Vectors::new(options))),
        });
        let fields: Vec<_> = fields.collect();
        let is_vector = |field: &usize| matches!(fields[*field], FieldIndex::Vectors(_));
        Self {
            field_bytes: fields.iter().map(FieldIndex::memory_bytes).sum(),
            vector_fields: (0..fields.len()).filter(is_vector).collect(),
            fields,
            schema,
            hasher,
            documents: Slab::default(),
            by_key_hash: Numbers::default(),
            by_deadline: Numbers::default(),
            words: Dictionary::new(hasher),
            stems: Texts::default(),
            length: 0,
            document_bytes: 0,
            backlog: Backlog::default(),
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.documents.values.len()
    }

    pub(crate) fn length(&self) -> u64 {
        self.length
    }

    /// The number of documents whose entries aren't up to date.
    pub(crate) fn backlog_len(&self) -> usize {
        self.backlog.len()
    }

    /// The bytes of the values in the backlog that are still to be indexed.
    pub(crate) fn backlog_bytes(&self) -> usize {
        self.backlog.bytes()
    }

    /// An id above all documents' ids.
    pub(crate) fn end(&self) -> Id {
        self.documents.end()
    }

    pub(crate) fn get(&self, id: Id) -> Option<&Arc<Document>> {
        self.documents.values.get(id)
    }

    /// The document that a posting or another part of the index names.
    pub(crate) fn document(&self, id: Id) -> &Arc<Document> {
        self.get(id).expect("an index names only its documents")
    }

    /// The documents, in the order of their ids.
    pub(crate) fn documents(&self) -> impl Iterator<Item = (Id, &Arc<Document>)> {
        self.documents.values.iter()
    }

    /// The documents in no useful order. Unlike `documents`, this needn't pass over unused ids.
    pub(crate) fn any_documents(&self) -> impl Iterator<Item = &Arc<Document>> {
        self.by_key_hash.range(0, u64::MAX).map(|id| self.document(id))
    }

    pub(crate) fn find(&self, key: &[u8]) -> Option<Id> {
        let hash = self.hasher.hash(key);
        self.by_key_hash.range(hash, hash).find(|id| *self.document(*id).key == *key)
    }

    pub(crate) fn words(&self) -> &Dictionary {
        &self.words
    }

    /// The postings of the words that have this stem and differ from it.
    pub(crate) fn variants(&self, stem: &[u8]) -> Vec<&Postings> {
        let prefix = [stem, &[0]].concat();
        self.stems.with_prefix(&prefix).filter_map(|entry| self.words.get(&entry[prefix.len()..])).collect()
    }

    pub(crate) fn field(&self, field: usize) -> &FieldIndex {
        &self.fields[field]
    }

    pub(crate) fn vectors(&self, field: usize) -> Option<&Vectors> {
        if let FieldIndex::Vectors(vectors) = &self.fields[field] { Some(vectors) } else { None }
    }

    pub(crate) fn all_vectors(&self) -> impl Iterator<Item = &Vectors> {
        self.vector_fields.iter().filter_map(|field| self.vectors(*field))
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        let documents =
            self.document_bytes + self.by_key_hash.memory_bytes() + self.by_deadline.memory_bytes();
        documents + self.live_entry_bytes()
    }

    /// About the memory that the removal of a document frees.
    pub(crate) fn memory_bytes_of(&self, document: &Document) -> u64 {
        document.memory_bytes()
            + self.by_key_hash.memory_bytes() / self.len() as u64
            + self.entry_bytes_of(document)
    }

    /// Estimates a document's share of the entries' memory from its number of words.
    fn entry_bytes_of(&self, document: &Document) -> u64 {
        let all = self.live_entry_bytes();
        let share = u128::from(all) * (1 + u128::from(document.size.words));
        (share / u128::from(self.length + self.len() as u64)) as u64
    }

    fn entry_bytes(&self) -> u64 {
        self.words.memory_bytes() + self.stems.memory_bytes() + self.field_bytes
    }

    /// Takes one step in the construction of an HNSW graph, and returns its cost; `None` if all graphs are
    /// complete.
    pub(crate) fn build_graph(&mut self) -> Option<usize> {
        let field =
            self.vector_fields.iter().find(|field| self.vectors(**field).is_some_and(Vectors::has_work))?;
        self.fields[*field].change(&mut self.field_bytes, |index| match index {
            FieldIndex::Vectors(vectors) => Some(vectors.work()),
            _ => None,
        })
    }

    /// Indexes a key's value in place of its old value. The key is removed from the index if it has no value
    /// of the schema's type that passes the schema's filter. A key with an invalid value is removed too, and
    /// the error says why.
    pub(crate) fn put(
        &mut self,
        key: &[u8],
        stored: Option<(SharedValue, Option<UnixMillis>)>,
        allowance: &mut Allowance,
    ) -> std::result::Result<(), String> {
        let (schema, found) = (Arc::clone(&self.schema), self.find(key));
        let stored = stored.filter(|(it, _)| it.as_document().is_some() == schema.is_json);
        let passes = stored
            .as_ref()
            .zip(schema.filter.as_ref())
            .map_or(Ok(true), |((content, _), filter)| filter.accepts(key, content));
        let Some((content, expires_at)) = stored.filter(|_| passes == Ok(true)) else {
            found.into_iter().for_each(|id| self.remove(id, allowance));
            return passes.map(drop);
        };
        let values = Values::all_of(&schema, &content);
        let values = values.inspect_err(|_| found.into_iter().for_each(|id| self.remove(id, allowance)))?;
        let id = found.unwrap_or_else(|| self.documents.allocate());
        if found.is_none() {
            self.by_key_hash.insert(self.hasher.hash(key), id);
        }
        let before = self.get(id).cloned();
        let size_before = before.as_ref().map(|it| it.size).unwrap_or_default();
        let size = self.update_entries(id, before, &values, allowance).unwrap_or(size_before);
        drop(values);
        self.set_document(
            id,
            Some(Document { key: key.into(), slot: base::slot_of(key), content, expires_at, size }),
        );
        Ok(())
    }

    pub(crate) fn remove(&mut self, id: Id, allowance: &mut Allowance) {
        let document = Arc::clone(self.document(id));
        self.by_key_hash.remove(self.hasher.hash(&document.key), id);
        self.update_entries(id, Some(Arc::clone(&document)), &[], allowance);
        self.release(id, &document);
    }

    /// The number of documents that have expired at `now`, or have expired fields.
    pub(crate) fn count_due(&self, now: UnixMillis) -> usize {
        self.by_deadline.count(0, now.0)
    }

    /// The documents whose own TTL has ended at `now`.
    pub(crate) fn expired(&self, now: UnixMillis) -> impl Iterator<Item = &Arc<Document>> {
        let due = self.by_deadline.range(0, now.0).map(|id| self.document(id));
        due.filter(move |document| document.expires_at.is_some_and(|at| at <= now))
    }

    /// Removes the keys and fields that have expired at `now`. Call this only on a fork, because the
    /// replica's index must keep them until their expiry is logged.
    pub(crate) fn expire(&mut self, now: UnixMillis, budget: &mut Budget<'_>) -> Result<()> {
        budget.spend(self.count_due(now) * DOCUMENT_STEPS)?;
        let due = Vec::from_iter(self.by_deadline.range(0, now.0));
        let words: usize = due.iter().map(|id| self.document(*id).size.words as usize).sum();
        self.hold_for_changes(words * BYTES_PER_WORD, budget)?;
        for id in due {
            let document = Arc::clone(self.document(id));
            budget.spend(document.size.words as usize * LOOKUP_STEPS)?;
            let rest = document.content.at(now).filter(|_| document.expires_at.is_none_or(|at| at > now));
            // The remaining fields were valid before, so the result can be ignored.
            let stored = rest.map(|content| (content, document.expires_at));
            _ = self.put(&document.key, stored, &mut Allowance::for_slice(PIECE_BYTES));
        }
        Ok(())
    }

    fn set_document(&mut self, id: Id, document: Option<Document>) {
        let document = document.map(Arc::new);
        if let Some(old) = self.documents.values.set(id, document.clone()) {
            self.count(id, &old, false);
        }
        document.into_iter().for_each(|new| self.count(id, &new, true));
    }

    /// Adds a document to the totals and the deadlines or, without `is_added`, removes it from them.
    fn count(&mut self, id: Id, document: &Document, is_added: bool) {
        let change = if is_added { u64::strict_add } else { u64::strict_sub };
        self.length = change(self.length, document.size.words.into());
        self.document_bytes = change(self.document_bytes, document.memory_bytes());
        match document.deadline() {
            Some(at) if is_added => self.by_deadline.insert(at.0, id),
            Some(at) => self.by_deadline.remove(at.0, id),
            None => {}
        }
    }
}
