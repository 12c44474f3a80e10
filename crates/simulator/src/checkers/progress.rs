//! Once the faults have healed and the cluster has recovered, no workload may get an error that only faults
//! excuse, also not inside the reply of a transaction.

use super::Violation;
use crate::history::History;
use crate::world::MILLI;
use resp::{ErrorKind, Frame};

/// Errors of searches that faults may cause, though their first word doesn't say so.
const SEARCH_TIMEOUT: &str = "ERR Timeout";
const SEARCH_IN_TRANSACTION: &str = "ERR the transaction was executed, except for this search";

/// In a healthy cluster, every node has a changed index within this time.
const INDEX_CHANGE_MAX: u64 = 500 * MILLI;

/// Records the first such error. The run goes on, or this would hide what the checkers of safety find.
pub fn observe(history: &mut History, client: usize, sent: u64, reply: &Frame) {
    if let Some(text) = unexcused_error(history, sent, reply) {
        history.unexcused_error.get_or_insert(format!("client {client} at {} ms: {text}", sent / MILLI));
    }
}

/// Reports it.
pub fn check(history: &History) -> Vec<Violation> {
    history.unexcused_error.iter().map(|text| Violation::new("replies", text)).collect()
}

fn unexcused_error(history: &History, sent: u64, reply: &Frame) -> Option<String> {
    history.healthy_since.filter(|since| *since <= sent)?;
    let Some(error) = reply.error() else {
        return reply.elements()?.iter().find_map(|part| unexcused_error(history, sent, part));
    };
    // A search in a transaction can't start again, and `docs/search.md` says what makes it fail.
    let has_met_change = history.searches.defined_at + INDEX_CHANGE_MAX >= sent;
    let is_of_faults = ErrorKind::of(&error).is_transient()
        || error.starts_with(SEARCH_TIMEOUT)
        || error.starts_with(SEARCH_IN_TRANSACTION) && !has_met_change;
    is_of_faults.then(|| format!("a healthy cluster has answered {error}"))
}
