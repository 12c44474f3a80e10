//! `sin`, `cos` and `asin` from basic arithmetic only. The standard library calls the system's libm, whose
//! last bit differs between machines, but all replicas must compute identical results.
//!
//! The functions use Taylor series, truncated where further terms fall below double precision.

use std::f64::consts::{FRAC_2_PI, FRAC_PI_2};

/// The sine of an angle in radians, for angles of a few turns.
pub(crate) fn sin(angle: f64) -> f64 {
    let (quarter, rest) = reduced(angle);
    match quarter {
        0 => sin_near_zero(rest),
        1 => cos_near_zero(rest),
        2 => -sin_near_zero(rest),
        _ => -cos_near_zero(rest),
    }
}

/// The cosine of an angle in radians, for angles of a few turns.
pub(crate) fn cos(angle: f64) -> f64 {
    let (quarter, rest) = reduced(angle);
    match quarter {
        0 => cos_near_zero(rest),
        1 => -sin_near_zero(rest),
        2 => -cos_near_zero(rest),
        _ => sin_near_zero(rest),
    }
}

/// The arcsine. The argument is clamped, because rounding may have pushed it past 1.
pub(crate) fn asin(sine: f64) -> f64 {
    let size = sine.abs().min(1.0);
    let angle = if size <= 0.5 {
        asin_near_zero(size)
    } else {
        FRAC_PI_2 - 2.0 * asin_near_zero(((1.0 - size) / 2.0).sqrt())
    };
    angle.copysign(sine)
}

/// Range reduction: the nearest multiple of π/2, modulo four, and the remainder, which is at most π/4.
fn reduced(angle: f64) -> (u8, f64) {
    // π/2 in two parts: the first 33 bits, whose small multiples are exact, and the rest.
    const HIGH: f64 = 1.570_796_326_734_125_6;
    const LOW: f64 = 6.077_100_506_506_192e-11;
    let quarters = (angle * FRAC_2_PI).round();
    ((quarters as i64).rem_euclid(4) as u8, (angle - quarters * HIGH) - quarters * LOW)
}

/// `first + x * (next + x * …)`.
fn polynomial(coefficients: &[f64], x: f64) -> f64 {
    coefficients.iter().rev().fold(0.0, |sum, coefficient| sum * x + coefficient)
}

/// `1/from!`, `1/(from+2)!` and so on, with alternating signs.
const fn inverse_factorials<const N: usize>(from: u32, negative: bool) -> [f64; N] {
    let mut all = [0.0; N];
    let (mut factorial, mut number, mut at) = (1.0, 1, 0);
    let mut sign = if negative { -1.0 } else { 1.0 };
    while at < N {
        while number <= from + 2 * at as u32 {
            factorial *= number as f64;
            number += 1;
        }
        all[at] = sign / factorial;
        sign = -sign;
        at += 1;
    }
    all
}

fn sin_near_zero(x: f64) -> f64 {
    const COEFFICIENTS: [f64; 9] = inverse_factorials(3, true);
    let square = x * x;
    x + x * square * polynomial(&COEFFICIENTS, square)
}

fn cos_near_zero(x: f64) -> f64 {
    const COEFFICIENTS: [f64; 9] = inverse_factorials(4, false);
    let square = x * x;
    let half = square / 2.0;
    let one_less_half = 1.0 - half;
    // Add back the subtraction's rounding error.
    one_less_half + ((1.0 - one_less_half - half) + square * square * polynomial(&COEFFICIENTS, square))
}

/// The arcsine of an argument up to 0.5.
fn asin_near_zero(x: f64) -> f64 {
    const TERMS: usize = 27;
    const COEFFICIENTS: [f64; TERMS] = {
        let mut all = [0.0; TERMS];
        let (mut ratio, mut at) = (1.0, 0);
        while at < TERMS {
            let n = (at + 1) as f64;
            ratio *= (2.0 * n - 1.0) / (2.0 * n);
            all[at] = ratio / (2.0 * n + 1.0);
            at += 1;
        }
        all
    };
    let square = x * x;
    x + x * square * polynomial(&COEFFICIENTS, square)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn near(ours: f64, system: f64) -> bool {
        (ours - system).abs() <= 4.0 * f64::EPSILON * system.abs().max(1e-3)
    }

    #[test]
    fn special_values_are_exact() {
        assert_eq!((sin(0.0), cos(0.0), asin(0.0)), (0.0, 1.0, 0.0));
        assert_eq!((sin(FRAC_PI_2), asin(1.0), asin(-1.0)), (1.0, FRAC_PI_2, -FRAC_PI_2));
        assert_eq!(asin(1.000_000_000_000_000_2), FRAC_PI_2);
    }

    proptest! {
        #[test]
        fn results_match_libm_up_to_rounding(angle in -8.0f64..8.0, sine in -1.0f64..1.0) {
            prop_assert!(near(sin(angle), angle.sin()), "sin {}", angle);
            prop_assert!(near(cos(angle), angle.cos()), "cos {}", angle);
            prop_assert!(near(asin(sine), sine.asin()), "asin {}", sine);
        }
    }
}
