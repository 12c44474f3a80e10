//! The encodings of a backup's state and changes (`docs/formats/backup.md`).

use super::{
    AvailableSource, BackupChange, BackupPlan, BackupProgress, ContinuousBackup, Coverage, Findings,
    Location, SeriesProgress, StoppedBackup,
};
use crate::jobs::Job;
use crate::state::codec::decode_map;
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::{DatabaseIndex, UnixMillis};

impl Encode for BackupChange {
    fn encode(&self, to: &mut Encoder<'_>) {
        match self {
            Self::Start(plan, at) => to.tagged(1, (plan, at)),
            Self::Stop => to.u8(2),
            Self::Report(plan, progress) if !progress.coverage.is_empty() => {
                to.tagged(9, (plan, progress, &progress.findings, &progress.coverage))
            }
            Self::Report(plan, progress) if !progress.findings.is_empty() => {
                to.tagged(7, (plan, progress, &progress.findings))
            }
            Self::Report(plan, progress) => to.tagged(3, (plan, progress)),
            Self::RestoreNote(note) => to.tagged(4, note),
            Self::RestoreJob(database, job) => to.tagged(5, (database, job)),
            Self::RestoreAccess(settings, users) => to.tagged(6, (settings, users)),
            Self::FailJobs(database) => to.tagged(8, database),
        }
    }
}

impl Decode for BackupChange {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(match from.u8()? {
            1 => Self::Start(BackupPlan::decode(from)?, UnixMillis(from.u64()?)),
            2 => Self::Stop,
            3 => Self::Report(from.u64()?, Box::new(BackupProgress::decode(from)?)),
            4 => Self::RestoreNote(from.option()?),
            5 => Self::RestoreJob(DatabaseIndex(from.u32()?), Box::new(Job::decode(from)?)),
            6 => Self::RestoreAccess(decode_map(from)?, decode_map(from)?),
            7 => {
                let (plan, progress) = (from.u64()?, BackupProgress::decode(from)?);
                let findings = Findings::decode(from)?;
                if findings.is_empty() {
                    return Err(DecodeError::Invalid("a backup report's findings"));
                }
                Self::Report(plan, Box::new(BackupProgress { findings, ..progress }))
            }
            8 => Self::FailJobs(DatabaseIndex(from.u32()?)),
            9 => {
                let (plan, progress) = (from.u64()?, BackupProgress::decode(from)?);
                let (findings, coverage) = (Findings::decode(from)?, Coverage::decode(from)?);
                if coverage.is_empty() {
                    return Err(DecodeError::Invalid("a backup report's coverage"));
                }
                Self::Report(plan, Box::new(BackupProgress { findings, coverage, ..progress }))
            }
            _ => return Err(DecodeError::Invalid("a backup change's kind")),
        })
    }
}

impl Encode for Location {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.str(&self.url);
        self.options.encode(to);
    }
}

impl Decode for Location {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(Self { url: from.string()?, options: decode_map(from)? })
    }
}

base::codec!(BackupPlan { id, location, full_every_ms, keep_ms });

base::codec!(ContinuousBackup { plan, started_at, progress });

base::codec!(StoppedBackup { plan, is_by_recovery });

base::codec!(Findings { loss, retention, problems });

base::codec!(Coverage { source, available_at, local });
base::codec!(AvailableSource { node, term, shipped, has_base });

/// Omits the findings and the coverage, which follow the progress in the formats that have them.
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
            findings: Findings::default(),
            coverage: Coverage::default(),
        })
    }
}

base::codec!(SeriesProgress {
    name,
    segments,
    last_segment,
    shipped,
    mark_at,
    full_at,
    full_bytes,
    log_bytes
});
