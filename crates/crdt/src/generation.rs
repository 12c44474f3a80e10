//! Generations: the lives of a key, to which its TTLs belong. This module has only pure functions of a key's
//! elements.
//!
//! A write to a key that its node sees as absent begins a generation, and so does SET. Later writes are
//! labelled with a generation that their node has seen. EXPIRE and PERSIST add one element for each visible
//! generation, and touch no data. See docs/decisions/0048-generations.md.

use crate::cell;
use crate::element::{Content, Deadline, Element, ExpiryContent, PartElements, Payload, Ttl};
use crate::entry::Entry;
use base::codec::{Decode, DecodeError};
use base::database::Kind;
use base::{Context, Dot, Origin, UnixMillis};
use bytes::Bytes;
use smallvec::SmallVec;

/// One life of a key. The upper 48 bits are the time of its first write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Generation(pub(crate) u64);

/// When, and to which generation, an element was written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Label {
    /// The write time. A TTL takes it from the hybrid logical clock, so no element that its writer saw is
    /// later.
    pub(crate) written_ms: u64,
    pub(crate) generation: Generation,
}

/// A visible generation, and when it ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Lifetime {
    pub(crate) generation: Generation,
    pub(crate) deadline: Deadline,
    /// The latest deadline that the generation's data elements carry.
    pub(crate) carried: Deadline,
}

pub(crate) type Lifetimes = SmallVec<Lifetime, 2>;

/// The deadline, generations and time that a write to a key gives its new elements.
#[derive(Clone, Debug, Default)]
pub(crate) struct Target {
    pub(crate) deadline: Deadline,
    /// The generations that live as long as the key; empty if the elements get no label.
    pub(crate) generations: SmallVec<Generation, 2>,
    pub(crate) now: UnixMillis,
}

impl Generation {
    /// The generation of elements from before `Rule::Generations`, except the values of strings.
    pub(crate) const UNLABELLED: Self = Self(0);
    /// A reserved id that is no real generation. A TTL element with this id marks the deletion of a bitmap.
    pub(crate) const DELETED_BITS: Self = Self(u64::MAX);

    /// Creates the generation that begins with this dot. A SET uses its stamp as the generation instead. The
    /// lower 16 bits of a stamp are small, so setting bit 15 here keeps the two kinds apart.
    pub(crate) fn new(now: UnixMillis, Dot { origin, sequence }: Dot) -> Self {
        let mixed =
            (origin.incarnation ^ u64::from(origin.node.0).wrapping_mul(0x9e37)).wrapping_add(sequence);
        Self(now.0 << 16 | 0x8000 | mixed & 0x7fff)
    }

    /// A generation of a hash field. Only its time matters.
    pub(crate) fn born_at(born_ms: u64) -> Self {
        Self(born_ms << 16)
    }

    pub(crate) fn born_ms(self) -> u64 {
        self.0 >> 16
    }

    /// The generation of an element. Not for a string's value, whose generation may be its stamp.
    pub(crate) fn of(element: &Element) -> Self {
        element.label().map_or(Self::UNLABELLED, |label| label.generation)
    }
}

impl ExpiryContent<'_> {
    /// The causal context of the TTL's writer, if the element records it.
    pub(crate) fn context(&self) -> Result<Option<Context>, DecodeError> {
        (!self.seen.is_empty()).then(|| Context::from_bytes(Bytes::copy_from_slice(self.seen))).transpose()
    }
}

impl Target {
    /// The `Ttl` for a write by the origin `own` to the part with these elements. The part stays in its
    /// generation if possible: the client that began the generation may be about to give it a TTL, and the
    /// generation must still be visible then.
    pub(crate) fn ttl<'a>(&self, own: Origin, elements: impl FnOnce() -> PartElements<'a>) -> Ttl {
        let generation = match self.generations[..] {
            [] => return Ttl::of_key(self.deadline),
            [only] => only,
            [.., last] => {
                let is_usable =
                    |it: &&Element| it.is_data() && self.generations.contains(&Generation::of(it));
                let elements = elements();
                let mut usable = elements.iter().filter(is_usable);
                let found =
                    usable.clone().find(|element| element.dot.origin == own).or_else(|| usable.next());
                found.map_or(last, Generation::of)
            }
        };
        Ttl { label: Some(Label { written_ms: self.now.0, generation }), ..Ttl::of_key(self.deadline) }
    }
}

