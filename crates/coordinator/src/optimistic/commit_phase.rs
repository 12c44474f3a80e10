//! The validation and write phase of an optimistic transaction: one commit checks the versions that were
//! read, and applies the write set.

use super::txn::{OccTxn, Origin, Remainder, Stage, TxnKind, release};
use crate::commit::CommitOwner;
use crate::commit::flush_marks::add_flush_marks;
use crate::coordinator::Coordinator;
use base::{GroupId, OrdMap, OrdSet};
use bytes::Bytes;
use env::Io;
use env::request::Waiter;
use env::wire::run::encode_results;
use multiraft::MultiRaft;
use shard::errors::RequestError;
use shard::lock_set::CommitCondition;
use shard::op::{Op, Transaction};
use shard::scripting::step::StepResult;
use shard::workspace::{SubTransaction, write_set_too_large};

impl Coordinator {
    /// Commits the writes of the steps that have `results`, or validates that their reads were consistent.
    pub(super) fn commit_occ(
        &mut self,
        io: &mut Io,
        raft: &mut MultiRaft,
        id: u64,
        results: Vec<StepResult>,
        remainder: Remainder,
    ) {
        // The transaction keeps its workspace's keys and writes until the commit has ended.
        let copied = self.occ.txns.get(&id).map_or(0, |txn| txn.attempt.copies.bytes());
        if !self.reserve_memory(io.env, raft, id, copied, 0) {
            return;
        }
        let Some(txn) = self.occ.txns.get_mut(&id) else { return };
        let Some(workspace) = &mut txn.attempt.workspace else { return };
        self.scripts.abandon(id, false);
        if matches!(remainder, Remainder::Failed(_)) {
            workspace.truncate_writes(0);
        }
        // A single query to a single shard is already atomic.
        let is_valid = txn.attempt.queries <= 1
            && workspace.key_count() == txn.attempt.queried_keys
            && !workspace.has_counted_in_place()
            && txn.expiring_hashes.is_empty()
            && !txn.conditions.is_tracking;
        let is_valid = is_valid || base::bug!(io.env.config().bugs.peeks_skip_validation);
        let has_writes = workspace.write_count() > 0 || workspace.has_deferred_commands();
        let receipt = txn.conditions.receipt.filter(|_| results.len() == txn.steps.len());
        let needs_validation = has_writes || !is_valid || receipt.is_some() || txn.attempt.has_read_pending;
        let condition = if workspace.has_deferred_commands() {
            CommitCondition::NoErrors
        } else {
            CommitCondition::Always
        };
        let mut parts =
            if needs_validation { workspace.sub_transactions() } else { workspace.checkpoint_part() };
        for (database, key, version) in txn.conditions.watched.iter().filter(|_| needs_validation) {
            let part = parts.entry(raft.view().group_of(*database, key)).or_default();
            part.watched.push((*database, key.clone(), *version));
        }
        if let Some((group, id)) = receipt {
            parts.entry(group).or_default().receipts.push((id, Bytes::new()));
        }
        // A shard would have to copy each value that the workspace still shares, before it could change it.
        release(workspace, raft);
        if parts.is_empty() {
            return self.finish_occ(io, raft, id, results, remainder);
        }
        plant_bugs(&io.env.config().bugs, &mut parts);
        let bytes_max = io.env.config().write_bytes_max;
        if let Some(bytes) = parts.values().map(SubTransaction::write_bytes).find(|bytes| *bytes > bytes_max)
        {
            return self.fail_occ(io, raft, id, RequestError::Other(write_set_too_large(bytes, bytes_max)));
        }
        let is_ahead = txn.attempt.time > io.env.agreed_wall().plus(env::clock::GROSS_SKEW_MS)
            && raft.view().local_group_of(txn.database()).is_none();
        if (is_ahead || !txn.attempt.knows_time) && parts.values().any(SubTransaction::sets_expiry) {
            return self.fail_occ(io, raft, id, RequestError::UnknownTime);
        }
        add_receipts(txn, &results, &remainder, &mut parts);
        txn.attempt.is_large = parts.values().any(|part| logged_bytes(part) > io.env.unsplit_bytes_max());
        if txn.attempt.has_read_pending && (txn.attempt.is_large || parts.len() > 1) {
            return self.handle_occ_conflict(io, raft, id);
        }
        if let TxnKind::Batch(key) = txn.kind {
            self.occ.batch_queues.record_commit(io.env, key, id, txn.steps.len());
        }
        txn.round += 1;
        txn.stage = Stage::Committing(results, remainder);
        self.submit_occ_parts(io, raft, id, (condition, has_writes), &parts);
    }

