//! Pure functions that compute membership changes (Ongaro's dissertation, chapter 4). A change takes effect
//! on each replica when its entry is applied.
//!
//! Taking effect at apply time is safe because of three rules:
//!
//! 1. A leader proposes a change only after it has applied the previous one.
//! 2. A replica that has a change in its log also knows that the previous change is committed, because the
//!    commit index is sent and persisted with the entries.
//! 3. A replica doesn't campaign until it has applied every change that it knows to be committed.
//!
//! A candidate is therefore at most one change behind the latest committed configuration, and the quorums of
//! adjacent configurations intersect.

use base::log::{ConfigStep, Transition};
use base::{ConfigChange, Membership, NodeId, OrdSet, ReplicaId};

/// Why a change of membership can't be made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigError {
    /// The configuration is already joint, and must be left before another change.
    AlreadyJoint,
    /// There is no joint configuration to leave.
    NotJoint,
    /// The change would remove all voters.
    NoVoters,
    /// A configuration without voters can't become joint.
    NoOutgoingVoters,
    /// Several voters change at once, which only a joint configuration may do.
    TooManyVotersChange,
}

impl core::fmt::Display for ConfigError {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str(match self {
            ConfigError::AlreadyJoint => {
                "an earlier membership change is still in progress; retry when it is done"
            }
            ConfigError::NotJoint => "there is no joint configuration to leave",
            ConfigError::NoVoters => "the change would leave the group without voters",
            ConfigError::NoOutgoingVoters => "the group has no voters that could agree to the change",
            ConfigError::TooManyVotersChange => {
                "several voters can only be changed together by a joint change"
            }
        })
    }
}

impl core::error::Error for ConfigError {}

/// The membership after `change`.
pub fn changed(members: &Membership, change: &ConfigChange) -> Result<Membership, ConfigError> {
    match change.transition {
        Transition::Auto if change.steps.is_empty() => leave_joint(members),
        Transition::Auto => match simple(members, &change.steps) {
            Err(ConfigError::TooManyVotersChange) => enter_joint(members, &change.steps, true),
            result => result,
        },
        Transition::JointImplicit => enter_joint(members, &change.steps, true),
        Transition::JointExplicit => enter_joint(members, &change.steps, false),
    }
}

/// The membership after a change of at most one voter and any number of learners.
pub fn simple(members: &Membership, steps: &[ConfigStep]) -> Result<Membership, ConfigError> {
    if members.is_joint() {
        return Err(ConfigError::AlreadyJoint);
    }
    let after = with_steps(members.clone(), steps)?;
    // This also admits the first voter of an empty group.
    if members.voters.difference(&after.voters).chain(after.voters.difference(&members.voters)).count() > 1 {
        return Err(ConfigError::TooManyVotersChange);
    }
    Ok(after)
}

/// The joint configuration of the current voters and the voters after `steps`.
pub fn enter_joint(
    members: &Membership,
    steps: &[ConfigStep],
    auto_leave: bool,
) -> Result<Membership, ConfigError> {
    if members.is_joint() {
        return Err(ConfigError::AlreadyJoint);
    }
    if members.voters.is_empty() {
        return Err(ConfigError::NoOutgoingVoters);
    }
    let mut joint = members.clone();
    joint.outgoing.clone_from(&members.voters);
    let mut joint = with_steps(joint, steps)?;
    joint.auto_leave = auto_leave;
    Ok(joint)
}

/// The configuration of the incoming voters alone.
pub fn leave_joint(members: &Membership) -> Result<Membership, ConfigError> {
    if !members.is_joint() {
        return Err(ConfigError::NotJoint);
    }
    let mut learners = members.learners.clone();
    learners.extend(&members.learners_next);
    Ok(Membership { voters: members.voters.clone(), learners, ..Membership::default() })
}

fn with_steps(mut members: Membership, steps: &[ConfigStep]) -> Result<Membership, ConfigError> {
    for step in steps {
        match *step {
            // Ignore steps that name no node.
            ConfigStep::AddVoter(id) | ConfigStep::AddLearner(id) | ConfigStep::Remove(id)
                if id.node == NodeId::NONE => {}
            ConfigStep::AddVoter(id) => {
                remove_member(&mut members, id);
                members.voters.insert(id);
            }
            ConfigStep::AddLearner(id) => {
                remove_member(&mut members, id);
                // An outgoing voter can't become a learner until the joint configuration is left.
                let outgoing = members.outgoing.contains(&id);
                let set = if outgoing { &mut members.learners_next } else { &mut members.learners };
                set.insert(id);
            }
            ConfigStep::Remove(id) => remove_member(&mut members, id),
            ConfigStep::Update(_) => {}
        }
    }
    if members.voters.is_empty() { Err(ConfigError::NoVoters) } else { Ok(members) }
}

fn remove_member(members: &mut Membership, id: ReplicaId) {
    for set in [&mut members.voters, &mut members.learners, &mut members.learners_next] {
        set.remove(&id);
    }
}

/// Checks the invariants that every membership change preserves.
pub(crate) fn is_valid(members: &Membership) -> bool {
    let disjoint = |a: &OrdSet<ReplicaId>, b: &OrdSet<ReplicaId>| a.intersection(b).next().is_none();
    let Membership { voters, outgoing, learners, learners_next, auto_leave } = members;
    disjoint(learners, voters)
        && disjoint(learners, outgoing)
        && learners_next.is_subset(outgoing)
        && disjoint(learners_next, voters)
        && (members.is_joint() || !auto_leave)
}
