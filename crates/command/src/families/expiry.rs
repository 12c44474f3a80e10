//! Key expiry: the EXPIRE and TTL families, and PERSIST.
//!
//! The database only sees absolute times. Relative times are added to the database's own time, which is the
//! same on every replica.

use crate::args::{integer, is};
use crate::error::Error;
use crate::execute::Context;
use crate::spec::{self, Categories, Flags as F, Group, Scope, Spec};
use base::UnixMillis;
use base::database::EventClass;

/// The unit of a time argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// Seconds.
    Seconds,
    /// Milliseconds.
    Millis,
}

const fn generic(id: u16, name: &'static str, arity: i32) -> Spec {
    Spec::new(id, name, arity, Group::Generic, Scope::Keys).category(Categories::KEYSPACE)
}

const fn setter(id: u16, name: &'static str) -> Spec {
    generic(id, name, -3).flags(&[F::WRITE, F::FAST]).keys_at(spec::KEY_UPDATED)
}

const fn getter(id: u16, name: &'static str) -> Spec {
    generic(id, name, 2).flags(&[F::READONLY, F::FAST]).keys_at(spec::KEY_READ)
}

/// This family's entries in the command table.
pub(crate) const SPECS: &[Spec] = &[
    setter(128, "expire")
        .docs("1.0.0", "O(1)", "Sets a key's time to live, in seconds.")
        .handler(|c| set(c, Unit::Seconds, TimeBase::Now, "expire")),
    setter(129, "pexpire")
        .docs("2.6.0", "O(1)", "Sets a key's time to live, in milliseconds.")
        .handler(|c| set(c, Unit::Millis, TimeBase::Now, "pexpire")),
    setter(130, "expireat")
        .docs("1.2.0", "O(1)", "Makes a key expire at a Unix time in seconds.")
        .handler(|c| set(c, Unit::Seconds, TimeBase::Epoch, "expireat")),
    setter(131, "pexpireat")
        .docs("2.6.0", "O(1)", "Makes a key expire at a Unix time in milliseconds.")
        .handler(|c| set(c, Unit::Millis, TimeBase::Epoch, "pexpireat")),
    getter(132, "ttl")
        .docs("1.0.0", "O(1)", "Returns how many seconds a key has left.")
        .tips(&["nondeterministic_output"])
        .handler(|c| get(c, Unit::Seconds, TimeBase::Now)),
    getter(133, "pttl")
        .docs("2.6.0", "O(1)", "Returns how many milliseconds a key has left.")
        .tips(&["nondeterministic_output"])
        .handler(|c| get(c, Unit::Millis, TimeBase::Now)),
    getter(134, "expiretime")
        .docs("7.0.0", "O(1)", "Returns the Unix time in seconds at which a key expires.")
        .handler(|c| get(c, Unit::Seconds, TimeBase::Epoch)),
    getter(135, "pexpiretime")
        .docs("7.0.0", "O(1)", "Returns the Unix time in milliseconds at which a key expires.")
        .handler(|c| get(c, Unit::Millis, TimeBase::Epoch)),
    generic(136, "persist", 2)
        .flags(&[F::WRITE, F::FAST])
        .keys_at(spec::KEY_UPDATED)
        .docs("2.2.0", "O(1)", "Removes a key's time to live.")
        .handler(persist),
];

/// Whether a time is relative to now or a Unix time.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TimeBase {
    Now,
    Epoch,
}

/// Parses a TTL and returns the absolute expiry time. The TTL must be positive, and the result must fit an
/// `i64`.
pub(crate) fn parse_ttl(
    value: &[u8],
    unit: Unit,
    now: UnixMillis,
    command: &'static str,
) -> Result<UnixMillis, Error> {
    let length = parse_timestamp(value, unit, command)?;
    let end = length.0.checked_add(now.0).filter(|end| *end <= i64::MAX as u64);
    end.map(UnixMillis).ok_or(Error::InvalidExpire(command))
}

/// Parses a Unix time, which must be positive and fit an `i64` in milliseconds.
pub(crate) fn parse_timestamp(value: &[u8], unit: Unit, command: &'static str) -> Result<UnixMillis, Error> {
    let value = integer(value)?;
    let millis = match unit {
        Unit::Seconds => value.checked_mul(1000),
        Unit::Millis => Some(value),
    };
    match millis {
        Some(millis) if millis > 0 => Ok(UnixMillis(millis as u64)),
        _ => Err(Error::InvalidExpire(command)),
    }
}

