//! Turns the changes that this node has applied into segments of the replication stream.

use super::output::Output;
use crate::sync::Exporter;
use base::{DatabaseId, GroupId};
use keyspace::journal::{Command, Record};
use shard::change_stream::AppliedChange;
use std::borrow::Cow;

impl Exporter<'_> {
    /// Appends one operation's commands. The error says why it can't be expressed as commands.
    pub(super) fn encode_change(
        &self,
        change: &AppliedChange,
        output: &mut Output,
    ) -> Result<(), &'static str> {
        let view = self.raft.view();
        // A dropped database has no number.
        let number = |id: DatabaseId| view.databases.iter().position(|known| *known == Some(id));
        let is_split =
            || self.raft.replica(change.group).is_some_and(|it| it.machine().ownership().is_some());
        let mut commands = Vec::new();
        for (id, record) in change.records.as_ref().map_err(|why| *why)? {
            let Some(database) = number(*id) else { continue };
            let command = match record {
                Record::Command(command) => Cow::Borrowed(command),
                Record::Copy { from, into, to } => {
                    let Some(into) = number(*into) else { continue };
                    output.needs.add(into, None);
                    Cow::Owned(Command::new(&[
                        b"COPY",
                        from,
                        to,
                        b"DB",
                        into.to_string().as_bytes(),
                        b"REPLACE",
                    ]))
                }
                Record::Flush if view.groups_of(*id).len() > 1 || is_split() => {
                    return Err("a database was emptied, shard by shard");
                }
                Record::Flush => Cow::Owned(Command::new(&[b"FLUSHDB"])),
                Record::Gap => return Err("a write had begun before the replica attached"),
                Record::Overflow => {
                    return Err("the commands for one write had no room under the memory cap");
                }
            };
            commands.push((Some(database), command));
        }
        output.push(&commands);
        Ok(())
    }

    /// The commands that bring the followers' function libraries up to date.
    pub(super) fn library_changes(&mut self) -> Vec<Command> {
        let Some(machine) = self.raft.replica(GroupId::META).map(|meta| meta.machine()) else {
            return Vec::new();
        };
        let Some(meta) = machine.catalog().filter(|_| machine.applied() != self.stream.libraries_index)
        else {
            return Vec::new();
        };
        self.stream.libraries_index = machine.applied();
        let new = meta.scripts().libraries().map(|library| (library.name.clone(), library.code.clone()));
        let old = std::mem::replace(&mut self.stream.libraries, new.collect());
        let new = &self.stream.libraries;
        // Deletions come first, also of replaced libraries: a function may have moved from one library to
        // another.
        let deleted = old.iter().filter(|(name, code)| new.get(*name) != Some(code));
        let loaded = new.iter().filter(|(name, code)| old.get(*name) != Some(code));
        let deleted = deleted.map(|(name, _)| Command::new(&[b"FUNCTION", b"DELETE", name.as_bytes()]));
        deleted
            .chain(loaded.map(|(_, code)| Command::new(&[b"FUNCTION", b"LOAD", b"REPLACE", code])))
            .collect()
    }
}
