//! Initial sync of available databases. A new node replies LOADING until its version vector covers the first
//! vector that each peer has reported. Otherwise a DECR on a counter of 100 that hasn't arrived yet would
//! yield -1, and be lost when the real value arrives.
//!
//! The sync happens once in a node's life. It blocks clients only while it makes progress, because available
//! databases must stay available.

use crate::local::{local_crdt, try_propose_crdt_op};
use crate::replicator::Replicator;
use base::{Context, DatabaseId, Dots, Duration, GroupId, NodeId, OrdSet, Time};
use catalog::state::databases::is_available;
use env::api::Level;
use env::faults::{Fault, LOCAL_GROUP_DAMAGED};
use env::{Env, Io};
use multiraft::MultiRaft;
use shard::state_machine::crdt::{CrdtOp, CrdtState};

/// The error while the sync is in progress.
const SYNCING: &str = "LOADING this node has just started, and is syncing its available databases from the other nodes. Retry in a moment, or ask another node";

/// The interval at which progress is checked and peers that haven't reported a version vector are queried.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);

/// The node serves anyway after this long without progress, even though peers have, or may have, more data.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The number of times that a repair may restart from zero and still count as progress.
const RESTARTS_MAX: u32 = 3;

/// A node that had no meta group leader this recently counts as offline when the first available database was
/// created, and may lack its data.
const OFFLINE_WINDOW: Duration = Duration::from_secs(2);

/// The state of the initial sync in this incarnation.
#[derive(Debug, Default)]
pub(crate) enum InitialSync {
    /// The local group's contents or the set of peers isn't known yet.
    #[default]
    Unknown,
    /// There is no available database, or no peer. If the node has lacked a meta group leader since its
    /// catalog caught up, the node counts as having been offline until `offline_until`.
    Alone { offline_until: Option<Time> },
    /// The node may lack data that peers have.
    Syncing(SyncProgress),
    /// The sync has completed, and the local group has logged its completion.
    Done,
}

#[derive(Debug, Default)]
pub(crate) struct SyncProgress {
    /// Serve despite the sync: the node was online from the start, or the sync has stalled.
    can_serve: bool,
    /// The peers that have reported a version vector.
    reported: OrdSet<NodeId>,
    /// The union of each peer's first report. It remains the target if that peer becomes unreachable or is
    /// removed.
    target: Context,
    /// The dots of `target` missing at the last check. `fetched` is the most that one repair has fetched, and
    /// `since` the time of the last progress.
    missing: u64,
    fetched: u64,
    since: Time,
    /// How often the repair has restarted.
    restarts: u32,
    check_at: Time,
}

impl InitialSync {
    /// Whether this node may serve available databases.
    fn can_serve(&self) -> bool {
        match self {
            InitialSync::Unknown => false,
            InitialSync::Syncing(sync) => sync.can_serve,
            InitialSync::Alone { .. } | InitialSync::Done => true,
        }
    }
}

impl SyncProgress {
    /// Records the missing dots and how much the current repair has fetched. Returns whether that is
    /// progress.
    fn advance(&mut self, missing: u64, fetched: u64) -> bool {
        if (1..self.fetched).contains(&fetched) && self.restarts < RESTARTS_MAX {
            (self.fetched, self.restarts) = (0, self.restarts + 1);
        }
        let progressed = missing < self.missing || fetched > self.fetched;
        (self.missing, self.fetched) = (missing, fetched.max(self.fetched));
        progressed
    }
}

impl Replicator {
    /// Whether the sync allows serving, and the incarnation isn't waiting for its number.
    pub fn can_serve_available(&self, env: &Env) -> bool {
        self.initial_sync.can_serve() && !self.awaits_incarnation_number(env)
    }

    /// Whether operations logged now use the origin that this incarnation will keep.
    pub fn has_final_origin(&self, env: &Env, raft: &MultiRaft) -> bool {
        local_crdt(raft).is_some_and(CrdtState::has_origin) && !self.awaits_incarnation_number(env)
    }

