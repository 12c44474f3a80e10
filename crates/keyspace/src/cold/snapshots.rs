//! Cold values in snapshots. For each value that is in a file, the snapshot's walk leaves a *hole* in the
//! chunk: reserved space, into which another thread later copies the value. The hole's file and address
//! become a second *place* from which the value can be read. When a snapshot is loaded, eligible values stay
//! in its file, and their records get only locations.
//!
//! Invariant: after the walk, every location has a place in the snapshot, or in a spill file that was begun
//! after the snapshot.

use super::location::{Encoded, Location, Place};
use super::{FileId, Load};
use crate::chunk::append_checksum;
use crate::keyspace::Keyspace;
use base::DatabaseId;
use base::value_file::{ValueFile, address_in_chunk};
use std::sync::Arc;

/// The space in a chunk for a value that is in a file.
#[derive(Debug)]
pub(crate) struct Hole {
    pub(crate) database: DatabaseId,
    pub(crate) key: Box<[u8]>,
    pub(crate) location: Location,
    pub(crate) offset: usize,
}

/// A snapshot chunk that may have holes: space reserved for values that must still be read from files.
#[derive(Debug)]
pub struct OpenChunk {
    bytes: Vec<u8>,
    /// The load of the values that the chunk still lacks, and the offset of each value's reserved space.
    holes: Option<(Load, Vec<usize>)>,
}

impl From<Vec<u8>> for OpenChunk {
    /// A complete chunk.
    fn from(bytes: Vec<u8>) -> Self {
        Self { bytes, holes: None }
    }
}

impl OpenChunk {
    /// The load that reads the chunk's missing values from their files; `None` if the chunk lacks no value.
    pub fn load_mut(&mut self) -> Option<&mut Load> {
        self.holes.as_mut().map(|(load, _)| load)
    }

    /// Copies the missing values into the chunk, and takes the complete chunk. The values must have been
    /// read.
    pub fn finish(&mut self) -> Vec<u8> {
        let mut chunk = std::mem::take(&mut self.bytes);
        if let Some((load, offsets)) = &self.holes {
            for (value, offset) in load.values().iter().zip(offsets) {
                let bytes = value.bytes().expect("all values of a chunk are read");
                chunk[*offset..][..bytes.len()].copy_from_slice(bytes);
            }
            append_checksum(&mut chunk);
        }
        chunk
    }
}

impl Keyspace {
    /// Assigns a file id to a snapshot that is about to be written or loaded, if there is a value cache.
    pub fn begin_snapshot_file(&mut self) -> Option<FileId> {
        Some(self.cache.as_mut()?.files.begin_snapshot())
    }

    /// Makes a snapshot's file the source of values, and releases the older files. All chunks of the snapshot
    /// must be durable.
    pub fn adopt_snapshot_file(&mut self, id: FileId, handle: Arc<dyn ValueFile>) {
        if let Some(cache) = &mut self.cache {
            cache.files.adopt_snapshot(id, handle);
        }
    }

    /// Like [`Keyspace::next_chunk`], but the chunk has only reserved space for values that are in files. If
    /// values will later be read from this snapshot, `target` gives the snapshot's file and the chunk's
    /// number.
    pub fn next_open_chunk(
        &mut self,
        budget_bytes: usize,
        target: Option<(FileId, u32)>,
    ) -> Option<OpenChunk> {
        let snapshot = self.snapshot.as_mut()?;
        let Some((mut bytes, holes)) = snapshot.next_chunk(&self.stores, &mut self.lazy_free, budget_bytes)
        else {
            self.snapshot = None;
            return None;
        };
        let Some(cache) = self.cache.as_ref().filter(|_| !holes.is_empty()) else {
            append_checksum(&mut bytes);
            return Some(bytes.into());
        };
        let values = holes.iter().map(|hole| cache.value_at(hole.database, &hole.key, &hole.location));
        let load = self.new_load(values.collect()).without_decoding();
        if let Some((file, number)) = target {
            for hole in &holes {
                self.add_place(hole, Place { file, address: address_in_chunk(number, hole.offset) });
            }
        }
        Some(OpenChunk { bytes, holes: Some((load, holes.iter().map(|hole| hole.offset).collect())) })
    }

    /// Records that a key's value can also be read at `place`, the address in the new snapshot at which
    /// `hole` reserves space for the value. Does nothing if the value has changed since the snapshot began. A
    /// change of only the key's TTL doesn't count: the snapshot then has the old TTL, but still the current
    /// value.
    fn add_place(&mut self, hole: &Hole, place: Place) -> Option<()> {
        let (store, cache) = (self.store(hole.database)?, self.cache.as_ref()?);
        let record =
            &mut self.stores[store].table.get_mut(self.placement.compute(&hole.key), &hole.key)?.record;
        let location = record.location().filter(|live| live.encoded == hole.location.encoded)?;
        if base::bug!(cache.bugs.skips_changed_ttl) && record.revision() > self.snapshot.as_ref()?.revision()
        {
            return None;
        }
        let valid = match base::bug!(cache.bugs.counts_abandoned_place) {
            true => location.places[1],
            false => cache.files.source(&location).0,
        };
        record.set_location(&Location { places: [valid, place], ..location });
        Some(())
    }

    /// Makes an eligible value cold that was just loaded from a snapshot, where it is `bytes` at `place`.
    pub(crate) fn drop_loaded(
        &mut self,
        database: DatabaseId,
        key: &[u8],
        bytes: &[u8],
        place: Place,
    ) -> Option<()> {
        let (position, store, hash_key) = (self.placement.of(key), self.store(database)?, self.hash_key());
        let store = &mut self.stores[store];
        let record = &store.table.get(position, key)?.record;
        self.cache.as_ref()?.eligibility(&self.touched).resident_bytes(database, &store.table, record)?;
        store.make_cold(
            position,
            key,
            &Location::new(&store.table, record, Encoded::of(bytes, hash_key), place),
        );
        Some(())
    }
}
