//! Deterministic simulation testing. The simulator drives the same `Node` as the server, with simulated
//! networks, disks and clocks, and injects partitions, torn writes, pauses and clock jumps. All randomness
//! comes from one seed, so equal seeds give bit-identical runs.
//!
//! The entry points are `run::run_world`, for the faults that a seed draws, and `run::run_plan` and
//! `run::run_script`, for a scenario's own faults. All times are simulated nanoseconds, unless a name says
//! otherwise. A simulation must never read a real clock or system randomness.
//!
//! In reading order:
//! - [`run`]: the phases of one run, in the [`deployment`] that its seed draws.
//! - [`world`]: the discrete-event simulation of hosts, links, disks and clocks.
//! - [`workload`]: the simulated clients, which record their operations in the [`history`].
//! - [`faults`]: fault plans and their injection.
//! - [`checkers`]: the safety properties that every run must satisfy.
#![forbid(unsafe_code)]

pub mod capacity;
/// Safety checkers, one property per file.
pub mod checkers;
/// Requests from the command table, and their model.
pub mod commands;
/// Sends the same requests to real nodes and to a real Redis, and compares the replies.
pub mod comparison;
/// The world of each seed.
pub mod deployment;
/// Runs that lose a majority for good, and recover.
pub mod disaster;
/// Silent divergence, its detection and its repair.
pub mod divergence;
/// Fault plans and their injection.
pub mod faults;
/// The record of all client operations.
pub mod history;
/// Catches node panics.
pub mod panics;
/// One run, from seed to outcome.
pub mod run;
/// A large cluster, and the traffic between its nodes.
pub mod scale;
/// Seed parsing.
pub mod seed;
/// Runs the simulated clients against real nodes, over real sockets.
pub mod sockets;
mod tolerance;
/// Simulated clients.
pub mod workload;
/// Hosts, networks, disks and clocks.
pub mod world;
