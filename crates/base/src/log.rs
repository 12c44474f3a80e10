//! Raft log types. The terminology follows the Raft paper (Ongaro and Ousterhout, "In Search of an
//! Understandable Consensus Algorithm", 2014) and Ongaro's dissertation.

use crate::OrdSet;
use crate::ids::{NodeId, ReplicaId};
use alloc::vec::Vec;
use bytes::Bytes;

/// A Raft term. At most one leader is elected per term.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Term(pub u64);

/// A position in a group's log, from 1. Index 0 precedes the first entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Index(pub u64);

impl Term {
    /// The term after this one.
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

impl Index {
    /// Before the first entry.
    pub const ZERO: Self = Self(0);

    /// The next index.
    pub const fn next(self) -> Self {
        Self(self.0 + 1)
    }

    /// The previous index, saturating at zero.
    pub const fn prev(self) -> Self {
        Self(self.0.saturating_sub(1))
    }
}

/// A log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The term in which the entry was proposed.
    pub term: Term,
    /// The entry's position in the log.
    pub index: Index,
    /// The entry's content.
    pub payload: Payload,
}

/// The content of a log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Payload {
    /// The no-op entry of a new leader, which commits all earlier entries (Raft, section 5.4.2).
    Empty,
    /// A command for the state machine, opaque to Raft.
    Command(Bytes),
    /// A membership change.
    Config(ConfigChange),
}

/// A follower's statement that it hasn't yet voted in a term later than `term`. It helps a leader confirm a
/// read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Acknowledgement {
    /// The follower.
    pub replica: ReplicaId,
    /// The follower's current term.
    pub term: Term,
}

/// The Raft state that must survive a restart.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HardState {
    /// The latest term seen.
    pub term: Term,
    /// The candidate voted for in that term.
    pub vote: Option<ReplicaId>,
    /// The last known commit index. Only a hint that speeds up a restart.
    pub commit: Index,
}

/// The configuration of a group (Ongaro's dissertation, chapter 4; joint consensus in section 4.3).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Membership {
    /// The voters. In a joint configuration, the incoming voters.
    pub voters: OrdSet<ReplicaId>,
    /// While joint: the old voters, whose majority is needed too. Empty otherwise.
    pub outgoing: OrdSet<ReplicaId>,
    /// Replicas that receive the log but don't vote.
    pub learners: OrdSet<ReplicaId>,
    /// Outgoing voters who become learners when the joint configuration is left.
    pub learners_next: OrdSet<ReplicaId>,
    /// Whether the leader leaves the joint configuration by itself as soon as it is applied.
    pub auto_leave: bool,
}

impl Membership {
    /// A non-joint configuration without learners.
    pub fn of_voters(voters: impl IntoIterator<Item = ReplicaId>) -> Self {
        Self { voters: voters.into_iter().collect(), ..Self::default() }
    }

    /// True for a joint configuration, in which decisions need two majorities.
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Whether `replica` has a vote, in either half.
    pub fn is_voter(&self, replica: ReplicaId) -> bool {
        self.voters.contains(&replica) || self.outgoing.contains(&replica)
    }

    /// True if `replica` is a voter or a learner.
    pub fn contains(&self, replica: ReplicaId) -> bool {
        self.is_voter(replica) || self.learners.contains(&replica)
    }

    /// The replicas that have a vote, in either half.
    pub fn all_voters(&self) -> OrdSet<ReplicaId> {
        let mut all = self.voters.clone();
        all.extend(&self.outgoing);
        all
    }

    /// All voters and learners.
    pub fn members(&self) -> OrdSet<ReplicaId> {
        let mut all = self.all_voters();
        all.extend(&self.learners);
        all
    }

    /// The member on `node`, if any. The newest generation if there are several.
    pub fn on_node(&self, node: NodeId) -> Option<ReplicaId> {
        self.members().into_iter().rfind(|replica| replica.node == node)
    }
}

/// One or more membership changes that take effect together.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConfigChange {
    /// Whether to go through a joint configuration.
    pub transition: Transition,
    /// The changes. Empty means leave the joint configuration.
    pub steps: Vec<ConfigStep>,
    /// Opaque data of the proposer.
    pub context: Bytes,
}

/// How a change of membership takes effect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Transition {
    /// Joint only if more than one voter changes; left automatically.
    #[default]
    Auto,
    /// Joint, left automatically.
    JointImplicit,
    /// Joint, until an empty change is proposed.
    JointExplicit,
}

/// One change of membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigStep {
    /// Adds a voter, or promotes a learner.
    AddVoter(ReplicaId),
    /// Adds a learner, or demotes a voter.
    AddLearner(ReplicaId),
    /// Removes a member.
    Remove(ReplicaId),
    /// Changes nothing; kept so that a change can carry only its context.
    Update(ReplicaId),
}

impl Entry {
    /// The approximate size in memory, on the wire and on disk. Byte limits count this.
    pub fn weight(&self) -> usize {
        24 + match &self.payload {
            Payload::Empty => 0,
            Payload::Command(bytes) => bytes.len(),
            Payload::Config(change) => change.context.len() + 16 * change.steps.len(),
        }
    }
}

crate::codec!(ReplicaId { node, generation }, Acknowledgement { replica, term });

crate::codec!(HardState { term, vote, commit });

crate::codec!(Membership { voters, outgoing, learners, learners_next, auto_leave });

crate::codec!(ConfigChange { transition, steps, context });
crate::enum_codec!(Transition, "transition", {
    0 => Auto,
    1 => JointImplicit,
    2 => JointExplicit,
});

crate::enum_codec!(ConfigStep, "configuration step", {
    0 => AddVoter(replica),
    1 => AddLearner(replica),
    2 => Remove(replica),
    3 => Update(replica),
});

crate::codec!(Entry { term, index, payload });
crate::enum_codec!(Payload, "entry payload", {
    0 => Empty,
    1 => Command(bytes),
    2 => Config(change),
});
