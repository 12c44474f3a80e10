//! Elements and their payload encoding. All CRDT state is a set of elements. Each has a unique dot and is
//! immutable: an update removes elements and adds others. So replicas are equal as soon as they agree on the
//! set of live dots.

use crate::generation::{Generation, Label};
use crate::i256::I256;
use crate::inline_bytes::InlineBytes;
use alloc::vec::Vec;
use base::codec::DecodeError;
use base::compact::{byte, put_varint, take, varint};
use base::{Dot, NodeId, Origin};
use core::ops::Deref;
use smallvec::SmallVec;

/// One element.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Element {
    /// The element's unique id.
    pub(crate) dot: Dot,
    /// The output of `Payload::encode`.
    pub(crate) payload: PayloadBytes,
}

/// An encoded payload. That of a member, a score or a short field needs no allocation.
pub(crate) type PayloadBytes = InlineBytes<46>;

/// The elements of one part of a key, sorted by dot.
pub(crate) type Elements = SmallVec<Element, 1>;

/// The elements of one part, to be read. They are owned if they were unpacked for this purpose.
#[derive(Clone, Debug)]
pub(crate) enum PartElements<'a> {
    Borrowed(&'a [Element]),
    Owned(Elements),
}

impl Default for PartElements<'_> {
    fn default() -> Self {
        Self::Borrowed(&[])
    }
}

impl Deref for PartElements<'_> {
    type Target = [Element];

    #[inline]
    fn deref(&self) -> &[Element] {
        match self {
            Self::Borrowed(elements) => elements,
            Self::Owned(elements) => elements,
        }
    }
}

/// The decoded payload of an element.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Payload<'a> {
    pub(crate) ttl: Ttl,
    pub(crate) content: Content<'a>,
}

/// The deadlines and the label that determine when an element expires.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ttl {
    /// The deadline of the element's key, as the writer knew it.
    pub(crate) key: Deadline,
    /// The deadline of the hash field, if the element belongs to one.
    pub(crate) field: Deadline,
    /// The element's generation and write time. Absent on the value of a SET, and on elements from before
    /// `Rule::Generations`.
    pub(crate) label: Option<Label>,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Content<'a> {
    /// Membership in a set.
    Member,
    /// A value assigned to a string, field or score.
    Register(Register<'a>),
    /// Increments of a string, field or score.
    Counter(Counter),
    /// The TTL of a generation or of a hash field. A generation's TTL is stored in the key's string part,
    /// whatever the key's type. A field's TTL is stored with the field.
    Expiry(ExpiryContent<'a>),
}

/// The content of a TTL element: the state that its EXPIRE or PERSIST has overridden.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ExpiryContent<'a> {
    /// The latest deadline that this TTL has replaced. If a data element carries a later deadline, its writer
    /// knew of an extension.
    pub(crate) replaced: Deadline,
    /// The encoded causal context of the writer, for a TTL of `Generation::UNLABELLED`. The encoded sources
    /// that the TTL applies to, for a field. Otherwise empty.
    pub(crate) seen: &'a [u8],
}

/// An expiry time in Unix milliseconds. Among concurrent deadlines the greatest wins.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Deadline(pub(crate) u64);

/// The time and writer of a value. Orders siblings, and identifies the value even when it gets a new dot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Stamp {
    /// A hybrid logical clock: Unix milliseconds in the upper 48 bits, unless the replica had seen a later
    /// stamp.
    pub(crate) time: u64,
    pub(crate) origin: Origin,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Register<'a> {
    pub(crate) stamp: Stamp,
    pub(crate) value: &'a [u8],
}

/// The state of a chain: the total that one origin has added to one value, and how much of it was deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counter {
    /// The chain's id: the dot of its first increment.
    pub(crate) chain: Dot,
    /// The value that the increments apply to; `None` if there was none.
    pub(crate) base: Option<Stamp>,
    /// The sequence of the latest increment.
    pub(crate) sequence: u64,
    /// The sum of all increments up to `sequence`.
    pub(crate) total: I256,
    /// The sequence of the latest deleted increment; 0 if none was deleted.
    pub(crate) baseline_sequence: u64,
    /// The sum of all increments up to `baseline_sequence`.
    pub(crate) baseline: I256,
}

