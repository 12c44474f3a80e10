//! The state of the continuous backup, which every node knows from the catalog.

use crate::info::one_line;
use base::UnixMillis;
use catalog::backup::{ContinuousBackup, LAG_MS_MAX};
use serde::{Deserialize, Serialize};

/// The continuous backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupStatus {
    /// Its location.
    pub url: String,
    /// The newest moment that can be restored, in Unix milliseconds.
    pub restorable_ms: Option<u64>,
    /// The moment of the newest full backup that the log continues.
    pub full_ms: Option<u64>,
    /// The time since the newest restorable moment, or without one since the start.
    pub lag_ms: u64,
    /// Whether a restore would lose more than ten seconds.
    pub behind: bool,
    /// The last failure, until something succeeds.
    pub error: Option<String>,
}

impl BackupStatus {
    /// Its state at `now`.
    pub fn of(backup: &ContinuousBackup, now: UnixMillis) -> Self {
        let progress = &backup.progress;
        let lag_ms = progress.restorable_at.unwrap_or(backup.started_at).until(now);
        Self {
            url: backup.plan.location.url.clone(),
            restorable_ms: progress.restorable_at.map(|at| at.0),
            full_ms: progress.series.as_ref().and_then(|series| series.full_at).map(|at| at.0),
            lag_ms,
            behind: lag_ms > LAG_MS_MAX,
            error: progress.error.clone(),
        }
    }

    /// A sentence for the operator, if it is behind. It is the same on all nodes.
    pub fn warning(&self) -> Option<String> {
        let cause = match (&self.error, self.full_ms) {
            (Some(error), _) => error,
            (None, None) => "a full backup is being taken",
            (None, Some(_)) => "its store is slow, or a shard has no leader",
        };
        self.behind.then(|| one_line(&format!("the continuous backup to {} is behind: {cause}", self.url)))
    }
}
