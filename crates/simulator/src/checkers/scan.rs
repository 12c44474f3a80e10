//! A full SCAN returns every key that exists from its first call to its last, as Redis guarantees, even if
//! leaders change and other replicas serve later pages. KEYS and DBSIZE miss no key of the cluster either.
//! None of them reports a key that was never written.

use super::Violation;
use crate::history::{DbSize, History, Outcome, Scan, WriteOnceKey};
use base::OrdSet;

/// Checks all scans and all DBSIZE replies.
pub fn check(history: &History) -> Vec<Violation> {
    let scans = history.scans.iter().filter_map(|scan| check_scan(scan, &history.write_once));
    let sizes = history.sizes.iter().filter_map(|size| check_size(size, &history.write_once));
    scans.chain(sizes).collect()
}

/// True if the key certainly existed from `time` on. Write-once keys are never deleted.
fn exists_since(key: &WriteOnceKey, time: u64) -> bool {
    matches!(key.outcome, Outcome::Done(_)) && key.returned < time
}

fn check_scan(scan: &Scan, write_once: &[WriteOnceKey]) -> Option<Violation> {
    let name = if scan.is_keys { "KEYS" } else { "SCAN" };
    let when = format!("{name} from {} to {} ns", scan.began, scan.ended);
    let returned: OrdSet<u32> = scan.write_once.iter().copied().collect();
    let mut keys = (0..).zip(write_once);
    let missed = keys.find(|(number, key)| exists_since(key, scan.began) && !returned.contains(number));
    if let Some((number, key)) = missed {
        let text = format!("{when} missed write-once key {number}, acknowledged at {} ns", key.returned);
        return Some(Violation::new("scan", text));
    }
    let phantom = returned.iter().find(|&&number| match write_once.get(number as usize) {
        Some(key) => {
            key.called > scan.ended || (key.outcome == Outcome::Rejected && key.returned < scan.began)
        }
        None => true,
    });
    if let Some(number) = phantom {
        return Some(Violation::new(
            "scan",
            format!("{when} returned write-once key {number}, not yet written"),
        ));
    }
    let unknown = scan.unexpected.first()?;
    Some(Violation::new("scan", format!("{when} returned {:?}", String::from_utf8_lossy(unknown))))
}

fn check_size(size: &DbSize, write_once: &[WriteOnceKey]) -> Option<Violation> {
    let least = write_once.iter().filter(|key| exists_since(key, size.called)).count() as i64;
    if (least..=size.keys_max).contains(&size.keys) {
        return None;
    }
    let DbSize { called, keys, keys_max, .. } = size;
    let text =
        format!("DBSIZE at {called} ns answered {keys}: there were at least {least} and at most {keys_max}");
    Some(Violation::new("scan", text))
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::history::{DbSize, History, Outcome, Reply, Scan, WriteOnceKey};

    fn history(scan: Scan) -> History {
        let key = |called, returned, outcome| WriteOnceKey { called, returned, outcome, read: None };
        let write_once = vec![
            key(0, 5, Outcome::Done(Reply::Ok)),
            key(8, 15, Outcome::Done(Reply::Ok)),
            key(1, 2, Outcome::Unknown),
            key(90, 95, Outcome::Done(Reply::Ok)),
        ];
        History { write_once, scans: vec![scan], ..History::default() }
    }

    fn scan(write_once: &[u32]) -> Scan {
        Scan { began: 10, ended: 20, write_once: write_once.to_vec(), unexpected: Vec::new(), is_keys: false }
    }

    #[test]
    fn keys_present_throughout_must_be_returned() {
        assert!(check(&history(scan(&[0]))).is_empty());
        assert!(check(&history(scan(&[2, 0, 1, 0]))).is_empty());
        assert_eq!(check(&history(scan(&[1, 2]))).len(), 1);
    }

    #[test]
    fn unwritten_keys_must_not_be_returned() {
        assert_eq!(check(&history(scan(&[0, 3]))).len(), 1);
        assert_eq!(check(&history(scan(&[0, 7]))).len(), 1);
        let unknown = Scan { unexpected: vec![b"x".to_vec()], ..scan(&[0]) };
        assert_eq!(check(&history(unknown)).len(), 1);
    }

    #[test]
    fn dbsize_must_lie_within_its_bounds() {
        for (keys, violations) in [(0, 1), (1, 0), (3, 0), (4, 1)] {
            let sizes = vec![DbSize { called: 10, returned: 11, keys, keys_max: 3 }];
            let history = History { sizes, scans: Vec::new(), ..history(scan(&[])) };
            assert_eq!(check(&history).len(), violations, "{keys}");
        }
    }
}
