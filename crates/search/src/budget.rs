//! Bounds work without a clock, and the memory of results. A step is roughly the visit of one posting.

use crate::error::{Error, Result, check_limit};
use crate::limits::RESULTS_BYTES_MAX;
use base::meter::Overdraft;
use std::cell::Cell;
use std::sync::atomic::{AtomicBool, Ordering};

/// The steps of a lookup in a tree or a document.
pub(crate) const LOOKUP_STEPS: usize = 20;

/// The steps that a computation may still take.
#[derive(Debug)]
pub(crate) struct Budget<'a> {
    left: u64,
    cancelled: Option<&'a AtomicBool>,
    /// The size of results that the node's memory cap leaves room for.
    pub(crate) allowed_bytes: usize,
    /// The size of results that a trial run may have. Larger results end the run with `Error::OverBudget`, as
    /// a lack of steps does, so that the work is repeated where it has more room.
    pub(crate) trial_bytes: usize,
    /// The memory that the plans and the lists of matches take beside the results.
    held_bytes: usize,
    /// Whether results have exceeded `trial_bytes`.
    pub(crate) has_exceeded_trial: Cell<bool>,
}

impl<'a> Budget<'a> {
    pub(crate) fn new(steps: u64, cancelled: Option<&'a AtomicBool>) -> Self {
        Self {
            left: steps,
            cancelled,
            allowed_bytes: usize::MAX,
            trial_bytes: usize::MAX,
            held_bytes: 0,
            has_exceeded_trial: Cell::new(false),
        }
    }

    /// Fails if results of this size are too large.
    pub(crate) fn check_bytes(&self, bytes: usize) -> Result<()> {
        self.check_allowed(bytes)?;
        check_limit(bytes, RESULTS_BYTES_MAX, "bytes of results", "search-results-bytes-max")
    }

    /// Fails if this run has no room for `bytes` in addition to the memory that it holds.
    pub(crate) fn check_allowed(&self, bytes: usize) -> Result<()> {
        let needed_bytes = bytes.saturating_add(self.held_bytes);
        if needed_bytes > self.trial_bytes {
            self.has_exceeded_trial.set(true);
            return Err(Error::OverBudget);
        }
        if needed_bytes > self.allowed_bytes {
            return Err(Error::Overdraft(Overdraft { needed_bytes, allowed_bytes: self.allowed_bytes }));
        }
        Ok(())
    }

    /// The most memory that `check_allowed` would accept.
    pub(crate) fn room_bytes(&self) -> usize {
        self.trial_bytes.min(self.allowed_bytes).saturating_sub(self.held_bytes)
    }

    /// Counts memory that stays until the run ends, and fails if the run has no room for it.
    pub(crate) fn hold(&mut self, bytes: usize) -> Result<()> {
        self.check_allowed(bytes).map(|()| self.held_bytes += bytes)
    }

    /// Counts memory for as long as `work` runs.
    pub(crate) fn holding<T>(
        &mut self,
        bytes: usize,
        work: impl FnOnce(&mut Self) -> Result<T>,
    ) -> Result<T> {
        self.hold(bytes)?;
        let result = work(self);
        self.held_bytes -= bytes;
        result
    }

    /// Fails unless that many steps are left, so that long work moves to another thread before it begins.
    pub(crate) fn require(&self, steps: usize) -> Result<()> {
        if steps as u64 <= self.left { Ok(()) } else { Err(Error::OverBudget) }
    }

    /// Deducts steps, preferably before the work is done. Fails if too few are left, or the search is
    /// cancelled.
    #[inline]
    pub(crate) fn spend(&mut self, steps: usize) -> Result<()> {
        if self.cancelled.is_some_and(|flag| flag.load(Ordering::Relaxed)) {
            return Err(Error::Cancelled);
        }
        self.left = self.left.checked_sub(steps as u64).ok_or(Error::OverBudget)?;
        Ok(())
    }
}
