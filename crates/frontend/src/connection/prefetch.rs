//! Prefetches the keys of reads into the CPU cache: those of a pipeline, of a command with many keys, and of
//! the commands that several clients have sent in one round. Affects speed only.

use super::{Batch, Connections};
use base::DatabaseId;
use env::api::ClientId;
use env::request::ConnectionId;
use keyspace::prefetch::{PREFETCH_BATCH_MAX, prefetch_batch};
use multiraft::MultiRaft;
use shard::prefetch::{BYTES_MIN, PREFETCH_MIN, RECHECK_BYTES};

/// After this many writes or scripts in a row, a client is expected to send no read next. The keys of writes
/// are prefetched when the writes are applied, and those of scripts when the scripts run.
const WRITES_IN_A_ROW_MIN: u8 = 8;

impl Connections {
    /// Prefetches the key of the first command in each of the inputs that are about to be handled.
    pub fn prefetch_inputs<'a>(&self, raft: &MultiRaft, inputs: impl Iterator<Item = (ClientId, &'a [u8])>) {
        let mut keys = inputs.filter_map(|(client, data)| {
            let client = self.at(self.find(client)?).filter(|it| it.writes_in_a_row < WRITES_IN_A_ROW_MIN)?;
            Some((raft.database(client.database())?, resp::request::peek_keys(data).next()?.0))
        });
        prefetch_lookups(raft, &mut keys);
    }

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
        // A read that follows a pending write is prefetched when the write is applied.
        if client.writes_in_a_row >= WRITES_IN_A_ROW_MIN
            || matches!(client.batch(), Some(Batch::Log(_))) && client.pending() > 0
        {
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
    prefetch_lookups(raft, &mut keys.iter().map(|key| (database, *key)));
}

fn prefetch_lookups<'a>(raft: &MultiRaft, keys: &mut impl Iterator<Item = (DatabaseId, &'a [u8])>) {
    let prefetches = std::array::from_fn(|_| {
        let (database, key) = keys.next().filter(|(_, key)| !key.is_empty())?;
        let replica = raft.replica(raft.view().group_of(database, key));
        let replica = replica.filter(|it| raft.view().reads.at_followers || it.is_serving())?;
        replica.machine().keyspace()?.prefetch(database, key)
    });
    prefetch_batch(&prefetches, false);
}
