//! Elements: everything that is kept is a set of them. Each has a dot, which no other ever has, and never changes: to change
//! something is to remove elements and to add others. So copies agree as soon as they agree on which dots live.

use crate::short::Short;
use crate::wide::Wide;
use alloc::vec::Vec;
use base::codec::DecodeError;
use base::compact::{byte, put_varint, take, varint};
use base::{Dot, NodeId, Origin};
use smallvec::SmallVec;

/// One element.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Element {
    /// Its name.
    pub(crate) dot: Dot,
    /// What it says, as [`Said::encode`] writes it.
    pub(crate) payload: Short,
}

/// The elements of one part of a key, in the order of their dots.
pub(crate) type Elements = SmallVec<[Element; 1]>;

/// What an element says.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Said<'a> {
    pub(crate) life: Life,
    pub(crate) what: What<'a>,
}

/// How long an element is to live.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Life {
    /// As a part of its key.
    pub(crate) key: Until,
    /// By itself, as the field of a hash.
    pub(crate) own: Until,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum What<'a> {
    /// A set has this member.
    Member,
    /// A string, a field or a score was given a value.
    Written(Written<'a>),
    /// Something was added to it.
    Counted(Counted),
}

/// Until when something is to live. The order is that of who wins where several are said at the same time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Until(pub(crate) u64);

/// When a value was written and by whom: its name, which it keeps when it gets another dot, and what tells the newest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Stamp {
    /// A hybrid clock: milliseconds since 1970 in the upper 48 bits, unless the copy had seen a later one.
    pub(crate) time: u64,
    pub(crate) origin: Origin,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Written<'a> {
    pub(crate) stamp: Stamp,
    pub(crate) value: &'a [u8],
}

/// What one origin has added to one value since its chain began, and up to where that was deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Counted {
    /// The chain's name: the dot of its first addition.
    pub(crate) chain: Dot,
    /// The value that was added to; none if there was none.
    pub(crate) on: Option<Stamp>,
    /// The sequence of the newest addition.
    pub(crate) at: u64,
    /// The sum of all additions up to it.
    pub(crate) total: Wide,
    /// The sequence of the newest addition that was deleted; 0 if none was.
    pub(crate) floor_at: u64,
    /// The sum of all additions up to that one.
    pub(crate) floor: Wide,
}

impl Until {
    /// Nothing was said.
    pub(crate) const UNSAID: Self = Self(0);
    /// It was said that it doesn't expire.
    pub(crate) const FOREVER: Self = Self(u64::MAX);

    /// The time, if there is one.
    pub(crate) fn time(self) -> Option<base::UnixMillis> {
        (self != Self::UNSAID && self != Self::FOREVER).then_some(base::UnixMillis(self.0))
    }
}

impl Life {
    /// That of something which lives as long as its key.
    pub(crate) fn of_key(key: Until) -> Self {
        Self { key, own: Until::UNSAID }
    }

    /// The longer of both, either way.
    pub(crate) fn max(self, other: Self) -> Self {
        Self { key: self.key.max(other.key), own: self.own.max(other.own) }
    }

    fn bits(self) -> u8 {
        let bit = |until: Until, bit: u8| if until == Until::UNSAID { 0 } else { bit };
        bit(self.key, HAS_UNTIL) | bit(self.own, HAS_DUE)
    }

    fn encode(self, to: &mut Vec<u8>) {
        let said = [self.key, self.own].into_iter().filter(|until| *until != Until::UNSAID);
        said.for_each(|until| put_varint(to, until.0));
    }

    fn decode(head: u8, rest: &mut &[u8]) -> Result<Self, DecodeError> {
        let mut until = |bit| if head & bit == 0 { Ok(Until::UNSAID) } else { varint(rest).map(Until) };
        Ok(Self { key: until(HAS_UNTIL)?, own: until(HAS_DUE)? })
    }
}

impl Counted {
    /// Whether something was added that wasn't deleted.
    pub(crate) fn is_live(&self) -> bool {
        self.at > self.floor_at
    }
}

/// The lowest two bits of the first byte say what it is.
const KIND: u8 = 3;
const WRITTEN: u8 = 1;
const COUNTED: u8 = 2;
const HAS_UNTIL: u8 = 1 << 2;
const HAS_DUE: u8 = 1 << 3;
/// The stamp or the chain is of another origin than the dot.
const IS_FOREIGN: u8 = 1 << 4;
const IS_ON_VALUE: u8 = 1 << 5;
const HAS_FLOOR: u8 = 1 << 6;

/// What most sums take at most.
const COUNTED_BYTES: usize = 48;

#[inline]
pub(crate) fn put_origin(to: &mut Vec<u8>, origin: Origin) {
    put_varint(to, u64::from(origin.node.0));
    to.extend_from_slice(&origin.start.to_le_bytes());
}

#[inline]
pub(crate) fn number(rest: &mut &[u8]) -> Result<u64, DecodeError> {
    let bytes = take(rest, 8)?;
    Ok(u64::from_le_bytes(bytes.try_into().map_err(|_| DecodeError::Short)?))
}

