//! SWAPDB takes effect at one moment for every node.

use crate::common::{Connection, World, config, converse, pipeline, receive_line};
use base::{Duration, GroupId};
use node::Config;

/// Three nodes with `a` and `b` at 1 in database 0, and at 10 in database 1. Also returns a client of the
/// node that leads all groups, and a follower.
fn cluster(shards: u32) -> (World, Connection, u32) {
    let mut world = World::cluster_with(3, Config { shards, seeds: Default::default(), ..config() });
    let client = world.connect(1);
    assert_eq!(
        converse(&mut world, client, "SELECT 1; MSET a 10 b 10; SELECT 0; MSET a 1 b 1"),
        "+OK +OK +OK +OK"
    );
    world.run_for(Duration::from_secs(1));
    let leaders: Vec<_> = world.status(1).groups.iter().filter_map(|group| group.leader).collect();
    let follower = (2..=3).find(|node| !leaders.contains(&base::NodeId(*node))).expect("one leads nothing");
    (world, client, follower)
}

#[test]
fn a_gateway_that_has_missed_a_swap_routes_its_commands_again() {
    let script = "EVAL return·redis.call('INCR',KEYS[1]) 1 a";
    for shards in [1, 4] {
        let (mut world, swapper, follower) = cluster(shards);
        for (commands, replies) in [
            ("INCR a", ":11"),
            ("GET a; PING; GET b; SELECT 1; GET a", "$2 10 +PONG $2 10 +OK $1 1"),
            ("INCR a; SELECT 1; INCR b; PUBLISH c m; MULTI; INCR b; EXEC", ":11 +OK :2 :0 +OK *1 :3"),
            ("CLIENT REPLY SKIP; INCR a; INCR a; QUIT", ":12 +OK"),
            ("MGET a b", "*2 $2 10 $2 10"),
            ("MULTI; INCR a; SELECT 1; INCR b; EXEC; GET a", "+OK *3 :11 +OK :2 $1 1"),
            ("WATCH a b c; MULTI; INCR a; EXEC", "+OK +OK *1 :11"),
            (&format!("{script}; {script}; GET a"), ":11 :12 $2 12"),
            (&format!("MULTI; {script}; EXEC"), "+OK *1 :11"),
            ("SELECT 2; EVAL redis.call('SELECT',0)return·redis.call('GET','a') 0", "+OK $2 10"),
            ("SELECT 2; SET c 5; MOVE c 0; SELECT 0; GET c", "+OK +OK :1 +OK $1 5"),
            ("RENAME a c; GET c", "+OK $2 10"),
            ("DBSIZE", ":3"),
            ("FT.CREATE i SCHEMA t TEXT; FT._LIST", "+OK *1 $1 i"),
            ("SCAN 0 MATCH q COUNT 100", "*2 $1 0 *1 $1 q"),
            ("BLPOP q 0", "*2 $1 q $1 x"),
            ("FLUSHDB; DBSIZE; SELECT 1; DBSIZE", "+OK :0 +OK :2"),
        ] {
            let client = world.connect(follower);
            converse(
                &mut world,
                swapper,
                "FLUSHALL; SELECT 1; MSET a 10 b 10; RPUSH q x; SELECT 0; MSET a 1 b 1",
            );
            world.member(follower).paused = true;
            world.send(client, &pipeline(commands));
            assert_eq!(world.call(swapper, "SWAPDB 0 1"), "+OK\r\n");
            world.member(follower).drop_peer_frames();
            world.member(follower).paused = false;
            world.run_for(Duration::from_millis(700));
            assert_eq!(receive_line(&mut world, client), replies, "{commands} on {shards} shards");
        }
    }
}

#[test]
fn no_increment_is_lost_between_a_swap_and_a_deletion() {
    for (nodes, mode) in [(1, "consistent"), (3, "consistent"), (1, "local")] {
        let mut world = World::cluster(nodes);
        let (swapper, writer) = (world.connect(1), world.connect(nodes as u32));
        let create =
            format!("DATABASE CREATE x MODE {mode} INDEX 20; DATABASE CREATE y MODE {mode} INDEX 21");
        assert_eq!(converse(&mut world, swapper, &format!("{create}; SELECT 21")), ":20 :21 +OK");
        converse(&mut world, writer, "SELECT 20");
        world.send(swapper, &pipeline(&["SWAPDB 20 21; GET hits; DEL hits"; 10].join("; ")));
        for round in 0..200 {
            world.send(
                writer,
                &pipeline(["INCR hits", "EVAL return·redis.call('INCR','hits') 0"][round / 20 % 2]),
            );
            world.round();
        }
        world.run_for(Duration::from_secs(2));
        assert_eq!(receive_line(&mut world, writer).matches(':').count(), 200);
        let read = converse(&mut world, swapper, "SELECT 20; GET hits");
        assert_eq!(
            read.split(' ').filter_map(|word| word.parse::<u32>().ok()).sum::<u32>(),
            200,
            "{nodes} {mode}: {read}"
        );
    }
}

