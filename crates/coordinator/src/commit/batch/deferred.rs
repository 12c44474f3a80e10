//! Defers the members of a batch that need keys which a long script has locked. The deferred members retry
//! together, because one by one they would each take a round after the script ends. The batch's other members
//! go on without them.

use super::BatchedTxn;
use super::schedule::{Class, Contention, Quorums};
use crate::commit::CommitOwner;
use crate::coordinator::Coordinator;
use crate::event::{Committed, Event};
use base::{Duration, OrdMap, OrdSet, Time};
use env::Env;
use shard::errors::RequestError;
use shard::lock_set::visit_locks;
use shard::op::Op;
use twophase::coordinator::Input;
use twophase::{Locks, Rejection, Reply, ReplyBody};

const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// The transactions that wait for a long script.
#[derive(Debug, Default)]
pub(in crate::commit) struct Deferred {
    /// The batches that are being aborted, by commit id, with the locks that were refused.
    refused: OrdMap<u64, (Class, Vec<Locks>)>,
    members: Vec<(Quorums, BatchedTxn)>,
    retry_at: Time,
}

impl Coordinator {
    /// Aborts a batch of transactions or scripts if `reply` says that the batch has met a long script's
    /// locks.
    pub(in crate::commit) fn cancel_if_frozen(&mut self, env: &Env, reply: &Reply) {
        let ReplyBody::Rejected { id, rejection: Rejection::Frozen(locks) } = &reply.body else { return };
        let Some(ticket) = self.commits.coordinator.ticket_of(*id) else { return };
        let owner = self.commits.pending.get(&ticket).map(|commit| &commit.owner);
        if let Some(class) = self.commits.batches.class_in_flight(ticket) {
            let refused = self.commits.deferred.refused.entry(ticket);
            refused.or_insert((class.clone(), Vec::new())).1.push(locks.clone());
        } else if !matches!(owner, Some(CommitOwner::Occ(txn, _) | CommitOwner::KeyLocks(txn)) if self.occ.is_batch(*txn))
        {
            return;
        }
        self.step_coordinator(env, Input::Cancel { ticket });
    }

    /// Drains `members` if batch `id` was aborted because some members need a long script's keys. The members
    /// that need the keys wait for the script, and the others join a new batch.
    pub(super) fn defer_frozen(
        &mut self,
        now: Time,
        id: u64,
        is_aborted: bool,
        members: &mut Vec<BatchedTxn>,
    ) {
        let Some((class, locks)) = self.commits.deferred.refused.remove(&id).filter(|_| is_aborted) else {
            return;
        };
        let frozen =
            OrdSet::from_iter(locks.iter().flat_map(Locks::iter).map(|it| (it.database, it.key.as_deref())));
        let must_wait = |member: &mut BatchedTxn| {
            member.commands().decode(|_| true).any(|it| {
                !visit_locks(&Op::Command(it), &mut |database, key, _| !frozen.contains(&(database, key)))
            })
        };
        let waiting = Vec::from_iter(members.extract_if(.., must_wait));
        if !waiting.is_empty() {
            base::mark!("transactions_wait_for_long_script");
            self.commits.deferred.members.extend(waiting.into_iter().map(|it| (class.quorums.clone(), it)));
            members.drain(..).for_each(|member| self.commits.batches.add(now, class.clone(), member));
        }
    }

    /// Batches the waiting transactions again, or times them out.
    pub(super) fn retry_deferred(&mut self, env: &Env) {
        let (deferred, now) = (&mut self.commits.deferred, env.now());
        if now < deferred.retry_at {
            return;
        }
        deferred.retry_at = now + RETRY_INTERVAL;
        for (quorums, member) in deferred.members.drain(..) {
            if now.since(member.since) >= env.config().request_timeout {
                self.events.push_back(Event::Committed(Committed::batch(
                    vec![member],
                    Err(RequestError::ShardsBusy),
                )));
            } else {
                self.commits.batches.add(now, Class { quorums, contention: Contention::LongScript }, member);
            }
        }
    }
}
