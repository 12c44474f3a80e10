//! Simulated processes: start, event loop turns, disk requests and exit. A turn mirrors the server's loop:
//! read the clock, step all queued inputs, flush once, and perform the effects in order.

use super::clock::error_ms;
use super::clock::{Clock, DRIFT_PPM_MAX};
use super::disk::SimDisk;
use super::flood::{COMMAND_COST, PEER_BYTE_COST};
use super::formation::Survey;
use super::grey_faults::GreyState;
use super::{AvailableDigest, Event, MILLI, Probe, Program, SECOND, Settings, World};
use crate::checkers::Violation;
use crate::workload::long_scripts;
use base::{GroupId, Index, NodeId, OrdMap, Outbox, ReplicaId, Rng, UnixMillis};
use node::api::{
    Addresses, ClientId, Config, Effect, Input, Level, LongOperation, LongWork, MigrateOutcome, PeerAddress,
    SystemStats,
};
use shard::scripting::ScriptTask;
use shard::state_machine::WallClock;
use std::collections::VecDeque;
use storage::{DiskRequest, OpenError, Options, Recovery, Store};

/// The most turns without input that a process may take in one second.
const IDLE_TURNS_MAX: u32 = 20_000;

/// Every turn with a multiple of this number ends with the node's invariant check. The check walks all of the
/// node's state: in every turn it would take nine tenths of the time, only to detect the same bugs slightly
/// earlier.
pub(super) const CHECKED_TURNS: u64 = 100;

/// A machine.
pub(super) struct Host<P> {
    /// The addresses of the host's node.
    pub addresses: Addresses,
    pub clock: Clock,
    pub disks: Vec<SimDisk>,
    /// The node that runs here, or last ran here.
    pub node: NodeId,
    /// The cluster that the host belongs to, or belonged to last.
    pub cluster: u128,
    pub process: Option<Process<P>>,
    /// Set from the removal of the host's node until its disks are erased.
    pub removal: Option<super::removal::Removal>,
    /// Identifies the current boot or join. Events with an earlier token are ignored.
    pub token: u64,
    /// The nonce of the join in progress.
    pub nonce: Option<u128>,
    /// The id of the host's data directory, used as the join nonce. As in the server, it survives restarts.
    pub directory_id: Option<u128>,
    /// The cluster that the host's empty directory is promised to.
    pub promise: Option<u128>,
    pub survey: Option<Survey>,
    /// The host that gets this host's next join request.
    pub next_target: usize,
    pub paused_until: Option<u64>,
    /// Whether the pause falls between a turn and its effects.
    pub pause_after_turn: bool,
    /// The reading at which the host's monotonic clock stands still during the pause, if it does.
    pub still_reading: Option<base::Time>,
    /// The time until which the host was last paused or down.
    pub stalled_until: u64,
    /// The cluster version of the previous release, until the host is upgraded.
    pub old_version: Option<u32>,
    pub disk_state: DiskState,
    pub grey: GreyState,
    pub rng: Rng,
}

/// The fault state of a host's disks.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct DiskState {
    /// The slowdown factor.
    pub slowness: u64,
    /// No batch completes before this time.
    pub hung_until: u64,
    /// True while a disk is full or failing.
    pub broken: bool,
    /// True if a disk was full or failing at any time since the process started, so that the process may
    /// exit.
    pub failing: bool,
    /// True if bits may have flipped since the disks were last wiped.
    pub corrupted: bool,
}

