//! Linearizable reads at followers (`docs/decisions/0058-follower-reads.md`). The leader grants a *point*:
//! its applied index and its shard's time. The follower executes its waiting reads at exactly that point, and
//! so gives the replies that the leader would give. If anything is in the way, the read is forwarded instead.
//!
//! This file accepts reads, `requests` asks for their grants, and `queue` executes the reads. `cuts` reads
//! several shards under one grant, and `stale` reads under an earlier grant. The leader's side is
//! `replica::grants`.

use crate::forward::Forwarder;
use crate::groups::{MultiRaft, Replicas};
use crate::replica::Replica;
use crate::replica::read::shows_time;
use crate::shared::Shared;
use base::{Duration, GroupId, NodeId, OrdSet, Term, Time};
use catalog::view::CatalogView;
use command::spec::Group;
use command::{Flags, Scope, Spec, id};
use env::api::ClientId;
use env::request::ReplyTicket;
use env::{Env, Io};
use raft::Raft;
use shard::StateMachine;
use shard::op::{Invocation, Op};

pub(crate) mod cuts;
pub(crate) mod queue;
mod requests;
mod stale;

/// A node counts as serving follower reads for this long after its last such read.
const ACTIVE_TIME: Duration = Duration::from_secs(60);

/// The state that a node's followers share.
#[derive(Debug, Default)]
pub(crate) struct FollowerReads {
    requests: requests::Requests,
    pub(crate) cuts: cuts::Cuts,
    renewals: stale::Renewals,
    /// A superset of the groups with waiting reads or unreported accesses.
    busy: OrdSet<GroupId>,
    active_until: Time,
    /// A reusable buffer for one reply.
    reply: Vec<u8>,
    /// The size of the replies since the last flush.
    reply_bytes: usize,
}

/// A handle that executes one follower's waiting reads.
pub(crate) struct Follower<'a> {
    pub(crate) group: GroupId,
    pub(crate) raft: &'a Raft,
    pub(crate) machine: &'a mut StateMachine,
    read_queue: &'a mut queue::ReadQueue,
    applied_term: Term,
    /// Whether no entry was half applied when this handle was made. The handle applies no entries.
    is_between_entries: bool,
}

impl Replica {
    #[inline]
    pub(crate) fn follower(&mut self) -> Follower<'_> {
        let is_between_entries = self.is_between_entries();
        let Self { group, raft, machine, read_queue, applied_term, .. } = self;
        Follower { group: *group, raft, machine, read_queue, applied_term: *applied_term, is_between_entries }
    }

    /// Whether the replica's data is complete, and exactly matches its applied index.
    #[inline]
    fn is_between_entries(&self) -> bool {
        let is_changing = self.is_applying() || self.is_loading();
        !is_changing && !self.raft.is_contradicted() && self.machine.keyspace().is_some()
    }
}

impl FollowerReads {
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.requests.deadline().into_iter().chain(self.renewals.deadline()).min()
    }

    pub(crate) fn is_idle(&self) -> bool {
        !self.cuts.has_finished()
    }
}

/// A handle that queues reads at this node's followers, and gets the grants for them.
pub struct Followers<'a> {
    replicas: &'a mut Replicas,
    shared: &'a mut Shared,
    view: &'a CatalogView,
    forwarders: &'a [Forwarder],
}

impl MultiRaft {
    /// The handle for reads at followers.
    #[inline]
    pub fn followers(&mut self) -> Followers<'_> {
        let Self { replicas, shared, view, forwarders, .. } = self;
        Followers { replicas, shared, view, forwarders }
    }

    /// Whether a command is eligible for this node's follower of `group`. The read may still have to be
    /// forwarded.
    #[inline]
    pub fn is_follower_read(&self, group: GroupId, spec: &Spec) -> bool {
        self.replicas.follower(&self.view, group).is_some() && suits_followers(spec)
    }

    /// Whether this node's clients have read at its followers lately.
    pub fn has_follower_reads(&self, env: &Env) -> bool {
        env.now() < self.shared.follower_reads.active_until
    }
}

