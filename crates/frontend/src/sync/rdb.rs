//! RDB export: all databases as one RDB file, for a SYNC or PSYNC client (a Redis replica, `redis-cli --rdb`,
//! `sihai export`).
//!
//! `begin_export` starts an export, and `advance_exports` drives it. All shards take a snapshot at one point
//! in time after the request (see `Barrier`). The chunks are read from disk one by one, converted, and sent
//! as fast as the client reads. So an export holds one chunk in memory however slow its client is, and no
//! shard waits for it. The chunks of a large value are read twice (see `Converter`).
//!
//! Invariants: an incomplete file never gets its end mark, and every wait has a timeout (see `Stall`).

use crate::connection::reply::CommandResult;
use crate::sync::needs::Needs;
use crate::sync::stream::{Address, ReplicationId};
use crate::sync::{Exporter, ReplConf};
use barrier::Barrier;
use base::database::Extension;
use base::{DatabaseId, Duration, GroupId, Index, NodeId, OrdMap, Time, UnixMillis};
use bytes::Bytes;
use command::{Spec, id};
use convert::Converter;
use env::Env;
use env::api::{ClientId, Effect, Level};
use env::faults::{Fault, LOCAL_GROUP_DAMAGED};
use env::request::{ConnectionId, ReplyTicket};
use env::wal::DiskRead;
use env::wire::{ChunkId, PeerMessage};
use keyspace::AssembledKey;
use keyspace::rdb::file::{OMITTED_FIELD, Writer};
use keyspace::rdb::{VERSION, VERSION_FIELD_EXPIRY, VERSION_REDIS_7_0};
use multiraft::replica::Replica;
use remote_snapshot::SnapshotSource;
use shard::state_machine::crdt::CRDT_CHUNK;
use shard::state_machine::uploads::UPLOAD_CHUNK;
use stalls::Stall;
use storage::{DiskRequest, SnapshotId};

mod barrier;
mod convert;
mod diskless;
mod memory;
mod remote_snapshot;
mod stalls;

/// Backpressure: no chunk is read while this much output waits for the client.
const READ_AHEAD_BYTES: usize = 2 << 20;

/// A client that reads nothing for this long is disconnected.
const SLOW_CLIENT_TIMEOUT: Duration = Duration::from_secs(60);

/// The largest file for a client without `capa eof`. Such a client needs the length first, so the whole file
/// is buffered.
const SIZED_BYTES_MAX: usize = 64 << 20;

/// How often a waiting client gets a newline as a keepalive.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);

/// The length of the EOF mark, and of a replication id.
const END_MARK_BYTES: usize = 40;

/// An export in progress.
pub(super) struct Export {
    ticket: ReplyTicket,
    replconf: ReplConf,
    /// Created when the file begins. From then on only file data can be sent.
    writer: Option<Writer>,
    /// The mark that ends the file on the connection.
    eof_mark: Vec<u8>,
    /// The whole file so far, for a client that needs its length first.
    buffered: Option<Vec<u8>>,
    /// The replication id, for PSYNC.
    replid: Option<ReplicationId>,
    /// The `+FULLRESYNC` line before the file.
    preamble: Vec<u8>,
    /// The index of each database at the barrier.
    databases: OrdMap<DatabaseId, u64>,
    /// The optional features in the file so far.
    needs: Needs,
    barrier: Barrier,
    /// How often the export has started again because a snapshot was lost.
    restarts: u32,
    stall: Stall,
    parts: Vec<ExportPart>,
    /// The part being sent, and its conversion.
    part_index: usize,
    converter: Converter,
    reading: bool,
    /// The remote chunk request in flight: node, chunk and send time.
    fetching: Option<(NodeId, ChunkId, Time)>,
    /// Converted but not yet sent: a single value may exceed the client's output limit.
    unsent: Bytes,
    /// When the client last accepted data or got a keepalive.
    progress_at: Time,
}

/// One group's part of an export.
#[derive(Clone, Copy, Debug)]
struct ExportPart {
    group: GroupId,
    stage: Stage,
    /// The snapshot comes from another node, `source`.
    is_remote: bool,
    source: Option<SnapshotSource>,
    /// Whether the part's snapshot has hash fields with a TTL.
    fields_expire: bool,
}

