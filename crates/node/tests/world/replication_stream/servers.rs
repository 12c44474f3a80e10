//! Replicas that attach with the handshakes of Redis and Valkey receive only commands that they can execute,
//! or are disconnected.

use super::{attach_replica, streamed_commands};
use crate::common::{Connection, World, config, request, request_of};
use base::Duration;
use keyspace::rdb::{self, Value};
use node::Config;

pub(super) const REDIS_7: &str = "REPLCONF capa eof capa psync2";
const REDIS_8: &str = "REPLCONF capa eof capa psync2 capa rdb-channel-repl";
const VALKEY_9: &str = "REPLCONF capa eof capa psync2 version 9.1.0";

/// The length of the EOF mark around a snapshot.
const MARK_BYTES: usize = 40;

/// A replica that has received its snapshot.
pub(super) struct Replica {
    pub link: Connection,
    snapshot: Vec<u8>,
    pub id: String,
    pub offset: usize,
}

fn send_psync(world: &mut World, handshake: &str) -> Connection {
    ask_to_continue(world, handshake, "?", -1)
}

pub(super) fn ask_to_continue(world: &mut World, handshake: &str, id: &str, next: i64) -> Connection {
    let link = world.connect(1);
    for command in ["REPLCONF listening-port 6380", handshake] {
        assert_eq!(world.call(link, command), "+OK\r\n");
    }
    world.send(link, &request(&["PSYNC", id, &next.to_string()]));
    link
}

/// Takes the snapshot if it has arrived completely, and leaves the bytes behind it.
pub(super) fn take_snapshot(world: &mut World, link: Connection) -> Option<Replica> {
    let bytes = &mut world.client(link).bytes;
    let announced = bytes.windows(5).position(|window| window == b"$EOF:")?;
    let mark = bytes[announced + 5..][..MARK_BYTES].to_vec();
    let start = announced + 5 + MARK_BYTES + 2;
    let end = start + bytes[start..].windows(MARK_BYTES).position(|window| window == mark)?;
    let greeting = String::from_utf8_lossy(&bytes[..announced]).into_owned();
    let offset = greeting.split_whitespace().last()?.parse().expect("FULLRESYNC ends with an offset");
    let id = greeting.split_whitespace().nth(1)?.to_string();
    let snapshot = bytes[start..end].to_vec();
    bytes.drain(..end + MARK_BYTES);
    Some(Replica { link, snapshot, id, offset })
}

fn receive_snapshot(world: &mut World, handshake: &str) -> Replica {
    let link = send_psync(world, handshake);
    world.run_for(Duration::from_secs(2));
    take_snapshot(world, link).expect("the snapshot has arrived")
}

pub(super) fn acknowledge(world: &mut World, replica: &Replica) {
    world.send(replica.link, &request(&["REPLCONF", "ACK", &replica.offset.to_string()]));
    world.run_until_idle();
}

pub(super) fn attach(world: &mut World, handshake: &str) -> Replica {
    let replica = receive_snapshot(world, handshake);
    acknowledge(world, &replica);
    replica
}

pub(super) fn has_logged(world: &mut World, text: &str) -> bool {
    world.member(1).logs.iter().any(|(_, line)| line.contains(text))
}

fn info_field(world: &mut World, client: Connection, name: &str) -> String {
    let info = world.call(client, "INFO replication");
    info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')).expect(name).to_string()
}

#[test]
fn nothing_follows_the_end_mark_until_the_first_ack_and_no_write_is_lost() {
    let mut world = World::single();
    let client = world.connect(1);
    let link = send_psync(&mut world, REDIS_7);
    for _ in 0..50 {
        world.call(client, "INCR counter");
        world.run_for(Duration::from_millis(20));
    }
    world.call(client, "PUBLISH news it");
    // Long enough for a PING.
    world.run_for(Duration::from_secs(15));
    let replica = take_snapshot(&mut world, link).expect("the snapshot has arrived");
    assert_eq!(world.take(link), "");
    assert!(info_field(&mut world, client, "slave0").contains("state=send_bulk,offset=0,"));

    acknowledge(&mut world, &replica);
    let received = world.client(link).bytes.len();
    assert_eq!(info_field(&mut world, client, "master_repl_offset"), (replica.offset + received).to_string());
    let mut reader = rdb::file::Reader::new();
    reader.feed(&replica.snapshot);
    reader.finish();
    let mut in_snapshot = 0;
    while let Some(item) = reader.next_item().expect("it is an RDB file") {
        if let rdb::file::Item::Key(rdb::file::Key { value: Value::String(count), .. }) = item {
            in_snapshot = String::from_utf8_lossy(&count).parse().expect("it is a number");
        }
    }
    let streamed =
        streamed_commands(&mut world, link).iter().filter(|line| line.starts_with("SET counter")).count();
    assert!(streamed > 0);
    assert_eq!(in_snapshot + streamed, 50);
}

