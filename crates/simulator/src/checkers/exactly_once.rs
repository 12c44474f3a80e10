//! No command is executed twice, and a rejected command isn't executed at all. All clients APPEND unique
//! fragments to one key. An acknowledged fragment appears exactly once, a fragment with an unknown outcome at
//! most once, and a rejected fragment never. Each acknowledgement must return the offset at which its
//! fragment ends.

use super::Violation;
use crate::history::{History, Operation, Outcome, Reply};
use base::OrdMap;

/// The terminator of each fragment.
pub const SEPARATOR: u8 = b';';

/// Checks the key to which all clients append.
pub fn check(history: &History) -> Vec<Violation> {
    let value: &[u8] = match &history.fragments_read {
        None => return Vec::new(),
        Some(Reply::Value(value)) => value,
        Some(Reply::Nil) => b"",
        Some(other) => return vec![violation(format!("GET answered {other:?}"))],
    };
    let mut ends: OrdMap<&[u8], Vec<usize>> = OrdMap::new();
    let mut end = 0;
    for fragment in value.split_inclusive(|&byte| byte == SEPARATOR) {
        end += fragment.len();
        ends.entry(fragment).or_default().push(end);
    }
    let mut violations: Vec<Violation> = history
        .fragments
        .iter()
        .filter_map(|sent| check_fragment(sent, ends.remove(&sent.action[..])))
        .collect();
    violations.extend(ends.keys().map(|fragment| violation(format!("{} was never sent", text(fragment)))));
    violations
}

fn check_fragment(sent: &Operation<Vec<u8>>, ends: Option<Vec<usize>>) -> Option<Violation> {
    let ends = ends.unwrap_or_default();
    let fragment = text(&sent.action);
    let at = sent.called;
    match (&sent.outcome, &ends[..]) {
        (_, [_, _, ..]) => {
            Some(violation(format!("{fragment}, sent at {at} ns, is there {} times", ends.len())))
        }
        (Outcome::Done(Reply::Integer(length)), [end]) if *length == *end as i64 => None,
        (Outcome::Done(reply), [end]) => Some(violation(format!(
            "{fragment}, sent at {at} ns, ends at {end}, but its answer was {reply:?}"
        ))),
        (Outcome::Done(_), []) => {
            Some(violation(format!("{fragment}, sent at {at} ns, was acknowledged and is lost")))
        }
        (Outcome::Rejected, [_]) => {
            Some(violation(format!("{fragment}, sent at {at} ns, was rejected but is present")))
        }
        (Outcome::Rejected, []) | (Outcome::Unknown | Outcome::Pending, _) => None,
    }
}

fn text(fragment: &[u8]) -> String {
    String::from_utf8_lossy(fragment).into_owned()
}

fn violation(text: String) -> Violation {
    Violation::new("exactly once", text)
}

#[cfg(test)]
mod tests {
    use super::check;
    use crate::history::{History, Operation, Outcome, Reply};

    fn history(sent: &[(&str, Outcome)], value: &str) -> History {
        let fragments = sent
            .iter()
            .map(|(fragment, outcome)| Operation {
                client: 0,
                action: fragment.as_bytes().to_vec(),
                called: 0,
                returned: 1,
                outcome: outcome.clone(),
                after: None,
            })
            .collect();
        History { fragments, fragments_read: Some(Reply::Value(value.into())), ..History::default() }
    }

    fn done(length: i64) -> Outcome {
        Outcome::Done(Reply::Integer(length))
    }

    #[test]
    fn acknowledged_once_rejected_never_unknown_at_most_once() {
        let sent = [
            ("a;", done(4)),
            ("b;", done(2)),
            ("c;", Outcome::Rejected),
            ("d;", Outcome::Unknown),
            ("e;", Outcome::Unknown),
        ];
        assert!(check(&history(&sent, "b;a;d;")).is_empty());
    }

    #[test]
    fn every_kind_of_violation_is_detected() {
        for (outcome, value) in [
            (done(2), ""),
            (done(4), "a;a;"),
            (done(3), "a;"),
            (Outcome::Rejected, "a;"),
            (Outcome::Unknown, "a;a;"),
            (Outcome::Unknown, "x;"),
        ] {
            assert_eq!(check(&history(&[("a;", outcome.clone())], value)).len(), 1, "{outcome:?} {value}");
        }
    }
}
