//! Under a memory cap, reads wait for clients that take their replies slowly.

use crate::cold_values::DROPS_AT_ONCE;
use crate::common::{Connection, World, config, converse, pipeline};
use base::Duration;
use env::wire::PeerMessage;
use node::api::PipelineOrder;
use node::{Config, Input};

/// The share for output of this cap is `BUDGET_BYTES`.
const CAP_BYTES: u64 = 144 << 20;
const BUDGET_BYTES: usize = 8 << 20;
const VALUE_BYTES: usize = 1_000_000;
const SECOND: Duration = Duration::from_secs(1);
const MOMENT: Duration = Duration::from_millis(50);

fn capped_config() -> Config {
    Config { memory_cap_bytes: Some(CAP_BYTES), ..config() }
}

/// A node with large values, and a client that has read one quickly.
fn capped() -> (World, Connection) {
    filled(World::with(capped_config()), 1)
}

fn filled(mut world: World, gateway: u32) -> (World, Connection) {
    let (fast, value) = (world.connect(gateway), "v".repeat(VALUE_BYTES));
    let medium = &value[..50_000];
    let writes = format!(
        "SET large {value}; RPUSH list {value}; HSET hash field {value}; SET medium {medium}; SET small 1"
    );
    world.exchange(fast, &pipeline(&writes));
    world.run_for(MOMENT);
    assert!(is_answered(&mut world, fast, "GET large"));
    (world, fast)
}

/// A new client that sends `commands`, and whose socket takes nothing by itself.
fn begin_slowly(world: &mut World, commands: &str) -> Connection {
    begin_slowly_at(world, 1, commands)
}

fn begin_slowly_at(world: &mut World, gateway: u32, commands: &str) -> Connection {
    let client = world.connect(gateway);
    world.client(client).backlog = Some(0);
    world.send(client, &pipeline(commands));
    world.run_for(MOMENT);
    client
}

fn drain(world: &mut World, client: Connection, bytes: usize) {
    let backlog = world.client(client).backlog.as_mut().unwrap();
    *backlog = backlog.saturating_sub(bytes);
    let bytes = *backlog;
    world.inject(client.node(), Input::Backlog { client: client.id(), bytes });
}

/// The number of large values that the node has handed to the driver for these clients.
fn answered(world: &mut World, clients: &[Connection]) -> usize {
    clients.iter().map(|it| world.client(*it).bytes.len() / VALUE_BYTES).sum()
}

fn is_answered(world: &mut World, client: Connection, read: &str) -> bool {
    world.send(client, &pipeline(read));
    world.run_for(MOMENT);
    !world.take(client).is_empty()
}

#[test]
fn a_slow_clients_pipeline_waits_for_its_own_replies() {
    for read in ["GET large", "MGET large", "MULTI; GET large; EXEC"] {
        let (mut world, fast) = capped();
        let _mark = base::marks::expect("read_waits_for_own_output");
        let readers = [(); 2].map(|_| begin_slowly(&mut world, &[read; 12].join("; ")));
        world.run_for(30 * SECOND);
        let counts = readers.map(|it| answered(&mut world, &[it]));
        assert!(matches!(counts, [1..=5, 1 | 2]), "{read}: {counts:?}");
        assert!(is_answered(&mut world, fast, "GET large"));
        for _ in 0..12 {
            readers.iter().for_each(|it| drain(&mut world, *it, usize::MAX));
            world.run_for(MOMENT);
        }
        assert_eq!(answered(&mut world, &readers), 24, "{read}");
    }
}

/// Slow readers of 40 values in all get no more than a window of them, and the rest when they read.
fn assert_slow_readers_are_paced((mut world, fast): (World, Connection)) {
    let reads = ["GET large"; 10].join("; ");
    let readers = [(); 4].map(|_| begin_slowly_at(&mut world, fast.node(), &reads));
    world.run_for(5 * SECOND);
    let first = answered(&mut world, &readers);
    assert!((1..=BUDGET_BYTES / VALUE_BYTES).contains(&first), "{first}");
    assert!(is_answered(&mut world, fast, "GET large"));
    for _ in 0..40 {
        readers.iter().for_each(|it| drain(&mut world, *it, usize::MAX));
        world.run_for(MOMENT);
    }
    assert_eq!(answered(&mut world, &readers), 40);
}