#[derive(Clone, Copy, Debug)]
enum Stage {
    /// No snapshot has begun yet.
    Pending,
    /// This snapshot is being written.
    Writing(SnapshotId),
    /// The snapshot is complete on disk.
    OnDisk { id: SnapshotId, chunks: u32 },
    /// The snapshot is read from the keyspace, as of this log index.
    InMemory(Index),
}

impl ExportPart {
    fn pending(group: GroupId) -> Self {
        Self { group, stage: Stage::Pending, is_remote: false, source: None, fields_expire: false }
    }

    /// The group and the log index of its snapshot, once that is readable.
    fn snapshot_index(&self) -> Option<(GroupId, Index)> {
        match self.stage {
            Stage::OnDisk { id, .. } => Some((self.group, id.index)),
            Stage::InMemory(index) => Some((self.group, index)),
            Stage::Pending | Stage::Writing(_) => None,
        }
    }
}

impl std::fmt::Debug for Export {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Export")
            .field("parts", &self.parts)
            .field("at", &self.part_index)
            .finish_non_exhaustive()
    }
}

impl Export {
    /// The client that receives the file.
    pub(super) fn client(&self) -> ClientId {
        self.ticket.client()
    }

    fn has_begun(&self) -> bool {
        self.writer.is_some()
    }

    /// Updates the stage of a part from its local replica. Fails if the snapshot was abandoned or replaced.
    fn check_local_part(&mut self, at: usize, replica: &Replica) -> Result<(), String> {
        let ExportPart { group, stage, .. } = self.parts[at];
        match stage {
            Stage::Pending => {}
            Stage::Writing(id) => {
                if replica.snapshot().id() == id {
                    self.parts[at].stage =
                        Stage::OnDisk { id, chunks: replica.snapshot().chunks.len() as u32 };
                } else if !replica.is_writing_snapshot(id) {
                    return Err(format!(
                        "the snapshot of {group} was abandoned, for a split, for lack of disk space or for one from its leader; retry"
                    ));
                }
            }
            Stage::InMemory(_) if replica.has_diskless_snapshot() => {}
            Stage::InMemory(_) => {
                return Err(format!("{group} was emptied or replaced while it was read from memory; retry"));
            }
            Stage::OnDisk { id, .. } if replica.snapshot().id() == id => {}
            Stage::OnDisk { .. } => {
                return Err(format!(
                    "the snapshot of {group} was replaced meanwhile: its replica has moved, the client is too slow, or the \
                     node too busy; retry"
                ));
            }
        }
        Ok(())
    }

    /// Checks that a part without a local replica can still be obtained from another node.
    fn check_remote_part(&self, at: usize, env: &Env) -> Result<(), String> {
        let ExportPart { group, stage, is_remote, source, .. } = self.parts[at];
        if !is_remote {
            return Err(format!(
                "this node has no replica of {group} at the moment; use a node that has one"
            ));
        }
        if !self.replconf.rdb_only {
            return Err(format!(
                "only a node that keeps every shard can be followed, and this one has no replica of {group}"
            ));
        }
        match source.filter(|source| env.now().since(source.last_contact) > env.config().request_timeout) {
            Some(SnapshotSource { node, .. }) if !matches!(stage, Stage::Pending) => {
                Err(format!("node {node} has stopped serving its snapshot of {group}; retry"))
            }
            _ => Ok(()),
        }
    }

    /// Converts a chunk of a snapshot, and leaves the result in the writer.
    fn convert(&mut self, chunk: &[u8], now: UnixMillis) -> Result<(), String> {
        // CRDT chunks hold only metadata, since the keys of available databases are in ordinary chunks.
        // Upload chunks hold writes that haven't been executed.
        let has_keys = !matches!(chunk.first(), Some(&(CRDT_CHUNK | UPLOAD_CHUNK)));
        let Some(writer) = self.writer.as_mut().filter(|_| has_keys) else {
            self.converter.skip_chunk();
            return Ok(());
        };
        self.converter.convert(chunk, writer, &mut |found: &AssembledKey| {
            // A dropped database has no index.
            let database = *self.databases.get(&found.database)?;
            // A follower keeps an expired key: the stream will either extend its TTL or delete it.
            if self.replconf.rdb_only && found.expires_at.is_some_and(|at| at <= now) {
                return None;
            }
            self.needs.add(database as usize, found.value.kind().extension());
            Some(database)
        })
    }

