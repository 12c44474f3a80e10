//! The production driver: it runs nodes on tokio, with real sockets, disks and clocks.
//!
//! A node (the crate `node`) is a state machine without I/O. This crate turns socket reads, disk completions
//! and timers into the node's inputs, and carries out the effects that the node returns. It holds all of a
//! node's clocks, sockets, files and threads. Protocol decisions are made in the node, which the simulator
//! runs too.
//!
//! The entry point is `host::run`. It takes the settings and runs one or more *engines* until shutdown. An
//! engine is one thread with an event loop that owns one node.
//!
//! - Startup: [`config`] produces the settings; [`host`] and [`serve`] start one [`engine`] per thread.
//! - Clients: [`clients`], [`outgoing`], [`io_threads`], and [`loading`] until the node has joined a cluster.
//! - Peers: [`peers`] (outbound), [`inbound`], [`frame`], [`handshake`], [`join`]. Without a cluster secret,
//!   `local_peers` decides which processes may be peers.
//! - Transport: [`ports`], [`stream`] and [`tls`].
//! - Background threads: [`disk`] for storage, [`workers`] for scripts, [`archive`] for backups, [`http`] for
//!   probes, metrics and the console.
//!
//! Invariants:
//!
//! - An engine never waits for the log's disk, a long script or a slow client. Such work goes to another
//!   thread or into a queue.
//! - An input's timestamp is taken after the input has arrived, never before.
//! - A disk request is reported as complete only after the store has completed it.
//! - No message of a peer reaches the node before the peer has passed the handshake.
//! - Once `logging::stop_on_panic` has run, a panic stops the process, unless it happens on the HTTP thread.
#![deny(
    clippy::print_stdout,
    clippy::print_stderr,
    reason = "a closed pipe would panic: use `client::output`"
)]

/// CPU affinity on two-core machines.
#[cfg(target_os = "linux")]
mod affinity;
/// Returning free memory to the operating system.
pub mod allocator;
/// Where backups are stored.
pub mod archive;
/// Creating or joining a cluster.
mod bootstrap;
/// Client connections.
pub mod clients;
/// The monotonic clock and the wall clock.
pub mod clock;
/// Settings from flags, environment and file.
pub mod config;
/// File I/O and the disk thread.
pub mod disk;
/// The event loop: one thread that owns a node and its sockets.
pub mod engine;
/// Framing of messages between nodes.
pub mod frame;
/// Mutual authentication of nodes.
pub mod handshake;
/// The engines of one process.
pub mod host;
/// The HTTP port: probes, metrics, status and the console.
pub mod http;
/// Inbound connections on the peer port.
pub mod inbound;
/// Replaces a node's files by the files that a recovery has written.
pub mod install;
/// Threads that serve clients' sockets for an engine.
pub mod io_threads;
/// The join protocol.
pub mod join;
/// LOADING replies before the node has started.
pub mod loading;
/// The peers that a node without a cluster secret trusts.
mod local_peers;
/// Log setup and the startup banner.
pub mod logging;
/// The threads for the shards' long operations.
mod long_operations;
/// Memory, CPU and disk measurements.
pub mod machine;
/// MIGRATE's connection to another server.
mod migrate;
/// The output queue of a socket.
pub mod outgoing;
/// Outbound links to other nodes.
pub mod peers;
/// Listening sockets.
pub mod ports;
/// The operating system's random number generator.
pub mod random;
/// Rate-limited log lines about refused connections.
mod refusal_log;
/// Startup and shutdown of one node.
pub mod serve;
/// The signals that stop the process.
pub mod signals;
/// A connection, plain or with TLS.
pub mod stream;
/// The node's certificate, and its reload.
pub mod tls;
/// The thread pool for scripts.
pub mod workers;

/// Creates a unique empty directory for a test, here or in the crate above.
#[doc(hidden)]
pub fn test_dir(name: &str) -> std::path::PathBuf {
    let dir =
        std::env::temp_dir().join(format!("sihai-{name}-{}-{:016x}", std::process::id(), random::u64()));
    std::fs::create_dir_all(&dir).expect("the temporary directory can be written");
    dir
}
