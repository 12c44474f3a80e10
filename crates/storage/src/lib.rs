//! One node's durable state: a write-ahead log (WAL) that all its Raft groups share, and their snapshots,
//! mirrored over one or more directories that can fail.
//!
//! [`Store`] is a blocking object with one owner. `Store::open` recovers its state after a start. The server
//! runs the store on a thread of its own, so that an engine never waits for a disk. The simulator runs it
//! inline on [`memory::MemoryDisk`] and adds the delays itself. Both send their requests through
//! [`Store::serve`], so the simulated code is the code that ships.
//!
//! The log is a sequence of segment files, which hold *batches* of records. A batch is written only when the
//! previous batch is durable, so a crash can tear only the last batch.
//!
//! - Writing: [`serve`] (group commit), [`store`], `batch`, `record`, `segments`, `unsynced`, `reserve`,
//!   `mirror`, `copies`.
//! - Snapshots: `chunks`, `snapshot`, [`value_files`].
//! - Recovery: `open`, `recovery_scan`, `scan`, `replay`, `index`.
//! - Stopped nodes: [`mod@check`], [`reader`], `salvage`.
//!
//! The store must never report a write as durable before every active mirror has synced it, retry a failed
//! sync, treat corrupt data as absent, read a clock, draw a random number, or touch a file except through
//! [`disk::Disk`]. The formats are specified in `docs/formats/log.md` and `docs/formats/snapshot.md`.
#![forbid(unsafe_code)]

/// Batch encoding.
mod batch;
/// Verifies a stopped node's directories.
pub mod check;
/// CRC-32C, the checksum of records, chunks and frames.
mod checksum;
/// Writing, reading, recovering and repairing snapshot chunks.
mod chunks;
/// Reading a record or a chunk from several mirrors.
mod copies;
/// The traits through which the store does I/O.
pub mod disk;
/// Errors of opening, writing and reading.
pub mod error;
/// The format file that marks a data directory.
mod format;
/// One mirror's copy of a segment, read in pieces.
mod image;
/// The in-memory index of the log.
mod index;
/// An in-memory disk with power loss, torn writes, corruption and limited capacity, for tests and the
/// simulator.
pub mod memory;
/// Mirrored directories.
mod mirror;
/// The public types: operations, recovery results and write reports.
pub mod op;
/// Opening a store: crash recovery.
mod open;
/// Reads the replicas of a stopped node, without changing them.
pub mod reader;
/// Record encoding.
mod record;
/// Inspects the directories at startup and finds those with the newest log.
mod recovery_scan;
/// Log replay, and the handling of unreadable records.
mod replay;
/// Space that is held back for a full disk.
mod reserve;
/// The readable records of damaged replicas.
mod salvage;
/// Reads one segment from all mirrors.
mod scan;
/// Allocation and recycling of log segments.
mod segments;
/// Requests, completions and group commit.
pub mod serve;
/// Copies of the data directory, which preserve a replica that is given up.
mod set_aside;
/// The snapshot file format.
mod snapshot;
/// The store's write and read paths.
pub mod store;
/// Writes that are acknowledged before they are synced.
mod unsynced;
/// Snapshots and spill files, opened for the readers of cold values.
pub mod value_files;

pub use check::{CheckReport, GroupReport, check};
pub use checksum::{crc32c, crc32c_append};
pub use disk::{DetachedFile, Disk, DiskFile, LockError};
pub use error::{OpenError, ReadError, WriteError};
pub use format::FORMAT as FORMAT_FILE;
pub use op::{
    ChunkInfo, Identity, LogOnDisk, Op, Options, RecoveredGroup, Recovery, Report, SnapshotId,
    SnapshotRecord, UncertainTail, Warning,
};
pub use serve::{DiskCompletion, DiskRequest, Durability, Failure, Token};
pub use store::Store;
