//! Strict serializability of multi-key transactions, checked like Elle's list-append workload (Kingsbury and
//! Alvaro, "Elle: Inferring Isolation Anomalies from Experimental Observations", VLDB 2020). Anomaly names
//! are Adya's (1999).
//!
//! Every element is appended once, so a read of a list reveals its writers and their order. That yields a
//! dependency graph:
//! - ww: an element's writer precedes the next element's writer.
//! - wr: an element's writer precedes its readers.
//! - rw: a reader that missed an element precedes its writer.
//! - rt: a transaction that completed precedes one invoked later.
//!
//! The history is valid if the graph is acyclic. Unlike the search in `super::linearizability`, the cost
//! grows with the number of edges, so there may be many keys and transactions.

use super::Violation;
use crate::history::{History, ListTxn, MicroOp, Status};
use base::{OrdMap, OrdSet};
use std::collections::VecDeque;
use std::fmt::Write as _;

/// A cross-check with an independent implementation.
mod cross_check;

/// How long after its invocation a transaction with an unknown outcome may still take effect.
const UNKNOWN_WINDOW: u64 = 12_000_000_000;

/// Checks all list-append transactions.
pub fn check(history: &History) -> Vec<Violation> {
    let violation = |text| Violation::new("serializability", text);
    let ours = Checker::new(&history.list_txns).and_then(|checker| checker.check_acyclic()).err();
    ours.or_else(|| cross_check::anomaly(&history.list_txns)).map(violation).into_iter().collect()
}

struct Checker<'a> {
    txns: &'a [ListTxn],
    /// The transaction that appended each element.
    writers: OrdMap<u64, usize>,
    /// Each list's version order: the longest prefix that any read observed.
    orders: OrdMap<usize, Vec<u64>>,
}

/// The reason why one transaction precedes another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Dependency {
    /// The first transaction appended the element of this list that precedes the second's.
    Ww(usize),
    /// The first transaction appended an element of this list that the second read.
    Wr(usize),
    /// The first transaction read this list without the second's element.
    Rw(usize),
    /// The first transaction completed before the second was invoked.
    Rt,
}

type Edges = Vec<OrdMap<usize, Dependency>>;

impl<'a> Checker<'a> {
    fn new(txns: &'a [ListTxn]) -> Result<Self, String> {
        let mut checker = Self { txns, writers: OrdMap::new(), orders: OrdMap::new() };
        for (number, txn) in txns.iter().enumerate() {
            for op in &txn.ops {
                if let MicroOp::Append { element, .. } = op {
                    checker.writers.insert(*element, number);
                }
            }
        }
        for (number, key, seen) in reads(txns) {
            checker.check_read(number, key, seen)?;
        }
        for (number, txn) in txns.iter().enumerate().filter(|(_, txn)| txn.status == Status::Done) {
            checker.check_internal(number, txn)?;
        }
        checker.check_intermediate_reads()?;
        checker.check_lost_appends()?;
        Ok(checker)
    }

    /// Checks that one read agrees with all others, and contains only elements that may have been appended.
    fn check_read(&mut self, number: usize, key: usize, seen: &[u64]) -> Result<(), String> {
        let label = |number: usize| describe(number, &self.txns[number]);
        let mut once = OrdSet::new();
        for element in seen {
            if !once.insert(element) {
                return Err(format!("{} saw element {element} twice in list {key}", label(number)));
            }
            let Some(&writer) = self.writers.get(element) else {
                return Err(format!("{} saw element {element}, which nobody has appended", label(number)));
            };
            let to_this = |op: &MicroOp| matches!(op, MicroOp::Append { key: to, element: this } if to == &key && this == element);
            if !self.txns[writer].ops.iter().any(to_this) {
                return Err(format!(
                    "{} saw element {element} in list {key}, where it doesn't belong",
                    label(number)
                ));
            }
            if self.txns[writer].status == Status::Rejected {
                return Err(format!(
                    "{} saw element {element} of {}, which was rejected (G1a)",
                    label(number),
                    label(writer)
                ));
            }
        }
        let order = self.orders.entry(key).or_default();
        let common = order.len().min(seen.len());
        if order[..common] != seen[..common] {
            return Err(format!(
                "{} saw {seen:?} in list {key}, where others saw {order:?}",
                describe(number, &self.txns[number])
            ));
        }
        if seen.len() > order.len() {
            order.clone_from(&seen.to_vec());
        }
        Ok(())
    }

