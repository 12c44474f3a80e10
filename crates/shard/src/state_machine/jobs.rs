//! A shard's state for each job: the job's cursor, its accumulator and its fence
//! (`docs/decisions/0037-jobs.md`).
//!
//! A page's [`Checkpoint`] is part of the transaction that has the page's writes.
//!
//! Invariant: a checkpoint is accepted only if it follows the last checkpoint, and only while its job is
//! open. So each range of keys is committed once, whichever leaders have worked on that range.

use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::database::ScanPosition;
use base::{DatabaseId, JobId, OrdMap};
use bytes::Bytes;
use catalog::jobs::Counts;
use keyspace::{Keyspace, UndoLog};
use twophase::{TxId, TxnStatus, TxnTable};

#[cfg(test)]
mod tests;

/// The jobs of a shard.
#[derive(Debug, Default)]
pub struct ShardJobs {
    /// The revision of the catalog's job table that the fences are from.
    revision: u64,
    jobs: OrdMap<JobId, ShardJob>,
}

/// The progress of one job on a shard.
#[derive(Debug, Default)]
pub struct ShardJob {
    /// Whether the job may commit pages.
    pub is_open: bool,
    /// Where the next page begins; `None` after the last page.
    pub cursor: Option<ScanPosition>,
    /// The counts so far.
    pub counts: Counts,
    accumulator: Vec<Bytes>,
    accumulator_bytes: usize,
    /// The checkpoint of a cross-shard transaction whose outcome isn't known yet.
    prepared: Option<(TxId, Checkpoint)>,
}

/// The state of a job after one more page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    /// The job.
    pub job: JobId,
    /// Where the next page begins; `None` after the last page.
    pub cursor: Option<ScanPosition>,
    /// The new counts. `pages` orders the checkpoints.
    pub counts: Counts,
    /// The partial result that is appended to the accumulator.
    pub partial: Option<Bytes>,
    /// Whether the accumulator is cleared first, because `partial` combines all earlier partial results.
    pub is_fold: bool,
}

/// The jobs that a shard keeps, and which of them may run. A job that isn't listed has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobFences {
    /// The revision of the catalog's job table. The shard ignores fences that aren't newer than its own.
    pub revision: u64,
    /// Each job, its database, and whether it is open.
    pub jobs: Vec<(JobId, DatabaseId, bool)>,
}

impl ShardJobs {
    /// The revision of the catalog's job table that the fences are from; 0 if there never was a job.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// A job's progress.
    pub fn get(&self, id: JobId) -> Option<&ShardJob> {
        self.jobs.get(&id)
    }

    /// All jobs.
    pub fn all(&self) -> impl Iterator<Item = &ShardJob> {
        self.jobs.values()
    }

    pub(super) fn set_fences(&mut self, fences: &JobFences, keyspace: &Keyspace) {
        if fences.revision <= self.revision {
            return;
        }
        self.revision = fences.revision;
        let mut before = std::mem::take(&mut self.jobs);
        for &(id, database, is_open) in &fences.jobs {
            let job = before.remove(&id).unwrap_or_else(|| ShardJob {
                cursor: Some(ScanPosition::default()),
                counts: Counts { total: keyspace.len(database), ..Counts::default() },
                ..ShardJob::default()
            });
            self.jobs.insert(id, ShardJob { is_open, ..job });
        }
    }

    /// Gives the keys from slot `at` on to a new shard. Counts and accumulators stay with the parent.
    pub(super) fn split_off(&mut self, at: base::Slot) -> Self {
        let cut = ScanPosition { slot: at, hash: 0 };
        let jobs = self.jobs.iter_mut().map(|(id, job)| {
            let cursor = job.cursor.map(|cursor| cursor.max(cut));
            job.cursor.take_if(|cursor| *cursor >= cut);
            // Invalidate the checkpoint of any page in flight, which may have listed keys of both halves.
            job.counts.pages += 1;
            (*id, ShardJob { is_open: job.is_open, cursor, ..ShardJob::default() })
        });
        Self { revision: self.revision, jobs: jobs.collect() }
    }

    /// An injected bug: all jobs begin again.
    pub(super) fn restarted(mut self) -> Self {
        self.jobs.values_mut().for_each(|job| job.cursor = Some(ScanPosition::default()));
        self
    }

