//! Merging of remote deltas, in any order and with duplicates. The entry point is `Store::merge`. It removes
//! the elements that the delta removes, adds the new ones unless they are known to be deleted, and adds the
//! dots of both to the causal context.

use crate::cell;
use crate::copies;
use crate::data::{FULL_RANGE, Location, Position};
use crate::delta_items::{Items, new_elements, read_delta};
use crate::dot_index::DotIndex;
use crate::element::{Element, Elements};
use crate::encoding::{Item, Part};
use crate::entry::Entry;
use crate::field_ttl;
use crate::inline_bytes::InlineBytes;
use crate::materialize::MaterializedView;
use crate::prefetch::PREFETCH_BATCH_MAX;
use crate::store::{PartName, PendingFlush, Store, replace};
use alloc::rc::Rc;
use alloc::vec::Vec;
use base::codec::DecodeError;
use base::database::annotations::Annotated;
use base::database::{EventClass, Kind};
use base::{Context, DatabaseId, Dot, Dots, UnixMillis};
use core::fmt;

/// A removal lists this many keys or parts at a time, so that its memory doesn't grow with the data.
const LISTED_MAX: usize = if cfg!(test) { 2 } else { 1024 };

/// The result of merging a delta.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MergeOutcome {
    /// The delta had been applied before.
    Duplicate,
    /// The delta was applied.
    Applied,
    /// The delta waits for `Store::commit_repair`, or is a deferred flush (`Rule::DeferFlushes`).
    Pending,
}

/// Why a delta or range was rejected. The store is unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MergeError {
    /// The data is corrupt, or in a format that this release doesn't know.
    Unreadable(DecodeError),
    /// The data has a stamp that is this many milliseconds ahead of the local clock. Either clock may be
    /// wrong.
    ClockAhead(u64),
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
            MergeError::ClockAhead(ms) => write!(
                f,
                "changes from another node are postponed: its clock was {} s ahead of this node's; correct the clock that is wrong",
                ms / 1000
            ),
        }
    }
}

impl core::error::Error for MergeError {}

/// A changed part that still has to be folded and materialized.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Touched {
    database: DatabaseId,
    /// The key's name. It may be long, so consecutive parts of one key share it.
    key: Rc<InlineBytes>,
    part: PartName,
    at: Position,
    /// Whether only TTLs have changed.
    is_ttl: bool,
}

impl Touched {
    /// Appends the part at `loc` to the changed parts.
    pub(crate) fn push(all: &mut Vec<Self>, loc: Location<'_>, is_ttl: bool) {
        all.push(Self::after(all.last(), loc, is_ttl));
    }

    /// Creates the record for the part at a location. It shares the key's name with `previous` if both belong
    /// to the same key.
    pub(crate) fn after(
        previous: Option<&Self>,
        Location { database, key, part, at }: Location<'_>,
        is_ttl: bool,
    ) -> Self {
        let shared = previous.filter(|it| it.key[..] == *key).map(|it| Rc::clone(&it.key));
        let key = shared.unwrap_or_else(|| Rc::new(key.into()));
        Self { database, key, part: PartName::of(part), at, is_ttl }
    }

    pub(crate) fn location(&self) -> Location<'_> {
        Location { database: self.database, key: &self.key, part: self.part.part(), at: self.at }
    }
}

/// The latest time that these elements name, in milliseconds since 1970. Without elements, it is 0.
fn latest_ms_of<'a>(new: impl Iterator<Item = (&'a Element, Part<'a>)>) -> u64 {
    new.map(|(element, part)| copies::latest_clock_of(element, part) >> 16).max().unwrap_or(0)
}

impl Store {
    /// The greatest accepted clock skew. Later stamps are rejected, because they would win over all other
    /// writes until that time.
    pub const AHEAD_MS_MAX: u64 = 60 * 60 * 1000;

    /// Atomically merges the bytes of a `Delta` and updates the materialized view. Call `Store::take_delta`
    /// afterwards, because merging can cause local writes.
    ///
    /// # Errors
    /// If the delta can't be decoded, or has a stamp too far in the future.
    pub fn merge(
        &mut self,
        delta: &[u8],
        now: UnixMillis,
        keyspace: &mut dyn MaterializedView,
    ) -> Result<MergeOutcome, MergeError> {
        base::invariant!("no batch is open during a merge", self.batch.is_none());
        let (dots, items) = read_delta(delta)?;
        self.check_times(&items, now)?;
        if self.must_defer(dots, &items) && !self.is_duplicate(dots, &items) {
            self.deferred.push(delta)?;
            return Ok(MergeOutcome::Pending);
        }
        let outcome = self.apply_or_stage(dots, items, delta, keyspace);
        self.apply_deferred(keyspace);
        Ok(outcome)
    }

