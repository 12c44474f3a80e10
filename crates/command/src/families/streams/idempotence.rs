//! Idempotent XADD, XCFGSET and XIDMPRECORD. A stream remembers each producer's latest messages for a while,
//! so a producer that doesn't know the outcome of an XADD can send it again.
//!
//! An expired message counts as absent, and is removed when a later message is recorded.

use super::ids;
use crate::args::{integer, is};
use crate::error::Error;
use crate::execute::Context;
use base::UnixMillis;
use base::database::streams::{DeduplicationEdit, Fields, MessageKey, PRODUCER_BYTES_MAX};
use base::database::{Database, Stream, StreamId};
use std::collections::BTreeSet;

/// The most expired messages that are removed when a new message is recorded.
const REMOVED_AT_ONCE_MAX: usize = 16;
/// The parameters of XCFGSET: name, greatest value and unit.
const PARAMETERS: [(&str, i64, &str); 2] =
    [("IDMP-DURATION", 86_400, "seconds"), ("IDMP-MAXSIZE", 10_000, "entries")];

/// The option IDMP or IDMPAUTO of XADD.
#[derive(Clone, Copy)]
pub(super) struct Producer<'a> {
    name: &'a [u8],
    /// `None` for IDMPAUTO.
    message: Option<&'a [u8]>,
}

