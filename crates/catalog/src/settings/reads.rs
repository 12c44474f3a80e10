//! Cluster-wide settings of reads.

use super::ClusterParameter;
use super::parse::{boolean, integer, names, yes_no};
use crate::state::{Catalog, setting};
use base::Duration;
use base::database::EventClass;

/// The cluster-wide settings of reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reads {
    /// `lease-reads`.
    pub uses_leases: bool,
    /// `follower-reads`.
    pub at_followers: bool,
    /// `stale-read-users`.
    pub stale_users: Vec<String>,
    /// `stale-read-ms`.
    pub staleness_max: Duration,
}

impl Reads {
    /// Whether an ACL user has opted for bounded staleness.
    #[inline]
    pub fn accepts_stale(&self, user: &[u8]) -> bool {
        self.stale_users.iter().any(|name| name.as_bytes() == user)
    }
}

impl Default for Reads {
    fn default() -> Self {
        Self {
            uses_leases: false,
            at_followers: true,
            stale_users: Vec::new(),
            staleness_max: Duration::from_millis(200),
        }
    }
}

/// The parameters of reads.
pub static PARAMETERS: [ClusterParameter<Reads>; 3] = [
    ClusterParameter {
        key: "follower-reads",
        alias: "",
        read: |value| boolean(value).map(yes_no),
        show: |reads| yes_no(reads.at_followers),
        set: |reads, value| reads.at_followers = boolean(value) == Ok(true),
    },
    ClusterParameter {
        key: "stale-read-users",
        alias: "",
        read: |value| Ok(names(value).join(" ")),
        show: |reads| reads.stale_users.join(" "),
        set: |reads, value| reads.stale_users = names(value),
    },
    ClusterParameter {
        key: "stale-read-ms",
        alias: "",
        read: |value| integer(value, 10, 3_600_000).map(|millis| millis.to_string()),
        show: |reads| reads.staleness_max.as_millis().to_string(),
        set: |reads, value| {
            reads.staleness_max = value.parse().map_or(reads.staleness_max, Duration::from_millis)
        },
    },
];

/// The read settings in effect. Follower reads are off while key misses cause keyspace events, or while
/// replicas are known to differ.
pub fn from_catalog(catalog: &Catalog) -> Reads {
    let mut reads = super::from_catalog(&PARAMETERS, catalog);
    reads.uses_leases = catalog.setting(setting::CHANGED_LEASE_READS) == Some("yes");
    reads.at_followers &= !catalog.events().has(EventClass::KeyMiss)
        && catalog.comparison().is_none_or(|comparison| comparison.differences.is_empty());
    reads
}
