//! Memory limits and capacity where not every node has every shard.

use crate::common::{Connection, World, assert_replies, config, pipeline};
use base::Duration;
use node::Config;
use status::health::{Assessment, Health, PeerReports};
use status::json::Report;

const SECOND: Duration = Duration::from_secs(1);
const LIMIT: u64 = 512 << 10;

/// The SETs of one pipeline, of about 2 kB each.
const PIPELINE: usize = 25;

struct Cluster {
    world: World,
    clients: Vec<Connection>,
    prefix: &'static str,
    written: usize,
    /// The most that any node has held.
    peak: u64,
}

impl Cluster {
    fn new(nodes: u32, shards: u32, settings: &str) -> Self {
        let mut world = World::cluster_with(nodes.into(), Config { shards, ..config() });
        (world.skips_checks, world.link_delay) = (true, Duration::from_millis(1));
        let clients = (1..=nodes).map(|node| world.connect(node)).collect();
        let mut cluster = Self { world, clients, prefix: "key", written: 0, peak: 0 };
        cluster.expect_ok(&format!("CONFIG SET maxmemory {LIMIT} {settings}"));
        cluster.world.run_for(SECOND * 2);
        cluster
    }

    fn call(&mut self, command: &str) -> String {
        self.world.call(self.clients[0], command)
    }

    #[track_caller]
    fn expect_ok(&mut self, command: &str) {
        assert_replies(&mut self.world, self.clients[0], &[(command, "+OK")]);
    }

    fn keys(&mut self) -> usize {
        self.call("DBSIZE")[1..].trim().parse().unwrap()
    }

    fn running(&self) -> Vec<u32> {
        self.world.members.iter().filter(|(_, it)| it.node.is_some()).map(|(id, _)| id.0).collect()
    }

    fn used(&self) -> Vec<u64> {
        let own = |node| self.world.status(node).nodes.into_iter().find(|it| it.id.0 == node)?.memory;
        self.running().into_iter().map(|node| own(node).map_or(0, |(used, _)| used)).collect()
    }

    /// Sends a pipeline of new keys through the next node. Returns whether none was refused.
    fn write(&mut self) -> bool {
        let client = self.clients[self.written / PIPELINE % self.clients.len()];
        let sets =
            (self.written..).take(PIPELINE).map(|n| format!("SET {}{n} {}", self.prefix, "v".repeat(2000)));
        self.world.send(client, &pipeline(&Vec::from_iter(sets).join("; ")));
        self.written += PIPELINE;
        let mut replies = String::new();
        while replies.lines().count() < PIPELINE {
            self.world.run_for(Duration::from_millis(40));
            replies += &self.world.take(client);
            self.peak = self.used().into_iter().fold(self.peak, u64::max);
        }
        assert!(replies.lines().all(|line| line == "+OK" || line.starts_with("-OOM")), "{replies}");
        !replies.contains("OOM")
    }

    /// Sends one pipeline through each of the first nodes. Returns the number of errors.
    fn burst(&mut self, nodes: usize, count: usize, command: &str) -> usize {
        for client in &self.clients[..nodes] {
            let all = (self.written..).take(count).map(|n| command.replace('#', &n.to_string()));
            self.world.send(*client, &pipeline(&Vec::from_iter(all).join("; ")));
            self.written += count;
        }
        let mut replies = String::new();
        // A transaction has one command, so it has as many replies as commands.
        while replies.lines().filter(|it| !it.starts_with('*')).count()
            < nodes * count * command.split("; ").count()
        {
            self.world.run_for(Duration::from_millis(5));
            self.clients.iter().for_each(|client| replies += &self.world.take(*client));
            self.peak = self.used().into_iter().fold(self.peak, u64::max);
        }
        replies.lines().filter(|line| line.starts_with('-')).count()
    }

    #[track_caller]
    fn assert_is_cache(&mut self, limit: u64) {
        (0..80).for_each(|round| assert!(self.write(), "OOM in round {round}: {:?}", self.used()));
        assert!((limit * 9 / 10..=limit * 11 / 10).contains(&self.peak), "{} of {limit}", self.peak);
    }