#[test]
fn info_reports_the_offset_and_the_age_of_the_last_ack() {
    let mut world = World::single();
    let client = world.connect(1);
    let mut replica = attach(&mut world, REDIS_7);
    world.call(client, "SET a 1");
    world.run_for(Duration::from_millis(7_500));
    let line = |offset: usize, lag: u32| format!(",port=6380,state=online,offset={offset},lag={lag}");
    assert!(info_field(&mut world, client, "slave0").ends_with(&line(replica.offset, 7)));

    replica.offset += world.take(replica.link).len();
    acknowledge(&mut world, &replica);
    assert!(info_field(&mut world, client, "slave0").ends_with(&line(replica.offset, 0)));
    assert_eq!(info_field(&mut world, client, "master_repl_offset"), replica.offset.to_string());
    world.call(client, "CLIENT KILL TYPE replica");
    let after: usize = info_field(&mut world, client, "master_repl_offset").parse().expect("a number");
    assert!(after >= replica.offset, "the offset never goes back");
}

#[test]
fn changes_of_function_libraries_are_streamed() {
    let library = |name: &str, function: &str| {
        format!("#!lua name={name}\nredis.register_function('{function}', function() return 1 end)")
    };
    let mut world = World::cluster(3);
    let client = world.connect(2);
    world.call_args(client, &["FUNCTION", "LOAD", &library("a", "f")]);
    let link = attach(&mut world, REDIS_7).link;
    assert_eq!(streamed_commands(&mut world, link), [""; 0]);

    world.call_args(client, &["FUNCTION", "LOAD", "REPLACE", &library("a", "g")]);
    let load = format!("FUNCTION LOAD REPLACE {}", library("a", "g"));
    assert_eq!(
        streamed_commands(&mut world, link),
        ["MULTI", "SELECT 0", "FUNCTION DELETE a", &load, "EXEC"]
    );
    world.send(client, &request(&["FUNCTION", "DUMP"]));
    world.run_for(Duration::from_millis(100));
    let reply = std::mem::take(&mut world.client(client).bytes);
    let dump = &reply[reply.iter().position(|byte| *byte == b'\n').expect("a length") + 1..reply.len() - 2];
    world.call(client, "FUNCTION FLUSH");
    assert_eq!(streamed_commands(&mut world, link), ["FUNCTION DELETE a"]);
    world.send(client, &request_of(&[b"FUNCTION", b"RESTORE", dump]));
    assert_eq!(streamed_commands(&mut world, link), [load]);
}

#[test]
fn newer_commands_and_dumps_are_streamed_as_redis_7_0_reads_them() {
    let mut world = World::single();
    let client = world.connect(1);
    world.call(client, "MSET {t}a abc {t}b b");
    world.call(client, "ZADD z 1 a 2 b 3 c");
    let link = attach(&mut world, REDIS_7).link;
    let dump = rdb::write_dump(&Value::Set(vec![b"member".to_vec()]));
    world.send(client, &request_of(&[b"RESTORE", b"set", b"0", &dump]));
    world.run_for(Duration::from_millis(100));
    world.take(client);
    let stream = std::mem::take(&mut world.client(link).bytes);
    let restore = stream.strip_suffix(b"\r\n$7\r\nREPLACE\r\n$6\r\nABSTTL\r\n").expect("it is sent by value");
    assert_eq!(restore[restore.len() - rdb::DUMP_FOOTER_BYTES..][..2], [10, 0], "the dump's version");
    for command in ["BITOP ONE {t}c {t}b {t}none", "ZREMRANGEBYLEX z - [b", "MSETEX 1 k v PXAT 9000000000000"]
    {
        world.call(client, command);
    }
    assert_eq!(
        streamed_commands(&mut world, link),
        ["SET {t}c b", "ZREM z a b", "SET k v PXAT 9000000000000"]
    );
    world.call(client, "HSETEX h FIELDS 1 f v");
    assert_eq!(streamed_commands(&mut world, link), ["HSET h f v"]);
}