#[test]
fn slow_readers_of_cold_values_are_paced() {
    let world = World::with(Config { value_cache: Some(DROPS_AT_ONCE), ..capped_config() });
    let _mark = base::marks::expect("read_waits_for_own_output");
    assert_slow_readers_are_paced(filled(world, 1));
}

/// Like `capped`, with the client at a node without replicas.
fn capped_gateway() -> (World, Connection) {
    capped_gateway_with(PipelineOrder::Connection)
}

fn capped_gateway_with(pipeline_order: PipelineOrder) -> (World, Connection) {
    gateway_of(Config { pipeline_order, ..capped_config() })
}

/// Under this gateway's smaller cap, one large value fills a link.
fn narrow_gateway(pipeline_order: PipelineOrder) -> (World, Connection) {
    gateway_of(Config { pipeline_order, memory_cap_bytes: Some(48 << 20), ..config() })
}

fn gateway_of(config: Config) -> (World, Connection) {
    let mut world = World::cluster_with(3, config);
    let client = world.connect(1);
    assert_eq!(world.call(client, "CONFIG SET auto-balance no"), "+OK\r\n");
    let gateway = world.join_ready();
    filled(world, gateway)
}

#[test]
fn slow_readers_are_paced_by_a_gateway_without_replicas() {
    assert_slow_readers_are_paced(capped_gateway());
}

/// A client whose values are expected to be small, and whose socket takes nothing by itself from now on.
fn reader_of_small_values(world: &mut World, gateway: u32) -> Connection {
    let reader = world.connect(gateway);
    (0..6).for_each(|_| assert_eq!(world.call(reader, "GET small"), "$1\r\n1\r\n"));
    world.client(reader).backlog = Some(0);
    reader
}

#[test]
fn reads_whose_replies_were_dropped_are_repeated_in_order() {
    [PipelineOrder::Connection, PipelineOrder::Shard].into_iter().for_each(assert_reads_are_repeated);
}

fn assert_reads_are_repeated(order: PipelineOrder) {
    let (mut world, other) = capped_gateway_with(order);
    let _mark = base::marks::expect("unexpected_reply_dropped");
    let reader = reader_of_small_values(&mut world, other.node());
    let reads = ["GET large"; 30].join("; ");
    world.send(reader, &pipeline(&format!("{reads}; PING; STRLEN large; MULTI; DEL large; EXEC")));
    world.run_for(30 * SECOND);
    let first = answered(&mut world, &[reader]);
    assert!((1..=BUDGET_BYTES / VALUE_BYTES).contains(&first), "{first}");
    assert_eq!(world.call(other, "SET large new"), "+OK\r\n");
    for _ in 0..30 {
        drain(&mut world, reader, usize::MAX);
        world.run_for(MOMENT);
    }
    let old = format!("${VALUE_BYTES}\r\n{}\r\n", "v".repeat(VALUE_BYTES));
    let rest = "$3\r\nnew\r\n".repeat(30 - first) + "+PONG\r\n:3\r\n+OK\r\n+QUEUED\r\n*1\r\n:1\r\n";
    assert_eq!(world.take(reader).replace(&old, "old "), "old ".repeat(first) + &rest);
}

#[test]
fn a_small_reply_does_not_overtake_a_dropped_one_of_its_shard() {
    let (mut world, other) = capped_gateway();
    let reader = reader_of_small_values(&mut world, other.node());
    let stalled = [(); 8].map(|_| begin_slowly_at(&mut world, other.node(), "GET large"));
    assert!(!is_answered(&mut world, reader, "GET large; STRLEN large"));
    assert_eq!(world.call(other, "SET large new"), "+OK\r\n");
    stalled.iter().for_each(|it| drain(&mut world, *it, usize::MAX));
    world.run_for(MOMENT);
    assert_eq!(world.take(reader), "$3\r\nnew\r\n:3\r\n");
}

