//! A deterministic in-process cluster for tests: zero-latency links, in-memory disks and a virtual clock that
//! the test advances. Inputs are processed in the order of submission, so every run of a test is identical.
#![allow(dead_code, reason = "every test binary uses a part of it")]

use base::codec::{Decode, Decoder, Encode};
use base::{Core, Duration, GroupId, Index, NodeId, OrdMap, OrdSet, Outbox, Rng, Time, UnixMillis};
use bytes::Bytes;
use node::api::{Addresses, ClientId, Fatal, JoinReply, JoinRequest, Level, PeerAddress};
use node::wire::PeerMessage;
use node::{Config, Effect, Input, Node};
use storage::memory::MemoryDisk;
use storage::{DiskRequest, Options, Store};

/// The wall-clock time at the start, in Unix milliseconds.
pub const WALL: u64 = 1_700_000_000_000;
/// A cluster that isn't idle after this many rounds is considered livelocked.
const ROUNDS_MAX: usize = 100_000;
/// A node's keys are checked this often, and when it ends. Its other invariants are after every input.
const TURNS_PER_KEY_CHECK: u64 = 50;

/// A connection to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Connection {
    node: NodeId,
    id: ClientId,
}

impl Connection {
    /// Its node.
    pub fn node(&self) -> u32 {
        self.node.0
    }

    /// The connection's client id on its node.
    pub fn id(&self) -> ClientId {
        self.id
    }
}

/// The client's side of a connection.
#[derive(Debug, Default)]
pub struct ClientState {
    /// Bytes received and not yet taken by the test.
    pub bytes: Vec<u8>,
    /// True if the node closed the connection.
    pub closed: bool,
    /// True if it did so without waiting for the client to read.
    pub aborted: bool,
    /// The output that waits for its socket, if that takes nothing by itself. `bytes` has it too.
    pub backlog: Option<usize>,
    /// True if the node stopped reading from it (backpressure).
    pub paused: bool,
}

/// A MIGRATE request that a node wants to send to another server.
#[derive(Debug)]
pub struct Migration {
    /// Its id.
    pub id: u64,
    /// The target server.
    pub address: String,
    /// The encoded commands.
    pub bytes: Bytes,
    /// The number of replies expected.
    pub replies: usize,
}

/// One node with its disk, clock and connections.
#[derive(Debug)]
pub struct Member {
    /// `None` while it is down.
    pub node: Option<Node>,
    /// Its disk.
    pub disk: MemoryDisk,
    /// The disk reserve to use at its next start.
    pub reserve_bytes: u64,
    /// True if its disk completes no requests.
    pub disk_hangs: bool,
    /// If set, the number of request batches that its disk completes before it hangs.
    pub disk_budget: Option<u32>,
    /// True if its process is stalled. Inputs queue up meanwhile.
    pub paused: bool,
    /// How often it has had its allocator release free memory.
    pub purges: u32,
    /// How far its wall clock is ahead of the others'.
    pub clock_ahead_ms: u64,
    /// Its log lines.
    pub logs: Vec<(Level, String)>,
    /// True once it has reported that its shutdown is complete.
    pub stopped: bool,
    /// Its exit message, if it exited after being removed.
    pub exit_reason: Option<String>,
    /// Its outgoing MIGRATE requests.
    pub migrations: Vec<Migration>,
    /// The number of script tasks that it has run.
    pub script_runs: usize,
    /// If set, long operations and runs on workers wait here instead of returning to the node.
    pub held_operations: Option<Vec<Input>>,
    turns: u64,
    store: Option<Store<MemoryDisk>>,
    pub config: Config,
    inbox: Vec<Input>,
    disk_queue: Vec<DiskRequest>,
    interpreter: shard::scripting::ScriptRunner,
    peers: Vec<PeerAddress>,
    removed: Vec<NodeId>,
    clients: OrdMap<ClientId, ClientState>,
}

impl Drop for Member {
    fn drop(&mut self) {
        self.end_node();
    }
}

impl Member {
    fn end_node(&mut self) {
        if let Some(node) = self.node.take().filter(|_| !std::thread::panicking()) {
            node.check();
        }
    }

    /// Loses the peers' messages that it hasn't read yet.
    pub fn drop_peer_frames(&mut self) {
        self.take_peer_frames();
    }

    /// Removes those messages, so that they can be delivered later.
    pub fn take_peer_frames(&mut self) -> Vec<Input> {
        self.inbox.extract_if(.., |input| matches!(input, Input::Peer { .. })).collect()
    }
}

