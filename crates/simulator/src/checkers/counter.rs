//! Every acknowledged INCR takes effect exactly once, in real-time order: no two get the same reply, and one
//! sent after another's reply gets a higher number. The reasoning is that of Jepsen's `counter` and
//! `unique-ids` workloads. A forwarded request that is executed twice shows in the final value.

use super::Violation;
use crate::history::{History, Operation, Outcome, Reply};
use base::OrdMap;

/// Checks the counter that all clients share.
pub fn check(history: &History) -> Vec<Violation> {
    let mut violations = Vec::new();
    violations.extend(duplicate_reply(&history.counter));
    violations.extend(out_of_order(&history.counter));
    if let Some(read) = &history.counter_read {
        violations.extend(wrong_sum(&history.counter, read));
    }
    violations
}

/// The acknowledged calls, as (called, returned, number).
fn acknowledged(calls: &[Operation<()>]) -> impl Iterator<Item = (u64, u64, i64)> {
    calls.iter().filter_map(|call| match call.outcome {
        Outcome::Done(Reply::Integer(number)) => Some((call.called, call.returned, number)),
        _ => None,
    })
}

fn duplicate_reply(calls: &[Operation<()>]) -> Option<Violation> {
    let mut seen = OrdMap::new();
    acknowledged(calls).find_map(|(called, _, number)| {
        let before = seen.insert(number, called)?;
        let text = format!("two INCRs returned {number}: those sent at {before} and {called} ns");
        Some(Violation::new("counter", text))
    })
}

fn out_of_order(calls: &[Operation<()>]) -> Option<Violation> {
    let mut by_call: Vec<_> = acknowledged(calls).collect();
    let mut by_return = by_call.clone();
    by_call.sort_by_key(|&(called, _, _)| called);
    by_return.sort_by_key(|&(_, returned, _)| returned);
    let mut completed = by_return.into_iter().peekable();
    let mut highest: Option<(i64, u64)> = None;
    for (called, _, number) in by_call {
        while let Some((_, returned, earlier)) = completed.next_if(|&(_, returned, _)| returned < called) {
            highest = highest.max(Some((earlier, returned)));
        }
        if let Some((earlier, returned)) = highest
            && number <= earlier
        {
            let text = format!(
                "INCR sent at {called} ns returned {number}, but {earlier} had been received at {returned} ns"
            );
            return Some(Violation::new("counter", text));
        }
    }
    None
}

fn wrong_sum(calls: &[Operation<()>], read: &Reply) -> Option<Violation> {
    let acknowledged_count = acknowledged(calls).count() as i64;
    let unknown =
        calls.iter().filter(|call| matches!(call.outcome, Outcome::Unknown | Outcome::Pending)).count()
            as i64;
    let sum = match read {
        Reply::Nil => 0,
        Reply::Value(digits) => std::str::from_utf8(digits).ok()?.parse().ok()?,
        _ => return Some(Violation::new("counter", format!("GET answered {read:?}"))),
    };
    if (acknowledged_count..=acknowledged_count + unknown).contains(&sum) {
        return None;
    }
    let text = format!(
        "the counter is {sum}, but {acknowledged_count} INCR were acknowledged and {unknown} more may have happened"
    );
    Some(Violation::new("counter", text))
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::history::{History, Operation, Outcome, Reply};

    fn increments(replies: &[(u64, u64, Option<i64>)], sum: i64) -> History {
        let counter = replies
            .iter()
            .map(|&(called, returned, reply)| Operation {
                client: 0,
                action: (),
                called,
                returned,
                outcome: reply.map_or(Outcome::Unknown, |number| Outcome::Done(Reply::Integer(number))),
                after: None,
            })
            .collect();
        let read = Reply::Value(sum.to_string().into_bytes());
        History { counter, counter_read: Some(read), ..History::default() }
    }

    #[test]
    fn correct_history_passes() {
        let history = increments(&[(0, 5, Some(2)), (1, 4, Some(1)), (6, 9, Some(4)), (2, 0, None)], 4);
        assert!(check(&history).is_empty(), "{:?}", check(&history));
    }

    #[test]
    fn double_increment_is_detected() {
        assert_eq!(check(&increments(&[(0, 1, Some(1)), (2, 3, Some(3))], 3)).len(), 1);
    }

    #[test]
    fn lost_increment_is_detected() {
        assert_eq!(check(&increments(&[(0, 1, Some(1)), (2, 3, Some(2))], 1)).len(), 1);
    }

    #[test]
    fn duplicate_reply_is_detected() {
        assert_eq!(check(&increments(&[(0, 5, Some(1)), (0, 5, Some(1)), (0, 5, None)], 2)).len(), 1);
    }

    #[test]
    fn stale_reply_is_detected() {
        assert_eq!(check(&increments(&[(0, 1, Some(2)), (2, 3, Some(1))], 2)).len(), 1);
    }
}
