use super::*;
use crate::element::{Content, Counter, Deadline, Payload, Register, Stamp, Ttl};
use crate::generation::{Generation, Label};
use alloc::collections::BTreeMap;
use alloc::{format, vec};
use base::{Dot, NodeId, Origin, Rng};

type Model = BTreeMap<(u64, Vec<u8>), Elements>;

/// A number of any magnitude.
fn number(rng: &mut Rng) -> u64 {
    rng.next_u64() >> rng.below(64)
}

/// An element of any kind, with any combination of optional fields.
fn element(rng: &mut Rng) -> Element {
    let origin = |rng: &mut Rng| Origin { node: NodeId(rng.below(3) as u32), incarnation: rng.below(20) };
    let deadline = |rng: &mut Rng| Deadline(if rng.chance(1, 3) { number(rng) } else { 0 });
    let dot = Dot { origin: origin(rng), sequence: number(rng) };
    let generation = Generation(u64::MAX / (1 + rng.below(4)));
    let label = rng.chance(3, 4).then(|| Label { written_ms: number(rng) >> 16, generation });
    let ttl = Ttl { key: deadline(rng), field: deadline(rng), label };
    let value = vec![7; if rng.chance(1, 4) { rng.below(300) } else { rng.below(30) } as usize];
    let stamp = Stamp { time: number(rng), origin: if rng.chance(1, 4) { origin(rng) } else { dot.origin } };
    let content = match rng.below(3) {
        0 => Content::Member,
        1 => Content::Register(Register { stamp, value: &value }),
        _ => Content::Counter(Counter { chain: dot, sequence: 1, ..Counter::default() }),
    };
    let payload = Payload { ttl, content };
    if rng.chance(1, 8) { Element::copy(dot, dot, &payload) } else { Element::new(dot, &payload) }
}

fn set(map: &mut PartMap, model: &mut Model, name: &[u8], new: Elements) {
    let hash = map.hasher.of(name);
    let before = model.remove(&(hash, name.to_vec())).unwrap_or_default();
    map.edit(hash, name, &mut Vec::new(), |elements| {
        assert_eq!(*elements, before);
        elements.clone_from(&new);
    });
    assert_eq!(map.get(hash, name)[..], new[..]);
    model.extend((!new.is_empty()).then(|| ((hash, name.to_vec()), new)));
    assert_eq!(map.len(), model.len());
}

fn assert_range(map: &PartMap, model: &Model, first: u64, last: u64) {
    let found = map.range(first, last).map(|(hash, name, all)| ((hash, name.to_vec()), all.to_vec()));
    let expected = model.iter().filter(|((hash, _), _)| (first..=last).contains(hash));
    assert!(found.eq(expected.map(|(part, elements)| (part.clone(), elements.to_vec()))));
}

#[test]
fn parts_keep_their_order_and_every_byte_of_their_elements() {
    let mut rng = Rng::new(1);
    let (mut map, mut model) = (PartMap::new(Hasher::new([1, 2])), Model::new());
    for step in 0..8_000 {
        let number = rng.below(300) as usize;
        let name = vec![b'n'; number];
        let name = if number.is_multiple_of(4) { name } else { format!("{number}").into_bytes() };
        let new = (0..rng.below(4)).map(|_| element(&mut rng)).collect();
        set(&mut map, &mut model, &name, new);
        if step % 200 == 0 {
            let mut cursor = PartCursor::default();
            while !map.relocate(&mut cursor, &mut 500) {}
            let (hash, other) = (map.hasher.of(&name), rng.next_u64());
            for (first, last) in [(0, u64::MAX), (hash, hash), (hash.min(other), hash.max(other))] {
                assert_range(&map, &model, first, last);
            }
        }
    }
    for (_, name) in model.clone().into_keys() {
        set(&mut map, &mut model, &name, Elements::new());
    }
    assert!(map.long.is_none() && map.leaves.range(0, u64::MAX).all(|leaf| leaf.bytes.capacity() == 0));
}

#[test]
fn names_with_equal_tags_are_ordered_by_their_whole_hashes() {
    let (hasher, mut rng) = (Hasher::new([1, 2]), Rng::new(2));
    let mut names: Vec<[u8; 4]> = (0..20_000u32).map(u32::to_le_bytes).collect();
    names.sort_by_cached_key(|name| tag_of(hasher.of(name)));
    let tied = names.chunk_by(|one, other| tag_of(hasher.of(one)) == tag_of(hasher.of(other)));
    let (mut map, mut model) = (PartMap::new(hasher), Model::new());
    for name in tied.filter(|names| names.len() > 1).flatten() {
        let member = Payload { ttl: Ttl::default(), content: Content::Member };
        let dot = Dot { sequence: number(&mut rng), ..Dot::default() };
        set(&mut map, &mut model, name, [Element::new(dot, &member)].into());
    }
    assert!(model.len() >= 8, "{}", model.len());
    for (hash, _) in model.keys() {
        assert_range(&map, &model, *hash, u64::MAX);
        assert_range(&map, &model, 0, *hash);
    }
}

#[test]
fn the_dictionary_forgets_origins_without_elements() {
    let (mut map, mut model) = (PartMap::new(Hasher::new([1, 2])), Model::new());
    for incarnation in 0..100 {
        let dot = Dot { origin: Origin { node: NodeId(1), incarnation }, sequence: 1 };
        let member = Element::new(dot, &Payload { ttl: Ttl::default(), content: Content::Member });
        set(&mut map, &mut model, &[incarnation as u8 % 2], [member].into());
    }
    assert_eq!(map.dictionary.len(), 2);
}
