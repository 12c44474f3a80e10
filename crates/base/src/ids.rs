//! Typed identifiers, so that no bare integer crosses a module boundary.

use core::fmt;

/// A cluster member. The meta group assigns ids from 1 and never reuses them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub u32);

/// One replica of a group: its node, and a generation that is never reused within the group. A node that
/// rejoins, or that lost acknowledged data, becomes a new replica, so that its old acknowledgements and votes
/// never count.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ReplicaId {
    /// The node that hosts the replica.
    pub node: NodeId,
    /// Distinguishes successive replicas on that node, in the order the meta group assigned them.
    pub generation: u32,
}

/// A Raft group. Group 0 is meta; the others are shards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GroupId(pub u32);

/// One of Redis Cluster's 16,384 hash slots.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Slot(u16);

/// The number that a client SELECTs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DatabaseIndex(pub u32);

/// One incarnation of a database. Never reused, so a write meant for a dropped database can't reach its
/// successor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DatabaseId(pub u64);

/// A version of the mapping from database indexes to ids, which SWAPDB changes. An operation carries the
/// epoch by which it was routed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MappingEpoch(pub u64);

/// A job. Never reused, even by a job of the same name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct JobId(pub u64);

/// One incarnation of a gateway node. Forwarded requests carry it, so that retries can be deduplicated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SessionId {
    /// The gateway.
    pub node: NodeId,
    /// Counts the node's starts. Persisted before use.
    pub incarnation: u64,
}

impl MappingEpoch {
    /// The epoch until the first swap, and the only one before cluster version 26.
    pub const FIRST: Self = Self(0);

    /// Marks an operation that addresses its database by id, whatever the index. No SWAPDB makes it stale.
    pub const ANY: Self = Self(u64::MAX);

    /// The following epoch.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

impl NodeId {
    /// No node.
    pub const NONE: Self = Self(0);
}

impl ReplicaId {
    /// The meta group never assigns generations from this value up. They identify a node's local group.
    pub const LOCAL_GENERATIONS: u32 = 1 << 31;

    /// Creates a replica id.
    pub const fn new(node: u32, generation: u32) -> Self {
        Self { node: NodeId(node), generation }
    }

    /// True for the replica of a node's local group, which exists on no other node.
    pub const fn is_local(self) -> bool {
        self.generation >= Self::LOCAL_GENERATIONS
    }
}

impl GroupId {
    /// The meta group, which holds the catalog: nodes, databases, placement and settings.
    pub const META: Self = Self(0);

    /// Whether this is the meta group.
    pub const fn is_meta(self) -> bool {
        self.0 == 0
    }
}

impl Slot {
    /// How many slots there are.
    pub const COUNT: u16 = 16_384;

    /// The slot with this number, if there is one.
    pub const fn new(number: u16) -> Option<Self> {
        if number < Self::COUNT { Some(Self(number)) } else { None }
    }

    /// The slot of a 16-bit hash.
    pub const fn of_hash(hash: u16) -> Self {
        Self(hash % Self::COUNT)
    }

    /// The slot's number, below [`Slot::COUNT`].
    pub const fn number(self) -> u16 {
        self.0
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl fmt::Display for GroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_meta() { write!(f, "meta") } else { write!(f, "shard {}", self.0) }
    }
}

impl fmt::Display for ReplicaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.node.0, self.generation)
    }
}

impl fmt::Display for Slot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}