#[test]
fn a_read_before_a_write_of_its_shard_is_not_repeated() {
    let (mut world, other) = capped_gateway_with(PipelineOrder::Shard);
    let reader = reader_of_small_values(&mut world, other.node());
    let _stalled = [(); 8].map(|_| begin_slowly_at(&mut world, other.node(), "GET large"));
    world.send(reader, &pipeline("GET large; APPEND large !"));
    world.run_for(MOMENT);
    let expected = format!("${VALUE_BYTES}\r\n\r\n:{}\r\n", VALUE_BYTES + 1);
    assert_eq!(world.take(reader).replace('v', ""), expected);
}

#[test]
fn cross_shard_reads_and_tracked_ones_are_dropped_too() {
    for (setup, read) in
        [("PING", "MGET large small medium2 other"), ("HELLO 3; CLIENT TRACKING ON", "GET large")]
    {
        let (mut world, other) = capped_gateway();
        let reader = reader_of_small_values(&mut world, other.node());
        world.exchange(reader, &pipeline(setup));
        let stalled = [(); 8].map(|_| begin_slowly_at(&mut world, other.node(), "GET large"));
        assert!(!is_answered(&mut world, reader, read), "{read}");
        assert_eq!(world.call(other, "SET large new"), "+OK\r\n");
        stalled.iter().for_each(|it| drain(&mut world, *it, usize::MAX));
        world.run_for(MOMENT);
        let reply = world.take(reader);
        let expected = match setup {
            "PING" => "*4\r\n$3\r\nnew\r\n$1\r\n1\r\n$-1\r\n$-1\r\n",
            _ => "$3\r\nnew\r\n>2\r\n$10\r\ninvalidate\r\n*1\r\n$5\r\nlarge\r\n",
        };
        assert!(reply.starts_with(expected), "{reply}");
    }
}

#[test]
fn an_invalidation_does_not_overtake_a_reply_behind_a_repeated_read() {
    // Only in this order does a connection have plain reads in flight on two shards.
    let (mut world, other) = capped_gateway_with(PipelineOrder::Shard);
    let keys = (0..).map(|number| format!("k{number}"));
    let key = keys.into_iter().find(|key| world.shard_of(key).0 != world.shard_of("large").0).unwrap();
    let a_move = format!("SIHAI MOVE {} 3 {}", world.shard_of(&key).0.0, other.node());
    assert_eq!(converse(&mut world, other, &format!("SET {key} old; {a_move}")), "+OK +OK");
    world.run_for(5 * SECOND);
    let reader = reader_of_small_values(&mut world, other.node());
    world.exchange(reader, &pipeline("HELLO 3; CLIENT TRACKING ON"));
    let stalled = [(); 8].map(|_| begin_slowly_at(&mut world, other.node(), "GET large"));
    assert!(!is_answered(&mut world, reader, &format!("GET large; GET {key}")));
    assert_eq!(converse(&mut world, other, &format!("SET large new; SET {key} new")), "+OK +OK");
    world.run_for(SECOND);
    stalled.iter().for_each(|it| drain(&mut world, *it, usize::MAX));
    world.run_for(MOMENT);
    let replies = world.take(reader);
    let (value, invalidation) = (replies.find("old"), replies.rfind(&format!("\r\n{key}\r\n")));
    assert!(value.is_some() && value < invalidation, "{replies}");
}

#[test]
fn replies_that_could_not_be_dropped_count_until_they_have_left() {
    let (mut world, fast) = capped_gateway_with(PipelineOrder::Shard);
    let readers = [(); 4].map(|_| reader_of_small_values(&mut world, fast.node()));
    let reads = pipeline(&format!("{}; EXPIRE large 1000", ["GET large"; 6].join("; ")));
    readers.iter().for_each(|it| world.send(*it, &reads));
    world.run_for(2 * SECOND);
    assert_eq!(answered(&mut world, &readers), 24);
    assert!(!is_answered(&mut world, fast, "GET large"));
    readers[..2].iter().for_each(|it| drain(&mut world, *it, usize::MAX));
    world.run_for(MOMENT);
    assert_eq!(answered(&mut world, &[fast]), 1);
}

