//! Reads values from their files, and puts them back into their records.
//!
//! Invariant: bytes from a file are used only if they match the checksum in the value's location.

use super::ValueCache;
use super::files::OpenFile;
use super::location::{Encoded, Location, Place};
use crate::keyspace::Keyspace;
use crate::mutators::Store;
use crate::position::{MemberOrder, Placement, Position};
use crate::rdb::{self, Value};
use crate::record::Record;
use crate::shared::Repr;
use crate::types::strings::{CONTIGUOUS_BYTES_MAX, LongString};
use crate::types::{Collection, FieldExpiry, Typed};
use crate::undo::UndoLog;
use base::DatabaseId;
use bytes::Bytes;

/// Values that are at most this far apart in a file share a read.
const GAP_BYTES_MAX: u64 = 8 << 10;

/// An error message shows at most this many bytes of a key.
const NAMED_KEY_BYTES: usize = 1024;

/// A value in a file.
#[derive(Debug)]
pub struct ColdValue {
    /// The database of the value's key.
    pub database: DatabaseId,
    /// The value's key.
    pub key: Bytes,
    encoded: Encoded,
    place: Place,
    file: OpenFile,
    /// The value's verified bytes, or the reason why they are missing.
    bytes: Result<Bytes, String>,
    /// Whether the bytes came from `Load::supply` instead of the value's file.
    is_supplied: bool,
    decoded: Option<Repr>,
}

/// A read of values from their files. `run` performs the read, and `Keyspace::install` applies the result.
#[derive(Debug)]
pub struct Load {
    hash_key: [u64; 2],
    order: MemberOrder,
    values: Vec<ColdValue>,
    /// Whether the values are decoded, so that they can be installed. A snapshot needs only their bytes.
    decodes: bool,
    /// The number of file reads so far.
    pub reads: u64,
    /// Whether some copy of a value was unreadable.
    pub has_met_damage: bool,
}

impl ColdValue {
    /// The checksum of the value's encoded bytes.
    pub fn checksum(&self) -> u64 {
        self.encoded.checksum
    }

    /// The number of the value's encoded bytes.
    pub fn length(&self) -> u64 {
        self.encoded.length.into()
    }

    /// The value's encoded bytes, or the reason why they are missing.
    pub fn bytes(&self) -> Result<&Bytes, &String> {
        self.bytes.as_ref()
    }

    /// Whether the value is in a spill file rather than a snapshot. A restart creates the spill files anew.
    pub fn is_spilled(&self) -> bool {
        self.file.spilled_bytes.is_some()
    }

    /// An error message with the key and the cause, if the value couldn't be read.
    pub fn describe_failure(&self) -> Option<String> {
        let (why, key) =
            (self.bytes().err()?, self.key[..self.key.len().min(NAMED_KEY_BYTES)].escape_ascii());
        Some(format!("the value of key '{key}' can't be read from the disk ({why})"))
    }

    fn end(&self) -> u64 {
        self.place.address + self.length()
    }
}

impl Load {
    /// The values.
    pub fn values(&self) -> &[ColdValue] {
        &self.values
    }

    /// The values that haven't been read yet, or couldn't be read.
    pub fn missing(&self) -> impl Iterator<Item = &ColdValue> {
        self.values.iter().filter(|value| value.bytes.is_err())
    }

    /// Asks the disk to begin reading the missing values.
    pub fn prefetch(&self) {
        self.missing().for_each(|value| value.file.handle.prefetch(value.place.address, value.length()));
    }

    /// Reads the missing values, and returns whether all values are present. Blocks on the disk.
    pub fn run(&mut self) -> bool {
        let mut missing = Vec::from_iter(self.values.iter_mut().filter(|value| value.bytes.is_err()));
        missing.sort_unstable_by_key(|value| value.place);
        let is_near = |a: &&mut ColdValue, b: &&mut ColdValue| {
            a.place.file == b.place.file && b.place.address <= a.end() + GAP_BYTES_MAX
        };
        for neighbours in missing.chunk_by_mut(is_near) {
            read(neighbours, 0, self.hash_key);
            self.reads += 1;
            // One bad sector fails a whole combined read, so retry each missing value alone, from every copy.
            for value in neighbours.chunks_mut(1) {
                for copy in 0..value[0].file.handle.copies() {
                    if value[0].bytes.is_err() {
                        (self.reads, self.has_met_damage) = (self.reads + 1, true);
                        read(value, copy, self.hash_key);
                    }
                }
            }
        }
        for value in
            self.values.iter_mut().filter(|it| (self.decodes || it.is_supplied) && it.decoded.is_none())
        {
            value.decoded = value.bytes.as_ref().ok().map(|bytes| decode(bytes, self.order));
        }
        self.missing().next().is_none()
    }

