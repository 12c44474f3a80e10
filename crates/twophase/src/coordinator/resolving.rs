//! The second phase: sends an outcome to the participants until all confirm it or the retries run out.

use super::{Coordinator, Effect, Timer};
use crate::ids::{Participants, TxId};
use crate::message::RequestBody;
use crate::operation::Decision;
use base::{GroupId, OrdSet, Outbox, Time};

/// An outcome being delivered.
#[derive(Debug)]
pub(super) struct Resolving {
    participants: Participants,
    missing: OrdSet<GroupId>,
    decision: Decision,
    /// True if the coordinator has all results, so the shards needn't keep theirs.
    has_results: bool,
    tries: u32,
}

impl Coordinator {
    /// Sends the outcome to all participants except `informed`.
    pub(super) fn resolve(
        &mut self,
        now: Time,
        id: TxId,
        participants: Participants,
        decision: Decision,
        informed: &[GroupId],
        out: &mut Outbox<Effect>,
    ) {
        let missing = participants.iter().filter(|group| !informed.contains(group)).collect();
        let has_results = decision == Decision::Commit;
        self.resolving.insert(id, Resolving { participants, missing, decision, has_results, tries: 0 });
        self.tick_resolving(now, id, out);
    }

    pub(super) fn handle_resolved(&mut self, from: GroupId, id: TxId) {
        if let Some(resolving) = self.resolving.get_mut(&id) {
            resolving.missing.remove(&from);
            if resolving.missing.is_empty() {
                self.resolving.remove(&id);
            }
        }
    }

    pub(super) fn tick_resolving(&mut self, now: Time, id: TxId, out: &mut Outbox<Effect>) {
        let Some(resolving) = self.resolving.get_mut(&id) else { return };
        if resolving.missing.is_empty() || resolving.tries >= self.config.resolve_tries {
            self.resolving.remove(&id);
            return;
        }
        resolving.tries += 1;
        let Resolving { participants, missing, decision, has_results, .. } = &*resolving;
        let (participants, decision, has_results) = (participants.clone(), *decision, *has_results);
        for to in missing.clone() {
            let participants = participants.clone();
            self.send(to, RequestBody::Resolve { id, participants, decision, has_results }, out);
        }
        self.timers.insert((now + self.config.resend_every, Timer::Resolving(id)));
    }
}
