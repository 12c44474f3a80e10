//! The read model of a node, and its renderers.
//!
//! The front end collects a [`Status`] from the layers on demand, and every report renders that one
//! structure, so reports can't disagree. The crate has no state: renderers are pure functions. They report
//! only known values; a Redis field for which Sihai has no true value is omitted, never invented. Tools parse
//! the output, so golden tests pin it.
//!
//! 1. [`model`] and [`replication`]: the data.
//! 2. [`mod@format`]: figures derived from the data, and [`health`]: the verdict.
//! 3. The renderers: [`info`] for INFO, [`cluster`] for CLUSTER, [`json`] for `sihai status` and the console,
//!    [`sentinel`] for SENTINEL, [`gather`] for SIHAI GATHER, [`prometheus`] for the metrics.
#![forbid(unsafe_code)]

pub mod backup;
pub mod cluster;
/// The last comparison of replicas.
pub mod comparison;
pub mod format;
pub mod gather;
pub mod health;
pub mod info;
pub mod json;
pub mod key_sizes;
pub mod model;
pub mod prometheus;
pub mod replication;
pub mod sentinel;
#[cfg(test)]
mod tests;
pub mod value_cache;

pub use crate::model::Status;
