//! The meter, which keeps one request within its memory allowance.
//!
//! If the size of a request's arguments doesn't bound an allocation, the code first charges the bytes to a
//! `Meter`, and gives up if the charge is refused. *Work* is temporary data and the reply, and *growth* is
//! data that stays.
//!
//! A charge is a logical size: the length of the data plus a constant for each element. It doesn't depend on
//! the allocator or on the layout of a value, so every replica computes the same charges. The real memory
//! stays within a small multiple of the charges.

use crate::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use core::cell::Cell;
use core::fmt;

/// The bytes of a memory allowance that an element of a temporary collection uses, besides its own length.
const TEMPORARY_ELEMENT_BYTES: usize = 32;
/// The bytes of a memory allowance that an element of a stored value uses, besides its own length.
pub const STORED_ELEMENT_BYTES: usize = 64;
/// The bytes of a memory allowance that a stored element uses besides its own length in an available
/// database, where each element also has metadata that peers decode and merge.
pub const MERGED_ELEMENT_BYTES: usize = 192;

/// Memory compaction moves allocations of up to this size. A larger allocation has pages of its own, so
/// moving it would free nothing.
pub const MOVED_BYTES_MAX: usize = 512 << 10;

/// The size of the largest request or write set that an allowance permits. Until a request is applied, each
/// of its bytes is in memory six times, while a byte of work is there four times. Hence two thirds.
pub fn request_bytes_max(allowance: Allowance) -> usize {
    allowance.work_bytes / 3 * 2
}

/// Fails if a request or write set of this size exceeds `request_bytes_max`. Without an allowance, any size
/// fits.
pub fn check_request_bytes(allowance: Option<Allowance>, needed_bytes: usize) -> Result<(), Overdraft> {
    match allowance.map(request_bytes_max) {
        Some(allowed_bytes) if needed_bytes > allowed_bytes => Err(Overdraft { needed_bytes, allowed_bytes }),
        _ => Ok(()),
    }
}

/// The memory that a request may use, or that it has used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Allowance {
    /// The bytes of data that stay after the request.
    pub growth_bytes: usize,
    /// The bytes of temporary data and of the reply.
    pub work_bytes: usize,
}

impl Allowance {
    /// Combines the growth and the work of two allowances with `combine`, such as `usize::min`.
    #[inline]
    pub fn zip(self, other: Self, combine: impl Fn(usize, usize) -> usize) -> Self {
        Self {
            growth_bytes: combine(self.growth_bytes, other.growth_bytes),
            work_bytes: combine(self.work_bytes, other.work_bytes),
        }
    }

    /// Fails if this much memory is more than `allowed`.
    pub fn check_within(self, allowed: Self) -> Result<(), Overdraft> {
        let pairs = [(self.growth_bytes, allowed.growth_bytes), (self.work_bytes, allowed.work_bytes)];
        let exceeded = pairs.into_iter().find(|(needed, allowed)| needed > allowed);
        exceeded
            .map_or(Ok(()), |(needed_bytes, allowed_bytes)| Err(Overdraft { needed_bytes, allowed_bytes }))
    }
}

impl Encode for Allowance {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u64(self.growth_bytes as u64);
        to.u64(self.work_bytes as u64);
    }
}

impl Decode for Allowance {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let mut size = || from.u64().map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX));
        Ok(Self { growth_bytes: size()?, work_bytes: size()? })
    }
}

/// A request has asked for more memory than its allowance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Overdraft {
    /// The bytes that the request had asked for when it gave up.
    pub needed_bytes: usize,
    /// The bytes that the request was allowed.
    pub allowed_bytes: usize,
}

impl fmt::Display for Overdraft {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the request needs at least {} bytes, and the node's memory cap leaves {} for it. Nothing was done: \
             use fewer or smaller values in one request, delete keys, or raise the cap",
            self.needed_bytes, self.allowed_bytes
        )
    }
}

/// The memory allowance of one request, and the bytes that have been charged against that allowance.
#[derive(Debug)]
pub struct Account {
    allowance: Allowance,
    /// The allowance that the request could get by waiting for other requests.
    limit: Allowance,
    growth_bytes: Cell<usize>,
    work_bytes: Cell<usize>,
    /// The peak of the charged work, as of the last release of work.
    work_bytes_max: Cell<usize>,
    element_bytes: Cell<usize>,
}

impl Account {
    /// An account without charges.
    #[inline]
    pub fn new(allowance: Allowance) -> Self {
        Self::within(allowance, allowance)
    }

    /// An account for a request that has `allowance` now, and could get `limit` by waiting.
    #[inline]
    pub fn within(allowance: Allowance, limit: Allowance) -> Self {
        Self {
            allowance,
            limit,
            growth_bytes: Cell::new(0),
            work_bytes: Cell::new(0),
            work_bytes_max: Cell::new(0),
            element_bytes: Cell::new(STORED_ELEMENT_BYTES),
        }
    }