/// One incarnation of a node.
pub(super) struct Process<P> {
    /// An id that is unique within the run.
    pub incarnation: u64,
    pub program: P,
    /// The last reading of the wall clock that the node has received.
    wall_clock: WallClock,
    pub store: Store<SimDisk>,
    inbox: VecDeque<Input>,
    /// The time and token of the next scheduled turn.
    turn: Option<(u64, u64)>,
    busy_until: u64,
    /// The time that all turns of the process have taken.
    cpu_time: u64,
    idle_turns: (u64, u32),
    /// The requests that wait for the disk.
    pub disk_queue: Vec<DiskRequest>,
    /// The id and the requests of the batch that the disk is serving.
    pub batch: Option<(u64, Vec<DiskRequest>)>,
    /// Effects that a pause holds back.
    held_effects: Vec<Effect>,
    /// The peers that the node wants links to, and their hosts.
    pub peers: OrdMap<NodeId, usize>,
    /// The removed nodes, whose connections this node rejects.
    pub removed: Vec<NodeId>,
    pub stopping: bool,
    /// The times of the backup marks that the node was confirming after its last turn.
    pub marks: Vec<UnixMillis>,
    /// The states of the node's replicas after its last turn. Most turns change few of them.
    probes: OrdMap<GroupId, Probe>,
}

impl<P> Host<P> {
    pub(super) fn new(number: usize, settings: &Settings, rng: &mut Rng) -> Self {
        let mut rng = rng.fork();
        let address = |port: u32| format!("10.0.0.{}:{port}", number + 1);
        let ppm = rng.below(2 * DRIFT_PPM_MAX as u64) as i64 - DRIFT_PPM_MAX;
        let mut clock = Clock::new(rng.below(1_000_000 * SECOND), ppm);
        clock.wall_error_ms = rng.below(200) as i64 - 100;
        Self {
            addresses: Addresses { client: address(6379), peer: address(16379), http: address(8379) },
            clock,
            disks: (0..settings.mirrors)
                .map(|mirror| SimDisk::new(format!("disk {mirror} of host {number}")))
                .collect(),
            node: NodeId::NONE,
            cluster: 0,
            process: None,
            token: 0,
            nonce: None,
            directory_id: None,
            removal: None,
            promise: None,
            survey: None,
            next_target: 0,
            paused_until: None,
            pause_after_turn: false,
            still_reading: None,
            stalled_until: 0,
            old_version: settings.past.version(),
            disk_state: DiskState { slowness: 1, ..DiskState::default() },
            grey: GreyState::default(),
            rng,
        }
    }

    /// Restarts a monotonic clock that has stood still. The wall clock is corrected at once, because a wall
    /// clock that stays wrong is a separate fault.
    pub(super) fn restart_still_clock(&mut self, now: u64) {
        let Some(reading) = self.still_reading.take() else { return };
        self.clock.resume_from(now, reading);
        if let Some(process) = &mut self.process {
            process.inbox.push_front(Input::WallClock(self.clock.wall(now)));
        }
    }

    pub(super) fn is_paused(&self) -> bool {
        self.paused_until.is_some()
    }
}

impl<P: Program> World<P> {
    /// The number of terms in which each group has had a leader.
    pub fn leader_changes(&self) -> OrdMap<GroupId, usize> {
        self.elections.leader_changes()
    }

    /// Schedules the start of a process.
    pub(super) fn schedule_boot(&mut self, host: usize, at: u64) {
        let token = self.next_id();
        self.hosts[host].token = token;
        self.queue.schedule(at, Event::Boot { host, token });
    }

    pub(super) fn handle_boot(&mut self, host: usize, token: u64) {
        let this = &self.hosts[host];
        if token != this.token || this.process.is_some() {
            return;
        }
        let ready = this.disk_state.hung_until.max(this.paused_until.unwrap_or(0));
        if ready > self.now {
            return self.schedule_boot(host, ready + MILLI);
        }
        match self.open(host) {
            Ok((store, recovery)) if recovery.identity.is_none() => {
                // Bootstrapping and joining reopen the store.
                drop(store);
                self.bootstrap_or_join(host);
            }
            Ok((store, recovery)) => self.start(host, store, recovery, Vec::new()),
            Err(error) => self.handle_open_error(host, &error),
        }
    }

