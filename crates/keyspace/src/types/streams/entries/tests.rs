//! A stream's entries against an ordered map.

use super::Entries;
use crate::compaction::MovedRange;
use base::Rng;
use base::database::streams::{Fields, StreamId};
use std::collections::BTreeMap;

type Model = BTreeMap<StreamId, Vec<u8>>;

/// Packed fields. Most have the same names, and some have names that are a prefix or an extension of those.
fn random_fields(rng: &mut Rng) -> Vec<u8> {
    let names: &[&[u8]] = match rng.below(12) {
        0 => &[b"user"],
        1 => &[b"user", b"page", b""],
        2 => &[b"use", b"rpage"],
        3 => &[&[b'n'; 200]],
        _ => &[b"user", b"page"],
    };
    let length_max = [3, 20, 20, 20, 20, 20, 300, 9000][rng.below(8) as usize];
    let value = vec![rng.next_u64() as u8; rng.below(length_max) as usize];
    Fields::pack(&Vec::from_iter(names.iter().flat_map(|name| [*name, &value[..]])))
}

/// The id of an entry, or an id next to that.
fn id_near(model: &Model, rng: &mut Rng) -> StreamId {
    let id = model.keys().nth(rng.below(model.len() as u64 + 1) as usize).copied().unwrap_or_default();
    [id.previous(), id.next(), None, None][rng.below(4) as usize].unwrap_or(id)
}

fn assert_equal(entries: &Entries, model: &Model, rng: &mut Rng) {
    entries.check();
    let expected = || model.iter().map(|(id, fields)| (*id, Fields::packed(fields)));
    let rank = rng.below(model.len() as u64 + 2) as usize;
    assert!(entries.iter_from(rank).eq(expected().skip(rank)));
    assert!(entries.iter_from(0).map(|it| it.1.count()).eq(expected().map(|it| it.1.items().count())));
    assert_eq!((entries.len(), entries.last_id()), (model.len(), model.keys().last().copied()));
    for from in [StreamId::MIN, id_near(model, rng), StreamId::MAX] {
        assert_eq!(entries.count_below(from), model.range(..from).count());
        let mut forward = expected().filter(|(id, _)| *id >= from);
        entries.walk(from, &mut |id, fields| {
            assert_eq!(forward.next(), Some((id, fields)));
            true
        });
        let mut backward = expected().rev().filter(|(id, _)| *id <= from);
        entries.walk_back(from, &mut |id, fields| {
            assert_eq!(backward.next(), Some((id, fields)));
            true
        });
        assert_eq!((forward.next(), backward.next()), (None, None));
    }
    let mut rebuilt = Entries::default();
    expected().for_each(|(id, fields)| assert!(rebuilt.insert(id, fields)));
    assert_eq!(entries.bytes(), rebuilt.bytes(), "the memory doesn't depend on history");
}

#[test]
fn entries_and_their_clones_equal_ordered_maps() {
    for seed in 0..12 {
        let (mut rng, mut entries, mut model) = (Rng::new(seed), Entries::default(), Model::new());
        let (mut last, mut fork) = (StreamId::MIN, (Entries::default(), Model::new()));
        for step in 0..1200 {
            match rng.below(40) + if step < 700 { 0 } else { 18 } {
                0..30 => {
                    let (ms, sequence) =
                        (rng.next_u64() >> (12 + rng.below(52)), rng.next_u64() >> rng.below(64));
                    let later = StreamId { ms: last.ms + 1 + ms, sequence };
                    last = last.next().filter(|_| rng.chance(1, 2)).unwrap_or(later);
                    let fields = random_fields(&mut rng);
                    assert_eq!(entries.insert(last, Fields::packed(&fields)), !model.contains_key(&last));
                    model.entry(last).or_insert(fields);
                }
                30..34 => {
                    let (id, fields) = (id_near(&model, &mut rng), random_fields(&mut rng));
                    assert_eq!(entries.insert(id, Fields::packed(&fields)), !model.contains_key(&id));
                    model.entry(id).or_insert(fields);
                }
                34 => {
                    let count_max = if step < 700 { 12 } else { 150 };
                    let count = rng.below(count_max) as usize;
                    let mut removed = entries.trim(count);
                    while removed.free_some(5) {}
                    (0..count).for_each(|_| _ = model.pop_first());
                }
                35 => entries.relocate(MovedRange::new(rng.below(50_000), 20_000)),
                _ => {
                    let id = id_near(&model, &mut rng);
                    assert_eq!(entries.remove(id), model.remove(&id).is_some());
                }
            }
            if step % 60 == 0 {
                assert_equal(&entries, &model, &mut rng);
                assert_equal(&fork.0, &fork.1, &mut rng);
                while fork.0.free_some(7) {}
                fork = (entries.clone(), model.clone());
            }
        }
    }
}

/// The blocks of tests are short, so the entries are long enough to pay for a block's header.
#[test]
fn accounted_memory_covers_the_blocks_even_after_deletions() {
    let id = |number: u64| StreamId { ms: 1_700_000_000_000 + number, sequence: 0 };
    let blocks = |entries: &Entries| entries.blocks.iter_from(0).count();
    let assert_covered = |entries: &Entries| {
        let allocated: usize = entries.blocks.iter_from(0).map(|(block, _)| block.allocated_bytes()).sum();
        assert!(allocated as u64 <= entries.bytes(), "{allocated} bytes count as {}", entries.bytes());
    };
    for value_bytes in [1030, 1240, 2000, 2050, 2750, 4100, 8200] {
        let fields = Fields::pack(&[b"sensor", b"7", b"comment", &vec![0; value_bytes]]);
        let mut entries = Entries::default();
        (0..600).for_each(|number| _ = entries.insert(id(number), Fields::packed(&fields)));
        assert_covered(&entries);
        let filled = blocks(&entries);
        (0..600).filter(|number| number % 6 > 0).for_each(|number| _ = entries.remove(id(number)));
        assert!(blocks(&entries) <= filled / 2, "{} of {filled} blocks are left", blocks(&entries));
        assert_covered(&entries);
    }
}

#[test]
fn entries_with_equal_field_names_share_them() {
    let (mut entries, name) = (Entries::default(), [b'n'; 1000]);
    for ms in 1..=600 {
        entries.insert(StreamId { ms, sequence: 0 }, Fields::packed(&Fields::pack(&[&name, b"value"])));
    }
    let stored: usize = entries.blocks.iter_from(0).map(|(block, _)| block.data_bytes()).sum();
    assert!(stored < 600 * name.len() / 5, "{stored} bytes");
}
