//! An EXEC as one request of its connection's pipeline. Such a transaction has only commands on keys, plus
//! either scripts or PUBLISH commands. It has no versions to check, so the connection can go on while it is
//! pending.

use super::exec::exec_shortage;
use super::plan::{ExecRoute, exec_abort};
use super::watch::has_lost_watch;
use super::{KeptTransaction, QueuedCommands};
use crate::databases::invocation_in;
use crate::dispatch::route::route_command;
use crate::frontend::Frontend;
use crate::pubsub::message_of;
use base::DatabaseIndex;
use command::Scope;
use coordinator::commit::pipeline::{BYTES_MAX, COMMANDS_MAX, Merged, OPTIMISTIC, Queued};
use coordinator::split::Merge;
use env::request::{ConnectionId, ReplyTicket};
use resp::Protocol;
use shard::op::args_of;
use smallvec::SmallVec;

impl Frontend<'_> {
    /// Whether a client's EXEC can join the pipeline that is being collected, or open one.
    pub(crate) fn exec_joins_pipeline(&mut self, connection: ConnectionId) -> bool {
        let Some(client) = self.connections.get(connection) else { return false };
        let is_simple = client.transaction.watched.is_empty()
            && !has_lost_watch(client)
            && self.state.tracking.of(client.id()).is_none();
        let fits = |it: &mut QueuedCommands| {
            is_simple
                && !it.aborted
                && it.bytes <= BYTES_MAX
                && (1..=COMMANDS_MAX).contains(&it.commands.len())
        };
        let Some(queued) = client.transaction.commands.take_if(fits) else { return false };
        let index = client.database();
        // A PUBLISH could get out of order with a script's messages, or with a subscriber's reply.
        let may_publish =
            !client.subscribed() && queued.commands.iter().all(|(spec, _)| spec.scope != Scope::Script);
        let joins = queued.commands.iter().all(|(spec, args)| {
            let args = args_of(args);
            let route = (spec.scope == Scope::Keys).then(|| route_command(self.raft, index, spec, &args));
            self.connections.acl_denial(connection, spec, &args).is_none()
                && match spec.scope {
                    Scope::Keys | Scope::Script => {
                        self.joins_pipeline(connection, spec, &args, route.as_ref())
                    }
                    _ => spec.is_publish() && may_publish && !self.state.pipeline.is_full(),
                }
        });
        if let Some(client) = self.connections.get(connection) {
            client.transaction.commands = Some(queued);
        }
        joins
    }

    /// Adds an EXEC that `exec_joins_pipeline` has accepted to the open pipeline.
    pub(crate) fn collect_exec(&mut self, connection: ConnectionId) {
        let Some(client) = self.connections.get(connection) else { return };
        let Some(queued) = client.transaction.commands.take() else { return };
        let (index, protocol) = (client.database(), client.protocol());
        let watched = client.transaction.take_watched();
        match self.push_exec(connection, index, protocol, &queued) {
            Ok(ticket) => {
                if let Some(client) = self.connections.get(connection) {
                    client.reroute.keep_transaction(ticket, KeptTransaction::new(queued, watched));
                }
            }
            Err(error) => self.connections.reply_error(connection, error),
        }
    }

    /// Routes the queued commands, and adds their EXEC to the open pipeline. The error is the client's reply.
    fn push_exec(
        &mut self,
        connection: ConnectionId,
        index: DatabaseIndex,
        protocol: Protocol,
        queued: &QueuedCommands,
    ) -> Result<ReplyTicket, String> {
        exec_shortage(self.connections, self.env, self.raft, self.coordinator, queued).map_or(Ok(()), Err)?;
        let routes =
            queued.commands.iter().map(|(spec, args)| ExecRoute::of(self.raft, index, spec, &args_of(args)));
        let mut routes: SmallVec<_, 4> = routes.collect();
        let is_optimistic = ExecRoute::share_workspace(&mut routes).is_some();
        let (mut commands, mut parts) = (Vec::with_capacity(routes.len()), Vec::with_capacity(routes.len()));
        for (&(spec, ref args), route) in queued.commands.iter().zip(&routes) {
            let args = args_of(args);
            if spec.is_publish() {
                commands.push(Queued::Publish(spec, message_of(spec, &args)));
                continue;
            }
            let command = invocation_in(self.env, self.raft, index, protocol, spec, &args)
                .map_err(|error| exec_abort(&error))?;
            self.state.history.record_key_accesses(self.raft, index, spec, &args);
            let (parts_before, mut merge) = (parts.len(), Merge::Same);
            match route {
                ExecRoute::One(group) => parts.push((*group, command)),
                ExecRoute::Split(split) => {
                    parts.extend(split.parts(&command));
                    merge = split.merge.clone();
                }
                _ => parts.push((self.raft.local_group_at(index).unwrap_or(OPTIMISTIC), command)),
            }
            commands.push(Queued::OnKeys(Merged {
                spec,
                protocol,
                parts: parts.len() - parts_before,
                merge,
            }));
        }
        for (_, part) in &parts {
            self.state.pipeline.expect_reply(self.env, self.raft.peeker().estimate_read(part));
        }
        let ticket = self.connections.ticket(connection, None);
        self.state.pipeline.push_exec(ticket, is_optimistic, commands, &parts);
        Ok(ticket)
    }
}
