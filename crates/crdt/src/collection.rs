//! `Collection`: a key's named parts of one type, and the counts and indexes that are derived from them.

use crate::cell;
use crate::element::{Deadline, Elements};
use crate::field_ttl::FieldDue;
use crate::generation::Generation;
use crate::indexes::TimeIndex;
use crate::name_map::{Hasher, prefetch_ref};
use crate::part_map::PartMap;
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// A key's parts of one type.
#[derive(Clone, Debug)]
pub(crate) struct Collection {
    /// The precedence of the type; the lowest rank is visible.
    pub(crate) rank: u8,
    pub(crate) parts: PartMap,
    /// The number of parts with a visible value.
    pub(crate) live: usize,
    pub(crate) key_deadlines: KeyDeadlines,
    /// `None` while both indexes are empty.
    pub(crate) fields: Option<Box<FieldIndexes>>,
}

/// The indexes of a hash's fields.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct FieldIndexes {
    /// The deadlines of the fields, with the hashes of their names.
    pub(crate) deadlines: TimeIndex,
    /// The hashes of the fields with `FieldDue::has_leftovers`, as a multiset.
    pub(crate) leftovers: BTreeMap<u64, u32>,
}

/// A generation, and a key deadline that one of its parts carries.
type Carried = (Generation, Deadline);

/// The parts' generations with the key deadlines that they carry, as a multiset. Most collections have only
/// one distinct member, so the greatest member is stored inline.
#[derive(Clone, Debug, Default)]
pub(crate) struct KeyDeadlines {
    greatest: Carried,
    /// The multiplicity of `greatest`; 0 if the multiset is empty.
    greatest_count: u32,
    /// The number of members that have a deadline.
    timed_count: u32,
    others: BTreeMap<Carried, u32>,
}

/// Adds a member to a multiset, or removes one.
pub(crate) fn count<T: Ord>(counts: &mut BTreeMap<T, u32>, member: T, is_added: bool) {
    match counts.get_mut(&member) {
        None => counts.extend(is_added.then_some((member, 1))),
        Some(count) if is_added => *count += 1,
        Some(1) => _ = counts.remove(&member),
        Some(count) => *count -= 1,
    }
}

impl Collection {
    /// A collection without parts.
    pub(crate) fn new(rank: u8, hasher: Hasher) -> Self {
        Self {
            rank,
            parts: PartMap::new(hasher),
            live: 0,
            key_deadlines: KeyDeadlines::default(),
            fields: None,
        }
    }

    /// Changes a part. `buffer` is scratch space.
    #[inline]
    pub(crate) fn edit(
        &mut self,
        hash: u64,
        name: &[u8],
        buffer: &mut Vec<u8>,
        edit: impl FnOnce(&mut Elements),
    ) {
        let Self { parts, live, key_deadlines, .. } = self;
        parts.edit(hash, name, buffer, |elements| {
            let before = cell::carried_deadlines(elements);
            *live -= usize::from(!cell::is_empty(elements));
            edit(elements);
            *live += usize::from(!cell::is_empty(elements));
            let after = cell::carried_deadlines(elements);
            if before != after {
                before.iter().for_each(|carried| key_deadlines.remove(*carried));
                after.iter().for_each(|carried| key_deadlines.add(*carried));
            }
        });
    }

    /// Prefetches the collection's own fields, which span several cache lines.
    #[inline]
    pub(crate) fn prefetch(&self) {
        self.parts.prefetch_fields();
        prefetch_ref(&self.key_deadlines);
        prefetch_ref(&self.rank);
    }

    /// Updates the indexes of the fields after `Collection::edit` has changed one.
    pub(crate) fn index_field(&mut self, hash: u64, before: FieldDue, after: FieldDue) {
        let fields = self.fields.get_or_insert_default();
        fields.deadlines.replace(hash, before.at, after.at);
        if before.has_leftovers != after.has_leftovers {
            count(&mut fields.leftovers, hash, after.has_leftovers);
        }
        self.fields.take_if(|fields| **fields == FieldIndexes::default());
    }
}

impl KeyDeadlines {
    /// Whether some part carries a key deadline.
    #[inline]
    pub(crate) fn has_deadline(&self) -> bool {
        self.timed_count > 0
    }

    /// The only distinct member; `None` if there are none or several.
    #[inline]
    pub(crate) fn only(&self) -> Option<Carried> {
        (self.greatest_count > 0 && self.others.is_empty()).then_some(self.greatest)
    }

    /// Each generation with its latest deadline, newest generation first.
    #[inline]
    pub(crate) fn latest(&self) -> impl Iterator<Item = Carried> {
        let earlier = move |(generation, _): &Carried| {
            let others = Some(&self.others).filter(|others| !others.is_empty())?;
            others.range(..(*generation, Deadline::UNSET)).next_back().map(|(found, _)| *found)
        };
        core::iter::successors((self.greatest_count > 0).then_some(self.greatest), earlier)
    }

    fn add(&mut self, carried: Carried) {
        self.timed_count += u32::from(carried.1 != Deadline::UNSET);
        if self.greatest_count == 0 || carried == self.greatest {
            (self.greatest, self.greatest_count) = (carried, self.greatest_count + 1);
        } else if carried < self.greatest {
            count(&mut self.others, carried, true);
        } else {
            self.others.insert(self.greatest, self.greatest_count);
            (self.greatest, self.greatest_count) = (carried, 1);
        }
    }

    fn remove(&mut self, carried: Carried) {
        self.timed_count -= u32::from(carried.1 != Deadline::UNSET);
        if carried != self.greatest {
            return count(&mut self.others, carried, false);
        }
        self.greatest_count -= 1;
        if self.greatest_count == 0 {
            (self.greatest, self.greatest_count) = self.others.pop_last().unwrap_or_default();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::Rng;

    #[test]
    fn each_generation_has_the_latest_deadline_of_its_parts() {
        let (mut rng, mut deadlines, mut all) = (Rng::new(1), KeyDeadlines::default(), Vec::new());
        for _ in 0..5_000 {
            if rng.below(8) >= all.len() as u64 {
                let carried = (Generation(rng.below(3)), Deadline(rng.below(3)));
                all.push(carried);
                deadlines.add(carried);
            } else {
                deadlines.remove(all.swap_remove(rng.below(all.len() as u64) as usize));
            }
            all.sort_unstable();
            let latest = all.chunk_by(|one, other| one.0 == other.0).map(|same| same[same.len() - 1]);
            assert!(deadlines.latest().eq(latest.rev()));
            assert_eq!(deadlines.has_deadline(), all.iter().any(|(_, until)| *until != Deadline::UNSET));
        }
    }
}
