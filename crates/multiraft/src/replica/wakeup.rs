//! The leader's side of blocking commands. The leader takes their registrations, and decides whether a new
//! command must queue. After a batch is applied, the leader wakes the commands that wait for the changed
//! keys. A group's sole member wakes its own clients earlier, while the push's batch is still open.

use super::Replica;
use super::proposals::Proposals;
use super::wait_queue::WaitQueue;
use crate::groups::{MultiRaft, Replicas};
use crate::shared::{Context, Shared};
use base::database::{Database, Kind};
use base::{DatabaseId, GroupId, NodeId, OrdSet, SessionId, UnixMillis};
use bytes::Bytes;
use catalog::state::databases::is_available;
use command::blocking::WaitCondition;
use command::spec::Group;
use command::{Flags, id};
use env::Io;
use env::wire::PeerMessage;
use env::wire::wait::WaitMessage;
use shard::StateMachine;
use shard::lock_set::DatabaseKey;
use shard::nil::{NIL_REPLY, QUEUED_REPLY, is_nil};
use shard::op::{BatchReader, Invocation, Op, WriteSet, decode_op};
use shard::state_machine::ApplyResult;
use shard::wait::{Demand, WaitDigest, WaitRequest, WaitToken, available, awaited_keys, wait_conditions};

/// A new consumer may go before woken consumers if the key has this many elements beyond all that the woken
/// consumers and the operations in flight may take. Otherwise workers that once had to wait would queue
/// behind each other for as long as there are elements.
const BACKLOG_MIN: u64 = 64;

/// The reply to a probe whose command needn't queue.
pub(super) const ATTEMPT_REPLY: &[u8] = b"+ATTEMPT\r\n";

/// An applied operation's result, as far as it matters to blocked commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Executed {
    /// The operation wasn't executed by this entry.
    No,
    /// The operation has found nothing.
    Nil,
    /// The operation has any other reply.
    Yes,
}

impl Executed {
    pub(super) fn of(result: &ApplyResult<'_>) -> Self {
        match result {
            ApplyResult::Done(reply) if is_nil(reply) => Executed::Nil,
            ApplyResult::Done(_) => Executed::Yes,
            _ => Executed::No,
        }
    }
}

/// A handle that registers and wakes the blocked commands of one group.
pub(crate) struct Wakeups<'a> {
    wait_queue: &'a mut WaitQueue,
    /// Mutable only because the view of a database is.
    machine: &'a mut StateMachine,
    proposals: &'a Proposals,
    is_serving: bool,
}

