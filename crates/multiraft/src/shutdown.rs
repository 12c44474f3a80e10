//! Graceful shutdown: the node transfers its leaderships and finishes its requests before it stops.

use crate::groups::MultiRaft;
use env::Env;
use env::api::Effect;

impl MultiRaft {
    /// Begins a graceful shutdown. The node stops once it has transferred its leaderships, or after a
    /// timeout.
    pub fn stop(&mut self, env: &Env) {
        self.stopping.get_or_insert(env.now());
        // Send a heartbeat at once: a successor must know not to transfer leadership back.
        self.request_heartbeat(env);
    }

    /// Whether shutdown has begun.
    pub fn is_stopping(&self) -> bool {
        self.stopping.is_some()
    }

    /// Stops the node once nothing is left to hand over or to answer. `is_busy`: whether blocking pops, or
    /// scripts of other nodes, are in flight.
    pub fn tick_shutdown(&mut self, env: &mut Env, is_busy: bool) {
        let Some(since) = self.stopping else { return };
        let leads = self
            .replicas()
            .any(|replica| replica.raft.is_leader() && replica.raft.membership().voters.len() > 1);
        let has_pending = is_busy || self.replicas().any(|replica| !replica.is_idle());
        let timeout = env.config().request_timeout / 2;
        if ((!leads && !has_pending) || env.now().since(since) > timeout) && !self.stopped {
            self.stopped = true;
            env.emit(Effect::Stopped);
        }
    }
}
