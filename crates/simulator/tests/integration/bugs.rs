//! Proves that the checkers can fail: each known bug, injected on purpose, is detected within the first few
//! seeds, and the same run without the bug passes.

mod cases;
mod scripts;

use cases::*;
use simulator::checkers::Violation;

/// No seed is pinned, because any change of a protocol changes every run. Instead, each case must expose its
/// bug often: `detection_rates` measures that, and a rare one needs a script.
const SEEDS_MAX: u64 = 32;

impl Case {
    fn assert_detected(&self) {
        self.assert_detected_as(is_unsafe);
    }

    /// Runs seeds until one has the expected violation, and asserts that it passes without the bug.
    fn assert_detected_as(&self, is_expected: fn(&Violation) -> bool) {
        for seed in 1..=SEEDS_MAX {
            let Some(violation) = self.run_with_bug(seed).violations.into_iter().find(is_expected) else {
                continue;
            };
            assert_eq!(self.run_without_bug(seed).violations, [], "seed {seed} without the bug");
            println!("seed {seed}: {violation}");
            return;
        }
        panic!("none of {SEEDS_MAX} seeds found it");
    }
}

#[test]
#[ignore = "second tier"]
fn doubly_held_lock_is_detected() {
    LOCK_RELEASED_TWICE.assert_detected_as(|violation| violation.checker == "locks");
}

#[test]
#[ignore = "second tier"]
fn command_routed_before_a_swap_is_detected() {
    OLD_MAPPING_ACCEPTED.assert_detected_as(|violation| violation.checker == "swaps");
}

#[test]
#[ignore = "second tier"]
fn swap_that_ends_unlike_its_transaction_is_detected() {
    SWAP_WITHOUT_RECEIPT.assert_detected_as(|violation| violation.checker == "swaps");
}

#[test]
#[ignore = "second tier"]
fn swap_out_of_order_in_a_transaction_is_detected() {
    EXEC_REORDERED.assert_detected_as(|violation| violation.checker == "swaps");
}

#[test]
#[ignore = "second tier"]
fn update_lost_after_raised_revisions_is_detected() {
    INDEX_TAKEN_FOR_REVISION.assert_detected_as(|violation| violation.checker == "swaps");
}

#[test]
#[ignore = "second tier"]
fn unwatched_missing_key_is_detected() {
    MISSING_KEY_UNWATCHED.assert_detected_as(|violation| violation.text.contains("its watched key went"));
}

