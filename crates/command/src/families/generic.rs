//! Commands on keys of any type: DEL, EXISTS, RENAME, COPY, MOVE, DUMP, RESTORE, OBJECT and others.

use crate::Dialect;
use crate::args::{database_index, integer, is};
use crate::charges::{charge_rewrite, charge_value, value_bytes};
use crate::error::Error;
use crate::execute::Context;
use crate::spec::{self, Categories, Flags as F, Group, KeyFlags as K, KeySpec, Scope, Spec};
use base::database::{EventClass, Expiry, KeyUsage};
use base::{DatabaseIndex, UnixMillis};

const MULTI_SHARD_SUM: &[&str] = &["request_policy:multi_shard", "response_policy:agg_sum"];

const fn generic(id: u16, name: &'static str, arity: i32) -> Spec {
    Spec::new(id, name, arity, Group::Generic, Scope::Keys).category(Categories::KEYSPACE)
}

/// Every argument is a key.
const fn all_keys(flags: &[K]) -> KeySpec {
    spec::at(1, -1, 1, flags)
}

const SECOND_KEY_INSPECTED: &[KeySpec] = &[spec::at(2, 0, 1, &[K::RO])];

const fn object(id: u16, name: &'static str) -> Spec {
    generic(id, name, 3)
        .flags(&[F::READONLY])
        .keys_at(SECOND_KEY_INSPECTED)
        .tips(&["nondeterministic_output"])
}

/// This family's entries in the command table. The whole-database commands are in `scatter`.
pub(crate) const SPECS: &[Spec] = &[
    generic(64, "del", -2)
        .flags(&[F::WRITE])
        .keys_at(&[all_keys(&[K::RM, K::DELETE])])
        .docs("1.0.0", "O(N) for N keys and their elements", "Deletes keys.")
        .tips(MULTI_SHARD_SUM)
        .handler(del),
    generic(65, "unlink", -2)
        .flags(&[F::WRITE, F::FAST])
        .keys_at(&[all_keys(&[K::RM, K::DELETE])])
        .docs("4.0.0", "O(N) for N keys", "Deletes keys.")
        .tips(MULTI_SHARD_SUM)
        .handler(del),
    generic(66, "exists", -2)
        .flags(&[F::READONLY, F::FAST])
        .keys_at(&[all_keys(&[K::RO])])
        .docs("1.0.0", "O(N) for N keys", "Counts the given keys that exist.")
        .tips(MULTI_SHARD_SUM)
        .handler(exists),
    generic(67, "type", 2)
        .flags(&[F::READONLY, F::FAST])
        .keys_at(spec::KEY_INSPECTED)
        .docs("1.0.0", "O(1)", "Returns the type of a key's value.")
        .handler(kind),
    generic(68, "rename", 3)
        .flags(&[F::WRITE])
        .keys_at(&[spec::at(1, 0, 1, &[K::RW, K::ACCESS, K::DELETE]), spec::at(2, 0, 1, &[K::OW, K::UPDATE])])
        .docs("1.0.0", "O(1)", "Renames a key, replacing the destination.")
        .handler(rename),
    generic(69, "renamenx", 3)
        .flags(&[F::WRITE, F::FAST])
        .keys_at(&[spec::at(1, 0, 1, &[K::RW, K::ACCESS, K::DELETE]), spec::at(2, 0, 1, &[K::OW, K::INSERT])])
        .docs("1.0.0", "O(1)", "Renames a key, unless the destination exists.")
        .handler(renamenx),
    generic(70, "copy", -3)
        .flags(&[F::WRITE, F::DENYOOM])
        .keys_at(&[spec::at(1, 0, 1, &[K::RO, K::ACCESS]), spec::at(2, 0, 1, &[K::OW, K::UPDATE])])
        .docs("6.2.0", "O(N) for a value of size N", "Copies a value to another key or database.")
        .handler(copy),
    generic(71, "move", 3)
        .flags(&[F::WRITE, F::FAST])
        .keys_at(spec::KEY_READ_AND_CHANGED)
        .docs("1.0.0", "O(1)", "Moves a key to another database, unless it exists there.")
        .handler(move_key),
    generic(72, "touch", -2)
        .flags(&[F::READONLY, F::FAST])
        .keys_at(&[all_keys(&[K::RO])])
        .docs("3.2.1", "O(N) for N keys", "Marks keys as used, and counts those that exist.")
        .tips(MULTI_SHARD_SUM)
        .handler(touch),
    generic(73, "dump", 2)
        .flags(&[F::READONLY])
        .keys_at(spec::KEY_READ)
        .docs("2.6.0", "O(N) for a value of size N", "Returns a value in a form that RESTORE takes.")
        .tips(&["nondeterministic_output"])
        .handler(dump),
    generic(74, "restore", -4)
        .flags(&[F::WRITE, F::DENYOOM])
        .keys_at(spec::KEY_REPLACED)
        .category(Categories::DANGEROUS)
        .docs("2.6.0", "O(N) for a value of size N", "Creates a key from the output of DUMP.")
        .handler(restore),
    generic(865, "restore-asking", -4)
        .flags(&[F::WRITE, F::DENYOOM, F::ASKING])
        .keys_at(spec::KEY_REPLACED)
        .category(Categories::DANGEROUS)
        .docs("3.0.0", "O(N) for a value of size N", "RESTORE, as servers of a cluster send it.")
        .handler(restore),
    Spec::new(75, "object", -2, Group::Generic, Scope::Node)
        .docs("2.2.3", "Depends on the subcommand.", "Inspects a key's metadata.")
        .with_subcommands(&[
            object(76, "object|encoding")
                .docs("2.2.3", "O(1)", "Returns the name of a value's encoding.")
                .handler(object_encoding),
            object(77, "object|idletime")
                .docs("2.2.3", "O(1)", "Returns the seconds since a key was last used.")
                .handler(object_idletime),
            object(78, "object|refcount")
                .docs("2.2.3", "O(1)", "Returns how many keys share the value: always one.")
                .handler(object_refcount),
            object(79, "object|freq")
                .docs("4.0.0", "O(1)", "Returns a key's access frequency, under an LFU policy.")
                .handler(object_freq),
            object(81, "object|revision")
                .docs("7.2.0", "O(1)", "Returns the shard revision of a key's last change: it only grows.")
                .handler(object_revision),
            Spec::new(80, "object|help", 2, Group::Generic, Scope::Node)
                .category(Categories::KEYSPACE)
                .flags(&[F::LOADING, F::STALE])
                .docs("6.2.0", "O(1)", "Explains the subcommands."),
        ]),
];

