//! Lets an idle node sleep between its heartbeats (`docs/decisions/0070-quiet-nodes.md`).
//!
//! A node is *quiet* once it has seen only routine inputs for a while, and nothing is under way in it. A
//! quiet node doesn't wake up for the regular ticks. Any other input ends the quiet at once.
//!
//! Invariant: a quiet node ticks before any heartbeat is overdue, its own or a peer's. So the quiet delays no
//! detection of a failure. The timers of Raft and of key expiry don't depend on ticks.

use crate::Node;
use crate::tick::TICK;
use base::{Duration, Time};
use env::api::Input;
use env::wire::PeerMessage;

/// How long a node must be idle before it is quiet.
const QUIET_AFTER: Duration = Duration::from_secs(1);

/// The longest interval between the ticks of a quiet node. `Env` takes twice this time for a stall.
const QUIET_TICK: Duration = Duration::from_millis(200);

/// Whether the node is quiet, and how long it may sleep.
#[derive(Debug, Default)]
pub(crate) struct Quiet {
    is_quiet: bool,
    /// The time of the last activity.
    active_at: Time,
    /// The bytes that had been sent to clients at the last tick.
    bytes_out: u64,
    /// How much later than usual the last tick has allowed the next tick to be.
    pub(crate) delay: Duration,
}

impl Node {
    /// Ends the quiet, because something has happened that may cause periodic work.
    #[inline]
    pub(crate) fn record_activity(&mut self) {
        (self.quiet.is_quiet, self.quiet.active_at) = (false, self.env.now());
    }

    /// Decides how long the node may sleep. This is the last step of a tick.
    pub(crate) fn plan_quiet(&mut self) {
        let (now, bytes_out) = (self.env.now(), self.env.counters().bytes_out);
        let has_sent = std::mem::replace(&mut self.quiet.bytes_out, bytes_out) != bytes_out;
        let may_begin = !self.quiet.is_quiet && now.since(self.quiet.active_at) >= QUIET_AFTER;
        // A client begins to wait only through an input, so a quiet node needn't look at its clients again.
        if has_sent || self.raft.has_just_stalled() || may_begin && self.connections.has_waiting_client() {
            self.record_activity();
        } else {
            self.quiet.is_quiet |= may_begin;
        }
        let mut latest = now + QUIET_TICK;
        if !self.env.peers().is_empty() {
            // The margin leaves the first chance to the meta group's heartbeats, which the node's own joins.
            latest = latest.min(self.raft.next_heartbeat() + TICK / 2);
        }
        let may_sleep = self.quiet.is_quiet && !self.raft.has_awake_groups() && !self.frontend.is_loading();
        self.quiet.delay = Duration::ZERO;
        if may_sleep {
            base::mark!("quiet_node_sleeps");
            self.quiet.delay = latest.since(self.next_tick);
        }
    }

    /// When the node must wake up for its next tick.
    pub(crate) fn tick_deadline(&self) -> Time {
        if !self.quiet.is_quiet {
            return self.next_tick;
        }
        let silence_max = self.env.config().heartbeat_interval * 2;
        let overdue = self.env.peers().values().map(|peer| peer.last_activity() + silence_max);
        overdue.fold(self.next_tick + self.quiet.delay, Time::min).max(self.next_tick)
    }
}

/// Whether an idle node gets this input too. A peer's frame is judged by its messages.
#[inline]
pub(crate) fn is_routine_input(input: &Input) -> bool {
    matches!(
        input,
        Input::Peer { .. } | Input::WallClock(_) | Input::SystemStats(_) | Input::ResidentMemory(_)
    )
}

/// Whether the nodes of an idle cluster send this message too.
#[inline]
pub(crate) fn is_routine_message(message: &PeerMessage) -> bool {
    matches!(
        message,
        PeerMessage::RaftHeartbeats(_)
            | PeerMessage::Heartbeat(_)
            | PeerMessage::Majority(_)
            | PeerMessage::Allowance(_)
            | PeerMessage::SentinelPort(_)
            | PeerMessage::Ping(_)
            | PeerMessage::Pong(_)
            | PeerMessage::Distances(_)
            | PeerMessage::Memory(_)
            | PeerMessage::Load(_)
            | PeerMessage::Gossip(_)
    )
}
