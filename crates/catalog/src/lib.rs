//! Cluster metadata: members, replica placement, databases, settings, ACL users, scripts and jobs.
//!
//! The [`Catalog`] is the state machine of the meta group (Raft group 0), of which every node has a replica.
//! It changes only in [`Catalog::apply`], a pure function of the state and the command, so all replicas
//! agree. Node, replica and database ids are never reused. The crate does no I/O and knows nothing of Raft.
//!
//! A change travels through:
//!
//! 1. [`command`]: the change and its outcome, as they are logged. [`member`] has the request to join.
//! 2. [`state`]: the catalog, which applies the change and recomputes the placement. [`seeds`] has the
//!    initial settings of a new cluster, and [`digest`] the hash by which replicas are compared.
//! 3. [`view`]: the facts that a node caches after each change, to route commands.
//!
//! The other modules interpret the stored data:
//!
//! - [`features`]: what each cluster version enables.
//! - [`acl`]: users, their rules, and the permission check.
//! - [`password_file`]: whether a node's `--requirepass-file` changes the password.
//! - [`settings`]: the cluster-wide parameters of CONFIG. [`memory`] has the limits among them.
//! - [`balance`]: the choice of splits and moves, from measurements that the catalog doesn't store.
//! - [`forecast`]: whether a placement fits the nodes' memory and disks.
//! - [`jobs`]: the definition, state and result of a job.
//! - [`backup`]: the continuous backup, and the changes that a restore makes.
//! - [`modes`]: the commands that an available database rejects.
#![forbid(unsafe_code)]

pub mod acl;
pub mod backup;
pub mod balance;
pub mod command;
/// The record of the last comparison of replicas.
pub mod comparison;
pub mod digest;
/// The round trips between the members, and the voters that are far from a quorum.
pub mod distances;
pub mod features;
pub mod forecast;
pub mod jobs;
pub mod member;
pub mod memory;
pub mod modes;
pub mod password_file;
pub mod rejection;
pub mod seeds;
pub mod settings;
pub mod state;
pub mod view;

pub use crate::features::{CLUSTER_VERSION, Feature, OLDEST_SERVED_VERSION};
pub use crate::state::Catalog;
