//! Pipeline order: decides whether a command is dispatched at once, is collected with its neighbours into one
//! transaction, or waits for its connection's pending commands (`docs/decisions/0033-pipeline-order.md`).
//! The invariant is stated with the connection's state, in `connection::client::order`.

use super::route::must_wait_for_pipeline;
use super::route::{Route, is_pipeline_barrier};
use crate::catalog_sync::knows_script;
use crate::connection::{Batch, Client, Connections};
use crate::cross_shard::scatter::may_be_local_read;
use crate::frontend::Frontend;
use base::database::EventClass;
use base::{DatabaseIndex, GroupId};
use command::{Flags, Scope, Spec, id};
use coordinator::commit::pipeline::{BYTES_MAX, takes_elements};
use coordinator::split::Split;
use env::Env;
use env::api::PipelineOrder;
use env::request::ConnectionId;
use multiraft::MultiRaft;

/// The number of commands that `look_ahead` examines to see whether the input names several shards.
const LOOK_AHEAD_MAX: usize = 128;

/// How a command proceeds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Path {
    /// The command is parsed again once the pending commands are answered.
    Wait,
    /// The command is dispatched by itself.
    Direct,
    /// The command joins the pipeline that is being collected.
    Collect,
}

impl Frontend<'_> {
    /// Chooses the path of a command outside MULTI. Only a command with keys has a `route`. `may_wait` is
    /// false for a command that DEBUG JOURNEY traces, which never joins a pipeline.
    #[inline]
    pub(super) fn choose_path(
        &mut self,
        connection: ConnectionId,
        spec: &Spec,
        args: &[&[u8]],
        route: Option<&Route<'_>>,
        may_wait: bool,
    ) -> Path {
        if self.state.blocked.has_open_run() {
            return if self.state.blocked.joins_run(spec, args, route) { Path::Direct } else { Path::Wait };
        }
        let is_ordered = self.env.config().pipeline_order == PipelineOrder::Connection;
        let is_ordered = is_ordered && !base::bug!(self.env.config().bugs.pipelines_skip_order);
        if let Some(route) = route.filter(|_| is_ordered) {
            return self.choose_keyed_path(connection, spec, args, route);
        }
        let Some(client) = self.connections.get(connection) else { return Path::Direct };
        let (batch, has_more, has_pending) = (client.batch(), client.has_more(), client.pending() > 0);
        client.isolate_nested_command();
        if let Some(route) = route.filter(|_| batch == Some(Batch::Held))
            && self.env.config().pipeline_order == PipelineOrder::Shard
        {
            return choose_path_behind_held_replies(self.raft, spec, args, route);
        }
        if is_ordered && may_wait && may_be_local_read(spec) && batch == Some(Batch::Held) {
            return Path::Direct;
        }
        let is_open = !self.state.pipeline.is_empty();
        // Without a batch, the only pending commands are messages, which have already been published.
        let is_first = !has_pending || is_ordered && batch.is_none();
        // No single shard orders these commands, so they are collected under `pipeline-order shard` too.
        let spans_shards = spec.scope == Scope::Script
            || matches!(route, Some(Route::Split(_)))
                && Split::is_unconditional_write(spec, args)
                && is_small(args);
        let joins = if is_ordered && spec.is_publish() && !client.subscribed() {
            if is_first {
                return Path::Direct;
            }
            client.record_waiting_message();
            is_open && !self.state.pipeline.is_full() && is_small(args)
        } else if is_ordered && spec.id == id::EXEC {
            // Even a lone EXEC with a script opens a pipeline, to share a batch with other clients.
            let opens = has_more || may_wait && client.transaction.contains(|it| it.scope == Scope::Script);
            (is_open || is_first && opens)
                && !self.state.pipeline.takes_only_reads
                && self.exec_joins_pipeline(connection)
        } else if spans_shards && self.env.config().pipeline_order != PipelineOrder::Strict {
            (is_open || is_first && has_more) && self.joins_pipeline(connection, spec, args, route)
        } else if is_ordered && self.join_shared_cut(connection, spec, args, has_more && !has_pending) {
            return Path::Direct;
        } else {
            let waits = has_pending
                && must_wait_for_pipeline(self.connections, self.env, self.raft, connection, spec, args);
            return if waits { Path::Wait } else { Path::Direct };
        };
        let Some(client) = self.connections.get(connection) else { return Path::Direct };
        if joins {
            client.join_batch(Batch::Pipeline);
            return Path::Collect;
        }
        if matches!(batch, Some(Batch::Log(_))) {
            client.prefer_pipeline();
        }
        if has_pending { Path::Wait } else { Path::Direct }
    }

    #[inline]
    fn choose_keyed_path(
        &mut self,
        connection: ConnectionId,
        spec: &Spec,
        args: &[&[u8]],
        route: &Route<'_>,
    ) -> Path {
        let Some(client) = self.connections.at(connection) else { return Path::Direct };
        let (current, has_more, has_pending) = (client.batch(), client.has_more(), client.pending() > 0);
        if current == Some(Batch::Held) {
            return choose_path_behind_held_replies(self.raft, spec, args, route);
        }
        let may_open = has_more && current.is_none();
        let is_preferred = may_open && client.prefers_pipeline(spec.is_write());
        let is_spread = may_open
            && client.is_input_spread()
            && opens_cross_shard_read(self.env, self.raft, client, spec, route);
        let collects = is_preferred || is_spread;
        let is_plain = is_plain(spec, args);
        if !self.state.pipeline.is_empty() {
            let index = client.database();
            let joins = is_plain
                && !self.follows_wakeup(index, spec, args)
                && self.joins_pipeline(connection, spec, args, Some(route));
            return if joins { Path::Collect } else { Path::Wait };
        }
        self.state.pipeline.takes_only_reads = is_spread;
        // In `Batch::Log`, later commands would pass a write that has to wait for memory.
        let may_await_memory =
            spec.is_write() && self.raft.memory().may_grant(self.env) && !command::is_bounded(spec, args);
        let batch = match *route {
            Route::One(_) if !is_plain || collects || may_await_memory => Batch::Pipeline,
            Route::One(group) if group == self.raft.view().local_group => Batch::Log(group),
            Route::One(group) if !spec.is_write() && current != Some(Batch::Log(group)) => {
                // A batch of reads has one shard, because nothing would order reads of different shards.
                Batch::Reads(if base::bug!(self.env.config().bugs.reads.shards_race) {
                    GroupId::META
                } else {
                    group
                })
            }
            // `Batch::Log` is for a sole shard only: a next command on another shard would have to wait.
            Route::One(group) if self.raft.is_sole_shard(self.env, group) => Batch::Log(group),
            _ => Batch::Pipeline,
        };
        let is_local_read = !spec.is_write()
            && !has_pending
            && matches!(route, Route::Split(split) if split.groups().all(|it| self.raft.is_serving(it)));
        let opens = batch == Batch::Pipeline && has_more && is_plain && !is_local_read;
        let path = match current {
            None if opens && self.joins_pipeline(connection, spec, args, Some(route)) => Path::Collect,
            None if has_pending && !matches!(route, Route::One(_)) => Path::Wait,
            None => Path::Direct,
            Some(current) if current == batch && batch != Batch::Pipeline => Path::Direct,
            Some(_) => Path::Wait,
        };
        self.state.pipeline.takes_only_reads &= path == Path::Collect;
        let Some(client) = self.connections.get(connection) else { return path };
        if path == Path::Wait {
            // `look_ahead` misses inline commands, and local reads that wait for the disk or a lock.
            if let (Some(Batch::Reads(_)), Batch::Reads(_)) = (current, batch) {
                client.record_spread_input();
            }
            if may_await_memory {
                client.prefer_pipeline();
            }
            return path;
        }
        client.join_batch(batch);
        if spec.is_write() {
            client.record_write();
        }
        path
    }

    /// Whether a small, non-blocking command can join the pipeline that is being collected, or open a
    /// pipeline. `route` is `None` for a script.
    pub(crate) fn joins_pipeline(
        &mut self,
        connection: ConnectionId,
        spec: &Spec,
        args: &[&[u8]],
        route: Option<&Route<'_>>,
    ) -> bool {
        let Some((id, index)) = self.connections.at(connection).map(|it| (it.id(), it.database())) else {
            return false;
        };
        let (open, local) = (&self.state.pipeline, self.raft.view().local_group);
        // The local group takes no part in cross-shard transactions. A NOLOOP client can't use them either,
        // because they don't record which client made a change.
        let is_confined = open.only_shard() == Some(local)
            || self.state.tracking.of(id).is_some_and(|tracker| tracker.no_loop);
        // A command on a leaderless shard stays out, so that earlier commands don't wait or fail with it.
        let has_leader =
            |group: GroupId| self.raft.leaders().hint(group).is_some_and(|hint| hint.missing_since.is_none());
        // A transaction hides the access times that OBJECT reports, and emits no `keymiss` if it writes.
        let reports_usage = spec.container() == id::OBJECT
            || spec.is_readonly()
                && !open.takes_only_reads
                && self.raft.observers().event_classes().has(EventClass::KeyMiss);
        let is_plain_read = !spec.is_write() && route.is_some_and(|route| !route.is_optimistic(spec));
        !open.is_full()
            && (is_plain_read || !open.takes_only_reads)
            && !reports_usage
            && !self.may_pass_blocked_client(index, spec, args)
            && match route.filter(|route| !route.is_optimistic(spec)) {
                Some(Route::One(group)) if is_confined || *group == local => {
                    open.is_empty() || open.only_shard() == Some(*group)
                }
                Some(Route::One(group)) => has_leader(*group),
                Some(Route::Split(split)) => !is_confined && split.groups().all(has_leader),
                Some(Route::Optimistic) | None => {
                    (open.is_empty() || is_confined == self.raft.local_group_at(index).is_some())
                        && self.can_batch_script(connection, spec, args)
                        && knows_script(self.raft, self.coordinator, spec, args[1])
                }
            }
    }

    /// Whether a command could take an element that the open pipeline pushes for a blocked client, with the
    /// end of a script or an EXEC in between. Redis would serve the blocked client at that point.
    fn may_pass_blocked_client(&self, index: DatabaseIndex, spec: &Spec, args: &[&[u8]]) -> bool {
        let (open, is_script) = (&self.state.pipeline, spec.scope == Scope::Script);
        let may_pass = if is_script { open.has_push() } else { takes_elements(spec) };
        let Some(database) = may_pass.then(|| self.raft.database(index)).flatten() else { return false };
        let mut keys = spec.keys(args);
        if keys.is_empty() {
            return open.pushes_to(|key| self.state.blocked.is_awaited(self.raft, database, key));
        }
        keys.retain(|key| self.state.blocked.is_awaited(self.raft, database, key));
        !keys.is_empty()
            && if is_script { open.pushes_to(|key| keys.contains(&key)) } else { !open.is_plain() }
    }

    /// Whether a command uses a key that a blocked client awaits, and that a script or an EXEC of the open
    /// pipeline also uses. The command must then see the key after the blocked client's pop.
    fn follows_wakeup(&self, index: DatabaseIndex, spec: &Spec, args: &[&[u8]]) -> bool {
        let open = &self.state.pipeline;
        let Some(database) = (!open.is_plain()).then(|| self.raft.database(index)).flatten() else {
            return false;
        };
        spec.keys(args).into_iter().any(|key| {
            self.state.blocked.is_awaited(self.raft, database, key) && open.has_script_or_exec_on(key)
        })
    }
}

