//! Chooses where a cross-shard read runs. Each way falls back to the next:
//!
//! 1. At this node's followers, under one grant and without locks.
//! 2. Coordinated by a *delegate*, a node near the leaders, if this node is far from them. The read's locks
//!    last for the coordinator's round trip, and writes wait for the locks.
//! 3. Coordinated by this node.

use super::{CommitKind, CommitOwner, CommitResult, collect_replies};
use crate::coordinator::Coordinator;
use base::{GroupId, NodeId, OrdMap, OrdSet, Time};
use bytes::Bytes;
use env::request::Waiter;
use env::trace::TraceKey;
use env::trace::record::Kind;
use env::wire::REPLY_BYTES_MAX;
use env::wire::reads::{Delegation, ReadMessage, RequestId};
use env::{Env, Io};
use multiraft::{CutResult, MultiRaft};
use shard::lock_set;
use twophase::Part;
use twophase::coordinator::Input;

/// A read that runs at local followers or at a delegate. If that fails, this node coordinates the read.
#[derive(Debug)]
pub(super) struct Read {
    parts: OrdMap<GroupId, Part>,
    is_costly: bool,
    deadline: Time,
    delegate: Option<Delegate>,
}

#[derive(Clone, Copy, Debug)]
struct Delegate {
    node: NodeId,
    /// A shard that the delegate leads, for the trace.
    group: GroupId,
    since: Time,
}

impl Coordinator {
    pub(super) fn begin_read(
        &mut self,
        env: &mut Env,
        raft: &mut MultiRaft,
        id: u64,
        parts: OrdMap<GroupId, Part>,
        deadline: Time,
    ) {
        let Some(owner) = self.commits.pending.get(&id).map(|commit| &commit.owner) else { return };
        let is_costly = matches!(
            owner,
            CommitOwner::Scatter { is_costly: true, .. } | CommitOwner::Peer { is_costly: true, .. }
        );
        let (read, waiter) = (
            Read { parts, is_costly, deadline, delegate: None },
            Waiter::Commit { id, client: None, since: env.now() },
        );
        match owner {
            CommitOwner::Peer { .. } => self.coordinate_read(env, id, read),
            CommitOwner::Command { .. } | CommitOwner::Scatter { .. } | CommitOwner::Batch { .. }
                if raft.followers().read_cut(env, waiter, &read.parts) =>
            {
                self.commits.reads.insert(id, read);
            }
            _ => self.read_at_leaders(env, raft, id, read),
        }
    }

    /// Handles the result of a read at this node's followers.
    pub fn handle_cut(&mut self, io: &mut Io, raft: &mut MultiRaft, id: u64, result: Option<CutResult>) {
        let Some(read) = self.commits.reads.remove(&id) else { return };
        let Some(result) = result else { return self.read_at_leaders(io.env, raft, id, read) };
        io.env.counters_mut().transactions.reads += 1;
        self.finish_commit(io, raft, id, Ok(collect_replies(result.outcomes)));
    }

    /// Coordinates a read that a distant gateway has delegated to this node.
    pub fn handle_delegation(&mut self, io: &mut Io, raft: &mut MultiRaft, node: NodeId, read: Delegation) {
        let Delegation { id, is_costly, parts } = read;
        let decode = |(group, operations): &(GroupId, Bytes)| {
            raft.view().shards.binary_search(group).ok()?;
            let (condition, part) =
                lock_set::decode(operations).filter(|(_, part)| !super::has_writes(part))?;
            Some((*group, lock_set::conditional_read_part(condition, part)))
        };
        match parts.iter().map(decode).collect::<Option<OrdMap<_, _>>>().filter(|it| !it.is_empty()) {
            Some(parts) => {
                let (owner, since) = (CommitOwner::Peer { node, id, is_costly }, io.env.now());
                self.begin_two_phase(io, raft, owner, since, CommitKind::Read, parts);
            }
            None => reply_to_delegation(io.env, node, id, Ok(None)),
        }
    }

    /// Handles the result of a delegated read.
    pub fn handle_delegation_reply(
        &mut self,
        io: &mut Io,
        raft: &mut MultiRaft,
        id: RequestId,
        replies: Option<Vec<(GroupId, Bytes)>>,
    ) {
        let is_own = id.incarnation == io.env.session().incarnation;
        let Some(read) = is_own.then(|| self.commits.reads.remove(&id.number)).flatten() else { return };
        if let Some(Delegate { node, group, .. }) = read.delegate {
            io.env.trace(TraceKey::Commit(id.number), group, Kind::Replied, node.0.into());
        }
        match replies.map(OrdMap::from_iter).filter(|it| it.keys().eq(read.parts.keys())) {
            Some(replies) => self.finish_commit(io, raft, id.number, Ok(Some(replies))),
            None => self.coordinate_read(io.env, id.number, read),
        }
    }

    /// Takes back the reads whose delegate is lost or late.
    pub(crate) fn tick_delegations(&mut self, env: &Env) {
        let is_lost = |read: &Read, Delegate { node, since, .. }| {
            !env.is_in_contact(node)
                || env.peers()[&node].up_since() > since
                || env.now().since(since) >= read.deadline.since(since) / 2
        };
        let lost =
            self.commits.reads.extract_if(.., |_, read| read.delegate.is_some_and(|it| is_lost(read, it)));
        for (id, read) in Vec::from_iter(lost) {
            self.coordinate_read(env, id, read);
        }
    }

    fn read_at_leaders(&mut self, env: &mut Env, raft: &MultiRaft, number: u64, mut read: Read) {
        read.delegate = choose_delegate(env, raft, &read.parts);
        let Some(Delegate { node, group, .. }) = read.delegate else {
            return self.coordinate_read(env, number, read);
        };
        base::mark!("read_delegated");
        let id = RequestId { incarnation: env.session().incarnation, number };
        let parts = read.parts.iter().map(|(group, part)| (*group, part.operations.clone())).collect();
        env.send(node, &ReadMessage::Delegation(Delegation { id, is_costly: read.is_costly, parts }).into());
        env.trace(TraceKey::Commit(number), group, Kind::Asked, node.0.into());
        self.commits.reads.insert(number, read);
    }

    fn coordinate_read(&mut self, env: &Env, ticket: u64, Read { parts, is_costly, deadline, .. }: Read) {
        let can_validate = multiraft::can_validate_windows(env);

        self.step_coordinator(env, Input::Read { ticket, parts, is_costly, can_validate, deadline });
    }
}

fn choose_delegate(env: &Env, raft: &MultiRaft, parts: &OrdMap<GroupId, Part>) -> Option<Delegate> {
    let leaders: OrdSet<NodeId> =
        parts.keys().map(|group| raft.leader_of(env, *group)).collect::<Option<_>>()?;
    let node = raft.distances().clearly_nearer(env.me(), &leaders)?;
    let group = *parts.keys().find(|group| raft.leader_of(env, **group) == Some(node))?;
    Some(Delegate { node, group, since: env.now() })
}

/// Sends a delegated read's result to its gateway. Errors aren't passed on: after a failure the gateway
/// repeats the read itself, with its own timeout and errors.
pub(super) fn reply_to_delegation(env: &mut Env, node: NodeId, id: RequestId, result: CommitResult) {
    let replies =
        result.ok().flatten().filter(|it| it.values().map(Bytes::len).sum::<usize>() <= REPLY_BYTES_MAX);
    env.send(node, &ReadMessage::DelegationReply(id, replies.map(Vec::from_iter)).into());
}
