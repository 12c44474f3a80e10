//! Client-visible guarantees of available databases, after healing: each acknowledged increment counts
//! exactly once, a member that was added and never removed is present, and a member removed by a client that
//! had observed it stays removed.
//!
//! An acknowledged write is at first on one disk only, or with `appendfsync everysec` not even there yet. If
//! that disk or its power was lost later, the write may or may not have been propagated, so it may count or
//! not.

use super::Violation;
use crate::history::{AvailableAction, AvailableHistory, AvailableOp, History, Outcome, Reply};
use crate::world::MILLI;
use base::{OrdMap, OrdSet};

/// Checks the final reads against the operations.
pub fn check(history: &History) -> Vec<Violation> {
    let available = &history.available;
    let Some(read) = available.final_reads.first() else { return Vec::new() };
    let mut violations = Vec::new();
    for (counter, sum) in read.counts.iter().flatten().enumerate() {
        violations.extend(wrong_sum(history, counter, *sum));
    }
    if let Some(members) = &read.members {
        violations.extend(wrong_members(history, members));
    }
    violations
}

fn violation(text: String) -> Violation {
    Violation::new("available", text)
}

/// True if the operation was acknowledged and lies in no loss window.
fn is_durable(history: &History, op: &AvailableOp) -> bool {
    matches!(op.outcome, Outcome::Done(_)) && !history.available.may_have_lost(op.host, op.called)
}

fn wrong_sum(history: &History, counter: usize, sum: i64) -> Option<Violation> {
    let (mut least, mut most) = (0, 0);
    for op in &history.available.ops {
        let AvailableAction::Increment { counter: of, by } = op.action else { continue };
        if of == counter && op.outcome != Outcome::Rejected {
            most += by;
            least += if is_durable(history, op) { by } else { 0 };
        }
    }
    let is_right = (least..=most).contains(&sum);
    (!is_right).then(|| violation(format!("counter {counter} is {sum}, and must be from {least} to {most}")))
}

/// Describes all operations on a member.
fn describe(available: &AvailableHistory, member: u64) -> String {
    let is_about = |op: &&AvailableOp| match op.action {
        AvailableAction::Add(of) | AvailableAction::Remove(of) => of == member,
        AvailableAction::Increment { .. } => false,
    };
    let line = |AvailableOp { action, host, called, outcome }: &AvailableOp| {
        format!("{action:?} on host {host} at {} ms: {outcome:?}", called / MILLI)
    };
    available.ops.iter().filter(is_about).map(line).collect::<Vec<_>>().join(", ")
}

fn wrong_members(history: &History, members: &OrdSet<u64>) -> Vec<Violation> {
    let mut removed: OrdMap<u64, bool> = OrdMap::new();
    for op in &history.available.ops {
        if let AvailableAction::Remove(member) = op.action
            && op.outcome != Outcome::Rejected
        {
            let surely = is_durable(history, op) && op.outcome == Outcome::Done(Reply::Integer(1));
            *removed.entry(member).or_default() |= surely;
        }
    }
    let (mut violations, available) = (Vec::new(), &history.available);
    for op in &available.ops {
        let AvailableAction::Add(member) = op.action else { continue };
        let is_there = members.contains(&member);
        match removed.get(&member) {
            Some(true) if is_there => {
                violations.push(violation(format!(
                    "member {member} was removed and has reappeared: {}",
                    describe(available, member)
                )));
            }
            None if !is_there && is_durable(history, op) => {
                violations.push(violation(format!(
                    "member {member} was added, never removed, and is lost: {}",
                    describe(available, member)
                )));
            }
            None if is_there && op.outcome == Outcome::Rejected => {
                violations.push(violation(format!("member {member} was rejected but is present")));
            }
            _ => {}
        }
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::{FinalRead, LossWindow};

    fn count_violations(
        ops: &[(AvailableAction, i64)],
        count: i64,
        members: &[u64],
        losses: &[(usize, u64)],
    ) -> usize {
        let op = |(action, reply): &(AvailableAction, i64)| AvailableOp {
            action: *action,
            host: 1,
            called: 5,
            outcome: Outcome::Done(Reply::Integer(*reply)),
        };
        let read = FinalRead { counts: Some(vec![count]), members: Some(members.iter().copied().collect()) };
        let losses =
            losses.iter().map(|(host, until)| LossWindow { host: *host, from: 3, until: *until }).collect();
        let ops = ops.iter().map(op).collect();
        let available =
            AvailableHistory { ops, final_reads: vec![read], losses, ..AvailableHistory::default() };
        check(&History { available, ..History::default() }).len()
    }

    #[test]
    fn lost_and_doubled_increments_are_detected() {
        let by = |by| (AvailableAction::Increment { counter: 0, by }, by);
        assert_eq!(count_violations(&[by(2), by(3)], 5, &[], &[]), 0);
        assert_eq!(count_violations(&[by(2), by(3)], 3, &[], &[]), 1);
        assert_eq!(count_violations(&[by(2), by(3)], 7, &[], &[]), 1);
        assert_eq!(count_violations(&[by(2), by(3)], 3, &[], &[(1, 6)]), 0, "its disk was lost later");
        assert_eq!(count_violations(&[by(2), by(3)], 3, &[], &[(1, 4), (2, 9)]), 1);
    }

    #[test]
    fn resurrected_and_lost_members_are_detected() {
        let (add, remove) = ((AvailableAction::Add(7), 1), (AvailableAction::Remove(7), 1));
        assert_eq!(count_violations(&[add], 0, &[7], &[]), 0);
        assert_eq!(count_violations(&[add], 0, &[], &[]), 1);
        assert_eq!(count_violations(&[add, remove], 0, &[], &[]), 0);
        assert_eq!(count_violations(&[add, remove], 0, &[7], &[]), 1);
    }
}
