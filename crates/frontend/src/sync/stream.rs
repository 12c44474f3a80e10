//! The replication stream: committed changes as Redis commands, for clients that attach as replicas (SYNC,
//! PSYNC). They are called followers here, since a replica in Sihai is a member of a Raft group.
//!
//! A follower gets an RDB export, then the changes that this node has applied since its snapshot, then the
//! live stream (`flush_replication_stream`). The source is this node's own replicas, so a leader change
//! doesn't matter. Each shard's changes come in log order; a cross-shard transaction comes shard by shard.
//!
//! Invariants:
//! - A follower never diverges with its link up. A change that can't be expressed as commands, or that this
//!   follower can't execute, drops the link with a logged reason; the follower then resynchronizes, as after
//!   any loss of its master.
//! - All followers get the same live bytes at the same offsets, so their ACKs compare with
//!   `master_repl_offset`.

use crate::connection::Connections;
use crate::sync::{Exporter, ReplConf, rdb};
use base::{DatabaseId, Duration, GroupId, Index, Time};
use bytes::Bytes;
use env::api::{ClientId, Level};
use follower::{Follower, State};
use output::Output;
use shard::change_stream::applied::AppliedChange;
use shard::change_stream::{Argv, Propagation, argv};
use status::format::split_address;
use status::replication::ReplicationStatus;
use std::collections::BTreeMap;

mod follower;
mod output;

/// An idle stream carries a PING this often.
const PING_PERIOD: Duration = Duration::from_secs(10);

/// A server that failed to load a snapshot with field expiry isn't offered another for this long. It retries
/// every second, and each attempt would cost a snapshot of every shard.
const REJECT_PERIOD: Duration = Duration::from_secs(60);

/// The stream and its followers.
#[derive(Debug, Default)]
pub(crate) struct ReplicationStream {
    followers: BTreeMap<ClientId, Follower>,
    /// The number of log entries that this node had applied when the first of the current followers attached.
    base_offset: u64,
    /// Bytes streamed since the node started.
    streamed_bytes: u64,
    /// The database that the stream selected last.
    selected: Option<usize>,
    streamed_at: Time,
    /// The function libraries as last streamed; `libraries_index` is the catalog index that they reflect.
    libraries: BTreeMap<String, Bytes>,
    libraries_index: Index,
    /// Servers that failed to load a snapshot with field expiry, by host and listening port, and when.
    failed_loads: BTreeMap<(String, u16), Time>,
}

impl ReplicationStream {
    /// Whether this client is a follower.
    pub(crate) fn has(&self, client: ClientId) -> bool {
        self.followers.contains_key(&client)
    }

    fn offset(&self) -> u64 {
        self.base_offset + self.streamed_bytes
    }

    /// The data of `INFO replication`.
    pub(crate) fn status(&self, connections: &Connections, now: Time) -> ReplicationStatus {
        let followers = connections
            .iter()
            .filter_map(|client| Some(self.followers.get(&client.id())?.status(client.replconf.port, now)));
        ReplicationStatus {
            followers: followers.collect(),
            base_offset: self.base_offset,
            streamed_bytes: self.streamed_bytes,
        }
    }
}

