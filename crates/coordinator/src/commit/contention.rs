//! The keys whose locks this node's batches have had to wait for. A two-phase commit holds a lock for two
//! round trips, in which no other can use it; an operation on one shard holds none. So a pipeline sends its
//! commands on such keys by themselves, and all transactions on them share one batch at a time. Only speed
//! depends on this.

use super::CommitOwner;
use super::batch::{BatchedTxn, Commands};
use crate::coordinator::Coordinator;
use base::{Duration, Time};
use env::Env;
use env::api::ClientId;
use multiraft::MultiRaft;
use shard::op::Invocation;
use std::collections::BTreeMap;
use twophase::{Rejection, Reply, ReplyBody, TxnStatus};

/// A key counts as contended for this long after a wait, or after it has passed from one client to another.
const CONTENDED_FOR: Duration = Duration::from_secs(10);

/// Bounds on what is remembered. Keys are told apart by their last bytes.
const KEYS_MAX: usize = 256;
const KEY_BYTES_MAX: usize = 128;

/// Under contention, a transaction takes about this many rounds. A pipeline of fewer pieces is faster if it
/// is divided.
pub(crate) const CONTENDED_ROUNDS: usize = 8;

/// A batch that is merely queueing for locks gets its turn within this time, plus these round trips.
const LOCK_WAIT: Duration = Duration::from_secs(1);
const LOCK_WAIT_ROUND_TRIPS: u32 = 40;

/// How long a batch may take under contention before it is split. Its members would each queue as long again.
pub(crate) fn lock_wait_max(env: &Env, raft: &MultiRaft) -> Duration {
    let farthest = env.round_trips().max().filter(|_| raft.leaderless_shards().next().is_none());
    LOCK_WAIT + (farthest.unwrap_or_default() * LOCK_WAIT_ROUND_TRIPS).min(env.config().request_timeout / 3)
}

/// For each key, when it stops counting, and its last client.
#[derive(Debug, Default)]
pub(super) struct ContendedKeys(BTreeMap<Vec<u8>, (Time, Option<ClientId>)>);

impl ContendedKeys {
    pub(super) fn expire(&mut self, now: Time) {
        self.0.retain(|_, (until, _)| now < *until);
    }

    /// For each of a client's commands, whether it has such a key; `None` if none has.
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
    /// If a reply says that a batch has met a lock, remembers its keys on that shard.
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
            // A key that is really contended soon returns.
            if keys.len() >= KEYS_MAX {
                keys.clear();
            }
            let names = member.commands().decode(|group| group == reply.from).flat_map(|it| names_of(&it));
            keys.extend(names.take(KEYS_MAX).map(|key| (key.to_vec(), entry)));
        }
    }
}

/// Divides the members of a batch into those that have a key in common with another, and the rest.
pub(super) fn by_common_keys(members: Vec<BatchedTxn>) -> (Vec<BatchedTxn>, Vec<BatchedTxn>) {
    let (mut first_users, mut shares) = (BTreeMap::new(), vec![false; members.len()]);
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
