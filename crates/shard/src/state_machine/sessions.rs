//! Deduplication of forwarded writes, by one session per gateway.
//!
//! A gateway numbers its writes to a group. A retry gets the cached reply and isn't executed again, and a
//! write after a gap waits for a resend, so writes take effect at most once and in order.

use super::{ApplyResult, StateMachine};
use crate::op::RequestId;
use base::OrdMap;
use bytes::Bytes;
use std::collections::VecDeque;

/// The deduplication state of one gateway's current incarnation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Session {
    pub(super) incarnation: u64,
    pub(super) last: u64,
    /// Cached replies, from the gateway's ack watermark on.
    pub(super) replies: VecDeque<(u64, Bytes)>,
}

/// The verdict of deduplication: execute the operation, or skip it and report this result.
pub(super) enum Admission {
    Run,
    Skip(ApplyResult<'static>),
}

/// Whether a request must wait for an earlier request that is neither applied nor abandoned by its gateway.
fn follows_gap(last: u64, from: RequestId) -> bool {
    from.sequence > last.max(from.watermark.saturating_sub(1)) + 1
}

impl StateMachine {
    /// Checks a request id against its session, and drops the replies that the gateway has acknowledged.
    pub(super) fn deduplicate(&mut self, request_id: Option<RequestId>) -> Admission {
        let Some(from) = request_id else { return Admission::Run };
        if base::bug!(self.bugs.forward_runs_twice) {
            return Admission::Run;
        }
        let session = self.sessions.entry(from.session.node).or_default();
        if from.session.incarnation < session.incarnation {
            base::mark!("request_of_earlier_incarnation");
            return Admission::Skip(ApplyResult::Stale);
        }
        if from.session.incarnation > session.incarnation {
            *session = Session { incarnation: from.session.incarnation, ..Session::default() };
        }
        while session.replies.front().is_some_and(|(sequence, _)| *sequence < from.watermark) {
            session.replies.pop_front();
        }
        if from.sequence <= session.last {
            base::mark!("duplicate_request");
            let cached = session.replies.iter().find(|(sequence, _)| *sequence == from.sequence);
            return Admission::Skip(ApplyResult::Duplicate(cached.map(|(_, reply)| reply.clone())));
        }
        if follows_gap(session.last, from) {
            base::mark!("request_after_a_gap");
            return Admission::Skip(ApplyResult::OutOfOrder);
        }
        Admission::Run
    }

    /// Whether `deduplicate` is certain to let each of these requests run, if they are applied next.
    pub(super) fn admits_all(&self, mut requests: impl Iterator<Item = RequestId>) -> bool {
        let mut newest = OrdMap::new();
        requests.all(|from| {
            let (node, incarnation) = (from.session.node, from.session.incarnation);
            let applied = self.sessions.get(&node).map(|it| (it.incarnation, it.last));
            let before = newest.insert(node, (incarnation, from.sequence)).or(applied);
            before.is_some_and(|(known, last)| {
                known == incarnation && from.sequence > last && !follows_gap(last, from)
            })
        })
    }

    /// Rejects an operation, and caches the error so that a retry is rejected too.
    pub(super) fn reject(&mut self, request_id: Option<RequestId>, error: &[u8]) {
        self.reply.clear();
        self.reply.extend_from_slice(error);
        if let Some(from) = request_id {
            self.cache_reply(from);
        }
    }

    /// Caches `self.reply` as the reply to a forwarded write, for any retry of that write.
    pub(super) fn cache_reply(&mut self, from: RequestId) {
        let session = self.sessions.entry(from.session.node).or_default();
        session.last = session.last.max(from.sequence);
        session.replies.push_back((from.sequence, Bytes::copy_from_slice(&self.reply)));
    }

    /// The sequence of the session's last applied write.
    pub fn last_sequence(&self, session: base::SessionId) -> u64 {
        self.sessions
            .get(&session.node)
            .filter(|known| known.incarnation == session.incarnation)
            .map_or(0, |known| known.last)
    }

    /// The cached reply to a session's write, until the gateway acknowledges it.
    pub fn reply_of(&self, session: base::SessionId, sequence: u64) -> Option<Bytes> {
        let known =
            self.sessions.get(&session.node).filter(|known| known.incarnation == session.incarnation)?;
        known.replies.iter().find(|(cached, _)| *cached == sequence).map(|(_, reply)| reply.clone())
    }
}
