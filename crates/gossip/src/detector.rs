//! The failure detector. Its results are only hints; membership is decided elsewhere.
//!
//! The detector is SWIM (Das, Gupta and Motivala, 2002) with simpler dissemination. Each node probes its
//! successors on the ring of members, and sometimes a random member. If a probe goes unanswered, the node
//! requests indirect probes and then sends `Recheck` to all live members, which probe the suspect themselves.
//! No node is declared dead on another's report, so no refutation is needed, and a slow or isolated node
//! can't get a healthy one declared dead. All nodes probe when the alert arrives, so they reach the same
//! result at nearly the same time.
//!
//! A node suspects itself first (Lifeguard: Dadgar, Phillips and Currey, 2018). The normal timeout applies
//! only if other members have replied meanwhile, and time during which this node was stalled doesn't count.

use crate::config::Config;
use crate::gossip::{Effect, send};
use crate::message::Probe;
use alloc::vec::Vec;
use base::{Duration, NodeId, OrdMap, OrdSet, Outbox, Rng, Time};

/// The maximum number of dead members listed in a message.
const DOWN_LIST_MAX: usize = 256;
/// The maximum number of peers waiting for the result of one indirect probe.
const REQUESTERS_MAX: usize = 16;
/// The minimum interval between rechecks of a member caused by differing down lists.
const RECHECK_EVERY: Duration = Duration::from_secs(10);
/// The minimum interval between `Recheck` broadcasts. Alerts are batched in between.
const ALERT_EVERY: Duration = Duration::from_millis(250);

/// The liveness of all other members.
#[derive(Debug)]
pub(crate) struct FailureDetector {
    me: NodeId,
    rng: Rng,
    peers: OrdMap<NodeId, Peer>,
    probes: OrdMap<NodeId, PendingProbe>,
    /// The sequence number of the last probe.
    sequence: u64,
    /// Counts the periodic probes, to rotate through the targets.
    round: usize,
    probe_at: Time,
    dead_probe_at: Time,
    /// The dead member that was probed last.
    last_dead_probed: NodeId,
    /// The members to list in the next `Recheck`.
    alerts: OrdSet<NodeId>,
    alert_at: Time,
    /// Members that came back since the last `take_rejoined`.
    rejoined: Vec<NodeId>,
    /// Incremented whenever the set of live members changes.
    generation: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Peer {
    is_down: bool,
    /// Peers already know that this member's state has changed, so no alert is needed.
    is_reported: bool,
    /// The time of the last recheck prompted by a peer.
    rechecked_at: Option<Time>,
}

/// A probe that hasn't been acknowledged.
#[derive(Debug)]
struct PendingProbe {
    since: Time,
    /// The sequence number of the first ping.
    sequence: u64,
    retry_at: Time,
    tries: u32,
    /// A peer's report prompted this probe, so no further alert is needed.
    is_recheck: bool,
    /// Another member has acknowledged a later ping.
    others_replied: bool,
    /// The peers that requested an indirect probe.
    requesters: OrdSet<NodeId>,
}

impl FailureDetector {
    pub fn new(me: NodeId, rng: Rng) -> Self {
        Self {
            me,
            rng,
            peers: OrdMap::new(),
            probes: OrdMap::new(),
            sequence: 0,
            round: 0,
            probe_at: Time::ZERO,
            dead_probe_at: Time::ZERO,
            last_dead_probed: NodeId::NONE,
            alerts: OrdSet::new(),
            alert_at: Time::ZERO,
            rejoined: Vec::new(),
            generation: 0,
        }
    }

    /// Replaces the membership. New members start as alive.
    pub fn set(&mut self, config: &Config, now: Time, members: &[NodeId]) {
        let before = core::mem::take(&mut self.peers);
        for node in members.iter().filter(|node| **node != self.me) {
            self.peers.insert(*node, before.get(node).copied().unwrap_or_default());
        }
        self.probes.retain(|node, _| self.peers.contains_key(node));
        self.alerts.retain(|node| self.peers.contains_key(node));
        self.generation += 1;
        if before.is_empty() {
            // Jitter, so that nodes that start together don't probe in lockstep.
            let nanos = config.probe_every.as_nanos() as u64;
            self.probe_at = now + Duration::from_nanos(self.rng.below(nanos.max(1)));
            self.dead_probe_at = now + config.dead_probe_every;
        }
    }

    pub fn is_member(&self, node: NodeId) -> bool {
        self.peers.contains_key(&node)
    }

    /// True if there is no other member, alive or dead.
    pub fn is_alone(&self) -> bool {
        self.peers.is_empty()
    }

    pub fn is_alive(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|peer| !peer.is_down)
    }

    /// The other members that are considered alive, in order.
    pub fn alive(&self) -> impl Iterator<Item = NodeId> {
        self.peers.iter().filter(|(_, peer)| !peer.is_down).map(|(node, _)| *node)
    }

