//! The discrete-event simulation around the nodes: hosts with disks and clocks, the network, and the clients.
//! `World::run_until` processes one queue of timed events. All randomness derives from the seed, with one
//! generator per concern, so that a change in one concern doesn't perturb the others.
//!
//! The simulation never reads a real clock or system randomness, and inspects a node's state only for checks
//! and to target faults.

/// The store of the continuous backup.
mod archive;
/// The link of an attached Redis.
mod attached;
/// A host's monotonic and wall clocks.
pub mod clock;
/// Client connections.
mod connections;
/// Checks that a node never destroys the last copy of damaged data.
mod damage;
/// A disk that can fake an fsync.
pub mod disk;
/// The batches in which a disk serves requests.
mod disk_batches;
/// Exports.
mod exports;
/// Overload.
mod flood;
/// Forming a cluster from a list of initial members.
mod formation;
/// The cluster whose disk or backup a run begins with.
mod former;
/// Faults after which a process still runs.
mod grey_faults;
/// Faults of a single host.
mod host_faults;
/// Processes: start, event loop turns and exit.
mod hosts;
/// Compares the status with the truth.
mod inspection;
/// Bootstrapping and joining the cluster.
mod joins;
/// Peer links and partitions.
mod links;
/// An operator's commands outside the workload, and recovery from a lost majority.
mod operator;
/// The events before a run, such as a restore, and rolling upgrades.
mod past;
/// The interface of the simulated program.
pub mod program;
/// The event queue.
mod queue;
/// The removal of a node.
mod removal;
/// The restore of a backup.
mod restore;
/// A rolling restart under searches.
mod rollout;
/// Checks a node's memory budget for clients that don't read.
mod stalled_readers;
/// The hash of all node inputs and effects.
mod trace;

use crate::checkers::Violation;
use crate::checkers::elections::Elections;
use crate::checkers::logs::Logs;
use crate::checkers::replicas::Digests;
use crate::checkers::splits::Splits;
use crate::faults::{Fault, Injector, PlannedFault, Style};
use crate::workload::{ClientEffect, Workload, WorkloadSet};
use archive::Archive;
use base::{GroupId, NodeId, OrdMap, Rng};
use bytes::Bytes;
use connections::Connections;
use hosts::Host;
use links::Links;
use node::api::{ArchiveRequest, ClientId, Config, Input, JoinReply, JoinRequest};
use queue::Queue;
use std::collections::VecDeque;
use trace::Trace;

pub(crate) use disk::OFFLINE_CACHE;
pub use links::Distance;
pub(crate) use operator::OWN_DATABASE;
pub use past::Past;
pub use program::{AvailableDigest, Probe, Program};

/// One millisecond, in simulated nanoseconds.
pub const MILLI: u64 = 1_000_000;
/// One second.
pub const SECOND: u64 = 1_000 * MILLI;

/// The interval at which replica digests are compared.
const COMPARE_EVERY: u64 = 250 * MILLI;
/// The number of log lines kept for the report.
const LOG_LINES: usize = 60;

/// The parameters of a run.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The seed of all randomness.
    pub seed: u64,
    /// The number of hosts.
    pub hosts: usize,
    /// Maps each host that joins as an extra engine to the host whose process it is part of. Engines share
    /// that host's wall clock and lose their disks with it. All other faults hit them individually, which is
    /// harsher than in a real process.
    pub engines: OrdMap<usize, usize>,
    /// The zones, one letter for each host; empty for none.
    pub zones: &'static str,
    /// The links between hosts of different zones.
    pub distance: Distance,
    /// The factor by which the usual write of a healthy disk is slower than on a fast SSD.
    pub disk_slowness: u64,
    /// A node takes a turn at most this often, in nanoseconds. On a busy machine, one turn handles many
    /// inputs.
    pub turn_period: u64,
    /// Whether the monotonic clock of a paused host stands still, as in a paused virtual machine.
    pub has_still_clocks: bool,
    /// The cluster's history before the workloads and faults.
    pub past: Past,
    /// The number of base clients.
    pub clients: usize,
    /// The optional workloads.
    pub workloads: WorkloadSet,
    /// The number of mirrored data directories per host.
    pub mirrors: usize,
    /// True if peer links reorder, duplicate and drop frames, unlike TCP.
    pub lossy: bool,
    /// The configuration of every node, apart from its addresses and seed.
    pub config: Config,
    /// The size of a log segment.
    pub segment_bytes: u64,
    /// The dominant kind of fault.
    pub style: Style,
    /// True to check the nodes' health verdicts with extra commands, and to end with a destructive check,
    /// such as a diverged replica.
    pub inspects: bool,
    /// The driver bugs to inject.
    pub bugs: Bugs,
    /// True to print the log as the run proceeds.
    pub verbose: bool,
    /// The percentage of loads and spills of cold values that may take longer than a commit.
    pub slow_value_tasks_percent: u64,
    /// A client whose traffic is logged.
    pub traced_client: Option<usize>,
}

