//! Hash field expiry, as in Redis 7.4 and 8.0.
//!
//! As for keys, the database only sees absolute times. A time that isn't in the future deletes the field
//! immediately.

use crate::args::{integer, is};
use crate::error::Error;
use crate::execute::Context;
use crate::families::expiry::Unit;
use crate::families::hashes::hash;
use crate::spec::{self, Flags as F, Spec};
use base::UnixMillis;
use base::database::Expiry;

const fn setter(id: u16, name: &'static str) -> Spec {
    hash(id, name, -6).flags(&[F::WRITE, F::DENYOOM, F::FAST]).keys_at(spec::KEY_UPDATED)
}

const fn getter(id: u16, name: &'static str) -> Spec {
    hash(id, name, -5).flags(&[F::READONLY, F::FAST]).keys_at(spec::KEY_READ)
}

const N: &str = "O(N) for N fields";

/// This family's entries in the command table.
pub(crate) const SPECS: &[Spec] = &[
    setter(592, "hexpire")
        .docs("7.4.0", N, "Sets the time to live of fields, in seconds.")
        .handler(|c| expire(c, Unit::Seconds, TimeBase::Now, "hexpire")),
    setter(593, "hpexpire")
        .docs("7.4.0", N, "Sets the time to live of fields, in milliseconds.")
        .handler(|c| expire(c, Unit::Millis, TimeBase::Now, "hpexpire")),
    setter(594, "hexpireat")
        .docs("7.4.0", N, "Makes fields expire at a Unix time in seconds.")
        .handler(|c| expire(c, Unit::Seconds, TimeBase::Epoch, "hexpireat")),
    setter(595, "hpexpireat")
        .docs("7.4.0", N, "Makes fields expire at a Unix time in milliseconds.")
        .handler(|c| expire(c, Unit::Millis, TimeBase::Epoch, "hpexpireat")),
    hash(596, "hpersist", -5)
        .flags(&[F::WRITE, F::FAST])
        .keys_at(spec::KEY_UPDATED)
        .docs("7.4.0", N, "Removes the time to live of fields.")
        .handler(hpersist),
    getter(597, "httl")
        .docs("7.4.0", N, "Returns how many seconds fields have left.")
        .tips(&["nondeterministic_output"])
        .handler(|c| get_ttl(c, Unit::Seconds, TimeBase::Now)),
    getter(598, "hpttl")
        .docs("7.4.0", N, "Returns how many milliseconds fields have left.")
        .tips(&["nondeterministic_output"])
        .handler(|c| get_ttl(c, Unit::Millis, TimeBase::Now)),
    getter(599, "hexpiretime")
        .docs("7.4.0", N, "Returns the Unix times in seconds at which fields expire.")
        .handler(|c| get_ttl(c, Unit::Seconds, TimeBase::Epoch)),
    getter(600, "hpexpiretime")
        .docs("7.4.0", N, "Returns the Unix times in milliseconds at which fields expire.")
        .handler(|c| get_ttl(c, Unit::Millis, TimeBase::Epoch)),
    hash(601, "hgetdel", -5)
        .flags(&[F::WRITE, F::FAST])
        .keys_at(spec::KEY_READ_AND_REMOVED)
        .docs("8.0.0", N, "Returns the values of fields, and deletes the fields.")
        .handler(hgetdel),
    hash(602, "hgetex", -5)
        .flags(&[F::WRITE, F::FAST])
        .keys_at(spec::KEY_READ_AND_CHANGED)
        .docs("8.0.0", N, "Returns the values of fields, and changes their time to live.")
        .handler(hgetex),
    setter(603, "hsetex").docs("8.0.0", N, "Sets fields of a hash, with a time to live.").handler(hsetex),
];

/// Whether a time is relative to now or a Unix time.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TimeBase {
    Now,
    Epoch,
}

/// The latest expiry time of a field. As in Redis, it leaves two of the encoding's bits free.
const EXPIRY_MS_MAX: u64 = (1 << 46) - 1;