    /// Changes whenever the result of [`FailureDetector::alive`] may have changed.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// The members that came back since the last call.
    pub fn take_rejoined(&mut self) -> Vec<NodeId> {
        core::mem::take(&mut self.rejoined)
    }

    /// A random live peer.
    pub fn random_alive(&mut self) -> Option<NodeId> {
        let alive: Vec<NodeId> = self.alive().collect();
        self.rng.pick(&alive).copied()
    }

    /// Records a message from `from`. Any message proves that its sender is alive.
    pub fn record_contact(&mut self, from: NodeId, out: &mut Outbox<Effect>) {
        if let Some(probe) = self.probes.remove(&from) {
            for requester in probe.requesters {
                send(out, requester, Probe::IndirectAck { node: from });
            }
        }
        self.mark_alive(from, out);
    }

    fn mark_alive(&mut self, node: NodeId, out: &mut Outbox<Effect>) {
        let Some(peer) = self.peers.get_mut(&node).filter(|peer| peer.is_down) else { return };
        if !peer.is_reported {
            self.alerts.insert(node);
        }
        *peer = Peer::default();
        self.generation += 1;
        self.rejoined.push(node);
        out.push(Effect::Alive(node));
    }

    pub fn step(
        &mut self,
        config: &Config,
        now: Time,
        from: NodeId,
        message: Probe,
        out: &mut Outbox<Effect>,
    ) {
        match message {
            Probe::Ping { sequence, down } => {
                send(out, from, Probe::Ack { sequence, down: self.down() });
                self.compare_down_list(config, now, &down, out);
            }
            Probe::Ack { sequence, down } => {
                for probe in self.probes.values_mut().filter(|probe| probe.sequence <= sequence) {
                    probe.others_replied = true;
                }
                self.compare_down_list(config, now, &down, out);
            }
            Probe::PingReq { sequence, node } => {
                send(out, from, Probe::Ack { sequence, down: self.down() });
                if self.is_member(node) && node != from {
                    self.recheck(config, now, node, out);
                    if let Some(probe) = self.probes.get_mut(&node)
                        && probe.requesters.len() < REQUESTERS_MAX
                    {
                        probe.requesters.insert(from);
                    }
                }
            }
            // The node is alive, although this node may be unable to reach it directly.
            Probe::IndirectAck { node } => {
                self.probes.remove(&node);
                self.mark_alive(node, out);
            }
            Probe::Recheck { nodes } => {
                for node in nodes {
                    self.alerts.remove(&node);
                    self.recheck(config, now, node, out);
                }
            }
        }
    }

    /// Rechecks the members on which a peer's down list disagrees with this node.
    fn compare_down_list(&mut self, config: &Config, now: Time, theirs: &[NodeId], out: &mut Outbox<Effect>) {
        let differs = |node: &NodeId, peer: &Peer| {
            let is_named = theirs.contains(node);
            if peer.is_down { !is_named && theirs.len() < DOWN_LIST_MAX } else { is_named }
        };
        let may = |peer: &Peer| peer.rechecked_at.is_none_or(|at| now.since(at) >= RECHECK_EVERY);
        let disputed: Vec<NodeId> = self
            .peers
            .iter()
            .filter(|(node, peer)| differs(node, peer) && may(peer))
            .map(|(node, _)| *node)
            .collect();
        for node in disputed {
            self.recheck(config, now, node, out);
        }
    }

