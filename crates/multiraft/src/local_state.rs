//! Reads of a local replica's state that need mutable access, but neither a proposal nor a leader. These
//! reads change no replicated data. Their results may be stale, and the caller must allow for that.

use crate::peek::Peeker;
use base::database::ScanPosition;
use base::{DatabaseId, GroupId, UnixMillis};
use catalog::jobs::JobSpec;
use keyspace::{SharedValue, View};
use shard::job::listing::Listing;
use shard::op::FetchKey;
use shard::workspace::read_set::FetchedKey;

impl Peeker<'_> {
    /// Reads a database of the local replica, at its shard time.
    pub fn read_database<T>(
        &mut self,
        group: GroupId,
        database: DatabaseId,
        read: impl FnOnce(&View<'_>) -> T,
    ) -> Option<T> {
        let machine = &mut self.replicas.wake(self.shared, group)?.machine;
        let now = machine.time();
        Some(read(&machine.keyspace_mut()?.database(database, now)))
    }

    /// Fetches a key from the local replica, as it is at `now`, unless its value is cold.
    pub fn fetch(&mut self, group: GroupId, wanted: FetchKey<'_>, now: UnixMillis) -> Option<FetchedKey> {
        let machine = &mut self.replicas.wake(self.shared, group)?.machine;
        let is_cold = machine.keyspace()?.is_cold(wanted.database, wanted.key);
        (!is_cold).then(|| machine.fetch(&[wanted], now))??.keys.pop()
    }

    /// Returns a shared value to the local replica. If the replica has dropped the value meanwhile, it frees
    /// the value lazily.
    #[inline]
    pub fn release_shared(&mut self, group: GroupId, value: SharedValue) {
        if let Some(keyspace) =
            self.replicas.wake(self.shared, group).and_then(|replica| replica.machine.keyspace_mut())
        {
            keyspace.release_shared(value);
        }
    }

    /// Lists the keys of a job's next page.
    pub fn list_job_page(
        &mut self,
        group: GroupId,
        spec: &JobSpec,
        from: ScanPosition,
        keys_max: usize,
    ) -> Option<Listing> {
        self.replicas.wake(self.shared, group)?.machine.list_page(spec, from, keys_max)
    }
}
