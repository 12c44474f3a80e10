//! Hash commands. The commands for field TTLs are in `field_expiry`.

use crate::args::integer;
use crate::error::Error;
use crate::execute::{Context, check_length};
use crate::families::sampling::{Sample, SampleRequest};
use crate::families::scans::{ElementScan, reply_page};
use crate::long_double::LongDouble;
use crate::spec::{self, Flags as F, Group, Scope, Spec};
use base::database::Expiry;
use resp::Protocol;
use resp::number::IntegerText;
use std::collections::BTreeSet;

pub(crate) const fn hash(id: u16, name: &'static str, arity: i32) -> Spec {
    Spec::new(id, name, arity, Group::Hash, Scope::Keys)
}

const fn getter(id: u16, name: &'static str, arity: i32) -> Spec {
    hash(id, name, arity).flags(&[F::READONLY, F::FAST])
}

const fn reader(id: u16, name: &'static str, arity: i32) -> Spec {
    hash(id, name, arity).flags(&[F::READONLY]).keys_at(spec::KEY_READ)
}

const fn setter(id: u16, name: &'static str, arity: i32) -> Spec {
    hash(id, name, arity).flags(&[F::WRITE, F::DENYOOM, F::FAST])
}

const IN_ANY_ORDER: &[&str] = &["nondeterministic_output_order"];
const NONDETERMINISTIC: &[&str] = &["nondeterministic_output"];

/// This family's entries in the command table.
pub(crate) const SPECS: &[Spec] = &[
    setter(576, "hset", -4)
        .keys_at(spec::KEY_UPDATED)
        .docs("2.0.0", "O(N) for N fields", "Sets fields of a hash.")
        .handler(hset),
    setter(577, "hsetnx", 4)
        .keys_at(spec::KEY_ADDED_TO)
        .docs("2.0.0", "O(1)", "Sets a field of a hash, unless it exists.")
        .handler(hsetnx),
    setter(578, "hmset", -4)
        .keys_at(spec::KEY_UPDATED)
        .docs("2.0.0", "O(N) for N fields", "Sets fields of a hash; the old name of HSET.")
        .handler(hmset),
    getter(579, "hget", 3)
        .keys_at(spec::KEY_READ)
        .docs("2.0.0", "O(1)", "Returns the value of a field.")
        .handler(hget),
    getter(580, "hmget", -3)
        .keys_at(spec::KEY_READ)
        .docs("2.0.0", "O(N) for N fields", "Returns the values of several fields.")
        .handler(hmget),
    reader(581, "hgetall", 2)
        .docs("2.0.0", "O(N) for a hash of N fields", "Returns all fields with their values.")
        .tips(IN_ANY_ORDER)
        .handler(hgetall),
    hash(582, "hdel", -3)
        .flags(&[F::WRITE, F::FAST])
        .keys_at(spec::KEY_REMOVED_FROM)
        .docs("2.0.0", "O(N) for N fields", "Deletes fields of a hash, and the key with the last one.")
        .handler(hdel),
    getter(583, "hexists", 3)
        .keys_at(spec::KEY_INSPECTED)
        .docs("2.0.0", "O(1)", "Returns whether a hash has a field.")
        .handler(hexists),
    getter(584, "hlen", 2)
        .keys_at(spec::KEY_INSPECTED)
        .docs("2.0.0", "O(1), or O(N) for N fields with a time to live", "Counts the fields of a hash.")
        .handler(hlen),
    reader(585, "hkeys", 2)
        .docs("2.0.0", "O(N) for a hash of N fields", "Returns all fields.")
        .tips(IN_ANY_ORDER)
        .handler(hkeys),
    reader(586, "hvals", 2)
        .docs("2.0.0", "O(N) for a hash of N fields", "Returns the values of all fields.")
        .tips(IN_ANY_ORDER)
        .handler(hvals),
    getter(587, "hstrlen", 3)
        .keys_at(spec::KEY_INSPECTED)
        .docs("3.2.0", "O(1)", "Returns the length of a field's value.")
        .handler(hstrlen),
    setter(588, "hincrby", 4)
        .keys_at(spec::KEY_READ_AND_CHANGED)
        .docs("2.0.0", "O(1)", "Adds a number to an integer in a field.")
        .handler(hincrby),
    setter(589, "hincrbyfloat", 4)
        .keys_at(spec::KEY_READ_AND_CHANGED)
        .docs("2.6.0", "O(1)", "Adds a number to a floating-point number in a field.")
        .handler(hincrbyfloat),
    reader(590, "hrandfield", -2)
        .docs("6.2.0", "O(N) for N fields returned", "Returns random fields.")
        .tips(NONDETERMINISTIC)
        .handler(hrandfield),
    reader(591, "hscan", -3)
        .docs(
            "2.8.0",
            "O(1) per call, O(N) for a full scan of N fields",
            "Iterates over the fields of a hash, one page per call.",
        )
        .tips(NONDETERMINISTIC)
        .handler(hscan),
];