/// The path of a command that follows held replies. Only a read that this node's leaders can execute at
/// once may proceed.
#[inline]
fn choose_path_behind_held_replies(raft: &MultiRaft, spec: &Spec, args: &[&[u8]], route: &Route<'_>) -> Path {
    let is_local = match route {
        Route::One(group) => raft.is_serving(*group),
        Route::Split(split) => split.groups().all(|group| raft.is_serving(group)),
        Route::Optimistic => false,
    };
    if is_local && !spec.is_write() && is_plain(spec, args) { Path::Direct } else { Path::Wait }
}

/// Records whether a connection's input is *spread*: its next commands name several shards, and another
/// node leads at least one. Such reads form one cross-shard read. Otherwise each change of shard would
/// cost a round trip.
#[inline]
pub(crate) fn look_ahead(
    connections: &mut Connections,
    env: &Env,
    raft: &MultiRaft,
    connection: ConnectionId,
    input: &[u8],
) {
    let (view, Some(client)) = (raft.view(), connections.get(connection)) else { return };
    if view.shards.len() == 1 || env.peers().is_empty() {
        return;
    }
    let keys = resp::request::peek_keys(input).take(LOOK_AHEAD_MAX).filter(|(key, _)| !key.is_empty());
    let (mut first, mut has_several, mut has_remote) = (None, false, false);
    let is_spread = keys.map(|(key, _)| view.slots.group_of_key(key)).any(|group| {
        has_several |= *first.get_or_insert(group) != group;
        has_remote |= !raft.is_serving(group);
        has_several && has_remote
    });
    if is_spread {
        client.record_spread_input();
    }
}

