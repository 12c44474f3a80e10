//! Proves that the checkers can fail: each known bug, injected on purpose, is detected within a bounded
//! number of seeds, and the same run without the bug passes.

mod cases;

use cases::*;
use node::Node;
use simulator::checkers::Violation;
use simulator::faults::{Fault, PlannedFault};
use simulator::run::{run_plan, run_world, settings};
use simulator::workload::WorkloadSet;
use simulator::world::{SECOND, Settings};

impl Case {
    /// Runs seeds until one exposes the bug, and asserts that the same seed passes without it.
    fn assert_detected(&self) {
        for seed in (self.first..=self.seeds).chain(1..self.first) {
            let (buggy, correct) = self.settings_for(seed);
            let Some(violation) = safety_violation(run_world::<Node>(buggy)) else { continue };
            if let Some(violation) = safety_violation(run_world::<Node>(correct)) {
                panic!("seed {seed} without the bug: {violation}");
            }
            println!("seed {seed}: {violation}");
            return;
        }
        panic!("none of {} seeds found it", self.seeds);
    }
}

/// A `DEL` that is executed twice releases the next holder's lock, or finds none.
#[test]
fn doubly_held_lock_is_detected() {
    let case = Case { workloads: WorkloadSet { locks: true, ..BASE_ONLY }, ..FORWARDED_TWICE };
    let violation = (1..=case.seeds).find_map(|seed| {
        let violations = run_world::<Node>(case.settings_for(seed).0).violations;
        violations.into_iter().find(|violation| violation.checker == "locks")
    });
    println!("{}", violation.expect("one of the seeds shows it"));
}

#[test]
fn dirty_list_read_is_detected() {
    UNCOMMITTED_LIST_READ.assert_detected();
}

#[test]
fn aborted_list_append_is_detected() {
    LIST_ABORT_NOT_UNDONE.assert_detected();
}

#[test]
fn missing_rollback_is_detected() {
    ABORT_NOT_UNDONE.assert_detected();
}

#[test]
fn single_shard_commands_ignoring_locks_are_detected() {
    LOCKS_IGNORED.assert_detected();
}

#[test]
fn cross_shard_transaction_ignoring_watch_is_detected() {
    VERSIONS_UNCHECKED.assert_detected();
}

#[test]
fn skipped_optimistic_validation_is_detected() {
    OCC_SKIPS_VALIDATION.assert_detected();
}

#[test]
fn script_repeated_despite_its_receipt_is_detected() {
    RECEIPT_IGNORED.assert_detected();
}

#[test]
fn script_reading_a_stale_replica_is_detected() {
    STALE_REPLICA_READ.assert_detected();
}

#[test]
fn key_missed_by_a_scripts_listing_is_detected() {
    PHANTOM_KEY.assert_detected();
}

#[test]
fn lost_long_write_is_detected() {
    FORK_NOT_JOINED.assert_detected();
}

#[test]
fn vote_forgotten_on_restart_is_detected() {
    FORGOTTEN_VOTE.assert_detected();
}

#[test]
fn committing_an_earlier_term_by_counting_is_detected() {
    COMMIT_BY_COUNTING.assert_detected();
}

#[test]
fn lease_kept_across_a_pause_is_detected() {
    LEASE_OVER_PAUSE.assert_detected();
}

#[test]
fn disk_acknowledging_before_fsync_is_detected() {
    ACKNOWLEDGED_BEFORE_FSYNC.assert_detected();
}

#[test]
fn raft_responding_before_fsync_is_detected() {
    VOTED_BEFORE_FSYNC.assert_detected();
}

#[test]
fn snapshot_dropping_an_entry_is_detected() {
    DROPPED_ENTRY.assert_detected();
}

#[test]
fn snapshot_without_uploads_is_detected() {
    UPLOADS_NOT_IN_SNAPSHOT.assert_detected();
}

#[test]
fn retried_forward_applied_twice_is_detected() {
    FORWARDED_TWICE.assert_detected();
}

#[test]
fn wiped_replica_voting_under_its_old_id_is_detected() {
    WIPED_KEEPS_NODE_ID.assert_detected();
}

#[test]
fn corrupt_tail_treated_as_torn_is_detected() {
    CORRUPT_TAIL.assert_detected();
}

#[test]
fn expiry_by_a_wrong_clock_is_detected() {
    ANY_CLOCK.assert_detected();
}

#[test]
fn missing_requeue_is_detected() {
    NOT_REQUEUED.assert_detected();
}

/// Over slow links, some pop is in flight when all nodes are partitioned from each other for longer than the
/// request timeout.
#[test]
fn job_lost_with_an_abandoned_pop_is_detected() {
    let slow = (0..5).map(|host| PlannedFault {
        at: 2 * SECOND,
        duration: 23 * SECOND,
        fault: Fault::SlowLinks(host, 20),
    });
    let cuts = [5, 13, 21].into_iter().flat_map(|second| {
        (0..5).map(move |host| {
            let fault = Fault::Partition { side: vec![host], both: true, breaks: true };
            PlannedFault { at: second * SECOND, duration: 5 * SECOND, fault }
        })
    });
    let plan: Vec<PlannedFault> = slow.chain(cuts).collect();
    let violations = |seed, gives_up| {
        let mut settings =
            Settings { workloads: WorkloadSet { jobs: true, ..BASE_ONLY }, clients: 1, ..settings(seed) };
        settings.config.bugs.twophase.persistent_gives_up = gives_up;
        run_plan::<Node>(settings, plan.clone()).violations
    };
    let is_lost =
        |violation: &Violation| violation.checker == "jobs" && violation.text.contains("reached no worker");
    let seed =
        (3..=22).find(|seed| violations(*seed, true).iter().any(is_lost)).expect("one of the seeds shows it");
    assert_eq!(violations(seed, false), [], "seed {seed} without the bug");
}

#[test]
fn wakeup_executed_twice_is_detected() {
    WAKEUP_RUNS_TWICE.assert_detected();
}

#[test]
fn consumer_that_is_never_woken_is_detected() {
    CLAIMS_LEAK.assert_detected();
}

#[test]
fn exec_ignoring_watch_is_detected() {
    EXEC_IGNORES_WATCH.assert_detected();
}

#[test]
fn resurrected_deletion_is_detected() {
    RESURRECTED_DELETION.assert_detected();
}

#[test]
fn missed_invalidation_is_detected() {
    MISSED_INVALIDATION.assert_detected();
}

#[test]
fn old_report_passed_off_as_fresh_is_detected() {
    STALE_REPORT.assert_detected();
}

#[test]
fn reordered_pipeline_is_detected() {
    PIPELINE_REORDERED.assert_detected();
}

#[test]
fn pipeline_continued_after_a_failure_is_detected() {
    PIPELINE_CONTINUED.assert_detected();
}

#[test]
fn job_cursor_in_an_entry_of_its_own_is_detected() {
    CURSOR_IN_OWN_ENTRY.assert_detected();
}

#[test]
fn job_that_misses_a_key_of_an_aborted_deletion_is_detected() {
    UNDECIDED_KEY_MISSED.assert_detected();
}

#[test]
fn job_that_writes_after_its_pause_is_detected() {
    STOP_WITHOUT_FENCES.assert_detected();
}

#[test]
fn mark_without_a_pause_is_detected() {
    BARRIER_WITHOUT_PAUSE.assert_detected();
}

#[test]
fn mark_that_commits_a_partly_prepared_transaction_is_detected() {
    ALL_PREPARED_COMMITTED.assert_detected();
}