#[test]
fn nobody_comes_between_a_transaction_and_its_swap() {
    let (mut world, one, follower) = cluster(4);
    let clients = [one, world.connect(follower)];
    clients.into_iter().for_each(|client| assert_eq!(converse(&mut world, client, "WATCH a"), "+OK"));
    clients.into_iter().for_each(|client| world.send(client, &pipeline("MULTI; SWAPDB 0 1; EXEC")));
    let mut replies = clients.map(|client| receive_line(&mut world, client));
    replies.sort();
    assert_eq!(replies, ["+OK *-1", "+OK *1 +OK"]);
    assert_eq!(
        converse(&mut world, one, "WATCH a; SWAPDB 0 1; SWAPDB 0 1; MULTI; EXEC; GET a"),
        "+OK +OK +OK +OK *-1 $2 10"
    );
}

#[test]
fn a_swap_whose_gateway_crashes_is_whole_or_undone() {
    let _cancelled = base::marks::expect("swap_cancelled");
    let (mut world, client, follower) = cluster(4);
    for rounds in (2..20).step_by(3) {
        let swapper = world.connect(follower);
        world.send(swapper, &pipeline("SWAPDB 0 1"));
        (0..rounds).for_each(|_| _ = world.round());
        world.crash(follower);
        let values = world.call(client, "MGET a b").replace("\r\n", " ");
        assert!(["*2 $1 1 $1 1 ", "*2 $2 10 $2 10 "].contains(&&values[..]), "{values}");
        world.restart(follower);
        world.until_ready();
    }
}

#[test]
fn swaps_and_a_split_finish_beside_each_other() {
    let (mut world, swapper, follower) = cluster(1);
    let (splitter, client) = (world.connect(1), world.connect(follower));
    world.send(splitter, &pipeline("SIHAI SPLIT 1"));
    assert_eq!(converse(&mut world, swapper, "SWAPDB 0 1; SWAPDB 0 1; SWAPDB 0 1"), "+OK +OK +OK");
    world.until("the split is finished", |world| world.shard_of("a").0 == GroupId(3));
    assert_eq!(converse(&mut world, client, "INCR a; INCR b"), ":11 :11");
}

#[test]
fn a_blocked_client_and_keyspace_events_follow_the_index() {
    let (mut world, client, follower) = cluster(4);
    let (blocked, subscriber) = (world.connect(follower), world.connect(follower));
    converse(&mut world, client, "CONFIG SET notify-keyspace-events El; SELECT 1");
    converse(&mut world, subscriber, "SUBSCRIBE __keyevent@1__:rpush __keyevent@0__:lpop");
    assert_eq!(converse(&mut world, blocked, "BLPOP q 0"), "");
    assert_eq!(
        converse(&mut world, client, "MULTI; RPUSH q x; INCR a; INCR b; SWAPDB 0 1; EXEC"),
        "+OK *4 :1 :11 :11 +OK"
    );
    assert_eq!(receive_line(&mut world, blocked), "*2 $1 q $1 x");
    assert_eq!(receive_line(&mut world, subscriber).matches("message").count(), 2);
}

#[test]
fn a_node_that_was_stalled_runs_no_function_that_was_replaced_meanwhile() {
    let (mut world, loader, follower) = cluster(1);
    let client = world.connect(follower);
    for result in 1..=2 {
        world.member(follower).paused = true;
        world.send(client, &pipeline("FCALL f 0"));
        let library = format!("#!lua name=f\nredis.register_function('f', function() return {result} end)");
        world.call_args(loader, &["FUNCTION", "LOAD", "REPLACE", &library]);
        world.member(follower).paused = false;
        assert_eq!(receive_line(&mut world, client), format!(":{result}"));
    }
}

