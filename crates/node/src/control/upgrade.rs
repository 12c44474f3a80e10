//! Rolling upgrades. Nodes are replaced one by one, and a new apply behaviour is enabled only when every
//! member supports it. Otherwise replicas of one log would diverge.
//!
//! The cluster version never falls. `cluster-version-hold` keeps the version from rising, so that an upgrade
//! can be rolled back.
//!
//! Only the previous release can run beside this release. Below the previous release's cluster version, a
//! node must log nothing that an older member would apply differently. So the node leads no group but the
//! meta group, and does little more there than raise the version.

use crate::Node;
use base::GroupId;
use catalog::command::CatalogCommand;
use catalog::settings::upgrade::{VERSION_HOLD, is_held};
use env::api::Level;

impl Node {
    /// Raises the cluster version once every member supports a newer version, unless `cluster-version-hold`
    /// is set. The meta group's leader checks at every heartbeat.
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
        if version > catalog.version() {
            self.change_catalog(&CatalogCommand::RaiseVersion { version });
        }
    }

    /// Adopts the catalog's cluster version. If this release doesn't support the version, the node exits,
    /// because its replicas would diverge from the others.
    pub(crate) fn check_version(&mut self) {
        let version = self.raft.catalog().map_or(0, |catalog| catalog.version());
        let (before, awaited_upgrade) = (self.env.cluster_version(), self.env.awaits_upgrade());
        self.env.set_cluster_version(version);
        if awaited_upgrade && !self.env.awaits_upgrade() {
            self.raft.end_abstention();
        }
        if version > before && before > 0 && self.frontend.is_catalog_current() {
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

    /// Proposes the hold that [`Config::hold_cluster_version`](crate::Config) asks for.
    fn request_hold(&mut self) {
        if self.frontend.is_catalog_current()
            && self.raft.leader_of(&self.env, GroupId::META).is_some()
            && !self.raft.is_forwarding(GroupId::META)
        {
            self.change_catalog(&CatalogCommand::Set { key: VERSION_HOLD.into(), value: "yes".into() });
        }
    }

    /// Stops asking for the hold as soon as the catalog has it, so that an operator can lift the hold.
    pub(crate) fn end_hold_request(&mut self) {
        // During startup the catalog may be replaying a hold that has since been lifted.
        if self.env.config().hold_cluster_version
            && self.frontend.is_catalog_current()
            && self.raft.catalog().is_some_and(is_held)
        {
            self.env.config_mut().hold_cluster_version = false;
        }
    }
}
