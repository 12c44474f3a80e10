//! Distinguishes a disk that has much to write from a disk that hangs.

use super::DiskQueue;
use base::{Duration, Entry, Time};
use storage::Op;

/// The time that even a slow disk, shared with other nodes, needs for a mebibyte.
const TIME_PER_MIB: Duration = Duration::from_millis(100);
/// The longest wait for one write that a backlog can explain.
const BUSY_MAX: Duration = Duration::from_secs(10);

impl DiskQueue {
    /// The time until which the size of the pending writes explains a wait for the disk.
    pub fn busy_until(&self) -> Option<Time> {
        let oldest = self.pending.values().next().filter(|_| !self.blocked)?;
        let bytes: usize = self.pending.values().flat_map(|pending| &pending.ops).map(bytes_of).sum();
        let mebibytes = u32::try_from(bytes >> 20).unwrap_or(u32::MAX);
        Some(oldest.since + (TIME_PER_MIB * mebibytes).min(BUSY_MAX))
    }
}

fn bytes_of(op: &Op) -> usize {
    match op {
        Op::Append { entries, .. } => entries.iter().map(Entry::weight).sum(),
        Op::SnapshotChunk { bytes, .. } => bytes.len(),
        _ => 0,
    }
}
