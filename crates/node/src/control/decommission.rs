//! Decommissioning. A removed node keeps serving until its replicas have left their groups and a peer has its
//! available data, and then drains. A node that was offline when it was removed learns of the removal from
//! the first member that it connects to. That member takes the node's available data, and the node then exits
//! with an error.

use crate::Node;
use base::{Duration, NodeId};
use env::api::{Fatal, Level};
use env::peer::Peer;
use multiraft::groups::ReplicaState;

/// A removed node that has had no contact with a member for this long is no longer needed.
const ISOLATION_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a removed node reports the handover of its available databases before it exits. Otherwise `sihai
/// node remove` couldn't tell that exit from a crash.
const HANDOVER_REPORT_TIME: Duration = Duration::from_secs(1);

impl Node {
    /// If this node was removed, exits once its last replica has left and a peer has all its available data.
    pub(crate) fn tick_decommission(&mut self) {
        self.raft.refresh_members(&mut self.env);
        if base::bug!(self.env.config().bugs.removal_skips_handover) && self.raft.view().removed {
            return self.env.fatal(Fatal::Removed);
        }
        if self.raft.catalog().is_none() {
            // The node was removed before it received any replica.
            if self.raft.view().removed && self.raft.replicas().states().iter().all(ReplicaState::is_lost) {
                self.env.fatal(Fatal::Removed);
            }
            return;
        }
        let groups = (0..).map(base::GroupId).zip(self.raft.replicas().states());
        let mut shards =
            groups.filter(|(group, _)| !group.is_meta() && *group != self.raft.view().local_group);
        let is_handed_over =
            self.raft.view().removed && self.available.is_handoff_complete(&self.env, &self.raft);
        let is_done = is_handed_over && shards.all(|(_, replica)| matches!(replica, ReplicaState::Absent));
        // Any member that needs this node's replicas keeps a link to this node and sends on the link. Other
        // removed nodes don't count, or they would keep each other alive.
        let is_needed_by = |(node, peer): (&NodeId, &Peer)| {
            !peer.is_removed()
                && self.env.now().since(peer.last_received()) <= ISOLATION_TIMEOUT
                && !(is_handed_over && self.raft.removals().is_rejected_by(*node))
        };
        // A member that has rejected this node may accept the node's next connection.
        let noticed_at = self.raft.removals().noticed_at();
        let awaits_readmission = !self.raft.view().gossip_members.is_empty()
            && noticed_at.is_some_and(|at| self.env.now().since(at) < ISOLATION_TIMEOUT);
        let is_alone = || !awaits_readmission && !self.env.peers().iter().any(is_needed_by);
        if self.raft.service().is_stopping() {
            return;
        }
        if is_done && self.was_member {
            let since = *self.handed_over_at.get_or_insert(self.env.now());
            if !self.raft.view().gossip_members.is_empty()
                && self.env.now().since(since) < HANDOVER_REPORT_TIME
            {
                return;
            }
            self.env
                .log(Level::Info, "this node was removed from its cluster, and has handed everything over");
            self.raft.stop(&self.env);
        } else if is_done || (self.raft.view().removed && is_alone()) {
            // A member sends a removal notice only to a node whose replicas no group needs.
            let is_unneeded = is_done || is_handed_over && self.raft.removals().noticed_at().is_some();
            self.env.fatal(if is_unneeded { Fatal::Removed } else { Fatal::RemovedWithData });
        }
    }
}
