//! Fast path for the most common write: a value replaces a single other value, or creates a key. It works
//! directly on annotations, without opening the key, and must give exactly the same result as the general
//! path.

use super::{put_element, take_element};
use crate::data::Location;
use crate::element::{Deadline, Element, Register, Ttl, may_be_counter};
use crate::materialize::to_expiry;
use crate::store::Store;
use base::database::annotations::{ANNOTATED_BYTES_MAX, Annotated};
use base::{Dot, UnixMillis};

impl Store {
    /// `Some(Some(dot))` if the key holds a single register, and `Some(None)` if it is absent. `None` if it
    /// holds anything else, or if `value` can't be annotated.
    #[inline]
    fn only_value(&self, loc: Location<'_>, value: &[u8], keyspace: &dyn Annotated) -> Option<Option<Dot>> {
        if !self.rules.annotates || value.len() > ANNOTATED_BYTES_MAX || self.entry_of(loc).is_some() {
            return None;
        }
        let Some(mut annotated) = keyspace.annotated(loc.at.key(), loc.key) else { return Some(None) };
        let (dot, header, _) = take_element(&mut annotated.annotation).ok()?;
        (annotated.annotation.is_empty() && !may_be_counter(header)).then_some(Some(dot))
    }

    /// `Store::put` of an unexpired string, followed by materialization. Returns false if the fast path
    /// doesn't apply.
    #[inline]
    pub(crate) fn try_overwrite(
        &mut self,
        loc: Location<'_>,
        (value, until): (&[u8], Deadline),
        now: UnixMillis,
        keyspace: &mut dyn Annotated,
    ) -> bool {
        let Some(before) = self.only_value(loc, value, keyspace) else { return false };
        let (own, stamp) = (self.origin, self.stamp(now));
        let mut header = core::mem::take(&mut self.header);
        header.clear();
        Register::put_header(stamp, Ttl::of_key(until), own, &mut header);
        let dot = self.record_replacement(loc, before, &header, value);
        self.replace_value(loc, (before, dot), (&header, value, until), keyspace);
        self.header = header;
        true
    }

    /// Merges and materializes an unseen register element. Returns false if the fast path doesn't apply.
    #[inline]
    pub(crate) fn try_merge_overwrite(
        &mut self,
        loc: Location<'_>,
        removed: &[Dot],
        new: &Element,
        keyspace: &mut dyn Annotated,
    ) -> bool {
        let Some(Register { value, .. }) = new.register() else { return false };
        let (header, until) = (&new.payload[..new.payload.len() - value.len()], new.ttl().key);
        let Some(before) = self.only_value(loc, value, keyspace) else { return false };
        let stays = before.is_some_and(|before| before == new.dot || !removed.contains(&before));
        if stays || until.time().is_some_and(|until| until <= keyspace.now()) {
            return false;
        }
        self.replace_value(loc, (before, new.dot), (header, value, until), keyspace);
        true
    }

    /// Replaces the element `before` with the element `dot`, in the digests and in the keyspace. `header` is
    /// the new element's payload without the value.
    #[inline]
    fn replace_value(
        &mut self,
        loc: Location<'_>,
        (before, dot): (Option<Dot>, Dot),
        (header, value, until): (&[u8], &[u8], Deadline),
        keyspace: &mut dyn Annotated,
    ) {
        let hash = loc.at.key();
        let data = self.data(loc.database);
        if let Some(before) = before {
            data.count_annotated(hash, [before], false);
        }
        data.count_annotated(hash, [dot], true);
        self.annotation.clear();
        put_element(&mut self.annotation, dot, header, true);
        keyspace.put_annotated(hash, loc.key, value, to_expiry(until.time()), &self.annotation);
    }
}
