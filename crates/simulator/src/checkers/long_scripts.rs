//! Checks long scripts. No increment is lost to a long script, and no long script brings back an expired hash
//! field. In a healthy cluster, each long script finishes within three attempts.

use super::Violation;
use crate::history::History;
use base::OrdSet;

const ATTEMPTS_MAX: u32 = 3;

/// Checks for lost increments, revived hash fields and starved scripts.
pub fn check(history: &History) -> Vec<Violation> {
    let mut seen = OrdSet::new();
    let repeated = history.long_scripts.values.iter().find(|value| !seen.insert(**value));
    let lost =
        repeated.map(|value| Violation::new("counter", format!("two increments have returned {value}")));
    let starved = history.long_scripts.runs.iter().filter(|(_, runs)| **runs > ATTEMPTS_MAX).map(
        |((host, _), runs)| {
            Violation::new("starvation", format!("a long script has run {runs} times on host {host}"))
        },
    );
    let revived = history.long_scripts.kept.intersection(&history.long_scripts.missed).map(|round| {
        Violation::new(
            "expiry",
            format!("the field of round {} was gone, and then kept", round.escape_ascii()),
        )
    });
    lost.into_iter().chain(revived).chain(starved).collect()
}
