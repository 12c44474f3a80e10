//! The front end: client connections, and everything between a RESP request and its reply.
//!
//! Every node is a gateway for every key. The front end parses and checks a command, and then answers it on
//! this node, submits it to one shard through `multiraft`, or hands it to the `coordinator`.
//!
//! # Entry points
//!
//! The node owns a [`FrontendState`] and the [`Connections`], and borrows them with the lower layers as a
//! [`Frontend`] for each call. Its `handle_*` methods take inputs and results; the others are steps of the
//! node's tick and flush. [`Inspector`] is the read-only counterpart, which collects the node's status.
//!
//! # Invariants
//!
//! - A connection's replies leave in the order of its commands, in whatever order the commands complete.
//! - No lower layer calls a *feature* (a module of this crate). A lower layer can only answer a reply ticket
//!   or suspend a connection, through `env::ReplySink`. The node hands over all other results from queues.
//! - A feature's state is one struct, whose fields are private to its module. The same rule applies to a
//!   feature's state in a `Client`. Only `connection` can change the other fields of a `Client`.
//! - [`PubSub`], [`Exporter`] and `Searcher` borrow only their own state and the layers that they use. They
//!   call no other feature, but return any work for other features to the [`Frontend`].
//! - `commands` calls the features. Its only entry point is `run_node_command`, for `dispatch` and for EXEC.
//!
//! # Modules, in the order in which a request travels
//!
//! 1. `frontend`: the state, the handle, and the steps of a tick and a flush.
//! 2. `connection`: parses input, applies backpressure and CLIENT PAUSE, orders replies, and sends output.
//! 3. `dispatch`: checks and routes a command, and submits it if it concerns one shard. The checks are in
//!    `startup` (LOADING), `auth` (ACL) and `catalog_sync` (names that this node doesn't know yet).
//!    `split` and `swap` hold commands back during a shard split or a SWAPDB, and `swap` drives SWAPDB.
//!    The overview of `dispatch` lists the paths by which a data command is executed.
//! 4. Commands that take several steps:
//!    - `cross_shard`: multi-key and scatter-gather commands, and the coordinator's results.
//!    - `multi`: MULTI, EXEC and WATCH.
//!    - `scripts`: loading scripts, and their side effects.
//!    - `blocking`: BLPOP and the like.
//!    - `search`: the `FT` commands.
//! 5. `commands`: handlers of the commands that run on no shard. They use:
//!    - `catalog_change` and `config`: changes of the catalog, and the parameters of CONFIG.
//!    - `placement` and `catalog_size`: checks that a catalog change leaves enough room.
//!    - `broadcast`: requests to all nodes.
//!    - `wait`: WAIT and WAITAOF.
//!    - `jobs`: JOB.
//!    - `sentinel`: SENTINEL.
//!    - `migrate`: MIGRATE.
//! 6. Output that answers no command:
//!    - `pubsub`: messages and keyspace events.
//!    - `tracking`: invalidations for client-side caching.
//!    - `sync`: RDB export and the replication stream, for SYNC and PSYNC.
//! 7. `diagnostics`: MONITOR, the slow log, statistics, traces, the node's status and history, and
//!    SIHAI GATHER.

#![forbid(unsafe_code)]

mod auth;
mod blocking;
mod broadcast;
mod catalog_change;
mod catalog_size;
mod catalog_sync;
mod commands;
mod config;
mod connection;
mod cross_shard;
mod databases;
mod diagnostics;
mod dispatch;
mod flushes;
mod frontend;
mod indexes;
mod jobs;
mod migrate;
mod multi;
mod operation_ids;
mod placement;
mod pubsub;
mod scripts;
mod search;
mod sentinel;
mod split;
mod startup;
mod swap;
mod sync;
mod tracking;
mod wait;

pub use crate::blocking::Blocking;
pub use crate::catalog_sync::CatalogBarrier;
pub use crate::connection::Connections;
pub use crate::cross_shard::scatter::Scatterer;
pub use crate::diagnostics::Diagnostics;
pub use crate::diagnostics::inspector::Inspector;
pub use crate::frontend::{Frontend, FrontendState};
pub use crate::migrate::Migrator;
pub use crate::pubsub::PubSub;
pub use crate::scripts::ScriptLoader;
pub use crate::split::SplitHolder;
pub use crate::startup::{HOLD_TIMEOUT, sets_up_connection};
pub use crate::swap::Swapper;
pub use crate::sync::Exporter;
pub use crate::wait::WaitCommands;