impl Wakeups<'_> {
    /// Registers a blocked command, or repeats its registration.
    fn register(&mut self, cx: &mut Context, token: WaitToken, request: WaitRequest, demand: Demand) {
        if !self.is_serving {
            return;
        }
        // Data may have arrived between the command's first attempt and this registration.
        let is_ready_reader = !request.exclusive
            && request.keys.iter().any(|((database, key), condition)| {
                view(self.machine, *database).is_some_and(|db| condition.is_met(&db, key))
            });
        let Some(keys) = self.wait_queue.register(token, request, demand, cx.env.now()) else { return };
        if is_ready_reader {
            send_wakeup(cx, token);
        }
        self.wake_consumers(cx, keys);
    }

    /// Removes blocked commands, and wakes the next consumers for the elements that they had claimed.
    fn release(&mut self, cx: &mut Context, tokens: impl IntoIterator<Item = WaitToken>) {
        let mut keys = OrdSet::new();
        for token in tokens {
            if base::bug!(self.machine.bugs().claims_leak) {
                self.wait_queue.leak_claim(token);
            }
            keys.extend(self.wait_queue.release(token));
        }
        self.wake_consumers(cx, keys);
    }

    /// Renews a session's registrations. If they differ from the gateway's `digest`, a message was lost: the
    /// registrations are dropped, and the result is false.
    fn renew(&mut self, cx: &mut Context, session: SessionId, digest: WaitDigest) -> bool {
        if !self.is_serving || self.wait_queue.renew(session, digest, cx.env.now()) {
            return true;
        }
        base::mark!("wait_digests_differ");
        self.release(cx, self.wait_queue.of_session(session));
        false
    }

    /// Removes the blocked commands of a node whose link broke. That node will register them again.
    pub(crate) fn release_node(&mut self, cx: &mut Context, node: NodeId) {
        self.release(cx, self.wait_queue.of_node(node));
    }

    /// Removes expired registrations, and resends wake-ups that may have been lost.
    pub(crate) fn tick(&mut self, cx: &mut Context) {
        if self.wait_queue.is_empty() {
            return;
        }
        let expired = self.wait_queue.expired(cx.env.now());
        self.release(cx, expired);
        for token in self.wait_queue.stale_wakeups(cx.env.now()) {
            send_wakeup(cx, token);
            self.wake_successors(cx, token);
        }
    }

    /// If `op` is a woken consumer's attempt, wakes the next consumers, which can't overtake that attempt any
    /// more. Call this before an operation joins the batch.
    #[inline]
    pub(crate) fn record_attempt(&mut self, cx: &mut Context, op: &Op<'_>) {
        if let Op::Wakeup { token, .. } = op {
            self.wake_successors(cx, *token);
        }
    }

    fn wake_successors(&mut self, cx: &mut Context, token: WaitToken) {
        let key = self.wait_queue.end_transit(token);
        self.wake_consumers(cx, key);
    }

    /// The reply to a write that must not pass the consumers that already wait: a blocking pop, or a run of
    /// pops. A run is refused as a whole if any of its pops must queue. The reply never says that the keys
    /// are empty, because nothing confirms that this leader's state is current.
    #[inline]
    pub(crate) fn queueing_reply(&mut self, op: &Op<'_>) -> Option<&'static [u8]> {
        match op {
            _ if self.wait_queue.is_empty() => None,
            Op::Transaction(transaction) if !transaction.is_pipeline => None,
            _ => op.commands().iter().any(|it| self.must_queue(it)).then_some(QUEUED_REPLY),
        }
    }

    /// Whether a command is a blocking pop that must queue behind consumers that already wait for its keys. A
    /// pop doesn't queue if a key has the wrong type, because the client must get that error.
    fn must_queue(&mut self, invocation: &Invocation<'_>) -> bool {
        let Invocation { spec, database, ref args, .. } = *invocation;
        if !spec.is_write() || command::blocking::timeout_ms(spec, args).is_none() {
            return false;
        }
        let wanted = match spec.group {
            Group::List => Kind::List,
            Group::SortedSet => Kind::SortedSet,
            _ => Kind::Stream,
        };
        let spare = BACKLOG_MIN + self.proposals.batches().map(|it| it.waiters.len() as u64).sum::<u64>();
        let Some(db) = view(self.machine, database) else { return false };
        let mut awaited = awaited_keys(spec, args).into_iter().zip(wait_conditions(spec, args));
        let is_contended = awaited.any(|(key, condition)| {
            let elements = || available(&db, key, &condition);
            self.wait_queue.is_contended((database, key), &condition, spare, elements)
        });
        is_contended && spec.keys(args).iter().all(|key| db.kind(key).is_none_or(|kind| kind == wanted))
    }

    /// Whether a pop's keys have nothing for it, and no transaction holds them. A transaction that has taken
    /// the last element may yet be rolled back.
    fn is_empty_for(&mut self, pop: &Invocation<'_>) -> bool {
        let Invocation { spec, database, ref args, .. } = *pop;
        let mut awaited = awaited_keys(spec, args).into_iter().zip(wait_conditions(spec, args));
        !self.machine.is_locked(&Op::Command(pop.clone()))
            && view(self.machine, database)
                .is_some_and(|db| awaited.all(|(key, condition)| available(&db, key, &condition) == 0))
    }

    /// The reply to `query` if it is a probe: a blocking pop that only asks whether it must wait. A probe
    /// that needn't queue, and whose keys seem to be empty, gets no reply here and is executed as a read.
    pub(super) fn answer_probe(&mut self, mut query: &[u8]) -> Option<&'static [u8]> {
        let Ok(Op::Wakeup { invocation, .. }) = decode_op(&mut query) else { return None };
        if !invocation.spec.is_write() {
            return None;
        }
        if !self.is_serving {
            return Some(ATTEMPT_REPLY);
        }
        if self.must_queue(&invocation) {
            return Some(if self.is_empty_for(&invocation) { NIL_REPLY } else { QUEUED_REPLY });
        }
        let time = self.machine.time();
        (!finds_nothing(self.machine, &invocation, time)).then_some(ATTEMPT_REPLY)
    }

    /// Wakes this node's first consumers of the keys that the open batch pushes to, and adds them to `woken`.
    /// The elements of the pending pushes count as available.
    fn wake_before_pushes(&mut self, cx: &mut Context, woken: &mut Vec<u64>) {
        let Some(open) = self.proposals.batches().last().filter(|_| self.is_serving) else { return };
        let (session, now) = (cx.env.session(), cx.env.now());
        for key in open.pushes.keys() {
            let Some(db) = view(self.machine, key.0) else { return };
            let pushed: u64 = self.proposals.batches().filter_map(|batch| batch.pushes.get(key)).sum();
            let elements =
                |condition: &WaitCondition| available(&db, &key.1, condition).saturating_add(pushed);
            let tokens = self.wait_queue.wake_consumers_of(Some(session), key, elements, now);
            woken.extend(tokens.iter().map(|token| token.id));
        }
    }

    /// Completes the attempts in an applied batch, and wakes the waiters of the keys that the batch has
    /// changed. `results` are the results of the batch's operations. `keys` and `databases` have changed in
    /// addition.
    pub(super) fn wake_after_batch(
        &mut self,
        cx: &mut Context,
        batch: &[u8],
        results: &[Executed],
        (keys, mut databases): (Vec<DatabaseKey>, Vec<DatabaseId>),
    ) {
        let mut changed: OrdSet<DatabaseKey> = keys.into_iter().collect();
        let mut attempts = Vec::new();
        let Ok(mut reader) = BatchReader::new(batch) else { return };
        for result in results {
            let Ok(Some((_, op))) = reader.next() else { break };
            if let (Op::Wakeup { token, .. }, Executed::Nil | Executed::Yes) = (&op, result) {
                attempts.push((*token, *result == Executed::Yes));
            }
            let skips_push = base::bug!(self.machine.bugs().waits.early_wakeup_is_final)
                && op.commands().iter().any(|command| pushed_count(command).is_some());
            if *result != Executed::Nil && !skips_push {
                visit_written(&op, &mut databases, |database, key| {
                    if self.wait_queue.has_waiters_on(database, key) {
                        changed.insert((database, Bytes::copy_from_slice(key)));
                    }
                });
            }
        }
        // Nobody is woken before all claims are settled, and every waiter is back at its position.
        let mut keys = OrdSet::new();
        for (token, served) in attempts {
            keys.extend(self.wait_queue.finish_attempt(token, served, cx.env.now()));
        }
        changed.extend(databases.into_iter().flat_map(|database| self.wait_queue.keys_in(database)));
        for key in changed {
            let Some(db) = view(self.machine, key.0) else { return };
            for token in self.wait_queue.record_change(&key, |condition| condition.is_met(&db, &key.1)) {
                send_wakeup(cx, token);
            }
            keys.insert(key);
        }
        self.wake_consumers(cx, keys);
    }

    fn wake_consumers(&mut self, cx: &mut Context, keys: impl IntoIterator<Item = DatabaseKey>) {
        for key in self.wait_queue.poll_swap_pause(cx.env.now()).into_iter().chain(keys) {
            let Some(db) = view(self.machine, key.0) else { return };
            let elements = |condition: &WaitCondition| available(&db, &key.1, condition);
            for token in self.wait_queue.wake_consumers(&key, elements, cx.env.now()) {
                send_wakeup(cx, token);
            }
        }
    }
}

