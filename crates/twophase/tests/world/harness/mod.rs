//! A deterministic simulation: coordinators, shards with replicated logs, and a network that loses,
//! duplicates, delays and reorders. A leader may crash, losing some uncommitted entries, or be deposed and
//! keep running. Executions, commits and reverts are journaled and checked after every step.

pub mod chaos;
pub mod checker;
pub mod clients;
pub mod shards;
pub mod store;

use base::codec::{Decode, Encode};
use base::{Core, Duration, GroupId, NodeId, OrdMap, OrdSet, Outbox, Rng, SessionId, Time, UnixMillis};
use bytes::Bytes;
use clients::Client;
use shards::SimShard;
use twophase::bugs::Bugs;
use twophase::coordinator::{Effect, Input};
use twophase::{Coordinator, CoordinatorConfig, Operation, Outcome, Reply, Request, Requester, TxId};

pub fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub fn shard(number: u32) -> GroupId {
    GroupId(number)
}

/// Fault injection rates.
#[derive(Clone, Debug)]
pub struct Faults {
    /// Lost messages per thousand.
    pub lost: u64,
    /// Duplicated messages per thousand.
    pub duplicated: u64,
    /// The maximum message delay.
    pub delay: Duration,
    /// Rejected proposals per thousand.
    pub not_proposed: u64,
}

#[derive(Clone, Debug)]
enum Event {
    Request(GroupId, Bytes),
    Reply(Requester, Bytes),
    Committed(GroupId, u64),
    NotProposed(GroupId, u64, u64),
    Lead(GroupId),
    WakeShard(GroupId),
    WakeCoordinator(NodeId),
    Call(usize),
}

/// A message.
#[derive(Clone, Debug)]
pub enum Sent {
    Request(GroupId, Request),
    Reply(Requester, Reply),
}

/// Which messages a test holds back.
type Filter = Box<dyn Fn(&Sent) -> bool>;

/// An action that a test has scheduled.
type Call = Box<dyn FnOnce(&mut World)>;

pub struct World {
    pub now: Time,
    pub rng: Rng,
    pub faults: Faults,
    /// The permille of the queries whose results are deferred.
    pub deferred: u64,
    /// The permille of those that are refused for lack of room.
    pub refused: u64,
    /// The permille of the windows that no lease covers, and that must be validated.
    pub unleased: u64,
    pub bugs: Bugs,
    pub shards: OrdMap<GroupId, SimShard>,
    pub coordinators: OrdMap<NodeId, Coordinator>,
    incarnations: OrdMap<NodeId, u64>,
    pub clients: OrdMap<u64, Client>,
    events: OrdMap<(Time, u64), Event>,
    calls: Vec<Option<Call>>,
    next_event: u64,
    next_ticket: u64,
    /// Events that were handled.
    pub steps: u64,
    /// The first violation found.
    pub violation: Option<String>,
    /// Record violations instead of panicking.
    pub tolerant: bool,
    /// The wall-clock time at the start of the simulation.
    pub wall_at_start: u64,
    /// Everything that was sent and not lost, in order.
    pub sent: Vec<(Time, Sent)>,
    /// Shards that no message reaches or leaves.
    pub isolated: OrdSet<GroupId>,
    filters: Vec<Filter>,
    held_back: Vec<Sent>,
    /// The journaled steps of each transaction on each shard, and how much of each journal that covers.
    outcomes: OrdMap<TxId, OrdMap<GroupId, Vec<store::Step>>>,
    journal_checked: OrdMap<GroupId, usize>,
    pub configure_shard: fn(&mut twophase::ParticipantConfig),
    pub configure_coordinator: fn(&mut CoordinatorConfig),
}

impl World {
    pub fn new(seed: u64, shards: u32, coordinators: u32) -> Self {
        Self::with(seed, shards, coordinators, Bugs::default(), |_| {}, |_| {})
    }