#[inline]
pub(crate) fn origin(rest: &mut &[u8]) -> Result<Origin, DecodeError> {
    let node = u32::try_from(varint(rest)?).map_err(|_| DecodeError::Invalid("a node"))?;
    Ok(Origin { node: NodeId(node), start: number(rest)? })
}

/// Whether a payload that begins so says that something was added.
#[inline]
pub(crate) fn is_counted(payload: &[u8]) -> bool {
    payload.first().is_some_and(|head| head & KIND == COUNTED)
}

/// The names of these.
#[inline]
pub(crate) fn dots(elements: &[Element]) -> impl Iterator<Item = Dot> {
    elements.iter().map(|element| element.dot)
}

impl Written<'_> {
    /// Appends what an element of `of` says before the value.
    #[inline]
    pub(crate) fn put_front(stamp: Stamp, life: Life, of: Origin, to: &mut Vec<u8>) {
        let foreign = if stamp.origin == of { 0 } else { IS_FOREIGN };
        to.push(WRITTEN | life.bits() | foreign);
        life.encode(to);
        to.extend_from_slice(&stamp.time.to_le_bytes());
        if foreign != 0 {
            put_origin(to, stamp.origin);
        }
    }
}

impl<'a> Said<'a> {
    /// Its bytes as those of an element of `of`.
    pub(crate) fn encode(&self, of: Origin) -> Short {
        let life = self.life.bits();
        let mut to = Vec::new();
        match &self.what {
            What::Member if life == 0 => {}
            What::Member => {
                to.push(life);
                self.life.encode(&mut to);
            }
            What::Written(Written { stamp, value }) => {
                to.reserve_exact(value.len() + 9 + if life == 0 && stamp.origin == of { 0 } else { 34 });
                Written::put_front(*stamp, self.life, of, &mut to);
                to.extend_from_slice(value);
            }
            What::Counted(counted) => {
                to.reserve(COUNTED_BYTES);
                counted.encode(self.life, of, &mut to);
            }
        }
        to.into()
    }

    /// Reads what [`Said::encode`] wrote for an element of `of`.
    pub(crate) fn decode(mut bytes: &'a [u8], of: Origin) -> Result<Self, DecodeError> {
        let rest = &mut bytes;
        if rest.is_empty() {
            return Ok(Self { life: Life::default(), what: What::Member });
        }
        let head = byte(rest)?;
        let life = Life::decode(head, rest)?;
        let what = match head & KIND {
            0 => What::Member,
            WRITTEN => {
                let time = number(rest)?;
                let origin = if head & IS_FOREIGN == 0 { of } else { origin(rest)? };
                What::Written(Written { stamp: Stamp { time, origin }, value: core::mem::take(rest) })
            }
            COUNTED => What::Counted(Counted::decode(head, rest, of)?),
            _ => return Err(DecodeError::Invalid("an element's kind")),
        };
        if rest.is_empty() { Ok(Self { life, what }) } else { Err(DecodeError::Invalid("an element's end")) }
    }
}

impl Counted {
    /// Appends the payload of an element of `of`.
    #[inline]
    pub(crate) fn encode(&self, life: Life, of: Origin, to: &mut Vec<u8>) {
        let Counted { chain, on, at, total, floor_at, floor } = self;
        let foreign = if chain.origin == of { 0 } else { IS_FOREIGN };
        let on_value = if on.is_some() { IS_ON_VALUE } else { 0 };
        let has_floor = if *floor_at == 0 { 0 } else { HAS_FLOOR };
        to.push(COUNTED | life.bits() | foreign | on_value | has_floor);
        life.encode(to);
        if foreign != 0 {
            put_origin(to, chain.origin);
        }
        put_varint(to, chain.sequence);
        if let Some(on) = on {
            to.extend_from_slice(&on.time.to_le_bytes());
            put_origin(to, on.origin);
        }
        put_varint(to, *at);
        total.encode(to);
        if *floor_at != 0 {
            put_varint(to, *floor_at);
            floor.encode(to);
        }
    }

    /// What an element of `of` says, if that is a sum of its own chain and no more: on no value, without a life or a floor.
    #[inline]
    pub(crate) fn plain(payload: &[u8], of: Origin) -> Option<Self> {
        Self::decode(COUNTED, &mut payload.strip_prefix(&[COUNTED])?, of).ok()
    }

    #[inline]
    fn decode(head: u8, rest: &mut &[u8], of: Origin) -> Result<Self, DecodeError> {
        let wide = |rest: &mut &[u8]| Wide::decode(rest).ok_or(DecodeError::Invalid("an amount"));
        let chain_origin = if head & IS_FOREIGN == 0 { of } else { origin(rest)? };
        let chain = Dot { origin: chain_origin, sequence: varint(rest)? };
        let on = match head & IS_ON_VALUE {
            0 => None,
            _ => Some(Stamp { time: number(rest)?, origin: origin(rest)? }),
        };
        let (at, total) = (varint(rest)?, wide(rest)?);
        let (floor_at, floor) =
            if head & HAS_FLOOR == 0 { (0, Wide::ZERO) } else { (varint(rest)?, wide(rest)?) };
        if at == 0 && floor_at == 0 {
            return Err(DecodeError::Invalid("a sum of nothing"));
        }
        Ok(Self { chain, on, at, total, floor_at, floor })
    }
}

