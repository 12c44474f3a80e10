//! Under a memory cap, large reads take turns: at their gateway, for the disk, and for a link.

use super::{Cluster, SECOND, config, task};
use crate::common::{Connection, pipeline, receive_line};
use base::codec::Encode;
use base::{Duration, NodeId};
use node::api::{ValueCache, ValueTask};
use node::wire::{ForwardReply, ForwardResult, PeerMessage};
use node::{Config, Input};

const WINDOW_BYTES: usize = 16_000;
const MILLISECOND: Duration = Duration::from_millis(1);

/// The values of `c0` to `c9` are cold, and fill half a window each. Those of `r0` to `r99` are resident, and
/// fill a window in tens. With several nodes, the client is at a further one, without replicas.
fn cluster(nodes: u64) -> (Cluster, u32) {
    sharded_cluster(nodes, 1)
}

fn sharded_cluster(nodes: u64, shards: u32) -> (Cluster, u32) {
    let value_cache = Some(ValueCache { value_bytes_min: 2_000, ..super::DROPS_AT_ONCE });
    let mut it = Cluster::new(
        nodes,
        Config { value_cache, budget_bytes: Some(4 * WINDOW_BYTES as u64), ..config(shards) },
    );
    it.world.run_for(5 * SECOND);
    assert_eq!(it.ask("CONFIG SET auto-balance no"), "+OK");
    let gateway = if nodes > 1 { it.world.join_ready() } else { 1 };
    for (name, count, bytes) in [("c", 10, WINDOW_BYTES / 2), ("r", 100, WINDOW_BYTES / 10)] {
        (0..count).for_each(|n| assert_eq!(it.ask(&format!("SET {name}{n} {}", "v".repeat(bytes))), "+OK"));
    }
    assert_eq!(it.ask("SET small 1"), "+OK");
    it.world.run_for(SECOND);
    it.client = it.world.connect(gateway);
    let leader = it.world.leader_of("small");
    (it, leader)
}

/// Like `Cluster::begin`, on a connection that its gateway expects no large replies of.
fn begin_unexpectedly(it: &mut Cluster, commands: &str) -> Connection {
    let client = it.world.connect(it.client.node());
    (0..6).for_each(|_| assert_eq!(it.world.call(client, "MGET small"), "*1\r\n$1\r\n1\r\n"));
    it.world.send(client, &pipeline(commands));
    it.world.run_for(5 * MILLISECOND);
    client
}

/// An `MGET` of a window of resident values, and of `more`.
fn mget(more: &str) -> String {
    format!("MGET{}{more}", String::from_iter((0..10).map(|n| format!(" r{n}"))))
}

fn loads(it: &mut Cluster, node: u32) -> usize {
    let held = it.world.member(node).held_operations.as_ref().unwrap();
    held.iter().filter(|result| matches!(task(result), ValueTask::Read(_))).count()
}

/// Removes the clients that have their replies, which must have at least `bytes`, and counts them.
fn take_answered(it: &mut Cluster, clients: &mut Vec<Connection>, bytes: usize) -> usize {
    let before = clients.len();
    clients.retain(|client| {
        let reply = it.world.take(*client);
        assert!(reply.is_empty() || reply.len() >= bytes, "{reply}");
        reply.is_empty()
    });
    before - clients.len()
}

fn drain_links(it: &mut Cluster) {
    for (from, node) in it.world.undrained_links.replace(Vec::new()).unwrap() {
        it.world.inject(from.0, Input::LinkDrained { node });
    }
    it.world.run_for(MILLISECOND);
}

#[test]
fn a_window_of_large_values_is_loaded_at_a_time() {
    let (mut it, _) = cluster(1);
    it.hold();
    let mut readers = Vec::from_iter((0..6).map(|n| it.begin(&format!("GET c{n}"))));
    // Together they take longer than `request-timeout`.
    for _ in 0..3 {
        assert_eq!(loads(&mut it, 1), 2);
        it.world.run_for(2 * SECOND);
        it.release_round(1);
        assert_eq!(take_answered(&mut it, &mut readers, WINDOW_BYTES / 2), 2);
    }
}

#[test]
fn reads_that_wait_for_their_turn_name_a_disk_that_does_not_answer() {
    let (mut it, _) = cluster(1);
    it.hold();
    let readers = Vec::from_iter((0..4).map(|n| it.begin(&format!("GET c{n}"))));
    it.world.run_for(5 * SECOND);
    for reader in readers {
        let reply = receive_line(&mut it.world, reader);
        assert!(reply.starts_with("-TRYAGAIN not executed: the disk"), "{reply}");
    }
    it.release();
    assert!(it.ask("GET c3").starts_with("$8000 v"));
}

#[test]
fn large_reads_wait_at_their_gateway_before_they_copy_anything() {
    for commands in ["MGET c0 r0 r1 r2", "MULTI; GET c0; MGET r0 r1 r2; EXEC"] {
        let (mut it, _) = cluster(1);
        assert!(it.ask(&mget("")).starts_with("*10 $1600 v"));
        it.hold();
        let readers = [(); 3].map(|_| it.begin(commands));
        assert_eq!(it.world.node(1).waiting_clients().len(), 2);
        assert!(it.ask(&mget("")).starts_with("*10 $1600 v"), "resident values don't wait");
        it.release();
        for reader in readers {
            let reply = receive_line(&mut it.world, reader);
            assert!(reply.contains("$8000 v") && reply.matches("$1600 v").count() == 3, "{reply}");
        }
    }
}

