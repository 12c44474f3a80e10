//! Decides which commands need a meter, which counts a request's bytes against its memory allowance. Also
//! computes the bytes that are charged for values and elements that several families of commands share.

use crate::args::is;
use crate::error::Error;
use crate::execute::Context;
use crate::id;
use crate::spec::Spec;
use base::database::streams::Fields;
use base::database::{Database, Direction, Kind, Stream, StreamId, StringRef};
use base::meter::{Meter, Overdraft, STORED_ELEMENT_BYTES};
use std::borrow::Cow;

/// The bytes that a stream entry's field name or value counts for in a memory allowance, besides its length.
const FIELD_BYTES: usize = 16;
/// The bytes that a pending entry counts for in a memory allowance. Its group and its consumer both list it.
pub(crate) const PENDING_ENTRY_BYTES: usize = 2 * STORED_ELEMENT_BYTES;

/// Whether a command's arguments limit the size of its reply and of the data that it adds. Such a bounded
/// command runs without a meter, so it is never refused for exceeding its memory allowance. Any other command
/// is metered. The list decides how logs replay, so changing the list needs a new dialect.
#[inline]
pub fn is_bounded(spec: &Spec, args: &[&[u8]]) -> bool {
    let has_option = |from: usize, names: &[&str]| {
        args.iter().skip(from).any(|arg| arg.len() <= 6 && names.iter().any(|name| is(arg, name)))
    };
    match spec.id {
        id::SET => !has_option(3, &["get", "ifdeq", "ifdne"]),
        id::XADD => !has_option(2, &["delref", "acked"]),
        id::SETEX | id::PSETEX | id::SETNX | id::MSET | id::MSETNX | id::STRLEN => true,
        id::INCR | id::INCRBY | id::DECR | id::DECRBY => true,
        id::DEL | id::UNLINK | id::FLUSHDB | id::FLUSHALL | id::EXISTS | id::TYPE | id::DBSIZE => true,
        id::EXPIRE | id::PEXPIRE | id::EXPIREAT | id::PEXPIREAT | id::PERSIST | id::TTL | id::PTTL => true,
        id::HSET | id::HMSET | id::HSETNX | id::HDEL | id::HINCRBY | id::HLEN | id::HEXISTS => true,
        id::LPUSH | id::RPUSH | id::LLEN | id::XACK | id::XLEN => true,
        id::SADD | id::SREM | id::SCARD | id::SISMEMBER => true,
        id::ZADD | id::ZINCRBY | id::ZREM | id::ZCARD | id::ZSCORE => true,
        _ => false,
    }
}

/// A string's bytes as one slice. That may need a copy, which is charged to the request's memory allowance.
pub(crate) fn contiguous<'a>(value: StringRef<'a>, meter: Meter<'_>) -> Result<Cow<'a, [u8]>, Overdraft> {
    meter.charge_copy(value.len()).map(|()| value.bytes())
}

/// Charges the size of a new value with these elements to the request's memory allowance, as growth.
pub(crate) fn charge_stored<'a>(
    elements: impl Iterator<Item = &'a [u8]>,
    meter: Meter<'_>,
) -> Result<(), Overdraft> {
    if !meter.is_on() {
        return Ok(());
    }
    meter.charge_growth(elements.map(|element| element.len() + meter.element_bytes()).sum())
}

/// In an available database, charges the size of the key's whole value to the request's memory allowance, as
/// growth. Even a small change, such as APPEND, sends the whole value to the peers.
pub(crate) fn charge_rewrite(c: &Context<'_>, key: &[u8]) -> Result<(), Error> {
    if c.is_available { charge_value(c, key) } else { Ok(()) }
}

/// Charges the size of a copy of a key's value to the request's memory allowance, as growth.
pub(crate) fn charge_value(c: &Context<'_>, key: &[u8]) -> Result<(), Error> {
    if c.meter.is_on() {
        c.meter.charge_growth(size_with(c.db, key, c.meter.element_bytes())?)?;
    }
    Ok(())
}

/// The logical size of a stream entry.
pub(crate) fn entry_bytes(fields: Fields<'_>) -> usize {
    STORED_ELEMENT_BYTES + fields.items().map(|item| item.len() + FIELD_BYTES).sum::<usize>()
}

/// The logical size of a key's value; 0 if the key is missing. Computing the size walks over the value.
pub(crate) fn value_bytes(db: &dyn Database, key: &[u8]) -> Result<usize, Error> {
    size_with(db, key, STORED_ELEMENT_BYTES)
}

/// The size of a key's value if each element counts as its own length plus `element_bytes`.
fn size_with(db: &dyn Database, key: &[u8], element_bytes: usize) -> Result<usize, Error> {
    let mut bytes = 0;
    let mut add = |length: usize| {
        bytes += length + element_bytes;
        true
    };
    match db.kind(key) {
        None => {}
        Some(Kind::String) => _ = db.string(key)?.map(|string| add(string.len())),
        Some(Kind::List) => {
            _ = db.list(key)?.map(|list| list.walk(0, Direction::Forward, &mut |_, it| add(it.len())))
        }
        Some(Kind::Set) => _ = db.set(key)?.map(|set| set.walk(&mut |member| add(member.len()))),
        Some(Kind::Hash) => {
            _ = db.hash(key)?.map(|it| it.walk(db.now(), &mut |name, value| add(name.len() + value.len())))
        }
        Some(Kind::SortedSet) => {
            _ = db.sorted_set(key)?.map(|set| set.walk(0, Direction::Forward, &mut |it, _| add(it.len())))
        }
        Some(Kind::Stream) => _ = db.stream(key)?.map(|stream| add(stream_bytes(stream))),
        Some(Kind::Json) => _ = db.document(key)?.map(|document| add(document.size() as usize)),
        Some(Kind::Bloom) => _ = db.filter(key)?.map(|filter| add(filter.info().bytes() as usize)),
    }
    Ok(bytes)
}

fn stream_bytes(stream: &dyn Stream) -> usize {
    let mut bytes = 0;
    stream.walk(StreamId::MIN, Direction::Forward, &mut |_, fields| {
        bytes += entry_bytes(fields);
        true
    });
    stream.walk_groups(&mut |group, _| {
        bytes += group.len() + STORED_ELEMENT_BYTES + stream.pending_len(group) * PENDING_ENTRY_BYTES;
        // Each pending entry names its consumer.
        stream.walk_consumers(group, &mut |name, info| {
            bytes += (1 + info.pending) * name.len() + STORED_ELEMENT_BYTES
        });
    });
    stream.walk_recorded(None, &mut |key, _| {
        bytes += key.producer.len() + key.message.len() + STORED_ELEMENT_BYTES;
        true
    });
    bytes
}