    pub fn with(
        seed: u64,
        shards: u32,
        coordinators: u32,
        bugs: Bugs,
        configure_shard: fn(&mut twophase::ParticipantConfig),
        configure_coordinator: fn(&mut CoordinatorConfig),
    ) -> Self {
        let mut world = Self {
            now: Time::from_millis(1),
            rng: Rng::new(seed),
            faults: Faults { lost: 0, duplicated: 0, delay: ms(2), not_proposed: 0 },
            deferred: 0,
            refused: 0,
            unleased: 0,
            bugs,
            shards: OrdMap::new(),
            coordinators: OrdMap::new(),
            incarnations: OrdMap::new(),
            clients: OrdMap::new(),
            events: OrdMap::new(),
            calls: Vec::new(),
            next_event: 0,
            next_ticket: 0,
            steps: 0,
            violation: None,
            tolerant: false,
            wall_at_start: 10_000_000_000,
            sent: Vec::new(),
            isolated: OrdSet::new(),
            filters: Vec::new(),
            held_back: Vec::new(),
            outcomes: OrdMap::new(),
            journal_checked: OrdMap::new(),
            configure_shard,
            configure_coordinator,
        };
        for number in 1..=shards {
            world.shards.insert(shard(number), SimShard::new(bugs));
            world.lead(shard(number));
        }
        for number in 1..=coordinators {
            world.start_coordinator(NodeId(number));
        }
        world
    }

    /// The wall clock of a node or shard: each is off by a little.
    pub fn wall(&self, of: u32) -> UnixMillis {
        let clock = self.wall_at_start + self.now.as_nanos() / 1_000_000;
        UnixMillis(clock + u64::from(of) * 7)
    }

    pub fn fail(&mut self, what: String) {
        if !self.tolerant {
            let last = self.sent.len().saturating_sub(30);
            for (at, sent) in &self.sent[last..] {
                println!("{:>9} {sent:?}", at.as_nanos() / 1000);
            }
            panic!("{what}\nafter {} steps, at {:?}", self.steps, self.now);
        }
        self.violation.get_or_insert(what);
    }

    // Coordinators.

    pub fn start_coordinator(&mut self, node: NodeId) {
        let start = self.incarnations.entry(node).or_default();
        *start += 1;
        let session = SessionId { node, incarnation: *start };
        let mut config = CoordinatorConfig::new(session);
        config.bugs = self.bugs;
        (self.configure_coordinator)(&mut config);
        self.coordinators.insert(node, Coordinator::new(config));
        let wall = self.wall(node.0);
        self.step_coordinator(node, Input::WallClock(wall));
        let groups: Vec<GroupId> = self.shards.keys().copied().collect();
        for group in groups {
            self.step_coordinator(node, Input::SyncClock(group));
        }
    }

    /// Crashes a coordinator. Its waiting clients never get a reply.
    pub fn kill_coordinator(&mut self, node: NodeId) {
        self.coordinators.remove(&node);
    }

    pub fn step_coordinator(&mut self, node: NodeId, input: Input) {
        let Some(coordinator) = self.coordinators.get_mut(&node) else { return };
        let mut out = Outbox::new();
        coordinator.step(self.now, input, &mut out);
        coordinator.flush(self.now, &mut out);
        coordinator.check();
        if let Some(at) = coordinator.deadline() {
            self.schedule(at, Event::WakeCoordinator(node));
        }
        for effect in out.drain() {
            match effect {
                Effect::Request { to, request } => self.send_request(to, &request),
                Effect::Done { ticket, outcome } => self.done(ticket, outcome),
            }
        }
    }

    fn done(&mut self, ticket: u64, outcome: Outcome) {
        let now = self.now;
        let Some(client) = self.clients.get_mut(&ticket) else { return };
        let answered_before = client.ended.is_some();
        client.ended = Some(now);
        client.outcome = Some(outcome);
        client.steps = self.steps;
        if answered_before {
            self.fail(format!("client {ticket} was answered twice"));
        }
    }

    pub fn new_ticket(&mut self) -> u64 {
        self.next_ticket += 1;
        self.next_ticket
    }

