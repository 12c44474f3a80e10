//! String commands, on whole values and on ranges.
//!
//! SET and GET are the hottest commands: their handlers borrow everything and don't allocate.

use base::meter::Meter;
use std::ops::Range;

use crate::Dialect;
use crate::args::{integer, is};
use crate::charges::charge_rewrite;
use crate::error::Error;
use crate::execute::Context;
use crate::families::conditional::Comparison;
use crate::families::expiry::{Unit, parse_timestamp, parse_ttl, set_and_notify};
use crate::spec::{self, Group, Scope, Spec};
use crate::spec::{Flags as F, KeyFlags as K};
use base::UnixMillis;
use base::database::StringRef;
use base::database::{EventClass, Expiry};
use resp::Writer;
use smallvec::SmallVec;

/// The maximum string length. It is a constant regardless of a node's configuration, because all replicas
/// must agree on it.
pub const STRING_BYTES_MAX: usize = resp::request::BULK_BYTES_MAX;

const fn string(id: u16, name: &'static str, arity: i32) -> Spec {
    Spec::new(id, name, arity, Group::String, Scope::Keys)
}

/// This family's entries in the command table.
pub(crate) const SPECS: &[Spec] = &[
    string(1, "get", 2)
        .flags(&[F::READONLY, F::FAST])
        .keys_at(spec::KEY_READ)
        .docs("1.0.0", "O(1)", "Returns the string at a key.")
        .handler(get),
    string(2, "set", -3)
        .flags(&[F::WRITE, F::DENYOOM])
        .keys_at(&[spec::at(1, 0, 1, &[K::RW, K::ACCESS, K::UPDATE, K::VARIABLE_FLAGS])])
        .docs("1.0.0", "O(1)", "Sets a key to a string, replacing any value.")
        .handler(set),
    string(3, "getset", 3)
        .flags(&[F::WRITE, F::DENYOOM, F::FAST])
        .keys_at(spec::KEY_READ_AND_CHANGED)
        .docs("1.0.0", "O(1)", "Replaces a string and returns the old one.")
        .handler(getset),
    string(4, "getdel", 2)
        .flags(&[F::WRITE, F::FAST])
        .keys_at(spec::KEY_READ_AND_REMOVED)
        .docs("6.2.0", "O(1)", "Returns a string and deletes its key.")
        .handler(getdel),
    string(5, "getex", -2)
        .flags(&[F::WRITE, F::FAST])
        .keys_at(spec::KEY_READ_AND_CHANGED)
        .docs("6.2.0", "O(1)", "Returns a string and changes its time to live.")
        .handler(getex),
    string(6, "setnx", 3)
        .flags(&[F::WRITE, F::DENYOOM, F::FAST])
        .keys_at(spec::KEY_CREATED)
        .docs("1.0.0", "O(1)", "Sets a key to a string, unless the key exists.")
        .handler(setnx),
    string(7, "setex", 4)
        .flags(&[F::WRITE, F::DENYOOM])
        .keys_at(spec::KEY_REPLACED)
        .docs("2.0.0", "O(1)", "Sets a string with a time to live in seconds.")
        .handler(setex),
    string(8, "psetex", 4)
        .flags(&[F::WRITE, F::DENYOOM])
        .keys_at(spec::KEY_REPLACED)
        .docs("2.6.0", "O(1)", "Sets a string with a time to live in milliseconds.")
        .handler(psetex),
    string(9, "mget", -2)
        .flags(&[F::READONLY, F::FAST])
        .keys_at(&[spec::at(1, -1, 1, &[K::RO, K::ACCESS])])
        .docs("1.0.0", "O(N) for N keys", "Returns the strings at several keys.")
        .tips(&["request_policy:multi_shard"])
        .handler(mget),
    string(10, "mset", -3)
        .flags(&[F::WRITE, F::DENYOOM])
        .keys_at(&[spec::at(1, -1, 2, &[K::OW, K::UPDATE])])
        .docs("1.0.1", "O(N) for N keys", "Sets several strings atomically.")
        .tips(&["request_policy:multi_shard", "response_policy:all_succeeded"])
        .handler(mset),
    string(11, "msetnx", -3)
        .flags(&[F::WRITE, F::DENYOOM])
        .keys_at(&[spec::at(1, -1, 2, &[K::OW, K::INSERT])])
        .docs("1.0.1", "O(N) for N keys", "Sets several strings, unless one of the keys exists.")
        .handler(msetnx),
    string(12, "append", 3)
        .flags(&[F::WRITE, F::DENYOOM, F::FAST])
        .keys_at(spec::KEY_ADDED_TO)
        .docs("2.0.0", "O(1), amortized", "Appends to a string, or creates one.")
        .handler(append),
    string(13, "strlen", 2)
        .flags(&[F::READONLY, F::FAST])
        .keys_at(spec::KEY_INSPECTED)
        .docs("2.2.0", "O(1)", "Returns a string's length.")
        .handler(strlen),
    string(14, "getrange", 4)
        .flags(&[F::READONLY])
        .keys_at(spec::KEY_READ)
        .docs("2.4.0", "O(N) for N bytes returned", "Returns a part of a string.")
        .handler(getrange),
    string(15, "substr", 4)
        .flags(&[F::READONLY])
        .keys_at(spec::KEY_READ)
        .docs("1.0.0", "O(N) for N bytes returned", "Returns a part of a string; the old name of GETRANGE.")
        .handler(getrange),
    string(16, "setrange", 4)
        .flags(&[F::WRITE, F::DENYOOM])
        .keys_at(spec::KEY_UPDATED)
        .docs(
            "2.2.0",
            "O(N) for N bytes given",
            "Overwrites a part of a string, padding with zero bytes if needed.",
        )
        .handler(setrange),
];

