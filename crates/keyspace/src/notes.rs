//! Strings with notes (`base::database::notes`), in a keyspace that is [ordered by hash](Keyspace::order_by_hash).

use crate::keyspace::Keyspace;
use crate::position::Position;
use crate::prefetch::ask_for_record;
use crate::slot::Entry;
use crate::view::View;
use base::DatabaseId;
use base::database::Expiry;
use base::database::notes::{Annotated, Noted, Notes};

impl Entry {
    /// Its string, if that has a note.
    #[inline]
    pub(crate) fn noted(&self) -> Option<Noted<'_>> {
        let Self { position, record } = self;
        let note = record.note();
        (!note.is_empty()).then(|| Noted {
            hash: position.whole(),
            key: record.key(),
            value: record.value(),
            note,
        })
    }
}

impl Keyspace {
    /// From now on keys stand in the order of their hashes alone, whatever their slots: SipHash-1-3 under the secret key. Its strings may have
    /// notes then. A scan no longer finds the keys of a slot together.
    ///
    /// # Panics
    /// If it has keys.
    pub fn order_by_hash(&mut self) {
        base::invariant!("the order of keys is chosen before there are any", self.is_empty());
        self.placement.leave_slots_out();
    }

    /// Whether `key` holds a string with a note, expired or not.
    pub fn is_noted(&self, database: DatabaseId, key: &[u8]) -> bool {
        let table = self.store(database).map(|store| &self.stores[store].table);
        table.and_then(|table| table.get(self.placement.of(key), key)?.noted()).is_some()
    }
}

impl Notes for Keyspace {
    fn between(
        &self,
        database: DatabaseId,
        first: u64,
        last: u64,
    ) -> Box<dyn Iterator<Item = Noted<'_>> + '_> {
        let table = self.store(database).map(|store| &self.stores[store].table);
        let slices = table.into_iter().flat_map(move |table| table.slices_from(Position::of_whole(first)));
        let within = slices
            .map(move |slice| &slice[..slice.partition_point(|entry| entry.position.whole() <= last)])
            .take_while(|slice| !slice.is_empty())
            .inspect(|slice| slice.iter().for_each(|entry| ask_for_record(&entry.record)));
        Box::new(within.flatten().filter_map(Entry::noted))
    }
}

impl Notes for View<'_> {
    fn between(
        &self,
        database: DatabaseId,
        first: u64,
        last: u64,
    ) -> Box<dyn Iterator<Item = Noted<'_>> + '_> {
        self.keyspace().between(database, first, last)
    }
}

impl Annotated for View<'_> {
    fn noted(&self, hash: u64, key: &[u8]) -> Option<Noted<'_>> {
        self.store().table.get(Position::of_whole(hash), key)?.noted()
    }

    fn put_noted(&mut self, hash: u64, key: &[u8], value: &[u8], expiry: Expiry, note: &[u8]) {
        self.any_change().put_string(Position::of_whole(hash), key, (value, note), expiry);
    }

    fn set_note(&mut self, hash: u64, key: &[u8], note: &[u8]) {
        let position = Position::of_whole(hash);
        if self.store().table.get(position, key).is_some_and(|entry| entry.record.note() != note) {
            self.any_change().set_note(position, key, note);
        }
    }
}
