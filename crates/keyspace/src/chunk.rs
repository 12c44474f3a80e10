//! The encoding of snapshot chunks, specified in docs/formats/keyspace.md. A long string is split into
//! *fragments*, and a large collection into *parts*. Each chunk can be verified and decoded on its own.

use std::ops::Range;

use crate::cold::location::Location;
use crate::cold::snapshots::Hole;
use crate::part::Cursor;
use crate::rdb::{self, STRING_BYTES_MAX, Value};
use crate::record::{Record, RecordMeta};
use crate::types::Collection;
use crate::usage::FREQUENCY_INITIAL;
use base::database::Kind;
use base::database::StringRef;
use base::database::annotations::ANNOTATED_BYTES_MAX;
use base::{DatabaseId, Revision, UnixMillis};

const MAGIC: [u8; 4] = *b"SHKC";
const VERSION: u16 = 1;
const CHECKSUM_BYTES: usize = 8;

const TAG_DATABASE: u8 = 1;
const TAG_WHOLE: u8 = 2;
const TAG_FRAGMENT: u8 = 3;
const TAG_PART: u8 = 4;
/// Tags the second or a later part of a JSON document.
const TAG_ADDITION: u8 = 5;
/// Tag flag: the key has a TTL.
const VOLATILE: u8 = 0x80;
/// Tag flag: the string has an annotation. Only with `TAG_WHOLE`.
const ANNOTATED: u8 = 0x40;

/// A chunk that is corrupt, in an unknown format, or inconsistent with the shard. The text names the defect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BadChunk(pub &'static str);

impl std::fmt::Display for BadChunk {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "the snapshot can't be loaded: a chunk has {}", self.0)
    }
}

impl std::error::Error for BadChunk {}

/// Encodes one chunk.
#[derive(Debug)]
pub(crate) struct Writer {
    bytes: Vec<u8>,
    budget_bytes: usize,
    has_items: bool,
    holes: Vec<Hole>,
    database: Option<DatabaseId>,
    /// Whether each JSON document is written as a single part, even if it exceeds the budget.
    pub(crate) keeps_documents_whole: bool,
}

impl Writer {
    /// Begins a chunk of about `budget_bytes`, for a snapshot of the state at `revision`. A chunk of up to
    /// `capacity_bytes` is written without moving it.
    pub(crate) fn new(revision: Revision, budget_bytes: usize, capacity_bytes: usize) -> Self {
        let mut bytes = Vec::with_capacity(capacity_bytes);
        bytes.extend_from_slice(&MAGIC);
        bytes.extend_from_slice(&VERSION.to_le_bytes());
        bytes.extend_from_slice(&revision.0.to_le_bytes());
        let holes = Vec::new();
        Self { bytes, budget_bytes, has_items: false, holes, database: None, keeps_documents_whole: false }
    }

    /// Whether the chunk has an item and has used up its budget.
    pub(crate) fn is_full(&self) -> bool {
        self.has_items && self.remaining() == 0
    }

    /// The bytes left in the chunk's budget.
    pub(crate) fn remaining(&self) -> usize {
        self.budget_bytes.saturating_sub(self.bytes.len())
    }

    /// Writes a key with its whole string.
    pub(crate) fn string(&mut self, database: DatabaseId, record: &Record) {
        let annotation = record.annotation();
        self.head(if annotation.is_empty() { TAG_WHOLE } else { TAG_WHOLE | ANNOTATED }, database, record);
        if !annotation.is_empty() {
            self.bytes.push(annotation.len() as u8);
            self.bytes.extend_from_slice(annotation);
        }
        rdb::write_string_value(&mut self.bytes, record.value());
    }

    /// Writes a key whose value is in a file. Only reserves the value's space (a `Hole`), to be filled later.
    pub(crate) fn hole(&mut self, database: DatabaseId, record: &Record, location: Location) {
        self.head(TAG_WHOLE, database, record);
        let offset = self.bytes.len();
        self.bytes.resize(offset + location.encoded.length as usize, 0);
        self.holes.push(Hole { database, key: record.key().into(), location, offset });
    }

    /// Writes a key with a range of its string.
    pub(crate) fn fragment(
        &mut self,
        database: DatabaseId,
        record: &Record,
        string: StringRef<'_>,
        range: Range<usize>,
    ) {
        self.head(TAG_FRAGMENT, database, record);
        self.bytes.extend_from_slice(&(string.len() as u64).to_le_bytes());
        self.bytes.extend_from_slice(&(range.start as u64).to_le_bytes());
        let length = u32::try_from(range.len()).expect("strings are bounded far below 4 GiB");
        self.bytes.extend_from_slice(&length.to_le_bytes());
        string.pieces(range).for_each(|piece| self.bytes.extend_from_slice(piece));
    }