impl Followers<'_> {
    /// Whether an eligible follower read should wait for a grant. A read shouldn't wait if it is likely to be
    /// forwarded after the grant anyway.
    #[inline]
    pub fn should_await_grant(&self, env: &Env, group: GroupId, invocation: &Invocation<'_>) -> bool {
        self.granting_leader(env, group).is_some_and(|(replica, leader)| {
            let machine = &replica.machine;
            let is_locked =
                !machine.txns().locks().is_empty() && is_locked(machine, &Op::Command(invocation.clone()));
            // Predict the wall time at which the request for the grant reaches the leader.
            let is_past_bound =
                || env.wall().plus(round_trip(env, leader).as_millis() as u64) > machine.time_bound();
            !(is_locked || machine.next_expiry().is_some() && shows_time(invocation.spec) && is_past_bound())
        })
    }

    /// Queues a read for the next grant. All pending commands of the client on that shard must be follower
    /// reads.
    #[inline]
    pub fn await_grant(&mut self, env: &Env, group: GroupId, ticket: ReplyTicket, read: &Invocation<'_>) {
        self.open_batch(env, group).push_read(ticket, read);
    }

    /// Forwards a client's waiting reads, so that the client's next command can follow them to the leader.
    pub fn forward_waiting_reads(&mut self, io: &mut Io, group: GroupId, client: ClientId) {
        if let Some(replica) = self.replicas.get_mut(group) {
            replica.read_queue.forward_reads_of(&mut self.shared.context(io), &[client].into());
        }
    }

    /// Ends the waits that have taken too long, and requests the grants that are due.
    #[inline]
    pub fn flush(&mut self, io: &mut Io) {
        self.shared.follower_reads.reply_bytes = 0;
        self.renew_grants(io.env);
        self.flush_grant_requests(io);
    }

    pub(crate) fn tick(&mut self, io: &mut Io) {
        self.expire_batches(io);
        for group in std::mem::take(&mut self.shared.follower_reads.busy) {
            let Some(replica) = self.replicas.get_mut(group) else { continue };
            replica.follower().report_accesses(io.env);
            if !replica.read_queue.is_empty() {
                self.shared.follower_reads.busy.insert(group);
            }
        }
    }

    /// The local follower of a shard and its leader, if a grant is likely to be of use.
    #[inline]
    fn granting_leader(&self, env: &Env, group: GroupId) -> Option<(&Replica, NodeId)> {
        let is_level = |it: &&Replica| it.is_between_entries() && !it.read_queue.lags(&it.machine, env.now());
        let replica = self.replicas.follower(self.view, group).filter(is_level)?;
        let leader = replica.raft.leader()?.node;
        // After a write with an unknown outcome, a client reads to learn the outcome. Only the leader can
        // order that read after the write.
        (!self.forwarders[group.0 as usize].has_write_in_doubt()).then_some((replica, leader))
    }

    /// The follower's batch of reads for which no grant has been requested yet. Creates the batch if
    /// necessary.
    #[inline]
    fn open_batch(&mut self, env: &Env, group: GroupId) -> &mut queue::Batch {
        let queue = &mut self.replicas.get_mut(group).expect("it follows").read_queue;
        let (batch, is_new) = queue.open_batch(env);
        if is_new {
            let reads = &mut self.shared.follower_reads;
            reads.requests.add(group);
            reads.busy.insert(group);
            reads.active_until = env.now() + ACTIVE_TIME;
        }
        batch
    }
}

impl Replicas {
    /// The local replica of a shard, if it follows and may serve reads.
    #[inline]
    fn follower(&self, view: &CatalogView, group: GroupId) -> Option<&Replica> {
        self.get(group).filter(|it| view.reads.at_followers && it.is_shard() && !it.raft.is_leader())
    }
}

/// Whether a command has no effect, and gets the same reply from every replica.
#[inline]
fn suits_followers(spec: &Spec) -> bool {
    let reports_usage = spec.container() == id::OBJECT || spec.id == id::TOUCH || spec.group == Group::Server;
    let is_plain = spec.is_readonly() && spec.execute.is_some() && !spec.flags.has(Flags::BLOCKING);
    spec.scope == Scope::Keys && is_plain && !reports_usage || spec.id == id::DBSIZE
}

#[inline]
fn is_locked(machine: &StateMachine, op: &Op<'_>) -> bool {
    !machine.txns().locks().is_empty()
        && machine.is_locked(op)
        && !base::bug!(machine.bugs().reads.ignores_locks)
}

fn round_trip(env: &Env, to: NodeId) -> Duration {
    env.peers().get(&to).and_then(|peer| peer.rtt()).unwrap_or_default()
}
