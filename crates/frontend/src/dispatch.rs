//! Command dispatch: checks a parsed command, and sends it to a shard, to the coordinator, or to its handler
//! on this node. Every node is a gateway for every key. The entry point is `process_command`.
//!
//! # Execution paths
//!
//! `route` finds the shards of a data command. `order` decides whether the command joins its connection's
//! pending commands or waits for them. The command then takes one of ten paths:
//!
//! | path | taken for | why |
//! |---|---|---|
//! | local read | a read on a shard that this node leads | no log entry; a pipeline shares one round |
//! | follower read | a read or search of shards that this node follows | spares the leader |
//! | quorum read | any other read on one shard | the leader has every acknowledged write |
//! | plain write | a write or an EXEC on one shard | one log operation is atomic |
//! | pipeline transaction | small, non-blocking pipelined commands | keeps their order in one quorum round |
//! | split local read | MGET, EXISTS or DBSIZE, if this node leads all its shards | one step needs no lock |
//! | split commit | any other MSET, DEL, MGET or EXEC over shards | the commit makes the parts atomic |
//! | scatter | SCAN, KEYS, DBSIZE, RANDOMKEY, FLUSHDB, FLUSHALL | no key, so every shard has a part |
//! | optimistic | a script, or a cross-shard command such as RENAME | its writes depend on its reads |
//! | blocking attempt | each try of BLPOP and the like | waiting stays out of the log |
//!
//! - A local read or a split local read requires that no lock and no pending command of the connection is in
//!   the way. A follower read of several shards requires that one other node leads them all.
//! - A small EXEC that only reads is a local read too (`multi::local_read`), and so is a write that would
//!   change nothing (`unchanging_write`). So are SCAN and RANDOMKEY on a database's only shard.
//! - The leader executes a quorum read at once or at the read's place in the log, so that the read also sees
//!   its connection's earlier writes.
//! - A pipeline transaction begins at the first write, cross-shard read, or read of another node's shard.
//!   Plain commands need no such transaction on the local group, or on the only shard of a single node.
//! - A cross-shard command takes a split commit if it divides by key, and is optimistic otherwise. An EXEC or
//!   a pipeline is optimistic if any of its commands is.
//! - A blocking attempt is one operation on its shard, or an optimistic transaction. Consecutive pops on one
//!   shard share their first attempt.
//!
//! Three more paths can be added to another path, below the front end:
//!
//! | path | taken for | why |
//! |---|---|---|
//! | upload | a write or a transaction's part above 1.25 MiB | pieces don't hold up other writes |
//! | fork | a command that walks over more than 1 MiB of data | on another thread, it stalls no other shard |
//! | load | a command that needs a cold value | the engine must not wait for a disk |
//!
//! The paths are implemented in these files, under `crates/`:
//!
//! | path | files |
//! |---|---|
//! | local read | `frontend/src/connection/held_replies.rs`, `multiraft/src/confirmations.rs` |
//! | follower read | `frontend/src/dispatch/read.rs`, `multiraft/src/follower_reads.rs` |
//! | quorum read | `multiraft/src/replica/read.rs` |
//! | plain write | `multiraft/src/submit.rs`, `multiraft/src/replica.rs` |
//! | pipeline transaction | `frontend/src/dispatch/pipeline.rs`, `coordinator/src/commit/pipeline.rs` |
//! | split local read | `frontend/src/dispatch/split_read.rs` |
//! | split commit | `coordinator/src/split.rs`, `coordinator/src/commit.rs` |
//! | scatter | `frontend/src/cross_shard/scatter.rs` |
//! | optimistic | `coordinator/src/optimistic.rs` |
//! | blocking attempt | `frontend/src/blocking.rs` |
//! | upload | `multiraft/src/submit/upload.rs`, `coordinator/src/commit/upload.rs` |
//! | fork | `multiraft/src/replica/long_operations.rs`, `shard/src/state_machine/fork.rs` |
//! | load | `multiraft/src/values.rs`, `shard/src/state_machine/cold.rs` |

