//! The cost of blocking commands, in log entries and messages: a burst of jobs is served in one round, and
//! idle workers cost nothing.

use super::{POPPED, blocked_client};
use crate::common::{Connection, World, receive_soon};
use base::{Duration, NodeId, OrdSet};
use node::Input;
use node::wire::PeerMessage;

/// A cluster whose leaders no longer move.
fn settled(nodes: u32) -> World {
    let mut world = World::cluster(nodes.into());
    world.run_for(Duration::from_secs(10));
    world
}

/// Workers that block in `command` one after the other, on these nodes in turn. `#` is a worker's number.
fn block_workers(world: &mut World, count: usize, nodes: &[u32], command: &str) -> Vec<Connection> {
    let block = |nth: usize| {
        let worker = world.connect(nodes[nth % nodes.len()]);
        world.send(worker, format!("{}\r\n", command.replace('#', &nth.to_string())).as_bytes());
        world.run_for(Duration::from_millis(2));
        assert_eq!(world.take(worker), "", "{command}");
        worker
    };
    (0..count).map(block).collect()
}

/// The jobs that a worker has received.
fn take_jobs(world: &mut World, worker: Connection) -> Vec<String> {
    world.take(worker).lines().filter(|line| line.starts_with("job")).map(String::from).collect()
}

/// `part` for each of `count` jobs, whose number replaces `#`.
fn repeat(part: &str, count: usize) -> String {
    (0..count).map(|nth| part.replace('#', &nth.to_string())).collect()
}

fn proposals(world: &World) -> u64 {
    world.members.keys().map(|node| world.status(node.0).counters.proposals).sum()
}

/// The messages between the nodes while `act` runs.
fn messages_during(world: &mut World, act: impl FnOnce(&mut World)) -> Vec<PeerMessage> {
    world.messages = Some(Vec::new());
    act(world);
    world.messages.take().unwrap_or_default()
}

fn count(messages: &[PeerMessage], is_counted: fn(&PeerMessage) -> bool) -> usize {
    messages.iter().filter(|message| is_counted(message)).count()
}

fn is_registration(message: &PeerMessage) -> bool {
    matches!(message, PeerMessage::Waits { .. })
}

fn is_wakeup(message: &PeerMessage) -> bool {
    matches!(message, PeerMessage::Wakeup { .. })
}

/// With five nodes, two have no replica of a queue's shard.
#[test]
fn burst_of_jobs_serves_the_oldest_workers_in_one_round() {
    const JOBS: usize = 20;
    let (names, scored) = (repeat(" job#", JOBS), repeat(" # job#", JOBS));
    let entries = format!("MULTI\r\n{}EXEC", repeat("XADD e * f job#\r\n", JOBS));
    for nodes in [1, 3, 5] {
        let mut world = settled(nodes);
        let producer = world.connect(1);
        assert_eq!(world.call(producer, "XGROUP CREATE e g $ MKSTREAM"), "+OK\r\n");
        for (pop, push, each) in [
            ("BRPOP a 0", format!("LPUSH a{names}"), 1),
            ("BLMOVE {b} {b}# RIGHT LEFT 0", format!("LPUSH {{b}}{names}"), 1),
            ("BLMPOP 0 2 {c}1 {c}2 LEFT COUNT 2", format!("LPUSH {{c}}2{names}"), 2),
            ("BZPOPMIN d 0", format!("ZADD d{scored}"), 1),
            ("XREADGROUP GROUP g c# COUNT 1 BLOCK 0 STREAMS e >", entries.clone(), 1),
        ] {
            let workers = block_workers(&mut world, JOBS + 5, &Vec::from_iter(1..=nodes), pop);
            let before = proposals(&world);
            world.send(producer, format!("{push}\r\n").as_bytes());
            world.run_for(Duration::from_millis(100));
            let jobs: Vec<Vec<String>> =
                workers.iter().map(|worker| take_jobs(&mut world, *worker)).collect();
            let counts: Vec<usize> = jobs.iter().map(Vec::len).collect();
            let expected = (0..workers.len()).map(|nth| if nth < JOBS / each { each } else { 0 });
            assert_eq!(counts, Vec::from_iter(expected), "{pop}, {nodes} nodes");
            assert_eq!(OrdSet::from_iter(jobs.iter().flatten()).len(), JOBS, "{pop}, {nodes} nodes");
            // The push, the leader's own workers, and those of the other nodes.
            assert!(proposals(&world) - before <= 3, "{pop}, {nodes} nodes: {}", proposals(&world) - before);
        }
    }
}