#[inline]
pub(super) fn write_string(reply: &mut Writer<'_>, value: Option<StringRef<'_>>) {
    match value {
        None => reply.null(),
        Some(StringRef::Contiguous(bytes)) => reply.bulk(bytes),
        Some(paged) => reply.bulk_of_pieces(paged.len(), paged.pieces(0..paged.len())),
    }
}

/// Writes a key's old value into a write's reply, and charges that copy to the request's memory allowance.
fn write_old_string(
    reply: &mut Writer<'_>,
    value: Option<StringRef<'_>>,
    meter: Meter<'_>,
) -> Result<(), Error> {
    meter.charge_copy(value.map_or(0, StringRef::len))?;
    write_string(reply, value);
    Ok(())
}

fn get(c: &mut Context<'_>) -> Result<(), Error> {
    let value = c.db.string(c.args[1])?;
    write_string(&mut c.reply, value);
    Ok(())
}

/// The NX or XX condition of SET.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Condition {
    #[default]
    Always,
    Absent,
    Present,
}

impl Condition {
    /// Evaluates the condition. `exists` is only called for NX and XX.
    pub(super) fn holds(self, exists: impl FnOnce() -> bool) -> bool {
        match self {
            Condition::Always => true,
            Condition::Absent => !exists(),
            Condition::Present => exists(),
        }
    }
}

/// The condition and TTL options of SET and MSETEX.
#[derive(Clone, Copy, Default)]
pub(super) struct SetOptions<'a> {
    pub(super) condition: Condition,
    pub(super) ttl: TtlOption<'a>,
}

