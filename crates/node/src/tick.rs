//! Periodic maintenance, every 25 ms.

use crate::Node;
use base::Duration;
use env::Io;

/// The interval for work that has no deadline of its own.
const TICK: Duration = Duration::from_millis(25);

impl Node {
    /// Periodic work, from the lowest layer up. Shutdown comes last, because it waits for the front end.
    pub(crate) fn tick(&mut self) {
        self.next_tick = self.env.now() + TICK;
        self.env.tick();
        self.refresh_catalog();
        if self.raft.view().any_removed {
            self.tick_decommission();
        }
        if self.raft.tick_heartbeat(&mut Io::new(&mut self.env, &mut self.connections)) {
            self.tick_cluster_version();
        }
        self.raft.tick(&mut Io::new(&mut self.env, &mut self.connections));
        self.available.tick_retirement(&mut Io::new(&mut self.env, &mut self.connections), &mut self.raft);
        self.tick_database_drops();
        self.coordinator.tick(&mut Io::new(&mut self.env, &mut self.connections), &mut self.raft);
        self.frontend().handle_coordinator_events();
        self.frontend().tick();
        self.frontend().handle_coordinator_events();
        let is_busy = self.raft.is_stopping()
            && (self.frontend.has_pops_in_flight() || self.coordinator.has_received_runs());
        self.raft.tick_shutdown(&mut self.env, is_busy);
    }
}
