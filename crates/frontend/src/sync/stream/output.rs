//! Encodes records for the replication stream, and notes which optional features a follower needs for them.

use crate::sync::needs::Needs;
use keyspace::journal::Command;
use std::borrow::Borrow;

/// A segment of the stream.
#[derive(Debug)]
pub(super) struct Output {
    pub(super) bytes: Vec<u8>,
    /// The database that is selected at the end of the segment.
    pub(super) selected: Option<usize>,
    pub(super) needs: Needs,
}

impl Output {
    pub(super) fn new(selected: Option<usize>) -> Self {
        Self { bytes: Vec::new(), selected, needs: Needs::default() }
    }

    /// Appends commands, each with its database if it has one; several become one transaction.
    pub(super) fn push(&mut self, commands: &[(Option<usize>, impl Borrow<Command>)]) {
        if commands.len() > 1 {
            Command::new(&[b"MULTI"]).write(&mut self.bytes);
        }
        for (database, command) in commands {
            let database = database.or(self.selected).unwrap_or_default();
            if self.selected != Some(database) {
                self.selected = Some(database);
                Command::new(&[b"SELECT", database.to_string().as_bytes()]).write(&mut self.bytes);
            }
            self.needs.add(database, command.borrow().extension());
            command.borrow().write(&mut self.bytes);
        }
        if commands.len() > 1 {
            Command::new(&[b"EXEC"]).write(&mut self.bytes);
        }
    }
}
