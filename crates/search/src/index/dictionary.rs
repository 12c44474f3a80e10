//! An inverted index: terms, each with the documents that contain it.
//!
//! A term is found by its hash, in one of many small tables. The tables split in turn as terms are added
//! (linear hashing). So no write rehashes all terms, and a write copies little while a fork shares the
//! dictionary. Only patterns need the terms in order.

use super::array::{Array, Id};
use super::postings::{Posting, Postings};
use crate::text::head;
use hashbrown::HashTable;
use keyspace::compaction::{MovedRange, move_node};
use keyspace::prefetch::prefetch_slice;
use keyspace::tree::{Element, Tree, slot_bytes};
use siphasher::sip::SipHasher13;
use smallvec::SmallVec;
use std::sync::Arc;

/// The overhead of an allocation with reference counts.
const ALLOCATION_BYTES: u64 = 24;

/// The mean number of terms in a table.
const TERMS_PER_TABLE: usize = 32;

/// The terms of one TAG field, or of all TEXT fields.
#[derive(Clone, Debug)]
pub(crate) struct Dictionary {
    /// A keyed hash, so that clients can't make terms collide.
    hasher: SipHasher13,
    tables: Array<Arc<HashTable<Term>>>,
    texts: Texts,
    posting_bytes: u64,
}

#[derive(Clone, Debug)]
struct Term {
    text: Text,
    postings: Postings,
}

/// An ordered set of texts.
#[derive(Clone, Debug, Default)]
pub(crate) struct Texts(Tree<Text>);

#[derive(Clone, Debug)]
struct Text {
    /// The text's first eight bytes, which decide most comparisons without a cache miss.
    head: u64,
    bytes: Arc<[u8]>,
}

impl Dictionary {
    pub(crate) fn new(hasher: SipHasher13) -> Self {
        Self { hasher, tables: Array::default(), texts: Texts::default(), posting_bytes: 0 }
    }

    pub(crate) fn len(&self) -> usize {
        self.texts.0.len()
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        self.texts.memory_bytes() + self.len() as u64 * slot_bytes::<Term>() + self.posting_bytes
    }

    pub(crate) fn texts(&self) -> &Texts {
        &self.texts
    }

    pub(crate) fn get(&self, text: &[u8]) -> Option<&Postings> {
        let hash = self.hasher.hash(text);
        Some(&self.tables.get(table_of(hash, self.tables.len()))?.find(hash, has_text(text))?.postings)
    }

    /// Prefetches the places of a document's postings under these terms. A change would wait for each cache
    /// miss in turn, while here the misses of different terms overlap.
    pub(crate) fn prefetch<'a>(&self, texts: impl Iterator<Item = &'a [u8]>, id: Id) {
        let tables = SmallVec::<_, 32>::from_iter(texts.filter_map(|text| {
            let hash = self.hasher.hash(text);
            let table = &**self.tables.get(table_of(hash, self.tables.len()))?;
            prefetch_slice(std::slice::from_ref(table));
            Some((table, hash))
        }));
        // The first candidate is nearly always the term, and comparing its text would wait for a cache miss.
        let terms = tables.iter().filter_map(|(table, hash)| table.find(*hash, |_| true));
        let all =
            terms.inspect(|term| prefetch_slice(std::slice::from_ref(*term))).map(|term| &term.postings);
        Postings::prefetch(&SmallVec::<_, 32>::from_iter(all), id);
    }

    /// Adds a posting, or merges it into the posting that its document already has. Returns the resulting
    /// frequency, and whether the term is new.
    pub(crate) fn add(&mut self, text: &[u8], posting: Posting) -> (u32, bool) {
        if self.len() >= self.tables.len() * TERMS_PER_TABLE {
            self.add_table();
        }
        let hash = self.hasher.hash(text);
        let table =
            Arc::make_mut(self.tables.get_mut(table_of(hash, self.tables.len())).expect("there is one"));
        if let Some(Term { postings, .. }) = table.find_mut(hash, has_text(text)) {
            self.posting_bytes -= postings.memory_bytes();
            let frequency = postings.add(posting);
            self.posting_bytes += postings.memory_bytes();
            return (frequency, false);
        }
        let term = Term { text: self.texts.insert_shared(text), postings: Postings::One(posting) };
        table.insert_unique(hash, term, |it| self.hasher.hash(&it.text.bytes));
        (posting.frequency, true)
    }

    /// Removes a document's posting, if there is one. Returns whether that was the term's last posting.
    pub(crate) fn remove(&mut self, text: &[u8], id: Id) -> bool {
        let hash = self.hasher.hash(text);
        let Some(table) = self.tables.get_mut(table_of(hash, self.tables.len())) else { return false };
        let Ok(mut entry) = Arc::make_mut(table).find_entry(hash, has_text(text)) else { return false };
        let postings = &mut entry.get_mut().postings;
        self.posting_bytes -= postings.memory_bytes();
        let is_gone = postings.remove(id);
        self.posting_bytes += postings.memory_bytes();
        if is_gone {
            let table = entry.remove().1.into_table();
            table.shrink_to(2 * table.len(), |it| self.hasher.hash(&it.text.bytes));
            self.texts.remove(text);
        }
        is_gone
    }

    /// Moves the terms within `range` and their postings, and advances `range` past the whole dictionary.
    pub(crate) fn relocate(&mut self, range: &mut MovedRange) {
        self.texts.relocate(range);
        for number in range.next_parts(self.tables.len(), self.memory_bytes()) {
            let Some(table) = self.tables.get_mut(Id(number as u32)).and_then(move_node) else { continue };
            // The order of a hash table's iteration affects no result here.
            for Term { text, postings } in table.iter_mut() {
                postings.relocate();
                // The table shares each text with the ordered texts.
                if MovedRange::ALL.move_bytes_of(2, &mut text.bytes) {
                    self.texts.0.update(self.texts.rank(&text.bytes), |ordered| *ordered = text.clone());
                }
            }
        }
    }

    /// Splits the table whose turn it is.
    fn add_table(&mut self) {
        let (count, mut table) = (self.tables.len(), HashTable::new());
        let (new, hash) = (Id(count as u32), |term: &Term| self.hasher.hash(&term.text.bytes));
        if let Some(old) =
            self.tables.get_mut(table_of(u64::from(new.0) << TABLE_SHIFT, count)).map(Arc::make_mut)
        {
            // The order of a hash table's iteration affects no result here.
            for term in old.extract_if(|term| table_of(hash(term), count + 1) == new) {
                table.insert_unique(hash(&term), term, hash);
            }
            old.shrink_to_fit(hash);
        }
        self.tables.set(new, Some(Arc::new(table)));
    }
}