    /// Writes until the balancer makes no more room.
    fn fill(&mut self) {
        for _ in 0..10 {
            self.wait_for_balancer();
            if self.assess().health == Health::Full {
                return;
            }
            while self.write() {}
        }
        panic!("the store isn't full: {:?}", self.used());
    }

    fn wait_for_balancer(&mut self) {
        for _ in 0..30 {
            let epoch = self.world.status(1).epoch;
            self.world.run_for(SECOND * 7);
            if epoch == self.world.status(1).epoch {
                return;
            }
        }
        panic!("the balancer doesn't stop");
    }

    fn assess(&self) -> Assessment {
        let mut reports =
            Vec::from_iter(self.running().into_iter().map(|it| Report::of(&self.world.status(it))));
        let last = reports.pop().unwrap();
        Assessment::of(&last, &PeerReports { reports, failed: Vec::new() })
    }

    fn keys_of_shards(&self) -> Vec<u64> {
        let groups = self.running().into_iter().flat_map(|node| self.world.status(node).groups);
        groups
            .filter(|it| !it.slots.is_empty())
            .filter_map(|it| it.local)
            .filter(|it| it.leads)
            .map(|it| it.keys)
            .collect()
    }
}

#[test]
#[ignore = "second tier"]
fn a_cache_keeps_every_node_within_its_limit_and_every_shard_filled() {
    for (nodes, shards, leaders) in [(3, 4, "spread"), (4, 3, "spread"), (5, 4, "primary"), (7, 16, "spread")]
    {
        let settings = format!("maxmemory-policy allkeys-lru auto-balance no leader-placement {leaders}");
        let mut cluster = Cluster::new(nodes, shards, &settings);
        cluster.assert_is_cache(LIMIT);
        let keys = cluster.keys_of_shards();
        assert!(keys.iter().min().unwrap() * 4 > *keys.iter().max().unwrap(), "{nodes} nodes: {keys:?}");
        cluster.world.run_for(SECOND);
        assert_eq!(cluster.assess().health, Health::Healthy);
    }
}

#[test]
fn a_databases_own_limit_holds_on_every_node() {
    let mut cluster = Cluster::new(5, 4, "auto-balance no");
    cluster.expect_ok(&format!("DATABASE SET 0 MAXMEMORY {} MAXMEMORY-POLICY allkeys-lru", LIMIT / 2));
    cluster.world.run_for(SECOND);
    cluster.assert_is_cache(LIMIT / 2);
}

#[test]
fn a_cache_evicts_for_a_smaller_node() {
    let mut cluster = Cluster::new(4, 4, "maxmemory-policy allkeys-lru auto-balance no");
    cluster.expect_ok("CONFIG SET maxmemory 100mb");
    // With a high `maxmemory`, 15 % of a small cap is for data.
    cluster.world.member(4).config.memory_cap_bytes = Some(LIMIT * 100 / 15);
    cluster.world.kill(4);
    cluster.world.restart(4);
    cluster.clients.pop();
    cluster.world.run_for(SECOND * 3);
    assert!((0..60).all(|_| cluster.write()), "{:?}", cluster.used());
    assert!((LIMIT * 8 / 10..LIMIT).contains(&cluster.used()[3]), "{:?}", cluster.used());
}

#[test]
fn a_lower_limit_evicts_only_what_it_must() {
    let mut cluster = Cluster::new(4, 4, "maxmemory-policy allkeys-lru auto-balance no");
    cluster.assert_is_cache(LIMIT);
    cluster.expect_ok(&format!("CONFIG SET maxmemory {}", LIMIT / 2));
    cluster.world.run_for(SECOND * 3);
    let used = cluster.used();
    assert!(used.iter().all(|bytes| (LIMIT * 4 / 10..=LIMIT / 2).contains(bytes)), "{used:?}");
}

