//! The TTLs of hash fields, as pure functions of a field's elements.
//!
//! HEXPIRE and HPERSIST add one TTL element to the field, and touch no data. The element names the values and
//! chains that its writer saw, its *sources*, and applies while one source contributes to the visible value.
//! The element's label holds a generation of the field, which begins with the field's first TTL. See
//! docs/decisions/0048-generations.md.

use crate::cell::{self, LiveSource, Source};
use crate::element::{Content, Deadline, Element, Payload, Stamp, put_origin, take_origin};
use crate::generation::Label;
use alloc::borrow::Cow;
use alloc::vec::Vec;
use base::Dot;
use base::codec::DecodeError;
use base::compact::{byte, put_varint, varint};
use smallvec::SmallVec;

/// The tags of encoded sources.
const VALUE: u8 = 0;
const CHAIN: u8 = 1;

type Sources = SmallVec<Source, 2>;

/// A decoded TTL element of a field.
#[derive(Clone, Debug)]
pub(crate) struct FieldTtl {
    pub(crate) dot: Dot,
    pub(crate) deadline: Deadline,
    /// The latest deadline that this TTL has replaced.
    pub(crate) replaced: Deadline,
    pub(crate) label: Label,
    pub(crate) sources: Sources,
}

/// A field's entries in the indexes of deadlines and leftovers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct FieldDue {
    /// When the field expires; 0 stands for never.
    pub(crate) at: u64,
    /// Whether the field has *leftovers*: ended elements, or TTLs without data.
    pub(crate) has_leftovers: bool,
}

impl FieldTtl {
    /// Decodes a field's TTL element. `None` for any other element, including the TTL of a key.
    pub(crate) fn of(element: &Element) -> Option<Self> {
        match element.is_field_ttl().then(|| element.decode())? {
            Payload { ttl, content: Content::Expiry(expiry) } => Some(Self {
                dot: element.dot,
                deadline: ttl.field,
                replaced: expiry.replaced,
                label: ttl.label?,
                sources: decode_sources(expiry.seen).ok()?,
            }),
            _ => None,
        }
    }

    pub(crate) fn names_any<'a>(&self, sources: impl IntoIterator<Item = &'a LiveSource>) -> bool {
        sources.into_iter().any(|live| self.sources.contains(&live.source))
    }
}

impl FieldDue {
    pub(crate) fn of(elements: &[Element]) -> Self {
        if !elements.iter().any(Element::has_ttl) {
            return Self::default();
        }
        let current = current(elements);
        Self {
            at: deadline_of_current(&current).time().map_or(0, |at| at.0),
            has_leftovers: current.len() < elements.len() || !orphans(elements).is_empty(),
        }
    }
}

pub(crate) fn encode_sources(sources: impl IntoIterator<Item = Source>) -> Vec<u8> {
    let mut to = Vec::new();
    for source in sources {
        let (tag, origin, number) = match source {
            Source::Value(stamp) => (VALUE, stamp.origin, stamp.time),
            Source::Chain(dot) => (CHAIN, dot.origin, dot.sequence),
        };
        to.push(tag);
        put_origin(&mut to, origin);
        put_varint(&mut to, number);
    }
    to
}

pub(crate) fn decode_sources(mut bytes: &[u8]) -> Result<Sources, DecodeError> {
    let (rest, mut sources) = (&mut bytes, Sources::new());
    while !rest.is_empty() {
        sources.push(match (byte(rest)?, take_origin(rest)?, varint(rest)?) {
            (VALUE, origin, time) => Source::Value(Stamp { time, origin }),
            (CHAIN, origin, sequence) => Source::Chain(Dot { origin, sequence }),
            _ => return Err(DecodeError::Invalid("the source of a field's TTL")),
        });
    }
    Ok(sources)
}

/// Whether a field has TTL elements.
#[inline]
pub(crate) fn has_ttls(elements: &[Element]) -> bool {
    elements.iter().any(Element::is_field_ttl)
}

/// The deadline of a field's visible value.
pub(crate) fn deadline(elements: &[Element]) -> Deadline {
    deadline_of_current(&current(elements))
}

/// The elements from which a field's value is read: all but the ended ones. A field without TTL elements is
/// read from all its elements, which is the behaviour without `Rule::FieldTtls`.
pub(crate) fn current(elements: &[Element]) -> Cow<'_, [Element]> {
    if has_ttls(elements) { without_ended(elements) } else { Cow::Borrowed(elements) }
}