    /// Writes a key with its whole collection.
    pub(crate) fn collection(&mut self, database: DatabaseId, record: &Record, collection: &Collection) {
        self.head(TAG_WHOLE, database, record);
        collection.write_typed(&mut self.bytes);
    }

    /// Writes a key with about `budget_bytes` of its elements, starting at `cursor`. Returns the next cursor,
    /// if elements remain.
    pub(crate) fn part(
        &mut self,
        database: DatabaseId,
        record: &Record,
        collection: &Collection,
        cursor: Cursor,
        budget_bytes: usize,
    ) -> Option<Cursor> {
        let rank = cursor.rank as u64;
        let is_document = record.kind() == Kind::Json;
        let budget_bytes = if is_document && self.keeps_documents_whole { usize::MAX } else { budget_bytes };
        self.head(if is_document && rank > 0 { TAG_ADDITION } else { TAG_PART }, database, record);
        // The part's position precedes its value, but is known only once the value is written.
        let position_at = self.bytes.len();
        self.bytes.resize(position_at + 16, 0);
        let next = collection.write_part(&mut self.bytes, cursor, budget_bytes);
        let (total, offset) = match collection {
            Collection::List(_) => (collection.contents().count() as u64, rank),
            Collection::Json(_) => (u64::from(next.is_none()), rank),
            _ => (u64::from(next.is_none()), 0),
        };
        self.bytes[position_at..][..16].copy_from_slice([total, offset].map(u64::to_le_bytes).as_flattened());
        next
    }

    fn head(&mut self, tag: u8, database: DatabaseId, record: &Record) {
        self.has_items = true;
        if self.database != Some(database) {
            self.database = Some(database);
            self.bytes.push(TAG_DATABASE);
            self.bytes.extend_from_slice(&database.0.to_le_bytes());
        }
        self.bytes.push(tag | if record.expires_at().is_some() { VOLATILE } else { 0 });
        self.bytes.extend_from_slice(&record.revision().0.to_le_bytes());
        if let Some(at) = record.expires_at() {
            self.bytes.extend_from_slice(&at.0.to_le_bytes());
        }
        let length = u32::try_from(record.key().len()).expect("keys are bounded far below 4 GiB");
        self.bytes.extend_from_slice(&length.to_le_bytes());
        self.bytes.extend_from_slice(record.key());
    }

    /// The chunk without its checksum, and the spaces reserved for values in files; `None` if it has no
    /// items.
    pub(crate) fn finish(self) -> Option<(Vec<u8>, Vec<Hole>)> {
        self.has_items.then_some((self.bytes, self.holes))
    }
}

/// Completes a chunk by appending its checksum.
pub(crate) fn append_checksum(chunk: &mut Vec<u8>) {
    let checksum = rdb::crc64(chunk);
    chunk.extend_from_slice(&checksum.to_le_bytes());
}

/// The key and metadata of an item.
#[derive(Debug)]
pub(crate) struct Head<'a> {
    pub(crate) database: DatabaseId,
    pub(crate) revision: Revision,
    pub(crate) expires_at: Option<UnixMillis>,
    pub(crate) key: &'a [u8],
}

/// The value of an item.
#[derive(Debug)]
pub(crate) enum Body<'a> {
    /// A whole value.
    Whole(Value),
    /// A whole string, and its annotation.
    Annotated(Vec<u8>, &'a [u8]),
    /// Bytes of a string of `length` bytes, starting at `offset`. They are checked to lie within `length`.
    Fragment { length: usize, offset: usize, bytes: &'a [u8] },
    /// Some elements of a collection.
    Part(Part, Value),
}

/// The position of a part within a list or a document. For other types, it only marks the last part.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Part {
    /// The length of a list. For other types, 1 in the last part and 0 otherwise.
    pub(crate) total: u64,
    /// The number of list elements before this part, or the number of a document's earlier parts.
    pub(crate) offset: u64,
}

impl Body<'_> {
    /// Whether this item completes a string, a hash or a document, provided that chunks are loaded in order.
    pub(crate) fn is_last(&self) -> bool {
        match self {
            Body::Whole(_) | Body::Annotated(..) => true,
            Body::Fragment { length, offset, bytes } => offset + bytes.len() == *length,
            Body::Part(part, _) => part.total == 1,
        }
    }
}

impl Head<'_> {
    /// The record metadata for a string under this key.
    pub(crate) fn meta(&self) -> RecordMeta {
        RecordMeta {
            kind: Kind::String,
            expires_at: self.expires_at,
            revision: self.revision,
            access: 0,
            frequency: FREQUENCY_INITIAL,
        }
    }

    /// Whether an existing record belongs to the same value as this item.
    pub(crate) fn matches(&self, record: &Record, kind: Kind) -> bool {
        record.kind() == kind && record.revision() == self.revision && record.expires_at() == self.expires_at
    }
}

