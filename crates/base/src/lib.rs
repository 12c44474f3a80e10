//! Types and traits shared by all other crates. Start with `Core`, which describes how a protocol's state
//! machine is driven, and `Database`, through which every command reads and changes data.
//!
//! - Identifiers and time: [`ids`], [`revision`], [`slot`], [`time`].
//! - Replication: Raft log types ([`log`]); dots, causal contexts and range digests for CRDTs ([`causal`],
//!   [`range`]).
//! - Serialization: [`mod@codec`], [`compact`]. Text for people: [`text`]. Maps and sets: [`ordered`].
//! - The interface through which commands access data: [`database`]. Their use of memory: [`meter`].
//! - The sans-IO state machine trait of the protocols: [`core`].
//! - Checking and simulation: [`mod@invariant`], [`marks`], [`bugs`], [`rng`].
//!
//! The crate is `no_std`, so the compiler proves that it uses no clock, file, socket or thread. The encodings
//! and hash functions here are part of the formats on disk and on the wire, so they must not change.
#![no_std]
#![forbid(unsafe_code)]

#[cfg(not(target_pointer_width = "64"))]
compile_error!(
    "Sihai needs a 64-bit target: some limits that decide what a log entry does depend on the size of a \
     pointer, so the data of a 32-bit replica would diverge from the others'"
);

extern crate alloc;
#[cfg(feature = "testing")]
extern crate std;

/// Planted bugs, with which tests prove that their checkers can fail.
pub mod bugs;
/// Dots and causal contexts (version vectors with gaps).
pub mod causal;
/// Binary encoding shared by the wire and the disk: little-endian, length-prefixed, bounded.
pub mod codec;
/// Compact encoding for many small values: varints and borrowed slices.
pub mod compact;
/// The sans-IO state machine trait: inputs in, effects out, time as an argument.
pub mod core;
/// The traits through which commands read and modify a database.
pub mod database;
/// Typed identifiers: nodes, replicas, groups, slots, databases.
pub mod ids;
/// Named assertions that stop the process.
pub mod invariant;
/// Raft log types: entries, terms, votes, membership.
pub mod log;
/// Coverage marks, which tie a subtle branch to the test that must reach it.
pub mod marks;
/// Keeps a request within its memory allowance.
pub mod meter;
/// MurmurHash64A.
pub mod murmur;
/// Ordered maps and sets that compile quickly.
pub mod ordered;
/// Ranges and digests for anti-entropy.
pub mod range;
/// The versions of keys.
pub mod revision;
/// Seeded random number generator.
pub mod rng;
/// Key-to-slot hashing.
pub mod slot;
/// Sorting by an integer prefix of the order.
pub mod sort;
/// Counts and bytes as text.
pub mod text;
/// Monotonic and wall-clock time, always passed in by the driver.
pub mod time;
/// Files that hold cold values.
pub mod value_file;

pub use crate::causal::{Context, Dot, Dots, Origin, Retirement};
pub use crate::core::{Core, Outbox};
pub use crate::ids::{
    DatabaseId, DatabaseIndex, GroupId, JobId, MappingEpoch, NodeId, ReplicaId, SessionId, Slot,
};
pub use crate::log::{Acknowledgement, ConfigChange, Entry, HardState, Index, Membership, Payload, Term};
pub use crate::ordered::{OrdMap, OrdSet};
pub use crate::range::{Digest, Range};
pub use crate::revision::Revision;
pub use crate::rng::Rng;
pub use crate::slot::slot_of;
pub use crate::time::{Duration, Time, UnixMillis};