    /// Commits a transaction's parts by the cheapest protocol that is correct for them.
    fn submit_occ_parts(
        &mut self,
        io: &mut Io,
        raft: &mut MultiRaft,
        id: u64,
        (condition, has_writes): (CommitCondition, bool),
        parts: &OrdMap<GroupId, SubTransaction>,
    ) {
        let Some(txn) = self.occ.txns.get(&id) else { return };
        let (since, owner) = (io.env.final_step_start(txn.since), CommitOwner::Occ(id, txn.round));
        let epoch = txn.epoch();
        let mut parts =
            parts.iter().map(|(group, part)| (*group, Transaction { epoch, ..part.transaction() })).collect();
        let Some(workspace) = &txn.attempt.workspace else { return };
        shard::op::expect_ranges(&mut parts, workspace.slots());
        add_flush_marks(io.env, raft, &mut parts);
        // A transaction that has read pending state goes through the log even without writes: no reply may
        // leave before the values that were read have committed.
        if txn.attempt.has_read_pending
            && let Some((group, part)) = parts.pop_first()
        {
            let waiter = Waiter::Commit { id: self.begin_commit(io.env, owner, 1), client: None, since };
            return raft.write_after_pending(io, group, waiter, &Op::Transaction(part));
        }
        if let Some(lock_id) = txn.lock_id {
            return self.commit_under_locks(io, raft, owner, since, (lock_id, condition), parts);
        }
        if condition == CommitCondition::NoErrors {
            return self.commit_two_phase(io, raft, owner, since, condition, parts);
        }
        // The workspace lacks the keys that are only watched.
        let watched = OrdSet::from_iter(txn.conditions.watched.iter().map(|(id, key, _)| (*id, &key[..])));
        let is_read =
            |database, key: &[u8]| workspace.has_key(database, key) || watched.contains(&(database, key));
        match (has_writes && parts.len() > 1)
            .then(|| raft.validate_for_one_phase(io, &parts, &is_read))
            .flatten()
        {
            Some(parts) => _ = self.commit_in_one_phase(io, raft, owner, since, &parts),
            None => self.commit_parts(io, raft, owner, since, parts),
        }
    }

    /// Handles the commit's result. `Ok(true)` means that validation passed and the transaction committed.
    pub(crate) fn handle_occ_commit(
        &mut self,
        io: &mut Io,
        raft: &mut MultiRaft,
        id: u64,
        round: u32,
        done: Result<bool, RequestError>,
    ) {
        let Some(txn) = self.occ.txns.get_mut(&id).filter(|txn| txn.round == round) else { return };
        match (done, std::mem::replace(&mut txn.stage, Stage::Waiting)) {
            (Ok(true), Stage::Committing(results, remainder)) => {
                log_checkpoint_late(io, raft, txn);
                self.finish_occ(io, raft, id, results, remainder)
            }
            // A prepare reports a changed listing or a settled request as contention.
            (Ok(_) | Err(RequestError::Contention), _) => self.handle_occ_conflict(io, raft, id),
            // A script that has run into a limit would only do so again.
            (Err(_), Stage::Committing(_, Remainder::Failed(error))) => self.fail_occ(io, raft, id, error),
            (Err(error), _) if error.is_retryable() => self.retry_occ_after(io, raft, id, &error),
            (Err(error), _) => self.fail_occ(io, raft, id, error),
        }
    }
}

/// The approximate size of a part in its shard's log.
fn logged_bytes(part: &SubTransaction) -> usize {
    let versions = part.watched.iter().map(|(_, key, version)| key.len() + size_of_val(version));
    let receipts = part.receipts.iter().map(|(id, results)| size_of_val(id) + results.len());
    part.write_bytes() + versions.chain(receipts).sum::<usize>()
}

/// Adds a receipt for each forwarded run that has written. A run without writes can safely execute again.
fn add_receipts(
    txn: &OccTxn,
    mut results: &[StepResult],
    remainder: &Remainder,
    parts: &mut OrdMap<GroupId, SubTransaction>,
) {
    for member in &txn.members {
        let own;
        (own, results) = results.split_at(member.count.min(results.len()));
        if let Origin::Gateway(home, id) = member.origin
            && own.iter().any(|result| result.has_written)
        {
            let is_next_alone = own.len() < member.count && *remainder == Remainder::Alone;
            parts.entry(home).or_default().receipts.push((id, encode_results(own, is_next_alone)));
        }
    }
}

fn plant_bugs(bugs: &shard::bugs::Bugs, parts: &mut OrdMap<GroupId, SubTransaction>) {
    if base::bug!(bugs.runs_ignore_versions) {
        parts.values_mut().for_each(|part| part.watched.clear());
    }
    if base::bug!(bugs.commits_ignore_field_expiry) {
        parts.values_mut().for_each(|part| part.deadline = None);
    }
    if base::bug!(bugs.listings_skip_validation) {
        parts.values_mut().for_each(|part| part.listings.clear());
    }
    if base::bug!(bugs.cursor_in_own_entry) {
        parts.values_mut().for_each(|part| part.checkpoint = None);
    }
}

fn log_checkpoint_late(io: &mut Io, raft: &mut MultiRaft, txn: &OccTxn) {
    let workspace =
        txn.attempt.workspace.as_ref().filter(|_| base::bug!(io.env.config().bugs.cursor_in_own_entry));
    for (group, part) in workspace.into_iter().flat_map(|workspace| workspace.checkpoint_part()) {
        raft.write(io, group, Waiter::Jobs, &Op::Transaction(part.transaction()));
    }
}