    /// Queues the converted data for the client.
    fn queue_converted(&mut self) -> Result<(), String> {
        let bytes = self.writer.as_mut().map(Writer::take).unwrap_or_default();
        let Some(buffered) = &mut self.buffered else {
            self.unsent = bytes.into();
            return Ok(());
        };
        buffered.extend_from_slice(&bytes);
        if buffered.len() > SIZED_BYTES_MAX {
            return Err(format!(
                "there are more than {SIZED_BYTES_MAX} bytes of data: send REPLCONF capa eof before SYNC to have them streamed without \
                 their length"
            ));
        }
        Ok(())
    }
}

impl Exporter<'_> {
    /// Begins an export for SYNC or PSYNC.
    pub(super) fn begin_export(
        &mut self,
        export_id: u64,
        connection: ConnectionId,
        spec: &Spec,
        address: Address,
    ) -> CommandResult {
        let Some(client) = self.connections.get(connection) else { return Ok(()) };
        let (id, replconf, index) = (client.id(), client.replconf, client.database());
        if replconf.functions_only {
            return self.export_functions(connection, spec.id == id::SYNC && replconf.rdb_only);
        }
        if self.raft.database(index).is_none() {
            return Err(self.raft.replicas().missing_database_error(index));
        }
        if self.env.faults_of(self.env.me()).contains(&Fault::LocalGroupDamaged) {
            return Err(LOCAL_GROUP_DAMAGED.into());
        }
        // A replica retries every second, so check for foreseeable failures before taking any snapshot.
        if replconf.rdb_only {
            let fields_expire = self.raft.replicas().iter().any(Replica::fields_expire);
            self.held_obstacle()
                .map_or_else(|| choose_version(replconf, fields_expire), Err)
                .map_err(|why| format!("ERR the data can't be given: {why}"))?;
        } else {
            self.admit_follower(&address, replconf)?;
        }
        let eof_mark = self.random_mark();
        let replid = (spec.id == id::PSYNC).then(|| self.random_mark());
        let ticket = self.connections.suspend_for_reply(connection);
        let mut groups = self.raft.view().shards.clone();
        groups.push(self.raft.view().local_group);
        let export = Export {
            ticket,
            replconf,
            writer: None,
            eof_mark,
            buffered: (!replconf.capa_eof).then(Vec::new),
            replid: replid.clone(),
            preamble: Vec::new(),
            databases: OrdMap::new(),
            needs: Needs::default(),
            barrier: Barrier::default(),
            restarts: 0,
            stall: Stall::new(self.env.now()),
            parts: groups.into_iter().map(ExportPart::pending).collect(),
            part_index: 0,
            converter: Converter::new(),
            reading: false,
            fetching: None,
            unsent: Bytes::new(),
            progress_at: self.env.now(),
        };
        self.exports.insert(export_id, export);
        if !replconf.rdb_only {
            self.add_follower(id, address, replconf, replid);
        }
        Ok(())
    }

    /// The id of this client's export, if it has one.
    pub(super) fn export_of(&self, client: ClientId) -> Option<u64> {
        self.exports.iter().find(|(_, export)| export.client() == client).map(|(export_id, _)| *export_id)
    }

    fn random_mark(&mut self) -> Vec<u8> {
        let digit = |_| b"0123456789abcdef"[(self.env.rng().next_u64() & 15) as usize];
        (0..END_MARK_BYTES).map(digit).collect()
    }

    /// Advances every export as far as its client and the disk allow.
    pub fn advance_exports(&mut self) {
        let ids: Vec<u64> = self.exports.keys().copied().collect();
        for export_id in ids {
            // A follower must have collected all applied changes when its snapshot begins.
            self.flush_replication_stream();
            if let Err(why) = self.step_export(export_id) {
                self.fail_export(export_id, &sync_error(&why));
            }
        }
    }

    /// Periodic work: lease renewals, keepalives and timeouts.
    pub(crate) fn tick_exports(&mut self) {
        if self.exports.is_empty() {
            return;
        }
        self.advance_exports();
        for export_id in self.exports.keys().copied().collect::<Vec<u64>>() {
            self.request_snapshot_leases(export_id);
            self.check_stall(export_id);
        }
        let now = self.env.now();
        let mut slow = Vec::new();
        for (export_id, export) in self.exports.iter_mut() {
            let idle = now.since(export.progress_at);
            let nothing_sent = !export.has_begun() || export.buffered.is_some();
            if nothing_sent && idle >= KEEPALIVE_INTERVAL {
                export.progress_at = now;
                self.connections.push(export.ticket.connection(), |out| out.push(b'\n'));
            } else if export.has_begun() && idle >= SLOW_CLIENT_TIMEOUT {
                slow.push(*export_id);
            }
        }
        for export_id in slow {
            self.fail_export(export_id, b"-ERR the client has read nothing for too long\r\n");
        }
    }

    fn step_export(&mut self, export_id: u64) -> Result<(), String> {
        self.add_new_parts(export_id);
        self.step_diskless(export_id)?;
        let Some(export) = self.exports.get_mut(&export_id) else { return Ok(()) };
        let Some(client) = self.connections.of(export.ticket) else {
            self.drop_export(export_id);
            return Ok(());
        };
        let waiting = client.output_bytes();
        self.check_parts(export_id).or_else(|why| self.restart_export(export_id, why))?;
        let Some(export) = self.exports.get(&export_id) else { return Ok(()) };
        if matches!(export.barrier, Barrier::Waiting { .. }) {
            self.request_barrier(export_id);
            return Ok(());
        }
        let is_readable = export.parts.iter().all(|part| part.snapshot_index().is_some());
        if !is_readable || export.reading || waiting >= READ_AHEAD_BYTES {
            return Ok(());
        }
        // A replica deletes its data only after receiving the whole file, so stopping it now is harmless.
        let (client, has_begun, mut needs) = (export.client(), export.has_begun(), export.needs.clone());
        needs.add(0, export.parts.iter().any(|part| part.fields_expire).then_some(Extension::FieldExpiry));
        if self.stop_unless_supported(client, &needs) {
            return Ok(());
        }
        if !has_begun {
            self.open_export(export_id)?;
        }
        let Some(export) = self.exports.get_mut(&export_id) else { return Ok(()) };
        export.progress_at = self.env.now();
        if !export.unsent.is_empty() {
            let bytes = export.unsent.split_to(export.unsent.len().min(READ_AHEAD_BYTES));
            self.connections.push(export.ticket.connection(), |out| out.extend_from_slice(&bytes));
            if !export.unsent.is_empty() || waiting + bytes.len() >= READ_AHEAD_BYTES {
                return Ok(());
            }
        }
        match export.barrier {
            Barrier::Captured => self.read_from_memory(export_id),
            _ => self.read_next_chunk(export_id),
        }
    }

    /// Fails if a part that isn't sent yet has lost its snapshot or its replica.
    fn check_parts(&mut self, export_id: u64) -> Result<(), String> {
        let Some(export) = self.exports.get_mut(&export_id) else { return Ok(()) };
        for at in export.part_index..export.parts.len() {
            let group = export.parts[at].group;
            let is_local = group == self.raft.view().local_group;
            let is_here = self.raft.replica(group).is_some_and(|replica| !replica.is_loading());
            if matches!(export.barrier, Barrier::Waiting { .. }) {
                export.parts[at].is_remote = !is_here && !is_local;
            }
            if !is_here || export.parts[at].is_remote {
                export.check_remote_part(at, self.env)?;
                continue;
            }
            self.raft.snapshots_of(group).into_iter().for_each(|it| it.keep(self.env.now()));
            if let Some(replica) = self.raft.replica(group) {
                export.check_local_part(at, replica)?;
            }
        }
        Ok(())
    }

    /// Chooses the version and sends everything that precedes the keys. Functions come first, as Redis writes
    /// them.
    fn open_export(&mut self, export_id: u64) -> Result<(), String> {
        let Some(export) = self.exports.get(&export_id) else { return Ok(()) };
        let version = choose_version(export.replconf, export.parts.iter().any(|part| part.fields_expire))?;
        let mut writer = Writer::for_version(version).ok_or("this RDB version isn't written")?;
        let indexes: Vec<(GroupId, Index)> =
            export.parts.iter().filter_map(ExportPart::snapshot_index).collect();
        let Some(offset) = self.start_follower_snapshot(export.client(), &indexes)? else { return Ok(()) };
        writer.aux(b"sihai-ver", self.env.config().version.as_bytes());
        for database in self.omitted_databases() {
            writer.aux(OMITTED_FIELD, database.as_bytes());
            self.env.log(Level::Warn, format!("an export or a replica's snapshot leaves out {database}"));
        }
        for library in self.raft.catalog().into_iter().flat_map(|meta| meta.scripts().libraries()) {
            writer.function(&library.code);
        }
        let Some(export) = self.exports.get_mut(&export_id) else { return Ok(()) };
        export.writer = Some(writer);
        if let Some(replid) = &export.replid {
            export.preamble = [b"+FULLRESYNC ", &replid[..], format!(" {offset}\r\n").as_bytes()].concat();
        }
        if export.buffered.is_none() {
            let start = [&export.preamble[..], b"$EOF:", &export.eof_mark, b"\r\n"].concat();
            self.connections.push(export.ticket.connection(), |out| out.extend_from_slice(&start));
        }
        Ok(())
    }

    /// Sends an RDB file of the function libraries.
    fn export_functions(&mut self, connection: ConnectionId, wants_only_file: bool) -> CommandResult {
        if !wants_only_file {
            return Err("ERR rdb-filter-only needs REPLCONF rdb-only 1, and SYNC".into());
        }
        let mut writer = Writer::new();
        for library in self.raft.catalog().into_iter().flat_map(|meta| meta.scripts().libraries()) {
            writer.function(&library.code);
        }
        let file = writer.finish();
        self.connections.reply_now(connection, |out| {
            out.extend([format!("${}\r\n", file.len()).into_bytes(), file].concat())
        });
        Ok(())
    }

    /// Describes the local databases of other nodes, which this node can't read.
    fn omitted_databases(&self) -> Vec<String> {
        let Some(meta) = self.raft.catalog() else { return Vec::new() };
        let is_member = |home: &NodeId| meta.active_member(*home).is_some();
        let copies = meta.databases().iter().flat_map(|(index, record)| {
            // A removed node's copy is reported only if no member has a copy of the database.
            let has_member = record.homes().any(|home| is_member(&home));
            record
                .homes()
                .filter(move |home| is_member(home) || !has_member)
                .map(move |it| (index, record, it))
        });
        let omitted = copies.filter(|(.., home)| *home != self.env.me()).map(|(index, record, home)| {
            let name = record.name.as_deref().unwrap_or_default();
            let address = meta.nodes().get(&home).map_or("gone", |member| &member.addresses.client);
            format!("database {} ('{name}'), which is local to node {home} ({address})", index.0)
        });
        omitted.collect()
    }

    /// Requests the next chunk, or ends the file.
    fn read_next_chunk(&mut self, export_id: u64) -> Result<(), String> {
        let Some(export) = self.exports.get_mut(&export_id) else { return Ok(()) };
        while let Some(ExportPart { group, stage: Stage::OnDisk { id, chunks }, is_remote, source, .. }) =
            export.parts.get(export.part_index).copied()
        {
            let number = export.converter.next_chunk();
            if number < chunks {
                export.reading = true;
                if let Some(SnapshotSource { node, .. }) = source.filter(|_| is_remote) {
                    let name = ChunkId { group, index: id.index, term: id.term, number };
                    export.fetching = Some((node, name, self.env.now()));
                    self.env.send(node, &PeerMessage::ChunkRequest(name));
                    return Ok(());
                }
                let token = self.env.disk_token();
                self.env.disk_reads_mut().insert(token, DiskRead::Export(export_id));
                let read = DiskRequest::ReadChunk { token, group, snapshot: id, number };
                self.env.emit(Effect::Disk(read));
                return Ok(());
            }
            if !export.converter.is_between_values() {
                return Err(format!("the snapshot of {group} ends within a value"));
            }
            (export.part_index, export.converter) = (export.part_index + 1, Converter::new());
        }
        self.end_export(export_id);
        Ok(())
    }

    /// Handles a chunk from the disk or a peer. `None` means that it couldn't be read.
    pub fn handle_export_chunk(&mut self, export_id: u64, chunk: Option<Bytes>) {
        let Some(export) = self.exports.get_mut(&export_id) else { return };
        export.reading = false;
        let Some(chunk) = chunk else {
            return self.fail_export(export_id, b"-ERR a chunk of a snapshot can't be read\r\n");
        };
        if let Err(why) = export.convert(&chunk, self.env.wall()).and_then(|()| export.queue_converted()) {
            return self.fail_export(export_id, format!("-ERR {why}\r\n").as_bytes());
        }
        self.check_memory(export_id);
    }

    fn end_export(&mut self, export_id: u64) {
        let Some(mut export) = self.exports.remove(&export_id) else { return };
        let mut bytes = export.writer.take().map(Writer::finish).unwrap_or_default();
        if let Some(buffered) = export.buffered.take() {
            let mut all = std::mem::take(&mut export.preamble);
            all.extend_from_slice(format!("${}\r\n", buffered.len() + bytes.len()).as_bytes());
            all.extend_from_slice(&buffered);
            all.extend_from_slice(&bytes);
            bytes = all;
        } else {
            bytes.extend_from_slice(&export.eof_mark);
        }
        let (connection, client) = (export.ticket.connection(), export.ticket.client());
        self.connections.reply(export.ticket, &bytes);
        match export.replconf.rdb_only {
            true => self.connections.close_after_reply(connection),
            false => self.finish_follower_snapshot(client),
        }
    }

    fn drop_export(&mut self, export_id: u64) -> Option<Export> {
        let export = self.exports.remove(&export_id)?;
        self.release_barrier(&export.barrier);
        self.release_diskless(&export);
        self.remove_follower(export.client());
        Some(export)
    }

    /// Ends an export with this error reply. If file data has been sent, the reason is logged instead.
    fn fail_export(&mut self, export_id: u64, error: &[u8]) {
        if self.exports.get(&export_id).is_some_and(|export| export.has_begun() && export.buffered.is_none())
        {
            let why = String::from_utf8_lossy(error.trim_ascii());
            self.env.log(Level::Warn, format!("an export to a client was aborted: {why}"));
        }
        self.abort_export(export_id, error);
    }

    /// Replies with this error or, if file data has already been sent, disconnects in the middle of the file.
    pub(super) fn abort_export(&mut self, export_id: u64, error: &[u8]) {
        let Some(export) = self.drop_export(export_id) else { return };
        if self.connections.of(export.ticket).is_none() {
            return;
        }
        let has_sent_data = export.has_begun() && export.buffered.is_none();
        self.connections.reply(export.ticket, if has_sent_data { b"" } else { error });
        // After a failed PSYNC, Redis tries SYNC on the same connection, and would then never send ACKs.
        if has_sent_data || export.replid.is_some() {
            self.connections.close_after_reply(export.ticket.connection());
        }
    }
}

