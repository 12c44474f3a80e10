//! BITFIELD: integers of any width at any bit offset of a string.

use crate::args::{integer, is};
use crate::error::Error;
use crate::execute::Context;
use crate::families::strings::STRING_BYTES_MAX;
use crate::spec::{self, Flags as F, Group, KeyFlags as K, Scope, Spec};
use base::database::EventClass;
use base::database::StringRef;
use resp::number::parse_integer;

/// This family's entries in the command table.
pub(crate) const SPECS: &[Spec] = &[
    Spec::new(737, "bitfield", -2, Group::Bitmap, Scope::Keys)
        .flags(&[F::WRITE, F::DENYOOM])
        .keys_at(&[spec::at(1, 0, 1, &[K::RW, K::ACCESS, K::UPDATE, K::VARIABLE_FLAGS])])
        .docs("3.2.0", "O(1) for each integer", "Reads and changes integers inside a string.")
        .handler(|c| bitfield(c, false)),
    Spec::new(738, "bitfield_ro", -2, Group::Bitmap, Scope::Keys)
        .flags(&[F::READONLY, F::FAST])
        .keys_at(spec::KEY_READ)
        .docs("6.0.0", "O(1) for each integer", "Reads integers inside a string.")
        .handler(|c| bitfield(c, true)),
];

/// True if a BITFIELD request has only GET and OVERFLOW operations. A malformed request is not read-only.
pub(crate) fn is_read_only(args: &[&[u8]]) -> bool {
    let mut rest = args.get(2..).unwrap_or_default();
    loop {
        rest = match rest {
            [] => return true,
            [arg, _, _, rest @ ..] if is(arg, "get") => rest,
            [arg, _, rest @ ..] if is(arg, "overflow") => rest,
            _ => return false,
        };
    }
}

const BAD_TYPE: Error = Error::Other(
    "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.",
);

/// The type of an integer: `i1` to `i64`, `u1` to `u63`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct IntType {
    signed: bool,
    bits: u32,
}

impl IntType {
    fn parse(arg: &[u8]) -> Result<Self, Error> {
        let (signed, bits) = match arg {
            [b'i', bits @ ..] => (true, bits),
            [b'u', bits @ ..] => (false, bits),
            _ => return Err(BAD_TYPE),
        };
        let bits = parse_integer(bits).and_then(|bits| u32::try_from(bits).ok()).ok_or(BAD_TYPE)?;
        if bits == 0 || bits > if signed { 64 } else { 63 } {
            return Err(BAD_TYPE);
        }
        Ok(Self { signed, bits })
    }

    /// The minimum and maximum value.
    fn range(self) -> (i128, i128) {
        match self.signed {
            true => (-(1 << (self.bits - 1)), (1 << (self.bits - 1)) - 1),
            false => (0, (1 << self.bits) - 1),
        }
    }

    /// Wraps `value` to this type by keeping its low bits.
    fn wrap(self, value: i128) -> i64 {
        let unused = 128 - self.bits;
        let high = value << unused;
        (if self.signed { high >> unused } else { (high.cast_unsigned() >> unused).cast_signed() }) as i64
    }
}

/// The OVERFLOW policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

impl Overflow {
    fn parse(arg: &[u8]) -> Result<Self, Error> {
        if is(arg, "wrap") {
            Ok(Self::Wrap)
        } else if is(arg, "sat") {
            Ok(Self::Saturate)
        } else if is(arg, "fail") {
            Ok(Self::Fail)
        } else {
            Err(Error::Other("ERR Invalid OVERFLOW type specified"))
        }
    }

    /// Applies the policy to `value`. Returns `None` if the operation fails.
    fn fit(self, value: i128, width: IntType) -> Option<i64> {
        let (least, greatest) = width.range();
        match self {
            _ if (least..=greatest).contains(&value) => Some(value as i64),
            Self::Wrap => Some(width.wrap(value)),
            Self::Saturate => Some(value.clamp(least, greatest) as i64),
            Self::Fail => None,
        }
    }
}

/// The kind of a BITFIELD operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Action {
    Get,
    Set(i64),
    Increment(i64),
}

/// One operation of a BITFIELD request.
struct FieldOp {
    action: Action,
    overflow: Overflow,
    width: IntType,
    /// The bit offset.
    at: usize,
}

impl FieldOp {
    /// Given the old value, returns the reply and the value to write, if any.
    fn outcome(&self, before: i64) -> (Option<i64>, Option<i64>) {
        match self.action {
            Action::Get => (Some(before), None),
            Action::Set(number) => {
                // For an unsigned type, a negative number counts as a very large one.
                let number =
                    if self.width.signed { i128::from(number) } else { i128::from(number.cast_unsigned()) };
                let after = self.overflow.fit(number, self.width);
                (after.map(|_| before), after)
            }
            Action::Increment(by) => {
                let after = self.overflow.fit(i128::from(before) + i128::from(by), self.width);
                (after, after)
            }
        }
    }

    /// The byte range that contains the field.
    fn bytes(&self) -> std::ops::Range<usize> {
        self.at / 8..(self.at + self.width.bits as usize).div_ceil(8)
    }
}

