//! `Env`: the context that every layer gets for I/O, time, randomness and measurement. State of any other
//! kind belongs to a layer.
//!
//! This file has the struct, the current time and the queue of effects. The methods of `Env` for links, the
//! WAL, clocks and traces are in `peer`, `wal`, `clock` and `trace`.

use crate::api::{Config, Effect, Level, SystemStats};
use crate::clock::ClockAgreement;
use crate::events::NodeEvent;
use crate::faults::Fault;
use crate::peer::Peer;
use crate::stats::Counters;
use crate::trace::Tracer;
use crate::wal::sync_policy::SyncPolicy;
use crate::wal::{DiskQueue, DiskRead, DiskWrite};
use base::{Duration, GroupId, NodeId, OrdMap, OrdSet, Outbox, ReplicaId, Rng, SessionId, Time, UnixMillis};
use shard::state_machine::WallClock;
use storage::{Op as DiskOp, Token};

mod access;

/// A gap of this length between inputs (many ticks) means that the process has stalled.
const STALL_THRESHOLD: Duration = Duration::from_millis(400);

/// The time allowed after a stall for processing the input that has queued up.
const STALL_RECOVERY: Duration = Duration::from_millis(200);

/// The minimum interval between repeats of a warning.
const WARN_INTERVAL: Duration = Duration::from_secs(10);

/// The context shared by all layers of a node.
#[derive(Debug)]
pub struct Env {
    /// The node's configuration.
    pub(crate) config: Config,
    /// This node.
    pub(crate) me: NodeId,
    /// The cluster version according to the local catalog. All members support this version.
    pub(crate) cluster_version: u32,
    /// Whether this incarnation has seen a cluster version at which it may serve.
    is_upgraded: bool,
    /// Whether `notify-keyspace-events` has classes that need `Dialect::DetailedEvents`.
    pub(crate) has_detailed_events: bool,
    /// This incarnation of this node.
    pub(crate) session: SessionId,
    /// The time of the current input.
    pub(crate) now: Time,
    /// The end of the recovery period after a stall.
    recovering_until: Time,
    /// Maps monotonic time to wall time.
    pub(crate) clock: WallClock,
    /// The node's only source of randomness.
    pub(crate) rng: Rng,
    /// Effects queued for the driver.
    pub(crate) effects: Vec<Effect>,
    /// The other members.
    pub(crate) peers: OrdMap<NodeId, Peer>,
    /// Members that others reach, while their link to this node fails in at least one direction.
    pub(crate) partitioned: Vec<NodeId>,
    /// This node's own faults.
    pub(crate) faults: Vec<Fault>,
    /// Whether a linked member reports a full disk or a memory limit.
    pub(crate) has_constrained_peer: bool,
    /// The operations of the next disk write.
    pub(crate) disk_ops: Vec<DiskOp>,
    /// The Raft tokens to report as persisted when the next disk write completes.
    pub(crate) persist_tokens: Vec<(GroupId, ReplicaId, u64)>,
    /// The completion targets of pending disk writes.
    pub(crate) disk_writes: OrdMap<Token, DiskWrite>,
    /// The purposes of pending disk reads.
    pub(crate) disk_reads: OrdMap<Token, DiskRead>,
    /// The queue of disk writes, and whether the disk is full.
    pub(crate) disk: DiskQueue,
    /// Decides which writes are synced.
    pub(crate) fsync: SyncPolicy,
    next_token: u64,
    /// The active request traces.
    pub(crate) tracer: Tracer,
    /// Statistics.
    pub(crate) counters: Counters,
    /// The driver's latest measurements of the process and its machine.
    pub(crate) system_stats: SystemStats,
    /// The last jump of the wall clock.
    pub(crate) clock_gap: crate::clock::ClockGap,
    /// Whether this node's clock differs too much from the others'.
    pub(crate) clock_skewed: bool,
    /// How this node's clock compares with the majority's.
    pub(crate) clock_agreement: ClockAgreement,
    /// The clock of available and local databases.
    pub(crate) local_clock: crate::local_clock::LocalClock,
    /// Whether all peer traffic is dropped, in both directions (DEBUG ISOLATE).
    pub(crate) isolated: bool,
    pub(crate) delay: crate::peer::delay::LinkDelay,
    /// The peers whose messages are dropped on arrival (DEBUG DROP).
    pub(crate) dropped_peers: OrdSet<NodeId>,
    /// Notable changes that the front end hasn't taken yet.
    pub(crate) events: Vec<NodeEvent>,
}

