//! An EXEC as one request of its connection's pipeline. Such a transaction has only commands on keys, plus
//! either scripts or PUBLISH commands. It watches no keys, so the connection can go on while it is pending.

use super::exec::exec_shortage;
use super::plan::exec_abort;
use super::{KeptTransaction, QueuedCommands};
use crate::databases::invocation_in;
use crate::dispatch::route::{Route, route_command};
use crate::frontend::Frontend;
use crate::pubsub::message_of;
use base::DatabaseIndex;
use command::Scope;
use coordinator::commit::pipeline::{BYTES_MAX, COMMANDS_MAX, Merged, OPTIMISTIC, Queued};
use coordinator::split::Merge;
use env::request::{ConnectionId, ReplyTicket};
use resp::Protocol;
use shard::op::args_of;

impl Frontend<'_> {
    /// Whether a client's EXEC can join the pipeline that is being collected, or open one.
    pub(crate) fn exec_joins_pipeline(&mut self, connection: ConnectionId) -> bool {
        let Some(client) = self.connections.get(connection) else { return false };
        let is_simple =
            client.transaction.watched.is_empty() && self.state.tracking.of(client.id()).is_none();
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
        match self.push_exec(connection, index, protocol, &queued) {
            Ok(ticket) => {
                if let Some(client) = self.connections.get(connection) {
                    client.reroute.keep_transaction(
                        ticket,
                        KeptTransaction { commands: Some(queued), watched: Vec::new() },
                    );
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
        let mut on_keys = Vec::with_capacity(queued.commands.len());
        for (spec, args) in queued.commands.iter().filter(|(spec, _)| !spec.is_publish()) {
            let args = args_of(args);
            let route = match spec.scope {
                Scope::Script => Route::Optimistic,
                _ => route_command(self.raft, index, spec, &args),
            };
            let invocation = invocation_in(self.env, self.raft, index, protocol, spec, &args);
            on_keys.push((invocation.map_err(|error| exec_abort(&error))?, route));
        }
        let is_optimistic = on_keys.iter().any(|(command, route)| route.is_optimistic(command.spec));
        let (mut commands, mut parts) =
            (Vec::with_capacity(queued.commands.len()), Vec::with_capacity(on_keys.len()));
        let mut on_keys = on_keys.iter();
        for &(spec, ref args) in &queued.commands {
            if spec.is_publish() {
                commands.push(Queued::Publish(spec, message_of(spec, &args_of(args))));
                continue;
            }
            let (command, route) = on_keys.next().expect("each other command is routed");
            self.state.history.record_key_accesses(self.raft, index, spec, &command.args);
            let (parts_before, mut merge) = (parts.len(), Merge::Same);
            match route {
                Route::One(group) if !is_optimistic => parts.push((*group, command.clone())),
                Route::Split(split) if !is_optimistic => {
                    parts.extend(split.parts(command));
                    merge = split.merge.clone();
                }
                _ => parts.push((self.raft.local_group_at(index).unwrap_or(OPTIMISTIC), command.clone())),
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