    /// Advances the initial sync.
    pub(crate) fn tick_initial_sync(&mut self, io: &mut Io, raft: &mut MultiRaft) {
        let (me, now) = (io.env.me(), io.env.now());
        let Some(is_synced) = local_crdt(raft).map(CrdtState::is_synced) else { return };
        if is_synced {
            self.initial_sync = InitialSync::Done;
            return;
        }
        if let InitialSync::Syncing(sync) = &self.initial_sync
            && now < sync.check_at
        {
            return;
        }
        // The catalog may be stale after a restart.
        if matches!(self.initial_sync, InitialSync::Unknown) && !raft.is_catalog_synced(io) {
            return;
        }
        let others: Vec<NodeId> =
            raft.view().gossip_members.iter().copied().filter(|node| *node != me).collect();
        let has_meta_leader =
            raft.replica(GroupId::META).is_some_and(|catalog| catalog.raft().leader().is_some());
        if others.is_empty() {
            let offline_until = match self.initial_sync {
                _ if !has_meta_leader => Some(now + OFFLINE_WINDOW),
                InitialSync::Alone { offline_until } => offline_until,
                // The catalog has just caught up.
                _ => None,
            };
            self.initial_sync = InitialSync::Alone { offline_until };
            return;
        }
        let begin =
            |can_serve| SyncProgress { can_serve, since: now, check_at: now, ..SyncProgress::default() };
        let sync = match std::mem::take(&mut self.initial_sync) {
            InitialSync::Syncing(sync) => sync,
            InitialSync::Alone { offline_until } => begin(offline_until.is_none_or(|until| until < now)),
            InitialSync::Unknown | InitialSync::Done => begin(false),
        };
        self.check_initial_sync(io, raft, sync, &others);
    }

    /// Compares the local version vector with the target, and completes the sync or schedules the next check.
    fn check_initial_sync(
        &mut self,
        io: &mut Io,
        raft: &mut MultiRaft,
        mut sync: SyncProgress,
        others: &[NodeId],
    ) {
        let now = io.env.now();
        for node in others {
            if let Some(known) = self.peer_state(*node)
                && sync.reported.insert(*node)
            {
                sync.target.merge(&known.context);
            }
        }
        let Some(available) = local_crdt(raft) else { return };
        let missing =
            available.store().context().missing(&sync.target).into_iter().map(Dots::count).sum::<u64>();
        // A paused repair counts as progress. Otherwise a new node whose memory cap leaves no room for the
        // data would serve empty databases.
        if sync.advance(missing, self.fetched()) || self.is_committing_repair(raft) || self.repair.is_paused()
        {
            sync.since = now;
        }
        let mut unreported = others.iter().filter(|node| !sync.reported.contains(*node)).peekable();
        if missing == 0 && unreported.peek().is_none() {
            self.initial_sync = InitialSync::Done;
            return try_propose_crdt_op(io, raft, &CrdtOp::Synced);
        }
        let should_query = unreported.any(|node| io.env.is_connected(*node));
        // An unreachable peer that has never reported may have no data.
        let timeout = if missing > 0 || should_query { STALL_TIMEOUT } else { io.env.silence_timeout() };
        if !sync.can_serve && now.since(sync.since) > timeout {
            base::mark!("initial_sync_incomplete");
            sync.can_serve = true;
            let text = "available databases: the initial sync makes no progress; this node now serves them, but may lack data that other nodes have";
            io.env.log(Level::Warn, text);
        }
        sync.check_at = now + if sync.can_serve { CHECK_INTERVAL * 20 } else { CHECK_INTERVAL };
        self.initial_sync = InitialSync::Syncing(sync);
        if should_query {
            self.query_version_vectors(io, raft);
        }
    }

    /// The error for a command on `database`, if it is an available database that can't be served yet.
    pub fn initial_sync_error(&self, env: &Env, database: DatabaseId) -> Option<&'static str> {
        (!self.can_serve_available(env) && is_available(database)).then(|| {
            if env.faults_of(env.me()).contains(&Fault::LocalGroupDamaged) {
                LOCAL_GROUP_DAMAGED
            } else {
                SYNCING
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::{RESTARTS_MAX, SyncProgress};

    /// A failed repair discards what it fetched, so a node that began serving then would have no data.
    #[test]
    fn restarted_repair_counts_as_progress_a_limited_number_of_times() {
        let mut sync = SyncProgress { missing: 100, ..SyncProgress::default() };
        for _ in 0..=RESTARTS_MAX {
            assert_eq!([0, 10, 90, 90].map(|fetched| sync.advance(100, fetched)), [false, true, true, false]);
        }
        assert_eq!([0, 10, 90, 91].map(|fetched| sync.advance(100, fetched)), [false, false, false, true]);
    }
}
