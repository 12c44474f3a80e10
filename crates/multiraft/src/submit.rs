//! The entry points for reads and writes. A request goes to the local replica if that leads, and otherwise to
//! the group's forwarding session. `begin_local_read` is the fast path for reads, `one_phase` writes to
//! several groups at once, and `upload` splits large writes.
//!
//! Invariant: requests to one group stay in the order of their submission, except that later requests
//! overtake a large write. The client of a large write is suspended meanwhile. Any other waiter must itself
//! hold back the requests that have to follow its large write.

use crate::forward::Forwarder;
use crate::groups::{MultiRaft, Replicas};
use crate::replica::Replica;
use crate::replica::read::shows_time;
use crate::shared::Context;
use base::database::Database;
use base::{GroupId, UnixMillis};
use bytes::Bytes;
use catalog::state::databases::is_available;
use command::unchanging::Answer;
use command::{Scope, Spec};
use env::request::{Confirmation, Outcome, Request, Waiter};
use env::{Env, Io};
use shard::errors::RequestError;
use shard::op::{Invocation, Op, encode_op};

mod one_phase;
mod upload;

pub use one_phase::Parts;
pub use upload::UploadedParts;
pub(crate) use upload::Uploads;

/// Permission to read a shard's local state now, at its leader.
#[derive(Clone, Copy, Debug)]
pub struct LocalRead {
    pub(crate) group: GroupId,
    time: UnixMillis,
    pub(crate) round: Option<raft::Round>,
}

impl LocalRead {
    /// The group that has given the permission.
    #[inline]
    pub fn group(&self) -> GroupId {
        self.group
    }

    /// Whether the read's reply may be sent at once. Otherwise the reply must pass
    /// [`MultiRaft::hold_replies`].
    #[inline]
    pub fn is_confirmed(&self) -> bool {
        self.round.is_none()
    }

    /// Takes the time of a read, and asks for the leadership to be confirmed. `None` if the read must wait.
    #[inline(always)]
    fn begin(replica: &mut Replica, cx: &mut Context, spec: &Spec) -> Option<Self> {
        let time = replica.read_time(cx, || shows_time(spec))?;
        Some(Self { group: replica.group, time, round: cx.confirm(replica.group, &mut replica.raft) })
    }
}

impl MultiRaft {
    /// Submits a write to a group: to the local replica if it leads, otherwise through the forwarding
    /// session.
    pub fn write(&mut self, io: &mut Io, group: GroupId, waiter: Waiter, op: &Op<'_>) {
        let can_forward = !matches!(op, Op::Crdt(_) | Op::Txn(_));
        base::invariant!("operations without a request id are never forwarded", can_forward);
        if self.evictor().reject_if_oversized(io, group, waiter, op)
            || self.upload_if_large(io, group, waiter, op, false)
        {
            return;
        }
        self.preserve_order(io, group);
        self.evictor().free_memory_for(io, group, op);
        if let Some(replica) = local_leader(&mut self.replicas, &self.forwarders, group) {
            replica.wakeups().record_attempt(&mut self.shared.context(io), op);
            if io.env.disk().is_full() {
                let error = io.env.disk().refusal();
                self.shared.context(io).complete(group, waiter, Outcome::Rejected(error));
            } else if let Some(reply) = replica.wakeups().queueing_reply(op) {
                self.shared.context(io).complete(group, waiter, Outcome::Done(Bytes::from_static(reply)));
            } else if self.shared.needs_admission(io.env)
                && let Err(rejection) = replica.admission().admit(&mut self.shared.context(io), op)
            {
                self.shared.context(io).complete(group, waiter, Outcome::Rejected(rejection));
            } else if replica.locks().blocks_write(op) {
                let cx = &mut self.shared.context(io);
                replica.txns.park(&replica.machine, cx, waiter, Request::Write(encoded(op).into()));
            } else {
                replica.write(&mut self.shared.context(io), waiter, op);
            }
            return;
        }

        self.forward(io.env, group, waiter, Request::Write(encoded(op).into()));
    }

    /// Whether `group` is the only shard of a single node, and takes requests straight into its log. False
    /// during a split, because the shard may then reject a request after later requests were executed.
    #[inline]
    pub fn is_sole_shard(&self, env: &Env, group: GroupId) -> bool {
        env.peers().is_empty()
            && self.view.shards == [group]
            && self.view.split.is_none()
            && self.replica(group).is_some_and(Replica::commits_alone)
            && self.forwarders[group.0 as usize].is_empty()
    }

