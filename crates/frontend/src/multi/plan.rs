//! Plans an EXEC: routes each queued command, and builds the shards' sub-transactions and the layout of the
//! reply.

use super::{QueuedCommands, ReplyPart, WatchedKey};
use crate::auth::Users;
use crate::connection::Connections;
use crate::cross_shard::scatter::{check_args, shard_of_scan};
use crate::databases::{database_index_of, invocation_in};
use crate::dispatch::route::{Route, route_command};
use crate::frontend::Frontend;
use crate::pubsub::Subscriptions;
use crate::scripts::map_reduce::{NOT_IN_MULTI, is_map_reduce};
use crate::search::Prepared;
use available::Replicator;
use base::{DatabaseIndex, GroupId, OrdMap};
use catalog::acl::permissions::Denied;
use catalog::modes::CROSS_MODE;
use catalog::state::databases::have_same_mode;
use command::{Scope, Spec, id};
use coordinator::Coordinator;
use coordinator::commit::pipeline::OPTIMISTIC;
use coordinator::split::{Merge, Split};
use env::Env;
use env::request::ConnectionId;
use multiraft::MultiRaft;
use resp::Protocol;
use shard::op::{Args, Invocation, Transaction, Watched, args_of};
use smallvec::SmallVec;

const SELECTS_OTHER_MODE: &str =
    "ERR the other database is of another mode, and a transaction stays in one mode. SELECT it before MULTI";

/// The shards' sub-transactions of an EXEC, and the parts of its reply.
pub(super) struct ExecPlan<'a> {
    /// Each shard's sub-transaction.
    pub(super) shards: OrdMap<GroupId, Transaction<'a>>,
    pub(super) parts: Vec<ReplyPart>,
    /// Replies must be merged, even if only one shard is involved.
    pub(super) merges: bool,
}

/// Where a queued command goes.
#[derive(Debug)]
pub(super) enum ExecRoute<'a> {
    /// To one shard.
    One(GroupId),
    /// To several shards, each with its own arguments.
    Split(Box<Split<'a>>),
    /// To these shards, all with the same arguments.
    All(Vec<GroupId>, Merge),
    /// A search. All shards get a pin command with these arguments, which keeps a fork of the index.
    Search(Box<Prepared>, Vec<Vec<u8>>),
    /// To an optimistic transaction on this node, with all other commands of its transaction.
    Optimistic,
    /// To no shard: this node answers the command, or the ACL denies it.
    Node,
}

impl<'a> ExecRoute<'a> {
    /// The route of a queued command that is a script, has keys, or needs no shard.
    #[inline]
    pub(super) fn of(raft: &MultiRaft, index: DatabaseIndex, spec: &Spec, args: &[&'a [u8]]) -> Self {
        match spec.scope {
            Scope::Script => Self::Optimistic,
            Scope::Keys => match route_command(raft, index, spec, args) {
                route if route.is_optimistic(spec) => Self::Optimistic,
                Route::One(group) => Self::One(group),
                Route::Split(split) => Self::Split(split),
                Route::Optimistic => Self::Optimistic,
            },
            Scope::Connection | Scope::Node | Scope::Cluster => Self::Node,
        }
    }

    /// If one command of a transaction is optimistic, makes all its commands on keys optimistic, and returns
    /// the position of that command.
    pub(super) fn share_workspace(routes: &mut [Self]) -> Option<usize> {
        let position = routes.iter().position(|route| matches!(route, Self::Optimistic))?;
        for route in routes.iter_mut().filter(|route| !matches!(route, Self::Node)) {
            *route = Self::Optimistic;
        }
        Some(position)
    }
}

impl<'a> ExecPlan<'a> {
    fn add_search(&mut self, search: &Prepared, pin: &'a [Vec<u8>], groups: Vec<GroupId>) {
        groups.iter().for_each(|group| self.shards.entry(*group).or_default().commands.push(search.pin(pin)));
        self.parts.push(ReplyPart::Search(Box::new(search.clone()), groups));
    }
}

/// A handle that works out how a transaction will run. It submits nothing, and sends no reply.
#[derive(Debug)]
pub(crate) struct Planner<'a> {
    pub(crate) users: &'a Users,
    pub(crate) subscriptions: &'a Subscriptions,
    pub(crate) connections: &'a Connections,
    pub(crate) env: &'a Env,
    pub(crate) raft: &'a MultiRaft,
    pub(crate) coordinator: &'a mut Coordinator,
    pub(crate) available: &'a Replicator,
}

