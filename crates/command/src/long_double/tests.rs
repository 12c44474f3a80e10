//! Tests of the 80-bit arithmetic. The expected digits come from a Redis server on x86-64.

use super::*;
use proptest::prelude::*;

fn read(text: &str) -> LongDouble {
    LongDouble::parse(text.as_bytes()).unwrap_or_else(|| panic!("{text} is a number"))
}

fn sum(a: &str, b: &str) -> String {
    read(a).plus(read(b)).map_or("nan".into(), LongDouble::to_text)
}

#[test]
fn formatting_has_no_exponent_or_trailing_zeros() {
    for (text, shown) in [
        ("0", "0"),
        ("-0", "0"),
        ("+1", "1"),
        (".5", "0.5"),
        ("5.", "5"),
        ("1e3", "1000"),
        ("1E+3", "1000"),
        ("25e-1", "2.5"),
        ("00012.500", "12.5"),
        ("-1.10", "-1.1"),
        ("0.00000000000000001", "0.00000000000000001"),
        ("0.000000000000000005", "0"),
        ("0.000000000000000006", "0.00000000000000001"),
        ("-0.000000000000000001", "0"),
        ("3.14159265358979323846264338327950288", "3.14159265358979324"),
        ("18446744073709551615", "18446744073709551615"),
        ("18446744073709551617", "18446744073709551616"),
        ("1e25", "10000000000000000000000000"),
        ("0e999999999999", "0"),
        ("1e-4950", "0"),
    ] {
        assert_eq!(read(text).to_text(), shown, "{text}");
    }
    assert_eq!(read("1e4932").to_text().len(), 4933);
    assert_eq!(read("-inf").to_text(), "-inf");
}

#[test]
fn invalid_numbers_are_rejected() {
    for text in [
        "",
        ".",
        "-",
        "+",
        "e5",
        "1e",
        "1e+",
        "1e5.",
        "--1",
        "+-1",
        " 1",
        "1 ",
        "1x",
        "nan",
        "0x10",
        "in",
        "1e4933",
        "-1e4933",
        "1e-4952",
        "1e-99999999999",
        "1e99999999999",
    ] {
        assert_eq!(LongDouble::parse(text.as_bytes()), None, "{text}");
    }
    assert_eq!(LongDouble::parse(&[b'1'; CHARS_MAX]), None);
}

#[test]
fn sums_round_like_x87() {
    for (a, b, shown) in [
        ("0.1", "0.2", "0.3"),
        ("10.5", "0.1", "10.6"),
        ("0.3", "1e5", "100000.29999999999999716"),
        ("1e5", "-100000.3", "-0.29999999999999716"),
        ("18446744073709551615", "1", "18446744073709551616"),
        ("18446744073709551616", "0.5", "18446744073709551616"),
        ("1e30", "1", "1000000000000000000024696061952"),
        ("1", "-1", "0"),
        ("1e300", "-1e300", "0"),
    ] {
        assert_eq!(sum(a, b), shown, "{a} + {b}");
    }
}

#[test]
fn infinities_propagate_and_opposites_give_nan() {
    assert_eq!(sum("inf", "1"), "inf");
    assert_eq!(sum("1", "-inf"), "-inf");
    assert_eq!(sum("inf", "inf"), "inf");
    assert_eq!(sum("inf", "-inf"), "nan");
    assert_eq!(sum("1e4932", "1e4932"), "inf");
}

proptest! {
    #[test]
    fn integers_of_63_bits_add_exactly(a in -(1i64 << 62)..1 << 62, b in -(1i64 << 62)..1 << 62) {
        prop_assert_eq!(sum(&a.to_string(), &b.to_string()), (a + b).to_string());
    }

    #[test]
    fn short_decimals_parse_like_long_ones(
        negative: bool, digits in "[1-9][0-9]{0,19}", decimals in "[0-9]{0,18}|5|25", power in 0..=18i64,
    ) {
        let (digits, decimals, power) = (digits.as_bytes(), decimals.as_bytes(), decimals.len() as i64 - power);
        let expected = LongDouble::from_decimal(negative, digits, decimals, power);
        prop_assert_eq!(LongDouble::from_short_decimal(negative, digits, decimals, power), expected);
    }

    #[test]
    fn addition_commutes(a in "-?[0-9]{1,20}(\\.[0-9]{1,20})?(e-?[0-9]{1,2})?", b in "-?[0-9]{1,20}(\\.[0-9]{1,20})?") {
        prop_assert_eq!(sum(&a, &b), sum(&b, &a));
    }

    /// Below 128, the error of rounding to 64 bits is less than half of the last printed decimal.
    #[test]
    fn short_decimals_round_trip(whole in 0u32..128, decimals in 0u32..1_000_000_000) {
        let text = format!("{whole}.{decimals:09}1");
        prop_assert_eq!(read(&text).to_text(), text);
    }

    /// The format is more precise than a double, so a double's shortest text parses to the same number.
    #[test]
    fn doubles_round_trip_within_epsilon(value in -1e15f64..1e15) {
        let shown: f64 = read(&format!("{value:?}")).to_text().parse().expect("a number");
        prop_assert!((shown - value).abs() <= value.abs() * f64::EPSILON + 1e-17);
    }

    #[test]
    fn arbitrary_input_never_panics(text in "[-+0-9.eEinf]{0,12}") {
        let value = LongDouble::parse(text.as_bytes());
        prop_assert_eq!(value.is_some_and(LongDouble::is_finite), value.is_some() && !text.to_lowercase().contains('n'));
    }
}
