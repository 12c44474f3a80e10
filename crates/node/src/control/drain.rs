//! Graceful shutdown, in two phases. First the node keeps serving, while its leaderships move and load
//! balancers and Sentinel clients turn away. Then the node answers the commands that it has read, closes its
//! connections, and tells the other nodes that they have all its published messages. Each phase has a
//! timeout.
//!
//! A signal begins the shutdown at once. `SHUTDOWN SAFE` begins it when the catalog has allowed the drain.

use crate::Node;
use base::{Duration, GroupId, Time};
use catalog::command::CatalogCommand;
use env::api::{Effect, Level};

/// How long clients get to read their last replies and close. An exit resets the sockets that have unread
/// input, which can destroy those replies.
const LINGER: Duration = Duration::from_millis(100);

/// The phase of a node that is stopping.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) enum Drain {
    #[default]
    Serving,
    Closing {
        since: Time,
        busy_at: Time,
    },
    Stopped,
}

impl Node {
    /// Stops the node if the catalog has allowed this incarnation to drain. If the catalog records the drain
    /// of an earlier incarnation, reports that the node is back.
    pub(crate) fn tick_drain_record(&mut self) {
        let session = self.env.session();
        let Some(drained) = self.raft.catalog().and_then(|it| it.drained_incarnation(session.node)) else {
            return;
        };
        if drained == session.incarnation && !self.raft.service().is_stopping() {
            self.raft.stop(&self.env);
        } else if self.raft.service().serves_clients(&self.env, session.node)
            && !self.raft.is_forwarding(GroupId::META)
        {
            self.change_catalog(&CatalogCommand::EndDrain(session));
        }
    }

    pub(crate) fn advance_drain(&mut self) {
        let Some(stopping_since) = self.raft.service().stopping_since() else { return };
        let now = self.env.now();
        if matches!(self.drain, Drain::Serving) && self.has_handed_over(now.since(stopping_since)) {
            self.drain = Drain::Closing { since: now, busy_at: now };
        }
        let Drain::Closing { since, busy_at } = self.drain else { return };
        self.frontend().close_connections();
        let is_busy = self.connections.has_unsent_replies()
            || self.frontend.has_pops_in_flight()
            || self.coordinator.has_received_runs()
            || self.raft.indexes().has_awaited_pins(&self.env)
            || self.raft.replicas().iter().any(|replica| replica.can_replace_bad_file())
            || self.raft.replicas().iter().any(|replica| !replica.id().is_local() && !replica.is_idle());
        // The other nodes' updates keep the local group busy until the end, so they restart no wait.
        let is_merging =
            self.raft.replicas().iter().any(|replica| replica.id().is_local() && !replica.is_idle());
        if now.since(since) > self.env.config().request_timeout + LINGER {
            self.env.log(Level::Warn, "stopping although some requests are unanswered");
        } else if is_busy {
            self.drain = Drain::Closing { since, busy_at: now };
            return;
        } else if !self.frontend().end_publishing()
            || is_merging
            || (!self.connections.is_empty() && now.since(busy_at) < LINGER)
        {
            return;
        }
        self.raft.replicas().iter().for_each(|replica| replica.warn_of_bad_file(&mut self.env));
        self.drain = Drain::Stopped;
        self.env.emit(Effect::Stopped);
    }

    fn has_handed_over(&self, elapsed: Duration) -> bool {
        let config = self.env.config();
        let mut groups = self.raft.replicas().iter().map(|replica| replica.raft());
        let leads = groups.any(|raft| raft.is_leader() && raft.membership().voters.len() > 1);
        // Without another node, clients have nowhere to go.
        let awaits_clients = elapsed < config.drain_delay && self.raft.service().primary(&self.env).is_some();
        !awaits_clients && (!leads || elapsed > config.request_timeout / 2)
    }
}
