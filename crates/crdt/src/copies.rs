//! Copies of the elements that were written while a clock was ahead (`rewind`).
//!
//! Other replicas may have had the same wrong time, and accepted such an element. Each of them copies it, and
//! may delete or change it meanwhile. So a copy keeps the stamp by which increments, bits and TTLs know its
//! value, and names its original. A replica that has deleted the original also deletes every copy that it
//! meets.
//!
//! Invariant: a copy is removed only with its data, or in the same step in which it is copied again. If
//! duplicates were dropped, a replica that lacks the remaining one would take the original for deleted.

use crate::bitmap;
use crate::data::Location;
use crate::element::{Content, Element, Elements, Payload, Register};
use crate::encoding::Part;
use crate::generation::Label;
use crate::materialize::MaterializedView;
use crate::merge::Touched;
use crate::store::Store;
use alloc::vec::Vec;
use base::{DatabaseId, Dot, UnixMillis};

/// The copies in one part whose originals were deleted.
pub(crate) type Outdated<'a> = (Location<'a>, Vec<Dot>);

#[inline]
pub(crate) fn has_copies(elements: &[Element]) -> bool {
    elements.iter().any(|element| element.original().is_some())
}

/// The stamp that later writes must exceed. Changes of bits are ordered by their stamps alone, so their
/// copies have new ones.
#[inline]
pub(crate) fn clock_of(element: &Element, part: Part<'_>) -> u64 {
    match part {
        Part::Bits(_) => bitmap::stamp_of(element).time,
        _ => element.clock(),
    }
}

/// The dot that an element shares with all its copies.
fn identity(element: &Element) -> Dot {
    element.original().unwrap_or(element.dot)
}

impl Store {
    /// Replaces these elements of a part with copies that are written at `now`.
    pub(crate) fn write_copies(&mut self, now: UnixMillis, loc: Location<'_>, mut originals: Elements) {
        originals.sort_by_key(|element| clock_of(element, loc.part));
        let (own, mut copies) = (self.origin, Elements::new());
        for element in &originals {
            let mut ttl = self.shifted_ttl(element, loc.part, element.time_ms(), now);
            ttl.label.get_or_insert(Label { written_ms: now.0, ..Label::default() });
            let content = match (element.decode().content, loc.part) {
                (Content::Register(bits), Part::Bits(_)) => {
                    Content::Register(Register { stamp: self.stamp(now), ..bits })
                }
                (content, _) => content,
            };
            let dot = self.batch().next_dot(own);
            copies.push(Element::copy(dot, identity(element), &Payload { ttl, content }));
        }
        self.write_elements(loc, &Vec::from_iter(originals.iter().map(|element| element.dot)), copies);
    }

    /// Finds the incoming copies whose originals were deleted here. Call it before the merge removes
    /// anything, since that includes the originals.
    #[inline]
    pub(crate) fn outdated_copies<'a>(
        &self,
        (database, key, part): (DatabaseId, &'a [u8], Part<'a>),
        new: &[Element],
        keyspace: &dyn MaterializedView,
    ) -> Option<Outdated<'a>> {
        if !has_copies(new) || self.dropped.contains(&database) {
            return None;
        }
        let loc = self.locate(database, key, part);
        let stored = self.databases.get(&database).into_iter();
        let stored = stored.flat_map(|data| data.parts((loc.at, loc.at), keyspace));
        let present: Vec<Dot> =
            stored.flat_map(|(.., all)| Vec::from_iter(all.iter().map(identity))).collect();
        let has_seen = |dot| self.has_seen(database, loc.at, dot);
        let is_outdated =
            |it: &&Element| !has_seen(it.dot) && has_seen(identity(it)) && !present.contains(&identity(it));
        let dots = Vec::from_iter(new.iter().filter(is_outdated).map(|element| element.dot));
        (!dots.is_empty() && !base::bug!(self.bugs.copies_outlive_originals)).then_some((loc, dots))
    }

    /// Removes those copies, once they are merged.
    #[inline]
    pub(crate) fn remove_copies(
        &mut self,
        outdated: Vec<Outdated<'_>>,
        touched: &mut Vec<Touched>,
        keyspace: &mut dyn MaterializedView,
    ) {
        for (loc, dots) in outdated {
            base::mark!("copy_of_deleted_element_removed");
            keyspace.with(loc.database, &mut |keyspace| self.unpack(loc, keyspace));
            self.write_elements(loc, &dots, Elements::new());
            touched.push(Touched::at(loc));
        }
    }
}
