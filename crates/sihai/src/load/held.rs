//! A value on its way to a cluster. A large value arrives in *pieces*, each of which is a `Value` with some
//! of the elements. The pieces wait in a temporary file, from which they can be read again whenever an
//! attempt to send the value has failed.

use crate::temporary;
use base::UnixMillis;
use base::database::Kind;
use base::database::documents::Node;
use keyspace::rdb::{Value, read_typed, write_typed};
use std::fs::File;
use std::os::unix::fs::FileExt;

/// A value that arrives in pieces stays in memory up to this total size. A larger value is also too large for
/// one command.
pub(crate) const WHOLE_BYTES_MAX: usize = 1 << 20;
/// The bytes that each element counts for besides its data. A node with a memory cap also limits the number
/// of elements in a request.
pub(super) const ELEMENT_BYTES: usize = 96;
/// The approximate size of a stream's pending entry.
pub(super) const PENDING_BYTES: usize = 64;

/// A value in memory or in a temporary file.
#[derive(Debug)]
pub enum HeldValue {
    /// A value in memory.
    Whole(Value),
    /// The pieces of a large value.
    Spooled(Box<SpooledValue>),
}

/// The pieces of a large value in a temporary file, and measurements of the whole value.
#[derive(Debug)]
pub struct SpooledValue {
    file: Option<File>,
    file_bytes: u64,
    pieces: Vec<SpooledPiece>,
    kind: Kind,
    bytes: usize,
    longest_element: usize,
    fields_end: Option<UnixMillis>,
}

#[derive(Debug)]
enum SpooledPiece {
    InFile {
        offset: u64,
        length: usize,
    },
    /// A piece of the value that couldn't be written to the file. It stays in memory, where the value may
    /// well fit.
    InMemory(Box<Value>),
}

impl HeldValue {
    /// The value that consists of the `earlier` pieces, if there are any, and then `piece`.
    pub fn extended(earlier: Option<Self>, piece: Value) -> Self {
        let mut spooled = match earlier {
            None => return Self::Whole(piece),
            Some(Self::Spooled(spooled)) => spooled,
            // A JSON document stays in memory, because its commands are planned from the whole document.
            Some(Self::Whole(mut whole))
                if whole.kind() == Kind::Json
                    || approximate_bytes(&whole) + approximate_bytes(&piece) <= WHOLE_BYTES_MAX =>
            {
                whole.append(piece);
                return Self::Whole(whole);
            }
            Some(Self::Whole(first)) => Box::new(SpooledValue::new(first)),
        };
        spooled.push(piece);
        Self::Spooled(spooled)
    }

    /// Calls `visit` with each piece of the value in order, until `visit` fails.
    pub fn visit<E: From<String>>(&self, mut visit: impl FnMut(&Value) -> Result<(), E>) -> Result<(), E> {
        match self {
            Self::Whole(value) => visit(value),
            Self::Spooled(spooled) => {
                spooled.pieces.iter().try_for_each(|piece| visit(&spooled.read(piece)?))
            }
        }
    }

    /// A copy of the value's first piece.
    pub fn first_piece(&self) -> Result<Value, String> {
        match self {
            Self::Whole(value) => Ok(value.clone()),
            Self::Spooled(spooled) => spooled.read(&spooled.pieces[0]),
        }
    }

    /// The value after `edit` has changed each of its pieces.
    pub fn edited(self, mut edit: impl FnMut(&mut Value)) -> Result<Self, String> {
        let spooled = match self {
            Self::Whole(mut value) => {
                edit(&mut value);
                return Ok(Self::Whole(value));
            }
            Self::Spooled(spooled) => spooled,
        };
        let mut edited = None;
        for piece in &spooled.pieces {
            let mut piece = spooled.read(piece)?;
            edit(&mut piece);
            edited = Some(Self::extended(edited, piece));
        }
        Ok(edited.expect("a spooled value has a piece"))
    }

    /// A copy of the whole value in memory.
    pub fn to_whole(&self) -> Result<Value, String> {
        let mut whole = self.first_piece()?;
        if let Self::Spooled(spooled) = self {
            for piece in &spooled.pieces[1..] {
                whole.append(spooled.read(piece)?);
            }
        }
        Ok(whole)
    }

    /// The value's type.
    pub fn kind(&self) -> Kind {
        self.measure(Value::kind, |spooled| spooled.kind)
    }

    /// The value's approximate size.
    pub fn approximate_bytes(&self) -> usize {
        self.measure(approximate_bytes, |spooled| spooled.bytes)
    }