/// The deadline of a key: it lives as long as any of its generations.
pub(crate) fn key_deadline(lifetimes: &[Lifetime]) -> Deadline {
    let deadlines = lifetimes.iter().map(|lifetime| lifetime.deadline);
    deadlines.max_by_key(|deadline| (deadline.time().is_none(), *deadline)).unwrap_or_default()
}

impl Entry {
    /// The deadline of the visible value.
    pub(crate) fn key_deadline(&self) -> Deadline {
        key_deadline(&self.lifetimes())
    }

    /// The generations of the visible value, oldest first.
    pub(crate) fn lifetimes(&self) -> Lifetimes {
        let mut all = Lifetimes::new();
        // Without a string, a key has no TTL elements. Its only generation ends at the carried deadline.
        if let ([], [collection]) = (self.string(), self.collections())
            && let Some((generation, carried)) = collection.key_deadlines.only()
            && collection.live > 0
        {
            all.push(Lifetime { generation, deadline: carried, carried });
            return all;
        }
        let mut add = |(generation, carried): (Generation, Deadline)| match all
            .iter_mut()
            .find(|known| known.generation == generation)
        {
            Some(known) => known.carried = known.carried.max(carried),
            None => all.push(Lifetime { generation, deadline: Deadline::UNSET, carried }),
        };
        let Some(kind) = self.kind() else { return all };
        match cell::newest(self.string()) {
            // Increments and bits belong to the value that they change.
            Some((value, ttl)) => add((
                ttl.label.map_or(Generation(value.stamp.time), |label| label.generation),
                cell::effective_ttl(self.string()).key,
            )),
            None => cell::carried_deadlines(self.string())
                .into_iter()
                .chain(self.carried_deadlines(kind))
                .for_each(add),
        }
        all.iter_mut().for_each(|lifetime| lifetime.deadline = self.deadline_of(lifetime));
        if all.len() > 1 {
            all.sort_unstable_by_key(|lifetime| lifetime.generation);
            extend_concurrent(&mut all);
        }
        all
    }

    /// The TTL elements of a generation.
    pub(crate) fn expiries(
        &self,
        generation: Generation,
    ) -> impl Iterator<Item = (Dot, Ttl, ExpiryContent<'_>)> {
        let all = self.string().iter().filter(move |it| it.is_expiry() && Generation::of(it) == generation);
        all.filter_map(|element| match element.decode() {
            Payload { ttl, content: Content::Expiry(expiry) } => Some((element.dot, ttl, expiry)),
            _ => None,
        })
    }

    /// The TTL elements whose generations have no data here. They stay for the data that may still arrive.
    pub(crate) fn orphans(&self) -> impl Iterator<Item = (Dot, Generation)> {
        let all = self.string().iter().filter(|it| it.is_expiry()).map(|it| (it.dot, Generation::of(it)));
        all.filter(|(_, generation)| !self.has_data_of(*generation))
    }

    /// Whether a generation has data, visible or not.
    pub(crate) fn has_data_of(&self, generation: Generation) -> bool {
        let is_its_value =
            |element: &Element| element.register().is_some_and(|it| it.stamp.time == generation.0);
        let kinds = [Kind::String, Kind::Hash, Kind::Set, Kind::SortedSet].into_iter();
        let named = kinds.flat_map(|kind| self.carried_deadlines(kind));
        self.string().iter().any(is_its_value)
            || cell::carried_deadlines(self.string()).into_iter().chain(named).any(|(of, _)| of == generation)
    }

    /// A generation's deadline: the latest of its TTL elements and of the deadline that its data carries. The
    /// carried deadline doesn't count if a TTL element has replaced it.
    fn deadline_of(&self, lifetime: &Lifetime) -> Deadline {
        let (mut longest, mut replaced) = (Deadline::UNSET, Deadline::UNSET);
        for (_, ttl, expiry) in self.expiries(lifetime.generation) {
            (longest, replaced) = (longest.max(ttl.key), replaced.max(expiry.replaced));
        }
        if lifetime.carried > replaced { longest.max(lifetime.carried) } else { longest }
    }
}

/// Gives generations that have lived at the same time the longest of their TTLs.
fn extend_concurrent(lifetimes: &mut Lifetimes) {
    let own = lifetimes.clone();
    for lifetime in lifetimes.iter_mut().filter(|lifetime| lifetime.deadline != Deadline::UNSET) {
        let concurrent = own.iter().filter(|other| other.generation.born_ms() < lifetime.deadline.0);
        lifetime.deadline = concurrent.map(|other| other.deadline).fold(lifetime.deadline, Deadline::max);
    }
}