/// Records the snapshot chunk messages of one group, and optionally drops some.
#[derive(Debug, Default)]
pub struct ChunkTap {
    /// The group.
    pub group: GroupId,
    /// Chunk requests, as (from, to, chunk number).
    pub requested: Vec<(NodeId, NodeId, u32)>,
    /// Delivered chunks, as (from, to, chunk number).
    pub delivered: Vec<(NodeId, NodeId, u32)>,
    /// Responses that the chunk isn't available, as (from, to, chunk number).
    pub denied: Vec<(NodeId, NodeId, u32)>,
    /// Responses from these nodes are dropped.
    pub muted: OrdSet<NodeId>,
    /// Once this many chunks have been delivered, all further responses are dropped.
    pub limit: Option<usize>,
    /// The largest number of requests that one node had in flight.
    pub in_flight_max: usize,
    /// Requests in flight, as (requester, chunk number).
    pub in_flight: OrdSet<(NodeId, u32)>,
}

/// The state of the watched replica after a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaSample {
    /// The number of keys in memory.
    pub keys: u64,
    /// The applied index.
    pub applied: Index,
}

/// The cluster: its nodes, links and virtual time.
#[derive(Debug)]
pub struct World {
    /// The tap on snapshot chunk messages, if any.
    pub chunks: Option<ChunkTap>,
    /// If set, collects the messages that nodes send to each other.
    pub messages: Option<Vec<PeerMessage>>,
    /// A node and group to watch, and a sample of that replica after each change.
    pub watch: Option<(NodeId, GroupId, Vec<ReplicaSample>)>,
    /// The number of links that were replaced because they were silent.
    pub relinks: usize,
    /// The number of second links that nodes requested.
    pub second_links: usize,
    /// The bytes that nodes have sent to each other.
    pub peer_bytes: usize,
    /// If set, collects the links that nodes wait for, instead of reporting them as drained.
    pub undrained_links: Option<Vec<(NodeId, NodeId)>>,
    /// Chooses, by their receiver too, the messages that wait in `held`.
    pub holds: Option<fn(NodeId, &PeerMessage) -> bool>,
    /// Those messages, with their senders and receivers.
    pub held: Vec<(NodeId, NodeId, PeerMessage)>,
    /// Whether the nodes' invariants are checked only at their end, because checking allocates.
    pub skips_checks: bool,
    /// The monotonic clock, shared by all nodes.
    pub now: Time,
    pub members: OrdMap<NodeId, Member>,
    /// How long a frame takes from one node to another.
    pub link_delay: Duration,
    /// A node whose links have another delay.
    pub far_node: Option<(NodeId, Duration)>,
    /// A node whose frames don't arrive before this time.
    pub held_until: Option<(NodeId, Time)>,
    /// How long a script takes on a worker.
    pub script_time: Duration,
    /// The results of those scripts: when each is due, and at which node.
    running_scripts: Vec<(Time, NodeId, Input)>,
    /// The frames on their way: time of arrival, sender, receiver and bytes.
    in_transit: Vec<(Time, NodeId, NodeId, Bytes)>,
    links: OrdSet<(NodeId, NodeId)>,
    cuts: OrdSet<(NodeId, NodeId)>,
    join_replies: OrdMap<u64, JoinReply>,
    next_client: u64,
    next_ticket: u64,
    next_wall: Time,
    rng: Rng,
}

fn addresses(number: u64) -> Addresses {
    Addresses {
        client: format!("10.0.0.{number}:6379"),
        peer: format!("10.0.0.{number}:16379"),
        http: format!("10.0.0.{number}:8379"),
    }
}

fn open(disk: &MemoryDisk, salt: u32, reserve_bytes: u64) -> (Store<MemoryDisk>, storage::Recovery) {
    let options = Options {
        segment_bytes: 256 << 10,
        salt,
        snapshot_sync_bytes: 256,
        reserve_bytes,
        recovered_bytes_max: 0,
        ..Options::default()
    };
    Store::open(vec![disk.handle()], options).expect("the store opens")
}

fn filter_frame(frame: Bytes, mut allows: impl FnMut(&PeerMessage) -> bool) -> Bytes {
    let (mut decoder, mut rest) = (Decoder::new(frame), Vec::new());
    while !decoder.is_empty() {
        let message = PeerMessage::decode(&mut decoder).expect("a node's frame can be read");
        if allows(&message) {
            rest.extend_from_slice(&message.to_bytes());
        }
    }
    rest.into()
}

/// The ends of a link, in canonical order.
fn pair(a: NodeId, b: NodeId) -> (NodeId, NodeId) {
    (a.min(b), a.max(b))
}

/// Encodes a command as a RESP array.
pub fn request(args: &[&str]) -> Vec<u8> {
    let args: Vec<&[u8]> = args.iter().map(|arg| arg.as_bytes()).collect();
    request_of(&args)
}