/// The table's number comes from the middle bits of a hash, because the table itself uses the lowest and
/// highest bits.
const TABLE_SHIFT: u32 = 16;

/// The number of the table that holds a hash, when there are `count` tables.
fn table_of(hash: u64, count: usize) -> Id {
    let range = count.next_power_of_two();
    let number = (hash >> TABLE_SHIFT) as usize & (range - 1);
    Id(if number < count { number } else { number - range / 2 } as u32)
}

fn has_text(text: &[u8]) -> impl Fn(&Term) -> bool {
    let head = head(text);
    move |term| crate::text::compare((term.text.head, &term.text.bytes), (head, text)).is_eq()
}

impl Element for Text {
    type Key = u64;

    fn key(&self) -> u64 {
        self.head
    }

    fn bytes(&self) -> u64 {
        slot_bytes::<Self>() + ALLOCATION_BYTES + self.bytes.len() as u64
    }

    fn relocate(&mut self, range: MovedRange) {
        range.move_bytes(&mut self.bytes);
    }
}

impl Texts {
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.0.bytes()
    }

    /// The texts that begin with `prefix`, in order.
    pub(crate) fn with_prefix<'a>(&'a self, prefix: &[u8]) -> impl Iterator<Item = &'a [u8]> {
        self.0.iter_from(self.rank(prefix)).map(|it| &*it.bytes).take_while(move |it| it.starts_with(prefix))
    }

    /// Moves the texts within `range`, and advances `range` past all texts.
    pub(crate) fn relocate(&mut self, range: &mut MovedRange) {
        range.next_part(self.memory_bytes()).into_iter().for_each(|part| self.0.relocate(part));
    }

    /// Adds a text, which must not be in the set.
    pub(crate) fn insert(&mut self, text: &[u8]) {
        self.insert_shared(text);
    }

    /// Removes a text, which must be in the set.
    pub(crate) fn remove(&mut self, text: &[u8]) {
        self.0.remove(self.rank(text));
    }

    fn insert_shared(&mut self, text: &[u8]) -> Text {
        let shared = Text { head: head(text), bytes: text.into() };
        self.0.insert(self.rank(text), shared.clone());
        shared
    }

    fn rank(&self, text: &[u8]) -> usize {
        self.0.search(head(text), |it| *it.bytes < *text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn a_dictionary_and_its_forks_equal_a_map() {
        let (rng, mut forks) = (&mut base::Rng::new(1), Vec::new());
        let (mut dictionary, mut model) = (Dictionary::new(SipHasher13::new()), BTreeMap::new());
        for step in 0..60_000 {
            let [terms, ids] = if rng.chance(1, 2) { [3, 1 + step / 40] } else { [2000, 3] };
            let (text, id) = (format!("a term {}", rng.below(terms)).into_bytes(), Id(rng.below(ids) as u32));
            if rng.chance(step, 50_000) {
                dictionary.remove(&text, id);
                model.remove(&(text, id));
            } else {
                let (frequency, _) = dictionary.add(&text, Posting { id, frequency: 1, fields: 1 });
                assert_eq!(frequency, *model.entry((text, id)).and_modify(|it| *it += 1).or_insert(1));
            }
            forks.extend((step % 5000 == 0).then(|| (dictionary.clone(), model.clone())));
        }
        for (mut dictionary, model) in forks {
            let mut all = Vec::new();
            for text in dictionary.texts().with_prefix(b"a ") {
                let (postings, before) = (dictionary.get(text).unwrap(), all.len());
                postings.for_each(|it| {
                    all.push(((text.to_vec(), it.id), postings.get(it.id).unwrap().frequency))
                });
                assert_eq!(postings.len(), all.len() - before);
            }
            assert_eq!(all, Vec::from_iter(model));
            all.iter().rev().for_each(|((text, id), _)| _ = dictionary.remove(text, *id));
            assert_eq!(dictionary.memory_bytes(), 0);
        }
    }
}
