//! State machine safety: replicas that have applied a group's log up to the same index have the same state
//! (Raft, figure 3). Digests are compared throughout the run, so a non-deterministic `apply` or an incomplete
//! snapshot is detected as soon as two replicas differ.

use super::Violation;
use base::{GroupId, Index, NodeId, OrdMap};

/// The first digest observed for each group and applied index.
#[derive(Debug, Default)]
pub struct Digests {
    seen: OrdMap<(GroupId, Index), (u64, NodeId)>,
}

impl Digests {
    /// Checks one node's digests against those observed earlier.
    pub fn observe(&mut self, node: NodeId, digests: &[(GroupId, Index, u64)]) -> Option<Violation> {
        digests.iter().find_map(|&(group, applied, digest)| {
            let (first, other) = *self.seen.entry((group, applied)).or_insert((digest, node));
            let text = || {
                format!("after entry {} of {group}, nodes {other} and {node} hold different data", applied.0)
            };
            (first != digest).then(|| Violation::new("replicas", text()))
        })
    }

    /// The number of distinct states observed.
    pub fn len(&self) -> usize {
        self.seen.len()
    }

    /// True if no state has been observed.
    pub fn is_empty(&self) -> bool {
        self.seen.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::Digests;
    use base::{GroupId, Index, NodeId};

    #[test]
    fn divergence_at_the_same_index_is_detected() {
        let mut checker = Digests::default();
        let shard = GroupId(1);
        assert_eq!(checker.observe(NodeId(1), &[(shard, Index(5), 77)]), None);
        assert_eq!(checker.observe(NodeId(2), &[(shard, Index(5), 77), (shard, Index(6), 78)]), None);
        assert!(checker.observe(NodeId(3), &[(shard, Index(6), 79)]).is_some());
        assert_eq!(checker.len(), 2);
    }
}
