//! Simple majority quorums.

use super::VoteResult;
use alloc::vec::Vec;
use base::{OrdSet, ReplicaId};

/// Groups up to this size are counted without an allocation.
const SMALL: usize = 8;

/// The highest value reached by a majority of `voters`. `reached` gives each voter's value, and a missing one
/// counts as `T::default()`. Returns `None`, meaning no limit, if there are no voters.
pub fn quorum_value<T: Ord + Copy + Default>(
    voters: &OrdSet<ReplicaId>,
    reached: impl Fn(ReplicaId) -> Option<T>,
) -> Option<T> {
    let count = voters.len();
    let value = |id: &ReplicaId| reached(*id).unwrap_or_default();
    if count == 0 {
        None
    } else if count <= SMALL {
        let mut values = [T::default(); SMALL];
        for (slot, id) in values.iter_mut().zip(voters) {
            *slot = value(id);
        }
        Some(lower_median(&mut values[..count]))
    } else {
        let mut values: Vec<T> = voters.iter().map(value).collect();
        Some(lower_median(&mut values))
    }
}

/// The highest value that more than half have reached: of 2n+1 or 2n+2 values, the one with n below it.
fn lower_median<T: Ord + Copy>(values: &mut [T]) -> T {
    values.sort_unstable();
    values[(values.len() - 1) / 2]
}

/// The state of the election among `voters`. An empty set counts as won, so that the empty half of a joint
/// configuration has no effect.
pub fn vote_result(voters: &OrdSet<ReplicaId>, vote: impl Fn(ReplicaId) -> Option<bool>) -> VoteResult {
    let needed = voters.len() / 2 + 1;
    let (mut yes, mut open) = (0, 0);
    for id in voters {
        match vote(*id) {
            Some(true) => yes += 1,
            Some(false) => {}
            None => open += 1,
        }
    }
    if voters.is_empty() || yes >= needed {
        VoteResult::Won
    } else if yes + open >= needed {
        VoteResult::Pending
    } else {
        VoteResult::Lost
    }
}

#[cfg(test)]
mod tests {
    use super::{VoteResult, quorum_value, vote_result};
    use base::ReplicaId;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn quorum_value_is_the_highest_reached_by_a_majority(values in prop::collection::vec(0u64..20, 1..12)) {
            let voters = (0..values.len()).map(|n| ReplicaId::new(n as u32 + 1, 0)).collect();
            let answer = quorum_value(&voters, |id| Some(values[id.node.0 as usize - 1])).expect("there are voters");
            let at_least = |limit: u64| values.iter().filter(|value| **value >= limit).count();
            prop_assert!(at_least(answer) > values.len() / 2);
            prop_assert!(at_least(answer + 1) <= values.len() / 2);
        }

        #[test]
        fn decided_vote_is_unchanged_by_remaining_votes(
            votes in prop::collection::vec(prop::option::of(any::<bool>()), 1..9),
            rest in any::<bool>(),
        ) {
            let voters = (0..votes.len()).map(|n| ReplicaId::new(n as u32 + 1, 0)).collect();
            let vote_of = |id: ReplicaId| votes[id.node.0 as usize - 1];
            let before = vote_result(&voters, vote_of);
            let after = vote_result(&voters, |id| vote_of(id).or(Some(rest)));
            prop_assert_ne!(after, VoteResult::Pending);
            if before != VoteResult::Pending {
                prop_assert_eq!(before, after);
            }
        }
    }
}
