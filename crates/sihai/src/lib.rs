//! The command line of `sihai`, and its subcommands.
//!
//! `cli` defines the flags, and [`run`] hands them to a subcommand's module. `serve` starts the driver (the
//! crate `server`). The other subcommands are clients of a node (the crate `client`), or read the files of a
//! stopped node. Each subcommand returns an [`Exit`], or an error message for the user.
//!
//! Scripts depend on the exit status. A subcommand that has left data out must report that, and must not exit
//! with 0. Text from a server or a file must be escaped before it is printed to a terminal.
#![deny(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a closed pipe would panic: use `client::output`"
)]

/// `sihai backup`.
pub mod backup;
/// The number of buffers that fit under a memory cap.
mod buffers;
/// `sihai certs`: makes a CA and certificates.
mod certs;
/// `sihai check`: verifies a stopped node's files.
mod check;
/// The flags.
mod cli;
/// `sihai database`: manages databases and their modes.
mod database;
/// `sihai demo`: runs four nodes and a console that can break them.
mod demo;
/// Runs the chosen subcommand, and prints its error.
mod dispatch;
/// Addresses, with the nodes that must answer there.
pub mod endpoint;
/// Exit statuses.
mod exit;
/// `sihai export`: writes a cluster's data as an RDB file.
mod export;
/// The nodes that a long subcommand may switch between.
pub mod gateways;
/// `sihai import`: loads a Redis file or copies a running Redis.
mod import;
/// `sihai job`.
mod job;
/// Writes keys into a running cluster, for `import` and `restore`.
pub mod load;
/// `sihai node`: lists, drains and removes members.
mod members;
/// Requests a server's full sync, for `import` and `export`.
pub mod origin;
/// The progress display of long work.
mod progress;
/// Single commands to a node, and its status report.
mod query;
/// `sihai rebuild`: replaces a replica that differs.
mod rebuild;
/// `sihai recover`: makes a new cluster from the directories of stopped nodes.
mod recover;
/// Repeats a backup or an export that a failure has interrupted.
mod restart;
/// `sihai restore`: writes a backup into a cluster.
mod restore;
/// `sihai shard`: lists and splits shards.
mod shards;
/// `sihai status`: reports cluster health.
mod status;
/// Temporary files.
mod temporary;
/// `sihai trust-mirror`: lets a node start without a lost mirror.
mod trust_mirror;
/// `sihai verify`: compares the replicas of a running cluster.
mod verify;

pub use dispatch::run;
pub use exit::Exit;

/// The version, with the commit if this isn't a release.
pub const VERSION: &str = env!("FULL_VERSION");
