//! The continuous backup as the catalog keeps it, and the catalog changes of a restore
//! (`docs/decisions/0040-backup.md`).

use crate::acl::User;
use crate::jobs::Job;
use crate::state::codec::{decode_map, encode_map};
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::{DatabaseIndex, Index, UnixMillis};
use bytes::Bytes;
use std::collections::BTreeMap;

/// A continuous backup counts as behind once its newest restorable moment is older than this.
pub const LAG_MS_MAX: u64 = 10_000;

/// Where backups are stored. It holds no secret, only the names of files that do.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Location {
    /// A directory, or `s3://bucket/prefix`.
    pub url: String,
    /// The driver's options by name, such as the endpoint.
    pub options: BTreeMap<String, String>,
}

/// The arguments of a continuous backup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupPlan {
    /// A random number that tells it from earlier ones at the same location.
    pub id: u64,
    /// Its location.
    pub location: Location,
    /// The longest time between two full backups.
    pub full_every_ms: u64,
    /// How far back it can be restored.
    pub keep_ms: u64,
}

/// A continuous backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ContinuousBackup {
    /// Its arguments.
    pub plan: BackupPlan,
    /// When it was started.
    pub started_at: UnixMillis,
    /// How far it has come.
    pub progress: BackupProgress,
}

/// The state from which any leader of the meta group continues a backup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupProgress {
    /// Counts the reports. Each builds on its predecessor, so a deposed leader's report is rejected.
    pub version: u64,
    /// The series that is being extended.
    pub series: Option<SeriesProgress>,
    /// The newest moment that can be restored, from any series.
    pub restorable_at: Option<UnixMillis>,
    /// The last failure, until something succeeds.
    pub error: Option<String>,
}

/// The end of a series: a log without gaps, and the full backups along it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SeriesProgress {
    /// Its name.
    pub name: String,
    /// The number of stored segments.
    pub segments: u64,
    /// The last one's name; empty if there is none.
    pub last_segment: String,
    /// The last stored entry of each group, by group.
    pub shipped: Vec<Index>,
    /// The time of the last stored mark.
    pub mark_at: UnixMillis,
    /// The time of the newest complete full backup.
    pub full_at: Option<UnixMillis>,
    /// Its size before compression.
    pub full_bytes: u64,
    /// The size of the segments since.
    pub log_bytes: u64,
}

/// A change that a backup or a restore makes to the catalog.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BackupChange {
    /// Starts the continuous backup at this time, or changes its intervals.
    Start(BackupPlan, UnixMillis),
    /// Stops it.
    Stop,
    /// Records the progress of the plan with this id.
    Report(u64, BackupProgress),
    /// Notes how far a restore has come, in a text that only the restoring client reads. `None` ends it.
    RestoreNote(Option<String>),
    /// Adds a job of a backup, for the database at this index. A job of the same name is kept instead.
    RestoreJob(DatabaseIndex, Box<Job>),
    /// Sets the settings and users of a backup, and ends the restore.
    RestoreAccess(BTreeMap<String, String>, BTreeMap<Bytes, User>),
}

impl BackupChange {
    /// Whether a restoring client may ask for it.
    pub fn is_of_restore(&self) -> bool {
        matches!(self, Self::RestoreNote(_) | Self::RestoreJob(..) | Self::RestoreAccess(..))
    }
}

impl Encode for BackupChange {
    fn encode(&self, to: &mut Encoder<'_>) {
        match self {
            Self::Start(plan, at) => {
                to.u8(1);
                plan.encode(to);
                to.u64(at.0);
            }
            Self::Stop => to.u8(2),
            Self::Report(plan, progress) => {
                to.u8(3);
                to.u64(*plan);
                progress.encode(to);
            }
            Self::RestoreNote(note) => {
                to.u8(4);
                to.option(note.as_ref());
            }
            Self::RestoreJob(database, job) => {
                to.u8(5);
                to.u32(database.0);
                job.encode(to);
            }
            Self::RestoreAccess(settings, users) => {
                to.u8(6);
                encode_table(to, settings);
                encode_table(to, users);
            }
        }
    }
}

impl Decode for BackupChange {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(match from.u8()? {
            1 => Self::Start(BackupPlan::decode(from)?, UnixMillis(from.u64()?)),
            2 => Self::Stop,
            3 => Self::Report(from.u64()?, BackupProgress::decode(from)?),
            4 => Self::RestoreNote(from.option()?),
            5 => Self::RestoreJob(DatabaseIndex(from.u32()?), Box::new(Job::decode(from)?)),
            6 => Self::RestoreAccess(decode_table(from)?, decode_table(from)?),
            _ => return Err(DecodeError::Invalid("a backup change's kind")),
        })
    }
}

impl Encode for BackupPlan {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u64(self.id);
        to.str(&self.location.url);
        encode_table(to, &self.location.options);
        to.u64(self.full_every_ms);
        to.u64(self.keep_ms);
    }
}

impl Decode for BackupPlan {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(Self {
            id: from.u64()?,
            location: Location { url: from.string()?, options: decode_table(from)? },
            full_every_ms: from.u64()?,
            keep_ms: from.u64()?,
        })
    }
}

impl Encode for ContinuousBackup {
    fn encode(&self, to: &mut Encoder<'_>) {
        self.plan.encode(to);
        to.u64(self.started_at.0);
        self.progress.encode(to);
    }
}

impl Decode for ContinuousBackup {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let (plan, started_at) = (BackupPlan::decode(from)?, UnixMillis(from.u64()?));
        Ok(Self { plan, started_at, progress: BackupProgress::decode(from)? })
    }
}

impl Encode for BackupProgress {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u64(self.version);
        to.option(self.series.as_ref());
        to.option(self.restorable_at.map(|at| at.0).as_ref());
        to.option(self.error.as_ref());
    }
}

impl Decode for BackupProgress {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(Self {
            version: from.u64()?,
            series: from.option()?,
            restorable_at: from.option()?.map(UnixMillis),
            error: from.option()?,
        })
    }
}

impl Encode for SeriesProgress {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.str(&self.name);
        to.u64(self.segments);
        to.str(&self.last_segment);
        to.list(self.shipped.iter().map(|index| &index.0));
        to.u64(self.mark_at.0);
        to.option(self.full_at.map(|at| at.0).as_ref());
        to.u64(self.full_bytes);
        to.u64(self.log_bytes);
    }
}

impl Decode for SeriesProgress {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(Self {
            name: from.string()?,
            segments: from.u64()?,
            last_segment: from.string()?,
            shipped: from.list()?.into_iter().map(Index).collect(),
            mark_at: UnixMillis(from.u64()?),
            full_at: from.option()?.map(UnixMillis),
            full_bytes: from.u64()?,
            log_bytes: from.u64()?,
        })
    }
}

fn encode_table<K: Encode, V: Encode>(to: &mut Encoder<'_>, table: &BTreeMap<K, V>) {
    encode_map(to, table, |to, key, value| {
        key.encode(to);
        value.encode(to);
    });
}

fn decode_table<K: Decode + Ord, V: Decode>(from: &mut Decoder) -> Result<BTreeMap<K, V>, DecodeError> {
    decode_map(from, |from| Ok((K::decode(from)?, V::decode(from)?)))
}
