//! The backlog: changes of documents that are too large or too many to index in one step of the engine.
//!
//! A changed document is replaced at once, and its *entries* (postings, numbers and vectors) follow in
//! pieces. First the entries of the old values are removed, and then the entries of the new values are added.
//! Further writes to the document meanwhile merge into one change.
//!
//! Invariants: only an index without a backlog is searched, so a fork first works off its own backlog. The id
//! of a removed document is reused only when the document's entries are gone.

use super::array::Id;
use super::entries::FieldChange;
use super::{DOCUMENT_STEPS, FieldIndex, Index};
use crate::budget::Budget;
use crate::document::{Document, NUMBER_BYTES, TextSize, Values};
use crate::error::{Error, Result};
use crate::schema::{Field, FieldKind};
use crate::text::{PIECE_BYTES, pieces};
use keyspace::tree::{Element, Tree};
use std::sync::Arc;

/// The steps that indexing one byte of text costs.
const STEPS_PER_BYTE: usize = 16;

/// The memory that the entries of one byte of the backlog may take. Vectors count by their memory.
const MEMORY_PER_BYTE: usize = 8;

/// The memory that a fork may copy to change the entries of one byte of text. Each changed word copies a
/// whole table of the dictionary, which the fork has shared with the replica until then.
const COPIED_PER_BYTE: usize = 512;

/// A log entry may index this many times as much at once as a single document may. That covers an entry full
/// of new values. Their writers should be slowed down to the rate of indexing, or the backlog would grow.
const DOCUMENTS_PER_ENTRY: usize = 16;

/// Decides which changes of a batch are indexed at once. The other changes go to the backlog.
#[derive(Debug)]
pub(crate) struct Allowance {
    document_bytes_max: usize,
    total_bytes_max: usize,
    spent: usize,
    /// The number of vector elements that may still be added. They take little time, but memory in every
    /// index.
    elements_left: usize,
}

/// The changed documents whose entries aren't up to date yet.
#[derive(Clone, Debug, Default)]
pub(super) struct Backlog {
    waiting: Tree<Waiting>,
    current: Option<Change>,
    /// The id at which the next change is chosen. Documents take turns, so that a frequently written document
    /// doesn't hold up the others.
    next: Id,
    /// About the memory that the entries of removed documents still take. The index leaves it out of its
    /// reported size, because eviction would otherwise go on until the entries are gone.
    doomed_bytes: u64,
}

/// A document that waits in the backlog. Its entries are those of the earlier version `indexed`, or will be
/// once the current change has ended.
#[derive(Clone, Debug)]
struct Waiting {
    id: Id,
    indexed: Option<Arc<Document>>,
    bytes: usize,
    /// The document's part of `Backlog::doomed_bytes`.
    doomed_bytes: u64,
}

/// A change in progress.
#[derive(Clone, Debug)]
struct Change {
    id: Id,
    /// The version of the document whose entries exist after this change.
    target: Option<Arc<Document>>,
    pieces: Arc<[Piece]>,
    done: usize,
    bytes_left: usize,
    doomed_bytes: u64,
    /// The size of the part of the new text that is already indexed, if the text changes.
    size: Option<TextSize>,
}

/// About `PIECE_BYTES` of the values of one field.
#[derive(Debug)]
struct Piece {
    field: usize,
    is_new: bool,
    content: Content,
}

#[derive(Debug)]
enum Content {
    /// The concatenated texts, and the length of each.
    Texts(Vec<u8>, Vec<usize>),
    Numbers(Vec<f64>),
}

impl Element for Waiting {
    type Key = Id;

    fn key(&self) -> Id {
        self.id
    }

    // The tree adds up these bytes, and so knows the total work of the backlog.
    fn bytes(&self) -> u64 {
        self.bytes as u64
    }
}

impl Allowance {
    /// The allowance for the writes of one log entry, each of which may change `bytes_max`.
    pub(crate) fn for_entry(bytes_max: usize) -> Self {
        let total_bytes_max = bytes_max.saturating_mul(DOCUMENTS_PER_ENTRY);
        Self { total_bytes_max, elements_left: total_bytes_max, ..Self::for_slice(bytes_max) }
    }

    /// An allowance for changes of `bytes_max` in total.
    pub(crate) fn for_slice(bytes_max: usize) -> Self {
        let elements_left = bytes_max.saturating_mul(STEPS_PER_BYTE);
        Self { document_bytes_max: bytes_max, total_bytes_max: bytes_max, spent: 0, elements_left }
    }