impl WaitQueue {
    /// Whether a woken consumer goes before this read. The result is also stored in `must_yield`.
    #[inline]
    pub(crate) fn yields_to_waiter(&self, invocation: &Invocation<'_>, must_yield: &mut bool) -> bool {
        *must_yield = self.has_woken() && self.reads_woken_key(invocation);
        *must_yield
    }

    /// Whether a query would see an element that a woken consumer is about to pop. In Redis no client can, so
    /// the query is ordered after the pop.
    pub(crate) fn races_with_pop(&self, query: &Op<'_>) -> bool {
        match query {
            Op::Command(invocation) => self.reads_woken_key(invocation),
            // The popped element may be moved to a watched key.
            Op::Transaction(transaction) => self.has_woken() && !transaction.watched.is_empty(),
            _ => false,
        }
    }

    fn reads_woken_key(&self, invocation: &Invocation<'_>) -> bool {
        let mut is_woken = false;
        visit_keys(invocation, |database, key| is_woken |= self.has_woken_on(database, key));
        is_woken
    }
}

impl Replica {
    #[inline]
    pub(crate) fn wakeups(&mut self) -> Wakeups<'_> {
        let is_serving = self.is_serving();
        let Self { wait_queue, machine, proposals, .. } = self;
        Wakeups { wait_queue, machine, proposals, is_serving }
    }

    /// Records the elements that `op`, which has just joined the open batch, pushes for blocked consumers.
    /// Only a group's sole member does so. In a larger group, an early pop would leave its client with an
    /// unknown outcome whenever the push reaches no majority.
    pub(super) fn record_pushes(&mut self, cx: &mut Context, op: &Op<'_>) {
        for command @ Invocation { database, args, .. } in op.commands() {
            let Some(count) = pushed_count(command) else { continue };
            if self.wait_queue.has_waiters_on(*database, args[1])
                && self.raft.progress().count() == 1
                && !is_available(*database)
            {
                self.proposals.add_pushes((*database, Bytes::copy_from_slice(args[1])), count as u64);
                cx.shared.pushing.insert(self.group);
            }
        }
    }

    /// Whether a key matters to a blocked command that is registered here.
    pub fn has_waiters_on(&self, database: DatabaseId, key: &[u8]) -> bool {
        self.wait_queue.has_waiters_on(database, key)
    }
}

