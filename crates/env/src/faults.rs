//! The grey failures that a node finds in itself, and reports to the others in its heartbeats.

use crate::environment::Env;
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::{GroupId, NodeId};

/// The error for a command on a local or available database, on a node with [`Fault::LocalGroupDamaged`].
pub const LOCAL_GROUP_DAMAGED: &str =
    "ERR not executed: this node's local and available databases are damaged. 'sihai status' says what to do";

/// The name prefix of a subdirectory that holds the files of a damaged local group that was replaced.
pub const LOCAL_SET_ASIDE_PREFIX: &str = "set-aside-local-";

/// The warning about a subdirectory with a damaged local group's files. The warning lasts until an operator
/// has deleted the subdirectory.
pub fn set_aside_warning(path: &str) -> String {
    format!(
        "its local and available databases were damaged, and {path} may hold the only copy of some of their \
         writes. Save those with 'sihai export --dir', and then delete that directory"
    )
}

/// A fault of a running node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// A write to the node's disk, or the read of a cold value, doesn't return.
    DiskStalled,
    /// The node's data directory was deleted.
    DirectoryGone,
    /// The node gets too little CPU time.
    Slow,
    /// The node hears nothing from the given member, although other members do.
    Unheard(NodeId),
    /// The node's links keep it from using the given shard.
    Unreachable(GroupId),
    /// A leader has contradicted the node's replica of the given group, and perhaps of later groups.
    Contradicted(GroupId),
    /// The given shard, which the node leads, has a time far ahead of the clocks.
    TimeAhead(GroupId),
    /// The node's wall clock differs from the other nodes' clocks.
    ClockSkewed,
    /// The node's wall clock differs from the only other clock that the node knows, so either may be wrong.
    ClocksDiffer,
    /// The node's replica of the given shard has a cold value that the node can neither read nor get from a
    /// peer.
    UnreadableValue(GroupId),
    /// The node's replica of the given shard can't go on: the next entry needs an unreadable cold value, or
    /// the shard doesn't fit under the node's memory cap.
    ShardStopped(GroupId),
    /// The node's replica of the given group, and perhaps of later groups, is corrupt on disk.
    ReplicaDamaged(GroupId),
    /// The node's local group is corrupt on disk, and may hold the only copy of a database.
    LocalGroupDamaged,
    /// The node's memory cap leaves no room to merge the writes to available databases that the node has
    /// missed.
    MergePaused,
    /// A kind that a later release reports.
    Other,
}

impl Fault {
    /// The names of all kinds.
    pub const NAMES: [&str; 14] = [
        "disk_stalled",
        "directory_gone",
        "slow",
        "broken_link",
        "shard_unreachable",
        "contradicted",
        "shard_time_ahead",
        "clock_skewed",
        "clocks_differ",
        "unreadable_value",
        "shard_stopped",
        "replica_damaged",
        "local_data_damaged",
        "merge_paused",
    ];

    /// The faults with which a node can't store anything.
    pub const OF_DISK: [Self; 2] = [Self::DiskStalled, Self::DirectoryGone];

