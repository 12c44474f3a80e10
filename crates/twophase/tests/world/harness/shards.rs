//! Simulated shards: a log that commits in order after a delay, a leader that can be lost along with
//! uncommitted entries, and single-shard commands.

use super::store::{Action, DB, Store, Undo, encode, locks_of};
use super::{World, ms};
use base::codec::{Decode, Encode};
use base::{GroupId, Outbox, Time};
use bytes::Bytes;
use std::collections::VecDeque;
use twophase::bugs::Bugs;
use twophase::participant::{Effect, Input, Window};
use twophase::{
    Operation, Participant, ParticipantConfig, Reply, ReplyBody, Request, TxId, TxnStatus, TxnTable,
};

/// An entry in a shard's log.
#[derive(Clone, Debug)]
pub enum Entry {
    Transactional(u64, Operation),
    SingleShard(u64, Vec<Action>),
}

pub struct SimShard {
    pub table: TxnTable<Undo>,
    pub store: Store,
    pub leader: Option<Leader>,
    /// Deposed leaders that still believe they lead, with their applied state.
    deposed: Vec<(Leader, TxnTable<Undo>, Store)>,
    term: u64,
    pub has_quorum: bool,
    /// Extra commit latency.
    pub commit_delay: base::Duration,
    /// The transaction operations that were committed.
    pub logged: Vec<Operation>,
}

pub struct Leader {
    pub participant: Participant,
    uncommitted: VecDeque<Entry>,
    next_commit: Time,
    /// Read barriers, each with the number of entries that it still waits for.
    barriers: Vec<(u64, usize)>,
    /// Commands on one shard that wait for locks.
    pub waiting: Vec<(u64, Vec<Action>)>,
}

impl SimShard {
    pub fn new(bugs: Bugs) -> Self {
        let mut table = TxnTable::default();
        table.bugs = bugs;
        Self {
            table,
            store: Store::default(),
            leader: None,
            deposed: Vec::new(),
            term: 0,
            has_quorum: true,
            commit_delay: ms(0),
            logged: Vec::new(),
        }
    }
}

/// The leader that receives an input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Which {
    Leader,
    Deposed(usize),
}

impl World {
    /// Installs a new leader that has applied all committed entries. Its table is reloaded from a snapshot.
    pub fn lead(&mut self, group: GroupId) {
        let mut config = ParticipantConfig::new(group);
        config.bugs = self.bugs;
        (self.configure_shard)(&mut config);
        let (now, wall, bugs) = (self.now, self.wall(group.0), self.bugs);
        let shard = self.shards.get_mut(&group).expect("it is there");
        if shard.leader.is_some() {
            return;
        }
        if bugs == Bugs::default() {
            shard.table = TxnTable::from_bytes(shard.table.to_bytes()).expect("a ledger reads back");
        }
        shard.term += 1;
        let participant = Participant::new(config);
        let leader = Leader {
            participant,
            uncommitted: VecDeque::new(),
            next_commit: now,
            barriers: Vec::new(),
            waiting: Vec::new(),
        };
        shard.leader = Some(leader);
        self.step_shard(group, Which::Leader, Input::WallClock(wall));
        self.step_shard(group, Which::Leader, Input::BecameLeader);
    }

    /// Removes the leader. The next leader commits a random prefix of its uncommitted entries, and the rest
    /// is lost.
    pub fn lose_leader(&mut self, group: GroupId, stays_alive: bool) {
        let shard = self.shards.get_mut(&group).expect("it is there");
        let Some(mut leader) = shard.leader.take() else { return };
        let kept = self.rng.below(leader.uncommitted.len() as u64 + 1) as usize;
        let before = (shard.table.clone(), shard.store.clone());
        let entries: Vec<Entry> = leader.uncommitted.drain(..).take(kept).collect();
        for entry in entries {
            self.apply(group, entry, false);
        }
        let shard = self.shards.get_mut(&group).expect("it is there");
        if stays_alive {
            shard.deposed.push((leader, before.0, before.1));
        }
        // No new leader is elected until the lease has expired.
        let at = self.now + ms(300);
        self.schedule_lead(at, group);
    }

    pub fn forget_deposed(&mut self, group: GroupId) {
        self.shards.get_mut(&group).expect("it is there").deposed.clear();
    }

    pub fn handle_request(&mut self, group: GroupId, request: Request) {
        let which = self.pick_recipient(group);
        self.step_shard(group, which, Input::Request(request));
    }

    pub fn handle_reply(&mut self, group: GroupId, reply: Reply) {
        let which = self.pick_recipient(group);
        self.step_shard(group, which, Input::Reply(reply));
    }

