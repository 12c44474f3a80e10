//! The leader's side of uploads. To the leader, the pieces of a large write are ordinary writes. An operation
//! or a Prepare that refers to an upload is checked as if it contained the upload's content. The leader's
//! state has that content, because the gateway sends the reference only after all pieces were applied.

use super::Replica;
use super::admission::{Admission, computed_bytes};
use crate::memory::capacity::check_capacity;
use crate::shared::Context;
use shard::errors::RequestError;
use shard::op::upload::UploadId;
use shard::op::{Op, decode_op};
use shard::state_machine::uploads::UPLOAD_LOST;
use shard::{StateMachine, lock_set};
use twophase::{Locks, Operation, Prepare};

impl Admission<'_> {
    /// Admission control for an uploaded operation. The upload's first piece has reserved the memory for the
    /// arguments.
    pub(super) fn admit_uploaded(&mut self, cx: &mut Context, id: UploadId) -> Result<(), RequestError> {
        let Some(content) = self.machine.uploads().content(id).cloned() else { return Ok(()) };
        let Ok(op) = decode_op(&mut &content[..]) else { return Ok(()) };
        if self.clock.lacks_time_for(self.raft, self.machine, cx.env, &op) {
            return Err(RequestError::UnknownTime);
        }
        self.check_flushes(cx, &op)?;
        super::admission::growing_databases(&op)
            .into_iter()
            .try_for_each(|it| cx.shared.memory.check_budget(self.group, it))?;
        let gap_bytes = self.unmetered_gap_bytes(cx, &op);
        self.reserve_upload(cx, &op, gap_bytes)
    }

    /// If a Prepare refers to an upload, adds the uploaded part's locks, which the participant needs for
    /// admission. If the upload is lost or isn't admitted, turns the Prepare into a rejection.
    pub(super) fn add_uploaded_locks(&mut self, cx: &mut Context, prepare: &mut Prepare) {
        let Some(id) = UploadId::of_part(&prepare.operations) else { return };
        let Some(part) = self.machine.uploads().part(id) else {
            prepare.operations = lock_set::rejection(UPLOAD_LOST);
            return;
        };
        let decoded = cx.shared.needs_admission(cx.env).then(|| lock_set::decode(&part.operations)).flatten();
        let error = decoded.map(|(_, transaction)| Op::Transaction(transaction)).and_then(|op| {
            let lacks_time = self.clock.lacks_time_for(self.raft, self.machine, cx.env, &op);
            lacks_time.then_some(RequestError::UnknownTime).or_else(|| self.reserve_upload(cx, &op, 0).err())
        });
        match error {
            Some(error) => prepare.operations = lock_set::rejection(&error.to_resp()),
            None => prepare.locks = part.locks,
        }
    }

    /// Reserves the memory of an uploaded operation that the admission of its first piece couldn't see.
    fn reserve_upload(&mut self, cx: &mut Context, op: &Op<'_>, gap_bytes: u64) -> Result<(), RequestError> {
        let resent = self.check_deltas(cx, op)?;
        let grows = super::growth_of(op).is_some();
        let bytes = if grows { computed_bytes(self.machine, op) } else { self.check_exempt(cx, op)? };
        if grows && gap_bytes + bytes > 0 {
            check_capacity(self.raft, cx, op, gap_bytes + bytes)?;
        }
        self.proposals.reserve(cx, bytes, resent);
        Ok(())
    }
}

impl Replica {
    /// Proposes an entry if that would drop an abandoned upload. An idle shard would keep the upload forever.
    pub(crate) fn drop_abandoned_uploads(&mut self, cx: &mut Context) {
        if self.machine.uploads().has_abandoned(self.clock.time(cx.env))
            && self.may_evict(cx.env)
            && !cx.env.disk().is_full()
        {
            self.propose_tick(cx);
        }
    }
}

/// Removes the locks that `add_uploaded_locks` has added, before the operation is logged.
pub(super) fn without_uploaded_locks(machine: &StateMachine, mut operation: Operation) -> Operation {
    if let Operation::Prepare(prepare) = &mut operation
        && let Some(id) = UploadId::of_part(&prepare.operations)
    {
        let uploaded = machine.uploads().part(id).map(|part| part.locks).unwrap_or_default();
        // `lock_expiring_keys` changes only modes, so the positions are equal.
        let stronger = prepare.locks.iter().zip(uploaded.iter()).filter(|(own, its)| own.mode != its.mode);
        prepare.locks = Locks::new(stronger.map(|(own, _)| own.clone()));
    }
    operation
}
