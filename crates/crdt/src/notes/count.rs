//! The second commonest change: something is added to a counter that nobody has written, deleted or given a life. Each start that has added to it has one
//! element then, and what is read is the sum of their totals. As an [overwrite](super::overwrite), it goes from note to note and comes to exactly what
//! the general way does.

use super::{put_payload, take_element};
use crate::amount::Unit;
use crate::data::Spot;
use crate::element::{Counted, Element, Life};
use crate::store::Store;
use crate::wide::Wide;
use base::database::Expiry;
use base::database::notes::Annotated;
use base::{Dot, Origin};
use smallvec::SmallVec;

/// What the note of such a counter says, as one start sees it.
#[derive(Debug, Default)]
struct Counter<'a> {
    /// The elements of all other starts in order, with their payloads.
    others: SmallVec<[(Dot, &'a [u8]); 4]>,
    /// The sum of their totals.
    theirs: Wide,
    /// Its own element.
    own: Option<(Dot, Counted)>,
}

impl Store {
    /// What a key holds, if that is such a counter or nothing.
    #[inline]
    fn counter<'a>(&self, spot: Spot<'_>, of: Origin, shown: &'a dyn Annotated) -> Option<Counter<'a>> {
        if !self.rules.is_noting || self.entry_of(spot).is_some() {
            return None;
        }
        let mut note = shown.noted(spot.at.key(), spot.key).map_or(&[][..], |noted| noted.note);
        let (mut counter, mut last) = (Counter::default(), None);
        while !note.is_empty() {
            let (dot, payload, has_value) = take_element(&mut note).ok()?;
            if has_value || last.replace(dot.origin) == Some(dot.origin) {
                return None;
            }
            let counted = Counted::plain(payload, dot.origin)?;
            if dot.origin == of {
                counter.own = Some((dot, counted));
            } else {
                counter.others.push((dot, payload));
                counter.theirs = counter.theirs.plus(counted.total);
            }
        }
        Some(counter)
    }

    /// As [`Store::add`] to a string, and shows it; whether that could be done this way.
    #[inline]
    pub(crate) fn count(&mut self, spot: Spot<'_>, sum: &[u8], shown: &mut dyn Annotated) -> bool {
        let own = self.own;
        let (Some(counter), Some(sum)) = (self.counter(spot, own, shown), Unit::Text.read(sum)) else {
            return false;
        };
        let dot = Dot { origin: own, sequence: self.batch().next() };
        let before = counter.own.map(|(before, _)| before);
        let chain = counter.own.map_or(dot, |(_, counted)| counted.chain);
        let total = sum.minus(counter.theirs);
        let mut payload = core::mem::take(&mut self.front);
        payload.clear();
        Counted { chain, at: dot.sequence, total, ..Counted::default() }.encode(
            Life::default(),
            own,
            &mut payload,
        );
        let fits = self.note_sum(spot, counter, (dot, &payload), sum);
        if fits {
            self.replace_element(spot, before, &payload, &[]);
            self.show_sum(spot, shown);
        }
        self.front = payload;
        fits
    }

    /// Takes in a string's element that hasn't been seen, and shows it; whether that could be done this way.
    #[inline]
    pub(crate) fn hear_counting(
        &mut self,
        spot: Spot<'_>,
        gone: &[Dot],
        new: &Element,
        shown: &mut dyn Annotated,
    ) -> bool {
        let Some(Counted { total, .. }) = Counted::plain(&new.payload, new.dot.origin) else { return false };
        let Some(counter) = self.counter(spot, new.dot.origin, shown) else { return false };
        let stays = counter.own.is_some_and(|(before, _)| before == new.dot || !gone.contains(&before));
        if stays || counter.others.iter().any(|(other, _)| gone.contains(other)) {
            return false;
        }
        let sum = counter.theirs.plus(total);
        let fits = self.note_sum(spot, counter, (new.dot, &new.payload), sum);
        if fits {
            self.show_sum(spot, shown);
        }
        fits
    }

    /// Writes down `sum`, and the note in which `new` has taken the place of the start's own element; whether that fits. If it does, the digests are
    /// those of this note, and it must be [shown](Store::show_sum).
    #[inline]
    fn note_sum(&mut self, spot: Spot<'_>, counter: Counter<'_>, new: (Dot, &[u8]), sum: Wide) -> bool {
        self.digits.clear();
        Unit::Text.append(sum, &mut self.digits);
        self.note.clear();
        let (before, behind) = counter.others.split_at(counter.others.partition_point(|it| it.0 < new.0));
        let mut all = before.iter().chain([&new]).chain(behind);
        if !all.all(|(dot, payload)| put_payload(&mut self.note, *dot, payload, &self.digits)) {
            return false;
        }
        let (hash, gone) = (spot.at.key(), counter.own.map(|(dot, _)| dot));
        let data = self.data(spot.database);
        // The elements of others would go and come again.
        if gone.is_some() || !counter.others.is_empty() {
            data.count_noted(hash, gone, false);
        }
        data.count_noted(hash, [new.0], true);
        true
    }

    #[inline]
    fn show_sum(&self, spot: Spot<'_>, shown: &mut dyn Annotated) {
        shown.put_noted(spot.at.key(), spot.key, &self.digits, Expiry::Clear, &self.note);
    }
}
