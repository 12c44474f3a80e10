//! The job table, and the transitions of its jobs.
//!
//! Invariant: a job is paused, cancelled or failed only once none of its shards can commit another page.

use super::Catalog;
use super::databases::{Mode, is_available};
use super::scripts::{RestorePolicy, ScriptStore};
use crate::command::CatalogOutcome;
use crate::jobs::{
    ACTIVE_JOBS_MAX, Control, FAILURES_MAX, JOBS_BYTES_MAX, JOBS_MAX, Job, JobChange, JobDefinition, JobSpec,
    KeyFailure, Phase, Report, Verdict,
};
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::{DatabaseId, DatabaseIndex, GroupId, JobId, NodeId, OrdMap};
use std::sync::Arc;

#[cfg(test)]
mod tests;

/// All jobs.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct JobTable {
    jobs: OrdMap<JobId, Job>,
    revision: u64,
}

impl JobTable {
    /// Rises whenever the set of jobs that shards may run, or must keep, changes. 0 before the first job.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// All jobs, oldest first.
    pub fn all(&self) -> impl Iterator<Item = &Job> + Clone {
        self.jobs.values()
    }

    /// The jobs that haven't ended.
    pub fn active(&self) -> impl Iterator<Item = &Job> + Clone {
        self.all().filter(|job| !job.phase.has_ended())
    }

    /// A job by its id.
    pub fn get(&self, id: JobId) -> Option<&Job> {
        self.jobs.get(&id)
    }

    /// A job by its name.
    pub fn named(&self, name: &[u8]) -> Option<&Job> {
        self.all().find(|job| job.name.as_bytes() == name)
    }

    /// The approximate size of all jobs' libraries, arguments, errors and results.
    pub fn bytes(&self) -> usize {
        self.all().map(Job::bytes).sum()
    }

    fn has_room_for_job(&self, bytes: usize) -> Result<(), String> {
        if self.jobs.len() >= JOBS_MAX {
            return Err(format!(
                "there are {JOBS_MAX} jobs (jobs-max): JOB DELETE removes those that have ended"
            ));
        }
        self.has_room_for(bytes)
    }

    fn has_room_for(&self, bytes: usize) -> Result<(), String> {
        if self.bytes() + bytes <= JOBS_BYTES_MAX {
            return Ok(());
        }
        Err(format!(
            "the libraries, arguments and results of all jobs would take more than {JOBS_BYTES_MAX} bytes \
             (jobs-bytes-max): JOB DELETE removes those that have ended"
        ))
    }

    /// Changes a job's phase, in a new epoch.
    fn enter(&mut self, id: JobId, phase: Phase) {
        let Some(job) = self.jobs.get_mut(&id) else { return };
        self.revision += 1;
        (job.phase, job.epoch) = (phase, self.revision);
    }

    /// Changes a job's phase in a new epoch, and records the error that caused the change.
    fn interrupt(&mut self, id: JobId, phase: Phase, error: String) {
        self.enter(id, phase);
        self.jobs.entry(id).and_modify(|job| job.error = Some(error));
    }

    /// Fails all jobs that haven't ended, without waiting for fences. Call this only while no shard is
    /// running.
    pub(super) fn fail_active(&mut self, error: &str) {
        for id in self.active().map(|job| job.id).collect::<Vec<_>>() {
            self.interrupt(id, Phase::Failed, error.into());
        }
    }

    /// Lets a new shard skip the key that its parent was allowed to skip.
    pub(super) fn copy_skips(&mut self, parent: GroupId, child: GroupId) {
        for job in self.jobs.values_mut().filter(|job| !job.phase.has_ended()) {
            job.skips.extend(job.skips.get(&parent).map(|position| (child, *position)));
        }
    }

