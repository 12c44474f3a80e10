//! The state of the continuous backup, which every node knows from the catalog.

use crate::info::one_line;
use base::UnixMillis;
use catalog::Catalog;
use catalog::backup::{BackupPlan, BackupProgress, ContinuousBackup, LAG_MS_MAX, StoppedBackup};
use catalog::state::databases::Mode;
use serde::{Deserialize, Serialize};

/// The continuous backup.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupStatus {
    /// The URL of the backup's location.
    pub url: String,
    /// The newest moment that can be restored, in Unix milliseconds.
    pub restorable_ms: Option<u64>,
    /// The moment of the newest full backup that the log continues.
    pub full_ms: Option<u64>,
    /// The time since the newest restorable moment, or since the backup's start if no moment is restorable.
    pub lag_ms: u64,
    /// Whether a restore would lose more than ten seconds.
    pub behind: bool,
    /// The last failure, until something succeeds.
    pub error: Option<String>,
    /// The backup's settings.
    pub settings: BackupSettings,
    /// The faults that don't make the backup fall behind, as sentences.
    pub problems: Vec<String>,
    /// The last time that stored objects were found missing.
    pub loss: Option<Loss>,
    /// The backup's copies of the available and local databases.
    pub databases: Vec<DatabaseCopy>,
}

/// A continuous backup's copy of an available database, or of a local database on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatabaseCopy {
    /// The database's name.
    pub name: String,
    /// The node of a local database; `None` for an available database.
    pub node: Option<u32>,
    /// The age of the copy; `None` if the backup has no copy.
    pub age_ms: Option<u64>,
}

/// The settings of a continuous backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupSettings {
    /// Whether the backup is encrypted.
    pub encrypted: bool,
    /// The time between two full backups.
    pub full_every_ms: u64,
    /// How far back in time the backup can be restored; `None` is forever.
    pub keep_ms: Option<u64>,
}

/// A loss of stored objects, after which a new series began.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loss {
    /// When the loss was found, in Unix milliseconds.
    pub at_ms: u64,
    /// A sentence that names the missing object.
    pub cause: String,
}

/// The last continuous backup, while none is running.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoppedBackupStatus {
    /// The URL of the backup's location.
    pub url: String,
    /// The backup's settings.
    pub settings: BackupSettings,
    /// Whether a recovery has stopped the backup, and no operator has confirmed the stop.
    pub by_recovery: bool,
}

impl BackupSettings {
    /// The value of a plan's `keep_ms` that stands for forever.
    pub const FOREVER_MS: u64 = i64::MAX as u64;

    /// The settings of a plan.
    pub fn of(plan: &BackupPlan) -> Self {
        let keep_ms = Some(plan.keep_ms).filter(|keep_ms| *keep_ms < Self::FOREVER_MS);
        Self { encrypted: plan.location.is_encrypted(), full_every_ms: plan.full_every_ms, keep_ms }
    }
}

impl StoppedBackupStatus {
    /// The status of a stopped backup.
    pub fn of(StoppedBackup { plan, is_by_recovery }: &StoppedBackup) -> Self {
        Self {
            url: plan.location.url.clone(),
            settings: BackupSettings::of(plan),
            by_recovery: *is_by_recovery,
        }
    }

    /// A warning for the operator, if a recovery has stopped the backup.
    pub fn warning(&self) -> Option<String> {
        self.by_recovery.then(|| {
            one_line(&format!(
                "the recovery has stopped the continuous backup to {}: 'sihai backup start' begins a new one, and \
                 'sihai backup stop' ends this warning",
                self.url
            ))
        })
    }
}

impl BackupStatus {
    /// The status of a continuous backup at `now`.
    pub fn of(backup: &ContinuousBackup, catalog: &Catalog, now: UnixMillis) -> Self {
        let progress = &backup.progress;
        let lag_ms = progress.restorable_at.unwrap_or(backup.started_at).until(now);
        let databases = copies_of(backup, catalog, now);
        // A new database has no copy for a moment, which `databases` shows.
        let is_old =
            |copy: &&DatabaseCopy| copy.node.is_none() && copy.age_ms.is_some_and(|age| age > LAG_MS_MAX);
        let stale = databases.iter().find(is_old).filter(|_| lag_ms <= LAG_MS_MAX);
        let stale = stale.map(|_| {
            "its copy of the available databases is behind, until a new full backup is complete".into()
        });
        let findings = &progress.findings;
        let retention = findings.retention.iter().map(|cause| format!("old backups aren't deleted: {cause}"));
        Self {
            url: backup.plan.location.url.clone(),
            restorable_ms: progress.restorable_at.map(|at| at.0),
            full_ms: progress.series.as_ref().and_then(|series| series.full_at).map(|at| at.0),
            lag_ms,
            behind: lag_ms > LAG_MS_MAX
                || progress.restorable_at.is_none() && (progress.error.is_some() || findings.loss.is_some()),
            error: progress.error.clone(),
            settings: BackupSettings::of(&backup.plan),
            problems: retention.chain(findings.problems.iter().cloned()).chain(stale).collect(),
            databases,
            loss: findings.loss.clone().map(|(at, cause)| Loss { at_ms: at.0, cause }),
        }
    }

    /// Warnings for the operator, which are the same on all nodes.
    pub fn warnings(&self) -> Vec<String> {
        let cause = match (&self.error, self.full_ms) {
            (Some(error), _) => error,
            (None, None) if self.restorable_ms.is_none() && self.loss.is_some() => {
                "stored objects have gone, so a new full backup is being taken"
            }
            (None, None) => "a full backup is being taken",
            (None, Some(_)) => "its store is slow, or a shard has no leader",
        };
        let behind = self.behind.then(|| format!(" is behind: {cause}"));
        let problems = self.problems.iter().filter(|problem| !self.behind || *problem != cause);
        let all = behind.into_iter().chain(problems.map(|problem| format!(": {problem}")));
        all.map(|what| one_line(&format!("the continuous backup to {}{what}", self.url))).collect()
    }
}

fn copies_of(backup: &ContinuousBackup, catalog: &Catalog, now: UnixMillis) -> Vec<DatabaseCopy> {
    let BackupProgress { coverage, series, restorable_at, .. } = &backup.progress;
    let full_at = series.as_ref().and_then(|series| series.full_at);

    let mut copies = Vec::new();
    for record in catalog.databases().values() {
        let copy = |node, at: Option<UnixMillis>| DatabaseCopy {
            name: record.name.clone().unwrap_or_default(),
            node,
            age_ms: restorable_at.and(at).map(|at| at.until(now)),
        };
        copies.extend((record.mode == Mode::Available).then(|| copy(None, coverage.available_at)));
        let homes = record.homes().filter(|home| catalog.active_member(*home).is_some());
        copies.extend(
            homes.map(|home| {
                copy(Some(home.0), full_at.filter(|_| coverage.local.contains(&(record.id, home))))
            }),
        );
    }
    copies
}
