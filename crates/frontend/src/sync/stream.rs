//! The replication stream: committed changes as Redis commands, for clients that attach as replicas (SYNC,
//! PSYNC). They are called followers here, since a replica in Sihai is a member of a Raft group.
//!
//! A follower gets an RDB export, then the changes that this node has applied since its snapshot, then the
//! live stream (`flush_replication_stream`). After an interruption it continues from the `backlog`. The
//! source is this node's own replicas, so a leader change doesn't matter. Each shard's changes come in log
//! order; a cross-shard transaction comes shard by shard.
//!
//! Invariants:
//! - A follower never diverges with its link up. After a change that can't be expressed as commands, it
//!   resynchronizes in full. Before a change that it may be unable to execute, it is `stopped`.
//! - All followers get the same live bytes at the same offsets, so their ACKs compare with
//!   `master_repl_offset`.

use crate::connection::Connections;
use crate::sync::{Exporter, ReplConf, rdb};
use backlog::Backlog;

pub(super) use backlog::ReplicationId;
use base::{Duration, GroupId, Index, Time};
use bytes::Bytes;
use env::api::{ClientId, Level};

use base::OrdMap;
pub(super) use follower::Address;
use follower::{Follower, State};
use keyspace::journal::Command;
use output::Output;
use shard::change_stream::AppliedChange;
use status::replication::{ReplicationStatus, StoppedFollower};
use stopped::Stopped;

mod backlog;
mod encode;
mod follower;
mod output;
mod stopped;

/// An idle stream carries a PING this often.
const PING_PERIOD: Duration = Duration::from_secs(10);

/// The stream and its followers.
#[derive(Debug, Default)]
pub(crate) struct ReplicationStream {
    followers: OrdMap<ClientId, Follower>,
    backlog: Backlog,
    stopped: OrdMap<Address, Stopped>,
    /// When a snapshot last turned out to be impossible for any client, and why.
    obstacle: Option<(Time, String)>,
    /// The number of log entries that this node had applied when the stream began. `None` while no follower
    /// is attached or may continue; no change is recorded then.
    base_offset: Option<u64>,
    /// Bytes streamed since the node started.
    streamed_bytes: u64,
    /// The database of the last SELECT in the stream.
    selected: Option<usize>,
    streamed_at: Time,
    /// The function libraries as last streamed; `libraries_index` is the catalog index that they reflect.
    libraries: OrdMap<String, Bytes>,
    libraries_index: Index,
}

impl ReplicationStream {
    /// Whether this client is a follower.
    pub(crate) fn has(&self, client: ClientId) -> bool {
        self.followers.contains_key(&client)
    }

    fn offset(&self) -> u64 {
        self.base_offset.unwrap_or(0) + self.streamed_bytes
    }

    /// The data of `INFO replication`.
    pub(crate) fn status(&self, connections: &Connections, now: Time) -> ReplicationStatus {
        let followers = self.followers.iter().filter_map(|(client, follower)| {
            Some(follower.status(connections.at(connections.find(*client)?)?.replconf.port, now))
        });
        let stopped = self.stopped.iter().map(|(Address { host, port }, stopped)| StoppedFollower {
            host: host.clone(),
            port: *port,
            reason: stopped.reason.clone(),
        });
        ReplicationStatus {
            followers: followers.collect(),
            stopped: stopped.collect(),
            base_offset: self.base_offset,
            streamed_bytes: self.streamed_bytes,
        }
    }
}