impl Env {
    /// Creates the context of a starting node.
    pub fn new(config: Config, session: SessionId, now: Time, wall: UnixMillis) -> Self {
        let rng = Rng::new(config.seed ^ (u64::from(session.node.0) << 32) ^ session.incarnation);
        Self {
            me: session.node,
            cluster_version: 0,
            is_upgraded: false,
            has_detailed_events: false,
            session,
            now,
            recovering_until: Time::ZERO,
            clock: WallClock::new(now, wall),
            rng,
            effects: Vec::new(),
            peers: OrdMap::new(),
            partitioned: Vec::new(),
            faults: Vec::new(),
            has_constrained_peer: false,
            disk_ops: Vec::new(),
            fsync: SyncPolicy::default(),
            persist_tokens: Vec::new(),
            disk_writes: OrdMap::new(),
            disk_reads: OrdMap::new(),
            disk: DiskQueue::default(),
            next_token: 0,
            tracer: Tracer::new(session.node),

            counters: Counters::default(),
            system_stats: SystemStats::default(),
            clock_gap: crate::clock::ClockGap::before(wall),
            clock_skewed: false,
            clock_agreement: ClockAgreement::default(),
            local_clock: Default::default(),
            isolated: false,
            delay: Default::default(),
            dropped_peers: OrdSet::new(),
            events: Vec::new(),
            config,
        }
    }

    /// Advances the current time, and detects stalls.
    #[inline]
    pub fn set_now(&mut self, now: Time) {
        if now > self.now.max(self.recovering_until) + STALL_THRESHOLD {
            self.recovering_until = now + STALL_RECOVERY;
        }
        self.now = self.now.max(now);
    }

    /// Whether the process has just resumed from a stall (stopped, swapped out, VM paused), so that its input
    /// is stale.
    pub fn just_resumed(&self) -> bool {
        self.now < self.recovering_until
    }

    /// The current wall time.
    pub fn wall(&self) -> UnixMillis {
        self.clock.read(self.now)
    }

    /// Queues an effect for the driver.
    #[inline]
    pub fn emit(&mut self, effect: Effect) {
        self.effects.push(effect);
    }

    /// Logs a message for the operator.
    pub fn log(&mut self, level: Level, text: impl Into<String>) {
        self.effects.push(Effect::Log(level, text.into()));
    }

    /// Makes the process exit with an error.
    pub fn fatal(&mut self, why: impl Into<crate::api::Fatal>) {
        self.effects.push(Effect::Fatal(why.into()));
    }

    /// Allocates a token for a disk request.
    pub fn disk_token(&mut self) -> Token {
        self.next_token += 1;
        Token(self.next_token)
    }

    /// Hands the queued output to the driver: one disk write, the peer frames and all other effects.
    pub fn flush(&mut self, out: &mut Outbox<Effect>) {
        self.flush_disk();
        for (to, peer) in &mut self.peers {
            peer.encode_heartbeats();
            if !peer.frame.is_empty() {
                self.effects.push(Effect::Peer { to: *to, bytes: peer.take_frame() });
            }
        }
        self.delay_outbound();
        for effect in self.effects.drain(..) {
            out.push(effect);
        }
    }

    /// Periodic work.
    pub fn tick(&mut self) {
        self.disk.group_commit.stop_waiting();
        self.tick_fsync();
        self.tracer.expire_remote(self.now, self.config.request_timeout);
    }

    /// The newest cluster version that this node agrees to. A node that was started to set
    /// `cluster-version-hold` agrees to no newer version until the hold is set.
    pub fn offered_version(&self) -> u32 {
        let config = &self.config;
        if config.hold_cluster_version { self.cluster_version } else { config.cluster_version_max }
    }
}

/// Rate-limits a warning that was last issued at `last`. If the warning is due, returns true and updates
/// `last`.
pub fn should_warn(last: &mut Option<Time>, now: Time) -> bool {
    let is_due = last.is_none_or(|at| now.since(at) >= WARN_INTERVAL);
    if is_due {
        *last = Some(now);
    }
    is_due
}