#[test]
fn a_gateway_without_replicas_goes_by_the_last_replies_of_a_connection() {
    let gets = String::from_iter((0..10).map(|n| format!("; GET r{n}")));
    let getexs = gets.replace("GET", "GETEX");
    for commands in [mget(""), format!("MULTI{gets}; INCR n; EXEC"), format!("MULTI{getexs}; EXEC")] {
        let (mut it, _) = sharded_cluster(3, 4);
        let gateway = it.client.node();
        let clients = [(); 4].map(|_| it.world.connect(gateway));
        let small = commands.replace(" r", " none");
        // The number of clients that wait: when they are new and nothing is known, after large replies, and
        // after small ones.
        for (commands, rounds, waiting) in [(&commands, 1, 0), (&commands, 1, 3), (&small, 4, 0)] {
            it.world.link_delay = MILLISECOND;
            let mut most = 0;
            for _ in 0..rounds {
                clients.iter().for_each(|client| it.world.send(*client, &pipeline(commands)));
                it.world.run_until_idle();
                let is_held =
                    |client: &&Connection| it.world.node(gateway).waiting_clients().contains(&client.id());
                most = clients.iter().filter(is_held).count();
                it.world.run_for(SECOND / 2);
                clients.iter().for_each(|client| assert!(it.world.take(*client).contains("*1")));
            }
            assert_eq!(most, waiting, "{commands}");
        }
    }
}

#[test]
fn a_pipeline_transaction_ends_where_its_reads_fill_the_window() {
    let (mut it, _) = sharded_cluster(3, 4);
    assert!(it.ask("GET r0").starts_with("$1600 v"));
    it.world.messages = Some(Vec::new());
    let replies = it.ask(&format!("INCR n{}", String::from_iter((0..100).map(|n| format!("; GET r{n}")))));
    assert_eq!(replies.matches("$1600 v").count(), 100);
    let largest = it.world.messages.take().unwrap().iter().map(|message| message.to_bytes().len()).max();
    assert!(largest < Some(WINDOW_BYTES), "{largest:?}");
}

#[test]
fn one_flush_answers_a_budget_of_resident_reads() {
    let (mut it, _) = cluster(1);
    let mut readers = Vec::from([(); 9].map(|_| it.world.connect(1)));
    it.world.run_until_idle();
    readers.iter().for_each(|reader| it.world.send(*reader, &pipeline(&mget(""))));
    for _ in 0..3 {
        it.world.round();
        assert_eq!(take_answered(&mut it, &mut readers, WINDOW_BYTES), 3);
    }
}

#[test]
fn a_leader_queues_a_window_of_replies_for_a_link() {
    for (command, bytes, per_window) in [(mget(""), WINDOW_BYTES, 1), ("GET c0".into(), WINDOW_BYTES / 2, 2)]
    {
        let (mut it, leader) = cluster(3);
        it.world.inject(leader, Input::LinkDrained { node: NodeId(it.client.node()) });
        it.world.undrained_links = Some(Vec::new());
        let later = Vec::from_iter((0..2 * per_window).map(|_| it.world.connect(it.client.node())));
        let mut readers = Vec::from_iter((0..per_window).map(|_| begin_unexpectedly(&mut it, &command)));
        assert_eq!(it.ask("GET small"), "$1 1", "small reads don't wait for the link");
        later.iter().for_each(|client| it.world.send(*client, &pipeline(&command)));
        it.world.run_for(MILLISECOND);
        readers.extend(later);
        assert!(command.starts_with("MGET") || it.ask("GET small") == "$1 1", "nor behind cold ones");
        for _ in 0..3 {
            assert_eq!(take_answered(&mut it, &mut readers, bytes), per_window);
            drain_links(&mut it);
        }
    }
}

#[test]
fn the_reads_that_wait_for_a_link_go_on_after_it_has_broken() {
    let (mut it, leader) = cluster(3);
    it.world.undrained_links = Some(Vec::new());
    let mut readers = Vec::from([(); 3].map(|_| it.begin(&mget(""))));
    assert_eq!(take_answered(&mut it, &mut readers, WINDOW_BYTES), 1);
    it.world.undrained_links = None;
    it.world.cut_link(leader, it.client.node());
    it.world.heal();
    it.world.run_for(2 * SECOND);
    assert_eq!(take_answered(&mut it, &mut readers, WINDOW_BYTES), 2);
}

#[test]
fn a_lost_request_is_resent_though_large_replies_keep_arriving() {
    let (mut it, _) = cluster(3);
    it.world.holds = Some(|_, message| matches!(message, PeerMessage::Request(_)));
    let reader = it.begin("GET small");
    it.world.holds = None;
    assert!(!std::mem::take(&mut it.world.held).is_empty());
    (0..10).for_each(|_| assert!(it.ask(&mget("")).starts_with("*10 $1600 v")));
    assert_eq!(receive_line(&mut it.world, reader), "$1 1");
}

