//! Applies one origin's replication stream to the target, in order.
//!
//! The commands of a transaction or script are applied only once all have arrived. If a command can't be
//! applied, following ends, because the copy would be inexact.

use super::own_keys::OwnKeys;

use super::DbMapping;
use super::cluster::{self, Master};
use super::deadlines::{Change, Deadlines, Pass};
use super::dialect::{Dialect, field_args};
use super::imported_keys::ImportedKeys;
use super::link::{Link, Write};
use super::list_move::ListMove;
use super::remap::{number, remap};
use super::report::inexact;
use crate::load::held::HeldValue;
use crate::load::plan::{Command, RestorePlan, to_command};
use crate::load::sender::Target;
use base::{OrdMap, OrdSet, UnixMillis};
use client::human::{plural, quoted};
use keyspace::rdb::file::Key;
use resp::Frame;
use server::clock;
use std::ops::Range;

/// The state that the initial copy passes on to following.
#[derive(Debug, Default)]
pub struct Tracking {
    /// The expiry times that were set.
    pub deadlines: Deadlines,
    /// Tracks the keys that were skipped.
    pub dialect: Dialect,
    /// The keys that were written.
    pub keys: ImportedKeys,
    /// The keys that must be compared with the origin at the end. A write whose reply was lost may have
    /// failed within its batch, an abandoned attempt of the initial copy may have overwritten a later change,
    /// and SORT may have broken ties in another order.
    pub unconfirmed: OrdSet<Vec<u8>>,
    /// The database that is selected when the origin's stream begins. An origin that is a replica passes its
    /// master's stream on, and sends no SELECT of its own.
    pub first_database: u64,
    /// How far the target's clock is ahead of this machine's.
    ahead_ms: u64,
}

impl Tracking {
    /// Creates an empty state, and measures the target's clock, by which the imported keys will expire.
    pub fn new(target: &Target) -> Result<Self, String> {
        let reply = target.connect()?.call(&[b"TIME"]).map_err(|error| target.failed(&error))?;
        let seconds = reply.elements().and_then(|parts| number(parts.first()?.as_bytes()?));
        let ahead_ms = clock::wall().until(UnixMillis(seconds.unwrap_or(0).saturating_mul(1000)));
        Ok(Self { ahead_ms, ..Self::default() })
    }

    /// The later of this machine's time and the target's.
    pub fn now(&self) -> UnixMillis {
        clock::wall().plus(self.ahead_ms)
    }
}

/// Translates an origin's commands, and sends them to the target.
pub struct Applier<'a> {
    /// Expiry times and skipped keys.
    pub tracking: Tracking,
    /// How many commands were applied.
    pub applied: u64,
    /// Lines that name skipped keys, until the caller takes them.
    pub skipped: Vec<String>,
    /// The commands since a MULTI whose EXEC hasn't arrived yet.
    transaction: Option<Vec<Command>>,
    link: Link<'a>,
    own: &'a OwnKeys,
    mapping: DbMapping,
    /// The origin, if it is one master of a cluster.
    master: Option<&'a Master>,
    /// The origin's currently selected database.
    database: u64,
    queued: Vec<Write>,
}

impl<'a> Applier<'a> {
    /// Continues where the initial copy has left `tracking`.
    pub fn new(
        link: Link<'a>,
        own: &'a OwnKeys,
        mapping: DbMapping,
        master: Option<&'a Master>,
        mut tracking: Tracking,
    ) -> Self {
        tracking.deadlines.begin_following();
        Self {
            database: tracking.first_database,
            tracking,
            applied: 0,
            skipped: Vec::new(),
            transaction: None,
            link,
            own,
            mapping,
            master,
            queued: Vec::new(),
        }
    }

    /// Applies the complete commands at the start of `input`. Returns the number of bytes consumed.
    pub fn apply(&mut self, input: &[u8]) -> Result<usize, String> {
        let mut at = 0;
        let mut translated = Ok(());
        while translated.is_ok() {
            let found = Frame::parse(&input[at..])
                .map_err(|error| format!("the origin's replication stream can't be parsed: {error}"))?;
            let Some((frame, taken)) = found else { break };
            at += taken;
            let args = frame.elements().unwrap_or_default().iter().filter_map(Frame::as_bytes);
            translated = self.receive(args.map(<[u8]>::to_vec).collect());
        }
        self.flush()?;
        self.check_lapse()?;
        translated.map(|()| at)
    }

