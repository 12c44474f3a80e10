//! A packed tree behaves like a vector of strings, and takes no more memory than it accounts for.

use super::{Entry, Head, PackedLeaf, PackedTree};
use crate::compaction::MovedRange;
use crate::tree::INLINE_BYTES_MAX;
use base::Rng;

impl Head for u64 {
    type Key = u64;

    fn key(self) -> u64 {
        self
    }
}

type Model = Vec<(u64, Vec<u8>)>;

fn tree_of(model: &[(u64, Vec<u8>)]) -> PackedTree<u64> {
    model.iter().map(|(head, bytes)| Entry::new(*head, bytes)).collect()
}

fn assert_matches(tree: &PackedTree<u64>, model: &[(u64, Vec<u8>)]) {
    tree.check(|_, _| true);
    let expected = || model.iter().map(|(head, bytes)| (*head, &bytes[..]));
    assert!(tree.iter().map(|entry| (entry.head, entry.bytes)).eq(expected()));
    let backwards = tree.iter_back_from(model.len().saturating_sub(1));
    assert!(backwards.map(|entry| (entry.head, entry.bytes)).eq(expected().rev()));
    assert_eq!(tree.bytes(), tree_of(model).bytes(), "the memory depends only on the elements");
}

/// An element that is long with a probability of `long_quarters` / 4.
fn element(rng: &mut Rng, long_quarters: u64) -> (u64, Vec<u8>) {
    let length = match rng.below(4) {
        _ if rng.below(4) < long_quarters => INLINE_BYTES_MAX + 1 + rng.below(3) as usize,
        0 => INLINE_BYTES_MAX - rng.below(3) as usize,
        _ => rng.below(20) as usize,
    };
    let head = rng.below(u64::MAX);
    (head, head.to_le_bytes().into_iter().cycle().take(length).collect())
}

#[test]
fn a_packed_tree_matches_a_vector_and_clones_are_isolated() {
    for seed in 0..10 {
        let rng = &mut Rng::new(seed);
        let mut model: Model = (0..seed * 200).map(|_| element(rng, seed % 5)).collect();
        let mut tree = tree_of(&model);
        for _ in 0..30 {
            let copy = (rng.below(3) == 0).then(|| (tree.clone(), model.clone()));
            let (operation, place) = (rng.below(5), rng.below(3));
            for _ in 0..if operation == 4 { 3 } else { rng.below(200) } {
                let rank = [0, model.len(), rng.below(model.len() as u64 + 1) as usize][place as usize];
                let ((head, bytes), existing) = (element(rng, seed % 5), model.len().checked_sub(1));
                match (operation, existing.map(|last| rank.min(last))) {
                    (2, Some(rank)) => {
                        tree.remove(rank);
                        model.remove(rank);
                    }
                    (3, Some(rank)) => {
                        tree.replace(rank, Entry::new(head, &bytes));
                        model[rank] = (head, bytes);
                    }
                    (4, Some(rank)) => {
                        let end = model.len().min(rank + rng.below(300) as usize);
                        let removed = Model::from_iter(model.drain(rank..end));
                        match rng.below(2) {
                            0 => tree.remove_few(rank, removed.len()),
                            _ => assert_matches(&tree.remove_range(rank, removed.len()), &removed),
                        }
                        tree.relocate(MovedRange::ALL);
                    }
                    _ => {
                        tree.insert(rank, Entry::new(head, &bytes));
                        model.insert(rank, (head, bytes));
                    }
                }
            }
            assert_matches(&tree, &model);
            copy.into_iter().for_each(|(tree, model)| assert_matches(&tree, &model));
        }
    }
}

#[test]
fn the_accounted_memory_covers_the_allocated_memory() {
    fn assert_close(tree: &PackedTree<u64>, what: &str) {
        let (accounted, allocated) =
            (tree.bytes() as usize, tree.allocated_bytes(PackedLeaf::allocated_bytes));
        assert!((allocated..allocated * 3 / 2).contains(&accounted), "{what}: {accounted} for {allocated}");
    }
    let rng = &mut Rng::new(1);
    for length in [0, 6, 22, 70, INLINE_BYTES_MAX, INLINE_BYTES_MAX + 1, 1100] {
        for place in 0..3 {
            let (mut tree, bytes) = (PackedTree::default(), vec![7; length]);
            for count in 0..4000 {
                tree.insert([0, count, rng.below(count as u64 + 1) as usize][place], Entry::new(0, &bytes));
            }
            assert_close(&tree, &format!("{length} bytes inserted at place {place}"));
            while tree.len() > 1000 {
                tree.remove(rng.below(tree.len() as u64) as usize);
                if tree.len().is_multiple_of(500) {
                    assert_close(&tree, &format!("{} elements of {length} bytes left", tree.len()));
                }
            }
        }
    }
}
