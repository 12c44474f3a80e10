//! Checks the splits of shards:
//! - Ownership: once a child has committed an entry, no replica of its parent serves the child's slots.
//! - Copies: until then, no replica of the parent compacts the split's entry out of its log, since a majority
//!   may not have the child yet. No replica applies a split before that entry is on its own disk.
//!
//! The replicas' own invariants add that no replica holds another shard's key, or drops a log that a child
//! needs.

use super::Violation;
use crate::world::Probe;
use base::{GroupId, Index, OrdMap, Slot};

/// The splits that have been observed.
#[derive(Debug, Default)]
pub struct Splits {
    /// The first slot of each child, by parent and child.
    cuts: OrdMap<(GroupId, GroupId), Slot>,
    /// For each child: the log index of its split, and whether the child has committed a later entry.
    children: OrdMap<GroupId, (Index, bool)>,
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
