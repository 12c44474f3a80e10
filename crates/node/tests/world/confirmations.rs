//! Reads without clocks: a leader's results wait for a round, and are repeated if it is deposed.

use crate::common::{Connection, World, config, converse, pipeline, receive_line};
use base::{Duration, NodeId};
use node::Config;
use node::wire::PeerMessage;

const MS: Duration = Duration::from_millis(1);

/// One request for each path of reads. `a` is on the last shard, and `b` on the first.
const READS: [&str; 10] = [
    "GET a",
    "GET a; GET b; PING; STRLEN a",
    "MGET a b",
    "MULTI; GET a; EXEC",
    "MULTI; MGET a b; DBSIZE; GET b; EXEC",
    "EVAL_RO return(redis.call('GET',KEYS[1])) 1 a",
    "EVAL_RO return(redis.call('DBSIZE')) 0",
    "DBSIZE",
    "GET a; DBSIZE; DBSIZE; GET b",
    "FT.SEARCH all * NOCONTENT",
];

/// Three nodes with two shards, which node 1 leads. Returns a client of node 1.
fn cluster() -> (World, Connection) {
    let mut world = World::cluster_with(3, Config { shards: 2, seeds: Default::default(), ..config() });
    let client = world.connect(1);
    let replies =
        converse(&mut world, client, "FT.CREATE all SCHEMA body TEXT; MSET a old b old; HSET h body old");
    assert_eq!(replies, "+OK +OK :1");
    world.run_for(MS * 500);
    (world, client)
}

/// The milliseconds that some commands take.
fn time(world: &mut World, client: Connection, commands: &str) -> u128 {
    let (begun, mut replies) =
        (world.now, world.exchange(client, &pipeline(&format!("{commands}; ECHO end"))));
    while !replies.ends_with("end\r\n") {
        world.run_for(MS);
        replies += &world.take(client);
    }
    assert!(!replies.contains('-'), "{replies}");
    world.now.since(begun).as_millis()
}

#[test]
fn leader_answers_no_read_without_a_majority_unless_leases_are_on() {
    for uses_leases in [false, true] {
        let (mut world, client) = cluster();
        if uses_leases {
            assert_eq!(converse(&mut world, client, "CONFIG SET lease-reads yes"), "+OK");
        }
        world.isolate(1);
        for read in READS {
            let reader = world.connect(1);
            world.send(reader, &pipeline(read));
            world.run_until_idle();
            let replies = world.take(reader).replace("+OK\r\n+QUEUED\r\n", "");
            assert_eq!(!replies.is_empty(), uses_leases, "{read}: {replies}");
        }
    }
}

#[test]
fn reads_of_a_deposed_leader_are_repeated_at_the_next() {
    let _mark = base::marks::expect("unconfirmed_read_repeated");
    for read in READS {
        let (mut world, reader) = cluster();
        let writer = world.connect(2);
        let before = converse(&mut world, reader, read);
        world.isolate(1);
        world.send(reader, &pipeline(read));
        world.run_until_idle();
        world.member(1).paused = true;
        world.run_for(MS * 1_200);
        assert_eq!(converse(&mut world, writer, "MSET a newer b newer; DEL h"), "+OK :1");
        world.member(1).drop_peer_frames();
        world.heal();
        world.member(1).paused = false;
        world.run_for(MS * 1_000);
        let replies = receive_line(&mut world, reader);
        assert_eq!(replies, converse(&mut world, writer, read), "{read}");
        assert_ne!(replies, before);
    }
}

#[test]
fn write_that_changes_nothing_at_a_deposed_leader_is_repeated_at_the_next() {
    let _mark = base::marks::expect("unchanging_write_is_a_read");
    let (mut world, client) = cluster();
    let other = world.connect(2);
    assert_eq!(converse(&mut world, client, "PFADD visitors ann"), ":1");
    world.isolate(1);
    world.member(1).paused = true;
    world.run_for(MS * 1_200);
    assert_eq!(converse(&mut world, other, "DEL visitors"), ":1");
    world.member(1).drop_peer_frames();
    world.send(client, &pipeline("PFADD visitors ann"));
    world.heal();
    world.member(1).paused = false;
    world.run_for(MS * 1_000);
    assert_eq!(receive_line(&mut world, client), ":1");
}

