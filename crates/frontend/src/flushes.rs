//! Drops the search indexes of a database that FLUSHDB or FLUSHALL has emptied, as Redis does.
//!
//! The keys are in the shards and the indexes' definitions are in the catalog, so a flush takes two steps: it
//! deletes the keys, and then drops the indexes. The gateway takes the second step before it replies, whether
//! or not the client is still connected.
//!
//! The first step also leaves a flush mark in one shard. If the gateway is gone or takes too long, that
//! shard's leader drops any index that a mark still names.

use crate::catalog_change::{CatalogChanger, CatalogChanges};
use crate::connection::Connections;
use crate::diagnostics::slowlog::SlowLog;
use crate::indexes::{index_table, may_have_indexes};
use base::{DatabaseId, Duration, GroupId, OrdMap, OrdSet, Time};
use bytes::Bytes;
use catalog::command::CatalogCommand;
use catalog::state::databases::is_consistent;
use catalog::state::indexes::IndexChange;
use command::{Spec, id};
use env::Env;
use env::request::{ReplyTicket, Waiter};
use multiraft::MultiRaft;
use shard::scripting::effects::ScriptEffects;
use shard::state_machine::flush_marks::{FlushMark, shard_of_marks};

/// How long a running gateway has to drop a flush's indexes before the shard's leader does, and the interval
/// of the leader's retries. The leader must wait because an EXEC may still use an index before its flush.
const GRACE_PERIOD: Duration = Duration::from_secs(1);

/// The flushes that this node submits as a gateway, or completes as a leader.
#[derive(Debug, Default)]
pub(crate) struct Flushes {
    /// The flush commands whose shards haven't replied yet, each with the database that it was routed to.
    submitted: Vec<(ReplyTicket, DatabaseId)>,
    /// The ids of the marked indexes that the catalog still has, each with the next time to drop it.
    leftovers: OrdMap<u64, Time>,
}

impl Flushes {
    /// Records that a client's FLUSHDB or FLUSHALL is being submitted to the shards.
    pub(crate) fn begin_flush(&mut self, ticket: ReplyTicket, selected: DatabaseId) {
        self.submitted.push((ticket, selected));
    }
}

/// A handle that drops the indexes of flushed databases, and sends the replies that wait for those drops.
#[derive(Debug)]
pub(crate) struct Flusher<'a> {
    pub(crate) flushes: &'a mut Flushes,
    pub(crate) catalog_changes: &'a mut CatalogChanges,
    pub(crate) slow_log: &'a mut SlowLog,
    pub(crate) connections: &'a mut Connections,
    pub(crate) env: &'a mut Env,
    pub(crate) raft: &'a mut MultiRaft,
}

