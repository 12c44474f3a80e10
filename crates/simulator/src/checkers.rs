//! Safety checkers, one property per file. `elections`, `logs`, `replicas`, `splits`, `status` and
//! `convergence` inspect nodes during the run. The others check the client history at the end, through
//! `check_history`.

use crate::history::History;
use std::fmt;

/// An attached Redis ends with its node's data.
pub mod attached;
/// Available databases count every increment, and neither lose nor resurrect set members.
pub mod available;
/// Every moment of a backup restores the state of that instant.
pub mod backups;
/// All commands, in all forms, fit one serial order.
pub mod commands;
/// Replicas of available databases converge, and their metadata stays bounded.
pub mod convergence;
/// Every acknowledged INCR is applied exactly once.
pub mod counter;
/// Acknowledged writes survive.
pub mod durability;
/// Raft's election safety and leader completeness.
pub mod elections;
/// No command is executed twice.
pub mod exactly_once;
/// Keys expire at their TTL, within the clock tolerance.
pub mod expiry;
/// An export holds one moment.
pub mod exports;
/// A flush deletes keys and indexes together.
pub mod flushes;
/// SIHAI GATHER is answered in time, and its reports are as fresh as they claim.
pub mod gathers;
/// No job is lost, and contention is not an error.
pub mod jobs;
/// A job over a database processes each key exactly once.
pub mod keyspace_jobs;
/// The generic linearizability search.
pub mod linearizability;
/// Locks are mutually exclusive.
pub mod locks;
/// Terms, commit indexes and applied indexes never decrease.
pub mod logs;
pub mod long_scripts;
/// Checks that a backup or an export holds the state of one moment.
mod moments;
/// A rate limiter, sessions, carts, presence and a bitmap work in an available database.
pub mod patterns;
/// A pipeline takes effect in order, and stops at a failure.
pub mod pipelines;
/// A healthy cluster gives no transient error.
pub mod progress;
/// Pub/sub messages arrive at most once and in order, and no invalidation is lost.
pub mod pubsub;
/// Each queue element is popped exactly once.
pub mod queues;
/// A recovery's plan accounts for every torn transaction.
pub mod recovery;
/// Replicas at the same applied index have the same state.
pub mod replicas;
/// SCAN, KEYS and DBSIZE miss no key.
pub mod scan;
/// A search sees every acknowledged write, and never half of a transaction.
pub mod searches;
/// Multi-key transactions are strictly serializable.
pub mod serializability;
/// A split leaves each slot with one owner, and with its copies.
pub mod splits;
pub mod stale_reads;
/// Probes and "All is well" tell the truth.
pub mod status;
/// String commands are linearizable.
pub mod strings;
/// SWAPDB is ordered with the commands on its databases.
pub mod swaps;
/// MULTI, EXEC and WATCH are atomic and linearizable.
pub mod transactions;
/// No change of an ACL user is lost.
pub mod users;

/// A violated property.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// The name of the checker that detected it.
    pub checker: &'static str,
    /// The description.
    pub text: String,
}

impl Violation {
    /// A violation reported by `checker`.
    pub fn new(checker: &'static str, text: impl Into<String>) -> Self {
        Self { checker, text: text.into() }
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.checker, self.text)
    }
}

/// Runs all history checkers.
pub fn check_history(history: &History) -> Vec<Violation> {
    let all = [
        strings::check,
        counter::check,
        exactly_once::check,
        durability::check,
        expiry::check,
        scan::check,
        queues::check,
        jobs::check,
        transactions::check,
        serializability::check,
        locks::check,
        available::check,
        patterns::check,
        pubsub::check,
        gathers::check,
        pipelines::check,
        keyspace_jobs::check,
        backups::check,
        searches::check,
        swaps::check,
        flushes::check,
        commands::check,
        exports::check,
        attached::check,
        users::check,
        stale_reads::check,
        long_scripts::check,
        progress::check,
    ];
    all.iter().flat_map(|check| check(history)).collect()
}
