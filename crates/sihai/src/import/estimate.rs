//! The estimate of a dry run: the memory that the keys would take on each node of the target, and whether
//! they would fit.

use crate::load::demand::{Demand, element_limits_command, element_limits_in, shortage_in};
use crate::load::held::HeldValue;
use crate::load::plan::Command;
use crate::load::sender::Target;
use base::{DatabaseId, DatabaseIndex, NodeId};
use catalog::forecast::Addition;
use catalog::state::databases::Mode;
use client::human::{bytes, table};
use client::outln;
use client::retry::Failure;
use keyspace::AssembledKey;
use keyspace::rdb::file::Key;
use shard::sizing::Sizer;
use status::json::{Node, Report};
use std::sync::{Mutex, PoisonError};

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

    /// Prints the estimate. Returns false if the target says that the keys may not fit.
    pub fn print(self, target: &Target) -> bool {
        let demand = self.demand.into_inner().unwrap_or_else(PoisonError::into_inner);
        outln!("One copy of the keys takes about {} of memory, without search indexes.", bytes(demand.bytes));
        let report = match self.report {
            Ok(report) => report,
            Err(why) => {
                outln!("To learn whether the keys fit, name a node of the target with --addr ({why}).");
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
        outln!(
            "{}",
            table(
                ["node", "now", "added, with a margin", "afterwards", "capacity"],
                report.nodes.iter().map(row)
            )
            .trim_end()
        );
        let (verdict, may_fit) = verdict(&demand, target)
            .unwrap_or_else(|why| (format!("The cluster can't tell whether the keys fit: {why}"), true));
        outln!("{verdict}");
        may_fit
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

/// Asks the target whether the keys fit. Returns a sentence for the user, and false if they may not.
fn verdict(demand: &Demand, target: &Target) -> Result<(String, bool), Failure> {
    let ask = |command: Command| {
        let words = Vec::from_iter(command.iter().map(Vec::as_slice));
        target.gateways.current().call(&target.credentials, &words)
    };
    if let Some(figures) = shortage_in(&ask(demand.fit_command(1))?) {
        let advice = "Raise the limit, add nodes, or import fewer databases with --db";
        return Ok((format!("The keys do NOT fit: {figures}. {advice}."), false));
    }
    let reply = ask(element_limits_command(demand.additions.values().cloned().collect()))?;
    let lengths = demand.longest_elements.values().map(|length| *length as u64);
    let databases = Vec::from_iter(lengths.zip(element_limits_in(&reply)));
    let describe = |length, limit| {
        format!(
            "one element has {}, and the memory cap limits an element to about {}",
            bytes(length),
            bytes(limit)
        )
    };
    if let Some((length, limits)) = databases.iter().find(|(length, limits)| *length > limits.when_empty) {
        let figures = describe(*length, limits.when_empty);
        return Ok((format!("The keys do NOT fit: {figures}. Raise the cap."), false));
    }
    if let Some((length, limits)) = databases.iter().find(|(length, limits)| *length > limits.afterwards) {
        let figures = describe(*length, limits.afterwards);
        let risk = "The import fails if that element comes late. Raise the cap";
        return Ok((format!("The keys may NOT fit: {figures} once the nodes have all keys. {risk}."), false));
    }
    Ok(("The keys fit.".into(), true))
}

/// The bytes of an addition that `node` would hold.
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