impl Element {
    /// An element that says this.
    #[inline]
    pub(crate) fn new(dot: Dot, said: &Said<'_>) -> Self {
        Self { dot, payload: said.encode(dot.origin) }
    }

    /// What it says. Elements are checked when they come in.
    pub(crate) fn said(&self) -> Said<'_> {
        Said::decode(&self.payload, self.dot.origin).expect("elements are checked when they come in")
    }

    /// Its first byte, which answers most questions: sums are slow to read.
    #[inline]
    fn head(&self) -> u8 {
        self.payload.first().copied().unwrap_or(0)
    }

    /// Whether anything was said of how long it is to live.
    #[inline]
    pub(crate) fn has_life(&self) -> bool {
        self.head() & (HAS_UNTIL | HAS_DUE) != 0
    }

    /// How long it is to live.
    #[inline]
    pub(crate) fn life(&self) -> Life {
        if self.has_life() { self.said().life } else { Life::default() }
    }

    /// The value that it says was written, if it does.
    #[inline]
    pub(crate) fn written(&self) -> Option<Written<'_>> {
        if let [WRITTEN, rest @ ..] = &self.payload[..]
            && let Some((time, value)) = rest.split_first_chunk()
        {
            return Some(Written {
                stamp: Stamp { time: u64::from_le_bytes(*time), origin: self.dot.origin },
                value,
            });
        }
        match (self.head() & KIND == WRITTEN).then(|| self.said().what)? {
            What::Written(written) => Some(written),
            _ => None,
        }
    }

    /// Whether it says that something was added.
    #[inline]
    pub(crate) fn is_counted(&self) -> bool {
        is_counted(&self.payload)
    }

    /// Whether it says that some of a sum was deleted, or all.
    #[inline]
    pub(crate) fn has_floor(&self) -> bool {
        self.is_counted() && self.head() & HAS_FLOOR != 0
    }

    /// Whether it says nothing but what was deleted of a sum.
    pub(crate) fn is_floor(&self) -> bool {
        self.has_floor() && matches!(self.said().what, What::Counted(counted) if !counted.is_live())
    }

    /// What it takes in memory beside its place.
    pub(crate) fn heap_bytes(&self) -> u64 {
        Short::heap_bytes(&self.payload)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const A: Origin = Origin { node: NodeId(1), start: 0x0102_0304_0506_0708 };
    const B: Origin = Origin { node: NodeId(300), start: 9 };

    fn hex(bytes: &[u8]) -> alloc::string::String {
        bytes.iter().map(|byte| alloc::format!("{byte:02x}")).collect()
    }

    /// Who looks at the first byte alone would take it for a sum that counts.
    #[test]
    fn a_sum_without_an_addition_or_a_floor_is_refused() {
        assert_eq!(Said::decode(&[COUNTED, 5, 0, 0], A), Err(DecodeError::Invalid("a sum of nothing")));
        assert!(Said::decode(&[COUNTED, 5, 1, 0], A).is_ok());
    }

    #[test]
    fn the_bytes_of_an_element_never_change() {
        let stamp = |origin| Stamp { time: 0x0a0b, origin };
        let written = |origin| What::Written(Written { stamp: stamp(origin), value: b"v" });
        let chain = |origin| Dot { origin, sequence: 5 };
        let counted = Counted { chain: chain(A), at: 300, total: Wide::from(-2), ..Counted::default() };
        let deleted =
            Counted { chain: chain(B), on: Some(stamp(A)), floor_at: 7, floor: Wide::from(256), ..counted };
        let said = |key, own, what| Said { life: Life { key: Until(key), own: Until(own) }, what };
        for (said, golden) in [
            (said(0, 0, What::Member), ""),
            (said(300, 0, What::Member), "04 ac02"),
            (said(0, 0, written(A)), "01 0b0a000000000000 76"),
            (said(300, 1, written(B)), "1d ac02 01 0b0a000000000000 ac020900000000000000 76"),
            (said(0, 0, What::Counted(counted)), "02 05 ac02 01fe"),
            (
                said(300, 0, What::Counted(deleted)),
                "76 ac02 ac020900000000000000 05 0b0a000000000000 010807060504030201 ac02 01fe 07 020001",
            ),
        ] {
            let bytes = said.encode(A);
            assert_eq!(hex(&bytes), golden.replace(' ', ""), "{said:?}");
            assert_eq!(Said::decode(&bytes, A), Ok(said));
            for end in 1..bytes.len() {
                // Nothing that is cut short is taken for what it was; a value simply ends earlier.
                let _ = Said::decode(&bytes[..end], A);
            }
        }
    }
}