#[test]
fn leaders_refuse_cross_shard_reads_while_their_link_is_full() {
    let (mut world, other) = narrow_gateway(PipelineOrder::Connection);
    let _mark = base::marks::expect("read_refused_for_lack_of_room");
    let readers = [(); 20].map(|_| reader_of_small_values(&mut world, other.node()));
    readers.iter().for_each(|it| world.client(*it).backlog = None);
    world.undrained_links = Some(Vec::new());
    world.peer_bytes = 0;
    readers.iter().for_each(|it| world.send(*it, &pipeline("MGET large small medium2 other")));
    world.run_for(MOMENT);
    assert!(world.peer_bytes < 4 * VALUE_BYTES, "{}", world.peer_bytes);
    for (from, to) in world.undrained_links.take().unwrap() {
        world.inject(from.0, Input::LinkDrained { node: to });
    }
    world.run_for(SECOND);
    assert_eq!(answered(&mut world, &readers), 20);
}

#[test]
fn a_pipeline_with_unexpected_replies_is_divided_before_it_is_executed() {
    for (first, mark) in [
        ("PING", "oversized_read_refused"),
        ("PING", "part_of_read_overdraws"),
        ("SET small 1", "oversized_batch_refused"),
    ] {
        let (mut world, other) = narrow_gateway(PipelineOrder::Connection);
        let _mark = base::marks::expect(mark);
        let reader = reader_of_small_values(&mut world, other.node());
        world.client(reader).backlog = None;
        world.send(
            reader,
            &pipeline(&format!("{first}; {}", ["MGET large small medium2 other"; 20].join("; "))),
        );
        world.run_for(2 * SECOND);
        assert_eq!(answered(&mut world, &[reader]), 20);
    }
}

#[test]
fn a_pipeline_on_one_shard_has_few_values_of_unknown_size() {
    // Only the gateway has a cap, so no grant ends the pipeline earlier.
    let mut world = World::cluster_with(3, config());
    let client = world.connect(1);
    assert_eq!(world.call(client, "CONFIG SET auto-balance no"), "+OK\r\n");
    let gateway = world.join_ready();
    world.restart_with_cap(gateway, CAP_BYTES);
    let (mut world, other) = filled(world, gateway);
    let reader = reader_of_small_values(&mut world, other.node());
    world.peer_bytes = 0;
    world.send(reader, &pipeline(&format!("SET {{large}}2 1; {}", ["GET large"; 60].join("; "))));
    world.run_for(2 * SECOND);
    assert_eq!(world.peer_bytes / VALUE_BYTES, 32);
}

#[test]
fn one_script_passes_when_replies_ahead_of_it_in_the_log_fill_the_link() {
    let (mut world, other) = narrow_gateway(PipelineOrder::Shard);
    let _mark = base::marks::expect("large_read_is_repeated");
    let reader = reader_of_small_values(&mut world, other.node());
    world.client(reader).backlog = None;
    let scripts = [(); 2].map(|_| world.connect(other.node()));
    // In different databases, they aren't batched.
    for (database, client) in scripts.iter().enumerate() {
        let setup = format!("SELECT {database}; SETRANGE {{large}}3 19999 v");
        assert_eq!(converse(&mut world, *client, &setup), "+OK :20000");
    }
    world.run_for(MOMENT);
    world.undrained_links = Some(Vec::new());
    world.holds = Some(|_, message| matches!(message, PeerMessage::Raft { .. }));
    world.send(reader, &pipeline("SET {large}2 1; GET large; GET large"));
    let script = pipeline("EVAL return(#redis.call('GET',ARGV[1])) 0 {large}3");
    scripts.iter().for_each(|it| world.send(*it, &script));
    world.run_for(MOMENT);
    world.release_held();
    world.run_for(MOMENT);
    let length = ":20000\r\n";
    assert_eq!(scripts.map(|it| world.take(it)).concat(), length);
    for (from, to) in world.undrained_links.take().unwrap() {
        world.inject(from.0, Input::LinkDrained { node: to });
    }
    world.run_for(SECOND);
    assert_eq!(scripts.map(|it| world.take(it)).concat(), length);
}

