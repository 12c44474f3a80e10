//! The entries of one database, ordered by slot and then by hash. Slots are allocated in pages, so that a
//! shard pays only for the slots that it uses.

use crate::kind_counts::KindCounts;
use crate::page_bytes::PageBytes;
use crate::position::Position;
use crate::prefetch::prefetch_record;
use crate::record::Record;
use crate::shared::{Repr, SharedValue};
use crate::slab::Collections;
use crate::slot::{Entry, EntryIndex, Slot};
use crate::types::Collection;
use base::database::{Kind, StringRef};
use bytes::Bytes;

pub(crate) const PAGES: usize = 64;
pub(crate) const SLOTS: usize = base::Slot::COUNT as usize / PAGES;

/// All entries of a database.
#[derive(Debug, Default)]
pub(crate) struct Table {
    /// The pages by number. The vector is empty until the first insertion.
    pages: Vec<Option<Box<Page>>>,
    len: u64,
    /// The collections and paged strings that records refer to.
    pub(crate) collections: Collections,
}

#[derive(Debug)]
struct Page {
    len: u64,
    kinds: KindCounts,
    occupied: Occupied,
    slots: [Slot; SLOTS],
}

/// A bitmap of a page's non-empty slots, so that iterating over a small database skips the rest.
#[derive(Debug, Default)]
struct Occupied([u64; SLOTS / 64]);

impl Occupied {
    fn set(&mut self, slot: usize, is_occupied: bool) {
        let bit = 1 << (slot % 64);
        if is_occupied {
            self.0[slot / 64] |= bit;
        } else {
            self.0[slot / 64] &= !bit;
        }
    }

    /// The first non-empty slot at or after `slot`.
    fn next(&self, slot: usize) -> Option<usize> {
        let mut item = slot / 64;
        let mut bits = self.0.get(item)? & u64::MAX << (slot % 64);
        while bits == 0 {
            item += 1;
            bits = *self.0.get(item)?;
        }
        Some(item * 64 + bits.trailing_zeros() as usize)
    }
}

impl Page {
    fn empty() -> Box<Self> {
        Box::new(Self {
            len: 0,
            kinds: KindCounts::default(),
            occupied: Occupied::default(),
            slots: [const { Slot::EMPTY }; SLOTS],
        })
    }

    /// Makes one array, in turn, keep up with the mean length of the slots. Call it after each insertion.
    ///
    /// All arrays pass through the allocator's size classes at about the same time. The few arrays that lag
    /// behind would keep the nearly empty memory pages of several classes resident.
    #[inline]
    fn grow_ahead(&mut self) {
        let len = self.len as usize;
        self.slots[len % SLOTS].grow_ahead(len / SLOTS);
    }

    /// Moves the slots from `at` on into a new page.
    fn split_off(&mut self, at: usize) -> Box<Self> {
        let mut upper = Self::empty();
        for slot in at..SLOTS {
            std::mem::swap(&mut self.slots[slot], &mut upper.slots[slot]);
            self.occupied.set(slot, false);
            upper.occupied.set(slot, upper.slots[slot].len() > 0);
            upper.len += upper.slots[slot].len() as u64;
            upper.slots[slot].for_each_array(|entries| {
                entries.iter().for_each(|entry| prefetch_record(&entry.record));
                for entry in entries {
                    self.kinds.remove(entry.record.kind());
                    upper.kinds.add(entry.record.kind());
                }
            });
        }
        self.len -= upper.len;
        upper
    }
}

/// The number of the page that contains a position.
#[inline]
pub(crate) fn page_of(position: Position) -> usize {
    // The remainder is a no-op for a valid slot, but eliminates bounds checks.
    page_and_slot(position.slot()).0 % PAGES
}

fn page_and_slot(slot: u16) -> (usize, usize) {
    (usize::from(slot) / SLOTS, usize::from(slot) % SLOTS)
}

impl Table {
    /// The number of entries.
    pub(crate) fn len(&self) -> u64 {
        self.len
    }

    /// The slot of a position; `None` if its page isn't allocated.
    #[inline]
    pub(crate) fn slot(&self, position: Position) -> Option<&Slot> {
        let (page, slot) = page_and_slot(position.slot());
        Some(&self.pages.get(page)?.as_ref()?.slots[slot])
    }

