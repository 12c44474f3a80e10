//! Planted bugs, read with [`base::bug!`]. Each flag disables one rule, and a test checks that the
//! failure is detected. The rules are listed in decisions 13 and 48.

use crate::element::{Content, Counter, Deadline, Elements, Payload, Ttl};
use alloc::vec::Vec;
use base::{Context, Dot, Dots};

/// The rules to disable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Bugs {
    /// Seeing a dot marks all earlier dots of its origin as seen.
    pub context_ignores_gaps: bool,
    /// The context of one remote range is merged into the global context.
    pub range_context_is_global: bool,
    /// A removal that arrives before its element is forgotten.
    pub early_removals_are_forgotten: bool,
    /// A removed dot is also removed from the context, for local and remote removals alike.
    pub removals_leave_context: bool,
    /// Duplicate deltas are detected by their elements' dots instead of the batch's own dot.
    pub batches_have_no_dot: bool,
    /// Only the newest of concurrently written values is kept.
    pub losers_are_dropped: bool,
    /// An increment applies to the newest value, whichever value its writer had read.
    pub increments_ignore_base: bool,
    /// Deleting a counter leaves no baseline.
    pub no_baselines: bool,
    /// EXPIRE and PERSIST change the TTL in place, without new dots.
    pub ttl_changes_keep_dots: bool,
    /// EXPIRE and PERSIST rewrite the key's data.
    pub ttl_changes_rewrite_data: bool,
    /// HEXPIRE and HPERSIST rewrite the field's data.
    pub field_ttls_rewrite_data: bool,
    /// An expired key or field is deleted at once, with its TTL.
    pub expiry_deletes_at_once: bool,
    /// A write after the deadline, by a node that didn't know of it, ends with the key.
    pub late_writes_expire: bool,
    /// SETBIT writes the whole string.
    pub bitmaps_are_one_value: bool,
    /// The deletion of a bitmap leaves no mark for a concurrent compaction.
    pub compaction_survives_deletion: bool,
    /// A copy that was made after a clock was ahead stays, although its original was deleted.
    pub copies_outlive_originals: bool,
    /// The contexts of merged ranges aren't recorded.
    pub no_range_contexts: bool,
    /// A repair commits even if some ranges include batches that others lack.
    pub partial_repairs_commit: bool,
    /// A delta is applied even if the context of a matched range hides part of it.
    pub overtaken_deltas_apply: bool,
    /// A flush is applied before all updates that it deletes have arrived.
    pub early_flushes_apply: bool,
    /// A retirement is applied even if the replica hasn't seen all dots that it covers.
    pub retirements_are_unchecked: bool,
    /// A node keeps writing under an origin that was retired.
    pub retired_origin_is_kept: bool,
}

impl crate::Store {
    /// Enables these bugs.
    pub fn set_bugs(&mut self, bugs: Bugs) {
        self.bugs = bugs;
    }
}

impl Bugs {
    /// Applies the enabled bugs to freshly merged elements.
    pub(crate) fn inject(self, elements: &mut Elements) {
        if base::bug!(self.losers_are_dropped) {
            let time = |element: &crate::element::Element| match element.decode().content {
                Content::Register(register) => Some(register.stamp),
                _ => None,
            };
            let newest = elements.iter().filter_map(time).max();
            elements.retain(|element| time(element).is_none_or(|stamp| Some(stamp) == newest));
        }
        if base::bug!(self.increments_ignore_base) {
            let newest = elements.iter().filter_map(|element| match element.decode().content {
                Content::Register(register) => Some(register.stamp),
                _ => None,
            });
            let newest = newest.max();
            for element in elements {
                let Payload { ttl, content: Content::Counter(counter) } = element.decode() else { continue };
                let content = Content::Counter(Counter { base: newest, ..counter });
                element.payload = Payload { ttl, content }.encode(element.dot.origin);
            }
        }
    }
}

/// Removes dots from a context.
pub(crate) fn remove_from_context(context: &mut Context, removed: &[Dot]) {
    let mut left = Context::default();
    for Dots { origin, first, last } in context.iter() {
        let mut from = first;
        let mut holes: Vec<u64> =
            removed.iter().filter(|dot| dot.origin == origin).map(|dot| dot.sequence).collect();
        holes.retain(|hole| (first..=last).contains(hole));
        holes.sort_unstable();
        for hole in holes.into_iter().chain([last + 1]) {
            if from < hole {
                left.insert_all(Dots { origin, first: from, last: hole - 1 });
            }
            from = hole + 1;
        }
    }
    *context = left;
}

/// Changes the key deadline of elements without giving them new dots.
pub(crate) fn set_ttl_in_place(elements: &mut Elements, until: Deadline) {
    for element in elements {
        let Payload { ttl, content } = element.decode();
        element.payload = Payload { ttl: Ttl { key: until, ..ttl }, content }.encode(element.dot.origin);
    }
}
