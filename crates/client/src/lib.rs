//! A blocking RESP client of a node or a Redis server, for the subcommands, MIGRATE and the tests.
//!
//! The entry point is `Connection`, in [`connection`]. [`url`] parses the address and the credentials, and
//! [`retry`] repeats an attempt after a transient failure. [`tls`] holds the TLS code, which the server
//! shares. `files` reads the small files that people write, `human` formats text for people, and
//! [`output`] prints that text.
//!
//! Invariants:
//! - The crate knows nothing of a node's internals, and speaks only RESP.
//! - A connection never repeats a command by itself: the caller decides whether a retry is safe.
//! - No error message shows a password or a private key.
#![forbid(unsafe_code)]
#![deny(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a closed pipe would panic: use `client::output`"
)]

/// A blocking RESP connection.
pub mod connection;
/// Small files that people write, and their paths.
pub mod files;
/// Human-readable sizes, times, names and tables.
pub mod human;
/// Standard output and standard error, which may be closed.
pub mod output;
/// Transient failures, and the loop that retries them.
pub mod retry;
/// Certificates, their verification, and TLS sessions.
pub mod tls;
/// Reads that retry `EINTR`.
pub mod uninterrupted;
/// `redis://` URLs.
pub mod url;