impl Deadline {
    /// No deadline was set. Loses against every other deadline.
    pub(crate) const UNSET: Self = Self(0);
    /// Explicitly persistent (PERSIST). Wins against every other deadline.
    pub(crate) const FOREVER: Self = Self(u64::MAX);

    /// The expiry time, unless it is `UNSET` or `FOREVER`.
    pub(crate) fn time(self) -> Option<base::UnixMillis> {
        (self != Self::UNSET && self != Self::FOREVER).then_some(base::UnixMillis(self.0))
    }
}

impl Ttl {
    /// A TTL with a key deadline only.
    pub(crate) fn of_key(key: Deadline) -> Self {
        Self { key, ..Self::default() }
    }

    /// The later of each pair of deadlines, and the label that was written last.
    pub(crate) fn max(self, other: Self) -> Self {
        Self {
            key: self.key.max(other.key),
            field: self.field.max(other.field),
            label: self.label.max(other.label),
        }
    }

    fn bits(self) -> u8 {
        let bit = |until: Deadline, bit: u8| if until == Deadline::UNSET { 0 } else { bit };
        bit(self.key, HAS_KEY_TTL) | bit(self.field, HAS_FIELD_TTL) | self.label.map_or(0, |_| HAS_LABEL)
    }

    fn encode(self, to: &mut Vec<u8>) {
        let deadlines = [self.key, self.field].into_iter().filter(|until| *until != Deadline::UNSET);
        deadlines.for_each(|until| put_varint(to, until.0));
        if let Some(Label { written_ms, generation }) = self.label {
            to.extend_from_slice(&generation.0.to_le_bytes());
            put_varint(to, written_ms.wrapping_sub(generation.born_ms()));
        }
    }

    #[inline]
    fn decode(head: u8, rest: &mut &[u8]) -> Result<Self, DecodeError> {
        let mut until = |bit| if head & bit == 0 { Ok(Deadline::UNSET) } else { varint(rest).map(Deadline) };
        let (key, field) = (until(HAS_KEY_TTL)?, until(HAS_FIELD_TTL)?);
        if head & HAS_LABEL == 0 {
            return Ok(Self { key, field, label: None });
        }
        let generation = Generation(take_u64(rest)?);
        let written_ms = varint(rest)?.wrapping_add(generation.born_ms());
        if written_ms >> 48 != 0 {
            return Err(DecodeError::Invalid("an element's time"));
        }
        Ok(Self { key, field, label: Some(Label { written_ms, generation }) })
    }
}

impl Counter {
    /// Whether some increments aren't deleted.
    pub(crate) fn is_live(&self) -> bool {
        self.sequence > self.baseline_sequence
    }
}

/// The lowest two bits of the first byte hold the kind of content.
const KIND: u8 = 3;
const REGISTER: u8 = 1;
const COUNTER: u8 = 2;
const EXPIRY: u8 = 3;
const HAS_KEY_TTL: u8 = 1 << 2;
const HAS_FIELD_TTL: u8 = 1 << 3;
/// The origin of the stamp or chain differs from that of the dot.
const IS_FOREIGN: u8 = 1 << 4;
const HAS_BASE: u8 = 1 << 5;
const HAS_BASELINE: u8 = 1 << 6;
const HAS_LABEL: u8 = 1 << 7;
/// The first byte of a copy's prefix, which holds the dot of its original. No ordinary payload begins with
/// this byte, because a set member never has `IS_FOREIGN`.
const COPY: u8 = IS_FOREIGN;

#[inline]
pub(crate) fn put_origin(to: &mut Vec<u8>, origin: Origin) {
    put_varint(to, u64::from(origin.node.0));
    to.extend_from_slice(&origin.incarnation.to_le_bytes());
}

#[inline]
pub(crate) fn take_u64(rest: &mut &[u8]) -> Result<u64, DecodeError> {
    let bytes = take(rest, 8)?;
    Ok(u64::from_le_bytes(bytes.try_into().map_err(|_| DecodeError::Short)?))
}