impl Flusher<'_> {
    /// Sends the shards' reply to a command. A successful flush first drops the indexes of its databases.
    #[inline]
    pub(crate) fn reply_after_flush(&mut self, ticket: ReplyTicket, spec: &Spec, reply: &[u8]) {
        let flush = self.flushes.submitted.extract_if(.., |(of, _)| *of == ticket).next();
        match flush.and_then(|(_, selected)| indexes_flushed_by(self.raft, spec, selected, reply)) {
            Some(change) => self.changer().drop_after_deletion(ticket, change, None),
            None => self.connections.reply(ticket, reply),
        }
    }

    /// Replies to an optimistic request that has committed. If the `effects` of its scripts include
    /// flushes, the indexes of those databases are dropped first.
    #[inline]
    pub(crate) fn reply_executed(
        &mut self,
        ticket: ReplyTicket,
        reply: &[u8],
        effects: &[Option<Box<ScriptEffects>>],
    ) {
        self.connections.prevent_reroute(ticket, reply);
        let flushed = effects.iter().flatten().flat_map(|own| own.flushed.iter().copied()).collect();
        match indexes_flushed_by_script(self.env, self.raft, &flushed) {
            Some(change) => {
                self.changer().drop_after_deletion(ticket, change, Some(Bytes::copy_from_slice(reply)))
            }
            None => self.connections.reply(ticket, reply),
        }
    }

    /// Drops the indexes that flushes have left behind, if this node leads the shard with the marks.
    pub(crate) fn finish_abandoned_flushes(&mut self) {
        if base::bug!(self.env.config().bugs.flush_marks_are_ignored) {
            return;
        }
        let (now, known) = (self.env.now(), std::mem::take(&mut self.flushes.leftovers));
        for (index, mark) in marked_indexes(self.raft) {
            let is_gateway_running =
                mark.gateway == self.env.session() || self.env.is_in_contact(mark.gateway.node);
            let first = if is_gateway_running { now + GRACE_PERIOD } else { now };
            let mut due = known.get(&index).copied().unwrap_or(first);
            if due <= now {
                self.drop_unawaited(IndexChange::Drop(index));
                due = now + GRACE_PERIOD;
            }
            self.flushes.leftovers.insert(index, due);
        }
    }

    /// Drops indexes for a flush whose reply nobody awaits.
    pub(crate) fn drop_unawaited(&mut self, change: IndexChange) {
        self.changer().submit(Waiter::None, &CatalogCommand::Index(change));
    }

    fn changer(&mut self) -> CatalogChanger<'_> {
        let Self { catalog_changes, slow_log, connections, env, raft, .. } = self;
        CatalogChanger { catalog_changes, slow_log, connections, env, raft }
    }
}

/// The catalog change that must follow a command with this reply, if the command is a successful flush of
/// databases with indexes. This node knows all indexes, because a catalog read barrier precedes a flush.
#[inline]
pub(crate) fn indexes_flushed_by(
    raft: &MultiRaft,
    spec: &Spec,
    selected: DatabaseId,
    reply: &[u8],
) -> Option<IndexChange> {
    if !matches!(spec.id, id::FLUSHDB | id::FLUSHALL) || !reply.starts_with(b"+") {
        return None;
    }
    let same_mode = raft.view().databases_like(selected);
    let flushed = same_mode.filter(|database| *database == selected || spec.id == id::FLUSHALL);
    clearing(flushed.filter(|database| may_have_indexes(raft, *database)))
}

/// The catalog change that must follow a script that has flushed these databases. No read barrier
/// precedes a script, so this node's catalog may lack an index. The local catalog is therefore trusted
/// only while the meta group has no majority.
#[inline]
pub(crate) fn indexes_flushed_by_script(
    env: &Env,
    raft: &MultiRaft,
    flushed: &OrdSet<DatabaseId>,
) -> Option<IndexChange> {
    if flushed.is_empty() {
        return None;
    }
    let has_majority = !raft.leaders().lacks_majority(env, GroupId::META);
    clearing(flushed.iter().copied().filter(|it| has_majority || may_have_indexes(raft, *it)))
}

/// The ids of the indexes that exist although a mark names them, if this node leads the marks' shard.
fn marked_indexes(raft: &MultiRaft) -> Vec<(u64, FlushMark)> {
    let leader = raft.replica(shard_of_marks(&raft.view().slots)).filter(|it| it.is_serving());
    let Some((leader, table)) = leader.zip(index_table(raft).ok()) else { return Vec::new() };
    let marks = OrdMap::from_iter(leader.machine().flush_marks().map(|mark| (mark.database, *mark)));
    let marked = table.all().filter_map(|(database, _, record)| Some((record.id, *marks.get(&database)?)));
    marked.filter(|(index, mark)| *index <= mark.last_index).collect()
}

/// The change that drops all indexes of these databases. The indexes of a local database stay, since the
/// other nodes keep their keys.
fn clearing(databases: impl Iterator<Item = DatabaseId>) -> Option<IndexChange> {
    let ids: Vec<u64> = databases.filter(|it| is_consistent(*it)).map(|it| it.0).collect();
    (!ids.is_empty()).then_some(IndexChange::Clear(ids))
}
