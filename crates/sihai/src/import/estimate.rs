//! The estimate of a dry run: the memory that the keys would take on each node of the target, and whether
//! they would fit.

use crate::load::demand::{Demand, shortage_in};
use crate::load::held::HeldValue;
use crate::load::sender::Target;
use base::{DatabaseId, DatabaseIndex, NodeId};
use catalog::forecast::Addition;
use catalog::state::databases::Mode;
use client::human::{bytes, table};
use keyspace::AssembledKey;
use keyspace::rdb::file::Key;
use shard::sizing::Sizer;
use status::json::{Node, Report};
use std::sync::{Mutex, PoisonError};

/// Under a memory cap, a full node takes a request of one part in this many of its capacity.
const CAPACITY_PER_REQUEST: u64 = 15;

/// Measures the keys of a dry run. The threads of all origins share it.
#[derive(Debug)]
pub struct Estimate {
    demand: Mutex<Demand>,
    /// The target's status, or the reason why there is none. A dry run needs no target.
    report: Result<Report, String>,
}

impl Estimate {
    /// An empty estimate for the target with this status.
    pub fn new(report: Result<Report, String>) -> Self {
        Self { demand: Mutex::new(Demand::new(Sizer::default())), report }
    }

    /// Whether the target has answered.
    pub fn has_target(&self) -> bool {
        self.report.is_ok()
    }

    /// The size of one copy of the keys so far.
    pub fn bytes(&self) -> u64 {
        self.demand.lock().unwrap_or_else(PoisonError::into_inner).bytes
    }

    /// Measures keys that would go to this database of the target.
    pub fn add(&self, database: u64, keys: Vec<Key<HeldValue>>) -> Result<(), String> {
        let (index, mode) = (u32::try_from(database).ok().map(DatabaseIndex), self.mode_of(database));
        let mut demand = self.demand.lock().unwrap_or_else(PoisonError::into_inner);
        for Key { key, value, expires_at, .. } in keys {
            demand.add(
                index,
                mode,
                AssembledKey { database: DatabaseId(database), key, value, expires_at },
            )?;
        }
        Ok(())
    }

    /// Prints the estimate. Returns false if the keys are known not to fit.
    pub fn print(self, target: &Target) -> bool {
        let demand = self.demand.into_inner().unwrap_or_else(PoisonError::into_inner);
        println!(
            "One copy of the keys takes about {} of memory, without search indexes.",
            bytes(demand.bytes)
        );
        let report = match self.report {
            Ok(report) => report,
            Err(why) => {
                println!("To learn whether the keys fit, name a node of the target with --addr ({why}).");
                return true;
            }
        };
        let or_unknown = |size: Option<u64>| size.map_or_else(|| "unknown".into(), bytes);
        let row = |node: &Node| {
            let added = demand.additions.values().map(|addition| bytes_on(node.id, addition, &report)).sum();
            let after = node.data_bytes.map(|now| now + added);
            [
                node.id.to_string(),
                or_unknown(node.data_bytes),
                bytes(added),
                or_unknown(after),
                or_unknown(node.capacity_bytes),
            ]
        };
        println!(
            "{}",
            table(
                ["node", "now", "added, with a margin", "afterwards", "limit"],
                report.nodes.iter().map(row)
            )
            .trim_end()
        );
        let least_capacity = report.nodes.iter().filter_map(|node| node.capacity_bytes).min();
        let request_bytes_max = least_capacity.map(|bytes| bytes / CAPACITY_PER_REQUEST);
        let command = demand.fit_command(1);
        match target
            .gateways
            .current()
            .call(&target.credentials, &Vec::from_iter(command.iter().map(Vec::as_slice)))
            .map(|reply| shortage_in(&reply))
        {
            Ok(None) => match request_bytes_max.filter(|it| demand.longest_element as u64 > *it) {
                None => println!("The keys fit."),
                Some(limit) => println!(
                    "The keys fit in total, but one element has {}. Under a memory cap, a full node refuses a request \
                     above about {}, so the import may need a higher cap.",
                    bytes(demand.longest_element as u64),
                    bytes(limit)
                ),
            },
            Ok(Some(figures)) => {
                println!(
                    "The keys do NOT fit: {figures}. Raise the limit, add nodes, or import fewer databases with --db."
                );
                return false;
            }
            Err(why) => println!("The cluster can't tell whether the keys fit: {why}"),
        }
        true
    }

    fn mode_of(&self, index: u64) -> Mode {
        let Ok(report) = &self.report else { return Mode::Consistent };
        let database = report.databases.iter().find(|database| u64::from(database.index) == index);
        let modes = [Mode::Available, Mode::Local(NodeId(report.node))];
        modes
            .into_iter()
            .find(|mode| database.is_some_and(|it| it.mode == mode.name()))
            .unwrap_or(Mode::Consistent)
    }
}

/// The part of an addition that a node would hold.
fn bytes_on(node: u32, addition: &Addition, report: &Report) -> u64 {
    let held = report.groups.iter().filter(|group| group.copies.iter().any(|copy| copy.node == node));
    let ranges = Vec::from_iter(held.flat_map(|group| &group.slots).map(|(first, last)| *first..=*last));
    let holds = |slot: u16| match addition.mode {
        Mode::Consistent => ranges.iter().any(|range| range.contains(&slot)),
        Mode::Available => true,
        Mode::Local(home) => home.0 == node,
    };
    addition.slot_bytes.iter().filter(|(slot, _)| holds(slot.number())).map(|(_, bytes)| bytes).sum()
}
