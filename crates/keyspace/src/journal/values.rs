//! The translation of whole values, of changes to strings, and of expiry times.

use super::{Command, Translation};
use crate::rdb::{self, Value};
use crate::shared::{Repr, SharedValue};
use crate::view::View;
use base::UnixMillis;
use base::database::Extension;
use base::database::{Database, Expiry};
use std::collections::BTreeMap;
use std::ops::Range;

/// The first bytes of a dense HyperLogLog.
const DENSE_SKETCH: &[u8] = b"HYLL\0";
/// The bytes of a HyperLogLog in which Redis caches its cardinality. A replica writes them at PFCOUNT.
const SKETCH_CACHE: Range<usize> = 8..16;
/// Two changed ranges with fewer unchanged bytes between them are sent together, which costs less than a
/// second SETRANGE.
const GAP_BYTES_MAX: usize = 48;

/// The commands that give a key this value. The dump has Redis 7.0's format, which can't hold the TTLs of
/// hash fields, so separate commands set them.
pub(super) fn whole_value(key: &[u8], value: &SharedValue, expires_at: Option<UnixMillis>) -> Vec<Command> {
    let mut value = match &value.0 {
        Repr::String(string) => return vec![set(key, string, expires_at.map_or(Expiry::Clear, Expiry::At))],
        Repr::Collection(collection) => collection.value(),
    };
    let mut expiring = BTreeMap::<UnixMillis, Vec<Vec<u8>>>::new();
    if let Value::Hash(fields) = &mut value {
        for field in fields {
            field
                .expires_at
                .take()
                .into_iter()
                .for_each(|at| expiring.entry(at).or_default().push(field.field.clone()));
        }
    }
    let (until, dump) = (expires_at.map_or(0, |at| at.0).to_string(), rdb::write_compatible_dump(&value));
    let restore = Command::new(&[b"RESTORE", key, until.as_bytes(), &dump, b"REPLACE", b"ABSTTL"]);
    let expiries = expiring.iter().map(|(at, fields)| expire_fields(key, *at, fields));
    [restore.needing(value.kind().extension())].into_iter().chain(expiries).collect()
}

/// The command that sets the expiry time of hash fields. Redis and Valkey share only this form.
pub(super) fn expire_fields(key: &[u8], at: UnixMillis, fields: &[impl AsRef<[u8]>]) -> Command {
    let (at, count) = (at.0.to_string(), fields.len().to_string());
    let command = Command::new(&[b"HPEXPIREAT", key, at.as_bytes(), b"FIELDS", count.as_bytes()]);
    command.with(fields).needing(Extension::FieldExpiry)
}

/// Translates the overwriting of a key with a string.
pub(crate) fn put_string(view: &View<'_>, key: &[u8], value: &[u8], expiry: Expiry) -> Translation {
    if expiry == Expiry::Keep
        && value.starts_with(DENSE_SKETCH)
        && view.live(key).is_some_and(|record| !record.is_cold())
        && let Some(old) = view.string(key).ok().flatten().filter(|old| old.len() == value.len())
        && value.len() >= SKETCH_CACHE.end
        && old.has_at(0, DENSE_SKETCH)
    {
        return update_sketch(key, &old.bytes(), value);
    }
    set(key, value, expiry).into()
}

/// Translates the overwriting of a dense HyperLogLog into SETRANGE commands for the changed bytes. PFADD
/// rewrites all 12 KiB, but changes only a few bytes.
fn update_sketch(key: &[u8], old: &[u8], new: &[u8]) -> Translation {
    let mut ranges = vec![SKETCH_CACHE];
    for at in (0..new.len()).filter(|at| old[*at] != new[*at]) {
        match ranges.last_mut().filter(|last| (last.start..last.end + GAP_BYTES_MAX).contains(&at)) {
            Some(last) => last.end = last.end.max(at + 1),
            None => ranges.push(at..at + 1),
        }
    }
    Translation::Commands(ranges.into_iter().map(|range| splice(key, range.start, &new[range])).collect())
}

fn set(key: &[u8], value: &[u8], expiry: Expiry) -> Command {
    let command = Command::new(&[b"SET", key, value]);
    match expiry {
        Expiry::Clear => command,
        Expiry::Keep => command.with(["KEEPTTL"]),
        Expiry::At(at) => command.with(["PXAT", &at.0.to_string()]),
    }
}

/// The command that overwrites a part of a string.
pub(crate) fn splice(key: &[u8], offset: usize, part: &[u8]) -> Command {
    Command::new(&[b"SETRANGE", key, offset.to_string().as_bytes(), part])
}

/// Translates the change of a key's expiry time.
pub(crate) fn set_expiry(view: &View<'_>, key: &[u8], at: Option<UnixMillis>) -> Translation {
    match at {
        _ if view.expires_at(key) == Some(at) => Translation::NONE,
        Some(at) => Command::new(&[b"PEXPIREAT", key, at.0.to_string().as_bytes()]).into(),
        None => Command::new(&[b"PERSIST", key]).into(),
    }
}