#[inline]
pub(crate) fn take_origin(rest: &mut &[u8]) -> Result<Origin, DecodeError> {
    let node = u32::try_from(varint(rest)?).map_err(|_| DecodeError::Invalid("a node"))?;
    Ok(Origin { node: NodeId(node), incarnation: take_u64(rest)? })
}

/// Takes the prefix of a copy, if there is one, and returns the dot of its original.
#[inline]
fn take_original(rest: &mut &[u8]) -> Result<Option<Dot>, DecodeError> {
    let Some(prefix) = rest.strip_prefix(&[COPY]) else { return Ok(None) };
    *rest = prefix;
    Ok(Some(Dot { origin: take_origin(rest)?, sequence: varint(rest)? }))
}

/// An encoded payload without the prefix of a copy.
#[inline]
fn body(payload: &[u8]) -> &[u8] {
    if payload.first() == Some(&COPY) { split_copy(payload).1 } else { payload }
}

/// The dot of a copy's original, and the payload after that prefix.
#[cold]
fn split_copy(mut payload: &[u8]) -> (Option<Dot>, &[u8]) {
    (take_original(&mut payload).expect("elements are validated on input"), payload)
}

/// Whether a payload that begins with these bytes may be a counter.
#[inline]
pub(crate) fn may_be_counter(header: &[u8]) -> bool {
    header.first().is_some_and(|head| head & KIND == COUNTER || *head == COPY)
}

/// Whether a payload that begins with these bytes is a register, and no copy.
#[inline]
pub(crate) fn is_register(header: &[u8]) -> bool {
    header.first().is_some_and(|head| head & KIND == REGISTER)
}

/// The offset of the label in a payload. `None` if the payload has no label, or is a copy. Only the bytes
/// before the label are read.
#[inline]
pub(crate) fn label_offset(payload: &[u8]) -> Option<usize> {
    let (head, mut rest) = payload.split_first().filter(|(head, _)| *head & HAS_LABEL != 0)?;
    Ttl::decode(head & !HAS_LABEL, &mut rest).expect("elements are validated on input");
    Some(payload.len() - rest.len())
}

/// The memory that the elements of one part take outside their `Elements`. Spare capacity doesn't count,
/// because it can change without an edit.
pub(crate) fn heap_bytes(elements: &[Element]) -> u64 {
    let spilled = if elements.len() > Elements::inline_size() { size_of_val(elements) } else { 0 };
    spilled as u64 + elements.iter().map(|element| PayloadBytes::heap_bytes(&element.payload)).sum::<u64>()
}

/// The dots of these elements.
#[inline]
pub(crate) fn dots(elements: &[Element]) -> impl Iterator<Item = Dot> {
    elements.iter().map(|element| element.dot)
}

impl Register<'_> {
    /// Appends the bytes of a register payload that precede the value.
    #[inline]
    pub(crate) fn put_header(stamp: Stamp, ttl: Ttl, dot_origin: Origin, to: &mut Vec<u8>) {
        let foreign = if stamp.origin == dot_origin { 0 } else { IS_FOREIGN };
        to.push(REGISTER | ttl.bits() | foreign);
        ttl.encode(to);
        to.extend_from_slice(&stamp.time.to_le_bytes());
        if foreign != 0 {
            put_origin(to, stamp.origin);
        }
    }
}

impl<'a> Payload<'a> {
    /// Encodes the payload for an element whose dot belongs to `dot_origin`.
    pub(crate) fn encode(&self, dot_origin: Origin) -> PayloadBytes {
        self.encode_with(dot_origin, &mut Vec::new())
    }

    /// Like `Payload::encode`, with a reusable buffer for the bytes that precede a value.
    pub(crate) fn encode_with(&self, dot_origin: Origin, header: &mut Vec<u8>) -> PayloadBytes {
        let (ttl, mut back) = (self.ttl.bits(), &[][..]);
        header.clear();
        match &self.content {
            Content::Member if ttl == 0 => {}
            Content::Member => {
                header.push(ttl);
                self.ttl.encode(header);
            }
            Content::Register(Register { stamp, value }) => {
                Register::put_header(*stamp, self.ttl, dot_origin, header);
                back = value;
            }
            Content::Counter(counter) => counter.encode(self.ttl, dot_origin, header),
            Content::Expiry(ExpiryContent { replaced, seen }) => {
                header.push(EXPIRY | ttl);
                self.ttl.encode(header);
                put_varint(header, replaced.0);
                back = seen;
            }
        }
        InlineBytes::join([&header[..], back])
    }