    pub fn shard_wakes(&mut self, group: GroupId) {
        let wall = self.wall(group.0);
        let due = |participant: &Participant| participant.deadline().is_some_and(|at| at <= self.now);
        let Some(shard) = self.shards.get(&group) else { return };
        if shard.leader.as_ref().is_some_and(|leader| due(&leader.participant)) {
            self.step_shard(group, Which::Leader, Input::WallClock(wall));
        }
    }

    /// Usually the current leader, sometimes a deposed one.
    fn pick_recipient(&mut self, group: GroupId) -> Which {
        let shard = &self.shards[&group];
        if !shard.deposed.is_empty() && (shard.leader.is_none() || self.rng.chance(1, 3)) {
            return Which::Deposed(shard.deposed.len() - 1);
        }
        Which::Leader
    }

    fn step_shard(&mut self, group: GroupId, which: Which, input: Input) {
        let now = self.now;
        let mut out = Outbox::new();
        let shard = self.shards.get_mut(&group).expect("it is there");
        let (leader, table) = match which {
            Which::Leader => (shard.leader.as_mut(), &shard.table),
            Which::Deposed(at) => match shard.deposed.get_mut(at) {
                Some((leader, table, _)) => (Some(leader), &*table),
                None => (None, &shard.table),
            },
        };
        let Some(leader) = leader else { return };
        leader.participant.step(now, table, input, &mut out);
        leader.participant.flush(now, table, &mut out);
        if self.bugs == Bugs::default() {
            leader.participant.check(table);
        }
        if let Some(at) = leader.participant.deadline() {
            self.wake_shard(at, group);
        }
        for effect in out.drain() {
            self.handle_effect(group, which, effect);
        }
    }

    fn handle_effect(&mut self, group: GroupId, which: Which, effect: Effect) {
        match effect {
            Effect::Propose { token, operation } => {
                let read_back = Operation::from_bytes(operation.to_bytes()).expect("an operation reads back");
                assert_eq!(read_back, operation);
                if which == Which::Leader {
                    if self.rng.chance(self.faults.not_proposed, 1000) {
                        let term = self.shards[&group].term;
                        return self.schedule_not_proposed(group, term, token);
                    }
                    self.propose(group, Entry::Transactional(token, operation));
                }
            }
            Effect::Reply { to, reply } => self.send_reply(to, &reply),
            Effect::Request { to, request } => self.send_request(to, &request),
            Effect::Barrier { token } => {
                if which != Which::Leader {
                    return;
                }
                let leader = self.shards.get_mut(&group).and_then(|shard| shard.leader.as_mut());
                let Some(leader) = leader else { return };
                match leader.uncommitted.len() {
                    0 => self.pass(group, token),
                    count => leader.barriers.push((token, count)),
                }
            }
            Effect::Serve { to, read, query, hold, is_leased, .. } => {
                if self.refused > 0 && self.rng.chance(self.refused, 1000) {
                    let body = ReplyBody::ReadRejected { read, rejection: twophase::Rejection::NoRoom };
                    return self.send_reply(to, &Reply { from: group, body });
                }
                let shard = &self.shards[&group];
                let store = match which {
                    Which::Leader => &shard.store,
                    Which::Deposed(at) => &shard.deposed[at].2,
                };
                let result = store.query(&query);
                let is_deferred = self.deferred > 0 && self.rng.chance(self.deferred, 1000);
                if is_leased && !is_deferred {
                    let body = ReplyBody::Served { read, hold, result };
                    return self.send_reply(to, &Reply { from: group, body });
                }
                let (token, delay) = (self.rng.next_u64(), base::Duration::from_millis(self.rng.below(300)));
                let hold = if is_leased { hold } else { base::Duration::ZERO };
                let leader = self.shards.get_mut(&group).and_then(|shard| shard.leader.as_mut());
                if let Some(leader) = leader.filter(|_| which == Which::Leader) {
                    leader.participant.record_result(read, token, None);
                }
                let reply = |progress| Reply {
                    from: group,
                    body: ReplyBody::Deferred { read, hold, token, progress },
                };
                if !is_deferred {
                    return self.send_reply(to, &reply(twophase::Progress::Done(result)));
                }
                self.send_reply(to, &reply(twophase::Progress::Pending));
                let done = reply(twophase::Progress::Done(result));
                self.call(delay, move |world| world.send_reply(to, &done));
            }
            // A deposed leader gets no confirmation.
            Effect::Validate { to, read, .. } if which == Which::Leader => {
                self.send_reply(to, &Reply { from: group, body: ReplyBody::Validated { read } })
            }
            Effect::Validate { .. } => {}
            Effect::LocksReleased => {
                let Some(leader) = self.shards.get_mut(&group).and_then(|shard| shard.leader.as_mut()) else {
                    return;
                };
                for (ticket, actions) in std::mem::take(&mut leader.waiting) {
                    self.handle_single_shard(group, ticket, actions);
                }
            }
        }
    }