impl<'a> SetOptions<'a> {
    /// Consumes the option at `at` and returns the next index, or `None` if it isn't one of these options.
    pub(super) fn take(&mut self, args: &[&'a [u8]], at: usize) -> Result<Option<usize>, Error> {
        let arg = args[at];
        if is(arg, "nx") && self.condition != Condition::Present {
            self.condition = Condition::Absent;
        } else if is(arg, "xx") && self.condition != Condition::Absent {
            self.condition = Condition::Present;
        } else if is(arg, "keepttl") {
            self.ttl.replace(TtlOption::Keep)?;
        } else {
            return self.ttl.take(args, at);
        }
        Ok(Some(at + 1))
    }
}

/// The TTL option of SET, MSETEX, GETEX and INCREX.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum TtlOption<'a> {
    /// No option was given.
    #[default]
    Unspecified,
    /// KEEPTTL, of SET.
    Keep,
    /// PERSIST, of GETEX.
    Persist,
    /// EX and PX: relative to now.
    For(Unit, &'a [u8]),
    /// EXAT and PXAT: a Unix time.
    Until(Unit, &'a [u8]),
}

impl<'a> TtlOption<'a> {
    /// Consumes EX, PX, EXAT or PXAT at `at` and returns the next index, or `None` for any other argument.
    pub(super) fn take(&mut self, args: &[&'a [u8]], at: usize) -> Result<Option<usize>, Error> {
        let arg = args[at];
        let make: fn(&'a [u8]) -> TtlOption<'a> = if is(arg, "ex") {
            |value| TtlOption::For(Unit::Seconds, value)
        } else if is(arg, "px") {
            |value| TtlOption::For(Unit::Millis, value)
        } else if is(arg, "exat") {
            |value| TtlOption::Until(Unit::Seconds, value)
        } else if is(arg, "pxat") {
            |value| TtlOption::Until(Unit::Millis, value)
        } else {
            return Ok(None);
        };
        let ttl = make(args.get(at + 1).ok_or(Error::Syntax)?);
        self.replace(ttl)?;
        Ok(Some(at + 2))
    }

    /// Sets the option. An option may be repeated, and its last value wins. Mixing two kinds is a syntax
    /// error.
    fn replace(&mut self, by: Self) -> Result<(), Error> {
        let same = match (&*self, &by) {
            (TtlOption::Unspecified, _) => true,
            (TtlOption::For(a, _), TtlOption::For(b, _))
            | (TtlOption::Until(a, _), TtlOption::Until(b, _)) => a == b,
            (before, after) => before == after,
        };
        if !same {
            return Err(Error::Syntax);
        }
        *self = by;
        Ok(())
    }

    /// The effect on the key's expiry when it is set.
    pub(super) fn expiry(self, now: UnixMillis, command: &'static str) -> Result<Expiry, Error> {
        Ok(match self.at(now, command)? {
            Some(at) => Expiry::At(at),
            None if self == TtlOption::Keep => Expiry::Keep,
            None => Expiry::Clear,
        })
    }

    /// Parses the time to an absolute expiry. `None` if no time was given.
    pub(super) fn at(self, now: UnixMillis, command: &'static str) -> Result<Option<UnixMillis>, Error> {
        match self {
            TtlOption::Unspecified | TtlOption::Keep | TtlOption::Persist => Ok(None),
            TtlOption::For(unit, value) => parse_ttl(value, unit, now, command).map(Some),
            TtlOption::Until(unit, value) => parse_timestamp(value, unit, command).map(Some),
        }
    }
}

fn set(c: &mut Context<'_>) -> Result<(), Error> {
    let (key, value) = (c.args[1], c.args[2]);
    if c.args.len() == 3 {
        put(c, key, value, Expiry::Clear);
        c.reply.ok();
        return Ok(());
    }
    let mut options = SetOptions::default();
    let (mut get, mut comparison) = (false, None::<Comparison<'_>>);
    let mut at = 3;
    while let Some(&arg) = c.args.get(at) {
        if is(arg, "get") {
            get = true;
            at += 1;
        } else if let Some(next) = Comparison::parse(&c.args[at..]).filter(|_| c.has(Dialect::Redis8)) {
            if comparison.replace(next).is_some_and(|earlier| !earlier.is_like(next)) {
                return Err(Error::Syntax);
            }
            at += 2;
        } else {
            at = options.take(c.args, at)?.ok_or(Error::Syntax)?;
        }
    }
    let SetOptions { condition, ttl } = options;
    if comparison.is_some() && condition != Condition::Always {
        return Err(Error::Syntax);
    }
    let expiry = ttl.expiry(c.db.now(), "set")?;
    let applies = if get || comparison.is_some() {
        let value = c.db.string(key)?;
        if get {
            write_old_string(&mut c.reply, value, c.meter)?;
        }
        comparison
            .map_or(Ok(condition.holds(|| value.is_some())), |comparison| comparison.holds(value, c.meter))?
    } else {
        condition.holds(|| c.db.kind(key).is_some())
    };
    if applies {
        put(c, key, value, expiry);
    }
    match (get, applies) {
        (true, _) => {}
        (false, true) => c.reply.ok(),
        (false, false) => c.reply.null(),
    }
    Ok(())
}

/// Stores the string at `key` and emits the keyspace events.
pub(super) fn put(c: &mut Context<'_>, key: &[u8], value: &[u8], expiry: Expiry) {
    let before = c.overwritten_kind(key);
    c.db.put_string(key, value, expiry);
    c.notify_overwrite(key, before);
    c.db.notify(EventClass::String, "set", key);
    if matches!(expiry, Expiry::At(_)) {
        c.db.notify(EventClass::Generic, "expire", key);
    }
}

fn getset(c: &mut Context<'_>) -> Result<(), Error> {
    let value = c.db.string(c.args[1])?;
    write_old_string(&mut c.reply, value, c.meter)?;
    put(c, c.args[1], c.args[2], Expiry::Clear);
    Ok(())
}

fn getdel(c: &mut Context<'_>) -> Result<(), Error> {
    let value = c.db.string(c.args[1])?;
    write_old_string(&mut c.reply, value, c.meter)?;
    if value.is_some() {
        c.db.remove(c.args[1]);
        c.db.notify(EventClass::Generic, "del", c.args[1]);
    }
    Ok(())
}

fn getex(c: &mut Context<'_>) -> Result<(), Error> {
    let key = c.args[1];
    let mut ttl = TtlOption::Unspecified;
    let mut at = 2;
    while let Some(&arg) = c.args.get(at) {
        if is(arg, "persist") {
            ttl.replace(TtlOption::Persist)?;
            at += 1;
        } else {
            at = ttl.take(c.args, at)?.ok_or(Error::Syntax)?;
        }
    }
    let Some(value) = c.db.string(key)? else {
        c.reply.null();
        return Ok(());
    };
    let until = ttl.at(c.db.now(), "getex")?;
    write_old_string(&mut c.reply, Some(value), c.meter)?;
    let is_volatile = matches!(c.db.expires_at(key), Some(Some(_)));
    match until {
        Some(until) => set_and_notify(c, key, until),
        None if ttl == TtlOption::Persist && is_volatile => {
            c.db.set_expiry(key, None);
            c.db.notify(EventClass::Generic, "persist", key);
        }
        None => {}
    }
    Ok(())
}

fn setnx(c: &mut Context<'_>) -> Result<(), Error> {
    let free = c.db.kind(c.args[1]).is_none();
    if free {
        put(c, c.args[1], c.args[2], Expiry::Clear);
    }
    c.reply.integer(i64::from(free));
    Ok(())
}

fn setex(c: &mut Context<'_>) -> Result<(), Error> {
    set_for(c, Unit::Seconds, "setex")
}

fn psetex(c: &mut Context<'_>) -> Result<(), Error> {
    set_for(c, Unit::Millis, "psetex")
}

fn set_for(c: &mut Context<'_>, unit: Unit, command: &'static str) -> Result<(), Error> {
    let until = parse_ttl(c.args[2], unit, c.db.now(), command)?;
    put(c, c.args[1], c.args[3], Expiry::At(until));
    c.reply.ok();
    Ok(())
}

fn mget(c: &mut Context<'_>) -> Result<(), Error> {
    // MGET treats a key of another type as missing.
    let values: SmallVec<_, 16> = c.args[1..].iter().map(|key| c.db.string(key).unwrap_or(None)).collect();
    c.reply.reserve_strings(values.len(), values.iter().flatten().map(|value| value.len()).sum());
    c.reply.array(values.len());
    values.iter().for_each(|value| write_string(&mut c.reply, *value));
    Ok(())
}

fn mset(c: &mut Context<'_>) -> Result<(), Error> {
    for [key, value] in pairs(c.args, "mset")? {
        put(c, key, value, Expiry::Clear);
    }
    c.reply.ok();
    Ok(())
}

fn msetnx(c: &mut Context<'_>) -> Result<(), Error> {
    let pairs = pairs(c.args, "msetnx")?;
    let free = pairs.iter().all(|[key, _]| c.db.kind(key).is_none());
    if free {
        for [key, value] in pairs {
            put(c, key, value, Expiry::Clear);
        }
    }
    c.reply.integer(i64::from(free));
    Ok(())
}

/// The arguments after the name, as key-value pairs.
fn pairs<'a, 'w>(args: &'a [&'w [u8]], command: &'static str) -> Result<&'a [[&'w [u8]; 2]], Error> {
    match args[1..].as_chunks::<2>() {
        (pairs, []) => Ok(pairs),
        _ => Err(Error::Arity(command)),
    }
}

fn append(c: &mut Context<'_>) -> Result<(), Error> {
    let (key, more) = (c.args[1], c.args[2]);
    let length = match c.db.string(key)? {
        Some(value) => {
            let before = value.len();
            check_length(before, more.len())?;
            charge_rewrite(c, key)?;
            c.db.splice_string(key, before, more)?
        }
        None => {
            c.db.put_string(key, more, Expiry::Clear);
            more.len()
        }
    };
    c.db.notify(EventClass::String, "append", key);
    c.reply.count(length as u64);
    Ok(())
}

fn strlen(c: &mut Context<'_>) -> Result<(), Error> {
    let length = c.db.string(c.args[1])?.map_or(0, StringRef::len);
    c.reply.count(length as u64);
    Ok(())
}

fn getrange(c: &mut Context<'_>) -> Result<(), Error> {
    let (start, end) = (integer(c.args[2])?, integer(c.args[3])?);
    let value = c.db.string(c.args[1])?.unwrap_or_default();
    let range = range(value.len(), start, end);
    c.reply.bulk_of_pieces(range.len(), value.pieces(range));
    Ok(())
}

/// The offsets `start..=end` in a string of this length. Negative offsets count from the end.
fn range(length: usize, start: i64, end: i64) -> Range<usize> {
    if start < 0 && end < 0 && start > end {
        return 0..0;
    }
    let length = length as i64;
    let from_front = |at: i64| if at < 0 { at.saturating_add(length).max(0) } else { at };
    let (start, end) = (from_front(start), from_front(end).min(length - 1));
    if start > end { 0..0 } else { start as usize..end as usize + 1 }
}

fn setrange(c: &mut Context<'_>) -> Result<(), Error> {
    let (key, part) = (c.args[1], c.args[3]);
    let offset = integer(c.args[2])?;
    let offset = usize::try_from(offset).map_err(|_| Error::OffsetOutOfRange)?;
    let before = c.db.string(key)?.map_or(0, StringRef::len);
    let length = if part.is_empty() {
        before
    } else {
        check_length(offset, part.len())?;
        c.meter.charge_growth(offset.saturating_sub(before))?;
        charge_rewrite(c, key)?;
        let length = c.db.splice_string(key, offset, part)?;
        c.db.notify(EventClass::String, "setrange", key);
        length
    };
    c.reply.count(length as u64);
    Ok(())
}

/// Rejects a total length above `STRING_BYTES_MAX`.
pub(crate) fn check_length(before: usize, more: usize) -> Result<(), Error> {
    match before.checked_add(more) {
        Some(length) if length <= STRING_BYTES_MAX => Ok(()),
        _ => Err(Error::StringTooLong),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn no_string_grows_beyond_the_limit() {
        assert_eq!(check_length(STRING_BYTES_MAX, 0), Ok(()));
        assert_eq!(check_length(STRING_BYTES_MAX - 1, 1), Ok(()));
        assert_eq!(check_length(STRING_BYTES_MAX, 1), Err(Error::StringTooLong));
        assert_eq!(check_length(usize::MAX, 1), Err(Error::StringTooLong));
    }

    proptest! {
        #[test]
        fn a_range_is_a_part_of_the_value(value in proptest::collection::vec(any::<u8>(), 0..20), start in -30i64..30, end in -30i64..30) {
            let part = &value[range(value.len(), start, end)];
            let place = |at: i64| if at < 0 { (at + value.len() as i64).max(0) } else { at };
            let expected: Vec<u8> = if start < 0 && end < 0 && start > end {
                Vec::new()
            } else {
                value.iter().enumerate().filter(|(at, _)| (place(start)..=place(end)).contains(&(*at as i64))).map(|(_, byte)| *byte).collect()
            };
            prop_assert_eq!(part, expected.as_slice());
        }
    }
}
