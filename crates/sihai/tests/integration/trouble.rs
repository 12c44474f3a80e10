//! A cluster in trouble, on the real binary.

/// Addresses that lead to another node or cluster.
mod addresses;
/// Single backups, their damage, and what a restore refuses.
pub mod backups;
/// Buckets that are slow, strict or shared.
mod buckets;
/// Memory caps.
mod capacity;
/// Continuous backups, to a directory and to a bucket.
mod continuous;
/// Starts on corrupt files, and without a mirror.
mod damage;
/// Deleted and copied directories, and nodes that are starting or whose log nobody reads.
mod grey_failures;
/// Local databases that several nodes have.
mod local_copies;
/// Locations that are emptied, shared or mistyped, and their keys and retention.
mod locations;
/// Values that an available database can't hold.
mod modes;
/// Lost majorities and corrupt disks.
mod recovery;
/// Lost directories and new addresses.
mod rejoining;
/// Nodes that are switched off once they are removed.
mod removals;
/// Restores that are interrupted, too large, or into their own cluster.
mod restores;
/// The runbooks of the manual.
mod runbooks;

use crate::common::{Node, wait_for};
use base::UnixMillis;

/// Waits until all nodes have applied what any had committed before. Each must have every group.
fn wait_replicated(nodes: &[&Node]) {
    let indexes = |node: &Node, field: &str| -> Option<Vec<u64>> {
        node.status()?["groups"].as_array()?.iter().map(|group| group["own"][field].as_u64()).collect()
    };
    for ahead in nodes {
        let committed = wait_for("it has every group", || indexes(ahead, "committed"));
        for node in nodes {
            wait_for("it has caught up", || {
                (indexes(node, "applied")?.iter().zip(&committed).all(|(own, most)| own >= most))
                    .then_some(())
            });
        }
    }
}

fn now() -> UnixMillis {
    let since = std::time::UNIX_EPOCH.elapsed().expect("it is after 1970");
    UnixMillis(since.as_millis() as u64)
}

/// Waits until the continuous backup can restore the present moment.
pub fn wait_backed_up(node: &Node) {
    let now = now().0;
    wait_for("it is backed up", || (node.status()?["backup"]["restorable_ms"].as_u64()? > now).then_some(()));
}
