//! What others have changed comes in, in any order and as often as it comes. To take in a delta is to take out what it says is gone, to add
//! what it adds unless that is known to be deleted, and to remember that both were seen.

use crate::batch::VERSION;
use crate::cell;
use crate::data::{EVERYWHERE, Position, Spot};
use crate::element::{Element, Elements};
use crate::entries::{Item, Part, Reader, origin};
use crate::prefetch::TOGETHER_MAX;
use crate::short::Short;
use crate::show::Copies;
use crate::store::{Emptied, PartName, Store, replace};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use base::codec::DecodeError;
use base::compact::{byte, varint};
use base::{Context, DatabaseId, Dot, Dots, UnixMillis};
use core::fmt;

/// For more items of a delta room is made when they are seen.
const ITEMS_EXPECTED_MAX: u64 = 1024;

/// What became of a delta.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Merged {
    /// Everything in it was known.
    Known,
    /// It was taken in.
    New,
    /// It waits for [`Store::conclude`], or for [what it deletes](crate::Rule::Deferring).
    Held,
}

/// Why something from another copy wasn't taken in. Nothing has changed then.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MergeError {
    /// It can't be read: it isn't from a copy of this release, or was damaged.
    Unreadable(DecodeError),
    /// It was written in the future, by a clock that is so many milliseconds ahead of this one. One of the two clocks is wrong.
    Ahead(u64),
}

impl From<DecodeError> for MergeError {
    fn from(error: DecodeError) -> Self {
        MergeError::Unreadable(error)
    }
}

impl fmt::Display for MergeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            MergeError::Unreadable(error) => write!(f, "changes from another node can't be read: {error}"),
            MergeError::Ahead(ms) => write!(
                f,
                "changes from another node wait: its clock was {} s ahead of this node's; set the one that is wrong",
                ms / 1000
            ),
        }
    }
}

impl core::error::Error for MergeError {}

/// A part of a key that has changed.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Touched {
    database: DatabaseId,
    key: Short,
    part: PartName,
    at: Position,
}

impl Touched {
    pub(crate) fn at(Spot { database, key, part, at }: Spot<'_>) -> Self {
        Self { database, key: key.into(), part: PartName::of(part), at }
    }

    fn spot(&self) -> Spot<'_> {
        Spot { database: self.database, key: &self.key, part: self.part.part(), at: self.at }
    }
}

impl Store {
    /// How far the clock of another node may be ahead: beyond that its changes wait, because they would win over everybody's for so long.
    pub const AHEAD_MS_MAX: u64 = 60 * 60 * 1000;

    /// Takes in a [`Delta`](crate::Delta)'s bytes, all of it or nothing, and shows what has become visible. Afterwards the store may have
    /// changes of its own to tell: [`Store::take_delta`].
    ///
    /// # Errors
    /// If they can't be read or come from the future.
    pub fn merge(
        &mut self,
        delta: &[u8],
        now: UnixMillis,
        shown: &mut dyn Copies,
    ) -> Result<Merged, MergeError> {
        base::invariant!("a batch is taken before something is merged", self.batch.is_none());
        let (dots, items) = read(delta)?;
        self.check_time(items.iter().flat_map(new_of), now)?;
        if self.is_early(dots, &items) && !self.knows(dots, &items) {
            self.early.keep(delta)?;
            return Ok(Merged::Held);
        }
        let merged = self.take_or_hold(dots, items, delta, shown);
        self.take_due(shown);
        Ok(merged)
    }

    /// Takes in what `delta` says, unless that must wait for the end of a repair.
    pub(crate) fn take_or_hold(
        &mut self,
        dots: Dots,
        items: Vec<Item<'_>>,
        delta: &[u8],
        shown: &mut dyn Copies,
    ) -> Merged {
        if self.is_overtaken(&items) && !self.knows(dots, &items) {
            base::mark!("a_repair_has_overtaken_a_delta");
            self.held.push(None, delta);
            return Merged::Held;
        }
        self.take_batch_in(dots, items, shown)
    }

