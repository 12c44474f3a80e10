//! EXEC: submits a planned transaction, and assembles its reply.

use super::plan::OPTIMISTIC;
use super::{PendingExec, QueuedCommands, ReplyPart, WatchedKey};
use crate::auth::log::Context;
use crate::connection::multipart::MultipartReply;
use crate::frontend::Frontend;
use base::{DatabaseIndex, GroupId};
use bytes::Bytes;
use catalog::acl::permissions::Denied;
use command::{Scope, Spec, id};
use coordinator::commit::replies_of;
use coordinator::optimistic::{OccOwner, Plan};
use coordinator::split::{Merge, Replies, merge};
use env::Io;
use env::request::{ConnectionId, ReplyTicket, Waiter};
use resp::Writer;
use shard::errors::{NO_REPLICAS, RequestError};
use shard::op::{Op, Transaction, args_of};
use shard::workspace::OwnedInvocation;
use smallvec::SmallVec;
use std::collections::BTreeMap;

impl Frontend<'_> {
    /// Executes the client's queued commands.
    pub(super) fn exec(&mut self, connection: ConnectionId) {
        let Some(client) = self.connections.get(connection) else { return };
        let (protocol, database) = (client.protocol, client.database);
        let Some(queued) = client.transaction.commands.take() else { return };
        let watched = std::mem::take(&mut client.transaction.watched);
        if queued.aborted {
            self.reply_error(connection, "EXECABORT Transaction discarded because of previous errors.");
            return;
        }
        if self.raft.lacks_replicas() && queued.commands.iter().any(|(spec, _)| spec.is_write()) {
            self.reply_error(
                connection,
                format_args!("EXECABORT Transaction discarded because of: {NO_REPLICAS}"),
            );
            return;
        }
        // After SWAPDB, a watched index may refer to another database. That counts as a change of the watched
        // keys.
        let is_same_database = |key: &WatchedKey| {
            self.raft.view().databases.get(key.index.0 as usize) == Some(&Some(key.database))
        };
        if !watched.iter().all(is_same_database) {
            self.connections.reply_now(connection, |out| Writer::new(out, protocol).null_array());
            return;
        }
        let commands = queued.commands.iter();
        let denied: Vec<Option<Denied>> =
            commands.map(|(spec, owned)| self.acl_denial(connection, spec, &args_of(owned))).collect();
        let mut routes = match self.route_transaction(database, &queued, &denied) {
            Ok(routes) => routes,
            Err(error) => return self.reply_error(connection, error),
        };
        self.prepare_searches(connection, &queued, &denied, &mut routes);
        let plan = match self.plan_transaction(&queued, &denied, &routes, &watched, database, protocol) {
            Ok(plan) => plan,
            Err(error) => return self.reply_error(connection, error),
        };
        for ((spec, owned), _) in queued.commands.iter().zip(&denied).filter(|(_, denied)| denied.is_none()) {
            self.record_key_accesses(database, spec, &args_of(owned));
        }
        let executing = PendingExec { parts: plan.parts, protocol };
        let shards = plan.shards;
        if shards.is_empty() {
            self.exec_without_shards(connection, executing);
            return;
        }
        let only =
            shards.first_key_value().map(|(group, _)| *group).filter(|_| shards.len() == 1 && !plan.merges);
        let ticket = self.connections.ticket(connection, only);
        if let Some(client) = self.connections.get(connection) {
            client.transaction.executing = Some(executing);
            client.suspend();
        }
        let tracked = self.caches_replies(connection);
        if !self.state.tracking.is_empty() {
            self.track_transaction(connection, database, &queued);
        }
        self.submit_exec(ticket, shards, only, tracked);
    }

    /// Submits the sub-transactions: as an optimistic transaction, to the `only` shard, or for two-phase
    /// commit.
    fn submit_exec(
        &mut self,
        ticket: ReplyTicket,
        mut shards: BTreeMap<GroupId, Transaction<'_>>,
        only: Option<GroupId>,
        is_tracking: bool,
    ) {
        if let Some(commands) = shards.remove(&OPTIMISTIC) {
            let requests = commands.commands.iter().map(OwnedInvocation::of).collect();
            let watched = shards.values().flat_map(|part| &part.watched);
            let watched =
                watched.map(|of| (of.database, Bytes::copy_from_slice(of.key), of.version)).collect();
            let user = self.restricted_user(ticket.connection());
            let plan = Plan {
                owner: OccOwner::Exec(ticket),
                requests,
                watched,
                user,
                is_tracking,
                can_batch: false,
            };
            self.coordinator.start_occ(&mut Io::new(self.env, self.connections), self.raft, plan);
            return;
        }
        let only = only.and_then(|group| Some((group, shards.remove(&group)?)));
        let Some((group, transaction)) = only else {
            return self.coordinator.commit_in_batch(
                &mut Io::new(self.env, self.connections),
                self.raft,
                ticket,
                shards,
            );
        };
        let writes = transaction.commands.iter().any(|invocation| invocation.spec.is_write());
        let op = Op::Transaction(transaction);
        if writes {
            self.write(group, Waiter::Exec(ticket), &op);
        } else {
            self.read(group, Waiter::Exec(ticket), &op);
        }
    }

    /// Does the client tracking for the transaction that is being submitted.
    fn track_transaction(&mut self, connection: ConnectionId, index: DatabaseIndex, queued: &QueuedCommands) {
        if queued.commands.iter().any(|(spec, _)| spec.scope == Scope::Script) {
            self.track_script_reply(connection);
        }
        let is_of_data =
            |spec: &Spec| spec.scope == Scope::Keys || (spec.scope == Scope::Cluster && spec.is_write());
        for (spec, owned) in queued.commands.iter().filter(|(spec, _)| is_of_data(spec)) {
            let args = args_of(owned);
            let keys = spec.keys(&args);
            let observed = keys.iter().all(|key| self.observes_changes(self.raft.group_at(index, key)));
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

    /// Handles the result of an optimistic transaction: its commands' replies, or none if a watched key had
    /// changed.
    pub(crate) fn handle_exec_optimistic(
        &mut self,
        ticket: ReplyTicket,
        outcome: Result<Vec<Vec<u8>>, RequestError>,
    ) {
        let committed = outcome.map(|replies| {
            let mut all = Vec::new();
            for reply in &replies {
                // Replies are bounded far below 4 GiB.
                all.extend_from_slice(&(reply.len() as u32).to_le_bytes());
                all.extend_from_slice(reply);
            }
            (!replies.is_empty()).then(|| BTreeMap::from([(OPTIMISTIC, all.into())]))
        });
        self.finish_exec(ticket, replies_of(&committed));
    }

    /// Handles the result of a single-shard transaction.
    pub fn handle_exec_single_shard(
        &mut self,
        ticket: ReplyTicket,
        group: GroupId,
        outcome: Result<Bytes, RequestError>,
    ) {
        let committed = outcome.map(|outcome| {
            (outcome.first() == Some(&1)).then(|| BTreeMap::from([(group, outcome.slice(1..))]))
        });
        self.finish_exec(ticket, replies_of(&committed));
    }

    /// Replies to EXEC, given its shards' replies (`None` if a watched key had changed) or an error.
    pub(crate) fn finish_exec(
        &mut self,
        ticket: ReplyTicket,
        replies: Result<Option<Replies<'_>>, &RequestError>,
    ) {
        let Some(client) = self.connections.of(ticket) else { return };
        let Some(executing) = client.transaction.executing.take() else { return };
        match replies {
            Ok(replies) => self.reply_to_exec(ticket, &executing, replies),
            Err(error) if error.is_out_of_memory() => {
                let error =
                    [b"-EXECABORT Transaction discarded because of: ", &error.to_resp()[1..]].concat();
                self.connections.reply(ticket, &error);
            }
            Err(error) => self.connections.reply(ticket, &error.to_resp()),
        }
    }

    /// Adds the shards' reply to a command. That to a flush waits until its indexes are dropped.
    #[inline]
    fn add_shard_part(
        &mut self,
        parts: &MultipartReply,
        connection: ConnectionId,
        spec: &'static Spec,
        reply: &[u8],
    ) {
        if self.flushed_indexes(connection, spec).is_none() {
            return self.connections.add_part(parts, spec, reply);
        }
        let from = self.connections.begin_part(parts, spec);
        let ticket = self.connections.ticket(connection, None);
        self.connections.suspend(connection);
        self.reply_after_flush(ticket, spec, reply);
        self.connections.end_part(parts, from);
    }

    /// Executes a transaction that involves no shard.
    fn exec_without_shards(&mut self, connection: ConnectionId, executing: PendingExec) {
        let ticket = self.connections.ticket(connection, None);
        self.reply_to_exec(ticket, &executing, Some(Replies::default()));
    }

    /// Assembles EXEC's reply from the shards' replies and from the commands that run on this node, which may
    /// reply later.
    fn reply_to_exec(&mut self, ticket: ReplyTicket, executing: &PendingExec, replies: Option<Replies<'_>>) {
        let connection = ticket.connection();
        let mut first = Vec::new();
        let mut writer = Writer::new(&mut first, executing.protocol);
        let Some(mut replies) = replies else {
            writer.null_array();
            return self.connections.reply(ticket, &first);
        };
        writer.array(executing.parts.len());
        let Some(parts) = self.connections.begin_parts(ticket, &first) else { return };
        for part in &executing.parts {
            match part {
                ReplyPart::Shard(spec, groups, how) => {
                    let given: SmallVec<[(GroupId, &[u8]); 2]> =
                        groups.iter().map(|group| (*group, replies.next(*group))).collect();
                    match (&given[..], how) {
                        ([(_, only)], Merge::Same) => self.add_shard_part(&parts, connection, spec, only),
                        _ => {
                            let (mut reply, seed) = (Vec::new(), self.env.rng().next_u64());
                            merge(how, spec, executing.protocol, &given, seed, &mut reply);
                            self.add_shard_part(&parts, connection, spec, &reply);
                        }
                    }
                }
                ReplyPart::Search(search, groups) => {
                    let pins = groups
                        .iter()
                        .map(|group| (*group, Bytes::copy_from_slice(replies.next(*group))))
                        .collect();
                    let from = self.connections.begin_part(&parts, search.spec());
                    self.continue_pinned_search(connection, (**search).clone(), pins);
                    self.connections.end_part(&parts, from);
                }
                ReplyPart::Denied(spec, owned, denied) => {
                    self.log_acl_denial(connection, spec, &args_of(owned), *denied, Context::Multi);
                    let from = self.connections.begin_part(&parts, spec);
                    self.reply_error(connection, denied.text_at_exec(spec));
                    self.connections.reject_part(&parts, from);
                }
                ReplyPart::Node(spec, owned) => {
                    let args = args_of(owned);
                    let from = self.connections.begin_part(&parts, spec);
                    match spec.id {
                        id::UNWATCH => self.transaction_command(connection, spec, &args),
                        _ => self.run_node_command(connection, spec, &args),
                    }
                    self.connections.end_part(&parts, from);
                }
            }
        }
        self.connections.end_parts(parts);
    }
}