#[test]
#[ignore = "second tier"]
fn dirty_list_read_is_detected() {
    UNCOMMITTED_LIST_READ.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn aborted_list_append_is_detected() {
    LIST_ABORT_NOT_UNDONE.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn write_kept_after_an_overdraft_is_detected() {
    OVERDRAFT_NOT_UNDONE.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn available_transaction_that_fails_in_part_is_detected() {
    REHEARSAL_SKIPPED.assert_detected_as(|violation| violation.to_string().contains("partly visible: Exec"));
}

#[test]
#[ignore = "second tier"]
fn replies_without_a_reservation_are_detected() {
    RESERVATION_SKIPPED.assert_detected_as(|violation| violation.checker == "memory");
}

#[test]
#[ignore = "second tier"]
fn missing_rollback_is_detected() {
    ABORT_NOT_UNDONE.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn single_shard_commands_ignoring_locks_are_detected() {
    LOCKS_IGNORED.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn cross_shard_transaction_ignoring_watch_is_detected() {
    VERSIONS_UNCHECKED.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn skipped_optimistic_validation_is_detected() {
    OCC_SKIPS_VALIDATION.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn script_repeated_despite_its_receipt_is_detected() {
    RECEIPT_IGNORED.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn script_reading_a_stale_replica_is_detected() {
    STALE_REPLICA_READ.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn key_missed_by_a_scripts_listing_is_detected() {
    PHANTOM_KEY.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn lost_long_write_is_detected() {
    FORK_NOT_JOINED.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn vote_forgotten_on_restart_is_detected() {
    FORGOTTEN_VOTE.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn committing_an_earlier_term_by_counting_is_detected() {
    COMMIT_BY_COUNTING.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn lease_kept_across_a_pause_is_detected() {
    LEASE_OVER_PAUSE.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn lease_under_a_clock_that_stands_still_is_detected() {
    LEASE_ALWAYS_TRUSTED.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn acknowledgement_without_a_quorum_is_detected() {
    ANY_FOLLOWER_CONFIRMS.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn window_without_a_validation_is_detected() {
    WINDOWS_NOT_VALIDATED.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn race_between_the_reads_of_a_pipeline_is_detected() {
    READS_OF_SHARDS_RACE.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn index_that_outlives_a_flush_is_detected() {
    FLUSH_MARKS_IGNORED.assert_detected_as(|violation| violation.checker == "flushes");
}

#[test]
#[ignore = "second tier"]
fn election_timeout_lowered_under_a_lease_is_detected() {
    TIMEOUT_LOWERED_AT_ONCE.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn disk_acknowledging_before_fsync_is_detected() {
    ACKNOWLEDGED_BEFORE_FSYNC.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn raft_responding_before_fsync_is_detected() {
    VOTED_BEFORE_FSYNC.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn snapshot_dropping_an_entry_is_detected() {
    DROPPED_ENTRY.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn snapshot_without_uploads_is_detected() {
    UPLOADS_NOT_IN_SNAPSHOT.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn retried_forward_applied_twice_is_detected() {
    FORWARDED_TWICE.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn wiped_replica_voting_under_its_old_id_is_detected() {
    WIPED_KEEPS_NODE_ID.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn corrupt_tail_treated_as_torn_is_detected() {
    CORRUPT_TAIL.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn discarded_last_copy_is_detected() {
    let _mark = base::marks::expect("damaged_local_group_set_aside");
    LAST_COPY_DISCARDED.assert_detected_as(|violation| violation.checker == "last copy");
}

#[test]
#[ignore = "second tier"]
fn start_from_a_stale_mirror_is_detected() {
    STALE_MIRROR.assert_detected_as(|violation| is_unsafe(violation) && violation.checker != "disk");
}

#[test]
#[ignore = "second tier"]
fn expiry_by_a_wrong_clock_is_detected() {
    ANY_CLOCK.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn early_expiry_at_a_new_leader_is_detected() {
    SERVED_AHEAD_OF_CLOCK.assert_detected_as(|violation| violation.text.contains("is gone already"));
}

#[test]
#[ignore = "second tier"]
fn expiry_in_a_local_database_by_other_nodes_clocks_is_detected() {
    LOCAL_TIME_OF_MAJORITY.assert_detected_as(|violation| violation.checker == "commands");
}

#[test]
#[ignore = "second tier"]
fn missing_requeue_is_detected() {
    NOT_REQUEUED.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn job_lost_with_an_abandoned_pop_is_detected() {
    ABANDONED_POP.assert_detected_as(|violation| {
        violation.checker == "jobs" && violation.text.contains("reached no worker")
    });
}

#[test]
#[ignore = "second tier"]
fn wakeup_executed_twice_is_detected() {
    WAKEUP_RUNS_TWICE.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn consumer_that_is_never_woken_is_detected() {
    CLAIMS_LEAK.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn empty_pop_answered_from_a_stale_replica_is_detected() {
    PROBE_NOT_SENT.assert_detected_as(|violation| violation.text.contains("timed out beside"));
}

#[test]
#[ignore = "second tier"]
fn consumer_that_an_early_wakeup_leaves_out_is_detected() {
    ONLY_EARLY_WAKEUPS.assert_detected_as(|violation| violation.text.contains("wasn't woken"));
}

#[test]
#[ignore = "second tier"]
fn pop_that_passes_a_blocked_pop_is_detected() {
    EMPTY_POP_PASSED.assert_detected_as(|violation| violation.checker == "queues");
}

#[test]
#[ignore = "second tier"]
fn exec_ignoring_watch_is_detected() {
    EXEC_IGNORES_WATCH.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn resurrected_deletion_is_detected() {
    RESURRECTED_DELETION.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn missed_invalidation_is_detected() {
    MISSED_INVALIDATION.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn subscriber_that_outlives_a_gap_is_detected() {
    GAP_UNREPORTED.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn skipped_message_is_detected() {
    MESSAGE_SKIPPED.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn events_dropped_by_a_former_leader_are_detected() {
    EVENTS_OF_FORMER_LEADER.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn search_without_a_cut_is_detected() {
    SEARCH_WITHOUT_CUT.assert_detected_as(|violation| violation.checker == "searches");
}

#[test]
#[ignore = "second tier"]
fn leader_without_its_index_is_detected() {
    LEADER_WITHOUT_INDEX.assert_detected_as(|violation| violation.text.contains("leads while it rebuilds"));
}

#[test]
#[ignore = "second tier"]
fn search_that_misses_its_pin_is_detected() {
    PIN_OF_FORMER_LEADER_IGNORED
        .assert_detected_as(|violation| violation.text.contains("except for this search"));
}

#[test]
#[ignore = "second tier"]
fn search_of_prepared_writes_is_detected() {
    SEARCH_OF_PREPARED_WRITES.assert_detected_as(|violation| violation.checker == "searches");
}

#[test]
#[ignore = "second tier"]
fn aborted_write_in_an_index_is_detected() {
    ABORTED_WRITE_INDEXED.assert_detected_as(|violation| violation.checker == "searches");
}

#[test]
#[ignore = "second tier"]
fn unfiltered_index_after_a_split_is_detected() {
    SPLIT_INDEX_UNFILTERED.assert_detected_as(|violation| violation.checker == "searches");
}

#[test]
#[ignore = "second tier"]
fn old_report_passed_off_as_fresh_is_detected() {
    STALE_REPORT.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn reordered_pipeline_is_detected() {
    PIPELINE_REORDERED.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn pipeline_continued_after_a_failure_is_detected() {
    PIPELINE_CONTINUED.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn revived_hash_field_is_detected() {
    FIELD_REVIVED.assert_detected_as(|violation| violation.checker == "expiry");
}

#[test]
#[ignore = "second tier"]
fn starved_long_script_is_detected() {
    LOCKS_NOT_RENEWED.assert_detected_as(|violation| violation.checker == "starvation");
}

#[test]
#[ignore = "second tier"]
fn wrong_pending_state_is_detected() {
    PENDING_WRITE_SKIPPED.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn read_that_passes_its_own_write_is_detected() {
    READ_PASSES_OWN_WRITE.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn job_cursor_in_an_entry_of_its_own_is_detected() {
    CURSOR_IN_OWN_ENTRY.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn job_that_misses_a_key_of_an_aborted_deletion_is_detected() {
    UNDECIDED_KEY_MISSED.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn job_that_writes_after_its_pause_is_detected() {
    STOP_WITHOUT_FENCES.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn mark_without_a_pause_is_detected() {
    BARRIER_WITHOUT_PAUSE.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn mark_that_commits_a_partly_prepared_transaction_is_detected() {
    ALL_PREPARED_COMMITTED.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn write_repeated_behind_a_dropped_read_is_detected() {
    WRITE_REPLY_DROPPED.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn result_kept_from_a_refused_read_is_detected() {
    REFUSED_READ_KEEPS_RESULTS.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn overload_without_admission_control_is_detected() {
    UNLIMITED_ADMISSION.assert_detected_as(|violation| violation.checker == "overload");
}

#[test]
#[ignore = "second tier"]
fn all_is_well_despite_a_stalled_disk_is_detected() {
    DISK_STALL_OVERLOOKED.assert_detected_as(|violation| violation.checker == "status");
}

#[test]
#[ignore = "second tier"]
fn green_probe_behind_a_one_way_link_is_detected() {
    ONE_WAY_LINK_OVERLOOKED.assert_detected_as(|violation| violation.checker == "status");
}

#[test]
#[ignore = "second tier"]
fn copy_in_place_of_a_running_member_is_detected() {
    COPY_ACCEPTED.assert_detected_as(|violation| violation.checker == "copies");
}

#[test]
#[ignore = "second tier"]
fn comparison_that_misses_a_difference_is_detected() {
    DIVERGENCE_OVERLOOKED.assert_detected_as(|violation| violation.checker == "comparison");
}

#[test]
#[ignore = "second tier"]
fn step_back_to_clocks_that_are_behind_is_detected() {
    STEP_BACK_WITHOUT_JUMP.assert_detected_as(|violation| violation.checker == "expiry");
}

#[test]
#[ignore = "second tier"]
fn counter_without_a_ttl_is_detected() {
    TTL_FORGOTTEN_AT_EXPIRY.assert_detected_as(|violation| violation.checker == "limiter");
}

#[test]
#[ignore = "second tier"]
fn session_that_returns_after_its_logout_is_detected() {
    EXPIRE_REWRITES_DATA.assert_detected_as(|violation| violation.checker == "sessions");
}

#[test]
#[ignore = "second tier"]
fn user_who_is_present_after_leaving_is_detected() {
    EXPIRE_REWRITES_DATA.assert_detected_as(|violation| violation.checker == "presence");
}

#[test]
#[ignore = "second tier"]
fn field_that_returns_after_its_deletion_is_detected() {
    HEXPIRE_REWRITES_DATA.assert_detected_as(|violation| violation.checker == "tokens");
}

#[test]
#[ignore = "second tier"]
fn cart_that_vanishes_at_the_heal_is_detected() {
    LATE_WRITE_EXPIRED.assert_detected_as(|violation| violation.checker == "cart");
}

#[test]
#[ignore = "second tier"]
fn deletion_undone_by_a_corrected_clock_is_detected() {
    COPY_OUTLIVES_ORIGINAL.assert_detected_as(is_unsafe);
}

#[test]
#[ignore = "second tier"]
fn lost_bit_is_detected() {
    BITMAP_AS_ONE_VALUE.assert_detected_as(|violation| violation.checker == "bitmap");
}

#[test]
#[ignore = "second tier"]
fn moved_key_served_after_a_split_is_detected() {
    MOVED_KEY_SERVED.assert_detected_as(|violation| violation.checker == "ownership");
}

#[test]
#[ignore = "second tier"]
fn log_compacted_right_after_a_split_is_detected() {
    PARENT_COMPACTED_EARLY.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn split_with_a_prepared_transaction_is_detected() {
    SPLIT_WHILE_PREPARED.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn split_applied_before_it_is_durable_is_detected() {
    SPLIT_BEFORE_DISK.assert_detected_as(|violation| violation.checker == "split copies");
}

#[test]
#[ignore = "second tier"]
fn removed_node_that_exits_before_its_handover_is_detected() {
    HANDOVER_SKIPPED.assert_detected_as(|violation| violation.checker == "available");
}

#[test]
#[ignore = "second tier"]
fn removed_node_that_takes_itself_for_a_member_is_detected() {
    REMOVAL_FORGOTTEN.assert_detected_as(|violation| violation.checker == "removal");
}

#[test]
#[ignore = "second tier"]
fn mark_between_a_transaction_and_its_swap_is_detected() {
    MARK_BEFORE_SWAP.assert_detected_as(|violation| violation.checker == "backups");
}

#[test]
#[ignore = "second tier"]
fn mark_during_a_split_is_detected() {
    MARK_DURING_SPLIT.assert_detected_as(|violation| violation.checker == "backups");
}

#[test]
#[ignore = "second tier"]
fn job_restarted_by_a_split_is_detected() {
    JOB_RESTARTED_BY_SPLIT.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn leaders_that_return_to_an_unfit_primary_are_detected() {
    PRIMARY_HEALTH_IGNORED.assert_detected_as(|violation| violation.checker == "leaders");
    for seed in 1..=3 {
        assert_eq!(PRIMARY_HEALTH_IGNORED.run_without_bug(seed).violations, [], "seed {seed}");
    }
}

#[test]
#[ignore = "second tier"]
fn one_phase_commit_at_a_leader_with_followers_is_detected() {
    ONE_PHASE_AT_PRIMARY
        .assert_detected_as(|violation| violation.checker != "invariant" && is_unsafe(violation));
}

#[test]
#[ignore = "second tier"]
fn read_that_overtakes_a_held_batch_is_detected() {
    HELD_BATCH_OVERTAKEN.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn balancer_that_never_stops_is_detected() {
    use simulator::run::{run_script, settings, with_balancer};
    let checkers = |margin: Option<f64>| {
        let mut settings = with_balancer(settings(1));
        (settings.workloads, settings.clients, settings.lossy, settings.config.shards) =
            (BASE_ONLY, 2, false, 1);
        settings.config.balance.margin = margin.unwrap_or(settings.config.balance.margin);
        let outcome =
            run_script::<node::Node>(settings, Vec::new(), |world| world.run_until(3 * scripts::START));
        outcome.violations.iter().map(|violation| violation.checker).collect::<Vec<_>>()
    };
    assert_eq!((checkers(Some(-1.0)), checkers(None)), (vec!["balance"], vec![]));
}

#[test]
#[ignore = "second tier"]
fn lost_update_among_all_commands_is_detected() {
    COMMAND_ON_STALE_VALUE.assert_detected_as(|violation| violation.checker == "commands");
}

#[test]
#[ignore = "second tier"]
fn expiry_within_a_transaction_is_detected() {
    EXPIRY_WITHIN_TRANSACTION.assert_detected_as(|violation| violation.checker == "commands");
}

#[test]
#[ignore = "second tier"]
fn user_who_outlives_deletion_is_detected() {
    USER_NOT_DELETED.assert_detected_as(|violation| violation.checker == "users");
}

#[test]
#[ignore = "second tier"]
fn stale_export_is_detected() {
    STALE_EXPORT.assert_detected_as(|violation| violation.checker == "exports");
}

#[test]
#[ignore = "second tier"]
fn change_that_an_attached_redis_misses_is_detected() {
    BACKLOG_NOT_STREAMED.assert_detected_as(|violation| violation.checker == "attached");
}

#[test]
#[ignore = "second tier"]
fn change_during_the_absence_of_an_attached_redis_is_detected() {
    ABSENCE_NOT_STREAMED.assert_detected_as(|violation| violation.checker == "attached");
}

#[test]
#[ignore = "second tier"]
fn read_under_an_earlier_request_is_detected() {
    SENT_REQUEST_JOINED.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn prepared_value_at_a_follower_is_detected() {
    FOLLOWER_IGNORES_LOCKS.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn read_beyond_its_staleness_is_detected() {
    GRANT_AGED_FROM_ARRIVAL.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn stale_read_that_misses_its_own_write_is_detected() {
    OWN_WRITE_MISSED.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn stale_load_of_a_cold_value_is_detected() {
    STALE_LOAD_INSTALLED.assert_detected();
}

#[test]
#[ignore = "second tier"]
fn stale_spill_is_detected() {
    STALE_SPILL_KEPT.assert_detected();
}
