//! FLUSHDB and FLUSHALL in a workspace.
//!
//! Every shard executes the flush as a command of the commit, before it applies the write set. So the write
//! set leaves out the earlier mutations of a flushed database. After the flush, the workspace holds the whole
//! database, and neither loads nor validates any further key of that database.

use super::write_set::{Action, Mutation};
use super::{OwnedInvocation, Workspace};
use crate::op::Invocation;
use base::database::Database;

impl Workspace {
    /// Empties the database of a flush command.
    pub(crate) fn flush(&mut self, command: &Invocation<'_>) {
        if !std::mem::replace(&mut self.logs_copied_values, true) && self.has_copied_between_databases() {
            self.spoil();
        }
        self.execution.keyspace.database(command.database, self.execution.now).clear();
        self.execution.writes.push_flush(OwnedInvocation::of(command));
    }

    /// Whether the write set has a mutation that reads a key of one database and writes into another.
    fn has_copied_between_databases(&self) -> bool {
        let encoded = self.execution.writes.iter();
        encoded
            .filter_map(|(_, mut mutation)| Mutation::decode(&mut mutation).ok())
            .any(|it| matches!(it.action, Action::Copy { into, .. } if into != it.database))
    }
}
