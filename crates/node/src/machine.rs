//! A group's state machine: what its log's entries do. Pure: the same entries give the same state, the same replies and
//! the same snapshots on every replica.
//!
//! Around the state itself (a shard's keyspace, or the meta group's records) it keeps what makes a distributed command
//! behave as one on a single machine: the group's time, and what every gateway's session has done already.

use crate::events::{note_lookups, tell_misses};
use crate::locking::KeyOf;
use crate::look_ahead::{look_ahead_in_batch, look_ahead_in_command, look_ahead_in_transaction};
use crate::meta::databases::is_available;
use crate::meta::{Meta, MetaCommand};
use crate::op::{
    BadBatch, BatchReader, Evicted, Invocation, Op, Provenance, Transaction, Wanted, What, seed_of,
};
use crate::replica::locks::LOCKED;
use crate::scatter::{run_alone, run_part};
use crate::scratch::fetch::{self, SCRATCH_BYTES_MAX};
use crate::scratch::replay::carry_out;
use crate::transactions::CHANGING;
use available::{Available, remove_expired};
use base::codec::{Decode, Encode, Encoder};
use base::database::{Database, Kind};
use base::{Index, NodeId, Time, UnixMillis, invariant};
use bytes::Bytes;
use command::Error;
use gates::{GONE, GONE_REPLY, Gates};
use keyspace::{Before, Keyspace};
use resp::Writer;
use std::collections::{BTreeMap, VecDeque};
use twophase::{Finding, Ledger};

/// Available databases.
pub(crate) mod available;
/// Databases that are closed.
pub(crate) mod gates;
/// What a transaction over several shards does here.
pub(crate) mod shard;
/// The state written down in pieces, and read again.
mod snapshots;

/// How far ahead of a batch's time the group's ceiling is logged, in milliseconds. Reads never pass the ceiling, and a
/// new leader starts at it, so a key may expire this much too early after a change of leader, and never lives again.
pub const CEILING_AHEAD_MS: u64 = 250;

/// A snapshot waits while what it would have to say of prepared transactions takes more than this.
const LEDGER_BYTES_MAX: u64 = 8 << 20;

/// A group's state, and how far it has come.
#[derive(Debug)]
pub struct Machine {
    /// What the group keeps.
    pub state: State,
    /// The last entry that was applied.
    pub applied: Index,
    /// The group's time: never goes back, equal on all replicas at equal `applied`.
    pub time: UnixMillis,
    /// No read or write sees a later time than this before it is moved on by another entry.
    pub ceiling: UnixMillis,
    /// What a shard knows of transactions over several shards.
    pub(crate) ledger: Ledger<Before>,
    /// Databases that it takes nothing for.
    pub(crate) gates: Gates,
    /// In a node's own group, what its available databases need beside the keyspace.
    pub(crate) available: Option<Box<Available>>,
    /// Keys that such transactions have changed whose outcome was applied, while somebody waits for keys.
    pub(crate) stirred: Vec<KeyOf>,
    /// Databases that such transactions have emptied.
    pub(crate) emptied: Vec<base::DatabaseId>,
    sessions: BTreeMap<NodeId, Session>,
    /// How many operations have changed something since this copy came to life; not part of the state.
    pub changes: u64,
    scratch: Vec<u8>,
    /// Whether a read is answered between two operations of one entry.
    pub(crate) in_entry: bool,
    snapshot_header: Option<Vec<u8>>,
    /// What is broken on purpose.
    #[cfg(feature = "bugs")]
    pub bugs: crate::api::Bugs,
}

/// What a group keeps.
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "nearly all are shards, and every command goes through one")]
pub enum State {
    /// Group 0.
    Meta(Box<Meta>),
    /// A shard.
    Shard(Keyspace),
    /// Nothing yet: a new copy, until its leader has sent a snapshot.
    Blank,
}

/// What one gateway has done in this group since its last start.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Session {
    start: u64,
    last: u64,
    /// Replies from the lowest sequence that the gateway still waits for.
    replies: VecDeque<(u64, Bytes)>,
}

