//! Requests grants, hands them to the followers, and gives up on grants that take too long.

use super::queue::{BatchState, SentRequest};
use super::{Followers, round_trip};
use crate::groups::{MultiRaft, Replicas};
use base::{Acknowledgement, Duration, GroupId, NodeId, OrdMap, Time};
use catalog::Feature;
use env::Io;
use env::wire::reads::{Grant, ReadMessage, RequestId};
use std::collections::VecDeque;

/// Once this many requests to a node are in flight, further requests are sent `REQUEST_INTERVAL` apart.
/// Waiting for an answer instead would cost reads on a long link a second round trip.
const BURST_MAX: usize = 4;
const REQUEST_INTERVAL: Duration = Duration::from_millis(1);

/// A follower counts as lagging if it hasn't reached a point this long after the grant arrived.
const CATCH_UP_TIME: Duration = Duration::from_millis(5);

/// A node's requests for grants.
#[derive(Debug, Default)]
pub(super) struct Requests {
    next_number: u64,
    /// The groups with an open batch.
    unsent: Vec<GroupId>,
    /// The numbers and times of the last unanswered requests to each node.
    in_flight: OrdMap<NodeId, VecDeque<(u64, Time)>>,
    send_at: Option<Time>,
    expire_at: Option<Time>,
}

impl Requests {
    pub(super) fn add(&mut self, group: GroupId) {
        self.unsent.push(group);
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.send_at.into_iter().chain(self.expire_at).min()
    }

    /// Allocates the number of a new request to `leader`. Returns `None` if the request must wait.
    fn begin(&mut self, leader: NodeId, now: Time) -> Option<u64> {
        let sent = self.in_flight.entry(leader).or_default();
        if let Some(due) = sent.get(BURST_MAX - 1).map(|(_, last)| *last + REQUEST_INTERVAL) {
            if now < due {
                set_earlier(&mut self.send_at, due);
                return None;
            }
            sent.pop_front();
        }
        sent.push_back((self.next_number, now));
        self.next_number += 1;
        Some(self.next_number - 1)
    }
}

impl MultiRaft {
    /// The number of the next request for a grant. That grant will cover every reply that this node has
    /// given.
    #[inline]
    pub fn next_grant_request(&self) -> u64 {
        self.shared.follower_reads.requests.next_number
    }
}

impl Replicas {
    /// The local follower's statement that it still follows its leader, for a request that is sent now.
    pub fn acknowledgement(&self, group: GroupId) -> Option<Acknowledgement> {
        self.get(group)?.raft.acknowledgement()
    }
}

impl Followers<'_> {
    /// Sends one request to each node that leads a shard with new reads.
    pub(super) fn flush_grant_requests(&mut self, io: &mut Io) {
        let (now, requests) = (io.env.now(), &mut self.shared.follower_reads.requests);
        let (unsent, has_late) =
            (std::mem::take(&mut requests.unsent), requests.expire_at.is_some_and(|at| at <= now));
        requests.send_at = None;
        let mut by_leader = OrdMap::<NodeId, Vec<GroupId>>::new();
        for group in unsent {
            if let Some(leader) =
                self.shared.leaders.leader_of(self.replicas, io.env, group).filter(|it| *it != io.env.me())
            {
                by_leader.entry(leader).or_default().push(group);
            } else if let Some(replica) = self.replicas.get_mut(group) {
                replica.follower().forward_all_reads(&mut self.shared.context(io));
            }
        }
        for (leader, groups) in by_leader {
            let Some(number) = self.shared.follower_reads.requests.begin(leader, now) else {
                self.shared.follower_reads.requests.unsent.extend(groups);
                continue;
            };
            let request = SentRequest { number, leader, sent_at: now, epoch: self.view.swaps.epoch() };
            for &group in &groups {
                if let Some(replica) = self.replicas.get_mut(group) {
                    replica.read_queue.close_batch(&mut self.shared.context(io), request);
                }
            }
            let id = RequestId { incarnation: io.env.session().incarnation, number };
            let message = match io.env.supports(Feature::ClocklessReads) {
                true => {
                    let groups =
                        groups.into_iter().map(|group| (group, self.replicas.acknowledgement(group)));
                    ReadMessage::AcknowledgingRequest(id, groups.collect())
                }
                false => ReadMessage::GrantRequest(id, groups),
            };
            io.env.send(leader, &message.into());
        }
        if has_late {
            self.expire_batches(io);
        }
    }

    /// Handles a leader's grant. The grant also serves the reads of earlier requests, whose grants may be
    /// lost.
    pub fn handle_grant(&mut self, io: &mut Io, from: NodeId, Grant { id, catalog, points }: Grant) {
        let (now, bugs) = (io.env.now(), io.env.config().bugs.reads);
        let is_own = id.incarnation == io.env.session().incarnation || base::bug!(bugs.ignores_incarnation);
        if !is_own {
            return;
        }
        if let Some(sent) = self.shared.follower_reads.requests.in_flight.get_mut(&from) {
            sent.retain(|(number, _)| *number > id.number);
        }
        let mut parts = OrdMap::new();
        for &(group, point) in &points {
            if let Some(replica) = self.replicas.get_mut(group) {
                replica.read_queue.record_grant(&mut self.shared.context(io), id.number, point, &mut parts);
            }
        }
        self.shared.follower_reads.cuts.check_grant(io.env, parts, self.view.as_of >= catalog);
        for (group, _) in points {
            if let Some(replica) = self.replicas.get_mut(group) {
                replica.follower().serve_granted_reads(&mut self.shared.context(io));
                if matches!(replica.read_queue.first_state(), Some(BatchState::Granted(_))) {
                    set_earlier(&mut self.shared.follower_reads.requests.expire_at, now + CATCH_UP_TIME);
                }
            }
        }
    }

    /// Forwards the reads whose grant seems lost, or whose follower lags.
    pub(super) fn expire_batches(&mut self, io: &mut Io) {
        let (now, mut expire_at) = (io.env.now(), None);
        for group in self.shared.follower_reads.busy.clone() {
            let leader = self.shared.leaders.leader_of(self.replicas, io.env, group);
            let Some(replica) = self.replicas.get_mut(group) else { continue };
            match replica.read_queue.first_state() {
                Some(BatchState::Requested(request)) => {
                    let config = io.env.config();
                    let timeout = config.election_timeout + round_trip(io.env, request.leader) * 2;
                    let is_late = now.since(request.sent_at) >= timeout.min(config.request_timeout / 2);
                    if is_late || leader != Some(request.leader) {
                        base::mark!("grant_given_up");
                        replica.follower().forward_all_reads(&mut self.shared.context(io));
                    }
                }
                // Wait if the group is dirty, because the entries that have arrived are applied in this
                // flush.
                Some(BatchState::Granted(grant))
                    if now < grant.arrived_at + CATCH_UP_TIME || self.shared.dirty.contains(&group) =>
                {
                    set_earlier(&mut expire_at, grant.arrived_at + CATCH_UP_TIME)
                }
                Some(BatchState::Granted(grant)) => {
                    base::mark!("follower_lags_behind_its_grant");
                    replica.read_queue.record_lag(grant.point.index, now);
                    replica.follower().forward_all_reads(&mut self.shared.context(io));
                }
                _ => {}
            }
        }
        self.shared.follower_reads.requests.expire_at = expire_at;
    }
}

fn set_earlier(deadline: &mut Option<Time>, to: Time) {
    *deadline = Some(deadline.map_or(to, |at| at.min(to)));
}
