//! SIHAI BACKUP and SIHAI RESTORE: the steps by which `sihai backup` and `sihai restore` drive a node.

use super::{CommandResult, is, lossy, syntax};
use crate::args::require_number;
use crate::catalog_change::{CatalogChanger, CatalogChanges};
use crate::connection::Connections;
use crate::connection::reply::Reply;
use crate::diagnostics::slowlog::SlowLog;
use backup::Backups;
use base::GroupId;
use base::codec::Decode;
use bytes::Bytes;
use catalog::backup::{BackupChange, BackupPlan, Location, option};
use catalog::command::CatalogCommand;
use catalog::forecast::Addition;
use env::request::{ConnectionId, ReplyTicket, Waiter};
use env::{Env, Io};
use multiraft::MultiRaft;
use resp::{Protocol, Writer};
use shard::op::Op;

/// The limit on the total size of a location's URL and options.
const LOCATION_BYTES_MAX: usize = 16 << 10;
/// An upper bound on the data that a restore adds, which keeps sums of sizes from overflowing.
const ADDED_BYTES_MAX: u64 = 1 << 56;

/// A handle that runs SIHAI BACKUP and SIHAI RESTORE.
#[derive(Debug)]
pub(crate) struct BackupCommands<'a> {
    pub(crate) catalog_changes: &'a mut CatalogChanges,
    pub(crate) slow_log: &'a mut SlowLog,
    pub(crate) connections: &'a mut Connections,
    pub(crate) env: &'a mut Env,
    pub(crate) raft: &'a mut MultiRaft,
    pub(crate) backups: &'a mut Backups,
}

