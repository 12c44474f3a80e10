//! Checks JOB START. A job processes each key exactly once, or at most once if it is cancelled. The commands
//! that it emits take effect together with their page, and after PAUSE or CANCEL it writes nothing.

use super::Violation;
use crate::history::History;
use crate::history::keyspace_jobs::{BAD_KEY, Job, KEYS, marks};

/// Checks all jobs against the final state.
pub fn check(history: &History) -> Vec<Violation> {
    let all = &history.keyspace_jobs;
    let (Some(values), Some(emitted)) = (&all.values, &all.emitted) else { return Vec::new() };
    let violation = |(number, job)| {
        let text = check_job(number, job, values, emitted).err()?;
        Some(Violation::new("keyspace jobs", format!("job {number} {text}")))
    };
    all.jobs.iter().enumerate().filter_map(violation).collect()
}

fn check_job(number: usize, job: &Job, values: &[String], emitted: &[String]) -> Result<(), String> {
    for (key, value) in values.iter().enumerate() {
        let (count, entry) = (marks(value, number), format!("{number}:{key}"));
        let wanted = usize::from(!(job.only_reads || job.skips && key == BAD_KEY));
        if count > wanted || count < wanted && job.result.is_some() {
            return Err(format!("has processed key {key} {count} times, not {wanted}"));
        }
        let entries = emitted.iter().filter(|other| **other == entry).count();
        if entries != count * usize::from(key.is_multiple_of(3)) {
            return Err(format!("has processed key {key} {count} times, and emitted it {entries} times"));
        }
    }
    if job.result.is_some_and(|result| result != (KEYS - usize::from(job.skips)) as i64) {
        return Err(format!("has counted {:?} of {KEYS} keys", job.result));
    }
    let mut stops = job.stops.clone();
    if let Some(last) = stops.last_mut().filter(|_| job.is_cancelled) {
        last.push(values.iter().map(|value| marks(value, number)).sum());
    }
    match stops.iter().find(|counts| counts.iter().any(|count| *count != counts[0])) {
        Some(counts) => Err(format!("has written while it was stopped: reads found {counts:?} marks")),
        None => Ok(()),
    }
}
