//! The leader's side of follower reads. The leader treats a request for a point as a read, and so must
//! confirm its leadership. The follower's own acknowledgement or the lease does that at once. Otherwise the
//! grant waits for a round of heartbeats.

use super::Replica;
use crate::confirmations::HeldResult;
use crate::groups::MultiRaft;
use crate::shared::{Context, Shared};
use base::{Acknowledgement, GroupId, NodeId};
use env::wire::reads::{Grant, Point, ReadMessage, RequestId};
use env::{Env, Io};
use raft::Raft;

impl MultiRaft {
    /// Handles a follower's request for grants. All points are taken in one step and sent in one reply,
    /// except for the shards that need a round of heartbeats.
    pub fn handle_grant_request(
        &mut self,
        io: &mut Io,
        from: NodeId,
        id: RequestId,
        groups: &[(GroupId, Option<Acknowledgement>)],
    ) {
        let (cx, mut points) = (&mut self.shared.context(io), Vec::with_capacity(groups.len()));
        let is_unchecked = base::bug!(cx.env.config().bugs.reads.grants_unconfirmed);
        for &(group, acknowledgement) in groups {
            let replica = self.replicas.get_mut(group);
            let Some(replica) = replica.filter(|it| it.is_shard() && (it.is_serving() || is_unchecked))
            else {
                points.push((group, None));
                continue;
            };
            replica.requests += 1;
            let is_confirmed = is_unchecked || is_confirmed_by(&replica.raft, from, acknowledgement);
            match (!is_confirmed).then(|| cx.confirm(replica.group, &mut replica.raft)).flatten() {
                Some(round) => {
                    cx.shared.confirmations.hold(cx.env, group, round, HeldResult::Grant(from, id))
                }
                None => points.push((group, replica.take_point(cx, from))),
            }
        }
        if !points.is_empty() {
            cx.shared.send_grant(cx.env, from, id, points);
        }
    }
}

impl Shared {
    pub(crate) fn send_grant(
        &self,
        env: &mut Env,
        to: NodeId,
        id: RequestId,
        points: Vec<(GroupId, Option<Point>)>,
    ) {
        env.send(to, &ReadMessage::Grant(Grant { id, catalog: self.catalog_index, points }).into());
    }
}

impl Replica {
    /// Takes the point for a read whose leadership is confirmed. Returns `None` if the read would have to
    /// wait. The commit index is sent after the grant, so that `follower` reaches the point and doesn't pass
    /// it first.
    pub(crate) fn take_point(&mut self, cx: &mut Context, follower: NodeId) -> Option<Point> {
        // Only the leader knows the locks that are being handed over, so a follower couldn't respect them.
        if self.txns.participant.is_handing_over() {
            return None;
        }
        let time = self.shard_time(cx, || false)?;
        self.raft.announce_commit(follower);
        cx.shared.dirty.push(self.group);
        Some(Point {
            index: self.machine.applied(),
            term: self.applied_term,
            time,
            is_time_current: !self.clock.is_past_time_bound(&self.machine, cx.env),
            has_woken: self.wait_queue.has_woken(),
        })
    }
}

/// Whether the acknowledgement in a request of node `from` confirms the leader `raft` for that request.
pub(super) fn is_confirmed_by(raft: &Raft, from: NodeId, acknowledgement: Option<Acknowledgement>) -> bool {
    let is_confirmed = acknowledgement.is_some_and(|it| it.replica.node == from && raft.is_confirmed_by(it));
    if is_confirmed {
        base::mark!("request_confirms_its_leader");
    }
    is_confirmed
}
