//! Sends the keys of one part in batches, over the connections of `import`. Keys replace what is there, so
//! a batch or a whole part may be sent again.

use super::databases::Destination;
use crate::load::Counts;
use crate::load::plan::approximate_bytes;
use crate::load::sender::{Batch, Existing, SenderPool, Target};
use backup::AssembledKey;
use base::{DatabaseId, UnixMillis};
use client::connection::Credentials;
use keyspace::rdb::Value;
use keyspace::rdb::file::Key;
use server::clock;
use std::collections::BTreeMap;

const CONNECTIONS: usize = 4;
const BATCH_KEYS: usize = 2000;
const BATCH_BYTES: usize = 256 << 10;

/// The sender of one part's keys.
pub(super) struct KeySender<'a> {
    destinations: BTreeMap<DatabaseId, &'a Destination>,
    credentials: Credentials,
    /// By node.
    pools: BTreeMap<&'a str, SenderPool>,
    /// The keys that wait and their size, by database and by whether MSET can write them.
    batches: BTreeMap<(DatabaseId, bool), (Vec<Key>, usize)>,
    now: UnixMillis,
    counts: Counts,
}

impl<'a> KeySender<'a> {
    pub(super) fn new(
        destinations: impl Iterator<Item = &'a Destination>,
        credentials: &Credentials,
    ) -> Self {
        Self {
            destinations: destinations.map(|destination| (destination.id, destination)).collect(),
            credentials: credentials.clone(),
            pools: BTreeMap::new(),
            batches: BTreeMap::new(),
            now: clock::wall(),
            counts: Counts::default(),
        }
    }

    /// Whether it would send nothing.
    pub(super) fn is_empty(&self) -> bool {
        self.destinations.is_empty()
    }

    /// Sends a key soon, if its database is wanted.
    pub(super) fn push(
        &mut self,
        AssembledKey { database, key, value, expires_at }: AssembledKey,
    ) -> Result<(), String> {
        let Some(destination) = self.destinations.get(&database) else { return Ok(()) };
        if expires_at.is_some_and(|at| at <= self.now) {
            self.counts.expired += 1;
            return Ok(());
        }
        let size = key.len() + approximate_bytes(&value);
        let class =
            (database, matches!(value, Value::String(_)) && expires_at.is_none() && size < BATCH_BYTES);
        let (keys, bytes) = self.batches.entry(class).or_default();
        keys.push(Key {
            database: destination.index.into(),
            key,
            value,
            expires_at,
            idle_s: None,
            frequency: None,
        });
        *bytes += size;
        if keys.len() >= BATCH_KEYS || *bytes >= BATCH_BYTES { self.send(class) } else { Ok(()) }
    }

    /// Waits until all keys are acknowledged.
    pub(super) fn finish(mut self) -> Result<Counts, String> {
        while let Some(&class) = self.batches.keys().next() {
            self.send(class)?;
        }
        for pool in self.pools.values_mut() {
            pool.finish();
            while let Some(result) = pool.wait_result() {
                self.counts.add(&result.outcome?);
            }
        }
        Ok(self.counts)
    }

    fn send(&mut self, class @ (database, as_mset): (DatabaseId, bool)) -> Result<(), String> {
        let (destination, (keys, _)) =
            (self.destinations[&database], self.batches.remove(&class).unwrap_or_default());
        let address = destination.address.as_str();
        if !self.pools.contains_key(address) {
            let credentials = self.credentials.clone();
            let target =
                Target { address: address.into(), credentials, existing: Existing::Replace, resumed: false };
            let pool = SenderPool::new(&target, CONNECTIONS)
                .map_err(|error| format!("no thread can be started: {error}"))?;
            self.pools.insert(address, pool);
        }
        let pool = &self.pools[address];
        let is_queued = pool.send(Batch { number: 0, database: destination.index.into(), keys, as_mset });
        while let Some(result) = pool.try_result() {
            self.counts.add(&result.outcome?);
        }
        is_queued.then_some(()).ok_or_else(|| "the connections have ended".into())
    }
}