/// A field's elements, except the *ended* ones. An element has ended if it had expired when the field was
/// written again by a node that didn't know of the element or of its deadline.
pub(crate) fn without_ended(elements: &[Element]) -> Cow<'_, [Element]> {
    let mut left = Cow::Borrowed(elements);
    while may_have_ended(&left) {
        let (sources, ttls) = Field::of(&left).ended();
        if sources.is_empty() && ttls.is_empty() {
            break;
        }
        let has_ended = |it: &Element| Source::of(it).is_some_and(|source| sources.contains(&source));
        left.to_mut().retain(|element| !has_ended(element) && !ttls.contains(&element.dot));
    }
    left
}

/// Whether some of a field's elements may have ended. Only increments make elements end, because a later
/// plain value wins over the expired elements anyway.
pub(crate) fn may_have_ended(elements: &[Element]) -> bool {
    elements.iter().any(Element::is_counter) && elements.iter().any(Element::has_ttl)
}

/// The TTLs of a field's data, which are deleted with it.
pub(crate) fn attached(elements: &[Element]) -> SmallVec<Dot, 2> {
    ttls_with(elements, true)
}

/// The TTLs whose data was deleted, or hasn't arrived yet.
pub(crate) fn orphans(elements: &[Element]) -> SmallVec<Dot, 2> {
    ttls_with(elements, false)
}

fn ttls_with(elements: &[Element], has_data: bool) -> SmallVec<Dot, 2> {
    if !has_ttls(elements) {
        return SmallVec::new();
    }
    let (sources, ttls) = (cell::sources(elements), elements.iter().filter_map(FieldTtl::of));
    ttls.filter(|ttl| ttl.names_any(&sources) == has_data).map(|ttl| ttl.dot).collect()
}

fn deadline_of_current(elements: &[Element]) -> Deadline {
    if has_ttls(elements) { Field::of(elements).deadline() } else { cell::effective_ttl(elements).field }
}

/// A field's data, and the TTLs that apply to its visible value.
struct Field {
    sources: SmallVec<LiveSource, 2>,
    ttls: SmallVec<FieldTtl, 1>,
}

impl Field {
    fn of(elements: &[Element]) -> Self {
        let sources = cell::sources(elements);
        let applies = |ttl: &FieldTtl| ttl.names_any(sources.iter().filter(|it| it.contributes));
        Self { ttls: elements.iter().filter_map(FieldTtl::of).filter(applies).collect(), sources }
    }

    /// The field's deadline: the latest of its TTL elements and of the deadlines that its data carries. A
    /// carried deadline doesn't count if a TTL element has replaced it.
    fn deadline(&self) -> Deadline {
        let replaced = self.ttls.iter().map(|ttl| ttl.replaced).max().unwrap_or_default();
        let carried = self.sources.iter().filter(|it| it.contributes).map(|it| it.ttl.field);
        let set = self.ttls.iter().map(|ttl| ttl.deadline);
        carried.filter(|until| *until > replaced).chain(set).max().unwrap_or_default()
    }

    /// The sources and the TTLs that have ended.
    fn ended(&self) -> (Sources, SmallVec<Dot, 2>) {
        let is_chain = |it: &LiveSource| matches!(it.source, Source::Chain(_));
        // An increment is late if it follows both the deadline and every write that the TTLs' writers had
        // seen, whatever their clocks.
        let until_ms = self.deadline().time().map_or(u64::MAX, |at| at.0);
        let from_ms = self.ttls.iter().map(|ttl| ttl.label.written_ms + 1).fold(until_ms, u64::max);
        let is_late =
            |it: &LiveSource| is_chain(it) && it.ttl.label.is_some_and(|it| it.written_ms >= from_ms);
        if self.sources.iter().any(is_late) {
            let earlier = self.sources.iter().filter(|it| !is_late(it)).map(|it| it.source);
            return (earlier.collect(), self.ttls.iter().map(|ttl| ttl.dot).collect());
        }
        // Increments of a value end with that value. Increments without a value may be left over from an
        // earlier generation of the field.
        let longest = self.ttls.iter().max_by_key(|ttl| ttl.deadline);
        let longest = longest.filter(|_| self.sources.iter().all(is_chain));
        let born_ms = longest.map_or(0, |ttl| ttl.label.generation.born_ms());
        let is_earlier = |chain: &&LiveSource| {
            let own = self.ttls.iter().filter(|ttl| ttl.names_any([*chain])).map(|ttl| ttl.deadline);
            own.fold(chain.ttl.field, Deadline::max).time().is_some_and(|at| at.0 <= born_ms)
        };
        (self.sources.iter().filter(is_earlier).map(|it| it.source).collect(), SmallVec::new())
    }
}