    /// Takes in what a delta says.
    pub(crate) fn take_batch_in(
        &mut self,
        dots: Dots,
        items: Vec<Item<'_>>,
        shown: &mut dyn Copies,
    ) -> Merged {
        if self.knows(dots, &items) {
            return Merged::Known;
        }
        let spots: Vec<Option<Spot<'_>>> = items.iter().map(|item| self.spot_of(item)).collect();
        let (mut touched, mut emptied) = (Vec::new(), Vec::new());
        for (index, item) in items.into_iter().enumerate() {
            if index % TOGETHER_MAX == 0 {
                let next = spots[index..].iter().take(TOGETHER_MAX).flatten();
                self.bring_near(next.map(|spot| (spot.database, spot.at.key())), shown);
            }
            match (item, spots[index]) {
                (Item::Part { gone, new, .. }, Some(spot)) => {
                    self.take_in(spot, &gone, new, &mut touched, shown)
                }
                (Item::Gone { gone, .. }, Some(spot)) => self.take_out(spot, &gone, &mut touched, shown),
                (Item::Clear { database, seen }, _) => {
                    self.beware_of(&seen, shown);
                    self.sweep(
                        database,
                        EVERYWHERE,
                        |element| seen.contains(element.dot),
                        &mut touched,
                        shown,
                    );
                    emptied.push(Emptied { dots, database, seen });
                }
                (Item::Retire { retirement, seen }, _) => self.hear_retirement(retirement, &seen, shown),
                (_, None) => unreachable!("what is about a key has a spot"),
            }
        }
        if emptied.is_empty() {
            self.see(dots);
        }
        self.emptied.extend(emptied);
        self.claim();
        self.finish(touched, shown);
        Merged::New
    }

    /// Whether [`Store::merge`] would take in a delta's bytes now. Nothing changes.
    ///
    /// # Errors
    /// Those of [`Store::merge`].
    pub fn check_delta(&self, delta: &[u8], now: UnixMillis) -> Result<(), MergeError> {
        self.check_time(read(delta)?.1.iter().flat_map(new_of), now)
    }