#[test]
fn field_expiry_reaches_servers_that_have_it_and_stops_the_others() {
    let mut world = World::single();
    let client = world.connect(1);
    let [old, redis, valkey] = [REDIS_7, REDIS_8, VALKEY_9].map(|handshake| attach(&mut world, handshake));
    assert!(redis.snapshot.starts_with(b"REDIS0012") && valkey.snapshot.starts_with(b"VALKEY080"));
    world.call(client, "HSETEX h PXAT 9000000000000 FIELDS 1 f 1");
    world.call(client, "HINCRBYFLOAT h f 0.5");
    for link in [redis.link, valkey.link] {
        let expiry = "HPEXPIREAT h 9000000000000 FIELDS 1 f";
        let wanted =
            ["MULTI", "SELECT 0", "HSET h f 1", expiry, "EXEC", "MULTI", "HSET h f 1.5", expiry, "EXEC"];
        assert_eq!(streamed_commands(&mut world, link), wanted);
    }
    assert!(world.client(old.link).closed && world.take(old.link).is_empty());
    assert!(has_logged(&mut world, ":6380 is stopped, and keeps its data: hash fields have expiry times"));

    // Redis 7.0 would delete its data before it found that it can't load the snapshot.
    for handshake in ["REPLCONF capa eof version 8.1.0", REDIS_7] {
        let rejected = send_psync(&mut world, handshake);
        world.run_until_idle();
        assert!(world.take(rejected).starts_with("-NOMASTERLINK this replica can't follow: hash fields"));
    }
    let remedy = "CONFIG SET attached-replica-features field-expiry";
    assert!(info_field(&mut world, client, "stopped_slave0").ends_with(remedy));
    assert!(world.call(client, "INFO sihai").contains(":6380 is stopped, and its data is out of date"));

    // Redis 7.4 has the same handshake, and continues where it has stopped.
    assert_eq!(world.call(client, remedy), "+OK\r\n");
    let newer = ask_to_continue(&mut world, REDIS_7, &old.id, old.offset as i64 + 1);
    world.run_until_idle();
    let stream = world.take(newer);
    assert!(stream.starts_with("+CONTINUE ") && stream.contains("HPEXPIREAT"), "{stream}");
    assert!(!world.call(client, "INFO").contains("stopped"));
}

#[test]
fn a_server_gets_neither_the_command_nor_the_whole_snapshot_of_a_feature_that_is_not_declared() {
    for (write, remedy) in [
        ("JSON.SET k $ 1", "CONFIG SET attached-replica-features json"),
        ("BF.ADD k item", "CONFIG SET attached-replica-features bloom"),
        ("COPY source k DB 16", "CONFIG SET attached-replica-databases 17"),
    ] {
        let mut world = World::single();
        let client = world.connect(1);
        assert_eq!(world.call(client, "DATABASE CREATE more MODE consistent"), ":16\r\n");
        world.call(client, "SET source 1");
        let first = attach(&mut world, REDIS_8).link;
        world.call(client, write);
        world.until_closed(first);
        assert_eq!(world.take(first), "");
        assert!(info_field(&mut world, client, "stopped_slave0").ends_with(remedy));

        world.run_for(Duration::from_secs(4));
        assert!(!world.call(client, "INFO").contains("stopped"), "a replica that has gone isn't reported");
        let second = send_psync(&mut world, REDIS_8);
        world.run_until_idle();
        assert!(world.take(second).trim_end().ends_with(remedy));

        assert_eq!(world.call(client, remedy), "+OK\r\n");
        attach(&mut world, REDIS_8);
    }
}

#[test]
fn a_stopped_server_attaches_as_soon_as_the_unsupported_data_is_gone() {
    for (write, removal) in [
        ("JSON.SET k $ 1", "SET k text"),
        ("BF.ADD k item", "DEL k"),
        ("COPY source k DB 16", "DATABASE DROP more FORCE"),
    ] {
        let mut world = World::single();
        let client = world.connect(1);
        assert_eq!(world.call(client, "DATABASE CREATE more MODE consistent"), ":16\r\n");
        world.call(client, "SET source 1");
        let first = attach(&mut world, REDIS_8).link;
        world.call(client, write);
        world.until_closed(first);
        assert!(world.call(client, "INFO").contains("stopped"));

        assert!(!world.call(client, removal).starts_with('-'));
        attach(&mut world, REDIS_8);
        assert!(!world.call(client, "INFO").contains("stopped"));
    }
}

