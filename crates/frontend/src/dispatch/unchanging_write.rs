//! Answers a write that would change nothing as a local read, so that it needs no log entry. Most calls of
//! PFADD are such writes, and so is a GEORADIUS without STORE.
//!
//! The write takes effect at the moment of the read, and the reply waits for the same confirmation. Writes
//! of other clients that are in flight at that moment take effect later.

use super::route::Route;
use crate::connection::Batch;
use crate::databases::invocation_in;
use crate::frontend::Frontend;
use command::Spec;
use command::unchanging::Answer;
use env::Io;
use env::request::ConnectionId;
use multiraft::LocalRead;
use shard::op::Invocation;

/// A write that would change nothing, with the permission to answer it as a local read.
pub(super) struct UnchangingWrite<'a> {
    write: Invocation<'a>,
    read: LocalRead,
    answer: Answer,
}

impl Frontend<'_> {
    /// Begins the local read for a write that would change nothing. Returns `None` for any other command,
    /// and for a write that must follow a pending command of its connection through the log.
    #[inline]
    pub(super) fn begin_unchanging_write<'a>(
        &mut self,
        connection: ConnectionId,
        spec: &'static Spec,
        args: &[&'a [u8]],
        route: &Route<'_>,
    ) -> Option<UnchangingWrite<'a>> {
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
        let io = &mut Io::new(self.env, self.connections);
        let (read, answer) = self.raft.begin_unchanging_write(io, group, &write)?;
        Some(UnchangingWrite { write, read, answer })
    }

    /// Replies to a write that would change nothing, once its read is confirmed.
    pub(super) fn reply_to_unchanging_write(
        &mut self,
        connection: ConnectionId,
        UnchangingWrite { write, read, answer }: &UnchangingWrite<'_>,
    ) {
        self.shard_reader().reply_to_local_read(connection, &write.args, &[*read], |raft, env, out| {
            raft.answer_unchanging_write(env, (read, *answer), write, out)
        });
    }
}
