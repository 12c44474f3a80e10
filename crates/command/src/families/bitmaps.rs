//! Bit operations on strings. Bit 0 is the most significant bit of the first byte.

use crate::Dialect;
use crate::args::{integer, is};
use crate::error::Error;
use crate::execute::Context;
use crate::families::strings::STRING_BYTES_MAX;
use crate::spec::{self, Flags as F, Group, KeyFlags as K, Scope, Spec};
use base::database::StringRef;
use base::database::{EventClass, Expiry};
use multiversion::multiversion;
use resp::number::parse_integer;

/// BITOP combines its sources in blocks of this size, which stay in the processor's nearest cache.
const BLOCK_BYTES: usize = 8 << 10;

const fn bitmap(id: u16, name: &'static str, arity: i32) -> Spec {
    Spec::new(id, name, arity, Group::Bitmap, Scope::Keys)
}

/// This family's entries in the command table.
pub(crate) const SPECS: &[Spec] = &[
    bitmap(48, "setbit", 4)
        .flags(&[F::WRITE, F::DENYOOM])
        .keys_at(spec::KEY_READ_AND_CHANGED)
        .docs("2.2.0", "O(1)", "Sets or clears one bit, and returns its old value.")
        .handler(setbit),
    bitmap(49, "getbit", 3)
        .flags(&[F::READONLY, F::FAST])
        .keys_at(spec::KEY_READ)
        .docs("2.2.0", "O(1)", "Returns one bit.")
        .handler(getbit),
    bitmap(50, "bitcount", -2)
        .flags(&[F::READONLY])
        .keys_at(spec::KEY_READ)
        .docs("2.6.0", "O(N) for N bytes", "Counts the bits that are set, in all or a part of a string.")
        .handler(bitcount),
    bitmap(51, "bitpos", -3)
        .flags(&[F::READONLY])
        .keys_at(spec::KEY_READ)
        .docs("2.8.7", "O(N) for N bytes", "Finds the first bit that is set, or clear.")
        .handler(bitpos),
    bitmap(736, "bitop", -4)
        .flags(&[F::WRITE, F::DENYOOM])
        .keys_at(&[spec::at(2, 0, 1, &[K::OW, K::UPDATE]), spec::at(3, -1, 1, &[K::RO, K::ACCESS])])
        .docs("2.6.0", "O(N) for N bytes", "Combines strings bit by bit into another key.")
        .handler(bitop),
];

/// Parses a bit offset, which must lie within the maximum string length.
fn offset(arg: &[u8]) -> Result<usize, Error> {
    parse_integer(arg)
        .and_then(|at| usize::try_from(at).ok())
        .filter(|at| at / 8 < STRING_BYTES_MAX)
        .ok_or(Error::BitOffset)
}

/// The bit at `at` and the byte that contains it. Both are zero past the end.
fn bit_at(value: StringRef<'_>, at: usize) -> (bool, u8) {
    let byte = value.byte(at / 8).unwrap_or(0);
    (byte & mask(at) != 0, byte)
}

const fn mask(at: usize) -> u8 {
    0x80 >> (at % 8)
}

fn setbit(c: &mut Context<'_>) -> Result<(), Error> {
    let key = c.args[1];
    let at = offset(c.args[2])?;
    let on = match parse_integer(c.args[3]) {
        Some(0) => false,
        Some(1) => true,
        _ => return Err(Error::BitValue),
    };
    let value = c.db.string(key)?.unwrap_or_default();
    let (before, byte) = bit_at(value, at);
    let is_changed = before != on || at / 8 >= value.len();
    let byte = if on { byte | mask(at) } else { byte & !mask(at) };
    c.meter.charge_growth((at / 8).saturating_sub(value.len()))?;
    c.db.set_bits(key, at / 8, &[byte], &[mask(at)])?;
    if is_changed {
        c.db.notify(EventClass::String, "setbit", key);
    }
    c.reply.integer(i64::from(before));
    Ok(())
}

fn getbit(c: &mut Context<'_>) -> Result<(), Error> {
    let at = offset(c.args[2])?;
    let (bit, _) = bit_at(c.db.string(c.args[1])?.unwrap_or_default(), at);
    c.reply.integer(i64::from(bit));
    Ok(())
}

/// The range argument of BITCOUNT and BITPOS.
struct BitRange {
    start: i64,
    end: i64,
    in_bits: bool,
}

impl BitRange {
    /// Parses `start`, then optionally `end` and the unit. The caller rejects extra arguments.
    fn parse(args: &[&[u8]]) -> Result<Self, Error> {
        let start = integer(args[0])?;
        let end = args.get(1).map_or(Ok(-1), |arg| integer(arg))?;
        let in_bits = match args.get(2) {
            Some(unit) if is(unit, "bit") => true,
            Some(unit) if !is(unit, "byte") => return Err(Error::Syntax),
            _ => false,
        };
        Ok(Self { start, end, in_bits })
    }

