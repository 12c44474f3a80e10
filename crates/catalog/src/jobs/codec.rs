//! The encoding of jobs and their changes, as specified in `docs/formats/jobs.md`.

use super::{Control, Counts, Job, JobChange, JobDefinition, JobSpec, KeyFailure, Phase, Report, Verdict};
use crate::state::codec::copied;
use crate::state::scripts::LibraryRecord;
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::database::Kind;
use base::{DatabaseId, JobId, NodeId};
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
        self.reports.encode(to);
        self.skips.encode(to);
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
            reports: Decode::decode(from)?,
            skips: Decode::decode(from)?,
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
        let (group, position) = Decode::decode(from)?;
        Ok(Self { group, position, key: copied(from.bytes()?), error: from.string()? })
    }
}

impl Encode for JobChange {
    fn encode(&self, to: &mut Encoder<'_>) {
        match self {
            JobChange::Start { name, spec, gateway, library: None } => to.tagged(1, (name, spec, gateway)),
            JobChange::Control(job, control) => to.tagged(2, (job, control)),
            JobChange::Reports(reports) => to.tagged(3, reports),
            JobChange::Verdict { job, epoch, verdict } => to.tagged(4, (job, epoch, verdict)),
            JobChange::Start { name, spec, gateway, library: Some(library) } => {
                to.tagged(5, (name, spec, gateway, library))
            }
            JobChange::LoadAndStart { name, spec, gateway, library } => {
                to.tagged(6, (name, spec, gateway, library))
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
            3 => JobChange::Reports(from.list()?),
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

base::enum_codec!(Control, "a command about a job", {
    1 => Pause,
    2 => Resume,
    3 => Cancel,
    4 => Delete,
    5 => Rate(rate),
});

impl Encode for Verdict {
    fn encode(&self, to: &mut Encoder<'_>) {
        match self {
            Verdict::KeyFailed(failure) => to.tagged(1, failure),
            Verdict::Pause(error) => to.tagged(2, error),
            Verdict::Fail(error) => to.tagged(3, error),
            Verdict::Done(result) => to.tagged(4, result),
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
