//! A cluster of three nodes of 0.4.0 is upgraded, and rolled back, node by node under load, and loses no
//! acknowledged write. `common::load` checks single keys of a consistent database; the writers here add
//! cross-shard transactions and an available database.

use super::{Binary, Release, call, elements, info_field, render, succeed, text, texts};
use crate::common::load::Load;
use crate::common::timing::Timing;
use crate::common::{
    Client, Dir, Node, Ports, error_code, exclusive, is_rejection, ok, wait_for, wait_voters,
};
use catalog::CLUSTER_VERSION;
use resp::Frame;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

/// The only release that can run beside this one.
const PREVIOUS: Release = Release::V0_4_0;

/// Logs so short that a node that was away is sent snapshots, so that each release reads the other's.
const FLAGS: [&str; 8] =
    ["--shards", "4", "--log-bytes-max", "16kb", "--log-cache-bytes", "4kb", "--segment-bytes", "1mb"];

#[test]
#[ignore = "needs 0.4.0: run .ci/long upgrade"]
fn an_upgrade_from_0_4_0_loses_nothing_and_ends_at_the_newest_cluster_version() {
    let _exclusive = exclusive();
    let mut cluster = Cluster::start("upgrade");
    cluster.replace(0, Build::New, Stop::Terminate);
    cluster.replace(1, Build::New, Stop::Kill);
    assert_eq!(cluster.version(0), PREVIOUS.cluster_version(), "one node is still old");
    check_blocking_pops(&cluster.nodes);
    cluster.split(1);
    cluster.replace(2, Build::New, Stop::Terminate);
    cluster.wait_new_version();
    cluster.finish();
}

#[test]
#[ignore = "needs 0.4.0: run .ci/long upgrade"]
fn an_upgrade_from_0_4_0_can_be_rolled_back_until_the_cluster_version_rises() {
    let _exclusive = exclusive();
    let mut cluster = Cluster::start("rollback");
    cluster.replace(2, Build::New, Stop::Terminate);
    cluster.set_hold(2, "yes");
    cluster.replace(1, Build::New, Stop::Terminate);
    cluster.replace(0, Build::New, Stop::Kill);
    cluster.assert_held();
    cluster.split(2);

    cluster.replace(1, Build::Old, Stop::Terminate);
    cluster.replace(0, Build::Old, Stop::Kill);
    cluster.replace(2, Build::Old, Stop::Terminate);

    // The previous release has kept the setting.
    (0..3).for_each(|number| cluster.replace(number, Build::New, Stop::Terminate));
    cluster.assert_held();
    cluster.set_hold(0, "no");
    cluster.wait_new_version();

    cluster.stop(1, Stop::Terminate);
    let mut old = cluster.launch(1, Build::Old);
    assert_eq!(old.wait_exit().code(), Some(1), "{} refuses to start", PREVIOUS.name());
    old.wait_log("too old");
    println!("{} says: {}", PREVIOUS.name(), old.log().lines().last().unwrap_or_default());
    // The attempt has done no harm.
    cluster.restart(1, Build::New);
    cluster.finish();
}

#[test]
#[ignore = "needs 0.4.0: run .ci/long upgrade"]
fn a_single_node_of_0_4_0_that_was_upgraded_with_the_hold_can_be_rolled_back() {
    let (dir, ports) = (Dir::new("single"), Ports::free());
    let data = dir.at("data");
    let starts = [
        (PREVIOUS.binary(), None),
        (Binary::current(), Some("--cluster-version-hold")),
        (PREVIOUS.binary(), None),
    ];
    for (count, (binary, hold)) in (1..).zip(starts) {
        let flags = [&["--dir", &data][..], &Timing::SlowElections.flags(), hold.as_slice()].concat();
        let mut node = binary.start(ports, &flags);
        node.wait_ready();
        let mut client = node.client();
        assert_eq!(call(&mut client, "INCR starts"), Frame::Integer(count));
        if hold.is_some() {
            wait_for("the hold", || {
                (texts(&call(&mut client, "CONFIG GET cluster-version-hold"))[1] == "yes").then_some(())
            });
        }
        assert!(node.terminate().success());
    }
}

