//! Limits the memory that logged operations use (`docs/decisions/0060-memory.md`).
//!
//! If a replica's memory is capped, the leader logs a [`Grant`] of memory with each entry that has a metered
//! command. The entries in flight share the same free memory, so the `History` records how much each entry
//! has kept. Each operation has a `Spending`, which gives each command a meter for the remaining memory.
//!
//! Invariant: whether an operation overdraws (exceeds its memory) depends only on the log, never on the node
//! that applies it.

use crate::errors::RequestError;
use base::Index;
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::meter::{Account, Allowance, Meter};
use command::Error;
use std::cell::Cell;
use std::collections::VecDeque;

/// A reply is charged in whole multiples of this size, rounded down. The rounding hides small differences in
/// length between releases, such as in the digits of a MEMORY USAGE reply.
const REPLY_UNIT_BYTES: usize = 64;

/// The memory that a leader allows the operations of one entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grant {
    /// The last entry that the leader had applied when it measured the free memory.
    pub since: Index,
    /// The memory that all entries after `since` may spend together, up to the entry with this grant.
    pub room: Allowance,
    /// The most memory that an operation could get by waiting for other operations. An operation that needs
    /// more is refused, and is not retried.
    pub limit: Allowance,
    /// The working memory that each operation gets even if `room` is used up, so that large requests never
    /// stop small requests.
    pub work_bytes_min: u32,
}

base::codec!(Grant { since, room, limit, work_bytes_min });

/// The memory that a shard's latest entries have kept, as growth and as replies. It is replicated state.
#[derive(Debug, Default)]
pub(crate) struct History {
    entries: VecDeque<(Index, Allowance)>,
    /// The largest need refused with `MemoryBusy` since this field was last taken. It isn't replicated.
    pub(crate) awaited: Option<Allowance>,
}

impl History {
    pub(crate) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Creates the budget of the next operation: the grant, less what entries after `grant.since` have kept.
    pub(crate) fn open(&self, grant: Grant) -> Spending {
        let unseen = self.entries.iter().filter(|(index, _)| *index > grant.since);
        let mut available = unseen.fold(grant.room, |room, (_, kept)| room.zip(*kept, usize::saturating_sub));
        available.work_bytes = available.work_bytes.max(grant.work_bytes_min as usize);
        Spending::new(available, grant.limit)
    }

    /// Forgets the entries up to `since`. The leader has measured their memory in this and every later grant.
    pub(crate) fn forget_through(&mut self, since: Index) {
        self.entries.retain(|(index, _)| *index > since);
    }

    /// Records the memory that an operation of the entry at `index` has kept.
    pub(crate) fn record(&mut self, index: Index, spending: &Spending) {
        let kept = spending.kept.get();
        self.awaited =
            self.awaited.into_iter().chain(spending.awaited.get()).reduce(|a, b| a.zip(b, usize::max));
        match self.entries.back_mut() {
            _ if kept == Allowance::default() => {}
            Some((last, sum)) if *last == index => *sum = sum.zip(kept, usize::saturating_add),
            _ => self.entries.push_back((index, kept)),
        }
    }
}

impl Encode for History {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.list(self.entries.iter());
    }
}

impl Decode for History {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(Self { entries: from.list()?.into(), awaited: None })
    }
}

/// The memory budget of one operation, which is a command or a transaction.
#[derive(Clone, Debug)]
pub(crate) struct Spending {
    available: Allowance,
    limit: Allowance,
    /// The growth and the replies of the operation's finished commands.
    kept: Cell<Allowance>,
    /// The memory that the operation's last refused command had asked for.
    refused: Cell<Option<Allowance>>,
    /// The memory needed by a command that was refused, but that would fit into `limit`.
    awaited: Cell<Option<Allowance>>,
    /// The number of shards whose parts of a KEYS share this budget. It is 1 for a logged operation.
    pub(crate) shards: usize,
}

impl Spending {
    /// The budget of an operation that may use `available` now, and could get `limit` by waiting.
    fn new(available: Allowance, limit: Allowance) -> Self {
        Self {
            available,
            limit,
            kept: Cell::default(),
            refused: Cell::default(),
            awaited: Cell::default(),
            shards: 1,
        }
    }

    /// The budget of one shard's part of a read. The parts of a KEYS on all `shards` share the allowance.
    pub(crate) fn of_read(allowance: Allowance, shards: usize) -> Self {
        Self { shards, ..Self::new(allowance, allowance) }
    }

    /// Takes over what the same operation has spent on a fork, or in a trial run (`rehearse`).
    pub(crate) fn adopt(&self, fork: &Self) {
        self.kept.set(fork.kept.get());
        self.refused.set(fork.refused.get());
        self.awaited.set(fork.awaited.get());
    }

    /// Runs a command with a meter for the remaining memory. The command appends its reply to `to`.
    #[inline]
    pub(crate) fn run(
        &self,
        to: &mut Vec<u8>,
        command: impl FnOnce(Meter<'_>, &mut Vec<u8>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let (account, start) = (Some(self.open_account()), to.len());
        let result = command(Meter::of(&account), to);
        account.iter().for_each(|account| self.settle(account, &result, to.len() - start));
        result
    }

    /// The account of the operation's next command, which has all the memory that is left.
    #[inline]
    pub(crate) fn open_account(&self) -> Account {
        let mut left = self.available.zip(self.kept.get(), usize::saturating_sub);
        left.work_bytes = left.work_bytes.max(REPLY_UNIT_BYTES.min(self.available.work_bytes));
        Account::within(left, self.limit)
    }

    /// Records the memory that a finished command keeps, or the memory that a refused command needed.
    #[inline]
    pub(crate) fn settle(&self, account: &Account, result: &Result<(), Error>, reply_bytes: usize) {
        let needed = account.needed();
        if let Err(Error::Overdraft(_)) = result {
            self.refused.set(Some(needed));
        } else {
            let work_bytes = reply_bytes / REPLY_UNIT_BYTES * REPLY_UNIT_BYTES;
            let growth_bytes = if result.is_ok() { needed.growth_bytes } else { 0 };
            self.kept.set(self.kept.get().zip(Allowance { growth_bytes, work_bytes }, usize::saturating_add));
        }
    }

    /// Takes the error of the last command, if it was refused for lack of memory. The operation may go on.
    pub(crate) fn take_refusal_of_command(&self) -> Option<RequestError> {
        self.refused.take().map(|needed| self.refusal(needed))
    }

    /// Whether a command was refused for lack of memory.
    #[inline]
    pub(crate) fn is_overdrawn(&self) -> bool {
        self.refused.get().is_some()
    }

    /// The error for the whole operation, if one of its commands was refused. The caller must then undo the
    /// operation, which keeps nothing.
    pub(crate) fn take_refusal(&self) -> Option<RequestError> {
        let needed = self.refused.take()?;
        Some(self.refusal(needed.zip(self.kept.take(), usize::saturating_add)))
    }

    fn refusal(&self, needed: Allowance) -> RequestError {
        if let Err(overdraft) = needed.check_within(self.limit) {
            return RequestError::of_overdraft(overdraft);
        }
        base::mark!("operation_waits_for_memory");
        self.awaited.set(Some(needed));
        RequestError::MemoryBusy
    }
}
