//! The language in which copies tell each other of elements, and in which a snapshot keeps them: docs/formats/available.md draws it.
//! It is the same in a delta, which also says what has gone, in a range and in a snapshot.

use crate::element::{Element, Elements, Said, What};
use alloc::vec::Vec;
use base::codec::{Decode, DecodeError, Encode, Encoder};
use base::compact::{byte, put_slice, put_varint, slice, take, varint};
use base::{Context, DatabaseId, Dot, NodeId, Origin, Retirement};
use bytes::Bytes;
use core::ops::Range;

/// A part of what a key holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Part<'a> {
    /// A string.
    Text,
    /// The field of a hash.
    Field(&'a [u8]),
    /// The member of a set.
    Member(&'a [u8]),
    /// The member of a sorted set.
    Scored(&'a [u8]),
}

impl<'a> Part<'a> {
    /// Its number where it is written down.
    pub(crate) fn kind(self) -> u8 {
        match self {
            Part::Text => 0,
            Part::Field(_) => 1,
            Part::Member(_) => 2,
            Part::Scored(_) => 3,
        }
    }

    /// The part of this kind, [`GONE`] and above excluded.
    pub(crate) fn of(kind: u8, name: &'a [u8]) -> Self {
        match kind {
            0 => Part::Text,
            1 => Part::Field(name),
            2 => Part::Member(name),
            _ => Part::Scored(name),
        }
    }

    /// Its name within its key; that of a string is empty.
    pub(crate) fn name(self) -> &'a [u8] {
        match self {
            Part::Text => &[],
            Part::Field(name) | Part::Member(name) | Part::Scored(name) => name,
        }
    }

    /// Whether an element of such a part may say this.
    pub(crate) fn takes(self, said: &Said<'_>) -> bool {
        match (&said.what, self) {
            (What::Member, _) => matches!(self, Part::Member(_)),
            (_, Part::Member(_)) => false,
            (What::Written(written), Part::Scored(_)) => {
                let bits = <[u8; 8]>::try_from(written.value).map(u64::from_le_bytes);
                bits.is_ok_and(|bits| !f64::from_bits(bits).is_nan())
            }
            _ => true,
        }
    }
}

/// The dots of elements that are gone: mostly one.
pub(crate) type Gone = smallvec::SmallVec<[Dot; 1]>;

/// What is told.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Item<'a> {
    /// Elements of one part are gone, others are new.
    Part { database: DatabaseId, key: &'a [u8], part: Part<'a>, gone: Gone, new: Elements },
    /// Elements are gone, whichever part of the key they are of.
    Gone { database: DatabaseId, key: &'a [u8], gone: Gone },
    /// Everything is gone from a database that somebody had seen who had seen this.
    Clear { database: DatabaseId, seen: Context },
    /// Somebody has retired starts of which he had seen this.
    Retire { retirement: Retirement, seen: Context },
}

/// The lowest three bits of an item's first byte: a part's kind, or one of these.
const KIND: u8 = 7;
const GONE: u8 = 4;
const CLEAR: u8 = 5;
const RETIRE: u8 = 6;
/// The database, or the key, is another than before, and follows.
const NEW_DATABASE: u8 = 1 << 3;
const NEW_KEY: u8 = 1 << 4;

/// What a small batch takes, so that its bytes are allocated once.
const ROOM_BYTES: usize = 256;

/// Puts items together.
#[derive(Clone, Debug, Default)]
pub(crate) struct Writer {
    origins: Vec<Origin>,
    /// Where the last one was found.
    last: usize,
    body: Vec<u8>,
    database: Option<DatabaseId>,
    /// Where the last key stands in the body.
    key: Option<Range<usize>>,
    /// Where the body's last item says which elements are gone, if it tells of a part; and where the part's name begins.
    open: Option<(u8, usize, usize)>,
}

impl Writer {
    /// Whether nothing was told.
    pub(crate) fn is_empty(&self) -> bool {
        self.body.is_empty()
    }

    /// How many bytes there are.
    pub(crate) fn len(&self) -> usize {
        self.body.len()
    }

    /// Elements of a part are gone, others are new.
    pub(crate) fn part(
        &mut self,
        (database, key): (DatabaseId, &[u8]),
        part: Part<'_>,
        gone: &[Dot],
        new: &[Element],
    ) {
        self.begin_part((database, key), part, gone, new.len());
        new.iter().for_each(|element| self.element(element.dot, &element.payload, &[]));
    }

    /// The same where so many new [elements](Writer::element) follow.
    #[inline]
    pub(crate) fn begin_part(
        &mut self,
        (database, key): (DatabaseId, &[u8]),
        part: Part<'_>,
        gone: &[Dot],
        new: usize,
    ) {
        let before = self.take_back((database, key), part, gone);
        if before.is_none() {
            self.head(part.kind(), database, key);
            let name_at = self.body.len();
            if part != Part::Text {
                put_slice(&mut self.body, part.name());
            }
            self.open = Some((part.kind(), name_at, self.body.len()));
        }
        self.dots(before.as_deref().unwrap_or(gone));
        put_varint(&mut self.body, new as u64);
    }

    /// A new element, with its payload in two pieces.
    #[inline]
    pub(crate) fn element(&mut self, dot: Dot, front: &[u8], back: &[u8]) {
        self.dot(dot);
        put_varint(&mut self.body, (front.len() + back.len()) as u64);
        self.body.extend_from_slice(front);
        self.body.extend_from_slice(back);
    }

    /// Nobody needs to hear of elements that are gone again when the next is said of the same part: a thousand changes of one long string would
    /// be told with a thousand copies of it. Takes back what the last item says behind the part's name, if that is so; what is gone then.
    fn take_back(&mut self, at: (DatabaseId, &[u8]), part: Part<'_>, gone: &[Dot]) -> Option<Gone> {
        let (kind, name_at, dots_at) = self.open?;
        if gone.is_empty() || self.database != Some(at.0) || !self.is_last_key(at.1) || kind != part.kind() {
            return None;
        }
        let mut name = &self.body[name_at..dots_at];
        if part != Part::Text && slice(&mut name).ok()? != part.name() {
            return None;
        }
        let mut rest = &self.body[dots_at..];
        let mut all = dots(&mut rest, &self.origins).ok()?;
        let mut told = Vec::new();
        for _ in 0..varint(&mut rest).ok()? {
            told.push(dot(&mut rest, &self.origins).ok().filter(|dot| gone.contains(dot))?);
            slice(&mut rest).ok()?;
        }
        if told.is_empty() {
            return None;
        }
        all.extend(gone.iter().filter(|dot| !told.contains(dot)).copied());
        self.body.truncate(dots_at);
        Some(all)
    }

    /// Elements are gone from anywhere in a key.
    pub(crate) fn gone(&mut self, (database, key): (DatabaseId, &[u8]), gone: &[Dot]) {
        self.head(GONE, database, key);
        self.dots(gone);
    }

    /// Everything is gone from a database that was seen.
    pub(crate) fn clear(&mut self, database: DatabaseId, seen: &Context) {
        self.head(CLEAR, database, &[]);
        put_slice(&mut self.body, &seen.to_bytes());
    }

    /// Starts are retired of which this was seen.
    pub(crate) fn retire(&mut self, retirement: Retirement, seen: &Context) {
        self.open = None;
        self.body.push(RETIRE);
        put_slice(&mut self.body, &retirement.to_bytes());
        put_slice(&mut self.body, &seen.to_bytes());
    }

    fn head(&mut self, kind: u8, database: DatabaseId, key: &[u8]) {
        self.open = None;
        self.body.reserve(ROOM_BYTES);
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
        // Keys that are alike differ at their ends.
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

    /// Appends everything.
    pub(crate) fn finish(&self, to: &mut Vec<u8>) {
        put_varint(to, self.origins.len() as u64);
        self.origins.iter().for_each(|origin| origin.encode(&mut Encoder::new(to)));
        to.extend_from_slice(&self.body);
    }
}

/// Reads one item after the other.
#[derive(Debug)]
pub(crate) struct Reader<'a> {
    origins: Vec<Origin>,
    rest: &'a [u8],
    database: Option<DatabaseId>,
    key: Option<&'a [u8]>,
}

impl<'a> Reader<'a> {
    /// Reads what [`Writer::finish`] wrote, to the end of `rest`.
    pub(crate) fn new(mut rest: &'a [u8]) -> Result<Self, DecodeError> {
        let count = varint(&mut rest)?;
        let mut origins = Vec::new();
        for _ in 0..count {
            origins.push(origin(&mut rest)?);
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
                retirement: decoded(&mut self.rest)?,
                seen: decoded(&mut self.rest)?,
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
            kind @ 0..GONE => {
                let name = if kind == 0 { &[][..] } else { slice(&mut self.rest)? };
                let part = Part::of(kind, name);
                Item::Part { database, key: key?, part, gone: self.dots()?, new: self.elements(part)? }
            }
            GONE => Item::Gone { database, key: key?, gone: self.dots()? },
            CLEAR => Item::Clear { database, seen: decoded(&mut self.rest)? },
            _ => return Err(DecodeError::Invalid("an item's kind")),
        }))
    }

    fn elements(&mut self, part: Part<'_>) -> Result<Elements, DecodeError> {
        let count = varint(&mut self.rest)?;
        let mut new = Elements::new();
        for _ in 0..count {
            let (dot, payload) = (dot(&mut self.rest, &self.origins)?, slice(&mut self.rest)?);
            if !part.takes(&Said::decode(payload, dot.origin)?) {
                return Err(DecodeError::Invalid("an element of such a part"));
            }
            new.push(Element { dot, payload: payload.into() });
        }
        Ok(new)
    }

    fn dots(&mut self) -> Result<Gone, DecodeError> {
        dots(&mut self.rest, &self.origins)
    }
}

/// Takes a slice, and what it holds.
pub(crate) fn decoded<T: Decode>(rest: &mut &[u8]) -> Result<T, DecodeError> {
    T::from_bytes(Bytes::copy_from_slice(slice(rest)?))
}

fn dots(rest: &mut &[u8], origins: &[Origin]) -> Result<Gone, DecodeError> {
    let count = varint(rest)?;
    let mut dots = Gone::new();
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

/// Takes an origin as the codec writes it.
pub(crate) fn origin(rest: &mut &[u8]) -> Result<Origin, DecodeError> {
    let bytes = take(rest, 12)?;
    let (node, start) = bytes.split_at(4);
    let node = node.try_into().map_err(|_| DecodeError::Short)?;
    let start = start.try_into().map_err(|_| DecodeError::Short)?;
    Ok(Origin { node: NodeId(u32::from_le_bytes(node)), start: u64::from_le_bytes(start) })
}
