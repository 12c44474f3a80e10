//! Partial results: Lua values that pass from one function to another, as a tag and MessagePack.

use bytes::Bytes;
use resp::{Frame, Protocol, Writer};

/// The first byte of a partial result. No RESP reply starts with it.
pub const PARTIAL_TAG: u8 = 0;

/// The deepest nesting that is decoded, which is deeper than any partial result that a function can return.
const DEPTH_MAX: usize = 32;

/// Whether a partial result is nil.
pub fn is_nil(partial: &[u8]) -> bool {
    partial == [PARTIAL_TAG, 0xc0]
}

/// If a partial result is the table of `redis.error_reply`, turns it into that error reply. Any other partial
/// result is returned unchanged.
pub fn raise_error(partial: Bytes) -> Bytes {
    let mut reply = Vec::new();
    // The MessagePack prefix of a map with the single key `err`.
    let text = partial.strip_prefix(&[PARTIAL_TAG, 0x81, 0xa3, b'e', b'r', b'r']).and_then(|mut rest| {
        write_value(&mut rest, &mut Writer::new(&mut reply, Protocol::Resp3), 0)?;
        Some(Frame::parse(&reply).ok()??.0.as_bytes()?.to_vec())
    });
    let Some(text) = text else { return partial };
    reply.clear();
    Writer::new(&mut reply, Protocol::Resp3).error(String::from_utf8_lossy(&text));
    reply.into()
}

/// Writes a partial result as a reply, without the losses of Redis's conversion: a table with other keys than
/// 1 to n is a map, and a fraction is a double. `None` if the partial result is malformed.
pub fn write_reply(partial: &[u8], to: &mut Writer<'_>) -> Option<()> {
    write_value(&mut partial.strip_prefix(&[PARTIAL_TAG])?, to, 0)
}

fn write_value(rest: &mut &[u8], to: &mut Writer<'_>, depth: usize) -> Option<()> {
    let tag = *rest.split_off_first().filter(|_| depth < DEPTH_MAX)?;
    let mut number = |bytes: usize| {
        rest.split_off(..bytes).map(|bytes| bytes.iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte)))
    };
    let length = match tag {
        0x80..=0x9f => u64::from(tag & 0xf),
        0xa0..=0xbf => u64::from(tag & 0x1f),
        0xd9 => number(1)?,
        0xda | 0xdc | 0xde => number(2)?,
        0xdb | 0xdd | 0xdf => number(4)?,
        _ => 0,
    } as usize;
    match tag {
        0x00..=0x7f | 0xe0..=0xff => to.integer(tag.cast_signed().into()),
        0xc0 => to.null(),
        0xc2 | 0xc3 => to.bool(tag == 0xc3),
        0xca => to.double(f32::from_bits(number(4)? as u32).into()),
        0xcb => to.double(f64::from_bits(number(8)?)),
        0xcc..=0xcf => to.count(number(1 << (tag - 0xcc))?),
        0xd0..=0xd3 => {
            let unused_bits = 64 - (8 << (tag - 0xd0));
            to.integer((number(1 << (tag - 0xd0))? << unused_bits).cast_signed() >> unused_bits);
        }
        0xa0..=0xbf | 0xd9..=0xdb => to.bulk(rest.split_off(..length)?),
        0x90..=0x9f | 0xdc | 0xdd => {
            to.array(length);
            (0..length).try_for_each(|_| write_value(rest, to, depth + 1))?;
        }
        0x80..=0x8f | 0xde | 0xdf => {
            to.map(length);
            (0..2 * length).try_for_each(|_| write_value(rest, to, depth + 1))?;
        }
        _ => return None,
    }
    Some(())
}
