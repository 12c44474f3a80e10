//! Estimates how much data a command walks over, so that a long one can be kept off the engine's thread.
//!
//! The unit is a byte of the values' memory. Commands that take time in proportion to their arguments, or
//! that skip through a value, count as zero.

use crate::args::{integer, is};
use crate::families::documents;
use crate::id;
use crate::spec::{Flags, Group, KeyFlags, Spec};
use base::database::Database;

/// How a command's work follows from the sizes of the values that it reads.
#[derive(Clone, Copy)]
enum Walk {
    /// It visits them all.
    Sum,
    /// It looks up the smallest one's members in the others.
    Smallest,
    /// It compares every part of one with every part of the other.
    Product,
    /// It visits the range of ranks that follows its key.
    Ranks,
    /// It visits what its paths select in documents.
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
    let sizes = sources.map(|key| db.key_info(args[key.index]).map_or(0, |info| info.memory_bytes));
    match walk {
        Walk::Sum => sizes.sum(),
        Walk::Paths => documents::walked_bytes(spec, args, db),
        Walk::Smallest => sizes.min().unwrap_or(0),
        Walk::Product => sizes.fold(1, u64::saturating_mul),
        Walk::Ranks => ranks(args, db).map_or(0, |(count, length)| sizes.sum::<u64>() / length * count),
    }
}

/// The number of elements in the range that LRANGE or ZRANGE selects by rank, and in their collection. `None`
/// if that range is empty, or isn't one of ranks.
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