    /// Writes through the forwarder even if this node leads: only a write with a sequence number can be
    /// resolved after leadership is lost.
    pub fn write_persistently(&mut self, io: &mut Io, group: GroupId, waiter: Waiter, op: &Op<'_>) {
        if self.evictor().reject_if_oversized(io, group, waiter, op)
            || self.upload_if_large(io, group, waiter, op, true)
        {
            return;
        }

        self.preserve_order(io, group);
        self.forward(io.env, group, waiter, Request::Write(encoded(op).into()));
        self.forwarders[group.0 as usize].persist_last();
    }

    /// Like [`Self::read`], for a read that needn't follow its connection's pending writes.
    pub fn read_op(&mut self, io: &mut Io, group: GroupId, waiter: Waiter, op: &Op<'_>) {
        self.read(io, group, waiter, encoded(op).into(), false);
    }

    /// Submits a read to a group: to the local replica if it leads, otherwise through the forwarding session.
    pub fn read(&mut self, io: &mut Io, group: GroupId, waiter: Waiter, query: Bytes, ordered: bool) {
        self.preserve_order(io, group);
        if let Some(replica) = local_leader(&mut self.replicas, &self.forwarders, group) {
            let confirmation = Confirmation::for_waiter(&waiter);
            replica.read(&mut self.shared.context(io), waiter, query, ordered, confirmation);
        } else {
            self.forward(io.env, group, waiter, Request::Read(query));
            if let Waiter::Client(ticket) = waiter {
                self.forwarders[group.0 as usize].check_independence(ticket, ordered);
            }
        }
    }

    /// Submits a read to the local replica only. The read fails unless that replica leads.
    pub fn read_local(&mut self, io: &mut Io, group: GroupId, waiter: Waiter, query: Bytes) {
        if let Some(replica) = self.replicas.get_mut(group) {
            replica.read(&mut self.shared.context(io), waiter, query, false, Confirmation::ByLeader);
        }
    }

    /// The fast path for reads. Succeeds if the local replica leads, and nothing blocks the read. Sets
    /// `yields` if the read must let a woken client go first, or is long. The client's next commands should
    /// then wait for the read.
    #[inline]
    pub fn begin_local_read(
        &mut self,
        io: &mut Io,
        group: GroupId,
        invocation: &Invocation<'_>,
        yields: &mut bool,
    ) -> Option<LocalRead> {
        let replica = local_leader(&mut self.replicas, &self.forwarders, group)?;
        if !can_read_at_once(replica, io.env, invocation, yields) {
            return None;
        }
        LocalRead::begin(replica, &mut self.shared.context(io), invocation.spec)
    }

    /// Executes a read that `begin_local_read` has just permitted, and appends its reply to `out`. A command
    /// over all keys is answered from this shard alone.
    #[inline]
    pub fn run_local_read(
        &mut self,
        env: &mut Env,
        read: &LocalRead,
        invocation: &Invocation<'_>,
        out: &mut Vec<u8>,
    ) {
        let replica = self.replicas.get_mut(read.group).expect("the replica has granted the read");
        let seed = if invocation.spec.is_write() { 0 } else { env.rng().next_u64() };
        replica.machine.set_clock(env.wall());
        let input = self.shared.seeded_read_input(env, read.time, seed);
        match invocation.spec.scope {
            Scope::Cluster => replica.machine.read_as_sole_shard(invocation, input, out),
            _ => replica.machine.read(invocation, input, out),
        }
        self.shared.observers.collect_events(env, &mut replica.machine);
    }