    #[inline]
    fn slot_mut(&mut self, position: Position) -> Option<&mut Slot> {
        let (page, slot) = page_and_slot(position.slot());
        Some(&mut self.pages.get_mut(page)?.as_mut()?.slots[slot])
    }

    /// Visits the arrays of one slot's entries in order, each with the collections that they refer to.
    pub(crate) fn for_each_array_of(
        &mut self,
        slot: u16,
        mut visit: impl FnMut(&mut [Entry], &mut Collections),
    ) {
        let (page, slot) = page_and_slot(slot);
        if let Some(Some(page)) = self.pages.get_mut(page) {
            page.slots[slot].for_each_array(|entries| visit(entries, &mut self.collections));
        }
    }

    /// The entry of `key`.
    #[inline]
    pub(crate) fn get(&self, position: Position, key: &[u8]) -> Option<&Entry> {
        let slot = self.slot(position)?;
        slot.locate(position, key).ok().map(|entry_index| slot.at(entry_index))
    }

    /// The entry of `key`, to change its record.
    #[inline]
    pub(crate) fn get_mut(&mut self, position: Position, key: &[u8]) -> Option<&mut Entry> {
        let slot = self.slot_mut(position)?;
        match slot.locate(position, key) {
            Ok(entry_index) => Some(slot.at_mut(entry_index)),
            Err(_) => None,
        }
    }

    /// The entry of `key`, to change its record, or where it would be inserted.
    #[inline]
    pub(crate) fn find(&mut self, position: Position, key: &[u8]) -> Result<&mut Entry, EntryIndex> {
        let (page, slot) = page_and_slot(position.slot());
        if self.pages.is_empty() {
            self.pages.resize_with(PAGES, || None);
        }
        let page = self.pages[page].get_or_insert_with(Page::empty);
        let slot = &mut page.slots[slot];
        match slot.locate(position, key) {
            Ok(entry_index) => Ok(slot.at_mut(entry_index)),
            Err(entry_index) => Err(entry_index),
        }
    }

    /// Inserts a new entry at the index that `Table::find` has just returned.
    pub(crate) fn insert(&mut self, entry_index: EntryIndex, entry: Entry) {
        let (page, slot) = page_and_slot(entry.position.slot());
        let page = self.pages[page].as_mut().expect("the page was made when the place was found");
        page.kinds.add(entry.record.kind());
        page.slots[slot].insert(entry_index, entry);
        page.occupied.set(slot, true);
        page.len += 1;
        page.grow_ahead();
        self.len += 1;
    }

    /// Records that a key at `position` has been given a record of the type `after`, in place of `before`.
    #[inline]
    pub(crate) fn change_kind(&mut self, position: Position, before: Kind, after: Kind) {
        if before != after {
            let page = self.pages[page_of(position)].as_mut().expect("the page has the key");
            page.kinds.remove(before);
            page.kinds.add(after);
        }
    }

    /// Whether some key has this type.
    pub(crate) fn has_kind(&self, kind: Kind) -> bool {
        self.pages.iter().flatten().any(|page| page.kinds.has(kind))
    }

    /// Removes the entry of `key`.
    pub(crate) fn remove(&mut self, position: Position, key: &[u8]) -> Option<Entry> {
        let (number, slot) = page_and_slot(position.slot());
        let page = self.pages.get_mut(number)?.as_mut()?;
        let entry_index = page.slots[slot].locate(position, key).ok()?;
        let removed = page.slots[slot].remove(entry_index);
        page.occupied.set(slot, page.slots[slot].len() > 0);
        page.kinds.remove(removed.record.kind());
        page.len -= 1;
        self.len -= 1;
        if page.len == 0 {
            self.pages[number] = None;
        }
        Some(removed)
    }