fn del(c: &mut Context<'_>) -> Result<(), Error> {
    let mut removed = 0;
    for key in &c.args[1..] {
        if c.db.remove(key) {
            c.db.notify(EventClass::Generic, "del", key);
            removed += 1;
        }
    }
    c.reply.integer(removed);
    Ok(())
}

fn exists(c: &mut Context<'_>) -> Result<(), Error> {
    let count = c.args[1..].iter().filter(|key| c.db.kind(key).is_some()).count();
    c.reply.count(count as u64);
    Ok(())
}

fn kind(c: &mut Context<'_>) -> Result<(), Error> {
    c.reply.simple(c.db.kind(c.args[1]).map_or("none", |kind| kind.name()));
    Ok(())
}

fn rename(c: &mut Context<'_>) -> Result<(), Error> {
    let (from, to) = (c.args[1], c.args[2]);
    if c.db.kind(from).is_none() {
        return Err(Error::NoSuchKey);
    }
    if from != to {
        rename_and_notify(c, from, to)?;
    }
    c.reply.ok();
    Ok(())
}

fn renamenx(c: &mut Context<'_>) -> Result<(), Error> {
    let (from, to) = (c.args[1], c.args[2]);
    if c.db.kind(from).is_none() {
        return Err(Error::NoSuchKey);
    }
    let free = c.db.kind(to).is_none();
    if free {
        rename_and_notify(c, from, to)?;
    }
    c.reply.integer(i64::from(free));
    Ok(())
}

fn rename_and_notify(c: &mut Context<'_>, from: &[u8], to: &[u8]) -> Result<(), Error> {
    // RENAME is allowed when memory is full, so only the request's allowance limits growth by longer names.
    c.meter.charge_growth(to.len().saturating_sub(from.len()))?;
    charge_rewrite(c, from)?;
    let before = c.overwritten_kind(to);
    c.db.rename(from, to);
    c.db.notify(EventClass::Generic, "rename_from", from);
    c.db.notify(EventClass::Generic, "rename_to", to);
    c.notify_overwrite(to, before);
    Ok(())
}

/// The options of COPY.
pub(crate) struct CopyOptions {
    /// DB: the destination database.
    pub(crate) database: Option<DatabaseIndex>,
    replace: bool,
}

