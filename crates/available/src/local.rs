//! Access to the local group, which holds this node's replica of the available databases.

use base::codec::Encode;
use crdt::Store;
use env::Io;
use multiraft::MultiRaft;
use shard::StateMachine;
use shard::op::Op;
use shard::state_machine::crdt::{CrdtOp, CrdtState};

/// The local group's state machine, if its replica is active.
pub(crate) fn local_machine(raft: &MultiRaft) -> Option<&StateMachine> {
    Some(raft.replica(raft.view().local_group)?.machine())
}

/// The CRDT store of the local group.
pub(crate) fn local_store(raft: &MultiRaft) -> Option<&Store> {
    Some(local_machine(raft)?.crdt_parts()?.0)
}

/// The CRDT state of the local group.
pub(crate) fn local_crdt(raft: &MultiRaft) -> Option<&CrdtState> {
    local_machine(raft)?.available()
}

/// Proposes a CRDT operation to the local group, unless the disk is full. The operation must bypass the
/// forwarder: it has no place in a session, so every later forwarded write would be out of order.
pub(crate) fn try_propose_crdt_op(io: &mut Io, raft: &mut MultiRaft, op: &CrdtOp) {
    if !io.env.disk().is_full() {
        propose_crdt_op(io, raft, op);
    }
}

/// Proposes a CRDT operation that must not be skipped, even if the disk is full.
pub(crate) fn propose_crdt_op(io: &mut Io, raft: &mut MultiRaft, op: &CrdtOp) {
    raft.local_group().write(io, &Op::Crdt(&op.to_bytes()));
}