use crate::auth::audit::audit;
use crate::blocking::awaited_groups;
use crate::connection::{Client, Connections, ReplyState};
use crate::cross_shard::scatter::may_be_local_read;
use crate::databases::{invocation_in, knows_database};
use crate::diagnostics::slowlog::is_slow;
use crate::dispatch::order::{Path, reject_behind_failure};
use crate::dispatch::route::{Route, only_slot, route_command};
use crate::frontend::Frontend;
use crate::multi::is_immediate;
use crate::scripts::map_reduce::is_map_reduce;
use crate::sentinel::sentinel_rejection;
use crate::swap::selection::record_unconfirmed_selection;
use base::GroupId;
use bytes::Bytes;
use catalog::acl::permissions::Access;
use catalog::state::databases::is_available;
use command::spec::Group;
use command::{Scope, Spec, id};
use coordinator::optimistic::{OccOwner, Plan};
use coordinator::split::Split;
use env::Io;
use env::request::{ConnectionId, Waiter};
use shard::errors::NO_REPLICAS;
use shard::op;
use shard::op::{Invocation, Op};
use shard::workspace::OwnedInvocation;
use std::borrow::Cow;
use std::sync::Arc;

pub(crate) mod order;
mod pipeline;
pub(crate) mod read;
mod restore;
pub(crate) mod route;
pub(crate) mod split_read;
mod unchanging_write;

impl Connections {
    /// The connection's user, unless it is unrestricted.
    pub(crate) fn restricted_user(&self, connection: ConnectionId) -> Option<Arc<Access>> {
        let client = self.at(connection)?;
        (!client.unrestricted()).then(|| Arc::clone(client.user()))
    }
}

