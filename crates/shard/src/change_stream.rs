//! Propagation: turns the operations of a shard's log into Redis commands that have the same effect on a
//! replica, whenever it executes them.
//!
//! A command is sent unchanged only if it is listed in `VERBATIM`. Some are rewritten with their result.
//! Any other, including any newly added to the command table, is sent as the values of its keys (RESTORE).
//! That is always correct, but costs the size of the values.

use crate::lock_set::DatabaseKey;
use crate::op::upload::UploadOp;
use crate::op::{BatchReader, Invocation, Op, Transaction, decode_op};
use crate::state_machine::{ApplyResult, StateMachine};
use crate::workspace::write_set::Mutation;
use base::database::{Database, SortedSets};
use base::{DatabaseId, UnixMillis};
use bytes::Bytes;
use catalog::state::databases::is_available;
use command::id;
use command::spec::{Group, KeyFlags};
use keyspace::{ChangedKey, Keyspace, View, rdb};
use resp::Frame;
use std::collections::BTreeSet;

pub mod applied;
mod documents;
pub mod fields;
mod mutations;
mod streams;

/// The name and arguments of one command.
pub type Argv = Vec<Bytes>;

/// The effect of one operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Propagation {
    /// The shard's part of the `flushed` databases was emptied; then `commands` reproduce the effect, as one
    /// transaction.
    Commands {
        /// The databases that were emptied.
        flushed: Vec<DatabaseId>,
        /// The commands, each with its database.
        commands: CommandList,
    },
    /// No commands can reproduce the effect, for the given reason.
    Lost(&'static str),
}

/// Commands, each with its database.
type CommandList = Vec<(DatabaseId, Argv)>;

/// The commands that replace one command.
struct Rewritten {
    commands: Vec<Argv>,
    /// Whether they were derived from the state after the whole transaction. If so, they are wrong if a later
    /// command of it writes the same keys.
    from_state: bool,
}

/// Commands that Redis 7.0 knows with all their options, and whose effect depends only on the current value,
/// not on time.
const VERBATIM: &[&str] = &[
    "append",
    "decr",
    "decrby",
    "del",
    "geoadd",
    "getset",
    "hmset",
    "hset",
    "incr",
    "incrby",
    "linsert",
    "lmove",
    "lpop",
    "lpush",
    "lpushx",
    "lrem",
    "lset",
    "ltrim",
    "mset",
    "msetnx",
    "persist",
    "pfadd",
    "pfmerge",
    "rename",
    "renamenx",
    "rpop",
    "rpoplpush",
    "rpush",
    "rpushx",
    "sadd",
    "sdiffstore",
    "setbit",
    "setnx",
    "setrange",
    "sinterstore",
    "smove",
    "srem",
    "sunionstore",
    "unlink",
    "xack",
    "xdel",
    "xgroup|create",
    "xgroup|createconsumer",
    "xgroup|delconsumer",
    "xgroup|destroy",
    "xgroup|setid",
    "zadd",
    "zincrby",
    "zpopmax",
    "zpopmin",
    "zrem",
    "zremrangebyrank",
    "zremrangebyscore",
];

/// Reads a batch in step with its application.
pub struct Propagator<'a> {
    batch: BatchReader<'a>,
    /// The length of the state machine's `ready_keys` before the current operation.
    ready_keys_seen: usize,
}

impl<'a> Propagator<'a> {
    /// Opens the batch that is about to be applied; `None` if its header is invalid.
    pub fn new(batch: &'a [u8]) -> Option<Self> {
        Some(Self { batch: BatchReader::new(batch).ok()?, ready_keys_seen: 0 })
    }

    /// The effect of the next operation, which was just applied.
    pub fn next(
        &mut self,
        machine: &mut StateMachine,
        changed: &[ChangedKey],
        outcome: &ApplyResult<'_>,
    ) -> Option<Propagation> {
        let (_, op) = self.batch.next().ok()??;
        let ready_keys = machine.ready_keys.get(self.ready_keys_seen..).unwrap_or_default().to_vec();
        self.ready_keys_seen = machine.ready_keys.len();
        if changed.is_empty() && ready_keys.is_empty() {
            return None;
        }
        if let Op::Upload(UploadOp::Execute(_)) = op {
            let uploaded = machine.uploads().last_executed()?;
            return Self::effect_of(
                &decode_op(&mut &uploaded[..]).ok()?,
                machine,
                changed,
                &ready_keys,
                outcome,
            );
        }
        Self::effect_of(&op, machine, changed, &ready_keys, outcome)
    }

