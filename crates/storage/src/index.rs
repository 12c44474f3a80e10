//! The in-memory index of the log: each group's state, and the locations of its entries. Recovery and the
//! running store update it through the same functions.

use crate::op::{Identity, SnapshotRecord, UncertainTail};
use crate::record::{Append, GroupCheckpoint};
use base::{GroupId, HardState, Index, OrdMap, ReplicaId, Term, invariant};
use std::collections::VecDeque;

/// The location of an Append record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Location {
    /// The segment.
    pub segment: u32,
    /// The offset of the record's header.
    pub offset: u64,
    /// The payload length.
    pub payload_bytes: u32,
}

/// Consecutive live entries in one record. The record may hold more, which were overwritten or compacted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Extent {
    /// The first live entry.
    pub first: Index,
    /// The last live entry.
    pub last: Index,
    /// The record's location.
    pub location: Location,
}

/// One replica.
#[derive(Clone, Debug, Default)]
pub struct Group {
    /// The replica id.
    pub replica: ReplicaId,
    /// The replica's hard state.
    pub hard_state: HardState,
    /// The replica's snapshot.
    pub snapshot: Option<SnapshotRecord>,
    /// Set if the end of the replica's log may be lost.
    pub uncertain_tail: Option<UncertainTail>,
    /// Why the replica can't be trusted, if it is damaged.
    pub damaged: Option<String>,
    /// During replay: an unreadable record may have belonged to this group, and no later record has ruled
    /// that out yet.
    pub suspect: bool,
    /// The entry before the first stored one.
    base: (Index, Term),
    extents: VecDeque<Extent>,
    /// The first index of each term, in order.
    terms: VecDeque<(Index, Term)>,
}

/// The state of the whole log.
#[derive(Clone, Debug, Default)]
pub struct Contents {
    /// The node that owns the directory.
    pub identity: Option<Identity>,
    /// The replicas.
    pub groups: OrdMap<GroupId, Group>,
    /// The number of extents in each segment.
    live_extents: OrdMap<u32, u64>,
}

impl Group {
    /// The last entry, or the base if the log is empty.
    pub fn last(&self) -> (Index, Term) {
        match (self.extents.back(), self.terms.back()) {
            (Some(extent), Some((_, term))) => (extent.last, *term),
            _ => self.base,
        }
    }

    /// The entry before the first stored one.
    pub fn base(&self) -> (Index, Term) {
        self.base
    }

    /// The term of a stored entry or of the base.
    pub fn term(&self, index: Index) -> Option<Term> {
        if index == self.base.0 {
            return Some(self.base.1);
        }
        if index < self.base.0 || index > self.last().0 {
            return None;
        }
        let after = self.terms.partition_point(|(start, _)| *start <= index);
        self.terms.get(after.checked_sub(1)?).map(|(_, term)| *term)
    }

    /// The last index of each term, among the entries up to `last`.
    pub fn term_ends(&self, last: Index) -> Vec<(Index, Term)> {
        let ends = self.terms.iter().skip(1).map(|(first, _)| first.prev()).chain([last]);
        let terms = self.terms.iter().take_while(|(first, _)| *first <= last);
        terms.zip(ends).map(|((_, term), end)| (end.min(last), *term)).collect()
    }

    /// The size of the records that begin with an entry up to `last`.
    pub fn bytes_through(&self, last: Index) -> u64 {
        let extents = self.extents.iter().take_while(|extent| extent.first <= last);
        extents.map(|extent| u64::from(extent.location.payload_bytes)).sum()
    }

    /// The extents, in order.
    pub fn extents(&self) -> &VecDeque<Extent> {
        &self.extents
    }

    /// The extent that contains `index`.
    pub fn extent_at(&self, index: Index) -> Option<&Extent> {
        let at = self.extents.partition_point(|extent| extent.last < index);
        self.extents.get(at).filter(|extent| extent.first <= index)
    }

    /// Whether the log starts right after the snapshot. If not, entries are missing.
    pub fn is_contiguous(&self) -> bool {
        let snapshot =
            self.snapshot.as_ref().map_or((Index::ZERO, Term(0)), |record| (record.index, record.term));
        self.base == snapshot
    }

