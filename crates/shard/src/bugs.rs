//! Known bugs that the simulator can re-inject, to prove that its checkers find them.

/// Known bugs, each of which a checker of the simulator must find.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Bugs {
    /// Bugs in Raft.
    pub raft: raft::bugs::Bugs,
    /// A damaged local group is replaced without setting its files aside.
    pub discards_damaged_local_group: bool,
    /// A retried forwarded request is executed again.
    pub forward_runs_twice: bool,
    /// A snapshot claims to cover one entry more than it does.
    pub snapshot_drops_entry: bool,
    /// A snapshot leaves out the pieces of large operations.
    pub snapshot_omits_uploads: bool,
    /// A node with a skewed clock stays leader, and expires keys by that clock.
    pub trusts_any_clock: bool,
    /// A new leader serves at once, although its shard's time has moved ahead of its clock.
    pub serves_ahead_of_clock: bool,
    /// A local database follows the majority of the cluster's clocks instead of its own node's clock.
    pub local_databases_follow_majority: bool,
    /// A shard's time steps back to the clocks early, although it has never jumped.
    pub steps_back_without_jump: bool,
    /// A shard that has been split goes on serving the slots that it has given away.
    pub parent_ignores_range: bool,
    /// A shard that has been split compacts its log, although the new shard has no snapshot yet.
    pub parent_compacts_early: bool,
    /// A shard is split although a transaction is prepared.
    pub split_ignores_prepared: bool,
    /// A replica applies a split that isn't on its own disk yet.
    pub split_skips_disk: bool,
    /// A backup takes a mark between a split's proposal and its end.
    pub mark_ignores_split: bool,
    /// A backup takes a mark between a transaction with SWAPDB and the swap in the catalog.
    pub mark_ignores_swap: bool,
    /// The shard that a split creates begins all jobs again.
    pub child_restarts_jobs: bool,
    /// A leader hands over to the primary without regard to its health.
    pub primary_ignores_health: bool,
    /// A lower election timeout takes effect while longer promises not to vote are still running.
    pub lowers_timeout_at_once: bool,
    /// A node that leads all shards of a transaction commits in one phase, although the shards have
    /// followers.
    pub one_phase_at_any_leader: bool,
    /// A read waits for the entries in flight, but not for the batch that is held behind them.
    pub read_overtakes_held_batch: bool,
    /// A gateway admits all commands at once.
    pub admits_everything: bool,
    /// A gateway drops and repeats a large read although a write follows it, and that write too.
    pub drops_replies_of_writes: bool,
    /// A gateway reserves no memory for replies.
    pub skips_reservation: bool,
    /// A node doesn't notice that its disk is stalled.
    pub overlooks_disk_stall: bool,
    /// A node considers a link healthy as soon as it hears the peer, even if the peer can't hear the node.
    pub overlooks_one_way_links: bool,
    /// A second process replaces a member that keeps answering.
    pub challenge_ignores_traffic: bool,
    /// A comparison of replicas uses the first replica's answer as the answer of every replica.
    pub compares_one_replica: bool,
    /// An element popped for a client that has disconnected is not requeued.
    pub skips_requeue: bool,
    /// A woken blocking command pops twice and returns only the second element.
    pub wakeups_run_twice: bool,
    /// The elements claimed by a woken consumer stay claimed when its gateway cancels it.
    pub claims_leak: bool,
    /// EXEC takes effect even if a watched key has changed.
    pub exec_ignores_watch: bool,
    /// The changes of an aborted cross-shard transaction are not undone.
    pub abort_skips_undo: bool,
    /// A transaction that overdraws its memory keeps the writes of its earlier commands.
    pub overdraft_skips_undo: bool,
    /// A transaction on an available database runs without a check that it fits into its memory.
    pub transactions_skip_rehearsal: bool,
    /// Single-shard commands ignore the locks of cross-shard transactions.
    pub plain_commands_ignore_locks: bool,
    /// Optimistic transactions commit without validating their read set.
    pub runs_ignore_versions: bool,
    /// A shard reports a forwarded script as not executed, whatever its receipt says.
    pub settle_ignores_receipts: bool,
    /// A script that only reads replies from a local replica without validation.
    pub peeks_skip_validation: bool,
    /// The ended incarnations of a node stay in the version vectors of available databases.
    pub skips_retirement: bool,
    /// A repair of an available database merges each range on arrival, without waiting for whole batches.
    pub merges_ranges_on_arrival: bool,
    /// A restarted follower counts as caught up at the commit index of a heartbeat.
    pub readiness_trusts_heartbeats: bool,
    /// The results of KEYS, SCAN and DBSIZE in a script aren't validated.
    pub listings_skip_validation: bool,
    /// The reply to a long write is sent, but its fork isn't joined.
    pub forks_are_not_joined: bool,
    /// Pipelined commands on different shards run concurrently.
    pub pipelines_skip_order: bool,
    /// Every forwarded read counts as independent of the writes before it.
    pub reads_pass_own_writes: bool,
    /// The locks of a long script lapse while it runs.
    pub locks_are_not_renewed: bool,
    /// The pending state includes only the last of the writes in flight to a key.
    pub pending_state_skips_writes: bool,
    /// The commands that follow a failed command in a pipeline are executed.
    pub pipelines_ignore_failures: bool,
    /// A job's cursor is logged in an entry of its own, after the page's writes.
    pub cursor_in_own_entry: bool,
    /// A job's page leaves out the keys that a prepared transaction has deleted.
    pub pages_miss_undecided_keys: bool,
    /// PAUSE and CANCEL are answered without waiting for the shards' fences.
    pub job_stop_skips_fences: bool,
    /// A node that leads all shards searches them although a transaction is prepared on some shards.
    pub search_ignores_prepared: bool,
    /// A search pins each shard separately, instead of pinning all shards at one moment.
    pub search_skips_cut: bool,
    /// Leadership is transferred to a replica that is rebuilding its search indexes, and stays there.
    pub leadership_ignores_indexes: bool,
    /// A search in a transaction fails if the pinned index is at a former leader.
    pub only_leader_is_asked_for_pin: bool,
    /// Indexes keep the writes of an aborted transaction.
    pub index_misses_aborts: bool,
    /// A flush whose gateway has failed keeps the database's search indexes.
    pub flush_marks_are_ignored: bool,
    /// After a split, both halves answer with all documents of the old index.
    pub split_index_unfiltered: bool,
    /// A fetch between two operations of an entry takes the entry's index for its revision.
    pub fetch_ignores_revision_base: bool,
    /// A shard executes operations that were routed before a swap of their database.
    pub shards_accept_old_mappings: bool,
    /// EXEC accepts a command on keys that follows a SWAPDB, and so runs that command before the swap.
    pub exec_ignores_order: bool,
    /// A swap that belongs to a transaction is aborted without asking for the transaction's receipt.
    pub swap_ignores_receipt: bool,
    /// A removed node exits without waiting until a member has its available data.
    pub removal_skips_handover: bool,
    /// Only a rejected handshake tells a node of its removal.
    pub removal_notice_is_sent_once: bool,
    /// WATCH only remembers that a key was missing, and logs no watch for the key.
    pub watch_skips_missing_keys: bool,
    /// Other clients see a key expire while a transaction that has read it is undecided.
    pub expiry_ignores_readers: bool,
    /// A script commits although a hash field that it has read has expired.
    pub commits_ignore_field_expiry: bool,
    /// A leader checks only the memory of its own node, and ignores its followers' memory.
    pub leaders_ignore_followers_memory: bool,
    /// The balancer treats full nodes like nodes that have room.
    pub balancer_ignores_pressure: bool,
    /// ACL DELUSER replies before its change is committed.
    pub deluser_replies_early: bool,
    /// An export takes a replica's last snapshot instead of a new one.
    pub export_reuses_snapshot: bool,
    /// An attached Redis misses the changes that were applied while its snapshot was written.
    pub stream_drops_backlog: bool,
    /// An attached Redis that continues after an interruption misses the changes during its absence.
    pub stream_pauses_without_followers: bool,
    /// Bugs in reads at followers.
    pub reads: ReadBugs,
    /// Bugs in the shortcuts of blocking commands.
    pub waits: WaitBugs,
    /// Bugs in the value cache.
    pub values: keyspace::cold::Bugs,
    /// Bugs in two-phase commit.
    pub twophase: twophase::bugs::Bugs,
    /// Bugs in the CRDTs of available databases.
    pub crdt: crdt::bugs::Bugs,
    /// Tracking clients get invalidations only for shards that their own node leads.
    pub followers_invalidate_nothing: bool,
    /// Subscribers stay connected although a node has been silent for long, or has restarted.
    pub subscribers_outlive_gaps: bool,
    /// A published message that follows a lost message is delivered as if there were no gap.
    pub skips_missing_messages: bool,
    /// A replica that no longer leads emits no events for the entries that it has proposed.
    pub former_leader_drops_events: bool,
    /// SIHAI GATHER passes off a silent peer's last status as a fresh one.
    pub gather_hides_age: bool,
    /// The first initial member assumes that a silent member has no data, and creates a cluster.
    pub silence_counts_as_promise: bool,
    /// An initial member joins a cluster although it has promised itself to another cluster.
    pub promise_is_ignored: bool,
    /// Shards go on applying entries during a backup's barrier.
    pub barrier_pauses_nothing: bool,
    /// A backup's mark counts every transaction that one shard has prepared as committed.
    pub mark_commits_all_prepared: bool,
    /// A continuous backup doesn't check that its objects are still stored.
    pub backup_skips_audits: bool,
    /// A continuous backup takes a cluster for idle although its keys have changed.
    pub backup_misses_changes: bool,
}

