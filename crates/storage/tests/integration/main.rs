//! Integration tests of the store, in one executable so that they are linked once.

/// Recovery, segment recycling and locking.
mod basics;
/// Shared helpers.
mod common;
/// Corrupt bytes and blocks.
mod corruption;
/// Power loss at any disk operation.
mod crash;
/// A full disk.
mod full;
/// Golden files of the format.
mod golden;
/// Mirrored directories.
mod mirrors;
/// Partial snapshots.
mod partial;
/// Writes without fsync.
mod unsynced;