impl Settings {
    /// Lets the hosts form their cluster from a list of all of them.
    pub fn with_initial_members(mut self) -> Self {
        self.config.initial_members = (0..self.hosts).map(|host| format!("host-{host}")).collect();
        self.config.seeds.members = Some(self.hosts);
        self
    }

    fn zone_of(&self, host: usize) -> Option<String> {
        self.zones.chars().nth(host).map(String::from)
    }
}

impl std::fmt::Display for Settings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { hosts, past, style, config, distance, lossy, .. } = self;
        let workloads = format!("{:?}", self.workloads);
        let enabled: Vec<_> =
            workloads.split([',', '{', '}']).filter_map(|it| it.trim().strip_suffix(": true")).collect();
        write!(
            f,
            "{hosts} hosts, {} shards, past {past:?}, {style:?}, {}; ",
            config.shards,
            enabled.join(" ")
        )?;
        write!(
            f,
            "{distance:?}, lossy {lossy}, pieces of {} bytes, appends of {}, disks x{}, {:?}",
            config.piece_bytes, config.append_bytes_max, self.disk_slowness, config.value_cache
        )
    }
}

/// Driver and disk bugs that can be injected; the checkers must detect each. A node's injectable bugs are in
/// its configuration.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Bugs {
    /// Disks acknowledge an fsync before performing it.
    pub acknowledge_before_fsync: bool,
    /// A host that lost its disk returns with its old node id.
    pub wiped_keeps_node_id: bool,
    /// A log with an unreadable tail is opened as if the tail had never been written.
    pub corrupt_tail_treated_as_torn: bool,
    /// A node starts although a mirror is unreadable that may have newer writes than the others.
    pub trusts_any_mirror: bool,
}

/// A scheduled event.
#[derive(Debug)]
enum Event {
    /// A process runs one turn of its event loop.
    Turn { host: usize, token: u64 },
    /// A process starts.
    Boot { host: usize, token: u64 },
    /// An empty host's survey of the initial members takes a step.
    Survey { host: usize, token: u64, step: formation::SurveyStep },
    /// A host sends a join request.
    SendJoin { host: usize, token: u64 },
    /// A join request reaches a member.
    JoinRequest { host: usize, joiner: usize, token: u64, request: JoinRequest },
    /// A join reply reaches the joining host.
    JoinReply { host: usize, token: u64, reply: JoinReply },
    /// A disk completes a batch.
    DiskDone { host: usize, incarnation: u64, batch: u64 },
    /// A long operation or script ends, or a link is drained.
    WorkDone { host: usize, incarnation: u64, result: Box<Input> },
    /// A request reaches the backup's store.
    Archive { host: usize, incarnation: u64, request: Box<ArchiveRequest> },
    /// A process reads its wall clock.
    WallClock { host: usize, incarnation: u64 },
    /// Two hosts try to connect.
    Dial { pair: usize },
    /// One side of a connection learns that it is up.
    LinkUp { pair: usize, connection: u64, side: usize },
    /// One side of a connection learns that it is down.
    LinkDown { host: usize, incarnation: u64, node: NodeId },
    /// A frame arrives.
    Frame { pair: usize, connection: u64, side: usize, bytes: Bytes },
    /// A client's connection reaches the host.
    ClientOpened { connection: u64 },
    /// A client learns that its connection is established.
    ClientConnected { connection: u64 },
    /// A client's bytes arrive.
    ClientSent { connection: u64, bytes: Bytes },
    /// The host learns that a client has disconnected.
    ClientGone { connection: u64, host: usize, incarnation: u64, half_closed: bool },
    /// Replies arrive.
    Replied { connection: u64, bytes: Bytes },
    /// A client learns that its connection broke or was refused.
    ClientClosed { client: usize, connection: u64 },
    /// A client's timer fires.
    ClientTimer { client: usize, token: u64 },
    /// A planned fault starts or ends.
    Fault { number: usize, begins: bool },
    /// Replica digests are compared.
    Compare,
    /// A slow client has read its replies.
    Drained { host: usize, client: ClientId },
    /// The host `judge` polls its link to `original`, because a copy of `original` has dialed it at `since`.
    Challenge { judge: usize, original: usize, since: u64, challenge: node::challenge::Challenge },
    /// The clients of an overload read and send.
    Flood,
    /// The status is checked.
    Inspection,
}

