//! The listpack encoding, used since Redis 5: total size (four bytes), count (two bytes, 65,535 if unknown),
//! both little-endian; the elements; and an end byte. An element is an integer or a string, followed by its
//! own length for backward traversal.

use super::BadValue;
use super::intset::sign_extend;
use super::string::integer;
use resp::number::IntegerText;
use std::borrow::Cow;

const HEADER_BYTES: usize = 6;
const END: u8 = 0xff;
const COUNT_UNKNOWN: u16 = u16::MAX;
/// A new writer has room for a typical small collection.
const INITIAL_BYTES: usize = 1024;

/// A decoded element.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Element<'a> {
    /// A string.
    Bytes(&'a [u8]),
    /// An integer, which stands for its decimal string.
    Integer(i64),
}

impl<'a> Element<'a> {
    /// The element as a string, which is borrowed unless the element is an integer.
    #[inline]
    pub fn text(self) -> Cow<'a, [u8]> {
        match self {
            Element::Bytes(bytes) => Cow::Borrowed(bytes),
            Element::Integer(integer) => Cow::Owned(IntegerText::new(integer).as_bytes().to_vec()),
        }
    }

    /// The element as an owned string.
    pub fn to_bytes(self) -> Vec<u8> {
        self.text().into_owned()
    }

    /// The element as an integer, if it is an integer or a string in canonical decimal form.
    pub fn integer(self) -> Option<i64> {
        match self {
            Element::Bytes(bytes) => integer(bytes),
            Element::Integer(integer) => Some(integer),
        }
    }
}

const TRUNCATED: BadValue = BadValue::Malformed("a truncated listpack");

/// The elements in `bytes`.
pub fn read(bytes: &[u8]) -> Result<Vec<Element<'_>>, BadValue> {
    // The header's count is untrusted, but an element takes at least two bytes.
    let count =
        bytes.first_chunk().map_or(0, |&[.., n0, n1]: &[u8; HEADER_BYTES]| u16::from_le_bytes([n0, n1]));
    let mut elements = Vec::with_capacity(usize::from(count).min(bytes.len() / 2));
    walk(bytes, |element| elements.push(element))?;
    Ok(elements)
}

/// Calls `visit` with each element in `bytes`. An error may follow some calls.
pub fn walk<'a>(bytes: &'a [u8], mut visit: impl FnMut(Element<'a>)) -> Result<(), BadValue> {
    let (header, rest) = bytes.split_first_chunk::<HEADER_BYTES>().ok_or(TRUNCATED)?;
    let [t0, t1, t2, t3, n0, n1] = *header;
    if u32::from_le_bytes([t0, t1, t2, t3]) as usize != bytes.len() {
        return Err(BadValue::Malformed("a listpack whose size doesn't match its header"));
    }
    let Some((&END, mut rest)) = rest.split_last() else { return Err(TRUNCATED) };
    let mut found = 0;
    while !rest.is_empty() {
        visit(take_element(&mut rest)?);
        found += 1;
    }
    let count = u16::from_le_bytes([n0, n1]);
    if count != COUNT_UNKNOWN && usize::from(count) != found {
        return Err(BadValue::Malformed("a listpack whose count doesn't match its header"));
    }
    Ok(())
}

#[inline(always)]
fn take_element<'a>(rest: &mut &'a [u8]) -> Result<Element<'a>, BadValue> {
    let before = *rest;
    let first = *rest.first().ok_or(TRUNCATED)?;
    let element = match first {
        0..=0x7f => {
            take(rest, 1)?;
            Element::Integer(i64::from(first))
        }
        0x80..=0xbf => {
            take(rest, 1)?;
            Element::Bytes(take(rest, usize::from(first & 0x3f))?)
        }
        0xc0..=0xdf => {
            let low = take(rest, 2)?[1];
            let thirteen_bits = i64::from(first & 0x1f) << 8 | i64::from(low);
            Element::Integer(if thirteen_bits < 1 << 12 { thirteen_bits } else { thirteen_bits - (1 << 13) })
        }
        0xe0..=0xef => {
            let low = take(rest, 2)?[1];
            Element::Bytes(take(rest, usize::from(first & 0x0f) << 8 | usize::from(low))?)
        }
        0xf0 => {
            let length = sign_extend(&take(rest, 5)?[1..]) as u32;
            Element::Bytes(take(rest, length as usize)?)
        }
        0xf1 => Element::Integer(sign_extend(&take(rest, 3)?[1..])),
        0xf2 => Element::Integer(sign_extend(&take(rest, 4)?[1..])),
        0xf3 => Element::Integer(sign_extend(&take(rest, 5)?[1..])),
        0xf4 => Element::Integer(sign_extend(&take(rest, 9)?[1..])),
        _ => return Err(BadValue::Malformed("a listpack with an element in an encoding that doesn't exist")),
    };
    let is_walkable = match before.len() - rest.len() {
        short @ 0..=127 => take(rest, 1)?[0] == short as u8,
        long => {
            let (backwards, length) = backward_length(long);
            take(rest, length)? == &backwards[..length]
        }
    };
    if !is_walkable {
        return Err(BadValue::Malformed("a listpack that can't be walked backwards"));
    }
    Ok(element)
}

