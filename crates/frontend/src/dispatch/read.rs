//! Chooses where a read on one shard is served: by the local leader, by the local follower, or by the leader
//! on another node.
//!
//! Invariant: either all of a connection's pending commands on a shard wait at the local follower, or the
//! last one is on its way to the leader. In the second case, the next command must go to the leader too.

use crate::connection::{Batch, Client, Connections};
use base::GroupId;
use env::request::{ConnectionId, Waiter};
use env::trace::TraceKey;
use env::trace::record::Kind;
use env::{Env, Io};
use multiraft::{LocalRead, MultiRaft};
use shard::op::{Invocation, encode_invocation};

/// A handle that serves or submits clients' reads. It needs no feature's state.
#[derive(Debug)]
pub(crate) struct ShardReader<'a> {
    pub(crate) connections: &'a mut Connections,
    pub(crate) env: &'a mut Env,
    pub(crate) raft: &'a mut MultiRaft,
}

impl ShardReader<'_> {
    /// Serves or submits a read on one shard. Returns false if the read must wait for held replies.
    pub(super) fn submit_read(
        &mut self,
        connection: ConnectionId,
        group: GroupId,
        invocation: &Invocation<'_>,
    ) -> bool {
        let Some(client) = self.connections.at(connection) else { return true };
        let (ordered, is_behind_run) = (client.has_pending_at(group), client.has_held_replies());
        let mut yields = false;
        if !ordered
            && (client.can_hold_reply() || self.raft.replicas().is_leased(self.env, group))
            && let io = &mut Io::new(self.env, self.connections)
            && let Some(read) = self.raft.begin_local_read(io, group, invocation, &mut yields)
        {
            self.trace_read(connection, group, Kind::Read, 0);
            self.reply_to_local_read(connection, &invocation.args, &[read], |raft, env, out| {
                raft.run_local_read(env, &read, invocation, out)
            });
            return true;
        }
        if is_behind_run {
            return false;
        }
        if self.raft.is_follower_read(group, invocation.spec) {
            if self.read_at_follower(connection, group, invocation, ordered) {
                return true;
            }
            self.env.counters_mut().follower_read_fallbacks += 1;
        }
        self.forward_waiting_reads(connection, group);
        let mut query = Vec::with_capacity(multiraft::encoded_bytes_of(invocation));
        encode_invocation(&mut query, invocation);
        let ticket = self.connections.ticket(connection, Some(group));
        if yields {
            self.connections.suspend(connection);
        }
        let io = &mut Io::new(self.env, self.connections);
        self.raft.read(io, group, Waiter::Client(ticket), query.into(), ordered);
        // Suspend in two cases. Later commands must not overtake a read that yields to a woken client, or
        // pile up behind a long read. And a connection that always has a read pending would never return to
        // local reads.
        let is_stuck = ordered
            && self.raft.is_serving(group)
            && !self.raft.replicas().is_leased(self.env, group)
            && !self.raft.has_value_caches();
        if let Some(client) = self.connections.get(connection)
            && (yields || is_stuck && !client.has_more() && client.batch() == Some(Batch::Reads(group)))
        {
            client.suspend_while_pending();
        }
        true
    }

    /// Replies to a command that this node's leaders have permitted with `reads`. The reply is held back
    /// until `reads` and the connection's earlier reads are confirmed.
    #[inline]
    pub(crate) fn reply_to_local_read(
        &mut self,
        connection: ConnectionId,
        args: &[&[u8]],
        reads: &[LocalRead],
        write: impl FnOnce(&mut MultiRaft, &mut Env, &mut Vec<u8>),
    ) {
        let is_behind_run = self.connections.at(connection).is_some_and(Client::has_held_replies);
        let write = |out: &mut Vec<u8>| write(self.raft, self.env, out);
        if !is_behind_run && reads.iter().all(LocalRead::is_confirmed) {
            return self.connections.reply_now(connection, write);
        }
        let Some(ticket) = self.connections.hold_reply(connection, args, write) else { return };
        for read in reads {
            if self.raft.hold_replies(self.env, read, ticket) {
                self.connections.await_round(connection);
            }
        }
    }

    /// Sends a connection's reads that wait at the follower to the leader, ahead of its current command.
    #[inline]
    pub(super) fn forward_waiting_reads(&mut self, connection: ConnectionId, group: GroupId) {
        if let Some(client) = self.connections.at(connection).filter(|it| it.reads_at_follower(group)) {
            let client = client.id();
            let io = &mut Io::new(self.env, self.connections);
            self.raft.followers().forward_waiting_reads(io, group, client);
        }
    }

    /// Tries to serve a read at the local follower, and returns whether the follower has taken the read.
    /// `ordered` says that the connection has commands pending at `group`.
    fn read_at_follower(
        &mut self,
        connection: ConnectionId,
        group: GroupId,
        read: &Invocation<'_>,
        ordered: bool,
    ) -> bool {
        let Some(client) = self.connections.get(connection) else { return false };
        let grant_min = client.grant_min(self.raft.next_grant_request());
        let accepts_stale = self.raft.view().reads.accepts_stale(client.user().name());
        let stale = if accepts_stale { self.raft.followers().stale_grant(self.env, group) } else { None };
        if let Some(grant) = stale.filter(|_| !ordered)
            && (grant_min.is_some_and(|min| grant.request >= min)
                || base::bug!(self.env.config().bugs.reads.stale_ignores_replies))
            && self.raft.followers().permits_stale_read(self.env, &grant, read)
        {
            self.trace_read(connection, group, Kind::Stale, grant.age_ms());
            self.connections
                .reply_now(connection, |out| self.raft.followers().run_stale(self.env, &grant, read, out));
            return true;
        }
        if !self.raft.followers().should_await_grant(self.env, group, read) {
            return false;
        }
        let follows_forwarded = ordered && !client.reads_at_follower(group);
        // Let the pending reads finish. Otherwise a busy connection would never return to the faster path.
        if (follows_forwarded || stale.is_some())
            && !client.has_more()
            && client.batch() == Some(Batch::Reads(group))
        {
            client.suspend();
        }
        if follows_forwarded {
            return false;
        }
        let ticket = self.connections.ticket(connection, Some(group));
        if let Some(client) = self.connections.get(connection) {
            client.keep_grant_min(grant_min);
            client.set_reads_at_follower(group, true);
        }
        self.raft.followers().await_grant(self.env, group, ticket, read);
        true
    }

    /// Records a read that is answered at once, if its connection is traced.
    #[inline]
    pub(crate) fn trace_read(&mut self, connection: ConnectionId, group: GroupId, kind: Kind, number: u64) {
        if self.env.tracer().is_on()
            && let Some(client) = self.connections.at(connection)
        {
            self.env.trace(TraceKey::Client(client.id()), group, kind, number);
        }
    }
}