/// One random number generator per concern.
#[derive(Debug)]
struct Rngs {
    network: Rng,
    disk: Rng,
    driver: Rng,
    faults: Rng,
}

/// A simulated cluster with its clients.
pub struct World<P: Program> {
    settings: Settings,
    now: u64,
    queue: Queue,
    hosts: Vec<Host<P>>,
    /// Runs script tasks synchronously. No state carries over from one script to the next.
    interpreter: shard::scripting::ScriptRunner,
    /// The host on which each node runs, or last ran.
    host_of: OrdMap<NodeId, usize>,
    links: Links,
    archive: Archive,
    connections: Connections,
    /// The clients.
    pub workload: Workload,
    injector: Injector,
    client_effects: Vec<ClientEffect>,
    rngs: Rngs,
    trace: Trace,
    /// The last unique id that was allocated.
    last_id: u64,
    elections: Elections,
    logs: Logs,
    splits: Splits,
    /// The nodes' own invariants are checked at one turn in this many.
    pub checked_turns: u64,
    /// While this is set, it counts the messages and the bytes that each host sends to its peers.
    pub traffic: Option<Vec<(u64, u64)>>,
    digests: Digests,
    /// Whether replicas were made to differ on purpose, so that their digests aren't compared.
    is_tampered: bool,
    export: Option<exports::PendingExport>,
    /// The attached Redis.
    attached: attached::Attached,
    /// The former cluster's keys, until they are compared.
    former_keys: Option<former::FormerKeys>,
    restore: Option<restore::Restore>,
    floods: Vec<flood::Flood>,
    inspection: inspection::Inspection,
    violations: Vec<Violation>,
    refusals: Vec<(usize, String)>,
    log: VecDeque<String>,
    /// The number of event loop turns so far.
    pub turns: u64,
    /// The number of node starts so far.
    pub incarnations: u64,
}

impl<P: Program> World<P> {
    /// A cluster at time zero, with the faults that `injector` plans.
    pub fn new(settings: Settings, injector: Injector) -> Self {
        let mut rng = Rng::new(settings.seed);
        let rngs = Rngs { network: rng.fork(), disk: rng.fork(), driver: rng.fork(), faults: rng.fork() };
        let mut hosts_rng = rng.fork();
        let links = Links::new(&settings, &mut rng.fork());
        let mut workload = Workload::new(rng.fork(), settings.clients, settings.hosts, settings.workloads);
        let has_uploads = settings.config.piece_bytes < node::Config::default().piece_bytes;
        if has_uploads {
            workload.reply_max = crate::workload::SPLIT_REPLY_MAX;
        }
        workload.history.pubsub.is_lossy = settings.lossy;
        workload.history.has_tiny_windows = settings.config.budget_bytes.is_some_and(|it| it < 400);
        workload.history.old_version = settings.past.version();
        let mut world = Self {
            now: 0,
            queue: Queue::default(),
            hosts: (0..settings.hosts).map(|host| Host::new(host, &settings, &mut hosts_rng)).collect(),
            interpreter: shard::scripting::ScriptRunner::default(),
            host_of: OrdMap::new(),
            links,
            archive: Archive::new(settings.seed),
            connections: Connections::new(workload.clients()),
            workload,
            injector,
            client_effects: Vec::new(),
            rngs,
            trace: Trace::default(),
            last_id: rng.below(settings.config.log_start_max),
            elections: Elections::default(),
            logs: Logs::default(),
            splits: Splits::default(),
            checked_turns: hosts::CHECKED_TURNS,
            traffic: None,
            digests: Digests::default(),
            is_tampered: false,
            export: None,
            attached: attached::Attached::default(),
            former_keys: None,
            restore: None,
            floods: Vec::new(),
            inspection: inspection::Inspection::default(),
            violations: Vec::new(),
            refusals: Vec::new(),
            log: VecDeque::new(),
            turns: 0,
            incarnations: 0,
            settings,
        };
        world.begin();
        world
    }