impl Planner<'_> {
    /// Routes each queued command. The error is the client's reply.
    pub(super) fn route_transaction<'a>(
        &self,
        index: DatabaseIndex,
        queued: &'a QueuedCommands,
        denied: &[Option<Denied>],
    ) -> Result<Vec<ExecRoute<'a>>, String> {
        // A transaction's databases all have one mode, so if one is in the local group, all are.
        let own = self.raft.local_group_at(index);
        let alone =
            own.or(self.raft.view().shards.first().copied().filter(|_| self.raft.view().shards.len() == 1));
        let route_of = |spec: &'static Spec, args: &Args<'a>, denied: &Option<Denied>| match spec.scope {
            _ if denied.is_some() => Ok(ExecRoute::Node),
            Scope::Script if is_map_reduce(spec, args) => Err(NOT_IN_MULTI.into()),
            // `prepare_searches` routes a valid search. For an invalid search, this node gives the error.
            Scope::Cluster if spec.group == command::spec::Group::Search => Ok(ExecRoute::Node),
            Scope::Cluster if let Some(alone) = alone => Ok(ExecRoute::One(alone)),
            Scope::Cluster => check_args(spec, args)
                .map(|()| route_over_all(self.raft, spec, args))
                .map_err(|error| error.text().into_owned()),
            _ => Ok(ExecRoute::of(self.raft, index, spec, args)),
        };
        crate::search::check_transaction(&queued.commands).map_err(|error| exec_abort(&error))?;
        let mut routes = Vec::with_capacity(queued.commands.len());
        for ((spec, owned), denied) in queued.commands.iter().zip(denied) {
            routes.push(route_of(spec, &args_of(owned), denied).map_err(|error: String| exec_abort(&error))?);
        }
        if let Some(computes) = ExecRoute::share_workspace(&mut routes) {
            let runs_in_workspace = |spec: &Spec| {
                matches!(spec.id, id::DBSIZE | id::KEYS | id::SCAN | id::FLUSHDB | id::FLUSHALL)
            };
            let over_all =
                queued.commands.iter().zip(denied).filter(|((spec, _), _)| !runs_in_workspace(spec));
            let mut over_all =
                over_all.filter(|((spec, _), denied)| spec.scope == Scope::Cluster && denied.is_none());
            if let Some(((spec, _), _)) = over_all.next() {
                let (all, one) = (spec.name, queued.commands[computes].0.name);
                return Err(exec_abort(&format_args!(
                    "'{all}' concerns all keys, and can't share a transaction with '{one}', which has to see keys of several shards at once. \
                     Send it by itself"
                )));
            }
        }
        Ok(routes)
    }

    /// Builds the sub-transactions and the reply layout. The error is the client's reply.
    pub(super) fn plan_transaction<'a>(
        &self,
        queued: &'a QueuedCommands,
        denied: &[Option<Denied>],
        routes: &'a [ExecRoute<'_>],
        watched: &'a [WatchedKey],
        mut database: DatabaseIndex,
        protocols: &[Protocol],
    ) -> Result<ExecPlan<'a>, String> {
        let parts = Vec::with_capacity(queued.commands.len());
        let mut plan = ExecPlan { shards: OrdMap::new(), parts, merges: false };
        let selected = self.raft.database(database);
        if watched.iter().any(|key| selected.is_some_and(|selected| !have_same_mode(key.database, selected)))
        {
            return Err(exec_abort(&CROSS_MODE));
        }
        for WatchedKey { database, key, version, .. } in watched {
            let watched = Watched { database: *database, key, version: *version };
            // The key's shard may have been split since WATCH.
            plan.shards.entry(self.raft.view().group_of(*database, key)).or_default().watched.push(watched);
        }
        for (((spec, owned), denied), route) in queued.commands.iter().zip(denied).zip(routes) {
            let (spec, args): (&'static Spec, _) = (spec, args_of(owned));
            if let Some(denied) = denied {
                plan.parts.push(ReplyPart::Denied(spec, owned.clone(), *denied));
                continue;
            }
            if matches!(route, ExecRoute::Node) {
                if spec.id == id::SELECT
                    && let Some(index) = database_index_of(self.raft, args[1])
                    && let Some(selected) = self.raft.database(index)
                {
                    if self.raft.database(database).is_some_and(|before| !have_same_mode(before, selected)) {
                        return Err(exec_abort(&SELECTS_OTHER_MODE));
                    }
                    database = index;
                    if let Some(why) = self.available.initial_sync_error(self.env, selected) {
                        return Err(exec_abort(&why));
                    }
                }
                plan.parts.push(ReplyPart::Node(spec, owned.clone()));
                continue;
            }
            if let ExecRoute::Search(search, pin) = route {
                plan.add_search(search, pin, self.raft.view().groups_of(search.database()));
                continue;
            }
            let invocation =
                invocation_in(self.env, self.raft, database, protocols[plan.parts.len()], spec, &args)
                    .map_err(|error| exec_abort(&error))?;
            let mut databases = SmallVec::<_, 1>::from([invocation.database]);
            if spec.id == id::FLUSHALL && !matches!(route, ExecRoute::Optimistic) {
                // For a shard, FLUSHALL is one operation per database.
                let others = self.raft.view().databases_like(invocation.database);
                databases.extend(others.filter(|other| *other != invocation.database));
            }
            let mut groups = SmallVec::new();
            let mut add = |group: GroupId, plan: &mut ExecPlan<'a>| {
                for database in &databases {
                    let part = Invocation { database: *database, ..invocation.clone() };
                    plan.shards.entry(group).or_default().commands.push(part);
                    groups.push(group);
                }
            };
            let merge = match route {
                ExecRoute::Node | ExecRoute::Search(..) => continue,
                ExecRoute::One(group) => {
                    add(*group, &mut plan);
                    Merge::Same
                }
                ExecRoute::Optimistic => {
                    add(OPTIMISTIC, &mut plan);
                    Merge::Same
                }
                ExecRoute::All(all, merge) => {
                    all.iter().for_each(|group| add(*group, &mut plan));
                    plan.merges = true;
                    merge.clone()
                }
                ExecRoute::Split(split) => {
                    groups.extend(split.groups());
                    split.add_to(&invocation, &mut plan.shards);
                    split.merge.clone()
                }
            };
            plan.parts.push(ReplyPart::Shard(spec, invocation.database, groups, merge));
        }
        shard::op::expect_ranges(&mut plan.shards, &self.raft.view().slots);
        Ok(plan)
    }
}