    /// Whether the stream is between MULTI and EXEC.
    pub fn is_in_transaction(&self) -> bool {
        self.transaction.is_some()
    }

    /// Advances the running pass over the expiry times, which the module `deadlines` describes.
    pub fn step_pass(&mut self) -> Result<(), String> {
        self.change_times()?;
        self.check_lapse()
    }

    /// Returns a message for each database of the target that has fewer keys than the origin. `counts` has a
    /// lower bound on the number of keys in each of the origin's databases.
    pub fn report_missing_keys(&mut self, counts: &OrdMap<u64, u64>) -> Result<Vec<String>, String> {
        let mut wanted = OrdMap::<u64, u64>::new();
        for (database, count) in counts {
            self.mapping
                .target_of(*database)
                .into_iter()
                .for_each(|it| *wanted.entry(it).or_default() += count);
        }
        let mut lines = Vec::new();
        for (database, wanted) in wanted {
            // A user who may not count the keys leaves them unchecked.
            let Ok(Frame::Integer(size)) = self.link.read(database, to_command(&[b"DBSIZE"])) else {
                continue;
            };
            let mut count = size as u64;
            // Under `cluster-emulation yes`, DBSIZE counts only one node's shards.
            if count < wanted {
                count = 0;
                self.link.scan(database, |page| count += page.len() as u64)?;
            }
            if count < wanted {
                let keys = plural(count, "key");
                lines.push(format!("NOT exact: database {database} of the target has {keys}, and the origin has {wanted} for it. \
                     --verify names the others"));
            }
        }
        Ok(lines)
    }

    /// Gives all keys and fields the origin's expiry times.
    pub fn release(&mut self) -> Result<(), String> {
        self.tracking.deadlines.begin_pass(Pass::Release);
        while self.tracking.deadlines.is_in_pass() {
            self.change_times()?;
        }
        Ok(())
    }

    fn check_lapse(&self) -> Result<(), String> {
        if self.tracking.deadlines.has_lapsed(self.tracking.now()) {
            return Err(inexact(
                "the import was held up for minutes, so the target may have expired keys that the origin has kept",
            ));
        }
        Ok(())
    }

    /// Handles the origin's next command. A command inside a transaction is buffered until the EXEC.
    fn receive(&mut self, command: Command) -> Result<(), String> {
        let is = |name: &[u8]| command.first().is_some_and(|first| first.eq_ignore_ascii_case(name));
        match &mut self.transaction {
            None if is(b"MULTI") => self.transaction = Some(Vec::new()),
            None => self.translate(command)?,
            Some(commands) if !is(b"EXEC") => commands.push(command),
            Some(_) => self.transaction.take().into_iter().flatten().try_for_each(|it| self.translate(it))?,
        }
        Ok(())
    }

    /// Translates one command of the origin, and queues the resulting commands for the target.
    fn translate(&mut self, command: Command) -> Result<(), String> {
        let Some(name) = command.first() else { return Ok(()) };
        match (&name.to_ascii_uppercase()[..], self.master) {
            (b"SELECT", _) => {
                self.database = command.get(1).and_then(|arg| number(arg)).unwrap_or(self.database);
                return Ok(());
            }
            (b"SET", _) if self.link.is_echo(&command) => {
                return Err("the origin is the target, or a replica of it, so each change would be applied again and again. \
                            Send the origin REPLICAOF NO ONE first".into());
            }
            (b"RESTORE-ASKING" | b"CLUSTER", Some(master)) => {
                return Err(inexact(cluster::resharded(&master.origin.address)));
            }
            _ => {}
        }
        let (database, commands) = remap(self.mapping, self.database, command)?;
        for command in commands {
            let now = self.tracking.now();
            let translated = self.tracking.dialect.translate(self.database, command, now);
            let translated = translated.map_err(inexact)?;
            self.skipped.extend(translated.skipped);
            for command in translated.commands {
                for command in self.own.guard(database, command).map_err(inexact)? {
                    self.queue(database, command, now)?;
                }
                self.applied += 1;
            }
        }
        Ok(())
    }