#[derive(Clone, Copy, Debug)]
enum Build {
    Old,
    New,
}

#[derive(Clone, Copy, Debug)]
enum Stop {
    Terminate,
    Kill,
}

struct Cluster {
    nodes: Vec<Node>,
    load: Load,
    writers: Vec<Writer>,
    dir: Dir,
}

impl Cluster {
    fn start(name: &str) -> Self {
        let dir = Dir::new(name);
        let nodes = PREVIOUS.binary().cluster(&dir, 3, &FLAGS);
        nodes.iter().for_each(|node| wait_voters(node, 3));
        let mut client = nodes[0].client();
        wait_for("the available database", || {
            call(&mut client, "DATABASE CREATE carts MODE available");
            (call(&mut client, "SELECT carts") == ok()).then_some(())
        });
        let load = Load::start(&nodes, 2);
        let of_node = |node: &Node| {
            [Kind::Transaction, Kind::Available].map(|kind| Writer::start(kind, node.ports.client))
        };
        let writers = nodes.iter().flat_map(of_node).collect();
        let cluster = Self { nodes, load, writers, dir };
        cluster.work();
        cluster
    }

    /// Waits until every client has made progress through its home node.
    fn work(&self) {
        self.load.next_round();
        self.writers.iter().for_each(Writer::wait_progress);
    }

    fn replace(&mut self, number: usize, build: Build, stop: Stop) {
        println!("node {}: {stop:?}, then the {build:?} binary", number + 1);
        self.stop(number, stop);
        self.restart(number, build);
    }

    fn stop(&mut self, number: usize, stop: Stop) {
        match stop {
            Stop::Terminate => assert!(self.nodes[number].terminate().success()),
            Stop::Kill => self.nodes[number].kill(),
        }
        // The other two serve all clients, and the stopped node falls behind.
        self.load.wait_progress(|_| true);
    }

    fn launch(&self, number: usize, build: Build) -> Node {
        let binary = match build {
            Build::Old => PREVIOUS.binary(),
            Build::New => Binary::current(),
        };
        let data = self.dir.at(&number.to_string());
        binary.start(self.nodes[number].ports, &[&["--dir", &data][..], &FLAGS].concat())
    }

    fn restart(&mut self, number: usize, build: Build) {
        self.nodes[number] = self.launch(number, build);
        self.nodes.iter_mut().for_each(Node::wait_ready);
        self.work();
    }

    /// Makes the fifth shard.
    fn split(&self, parent: u32) {
        read(&mut self.nodes[0].client(), &format!("SIHAI SPLIT {parent}"));
        wait_for("the split", || (self.nodes[0].status()?["shards"] == 5).then_some(()));
        self.work();
    }

    fn set_hold(&self, number: usize, value: &str) {
        let mut client = self.nodes[number].client();
        // Setting it twice does no harm, so an election during the command needn't end the test.
        wait_for("the hold is set", || {
            let reply = client.call(&["CONFIG", "SET", "cluster-version-hold", value]);
            (!matches!(outcome(&reply), Outcome::Rejected | Outcome::Uncertain)).then_some(())
        });
    }

    /// The cluster version as an upgraded node knows it.
    fn version(&self, number: usize) -> u32 {
        let version = info_field(&mut self.nodes[number].client(), "cluster_version");
        version.expect("INFO has cluster_version").parse().expect("it is a number")
    }

    fn assert_held(&self) {
        let held = PREVIOUS.cluster_version();
        // Without the hold the version rises with the next heartbeat; these rounds take hundreds of them.
        (0..5).for_each(|_| self.work());
        for (number, node) in self.nodes.iter().enumerate() {
            assert_eq!(self.version(number), held);
            let hold = call(&mut node.client(), "CONFIG GET cluster-version-hold");
            assert_eq!(texts(&hold), ["cluster-version-hold", "yes"]);
        }
        println!("all nodes are upgraded, and the hold keeps the cluster at version {held}");
    }