    /// Where an item begins to change something, if it is about a key.
    fn spot_of<'a>(&self, item: &Item<'a>) -> Option<Spot<'a>> {
        match *item {
            Item::Part { database, key, part, .. } => Some(self.spot(database, key, part)),
            Item::Gone { database, key, .. } => Some(self.spot(database, key, Part::Text)),
            Item::Clear { .. } | Item::Retire { .. } => None,
        }
    }

    /// Whether a batch was taken in before. Only its first dot can tell: the others may be known because they were deleted.
    fn knows(&self, dots: Dots, items: &[Item<'_>]) -> bool {
        #[cfg(feature = "bugs")]
        if self.bugs.batches_have_no_dot {
            let mut new = items.iter().flat_map(new_of).peekable();
            return new.peek().is_some() && new.all(|element| self.context.contains(element.dot));
        }
        let _ = items;
        let first = Dot { origin: dots.origin, sequence: dots.first };
        self.context.contains(first) || self.emptied.iter().any(|emptied| emptied.dots == dots)
    }

    fn see(&mut self, dots: Dots) {
        #[cfg(feature = "bugs")]
        if self.bugs.gaps_are_claimed {
            self.context.insert_all(Dots { first: 1, ..dots });
            return;
        }
        self.context.insert_all(dots);
    }

    /// Nothing may come from too far in the future.
    pub(crate) fn check_time<'a>(
        &self,
        new: impl Iterator<Item = &'a Element>,
        now: UnixMillis,
    ) -> Result<(), MergeError> {
        let times = new.filter_map(Element::written).map(|written| written.stamp.time >> 16);
        let ahead = times.max().unwrap_or(0).saturating_sub(now.0);
        if ahead > Self::AHEAD_MS_MAX { Err(MergeError::Ahead(ahead)) } else { Ok(()) }
    }

    /// Whether an element that comes in is here or deleted.
    pub(crate) fn has_seen(&self, database: DatabaseId, position: Position, dot: Dot) -> bool {
        self.context.contains(dot)
            || self.taken.contains(position, dot)
            || self.emptied.iter().any(|emptied| emptied.database == database && emptied.seen.contains(dot))
    }

    /// Elements of a part are gone, others are new, if they are.
    pub(crate) fn take_in(
        &mut self,
        spot: Spot<'_>,
        gone: &[Dot],
        mut new: Elements,
        touched: &mut Vec<Touched>,
        shown: &mut dyn Copies,
    ) {
        new.retain(|element| !self.has_seen(spot.database, spot.at, element.dot));
        self.note_gone(gone);
        for written in new.iter().filter_map(Element::written) {
            self.clock = self.clock.max(written.stamp.time);
        }
        if self.dropped.contains(&spot.database) || (new.is_empty() && gone.is_empty()) {
            return;
        }
        shown.with(spot.database, &mut |shown| {
            match (spot.part, &new[..]) {
                (Part::Text, [new]) if self.hear_overwriting(spot, gone, new, shown) => return,
                (Part::Text, [new]) if self.hear_counting(spot, gone, new, shown) => return,
                (Part::Text, _) => self.open(spot, shown),
                _ => self.unpack(spot, shown),
            }
            let has_changed = self.exchange(spot, gone, &mut new);
            if let Some(entry) = &self.open {
                // A string with nothing to fold in needn't wait for the rest.
                if has_changed && !entry.text().iter().any(Element::has_floor) {
                    return self.show(spot, shown);
                }
                self.close(spot, shown);
            }
            touched.extend(has_changed.then(|| Touched::at(spot)));
        });
    }

    /// Elements of a part go, and others come; whether any did.
    fn exchange(&mut self, spot: Spot<'_>, gone: &[Dot], new: &mut Elements) -> bool {
        let before = self.elements(spot);
        // In a range that was taken an element may be here although its dot wasn't seen.
        new.retain(|element| !before.iter().any(|known| known.dot == element.dot));
        if new.is_empty() && !before.iter().any(|element| gone.contains(&element.dot)) {
            return false;
        }
        #[cfg(feature = "bugs")]
        let bugs = self.bugs;
        let mut is_conflict = false;
        self.edit(spot, |elements| {
            replace(elements, gone, new);
            #[cfg(feature = "bugs")]
            bugs.spoil(elements);
            is_conflict = elements.len() > 1 && cell::values(elements) > 1;
        });
        self.conflicts += u64::from(is_conflict);
        true
    }

    /// What was deleted counts as seen, even if it never was: it may still come.
    fn note_gone(&mut self, gone: &[Dot]) {
        #[cfg(feature = "bugs")]
        if self.bugs.unseen_deletions_are_forgotten {
            return;
        }
        #[cfg(feature = "bugs")]
        if self.bugs.deletions_are_unseen {
            return crate::bugs::unsee(&mut self.context, gone);
        }
        gone.iter().for_each(|dot| _ = self.context.insert(*dot));
    }

    /// Elements are gone, whichever part they are of.
    fn take_out(&mut self, key: Spot<'_>, gone: &[Dot], touched: &mut Vec<Touched>, shown: &mut dyn Copies) {
        self.note_gone(gone);
        let gone: BTreeSet<Dot> = gone.iter().copied().collect();
        self.drop_elements(key, |_, element| gone.contains(&element.dot), touched, shown);
    }

    /// Takes elements out of any part of the key whose string is at `spot`.
    fn drop_elements(
        &mut self,
        spot: Spot<'_>,
        is_gone: impl Fn(Position, &Element) -> bool,
        touched: &mut Vec<Touched>,
        shown: &mut dyn Copies,
    ) {
        let (Spot { database, key, .. }, hash) = (spot, spot.at.key());
        if !self.databases.contains_key(&database) {
            return;
        }
        let Some(entry) = self.entry_of(spot) else {
            // If it has a note, nothing of it is to be folded in, and it needn't wait for the rest.
            let goes = |element: &Element| is_gone(spot.at, element);
            return shown.with(database, &mut |shown| {
                self.open(spot, shown);
                if !self.elements(spot).iter().any(goes) {
                    return self.close(spot, shown);
                }
                self.edit(spot, |elements| elements.retain(|element| !goes(element)));
                self.show(spot, shown);
            });
        };
        let parts = entry.parts(0, u64::MAX);
        let hit = parts.filter(|(at, _, elements)| {
            elements.iter().any(|element| is_gone(Position::new(hash, *at), element))
        });
        let known = touched.len();
        touched.extend(
            hit.map(|(at, part, _)| Touched::at(Spot { database, key, part, at: Position::new(hash, at) })),
        );
        for spot in touched[known..].iter().map(Touched::spot) {
            self.edit(spot, |elements| elements.retain(|element| !is_gone(spot.at, element)));
        }
    }

    /// Takes out of a stretch of a database whatever `is_gone` says.
    pub(crate) fn sweep(
        &mut self,
        database: DatabaseId,
        (first, last): (Position, Position),
        is_gone: impl Fn(&Element) -> bool,
        touched: &mut Vec<Touched>,
        shown: &mut dyn Copies,
    ) {
        let Some(data) = self.databases.get(&database) else { return };
        let mut keys = Vec::new();
        for (_, key, _, elements) in data.parts((first, last), shown) {
            if elements.iter().any(&is_gone) && keys.last().is_none_or(|last: &Vec<u8>| *last != key) {
                keys.push(key.to_vec());
            }
        }
        for key in keys {
            let in_range = |at: Position, element: &Element| first <= at && at <= last && is_gone(element);
            self.drop_elements(self.spot(database, &key, Part::Text), in_range, touched, shown);
        }
    }

    /// Claims what may be claimed: batches that have emptied a database, once everything was seen that they have deleted; and what all
    /// ranges have in common that were taken of others.
    pub(crate) fn claim(&mut self) {
        if let Some(common) = self.taken.common(Position::default(), Position::LAST) {
            self.context.merge(&common);
            self.taken.clear();
        }
        let is_covered = |context: &Context, emptied: &Emptied| {
            let mut seen = context.clone();
            seen.insert_all(emptied.dots);
            seen.covers(&emptied.seen)
        };
        while let Some(index) = self.emptied.iter().position(|emptied| is_covered(&self.context, emptied)) {
            let dots = self.emptied.remove(index).dots;
            if self.emptied.iter().all(|other| other.dots != dots) {
                self.context.insert_all(dots);
            }
        }
    }

    /// Everything is in: shows what has changed, and takes in what others have left for this node to take in.
    pub(crate) fn finish(&mut self, mut touched: Vec<Touched>, shown: &mut dyn Copies) {
        // The order decides which dots are given to what, so every release that replays a log must keep it.
        touched.sort_unstable();
        touched.dedup();
        for spot in touched.iter().map(Touched::spot) {
            if let Some(edit) = cell::folding(self.elements(spot), self.looks_after()) {
                self.write(spot, &edit);
            }
        }
        let of_databases = touched.chunk_by(|one, other| one.database == other.database);
        for some in of_databases.flat_map(|some| some.chunks(TOGETHER_MAX)) {
            self.bring_near(some.iter().map(|it| (it.database, it.at.key())), shown);
            shown.with(some[0].database, &mut |shown| {
                for spot in some.iter().map(Touched::spot) {
                    // It may have got a note since.
                    self.open(spot, shown);
                    self.show(spot, shown);
                }
            });
        }
    }
}

