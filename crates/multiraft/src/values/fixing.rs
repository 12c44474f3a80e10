//! Keeps cold values from filling the memory without adding data. A field TTL or an index *fixes* a value:
//! the value can't leave memory any more. While spills fail, any change fixes a value.

use crate::groups::MultiRaft;
use crate::replica::admission::Admission;
use crate::replica::is_shard;
use crate::shared::Context;
use base::{DatabaseId, OrdSet};
use env::Env;
use shard::errors::RequestError;
use shard::op::Op;
use shard::state_machine::cold::effects::effects_on_values;

impl Admission<'_> {
    /// Rejects a write that would fix values in memory on a node whose memory is full.
    pub(crate) fn check_fixed_values(&self, cx: &Context, op: &Op<'_>) -> Result<(), RequestError> {
        let Some(keyspace) = self.machine.keyspace().filter(|_| is_shard(self.group, self.raft)) else {
            return Ok(());
        };
        let values = &cx.shared.values;
        let unspillable = cx.shared.memory.spills.unspillable_bytes();
        let is_unspillable = cx.env.disk().lacks_space()
            && cx.env.config().value_cache.is_some_and(|it| unspillable > it.bytes.max(it.queue_bytes));
        let mut full = values.cached_nodes.keys().copied().filter(|node| {
            cx.shared.memory.health_of(cx.env, *node).memory_full()
                && self.raft.membership().on_node(*node).is_some()
        });
        if !is_unspillable && full.clone().next().is_none() {
            return Ok(());
        }
        let (changes, fixes) = effects_on_values(keyspace, op);
        match full.find(|node| fixes || changes && cx.shared.memory.health_of(cx.env, *node).disk_full) {
            Some(node) if fixes || node != cx.env.me() => Err(cx.shared.memory.limit_error(node)),
            Some(_) => Err(RequestError::LeaderDiskFull),
            None if changes && is_unspillable => Err(RequestError::LeaderDiskFull),
            None => Ok(()),
        }
    }
}

impl MultiRaft {
    /// Says why a new index wouldn't fit into memory, judging by this node's replicas. `covers` selects the
    /// index's keys.
    pub fn index_shortage(
        &self,
        env: &mut Env,
        database: DatabaseId,
        covers: impl Fn(&[u8]) -> bool,
    ) -> Option<String> {
        let mut here = 0;
        // The other indexes may not have loaded their values yet.
        for of in
            OrdSet::from_iter(self.indexing.parsed_definitions().map(|it| it.database).chain([database]))
        {
            let covers = |key: &[u8]| of == database && covers(key) || self.indexing.is_indexed(of, key);
            let shards = self.replicas.iter().filter(|it| self.has_value_caches() && it.is_shard());
            for keyspace in shards.filter_map(|it| it.machine.keyspace()) {
                here += keyspace.estimate_indexed_bytes(of, covers, env.rng());
            }
        }
        let used = self.shared.memory.used.max(1);
        let peers =
            self.shared.memory.reports.of_peers(env.me()).map(|(node, it)| (node, it.used_bytes(), it.cache));
        [(env.me(), used, self.memory_view().cache_usage(env))].into_iter().chain(peers).find_map(|(node, full, cache)| {
            // Without a cache, the values are in memory already.
            let cache = cache?;
            let needed = (here as f64 * full as f64 / used as f64) as u64;
            // Heartbeats are more recent than reports.
            let room = self.shared.memory.health_of(env, node).memory_free.unwrap_or(cache.room_bytes);
            (needed > room).then(|| format!(
                "OOM the keys of an index stay in memory: these need about {needed} bytes on node {node}, which has room \
                 for {room}. Use a narrower PREFIX, a smaller value cache, or more memory"
            ))
        })
    }
}
