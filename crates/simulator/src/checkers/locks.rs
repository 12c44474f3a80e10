//! Mutual exclusion. Each holder increments the guarded count before releasing the lock, so no two holders
//! may read the same count. Only the holder may release a lock.

use super::Violation;
use crate::history::{History, LockHold};
use base::OrdMap;

/// Checks all locks and leases.
pub fn check(history: &History) -> Vec<Violation> {
    let mut seen: OrdMap<(usize, u64), &LockHold> = OrdMap::new();
    let mut violations = Vec::new();
    for hold in &history.lock_holds {
        if let Some(before) = seen.insert((hold.lock, hold.count), hold) {
            let text = format!("two workers held lock {} at once: {before:?} and {hold:?}", hold.lock);
            violations.push(Violation::new("locks", text));
        }
    }
    let mut written = OrdMap::new();
    for (count, worker) in &history.leased {
        if let Some(before) = written.insert(count, worker) {
            let text = format!(
                "workers {before} and {worker} both overwrote count {count} under an exclusive lease"
            );
            violations.push(Violation::new("locks", text));
        }
    }
    for (lock, worker) in &history.stolen {
        let text = format!("lock {lock} was already gone when its holder, worker {worker}, released it");
        violations.push(Violation::new("locks", text));
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::history::{History, LockHold};

    #[test]
    fn mutual_exclusion_violations_are_detected() {
        let hold = |lock, count, worker| LockHold { lock, count, worker, at: 0 };
        let alone = vec![hold(0, 0, 1), hold(0, 1, 2), hold(1, 0, 2), hold(0, 2, 1)];
        assert_eq!(check(&History { lock_holds: alone.clone(), ..History::default() }), []);
        let together = [alone, vec![hold(0, 2, 3)]].concat();
        let violations = check(&History { lock_holds: together, ..History::default() });
        assert_eq!(violations.len(), 1);
        assert!(violations[0].text.contains("lock 0"), "{}", violations[0]);
        let leased =
            |leased: &[(u64, usize)]| check(&History { leased: leased.to_vec(), ..History::default() }).len();
        assert_eq!((leased(&[(0, 1), (1, 2)]), leased(&[(0, 1), (1, 2), (1, 1)])), (0, 1));
        assert_eq!(check(&History { stolen: vec![(3, 1)], ..History::default() }).len(), 1);
    }
}
