//! Reads of the applied state: at once under the leader's lease, after a round of asking where there is none, or at their place in the log
//! behind what their client has asked for before.

use super::Replica;
use super::locks::LOCKED;
use crate::hub::{Hub, ReadAgain, Verdict, Waiter, Work};
use crate::journey::Kind;
use crate::machine::Machine;
use crate::machine::gates::GONE_REPLY;
use crate::op::{Op, decode_op};
use crate::scratch::fetch::too_large;
use base::{GroupId, NodeId, UnixMillis};
use bytes::Bytes;
use raft::ReadRefusal;

/// A read that belongs behind so many of a batch's operations, and is answered there: what came behind it on its
/// connection may be in the same batch.
pub(super) type PlacedRead = (usize, Read);

/// A read that waits.
#[derive(Clone, Debug)]
pub(super) struct Read {
    pub(super) waiter: Waiter,
    pub(super) query: Bytes,
    /// Behind how many entries it may still come for the sake of those who have waited for what it sees.
    pub(super) turns: u8,
}

impl Read {
    /// The node through whose lane it came, if it did.
    fn gateway(&self) -> Option<NodeId> {
        match self.waiter {
            Waiter::Remote { session, .. } => Some(session.node),
            _ => None,
        }
    }
}

/// What is moved on from one who waits to another comes to rest after so many entries, or is seen on its way.
const TURNS: u8 = 4;

impl Replica {
    /// The time at which a read may be answered at once; `None` if it must wait for something.
    #[inline]
    pub fn read_time(&mut self, hub: &mut Hub) -> Option<UnixMillis> {
        if !self.serves() {
            return None;
        }
        // What was acknowledged in this term is applied here, and what was before is below the term's first entry: under
        // the lease, the applied state is the newest that anybody has seen, however much more is committed already.
        self.raft.lease_read(hub.now).ok()?;
        hub.counters.lease_reads += 1;
        self.shard_time(hub)
    }

    /// The shard's time for a read: never beyond the logged ceiling, nor beyond a proposal that is still to be applied,
    /// so that nobody sees a key expired and then alive. `None` if an entry must be applied first, such as one that moves the ceiling on.
    pub(super) fn shard_time(&mut self, hub: &mut Hub) -> Option<UnixMillis> {
        if self.is_rewinding() || self.machine.is_concluding() {
            return None;
        }
        let wall = self.time(hub);
        let volatile = self.machine.next_expiry().is_some();
        if volatile && wall > self.machine.ceiling {
            self.tick(hub);
            return None;
        }
        let proposed = self.inflight.front().map_or(self.machine.ceiling, |first| first.time);
        let time = wall.min(self.machine.ceiling).min(proposed).max(self.machine.time);
        self.last_time = self.last_time.max(time);
        Some(time)
    }

    /// Proposes nothing but the present time, once.
    pub(super) fn tick(&mut self, hub: &mut Hub) {
        if !self.keeps_house() {
            self.batch_keeps_house = true;
            self.write(hub, Waiter::Nobody, &Op::Tick);
        }
    }

    /// Takes a read that can't be answered at once. `ordered`: it comes behind writes of its own lane that are on
    /// their way, as what sees something that is being taken does anyway.
    pub fn read(&mut self, hub: &mut Hub, waiter: Waiter, query: Bytes, ordered: bool) {
        self.take_read(hub, Read { waiter, query, turns: TURNS }, ordered);
    }

    /// Looks anew at a read whose turn has come: somebody else may be served before it.
    pub(crate) fn read_again(&mut self, hub: &mut Hub, (waiter, query, turns): ReadAgain) {
        self.take_read(hub, Read { waiter, query, turns }, false);
    }