#[test]
fn each_node_adds_its_share_to_a_full_store() {
    let mut cluster = Cluster::new(3, 1, "auto-split yes");
    cluster.fill();
    let (of_three, Assessment { headline, details, .. }) = (cluster.keys(), cluster.assess());
    assert_eq!(cluster.world.status(1).shards, 1);
    assert!(
        headline.contains("are refused") && details[0].starts_with("nodes 1, 2, 3 are at maxmemory"),
        "{details:?}"
    );
    assert!(cluster.world.member(2).logs.iter().any(|(_, line)| line.contains("node 2 is at maxmemory")));
    for nodes in 4..=5 {
        cluster.world.join_ready();
        cluster.fill();
        assert!(cluster.keys() * 30 >= of_three * nodes * 9, "{:?}", cluster.used());
    }
    assert!(cluster.peak <= LIMIT * 11 / 10, "{}", cluster.peak);
    cluster.expect_ok("FLUSHALL");
    cluster.world.run_for(SECOND);
    assert_eq!(cluster.assess().health, Health::Healthy);
}

#[test]
fn the_healthy_nodes_make_room_while_one_is_down() {
    let mut cluster = Cluster::new(5, 1, "auto-split yes");
    cluster.world.kill(5);
    cluster.clients.pop();
    while cluster.write() {}
    cluster.wait_for_balancer();
    assert!(cluster.used().iter().all(|bytes| *bytes < LIMIT * 9 / 10), "{:?}", cluster.used());
}

#[test]
fn the_status_says_why_the_balancer_makes_no_room() {
    let mut cluster = Cluster::new(4, 1, "auto-split no");
    cluster.fill();
    let details = cluster.assess().details;
    assert!(details.iter().any(|line| line.ends_with("auto-split is off")), "{details:?}");
}

#[test]
fn a_change_that_does_not_fit_needs_overcommit() {
    let mut cluster = Cluster::new(5, 5, "auto-balance no");
    cluster.fill();
    let (epoch, keys) = (cluster.world.status(1).epoch, cluster.keys());
    let holders = Vec::from_iter(cluster.world.status(1).groups[1].replicas.iter().map(|it| it.id.node.0));
    let a_move = format!("SIHAI MOVE 1 {} {}", holders[0], (1..=5).find(|it| !holders.contains(it)).unwrap());
    for change in
        ["SIHAI REMOVE NODE 5", "SIHAI REMOVE NODE 5 FORCE", "CONFIG SET replication-factor 5", &a_move]
    {
        let reply = cluster.call(change);
        assert!(
            reply.contains("don't fit") && reply.contains("% of its limit of 524288 bytes"),
            "{change}: {reply}"
        );
    }
    assert_eq!(cluster.world.status(1).epoch, epoch);
    cluster.expect_ok(&format!("{a_move} OVERCOMMIT"));
    cluster.expect_ok("CONFIG SET replication-factor 5 overcommit yes");
    cluster.world.run_for(SECOND * 5);
    assert!(
        cluster.used().iter().all(|bytes| *bytes > LIMIT) && cluster.keys() == keys,
        "{:?}",
        cluster.used()
    );
}

#[test]
fn a_dead_node_is_removed_although_the_others_are_full() {
    let mut cluster = Cluster::new(4, 4, "auto-balance no");
    cluster.fill();
    cluster.world.kill(4);
    cluster.world.run_for(SECOND * 3);
    cluster.expect_ok("SIHAI REMOVE NODE 4");
}

#[test]
fn a_cache_that_loses_a_node_evicts_only_what_it_must() {
    let mut cluster = Cluster::new(4, 4, "maxmemory-policy allkeys-lru");
    cluster.assert_is_cache(LIMIT);
    cluster.expect_ok("SIHAI REMOVE NODE 4 OVERCOMMIT");
    for _ in 0..500 {
        cluster.world.run_for(SECOND / 100);
        assert!(cluster.used().iter().all(|bytes| *bytes <= LIMIT * 11 / 10), "{:?}", cluster.used());
    }
    let used = cluster.used();
    assert!(used[..3].iter().all(|bytes| (LIMIT * 9 / 10..=LIMIT).contains(bytes)), "{used:?}");
}