    /// True if both ends are negative and reversed, so the range is empty for any length. As in Redis, only
    /// BITCOUNT checks this; BITPOS clamps both ends first.
    fn is_reversed(&self) -> bool {
        self.start < 0 && self.end < 0 && self.start > self.end
    }

    /// The first and last bit of the range in `value`, or `None` if it is empty.
    fn bits(&self, value: StringRef<'_>) -> Option<(usize, usize)> {
        let length = (value.len() as i64) * if self.in_bits { 8 } else { 1 };
        let from_front = |at: i64| if at < 0 { at.saturating_add(length).max(0) } else { at };
        let (start, end) = (from_front(self.start), from_front(self.end).min(length - 1));
        if start > end {
            return None;
        }
        let (start, end) = (start as usize, end as usize);
        Some(if self.in_bits { (start, end) } else { (start * 8, end * 8 + 7) })
    }
}

fn bitcount(c: &mut Context<'_>) -> Result<(), Error> {
    let part = match &c.args[2..] {
        [] => BitRange { start: 0, end: -1, in_bits: false },
        args @ [_] if c.has(Dialect::Redis8) => BitRange::parse(args)?,
        args @ [_, _] | args @ [_, _, _] => BitRange::parse(args)?,
        _ => return Err(Error::Syntax),
    };
    let value = c.db.string(c.args[1])?.unwrap_or_default();
    let bits = if part.is_reversed() { None } else { part.bits(value) };
    let count = bits.map_or(0, |(first, last)| count_ones(value, first, last));
    c.reply.count(count);
    Ok(())
}

/// Counts the set bits from `first` to `last`, both included and inside `value`.
fn count_ones(value: StringRef<'_>, first: usize, last: usize) -> u64 {
    let all = value.pieces(first / 8..last / 8 + 1).map(ones_in).sum::<u64>();
    let before = bit_at(value, first).1 & !(0xff >> (first % 8));
    let after = bit_at(value, last).1 & (0x7f >> (last % 8));
    all - u64::from(before.count_ones()) - u64::from(after.count_ones())
}

/// Counts the set bits of a slice.
#[multiversion(targets = "simd")]
fn ones_in(bytes: &[u8]) -> u64 {
    let (words, rest) = bytes.as_chunks::<8>();
    let mut count = 0;
    for word in words {
        count += u64::from(u64::from_ne_bytes(*word).count_ones());
    }
    count + rest.iter().map(|byte| u64::from(byte.count_ones())).sum::<u64>()
}

fn bitpos(c: &mut Context<'_>) -> Result<(), Error> {
    let on = match integer(c.args[2])? {
        0 => false,
        1 => true,
        _ => return Err(Error::BitArgument),
    };
    let args = &c.args[3..];
    let part = match args {
        [] => BitRange { start: 0, end: -1, in_bits: false },
        [_] | [_, _] | [_, _, _] => BitRange::parse(args)?,
        _ => return Err(Error::Syntax),
    };
    let reply = match c.db.string(c.args[1])? {
        // A missing key counts as an infinite run of zeros.
        None => {
            if on {
                -1
            } else {
                0
            }
        }
        Some(value) => match part.bits(value) {
            None => -1,
            Some((first, last)) => match find_bit(value, first, last, on) {
                Some(at) => at as i64,
                // The bits past the string's end count as zeros, unless the request gave an end.
                None if !on && args.len() < 2 => value.len() as i64 * 8,
                None => -1,
            },
        },
    };
    c.reply.integer(reply);
    Ok(())
}

/// Finds the first bit equal to `on` in `first..=last`, which must be inside `value`.
fn find_bit(value: StringRef<'_>, first: usize, last: usize, on: bool) -> Option<usize> {
    let skip = if on { 0x00 } else { 0xff };
    let mut at = first;
    while at <= last {
        let (bit, byte) = bit_at(value, at);
        if at.is_multiple_of(8) && byte == skip {
            for piece in value.pieces(at / 8..last / 8 + 1) {
                let skipped = leading_run(piece, skip);
                at += 8 * skipped;
                if skipped < piece.len() {
                    break;
                }
            }
            continue;
        }
        if bit == on {
            return Some(at);
        }
        at += 1;
    }
    None
}

/// The number of bytes at the start of `bytes` that equal `byte`.
#[multiversion(targets = "simd")]
fn leading_run(bytes: &[u8], byte: u8) -> usize {
    let mut length = 0;
    // A block is compared without a branch, so that the compiler can use vector instructions.
    for block in bytes.as_chunks::<256>().0 {
        let mut differences = 0;
        for other in block {
            differences |= other ^ byte;
        }
        if differences != 0 {
            break;
        }
        length += block.len();
    }
    length += 8 * bytes[length..].as_chunks().0.iter().take_while(|word| **word == [byte; 8]).count();
    length + bytes[length..].iter().take_while(|other| **other == byte).count()
}

