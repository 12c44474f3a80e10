//! Fits a subcommand's buffers under a memory cap. A subcommand may run in a node's container, where it has
//! only the slack that the node leaves.

use client::human::bytes;
use server::machine::{self, Cgroup};
use std::time::Duration;

/// A node leaves about one part in this many of its cap as slack.
const SLACK_SHARE: u64 = 10;
/// The approximate memory of one transfer: a backup's object with its compressed copy, or a connection's
/// batches.
const TRANSFER_BYTES: u64 = 16 << 20;

/// The interval at which a subcommand checks the memory of its container.
const WATCH_INTERVAL: Duration = Duration::from_millis(5);

/// Keeps this subcommand from killing a node in the same container. If the subcommand outgrows the slack
/// while other processes fill the rest of the cap, `give_up` gets the reason, and must end the process.
pub(crate) fn protect_container(give_up: fn(&str)) {
    let Some(cgroup) = Cgroup::of_this_process() else { return };
    // If the memory runs out between two checks, the kernel then ends this process first.
    _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    let slack = cgroup.limit_bytes / SLACK_SHARE;
    _ = std::thread::Builder::new().name("memory".into()).spawn(move || {
        while let Some((all, own)) = cgroup.used_bytes() {
            let others = all.saturating_sub(own);
            if own > slack && others > slack && all > cgroup.limit_bytes - slack {
                give_up(&format!(
                    "stopped, because this command uses {} of memory, and other processes in its container use {} of the \
                     cap of {}. Run the command again outside the node's container",
                    bytes(own),
                    bytes(others),
                    bytes(cgroup.limit_bytes)
                ));
            }
            std::thread::sleep(WATCH_INTERVAL);
        }
    });
}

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
