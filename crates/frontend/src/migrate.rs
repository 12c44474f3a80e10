//! MIGRATE: moves or copies keys to another server.
//!
//! This node reads the keys from their shards, and sends them to the target with RESTORE (the driver does the
//! I/O). It then deletes the keys that the target has accepted and that are unchanged since they were read. A
//! changed key stays, and the client gets an error, so no acknowledged write is lost.

use crate::args::owned_args;
use crate::connection::Connections;
use crate::databases::own_invocation;
use crate::diagnostics::slowlog::SlowLog;
use crate::operation_ids::OperationIds;
use crate::swap::Swaps;
use base::{DatabaseId, Duration, GroupId, MappingEpoch, OrdMap, OrdSet, Revision};
use bytes::Bytes;
use command::Spec;
use command::families::migrate::Migrate;
use coordinator::split;
use env::api::{Effect, MigrateOutcome};
use env::request::{ConnectionId, ReplyTicket, Waiter};
use env::{Env, Io};
use multiraft::MultiRaft;
use resp::{Frame, Protocol, Writer};
use shard::errors::RequestError;
use shard::op::{Op, Transaction, Watched, args_of, encode_op};

#[cfg(test)]
mod tests;

/// The most bytes that one MIGRATE transfers.
const MOVED_BYTES_MAX: usize = 256 << 20;

/// The most concurrent migrations on a node: each holds its values in memory and occupies a thread.
const MIGRATIONS_MAX: usize = 16;

/// The MIGRATE commands in progress.
#[derive(Debug, Default)]
pub(crate) struct Migrations {
    active: OrdMap<u64, Migration>,
}

/// A MIGRATE in progress.
#[derive(Debug)]
struct Migration {
    ticket: ReplyTicket,
    spec: &'static Spec,
    args: Vec<Bytes>,
    database: DatabaseId,
    epoch: MappingEpoch,
    copies: bool,
    keys: Vec<MigratingKey>,
    stage: Stage,
    /// The number of shard replies that the current stage still awaits.
    pending: usize,
    failed: Option<Bytes>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Reading the keys' versions.
    Versions,
    /// Reading the keys' TTLs and values.
    Values,
    /// Sending the keys to the target.
    Transfer,
    /// Deleting the keys from this cluster.
    Deletion,
}

#[derive(Debug)]
struct MigratingKey {
    key: Bytes,
    group: GroupId,
    /// The key's version before its value was read.
    version: Revision,
    /// The TTL in milliseconds (0 for none), and the DUMP payload.
    value: Option<(u64, Bytes)>,
    /// The target has accepted the key.
    restored: bool,
}