#[test]
fn ranges_of_streams_are_paced_like_values() {
    for (is_gateway, read) in [
        (true, "XRANGE stream - +"),
        (true, "XREAD BLOCK 100 STREAMS stream 0"),
        (false, "XRANGE stream - +"),
    ] {
        let (mut world, other) = capped_gateway();
        world.exchange(other, &pipeline(&format!("XADD stream * field {}", "v".repeat(VALUE_BYTES))));
        world.run_for(SECOND);
        let node = if is_gateway { other.node() } else { world.leader_of("stream") % 3 + 1 };
        let reader = reader_of_small_values(&mut world, node);
        world.send(reader, &pipeline(&[read; 24].join("; ")));
        world.run_for(2 * SECOND);
        let first = answered(&mut world, &[reader]);
        assert!((1..=BUDGET_BYTES / VALUE_BYTES).contains(&first), "{read} at {node}: {first}");
        for _ in 0..24 {
            drain(&mut world, reader, usize::MAX);
            world.run_for(MOMENT);
        }
        assert_eq!(answered(&mut world, &[reader]), 24, "{read} at {node}");
    }
}

#[test]
fn small_reads_wait_for_no_other_client() {
    let (mut world, client) = capped();
    assert_eq!(world.call(client, &format!("SET page {}", "v".repeat(4096))), "+OK\r\n");
    let busy = fast_clients(&mut world, 20);
    stall(&mut world, &busy);
    world.send(client, &pipeline(&["GET page"; 30].join("; ")));
    world.run_for(MOMENT);
    assert_eq!(world.take(client).matches("$4096").count(), 30);
}

#[test]
fn replies_behind_a_repeated_read_do_not_keep_it_waiting() {
    let (mut world, other) = capped_gateway();
    let _mark = base::marks::expect("unexpected_reply_dropped");
    let reader = world.connect(other.node());
    world.client(reader).backlog = Some(0);
    let echoes = vec![format!("ECHO {}", "e".repeat(VALUE_BYTES)); 8].join("; ");
    world.send(reader, &pipeline(&format!("{}; {echoes}", ["GET large"; 10].join("; "))));
    for _ in 0..20 {
        world.run_for(MOMENT);
        drain(&mut world, reader, usize::MAX);
    }
    assert_eq!(answered(&mut world, &[reader]), 18);
}

#[test]
fn a_read_of_known_and_unknown_values_is_dropped_only_once() {
    let (mut world, other) = capped_gateway();
    let keys = (0..).map(|number| format!("k{number}"));
    let key = keys.into_iter().find(|key| world.shard_of(key).0 != world.shard_of("large").0).unwrap();
    let a_move = format!("SIHAI MOVE {} 3 {}", world.shard_of(&key).0.0, other.node());
    assert_eq!(converse(&mut world, other, &format!("SET {key} 1; {a_move}")), "+OK +OK");
    world.run_for(5 * SECOND);
    let _mark = base::marks::expect("unexpected_reply_dropped");
    let reader = reader_of_small_values(&mut world, other.node());
    world.client(reader).backlog = None;
    world.link_delay = Duration::from_millis(1);
    let echoes = vec![format!("ECHO {}", "e".repeat(VALUE_BYTES)); 5].join("; ");
    world.send(reader, &pipeline(&format!("MGET {key} large; {echoes}")));
    world.run_for(SECOND);
    assert_eq!(answered(&mut world, &[reader]), 6);
}

#[test]
fn many_slow_clients_take_turns_and_others_pass_them() {
    for read in ["GET large", "LRANGE list 0 -1", "HGET hash field"] {
        let (mut world, fast) = capped();
        let readers = [(); 12].map(|_| world.connect(1));
        for reader in readers {
            world.client(reader).backlog = Some(0);
            world.send(reader, &pipeline(read));
            world.run_for(MOMENT);
        }
        // Their buffers stay in memory until the last byte is sent.
        for _ in 0..20 {
            readers.iter().for_each(|it| drain(&mut world, *it, VALUE_BYTES / 25));
            world.run_for(SECOND);
        }
        let first = answered(&mut world, &readers);
        assert!((BUDGET_BYTES / 2..BUDGET_BYTES * 9 / 8).contains(&(first * VALUE_BYTES)), "{read}: {first}");
        if read == "GET large" {
            let new = world.connect(1);
            assert!(is_answered(&mut world, fast, read) && is_answered(&mut world, new, "GET medium"));
        }
        drain(&mut world, readers[0], usize::MAX);
        world.run_for(MOMENT);
        assert!(answered(&mut world, &readers) > first, "{read}");
    }
}