#[test]
fn a_blocked_client_goes_on_waiting_if_a_swap_brings_another_type() {
    let mut world = World::single();
    let (blocked, other) = (world.connect(1), world.connect(1));
    assert_eq!(converse(&mut world, blocked, "BLPOP q 0"), "");
    assert_eq!(converse(&mut world, other, "SELECT 1; SET q text; SWAPDB 0 1"), "+OK +OK +OK");
    assert_eq!(converse(&mut world, other, "SELECT 0; DEL q; RPUSH q a"), "+OK :1 :1");
    assert_eq!(world.take(blocked), "*2\r\n$1\r\nq\r\n$1\r\na\r\n");
}

/// The faults of a gateway that outlast the patience of the meta group's leader.
#[derive(Clone, Copy, Debug, PartialEq)]
enum GatewayFault {
    Pause,
    Partition,
    Crash,
}

/// Runs `meanwhile` while a node has a fault.
fn with_fault(world: &mut World, node: u32, fault: GatewayFault, meanwhile: impl FnOnce(&mut World)) {
    match fault {
        GatewayFault::Pause => world.member(node).paused = true,
        GatewayFault::Partition => world.isolate(node),
        GatewayFault::Crash => world.crash(node),
    }
    world.run_for(Duration::from_secs(2));
    meanwhile(world);
    match fault {
        GatewayFault::Pause => world.member(node).paused = false,
        GatewayFault::Partition => world.heal(),
        GatewayFault::Crash => world.restart(node),
    }
    world.until_ready();
    world.run_for(Duration::from_secs(2));
}

/// Interrupts a transaction at each of its steps, while another that watches the same key goes ahead.
fn assert_one_of_two_watchers_swaps(shards: u32, fault: GatewayFault, command: &str) {
    let transaction = format!("MULTI; {command}; SWAPDB 0 1; EXEC");
    let (mut world, other, follower) = cluster(shards);
    for rounds in 1.. {
        converse(&mut world, other, "FLUSHALL; SELECT 1; SET a 10; SELECT 0; SET a 1; WATCH a");
        let client = world.connect(follower);
        assert_eq!(converse(&mut world, client, "WATCH a"), "+OK");
        world.send(client, &pipeline(&transaction));
        let is_over = (0..rounds).fold(false, |_, _| !world.round());
        let mut replies = String::new();
        with_fault(&mut world, follower, fault, |world| {
            world.send(other, &pipeline(&transaction));
            // The reply waits for the stalled node to apply the swap, until its link times out.
            world.run_for(Duration::from_millis(600));
            replies = receive_line(world, other);
        });
        if fault != GatewayFault::Crash {
            replies += &receive_line(&mut world, client);
        }
        let context = format!("{fault:?} after {rounds} rounds: {replies}");
        assert!(replies.matches("*2").count() <= 1 && !replies.contains("1 -"), "{context}");
        let counted = if command.contains("INCR") { "$1 1" } else { "$-1" };
        assert_eq!(
            converse(&mut world, other, "MGET a b; SELECT 1; MGET a b"),
            format!("*2 $2 10 $-1 +OK *2 $1 1 {counted}"),
            "{context}"
        );
        if is_over {
            break;
        }
    }
}

#[test]
fn a_stalled_gateway_lets_nobody_between_a_transaction_and_its_swap() {
    let _settled = ["swap_committed_by_receipt", "swap_aborted_by_receipt"].map(base::marks::expect);
    assert_one_of_two_watchers_swaps(1, GatewayFault::Pause, "INCR b");
}

#[test]
fn a_stalled_gateway_lets_nobody_between_a_reading_script_and_its_swap() {
    assert_one_of_two_watchers_swaps(2, GatewayFault::Pause, "EVAL return·redis.call('EXISTS','a') 0");
}

#[test]
fn a_transaction_and_its_swap_take_effect_together_across_a_partition() {
    assert_one_of_two_watchers_swaps(2, GatewayFault::Partition, "INCR b");
}

#[test]
fn a_transaction_and_its_swap_take_effect_together_across_a_crash() {
    assert_one_of_two_watchers_swaps(1, GatewayFault::Crash, "EVAL return·redis.call('INCR','b') 0");
}

