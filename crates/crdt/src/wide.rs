//! Integers of 256 bits: sums that many nodes add to for years don't overflow them.

use core::cmp::Ordering;

/// A signed integer in two's complement, its lowest 64 bits first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Wide([u64; 4]);

impl Wide {
    pub(crate) const ZERO: Self = Self([0; 4]);
    /// How many bytes the longest has.
    const BYTES: usize = 32;

    /// `value * 2^shift`, if that fits.
    pub(crate) fn shifted(value: u64, shift: u32) -> Option<Self> {
        if value == 0 {
            return Some(Self::ZERO);
        }
        if 64 - value.leading_zeros() + shift > 255 {
            return None;
        }
        let (limb, bits) = ((shift / 64) as usize, shift % 64);
        let mut limbs = [0; 4];
        let wide = u128::from(value) << bits;
        limbs[limb] = wide as u64;
        if let Some(next) = limbs.get_mut(limb + 1) {
            *next = (wide >> 64) as u64;
        }
        Some(Self(limbs))
    }

    pub(crate) fn is_negative(self) -> bool {
        self.0[3] >> 63 == 1
    }

    pub(crate) fn is_zero(self) -> bool {
        self == Self::ZERO
    }

    /// Beyond 2^255 it wraps, on every copy alike; nobody counts that far.
    pub(crate) fn plus(self, other: Self) -> Self {
        let mut limbs = [0; 4];
        let mut carry = 0;
        for (limb, (a, b)) in limbs.iter_mut().zip(self.0.into_iter().zip(other.0)) {
            let sum = u128::from(a) + u128::from(b) + carry;
            *limb = sum as u64;
            carry = sum >> 64;
        }
        Self(limbs)
    }

    pub(crate) fn minus(self, other: Self) -> Self {
        self.plus(other.negated())
    }

    pub(crate) fn negated(self) -> Self {
        let one = Self([1, 0, 0, 0]);
        Self(self.0.map(|limb| !limb)).plus(one)
    }

    /// `self * factor + summand`, for a number that isn't negative; nothing if that doesn't fit.
    pub(crate) fn times_plus(self, factor: u64, summand: u64) -> Option<Self> {
        let mut limbs = self.0;
        let mut carry = u128::from(summand);
        for limb in &mut limbs {
            let product = u128::from(*limb) * u128::from(factor) + carry;
            *limb = product as u64;
            carry = product >> 64;
        }
        (carry == 0 && limbs[3] >> 63 == 0).then_some(Self(limbs))
    }

    /// Quotient and remainder, for a number that isn't negative.
    #[inline]
    pub(crate) fn divided(self, by: u64) -> (Self, u64) {
        // Most are so small, and a division of 128 bits is a call.
        if let [low, 0, 0, 0] = self.0 {
            return (Self([low / by, 0, 0, 0]), low % by);
        }
        let mut limbs = self.0;
        let mut rest = 0u128;
        for limb in limbs.iter_mut().rev().skip_while(|limb| **limb == 0) {
            let part = rest << 64 | u128::from(*limb);
            *limb = (part / u128::from(by)) as u64;
            rest = part % u128::from(by);
        }
        (Self(limbs), rest as u64)
    }

    /// The highest 64 bits that matter of a number that is greater than zero, the last of them set if anything below is, and how
    /// many bits were left out.
    pub(crate) fn leading(self) -> (u64, u32) {
        let top = (0..4).rev().find(|limb| self.0[*limb] != 0).unwrap_or(0);
        let length = top as u32 * 64 + 64 - self.0[top].leading_zeros();
        let Some(cut) = length.checked_sub(64).filter(|cut| *cut > 0) else { return (self.0[0], 0) };
        let (limb, bits) = ((cut / 64) as usize, cut % 64);
        let next = self.0.get(limb + 1).copied().unwrap_or(0);
        let leading = (u128::from(next) << 64 | u128::from(self.0[limb])) >> bits;
        let below = self.0[..limb].iter().any(|limb| *limb != 0) || self.0[limb] & ((1 << bits) - 1) != 0;
        (leading as u64 | u64::from(below), cut)
    }

