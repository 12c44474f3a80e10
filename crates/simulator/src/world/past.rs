//! The history of a cluster before its workloads and faults begin, and rolling upgrades.

use super::{MILLI, Program, SECOND, Settings, World};
use crate::faults::{Fault, PlannedFault};
use base::Rng;
use catalog::CLUSTER_VERSION;

/// A cluster's past.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Past {
    /// The cluster is new.
    None,
    /// The cluster begins with the restore of another cluster's backup.
    Restored,
    /// Another cluster's backup is restored during the run, under load and faults.
    RestoredBesideLiveData,
    /// The cluster's shards are split before the first fault.
    Split,
    /// The cluster was split, has lost its majority, and was recovered from one disk.
    Recovered,
    /// The cluster has this cluster version, and its hosts are upgraded one by one, under load and faults.
    Release(u32),
}

impl Past {
    /// The cluster version that the hosts have at first, if the run begins with the previous release.
    pub(super) fn version(self) -> Option<u32> {
        if let Self::Release(version) = self { Some(version) } else { None }
    }

    /// The operator's steps during the run.
    pub(crate) fn plan(self, settings: &Settings, rng: &mut Rng) -> Vec<PlannedFault> {
        let step = |at, fault| PlannedFault { at, duration: 400 * MILLI, fault };
        match self {
            Self::None | Self::Recovered | Self::Restored | Self::RestoredBesideLiveData => Vec::new(),
            Self::Split => (0..rng.between(1, 3))
                .map(|nth| step((700 + 400 * nth) * MILLI, Fault::Operation(0, "SIHAI SPLIT 1".into())))
                .collect(),
            Self::Release(_) => (0..settings.hosts)
                .map(|host| step(rng.between(3 * SECOND, 14 * SECOND), Fault::Upgrade(host)))
                .collect(),
        }
    }
}

impl<P: Program> World<P> {
    /// Installs this release on a host, for its next start.
    pub(crate) fn upgrade(&mut self, host: usize) {
        self.hosts[host].old_version = None;
    }

    /// Starts the workloads that need this release, once every node has this release's cluster version.
    pub(super) fn observe_upgrade(&mut self) {
        let has_risen = |host| self.status_of(host).is_some_and(|it| it.cluster_version == CLUSTER_VERSION);
        if self.workload.history.old_version.is_some() && (0..self.hosts.len()).all(has_risen) {
            self.log(|| "the upgrade is complete".into());
            self.workload.history.old_version = None;
        }
    }
}
