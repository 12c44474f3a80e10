//! An EXEC as one request of its connection's pipeline. Such a transaction has only commands on keys, plus
//! either scripts or PUBLISH commands. It watches no keys, so the connection can go on while it is pending.

use super::exec::exec_shortage;
use super::plan::ExecPlan;
use super::{KeptTransaction, QueuedCommands, ReplyPart};
use crate::dispatch::route::route_command;
use crate::frontend::Frontend;
use crate::pubsub::message_of;
use base::{DatabaseIndex, OrdMap};
use command::Scope;
use coordinator::commit::pipeline::{BYTES_MAX, COMMANDS_MAX, Merged, OPTIMISTIC, Queued};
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

    /// Plans a transaction and adds it to the open pipeline. The error is the client's reply.
    fn push_exec(
        &mut self,
        connection: ConnectionId,
        index: DatabaseIndex,
        protocol: Protocol,
        queued: &QueuedCommands,
    ) -> Result<ReplyTicket, String> {
        exec_shortage(self.connections, self.env, self.raft, self.coordinator, queued).map_or(Ok(()), Err)?;
        let (denied, protocols) = (vec![None; queued.commands.len()], vec![protocol; queued.commands.len()]);
        let routes = self.planner().route_transaction(index, queued, &denied)?;
        let ExecPlan { shards, parts: layout, .. } =
            self.planner().plan_transaction(queued, &denied, &routes, &[], index, &protocols)?;
        let mut by_shard: OrdMap<_, _> =
            shards.iter().map(|(group, part)| (*group, part.commands.iter())).collect();
        let (local, mut commands, mut parts) = (self.raft.local_group_at(index), Vec::new(), Vec::new());
        for (part, (spec, args)) in layout.into_iter().zip(&queued.commands) {
            let ReplyPart::Shard(spec, _, groups, merge) = part else {
                commands.push(Queued::Publish(spec, message_of(spec, &args_of(args))));
                continue;
            };
            self.state.history.record_key_accesses(self.raft, index, spec, &args_of(args));
            commands.push(Queued::OnKeys(Merged { spec, protocol, parts: groups.len(), merge }));
            for group in groups {
                let part = by_shard.get_mut(&group).and_then(Iterator::next).expect("the plan has each part");
                self.state.pipeline.expect_reply(self.env, self.raft.peeker().estimate_read(part));
                parts.push((local.unwrap_or(group), part));
            }
        }
        let ticket = self.connections.ticket(connection, None);
        self.state.pipeline.push_exec(ticket, shards.contains_key(&OPTIMISTIC), commands, &parts);
        Ok(ticket)
    }
}