    /// Like `run`, with an error that names the first value that is missing.
    pub fn run_or_fail(&mut self) -> Result<(), String> {
        self.run();
        self.describe_failure().map_or(Ok(()), Err)
    }

    /// An error message with the key of the first missing value, and the cause.
    pub fn describe_failure(&self) -> Option<String> {
        self.values.iter().find_map(ColdValue::describe_failure)
    }

    /// Offers bytes from another source, such as a peer, to the missing values. Returns whether they match a
    /// value. If so, call `run` again to decode the value.
    pub fn supply(&mut self, bytes: &Bytes) -> bool {
        let (encoded, mut is_taken) = (Encoded::of(bytes, self.hash_key), false);
        for value in self.values.iter_mut().filter(|value| value.bytes.is_err() && value.encoded == encoded) {
            (value.bytes, value.is_supplied, is_taken) = (Ok(bytes.clone()), true, true);
        }
        is_taken
    }

    /// The total size of the load's encoded values.
    pub fn bytes(&self) -> u64 {
        self.values.iter().map(ColdValue::length).sum()
    }

    /// Makes the load read the values' bytes without decoding them.
    #[must_use]
    pub fn without_decoding(self) -> Self {
        Self { decodes: false, ..self }
    }
}

/// Reads values that follow each other in one file.
fn read(values: &mut [&mut ColdValue], copy: usize, hash_key: [u64; 2]) {
    let (start, end) = (values[0].place.address, values[values.len() - 1].end());
    let mut buffer = vec![0; (end - start) as usize];
    let read = values[0].file.handle.read(copy, start, &mut buffer).map(|()| Bytes::from(buffer));
    for value in values {
        value.bytes = read.clone().and_then(|all| {
            let bytes = all.slice((value.place.address - start) as usize..(value.end() - start) as usize);
            let is_intact = Encoded::of(&bytes, hash_key) == value.encoded;
            is_intact.then_some(bytes).ok_or_else(|| "its checksum doesn't match".into())
        });
    }
}

fn decode(bytes: &Bytes, order: MemberOrder) -> Repr {
    const VERIFIED: &str = "bytes with the checksum of a value are that value";
    let string = match rdb::raw_string_value(bytes) {
        Some(string) => bytes.slice_ref(string),
        None => match rdb::read_typed(&mut &bytes[..]).expect(VERIFIED) {
            Value::String(string) => string.into(),
            value => {
                let mut collection = Collection::of_value(value, order).expect(VERIFIED);
                collection.contents_mut().normalize();
                return Repr::Collection(collection);
            }
        },
    };
    match string.len() > CONTIGUOUS_BYTES_MAX {
        true => Repr::Collection(LongString::of_bytes(&string).into_collection()),
        false => Repr::String(string),
    }
}

impl ValueCache {
    pub(super) fn value_at(&self, database: DatabaseId, key: &[u8], location: &Location) -> ColdValue {
        let ((place, file), key) = (self.files.source(location), Bytes::copy_from_slice(key));
        let (encoded, file, bytes) = (location.encoded, file.clone(), Err(String::new()));
        ColdValue { database, key, encoded, place, file, bytes, is_supplied: false, decoded: None }
    }

    pub(super) fn cold_value(&self, database: DatabaseId, record: &Record) -> Option<ColdValue> {
        Some(self.value_at(database, record.key(), &record.cold_location()?))
    }
}

impl Store {
    /// Puts a loaded value into its cold record, unless the key's value has changed. Returns the key's
    /// position if it did so.
    fn install(&mut self, placement: &Placement, value: &ColdValue, is_unchecked: bool) -> Option<Position> {
        let (key, position) = (&value.key[..], placement.of(&value.key));
        let record = &mut self.table.get_mut(position, key)?.record;
        let location = record.location().filter(|it| it.encoded == value.encoded || is_unchecked)?;
        // A supplied value becomes dirty, because its copy in the file is unreadable.
        let (meta, location) =
            (record.meta(), (!value.is_supplied).then_some(Location { uses: 0, ..location }));
        if !record.is_cold() {
            location.is_none().then(|| record.forget_location());
            return None;
        }
        let loaded = match value.decoded.as_ref()? {
            Repr::String(string) => Record::located(meta, key, string, location.as_ref()),
            Repr::Collection(collection) => {
                let reference = self.insert_collection(position, collection.clone());
                let mut record = Record::of_reference(meta, key, reference, FieldExpiry::default());
                location.iter().for_each(|location| record.set_location(location));
                record
            }
        };
        let cold = self.replace(position, loaded);
        self.record_removed_value(position, &cold);
        Some(position)
    }
}