/// A handle that takes the registrations of blocked commands to their leaders, here or on other nodes.
pub struct Waits<'a> {
    replicas: &'a mut Replicas,
    shared: &'a mut Shared,
}

impl MultiRaft {
    /// The handle for the waits of blocked commands.
    pub fn waits(&mut self) -> Waits<'_> {
        let Self { replicas, shared, .. } = self;
        Waits { replicas, shared }
    }

    /// Takes the digests that this node has asked its own replicas for.
    pub fn take_own_digests(&mut self) -> Vec<env::wire::digests::Digests> {
        std::mem::take(&mut self.shared.own_digests)
    }
}

impl Waits<'_> {
    /// Registers a blocked command with the replica on `leader`, which may be this node.
    pub fn register(
        &mut self,
        io: &mut Io,
        leader: NodeId,
        group: GroupId,
        token: WaitToken,
        request: WaitRequest,
        demand: Demand,
    ) {
        let WaitToken { session, id } = token;
        if leader == io.env.me() {
            let Some(replica) = self.replicas.get_mut(group) else { return };
            replica.wakeups().register(&mut self.shared.context(io), token, request, demand);
        } else {
            let message = WaitMessage::Register { id, request, demand };
            io.env.send(leader, &PeerMessage::Waits { group, session, message });
        }
    }

    /// Renews this node's registrations with a leader. Returns false if the leader is this node, and has lost
    /// them. A leader on another node reports that with `WaitMessage::Lost`.
    pub fn renew(&mut self, io: &mut Io, leader: NodeId, group: GroupId, digest: WaitDigest) -> bool {
        let session = io.env.session();
        if leader != io.env.me() {
            io.env.send(leader, &PeerMessage::Waits { group, session, message: WaitMessage::Renew(digest) });
            return true;
        }
        let cx = &mut self.shared.context(io);
        self.replicas.get_mut(group).is_none_or(|replica| replica.wakeups().renew(cx, session, digest))
    }

    /// Handles a gateway's message about its blocked commands.
    pub(crate) fn handle(&mut self, io: &mut Io, group: GroupId, session: SessionId, message: WaitMessage) {
        let (Some(replica), cx) = (self.replicas.get_mut(group), &mut self.shared.context(io)) else {
            return;
        };
        match message {
            WaitMessage::Register { id, request, demand } => {
                replica.wakeups().register(cx, WaitToken { session, id }, request, demand);
            }
            WaitMessage::Renew(digest) => {
                if !replica.wakeups().renew(cx, session, digest) {
                    let lost = PeerMessage::Waits { group, session, message: WaitMessage::Lost };
                    cx.env.send(session.node, &lost);
                }
            }
            WaitMessage::Lost => {}
        }
    }

    /// Withdraws a registration.
    pub fn cancel(&mut self, io: &mut Io, leader: NodeId, group: GroupId, token: WaitToken) {
        let WaitToken { session, id } = token;
        if leader != io.env.me() {
            io.env.send(leader, &PeerMessage::CancelWait { group, session, id });
        } else if let Some(replica) = self.replicas.get_mut(group) {
            replica.wakeups().release(&mut self.shared.context(io), [token]);
        }
    }

    /// Reports that a woken cross-shard command has found nothing, so that the next consumers are woken.
    pub fn report_retried(&mut self, io: &mut Io, leader: NodeId, group: GroupId, token: WaitToken) {
        let WaitToken { session, id } = token;
        if leader != io.env.me() {
            io.env.send(leader, &PeerMessage::WaitRetried { group, session, id });
        } else if let Some(replica) = self.replicas.get_mut(group) {
            let keys = replica.wait_queue.finish_attempt(token, false, io.env.now());
            replica.wakeups().wake_consumers(&mut self.shared.context(io), keys);
        }
    }

    /// Whether a new blocking pop should begin with a probe, because the local replica has none of its keys.
    /// An attempt is the better start if it can join an open batch, or if a follower has yet to apply entries
    /// that may push to those keys.
    pub fn expects_nothing(&mut self, group: GroupId, pop: &Invocation<'_>) -> bool {
        self.replicas.get_mut(group).is_some_and(|Replica { raft, machine, proposals, .. }| {
            let is_current = raft.is_leader() || raft.last_index() == machine.applied();
            is_current && !proposals.has_open_batch() && finds_nothing(machine, pop, machine.time())
        })
    }

    /// Wakes this node's consumers for the pushes in the open batches, and returns the consumers' ids. If
    /// their attempts are submitted before the batches are proposed, a push and its pop share one entry.
    #[inline]
    pub fn wake_before_pushes(&mut self, io: &mut Io) -> Vec<u64> {
        let mut woken = Vec::new();
        while let Some(group) = self.shared.pushing.pop_first() {
            if let Some(replica) = self.replicas.get_mut(group) {
                replica.wakeups().wake_before_pushes(&mut self.shared.context(io), &mut woken);
            }
        }
        woken
    }

    /// Takes the ids of the blocked commands that local leaders have woken.
    pub fn take_wakeups(&mut self) -> Vec<u64> {
        std::mem::take(&mut self.shared.wakeups)
    }
}

