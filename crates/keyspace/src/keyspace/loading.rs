//! Loads the chunks of a snapshot.

use super::Keyspace;
use crate::chunk::{BadChunk, Body, Head, Part, Reader};
use crate::cold::FileId;
use crate::cold::location::Place;
use crate::rdb::Value;
use crate::record::{Record, RecordMeta};
use crate::split_values::SplitValues;
use crate::types::strings::{CONTIGUOUS_BYTES_MAX, LongString};
use crate::types::{Collection, FieldExpiry, Typed};
use base::DatabaseId;
use base::database::Kind;
use base::database::annotations::AnnotatedString;
use base::database::strings::Pages;
use base::value_file::address_in_chunk;

const OTHER_VALUE: BadChunk = BadChunk("inconsistent parts of one key");

impl Keyspace {
    /// Loads one snapshot chunk. Loading all chunks into an empty shard restores the state. Only the parts of
    /// a document must be loaded in their order. After an error the shard must be discarded.
    pub fn load_chunk(&mut self, chunk: &[u8]) -> Result<(), BadChunk> {
        self.load_selected(chunk, |_, _| true)
    }

    /// Like `load_chunk`, for the keys that `is_wanted` selects.
    pub fn load_selected(
        &mut self,
        chunk: &[u8],
        is_wanted: impl Fn(DatabaseId, &[u8]) -> bool,
    ) -> Result<(), BadChunk> {
        self.load_items(chunk, None, is_wanted, reject_annotation)
    }

