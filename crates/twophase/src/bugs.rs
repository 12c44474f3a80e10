//! Protocol rules that tests disable one at a time, to prove that the checkers notice. The flags are read
//! with [`base::bug!`]. Most are named after a mutation of the model in `docs/models`, where "prevent" is
//! `TryAbort`, "floor" is the low watermark, and "gateway" is the coordinator.

/// The disabled rules.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Bugs {
    /// A shard reports `Absent` without logging a tombstone.
    pub prevent_unlogged: bool,
    /// An outcome is forgotten while other participants may still be prepared.
    pub forget_early: bool,
    /// A Prepare below the low watermark is accepted.
    pub no_floor: bool,
    /// The low watermark advances past a prepared transaction.
    pub floor_over_prepared: bool,
    /// A leader's unlogged rejection counts as an abort.
    pub refusal_is_an_abort: bool,
    /// `Forgotten` counts as "not executed".
    pub forgotten_is_absent: bool,
    /// After `Forgotten`, a stale `Prepared` is trusted.
    pub forgotten_and_stale: bool,
    /// A coordinator aborts on a timeout, without a tombstone.
    pub gateway_aborts_alone: bool,
    /// A late Resolve overwrites the recorded outcome.
    pub late_resolve_wins: bool,
    /// Applying a Prepare skips the tombstone check.
    pub tombstone_unchecked: bool,
    /// Applying a Prepare skips version validation.
    pub versions_unchecked: bool,
    /// Applying a Prepare skips the lock check, and the leader ignores reserved locks.
    pub locks_unchecked: bool,
    /// Keys that are only read or watched aren't locked.
    pub watch_takes_no_lock: bool,
    /// A cross-shard read doesn't wait for in-flight proposals.
    pub reads_skip_the_barrier: bool,
    /// A cross-shard read is accepted although its windows don't overlap.
    pub windows_not_compared: bool,
    /// A leader validates a read whose locks it has released already.
    pub validation_ignores_locks: bool,
    /// A deferred result is accepted although it is from another window than the one that was compared.
    pub tokens_not_compared: bool,
    /// After a shard has refused its part of a read, the others' results count although they are released.
    pub refused_read_keeps_results: bool,
    /// An older transaction also waits for a younger one.
    pub older_waits_too: bool,
    /// A persistent transaction ends as UNKNOWN at its deadline.
    pub persistent_gives_up: bool,
    /// The commit of a persistent transaction is forgotten before its coordinator has confirmed it.
    pub unconfirmed_is_forgotten: bool,
}
