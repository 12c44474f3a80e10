//! Checks an operator's change of the placement against facts that the catalog doesn't have: which nodes are
//! down, and whether the other nodes have room. If another placement change is logged first, the change is
//! *overtaken*, and is checked again.

use crate::catalog_change::{CatalogChanger, CatalogChanges};
use crate::connection::Connections;
use crate::connection::reply::CommandResult;
use crate::diagnostics::slowlog::SlowLog;
use base::{Index, NodeId};
use catalog::command::{CatalogCommand, CatalogOutcome};
use catalog::settings::replication;
use env::Env;
use env::request::{ConnectionId, ReplyTicket, Waiter};
use multiraft::MultiRaft;
use shard::errors::RequestError;
use std::borrow::Cow;

/// The placement changes in flight, which are checked again if another change is logged first.
#[derive(Debug, Default)]
pub(crate) struct PlacementChanges {
    proposed: Vec<(ReplyTicket, CatalogCommand)>,
    /// The changes to check again, each once this node has applied the catalog up to the given index.
    overtaken: Vec<(ReplyTicket, CatalogCommand, Index)>,
}

impl PlacementChanges {
    /// Records the outcome of any catalog change. Returns whether the change will be proposed again.
    pub(crate) fn retries(&mut self, ticket: ReplyTicket, overtaken_at: Option<Index>) -> bool {
        let proposed = self.proposed.extract_if(.., |(it, _)| *it == ticket).next();
        let Some(((_, change), as_of)) = proposed.zip(overtaken_at) else { return false };
        self.overtaken.push((ticket, change, as_of));
        true
    }
}

/// A handle that checks and proposes an operator's changes of shards, replicas and members.
#[derive(Debug)]
pub(crate) struct Placer<'a> {
    pub(crate) placement_changes: &'a mut PlacementChanges,
    pub(crate) catalog_changes: &'a mut CatalogChanges,
    pub(crate) slow_log: &'a mut SlowLog,
    pub(crate) connections: &'a mut Connections,
    pub(crate) env: &'a mut Env,
    pub(crate) raft: &'a mut MultiRaft,
}

impl Placer<'_> {
    /// Proposes a placement change. Unless `overcommits` is set, the change is refused if replicas won't fit.
    pub(crate) fn change_placement(
        &mut self,
        connection: ConnectionId,
        args: &[&[u8]],
        change: CatalogCommand,
        overcommits: bool,
    ) -> CommandResult {
        let command = self.prepare_placement(&change, overcommits)?;
        if let Some(ticket) = self.changer().begin(connection, args) {
            self.placement_changes.proposed.push((ticket, change));
            self.changer().propose_for(ticket, &command, None);
        }
        Ok(())
    }

    /// Checks the overtaken changes again, once this node knows the newer placement.
    pub(crate) fn poll_overtaken(&mut self) {
        for (ticket, change, as_of) in std::mem::take(&mut self.placement_changes.overtaken) {
            if self.env.now().since(ticket.since()) >= self.env.config().request_timeout {
                self.changer().finish(ticket, &RequestError::Interrupted.to_resp());
            } else if self.raft.view().as_of < as_of {
                self.placement_changes.overtaken.push((ticket, change, as_of));
            } else {
                match self.prepare_placement(&change, false) {
                    Ok(command) => {
                        self.placement_changes.proposed.push((ticket, change));
                        self.changer().propose_for(ticket, &command, None);
                    }
                    Err(error) => self.changer().finish(ticket, format!("-{error}\r\n").as_bytes()),
                }
            }
        }
    }

    /// Checks a placement change, and returns the command to log. Preparatory commands, such as marking dead
    /// hosts, are either included in the returned command or have already been submitted.
    fn prepare_placement(
        &mut self,
        change: &CatalogCommand,
        overcommits: bool,
    ) -> Result<CatalogCommand, Cow<'static, str>> {
        // A node that is cut off, or whose peers don't serve yet, can't tell which members are down or full.
        let can_judge = self.raft.service().outage().is_none() && !self.env.awaits_upgrade();
        let Some(catalog) = self.raft.catalog().filter(|_| can_judge) else {
            return Ok(change.clone());
        };
        let mut changed = catalog.clone();
        let leaving = if let CatalogCommand::RemoveNode { node, .. } = change { Some(*node) } else { None };
        let is_dead = leaving.is_some_and(|node| node != self.env.me() && !self.env.is_in_contact(node));
        let must_fit = !overcommits && !is_dead;
        // Nothing to check if the change moves no replica, or if the catalog will reject the change.
        if matches!(changed.apply(change.clone()), CatalogOutcome::Rejected(_))
            || changed.placement() == catalog.placement()
        {
            return Ok(if must_fit { catalog.at_this_epoch(change.clone()) } else { change.clone() });
        }
        let is_down = |node: &NodeId| !self.raft.service().serves_clients(self.env, *node);
        // Hosts that are down get no new replica, and are the first to give up a replica.
        let mut hosts = Vec::from_iter(catalog.hosts().engines.into_keys().filter(is_down));
        hosts.retain(|host| Some(*host) != leaving && !matches!(change, CatalogCommand::MoveReplica(_)));

        let mut first = Vec::from_iter((!hosts.is_empty()).then_some(CatalogCommand::MarkDead { hosts }));
        let shortage = |first: &[CatalogCommand]| {
            self.raft.memory_view().shortage_after(self.env, &[first, std::slice::from_ref(change)].concat())
        };
        if let Some(node) = leaving.filter(|_| catalog.is_weighted() && shortage(&first).is_some()) {
            let mut marked = catalog.clone();
            first.iter().for_each(|command| drop(marked.apply(command.clone())));
            let moves = self.raft.memory_view().forecast(self.env, &marked).moves_off(&marked, node);
            first.extend(moves.into_iter().map(CatalogCommand::MoveReplica));
        }
        if let Some(figures) = shortage(&first).filter(|_| must_fit) {
            let option = match change {
                CatalogCommand::SetAll { .. } => "'overcommit yes' in the same CONFIG SET",
                CatalogCommand::RemoveNode { .. } => "OVERCOMMIT ('sihai node remove --overcommit')",
                _ => "OVERCOMMIT",
            };
            let [old, new] = [catalog, &changed].map(|it| replication::from_catalog(it).factor);
            let count = if new == old { "the".into() } else { new.to_string() };
            return Err(format!(
                "ERR {count} replicas don't fit: {figures}. Nothing was changed. Add a node or free some room \
                 first. With {option} the change is made anyway, and full nodes evict keys or refuse writes"
            )
            .into());
        }
        if must_fit {
            first.push(change.clone());
            return Ok(CatalogCommand::AtEpoch { epoch: catalog.epoch(), commands: first });
        }
        first.iter().for_each(|command| self.changer().submit(Waiter::None, command));
        Ok(change.clone())
    }

    pub(crate) fn changer(&mut self) -> CatalogChanger<'_> {
        let Self { catalog_changes, slow_log, connections, env, raft, .. } = self;
        CatalogChanger { catalog_changes, slow_log, connections, env, raft }
    }
}

/// Refuses to remove a replica while replicas differ, because the removed replica may be the correct one.
pub(crate) fn require_agreement(env: &Env, raft: &MultiRaft) -> Result<(), Cow<'static, str>> {
    match raft.catalog().is_some_and(|catalog| env.has_disputed_replica(catalog)) {
        true => {
            Err("ERR replicas differ, and one that would be removed may hold the only copy of some writes: \
            see 'sihai status'"
                .into())
        }
        false => Ok(()),
    }
}
