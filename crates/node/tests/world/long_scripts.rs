//! A long script finishes within three attempts beside writers, which wait for it.

use crate::common::{Connection, World, config, converse, pipeline, request};
use base::Duration;
use node::Config;

const STEP: Duration = Duration::from_millis(20);
const INCREMENT: &str = "redis.call('INCR', KEYS[1]) redis.call('INCR', KEYS[2])";
/// Uses another key after each increment of `a`.
const FOLLOW: &str = "redis.call('SET', 'copy' .. redis.call('GET', 'a'), redis.call('GET', 'b'))";

fn cluster(nodes: u64, shards: u32, script_ms: u64, delay_ms: u64) -> World {
    let mut world = World::cluster_with(nodes, Config { shards, inline_instructions_max: 1000, ..config() });
    (world.link_delay, world.skips_checks) = (Duration::from_millis(delay_ms), true);
    world.run_for(Duration::from_secs(5));
    let client = world.connect(1);
    world.call(client, "MSET a 0 b 0");
    world.run_for(Duration::from_secs(1));
    world.script_time = Duration::from_millis(script_ms);
    world
}

fn start(world: &mut World, node: u32, body: &str) -> Connection {
    let client = world.connect(node);
    world
        .send(client, &request(&["EVAL", &format!("for i = 1, 9000 do end {body} return 7"), "2", "a", "b"]));
    client
}

/// Has a client on each node repeat each of these requests without an error, until the scripts have finished.
fn finish_beside(world: &mut World, mut scripts: Vec<Connection>, requests: &[&str]) {
    let all = (1..=world.members.len() as u32).flat_map(|node| requests.iter().map(move |it| (node, it)));
    let mut writers = Vec::from_iter(all.map(|(node, text)| (world.connect(node), text, true)));
    while !scripts.is_empty() || writers.iter().any(|(.., is_idle)| !is_idle) {
        for (writer, text, is_idle) in &mut writers {
            let replies = world.take(*writer);
            assert!(!replies.lines().any(|line| line.starts_with('-')), "{text}: {replies}");
            *is_idle |= replies.ends_with("PONG\r\n");
            if !scripts.is_empty() && std::mem::take(is_idle) {
                world.send(*writer, &pipeline(&format!("{text}; PING")));
            }
        }
        world.run_for(STEP);
        scripts.retain(|script| {
            let reply = world.take(*script);
            assert!(["", ":7\r\n"].contains(&&*reply), "beside {requests:?}: {reply}");
            reply.is_empty()
        });
    }
}

#[test]
fn a_long_script_runs_once_without_a_conflict() {
    let mut world = cluster(5, 4, 100, 1);
    for node in 1..=5 {
        let script = start(&mut world, node, INCREMENT);
        world.run_for(Duration::from_secs(1));
        assert_eq!((world.take(script), world.member(node).script_runs), (":7\r\n".into(), 1));
    }
}

#[test]
fn a_long_script_runs_twice_beside_writers_of_any_kind() {
    let script = "EVAL return·redis.call('INCR',KEYS[1]) 1 a";
    for (nodes, shards, script_ms, delay_ms) in
        [(1, 1, 4000, 0), (3, 1, 500, 1), (3, 4, 2200, 1), (3, 4, 500, 40)]
    {
        for requests in [
            &["INCR a"][..],
            &["INCR a; INCR b"],
            &["MSET a 1 b 1"],
            &["INCR a", "MGET b c d"],
            &["INCR b", script],
        ] {
            let mut world = cluster(nodes, shards, script_ms, delay_ms);
            let script = start(&mut world, nodes as u32, INCREMENT);
            finish_beside(&mut world, vec![script], requests);
            assert_eq!(
                world.member(nodes as u32).script_runs,
                2,
                "{shards} shards, {script_ms} ms: {requests:?}"
            );
        }
    }
}

