//! DEBUG JOURNEY: the trace of one command across all nodes that handle it.

use crate::common::{Connection, World, request};

/// Runs `command` under DEBUG JOURNEY. Returns the lines of the reply: the command's own reply, then the
/// trace events.
fn trace(world: &mut World, client: Connection, command: &str) -> Vec<String> {
    let args: Vec<&str> = ["DEBUG", "JOURNEY"].into_iter().chain(command.split_whitespace()).collect();
    world.send(client, &request(&args));
    let mut reply = String::new();
    for _ in 0..100 {
        world.run_for(base::Duration::from_millis(10));
        reply += &world.take(client);
        if reply.contains("  answered  ") {
            break;
        }
    }
    let lines: Vec<String> = reply.lines().map(str::to_string).collect();
    assert_eq!(lines[0], "*2", "{reply}");
    lines
}

/// The trace events in order, each as node, shard and event: `node1 shard2 asked`.
fn steps(lines: &[String]) -> Vec<String> {
    let events = lines.iter().filter(|line| line.starts_with('+') && line.contains("us  node"));
    events
        .map(|line| {
            let cells: Vec<&str> = line[1..].split_whitespace().collect();
            assert!(cells[0].ends_with("us"), "{line}");
            format!("{} {} {}", cells[1], cells[2], cells[3])
        })
        .collect()
}

/// Three nodes, each of which leads a shard.
fn world() -> World {
    let mut world = World::cluster(3);
    world.until("every node leads a shard", |world| {
        let groups = world.status(1).groups;
        (1..=3).all(|node| groups[1..].iter().any(|group| group.leader == Some(base::NodeId(node))))
    });
    world
}

/// A key and its shard, which `node` leads and which isn't one of `others`.
fn key_led_by(world: &World, node: u32, others: &[u32]) -> (String, u32) {
    let keys = (0..1000).map(|number| format!("k{number}"));
    let mut found = keys.filter_map(|key| {
        let (group, leader) = world.shard_of(&key);
        (leader == Some(base::NodeId(node)) && !others.contains(&group.0)).then_some((key, group.0))
    });
    found.next().expect("every node leads something")
}

#[test]
fn write_is_traced_to_the_leader_the_disks_and_back() {
    let mut world = world();
    let client = world.connect(1);
    let (key, group) = key_led_by(&world, 2, &[]);
    let lines = trace(&mut world, client, &format!("SET {key} v"));
    assert_eq!(lines[1], "+OK");
    let steps = steps(&lines);
    let at = |what: &str| {
        let found = steps.iter().position(|step| step == what);
        found.unwrap_or_else(|| panic!("{what} in {steps:#?}"))
    };
    let order = [
        "node1 - arrived".to_string(),
        format!("node1 shard{group} asked"),
        format!("node2 shard{group} reached"),
        format!("node2 shard{group} proposed"),
        format!("node2 shard{group} stored"),
        format!("node2 shard{group} committed"),
        format!("node2 shard{group} applied"),
        format!("node1 shard{group} replied"),
        "node1 - answered".to_string(),
    ];
    assert!(order.is_sorted_by_key(|step| at(step)), "{steps:#?}");
    let disks = steps.iter().filter(|step| step.ends_with(" stored")).count();
    assert!(disks >= 2, "a majority has it on disk before it is committed: {steps:#?}");
    assert_eq!(world.call(client, &format!("GET {key}")), "$1\r\nv\r\n");
    assert!((1..=3).all(|node| !world.node(node).is_tracing()), "nobody takes notes any more");
}