#[test]
fn a_command_that_a_settled_swap_has_overtaken_reaches_no_other_database() {
    let (mut world, other, follower) = cluster(1);
    for rounds in 1.. {
        converse(&mut world, other, "FLUSHALL");
        let client = world.connect(follower);
        let transaction = "MULTI; INCR n; CONFIG SET timeout 0; FT.CREATE i SCHEMA t TAG; SWAPDB 0 1; EXEC";
        world.send(client, &pipeline(transaction));
        let is_over = (0..rounds).fold(false, |_, _| !world.round());
        with_fault(&mut world, follower, GatewayFault::Pause, |_| ());
        let reply = receive_line(&mut world, client);
        assert_eq!(converse(&mut world, other, "DBSIZE; FT._LIST"), ":0 *0", "{rounds}: {reply}");
        if is_over {
            break;
        }
    }
}

#[test]
fn nobody_sees_a_part_of_a_transaction_with_swaps() {
    for mode in ["consistent", "local"] {
        let mut world = World::cluster(3);
        let swapper = world.connect(1);
        let create = format!(
            "DATABASE CREATE x MODE {mode} INDEX 20; DATABASE CREATE y MODE {mode} INDEX 21; SELECT 20"
        );
        assert_eq!(converse(&mut world, swapper, &create), ":20 :21 +OK");
        for commands in [
            "SET k 1; RPUSH q 1; SWAPDB 20 21",
            "SELECT 21; SET k 1; RPUSH q 1; SWAPDB 20 21; FT.CREATE i SCHEMA t TAG; SWAPDB 20 21",
        ] {
            let (reader, blocked) = (world.connect(1), world.connect(1));
            converse(&mut world, swapper, "SELECT 21; FLUSHDB; SELECT 20; FLUSHDB");
            converse(&mut world, reader, "SELECT 20");
            converse(&mut world, blocked, "SELECT 20; BLPOP q 0.9");
            world.send(swapper, &pipeline(&format!("MULTI; {commands}; EXEC")));
            for _ in 0..60 {
                world.send(reader, &pipeline("EXISTS k"));
                world.round();
            }
            assert!(!receive_line(&mut world, swapper).contains('-'), "{mode}: {commands}");
            assert_eq!(receive_line(&mut world, reader), [":0"; 60].join(" "), "{mode}: {commands}");
            assert_eq!(receive_line(&mut world, blocked), "*-1", "{mode}: {commands}");
        }
    }
}

#[test]
fn a_transaction_may_drop_and_create_databases_between_its_swaps() {
    let (mut world, client, _) = cluster(1);
    let commands = "DATABASE CREATE x MODE consistent INDEX 20; MULTI; INCR a; SWAPDB 0 20; DATABASE DROP x FORCE; \
                    SWAPDB 1 2; SWAPDB 0 2; SWAPDB 2 20; EXEC; GET a; SELECT 2; GET a";
    assert_eq!(converse(&mut world, client, commands), ":20 +OK *6 :2 +OK +OK +OK +OK +OK $2 10 +OK $1 2");
}

#[test]
fn a_transaction_that_its_watch_aborts_releases_its_databases_at_once() {
    let (mut world, other, follower) = cluster(4);
    let client = world.connect(follower);
    for change in ["INCR a", "SWAPDB 0 1"] {
        converse(&mut world, client, "WATCH a");
        converse(&mut world, other, change);
        let replies = converse(&mut world, client, "MULTI; INCR b; SWAPDB 0 1; EXEC; EXISTS a");
        assert_eq!(replies, "+OK *-1 :1", "{change}");
    }
}

/// Like `cluster`, with the empty databases `x` and `y` at 20 and 21.
fn cluster_with_names() -> (World, Connection, u32) {
    let (mut world, client, follower) = cluster(1);
    let create = "DATABASE CREATE x MODE consistent INDEX 20; DATABASE CREATE y MODE consistent INDEX 21";
    assert_eq!(converse(&mut world, client, create), ":20 :21");
    (world, client, follower)
}

#[test]
fn a_gateway_that_has_missed_a_swap_selects_the_database_that_has_the_name() {
    let (mut world, swapper, follower) = cluster_with_names();
    converse(&mut world, swapper, "SELECT x; SET name x");
    for (commands, replies) in
        [("SELECT x; GET name", "+OK $1 x"), ("MULTI; SELECT x; EXEC; GET name", "+OK *1 +OK $1 x")]
    {
        let client = world.connect(follower);
        world.member(follower).paused = true;
        assert_eq!(world.call(swapper, "SWAPDB 20 21"), "+OK\r\n");
        world.send(client, &pipeline(commands));
        world.member(follower).drop_peer_frames();
        world.member(follower).paused = false;
        world.run_for(Duration::from_millis(700));
        assert_eq!(receive_line(&mut world, client), replies);
    }
}