/// What came of one operation of a batch.
#[derive(Debug)]
pub enum Outcome<'a> {
    /// It took effect; its reply.
    Done(&'a [u8]),
    /// It had taken effect before; the reply of that time, unless the gateway had said that it needs it no more.
    Repeated(Option<Bytes>),
    /// It didn't: an earlier write of its lane is missing.
    Gap,
    /// It didn't: the gateway has been started anew since.
    Stale,
    /// It didn't: a transaction over several shards holds a key of it, or its database is closed; what its client hears.
    Barred(&'static [u8]),
    /// It was about such a transaction; what is known of it then.
    Found(Option<Finding>),
}

impl Machine {
    /// The state before the first entry.
    pub fn new(state: State) -> Self {
        Self {
            state,
            applied: Index::ZERO,
            time: UnixMillis(0),
            ceiling: UnixMillis(0),
            ledger: Ledger::default(),
            gates: Gates::default(),
            available: None,
            stirred: Vec::new(),
            emptied: Vec::new(),
            sessions: BTreeMap::new(),
            changes: 0,
            scratch: Vec::new(),
            in_entry: false,
            snapshot_header: None,
            #[cfg(feature = "bugs")]
            bugs: crate::api::Bugs::default(),
        }
    }

    /// Applies one batch and tells the outcome of each operation, by its place in the batch and with whose it was, together with
    /// the state that it has left.
    ///
    /// # Errors
    /// If this release can't read the batch. Every replica of the same release meets the same, so the node must stop:
    /// to go on would be to diverge.
    pub fn apply(
        &mut self,
        index: Index,
        batch: &[u8],
        mut tell: impl FnMut(&mut Self, usize, Option<Provenance>, Outcome<'_>),
    ) -> Result<(), BadBatch> {
        self.advance(index);
        let mut batch = BatchReader::new(batch)?;
        self.time = self.time.max(batch.time);
        self.ceiling = self.ceiling.max(self.time.plus(CEILING_AHEAD_MS));
        let (mut place, mut seen) = (0, 0usize);
        loop {
            if place >= seen
                && let State::Shard(keyspace) = &self.state
            {
                let available = self.available.as_deref().map(|available| &available.store);
                seen = place.saturating_add(look_ahead_in_batch(keyspace, available, batch.rest()));
            }
            let Some((provenance, op)) = batch.next()? else { break };
            if let Op::Transactional(operation) = op {
                let seed = seed_of(batch.seed, place as u64);
                let finding = self.transactional(operation, seed)?;
                tell(self, place, provenance, Outcome::Found(finding));
                place += 1;
                continue;
            }
            if let Op::Word(word) = op {
                self.hear(word)?;
                tell(self, place, provenance, Outcome::Done(b""));
                place += 1;
                continue;
            }
            // What only some copies know would make them differ. Who is asked for it refuses it; see `release`.
            if let Op::Meta(command) = op
                && MetaCommand::from_bytes(Bytes::copy_from_slice(command)).is_err()
            {
                return Err(BadBatch("a change of what the cluster agrees on"));
            }
            match self.admit(provenance) {
                Admission::Run if self.is_barred(&op) => {
                    base::mark!("a_closed_database_was_asked_for");
                    self.bar(provenance, GONE_REPLY);
                    tell(self, place, provenance, Outcome::Barred(GONE_REPLY));
                }
                // Who leads has looked, and what it has proposed keeps this order. Should it ever not, nothing happens.
                Admission::Run if !self.ledger.locks().is_empty() && self.is_locked(&op) => {
                    base::mark!("a_plain_operation_met_a_lock_when_applied");
                    self.bar(provenance, LOCKED);
                    tell(self, place, provenance, Outcome::Barred(LOCKED));
                }
                Admission::Run => {
                    self.scratch.clear();
                    self.run(&op, seed_of(batch.seed, place as u64));
                    self.changes += u64::from(self.keyspace_mut().is_some_and(Keyspace::take_dirty));
                    if let Some(from) = provenance {
                        self.complete(from);
                    }
                    if let Some(available) = &mut self.available {
                        available.end_large_batch();
                    }
                    let reply = std::mem::take(&mut self.scratch);
                    tell(self, place, provenance, Outcome::Done(&reply));
                    self.scratch = reply;
                }
                Admission::Answer(outcome) => tell(self, place, provenance, outcome),
            }
            place += 1;
        }
        if let Some(available) = &mut self.available {
            available.end_batch();
        }
        Ok(())
    }

    /// Applies an entry without operations. A new leader's first one raises the time to the ceiling: what any earlier
    /// leader has shown as expired stays so.
    pub fn apply_empty(&mut self, index: Index) {
        self.advance(index);
        self.time = self.time.max(self.ceiling);
        if let Some(available) = &mut self.available {
            available.forget_start();
        }
    }

    /// Steps over an entry that concerns only the group itself.
    pub fn skip(&mut self, index: Index) {
        self.advance(index);
    }

    fn advance(&mut self, index: Index) {
        invariant!(
            "entries are applied in order",
            index == self.applied.next(),
            "{index:?} {:?}",
            self.applied
        );
        self.applied = index;
        if let State::Shard(keyspace) = &mut self.state {
            keyspace.set_revision(index.0);
        }
    }

    /// Answers a read at `now`, a time that the caller has kept between [`Machine::time`] and the ceiling.
    pub fn read(&mut self, invocation: &Invocation<'_>, now: UnixMillis, seed: u64, to: &mut Vec<u8>) {
        self.read_for(invocation, false, now, seed, to);
    }

    /// As [`Machine::read`], perhaps for a client that waits and tries again.
    pub fn read_for(
        &mut self,
        invocation: &Invocation<'_>,
        has_waited: bool,
        now: UnixMillis,
        seed: u64,
        to: &mut Vec<u8>,
    ) {
        if !self.gates.is_empty() && self.is_barred(&Op::Command(invocation.clone())) {
            return Writer::new(to, invocation.protocol).error(GONE);
        }
        match &mut self.state {
            State::Shard(keyspace) if invocation.spec.place == command::Place::Cluster => {
                run_part(invocation, &keyspace.database(invocation.database, now), seed, to);
            }
            State::Shard(_) if invocation.spec.execute.is_none() => self.versions(invocation, now, to),
            State::Shard(keyspace) => {
                if let Err(Error::WouldBlock(_)) =
                    run_command(keyspace, None, invocation, has_waited, now, seed, to)
                {
                    push_words_to_wait_with(keyspace, invocation, now, to);
                }
                tell_misses(keyspace, std::slice::from_ref(invocation), now);
            }
            State::Meta(_) | State::Blank => {
                Writer::new(to, invocation.protocol).error("ERR this group answers no commands");
            }
        }
    }

    /// Tells the shard how late it is by the node's clock, for what is known of how keys are used.
    #[inline]
    pub fn set_clock(&mut self, wall: UnixMillis) {
        if let State::Shard(keyspace) = &mut self.state {
            keyspace.set_clock(wall);
        }
    }

    /// Answers a transaction that only reads, as [`Machine::read`].
    pub fn read_transaction(
        &mut self,
        transaction: &Transaction<'_>,
        now: UnixMillis,
        seed: u64,
        to: &mut Vec<u8>,
    ) {
        match &mut self.state {
            State::Shard(keyspace) => {
                if run_transaction(keyspace, None, transaction, true, now, seed, to) {
                    tell_misses(keyspace, &transaction.commands, now);
                }
            }
            State::Meta(_) | State::Blank => {}
        }
    }

    /// The version of each key, for WATCH, as little-endian numbers: the revision of its last change, 0 if it isn't there.
    fn versions(&mut self, invocation: &Invocation<'_>, now: UnixMillis, to: &mut Vec<u8>) {
        let State::Shard(keyspace) = &mut self.state else { return };
        let view = keyspace.database(invocation.database, now);
        for key in &invocation.words[1..] {
            let revision = view.facts(key).map_or(0, |facts| facts.revision);
            let changing = self.in_entry && revision == self.applied.0;
            to.extend_from_slice(&(if changing { CHANGING } else { revision }).to_le_bytes());
        }
    }

    /// What keys hold, for a command that runs elsewhere. Nothing if more would have to be copied than anybody may fetch.
    pub(crate) fn fetch(&mut self, wanted: &[Wanted<'_>], now: UnixMillis) -> Option<fetch::Answer> {
        let State::Shard(keyspace) = &mut self.state else { return None };
        let (mut keys, mut bytes) = (Vec::with_capacity(wanted.len()), 0);
        for wanted in wanted {
            let mut view = keyspace.database(wanted.database, now);
            let facts = view.facts(wanted.key);
            if wanted.what == What::Value
                && let Some(facts) = facts.filter(|facts| facts.kind == Kind::String)
            {
                bytes += facts.memory_bytes;
            }
            if bytes > SCRATCH_BYTES_MAX {
                return None;
            }
            let version = facts.map_or(0, |facts| facts.revision);
            let changing = self.in_entry && version == self.applied.0;
            keys.push(fetch::look(&mut view, wanted, if changing { CHANGING } else { version }));
        }
        Some(fetch::Answer { time: now, keys })
    }

    /// The last write of a session that took effect here.
    pub fn last_sequence(&self, session: base::SessionId) -> u64 {
        self.sessions
            .get(&session.node)
            .filter(|known| known.start == session.start)
            .map_or(0, |known| known.last)
    }

    /// The reply to a session's write, as long as the gateway waits for it.
    pub fn reply_of(&self, session: base::SessionId, sequence: u64) -> Option<Bytes> {
        let known = self.sessions.get(&session.node).filter(|known| known.start == session.start)?;
        known.replies.iter().find(|(kept, _)| *kept == sequence).map(|(_, reply)| reply.clone())
    }

    /// The keyspace, if this is a shard.
    pub fn keyspace(&self) -> Option<&Keyspace> {
        match &self.state {
            State::Shard(keyspace) => Some(keyspace),
            State::Meta(_) | State::Blank => None,
        }
    }

    /// The keyspace, to look at through a view.
    pub(crate) fn keyspace_mut(&mut self) -> Option<&mut Keyspace> {
        match &mut self.state {
            State::Shard(keyspace) => Some(keyspace),
            State::Meta(_) | State::Blank => None,
        }
    }

    /// The meta group's state, if this is that group.
    pub fn meta(&self) -> Option<&Meta> {
        match &self.state {
            State::Meta(meta) => Some(meta),
            State::Shard(_) | State::Blank => None,
        }
    }

    fn admit(&mut self, provenance: Option<Provenance>) -> Admission {
        let Some(from) = provenance else { return Admission::Run };
        #[cfg(feature = "bugs")]
        if self.bugs.forward_runs_twice {
            return Admission::Run;
        }
        let session = self.sessions.entry(from.session.node).or_default();
        if from.session.start < session.start {
            base::mark!("request_of_an_earlier_start");
            return Admission::Answer(Outcome::Stale);
        }
        if from.session.start > session.start {
            *session = Session { start: from.session.start, ..Session::default() };
        }
        while session.replies.front().is_some_and(|(sequence, _)| *sequence < from.floor) {
            session.replies.pop_front();
        }
        if from.sequence <= session.last {
            base::mark!("request_came_again");
            let kept = session.replies.iter().find(|(sequence, _)| *sequence == from.sequence);
            return Admission::Answer(Outcome::Repeated(kept.map(|(_, reply)| reply.clone())));
        }
        // What lies between must have been given up by the gateway, or must come first.
        if from.sequence > session.last.max(from.floor.saturating_sub(1)) + 1 {
            base::mark!("request_after_a_gap");
            return Admission::Answer(Outcome::Gap);
        }
        Admission::Run
    }

    /// An operation does nothing. A copy of it that comes later won't, either.
    fn bar(&mut self, provenance: Option<Provenance>, error: &[u8]) {
        self.scratch.clear();
        self.scratch.extend_from_slice(error);
        if let Some(from) = provenance {
            self.complete(from);
        }
    }

    fn complete(&mut self, from: Provenance) {
        let session = self.sessions.entry(from.session.node).or_default();
        session.last = session.last.max(from.sequence);
        session.replies.push_back((from.sequence, Bytes::copy_from_slice(&self.scratch)));
    }

    fn run(&mut self, op: &Op<'_>, seed: u64) {
        if let Op::Gate { database, number, turn } = op {
            let keys = self.turn_gate(*database, *number, *turn);
            return self.scratch.extend_from_slice(&keys.to_le_bytes());
        }
        let available = self.available.as_deref_mut();
        match (&mut self.state, op) {
            (State::Shard(keyspace), Op::Command(invocation)) => {
                // The reply says what came of it; a refused command has changed nothing.
                let _ =
                    run_command(keyspace, available, invocation, false, self.time, seed, &mut self.scratch);
            }
            (State::Shard(keyspace), Op::Offered { invocation, .. }) => {
                #[cfg(feature = "bugs")]
                if self.bugs.offers_run_twice {
                    let _ = run_command(keyspace, None, invocation, true, self.time, seed, &mut Vec::new());
                }
                // The reply says what came of it; a refused command has changed nothing.
                let _ =
                    run_command(keyspace, available, invocation, true, self.time, seed, &mut self.scratch);
            }
            (State::Shard(keyspace), Op::Expire(keys)) => {
                let mut available = available;
                for (database, key) in keys {
                    if self.ledger.allows(*database, Some(key), twophase::Mode::Exclusive) {
                        remove_expired(keyspace, available.as_deref_mut(), *database, key, self.time);
                    }
                }
            }
            (State::Shard(keyspace), Op::Evict(keys)) => {
                let free = |evicted: &&Evicted<'_>| {
                    self.ledger.allows(evicted.database, Some(evicted.key), twophase::Mode::Exclusive)
                };
                let mut available = available;
                for evicted in keys.iter().filter(free) {
                    match available.as_deref_mut() {
                        // It goes everywhere: copies that lack different keys would never be equal.
                        Some(available) if is_available(evicted.database) => {
                            available.evict(keyspace, evicted, self.time);
                        }
                        _ => {
                            keyspace.evict(evicted.database, evicted.key, evicted.revision, self.time);
                        }
                    }
                }
            }
            (State::Shard(keyspace), Op::Drop(database)) => {
                keyspace.drop_database(*database);
                self.gates.end(*database);
                if let Some(available) = available {
                    available.store.drop_database(*database);
                }
            }
            (State::Shard(keyspace), Op::Transaction(transaction)) => {
                look_ahead_in_transaction(keyspace, transaction);
                keyspace.hide_usage(true);
                #[cfg(feature = "bugs")]
                let blind = Transaction { watched: Vec::new(), ..transaction.clone() };
                #[cfg(feature = "bugs")]
                let transaction = if self.bugs.exec_ignores_watch { &blind } else { transaction };
                run_transaction(keyspace, available, transaction, true, self.time, seed, &mut self.scratch);
                keyspace.hide_usage(false);
            }
            (State::Meta(meta), Op::Meta(command)) => {
                let outcome = match MetaCommand::from_bytes(Bytes::copy_from_slice(command)) {
                    Ok(command) => meta.apply(command),
                    Err(_) => unreachable!("it was read before"),
                };
                let mut to = Encoder::new(&mut self.scratch);
                outcome.encode(&mut to);
                // So that a gateway can wait until its own copy of meta has come so far.
                to.u64(self.applied.0);
            }
            (_, Op::Refusal(reply)) => self.scratch.extend_from_slice(reply),
            (
                _,
                Op::Tick
                | Op::Fetch(_)
                | Op::Walk { .. }
                | Op::Transactional(_)
                | Op::Gate { .. }
                | Op::Word(_),
            ) => {}
            // An operation for the other kind of group does nothing, on every replica alike.
            (State::Shard(_), Op::Meta(_)) | (State::Meta(_) | State::Blank, _) => {}
        }
    }
}

enum Admission {
    Run,
    Answer(Outcome<'static>),
}

fn run_command(
    keyspace: &mut Keyspace,
    available: Option<&mut Available>,
    invocation: &Invocation<'_>,
    has_waited: bool,
    now: UnixMillis,
    seed: u64,
    to: &mut Vec<u8>,
) -> Result<(), Error> {
    let Invocation { spec, database, target, protocol, ref words } = *invocation;
    if let Some(available) = available
        && is_available(database)
    {
        return available.run(keyspace, invocation, now, seed, to);
    }
    look_ahead_in_command(keyspace, invocation);
    let mut view = keyspace.database(database, now);
    let reply = Writer::new(to, protocol);
    let mut context = command::Context {
        db: &mut view,
        database,
        target,
        args: words,
        reply,
        seed,
        has_waited,
        in_script: false,
    };
    let result = command::run(spec, &mut context);
    if spec.is_readonly() {
        note_lookups(&mut view, spec, words);
    }
    result
}

/// Appends to the reply of a read that found nothing the words with which its gateway is to try again, each behind its length (four
/// bytes, little-endian); nothing if those are the words that it came with.
fn push_words_to_wait_with(
    keyspace: &mut Keyspace,
    invocation: &Invocation<'_>,
    now: UnixMillis,
    to: &mut Vec<u8>,
) {
    let view = keyspace.database(invocation.database, now);
    let words = invocation.spec.blocking_words(&view, &invocation.words);
    push_words(words.unwrap_or_default(), to);
}

/// Appends words to the reply of a read that found nothing.
pub(crate) fn push_words(words: Vec<Vec<u8>>, to: &mut Vec<u8>) {
    for word in words {
        // Words come from requests, which are bounded far below 4 GiB.
        to.extend_from_slice(&(word.len() as u32).to_le_bytes());
        to.extend_from_slice(&word);
    }
}

/// Carries out a transaction. Its outcome is a byte, 1 if it took effect and 0 if a watched key had changed, and then every command's
/// reply, each behind its length (four bytes, little-endian); the gateway makes the client's reply of them. `alone`: no other shard
/// takes part, so a command over all shards is answered as to a client; otherwise with this shard's part, to be merged. Whether it took effect.
fn run_transaction(
    keyspace: &mut Keyspace,
    mut available: Option<&mut Available>,
    transaction: &Transaction<'_>,
    alone: bool,
    now: UnixMillis,
    seed: u64,
    to: &mut Vec<u8>,
) -> bool {
    let unchanged = transaction.watched.iter().all(|watched| {
        let facts = keyspace.database(watched.database, now).facts(watched.key);
        facts.map_or(0, |facts| facts.revision) == watched.version
    });
    to.push(u8::from(unchanged));
    if !unchanged {
        return false;
    }
    for (place, invocation) in transaction.commands.iter().enumerate() {
        let length_at = to.len();
        to.extend_from_slice(&[0; 4]);
        // Another mixing than that of a batch's places, so that no two commands of one batch draw alike.
        let seed = seed.rotate_left(32) ^ seed_of(0, place as u64 + 1);
        if invocation.spec.place == command::Place::Cluster && !invocation.spec.is_write() {
            let database = keyspace.database(invocation.database, now);
            let run = if alone { run_alone } else { run_part };
            run(invocation, &database, seed, to);
        } else {
            let _ = run_command(keyspace, available.as_deref_mut(), invocation, false, now, seed, to);
        }
        // Replies are bounded far below 4 GiB.
        let length = (to.len() - length_at - 4) as u32;
        to[length_at..length_at + 4].copy_from_slice(&length.to_le_bytes());
    }
    if let Some(effects) = &transaction.effects {
        carry_out(keyspace, available, effects.mutations(), now);
    }
    true
}

/// A wall clock that is read through the node's monotonic one: the driver tells the difference now and then.
#[derive(Clone, Copy, Debug, Default)]
pub struct WallClock {
    at: Time,
    wall: UnixMillis,
}

impl WallClock {
    /// Both clocks, read together.
    pub fn new(at: Time, wall: UnixMillis) -> Self {
        Self { at, wall }
    }

    /// The wall clock at `now`.
    pub fn read(&self, now: Time) -> UnixMillis {
        self.wall.plus(now.since(self.at).as_millis() as u64)
    }

    /// The microseconds beyond the millisecond that it shows.
    pub fn micros(&self, now: Time) -> u16 {
        (now.since(self.at).as_nanos() / 1000 % 1000) as u16
    }

    /// When the wall clock will show `wall`.
    pub fn when(&self, wall: UnixMillis) -> Time {
        self.at + base::Duration::from_millis(self.wall.until(wall))
    }
}

#[cfg(test)]
mod tests;
