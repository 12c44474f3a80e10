//! Notable changes that the layers report. The front end takes them at every tick, for the node's history.

use crate::environment::Env;
use base::{GroupId, Term};
use catalog::balance::Decision;

/// A notable change on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeEvent {
    /// This node has won an election of a shard or the meta group.
    Elected(GroupId, Term),
    /// This node's replica of a group was replaced by another node's snapshot.
    SnapshotInstalled(GroupId),
    /// This node has split a shard that it leads.
    Split(GroupId),
    /// This node has decided on a split or a move, or has passed on an operator's request for such a change.
    Decided(Decision),
    /// Anti-entropy has merged a peer's ranges into this node's available databases.
    Repaired,
    /// A shard that this node leads has begun to recover a transaction.
    TransactionRecovery(GroupId),
}

impl Env {
    /// Reports a notable change.
    pub fn record_event(&mut self, event: NodeEvent) {
        self.events.push(event);
    }

    /// Logs and reports a split or a move, with its reason.
    pub fn record_decision(&mut self, decision: Decision) {
        self.log(crate::api::Level::Info, decision.to_string());
        if !matches!(decision, Decision::TakeOver | Decision::SpreadLeaders | Decision::RegroupLeaders) {
            self.record_event(NodeEvent::Decided(decision));
        }
    }

    /// The changes reported since the last call, oldest first.
    pub fn take_events(&mut self) -> Vec<NodeEvent> {
        std::mem::take(&mut self.events)
    }
}
