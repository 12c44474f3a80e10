//! An inverted index: terms in order, each with the documents that have it.

use super::array::Id;
use crate::text::{compare, head};
use keyspace::tree::{Element, Tree, slot_bytes};
use std::sync::Arc;

/// The overhead of an allocation with reference counts.
const ALLOCATION_BYTES: u64 = 24;

/// The terms of one TAG field, or of all TEXT fields.
#[derive(Clone, Debug, Default)]
pub(crate) struct Dictionary(Tree<Term>);

#[derive(Clone, Debug)]
pub(crate) struct Term {
    /// Its first bytes, which decide most comparisons without a cache miss.
    head: u64,
    pub(crate) text: Arc<[u8]>,
    postings: Postings,
}

/// Most terms are in one document, and need no tree.
#[derive(Clone, Debug)]
enum Postings {
    One(Posting),
    /// With a bound on their ids, so that a new document is appended without a search.
    Many(Tree<Posting>, Id),
}

/// A term's occurrences in one document.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Posting {
    pub(crate) id: Id,
    pub(crate) frequency: u32,
    /// The bits of the fields that have it.
    pub(crate) fields: u64,
}

impl Element for Posting {
    type Key = Id;

    fn key(&self) -> Id {
        self.id
    }

    fn bytes(&self) -> u64 {
        slot_bytes::<Self>()
    }
}

impl Element for Term {
    type Key = u64;

    fn key(&self) -> u64 {
        self.head
    }

    fn bytes(&self) -> u64 {
        let postings =
            if let Postings::Many(all, _) = &self.postings { 2 * ALLOCATION_BYTES + all.bytes() } else { 0 };
        slot_bytes::<Self>() + ALLOCATION_BYTES + self.text.len() as u64 + postings
    }
}

impl Dictionary {
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        self.0.bytes()
    }

    pub(crate) fn get(&self, text: &[u8]) -> Option<&Term> {
        self.find(text).ok().map(|(_, term)| term)
    }

    /// The terms that begin with `prefix`, in order.
    pub(crate) fn with_prefix<'a>(&'a self, prefix: &[u8]) -> impl Iterator<Item = &'a Term> {
        let first = self.0.search(head(prefix), |term| *term.text < *prefix);
        self.0.iter_from(first).take_while(move |term| term.text.starts_with(prefix))
    }

    /// Adds a posting, or adds to the one that its document has. Returns the frequency then, and whether the
    /// term is new.
    pub(crate) fn add(&mut self, text: &[u8], posting: Posting) -> (u32, bool) {
        match self.find(text) {
            Ok((rank, _)) => (self.0.update(rank, |term| term.add(posting)), false),
            Err(rank) => {
                self.0.insert(
                    rank,
                    Term { head: head(text), text: text.into(), postings: Postings::One(posting) },
                );
                (posting.frequency, true)
            }
        }
    }

    /// Removes a document's posting, if it has one. Returns whether the term is gone with it.
    pub(crate) fn remove(&mut self, text: &[u8], id: Id) -> bool {
        let Ok((rank, _)) = self.find(text) else { return false };
        let is_gone = self.0.update(rank, |term| term.remove(id));
        if is_gone {
            self.0.remove(rank);
        }
        is_gone
    }

    /// A term with its rank, or else the rank at which it belongs.
    fn find(&self, text: &[u8]) -> Result<(usize, &Term), usize> {
        let head = head(text);
        let order = |term: &Term| compare((term.head, &term.text), (head, text));
        let (count, last) = self.0.search_last(head, |term| order(term).is_le());
        last.filter(|term| order(term).is_eq()).map(|term| (count - 1, term)).ok_or(count)
    }
}

impl Term {
    /// The number of its documents.
    pub(crate) fn len(&self) -> usize {
        match &self.postings {
            Postings::One(_) => 1,
            Postings::Many(all, _) => all.len(),
        }
    }

    pub(crate) fn get(&self, id: Id) -> Option<&Posting> {
        let candidate = match &self.postings {
            Postings::One(only) => only,
            Postings::Many(all, _) => all.search_last(id, |_| true).1?,
        };
        (candidate.id == id).then_some(candidate)
    }

    /// Visits its postings in the order of their ids.
    pub(crate) fn for_each(&self, mut visit: impl FnMut(&Posting)) {
        match &self.postings {
            Postings::One(only) => visit(only),
            Postings::Many(all, _) => all.iter().for_each(visit),
        }
    }

    fn add(&mut self, posting: Posting) -> u32 {
        let merge = |old: &mut Posting| {
            (old.frequency, old.fields) =
                (old.frequency.saturating_add(posting.frequency), old.fields | posting.fields);
            old.frequency
        };
        match &mut self.postings {
            Postings::One(only) if only.id == posting.id => return merge(only),
            Postings::One(only) => {
                let both = if only.id < posting.id { [*only, posting] } else { [posting, *only] };
                self.postings = Postings::Many(Tree::from_ordered(both.into_iter()), both[1].id);
            }
            Postings::Many(all, id_max) if *id_max < posting.id => {
                all.push(posting);
                *id_max = posting.id;
            }
            Postings::Many(all, _) => match all.search_last(posting.id, |_| true) {
                (count, Some(last)) if last.id == posting.id => return all.update(count - 1, merge),
                (count, _) => all.insert(count, posting),
            },
        }
        posting.frequency
    }

    /// Returns whether that was its only posting, which then stays.
    fn remove(&mut self, id: Id) -> bool {
        let Postings::Many(all, _) = &mut self.postings else { return self.get(id).is_some() };
        let (count, last) = all.search_last(id, |_| true);
        if last.is_some_and(|last| last.id == id) {
            all.remove(count - 1);
        }
        if let (1, Some(only)) = (all.len(), all.first()) {
            self.postings = Postings::One(*only);
        }
        false
    }
}