    /// The inverse of `Payload::encode`.
    pub(crate) fn decode(mut bytes: &'a [u8], dot_origin: Origin) -> Result<Self, DecodeError> {
        let rest = &mut bytes;
        take_original(rest)?;
        if rest.is_empty() {
            return Ok(Self { ttl: Ttl::default(), content: Content::Member });
        }
        let head = byte(rest)?;
        let ttl = Ttl::decode(head, rest)?;
        let content = match head & KIND {
            0 => Content::Member,
            REGISTER => {
                let time = take_u64(rest)?;
                let origin = if head & IS_FOREIGN == 0 { dot_origin } else { take_origin(rest)? };
                Content::Register(Register { stamp: Stamp { time, origin }, value: core::mem::take(rest) })
            }
            COUNTER => Content::Counter(Counter::decode(head, rest, dot_origin)?),
            _ if ttl.label.is_some() => Content::Expiry(ExpiryContent {
                replaced: Deadline(varint(rest)?),
                seen: core::mem::take(rest),
            }),
            _ => return Err(DecodeError::Invalid("an element's kind")),
        };
        if rest.is_empty() {
            Ok(Self { ttl, content })
        } else {
            Err(DecodeError::Invalid("an element's end"))
        }
    }
}

impl Counter {
    /// Appends the payload for an element whose dot belongs to `dot_origin`.
    #[inline]
    pub(crate) fn encode(&self, ttl: Ttl, dot_origin: Origin, to: &mut Vec<u8>) {
        let Counter { chain, base, sequence, total, baseline_sequence, baseline } = self;
        let foreign = if chain.origin == dot_origin { 0 } else { IS_FOREIGN };
        let has_base = if base.is_some() { HAS_BASE } else { 0 };
        let has_baseline = if *baseline_sequence == 0 { 0 } else { HAS_BASELINE };
        to.push(COUNTER | ttl.bits() | foreign | has_base | has_baseline);
        ttl.encode(to);
        if foreign != 0 {
            put_origin(to, chain.origin);
        }
        put_varint(to, chain.sequence);
        if let Some(base) = base {
            to.extend_from_slice(&base.time.to_le_bytes());
            put_origin(to, base.origin);
        }
        put_varint(to, *sequence);
        total.encode(to);
        if *baseline_sequence != 0 {
            put_varint(to, *baseline_sequence);
            baseline.encode(to);
        }
    }

    /// Decodes a plain counter: a chain of `dot_origin` itself, without base, TTL or baseline. `None` for any
    /// other payload.
    #[inline]
    pub(crate) fn decode_plain(payload: &[u8], dot_origin: Origin) -> Option<(Self, Option<Label>)> {
        let (head, mut rest) = payload.split_first().filter(|(head, _)| *head & !HAS_LABEL == COUNTER)?;
        let label = Ttl::decode(*head, &mut rest).ok()?.label;
        Some((Self::decode(COUNTER, &mut rest, dot_origin).ok()?, label))
    }

    #[inline]
    fn decode(head: u8, rest: &mut &[u8], dot_origin: Origin) -> Result<Self, DecodeError> {
        let wide = |rest: &mut &[u8]| I256::decode(rest).ok_or(DecodeError::Invalid("an amount"));
        let chain_origin = if head & IS_FOREIGN == 0 { dot_origin } else { take_origin(rest)? };
        let chain = Dot { origin: chain_origin, sequence: varint(rest)? };
        let base = match head & HAS_BASE {
            0 => None,
            _ => Some(Stamp { time: take_u64(rest)?, origin: take_origin(rest)? }),
        };
        let (sequence, total) = (varint(rest)?, wide(rest)?);
        let (baseline_sequence, baseline) =
            if head & HAS_BASELINE == 0 { (0, I256::ZERO) } else { (varint(rest)?, wide(rest)?) };
        if sequence == 0 && baseline_sequence == 0 {
            return Err(DecodeError::Invalid("an empty counter"));
        }
        Ok(Self { chain, base, sequence, total, baseline_sequence, baseline })
    }
}