    fn pass(&mut self, group: GroupId, token: u64) {
        // The lease is renewed continuously, and is shorter than the time until a new leader.
        let is_leased = self.unleased == 0 || !self.rng.chance(self.unleased, 1000);
        let window = Some(if is_leased { Window::Leased(self.now + ms(250)) } else { Window::Validated });
        self.step_shard(group, Which::Leader, Input::BarrierPassed { token, window });
    }

    // The log.

    fn propose(&mut self, group: GroupId, entry: Entry) {
        let delay = ms(1) + base::Duration::from_micros(self.rng.below(3_000));
        let shard = self.shards.get_mut(&group).expect("it is there");
        let delay = delay + shard.commit_delay;
        let Some(leader) = shard.leader.as_mut() else { return };
        leader.uncommitted.push_back(entry);
        leader.next_commit = leader.next_commit.max(self.now + delay);
        let (at, term) = (leader.next_commit, shard.term);
        self.schedule_commit(at, group, term);
    }

    pub fn not_proposed(&mut self, group: GroupId, term: u64, token: u64) {
        if self.shards[&group].term == term {
            self.step_shard(group, Which::Leader, Input::NotProposed { token });
        }
    }

    /// Commits and applies the oldest uncommitted entry.
    pub fn committed(&mut self, group: GroupId, term: u64) {
        let shard = self.shards.get_mut(&group).expect("it is there");
        if shard.term != term || !shard.has_quorum {
            return;
        }
        let Some(entry) = shard.leader.as_mut().and_then(|leader| leader.uncommitted.pop_front()) else {
            return;
        };
        // A barrier created while this entry is applied doesn't wait for it.
        let mut passed = Vec::new();
        if let Some(leader) = self.shards.get_mut(&group).and_then(|shard| shard.leader.as_mut()) {
            leader.barriers.retain_mut(|(token, count)| {
                *count -= 1;
                if *count == 0 {
                    passed.push(*token);
                }
                *count > 0
            });
        }
        self.apply(group, entry, true);
        for token in passed {
            self.pass(group, token);
        }
    }

    /// Resumes committing after the quorum is restored.
    pub fn resume(&mut self, group: GroupId) {
        let shard = &self.shards[&group];
        let (term, count) = (shard.term, shard.leader.as_ref().map_or(0, |leader| leader.uncommitted.len()));
        for _ in 0..count {
            let at = self.now + ms(1);
            self.schedule_commit(at, group, term);
        }
    }

    fn apply(&mut self, group: GroupId, entry: Entry, leads: bool) {
        let shard = self.shards.get_mut(&group).expect("it is there");
        match entry {
            Entry::Transactional(token, operation) => {
                shard.logged.push(operation.clone());
                let status: Option<TxnStatus> = shard.table.apply(operation, &mut shard.store);
                self.check_atomicity();
                if leads {
                    self.step_shard(group, Which::Leader, Input::Applied { token, status });
                }
            }
            Entry::SingleShard(ticket, actions) => {
                let allowed = locks_of(&actions)
                    .iter()
                    .all(|lock| shard.table.allows(lock.database, lock.key.as_deref(), lock.mode));
                if !allowed && !self.bugs.locks_unchecked {
                    if leads {
                        self.handle_single_shard(group, ticket, actions);
                    }
                    return;
                }
                let result = shard.store.run(TxId::default(), &encode(&actions)).expect("it is not refused");
                if leads {
                    self.complete_single_shard(ticket, group, result.0);
                }
            }
        }
    }

    // Commands on one shard.

    /// A list and its version, if it can be read without waiting.
    pub fn peek(&self, group: GroupId, key: &Bytes) -> Option<(Vec<u64>, u64)> {
        let shard = &self.shards[&group];
        let seen = shard.leader.is_some() && shard.table.allows(DB, Some(key), twophase::Mode::Shared);
        seen.then(|| shard.store.lists.get(key).cloned().unwrap_or_default())
    }

    pub fn handle_single_shard(&mut self, group: GroupId, ticket: u64, actions: Vec<Action>) {
        let changes = actions.iter().any(|action| matches!(action, Action::Append(..)));
        let shard = self.shards.get_mut(&group).expect("it is there");
        let Some(leader) = shard.leader.as_mut() else { return };
        let (participant, table, unseen) = (&leader.participant, &shard.table, self.bugs.locks_unchecked);
        let allowed = locks_of(&actions).iter().all(|lock| match lock.mode {
            twophase::Mode::Exclusive if !unseen => participant.allows_write(table, DB, lock.key.as_deref()),
            mode => table.allows(DB, lock.key.as_deref(), mode),
        });
        if !allowed {
            leader.waiting.push((ticket, actions));
        } else if changes {
            self.propose(group, Entry::SingleShard(ticket, actions));
        } else {
            let result: Bytes = shard.store.query(&encode(&actions));
            self.complete_single_shard(ticket, group, result);
        }
    }
}