    /// Deducts a change, or returns false if it must wait. Removals get a smaller total than additions: one
    /// short command can cause any number of them, and the backlog never has more to remove than was added.
    fn take(&mut self, bytes: usize, elements: usize, is_removal: bool) -> bool {
        let total_max = if is_removal { self.document_bytes_max } else { self.total_bytes_max };
        let has_time = bytes == 0 || bytes <= self.document_bytes_max && self.spent + bytes <= total_max;
        let is_allowed = has_time && elements <= self.elements_left;
        if is_allowed {
            (self.spent, self.elements_left) = (self.spent + bytes, self.elements_left - elements);
        }
        is_allowed
    }
}

impl Backlog {
    pub(super) fn len(&self) -> usize {
        self.waiting.len() + usize::from(self.current.is_some())
    }

    /// The bytes of the values whose entries must still be added or removed.
    pub(super) fn bytes(&self) -> usize {
        self.waiting.bytes() as usize + self.current.as_ref().map_or(0, |change| change.bytes_left)
    }

    fn rank_of(&self, id: Id) -> Option<usize> {
        let (count, last) = self.waiting.search_last(id, |_| true);
        last.filter(|last| last.id == id).map(|_| count - 1)
    }
}

impl Index {
    /// Changes a document's entries from the version `before` to the `new` values, at once or through the
    /// backlog. Returns the new size of the document's text, if the text was indexed at once.
    pub(super) fn update_entries(
        &mut self,
        id: Id,
        before: Option<Arc<Document>>,
        new: &[Values<'_>],
        allowance: &mut Allowance,
    ) -> Option<TextSize> {
        let rank = self.backlog.rank_of(id);
        let current = self.backlog.current.as_ref().filter(|change| change.id == id);
        let is_changing = current.is_some();
        let indexed = match (rank, current) {
            (Some(rank), _) => self.backlog.waiting.remove(rank).indexed,
            (None, Some(change)) => change.target.clone(),
            (None, None) => before,
        };
        let old = self.values_of(indexed.as_deref());
        let changes = FieldChange::all(&self.schema, &old, new);
        let bytes: usize = changes.iter().map(FieldChange::bytes).sum();
        let elements: usize = changes.iter().map(|change| change.new.vector_elements()).sum();
        if !is_changing && allowance.take(bytes, elements, new.is_empty()) {
            return self.change_entries(id, &changes);
        }
        let bytes = bytes + elements * size_of::<f32>() / MEMORY_PER_BYTE;
        base::mark!("search_indexes_a_document_later");
        let place = rank.unwrap_or_else(|| self.backlog.waiting.search(id, |_| false));
        self.backlog.waiting.insert(place, Waiting { id, indexed: indexed.clone(), bytes, doomed_bytes: 0 });
        None
    }

    /// Forgets a removed document, and frees its id unless it still has entries.
    pub(super) fn release(&mut self, id: Id, document: &Document) {
        let Some(rank) = self.backlog.rank_of(id) else {
            self.set_document(id, None);
            return self.documents.release(id);
        };
        let waiting =
            Waiting { doomed_bytes: self.entry_bytes_of(document), ..self.backlog.waiting.remove(rank) };
        self.backlog.doomed_bytes += waiting.doomed_bytes;
        self.backlog.waiting.insert(rank, waiting);
        self.set_document(id, None);
    }

    /// The size of the entries, without those of removed documents.
    pub(super) fn live_entry_bytes(&self) -> u64 {
        self.entry_bytes().saturating_sub(self.backlog.doomed_bytes)
    }

    /// About the memory that the entries of removed documents take until the backlog has reached them.
    pub(crate) fn doomed_bytes(&self) -> u64 {
        self.backlog.doomed_bytes
    }

    /// Counts the memory that a fork takes to change the entries of this many bytes of text.
    pub(super) fn hold_for_changes(&self, bytes: usize, budget: &mut Budget<'_>) -> Result<()> {
        let copied_bytes = bytes.saturating_mul(COPIED_PER_BYTE).min(self.entry_bytes() as usize);
        budget.hold(bytes * MEMORY_PER_BYTE + copied_bytes).map_err(|error| match error {
            Error::Overdraft(overdraft) => Error::Backlog(overdraft),
            error => error,
        })
    }

    /// Works off the whole backlog.
    pub(crate) fn catch_up(&mut self, budget: &mut Budget<'_>) -> Result<()> {
        budget.require(self.backlog.bytes() * STEPS_PER_BYTE)?;
        self.hold_for_changes(self.backlog.bytes(), budget)?;
        while let Some(cost) = self.backlog_step() {
            budget.spend(cost)?;
        }
        Ok(())
    }

    /// Indexes the next piece of a changed document in the backlog, and returns the cost; `None` if the
    /// backlog is empty.
    pub(crate) fn backlog_step(&mut self) -> Option<usize> {
        let mut change = self.backlog.current.take().or_else(|| self.begin_change())?;
        let Some(piece) = change.pieces.get(change.done) else {
            let cost = DOCUMENT_STEPS + change.bytes_left.min(PIECE_BYTES) * STEPS_PER_BYTE;
            self.end_change(change);
            return Some(cost);
        };
        let (values, missing) = (piece.content.values(), Values::Missing);
        let (old, new) = if piece.is_new { (&missing, &values) } else { (&values, &missing) };
        let before = self.entry_bytes();
        // A removed document gets no further entries. Its removal follows, and skips the entries that are
        // missing.
        let is_needed = !piece.is_new || self.get(change.id).is_some();
        if is_needed
            && let Some(more) =
                self.change_entries(change.id, &[FieldChange { field: piece.field, old, new }])
        {
            change.size.get_or_insert_default().add(more);
        }
        let freed = before.saturating_sub(self.entry_bytes()).min(change.doomed_bytes);
        change.doomed_bytes -= freed;
        self.backlog.doomed_bytes -= freed;
        let bytes = values.indexed_bytes();
        (change.done, change.bytes_left) = (change.done + 1, change.bytes_left.saturating_sub(bytes));
        self.backlog.current = Some(change);
        Some(bytes * STEPS_PER_BYTE)
    }

    fn begin_change(&mut self) -> Option<Change> {
        let Backlog { waiting, next, .. } = &mut self.backlog;
        let rank = waiting.search(*next, |_| false).checked_rem(waiting.len())?;
        let Waiting { id, indexed, bytes, doomed_bytes } = waiting.remove(rank);
        *next = Id(id.0 + 1);
        let (target, mut pieces) = (self.get(id).cloned(), Vec::new());
        let size = {
            let (old, new) = (self.values_of(indexed.as_deref()), self.values_of(target.as_deref()));
            let (at_once, others): (Vec<_>, Vec<_>) =
                FieldChange::all(&self.schema, &old, &new).into_iter().partition(|change| {
                    bytes <= PIECE_BYTES || matches!(self.fields[change.field], FieldIndex::Vectors(_))
                });
            for is_new in [false, true] {
                for FieldChange { field, old, new } in others.iter().copied() {
                    let contents = Content::all(&self.schema.fields[field], if is_new { new } else { old });
                    pieces.extend(contents.into_iter().map(|content| Piece { field, is_new, content }));
                }
            }
            self.change_entries(id, &at_once)
        };
        Some(Change { id, target, pieces: pieces.into(), done: 0, bytes_left: bytes, doomed_bytes, size })
    }

    fn end_change(&mut self, Change { id, size, doomed_bytes, target, .. }: Change) {
        // Drop this reference first, or `Arc::make_mut` below would copy the document.
        drop(target);
        if let Some((document, size)) = self.documents.values.get_mut(id).zip(size) {
            self.length = self.length - u64::from(document.size.words) + u64::from(size.words);
            Arc::make_mut(document).size = size;
        }
        if self.get(id).is_none() && self.backlog.rank_of(id).is_none() {
            self.documents.release(id);
        }
        // The remaining `doomed_bytes` are the error of the estimate, which must not accumulate.
        self.backlog.doomed_bytes -= doomed_bytes;
    }

    fn values_of<'a>(&self, document: Option<&'a Document>) -> Vec<Values<'a>> {
        document.map_or(Vec::new(), |it| self.schema.fields.iter().map(|field| it.values(field)).collect())
    }
}

