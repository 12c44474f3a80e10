//! Assembles EXEC's reply from the shards' replies, and runs the commands that need no shard. If such a
//! command completes asynchronously, as a catalog change does, the next command waits for it.

use super::advance::cached_source;
use super::order::may_read_mapping;
use super::{KeptTransaction, MultiState, PendingExec, QueuedCommands, ReplyPart};
use crate::auth::log::Context;
use crate::connection::multipart::MultipartReply;
use crate::flushes::{indexes_flushed_by, indexes_flushed_by_script};
use crate::frontend::Frontend;
use crate::tracking::Invalidator;
use base::{DatabaseId, GroupId, OrdMap, OrdSet, Time};
use bytes::Bytes;
use command::{Scope, Spec, id};
use coordinator::commit::pipeline::OPTIMISTIC;
use coordinator::commit::replies_of;
use coordinator::split::{Merge, Replies, merge};
use env::api::ClientId;
use env::request::{ConnectionId, ReplyTicket};
use resp::Writer;
use shard::errors::RequestError;
use shard::op::args_of;
use shard::scripting::effects::ScriptEffects;
use shard::scripting::step::StepResult;
use smallvec::SmallVec;

/// An EXEC reply that waits for one of its parts, and the shards' replies for the later parts.
#[derive(Debug)]
pub(super) struct PausedReply(Assembly, OrdMap<GroupId, Bytes>);

/// The clients that have disconnected during an EXEC.
#[derive(Debug, Default)]
pub(crate) struct ClosedInExec(OrdSet<ClientId>);

#[derive(Debug)]
struct Assembly {
    ticket: ReplyTicket,
    reply: MultipartReply,
    rest: std::vec::IntoIter<ReplyPart>,
    queued: QueuedCommands,
    /// The effects of an optimistic transaction's remaining commands, in order.
    effects: std::vec::IntoIter<Option<Box<ScriptEffects>>>,
    /// Whether EVAL must cache its script at its turn, because the transaction inspects the cache.
    caches_scripts: bool,
    /// When the timeout of the transaction's searches begins.
    since: Time,
}

impl Invalidator<'_> {
    /// Invalidates the reads that follow CLIENT TRACKING or CLIENT CACHING in a transaction. They were
    /// executed before that command and weren't tracked, so their replies must not be cached. The effect of
    /// CLIENT CACHING then ends.
    fn finish_transaction(&mut self, connection: ConnectionId, queued: &QueuedCommands) {
        let behind = queued
            .commands
            .iter()
            .skip_while(|(spec, _)| !matches!(spec.id, id::CLIENT_TRACKING | id::CLIENT_CACHING));
        for (spec, owned) in behind.filter(|(spec, _)| spec.is_readonly() || spec.scope == Scope::Script) {
            if self.tracking.caches_replies(self.connections, connection) {
                self.invalidate_read(connection, spec, &args_of(owned));
            }
        }
        if queued.commands.iter().any(|(spec, _)| spec.id == id::CLIENT_CACHING) {
            self.tracking.end_caching(self.connections, connection, b"exec");
        }
    }
}

