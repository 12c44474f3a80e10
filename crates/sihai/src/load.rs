//! Writes keys into a running cluster: `plan` turns each into commands, and `sender` delivers batches of
//! them over several connections.

pub(crate) mod available;
mod counts;
pub mod plan;
pub mod sender;

pub use counts::Counts;
