//! Jobs, as the catalog keeps them: the definition, the wanted state, the progress that shards have reported,
//! and the result (`docs/decisions/0037-jobs.md`).
//!
//! The progress here is only a report. The shards' own logs decide which keys have been processed.

use crate::state::scripts::LibraryRecord;
use base::database::{Kind, ScanPosition};
use base::{DatabaseId, GroupId, JobId, NodeId, OrdMap};
use bytes::Bytes;
use command::glob;
use script::Flags;
use std::sync::Arc;

mod codec;

/// The most jobs that haven't ended.
pub const ACTIVE_JOBS_MAX: usize = 64;

/// The most jobs that are kept, including those that have ended.
pub const JOBS_MAX: usize = 1024;

/// The limit on the total size of the kept jobs: their libraries, arguments, errors and results.
pub const JOBS_BYTES_MAX: usize = 64 << 20;

/// The limit on the size of a job's name.
pub const NAME_BYTES_MAX: usize = 128;

/// The limit on the total size of a job's pattern and arguments.
pub const ARGUMENTS_BYTES_MAX: usize = 1 << 20;

/// The limit on the size of a job's accumulator on one shard.
pub const ACCUMULATOR_BYTES_MAX: usize = 8 << 20;

/// The limit on the size of a job's result, as a RESP3 reply.
pub const RESULT_BYTES_MAX: usize = 16 << 20;

/// The number of skipped keys that are listed. Further skipped keys are only counted.
pub const FAILURES_MAX: usize = 1000;

/// A listed key or error is cut off after this many bytes.
pub const FAILURE_BYTES_MAX: usize = 512;

/// The arguments of JOB START, and its context.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JobSpec {
    /// The database whose keys are processed.
    pub database: DatabaseId,
    /// The user whose ACL applies.
    pub user: Bytes,
    /// The function that processes a page of keys.
    pub function: String,
    /// The function that folds partial results into one.
    pub combine: Option<String>,
    /// The function that makes the result.
    pub merge: Option<String>,
    /// The pattern of the MATCH option.
    pub pattern: Option<Bytes>,
    /// The type of the TYPE option.
    pub kind: Option<Kind>,
    /// The initial limit in keys per second; 0 for none.
    pub rate: u64,
    /// The number of failing keys that may be skipped.
    pub skip: u64,
    /// Whether writes are discarded.
    pub is_dry_run: bool,
    /// The functions' arguments.
    pub arguments: Vec<Bytes>,
}

/// Whether a word behind ARGS was probably meant as an option of JOB START. The function would get the word,
/// and the job would run without the option: a dry run would write.
pub fn looks_like_option(word: &str) -> bool {
    const OPTIONS: [&str; 9] =
        ["dryrun", "match", "type", "combine", "merge", "rate", "skip", "library", "load"];
    // Word processors and web pages turn two hyphens into a dash.
    let name = word.replace(['-', '_', '–', '—'], "").to_lowercase();
    OPTIONS.contains(&name.as_str())
        || word.split_whitespace().any(|part| part.eq_ignore_ascii_case("dryrun"))
}

/// The part of a job that never changes.
#[derive(Debug, PartialEq, Eq)]
pub struct JobDefinition {
    /// The arguments of JOB START.
    pub spec: JobSpec,
    /// A copy of the functions' library.
    pub library: Bytes,
    /// The flags of the function that processes pages.
    pub flags: Flags,
}

/// A job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Job {
    /// The job's id, which is never reused.
    pub id: JobId,
    /// The job's name.
    pub name: String,
    /// The part of the job that never changes.
    pub definition: Arc<JobDefinition>,
    /// The node in whose local group the job runs; `None` if the job's database is consistent.
    pub node: Option<NodeId>,
    /// The present limit in keys per second; 0 for none.
    pub rate: u64,
    /// The job's state.
    pub phase: Phase,
    /// The revision of the job table at which the job's shards were last told to run or to stop.
    pub epoch: u64,
    /// The latest report of each shard.
    pub reports: OrdMap<GroupId, Report>,
    /// The position of the key that each shard was last allowed to skip.
    pub skips: OrdMap<GroupId, ScanPosition>,
    /// The number of permissions to skip a key that have been granted so far.
    pub skips_granted: u64,
    /// The first skipped keys.
    pub skipped: Vec<KeyFailure>,
    /// The key whose failure has paused the job.
    pub failed_key: Option<KeyFailure>,
    /// Why the job has paused itself, or failed.
    pub error: Option<String>,
    /// The result as a RESP3 reply, once the job is done.
    pub result: Option<Bytes>,
}

/// The state of a job. `Pausing`, `Cancelling` and `Failing` last until every shard has logged a fence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// Shards process pages, or the result is being computed.
    Running,
    /// The job becomes `Paused` once its shards have logged their fences.
    Pausing,
    /// The job writes nothing until it is resumed.
    Paused,
    /// The job becomes `Cancelled` once its shards have logged their fences.
    Cancelling,
    /// The job becomes `Failed` once its shards have logged their fences.
    Failing,
    /// All keys were processed, and the job has a result.
    Done,
    /// The job was cancelled.
    Cancelled,
    /// The job can't continue.
    Failed,
}

/// The progress of a job on one shard, or the sum over its shards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// The committed pages.
    pub pages: u64,
    /// The keys that the database had when the job began.
    pub total: u64,
    /// The keys that the cursor has passed, whether or not MATCH and TYPE select them.
    pub scanned: u64,
    /// The keys that the function has processed.
    pub seen: u64,
    /// The processed keys that their page has written or deleted.
    pub changed: u64,
    /// The keys that were skipped because the function failed on them.
    pub skipped: u64,
    /// The commands that the function has emitted.
    pub emitted: u64,
    /// The pages that were discarded because other writes changed their keys.
    pub conflicts: u64,
}

