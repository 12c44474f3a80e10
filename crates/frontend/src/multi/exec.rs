//! EXEC: checks and submits a transaction.

use super::advance::scripts_to_cache;
use super::order::Ordered;
use super::plan::{ExecPlan, exec_abort};
use super::watch::has_lost_watch;
use super::{PendingExec, QueuedCommands, ReplyPart, WatchedKey};
use crate::connection::Connections;
use crate::connection::oversized::NO_ROOM;
use crate::frontend::Frontend;
use crate::tracking::Invalidator;
use base::{DatabaseIndex, GroupId, OrdMap};
use bytes::Bytes;
use command::{Scope, Spec, id};
use coordinator::Coordinator;
use coordinator::commit::flush_marks::add_flush_marks;
use coordinator::commit::has_writes;
use coordinator::commit::pipeline::OPTIMISTIC;
use coordinator::optimistic::{OccOwner, Plan};
use coordinator::split::Replies;
use env::request::{ConnectionId, ReplyTicket, Waiter};
use env::{Env, Io};
use multiraft::MultiRaft;
use resp::Writer;
use shard::errors::{NO_REPLICAS, OUT_OF_MEMORY, RequestError};
use shard::op::{Op, Transaction, args_of};
use shard::scripting::step::CallGuard;
use shard::workspace::OwnedInvocation;
use std::sync::Arc;

type Guards = OrdMap<usize, Arc<dyn CallGuard>>;

impl Invalidator<'_> {
    /// Applies CLIENT TRACKING to the reads and writes of the transaction that is being submitted.
    fn track_transaction(&mut self, connection: ConnectionId, index: DatabaseIndex, queued: &QueuedCommands) {
        if queued.commands.iter().any(|(spec, _)| spec.scope == Scope::Script) {
            self.track_script_reply(connection);
        }
        let is_of_data =
            |spec: &Spec| spec.scope == Scope::Keys || (spec.scope == Scope::Cluster && spec.is_write());
        for (spec, owned) in queued.commands.iter().filter(|(spec, _)| is_of_data(spec)) {
            let args = args_of(owned);
            let keys = spec.keys(&args);
            let observed = keys
                .iter()
                .all(|key| self.tracking.observes_changes(self.raft, self.raft.group_at(index, key)));
            if spec.is_write() {
                self.track_write(connection, observed, spec, &args);
            } else if self.track_read(connection, spec, &args) {
                self.connections.track_reply(connection);
                if !observed {
                    self.invalidate_read(connection, spec, &args);
                }
            }
        }
    }
}

