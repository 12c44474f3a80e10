//! Compact encoding for large numbers of mostly small values: LEB128 varints, and slices that are read in
//! place. Everything else uses [`codec`](mod@crate::codec).

use crate::codec::DecodeError;
use alloc::vec::Vec;

/// Appends a varint: seven bits per byte, least significant first, with the high bit set if more follow.
#[inline]
pub fn put_varint(to: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        to.push(value as u8 | 0x80);
        value >>= 7;
    }
    to.push(value as u8);
}

/// Appends a length and that many bytes.
#[inline]
pub fn put_slice(to: &mut Vec<u8>, value: &[u8]) {
    put_varint(to, value.len() as u64);
    to.extend_from_slice(value);
}

/// Reads one byte.
#[inline]
pub fn byte(rest: &mut &[u8]) -> Result<u8, DecodeError> {
    let (first, tail) = rest.split_first().ok_or(DecodeError::Short)?;
    *rest = tail;
    Ok(*first)
}

/// Reads a varint.
#[inline]
pub fn varint(rest: &mut &[u8]) -> Result<u64, DecodeError> {
    let mut value = 0u64;
    for shift in (0..64).step_by(7) {
        let next = byte(rest)?;
        let bits = u64::from(next & 0x7f);
        if shift == 63 && bits > 1 {
            break;
        }
        value |= bits << shift;
        if next < 0x80 {
            return Ok(value);
        }
    }
    Err(DecodeError::Invalid("a number"))
}

/// The varint at the front of `bytes`, and the bytes after it. In a tight loop this function is faster than
/// [`varint`], because short numbers are decoded in registers.
#[inline(always)]
pub fn split_varint(bytes: &[u8]) -> Option<(u64, &[u8])> {
    #[cold]
    fn split_long(mut bytes: &[u8]) -> Option<(u64, &[u8])> {
        Some((varint(&mut bytes).ok()?, bytes))
    }
    match *bytes {
        [] => None,
        [low @ ..0x80, ref rest @ ..] => Some((low.into(), rest)),
        [low, high @ ..0x80, ref rest @ ..] => Some((u64::from(low & 0x7f) | u64::from(high) << 7, rest)),
        _ => split_long(bytes),
    }
}

/// Reads exactly `count` bytes.
#[inline]
pub fn take<'a>(rest: &mut &'a [u8], count: usize) -> Result<&'a [u8], DecodeError> {
    let (taken, tail) = rest.split_at_checked(count).ok_or(DecodeError::Short)?;
    *rest = tail;
    Ok(taken)
}

/// Reads a length and that many bytes.
#[inline]
pub fn slice<'a>(rest: &mut &'a [u8]) -> Result<&'a [u8], DecodeError> {
    let length = usize::try_from(varint(rest)?).map_err(|_| DecodeError::Short)?;
    take(rest, length)
}

/// The slice at the front of `bytes`, and the bytes after it. See [`split_varint`].
#[inline(always)]
pub fn split_slice(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = split_varint(bytes)?;
    rest.split_at_checked(usize::try_from(length).ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn varints_use_minimal_length() {
        for (value, length) in
            [(0, 1), (127, 1), (128, 2), (300, 2), (u64::from(u32::MAX), 5), (u64::MAX, 10)]
        {
            let mut bytes = Vec::new();
            put_varint(&mut bytes, value);
            assert_eq!(bytes.len(), length);
            assert_eq!(varint(&mut &bytes[..]), Ok(value));
            assert_eq!(split_varint(&bytes[..length - 1]), None);
            bytes.push(7);
            assert_eq!(split_varint(&bytes), Some((value, &[7][..])));
        }
        let too_big = [0xff; 9].into_iter().chain([2]).collect::<Vec<u8>>();
        assert!(varint(&mut &too_big[..]).is_err() && varint(&mut &[0x80; 11][..]).is_err());
    }

    #[test]
    fn nothing_is_read_beyond_the_end() {
        let mut bytes = Vec::new();
        put_slice(&mut bytes, b"ab");
        assert_eq!(slice(&mut &bytes[..]), Ok(&b"ab"[..]));
        assert_eq!(slice(&mut &bytes[..2]), Err(DecodeError::Short));
        assert_eq!(varint(&mut &[0x80][..]), Err(DecodeError::Short));
        assert_eq!(
            slice(&mut &[255, 255, 255, 255, 255, 255, 255, 255, 255, 1][..]),
            Err(DecodeError::Short)
        );
    }
}
