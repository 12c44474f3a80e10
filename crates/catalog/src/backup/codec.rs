//! The encodings of a backup's state and changes (`docs/formats/backup.md`).

use super::{
    AvailableSource, BackupChange, BackupPlan, BackupProgress, ContinuousBackup, Coverage, Findings,
    Location, SeriesProgress, StoppedBackup,
};
use crate::jobs::Job;
use crate::state::codec::{decode_map, encode_map};
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::{DatabaseId, DatabaseIndex, Index, NodeId, Term, UnixMillis};
use std::collections::BTreeMap;

impl Encode for BackupChange {
    fn encode(&self, to: &mut Encoder<'_>) {
        match self {
            Self::Start(plan, at) => {
                to.u8(1);
                plan.encode(to);
                to.u64(at.0);
            }
            Self::Stop => to.u8(2),
            Self::Report(plan, progress) if !progress.coverage.is_empty() => {
                to.u8(9);
                to.u64(*plan);
                progress.encode(to);
                progress.findings.encode(to);
                progress.coverage.encode(to);
            }
            Self::Report(plan, progress) => {
                let findings = Some(&progress.findings).filter(|findings| !findings.is_empty());
                to.u8(if findings.is_some() { 7 } else { 3 });
                to.u64(*plan);
                progress.encode(to);
                findings.iter().for_each(|findings| findings.encode(to));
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
            Self::FailJobs(database) => {
                to.u8(8);
                to.u32(database.0);
            }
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
            6 => Self::RestoreAccess(decode_table(from)?, decode_table(from)?),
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
        encode_table(to, &self.options);
    }
}

impl Decode for Location {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(Self { url: from.string()?, options: decode_table(from)? })
    }
}

base::codec!(BackupPlan { id, location, full_every_ms, keep_ms });

base::codec!(ContinuousBackup { plan, started_at, progress });

base::codec!(StoppedBackup { plan, is_by_recovery });

impl Encode for Findings {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.bool(self.loss.is_some());
        if let Some((at, cause)) = &self.loss {
            to.u64(at.0);
            to.str(cause);
        }
        to.option(self.retention.as_ref());
        to.list(self.problems.iter());
    }
}

impl Decode for Findings {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let loss = if from.bool()? { Some((UnixMillis(from.u64()?), from.string()?)) } else { None };
        Ok(Self { loss, retention: from.option()?, problems: from.list()? })
    }
}

impl Encode for Coverage {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.bool(self.source.is_some());
        if let Some(AvailableSource { node, term, shipped, has_base }) = self.source {
            node.encode(to);
            to.u64(term.0);
            to.u64(shipped.0);
            to.bool(has_base);
        }
        to.option(self.available_at.map(|at| at.0).as_ref());
        to.u32(self.local.len() as u32);
        for (database, node) in &self.local {
            to.u64(database.0);
            node.encode(to);
        }
    }
}

impl Decode for Coverage {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let source = match from.bool()? {
            true => Some(AvailableSource {
                node: NodeId::decode(from)?,
                term: Term(from.u64()?),
                shipped: Index(from.u64()?),
                has_base: from.bool()?,
            }),
            false => None,
        };
        let available_at = from.option()?.map(UnixMillis);
        let local = (0..from.u32()?).map(|_| Ok((DatabaseId(from.u64()?), NodeId::decode(from)?)));
        Ok(Self { source, available_at, local: local.collect::<Result<_, DecodeError>>()? })
    }
}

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

fn encode_table<K: Encode, V: Encode>(to: &mut Encoder<'_>, table: &BTreeMap<K, V>) {
    encode_map(to, table, |to, key, value| {
        key.encode(to);
        value.encode(to);
    });
}

fn decode_table<K: Decode + Ord, V: Decode>(from: &mut Decoder) -> Result<BTreeMap<K, V>, DecodeError> {
    decode_map(from, |from| Ok((K::decode(from)?, V::decode(from)?)))
}