#[test]
fn long_scripts_of_several_nodes_take_turns() {
    let mut world = cluster(3, 4, 500, 1);
    let scripts = (1..=3).map(|node| start(&mut world, node, INCREMENT)).collect();
    finish_beside(&mut world, scripts, &["INCR a"]);
    assert_eq!([1, 2, 3].map(|node| world.member(node).script_runs), [2; 3]);
}

#[test]
fn a_script_whose_keys_differ_in_each_attempt_locks_its_database() {
    let mut world = cluster(3, 1, 200, 1);
    let script = start(&mut world, 1, FOLLOW);
    let all_copies: String = (0..200).map(|nth| format!(" copy{nth} 1")).collect();
    // These writers meet no lock on a key of the first attempt.
    finish_beside(
        &mut world,
        vec![script],
        &["INCR a", &format!("MSET{}", all_copies.replace(" copy0 1", ""))],
    );
    assert_eq!(world.member(1).script_runs, 6, "three attempts, each of which pauses for a key");
}

/// A script at a follower that holds its locks, and a client at the other follower.
fn locking_script() -> (World, u32, Connection) {
    let mut world = cluster(3, 1, 500, 1);
    let node = world.leader_of("a") % 3 + 1;
    let client = world.connect(node % 3 + 1);
    start(&mut world, node, INCREMENT);
    world.run_for(STEP);
    world.script_time = Duration::from_secs(50);
    world.call(client, "INCR a");
    world.run_for(Duration::from_millis(600));
    assert_eq!(world.member(node).script_runs, 2);
    (world, node, client)
}

#[test]
fn only_the_writers_of_a_locked_key_wait() {
    let (mut world, node, client) = locking_script();
    let script = "EVAL return·redis.call('INCR',KEYS[1]) 1";
    for text in ["INCR a", &format!("{script} a")].repeat(20) {
        let writer = world.connect(node % 3 + 1);
        world.send(writer, &pipeline(text));
    }
    for (text, reply) in [(&*format!("{script} c"), ":1\r\n"), ("INCR c", ":2\r\n"), ("STRLEN a", ":1\r\n")] {
        world.send(client, &pipeline(text));
        world.run_for(STEP);
        assert_eq!(world.take(client), reply, "{text}");
    }
}

#[test]
fn writers_resume_if_a_locking_script_is_killed_or_endless_or_loses_its_node() {
    type End = fn(&mut World, u32);
    let kill: End = |world, node| {
        let admin = world.connect(node);
        converse(world, admin, "SCRIPT KILL");
    };
    let ends: [End; 3] =
        [kill, |world, node| world.kill(node), |world, _| world.run_for(Duration::from_secs(2))];
    for (nth, end) in ends.into_iter().enumerate() {
        let (mut world, node, client) = locking_script();
        world.send(client, &pipeline("INCR a"));
        world.run_for(Duration::from_millis(500));
        assert_eq!(world.take(client), "");
        end(&mut world, node);
        world.run_for(Duration::from_secs(1));
        assert_eq!(world.take(client), ":2\r\n", "case {nth}");
    }
}

#[test]
fn a_script_without_time_for_another_attempt_locks_nothing() {
    let mut world = cluster(1, 1, 40_000, 0);
    let (script, writer) = (start(&mut world, 1, INCREMENT), world.connect(1));
    world.run_for(STEP);
    world.call(writer, "INCR a");
    world.run_for(Duration::from_secs(41));
    let reply = world.take(script);
    assert!(reply.starts_with("-TRYAGAIN") && reply.contains("script-timeout"), "{reply}");
    assert_eq!(world.call(writer, "INCR a"), ":2\r\n");
}

