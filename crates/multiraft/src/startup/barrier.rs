//! The catalog read barrier at startup. A restarted node's stored catalog may be stale. So the node asks the
//! meta group's leader for its applied index, and waits until its own view has reached that index.

use crate::groups::MultiRaft;
use base::{GroupId, Index};
use env::Io;
use env::request::{Outcome, Waiter};
use shard::op::Op;

/// The progress of the barrier.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum StartupBarrier {
    #[default]
    NotStarted,
    /// Asking the meta group's leader for its index.
    Querying,
    /// Passed once the catalog view has reached this index.
    At(Index),
}

impl MultiRaft {
    /// True once this node has caught up with the catalog as of its startup. The first call starts the
    /// barrier.
    pub fn is_catalog_synced(&mut self, io: &mut Io) -> bool {
        match self.startup_barrier {
            // No leader answers a removed node.
            _ if self.removals.noticed_at().is_some() => true,
            StartupBarrier::NotStarted => {
                self.startup_barrier = StartupBarrier::Querying;
                self.read_op(io, GroupId::META, Waiter::StartupBarrier, &Op::Catalog(b""));
                false
            }
            StartupBarrier::Querying => false,
            StartupBarrier::At(index) => index <= self.view.as_of,
        }
    }

    /// Like [`Self::is_catalog_synced`], but true only if a leader has really answered. A barrier that has
    /// passed without an answer is repeated once there is a leader.
    pub(crate) fn is_catalog_confirmed(&mut self, io: &mut Io) -> bool {
        if matches!(self.startup_barrier, StartupBarrier::At(Index::ZERO))
            && self.leader_of(io.env, GroupId::META).is_some()
        {
            self.startup_barrier = StartupBarrier::NotStarted;
        }
        self.is_catalog_synced(io) && matches!(self.startup_barrier, StartupBarrier::At(Index(1..)))
    }
}

impl StartupBarrier {
    /// Handles the leader's index. If no leader answers, the barrier passes anyway.
    pub(crate) fn handle_index(&mut self, outcome: Outcome) {
        let index = match outcome {
            Outcome::Done(reply) => reply[..].try_into().map_or(0, u64::from_le_bytes),
            _ => 0,
        };
        *self = Self::At(Index(index));
    }
}