#[test]
fn a_name_that_is_selected_without_a_majority_is_used_only_if_it_has_not_moved() {
    let cases = [
        ("GET name", "$1 x"),
        ("APPEND name y; SET name x", ":2 +OK"),
        ("MULTI; GET name; EXEC", "+OK *1 $1 x"),
        ("EVAL return·redis.call('get','name') 0", "$1 x"),
        ("DBSIZE", ":1"),
        ("FT._LIST", "*1 $1 i"),
        ("CLUSTER COUNTKEYSINSLOT 5798", ":1"),
        ("SWAPDB 20 21; DBSIZE", "+OK :0"),
    ];
    let swap = "SWAPDB 20 21";
    for (before, after) in [("PING", "PING"), (swap, "PING"), ("PING", swap), (swap, swap)] {
        let (mut world, swapper, follower) = cluster_with_names();
        converse(&mut world, swapper, "SELECT x; SET name x; FT.CREATE i SCHEMA t TEXT");
        let clients = cases.map(|_| world.connect(follower));
        with_fault(&mut world, follower, GatewayFault::Partition, |world| {
            world.call(swapper, before);
            clients.into_iter().for_each(|client| assert_eq!(converse(world, client, "SELECT x"), "+OK"));
        });
        world.call(swapper, after);
        for (client, (commands, replies)) in clients.into_iter().zip(cases) {
            let expected = if [before, after].contains(&swap) { "Send SELECT again" } else { replies };
            let received = converse(&mut world, client, commands);
            assert!(received.ends_with(expected), "{before}, {after}, {commands}: {received}");
        }
        assert_eq!(converse(&mut world, clients[0], "SELECT x; GET name"), "+OK $1 x");
        assert_eq!(converse(&mut world, clients[1], "RESET; GET a"), "+RESET $1 1");
    }
}

#[test]
fn a_database_that_a_cut_off_node_does_not_know_stops_its_pipeline() {
    let (mut world, other, follower) = cluster(1);
    converse(&mut world, other, "DATABASE CREATE carts MODE available; SELECT carts; SET k v");
    with_fault(&mut world, follower, GatewayFault::Partition, |world| {
        assert_eq!(world.call(other, "DATABASE CREATE x MODE available INDEX 20"), ":20\r\n");
        for commands in [
            "SELECT x; FLUSHDB",
            "SELECT 20; FLUSHDB",
            "SWAPDB 16 20; FLUSHDB",
            "MULTI; SELECT x; FLUSHDB; EXEC",
            "MULTI; SWAPDB 16 20; FLUSHDB; EXEC",
        ] {
            let client = world.connect(follower);
            let replies = converse(world, client, &format!("SELECT carts; {commands}"));
            assert!(replies.contains("+OK -NOQUORUM"), "{commands}: {replies}");
            assert_eq!(converse(world, client, "GET k"), "$1 v", "{commands}");
        }
    });
}

#[test]
fn no_command_uses_a_name_that_its_node_cannot_resolve() {
    let (mut world, swapper, follower) = cluster_with_names();
    let client = world.connect(follower);
    with_fault(&mut world, follower, GatewayFault::Partition, |world| {
        for commands in ["MULTI; SELECT x; EXEC", "SELECT x; FT._LIST", "SELECT x; SET k v"] {
            let other = world.connect(follower);
            let replies = converse(world, other, commands);
            assert!(replies.starts_with("+OK -NOQUORUM"), "{commands}: {replies}");
        }
        assert_eq!(converse(world, swapper, "SWAPDB 20 21; DATABASE DROP x"), "+OK +OK");
        assert_eq!(converse(world, client, "SELECT x"), "+OK");
    });
    let reply = converse(&mut world, client, "SET k v");
    assert!(reply.starts_with("-ERR") && reply.contains("dropped"), "{reply}");
    assert_eq!(converse(&mut world, client, "SELECT y; DBSIZE"), "+OK :0");
}

