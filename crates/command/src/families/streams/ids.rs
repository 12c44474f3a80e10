//! Stream ids and entries: parsing from arguments, writing to replies, and lookups.

use crate::charges::entry_bytes;
use crate::error::Error;
use crate::execute::Context;
use base::database::streams::Fields;
use base::database::{Direction, Stream, StreamId};
use base::meter::{Meter, Overdraft};
use resp::Writer;
use resp::number::IntegerText;

pub(super) const INVALID: Error = Error::Other("ERR Invalid stream ID specified as stream command argument");

/// An unsigned number, leading zeros allowed.
fn number(arg: &[u8]) -> Option<u64> {
    if arg.is_empty() || !arg.iter().all(u8::is_ascii_digit) {
        return None;
    }
    std::str::from_utf8(arg).ok()?.parse().ok()
}

/// Parses an id. `sequence` is the default if only milliseconds are given.
pub(super) fn exact(arg: &[u8], sequence: u64) -> Result<StreamId, Error> {
    let mut halves = arg.splitn(2, |byte| *byte == b'-');
    let ms = halves.next().and_then(number).ok_or(INVALID)?;
    let sequence = match halves.next() {
        Some(half) => number(half).ok_or(INVALID)?,
        None => sequence,
    };
    Ok(StreamId { ms, sequence })
}

/// Parses an id, or `-` and `+` for the smallest and largest possible ids.
pub(super) fn any(arg: &[u8], sequence: u64) -> Result<StreamId, Error> {
    match arg {
        b"-" => Ok(StreamId::MIN),
        b"+" => Ok(StreamId::MAX),
        _ => exact(arg, sequence),
    }
}

/// Parses the start of a range. A leading `(` makes it exclusive.
pub(super) fn range_start(arg: &[u8]) -> Result<StreamId, Error> {
    match arg {
        [b'(', id @ ..] if !id.is_empty() => {
            exact(id, 0)?.next().ok_or(Error::Other("ERR invalid start ID for the interval"))
        }
        _ => any(arg, 0),
    }
}

/// Parses the end of a range. A leading `(` makes it exclusive.
pub(super) fn range_end(arg: &[u8]) -> Result<StreamId, Error> {
    match arg {
        [b'(', id @ ..] if !id.is_empty() => {
            exact(id, u64::MAX)?.previous().ok_or(Error::Other("ERR invalid end ID for the interval"))
        }
        _ => any(arg, u64::MAX),
    }
}

/// The id argument of XADD.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NewId {
    /// `*`: generated from the current time.
    Next,
    /// `ms-*`: the next sequence number in this millisecond.
    NextIn(u64),
    /// An explicit id.
    Exact(StreamId),
}

impl NewId {
    pub(super) fn parse(arg: &[u8]) -> Result<Self, Error> {
        match arg {
            b"*" => Ok(Self::Next),
            [ms @ .., b'-', b'*'] => number(ms).map(Self::NextIn).ok_or(INVALID),
            _ => exact(arg, 0).map(Self::Exact),
        }
    }

    /// The id for a new entry at time `now`, or `None` if it wouldn't be greater than `last`.
    pub(super) fn resolve(self, last: StreamId, now: u64) -> Option<StreamId> {
        let id = match self {
            Self::Next if now > last.ms => StreamId { ms: now, sequence: 0 },
            Self::Next => last.next()?,
            Self::NextIn(ms) if ms == last.ms => StreamId { ms, sequence: last.sequence.checked_add(1)? },
            Self::NextIn(ms) => StreamId { ms, sequence: 0 },
            Self::Exact(id) => id,
        };
        (id > last).then_some(id)
    }
}

/// Formats an id as `ms-sequence`.
pub(super) fn text(id: StreamId) -> Vec<u8> {
    let (ms, sequence) = (IntegerText::unsigned(id.ms), IntegerText::unsigned(id.sequence));
    [ms.as_bytes(), b"-", sequence.as_bytes()].concat()
}

/// Writes an id.
pub(super) fn write(reply: &mut Writer<'_>, id: StreamId) {
    let (ms, sequence) = (IntegerText::unsigned(id.ms), IntegerText::unsigned(id.sequence));
    let (ms, sequence) = (ms.as_bytes(), sequence.as_bytes());
    let mut text = [b'-'; 2 * resp::number::INTEGER_CHARS_MAX + 1];
    let length = ms.len() + 1 + sequence.len();
    text[..ms.len()].copy_from_slice(ms);
    text[ms.len() + 1..length].copy_from_slice(sequence);
    reply.bulk(&text[..length]);
}

/// Writes an entry: its id, and its fields with their values.
pub(super) fn write_entry(reply: &mut Writer<'_>, id: StreamId, fields: Fields<'_>) {
    write_entry_with(reply, id, fields, &[]);
}

/// Writes an entry followed by `numbers`, such as the idle time and delivery count for XREADGROUP with CLAIM.
pub(super) fn write_entry_with(reply: &mut Writer<'_>, id: StreamId, fields: Fields<'_>, numbers: &[u64]) {
    reply.array(2 + numbers.len());
    write(reply, id);
    reply.array(fields.count());
    fields.items().for_each(|field| reply.bulk(field));
    numbers.iter().for_each(|number| reply.count(*number));
}

/// Writes the entry with this id. Returns false, writing nothing, if it doesn't exist.
pub(super) fn write_entry_at(reply: &mut Writer<'_>, stream: &dyn Stream, id: StreamId) -> bool {
    let mut exists = false;
    stream.walk(id, Direction::Forward, &mut |found, fields| {
        exists = found == id;
        if exists {
            write_entry(reply, id, fields);
        }
        false
    });
    exists
}

/// True if an entry with this id exists.
pub fn exists(stream: &dyn Stream, id: StreamId) -> bool {
    first_from(stream, id) == Some(id)
}

/// The first entry from `from` on.
fn first_from(stream: &dyn Stream, from: StreamId) -> Option<StreamId> {
    let mut found = None;
    stream.walk(from, Direction::Forward, &mut |id, _| {
        found = Some(id);
        false
    });
    found
}

/// The oldest entry.
pub(super) fn oldest(stream: &dyn Stream) -> Option<StreamId> {
    first_from(stream, StreamId::MIN)
}

/// The number of entries in `from..=to`.
pub(super) fn count_within(stream: &dyn Stream, from: StreamId, to: StreamId) -> usize {
    let up_to_end = to.next().map_or_else(|| stream.len(), |next| stream.count_below(next));
    up_to_end.saturating_sub(stream.count_below(from))
}

/// The stream at `key`; an error if it is missing.
pub(super) fn expect<'a>(c: &'a Context<'_>, key: &[u8]) -> Result<&'a dyn Stream, Error> {
    c.db.stream(key)?.ok_or(Error::NoSuchKey)
}

/// Charges an entry that a write returns to the request's memory allowance. A deleted entry counts as one
/// empty element.
pub(super) fn charge_entry(stream: &dyn Stream, id: StreamId, meter: Meter<'_>) -> Result<(), Overdraft> {
    let mut bytes = 0;
    stream.walk(id, Direction::Forward, &mut |found, fields| {
        bytes = if found == id { entry_bytes(fields) } else { 0 };
        false
    });
    meter.charge_copy(bytes)
}
