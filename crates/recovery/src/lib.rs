//! Offline recovery from a lost majority or a corrupt disk. This crate reads the directories of stopped
//! nodes, the *survivors*, and writes their data as a new cluster of one node or as an RDB file (decision 41
//! in `docs/decisions`).
//!
//! 1. [`Survivors::open`] locks and indexes the directories.
//! 2. [`Survivors::plan`] replays the best replica of each group (`load`), compares the shards' transactions
//!    (`transactions`), and reports which data is lost.
//! 3. [`Survivors::rebuild`] or [`Survivors::export`] replays each group again, and writes it out.
//!
//! Invariants: the survivors' directories are only read, and one shard at a time is in memory. All I/O goes
//! through [`storage::Disk`], so the simulator runs this code too.
#![forbid(unsafe_code)]

mod error;
mod export;
mod load;
mod plan;
mod rebuild;
mod splits;
mod survivors;
#[cfg(test)]
mod tests;
mod transactions;

pub use error::Error;
pub use load::{ReplicaReport, SnapshotDamage};
pub use plan::{AdoptedDatabase, Options, Plan};
pub use survivors::Survivors;
pub use transactions::{TornTransaction, Unchecked};

/// A progress callback. It gets the group that is being read or written, and the size of the next snapshot
/// chunk or log entry in bytes.
pub type Progress<'a> = &'a mut dyn FnMut(base::GroupId, u64);

/// Known bugs, each of which the simulator's checker must find.
#[derive(Clone, Copy, Debug, Default)]
pub struct Bugs {
    /// Only transactions that are still prepared on some shard are checked.
    pub ignores_resolved_transactions: bool,
    /// A prepared transaction is committed even if another shard lacks it.
    pub commits_every_prepared: bool,
    /// The plan doesn't say that a snapshot has forgotten transactions that another shard may lack.
    pub hides_forgotten_transactions: bool,
}
