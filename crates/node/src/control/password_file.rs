//! Records this node's `--requirepass-file` in the catalog, and thereby applies a new or changed password.
//! The rules are in [`catalog::password_file`].

use crate::Node;
use base::GroupId;
use env::Io;

impl Node {
    /// Proposes the change that the password file calls for, if any. The first engine speaks for its process.
    pub(crate) fn tick_password_file(&mut self) {
        let config = self.env.config();
        let Some(catalog) = self.raft.catalog().filter(|_| config.host.is_none()) else { return };
        let Some(change) = catalog.password_file_change(self.env.me(), config.seeds.password) else { return };
        // An outdated catalog may lack this node's record, or a password that was set meanwhile.
        if self.raft.leader_of(&self.env, GroupId::META).is_some()
            && self.raft.is_catalog_synced(&mut Io::new(&mut self.env, &mut self.connections))
            && !self.raft.is_forwarding(GroupId::META)
        {
            self.change_catalog(&change);
        }
    }
}
