//! One Sihai node: its layers, composed into a single sans-IO state machine ([`base::Core`]).
//!
//! A node has no socket, file, clock or thread. A driver feeds [`Node`] with [`Input`]s, flushes it, and
//! executes its [`Effect`]s. This crate only routes inputs and results between the layers, and fixes the
//! order of their work:
//!
//! 1. `node`: the struct, and the `Core` interface.
//! 2. `input`: hands an input or a peer message to its layer.
//! 3. `flush`: the phases in which the layers then work, until none has anything left.
//! 4. `completions`: hands a finished request to the layer that waits for it.
//! 5. `tick`: periodic work.
//! 6. `control`: joins, draining, decommissioning, rebuilding a dead node's replicas, rolling upgrades and
//!    dropping databases, which span layers.
//!
//! [`formation`] runs before a node exists: it decides whether an empty node creates a cluster or joins one.
//! [`challenge`] decides which of two processes that claim the same node id is the member.
//!
//! The layers' own crates say what each does, and ARCHITECTURE.md shows how a request travels through them.
#![forbid(unsafe_code)]

pub mod challenge;
mod completions;
mod control;
mod flush;
pub mod formation;
mod input;
mod node;
mod quiet;
mod tick;

pub use crate::node::Node;
pub use env::ResidentGrowth;
pub use env::api::{Config, Effect, Input};

// The types in the interface of `Node`.
pub use available::digest::AvailableDigest;
pub use crdt::CrdtStats;
pub use env::peer::flow;
pub use env::{api, wire};
pub use frontend::{HOLD_TIMEOUT, sets_up_connection};
pub use multiraft::groups::{Probe, SplitProbe};
