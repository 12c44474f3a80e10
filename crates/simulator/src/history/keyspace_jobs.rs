//! Jobs of JOB START over a fixed set of keys. A writing job appends its number to each key, and emits
//! `number:key` for every third.

/// The number of keys. All exist before the first job starts, and none is ever deleted.
pub const KEYS: usize = 48;

/// The key on which a job fails if it is told to.
pub const BAD_KEY: usize = 9;

/// All jobs, and the final state.
#[derive(Clone, Debug, Default)]
pub struct KeyspaceJobs {
    /// The jobs, by number.
    pub jobs: Vec<Job>,
    /// The keys' final values.
    pub values: Option<Vec<String>>,
    /// The final contents of the lists that jobs emit to.
    pub emitted: Option<Vec<String>>,
}

/// One job, as its client has seen it.
#[derive(Clone, Debug, Default)]
pub struct Job {
    /// Whether the job only reads.
    pub only_reads: bool,
    /// Whether the job's function fails on [`BAD_KEY`], which the job then skips.
    pub skips: bool,
    /// The job's result if it is done: the number of keys that it has processed.
    pub result: Option<i64>,
    /// For each time that the job was stopped: the number of its marks that each read found during that stop.
    pub stops: Vec<Vec<usize>>,
    /// Whether the job was cancelled, so that its last stop is final.
    pub is_cancelled: bool,
}

/// How often a job has marked a value.
pub fn marks(value: &str, job: usize) -> usize {
    value.split(';').filter(|mark| mark.parse() == Ok(job)).count()
}