#[test]
fn a_removed_voters_replica_goes_to_a_spare_that_is_up() {
    let mut cluster = Cluster::new(7, 1, "auto-split no");
    [3, 4].into_iter().for_each(|node| cluster.world.kill(node));
    cluster.world.run_for(SECOND * 3);
    assert!(!cluster.assess().headline.contains("could still lose one more"));
    cluster.expect_ok("SIHAI REMOVE NODE 3");
    cluster.world.run_for(SECOND * 5);
    let Assessment { headline, details, .. } = cluster.assess();
    assert!(headline.contains("could still lose one more"), "{headline} {details:?}");
    cluster.world.kill(2);
    cluster.expect_ok("SET key value");
}

#[test]
fn a_shard_that_grows_fast_takes_room_from_the_shards_of_all_leaders() {
    let mut cluster =
        Cluster::new(3, 6, "maxmemory-policy allkeys-lru auto-balance no leader-placement spread");
    cluster.assert_is_cache(LIMIT);
    cluster.world.run_for(SECOND * 10);
    cluster.prefix = "{hot}";
    assert!((0..4).all(|_| cluster.write()) && cluster.peak <= LIMIT * 11 / 10, "{}", cluster.peak);
    let mut keys = cluster.keys_of_shards();
    keys.sort();
    assert!(keys[0] * 3 > keys[3], "{keys:?}");
}

#[test]
fn a_full_database_is_named_and_must_fit_after_a_change() {
    let mut cluster = Cluster::new(4, 4, "auto-balance no");
    cluster.expect_ok(&format!("DATABASE SET 0 MAXMEMORY {}", LIMIT / 2));
    while cluster.write() {}
    cluster.world.run_for(SECOND);
    let Assessment { health, details, .. } = cluster.assess();
    assert_eq!((health, details.len()), (Health::Full, 1));
    assert!(details.iter().any(|line| line.starts_with("database 0 is at its own MAXMEMORY")), "{details:?}");
    let reply = cluster.call("SIHAI REMOVE NODE 4");
    assert!(reply.starts_with("-ERR the replicas don't fit: in database 0, node "), "{reply}");
}

#[test]
fn a_limit_in_the_same_command_counts_for_a_change() {
    let mut cluster = Cluster::new(5, 5, "auto-balance no");
    cluster.fill();
    cluster.expect_ok(&format!("CONFIG SET replication-factor 5 maxmemory {}", LIMIT * 2));
}

#[test]
fn the_first_node_of_a_third_zone_joins_only_if_all_data_fits_on_it() {
    let mut cluster = Cluster::new(4, 4, "auto-balance yes");
    for (node, zone) in (1..).zip(["a", "a", "b", "b"]) {
        cluster.world.member(node).config.zone = Some(zone.into());
        cluster.world.kill(node);
        cluster.world.restart(node);
        cluster.world.until_ready();
    }
    cluster.clients = vec![cluster.world.connect(1)];
    cluster.fill();
    let reply = format!("{:?}", cluster.world.request_join(None));
    assert!(reply.contains("don't fit: this node would hold"), "{reply} {:?}", cluster.used());
    cluster.expect_ok(&format!("CONFIG SET maxmemory {}", LIMIT * 2));
    cluster.world.join();
}