/// The RDB version for a client: the version that the client has requested or is known to read, or else a
/// default that can hold the data.
fn choose_version(replconf: ReplConf, fields_expire: bool) -> Result<u16, String> {
    match replconf.version {
        Some(version) if fields_expire && version < VERSION_FIELD_EXPIRY => Err(format!(
            "fields of hashes expire, and a file of RDB version {version} can't store that. Version {VERSION_FIELD_EXPIRY} can (sihai \
             export --rdb-version {VERSION_FIELD_EXPIRY}), for Redis 7.4 and later, or Sihai; Valkey needs release 9 or later"
        )),
        Some(version) => Ok(version),
        None if fields_expire => Ok(VERSION_FIELD_EXPIRY),
        None if replconf.rdb_only => Ok(VERSION),
        // The client may be any Redis since 7.0.
        None => Ok(VERSION_REDIS_7_0),
    }
}

/// The error reply to a SYNC that fails. A cause that ends with "; retry" makes `sihai export` start again.
pub(super) fn sync_error(why: &str) -> Vec<u8> {
    format!("-ERR the data can't be given: {why}\r\n").into_bytes()
}

/// The index of each database that this node can read.
pub(super) fn database_numbers(databases: &[Option<DatabaseId>]) -> OrdMap<DatabaseId, u64> {
    databases.iter().zip(0..).filter_map(|(id, number)| Some(((*id)?, number))).collect()
}