    /// The name of the fault's kind in metrics and JSON.
    pub fn name(self) -> &'static str {
        Self::NAMES.get(usize::from(self.tag().0) - 1).unwrap_or(&"other")
    }

    /// Why clients should use another node, if this fault is a reason.
    pub fn refusal(self) -> Option<&'static str> {
        match self {
            Self::DiskStalled => Some("this node's disk doesn't answer"),
            Self::DirectoryGone => Some("this node's data directory was deleted"),
            Self::Unreachable(_) => Some("this node's links don't reach the leader of a shard"),
            Self::Contradicted(GroupId::META) => Some("this node's catalog no longer follows its cluster's"),
            Self::ShardStopped(_) => {
                Some("a shard of this node has stopped, for an unreadable value or for lack of memory")
            }
            Self::Slow
            | Self::Unheard(_)
            | Self::Contradicted(_)
            | Self::TimeAhead(_)
            | Self::ClockSkewed
            | Self::ClocksDiffer
            | Self::UnreadableValue(_)
            | Self::ReplicaDamaged(_)
            | Self::LocalGroupDamaged
            | Self::MergePaused
            | Self::Other => None,
        }
    }

    /// Whether a node with this fault isn't ready.
    pub fn is_grave(self) -> bool {
        self.refusal().is_some()
            || matches!(self, Self::Contradicted(_) | Self::ReplicaDamaged(_) | Self::LocalGroupDamaged)
    }

    /// Whether a node with this fault can't store anything.
    pub fn is_of_disk(self) -> bool {
        Self::OF_DISK.contains(&self)
    }

    /// Whether the fault concerns only the node's wall clock.
    pub fn is_of_clock(self) -> bool {
        matches!(self, Self::ClockSkewed | Self::ClocksDiffer)
    }

    /// A sentence for the operator.
    pub fn describe(self, node: NodeId) -> String {
        match self {
            Self::DiskStalled => format!(
                "the disk of node {node} doesn't complete its writes or reads, so that node stores nothing. Repair the disk, or \
                 replace the node"
            ),
            Self::DirectoryGone => format!(
                "the data directory of node {node} was deleted, so that node stores nothing. Unless other nodes have its \
                 data, run 'sihai export' BEFORE it stops"
            ),
            Self::Slow => format!(
                "node {node} was starved of CPU time, so it leaves leaderships to others for a while. Check its CPU \
                 quota, and what else runs there"
            ),
            Self::Unheard(other) => format!(
                "node {node} hears nothing from node {other}, although other nodes do. Check the network between them"
            ),
            Self::Unreachable(group) => {
                format!(
                    "node {node} can't use {group}: its link to the leader is broken, or works one way only"
                )
            }
            Self::Contradicted(group) => format!(
                "node {node} has committed entries of {group} that its leader lacks, so it may hold the ONLY copy of \
                 acknowledged writes: were other nodes started from old copies? Such replicas take no further part. \
                 'sihai rebuild' sets its files aside for an export, and copies the others' replica"
            ),
            Self::TimeAhead(group) => format!(
                "the time of {group} is far ahead of the clock of node {node}, so it takes no new TTL. If the clocks had \
                 jumped ahead, it steps back after 10 s. Otherwise they may be behind: set them"
            ),
            Self::ClockSkewed => format!(
                "the clock of node {node} differs from those of half or more of the nodes, so it leaves \
                 leaderships and expiry to them. Synchronize all clocks. A node that is down counts with its last \
                 reading until it is removed"
            ),
            Self::ClocksDiffer => format!(
                "the clock of node {node} differs from the only other one that is known, so keys may expire early or late. \
                 Synchronize the clocks"
            ),
            Self::UnreadableValue(group) => format!(
                "node {node} can't read a value of {group} from its disk. Its log names the key, and what to do \
                 if no other replica has it. The fault ends once a new snapshot has replaced the file"
            ),
            Self::ShardStopped(group) => format!(
                "node {node} can't apply a write to {group}, which needs a value that is unreadable, or more memory than \
                 its cap allows. Its log says which, and what to do"
            ),
            Self::ReplicaDamaged(group) => format!(
                "the replica of {group} on node {node} is damaged on its disk. Other replicas rebuild it. If there are \
                 none, stop the node, and run 'sihai recover --dir DIR', which shows what can be saved"
            ),
            Self::LocalGroupDamaged => format!(
                "the local and available databases of node {node} are damaged on its disk, so it doesn't serve them. \
                 Their files are kept. Stop a single node, and run 'sihai recover --dir DIR'. In a cluster, 'sihai \
                 rebuild --local --node {node}' sets the files aside for an export"
            ),
            Self::MergePaused => format!(
                "node {node} lacks writes to available databases, because its memory cap leaves no room to merge them. \
                 Other nodes keep them, so nothing is lost. Delete keys through each node that is full, or restart node \
                 {node} with a higher cap"
            ),
            Self::Other => format!("node {node} reports a fault that this release doesn't know: see its log"),
        }
    }

    fn tag(self) -> (u8, u32) {
        match self {
            Self::DiskStalled => (1, 0),
            Self::DirectoryGone => (2, 0),
            Self::Slow => (3, 0),
            Self::Unheard(node) => (4, node.0),
            Self::Unreachable(group) => (5, group.0),
            Self::Contradicted(group) => (6, group.0),
            Self::TimeAhead(group) => (7, group.0),
            Self::ClockSkewed => (8, 0),
            Self::ClocksDiffer => (9, 0),
            Self::UnreadableValue(group) => (10, group.0),
            Self::ShardStopped(group) => (11, group.0),
            Self::ReplicaDamaged(group) => (12, group.0),
            Self::LocalGroupDamaged => (13, 0),
            Self::MergePaused => (14, 0),
            Self::Other => (u8::MAX, 0),
        }
    }
}

