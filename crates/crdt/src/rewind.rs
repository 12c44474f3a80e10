//! A node's time had run ahead, because its clock was wrong while it heard of no other, and is set right.

use crate::cell::Edit;
use crate::data::{EVERYWHERE, Spot};
use crate::element::{Counted, Element, Elements, Life, Said, Stamp, Until, What, Written};
use crate::entries::Part;
use crate::show::Copies;
use crate::store::{PartName, Store};
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use base::{DatabaseId, UnixMillis};

/// The value that an element is, or counts on.
fn stamp_of(element: &Element) -> Option<Stamp> {
    match element.said().what {
        What::Written(written) => Some(written.stamp),
        What::Counted(counted) => counted.on,
        What::Member => None,
    }
}

/// What was to live for so long from `written` on lives as long from `now` on.
fn moved(until: Until, written: Stamp, now: UnixMillis) -> Until {
    let written_ms = written.time >> 16;
    match until.time() {
        Some(at) if at.0 >= written_ms => Until(now.0 + (at.0 - written_ms)),
        _ => until,
    }
}

impl Store {
    /// It is `now`, and not as late as was believed. Values from so far in the future that no other copy takes them in are written once more,
    /// as of now and in their order, and live as long as they were meant to. What seemed to have expired is shown again, if it wasn't removed.
    /// Others hear of it as of any change: [`Store::take_delta`].
    pub fn rewind(&mut self, now: UnixMillis, shown: &mut dyn Copies) {
        base::invariant!("a batch is taken before the time is set back", self.batch.is_none());
        // It may be from the future now.
        self.forget_repair();
        let latest = now.plus(Self::AHEAD_MS_MAX).0 << 16 | 0xffff;
        let mut late: Vec<(DatabaseId, Box<[u8]>, PartName)> = Vec::new();
        self.clock = now.0 << 16;
        for (database, data) in &self.databases {
            for (_, key, part, elements) in data.parts(EVERYWHERE, shown) {
                let newest = elements.iter().filter_map(stamp_of).map(|stamp| stamp.time).max().unwrap_or(0);
                if newest > latest {
                    late.push((*database, key.into(), PartName::of(part)));
                } else {
                    self.clock = self.clock.max(newest);
                }
            }
        }
        for (database, key, part) in &late {
            let spot = self.spot(*database, key, part.part());
            shown.with(*database, &mut |shown| self.unpack(spot, shown));
            self.write_as_of(now, latest, spot);
        }
        let mut again: Vec<(DatabaseId, Box<[u8]>)> =
            late.into_iter().map(|(database, key, _)| (database, key)).collect();
        for (database, data) in &self.databases {
            again.extend(data.expired(UnixMillis(u64::MAX)).map(|(_, key)| (*database, key.into())));
        }
        again.sort_unstable();
        again.dedup();
        for (database, key) in again {
            shown.with(database, &mut |shown| {
                shown.remove(&key);
                self.show(self.spot(database, &key, Part::Text), shown);
            });
        }
    }

    /// Writes once more what a part holds from beyond `latest`.
    fn write_as_of(&mut self, now: UnixMillis, latest: u64, spot: Spot<'_>) {
        let elements = Elements::from(self.elements(spot));
        let late = |element: &Element| stamp_of(element).filter(|stamp| stamp.time > latest);
        let mut stamps: BTreeMap<Stamp, Stamp> =
            elements.iter().filter_map(late).map(|stamp| (stamp, stamp)).collect();
        stamps.values_mut().for_each(|stamp| *stamp = self.stamp(now));
        let mut edit = Edit::default();
        for element in &elements {
            let Some(before) = late(element) else { continue };
            let Said { life, what } = element.said();
            let life = Life { key: moved(life.key, before, now), own: moved(life.own, before, now) };
            let stamp = stamps[&before];
            let what = match what {
                What::Written(written) => What::Written(Written { stamp, ..written }),
                What::Counted(counted) => What::Counted(Counted { on: Some(stamp), ..counted }),
                What::Member => What::Member,
            };
            edit.gone.push(element.dot);
            edit.new.push(Said { life, what });
        }
        self.write(spot, &edit);
    }
}
