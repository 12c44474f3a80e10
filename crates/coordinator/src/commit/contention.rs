//! Tracks contended keys: the keys whose locks this node's batches have had to wait for. A two-phase commit
//! holds a key's lock for two round trips, whereas an operation on one shard holds no lock. So a pipeline
//! sends its commands on contended keys separately, and all transactions on contended keys share one batch at
//! a time. This module affects only speed, not correctness.

use super::CommitOwner;
use super::batch::{BatchedTxn, Commands};
use crate::coordinator::Coordinator;
use base::{Duration, OrdMap, Time};
use env::Env;
use env::api::ClientId;
use multiraft::MultiRaft;
use shard::op::Invocation;
use twophase::{Rejection, Reply, ReplyBody, TxnStatus};

/// A key counts as contended for this long after a batch has waited for its lock, or after its client
/// changed.
const CONTENDED_FOR: Duration = Duration::from_secs(10);

/// At most this many keys are remembered, each by its last `KEY_BYTES_MAX` bytes.
const KEYS_MAX: usize = 256;
const KEY_BYTES_MAX: usize = 128;

/// Under contention, a transaction takes about this many rounds. So dividing a pipeline pays only if that
/// yields fewer separate commits than this.
pub(crate) const CONTENDED_ROUNDS: usize = 8;

/// A batch that merely queues for locks should get them within this time plus `LOCK_WAIT_ROUND_TRIPS`.
const LOCK_WAIT: Duration = Duration::from_secs(1);
const LOCK_WAIT_ROUND_TRIPS: u32 = 40;

/// How long a batch may take under contention before it is split. Splitting is costly, because each member
/// would queue for as long again.
pub(crate) fn lock_wait_max(env: &Env, raft: &MultiRaft) -> Duration {
    let farthest = env.round_trips().max().filter(|_| raft.leaders().leaderless_shards().next().is_none());
    LOCK_WAIT + (farthest.unwrap_or_default() * LOCK_WAIT_ROUND_TRIPS).min(env.config().request_timeout / 3)
}

/// The contended keys, each with the time at which it stops counting as contended, and its last client.
#[derive(Debug, Default)]
pub(super) struct ContendedKeys(OrdMap<Vec<u8>, (Time, Option<ClientId>)>);

impl ContendedKeys {
    pub(super) fn expire(&mut self, now: Time) {
        self.0.retain(|_, (until, _)| now < *until);
    }

    /// For each of a client's commands, whether the command has a contended key. `None` if no command has
    /// one.
    pub(super) fn find_in(
        &mut self,
        now: Time,
        client: Option<ClientId>,
        commands: &Commands,
    ) -> Option<Vec<bool>> {
        if self.0.is_empty() {
            return None;
        }
        let mut is_contended = |key: &[u8]| {
            let Some((until, last)) = self.0.get_mut(key) else { return false };
            if std::mem::replace(last, client) != client {
                *until = now + CONTENDED_FOR;
            }
            true
        };
        let parts =
            Vec::from_iter(commands.decode(|_| true).map(|part| names_of(&part).any(&mut is_contended)));
        parts.contains(&true).then_some(parts)
    }
}

impl Coordinator {
    /// If `reply` says that a batch has met a lock, marks the batch's keys on the replying shard as
    /// contended.
    pub(super) fn record_contention(&mut self, now: Time, reply: &Reply) {
        let (ReplyBody::Status { id, status: TxnStatus::Waiting, .. }
        | ReplyBody::Rejected { id, rejection: Rejection::Older(_) }) = reply.body
        else {
            return;
        };
        let Some(ticket) = self.commits.coordinator.ticket_of(id) else { return };
        let members = match self.commits.pending.get(&ticket).map(|commit| &commit.owner) {
            Some(CommitOwner::Batch { members, .. }) => members,
            Some(&CommitOwner::Occ(txn, _)) => return self.record_queued_commit(now, txn, ticket),
            _ => return,
        };
        for member in members {
            let entry = (now + CONTENDED_FOR, self.client_of_owner(member.owner()));
            let keys = &mut self.commits.contended.0;
            // Forgetting all keys is harmless: a key that is really contended is soon recorded again.
            if keys.len() >= KEYS_MAX {
                keys.clear();
            }
            let names = member
                .commands()
                .decode(|target| target.shard() == Some(reply.from))
                .flat_map(|it| names_of(&it));
            keys.extend(names.take(KEYS_MAX).map(|key| (key.to_vec(), entry)));
        }
    }
}

/// Divides the members of a batch into the members that share a key with another member, and the rest.
pub(super) fn by_common_keys(members: Vec<BatchedTxn>) -> (Vec<BatchedTxn>, Vec<BatchedTxn>) {
    let (mut first_users, mut shares) = (OrdMap::new(), vec![false; members.len()]);
    for (nth, member) in members.iter().enumerate() {
        for key in member.commands().decode(|_| true).flat_map(|it| names_of(&it)) {
            let first = *first_users.entry(key).or_insert(nth);
            if first != nth {
                (shares[first], shares[nth]) = (true, true);
            }
        }
    }
    let mut shares = shares.into_iter();
    members.into_iter().partition(|_| shares.next() == Some(true))
}

fn names_of<'a>(part: &Invocation<'a>) -> impl Iterator<Item = &'a [u8]> + use<'a> {
    part.spec.keys(&part.args).into_iter().map(|key| &key[key.len().saturating_sub(KEY_BYTES_MAX)..])
}
