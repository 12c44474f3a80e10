//! The front end: client connections, and everything between a RESP request and its reply.
//!
//! Every node is a gateway for every key. The front end parses and checks a command, and then answers it on
//! this node, submits it to one shard through `multiraft`, or hands it to the `coordinator`.
//!
//! # Entry points
//!
//! The node owns a [`FrontendState`] and the [`Connections`], and borrows them with the lower layers as a
//! [`Frontend`] for each call. The node passes inputs and results to the `handle_*` methods of the
//! `Frontend` and of its handles, and calls the `Frontend` in each tick and flush. [`Inspector`] is the
//! read-only counterpart, which collects the node's status.
//!
//! # Handles
//!
//! A function's signature shows what the function can change. The code of a feature takes the first of these
//! forms that suffices:
//!
//! 1. A function of the layers that it names, or a method of the feature's state struct.
//! 2. A method of a *handle*: a struct that borrows the feature's state and the layers that the feature
//!    uses. `frontend::handles` lends out most handles, and shows what each one borrows.
//! 3. A method of [`Frontend`], if the code connects several features. Examples are dispatch, EXEC, and the
//!    closing of a connection.
//!
//! # Invariants
//!
//! - A connection's replies leave in the order of its commands, in whatever order the commands complete.
//! - No lower layer calls a *feature* (a module of this crate). A lower layer can only answer a reply ticket
//!   or suspend a connection, through `env::ReplySink`. The node hands over all other results from queues.
//! - A feature's state is one struct, whose fields are private to its module. The same rule applies to a
//!   feature's state in a `Client`. Only `connection` can change the other fields of a `Client`.
//! - No handle can reach the `Frontend`. A handle may use only the handles that follow it in the list below.
//! - `commands` calls the features. Its entry point is `run_node_command`, for `dispatch` and for EXEC.
//!
//! # Modules, from the top down
//!
//! Each module is followed by its handles. A module imports `frontend` and the modules after it.
//!
//! 1. `frontend`: the state, the `Frontend`, and the steps of a tick and a flush.
//! 2. `dispatch` (`ShardReader`): checks and routes a command, and submits it if it concerns one shard. The
//!    overview of `dispatch` lists the paths by which a data command is executed.
//! 3. Commands that run on no shard:
//!    - `commands` (`AclCommands`, `BackupCommands`, `SubscribeCommands`): the handlers.
//!    - `config`: the parameters of CONFIG.
//!    - `sentinel`: SENTINEL.
//!    - `jobs` (`JobCommands`): JOB.
//!    - `wait` ([`WaitCommands`]): WAIT and WAITAOF.
//!    - `migrate` ([`Migrator`]): MIGRATE.
//!    - `placement` (`Placer`): checks that a change of replicas or members leaves enough room.
//! 4. Commands that take several steps:
//!    - `multi` (`Planner`): MULTI, EXEC and WATCH.
//!    - `cross_shard` ([`Scatterer`]): multi-key and scatter-gather commands, and the coordinator's results.
//!    - `blocking` ([`Blocking`]): BLPOP and the like.
//!    - `flushes` (`Flusher`): drops the search indexes of a flushed database.
//! 5. Reasons for a command to wait:
//!    - `catalog_sync` ([`CatalogBarrier`]): names that this node doesn't know yet.
//!    - `split` ([`SplitHolder`]): a shard split.
//!    - `swap` ([`Swapper`]): a SWAPDB, which this module also drives.
//! 6. Changes of the catalog, and the features that they concern:
//!    - `scripts` ([`ScriptLoader`]): loading scripts, and their side effects.
//!    - `catalog_change` (`CatalogChanger`) and `catalog_size`: proposes a change, if the catalog has room.
//!    - `search` (`Searcher`): the `FT` commands.
//! 7. Output that answers no command:
//!    - `broadcast`: requests to all nodes.
//!    - `tracking` (`Invalidator`): invalidations for client-side caching.
//!    - `pubsub` ([`PubSub`]): messages and keyspace events.
//!    - `sync` ([`Exporter`]): RDB export and the replication stream, for SYNC and PSYNC.
//! 8. Access and observation:
//!    - `auth`: ACL checks, and the audit log.
//!    - `diagnostics` ([`Diagnostics`], `Monitoring`, [`Inspector`]): MONITOR, the slow log, statistics,
//!      traces, the node's status and history, and SIHAI GATHER.
//!    - `startup`: LOADING.
//! 9. `connection` (`Admitter`, `Reply`): parses input, applies backpressure and CLIENT PAUSE, orders
//!    replies, and sends output.
//! 10. `databases` and `indexes`, which look names up in the catalog, and `operation_ids`.
//!
//! Two modules also import upwards. `multi` routes its commands with `dispatch::route`. `connection` keeps
//! the features' state in each `Client`, treats blocked clients specially, and begins each command's
//! dispatch.

#![forbid(unsafe_code)]

mod args;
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
#[cfg(test)]
mod testing;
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