    /// Decodes a transaction's checkpoint, if it has one. `Err` if the transaction must not take effect.
    pub(super) fn admit(&self, encoded: Option<&[u8]>) -> Result<Option<Checkpoint>, ()> {
        let Some(encoded) = encoded else { return Ok(None) };
        let checkpoint = Checkpoint::from_bytes(Bytes::copy_from_slice(encoded)).map_err(drop)?;
        let is_next = |job: &ShardJob| {
            job.is_open && job.prepared.is_none() && checkpoint.counts.pages == job.counts.pages + 1
        };
        if !self.jobs.get(&checkpoint.job).is_some_and(is_next) {
            base::mark!("job_checkpoint_rejected");
            return Err(());
        }
        Ok(Some(checkpoint))
    }

    /// Records the admitted checkpoint of a transaction that has taken effect.
    pub(super) fn commit(&mut self, checkpoint: Checkpoint) {
        self.jobs.entry(checkpoint.job).and_modify(|job| job.advance(checkpoint));
    }

    /// Holds the admitted checkpoint of a transaction that is being prepared.
    pub(super) fn prepare(&mut self, txn: TxId, checkpoint: Checkpoint) {
        self.jobs.entry(checkpoint.job).and_modify(|job| job.prepared = Some((txn, checkpoint)));
    }

    /// Commits or drops the checkpoints of transactions that are no longer prepared.
    pub(super) fn resolve(&mut self, txns: &TxnTable<UndoLog>) {
        for job in self.jobs.values_mut() {
            if let Some((txn, checkpoint)) = job.prepared.take_if(|(txn, _)| txns.prepared(*txn).is_none())
                && matches!(txns.status(txn), TxnStatus::Committed(_))
            {
                job.advance(checkpoint);
            }
        }
    }

    /// The reply to `Op::Accumulator`: the job's partial results, if the job has finished on this shard.
    pub fn encode_accumulator(&self, id: JobId) -> Vec<u8> {
        let mut reply = Vec::new();
        if let Some(job) = self.jobs.get(&id).filter(|job| job.cursor.is_none()) {
            Encoder::new(&mut reply).list(job.accumulator.iter());
        }
        reply
    }
}

/// Decodes the reply to `Op::Accumulator`.
pub fn decode_accumulator(reply: Bytes) -> Option<Vec<Bytes>> {
    Decoder::new(reply).list().ok()
}

impl ShardJob {
    /// The partial results so far, oldest first.
    pub fn accumulator(&self) -> &[Bytes] {
        &self.accumulator
    }

    /// The size of the partial results in memory.
    pub fn accumulator_bytes(&self) -> usize {
        self.accumulator_bytes
    }

    /// Whether a page is prepared, and may still commit.
    pub fn has_undecided_page(&self) -> bool {
        self.prepared.is_some()
    }

    fn advance(&mut self, checkpoint: Checkpoint) {
        (self.cursor, self.counts) = (checkpoint.cursor, checkpoint.counts);
        if checkpoint.is_fold {
            (self.accumulator, self.accumulator_bytes) = (Vec::new(), 0);
        }
        checkpoint.partial.into_iter().for_each(|partial| self.push(&partial));
    }

    fn push(&mut self, partial: &[u8]) {
        self.accumulator_bytes += size_of::<Bytes>() + partial.len();
        self.accumulator.push(Bytes::copy_from_slice(partial));
    }
}

impl Encode for ShardJobs {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u64(self.revision);
        to.u32(self.jobs.len() as u32);
        for (id, job) in &self.jobs {
            to.u64(id.0);
            to.bool(job.is_open);
            to.option(job.cursor.as_ref());
            job.counts.encode(to);
            to.list(job.accumulator.iter());
            job.prepared.encode(to);
        }
    }
}

impl Decode for ShardJobs {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let mut all = Self { revision: from.u64()?, jobs: OrdMap::new() };
        for _ in 0..from.u32()? {
            let job = all.jobs.entry(JobId(from.u64()?)).or_default();
            (job.is_open, job.cursor, job.counts) = (from.bool()?, from.option()?, Counts::decode(from)?);
            from.list::<Bytes>()?.iter().for_each(|partial| job.push(partial));
            job.prepared = from.option()?;
        }
        Ok(all)
    }
}

base::codec!(Checkpoint { job, cursor, counts, partial, is_fold });

base::codec!(JobFences { revision, jobs });
