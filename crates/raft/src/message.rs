//! Raft messages, with their encoding and validation.

use alloc::vec::Vec;
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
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

    const fn tag(&self) -> u8 {
        match self {
            Body::PreVote { .. } => 1,
            Body::PreVoteReply { .. } => 2,
            Body::Vote { .. } => 3,
            Body::VoteReply { .. } => 4,
            Body::Append { .. } => 5,
            Body::AppendReply { .. } => 6,
            Body::Heartbeat { .. } => 7,
            Body::HeartbeatReply { .. } => 8,
            Body::Snapshot { .. } => 9,
            Body::SnapshotReply { .. } => 10,
            Body::TimeoutNow => 11,
            Body::TailQuery { .. } => 12,
            Body::TailReply { .. } => 13,
            Body::Promise { .. } => 14,
            Body::Committed { .. } => 15,
        }
    }
}

base::codec!(Message { from, to, term, body });

impl Encode for Body {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u8(self.tag());
        match self {
            Body::PreVote { last_index, last_term } => {
                to.u64(last_index.0);
                to.u64(last_term.0);
            }
            Body::Vote { last_index, last_term, transfer } => {
                to.u64(last_index.0);
                to.u64(last_term.0);
                to.bool(*transfer);
            }
            Body::PreVoteReply { response } | Body::VoteReply { response } => response.encode(to),
            Body::Append { prev_index, prev_term, commit, entries, sent } => {
                to.u64(prev_index.0);
                to.u64(prev_term.0);
                to.u64(commit.0);
                to.list(entries.iter());
                to.u64(sent.as_nanos());
            }
            Body::AppendReply { result, sent } => {
                result.encode(to);
                to.u64(sent.as_nanos());
            }
            Body::Heartbeat { commit, sent, round } => {
                to.u64(commit.0);
                to.u64(sent.as_nanos());
                to.u64(*round);
            }
            Body::HeartbeatReply { sent, round } => {
                to.u64(sent.as_nanos());
                to.u64(*round);
            }
            Body::Snapshot { index, term, membership, manifest, sent } => {
                to.u64(index.0);
                to.u64(term.0);
                membership.encode(to);
                to.bytes(manifest);
                to.u64(sent.as_nanos());
            }
            Body::SnapshotReply { index, installed } => {
                to.u64(index.0);
                to.bool(*installed);
            }
            Body::Committed { index, term } => {
                to.u64(index.0);
                to.u64(term.0);
            }
            Body::TimeoutNow => {}
            Body::Promise { sent, duration } => {
                to.u64(sent.as_nanos());
                to.u64(duration.as_nanos() as u64);
            }
            Body::TailQuery { nonce, last_index } | Body::TailReply { nonce, last_index } => {
                to.u64(*nonce);
                to.u64(last_index.0);
            }
        }
    }
}

impl Decode for Body {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(match from.u8()? {
            1 => Body::PreVote { last_index: index(from)?, last_term: term(from)? },
            2 => Body::PreVoteReply { response: VoteResponse::decode(from)? },
            3 => Body::Vote { last_index: index(from)?, last_term: term(from)?, transfer: from.bool()? },
            4 => Body::VoteReply { response: VoteResponse::decode(from)? },
            5 => Body::Append {
                prev_index: index(from)?,
                prev_term: term(from)?,
                commit: index(from)?,
                entries: from.list()?,
                sent: time(from)?,
            },
            6 => Body::AppendReply { result: AppendResult::decode(from)?, sent: time(from)? },
            7 => Body::Heartbeat { commit: index(from)?, sent: time(from)?, round: from.u64()? },
            8 => Body::HeartbeatReply { sent: time(from)?, round: from.u64()? },
            9 => Body::Snapshot {
                index: index(from)?,
                term: term(from)?,
                membership: Membership::decode(from)?,
                manifest: from.bytes()?,
                sent: time(from)?,
            },
            10 => Body::SnapshotReply { index: index(from)?, installed: from.bool()? },
            11 => Body::TimeoutNow,
            12 => Body::TailQuery { nonce: from.u64()?, last_index: index(from)? },
            13 => Body::TailReply { nonce: from.u64()?, last_index: index(from)? },
            14 => Body::Promise { sent: time(from)?, duration: Duration::from_nanos(from.u64()?) },
            15 => Body::Committed { index: index(from)?, term: term(from)? },
            _ => return Err(DecodeError::Invalid("a Raft message")),
        })
    }
}

impl Encode for VoteResponse {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u8(match self {
            VoteResponse::Rejected => 0,
            VoteResponse::Granted => 1,
            VoteResponse::GrantedIfUnanimous => 2,
        });
    }
}

impl Decode for VoteResponse {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        match from.u8()? {
            0 => Ok(VoteResponse::Rejected),
            1 => Ok(VoteResponse::Granted),
            2 => Ok(VoteResponse::GrantedIfUnanimous),
            _ => Err(DecodeError::Invalid("a vote response")),
        }
    }
}

impl Encode for AppendResult {
    fn encode(&self, to: &mut Encoder<'_>) {
        match self {
            AppendResult::Matched(matched) => {
                to.u8(0);
                to.u64(matched.0);
            }
            AppendResult::Rejected { rejected, hint_index, hint_term } => {
                to.u8(1);
                to.u64(rejected.0);
                to.u64(hint_index.0);
                to.u64(hint_term.0);
            }
        }
    }
}

impl Decode for AppendResult {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        match from.u8()? {
            0 => Ok(AppendResult::Matched(index(from)?)),
            1 => Ok(AppendResult::Rejected {
                rejected: index(from)?,
                hint_index: index(from)?,
                hint_term: term(from)?,
            }),
            _ => Err(DecodeError::Invalid("an append result")),
        }
    }
}

fn index(from: &mut Decoder) -> Result<Index, DecodeError> {
    from.u64().map(Index)
}

fn term(from: &mut Decoder) -> Result<Term, DecodeError> {
    from.u64().map(Term)
}

fn time(from: &mut Decoder) -> Result<Time, DecodeError> {
    from.u64().map(Time::from_nanos)
}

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
