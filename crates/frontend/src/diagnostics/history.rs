//! This node's recent past, for SIHAI GATHER HISTORY: `samples` of its measurements, and a log of `events`.
//!
//! Both are bounded, and kept in memory only. Their times refer to the current wall clock. When that clock
//! jumps, the whole history is shifted by the same amount, and so keeps its order and its true age.

use crate::connection::Connections;
use crate::frontend::FrontendState;
use crate::startup::Startup;
use base::{DatabaseIndex, Slot, Time, UnixMillis};
use command::Spec;
use env::Env;
use env::events::NodeEvent;
use events::EventLog;
use multiraft::MultiRaft;
use samples::{Gauges, Sampler, Totals};
use status::gather::{self, EventKind};

mod events;
mod samples;

/// The least change of the wall clock that shifts the history. A smaller change is an ordinary correction.
const CLOCK_JUMP_MS_MIN: u64 = 1_000;

/// The samples and events.
#[derive(Debug)]
pub(crate) struct History {
    sampler: Sampler,
    events: EventLog,
    /// The monotonic time and the wall time at the last tick.
    clocks: (Time, UnixMillis),
}

impl History {
    /// The history of a node that starts at these times.
    pub(crate) fn new(now: Time, wall: UnixMillis) -> Self {
        Self { sampler: Sampler::new(wall), events: EventLog::new(wall), clocks: (now, wall) }
    }

    /// Counts an access to a key of this slot.
    #[inline]
    pub(crate) fn record_access(&mut self, slot: Slot) {
        self.sampler.record_access(slot);
    }

    /// Leaves the current command out of the samples.
    pub(crate) fn exclude_command(&mut self) {
        self.sampler.exclude_command();
    }

    fn follow_clock(&mut self, now: Time, wall: UnixMillis) {
        let (then, wall_then) = std::mem::replace(&mut self.clocks, (now, wall));
        let expected = wall_then.plus(now.since(then).as_millis() as u64);
        if wall.0.abs_diff(expected.0) >= CLOCK_JUMP_MS_MIN {
            let jump_ms = wall.0.wrapping_sub(expected.0) as i64;
            self.sampler.shift(jump_ms);
            self.events.shift(jump_ms);
        }
    }

    /// Records the events since the last tick, and ends a sample if that is due.
    pub(crate) fn tick(
        &mut self,
        startup: &Startup,
        connections: &Connections,
        env: &mut Env,
        raft: &MultiRaft,
    ) {
        let (history, wall) = (&mut *self, env.wall());
        history.follow_clock(env.now(), wall);
        for event in env.take_events() {
            if let NodeEvent::Elected(..) = event {
                history.sampler.record_election();
            }
            history.events.record(wall, EventKind::from(event));
        }
        history.events.observe_members(env, raft, startup.is_loading());
        history.events.observe_links(env);
        if history.sampler.is_due(wall) {
            let (totals, system) = (current_totals(connections, env), env.system_stats());
            let gauges = Gauges {
                memory_bytes: system.memory_bytes,
                log_bytes: raft.disk().log_bytes,
                disk_free_bytes: system.disk_free_bytes.unwrap_or(0),
            };
            self.sampler.end_sample(wall, totals, gauges);
        }
    }

    /// Counts an access to each key of a command. Available and local databases aren't divided by slot.
    pub(crate) fn record_key_accesses(
        &mut self,
        raft: &MultiRaft,
        index: base::DatabaseIndex,
        spec: &Spec,
        args: &[&[u8]],
    ) {
        if raft.local_group_at(index).is_none() {
            for key in spec.keys(args) {
                self.record_access(base::slot::slot_of(key));
            }
        }
    }

    /// Adds the counters' values to the current sample. Call this just before the counters are reset.
    pub(crate) fn save_counters(&mut self, connections: &Connections, env: &Env) {
        let totals = current_totals(connections, env);
        self.sampler.handle_reset(totals);
    }

    /// The samples and events at `since_ms` or later.
    pub(super) fn since(
        &mut self,
        startup: &Startup,
        connections: &Connections,
        env: &mut Env,
        raft: &MultiRaft,
        since_ms: u64,
    ) -> gather::History {
        self.tick(startup, connections, env, raft);
        let History { sampler, events, .. } = &*self;
        gather::History { samples: sampler.since(since_ms), events: events.since(since_ms) }
    }

    /// Counts the key accesses of a command that is about to be executed.
    #[inline]
    pub(crate) fn count_accesses(
        &mut self,
        raft: &MultiRaft,
        index: DatabaseIndex,
        slot: Option<Slot>,
        spec: &Spec,
        args: &[&[u8]],
    ) {
        match slot {
            Some(slot) => self.record_access(slot),
            None => self.record_key_accesses(raft, index, spec, args),
        }
    }
}

impl FrontendState {
    /// The clients' recent key accesses per second, for each of several equal slot ranges. Empty if none.
    pub fn accesses_per_second(&self) -> Vec<u32> {
        self.history.sampler.accesses_per_second()
    }
}

fn current_totals(connections: &Connections, env: &Env) -> Totals {
    Totals {
        commands: env.counters().commands,
        errors: connections.errors().values().sum(),
        latency: connections.stats().latency(),
        fsync: env.counters().fsync_latency.clone(),
    }
}
