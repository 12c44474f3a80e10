//! Routing: the one place that decides whether a command's keys lie on one shard or on several.

use crate::connection::{Batch, Connections};
use base::{DatabaseIndex, GroupId, Slot};
use command::{Scope, Spec, id};
use coordinator::split::Split;
use env::Env;
use env::api::PipelineOrder;
use env::request::ConnectionId;
use multiraft::MultiRaft;
use shard::lock_set::CommitCondition;

/// Where a command goes.
#[derive(Debug)]
pub(crate) enum Route<'a> {
    /// To the one shard that has all its keys.
    One(GroupId),
    /// To several shards, each with a part of the command.
    Split(Box<Split<'a>>),
    /// To an optimistic transaction, because the command must see keys of several shards at once. The
    /// transaction may be forwarded to the leader of its first key.
    Optimistic,
}

impl Route<'_> {
    /// Whether a transaction with this command must be optimistic, because one shard's result decides another
    /// shard's action.
    pub(crate) fn is_optimistic(&self, spec: &Spec) -> bool {
        match self {
            Self::One(_) => false,
            Self::Split(_) => Split::condition(spec) != CommitCondition::Always,
            Self::Optimistic => true,
        }
    }
}

/// The slot of a command's key, if the command has exactly one key and its database is divided by slot.
#[inline]
pub(super) fn only_slot(raft: &MultiRaft, index: DatabaseIndex, spec: &Spec, args: &[&[u8]]) -> Option<Slot> {
    spec.only_key(args).filter(|_| raft.local_group_at(index).is_none()).map(base::slot::slot_of)
}

/// Routes a command by its keys.
#[inline]
pub(crate) fn route_command<'a>(
    raft: &MultiRaft,
    index: DatabaseIndex,
    spec: &Spec,
    args: &[&'a [u8]],
) -> Route<'a> {
    if let Some(group) = only_group(raft, index, spec, args) {
        return Route::One(group);
    }
    match Split::of(spec, args, &raft.view().slots) {
        Some(split) => Route::Split(Box::new(split)),
        // The arguments are malformed, so any shard will reject the command.
        None if Split::is_splittable(spec) => Route::One(raft.view().slots.group_of_key(args[1])),
        None => Route::Optimistic,
    }
}

/// True if a command must wait until its connection's pending commands are answered. Called only if
/// commands are pending. Under `pipeline-order connection`, commands with keys use `choose_keyed_path`
/// instead.
#[inline]
pub(super) fn must_wait_for_pipeline(
    connections: &Connections,
    env: &Env,
    raft: &MultiRaft,
    connection: ConnectionId,
    spec: &Spec,
    args: &[&[u8]],
) -> bool {
    let Some(client) = connections.at(connection) else { return false };
    let (index, batch, is_subscribed) = (client.database(), client.batch(), client.subscribed());
    // The previous message has waited for all other commands, and a node's messages stay in order.
    let continues_publishing = client.current().is_publish() && spec.is_publish() && !is_subscribed;
    match spec.scope {
        _ if env.config().pipeline_order == PipelineOrder::Strict => true,
        // A deferred WATCH takes effect with its EXEC, which is ordered.
        _ if spec.id == id::WATCH && client.transaction.defers_watch() => false,
        _ if is_pipeline_barrier(spec) => !continues_publishing,
        Scope::Cluster | Scope::Script => true,
        Scope::Keys
            if args.len() > 2
                && spec.may_name_several_keys()
                && only_group(raft, index, spec, args).is_none() =>
        {
            true
        }
        // A pending script may publish to this client.
        Scope::Connection => batch == Some(Batch::Pipeline) && is_subscribed,
        Scope::Keys | Scope::Node => batch.is_some(),
    }
}

/// The group that has all keys of a command, if there is one.
#[inline]
fn only_group(raft: &MultiRaft, index: DatabaseIndex, spec: &Spec, args: &[&[u8]]) -> Option<GroupId> {
    if let Some(own) = raft.local_group_at(index) {
        return Some(own);
    }
    if let Some(key) = spec.only_key(args) {
        return Some(raft.view().slots.group_of_key(key));
    }
    let mut groups = spec.keys(args).into_iter().map(|key| raft.view().slots.group_of_key(key));
    let group = groups.next().unwrap_or(GroupId(1));
    let has_all = groups.all(|other| other == group)
        && spec.key_patterns(args).iter().all(|pattern| group_of_pattern(raft, pattern) == Some(group));
    has_all.then_some(group)
}

/// The group that is certain to have all keys that a `*` pattern can expand to: because of a hash tag
/// before the `*`, or because there is only one shard.
fn group_of_pattern(raft: &MultiRaft, pattern: &[u8]) -> Option<GroupId> {
    // With cold values, only an optimistic transaction can find out which matching keys must be loaded.
    if raft.has_value_caches() {
        return None;
    }
    if let [group] = raft.view().shards[..] {
        return Some(group);
    }
    base::slot::slot_of_pattern(pattern).map(|slot| raft.view().slots.group_of(slot))
}

/// True if a command must wait until all earlier commands of its connection are answered. Such a command
/// changes state that the earlier commands depend on, or reports their effects.
pub(super) fn is_pipeline_barrier(spec: &Spec) -> bool {
    matches!(
        spec.id,
        id::SWAPDB
            | id::CONFIG_SET
            | id::ACL_SETUSER
            | id::ACL_DELUSER
            | id::SCRIPT_LOAD
            | id::SCRIPT_EXISTS
            | id::SCRIPT_SHOW
            | id::SCRIPT_FLUSH
            | id::FUNCTION_LOAD
            | id::FUNCTION_DELETE
            | id::FUNCTION_FLUSH
            | id::FUNCTION_RESTORE
            | id::FUNCTION_LIST
            | id::FUNCTION_DUMP
            | id::FUNCTION_STATS
            | id::FT_CREATE
            | id::FT_ALTER
            | id::FT_DROPINDEX
            | id::FT_INFO
            | id::FT_CURSOR
            | id::FT__LIST
            | id::FT_ALIASADD
            | id::FT_ALIASUPDATE
            | id::FT_ALIASDEL
            | id::SIHAI_REMOVE
            | id::DATABASE_CREATE
            | id::DATABASE_DROP
            | id::DATABASE_MODE
            | id::DATABASE_SET
            | id::DATABASE_INFO
            | id::WAIT
            | id::DEBUG
            | id::SYNC
            | id::PSYNC
            | id::WAITAOF
            | id::MIGRATE
            | id::EXEC
            | id::WATCH
            | id::SUBSCRIBE
            | id::PSUBSCRIBE
            | id::SSUBSCRIBE
            | id::PUBLISH
            | id::SPUBLISH
            | id::INFO
            | id::MEMORY_STATS
            | id::SHUTDOWN
            | id::SIHAI_STATUS
            | id::SIHAI_GATHER
            | id::CLUSTER_COUNTKEYSINSLOT
            | id::CLUSTER_GETKEYSINSLOT
    )
}