/// Parses a time argument to an absolute time. It may be in the past, but not negative.
fn parse_expiry(
    arg: &[u8],
    unit: Unit,
    from: TimeBase,
    now: UnixMillis,
    command: &'static str,
) -> Result<UnixMillis, Error> {
    let value =
        u64::try_from(integer(arg)?).map_err(|_| Error::Other("ERR invalid expire time, must be >= 0"))?;
    let base = if from == TimeBase::Now { now.0 } else { 0 };
    value
        .checked_mul(if unit == Unit::Seconds { 1000 } else { 1 })
        .and_then(|millis| millis.checked_add(base))
        .filter(|end| *end <= EXPIRY_MS_MAX)
        .map(UnixMillis)
        .ok_or(Error::InvalidExpire(command))
}

const NO_POSITIVE_COUNT: &str = "ERR Number of fields must be a positive integer";

/// Parses `FIELDS count field…`, which must make up all of `args`.
fn fields<'a, 'b>(args: &'b [&'a [u8]], no_count: &'static str) -> Result<&'b [&'a [u8]], Error> {
    let (count, fields) = match args {
        [arg, count, fields @ ..] if is(arg, "fields") => (count, fields),
        _ => {
            return Err(Error::Other(
                "ERR Mandatory argument FIELDS is missing or not at the right position",
            ));
        }
    };
    let count = integer(count).ok().filter(|count| *count > 0).ok_or(Error::Other(no_count))?;
    if usize::try_from(count) != Ok(fields.len()) {
        return Err(Error::Other("ERR The `numfields` parameter must match the number of arguments"));
    }
    Ok(fields)
}

/// The conditions of HEXPIRE.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Condition {
    Always,
    /// NX: only if the field has no TTL.
    None,
    /// XX: only if the field has a TTL.
    Some,
    /// GT: only if the new expiry is later.
    Longer,
    /// LT: only if the new expiry is earlier.
    Shorter,
}

impl Condition {
    /// Consumes a condition from the front of `args`, if there is one.
    fn take<'a, 'b>(args: &'b [&'a [u8]]) -> (Self, &'b [&'a [u8]]) {
        let condition = match args.first() {
            Some(arg) if is(arg, "nx") => Condition::None,
            Some(arg) if is(arg, "xx") => Condition::Some,
            Some(arg) if is(arg, "gt") => Condition::Longer,
            Some(arg) if is(arg, "lt") => Condition::Shorter,
            _ => return (Condition::Always, args),
        };
        (condition, &args[1..])
    }

    /// True if the expiry may change from `before` to `after`. A missing TTL counts as an infinite TTL.
    fn allows(self, before: Option<UnixMillis>, after: UnixMillis) -> bool {
        match self {
            Condition::Always => true,
            Condition::None => before.is_none(),
            Condition::Some => before.is_some(),
            Condition::Longer => before.is_some_and(|before| after > before),
            Condition::Shorter => before.is_none_or(|before| after < before),
        }
    }
}

const NO_FIELD: i64 = -2;
const NO_TTL: i64 = -1;

fn expire(c: &mut Context<'_>, unit: Unit, from: TimeBase, command: &'static str) -> Result<(), Error> {
    let key = c.args[1];
    let now = c.db.now();
    c.db.hash(key)?;
    let until = parse_expiry(c.args[2], unit, from, now, command)?;
    let (condition, rest) = Condition::take(&c.args[3..]);
    let fields = fields(rest, "ERR Parameter `numFields` should be greater than 0")?;
    if until > now {
        charge_values(c, fields)?;
    }
    c.reply.array(fields.len());
    let (mut changed, is_past) = (Vec::new(), until <= now);
    for field in fields {
        let before = c.db.hash(key)?.and_then(|hash| hash.expires_at(field, now));
        let reply = match before {
            None => NO_FIELD,
            Some(before) if !condition.allows(before, until) => 0,
            Some(_) => {
                c.db.hash_set_expiry(key, field, Some(until))?;
                changed.push(*field);
                if is_past { 2 } else { 1 }
            }
        };
        c.reply.integer(reply);
    }
    notify(c, if is_past { "hdel" } else { "hexpire" }, changed);
    Ok(())
}

/// Emits the keyspace event if any field has changed, and `del` if their removal has emptied the key.
fn notify(c: &mut Context<'_>, event: &'static str, changed: Vec<&[u8]>) {
    if !changed.is_empty() {
        c.notify_hash(event, changed);
        if event == "hdel" {
            c.notify_if_emptied(c.args[1]);
        }
    }
}

