//! Estimates how much data a command walks over, so that a long command can be kept off the engine's thread.
//!
//! The unit is a byte of the values' unpacked size. Commands that take time in proportion to their arguments,
//! or that skip through a value, count as zero.

use crate::args::{integer, is};
use crate::families::documents;
use crate::id;
use crate::spec::{Flags, Group, KeyFlags, Spec};
use base::database::Database;

/// How a command's work follows from the sizes of the values that it reads.
#[derive(Clone, Copy)]
enum Walk {
    /// The command visits all of its values completely.
    Sum,
    /// The command looks up the smallest value's members in the other values.
    Smallest,
    /// The command compares every part of one value with every part of the other value.
    Product,
    /// The command visits the range of ranks that its arguments give.
    Ranks,
    /// The command visits the parts of documents that its paths select.
    Paths,
}

#[inline]
fn walk_of(spec: &Spec) -> Option<Walk> {
    if spec.flags.has(Flags::FAST) {
        return None;
    }
    match spec.id {
        id::SUNION
        | id::SUNIONSTORE
        | id::SDIFF
        | id::SDIFFSTORE
        | id::ZUNION
        | id::ZUNIONSTORE
        | id::ZDIFF
        | id::ZDIFFSTORE
        | id::ZRANGESTORE
        | id::SORT
        | id::SORT_RO
        | id::SMEMBERS
        | id::HGETALL
        | id::HKEYS
        | id::HVALS
        | id::DUMP
        | id::BITOP => Some(Walk::Sum),
        id::SINTER | id::SINTERSTORE | id::SINTERCARD | id::ZINTER | id::ZINTERSTORE | id::ZINTERCARD => {
            Some(Walk::Smallest)
        }
        id::LCS => Some(Walk::Product),
        id::LRANGE | id::ZRANGE | id::ZREVRANGE => Some(Walk::Ranks),
        _ => (spec.group == Group::Json).then_some(Walk::Paths),
    }
}

/// Whether [`walked_bytes`] can be above zero for this command.
#[inline]
pub fn may_walk(spec: &Spec) -> bool {
    walk_of(spec).is_some()
}

/// About how many bytes of the values in `db` the command would visit.
pub fn walked_bytes(spec: &Spec, args: &[&[u8]], db: &dyn Database) -> u64 {
    let Some(walk) = walk_of(spec) else { return 0 };
    let sources = spec.key_refs(args).into_iter().filter(|key| !key.flags.has(KeyFlags::OW));
    let sizes = sources.map(|key| db.key_info(args[key.index]).map_or(0, |info| info.unpacked_bytes));
    match walk {
        Walk::Sum => sizes.sum(),
        Walk::Paths => documents::walked_bytes(spec, args, db),
        Walk::Smallest => sizes.min().unwrap_or(0),
        Walk::Product => sizes.fold(1, u64::saturating_mul),
        Walk::Ranks => ranks(args, db).map_or(0, |(count, length)| sizes.sum::<u64>() / length * count),
    }
}

/// The number of elements that LRANGE or ZRANGE selects by rank, and the length of their collection. `None`
/// if the range is empty, or is by score or lexicographic.
fn ranks(args: &[&[u8]], db: &dyn Database) -> Option<(u64, u64)> {
    let [_, key, start, stop, options @ ..] = args else { return None };
    if options.iter().any(|option| is(option, "byscore") || is(option, "bylex")) {
        return None;
    }
    let length = match db.list(key) {
        Ok(list) => list?.len(),
        Err(_) => db.sorted_set(key).ok()??.len(),
    } as i64;
    let rank = |arg| integer(arg).ok().map(|rank| if rank < 0 { rank + length } else { rank });
    let (first, last) = (rank(start)?.max(0), rank(stop)?.min(length - 1));
    (first <= last).then(|| ((last - first + 1) as u64, length as u64))
}
