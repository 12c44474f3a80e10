//! Sends the keys of one part of a backup in batches, through `load::sender`. The keys replace existing keys,
//! so a batch or a whole part may be sent again.
//!
//! A node accepts a write as long as it is below its limit, so the backup of a full node has a little more
//! data than the limit. A full batch is therefore written last, and crosses the limit in the same way.

use super::databases::Destination;
use crate::endpoint::Endpoint;
use crate::load::held::HeldValue;
use crate::load::sender::{Batch, Existing, SenderPool, Target};
use backup::AssembledKey;
use client::connection::Credentials;
use client::retry::Failure;
use keyspace::rdb::file::Key;
use resp::ErrorKind;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

const CONNECTIONS: usize = 4;
const BATCH_KEYS: usize = 2000;
const BATCH_BYTES: usize = 256 << 10;

const ENDED: &str = "the connections have ended";

/// The sender of one part's keys.
pub(super) struct KeySender<'a> {
    credentials: Credentials,
    /// The connection pools, each with the number of its unanswered batches. The map's key is the node that a
    /// pool must use, or `None` for consistent databases, which may use any node.
    pools: BTreeMap<Option<&'a Endpoint>, (SenderPool, usize)>,
    /// The keys that wait, by database.
    batches: BTreeMap<u32, Pending<'a>>,
    /// The latest full batch, which is sent after the next full batch has replaced it, or last of all.
    held: Option<Pending<'a>>,
    /// Whether a batch has failed because one request was too large for a node's memory cap.
    pub(super) was_too_large: bool,
}

struct Pending<'a> {
    destination: &'a Destination,
    keys: Vec<Key<HeldValue>>,
    bytes: usize,
}

impl<'a> KeySender<'a> {
    pub(super) fn new(credentials: &Credentials) -> Self {
        let credentials = credentials.clone();
        Self {
            credentials,
            pools: BTreeMap::new(),
            batches: BTreeMap::new(),
            held: None,
            was_too_large: false,
        }
    }

    /// Adds a key to its batch, and sends the previous full batch once this batch is full.
    pub(super) fn push(
        &mut self,
        destination: &'a Destination,
        AssembledKey { key, value, expires_at, .. }: AssembledKey<HeldValue>,
    ) -> Result<(), String> {
        let (index, size) = (destination.number(), key.len() + value.approximate_bytes());
        let batch = self.batches.entry(index).or_insert(Pending { destination, keys: Vec::new(), bytes: 0 });
        batch.keys.push(Key {
            database: index.into(),
            key,
            value,
            expires_at,
            idle_s: None,
            frequency: None,
        });
        batch.bytes += size;
        if batch.keys.len() < BATCH_KEYS && batch.bytes < BATCH_BYTES {
            return Ok(());
        }
        std::mem::replace(&mut self.held, self.batches.remove(&index)).map_or(Ok(()), |it| self.send(it))
    }

    /// Waits until all keys so far are acknowledged.
    pub(super) fn flush(&mut self) -> Result<(), String> {
        std::mem::take(&mut self.batches).into_values().try_for_each(|batch| self.send(batch))?;
        self.await_results()?;
        self.held.take().map_or(Ok(()), |batch| self.send(batch))?;
        self.await_results()
    }

    fn await_results(&mut self) -> Result<(), String> {
        for (pool, unanswered) in self.pools.values_mut() {
            for _ in 0..std::mem::take(unanswered) {
                pool.wait_result()
                    .ok_or(ENDED)?
                    .outcome
                    .inspect_err(|it| self.was_too_large |= is_too_large(it))?;
            }
        }
        Ok(())
    }

    fn send(&mut self, Pending { destination, keys, .. }: Pending<'a>) -> Result<(), String> {
        let gateways = &destination.gateways;
        let (pool, unanswered) =
            match self.pools.entry((!destination.is_consistent).then(|| gateways.current())) {
                Entry::Occupied(pool) => pool.into_mut(),
                Entry::Vacant(vacant) => {
                    let target = Target {
                        address: gateways.current().address.clone(),
                        gateways: gateways.clone(),
                        credentials: self.credentials.clone(),
                        existing: Existing::Discard,
                        resumed: false,
                    };
                    let pool = SenderPool::new(&target, crate::buffers::transfers_max(CONNECTIONS));
                    vacant.insert((pool.map_err(|error| format!("no thread can be started: {error}"))?, 0))
                }
            };
        let is_queued = pool.send(Batch { number: 0, database: destination.number().into(), keys });
        *unanswered += 1;
        while let Some(result) = pool.try_result() {
            *unanswered -= 1;
            result.outcome.inspect_err(|it| self.was_too_large |= is_too_large(it))?;
        }
        is_queued.then_some(()).ok_or_else(|| ENDED.into())
    }
}

fn is_too_large(failure: &Failure) -> bool {
    failure.is(ErrorKind::RequestTooLarge)
}
