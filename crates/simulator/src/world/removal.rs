//! An operator removes a node, and then follows the advice in its exit message.
//!
//! The node's disk is erased only if that message allows it. So the checkers excuse the loss of none of the
//! node's writes.

use super::{MILLI, Program, SECOND, World};
use crate::checkers::Violation;
use node::api::Fatal;

/// A removed node that reaches the members exits within this time.
const EXIT_MAX: u64 = 20 * SECOND;

/// How often a removed node is started before it must have handed over its data.
const STARTS_MAX: usize = 4;

/// The state of a host whose node was removed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Removal {
    /// The node may have data that no member has.
    Pending,
    /// The node has said that its directory may be erased.
    HandedOver,
}

impl<P: Program> World<P> {
    /// Asks the node on the host `through` to remove the node on `host`.
    pub fn remove_node(&mut self, host: usize, through: usize) {
        self.hosts[host].removal = Some(Removal::Pending);
        self.workload.history.available.removed_hosts.insert(host);
        let command = format!("SIHAI REMOVE NODE {} FORCE", self.hosts[host].node.0);
        self.log(|| format!("host {through} is sent {command}"));
        self.request(through, &[command]);
    }

    /// Waits for a removed node's exit, and lets its host join as a new node. In between, the removed node is
    /// restarted at least once, as a service manager would do.
    pub fn finish_removal(&mut self, host: usize) {
        for start in 0..STARTS_MAX {
            if !self.wait(EXIT_MAX, MILLI, |world| world.hosts[host].process.is_none()) {
                break;
            }
            if self.hosts[host].removal.replace(Removal::Pending) == Some(Removal::HandedOver) && start > 0 {
                self.hosts[host].removal = None;
                self.workload.history.available.removed_hosts.remove(&host);
                return self.erase(host);
            }
            self.restart(host);
            self.wait(SECOND, MILLI, |world| world.hosts[host].process.is_some());
        }
        self.report(Violation::new("removal", format!("the removed node on host {host} hasn't left")));
    }

    /// Records the exit of a removed node, and returns false for any other exit. `why` is the exit's error.
    pub(super) fn record_removed_exit(&mut self, host: usize, why: Option<&Fatal>) -> bool {
        let Some(removal) = &mut self.hosts[host].removal else { return false };
        match why {
            None | Some(Fatal::Removed) => *removal = Removal::HandedOver,
            Some(Fatal::RemovedWithData) => {}
            Some(Fatal::Failed(_)) => return false,
        }
        true
    }
}