impl Exporter<'_> {
    /// Registers a client that has requested a snapshot and the changes after it.
    pub(super) fn add_follower(&mut self, client: ClientId, address: &str, replconf: ReplConf) {
        self.flush_replication_stream();
        if self.stream.followers.is_empty() {
            let groups = std::iter::once(&GroupId::META).chain(&self.raft.view().shards);
            let replicas = groups.filter_map(|group| self.raft.replica(*group));
            self.stream.base_offset = replicas.map(|replica| replica.applied().0).sum();
            self.stream.streamed_at = self.env.now();
            // The snapshot will contain the libraries, so only record them.
            self.library_changes();
        }
        // Forces a SELECT, so that the stream from here on is at least as long as the new follower's backlog,
        // whose length is subtracted from the offset.
        self.stream.selected = None;
        let (host, port) = split_address(address);
        self.stream.followers.insert(client, Follower::new(host, port, replconf, self.env.now()));
        self.raft.set_streaming(true);
    }

    /// Whether this server has just failed to load a snapshot with field expiry.
    pub(super) fn has_failed_to_load(&self, address: &str, replconf: ReplConf) -> bool {
        let host = split_address(address).0.to_string();
        replconf.port.is_some_and(|port| self.stream.failed_loads.contains_key(&(host, port)))
    }

    /// Called before a follower's snapshot is sent, with its RDB version and each shard's log index. Returns
    /// the snapshot's stream offset. `flush_replication_stream` must have been called since the last
    /// entry was applied.
    pub(super) fn start_follower_snapshot(
        &mut self,
        client: ClientId,
        version: u16,
        parts: &[(GroupId, Index)],
    ) -> Result<u64, &'static str> {
        let Some(follower) = self.stream.followers.get_mut(&client) else { return Ok(0) };
        let is_newer = |change: &&AppliedChange| {
            // A shard without a part was split off since.
            parts
                .iter()
                .find(|(group, _)| *group == change.group)
                .is_none_or(|(_, index)| change.index > *index)
        };
        let mut backlog = follower.take_backlog();
        if base::bug!(self.env.config().bugs.stream_drops_backlog) {
            backlog.clear();
        }
        let mut output = Output::new(None);
        for change in backlog.iter().filter(is_newer) {
            self.encode_change(change, &mut output)?;
        }
        let offset = self.stream.offset().saturating_sub(output.bytes.len() as u64);
        self.stream.selected = None;
        if let Some(follower) = self.stream.followers.get_mut(&client) {
            follower.start_snapshot(version, output);
        }
        Ok(offset)
    }

    /// A follower has been sent its whole snapshot, whose highest database with a key is `database_max`.
    pub(super) fn finish_follower_snapshot(&mut self, client: ClientId, database_max: usize) {
        let Some(follower) = self.stream.followers.get_mut(&client) else { return };
        match follower.finish_snapshot(database_max) {
            Err(why) => self.drop_follower(client, &why),
            Ok(()) if follower.must_acknowledge_snapshot => {}
            Ok(()) => self.put_online(client),
        }
    }

    /// REPLCONF ACK.
    pub(crate) fn handle_follower_ack(&mut self, client: ClientId, offset: u64) {
        let Some(follower) = self.stream.followers.get_mut(&client) else { return };
        (follower.acked_offset, follower.acked_at) = (offset, self.env.now());
        if matches!(follower.state, State::Loading) {
            self.put_online(client);
        }
    }

    fn put_online(&mut self, client: ClientId) {
        let Some(follower) = self.stream.followers.get_mut(&client) else { return };
        let buffered = follower.put_online(self.env.now());
        let text = format!("replica {} has its snapshot and is online", follower.name());
        self.env.log(Level::Info, text);
        if let Some(connection) = self.connections.find_open(client) {
            self.connections.push(connection, |to| to.extend_from_slice(&buffered));
            if let Some(client) = self.connections.get(connection) {
                client.mark_as_replica();
            }
        }
    }

    /// Streams everything that this node has applied since the last call.
    pub(crate) fn flush_replication_stream(&mut self) {
        if self.stream.followers.is_empty() {
            return;
        }
        let mut output = Output::new(self.stream.selected);
        let changes = self.library_changes();
        output.push(&changes.iter().map(|line| (None, line)).collect::<Vec<_>>());
        let applied = self.raft.take_stream_changes();
        let encoded = applied.iter().try_for_each(|applied| self.encode_change(applied, &mut output));
        self.append_to_stream(&output, &applied);
        if let Err(why) = encoded {
            for client in self.stream.followers.keys().copied().collect::<Vec<ClientId>>() {
                self.drop_follower(client, why);
            }
        }
    }

    /// Streams a published message. Keyspace events are left out, since a follower makes its own.
    pub(crate) fn stream_published(&mut self, sharded: bool, channel: &Bytes, message: &Bytes) {
        let is_event = channel.starts_with(b"__keyspace@") || channel.starts_with(b"__keyevent@");
        if !is_event && !self.stream.followers.is_empty() {
            let command: &[u8] = if sharded { b"SPUBLISH" } else { b"PUBLISH" };
            self.stream_command(&vec![Bytes::from_static(command), channel.clone(), message.clone()]);
        }
    }

    /// The commands that bring the followers' function libraries up to date.
    fn library_changes(&mut self) -> Vec<Argv> {
        let Some(machine) = self.raft.replica(GroupId::META).map(|meta| meta.machine()) else {
            return Vec::new();
        };
        let Some(meta) = machine.catalog().filter(|_| machine.applied() != self.stream.libraries_index)
        else {
            return Vec::new();
        };
        self.stream.libraries_index = machine.applied();
        let new = meta.scripts().libraries().map(|library| (library.name.clone(), library.code.clone()));
        let old = std::mem::replace(&mut self.stream.libraries, new.collect());
        let new = &self.stream.libraries;
        // Deletions come first, also of replaced libraries: a function may have moved from one library to
        // another.
        let deleted = old.iter().filter(|(name, code)| new.get(*name) != Some(code));
        let loaded = new.iter().filter(|(name, code)| old.get(*name) != Some(code));
        let deleted = deleted.map(|(name, _)| argv(&[b"FUNCTION", b"DELETE", name.as_bytes()]));
        deleted.chain(loaded.map(|(_, code)| argv(&[b"FUNCTION", b"LOAD", b"REPLACE", code]))).collect()
    }

    /// Appends one operation's commands. The error says why it can't be expressed as commands.
    fn encode_change(&self, change: &AppliedChange, output: &mut Output) -> Result<(), &'static str> {
        let (emptied, lines) = match &change.effect {
            Propagation::Commands { flushed, commands } => (flushed, commands),
            Propagation::Lost(why) => return Err(why),
        };
        let is_split =
            || self.raft.replica(change.group).is_some_and(|it| it.machine().ownership().is_some());
        if emptied.iter().any(|id| self.raft.view().groups_of(*id).len() > 1 || is_split()) {
            return Err("a database was emptied, shard by shard");
        }
        let flush = if emptied.is_empty() { Argv::new() } else { argv(&[b"FLUSHDB"]) };
        let flushes = emptied.iter().map(|id| (*id, &flush));
        let all = flushes.chain(lines.iter().map(|(id, line)| (*id, line)));
        // A dropped database has no index.
        let number = |id: DatabaseId| self.raft.view().databases.iter().position(|known| *known == Some(id));
        output.push(&all.filter_map(|(id, line)| Some((Some(number(id)?), line))).collect::<Vec<_>>());
        Ok(())
    }

    fn stream_command(&mut self, line: &Argv) {
        let mut output = Output::new(self.stream.selected);
        output.push(&[(None, line)]);
        self.append_to_stream(&output, &[]);
    }

    /// Appends to the stream. `applied` are the changes that `output` encodes.
    fn append_to_stream(&mut self, output: &Output, applied: &[AppliedChange]) {
        if output.bytes.is_empty() {
            return;
        }
        self.stream.streamed_bytes += output.bytes.len() as u64;
        (self.stream.selected, self.stream.streamed_at) = (output.selected, self.env.now());
        let mut failed = Vec::new();
        for (client, follower) in &mut self.stream.followers {
            if let Err(why) = follower.accept(output, applied) {
                failed.push((*client, why));
            } else if matches!(follower.state, State::Online)
                && let Some(connection) = self.connections.find_open(*client)
            {
                self.connections.push(connection, |to| to.extend_from_slice(&output.bytes));
            }
        }
        for (client, why) in failed {
            self.drop_follower(client, &why);
        }
    }

    /// Ends a follower's link, and logs why.
    fn drop_follower(&mut self, client: ClientId, why: &str) {
        let Some(follower) = self.stream.followers.get(&client) else { return };
        let text = format!("replica {} is disconnected and must resynchronize: {why}", follower.name());
        self.env.log(Level::Warn, text);
        self.remove_follower(client);
        if let Some(export_id) = self.export_of(client) {
            self.abort_export(export_id, &rdb::sync_error(why));
        }
        if let Some(connection) = self.connections.find(client) {
            self.connections.close_after_reply(connection);
        }
    }

    /// Removes a follower whose connection has closed.
    pub(crate) fn forget_follower(&mut self, client: ClientId) {
        let Some(follower) = self.stream.followers.get(&client) else { return };
        let name = follower.name();
        if follower.may_have_failed_to_load() {
            self.stream.failed_loads.insert((follower.host.clone(), follower.port), self.env.now());
            let text = format!(
                "replica {name} closed the connection without loading its snapshot. Hash fields have expiry times, which needs Redis \
                 7.4, Valkey 9 or later; while any has, this replica is refused for {} s",
                REJECT_PERIOD.as_millis() / 1000
            );
            self.env.log(Level::Warn, text);
        } else {
            self.env.log(Level::Info, format!("the connection to replica {name} is closed"));
        }
        self.remove_follower(client);
    }

    /// Takes a client off the stream.
    pub(super) fn remove_follower(&mut self, client: ClientId) {
        if self.stream.followers.remove(&client).is_some() && self.stream.followers.is_empty() {
            self.raft.set_streaming(false);
        }
    }

    /// Periodic work: pings, and the expiry of `failed_loads`.
    pub(crate) fn tick_followers(&mut self) {
        let now = self.env.now();
        self.stream.failed_loads.retain(|_, at| now.since(*at) < REJECT_PERIOD);
        if !self.stream.followers.is_empty() && now.since(self.stream.streamed_at) >= PING_PERIOD {
            self.stream_command(&argv(&[b"PING"]));
        }
    }
}
