//! Lets an idle node without peers tick less often (`docs/decisions/0070-quiet-nodes.md`).
//!
//! A node is *quiet* once it has had no input but measurements for a while, and no client waits. Any other
//! input ends the quiet at once. A node with peers is never quiet, because its ticks detect their failures.
//! The timers of Raft and of key expiry don't depend on ticks.

use crate::Node;
use crate::tick::TICK;
use base::{Duration, Time};
use env::api::Input;

/// How long a node must be idle before it is quiet.
const QUIET_AFTER: Duration = Duration::from_secs(1);

/// The interval between the ticks of a quiet node. `Env` takes twice this time for a stall.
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

impl Quiet {
    /// Ends the quiet, unless an idle node gets this input too.
    #[inline]
    pub(crate) fn record_input(&mut self, now: Time, input: &Input) {
        if !matches!(input, Input::WallClock(_) | Input::SystemStats(_) | Input::ResidentMemory(_)) {
            self.record_activity(now);
        }
    }

    /// When the node must wake up for a tick that is due at `next_tick`.
    #[inline]
    pub(crate) fn deadline(&self, next_tick: Time) -> Time {
        if self.is_quiet { next_tick + self.delay } else { next_tick }
    }

    #[inline]
    fn record_activity(&mut self, now: Time) {
        (self.is_quiet, self.active_at) = (false, now);
    }
}

impl Node {
    /// Decides how long the node may sleep. This is the last step of a tick.
    pub(crate) fn plan_quiet(&mut self) {
        let Self { quiet, env, raft, connections, frontend, .. } = self;
        let (now, bytes_out) = (env.now(), env.counters().bytes_out);
        if std::mem::replace(&mut quiet.bytes_out, bytes_out) != bytes_out || !env.peers().is_empty() {
            quiet.record_activity(now);
        } else if !quiet.is_quiet && now.since(quiet.active_at) >= QUIET_AFTER {
            // A client begins to wait only through an input, so a quiet node needn't look at its clients
            // again.
            (quiet.is_quiet, quiet.active_at) = (!connections.has_waiting_client(), now);
        }
        let may_sleep = quiet.is_quiet && !raft.needs_regular_ticks() && !frontend.is_loading();
        quiet.delay = if may_sleep { QUIET_TICK - TICK } else { Duration::ZERO };
    }
}
