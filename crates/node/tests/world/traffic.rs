//! Commands that show who sends what: CLIENT LIST across nodes, COMMANDLOG, HOTKEYS and CLUSTER SLOT-STATS.

use crate::common::{Connection, World, assert_replies};
use base::Duration;

const SECOND: Duration = Duration::from_secs(1);

/// The reply, with spaces for its line ends and without the lengths.
fn words(world: &mut World, client: Connection, command: &str) -> String {
    let reply = world.call(client, command);
    reply.lines().filter(|line| !line.starts_with(['$', '*'])).collect::<Vec<_>>().join(" ")
}

#[test]
fn without_cluster_emulation_the_clients_of_all_nodes_are_listed_and_killed() {
    let mut world = World::cluster(3);
    let admin = world.connect(1);
    let workers = [2, 3].map(|node| world.connect(node));
    workers.iter().for_each(|worker| _ = world.call(*worker, "CLIENT SETNAME worker"));
    let count = |world: &mut World| world.call(admin, "CLIENT LIST").matches("name=worker").count();
    assert_eq!(count(&mut world), 0);
    assert_replies(&mut world, admin, &[("CONFIG SET cluster-emulation no", "+OK")]);
    world.run_for(SECOND);
    assert_eq!(count(&mut world), 2);

    // A node that doesn't reply is left out.
    world.isolate(3);
    assert_eq!(count(&mut world), 1);
    world.heal();
    world.run_for(SECOND * 5);

    let id = words(&mut world, workers[0], "CLIENT ID").replace(':', "");
    assert_eq!(
        world.call(admin, &format!("CLIENT LIST ID {id}")).matches("name=").count(),
        2,
        "name, lib-name"
    );
    assert_replies(&mut world, admin, &[(&format!("CLIENT KILL ID {id}"), ":1")]);
    assert_eq!(workers.map(|worker| world.client(worker).closed), [true, false]);
    assert_replies(
        &mut world,
        admin,
        &[("CLIENT KILL NAME worker", ":1"), ("CLIENT KILL 10.9.9.9:1", "-ERR No such client")],
    );
}

#[test]
fn commandlog_has_large_requests_and_replies() {
    let mut world = World::cluster(3);
    let client = world.connect(1);
    let (key, value) = (world.key_led_by(2), "v".repeat(2_000));
    let limits = "CONFIG SET commandlog-request-larger-than 1000 commandlog-reply-larger-than 1500";
    for command in [limits, &format!("SET {key} {value}"), &format!("GET {key}"), &format!("STRLEN {key}")] {
        assert!(!world.call(client, command).starts_with('-'), "{command}");
    }
    for (log, command) in [("large-request", "set"), ("large-reply", "get")] {
        assert_replies(&mut world, client, &[(&format!("COMMANDLOG LEN {log}"), ":1")]);
        let entry = words(&mut world, client, &format!("COMMANDLOG GET 1 {log}")).to_lowercase();
        assert!(entry.contains(&format!(" {command} {key}")), "{entry}");
        assert_replies(
            &mut world,
            client,
            &[(&format!("COMMANDLOG RESET {log}"), "+OK"), (&format!("COMMANDLOG LEN {log}"), ":0")],
        );
    }
}

#[test]
fn hotkeys_ranks_keys_until_its_duration_ends() {
    let mut world = World::single();
    let client = world.connect(1);
    assert_replies(
        &mut world,
        client,
        &[("HOTKEYS GET", "$-1"), ("HOTKEYS START METRICS 1 NET COUNT 2 DURATION 5", "+OK")],
    );
    for (key, reads) in [("low", 1), ("top", 9), ("mid", 4)] {
        (0..reads).for_each(|_| _ = world.call(client, &format!("GET {key}")));
    }
    world.run_for(SECOND * 6);
    (0..20).for_each(|_| _ = world.call(client, "GET low"));
    let report = words(&mut world, client, "HOTKEYS GET");
    // A request has 22 bytes, and its reply 5.
    assert!(
        report.starts_with("tracking-active :0") && report.ends_with("by-net-bytes top :243 mid :108"),
        "{report}"
    );
}

#[test]
fn slot_stats_count_the_keys_of_a_nodes_slots() {
    let mut world = World::single();
    let client = world.connect(1);
    assert_replies(&mut world, client, &[("MSET {a}1 v {a}2 v b v", "+OK")]);
    let [a, b] = [b"a", b"b"].map(|key| base::slot::slot_of(key).number());
    for (options, expected) in [
        ("ORDERBY key-count LIMIT 2".to_string(), format!(":{a} key-count :2 :{b} key-count :1")),
        (format!("SLOTSRANGE {b} {}", b + 1), format!(":{b} key-count :1 :{} key-count :0", b + 1)),
    ] {
        assert_eq!(words(&mut world, client, &format!("CLUSTER SLOT-STATS {options}")), expected);
    }
}