fn hpersist(c: &mut Context<'_>) -> Result<(), Error> {
    let key = c.args[1];
    let now = c.db.now();
    c.db.hash(key)?;
    let fields = fields(&c.args[2..], NO_POSITIVE_COUNT)?;
    charge_values(c, fields)?;
    c.reply.array(fields.len());
    let mut changed = Vec::new();
    for field in fields {
        let before = c.db.hash(key)?.and_then(|hash| hash.expires_at(field, now));
        let reply = match before {
            None => NO_FIELD,
            Some(None) => NO_TTL,
            Some(Some(_)) => {
                changed.push(*field);
                c.db.hash_set_expiry(key, field, None)?;
                1
            }
        };
        c.reply.integer(reply);
    }
    notify(c, "hpersist", changed);
    Ok(())
}

fn get_ttl(c: &mut Context<'_>, unit: Unit, from: TimeBase) -> Result<(), Error> {
    let now = c.db.now();
    let hash = c.db.hash(c.args[1])?;
    let fields = fields(&c.args[2..], NO_POSITIVE_COUNT)?;
    c.reply.array(fields.len());
    for field in fields {
        c.reply.integer(match hash.and_then(|hash| hash.expires_at(field, now)) {
            None => NO_FIELD,
            Some(None) => NO_TTL,
            Some(Some(at)) => {
                let millis = if from == TimeBase::Now { now.until(at) } else { at.0 };
                // Where TTL rounds to the nearest second, HTTL rounds up.
                let units = if unit == Unit::Millis { millis } else { millis.div_ceil(1000) };
                i64::try_from(units).unwrap_or(i64::MAX)
            }
        });
    }
    Ok(())
}

fn hgetdel(c: &mut Context<'_>) -> Result<(), Error> {
    let key = c.args[1];
    c.db.hash(key)?;
    let fields = fields(&c.args[2..], NO_POSITIVE_COUNT)?;
    let now = c.db.now();
    charge_values(c, fields)?;
    c.reply.array(fields.len());
    let mut removed = Vec::new();
    for field in fields {
        // Remove the fields one by one, so that a repeated field returns its value only once.
        c.reply.bulk_or_null(c.db.hash(key)?.and_then(|hash| hash.get(field, now)));
        if c.db.hash_remove(key, &[field])? > 0 {
            removed.push(*field);
        }
    }
    notify(c, "hdel", removed);
    Ok(())
}

/// Charges the values of these fields to the request's memory allowance. A write returns the values, or
/// copies them to change their expiry times.
fn charge_values(c: &Context<'_>, fields: &[&[u8]]) -> Result<(), Error> {
    let Some(hash) = c.db.hash(c.args[1])?.filter(|_| c.meter.is_on()) else { return Ok(()) };
    let values = fields.iter().filter_map(|field| hash.get(field, c.db.now()));
    Ok(c.meter.charge_work(values.map(<[u8]>::len).sum())?)
}

/// The TTL option of HGETEX and HSETEX.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TtlOption {
    /// No option was given.
    Unspecified,
    /// KEEPTTL, of HSETEX.
    Keep,
    /// PERSIST, of HGETEX.
    Persist,
    /// EX, PX, EXAT, PXAT.
    Until(UnixMillis),
}

/// The unit and base of the time that follows `arg`, if `arg` is EX, PX, EXAT or PXAT.
fn time_option(arg: &[u8]) -> Option<(Unit, TimeBase)> {
    let options = [
        ("ex", Unit::Seconds, TimeBase::Now),
        ("px", Unit::Millis, TimeBase::Now),
        ("exat", Unit::Seconds, TimeBase::Epoch),
        ("pxat", Unit::Millis, TimeBase::Epoch),
    ];
    options.into_iter().find(|(name, ..)| is(arg, name)).map(|(_, unit, from)| (unit, from))
}

