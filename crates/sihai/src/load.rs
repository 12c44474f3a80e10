//! Writes keys into a running cluster, for `import` and `restore`. `held` keeps a value in memory or in a
//! file, `plan` turns it into commands, and `sender` delivers batches of keys over several connections.
//! `room` slows the load down while a node is nearly full.

pub(crate) mod available;
mod counts;
pub(crate) mod demand;
pub(crate) mod evictions;
pub mod held;
pub mod plan;
mod room;
pub mod sender;

pub use counts::Counts;
