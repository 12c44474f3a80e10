//! The production driver (tokio) and the `sihai` binary.
//!
//! - Startup: [`cli`] and [`config`] produce the settings; [`host`] and [`serve`] start one [`engine`] per
//!   thread.
//! - Clients: [`client`], [`outgoing`], and [`loading`] until the node has joined a cluster.
//! - Peers: [`peers`] (outbound), [`inbound`], [`frame`], [`handshake`], [`join`].
//! - Transport: [`ports`], [`stream`] and [`tls`].
//! - Background threads: [`disk`] for storage, [`workers`] for scripts, [`http`] for probes, metrics and
//!   the console.
//! - Subcommands: [`status`], [`database`], [`check`], [`import`], [`export`], [`backup`], [`restore`],
//!   [`recover`], [`certs`], [`demo`].
//!
//! All clocks, sockets, files and threads live in this crate. Protocol decisions are made in the sans-IO
//! cores, which the simulator runs too.

/// CPU affinity on two-core machines.
#[cfg(target_os = "linux")]
mod affinity;
/// Returning free memory to the operating system.
mod allocator;
/// `sihai backup`, and the store of a continuous backup.
pub mod backup;
/// Creating or joining a cluster.
mod bootstrap;
/// `sihai certs`: makes a CA and certificates.
pub mod certs;
/// `sihai check`: verifies a stopped node's files.
pub mod check;
/// The command line.
pub mod cli;
/// Client connections.
pub mod client;
/// The monotonic clock and the wall clock.
pub mod clock;
/// Settings from flags, environment and file.
pub mod config;
/// A blocking RESP client, for the subcommands and MIGRATE.
pub mod connection;
/// `sihai database`: manages databases and their modes.
pub mod database;
/// `sihai demo`: runs four nodes and a console that can break them.
pub mod demo;
/// File I/O and the disk thread.
pub mod disk;
/// The event loop: one thread that owns a node and its sockets.
pub mod engine;
/// `sihai export`: writes a cluster's data as an RDB file.
pub mod export;
/// Framing of messages between nodes.
pub mod frame;
/// Mutual authentication of nodes.
pub mod handshake;
/// The engines of one process.
pub mod host;
/// The HTTP port: probes, metrics, status and the console.
pub mod http;
/// Human-readable sizes, times and names.
pub mod human;
/// `sihai import`: loads a Redis file or copies a running Redis.
pub mod import;
/// Inbound connections on the peer port.
pub mod inbound;
/// `sihai job`.
pub mod job;
/// The join protocol.
pub mod join;
/// LOADING replies before the node has started.
pub mod loading;
/// Log setup and the startup banner.
pub mod logging;
/// The threads for the shards' long operations.
mod long_operations;
/// Memory, CPU and disk measurements.
pub mod machine;
/// `sihai node`: lists, drains and removes members.
pub mod members;
/// The output queue of a socket.
pub mod outgoing;
/// Outbound links to other nodes.
pub mod peers;
/// Listening sockets.
pub mod ports;
/// The operating system's random number generator.
pub mod random;
/// `sihai recover`: makes a new cluster of what is left of one.
pub mod recover;
/// Rate-limited log lines about refused connections.
mod refusal_log;
/// `sihai restore`: writes a backup into a cluster.
pub mod restore;
/// Startup and shutdown of one node.
pub mod serve;
/// `sihai status`: reports cluster health.
pub mod status;
/// A connection, plain or with TLS.
pub mod stream;
/// Certificates, their reload, and TLS sessions.
pub mod tls;
/// Reads that retry `EINTR`.
mod uninterrupted;
/// `redis://` URLs.
mod url;
/// The thread pool for scripts.
pub mod workers;

/// Creates a unique empty directory for a test.
#[cfg(test)]
pub(crate) fn test_dir(name: &str) -> std::path::PathBuf {
    let dir =
        std::env::temp_dir().join(format!("sihai-{name}-{}-{:016x}", std::process::id(), random::u64()));
    std::fs::create_dir_all(&dir).expect("the temporary directory can be written");
    dir
}
