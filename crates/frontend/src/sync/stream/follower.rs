//! One follower of the replication stream: its synchronization state and its buffer.

use super::backlog::ReplicationId;
use super::output::Output;
use crate::sync::ReplConf;
use base::Time;
use shard::change_stream::AppliedChange;
use status::format::split_address;
use status::replication::FollowerStatus;

/// The most that is buffered for a follower until it has loaded its snapshot.
const BUFFER_BYTES_MAX: usize = 64 << 20;

/// A follower's host, and its listening port or else the port of its connection.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::sync) struct Address {
    pub(super) host: String,
    pub(super) port: u16,
}

impl Address {
    /// The address of a client that is connected from `address`.
    pub(in crate::sync) fn of(address: &str, replconf: ReplConf) -> Self {
        let (host, port) = split_address(address);
        Self { host: host.to_string(), port: replconf.port.unwrap_or(port) }
    }
}

impl std::fmt::Display for Address {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}

/// The steps of a synchronization.
#[derive(Debug)]
pub(super) enum State {
    /// The snapshot is being taken. Changes are kept by log entry, since it isn't known yet which entries the
    /// snapshot will contain.
    AwaitingSnapshot { changes: Vec<AppliedChange>, bytes: usize },
    /// The snapshot is being sent.
    Sending,
    /// The snapshot has been sent, and the first ACK is awaited.
    Loading,
    /// The stream is sent as it comes.
    Online,
}

#[derive(Debug)]
pub(super) struct Follower {
    pub(super) state: State,
    pub(super) address: Address,
    pub(super) replconf: ReplConf,
    /// The replication id in the reply to PSYNC. A SYNC client has no id.
    pub(super) id: Option<ReplicationId>,
    /// The stream's offset when the follower's snapshot began to be sent.
    pub(super) shared_from: u64,
    pub(super) acked_offset: u64,
    pub(super) acked_at: Time,
    /// The stream after the snapshot, buffered until the follower is online.
    buffer: Vec<u8>,
}

impl Follower {
    pub(super) fn new(address: Address, replconf: ReplConf, id: Option<ReplicationId>, now: Time) -> Self {
        Self {
            state: State::AwaitingSnapshot { changes: Vec::new(), bytes: 0 },
            address,
            replconf,
            id,
            shared_from: 0,
            acked_offset: 0,
            acked_at: now,
            buffer: Vec::new(),
        }
    }

    pub(super) fn status(&self, listening_port: Option<u16>, now: Time) -> FollowerStatus {
        let (state, lag_s) = match self.state {
            State::AwaitingSnapshot { .. } => ("wait_bgsave", 0),
            State::Sending | State::Loading => ("send_bulk", 0),
            State::Online => ("online", now.since(self.acked_at).as_millis() as u64 / 1000),
        };
        let (host, port) = (self.address.host.clone(), listening_port.unwrap_or(self.address.port));
        FollowerStatus { host, port, state, offset: self.acked_offset, lag_s }
    }

    pub(super) fn awaits_snapshot(&self) -> bool {
        matches!(self.state, State::AwaitingSnapshot { .. })
    }

    /// Buffers the next segment of the stream, which encodes `applied`, unless the follower is online. The
    /// error says why its link must be dropped.
    pub(super) fn buffer(
        &mut self,
        output: &Output,
        applied: &[AppliedChange],
        room_bytes: usize,
    ) -> Result<(), String> {
        let buffered = match &mut self.state {
            State::AwaitingSnapshot { changes, bytes } => {
                changes.extend_from_slice(applied);
                *bytes += applied.iter().map(AppliedChange::bytes).sum::<usize>();
                *bytes
            }
            State::Sending | State::Loading => {
                self.buffer.extend_from_slice(&output.bytes);
                self.buffer.len()
            }
            State::Online => 0,
        };
        let bytes_max = BUFFER_BYTES_MAX.min(room_bytes);
        if buffered > bytes_max {
            return Err(format!(
                "more than {bytes_max} bytes were written before it had loaded its snapshot"
            ));
        }
        Ok(())
    }

    /// Takes the changes since the follower attached, and moves on to `State::Sending`.
    pub(super) fn take_changes(&mut self) -> Vec<AppliedChange> {
        match std::mem::replace(&mut self.state, State::Sending) {
            State::AwaitingSnapshot { changes, .. } => changes,
            _ => Vec::new(),
        }
    }

    /// Keeps the bytes that lead from the snapshot to the shared stream at offset `shared_from`.
    pub(super) fn start_snapshot(&mut self, bytes: Vec<u8>, shared_from: u64) {
        (self.buffer, self.shared_from) = (bytes, shared_from);
    }

    /// Marks the follower as online, and returns the stream that was buffered for it.
    pub(super) fn put_online(&mut self, now: Time) -> Vec<u8> {
        (self.state, self.acked_at) = (State::Online, now);
        std::mem::take(&mut self.buffer)
    }
}