impl<'a> Producer<'a> {
    /// Parses IDMP or IDMPAUTO at the start of `args`. Also returns the number of arguments consumed.
    pub(super) fn parse(args: &[&'a [u8]]) -> Option<(Self, usize)> {
        match *args {
            [option, name, ..] if is(option, "idmpauto") => Some((Self { name, message: None }, 2)),
            [option, name, message, ..] if is(option, "idmp") => {
                Some((Self { name, message: Some(message) }, 3))
            }
            _ => None,
        }
    }

    /// The key of the message with these fields and values. For IDMPAUTO, the message's id is a hash of the
    /// pairs, whatever their order, and is stored in `digest`.
    pub(super) fn key(self, fields: &[&[u8]], digest: &'a mut [u8; 16]) -> Result<MessageKey<'a>, Error> {
        let message = self.message.unwrap_or_else(|| {
            let mut pairs = fields.as_chunks::<2>().0.to_vec();
            pairs.sort_unstable();
            *digest = twox_hash::XxHash3_128::oneshot(&Fields::pack(pairs.as_flattened())).to_le_bytes();
            digest
        });
        checked(MessageKey { producer: self.name, message })
    }
}

fn checked(key: MessageKey<'_>) -> Result<MessageKey<'_>, Error> {
    if key.producer.is_empty() || key.message.is_empty() {
        return Err(Error::Other(
            "ERR syntax error, the producer ID and the idempotent ID must be non-empty",
        ));
    }
    if key.producer.len() > PRODUCER_BYTES_MAX {
        let text =
            format!("ERR the producer ID is longer than {PRODUCER_BYTES_MAX} bytes (producer-id-bytes-max)");
        return Err(Error::Formatted(text.into()));
    }
    Ok(key)
}

fn is_expired(stream: &dyn Stream, id: StreamId, now: UnixMillis) -> bool {
    id.ms.saturating_add(stream.deduplication().duration_s.saturating_mul(1000)) <= now.0
}

/// The id of the entry that was added for a message, if the stream still remembers it.
pub(super) fn find(stream: &dyn Stream, message: MessageKey<'_>, now: UnixMillis) -> Option<StreamId> {
    stream.recorded(message).filter(|id| !is_expired(stream, *id, now))
}

/// Records a message. Also forgets some expired messages, and the producer's oldest if it has too many.
pub(super) fn record(
    db: &mut dyn Database,
    key: &[u8],
    message: MessageKey<'_>,
    id: StreamId,
) -> Result<(), Error> {
    let now = db.now();
    forget_oldest(db, key, None, |stream, nth, id| nth < REMOVED_AT_ONCE_MAX && is_expired(stream, id, now))?;
    db.stream_deduplicate(key, DeduplicationEdit::Record(message, id))?;
    forget_oldest(db, key, Some(message.producer), |stream, nth, _| {
        (stream.recorded_len(message.producer) - nth) as u64 > stream.deduplication().messages_max
    })
}

/// Forgets the oldest messages, of one producer or of all, while `is_due` holds for their rank and id.
fn forget_oldest(
    db: &mut dyn Database,
    key: &[u8],
    producer: Option<&[u8]>,
    is_due: impl Fn(&dyn Stream, usize, StreamId) -> bool,
) -> Result<(), Error> {
    let (stream, mut due) = (db.stream(key)?.ok_or(Error::NoSuchKey)?, Vec::new());
    stream.walk_recorded(producer, &mut |message, id| {
        let goes = is_due(stream, due.len(), id);
        due.extend(goes.then(|| (message.producer.to_vec(), message.message.to_vec())));
        goes
    });
    for (producer, message) in &due {
        db.stream_deduplicate(key, DeduplicationEdit::Forget(MessageKey { producer, message }))?;
    }
    Ok(())
}

pub(super) fn xcfgset(c: &mut Context<'_>) -> Result<(), Error> {
    let before = ids::expect(c, c.args[1])?.deduplication();
    let (options, rest) = c.args[2..].as_chunks::<2>();
    let mut values = [None; PARAMETERS.len()];
    for [option, value] in options {
        let index = PARAMETERS.iter().position(|(name, ..)| is(option, name)).ok_or(Error::Syntax)?;
        let ((name, max, unit), value) = (PARAMETERS[index], integer(value)?);
        if !(1..=max).contains(&value) {
            return Err(Error::Formatted(format!("ERR {name} must be between 1 and {max} {unit}").into()));
        }
        if values[index].replace(value as u64).is_some() {
            return Err(Error::Formatted(format!("ERR {name} specified multiple times").into()));
        }
    }
    if !rest.is_empty() {
        return Err(Error::Syntax);
    }
    if options.is_empty() {
        return Err(Error::Other("ERR At least one parameter must be specified"));
    }
    let (duration_s, messages_max) =
        (values[0].unwrap_or(before.duration_s), values[1].unwrap_or(before.messages_max));
    if (duration_s, messages_max) != (before.duration_s, before.messages_max) {
        c.db.stream_deduplicate(c.args[1], DeduplicationEdit::Configure(duration_s, messages_max))?;
    }
    c.reply.ok();
    Ok(())
}

pub(super) fn xidmprecord(c: &mut Context<'_>) -> Result<(), Error> {
    let stream = ids::expect(c, c.args[1])?;
    let (id, message) =
        (ids::exact(c.args[4], 0)?, checked(MessageKey { producer: c.args[2], message: c.args[3] })?);
    if !ids::exists(stream, id) {
        return Err(Error::Other("ERR No such message in stream"));
    }
    // An import replays this command at another time. Checking no earlier than the entry's own time lets an
    // earlier use of the same message id expire, as it did originally.
    match find(stream, message, c.db.now().max(UnixMillis(id.ms))) {
        None => record(c.db, c.args[1], message, id)?,
        Some(recorded) if recorded == id => {}
        Some(_) => {
            return Err(Error::Other("ERR IID already exists for this producer with a different stream ID"));
        }
    }
    c.reply.ok();
    Ok(())
}

/// The fields of XINFO STREAM.
pub(super) fn info_fields(stream: &dyn Stream, now: UnixMillis) -> Vec<(&'static str, u64)> {
    let state = stream.deduplication();
    let (mut producers, mut messages) = (BTreeSet::new(), 0);
    stream.walk_recorded(None, &mut |message, id| {
        if !is_expired(stream, id, now) {
            producers.insert(message.producer.to_vec());
            messages += 1;
        }
        true
    });
    vec![
        ("idmp-duration", state.duration_s),
        ("idmp-maxsize", state.messages_max),
        ("pids-tracked", producers.len() as u64),
        ("iids-tracked", messages),
        ("iids-added", state.added),
        ("iids-duplicates", state.duplicates),
    ]
}
