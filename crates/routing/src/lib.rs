//! The slot map: which shard's Raft group owns each of the 16,384 slots, versioned by an epoch.
//! `SlotMap::group_of_key` routes a key, and `SlotMap::with_split` gives the map after a shard's split.
//!
//! Every command looks up each of its keys here, so a lookup is one or two loads from tables. The map doesn't
//! say which nodes host a group or which one leads it: placement belongs to the meta group, and leaders
//! change.
//!
//! A map always covers every slot exactly once. The constructors enforce this, and decoding rejects any other
//! map.
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;

/// `SlotMap` and `SlotRange`.
pub mod slots;

pub use slots::{SlotMap, SlotMapError, SlotRange, median_cut};