    fn queue(&mut self, database: u64, mut command: Command, now: UnixMillis) -> Result<(), String> {
        self.tracking.keys.track(database, &command);
        match (&command[0][..], &command[1..], self.master) {
            (b"FLUSHDB", ..) => return self.delete_imported_keys(database),
            (b"FLUSHALL", ..) => {
                return self
                    .tracking
                    .keys
                    .databases()
                    .into_iter()
                    .try_for_each(|it| self.delete_imported_keys(it));
            }
            // The target's own libraries stay.
            (b"FUNCTION", [flush, ..], _) if flush == b"FLUSH" => {
                let names = self.tracking.keys.take_libraries().into_iter();
                self.queued
                    .extend(names.map(|name| (database, to_command(&[b"FUNCTION", b"DELETE", &name]))));
                return Ok(());
            }
            // Every master of a Redis Cluster sends its own FUNCTION LOAD, but the target has only one set of
            // libraries.
            (b"FUNCTION", [load, source], Some(_)) if load == b"LOAD" => {
                command = to_command(&[b"FUNCTION", b"LOAD", b"REPLACE", source]);
            }
            (b"RESTORE", [_, _, _, ..], _) => return self.queue_restore(database, command, now),
            (b"LMOVEM", ..) if let Some(block) = ListMove::parse(&command) => {
                let writes = block.writes(&self.read(database, block.query())?);
                writes.iter().for_each(|write| self.tracking.keys.track(database, write));
                self.queued.extend(writes.into_iter().map(|write| (database, write)));
                return Ok(());
            }
            (b"SORT", options, _) if options.iter().any(|option| option.eq_ignore_ascii_case(b"by")) => {
                self.confirm_later(&command)
            }
            // Drop the condition. It held at the origin, or the command wouldn't have been sent, and the
            // target's postponed time might not satisfy it.
            (b"PEXPIREAT", ..) => command.truncate(3),
            (b"HPEXPIREAT", ..) => match self.resolve_condition(database, command)? {
                Some(resolved) => command = resolved,
                None => return Ok(()),
            },
            _ => {}
        }
        self.tracking.deadlines.postpone_command(now, database, &mut command);
        self.queued.push((database, command));
        Ok(())
    }

    /// Queues a RESTORE. Its dump is decoded, because it may hold expiry times of fields, which must be
    /// postponed, and may be too large for one write.
    fn queue_restore(&mut self, database: u64, mut command: Command, now: UnixMillis) -> Result<(), String> {
        let value = keyspace::rdb::read_any_dump(&command[3])
            .map_err(|error| inexact(format!("RESTORE {} can't be read: {error}", quoted(&command[1]))))?;
        let expires_at = number(&command[2]).filter(|at| *at > 0).map(UnixMillis);
        let value = HeldValue::Whole(value);
        let key =
            Key { database, key: command.swap_remove(1), value, expires_at, idle_s: None, frequency: None };
        let key = self.tracking.deadlines.postpone_key(now, database, key)?;
        let commands = RestorePlan::new(&key, true)?.into_commands()?;
        self.queued.extend(commands.into_iter().map(|command| (database, command)));
        Ok(())
    }