    // The network.

    /// Holds back matching messages from now on.
    pub fn hold(&mut self, filter: impl Fn(&Sent) -> bool + 'static) {
        self.filters.push(Box::new(filter));
    }

    /// Removes all filters and sends the held messages in order.
    pub fn release(&mut self) {
        self.filters.clear();
        for sent in std::mem::take(&mut self.held_back) {
            self.send(sent);
        }
    }

    /// Removes and returns the first matching held message.
    pub fn take_back(&mut self, filter: impl Fn(&Sent) -> bool) -> Option<Sent> {
        let at = self.held_back.iter().position(filter)?;
        Some(self.held_back.remove(at))
    }

    /// Removes and returns all matching held messages.
    pub fn take_back_all(&mut self, filter: impl Fn(&Sent) -> bool) -> Vec<Sent> {
        let (taken, left) = std::mem::take(&mut self.held_back).into_iter().partition(filter);
        self.held_back = left;
        taken
    }

    /// Delivers the matching held messages, keeping the filters.
    pub fn release_only(&mut self, filter: impl Fn(&Sent) -> bool) {
        for sent in self.take_back_all(filter) {
            self.deliver(sent);
        }
    }

    /// Removes all filters and drops the held messages.
    pub fn lose_held_back(&mut self) {
        self.filters.clear();
        self.held_back.clear();
    }

    pub fn send_request(&mut self, to: GroupId, request: &Request) {
        self.send(Sent::Request(to, request.clone()));
    }

    pub fn send_reply(&mut self, to: Requester, reply: &Reply) {
        self.send(Sent::Reply(to, reply.clone()));
    }

    fn send(&mut self, sent: Sent) {
        if self.filters.iter().any(|filter| filter(&sent)) {
            return self.held_back.push(sent);
        }
        self.deliver(sent);
    }

    /// Sends a message, bypassing the filters.
    pub fn deliver(&mut self, sent: Sent) {
        for at in self.arrivals() {
            self.sent.push((self.now, sent.clone()));
            let event = match &sent {
                Sent::Request(to, request) => Event::Request(*to, request.to_bytes()),
                Sent::Reply(to, reply) => Event::Reply(*to, reply.to_bytes()),
            };
            self.schedule(at, event);
        }
    }

    fn arrivals(&mut self) -> Vec<Time> {
        let count = if self.rng.chance(self.faults.lost, 1000) {
            0
        } else if self.rng.chance(self.faults.duplicated, 1000) {
            2
        } else {
            1
        };
        let longest = self.faults.delay.as_nanos() as u64;
        (0..count)
            .map(|copy| {
                // A duplicate may be very late.
                let scale = if copy > 0 && self.rng.chance(1, 4) { 300 } else { 1 };
                self.now + Duration::from_nanos(self.rng.between(longest / 10, longest) * scale)
            })
            .collect()
    }

    fn schedule(&mut self, at: Time, event: Event) {
        self.next_event += 1;
        self.events.insert((at.max(self.now), self.next_event), event);
    }

    pub fn schedule_commit(&mut self, at: Time, group: GroupId, term: u64) {
        self.schedule(at, Event::Committed(group, term));
    }

    pub fn schedule_not_proposed(&mut self, group: GroupId, term: u64, token: u64) {
        self.schedule(self.now, Event::NotProposed(group, term, token));
    }

    pub fn schedule_lead(&mut self, at: Time, group: GroupId) {
        self.schedule(at, Event::Lead(group));
    }

    pub fn wake_shard(&mut self, at: Time, group: GroupId) {
        self.schedule(at, Event::WakeShard(group));
    }

    /// Schedules a test action.
    pub fn call(&mut self, after: Duration, what: impl FnOnce(&mut World) + 'static) {
        self.calls.push(Some(Box::new(what)));
        let at = self.now + after;
        self.schedule(at, Event::Call(self.calls.len() - 1));
    }

    // Time.

