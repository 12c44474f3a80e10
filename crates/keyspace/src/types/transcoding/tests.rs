use super::*;
use crate::Keyspace;
use crate::rdb::{HashField, Value};
use base::{Rng, UnixMillis};

fn order() -> MemberOrder {
    Keyspace::new([1, 2]).placement.members()
}

/// Values of all sizes around the limits of the packed form. Some have duplicates or invalid scores.
fn random_value(rng: &mut Rng) -> Value {
    let (count, integers_percent) = (1 + rng.below(12), [0, 50, 100][rng.below(3) as usize]);
    let name = |rng: &mut Rng| match rng.below(100) < integers_percent {
        true => (rng.below(90) as i64 - 9).pow(3).to_string().into_bytes(),
        false => vec![b'a' + rng.below(9) as u8; rng.below(70) as usize],
    };
    let names = Vec::from_iter((0..count).map(|_| name(rng)));
    match rng.below(4) {
        0 => Value::List(names),
        1 => Value::Set(names),
        2 => Value::Hash(Vec::from_iter(names.into_iter().map(|field| {
            let expires_at = (rng.below(30) == 0).then_some(UnixMillis(5));
            HashField { field, value: name(rng), expires_at }
        }))),
        _ => {
            let scores = [f64::NEG_INFINITY, -0.0, 0.0, 0.1, 1.5, 300.0, 1e300, f64::NAN];
            let mut members = Vec::from_iter(names.into_iter().map(|it| (it, scores[rng.below(8) as usize])));
            members.sort_by(|a, b| (a.1 + 0.0).total_cmp(&(b.1 + 0.0)).then(a.0.cmp(&b.0)));
            Value::SortedSet(members)
        }
    }
}

/// The normalized collection's memory and encoding.
fn described(mut collection: Collection) -> (u64, Vec<u8>) {
    collection.contents_mut().normalize();
    collection.contents().check(order());
    (collection.cost(), rdb::write_dump(&collection.value()))
}

#[test]
fn listpacks_give_the_collection_that_their_decoded_value_gives() {
    let (mut rng, mut kinds) = (Rng::new(1), [0; 32]);
    for _ in 0..20_000 {
        let mut typed = Vec::new();
        rdb::write_typed(&mut typed, &random_value(&mut rng));
        match rng.below(8) {
            0 => typed.push(0),
            1..=3 => {
                let at = rng.below(typed.len() as u64) as usize;
                typed[at] ^= 1 << rng.below(8);
            }
            _ => {}
        }
        let Some(direct) = Collection::of_listpacks(&typed, order()) else { continue };
        kinds[usize::from(typed[0])] += 1;
        let value = rdb::read_all(&typed).expect("only valid values are accepted");
        let decoded = Collection::of_value(value, order()).expect("the value is a collection");
        assert_eq!(described(direct), described(decoded));
    }
    assert_eq!(kinds.iter().filter(|count| **count > 100).count(), 4, "{kinds:?}");
}

#[test]
fn a_collection_is_written_like_its_value() {
    let mut rng = Rng::new(2);
    for _ in 0..2_000 {
        let Some(collection) = Collection::of_value(random_value(&mut rng), order()) else { continue };
        assert_eq!(collection.dump(), rdb::write_dump(&collection.value()));
        let rank = rng.below(collection.contents().count() as u64) as usize;
        let (cursor, budget_bytes) = (Cursor { rank, ..Cursor::default() }, rng.below(300) as usize);
        let (value, next) = collection.contents().part(cursor.clone(), budget_bytes);
        let (mut direct, mut expected) = (vec![7], vec![7]);
        rdb::write_typed(&mut expected, &value);
        let rest = collection.write_part(&mut direct, cursor, budget_bytes);
        assert_eq!((direct, rest.map(|it| it.rank)), (expected, next.map(|it| it.rank)));
    }
}
