//! The phases of a flush, and the reasons for their order.
//!
//! `run_due_work` runs once. The four phases then repeat until the replicas and the coordinator are idle. The
//! coordinator queues its results as events, which the front end handles in phases 1, 2 and 4. No event is
//! left when a flush ends.

use crate::Node;
use env::Io;

impl Node {
    /// Does the work whose time has come. This work comes first, so that its proposals join this flush's
    /// batches.
    pub(crate) fn run_due_work(&mut self) {
        while let Some((from, frame)) = self.env.poll_delayed_frame() {
            self.handle_peer_frame(from, frame);
            self.frontend().handle_coordinator_events();
        }
        self.raft.align_leader_heartbeat(&self.env);
        if self.env.now() >= self.next_tick || self.raft.wants_tick() {
            self.tick();
        }
        self.advance_drain();
        let io = &mut Io::new(&mut self.env, &mut self.connections);
        self.raft.fire_timers(io);
        self.available.advance_repair_commit(io, &mut self.raft);
        self.raft.begin_flush(io);
        self.coordinator.begin_occ_flush(io, &mut self.raft);
        self.frontend().exporter().advance_exports();
    }

    /// Phase 1: forwards, proposes, persists and applies. Forwarding sessions go first, because a request
    /// that a session sends to a local leader should join that leader's batch. So should the pops of the
    /// clients that wait for a batch's pushes.
    pub(crate) fn replicate(&mut self) {
        for id in self.raft.waits().wake_before_pushes(&mut Io::new(&mut self.env, &mut self.connections)) {
            self.frontend().blocking().handle_wakeup(id);
        }
        let io = &mut Io::new(&mut self.env, &mut self.connections);
        self.raft.flush_forwarders(io);
        self.raft.flush_groups(io);
        self.backups.flush(io, &mut self.raft);
        // A replica may just have prepared an export's barrier. If all snapshots can now begin,
        // `flush_commits` sends the barrier's release in this same round.
        self.frontend().exporter().snapshot_at_barrier();
        self.available.flush(&mut Io::new(&mut self.env, &mut self.connections), &mut self.raft);
        self.frontend().wait_commands().poll_replica_waits();
        let io = &mut Io::new(&mut self.env, &mut self.connections);
        self.available.tick_repair_commit(io, &mut self.raft);
        self.coordinator.flush_commits(io, &mut self.raft);
        self.frontend().handle_coordinator_events();
        self.raft.measure_memory(&mut self.env);
    }

    /// Phase 2: hands results to their waiters. Results precede wake-ups, so that a wake-up finds its
    /// client's last attempt finished. Deferred reads follow the wake-ups, to which the reads have yielded.
    pub(crate) fn deliver_results(&mut self) {
        self.frontend().diagnostics().flush_slow_log();
        self.coordinator.poll_apply_waits(&mut Io::new(&mut self.env, &mut self.connections), &mut self.raft);
        self.frontend().handle_coordinator_events();
        self.dispatch_completions();
        for digests in self.raft.take_own_digests() {
            self.handle_digests(self.env.me(), digests);
        }
        for id in self.raft.waits().take_wakeups() {
            self.frontend().blocking().handle_wakeup(id);
        }
        let io = &mut Io::new(&mut self.env, &mut self.connections);
        self.raft.retry_deferred_reads(io);
        self.coordinator.flush_local_pages(io, &mut self.raft);
    }

    /// Phase 3: notifies subscribers, client caches and Redis replicas of changes. The catalog view is
    /// refreshed before the clients that wait for the view are answered, and before phase 4: a client's next
    /// command must see every catalog change that the client has been told of.
    pub(crate) fn notify_clients(&mut self) {
        self.frontend().publish_events();
        self.refresh_catalog();
        self.advance_split();
        self.frontend().flush_notifications();
    }

    /// Phase 4: parses the commands of resumed clients. Batches are sent last, so that the new commands join
    /// them.
    pub(crate) fn admit_commands(&mut self) {
        self.frontend().resume_clients();
        let io = &mut Io::new(&mut self.env, &mut self.connections);
        self.coordinator.flush_txn_batches(io, &mut self.raft);
        self.coordinator.flush_jobs(io, &mut self.raft);
        self.coordinator.flush_occ(io, &mut self.raft);
        self.frontend().handle_coordinator_events();
        self.raft.followers().flush(&mut Io::new(&mut self.env, &mut self.connections));
    }

    /// Lets every layer act on a change of the catalog, if there was one.
    pub(crate) fn refresh_catalog(&mut self) {
        let Some(change) = self.raft.refresh_view(&mut self.env) else { return };
        self.coordinator.register_shards(&change.new_shards);
        self.coordinator.wake_jobs();
        self.drops.request_cleanup();
        self.tick_database_drops();
        self.frontend().refresh_users();
        self.connections.refresh_outage_policy(&self.raft);
        self.frontend().swapper().refresh_hold();
        if change.databases_changed {
            self.frontend().blocking().rebind_databases();
        }
        if !change.new_shards.is_empty() {
            self.frontend().handle_new_shards();
        }
        self.check_version();
        self.end_hold_request();
        self.tick_decommission();
    }
}
