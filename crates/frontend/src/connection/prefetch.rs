//! Prefetches the keys of pipelined and multi-key reads into the CPU cache. Affects speed only.

use super::Connections;
use base::DatabaseId;
use env::request::ConnectionId;
use keyspace::prefetch::{PREFETCH_BATCH_MAX, prefetch_batch};
use multiraft::MultiRaft;
use shard::prefetch::{BYTES_MIN, PREFETCH_MIN, RECHECK_BYTES};

impl Connections {
    /// Prefetches for the commands at the front of `data`. Returns how many bytes need no further prefetch.
    #[inline]
    pub(super) fn prefetch_pipeline(&self, raft: &MultiRaft, connection: ConnectionId, data: &[u8]) -> usize {
        if data.len() < BYTES_MIN {
            return data.len();
        }
        self.prefetch_reads(raft, connection, data)
    }

    fn prefetch_reads(&self, raft: &MultiRaft, connection: ConnectionId, data: &[u8]) -> usize {
        let Some(client) = self.at(connection) else { return data.len() };
        // A pipeline of writes usually continues with writes, which are prefetched only when applied.
        if client.current.is_write() {
            return data.len().min(RECHECK_BYTES);
        }
        let index = client.database();
        let Some(database) = raft.database(index) else { return data.len() };
        let mut keys: [&[u8]; PREFETCH_BATCH_MAX] = [&[]; PREFETCH_BATCH_MAX];
        let (mut count, mut consumed) = (0, 0);
        for (entry, (key, end)) in keys.iter_mut().zip(resp::request::peek_keys(data)) {
            *entry = key;
            count += 1;
            consumed = end;
        }
        if count < PREFETCH_MIN {
            return data.len();
        }
        prefetch_keys(raft, database, &keys[..count]);
        consumed
    }
}

/// Prefetches the first `PREFETCH_BATCH_MAX` of `keys` into the CPU cache.
pub(crate) fn prefetch_keys(raft: &MultiRaft, database: DatabaseId, keys: &[&[u8]]) {
    let prefetches = std::array::from_fn(|index| {
        let key = keys.get(index).filter(|key| !key.is_empty())?;
        let replica = raft.replica(raft.view().group_of(database, key));
        let replica = replica.filter(|it| raft.view().reads.at_followers || it.is_serving())?;
        replica.machine().keyspace()?.prefetch(database, key)
    });
    prefetch_batch(&prefetches, false);
}
