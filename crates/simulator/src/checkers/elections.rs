//! Election safety: at most one leader is elected in a term. Leader completeness: a leader's log has every
//! entry committed in earlier terms (Ongaro and Ousterhout, "In Search of an Understandable Consensus
//! Algorithm", 2014, figure 3). A replica that votes twice in a term, or under another replica's id, breaks
//! both. Committed entries are also immutable: all replicas agree on the term of a committed index.

use super::Violation;
use crate::world::Probe;
use base::{GroupId, Index, OrdMap, ReplicaId, Term};

/// The leaders and commits observed in all groups.
#[derive(Debug, Default)]
pub struct Elections {
    leaders: OrdMap<(GroupId, Term), ReplicaId>,
    /// The highest commit index of each group, and a term in which it was observed.
    committed: OrdMap<GroupId, (Index, Term)>,
    /// The terms of committed entries.
    terms: OrdMap<(GroupId, Index), Term>,
}

impl Elections {
    /// The number of terms in which each group has had a leader.
    pub fn leader_changes(&self) -> OrdMap<GroupId, usize> {
        let mut counts = OrdMap::new();
        self.leaders.keys().for_each(|(group, _)| *counts.entry(*group).or_default() += 1);
        counts
    }

    /// Checks one replica after a step.
    pub fn observe(&mut self, probe: &Probe) -> Option<Violation> {
        let Probe { group, replica, term, last, committed, .. } = *probe;
        let furthest = self.committed.entry(group).or_default();
        if committed > furthest.0 {
            *furthest = (committed, term);
        }
        if let Some(its) = probe.committed_term
            && let known = *self.terms.entry((group, committed)).or_insert(its)
            && known != its
        {
            let text = format!(
                "{replica} of {group} has committed {committed:?} of term {its:?}, others that of {known:?}"
            );
            return Some(Violation::new("elections", text));
        }
        if !probe.leads {
            return None;
        }
        match self.leaders.insert((group, term), replica) {
            Some(other) if other != replica => {
                let text = format!("{group} has two leaders in term {}: {other} and {replica}", term.0);
                Some(Violation::new("elections", text))
            }
            None if furthest.1 < term && last < furthest.0 => {
                let text = format!(
                    "{replica} leads {group} in term {} with a log up to {}, but {} was committed in term {}",
                    term.0, last.0, furthest.0.0, furthest.1.0
                );
                Some(Violation::new("elections", text))
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Elections;
    use crate::world::Probe;
    use base::{GroupId, Index, ReplicaId, Term};

    fn leader(node: u32, term: u64, last: u64, committed: u64) -> Probe {
        Probe {
            group: GroupId(1),
            replica: ReplicaId::new(node, 1),
            term: Term(term),
            leads: true,
            last: Index(last),
            committed: Index(committed),
            committed_term: Some(Term(1)),
            applied: Index(committed),
            split: Default::default(),
        }
    }

    #[test]
    fn two_leaders_in_one_term_are_detected() {
        let mut elections = Elections::default();
        assert_eq!(elections.observe(&leader(1, 1, 1, 1)), None);
        assert_eq!(elections.observe(&leader(2, 2, 2, 2)), None);
        assert_eq!(elections.observe(&leader(1, 1, 1, 1)), None);
        assert!(elections.observe(&leader(3, 2, 5, 2)).is_some());
    }

    #[test]
    fn conflicting_committed_entries_are_detected() {
        let mut elections = Elections::default();
        assert_eq!(elections.observe(&leader(1, 1, 7, 7)), None);
        let other = Probe { committed_term: Some(Term(2)), ..leader(2, 2, 7, 7) };
        assert!(elections.observe(&other).is_some());
    }

    #[test]
    fn leader_missing_a_committed_entry_is_detected() {
        let mut elections = Elections::default();
        assert_eq!(elections.observe(&leader(1, 1, 7, 7)), None);
        assert!(elections.observe(&leader(2, 2, 6, 3)).is_some());
    }
}
