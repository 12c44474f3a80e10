//! The encoding of jobs and their changes, as specified in `docs/formats/jobs.md`.

use super::{Control, Counts, Job, JobChange, JobDefinition, JobSpec, KeyFailure, Phase, Report, Verdict};
use crate::state::scripts::LibraryRecord;
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::database::{Kind, ScanPosition};
use base::{DatabaseId, GroupId, JobId, NodeId};
use bytes::Bytes;
use script::Flags;
use std::sync::Arc;

/// The phases, in the order of their codes.
const PHASES: [Phase; 8] = [
    Phase::Running,
    Phase::Pausing,
    Phase::Paused,
    Phase::Cancelling,
    Phase::Failing,
    Phase::Done,
    Phase::Cancelled,
    Phase::Failed,
];

impl Encode for JobSpec {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u64(self.database.0);
        to.bytes(&self.user);
        to.str(&self.function);
        to.option(self.combine.as_ref());
        to.option(self.merge.as_ref());
        to.option(self.pattern.as_ref());
        to.str(self.kind.map_or("", Kind::name));
        to.u64(self.rate);
        to.u64(self.skip);
        to.bool(self.is_dry_run);
        to.list(self.arguments.iter());
    }
}

impl Decode for JobSpec {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(Self {
            database: DatabaseId(from.u64()?),
            user: copied(from.bytes()?),
            function: from.string()?,
            combine: from.option()?,
            merge: from.option()?,
            pattern: from.option()?.map(copied),
            kind: match &from.bytes()?[..] {
                b"" => None,
                name => Some(Kind::named(name).ok_or(DecodeError::Invalid("a job's type"))?),
            },
            rate: from.u64()?,
            skip: from.u64()?,
            is_dry_run: from.bool()?,
            arguments: from.list()?.into_iter().map(copied).collect(),
        })
    }
}

impl Encode for Job {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u64(self.id.0);
        to.str(&self.name);
        self.definition.spec.encode(to);
        to.bytes(&self.definition.library);
        to.u8(self.definition.flags.bits());
        to.option(self.node.as_ref());
        to.u64(self.rate);
        to.u8(PHASES.iter().position(|phase| *phase == self.phase).expect("all are listed") as u8);
        to.u64(self.epoch);
        to.u32(self.reports.len() as u32);
        for (group, report) in &self.reports {
            to.u32(group.0);
            report.encode(to);
        }
        to.u32(self.skips.len() as u32);
        for (group, position) in &self.skips {
            to.u32(group.0);
            position.encode(to);
        }
        to.u64(self.skips_granted);
        to.list(self.skipped.iter());
        to.option(self.failed_key.as_ref());
        to.option(self.error.as_ref());
        to.option(self.result.as_ref());
    }
}

impl Decode for Job {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(Self {
            id: JobId(from.u64()?),
            name: from.string()?,
            definition: Arc::new(JobDefinition {
                spec: JobSpec::decode(from)?,
                library: copied(from.bytes()?),
                flags: Flags::from_bits(from.u8()?).ok_or(DecodeError::Invalid("a job's flags"))?,
            }),
            node: from.option()?,
            rate: from.u64()?,
            phase: *PHASES.get(usize::from(from.u8()?)).ok_or(DecodeError::Invalid("a job's phase"))?,
            epoch: from.u64()?,
            reports: (0..from.u32()?).map(|_| of_group(from)).collect::<Result<_, _>>()?,
            skips: (0..from.u32()?).map(|_| of_group(from)).collect::<Result<_, _>>()?,
            skips_granted: from.u64()?,
            skipped: from.list()?,
            failed_key: from.option()?,
            error: from.option()?,
            result: from.option()?.map(copied),
        })
    }
}

impl Encode for Counts {
    fn encode(&self, to: &mut Encoder<'_>) {
        let Self { pages, total, scanned, seen, changed, skipped, emitted, conflicts } = *self;
        for count in [pages, total, scanned, seen, changed, skipped, emitted, conflicts] {
            to.u64(count);
        }
    }
}

impl Decode for Counts {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        // Bounded so that no sum overflows.
        let mut count = || {
            Some(from.u64()?).filter(|count| *count <= 1 << 48).ok_or(DecodeError::Invalid("a job's count"))
        };
        Ok(Self {
            pages: count()?,
            total: count()?,
            scanned: count()?,
            seen: count()?,
            changed: count()?,
            skipped: count()?,
            emitted: count()?,
            conflicts: count()?,
        })
    }
}

base::codec!(Report { counts, is_done, fenced_epoch, has_clients, seen_rate, scanned_rate });

