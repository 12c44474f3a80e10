//! CLIENT TRACKING: a client that caches a value is invalidated on every later change, whichever nodes the
//! reader and writer use, and across failovers and partitions.

use crate::common::{Connection, World, assert_replies, config, receive, request};
use base::{Duration, OrdMap, Rng};
use node::Config;
use std::collections::VecDeque;

fn invalidates(keys: &[&str]) -> String {
    let keys: String = keys.iter().map(|key| format!("${}\r\n{key}\r\n", key.len())).collect();
    let count = keys.matches('$').count();
    format!(">2\r\n$10\r\ninvalidate\r\n*{count}\r\n{keys}")
}

const INVALIDATE_ALL: &str = ">2\r\n$10\r\ninvalidate\r\n_\r\n";

/// A RESP3 client with tracking enabled.
fn tracking_client(world: &mut World, node: u32, options: &str) -> Connection {
    let client = world.connect(node);
    assert!(world.call(client, "HELLO 3").starts_with('%'));
    assert_replies(world, client, &[(&format!("CLIENT TRACKING ON {options}"), "+OK")]);
    client
}

#[test]
fn tracked_key_is_invalidated_once_across_nodes() {
    let mut world = World::cluster(3);
    let trackers: Vec<Connection> = (1..=3).map(|node| tracking_client(&mut world, node, "")).collect();
    let writer = world.connect(2);
    for round in 0..3 {
        assert_replies(&mut world, writer, &[(&format!("SET k {round}"), "+OK"), ("SET other 1", "+OK")]);
        for client in &trackers {
            assert_eq!(receive(&mut world, *client), "");
            assert_eq!(world.call(*client, "GET k"), format!("$1\r\n{round}\r\n"));
        }
        assert_replies(&mut world, writer, &[("SET k x", "+OK"), ("SET k y", "+OK")]);
        for client in &trackers {
            assert_eq!(receive(&mut world, *client), invalidates(&["k"]));
        }
    }
}

#[test]
fn own_write_invalidates_after_the_reply_unless_noloop() {
    let mut world = World::cluster(3);
    for node in 1..=3 {
        let client = tracking_client(&mut world, node, "");
        assert_replies(&mut world, client, &[("SET k v", "+OK")]);
        assert_eq!(receive(&mut world, client), "");
        assert_replies(&mut world, client, &[("GET k", "$1\r\nv")]);
        world.send(client, &request(&["APPEND", "k", "w"]));
        assert_eq!(receive(&mut world, client), format!(":2\r\n{}", invalidates(&["k"])));
        let no_loop = tracking_client(&mut world, node, "NOLOOP");
        let other = world.connect(1);
        assert_replies(&mut world, no_loop, &[("GET k", "$2\r\nvw"), ("SET k own", "+OK"), ("MULTI", "+OK")]);
        assert_replies(&mut world, no_loop, &[("SET k own", "+QUEUED"), ("EXEC", "*1\r\n+OK")]);
        assert_eq!(receive(&mut world, no_loop), "");
        assert_replies(&mut world, other, &[("SET k v", "+OK")]);
        assert_eq!(receive(&mut world, no_loop), invalidates(&["k"]), "what it wrote itself it may keep");
    }
}

#[test]
fn keys_read_by_scripts_are_tracked() {
    let mut world = World::cluster(3);
    for node in 1..=3 {
        let (client, writer) = (tracking_client(&mut world, node, ""), world.connect(2));
        assert_replies(&mut world, writer, &[("SET a 1", "+OK")]);
        assert_eq!(receive(&mut world, client), "");
        let read = world.call_args(client, &["EVAL", "return redis.call('GET', 'a')", "2", "a", "b"]);
        assert_eq!(read, "$1\r\n1\r\n");
        assert_eq!(
            world.call_args(client, &["EVAL", "return redis.call('SET', 'b', 1)", "1", "b"]),
            "+OK\r\n"
        );
        assert_replies(&mut world, writer, &[("SET b 2", "+OK")]);
        assert_eq!(receive(&mut world, client), "", "it was only written");
        assert_replies(&mut world, writer, &[("SET a 2", "+OK"), ("SET a 3", "+OK")]);
        assert_eq!(receive(&mut world, client), invalidates(&["a"]));
    }
}