/// Like `request`, with binary arguments.
pub fn request_of(args: &[&[u8]]) -> Vec<u8> {
    let mut bytes = Vec::new();
    resp::push_command(&mut bytes, args);
    bytes
}

/// A small configuration.
pub fn config() -> Config {
    // Spread leaders make commands travel, which most tests are about.
    let seeds = catalog::seeds::Seeds { leader_placement: Some("spread"), ..Default::default() };
    Config { shards: 4, seed: 7, seeds, ..Config::default() }
}

impl ChunkTap {
    /// A tap on the chunks of `group`.
    pub fn of(group: GroupId) -> Self {
        Self { group, ..Self::default() }
    }

    /// Returns the frame without the messages that are dropped.
    fn allows(&mut self, from: NodeId, to: NodeId, message: &PeerMessage) -> bool {
        match message {
            PeerMessage::ChunkRequest(name) if name.group == self.group => {
                self.requested.push((from, to, name.number));
                self.in_flight.insert((from, name.number));
                self.in_flight_max =
                    self.in_flight_max.max(self.in_flight.iter().filter(|(node, _)| *node == from).count());
            }
            PeerMessage::Chunk { id: name, bytes } if name.group == self.group => {
                if self.muted.contains(&from) || self.limit.is_some_and(|limit| self.delivered.len() >= limit)
                {
                    return false;
                }
                if bytes.is_some() {
                    self.delivered.push((from, to, name.number));
                    self.in_flight.remove(&(to, name.number));
                } else {
                    self.denied.push((from, to, name.number));
                }
            }
            _ => {}
        }
        true
    }
}

impl World {
    /// A single-node cluster that has started and isn't serving yet.
    pub fn new(config: Config) -> Self {
        let mut world = Self {
            chunks: None,
            messages: None,
            watch: None,
            relinks: 0,
            second_links: 0,
            peer_bytes: 0,
            undrained_links: None,
            holds: None,
            held: Vec::new(),
            skips_checks: false,
            now: Time::from_millis(1_000),
            members: OrdMap::new(),
            link_delay: Duration::ZERO,
            far_node: None,
            held_until: None,
            script_time: Duration::ZERO,
            running_scripts: Vec::new(),
            in_transit: Vec::new(),
            links: OrdSet::new(),
            cuts: OrdSet::new(),
            join_replies: OrdMap::new(),
            next_client: 0,
            next_ticket: 0,
            next_wall: Time::ZERO,
            rng: Rng::new(config.seed),
        };
        let config = Config { addresses: addresses(1), ..config };
        let disk = MemoryDisk::new("node 1");
        let (mut store, _) = open(&disk, 1, 0);
        store.write(&Node::bootstrap(&config, 0xabc)).expect("an empty disk takes the first operations");
        drop(store);
        world.add(NodeId(1), disk, config, Vec::new());
        world
    }

    /// A single-node cluster that is serving.
    pub fn single() -> Self {
        Self::with(config())
    }

    /// Like `single`, with the given configuration.
    pub fn with(config: Config) -> Self {
        let mut world = Self::new(config);
        world.until("the node serves", |world| !world.status(1).loading);
        world
    }

    /// A cluster of `nodes` nodes, all ready and with all replicas placed.
    pub fn cluster(nodes: u64) -> Self {
        Self::cluster_with(nodes, config())
    }

    /// Like [`World::cluster`], with the given configuration.
    pub fn cluster_with(nodes: u64, config: Config) -> Self {
        let mut world = Self::with(config);
        for _ in 1..nodes {
            world.join();
        }
        world.until_ready();
        world
    }

    fn add(&mut self, id: NodeId, disk: MemoryDisk, config: Config, peers: Vec<PeerAddress>) {
        let member = Member {
            node: None,
            disk,
            reserve_bytes: 0,
            disk_hangs: false,
            disk_budget: None,
            paused: false,
            purges: 0,
            clock_ahead_ms: 0,
            logs: Vec::new(),
            stopped: false,
            exit_reason: None,
            migrations: Vec::new(),
            script_runs: 0,
            turns: 0,
            held_operations: None,
            store: None,
            config,
            inbox: Vec::new(),
            interpreter: shard::scripting::ScriptRunner::default(),
            disk_queue: Vec::new(),
            peers: Vec::new(),
            removed: Vec::new(),
            clients: OrdMap::new(),
        };
        self.members.insert(id, member);
        self.start(id.0, peers);
    }

