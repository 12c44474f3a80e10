//! The continuous backup as the catalog keeps it, and the catalog changes of a restore
//! (`docs/decisions/0040-backup.md`).

use crate::acl::User;
use crate::jobs::Job;
use crate::settings::{balance, replication};
use base::{DatabaseId, DatabaseIndex, Index, NodeId, OrdMap, Term, UnixMillis};
use bytes::Bytes;

/// The settings that depend on a cluster's nodes. A restore leaves these settings unchanged.
pub const PLACEMENT_SETTINGS: [&str; 6] = [
    replication::FACTOR,
    replication::LEADER_ZONE,
    balance::AUTO_SPLIT,
    balance::AUTO_BALANCE,
    balance::SHARD_BYTES_MAX,
    balance::LEADER_PLACEMENT,
];

mod codec;

/// A continuous backup counts as behind once its newest restorable moment is older than this.
pub const LAG_MS_MAX: u64 = 10_000;

/// The shortest time between two full backups.
const FULL_EVERY_MS_MIN: u64 = 1000;

/// The key that holds the record of a restore, in each database that the restore is filling. The record thus
/// shares the fate of the restored keys: it is flushed, dropped and swapped with them.
pub const RESTORE_KEY: &[u8] = b"sihai:restore-in-progress";

/// The names of a location's options.
pub mod option {
    /// The file with the encryption key.
    pub const KEY_FILE: &str = "key-file";
    /// Present if each node encrypts with the key of its own `--backup-key-file`.
    pub const NODE_KEY: &str = "node-key";
    /// The file with the bucket's credentials.
    pub const CREDENTIALS_FILE: &str = "credentials-file";
    /// The URL of an S3 server.
    pub const ENDPOINT: &str = "endpoint";
    /// The bucket's region.
    pub const REGION: &str = "region";
    /// Present if a metadata service may be asked for credentials.
    pub const IAM_ROLE: &str = "iam-role";
    /// The file with the CAs of an S3 server.
    pub const CA_FILE: &str = "ca-file";
    /// Present if the bucket's name is part of the server's host name.
    pub const VIRTUAL_HOSTED: &str = "virtual-hosted";

    /// The options of a bucket.
    pub(super) const OF_S3: [&str; 6] =
        [CREDENTIALS_FILE, ENDPOINT, REGION, IAM_ROLE, CA_FILE, VIRTUAL_HOSTED];
    /// The options of any location.
    pub(super) const OF_ENCRYPTION: [&str; 2] = [KEY_FILE, NODE_KEY];
}

/// Where backups are stored. A location holds no secret, only the names of the files with the secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Location {
    /// A directory, or `s3://bucket/prefix`.
    pub url: String,
    /// The driver's options by name, such as the endpoint.
    pub options: OrdMap<String, String>,
}

impl Location {
    /// Whether the location's objects are encrypted.
    pub fn is_encrypted(&self) -> bool {
        option::OF_ENCRYPTION.iter().any(|name| self.options.contains_key(*name))
    }

    /// Rejects a location with credentials in a URL, which the status would show, or with options that would
    /// be ignored.
    pub fn check(&self) -> Result<(), String> {
        let is_bucket = self.url.starts_with("s3://");
        if is_bucket && self.url.contains('@') {
            return Err("an s3:// URL holds no credentials".into());
        }
        if self.options.get(option::ENDPOINT).is_some_and(|endpoint| endpoint.contains('@')) {
            return Err("the endpoint holds no credentials: give them with --credentials-file".into());
        }
        for name in self.options.keys().filter(|name| !option::OF_ENCRYPTION.contains(&name.as_str())) {
            if !option::OF_S3.contains(&name.as_str()) {
                return Err(format!("a location has no option '{}'", name.escape_debug()));
            }
            if !is_bucket {
                return Err(format!(
                    "'{}' is a directory, but flags for S3 are given: a bucket is s3://BUCKET/PREFIX",
                    self.url.escape_debug()
                ));
            }
        }
        Ok(())
    }
}

/// The arguments of a continuous backup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupPlan {
    /// A random number that distinguishes this plan from earlier plans at the same location.
    pub id: u64,
    /// Where the backup is stored.
    pub location: Location,
    /// The longest time between two full backups.
    pub full_every_ms: u64,
    /// How far back in time the backup can be restored.
    pub keep_ms: u64,
}

impl BackupPlan {
    /// Rejects a plan with an invalid interval or location.
    pub fn check(&self) -> Result<(), String> {
        Self::check_interval(self.full_every_ms)?;
        self.location.check()
    }