impl Frontend<'_> {
    /// True if a client's EXEC must wait until the databases that it swaps are fenced, so that no other
    /// client's command comes between the transaction's commands and the swap. The EXEC is then parsed again.
    pub(crate) fn must_prepare_exec(&mut self, connection: ConnectionId) -> Result<bool, RequestError> {
        let Some(client) = self.connections.get(connection) else { return Ok(false) };
        let swaps = client.transaction.contains(|spec| spec.id == id::SWAPDB);
        let is_on_keys = |spec: &Spec| !matches!(spec.scope, Scope::Connection | Scope::Node);
        let has_keys = swaps && (client.transaction.watched() > 0 || client.transaction.contains(is_on_keys));
        let Some(queued) = client.transaction.commands.take_if(|queued| swaps && !queued.aborted) else {
            return Ok(false);
        };
        let result = match self.planner().check_order(connection, &queued) {
            Ok(Ordered { pairs, .. }) if !pairs.is_empty() => {
                self.swapper().prepare_swap(connection, pairs, has_keys)
            }
            _ => Ok(true),
        };
        if let Some(client) = self.connections.get(connection) {
            client.transaction.commands = Some(queued);
        }
        result.map(|is_ready| !is_ready)
    }

    /// Executes the client's queued commands.
    pub(super) fn exec(&mut self, connection: ConnectionId) {
        let Some(client) = self.connections.get(connection) else { return };
        let (protocol, database) = (client.protocol(), client.database());
        let Some(queued) = client.transaction.commands.take() else { return };
        let (has_lost_watch, watched) = (has_lost_watch(client), client.transaction.take_watched());
        if queued.is_dropped {
            return self
                .connections
                .reply_error(connection, format!("EXECABORT Transaction discarded because of: {NO_ROOM}"));
        }
        if queued.aborted {
            self.connections
                .reply_error(connection, "EXECABORT Transaction discarded because of previous errors.");
            return;
        }
        if let Some(why) = exec_shortage(self.connections, self.env, self.raft, self.coordinator, &queued) {
            return self.connections.reply_error(connection, why);
        }
        // A swap counts as a change of the watched keys, even if a second swap has undone it.
        let is_same_database = |key: &WatchedKey| {
            self.raft.database(key.index) == Some(key.database)
                && !self.raft.view().swaps.has_moved(key.database, key.epoch)
        };
        if has_lost_watch || !watched.iter().all(is_same_database) {
            self.connections.reply_now(connection, |out| Writer::new(out, protocol).null_array());
            return;
        }
        if watched.is_empty() && self.exec_as_local_read(connection, &queued) {
            return self.keep_held_exec(connection, queued);
        }
        let new_scripts = scripts_to_cache(self.raft, self.coordinator, &queued);
        let ordered = match self.planner().check_order(connection, &queued) {
            Ok(ordered) => ordered,
            Err(why) => return self.connections.reply_error(connection, exec_abort(&why)),
        };
        let Ordered { denied, protocols, loaded_scripts, .. } = &ordered;
        loaded_scripts.iter().for_each(|text| _ = self.coordinator.cache_script(self.raft, text));
        let mut routes = match self.planner().route_transaction(database, &queued, denied) {
            Ok(routes) => routes,
            Err(error) => return self.connections.reply_error(connection, error),
        };
        self.prepare_searches(connection, &queued, denied, &mut routes);
        let ExecPlan { mut parts, mut shards, merges } =
            match self.planner().plan_transaction(&queued, denied, &routes, &watched, database, protocols) {
                Ok(plan) => plan,
                Err(error) => return self.connections.reply_error(connection, error),
            };
        for ((spec, owned), _) in queued.commands.iter().zip(denied).filter(|(_, denied)| denied.is_none()) {
            self.state.history.record_key_accesses(self.raft, database, spec, &args_of(owned));
        }
        self.place_ordered_parts(connection, &queued, &ordered, &mut parts);
        if let Some((group, receipt)) =
            self.state.swaps.swap_receipt_of(self.connections, self.raft, connection)
        {
            shards.entry(group).or_default().receipts.push(receipt);
        }
        add_flush_marks(self.env, self.raft, &mut shards);
        let only = shards.first_key_value().map(|(group, _)| *group).filter(|_| shards.len() == 1 && !merges);
        let ticket = self.connections.ticket(connection, only);
        if shards.is_empty() {
            drop(shards);
            drop(routes);
            return self.reply_to_exec(
                ticket,
                PendingExec { parts, queued, watched, new_scripts },
                Replies::default(),
                Vec::new(),
            );
        }
        self.connections.suspend(connection);
        let tracked = self.state.tracking.caches_replies(self.connections, connection);
        if !self.state.tracking.is_empty() {
            self.invalidator().track_transaction(connection, database, &queued);
        }
        let id = self.raft.database(database).unwrap_or_default();
        let epoch = self.state.swaps.client_epoch(self.connections, self.raft, connection, id);
        for part in shards.values_mut() {
            part.epoch = epoch;
            part.commands.iter_mut().for_each(|command| command.epoch = epoch);
        }
        // The result arrives in a later step, so `executing` can be set after the submission.
        self.submit_exec(ticket, shards, only, tracked, guards_by_request(ordered.guards, &parts));
        drop(routes);
        if let Some(client) = self.connections.get(connection) {
            client.transaction.executing = Some(PendingExec { parts, queued, watched, new_scripts });
        }
    }

    /// Replaces the reply parts of prepared SWAPDB commands, and of key counts read before the commit.
    fn place_ordered_parts(
        &mut self,
        connection: ConnectionId,
        queued: &QueuedCommands,
        ordered: &Ordered,
        parts: &mut [ReplyPart],
    ) {
        for &(position, count) in
            ordered.swaps.iter().filter(|_| self.state.swaps.has_prepared_swap(self.connections, connection))
        {
            let (spec, args) = &queued.commands[position];
            parts[position] = ReplyPart::Swap(spec, args.clone(), count);
        }
        for &position in &ordered.in_advance {
            let ((spec, args), protocol) = (&queued.commands[position], ordered.protocols[position]);
            parts[position] = ReplyPart::Ready(
                spec,
                self.inspector().reply_with_key_counts(connection, protocol, spec, &args_of(args), None),
            );
        }
    }

    /// Submits the sub-transactions: as an optimistic transaction, to the `only` shard, or for two-phase
    /// commit.
    fn submit_exec(
        &mut self,
        ticket: ReplyTicket,
        mut shards: OrdMap<GroupId, Transaction<'_>>,
        only: Option<GroupId>,
        is_tracking: bool,
        guards: Guards,
    ) {
        if let Some(commands) = shards.remove(&OPTIMISTIC) {
            let requests = commands.commands.iter().map(OwnedInvocation::of).collect();
            let watched = shards.values().flat_map(|part| &part.watched);
            let watched =
                watched.map(|of| (of.database, Bytes::copy_from_slice(of.key), of.version)).collect();
            let user = self.connections.restricted_user(ticket.connection());
            let plan = Plan {
                owner: OccOwner::Exec(ticket),
                since: self.connections.timeout_start(ticket),
                requests,
                watched,
                user,
                is_tracking,
                can_batch: false,
                guards,
                receipt: shards.iter().find_map(|(group, part)| Some((*group, part.receipts.first()?.id))),
            };
            self.coordinator.start_occ(&mut Io::new(self.env, self.connections), self.raft, plan);
            return;
        }
        let only = only.and_then(|group| Some((group, shards.remove(&group)?)));
        let Some((group, transaction)) = only else {
            let io = &mut Io::new(self.env, self.connections);
            return self.coordinator.commit_in_batch(io, self.raft, ticket, shards);
        };
        let writes = has_writes(&transaction);
        let op = Op::Transaction(transaction);
        if writes {
            self.write(group, Waiter::Exec(ticket), &op);
        } else {
            self.read(group, Waiter::Exec(ticket), &op);
        }
    }
}

