//! The keys whose locks this node's pipelines have had to wait for. A two-phase commit holds a lock for two
//! round trips, in which no other gateway's can use it; an operation on one shard holds none. So a pipeline
//! sends its commands on such keys by themselves. Only speed depends on this.

use super::CommitOwner;
use super::batch::BatchedTxn;
use super::pipeline::{Pipeline, decode_part};
use crate::coordinator::Coordinator;
use base::{Duration, Time};
use env::api::ClientId;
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

/// For each key, when it stops counting, and its last client.
#[derive(Debug, Default)]
pub(super) struct ContendedKeys(BTreeMap<Vec<u8>, (Time, Option<ClientId>)>);

impl ContendedKeys {
    pub(super) fn expire(&mut self, now: Time) {
        self.0.retain(|_, (until, _)| now < *until);
    }

    /// For each part of a pipeline on several shards, whether it has such a key; `None` if none has.
    pub(super) fn find_in(&mut self, now: Time, pipeline: &Pipeline) -> Option<Vec<bool>> {
        if self.0.is_empty() || pipeline.only_shard().is_some() || pipeline.is_read_only() {
            return None;
        }
        let client = client_of(pipeline);
        let mut is_contended = |key: &[u8]| {
            let Some((until, last)) = self.0.get_mut(key) else { return false };
            if std::mem::replace(last, client) != client {
                *until = now + CONTENDED_FOR;
            }
            true
        };
        let parts =
            Vec::from_iter(pipeline.invocations().map(|(part, _)| names_of(&part).any(&mut is_contended)));
        parts.contains(&true).then_some(parts)
    }
}

impl Coordinator {
    /// If a reply says that a batch has met a lock, remembers the keys of its pipelines on that shard.
    pub(super) fn record_contention(&mut self, now: Time, reply: &Reply) {
        let (ReplyBody::Status { id, status: TxnStatus::Waiting, .. }
        | ReplyBody::Rejected { id, rejection: Rejection::Older(_) }) = reply.body
        else {
            return;
        };
        let commit = self.commits.coordinator.ticket_of(id).and_then(|it| self.commits.pending.get(&it));
        let Some(CommitOwner::Batch { members, .. }) = commit.map(|commit| &commit.owner) else { return };
        let keys = &mut self.commits.contended.0;
        for pipeline in members.iter().filter_map(BatchedTxn::pipeline) {
            // A key that is really contended soon returns.
            if keys.len() >= KEYS_MAX {
                keys.clear();
            }
            let parts = pipeline.commands.parts().filter(|(group, _)| *group == reply.from);
            let names = parts.flat_map(|(_, part)| names_of(&decode_part(part)));
            keys.extend(
                names.take(KEYS_MAX).map(|key| (key.to_vec(), (now + CONTENDED_FOR, client_of(pipeline)))),
            );
        }
    }
}

fn client_of(pipeline: &Pipeline) -> Option<ClientId> {
    pipeline.first_ticket().map(|ticket| ticket.client())
}

fn names_of<'a>(part: &Invocation<'a>) -> impl Iterator<Item = &'a [u8]> + use<'a> {
    part.spec.keys(&part.args).into_iter().map(|key| &key[key.len().saturating_sub(KEY_BYTES_MAX)..])
}