impl Frontend<'_> {
    /// Replaces the routes of a transaction's valid searches with `ExecRoute::Search`.
    pub(super) fn prepare_searches(
        &mut self,
        connection: ConnectionId,
        queued: &QueuedCommands,
        denied: &[Option<Denied>],
        routes: &mut [ExecRoute<'_>],
    ) {
        let Some(mut index) = self.connections.get(connection).map(|client| client.database()) else {
            return;
        };
        for (((spec, owned), _), route) in
            queued.commands.iter().zip(denied).zip(routes).filter(|((_, denied), _)| denied.is_none())
        {
            if spec.id == id::SELECT {
                index = database_index_of(self.raft, &owned[1])
                    .filter(|it| self.raft.database(*it).is_some())
                    .unwrap_or(index);
            } else if (spec.group, spec.scope) == (command::spec::Group::Search, Scope::Cluster)
                && let Ok(prepared) = self.prepare_search(connection, index, spec, &args_of(owned))
            {
                let pin = prepared.pin_args();
                *route = ExecRoute::Search(Box::new(prepared), pin);
            }
        }
    }
}

fn route_over_all<'a>(raft: &MultiRaft, spec: &Spec, args: &[&[u8]]) -> ExecRoute<'a> {
    match spec.id {
        id::SCAN => {
            let group = shard_of_scan(args, &raft.view().slots).unwrap_or(raft.view().shards[0]);
            ExecRoute::All(vec![group], Merge::Scattered(raft.view().first_slot_after(group)))
        }
        _ if spec.is_write() => ExecRoute::All(raft.view().shards.clone(), Merge::Same),
        _ => ExecRoute::All(raft.view().shards.clone(), Merge::Scattered(None)),
    }
}

pub(super) fn exec_abort(why: &dyn std::fmt::Display) -> String {
    format!("EXECABORT Transaction discarded: {why}")
}
