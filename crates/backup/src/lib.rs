//! Backups of a running cluster, and reading them for a restore (`docs/decisions/0040-backup.md`).
//!
//! A *mark* is one moment of the whole cluster: a log position in every group. A *full backup* is a snapshot
//! of every group at a mark. A *continuous backup* adds the groups' logs, in *segments* with further marks.
//! The crate does no I/O: it produces named objects, which the driver or a client stores.
//!
//! | module | role |
//! |---|---|
//! | `layer` | [`Backups`], the node's entry point; `context` sends its messages and requests |
//! | `barrier`, `participant` | take a mark: the node that asks, and the groups' leaders |
//! | `full` | reads the snapshots of a full backup |
//! | `download` | hands a full backup to a client |
//! | `start` | checks that all nodes see a location, before a continuous backup starts |
//! | `shipper`, `tail` | run the continuous backup on the meta group's leader, and collect the logs |
//! | `access`, `relay` | find a node that reaches the location, and send the requests through it |
//! | `maintenance` | schedules the audits of what is stored, and retention |
//! | [`format`](mod@format) | the names and contents of the objects |
//! | [`inventory`] | finds the restorable moments at a location, what is missing, and what may be deleted |
//! | [`restore`] | turns a moment into a catalog and keys; `footprint` bounds its memory |
//!
//! Invariants: a manifest is produced only after all its blocks, and a mark only after all its entries.
//! Nothing that a backup waits for delays a write for longer than an election timeout.
#![forbid(unsafe_code)]

mod access;
mod available_log;
mod barrier;
mod context;
mod download;
mod footprint;
pub mod format;
mod full;
pub mod inventory;
mod layer;
mod maintenance;
mod participant;
mod relay;
pub mod restore;
mod shipper;
mod start;
mod tail;

pub use download::Piece;
pub use keyspace::AssembledKey;
pub use layer::Backups;
