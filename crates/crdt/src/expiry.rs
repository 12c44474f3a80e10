//! Local writes that concern generations: choosing the generation of new data, setting a generation's TTL,
//! and separating an ended generation from the data that outlives it.
//!
//! A key that has expired is only hidden, since an extension may still arrive. `collect` deletes it later.

use crate::cell::{self, Edit};
use crate::data::{Location, Position};
use crate::element::{Content, Deadline, Element, Elements, ExpiryContent, Payload, Ttl};
use crate::entry::Entry;
use crate::generation::{self, Generation, Label, Lifetime, Target};
use crate::merge::Touched;
use crate::store::{PartName, Store, UNDIVIDED_PARTS_MAX, hash_ranges};
use alloc::vec::Vec;
use base::codec::Encode;
use base::{Context, Dot, UnixMillis};
use bytes::Bytes;

/// The most TTLs of earlier generations that a key keeps when it begins a new one.
const ORPHANS_MAX: usize = 24;

/// How many of the `ORPHANS_MAX` kept TTLs are the oldest ones. Garbage collection stops at the point where a
/// member first fell behind, so the oldest generations are those that members may still write to.
const OLDEST_ORPHANS_KEPT: usize = 20;

/// The shortest TTL that a counter gets when increments arrive after its deadline.
const RENEWAL_MS_MIN: u64 = 1_000;

/// Identifies the *late* elements of a key: those written after a generation's deadline, by a node that
/// didn't know of the deadline.
struct Cutoff {
    deadline: Deadline,
    /// Elements written from this time on are late. It is at least the deadline, and later than every element
    /// that the writers of the generation's TTLs had seen, whatever their clocks.
    from_ms: u64,
    /// The dots that the writers of the TTLs had seen. They decide for elements that carry no time.
    seen: Option<Context>,
    /// The visible generations that haven't ended at this deadline.
    others: Vec<Generation>,
}

impl Cutoff {
    fn of(entry: &Entry, ended: &Lifetime, lifetimes: &[Lifetime]) -> Self {
        let others =
            lifetimes.iter().filter(|other| other.deadline != ended.deadline).map(|it| it.generation);
        let mut cutoff = Self {
            deadline: ended.deadline,
            from_ms: ended.deadline.0,
            seen: None,
            others: others.collect(),
        };
        for (_, ttl, expiry) in entry.expiries(ended.generation) {
            cutoff.from_ms = cutoff.from_ms.max(ttl.label.unwrap_or_default().written_ms + 1);
            if let Ok(Some(seen)) = expiry.context() {
                cutoff.seen.get_or_insert_default().merge(&seen);
            }
        }
        cutoff
    }

    fn is_late(&self, element: &Element) -> bool {
        let Ttl { key, label, .. } = element.ttl();
        let is_after = match (label, &self.seen, element.register()) {
            (Some(label), ..) => label.written_ms >= self.from_ms,
            (None, Some(seen), _) => !seen.contains(element.dot),
            (None, None, value) => value.is_some_and(|value| value.stamp.time >> 16 >= self.from_ms),
        };
        is_after && key != self.deadline && element.is_data()
    }

    fn has_ended(&self, element: &Element) -> bool {
        !element.is_expiry() && !self.is_late(element) && !self.others.contains(&Generation::of(element))
    }
}

impl Store {
    /// The deadline and generations that a write to a visible key gives its new elements.
    pub(crate) fn target_of(&mut self, loc: Location<'_>, now: UnixMillis) -> Target {
        let lifetimes = self.entry_of(loc).map(Entry::lifetimes).unwrap_or_default();
        let deadline = generation::key_deadline(&lifetimes);
        let longest =
            lifetimes.iter().filter(|it| self.rules.has_generations && it.deadline.time() == deadline.time());
        let generations = longest.map(|lifetime| lifetime.generation).collect();
        self.observe_time(now.0);
        Target { deadline, generations, now }
    }

    /// Begins a generation for a write to a key without data, and returns the target for the new elements.
    pub(crate) fn begin_generation(
        &mut self,
        loc: Location<'_>,
        deadline: Deadline,
        now: UnixMillis,
    ) -> Target {
        if !self.rules.has_generations {
            return Target { deadline, now, ..Target::default() };
        }
        let mut orphans: Vec<(Dot, Generation)> =
            self.entry_of(loc).into_iter().flat_map(Entry::orphans).collect();
        let mut generation = self.new_generation(now);
        while orphans.iter().any(|(_, earlier)| *earlier == generation) {
            generation.0 += 1;
        }
        if orphans.len() > ORPHANS_MAX {
            orphans.sort_unstable_by_key(|(_, generation)| *generation);
            let removed = orphans[OLDEST_ORPHANS_KEPT..][..orphans.len() - ORPHANS_MAX]
                .iter()
                .map(|(dot, _)| *dot)
                .collect();
            self.write(loc.string(), &Edit { removed, ..Edit::default() });
        }
        Target { deadline, generations: [generation].into_iter().collect(), now }
    }

    /// Creates a generation that begins at `now` with the next dot.
    #[inline]
    pub(crate) fn new_generation(&mut self, now: UnixMillis) -> Generation {
        self.observe_time(now.0);
        Generation::new(now, Dot { origin: self.origin, sequence: self.batch().next_sequence() })
    }

    /// Advances the clock to the time of a label.
    #[inline]
    pub(crate) fn observe_time(&mut self, written_ms: u64) {
        if self.rules.has_generations {
            self.clock = self.clock.max(written_ms << 16);
        }
    }