#[test]
fn bcast_invalidates_all_keys_under_the_prefixes() {
    let mut world = World::cluster(3);
    let all = tracking_client(&mut world, 3, "BCAST");
    let some = tracking_client(&mut world, 1, "BCAST PREFIX a: PREFIX b:");
    let writer = world.connect(2);
    assert_replies(&mut world, writer, &[("MSET {a:1}x 1 {a:1}y 2", "+OK"), ("SET b:{a:1} 1", "+OK")]);
    assert_eq!(receive(&mut world, some), invalidates(&["b:{a:1}"]));
    let received = receive(&mut world, all);
    assert!(received.contains(&invalidates(&["{a:1}x", "{a:1}y"])), "{received}");
    assert_replies(&mut world, some, &[("CLIENT TRACKING OFF", "+OK")]);
    assert_replies(&mut world, writer, &[("SET a:1 1", "+OK")]);
    assert_eq!(receive(&mut world, some), "");
}

#[test]
fn flush_swapdb_and_expiry_invalidate() {
    let mut world = World::cluster(3);
    let client = tracking_client(&mut world, 2, "");
    let writer = world.connect(1);
    assert_replies(&mut world, writer, &[("SET k v PX 100", "+OK")]);
    assert_replies(&mut world, client, &[("GET k", "$1\r\nv")]);
    assert_eq!(receive(&mut world, client), invalidates(&["k"]));
    for command in ["FLUSHDB", "FLUSHALL", "SWAPDB 0 1"] {
        assert_replies(&mut world, client, &[("GET k", "_")]);
        assert_replies(&mut world, writer, &[(command, "+OK")]);
        assert_eq!(receive(&mut world, client), INVALIDATE_ALL, "{command}");
    }
}

#[test]
fn invalidations_can_be_redirected() {
    let mut world = World::single();
    let (redirect, client, writer) = (world.connect(1), world.connect(1), world.connect(1));
    let id = world.call(redirect, "CLIENT ID").trim_start_matches(':').trim_end().to_string();
    assert_replies(
        &mut world,
        client,
        &[
            ("CLIENT GETREDIR", ":-1"),
            ("CLIENT TRACKING ON REDIRECT 999", "-ERR The client ID you want redirect to does not exist"),
            (&format!("CLIENT TRACKING ON REDIRECT {id}"), "+OK"),
            ("CLIENT GETREDIR", &format!(":{id}")),
            ("GET k", "$-1"),
        ],
    );
    assert!(world.call(redirect, "SUBSCRIBE __redis__:invalidate").starts_with('*'));
    assert_replies(&mut world, writer, &[("SET k v", "+OK")]);
    let message = "*3\r\n$7\r\nmessage\r\n$20\r\n__redis__:invalidate\r\n*1\r\n$1\r\nk\r\n";
    assert_eq!(receive(&mut world, redirect), message);
    assert_eq!(receive(&mut world, client), "");
    assert!(world.call(client, "HELLO 3").starts_with('%'));
    assert_replies(&mut world, client, &[("GET k", "$1\r\nv")]);
    assert_replies(&mut world, writer, &[(&format!("CLIENT KILL ID {id}"), ":1"), ("SET k w", "+OK")]);
    let broken = format!(">2\r\n$21\r\ntracking-redir-broken\r\n:{id}\r\n");
    assert_eq!(receive(&mut world, client), broken);
    let info = world.call(client, "CLIENT TRACKINGINFO");
    assert!(info.contains("broken_redirect"), "{info}");
}

#[test]
fn optin_optout_and_the_table_limit_work() {
    let mut world = World::single();
    let writer = world.connect(1);
    let opt_in = tracking_client(&mut world, 1, "OPTIN");
    assert_replies(
        &mut world,
        opt_in,
        &[("GET {k}a", "_"), ("CLIENT CACHING YES", "+OK"), ("GET {k}b", "_"), ("GET {k}c", "_")],
    );
    assert_replies(&mut world, writer, &[("MSET {k}a 1 {k}b 1 {k}c 1", "+OK")]);
    assert_eq!(receive(&mut world, opt_in), invalidates(&["{k}b"]));
    let opt_out = tracking_client(&mut world, 1, "OPTOUT");
    assert_replies(
        &mut world,
        opt_out,
        &[("GET {k}a", "$1\r\n1"), ("CLIENT CACHING NO", "+OK"), ("GET {k}b", "$1\r\n1")],
    );
    assert_replies(&mut world, writer, &[("MSET {k}a 2 {k}b 2", "+OK")]);
    assert_eq!(receive(&mut world, opt_out), invalidates(&["{k}a"]));
    assert_replies(&mut world, writer, &[("CONFIG SET tracking-table-max-keys 1", "+OK")]);
    assert_replies(&mut world, opt_out, &[("GET {k}a", "$1\r\n2"), ("GET {k}b", "$1\r\n2")]);
    assert_eq!(world.call(opt_out, "GET {k}c"), format!("{}$1\r\n1\r\n", invalidates(&["{k}a"])));
    for (command, error) in [
        (
            "CLIENT CACHING YES",
            "-ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.",
        ),
        ("CLIENT TRACKING ON PREFIX a", "-ERR PREFIX option requires BCAST mode to be enabled"),
        ("CLIENT TRACKING ON BCAST OPTIN", "-ERR You can't switch BCAST mode on/off before"),
        ("CLIENT TRACKING ON OPTIN OPTOUT", "-ERR You can't specify both OPTIN mode and OPTOUT mode"),
        ("CLIENT TRACKING MAYBE", "-ERR syntax error"),
    ] {
        assert!(world.call(opt_out, command).starts_with(error), "{command}");
    }
}

