//! The catalog of a cluster that is recovered from the directories of stopped nodes. These changes are made
//! offline, and are never logged.

use super::databases::{DatabaseRecord, DatabaseState, Mode, number_of};
use super::topology::Topology;
use super::{Catalog, Member, MemberState, setting};
use crate::Feature;
use crate::acl::password::PasswordDigest;
use crate::acl::{DEFAULT, User};
use crate::backup::StoppedBackup;
use crate::password_file::record_key;
use base::{DatabaseId, DatabaseIndex, NodeId, OrdSet};

/// How many former clusters are remembered.
const FORMER_CLUSTERS_MAX: usize = 16;

/// The error of a job that hadn't ended.
const JOB_INTERRUPTED: &str = "ERR the cluster was recovered before it ended; some keys are processed";

impl Catalog {
    /// The clusters that this cluster was recovered from, the latest first.
    pub fn former_clusters(&self) -> Vec<u128> {
        let listed = self.setting(setting::RECOVERED_FROM).unwrap_or_default().split(',');
        listed.filter_map(|cluster| u128::from_str_radix(cluster, 16).ok()).collect()
    }

    /// Whether this state is recent enough to have allocated the database's id.
    pub fn has_allocated_database(&self, id: DatabaseId) -> bool {
        number_of(id) < self.next_database
    }

    /// Declares a database that has keys but was created after this state. `None` if all indexes are taken.
    pub fn adopt_database(&mut self, id: DatabaseId, mode: Mode) -> Option<(DatabaseIndex, String)> {
        self.next_database = self.next_database.max(number_of(id) + 1);
        let (index, name) = (self.free_index()?, format!("recovered-{}", number_of(id)));
        let record = DatabaseRecord { mode, name: Some(name.clone()), ..DatabaseRecord::undeclared(id) };
        self.databases.insert(index, record);
        Some((index, name))
    }

    /// Lets only the holder of `password` log in, as the default user with all rights. The other users keep
    /// their rules, and are turned off.
    pub fn lock_users(&mut self, password: PasswordDigest) {
        self.users.values_mut().for_each(|user| user.enabled = false);
        let owner = User { any_password: false, passwords: vec![password], ..User::unrestricted() };
        self.users.insert(DEFAULT.into(), owner);
    }

    /// Makes this the catalog of a new cluster with one new member, and returns the member's id. The member
    /// takes the addresses and the zone of `survivor`, and the local databases in `local`.
    pub fn recover(&mut self, cluster: u128, survivor: NodeId, local: &OrdSet<DatabaseId>) -> NodeId {
        let node = NodeId(self.next_node.max(survivor.0 + 1));
        let addresses = self.nodes.get(&survivor).map(|member| member.addresses.clone()).unwrap_or_default();
        let zone = self.zone_of(survivor).map(String::from);
        self.nodes.values_mut().for_each(|member| member.state = MemberState::Removed);
        self.nodes.insert(node, Member { addresses, nonce: cluster, state: MemberState::Active, host: None });
        self.next_node = node.0 + 1;
        self.topology = Topology::default();
        self.topology.add(node, zone);
        self.drop_open_split();
        self.placement.clear();
        self.place();

        let former = [self.cluster].into_iter().chain(self.former_clusters()).take(FORMER_CLUSTERS_MAX);
        let former: Vec<String> = former.map(|cluster| format!("{cluster:032x}")).collect();
        self.settings.insert(setting::RECOVERED_FROM.into(), former.join(","));
        self.settings.insert(setting::PRIMARY.into(), node.to_string());
        self.settings.remove(setting::INITIAL_MEMBERS);
        if let Some(record) = self.settings.remove(&record_key(survivor)) {
            self.settings.insert(record_key(node), record);
        }
        self.drains.clear();
        // The shards' fences are dropped, since they may be newer than this state.
        self.swaps = Default::default();
        // The new logs don't continue the backed-up logs, and the new nodes may not reach the location.
        if let Some(backup) = self.backup.take() {
            self.stopped_backup = Some(Box::new(StoppedBackup { plan: backup.plan, is_by_recovery: true }));
            self.version = self.version.max(Feature::BackupRelay.version());
        }
        (self.cluster, self.version) = (cluster, self.version.max(Feature::Backups.version()));

        for record in self.databases.values_mut() {
            if local.contains(&record.id) {
                record.mode = Mode::Local(node);
                record.options.other_homes.clear();
            }
            // The shards' fences are dropped, so every holder must confirm again.
            if let DatabaseState::Closing(closing) = &mut record.state {
                closing.acked.clear();
                if let Some(Mode::Local(home)) = closing.next.as_mut().map(|next| &mut next.mode) {
                    *home = node;
                }
            }
        }
        self.finish_closings();
        // A page may be lost on one shard and not on another, so no job can go on exactly once.
        self.jobs.fail_active(JOB_INTERRUPTED);
        self.check();
        node
    }
}
