//! The packed form of a part's elements, which exists only in memory. Unpacking restores each payload byte
//! for byte, so deltas, ranges and snapshots don't depend on this form.
//!
//! The elements of a collection have few distinct origins and generations, so each element refers to its pair
//! in a `Dictionary`. A packed element has these fields:
//!
//! | bytes | content |
//! |---|---|
//! | varint | twice the index in the dictionary, plus one if more elements follow |
//! | varint | the dot's sequence |
//! | 0 or 1 | the length of the next field, if more elements follow |
//! | … | the payload. A label lacks its generation, and a stamp after a label is a varint relative to it |

use crate::element::{Element, Elements, is_register, label_offset};
use crate::generation::Generation;
use crate::inline_bytes::InlineBytes;
use alloc::vec::Vec;
use base::compact::{put_varint, split_varint};
use base::{Dot, NodeId, Origin};
use smallvec::SmallVec;

/// A packed element is at most this much longer than its payload.
pub(crate) const OVERHEAD_BYTES_MAX: usize = 16;

const WELL_FORMED: &str = "only valid elements are packed";

/// The pairs of origin and generation that packed elements refer to. The indexes depend on history, so
/// nothing that replicas compare may depend on them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Dictionary(SmallVec<Pair, 1>);

/// An origin and a generation. The origin's fields stand apart so that `uses` fills their padding.
#[derive(Clone, Copy, Debug)]
struct Pair {
    node: NodeId,
    incarnation: u64,
    generation: Generation,
    /// The number of elements that refer to the pair. An unused pair may be replaced.
    uses: u32,
}

impl Dictionary {
    /// Appends the packed form of a part's elements, which must be shorter than 256 bytes.
    pub(crate) fn pack(&mut self, elements: &[Element], to: &mut Vec<u8>) {
        for (number, Element { dot, payload }) in elements.iter().enumerate() {
            let (front, generation, back) = match label_offset(payload).map(|at| payload.split_at(at)) {
                Some((front, label)) => {
                    let (generation, back) = label.split_first_chunk().expect(WELL_FORMED);
                    (front, Generation(u64::from_le_bytes(*generation)), back)
                }
                None => (&[][..], Generation::UNLABELLED, &payload[..]),
            };
            let has_next = number + 1 < elements.len();
            put_varint(to, (self.acquire(dot.origin, generation) as u64) << 1 | u64::from(has_next));
            put_varint(to, dot.sequence);
            to.extend(has_next.then_some(0));
            let start = to.len();
            to.extend_from_slice(front);
            if is_register(front) {
                let (written, label_time, rest) = split_written(back, generation);
                let (time, value) = rest.split_first_chunk().expect(WELL_FORMED);
                to.extend_from_slice(written);
                put_varint(to, u64::from_le_bytes(*time).wrapping_sub(label_time));
                to.extend_from_slice(value);
            } else {
                to.extend_from_slice(back);
            }
            if has_next {
                to[start - 1] = u8::try_from(to.len() - start).expect("packed parts are short");
            }
        }
    }

    /// The inverse of `Dictionary::pack`.
    #[inline]
    pub(crate) fn unpack(&self, packed: &[u8]) -> Elements {
        let mut elements = Elements::new();
        for (index, sequence, bytes) in fields_of(packed) {
            let Pair { node, incarnation, generation, .. } = self.0[index];
            let dot = Dot { origin: Origin { node, incarnation }, sequence };
            let payload = match label_offset(bytes).map(|at| bytes.split_at(at)) {
                None => bytes.into(),
                Some((front, back)) if is_register(front) => {
                    let (written, label_time, rest) = split_written(back, generation);
                    let (lead, value) = split_varint(rest).expect(WELL_FORMED);
                    let time = label_time.wrapping_add(lead).to_le_bytes();
                    InlineBytes::join([front, &generation.0.to_le_bytes(), written, &time, value])
                }
                Some((front, back)) => InlineBytes::join([front, &generation.0.to_le_bytes(), back]),
            };
            elements.push(Element { dot, payload });
        }
        elements
    }

    /// Ends the references of packed elements that are about to be discarded.
    #[inline]
    pub(crate) fn release(&mut self, packed: &[u8]) {
        fields_of(packed).for_each(|(index, ..)| self.0[index].uses -= 1);
    }

    /// Adds a reference to a pair, and returns the pair's index.
    #[inline]
    fn acquire(&mut self, Origin { node, incarnation }: Origin, generation: Generation) -> usize {
        let is_same = |it: &Pair| (it.incarnation, it.node, it.generation) == (incarnation, node, generation);
        // A pair whose count is at its limit gets a duplicate.
        if let Some(index) = self.0.iter().rposition(|it| is_same(it) && it.uses < u32::MAX) {
            self.0[index].uses += 1;
            return index;
        }
        let pair = Pair { node, incarnation, generation, uses: 1 };
        if let Some(index) = self.0.iter().position(|it| it.uses == 0) {
            self.0[index] = pair;
            return index;
        }
        self.0.push(pair);
        self.0.len() - 1
    }

    /// The number of pairs, used or not.
    #[cfg(test)]
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }
}

/// The typical size of a packed element. Unlike the exact size, it doesn't depend on the dictionary.
#[inline]
pub(crate) fn estimate_bytes(element: &Element) -> usize {
    let payload = &element.payload[..];
    let saved = label_offset(payload).map_or(0, |_| if is_register(payload) { 14 } else { 8 });
    5 + payload.len() - saved
}

/// Each packed element's index in the dictionary, sequence and packed payload.
#[inline]
fn fields_of(mut packed: &[u8]) -> impl Iterator<Item = (usize, u64, &[u8])> {
    core::iter::from_fn(move || {
        let (reference, rest) = split_varint(packed)?;
        let (sequence, rest) = split_varint(rest).expect(WELL_FORMED);
        let (payload, next) =
            if reference & 1 == 1 { rest[1..].split_at(usize::from(rest[0])) } else { (rest, &[][..]) };
        packed = next;
        Some(((reference >> 1) as usize, sequence, payload))
    })
}

/// Splits the bytes that follow a label's generation. Returns the encoded write time, that time as a value of
/// the hybrid logical clock, and the rest.
#[inline]
fn split_written(bytes: &[u8], generation: Generation) -> (&[u8], u64, &[u8]) {
    let (age_ms, rest) = split_varint(bytes).expect(WELL_FORMED);
    (&bytes[..bytes.len() - rest.len()], generation.born_ms().wrapping_add(age_ms) << 16, rest)
}
