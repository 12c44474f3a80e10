//! Checks the guarantees that applications need of an available database, beyond convergence. After healing:
//!
//! - Limiter: every counter has a TTL, if each client that counted a first request has set one.
//! - Sessions, presence, bitmap and tokens: a removed item stays removed, even if another client has extended
//!   its TTL. An item that was added and not removed is present.
//! - Cart: an item that was added well after the cart's deadline is present, through whichever node it was
//!   added.

use super::Violation;
use crate::history::patterns::{CART_TTL_MS, Pattern, PatternOp, Step};
use crate::history::{History, Outcome, Reply};
use crate::world::MILLI;
use base::{OrdMap, OrdSet};

/// How far correct clocks may differ, with a margin.
const SKEW: u64 = 700 * MILLI;

/// Checks the final reads against the writes.
pub fn check(history: &History) -> Vec<Violation> {
    let check = |(pattern, left): (&Pattern, &OrdSet<u64>)| {
        let ops: Vec<&PatternOp> = history.patterns.ops.iter().filter(|op| op.pattern == *pattern).collect();
        let (name, wrong) = match pattern {
            Pattern::Limiter => ("limiter", counter_without_ttl(history, &ops, left)),
            Pattern::Sessions => ("sessions", wrong_item(history, &ops, left)),
            Pattern::Cart => ("cart", lost_late_item(history, &ops, left)),
            Pattern::Presence => ("presence", wrong_item(history, &ops, left)),
            Pattern::Bitmap => ("bitmap", wrong_item(history, &ops, left)),
            Pattern::Tokens => ("tokens", wrong_item(history, &ops, left)),
        };
        wrong.map(|text| Violation::new(name, text))
    };
    history.patterns.left.iter().filter_map(check).collect()
}

fn is_durable(history: &History, op: &PatternOp) -> bool {
    matches!(op.outcome, Outcome::Done(_)) && !history.available.may_have_lost(op.host, op.called)
}

fn counter_without_ttl(history: &History, ops: &[&PatternOp], left: &OrdSet<u64>) -> Option<String> {
    left.iter().find_map(|key| {
        let ops = || ops.iter().filter(|op| op.key == *key && op.outcome != Outcome::Rejected);
        let count = |step| {
            ops().filter(|op| op.step == step && op.outcome == Outcome::Done(Reply::Integer(1))).count()
        };
        // A client that loses its connection between INCR and PEXPIRE leaves a counter without a TTL in Redis
        // too.
        let is_complete = count(Step::Add) == count(Step::Expire) && ops().all(|op| is_durable(history, op));
        is_complete.then(|| format!("counter {key} has no TTL: {:?}", ops().collect::<Vec<_>>()))
    })
}

fn wrong_item(history: &History, ops: &[&PatternOp], left: &OrdSet<u64>) -> Option<String> {
    let removals = ops.iter().filter(|op| op.step == Step::Remove && op.outcome != Outcome::Rejected);
    let removals: OrdMap<u64, &PatternOp> = removals.map(|op| (op.item, *op)).collect();
    ops.iter().filter(|op| op.step == Step::Add).find_map(|added| {
        let is_there = left.contains(&added.item);
        match removals.get(&added.item) {
            Some(removed) if is_there && is_durable(history, removed) => {
                Some(format!("an item has returned after {removed:?}"))
            }
            None if !is_there && is_durable(history, added) && !history.patterns.had_wrong_clock => {
                Some(format!("the item of {added:?} is lost"))
            }
            _ => None,
        }
    })
}

fn lost_late_item(history: &History, ops: &[&PatternOp], left: &OrdSet<u64>) -> Option<String> {
    let expiries: OrdMap<u64, &PatternOp> =
        ops.iter().filter(|op| op.step == Step::Expire).map(|op| (op.key, *op)).collect();
    let is_late = |added: &PatternOp| {
        expiries.get(&added.key).is_none_or(|expiry| {
            matches!(expiry.outcome, Outcome::Done(_))
                && added.called > expiry.returned + CART_TTL_MS * MILLI + SKEW
        })
    };
    let mut added = ops.iter().filter(|op| op.step == Step::Add && !history.patterns.had_wrong_clock);
    let lost = added.find(|op| is_late(op) && is_durable(history, op) && !left.contains(&op.item))?;
    Some(format!("the item of {lost:?} is lost, with {:?}", expiries.get(&lost.key)))
}
