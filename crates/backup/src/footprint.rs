//! The keys that a range of a shard's log reads or writes. A restore replays the log on these keys alone, and
//! streams all other keys straight from the snapshot.

use base::codec::Decode;
use base::{DatabaseId, Entry, OrdSet, Payload};
use bytes::Bytes;
use catalog::digest::fnv1a;
use shard::lock_set;
use shard::op::upload::{UploadId, UploadOp};
use shard::op::{BadBatch, BatchReader, Op, WriteSet};
use twophase::Operation;

/// A superset of the keys that a range of a shard's log reads or writes.
#[derive(Debug, Default)]
pub(crate) struct Footprint {
    /// The hashes of the keys. A collision only loads one key more.
    keys: OrdSet<u64>,
    databases: OrdSet<DatabaseId>,
    is_everything: bool,
}

impl Footprint {
    pub(crate) fn is_empty(&self) -> bool {
        !self.is_everything && self.keys.is_empty() && self.databases.is_empty()
    }

    pub(crate) fn is_everything(&self) -> bool {
        self.is_everything
    }

    pub(crate) fn contains(&self, database: DatabaseId, key: &[u8]) -> bool {
        self.is_everything
            || self.databases.contains(&database)
            || self.keys.contains(&fnv1a(database.0, key))
    }

    pub(crate) fn add_everything(&mut self) {
        self.is_everything = true;
    }

    /// Adds a key, or a whole database.
    pub(crate) fn add(&mut self, database: DatabaseId, key: Option<&[u8]>) {
        match key {
            Some(key) => self.keys.insert(fnv1a(database.0, key)),
            None => self.databases.insert(database),
        };
    }

    pub(crate) fn add_entry(&mut self, entry: &Entry) -> Result<(), BadBatch> {
        let Payload::Command(batch) = &entry.payload else { return Ok(()) };
        let mut batch = BatchReader::new(batch)?;
        while let Some((_, op)) = batch.next()? {
            self.add_op(&op)?;
        }
        Ok(())
    }

    fn add_op(&mut self, op: &Op<'_>) -> Result<(), BadBatch> {
        lock_set::visit_locks(op, &mut |database, key, _| {
            self.add(database, key);
            true
        });
        match op {
            Op::Expire(keys) => keys.iter().for_each(|(database, key)| self.add(*database, Some(key))),
            Op::Evict(keys) => keys.iter().for_each(|evicted| self.add(evicted.database, Some(evicted.key))),
            // The source of a copy takes no lock.
            Op::Transaction(transaction) => {
                let mutations = transaction.write_set.iter().flat_map(WriteSet::mutations);
                mutations.for_each(|mutation| self.add(mutation.database, Some(mutation.key)));
            }
            // An upload's keys are known only once its pieces are put together.
            Op::Upload(UploadOp::Execute(_)) => self.is_everything = true,
            Op::Txn(operation) => {
                let Operation::Prepare(prepare) = Operation::from_bytes(Bytes::copy_from_slice(operation))?
                else {
                    return Ok(());
                };
                self.is_everything |= UploadId::of_part(&prepare.operations).is_some();
                prepare.checks.iter().for_each(|check| self.add(check.database, Some(&check.key)));
                if let Some((_, transaction)) = lock_set::decode(&prepare.operations) {
                    self.add_op(&Op::Transaction(transaction))?;
                }
            }
            _ => {}
        }
        Ok(())
    }
}