/// The reply to a read that reaches a deposed leader just before the acknowledgements of its last round.
fn read_before_late_acknowledgements(config: Config) -> String {
    let mut world = World::cluster_with(3, Config { shards: 1, ..config });
    let (early, late, writer) = (world.connect(1), world.connect(1), world.connect(2));
    assert_eq!(converse(&mut world, early, "SET a old"), "+OK");
    world.holds = Some(|to, _| to == NodeId(1));
    world.send(early, &pipeline("GET a"));
    world.run_until_idle();
    world.isolate(1);
    world.member(1).paused = true;
    world.run_for(MS * 1_500);
    assert_eq!(converse(&mut world, writer, "SET a new"), "+OK");
    world.send(late, &pipeline("GET a"));
    world.release_held();
    world.member(1).paused = false;
    world.run_until_idle();
    world.heal();
    receive_line(&mut world, late)
}

#[test]
fn round_that_was_sent_before_a_read_does_not_confirm_it() {
    assert_eq!(read_before_late_acknowledgements(config()), "$3 new");
    let mut joining = config();
    joining.bugs.raft.read_joins_sent_round = true;
    assert_eq!(read_before_late_acknowledgements(joining), "$3 old");
}

#[test]
fn every_read_at_the_leader_takes_one_round_trip() {
    let (mut world, client) = cluster();
    world.far_node = Some((NodeId(1), MS * 10));
    world.run_for(MS * 500);
    let long_pipeline = ["GET a; MGET a b; GET b"; 100].join("; ");
    let searches = ["FT.SEARCH all * NOCONTENT"; 5].join("; ");
    for read in READS.into_iter().chain([&*long_pipeline, &*searches]) {
        assert_eq!(time(&mut world, client, read), 20, "{read}");
    }
    assert_eq!(converse(&mut world, client, "CONFIG SET lease-reads yes"), "+OK");
    assert_eq!(time(&mut world, client, &long_pipeline), 0);
}

#[test]
fn request_of_a_follower_confirms_its_leader() {
    let _mark = base::marks::expect("request_confirms_its_leader");
    let (mut world, _) = cluster();
    world.far_node = Some((NodeId(1), MS * 10));
    let client = world.connect(3);
    for read in [
        "GET a",
        "GET a; GET b; GET a",
        "MGET a b",
        "DBSIZE",
        "FT.SEARCH all * NOCONTENT",
        "OBJECT ENCODING a",
    ] {
        assert_eq!(time(&mut world, client, read), 20, "{read}");
    }
}

#[test]
fn reads_time_out_one_by_one_while_the_followers_are_stalled() {
    let (mut world, client) = cluster();
    world.isolate(1);
    world.send(client, &pipeline("GET a; GET b; GET a"));
    world.run_for(MS * 6_000);
    let replies = world.take(client);
    assert_eq!(replies.lines().map(|line| line.starts_with('-')).collect::<Vec<_>>(), [true; 3], "{replies}");
}

#[test]
fn invalidation_does_not_overtake_a_held_reply() {
    let (mut world, writer) = cluster();
    let reader = world.connect(1);
    converse(&mut world, reader, "HELLO 3; CLIENT TRACKING ON");
    world.far_node = Some((NodeId(1), MS * 10));
    world.send(writer, &pipeline("SET a new"));
    world.run_for(MS * 15);
    world.send(reader, &pipeline("GET a"));
    world.run_for(MS * 100);
    assert_eq!(world.take(reader), "$3\r\nold\r\n>2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\na\r\n");
}