    /// Internal consistency: a read ends with the transaction's own appends, and the other elements don't
    /// change between its reads.
    fn check_internal(&self, number: usize, txn: &ListTxn) -> Result<(), String> {
        let mut own: OrdMap<usize, Vec<u64>> = OrdMap::new();
        let mut before: OrdMap<usize, &[u64]> = OrdMap::new();
        for op in &txn.ops {
            match op {
                MicroOp::Append { key, element } => own.entry(*key).or_default().push(*element),
                MicroOp::Read { key, seen } => {
                    let mine = own.get(key).map_or(&[][..], Vec::as_slice);
                    let Some(others) = seen.strip_suffix(mine) else {
                        return Err(format!(
                            "{} doesn't see what it has appended itself to list {key}",
                            describe(number, txn)
                        ));
                    };
                    if *before.entry(*key).or_insert(others) != others {
                        return Err(format!(
                            "{} saw list {key} change by others in between",
                            describe(number, txn)
                        ));
                    }
                }
            }
        }
        Ok(())
    }

    /// A transaction's appends to one list are contiguous, and no other transaction sees only some of them
    /// (G1b).
    fn check_intermediate_reads(&self) -> Result<(), String> {
        for (number, txn) in self.txns.iter().enumerate() {
            let mut last: OrdMap<usize, u64> = OrdMap::new();
            for op in &txn.ops {
                let MicroOp::Append { key, element } = op else { continue };
                let order = self.orders.get(key).map_or(&[][..], Vec::as_slice);
                let position = |element: u64| order.iter().position(|seen| *seen == element);
                if let Some(before) = last.insert(*key, *element)
                    && let Some(first) = position(before)
                    && position(*element) != Some(first + 1)
                {
                    return Err(format!(
                        "{} was seen half done in list {key}: {order:?} (G1b)",
                        describe(number, txn)
                    ));
                }
            }
        }
        for (number, key, seen) in reads(self.txns) {
            let Some(last) = seen.last() else { continue };
            let writer = self.writers[last];
            let appended = self.txns[writer].ops.iter().rev().find_map(|op| match op {
                MicroOp::Append { key: to, element } if *to == key => Some(*element),
                _ => None,
            });
            if writer != number && appended != Some(*last) {
                return Err(format!(
                    "{} saw {} half done (G1b)",
                    describe(number, &self.txns[number]),
                    describe(writer, &self.txns[writer])
                ));
            }
        }
        Ok(())
    }

    /// An append that was acknowledged before a list's last read began is in the list. If one of a
    /// transaction's appends is visible, all are.
    fn check_lost_appends(&self) -> Result<(), String> {
        let mut read_last: OrdMap<usize, u64> = OrdMap::new();
        for (number, key, _) in reads(self.txns) {
            let since = read_last.entry(key).or_default();
            *since = self.txns[number].called.max(*since);
        }
        let is_seen =
            |key: &usize, element: &u64| self.orders.get(key).is_some_and(|order| order.contains(element));
        for (number, txn) in self.txns.iter().enumerate() {
            let happened = txn.status == Status::Done
                || txn
                    .ops
                    .iter()
                    .any(|op| matches!(op, MicroOp::Append { key, element } if is_seen(key, element)));
            for op in txn.ops.iter().filter(|_| happened) {
                let MicroOp::Append { key, element } = op else { continue };
                let by = txn.returned.unwrap_or(txn.called + UNKNOWN_WINDOW);
                let looked = read_last.get(key).is_some_and(|since| by < *since);
                if looked && !is_seen(key, element) {
                    return Err(format!(
                        "element {element} of {} is lost from list {key}",
                        describe(number, txn)
                    ));
                }
            }
        }
        Ok(())
    }

    fn check_acyclic(&self) -> Result<(), String> {
        let edges = self.edges();
        let Some(cycle) = shortest_cycle(&edges) else { return Ok(()) };
        let mut text =
            "dependency cycle (each comes before the next, and the last before the first):".to_string();
        for (position, &number) in cycle.iter().enumerate() {
            let next = cycle[(position + 1) % cycle.len()];
            let _ =
                write!(text, "\n    {} [{:?}]", describe(number, &self.txns[number]), edges[number][&next]);
        }
        Err(text)
    }

