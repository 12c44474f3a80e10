//! Cluster versions, and the behaviours that depend on them.
//!
//! The version numbers are stored and sent, so they never change. All features that a release adds share one
//! new version. `docs/formats/README.md` says what each version has added.

/// The cluster version at which this release bootstraps a cluster; see [`crate::Catalog::version`].
pub const CLUSTER_VERSION: u32 = 27;

/// The cluster version of the previous release. Below it, a node replays its logs and takes part in the meta
/// group, but leads no other group and serves no data.
pub const OLDEST_SERVED_VERSION: u32 = 26;

/// Defines `Feature`. Several features share a version, so the versions can't be the enum's discriminants.
macro_rules! features {
    ($($(#[$doc:meta])+ $name:ident = $version:literal,)+) => {
        /// Behaviour that needs a cluster version.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Feature {
            $($(#[$doc])+ $name,)+
        }

        impl Feature {
            /// The first cluster version that has the feature.
            #[inline]
            pub const fn version(self) -> u32 {
                match self {
                    $(Self::$name => $version,)+
                }
            }

            /// Whether `cluster_version` has the feature.
            #[inline]
            pub const fn is_in(self, cluster_version: u32) -> bool {
                cluster_version >= self.version()
            }
        }
    };
}

features! {
    // These features decide how the catalog applies the log entries of earlier releases. A recovery raises an
    // old catalog's version to them.
    /// Backups. A restore raises the keys' revisions.
    Backups = 14,
    /// The catalog keeps the plan of a continuous backup that was stopped.
    BackupRelay = 17,
    /// The number of replicas and the leaders' zone can be chosen.
    ReplicationFactor = 19,
    /// A balancer or an operator moves single replicas.
    Balancer = 21,
    /// The shards' leaders may stay together on the primary.
    LeaderPlacement = 24,
    /// SWAPDB fences the old mapping in every shard.
    FencedSwaps = 26,

    // The previous release lacks these features, so they wait for the end of a rolling upgrade.
    /// A follower's request confirms its leader, the windows of cross-shard reads can be validated, and
    /// `lease-reads` can be changed.
    ClocklessReads = 27,
    /// A leader lowers its shard's time bound before a transfer or a split.
    TimeBoundRelease = 27,
    /// A flush leaves a mark in a shard, by which that shard's leader can drop the database's search indexes.
    FlushMarks = 27,
    /// A node asks other nodes for the numbers of keys in the shards that it lacks.
    KeyCounts = 27,
    /// The removal of a node that has a local database needs force.
    GuardedRemovals = 27,
    /// The dialects in which the regular expressions of JSON paths know Unicode.
    UnicodePatterns = 27,
    /// Searches and new indexes follow the rules of edition 27.
    SearchEditions = 27,
    /// Nodes report how much memory a request may use, and leaders log that with their entries.
    Grants = 27,
    /// Snapshots hold a large JSON document in parts.
    DocumentParts = 27,
    /// The blocking pops of a pipeline share one log operation, which ends at a pop that finds nothing.
    RunsOfPops = 27,
}
