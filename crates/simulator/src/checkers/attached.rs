//! Checks the change stream: an attached Redis replica can execute every command that it is sent, and ends
//! with the same data as its node. A `Keyspace` stands in for Redis. Like a real replica, it expires nothing
//! by itself.

use super::Violation;
use super::exports::read_keys;
use crate::commands::{render, restore_command};
use crate::history::History;
use crate::history::exports::Replication;
use crate::world::clock::EPOCH_MS;
use base::{DatabaseId, UnixMillis};
use command::{Context, id};
use keyspace::Keyspace;
use keyspace::rdb::{self, Value};
use resp::{Frame, Protocol, Writer};
use std::collections::BTreeSet;

/// A key with an earlier deadline than this may expire between the export and the end of the stream, by some
/// clock of the run. Such a key may be missing in the replica.
const SOON: UnixMillis = UnixMillis(EPOCH_MS + 2 * 86_400_000);

/// Replays the stream of the replica's last link, and compares the result with the export.
pub fn check(history: &History) -> Vec<Violation> {
    let failure = history.replication.as_ref().and_then(|it| compare(it).err());
    failure.map(|text| Violation::new("attached", text)).into_iter().collect()
}

fn compare(Replication { snapshot, stream, export }: &Replication) -> Result<(), String> {
    let (mut replica, mut source) = (Redis::load(snapshot)?, Redis::load(export)?);
    let (mut rest, mut commands) = (&stream[..], Vec::new());
    let about = |commands: &[Frame], key: &[u8]| {
        Vec::from_iter(commands.iter().filter(|it| args_of(it).contains(&key)).map(render)).join("\n  ")
    };
    while let Some((command, length)) = Frame::parse(rest).map_err(|error| error.to_string())? {
        replica.execute(&args_of(&command)).map_err(|error| format!("{} gets {error}", render(&command)))?;
        commands.push(command);
        rest = &rest[length..];
    }
    for (database, key) in &replica.keys | &source.keys {
        let [found, expected] = [&mut replica, &mut source].map(|it| it.content(database, &key));
        let (found, expected) = (found?, expected?);
        if found != expected && !expected.as_ref().is_some_and(|it| may_expire_to(it, found.as_ref())) {
            let (name, commands) = (key.escape_ascii(), about(&commands, &key));
            return Err(format!(
                "{name} in {database:?} is {found:?}, not {expected:?}, after\n  {commands}"
            ));
        }
    }
    Ok(())
}

fn args_of(command: &Frame) -> Vec<&[u8]> {
    command.elements().into_iter().flatten().filter_map(Frame::as_bytes).collect()
}

/// A value and its deadline.
type Content = (Value, Option<UnixMillis>);

/// Whether expiry alone can have turned the exported content into the content that was `found` in the
/// replica.
fn may_expire_to((value, deadline): &Content, found: Option<&Content>) -> bool {
    let is_soon = |deadline: Option<UnixMillis>| deadline.is_some_and(|at| at < SOON);
    match (value, found) {
        (_, None) if is_soon(*deadline) => true,
        (Value::Hash(all), None) => all.iter().all(|it| is_soon(it.expires_at)),
        (Value::Hash(all), Some((Value::Hash(left), until))) => {
            until == deadline && all.iter().filter(|it| left.contains(it) || !is_soon(it.expires_at)).eq(left)
        }
        _ => false,
    }
}

struct Redis {
    keyspace: Keyspace,
    selected: DatabaseId,
    /// All keys that a command has named.
    keys: BTreeSet<(DatabaseId, Vec<u8>)>,
}

impl Redis {
    fn load(file: &[u8]) -> Result<Self, String> {
        let mut redis =
            Self { keyspace: Keyspace::without_slots([1, 2]), selected: DatabaseId(0), keys: [].into() };
        for key in read_keys(file)? {
            redis.selected = DatabaseId(key.database);
            let command = restore_command(key.key, &key.value, key.expires_at);
            redis.execute(&Vec::from_iter(command.iter().map(Vec::as_slice)))?;
        }
        Ok(Self { selected: DatabaseId(0), ..redis })
    }

    fn execute(&mut self, args: &[&[u8]]) -> Result<Frame, String> {
        let spec = command::resolve(args).map_err(|error| error.to_string())?;
        if spec.id == id::SELECT {
            self.selected = DatabaseId(resp::number::parse_integer(args[1]).ok_or("no index")? as u64);
        }
        if spec.scope != command::Scope::Keys && spec.id != id::FLUSHDB {
            return Ok(Frame::Null);
        }
        let (database, mut bytes) = (self.selected, Vec::new());
        let target =
            spec.target(args).ok().flatten().map(|it| DatabaseId(it.0.into())).filter(|it| *it != database);
        for database in target.into_iter().chain([database]) {
            self.keys.extend(spec.keys(args).iter().map(|key| (database, key.to_vec())));
        }
        let mut view = self.keyspace.database(database, UnixMillis(0));
        let context = Context::new(&mut view, database, args, Writer::new(&mut bytes, Protocol::Resp2));
        _ = command::run(spec, &mut Context { target, ..context });
        let reply = Frame::parse(&bytes).ok().flatten().expect("a command writes one reply").0;
        reply.error().map_or(Ok(reply.clone()), |error| Err(error.into()))
    }

    fn content(&mut self, database: DatabaseId, key: &[u8]) -> Result<Option<Content>, String> {
        self.selected = database;
        let replies = (self.execute(&[b"DUMP", key])?, self.execute(&[b"PEXPIRETIME", key])?);
        let (Frame::Bulk(dump), Frame::Integer(deadline)) = replies else { return Ok(None) };
        let value = rdb::read_dump(&dump).map_err(|error| format!("{error:?}"))?;
        Ok(Some((normalize(value), u64::try_from(deadline).ok().map(UnixMillis))))
    }
}

/// Removes the order of sets and hashes, and the times that a replica takes from its own clock. Also removes
/// the nameless consumer of released stream entries, once it has no entries left: a replica keeps that
/// consumer, but an export lacks it.
fn normalize(mut value: Value) -> Value {
    match &mut value {
        Value::Set(members) => members.sort(),
        Value::Hash(fields) => fields.sort_by(|a, b| a.field.cmp(&b.field)),
        Value::Stream(stream) => {
            for group in &mut stream.groups {
                let has_released = group.pending.iter().any(|(_, it)| it.consumer.as_deref() == Some(&[]));
                group.consumers.retain(|it| has_released || !it.name.is_empty());
                group.consumers.iter_mut().for_each(|it| (it.seen_at, it.active_at) = (UnixMillis(0), None));
                group.pending.iter_mut().for_each(|(_, it)| it.delivered_at = UnixMillis(0));
            }
        }
        _ => {}
    }
    value
}