impl Exporter<'_> {
    /// Registers a client that has requested a snapshot and the changes after it.
    pub(super) fn add_follower(
        &mut self,
        client: ClientId,
        address: Address,
        replconf: ReplConf,
        id: Option<ReplicationId>,
    ) {
        self.flush_replication_stream();
        if self.stream.base_offset.is_none() {
            let groups = std::iter::once(&GroupId::META).chain(&self.raft.view().shards);
            let replicas = groups.filter_map(|group| self.raft.replica(*group));
            self.stream.base_offset = Some(replicas.map(|replica| replica.applied().0).sum());
            self.stream.streamed_at = self.env.now();
            // The snapshot will contain the libraries, so only record them.
            self.library_changes();
        }
        // Force a SELECT, so that the shared stream from here on is at least as long as the new follower's
        // private changes. Their length is later subtracted from the stream's offset.
        self.stream.selected = None;
        self.stream.followers.insert(client, Follower::new(address, replconf, id, self.env.now()));
        self.raft.observers_mut().set_streaming(true);
    }

    /// Answers `PSYNC id offset` with the rest of the stream. Returns false if the backlog doesn't have it.
    pub(super) fn continue_follower(
        &mut self,
        client: ClientId,
        address: &Address,
        replconf: ReplConf,
        args: &[&[u8]],
    ) -> bool {
        self.flush_replication_stream();
        let [_, id, next, ..] = args else { return false };
        // The argument is the offset of the first missing byte, counted from 1.
        let from =
            resp::number::parse_integer(next).and_then(|next| u64::try_from(next).ok()?.checked_sub(1));
        let Some(from) = from else { return false };
        let rest = self.stream.backlog.since(id, from, self.stream.offset());
        let rest = rest.filter(|(_, needs)| needs.check(replconf, &self.raft.view().attached).is_ok());
        let (Some(([front, back], _)), Some(connection)) = (rest, self.connections.find_open(client)) else {
            return false;
        };
        let bytes = front.len() + back.len();
        let mut follower = Follower::new(address.clone(), replconf, Some(id.to_vec()), self.env.now());
        follower.start_snapshot([front, back].concat(), from);
        follower.acked_offset = from;
        self.connections.push(connection, |to| to.extend([b"+CONTINUE ", *id, b"\r\n"].concat()));
        self.stream.followers.insert(client, follower);
        self.put_online(client, &format!("continues after an interruption, {bytes} bytes behind"));
        true
    }

    /// Prepares the changes that follow a follower's snapshot, given each shard's log index in that snapshot.
    /// Returns the snapshot's stream offset, or `None` if the follower was stopped.
    /// `flush_replication_stream` must have been called since the last entry was applied.
    pub(super) fn start_follower_snapshot(
        &mut self,
        client: ClientId,
        parts: &[(GroupId, Index)],
    ) -> Result<Option<u64>, &'static str> {
        let Some(follower) = self.stream.followers.get_mut(&client) else { return Ok(Some(0)) };
        let is_newer = |change: &&AppliedChange| {
            // A shard without a part was split off after the snapshot, so all its changes are newer.
            parts
                .iter()
                .find(|(group, _)| *group == change.group)
                .is_none_or(|(_, index)| change.index > *index)
        };
        let mut changes = follower.take_changes();
        if base::bug!(self.env.config().bugs.stream_drops_backlog) {
            changes.clear();
        }
        let mut output = Output::new(None);
        for change in changes.iter().filter(is_newer) {
            self.encode_change(change, &mut output)?;
        }
        if self.stop_unless_supported(client, &output.needs) {
            return Ok(None);
        }
        let shared_from = self.stream.offset();
        let offset = shared_from.saturating_sub(output.bytes.len() as u64);
        self.stream.selected = None;
        if let Some(follower) = self.stream.followers.get_mut(&client) {
            follower.start_snapshot(output.bytes, shared_from);
        }
        Ok(Some(offset))
    }

    /// Records that a follower has been sent its whole snapshot.
    pub(super) fn finish_follower_snapshot(&mut self, client: ClientId) {
        let Some(follower) = self.stream.followers.get_mut(&client) else { return };
        follower.state = State::Loading;
        // Redis looks for the EOF mark only at the end of the received data, or discards the data beyond the
        // mark. So nothing may follow the mark until the first ACK.
        if !follower.replconf.capa_eof {
            self.finish_full_sync(client);
        }
    }

    /// REPLCONF ACK.
    pub(crate) fn handle_follower_ack(&mut self, client: ClientId, offset: u64) {
        let Some(follower) = self.stream.followers.get_mut(&client) else { return };
        (follower.acked_offset, follower.acked_at) = (offset, self.env.now());
        if matches!(follower.state, State::Loading) {
            self.finish_full_sync(client);
        }
    }

    fn finish_full_sync(&mut self, client: ClientId) {
        let attached = (self.env.now(), self.stream.offset());
        if let Some(Follower { id: Some(id), shared_from, .. }) = self.stream.followers.get(&client) {
            self.stream.backlog.add_history(id.clone(), *shared_from, attached);
        }
        self.put_online(client, "has its snapshot and is online");
    }

    fn put_online(&mut self, client: ClientId, news: &str) {
        let Some(follower) = self.stream.followers.get_mut(&client) else { return };
        let buffered = follower.put_online(self.env.now());
        self.stream.stopped.remove(&follower.address);
        self.env.log(Level::Info, format!("replica {} {news}", follower.address));
        if let Some(connection) = self.connections.find_open(client) {
            if let Some(client) = self.connections.get(connection) {
                client.mark_as_replica();
            }
            self.connections.push(connection, |to| to.extend_from_slice(&buffered));
        }
    }

    /// Streams everything that this node has applied since the last call.
    pub(crate) fn flush_replication_stream(&mut self) {
        if self.stream.base_offset.is_none() {
            return;
        }
        let mut output = Output::new(self.stream.selected);
        output.push(&Vec::from_iter(self.library_changes().into_iter().map(|command| (None, command))));
        let applied = self.raft.observers_mut().take_stream_changes();
        let failures = applied.iter().filter_map(|change| self.encode_change(change, &mut output).err());
        if let Some(why) = failures.reduce(|first, _| first) {
            // A follower that still awaits its snapshot may get one shard's change in that snapshot. A
            // failure that concerns the whole node ends such followers too.
            let is_of_node = applied.iter().any(|change| change.records.is_err());
            self.break_stream(why, is_of_node);
        }
        self.append_to_stream(&output, &applied);
    }

    /// Makes the followers resynchronize in full. Followers that still await their snapshot continue, unless
    /// `drops_all` is set.
    fn break_stream(&mut self, why: &str, drops_all: bool) {
        self.stream.backlog = Backlog::default();
        let affected = self.stream.followers.iter().filter(|(_, it)| drops_all || !it.awaits_snapshot());
        for client in Vec::from_iter(affected.map(|(client, _)| *client)) {
            self.drop_follower(client, why);
        }
        self.end_unless_needed();
    }

    /// Streams a published message. Keyspace events are left out, since a follower generates its own events.
    pub(crate) fn stream_published(&mut self, sharded: bool, channel: &Bytes, message: &Bytes) {
        let is_event = channel.starts_with(b"__keyspace@") || channel.starts_with(b"__keyevent@");
        if !is_event && self.stream.base_offset.is_some() {
            self.stream_command(&[if sharded { b"SPUBLISH" } else { b"PUBLISH" }, channel, message]);
        }
    }

    fn stream_command(&mut self, words: &[&[u8]]) {
        let mut output = Output::new(self.stream.selected);
        output.push(&[(None, Command::new(words))]);
        self.append_to_stream(&output, &[]);
    }

    /// Appends to the stream. `applied` are the changes that `output` encodes.
    fn append_to_stream(&mut self, output: &Output, applied: &[AppliedChange]) {
        if self.stream.base_offset.is_none() || output.bytes.is_empty() && applied.is_empty() {
            return;
        }
        if base::bug!(self.env.config().bugs.stream_pauses_without_followers)
            && self.stream.followers.is_empty()
        {
            return;
        }
        self.stream.streamed_bytes += output.bytes.len() as u64;
        (self.stream.selected, self.stream.streamed_at) = (output.selected, self.env.now());
        // Under a memory cap, the backlog and the followers' buffers share the allowance of one request.
        let buffers = 1 + self.stream.followers.len();
        let room_bytes =
            self.raft.memory().allowance(self.env).map_or(usize::MAX, |it| it.work_bytes / buffers);
        self.stream.backlog.append(output, self.raft.view().attached.backlog_bytes.min(room_bytes));
        for client in Vec::from_iter(self.stream.followers.keys().copied()) {
            let has_snapshot = self.stream.followers.get(&client).is_some_and(|it| !it.awaits_snapshot());
            if has_snapshot && self.stop_unless_supported(client, &output.needs) {
                continue;
            }
            let Some(follower) = self.stream.followers.get_mut(&client) else { continue };
            if let Err(why) = follower.buffer(output, applied, room_bytes) {
                if !matches!(follower.state, State::Online) {
                    let address = follower.address.clone();
                    self.record_failed_sync(address, &why);
                }
                self.drop_follower(client, &why);
            } else if matches!(follower.state, State::Online)
                && let Some(connection) = self.connections.find_open(client)
            {
                self.connections.push(connection, |to| to.extend_from_slice(&output.bytes));
            }
        }
    }

    /// Ends the link of a follower that needs a new snapshot, and logs why.
    fn drop_follower(&mut self, client: ClientId, why: &str) {
        let Some(follower) = self.stream.followers.get(&client) else { return };
        let text = format!("replica {} is disconnected and must resynchronize: {why}", follower.address);
        self.env.log(Level::Warn, text);
        self.disconnect_follower(client, why);
    }

    fn disconnect_follower(&mut self, client: ClientId, why: &str) {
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
        self.env.log(Level::Info, format!("the connection to replica {} is closed", follower.address));
        self.remove_follower(client);
    }

    /// Takes a client off the stream.
    pub(super) fn remove_follower(&mut self, client: ClientId) {
        self.mark_attached();
        self.stream.followers.remove(&client);
        self.end_unless_needed();
    }

    fn mark_attached(&mut self) {
        let attached = (self.env.now(), self.stream.offset());
        for id in self.stream.followers.values().filter_map(|follower| follower.id.as_ref()) {
            self.stream.backlog.mark_attached(id, attached);
        }
    }

    /// Stops recording changes once no follower is attached or may continue.
    fn end_unless_needed(&mut self) {
        if self.stream.followers.is_empty() && !self.stream.backlog.is_needed() {
            (self.stream.base_offset, self.stream.backlog) = (None, Backlog::default());
            self.raft.observers_mut().set_streaming(false);
        }
    }

    /// Periodic work: pings, and forgetting the replicas that have gone.
    pub(crate) fn tick_followers(&mut self) {
        let now = self.env.now();
        self.forget_silent_replicas();
        if self.stream.base_offset.is_none() {
            return;
        }
        if !self.stream.followers.is_empty() && now.since(self.stream.streamed_at) >= PING_PERIOD {
            self.stream_command(&[b"PING"]);
        }
        self.mark_attached();
        self.stream.backlog.expire((now, self.stream.offset()), self.raft.view().attached.backlog_ttl);
        self.end_unless_needed();
    }
}