/// The reply to a probe that is executed as a read at `time`. A pop that would find nothing needs no attempt,
/// unless the attempt might be refused: the client must then get that error.
pub(super) fn probe_reply(
    machine: &mut StateMachine,
    cx: &Context,
    pop: &Invocation<'_>,
    time: UnixMillis,
) -> &'static [u8] {
    let may_be_refused =
        cx.env.disk().is_full() || pop.spec.flags.has(Flags::DENYOOM) && cx.shared.memory.is_limited();
    if !may_be_refused && finds_nothing(machine, pop, time) { NIL_REPLY } else { ATTEMPT_REPLY }
}

/// Whether a blocking command with valid arguments is a pop from lists or sorted sets that don't exist. Such
/// a pop changes nothing. XREADGROUP isn't such a pop, because it creates its consumer.
fn finds_nothing(machine: &mut StateMachine, pop: &Invocation<'_>, time: UnixMillis) -> bool {
    let Invocation { spec, database, ref args, .. } = *pop;
    let is_pop = matches!(spec.group, Group::List | Group::SortedSet) && !is_available(database);
    machine.keyspace_mut().filter(|_| is_pop).is_some_and(|keyspace| {
        // A view would create the database.
        keyspace.len(database) == 0 || {
            let db = keyspace.database(database, time);
            awaited_keys(spec, args).iter().all(|key| db.kind(key).is_none())
        }
    })
}

