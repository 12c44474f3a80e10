//! Replication of available databases. `gossip` decides which deltas and repairs go to which peer, and `crdt`
//! merges them. The local group's log lies between the two: a remote change is logged before it is merged,
//! and a local change is sent only after the log has committed it.
//!
//! `flush` drives everything, and `handle_gossip` takes peers' messages. `source` shows the local data to
//! gossip, `progress` reports how far local writes have spread, and `in_flight` limits the deltas in flight.

use crate::anti_entropy::RepairCommit;
use crate::catch_up::CatchUp;
use crate::collection::Collection;
use crate::incarnation::PendingIncarnation;
use crate::initial_sync::InitialSync;
use crate::local::{local_machine, local_store, try_propose_crdt_op};
use crate::retirement::RetirementPhase;
use base::{Duration, NodeId, OrdMap, Outbox, Term, Time};
use crdt::{MergeError, Rule};
use env::api::Level;
use env::environment::should_warn;
use env::wire::PeerMessage;
use env::{Env, Io};
use gossip::{Config, Delta, Effect, Gossip, Input, PeerState};
use in_flight::InFlight;
use multiraft::MultiRaft;
use shard::state_machine::crdt::{CrdtEvent, CrdtOp, CrdtState};
use source::{Delivered, GossipSource};
use std::collections::VecDeque;

mod in_flight;
mod progress;
mod source;

/// The local group's time is set back if it is further than this ahead of the majority's clocks. With a
/// smaller lead, the group's time waits for the clocks to catch up.
const TIME_AHEAD_MS_MAX: u64 = 60_000;

/// For this long after a rejected merge, incoming data is validated before it is logged.
const STRICT_PERIOD: Duration = Duration::from_secs(60);

/// The most bytes of deltas that are held until the local group's time has been set back.
const HELD_BYTES_MAX: usize = 16 << 20;

/// If a store rule isn't in force this long after it was proposed, the operation may have been lost.
const RULE_RETRY_INTERVAL: Duration = Duration::from_millis(100);

/// The replication state of available databases.
#[derive(Debug)]
pub struct Replicator {
    /// The progress of the initial sync.
    pub(crate) initial_sync: InitialSync,
    /// The progress of retiring ended incarnations.
    pub(crate) retirement: RetirementPhase,
    /// Set while this incarnation may still take a number.
    pub(crate) incarnation: Option<PendingIncarnation>,
    /// The commit of anti-entropy repairs.
    pub(crate) repair: RepairCommit,
    /// The progress of a returning node.
    pub(crate) catch_up: CatchUp,
    /// The garbage collection.
    pub(crate) collection: Collection,
    /// The time until which each removed node may still hand over its data; 0 once the handover has ended.
    pub(crate) handovers: OrdMap<NodeId, Time>,
    pub(crate) gossip: Gossip,
    effects: Outbox<Effect>,
    /// The deltas that are held until the local group's time has been set back. If they were dropped, gossip
    /// would ask for them again only after seconds, and later deltas would overtake them.
    held: Vec<Delta>,
    held_bytes: usize,
    members: Vec<NodeId>,
    /// The local group's term in which this incarnation got its origin.
    origin_term: Term,
    /// No store rule is proposed again before this time.
    rule_retry_at: Time,
    delivered: Delivered,
    in_flight: InFlight,
    /// Sampled times of this node's writes, by sequence number, for reporting replication lag.
    write_times: VecDeque<(Time, u64)>,

    warned_at: Option<Time>,
    /// The dots that a peer must have before this node may exit after its removal.
    handoff_target: Option<base::Context>,
    /// Whether a peer had all dots of `handoff_target` at the last check.
    is_handed_over: bool,
    /// Until this time incoming data is validated before it is logged, because a merge was rejected.
    strict_until: Option<Time>,
}

