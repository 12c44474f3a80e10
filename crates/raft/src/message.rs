//! Raft messages, with their encoding and validation.

use alloc::vec::Vec;
use base::{Duration, Entry, Index, Membership, ReplicaId, Term, Time};
use bytes::Bytes;

/// One message from one replica of a group to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The sender.
    pub from: ReplicaId,
    /// The recipient. Any other replica drops the message.
    pub to: ReplicaId,
    /// The sender's term. A pre-vote and its grant carry the candidate's next term instead.
    pub term: Term,
    /// The content.
    pub body: Body,
}

impl Message {
    /// True if `later` is an append reply with the same recipient, term and result as this one.
    pub(crate) fn is_repeated_by(&self, later: &Self) -> bool {
        match (&self.body, &later.body) {
            (Body::AppendReply { result, .. }, Body::AppendReply { result: again, .. }) => {
                (self.to, self.term, result) == (later.to, later.term, again)
            }
            _ => false,
        }
    }
}

/// The content of a message. Every `sent` is a reading of the leader's clock, which a follower only echoes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    /// Asks whether the receiver would grant a vote. Changes no state at the receiver.
    PreVote {
        /// The index of the candidate's last entry.
        last_index: Index,
        /// The term of the candidate's last entry.
        last_term: Term,
    },
    /// The reply to `PreVote`.
    PreVoteReply {
        /// Whether the vote would be granted.
        response: VoteResponse,
    },
    /// Tells a candidate about a commit. A replica that is no voter sends this after rejecting a pre-vote, so
    /// that the candidate learns of the replica's removal.
    Committed {
        /// The sender's commit index.
        index: Index,
        /// The term of the entry at `index`.
        term: Term,
    },
    /// RequestVote.
    Vote {
        /// The index of the candidate's last entry.
        last_index: Index,
        /// The term of the candidate's last entry.
        last_term: Term,
        /// The election is a leadership transfer. The leader has revoked its lease, so voters aren't bound by
        /// it.
        transfer: bool,
    },
    /// The reply to `Vote`.
    VoteReply {
        /// Whether the vote was granted.
        response: VoteResponse,
    },
    /// AppendEntries.
    Append {
        /// The index immediately before `entries`.
        prev_index: Index,
        /// The term at `prev_index`.
        prev_term: Term,
        /// The leader's commit index.
        commit: Index,
        /// The entries to append, possibly none.
        entries: Vec<Entry>,
        /// When the leader sent the message.
        sent: Time,
    },
    /// The reply to `Append`.
    AppendReply {
        /// Whether the logs matched.
        result: AppendResult,
        /// The append's `sent`, or zero if this doesn't reply to an append.
        sent: Time,
    },
    /// The leader's heartbeat.
    Heartbeat {
        /// The commit index, capped at the follower's match index.
        commit: Index,
        /// When the leader sent the message.
        sent: Time,
        /// The latest ReadIndex round.
        round: u64,
    },
    /// The reply to `Heartbeat`.
    HeartbeatReply {
        /// The heartbeat's own `sent`.
        sent: Time,
        /// The heartbeat's own `round`.
        round: u64,
    },
    /// A follower's explicit promise not to vote. It follows a `HeartbeatReply` whose `sent` is zero. A
    /// follower sends the pair if its promise differs from the one that an echoed `sent` would imply.
    Promise {
        /// The heartbeat's own `sent`.
        sent: Time,
        /// How long the follower withholds its vote.
        duration: Duration,
    },
    /// InstallSnapshot: the entries that the follower needs are compacted, so it must fetch this snapshot.
    Snapshot {
        /// The last index included in the snapshot.
        index: Index,
        /// The term of the entry at `index`.
        term: Term,
        /// The members as of `index`.
        membership: Membership,
        /// The data needed to fetch the snapshot. Opaque to Raft.
        manifest: Bytes,
        /// When the leader sent the message.
        sent: Time,
    },
    /// The reply to `Snapshot`.
    SnapshotReply {
        /// The snapshot's index.
        index: Index,
        /// True if the follower installed the snapshot, false if it gave up.
        installed: bool,
    },
    /// Leadership transfer: the receiver must campaign immediately.
    TimeoutNow,
    /// A follower asks for the leader's last index, to resolve an uncertain tail or to learn what it missed.
    TailQuery {
        /// Distinguishes this query from those sent before the follower restarted.
        nonce: u64,
        /// The follower's last readable index.
        last_index: Index,
    },
    /// The reply to `TailQuery`.
    TailReply {
        /// The nonce of the query.
        nonce: u64,
        /// The leader's last index when it received the query.
        last_index: Index,
    },
}

