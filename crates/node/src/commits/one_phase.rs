//! One-phase commit: where this node is the only member of all shards of a transaction, they share one log, and one write to it decides for all. Each
//! shard takes its part as a plain operation, without locks, undo or outcome; a bond in the log makes the entries count all or none.
//! (`docs/decisions/0022-one-phase-commit.md`.)
//!
//! What it must never do: give one shard its part unless all are sure to carry theirs out. Whatever could refuse one is asked before; where there
//! is a doubt, two phases settle it.

use crate::hub::Waiter;
use crate::node::{Copy, Node};
use crate::op::decode_op;
use base::GroupId;
use std::collections::BTreeMap;

/// What each shard has to do: an encoded transaction without conditions.
pub(super) type Parts = BTreeMap<GroupId, Vec<u8>>;

impl Node {
    /// Whether these parts are sure to be carried out if they are proposed now.
    pub(super) fn may_commit_in_one_phase(&mut self, parts: &Parts) -> bool {
        // Room is taken last, since it isn't given back; and what is evicted for it comes before the parts in the shards' logs.
        self.is_sure_of(parts)
            && (!self.hub.is_selective() || self.admit_parts(parts) && self.is_sure_of(parts))
    }

    fn is_sure_of(&self, parts: &Parts) -> bool {
        // While a database closes, its gate may stand in the log of one shard and not in that of another.
        !self.hub.disk.is_full()
            && !self.closings.any
            && parts.iter().all(|(group, part)| {
                let replica = self.replicas.get(group.0 as usize).and_then(Copy::as_live);
                replica.is_some_and(|replica| replica.is_sure_of(part))
            })
    }

    fn admit_parts(&mut self, parts: &Parts) -> bool {
        parts.iter().all(|(group, part)| {
            self.free_memory();
            let replica = self.replicas[group.0 as usize].live();
            let op = decode_op(&mut &part[..]).ok();
            replica.zip(op).is_some_and(|(replica, op)| replica.admit(&mut self.hub, &op).is_ok())
        })
    }

    /// Gives all parts to the disk as one write. The commit of this number hears of each.
    pub(super) fn commit_in_one_phase(&mut self, id: u64, parts: &Parts) {
        base::mark!("a_transaction_commits_in_one_phase");
        self.hub.counters.transactions.in_one_phase += 1;
        self.hub.disk_ops.push(storage::Op::Bond);
        for (group, part) in parts {
            let replica = self.replicas[group.0 as usize].live().expect("it was asked a moment ago");
            replica.write_at_once(&mut self.hub, Waiter::Commit(id), part);
        }
    }
}