#[test]
fn writes_that_take_more_than_their_arguments_keep_the_limit() {
    let words = |separator| Vec::from_iter((0..16).map(|n| format!("w{n}x#"))).join(separator);
    for (database, command) in [
        (0, "SETBIT k# 40000 1".into()),
        (0, "EVAL return(redis.call('SET',KEYS[1],string.rep('x',5000))) 1 k#".into()),
        (0, format!("JSON.SET k# $ [{}]", ["[1]"; 25].join(","))),
        (0, format!("HSET doc# text {}", words(","))),
        (5, format!("HSET k# {}", words(" "))),
    ] {
        for policy in ["noeviction", "allkeys-lru"] {
            let mut cluster = Cluster::new(3, 1, &format!("maxmemory-policy {policy}"));
            cluster.expect_ok("FT.CREATE docs PREFIX 1 doc SCHEMA text TEXT");
            cluster.call("DATABASE CREATE carts MODE available INDEX 5");
            cluster.world.run_for(SECOND);
            cluster.clients.iter().for_each(|it| _ = cluster.world.call(*it, &format!("SELECT {database}")));
            // An available write takes no time here, so a whole pipeline would precede the first gossip.
            let bursts = if database == 0 { 1 } else { 100 };
            let errors: usize = (0..bursts).map(|_| cluster.burst(3, 300 / bursts, &command)).sum();
            let percent = cluster.peak * 100 / LIMIT;
            let holds = (90..110).contains(&percent) && (errors > 0) == (policy == "noeviction");
            assert!(holds, "{command}, {policy}: {errors} errors, {percent} %");
        }
    }
}

#[test]
fn a_pipeline_writes_to_the_shards_that_have_room() {
    let mut cluster = Cluster::new(7, 14, "auto-balance no auto-split no");
    cluster.prefix = "{hot}";
    while cluster.write() {}
    cluster.world.run_for(SECOND);
    let errors: usize = (0..60).map(|_| cluster.burst(1, 1, "SET k# 1")).sum();
    cluster.written -= 60;
    assert!((1..60).contains(&errors), "{errors}");
    assert_eq!(cluster.burst(1, 60, "SET k# 1"), errors);
}

#[test]
fn of_two_simultaneous_removals_the_second_must_fit_after_the_first() {
    for (pipelines, accepted) in [(11, 1), (5, 2)] {
        let mut cluster = Cluster::new(5, 20, "auto-balance no");
        assert!((0..pipelines).all(|_| cluster.write()));
        cluster.world.run_for(SECOND);
        (0..2).for_each(|n| {
            cluster.world.send(cluster.clients[n], &pipeline(&format!("SIHAI REMOVE NODE {}", n + 4)))
        });
        cluster.world.run_for(SECOND * 2);
        let replies = [0, 1].map(|n| cluster.world.take(cluster.clients[n])).concat();
        assert_eq!(
            ["+OK", "don't fit"].map(|it| replies.matches(it).count()),
            [accepted, 2 - accepted],
            "{replies}"
        );
    }
}

#[test]
fn a_store_at_its_memory_cap_is_full_and_not_degraded() {
    let mut cluster = Cluster::new(3, 1, "auto-split no");
    cluster.expect_ok("CONFIG SET maxmemory 0");
    cluster.world.member(3).config.memory_cap_bytes = Some(8 * LIMIT);
    cluster.world.kill(3);
    cluster.world.restart(3);
    cluster.clients.pop();
    cluster.fill();
    assert!(cluster.assess().details[0].starts_with("node 3 has reached its memory limit"));
}

#[test]
fn a_cache_refuses_nothing_after_a_flush_or_a_time_as_a_store() {
    let mut cluster = Cluster::new(3, 1, "auto-split no");
    cluster.expect_ok("CONFIG SET maxmemory 20000");
    assert!(cluster.burst(1, 600, "SET k# 1") > 0);
    cluster.expect_ok("CONFIG SET maxmemory-policy allkeys-lru");
    for _ in 0..2 {
        cluster.world.run_for(SECOND * 5);
        assert_eq!((0..20).map(|_| cluster.burst(1, 1, "SET k# 1")).sum::<usize>(), 0);
        cluster.expect_ok("FLUSHALL");
        assert_eq!(cluster.burst(1, 600, "SET k# 1"), 0);
    }
}