impl Frontend<'_> {
    /// Like `process_command`, for a command that the unparsed input `rest` follows.
    #[inline]
    pub(crate) fn process_parsed(&mut self, connection: ConnectionId, args: &[&[u8]], rest: &[u8]) -> bool {
        if command::args::is(args[0], "watch") {
            self.plan_watch(connection, rest);
        }
        let taken = self.process_command(connection, args, !rest.is_empty());
        // Malformed input would close the connection before the run's pops are answered.
        if self.state.blocked.has_open_run() && resp::request::peek_keys(rest).next().is_none() {
            self.connections.suspend(connection);
        }
        taken
    }

    /// Dispatches a command and records its statistics. Returns false if the command must wait and be parsed
    /// again. `has_more` says that more input follows the command.
    pub(crate) fn process_command(
        &mut self,
        connection: ConnectionId,
        args: &[&[u8]],
        has_more: bool,
    ) -> bool {
        let Some(client) = self.connections.get(connection) else { return true };
        client.begin_command(has_more);
        let sequence = client.next_sequence();
        let taken = self.dispatch_command(connection, args, true);
        if taken {
            if let Some(client) = self.connections.get(connection) {
                client.keep_command(sequence, args);
            }
            self.record_command(connection, args);
            self.release_unused_swap(connection);
            self.connections.record_traffic(connection, args);
            self.connections.command_done(connection);
            if !self.state.tracking.is_empty() {
                self.state.tracking.end_caching(
                    self.connections,
                    connection,
                    args.first().copied().unwrap_or_default(),
                );
            }
        }
        taken
    }

    /// Counts a command that was answered at once. A pending command is counted when it is answered.
    #[inline]
    fn record_command(&mut self, connection: ConnectionId, args: &[&[u8]]) {
        let now = self.env.now();
        let Some(client) = self.connections.get(connection) else { return };
        let ReplyState::Replied { failed, .. } = client.reply_state() else { return };
        let (spec, took) = (client.current(), now.since(client.arrived()));
        let clock = self.env.clock();
        self.connections.stats_mut().record_call(spec, took, failed, || clock.read(now));
        if is_slow(self.env, took)
            && let Some(client) = self.connections.at(connection)
        {
            self.state.slow_log.record(self.env, client, spec, args, took, Vec::new());
        }
    }

    /// Releases the swap of a client's EXEC, unless the EXEC is still in progress.
    #[inline]
    pub(crate) fn release_unused_swap(&mut self, connection: ConnectionId) {
        if !self.state.swaps.is_empty()
            && let Some(client) =
                self.connections.at(connection).filter(|client| !client.transaction.is_executing())
        {
            let id = client.id();
            self.swapper().release_swap(id);
        }
    }

    /// Counts a command that was rejected before execution.
    fn record_rejected(&mut self, connection: ConnectionId, spec: &Spec) {
        self.connections.stats_mut().record_rejected(spec);
        if spec.id == id::SIHAI_GATHER {
            self.state.history.exclude_command();
        }
        self.connections.skip_command_stats(connection);
    }

    /// Looks up the command and checks that it can be served now. Otherwise replies with the error and
    /// returns `None`.
    #[inline]
    fn resolve_command(&mut self, connection: ConnectionId, args: &[&[u8]]) -> Option<&'static Spec> {
        match command::resolve(args) {
            Ok(spec) => match sentinel_rejection(self.connections, self.env, connection, spec, args)
                .or_else(|| self.available_rejection(connection, spec))
            {
                None => return Some(spec),
                Some(why) => self.connections.reject_command(self.env, connection, args, why),
            },
            Err(error) => self.connections.reject_command(self.env, connection, args, error),
        }
        None
    }

    /// Checks a command and sends it on by its scope. Returns false if the command must wait and be parsed
    /// again. If `may_wait` is false, this node's catalog is used as it is, even if it may be stale.
    pub(crate) fn dispatch_command(
        &mut self,
        connection: ConnectionId,
        args: &[&[u8]],
        may_wait: bool,
    ) -> bool {
        if self.state.startup.is_loading()
            && !self.state.startup.is_served_while_loading(self.connections, self.env, connection, args)
        {
            return self.hold_or_reject_while_loading(connection, args);
        }
        let Some(spec) = self.resolve_command(connection, args) else { return true };
        let now = self.env.now();
        let Some(client) = self.connections.get(connection) else { return true };
        let is_queued = client.transaction.in_multi() && !is_immediate(spec, args);
        client.end_answered_batch();
        if client.selection.is_unconfirmed()
            && !is_queued
            && let Some(is_taken) = self.stop_for_selection(connection, spec, args)
        {
            return is_taken;
        }
        let Some(client) = self.connections.get(connection) else { return true };
        let (index, has_failed) = (client.database(), client.failure().is_some());
        let is_repeated = client.reroute.has_backlog();
        if may_wait && !is_queued && self.must_wait_for_route(connection, spec, args) {
            return false;
        }
        let is_routed = spec.scope == Scope::Keys && !is_queued;
        let slot = if is_routed { only_slot(self.raft, index, spec, args) } else { None };
        let route = match slot {
            Some(slot) => Some(&Route::One(self.raft.view().slots.group_of(slot))),
            None if is_routed => Some(&route_command(self.raft, index, spec, args)),
            None => None,
        };
        let unchanging = route.and_then(|route| self.begin_unchanging_write(connection, spec, args, route));
        let is_direct = is_queued || unchanging.is_some();
        let path =
            if is_direct { Path::Direct } else { self.choose_path(connection, spec, args, route, may_wait) };
        if path == Path::Wait {
            self.connections.suspend(connection);
            return false;
        }
        self.env.counters_mut().commands += 1;
        let Some(client) = self.connections.get(connection) else { return true };
        client.set_current(spec, now);
        if !client.unrestricted() && !self.authorize(connection, spec, args) {
            self.record_rejected(connection, spec);
            return true;
        }
        let Self { state, connections, raft, coordinator, .. } = self;
        let may_pause = !is_queued && state.pause.is_on();
        if may_pause && state.pause.must_pause(connections, raft, coordinator, connection, spec, args) {
            // The command is counted when it is parsed again.
            self.env.counters_mut().commands -= 1;
            return false;
        }
        if self.reject_by_state(connection, spec)
            || self.admitter().refuse_if_retaining(connection, spec, args)
            || (has_failed && reject_behind_failure(self.connections, self.env, connection, spec))
        {
            self.record_rejected(connection, spec);
            return true;
        }
        let Ok(converted) = self.convert_if_restore(connection, spec, args) else { return true };
        let converted = converted.as_deref().map(op::args_of);
        let args = converted.as_deref().unwrap_or(args);
        if is_queued {
            self.queue_command(connection, spec, args);
            self.connections.skip_command_stats(connection);
            return true;
        }
        let Some(route) = route else {
            return self.sync_and_dispatch_keyless(connection, spec, args, path, may_wait);
        };
        if let Some(write) = &unchanging {
            self.reply_to_unchanging_write(connection, write);
        } else if path == Path::Collect {
            self.collect_keyed(connection, spec, args, route);
        } else if !self.dispatch_keyed(connection, spec, args, route) {
            self.env.counters_mut().commands -= 1;
            self.connections.suspend(connection);
            return false;
        }
        if !self.state.monitors.is_empty() && !is_repeated {
            self.monitoring().feed(connection, spec, args);
        }
        self.state.history.count_accesses(self.raft, index, slot, spec, args);
        true
    }

    /// Stops a command whose connection has a SELECT that must be confirmed first. Returns `Some(false)` if
    /// the command must wait, `Some(true)` if it was rejected, and `None` if it may proceed.
    #[cold]
    fn stop_for_selection(
        &mut self,
        connection: ConnectionId,
        spec: &'static Spec,
        args: &[&[u8]],
    ) -> Option<bool> {
        match self.must_confirm_selection(connection, untraced(spec, args).0) {
            Ok(must_wait) => must_wait.then_some(false),
            Err(error) => {
                self.env.counters_mut().commands += 1;
                self.reject_for_catalog(connection, spec, args, &error);
                Some(true)
            }
        }
    }

    /// Dispatches a command without a route, after a catalog sync if needed. Returns false if it must wait.
    fn sync_and_dispatch_keyless(
        &mut self,
        connection: ConnectionId,
        spec: &'static Spec,
        args: &[&[u8]],
        path: Path,
        may_wait: bool,
    ) -> bool {
        let must_wait = if may_wait { self.must_wait_for_catalog(connection, spec, args) } else { Ok(false) };
        let is_unconfirmed = match must_wait {
            Ok(false) => false,
            Ok(true) => {
                self.env.counters_mut().commands -= 1;
                return false;
            }
            Err(_) if spec.id == id::SELECT && knows_database(self.raft, args[1]) => true,
            Err(error) => {
                self.reject_for_catalog(connection, spec, args, &error);
                return true;
            }
        };
        // Only a read that is answered at once can join held replies.
        let joins_held =
            may_be_local_read(spec) && self.connections.at(connection).is_some_and(Client::has_held_replies);
        if joins_held && !self.scatterer().read_at_once(connection, spec, args) {
            self.env.counters_mut().commands -= 1;
            self.connections.suspend(connection);
            return false;
        }
        if self.connections.at(connection).is_some_and(|client| !client.reroute.has_backlog()) {
            if !self.state.monitors.is_empty() {
                self.monitoring().feed(connection, spec, args);
            }
            audit(self.connections, self.env, connection, spec, args);
        }
        if !joins_held {
            self.dispatch_keyless(connection, spec, args, path);
        }
        if is_unconfirmed {
            record_unconfirmed_selection(self.connections, self.raft, connection, args[1]);
        }
        true
    }

    /// True if a command must wait: for a split, for a swap, for pending commands that have another mapping
    /// epoch or database, or for this node's first permission to publish.
    #[inline]
    fn must_wait_for_route(&mut self, connection: ConnectionId, spec: &Spec, args: &[&[u8]]) -> bool {
        if !self.connections.record_route(self.raft, connection, spec) {
            self.connections.suspend(connection);
            return true;
        }
        self.state.split_hold.is_on() && self.split_holder().must_wait(connection, spec, args)
            || self.state.swap_hold.is_on(&self.state.swaps, self.raft.view())
                && self.swapper().must_wait(connection, spec)
            || self.must_wait_to_publish(connection, spec)
    }

    /// True if a command must wait for a newer catalog, or for a swap. `Err` holds the command's error reply.
    fn must_wait_for_catalog(
        &mut self,
        connection: ConnectionId,
        spec: &'static Spec,
        args: &[&[u8]],
    ) -> Result<bool, Bytes> {
        let (executed, args) = untraced(spec, args);
        Ok(self.must_wait_for_mapping(connection, executed, args)?
            || spec.id == id::EXEC && self.must_prepare_exec(connection).map_err(|it| it.to_resp())?)
    }

    /// Rejects a command because this node's catalog may be stale. A rejected EXEC discards its transaction.
    #[cold]
    fn reject_for_catalog(
        &mut self,
        connection: ConnectionId,
        spec: &'static Spec,
        args: &[&[u8]],
        error: &[u8],
    ) {
        if let Some(client) =
            self.connections.get(connection).filter(|_| untraced(spec, args).0.id == id::EXEC)
        {
            client.transaction.discard();
        }
        self.connections.reply_now(connection, |out| out.extend_from_slice(error));
        self.record_rejected(connection, spec);
    }

    fn dispatch_keyless(
        &mut self,
        connection: ConnectionId,
        spec: &'static Spec,
        args: &[&[u8]],
        path: Path,
    ) {
        match spec.scope {
            Scope::Script => self.dispatch_script(connection, spec, args, path),
            _ if path == Path::Collect && spec.id == id::EXEC => self.collect_exec(connection),
            _ if path == Path::Collect => self.collect_message(connection, spec, args),
            _ if spec.group == Group::Transactions => self.transaction_command(connection, spec, args),
            Scope::Keys => unreachable!("it has a route"),
            Scope::Cluster if spec.group == Group::Search => self.run_node_command(connection, spec, args),
            Scope::Cluster => self.scatterer().scatter(connection, spec, args),
            Scope::Connection | Scope::Node => self.run_node_command(connection, spec, args),
        }
    }

    /// Rejects a command that the node's or the connection's state rules out. Returns whether it did.
    #[inline]
    fn reject_by_state(&mut self, connection: ConnectionId, spec: &Spec) -> bool {
        if spec.is_write() && self.raft.lacks_replicas() {
            self.connections.reject(connection, NO_REPLICAS);
            return true;
        }
        if self.state.subscriptions.violates_subscribe_mode(self.connections, connection, spec) {
            let name = spec.name;
            self.connections.reply_error(
                connection,
                format_args!(
                    "ERR Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed \
                     in this context"
                ),
            );
            return true;
        }
        false
    }

    /// Dispatches a command along its route. Returns false if a read must wait for held replies.
    fn dispatch_keyed(
        &mut self,
        connection: ConnectionId,
        spec: &'static Spec,
        args: &[&[u8]],
        route: &Route<'_>,
    ) -> bool {
        let group = match route {
            Route::One(group) => *group,
            Route::Split(split) => return self.dispatch_split(connection, spec, args, split),
            Route::Optimistic => {
                self.dispatch_optimistic(connection, spec, args);
                return true;
            }
        };
        let Some(invocation) = self.invocation(connection, spec, args) else { return true };
        if spec.flags.has(command::Flags::BLOCKING)
            && self.blocking().block(connection, &[group], false, &invocation)
        {
            return true;
        }
        if spec.is_write() {
            self.submit_write(connection, group, &Op::Command(invocation));
            if self.raft.observers().is_tracking() {
                let observed = self.state.tracking.observes_changes(self.raft, group);
                self.invalidator().track_write(connection, observed, spec, args);
            }
            return true;
        }
        let tracked =
            !self.state.tracking.is_empty() && self.invalidator().track_read(connection, spec, args);
        let is_taken = self.shard_reader().submit_read(connection, group, &invocation);
        if tracked && is_taken {
            self.connections.track_reply(connection);
            if !self.state.tracking.observes_changes(self.raft, group) {
                self.invalidator().invalidate_read(connection, spec, args);
            }
        }
        is_taken
    }

    fn dispatch_split(
        &mut self,
        connection: ConnectionId,
        spec: &'static Spec,
        args: &[&[u8]],
        split: &Split<'_>,
    ) -> bool {
        let Some(invocation) = self.invocation(connection, spec, args) else { return true };
        let tracked = self.track_if_read(connection, spec, args);
        if spec.is_write() || !self.shard_reader().read_at_local_leaders(connection, &invocation, split) {
            if self.connections.at(connection).is_some_and(Client::has_held_replies) {
                return false;
            }
            self.commit_split_command(connection, &invocation, split);
        }
        self.invalidator().track_cross_shard(connection, spec, args, tracked);
        true
    }

    /// Tracks the keys of a command that doesn't write. Returns whether the client caches the reply.
    #[inline]
    fn track_if_read(&mut self, connection: ConnectionId, spec: &Spec, args: &[&[u8]]) -> bool {
        !self.state.tracking.is_empty()
            && !spec.is_write()
            && self.invalidator().track_read(connection, spec, args)
    }

    /// Dispatches a script or function call, or a map-reduce.
    fn dispatch_script(&mut self, connection: ConnectionId, spec: &'static Spec, args: &[&[u8]], path: Path) {
        if is_map_reduce(spec, args) {
            return self.call_map_reduce(connection, spec, args);
        }
        if let Some(index) = self.connections.get(connection).map(|client| client.database()) {
            self.state.history.record_key_accesses(self.raft, index, spec, args);
        }
        match path {
            Path::Collect => self.collect_script(connection, spec, args),
            _ => self.dispatch_optimistic(connection, spec, args),
        }
    }

    /// Runs a script, or a command that must see keys of several shards at once, as an optimistic
    /// transaction.
    fn dispatch_optimistic(&mut self, connection: ConnectionId, spec: &'static Spec, args: &[&[u8]]) {
        let Some(invocation) = self.invocation(connection, spec, args) else { return };
        if spec.flags.has(command::Flags::BLOCKING) {
            let groups = awaited_groups(self.raft, &invocation);
            if self.blocking().block(connection, &groups, true, &invocation) {
                return;
            }
        }
        let is_script = spec.scope == Scope::Script;
        let tracked = !is_script && self.track_if_read(connection, spec, args);
        let ticket = self.connections.ticket(connection, None);
        let can_batch = self.can_batch_script(connection, spec, args);
        self.connections.get(connection).into_iter().for_each(Client::suspend_without_batch);
        let requests = vec![OwnedInvocation::of(&invocation)];
        let user = self.connections.restricted_user(connection);
        let plan = Plan {
            owner: OccOwner::Client(ticket),
            since: self.connections.timeout_start(ticket),
            requests,
            watched: Vec::new(),
            user,
            is_tracking: is_script && self.state.tracking.caches_replies(self.connections, connection),
            can_batch,
            guards: Default::default(),
            receipt: None,
        };
        self.coordinator.start_occ(&mut Io::new(self.env, self.connections), self.raft, plan);
        if is_script {
            // A script's reads are known only after it has run.
            return self.invalidator().track_script_reply(connection);
        }
        self.invalidator().track_cross_shard(connection, spec, args, tracked);
    }

    /// Binds a command to the connection's database and protocol. On failure, replies with the error and
    /// returns `None`.
    #[inline(always)]
    pub(crate) fn invocation<'a>(
        &mut self,
        connection: ConnectionId,
        spec: &'static Spec,
        args: &[&'a [u8]],
    ) -> Option<Invocation<'a>> {
        let client = self.connections.get(connection)?;
        let (index, protocol) = (client.database(), client.protocol());
        match invocation_in(self.env, self.raft, index, protocol, spec, args) {
            Ok(invocation) => Some(invocation),
            Err(error) => {
                self.connections.reply_error(connection, error);
                None
            }
        }
    }

    fn submit_write(&mut self, connection: ConnectionId, group: GroupId, op: &Op<'_>) {
        self.shard_reader().forward_waiting_reads(connection, group);
        let ticket = self.connections.ticket(connection, Some(group));
        self.write(group, Waiter::Client(ticket), op);
    }

    /// The error for a command on an available database that this node can't serve now.
    #[inline]
    fn available_rejection(&mut self, connection: ConnectionId, spec: &Spec) -> Option<Cow<'static, str>> {
        let can_serve =
            self.available.can_serve_available(self.env) && (spec.is_readonly() || !self.raft.view().removed);
        if can_serve || !matches!(spec.scope, Scope::Keys | Scope::Script | Scope::Cluster) {
            return None;
        }
        let index = self.connections.get(connection)?.database();
        let database = self.raft.database(index).filter(|database| is_available(*database))?;
        match self.raft.view().removed && !spec.is_readonly() {
            true => Some(self.available.removed_node_error(self.env, self.raft)),
            false => {
                let error = self.available.initial_sync_error(self.env, database)?;
                // In a transaction it is EXEC that fails, as EXECABORT.
                let client = self.connections.get(connection).filter(|it| !it.transaction.in_multi());
                client.into_iter().for_each(Client::record_loading);
                Some(error.into())
            }
        }
    }
}

/// The command that a DEBUG JOURNEY traces. Any other command is returned unchanged.
fn untraced<'a, 'b>(spec: &'static Spec, args: &'a [&'b [u8]]) -> (&'static Spec, &'a [&'b [u8]]) {
    match args {
        [_, journey, _, ..] if spec.id == id::DEBUG && command::args::is(journey, "journey") => {
            command::resolve(&args[2..]).map_or((spec, args), |traced| (traced, &args[2..]))
        }
        _ => (spec, args),
    }
}