    /// The entries from `from` on, up to the end of one array. Empty only at the end of the table.
    pub(crate) fn slice_from(&self, from: Position) -> &[Entry] {
        let (first_page, first_slot) = page_and_slot(from.slot());
        for (number, page) in self.pages.iter().enumerate().skip(first_page) {
            let Some(page) = page else { continue };
            let mut next = page.occupied.next(if number == first_page { first_slot } else { 0 });
            while let Some(slot) = next {
                let at = Position::of_slot((number * SLOTS + slot) as u16);
                let slice = page.slots[slot].slice_from(at.max(from));
                if !slice.is_empty() {
                    return slice;
                }
                next = page.occupied.next(slot + 1);
            }
        }
        &[]
    }

    /// The collection of a record in this table; `None` for a short string or a cold value.
    #[inline]
    pub(crate) fn collection(&self, record: &Record) -> Option<&Collection> {
        record.has_reference().then(|| self.collections.get(record.reference()))
    }

    /// The collection of `key`, to change it in place.
    pub(crate) fn collection_of_key(&mut self, position: Position, key: &[u8]) -> Option<&mut Collection> {
        let record = &self.get(position, key)?.record;
        record
            .has_reference()
            .then(|| record.reference())
            .map(|reference| self.collections.get_mut(reference))
    }

    /// The string of a record in this table; `None` if the record has another type.
    #[inline]
    pub(crate) fn string<'a>(&'a self, record: &'a Record) -> Option<StringRef<'a>> {
        match self.collection(record) {
            None if record.is_cold() && record.kind() != Kind::String => None,
            None => Some(StringRef::Contiguous(record.value())),
            Some(Collection::String(string)) => Some(StringRef::Paged(&**string)),
            Some(_) => None,
        }
    }

    /// The memory of a record and its collection.
    #[inline]
    pub(crate) fn cost(&self, record: &Record) -> u64 {
        record.cost() + self.collection(record).map_or(0, Collection::cost)
    }

    /// The size by which reading or copying a record and its collection is estimated.
    pub(crate) fn unpacked_bytes(&self, record: &Record) -> u64 {
        self.cost(record).max(crate::types::unpacked_bytes_min(record.kind(), || self.count(record)))
    }

    /// The length of a string, or the number of elements of another value, whether resident or cold.
    pub(crate) fn count(&self, record: &Record) -> usize {
        match self.collection(record) {
            Some(collection) => collection.contents().count(),
            None => record.cold_location().map_or_else(|| record.value().len(), |it| it.count as usize),
        }
    }

    /// The memory that a value takes when it is resident, without its key.
    pub(crate) fn value_bytes(&self, record: &Record) -> u64 {
        match self.collection(record) {
            Some(collection) => collection.cost(),
            None => record.cold_location().map_or_else(|| record.value().len() as u64, |it| it.value_bytes()),
        }
    }

    /// A resident value as it is stored, including expired hash fields.
    pub(crate) fn share(&self, record: &Record) -> SharedValue {
        SharedValue(match self.collection(record) {
            Some(collection) => Repr::Collection(collection.clone()),
            None => Repr::String(Bytes::copy_from_slice(record.value())),
        })
    }

    /// The entries at exactly this position.
    pub(crate) fn group(&self, position: Position) -> &[Entry] {
        let slice = self.slot(position).map_or(&[][..], |slot| slot.slice_from(position));
        &slice[..slice.iter().take_while(|entry| entry.position == position).count()]
    }