#[test]
fn a_client_that_was_slow_stays_in_the_queue_of_slow_ones() {
    let (mut world, once_slow) = capped();
    world.client(once_slow).backlog = Some(0);
    assert!(is_answered(&mut world, once_slow, "GET large"));
    world.run_for(SECOND);
    drain(&mut world, once_slow, usize::MAX);
    world.client(once_slow).backlog = None;
    assert!(is_answered(&mut world, once_slow, "GET large"));
    for _ in 0..6 {
        begin_slowly(&mut world, "GET large");
    }
    assert!(!is_answered(&mut world, once_slow, "GET medium"));
}

#[test]
fn clients_that_never_read_stop_nobody_for_good() {
    let (mut world, _) = capped();
    let readers = [(); 8].map(|_| begin_slowly(&mut world, "GET large"));
    assert_eq!(answered(&mut world, &readers), 6);
    world.run_for(11 * SECOND);
    assert_eq!(answered(&mut world, &readers), 8);
}

fn fast_clients(world: &mut World, count: usize) -> Vec<Connection> {
    let clients = Vec::from_iter((0..count).map(|_| world.connect(1)));
    clients.iter().for_each(|it| assert!(is_answered(world, *it, "GET large")));
    clients
}

/// Their sockets take nothing of their next reads.
fn stall(world: &mut World, clients: &[Connection]) {
    for client in clients {
        world.client(*client).backlog = Some(0);
        world.send(*client, &pipeline("GET large"));
        world.round();
    }
}

#[test]
fn fast_clients_keep_their_part_when_others_stall_as_far_as_memory_allows() {
    let (mut world, fast) = capped();
    let stalled = fast_clients(&mut world, 15);
    stall(&mut world, &stalled[..9]);
    world.run_for(SECOND);
    assert!(is_answered(&mut world, fast, "GET large"));
    for client in &stalled[9..] {
        stall(&mut world, &[*client]);
        world.run_for(SECOND);
    }
    assert_eq!(answered(&mut world, &stalled), 12);
}

#[test]
fn readers_get_a_full_budget_in_the_order_of_their_arrival() {
    let (mut world, fast) = capped();
    let busy = fast_clients(&mut world, 20);
    stall(&mut world, &busy);
    let new = begin_slowly(&mut world, "GET large");
    assert_eq!((answered(&mut world, &busy), answered(&mut world, &[new])), (9, 0));
    assert!(is_answered(&mut world, fast, "GET small"));
    let late = fast;
    world.send(late, &pipeline("GET large"));
    world.run_for(MOMENT);
    busy[..2].iter().for_each(|it| drain(&mut world, *it, usize::MAX));
    world.run_for(MOMENT);
    assert_eq!([&busy[..], &[new], &[late]].map(|clients| answered(&mut world, clients)), [11, 0, 0]);
    for _ in 0..2 {
        busy.iter().for_each(|it| drain(&mut world, *it, usize::MAX));
        world.run_for(MOMENT);
    }
    assert_eq!([&busy[..], &[new], &[late]].map(|clients| answered(&mut world, clients)), [20, 1, 1]);
}

#[test]
fn one_flush_answers_only_a_budget_of_reads() {
    let (large, medium) = ("v".repeat(500_000), "v".repeat(10_000));
    let writes = format!("SET large {large}; XADD stream * field {large}; SET medium {medium}");
    for reads in ["GET large", "XRANGE stream - +", &["GET medium"; 50].join("; ")] {
        let mut world = World::with(Config { memory_cap_bytes: Some(16 << 20), ..config() });
        let writer = world.connect(1);
        world.exchange(writer, &pipeline(&writes));
        world.run_for(Duration::from_millis(100));
        let readers = [(); 20].map(|_| world.connect(1));
        world.run_until_idle();
        readers.iter().for_each(|it| world.send(*it, &pipeline(reads)));
        world.round();
        let sent: usize = readers.iter().map(|it| world.client(*it).bytes.len()).sum();
        assert!((500_000..6 << 20).contains(&sent), "{sent} bytes");
        world.run_for(Duration::from_millis(500));
        assert!(readers.iter().all(|it| world.take(*it).len() > large.len()));
    }
}
