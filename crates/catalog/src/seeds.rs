//! Initial settings of a new cluster, from its first node's command line. The settings are part of the
//! catalog's first snapshot, so they hold before any client is served. An existing cluster keeps its own
//! values, and a node that was given other values logs a warning. Only the password can also apply later: see
//! [`crate::password_file`].

use crate::acl::DEFAULT;
use crate::acl::password::PasswordDigest;
use crate::command::{CatalogCommand, CatalogOutcome};
use crate::password_file;
use crate::settings::balance::AUTO_SPLIT;
use crate::settings::balance::LEADER_PLACEMENT;
use crate::settings::failover::DEAD_NODE_TIMEOUT;
use crate::state::{Catalog, setting};
use base::NodeId;

/// The initial settings that a node was given.
#[derive(Clone, Copy, Debug, Default)]
pub struct Seeds {
    /// The default user's password (`--requirepass-file`).
    pub password: Option<PasswordDigest>,
    /// `maxmemory` in bytes (`--maxmemory`).
    pub maxmemory: Option<u64>,
    /// Whether the number of shards was given (`--shards`) and is not just the default.
    pub has_shards: bool,
    /// `auto-split`, which is on unless the number of shards was given.
    pub splits: bool,
    /// The number of hosts that must have joined before the cluster serves (`--initial-members`).
    pub members: Option<usize>,
    /// `dead-node-timeout` in milliseconds, for the simulator.
    pub dead_node_timeout_ms: Option<u64>,
    /// `leader-placement`, for tests and the simulator.
    pub leader_placement: Option<&'static str>,
}

impl Seeds {
    /// Writes the settings into the catalog of a new cluster.
    pub fn apply_to(&self, catalog: &mut Catalog) {
        let password = self.password.map(|digest| (setting::REQUIREPASS, digest.to_string()));
        let maxmemory = self.maxmemory.map(|bytes| ("maxmemory", bytes.to_string()));
        let members = self.members.map(|count| (setting::INITIAL_MEMBERS, count.to_string()));
        let timeout = self.dead_node_timeout_ms.map(|millis| (DEAD_NODE_TIMEOUT, millis.to_string()));
        let splits = self.splits.then(|| (AUTO_SPLIT, "yes".to_string()));
        let leaders = self.leader_placement.map(|value| (LEADER_PLACEMENT, value.to_string()));
        let record_key = password_file::record_key(NodeId(1));
        let record = Some((record_key.as_str(), password_file::record_of(self.password)));
        for (key, value) in
            [password, record, maxmemory, members, timeout, splits, leaders].into_iter().flatten()
        {
            let outcome = catalog.apply(CatalogCommand::Set { key: key.into(), value });
            assert!(matches!(outcome, CatalogOutcome::Done), "a new cluster accepts {key}");
        }
    }

    /// A warning for each seed that differs from the cluster's value.
    pub fn ignored(&self, shards: u32, catalog: &Catalog) -> Vec<String> {
        let mut warnings = Vec::new();
        let actual = catalog.local_group().0 as usize - 1;
        if self.has_shards && actual != shards as usize {
            warnings.push(format!(
                "--shards {shards} is ignored: this cluster was created with {actual} shards. 'sihai shard grow' adds more"
            ));
        }
        let actual = crate::settings::memory::from_catalog(catalog).bytes;
        if let Some(given) = self.maxmemory.filter(|given| *given != actual) {
            warnings.push(format!(
                "--maxmemory {given} is ignored: it applies to a new cluster only, and this one has maxmemory {actual}. Change it with \
                 CONFIG SET maxmemory"
            ));
        }
        if let (Some(given), Some(user)) = (self.password, catalog.users().get(DEFAULT))
            && !user.passwords.contains(&given)
        {
            let state = if user.is_open() { "has NO PASSWORD" } else { "doesn't accept that password" };
            warnings.push(format!(
                "--requirepass-file is ignored: it hasn't changed, as far as this node knows, and the cluster {state}. To set its \
                 password, use CONFIG SET requirepass"
            ));
        }
        warnings
    }
}
