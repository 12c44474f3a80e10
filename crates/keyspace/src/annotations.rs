//! Annotated strings (`base::database::annotations`). They require `Keyspace::order_by_hash`.

use crate::journal::values;
use crate::keyspace::Keyspace;
use crate::position::Position;
use crate::prefetch::prefetch_record;
use crate::slot::Entry;
use crate::view::View;
use base::DatabaseId;
use base::database::Expiry;
use base::database::annotations::{Annotated, AnnotatedString, Annotations};

impl Entry {
    /// The entry's string, if the string has an annotation.
    #[inline]
    pub(crate) fn annotated(&self) -> Option<AnnotatedString<'_>> {
        let Self { position, record } = self;
        let annotation = record.annotation();
        (!annotation.is_empty()).then(|| AnnotatedString {
            hash: position.bits(),
            key: record.key(),
            value: record.value(),
            annotation,
        })
    }
}

impl Keyspace {
    /// Orders keys only by their hash (SipHash-1-3 under the secret key), ignoring slots. This allows
    /// annotations. A scan then doesn't return the keys of a slot together.
    ///
    /// # Panics
    /// If the keyspace has keys.
    pub fn order_by_hash(&mut self) {
        base::invariant!("the order of keys is chosen before there are any", self.is_empty());
        self.placement.disable_slots();
    }

    /// Whether `key` holds an annotated string, expired or not.
    pub fn is_annotated(&self, database: DatabaseId, key: &[u8]) -> bool {
        let table = self.store(database).map(|store| &self.stores[store].table);
        table.and_then(|table| table.get(self.placement.of(key), key)?.annotated()).is_some()
    }
}

impl Annotations for Keyspace {
    fn between(
        &self,
        database: DatabaseId,
        first: u64,
        last: u64,
    ) -> Box<dyn Iterator<Item = AnnotatedString<'_>> + '_> {
        let table = self.store(database).map(|store| &self.stores[store].table);
        let slices = table.into_iter().flat_map(move |table| table.slices_from(Position::of_bits(first)));
        let within = slices
            .map(move |slice| &slice[..slice.partition_point(|entry| entry.position.bits() <= last)])
            .take_while(|slice| !slice.is_empty())
            .inspect(|slice| slice.iter().for_each(|entry| prefetch_record(&entry.record)));
        Box::new(within.flatten().filter_map(Entry::annotated))
    }
}

impl Annotations for View<'_> {
    fn between(
        &self,
        database: DatabaseId,
        first: u64,
        last: u64,
    ) -> Box<dyn Iterator<Item = AnnotatedString<'_>> + '_> {
        self.keyspace().between(database, first, last)
    }
}

impl Annotated for View<'_> {
    fn annotated(&self, hash: u64, key: &[u8]) -> Option<AnnotatedString<'_>> {
        self.store().table.get(Position::of_bits(hash), key)?.annotated()
    }

    fn put_annotated(&mut self, hash: u64, key: &[u8], value: &[u8], expiry: Expiry, annotation: &[u8]) {
        let translation = self.translate(|view| values::put_string(view, key, value, expiry));
        self.any_change().put_string(Position::of_bits(hash), key, (value, annotation), expiry);
        self.record(key, translation);
    }

    fn set_annotation(&mut self, hash: u64, key: &[u8], annotation: &[u8]) {
        let position = Position::of_bits(hash);
        if self.store().table.get(position, key).is_some_and(|entry| entry.record.annotation() != annotation)
        {
            self.any_change().set_annotation(position, key, annotation);
        }
    }
}