/// A voter's response to a candidate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VoteResponse {
    /// Not granted.
    Rejected,
    /// Granted.
    Granted,
    /// Counts only if every voter agrees. This voter has an uncertain tail, so it can't vouch for the entries
    /// that it acknowledged.
    GrantedIfUnanimous,
}

/// The result of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AppendResult {
    /// The follower's log is durable and matches the leader's through this index.
    Matched(Index),
    /// The follower has no entry with `prev_term` at `prev_index`.
    Rejected {
        /// The append's `prev_index`.
        rejected: Index,
        /// The highest index at which the logs may match.
        hint_index: Index,
        /// The follower's term at `hint_index`.
        hint_term: Term,
    },
}

impl Body {
    /// A `TailQuery` that reports no loss. The follower's true index could lower the leader's match index,
    /// which would hide a lost tail from the follower.
    pub const fn last_index_query(nonce: u64) -> Self {
        Body::TailQuery { nonce, last_index: Index(u64::MAX) }
    }

    /// Whether this message is a heartbeat or an answer to a heartbeat.
    pub const fn is_heartbeat(&self) -> bool {
        matches!(self, Body::Heartbeat { .. } | Body::HeartbeatReply { .. } | Body::Promise { .. })
    }
}

base::codec!(Message { from, to, term, body });

base::enum_codec!(Body, "a Raft message", {
    1 => PreVote { last_index, last_term },
    2 => PreVoteReply { response },
    3 => Vote { last_index, last_term, transfer },
    4 => VoteReply { response },
    5 => Append { prev_index, prev_term, commit, entries, sent },
    6 => AppendReply { result, sent },
    7 => Heartbeat { commit, sent, round },
    8 => HeartbeatReply { sent, round },
    9 => Snapshot { index, term, membership, manifest, sent },
    10 => SnapshotReply { index, installed },
    11 => TimeoutNow,
    12 => TailQuery { nonce, last_index },
    13 => TailReply { nonce, last_index },
    14 => Promise { sent, duration },
    15 => Committed { index, term },
});

base::enum_codec!(VoteResponse, "a vote response", {
    0 => Rejected,
    1 => Granted,
    2 => GrantedIfUnanimous,
});

base::enum_codec!(AppendResult, "an append result", {
    0 => Matched(index),
    1 => Rejected { rejected, hint_index, hint_term },
});

/// An upper bound that no real index or term reaches. Messages that exceed it are invalid.
const POSITION_MAX: u64 = 1 << 60;

impl Message {
    /// True if the message's indexes and terms are safe for arithmetic and its entries are contiguous.
    /// Handlers check everything else.
    pub(crate) fn is_valid(&self) -> bool {
        let in_range = |index: Index, term: Term| index.0 < POSITION_MAX && term.0 < POSITION_MAX;
        self.term.0 < POSITION_MAX
            && match &self.body {
                Body::PreVote { last_index, last_term } | Body::Vote { last_index, last_term, .. } => {
                    in_range(*last_index, *last_term)
                }
                Body::Append { prev_index, prev_term, entries, .. } => {
                    in_range(*prev_index, *prev_term)
                        && are_contiguous(*prev_index, *prev_term, self.term, entries)
                }
                Body::AppendReply {
                    result: AppendResult::Rejected { rejected, hint_index, hint_term },
                    ..
                } => in_range(*rejected, Term(0)) && in_range(*hint_index, *hint_term),
                Body::Committed { index, term } => in_range(*index, *term),
                Body::Snapshot { index, term, membership, .. } => {
                    in_range(*index, *term) && *term <= self.term && crate::membership::is_valid(membership)
                }
                _ => true,
            }
    }
}

fn are_contiguous(prev_index: Index, prev_term: Term, newest: Term, entries: &[Entry]) -> bool {
    let (mut index, mut term) = (prev_index, prev_term);
    prev_term <= newest
        && entries.iter().all(|entry| {
            let follows = entry.index == index.next() && entry.term >= term && entry.term <= newest;
            (index, term) = (entry.index, entry.term);
            follows
        })
}

#[cfg(test)]
mod tests;