    /// Like `load_chunk`, but allows annotated strings. Each is passed to `on_annotated`, which may reject
    /// it.
    pub fn load_annotated_chunk(
        &mut self,
        chunk: &[u8],
        on_annotated: impl FnMut(DatabaseId, AnnotatedString<'_>) -> Result<(), BadChunk>,
    ) -> Result<(), BadChunk> {
        self.load_items(chunk, None, |_, _| true, on_annotated)
    }

    /// Loads a readable chunk of a snapshot that has lost other chunks. `split` records which values lack
    /// parts.
    pub fn salvage_chunk(&mut self, chunk: &[u8], split: &mut SplitValues) -> Result<(), BadChunk> {
        split.push_chunk(chunk)?;
        self.load_items(chunk, None, |database, key| !split.is_broken_document(database, key), |_, _| Ok(()))
    }

    /// Like `load_chunk`. `source` gives the snapshot's adopted file and the chunk's number. With a source,
    /// eligible values become cold, except that values in several parts stay in memory as dirty.
    pub fn load_chunk_from(&mut self, chunk: &[u8], source: Option<(FileId, u32)>) -> Result<(), BadChunk> {
        self.load_items(chunk, source, |_, _| true, reject_annotation)
    }

    fn load_items(
        &mut self,
        chunk: &[u8],
        source: Option<(FileId, u32)>,
        is_wanted: impl Fn(DatabaseId, &[u8]) -> bool,
        mut on_annotated: impl FnMut(DatabaseId, AnnotatedString<'_>) -> Result<(), BadChunk>,
    ) -> Result<(), BadChunk> {
        let mut reader = Reader::new(chunk)?;
        self.revision = self.revision.max(reader.revision());
        while let Some((head, body)) = reader.next_item()? {
            if head.revision > reader.revision() {
                // The next snapshot would treat the key as newer than itself, and omit it.
                return Err(BadChunk("a key with a later revision than the snapshot"));
            }
            let (is_whole, is_last) = (matches!(body, Body::Whole(_)), body.is_last());
            match body {
                _ if !is_wanted(head.database, head.key) => continue,
                Body::Whole(Value::String(value)) if value.len() > CONTIGUOUS_BYTES_MAX => {
                    self.load_fragment(&head, value.len(), 0, &value)?
                }
                Body::Whole(Value::String(value)) => {
                    let meta = RecordMeta { kind: Kind::String, ..head.meta() };
                    self.load(head.database, Record::new(meta, head.key, &value, &[]))?;
                }
                Body::Annotated(value, annotation) => {
                    let (hash, key) = (self.placement.of(head.key).bits(), head.key);
                    on_annotated(head.database, AnnotatedString { hash, key, value: &value, annotation })?;
                    self.load(head.database, Record::of_string(head.meta(), key, (&value, annotation)))?;
                }
                Body::Whole(value) => self.load_collection(&head, None, value)?,
                Body::Fragment { length, offset, bytes } => {
                    self.load_fragment(&head, length, offset, bytes)?
                }
                Body::Part(part, value) => self.load_collection(&head, Some(part), value)?,
            }
            if let Some((file, number)) = source.filter(|_| is_whole) {
                let place = Place { file, address: address_in_chunk(number, reader.value_range.start) };
                self.drop_loaded(head.database, head.key, &chunk[reader.value_range.clone()], place);
            } else if is_last && self.has_value_cache() {
                let store = self.store_or_new(head.database);
                self.stores[store].record_changed_value(self.placement.of(head.key));
            }
        }
        self.track_changed_values();
        Ok(())
    }

    fn load(&mut self, database: DatabaseId, record: Record) -> Result<(), BadChunk> {
        let position = self.placement.of(record.key());
        let index = self.store_or_new(database);
        let is_new = self.stores[index].insert_new(position, record);
        if is_new { Ok(()) } else { Err(BadChunk("a duplicate key")) }
    }

    /// Loads a fragment of a long string.
    fn load_fragment(
        &mut self,
        head: &Head<'_>,
        length: usize,
        offset: usize,
        bytes: &[u8],
    ) -> Result<(), BadChunk> {
        let position = self.placement.of(head.key);
        let index = self.store_or_new(head.database);
        if self.stores[index].table.get(position, head.key).is_none() {
            let mut zeros = LongString::default();
            zeros.splice(length, &[]);
            let reference = self.stores[index].insert_collection(position, zeros.into_collection());
            let meta = RecordMeta { kind: Kind::String, ..head.meta() };
            self.load(
                head.database,
                Record::of_reference(meta, head.key, reference, FieldExpiry::default()),
            )?;
        }
        let store = &mut self.stores[index];
        let record =
            &store.table.get(position, head.key).expect("it was there or has just been put there").record;
        if !head.matches(record, Kind::String) || !record.has_reference() {
            return Err(OTHER_VALUE);
        }
        store.change_collection(record.reference(), |collection| {
            let string = LongString::of_mut(collection).filter(|string| string.length() == length);
            string.map(|string| _ = string.splice(offset, bytes)).ok_or(OTHER_VALUE)
        })
    }

    /// Loads a collection, or a part of one.
    fn load_collection(&mut self, head: &Head<'_>, part: Option<Part>, value: Value) -> Result<(), BadChunk> {
        let position = self.placement.of(head.key);
        let (order, kind) = (self.placement.members(), value.kind());
        let index = self.store_or_new(head.database);
        if self.stores[index].table.get(position, head.key).is_none() {
            let empty = Collection::empty(kind).ok_or(BadChunk("a string in a collection part"))?;
            let reference = self.stores[index].insert_collection(position, empty);
            let meta = RecordMeta { kind, ..head.meta() };
            self.load(
                head.database,
                Record::of_reference(meta, head.key, reference, FieldExpiry::default()),
            )?;
        } else if part.is_none() {
            return Err(BadChunk("a duplicate key"));
        }
        let store = &mut self.stores[index];
        let entry = store.table.get(position, head.key);
        let record = &entry.expect("it was there or has just been put there").record;
        if !head.matches(record, kind) || !record.has_reference() {
            return Err(OTHER_VALUE);
        }
        let (reference, partial_lists) = (record.reference(), &mut self.partial_lists);
        store.change_collection(reference, |collection| match (collection, value, part) {
            (Collection::List(list), Value::List(elements), Some(part)) => {
                let name = (head.database, Box::from(head.key));
                let lengths = partial_lists.entry(name.clone()).or_default();
                if lengths.values().sum::<u64>() != list.count() as u64 {
                    return Err(OTHER_VALUE);
                }
                let before = lengths.range(..part.offset).map(|(_, count)| *count).sum::<u64>();
                let count = elements.len() as u64;
                let elements: Vec<&[u8]> = elements.iter().map(|element| &element[..]).collect();
                list.insert_all(before as usize, &elements, order);
                let loaded = list.count() as u64;
                if loaded > part.total || lengths.insert(part.offset, count).is_some() {
                    return Err(OTHER_VALUE);
                }
                if loaded == part.total {
                    partial_lists.remove(&name);
                }
                Ok(())
            }
            (Collection::Json(document), Value::Json(value), Some(Part { offset: 1.., .. })) => {
                document.load_addition(&value).ok_or(OTHER_VALUE)
            }
            (collection, value, _) => collection.load_part(value, order),
        })?;
        store.sync_field_expiry(position, head.key);
        Ok(())
    }
}

fn reject_annotation(_: DatabaseId, _: AnnotatedString<'_>) -> Result<(), BadChunk> {
    Err(BadChunk("an unexpected annotation"))
}