    fn start(&mut self, node: u32, peers: Vec<PeerAddress>) {
        let (now, wall) = (self.now, self.wall());
        let salt = self.rng.next_u64() as u32;
        let member = self.member(node);
        let wall = wall.plus(member.clock_ahead_ms);
        let (store, recovery) = open(&member.disk, salt, member.reserve_bytes);
        member.store = Some(store);
        member.stopped = false;
        member.node = Some(Node::new(member.config.clone(), recovery, peers, now, wall));
        member.inbox.push(Input::WallClock(wall));
    }

    /// Joins a new node through node 1 and waits until all nodes are ready. Returns its id.
    pub fn join_ready(&mut self) -> u32 {
        let number = self.join();
        self.until_ready();
        number
    }

    /// Joins a new node through node 1 and starts it. Returns its id.
    pub fn join(&mut self) -> u32 {
        self.join_on(None)
    }

    /// Asks node 1 to admit the next node.
    pub fn request_join(&mut self, host: Option<u32>) -> JoinReply {
        let number = self.members.len() as u64 + 1;
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        let request = JoinRequest {
            zone: None,
            nonce: u128::from(number),
            addresses: addresses(number),
            host: host.map(NodeId),
        };
        self.member(1).inbox.push(Input::Join { ticket, request });
        self.until("the joining node is accepted", |world| world.join_replies.contains_key(&ticket));
        self.join_replies.remove(&ticket).expect("a reply")
    }

    /// Like `join`. With `host`, the node is another engine in that node's process.
    pub fn join_on(&mut self, host: Option<u32>) -> u32 {
        let number = self.members.len() as u64 + 1;
        let JoinReply::Accepted { cluster, node, peers } = self.request_join(host) else {
            panic!("the joining node was rejected");
        };
        let disk = MemoryDisk::new(format!("node {}", node.0));
        let (mut store, _) = open(&disk, 1, 0);
        store.write(&Node::join(cluster, node, &peers)).expect("an empty disk takes the first operations");
        drop(store);
        let config = Config { addresses: addresses(number), ..self.member(1).config.clone() };
        self.add(node, disk, config, peers);
        node.0
    }

    /// Has followers forward all reads.
    pub fn forward_reads(&mut self) {
        let client = self.connect(1);
        assert_eq!(self.call(client, "CONFIG SET follower-reads no"), "+OK\r\n");
    }

    /// Cuts a node's power: unsynced writes may be lost or torn.
    pub fn crash(&mut self, node: u32) {
        self.end_process(node);
        self.members.get_mut(&NodeId(node)).expect("a member").disk.crash(&mut self.rng);
    }

    /// Kills a node's process: all its writes stay on disk.
    pub fn kill(&mut self, node: u32) {
        self.end_process(node);
        self.member(node).disk.kill();
    }

    fn end_process(&mut self, node: u32) {
        let id = NodeId(node);
        let member = self.members.get_mut(&id).expect("a member");
        member.end_node();
        member.store = None;
        member.inbox.clear();
        member.disk_queue.clear();
        member.disk_hangs = false;
        member.peers.clear();
        member.removed.clear();
        for state in member.clients.values_mut() {
            state.closed = true;
        }
        self.relink();
    }

    /// Restarts a crashed or killed node.
    pub fn restart(&mut self, node: u32) {
        self.start(node, Vec::new());
    }

    /// Restarts a node under a memory cap, and lets the cluster settle.
    pub fn restart_with_cap(&mut self, node: u32, cap_bytes: u64) {
        self.member(node).config.memory_cap_bytes = Some(cap_bytes);
        self.kill(node);
        self.restart(node);
        self.until_ready();
        self.run_for(Duration::from_secs(5));
    }

    /// Partitions a node from all others. Replaces any earlier cuts.
    pub fn isolate(&mut self, node: u32) {
        let id = NodeId(node);
        self.cuts = self.members.keys().filter(|other| **other != id).map(|other| pair(id, *other)).collect();
        self.relink();
    }

    /// Cuts the link between two nodes.
    pub fn cut_link(&mut self, one: u32, other: u32) {
        self.cuts.insert(pair(NodeId(one), NodeId(other)));
        self.relink();
    }

    /// Restores all links.
    pub fn heal(&mut self) {
        self.cuts.clear();
        self.relink();
    }

    /// A node with its disk, clock and connections.
    pub fn member(&mut self, node: u32) -> &mut Member {
        self.members.get_mut(&NodeId(node)).expect("a member")
    }

    /// True once the node has reported that its shutdown is complete.
    pub fn is_stopped(&self, node: u32) -> bool {
        self.members[&NodeId(node)].stopped
    }

    /// The running node.
    pub fn node(&self, node: u32) -> &Node {
        self.members[&NodeId(node)].node.as_ref().expect("the node is up")
    }

    /// The node's status.
    pub fn status(&self, node: u32) -> status::Status {
        self.node(node).status(self.now)
    }