/// The number of elements that a command is expected to add, if it is a push that wakes consumers early.
fn pushed_count(command: &Invocation<'_>) -> Option<usize> {
    match command.spec.id {
        id::LPUSH | id::RPUSH => Some(command.args.len() - 2),
        // The options of ZADD and its existing members make any higher count a guess.
        id::ZADD | id::XADD => Some(1),
        _ => None,
    }
}

fn send_wakeup(cx: &mut Context, token: WaitToken) {
    if token.session == cx.env.session() {
        cx.shared.wakeups.push(token.id);
    } else {
        cx.env.send(token.session.node, &PeerMessage::Wakeup { session: token.session, id: token.id });
    }
}

/// A database of the shard, as of its last applied entry.
fn view(machine: &mut StateMachine, database: DatabaseId) -> Option<impl Database> {
    let time = machine.time();
    Some(machine.keyspace_mut()?.database(database, time))
}

/// Visits the keys that an operation may have changed. A database in which any key may have changed is added
/// to `databases`.
fn visit_written(op: &Op<'_>, databases: &mut Vec<DatabaseId>, mut visit: impl FnMut(DatabaseId, &[u8])) {
    for command in op.commands().iter().filter(|command| command.spec.is_write()) {
        if command.spec.scope == command::Scope::Cluster {
            databases.push(command.database);
        } else {
            visit_keys(command, &mut visit);
        }
    }
    match op {
        Op::Wakeup { invocation, .. } => visit_keys(invocation, visit),
        Op::Transaction(transaction) => {
            for mutation in transaction.write_set.iter().flat_map(WriteSet::mutations) {
                for (database, key) in mutation.written_keys() {
                    visit(database, key);
                }
            }
        }
        Op::Expire(keys) => keys.iter().for_each(|(database, key)| visit(*database, key)),
        Op::Evict(keys) => keys.iter().for_each(|evicted| visit(evicted.database, evicted.key)),
        Op::Drop(database) => databases.push(*database),
        _ => {}
    }
}

/// Visits a command's keys, in its database and in its target database if it has one.
fn visit_keys(invocation: &Invocation<'_>, mut visit: impl FnMut(DatabaseId, &[u8])) {
    for key in invocation.spec.keys(&invocation.args) {
        visit(invocation.database, key);
        invocation.target.into_iter().for_each(|target| visit(target, key));
    }
}