impl Migration {
    fn of_group(&self, group: GroupId) -> impl Iterator<Item = usize> + '_ {
        self.keys.iter().enumerate().filter(move |(_, entry)| entry.group == group).map(|(at, _)| at)
    }

    fn fail(&mut self, error: Bytes) {
        self.failed.get_or_insert(error);
    }

    /// Records a shard's reply in the current stage. `check_size` fails if so many bytes of values don't fit.
    fn record_reply(
        &mut self,
        at: u32,
        reply: Result<Bytes, RequestError>,
        check_size: impl FnOnce(usize) -> Result<(), RequestError>,
    ) {
        self.pending = self.pending.saturating_sub(1);
        match (reply, self.stage) {
            (Err(error), _) => self.fail(error.to_resp()),
            (Ok(versions), Stage::Versions) => {
                let (versions, _) = versions.as_chunks::<8>();
                let keys: Vec<usize> = self.of_group(GroupId(at)).collect();
                for (key, version) in keys.into_iter().zip(versions) {
                    self.keys[key].version = Revision(u64::from_le_bytes(*version));
                }
            }
            (Ok(outcome), Stage::Values) => {
                let keys: Vec<usize> = self.of_group(GroupId(at)).collect();
                let mut rest = outcome.get(1..).unwrap_or_default();
                for key in keys {
                    let mut next = || {
                        let (reply, after) = split::next_reply(rest);
                        rest = after;
                        Frame::parse(reply).ok().flatten().map(|(frame, _)| frame)
                    };
                    match (next(), next()) {
                        (Some(Frame::Integer(ttl)), Some(Frame::Bulk(value))) => {
                            // A TTL of 0 would mean no expiry to RESTORE, so a key that is just expiring gets
                            // 1 ms.
                            let ttl_ms = if ttl == -1 { 0 } else { u64::try_from(ttl).unwrap_or(0).max(1) };
                            self.keys[key].value = Some((ttl_ms, value.into()));
                        }
                        (Some(Frame::Error(error)), _) | (_, Some(Frame::Error(error))) => {
                            self.fail([b"-", &error[..], b"\r\n"].concat().into())
                        }
                        _ => {}
                    }
                }
                // Each shard has checked only its own values, so the total size is checked here.
                let values = self.keys.iter().filter_map(|entry| entry.value.as_ref());
                if let Err(error) = check_size(values.map(|(_, it)| it.len()).sum()) {
                    self.fail(error.to_resp());
                    self.keys.iter_mut().for_each(|entry| entry.value = None);
                }
            }
            (Ok(outcome), _) => {
                if outcome.first() != Some(&1) {
                    let key = self.keys.get(at as usize).map(|entry| entry.key.clone()).unwrap_or_default();
                    let key = String::from_utf8_lossy(&key).replace(['\r', '\n'], " ");
                    self.fail(Bytes::from(format!(
                        "-ERR '{key}' has changed while it was moved: it stays here as it is, and the target has the value that it \
                         held before. Delete that, or move it again with REPLACE\r\n"
                    )));
                }
            }
        }
    }

    /// Records which keys the target has accepted, and frees their values.
    fn record_transfer(&mut self, outcome: MigrateOutcome) {
        let (replies, broke) = match outcome {
            MigrateOutcome::Unreachable => {
                self.fail(Bytes::from_static(b"-IOERR error or timeout connecting to the client\r\n"));
                (Vec::new(), true)
            }
            MigrateOutcome::Interrupted(replies) => (replies, true),
            MigrateOutcome::Complete(replies) => (replies, false),
        };
        let mut rest = &replies[..];
        let mut next = || {
            let (frame, taken) = Frame::parse(rest).ok().flatten()?;
            rest = &rest[taken..];
            Some(frame.error().map_or(Ok(()), |error| Err(error.into_owned())))
        };
        let target_error = |error: String| {
            Bytes::from(format!(
                "-ERR Target instance replied with error: {}\r\n",
                error.replace(['\r', '\n'], " ")
            ))
        };
        let has_credentials = Migrate::parse(&args_of(&self.args)).is_ok_and(|it| it.credentials.is_some());
        let opening: Vec<_> = (0..1 + usize::from(has_credentials)).map(|_| next()).collect();
        for error in opening.into_iter().flatten().filter_map(Result::err) {
            self.failed.get_or_insert(target_error(error));
        }
        let is_open = self.failed.is_none();
        for entry in self.keys.iter_mut().filter(|entry| entry.value.is_some()) {
            match next() {
                Some(Ok(())) => entry.restored = is_open,
                Some(Err(error)) => {
                    self.failed.get_or_insert(target_error(error));
                }
                None => {}
            }
            entry.value = None;
        }
        if broke {
            self.fail(Bytes::from_static(b"-IOERR error or timeout reading to target instance\r\n"));
        }
    }

    /// The encoded commands for the target, and their number.
    fn requests(&self) -> (Bytes, usize) {
        let args = args_of(&self.args);
        let (mut bytes, mut count) = (Vec::new(), 0);
        let Ok(migrate) = Migrate::parse(&args) else { return (Bytes::new(), 0) };
        let mut send = |args: &[&[u8]]| {
            let mut writer = Writer::new(&mut bytes, Protocol::Resp2);
            writer.array(args.len());
            args.iter().for_each(|arg| writer.bulk(arg));
            count += 1;
        };
        match migrate.credentials {
            Some((Some(user), password)) => send(&[b"AUTH", user, password]),
            Some((None, password)) => send(&[b"AUTH", password]),
            None => {}
        }
        send(&[b"SELECT", migrate.database]);
        for (key, ttl_ms, value) in self.keys.iter().filter_map(|entry| {
            let (ttl_ms, value) = entry.value.as_ref()?;
            Some((&entry.key, ttl_ms.to_string(), value))
        }) {
            let restore: [&[u8]; 5] = [b"RESTORE", key, ttl_ms.as_bytes(), value, b"REPLACE"];
            send(&restore[..if migrate.replaces { 5 } else { 4 }]);
        }
        (bytes.into(), count)
    }
}

