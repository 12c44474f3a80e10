//! Filters, compared with the sets of their items, and their measured error rates.

use super::{NOW, ONE, shard, write_during_snapshot};
use crate::View;
use base::Rng;
use base::database::filters::{FilterEdit, FilterError, FilterOptions};
use base::database::{Database, Filter, Filters};
use proptest::prelude::*;
use std::collections::BTreeSet;

const OPTIONS: FilterOptions =
    FilterOptions { error_rate: 0.01, capacity: 100, expansion: 2, is_scaling: true };

fn edit(view: &mut View<'_>, key: &[u8], edit: FilterEdit<'_>) -> Result<(), FilterError> {
    view.filter_edit(key, edit).expect("it is a filter")
}

fn filter<'a>(view: &'a View<'_>) -> &'a dyn Filter {
    view.filter(b"f").expect("it is a filter").expect("it exists")
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn filters_contain_all_that_was_added(
        seed in any::<u64>(),
        capacity in prop_oneof![1..40u64, Just(60_000)],
        expansion in 1..4u32,
        is_scaling in any::<bool>(),
    ) {
        let (mut keyspace, mut rng, mut model, mut count) = (shard(), Rng::new(seed), BTreeSet::new(), 0);
        let options = FilterOptions { capacity, expansion, is_scaling, ..OPTIONS };
        edit(&mut keyspace.database(ONE, NOW), b"f", FilterEdit::Create(options)).expect("it is new");
        for _ in 0..12 {
            write_during_snapshot(&mut keyspace, |keyspace| {
                let (item, mut view) = (rng.below(200).to_string(), keyspace.database(ONE, NOW));
                let expected = match filter(&view).contains(item.as_bytes()) {
                    true => Err(FilterError::Exists),
                    false if !is_scaling && count == capacity => Err(FilterError::Full),
                    false => Ok(()),
                };
                assert_eq!(edit(&mut view, b"f", FilterEdit::Add(item.as_bytes())), expected);
                count += u64::from(expected.is_ok());
                model.extend((expected != Err(FilterError::Full)).then_some(item));
                assert!(model.iter().all(|item| filter(&view).contains(item.as_bytes())));
                assert_eq!(filter(&view).info().count(), count);
            });
        }
        let mut view = keyspace.database(ONE, NOW);
        let mut chunk = filter(&view).chunk(0);
        while chunk.0 > 0 {
            prop_assert_eq!(edit(&mut view, b"copy", FilterEdit::Load(chunk.0, &chunk.1)), Ok(()));
            chunk = filter(&view).chunk(chunk.0);
        }
        prop_assert_eq!(view.dump(b"copy"), view.dump(b"f"));
    }
}

#[test]
fn the_measured_error_rate_is_near_the_requested_one() {
    const ITEMS: u64 = 20_000;
    const PROBES: u64 = 200_000;
    for (error_rate, capacity, is_scaling) in
        [(0.01, ITEMS, false), (0.001, ITEMS, false), (0.01, 1000, true)]
    {
        let mut keyspace = shard();
        let mut view = keyspace.database(ONE, NOW);
        let options = FilterOptions { error_rate, capacity, is_scaling, ..OPTIONS };
        edit(&mut view, b"f", FilterEdit::Create(options)).expect("it is new");
        (0..ITEMS).for_each(|nth| _ = edit(&mut view, b"f", FilterEdit::Add(format!("in:{nth}").as_bytes())));
        let errors =
            (0..PROBES).filter(|nth| filter(&view).contains(format!("out:{nth}").as_bytes())).count();
        let measured = errors as f64 / PROBES as f64;
        assert!((0.8..1.2).contains(&(measured / error_rate)), "{measured} for {options:?}");
    }
}

#[test]
fn a_filter_stops_growing_at_its_limits() {
    let mut keyspace = shard();
    let mut view = keyspace.database(ONE, NOW);
    let huge = FilterOptions { capacity: 1 << 30, ..OPTIONS };
    assert_eq!(edit(&mut view, b"f", FilterEdit::Create(huge)), Err(FilterError::TooLarge));
    assert_eq!(view.kind(b"f"), None);
    let strict = FilterOptions { error_rate: 1e-320, capacity: 1, expansion: 1, is_scaling: true };
    edit(&mut view, b"f", FilterEdit::Create(strict)).expect("it is new");
    let last = (0..100u8).map(|item| edit(&mut view, b"f", FilterEdit::Add(&[item]))).last();
    assert_eq!(last, Some(Err(FilterError::TooLarge)));
    assert!(view.dump(b"f").is_some_and(|dump| crate::rdb::read_dump(&dump).is_ok()));
}