/// Parses the options of COPY.
pub(crate) fn copy_options(args: &[&[u8]]) -> Result<CopyOptions, Error> {
    let mut options = CopyOptions { database: None, replace: false };
    let mut rest = &args[3..];
    loop {
        rest = match rest {
            [] => return Ok(options),
            [arg, tail @ ..] if is(arg, "replace") => {
                options.replace = true;
                tail
            }
            [arg, index, tail @ ..] if is(arg, "db") => {
                options.database = Some(database_index(index)?);
                tail
            }
            _ => return Err(Error::Syntax),
        };
    }
}

fn copy(c: &mut Context<'_>) -> Result<(), Error> {
    let (from, to) = (c.args[1], c.args[2]);
    let options = copy_options(c.args)?;
    let other_db = c.target.filter(|target| *target != c.database);
    if other_db.is_none() && from == to {
        return Err(Error::SameObject);
    }
    let taken = match other_db {
        Some(database) => c.db.exists_in(database, to),
        None => c.db.kind(to).is_some(),
    };
    let (into, before) =
        (other_db.unwrap_or(c.database), other_db.map_or_else(|| c.overwritten_kind(to), |_| None));
    // The whole value counts against the memory allowance: the copy shares the source's memory only until
    // either is changed or reloaded.
    if options.replace || !taken {
        charge_value(c, from)?;
    }
    let applies = (options.replace || !taken) && c.db.copy(from, into, to);
    if applies {
        c.db.notify_in(into, EventClass::Generic, "copy_to", to);
        c.notify_overwrite(to, before);
        if other_db.is_some() && taken && c.dialect.has_detailed_events() {
            c.db.notify_in(into, EventClass::Overwritten, "overwritten", to);
        }
    }
    c.reply.integer(i64::from(applies));
    Ok(())
}

fn move_key(c: &mut Context<'_>) -> Result<(), Error> {
    let key = c.args[1];
    let Some(database) = c.target.filter(|target| *target != c.database) else {
        return Err(Error::SameObject);
    };
    let applies = !c.db.exists_in(database, key) && c.db.copy(key, database, key);
    if applies {
        c.db.remove(key);
        c.db.notify(EventClass::Generic, "move_from", key);
        c.db.notify_in(database, EventClass::Generic, "move_to", key);
    }
    c.reply.integer(i64::from(applies));
    Ok(())
}

fn touch(c: &mut Context<'_>) -> Result<(), Error> {
    let mut count = 0;
    for key in &c.args[1..] {
        count += i64::from(c.db.touch(key));
    }
    c.reply.integer(count);
    Ok(())
}

fn dump(c: &mut Context<'_>) -> Result<(), Error> {
    if c.meter.is_on() {
        c.meter.within(|| Ok::<_, Error>(c.meter.charge_work(value_bytes(c.db, c.args[1])?)?))?;
    }
    c.reply.bulk_or_null(c.db.dump(c.args[1]).as_deref());
    Ok(())
}

/// The options of RESTORE.
#[derive(Default)]
struct RestoreOptions {
    replace: bool,
    absolute: bool,
    idle: Option<i64>,
    frequency: Option<i64>,
}

fn restore_options(args: &[&[u8]]) -> Result<RestoreOptions, Error> {
    let mut options = RestoreOptions::default();
    let mut rest = &args[4..];
    loop {
        rest = match rest {
            [] => return Ok(options),
            [arg, tail @ ..] if is(arg, "replace") => {
                options.replace = true;
                tail
            }
            [arg, tail @ ..] if is(arg, "absttl") => {
                options.absolute = true;
                tail
            }
            [arg, value, tail @ ..] if is(arg, "idletime") && options.frequency.is_none() => {
                let idle = integer(value)?;
                if idle < 0 {
                    return Err(Error::Other("ERR Invalid IDLETIME value, must be >= 0"));
                }
                options.idle = Some(idle);
                tail
            }
            [arg, value, tail @ ..] if is(arg, "freq") && options.idle.is_none() => {
                let frequency = integer(value)?;
                if !(0..=255).contains(&frequency) {
                    return Err(Error::Other("ERR Invalid FREQ value, must be >= 0 and <= 255"));
                }
                options.frequency = Some(frequency);
                tail
            }
            _ => return Err(Error::Syntax),
        };
    }
}

/// The first bytes of the dumps that older dialects refuse: a module's value, and a stream of Redis 8.8.
const NEW_DUMP_TYPES: [u8; 2] = [7, 27];