#[test]
fn a_transaction_that_waits_for_a_long_script_keeps_no_other_key() {
    let mut world = cluster(3, 4, 1000, 1);
    let (writer, other) = (world.connect(2), world.connect(3));
    start(&mut world, 1, INCREMENT);
    world.run_for(STEP);
    world.call(writer, "INCR a");
    world.run_for(Duration::from_millis(1100));
    world.send(writer, &pipeline("MSET a 1 c 1"));
    for count in 1..20 {
        world.send(other, &pipeline("INCR c"));
        world.run_for(STEP);
        assert_eq!(world.take(other), format!(":{count}\r\n"));
    }
    world.run_for(Duration::from_secs(1));
    assert_eq!(world.take(writer), "+OK\r\n");
}

#[test]
fn many_scripts_that_have_waited_for_a_long_one_share_their_rounds() {
    for script_ms in [500, 2500] {
        let mut world = cluster(3, 1, script_ms, 20);
        let script = start(&mut world, 1, INCREMENT);
        finish_beside(&mut world, vec![script], &["EVAL return·redis.call('INCR',KEYS[1]) 1 a"; 60]);
    }
}

#[test]
fn many_transactions_that_have_waited_for_a_long_script_share_their_rounds() {
    for text in ["MSET a 1 c 1", "MULTI; INCR b; INCR c; EXEC"] {
        let mut world = cluster(3, 4, 2500, 20);
        let script = start(&mut world, 1, INCREMENT);
        finish_beside(&mut world, vec![script], &[text; 60]);
    }
}

#[test]
fn a_writer_waits_for_a_long_script_until_its_timeout() {
    let script = "EVAL return·redis.call('INCR',KEYS[1]) 1 a";
    let texts = ["INCR a", "MSET a 1 c 1", "MSETNX a 1 d 1", "SUNIONSTORE b e", script];
    for (script_ms, is_refused) in [(4200, false), (9000, true)] {
        let mut world = cluster(3, 4, script_ms, 1);
        let first = world.connect(2);
        start(&mut world, 1, INCREMENT);
        world.run_for(STEP);
        world.call(first, "INCR a");
        world.run_for(Duration::from_millis(script_ms + 100));
        let all = (1..=3).flat_map(|node| texts.map(|text| (node, text)));
        let writers = Vec::from_iter(all.map(|(node, text)| (world.connect(node), text)));
        writers.iter().for_each(|(writer, text)| world.send(*writer, &pipeline(text)));
        world.run_for(Duration::from_secs(5));
        for (writer, text) in writers {
            let reply = world.take(writer);
            let is_right = if is_refused {
                reply.starts_with("-TRYAGAIN") && reply.contains("long script")
            } else {
                reply.starts_with([':', '+'])
            };
            assert!(is_right, "{text} at {writer:?}, {script_ms} ms: {reply}");
        }
    }
}

#[test]
fn a_transaction_does_not_wait_for_a_long_script_because_its_batch_does() {
    let mut world = cluster(3, 4, 1000, 1);
    let (writer, other) = (world.connect(2), world.connect(2));
    start(&mut world, 1, INCREMENT);
    world.run_for(STEP);
    world.call(writer, "INCR a");
    world.run_for(Duration::from_millis(1200));
    world.send(writer, &pipeline("MSET a 1 c 1"));
    world.send(other, &pipeline("MSET {a}2 1 c 2"));
    world.run_for(STEP * 2);
    assert_eq!([writer, other].map(|client| world.take(client)), ["", "+OK\r\n"]);
}

#[test]
fn a_script_with_very_many_keys_locks_its_database() {
    let mut world = cluster(1, 1, 500, 0);
    let (script, writer) = (world.connect(1), world.connect(1));
    let keys: String = (0..=20_000).map(|nth| format!(" k{nth}")).collect();
    world.send(
        script,
        &pipeline(&format!("EVAL for·i=1,9000·do·end·return·redis.call('INCR',KEYS[1]) 20001{keys}")),
    );
    world.run_for(STEP);
    world.call(writer, "INCR k0");
    world.run_for(Duration::from_millis(600));
    assert_eq!(world.exchange(writer, &pipeline("INCR other")), "");
    world.run_for(Duration::from_millis(600));
    assert_eq!([script, writer].map(|client| world.take(client)), [":2\r\n", ":1\r\n"]);
}