#[test]
fn a_hash_tag_that_outgrows_a_node_leaves_room_for_the_shards_beside_it() {
    let mut cluster = Cluster::new(5, 5, "maxmemory-policy allkeys-lru auto-balance no auto-split no");
    cluster.assert_is_cache(LIMIT);
    let before = cluster.keys_of_shards().into_iter().min().unwrap();
    cluster.prefix = "{hot}";
    cluster.assert_is_cache(LIMIT);
    let keys = cluster.keys_of_shards();
    assert!(keys.iter().all(|keys| keys * 5 > before), "{keys:?}, from {before}");
}

#[test]
#[ignore = "second tier"]
fn short_commands_with_large_results_keep_the_limit() {
    const LIMIT: u64 = 16 << 20;
    let script = format!("EVAL return(redis.call('SET',KEYS[1],string.rep('x',{}))) 1 k#", LIMIT / 110);
    for command in [
        "COPY source k#",
        "MULTI; COPY source k#; EXEC",
        "SETBIT k# 1200000 1",
        "BF.RESERVE k# 0.01 110000",
        &script,
    ] {
        // Only the first three nodes have a replica.
        for (policy, gateway) in
            [("noeviction", 0), ("noeviction", 3), ("allkeys-lru", 0), ("allkeys-lru", 3)]
        {
            let mut cluster = Cluster::new(4, 1, &format!("maxmemory-policy {policy} auto-split no"));
            cluster.expect_ok(&format!("CONFIG SET maxmemory {LIMIT} auto-balance no"));
            cluster.call(&format!("SETRANGE source {} x", LIMIT / 110));
            cluster.world.run_for(SECOND);
            cluster.clients.swap(0, gateway);
            let errors = cluster.burst(if gateway == 0 { 3 } else { 1 }, 130, command);
            let percent = cluster.peak * 100 / LIMIT;
            let holds = (90..110).contains(&percent) && (errors > 0) == (policy == "noeviction");
            assert!(holds, "{command}, {policy}, gateway {gateway}: {errors} errors, {percent} %");
        }
    }
}

#[test]
fn many_connections_that_copy_through_a_node_without_a_replica_keep_the_limit() {
    const LIMIT: u64 = 96 << 20;
    for policy in ["noeviction", "allkeys-lru"] {
        let mut cluster = Cluster::new(4, 1, &format!("maxmemory-policy {policy} auto-split no"));
        cluster.expect_ok(&format!("CONFIG SET maxmemory {LIMIT} auto-balance no"));
        cluster.call(&format!("SETRANGE source {} x", LIMIT / 110));
        cluster.world.run_for(SECOND);
        cluster.clients = (0..75).map(|_| cluster.world.connect(4)).collect();
        let (errors, percent) = (cluster.burst(75, 2, "COPY source k#"), cluster.peak * 100 / LIMIT);
        let holds = (90..110).contains(&percent) && (errors > 0) == (policy == "noeviction");
        assert!(holds, "{policy}: {errors} errors, {percent} %");
    }
}

#[test]
fn a_cache_keeps_the_record_of_an_unfinished_restore() {
    let mut cluster = Cluster::new(4, 4, "maxmemory-policy allkeys-lru auto-balance no");
    cluster.expect_ok("SET sihai:restore-in-progress {}");
    cluster.assert_is_cache(LIMIT);
    let details = cluster.assess().details;
    assert!(details.iter().any(|line| line.starts_with("a restore is running")), "{details:?}");
    // No leader waits for another to evict it.
    cluster.call("DATABASE CREATE store INDEX 5");
    cluster.expect_ok("DATABASE SET 5 MAXMEMORY-POLICY noeviction");
    cluster.world.run_for(SECOND);
    cluster.clients.iter().for_each(|it| _ = cluster.world.call(*it, "SELECT 5"));
    assert!((0..30).filter(|_| !cluster.write()).count() > 0 && cluster.peak <= LIMIT * 11 / 10);
    cluster.world.run_for(SECOND);
    let details = cluster.assess().details;
    assert!(details.iter().any(|line| line.contains("at maxmemory")), "{details:?}");
}
