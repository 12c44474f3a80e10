//! The features that older nodes can't read, each with the cluster version that enables it.
//!
//! The numbers are stored and sent, so they never change. All that a release adds shares one new version.

/// The cluster version at which this release bootstraps a cluster; see [`crate::Catalog::version`].
pub const CLUSTER_VERSION: u32 = 27;

/// Features share versions, which the discriminants of an enum can't.
macro_rules! features {
    ($($(#[$doc:meta])+ $name:ident = $version:literal,)+) => {
        /// Behaviour that needs a cluster version.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Feature {
            $($(#[$doc])+ $name,)+
        }

        impl Feature {
            /// The first cluster version that has it.
            #[inline]
            pub const fn version(self) -> u32 {
                match self {
                    $(Self::$name => $version,)+
                }
            }

            /// Whether this cluster version has it.
            #[inline]
            pub const fn is_in(self, cluster_version: u32) -> bool {
                cluster_version >= self.version()
            }
        }
    };
}

features! {
    /// Incarnations are numbered, and retired after they end.
    Retirement = 5,
    /// Strings of available databases have inline CRDT metadata, which snapshots include.
    Annotations = 6,
    /// Repair ranges are staged until they make up complete batches, and a lone node produces no deltas.
    StagedRepair = 7,
    /// A flush of an available database waits at other nodes until they have the changes that it deletes.
    DeferredFlushes = 8,
    /// Nodes report full disks and memory limits, and relay the addresses of members that have moved.
    Health = 9,
    /// Nodes ask each other for reports (`SIHAI GATHER`), and measure round-trip times.
    Gather = 10,
    /// Scripts are forwarded to a shard's leader, their commits carry receipts, and commands on large values
    /// are evaluated where the values are.
    Receipts = 11,
    /// A push wakes as many blocked consumers as it has elements for, and a digest renews registrations.
    CountedWakeups = 11,
    /// A large operation is split over several log entries.
    Uploads = 11,
    /// Jobs.
    Jobs = 12,
    /// Zones, and the rebuilding of dead nodes' replicas.
    Zones = 13,
    /// Backups. A restore raises the keys' revisions.
    Backups = 14,
    /// Clients' commands are in the dialect of Redis 8.
    Redis8 = 15,
    /// Documents and filters, and streams with idempotent producers and released entries.
    Redis8Types = 16,
    /// The catalog decides which nodes may be drained.
    Drains = 17,
    /// Any node can store for the continuous backup, the catalog keeps that backup's findings and the plan of
    /// a stopped one, and a restore fails the jobs on what it replaces.
    BackupRelay = 17,
    /// A job can be started with a library that isn't loaded.
    JobLibrary = 17,
    /// Nodes report their faults, and leaders announce long reads.
    Faults = 18,
    /// A shard's time can step back.
    TimeStepBack = 18,
    /// Replicas are compared.
    Comparison = 18,
    /// The number of replicas and the leaders' zone can be chosen.
    ReplicationFactor = 19,
    /// Shards can be split.
    Splits = 20,
    /// A balancer or an operator moves single replicas.
    Balancer = 21,
    /// TTLs in available databases belong to generations, bits are merged singly, and nodes report the keys
    /// that they read.
    Generations = 22,
    /// A database can have a memory limit, and a local one several nodes.
    DatabaseOptions = 22,
    /// A continuous backup has the log of the available databases.
    AvailableLog = 22,
    /// Nodes resend and relay published messages.
    PubSubRelay = 23,
    /// The dialects for XINFO STREAM and for detailed keyspace events.
    Redis8Info = 23,
    /// The shards' leaders may stay together on the primary.
    LeaderPlacement = 24,
    /// A trace follows a script to the leader that executes it.
    ScriptTraces = 24,
    /// Search indexes.
    Search = 25,
    /// SWAPDB fences the old mapping in every shard.
    FencedSwaps = 26,
    /// A blocking pop that must queue learns whether its keys have elements.
    QueuedReplies = 26,
    /// The WATCH of a missing key is logged.
    LoggedWatches = 26,
    /// The TTL of a hash field in an available database is an element of its own.
    FieldTtls = 26,
    /// A Prepare may have locks beside those of its upload.
    LocksBesideUploads = 26,
    /// The elements that are rewritten after clocks were ahead name their originals.
    ElementCopies = 26,
    /// A forwarded request may have several steps.
    ContinuedSteps = 26,
    /// A forwarded read may pass the writes of its gateway's other clients.
    IndependentReads = 26,
    /// An optimistic transaction takes update locks, and renews them.
    RenewedLocks = 26,
    /// A job's start can load its library.
    JobLoad = 26,
    /// A backup takes marks while a split is open, since the shard's leader knows when to refuse.
    MarksDuringSplits = 26,
    /// Heartbeats tell a node that it was removed.
    RemovalNotices = 26,
    /// A node reports a wrong clock as a fault.
    ClockFaults = 26,
    /// An optimistic transaction must commit before a hash field that it has read expires.
    FieldDeadlines = 26,
    /// A forwarded request can name the one that it must not pass at a lock.
    OrderedLockRetries = 26,
    /// Nodes report the sizes of their replicas, so that leaders keep every node within its limits.
    MemoryReports = 26,
    /// A replica asks its peers for a cold value that it can't read.
    ColdValues = 26,
    /// A change of the placement names the epoch at which it was checked.
    ConditionalPlacement = 26,
    /// A transaction can check that keys were absent when DBSIZE counted.
    AbsenceChecks = 26,
    /// A leader asks which search indexes its successor has built.
    IndexProbes = 26,
    /// A former leader answers the searches that it has pinned.
    PinQuestions = 26,
    /// Search has Unicode's rules, filters, cursors, highlighting, `FT.TAGVALS` and further field types.
    ExtendedSearch = 26,
    /// A node records that it has published nothing, so that its crash closes no subscriber.
    SilentRestarts = 26,
    /// Nodes report their distances, `leader-zone` is a list, and the election timeout can change.
    Distances = 26,
    /// Followers serve reads, and far gateways delegate cross-shard reads.
    FollowerReads = 26,
    /// The Raft heartbeats of several groups share a message.
    HeartbeatBatches = 26,
    /// A former voter tells a candidate what is committed.
    CommitNotices = 26,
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
}
