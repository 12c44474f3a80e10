//! Checks the job queues of the `jobs` workload, which are lists and sorted sets. Every job reaches exactly
//! one worker or stays in its queue, and no worker gets an error from a healthy cluster.
//!
//! Neither `UNKNOWN` nor a worker's disconnect excuses a lost job, because the gateway keeps resolving the
//! pop and requeues the job. Only a crash of the gateway excuses a loss: one job for each pop whose result no
//! worker received. Such a pop may already be on its way to the leader, so it can take a job that is pushed
//! just after the crash.

use super::Violation;
use crate::history::History;
use crate::history::jobs::{Call, Jobs, Kind, Status};
use crate::workload::jobs::QUEUES;
use base::OrdSet;

/// How long a pop may outlive its gateway: its transit time, plus the silence after which the leader returns
/// the popped job.
const POP_OUTLIVES_CRASH: u64 = 100_000_000;

/// Checks the job queues.
pub fn check(history: &History) -> Vec<Violation> {
    let jobs = &history.jobs;
    let losses = accounted_jobs(jobs).and_then(|found| check_no_loss(jobs, &found));
    let errors = history.healthy_since.map_or(Ok(()), |healthy| no_errors_since(jobs, healthy));
    [losses, errors].into_iter().filter_map(Result::err).map(|text| Violation::new("jobs", text)).collect()
}

/// Checks that no pop sent at or after `since` got an error.
pub fn no_errors_since(jobs: &Jobs, since: u64) -> Result<(), String> {
    let mut pops = jobs.calls.iter().filter(|call| call.kind == Kind::Pop && call.called >= since);
    match pops.find(|pop| matches!(pop.status, Status::Rejected(_) | Status::RepliedUnknown)) {
        Some(pop) => Err(format!("a worker got an error from a healthy cluster: {pop:?}")),
        None => Ok(()),
    }
}

/// The jobs that were delivered or remain queued. Fails on a duplicate or a job that was never pushed.
fn accounted_jobs(jobs: &Jobs) -> Result<OrdSet<usize>, String> {
    let delivered = jobs.calls.iter().flat_map(|call| match (&call.status, call.kind) {
        (Status::Done(popped), Kind::Pop) => &popped[..],
        _ => &[],
    });
    let left = (0..QUEUES).filter_map(|queue| jobs.remaining(queue)).flatten();
    let mut found = OrdSet::new();
    for job in delivered.chain(&jobs.undelivered).chain(left) {
        let push = jobs.calls.get(*job).filter(|call| call.kind == Kind::Push);
        if push.is_none_or(|push| matches!(push.status, Status::Rejected(_))) {
            return Err(format!("job {job} came out, and nobody had pushed it"));
        }
        if !found.insert(*job) {
            return Err(format!("job {job} came out twice"));
        }
    }
    Ok(found)
}

fn check_no_loss(jobs: &Jobs, found: &OrdSet<usize>) -> Result<(), String> {
    if (0..QUEUES).any(|queue| jobs.remaining(queue).is_none()) {
        return Ok(());
    }
    let is_unknown = |call: &&Call| {
        call.kind == Kind::Pop && matches!(call.status, Status::Unknown | Status::RepliedUnknown)
    };
    let end_of = |pop: &Call| jobs.crashes.iter().find(|(host, at)| *host == pop.host && *at >= pop.called);
    let mut excuses: Vec<u64> =
        jobs.calls.iter().filter(is_unknown).filter_map(end_of).map(|(_, at)| *at).collect();
    excuses.sort_unstable();
    // A lost job needs a pop that was alive at its push, so the latest job is matched with the latest crash.
    for (job, push) in jobs.calls.iter().enumerate().rev() {
        let is_missing =
            push.kind == Kind::Push && matches!(push.status, Status::Done(_)) && !found.contains(&job);
        if is_missing && excuses.pop().is_none_or(|ended| ended + POP_OUTLIVES_CRASH < push.called) {
            return Err(format!(
                "job {job}, pushed at {} ms, reached no worker and is in no queue",
                push.called / 1_000_000
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The unit of the tests' times.
    const STEP: u64 = POP_OUTLIVES_CRASH / 2;

    fn call(kind: Kind, called: u64, status: Status) -> Call {
        Call { kind, host: 0, called: called * STEP, status }
    }

    /// The violations if job 0 is pushed at time 10, these pops follow, and the cluster is healthy from
    /// time 100.
    fn violations_of(pops: &[(u64, Status)], left: &[usize], downs: &[(usize, u64)]) -> String {
        let mut calls = vec![call(Kind::Push, 10, Status::Done(Vec::new()))];
        calls.extend(pops.iter().map(|(at, status)| call(Kind::Pop, *at, status.clone())));
        let rest = |queue| Status::Done(if queue == 0 { left.to_vec() } else { Vec::new() });
        calls.extend((0..QUEUES).map(|queue| call(Kind::Remaining(queue), 200, rest(queue))));
        let crashes = downs.iter().map(|(host, at)| (*host, at * STEP)).collect();
        let jobs = Jobs { calls, undelivered: Vec::new(), crashes };
        check(&History { jobs, healthy_since: Some(100 * STEP), ..History::default() })
            .into_iter()
            .map(|found| found.text)
            .collect()
    }

    #[test]
    fn job_is_delivered_at_most_once() {
        assert_eq!(violations_of(&[(5, Status::Done(vec![0]))], &[], &[]), "");
        assert_eq!(violations_of(&[], &[0], &[]), "");
        assert!(violations_of(&[(5, Status::Done(vec![0]))], &[0], &[]).contains("twice"));
        assert!(violations_of(&[], &[0, 1], &[]).contains("nobody had pushed"));
    }

    #[test]
    fn only_a_crash_of_the_popping_node_excuses_a_loss() {
        for status in [Status::Unknown, Status::RepliedUnknown] {
            let pops = [(5, status)];
            assert_eq!(violations_of(&pops, &[], &[(0, 20)]), "");
            assert_eq!(violations_of(&pops, &[], &[(0, 8)]), "", "the pop was in flight");
            for downs in [&[][..], &[(1, 20)], &[(0, 3)], &[(0, 7), (0, 20)]] {
                assert!(violations_of(&pops, &[], downs).contains("reached no worker"), "{downs:?}");
            }
        }
    }

    #[test]
    fn error_from_a_healthy_cluster_is_detected() {
        for status in [Status::Rejected("TRYAGAIN".into()), Status::RepliedUnknown] {
            assert_eq!(violations_of(&[(99, status.clone())], &[0], &[]), "");
            assert!(violations_of(&[(100, status)], &[0], &[]).contains("got an error"));
        }
    }
}
