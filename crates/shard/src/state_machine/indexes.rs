//! A shard's side of search (`docs/decisions/0053-search.md`).
//!
//! A search over several nodes must see all shards at one moment. It sends each shard a *pin*: a command that
//! locks its database for reading, as `KEYS` does, and makes the leader keep a fork of an index. A pin is
//! logged if it is part of a logged transaction.
//!
//! Invariant: a pin's reply is its random seed, whatever the indexes contain. So the indexes never affect the
//! replicated state.

use super::{State, StateMachine};
use crate::op::Invocation;
use base::{DatabaseId, Slot, UnixMillis};
use command::spec::Group;
use keyspace::Keyspace;
use search::replica::Pin;
use search::task::Work;
use search::wire::{Answer, Question};
use search::{Fork, Indexes};
use twophase::Mode;

/// The arguments of a pin. A pin always travels as an `FT.SEARCH`, whichever command the client has sent.
pub fn pin_args(index: u64, token: u64) -> Vec<Vec<u8>> {
    vec![b"ft.search".to_vec(), index.to_le_bytes().to_vec(), token.to_le_bytes().to_vec()]
}

/// The pin that a shard's reply names.
pub fn pin_of(token: u64, reply: &[u8]) -> Option<Pin> {
    Some(Pin { token, stamp: u64::from_le_bytes(reply.try_into().ok()?) })
}

#[inline]
pub(super) fn is_pin(invocation: &Invocation<'_>) -> bool {
    invocation.spec.group == Group::Search
}

pub(super) fn run_pin(
    indexes: Option<&mut Indexes>,
    keyspace: &mut Keyspace,
    invocation: &Invocation<'_>,
    (now, seed): (UnixMillis, u64),
    to: &mut Vec<u8>,
) {
    let number = |at: usize| Some(u64::from_le_bytes((*invocation.args.get(at)?).try_into().ok()?));
    if let (Some(indexes), Some(index), Some(token)) = (indexes, number(1), number(2)) {
        indexes.pin(index, Pin { token, stamp: seed }, keyspace, now);
    }
    to.extend_from_slice(&seed.to_le_bytes());
}

impl StateMachine {
    /// The replica's search indexes.
    #[inline]
    pub fn indexes(&self) -> &Indexes {
        &self.indexes
    }

    /// The indexes and the keyspace that they follow, if this is a shard.
    #[inline]
    pub fn indexes_mut(&mut self) -> Option<(&mut Indexes, &mut Keyspace)> {
        if let State::Shard(keyspace) = &mut self.state { Some((&mut self.indexes, keyspace)) } else { None }
    }

    /// The full size of the data, cold values included, and of its indexes.
    pub fn data_bytes(&self) -> u64 {
        self.memory_bytes() + self.indexes.memory_bytes(None)
    }

    /// Forks an index without a lock, unless it is incomplete, the database has uncommitted writes, or the
    /// shard no longer ends at slot `last`.
    pub fn fork_index(
        &mut self,
        database: DatabaseId,
        index: u64,
        last: Slot,
        now: UnixMillis,
    ) -> Option<Fork> {
        let is_committed = self.txns.allows(database, None, Mode::Shared);
        let is_committed = is_committed || base::bug!(self.bugs.search_ignores_prepared);
        let is_current =
            self.checked_slots().is_none_or(|slots| slots.last == last) && !self.fences.is_closed(database);
        let (indexes, keyspace) = self.indexes_mut().filter(|_| is_committed && is_current)?;
        indexes.fork(index, keyspace, now)
    }

    /// Answers a search's question at `now`, or returns the work that must run to produce the answer.
    pub fn answer_search(&mut self, question: Question, now: UnixMillis) -> Result<Answer, Box<Work>> {
        let last = self.checked_slots().map(|slots| slots.last);
        let Some((indexes, keyspace)) = self.indexes_mut() else { return Ok(Answer::Retry) };
        indexes.answer(question, last, keyspace, now)
    }
}