impl Replicator {
    /// A replicator that hasn't synced yet.
    pub fn new(env: &Env) -> Self {
        let me = env.me();
        let seed = env.config().seed ^ u64::from(me.0) << 32 ^ !env.session().incarnation;
        Self {
            initial_sync: InitialSync::default(),
            retirement: RetirementPhase::NotStarted,
            incarnation: None,
            repair: RepairCommit::default(),
            catch_up: CatchUp::default(),
            collection: Collection::default(),
            handovers: OrdMap::new(),
            gossip: Gossip::new(Config::new(me, seed)),
            effects: Outbox::new(),
            held: Vec::new(),
            held_bytes: 0,
            members: Vec::new(),
            origin_term: Term(0),
            rule_retry_at: Time::ZERO,
            delivered: Delivered::default(),
            in_flight: InFlight::default(),
            write_times: VecDeque::new(),

            warned_at: None,
            handoff_target: None,
            is_handed_over: false,
            strict_until: None,
        }
    }

    /// Passes the local group's CRDT events to gossip and executes gossip's effects. Also drives incarnation
    /// numbering and the initial sync.
    pub fn flush(&mut self, io: &mut Io, raft: &mut MultiRaft) {
        self.confirm_deltas(io.env, raft);
        let local = raft.view().local_group;
        let Some(replica) = raft.replica(local) else { return };
        if !raft.view().known {
            return;
        }
        if !replica.is_serving() {
            return raft.start_local_group(io.env);
        }
        // If the group is idle and has no origin, the operation that sets it was lost.
        let has_begun = replica.machine().available().is_none_or(CrdtState::has_origin);
        if self.origin_term != replica.raft().term() || (!has_begun && replica.is_idle()) {
            self.origin_term = replica.raft().term();
            return self.begin_incarnation(io, raft);
        }
        self.tick_incarnation(io, raft);
        self.tick_store_rules(io, raft);
        if !matches!(self.initial_sync, InitialSync::Done) {
            self.tick_initial_sync(io, raft);
        }
        let Some(replica) = raft.replica(local) else { return };
        let (agreed, clocks) = (io.env.local_wall(), io.env.clock_agreement());
        if (clocks.agree || clocks.correction_ms != 0 || agreed != io.env.wall())
            && (!replica.is_rewinding() || replica.is_idle())
            && replica.machine().time() > agreed.plus(TIME_AHEAD_MS_MAX)
        {
            base::mark!("local_group_time_rewound");
            let step_s = agreed.until(replica.machine().time()) / 1000;
            raft.local_group().rewind(io, agreed);
            let reason = format!("their time had run ahead of most clocks, and was set back by {step_s} s");
            return io.env.log(Level::Warn, format!("available and local databases: {reason}"));
        }
        let Some(available) = replica.machine().available() else { return };
        if replica.is_idle() {
            self.delivered = Delivered { bytes: available.received_bytes(), through_last_range: 0 };
        }
        let events = raft.local_group().take_crdt_events();
        self.feed_gossip(io, raft, events);
    }

    /// Periodic work.
    pub fn tick(&mut self, io: &mut Io, raft: &mut MultiRaft) {
        self.tick_catch_up(io, raft);
        self.tick_paused_merge(io.env, raft);
        self.tick_retirement(io, raft);
        self.tick_collection(io, raft);
    }

    /// Handles a peer's gossip message.
    pub fn handle_gossip(&mut self, env: &Env, raft: &mut MultiRaft, from: NodeId, message: gossip::Message) {
        if self.is_committing_repair(raft) && matches!(message, gossip::Message::Repair(_)) {
            return self.repair.defer(from, message);
        }
        self.step_gossip(env, raft, Input::Message { from, message });
    }

    /// Asks all peers for their version vectors now.
    pub fn query_version_vectors(&mut self, io: &mut Io, raft: &mut MultiRaft) {
        self.step_gossip(io.env, raft, Input::CompareAll);
        self.drain_gossip(io, raft);
    }

    /// When the replicator must be flushed next.
    pub fn deadline(&self) -> Option<Time> {
        self.gossip.deadline().into_iter().chain(self.in_flight.query_at).min()
    }