#[inline]
fn take<'a>(rest: &mut &'a [u8], count: usize) -> Result<&'a [u8], BadValue> {
    rest.split_off(..count).ok_or(TRUNCATED)
}

/// Encodes the trailing length of an element, and returns the number of bytes used. Seven bits per byte, most
/// significant first; all bytes but the first have the high bit set.
fn backward_length(length: usize) -> ([u8; 5], usize) {
    let count = match length {
        0..=127 => 1,
        128..=16_383 => 2,
        16_384..=2_097_151 => 3,
        2_097_152..=268_435_455 => 4,
        _ => 5,
    };
    let mut bytes = [0; 5];
    for (index, byte) in bytes[..count].iter_mut().enumerate() {
        let mark = if index == 0 { 0 } else { 0x80 };
        *byte = (length >> (7 * (count - 1 - index))) as u8 & 0x7f | mark;
    }
    (bytes, count)
}

/// Encodes a listpack.
#[derive(Debug)]
pub struct Writer {
    bytes: Vec<u8>,
    count: usize,
}

impl Writer {
    /// An empty listpack.
    pub fn new() -> Self {
        let mut bytes = Vec::with_capacity(INITIAL_BYTES);
        bytes.extend_from_slice(&[0; HEADER_BYTES]);
        Self { bytes, count: 0 }
    }

    /// Whether nothing was added.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// The size so far.
    pub fn len_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Adds an element, as an integer if it is a canonical decimal.
    pub fn push(&mut self, element: &[u8]) {
        if let Some(integer) = integer(element) {
            return self.push_integer(integer);
        }
        let before = self.bytes.len();
        let length = element.len();
        match length {
            0..=63 => self.bytes.push(0x80 | length as u8),
            64..=4095 => self.bytes.extend_from_slice(&[0xe0 | (length >> 8) as u8, length as u8]),
            _ => {
                self.bytes.push(0xf0);
                // Strings are bounded far below 4 GiB.
                self.bytes.extend_from_slice(&(length as u32).to_le_bytes());
            }
        }
        self.bytes.extend_from_slice(element);
        self.end_element(before);
    }

    /// Adds an integer.
    pub fn push_integer(&mut self, integer: i64) {
        let before = self.bytes.len();
        let bytes = integer.to_le_bytes();
        match integer {
            0..=127 => self.bytes.push(integer as u8),
            -4096..=4095 => {
                self.bytes.extend_from_slice(&[0xc0 | (integer >> 8) as u8 & 0x1f, integer as u8])
            }
            -0x8000..=0x7fff => self.tagged(0xf1, &bytes[..2]),
            -0x80_0000..=0x7f_ffff => self.tagged(0xf2, &bytes[..3]),
            -0x8000_0000..=0x7fff_ffff => self.tagged(0xf3, &bytes[..4]),
            _ => self.tagged(0xf4, &bytes),
        }
        self.end_element(before);
    }

    fn tagged(&mut self, tag: u8, bytes: &[u8]) {
        self.bytes.push(tag);
        self.bytes.extend_from_slice(bytes);
    }

    #[inline]
    fn end_element(&mut self, before: usize) {
        match self.bytes.len() - before {
            short @ 0..=127 => self.bytes.push(short as u8),
            long => {
                let (bytes, count) = backward_length(long);
                self.bytes.extend_from_slice(&bytes[..count]);
            }
        }
        self.count += 1;
    }

    /// The listpack.
    pub fn finish(mut self) -> Vec<u8> {
        self.bytes.push(END);
        // Callers keep listpacks small, except for a single long element.
        let total = (self.bytes.len() as u32).to_le_bytes();
        let count = u16::try_from(self.count).unwrap_or(COUNT_UNKNOWN).to_le_bytes();
        self.bytes[..4].copy_from_slice(&total);
        self.bytes[4..6].copy_from_slice(&count);
        self.bytes
    }
}
