//! Within one incarnation, a replica's term, commit index and applied index never decrease, and applied <=
//! committed <= last (Raft, section 5.1 and figure 2). A restart may lose state that wasn't durable, and so
//! was never sent to a peer. `super::elections` detects the loss of anything else.

use super::Violation;
use crate::world::Probe;
use base::{GroupId, OrdMap, ReplicaId};

/// The latest observation of each replica.
#[derive(Debug, Default)]
pub struct Logs {
    seen: OrdMap<(GroupId, ReplicaId), Observation>,
}

#[derive(Debug)]
struct Observation {
    /// The process incarnation in which the replica was observed.
    incarnation: u64,
    probe: Probe,
}

impl Logs {
    /// Checks one replica after a step. `incarnation` uniquely identifies its process.
    pub fn observe(&mut self, incarnation: u64, probe: &Probe) -> Option<Violation> {
        let before =
            self.seen.insert((probe.group, probe.replica), Observation { incarnation, probe: *probe });
        let broken = if probe.applied > probe.committed {
            Some("has applied what isn't committed")
        } else if probe.committed > probe.last {
            Some("has committed what isn't in its log")
        } else if let Some(Observation { incarnation: earlier, probe: before }) = &before {
            if *earlier != incarnation {
                None
            } else if probe.term < before.term {
                Some("went back to an earlier term")
            } else if probe.committed < before.committed {
                Some("forgot a commit")
            } else if probe.applied < before.applied {
                Some("applied backwards")
            } else {
                None
            }
        } else {
            None
        };
        let before = before.map(|seen| seen.probe);
        broken.map(|what| {
            let Probe { group, replica, .. } = probe;
            Violation::new("logs", format!("{replica} of {group} {what}: {probe:?} after {before:?}"))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::Logs;
    use crate::world::Probe;
    use base::{GroupId, Index, ReplicaId, Term};

    fn probe(term: u64, last: u64, committed: u64, applied: u64) -> Probe {
        Probe {
            group: GroupId(1),
            replica: ReplicaId::new(1, 1),
            term: Term(term),
            leads: false,
            last: Index(last),
            committed: Index(committed),
            committed_term: None,
            applied: Index(applied),
            split: Default::default(),
        }
    }

    #[test]
    fn restart_may_forget_unsynced_state() {
        let mut logs = Logs::default();
        assert_eq!(logs.observe(1, &probe(3, 9, 8, 8)), None);
        assert_eq!(logs.observe(2, &probe(2, 9, 0, 0)), None);
        assert!(logs.observe(2, &probe(1, 9, 0, 0)).is_some());
    }

    #[test]
    fn regressions_and_misordered_indexes_are_detected() {
        for broken in
            [probe(2, 9, 8, 8), probe(3, 9, 7, 7), probe(3, 9, 8, 7), probe(3, 9, 8, 9), probe(3, 7, 8, 8)]
        {
            let mut logs = Logs::default();
            assert_eq!(logs.observe(1, &probe(3, 9, 8, 8)), None);
            assert!(logs.observe(1, &broken).is_some(), "{broken:?}");
        }
    }
}