    fn edges(&self) -> Edges {
        let mut edges: Edges = vec![OrdMap::new(); self.txns.len()];
        let mut add = |from: usize, to: usize, dependency: Dependency| {
            if from != to {
                edges[from].entry(to).or_insert(dependency);
            }
        };
        for (key, order) in &self.orders {
            for pair in order.windows(2) {
                add(self.writers[&pair[0]], self.writers[&pair[1]], Dependency::Ww(*key));
            }
        }
        for (number, key, seen) in reads(self.txns) {
            let order = self.orders.get(&key).map_or(&[][..], Vec::as_slice);
            // The reader's own elements come last and create no dependency.
            let others = seen.iter().filter(|element| self.writers[element] != number).count();
            if others > 0 {
                add(self.writers[&order[others - 1]], number, Dependency::Wr(key));
            }
            if let Some(next) = order[others..].iter().find(|element| self.writers[element] != number) {
                add(number, self.writers[next], Dependency::Rw(key));
            }
        }
        // Real-time edges come only from the latest transactions that completed before this one was invoked.
        // Earlier ones follow by transitivity.
        let mut invoked: Vec<usize> =
            (0..self.txns.len()).filter(|&number| self.txns[number].status != Status::Rejected).collect();
        invoked.sort_by_key(|&number| self.txns[number].called);
        let mut completed: Vec<usize> =
            invoked.iter().copied().filter(|&number| self.txns[number].returned.is_some()).collect();
        completed.sort_by_key(|&number| self.txns[number].returned);
        for &number in &invoked {
            let called = self.txns[number].called;
            let before = completed.partition_point(|&other| self.txns[other].returned < Some(called));
            let latest =
                completed[..before].iter().map(|&other| self.txns[other].called).max().unwrap_or_default();
            for &other in completed[..before].iter().rev() {
                if self.txns[other].returned < Some(latest) {
                    break;
                }
                add(other, number, Dependency::Rt);
            }
        }
        edges
    }
}

/// Every read of a committed transaction, as (transaction, list, elements).
fn reads(txns: &[ListTxn]) -> impl Iterator<Item = (usize, usize, &[u64])> {
    let done = txns.iter().enumerate().filter(|(_, txn)| txn.status == Status::Done);
    done.flat_map(|(number, txn)| {
        txn.ops.iter().filter_map(move |op| match op {
            MicroOp::Read { key, seen } => Some((number, *key, &seen[..])),
            MicroOp::Append { .. } => None,
        })
    })
}

/// A shortest cycle, if there is one.
fn shortest_cycle(edges: &Edges) -> Option<Vec<usize>> {
    // Repeatedly remove transactions without predecessors, which are in no cycle.
    let mut in_degree = vec![0usize; edges.len()];
    for to in edges.iter().flat_map(OrdMap::keys) {
        in_degree[*to] += 1;
    }
    let mut free: Vec<usize> = (0..edges.len()).filter(|&number| in_degree[number] == 0).collect();
    let mut remaining: OrdSet<usize> = (0..edges.len()).collect();
    while let Some(number) = free.pop() {
        remaining.remove(&number);
        for &to in edges[number].keys() {
            in_degree[to] -= 1;
            if in_degree[to] == 0 {
                free.push(to);
            }
        }
    }
    let cycles = remaining.iter().filter_map(|&start| cycle_through(edges, &remaining, start));
    cycles.min_by_key(Vec::len)
}

fn cycle_through(edges: &Edges, among: &OrdSet<usize>, start: usize) -> Option<Vec<usize>> {
    let mut from: OrdMap<usize, usize> = OrdMap::new();
    let mut queue = VecDeque::from([start]);
    while let Some(number) = queue.pop_front() {
        for &to in edges[number].keys().filter(|to| among.contains(to)) {
            if to == start {
                let mut cycle = vec![number];
                while let Some(&previous) = cycle.last().and_then(|last| from.get(last)) {
                    cycle.push(previous);
                }
                cycle.reverse();
                return Some(cycle);
            }
            if !from.contains_key(&to) {
                from.insert(to, number);
                queue.push_back(to);
            }
        }
    }
    None
}

fn describe(number: usize, txn: &ListTxn) -> String {
    let millis = |nanos: u64| nanos / 1_000_000;
    let ListTxn { ops, called, returned, status } = txn;
    let until = returned.map(millis);
    format!("transaction {number} ({} to {until:?} ms, {status:?}) {ops:?}", millis(*called))
}

#[cfg(test)]
mod tests;
