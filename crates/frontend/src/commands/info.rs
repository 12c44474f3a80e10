//! INFO, for clients and for scripts.

use crate::diagnostics::inspector::{Extent, Inspector};
use crate::diagnostics::key_counts::{ShardKeys, own_key_counts};
use crate::frontend::Frontend;
use catalog::settings::failover::ClusterEmulation;
use env::request::ConnectionId;
use multiraft::MultiRaft;
use status::Status;
use status::info::{info, is_requested, sentinel_info};
use status::key_sizes::KeySizes;
use status::sentinel::Port;

/// `INFO keysizes` reads about this many keys of a database, so that it delays no other client for long.
const SAMPLED_KEYS_MAX: u64 = 20_000;

impl Inspector<'_> {
    /// The text of these INFO sections. Without `counts`, the keys of this node's replicas are counted.
    pub(crate) fn info_text(
        &self,
        mut status: Status,
        sections: &[&[u8]],
        counts: Option<&[ShardKeys]>,
    ) -> String {
        if is_requested(sections, "keysizes") {
            status.key_sizes = key_sizes(self.raft, &status);
        }
        if counts.is_some() {
            status.databases = self.counted_databases(false, counts);
        }
        info(&status, self.env.config(), sections)
    }
}

impl Frontend<'_> {
    pub(super) fn info_command(&mut self, connection: ConnectionId, args: &[&[u8]]) {
        let (port, sections) = (self.connections.port_of(connection), &args[1..]);
        let mut counts = None;
        if port == Port::Client && is_requested(sections, "keyspace") {
            if self.raft.view().failover.emulation == ClusterEmulation::Yes {
                // Clients add up the replies of all masters, as they do for DBSIZE.
                let mut led = self.raft.view().shards.clone();
                led.retain(|shard| self.raft.leader_of(self.env, *shard) == Some(self.env.me()));
                counts = Some(own_key_counts(self.raft, &led));
            } else if self.gather_key_counts(connection, args) {
                return;
            }
        }
        let extent = if port == Port::Client { Extent::Info(sections) } else { Extent::All };
        let status = self.inspector().status_for(connection, extent);
        let text = match port {
            Port::Client => self.inspector().info_text(status, sections, counts.as_deref()),
            Port::Sentinel => {
                sentinel_info(&status, self.env.config(), &self.state.sentinel.names(self.raft), sections)
            }
        };
        self.reply(connection).verbatim(&text);
    }
}

fn key_sizes(raft: &MultiRaft, status: &Status) -> KeySizes {
    let mut sizes = KeySizes::default();
    for database in status.databases.iter().filter(|database| database.keys > 0) {
        let Some(id) = raft.database(base::DatabaseIndex(database.index)) else { continue };
        for keyspace in raft.replicas().iter().filter_map(|replica| replica.machine().keyspace()) {
            let keys = keyspace.len(id);
            let sampled = keys.min((keys * SAMPLED_KEYS_MAX).div_ceil(database.keys));
            for (kind, size) in keyspace.sample_sizes(id, sampled as usize) {
                sizes.add(database.index, kind, size, keys as f64 / sampled as f64);
            }
        }
    }
    sizes
}