    /// The shard of a key, and its leader as node 1 sees it.
    pub fn shard_of(&self, key: &str) -> (GroupId, Option<NodeId>) {
        let slot = base::slot_of(key.as_bytes()).number();
        let overview = self.status(1);
        let has = |ranges: &[(u16, u16)]| ranges.iter().any(|(first, last)| (*first..=*last).contains(&slot));
        let group = overview.groups.iter().find(|group| has(&group.slots)).expect("every slot has a group");
        (group.group, group.leader)
    }

    /// The node that leads the shard of a key.
    pub fn leader_of(&self, key: &str) -> u32 {
        self.shard_of(key).1.expect("somebody leads").0
    }

    /// Waits until the node leads a shard, and returns a key of that shard.
    pub fn key_led_by(&mut self, node: u32) -> String {
        let leads = |group: &status::model::GroupStatus| group.leader == Some(NodeId(node));
        self.until("the node leads a shard", |world| world.status(1).groups[1..].iter().any(leads));
        let mut keys = (0..).map(|number| format!("k{number}"));
        keys.find(|key| self.shard_of(key).1 == Some(NodeId(node))).expect("keys are everywhere")
    }

    /// The correct wall-clock time.
    pub fn wall(&self) -> UnixMillis {
        UnixMillis(WALL + self.now.as_nanos() / 1_000_000)
    }

    /// Queues an input for the node's next step.
    pub fn inject(&mut self, node: u32, input: Input) {
        self.member(node).inbox.push(input);
    }

    /// Like `inject`, but ahead of the inputs that wait.
    pub fn inject_first(&mut self, node: u32, input: Input) {
        self.member(node).inbox.insert(0, input);
    }

    // Clients.

    /// Connects a client from the loopback address.
    pub fn connect(&mut self, node: u32) -> Connection {
        self.connect_from(node, true)
    }

    /// Connects a client, from the loopback address or a remote one.
    pub fn connect_from(&mut self, node: u32, loopback: bool) -> Connection {
        self.open_connection(node, loopback, false)
    }

    /// Connects a client to the Sentinel port.
    pub fn connect_to_sentinel(&mut self, node: u32) -> Connection {
        self.open_connection(node, true, true)
    }

    fn open_connection(&mut self, node: u32, loopback: bool, is_sentinel: bool) -> Connection {
        self.next_client += 1;
        let id = ClientId(self.next_client);
        let address = format!("127.0.0.1:{}", 50_000 + id.0);
        let member = self.member(node);
        member.clients.insert(id, ClientState::default());
        member.inbox.push(Input::Connected { client: id, address, loopback, is_sentinel });
        self.run_until_idle();
        Connection { node: NodeId(node), id }
    }

    /// Queues bytes from a client, without running the node.
    pub fn send(&mut self, to: Connection, bytes: &[u8]) {
        let bytes = Bytes::copy_from_slice(bytes);
        self.member(to.node.0).inbox.push(Input::Received { client: to.id, bytes });
    }

    /// Shuts down the client's sending side.
    pub fn half_close(&mut self, of: Connection) {
        self.member(of.node.0).inbox.push(Input::ReadClosed { client: of.id });
        self.run_until_idle();
    }

    /// The client's side of a connection.
    pub fn client(&mut self, of: Connection) -> &mut ClientState {
        self.member(of.node.0).clients.get_mut(&of.id).expect("a client")
    }

