//! DEBUG SLEEP: a reply after a delay. Only the calling client waits.

use super::Diagnostics;
use crate::args::owned_args;
use base::{Duration, Time};
use bytes::Bytes;
use env::request::{ConnectionId, ReplyTicket};
use shard::op::args_of;

/// The clients in DEBUG SLEEP.
#[derive(Debug, Default)]
pub(crate) struct Sleepers {
    clients: Vec<Sleeper>,
}

#[derive(Debug)]
struct Sleeper {
    ticket: ReplyTicket,
    since: Time,
    until: Time,
    args: Vec<Bytes>,
}

impl Diagnostics<'_> {
    /// Suspends the client, and replies OK after `delay`.
    pub(crate) fn begin_sleep(&mut self, connection: ConnectionId, args: &[&[u8]], delay: Duration) {
        let since = self.env.now();
        let ticket = self.connections.suspend_for_reply(connection);
        let args = owned_args(args);
        self.sleepers.clients.push(Sleeper { ticket, since, until: since + delay, args });
    }

    /// Replies to the clients whose delay has elapsed.
    pub(crate) fn tick_sleepers(&mut self) {
        let now = self.env.now();
        let due = self.sleepers.clients.extract_if(.., |sleeper| sleeper.until <= now);
        for Sleeper { ticket, since, args, .. } in due.collect::<Vec<_>>() {
            let spec = command::lookup(b"debug").expect("DEBUG is in the table");
            self.slow_log.record_reply(self.connections, self.env, ticket, since, spec, &args_of(&args));
            self.connections.reply(ticket, b"+OK\r\n");
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::{Fixture, parse};
    use base::Duration;

    #[test]
    fn a_sleeping_client_is_answered_after_its_delay_and_enters_the_slow_log() {
        let (mut node, connection) = Fixture::new();
        node.frontend().diagnostics().begin_sleep(
            connection,
            &parse("debug sleep 0.5").1,
            Duration::from_millis(500),
        );
        for (reply, entries) in [("", 0), ("+OK", 1)] {
            node.advance_ms(250);
            node.frontend().diagnostics().tick_sleepers();
            assert_eq!((node.take_output(), node.state.slow_log.len()), (reply.into(), entries));
        }
    }
}
