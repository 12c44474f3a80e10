//! Once the faults have healed and the cluster has recovered, no workload may get an error that only faults
//! excuse, also not inside the reply of a transaction.

use super::Violation;
use crate::history::History;
use crate::world::MILLI;
use resp::{ErrorKind, Frame};

/// Errors of searches that faults may cause, although their error code isn't a transient one.
const SEARCH_TIMEOUT: &str = "ERR Timeout";
const SEARCH_IN_TRANSACTION: &str = "ERR the transaction was executed, except for this search";

/// In a healthy cluster, every node learns of a change of an index within this time.
const INDEX_CHANGE_MAX: u64 = 500 * MILLI;

/// Records the first error of a healthy cluster that only faults would excuse. The run goes on, because
/// stopping it would hide the findings of the safety checkers.
pub fn observe(history: &mut History, client: usize, sent: u64, reply: &Frame) {
    if let Some(text) = unexcused_error(history, sent, reply) {
        history.unexcused_error.get_or_insert(format!("client {client} at {} ms: {text}", sent / MILLI));
    }
}

/// Reports the error that `observe` has recorded, if there is one.
pub fn check(history: &History) -> Vec<Violation> {
    history.unexcused_error.iter().map(|text| Violation::new("replies", text)).collect()
}

fn unexcused_error(history: &History, sent: u64, reply: &Frame) -> Option<String> {
    history.healthy_since.filter(|since| *since <= sent)?;
    let Some(error) = reply.error() else {
        return reply.elements()?.iter().find_map(|part| unexcused_error(history, sent, part));
    };
    // A search in a transaction can't be restarted, so a recent change of its index may fail it
    // (`docs/search.md`).
    let has_met_change = history.searches.defined_at + INDEX_CHANGE_MAX >= sent;
    let is_of_faults = ErrorKind::of(&error).is_transient()
        || error.starts_with(SEARCH_TIMEOUT)
        || error.starts_with(SEARCH_IN_TRANSACTION) && !has_met_change;
    is_of_faults.then(|| format!("a healthy cluster has answered {error}"))
}
