//! The node heartbeat. Apart from Raft's own heartbeats, each node periodically tells all peers its wall
//! clock, version, health and leaderships. Some heartbeats also carry a ping, to measure the round-trip time.

use super::GROUPS_MAX;
use crate::groups::MultiRaft;
use crate::peers::distance::DistanceMeter;
use crate::replica::membership::majority;
use base::{Duration, GroupId, NodeId, Time};
use catalog::Feature;
use env::wire::{Heartbeat, Leadership, PeerMessage};
use env::{Env, Io};

/// The interval between two measurements of the round-trip times.
const PING_INTERVAL: Duration = Duration::from_millis(500);

/// When the next node heartbeat and the next ping are due.
#[derive(Debug, Default)]
pub(crate) struct Heartbeats {
    next_at: Time,
    next_ping: Time,
    /// Whether a tick is wanted before the next regular tick.
    wants_tick: bool,
}

impl Heartbeats {
    /// Makes the next heartbeat due at once.
    pub(crate) fn request(&mut self, env: &Env) {
        (self.wants_tick, self.next_at) = (true, env.now());
    }

    /// Sends a nearly due node heartbeat early, together with the meta group's heartbeats or their replies.
    /// The node heartbeat then stays in phase with them, and needs no packets of its own.
    pub(crate) fn align(&mut self, env: &Env) {
        if !env.peers().is_empty() && env.now() + env.config().heartbeat_interval / 3 >= self.next_at {
            self.request(env);
        }
    }
}

impl MultiRaft {
    /// Sends the node heartbeat if it is due, and returns whether it was due.
    pub fn tick_heartbeat(&mut self, io: &mut Io) -> bool {
        self.heartbeats.wants_tick = false;
        let is_due = io.env.now() >= self.heartbeats.next_at;
        if is_due {
            self.heartbeats.next_at = io.env.now() + io.env.config().heartbeat_interval;
            self.send_heartbeat(io);
            self.remove_unwanted_replicas(io);
        }
        is_due
    }

    /// Asks for an immediate tick with a heartbeat, because the peers must learn of a change.
    pub fn request_heartbeat(&mut self, env: &Env) {
        self.heartbeats.request(env);
    }

    /// At the meta group's leader, sends a nearly due node heartbeat together with the group's own
    /// heartbeats. Call this before a flush.
    #[inline]
    pub fn align_leader_heartbeat(&mut self, env: &Env) {
        if self.timers.is_due(GroupId::META, env.now()) && self.is_serving(GroupId::META) {
            self.heartbeats.align(env);
        }
    }

    /// Whether a tick is wanted before the next regular tick.
    pub fn wants_tick(&self) -> bool {
        self.heartbeats.wants_tick
    }

    fn send_heartbeat(&mut self, io: &mut Io) {
        // A node without peers has nobody to tell.
        let replicas = self.replicas.iter().take(if io.env.peers().is_empty() { 0 } else { usize::MAX });
        let leads = replicas.filter(|replica| replica.is_serving() && !replica.id().is_local());
        let majority = leads.clone().map(|it| majority(&it.raft)).min();
        let leads =
            leads.map(|replica| Leadership { group: replica.group, term: replica.raft.term() }).collect();
        let health = self.shared.memory.health_of(io.env, io.env.me());
        let disk_is_healthy =
            !health.disk_full && io.env.disk().is_responsive(io.env.now(), io.env.config().election_timeout);
        let can_lead = !io.env.awaits_upgrade()
            && !self.is_too_far_behind_to_lead(io.env)
            && !self.service().is_stopping()
            && !io.env.clock_skewed()
            && disk_is_healthy
            && !io.env.has_disk_fault();
        let version = io.env.offered_version();
        let (wall_ms, active_peers) = (io.env.wall().0, io.env.active_peers().collect());
        let removed = self.view.removed;
        let message =
            PeerMessage::Heartbeat(Heartbeat { wall_ms, version, can_lead, leads, removed, active_peers });
        io.env.send_to_all(&message);
        if !self.service().serves_clients(io.env, io.env.me()) {
            io.env.send_to_all(&PeerMessage::NotServing);
        }
        for node in self.removals.readmitted.keys() {
            if base::bug!(io.env.config().bugs.removal_notice_is_sent_once) {
                break;
            }
            io.env.send(*node, &PeerMessage::MemberRemoved);
        }
        let faults = io.env.faults_of(io.env.me()).to_vec();
        if !faults.is_empty() {
            io.env.send_to_all(&PeerMessage::Faults(faults));
        }
        if let Some(port) = io.env.config().sentinel_port {
            io.env.send_to_all(&PeerMessage::SentinelPort(port));
        }
        if let Some(majority) = majority.filter(|_| self.view.known) {
            io.env.send_to_all(&PeerMessage::Majority(majority));
        }
        if health.is_constrained() {
            io.env.send_to_all(&PeerMessage::Health(health));
        }
        if let Some(allowance) =
            self.shared.memory.allowance(io.env).filter(|_| io.env.supports(Feature::Grants))
        {
            io.env.send_to_all(&PeerMessage::Allowance(allowance));
        }
        if io.env.now() >= self.heartbeats.next_ping {
            self.heartbeats.next_ping = io.env.now() + PING_INTERVAL;
            io.env.send_to_all(&PeerMessage::Ping(io.env.now()));
            self.distance.tick(&mut self.replicas, &self.view, io.env);
        }
        self.tick_addresses(io);
        io.env.detect_partitions();
        self.clocks().check_skew(io.env);
    }

    pub(super) fn handle_heartbeat(&mut self, env: &mut Env, from: NodeId, heartbeat: Heartbeat) {
        let Heartbeat { wall_ms, version, can_lead, leads, removed, active_peers } = heartbeat;
        let (now, me) = (env.now(), env.me());
        if let Some(peer) = env.peers_mut().get_mut(&from) {
            peer.record_heartbeat(now, version, can_lead, removed, active_peers);
            peer.record_reception(now, me);
        }
        self.clocks().handle_sample(env, from, wall_ms);
        for lead in leads.iter().filter(|lead| lead.group.0 < GROUPS_MAX) {
            self.ensure_group(env, lead.group);
            if self.shared.leaders.record_leadership(env, from, lead) {
                self.dirty_forwarders.insert(lead.group);
            }
        }
    }
}

impl DistanceMeter {
    /// Records a round trip.
    pub(super) fn handle_pong(&mut self, env: &mut Env, from: NodeId, sent_at: Time) {
        let (rtt, usual_max) = (env.now().since(sent_at), env.silence_timeout());
        if sent_at <= env.now() {
            env.peers_mut().entry(from).and_modify(|peer| peer.record_rtt(rtt, usual_max));
            self.record_round_trip(env, from, rtt);
        }
    }
}