    fn effect_of(
        op: &Op<'_>,
        machine: &mut StateMachine,
        changed: &[ChangedKey],
        ready_keys: &[DatabaseKey],
        outcome: &ApplyResult<'_>,
    ) -> Option<Propagation> {
        let now = machine.time;
        let keyspace = machine.keyspace_mut()?;
        let has_flushed = changed.contains(&ChangedKey::All);
        let is_changed = |key: &[u8]| changed.iter().any(|changed| changed.name() == Some(key));
        let keys: Vec<(DatabaseId, &[u8])> = match (op, outcome) {
            (Op::Command(invocation) | Op::Wakeup { invocation, .. }, ApplyResult::Done(reply)) => {
                return Some(propagate(keyspace, &[(invocation, reply)], &[], changed, now));
            }
            (Op::Transaction(transaction), ApplyResult::Done(outcome)) => {
                return Some(propagate_transaction(keyspace, transaction, outcome, changed, now));
            }
            (Op::Crdt(_), _) if has_flushed => {
                return Some(Propagation::Lost("another node has emptied an available database"));
            }
            // A change of the database list disconnects all replicas, so none knows this database any more.
            (Op::Drop(_), _) => return None,
            _ if has_flushed => return Some(Propagation::Lost("a database was emptied, shard by shard")),
            (Op::Expire(keys), _) => keys.iter().copied().filter(|(_, key)| is_changed(key)).collect(),
            (Op::Evict(keys), _) => {
                let gone = keys.iter().filter(|evicted| is_changed(evicted.key));
                gone.map(|evicted| (evicted.database, evicted.key)).collect()
            }
            (Op::Crdt(_), _) => {
                // The database of a key that another node has changed isn't known here, so the key is sent
                // for all of them.
                let ids = keyspace.known_ids().filter(|id| is_available(*id));
                ids.flat_map(|id| changed.iter().filter_map(move |key| Some((id, key.name()?)))).collect()
            }
            _ => ready_keys.iter().map(|(id, key)| (*id, &key[..])).collect(),
        };
        Some(by_value(keyspace, Vec::new(), keys, now))
    }
}

fn propagate_transaction(
    keyspace: &mut Keyspace,
    transaction: &Transaction<'_>,
    outcome: &[u8],
    changed: &[ChangedKey],
    now: UnixMillis,
) -> Propagation {
    // One status byte, then each reply with a length prefix.
    let mut rest = outcome.get(1..).unwrap_or_default();
    let mut commands = Vec::new();
    let any_expired = touched_expired(changed);
    for invocation in &transaction.commands {
        let Some((length, tail)) = rest.split_first_chunk::<4>() else { break };
        let Some((reply, tail)) = tail.split_at_checked(u32::from_le_bytes(*length) as usize) else {
            break;
        };
        rest = tail;
        // A command that failed may have removed an expired key.
        if invocation.spec.is_write() && (any_expired || reply.first() != Some(&b'-')) {
            commands.push((invocation, reply));
        }
    }
    let mutations = transaction.write_set.iter().flat_map(|mutations| mutations.mutations());
    propagate(keyspace, &commands, &mutations.collect::<Vec<_>>(), changed, now)
}

/// Whether an expired key was replaced or removed. A replica expires nothing by itself, so it would have
/// built on the old value.
fn touched_expired(changed: &[ChangedKey]) -> bool {
    changed.iter().any(|changed| matches!(changed, ChangedKey::AfterExpiry(_)))
}