    /// The smallest allowance that would have covered the growth so far, and the peak of the work up to its
    /// last release.
    #[inline]
    pub fn needed(&self) -> Allowance {
        Allowance { growth_bytes: self.growth_bytes.get(), work_bytes: self.work_bytes_max.get() }
    }
}

/// Counts a request's memory against the allowance in its account. Without an account, every charge succeeds.
/// A refused charge stays on the account, so a loop that can't return an error may ignore it and call
/// [`Meter::check`] afterwards.
#[derive(Clone, Copy, Debug, Default)]
pub struct Meter<'a>(Option<&'a Account>);

impl<'a> Meter<'a> {
    /// The meter of a request that may use any amount of memory.
    pub const NONE: Self = Self(None);

    /// The meter of an account.
    #[inline]
    pub fn of(account: &'a Option<Account>) -> Self {
        Self(account.as_ref())
    }

    /// Whether the request has a memory allowance. If not, callers needn't compute the sizes to charge.
    #[inline]
    pub fn is_on(self) -> bool {
        self.0.is_some()
    }

    /// Charges temporary data, or a part of the reply, to the request's allowance of working memory.
    #[inline]
    pub fn charge_work(self, bytes: usize) -> Result<(), Overdraft> {
        self.0.map_or(Ok(()), |account| charge(&account.work_bytes, bytes, account.allowance.work_bytes))
    }

    /// Charges a temporary collection of this many references or numbers to the request's working memory.
    #[inline]
    pub fn charge_elements(self, count: usize) -> Result<(), Overdraft> {
        self.charge_work(count.saturating_mul(TEMPORARY_ELEMENT_BYTES))
    }

    /// Charges a temporary copy of an element of this length to the request's working memory.
    #[inline]
    pub fn charge_copy(self, length: usize) -> Result<(), Overdraft> {
        self.charge_work(length + TEMPORARY_ELEMENT_BYTES)
    }

    /// Charges data that stays after the request to the request's allowance for memory growth.
    #[inline]
    pub fn charge_growth(self, bytes: usize) -> Result<(), Overdraft> {
        self.0.map_or(Ok(()), |account| charge(&account.growth_bytes, bytes, account.allowance.growth_bytes))
    }

    /// Fails if a value that a node can only copy as a whole, such as a document in a restore, would be too
    /// large for one request. Nothing is charged for a value within that limit.
    pub fn check_indivisible(self, bytes: usize) -> Result<(), Overdraft> {
        match self.0 {
            Some(account) if bytes > request_bytes_max(account.limit) => {
                let most = account.allowance.work_bytes.max(account.limit.work_bytes);
                self.charge_work(bytes.saturating_add(bytes / 2).max(most.saturating_add(1)))
            }
            _ => Ok(()),
        }
    }

    /// The bytes of the memory allowance that each stored element uses, besides the element's own length.
    pub fn element_bytes(self) -> usize {
        self.0.map_or(STORED_ELEMENT_BYTES, |account| account.element_bytes.get())
    }

    /// Makes the request's stored elements cost `MERGED_ELEMENT_BYTES` each, as in an available database.
    #[inline]
    pub fn count_merged_elements(self) {
        self.0.into_iter().for_each(|account| account.element_bytes.set(MERGED_ELEMENT_BYTES));
    }

    /// Fails if the request has exceeded its memory allowance, even if the caller ignored that error earlier.
    #[inline]
    pub fn check(self) -> Result<(), Overdraft> {
        self.charge_work(0).and_then(|()| self.charge_growth(0))
    }

    /// The work that is charged now.
    #[inline]
    pub fn work_bytes(self) -> usize {
        self.0.map_or(0, |account| account.work_bytes.get())
    }

    /// The work that can still be charged.
    pub fn work_bytes_left(self) -> usize {
        self.0.map_or(usize::MAX, |account| account.allowance.work_bytes.saturating_sub(self.work_bytes()))
    }

    /// Sets the charged work to `bytes`, once the other temporary data has been freed.
    #[inline]
    pub fn release_work_to(self, bytes: usize) {
        if let Some(account) = self.0 {
            account.work_bytes_max.set(account.work_bytes_max.get().max(account.work_bytes.replace(bytes)));
        }
    }

    /// Runs a step whose temporary data is freed when it ends. The step's work stays charged only if it
    /// fails.
    pub fn within<T, E>(self, step: impl FnOnce() -> Result<T, E>) -> Result<T, E> {
        let before = self.work_bytes();
        step().inspect(|_| self.release_work_to(before))
    }
}

#[inline]
fn charge(charged: &Cell<usize>, bytes: usize, allowed_bytes: usize) -> Result<(), Overdraft> {
    let needed_bytes = charged.get().saturating_add(bytes);
    charged.set(needed_bytes);
    if needed_bytes > allowed_bytes { Err(Overdraft { needed_bytes, allowed_bytes }) } else { Ok(()) }
}
