//! Answers a write that would change nothing as a local read, so that it needs no log entry. Most calls of
//! PFADD are such writes.
//!
//! The write takes effect at the moment of the read, and the reply waits for the same confirmation. Writes
//! of other clients that are in flight at that moment take effect later.

use super::route::Route;
use crate::connection::Batch;
use crate::databases::invocation_in;
use crate::frontend::Frontend;
use command::Spec;
use env::Io;
use env::request::ConnectionId;
use multiraft::LocalRead;

impl Frontend<'_> {
    /// The permission and the reply for a write that would change nothing. Returns `None` for any other
    /// command, and for a write that must follow a pending command of its connection through the log.
    #[inline]
    pub(super) fn begin_unchanging_write(
        &mut self,
        connection: ConnectionId,
        spec: &'static Spec,
        args: &[&[u8]],
        route: &Route<'_>,
    ) -> Option<(LocalRead, &'static [u8])> {
        let (true, &Route::One(group)) = (command::unchanging::is_candidate(spec), route) else {
            return None;
        };
        let client = self.connections.at(connection)?;
        let follows_only_reads = client.pending() == 0 || client.batch() == Some(Batch::Held);
        let is_allowed =
            client.authenticated() && self.connections.acl_denial(connection, spec, args).is_none();
        if !follows_only_reads || !client.can_hold_reply() || !is_allowed {
            return None;
        }
        let write =
            invocation_in(self.env, self.raft, client.database(), client.protocol(), spec, args).ok()?;
        self.raft.begin_unchanging_write(&mut Io::new(self.env, self.connections), group, &write)
    }

    /// Sends the reply that [`Self::begin_unchanging_write`] has returned, once its read is confirmed.
    pub(super) fn reply_to_unchanging_write(
        &mut self,
        connection: ConnectionId,
        args: &[&[u8]],
        read: LocalRead,
        reply: &[u8],
    ) {
        let write = |_: &mut _, _: &mut _, out: &mut Vec<u8>| out.extend_from_slice(reply);
        self.shard_reader().reply_to_local_read(connection, args, &[read], write);
    }
}