/// Whether a command should open a cross-shard read, given that the input names several shards.
fn opens_cross_shard_read(
    env: &Env,
    raft: &MultiRaft,
    client: &Client,
    spec: &Spec,
    route: &Route<'_>,
) -> bool {
    let (Route::One(group), view) = (route, raft.view()) else { return false };
    let is_stale = view.reads.accepts_stale(client.user().name()) && raft.is_follower_read(*group, spec);
    !spec.is_write()
        && *group != view.local_group
        && !is_stale
        && !base::bug!(env.config().bugs.reads.shards_race)
}

/// Rejects a command that follows a failed command in its pipeline. Returns whether it was rejected.
#[cold]
pub(super) fn reject_behind_failure(
    connections: &mut Connections,
    env: &Env,
    connection: ConnectionId,
    spec: &Spec,
) -> bool {
    if base::bug!(env.config().bugs.pipelines_ignore_failures) {
        return false;
    }
    if env.config().pipeline_order == PipelineOrder::Shard || !depends_on_earlier(spec) {
        return false;
    }
    let Some(client) = connections.get(connection) else { return false };
    let Some(error) = client.failure().map(|error| error.to_resp()) else { return false };
    base::mark!("command_behind_failure_rejected");
    if spec.id == id::EXEC {
        client.transaction.discard();
    } else {
        client.transaction.abort();
    }
    connections.reply_now(connection, |out| out.extend_from_slice(&error));
    true
}

/// Whether a command is small enough to share a transaction or a log entry with others.
#[inline]
fn is_small(args: &[&[u8]]) -> bool {
    args.iter().map(|arg| arg.len()).sum::<usize>() <= BYTES_MAX
}

/// Whether a command is small, and doesn't block.
#[inline]
fn is_plain(spec: &Spec, args: &[&[u8]]) -> bool {
    is_small(args)
        && !(spec.flags.has(Flags::BLOCKING) && command::blocking::timeout_ms(spec, args).is_some())
}

/// Whether a command reads or changes anything that other clients see. Other commands, such as SELECT and
/// MULTI, are executed even behind a failure, because later commands rely on the connection's state.
fn depends_on_earlier(spec: &Spec) -> bool {
    matches!(spec.scope, Scope::Keys | Scope::Script | Scope::Cluster)
        || (is_pipeline_barrier(spec)
            && !matches!(spec.id, id::WATCH | id::INFO | id::SIHAI_STATUS | id::SIHAI_GATHER)
            && !matches!(spec.id, id::SUBSCRIBE | id::PSUBSCRIBE | id::SSUBSCRIBE))
}
