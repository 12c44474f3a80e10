//! Periodic maintenance, every 25 ms unless the node is `quiet`.

use crate::Node;
use base::{Duration, GroupId};
use env::Io;

/// The interval for work that has no deadline of its own.
pub(crate) const TICK: Duration = Duration::from_millis(25);

impl Node {
    /// Periodic work, from the lowest layer up.
    pub(crate) fn tick(&mut self) {
        self.next_tick = self.env.now() + TICK;
        self.env.tick();
        self.refresh_catalog();
        self.raft.plan_tick(&self.env);
        if self.frontend.is_loading() {
            self.raft.track_inherited_data(&self.env);
        }
        if self.raft.view().removed
            || self.raft.removals().has_readmitted()
            || (self.raft.view().any_removed && self.raft.has_awake_groups())
        {
            self.tick_decommission();
        }
        if self.raft.tick_heartbeat(&mut Io::new(&mut self.env, &mut self.connections)) {
            self.tick_cluster_version();
            self.tick_formation();
            self.tick_zone();
            self.tick_password_file();
            self.tick_drain_record();
            self.tick_primary();
            self.raft.track_inherited_data(&self.env);
            self.raft.tick_catch_up(&mut self.env);
            if !self.frontend.is_loading() {
                self.raft.accounting().report_usage(&mut self.env);
            }
            self.tick_rebuilds();
            self.tick_balancer();
            self.tick_comparison();
        }
        self.raft.tick(&mut Io::new(&mut self.env, &mut self.connections), self.quiet.delay);
        if !self.env.awaits_upgrade() {
            self.available.tick(&mut Io::new(&mut self.env, &mut self.connections), &mut self.raft);
        }
        let (is_starting, has_available) =
            (self.frontend.is_loading(), self.available.can_serve_available(&self.env));
        let io = &mut Io::new(&mut self.env, &mut self.connections);
        self.backups.tick(io, &mut self.raft, is_starting, has_available);
        self.tick_database_drops();
        self.coordinator.tick(&mut Io::new(&mut self.env, &mut self.connections), &mut self.raft);
        self.frontend().handle_coordinator_events();
        self.frontend().tick();
        self.end_hold_request();
        self.frontend().handle_coordinator_events();
        self.was_member = self.was_member
            || (self.raft.service().serves_clients(&self.env, self.env.me())
                && self.raft.leader_of(&self.env, GroupId::META).is_some());
        self.plan_quiet();
    }
}
