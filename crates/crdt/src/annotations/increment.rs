//! Fast path for the second most common write: an increment of a *plain* counter, one without register,
//! baseline or TTL. Such a counter has one element for each origin, and its value is the sum of their totals.
//! Like the `overwrite` path, this works directly on annotations and must give exactly the same result as the
//! general path.

use super::{put_payload, take_element};
use crate::amount::Unit;
use crate::data::Location;
use crate::element::{Counter, Element, Ttl};
use crate::generation::{Generation, Label};
use crate::i256::I256;
use crate::store::Store;
use base::database::Expiry;
use base::database::annotations::Annotated;
use base::{Dot, Origin};
use smallvec::SmallVec;

/// The decoded annotation of a plain counter, split into one origin's element and the rest.
#[derive(Debug, Default)]
struct PlainCounter<'a> {
    /// The dots and payloads of all other origins, in order.
    others: SmallVec<(Dot, &'a [u8]), 4>,
    /// The sum of the totals in `others`.
    others_total: I256,
    /// The element of the incrementing origin.
    own: Option<(Dot, Counter)>,
    /// The generation of `own`, or else that of the first element.
    generation: Option<Generation>,
}

impl Store {
    /// Decodes a key that is a plain counter or is absent; `None` otherwise.
    #[inline]
    fn plain_counter<'a>(
        &self,
        loc: Location<'_>,
        of: Origin,
        keyspace: &'a dyn Annotated,
    ) -> Option<PlainCounter<'a>> {
        if !self.rules.annotates || self.entry_of(loc).is_some() {
            return None;
        }
        let mut annotation =
            keyspace.annotated(loc.at.key(), loc.key).map_or(&[][..], |annotated| annotated.annotation);
        let (mut counter, mut last) = (PlainCounter::default(), None);
        while !annotation.is_empty() {
            let (dot, payload, has_value) = take_element(&mut annotation).ok()?;
            if has_value || last.replace(dot.origin) == Some(dot.origin) {
                return None;
            }
            let (state, label) = Counter::decode_plain(payload, dot.origin)?;
            if dot.origin == of || counter.generation.is_none() {
                counter.generation = Some(label.unwrap_or_default().generation);
            }
            if dot.origin == of {
                counter.own = Some((dot, state));
            } else {
                counter.others.push((dot, payload));
                counter.others_total = counter.others_total.plus(state.total);
            }
        }
        Some(counter)
    }

    /// `Store::add` on a string, followed by materialization. Returns false if the fast path doesn't apply.
    #[inline]
    pub(crate) fn try_increment(
        &mut self,
        loc: Location<'_>,
        sum: &[u8],
        keyspace: &mut dyn Annotated,
    ) -> bool {
        let own = self.origin;
        let (Some(counter), Some(sum)) = (self.plain_counter(loc, own, keyspace), Unit::Text.read(sum))
        else {
            return false;
        };
        let dot = Dot { origin: own, sequence: self.batch().next_sequence() };
        let before = counter.own.map(|(before, _)| before);
        let chain = counter.own.map_or(dot, |(_, state)| state.chain);
        let total = sum.minus(counter.others_total);
        let label = self.rules.has_generations.then(|| {
            let now = keyspace.now();
            self.observe_time(now.0);
            Label {
                written_ms: now.0,
                generation: counter.generation.unwrap_or_else(|| self.new_generation(now)),
            }
        });
        let mut payload = core::mem::take(&mut self.header);
        payload.clear();
        Counter { chain, sequence: dot.sequence, total, ..Counter::default() }.encode(
            Ttl { label, ..Ttl::default() },
            own,
            &mut payload,
        );
        let fits = self.prepare_sum(loc, counter, (dot, &payload), sum);
        if fits {
            self.record_replacement(loc, before, &payload, &[]);
            self.materialize_sum(loc, keyspace);
        }
        self.header = payload;
        fits
    }

    /// Merges and materializes an unseen counter element. Returns false if the fast path doesn't apply.
    #[inline]
    pub(crate) fn try_merge_increment(
        &mut self,
        loc: Location<'_>,
        removed: &[Dot],
        new: &Element,
        keyspace: &mut dyn Annotated,
    ) -> bool {
        let Some((Counter { total, .. }, _)) = Counter::decode_plain(&new.payload, new.dot.origin) else {
            return false;
        };
        let Some(counter) = self.plain_counter(loc, new.dot.origin, keyspace) else { return false };
        let stays = counter.own.is_some_and(|(before, _)| before == new.dot || !removed.contains(&before));
        if stays || counter.others.iter().any(|(other, _)| removed.contains(other)) {
            return false;
        }
        let sum = counter.others_total.plus(total);
        let fits = self.prepare_sum(loc, counter, (new.dot, &new.payload), sum);
        if fits {
            self.materialize_sum(loc, keyspace);
        }
        fits
    }

    /// Formats `sum`, and encodes the annotation in which `new` replaces its origin's element. Returns false
    /// if that doesn't fit. Otherwise the digests are updated, and the caller must call `materialize_sum`.
    #[inline]
    fn prepare_sum(
        &mut self,
        loc: Location<'_>,
        counter: PlainCounter<'_>,
        new: (Dot, &[u8]),
        sum: I256,
    ) -> bool {
        self.digits.clear();
        Unit::Text.append(sum, &mut self.digits);
        self.annotation.clear();
        let (before, after) = counter.others.split_at(counter.others.partition_point(|it| it.0 < new.0));
        let mut all = before.iter().chain([&new]).chain(after);
        if !all.all(|(dot, payload)| put_payload(&mut self.annotation, *dot, payload, &self.digits)) {
            return false;
        }
        let (hash, removed) = (loc.at.key(), counter.own.map(|(dot, _)| dot));
        let data = self.data(loc.database);
        // The other origins' elements would cancel out in the digest.
        if removed.is_some() || !counter.others.is_empty() {
            data.count_annotated(hash, removed, false);
        }
        data.count_annotated(hash, [new.0], true);
        true
    }

    #[inline]
    fn materialize_sum(&self, loc: Location<'_>, keyspace: &mut dyn Annotated) {
        keyspace.put_annotated(loc.at.key(), loc.key, &self.digits, Expiry::Clear, &self.annotation);
    }
}