/// Parses a bit offset: a plain number, or `#n` for `n` times the field's width.
fn offset(arg: &[u8], width: IntType) -> Result<usize, Error> {
    let (number, factor) = match arg {
        [b'#', number @ ..] => (number, i64::from(width.bits)),
        number => (number, 1),
    };
    parse_integer(number)
        .and_then(|at| at.checked_mul(factor))
        .and_then(|at| usize::try_from(at).ok())
        .filter(|at| at.saturating_add(width.bits as usize - 1) / 8 < STRING_BYTES_MAX)
        .ok_or(Error::BitOffset)
}

fn parse(args: &[&[u8]]) -> Result<Vec<FieldOp>, Error> {
    let mut steps = Vec::new();
    let mut overflow = Overflow::Wrap;
    let mut rest = args;
    loop {
        let (action, kind, at, tail) = match rest {
            [] => return Ok(steps),
            [arg, kind, at, tail @ ..] if is(arg, "get") => (Action::Get, kind, at, tail),
            [arg, kind, at, value, tail @ ..] if is(arg, "set") || is(arg, "incrby") => {
                // Validate the arguments in their order.
                offset(at, IntType::parse(kind)?)?;
                let value = integer(value)?;
                let action = if is(arg, "set") { Action::Set(value) } else { Action::Increment(value) };
                (action, kind, at, tail)
            }
            [arg, value, tail @ ..] if is(arg, "overflow") => {
                overflow = Overflow::parse(value)?;
                rest = tail;
                continue;
            }
            _ => return Err(Error::Syntax),
        };
        let width = IntType::parse(kind)?;
        steps.push(FieldOp { action, overflow, width, at: offset(at, width)? });
        rest = tail;
    }
}

/// Reads the field from `value`. Bits past its end are zero.
fn get(value: StringRef<'_>, step: &FieldOp) -> i64 {
    let window = step.bytes().fold(0i128, |window, at| window << 8 | i128::from(value.byte(at).unwrap_or(0)));
    step.width.wrap(window >> unused_bits(step))
}

/// How many bits follow the integer in its last byte.
fn unused_bits(step: &FieldOp) -> usize {
    step.bytes().end * 8 - step.at - step.width.bits as usize
}

/// Writes the field into `value`, which must be long enough.
fn put(value: &mut [u8], step: &FieldOp, number: i64) {
    let mask = ((1u128 << step.width.bits) - 1) << unused_bits(step);
    let bits = (i128::from(number).cast_unsigned() << unused_bits(step)) & mask;
    for (index, at) in step.bytes().rev().enumerate() {
        let (mask, bits) = ((mask >> (8 * index)) as u8, (bits >> (8 * index)) as u8);
        value[at] = value[at] & !mask | bits;
    }
}

fn bitfield(c: &mut Context<'_>, reads_only: bool) -> Result<(), Error> {
    let key = c.args[1];
    let steps = parse(&c.args[2..])?;
    let writes = steps.iter().filter(|step| step.action != Action::Get);
    let end = writes.map(|step| step.bytes().end).max().unwrap_or(0);
    if reads_only && end > 0 {
        return Err(Error::Other("ERR BITFIELD_RO only supports the GET subcommand"));
    }
    // As in Redis, the string grows for every write, even one that then fails on overflow.
    let added = end.saturating_sub(c.db.string(key)?.map_or(0, StringRef::len));
    let grows = added > 0;
    if grows {
        c.meter.charge_growth(added)?;
        c.db.set_bits(key, end - 1, &[0], &[0])?;
    }
    c.reply.array(steps.len());
    let mut changed = false;
    for step in &steps {
        let value = c.db.string(key)?.unwrap_or_default();
        let before = get(value, step);
        let (reply, after) = step.outcome(before);
        if let Some(after) = after {
            changed |= grows || after != before;
            let (mut part, field) =
                (value.slice(step.bytes()).into_owned(), FieldOp { at: step.at % 8, ..*step });
            let mut mask = vec![0; part.len()];
            put(&mut part, &field, after);
            put(&mut mask, &field, -1);
            c.db.set_bits(key, step.at / 8, &part, &mask)?;
        }
        match reply {
            Some(reply) => c.reply.integer(reply),
            None => c.reply.null(),
        }
    }
    if changed {
        c.db.notify(EventClass::String, "setbit", key);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn put_round_trips_and_preserves_other_bits(
            bytes in proptest::collection::vec(any::<u8>(), 20..=20),
            signed: bool,
            bits in 1u32..64,
            at in 0usize..90,
            number: i64,
        ) {
            let step = FieldOp { action: Action::Get, overflow: Overflow::Wrap, width: IntType { signed, bits }, at };
            let mut after = bytes.clone();
            put(&mut after, &step, number);
            prop_assert_eq!(get((&after).into(), &step), step.width.wrap(i128::from(number)));
            for bit in (0..160).filter(|bit| !(at..at + bits as usize).contains(bit)) {
                prop_assert_eq!(after[bit / 8] >> (7 - bit % 8) & 1, bytes[bit / 8] >> (7 - bit % 8) & 1);
            }
        }
    }
}
