//! Decoding of ziplists (before Redis 7) and zipmaps (before Redis 2.6). They are never written.
//!
//! A ziplist has its total size and the offset of its last element (four bytes each) and a count (two bytes,
//! 65,535 if unknown), all little-endian; then the elements and an end byte. An element begins with the
//! length of the previous one, for backward traversal.
//!
//! A zipmap has a count (254 if unknown), alternating fields and values, and an end byte. Unused bytes may
//! follow a value.

use super::BadValue;
use super::intset::sign_extend;
use super::listpack::Element;

const HEADER_BYTES: usize = 10;
const END: u8 = 0xff;
const COUNT_UNKNOWN: u16 = u16::MAX;
/// A length byte with this value is followed by the real length, in four bytes.
const LONG: u8 = 254;

const TRUNCATED: BadValue = BadValue::Malformed("a truncated ziplist");
const TRUNCATED_MAP: BadValue = BadValue::Malformed("a truncated zipmap");

/// The elements in `bytes`.
pub fn read(bytes: &[u8]) -> Result<Vec<Element<'_>>, BadValue> {
    let (header, rest) = bytes.split_first_chunk::<HEADER_BYTES>().ok_or(TRUNCATED)?;
    let [t0, t1, t2, t3, _, _, _, _, n0, n1] = *header;
    if u32::from_le_bytes([t0, t1, t2, t3]) as usize != bytes.len() {
        return Err(BadValue::Malformed("a ziplist whose size doesn't match its header"));
    }
    let Some((&END, mut rest)) = rest.split_last() else { return Err(TRUNCATED) };
    let mut elements = Vec::new();
    let mut previous_bytes = 0;
    while !rest.is_empty() {
        let before = rest.len();
        if take_previous_length(&mut rest)? != previous_bytes {
            return Err(BadValue::Malformed("a ziplist that can't be walked backwards"));
        }
        elements.push(take_element(&mut rest)?);
        previous_bytes = before - rest.len();
    }
    let count = u16::from_le_bytes([n0, n1]);
    if count != COUNT_UNKNOWN && usize::from(count) != elements.len() {
        return Err(BadValue::Malformed("a ziplist whose count doesn't match its header"));
    }
    Ok(elements)
}

fn take_previous_length(rest: &mut &[u8]) -> Result<usize, BadValue> {
    match take(rest, 1)?[0] {
        LONG => Ok(sign_extend(take(rest, 4)?) as u32 as usize),
        END => Err(BadValue::Malformed("a ziplist that ends twice")),
        short => Ok(usize::from(short)),
    }
}

fn take_element<'a>(rest: &mut &'a [u8]) -> Result<Element<'a>, BadValue> {
    let first = take(rest, 1)?[0];
    Ok(match first {
        0..=0x3f => Element::Bytes(take(rest, usize::from(first))?),
        0x40..=0x7f => {
            let low = take(rest, 1)?[0];
            Element::Bytes(take(rest, usize::from(first & 0x3f) << 8 | usize::from(low))?)
        }
        // The lower bits of this byte aren't used.
        0x80..=0xbf => {
            let length = take(rest, 4)?.iter().fold(0, |length, &byte| length << 8 | usize::from(byte));
            Element::Bytes(take(rest, length)?)
        }
        0xc0 => Element::Integer(sign_extend(take(rest, 2)?)),
        0xd0 => Element::Integer(sign_extend(take(rest, 4)?)),
        0xe0 => Element::Integer(sign_extend(take(rest, 8)?)),
        0xf0 => Element::Integer(sign_extend(take(rest, 3)?)),
        0xfe => Element::Integer(sign_extend(take(rest, 1)?)),
        0xf1..=0xfd => Element::Integer(i64::from(first & 0x0f) - 1),
        _ => return Err(BadValue::Malformed("a ziplist with an element in an encoding that doesn't exist")),
    })
}

fn take<'a>(rest: &mut &'a [u8], count: usize) -> Result<&'a [u8], BadValue> {
    super::string::take(rest, count).map_err(|_| TRUNCATED)
}

/// A field of a zipmap and its value.
type Pair<'a> = (&'a [u8], &'a [u8]);

/// The fields of a zipmap with their values.
pub fn read_map(bytes: &[u8]) -> Result<Vec<Pair<'_>>, BadValue> {
    let (&count, rest) = bytes.split_first().ok_or(TRUNCATED_MAP)?;
    let Some((&END, mut rest)) = rest.split_last() else { return Err(TRUNCATED_MAP) };
    let mut pairs = Vec::new();
    while !rest.is_empty() {
        let field_bytes = take_map_length(&mut rest)?;
        let field = take_of_map(&mut rest, field_bytes)?;
        let value_bytes = take_map_length(&mut rest)?;
        let unused = take_of_map(&mut rest, 1)?[0];
        let value = take_of_map(&mut rest, value_bytes)?;
        take_of_map(&mut rest, usize::from(unused))?;
        pairs.push((field, value));
    }
    if count < LONG && usize::from(count) != pairs.len() {
        return Err(BadValue::Malformed("a zipmap whose count doesn't match its header"));
    }
    Ok(pairs)
}

fn take_map_length(rest: &mut &[u8]) -> Result<usize, BadValue> {
    match take_of_map(rest, 1)?[0] {
        LONG => Ok(sign_extend(take_of_map(rest, 4)?) as u32 as usize),
        END => Err(BadValue::Malformed("a zipmap that ends twice")),
        short => Ok(usize::from(short)),
    }
}

fn take_of_map<'a>(rest: &mut &'a [u8], count: usize) -> Result<&'a [u8], BadValue> {
    super::string::take(rest, count).map_err(|_| TRUNCATED_MAP)
}