    fn control(&mut self, id: JobId, control: Control) -> Result<CatalogOutcome, String> {
        let job = self.jobs.get_mut(&id).ok_or("no such job")?;
        let (name, state) = (job.name.clone(), job.phase.name());
        match (control, job.phase) {
            (Control::Delete, phase) if phase.has_ended() => _ = self.jobs.remove(&id),
            (Control::Delete, _) => return Err(format!("job '{name}' is {state}: JOB CANCEL ends it first")),
            (Control::Cancel, Phase::Cancelled) | (Control::Resume, Phase::Running) => {}
            (_, phase) if phase.has_ended() => return Err(format!("job '{name}' has ended: it is {state}")),
            (Control::Rate(rate), _) => job.rate = rate,
            (Control::Pause, Phase::Running) => self.enter(id, Phase::Pausing),
            (Control::Cancel, Phase::Running | Phase::Pausing) => self.enter(id, Phase::Cancelling),
            (Control::Cancel, Phase::Paused) => self.enter(id, Phase::Cancelled),
            (Control::Pause | Control::Cancel, _) => {}
            (Control::Resume, Phase::Paused) => {
                (job.error, job.failed_key) = (None, None);
                self.enter(id, Phase::Running);
            }
            (Control::Resume, _) => {
                return Err(format!(
                    "job '{name}' is being stopped, and not all shards have confirmed that yet"
                ));
            }
        }
        let awaits_fences = matches!(control, Control::Pause | Control::Cancel);
        Ok(if awaits_fences { CatalogOutcome::JobStopping(id) } else { CatalogOutcome::Done })
    }

    fn record_report(&mut self, id: JobId, group: GroupId, report: Report) {
        let Some(job) = self.jobs.get_mut(&id).filter(|job| !job.phase.has_ended()) else { return };
        let known = job.reports.entry(group).or_default();
        // A deposed leader's report may arrive late. A report of the current fence is always true.
        let is_fenced = |report: &Report| report.fenced_epoch == Some(job.epoch);
        if is_fenced(&report) || report.counts.pages >= known.counts.pages && !is_fenced(known) {
            *known = report;
        }
    }

    fn record_verdict(&mut self, id: JobId, verdict: Verdict) {
        match verdict {
            Verdict::KeyFailed(failure) => self.record_failure(id, failure),
            Verdict::Pause(error) => self.interrupt(id, Phase::Pausing, error),
            Verdict::Fail(error) => self.interrupt(id, Phase::Failing, error),
            Verdict::Done(result) => match self.has_room_for(result.len()) {
                // All shards have committed their last page, so this needs no fences.
                Ok(()) => {
                    self.jobs.entry(id).and_modify(|job| job.result = Some(result));
                    self.enter(id, Phase::Done);
                }
                Err(error) => self.interrupt(id, Phase::Pausing, format!("ERR {error}")),
            },
        }
    }

    /// Lets the shard skip the key if SKIP allows that, and otherwise pauses the job.
    fn record_failure(&mut self, id: JobId, failure: KeyFailure) {
        let Some(job) = self.jobs.get_mut(&id) else { return };
        let KeyFailure { group, position, .. } = failure;
        let is_repeated = job.skips.get(&group) == Some(&position)
            || job.skipped.iter().any(|known| (known.group, known.position) == (group, position));
        if !is_repeated && job.skips_granted >= job.definition.spec.skip {
            let error = format!("key '{}' failed: {}", failure.key.escape_ascii(), failure.error);
            job.failed_key = Some(failure);
            return self.interrupt(id, Phase::Pausing, error);
        }
        job.skips.insert(group, position);
        job.skips_granted += u64::from(!is_repeated);
        if !is_repeated && job.skipped.len() < FAILURES_MAX {
            job.skipped.push(failure);
        }
    }
}

impl Catalog {
    /// The jobs.
    pub fn jobs(&self) -> &JobTable {
        &self.jobs
    }

    /// The number of groups that a job runs in.
    pub fn group_count_of(&self, job: &Job) -> usize {
        if job.node.is_some() { 1 } else { self.placement.len() - 1 }
    }

