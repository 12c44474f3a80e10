//! One job on one shard: starts its next page, and acts on the outcome.

use super::pace::{Pace, YIELDING_INTERVAL, YIELDING_PAGE_KEYS_MAX};
use super::report::Meter;
use super::{PAGES_MAX, RESEND_INTERVAL, TaskId, propose, state_of};
use crate::coordinator::Coordinator;
use base::database::ScanPosition;
use base::{Duration, Time};
use bytes::Bytes;
use catalog::acl::permissions::Access;
use catalog::jobs::{Counts, FAILURE_BYTES_MAX, Job, JobChange, KeyFailure, Phase, Verdict};
use env::{Env, Io};
use multiraft::MultiRaft;
use resp::Protocol;
use script::{Call, CallMode, Flags, Limits, Source};
use shard::errors::{OUT_OF_MEMORY, RequestError};
use shard::job;
use shard::scripting::step::{Script, ScriptCode};
use shard::state_machine::jobs::{Checkpoint, ShardJob};
use std::sync::Arc;

/// The pause after a page has failed for a transient reason.
const RETRY_INTERVAL: Duration = Duration::from_millis(25);

/// A job pauses only if memory is full for this long, because the job's own writes in flight can fill memory
/// for a moment.
const MEMORY_WAIT_MAX: Duration = Duration::from_secs(2);

/// How often a task checks whether its shard has logged the outcome of a two-phase commit.
const OUTCOME_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// A delay that ends with the current flush.
const NEXT_FLUSH: Duration = Duration::from_nanos(1);

#[derive(Debug)]
pub(super) struct ShardTask {
    epoch: u64,
    library: Source,
    pace: Pace,
    pub(super) meter: Meter,
    /// The conflicts that no checkpoint has counted yet.
    conflicts: u64,
    /// Since when the task's pages have been refused for lack of memory.
    lacks_memory_since: Option<Time>,
    /// The task waits until its shard has committed more than this many pages, or at most until this time.
    awaited: Option<(u64, Time)>,
    /// The verdict that stops the task until the catalog has acted on it, and when the verdict was last
    /// proposed.
    verdict: Option<(Verdict, Option<Time>)>,
}

/// A page in flight.
#[derive(Debug)]
pub(super) struct Page {
    task: TaskId,
    epoch: u64,
    since: Time,
    /// The number of pages that the job had committed on the shard before this page.
    after: u64,
    keys: usize,
    /// The page's first key, if all its keys have one scan position, so that the page can't be halved.
    only_key: Option<(ScanPosition, Bytes)>,
}

impl ShardTask {
    pub(super) fn new(job: &Job, progress: &ShardJob, now: Time) -> Self {
        Self {
            epoch: job.epoch,
            library: Source::new(job.definition.library.clone()),
            pace: Pace::new(now),
            meter: Meter::new(job, progress, now),
            conflicts: 0,
            lacks_memory_since: None,
            awaited: None,
            verdict: None,
        }
    }

    pub(super) fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Stops the task until the catalog has acted on `verdict`.
    pub(super) fn stop(&mut self, verdict: Verdict) {
        self.verdict = Some((verdict, None));
    }

    /// Makes the task wait until its shard has applied the checkpoint after `pages`.
    pub(super) fn await_checkpoint(&mut self, pages: u64, now: Time) {
        self.awaited = Some((pages, now + RESEND_INTERVAL));
    }

    /// The call of the job's function on these keys.
    fn script(&self, job: &Job, keys: Vec<Bytes>, user: Access, seed: u64) -> Script {
        let (spec, flags) = (&job.definition.spec, job.definition.flags);
        Script {
            guard: None,
            code: ScriptCode {
                source: self.library.clone(),
                function: Some(spec.function.clone()),
                is_read_only: flags.has(Flags::NO_WRITES),
                allows_oom: flags.has(Flags::ALLOW_OOM) || spec.is_dry_run,
            },
            call: Call {
                keys,
                arguments: spec.arguments.clone(),
                seed,
                protocol: Protocol::Resp3,
                mode: CallMode::Partial,
                limits: Limits::default(),
            },
            user: (!user.is_unrestricted()).then(|| Arc::new(user)),
        }
    }
}