    pub(super) fn open(&mut self, host: usize) -> Result<(Store<SimDisk>, Recovery), OpenError> {
        let fake_sync = self.settings.bugs.acknowledge_before_fsync;
        let this = &mut self.hosts[host];
        this.disks.iter().for_each(|device| device.set_fake_sync(false));
        let options = Options {
            segment_bytes: self.settings.segment_bytes,
            salt: this.rng.next_u64() as u32,
            snapshot_sync_bytes: 4 << 10,
            reserve_bytes: self.settings.segment_bytes.min(32 << 10),
            recovered_bytes_max: self.settings.seed % 3 * (8 << 10),
            progress: None,
            forgets_missing_mirrors: self.settings.bugs.trusts_any_mirror,
        };
        let opened = Store::open(this.disks.iter().map(SimDisk::handle).collect(), options);
        this.disks.iter().for_each(|device| device.set_fake_sync(fake_sync));
        opened
    }

    fn handle_open_error(&mut self, host: usize, error: &OpenError) {
        self.log(|| format!("host {host} can't open its disks: {error}"));
        let state = self.hosts[host].disk_state;
        match error {
            OpenError::Unreadable { .. } | OpenError::Mismatch { .. } if state.corrupted => {
                self.replace(host)
            }
            OpenError::Io { .. } | OpenError::Full { .. } | OpenError::MirrorMissing { .. }
                if state.failing =>
            {
                self.schedule_boot(host, self.now + 300 * MILLI);
            }
            _ => self.report(Violation::new("disk", format!("host {host} can't open its disks: {error}"))),
        }
    }

    pub(super) fn start(
        &mut self,
        host: usize,
        store: Store<SimDisk>,
        mut recovery: Recovery,
        peers: Vec<PeerAddress>,
    ) {
        let identity = recovery.identity.as_ref().expect("an identity was written before");
        let (node, cluster) = (identity.node, identity.cluster);
        self.host_of.insert(node, host);
        self.check_one_cluster(host, cluster);
        for line in &recovery.warnings {
            self.log(|| format!("host {host} recovers: {line}"));
        }
        let (state, fake_sync) = (self.hosts[host].disk_state, self.settings.bugs.acknowledge_before_fsync);
        if let Some((group, why)) =
            recovery.groups.iter().find_map(|(group, found)| Some((group, found.damaged.clone()?)))
            && !state.corrupted
            && !fake_sync
        {
            let text =
                format!("host {host} lost its replica of {group} on a disk that was never corrupted: {why}");
            self.report(Violation::new("disk", text));
        }
        if self.settings.bugs.corrupt_tail_treated_as_torn {
            recovery.groups.values_mut().for_each(|group| group.uncertain_tail = None);
        }
        let incarnation = self.next_id();
        self.incarnations += 1;
        self.log(|| format!("host {host} starts as node {node}"));
        let this = &mut self.hosts[host];
        (this.node, this.cluster, this.nonce, this.stalled_until) = (node, cluster, None, self.now);
        (this.directory_id, this.survey) = (None, None);
        this.disk_state.failing = this.disk_state.broken;
        let config = Config {
            addresses: this.addresses.clone(),
            zone: self.settings.zone_of(host),
            seed: this.rng.next_u64(),
            cluster_version_max: this.old_version.unwrap_or(self.settings.config.cluster_version_max),
            // Host 2 never has a value cache, and host 3 only at times, so that digests compare both modes.
            value_cache: self.settings.config.value_cache.filter(|_| {
                this.old_version.is_none() && host != 2 && (host != 3 || incarnation.is_multiple_of(2))
            }),
            // Host 1 never forks, so that the digests compare forked with inline execution.
            inline_work_bytes_max: if host == 1 {
                u64::MAX
            } else {
                self.settings.config.inline_work_bytes_max
            },
            ..self.settings.config.clone()
        };
        let (now, wall) = (this.clock.monotonic(self.now), this.clock.wall(self.now));
        this.process = Some(Process {
            incarnation,
            program: P::start(config, recovery, peers, now, wall),
            wall_clock: WallClock::new(now, wall),
            store,
            inbox: VecDeque::new(),
            turn: None,
            busy_until: self.now,
            cpu_time: 0,
            idle_turns: (0, 0),
            disk_queue: Vec::new(),
            batch: None,
            held_effects: Vec::new(),
            peers: OrdMap::new(),
            removed: Vec::new(),
            stopping: false,
            marks: Vec::new(),
            probes: OrdMap::new(),
        });
        self.read_wall_clock(host, incarnation);
    }