#[test]
fn small_burst_is_handed_out_in_exact_order() {
    for (nodes, gateways, jobs) in
        [(1, &[1][..], 30), (3, &[2], 30), (3, &[3, 1, 2], 16), (5, &[5, 4, 3, 2, 1], 16)]
    {
        let mut world = settled(nodes);
        for pop in ["BLPOP {l} 0", "BLMOVE {l} {l}# LEFT LEFT 0"] {
            let workers = block_workers(&mut world, jobs, gateways, pop);
            let producer = world.connect(1);
            world.call(producer, &format!("RPUSH {{l}}{}", repeat(" job#", jobs)));
            world.run_for(Duration::from_millis(100));
            for (nth, worker) in workers.into_iter().enumerate() {
                assert_eq!(take_jobs(&mut world, worker), [format!("job{nth}")], "{pop}, {gateways:?}");
            }
        }
    }
}

#[test]
fn stalled_node_holds_back_only_its_own_workers_job() {
    let mut world = settled(3);
    let key = world.key_led_by(1);
    let workers = block_workers(&mut world, 3, &[2, 3, 3], &format!("BLPOP {key} 0"));
    let producer = world.connect(1);
    world.member(2).paused = true;
    assert_eq!(world.call(producer, &format!("RPUSH {key} job0 job1")), ":2\r\n");
    world.run_for(Duration::from_millis(400));
    assert_eq!(take_jobs(&mut world, workers[1]).len(), 1);
    world.member(2).paused = false;
    assert!(receive_soon(&mut world, workers[0]).contains("job"));
    assert_eq!(world.take(workers[2]), "");
}

#[test]
fn any_write_wakes_as_many_cross_shard_workers_as_it_adds_jobs() {
    const JOBS: usize = 8;
    let names = repeat(" job#", JOBS);
    for (pop, push) in [
        ("BRPOP OTHER QUEUE 0", format!("LPUSH QUEUE{names}")),
        ("BLMOVE QUEUE {OTHER}# RIGHT LEFT 0", format!("MULTI\r\nLPUSH QUEUE{names}\r\nSET OTHER 1\r\nEXEC")),
        (
            "BRPOP QUEUE OTHER 0",
            format!("EVAL \"return redis.call('LPUSH',KEYS[1],unpack(ARGV))\" 1 QUEUE{names}"),
        ),
    ] {
        let mut world = settled(3);
        let (queue, other) = (world.key_led_by(1), world.key_led_by(3));
        let with_keys = |command: &str| command.replace("QUEUE", &queue).replace("OTHER", &other);
        let workers = block_workers(&mut world, 2 * JOBS, &[2], &with_keys(pop));
        let producer = world.connect(1);
        world.member(2).paused = true;
        let messages = messages_during(&mut world, |world| {
            world.send(producer, format!("{}\r\n", with_keys(&push)).as_bytes());
            world.run_for(Duration::from_millis(100));
        });
        assert_eq!(count(&messages, is_wakeup), JOBS, "{push}");
        world.member(2).paused = false;
        world.run_for(Duration::from_millis(300));
        let jobs: Vec<String> = workers.iter().flat_map(|worker| take_jobs(&mut world, *worker)).collect();
        assert_eq!((jobs.len(), OrdSet::from_iter(&jobs).len()), (JOBS, JOBS), "{push}");
    }
}

#[test]
fn idle_workers_cause_no_more_traffic_than_one() {
    let mut world = settled(3);
    let key = world.key_led_by(1);
    let mut workers = Vec::new();
    let [few, many] = [2, 300].map(|more| {
        workers.extend(block_workers(&mut world, more, &[2, 3], &format!("BRPOP {key} 0")));
        let before = proposals(&world);
        let messages = messages_during(&mut world, |world| world.run_for(Duration::from_secs(5)));
        assert_eq!((proposals(&world), count(&messages, is_wakeup)), (before, 0));
        count(&messages, is_registration)
    });
    // Two nodes renew twice a second.
    assert!(few <= 22 && many <= 22, "{few} and {many}");
    assert_eq!(world.status(2).counters.blocked_clients, 151);
    let producer = world.connect(1);
    assert_eq!(world.call(producer, &format!("LPUSH {key} job")), ":1\r\n");
    assert!(receive_soon(&mut world, workers[0]).contains("job"), "it is still the first");
}