    /// Whether reports from `count` groups cover all groups of a job. For a job in the shards, that is never
    /// so during a split, which may have added a shard.
    pub fn are_all_groups(&self, job: &Job, count: usize) -> bool {
        count >= self.group_count_of(job) && (job.node.is_some() || self.open_split().is_none())
    }

    pub(super) fn change_jobs(&mut self, change: JobChange) -> Result<CatalogOutcome, String> {
        match change {
            JobChange::Start { name, spec, gateway, library: None } => {
                self.start_job(name, define_job(&self.scripts, *spec)?, gateway)?
            }
            JobChange::Start { name, spec, gateway, library: Some(library) } => {
                let mut own = ScriptStore::default();
                own.put(vec![*library], RestorePolicy::Add)?;
                self.start_job(name, define_job(&own, *spec)?, gateway)?
            }
            JobChange::LoadAndStart { name, spec, gateway, library } => {
                let mut scripts = self.scripts.clone();
                scripts.put(vec![*library], RestorePolicy::Replace)?;
                // A repetition starts nothing, and the library may have been replaced since.
                let is_new = self.jobs.named(name.as_bytes()).is_none();
                self.start_job(name, define_job(&scripts, *spec)?, gateway)?;
                if is_new {
                    self.scripts = scripts;
                }
            }
            JobChange::Control(id, control) => return self.jobs.control(id, control),
            JobChange::Reports(reports) => {
                reports.into_iter().for_each(|(id, group, report)| self.jobs.record_report(id, group, report))
            }
            JobChange::Verdict { job, epoch, verdict } => {
                if self.jobs.get(job).is_some_and(|job| (job.phase, job.epoch) == (Phase::Running, epoch)) {
                    self.jobs.record_verdict(job, verdict);
                }
            }
        }
        Ok(CatalogOutcome::Done)
    }

    fn start_job(&mut self, name: String, definition: JobDefinition, gateway: NodeId) -> Result<(), String> {
        if let Some(known) = self.jobs.named(name.as_bytes()) {
            return (*known.definition == definition).then_some(()).ok_or_else(|| {
                format!(
                    "job '{name}' exists with another definition, library or user: choose another name, or \
                     remove it with JOB DELETE"
                )
            });
        }
        let (_, database) = self.database_by_id(definition.spec.database).ok_or("the database is gone")?;
        if is_available(database.id) && definition.writes() {
            return Err(
                "a job can't write in an available database, where no node sees a key exactly once for \
                        all: give its function the flag no-writes, or use a consistent database"
                    .into(),
            );
        }
        if self.jobs.active().count() >= ACTIVE_JOBS_MAX {
            return Err(format!(
                "{ACTIVE_JOBS_MAX} jobs are running or paused already (active-jobs-max): wait for one, or cancel one"
            ));
        }
        self.jobs.has_room_for_job(definition.library.len() + definition.spec.argument_bytes())?;
        let node = match database.mode {
            Mode::Consistent => None,
            Mode::Available => Some(gateway),
            Mode::Local(first) => Some(if database.is_local_to(gateway) { gateway } else { first }),
        };
        self.jobs.revision += 1;
        let (id, epoch) = (JobId(self.jobs.revision), self.jobs.revision);
        let job = Job {
            id,
            name,
            node,
            rate: definition.spec.rate,
            definition: Arc::new(definition),
            phase: Phase::Running,
            epoch,
            reports: OrdMap::new(),
            skips: OrdMap::new(),
            skips_granted: 0,
            skipped: Vec::new(),
            failed_key: None,
            error: None,
            result: None,
        };
        self.jobs.jobs.insert(id, job);
        Ok(())
    }