/// A client of node 1 that subscribes and caches, and whose read awaits a round.
fn subscriber_with_a_held_reply(world: &mut World) -> Connection {
    let reader = world.connect(1);
    converse(world, reader, "HELLO 3; CLIENT TRACKING ON; SUBSCRIBE news");
    world.isolate(1);
    world.send(reader, &pipeline("GET a"));
    world.run_until_idle();
    reader
}

/// The payloads of the messages that a subscriber has received.
fn messages(world: &mut World, reader: Connection) -> Vec<String> {
    let received = world.take(reader);
    received.split("news\r\n$1\r\n").skip(1).map(|rest| rest[..1].into()).collect()
}

#[test]
fn equal_messages_behind_a_held_reply_all_arrive() {
    let (mut world, publisher) = cluster();
    let reader = subscriber_with_a_held_reply(&mut world);
    world.send(publisher, &pipeline("PUBLISH news x; PUBLISH news x"));
    world.run_until_idle();
    world.heal();
    world.run_for(MS * 500);
    assert_eq!(messages(&mut world, reader), ["x", "x"]);
}

#[test]
fn messages_keep_their_order_behind_a_repeated_read() {
    let _mark = base::marks::expect("unconfirmed_read_repeated");
    let (mut world, publisher) = cluster();
    let reader = subscriber_with_a_held_reply(&mut world);
    world.send(publisher, &pipeline("PUBLISH news 1"));
    world.run_until_idle();
    world.member(1).paused = true;
    world.run_for(MS * 1_500);
    world.member(1).drop_peer_frames();
    world.member(1).paused = false;
    world.holds = Some(|to, message| {
        to == NodeId(1) && matches!(message, PeerMessage::Reply(_) | PeerMessage::Read(_))
    });
    world.heal();
    world.run_for(MS * 300);
    let publisher = world.connect(1);
    world.send(publisher, &pipeline("PUBLISH news 2"));
    world.run_until_idle();
    world.release_held();
    world.run_for(MS * 1_000);
    assert_eq!(messages(&mut world, reader), ["1", "2"]);
}

/// The replies to `GET flag; GET data`, if the request for the flag arrives only after both have changed.
fn read_flag_and_data(config: Config) -> String {
    let mut world = World::cluster_with(3, Config { shards: 3, ..config });
    // Node 1 leads every shard until the others have got theirs.
    let (_, data, flag) = (world.key_led_by(3), world.key_led_by(2), world.key_led_by(1));
    let (reader, writer) = (world.connect(3), world.connect(2));
    assert_eq!(converse(&mut world, writer, &format!("MSET {flag} old {data} old")), "+OK");
    world.holds =
        Some(|to, message| to == NodeId(1) && matches!(message, PeerMessage::Txn(_) | PeerMessage::Read(_)));
    world.send(reader, &pipeline(&format!("GET {flag}; GET {data}")));
    world.run_until_idle();
    for key in [&data, &flag] {
        assert_eq!(world.call(writer, &format!("SET {key} new")), "+OK\r\n");
    }
    world.release_held();
    receive_line(&mut world, reader)
}

#[test]
fn pipelined_reads_of_spread_shards_keep_their_order() {
    let _marks = ["window_ended_before_its_validation", "window_validated"].map(base::marks::expect);
    assert_eq!(read_flag_and_data(config()), "$3 new $3 new");
    let mut racing = config();
    racing.bugs.reads.shards_race = true;
    assert_eq!(read_flag_and_data(racing), "$3 new $3 old");
}

#[test]
fn leases_stay_off_until_all_nodes_keep_their_promises() {
    let mut world = World::cluster_with(3, Config { cluster_version_max: 26, ..config() });
    let client = world.connect(1);
    assert_eq!(converse(&mut world, client, "CONFIG GET lease-reads"), "*2 $11 lease-reads $2 no");
    assert!(converse(&mut world, client, "CONFIG SET lease-reads yes").contains("before cluster version 27"));
    assert_eq!(converse(&mut world, client, "CONFIG SET lease-reads no; MGET a b"), "+OK *2 $-1 $-1");
}
