//! Reports the jobs' progress on the shards that this node leads to the catalog, in one entry for all shards.
//!
//! A report is read from applied state, so it is true even if its sender has been deposed.

use super::{RESEND_INTERVAL, propose, state_of};
use crate::coordinator::Coordinator;
use base::{Duration, Time};
use catalog::jobs::{Counts, Job, JobChange, Report};
use env::Io;
use multiraft::MultiRaft;
use multiraft::replica::Replica;
use shard::state_machine::jobs::ShardJob;

/// How often progress is reported. The end of a shard's keys and a fence are reported at once.
const REPORT_INTERVAL: Duration = Duration::from_millis(200);

/// Measures a task's rate since the task began, or since the job's rate limit last changed.
#[derive(Debug)]
pub(super) struct Meter {
    limit: u64,
    since: Time,
    counts: Counts,
    /// When the catalog was last told of an end or a fence.
    announced: Option<Time>,
}

impl Meter {
    pub(super) fn new(job: &Job, progress: &ShardJob, now: Time) -> Self {
        Self { limit: job.rate, since: now, counts: progress.counts, announced: None }
    }

    fn report(&mut self, job: &Job, progress: &ShardJob, is_fenced: bool, now: Time) -> Report {
        if self.limit != job.rate {
            *self = Self::new(job, progress, now);
        }
        let (counts, is_done) = (progress.counts, progress.cursor.is_none());
        let millis = now.since(self.since).max(REPORT_INTERVAL).as_millis() as u64;
        let rate = |count: u64, before: u64| {
            if is_done || is_fenced {
                0
            } else {
                count.saturating_sub(before).saturating_mul(1_000_000) / millis
            }
        };
        Report {
            counts,
            is_done,
            fenced_epoch: is_fenced.then_some(job.epoch),
            has_clients: false,
            seen_rate: rate(counts.seen, self.counts.seen),
            scanned_rate: rate(counts.scanned, self.counts.scanned),
        }
    }
}

impl Coordinator {
    pub(super) fn send_reports(&mut self, io: &mut Io, raft: &mut MultiRaft) {
        let now = io.env.now();
        let is_due = now.since(self.jobs.reported_at) >= REPORT_INTERVAL;
        let mut reports = Vec::new();
        for (&(id, group), task) in &mut self.jobs.tasks {
            let Some((job, progress)) = state_of(raft, (id, group)) else { continue };
            let logged = raft.replica(group).map_or(0, |replica| replica.machine().jobs().revision());
            let is_fenced = logged >= job.epoch && !progress.is_open && !progress.has_undecided_page();
            let report = task.meter.report(job, progress, is_fenced && job.phase.is_stopping(), now);
            let mut report = Report { has_clients: self.jobs.load.has_clients(), ..report };
            if let Some(left) = raft.replica(group).and_then(|it| keys_left_after_split(it, job, progress)) {
                report.counts.total = report.counts.scanned + left;
            }
            let known = job.reports.get(&group);
            let is_news = known.is_none_or(|known| {
                report.is_done && !known.is_done || report.fenced_epoch > known.fenced_epoch
            }) && (report.is_done || report.fenced_epoch.is_some());
            if is_news && task.meter.announced.is_none_or(|at| now.since(at) >= RESEND_INTERVAL) {
                task.meter.announced = Some(now);
            } else if !is_due || known == Some(&report) {
                continue;
            }
            reports.push((id, group, report));
        }
        if is_due {
            self.jobs.reported_at = now;
        }
        if !reports.is_empty() {
            propose(io, raft, JobChange::Reports(reports));
        }
    }
}

/// Estimates how many keys a shard has yet to scan, if a split may have outdated the shard's logged total.
fn keys_left_after_split(replica: &Replica, job: &Job, progress: &ShardJob) -> Option<u64> {
    let (slots, cursor) = (replica.machine().ownership()?.slots, progress.cursor?);
    let keys = replica.machine().keyspace()?.len(job.definition.spec.database);
    let slots_left = (slots.last.number() + 1).saturating_sub(cursor.slot.max(slots.first).number());
    Some(keys * u64::from(slots_left) / u64::from(slots.count()))
}