    fn begin(&mut self) {
        self.inherit_from_former_cluster().unwrap_or_else(|why| self.report(Violation::new("past", why)));
        for host in 0..self.hosts.len() {
            let at = self.rngs.driver.below(500) * MILLI;
            self.schedule_boot(
                host,
                if host == 0 && self.settings.config.initial_members.is_empty() { 0 } else { at },
            );
        }
        for (number, at) in self.injector.start_times() {
            self.queue.schedule(at, Event::Fault { number, begins: true });
        }
        self.queue.schedule(COMPARE_EVERY, Event::Compare);
        if self.settings.inspects {
            self.queue.schedule(SECOND, Event::Inspection);
        }
        self.workload.begin(&mut self.client_effects);
        self.run_client_effects();
    }

    /// The simulated time, in nanoseconds.
    pub fn now(&self) -> u64 {
        self.now
    }

    /// The trace hash so far.
    pub fn trace(&self) -> u64 {
        self.trace.value()
    }

    /// The violations detected so far.
    pub fn violations(&self) -> Vec<Violation> {
        self.violations.iter().chain(&self.workload.violations).cloned().collect()
    }

    /// Records a violation.
    pub fn report(&mut self, violation: Violation) {
        self.violations.push(violation);
    }

    /// The last faults and node log lines.
    pub fn log_lines(&self) -> impl Iterator<Item = &str> {
        self.log.iter().map(String::as_str)
    }

    /// The number of faults injected so far.
    pub fn faults(&self) -> usize {
        self.injector.injected()
    }

    /// Runs until the time `end`, or until a violation is detected.
    pub fn run_until(&mut self, end: u64) {
        while self.violations.is_empty() && self.workload.violations.is_empty() {
            let Some((at, event)) = self.queue.next(end) else {
                self.now = self.now.max(end);
                return;
            };
            self.now = at;
            self.handle_event(event);
            self.run_client_effects();
        }
    }

    /// Advances in steps until `done` holds, or a violation is detected. Returns false if that takes longer
    /// than `at_most`.
    pub fn wait(&mut self, at_most: u64, step: u64, mut done: impl FnMut(&mut Self) -> bool) -> bool {
        let end = self.now + at_most;
        while self.violations().is_empty() && !done(self) {
            if self.now >= end {
                return false;
            }
            self.run_until((self.now + step).min(end));
        }
        true
    }

    /// The parameters of this run.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// Calls `action` on the workload, and performs the resulting client effects.
    pub fn with_workload(&mut self, action: impl FnOnce(&mut Workload, u64, &mut Vec<ClientEffect>)) {
        action(&mut self.workload, self.now, &mut self.client_effects);
        self.run_client_effects();
    }

    fn handle_event(&mut self, event: Event) {
        match event {
            Event::Turn { host, token } => self.handle_turn(host, token),
            Event::Boot { host, token } => self.handle_boot(host, token),
            Event::Survey { host, token, step } => self.handle_survey(host, token, step),
            Event::SendJoin { host, token } => self.send_join(host, token),
            Event::JoinRequest { host, joiner, token, request } => {
                self.handle_join_request(host, joiner, token, request)
            }
            Event::JoinReply { host, token, reply } => self.handle_join_reply(host, token, reply),
            Event::DiskDone { host, incarnation, batch } => self.handle_disk_done(host, incarnation, batch),
            Event::WorkDone { host, incarnation, result } => {
                if self.process(host, incarnation).is_some() {
                    self.inject(host, *result);
                }
            }
            Event::Archive { host, incarnation, request } => self.handle_archive(host, incarnation, *request),
            Event::WallClock { host, incarnation } => self.read_wall_clock(host, incarnation),
            Event::Dial { pair } => self.handle_dial(pair),
            Event::LinkUp { pair, connection, side } => self.handle_link_up(pair, connection, side),
            Event::LinkDown { host, incarnation, node } => self.handle_link_down(host, incarnation, node),
            Event::Frame { pair, connection, side, bytes } => {
                self.handle_frame(pair, connection, side, bytes)
            }
            Event::ClientOpened { connection } => self.handle_client_opened(connection),
            Event::ClientConnected { connection } => self.handle_client_connected(connection),
            Event::ClientSent { connection, bytes } => self.handle_client_sent(connection, bytes),
            Event::ClientGone { connection, host, incarnation, half_closed } => {
                self.handle_client_gone(connection, host, incarnation, half_closed);
            }
            Event::Replied { connection, bytes } => self.handle_replied(connection, &bytes),
            Event::ClientClosed { client, connection } => self.handle_client_closed(client, connection),
            Event::ClientTimer { client, token } => self.handle_client_timer(client, token),
            Event::Fault { number, begins } => self.handle_fault(number, begins),
            Event::Compare => self.handle_compare(),
            Event::Drained { host, client } => self.inject(host, Input::Backlog { client, bytes: 0 }),
            Event::Challenge { judge, original, since, challenge } => {
                self.handle_challenge(judge, original, since, challenge)
            }
            Event::Flood => self.handle_flood(),
            Event::Inspection => self.handle_inspection(),
        }
    }