/// A shard's progress, as its leader reports it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// The counts.
    pub counts: Counts,
    /// Whether the cursor has passed all keys.
    pub is_done: bool,
    /// The job's epoch, if the shard has logged that epoch's fence and no page of the job is undecided.
    pub fenced_epoch: Option<u64>,
    /// Whether the leader's node is busy with clients, to which a job without a rate yields on all nodes.
    pub has_clients: bool,
    /// The keys processed per thousand seconds, at the leader's pace so far.
    pub seen_rate: u64,
    /// The keys scanned per thousand seconds, at the leader's pace so far.
    pub scanned_rate: u64,
}

/// A key on which the function has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyFailure {
    /// The key's shard.
    pub group: GroupId,
    /// The key's position in the shard's scan order.
    pub position: ScanPosition,
    /// The key, cut off at [`FAILURE_BYTES_MAX`].
    pub key: Bytes,
    /// The error, cut off at `FAILURE_BYTES_MAX`.
    pub error: String,
}

/// A change to the job table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JobChange {
    /// JOB START.
    Start {
        /// The job's name.
        name: String,
        /// The job's arguments.
        spec: Box<JobSpec>,
        /// The client's node, which runs a job in an available database.
        gateway: NodeId,
        /// The library of the job's functions, if the job doesn't use a loaded library.
        library: Option<Box<LibraryRecord>>,
    },
    /// JOB START with LOAD: FUNCTION LOAD REPLACE and the start, both or neither.
    LoadAndStart {
        /// The job's name.
        name: String,
        /// The job's arguments.
        spec: Box<JobSpec>,
        /// The client's node.
        gateway: NodeId,
        /// The library to load.
        library: Box<LibraryRecord>,
    },
    /// A client's command about a job.
    Control(JobId, Control),
    /// The progress on the shards that one node leads.
    Reports(Vec<(JobId, GroupId, Report)>),
    /// A node's finding, which counts only while the job is running in the same epoch.
    Verdict {
        /// The job.
        job: JobId,
        /// The job's epoch at the time of the finding.
        epoch: u64,
        /// The finding.
        verdict: Verdict,
    },
}

/// A client's command about a job.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Control {
    /// JOB PAUSE.
    Pause,
    /// JOB RESUME.
    Resume,
    /// JOB CANCEL.
    Cancel,
    /// JOB DELETE.
    Delete,
    /// JOB RATE.
    Rate(u64),
}

/// A finding that changes the course of a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The function fails on this key. The key is skipped, or else the job pauses.
    KeyFailed(KeyFailure),
    /// The job pauses, for a reason that an operator can remove.
    Pause(String),
    /// The job fails.
    Fail(String),
    /// The job is done, with this result.
    Done(Bytes),
}

impl JobSpec {
    /// Whether MATCH and TYPE select a key.
    pub fn selects(&self, key: &[u8], kind: Kind) -> bool {
        self.kind.is_none_or(|wanted| wanted == kind) && self.matches(key)
    }

    /// Whether MATCH selects a key.
    pub fn matches(&self, key: &[u8]) -> bool {
        self.pattern.as_ref().is_none_or(|pattern| glob::matches(pattern, key))
    }

    /// The total size of the pattern and the arguments.
    pub fn argument_bytes(&self) -> usize {
        self.arguments.iter().chain(&self.pattern).map(|argument| size_of::<Bytes>() + argument.len()).sum()
    }
}

impl JobDefinition {
    /// Whether the job's pages may change keys.
    pub fn writes(&self) -> bool {
        !self.flags.has(Flags::NO_WRITES) && !self.spec.is_dry_run
    }
}

impl Job {
    /// The sum of the counts of the job's shards.
    pub fn counts(&self) -> Counts {
        self.reports.values().fold(Counts::default(), |sum, report| sum.plus(report.counts))
    }

    /// The job's approximate size in the catalog.
    pub(crate) fn bytes(&self) -> usize {
        let failures = self.skipped.iter().map(|failure| failure.key.len() + failure.error.len());
        self.definition.library.len()
            + self.definition.spec.argument_bytes()
            + self.result.as_ref().map_or(0, Bytes::len)
            + failures.sum::<usize>()
    }
}

impl Phase {
    /// The state that clients see. A job counts as running for as long as it may write.
    pub fn name(self) -> &'static str {
        match self {
            Phase::Running | Phase::Pausing | Phase::Failing => "running",
            Phase::Paused => "paused",
            Phase::Cancelling => "cancelling",
            Phase::Done => "done",
            Phase::Cancelled => "cancelled",
            Phase::Failed => "failed",
        }
    }

    /// Whether the job waits for the shards' fences.
    pub fn is_stopping(self) -> bool {
        matches!(self, Phase::Pausing | Phase::Cancelling | Phase::Failing)
    }

    /// Whether the phase is final.
    pub fn has_ended(self) -> bool {
        matches!(self, Phase::Done | Phase::Cancelled | Phase::Failed)
    }
}

impl Counts {
    /// The sum of both.
    pub fn plus(self, other: Self) -> Self {
        Self {
            pages: self.pages + other.pages,
            total: self.total + other.total,
            scanned: self.scanned + other.scanned,
            seen: self.seen + other.seen,
            changed: self.changed + other.changed,
            skipped: self.skipped + other.skipped,
            emitted: self.emitted + other.emitted,
            conflicts: self.conflicts + other.conflicts,
        }
    }
}