fn set(c: &mut Context<'_>, command: &'static str) -> Result<usize, Error> {
    let (pairs, rest) = c.args[2..].as_chunks::<2>();
    if !rest.is_empty() {
        return Err(Error::Arity(command));
    }
    let pairs: Vec<_> = pairs.iter().map(|[field, value]| (*field, *value)).collect();
    let new = c.db.hash_set(c.args[1], &pairs, Expiry::Clear)?;
    c.notify_hash("hset", pairs.iter().map(|(field, _)| *field));
    Ok(new)
}

fn hset(c: &mut Context<'_>) -> Result<(), Error> {
    let new = set(c, "hset")?;
    c.reply.count(new as u64);
    Ok(())
}

fn hmset(c: &mut Context<'_>) -> Result<(), Error> {
    set(c, "hmset")?;
    c.reply.ok();
    Ok(())
}

fn hsetnx(c: &mut Context<'_>) -> Result<(), Error> {
    let (key, field, value) = (c.args[1], c.args[2], c.args[3]);
    let now = c.db.now();
    let free = c.db.hash(key)?.is_none_or(|hash| hash.get(field, now).is_none());
    if free {
        c.db.hash_set(key, &[(field, value)], Expiry::Clear)?;
        c.notify_hash("hset", [field]);
    }
    c.reply.integer(i64::from(free));
    Ok(())
}

fn hget(c: &mut Context<'_>) -> Result<(), Error> {
    let now = c.db.now();
    let hash = c.db.hash(c.args[1])?;
    c.reply.bulk_or_null(hash.and_then(|hash| hash.get(c.args[2], now)));
    Ok(())
}

fn hmget(c: &mut Context<'_>) -> Result<(), Error> {
    let now = c.db.now();
    let hash = c.db.hash(c.args[1])?;
    c.reply.array(c.args.len() - 2);
    for field in &c.args[2..] {
        c.reply.bulk_or_null(hash.and_then(|hash| hash.get(field, now)));
    }
    Ok(())
}

fn hgetall(c: &mut Context<'_>) -> Result<(), Error> {
    let now = c.db.now();
    let Some(hash) = c.db.hash(c.args[1])? else {
        c.reply.map(0);
        return Ok(());
    };
    c.reply.map(hash.len(now));
    hash.walk(now, &mut |field, value| {
        c.reply.bulk(field);
        c.reply.bulk(value);
        true
    });
    Ok(())
}

fn hkeys(c: &mut Context<'_>) -> Result<(), Error> {
    reply_all(c, |field, _| field)
}

fn hvals(c: &mut Context<'_>) -> Result<(), Error> {
    reply_all(c, |_, value| value)
}

fn reply_all(c: &mut Context<'_>, part: for<'a> fn(&'a [u8], &'a [u8]) -> &'a [u8]) -> Result<(), Error> {
    let now = c.db.now();
    let Some(hash) = c.db.hash(c.args[1])? else {
        c.reply.array(0);
        return Ok(());
    };
    c.reply.array(hash.len(now));
    hash.walk(now, &mut |field, value| {
        c.reply.bulk(part(field, value));
        true
    });
    Ok(())
}

fn hdel(c: &mut Context<'_>) -> Result<(), Error> {
    let (key, now, mut present) = (c.args[1], c.db.now(), Vec::new());
    if c.dialect.has_detailed_events()
        && let Some(hash) = c.db.hash(key)?
    {
        let mut seen = BTreeSet::new();
        present.extend(
            c.args[2..].iter().filter(|field| hash.get(field, now).is_some() && seen.insert(**field)),
        );
    }
    let removed = c.db.hash_remove(key, &c.args[2..])?;
    if removed > 0 {
        c.notify_hash("hdel", present);
        c.notify_if_emptied(key);
    }
    c.reply.count(removed as u64);
    Ok(())
}