    /// Gives all visible generations of a key this deadline.
    pub(crate) fn set_deadline(&mut self, loc: Location<'_>, until: Deadline, now: UnixMillis) {
        for lifetime in self.entry_of(loc).map(Entry::lifetimes).unwrap_or_default() {
            self.set_deadline_of(loc, &lifetime, until, now);
        }
    }

    fn set_deadline_of(&mut self, loc: Location<'_>, lifetime: &Lifetime, until: Deadline, now: UnixMillis) {
        let Lifetime { generation, carried: mut replaced, .. } = *lifetime;
        let seen = if generation == Generation::UNLABELLED { self.context.to_bytes() } else { Bytes::new() };
        let mut edit = Edit::default();
        for (dot, ttl, expiry) in self.entry_of(loc).into_iter().flat_map(|entry| entry.expiries(generation))
        {
            edit.removed.push(dot);
            replaced = replaced.max(ttl.key).max(expiry.replaced);
        }
        self.observe_time(now.0);
        let label = Some(Label { written_ms: self.clock >> 16, generation });
        let content = Content::Expiry(ExpiryContent { replaced, seen: &seen });
        edit.new.push(Payload { ttl: Ttl { label, ..Ttl::of_key(until) }, content });
        self.write(loc.string(), &edit);
    }

    /// Deletes the generations that have ended, if the key also has data that outlives them: a generation
    /// that lives longer, or late elements. Searches the `changed` parts for late elements, or all parts if
    /// that is `None`. Returns whether the key has changed.
    pub(crate) fn separate_ended(
        &mut self,
        loc: Location<'_>,
        changed: Option<&[Touched]>,
        now: UnixMillis,
    ) -> bool {
        if self.uncover_other_type(loc, now) {
            self.separate_ended(loc, None, now);
            return true;
        }
        let Some(entry) = self.entry_of(loc) else { return false };
        let lifetimes = entry.lifetimes();
        let ended = lifetimes.iter().filter(|it| it.deadline.time().is_some_and(|at| at <= now));
        let Some(ended) = ended.min_by_key(|lifetime| lifetime.deadline) else { return false };
        let cutoff = Cutoff::of(entry, ended, &lifetimes);
        let cutoff = Cutoff {
            from_ms: if base::bug!(self.bugs.late_writes_expire) { u64::MAX } else { cutoff.from_ms },
            ..cutoff
        };
        let has_late = |elements: &[Element]| elements.iter().any(|element| cutoff.is_late(element));
        // Without a TTL element, a changed part may itself have brought the deadline.
        let changed = changed.filter(|_| entry.expiries(ended.generation).next().is_some());
        let has_late = || match changed {
            Some(parts) => parts.iter().any(|part| has_late(&self.elements(part.location()))),
            None => entry.parts(0, u64::MAX).any(|(_, _, elements)| has_late(&elements)),
        };
        if cutoff.others.is_empty() && !has_late() {
            return false;
        }
        base::mark!("ended_generation_separated");
        let mut has_changed = self.remove_matching(loc, |element| cutoff.has_ended(element));
        for lifetime in lifetimes.iter().filter(|lifetime| lifetime.deadline == ended.deadline) {
            has_changed |= self.release_late(loc, lifetime, now);
        }
        if has_changed {
            // The data that has become visible may have ended too.
            self.separate_ended(loc, None, now);
        }
        has_changed
    }

    /// Removes an ended generation's TTL from its surviving late data. A counter instead gets a TTL of the
    /// same length again, because clients set a counter's TTL only when they count from zero.
    fn release_late(&mut self, loc: Location<'_>, lifetime: &Lifetime, now: UnixMillis) -> bool {
        let Some(entry) = self.entry_of(loc).filter(|it| it.has_data_of(lifetime.generation)) else {
            return false;
        };
        let length = |ttl: Ttl| ttl.key.0.saturating_sub(ttl.label.unwrap_or_default().written_ms);
        let Some(length) = entry.expiries(lifetime.generation).map(|(_, ttl, _)| length(ttl)).max() else {
            return false;
        };
        if entry.string().iter().any(|element| element.is_counter() && element.is_data()) {
            self.set_deadline_of(loc, lifetime, Deadline(now.plus(length.max(RENEWAL_MS_MIN)).0), now);
        } else {
            let removed = entry.expiries(lifetime.generation).map(|(dot, ..)| dot).collect();
            self.write(loc.string(), &Edit { removed, ..Edit::default() });
        }
        true
    }

    /// Deletes single elements of a key, and returns whether there were any.
    pub(crate) fn remove_matching(&mut self, loc: Location<'_>, matches: impl Fn(&Element) -> bool) -> bool {
        // The edits for all parts of a large key would take more memory than the key.
        let steps = self.entry_of(loc).map_or(0, Entry::part_count) / UNDIVIDED_PARTS_MAX + 1;
        let (mut edits, mut has_removed) = (Vec::new(), false);
        for (first, last) in hash_ranges(steps as u64) {
            for (hash, part, elements) in self.entry_of(loc).into_iter().flat_map(|it| it.parts(first, last))
            {
                // Include baselines: without its baseline, the live remainder of a chain can't be computed.
                let chosen: Elements =
                    elements.iter().filter(|it| it.is_baseline() || matches(it)).cloned().collect();
                if cell::has_data(&chosen) {
                    edits.push((hash, PartName::of(part), cell::removal(&chosen, self.owns_origin())));
                }
            }
            has_removed |= !edits.is_empty();
            for (hash, part, edit) in edits.drain(..) {
                self.write(
                    Location { part: part.part(), at: Position::new(loc.at.key(), hash), ..loc },
                    &edit,
                );
            }
        }
        has_removed
    }
}
