//! Rolling upgrades. Nodes are replaced one by one, and a new apply behaviour is enabled only when every
//! member supports it. Otherwise replicas of one log would diverge.
//!
//! The cluster version never falls. `cluster-version-hold` keeps it from rising, so that an upgrade can be
//! rolled back.

use crate::Node;
use base::GroupId;
use catalog::command::CatalogCommand;
use catalog::settings::upgrade::{VERSION_HOLD, is_held, setting_to_keep};
use env::api::Level;

impl Node {
    /// Raises the cluster version once every member supports a newer one, unless it is held. The meta group's
    /// leader checks at every heartbeat.
    pub(crate) fn tick_cluster_version(&mut self) {
        if self.env.config().hold_cluster_version {
            self.request_hold();
        }
        let leads = self.raft.is_serving(GroupId::META);
        let Some(catalog) = self.raft.catalog().filter(|catalog| leads && !is_held(catalog)) else { return };
        let version_of = |node| {
            if node == self.env.me() {
                return self.env.offered_version();
            }
            // A peer that hasn't sent a heartbeat may run any release.
            self.env.peers().get(&node).map_or(0, |peer| peer.version())
        };
        let version = catalog.active().map(|(node, _)| version_of(node)).min().unwrap_or(0);
        // A command of its own, which the members of every release apply alike. The rise follows it.
        if let Some((key, value)) = setting_to_keep(catalog, version) {
            self.change_catalog(&CatalogCommand::Set { key, value });
        } else if version > catalog.version() {
            self.change_catalog(&CatalogCommand::RaiseVersion { version });
        }
    }

    /// Adopts the catalog's cluster version. If this release doesn't support it, the node exits: its replicas
    /// would diverge from the others.
    pub(crate) fn check_version(&mut self) {
        let version = self.raft.catalog().map_or(0, |catalog| catalog.version());
        let before = self.env.cluster_version();
        self.env.set_cluster_version(version);
        if version > before && before > 0 && !self.frontend.is_loading() {
            let text = format!(
                "the cluster version has risen from {before} to {version}: older releases can't rejoin"
            );
            self.env.log(Level::Info, text);
        }
        if version > self.env.config().cluster_version_max {
            self.env.fatal(format!(
                "this release is too old for its cluster, which is at cluster version {version} (this release supports up to {}): start \
                 this node with the release that the others run",
                self.env.config().cluster_version_max
            ));
        }
    }

    /// Sets the hold that [`Config::hold_cluster_version`](crate::Config) asks for; only once, so that it can
    /// be lifted.
    fn request_hold(&mut self) {
        // During startup the catalog may be replaying a hold that has since been lifted.
        let Some(catalog) = self.raft.catalog().filter(|_| !self.frontend.is_loading()) else { return };
        if is_held(catalog) {
            self.env.config_mut().hold_cluster_version = false;
        } else if self.raft.leader_of(&self.env, GroupId::META).is_some()
            && !self.raft.is_forwarding(GroupId::META)
        {
            self.change_catalog(&CatalogCommand::Set { key: VERSION_HOLD.into(), value: "yes".into() });
        }
    }
}