impl Env {
    /// The faults of a member, which may be this node. Empty for a peer whose link is down.
    pub fn faults_of(&self, node: NodeId) -> &[Fault] {
        match self.peers.get(&node) {
            _ if node == self.me => &self.faults,
            Some(peer) if peer.is_up() => peer.faults(),
            _ => &[],
        }
    }

    /// Whether replicas differ. No replica may then be removed, because it might be the correct replica.
    pub fn has_disputed_replica(&self, catalog: &catalog::Catalog) -> bool {
        catalog.active().any(|(node, _)| self.is_contradicted(node))
            || catalog.comparison().is_some_and(|last| !last.differences.is_empty())
    }

    /// Whether a member has a replica that a leader has contradicted.
    pub fn is_contradicted(&self, node: NodeId) -> bool {
        self.faults_of(node).iter().any(|fault| matches!(fault, Fault::Contradicted(_)))
    }

    /// Whether a member's faults may keep it from forming majorities with the others, once this node is gone.
    pub fn is_impaired(&self, node: NodeId) -> bool {
        let is_cut = |fault: &Fault| {
            matches!(fault, Fault::Unheard(other) if *other != self.me)
                || matches!(fault, Fault::ShardStopped(_))
        };
        self.is_contradicted(node) || self.faults_of(node).iter().any(is_cut)
    }

    /// Whether a member should lead only if no other member can.
    pub fn is_slow(&self, node: NodeId) -> bool {
        self.faults_of(node).contains(&Fault::Slow)
    }

    /// Why this node's faults send clients away, if they do.
    pub fn refusal(&self) -> Option<&'static str> {
        self.faults.iter().find_map(|fault| fault.refusal())
    }

    /// Whether this node can't store anything, for another cause than a full disk.
    pub fn has_disk_fault(&self) -> bool {
        self.faults.iter().any(|fault| fault.is_of_disk())
    }

    /// Replaces this node's faults, and returns the former faults.
    pub fn replace_faults(&mut self, faults: Vec<Fault>) -> Vec<Fault> {
        std::mem::replace(&mut self.faults, faults)
    }
}

impl Encode for Fault {
    fn encode(&self, to: &mut Encoder<'_>) {
        let (kind, subject) = self.tag();
        to.u8(kind);
        to.u32(subject);
    }
}

impl Decode for Fault {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(match (from.u8()?, from.u32()?) {
            (1, _) => Self::DiskStalled,
            (2, _) => Self::DirectoryGone,
            (3, _) => Self::Slow,
            (4, node) => Self::Unheard(NodeId(node)),
            (5, group) => Self::Unreachable(GroupId(group)),
            (6, group) => Self::Contradicted(GroupId(group)),
            (7, group) => Self::TimeAhead(GroupId(group)),
            (8, _) => Self::ClockSkewed,
            (9, _) => Self::ClocksDiffer,
            (10, group) => Self::UnreadableValue(GroupId(group)),
            (11, group) => Self::ShardStopped(GroupId(group)),
            (12, group) => Self::ReplicaDamaged(GroupId(group)),
            (13, _) => Self::LocalGroupDamaged,
            (14, _) => Self::MergePaused,
            _ => Self::Other,
        })
    }
}
