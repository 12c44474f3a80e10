//! Search while replicas rebuild their indexes.

use crate::common::{Connection, World, assert_replies, config, pipeline, receive};
use base::Duration;
use node::{Config, Input};

const DOCUMENTS: usize = 1200;
const STEP: Duration = Duration::from_millis(10);

/// A cluster in which a build takes over two seconds, since clients keep all nodes busy.
struct Cluster {
    world: World,
    clients: Vec<Connection>,
}

impl Cluster {
    fn new(nodes: u32) -> Self {
        Self::with(nodes, config())
    }

    fn with(nodes: u32, config: Config) -> Self {
        let mut world = World::cluster_with(
            nodes.into(),
            Config { shards: 1, inline_work_bytes_max: 50, log_bytes_max: 1000, ..config },
        );
        world.skips_checks = true;
        let clients = Vec::from_iter((1..=nodes).map(|node| world.connect(node)));
        let writes = Vec::from_iter((0..DOCUMENTS).map(|n| format!("HSET doc{n} body common")));
        world.send(clients[0], &pipeline(&writes.join("; ")));
        receive(&mut world, clients[0]);
        assert_replies(&mut world, clients[0], &[("FT.CREATE docs SCHEMA body TEXT", "+OK")]);
        world.run_for(Duration::from_secs(2));
        Self { world, clients }
    }

    fn step(&mut self) {
        self.clients.iter().for_each(|client| self.world.send(*client, &pipeline("PING")));
        self.world.run_for(STEP);
    }

    fn restart(&mut self, node: u32) {
        self.world.kill(node);
        self.world.restart(node);
        // An idle node would build in no time.
        self.world.member(node).paused = true;
        self.clients[node as usize - 1] = self.world.connect(node);
        self.step();
        self.world.member(node).paused = false;
    }

    /// A reply, and the steps that it has taken.
    fn call(&mut self, client: Connection, command: &str) -> (String, usize) {
        self.world.send(client, &pipeline(command));
        let reply = |steps| {
            self.step();
            Some((self.world.take(client), steps)).filter(|(reply, _)| !reply.is_empty())
        };
        (0..1000).find_map(reply).unwrap()
    }

    /// Searches through a node, without a long wait, until a condition holds.
    #[track_caller]
    fn search_until(&mut self, node: u32, is_done: impl Fn(&World) -> bool) {
        let client = self.world.connect(node);
        for _ in 0..1500 {
            let (reply, steps) = self.call(client, "FT.SEARCH docs * LIMIT 0 0");
            assert!(reply == format!("*1\r\n:{DOCUMENTS}\r\n") && steps < 30, "{reply} after {steps} steps");
            if is_done(&self.world) {
                return;
            }
        }
        panic!("the condition never holds");
    }
}

fn is_rebuilding(world: &World, node: u32) -> bool {
    world.status(node).counters.search.rebuilding > 0
}

#[test]
fn a_rolling_restart_delays_no_search() {
    restart_in_turn(Cluster::new(3));
}

fn restart_in_turn(mut cluster: Cluster) {
    let primary = cluster.world.leader_of("k");
    for node in 1..=3 {
        let other = node % 3 + 1;
        cluster.world.inject(node, Input::Shutdown);
        cluster.search_until(other, |world| world.is_stopped(node));
        cluster.restart(node);
        let reason = format!("node {node} is rebuilding 1 search index");
        cluster.search_until(other, |world| node != primary || world.status(node).not_ready == [&*reason]);
        cluster.search_until(other, |world| world.status(node).not_ready.is_empty());
        assert!(!is_rebuilding(&cluster.world, node));
    }
    cluster.search_until(1, |world| world.shard_of("k").1.is_some_and(|it| it.0 == primary));
}

#[test]
fn a_moving_replica_replaces_the_leader_only_with_its_index() {
    let mut cluster = Cluster::new(2);
    let client = cluster.world.connect(1);
    assert_eq!(cluster.call(client, "CONFIG SET replication-factor 1").0, "+OK\r\n");
    cluster.world.run_for(Duration::from_secs(5));
    assert!(!cluster.call(client, "SIHAI MOVE 1 1 2").0.starts_with('-'));
    cluster.search_until(1, |world| is_rebuilding(world, 2));
    assert!(cluster.world.status(2).not_ready.is_empty());
    cluster.search_until(1, |world| {
        !is_rebuilding(world, 2) && world.shard_of("k").1.is_some_and(|it| it.0 == 2)
    });
}

#[test]
fn a_build_never_lowers_the_number_of_documents_and_a_new_index_leaves_a_node_ready() {
    let mut cluster = Cluster::new(1);
    let assert_counted = |cluster: &mut Cluster, index: &str| {
        let client = cluster.world.connect(1);
        let (info, _) = cluster.call(client, &format!("FT.INFO {index}"));
        assert!(
            info.contains(&format!("num_docs\r\n:{DOCUMENTS}\r")) && info.contains("+indexing\r\n:1"),
            "{info}"
        );
    };
    cluster.restart(1);
    (0..4).for_each(|_| cluster.step());
    assert_counted(&mut cluster, "docs");
    assert!(!cluster.world.status(1).not_ready.is_empty());
    cluster.world.run_for(Duration::from_secs(2));
    let client = cluster.world.connect(1);
    cluster.call(client, "FT.CREATE new SCHEMA body TEXT");
    assert_counted(&mut cluster, "new");
    assert!(cluster.world.status(1).not_ready.is_empty() && !is_rebuilding(&cluster.world, 1));
}

#[test]
fn a_leader_that_is_elected_during_its_rebuild_hands_over() {
    let mut cluster = Cluster::new(3);
    // Only node 1 has the last entry, and can win.
    cluster.world.isolate(3);
    let client = cluster.world.connect(1);
    assert_eq!(cluster.call(client, "SET k v").0, "+OK\r\n");
    cluster.world.kill(2);
    cluster.clients.remove(1);
    cluster.restart(1);
    cluster.world.heal();
    let is_led_by_3 = (0..300).any(|_| {
        cluster.step();
        cluster.world.shard_of("k").1.is_some_and(|it| it.0 == 3)
    });
    assert!(is_led_by_3 && is_rebuilding(&cluster.world, 1));
}

#[test]
fn slow_nodes_lead_until_the_only_other_one_has_its_index() {
    let mut cluster = Cluster::new(3);
    for (is_paused, ms) in [(true, 180), (false, 20)].into_iter().cycle().take(120) {
        (2..=3).for_each(|node| cluster.world.member(node).paused = is_paused);
        cluster.world.run_for(Duration::from_millis(ms));
    }
    cluster.world.run_for(Duration::from_secs(4));
    cluster.world.inject(1, Input::Shutdown);
    cluster.search_until(2, |world| world.is_stopped(1));
    cluster.restart(1);
    cluster.search_until(2, |world| is_rebuilding(world, 1));
    let is_led_by_1 = (0..1000).any(|_| {
        cluster.step();
        cluster.world.shard_of("k").1.is_some_and(|it| it.0 == 1)
    });
    assert!(is_led_by_1 && !is_rebuilding(&cluster.world, 1));
}