    /// The fast path for a write that would change nothing: returns the permission to answer the write like a
    /// local read, and the way to answer it. A write that the shard might refuse takes the usual path, and
    /// gets its error.
    pub fn begin_unchanging_write(
        &mut self,
        io: &mut Io,
        group: GroupId,
        write: &Invocation<'_>,
    ) -> Option<(LocalRead, Answer)> {
        if is_available(write.database) || io.env.disk().is_full() || self.memory_view().is_out_of_memory() {
            return None;
        }
        let replica = local_leader(&mut self.replicas, &self.forwarders, group)?;
        if !can_read_at_once(replica, io.env, write, &mut false) {
            return None;
        }
        let cx = &mut self.shared.context(io);
        let time = replica.read_time(cx, || false)?;
        replica.machine.set_clock(cx.env.wall());
        let mut db = replica.machine.keyspace_mut()?.database(write.database, time);
        let answer = command::unchanging::answer(write.spec, &write.args, &db)?;
        base::mark!("unchanging_write_is_a_read");
        if let Answer::Fixed(_) = answer {
            db.touch(write.args[1]);
        }
        Some((LocalRead { group, time, round: cx.confirm(group, &mut replica.raft) }, answer))
    }

    /// Appends the reply to a write that `begin_unchanging_write` has just permitted to `out`.
    pub fn answer_unchanging_write(
        &mut self,
        env: &mut Env,
        (read, answer): (&LocalRead, Answer),
        write: &Invocation<'_>,
        out: &mut Vec<u8>,
    ) {
        match answer {
            Answer::Fixed(reply) => out.extend_from_slice(reply),
            Answer::Read(spec) => self.run_local_read(env, read, &Invocation { spec, ..write.clone() }, out),
        }
    }

    /// The fast path for DBSIZE: counts a shard's keys, if the local replica leads and nothing blocks the
    /// read.
    #[inline]
    pub fn count_local_keys(
        &mut self,
        io: &mut Io,
        group: GroupId,
        invocation: &Invocation<'_>,
    ) -> Option<(LocalRead, u64)> {
        let replica = local_leader(&mut self.replicas, &self.forwarders, group)?;
        if replica.locks().blocks_read(invocation)
            || replica.wait_queue.yields_to_waiter(invocation, &mut false)
        {
            return None;
        }
        let (machine, slots) = (&replica.machine, &self.view.slots);
        if machine.checks_routing() {
            // A shard that has been split rejects every command without keys, because such a command doesn't
            // say which slots it expects. The count is right if the shard has the slots that this node's view
            // names.
            let has_expected_slots = machine
                .ownership()
                .is_some_and(|own| slots.has_splits() && slots.ends_at(group, own.slots.last));
            match machine.routing_error(&Op::Command(invocation.clone())) {
                None => {}
                Some(RequestError::Moved) if has_expected_slots => {
                    base::mark!("split_shard_counts_in_one_step")
                }
                Some(_) => return None,
            }
        }
        let read = LocalRead::begin(replica, &mut self.shared.context(io), invocation.spec)?;
        Some((read, replica.machine.keyspace_mut()?.database(invocation.database, read.time).len()))
    }
}

/// Whether nothing keeps a leader from reading a command's keys now. Sets `yields` like `begin_local_read`.
#[inline(always)]
fn can_read_at_once(replica: &mut Replica, env: &Env, command: &Invocation<'_>, yields: &mut bool) -> bool {
    if replica.locks().blocks_read(command) || replica.wait_queue.yields_to_waiter(command, yields) {
        return false;
    }
    let machine = &mut replica.machine;
    if machine.checks_routing() && machine.routing_error(&Op::Command(command.clone())).is_some()
        || machine.is_cold_command(command)
    {
        return false;
    }
    *yields = machine.is_long_command(command, env.config().inline_work_bytes_max);
    !*yields
}

/// The local replica of `group` if it is the serving leader, unless earlier requests still wait in the
/// group's forwarding session.
#[inline]
pub(crate) fn local_leader<'a>(
    replicas: &'a mut Replicas,
    forwarders: &[Forwarder],
    group: GroupId,
) -> Option<&'a mut Replica> {
    if !forwarders.get(group.0 as usize)?.is_empty() {
        return None;
    }
    replicas.get_mut(group).filter(|replica| replica.is_serving())
}

/// The usual size of a command's encoding. A buffer of this capacity rarely has to grow.
#[inline]
pub fn encoded_bytes_of(command: &Invocation<'_>) -> usize {
    8 + command.args.iter().map(|arg| arg.len() + 2).sum::<usize>()
}

#[inline]
pub(crate) fn encoded(op: &Op<'_>) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(op.commands().iter().map(encoded_bytes_of).sum());
    encode_op(&mut bytes, op);
    bytes
}
