//! Writes keys into a running cluster: a value is `held` in memory or in a file, `plan` turns it into
//! commands, and `sender` delivers batches of keys over several connections, as fast as there is `room`.

pub(crate) mod available;
mod counts;
pub(crate) mod demand;
pub(crate) mod evictions;
pub mod held;
pub mod plan;
mod room;
pub mod sender;

pub use counts::Counts;