impl Coordinator {
    /// Starts a page or a fold of the next task that is ready, unless enough are in flight.
    pub(super) fn start_next_page(&mut self, io: &mut Io, raft: &mut MultiRaft) {
        if self.occ.dispatch_waiting_page() {
            // The worker gets the waiting page at the end of this flush, so read the next page in a later
            // flush.
            return self.jobs.wake_at(io.env.now() + NEXT_FLUSH);
        }
        if self.occ.has_waiting_page()
            || self.jobs.has_running_function()
            || self.jobs.pages.len() >= PAGES_MAX
        {
            return;
        }
        let mut turns: Vec<TaskId> = self.jobs.tasks.keys().copied().collect();
        let first = turns.partition_point(|id| *id <= self.jobs.last_started);
        turns.rotate_left(first);
        for id in turns {
            if self.is_ready(io.env, raft, id) && self.start_page_or_fold(io, raft, id).is_some() {
                self.jobs.last_started = id;
                // The next page is read while this one executes.
                return self.jobs.wake_at(io.env.now() + NEXT_FLUSH);
            }
        }
    }

    /// Whether a task may start a page now. If the task may start one soon, schedules a poll for that time.
    fn is_ready(&mut self, env: &Env, raft: &MultiRaft, id: TaskId) -> bool {
        let (Some((job, progress)), Some(task)) = (state_of(raft, id), self.jobs.tasks.get(&id)) else {
            return false;
        };
        let is_held = job.definition.writes() && (raft.timers().is_paused() || raft.lacks_replicas());
        let has_work = job.phase == Phase::Running && progress.is_open && progress.cursor.is_some();
        if !has_work
            || is_held
            || task.verdict.is_some()
            || self.jobs.pages.values().any(|page| page.task == id)
        {
            return false;
        }
        let now = env.now();
        if let Some((_, until)) =
            task.awaited.filter(|(pages, until)| progress.counts.pages <= *pages && now < *until)
        {
            self.jobs.wake_at(until.min(now + OUTCOME_POLL_INTERVAL));
            return false;
        }
        let mut due = task.pace.due_at(key_interval(raft, job));
        if self.jobs.load.holds_back(job) {
            due = due.max(self.jobs.last_yielding_page + YIELDING_INTERVAL);
        }
        if due > now {
            self.jobs.wake_at(due);
        }
        due <= now && !progress.has_undecided_page()
    }

    /// Starts a task's fold if one is due, and otherwise its next page. Returns `None` if nothing was
    /// started.
    fn start_page_or_fold(&mut self, io: &mut Io, raft: &mut MultiRaft, id: TaskId) -> Option<()> {
        if self.start_fold(io.env, raft, id)? {
            return Some(());
        }
        let ((job, progress), task) = (state_of(raft, id)?, self.jobs.tasks.get_mut(&id)?);
        let user = user_of(raft, job).map_err(|reason| task.stop(Verdict::Pause(reason))).ok()?;
        let (mut keys_max, locks) = task.pace.start(io.env.now(), key_interval(raft, job));
        if self.jobs.load.holds_back(job) {
            (keys_max, self.jobs.last_yielding_page) = (keys_max.min(YIELDING_PAGE_KEYS_MAX), io.env.now());
        }
        let mut script = task.script(job, Vec::new(), user, io.env.rng().next_u64());
        let (definition, skip) = (Arc::clone(&job.definition), job.skips.get(&id.1).copied());
        let (from, before) = (progress.cursor?, progress.counts);

        let listing = raft.peeker().list_job_page(id.1, &definition.spec, from, keys_max)?;
        let keyspace = raft.replica(id.1)?.machine().keyspace()?;
        let (listed, mut keys) = (listing.keys.len(), listing.keys);
        if let Some(skip) = skip.filter(|skip| *skip >= from) {
            keys.retain(|key| keyspace.position_of(key) != skip);
        }
        let counts = before.plus(Counts {
            pages: 1,
            scanned: listing.scanned,
            skipped: (listed - keys.len()) as u64,
            conflicts: task.conflicts,
            ..Counts::default()
        });
        let only_key =
            keys.first().zip(keys.last()).map(|(first, last)| (keyspace.position_of(first), first, last));
        let only_key = only_key.filter(|(position, _, last)| keyspace.position_of(last) == *position);
        let page = Page {
            task: id,
            epoch: task.epoch,
            since: io.env.now(),
            after: before.pages,
            keys: listed,
            only_key: only_key.map(|(position, key, _)| (position, key.clone())),
        };
        let checkpoint =
            Checkpoint { job: id.0, cursor: listing.next, counts, partial: None, is_fold: false };
        script.call.keys = keys;
        let txn = self.start_page(io, raft, job::Page { definition, group: id.1, script, checkpoint }, locks);
        self.jobs.pages.insert(txn, page);
        Some(())
    }

