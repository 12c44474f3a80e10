//! The checks of a replica's invariants.

use super::Replica;

impl Replica {
    /// Checks the invariants of the keyspace. This reads the whole keyspace.
    pub(crate) fn check_keys(&self) {
        if let Some(keyspace) = self.machine.keyspace() {
            keyspace.check();
        }
        if let Some((keyspace, own)) = self.machine.keyspace().zip(self.machine.ownership()) {
            let is_within = keyspace.is_within(own.slots.first, own.slots.last);
            base::invariant!("a shard holds no foreign key", is_within, "{}", self.group);
        }
    }

    /// Panics if an invariant is broken, naming it.
    pub(crate) fn check(&self) {
        self.txns.participant.check(self.machine.txns());
        let (group, ours, theirs) = (self.group, self.machine.applied(), self.raft.applied_index());
        base::invariant!(
            "the state machine and Raft agree on the applied index",
            ours == theirs || self.is_loading(),
            "{group}: {ours:?} {theirs:?}"
        );
    }
}
