//! Checks that the status tells the truth. Once a fault has lasted for the detection time, a node with a
//! green probe must serve every shard that has a quorum, and "All is well" must imply full redundancy.
//! `super::replicas` checks that the redundant replicas are equal.

use super::Violation;
use crate::world::SECOND;
use base::{GroupId, Index, OrdMap};
use status::json::Report;

/// The time within which every fault is reported. A stalled disk takes longest.
pub const DETECTION_TIME: u64 = 10 * SECOND;

/// Checks a report that says "All is well". `committed` has each group's commit index of a moment ago.
/// `replicas` has each group's last log indexes on the hosts that run and whose disks don't hang.
pub fn check_redundancy(
    report: &Report,
    committed: &OrdMap<GroupId, Index>,
    replicas: &OrdMap<GroupId, Vec<Index>>,
) -> Option<Violation> {
    committed.iter().find_map(|(group, committed)| {
        let whole = replicas.get(group).into_iter().flatten().filter(|last| *last >= committed).count();
        let (node, ends) = (report.node, replicas.get(group));
        let text = format!("node {node} says that all is well, but {group} had committed {committed:?}, and its logs end at {ends:?}");
        (whole < report.copies_wanted).then(|| Violation::new("status", text))
    })
}
