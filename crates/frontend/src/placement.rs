//! Checks an operator's change of the placement against what the catalog doesn't know: which nodes are down,
//! and whether the others have room.

use crate::frontend::Frontend;
use base::codec::Encode;
use base::{GroupId, NodeId};
use catalog::Feature;
use catalog::command::{CatalogCommand, CatalogOutcome};
use catalog::settings::replication;
use env::request::Waiter;
use shard::op::Op;
use std::borrow::Cow;

impl Frontend<'_> {
    /// Refuses a change that doesn't fit, unless `overcommits`. Otherwise logs what must precede it.
    pub(crate) fn prepare_placement(
        &mut self,
        change: &CatalogCommand,
        overcommits: bool,
    ) -> Result<(), Cow<'static, str>> {
        let Some(catalog) = self.raft.catalog().filter(|_| self.raft.outage().is_none()) else {
            return Ok(());
        };
        let mut changed = catalog.clone();
        // The catalog gives its own reason.
        if matches!(changed.apply(change.clone()), CatalogOutcome::Rejected(_))
            || changed.placement() == catalog.placement()
        {
            return Ok(());
        }
        let leaving = if let CatalogCommand::RemoveNode { node, .. } = change { Some(*node) } else { None };
        let is_down = |node: &NodeId| !self.raft.serves_clients(self.env, *node);
        // These hosts get no new replica, and are the first to give one up.
        let mut hosts = Vec::from_iter(catalog.hosts().engines.into_keys().filter(is_down));
        hosts.retain(|host| Some(*host) != leaving && !matches!(change, CatalogCommand::MoveReplica(_)));
        let marks = !hosts.is_empty() && self.env.supports(Feature::ReplicationFactor);
        let mut first = Vec::from_iter(marks.then_some(CatalogCommand::MarkDead { hosts }));
        let shortage = |first: &[CatalogCommand]| {
            self.raft.shortage_after(self.env, &[first, std::slice::from_ref(change)].concat())
        };
        if let Some(node) = leaving.filter(|_| catalog.is_weighted() && shortage(&first).is_some()) {
            let mut marked = catalog.clone();
            first.iter().for_each(|command| drop(marked.apply(command.clone())));
            let moves = self.raft.forecast(self.env, &marked).moves_off(&marked, node);
            first.extend(moves.into_iter().map(CatalogCommand::MoveReplica));
        }
        let is_dead = leaving.is_some_and(|node| node != self.env.me() && !self.env.is_in_contact(node));
        if let Some(figures) = shortage(&first).filter(|_| !overcommits && !is_dead) {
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
        first
            .iter()
            .for_each(|command| self.write(GroupId::META, Waiter::None, &Op::Catalog(&command.to_bytes())));
        Ok(())
    }

    /// Refuses the removal of a replica while it may be the right one.
    pub(crate) fn require_agreement(&self) -> Result<(), Cow<'static, str>> {
        match self.raft.catalog().is_some_and(|catalog| self.env.has_disputed_replica(catalog)) {
            true => Err(
                "ERR replicas differ, and one that would be removed may hold the only copy of some writes: \
                see 'sihai status'"
                    .into(),
            ),
            false => Ok(()),
        }
    }
}