#[test]
fn a_gateway_that_cannot_commit_its_acknowledged_swap_resolves_no_name_by_the_old_mapping() {
    let _left = base::marks::expect("swap_left_to_others");
    let (mut world, _, follower) = cluster_with_names();
    for rounds in 1.. {
        let client = world.connect(follower);
        converse(&mut world, client, "SELECT x; SET name x");
        world.send(client, &pipeline("MULTI; INCR n; SWAPDB 20 21; EXEC"));
        let is_over = (0..rounds).fold(false, |_, _| !world.round());
        let mut replies = String::new();
        with_fault(&mut world, follower, GatewayFault::Partition, |world| {
            world.run_for(Duration::from_secs(5));
            replies = converse(world, client, "SELECT x");
        });
        assert!(replies.ends_with(" +OK"), "{rounds}: {replies}");
        let name = converse(&mut world, client, "GET name");
        assert!(name == "$1 x" || name.ends_with("Send SELECT again"), "{rounds}: {replies} {name}");
        if is_over {
            break;
        }
    }
}

#[test]
fn blocked_clients_of_different_nodes_keep_their_order_across_a_swap() {
    let (mut world, swapper, _) = cluster(1);
    for nodes in [[1, 2, 3], [3, 2, 1], [2, 3, 1]] {
        let blocked = nodes.map(|node| world.connect(node));
        blocked.into_iter().for_each(|client| assert_eq!(converse(&mut world, client, "BLPOP q 0"), ""));
        assert_eq!(converse(&mut world, swapper, "SELECT 1; RPUSH q 1 2; SWAPDB 0 1"), "+OK :2 +OK");
        assert_eq!(converse(&mut world, swapper, "SELECT 0; RPUSH q 3"), "+OK :1");
        let replies = blocked.map(|client| receive_line(&mut world, client));
        assert_eq!(replies, [1, 2, 3].map(|element| format!("*2 $1 q $1 {element}")), "{nodes:?}");
    }
}

#[test]
fn a_stalled_gateway_does_not_keep_other_blocked_clients_from_following_a_swap() {
    let (mut world, swapper, follower) = cluster(1);
    let blocked = [world.connect(follower), world.connect(1)];
    blocked.into_iter().for_each(|client| assert_eq!(converse(&mut world, client, "BLPOP q 0"), ""));
    world.member(follower).paused = true;
    world.send(swapper, &pipeline("SELECT 1; RPUSH q 1; SWAPDB 0 1"));
    world.run_for(Duration::from_millis(500));
    assert_eq!(world.take(blocked[1]), "*2\r\n$1\r\nq\r\n$1\r\n1\r\n");
}

#[test]
fn a_shard_confirms_a_name_while_the_meta_group_has_no_majority() {
    for has_missed_swap in [false, true] {
        let mut world = World::cluster_with(5, Config { shards: 1, seeds: Default::default(), ..config() });
        let voters = |world: &World, group: usize| {
            let replicas = &world.status(1).groups[group].replicas;
            Vec::from_iter(replicas.iter().filter(|it| it.voter).map(|it| it.id.node.0))
        };
        world.until("five voters", |world| voters(world, 0).len() == 5);
        let [gateway, other, _] = voters(&world, 1)[..] else { panic!("the shard has three voters") };
        let admin = world.connect(other);
        converse(&mut world, admin, "DATABASE CREATE x MODE consistent INDEX 20; SELECT x; SET name x");
        if has_missed_swap {
            world.isolate(gateway);
            world.run_for(Duration::from_secs(2));
            assert_eq!(converse(&mut world, admin, "SWAPDB 20 1"), "+OK");
        }
        (1..=5).filter(|node| ![gateway, other].contains(node)).for_each(|node| world.crash(node));
        world.run_for(Duration::from_secs(2));
        world.heal();
        world.run_for(Duration::from_secs(3));
        for commands in ["SELECT x; GET name", "MULTI; SELECT x; GET name; EXEC"] {
            let client = world.connect(gateway);
            let replies = converse(&mut world, client, commands);
            assert!(replies.contains(if has_missed_swap { "-NOQUORUM" } else { "$1 x" }), "{replies}");
        }
    }
}

#[test]
fn the_status_names_a_swap_that_waits_for_the_meta_group() {
    let mut stuck = 0;
    for rounds in (2..20).step_by(3) {
        let (mut world, client, _) = cluster(1);
        world.send(client, &pipeline("SWAPDB 0 1"));
        (0..rounds).for_each(|_| _ = world.round());
        world.isolate(1);
        world.run_for(Duration::from_secs(3));
        let warnings = world.status(1).warnings;
        stuck += warnings.iter().filter(|it| it.starts_with("databases 0 and 1 can't be used")).count();
        world.heal();
        world.until("the swap has ended", |world| world.status(1).warnings.is_empty());
    }
    assert!(stuck > 0);
}