/// The conditions of EXPIRE.
#[derive(Clone, Copy, Default)]
struct Conditions {
    /// NX: only if the key has no TTL.
    nx: bool,
    /// XX: only if the key has a TTL.
    xx: bool,
    /// GT: only if the new expiry is later.
    gt: bool,
    /// LT: only if the new expiry is earlier.
    lt: bool,
}

impl Conditions {
    fn parse(args: &[&[u8]]) -> Result<Self, Error> {
        let mut all = Self::default();
        for arg in args {
            let condition = if is(arg, "nx") {
                &mut all.nx
            } else if is(arg, "xx") {
                &mut all.xx
            } else if is(arg, "gt") {
                &mut all.gt
            } else if is(arg, "lt") {
                &mut all.lt
            } else {
                let shown = String::from_utf8_lossy(arg);
                return Err(Error::UnsupportedOption(shown.into()));
            };
            *condition = true;
        }
        if all.nx && (all.xx || all.gt || all.lt) {
            return Err(Error::Other("ERR NX and XX, GT or LT options at the same time are not compatible"));
        }
        if all.gt && all.lt {
            return Err(Error::Other("ERR GT and LT options at the same time are not compatible"));
        }
        Ok(all)
    }

    /// True if the expiry may change from `before` to `after`. A missing TTL counts as an infinite TTL.
    fn allow(self, before: Option<UnixMillis>, after: i128) -> bool {
        let ends = before.map(|at| i128::from(at.0));
        !(self.nx && ends.is_some()
            || self.xx && ends.is_none()
            || self.gt && ends.is_none_or(|ends| after <= ends)
            || self.lt && ends.is_some_and(|ends| after >= ends))
    }
}

fn set(c: &mut Context<'_>, unit: Unit, from: TimeBase, command: &'static str) -> Result<(), Error> {
    let key = c.args[1];
    let conditions = Conditions::parse(&c.args[3..])?;
    let value = integer(c.args[2])?;
    let millis = match unit {
        Unit::Seconds => value.checked_mul(1000),
        Unit::Millis => Some(value),
    };
    let base = if from == TimeBase::Now { i64::try_from(c.db.now().0).unwrap_or(i64::MAX) } else { 0 };
    let until = millis.and_then(|millis| millis.checked_add(base)).ok_or(Error::InvalidExpire(command))?;
    let applies = match c.db.expires_at(key) {
        None => false,
        Some(before) => conditions.allow(before, i128::from(until)),
    };
    if applies {
        // A time before 1970 is in the past like any other.
        set_and_notify(c, key, UnixMillis(until.max(0) as u64));
    }
    c.reply.integer(i64::from(applies));
    Ok(())
}

/// Sets the expiry of an existing key and emits `expire`. A time in the past deletes the key and emits `del`.
pub(crate) fn set_and_notify(c: &mut Context<'_>, key: &[u8], until: UnixMillis) {
    c.db.set_expiry(key, Some(until));
    let event = if until > c.db.now() { "expire" } else { "del" };
    c.db.notify(EventClass::Generic, event, key);
}

fn get(c: &mut Context<'_>, unit: Unit, from: TimeBase) -> Result<(), Error> {
    let reply = match c.db.expires_at(c.args[1]) {
        None => -2,
        Some(None) => -1,
        Some(Some(at)) => {
            let millis = if from == TimeBase::Now { c.db.now().until(at) } else { at.0 };
            // Redis rounds to the nearest second.
            let units = if unit == Unit::Millis { millis } else { millis.saturating_add(500) / 1000 };
            i64::try_from(units).unwrap_or(i64::MAX)
        }
    };
    c.reply.integer(reply);
    Ok(())
}

fn persist(c: &mut Context<'_>) -> Result<(), Error> {
    let volatile = matches!(c.db.expires_at(c.args[1]), Some(Some(_)));
    if volatile {
        c.db.set_expiry(c.args[1], None);
        c.db.notify(EventClass::Generic, "persist", c.args[1]);
    }
    c.reply.integer(i64::from(volatile));
    Ok(())
}