    pub(super) fn handle_page_end(
        &mut self,
        env: &Env,
        raft: &MultiRaft,
        txn: u64,
        result: Result<(), RequestError>,
    ) {
        let Some(page) = self.jobs.pages.remove(&txn) else { return };
        let Some(task) = self.jobs.tasks.get_mut(&page.task).filter(|task| task.epoch == page.epoch) else {
            return;
        };
        let now = env.now();
        match result {
            Ok(()) => {
                (task.conflicts, task.lacks_memory_since) = (0, None);
                task.pace.record_commit(page.keys, now.since(page.since));
                task.await_checkpoint(page.after, now);
            }
            Err(RequestError::Contention) => {
                base::mark!("job_page_conflicted");
                task.conflicts += 1;
                task.pace.record_conflict(page.keys);
            }
            // Retrying is safe even if the page has committed, because the next page starts at the shard's
            // checkpoint.
            Err(error) if error.is_transient() || raft.lacks_replicas() => {
                task.awaited = Some((page.after, now + RETRY_INTERVAL));
            }
            // Fewer keys may fit into the memory of one request.
            Err(error) if error.is_overdraft() && page.keys > 0 && page.only_key.is_none() => {
                task.pace.record_failure(page.keys)
            }
            Err(error) if error.is_out_of_memory() => {
                if now.since(*task.lacks_memory_since.get_or_insert(now)) < MEMORY_WAIT_MAX {
                    task.awaited = Some((page.after, now + RETRY_INTERVAL));
                } else {
                    task.stop(Verdict::Pause(text_of(&error.to_resp())));
                }
            }
            Err(error) => {
                base::mark!("job_page_failed");
                task.pace.record_failure(page.keys);
                let error = text_of(&error.to_resp());
                match page.only_key {
                    Some((position, key)) => {
                        let key = key.slice(..key.len().min(FAILURE_BYTES_MAX));
                        task.stop(Verdict::KeyFailed(KeyFailure {
                            group: page.task.1,
                            position,
                            key,
                            error,
                        }));
                    }
                    None if page.keys == 0 => task.stop(Verdict::Pause(error)),
                    None => {}
                }
            }
        }
    }

    /// Proposes the tasks' verdicts. A task whose failed key the catalog has marked as skipped continues
    /// instead.
    pub(super) fn send_verdicts(&mut self, io: &mut Io, raft: &mut MultiRaft) {
        let now = io.env.now();
        for (id, task) in &mut self.jobs.tasks {
            let (Some((verdict, sent)), Some((job, _))) = (&mut task.verdict, state_of(raft, *id)) else {
                continue;
            };
            if matches!(verdict, Verdict::KeyFailed(failure) if job.skips.get(&id.1) == Some(&failure.position))
            {
                (task.verdict, self.jobs.is_awake) = (None, true);
            } else if sent.is_none_or(|at| now.since(at) >= RESEND_INTERVAL) {
                *sent = Some(now);
                let change = JobChange::Verdict { job: id.0, epoch: task.epoch, verdict: verdict.clone() };
                propose(io, raft, change);
            }
        }
    }
}

/// The time per key on one shard. The shards that aren't done yet share the job's rate limit.
fn key_interval(raft: &MultiRaft, job: &Job) -> Duration {
    let groups = raft.catalog().map_or(1, |catalog| catalog.group_count_of(job));
    let busy = groups.saturating_sub(job.reports.values().filter(|report| report.is_done).count()).max(1);
    Duration::from_nanos((busy as u64 * 1_000_000_000).checked_div(job.rate).unwrap_or(0))
}

/// The job's user with its present rights, or the reason why no page can run.
fn user_of(raft: &MultiRaft, job: &Job) -> Result<Access, String> {
    let definition = &job.definition;
    if definition.writes() && !definition.flags.has(Flags::ALLOW_OOM) && raft.memory_view().is_out_of_memory()
    {
        return Err(OUT_OF_MEMORY.into());
    }
    let name = &definition.spec.user;
    let user = raft.catalog().and_then(|catalog| catalog.users().get(name));
    let user = user.ok_or_else(|| format!("NOPERM its user '{}' was deleted", name.escape_ascii()))?;
    Ok(Access::new(name.clone(), user.clone()))
}

/// The text of an error reply, of bounded length.
pub(super) fn text_of(reply: &[u8]) -> String {
    let text = reply.strip_prefix(b"-").unwrap_or(reply).trim_ascii_end();
    String::from_utf8_lossy(&text[..text.len().min(FAILURE_BYTES_MAX)]).into_owned()
}
