//! Compares the operations on whole sketches with models that work on one register at a time.

use super::*;
use proptest::collection::vec;
use proptest::prelude::*;

/// Registers with values. Some lists are crowded, so that runs merge, and some make a sketch dense.
fn raises() -> impl Strategy<Value = Vec<(usize, u8)>> {
    prop_oneof![
        vec((0..40usize, 1..3u8), 0..60),
        vec((REGISTERS - 300..REGISTERS, 1..4u8), 0..400),
        vec((0..REGISTERS, 1..33u8), 0..900),
        vec((0..REGISTERS, 1..64u8), 0..200),
    ]
}

fn sketch_of(raises: &[(usize, u8)]) -> (Sketch<'static>, Registers) {
    let (mut sketch, mut model) = (Sketch::empty(), ZERO_REGISTERS);
    for &(register, value) in raises {
        sketch.raise(register, value).unwrap();
        model[register] = model[register].max(value);
    }
    (sketch, model)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    #[test]
    fn merging_gives_the_bytes_of_raising_each_register(left in raises(), right in raises()) {
        let ((mut merged, mut all), (mut model, _)) = (sketch_of(&left), sketch_of(&left));
        let (other, values) = sketch_of(&right);
        prop_assert!(other.registers().unwrap() == values);
        merged.raise_all(&values).unwrap();
        for (register, value) in values.iter().enumerate().filter(|(_, value)| **value > 0) {
            model.raise(register, *value).unwrap();
        }
        prop_assert!(merged.bytes() == model.bytes());
        other.merge_into(&mut all).unwrap();
        prop_assert!(all == sketch_of(&[left, right].concat()).1);
        prop_assert!(all == merged.registers().unwrap());
    }

    #[test]
    fn histogram_counts_each_value(lowest in 0..64u8, raises in raises()) {
        let (sketch, values) = sketch_of(&raises);
        prop_assert_eq!(sketch.histogram().unwrap(), registers::histogram(&values));
        let values = values.map(|value| value.max(lowest));
        let mut model = [0; 64];
        values.iter().for_each(|value| model[usize::from(*value)] += 1);
        prop_assert_eq!(registers::histogram(&values), model);
    }
}

#[test]
fn cached_count_follows_a_key_that_changes_and_is_restored() {
    let versions = [1, 2, 3].map(|count| sketch_of(&[(5, 40), (9, 1), (REGISTERS - 1, 1)][..count]).0);
    for version in [0, 0, 1, 0, 2, 2, 1] {
        assert_eq!(cache::cardinality(b"key", &versions[version]).unwrap(), version as u64 + 1);
    }
    let truncated = Sketch::read(Sketch::empty().bytes()[..16].to_vec().into()).unwrap();
    for _ in 0..2 {
        assert!(cache::cardinality(b"key", &truncated).is_err());
    }
}
