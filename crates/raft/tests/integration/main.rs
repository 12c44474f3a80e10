//! Integration tests of Raft, in one executable so that they are linked once.

/// One replica, message by message.
mod alone;
/// The parser of etcd's tables.
mod etcd;
/// etcd's tables of membership changes.
mod etcd_confchange;
/// etcd's interaction scripts.
mod etcd_interaction;
/// etcd's quorum tables.
mod etcd_quorum;
/// The simulated cluster.
mod harness;
/// One scenario per guarantee.
mod promises;
/// Seeded chaos runs.
mod world;