    fn take_read(&mut self, hub: &mut Hub, mut read: Read, ordered: bool) {
        let is_taken = self.waitlist.is_trying()
            && decode_op(&mut &read.query[..]).is_ok_and(|query| self.is_being_taken(&query));
        // Who may send something meanwhile reads at this place of the log, or would see what it did later.
        if !is_taken || !waits_alone(hub, read.waiter) {
            read.turns = 0;
        }
        let comes_last = ordered || is_taken;
        // An earlier read of its lane that still waits would see more than this one, and may be of the same client.
        let earlier = read.gateway().filter(|_| !comes_last).and_then(|gateway| self.last_placed(gateway));
        let behind = (comes_last || earlier.is_some()) && !self.is_settled();
        if !self.serves() {
            hub.tell(self.group, read.waiter, Verdict::Elsewhere(Some(Work::Read(read.query))));
        } else if self.hides_query(&read.query, behind) {
            self.keep_waiting(hub, read);
        } else if let Some((entry, at)) = earlier.filter(|_| self.raft.lease_read(hub.now).is_ok()) {
            // Not behind all that has come since, or the reads of a busy lane would wait for each other for ever.
            let reads = self.inflight.get_mut(entry).map_or(&mut self.batch_reads, |entry| &mut entry.reads);
            reads.insert(at + 1, (reads[at].0, read));
        } else if behind {
            // At its place in the log it needs no lease: the entry is committed after the read was asked for, so it
            // sees all that was done before. An entry that is on its way may have been committed before, and tells
            // that only as long as nobody else can lead.
            if self.batch.is_empty() && self.raft.lease_read(hub.now).is_err() {
                self.write(hub, Waiter::Nobody, &Op::Tick);
            }
            self.place(read);
        } else {
            self.attempt(hub, read);
        }
    }

    /// Has a read answered behind everything that is on its way at the moment, and before whatever comes.
    pub(super) fn place(&mut self, read: Read) {
        if !self.batch.is_empty() {
            self.batch_reads.push((self.batch_waiters.len(), read));
        } else if let Some(last) = self.inflight.back_mut() {
            last.reads.push((last.waiters.len(), read));
        }
    }

    /// Where the last read of this gateway's lane has its place: in which entry under way (the batch is behind them), and as which of its reads.
    pub(crate) fn last_placed(&self, gateway: NodeId) -> Option<(usize, usize)> {
        let proposed = self.inflight.iter().map(|entry| &entry.reads).enumerate();
        proposed.chain([(self.inflight.len(), &self.batch_reads)]).rev().find_map(|(entry, reads)| {
            Some((entry, reads.iter().rposition(|(_, read)| read.gateway() == Some(gateway))?))
        })
    }

    /// Whether some read asks a majority at the moment.
    pub fn has_rounds(&self) -> bool {
        !self.rounds.is_empty()
    }

    /// Whether a read that came through this gateway's lane asks a majority at the moment.
    pub(crate) fn asks_majority_for(&self, gateway: NodeId) -> bool {
        self.rounds.values().any(|read| read.gateway() == Some(gateway))
    }

    pub(super) fn attempt(&mut self, hub: &mut Hub, read: Read) {
        match self.raft.lease_read(hub.now) {
            Ok(_) => {
                hub.counters.lease_reads += 1;
                self.answer(hub, read);
            }
            Err(ReadRefusal::NeedsRound) => {
                hub.counters.round_reads += 1;
                if hub.journeys.is_on() {
                    hub.journeys.note_for(hub.now, &read.waiter, self.group, Kind::Confirms, 0);
                }
                self.next_round += 1;
                self.raft.request_read(self.next_round);
                self.rounds.insert(self.next_round, read);
                hub.dirty.push(self.group);
            }
            Err(_) => hub.tell(self.group, read.waiter, Verdict::Elsewhere(Some(Work::Read(read.query)))),
        }
    }

    /// A read meets a lock. One that came by a lane has been looked at there, and others behind it may be on their way.
    pub(super) fn keep_waiting(&mut self, hub: &mut Hub, read: Read) {
        if matches!(read.waiter, Waiter::Remote { .. }) {
            hub.tell(self.group, read.waiter, Verdict::Refused(Bytes::from_static(LOCKED)));
        } else {
            self.park(hub, read.waiter, Work::Read(read.query));
        }
    }

