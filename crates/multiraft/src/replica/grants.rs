//! The leader's side of reads at followers. It treats a request for a point as a read: it answers under its
//! lease, or after a ReadIndex round.

use super::Replica;
use super::read::Read;
use crate::groups::{MultiRaft, ReplicaState};
use crate::shared::{Context, Shared};
use base::{GroupId, NodeId};
use bytes::Bytes;
use env::request::Waiter;
use env::wire::reads::{Grant, Point, ReadMessage, RequestId};
use env::{Env, Io};
use raft::LeaseReadError;

impl MultiRaft {
    /// Answers in one step, except for the shards that need a ReadIndex round.
    pub fn handle_grant_request(&mut self, io: &mut Io, from: NodeId, id: RequestId, groups: &[GroupId]) {
        let (cx, mut points) = (&mut self.shared.context(io), Vec::with_capacity(groups.len()));
        let is_unchecked = base::bug!(cx.env.config().bugs.reads.grants_unconfirmed);
        for &group in groups {
            let replica = self.replicas.get_mut(group.0 as usize).and_then(ReplicaState::active_mut);
            let Some(replica) = replica.filter(|it| it.is_shard() && (it.is_serving() || is_unchecked))
            else {
                points.push((group, None));
                continue;
            };
            replica.requests += 1;
            match replica.raft.lease_read(cx.env.now()) {
                Err(LeaseReadError::NeedsReadIndex) if !is_unchecked => {
                    let waiter = Waiter::Grant(from, id);
                    replica.confirm_read(cx, Read { waiter, query: Bytes::new(), deferrals_left: 0 });
                }
                Err(_) if !is_unchecked => points.push((group, None)),
                _ => points.push((group, replica.take_point(cx, from))),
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
    /// The point of a read whose leadership is confirmed, unless that would have to wait. The commit index
    /// follows the grant, so that `follower` reaches the point and doesn't pass it first.
    pub(super) fn take_point(&mut self, cx: &mut Context, follower: NodeId) -> Option<Point> {
        // The locks that are being handed over are known only here.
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
            is_time_current: !self.is_past_time_bound(cx.env),
            has_woken: self.wait_queue.has_woken(),
        })
    }
}
