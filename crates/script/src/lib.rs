//! Redis-compatible Lua 5.1 scripts and functions, in a sandbox whose limits a script can't catch or bypass.
//!
//! The entry point is the [`Interpreter`]: `eval` runs a script, `load` validates a library, and `fcall` runs
//! one of a library's functions. The crate knows no commands and no keyspace: `redis.call` goes to the
//! caller's [`Host`].
//!
//! - [`header`] parses the shebang line.
//! - `lua` is a safe interface over Lua's C code, on which the other modules are written.
//! - `sandbox` gives a script its read-only globals, and `stdlib` the libraries that Redis provides.
//! - `replies` turns the host's replies into Lua values, and `convert` turns a script's result into a reply.
//! - [`library`] describes the functions that a library registers, which are found by running the library
//!   once.
//!
//! An execution is a deterministic function of the source, its keys and arguments, the seed and the host's
//! replies. No state survives an execution: no global, no library variable, no `cjson` setting. The one
//! exception to determinism is the iteration order of a table keyed by tables or functions, which depends on
//! their addresses.
//!
//! The host may report that it can't serve a call. Like an exceeded limit, that report stops the execution,
//! and neither `pcall` nor a coroutine can intercept it.
#![deny(unsafe_code)]

/// Argument checking for library functions, as Lua does it.
mod arguments;
/// The reuse of a function's callback, which spares running its library again.
mod callbacks;
/// Conversion of a script's result to a reply.
mod convert;
/// Error propagation between Rust and Lua.
mod error;
/// The report of an error that ends an execution.
mod handler;
/// The shebang line: engine, name and flags.
pub mod header;
/// The `Host` trait, a script's only access to the outside.
pub mod host;
/// The interpreter, which runs scripts and functions.
pub mod interpreter;
/// Function libraries, as `FUNCTION LOAD` registers them.
pub mod library;
/// Resource limits and metering.
pub mod limits;
/// The binding to Lua's C code.
#[expect(unsafe_code, reason = "Lua is a C library")]
mod lua;
/// Number parsing and formatting, as in Lua and C.
mod numbers;
/// Partial results, which pass from one function to another.
pub mod partial;
/// The `redis` table.
mod redis;
/// Conversion of a command's reply to a Lua value.
mod replies;
/// A script's read-only globals.
mod sandbox;
/// SHA-1 digests, which identify scripts.
pub mod sha;
/// The text of a script or library, with its SHA-1.
mod source;
/// `cjson`, `cmsgpack`, `struct`, `bit`, string patterns, and metered wrappers of Lua's C functions.
mod stdlib;

pub use header::{Flags, Header};
pub use host::{DataUnavailable, Host, ReplyKind};
pub use interpreter::{Call, CallMode, Interpreter, Outcome};
pub use library::{Function, Library};
pub use limits::{Limits, StopReason};
pub use sha::Sha;
pub use source::Source;