    /// Rejects an interval so short that the cluster would take full backups without a pause.
    pub fn check_interval(full_every_ms: u64) -> Result<(), String> {
        match full_every_ms {
            FULL_EVERY_MS_MIN.. => Ok(()),
            _ => Err("the time between full backups must be at least 1s".into()),
        }
    }
}

/// A continuous backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContinuousBackup {
    /// The backup's arguments.
    pub plan: BackupPlan,
    /// When the backup was started.
    pub started_at: UnixMillis,
    /// The progress that the meta group's leader has last reported.
    pub progress: BackupProgress,
}

/// A continuous backup that has ended. A new start at its location keeps its intervals.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoppedBackup {
    /// The arguments that the backup ran with.
    pub plan: BackupPlan,
    /// Whether a recovery has stopped the backup, and no operator has confirmed the stop.
    pub is_by_recovery: bool,
}

/// The state from which any leader of the meta group continues a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupProgress {
    /// Counts the reports. Each report must follow its predecessor, so a deposed leader's report is rejected.
    pub version: u64,
    /// The series that is being extended.
    pub series: Option<SeriesProgress>,
    /// The newest moment that can be restored, from any series.
    pub restorable_at: Option<UnixMillis>,
    /// The last failure, until something succeeds.
    pub error: Option<String>,
    /// Further faults that an operator must know. Empty in a record from before cluster version 17.
    pub findings: Findings,
    /// The coverage of available and local databases. Empty in a record from before cluster version 22.
    pub coverage: Coverage,
}

/// The available and local databases that a continuous backup covers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Coverage {
    /// The log that is being stored for the available databases.
    pub source: Option<AvailableSource>,
    /// The newest moment to which the available databases can be restored.
    pub available_at: Option<UnixMillis>,
    /// The local databases in the newest full backup, each with its node.
    pub local: Vec<(DatabaseId, NodeId)>,
}

/// The node whose local group's log a series stores, for the available databases.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AvailableSource {
    /// The node.
    pub node: NodeId,
    /// The term of the node's local group. A term ends with a restart, which may lose applied entries.
    pub term: Term,
    /// The last stored entry.
    pub shipped: Index,
    /// Whether a complete full backup has the snapshot that the log continues.
    pub has_base: bool,
}

impl Coverage {
    /// Whether the backup covers no available or local database.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// Faults of a continuous backup that needn't make it fall behind.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// When stored objects were last found missing, so that a new series began, and which object was missing.
    pub loss: Option<(UnixMillis, String)>,
    /// Why old backups weren't deleted. Cleared once retention succeeds.
    pub retention: Option<String>,
    /// The nodes that don't reach the location, and full backups that fail, as sentences.
    pub problems: Vec<String>,
}

impl Findings {
    /// Whether there are no findings.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// The end of a series: a log without gaps, and the full backups along it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SeriesProgress {
    /// The series' name.
    pub name: String,
    /// The number of stored segments.
    pub segments: u64,
    /// The name of the last stored segment; empty if there is none.
    pub last_segment: String,
    /// The last stored entry of each group, by group.
    pub shipped: Vec<Index>,
    /// The time of the last stored mark.
    pub mark_at: UnixMillis,
    /// The time of the newest complete full backup.
    pub full_at: Option<UnixMillis>,
    /// The size of the newest full backup before compression.
    pub full_bytes: u64,
    /// The size of the segments since the newest full backup.
    pub log_bytes: u64,
}

/// A change that a backup or a restore makes to the catalog.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BackupChange {
    /// Starts the continuous backup at this time, or changes its intervals.
    Start(BackupPlan, UnixMillis),
    /// Stops the continuous backup.
    Stop,
    /// Records the progress of the plan with this id.
    Report(u64, Box<BackupProgress>),
    /// Records the progress of a restore by release 0.2.0, as a text that only that release reads. `None`
    /// ends the restore.
    RestoreNote(Option<String>),
    /// Restores a job from a backup, for the database at this index. An existing job of the same name is
    /// kept.
    RestoreJob(DatabaseIndex, Box<Job>),
    /// Sets the settings and users of a backup, and ends the restore.
    RestoreAccess(OrdMap<String, String>, OrdMap<Bytes, User>),
    /// Fails the jobs on the database at this index, whose keys a restore replaces.
    FailJobs(DatabaseIndex),
}

impl BackupChange {
    /// Whether a restoring client may request this change.
    pub fn is_of_restore(&self) -> bool {
        matches!(
            self,
            Self::RestoreNote(_) | Self::RestoreJob(..) | Self::RestoreAccess(..) | Self::FailJobs(_)
        )
    }
}
