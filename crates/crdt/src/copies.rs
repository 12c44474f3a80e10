//! Copies of the elements that were written while a clock was ahead (`rewind`).
//!
//! Other replicas may have had the same wrong time, and accepted such an element. Each of them copies the
//! element, and may delete or change it meanwhile. So a copy keeps the stamp by which increments, bit changes
//! and TTLs refer to its value, and it records the dot of its original. A replica that has deleted the
//! original also deletes every copy that it receives.
//!
//! Invariant: a copy is removed only when its data is deleted, or in the step that copies it again. If
//! duplicate copies were just dropped, a replica that lacks the remaining copy would conclude that the
//! original was deleted.

use crate::data::Location;
use crate::element::{Content, Deadline, Element, Elements, Payload, Register, Ttl, dots};
use crate::encoding::Part;
use crate::field_ttl;
use crate::generation::Label;
use crate::materialize::MaterializedView;
use crate::merge::Touched;
use crate::store::Store;
use alloc::vec::Vec;
use base::{DatabaseId, Dot, UnixMillis};

/// A part to which a merge adds copies.
#[derive(Clone, Debug)]
pub(crate) struct IncomingCopies {
    part: Touched,
    /// The originals of the incoming copies that this replica has already deleted.
    deleted: Vec<Dot>,
}

#[inline]
pub(crate) fn has_copies(elements: &[Element]) -> bool {
    elements.iter().any(|element| element.original().is_some())
}

/// The clock value that writes after this element must exceed. For a change of bits this is always its stamp:
/// such changes are ordered by their stamps alone, so their copies get new stamps.
#[inline]
pub(crate) fn clock_of(element: &Element, part: Part<'_>) -> u64 {
    match part {
        Part::Bits(_) => element.register().map_or(0, |change| change.stamp.time),
        _ => element.clock(),
    }
}

/// The latest time to which an element advances the hybrid logical clock of a replica that merges it.
#[inline]
pub(crate) fn latest_clock_of(element: &Element, part: Part<'_>) -> u64 {
    let written_ms = element.label().map_or(0, |label| label.written_ms);
    clock_of(element, part).max(written_ms.saturating_mul(1 << 16))
}

/// The dot that an element shares with all its copies.
fn identity(element: &Element) -> Dot {
    element.original().unwrap_or(element.dot)
}

impl Store {
    /// Deletes the part's key, or else the part's field, if it had expired by `time`. The expired data would
    /// otherwise reappear when the clock is set back.
    pub(crate) fn remove_expired_by(&mut self, time: UnixMillis, loc: Location<'_>) {
        let has_passed = |deadline: Deadline| deadline.time().is_some_and(|at| at <= time);
        // Writes from after the deadline stay.
        self.separate_ended(loc.string(), None, time);
        if self.entry_of(loc).is_some_and(|entry| has_passed(entry.key_deadline())) {
            self.remove_expired_key(loc.string());
        } else if matches!(loc.part, Part::Field(_)) && has_passed(field_ttl::deadline(&self.elements(loc))) {
            self.remove(loc.database, loc.key, loc.part);
        }
    }

    /// Replaces these elements of a part with copies. The deadlines are kept, because they may have been
    /// right, and `now` may be the time that is wrong.
    pub(crate) fn write_copies(&mut self, now: UnixMillis, loc: Location<'_>, mut originals: Elements) {
        if originals.is_empty() {
            return;
        }
        originals.sort_by_key(|element| clock_of(element, loc.part));
        let (own, mut copies) = (self.origin, Elements::new());
        for element in &originals {
            // However late data is copied, it must not count as written after a deadline.
            let written_ms = if element.is_expiry() { now.0 } else { 0 };
            let generation = self.generation_at(element, loc.part, now).unwrap_or_default();
            let ttl = Ttl { label: Some(Label { written_ms, generation }), ..element.ttl() };
            let content = match (element.decode().content, loc.part) {
                (Content::Register(bits), Part::Bits(_)) => {
                    Content::Register(Register { stamp: self.stamp(now), ..bits })
                }
                (content, _) => content,
            };
            let dot = self.batch().next_dot(own);
            copies.push(Element::copy(dot, identity(element), &Payload { ttl, content }));
        }
        self.write_elements(loc, &Vec::from_iter(dots(&originals)), copies);
    }

    /// Finds the incoming copies whose originals were deleted here. Call this before the merge removes
    /// anything, since the merge also removes the originals. The result shares the allocation of its key's
    /// name with `previous`, if the key is the same.
    #[inline]
    pub(crate) fn incoming_copies(
        &self,
        previous: Option<&IncomingCopies>,
        (database, key, part): (DatabaseId, &[u8], Part<'_>),
        new: &[Element],
        keyspace: &dyn MaterializedView,
    ) -> Option<IncomingCopies> {
        if !has_copies(new) || self.dropped.contains(&database) {
            return None;
        }
        let loc = self.locate(database, key, part);
        let stored = self.databases.get(&database).into_iter();
        let stored = stored.flat_map(|data| data.parts((loc.at, loc.at), keyspace));
        let present: Vec<Dot> =
            stored.flat_map(|(.., all)| Vec::from_iter(all.iter().map(identity))).collect();
        let has_seen = |dot| self.has_seen(database, loc.at, dot);
        let mut copies = new.iter().filter(|it| it.original().is_some() && !has_seen(it.dot)).peekable();
        copies.peek()?;
        let is_deleted = |original: &Dot| {
            has_seen(*original)
                && !present.contains(original)
                && !base::bug!(self.bugs.copies_outlive_originals)
        };
        let deleted = copies.map(identity).filter(is_deleted).collect();
        Some(IncomingCopies { part: Touched::after(previous.map(|it| &it.part), loc, false), deleted })
    }

    /// After a merge, removes the `incoming` copies whose originals were deleted here, and unites duplicate
    /// copies. Call this once for a whole delta or repair: its copies may come from one batch of a client, so
    /// their removal must be one batch too.
    #[inline]
    pub(crate) fn settle_copies(
        &mut self,
        incoming: Vec<IncomingCopies>,
        touched: &mut Vec<Touched>,
        keyspace: &mut dyn MaterializedView,
    ) {
        for IncomingCopies { part, deleted } in incoming {
            let loc = part.location();
            keyspace.with(loc.database, &mut |keyspace| self.unpack(loc, keyspace));
            let elements = self.elements(loc);
            let copies = elements.iter().filter(|it| deleted.contains(&identity(it)));
            let removed = Vec::from_iter(copies.map(|it| it.dot));
            if !removed.is_empty() {
                base::mark!("copy_of_deleted_element_removed");
                self.write_elements(loc, &removed, Elements::new());
            }
            self.unite_copies(loc);
            Touched::push(touched, loc, false);
        }
    }

    /// Replaces several copies of one original with a single copy. Among the nodes that made the copies, only
    /// the one with the lowest id does this, or the nodes would keep replacing each other's copies.
    fn unite_copies(&mut self, loc: Location<'_>) {
        let (own, mut all) = (self.origin, self.elements(loc).to_vec());
        all.sort_unstable_by_key(|element| (identity(element), element.dot.origin.node, element.dot));
        for same in all.chunk_by(|one, other| identity(one) == identity(other)) {
            if let [first, _, ..] = same
                && let Some(original) = first.original().filter(|_| first.dot.origin.node == own.node)
            {
                let copy = Element::copy(self.batch().next_dot(own), original, &first.decode());
                self.write_elements(loc, &Vec::from_iter(dots(same)), [copy].into());
            }
        }
    }
}