    fn handle_fault(&mut self, number: usize, begins: bool) {
        let mut injector = std::mem::take(&mut self.injector);
        let next = if begins { injector.begin(self, number) } else { injector.end(self, number) };
        self.injector = injector;
        if let Some((at, begins)) = next {
            self.queue.schedule(at, Event::Fault { number, begins });
        }
    }

    /// Starts a fault now, for a script that chooses its faults by the cluster's state. Returns its number.
    pub fn start_fault(&mut self, fault: Fault, duration: u64) -> usize {
        let number = self.injector.add(PlannedFault { at: self.now, duration, fault });
        self.handle_fault(number, true);
        number
    }

    /// Ends the fault with this number before its time.
    pub fn end_fault(&mut self, number: usize) {
        self.handle_fault(number, false);
    }

    /// Ends all faults and injects no more.
    pub fn heal(&mut self) {
        self.log(|| "all faults are healed".into());
        let mut injector = std::mem::take(&mut self.injector);
        injector.stop(self);
        self.injector = injector;
        self.heal_links();
        self.heal_hosts();
        self.settings.config.starves_entries = false;
        let processes = self.hosts.iter_mut().filter_map(|host| host.process.as_mut());
        processes.for_each(|process| process.program.end_starvation());
        self.set_archive_outage(0);
    }

    fn handle_compare(&mut self) {
        self.queue.schedule(self.now + COMPARE_EVERY, Event::Compare);
        self.compare_replicas();
        self.observe_upgrade();
        self.poll_export();
        self.poll_attached();
        self.poll_restore();
    }

    /// Compares the digests of all replicas now.
    pub fn compare_replicas(&mut self) {
        for host in self.hosts.iter().filter(|_| !self.is_tampered) {
            let Some(process) = &host.process else { continue };
            let violation = self.digests.observe(host.node, &process.program.digests());
            self.violations.extend(violation);
        }
    }

    /// The groups that have replicas with different states at the same index now.
    pub(crate) fn diverged_groups(&self) -> Vec<GroupId> {
        let processes = self.hosts.iter().filter_map(|host| host.process.as_ref());
        let mut digests: Vec<_> = processes.flat_map(|process| process.program.digests()).collect();
        digests.sort_unstable();
        let pairs = digests.windows(2).filter(|pair| (pair[0].0, pair[0].1) == (pair[1].0, pair[1].1));
        let mut groups: Vec<GroupId> =
            pairs.filter(|pair| pair[0].2 != pair[1].2).map(|pair| pair[0].0).collect();
        groups.dedup();
        groups
    }

    /// The number of probes and health verdicts that were checked.
    pub fn verdicts(&self) -> u64 {
        self.inspection.checked
    }

    /// The number of distinct replica states compared.
    pub fn compared(&self) -> usize {
        self.digests.len()
    }

    /// Allocates a unique id.
    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    /// Appends a line to the run's log.
    pub(crate) fn log(&mut self, line: impl FnOnce() -> String) {
        let line = format!("{:>10.3} ms  {}", self.now as f64 / 1e6, line());
        if self.settings.verbose {
            eprintln!("{line}");
        }
        if self.log.len() == LOG_LINES {
            self.log.pop_front();
        }
        self.log.push_back(line);
    }
}
