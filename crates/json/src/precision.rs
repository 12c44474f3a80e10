//! The floating-point types in which Redis packs arrays of numbers. Sihai stores every such number as a
//! double. It chooses the double with the fewest digits that rounds to the same value of the narrower type,
//! because Redis shows that number.

use base::database::documents::{Json, Number};

/// A floating-point type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Precision {
    /// IEEE 754 binary16.
    Half,
    /// bfloat16.
    Brain,
    /// IEEE 754 binary32.
    Single,
    /// IEEE 754 binary64.
    Double,
}

impl Precision {
    /// Rounds the numbers of every array that holds only numbers. Returns false if a number is out of range.
    pub fn round_arrays(self, value: &mut Json) -> bool {
        match value {
            Json::Array(elements) if elements.iter().all(|element| matches!(element, Json::Number(_))) => {
                elements.iter_mut().all(|element| {
                    let Json::Number(number) = element else { return false };
                    let rounded = self.round(number.to_f64());
                    rounded.map(|rounded| *number = Number::Float(self.shortest(rounded))).is_some()
                })
            }
            Json::Array(elements) => elements.iter_mut().all(|element| self.round_arrays(element)),
            Json::Object(members) => members.iter_mut().all(|(_, value)| self.round_arrays(value)),
            _ => true,
        }
    }

    /// The nearest number of this type, with ties to even; `None` if it overflows.
    pub fn round(self, number: f64) -> Option<f64> {
        let (fraction_bits, exponent_max) = match self {
            Precision::Half => (10, 15),
            Precision::Brain => (7, 127),
            Precision::Single => (23, 127),
            Precision::Double => return Some(number),
        };
        let exponent = libm::ilogb(number).max(1 - exponent_max);
        let step = libm::scalbn(1.0, exponent - fraction_bits);
        let rounded = (number / step).round_ties_even() * step;
        (libm::ilogb(rounded) <= exponent_max).then_some(rounded)
    }

    /// The decimal with the fewest digits that rounds to `number`, which must be a value of this type.
    pub(crate) fn shortest(self, number: f64) -> f64 {
        match self {
            Precision::Double => number,
            Precision::Single => ryu::Buffer::new().format(number as f32).parse().unwrap_or(number),
            _ if number.fract() == 0.0 => number,
            _ => {
                let mut decimals = (0..5).filter_map(|digits| format!("{number:.digits$e}").parse().ok());
                decimals.find(|decimal| self.round(*decimal) == Some(number)).unwrap_or(number)
            }
        }
    }
}

/// The value of an IEEE 754 binary16.
pub fn half_to_f64(bits: u16) -> f64 {
    let (exponent, fraction) = (i32::from(bits >> 10 & 0x1f), f64::from(bits & 0x3ff));
    let magnitude = match exponent {
        0 => libm::scalbn(fraction, -24),
        0x1f => f64::NAN,
        _ => libm::scalbn(fraction + 1024.0, exponent - 25),
    };
    if bits & 0x8000 == 0 { magnitude } else { -magnitude }
}
