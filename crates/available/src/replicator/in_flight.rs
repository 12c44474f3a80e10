//! Flow control under a memory cap. A node may write faster than its peers merge, and the deltas would then
//! pile up on its links and in the peers' queues. So the node counts the deltas that a connected peer still
//! lacks, and its gateway makes further writes wait while there are too many.
//!
//! Available databases must not depend on any peer, so a delta counts only for a limited time.

use super::Replicator;
use base::{Dots, Duration, Time};
use env::Env;
use gossip::Input;
use multiraft::MultiRaft;
use std::collections::VecDeque;

/// A delta stops counting as in flight after this time, even if a peer still lacks the delta.
const COUNTED_FOR: Duration = Duration::from_secs(2);

/// The interval at which the peers' version vectors are queried while half of the limit is in flight.
const QUERY_INTERVAL: Duration = Duration::from_millis(20);

/// The lowest limit of the bytes in flight, however small the memory cap is.
const BYTES_MIN: u64 = 1 << 20;

/// This node's deltas that some connected peer isn't known to have.
#[derive(Debug, Default)]
pub(super) struct InFlight {
    /// The time, the dots and the size of each delta, oldest first.
    deltas: VecDeque<(Time, Dots, u64)>,
    bytes: u64,
    /// When to query the peers' version vectors next. `None` while few deltas are in flight.
    pub(super) query_at: Option<Time>,
}

impl InFlight {
    /// The limit of the bytes in flight, if this node or a peer has a memory cap. Each node receives deltas
    /// from all its peers, so the peers divide half of a memory budget among them.
    #[inline]
    pub(super) fn bytes_max(env: &Env) -> Option<u64> {
        Some((env.budget_bytes()? / 2).checked_div(env.peers().len() as u64)?.max(BYTES_MIN))
    }

    pub(super) fn record(&mut self, now: Time, dots: Dots, bytes: u64) {
        self.deltas.push_back((now, dots, bytes));
        self.bytes += bytes;
    }
}

impl Replicator {
    /// The bytes of deltas that this node may still send before its writes wait.
    #[inline]
    pub fn room_for_deltas(&self, env: &Env) -> u64 {
        InFlight::bytes_max(env).map_or(u64::MAX, |limit| limit.saturating_sub(self.in_flight.bytes))
    }

    /// Forgets the deltas that all live peers have, and queries the peers if many bytes remain in flight.
    pub(super) fn confirm_deltas(&mut self, env: &Env, raft: &MultiRaft) {
        let (now, in_flight) = (env.now(), &mut self.in_flight);
        let has_arrived = |dots: Dots| {
            let mut peers = env.active_peers().filter(|node| self.gossip.is_alive(*node));
            peers.all(|node| {
                self.gossip.peer_state(node).is_some_and(|it| it.context.newest(dots.origin) >= dots.last)
            })
        };
        while let Some((.., bytes)) =
            in_flight.deltas.pop_front_if(|(at, dots, _)| now.since(*at) >= COUNTED_FOR || has_arrived(*dots))
        {
            in_flight.bytes -= bytes;
        }
        if InFlight::bytes_max(env).is_none_or(|limit| self.in_flight.bytes < limit / 2) {
            self.in_flight.query_at = None;
        } else if *self.in_flight.query_at.get_or_insert(now + QUERY_INTERVAL) <= now {
            self.in_flight.query_at = Some(now + QUERY_INTERVAL);
            self.step_gossip(env, raft, Input::CompareAll);
        }
    }
}