    /// All entries, in order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Entry> {
        self.iter_from(Position::FIRST)
    }

    /// The entries from `from` on, in order.
    pub(crate) fn iter_from(&self, from: Position) -> impl Iterator<Item = &Entry> {
        self.slices_from(from).flatten()
    }

    /// Like `iter_from`, one array at a time.
    pub(crate) fn slices_from(&self, from: Position) -> impl Iterator<Item = &[Entry]> {
        let mut from = Some(from);
        std::iter::from_fn(move || {
            let slice = self.slice_from(from?);
            from = slice.last()?.position.next();
            Some(slice)
        })
    }

    /// Finds the `index`-th entry, which must exist. Returns its slot's number, the slot, and the entry's
    /// rank within the slot.
    pub(crate) fn slot_of_nth(&self, mut index: u64) -> (u16, &Slot, u64) {
        for (number, page) in self.pages.iter().enumerate() {
            let Some(page) = page else { continue };
            if index >= page.len {
                index -= page.len;
                continue;
            }
            for (slot, entries) in page.slots.iter().enumerate() {
                let len = entries.len() as u64;
                if index < len {
                    return ((number * SLOTS + slot) as u16, entries, index);
                }
                index -= len;
            }
        }
        unreachable!("pages and slots count what they hold")
    }

    /// Moves the entries from slot `at` on into a new table, with their part of `bytes`. Only the keys of the
    /// page that is cut are visited.
    pub(crate) fn split_off(&mut self, at: u16, bytes: &mut PageBytes) -> (Self, PageBytes) {
        let (cut, first_slot) = page_and_slot(at);
        let first_whole = cut + usize::from(first_slot > 0);
        let mut upper = Self { collections: self.collections.split_off(first_whole), ..Self::default() };
        let mut upper_bytes = bytes.split_off(first_whole);
        let pages = self.pages.iter_mut().enumerate();
        upper.pages = pages.map(|(number, page)| page.take_if(|_| number >= first_whole)).collect();
        if let Some(place @ Some(_)) = self.pages.get_mut(cut) {
            let mut page = place.as_mut().map_or_else(Page::empty, |lower| lower.split_off(first_slot));
            place.take_if(|lower| lower.len == 0);
            for slot in &mut page.slots {
                slot.for_each_array(|entries| {
                    let moved = move_collections(entries, &mut self.collections, &mut upper.collections);
                    bytes.change(cut, moved, 0);
                    upper_bytes.change(cut, 0, moved);
                });
            }
            upper.pages[cut] = Some(page).filter(|page| page.len > 0);
        }
        upper.len = upper.pages.iter().flatten().map(|page| page.len).sum();
        self.len -= upper.len;
        (upper, upper_bytes)
    }

    /// Frees about `limit` entries of a discarded table. Returns whether any are left.
    pub(crate) fn free_some(&mut self, limit: usize) -> bool {
        let mut left = limit;
        while let Some(page) = self.pages.last_mut() {
            let Some(last) = page else {
                self.pages.pop();
                continue;
            };
            for slot in last.slots.iter_mut().rev() {
                while slot.len() > 0 {
                    if left == 0 {
                        return true;
                    }
                    left -= slot.free_some(left);
                }
            }
            self.pages.pop();
        }
        self.collections.free_some(left)
    }

    /// Panics if the order, the shape or the counts are broken.
    pub(crate) fn check(&self) {
        let mut len = 0;
        for (number, page) in self.pages.iter().enumerate() {
            let Some(page) = page else { continue };
            // Tests call this after every step and most slots are empty, so each is visited only once.
            let (mut counted, mut next_occupied) = (0, page.occupied.next(0));
            for (slot, entries) in page.slots.iter().enumerate() {
                if entries.len() == 0 {
                    continue;
                }
                base::invariant!("a page knows which slots hold something", next_occupied == Some(slot));
                next_occupied = page.occupied.next(slot + 1);
                counted += entries.len() as u64;
                entries.check();
                let at = (number * SLOTS + slot) as u16;
                let first = entries.slice_from(Position::of_slot(at)).first();
                base::invariant!("an entry is in its slot", first.is_none_or(|e| e.position.slot() == at));
            }
            base::invariant!("a page knows which slots are empty", next_occupied.is_none());
            base::invariant!("a page knows how many entries it has", counted == page.len);
            let mut kinds = KindCounts::default();
            let entries = self.iter_from(Position::of_slot((number * SLOTS) as u16));
            entries.take(counted as usize).for_each(|entry| kinds.add(entry.record.kind()));
            base::invariant!("a page knows the types of its entries", kinds == page.kinds);
            base::invariant!("an empty page is freed", counted > 0);
            len += counted;
        }
        base::invariant!("a table knows how many entries it has", len == self.len);
    }
}

/// Moves the collections of these entries to another slab, and returns the memory of the entries.
fn move_collections(entries: &mut [Entry], from: &mut Collections, to: &mut Collections) -> u64 {
    let mut bytes = 0;
    for Entry { record, position } in entries {
        bytes += record.cost();
        if record.has_reference() {
            let collection = from.remove(record.reference());
            bytes += collection.cost();
            record.set_reference(to.insert(page_of(*position), collection));
        }
    }
    bytes
}