    /// Probes a member because a peer reported a change in its state.
    fn recheck(&mut self, config: &Config, now: Time, node: NodeId, out: &mut Outbox<Effect>) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        peer.rechecked_at = Some(now);
        if peer.is_down {
            peer.is_reported = true;
            self.ping(node, out);
        } else {
            self.start_probe(config, now, node, true, out);
        }
    }

    fn ping(&mut self, node: NodeId, out: &mut Outbox<Effect>) -> u64 {
        self.sequence += 1;
        send(out, node, Probe::Ping { sequence: self.sequence, down: self.down() });
        self.sequence
    }

    fn start_probe(
        &mut self,
        config: &Config,
        now: Time,
        node: NodeId,
        is_recheck: bool,
        out: &mut Outbox<Effect>,
    ) {
        if self.probes.contains_key(&node) || self.probes.len() >= config.probes_max {
            return;
        }
        let probe = PendingProbe {
            since: now,
            sequence: self.ping(node, out),
            retry_at: now + config.probe_timeout,
            tries: 1,
            is_recheck,
            others_replied: false,
            requesters: OrdSet::new(),
        };
        self.probes.insert(node, probe);
    }

    fn down(&self) -> Vec<NodeId> {
        let down = self.peers.iter().filter(|(_, peer)| peer.is_down).map(|(node, _)| *node);
        down.take(DOWN_LIST_MAX).collect()
    }

    pub fn deadline(&self) -> Option<Time> {
        if self.peers.is_empty() {
            return None;
        }
        let mut next = self.probe_at;
        if self.peers.values().any(|peer| peer.is_down) {
            next = next.min(self.dead_probe_at);
        }
        if !self.alerts.is_empty() {
            next = next.min(self.alert_at);
        }
        Some(self.probes.values().map(|probe| probe.retry_at).fold(next, Time::min))
    }

    pub fn flush(&mut self, config: &Config, now: Time, out: &mut Outbox<Effect>) {
        if self.deadline().is_none_or(|at| now < at) {
            return;
        }
        self.discount_own_stall(config, now);
        let due: Vec<NodeId> =
            self.probes.iter().filter(|(_, probe)| probe.retry_at <= now).map(|(node, _)| *node).collect();
        for node in due {
            self.retry_probe(config, now, node, out);
        }
        if self.probe_at <= now {
            self.probe_at = now + config.probe_every;
            self.probe_next(config, now, out);
        }
        if self.dead_probe_at <= now {
            self.dead_probe_at = now + config.dead_probe_every;
            self.probe_dead(config, out);
        }
        if !self.alerts.is_empty() && self.alert_at <= now {
            self.alert_at = now + ALERT_EVERY;
            let nodes: Vec<NodeId> = core::mem::take(&mut self.alerts).into_iter().collect();
            for node in self.alive() {
                send(out, node, Probe::Recheck { nodes: nodes.clone() });
            }
        }
    }

    /// Excludes the time during which this node was stalled from pending probes.
    fn discount_own_stall(&mut self, config: &Config, now: Time) {
        let late = now.since(self.probe_at);
        if late < config.probe_every {
            return;
        }
        for probe in self.probes.values_mut() {
            probe.since = probe.since + late;
            probe.others_replied = false;
        }
    }

    /// Rotates through the next members on the ring, so that every member is probed regularly, and one random
    /// member, so that no segment of the ring probes only itself.
    fn probe_next(&mut self, config: &Config, now: Time, out: &mut Outbox<Effect>) {
        const NEIGHBOURS: usize = 3;
        self.round += 1;
        let position = self.round % (NEIGHBOURS + 1);
        let node = if position == NEIGHBOURS {
            self.random_alive()
        } else {
            let ring = self.peers.range(self.me..).chain(self.peers.range(..self.me));
            let alive: Vec<NodeId> =
                ring.filter(|(_, peer)| !peer.is_down).map(|(node, _)| *node).take(NEIGHBOURS).collect();
            alive.get(position % alive.len().max(1)).copied()
        };
        if let Some(node) = node {
            self.start_probe(config, now, node, false, out);
        }
    }

    /// Pings some dead members, round-robin, to see whether they are back.
    fn probe_dead(&mut self, config: &Config, out: &mut Outbox<Effect>) {
        let down: Vec<NodeId> =
            self.peers.iter().filter(|(_, peer)| peer.is_down).map(|(node, _)| *node).collect();
        let next = down.partition_point(|node| *node <= self.last_dead_probed);
        for node in down.iter().cycle().skip(next).take(config.dead_probes.min(down.len())) {
            self.last_dead_probed = *node;
            self.ping(*node, out);
        }
    }

    /// Handles a probe timeout: retries, escalating to indirect probes and then an alert, or declares the
    /// member dead.
    fn retry_probe(&mut self, config: &Config, now: Time, node: NodeId, out: &mut Outbox<Effect>) {
        let others = self.peers.iter().any(|(other, peer)| *other != node && !peer.is_down);
        let Some(probe) = self.probes.get_mut(&node) else { return };
        let is_isolated = others && !probe.others_replied;
        let timeout = config.failure_timeout * if is_isolated { config.isolated_factor } else { 1 };
        if now.since(probe.since) >= timeout {
            self.mark_dead(node, out);
            return;
        }
        probe.tries += 1;
        probe.retry_at = now + config.probe_timeout;
        let (tries, is_recheck) = (probe.tries, probe.is_recheck);
        self.ping(node, out);
        if tries == 2 {
            let mut others: Vec<NodeId> = self.alive().filter(|other| *other != node).collect();
            for _ in 0..config.indirect_probes.min(others.len()) {
                let helper = others.swap_remove(self.rng.below(others.len() as u64) as usize);
                self.sequence += 1;
                send(out, helper, Probe::PingReq { sequence: self.sequence, node });
            }
        }
        if tries == 3 && !is_recheck {
            self.alerts.insert(node);
        }
    }

    fn mark_dead(&mut self, node: NodeId, out: &mut Outbox<Effect>) {
        self.probes.remove(&node);
        if let Some(peer) = self.peers.get_mut(&node) {
            *peer = Peer { is_down: true, ..Peer::default() };
            self.generation += 1;
            out.push(Effect::Dead(node));
        }
    }

    pub fn check(&self) {
        base::invariant!("a node isn't its own peer", !self.peers.contains_key(&self.me));
        base::invariant!(
            "pending probes are for live members",
            self.probes.keys().all(|node| self.is_alive(*node))
        );
    }
}
