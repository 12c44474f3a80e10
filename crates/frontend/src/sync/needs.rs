//! The features that a server needs to follow this node, and whether a server is known to have them.
//!
//! A Redis replica skips a command that it can't execute and keeps its link up. It also deletes its data
//! before it finds that it can't load a snapshot. So a server is sent an optional feature only if its
//! handshake or the operator's settings show that the server has the feature.

use crate::sync::ReplConf;
use base::database::Extension;
use catalog::settings::attached::{AttachedReplicas, DATABASE_COUNT, FEATURES, features_text};
use keyspace::rdb::VERSION_FIELD_EXPIRY;

/// The optional features in a snapshot or in a part of the replication stream.
#[derive(Clone, Debug, Default)]
pub(super) struct Needs {
    pub(super) extensions: Vec<Extension>,
    /// The highest database number.
    pub(super) database_max: usize,
}

impl Needs {
    /// Records the needs of one key or command: its database, and its optional feature if it has one.
    pub(super) fn add(&mut self, database: usize, extension: Option<Extension>) {
        self.database_max = self.database_max.max(database);
        self.extensions.extend(extension.filter(|extension| !self.extensions.contains(extension)));
    }

    pub(super) fn add_all(&mut self, other: &Self) {
        self.add(other.database_max, None);
        other.extensions.iter().for_each(|extension| self.add(0, Some(*extension)));
    }

    /// Checks that a client can follow. The error says why it can't, and names the remedy.
    pub(super) fn check(&self, replconf: ReplConf, settings: &AttachedReplicas) -> Result<(), String> {
        // A client that isn't a server is a program that reads the stream, and is assumed to cope.
        let is_server = replconf.is_server();
        for extension in &self.extensions {
            let (data, servers) = match (extension, replconf.version) {
                (Extension::FieldExpiry, Some(version)) if version >= VERSION_FIELD_EXPIRY => continue,
                (Extension::FieldExpiry, Some(version)) => {
                    return Err(format!(
                        "hash fields have expiry times, which the replica's RDB version {version} can't hold. Attach Redis \
                         7.4, Valkey 9 or later, or remove those times with HPERSIST"
                    ));
                }
                _ if !is_server || settings.extensions.contains(extension) => continue,
                (Extension::FieldExpiry, None) => ("hash fields have expiry times", "is Redis 7.4 or later"),
                (Extension::Json, _) => ("there are JSON documents", "has the JSON module"),
                (Extension::Bloom, _) => ("there are Bloom filters", "has the Bloom module"),
            };
            let declared = features_text(&[&settings.extensions[..], &[*extension]].concat());
            return Err(format!(
                "{data}, and the replica isn't known to support them. If every attached replica {servers}, send CONFIG SET \
                 {FEATURES} {declared}"
            ));
        }
        let (database, count) = (self.database_max, self.database_max + 1);
        if is_server && count > settings.databases {
            return Err(format!(
                "database {database} has keys, and the replica isn't known to have it. Start every attached replica with \
                 'databases {count}' or more, and send CONFIG SET {DATABASE_COUNT} {count}"
            ));
        }
        Ok(())
    }
}
