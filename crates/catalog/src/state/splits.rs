//! The catalog's part in splitting a shard (`docs/decisions/0046-splits.md`).
//!
//! Invariant: one split is open at a time, and a split is never cancelled. The slot map shows a split once
//! the split is finished, which is after the new shard has committed an entry.

use super::Catalog;
use super::codec::decode_map;
use crate::command::CatalogOutcome;
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::{GroupId, Index, OrdMap, Slot};
use routing::SlotRange;

/// The number of shards at which splitting ends.
pub const SHARDS_MAX: usize = 1024;

/// A split that has begun and isn't finished.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenSplit {
    /// The shard that keeps the lower slots.
    pub parent: GroupId,
    /// The new shard.
    pub child: GroupId,
    /// The slots that the new shard takes.
    pub slots: SlotRange,
}

/// The catalog's record of splits, which exists from the first split on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Splits {
    local_group: GroupId,
    open: Option<OpenSplit>,
    /// The index after which each child's log begins.
    origins: OrdMap<GroupId, Index>,
}

impl Catalog {
    /// The id of every node's local group: the id that follows the shards that the cluster was created with.
    pub fn local_group(&self) -> GroupId {
        self.splits.as_ref().map_or_else(|| GroupId(self.last_shard().0 + 1), |splits| splits.local_group)
    }

    /// The split in progress.
    pub fn open_split(&self) -> Option<OpenSplit> {
        self.splits.as_ref()?.open
    }

    /// The shards that splits have created, each with the index after which its log begins.
    pub fn split_origins(&self) -> impl Iterator<Item = (GroupId, Index)> {
        self.splits.iter().flat_map(|splits| &splits.origins).map(|(child, index)| (*child, *index))
    }

    /// In a recovery, adds a shard that the survivors know of, unless the catalog has the shard. Never
    /// logged.
    pub fn adopt_shard(&mut self, child: GroupId, first: Slot) {
        let parent = self.slots.group_of(first);
        let is_inside = self.slots.ranges_of(parent).any(|range| range.cut(first).is_some());
        if is_inside && child > self.local_group() && !self.placement.contains_key(&child) {
            self.add_shard(parent, child, (first, Index::ZERO));
        }
    }

    /// Forgets a split that no shard has executed, in a recovered cluster.
    pub(super) fn drop_open_split(&mut self) {
        self.splits.iter_mut().for_each(|splits| splits.open = None);
    }

    pub(super) fn begin_split(
        &mut self,
        parent: GroupId,
        at: Option<Slot>,
    ) -> Result<CatalogOutcome, String> {
        let range = self.slots.ranges_of(parent).next().ok_or(format!("there is no shard {}", parent.0))?;
        if let Some(open) = self.open_split() {
            return Err(format!("{} is being split: retry when that is finished", open.parent));
        }
        if self.placement.len() > SHARDS_MAX {
            return Err(format!("splits end at {SHARDS_MAX} shards (shards-max)"));
        }
        let middle = Slot::of_hash(range.first.number() + range.count() / 2);
        let (_, slots) = range.cut(at.unwrap_or(middle)).ok_or_else(|| match range.count() {
            1 => format!("{parent} has only slot {range}"),
            _ => format!(
                "{parent} has the slots {range}, so the new shard must begin between {} and {}",
                range.first.number() + 1,
                range.last
            ),
        })?;
        let child = GroupId(self.last_shard().max(self.local_group()).0 + 1);
        self.splits_mut().open = Some(OpenSplit { parent, child, slots });
        Ok(CatalogOutcome::Splitting(child))
    }

    /// Finishes the open split. This is idempotent, because the child's leaders repeat the command.
    pub(super) fn finish_split(&mut self, child: GroupId, origin: Index) -> CatalogOutcome {
        if let Some(OpenSplit { parent, slots, .. }) = self.open_split().filter(|open| open.child == child) {
            self.drop_open_split();
            self.add_shard(parent, child, (slots.first, origin));
            self.jobs.copy_skips(parent, child);
            self.place();
        }
        CatalogOutcome::Done
    }

    /// Adds a child to the slot map and the placement. The child's replicas have the ids of the parent's
    /// replicas.
    fn add_shard(&mut self, parent: GroupId, child: GroupId, (first, origin): (Slot, Index)) {
        self.splits_mut().origins.insert(child, origin);
        self.slots = self.slots.with_split(first, child);
        self.placement.insert(child, self.placement[&parent].clone());
    }

    fn last_shard(&self) -> GroupId {
        self.placement.keys().next_back().copied().unwrap_or_default()
    }

    fn splits_mut(&mut self) -> &mut Splits {
        let local_group = self.local_group();
        self.splits.get_or_insert_with(|| Splits { local_group, open: None, origins: OrdMap::new() })
    }
}

impl Splits {
    /// Whether the record of splits is consistent with the shards that `is_placed` accepts.
    pub(super) fn is_valid(&self, is_placed: impl Fn(GroupId) -> bool) -> bool {
        let is_new = |child: GroupId| !is_placed(child) && child <= routing::SlotMap::GROUP_MAX;
        !is_placed(self.local_group)
            && self.origins.keys().all(|child| is_placed(*child))
            && self.open.is_none_or(|open| is_placed(open.parent) && is_new(open.child))
    }
}

base::codec!(OpenSplit { parent, child, slots });

impl Encode for Splits {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u32(self.local_group.0);
        to.option(self.open.as_ref());
        self.origins.encode(to);
    }
}

impl Decode for Splits {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(Self { local_group: GroupId(from.u32()?), open: from.option()?, origins: decode_map(from)? })
    }
}