#[test]
fn a_leader_has_large_reads_repeated_while_too_many_wait_for_its_disk() {
    let _mark = base::marks::expect("large_read_is_repeated");
    let (mut it, leader) = cluster(3);
    let misses = it.cache(leader).misses;
    it.world.member(leader).held_operations = Some(Vec::new());
    let mut readers = Vec::from_iter((0..8).map(|_| begin_unexpectedly(&mut it, &mget(" c0"))));
    assert!(it.ask("GET r0").starts_with("$1600 v"), "resident values don't wait");
    assert_eq!(it.ask("INCR small"), ":2");
    it.release_at(leader);
    it.world.run_for(SECOND);
    assert_eq!(take_answered(&mut it, &mut readers, WINDOW_BYTES), 8);
    assert_eq!(it.cache(leader).misses - misses, 8, "a read that is repeated has loaded nothing");
}

#[test]
fn a_leader_refuses_cross_shard_reads_while_their_parts_wait_for_its_disk() {
    let (mut it, _) = sharded_cluster(3, 3);
    let _marks = ["read_refused_for_lack_of_room", "queued_part_abandoned"].map(base::marks::expect);
    let disk_reads =
        |it: &Cluster| (1..=3).map(|node| it.world.status(node).counters.values.disk_reads).sum::<u64>();
    let (before, readers) = (disk_reads(&it), [(); 20].map(|_| begin_unexpectedly(&mut it, "PING")));
    readers.iter().for_each(|reader| _ = it.world.take(*reader));
    (1..=3).for_each(|node| it.world.member(node).held_operations = Some(Vec::new()));
    readers.iter().for_each(|reader| it.world.send(*reader, &pipeline("MGET c0 c1 c2 c3 c4 c5 c6 c7 c8 c9")));
    it.world.run_for(SECOND);
    let status = |it: &Cluster| it.world.status(it.client.node()).counters.transactions;
    assert!(status(&it).read_retries < 150, "one read is repeated at a time: {:?}", status(&it));
    let resident = begin_unexpectedly(&mut it, &mget(""));
    assert!(it.world.take(resident).len() > WINDOW_BYTES, "resident values don't wait");
    (1..=3).for_each(|node| it.release_at(node));
    it.world.run_for(SECOND);
    assert_eq!(take_answered(&mut it, &mut readers.into(), 5 * WINDOW_BYTES), 20);
    assert_eq!(disk_reads(&it) - before, 200, "no value is loaded in vain");
}

#[test]
fn a_watched_key_is_checked_although_it_comes_in_a_later_round() {
    let (mut it, leader) = cluster(3);
    let writer = std::mem::replace(&mut it.client, it.world.connect(leader % 3 + 1));
    assert_eq!(it.ask("WATCH c2"), "+OK");
    assert_eq!(it.world.call(writer, "APPEND c2 v"), ":8001\r\n");
    it.world.run_for(SECOND);
    let reads = "GETRANGE c0 0 0; GETRANGE c1 0 0; GETRANGE c2 0 0";
    it.world.send(it.client, &pipeline(&format!("MULTI; {reads}; EVAL return(1) 0; EXEC")));
    it.world.run_for(10 * SECOND);
    assert_eq!(it.world.take(it.client), format!("+OK\r\n{}*-1\r\n", "+QUEUED\r\n".repeat(4)));
}

#[test]
fn a_script_without_a_replica_fetches_its_values_in_rounds() {
    let sum = |first: &str| {
        format!("local·n=0·{first}for·i=0,99·do·n=n+#(redis.call('GET','r'..i)·or·'')·end·return·n")
    };
    let cold = "for·i=0,9·do·n=n+#(redis.call('GET','c'..i)·or·'')·end·";
    let names = String::from_iter((0..100).map(|n| format!(" r{n}")));
    for (command, bytes) in [
        (format!("EVAL {} 0", sum("")), 10 * WINDOW_BYTES),
        (format!("EVAL {} 0", sum(cold)), 15 * WINDOW_BYTES),
        (format!("EVAL_RO {} 100{names}", sum("")), 10 * WINDOW_BYTES),
    ] {
        let (mut it, leader) = cluster(3);
        let loads = it.cache(leader).loads;
        it.world.messages = Some(Vec::new());
        assert_eq!(it.ask(&format!("MULTI; {command}; PING; EXEC")), format!("+OK *2 :{bytes} +PONG"));
        let sizes = it.world.messages.take().unwrap().into_iter().filter_map(|message| match message {
            PeerMessage::Reply(ForwardReply { result: ForwardResult::Done(it), .. }) => Some(it.len()),
            _ => None,
        });
        let (largest, total) = sizes.fold((0, 0), |(largest, total), size| (size.max(largest), total + size));
        assert!(largest < WINDOW_BYTES + 100 && total < bytes + bytes / 10, "{largest} of {total}");
        assert!(it.cache(leader).loads - loads <= 10, "a value is loaded to learn its size");
    }
}