fn new_of<'a>(item: &'a Item<'_>) -> impl Iterator<Item = &'a Element> {
    match item {
        Item::Part { new, .. } => new.iter(),
        _ => [].iter(),
    }
}

/// Takes the beginning of a delta: its dots.
pub(crate) fn read_dots(rest: &mut &[u8]) -> Result<Dots, DecodeError> {
    if byte(rest)? != VERSION {
        return Err(DecodeError::Invalid("a delta's version"));
    }
    let dots = Dots { origin: origin(rest)?, first: varint(rest)?, last: varint(rest)? };
    if dots.first == 0 || dots.last < dots.first {
        return Err(DecodeError::Invalid("a delta's dots"));
    }
    Ok(dots)
}

/// The dots of a delta and what it says.
pub(crate) fn read(mut bytes: &[u8]) -> Result<(Dots, Vec<Item<'_>>), DecodeError> {
    let rest = &mut bytes;
    let dots = read_dots(rest)?;
    let mut reader = Reader::new(rest)?;
    // Most items have one new element.
    let mut items = Vec::with_capacity(dots.count().min(ITEMS_EXPECTED_MAX) as usize);
    while let Some(item) = reader.next()? {
        let is_own = |element: &Element| {
            element.dot.origin == dots.origin
                && dots.first < element.dot.sequence
                && element.dot.sequence <= dots.last
        };
        if !new_of(&item).all(is_own) {
            return Err(DecodeError::Invalid("an element of another batch"));
        }
        items.push(item);
    }
    Ok((dots, items))
}
