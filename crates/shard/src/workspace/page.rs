//! The parts of a workspace that only a job's page uses: its deferred commands and its checkpoint.

use super::write_set::Mutation;
use super::{OwnedInvocation, SubTransaction, Workspace};
use base::database::{Database, Kind};
use base::{DatabaseId, GroupId, OrdMap};
use bytes::Bytes;

/// The type of a key before and after an execution.
type KindChange = (Option<Kind>, Option<Kind>);

impl Workspace {
    /// Whether the commit executes commands, any of which may fail.
    pub fn has_deferred_commands(&self) -> bool {
        !self.execution.deferred.is_empty()
    }

    /// The sub-transaction that contains only the page's checkpoint. The map is empty if there is no
    /// checkpoint.
    pub fn checkpoint_part(&self) -> OrdMap<GroupId, SubTransaction> {
        let part = |(group, checkpoint): &(GroupId, Bytes)| {
            (*group, SubTransaction::of_checkpoint(checkpoint.clone()))
        };
        self.execution.checkpoint.iter().map(part).collect()
    }

    /// The type of a loaded key. The call adds the key to the read set.
    pub(crate) fn read_kind(&self, database: DatabaseId, key: &[u8]) -> Option<Kind> {
        let loaded = self.keys.get(database, key)?;
        loaded.is_touched.set(true);
        Some(loaded.fetched.content.as_ref()?.kind)
    }

    /// Whether the execution has accessed a key.
    pub(crate) fn has_accessed(&self, database: DatabaseId, key: &[u8]) -> bool {
        self.keys.get(database, key).is_some_and(|loaded| loaded.is_touched.get())
    }

    /// Makes the shard of `key` execute a command during the commit. The execution must not access that key.
    pub(crate) fn defer(&mut self, key: &[u8], command: OwnedInvocation) {
        self.execution.deferred.push((self.layout.slots.group_of_key(key), command));
    }

    /// Makes an encoded checkpoint part of the commit.
    pub(crate) fn set_checkpoint(&mut self, group: GroupId, checkpoint: Bytes) {
        self.execution.checkpoint = Some((group, checkpoint));
    }

    /// Forgets all mutations and deferred commands. No command may follow.
    pub(crate) fn discard_writes(&mut self) {
        self.execution.deferred.clear();
        self.execution.writes.truncate(0);
    }

    /// The keys of a database that the execution has written.
    pub(crate) fn changed_keys(&mut self, database: DatabaseId) -> OrdMap<Bytes, KindChange> {
        let (view, mut changes) =
            (self.execution.keyspace.database(database, self.execution.now), OrdMap::new());
        let mutations =
            self.execution.writes.iter().filter_map(|(_, mut encoded)| Mutation::decode(&mut encoded).ok());
        let written = mutations.flat_map(|mutation| mutation.written_keys());
        for (_, key) in written.filter(|(of, _)| *of == database) {
            let Some(loaded) = self.keys.get(database, key) else { continue };
            let before = loaded.fetched.content.as_ref().map(|content| content.kind);
            changes.entry(loaded.fetched.key.clone()).or_insert_with(|| (before, view.kind(key)));
        }
        changes
    }
}
