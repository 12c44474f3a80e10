//! INFO, for clients and for scripts.

use crate::frontend::Frontend;
use env::request::ConnectionId;
use status::Status;
use status::info::{info, is_requested, sentinel_info};
use status::key_sizes::KeySizes;
use status::sentinel::Port;

/// `INFO keysizes` reads about this many keys of a database, so that it delays no other client for long.
const SAMPLED_KEYS_MAX: u64 = 20_000;

impl Frontend<'_> {
    pub(super) fn info_command(&mut self, connection: ConnectionId, sections: &[&[u8]]) {
        let status = self.status_for(connection);
        let text = match self.port_of(connection) {
            Port::Client => self.info_text(status, sections),
            Port::Sentinel => sentinel_info(&status, self.env.config(), &self.sentinel_names(), sections),
        };
        self.reply(connection, |reply| reply.verbatim(*b"txt", text.as_bytes()));
    }

    /// The text of these sections.
    pub(crate) fn info_text(&self, mut status: Status, sections: &[&[u8]]) -> String {
        if is_requested(sections, "keysizes") {
            status.key_sizes = self.key_sizes(&status);
        }
        info(&status, self.env.config(), sections)
    }

    fn key_sizes(&self, status: &Status) -> KeySizes {
        let mut sizes = KeySizes::default();
        for database in status.databases.iter().filter(|database| database.keys > 0) {
            let Some(id) = self.raft.database(base::DatabaseIndex(database.index)) else { continue };
            for keyspace in self.raft.replicas().filter_map(|replica| replica.machine().keyspace()) {
                let keys = keyspace.len(id);
                let sampled = keys.min((keys * SAMPLED_KEYS_MAX).div_ceil(database.keys));
                for (kind, size) in keyspace.sample_sizes(id, sampled as usize) {
                    sizes.add(database.index, kind, size, keys as f64 / sampled as f64);
                }
            }
        }
        sizes
    }
}
