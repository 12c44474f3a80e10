//! Capacities for the vectors of which a keyspace has millions. An allocator rounds each allocation up to a
//! size class, so a vector that grows by one class at a time wastes the least and is moved the least.

/// The distance between the smallest size classes.
const STEP_MIN: usize = 16;
/// The size of a page of memory. The unused pages at the end of a large allocation aren't resident.
const STEP_MAX: usize = 4096;

/// The memory of an allocation of `bytes`. Common allocators have four size classes for each power of two.
#[inline]
pub(crate) fn size_class(bytes: usize) -> usize {
    let step = (bytes.next_power_of_two() / 8).clamp(STEP_MIN, STEP_MAX);
    (bytes + step - 1) & !(step - 1)
}

/// The number of items that fit into the size class of `len` items.
#[inline]
fn fitting<T>(len: usize) -> usize {
    size_class(len * size_of::<T>()) / size_of::<T>()
}

/// Makes room for `more` items, and for as many further items as fit into the same size class.
#[inline]
pub(crate) fn reserve<T>(items: &mut Vec<T>, more: usize) {
    if items.len() + more > items.capacity() {
        items.reserve_exact(fitting::<T>(items.len() + more) - items.len());
    }
}

/// Moves the items into a smaller size class, if they fit there with an eighth to spare. `Vec::shrink_to`
/// wouldn't do, because mimalloc keeps an allocation that stays half full.
#[inline]
pub(crate) fn shrink<T>(items: &mut Vec<T>) {
    if fitting::<T>(items.len() + items.len() / 8 + 1) < items.capacity() {
        let mut moved = Vec::with_capacity(fitting::<T>(items.len()));
        moved.append(items);
        *items = moved;
    }
}

#[cfg(test)]
mod tests {
    use super::{reserve, shrink, size_class};

    #[test]
    fn there_are_four_classes_for_each_power_of_two() {
        let sizes = [0, 1, 16, 17, 128, 129, 1024, 1025, 1537, 100_000];
        assert_eq!(sizes.map(size_class), [0, 16, 16, 32, 128, 160, 1024, 1280, 1792, 102_400]);
    }

    #[test]
    fn capacity_follows_the_length_and_is_stable_at_any_length() {
        let mut items = Vec::<[u64; 3]>::new();
        let push_and_pop = |items: &mut Vec<[u64; 3]>| {
            reserve(items, 1);
            items.push([0; 3]);
            let capacity = items.capacity();
            items.pop();
            shrink(items);
            assert_eq!(items.capacity(), capacity);
            assert!(capacity <= items.len() * 3 / 2 + 2, "{capacity} for {}", items.len());
        };
        for _ in 0..300 {
            push_and_pop(&mut items);
            items.push([0; 3]);
        }
        while items.pop().is_some() {
            shrink(&mut items);
            push_and_pop(&mut items);
        }
    }
}
