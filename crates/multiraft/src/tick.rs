//! Periodic work of the groups: timeouts, snapshots, membership and leadership.

use crate::groups::MultiRaft;
use crate::peers::leaders::Leaders;
use base::{Duration, Time};
use env::{Env, Io};
use std::sync::Arc;

pub(crate) mod agenda;
mod delays;
mod reclaim;

/// The interval at which a replacement for a lost replica is requested.
const REPLACE_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The state that one tick leaves for the next.
#[derive(Debug, Default)]
pub(crate) struct Ticks {
    last_at: Option<Time>,
    /// Whether a stall came before the last tick.
    has_stalled: bool,
    /// Whether the last tick has left deleted values to be freed.
    is_freeing: bool,
    /// Until when the disk counts as busy. This outlasts the large write that set it, because new segments
    /// and snapshots follow such a write.
    disk_busy_until: Time,
    agenda: agenda::Agenda,
    idle_logs: reclaim::IdleLogs,
}

impl MultiRaft {
    /// Periodic work of the links, the replicas and the forwarding sessions. `planned_delay` says how much
    /// later than usual this tick was meant to be.
    pub fn tick(&mut self, io: &mut Io, planned_delay: Duration) {
        self.ticks.discount_delays(&mut self.replicas, &mut self.detector.starvation, io.env, planned_delay);
        self.timekeeper().tick_election_timeout(io.env);
        if io.env.now() >= self.next_replace_check {
            self.next_replace_check = io.env.now() + REPLACE_RETRY_INTERVAL;
            self.request_lost_replicas(io);
            self.check_damaged_memberships(io.env);
        }
        self.tick_damaged_local_group(io);
        self.replace_silent_links(io);
        self.start_progress.report(&self.replicas, self.shared.is_loaded, io.env);
        self.tick_children(io);
        self.tick_values(io);
        self.tick_snapshots(io);
        self.time_out_requests(io);
        self.tick_replicas(io);
        self.tick_shard_times(io);
        self.ticks.reclaim(&mut self.replicas, &mut self.shared, io.env.now());
        self.shared.searches.cancel_late(io.env.now());
        self.ticks.due().for_each(|group| self.indexer().tick(io.env, group));
        self.tick_established_indexes();
        self.indexer().tick_pin_questions(io);
        self.ticks.due().for_each(|group| self.timers.update(&self.replicas, io.env, group));
        self.followers().tick(io);
        self.tick_forwarders(io);
        self.detect_outage(io.env);
        self.tick_quarantine(io);
        self.detect_faults(io.env);
        self.shared.observers.tick_commit_subscriptions(io.env);
        self.tick_capacity(io.env);
        self.tick_accesses(io.env);
        self.cancel_blocking_snapshot(io);
        io.env.retry_disk();
    }

    /// Finds the shards whose time is far ahead of the clocks, and steps their time back.
    pub(crate) fn tick_shard_times(&mut self, io: &mut Io) {
        let mut is_ahead = false;
        for group in self.ticks.due() {
            let Some(replica) = self.replicas.get_mut(group) else { continue };
            if replica.tick_time(&mut self.shared.context(io)) {
                is_ahead = true;
                self.shared.wake(group);
            }
        }
        self.shared.has_time_ahead = is_ahead;
    }

    fn tick_replicas(&mut self, io: &mut Io) {
        let placements = Arc::clone(&self.view.placement);
        let stopping = self.service().is_stopping() || io.env.clock_skewed();
        // While the primary is stopping, `primary` already returns its successor.
        let primary = self.view.leaders.together_on.and_then(|_| self.service().primary(io.env));
        for group in self.ticks.due() {
            let wanted = placements.get(&group);
            self.step_snapshot_loader(io, group, |load, env| load.tick(env, wanted));
            // The members of a split must stay until a majority of them has the new shard.
            let is_splitting = self.replica(group).is_some_and(|it| self.replicas.has_unfinished_split(it));
            let needs_removed = group.is_meta() && self.leaders().may_need_removed_node(io.env);
            let preferred = wanted
                .filter(|_| self.is_serving(group))
                .and_then(|wanted| self.distance.preferred_leader(&self.view, io.env, group, wanted));
            let rebuilding =
                if self.is_serving(group) { self.indexes().rebuilding(group) } else { Vec::new() };
            let Some(replica) = self.replicas.get_mut(group) else { continue };
            replica.tick_install(&mut self.shared.context(io), wanted);
            replica.trim_log_cache(io.env.config());
            replica.wakeups().tick(&mut self.shared.context(io));
            // A node with a full disk that finds no successor goes on leading.
            let transfers = (stopping
                || io.env.disk().lacks_space()
                || io.env.has_disk_fault()
                || replica.is_slow_to_take_over(io.env.now())
                || replica.values.is_stopped())
                && replica.transfer_to_any(&mut self.shared.context(io), primary);
            if let Some(wanted) = wanted.filter(|_| !stopping && !transfers) {
                if !is_splitting {
                    replica.tick_membership(&mut self.shared.context(io), wanted, needs_removed);
                }
                replica.tick_leadership(&mut self.shared.context(io), preferred, &rebuilding);
            }
        }
    }
}

impl Leaders<'_> {
    /// Whether some shard has no leader among the members. A removed node may then have that shard's only
    /// replica.
    fn may_need_removed_node(&self, env: &Env) -> bool {
        let Some(catalog) = self.replicas.catalog().filter(|_| self.view.any_removed) else { return false };
        let mut leaders =
            self.view.shards.iter().map(|shard| self.hints.leader_of(self.replicas, env, *shard));
        leaders.any(|leader| leader.is_none_or(|node| catalog.is_removed(node)))
    }
}
