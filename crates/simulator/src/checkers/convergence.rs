//! Convergence of available databases, checked on the nodes' internal state. No log index says when replicas
//! must be equal, but once all deltas are delivered, their encoded CRDT state and their materialized values
//! must be identical. Their metadata must be bounded by the amount of data and the number of incarnations,
//! not by the number of operations.

use crate::world::AvailableDigest;
use base::{NodeId, OrdSet};

/// The most CRDT elements that a replica may keep beyond the visible ones: concurrent values, per-incarnation
/// counter contributions, and their reset baselines. The workload has about sixty counters and changes them
/// thousands of times.
pub const METADATA_MAX: u64 = 600;

/// Describes how each replica differs from the first.
pub fn differences(replicas: &[(NodeId, AvailableDigest)]) -> Vec<String> {
    let Some(((first, model), others)) = replicas.split_first() else { return Vec::new() };
    let mut lines = Vec::new();
    for (node, replica) in others {
        let keys: OrdSet<_> = model.values.keys().chain(replica.values.keys()).collect();
        for key in keys {
            let (one, other) = (model.values.get(key), replica.values.get(key));
            if one != other {
                let name = key.1.escape_ascii();
                lines.push(format!("{name} is {one:?} on node {first} and {other:?} on node {node}"));
            }
        }
        if model.state != replica.state {
            let (one, other) = (&model.stats, &replica.stats);
            lines.push(format!("nodes {first} and {node} have different CRDT state: {one:?}, {other:?}"));
        }
    }
    lines
}

/// The number of CRDT elements that a replica keeps beyond the visible ones.
pub fn metadata_elements(replica: &AvailableDigest) -> u64 {
    let read: usize = replica.values.values().map(|value| value.elements.len()).sum();
    replica.stats.elements.saturating_sub(read as u64)
}

/// Describes a replica's excess metadata, if any. With `no_loss`, no disk was lost, so its version vector
/// must have no gaps.
pub fn excess_metadata(
    (node, replica): &(NodeId, AvailableDigest),
    incarnations: u64,
    no_loss: bool,
) -> Option<String> {
    let (stats, metadata) = (&replica.stats, metadata_elements(replica));
    let is_too_much = metadata > METADATA_MAX || stats.origins > incarnations || (no_loss && stats.gaps > 0);
    is_too_much.then(|| {
        format!(
            "after {incarnations} incarnations, node {node} keeps {metadata} metadata elements: {stats:?}"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::OrdMap;

    fn replica(encoded: &'static [u8], stats: node::CrdtStats) -> (NodeId, AvailableDigest) {
        (
            NodeId(encoded.len() as u32),
            AvailableDigest { state: encoded.into(), values: OrdMap::new(), stats },
        )
    }

    #[test]
    fn divergence_and_metadata_growth_are_detected() {
        let stats = node::CrdtStats { elements: METADATA_MAX, origins: 5, ..Default::default() };
        assert!(differences(&[replica(b"a", stats), replica(b"a", stats)]).is_empty());
        assert_eq!(differences(&[replica(b"a", stats), replica(b"b", stats), replica(b"a", stats)]).len(), 1);
        assert_eq!(excess_metadata(&replica(b"a", stats), 5, true), None);
        assert!(excess_metadata(&replica(b"a", stats), 4, true).is_some(), "more actors than incarnations");
        let gap = node::CrdtStats { gaps: 1, ..stats };
        assert!(excess_metadata(&replica(b"a", gap), 5, true).is_some());
        assert_eq!(excess_metadata(&replica(b"a", gap), 5, false), None);
        let more = node::CrdtStats { elements: METADATA_MAX + 1, ..stats };
        assert!(excess_metadata(&replica(b"a", more), 5, true).is_some());
    }
}