/// The operation of BITOP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BitOp {
    And,
    Or,
    Xor,
    Not,
    /// The bits that are set in the first source and in no other source.
    Diff,
    /// The bits that are set in some other source, but not in the first source.
    Diff1,
    /// The bits that are set in the first source and in some other source.
    AndOr,
    /// The bits that are set in exactly one source.
    One,
}

impl BitOp {
    fn parse(arg: &[u8]) -> Result<Self, Error> {
        let all = [
            ("and", Self::And),
            ("or", Self::Or),
            ("xor", Self::Xor),
            ("not", Self::Not),
            ("diff", Self::Diff),
            ("diff1", Self::Diff1),
            ("andor", Self::AndOr),
            ("one", Self::One),
        ];
        all.iter().find(|(name, _)| is(arg, name)).map(|(_, found)| *found).ok_or(Error::Syntax)
    }

    fn check(self, sources: usize) -> Result<(), Error> {
        let name = match self {
            Self::Not if sources != 1 => {
                return Err(Error::Other("ERR BITOP NOT must be called with a single source key."));
            }
            Self::Diff if sources < 2 => "DIFF",
            Self::Diff1 if sources < 2 => "DIFF1",
            Self::AndOr if sources < 2 => "ANDOR",
            _ => return Ok(()),
        };
        Err(Error::Formatted(
            format!("ERR BITOP {name} must be called with at least two source keys.").into(),
        ))
    }

    /// Combines the first `length` bytes of the sources. Shorter sources are padded with zeros.
    fn combine(self, sources: &[StringRef<'_>], length: usize) -> Vec<u8> {
        let mut result = Vec::with_capacity(length);
        for start in (0..length).step_by(BLOCK_BYTES) {
            let end = length.min(start + BLOCK_BYTES);
            sources[0].pieces(start..end).for_each(|piece| result.extend_from_slice(piece));
            result.resize(end, 0);
            self.combine_block(&mut result[start..], &sources[1..], start);
        }
        result
    }

    /// Combines `block`, which holds the first source's bytes from `start` on, with the other sources.
    fn combine_block(self, block: &mut [u8], others: &[StringRef<'_>], start: usize) {
        match self {
            Self::And => fold(block, others, start, |all, byte| all & byte),
            Self::Or => fold(block, others, start, |all, byte| all | byte),
            Self::Xor => fold(block, others, start, |all, byte| all ^ byte),
            Self::Not => block.iter_mut().for_each(|byte| *byte = !*byte),
            Self::Diff => fold(block, others, start, |all, byte| all & !byte),
            Self::Diff1 | Self::AndOr => {
                let mut any = vec![0; block.len()];
                Self::Or.combine_block(&mut any, others, start);
                let flip = if self == Self::Diff1 { 0xff } else { 0 };
                block.iter_mut().zip(any).for_each(|(first, any)| *first = (*first ^ flip) & any);
            }
            Self::One => {
                // The low byte has the bits that occur at all, and the high byte the bits that occur again.
                let mut seen: Vec<u16> = block.iter().map(|first| u16::from(*first)).collect();
                fold(&mut seen, others, start, |seen, byte| {
                    seen | u16::from(byte) | (seen & u16::from(byte)) << 8
                });
                block.iter_mut().zip(seen).for_each(|(byte, seen)| *byte = (seen & !(seen >> 8)) as u8);
            }
        }
    }
}

/// Folds each source's bytes from `start` on into `states`, which has one state for each offset. Bytes past a
/// source's end are zero.
fn fold<T: Copy>(states: &mut [T], sources: &[StringRef<'_>], start: usize, step: impl Fn(T, u8) -> T) {
    for source in sources {
        let mut done = 0;
        for piece in source.pieces(start..start + states.len()) {
            states[done..].iter_mut().zip(piece).for_each(|(state, byte)| *state = step(*state, *byte));
            done += piece.len();
        }
        states[done..].iter_mut().for_each(|state| *state = step(*state, 0));
    }
}

fn bitop(c: &mut Context<'_>) -> Result<(), Error> {
    let (target, keys) = (c.args[2], &c.args[3..]);
    let op = BitOp::parse(c.args[1])?;
    op.check(keys.len())?;
    let sources = keys.iter().map(|key| c.db.string(key).map(Option::unwrap_or_default));
    let sources = sources.collect::<Result<Vec<_>, _>>()?;
    let length = sources.iter().map(|source| source.len()).max().unwrap_or(0);
    c.meter.charge_copy(length)?;
    c.meter.charge_growth(length)?;
    let result = op.combine(&sources, length);
    if length > 0 {
        let before = c.overwritten_kind(target);
        c.db.put_string(target, &result, Expiry::Clear);
        c.notify_overwrite(target, before);
        c.db.notify(EventClass::String, "set", target);
    } else if c.db.remove(target) {
        c.db.notify(EventClass::Generic, "del", target);
    }
    c.reply.count(length as u64);
    Ok(())
}

#[cfg(test)]
mod tests;
