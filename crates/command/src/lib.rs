//! The command table and the command handlers: which commands exist, and what each does to the data. The
//! crate knows nothing of connections, logs or the cluster. A handler reaches the data only through the
//! `Database` trait, so the same handler runs on a shard, in a script's workspace and in an available
//! database.
//!
//! The entry points are `resolve`, which finds a request's command, and `run`, which executes the command. A
//! request meets the modules in this order:
//!
//! - [`table`] resolves a request's arguments to a [`spec`], which gives the command's arity, flags, key
//!   positions and scope (where it runs).
//! - [`execute`] runs the handler, from [`families`], on the [`Database`](base::database::Database) of the
//!   shard that owns the keys, and writes the reply.
//! - [`scatter`] has the per-shard and merge steps of commands that span the whole database.
//! - [`introspect`] describes the table to clients (COMMAND, HELP).
//!
//! Invariants:
//!
//! - Commands are logged and re-executed on every replica, so a handler must be a deterministic function of
//!   its [`Context`]: no clock, no randomness beyond the seed, no unstable iteration order.
//! - A logged command has the same effect in every later release. Command ids never change, and a change of
//!   behaviour needs a new `Dialect`.
//! - A handler either writes exactly one reply, or fails without changing the data. The exception is an
//!   XREADGROUP that would block, which has already recorded its consumer.
//! - Under a memory cap, a handler charges its meter before any allocation that its arguments don't limit.
#![forbid(unsafe_code)]

/// Parsers for numbers and options among a command's arguments.
pub mod args;
/// Blocking commands: timeouts, wait conditions, and requeueing of popped elements.
pub mod blocking;
/// ACL command categories.
pub mod categories;
/// Which commands are metered, and how much memory is charged for values and elements.
mod charges;
/// Generates the table of differences in `docs/compatibility.md`.
pub mod compatibility;
/// Copies of the elements that a command stores.
mod copies;
/// The revisions of the commands' semantics.
mod dialect;
/// Command errors, with Redis's messages.
pub mod error;
/// The execution context, and `run`.
pub mod execute;
/// Command specs and handlers, one file per family.
pub mod families;
/// Geohash scores, distances and search areas.
mod geohash;
/// Glob patterns, as KEYS and SCAN take them.
pub mod glob;
/// The ids of the commands that other code treats specially.
pub mod id;
/// Replies to COMMAND and to the HELP subcommands.
pub mod introspect;
/// LOLWUT.
pub mod lolwut;
/// The 80-bit floating-point arithmetic of INCRBYFLOAT.
pub mod long_double;
/// Whole-database commands: the per-shard step and the merge.
pub mod scatter;
/// Command metadata: name, arity, flags, key specs, scope.
pub mod spec;
/// The syntax of each command's arguments.
pub mod syntax;
/// The command table, with lookup by name and by id.
pub mod table;
/// Trigonometric functions that give identical results on every machine.
mod trigonometry;
/// Whether a write would change nothing.
pub mod unchanging;
/// Estimates of how much data a command walks over.
pub mod work;

pub use charges::is_bounded;
pub use dialect::Dialect;
pub use error::Error;
pub use execute::{Context, Execute, run};
pub use spec::{CommandId, Flags, Scope, Spec};
pub use table::{by_id, lookup, resolve};