#[test]
fn client_caching_in_a_transaction_ends_with_the_transaction() {
    let mut world = World::single();
    let (client, writer) = (tracking_client(&mut world, 1, "OPTOUT"), world.connect(1));
    assert_replies(&mut world, client, &[("MULTI", "+OK"), ("CLIENT CACHING NO", "+QUEUED")]);
    assert_replies(&mut world, client, &[("GET a", "+QUEUED"), ("EXEC", "*2\r\n+OK\r\n_"), ("GET b", "_")]);
    assert_replies(&mut world, writer, &[("SET b 1", "+OK")]);
    assert_eq!(receive(&mut world, client), invalidates(&["b"]));
}

#[test]
fn table_eviction_spares_the_key_being_read() {
    let mut world = World::single();
    let (client, writer) = (tracking_client(&mut world, 1, ""), world.connect(1));
    assert_replies(&mut world, writer, &[("CONFIG SET tracking-table-max-keys 1", "+OK")]);
    assert_replies(&mut world, client, &[("GET {k}b", "_"), ("GET {k}a", "_")]);
    assert_replies(&mut world, writer, &[("SET {k}a 1", "+OK")]);
    assert_eq!(receive(&mut world, client), invalidates(&["{k}a"]));
}

/// Regression: with tracked replies in flight, eviction from the tracking table never ended and repeated the
/// same invalidation.
#[test]
fn table_eviction_invalidates_once_after_pending_replies() {
    let mut world = World::cluster(3);
    for node in 1..=3 {
        let admin = world.connect(node);
        assert_replies(&mut world, admin, &[("CONFIG SET tracking-table-max-keys 1", "+OK")]);
        let client = tracking_client(&mut world, node, "");
        assert_replies(&mut world, client, &[("MULTI", "+OK"), ("GET b", "+QUEUED")]);
        assert_replies(&mut world, client, &[("GET c", "+QUEUED"), ("GET d", "+QUEUED")]);
        world.send(client, &request(&["EXEC"]));
        assert_eq!(receive(&mut world, client), format!("*3\r\n_\r\n_\r\n_\r\n{}", invalidates(&["b"])));
        let pipelined = ["d", "e", "f"].map(|key| request(&["GET", &format!("{{k}}{key}")]));
        world.send(client, &[request(&["SET", "{k}x", "1"]), pipelined.concat()].concat());
        let received = receive(&mut world, client);
        let replies = received.strip_prefix("+OK\r\n").expect("it was set first");
        assert_eq!(replies.matches("_\r\n").count(), 3, "{received}");
        for key in ["c", "d", "{k}d"] {
            assert_eq!(replies.matches(&invalidates(&[key])).count(), 1, "{key}: {received}");
        }
    }
}

#[test]
fn partitioned_node_invalidates_everything() {
    let _mark = base::marks::expect("tracking_may_miss_changes");
    let mut world = World::cluster(3);
    let lost = 3;
    let client = tracking_client(&mut world, lost, "");
    assert_eq!(world.call(client, "GET k"), "_\r\n");
    world.isolate(lost);
    world.until("it knows that it hears nothing", |world| {
        world.status(lost).groups.iter().skip(1).all(|group| group.leader.is_none())
    });
    world.run_for(Duration::from_secs(1));
    let received = receive(&mut world, client);
    assert!(received.starts_with(INVALIDATE_ALL), "{received}");
    assert_eq!(received.matches("invalidate").count(), 1, "{received}");
    world.heal();
    world.until_ready();
    let writer = world.connect(1);
    world.run_for(Duration::from_secs(1));
    let _ = world.take(client);
    assert_eq!(world.call(client, "GET k"), "_\r\n");
    assert_replies(&mut world, writer, &[("SET k v", "+OK")]);
    assert_eq!(receive(&mut world, client), invalidates(&["k"]));
}