    /// Hands the local group's events and any change of the members to the gossip core, and executes its
    /// effects.
    fn feed_gossip(&mut self, io: &mut Io, raft: &mut MultiRaft, events: Vec<CrdtEvent>) {
        let now = io.env.now();

        let due = self.gossip.deadline().is_some_and(|at| at <= now);
        let members_changed = self.members != raft.view().gossip_members;
        if events.is_empty() && self.effects.is_empty() && self.held.is_empty() && !due && !members_changed {
            return;
        }
        let Some(machine) = local_machine(raft) else { return };
        let Some(data) = GossipSource::of(machine, self.delivered) else { return };
        if members_changed {
            self.members.clone_from(&raft.view().gossip_members);
            self.retirement = RetirementPhase::waiting(now, io.env.config());
            let members = Input::Members(self.members.clone());
            self.gossip.step(now, members, &data, &mut self.effects);
        }
        let mut rejected = None;
        for event in events {
            let input = match event {
                CrdtEvent::Delta(delta) => {
                    self.record_write_time(now, delta.dots.last);
                    if InFlight::bytes_max(io.env).is_some() {
                        self.in_flight.record(now, delta.dots, delta.bytes.len() as u64);
                    }
                    Input::LocalDelta(Delta { dots: delta.dots, bytes: delta.bytes })
                }
                CrdtEvent::Compared(number, differing) => Input::Compared { request_id: number, differing },
                CrdtEvent::Evicted(keys) => {
                    io.env.counters_mut().evicted +=
                        keys.iter().filter(|key| io.env.owns_key(key)).count() as u64;
                    continue;
                }
                CrdtEvent::Collected => {
                    self.collection.handle_collected();
                    continue;
                }
                CrdtEvent::Rejected(error) => {
                    rejected = Some(error.to_string());
                    continue;
                }
            };
            self.gossip.step(now, input, &data, &mut self.effects);
        }
        self.gossip.flush(now, &data, &mut self.effects);
        if let Some(reason) = rejected {
            self.handle_rejected_merge(io.env, raft, reason);
        }
        self.drain_gossip(io, raft);
    }

    /// Steps gossip. The effects are executed later.
    fn step_gossip(&mut self, env: &Env, raft: &MultiRaft, input: Input) {
        let Some(machine) = local_machine(raft) else { return };
        let Some(data) = GossipSource::of(machine, self.delivered) else { return };
        self.gossip.step(env.now(), input, &data, &mut self.effects);
    }

    /// Executes gossip's effects: sends its messages, and proposes remote changes to the local group.
    fn drain_gossip(&mut self, io: &mut Io, raft: &mut MultiRaft) {
        let mut effects = std::mem::take(&mut self.effects);
        let must_wait = awaits_rewind(io.env, raft);
        let released = if must_wait {
            Vec::new()
        } else {
            self.held_bytes = 0;
            std::mem::take(&mut self.held)
        };
        for effect in released.into_iter().map(Effect::Deliver).chain(effects.drain()) {
            let op = match effect {
                Effect::Send { to, message } => {
                    io.env.send(to, &PeerMessage::Gossip(message));
                    continue;
                }
                Effect::Deliver(delta) if must_wait && self.held_bytes < HELD_BYTES_MAX => {
                    self.held_bytes += size_of::<Delta>() + delta.bytes.len();
                    self.held.push(delta);
                    continue;
                }
                Effect::Deliver(delta)
                    if !raft.memory().has_room_for_delta(io.env, delta.bytes.len() as u64) =>
                {
                    base::mark!("delta_lacks_room");
                    let size = delta.bytes.len();
                    self.warn_replication(io.env, format!(
                        "a change of {size} bytes doesn't fit under this node's memory cap now; it will be fetched again"
                    ));
                    continue;
                }
                Effect::Deliver(Delta { bytes, .. }) => CrdtOp::Delta(bytes),
                Effect::DeliverRange { range, bytes } => CrdtOp::Range(range, bytes),
                Effect::Compare { request_id: number, parts, context } => {
                    CrdtOp::Compare { number, parts, context }
                }
                Effect::Warning { from, what } => {
                    self.warn_replication(io.env, format!("node {from} {what}"));
                    continue;
                }
                Effect::Dead(node) => {
                    raft.hint_node_lost(io.env, node);
                    continue;
                }
                Effect::Alive(_) => continue,
            };
            // Dropped data is fetched again by anti-entropy.
            if io.env.disk().is_full() || must_wait {
                continue;
            }
            if let Some(error) = self.validate_crdt_op(io.env, raft, &op) {
                self.handle_rejected_merge(io.env, raft, error.to_string());
                continue;
            }
            if let CrdtOp::Range(range, bytes) = &op
                && !self.reserve_range(io.env, raft, range, bytes)
            {
                continue;
            }
            let delivered = &mut self.delivered;
            if let CrdtOp::Delta(bytes) | CrdtOp::Range(_, bytes) = &op {
                delivered.bytes += bytes.len() as u64;
            }
            if let CrdtOp::Range(..) = op {
                delivered.through_last_range = delivered.bytes;
                self.repair.record_range();
            }
            try_propose_crdt_op(io, raft, &op);
        }
    }

