//! Under a memory cap, the copies that scripts make of resident values are bounded.

use crate::common::{Connection, World, config, pipeline, receive_line};
use base::Duration;
use node::Config;

const SECOND: Duration = Duration::from_secs(1);
const CAP_BYTES: u64 = 7 << 20;
/// Moves a script to a worker.
const LONG: &str = "for·i=1,9000·do·end·";

/// With 50 strings of 20 kB from `s10` on. A script may copy 25 but not 50, and two that copy 9 take turns.
fn capped_cluster(nodes: u64, memory_cap_shares: u64) -> World {
    let limits = Config { memory_cap_bytes: Some(CAP_BYTES), memory_cap_shares, ..config() };
    let mut world = World::cluster_with(nodes, Config { shards: 1, inline_instructions_max: 1000, ..limits });
    world.run_for(5 * SECOND);
    let client = world.connect(1);
    assert_eq!(world.call(client, "CONFIG SET maxmemory 3mb"), "+OK\r\n");
    for n in 10..60 {
        assert_eq!(world.call(client, &format!("SET s{n} {}", "v".repeat(20_000))), "+OK\r\n");
    }
    world.run_for(SECOND);
    world
}

/// Reads this many strings between two other parts, and returns their total length.
fn script(before: &str, keys: usize, after: &str) -> String {
    format!("EVAL {before}local·n=0·for·i=10,9+{keys}·do·n=n+#redis.call('GET','s'..i)·end·{after}return·n 0")
}

fn begin(world: &mut World, node: u32, commands: &str) -> Connection {
    let client = world.connect(node);
    world.send(client, &pipeline(commands));
    client
}

#[test]
fn long_scripts_with_large_copies_take_turns_and_small_ones_pass_them() {
    let _mark = base::marks::expect("occ_waits_for_memory");
    let mut world = capped_cluster(1, 1);
    world.script_time = SECOND;
    let mut large = Vec::from_iter((0..4).map(|_| begin(&mut world, 1, &script("", 9, LONG))));
    let small = begin(&mut world, 1, &script("", 0, LONG));
    world.run_for(SECOND / 2 * 3);
    assert_eq!(world.take(small), ":0\r\n");
    // Each pauses for every key, and so takes longer than `request-timeout`.
    for _ in 0..90 {
        let count = large.len();
        large.retain(|client| {
            let reply = world.take(*client);
            assert!(["", ":180000\r\n"].contains(&&*reply), "{reply}");
            reply.is_empty()
        });
        assert!(count - large.len() <= 1, "they have run together");
        world.run_for(SECOND);
    }
    assert!(large.is_empty());
}

#[test]
fn short_scripts_take_turns_for_the_copies_that_they_keep_until_they_commit() {
    let _mark = base::marks::expect("occ_waits_for_memory");
    let mut world = capped_cluster(3, 1);
    world.link_delay = Duration::from_millis(10);
    let (leader, script) = (world.leader_of("a"), script("", 3, "redis.call('INCR','runs')·"));
    let clients =
        Vec::from_iter((0..8).map(|_| begin(&mut world, leader, &format!("MULTI; {script}; EXEC"))));
    world.run_for(2 * SECOND);
    for client in &clients {
        assert_eq!(receive_line(&mut world, *client), "+OK *1 :60000");
    }
    assert_eq!(world.call(clients[0], "GET runs"), "$1\r\n8\r\n");
}

#[test]
fn a_script_whose_copies_exceed_the_room_is_not_executed() {
    for (nodes, shares, keys_max) in [(1, 1, 25), (4, 1, 25), (1, 2, 50)] {
        let mut world = capped_cluster(nodes, shares);
        for node in 1..=nodes as u32 {
            for (start, keys) in [("", 25), ("", 50), (LONG, 25), (LONG, 50)] {
                let write = format!("{start}redis.call('SET','ran',{keys})·");
                let commands = format!("SET ran 00; MULTI; {}; EXEC; GET ran", script(&write, keys, ""));
                let client = begin(&mut world, node, &commands);
                world.run_for(2 * SECOND);
                let reply = receive_line(&mut world, client);
                if keys <= keys_max {
                    assert_eq!(reply, format!("+OK +OK *1 :{} $2 {keys}", keys * 20_000));
                } else {
                    assert!(reply.contains("(scratch-bytes-max)") && reply.ends_with("$2 00"), "{reply}");
                }
            }
        }
    }
}

#[test]
fn the_replies_of_commands_that_other_nodes_evaluate_count_too() {
    let mut world = World::cluster_with(4, Config { shards: 1, inline_instructions_max: 1000, ..config() });
    world.run_for(5 * SECOND);
    let gateway = (1..=4).find(|node| world.status(*node).groups[1].local.is_none()).unwrap();
    world.restart_with_cap(gateway, 4 << 20);
    let client = world.connect(gateway);
    (10..22).for_each(|n| assert_eq!(world.call(client, &format!("SETRANGE s{n} 99999 x")), ":100000\r\n"));
    let _mark = base::marks::expect("occ_waits_for_memory");
    world.link_delay = Duration::from_millis(1);
    let clients = [3, 3, 12].map(|keys| begin(&mut world, gateway, &script("", keys, "")));
    world.run_for(3 * SECOND);
    let [first, second, too_large] = clients.map(|client| world.take(client));
    assert_eq!([first, second], [":300000\r\n"; 2]);
    assert!(too_large.contains("(scratch-bytes-max)"), "{too_large}");
}

#[test]
fn missing_keys_count_before_a_script_has_found_them_all() {
    let mut world = capped_cluster(1, 1);
    let count = |last| format!("EVAL for·i=1,{last}·do·redis.call('EXISTS','no'..i)·end·return·1 0");
    let clients = [1_500, 20_000].map(|last| begin(&mut world, 1, &count(last)));
    world.run_for(SECOND);
    let [within, beyond] = clients.map(|client| world.take(client));
    assert_eq!(within, ":1\r\n");
    let needed = beyond.split_once("at least ").and_then(|(_, rest)| rest.split(' ').next()?.parse().ok());
    assert!(needed.is_some_and(|bytes: u64| bytes < CAP_BYTES / 4), "{beyond}");
}

#[test]
fn only_a_script_with_large_copies_or_replies_is_followed_by_a_purge() {
    let mut world = capped_cluster(1, 1);
    let large_reply = "EVAL return·string.rep('x',525000) 0".to_string();
    for (command, purges) in [(script("", 2, ""), 0), (script("", 26, ""), 1), (large_reply, 1)] {
        let (before, client) = (world.member(1).purges, begin(&mut world, 1, &command));
        world.run_for(SECOND);
        assert!(world.take(client).starts_with([':', '$']));
        assert_eq!(world.member(1).purges - before, purges, "{command}");
    }
}