/// The effect of commands, given with their replies, and then of the mutations of a script or a cross-shard
/// command.
fn propagate(
    keyspace: &mut Keyspace,
    commands: &[(&Invocation<'_>, &[u8])],
    mutations: &[Mutation<'_>],
    changed: &[ChangedKey],
    now: UnixMillis,
) -> Propagation {
    let fields_expire = keyspace.has_expiring_fields();
    let (mut keys, mut sent_as_state) = (BTreeSet::new(), BTreeSet::new());
    let (mut flushed, mut output) = (Vec::new(), Vec::new());
    let mut can_rewrite = !touched_expired(changed);
    for (invocation, reply) in commands {
        let database = invocation.database;
        if invocation.is_flush() {
            flushed.extend(Some(database).filter(|_| reply.first() != Some(&b'-')));
            can_rewrite = false;
            continue;
        }
        // A SET that didn't apply may have left its key cold.
        let is_void = matches!(invocation.spec.id, id::SET | id::SETEX | id::PSETEX)
            && keyspace.is_cold(database, invocation.args[1]);
        let rewritten = match is_void {
            true => Some(Rewritten { commands: Vec::new(), from_state: false }),
            false => rewrite_command(&keyspace.database(database, now), invocation, reply, fields_expire),
        };
        let mut written = Vec::new();
        for place in &invocation.spec.key_refs(&invocation.args) {
            let key = invocation.args[place.index];
            if !place.flags.has(KeyFlags::RO) {
                written.push((database, key));
                written.extend(invocation.target.map(|target| (target, key)));
            } else if keyspace.is_expired(database, key, now) {
                can_rewrite = false;
                keys.insert((database, key));
            } else if invocation.spec.name == "xreadgroup" {
                // It changes its groups, though Redis flags its keys as read-only.
                keys.insert((database, key));
            }
        }
        can_rewrite &= rewritten.is_some() && !written.iter().any(|key| sent_as_state.contains(key));
        if let Some(rewritten) = rewritten {
            sent_as_state.extend(written.iter().copied().filter(|_| rewritten.from_state));
            output.extend(rewritten.commands.into_iter().map(|command| (database, command)));
        }
        keys.extend(written);
    }
    for mutation in mutations {
        keys.extend(mutation.written_keys());
        can_rewrite &= !mutation.written_keys().any(|key| sent_as_state.contains(&key));
    }
    let Some(rewritten) = can_rewrite.then(|| mutations::rewrite(keyspace, mutations, now)).flatten() else {
        return by_value(keyspace, flushed, keys, now);
    };
    match by_value(keyspace, flushed, rewritten.by_value, now) {
        Propagation::Commands { flushed, commands: restored } => {
            output.extend(rewritten.commands.into_iter().chain(restored));
            Propagation::Commands { flushed, commands: output }
        }
        lost => lost,
    }
}

/// Copies arguments into a command.
pub fn argv(args: &[&[u8]]) -> Argv {
    args.iter().map(|arg| Bytes::copy_from_slice(arg)).collect()
}

/// Propagates these keys as their current values.
fn by_value<'a>(
    keyspace: &mut Keyspace,
    flushed: Vec<DatabaseId>,
    keys: impl IntoIterator<Item = (DatabaseId, &'a [u8])>,
    now: UnixMillis,
) -> Propagation {
    let mut commands = Vec::new();
    for (database, key) in keys {
        // A changed value is in memory, so only this one's TTL can be new.
        if keyspace.is_cold(database, key) {
            commands.push((database, expiry_command(&keyspace.database(database, now), key)));
            continue;
        }
        let Ok(restored) = restore_commands(&keyspace.database(database, now), key) else {
            return Propagation::Lost("a value can't be serialized");
        };
        commands.extend(restored.into_iter().map(|command| (database, command)));
    }
    Propagation::Commands { flushed, commands }
}

/// Commands that set a key to its current value. The dump has Redis 7.0's version, which every replica reads.
fn restore_commands(view: &View<'_>, key: &[u8]) -> Result<Vec<Argv>, rdb::BadValue> {
    let Some(typed) = view.value(key) else { return Ok(vec![argv(&[b"DEL", key])]) };
    let mut value = rdb::read_typed(&mut &typed[..])?;
    let mut expiring = Vec::new();
    if let rdb::Value::Hash(all) = &mut value {
        let take = |field: &mut rdb::HashField| {
            Some((field.expires_at.take()?, Bytes::copy_from_slice(&field.field)))
        };
        expiring.extend(all.iter_mut().filter_map(take));
    }
    let until = view.expires_at(key).flatten().map_or(0, |at| at.0).to_string();
    let restore = argv(&[
        b"RESTORE",
        key,
        until.as_bytes(),
        &rdb::write_compatible_dump(&value),
        b"REPLACE",
        b"ABSTTL",
    ]);
    Ok(std::iter::once(restore).chain(fields::expiry_commands(key, expiring)).collect())
}

/// A command that sets a key's current expiry, or deletes the key if it is gone.
fn expiry_command(view: &View<'_>, key: &[u8]) -> Argv {
    match view.expires_at(key) {
        Some(Some(at)) => argv(&[b"PEXPIREAT", key, at.0.to_string().as_bytes()]),
        Some(None) => argv(&[b"PERSIST", key]),
        None => argv(&[b"DEL", key]),
    }
}

/// The commands that replace one command; `None` if its keys must be sent by value.
fn rewrite_command(
    view: &View<'_>,
    invocation: &Invocation<'_>,
    reply: &[u8],
    fields_expire: bool,
) -> Option<Rewritten> {
    let args = &invocation.args[..];
    let (name, key) = (invocation.spec.name, *args.get(1)?);
    let replayed = |commands: Vec<Argv>| Some(Rewritten { commands, from_state: false });
    let from_state = |line: Argv| Some(Rewritten { commands: vec![line], from_state: true });
    let reply = || Some(Frame::parse(reply).ok()??.0);
    match name {
        _ if VERBATIM.contains(&name) => replayed(vec![argv(args)]),
        "bitop" if is_one_of(args[1], &["and", "or", "xor", "not"]) => replayed(vec![argv(args)]),
        "bitfield" if !may_saturate_differently(args) => replayed(vec![argv(args)]),
        // COPY on a replica would keep expired fields, which nothing deletes afterwards.
        "copy" if fields_expire => None,
        // Sent by value to another database, so that the stream selects that one and the follower is checked
        // for it.
        "copy" if invocation.target.is_none() && !args[3..].iter().any(|arg| is_one_of(arg, &["db"])) => {
            replayed(vec![argv(args)])
        }
        // The last live field takes the expired ones with it.
        "hdel" if view.expires_at(key).is_none() => from_state(argv(&[b"DEL", key])),
        "hdel" => replayed(vec![argv(args)]),
        "hincrby" | "hincrbyfloat" | "hsetnx" => {
            fields::rewrite_update(view, name, args, &reply()?, fields_expire)
        }
        "hexpire" | "hpexpire" | "hexpireat" | "hpexpireat" | "hpersist" | "hsetex" | "hgetex"
        | "hgetdel" => fields::rewrite_named_fields(view, name, args),
        "set" if args.len() == 3 => replayed(vec![argv(args)]),
        "set" | "setex" | "psetex" | "increx" => {
            // It may have been conditional.
            let Some(value) = view.string(key).ok()? else { return from_state(argv(&[b"DEL", key])) };
            let value = &*value.bytes();
            let until = view.expires_at(key).flatten().map(|at| at.0.to_string());
            from_state(match &until {
                Some(at) => argv(&[b"SET", key, value, b"PXAT", at.as_bytes()]),
                None => argv(&[b"SET", key, value]),
            })
        }
        "getdel" => replayed(vec![argv(&[b"DEL", key])]),
        "expire" | "pexpire" | "expireat" | "pexpireat" | "getex" => from_state(expiry_command(view, key)),
        "restore" => {
            let mut commands = restore_commands(view, key).ok()?;
            // The client's options (IDLETIME, FREQ) are kept; its dump may be of a version that the replica
            // doesn't read.
            if let Some(restore) = commands.first_mut().filter(|line| line[0] == "RESTORE") {
                restore.truncate(4);
                if !args[4..].iter().any(|arg| is_one_of(arg, &["absttl"])) {
                    restore.push(Bytes::from_static(b"ABSTTL"));
                }
                restore.extend(argv(&args[4..]));
            }
            Some(Rewritten { commands, from_state: true })
        }
        "zremrangebylex" if is_large_with_equal_scores(view, key) => replayed(vec![argv(args)]),
        "incrbyfloat" => replayed(vec![argv(&[b"SET", key, reply()?.as_bytes()?, b"KEEPTTL"])]),
        "spop" => {
            let (reply, mut command) = (reply()?, argv(&[b"SREM", key]));
            match reply.as_bytes() {
                Some(member) => command.push(Bytes::copy_from_slice(member)),
                None => command.extend(bulk_strings(&reply)),
            }
            replayed(if command.len() > 2 { vec![command] } else { Vec::new() })
        }
        "blmove" => replayed(vec![argv(&[b"LMOVE", key, args[2], args[3], args[4]])]),
        "brpoplpush" => replayed(vec![argv(&[b"RPOPLPUSH", key, args[2]])]),
        "lmpop" | "blmpop" | "zmpop" | "bzmpop" | "blpop" | "brpop" | "bzpopmin" | "bzpopmax" => {
            match reply()? {
                Frame::Null | Frame::NullArray => replayed(Vec::new()),
                reply => replayed(vec![rewrite_pop(name, args, &reply)?]),
            }
        }
        // A replica has no use for the state of idempotent XADD, and may not know it.
        "xcfgset" | "xidmprecord" => replayed(Vec::new()),
        "xnack" => streams::rewrite_release(view, args),
        "bf.reserve" | "bf.add" | "bf.madd" | "bf.insert" | "bf.loadchunk" => replayed(vec![argv(args)]),
        _ if invocation.spec.group == Group::Json => {
            replayed(documents::rewrite(invocation.spec, args, &reply()?)?)
        }
        "xdelex" | "xackdel" => streams::rewrite_deletion(view, args),
        "xadd" | "xtrim" | "xreadgroup" => streams::rewrite_stream_command(view, name, args, &reply()?),
        _ => None,
    }
}

fn is_one_of(arg: &[u8], names: &[&str]) -> bool {
    names.iter().any(|name| arg.eq_ignore_ascii_case(name.as_bytes()))
}

/// Whether a lexicographic range can be left to the replica. With different scores, its members depend on the
/// server's encoding.
fn is_large_with_equal_scores(view: &View<'_>, key: &[u8]) -> bool {
    const BY_VALUE_MEMBERS_MAX: usize = 128;
    view.sorted_set(key).ok().flatten().is_some_and(|set| {
        let score = |rank| set.at(rank).map(|(_, score)| score);
        set.len() > BY_VALUE_MEMBERS_MAX && score(0) == score(set.len() - 1)
    })
}

/// Whether a BITFIELD saturates numbers near 64 bits, where Redis's sums wrap and ours don't.
fn may_saturate_differently(args: &[&[u8]]) -> bool {
    const DIGITS_OF_LARGE_NUMBER: usize = 19;
    let is_large =
        |arg: &&[u8]| arg.len() >= DIGITS_OF_LARGE_NUMBER || is_one_of(arg, &["i63", "i64", "u63"]);
    args[2..].iter().any(|arg| is_one_of(arg, &["sat"])) && args[2..].iter().any(is_large)
}

/// The strings of an array or set reply.
fn bulk_strings(reply: &Frame) -> Vec<Bytes> {
    let elements = match reply {
        Frame::Set(elements) => elements,
        reply => reply.elements().unwrap_or_default(),
    };
    elements.iter().filter_map(Frame::as_bytes).map(Bytes::copy_from_slice).collect()
}

/// Rewrites a pop from the first non-empty of several keys as a pop from that key.
fn rewrite_pop(name: &str, args: &[&[u8]], reply: &Frame) -> Option<Argv> {
    let [key, popped, ..] = reply.elements()? else { return None };
    let key = key.as_bytes()?;
    let one = match name {
        "blpop" => Some(b"LPOP".as_slice()),
        "brpop" => Some(b"RPOP".as_slice()),
        "bzpopmin" => Some(b"ZPOPMIN".as_slice()),
        "bzpopmax" => Some(b"ZPOPMAX".as_slice()),
        _ => None,
    };
    if let Some(command) = one {
        return Some(argv(&[command, key]));
    }
    let count = popped.elements()?.len().to_string();
    // The direction follows the keys, which are preceded by their count.
    let keys_at = if name.starts_with('b') { 3 } else { 2 };
    let keys = usize::try_from(resp::number::parse_integer(args.get(keys_at - 1)?)?).ok()?;
    let end = args.get(keys_at.checked_add(keys)?)?.to_ascii_lowercase();
    let command: &[u8] = match &end[..] {
        b"left" => b"LPOP",
        b"right" => b"RPOP",
        b"min" => b"ZPOPMIN",
        b"max" => b"ZPOPMAX",
        _ => return None,
    };
    Some(argv(&[command, key, count.as_bytes()]))
}
