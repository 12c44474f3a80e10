//! Leaderless replication for available databases, as a sans-IO state machine: epidemic broadcast,
//! anti-entropy and failure detection.
//!
//! # The protocol
//!
//! Every node has a replica and may write to it at any time, even during a partition. Replicas converge soon
//! after they can communicate again, although any message may be lost. A write produces a *delta*, identified
//! by its *dots*: pairs of a writer and a sequence number. A replica's *causal context* is the set of dots
//! that it has seen. Four mechanisms spread deltas, and each catches the deltas that the previous one has
//! missed:
//!
//! 1. **Eager push.** A delta is pushed along a spanning tree rooted at its origin. It reaches nearly all
//!    nodes in two or three hops, with almost no duplicates.
//! 2. **Lazy push.** Each node announces the dots that it has received to a few neighbours. A node that gets
//!    an announcement but not the delta pulls it, and grafts that link into the tree.
//! 3. **Context comparison.** Once a second, each node compares a hash of its context with a random peer. If
//!    they differ, the two exchange contexts and pull the missing deltas. This guarantees eventual delivery.
//! 4. **Range repair.** If the missing deltas have left the peer's buffer, the replicas compare digests of
//!    recursively divided ranges and fetch only those that differ. An empty replica fetches from several
//!    peers at once.
//!
//! ```text
//!   delta ──► push ──► announce ──► compare ──► range repair
//!             ms       0.2 s        1 s         when deltas are evicted
//! ```
//!
//! A failure detector keeps dead nodes out of the trees. Cluster membership itself is an input.
//!
//! # Sources and departures
//!
//! - Steps 1 and 2 are Plumtree (Leitão, Pereira and Rodrigues, "Epidemic Broadcast Trees", 2007). Here each
//!   node computes the trees from the list of live nodes instead of deriving them from a flood.
//! - Steps 3 and 4 are anti-entropy. Range repair works like a Merkle tree comparison, but ranges are split
//!   on demand, so there is no shared tree and the responder is stateless.
//! - The failure detector is SWIM (Das, Gupta and Motivala, 2002) with ideas from Lifeguard (Dadgar, Phillips
//!   and Currey, 2018). Here a suspicion only makes peers probe for themselves, so no refutation is needed.
//!
//! # Reading order
//!
//! 1. `gossip`: [`Gossip`] handles [`Input`]s and emits [`Effect`]s.
//! 2. `source` and [`message`]: the data, behind the [`Source`] trait, and the wire format.
//! 3. `broadcast`: steps 1 and 2.
//! 4. `anti_entropy`: steps 3 and 4.
//! 5. `detector`: failure detection.
//!
//! Deltas may be delivered in any order and more than once, so the data must be a CRDT. This crate treats it
//! as opaque, uses no clock, disk or socket, and iterates over no unordered collection.
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;

/// Anti-entropy: context comparison and range repair.
mod anti_entropy;
/// Epidemic broadcast of deltas.
mod broadcast;
/// Intervals, timeouts and limits.
pub mod config;
/// Helpers for causal contexts.
mod contexts;
/// The failure detector.
mod detector;
/// The state machine.
mod gossip;
/// Messages between nodes.
pub mod message;
/// The interface to the replicated data.
mod source;

pub use anti_entropy::{PeerState, Progress};
pub use config::Config;
pub use gossip::{Effect, Gossip, Input};
pub use message::{Delta, Message};
pub use source::Source;