    /// Takes the bytes that the client has received since the last call.
    pub fn take(&mut self, of: Connection) -> String {
        let bytes = std::mem::take(&mut self.client(of).bytes);
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Sends bytes and returns the replies that arrive without time passing.
    pub fn exchange(&mut self, to: Connection, bytes: &[u8]) -> String {
        self.send(to, bytes);
        self.run_until_idle();
        self.take(to)
    }

    /// Sends one command, with arguments separated by spaces, and waits for its reply.
    pub fn call(&mut self, to: Connection, command: &str) -> String {
        let args: Vec<&str> = command.split_whitespace().collect();
        self.call_args(to, &args)
    }

    /// Sends one command and waits for its reply.
    pub fn call_args(&mut self, to: Connection, args: &[&str]) -> String {
        self.send(to, &request(args));
        self.until(args[0], |world| {
            let state = &world.members[&to.node].clients[&to.id];
            state.closed || !state.bytes.is_empty()
        });
        self.take(to)
    }

    /// Runs until the node closes the connection.
    pub fn until_closed(&mut self, of: Connection) {
        self.until("the connection is closed", |world| world.members[&of.node].clients[&of.id].closed);
    }

    // Time.

    /// Runs until `done` holds. Panics after a minute of virtual time.
    pub fn until(&mut self, what: &str, mut done: impl FnMut(&World) -> bool) {
        let limit = self.now + Duration::from_secs(60);
        self.run_until_idle();
        while !done(self) {
            assert!(self.now < limit, "{what} did not happen within a minute");
            self.advance(limit);
        }
    }

    /// Runs until every running node reports ready.
    pub fn until_ready(&mut self) {
        self.until("all nodes are ready", |world| {
            world
                .members
                .values()
                .filter_map(|member| member.node.as_ref())
                .all(|node| node.status(world.now).is_settled())
        });
    }

    /// Runs for the given virtual time.
    pub fn run_for(&mut self, time: Duration) {
        let end = self.now + time;
        self.run_until_idle();
        while self.now < end {
            self.advance(end);
        }
    }

    /// Advances the clock to the next deadline of any node, at most to `end`.
    fn advance(&mut self, end: Time) {
        let running =
            self.members.values().filter(|member| !member.paused).filter_map(|member| member.node.as_ref());
        let next = running
            .filter_map(Node::deadline)
            .chain(self.running_scripts.iter().map(|(at, ..)| *at))
            .chain(self.in_transit.iter().map(|(at, ..)| *at).min())
            .min()
            .unwrap_or(end);
        self.now =
            next.clamp(self.now + Duration::from_micros(1), end.max(self.now + Duration::from_micros(1)));
        for (_, from, to, bytes) in self.in_transit.extract_if(.., |(at, ..)| *at <= self.now) {
            self.members.get_mut(&to).expect("a member").inbox.push(Input::Peer { from, bytes });
        }
        for (_, node, done) in self.running_scripts.extract_if(.., |(at, ..)| *at <= self.now) {
            self.members.get_mut(&node).expect("a member").inbox.push(done);
        }
        if self.now >= self.next_wall {
            self.next_wall = self.now + Duration::from_secs(1);
            let wall = self.wall();
            // A stalled node doesn't read its clock.
            for member in self.members.values_mut().filter(|member| member.node.is_some() && !member.paused) {
                member.inbox.push(Input::WallClock(wall.plus(member.clock_ahead_ms)));
            }
        }
        self.run_until_idle();
    }

    /// Runs until nothing more can happen without time passing.
    pub fn run_until_idle(&mut self) {
        for _ in 0..ROUNDS_MAX {
            if !self.round() {
                return;
            }
        }
        panic!("the cluster never becomes idle at {:?}: some node's deadline stays in the past", self.now);
    }

    /// Steps every node once. Returns whether any had work.
    pub fn round(&mut self) -> bool {
        let ids: Vec<NodeId> = self.members.keys().copied().collect();
        let mut busy = false;
        for id in ids {
            busy |= self.step(id);
        }
        busy
    }

    fn step(&mut self, id: NodeId) -> bool {
        let now = self.now;
        let member = self.members.get_mut(&id).expect("a member");
        let Some(node) = &mut member.node else {
            member.inbox.clear();
            return false;
        };
        if member.paused {
            return false;
        }
        if member.inbox.is_empty() && node.deadline().is_none_or(|at| at > now) {
            return false;
        }
        let mut out = Outbox::new();
        let check = |node: &Node| (!self.skips_checks).then(|| node.check_protocols());
        for input in member.inbox.drain(..) {
            node.step(now, input, &mut out);
            check(node);
        }
        node.flush(now, &mut out);
        check(node);
        member.turns += 1;
        if !self.skips_checks && member.turns.is_multiple_of(TURNS_PER_KEY_CHECK) {
            node.check();
        }
        let mut relink = false;
        if let Some((watched, group, samples)) = &mut self.watch
            && *watched == id
            && let Some(own) =
                node.status(now).groups.get(group.0 as usize).and_then(|group| group.local.as_ref())
        {
            let sample = ReplicaSample { keys: own.keys, applied: own.applied };
            if samples.last() != Some(&sample) {
                samples.push(sample);
            }
        }
        for effect in out.drain() {
            relink |= self.execute_effect(id, effect);
        }
        self.serve_disk(id);
        let member = self.members.get_mut(&id).expect("a member");
        if member.exit_reason.is_some() {
            member.end_node();
        }
        if relink {
            self.relink();
        }
        true
    }

    fn serve_disk(&mut self, id: NodeId) {
        let member = self.members.get_mut(&id).expect("a member");
        if member.disk_hangs || member.disk_queue.is_empty() {
            return;
        }
        if let Some(completions) = &mut member.disk_budget {
            let Some(left) = completions.checked_sub(1) else { return };
            *completions = left;
        }
        let batch = std::mem::take(&mut member.disk_queue);
        let mut completions = Vec::new();
        member.store.as_mut().expect("a running node has a store").serve(batch, &mut completions);
        member.inbox.extend(completions.into_iter().map(Input::Disk));
    }

    /// Delivers the messages that were held, and holds no more.
    pub fn release_held(&mut self) {
        self.holds = None;
        for (from, to, message) in std::mem::take(&mut self.held) {
            self.inject(to.0, Input::Peer { from, bytes: message.to_bytes() });
        }
    }

    fn hold_messages(&mut self, from: NodeId, to: NodeId, frame: Bytes) -> Bytes {
        let Some(holds) = self.holds else { return frame };
        filter_frame(frame, |message| {
            self.held.extend(holds(to, message).then(|| (from, to, message.clone())));
            !holds(to, message)
        })
    }

    /// Ends a disk hang and completes the queued requests.
    pub fn resume_disk(&mut self, node: u32) {
        self.member(node).disk_hangs = false;
        self.serve_disk(NodeId(node));
        self.run_until_idle();
    }

    /// Executes one effect. Returns whether the links must be recomputed.
    fn execute_effect(&mut self, id: NodeId, effect: Effect) -> bool {
        let linked = |to| self.links.contains(&pair(id, to));
        let member = self.members.get_mut(&id).expect("a member");
        match effect {
            Effect::Send { client, bytes } => {
                if let Some(state) = member.clients.get_mut(&client).filter(|state| !state.closed) {
                    state.bytes.extend_from_slice(&bytes);
                    if let Some(backlog) = &mut state.backlog {
                        *backlog += bytes.len();
                        member.inbox.push(Input::Backlog { client, bytes: *backlog });
                    }
                }
            }
            Effect::Finish { client } | Effect::Close { client } | Effect::Abort { client } => {
                if let Some(state) = member.clients.get_mut(&client).filter(|state| !state.closed) {
                    (state.closed, state.aborted) = (true, matches!(effect, Effect::Abort { .. }));
                    member.inbox.push(Input::Closed { client });
                }
            }
            Effect::SetReading { client, on } => {
                if let Some(state) = member.clients.get_mut(&client) {
                    state.paused = !on;
                }
            }
            Effect::Peer { to, bytes } => {
                self.peer_bytes += bytes.len();
                if let Some(messages) = &mut self.messages {
                    let mut frame = Decoder::new(bytes.clone());
                    messages.extend(std::iter::from_fn(|| PeerMessage::decode(&mut frame).ok()));
                }
                let bytes = match &mut self.chunks {
                    Some(chunks) if linked(to) => {
                        filter_frame(bytes, |message| chunks.allows(id, to, message))
                    }
                    _ => bytes,
                };
                let is_linked = linked(to);
                let bytes = self.hold_messages(id, to, bytes);
                // An empty frame would be a keepalive.
                if is_linked
                    && !(self.holds.is_some() && bytes.is_empty())
                    && let Some(peer) = self.members.get_mut(&to)
                {
                    let far =
                        self.far_node.filter(|(node, _)| [id, to].contains(node)).map(|(_, delay)| delay);
                    let held =
                        self.held_until.filter(|(node, _)| *node == id).map(|(_, at)| at.since(self.now));
                    match far.or(held).unwrap_or(self.link_delay) {
                        Duration::ZERO => peer.inbox.push(Input::Peer { from: id, bytes }),
                        delay => self.in_transit.push((self.now + delay, id, to, bytes)),
                    }
                }
            }
            Effect::DrainLink { node } => match &mut self.undrained_links {
                Some(links) => links.push((id, node)),
                None => member.inbox.push(Input::LinkDrained { node }),
            },
            Effect::SetPeers(peers) => {
                member.peers = peers;
                return true;
            }
            Effect::SetRemovedPeers(gone) => {
                member.removed = gone;
                return true;
            }
            Effect::SecondLink { .. } => self.second_links += 1,
            Effect::Reconnect { node } => {
                self.relinks += 1;
                self.unlink(id, node);
                return true;
            }
            Effect::JoinReply { ticket, reply } => {
                self.join_replies.insert(ticket, reply);
            }
            Effect::Disk(request) => member.disk_queue.push(request),
            Effect::Migrate { id, address, bytes, replies, .. } => {
                member.migrations.push(Migration { id, address, bytes, replies });
            }
            Effect::ScriptTask(mut work) => {
                member.script_runs += 1;
                work.run(&mut member.interpreter);
                let done = Input::ScriptTaskDone(work);
                match self.script_time {
                    Duration::ZERO => member.held_operations.as_mut().unwrap_or(&mut member.inbox).push(done),
                    time => self.running_scripts.push((self.now + time, id, done)),
                }
            }
            Effect::LongOperation(mut operation) => {
                operation.run();
                let done = Input::LongOperationDone(operation);
                member.held_operations.as_mut().unwrap_or(&mut member.inbox).push(done);
            }
            Effect::Log(level, text) => member.logs.push((level, text)),
            Effect::Archive(_) => panic!("these tests start no continuous backup"),
            Effect::PurgeMemory => member.purges += 1,
            Effect::Stopped => {
                member.stopped = true;
                if member.node.as_ref().is_some_and(|node| node.status(self.now).removed) {
                    member.exit_reason = Some(Fatal::Removed.to_string());
                    return true;
                }
            }
            Effect::Fatal(why @ (Fatal::Removed | Fatal::RemovedWithData)) => {
                member.exit_reason = Some(why.to_string());
                return true;
            }
            Effect::Fatal(why) => panic!("node {id} failed: {why}"),
        }
        false
    }

    // Links.

    fn unlink(&mut self, a: NodeId, b: NodeId) {
        if !self.links.remove(&pair(a, b)) {
            return;
        }
        self.in_transit.retain(|(_, from, to, _)| pair(*from, *to) != pair(a, b));
        for (one, other) in [(a, b), (b, a)] {
            if let Some(member) = self.members.get_mut(&one).filter(|member| member.node.is_some()) {
                member.inbox.retain(|input| !matches!(input, Input::Peer { from, .. } if *from == other));
                member.inbox.push(Input::PeerDown { node: other });
            }
        }
    }

    /// Brings up the links that nodes want and that aren't cut, and breaks all others.
    fn relink(&mut self) {
        let up: OrdSet<NodeId> =
            self.members.iter().filter(|(_, member)| member.node.is_some()).map(|(id, _)| *id).collect();
        let mut wanted = OrdSet::new();
        for (id, member) in self.members.iter().filter(|(id, _)| up.contains(id)) {
            for peer in member.peers.iter().filter(|peer| up.contains(&peer.node)) {
                wanted.insert(pair(*id, peer.node));
            }
        }
        let wanted: OrdSet<_> = wanted.difference(&self.cuts).copied().collect();
        let broken: Vec<_> = self.links.difference(&wanted).copied().collect();
        for (a, b) in broken {
            self.unlink(a, b);
        }
        for (a, b) in wanted {
            let has_removed = |one: NodeId, other| self.members[&one].removed.contains(&other);
            let is_up = self.links.contains(&(a, b));
            if let Some((by, node)) =
                [(a, b), (b, a)].into_iter().find(|(by, node)| has_removed(*by, *node) && !is_up)
            {
                self.member(by.0).inbox.push(Input::RemovedPeerCalled(node));
                self.member(node.0).inbox.push(Input::Removed { by });
            } else if self.links.insert((a, b)) {
                self.member(a.0).inbox.push(Input::PeerUp { node: b });
                self.member(b.0).inbox.push(Input::PeerUp { node: a });
            }
        }
    }
}

/// Sends each command and asserts its reply, which is given without the final CRLF.
#[track_caller]
pub fn assert_replies(world: &mut World, client: Connection, cases: &[(&str, &str)]) {
    for (command, reply) in cases {
        assert_eq!(world.call(client, command), format!("{reply}\r\n"), "{command}");
    }
}

/// Runs for 300 ms and returns the bytes that the client has received.
pub fn receive(world: &mut World, client: Connection) -> String {
    receive_within(world, client, 300)
}

/// Like [`receive`], with 200 ms.
pub fn receive_soon(world: &mut World, client: Connection) -> String {
    receive_within(world, client, 200)
}

fn receive_within(world: &mut World, client: Connection, ms: u64) -> String {
    world.run_for(Duration::from_millis(ms));
    world.take(client)
}

/// Encodes commands that are separated by `; `. A `·` in an argument stands for a space.
pub fn pipeline(commands: &str) -> Vec<u8> {
    let encode = |command: &str| {
        let args: Vec<String> = command.split(' ').map(|arg| arg.replace('·', " ")).collect();
        request(&args.iter().map(String::as_str).collect::<Vec<_>>())
    };
    commands.split("; ").map(encode).collect::<Vec<_>>().concat()
}

/// Like [`receive`], as one line without QUEUED.
pub fn receive_line(world: &mut World, client: Connection) -> String {
    receive(world, client).replace("+QUEUED\r\n", "").trim_end().replace("\r\n", " ")
}

/// Sends a [`pipeline`], and returns its replies as one line.
pub fn converse(world: &mut World, client: Connection, commands: &str) -> String {
    world.send(client, &pipeline(commands));
    receive_line(world, client)
}