impl BackupCommands<'_> {
    pub(super) fn backup_command(&mut self, connection: ConnectionId, args: &[&[u8]]) -> CommandResult {
        let Some(client) = self.connections.id_of(connection) else { return Ok(()) };
        let failed = |why| format!("ERR the backup can't be taken: {why}");
        match &args[2..] {
            [step] if is(step, "open") => {
                self.backups.open_download(client, self.env.now()).map_err(failed)?;
                return self.reply(connection).ok();
            }
            [step] if is(step, "read") => {
                let piece = self.backups.read_download(client, self.env.now()).map_err(failed)?;
                self.connections.reply_consumed(connection, |reply| {
                    let Some(piece) = piece else { return reply.array(0) };
                    reply.array(5);
                    reply.bulk(piece.name.as_bytes());
                    reply.bulk(&piece.bytes);
                    [piece.is_last.into(), piece.progress.0, piece.progress.1]
                        .into_iter()
                        .for_each(|it| reply.count(it));
                });
            }
            [step] if is(step, "stop") => {
                self.changer().propose(connection, args, &CatalogCommand::Backup(BackupChange::Stop))
            }
            [step, url, full_every_ms, keep_ms, options @ ..]
                if is(step, "start") && options.len() % 2 == 0 =>
            {
                if args.iter().map(|arg| arg.len()).sum::<usize>() > LOCATION_BYTES_MAX {
                    return Err(
                        format!("ERR a URL and its options take at most {LOCATION_BYTES_MAX} bytes").into()
                    );
                }
                let options = options.chunks(2).map(|pair| (lossy(pair[0]).into(), lossy(pair[1]).into()));
                let plan = BackupPlan {
                    id: self.env.rng().next_u64(),
                    location: Location { url: lossy(url).into(), options: options.collect() },
                    full_every_ms: require_number(full_every_ms)?,
                    keep_ms: require_number(keep_ms)?,
                };
                plan.check().map_err(|why| format!("ERR the backup wasn't started: {why}"))?;
                self.start_backup(connection, args, plan);
            }
            _ => return Err(syntax()),
        }
        Ok(())
    }

    pub(super) fn restore_command(&mut self, connection: ConnectionId, args: &[&[u8]]) -> CommandResult {
        match &args[2..] {
            [step] if is(step, "note") => {
                let note = self.raft.catalog().and_then(|catalog| catalog.restore_note()).map(str::to_owned);
                self.reply(connection).with(|reply| reply.bulk_or_null(note.as_deref().map(str::as_bytes)));
            }
            [step, additions] if is(step, "fit") => {
                let additions = parse_additions(additions).ok_or("ERR that is no step of a restore")?;
                let catalog = self.raft.catalog().ok_or("TRYAGAIN this node doesn't know its cluster yet")?;
                let shortage = self.raft.memory_view().shortage_with(self.env, catalog, &additions);
                self.reply(connection)
                    .with(|reply| reply.bulk_or_null(shortage.as_deref().map(str::as_bytes)));
            }
            [step, additions] if is(step, "elements") => {
                let additions = parse_additions(additions).ok_or("ERR that is no step of a restore")?;
                let catalog = self.raft.catalog().ok_or("TRYAGAIN this node doesn't know its cluster yet")?;
                let limits =
                    self.raft.memory_view().element_limits(self.env, catalog, &additions).unwrap_or_default();
                self.reply(connection).with(|reply| {
                    reply.array(2 * limits.len());
                    limits.iter().flatten().for_each(|bytes| reply.integer(*bytes as i64));
                });
            }
            [step, shard, floor] if is(step, "revisions") => {
                let view = self.raft.view();
                let group = match require_number::<u64>(shard)? {
                    0 => Some(view.local_group),
                    shard => view.shards.iter().copied().find(|GroupId(id)| u64::from(*id) == shard),
                };
                let (group, floor) = (group.ok_or("ERR there is no such shard")?, require_number(floor)?);
                let ticket = self.connections.ticket(connection, Some(group));
                self.connections.suspend(connection);
                let io = &mut Io::new(self.env, self.connections);
                let op = Op::RaiseRevisions(base::Revision(floor));
                self.raft.write(io, group, Waiter::Client(ticket), &op);
            }
            [step, change] if is(step, "catalog") => {
                let change = BackupChange::from_bytes(Bytes::copy_from_slice(change)).ok();
                let change =
                    change.filter(BackupChange::is_of_restore).ok_or("ERR that is no step of a restore")?;

                // The slow log mustn't show the digests of passwords.
                self.changer().propose(connection, &args[..3], &CatalogCommand::Backup(change));
            }
            _ => return Err(syntax()),
        }
        Ok(())
    }

    /// Ends disconnected clients' downloads, and starts a continuous backup once its location is checked.
    pub(crate) fn tick(&mut self) {
        self.backups.retain_downloads(|client| self.connections.find(client).is_some());
        if let Some((ticket, checked)) = self.backups.poll_check(self.env.now()) {
            self.finish_start(ticket, checked);
        }
    }

    fn start_backup(&mut self, connection: ConnectionId, args: &[&[u8]], mut plan: BackupPlan) {
        let Some(ticket) = self.changer().begin(connection, args) else { return };
        // A running backup keeps its id and its location, so there is nothing to check.
        if let Some(running) = self.raft.catalog().and_then(|catalog| catalog.backup()) {
            if asks_for(self.env, &plan.location, &running.plan.location) {
                plan.location = running.plan.location.clone();
            }
            return self.finish_start(ticket, Ok(plan));
        }
        let io = &mut Io::new(self.env, self.connections);
        if let Err(why) = self.backups.begin_check(io, self.raft, ticket, plan) {
            self.finish_start(ticket, Err(why));
        }
    }

    fn finish_start(&mut self, ticket: ReplyTicket, checked: Result<BackupPlan, String>) {
        match checked {
            Ok(plan) => {
                let start = BackupChange::Start(plan, self.env.agreed_wall());
                self.changer().propose_for(ticket, &CatalogCommand::Backup(start), None);
            }
            Err(why) => {
                let mut reply = Vec::new();
                Writer::new(&mut reply, Protocol::Resp2)
                    .error(format!("ERR the backup wasn't started: {why}"));
                self.changer().finish(ticket, &reply);
            }
        }
    }

    fn changer(&mut self) -> CatalogChanger<'_> {
        let Self { catalog_changes, slow_log, connections, env, raft, .. } = self;
        CatalogChanger { catalog_changes, slow_log, connections, env, raft }
    }

    fn reply(&mut self, connection: ConnectionId) -> Reply<'_> {
        Reply { connection, connections: self.connections, env: self.env, raft: self.raft }
    }
}

/// Whether the `given` location equals the `running` backup's location, except for omitted options.
fn asks_for(env: &Env, given: &Location, running: &Location) -> bool {
    let uses_own_key = running.options.contains_key(option::NODE_KEY);
    let own_key = env.config().backup_key_file.as_ref().filter(|_| uses_own_key);
    let is_kept = |(name, value): (&String, &String)| {
        running.options.get(name).or(own_key.filter(|_| name == option::KEY_FILE)) == Some(value)
    };
    given.url == running.url && given.options.iter().all(is_kept)
}

fn parse_additions(arg: &[u8]) -> Option<Vec<Addition>> {
    let additions = Vec::<Addition>::from_bytes(Bytes::copy_from_slice(arg)).ok()?;
    let sizes = additions.iter().flat_map(|addition| addition.slot_bytes.values().copied());
    (sizes.fold(0, u64::saturating_add) <= ADDED_BYTES_MAX).then_some(additions)
}
