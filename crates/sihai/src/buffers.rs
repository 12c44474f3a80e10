//! Fits a subcommand's buffers under a memory cap. A subcommand may run in a node's container, where it has
//! only the slack that the node leaves.

use server::machine;

/// A node leaves about one part in this many of its cap as slack.
const SLACK_SHARE: u64 = 10;
/// The approximate memory of one transfer: a backup's object with its compressed copy, or a connection's
/// batches.
const TRANSFER_BYTES: u64 = 16 << 20;

/// The number of transfers that may run at once: `wanted`, or fewer under a small memory cap.
pub(crate) fn transfers_max(wanted: usize) -> usize {
    transfers_under(machine::memory_cap(1), wanted)
}

fn transfers_under(cap_bytes: Option<u64>, wanted: usize) -> usize {
    cap_bytes.map_or(wanted, |cap| (cap / SLACK_SHARE / TRANSFER_BYTES).clamp(1, wanted as u64) as usize)
}

#[cfg(test)]
mod tests {
    use super::transfers_under;

    #[test]
    fn only_a_small_cap_lowers_the_number_of_transfers() {
        let caps = [Some(80 << 20), Some(400 << 20), Some(8 << 30), None];
        assert_eq!(caps.map(|cap| transfers_under(cap, 4)), [1, 2, 4, 4]);
    }
}
