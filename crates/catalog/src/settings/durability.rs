//! Cluster-wide settings for the durability of acknowledged writes.

use super::ClusterParameter;
use crate::settings::parse::integer;
use crate::state::Catalog;

/// The durability settings.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Durability {
    /// `min-replicas-to-write`: a write is rejected unless this many other nodes are guaranteed to have the
    /// write when it is acknowledged.
    pub replicas_min: usize,
    /// `appendfsync everysec`: writes to available databases are synced every second. All other writes are
    /// synced before the reply.
    pub every_second: bool,
}

const ALWAYS: &str = "always";

const EVERY_SECOND: &str = "everysec";

/// The value of `appendfsync` for this setting.
pub fn appendfsync(every_second: bool) -> &'static str {
    if every_second { EVERY_SECOND } else { ALWAYS }
}

/// The durability parameters.
pub static PARAMETERS: [ClusterParameter<Durability>; 2] = [
    ClusterParameter {
        key: "appendfsync",
        alias: "",
        read: |value| match value.to_ascii_lowercase() {
            value if [ALWAYS, EVERY_SECOND].contains(&&value[..]) => Ok(value),
            _ => Err("argument(s) must be one of the following: always, everysec".to_string()),
        },
        show: |durability| appendfsync(durability.every_second).to_string(),
        set: |durability, value| durability.every_second = value == EVERY_SECOND,
    },
    ClusterParameter {
        key: "min-replicas-to-write",
        alias: "min-slaves-to-write",
        read: |value| integer(value, 0, i32::MAX as u64).map(|count| count.to_string()),
        show: |durability| durability.replicas_min.to_string(),
        set: |durability, value| durability.replicas_min = value.parse().unwrap_or(0),
    },
];

/// Reads the durability settings from the catalog.
pub fn from_catalog(catalog: &Catalog) -> Durability {
    super::from_catalog(&PARAMETERS, catalog)
}