    /// A peer's last reported state.
    pub(crate) fn peer_state(&self, node: NodeId) -> Option<&PeerState> {
        self.gossip.peer_state(node)
    }

    /// Whether ranges are being compared or fetched.
    pub(crate) fn is_fetching(&self) -> bool {
        self.gossip.progress().is_some()
    }

    /// How much the current repair has fetched.
    pub(crate) fn fetched(&self) -> u64 {
        self.gossip.progress().map_or(0, |progress| progress.done)
    }

    /// Enables the storage rules of the CRDT store. A store begins without rules, and a log entry enables
    /// each rule, so that the log of an earlier release replays with its original results.
    fn tick_store_rules(&mut self, io: &mut Io, raft: &mut MultiRaft) {
        let now = io.env.now();
        let Some(store) = local_store(raft).filter(|_| !raft.view().gossip_members.is_empty()) else {
            return;
        };
        let rules = [
            Rule::Annotations,
            Rule::StageRanges,
            Rule::Standalone(raft.view().gossip_members == [io.env.me()]),
            Rule::DeferFlushes,
            Rule::Generations,
            Rule::FieldTtls,
        ];
        let is_skipped = |rule| {
            matches!(rule, Rule::StageRanges) && base::bug!(io.env.config().bugs.merges_ranges_on_arrival)
        };
        let due = rules.map(|rule| (!store.is_enabled(rule) && !is_skipped(rule)).then_some(rule));
        if self.rule_retry_at <= now && due.iter().any(Option::is_some) {
            self.rule_retry_at = now + RULE_RETRY_INTERVAL;
            due.into_iter().flatten().for_each(|rule| try_propose_crdt_op(io, raft, &CrdtOp::Enable(rule)));
        }
    }

    /// Returns the error that merging `op` would meet, if a merge was rejected recently. Data that can't be
    /// merged is fetched again and again, and must not fill the log each time.
    fn validate_crdt_op(&self, env: &Env, raft: &MultiRaft, op: &CrdtOp) -> Option<MergeError> {
        let is_strict = self.strict_until.is_some_and(|until| env.now() < until);
        let store = local_store(raft).filter(|_| is_strict)?;
        let now = env.local_wall();
        match op {
            CrdtOp::Delta(bytes) => store.check_delta(bytes, now).err(),
            CrdtOp::Range(range, bytes) => store.check_range(range, bytes, now).err(),
            _ => None,
        }
    }

    fn handle_rejected_merge(&mut self, env: &mut Env, raft: &MultiRaft, reason: String) {
        self.strict_until = Some(env.now() + STRICT_PERIOD);
        self.warn_replication(env, reason);
        self.step_gossip(env, raft, Input::Rejected);
    }

    fn warn_replication(&mut self, env: &mut Env, reason: String) {
        if should_warn(&mut self.warned_at, env.now()) {
            env.log(Level::Warn, format!("available databases: {reason}"));
        }
    }
}

/// Whether the local group's time may be far ahead, and may be set back once the peers' clocks are known.
/// Merged at such a time, the peers' TTLs would seem to have ended before this node's writes.
fn awaits_rewind(env: &Env, raft: &MultiRaft) -> bool {
    let latest = env.local_wall().plus(crdt::Store::AHEAD_MS_MAX);
    env.peers().values().any(|peer| peer.is_up() && peer.is_clock_offset_outdated())
        || !env.clock_agreement().differ && local_machine(raft).is_some_and(|machine| machine.time() > latest)
}
