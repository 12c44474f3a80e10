//! A blocking client of a node or a Redis, for the subcommands, MIGRATE and the tests.
//!
//! [`connection`] is the client, [`url`] and [`tls`] say where it connects and how, and [`retry`] decides
//! which failures are worth another attempt. The crate knows nothing of a node's insides.
#![forbid(unsafe_code)]

/// A blocking RESP connection.
pub mod connection;
/// Small files that people write, and their paths.
pub mod files;
/// Human-readable sizes, times, names and tables.
pub mod human;
/// Transient failures, and the loop that retries them.
pub mod retry;
/// Certificates, their verification, and TLS sessions.
pub mod tls;
/// Reads that retry `EINTR`.
pub mod uninterrupted;
/// `redis://` URLs.
pub mod url;