    /// Adds a job of a backup under a new id. The job can't continue, because the shards' cursors aren't
    /// restored.
    pub(super) fn restore_job(&mut self, database: DatabaseIndex, mut job: Job) -> Result<(), String> {
        if self.jobs.named(job.name.as_bytes()).is_some() {
            return Ok(());
        }
        self.jobs.has_room_for_job(job.bytes())?;
        // No database has the id 0, which suits a job whose database was dropped.
        let database = self.databases.get(&database).map_or(DatabaseId(0), |record| record.id);
        let JobDefinition { spec, library, flags } = &*job.definition;
        let spec = JobSpec { database, ..spec.clone() };
        job.definition = Arc::new(JobDefinition { spec, library: library.clone(), flags: *flags });
        if !job.phase.has_ended() {
            job.phase = Phase::Failed;
            job.error = Some("ERR it hadn't ended at the moment of the backup that was restored".into());
        }
        self.jobs.revision += 1;
        (job.id, job.epoch) = (JobId(self.jobs.revision), self.jobs.revision);
        self.jobs.jobs.insert(job.id, job);
        Ok(())
    }

    /// Fails the jobs on a database whose keys a restore replaces, because their cursors then mean nothing.
    pub(super) fn fail_jobs_on(&mut self, database: DatabaseIndex) {
        let database = self.databases.get(&database).map(|record| record.id);
        let affected = self.jobs.active().filter(|job| Some(job.definition.spec.database) == database);
        for (id, phase) in affected.map(|job| (job.id, job.phase)).collect::<Vec<_>>() {
            let next = match phase {
                Phase::Running | Phase::Pausing => Phase::Failing,
                Phase::Paused => Phase::Failed,
                _ => continue,
            };
            self.jobs.interrupt(id, next, "ERR a restore has replaced the keys of its database".into());
        }
    }

    /// Completes the stops that all shards have confirmed, and fails the jobs whose data is gone.
    pub(super) fn settle_jobs(&mut self) {
        for id in self.jobs.active().map(|job| job.id).collect::<Vec<_>>() {
            let job = &self.jobs.jobs[&id];
            let fences = job.reports.values().filter(|report| report.fenced_epoch == Some(job.epoch));
            let is_fenced = self.are_all_groups(job, fences.count());
            let is_dropped = self.database_by_id(job.definition.spec.database).is_none();
            match job.phase {
                _ if let Some(node) = job.node.filter(|node| self.active_member(*node).is_none()) => self
                    .jobs
                    .interrupt(id, Phase::Failed, format!("ERR node {node}, which ran it, was removed")),
                Phase::Running | Phase::Pausing | Phase::Paused if is_dropped => {
                    self.jobs.interrupt(id, Phase::Failing, "ERR its database was dropped".into())
                }
                Phase::Pausing if is_fenced => {
                    _ = self.jobs.jobs.entry(id).and_modify(|job| job.phase = Phase::Paused)
                }
                Phase::Cancelling if is_fenced => self.jobs.enter(id, Phase::Cancelled),
                Phase::Failing if is_fenced => self.jobs.enter(id, Phase::Failed),
                _ => {}
            }
        }
    }
}

/// Finds the library of a job's functions, and spells the functions' names as the library does.
fn define_job(scripts: &ScriptStore, mut spec: JobSpec) -> Result<JobDefinition, String> {
    let find = |name: &str| {
        scripts.function(name).ok_or_else(|| format!("Function not found: '{}'", name.escape_debug()))
    };
    let (library, function) = find(&spec.function)?;
    spec.function.clone_from(&function.name);
    for name in spec.combine.iter_mut().chain(&mut spec.merge) {
        let (other_library, other) = find(name)?;
        if other_library != library {
            return Err(format!("'{}' and '{}' aren't in the same library", function.name, other.name));
        }
        name.clone_from(&other.name);
    }
    Ok(JobDefinition { spec, library: library.clone(), flags: function.flags })
}

impl Encode for JobTable {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u64(self.revision);
        to.list(self.jobs.values());
    }
}

impl Decode for JobTable {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let (revision, jobs) = (from.u64()?, from.list::<Job>()?);
        if revision == 0 || !jobs.is_sorted_by(|a, b| a.id < b.id) {
            return Err(DecodeError::Invalid("the job table"));
        }
        Ok(Self { jobs: jobs.into_iter().map(|job| (job.id, job)).collect(), revision })
    }
}