fn restore(c: &mut Context<'_>) -> Result<(), Error> {
    let (key, dump) = (c.args[1], c.args[3]);
    let options = restore_options(c.args)?;
    let taken = c.db.kind(key).is_some();
    if taken && !options.replace {
        return Err(Error::BusyKey);
    }
    let ttl = u64::try_from(integer(c.args[2])?)
        .map_err(|_| Error::Other("ERR Invalid TTL value, must be >= 0"))?;
    let now = c.db.now();
    let until = match (ttl, options.absolute) {
        (0, _) => None,
        (_, true) => Some(UnixMillis(ttl)),
        (_, false) => Some(now.plus(ttl)),
    };
    let expiry = match until {
        Some(at) if at > now => Expiry::At(at),
        _ => Expiry::Clear,
    };
    if c.meter.is_on() {
        c.meter.charge_work(value_bytes(c.db, key)?)?;
        c.db.charge_restore(dump, c.meter)?;
    }
    let overwritten = c.overwritten_kind(key);
    // Remove the old value first, and restore it if the payload turns out to be invalid.
    let before = if taken { c.db.dump(key).map(|dump| (dump, c.db.expires_at(key).flatten())) } else { None };
    c.db.remove(key);
    let is_too_new =
        !c.has(Dialect::Redis8Types) && dump.first().is_some_and(|kind| NEW_DUMP_TYPES.contains(kind));
    if is_too_new || c.db.restore(key, dump, expiry).is_err() {
        if let Some((dump, until)) = before {
            let restored = c.db.restore(key, &dump, until.map_or(Expiry::Clear, Expiry::At));
            base::invariant!("a dump can be restored", restored.is_ok());
        }
        return Err(Error::BadDump);
    }
    if until.is_some_and(|at| at <= now) {
        c.db.remove(key);
        if taken {
            c.db.notify(EventClass::Generic, "del", key);
        }
    } else {
        let idle_ms = options.idle.map(|seconds| (seconds as u64).saturating_mul(1000));
        c.db.set_usage(key, idle_ms, options.frequency.map(|frequency| frequency as u8));
        c.db.notify(EventClass::Generic, "restore", key);
        c.notify_overwrite(key, overwritten);
    }
    c.reply.ok();
    Ok(())
}

fn object_encoding(c: &mut Context<'_>) -> Result<(), Error> {
    c.reply.bulk_or_null(c.db.encoding(c.args[2]).map(str::as_bytes));
    Ok(())
}

fn object_idletime(c: &mut Context<'_>) -> Result<(), Error> {
    let Some(facts) = c.db.key_info(c.args[2]) else {
        c.reply.null();
        return Ok(());
    };
    match facts.usage {
        Some(KeyUsage { idle_ms, frequency: None }) => {
            c.reply.count(idle_ms / 1000);
            Ok(())
        }
        Some(KeyUsage { frequency: Some(_), .. }) => Err(Error::Other(
            "ERR An LFU maxmemory policy is selected, idle time not tracked. Please note that when switching between \
             policies at runtime LRU and LFU data will take some time to adjust.",
        )),
        None => Err(USAGE_UNAVAILABLE),
    }
}

/// The error for reading access statistics in a logged command. The statistics are local to each replica, but
/// a logged command must reply identically on all replicas.
const USAGE_UNAVAILABLE: Error = Error::Other(
    "ERR access statistics are kept per replica: run this command outside of a write transaction",
);

fn object_refcount(c: &mut Context<'_>) -> Result<(), Error> {
    match c.db.kind(c.args[2]) {
        Some(_) => c.reply.integer(1),
        None => c.reply.null(),
    }
    Ok(())
}

fn object_freq(c: &mut Context<'_>) -> Result<(), Error> {
    let Some(facts) = c.db.key_info(c.args[2]) else {
        c.reply.null();
        return Ok(());
    };
    match facts.usage {
        Some(KeyUsage { frequency: Some(frequency), .. }) => {
            c.reply.count(frequency.into());
            Ok(())
        }
        Some(KeyUsage { frequency: None, .. }) => Err(Error::Other(
            "ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please note that when \
             switching between policies at runtime LRU and LFU data will take some time to adjust.",
        )),
        None => Err(USAGE_UNAVAILABLE),
    }
}

/// OBJECT REVISION. Usable as a fencing token: a later lock holder gets a larger revision.
fn object_revision(c: &mut Context<'_>) -> Result<(), Error> {
    match c.db.key_info(c.args[2]).map(|facts| facts.revision.0) {
        None => c.reply.null(),
        Some(0) => {
            return Err(Error::Other(
                "ERR the revision isn't known yet inside a script or a transaction that computes across shards: use a MULTI whose commands touch only this key",
            ));
        }
        Some(revision) => c.reply.count(revision),
    }
    Ok(())
}