impl UndoLog {
    /// Like [`Keyspace::install`], for the flushed databases that this undo log has set aside.
    pub fn install(&mut self, keyspace: &Keyspace, load: &Load) {
        for store in &mut self.flushed {
            let database = store.id;
            for value in load.values.iter().filter(|value| value.database == database) {
                let installed = store.install(&keyspace.placement, value, false);
                installed.into_iter().for_each(|position| store.record_changed_value(position));
            }
        }
    }
}

impl Keyspace {
    /// Creates a load of these values, which keeps their order.
    pub fn new_load(&self, values: Vec<ColdValue>) -> Load {
        let (hash_key, order) = (self.hash_key(), self.placement.members());
        Load { hash_key, order, values, decodes: true, reads: 0, has_met_damage: false }
    }

    /// Whether the file from which a value was to be read is still in use.
    pub fn uses_file_of(&self, value: &ColdValue) -> bool {
        self.cache.as_ref().is_some_and(|cache| cache.files.contains(&value.file))
    }

    /// A key's value, if it is cold.
    pub fn cold_value(&self, database: DatabaseId, key: &[u8]) -> Option<ColdValue> {
        self.cache.as_ref()?.cold_value(database, self.record(database, key)?)
    }

    /// A key's cold values in the flushed databases that a rollback of `undo` would restore.
    pub fn cold_values_aside(&self, undo: &UndoLog, database: DatabaseId, key: &[u8]) -> Vec<ColdValue> {
        let cache = self.cache.as_ref().filter(|cache| !base::bug!(cache.bugs.skips_flushed_tables));
        let stores = undo.flushed.iter().filter(|store| store.id == database);
        stores
            .filter_map(|it| cache?.cold_value(database, &it.table.get(self.placement.of(key), key)?.record))
            .collect()
    }

    /// All cold values of a fork that has just been made of this keyspace.
    pub fn cold_values_of(&self, fork: &Self) -> Vec<ColdValue> {
        let Some(cache) = &self.cache else { return Vec::new() };
        let entries = fork.stores.iter().flat_map(|store| store.table.iter().map(|entry| (store.id, entry)));
        entries.filter_map(|(database, entry)| cache.cold_value(database, &entry.record)).collect()
    }

    /// All keys of a database, including the keys that these undo logs have set aside in a flush.
    pub fn all_keys<'a>(
        &'a self,
        database: DatabaseId,
        undos: impl Iterator<Item = &'a UndoLog>,
    ) -> impl Iterator<Item = &'a [u8]> {
        let stores = self.stores.iter().chain(undos.flat_map(|undo| &undo.flushed));
        stores
            .filter(move |it| it.id == database)
            .flat_map(|it| it.table.iter())
            .map(|entry| entry.record.key())
    }

    /// The encoded bytes of a key's value, if the value is in memory and the bytes have this checksum.
    pub fn encode_resident(&self, database: DatabaseId, key: &[u8], checksum: u64) -> Option<Bytes> {
        let (record, table) = (self.record(database, key)?, &self.stores[self.store(database)?].table);
        // The key may have received a huge value in the meantime, which can't match and is costly to encode.
        let may_match = !record.is_cold() && table.value_bytes(record) <= 2 * super::STRING_BYTES_MAX;
        let bytes = may_match.then(|| table.share(record).to_rdb())?;
        (Encoded::of(&bytes, self.hash_key()).checksum == checksum).then(|| bytes.into())
    }

    /// Puts loaded values into their cold records. Skips the keys whose values have changed during the load.
    pub fn install(&mut self, load: &Load) {
        let is_unchecked =
            self.cache.as_ref().is_some_and(|cache| base::bug!(cache.bugs.installs_stale_load));
        for value in &load.values {
            let Some(store) = self.stores.iter_mut().find(|store| store.id == value.database) else {
                continue;
            };
            let installed = store.install(&self.placement, value, is_unchecked);
            if let Some((position, cache)) = installed.zip(self.cache.as_ref()) {
                store.track(position, cache.eligibility(&self.touched), false);
            }
        }
    }
}
