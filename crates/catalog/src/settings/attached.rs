//! Cluster-wide settings of the Redis and Valkey servers that attach to a node as replicas.

use super::ClusterParameter;
use super::parse::{Choices, choose, integer, names, size};
use crate::state::Catalog;
use crate::state::databases::DATABASES;
use base::Duration;
use base::database::Extension;

/// The name of [`AttachedReplicas::extensions`].
pub const FEATURES: &str = "attached-replica-features";
/// The name of [`AttachedReplicas::databases`].
pub const DATABASE_COUNT: &str = "attached-replica-databases";

/// The settings of attached replicas.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttachedReplicas {
    /// `repl-backlog-size`: how much of the replication stream a node keeps for replicas that reconnect.
    pub backlog_bytes: usize,
    /// `repl-backlog-ttl`: how long a node waits for a replica to reconnect. Zero means forever.
    pub backlog_ttl: Duration,
    /// `attached-replica-features`: the extensions that the operator has declared the replicas to have.
    pub extensions: Vec<Extension>,
    /// `attached-replica-databases`: the `databases` in the replicas' configuration.
    pub databases: usize,
}

impl Default for AttachedReplicas {
    fn default() -> Self {
        Self {
            backlog_bytes: 16 << 20,
            backlog_ttl: Duration::from_secs(3600),
            extensions: Vec::new(),
            databases: DATABASES as usize,
        }
    }
}

const EXTENSIONS: Choices<Extension> =
    &[("field-expiry", Extension::FieldExpiry), ("json", Extension::Json), ("bloom", Extension::Bloom)];

/// The value of `attached-replica-features` that declares these extensions.
pub fn features_text(extensions: &[Extension]) -> String {
    let declared = EXTENSIONS.iter().filter(|(_, extension)| extensions.contains(extension));
    Vec::from_iter(declared.map(|(name, _)| *name)).join(",")
}

fn parse_features(value: &str) -> Result<Vec<Extension>, String> {
    names(value).iter().map(|name| choose(EXTENSIONS, name)).collect()
}

/// The parameters of attached replicas.
pub static PARAMETERS: [ClusterParameter<AttachedReplicas>; 4] = [
    ClusterParameter {
        key: "repl-backlog-size",
        alias: "",
        read: |value| Ok(size(value).ok_or("argument must be a memory value")?.to_string()),
        show: |settings| settings.backlog_bytes.to_string(),
        set: |settings, value| settings.backlog_bytes = value.parse().unwrap_or(settings.backlog_bytes),
    },
    ClusterParameter {
        key: "repl-backlog-ttl",
        alias: "",
        read: |value| integer(value, 0, i64::MAX as u64).map(|seconds| seconds.to_string()),
        show: |settings| (settings.backlog_ttl.as_millis() / 1000).to_string(),
        set: |settings, value| {
            settings.backlog_ttl = value.parse().map_or(settings.backlog_ttl, Duration::from_secs)
        },
    },
    ClusterParameter {
        key: FEATURES,
        alias: "",
        read: |value| Ok(features_text(&parse_features(value)?)),
        show: |settings| features_text(&settings.extensions),
        set: |settings, value| settings.extensions = parse_features(value).unwrap_or_default(),
    },
    ClusterParameter {
        key: DATABASE_COUNT,
        alias: "",
        read: |value| integer(value, 1, i32::MAX as u64).map(|count| count.to_string()),
        show: |settings| settings.databases.to_string(),
        set: |settings, value| settings.databases = value.parse().unwrap_or(settings.databases),
    },
];

/// Reads the settings of attached replicas from the catalog.
pub fn from_catalog(catalog: &Catalog) -> AttachedReplicas {
    super::from_catalog(&PARAMETERS, catalog)
}