#[test]
fn joining_a_queue_of_workers_logs_nothing() {
    for nodes in [1, 3, 5] {
        let mut world = settled(nodes);
        let all = Vec::from_iter(1..=nodes);
        block_workers(&mut world, all.len(), &all, "BLMOVE {l} {l}# LEFT LEFT 0");
        let before = proposals(&world);
        let workers = block_workers(&mut world, 10, &all, "BLMOVE {l} {l}# LEFT LEFT 0.2");
        world.run_for(Duration::from_millis(300));
        assert!(workers.iter().all(|worker| world.take(*worker) == "*-1\r\n"));
        assert_eq!(proposals(&world), before, "{nodes} nodes");
    }
}

#[test]
fn new_worker_gets_wrongtype_although_others_wait() {
    let mut world = World::cluster(3);
    let workers = block_workers(&mut world, 3, &[1, 2, 3], "BLPOP l 0");
    for node in 1..=3 {
        let client = world.connect(node);
        assert_eq!(world.call(client, "SET l text"), "+OK\r\n");
        assert!(world.call(client, "BLPOP l 0").starts_with("-WRONGTYPE"));
    }
    assert!(workers.iter().all(|worker| receive_soon(&mut world, *worker).is_empty()));
}

/// Regression: with one worker woken at any time, all others queued behind it, however many jobs there were.
#[test]
fn new_worker_overtakes_a_woken_one_only_if_there_is_a_backlog() {
    for (jobs, is_queued) in [(1, true), (2, true), (200, false)] {
        let mut world = settled(3);
        let key = world.key_led_by(1);
        let pop = format!("BLPOP {key} 0");
        let first = block_workers(&mut world, 1, &[2], &pop)[0];
        let second = world.connect(3);
        world.member(2).paused = true;
        world.call(second, &format!("RPUSH {key}{}", repeat(" job#", jobs)));
        let messages = messages_during(&mut world, |world| {
            world.send(second, format!("{pop}\r\n").as_bytes());
            world.run_for(Duration::from_millis(50));
        });
        assert_eq!(count(&messages, is_registration) > 0, is_queued, "{jobs} jobs");
        world.member(2).paused = false;
        assert!(receive_soon(&mut world, first).contains("job"), "{jobs} jobs");
        assert_eq!(take_jobs(&mut world, second).len(), usize::from(jobs > 1));
    }
}

#[test]
fn registrations_that_a_leader_has_lost_are_repeated() {
    let _lost = base::marks::expect("wait_digests_differ");
    let mut world = settled(3);
    let leader = world.leader_of("l");
    let gateway = leader % 3 + 1;
    let [first, second] =
        [gateway, leader].map(|node| blocked_client(&mut world, node, &["BLPOP", "l", "0"]));
    // Only the leader sees the link break.
    world.inject(leader, Input::PeerDown { node: NodeId(gateway) });
    world.inject(leader, Input::PeerUp { node: NodeId(gateway) });
    world.run_for(Duration::from_secs(1));
    let producer = world.connect(leader);
    assert_eq!(world.call(producer, "RPUSH l x"), ":1\r\n");
    assert_eq!((receive_soon(&mut world, first), world.take(second)), (POPPED.into(), String::new()));
}

#[test]
fn first_worker_on_an_empty_key_logs_nothing() {
    for nodes in [1, 3] {
        let mut world = settled(nodes);
        let producer = world.connect(1);
        for (pop, push) in [("BRPOP a 0", "LPUSH a job"), ("BZPOPMIN b 0", "ZADD b 1 job")] {
            for node in 1..=nodes {
                let before = proposals(&world);
                let worker = block_workers(&mut world, 1, &[node], pop)[0];
                assert_eq!((proposals(&world), world.status(node).counters.blocked_clients), (before, 1));
                assert_eq!(world.call(producer, push), ":1\r\n");
                assert!(receive_soon(&mut world, worker).contains("job"), "{pop} on node {node}");
                world.run_for(Duration::from_millis(100));
            }
        }
    }
}