    pub fn run(&mut self, duration: Duration) {
        let end = self.now + duration;
        while self.step_until(end) {}
        self.now = end;
    }

    /// Runs until the condition holds.
    pub fn run_until(&mut self, what: &str, longest: Duration, is: impl Fn(&World) -> bool) {
        let end = self.now + longest;
        while !is(self) {
            assert!(self.step_until(end), "{what} isn't so after {longest:?}");
        }
    }

    /// Handles one event that is due before `end`.
    pub fn step_until(&mut self, end: Time) -> bool {
        let Some((&(at, _), _)) = self.events.first_key_value() else { return false };
        if at > end || self.violation.is_some() {
            return false;
        }
        let Some((_, event)) = self.events.pop_first() else { return false };
        self.now = at;
        self.steps += 1;
        match event {
            Event::Request(to, bytes) => {
                let request = Request::from_bytes(bytes).expect("a request reads back");
                if !self.isolated.contains(&to) {
                    self.handle_request(to, request);
                }
            }
            Event::Reply(to, bytes) => {
                let reply = Reply::from_bytes(bytes).expect("an answer reads back");
                match to {
                    _ if self.isolated.contains(&reply.from) => {}
                    Requester::Coordinator(session)
                        if self.incarnations.get(&session.node) == Some(&session.incarnation) =>
                    {
                        self.step_coordinator(session.node, Input::Reply(reply));
                    }
                    Requester::Coordinator(_) => {}
                    Requester::Shard(group) => self.handle_reply(group, reply),
                }
            }
            Event::Committed(group, term) => self.committed(group, term),
            Event::NotProposed(group, term, token) => self.not_proposed(group, term, token),
            Event::Lead(group) => self.lead(group),
            Event::WakeShard(group) => self.shard_wakes(group),
            Event::WakeCoordinator(node) => {
                let due =
                    self.coordinators.get(&node).and_then(Core::deadline).is_some_and(|due| due <= self.now);
                if due {
                    let wall = self.wall(node.0);
                    self.step_coordinator(node, Input::WallClock(wall));
                }
            }
            Event::Call(at) => {
                if let Some(call) = self.calls[at].take() {
                    call(self);
                }
            }
        }
        true
    }

    /// Ends all faults: no message loss, low latency, and a quorum on every shard.
    pub fn heal(&mut self) {
        self.release();
        self.faults = Faults { lost: 0, duplicated: 0, delay: ms(2), not_proposed: 0 };
        self.isolated.clear();
        let groups: Vec<GroupId> = self.shards.keys().copied().collect();
        for group in groups {
            self.shards.get_mut(&group).expect("it is there").has_quorum = true;
            self.forget_deposed(group);
            self.resume(group);
        }
    }

    /// Checks that no transaction has different outcomes on two shards or executes twice. Only a new step
    /// in a journal can change the verdict on its transaction.
    pub fn check_atomicity(&mut self) {
        use store::Step;
        let mut faults = Vec::new();
        for (group, shard) in &self.shards {
            let checked = self.journal_checked.insert(*group, shard.store.journal.len()).unwrap_or(0);
            for (id, step) in &shard.store.journal[checked..] {
                let shards = self.outcomes.entry(*id).or_default();
                shards.entry(*group).or_default().push(*step);
                let has = |step| shards.values().any(|steps| steps.contains(&step));
                if has(Step::Committed) && has(Step::Reverted) {
                    faults.push(format!("{id:?} was committed here and reverted there: {shards:?}"));
                }
                if shards.values().any(|steps| steps.len() > 2) {
                    faults.push(format!("{id:?} was executed twice on a shard: {shards:?}"));
                }
            }
        }
        faults.into_iter().for_each(|fault| self.fail(fault));
    }

    /// Operations that were put into logs so far.
    pub fn logged(&self, is: impl Fn(&Operation) -> bool) -> usize {
        self.shards.values().flat_map(|shard| &shard.logged).filter(|operation| is(operation)).count()
    }
}
