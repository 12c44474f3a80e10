//! The checks of a replica's invariants.

use super::Replica;

impl Replica {
    /// Checks the invariants of the keyspace. This reads the whole keyspace.
    pub(crate) fn check_keys(&self) {
        if let Some(keyspace) = self.machine.keyspace() {
            keyspace.check();
        }
        if let Some((keyspace, own)) = self.machine.keyspace().zip(self.machine.ownership()) {
            base::invariant!(
                "a shard holds no foreign key",
                keyspace.is_within(own.slots.first, own.slots.last),
                "{}",
                self.group
            );
        }
    }

    /// Panics if an invariant is broken, naming it.
    pub(crate) fn check(&self) {
        self.txns.participant.check(self.machine.txns());
        base::invariant!(
            "the state machine and Raft agree on the applied index",
            self.machine.applied() == self.raft.applied_index() || self.is_loading(),
            "{}: {:?} {:?}",
            self.group,
            self.machine.applied(),
            self.raft.applied_index()
        );
    }
}