    /// Appends it in as few bytes as tell it, their number first.
    pub(crate) fn encode(self, to: &mut alloc::vec::Vec<u8>) {
        let mut bytes = [0; Self::BYTES];
        for (chunk, limb) in bytes.chunks_exact_mut(8).zip(self.0) {
            chunk.copy_from_slice(&limb.to_le_bytes());
        }
        let sign = if self.is_negative() { 0xff } else { 0 };
        let mut length = Self::BYTES;
        // The last byte left must still tell the sign.
        while length > 0
            && bytes[length - 1] == sign
            && (length == 1 && sign == 0 || length > 1 && bytes[length - 2] >> 7 == sign >> 7)
        {
            length -= 1;
        }
        to.push(length as u8);
        to.extend_from_slice(&bytes[..length]);
    }

    /// Reads what [`Wide::encode`] wrote.
    pub(crate) fn decode(rest: &mut &[u8]) -> Option<Self> {
        let (length, behind) = rest.split_first()?;
        let (given, behind) = behind.split_at_checked(usize::from(*length))?;
        if given.len() > Self::BYTES {
            return None;
        }
        *rest = behind;
        let sign = if given.last().is_some_and(|last| last >> 7 == 1) { 0xff } else { 0 };
        let mut bytes = [sign; Self::BYTES];
        bytes[..given.len()].copy_from_slice(given);
        let (limbs, _) = bytes.as_chunks::<8>();
        Some(Self(core::array::from_fn(|limb| u64::from_le_bytes(limbs[limb]))))
    }
}

impl From<i64> for Wide {
    fn from(value: i64) -> Self {
        let sign = (value >> 63) as u64;
        Self([value as u64, sign, sign, sign])
    }
}

impl Ord for Wide {
    fn cmp(&self, other: &Self) -> Ordering {
        other
            .is_negative()
            .cmp(&self.is_negative())
            .then_with(|| self.0.iter().rev().cmp(other.0.iter().rev()))
    }
}

impl PartialOrd for Wide {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;
    use base::Rng;

    fn wide(value: i128) -> Wide {
        let sign = (value >> 127) as u64;
        Wide([value as u64, (value >> 64) as u64, sign, sign])
    }

    #[test]
    fn it_counts_as_integers_do() {
        let mut rng = Rng::new(1);
        let mut number = || {
            let bits = rng.below(126);
            let value =
                ((u128::from(rng.next_u64()) << 64 | u128::from(rng.next_u64())) >> (127 - bits)) as i128;
            if rng.chance(1, 2) { -value } else { value }
        };
        for _ in 0..20_000 {
            let (a, b) = (number(), number());
            assert_eq!(wide(a).plus(wide(b)), wide(a + b));
            assert_eq!(wide(a).minus(wide(b)), wide(a - b));
            assert_eq!(wide(a).cmp(&wide(b)), a.cmp(&b));
            let mut bytes = Vec::new();
            wide(a).encode(&mut bytes);
            assert!(bytes.len() <= 17);
            assert_eq!(Wide::decode(&mut &bytes[..]), Some(wide(a)));
            let a = a.abs() >> 10;
            assert_eq!(wide(a).times_plus(10, 7), Some(wide(a * 10 + 7)));
            assert_eq!(wide(a).divided(10), (wide(a / 10), (a % 10) as u64));
        }
    }

    #[test]
    fn its_bytes_are_as_few_as_tell_it() {
        for (value, golden) in [
            (0, &[0][..]),
            (1, &[1, 1]),
            (127, &[1, 127]),
            (128, &[2, 128, 0]),
            (-1, &[1, 255]),
            (-128, &[1, 128]),
            (-129, &[2, 127, 255]),
        ] {
            let mut bytes = Vec::new();
            Wide::from(value).encode(&mut bytes);
            assert_eq!(bytes, golden, "{value}");
        }
        assert_eq!(Wide::decode(&mut &[33; 40][..]), None);
    }
}
