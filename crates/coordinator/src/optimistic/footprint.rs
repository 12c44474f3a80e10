//! Estimates which requests would conflict with a batch in flight. The estimate uses slots, so that a hash
//! tag covers the keys that a script derives from its declared keys. This module affects only speed.

use super::txn::OccTxn;
use base::{OrdSet, Slot, slot_of};
use shard::scripting::step::Step;

/// The slots that some requests use.
#[derive(Debug, Default)]
pub(super) struct Footprint {
    slots: OrdSet<Slot>,
    /// Whether a script has used a slot that it didn't declare. If so, other scripts probably do the same.
    has_undeclared: bool,
    /// Whether a script has listed a database's keys. Any new key then conflicts with the script.
    has_listed: bool,
}

impl Footprint {
    /// The footprint of a transaction: the keys that it has declared or accessed.
    pub(super) fn of(txn: &OccTxn) -> Self {
        let Some(workspace) = &txn.attempt.workspace else {
            return Self { has_listed: true, ..Self::default() };
        };
        let mut footprint =
            Self { has_listed: workspace.listed_databases().next().is_some(), ..Self::of_steps(&txn.steps) };
        // The read plan counts too: this attempt may have ended before it reached the keys of earlier
        // attempts.
        for (_, key) in
            workspace.accessed_keys().map(|(key, _)| key).chain(txn.read_plan.keys.keys().cloned())
        {
            footprint.has_undeclared |= footprint.slots.insert(slot_of(&key));
        }
        footprint
    }

    /// The footprint of the keys that `steps` name.
    pub(super) fn of_steps(steps: &[Step]) -> Self {
        let mut footprint = Self::default();
        footprint.add(steps);
        footprint
    }

    /// Adds the keys that steps name.
    pub(super) fn add(&mut self, steps: &[Step]) {
        self.slots.extend(steps.iter().flat_map(Step::keys).map(slot_of));
    }

    /// Whether `steps` may use a key in this footprint.
    pub(super) fn overlaps(&self, steps: &[Step]) -> bool {
        let overlaps = |step: &Step| {
            let keys = step.keys();
            keys.is_empty()
                || self.has_undeclared && step.as_script().is_some()
                || keys.iter().any(|key| self.slots.contains(&slot_of(key)))
        };
        self.has_listed || steps.iter().any(overlaps)
    }
}