    /// Applies a decoded delta, or stages it if a repair has overtaken it.
    pub(crate) fn apply_or_stage(
        &mut self,
        dots: Dots,
        items: Items<'_>,
        delta: &[u8],
        keyspace: &mut dyn MaterializedView,
    ) -> MergeOutcome {
        if self.is_overtaken(&items) && !self.is_duplicate(dots, &items) {
            base::mark!("repair_overtook_delta");
            self.staged.push(None, delta);
            return MergeOutcome::Pending;
        }
        self.apply_batch(dots, items, keyspace)
    }

    /// Applies a decoded delta.
    pub(crate) fn apply_batch(
        &mut self,
        dots: Dots,
        items: Items<'_>,
        keyspace: &mut dyn MaterializedView,
    ) -> MergeOutcome {
        if self.is_duplicate(dots, &items) {
            return MergeOutcome::Duplicate;
        }
        let mut incoming = Vec::new();
        for item in items.iter() {
            if let Item::Part { database, key, part, new, .. } = &*item {
                incoming.extend(self.incoming_copies(
                    incoming.last(),
                    (*database, key, *part),
                    new,
                    keyspace,
                ));
            }
        }
        let (mut touched, mut flushes, mut evicted) = (Vec::new(), Vec::new(), Vec::new());
        for items in items.into_batches() {
            let locs = Vec::from_iter(items.iter().map(|item| self.location_of(item)));
            for (index, item) in items.into_iter().enumerate() {
                if index % PREFETCH_BATCH_MAX == 0 {
                    let next = locs[index..].iter().take(PREFETCH_BATCH_MAX).flatten();
                    self.prefetch_batch(next.copied(), keyspace);
                }
                match (item, locs[index]) {
                    (Item::Part { removed, new, .. }, Some(loc)) => {
                        self.merge_part(loc, &removed, new, &mut touched, keyspace)
                    }
                    (Item::Remove { mut removed, .. }, Some(loc)) => {
                        self.merge_removal(loc, &mut removed, &mut touched, keyspace)
                    }
                    (Item::Evict { database, key }, _) => keyspace.with(database, &mut |keyspace| {
                        evicted.extend(keyspace.kind(key).map(|_| (database, key)));
                    }),
                    (Item::Clear { database, seen }, _) => {
                        self.check_own_retirement(&seen, keyspace);
                        self.remove_in_range(
                            database,
                            FULL_RANGE,
                            |element| seen.contains(element.dot),
                            &mut touched,
                            keyspace,
                        );
                        flushes.push(PendingFlush { dots, database, seen });
                    }
                    (Item::Retire { retirement, seen }, _) => {
                        self.apply_retirement(retirement, &seen, keyspace)
                    }
                    (_, None) => unreachable!("an item with a key has a location"),
                }
            }
        }
        if flushes.is_empty() {
            self.mark_seen(dots);
        }
        self.pending_flushes.extend(flushes);
        self.advance_context();
        self.settle_copies(incoming, &mut touched, keyspace);
        self.finish_merge(touched, keyspace);
        for (database, key) in evicted {
            keyspace.with(database, &mut |keyspace| self.report_eviction(key, keyspace));
        }
        MergeOutcome::Applied
    }

    /// Reports the eviction of a key that was visible, unless a concurrent write has kept it.
    pub(crate) fn report_eviction(&mut self, key: &[u8], keyspace: &mut dyn Annotated) {
        if keyspace.kind(key).is_none() {
            keyspace.notify(EventClass::Evicted, "evicted", key);
            self.evicted.push(key.into());
        }
    }

    /// Validates a delta as `Store::merge` would, without changing anything.
    ///
    /// # Errors
    /// If `Store::merge` would reject the delta: it can't be decoded, or has a stamp too far in the future.
    pub fn check_delta(&self, delta: &[u8], now: UnixMillis) -> Result<(), MergeError> {
        self.check_times(&read_delta(delta)?.1, now)
    }

    fn check_times(&self, items: &Items<'_>, now: UnixMillis) -> Result<(), MergeError> {
        let latest = items.iter().map(|item| latest_ms_of(new_elements(&item))).max();
        Self::check_lead(latest.unwrap_or(0), now)
    }

