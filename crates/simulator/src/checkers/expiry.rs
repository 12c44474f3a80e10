//! A key with a TTL exists until its expiry time and not afterwards. It may expire early only by as much as
//! the nodes' clocks have really differed, and never by more than the clock tolerance. A node whose clock is
//! further off neither leads nor expires keys, so one clock that is ten years ahead deletes nothing. A key
//! that was observed as expired never reappears.
//!
//! While all clocks are ahead, keys may expire at any time. While all clocks are behind, keys may expire
//! late.

use super::Violation;
use crate::history::{History, Outcome, TtlKey};

const MILLI: u64 = 1_000_000;
/// The allowed error of a shard's time: two leaders' clocks, each within 500 ms of the majority's, plus the
/// majority's own error.
const TOLERANCE: u64 = 1_300 * MILLI;
/// If clocks differ by more than this, the nodes may correct them by an estimate whose error isn't recorded.
const UNCORRECTED_SPREAD_MAX: u64 = 400 * MILLI;
/// Clocks count whole milliseconds, both when a TTL begins and when it ends.
const ROUNDING: u64 = 2 * MILLI;

/// Checks the keys that were written with a TTL.
pub fn check(history: &History) -> Vec<Violation> {
    let kinds = [("TTL key", &history.ttl_keys), ("short TTL key", &history.short_ttl_keys)];
    let keys = kinds.iter().flat_map(|(kind, keys)| keys.iter().enumerate().map(move |it| (kind, it)));
    keys.filter_map(|(kind, (number, key))| check_key(kind, number, key, history)).collect()
}

/// How long before its deadline a key may expire, given the recorded clock errors. A clock that was ahead
/// shortly before the key's write may still affect the shard's time.
fn early_max(key: &TtlKey, history: &History) -> u64 {
    let (from, until) = (key.called.saturating_sub(TOLERANCE), key.called + key.millis * MILLI);
    let spread = history.clock_errors.spread_ms(from, until).saturating_mul(MILLI);
    if spread > UNCORRECTED_SPREAD_MAX { TOLERANCE } else { spread + ROUNDING }
}

fn check_key(kind: &str, number: usize, key: &TtlKey, history: &History) -> Option<Violation> {
    if !matches!(key.outcome, Outcome::Done(_)) {
        return None;
    }
    let (ttl, wrong_clocks) = (key.millis * MILLI, history.wrong_clocks);
    // The write took effect between its call and its reply.
    let early = (key.called + ttl).saturating_sub(early_max(key, history));
    let late = key.returned + ttl + TOLERANCE;
    let (too_early, too_late) = match wrong_clocks.map(|wrong| (wrong.until + 2 * TOLERANCE, wrong.are_ahead))
    {
        Some((until, true)) if key.called < until => (0, u64::MAX),
        Some((until, false)) => (early, late.max(until)),
        _ => (early, late),
    };
    // A TTL that began while the shards followed the wrong clocks ends when the clocks are set forward.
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
            "{kind} {number}, written at {}..{} ms with a TTL of {} ms, {what} at {}..{} ms",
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
        let mut history = read_at(&[(1_001, false), (5_900, false), (7_000, false)]);
        assert_eq!(check(&history).len(), 1);
        history.clock_errors.record(1_000 * MILLI, -40);
        history.clock_errors.record(5_900 * MILLI, 60);
        assert!(check(&history).is_empty());
    }

    #[test]
    fn early_late_and_reverted_expiry_are_detected() {
        assert_eq!(check(&read_at(&[(1_020, false)])).len(), 1);
        assert_eq!(check(&read_at(&[(7_400, true)])).len(), 1);
        assert_eq!(check(&read_at(&[(6_000, false), (6_100, true)])).len(), 1);
    }
}
