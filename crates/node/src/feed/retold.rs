//! Operations of a shard's log as commands for a server that follows: each with its outcome, so that it does the same there, at any time.
//!
//! What isn't told by words that have the same effect on the same value everywhere is told by the value that came of it: that is always
//! right, and takes as long as the value is large.

use super::claims;
use crate::machine::{Machine, Outcome};
use crate::meta::databases::is_available;
use crate::op::{BatchReader, Invocation, Op, Transaction};
use crate::scratch::mutation::Act;
use base::database::{Database, Expiry};
use base::{DatabaseId, UnixMillis};
use bytes::Bytes;
use command::spec::KeyFlags;
use keyspace::{ChangedKey, Keyspace, View, rdb};
use resp::Frame;
use std::collections::BTreeSet;

/// The words of one command.
pub(super) type Line = Vec<Bytes>;

/// What one operation has done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Told {
    /// These commands do the same, together.
    Lines(Vec<(DatabaseId, Line)>),
    /// The shard's part of a database was emptied.
    Emptied(DatabaseId),
    /// More than can be told.
    Lost(&'static str),
}

/// A command by which the same happens elsewhere.
pub(super) struct Retold {
    pub(super) lines: Vec<Line>,
    /// Whether it tells what there is now, and not what the command did: then nothing else may be told of the same keys beside it.
    pub(super) is_state: bool,
}

/// Commands that do the same to the same value whenever they are carried out, and that Redis knows since 7.0.
const SAME: [&str; 61] = [
    "append",
    "bitfield",
    "bitop",
    "copy",
    "decr",
    "decrby",
    "del",
    "geoadd",
    "getset",
    "hdel",
    "hincrby",
    "hmset",
    "hset",
    "hsetnx",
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
    "move",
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
    "xgroup|delconsumer",
    "xgroup|destroy",
    "xgroup|setid",
    "xsetid",
    "zadd",
    "zincrby",
    "zpopmax",
    "zpopmin",
    "zrem",
    "zremrangebylex",
    "zremrangebyrank",
    "zremrangebyscore",
];

/// Reads a batch beside its application.
pub(crate) struct Reteller<'a> {
    batch: BatchReader<'a>,
    /// How many keys transactions over shards had changed before the present operation.
    stirred: usize,
}

impl<'a> Reteller<'a> {
    pub fn new(batch: &'a [u8]) -> Option<Self> {
        Some(Self { batch: BatchReader::new(batch).ok()?, stirred: 0 })
    }

    /// What the next operation has done, which was just applied.
    pub fn next(
        &mut self,
        machine: &mut Machine,
        changed: &[ChangedKey],
        outcome: &Outcome<'_>,
    ) -> Option<Told> {
        let (_, op) = self.batch.next().ok()??;
        let stirred = machine.stirred.get(self.stirred..).unwrap_or_default().to_vec();
        self.stirred = machine.stirred.len();
        let now = machine.time;
        let keyspace = machine.keyspace_mut()?;
        let as_they_are = |keyspace: &mut Keyspace, keys: Vec<(DatabaseId, &[u8])>| {
            let lines = keys
                .into_iter()
                .map(|(database, key)| (database, as_it_is(&mut keyspace.database(database, now), key)));
            Told::Lines(lines.collect())
        };
        if !stirred.is_empty() {
            return Some(as_they_are(keyspace, stirred.iter().map(|(id, key)| (*id, &key[..])).collect()));
        }
        if changed.is_empty() {
            return None;
        }
        let is_changed = |key: &[u8]| changed.iter().any(|changed| changed.name() == Some(key));
        // A Redis that follows doesn't let keys expire by itself: to its mind they are still there.
        let anew = changed.iter().any(|changed| matches!(changed, ChangedKey::Anew(_)));
        match (&op, outcome) {
            (Op::Command(invocation) | Op::Offered { invocation, .. }, Outcome::Done(reply)) => {
                if changed.contains(&ChangedKey::All) {
                    return Some(Told::Emptied(invocation.database));
                }
                Some(Told::Lines(retell(keyspace, &[(invocation, reply)], &[], (now, anew))))
            }
            (Op::Transaction(transaction), Outcome::Done(outcome)) => {
                let emptied =
                    |invocation: &&Invocation<'_>| changed.contains(&ChangedKey::All) && invocation.empties();
                match transaction.commands.iter().find(emptied) {
                    Some(invocation) => Some(Told::Emptied(invocation.database)),
                    None => {
                        Some(Told::Lines(retell_transaction(keyspace, transaction, outcome, (now, anew))))
                    }
                }
            }
            (Op::Expire(keys), _) => {
                let gone = keys.iter().copied().filter(|(_, key)| is_changed(key));
                Some(as_they_are(keyspace, gone.collect()))
            }
            (Op::Evict(keys), _) => {
                let gone = keys.iter().filter(|evicted| is_changed(evicted.key));
                Some(as_they_are(keyspace, gone.map(|evicted| (evicted.database, evicted.key)).collect()))
            }
            (Op::Word(_), _) => {
                let Some(names) = changed.iter().map(ChangedKey::name).collect::<Option<Vec<_>>>() else {
                    return Some(Told::Lost("another node has emptied an available database"));
                };
                // In which of them another node has changed a key isn't known here: all are told, as they are.
                let ids: Vec<DatabaseId> = keyspace.known_ids().filter(|id| is_available(*id)).collect();
                let keys = ids.iter().flat_map(|id| names.iter().map(|name| (*id, *name)));
                Some(as_they_are(keyspace, keys.collect()))
            }
            _ => None,
        }
    }
}