#[test]
fn failover_loses_no_invalidation() {
    let mut world = World::cluster(3);
    let lost = world.leader_of("k");
    let trackers: Vec<(u32, Connection)> = (1..=3)
        .filter(|node| *node != lost)
        .map(|node| (node, tracking_client(&mut world, node, "")))
        .collect();
    for (_, client) in &trackers {
        assert_eq!(world.call(*client, "GET k"), "_\r\n");
    }
    world.crash(lost);
    let (_, first) = trackers[0];
    let writer = world.connect(trackers[0].0);
    world.until("a write succeeds", |_| true);
    let mut reply = world.call(writer, "SET k v");
    while reply != "+OK\r\n" {
        world.run_for(Duration::from_millis(100));
        reply = world.call(writer, "SET k v");
    }
    for (_, client) in &trackers {
        let received = receive(&mut world, *client);
        assert!(received.contains(&invalidates(&["k"])) || received.contains(INVALIDATE_ALL), "{received}");
    }
    assert!(world.call(first, "GET k").contains('v'));
}

/// A client-side cache, as an application would keep it.
struct Cache {
    client: Connection,
    node: u32,
    pending: VecDeque<String>,
    cached: OrdMap<String, String>,
    bytes: String,
    /// The number of invalidation messages received.
    invalidations: usize,
}

impl Cache {
    fn request(&mut self, world: &mut World, key: &str) {
        world.send(self.client, &request(&["GET", key]));
        self.pending.push_back(key.to_string());
    }

    /// Processes the received replies and invalidations in order.
    fn read(&mut self, world: &mut World) {
        self.bytes.push_str(&world.take(self.client));
        while let Some(taken) = self.next() {
            self.bytes.drain(..taken);
        }
    }

    /// Processes the first reply or message, if it is complete. Returns its length in bytes.
    fn next(&mut self) -> Option<usize> {
        let mut lines = self.bytes.split_inclusive("\r\n").filter(|line| line.ends_with("\r\n"));
        let first = lines.next()?.to_string();
        let mut taken = first.len();
        let mut line = |taken: &mut usize| {
            let line = lines.next()?;
            *taken += line.len();
            Some(line.trim_end().to_string())
        };
        match first.as_bytes()[0] {
            b'>' => {
                let (_, what) = (line(&mut taken)?, line(&mut taken)?);
                assert_eq!(what, "invalidate");
                let count = line(&mut taken)?;
                let mut keys = Vec::new();
                for _ in 0..count.trim_start_matches('*').parse().unwrap_or(0) {
                    line(&mut taken)?;
                    keys.push(line(&mut taken)?);
                }
                self.invalidations += 1;
                if count == "_" {
                    self.cached.clear();
                }
                for key in keys {
                    self.cached.remove(&key);
                }
            }
            b'$' => {
                let value = line(&mut taken)?;
                let key = self.pending.pop_front().expect("it was asked for");
                self.cached.insert(key, value);
            }
            b'_' => {
                let key = self.pending.pop_front().expect("it was asked for");
                self.cached.insert(key, String::new());
            }
            b'-' => {
                let key = self.pending.pop_front().expect("it was asked for");
                self.cached.remove(&key);
            }
            other => panic!("unexpected {:?} in {:?}", other as char, self.bytes),
        }
        Some(taken)
    }
}