    /// Records that entries up to `last` (`None`: unknown) may be lost, widening an existing uncertainty.
    pub fn mark_tail_uncertain(&mut self, last: Option<(Term, Index)>) {
        let last = match self.uncertain_tail {
            None => last,
            Some(UncertainTail { last: known }) => known.zip(last).map(|(one, other)| one.max(other)),
        };
        self.uncertain_tail = Some(UncertainTail { last });
    }

    /// Marks the replica as damaged. The first reason is kept.
    pub fn mark_damaged(&mut self, why: impl FnOnce() -> String) {
        if self.damaged.is_none() {
            self.damaged = Some(why());
        }
    }

    /// The group's checkpoint for a new segment.
    pub fn checkpoint(&self) -> GroupCheckpoint {
        GroupCheckpoint {
            replica: self.replica,
            hard_state: self.hard_state,
            snapshot: self.snapshot.clone(),
            uncertain_tail: self.uncertain_tail,
            damaged: self.damaged.clone(),
            last: self.last(),
        }
    }
}

fn release(live_extents: &mut OrdMap<u32, u64>, extent: &Extent) {
    let count = live_extents.get_mut(&extent.location.segment).expect("every extent is counted");
    *count -= 1;
}

/// A replayed Append, Snapshot or checkpoint contradicts the earlier records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Mismatch;

impl Contents {
    /// Creates an empty replica, replacing any existing one.
    pub fn create(&mut self, group: GroupId, replica: ReplicaId) {
        self.remove(group);
        self.groups.insert(group, Group { replica, ..Group::default() });
    }

    /// Removes a replica.
    pub fn remove(&mut self, group: GroupId) {
        if let Some(group) = self.groups.remove(&group) {
            for extent in &group.extents {
                release(&mut self.live_extents, extent);
            }
        }
    }

    /// Discards the entries from `first` on.
    pub fn truncate(&mut self, group: GroupId, first: Index) {
        let Some(group) = self.groups.get_mut(&group) else { return };
        while let Some(extent) = group.extents.back_mut() {
            if extent.last < first {
                break;
            }
            if extent.first < first {
                extent.last = first.prev();
                break;
            }
            release(&mut self.live_extents, extent);
            group.extents.pop_back();
        }
        while group.terms.back().is_some_and(|(start, _)| *start >= first) {
            group.terms.pop_back();
        }
    }

    /// Discards the entries up to and including `through`, which has `term`.
    fn compact(&mut self, group: GroupId, through: Index, term: Term) {
        let Some(group) = self.groups.get_mut(&group) else { return };
        while let Some(extent) = group.extents.front_mut() {
            if extent.first > through {
                break;
            }
            if extent.last > through {
                extent.first = through.next();
                break;
            }
            release(&mut self.live_extents, extent);
            group.extents.pop_front();
        }
        if group.extents.is_empty() {
            group.terms.clear();
        } else {
            let after = group.terms.partition_point(|(start, _)| *start <= through.next());
            if after > 0 {
                group.terms.drain(..after - 1);
                group.terms[0].0 = through.next();
            }
        }
        group.base = (through, term);
    }

    /// Indexes entries from `first` on, with these terms, at `location`. They overwrite any existing entries
    /// from `first` on.
    pub fn append(
        &mut self,
        group: GroupId,
        first: Index,
        terms: impl ExactSizeIterator<Item = Term>,
        location: Location,
    ) {
        self.truncate(group, first);
        let group = self.groups.get_mut(&group).expect("entries are appended to a group that is there");
        let last = Index(first.0 + terms.len() as u64 - 1);
        let mut newest = group.terms.back().map(|(_, term)| *term);
        for (nth, term) in terms.enumerate() {
            if newest != Some(term) {
                group.terms.push_back((Index(first.0 + nth as u64), term));
                newest = Some(term);
            }
        }
        group.extents.push_back(Extent { first, last, location });
        *self.live_extents.entry(location.segment).or_default() += 1;
    }

