//! The queue of finished requests. The requests that a former leader hands back are forwarded to the new
//! leader. All other results go to the layers above.

use crate::groups::MultiRaft;
use base::GroupId;
use env::Io;
use env::request::{Outcome, Waiter};

impl MultiRaft {
    /// The next result for a layer above. Results that only need forwarding are handled on the way.
    pub fn poll_completion(&mut self, io: &mut Io) -> Option<(GroupId, Waiter, Outcome)> {
        while let Some((group, waiter, outcome)) = self.shared.completions.pop_front() {
            if let Some(outcome) = self.reroute(io, group, waiter, outcome) {
                return Some((group, waiter, outcome));
            }
        }
        self.shared.has_requeued = false;
        None
    }

    /// Handles an outcome that concerns only this layer, and returns `None`. Any other outcome is returned.
    fn reroute(&mut self, io: &mut Io, group: GroupId, waiter: Waiter, outcome: Outcome) -> Option<Outcome> {
        match (waiter, outcome) {
            (Waiter::Forwarded { id, .. }, outcome) => {
                let me = io.env.me();
                self.forwarders[group.0 as usize].handle_reply(&mut self.shared.context(io), me, id, outcome);
                self.dirty_forwarders.insert(group);
            }
            // The new leader proposes the fence from its own catalog. A fence forwarded from here might
            // arrive too late.
            (Waiter::Fence { .. } | Waiter::Jobs, Outcome::NotLeader(_)) => {}
            // Forward the request: another leader may execute it, and no later command has been sent.
            (_, Outcome::NotLeader(Some(request))) => self.forward(io.env, group, waiter, request),
            (Waiter::Piece { transfer, position, end }, outcome) => {
                let cx = &mut self.shared.context(io);
                self.uploads.handle_piece_outcome(cx, group, (transfer, position, end), outcome)
            }
            (Waiter::Upload { transfer, .. }, outcome) => {
                self.uploads.handle_outcome(&mut self.shared.context(io), group, transfer, outcome)
            }
            (Waiter::StartupBarrier, outcome) => self.startup_barrier.handle_index(outcome),
            (_, outcome) => return Some(outcome),
        }
        None
    }

    /// Forwards the requests that the local replica accepted before it lost leadership. These requests must
    /// precede any new request, which may come from the same client.
    #[inline]
    pub(crate) fn preserve_order(&mut self, io: &mut Io, group: GroupId) {
        if let Some(replica) = self.replicas.get_mut(group) {
            replica.requeue_orphaned_batch(&mut self.shared.context(io));
        }
        if self.shared.has_requeued {
            self.forward_requeued(io);
        }
    }

    #[cold]
    fn forward_requeued(&mut self, io: &mut Io) {
        base::mark!("requeued_requests_forwarded_first");
        self.shared.has_requeued = false;
        for (group, waiter, outcome) in std::mem::take(&mut self.shared.completions) {
            let outcome = match outcome {
                Outcome::NotLeader(_) => self.reroute(io, group, waiter, outcome),
                outcome => Some(outcome),
            };
            self.shared.completions.extend(outcome.map(|outcome| (group, waiter, outcome)));
        }
    }

    /// Times out the requests at local replicas. The time that a request has spent elsewhere counts too.
    pub(crate) fn time_out_requests(&mut self, io: &mut Io) {
        let (now, timeout) = (io.env.now(), io.env.config().request_timeout);
        let is_late = |waiter: Waiter, here_since| now.since(waiter.since().unwrap_or(here_since)) >= timeout;
        // Once proposed, pops and requeues wait for their outcome.
        let is_pop = |waiter| matches!(waiter, Waiter::Blocked { writes: true, .. } | Waiter::Requeue(_));
        for group in self.ticks.due() {
            let Some(replica) = self.replicas.get_mut(group) else { continue };
            // After a stall, the disk's completion may be among the inputs not yet handled.
            if !io.env.just_resumed() {
                replica.time_out(&mut self.shared.context(io), |waiter, since| {
                    !is_pop(waiter) && is_late(waiter, since)
                });
                replica.time_out_held_results(&mut self.shared.context(io), is_late);
            }
            replica.tick_lock_waits(&mut self.shared.context(io), is_late);
        }
    }
}