    /// The length of the value's longest element, which can't be divided among commands.
    pub fn longest_element(&self) -> usize {
        self.measure(longest_element, |spooled| spooled.longest_element)
    }

    /// The time at which the last field of a hash expires, if all its fields expire.
    pub fn fields_end(&self) -> Option<UnixMillis> {
        self.measure(fields_end, |spooled| spooled.fields_end)
    }

    fn measure<T>(&self, of_whole: fn(&Value) -> T, of_spooled: fn(&SpooledValue) -> T) -> T {
        match self {
            Self::Whole(value) => of_whole(value),
            Self::Spooled(spooled) => of_spooled(spooled),
        }
    }
}

impl SpooledValue {
    fn new(first: Value) -> Self {
        let mut spooled = Self {
            file: temporary::file().ok(),
            file_bytes: 0,
            pieces: Vec::new(),
            kind: first.kind(),
            bytes: 0,
            longest_element: 0,
            fields_end: Some(UnixMillis(0)),
        };
        spooled.push(first);
        spooled
    }

    fn push(&mut self, piece: Value) {
        self.bytes += approximate_bytes(&piece);
        self.longest_element = self.longest_element.max(longest_element(&piece));
        self.fields_end = self.fields_end.zip(fields_end(&piece)).map(|(earlier, own)| earlier.max(own));
        let (offset, mut encoded) = (self.file_bytes, Vec::new());
        write_typed(&mut encoded, &piece);
        if self.file.as_ref().is_some_and(|file| file.write_all_at(&encoded, offset).is_ok()) {
            self.pieces.push(SpooledPiece::InFile { offset, length: encoded.len() });
            self.file_bytes += encoded.len() as u64;
        } else {
            self.pieces.push(SpooledPiece::InMemory(Box::new(piece)));
        }
    }

    fn read(&self, piece: &SpooledPiece) -> Result<Value, String> {
        let (offset, mut encoded) = match piece {
            SpooledPiece::InFile { offset, length } => (*offset, vec![0; *length]),
            SpooledPiece::InMemory(value) => return Ok(Value::clone(value)),
        };
        let file = self.file.as_ref().expect("the piece was written to the file");
        file.read_exact_at(&mut encoded, offset)
            .map_err(|error| temporary::failed("a large value", &error))?;
        read_typed(&mut &encoded[..]).map_err(|error| format!("a large value can't be decoded: {error}"))
    }
}

/// The approximate size of `value`, which is a whole value or one part of a large value.
fn approximate_bytes(value: &Value) -> usize {
    let sum = |lengths: &mut dyn Iterator<Item = usize>| {
        lengths.map(|length| length + ELEMENT_BYTES).sum::<usize>()
    };
    match value {
        Value::String(bytes) => bytes.len(),
        Value::List(elements) | Value::Set(elements) => sum(&mut elements.iter().map(Vec::len)),
        Value::Hash(fields) => sum(&mut fields.iter().map(|field| field.field.len() + field.value.len())),
        Value::SortedSet(members) => sum(&mut members.iter().map(|(member, _)| member.len())),
        Value::Stream(stream) => {
            let consumers = stream.groups.iter().flat_map(|group| &group.consumers);
            sum(&mut stream.entries.iter().map(|(_, fields)| fields.len()))
                + sum(&mut stream.groups.iter().map(|it| it.name.len() + it.pending.len() * PENDING_BYTES))
                + sum(&mut consumers.map(|consumer| consumer.name.len()))
        }
        Value::Json(document) => document.size() as usize,
        Value::Bloom(filter) => filter.bits.len(),
    }
}

/// The length of the longest element in `value`, which is a whole value or one part of a large value. A node
/// with a memory cap limits the size of a single element, and applies that limit to a whole JSON document
/// too. So a document counts as one element here. Strings and Bloom filters count as 0.
pub(super) fn longest_element(value: &Value) -> usize {
    let longest = match value {
        Value::String(_) | Value::Bloom(_) => None,
        Value::Json(document) => Some(document.size() as usize),
        Value::List(elements) | Value::Set(elements) => elements.iter().map(Vec::len).max(),
        Value::Hash(fields) => fields.iter().map(|field| field.field.len() + field.value.len()).max(),
        Value::SortedSet(members) => members.iter().map(|(member, _)| member.len()).max(),
        Value::Stream(stream) => stream.entries.iter().map(|(_, fields)| fields.len()).max(),
    };
    longest.unwrap_or(0)
}

fn fields_end(value: &Value) -> Option<UnixMillis> {
    let Value::Hash(fields) = value else { return None };
    fields.iter().try_fold(UnixMillis(0), |last, field| Some(last.max(field.expires_at?)))
}