    /// Indexes the entries of a replayed Append record. First checks the previous entry's term, which proves
    /// that the log is intact up to there.
    pub fn replay_append(
        &mut self,
        group: GroupId,
        append: &Append,
        location: Location,
    ) -> Result<(), Mismatch> {
        let first = append.entries.first().ok_or(Mismatch)?.index;
        let here = self.groups.get_mut(&group).ok_or(Mismatch)?;
        if first <= here.base.0 && here.is_contiguous() {
            return Err(Mismatch);
        }
        if first <= here.base.0 {
            // The entries below the base are in freed segments; a later snapshot covers them.
            here.base = (first.prev(), append.previous_term);
            self.truncate(group, Index::ZERO);
        } else if here.term(first.prev()) != Some(append.previous_term) {
            return Err(Mismatch);
        }
        self.append(group, first, append.entries.iter().map(|entry| entry.term), location);
        if let Some(here) = self.groups.get_mut(&group) {
            here.suspect = false;
        }
        Ok(())
    }

    /// Applies a complete snapshot. Unless `reset_log` is set, the log must contain the snapshot's last
    /// entry, or the result is a [`Mismatch`].
    pub fn snapshot(
        &mut self,
        group: GroupId,
        record: SnapshotRecord,
        reset_log: bool,
    ) -> Result<(), Mismatch> {
        let here = self.groups.get_mut(&group).ok_or(Mismatch)?;
        let (index, term) = (record.index, record.term);
        if reset_log {
            here.base = (index, term);
            here.suspect = false;
            self.truncate(group, Index::ZERO);
        } else if here.term(index) == Some(term) {
            self.compact(group, index, term);
        } else if index >= here.base.0 || here.is_contiguous() {
            return Err(Mismatch);
        }
        // Otherwise this is a replay whose oldest segments were freed, and a later snapshot covers their
        // entries.
        if let Some(here) = self.groups.get_mut(&group) {
            here.snapshot = Some(record);
        }
        Ok(())
    }

    /// Applies a group's checkpoint from the start of a segment. A [`Mismatch`] if the earlier records
    /// contradict it, or if they don't reach its last entry and this isn't the oldest segment (`trusted`).
    pub fn checkpoint(
        &mut self,
        group: GroupId,
        start: &GroupCheckpoint,
        trusted: bool,
    ) -> Result<(), Mismatch> {
        if self.groups.get(&group).is_none_or(|here| here.replica != start.replica) {
            self.create(group, start.replica);
        }
        if let Some(record) = &start.snapshot {
            let here = &self.groups[&group];
            if here.snapshot.as_ref() != Some(record) {
                let reset = here.term(record.index) != Some(record.term);
                self.snapshot(group, record.clone(), reset)?;
            }
        }
        let here = self.groups.get_mut(&group).expect("it was created above");
        here.hard_state = start.hard_state;
        here.uncertain_tail = start.uncertain_tail;
        here.damaged.clone_from(&start.damaged);
        let agrees = here.term(start.last.0) == Some(start.last.1);
        if agrees {
            here.suspect = false;
            self.truncate(group, start.last.0.next());
            return Ok(());
        }
        if trusted {
            here.base = start.last;
            self.truncate(group, Index::ZERO);
            return Ok(());
        }
        Err(Mismatch)
    }

    /// Marks all groups as suspect, after an unreadable record of an unknown group.
    pub fn suspect_all(&mut self) {
        for group in self.groups.values_mut() {
            group.suspect = true;
        }
    }

    /// Whether any replica is damaged.
    pub fn has_damaged_group(&self) -> bool {
        self.groups.values().any(|group| group.damaged.is_some())
    }

    /// The number of live extents in `segment`.
    pub fn live_extents(&self, segment: u32) -> u64 {
        self.live_extents.get(&segment).copied().unwrap_or(0)
    }

    /// Drops the counter of a freed segment.
    pub fn forget_segment(&mut self, segment: u32) {
        let count = self.live_extents.remove(&segment).unwrap_or(0);
        invariant!(
            "a segment that is freed holds no live entry",
            count == 0,
            "segment {segment} holds {count}"
        );
    }

    /// Groups with entries in `segment`, which is the oldest.
    pub fn groups_in(&self, segment: u32) -> Vec<GroupId> {
        if self.live_extents(segment) == 0 {
            return Vec::new();
        }
        let mut found = Vec::new();
        for (id, group) in &self.groups {
            if group.extents.front().is_some_and(|extent| extent.location.segment == segment) {
                found.push(*id);
            }
        }
        found
    }
}
