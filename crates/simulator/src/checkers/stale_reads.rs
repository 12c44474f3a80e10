//! Checks reads with bounded staleness. A read must see every write that was acknowledged more than the bound
//! before the read was sent. The values of a counter on one connection never decrease.

use super::Violation;
use crate::history::History;
use crate::history::stale_reads::{Operation, STALENESS_MS};
use crate::world::MILLI;
use base::OrdMap;

/// Checks each reply's age and order.
pub fn check(history: &History) -> Vec<Violation> {
    let answered = history.stale_reads.iter().filter_map(|it| Some((it, it.reply?.1)));
    let writes: Vec<&Operation> = history.stale_reads.iter().filter(|it| it.writes).collect();
    let mut last = OrdMap::new();
    let wrong = answered.into_iter().find_map(|(this, value)| {
        if let Some(before) = last.insert((this.connection, this.key), value).filter(|it| *it > value) {
            return Some(format!("{this:?} goes back from {before}"));
        }
        let is_missed =
            |(at, written): (u64, i64)| written > value && at + STALENESS_MS * MILLI < this.called;
        let missed = writes.iter().find(|it| it.key == this.key && it.reply.is_some_and(is_missed))?;
        Some(format!("{this:?} is too old: it misses {missed:?}"))
    });
    wrong.map(|text| Violation::new("stale reads", text)).into_iter().collect()
}