#[test]
fn a_script_does_not_wait_for_a_long_one_because_its_batch_does() {
    for shards in [1, 4] {
        let mut world = cluster(3, shards, 2000, 5);
        let texts = ["1 a", "2 a c", "1 {a}own"]
            .map(|keys| format!("EVAL redis.call('INCR',KEYS[1])redis.call('GET',KEYS[#KEYS]) {keys}"));
        let mut clients =
            Vec::from_iter((0..9).map(|nth| (world.connect(1 + nth / 3), &texts[nth as usize % 3], 0)));
        start(&mut world, 1, INCREMENT);
        for ms in (0..4500).step_by(5) {
            for (client, text, sent_at) in &mut clients {
                assert!(ms - *sent_at < 700 || !text.ends_with("own"), "{shards} shards, since {sent_at} ms");
                if ms == 0 || !world.take(*client).is_empty() {
                    world.send(*client, &pipeline(text));
                    *sent_at = ms;
                }
            }
            world.run_for(Duration::from_millis(5));
        }
    }
}

#[test]
fn a_pipeline_in_shard_order_waits_for_a_long_script_and_keeps_that_order() {
    let mut world = cluster(3, 1, 500, 1);
    let clients = [1, 2, 3].map(|node| world.connect(node));
    start(&mut world, 1, INCREMENT);
    clients.iter().for_each(|client| _ = world.call(*client, "CONFIG SET pipeline-order shard"));
    world.call(clients[0], "INCR a");
    world.run_for(Duration::from_millis(600));
    for (nth, client) in clients.into_iter().enumerate() {
        let text = format!("INCR c{nth}; SET a 5; GET c{nth}; INCR c{nth}; SET a 6; GET c{nth}");
        world.send(client, &pipeline(&text));
    }
    world.run_for(STEP * 10);
    let reader = world.connect(1);
    assert_eq!(world.call(reader, "MGET c0 c1 c2"), format!("*3\r\n{}", "$1\r\n1\r\n".repeat(3)));
    world.run_for(Duration::from_secs(1));
    let expected = ":1\r\n+OK\r\n$1\r\n1\r\n:2\r\n+OK\r\n$1\r\n2\r\n";
    assert_eq!(clients.map(|client| world.take(client)), [expected; 3]);
}

#[test]
fn a_script_finishes_beside_continual_swaps() {
    for (nodes, shards, script_ms, delay_ms) in [(1, 1, 500, 0), (3, 4, 500, 1), (5, 4, 0, 20)] {
        for node in 1..=nodes as u32 {
            let mut world = cluster(nodes, shards, script_ms, delay_ms);
            let (swapper, script) = (world.connect(1), start(&mut world, node, INCREMENT));
            world.send(swapper, &pipeline("SWAPDB 0 1"));
            while world.client(script).bytes.is_empty() {
                let reply = world.take(swapper);
                if !reply.is_empty() {
                    assert_eq!(reply, "+OK\r\n");
                    world.send(swapper, &pipeline("SWAPDB 0 1"));
                }
                world.run_for(Duration::from_millis(2));
            }
            assert_eq!(world.take(script), ":7\r\n", "node {node} of {nodes}");
        }
    }
}

#[test]
fn a_script_that_outlasts_the_request_timeout_runs_again_after_a_swap() {
    let mut world = cluster(3, 1, 6000, 1);
    let (swapper, script) = (world.connect(1), start(&mut world, 2, INCREMENT));
    world.run_for(STEP);
    assert_eq!(world.call(swapper, "SWAPDB 0 1"), "+OK\r\n");
    world.run_for(Duration::from_secs(13));
    assert_eq!(world.take(script), ":7\r\n");
}
