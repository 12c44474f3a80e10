//! Where backups are stored.
//!
//! The node decides what a backup holds (the crate `backup`). This module only stores objects: `envelope`
//! compresses and encrypts them, and `store` puts them into a `directory` or a bucket (`s3`). `driver`
//! executes the requests of a node's continuous backup; the subcommands use `store` directly.

/// Reads a bucket's credentials from a file.
mod credentials;
/// A directory of backups.
mod directory;
/// Executes a node's requests to the store.
pub(crate) mod driver;
/// The URL of a bucket.
mod endpoint;
/// Compression, encryption and checksums.
pub mod envelope;
/// The connection to a bucket.
mod s3;
/// The objects at a location.
pub mod store;