    /// The process on `host`, if it is the given incarnation.
    pub(super) fn process(&mut self, host: usize, incarnation: u64) -> Option<&mut Process<P>> {
        self.hosts[host].process.as_mut().filter(|process| process.incarnation == incarnation)
    }

    pub(super) fn read_wall_clock(&mut self, host: usize, incarnation: u64) {
        if let Some(process) = self.process(host, incarnation) {
            let stats = SystemStats { cpu_us: (process.cpu_time / 1_000, 0), ..SystemStats::default() };
            process.inbox.push_back(Input::SystemStats(stats));
            let wall = self.hosts[host].clock.wall(self.now);
            self.inject(host, Input::WallClock(wall));
            self.locate_members(host);
            self.queue.schedule(self.now + SECOND * 9 / 10, Event::WallClock { host, incarnation });
        }
    }

    /// Queues an input for the host's process, if one is running.
    pub(super) fn inject(&mut self, host: usize, input: Input) {
        let delay = self.rngs.driver.between(1_000, 20_000);
        if let Some(process) = &mut self.hosts[host].process {
            process.inbox.push_back(input);
            self.schedule_turn(host, self.now + delay);
        }
    }

    pub(super) fn schedule_turn(&mut self, host: usize, at: u64) {
        let token = self.last_id + 1;
        let this = &mut self.hosts[host];
        let Some(process) = &mut this.process else { return };
        // The hosts' periods differ a little, so that their turns interleave in every order.
        let period = self.settings.turn_period + self.settings.turn_period * host as u64 / 64;
        let at = this.grey.next_slice(at.max(process.busy_until).next_multiple_of(period));
        if process.turn.is_none_or(|(planned, _)| planned > at) {
            process.turn = Some((at, token));
            self.last_id = token;
            self.queue.schedule(at, Event::Turn { host, token });
        }
    }

    pub(super) fn handle_turn(&mut self, host: usize, token: u64) {
        let this = &mut self.hosts[host];
        let Some(process) = &mut this.process else { return };
        if process.turn.is_none_or(|(_, planned)| planned != token) {
            return;
        }
        process.turn = None;
        let holds = this.paused_until.is_some() && std::mem::take(&mut this.pause_after_turn);
        if let Some(until) = this.paused_until
            && !holds
        {
            return self.schedule_turn(host, until);
        }
        let held = std::mem::take(&mut process.held_effects);
        self.run_effects(host, held);
        let effects = self.step(host);
        self.observe_marks(host);
        let Some(process) = &mut self.hosts[host].process else { return };
        if holds {
            process.held_effects = effects;
        } else {
            self.run_effects(host, effects);
        }
        self.schedule_next_turn(host);
    }

