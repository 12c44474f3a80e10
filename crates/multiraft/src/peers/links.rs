//! Link state: what the groups do when a link comes up, breaks or falls silent.

use crate::groups::{MultiRaft, Replicas};
use base::NodeId;
use env::api::Effect;
use env::peer::Peer;
use env::{Env, Io};
use raft::Input as RaftInput;

impl MultiRaft {
    /// Handles a new link to `node`. The requests that waited for the link can now be sent.
    pub fn handle_peer_up(&mut self, env: &mut Env, node: NodeId) {
        let now = env.now();
        env.peers_mut().entry(node).or_insert_with(|| Peer::new(now)).connect(now);
        self.dirty_forwarders.extend(self.replicas.groups());
    }

    /// Handles a broken link to `node`. Messages in flight may be lost.
    pub fn handle_peer_down(&mut self, io: &mut Io, node: NodeId) {
        let now = io.env.now();
        if let Some(peer) = io.env.peers_mut().get_mut(&node) {
            peer.disconnect(now);
        }
        for forwarder in &mut self.forwarders {
            forwarder.handle_link_down(node);
        }
        for replica in self.replicas.iter_mut() {
            replica.wakeups().release_node(&mut self.shared.context(io), node);
            if let Some(peer) = replica.raft.membership().on_node(node)
                && replica.raft.is_leader()
            {
                replica.step(&mut self.shared.context(io), RaftInput::Unreachable { peer });
            }
        }
        self.hint_node_lost(io.env, node);
        self.handle_link_drained(io, node);
    }

    /// Resumes the large reads for `node`, because no replies wait for its link any more.
    pub fn handle_link_drained(&mut self, io: &mut Io, node: NodeId) {
        io.env.record_link_drained(node);
        self.shared.values.start_queued_reads(io.env);
        // The shards take turns to go first, since a single shard may fill the link again.
        let waiting =
            self.replicas.iter().filter(|it| it.sessions.has_queued_requests(node)).map(|it| it.group);
        let mut groups = Vec::from_iter(waiting);
        let first =
            groups.partition_point(|group| Some(*group) <= self.shared.last_resumed.get(&node).copied());
        groups.rotate_left(first);
        for group in groups {
            if !io.env.is_link_full(node) {
                self.shared.last_resumed.insert(node, group);
            }
            if let Some(replica) = self.replicas.get_mut(group) {
                replica.resume_sessions(&mut self.shared.context(io));
            }
        }
    }

    /// Lets the groups that `node` leads start an election sooner, because the link or the failure detector
    /// suggests that `node` is down. This is only a hint.
    pub fn hint_node_lost(&mut self, env: &Env, node: NodeId) {
        for replica in self.replicas.iter_mut() {
            if replica.raft.leader().is_some_and(|leader| leader.node == node) {
                replica.raft.hint_leader_lost(env.now());
                self.shared.dirty.push(replica.group);
            }
        }
    }

    /// Requests a second link beside a link that has been silent for two heartbeats. Breaks a link only when
    /// it has been silent for so long that requests give up too. A peer that applies a large command on a
    /// busy machine is silent for a while, and breaking its link would lose the messages in flight.
    pub(crate) fn replace_silent_links(&mut self, io: &mut Io) {
        let silence = io.env.config().link_timeout.unwrap_or(io.env.silence_timeout());
        let now = io.env.now();
        let suspect_after = io.env.config().heartbeat_interval * 2;
        let (mut suspect, mut silent) = (Vec::new(), Vec::new());
        for (node, peer) in io.env.peers_mut() {
            if peer.poll_second_link(now, suspect_after) {
                suspect.push(*node);
            }
            if peer.poll_link_timeout(now, silence) {
                silent.push(*node);
            }
        }
        // DEBUG DROP cuts one direction only, and a broken link would lose messages in both.
        for nodes in [&mut suspect, &mut silent] {
            nodes.retain(|node| !io.env.dropped_peers().contains(node));
        }
        for node in suspect {
            io.env.emit(Effect::SecondLink { node });
        }
        for node in silent {
            self.handle_peer_down(io, node);
            io.env.emit(Effect::Reconnect { node });
        }
    }
}

impl Replicas {
    /// Records that bytes came from a peer. `is_partial` means that they were only a keepalive or a part of a
    /// long frame. Returns false for an unknown peer.
    pub fn record_peer_activity(&mut self, env: &mut Env, from: NodeId, is_partial: bool) -> bool {
        let (now, interval) = (env.now(), env.config().heartbeat_interval);
        let Some(peer) = env.peers_mut().get_mut(&from) else { return false };
        peer.record_activity(now, is_partial);
        // Partial activity counts for a leader only while its node heartbeats are overdue. If they get
        // through, each group's own heartbeats must too. A follower's activity always counts: its heartbeats
        // show nothing about the other direction, in which the leader's messages may be waiting.
        let is_overdue = now.since(peer.heartbeat_at()) > interval * 3 / 2;
        if is_partial {
            for replica in self.iter_mut() {
                if is_overdue && replica.raft.leader().is_some_and(|leader| leader.node == from) {
                    replica.raft.hint_leader_alive(now);
                }
                replica.raft.hint_follower_alive(now, from);
            }
        }
        true
    }
}
