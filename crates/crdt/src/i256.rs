//! The 256-bit signed integers of counters, which can't overflow in practice: `ethnum`'s, with Sihai's
//! encoding. The wrapper has no operators, because theirs panic on overflow in some builds and wrap in
//! others, and all replicas must get the same result.

use ethnum::U256;

/// A 256-bit two's complement integer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct I256(ethnum::I256);

impl I256 {
    pub(crate) const ZERO: Self = Self(ethnum::I256::ZERO);
    /// The greatest encoded length.
    const BYTES: usize = 32;

    /// `value * 2^shift`, if that fits.
    pub(crate) fn shifted(value: u64, shift: u32) -> Option<Self> {
        if value == 0 {
            return Some(Self::ZERO);
        }
        (value.ilog2() + shift < 255).then(|| Self(ethnum::I256::from(value) << shift))
    }

    pub(crate) fn is_negative(self) -> bool {
        self.0.is_negative()
    }

    pub(crate) fn is_zero(self) -> bool {
        self == Self::ZERO
    }

    /// Wraps beyond 2^255, identically on every replica. No real counter gets there.
    pub(crate) fn plus(self, other: Self) -> Self {
        Self(self.0.wrapping_add(other.0))
    }

    pub(crate) fn minus(self, other: Self) -> Self {
        Self(self.0.wrapping_sub(other.0))
    }

    pub(crate) fn negated(self) -> Self {
        Self(self.0.wrapping_neg())
    }

    /// `self * factor + summand` for a non-negative number; `None` on overflow.
    #[inline]
    pub(crate) fn mul_add(self, factor: u64, summand: u64) -> Option<Self> {
        // INCR gets here once per digit, and most numbers are small.
        if let Ok(small) = u64::try_from(self.0) {
            return Some(Self((u128::from(small) * u128::from(factor) + u128::from(summand)).into()));
        }
        let result = self.0.as_u256().checked_mul(factor.into())?.checked_add(summand.into())?;
        result.try_into().ok().map(Self)
    }

    /// Quotient and remainder of a non-negative number.
    #[inline]
    pub(crate) fn div_rem(self, by: u64) -> (Self, u64) {
        // Wider divisions are library calls.
        if let Ok(small) = u64::try_from(self.0) {
            return (Self((small / by).into()), small % by);
        }
        let (quotient, remainder) = self.0.as_u256().div_rem(U256::from(by));
        (Self(quotient.as_i256()), remainder.as_u64())
    }

    /// The 64 most significant bits of a positive number, and the number of bits dropped. The lowest returned
    /// bit is sticky: it is set if any dropped bit is.
    pub(crate) fn leading(self) -> (u64, u32) {
        let number = self.0.as_u256();
        let dropped = (U256::BITS - number.leading_zeros()).saturating_sub(u64::BITS);
        ((number >> dropped).as_u64() | u64::from(number.trailing_zeros() < dropped), dropped)
    }

    /// Appends a length byte and the shortest two's complement encoding.
    pub(crate) fn encode(self, to: &mut alloc::vec::Vec<u8>) {
        let bytes = self.0.to_le_bytes();
        let significant_bits = U256::BITS - if self.is_negative() { !self.0 } else { self.0 }.leading_zeros();
        // The last byte that is kept must still carry the sign.
        let length = if self.is_zero() { 0 } else { significant_bits as usize / 8 + 1 };
        to.push(length as u8);
        to.extend_from_slice(&bytes[..length]);
    }

    /// The inverse of `I256::encode`.
    pub(crate) fn decode(rest: &mut &[u8]) -> Option<Self> {
        let (length, tail) = rest.split_first()?;
        let (given, tail) = tail.split_at_checked(usize::from(*length))?;
        if given.len() > Self::BYTES {
            return None;
        }
        *rest = tail;
        let sign = if given.last().is_some_and(|last| last >> 7 == 1) { 0xff } else { 0 };
        let mut bytes = [sign; Self::BYTES];
        bytes[..given.len()].copy_from_slice(given);
        Some(Self(ethnum::I256::from_le_bytes(bytes)))
    }
}

impl From<i64> for I256 {
    fn from(value: i64) -> Self {
        Self(value.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;
    use base::Rng;

    fn from_i128(value: i128) -> I256 {
        I256(value.into())
    }

    #[test]
    fn arithmetic_matches_i128() {
        let mut rng = Rng::new(1);
        let mut number = || {
            let bits = rng.below(126);
            let value =
                ((u128::from(rng.next_u64()) << 64 | u128::from(rng.next_u64())) >> (127 - bits)) as i128;
            if rng.chance(1, 2) { -value } else { value }
        };
        for _ in 0..20_000 {
            let (a, b) = (number(), number());
            assert_eq!(from_i128(a).plus(from_i128(b)), from_i128(a + b));
            assert_eq!(from_i128(a).minus(from_i128(b)), from_i128(a - b));
            assert_eq!(from_i128(a).cmp(&from_i128(b)), a.cmp(&b));
            let mut bytes = Vec::new();
            from_i128(a).encode(&mut bytes);
            assert!(bytes.len() <= 17);
            assert_eq!(I256::decode(&mut &bytes[..]), Some(from_i128(a)));
            let a = a.abs() >> 10;
            assert_eq!(from_i128(a).mul_add(10, 7), Some(from_i128(a * 10 + 7)));
            assert_eq!(from_i128(a).div_rem(10), (from_i128(a / 10), (a % 10) as u64));
        }
    }

    #[test]
    fn sums_wrap_and_products_fail_at_the_limit() {
        let (max, min) = (I256(ethnum::I256::MAX), I256(ethnum::I256::MIN));
        assert_eq!((max.plus(1.into()), min.minus(1.into()), min.negated()), (min, max, min));
        assert_eq!((max.mul_add(1, 0), max.mul_add(1, 1), max.mul_add(3, 0)), (Some(max), None, None));
        assert_eq!((I256::shifted(1, 255), I256::shifted(3, 254)), (None, None));
        // The magnitude of the least number is that number itself, read as unsigned.
        assert_eq!(Some(min.div_rem(2).0), I256::shifted(1, 254));
        assert_eq!((min.leading(), min.plus(1.into()).leading()), ((1 << 63, 192), (1 << 63 | 1, 192)));
    }

    #[test]
    fn encoding_is_minimal() {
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
            I256::from(value).encode(&mut bytes);
            assert_eq!(bytes, golden, "{value}");
        }
        assert_eq!(I256::decode(&mut &[33; 40][..]), None);
    }
}