    fn wait_new_version(&self) {
        wait_for("the newest cluster version", || {
            (0..3).all(|number| self.version(number) == CLUSTER_VERSION).then_some(())
        });
        println!("the cluster version is {}", self.version(0));
        self.work();
    }

    fn finish(self) {
        let histories: Vec<History> = self.writers.into_iter().map(Writer::stop).collect();
        println!("single keys: {}", self.load.finish(&self.nodes).summary());
        let (transactions, available): (Vec<_>, Vec<_>) =
            histories.into_iter().partition(|history| history.kind == Kind::Transaction);
        for node in &self.nodes {
            transactions.iter().for_each(|history| check_transactions(history, &mut node.client()));
        }
        check_available(&available, &self.nodes);
        for (name, histories) in [("transactions", transactions), ("available", available)] {
            let count =
                |outcome| histories.iter().map(|history| history.numbers(outcome).count()).sum::<usize>();
            let (done, uncertain) = (count(Outcome::Acknowledged), count(Outcome::Uncertain));
            println!("{name}: {done} acknowledged and found, {uncertain} uncertain");
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    /// Writes a new key on each of two shards with one MSET or one script.
    Transaction,
    /// In turn adds a new member to a set, writes a new string and increments a counter, in the available
    /// database.
    Available,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Outcome {
    Acknowledged,
    Rejected,
    Uncertain,
}

fn outcome(reply: &Frame) -> Outcome {
    match error_code(reply).as_deref() {
        None => Outcome::Acknowledged,
        Some("UNKNOWN") => Outcome::Uncertain,
        Some(_) if is_rejection(reply) => Outcome::Rejected,
        Some(_) => panic!("an unexpected error: {}", render(reply)),
    }
}

/// The outcomes of a writer's commands, by their numbers.
struct History {
    kind: Kind,
    port: u16,
    outcomes: Vec<Outcome>,
}

impl History {
    fn numbers(&self, wanted: Outcome) -> impl Iterator<Item = usize> {
        (0..self.outcomes.len()).filter(move |number| self.outcomes[*number] == wanted)
    }

    fn name(&self, number: usize) -> String {
        format!("{}:{number}", self.port)
    }

    fn command(&self, number: usize) -> String {
        let name = self.name(number);
        match (self.kind, number % 3) {
            (Kind::Transaction, 0) => {
                format!("EVAL redis.call('MSET',KEYS[1],1,ARGV[1],1) 1 {{a}}{name} {{b}}{name}")
            }
            (Kind::Transaction, _) => format!("MSET {{a}}{name} 1 {{b}}{name} 1"),
            (Kind::Available, 0) => format!("SADD members {name}"),
            (Kind::Available, 1) => format!("SET {name} 1"),
            (Kind::Available, _) => "INCR count".to_string(),
        }
    }

    fn assert_allows(&self, number: usize, was_executed: bool) {
        let forbidden = if was_executed { Outcome::Rejected } else { Outcome::Acknowledged };
        assert_ne!(self.outcomes[number], forbidden, "{}; executed: {was_executed}", self.command(number));
    }
}

/// A client that writes through one node whenever that is up.
struct Writer {
    stop: Arc<AtomicBool>,
    acknowledged: Arc<AtomicUsize>,
    thread: JoinHandle<History>,
}

impl Writer {
    fn start(kind: Kind, port: u16) -> Self {
        let (stop, acknowledged) = (Arc::<AtomicBool>::default(), Arc::<AtomicUsize>::default());
        let (stops, count) = (stop.clone(), acknowledged.clone());
        let thread = std::thread::spawn(move || {
            let mut history = History { kind, port, outcomes: Vec::new() };
            let mut connection = None;
            while !stops.load(Ordering::SeqCst) {
                std::thread::sleep(Duration::from_millis(5));
                let Some(mut client) = connection.take().or_else(|| connect(kind, port)) else { continue };
                let command = history.command(history.outcomes.len());
                let reply = client.try_call(&command.split(' ').collect::<Vec<_>>());
                let result = reply.as_ref().map_or(Outcome::Uncertain, outcome);
                history.outcomes.push(result);
                count.fetch_add(usize::from(result == Outcome::Acknowledged), Ordering::SeqCst);
                connection = reply.is_ok().then_some(client);
            }
            history
        });
        Self { stop, acknowledged, thread }
    }

    fn wait_progress(&self) {
        let before = self.acknowledged.load(Ordering::SeqCst);
        wait_for("a writer's successes", || {
            assert!(!self.thread.is_finished(), "a writer gave up; it says why above");
            (self.acknowledged.load(Ordering::SeqCst) >= before + 10).then_some(())
        });
    }

    fn stop(self) -> History {
        self.stop.store(true, Ordering::SeqCst);
        self.thread.join().expect("a writer says above why it gave up")
    }
}

fn connect(kind: Kind, port: u16) -> Option<Client> {
    let mut client = Client::try_connect(port).ok()?;
    let database = if kind == Kind::Available { "carts" } else { "0" };
    (client.try_call(&["SELECT", database]).ok()? == ok()).then_some(client)
}

/// The reply to a read, retried while it is rejected because of a stall.
fn read(client: &mut Client, command: &str) -> Frame {
    wait_for(command, || Some(call(client, command)).filter(|reply| !is_rejection(reply)))
}

/// A script's push through any node reaches a client blocked at any other, on one shard or across two.
fn check_blocking_pops(nodes: &[Node]) {
    for (consumer, producer) in nodes.iter().flat_map(|one| nodes.iter().map(move |other| (one, other))) {
        for destination in ["{a}done", "{b}done"] {
            let (mut worker, mut client) = (consumer.client(), producer.client());
            let blocked = std::thread::spawn(move || {
                read(&mut worker, &format!("BLMOVE {{a}}jobs {destination} LEFT LEFT 20"))
            });
            wait_for("a blocked client", || {
                (info_field(&mut consumer.client(), "blocked_clients")? == "1").then_some(())
            });
            read(&mut client, "EVAL redis.call('RPUSH',KEYS[1],'job') 1 {a}jobs");
            assert_eq!(text(&blocked.join().expect("the worker gets a reply")), "job");
            assert_eq!(text(&read(&mut client, &format!("LPOP {destination}"))), "job");
        }
    }
}

fn check_transactions(history: &History, client: &mut Client) {
    let mut keys = |tag: &str| -> BTreeSet<String> {
        let keys = texts(&read(client, &format!("KEYS {tag}{}:*", history.port)));
        keys.iter().map(|key| key[tag.len()..].to_string()).collect()
    };
    let (first, second) = (keys("{a}"), keys("{b}"));
    let halves: Vec<_> = first.symmetric_difference(&second).collect();
    assert!(halves.is_empty(), "executed on one shard only: {halves:?}");
    (0..history.outcomes.len())
        .for_each(|number| history.assert_allows(number, first.contains(&history.name(number))));
}

fn check_available(histories: &[History], nodes: &[Node]) {
    let mut clients: Vec<Client> = nodes.iter().map(Node::client).collect();
    for client in &mut clients {
        succeed(client, "SELECT carts");
    }
    let state = |client: &mut Client| {
        let replies = [read(client, "SMEMBERS members"), read(client, "KEYS *:*")];
        let names: BTreeSet<String> = replies.iter().flat_map(elements).map(text).collect();
        (names, text(&read(client, "GET count")).parse::<usize>().expect("it is a number"))
    };
    let increments = |outcome| {
        histories.iter().flat_map(|history| history.numbers(outcome)).filter(|number| number % 3 == 2).count()
    };
    let (least, uncertain) = (increments(Outcome::Acknowledged), increments(Outcome::Uncertain));
    let (names, count) = wait_for("equal copies with all acknowledged increments", || {
        let all: Vec<_> = clients.iter_mut().map(state).collect();
        (all[0].1 >= least && all.iter().all(|one| *one == all[0])).then(|| all[0].clone())
    });
    assert!(
        count <= least + uncertain,
        "{count} after {least} acknowledged and {uncertain} uncertain increments"
    );
    for history in histories {
        for number in (0..history.outcomes.len()).filter(|number| number % 3 != 2) {
            history.assert_allows(number, names.contains(&history.name(number)));
        }
    }
}
