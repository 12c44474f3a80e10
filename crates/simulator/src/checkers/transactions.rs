//! MULTI, EXEC and WATCH: a transaction takes effect atomically and at most once, and with WATCH only if the
//! watched values are unchanged. A pair of accounts is modelled as one object whose operations are whole
//! transactions, and checked with `super::linearizability`. This implies that transfers preserve the sum. The
//! model is the same whether the accounts are on one shard or two.

use super::Violation;
use super::linearizability::{self, Call, Model, Verdict};
use crate::history::{AccountAction, History, Pair};
use crate::workload::accounts::transferred;

/// The most configurations that the search may visit for one pair.
const CONFIGURATIONS_MAX: usize = 1_000_000;

/// Checks every pair of accounts.
pub fn check(history: &History) -> Vec<Violation> {
    let check_all = |kind, pairs: &[Vec<Call<AccountAction, Pair>>]| {
        pairs.iter().enumerate().filter_map(|(pair, calls)| check_pair(kind, pair, calls)).collect::<Vec<_>>()
    };
    [check_all("accounts", &history.accounts), check_all("accounts on two shards", &history.cross_shard)]
        .concat()
}

/// Checks the calls on one pair.
pub(super) fn check_pair(kind: &str, pair: usize, calls: &[Call<AccountAction, Pair>]) -> Option<Violation> {
    let describe = |indexes: &[usize]| {
        let line = |&call: &usize| {
            let Call { called, returned, action, reply, .. } = &calls[call];
            let millis = |nanos: u64| nanos as f64 / 1e6;
            let until = returned.map(millis);
            format!("\n    {:.3} to {until:?} ms {action:?} -> {reply:?}", millis(*called))
        };
        indexes.iter().map(line).collect::<String>()
    };
    let message = match linearizability::check(&Accounts, calls, CONFIGURATIONS_MAX) {
        Verdict::Linearizable => return None,
        Verdict::Undecided => "the linearizability search exceeded its limit".to_string(),
        Verdict::Violated { explained, stuck } => format!(
            "not linearizable; the longest valid prefix has {} calls and ends with:{}\n  and then none of these can follow:{}",
            explained.len(),
            describe(&explained[explained.len().saturating_sub(12)..]),
            describe(&stuck)
        ),
    };
    Some(Violation::new("transactions", format!("pair {pair} of {kind}: {message}")))
}

/// The model: two accounts that start at zero.
struct Accounts;

impl Model for Accounts {
    type State = Pair;
    type Action = AccountAction;
    type Reply = Pair;

    fn start(&self) -> Pair {
        (0, 0)
    }

    fn step(&self, state: &Pair, action: &AccountAction, reply: Option<&Pair>, next: &mut Vec<Pair>) {
        let after = match *action {
            AccountAction::Read => *state,
            AccountAction::Transfer(by) => transferred(*state, by),
            AccountAction::WatchedTransfer(seen, by) if seen == *state => transferred(seen, by),
            // The watch fails, so nothing changes. A successful reply is impossible in this state.
            AccountAction::WatchedTransfer(..) if reply.is_none() => *state,
            AccountAction::WatchedTransfer(..) => return,
            AccountAction::Add(by) => (state.0 + by, state.1),
            AccountAction::ReadFirst => *state,
        };
        let of_first = matches!(action, AccountAction::Add(_) | AccountAction::ReadFirst);
        if reply.is_none_or(|reply| *reply == after || of_first && reply.0 == after.0) {
            next.push(after);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::linearizability::Call;
    use super::check;
    use crate::history::{AccountAction, History, Pair};

    /// A history of non-overlapping calls. No reply means an unknown outcome.
    fn sequential(calls: &[(AccountAction, Option<Pair>)]) -> History {
        let call = |(at, (action, reply)): (u64, &(AccountAction, Option<Pair>))| Call {
            called: at * 2,
            returned: reply.map(|_| at * 2 + 1),
            action: *action,
            reply: *reply,
            after: None,
        };
        let accounts = vec![(0..).zip(calls).map(call).collect()];
        History { accounts, ..History::default() }
    }

    #[test]
    fn atomic_history_passes() {
        let calls = [
            (AccountAction::Read, Some((0, 0))),
            (AccountAction::Transfer(5), Some((-5, 5))),
            (AccountAction::WatchedTransfer((-5, 5), 2), Some((-7, 7))),
            (AccountAction::Transfer(1), None),
            (AccountAction::WatchedTransfer((-7, 7), 9), None),
            (AccountAction::Read, Some((-8, 8))),
        ];
        assert_eq!(check(&sequential(&calls)), []);
    }

    #[test]
    fn missed_watch_conflict_is_detected() {
        let calls = [
            (AccountAction::Transfer(5), Some((-5, 5))),
            (AccountAction::WatchedTransfer((0, 0), 2), Some((-2, 2))),
        ];
        assert_eq!(check(&sequential(&calls)).len(), 1);
    }

    #[test]
    fn partial_and_repeated_transactions_are_detected() {
        for seen in [(-5, 0), (-10, 10)] {
            let calls = [(AccountAction::Transfer(5), None), (AccountAction::Read, Some(seen))];
            assert_eq!(check(&sequential(&calls)).len(), 1);
        }
    }
}