/// The error for a transaction that lacks replicas for a write, or memory for a script. The shards check
/// the memory for all other commands.
pub(super) fn exec_shortage(
    connections: &mut Connections,
    env: &mut Env,
    raft: &mut MultiRaft,
    coordinator: &mut Coordinator,
    queued: &QueuedCommands,
) -> Option<String> {
    let abort = |why| format!("EXECABORT Transaction discarded because of: {why}");
    if raft.lacks_replicas() && queued.commands.iter().any(|(spec, _)| spec.is_write()) {
        return Some(abort(NO_REPLICAS));
    }
    let mut scripts = queued.commands.iter().filter(|(spec, _)| spec.scope == Scope::Script).peekable();
    scripts.peek()?;
    raft.evictor().free_memory(&mut Io::new(env, connections));
    let is_refused = raft.memory_view().is_out_of_memory()
        && scripts.any(|(spec, args)| coordinator.script_needs_memory(raft, spec, &args[1]));
    is_refused.then(|| abort(OUT_OF_MEMORY))
}

/// Renumbers guards from positions in the queue to positions among the commands on keys.
fn guards_by_request(mut guards: Guards, parts: &[ReplyPart]) -> Guards {
    if guards.is_empty() {
        return guards;
    }
    let on_keys = (0..parts.len()).filter(|position| matches!(parts[*position], ReplyPart::Shard(..)));
    on_keys.enumerate().filter_map(|(request, position)| Some((request, guards.remove(&position)?))).collect()
}
