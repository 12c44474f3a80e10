//! Periodic work of the groups: timeouts, snapshots, membership and leadership.

use crate::groups::MultiRaft;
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
    /// Until when the disk counts as busy. This outlasts the large write that set it, because new segments
    /// and snapshots follow such a write.
    disk_busy_until: Time,
    agenda: agenda::Agenda,
    idle_logs: reclaim::IdleLogs,
}

impl MultiRaft {
    /// Periodic work of the links, the replicas and the forwarding sessions.
    pub fn tick(&mut self, io: &mut Io) {
        self.discount_delays(io.env);
        self.tick_election_timeout(io.env);
        if io.env.now() >= self.next_replace_check {
            self.next_replace_check = io.env.now() + REPLACE_RETRY_INTERVAL;
            self.request_lost_replicas(io);
            self.check_damaged_memberships(io.env);
        }
        self.tick_damaged_local_group(io);
        self.replace_silent_links(io);
        self.report_start_progress(io.env);
        self.tick_children(io);
        self.tick_values(io);
        self.tick_snapshots(io);
        self.time_out_requests(io);
        self.tick_replicas(io);
        self.tick_shard_times(io);
        self.tick_reclaim(io.env.now());
        self.shared.cancel_late_searches(io.env.now());
        self.due_groups().for_each(|group| self.tick_indexes(io.env, group));
        self.tick_established_indexes();
        self.tick_pin_questions(io);
        self.due_groups().for_each(|group| self.update_timer(io.env, group.0 as usize));
        self.tick_follower_reads(io);
        self.tick_forwarders(io);
        self.detect_outage(io.env);
        self.tick_quarantine(io);
        self.detect_faults(io.env);
        self.shared.tick_commit_subscriptions(io.env);
        self.tick_capacity(io.env);
        self.tick_accesses(io.env);
        self.cancel_blocking_snapshot(io);
        io.env.retry_disk();
    }

    /// Finds the shards whose time is far ahead of the clocks, and steps their time back.
    pub(crate) fn tick_shard_times(&mut self, io: &mut Io) {
        let mut is_ahead = false;
        for group in self.due_groups() {
            let Some(replica) = self.replicas[group.0 as usize].active_mut() else { continue };
            if replica.tick_time(&mut self.shared.context(io)) {
                is_ahead = true;
                self.shared.wake(group);
            }
        }
        self.shared.has_time_ahead = is_ahead;
    }

    /// Whether some shard has no leader among the members. A removed node may then have that shard's only
    /// replica.
    fn may_need_removed_node(&self, env: &Env) -> bool {
        let Some(catalog) = self.catalog().filter(|_| self.view.any_removed) else { return false };
        let mut leaders = self.view.shards.iter().map(|shard| self.leader_of(env, *shard));
        leaders.any(|leader| leader.is_none_or(|node| catalog.is_removed(node)))
    }

    fn tick_replicas(&mut self, io: &mut Io) {
        let placements = Arc::clone(&self.view.placement);
        let stopping = self.is_stopping() || io.env.clock_skewed();
        // While the primary is stopping, `primary` already returns its successor.
        let primary = self.view.leaders.together_on.and_then(|_| self.primary(io.env));
        for group in self.due_groups() {
            let (index, wanted) = (group.0 as usize, placements.get(&group));
            self.step_snapshot_loader(io, group, |load, env| load.tick(env, wanted));
            // The members of a split must stay until a majority of them has the new shard.
            let is_splitting = self.replicas[index].active().is_some_and(|it| self.has_unfinished_split(it));
            let needs_removed = group.is_meta() && self.may_need_removed_node(io.env);
            let preferred = wanted
                .filter(|_| self.is_serving(group))
                .and_then(|wanted| self.preferred_leader(io.env, group, wanted));
            let rebuilding = if self.is_serving(group) { self.rebuilding_indexes(group) } else { Vec::new() };
            let Some(replica) = self.replicas[index].active_mut() else { continue };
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