fn retell_transaction(
    keyspace: &mut Keyspace,
    transaction: &Transaction<'_>,
    outcome: &[u8],
    at: (UnixMillis, bool),
) -> Vec<(DatabaseId, Line)> {
    // A byte, and then every reply behind its length.
    let mut rest = outcome.get(1..).unwrap_or_default();
    let mut commands = Vec::new();
    for invocation in &transaction.commands {
        let Some((length, behind)) = rest.split_first_chunk::<4>() else { break };
        let Some((reply, behind)) = behind.split_at_checked(u32::from_le_bytes(*length) as usize) else {
            break;
        };
        rest = behind;
        // One that failed may have found something expired, and let it go.
        if invocation.spec.is_write() && (at.1 || reply.first() != Some(&b'-')) {
            commands.push((invocation, reply));
        }
    }
    let effects = transaction.effects.iter().flat_map(|effects| effects.mutations());
    retell(keyspace, &commands, &effects.collect::<Vec<_>>(), at)
}

/// Commands with their replies, and what was done elsewhere, as commands for others. `anew`: something that had expired was in their way.
fn retell(
    keyspace: &mut Keyspace,
    commands: &[(&Invocation<'_>, &[u8])],
    effects: &[crate::scratch::mutation::Mutation<'_>],
    (now, anew): (UnixMillis, bool),
) -> Vec<(DatabaseId, Line)> {
    let mut keys = BTreeSet::new();
    let mut lines = Vec::new();
    let (mut is_known, mut is_state) = (!anew, false);
    let mut count = 0;
    for (invocation, reply) in commands {
        let places = invocation.spec.key_places(&invocation.words);
        for place in &places {
            let key = Bytes::copy_from_slice(invocation.words[place.index]);
            if place.flags.has(KeyFlags::RO) {
                if keyspace.is_expired(invocation.database, &key, now) {
                    is_known = false;
                    keys.insert((invocation.database, key));
                }
                continue;
            }
            keys.extend(invocation.target.map(|target| (target, key.clone())));
            count += usize::from(!keys.insert((invocation.database, key)));
        }
        match retell_one(&keyspace.database(invocation.database, now), invocation, reply) {
            Some(retold) => {
                is_state |= retold.is_state;
                lines.extend(retold.lines.into_iter().map(|line| (invocation.database, line)));
            }
            None => is_known = false,
        }
    }
    for effect in effects {
        keys.extend(effect.places().map(|(database, key)| (database, Bytes::copy_from_slice(key))));
        match retell_act(effect.key, &effect.act) {
            Some(line) => lines.extend(line.map(|line| (effect.database, line))),
            None => is_known = false,
        }
    }
    if is_known && !(is_state && (count > 0 || !effects.is_empty())) {
        return lines;
    }
    let now_there = |(database, key): (DatabaseId, Bytes)| {
        (database, as_it_is(&mut keyspace.database(database, now), &key))
    };
    keys.into_iter().map(now_there).collect()
}

pub(super) fn line(words: &[&[u8]]) -> Line {
    words.iter().map(|word| Bytes::copy_from_slice(word)).collect()
}

/// A key and its value, whatever it is.
fn as_it_is(view: &mut View<'_>, key: &[u8]) -> Line {
    let value = view.value(key).and_then(|typed| rdb::read_typed(&mut &typed[..]).ok());
    let Some(value) = value else { return line(&[b"DEL", key]) };
    let until = view.expires_at(key).flatten().map_or(0, |at| at.0).to_string();
    line(&[b"RESTORE", key, until.as_bytes(), &rdb::write_dump_for_all(&value), b"REPLACE", b"ABSTTL"])
}

/// When a key expires, as a command that says so; that it is gone, if it is.
fn expiry_as_it_is(view: &View<'_>, key: &[u8]) -> Line {
    match view.expires_at(key) {
        Some(Some(at)) => line(&[b"PEXPIREAT", key, at.0.to_string().as_bytes()]),
        Some(None) => line(&[b"PERSIST", key]),
        None => line(&[b"DEL", key]),
    }
}

fn retell_one(view: &View<'_>, invocation: &Invocation<'_>, reply: &[u8]) -> Option<Retold> {
    let words = &invocation.words[..];
    let (name, key) = (invocation.spec.name, *words.get(1)?);
    let did = |lines: Vec<Line>| Some(Retold { lines, is_state: false });
    let is = |line: Line| Some(Retold { lines: vec![line], is_state: true });
    let reply = || Some(Frame::parse(reply).ok()??.0);
    match name {
        _ if SAME.contains(&name) => did(vec![line(words)]),
        "set" if words.len() == 3 => did(vec![line(words)]),
        "set" | "setex" | "psetex" => {
            // It may have been set on a condition.
            let Some(value) = view.string(key).ok()? else { return is(line(&[b"DEL", key])) };
            let until = view.expires_at(key).flatten().map(|at| at.0.to_string());
            is(match &until {
                Some(at) => line(&[b"SET", key, value, b"PXAT", at.as_bytes()]),
                None => line(&[b"SET", key, value]),
            })
        }
        "getdel" => did(vec![line(&[b"DEL", key])]),
        "expire" | "pexpire" | "expireat" | "pexpireat" | "getex" => is(expiry_as_it_is(view, key)),
        "restore" => {
            let is_absolute = words[4..].iter().any(|word| word.eq_ignore_ascii_case(b"absttl"));
            if is_absolute || words[2] == b"0" {
                return did(vec![line(words)]);
            }
            let until = view.expires_at(key)??.0.to_string();
            let mut told = line(&[words[0], key, until.as_bytes(), words[3], b"ABSTTL"]);
            told.extend(line(&words[4..]));
            is(told)
        }
        "incrbyfloat" => did(vec![line(&[b"SET", key, reply()?.as_bytes()?, b"KEEPTTL"])]),
        "hincrbyfloat" => did(vec![line(&[b"HSET", key, words[2], reply()?.as_bytes()?])]),
        "spop" => {
            let (reply, mut told) = (reply()?, line(&[b"SREM", key]));
            match reply.as_bytes() {
                Some(member) => told.push(Bytes::copy_from_slice(member)),
                None => told.extend(texts(&reply)),
            }
            did(if told.len() > 2 { vec![told] } else { Vec::new() })
        }
        "blmove" => did(vec![line(&[b"LMOVE", key, words[2], words[3], words[4]])]),
        "brpoplpush" => did(vec![line(&[b"RPOPLPUSH", key, words[2]])]),
        "lmpop" | "blmpop" | "zmpop" | "bzmpop" | "blpop" | "brpop" | "bzpopmin" | "bzpopmax" => {
            match reply()? {
                Frame::Null | Frame::NullArray => did(Vec::new()),
                reply => did(vec![retell_pop(name, words, &reply)?]),
            }
        }
        "xadd" | "xtrim" | "xreadgroup" => claims::retell_stream(view, name, words, &reply()?),
        _ => None,
    }
}

/// The texts in a reply of several.
fn texts(reply: &Frame) -> Vec<Bytes> {
    let elements = match reply {
        Frame::Set(elements) => elements,
        reply => reply.elements().unwrap_or_default(),
    };
    elements.iter().filter_map(Frame::as_bytes).map(Bytes::copy_from_slice).collect()
}

/// What was taken from the first of several keys that had anything.
fn retell_pop(name: &str, words: &[&[u8]], reply: &Frame) -> Option<Line> {
    let [key, taken, ..] = reply.elements()? else { return None };
    let key = key.as_bytes()?;
    let one = match name {
        "blpop" => Some(b"LPOP".as_slice()),
        "brpop" => Some(b"RPOP".as_slice()),
        "bzpopmin" => Some(b"ZPOPMIN".as_slice()),
        "bzpopmax" => Some(b"ZPOPMAX".as_slice()),
        _ => None,
    };
    if let Some(command) = one {
        return Some(line(&[command, key]));
    }
    let count = taken.elements()?.len().to_string();
    // Behind the keys, whose number is said before them.
    let keys_at = if name.starts_with('b') { 3 } else { 2 };
    let keys = usize::try_from(resp::number::parse_integer(words.get(keys_at - 1)?)?).ok()?;
    let end = words.get(keys_at.checked_add(keys)?)?.to_ascii_lowercase();
    let command: &[u8] = match &end[..] {
        b"left" => b"LPOP",
        b"right" => b"RPOP",
        b"min" => b"ZPOPMIN",
        b"max" => b"ZPOPMAX",
        _ => return None,
    };
    Some(line(&[command, key, count.as_bytes()]))
}

/// What was done elsewhere, by a script or for several shards: a command, none if it only tells of something; `None` if there is no
/// command that does the same.
fn retell_act(key: &[u8], act: &Act<'_>) -> Option<Option<Line>> {
    let told = match act {
        Act::Tell { .. } | Act::SetUsage { .. } => return Some(None),
        Act::PutString { value, expiry: Expiry::Clear } => line(&[b"SET", key, value]),
        Act::PutString { value, expiry: Expiry::Keep } | Act::AddToString { sum: value } => {
            line(&[b"SET", key, value, b"KEEPTTL"])
        }
        Act::PutString { value, expiry: Expiry::At(at) } => {
            line(&[b"SET", key, value, b"PXAT", at.0.to_string().as_bytes()])
        }
        Act::Remove => line(&[b"DEL", key]),
        Act::SetExpiry { at: Some(at) } => line(&[b"PEXPIREAT", key, at.0.to_string().as_bytes()]),
        Act::SetExpiry { at: None } => line(&[b"PERSIST", key]),
        Act::Rename { to } => line(&[b"RENAME", key, to]),
        Act::SetAdd { members } => line(&[&[b"SADD", key], &members[..]].concat()),
        Act::SetRemove { members } => line(&[&[b"SREM", key], &members[..]].concat()),
        Act::HashSet { fields, expiry: Expiry::Clear } => {
            let pairs = fields.iter().flat_map(|(field, value)| line(&[field, value]));
            line(&[b"HSET", key]).into_iter().chain(pairs).collect()
        }
        Act::SortedSetPut { members } => {
            let pairs =
                members.iter().flat_map(|(member, score)| line(&[format!("{score:?}").as_bytes(), member]));
            line(&[b"ZADD", key]).into_iter().chain(pairs).collect()
        }
        Act::SortedSetAdd { member, sum } => line(&[b"ZADD", key, format!("{sum:?}").as_bytes(), member]),
        Act::HashRemove { fields } => line(&[&[b"HDEL", key], &fields[..]].concat()),
        Act::SortedSetRemove { members } => line(&[&[b"ZREM", key], &members[..]].concat()),
        _ => return None,
    };
    Some(Some(told))
}
