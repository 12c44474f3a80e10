//! A key with a TTL exists until its expiry time and not afterwards, within the clock tolerance. A node whose
//! clock is further off neither leads nor expires keys, so one clock that is ten years ahead deletes nothing.
//! A key that was observed as expired never reappears.
//!
//! While all clocks are ahead, keys expire at any time. While they are behind, keys only expire late.

use super::Violation;
use crate::history::{History, Outcome, TtlKey, WrongClocks};

const MILLI: u64 = 1_000_000;
/// The allowed error of a shard's time: two leaders' clocks, each within 500 ms of the majority's, plus the
/// majority's own error.
const TOLERANCE: u64 = 1_300 * MILLI;

/// Checks the keys that were written with a TTL.
pub fn check(history: &History) -> Vec<Violation> {
    history
        .ttl_keys
        .iter()
        .enumerate()
        .filter_map(|(number, key)| check_key(number, key, history.wrong_clocks))
        .collect()
}

fn check_key(number: usize, key: &TtlKey, wrong_clocks: Option<WrongClocks>) -> Option<Violation> {
    if !matches!(key.outcome, Outcome::Done(_)) {
        return None;
    }
    let ttl = key.millis * MILLI;
    // The write took effect between its call and its reply.
    let (early, late) = ((key.called + ttl).saturating_sub(TOLERANCE), key.returned + ttl + TOLERANCE);
    let (too_early, too_late) = match wrong_clocks.map(|wrong| (wrong.until + 2 * TOLERANCE, wrong.are_ahead))
    {
        Some((until, true)) if key.called < until => (0, u64::MAX),
        Some((until, false)) => (early, late.max(until)),
        _ => (early, late),
    };
    // A TTL that began by the wrong time ends when the clocks are set forward.
    let believed = wrong_clocks.filter(|wrong| {
        wrong.believed_since.is_some_and(|since| since < key.returned && key.called < wrong.until + TOLERANCE)
    });
    let too_early = believed.map_or(too_early, |wrong| too_early.min(wrong.until));
    let mut gone: Option<u64> = None;
    let mut reads = key.reads.clone();
    reads.sort_unstable();
    for &(called, returned, alive) in &reads {
        let what = if alive && called > too_late {
            "is still there"
        } else if !alive && called > key.returned && returned < too_early {
            "is gone already"
        } else if alive && gone.is_some_and(|gone| gone < called) {
            "is back"
        } else {
            if !alive && called > key.returned {
                gone = Some(gone.map_or(returned, |gone| gone.min(returned)));
            }
            continue;
        };
        let text = format!(
            "TTL key {number}, written at {}..{} ms with a TTL of {} ms, {what} at {}..{} ms",
            key.called / MILLI,
            key.returned / MILLI,
            key.millis,
            called / MILLI,
            returned / MILLI
        );
        return Some(Violation::new("expiry", text));
    }
    None
}

#[cfg(test)]
mod tests {
    use super::{MILLI, check};
    use crate::history::{History, Outcome, Reply, TtlKey};

    /// A key written at 1000..1010 ms with a TTL of 5000 ms, and read at the given milliseconds.
    fn read_at(reads: &[(u64, bool)]) -> History {
        let reads = reads.iter().map(|&(at, alive)| (at * MILLI, (at + 2) * MILLI, alive)).collect();
        let outcome = Outcome::Done(Reply::Ok);
        let key = TtlKey { called: 1_000 * MILLI, returned: 1_010 * MILLI, outcome, millis: 5_000, reads };
        History { ttl_keys: vec![key], ..History::default() }
    }

    #[test]
    fn expiry_within_the_clock_tolerance_passes() {
        assert!(check(&read_at(&[(1_020, true), (5_900, true), (6_100, false), (9_000, false)])).is_empty());
        assert!(check(&read_at(&[(1_001, false), (5_200, false), (7_000, false)])).is_empty());
    }

    #[test]
    fn early_late_and_reverted_expiry_are_detected() {
        assert_eq!(check(&read_at(&[(1_020, false)])).len(), 1);
        assert_eq!(check(&read_at(&[(7_400, true)])).len(), 1);
        assert_eq!(check(&read_at(&[(5_500, false), (5_600, true)])).len(), 1);
    }
}