    /// Runs one turn of the node and returns its effects. The clock is read after the last input has arrived.
    fn step(&mut self, host: usize) -> Vec<Effect> {
        self.turns += 1;
        let checks = self.turns.is_multiple_of(self.checked_turns);
        let this = &mut self.hosts[host];
        let Some(process) = &mut this.process else { return Vec::new() };
        let now = this.clock.monotonic(self.now);
        this.still_reading = this.still_reading.and(Some(now));
        let mut out = Outbox::new();
        let inputs = process.inbox.len() as u64;
        self.trace.turn(self.now, host, now);
        let (commands_before, mut peer_bytes) = (process.program.commands(), 0);
        let clock_errors = &mut self.workload.history.clock_errors;
        clock_errors.record(self.now, error_ms(process.wall_clock.read(now), self.now));
        for mut input in process.inbox.drain(..) {
            // A real driver reads both clocks together, and a paused one reads neither.
            if let Input::WallClock(wall) = &mut input {
                *wall = this.clock.wall(self.now);
                process.wall_clock = WallClock::new(now, *wall);
                clock_errors.record(self.now, error_ms(*wall, self.now));
            }
            self.trace.input(&input);
            if let Input::Peer { bytes, .. } = &input {
                peer_bytes += bytes.len() as u64;
            }
            process.program.step(now, input, &mut out);
        }
        process.program.flush(now, &mut out);
        if checks {
            process.program.check();
        }
        self.connections.record_waiting(process.program.waiting_clients(), self.now);
        let commands = process.program.commands().saturating_sub(commands_before);
        let work =
            if this.grey.overloads > 0 { commands * COMMAND_COST + peer_bytes * PEER_BYTE_COST } else { 0 };
        let cost = 5_000 + 3_000 * inputs + work;
        (process.busy_until, process.cpu_time) = (self.now + cost, process.cpu_time + cost);
        let second = self.now / SECOND;
        process.idle_turns = match process.idle_turns {
            (then, turns) if then == second && inputs == 0 => (then, turns + 1),
            _ => (second, 0),
        };
        if process.idle_turns.1 > IDLE_TURNS_MAX {
            let text = format!("host {host} is busy-looping without input");
            self.violations.push(Violation::new("deadlines", text));
        }
        let incarnation = process.incarnation;
        let (elections, logs, violations) = (&mut self.elections, &mut self.logs, &mut self.violations);
        process.program.probe(&mut |probe: Probe| {
            let before = process.probes.insert(probe.group, probe);
            if probe.leads && !probe.group.is_meta() && before.is_some_and(|it| !it.leads) {
                self.workload.history.elected_at = self.now;
            }
            if before != Some(probe) {
                violations.extend(logs.observe(incarnation, &probe));
                violations.extend(elections.observe(&probe));
            }
            violations.extend(self.splits.observe(&probe));
        });
        self.workload.history.split_times.resize(self.splits.count(), self.now);
        let effects: Vec<Effect> = out.drain().collect();
        effects.iter().for_each(|effect| self.trace.effect(effect));
        effects
    }

    fn schedule_next_turn(&mut self, host: usize) {
        let this = &self.hosts[host];
        let Some(process) = &this.process else { return };
        let deadline = process.program.deadline().map(|at| this.clock.time_of(at));
        let waits = !process.inbox.is_empty();
        if let Some(at) = if waits { Some(self.now) } else { deadline } {
            self.schedule_turn(host, at);
        }
    }

    fn run_effects(&mut self, host: usize, effects: Vec<Effect>) {
        for effect in effects {
            match effect {
                Effect::Send { client, bytes } => self.reply(host, client, bytes),
                Effect::Finish { client } | Effect::Close { client } | Effect::Abort { client } => {
                    self.close_client(client)
                }
                Effect::SetReading { client, on } => self.set_reading(host, client, on),
                Effect::Peer { to, bytes } => self.send_frame(host, to, bytes),
                Effect::DrainLink { node } => self.drain_link(host, node),
                Effect::SetPeers(peers) => self.set_peers(host, &peers),
                Effect::SetRemovedPeers(gone) => {
                    if let Some(process) = &mut self.hosts[host].process {
                        process.removed = gone;
                    }
                }
                Effect::Reconnect { node } => self.relink(host, node),
                Effect::SecondLink { node } => self.second_link(host, node),
                Effect::JoinReply { ticket, reply } => self.send_join_reply(host, ticket, reply),
                Effect::Disk(request) => self.submit_disk(host, request),
                // The simulation has no MIGRATE target.
                Effect::Migrate { id, .. } => {
                    self.inject(host, Input::Migrated { id, outcome: MigrateOutcome::Unreachable });
                }
                Effect::ScriptTask(task) => self.start_script_task(host, task),
                Effect::LongOperation(operation) => self.start_long_operation(host, operation),
                Effect::Archive(request) => self.send_to_archive(host, request),
                Effect::Log(level, text) => self.log_node_line(host, level, &text),
                Effect::PurgeMemory => {}
                Effect::Stopped => return self.handle_stopped(host),
                Effect::Fatal(why) => return self.handle_fatal(host, &why),
            }
        }
    }