/// Known bugs in the paths that spare a blocking command a log entry of its own.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WaitBugs {
    /// A gateway believes its own replica that a pop's keys are empty, and doesn't ask the leader.
    pub probe_trusts_own_replica: bool,
    /// A push wakes only the consumers that can be woken early, and nobody when it is applied.
    pub early_wakeup_is_final: bool,
    /// A run of pops goes on behind a pop that has found nothing.
    pub run_passes_empty_pop: bool,
}

/// Known bugs in the paths that serve reads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReadBugs {
    /// A leader relies on its lease although `lease-reads` is off.
    pub always_trusts_lease: bool,
    /// A connection has reads in flight on several shards at once.
    pub shards_race: bool,
    /// A read joins a request that was sent before it arrived.
    pub joins_sent_request: bool,
    /// A grant from before a restart answers a new request.
    pub ignores_incarnation: bool,
    /// A replica grants a follower read without a lease, and before its first entry as leader.
    pub grants_unconfirmed: bool,
    /// Keys expire by the follower's clock.
    pub uses_own_clock: bool,
    /// A follower reads at any index at or after the granted index.
    pub reads_past_point: bool,
    /// A follower returns values that a prepared transaction has written.
    pub ignores_locks: bool,
    /// A read of several shards takes points that were granted at different times.
    pub cut_mixes_grants: bool,
    /// A follower answers for slots and databases that its shard has given away.
    pub ignores_routing: bool,
    /// After one read of a connection was forwarded, the follower still serves the connection's later reads.
    pub successors_stay: bool,
    /// A grant's age is counted from the grant's arrival.
    pub age_from_arrival: bool,
    /// A stale read takes a grant from before its connection's last reply.
    pub stale_ignores_replies: bool,
}
