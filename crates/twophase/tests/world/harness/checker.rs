//! A strict serializability checker for list-append histories, which searches the dependency graph for cycles
//! (Adya, 1999; Alvaro and Kingsbury's Elle, 2020). Every value is appended once, so a list reveals the order
//! of its writes.

use base::{OrdMap, OrdSet};
use bytes::Bytes;
use std::collections::VecDeque;

/// One transaction as its client saw it.
#[derive(Clone, Debug)]
pub struct Observed {
    pub name: u64,
    /// When it began, in nanoseconds.
    pub began: u64,
    /// The time of the reply, or `None` if the client never learned the outcome.
    pub ended: Option<u64>,
    /// The lists that it read, as they were before its own writes.
    pub reads: Vec<(Bytes, Vec<u64>)>,
    pub appends: Vec<(Bytes, u64)>,
}

/// Checks that each transaction took effect atomically between its start and end. `final_lists` is the final
/// state.
pub fn check_strictly_serializable(
    all: &[Observed],
    final_lists: &OrdMap<Bytes, Vec<u64>>,
) -> Result<(), String> {
    let writer: OrdMap<u64, usize> = all
        .iter()
        .enumerate()
        .flat_map(|(at, observed)| observed.appends.iter().map(move |(_, value)| (*value, at)))
        .collect();
    let mut edges: Vec<OrdSet<usize>> = vec![OrdSet::new(); all.len()];
    let mut edge = |from: usize, to: usize| {
        if from != to {
            edges[from].insert(to);
        }
    };
    for list in final_lists.values() {
        for pair in list.windows(2) {
            edge(
                *writer.get(&pair[0]).ok_or("a value from nowhere")?,
                *writer.get(&pair[1]).ok_or("a value from nowhere")?,
            );
        }
    }
    let nothing = Vec::new();
    for (at, observed) in all.iter().enumerate() {
        for (key, seen) in &observed.reads {
            let list = final_lists.get(key).unwrap_or(&nothing);
            if !list.starts_with(seen) {
                return Err(format!("{} read {seen:?} of {key:?}, which became {list:?}", observed.name));
            }
            if let Some(last) = seen.last() {
                edge(writer[last], at);
            }
            if let Some(next) = list.get(seen.len()) {
                edge(at, writer[next]);
            }
        }
    }
    for (before, first) in all.iter().enumerate() {
        for (after, second) in all.iter().enumerate() {
            if first.ended.is_some_and(|ended| ended < second.began) {
                edge(before, after);
            }
        }
    }
    // Kahn's algorithm: any vertex left unsorted implies a cycle.
    let mut incoming = vec![0usize; all.len()];
    edges.iter().flatten().for_each(|to| incoming[*to] += 1);
    let mut free: Vec<usize> = (0..all.len()).filter(|at| incoming[*at] == 0).collect();
    let mut ordered = 0;
    while let Some(at) = free.pop() {
        ordered += 1;
        for to in &edges[at] {
            incoming[*to] -= 1;
            if incoming[*to] == 0 {
                free.push(*to);
            }
        }
    }
    if ordered == all.len() {
        return Ok(());
    }
    let shortest = (0..all.len())
        .filter(|at| incoming[*at] > 0)
        .filter_map(|at| shortest_cycle(at, &edges))
        .min_by_key(Vec::len);
    let names: Vec<String> = shortest
        .unwrap_or_default()
        .into_iter()
        .map(|at| {
            let Observed { name, began, ended, reads, appends } = &all[at];
            format!("{name}, from {began} to {ended:?}: reads {reads:?}, appends {appends:?}")
        })
        .collect();
    Err(format!(
        "each of these must come before the next, and the last before the first:\n{}",
        names.join("\n")
    ))
}

/// The shortest cycle through a transaction.
fn shortest_cycle(start: usize, edges: &[OrdSet<usize>]) -> Option<Vec<usize>> {
    let mut paths = VecDeque::from([vec![start]]);
    let mut seen = OrdSet::new();
    while let Some(path) = paths.pop_front() {
        for next in &edges[*path.last()?] {
            if *next == start {
                return Some(path);
            }
            if seen.insert(*next) {
                paths.push_back(path.iter().copied().chain([*next]).collect());
            }
        }
    }
    None
}
