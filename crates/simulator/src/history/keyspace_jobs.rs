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
    /// Whether it only reads.
    pub only_reads: bool,
    /// Whether it fails on [`BAD_KEY`], and skips it.
    pub skips: bool,
    /// Its result, the number of keys that it has processed, if it is done.
    pub result: Option<i64>,
    /// For each time that it was stopped: the numbers of keys that had its mark, as reads found them
    /// meanwhile.
    pub stops: Vec<Vec<usize>>,
    /// Whether the last of those stops is final.
    pub is_cancelled: bool,
}

/// How often a job has marked a value.
pub fn marks(value: &str, job: usize) -> usize {
    value.split(';').filter(|mark| mark.parse() == Ok(job)).count()
}