#[test]
fn transactions_and_cross_shard_reads_are_traced() {
    let mut world = world();
    let client = world.connect(1);
    let (here, first) = key_led_by(&world, 1, &[]);
    let (there, second) = key_led_by(&world, 3, &[first]);
    assert_eq!(world.call(client, "MULTI"), "+OK\r\n");
    for key in [&here, &there] {
        assert_eq!(world.call(client, &format!("INCR {key}")), "+QUEUED\r\n");
    }
    let lines = trace(&mut world, client, "EXEC");
    assert_eq!(lines[1..4], ["*2", ":1", ":1"]);
    let of_exec = steps(&lines);
    for (node, group) in [(1, first), (3, second)] {
        for what in ["locks", "proposed", "committed", "prepared"] {
            let step = format!("node{node} shard{group} {what}");
            assert!(of_exec.contains(&step), "{step} in {of_exec:#?}");
        }
    }
    let rounds = of_exec.iter().filter(|step| *step == "node1 - prepares").count();
    assert_eq!((rounds, of_exec.last().map(String::as_str)), (1, Some("node1 - answered")), "{of_exec:#?}");

    let of_read = steps(&trace(&mut world, client, &format!("MGET {here} {there}")));
    assert!(of_read.contains(&"node1 - looks".to_string()), "{of_read:#?}");
    assert!(!of_read.iter().any(|step| step.ends_with("proposed")), "a read logs nothing: {of_read:#?}");
    let of_rename = steps(&trace(&mut world, client, &format!("RENAME {here} {there}")));
    for step in ["node1 - runs", "node1 - prepares"] {
        assert!(of_rename.contains(&step.to_string()), "{step} in {of_rename:#?}");
    }
}

#[test]
fn blocking_is_traced_and_streaming_commands_are_rejected() {
    let mut world = world();
    let (client, other) = (world.connect(1), world.connect(2));
    world.send(client, &request(&["DEBUG", "JOURNEY", "BLPOP", "queue", "0"]));
    world.run_for(base::Duration::from_millis(50));
    assert_eq!(world.call(other, "RPUSH queue x"), ":1\r\n");
    world.until("it is over", |world| !world.node(1).is_tracing());
    let reply = world.take(client);
    for what in ["$5\r\nqueue\r\n$1\r\nx\r\n", "  blocks ", "  offered "] {
        assert!(reply.contains(what), "{what} in {reply}");
    }
    for command in ["SUBSCRIBE c", "MONITOR", "DEBUG JOURNEY GET k"] {
        let reply = world.call(client, &format!("DEBUG JOURNEY {command}"));
        assert!(reply.starts_with("-ERR "), "{reply}");
    }
    assert_eq!(world.call(client, "PING"), "+PONG\r\n");
    let rejected = world.call(client, "DEBUG JOURNEY LPUSH queue");
    assert!(rejected.starts_with("-ERR wrong number of arguments"), "{rejected}");
    let lines = trace(&mut world, client, "INCRBY queue x");
    assert!(lines[1].starts_with("-ERR value is not an integer"), "{lines:?}");
}

#[test]
fn script_is_traced_at_the_leader_and_in_the_batch_where_it_runs() {
    let mut world = world();
    let (client, other) = (world.connect(1), world.connect(1));
    let (key, group) = key_led_by(&world, 2, &[]);
    let (far, far_group) = key_led_by(&world, 3, &[]);
    let script = "return(redis.call('INCR',KEYS[1])+redis.call('INCR',KEYS[2]))";
    assert_eq!(world.call_args(other, &["EVAL", script, "2", &key, &far]), ":2\r\n");
    world.run_for(base::Duration::from_millis(100));
    world.send(other, &request(&["EVAL", script, "2", &key, &far]));
    let lines = trace(&mut world, client, &format!("EVAL {script} 2 {key} {far}"));
    assert_eq!((lines[1].as_str(), world.take(other).as_str()), (":6", ":4\r\n"));
    let steps = steps(&lines);
    let expected = [
        format!("node1 shard{group} asked"),
        "node2 - runs".into(),
        format!("node3 shard{far_group} prepared"),
        "node2 - agreed".into(),
        format!("node1 shard{group} replied"),
    ];
    assert_eq!(steps.into_iter().filter(|step| expected.contains(step)).collect::<Vec<_>>(), expected);
}
