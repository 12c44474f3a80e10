//! The commonest change by far: a value takes the place of one other, or of nothing. It goes from note to note, without opening the key, and comes to
//! exactly what the general way does, which takes over wherever this doesn't apply.

use super::{put_element, take_element};
use crate::data::Spot;
use crate::element::{Element, Life, Until, Written, is_counted};
use crate::show::life;
use crate::store::Store;
use base::database::notes::{Annotated, NOTED_BYTES_MAX};
use base::{Dot, UnixMillis};

impl Store {
    /// The dot of the one value that a key holds, or none if it holds nothing. Nothing if it holds anything else, or `value` couldn't have a note.
    #[inline]
    fn only_value(&self, spot: Spot<'_>, value: &[u8], shown: &dyn Annotated) -> Option<Option<Dot>> {
        if !self.rules.is_noting || value.len() > NOTED_BYTES_MAX || self.entry_of(spot).is_some() {
            return None;
        }
        let Some(mut noted) = shown.noted(spot.at.key(), spot.key) else { return Some(None) };
        let (dot, front, _) = take_element(&mut noted.note).ok()?;
        (noted.note.is_empty() && !is_counted(front)).then_some(Some(dot))
    }

    /// As [`Store::put`] of a string that hasn't expired, and shows it; whether that could be done this way.
    #[inline]
    pub(crate) fn overwrite(
        &mut self,
        spot: Spot<'_>,
        (value, until): (&[u8], Until),
        now: UnixMillis,
        shown: &mut dyn Annotated,
    ) -> bool {
        let Some(before) = self.only_value(spot, value, shown) else { return false };
        let (own, stamp) = (self.own, self.stamp(now));
        let mut front = core::mem::take(&mut self.front);
        front.clear();
        Written::put_front(stamp, Life::of_key(until), own, &mut front);
        let dot = self.replace_element(spot, before, &front, value);
        self.exchange_values(spot, (before, dot), (&front, value, until), shown);
        self.front = front;
        true
    }

    /// Takes in a string's element that hasn't been seen, and shows it; whether that could be done this way.
    #[inline]
    pub(crate) fn hear_overwriting(
        &mut self,
        spot: Spot<'_>,
        gone: &[Dot],
        new: &Element,
        shown: &mut dyn Annotated,
    ) -> bool {
        let Some(Written { value, .. }) = new.written() else { return false };
        let (front, until) = (&new.payload[..new.payload.len() - value.len()], new.life().key);
        let Some(before) = self.only_value(spot, value, shown) else { return false };
        let stays = before.is_some_and(|before| before == new.dot || !gone.contains(&before));
        if stays || until.time().is_some_and(|until| until <= shown.now()) {
            return false;
        }
        self.exchange_values(spot, (before, new.dot), (front, value, until), shown);
        true
    }

    /// `front` is what the new element says before its value.
    #[inline]
    fn exchange_values(
        &mut self,
        spot: Spot<'_>,
        (before, dot): (Option<Dot>, Dot),
        (front, value, until): (&[u8], &[u8], Until),
        shown: &mut dyn Annotated,
    ) {
        let hash = spot.at.key();
        let data = self.data(spot.database);
        if let Some(before) = before {
            data.count_noted(hash, [before], false);
        }
        data.count_noted(hash, [dot], true);
        self.note.clear();
        put_element(&mut self.note, dot, front, true);
        shown.put_noted(hash, spot.key, value, life(until.time()), &self.note);
    }
}
