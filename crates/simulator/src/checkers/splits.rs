//! Ownership: once a new shard has committed an entry, no replica of its parent serves its slots. Copies: no
//! replica of the parent compacts the split away before that, since a majority may not have the new shard
//! yet, or applies a split that a power loss could take from it. The replicas' own invariants add that none
//! holds a foreign key, or drops a log that a child needs.

use super::Violation;
use crate::world::Probe;
use base::{GroupId, Index, Slot};
use std::collections::BTreeMap;

/// The splits that have been observed.
#[derive(Debug, Default)]
pub struct Splits {
    /// The first slot of each child, by parent and child.
    cuts: BTreeMap<(GroupId, GroupId), Slot>,
    /// Each child's origin, and whether it has committed an entry after it.
    children: BTreeMap<GroupId, (Index, bool)>,
}

impl Splits {
    /// The number of new shards.
    pub fn count(&self) -> usize {
        self.children.len()
    }

    /// Checks one replica after a step.
    pub fn observe(&mut self, &Probe { group, replica, committed, split, .. }: &Probe) -> Option<Violation> {
        if split.origin > Index::ZERO {
            self.children.entry(group).or_insert((split.origin, false)).1 |= committed > split.origin;
        }
        self.cuts.extend(split.last_child.map(|(child, first)| ((group, child), first)));
        self.cuts.range((group, GroupId(0))..=(group, GroupId(u32::MAX))).find_map(|((_, child), first)| {
            let (checker, fault) = match *self.children.get(child)? {
                (_, true) if split.serves_through >= Some(*first) => {
                    ("ownership", "still serves the slots of")
                }
                (origin, false) if split.snapshot >= origin => {
                    ("split copies", "has compacted its log before a majority has")
                }
                (origin, _) if split.last_child == Some((*child, *first)) && split.durable < origin => {
                    ("split copies", "lacks on its disk the entry that has created")
                }
                _ => return None,
            };
            Some(Violation::new(checker, format!("{replica} of {group} {fault} {child}")))
        })
    }
}
