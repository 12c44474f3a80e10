//! Decides when a starting node stops answering `LOADING`.
//!
//! SIHAI GATHER, DEBUG DROP and AUTH need no shard, and are served sooner. But no command is served before
//! the catalog is current, since its stored users and passwords may have been replaced.

use crate::frontend::Frontend;
use base::{GroupId, Time};
use command::id;
use env::Io;
use env::api::ClientId;
use env::request::ConnectionId;
use multiraft::groups::ReplicaState;
use std::collections::BTreeSet;

/// The start of this incarnation.
#[derive(Debug)]
pub(crate) struct Startup {
    started: Time,
    loading: bool,
    knows_users: bool,
    /// The clients whose command waits until the users are known.
    waiting: BTreeSet<ClientId>,
}

impl Startup {
    /// The state of a node that starts at `now`.
    pub(crate) fn new(now: Time) -> Self {
        Self { started: now, loading: true, knows_users: false, waiting: BTreeSet::new() }
    }

    /// When the node started.
    pub(crate) fn started(&self) -> Time {
        self.started
    }

    /// Whether the node doesn't yet know if its shards are serving.
    #[inline]
    pub(crate) fn is_loading(&self) -> bool {
        self.loading
    }

    /// Whether the catalog has caught up, so that its users can be trusted.
    pub(crate) fn knows_users(&self) -> bool {
        self.knows_users
    }
}

impl Frontend<'_> {
    /// Whether this command can be served although the node is loading.
    pub(crate) fn is_served_while_loading(&self, args: &[&[u8]]) -> bool {
        self.state.startup.knows_users
            && (is_diagnostic(args) || command::resolve(args).is_ok_and(|spec| spec.id == id::AUTH))
    }

    /// Replies LOADING, unless the command lacks only the users, which should be known soon. Returns false if
    /// it waits and must be parsed again.
    pub(crate) fn defer_or_reject_while_loading(&mut self, connection: ConnectionId, args: &[&[u8]]) -> bool {
        // Longer than the wait for leaders, after which a node without a quorum serves.
        let may_wait = self.env.now().since(self.state.startup.started) <= self.env.silence_timeout() * 3;
        if let Some(client) = self.connections.get(connection).filter(|_| may_wait && is_diagnostic(args)) {
            client.suspend();
            self.state.startup.waiting.insert(client.id);
            return false;
        }
        self.env.counters_mut().commands += 1;
        if command::resolve(args).is_ok_and(|spec| spec.id == id::SENTINEL_GET_MASTER_ADDR_BY_NAME) {
            // After an error, some clients ask no other sentinel.
            self.reply(connection, |reply| reply.null_array());
        } else {
            self.reply_error(
                connection,
                "LOADING Sihai is starting: its shards don't serve yet. Retry in a moment",
            );
        }
        self.skip_command_stats(connection);
        true
    }

    /// Ends the loading phase once the replicas are loaded, the shards have leaders and the catalog is
    /// current. The wait for leaders and the catalog has a timeout.
    pub(crate) fn tick_startup(&mut self) {
        for id in std::mem::take(&mut self.state.startup.waiting) {
            self.connections.find(id).into_iter().for_each(|connection| self.connections.resume(connection));
        }
        if !self.state.startup.is_loading() || !self.raft.view().known {
            return;
        }
        // A voter's embargo lasts one election timeout; it may then wait up to two more and lose one
        // election.
        let waited = self.env.now().since(self.state.startup.started()) > self.env.silence_timeout() * 2;
        let is_ready = |group: GroupId| {
            let replica = &self.raft.replica_states()[group.0 as usize];
            let led = self.raft.leader_of(self.env, group).is_some();
            !matches!(replica, ReplicaState::Loading(_)) && (led || waited)
        };
        let is_ready =
            self.raft.view().shards.iter().copied().chain([self.raft.view().local_group]).all(is_ready);
        // Users and passwords may have changed while the node was down.
        let can_sync = is_ready || self.raft.leader_of(self.env, GroupId::META).is_some();
        let is_synced = can_sync && self.raft.is_catalog_synced(&mut Io::new(self.env, self.connections));
        // Until a new cluster has its initial members, a write would be on one disk only.
        let is_formed = self.raft.catalog().is_none_or(|catalog| catalog.awaited_members().is_none());
        let is_done = is_ready && is_formed && (is_synced || waited);
        if (is_synced || is_done) && !std::mem::replace(&mut self.state.startup.knows_users, true) {
            self.reject_early_remote_clients();
        }
        if is_done {
            self.state.startup.loading = false;
            self.raft.set_loaded();
            self.raft.warn_of_ignored_seeds(self.env);
        }
    }
}

/// Whether this is SIHAI GATHER or DEBUG DROP.
fn is_diagnostic(args: &[&[u8]]) -> bool {
    command::resolve(args).is_ok_and(|spec| {
        spec.id == id::SIHAI_GATHER || (spec.id == id::DEBUG && args[1].eq_ignore_ascii_case(b"drop"))
    })
}