    /// Runs a script task. Only the scripts of the `long_scripts` workload take simulated time.
    fn start_script_task(&mut self, host: usize, mut task: Box<ScriptTask>) {
        let Some(incarnation) = self.hosts[host].process.as_ref().map(|it| it.incarnation) else { return };
        let is_long = long_scripts::is_run_by(&task);
        task.run(&mut self.interpreter);
        if !is_long {
            return self.inject(host, Input::ScriptTaskDone(task));
        }
        if self.workload.history.healthy_since.is_some() {
            *self.workload.history.long_scripts.runs.entry((host, task.trace_id().0)).or_default() += 1;
        }
        let result = Box::new(Input::ScriptTaskDone(task));
        self.queue
            .schedule(self.now + long_scripts::SCRIPT_TIME, Event::WorkDone { host, incarnation, result });
    }

    /// Runs a long operation. Most take a moment, and a few take long enough for an election or a snapshot to
    /// happen meanwhile.
    fn start_long_operation(&mut self, host: usize, mut operation: Box<LongOperation>) {
        let Some(process) = &self.hosts[host].process else { return };
        let rng = &mut self.rngs.driver;
        let takes_max = match operation.work {
            // Loads and spills are so frequent that longer waits would make a healthy cluster slow.
            LongWork::Values(..) if rng.chance(self.settings.slow_value_tasks_percent, 100) => 20 * MILLI,
            LongWork::Values(..) => MILLI / 4,
            _ if rng.chance(1, 2_000) => 400 * MILLI,
            _ => MILLI / 2,
        };
        let (done, incarnation) = (self.now + rng.below(takes_max), process.incarnation);
        operation.run();
        let result = Box::new(Input::LongOperationDone(operation));
        self.queue.schedule(done, Event::WorkDone { host, incarnation, result });
    }

    fn log_node_line(&mut self, host: usize, level: Level, text: &str) {
        if self.settings.verbose || level != Level::Info {
            self.log(|| format!("host {host} logs: {text}"));
        }
    }

    fn handle_stopped(&mut self, host: usize) {
        self.log(|| format!("host {host} has stopped"));
        self.record_removed_exit(host, None);
        self.end_process(host, true);
        self.hosts[host].disks.iter().for_each(|device| device.inner.kill());
    }

    fn handle_fatal(&mut self, host: usize, why: &node::api::Fatal) {
        self.log(|| format!("host {host} exits: {why}"));
        let (state, is_removed) = (self.hosts[host].disk_state, self.record_removed_exit(host, Some(why)));
        if !state.failing && !state.corrupted && !is_removed {
            self.report(Violation::new(
                "disk",
                format!("host {host} exited although its disks were healthy: {why}"),
            ));
        }
        self.end_process(host, true);
        self.hosts[host].disks.iter().for_each(|device| device.inner.kill());
        if !is_removed {
            self.schedule_boot(host, self.now + 500 * MILLI);
        }
    }

    /// Removes the process; the caller deals with the disk. With `notify`, peers see their links break.
    pub(super) fn end_process(&mut self, host: usize, notify: bool) {
        self.hosts[host].token = self.last_id + 1;
        self.last_id += 1;
        self.hosts[host].nonce = None;
        self.hosts[host].survey = None;
        if self.hosts[host].process.take().is_some() {
            self.close_links_of(host, notify);
            self.close_clients_of(host);
        }
    }