impl Encode for KeyFailure {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u32(self.group.0);
        self.position.encode(to);
        to.bytes(&self.key);
        to.str(&self.error);
    }
}

impl Decode for KeyFailure {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let (group, position) = of_group::<ScanPosition>(from)?;
        Ok(Self { group, position, key: copied(from.bytes()?), error: from.string()? })
    }
}

impl Encode for JobChange {
    fn encode(&self, to: &mut Encoder<'_>) {
        match self {
            JobChange::Start { name, spec, gateway, library } => {
                to.u8(if library.is_some() { 5 } else { 1 });
                to.str(name);
                spec.encode(to);
                gateway.encode(to);
                library.iter().for_each(|library| library.encode(to));
            }
            JobChange::LoadAndStart { name, spec, gateway, library } => {
                to.u8(6);
                to.str(name);
                spec.encode(to);
                gateway.encode(to);
                library.encode(to);
            }
            JobChange::Control(job, control) => {
                to.u8(2);
                to.u64(job.0);
                control.encode(to);
            }
            JobChange::Reports(reports) => {
                to.u8(3);
                to.u32(reports.len() as u32);
                for (job, group, report) in reports {
                    to.u64(job.0);
                    to.u32(group.0);
                    report.encode(to);
                }
            }
            JobChange::Verdict { job, epoch, verdict } => {
                to.u8(4);
                to.u64(job.0);
                to.u64(*epoch);
                verdict.encode(to);
            }
        }
    }
}

impl Decode for JobChange {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(match from.u8()? {
            kind @ (1 | 5) => JobChange::Start {
                name: from.string()?,
                spec: Box::new(JobSpec::decode(from)?),
                gateway: NodeId::decode(from)?,
                library: (kind == 5).then(|| LibraryRecord::decode(from)).transpose()?.map(Box::new),
            },
            2 => JobChange::Control(JobId(from.u64()?), Control::decode(from)?),
            3 => {
                let reports = (0..from.u32()?)
                    .map(|_| Ok((JobId(from.u64()?), GroupId(from.u32()?), Report::decode(from)?)));
                JobChange::Reports(reports.collect::<Result<_, DecodeError>>()?)
            }
            4 => JobChange::Verdict {
                job: JobId(from.u64()?),
                epoch: from.u64()?,
                verdict: Verdict::decode(from)?,
            },
            6 => JobChange::LoadAndStart {
                name: from.string()?,
                spec: Box::new(JobSpec::decode(from)?),
                gateway: NodeId::decode(from)?,
                library: Box::new(LibraryRecord::decode(from)?),
            },
            _ => return Err(DecodeError::Invalid("the kind of a job's change")),
        })
    }
}

impl Encode for Control {
    fn encode(&self, to: &mut Encoder<'_>) {
        match self {
            Control::Pause => to.u8(1),
            Control::Resume => to.u8(2),
            Control::Cancel => to.u8(3),
            Control::Delete => to.u8(4),
            Control::Rate(rate) => {
                to.u8(5);
                to.u64(*rate);
            }
        }
    }
}

impl Decode for Control {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(match from.u8()? {
            1 => Control::Pause,
            2 => Control::Resume,
            3 => Control::Cancel,
            4 => Control::Delete,
            5 => Control::Rate(from.u64()?),
            _ => return Err(DecodeError::Invalid("a command about a job")),
        })
    }
}

impl Encode for Verdict {
    fn encode(&self, to: &mut Encoder<'_>) {
        match self {
            Verdict::KeyFailed(failure) => {
                to.u8(1);
                failure.encode(to);
            }
            Verdict::Pause(error) => {
                to.u8(2);
                to.str(error);
            }
            Verdict::Fail(error) => {
                to.u8(3);
                to.str(error);
            }
            Verdict::Done(result) => {
                to.u8(4);
                to.bytes(result);
            }
        }
    }
}

impl Decode for Verdict {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(match from.u8()? {
            1 => Verdict::KeyFailed(KeyFailure::decode(from)?),
            2 => Verdict::Pause(from.string()?),
            3 => Verdict::Fail(from.string()?),
            4 => Verdict::Done(copied(from.bytes()?)),
            _ => return Err(DecodeError::Invalid("a verdict on a job")),
        })
    }
}

fn of_group<T: Decode>(from: &mut Decoder) -> Result<(GroupId, T), DecodeError> {
    Ok((GroupId(from.u32()?), T::decode(from)?))
}

/// Copies decoded bytes. A slice would keep its whole log entry or snapshot chunk alive.
fn copied(bytes: Bytes) -> Bytes {
    Bytes::copy_from_slice(&bytes)
}