impl Element {
    /// An element with this payload.
    #[inline]
    pub(crate) fn new(dot: Dot, payload: &Payload<'_>) -> Self {
        Self { dot, payload: payload.encode(dot.origin) }
    }

    /// Creates an element that is a copy of the element that had the dot `original`.
    pub(crate) fn copy(dot: Dot, original: Dot, payload: &Payload<'_>) -> Self {
        let mut prefix = Vec::from([COPY]);
        put_origin(&mut prefix, original.origin);
        put_varint(&mut prefix, original.sequence);
        Self { dot, payload: InlineBytes::join([&prefix[..], &payload.encode(dot.origin)[..]]) }
    }

    /// The dot of the original, if this element is a copy.
    #[inline]
    pub(crate) fn original(&self) -> Option<Dot> {
        if self.payload.first() == Some(&COPY) { split_copy(&self.payload).0 } else { None }
    }

    /// Decodes the payload, which was validated on input.
    pub(crate) fn decode(&self) -> Payload<'_> {
        Payload::decode(&self.payload, self.dot.origin).expect("elements are validated on input")
    }

    /// The first payload byte. It is enough for most checks, and counters are slow to decode.
    #[inline]
    fn head(&self) -> u8 {
        body(&self.payload).first().copied().unwrap_or(0)
    }

    /// Whether the element has a key or field deadline.
    #[inline]
    pub(crate) fn has_ttl(&self) -> bool {
        self.head() & (HAS_KEY_TTL | HAS_FIELD_TTL) != 0
    }

    /// The element's deadlines and label.
    #[inline]
    pub(crate) fn ttl(&self) -> Ttl {
        let Some((head, mut rest)) = body(&self.payload).split_first() else { return Ttl::default() };
        Ttl::decode(*head, &mut rest).expect("elements are validated on input")
    }

    /// The writer's hybrid logical clock if the element is a register, or else 0. A copy also gives 0,
    /// because its stamp only identifies the value.
    #[inline]
    pub(crate) fn clock(&self) -> u64 {
        self.register().filter(|_| self.original().is_none()).map_or(0, |register| register.stamp.time)
    }

    /// The later of `Element::clock` and the label's write time, in Unix milliseconds.
    #[inline]
    pub(crate) fn time_ms(&self) -> u64 {
        let stamped = self.clock() >> 16;
        self.label().map_or(stamped, |label| label.written_ms.max(stamped))
    }

    #[inline]
    pub(crate) fn label(&self) -> Option<Label> {
        if self.head() & HAS_LABEL == 0 { None } else { self.ttl().label }
    }

    /// Whether the element is the TTL of a generation or of a field.
    #[inline]
    pub(crate) fn is_expiry(&self) -> bool {
        self.head() & KIND == EXPIRY
    }

    /// Whether the element is the TTL of a field.
    #[inline]
    pub(crate) fn is_field_ttl(&self) -> bool {
        self.is_expiry() && self.head() & HAS_FIELD_TTL != 0
    }

    /// Whether the element holds data: it is neither a TTL nor only a baseline.
    #[inline]
    pub(crate) fn is_data(&self) -> bool {
        !self.is_expiry() && !self.is_baseline()
    }

    /// The element's stamp and value, if it is a register.
    #[inline]
    pub(crate) fn register(&self) -> Option<Register<'_>> {
        if let [REGISTER, rest @ ..] = &self.payload[..]
            && let Some((time, value)) = rest.split_first_chunk()
        {
            return Some(Register {
                stamp: Stamp { time: u64::from_le_bytes(*time), origin: self.dot.origin },
                value,
            });
        }
        match (self.head() & KIND == REGISTER).then(|| self.decode().content)? {
            Content::Register(register) => Some(register),
            _ => None,
        }
    }

    /// Whether the element is a counter.
    #[inline]
    pub(crate) fn is_counter(&self) -> bool {
        self.head() & KIND == COUNTER
    }

    /// Whether the element is a counter of which some or all increments were deleted.
    #[inline]
    pub(crate) fn has_baseline(&self) -> bool {
        self.is_counter() && self.head() & HAS_BASELINE != 0
    }

    /// Whether the element is only a baseline, without live increments.
    pub(crate) fn is_baseline(&self) -> bool {
        self.has_baseline()
            && matches!(self.decode().content, Content::Counter(counter) if !counter.is_live())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::text::hex;

    const A: Origin = Origin { node: NodeId(1), incarnation: 0x0102_0304_0506_0708 };
    const B: Origin = Origin { node: NodeId(300), incarnation: 9 };

    /// Code that checks only the first byte would take it for a live counter.
    #[test]
    fn counter_without_increment_or_baseline_is_rejected() {
        assert_eq!(Payload::decode(&[COUNTER, 5, 0, 0], A), Err(DecodeError::Invalid("an empty counter")));
        assert!(Payload::decode(&[COUNTER, 5, 1, 0], A).is_ok());
    }

    #[test]
    fn encoding_of_a_copy_is_stable() {
        let payload = Payload { ttl: Ttl::of_key(Deadline(300)), content: Content::Member };
        let original = Dot { origin: B, sequence: 5 };
        let copy = Element::copy(Dot { origin: A, sequence: 7 }, original, &payload);
        assert_eq!(hex(&copy.payload), "10 ac020900000000000000 05 04 ac02".replace(' ', ""));
        assert_eq!((copy.original(), copy.ttl(), copy.decode()), (Some(original), payload.ttl, payload));
        assert!(Payload::decode(&copy.payload[..4], A).is_err());
    }

    #[test]
    fn element_encoding_is_stable() {
        let stamp = |origin| Stamp { time: 0x0a0b, origin };
        let register = |origin| Content::Register(Register { stamp: stamp(origin), value: b"v" });
        let chain = |origin| Dot { origin, sequence: 5 };
        let counter = Counter { chain: chain(A), sequence: 300, total: I256::from(-2), ..Counter::default() };
        let deleted = Counter {
            chain: chain(B),
            base: Some(stamp(A)),
            baseline_sequence: 7,
            baseline: I256::from(256),
            ..counter
        };
        let payload = |key, field, content| Payload {
            ttl: Ttl { key: Deadline(key), field: Deadline(field), label: None },
            content,
        };
        let labelled = |content| {
            let label = Label { written_ms: 7, generation: Generation(5 << 16 | 9) };
            Payload { ttl: Ttl { label: Some(label), ..Ttl::of_key(Deadline(300)) }, content }
        };
        let expiry = ExpiryContent { replaced: Deadline(3), seen: b"s" };
        for (payload, golden) in [
            (labelled(Content::Member), "84 ac02 0900050000000000 02"),
            (labelled(Content::Expiry(expiry)), "87 ac02 0900050000000000 02 03 73"),
            (payload(0, 0, Content::Member), ""),
            (payload(300, 0, Content::Member), "04 ac02"),
            (payload(0, 0, register(A)), "01 0b0a000000000000 76"),
            (payload(300, 1, register(B)), "1d ac02 01 0b0a000000000000 ac020900000000000000 76"),
            (payload(0, 0, Content::Counter(counter)), "02 05 ac02 01fe"),
            (
                payload(300, 0, Content::Counter(deleted)),
                "76 ac02 ac020900000000000000 05 0b0a000000000000 010807060504030201 ac02 01fe 07 020001",
            ),
        ] {
            let bytes = payload.encode(A);
            assert_eq!(hex(&bytes), golden.replace(' ', ""), "{payload:?}");
            assert_eq!(Payload::decode(&bytes, A), Ok(payload));
            for end in 1..bytes.len() {
                // Truncated input must not panic. A truncated register decodes with a shorter value.
                let _ = Payload::decode(&bytes[..end], A);
            }
        }
    }
}
