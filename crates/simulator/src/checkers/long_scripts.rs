//! No increment is lost to a long script, and in a healthy cluster each finishes within three attempts.

use super::Violation;
use crate::history::History;
use std::collections::BTreeSet;

const ATTEMPTS_MAX: u32 = 3;

/// Checks both.
pub fn check(history: &History) -> Vec<Violation> {
    let mut seen = BTreeSet::new();
    let repeated = history.long_scripts.values.iter().find(|value| !seen.insert(**value));
    let lost =
        repeated.map(|value| Violation::new("counter", format!("two increments have returned {value}")));
    let starved = history.long_scripts.runs.iter().filter(|(_, runs)| **runs > ATTEMPTS_MAX).map(
        |((host, _), runs)| {
            Violation::new("starvation", format!("a long script has run {runs} times on host {host}"))
        },
    );
    lost.into_iter().chain(starved).collect()
}
