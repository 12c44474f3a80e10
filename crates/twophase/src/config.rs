//! Timeouts and size limits. `watermark_lag` must exceed the longest transaction deadline, so that a
//! participant never forgets an outcome that a coordinator still waits for. Persistent transactions outlive
//! their deadline: see `unconfirmed_keep`.

use base::{Duration, GroupId, SessionId};

/// The default of `ParticipantConfig::watermark_lag`.
pub(crate) const WATERMARK_LAG: Duration = Duration::from_secs(10);

/// Settings of a participant.
#[derive(Clone, Debug)]
pub struct ParticipantConfig {
    /// The shard.
    pub group: GroupId,
    /// How long a Prepare may wait for a lock holder that is not itself queued on another shard. This is also
    /// how long a read may wait for the leader's earlier proposals to be applied.
    pub wait_max: Duration,
    /// How long a read may wait for locks. The limit is short, because the read's window on another shard may
    /// be blocking the very transaction that the read waits for.
    pub read_wait_max: Duration,
    /// The maximum number of lock waiters. Further requests are rejected.
    pub waiting_max: usize,
    /// Recovery starts querying the other participants once a lock is this old, since the coordinator may
    /// have crashed.
    pub query_after: Duration,
    /// How long a `Renew` request postpones the recovery of a freeze.
    pub renewal_lease: Duration,
    /// The interval between recovery queries.
    pub query_every: Duration,
    /// Recovery sends `TryAbort` once a lock is this old. Longer than `wait_max`, so that a transaction that
    /// is only waiting isn't aborted.
    pub abort_after: Duration,
    /// How far the low watermark trails the clock.
    pub watermark_lag: Duration,
    /// The interval of garbage collection, while there are records.
    pub gc_every: Duration,
    /// How much longer the commit of a persistent transaction is kept while its coordinator hasn't confirmed
    /// it.
    pub unconfirmed_keep: Duration,
    /// An unconfirmed commit also retains all later records. Beyond this many records it is forgotten anyway.
    pub unconfirmed_records_max: usize,
    /// How long a cross-shard read holds its locks, unless released earlier.
    pub read_window: Duration,
    /// Injected bugs.
    pub bugs: crate::bugs::Bugs,
}

/// Settings of a coordinator.
#[derive(Clone, Debug)]
pub struct CoordinatorConfig {
    /// The current incarnation of this node.
    pub session: SessionId,
    /// The retransmission interval for unanswered requests.
    pub resend_every: Duration,
    /// This long before its deadline, an undecided transaction starts sending `TryAbort`, so that the client
    /// gets "not executed" rather than "unknown".
    pub abort_margin: Duration,
    /// How many times Resolve is sent to a participant that doesn't confirm it. After that, participant
    /// recovery takes over.
    pub resolve_tries: u32,
    /// How many times a cross-shard read is tried with in-memory locks (windows) before it takes locks
    /// through the log. Attempts that timed out on locks are counted separately.
    pub read_tries: u32,
    /// The maximum difference in clock rate between two nodes. Windows are shortened by it.
    pub clock_drift_permille: u32,
    /// The maximum number of shards in a transaction.
    pub participants_max: usize,
    /// The maximum number of locks in a transaction, over all shards.
    pub locks_max: usize,
    /// The maximum size of a transaction's operations, over all shards.
    pub operations_bytes_max: usize,
    /// Injected bugs.
    pub bugs: crate::bugs::Bugs,
}

impl ParticipantConfig {
    /// Sihai's defaults: a dead coordinator's locks are released after about a second.
    pub fn new(group: GroupId) -> Self {
        Self {
            group,
            wait_max: Duration::from_millis(1_000),
            read_wait_max: Duration::from_millis(25),
            waiting_max: 10_000,
            query_after: Duration::from_millis(300),
            renewal_lease: Duration::from_millis(600),
            query_every: Duration::from_millis(200),
            abort_after: Duration::from_millis(1_200),
            watermark_lag: WATERMARK_LAG,
            gc_every: Duration::from_millis(1_000),
            unconfirmed_keep: Duration::from_secs(600),
            unconfirmed_records_max: 100_000,
            read_window: Duration::from_millis(100),
            bugs: crate::bugs::Bugs::default(),
        }
    }
}

impl CoordinatorConfig {
    /// Sihai's defaults.
    pub fn new(session: SessionId) -> Self {
        Self {
            session,
            resend_every: Duration::from_millis(200),
            abort_margin: Duration::from_millis(1_500),
            resolve_tries: 10,
            read_tries: 3,
            clock_drift_permille: 20,
            participants_max: 4_096,
            locks_max: 1_000_000,
            operations_bytes_max: 64 << 20,
            bugs: crate::bugs::Bugs::default(),
        }
    }
}