/// Caches on all nodes read while writers write and nodes are partitioned and crash. Asserts that every value
/// cached at the end is current. Returns the numbers of cached values and of invalidations.
fn run_caches(seed: u64, options: &str) -> (usize, usize) {
    let mut rng = Rng::new(seed);
    let tracking_keys_max = if seed < 3 { 0 } else { 3 };
    let mut world = World::cluster_with(3, Config { tracking_keys_max, ..config() });
    let mut caches: Vec<Cache> = (0..6)
        .map(|number| {
            let node = number % 3 + 1;
            let client = tracking_client(&mut world, node, options);
            Cache {
                client,
                node,
                pending: VecDeque::new(),
                cached: OrdMap::new(),
                bytes: String::new(),
                invalidations: 0,
            }
        })
        .collect();
    let mut writers: Vec<Connection> = (1..=3).map(|node| world.connect(node)).collect();
    let mut down = None;
    for step in 0..1_500u32 {
        let key = format!("k{}", rng.below(8));
        match rng.below(100) {
            0 if down.is_none() => {
                let node = rng.between(1, 3) as u32;
                world.isolate(node);
                down = Some((node, false));
            }
            1 if down.is_none() => {
                let node = rng.between(1, 3) as u32;
                world.crash(node);
                caches.retain(|cache| cache.node != node);
                down = Some((node, true));
            }
            2..5 => {
                if let Some((node, crashed)) = down.take() {
                    if crashed {
                        world.restart(node);
                        writers[node as usize - 1] = world.connect(node);
                    } else {
                        world.heal();
                    }
                }
            }
            5..50 => {
                let at = rng.below(3) as usize;
                if down != Some((at as u32 + 1, true)) {
                    let value = step.to_string();
                    let args: &[&str] = match rng.below(4) {
                        0 => &["DEL", &key],
                        1 => &["SET", &key, &value, "PX", "20"],
                        _ => &["SET", &key, &value],
                    };
                    world.send(writers[at], &request(args));
                }
            }
            _ => {
                let at = rng.below(caches.len().max(1) as u64) as usize;
                if let Some(cache) = caches.get_mut(at) {
                    cache.request(&mut world, &key);
                }
            }
        }
        if rng.chance(1, 3) {
            world.run_for(Duration::from_millis(rng.below(40)));
        }
        for cache in &mut caches {
            cache.read(&mut world);
        }
    }
    if let Some((node, true)) = down {
        world.restart(node);
    }
    world.heal();
    world.until_ready();
    world.run_for(Duration::from_secs(12));
    let reader = world.connect(1);
    let mut cached = 0;
    for cache in &mut caches {
        cache.read(&mut world);
        assert!(cache.pending.is_empty(), "every read was answered");
        for (key, value) in &cache.cached {
            cached += 1;
            let truth = world.call(reader, &format!("GET {key}"));
            let truth = truth.split("\r\n").nth(1).unwrap_or_default();
            assert_eq!(truth, value, "seed {seed}: the cache at node {} is wrong about {key}", cache.node);
        }
    }
    (cached, caches.iter().map(|cache| cache.invalidations).sum())
}

#[test]
fn caches_are_eventually_coherent() {
    let (mut cached, mut invalidations) = (0, 0);
    for seed in 0..6 {
        let (more, times) = run_caches(seed, if seed % 2 == 0 { "" } else { "BCAST" });
        cached += more;
        invalidations += times;
    }
    assert!(cached > 20 && invalidations > 500, "{cached} {invalidations}");
}

#[test]
fn follower_invalidates_without_waiting_for_a_heartbeat() {
    let mut world = World::cluster(3);
    let leader = world.leader_of("k");
    let (reader, writer) = (world.connect(leader % 3 + 1), world.connect(leader));
    for command in ["HELLO 3", "CLIENT TRACKING ON", "GET k"] {
        world.call(reader, command);
    }
    assert_eq!(world.exchange(writer, b"SET k v\r\n"), "+OK\r\n");
    assert_eq!(world.take(reader), ">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\nk\r\n", "no time has passed");
}

#[test]
fn write_is_acknowledged_after_local_invalidations() {
    let mut world = World::cluster(3);
    let (key, other) = (world.key_led_by(2), world.key_led_by(3));
    let (tracker, writer) = (tracking_client(&mut world, 1, ""), world.connect(1));
    for args in [&["SET", &key, "v"][..], &["MSET", &key, "v", &other, "v"], &["FLUSHDB"]] {
        // Hang the disks at each step of the write in turn.
        for writes in 0..6 {
            world.call(writer, &format!("SET {key} old"));
            world.call(tracker, &format!("GET {key}"));
            (1..=3).for_each(|node| world.member(node).disk_budget = Some(writes));
            let is_answered = !world.exchange(writer, &request(args)).is_empty();
            assert!(!is_answered || world.take(tracker).contains("invalidate"), "{args:?}, {writes} writes");
            for node in 1..=3 {
                world.member(node).disk_budget = None;
                world.resume_disk(node);
            }
            receive(&mut world, tracker);
            assert_eq!(world.take(writer), if is_answered { "" } else { "+OK\r\n" });
        }
    }
}