#[test]
fn a_feature_that_appears_before_the_snapshot_is_sent_stops_the_server() {
    let mut world = World::single();
    let client = world.connect(1);
    let link = send_psync(&mut world, REDIS_8);
    world.call(client, "JSON.SET k $ 1");
    world.until_closed(link);
    assert!(!world.take(link).contains("JSON.SET"));
    assert!(info_field(&mut world, client, "stopped_slave0").ends_with("features json"));
}

/// A replica treats an expired field as present, and would add to it.
#[test]
fn increment_of_an_expired_field_is_streamed_as_its_result() {
    let mut world = World::single();
    let client = world.connect(1);
    for command in ["DEBUG SET-ACTIVE-EXPIRE 0", "HSET h n 100 other 1", "HPEXPIRE h 50 FIELDS 1 n"] {
        world.call(client, command);
    }
    let link = attach(&mut world, REDIS_8).link;
    assert_eq!(world.call(client, "HINCRBY h n 1"), ":1\r\n");
    assert_eq!(streamed_commands(&mut world, link), ["SELECT 0", "HSET h n 1"]);
}

#[test]
fn flush_is_streamed_atomically_or_drops_the_link() {
    let mut world = World::with(Config { shards: 1, ..config() });
    let client = world.connect(1);
    let link = attach_replica(&mut world, 1);
    for command in ["SET a 1", "SELECT 3", "SET b 1"] {
        world.call(client, command);
    }
    streamed_commands(&mut world, link);
    for command in ["MULTI", "FLUSHALL", "SET c 1", "EXEC"] {
        world.call(client, command);
    }
    let lines = streamed_commands(&mut world, link);
    assert_eq!(lines.iter().filter(|line| *line == "FLUSHDB").count(), 16, "{lines:?}");
    assert!(lines[lines.len() - 2] == "SET c 1", "{lines:?}");

    // On several nodes a flush is a two-phase commit.
    let mut world = World::cluster(3);
    let client = world.connect(1);
    world.call(client, "SET a 1");
    let link = attach_replica(&mut world, 1);
    world.call(client, "FLUSHDB");
    world.until_closed(link);
    assert!(has_logged(&mut world, "a database was emptied"));
}

#[test]
fn small_changes_of_a_script_are_streamed_as_small_commands() {
    let mut world = World::single();
    let client = world.connect(1);
    for command in ["SET s abc", "RPUSH l a b c", "HSET h n 1", "XADD x 1 f 1"] {
        world.call(client, command);
    }
    let link = attach(&mut world, REDIS_7).link;
    for (calls, expected) in [
        ("'APPEND','s','d'", &["SETRANGE s 3 d"][..]),
        ("'LPUSH','l',1,2", &["LPUSH l 1 2"]),
        ("'RPOP','l'),redis.call('RPUSH','l',3", &["MULTI", "RPOP l 1", "RPUSH l 3", "EXEC"]),
        ("'LPOP','l',2", &["LPOP l 2"]),
        ("'HINCRBY','h','n',1", &["HSET h n 2"]),
        ("'XADD','x','MAXLEN',1,2,'f',2", &["MULTI", "XADD x 2-0 f 2", "XTRIM x MAXLEN = 1", "EXEC"]),
    ] {
        world.call(client, &format!("EVAL return{{redis.call({calls})}} 0"));
        let mut commands = streamed_commands(&mut world, link);
        commands.retain(|command| !command.starts_with("SELECT") && command != "PING");
        assert_eq!(commands, expected);
    }
}

#[test]
fn a_replica_gets_a_new_snapshot_if_the_commands_for_one_write_have_no_room() {
    let mut world = World::with(Config { memory_cap_bytes: Some(144 << 20), ..config() });
    let client = world.connect(1);
    world.call_args(client, &["EVAL", "for i = 1, 5000 do redis.call('XADD', 'a', '*', 'f', 1) end", "0"]);
    world.call(client, "XGROUP CREATE a group 0");
    let link = attach(&mut world, REDIS_7).link;
    let read = format!("XREADGROUP GROUP group {} STREAMS a >", "c".repeat(30_000));
    let peak = crate::allocations::peak_bytes(|| assert!(world.call(client, &read).starts_with("*1")));
    assert!(peak < 30 << 20, "{peak}");
    world.until_closed(link);
    assert!(has_logged(&mut world, "the commands for one write had no room"));
}