    /// The location that an item changes first, if it has a key.
    fn location_of<'a>(&self, item: &Item<'a>) -> Option<Location<'a>> {
        match *item {
            Item::Part { database, key, part, .. } => Some(self.locate(database, key, part)),
            Item::Remove { database, key, .. } => Some(self.locate(database, key, Part::String)),
            Item::Evict { .. } | Item::Clear { .. } | Item::Retire { .. } => None,
        }
    }

    /// Whether a batch was applied before. Only its first dot shows that: the others may be in the context
    /// because they were deleted.
    fn is_duplicate(&self, dots: Dots, items: &Items<'_>) -> bool {
        if base::bug!(self.bugs.batches_have_no_dot) {
            let dots_of =
                |item: &Item<'_>| Vec::from_iter(new_elements(item).map(|(element, _)| element.dot));
            let mut new = items.iter().flat_map(|item| dots_of(&item)).peekable();
            return new.peek().is_some() && new.all(|dot| self.context.contains(dot));
        }
        let first = Dot { origin: dots.origin, sequence: dots.first };
        self.context.contains(first) || self.pending_flushes.iter().any(|flush| flush.dots == dots)
    }

    fn mark_seen(&mut self, dots: Dots) {
        if base::bug!(self.bugs.context_ignores_gaps) {
            self.context.insert_all(Dots { first: 1, ..dots });
            return;
        }
        self.context.insert_all(dots);
    }

    /// Rejects stamps that are more than `AHEAD_MS_MAX` in the future.
    pub(crate) fn check_time<'a>(
        &self,
        new: impl Iterator<Item = (&'a Element, Part<'a>)>,
        now: UnixMillis,
    ) -> Result<(), MergeError> {
        Self::check_lead(latest_ms_of(new), now)
    }

    fn check_lead(latest_ms: u64, now: UnixMillis) -> Result<(), MergeError> {
        let ahead = latest_ms.saturating_sub(now.0);
        if ahead > Self::AHEAD_MS_MAX { Err(MergeError::ClockAhead(ahead)) } else { Ok(()) }
    }

    /// Whether an incoming element is already present or known to be deleted.
    pub(crate) fn has_seen(&self, database: DatabaseId, position: Position, dot: Dot) -> bool {
        self.context.contains(dot)
            || self.range_contexts.contains(position, dot)
            || self.pending_flushes.iter().any(|flush| flush.database == database && flush.seen.contains(dot))
    }

    /// Removes elements of one part, and adds those of `new` that weren't seen before.
    pub(crate) fn merge_part(
        &mut self,
        loc: Location<'_>,
        removed: &[Dot],
        mut new: Elements,
        touched: &mut Vec<Touched>,
        keyspace: &mut dyn MaterializedView,
    ) {
        new.retain(|element| !self.has_seen(loc.database, loc.at, element.dot));
        self.mark_removed(removed);
        self.clock = new.iter().map(|element| copies::clock_of(element, loc.part)).fold(self.clock, u64::max);
        for label in new.iter().filter_map(Element::label) {
            self.rules.has_generations = true;
            self.observe_time(label.written_ms);
        }
        self.rules.has_field_ttls |= field_ttl::has_ttls(&new) || copies::has_copies(&new);
        if self.dropped.contains(&loc.database) || (new.is_empty() && removed.is_empty()) {
            return;
        }
        keyspace.with(loc.database, &mut |keyspace| {
            match (loc.part, &new[..]) {
                (Part::String, [new]) if self.try_merge_overwrite(loc, removed, new, keyspace) => return,
                (Part::String, [new]) if self.try_merge_increment(loc, removed, new, keyspace) => return,
                (Part::String, _) => self.open(loc, keyspace),
                _ => self.unpack(loc, keyspace),
            }
            let is_kept = |element: &Element| element.is_expiry() || !removed.contains(&element.dot);
            let is_ttl = loc.part == Part::String
                && new.iter().all(Element::is_expiry)
                && self.elements(loc).iter().all(is_kept);
            let has_changed = self.replace_elements(loc, removed, &mut new);
            if let Some(entry) = &self.open {
                // A string that needs no local write can be materialized before the rest of the batch.
                let may_end = |it: &Element| self.rules.has_generations && it.has_ttl();
                if has_changed && !entry.string().iter().any(|it| it.has_baseline() || may_end(it)) {
                    return self.materialize(loc, keyspace);
                }
                self.close(loc, keyspace);
            }
            if has_changed {
                Touched::push(touched, loc, is_ttl);
            }
        });
    }

    /// Removes and adds elements of one part. Returns whether anything changed.
    fn replace_elements(&mut self, loc: Location<'_>, removed: &[Dot], new: &mut Elements) -> bool {
        let before = self.elements(loc);
        // An element from a merged range can be present although its dot isn't in the context yet.
        new.retain(|element| !before.iter().any(|known| known.dot == element.dot));
        if new.is_empty() && !before.iter().any(|element| removed.contains(&element.dot)) {
            return false;
        }
        let bugs = self.bugs;
        let mut is_conflict = false;
        self.edit(loc, |elements| {
            replace(elements, removed, new);
            bugs.inject(elements);
            is_conflict =
                elements.len() > 1 && !matches!(loc.part, Part::Bits(_)) && cell::sibling_count(elements) > 1;
        });
        self.conflicts += u64::from(is_conflict);
        true
    }

    /// Adds removed dots to the context, even unseen ones: their elements may still arrive.
    fn mark_removed(&mut self, removed: &[Dot]) {
        if base::bug!(self.bugs.early_removals_are_forgotten) {
            return;
        }
        if base::bug!(self.bugs.removals_leave_context) {
            return crate::bugs::remove_from_context(&mut self.context, removed);
        }
        let mut unseen = Context::default();
        removed.iter().filter(|dot| !self.context.contains(**dot)).for_each(|dot| _ = unseen.insert(*dot));
        self.context.merge(&unseen);
    }

    /// Applies an `Item::Remove`.
    fn merge_removal(
        &mut self,
        key: Location<'_>,
        removed: &mut [Dot],
        touched: &mut Vec<Touched>,
        keyspace: &mut dyn MaterializedView,
    ) {
        removed.sort_unstable();
        self.mark_removed(removed);
        let (count, removed) = (removed.len(), DotIndex::new(removed));
        self.drop_elements(key, |_, element| removed.contains(element.dot), count, touched, keyspace);
    }

    /// Removes matching elements from all parts of a key. `loc` is the key's string part. The search ends
    /// early once `parts_left` parts have had a match.
    fn drop_elements(
        &mut self,
        loc: Location<'_>,
        is_removed: impl Fn(Position, &Element) -> bool,
        mut parts_left: usize,
        touched: &mut Vec<Touched>,
        keyspace: &mut dyn MaterializedView,
    ) {
        let (Location { database, key, .. }, hash) = (loc, loc.at.key());
        if !self.databases.contains_key(&database) {
            return;
        }
        if self.entry_of(loc).is_none() {
            // An annotated string has no baselines to fold, so it can be materialized at once.
            let should_remove = |element: &Element| is_removed(loc.at, element);
            return keyspace.with(database, &mut |keyspace| {
                self.open(loc, keyspace);
                if !self.elements(loc).iter().any(should_remove) {
                    return self.close(loc, keyspace);
                }
                self.edit(loc, |elements| elements.retain(|element| !should_remove(element)));
                self.materialize(loc, keyspace);
            });
        }
        let (known, mut first) = (touched.len(), 0);
        while let Some(entry) = self.entry_of(loc) {
            let hit = entry.parts(first, u64::MAX).filter(|(at, _, elements)| {
                elements.iter().any(|element| is_removed(Position::new(hash, *at), element))
            });
            let hit = hit.take(LISTED_MAX.min(parts_left));
            let hit = Vec::from_iter(hit.map(|(at, part, _)| (at, PartName::of(part))));
            parts_left -= hit.len();
            for (at, part) in &hit {
                let loc = Location { database, key, part: part.part(), at: Position::new(hash, *at) };
                self.edit(loc, |elements| elements.retain(|element| !is_removed(loc.at, element)));
                // The first part stands for the key, whose type and TTL may have changed.
                if touched.len() == known || !self.try_finish_emptied(loc, keyspace) {
                    Touched::push(touched, loc, false);
                }
            }
            let Some((last, _)) = hit.get(LISTED_MAX - 1) else { return };
            first = *last;
        }
    }

    /// Materializes a member or field that has lost all its elements, and returns false for any other part.
    /// An emptied part causes no local write, so it needn't wait in memory for the end of the merge.
    fn try_finish_emptied(&self, loc: Location<'_>, keyspace: &mut dyn MaterializedView) -> bool {
        let kind = match loc.part {
            _ if !self.elements(loc).is_empty() => return false,
            Part::String | Part::Bits(_) => return false,
            Part::Field(_) => Kind::Hash,
            Part::Member(_) => Kind::Set,
            Part::Scored(_) => Kind::SortedSet,
        };
        // The keyspace refuses the removal if another type hides the part, and then nothing must change.
        keyspace.with(loc.database, &mut |keyspace| {
            _ = self.materialize_part(&[], loc.key, loc.part, kind, keyspace)
        });
        true
    }

    /// Removes the matching elements between two positions of a database.
    pub(crate) fn remove_in_range(
        &mut self,
        database: DatabaseId,
        (first, last): (Position, Position),
        is_removed: impl Fn(&Element) -> bool,
        touched: &mut Vec<Touched>,
        keyspace: &mut dyn MaterializedView,
    ) {
        let in_range = |at: Position, element: &Element| first <= at && at <= last && is_removed(element);
        let mut from = first;
        while let Some(data) = self.databases.get(&database) {
            let mut keys: Vec<Vec<u8>> = Vec::new();
            for (at, key, _, elements) in data.parts((from, last), keyspace) {
                if elements.iter().any(&is_removed) && keys.last().is_none_or(|last| *last != key) {
                    keys.push(key.to_vec());
                    from = first.max(Position::new(at.key(), 0));
                }
                if keys.len() == LISTED_MAX {
                    break;
                }
            }
            for key in &keys {
                let loc = self.locate(database, key, Part::String);
                self.drop_elements(loc, in_range, usize::MAX, touched, keyspace);
            }
            if keys.len() < LISTED_MAX {
                return;
            }
        }
    }

    /// Extends the causal context with the intersection of the range contexts, if they cover all positions,
    /// and with the pending flushes whose dependencies are met.
    pub(crate) fn advance_context(&mut self) {
        if let Some(common) = self.range_contexts.common(Position::default(), Position::LAST) {
            self.context.merge(&common);
            self.range_contexts.clear();
        }
        let is_covered = |context: &Context, flush: &PendingFlush| {
            let mut seen = context.clone();
            seen.insert_all(flush.dots);
            seen.covers(&flush.seen)
        };
        while let Some(index) = self.pending_flushes.iter().position(|flush| is_covered(&self.context, flush))
        {
            let dots = self.pending_flushes.remove(index).dots;
            if self.pending_flushes.iter().all(|other| other.dots != dots) {
                self.context.insert_all(dots);
            }
        }
    }

    /// Ends a merge: folds baselines on this replica's chains, and materializes the changed parts.
    pub(crate) fn finish_merge(&mut self, mut touched: Vec<Touched>, keyspace: &mut dyn MaterializedView) {
        // This order determines which dots the folds get, so every release that replays a log must keep it.
        touched.sort_unstable();
        touched.dedup();
        for loc in touched.iter().map(Touched::location) {
            let mut elements = self.elements(loc);
            if let Some(edit) = cell::baseline_fold(&elements, self.owns_origin()) {
                self.write(loc, &edit);
                elements = self.elements(loc);
            }
            // Only a field with TTL elements hides what has ended.
            if matches!(loc.part, Part::Field(_))
                && !field_ttl::has_ttls(&elements)
                && field_ttl::may_have_ended(&elements)
            {
                self.remove_ended_of_field(loc);
            }
        }
        let keys: Vec<&[Touched]> =
            touched.chunk_by(|one, other| (one.database, &one.key) == (other.database, &other.key)).collect();
        let of_databases = keys.chunk_by(|one, other| one[0].database == other[0].database);
        for group in of_databases.flat_map(|group| group.chunks(PREFETCH_BATCH_MAX)) {
            self.prefetch_batch(group.iter().map(|it| it[0].location()), keyspace);
            keyspace.with(group[0][0].database, &mut |keyspace| {
                group.iter().for_each(|parts| self.finish_key(parts, keyspace));
            });
        }
    }

    /// Materializes the changed parts of one key, after deleting their ended generations and deleted bits.
    fn finish_key(&mut self, parts: &[Touched], keyspace: &mut dyn Annotated) {
        let key = parts[0].location().string();
        // The key may have been annotated meanwhile.
        self.open(key, keyspace);
        if self.rules.has_generations {
            // The string part holds the key's TTLs, so a change there concerns all parts.
            let changed = (parts[0].location().part != Part::String).then_some(parts);
            if self.remove_deleted_blocks(key, changed) | self.separate_ended(key, changed, keyspace.now()) {
                return self.rematerialize(key, keyspace);
            }
        }
        // Materialize the key only once if each changed part would write the whole string again.
        let rewrites_string = |entry: &Entry| {
            let is_block = |it: &Touched| entry.has_bits() && matches!(it.location().part, Part::Bits(_));
            entry.kind() == Some(Kind::String) && parts.iter().any(|it| !it.is_ttl && !is_block(it))
        };
        if parts.len() > 1 && self.entry_of(key).is_some_and(rewrites_string) {
            return self.materialize(key, keyspace);
        }
        for (nth, part) in parts.iter().enumerate() {
            if nth > 0 {
                self.open(key, keyspace);
            }
            match part.is_ttl {
                true => self.materialize_deadline(key, keyspace),
                false => self.materialize(part.location(), keyspace),
            }
        }
    }
}