impl Frontend<'_> {
    /// Handles the results of an optimistic EXEC: one for each command, or none if a watched key had changed.
    pub(crate) fn handle_exec_optimistic(
        &mut self,
        ticket: ReplyTicket,
        outcome: Result<Vec<StepResult>, RequestError>,
    ) {
        let committed = outcome.as_ref().map_err(Clone::clone).map(|results| {
            let mut all = Vec::new();
            for StepResult { reply, .. } in results {
                // Replies are bounded far below 4 GiB.
                all.extend_from_slice(&(reply.len() as u32).to_le_bytes());
                all.extend_from_slice(reply);
            }
            (!results.is_empty()).then(|| OrdMap::from([(OPTIMISTIC, all.into())]))
        });
        let effects = outcome.into_iter().flatten().map(|result| result.effects).collect();
        self.finish_exec_with(ticket, replies_of(&committed), effects);
    }

    /// Handles the result of a single-shard transaction.
    pub fn handle_exec_single_shard(
        &mut self,
        ticket: ReplyTicket,
        group: GroupId,
        outcome: Result<Bytes, RequestError>,
    ) {
        let committed = outcome.map(|outcome| {
            (outcome.first() == Some(&1)).then(|| OrdMap::from([(group, outcome.slice(1..))]))
        });
        self.finish_exec(ticket, replies_of(&committed));
    }

    /// Replies to EXEC, given its shards' replies (`None` if a watched key had changed) or an error.
    pub(crate) fn finish_exec(
        &mut self,
        ticket: ReplyTicket,
        replies: Result<Option<Replies<'_>>, &RequestError>,
    ) {
        self.finish_exec_with(ticket, replies, Vec::new());
    }

    /// Keeps the state of a closed connection while its EXEC still has commands to run on this node, so that
    /// the whole transaction takes effect. Returns whether the state is kept.
    pub(crate) fn keep_for_exec(&mut self, id: ClientId) -> bool {
        let Some(client) = self.connections.find(id).and_then(|it| self.connections.get(it)) else {
            return false;
        };
        let MultiState { executing, paused, .. } = &client.transaction;
        let mut left = executing.iter().flat_map(|it| &it.parts);
        let is_kept = paused.is_some()
            || left.any(|part| match part {
                ReplyPart::Shard(spec, ..) => matches!(spec.id, id::FLUSHDB | id::FLUSHALL),
                part => matches!(part, ReplyPart::Node(..) | ReplyPart::Swap(..)),
            });
        if is_kept {
            client.disconnect_at(0);
            self.state.closed_in_exec.0.insert(id);
        }
        is_kept
    }

    /// Removes the closed connections that `keep_for_exec` has kept, once their EXEC has ended.
    pub(crate) fn tick_closed_in_exec(&mut self) {
        std::mem::take(&mut self.state.closed_in_exec.0)
            .into_iter()
            .for_each(|id| self.handle_client_closed(id));
    }

    /// Continues a paused EXEC reply once the part that it waits for is answered.
    #[inline]
    pub(crate) fn continue_exec_reply(&mut self, connection: ConnectionId) {
        let client = self.connections.get(connection).filter(|client| !client.awaits_part());
        if let Some(paused) = client.and_then(|client| client.transaction.paused.take()) {
            let PausedReply(assembly, replies) = *paused;
            self.assemble(Assembly { since: self.env.now(), ..assembly }, Replies::of(&replies));
            self.release_unused_swap(connection);
        }
    }

    /// Replies to an EXEC whose commands on keys have committed.
    pub(super) fn reply_to_exec(
        &mut self,
        ticket: ReplyTicket,
        executing: PendingExec,
        replies: Replies<'_>,
        effects: Vec<Option<Box<ScriptEffects>>>,
    ) {
        let PendingExec { parts, queued, new_scripts, .. } = executing;
        let mut first = Vec::new();
        Writer::new(&mut first, resp::Protocol::Resp2).array(parts.len());
        let Some(reply) = self.connections.begin_parts(ticket, &first) else {
            return self.emit_all_effects(ticket, effects);
        };
        new_scripts.into_iter().for_each(|sha| self.coordinator.forget_script(sha));
        // The execution of scripts doesn't count against the timeout.
        let has_script = queued.commands.iter().any(|(spec, _)| spec.scope == Scope::Script);
        let since = if has_script { self.env.now() } else { self.env.final_step_start(ticket.since()) };
        let (rest, effects, caches_scripts) =
            (parts.into_iter(), effects.into_iter(), queued.inspects_scripts());
        self.assemble(Assembly { ticket, reply, rest, queued, effects, caches_scripts, since }, replies);
    }

    /// Emits the effects of scripts whose client won't get their replies.
    fn emit_all_effects(&mut self, ticket: ReplyTicket, effects: Vec<Option<Box<ScriptEffects>>>) {
        for own in effects.into_iter().flatten() {
            if let Some(change) = indexes_flushed_by_script(self.env, self.raft, &own.flushed) {
                self.flusher().drop_unawaited(change);
            }
            self.emit_script_effects(Some(ticket), own);
        }
    }

    fn finish_exec_with(
        &mut self,
        ticket: ReplyTicket,
        replies: Result<Option<Replies<'_>>, &RequestError>,
        effects: Vec<Option<Box<ScriptEffects>>>,
    ) {
        let client = self.connections.of(ticket);
        let Some((executing, client)) = client.and_then(|it| Some((it.transaction.executing.take()?, it)))
        else {
            return self.emit_all_effects(ticket, effects);
        };
        match replies {
            Ok(Some(replies)) => {
                // The commands that still run on this node get their full timeout.
                client.restart_timeout(self.env.now());
                self.reply_to_exec(ticket, executing, replies, effects);
            }
            Ok(None) => {
                let mut reply = Vec::new();
                Writer::new(&mut reply, client.protocol()).null_array();
                self.connections.reply(ticket, &reply);
            }
            Err(error) => {
                self.connections.reply(ticket, &exec_error(error));
                if let Some(client) = self.connections.of(ticket).filter(|it| it.reroute.is_rejected(ticket))
                {
                    let PendingExec { queued, watched, .. } = executing;
                    client.reroute.keep_transaction(ticket, KeptTransaction::new(queued, watched));
                }
            }
        }
        self.release_unused_swap(ticket.connection());
    }

    fn assemble(&mut self, mut assembly: Assembly, mut replies: Replies<'_>) {
        let ticket = assembly.ticket;
        while let Some(part) = assembly.rest.next() {
            // The next part needn't wait for a PUBLISH, since a node's messages stay in order, nor for a
            // search, which reads its pinned forks.
            let may_overlap = matches!(part, ReplyPart::Search(..))
                || matches!(part, ReplyPart::Node(spec, _) if spec.is_publish());
            let own_effects =
                matches!(part, ReplyPart::Shard(..)).then(|| assembly.effects.next()?).flatten();
            self.add_exec_part(&assembly, part, own_effects.as_deref(), &mut replies);
            own_effects.into_iter().for_each(|own| self.emit_script_effects(Some(ticket), own));
            if let Some(client) = self.connections.of(ticket).filter(|it| !may_overlap && it.awaits_part()) {
                assembly.reply.outlive_command();
                client.suspend();
                client.transaction.paused = Some(Box::new(PausedReply(assembly, replies.to_parts())));
                return;
            }
        }
        if !self.state.tracking.is_empty() {
            self.invalidator().finish_transaction(ticket.connection(), &assembly.queued);
        }
        self.connections.end_parts(assembly.reply);
    }

    fn add_exec_part(
        &mut self,
        assembly: &Assembly,
        part: ReplyPart,
        effects: Option<&ScriptEffects>,
        replies: &mut Replies<'_>,
    ) {
        let (connection, parts) = (assembly.ticket.connection(), &assembly.reply);
        match part {
            ReplyPart::Shard(spec, database, groups, how) => {
                if assembly.caches_scripts {
                    let commands = &assembly.queued.commands;
                    let (_, args) = &commands[commands.len() - assembly.rest.len() - 1];
                    cached_source(spec, args).map(|source| self.coordinator.cache_script(self.raft, source));
                }
                let given: SmallVec<(GroupId, &[u8]), 2> =
                    groups.iter().map(|group| (*group, replies.next(*group))).collect();
                if let ([(_, only)], Merge::Same) = (&given[..], &how) {
                    return self.add_shard_part(assembly, spec, database, effects, only);
                }
                let Some(protocol) = self.connections.at(connection).map(|it| it.protocol()) else { return };
                let (mut reply, seed) = (Vec::new(), self.env.rng().next_u64());
                merge(&how, spec, protocol, &given, seed, &mut reply);
                self.add_shard_part(assembly, spec, database, effects, &reply);
            }
            ReplyPart::Search(search, groups) => {
                let pins = groups
                    .iter()
                    .map(|group| (*group, Bytes::copy_from_slice(replies.next(*group))))
                    .collect();
                let from = self.connections.begin_part(parts, search.spec());
                self.continue_pinned_search(connection, *search, pins, assembly.since);
                self.connections.end_part(parts, from);
            }
            ReplyPart::Denied(spec, owned, denied) => {
                self.log_acl_denial(connection, spec, &args_of(&owned), denied, Context::Multi);
                let from = self.connections.begin_part(parts, spec);
                self.connections.reply_error(connection, denied.text_at_exec(spec));
                self.connections.reject_part(parts, from);
            }
            ReplyPart::Ready(spec, reply) => self.connections.add_part(parts, spec, &reply),
            ReplyPart::Swap(spec, owned, count) => {
                let from = self.connections.begin_part(parts, spec);
                self.swapper().commit_swap(connection, &args_of(&owned), count);
                self.connections.end_part(parts, from);
            }
            ReplyPart::Node(spec, owned) => {
                let args = args_of(&owned);
                let error = self.state.swaps.swap_order_error(self.connections, self.raft, connection);
                if let Some(error) = error.filter(|_| may_read_mapping(spec, &args)) {
                    return self.connections.add_part(parts, spec, error.as_bytes());
                }
                let from = self.connections.begin_part(parts, spec);
                match spec.id {
                    id::UNWATCH => self.transaction_command(connection, spec, &args),
                    _ => self.run_node_command(connection, spec, &args),
                }
                self.connections.end_part(parts, from);
            }
        }
    }

    /// Adds the shards' reply to one command as a part. If the command is a flush, or a script whose
    /// `effects` include a flush, the part waits until the search indexes are dropped.
    #[inline]
    fn add_shard_part(
        &mut self,
        assembly: &Assembly,
        spec: &'static Spec,
        database: DatabaseId,
        effects: Option<&ScriptEffects>,
        reply: &[u8],
    ) {
        let change = indexes_flushed_by(self.raft, spec, database, reply);
        let Some(change) =
            change.or_else(|| indexes_flushed_by_script(self.env, self.raft, &effects?.flushed))
        else {
            return self.connections.add_part(&assembly.reply, spec, reply);
        };
        let from = self.connections.begin_part(&assembly.reply, spec);
        let ticket = self.connections.ticket(assembly.ticket.connection(), None);
        self.changer().drop_after_deletion(ticket, change, Some(Bytes::copy_from_slice(reply)));
        self.connections.end_part(&assembly.reply, from);
    }
}

/// The reply to an EXEC that has failed as a whole.
pub(crate) fn exec_error(error: &RequestError) -> Bytes {
    match error.to_resp() {
        reply if error.is_out_of_memory() => {
            [b"-EXECABORT Transaction discarded because of: ", &reply[1..]].concat().into()
        }
        reply => reply,
    }
}
