//! The startup inputs of a replica: its settings (`Config`) and the state found on disk (`Recovered`).

use alloc::vec::Vec;
use base::{Duration, Entry, HardState, Index, Membership, ReplicaId, Term};
use bytes::Bytes;

/// Settings of one replica. All replicas of a group must agree on the clock drift, on `lease_reads` and on
/// the implied promise, because a leader's lease depends on how long its followers withhold their votes.
#[derive(Clone, Debug)]
pub struct Config {
    /// This replica's id.
    pub id: ReplicaId,
    /// The minimum time without leader contact before a follower campaigns or votes for another candidate.
    pub election_timeout: Duration,
    /// How long followers promise to withhold their votes. With `None`, a promise lasts one election timeout.
    pub promises: Option<crate::Promises>,
    /// The heartbeat period. Heartbeats fall on multiples of it, so that all groups of a node send theirs in
    /// the same flush.
    pub heartbeat_interval: Duration,
    /// The maximum difference in clock rate between two nodes. Leases are shortened by it.
    pub clock_drift_permille: u32,
    /// Whether followers promise not to vote for a while, so that a leader has a lease. Each read decides
    /// whether it relies on that lease.
    pub lease_reads: bool,
    /// The approximate size limit of one append. An append always has room for one entry, however large.
    pub append_bytes_max: usize,
    /// The maximum number of unacknowledged non-empty appends per follower.
    pub inflight_messages_max: usize,
    /// Sending to a follower pauses once this many bytes of entries are unacknowledged.
    pub inflight_bytes_max: usize,
    /// The limit on uncommitted proposals, in bytes. A single proposal may be larger.
    pub uncommitted_bytes_max: usize,
    /// The random seed. Must differ for every start of every replica.
    pub seed: u64,
    /// Randomizes the timeout between one and two election timeouts. Disabled only by tests.
    pub election_jitter: bool,
    /// Enables pre-vote, so that a rejoining replica doesn't disrupt a leader.
    pub pre_vote: bool,
    /// A leader without quorum contact steps down, and followers in contact with a leader ignore candidates.
    pub check_quorum: bool,
    /// A starting voter neither votes nor campaigns for one election timeout, because a lease may depend on
    /// an acknowledgement that it sent before the restart.
    pub startup_embargo: bool,
    /// Sends every commit index to followers immediately, in an empty append if necessary. Otherwise they
    /// learn it from the next append or heartbeat, which is enough because only leaders reply to clients.
    pub notify_commits: bool,
    /// A leader steps down when it applies a change that removes or demotes it.
    pub step_down_on_removal: bool,
    /// The disk counts as hung once a write takes this long. A leader then transfers to an up-to-date voter,
    /// or steps down after twice this time. A replica with a hung disk doesn't campaign.
    pub disk_timeout: Duration,
    /// The sole voter of a group becomes leader without waiting for an election timeout.
    pub auto_elect_sole_voter: bool,
    /// Injected bugs.
    pub bugs: crate::bugs::Bugs,
}

impl Config {
    /// Sihai's defaults for this replica: a dead leader is replaced in about half a second.
    pub fn new(id: ReplicaId, seed: u64) -> Self {
        Self {
            id,
            election_timeout: Duration::from_millis(300),
            promises: None,
            heartbeat_interval: Duration::from_millis(50),
            clock_drift_permille: 20,
            lease_reads: true,
            append_bytes_max: 1 << 20,
            inflight_messages_max: 256,
            inflight_bytes_max: 16 << 20,
            uncommitted_bytes_max: 64 << 20,
            seed,
            election_jitter: true,
            pre_vote: true,
            check_quorum: true,
            startup_embargo: true,
            notify_commits: false,
            step_down_on_removal: true,
            disk_timeout: Duration::from_millis(300),
            auto_elect_sole_voter: true,
            bugs: crate::bugs::Bugs::default(),
        }
    }

    /// The part of a follower's promise that a leader may rely on, by its own clock.
    pub(crate) fn without_drift(&self, promise: Duration) -> Duration {
        let millionths = 1_000_000u64.saturating_sub(u64::from(self.clock_drift_permille) * 1_000);
        let nanos = promise.as_nanos() * u128::from(millionths) / 1_000_000;
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }
}

/// The state that a replica recovers from disk at startup.
#[derive(Clone, Debug, Default)]
pub struct Recovered {
    /// Term, vote, and a lower bound of the commit index.
    pub hard_state: HardState,
    /// The membership as of the snapshot.
    pub membership: Membership,
    /// The last index included in the snapshot.
    pub snapshot_index: Index,
    /// The term of the last entry included in the snapshot.
    pub snapshot_term: Term,
    /// The data that a peer needs to fetch the snapshot. Opaque to Raft.
    pub snapshot_manifest: Bytes,
    /// The committed entries between the snapshot and `entries`, as the last index of each term. They are
    /// loaded as they are applied.
    pub on_disk: Vec<(Index, Term)>,
    /// The contiguous log entries. They may start before the snapshot index; those earlier entries still
    /// serve followers.
    pub entries: Vec<Entry>,
    /// Set if the end of the log was unreadable. A torn write can't be distinguished from corruption.
    pub uncertain_tail: Option<UncertainTail>,
}

/// An unreadable log tail. Its entries may have been acknowledged, so the replica must not act as if they
/// never existed until the uncertainty is resolved. See the `tail` module.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UncertainTail {
    /// The last entry that the tail may have held, or `None` if unknown.
    pub last: Option<(Term, Index)>,
}

impl Recovered {
    /// The initial state of a new group, identical on all initial members. It starts from an empty snapshot
    /// at index 1, so replicas that join later receive the initial membership by snapshot.
    pub fn bootstrap(membership: Membership) -> Self {
        Self {
            hard_state: HardState { term: Term(1), vote: None, commit: Index(1) },
            membership,
            snapshot_index: Index(1),
            snapshot_term: Term(1),
            ..Self::default()
        }
    }

    /// The empty state of a replica that joins an existing group. It waits until a leader contacts it.
    pub fn joining() -> Self {
        Self::default()
    }
}
