//! Records the primary, the node that Sentinel clients are sent to, so that the clients stay there when the
//! previous primary returns.

use crate::Node;
use catalog::command::CatalogCommand;
use catalog::state::setting;

impl Node {
    /// On the meta group's leader, records a change of the primary in the catalog. Called at every heartbeat.
    pub(crate) fn tick_primary(&mut self) {
        let Some(recorded) = self.led_catalog().map(|catalog| catalog.primary()) else { return };
        if let Some(node) = self.raft.service().primary(&self.env).filter(|node| *node != recorded) {
            self.change_catalog(&CatalogCommand::Set {
                key: setting::PRIMARY.into(),
                value: node.0.to_string(),
            });
        }
    }
}