    /// Answers a read that may see the applied state.
    pub(super) fn answer(&mut self, hub: &mut Hub, read: Read) {
        if self.hides_query(&read.query, false) {
            return self.keep_waiting(hub, read);
        }
        let Some(time) = self.shard_time(hub) else {
            // The ceiling is being moved on by an entry of the present batch, or of one under way.
            if self.is_settled() {
                self.write(hub, Waiter::Nobody, &Op::Tick);
            }
            if self.hides_query(&read.query, true) {
                return self.keep_waiting(hub, read);
            }
            self.place(read);
            return;
        };
        read_now(&mut self.machine, hub, self.group, read, time);
    }

    /// This copy leads no more: reads that wait for a majority are asked elsewhere.
    pub(super) fn strand_reads(&mut self, hub: &mut Hub) {
        let mut stranded: Vec<Read> = std::mem::take(&mut self.rounds).into_values().collect();
        stranded.extend(std::mem::take(&mut self.reads).into_values().flatten());
        for read in stranded {
            hub.tell(self.group, read.waiter, Verdict::Elsewhere(Some(Work::Read(read.query))));
        }
    }
}

/// Whether nothing of a read's client is taken before the read is answered.
fn waits_alone(hub: &mut Hub, waiter: Waiter) -> bool {
    match waiter {
        Waiter::Client(ticket) | Waiter::Exec(ticket) => {
            hub.clients.of(ticket).is_some_and(|client| client.held)
        }
        _ => false,
    }
}

/// Answers a read from the state as it is.
pub(super) fn read_now(machine: &mut Machine, hub: &mut Hub, group: GroupId, read: Read, time: UnixMillis) {
    if !machine.ledger.locks().is_empty()
        && decode_op(&mut &read.query[..]).is_ok_and(|op| machine.is_locked(&op))
    {
        base::mark!("a_placed_read_met_a_lock");
        return hub.tell(group, read.waiter, Verdict::Refused(Bytes::from_static(LOCKED)));
    }
    if !machine.gates.is_empty() && decode_op(&mut &read.query[..]).is_ok_and(|op| machine.is_barred(&op)) {
        return hub.tell(group, read.waiter, Verdict::Refused(Bytes::from_static(GONE_REPLY)));
    }
    if hub.journeys.is_on() {
        hub.journeys.note_for(hub.now, &read.waiter, group, Kind::Read, 0);
    }
    hub.note_slow(group, read.waiter, &read.query, &[(hub.now, Kind::Read, 0)]);
    machine.set_clock(hub.wall());
    match decode_op(&mut &read.query[..]) {
        Ok(Op::Command(invocation)) => {
            let (mut reply, seed) = (Vec::new(), hub.rng.next_u64());
            machine.read(&invocation, time, seed, &mut reply);
            hub.tell_done(group, read.waiter, &reply);
        }
        Ok(Op::Offered { invocation, .. }) => {
            let (mut reply, seed) = (Vec::new(), hub.rng.next_u64());
            machine.read_for(&invocation, true, time, seed, &mut reply);
            hub.tell_done(group, read.waiter, &reply);
        }
        Ok(Op::Transaction(transaction)) => {
            let (mut outcome, seed) = (Vec::new(), hub.rng.next_u64());
            machine.read_transaction(&transaction, time, seed, &mut outcome);
            hub.tell_done(group, read.waiter, &outcome);
        }
        // How far meta has come.
        Ok(Op::Meta(b"")) => hub.tell_done(group, read.waiter, &machine.applied.0.to_le_bytes()),
        Ok(Op::Walk { database, from }) => match machine.walk(database, from, time) {
            Some(page) => hub.tell_done(group, read.waiter, &page),
            None => hub.tell(group, read.waiter, Verdict::Refused(too_large())),
        },
        Ok(Op::Fetch(wanted)) => match machine.fetch(&wanted, time) {
            Some(answer) => hub.tell(group, read.waiter, Verdict::Fetched(Box::new(answer))),
            None => hub.tell(group, read.waiter, Verdict::Refused(too_large())),
        },
        _ => {
            let error = Bytes::from_static(b"-ERR a node of another release asked something unknown\r\n");
            hub.tell(group, read.waiter, Verdict::Refused(error));
        }
    }
    hub.hear(machine);
}
