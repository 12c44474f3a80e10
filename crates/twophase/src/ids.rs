//! Identifiers of transactions and reads. A transaction's id includes its timestamp, and so its age.

use alloc::sync::Arc;
use alloc::vec::Vec;
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::{GroupId, SessionId, Time, UnixMillis};
use core::fmt;

/// A hybrid logical timestamp (Kulkarni and others, 2014): 48 bits of Unix milliseconds and a 16-bit counter.
/// It orders transactions by age and drives their garbage collection. Key expiry never depends on it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timestamp(pub u64);

/// The id of one transaction attempt. A retry gets a new id. Ordered by age, oldest first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TxId {
    /// The time at which the coordinator started the attempt.
    pub timestamp: Timestamp,
    /// The coordinator's session.
    pub session: SessionId,
    /// A counter within the session, from 1. The highest bit marks a [persistent](TxId::is_persistent)
    /// transaction.
    pub sequence: u64,
}

impl TxId {
    /// The bit of `sequence` that marks a persistent transaction. It is part of the id, so that every replica
    /// sees it and releases that don't know the flag can still take part.
    pub(crate) const PERSISTENT: u64 = 1 << 63;

    /// True if the coordinator queries until it has the outcome, and shards retain a commit until then.
    pub const fn is_persistent(self) -> bool {
        self.sequence & Self::PERSISTENT != 0
    }
}

impl fmt::Display for TxId {
    /// The coordinator's node, its incarnation and the counter, which together are unique.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let SessionId { node, incarnation } = self.session;
        write!(f, "{node}-{incarnation}-{}", self.sequence & !Self::PERSISTENT)
    }
}

/// An undecided transaction, as its coordinator or a participant reports it.
#[derive(Clone, Copy, Debug)]
pub struct PendingTxn<'a> {
    /// The current attempt.
    pub id: TxId,
    /// The transaction's shards.
    pub participants: &'a Participants,
    /// When the coordinator began the transaction, or since when the shard's leader has known it as prepared.
    pub since: Time,
}

/// The id of one attempt of a cross-shard read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReadId {
    /// The coordinator's session.
    pub session: SessionId,
    /// A counter within the session, from 1.
    pub sequence: u64,
}

/// The shards that a transaction reads, writes or watches: sorted, distinct and non-empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Participants(Arc<[GroupId]>);

impl Timestamp {
    /// The first timestamp of a millisecond.
    pub const fn from_millis(millis: UnixMillis) -> Self {
        Self(millis.0 << 16)
    }

    /// The millisecond of this timestamp.
    pub const fn millis(self) -> UnixMillis {
        UnixMillis(self.0 >> 16)
    }

    /// The next timestamp.
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }

    /// The previous timestamp, saturating at zero.
    pub const fn before(self) -> Self {
        Self(self.0.saturating_sub(1))
    }

    /// This timestamp plus `millis`, saturating.
    pub const fn plus_millis(self, millis: u64) -> Self {
        Self(self.0.saturating_add(millis << 16))
    }

    /// This timestamp minus `millis`, saturating at zero.
    pub const fn minus_millis(self, millis: u64) -> Self {
        Self(self.0.saturating_sub(millis << 16))
    }
}

impl Participants {
    /// Sorts and deduplicates `groups`. `None` if there are none.
    pub fn new(groups: impl IntoIterator<Item = GroupId>) -> Option<Self> {
        let mut groups: Vec<GroupId> = groups.into_iter().collect();
        groups.sort_unstable();
        groups.dedup();
        if groups.is_empty() { None } else { Some(Self(groups.into())) }
    }

    /// The shards, in order.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = GroupId> + '_ {
        self.0.iter().copied()
    }

    /// The number of shards.
    #[expect(clippy::len_without_is_empty, reason = "there is always one")]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether this shard takes part.
    pub fn contains(&self, group: GroupId) -> bool {
        self.0.binary_search(&group).is_ok()
    }
}

base::codec!(Timestamp { 0 }, TxId { timestamp, session, sequence });

base::codec!(ReadId { session, sequence });

impl Encode for Participants {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.list(self.0.iter());
    }
}

impl Decode for Participants {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let groups: Vec<GroupId> = from.list()?;
        if groups.is_empty() || groups.windows(2).any(|pair| pair[0] >= pair[1]) {
            return Err(DecodeError::Invalid("the shards of a transaction"));
        }
        Ok(Self(groups.into()))
    }
}
