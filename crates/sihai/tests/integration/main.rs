//! Tests of the real binary, in one executable, so that those that wait overlap.
//!
//! The tests in `privileged` need more than a fresh machine has, so they are ignored, and `.ci/run`
//! runs them. Those that need an earlier release are ignored too, and run by `.ci/long upgrade`.

/// Available databases across partitions.
mod available;
/// Hostile clients, and mistakes of operators.
mod bad_input;
/// Kills, pauses and partitions under load.
mod chaos;
/// Output that nobody reads.
mod closed_output;
/// Clusters: members, jobs, TLS and the demo.
mod cluster;
/// Data larger than memory.
mod cold_values;
/// Processes, ports, clients and loads.
mod common;
/// The promises to users of earlier releases.
mod compatibility;
/// Several engines in one process.
mod engines;
/// `sihai import`.
mod import;
/// The checker of the loads in `common`.
mod load_checker;
/// The manual agrees with the binary.
mod manual;
/// A single node.
mod one_node;
/// Foreign directories and clusters, and restarts.
mod operational_faults;
/// Nodes that run as different users. Ignored, and run by `.ci/run` as root.
#[cfg(target_os = "linux")]
mod other_users;
/// Full disks, and ten thousand clients.
mod privileged;
/// The commands of the tour.
mod tour;
/// Transactions across shards under faults, and exports of them.
mod transfers;
/// Backups, recovery and the runbooks.
mod trouble;