    /// Rewrites a conditional HPEXPIREAT to name only the fields for which the condition held; `None` if
    /// there is none.
    fn resolve_condition(&mut self, database: u64, mut command: Command) -> Result<Option<Command>, String> {
        let (Some(Range { start: 6, end }), Some(new)) =
            (field_args(&command), command.get(2).and_then(|at| number(at)))
        else {
            return Ok(Some(command));
        };
        let condition = command.remove(3).to_ascii_uppercase();
        // The origin sends the command only if it changed something, but Valkey and Redis 7.4 still list all
        // fields.
        if end == 7 {
            return Ok(Some(command));
        }
        let query = [&to_command(&[b"HPEXPIRETIME", &command[1]]), &command[3..]].concat();
        let times = self.read(database, query)?;
        let fields = command.split_off(5).into_iter().zip(times.elements().unwrap_or_default());
        let fields = fields.filter_map(|(field, time)| {
            let old = parse_expiry(time)
                .map(|at| self.tracking.deadlines.origin_time(database, &command[1], &field, at).0);
            let holds = match &condition[..] {
                b"NX" => old.is_none(),
                b"XX" => old.is_some(),
                b"GT" => old.is_some_and(|old| new > old),
                _ => old.is_none_or(|old| new < old),
            };
            holds.then_some(field)
        });
        let fields: Vec<_> = fields.collect();
        command[4] = fields.len().to_string().into_bytes();
        Ok((!fields.is_empty()).then(|| [command, fields].concat()))
    }

    /// Applies a flush by deleting only the keys that this origin has sent. The target's own keys must stay,
    /// and so must the keys from a Redis Cluster's other masters.
    fn delete_imported_keys(&mut self, database: u64) -> Result<(), String> {
        self.flush()?;
        let (imported, mut keys) = (&self.tracking.keys, Vec::new());
        let scanned = self.link.scan(database, |page| {
            keys.extend(page.into_iter().filter(|key| imported.contains(database, key)).map(<[u8]>::to_vec))
        });
        scanned.map_err(inexact)?;
        for key in keys {
            self.queue(database, to_command(&[b"DEL", &key]), self.tracking.now())?;
        }
        self.tracking.keys.clear(database);
        Ok(())
    }

    /// One step of the running pass: changes the times of the keys and fields that still have one.
    fn change_times(&mut self) -> Result<(), String> {
        let changes = self.tracking.deadlines.step(self.tracking.now());
        let writes = Vec::from_iter(changes.iter().map(|change| (change.database, expiry_command(change))));
        let replies = self.link.write(&writes).map_err(inexact)?;
        for (change, reply) in changes.into_iter().zip(replies) {
            self.tracking.deadlines.complete_change(change, reply.as_ref().is_none_or(has_set_expiry));
        }
        Ok(())
    }

    /// Sends the queued writes, and then a read.
    fn read(&mut self, database: u64, command: Command) -> Result<Frame, String> {
        self.flush()?;
        self.link.read(database, command).map_err(inexact)
    }

    fn flush(&mut self) -> Result<(), String> {
        let writes = std::mem::take(&mut self.queued);
        let replies = self.link.write(&writes).map_err(inexact)?;
        for ((_, command), _) in writes.iter().zip(replies).filter(|(_, reply)| reply.is_none()) {
            self.confirm_later(command);
        }
        Ok(())
    }

    /// Records the keys of a command, which will be compared with the origin when following ends.
    fn confirm_later(&mut self, command: &Command) {
        let args = Vec::from_iter(command.iter().map(Vec::as_slice));
        let keys = command::resolve(&args).ok().into_iter().flat_map(|spec| spec.keys(&args));
        self.tracking.unconfirmed.extend(keys.map(<[u8]>::to_vec));
    }
}

/// The command that sets a change's expiry time, unless the key or field no longer has an expiry time.
fn expiry_command(change: &Change) -> Command {
    let at = change.to.0.max(1).to_string();
    match &change.field {
        None => to_command(&[b"PEXPIREAT", &change.key, at.as_bytes(), b"XX"]),
        Some(field) => {
            to_command(&[b"HPEXPIREAT", &change.key, at.as_bytes(), b"XX", b"FIELDS", b"1", field])
        }
    }
}

/// Whether the reply to an [`expiry_command`] shows that it took effect.
fn has_set_expiry(reply: &Frame) -> bool {
    matches!(reply.elements().and_then(<[Frame]>::first).unwrap_or(reply), Frame::Integer(1..))
}

/// The time of one field in a reply of HPEXPIRETIME.
fn parse_expiry(reply: &Frame) -> Option<UnixMillis> {
    let Frame::Integer(at) = reply else { return None };
    u64::try_from(*at).ok().map(UnixMillis)
}