fn hexists(c: &mut Context<'_>) -> Result<(), Error> {
    let now = c.db.now();
    let exists = c.db.hash(c.args[1])?.is_some_and(|hash| hash.get(c.args[2], now).is_some());
    c.reply.integer(i64::from(exists));
    Ok(())
}

fn hlen(c: &mut Context<'_>) -> Result<(), Error> {
    let now = c.db.now();
    let length = c.db.hash(c.args[1])?.map_or(0, |hash| hash.len(now));
    c.reply.count(length as u64);
    Ok(())
}

fn hstrlen(c: &mut Context<'_>) -> Result<(), Error> {
    let now = c.db.now();
    let value = c.db.hash(c.args[1])?.and_then(|hash| hash.get(c.args[2], now));
    c.reply.count(value.map_or(0, <[u8]>::len) as u64);
    Ok(())
}

fn hincrby(c: &mut Context<'_>) -> Result<(), Error> {
    let (key, field) = (c.args[1], c.args[2]);
    let by = integer(c.args[3])?;
    let now = c.db.now();
    let before = match c.db.hash(key)?.and_then(|hash| hash.get(field, now)) {
        Some(value) => integer(value).map_err(|_| Error::Other("ERR hash value is not an integer"))?,
        None => 0,
    };
    let after = before.checked_add(by).ok_or(Error::Overflow)?;
    c.db.hash_add(key, field, IntegerText::new(after).as_bytes())?;
    c.notify_hash("hincrby", [field]);
    c.reply.integer(after);
    Ok(())
}

fn hincrbyfloat(c: &mut Context<'_>) -> Result<(), Error> {
    let (key, field) = (c.args[1], c.args[2]);
    let by = LongDouble::parse(c.args[3]).ok_or(Error::NotAFloat)?;
    if !by.is_finite() {
        return Err(Error::Other("ERR value is NaN or Infinity"));
    }
    let now = c.db.now();
    let before = match c.db.hash(key)?.and_then(|hash| hash.get(field, now)) {
        Some(value) => LongDouble::parse(value).ok_or(Error::Other("ERR hash value is not a float"))?,
        None => LongDouble::ZERO,
    };
    let after = before.plus(by).filter(|sum| sum.is_finite()).ok_or(Error::NotFinite)?;
    let text = after.to_text();
    c.db.hash_add(key, field, text.as_bytes())?;
    c.notify_hash("hincrbyfloat", [field]);
    c.reply.text(&text);
    Ok(())
}

fn hrandfield(c: &mut Context<'_>) -> Result<(), Error> {
    let request = SampleRequest::parse(&c.args[2..], "withvalues")?;
    let now = c.db.now();
    let hash = c.db.hash(c.args[1])?;
    let Some(hash) = hash else {
        request.reply_empty(&mut c.reply);
        return Ok(());
    };
    let nested = c.reply.protocol() == Protocol::Resp3;
    let picks = Sample::new(&request, hash.len(now), c.seed, c.meter)?;
    let start = c.reply.position();
    request.reply_header(picks.len(), &mut c.reply);
    let field_at = hash.indexed(now);
    for index in picks {
        let (field, value) = field_at(index).unwrap_or_default();
        if request.with_values && nested {
            c.reply.array(2);
        }
        c.reply.bulk(field);
        if request.with_values {
            c.reply.bulk(value);
        }
        check_length(c.reply.position() - start, c.meter)?;
    }
    Ok(())
}

fn hscan(c: &mut Context<'_>) -> Result<(), Error> {
    let cursor = ElementScan::cursor(c.args[2])?;
    let now = c.db.now();
    let Some(hash) = c.db.hash(c.args[1])? else {
        reply_page(&mut c.reply, None, &[]);
        return Ok(());
    };
    let (scan, only_fields) = ElementScan::parse_with(&c.args[3..], "novalues")?;
    let mut items = Vec::new();
    let next = hash.scan(cursor, scan.count, now, &mut |field, value| {
        if scan.takes(field, if only_fields { b"" } else { value }, c.meter) {
            items.push(field.to_vec());
            if !only_fields {
                items.push(value.to_vec());
            }
        }
    });
    reply_page(&mut c.reply, next, &items);
    Ok(())
}
