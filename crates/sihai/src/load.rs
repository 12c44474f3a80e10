//! Writes keys into a running cluster: `plan` turns each into commands, and `sender` delivers batches of
//! them over several connections, as fast as there is `room`.

pub(crate) mod available;
mod counts;
pub(crate) mod demand;
pub(crate) mod evictions;
pub mod plan;
mod room;
pub mod sender;

pub use counts::Counts;