    /// Shuffles the inputs that queued up during a pause. Sockets are read in any order, so only the order
    /// within each source is kept.
    pub(super) fn shuffle_inbox(&mut self, host: usize) {
        let Some(process) = &mut self.hosts[host].process else { return };
        let mut sources: OrdMap<(u8, u64), VecDeque<Input>> = OrdMap::new();
        for input in process.inbox.drain(..) {
            sources.entry(source_of(&input)).or_default().push_back(input);
        }
        let mut order: Vec<VecDeque<Input>> = sources.into_values().collect();
        while !order.is_empty() {
            let which = self.rngs.driver.below(order.len() as u64) as usize;
            process.inbox.append(&mut order.swap_remove(which));
        }
    }

    /// The reasons why nodes aren't ready, by host. A host without a process isn't ready.
    pub fn not_ready(&self) -> Vec<String> {
        let mut reasons = Vec::new();
        for (number, host) in self.hosts.iter().enumerate() {
            match &host.process {
                None => reasons.push(format!("host {number} isn't running")),
                Some(process) => {
                    let now = host.clock.monotonic(self.now);
                    let why = process.program.not_ready(now);
                    reasons.extend(why.into_iter().map(|why| format!("host {number}: {why}")));
                }
            }
        }
        reasons
    }

    /// Logs every node's view of every group.
    pub fn log_groups(&mut self) {
        for host in 0..self.hosts.len() {
            let this = &self.hosts[host];
            let (node, now) = (this.node, this.clock.monotonic(self.now));
            let lines =
                this.process.as_ref().map(|process| process.program.describe(now)).unwrap_or_default();
            for line in lines {
                self.log(|| format!("host {host} (node {node}) knows {line}"));
            }
        }
    }

    /// Describes the groups whose replicas have different applied indexes.
    pub fn unconverged(&self) -> Vec<String> {
        let mut applied: OrdMap<GroupId, Vec<(ReplicaId, Index)>> = OrdMap::new();
        for process in self.hosts.iter().filter_map(|host| host.process.as_ref()) {
            process.program.probe(&mut |probe: Probe| {
                applied.entry(probe.group).or_default().push((probe.replica, probe.applied));
            });
        }
        applied.retain(|_, replicas| replicas.iter().any(|copy| copy.1 != replicas[0].1));
        let copy = |(replica, applied): &(ReplicaId, Index)| format!("{replica} to {}", applied.0);
        let line = |(group, replicas): (&GroupId, &Vec<(ReplicaId, Index)>)| {
            format!("{group}: {}", replicas.iter().map(copy).collect::<Vec<_>>().join(", "))
        };
        applied.iter().map(line).collect()
    }
}

impl<P: Program> World<P> {
    /// The digest of each node's replica of the available databases.
    pub fn available_digests(&mut self) -> Vec<(NodeId, AvailableDigest)> {
        let replicas = self.hosts.iter_mut().filter_map(|host| {
            let process = host.process.as_mut()?;
            Some((host.node, process.program.available_digest()?))
        });
        replicas.collect()
    }
}

/// The socket or other source of an input.
fn source_of(input: &Input) -> (u8, u64) {
    let client = |client: &ClientId| (0, client.0);
    match input {
        Input::Connected { client: id, .. }
        | Input::Received { client: id, .. }
        | Input::Backlog { client: id, .. }
        | Input::ReadClosed { client: id }
        | Input::Closed { client: id } => client(id),
        Input::PeerUp { node }
        | Input::PeerDown { node }
        | Input::LinkDrained { node }
        | Input::Peer { from: node, .. }
        | Input::RemovedPeerCalled(node)
        | Input::Removed { by: node } => (1, node.0.into()),
        Input::Join { ticket, .. } => (2, *ticket),
        Input::Disk(_) | Input::ScriptTaskDone(_) | Input::LongOperationDone(_) => (3, 0),
        Input::WallClock(_)
        | Input::SystemStats(_)
        | Input::ResidentMemory(_)
        | Input::Shutdown
        | Input::Located(_)
        | Input::AddressLost => (4, 0),
        Input::Migrated { id, .. } => (5, *id),
        Input::Archived { id, .. } => (6, *id),
    }
}