/// Decodes a chunk whose checksum has been verified.
#[derive(Debug)]
pub(crate) struct Reader<'a> {
    rest: &'a [u8],
    /// The length of the chunk without its checksum.
    length: usize,
    /// The byte range in the chunk of the value that was decoded last.
    pub(crate) value_range: Range<usize>,
    revision: Revision,
    database: Option<DatabaseId>,
}

impl<'a> Reader<'a> {
    /// Verifies the magic number, version and checksum.
    pub(crate) fn new(chunk: &'a [u8]) -> Result<Self, BadChunk> {
        let (checked, checksum) = chunk.split_last_chunk::<CHECKSUM_BYTES>().ok_or(SHORT)?;
        let mut reader = Self {
            rest: checked,
            length: checked.len(),
            value_range: 0..0,
            revision: Revision::NONE,
            database: None,
        };
        if reader.array()? != MAGIC {
            return Err(BadChunk("a wrong magic number"));
        }
        if u16::from_le_bytes(reader.array()?) != VERSION {
            return Err(BadChunk("a version that this release doesn't know"));
        }
        if u64::from_le_bytes(*checksum) != rdb::crc64(checked) {
            return Err(BadChunk("a checksum that doesn't match"));
        }
        reader.revision = Revision(u64::from_le_bytes(reader.array()?));
        Ok(reader)
    }

    /// The revision of the snapshot.
    pub(crate) fn revision(&self) -> Revision {
        self.revision
    }

    /// The next item; `None` at the end.
    pub(crate) fn next_item(&mut self) -> Result<Option<(Head<'a>, Body<'a>)>, BadChunk> {
        while !self.rest.is_empty() {
            let [tag] = self.array()?;
            if tag == TAG_DATABASE {
                self.database = Some(DatabaseId(u64::from_le_bytes(self.array()?)));
                continue;
            }
            let database = self.database.ok_or(BadChunk("a key before a database"))?;
            let revision = Revision(u64::from_le_bytes(self.array()?));
            let expires_at = match tag & VOLATILE {
                0 => None,
                _ => Some(UnixMillis(u64::from_le_bytes(self.array()?))),
            };
            let key = self.bytes()?;
            let body = match tag & !VOLATILE {
                TAG_WHOLE => Body::Whole(self.value()?),
                tag if tag == TAG_WHOLE | ANNOTATED => self.annotated()?,
                TAG_FRAGMENT => {
                    let (length, offset) = (self.length()?, self.length()?);
                    let bytes = self.bytes()?;
                    if bytes.len() > length || offset > length - bytes.len() {
                        return Err(BadChunk("a fragment that extends beyond its value"));
                    }
                    if length == 0 {
                        return Err(BadChunk("a fragment of an empty string"));
                    }
                    Body::Fragment { length, offset, bytes }
                }
                tag @ (TAG_PART | TAG_ADDITION) => {
                    let total = u64::from_le_bytes(self.array()?);
                    let offset = u64::from_le_bytes(self.array()?);
                    let value = self.value()?;
                    if (tag == TAG_ADDITION) != (value.kind() == Kind::Json && offset > 0) {
                        return Err(BadChunk("a part whose tag doesn't match its value"));
                    }
                    Body::Part(Part { total, offset }, value)
                }
                _ => return Err(BadChunk("an unknown item tag")),
            };
            return Ok(Some((Head { database, revision, expires_at, key }, body)));
        }
        Ok(None)
    }

    fn annotated(&mut self) -> Result<Body<'a>, BadChunk> {
        let [length] = self.array()?;
        let annotation = self.take(length.into())?;
        match self.value()? {
            Value::String(value) if !annotation.is_empty() && value.len() <= ANNOTATED_BYTES_MAX => {
                Ok(Body::Annotated(value, annotation))
            }
            _ => Err(BadChunk("an invalid annotation")),
        }
    }

    fn value(&mut self) -> Result<Value, BadChunk> {
        let start = self.length - self.rest.len();
        let value = rdb::read_typed(&mut self.rest).map_err(|_| BadChunk("an invalid value"));
        self.value_range = start..self.length - self.rest.len();
        value
    }

    fn length(&mut self) -> Result<usize, BadChunk> {
        usize::try_from(u64::from_le_bytes(self.array()?))
            .ok()
            .filter(|&length| length <= STRING_BYTES_MAX)
            .ok_or(BadChunk("a value that is too long"))
    }

    fn bytes(&mut self) -> Result<&'a [u8], BadChunk> {
        let length = u32::from_le_bytes(self.array()?) as usize;
        self.take(length)
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8], BadChunk> {
        let (taken, rest) = self.rest.split_at_checked(length).ok_or(SHORT)?;
        self.rest = rest;
        Ok(taken)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], BadChunk> {
        let (taken, rest) = self.rest.split_first_chunk::<N>().ok_or(SHORT)?;
        self.rest = rest;
        Ok(*taken)
    }
}

const SHORT: BadChunk = BadChunk("fewer bytes than it declares");
