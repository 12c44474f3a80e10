//! The item encoding shared by deltas, ranges and snapshots, specified in docs/formats/available.md. Only
//! deltas contain removals, flushes and retirements.

use crate::element::{Content, Deadline, Element, Elements, Payload};
use alloc::vec::Vec;
use base::codec::{Decode, DecodeError, Encode, Encoder};
use base::compact::{byte, put_slice, put_varint, slice, take, varint};
use base::{Context, DatabaseId, Dot, NodeId, Origin, Retirement};
use bytes::Bytes;
use core::ops::Range;

/// One part of a key: the unit that has its own set of elements.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Part<'a> {
    /// A string.
    String,
    /// The field of a hash.
    Field(&'a [u8]),
    /// The member of a set.
    Member(&'a [u8]),
    /// The member of a sorted set.
    Scored(&'a [u8]),
    /// The changes to one block of a string's bits, by the block's number (`bitmap`).
    Bits(&'a [u8]),
}

impl<'a> Part<'a> {
    /// The part's type tag in the encoding.
    pub(crate) fn kind(self) -> u8 {
        match self {
            Part::String => 0,
            Part::Field(_) => 1,
            Part::Member(_) => 2,
            Part::Scored(_) => 3,
            Part::Bits(_) => BITS,
        }
    }

    /// The part with this type tag, which must be one of `Part::kind`.
    pub(crate) fn of(kind: u8, name: &'a [u8]) -> Self {
        match kind {
            0 => Part::String,
            1 => Part::Field(name),
            2 => Part::Member(name),
            3 => Part::Scored(name),
            _ => Part::Bits(name),
        }
    }

    /// The field or member name; empty for a string.
    pub(crate) fn name(self) -> &'a [u8] {
        match self {
            Part::String => &[],
            Part::Field(name) | Part::Member(name) | Part::Scored(name) | Part::Bits(name) => name,
        }
    }

    /// Whether this payload is valid for this type of part.
    pub(crate) fn accepts(self, payload: &Payload<'_>) -> bool {
        match (&payload.content, self) {
            (Content::Expiry(expiry), _) if payload.ttl.field != Deadline::UNSET => {
                matches!(self, Part::Field(_)) && crate::field_ttl::decode_sources(expiry.seen).is_ok()
            }
            (Content::Expiry(expiry), _) => self == Part::String && expiry.context().is_ok(),
            (Content::Register(register), Part::Bits(name)) => crate::bitmap::is_valid(name, register.value),
            (_, Part::Bits(_)) => false,
            (Content::Member, _) => matches!(self, Part::Member(_)),
            (_, Part::Member(_)) => false,
            (Content::Register(register), Part::Scored(_)) => {
                let bits = <[u8; 8]>::try_from(register.value).map(u64::from_le_bytes);
                bits.is_ok_and(|bits| !f64::from_bits(bits).is_nan())
            }
            _ => true,
        }
    }
}

/// The dots of removed elements; usually one.
pub(crate) type RemovedDots = smallvec::SmallVec<Dot, 1>;

/// One decoded item.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Item<'a> {
    /// Removes and adds elements of one part.
    Part { database: DatabaseId, key: &'a [u8], part: Part<'a>, removed: RemovedDots, new: Elements },
    /// Removes elements from any parts of a key.
    Remove { database: DatabaseId, key: &'a [u8], removed: RemovedDots },
    /// The following items of this key are an eviction.
    Evict { database: DatabaseId, key: &'a [u8] },
    /// A flush: removes all elements of the database whose dots are in `seen`.
    Clear { database: DatabaseId, seen: Context },
    /// Retires origins. `seen` is the sender's context for those origins.
    Retire { retirement: Retirement, seen: Context },
}

/// The lowest three bits of an item's first byte: a part's type tag, or one of the tags below.
const KIND: u8 = 7;
const REMOVE: u8 = 4;
const CLEAR: u8 = 5;
const RETIRE: u8 = 6;
pub(crate) const BITS: u8 = 7;
/// The database (or the key) differs from that of the previous item, and follows.
const NEW_DATABASE: u8 = 1 << 3;
const NEW_KEY: u8 = 1 << 4;
/// With `REMOVE`: the item is an `Item::Evict`.
const EVICTS: u8 = 1 << 5;

/// The bytes that a writer reserves at a time, so that a small batch needs only one allocation.
const RESERVE_BYTES: usize = 256;

/// Encodes items.
#[derive(Clone, Debug, Default)]
pub(crate) struct Writer {
    origins: Vec<Origin>,
    /// The index in `origins` that was used last.
    last: usize,
    body: Vec<u8>,
    database: Option<DatabaseId>,
    /// The location of the previous key in `body`.
    key: Option<Range<usize>>,
    /// If the last item is a part: its type tag, and the offsets of its name and of its removed dots.
    last_part: Option<(u8, usize, usize)>,
}

impl Writer {
    /// Whether no item was written.
    pub(crate) fn is_empty(&self) -> bool {
        self.body.is_empty()
    }

    /// The size of the items in bytes.
    pub(crate) fn len(&self) -> usize {
        self.body.len()
    }

    /// Writes an `Item::Part`.
    pub(crate) fn part(
        &mut self,
        (database, key): (DatabaseId, &[u8]),
        part: Part<'_>,
        removed: &[Dot],
        new: &[Element],
    ) {
        self.begin_part((database, key), part, removed, new.len());
        new.iter().for_each(|element| self.element(element.dot, &element.payload, &[]));
    }

    /// Begins an `Item::Part`. Exactly `new` calls of `Writer::element` must follow.
    #[inline]
    pub(crate) fn begin_part(
        &mut self,
        (database, key): (DatabaseId, &[u8]),
        part: Part<'_>,
        removed: &[Dot],
        new: usize,
    ) {
        let before = self.coalesce((database, key), part, removed);
        if before.is_none() {
            self.head(part.kind(), database, key);
            let name_at = self.body.len();
            if part != Part::String {
                put_slice(&mut self.body, part.name());
            }
            self.last_part = Some((part.kind(), name_at, self.body.len()));
        }
        self.dots(before.as_deref().unwrap_or(removed));
        put_varint(&mut self.body, new as u64);
    }

    /// Writes a new element whose payload is the concatenation of two slices.
    #[inline]
    pub(crate) fn element(&mut self, dot: Dot, header: &[u8], back: &[u8]) {
        self.dot(dot);
        put_varint(&mut self.body, (header.len() + back.len()) as u64);
        self.body.extend_from_slice(header);
        self.body.extend_from_slice(back);
    }

    /// Coalesces consecutive writes to one part, so that a thousand updates of a long string don't send it a
    /// thousand times. If the last item is for this part and all elements that it added are in `removed`,
    /// truncates it after the part's name and returns the combined removals.
    fn coalesce(&mut self, at: (DatabaseId, &[u8]), part: Part<'_>, removed: &[Dot]) -> Option<RemovedDots> {
        let (kind, name_at, dots_at) = self.last_part?;
        if removed.is_empty() || self.database != Some(at.0) || !self.is_last_key(at.1) || kind != part.kind()
        {
            return None;
        }
        let mut name = &self.body[name_at..dots_at];
        if part != Part::String && slice(&mut name).ok()? != part.name() {
            return None;
        }
        let mut rest = &self.body[dots_at..];
        let mut all = dots(&mut rest, &self.origins).ok()?;
        let mut superseded = Vec::new();
        for _ in 0..varint(&mut rest).ok()? {
            superseded.push(dot(&mut rest, &self.origins).ok().filter(|dot| removed.contains(dot))?);
            slice(&mut rest).ok()?;
        }
        if superseded.is_empty() {
            return None;
        }
        all.extend(removed.iter().filter(|dot| !superseded.contains(dot)).copied());
        self.body.truncate(dots_at);
        Some(all)
    }

    /// Writes an `Item::Remove`.
    pub(crate) fn remove(&mut self, (database, key): (DatabaseId, &[u8]), removed: &[Dot]) {
        self.head(REMOVE, database, key);
        self.dots(removed);
    }

    /// Writes an `Item::Evict`.
    pub(crate) fn evict(&mut self, database: DatabaseId, key: &[u8]) {
        self.head(REMOVE | EVICTS, database, key);
    }

    /// Writes an `Item::Clear`.
    pub(crate) fn clear(&mut self, database: DatabaseId, seen: &Context) {
        self.head(CLEAR, database, &[]);
        put_slice(&mut self.body, &seen.to_bytes());
    }

    /// Writes an `Item::Retire`.
    pub(crate) fn retire(&mut self, retirement: Retirement, seen: &Context) {
        self.last_part = None;
        self.body.push(RETIRE);
        put_slice(&mut self.body, &retirement.to_bytes());
        put_slice(&mut self.body, &seen.to_bytes());
    }

    fn head(&mut self, kind: u8, database: DatabaseId, key: &[u8]) {
        self.last_part = None;
        self.body.reserve(RESERVE_BYTES);
        let new_database = self.database != Some(database);
        let new_key = kind != CLEAR && (new_database || !self.is_last_key(key));
        let bits = if new_database { NEW_DATABASE } else { 0 } | if new_key { NEW_KEY } else { 0 };
        self.body.push(kind | bits);
        if new_database {
            self.database = Some(database);
            self.key = None;
            put_varint(&mut self.body, database.0);
        }
        if new_key {
            put_slice(&mut self.body, key);
            self.key = Some(self.body.len() - key.len()..self.body.len());
        }
    }

    #[inline]
    fn is_last_key(&self, key: &[u8]) -> bool {
        // Similar keys usually differ in their last byte.
        self.key.clone().map(|at| &self.body[at]).is_some_and(|last| last.last() == key.last() && last == key)
    }

    fn dots(&mut self, dots: &[Dot]) {
        put_varint(&mut self.body, dots.len() as u64);
        dots.iter().for_each(|dot| self.dot(*dot));
    }

    fn dot(&mut self, dot: Dot) {
        if self.origins.get(self.last) != Some(&dot.origin) {
            let known = self.origins.iter().position(|origin| *origin == dot.origin);
            self.last = known.unwrap_or(self.origins.len());
            if known.is_none() {
                self.origins.push(dot.origin);
            }
        }
        put_varint(&mut self.body, self.last as u64);
        put_varint(&mut self.body, dot.sequence);
    }

    /// Appends the origin table and the items.
    pub(crate) fn finish(&self, to: &mut Vec<u8>) {
        put_varint(to, self.origins.len() as u64);
        self.origins.iter().for_each(|origin| origin.encode(&mut Encoder::new(to)));
        to.extend_from_slice(&self.body);
    }
}

/// Decodes items.
#[derive(Clone, Debug)]
pub(crate) struct Reader<'a> {
    origins: Vec<Origin>,
    rest: &'a [u8],
    database: Option<DatabaseId>,
    key: Option<&'a [u8]>,
}

impl<'a> Reader<'a> {
    /// Reads the output of `Writer::finish`, which must extend to the end of `rest`.
    pub(crate) fn new(mut rest: &'a [u8]) -> Result<Self, DecodeError> {
        let count = varint(&mut rest)?;
        let mut origins = Vec::new();
        for _ in 0..count {
            origins.push(take_fixed_origin(&mut rest)?);
        }
        Ok(Self { origins, rest, database: None, key: None })
    }

    /// The next item, if there is one.
    pub(crate) fn next(&mut self) -> Result<Option<Item<'a>>, DecodeError> {
        if self.rest.is_empty() {
            return Ok(None);
        }
        let head = byte(&mut self.rest)?;
        if head == RETIRE {
            return Ok(Some(Item::Retire {
                retirement: take_decoded(&mut self.rest)?,
                seen: take_decoded(&mut self.rest)?,
            }));
        }
        if head & NEW_DATABASE != 0 {
            self.database = Some(DatabaseId(varint(&mut self.rest)?));
            self.key = None;
        }
        if head & NEW_KEY != 0 {
            self.key = Some(slice(&mut self.rest)?);
        }
        let database = self.database.ok_or(DecodeError::Invalid("an item without a database"))?;
        let key = self.key.ok_or(DecodeError::Invalid("an item without a key"));
        Ok(Some(match head & KIND {
            kind @ (0..REMOVE | BITS) => {
                let name = if kind == 0 { &[][..] } else { slice(&mut self.rest)? };
                let part = Part::of(kind, name);
                Item::Part { database, key: key?, part, removed: self.dots()?, new: self.elements(part)? }
            }
            REMOVE if head & EVICTS != 0 => Item::Evict { database, key: key? },
            REMOVE => Item::Remove { database, key: key?, removed: self.dots()? },
            CLEAR => Item::Clear { database, seen: take_decoded(&mut self.rest)? },
            _ => return Err(DecodeError::Invalid("an item's kind")),
        }))
    }

    fn elements(&mut self, part: Part<'_>) -> Result<Elements, DecodeError> {
        let count = varint(&mut self.rest)?;
        let mut new = Elements::new();
        for _ in 0..count {
            let (dot, payload) = (dot(&mut self.rest, &self.origins)?, slice(&mut self.rest)?);
            if !part.accepts(&Payload::decode(payload, dot.origin)?) {
                return Err(DecodeError::Invalid("an element of such a part"));
            }
            new.push(Element { dot, payload: payload.into() });
        }
        Ok(new)
    }

    fn dots(&mut self) -> Result<RemovedDots, DecodeError> {
        dots(&mut self.rest, &self.origins)
    }
}

/// Takes a length-prefixed slice and decodes it.
pub(crate) fn take_decoded<T: Decode>(rest: &mut &[u8]) -> Result<T, DecodeError> {
    T::from_bytes(Bytes::copy_from_slice(slice(rest)?))
}

fn dots(rest: &mut &[u8], origins: &[Origin]) -> Result<RemovedDots, DecodeError> {
    let count = varint(rest)?;
    // A dot takes at least two bytes, so a corrupt count reserves no more than a valid count could.
    let mut dots = RemovedDots::with_capacity(count.min(rest.len() as u64 / 2) as usize);
    for _ in 0..count {
        dots.push(dot(rest, origins)?);
    }
    Ok(dots)
}

fn dot(rest: &mut &[u8], origins: &[Origin]) -> Result<Dot, DecodeError> {
    let origin = usize::try_from(varint(rest)?).ok().and_then(|index| origins.get(index));
    let origin = *origin.ok_or(DecodeError::Invalid("an origin's number"))?;
    let sequence = varint(rest)?;
    if sequence == 0 { Err(DecodeError::Invalid("a dot")) } else { Ok(Dot { origin, sequence }) }
}

/// Takes an origin in the fixed-width encoding of `base::codec`.
pub(crate) fn take_fixed_origin(rest: &mut &[u8]) -> Result<Origin, DecodeError> {
    let bytes = take(rest, 12)?;
    let (node, start) = bytes.split_at(4);
    let node = node.try_into().map_err(|_| DecodeError::Short)?;
    let start = start.try_into().map_err(|_| DecodeError::Short)?;
    Ok(Origin { node: NodeId(u32::from_le_bytes(node)), incarnation: u64::from_le_bytes(start) })
}