impl Content {
    /// Copies a field's values into pieces, which together have the same entries.
    fn all(field: &Field, values: &Values<'_>) -> Vec<Self> {
        let numbers = values.numbers();
        let mut all: Vec<_> =
            numbers.chunks(PIECE_BYTES / NUMBER_BYTES).map(|some| Content::Numbers(some.to_vec())).collect();
        let mut push = |text: &[u8]| match all.last_mut() {
            Some(Content::Texts(bytes, lengths)) if bytes.len() + lengths.len() < PIECE_BYTES => {
                bytes.extend_from_slice(text);
                lengths.push(text.len());
            }
            _ => all.push(Content::Texts(text.to_vec(), vec![text.len()])),
        };
        for text in values.texts() {
            match field.kind {
                FieldKind::Tag { separator, .. } => {
                    text.split(|byte| Some(*byte) == separator).for_each(&mut push)
                }
                _ => pieces(text).for_each(&mut push),
            }
        }
        all
    }

    fn values(&self) -> Values<'_> {
        match self {
            Content::Numbers(numbers) => Values::Numbers(numbers[..].into()),
            Content::Texts(bytes, lengths) => {
                let mut rest = &bytes[..];
                Values::Texts(lengths.iter().filter_map(|length| rest.split_off(..*length)).collect())
            }
        }
    }
}
