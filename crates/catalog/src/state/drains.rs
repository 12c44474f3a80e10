//! Decides which nodes may be drained. The requests are applied one after the other, so two nodes can't both
//! stop if each alone would leave a majority but both together wouldn't.

use super::Catalog;
use crate::command::CatalogOutcome;
use base::{NodeId, OrdSet, SessionId};

impl Catalog {
    /// The incarnation of `node` that was allowed to stop. The record stays until a later incarnation serves.
    pub fn drained_incarnation(&self, node: NodeId) -> Option<u64> {
        self.drains.get(&node).copied()
    }

    pub(super) fn begin_drain(
        &mut self,
        asker: SessionId,
        down: &[NodeId],
    ) -> Result<CatalogOutcome, String> {
        let node = asker.node;
        self.active_member(node).ok_or_else(|| format!("node {node} isn't a member"))?;
        let host = self.host_of(node);
        let drained: OrdSet<NodeId> = self.drains.keys().map(|node| self.host_of(*node)).collect();
        let absence = |voter: NodeId| match self.host_of(voter) {
            other if other == host => None,
            other if drained.contains(&other) => Some(format!("; node {other} is drained and not back yet")),
            _ => down
                .contains(&voter)
                .then(|| format!("; node {voter} is down or not serving, or has a fault")),
        };
        // A single host has no alternative to wait for.
        for (group, placement) in self.placement.iter().filter(|_| self.host_count() > 1) {
            let voters = &placement.replicas;
            let absences: Vec<String> = voters.iter().filter_map(|voter| absence(voter.node)).collect();
            // Refuse even if the majority seems lost already: `down` may be out of date.
            let has_spare = voters.len() - absences.len() > voters.len() / 2 + 1;
            if !has_spare && voters.iter().any(|voter| self.host_of(voter.node) == host) {
                return Err(format!(
                    "node {node} keeps running: without it, {group} would have no majority{}",
                    absences.concat()
                ));
            }
        }
        let incarnation = self.drains.entry(node).or_default();
        *incarnation = asker.incarnation.max(*incarnation);
        Ok(CatalogOutcome::Done)
    }

    pub(super) fn end_drain(&mut self, returned: SessionId) -> CatalogOutcome {
        self.drains
            .retain(|node, incarnation| *node != returned.node || *incarnation >= returned.incarnation);
        CatalogOutcome::Done
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::CatalogCommand;
    use crate::member::{Addresses, JoinRequest};
    use crate::state::InitialCluster;
    use base::codec::{Decode, Encode};

    fn apply(catalog: &mut Catalog, command: CatalogCommand) -> CatalogOutcome {
        let outcome = catalog.apply(CatalogCommand::from_bytes(command.to_bytes()).unwrap());
        assert_eq!(Catalog::from_bytes(catalog.to_bytes()).unwrap(), *catalog);
        outcome
    }

    fn session(node: u32, incarnation: u64) -> SessionId {
        SessionId { node: NodeId(node), incarnation }
    }

    fn may_stop(catalog: &mut Catalog, node: u32, down: &[u32]) -> bool {
        let down = down.iter().copied().map(NodeId).collect();
        apply(catalog, CatalogCommand::BeginDrain { asker: session(node, 5), down }) == CatalogOutcome::Done
    }

    #[test]
    fn a_second_node_may_stop_only_once_the_first_is_back() {
        let catalog = &mut Catalog::bootstrap(&InitialCluster::with_shards(2), 7, [1, 2]);
        for nonce in [2, 3] {
            let addresses = Addresses { peer: format!("host:{nonce}"), ..Addresses::default() };
            let request = JoinRequest { nonce, addresses, host: None, zone: None };
            apply(catalog, CatalogCommand::AddNode { request });
        }
        assert!(!may_stop(catalog, 1, &[3]) && !may_stop(catalog, 1, &[2, 3]));
        assert!(may_stop(catalog, 1, &[]) && may_stop(catalog, 1, &[]));
        assert!(!may_stop(catalog, 2, &[]));
        apply(catalog, CatalogCommand::EndDrain(session(1, 5)));
        assert!(!may_stop(catalog, 2, &[]));
        apply(catalog, CatalogCommand::EndDrain(session(1, 6)));
        assert!(may_stop(catalog, 2, &[]));
        apply(catalog, CatalogCommand::RemoveNode { node: NodeId(2), force: true });
        assert_eq!(catalog.drained_incarnation(NodeId(2)), None);
    }

    #[test]
    fn drain_encodings_are_stable() {
        let asker = [&[2, 0, 0, 0][..], &5u64.to_le_bytes()].concat();
        let begin = CatalogCommand::BeginDrain { asker: session(2, 5), down: vec![NodeId(3)] };
        assert_eq!(begin.to_bytes(), [&[1, 28], &asker[..], &[1, 0, 0, 0, 3, 0, 0, 0]].concat());
        assert_eq!(CatalogCommand::EndDrain(session(2, 5)).to_bytes(), [&[1, 29], &asker[..]].concat());
    }
}