#[test]
fn on_a_single_node_pushes_and_their_pops_share_one_entry() {
    let mut world = settled(1);
    let (producer, workers) = (world.connect(1), block_workers(&mut world, 4, &[1], "BLPOP l 0"));
    let before = proposals(&world);
    assert_eq!(world.call(producer, "RPUSH l job0 job1"), ":2\r\n");
    let jobs = Vec::from_iter(workers.iter().map(|worker| take_jobs(&mut world, *worker).concat()));
    assert_eq!(jobs, ["job0", "job1", "", ""]);
    assert_eq!(proposals(&world), before + 1);
    // The third worker's pop finds nothing, and the worker keeps its place.
    world.send(producer, b"MULTI\r\nRPUSH l gone\r\nDEL l\r\nEXEC\r\n");
    world.run_for(Duration::from_millis(10));
    world.take(producer);
    assert_eq!(world.call(producer, "RPUSH l job2"), ":1\r\n");
    assert_eq!([2, 3].map(|nth| take_jobs(&mut world, workers[nth]).concat()), ["job2", ""]);
}

#[test]
fn on_a_single_node_a_stream_entry_and_its_group_reads_share_one_entry() {
    let mut world = settled(1);
    let producer = world.connect(1);
    let workers = ["g", "h", "g"].map(|group| {
        world.call(producer, &format!("XGROUP CREATE s {group} $ MKSTREAM"));
        block_workers(&mut world, 1, &[1], &format!("XREADGROUP GROUP {group} c BLOCK 0 STREAMS s >"))[0]
    });
    // The first workers of both groups find nothing, and keep their places.
    assert!(world.call(producer, "XADD s 0-0 f none").starts_with("-ERR"));
    world.run_for(Duration::from_millis(10));
    let before = proposals(&world);
    world.call(producer, "XADD s 1-1 f job");
    assert_eq!(workers.map(|worker| take_jobs(&mut world, worker).concat()), ["job", "job", ""]);
    assert_eq!(proposals(&world), before + 1);
}

#[test]
fn deposed_leader_does_not_let_a_pop_time_out_on_its_stale_state() {
    let mut world = settled(3);
    let key = world.key_led_by(1);
    let (worker, producer) = (world.connect(1), world.connect(2));
    world.isolate(1);
    world.member(1).paused = true;
    world.run_for(Duration::from_secs(2));
    assert_eq!(world.call(producer, &format!("RPUSH {key} job")), ":1\r\n");
    world.send(worker, format!("BLPOP {key} 0.01\r\n").as_bytes());
    world.member(1).paused = false;
    world.run_for(Duration::from_secs(20));
    let reply = world.take(worker);
    assert!(reply.starts_with('-'), "{reply:?}");
}

#[test]
fn deposed_leader_does_not_let_a_queued_consumer_time_out_on_its_stale_state() {
    let mut world = settled(3);
    let key = world.key_led_by(1);
    let (worker, producer) = (world.connect(1), world.connect(2));
    assert_eq!(world.call(producer, &format!("XGROUP CREATE {key} g $ MKSTREAM")), "+OK\r\n");
    block_workers(&mut world, 1, &[2], &format!("XREADGROUP GROUP g first COUNT 1 BLOCK 0 STREAMS {key} >"));
    // The links stay up, because a leader forgets the consumers of a node whose link has broken.
    world.holds = Some(|to, _| to == NodeId(1));
    world.member(1).paused = true;
    for id in ["1-1", "2-1"] {
        assert_eq!(world.call(producer, &format!("XADD {key} {id} f job")), format!("$3\r\n{id}\r\n"));
    }
    world.send(worker, format!("XREADGROUP GROUP g second BLOCK 10 STREAMS {key} >\r\n").as_bytes());
    world.member(1).paused = false;
    world.run_for(Duration::from_millis(200));
    assert_eq!(world.take(worker), "");
    world.release_held();
    world.run_for(Duration::from_secs(3));
    assert_eq!(take_jobs(&mut world, worker), ["job"]);
}