fn hgetex(c: &mut Context<'_>) -> Result<(), Error> {
    let key = c.args[1];
    let now = c.db.now();
    c.db.hash(key)?;
    let (ttl, rest) = match time_option(c.args[2]) {
        Some((unit, from)) => {
            (TtlOption::Until(parse_expiry(c.args[3], unit, from, now, "hgetex")?), &c.args[4..])
        }
        None if is(c.args[2], "persist") => (TtlOption::Persist, &c.args[3..]),
        None => (TtlOption::Unspecified, &c.args[2..]),
    };
    let fields = fields(rest, NO_POSITIVE_COUNT)?;
    let until = match ttl {
        TtlOption::Until(until) => Some(until),
        _ => None,
    };
    charge_values(c, fields)?;
    c.reply.array(fields.len());
    let mut changed = Vec::new();
    for field in fields {
        let hash = c.db.hash(key)?;
        c.reply.bulk_or_null(hash.and_then(|hash| hash.get(field, now)));
        let before = hash.and_then(|hash| hash.expires_at(field, now));
        let (Some(before), true) = (before, matches!(ttl, TtlOption::Until(_) | TtlOption::Persist)) else {
            continue;
        };
        if before != until {
            c.db.hash_set_expiry(key, field, until)?;
            changed.push(*field);
        }
    }
    notify(c, until.map_or("hpersist", |until| if until <= now { "hdel" } else { "hexpire" }), changed);
    Ok(())
}

/// The options of HSETEX.
struct SetOptions<'b, 'a> {
    ttl: TtlOption,
    /// `Some(true)` for FXX (all fields must exist), `Some(false)` for FNX (none may).
    condition: Option<bool>,
    pairs: &'b [[&'a [u8]; 2]],
}

fn set_options<'b, 'a>(args: &'b [&'a [u8]], now: UnixMillis) -> Result<SetOptions<'b, 'a>, Error> {
    let mut options = SetOptions { ttl: TtlOption::Unspecified, condition: None, pairs: &[] };
    let mut rest = args;
    while let [arg, tail @ ..] = rest {
        rest = tail;
        if is(arg, "fields") {
            let [count, pairs @ ..] = tail else { break };
            if pairs.len() < 2 {
                break;
            }
            let count = integer(count).ok().and_then(|count| i32::try_from(count).ok());
            let count =
                count.filter(|count| *count > 0).ok_or(Error::Other("ERR invalid number of fields"))?;
            let (pairs, odd) = pairs.as_chunks::<2>();
            if !odd.is_empty() || pairs.len() != count as usize {
                break;
            }
            options.pairs = pairs;
            return Ok(options);
        }
        let time = time_option(arg);
        if time.is_some() || is(arg, "keepttl") {
            if options.ttl != TtlOption::Unspecified {
                return Err(Error::Other(
                    "ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified",
                ));
            }
            options.ttl = match time {
                None => TtlOption::Keep,
                Some((unit, from)) => {
                    let value = tail.first().ok_or(Error::Other("ERR missing expire time"))?;
                    rest = &tail[1..];
                    TtlOption::Until(parse_expiry(value, unit, from, now, "hsetex")?)
                }
            };
        } else if is(arg, "fxx") || is(arg, "fnx") {
            if options.condition.is_some() {
                return Err(Error::Other("ERR Only one of FXX or FNX arguments can be specified"));
            }
            options.condition = Some(is(arg, "fxx"));
        } else {
            let shown = String::from_utf8_lossy(arg);
            return Err(Error::Quoting(format!("ERR unknown argument: {shown}").into()));
        }
    }
    Err(Error::Arity("hsetex"))
}

fn hsetex(c: &mut Context<'_>) -> Result<(), Error> {
    let key = c.args[1];
    let now = c.db.now();
    let options = set_options(&c.args[2..], now)?;
    let hash = c.db.hash(key)?;
    let exists = |field| hash.is_some_and(|hash| hash.get(field, now).is_some());
    let applies =
        options.condition.is_none_or(|must| options.pairs.iter().all(|[field, _]| exists(field) == must));
    if applies {
        let pairs: Vec<_> = options.pairs.iter().map(|[field, value]| (*field, *value)).collect();
        let expiry = match options.ttl {
            TtlOption::Until(until) => Expiry::At(until),
            TtlOption::Keep => Expiry::Keep,
            TtlOption::Unspecified | TtlOption::Persist => Expiry::Clear,
        };
        c.db.hash_set(key, &pairs, expiry)?;
        let fields = || pairs.iter().map(|(field, _)| *field);
        c.notify_hash("hset", fields());
        if let TtlOption::Until(until) = options.ttl {
            notify(c, if until <= now { "hdel" } else { "hexpire" }, fields().collect());
        }
    }
    c.reply.integer(i64::from(applies));
    Ok(())
}