/// A handle that takes migrations through their stages.
#[derive(Debug)]
pub struct Migrator<'a> {
    pub(crate) migrations: &'a mut Migrations,
    pub(crate) swaps: &'a Swaps,
    pub(crate) slow_log: &'a mut SlowLog,
    pub(crate) operation_ids: &'a mut OperationIds,
    pub(crate) connections: &'a mut Connections,
    pub(crate) env: &'a mut Env,
    pub(crate) raft: &'a mut MultiRaft,
}

impl Migrator<'_> {
    /// Begins a MIGRATE. The client is answered when it ends.
    pub(crate) fn migrate(
        &mut self,
        connection: ConnectionId,
        spec: &'static Spec,
        args: &[&[u8]],
    ) -> Result<(), String> {
        let migrate = Migrate::parse(args).map_err(|error| error.text().into_owned())?;
        let Some(client) = self.connections.get(connection) else { return Ok(()) };
        let index = client.database();
        let missing = || self.raft.replicas().missing_database_error(index).into_owned();
        let database = self.raft.database(index).ok_or_else(missing)?;
        if self.migrations.active.len() >= MIGRATIONS_MAX {
            return Err(format!(
                "TRYAGAIN not executed: {MIGRATIONS_MAX} migrations are in progress on this node (migrations-max); retry"
            ));
        }
        // A key that is named twice is moved once.
        let mut named = OrdSet::new();
        let keys: Vec<MigratingKey> = args[migrate.keys.clone()]
            .iter()
            .filter(|key| named.insert(**key))
            .map(|key| MigratingKey {
                key: Bytes::copy_from_slice(key),
                group: self.raft.view().group_of(database, key),
                version: Revision::NONE,
                value: None,
                restored: false,
            })
            .collect();
        // Later commands must find the keys gone.
        let ticket = self.connections.suspend_for_reply(connection);
        let id = self.operation_ids.allocate();
        let migration = Migration {
            ticket,
            spec,
            args: owned_args(args),
            database,
            epoch: self.swaps.client_epoch(self.connections, self.raft, connection, database),
            copies: migrate.copies,
            keys,
            stage: Stage::Versions,
            pending: 0,
            failed: None,
        };
        self.migrations.active.insert(id, migration);
        self.read_keys(id);
        Ok(())
    }

    /// Reads the keys from their shards: their versions or their values, depending on the stage.
    fn read_keys(&mut self, id: u64) {
        let Some(migration) = self.migrations.active.get_mut(&id) else { return };
        let (stage, database) = (migration.stage, (migration.database, migration.epoch));
        let mut groups: OrdMap<GroupId, Vec<Bytes>> = OrdMap::new();
        for entry in &migration.keys {
            groups.entry(entry.group).or_default().push(entry.key.clone());
        }
        migration.pending = groups.len();
        for (group, keys) in groups {
            let invocation = |name: &'static str, keys: &[Bytes]| {
                let spec = command::lookup(name.as_bytes()).expect("it is in the table");
                let args = std::iter::once(name.as_bytes()).chain(keys.iter().map(|key| &key[..]));
                (spec, args.map(<[u8]>::to_vec).collect::<Vec<_>>())
            };
            let mut query = Vec::new();
            match stage {
                Stage::Versions => {
                    let (spec, args) = invocation("watch", &keys);
                    encode_op(
                        &mut query,
                        &Op::Command(own_invocation(spec, database, Protocol::Resp2, &args)),
                    );
                }
                _ => {
                    let commands: Vec<_> = keys
                        .iter()
                        .flat_map(|key| {
                            ["pttl", "dump"].map(|name| invocation(name, std::slice::from_ref(key)))
                        })
                        .collect();
                    let commands = commands
                        .iter()
                        .map(|(spec, args)| own_invocation(spec, database, Protocol::Resp2, args))
                        .collect();
                    encode_op(
                        &mut query,
                        &Op::Transaction(Transaction { commands, ..Transaction::default() }),
                    );
                }
            }
            let waiter = self.waiter(id, group.0);
            self.raft.read(&mut Io::new(self.env, self.connections), group, waiter, query.into(), false);
        }
    }

    /// Handles a shard's reply. `at` is the group for a read, and the key's position for a deletion.
    pub fn handle_reply(&mut self, id: u64, at: u32, reply: Result<Bytes, RequestError>) {
        let Some(migration) = self.migrations.active.get_mut(&id) else { return };

        migration.record_reply(at, reply, |bytes| self.raft.memory().check_reply_size(self.env, bytes));
        if migration.pending == 0 {
            self.advance(id);
        }
    }

    /// Starts a migration's next stage, once all replies of the current stage have arrived.
    fn advance(&mut self, id: u64) {
        let Some(migration) = self.migrations.active.get_mut(&id) else { return };
        match migration.stage {
            Stage::Versions | Stage::Values if migration.failed.is_some() => self.end(id),
            Stage::Versions => {
                migration.stage = Stage::Values;
                self.read_keys(id);
            }
            Stage::Values => {
                let values = migration.keys.iter().filter_map(|entry| entry.value.as_ref());
                let bytes: usize = values.map(|(_, value)| value.len()).sum();
                if migration.keys.iter().all(|entry| entry.value.is_none()) {
                    migration.fail(Bytes::from_static(b"+NOKEY\r\n"));
                } else if bytes > MOVED_BYTES_MAX {
                    migration.fail(Bytes::from(format!(
                        "-ERR not executed: the keys' values take {bytes} bytes, more than one MIGRATE moves \
                         ({MOVED_BYTES_MAX}, moved-bytes-max). Move fewer keys at a time\r\n"
                    )));
                }
                if migration.failed.is_some() {
                    return self.end(id);
                }
                migration.stage = Stage::Transfer;
                let (bytes, replies) = migration.requests();
                let args = args_of(&migration.args);
                let (host, port) = (String::from_utf8_lossy(args[1]), String::from_utf8_lossy(args[2]));
                let address =
                    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") };
                let timeout = Migrate::parse(&args).map_or(Duration::ZERO, |migrate| migrate.timeout);
                self.env.emit(Effect::Migrate { id, address, timeout, bytes, replies });
            }
            Stage::Transfer | Stage::Deletion => self.end(id),
        }
    }

    /// Handles the driver's result of the transfer to the target.
    pub fn handle_transfer(&mut self, id: u64, outcome: MigrateOutcome) {
        let Some(migration) = self.migrations.active.get_mut(&id) else { return };
        migration.record_transfer(outcome);
        self.delete_moved(id);
    }

    /// Deletes the keys that the target has accepted, each only if its version is unchanged.
    fn delete_moved(&mut self, id: u64) {
        let Some(migration) = self.migrations.active.get_mut(&id) else { return };
        migration.stage = Stage::Deletion;
        let database = migration.database;
        let gone: Vec<(u32, GroupId, Bytes, Revision)> = migration
            .keys
            .iter()
            .enumerate()
            .filter(|(_, entry)| entry.restored && !migration.copies)
            .map(|(at, entry)| (at as u32, entry.group, entry.key.clone(), entry.version))
            .collect();
        migration.pending = gone.len();
        if gone.is_empty() {
            return self.end(id);
        }
        let spec = command::lookup(b"del").expect("DEL is in the table");
        for (at, group, key, version) in gone {
            let args = [b"del".to_vec(), key.to_vec()];
            let watched = vec![Watched { database, key: &key, version }];
            let op = Op::Transaction(Transaction {
                watched,
                commands: vec![own_invocation(
                    spec,
                    (database, base::MappingEpoch::ANY),
                    Protocol::Resp2,
                    &args,
                )],
                ..Transaction::default()
            });
            let waiter = self.waiter(id, at);
            self.raft.write(&mut Io::new(self.env, self.connections), group, waiter, &op);
        }
    }

    fn end(&mut self, id: u64) {
        let Some(Migration { ticket, spec, args, failed, .. }) = self.migrations.active.remove(&id) else {
            return;
        };
        let args = args_of(&args);
        self.slow_log.record_reply(self.connections, self.env, ticket, ticket.since(), spec, &args);
        self.connections.reply(ticket, failed.as_deref().unwrap_or(b"+OK\r\n"));
    }

    fn waiter(&self, id: u64, at: u32) -> Waiter {
        let since =
            self.migrations.active.get(&id).map_or(self.env.now(), |migration| migration.ticket.since());
        Waiter::Migrate { id, at, since }
    }
}
