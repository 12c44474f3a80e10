//! A node's environment: the interface to its driver, the links to its peers, the WAL queue, the clocks, the
//! RNG, traces and counters.
//!
//! A node is sans-IO. Its layers get an [`Env`], or an [`Io`] if they may reply to a client, and queue their
//! output in it. [`Env::flush`] hands that output to the driver. `Env` holds only I/O, time, randomness and
//! measurement, and never calls a layer. There is one RNG and one counter of disk tokens, so the same inputs
//! give the same effects.
//!
//! A write travels through:
//!
//! 1. [`api`]: the driver's inputs and effects, and the configuration. `archive` has the requests of backups.
//! 2. [`environment`]: `Env` itself.
//! 3. [`request`]: a request to a Raft group, and the waiter that gets its outcome.
//! 4. [`wire`] and [`peer`]: the messages to other nodes, and the links that carry them.
//! 5. [`linger`] and [`wal`]: how long a batch stays open, and the ordered queue of disk writes.
//! 6. `io`: the [`ReplySink`] through which the reply reaches its client.
//!
//! Beside that path, [`clock`] corrects a skewed wall clock, [`local_clock`] keeps the local group's time,
//! [`trace`] records the steps of single requests, [`stats`] and [`histogram`] count them all, [`events`]
//! collects notable changes, and [`faults`] names grey failures.
#![forbid(unsafe_code)]

pub mod api;
mod archive;
pub mod clock;
pub mod environment;
pub mod events;
mod fatal;
pub mod faults;
pub mod histogram;
mod io;
mod limits;
pub mod linger;
pub mod local_clock;
pub mod peer;
pub mod request;
pub mod stats;
pub mod trace;
pub mod value_cache;
pub mod wal;
pub mod wire;

pub use crate::environment::Env;
pub use crate::io::{Io, ReplySink};
pub use crate::limits::{DATA_PERCENT, LOGGED_WRITE_COPIES, REPLY_COPIES, ResidentGrowth, WRITE_COPIES};
