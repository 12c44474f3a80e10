//! `--follow`: an origin's changes during and after the initial copy are applied exactly.

use super::sending::{command, serve_others};
use super::{Fixture, encoded, file_of, key, mixed, string};
use crate::common::{bulk, run, sihai, wait_for};
use base::UnixMillis;
use keyspace::rdb::file::Key;
use keyspace::rdb::{HashField, Value, write_dump};
use resp::Frame;
use resp::push_command;
use rustix::process::{Pid, Signal, kill_process};
use std::io::{BufRead, BufReader, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::{Child, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::channel;
use std::thread::JoinHandle;
use std::time::{Duration, SystemTime};

/// The replication offset at which the changes start.
const OFFSET: u64 = 100;

/// The mock origin's connection to the importer.
pub struct Replica {
    reader: BufReader<TcpStream>,
    pub stream: TcpStream,
    received: Vec<String>,
}

impl Replica {
    /// The next command; `None` after a disconnect.
    pub fn receive(&mut self) -> Option<String> {
        let command = command(&mut self.reader)?.join(" ");
        self.received.push(command.clone());
        Some(command)
    }

    /// Replicates these commands to it.
    pub fn send(&mut self, commands: &[&str]) {
        self.stream.write_all(&encoded(commands)).expect("it is open");
    }
}

/// Starts a mock Redis that sends `data` with an end mark, runs `then` at the first acknowledgement, and
/// disconnects. Its thread returns the commands it received. Other connections get `reported_offset` from
/// INFO, if it is set, and a count of one key.
pub fn origin(
    data: impl FnOnce() -> Vec<u8> + Send + 'static,
    then: impl FnOnce(&mut Replica) + Send + 'static,
    reported_offset: Option<Arc<AtomicU64>>,
) -> (String, JoinHandle<Vec<String>>) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let url = format!("redis://{}", listener.local_addr().expect("it is bound"));
    let served = std::thread::spawn(move || {
        let (stream, _) = listener.accept().expect("somebody comes");
        serve_others(listener, move |args| {
            let offset =
                reported_offset.as_ref().map(|reported_offset| reported_offset.load(Ordering::SeqCst));
            match (&args[0][..], offset) {
                ("INFO", Some(offset)) => {
                    let text = format!(
                        "master_replid:{}\r\nmaster_repl_offset:{offset}\r\ndb0:keys=1\r\n",
                        "a".repeat(40)
                    );
                    format!("${}\r\n{text}\r\n", text.len())
                }
                _ => "-NOPERM this user can't\r\n".into(),
            }
        });
        let reader = BufReader::new(stream.try_clone().expect("it is open"));
        let mut replica = Replica { reader, stream, received: Vec::new() };
        let (mut data, mut then) = (Some(data), Some(then));
        while let Some(command) = replica.receive() {
            if command.starts_with("PSYNC") {
                let mark = "m".repeat(40);
                let data = data.take().expect("it is asked once")();
                let head = format!("+FULLRESYNC {} {OFFSET}\r\n\n\n$EOF:{mark}\r\n", "a".repeat(40));
                replica
                    .stream
                    .write_all(&[head.as_bytes(), &data, mark.as_bytes()].concat())
                    .expect("it is open");
            } else if !command.starts_with("REPLCONF ACK") {
                replica.stream.write_all(b"+OK\r\n").expect("it is open");
            } else if let Some(then) = then.take() {
                then(&mut replica);
                // A killed importer has already disconnected.
                let _ = replica.stream.shutdown(Shutdown::Write);
            }
        }
        replica.received
    });
    (url, served)
}

/// Imports these keys and follows these changes. Returns the importer's stderr.
fn follow(fixture: &Fixture, keys: &[Key], changes: &[&str], flags: &[&str]) -> String {
    let bytes = encoded(changes);
    let file = file_of(keys);
    let (url, served) =
        origin(|| file, move |replica| replica.stream.write_all(&bytes).expect("it is open"), None);
    let output = fixture.import(&[&["--from", &url, "--follow"], flags].concat());
    served.join().expect("it served");
    output.err
}

pub fn in_a_minute() -> UnixMillis {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).expect("after 1970");
    UnixMillis((now + Duration::from_secs(60)).as_millis() as u64)
}

pub fn integer(at: UnixMillis) -> Frame {
    Frame::Integer(at.0 as i64)
}

#[test]
fn a_cluster_is_followed_as_a_redis_is() {
    let (origin, fixture) = (Fixture::new("followed"), Fixture::new("follower"));
    origin.call(&["SET", "old", "1"]);
    let follower = spawn_follower(&fixture, &format!("redis://{}", origin.address));
    let holds = |args: &[&str], value: Frame| {
        wait_for(&format!("{args:?}"), || (fixture.call(args) == value).then_some(()));
    };
    holds(&["GET", "old"], bulk("1"));
    origin.call(&["SADD", "set", "a", "b"]);
    origin.call(&["SPOP", "set", "2"]);
    origin.call(&["EVAL", "return redis.call('INCRBY', KEYS[1], 6)", "1", "old"]);
    origin.call(&["RENAME", "old", "new"]);
    holds(&["GET", "new"], bulk("7"));
    holds(&["DBSIZE"], Frame::Integer(1));
    assert_stops_cleanly(follower, Signal::TERM);
}

#[test]
fn export_and_import_warn_of_lost_producers_and_of_cluster_detection() {
    let (origin, fixture) = (Fixture::new("producers"), Fixture::new("producers-copy"));
    origin.call(&["XADD", "s", "IDMP", "producer", "message", "*", "f", "v"]);
    let file = origin.dir.at("dump.rdb");
    let export =
        |flags: &[&str]| run(&[&["export", &file, "--overwrite", "--addr", &origin.address], flags].concat());
    assert_eq!(export(&["--rdb-version", "14"]).err, "");
    let output = export(&[]);
    assert!(
        output.code == Some(0) && output.err.contains("idempotent XADD remembers, in 1 of"),
        "{}",
        output.err
    );
    assert!(fixture.import(&[&file]).err.contains("idempotent XADD remembers, in 1 of"));
    let copy = || fixture.import(&["--replace", "--from", &format!("redis://{}", origin.address)]).err;
    assert!(copy().contains("JuiceFS"));
    fixture.call(&["CONFIG", "SET", "cluster-emulation", "no"]);
    assert!(!copy().contains("JuiceFS"));
}

pub fn spawn_follower(fixture: &Fixture, url: &str) -> Child {
    let mut command = sihai(&["import", "--addr", &fixture.address, "--from", url, "--follow"]);
    command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the binary runs")
}

#[test]
fn a_redis_is_copied_and_followed() {
    let fixture = Fixture::new("import-from");
    let (url, served) = origin(|| file_of(&mixed()), |_| {}, None);
    let output = fixture.import(&["--from", &url]);
    assert_eq!(output.code, Some(0), "{}", output.err);
    assert!(output.out.starts_with("7 of 8 keys are in"), "{}", output.out);
    let received = served.join().expect("it served");
    assert!(received.contains(&"REPLCONF rdb-only 1".to_string()), "{received:?}");

    let changes = ["SELECT 3", "MULTI", "SADD s a", "EXEC", "DEL hash zset", "PING"];
    let output = follow(&fixture, &mixed(), &changes, &["--replace"]);
    assert!(output.contains("hung up at offset 2"), "{output}");
    assert_eq!(fixture.call_in(3, &["DBSIZE"]), Frame::Integer(2), "the long list, and the new set");
}

/// Puts raw items behind the header of an RDB file, whose checksum is then left out.
fn with_items(file: &[u8], items: &[u8]) -> Vec<u8> {
    [&file[..9], items, &file[9..file.len() - 8], &[0; 8]].concat()
}

#[test]
fn the_stream_of_a_replica_begins_in_the_database_that_its_snapshot_names() {
    let fixture = Fixture::new("follow-replica");
    let file = with_items(&file_of(&[key(0, "k", string("zero"))]), b"\xfa\x0erepl-stream-db\xc0\x03");
    let (url, served) = origin(|| file, |replica| replica.send(&["SET k three"]), None);
    fixture.import(&["--from", &url, "--follow"]);
    served.join().expect("it served");
    assert_eq!(
        [0, 3].map(|database| fixture.call_in(database, &["GET", "k"])),
        [bulk("zero"), bulk("three")]
    );
}

#[test]
fn the_hints_of_redis_enterprise_are_passed_over() {
    let fixture = Fixture::new("import-enterprise");
    let path =
        fixture.file("dump.rdb", &with_items(&file_of(&[key(0, "k", string("v"))]), &[121, 0x41, 7, 107, 9]));
    assert_eq!((fixture.import(&[&path]).code, fixture.call(&["GET", "k"])), (Some(0), bulk("v")));
}

#[test]
fn nothing_of_a_transaction_is_applied_if_the_link_is_cut_inside_it() {
    let fixture = Fixture::new("follow-cut");
    let keys = [key(0, "a", string("100")), key(0, "b", string("100"))];
    let changes = ["MULTI", "DECRBY a 1", "INCRBY b 1", "EXEC", "MULTI", "DECRBY a 10"];
    let output = follow(&fixture, &keys, &changes, &[]);
    assert!(output.contains("no longer exact"), "{output}");
    assert_eq!(fixture.call(&["MGET", "a", "b"]), Frame::Array(vec![bulk("99"), bulk("101")]));
}

#[test]
fn a_move_that_replaces_its_destination_is_followed() {
    let (fixture, soon) = (Fixture::new("follow-move"), in_a_minute());
    let keys =
        [Key { expires_at: Some(soon), ..key(0, "k", string("moved")) }, key(2, "k", string("replaced"))];
    follow(&fixture, &keys, &["MOVE k 2 REPLACE"], &[]);
    assert_eq!([0, 2].map(|database| fixture.call_in(database, &["GET", "k"])), [Frame::Null, bulk("moved")]);
    assert_eq!(fixture.call_in(2, &["PEXPIRETIME", "k"]), integer(soon));
}

#[test]
fn a_followed_function_flush_deletes_only_the_copied_libraries() {
    let fixture = Fixture::new("follow-functions");
    let library =
        |name: &str| format!("#!lua name={name}\nredis.register_function('{name}', function() return 1 end)");
    fixture.call(&["FUNCTION", "LOAD", &library("own")]);
    let mut changes = Vec::new();
    push_command(&mut changes, &["FUNCTION", "LOAD", &library("copied")]);
    push_command(&mut changes, &["FUNCTION", "FLUSH"]);
    let (url, _) =
        origin(|| file_of(&[]), move |replica| replica.stream.write_all(&changes).expect("it is open"), None);
    fixture.import(&["--from", &url, "--follow"]);
    assert_eq!(
        ["own", "copied"].map(|name| fixture.call(&["FCALL", name, "0"]).error().is_none()),
        [true, false]
    );
}

#[test]
fn a_followed_flushall_deletes_the_copied_keys_of_all_modes_and_no_others() {
    let fixture = Fixture::new("follow-flushall");
    fixture.call(&["DATABASE", "CREATE", "cache", "MODE", "available", "INDEX", "16"]);
    [2, 9].into_iter().for_each(|database| _ = fixture.call_in(database, &["SET", "own", "1"]));
    let keys = [key(0, "a", string("v")), key(0, "b", string("v")), key(16, "c", string("v"))];
    follow(
        &fixture,
        &keys,
        &["SADD s 1", "SUNIONSTORE u s", "MOVE a 2", "COPY b b DB 3", "SWAPDB 0 4", "SELECT 9", "flushall"],
        &[],
    );
    for (database, size) in [(0, 0), (2, 1), (3, 0), (4, 0), (16, 0), (9, 1)] {
        assert_eq!(fixture.call_in(database, &["DBSIZE"]), Frame::Integer(size), "database {database}");
    }
}

/// The target's expiry time is postponed, so GT must not be evaluated against it: the key would expire at its
/// old time.
#[test]
fn a_conditionally_extended_ttl_is_applied() {
    let fixture = Fixture::new("follow-longer");
    let soon = in_a_minute();
    let later = UnixMillis(soon.0 + 3_600_000);
    let keys = ["gt", "xx", "left"].map(|name| Key { expires_at: Some(soon), ..key(0, name, string("v")) });
    let changes = [&format!("PEXPIREAT gt {} GT", later.0)[..], &format!("PEXPIREAT xx {} xx", later.0)];
    follow(&fixture, &keys, &changes, &[]);
    for (name, at) in [("gt", later), ("xx", later), ("left", soon)] {
        assert_eq!(fixture.call(&["PEXPIRETIME", name]), integer(at), "{name}");
    }
}

#[test]
fn a_stream_that_is_trimmed_little_by_little_is_followed() {
    let fixture = Fixture::new("follow-trimmed");
    let changes = [
        "XADD s 1-1 f v",
        "XADD s 2-1 maxlen = 5 limit",
        "XADD s NOMKSTREAM MAXLEN = 2 LIMIT 100 3-1 f v",
        "XTRIM s MINID = 3-1 LIMIT 100",
    ];
    let output = follow(&fixture, &[], &changes, &[]);
    assert!(output.contains("hung up at offset"), "{output}");
    assert_eq!(fixture.call(&["XLEN", "s"]), Frame::Integer(1));
}

/// Sends a change every 100 ms until the importer disconnects.
fn busy(beat: &str, reported_offset: Option<Arc<AtomicU64>>) -> impl FnOnce(&mut Replica) + Send + use<> {
    let mut change = Vec::new();
    push_command(&mut change, &["SET", "beat", beat]);
    move |replica| {
        while replica.stream.write_all(&change).is_ok() {
            if let Some(reported_offset) = &reported_offset {
                reported_offset.fetch_add(change.len() as u64, Ordering::SeqCst);
            }
            std::thread::sleep(Duration::from_millis(100));
        }
    }
}

pub fn assert_stops_cleanly(follower: Child, signal: Signal) {
    kill_process(Pid::from_child(&follower), signal).expect("it is ours");
    let output = follower.wait_with_output().expect("it is ours");
    let stdout = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && stdout.contains("stopped at offset"), "{}: {stdout}", output.status);
}

#[test]
fn following_catches_up_with_a_constantly_busy_origin() {
    let fixture = Fixture::new("follow-busy");
    let soon = in_a_minute();
    let file = file_of(&[Key { expires_at: Some(soon), ..key(0, "lock", string("v")) }]);
    let reported_offset = Arc::new(AtomicU64::new(OFFSET));
    let (url, _) = origin(|| file, busy("1", Some(reported_offset.clone())), Some(reported_offset));
    let mut follower = spawn_follower(&fixture, &url);
    wait_stderr(&mut follower, "caught up with the origin");
    let Frame::Integer(left) = fixture.call(&["TTL", "lock"]) else { panic!("a number") };
    assert!((61..=600).contains(&left), "the hold of the initial copy is shortened: {left}");
    assert_stops_cleanly(follower, Signal::TERM);
    assert_eq!(fixture.call(&["PEXPIRETIME", "lock"]), integer(soon));
}

/// Reads the follower's standard error up to a line with this text.
pub fn wait_stderr(follower: &mut Child, text: &str) {
    let lines = BufReader::new(follower.stderr.as_mut().expect("it is piped")).lines();
    assert!(lines.map_while(Result::ok).any(|line| line.contains(text)), "it ended without {text:?}");
}

fn field_times(fixture: &Fixture, key: &str, fields: &[&str]) -> Frame {
    fixture.call(&[&["HPEXPIRETIME", key, "FIELDS", &fields.len().to_string()], fields].concat())
}

/// The follower is so far behind that each first expiry time has passed when it arrives.
#[test]
fn keys_and_fields_whose_time_is_renewed_survive_a_follower_that_is_behind() {
    let fixture = Fixture::new("follow-renewed");
    let (past, later) = (UnixMillis(1000), in_a_minute());
    let hash =
        Value::Hash(vec![HashField { field: b"f".to_vec(), value: b"v".to_vec(), expires_at: Some(past) }]);
    let file = file_of(&[key(0, "copied", hash.clone())]);
    let mut changes = encoded(&[
        "SET set x PXAT 1000",
        "SET expire x",
        "PEXPIREAT expire 1000",
        "MSETEX 1 msetex x PXAT 1000",
        "SET persist x PXAT 1000",
        "SET over x PXAT 1000",
        "HSETEX hsetex FIELDS 1 f v PXAT 1000",
        "HSET hexpire f v",
        "HPEXPIREAT hexpire 1000 FIELDS 1 f",
    ]);
    push_command(&mut changes, &[&b"RESTORE"[..], b"restore", b"1000", &write_dump(&hash), b"ABSTTL"]);
    let (keys, hashes) = (["set", "expire", "msetex", "restore"], ["copied", "hsetex", "hexpire", "restore"]);
    changes.extend(encoded(&keys.map(|key| format!("PEXPIREAT {key} {}", later.0))));
    changes.extend(encoded(&hashes.map(|key| format!("HPEXPIREAT {key} {} GT FIELDS 1 f", later.0))));
    changes.extend(encoded(&["PERSIST persist"]));
    let (url, _) =
        origin(|| file, move |replica| replica.stream.write_all(&changes).expect("it is open"), None);
    let output = fixture.import(&["--from", &url, "--follow"]);
    assert!(output.err.contains("hung up at offset"), "{}", output.err);
    for key in keys {
        assert_eq!(fixture.call(&["PEXPIRETIME", key]), integer(later), "{key}");
    }
    for key in hashes {
        assert_eq!(field_times(&fixture, key, &["f"]), Frame::Array(vec![integer(later)]), "{key}");
    }
    assert_eq!(fixture.call(&["TTL", "persist"]), Frame::Integer(-1));
    assert_eq!(fixture.call(&["EXISTS", "over"]), Frame::Integer(0));
}

#[test]
fn a_condition_on_several_fields_is_judged_by_the_times_of_the_origin() {
    let fixture = Fixture::new("follow-conditions");
    let at = |seconds: u64, soon: UnixMillis| soon.plus(seconds * 1000);
    let soon = in_a_minute();
    let changes = [
        "HSET h a 1 b 1 c 1 d 1".to_string(),
        format!("HPEXPIREAT h {} FIELDS 1 a", at(10, soon).0),
        format!("HPEXPIREAT h {} NX FIELDS 2 a b", at(30, soon).0),
        format!("HPEXPIREAT h {} GT FIELDS 4 a b d none", at(20, soon).0),
        format!("HPEXPIREAT h {} LT FIELDS 3 a b c", at(25, soon).0),
        // A field's record must not trouble a key that has become a string.
        format!("HSETEX replaced PXAT {} FIELDS 1 f v", soon.0),
        "SET replaced x".to_string(),
    ];
    let output = follow(&fixture, &[], &changes.each_ref().map(String::as_str), &[]);
    assert!(output.contains("hung up at offset") && !output.contains("Besides"), "{output}");
    let mut expected = [20, 25, 25].map(|seconds| integer(at(seconds, soon))).to_vec();
    expected.push(Frame::Integer(-1));
    assert_eq!(field_times(&fixture, "h", &["a", "b", "c", "d"]), Frame::Array(expected));
}

#[test]
fn a_signal_ends_following_only_after_the_changes_that_the_origin_has_made() {
    let fixture = Fixture::new("follow-drained");
    let later = in_a_minute();
    let first = encoded(&["SET s x PXAT 1000", "ARSET array 0 x", "RENAME array other"]);
    let renewal = encoded(&[format!("PEXPIREAT s {}", later.0)]);
    let reported_offset = Arc::new(AtomicU64::new(OFFSET + (first.len() + renewal.len()) as u64));
    let (release, released) = channel();
    let then = move |replica: &mut Replica| {
        replica.stream.write_all(&first).expect("it is open");
        released.recv().expect("the test goes on");
        replica.stream.write_all(&renewal).expect("it is open");
        while replica.receive().is_some() {}
    };
    let (url, _) = origin(|| file_of(&[]), then, Some(reported_offset));
    let mut follower = spawn_follower(&fixture, &url);
    wait_stderr(&mut follower, "NOT taken: \"array\" of database 0");
    kill_process(Pid::from_child(&follower), Signal::INT).expect("it is ours");
    wait_stderr(&mut follower, "stopping after");
    release.send(()).expect("the origin waits");
    assert_eq!(follower.wait().expect("it is ours").code(), Some(3), "an array was skipped");
    assert_eq!(fixture.call(&["PEXPIRETIME", "s"]), integer(later));
}

#[test]
fn keys_have_their_times_when_following_is_ended_before_it_has_caught_up() {
    let fixture = Fixture::new("follow-ended");
    // Not SIGHUP, which is ignored if the tests run under `nohup`.
    for signal in [Signal::TERM, Signal::INT] {
        let soon = in_a_minute();
        let name = format!("{signal:?}");
        let file = file_of(&[Key { expires_at: Some(soon), ..key(0, &name, string("v")) }]);
        let (url, _) = origin(|| file, busy(&name, None), None);
        let follower = spawn_follower(&fixture, &url);
        wait_for("a change", || (fixture.call(&["GET", "beat"]) == bulk(&name)).then_some(()));
        assert_stops_cleanly(follower, signal);
        assert_eq!(fixture.call(&["PEXPIRETIME", &name]), integer(soon));
        fixture.call(&["DEL", "beat"]);
    }
}

#[test]
fn cross_database_commands_follow_the_mapping() {
    let fixture = Fixture::new("follow-databases");
    let keys = [key(1, "one", string("1")), key(3, "three", string("3")), key(3, "gone", string("3"))];
    let changes = [
        "SELECT 1",
        "SET other 1",
        "FLUSHDB",
        "COPY one two DB 2",
        "SWAPDB 1 2",
        "SELECT 3",
        "MOVE gone 1",
        "COPY three left DB 1",
        "COPY three twin DB 3",
        "SET last 1",
    ];
    let output = follow(&fixture, &keys, &changes, &["--db", "3", "--into", "5"]);
    assert!(output.contains("hung up at offset"), "{output}");
    let mut client = fixture.node.client();
    client.call(&["SELECT", "5"]);
    assert_eq!(client.call(&["MGET", "three", "twin", "last"]).elements().map(<[_]>::len), Some(3));
    assert_eq!(client.call(&["DBSIZE"]), Frame::Integer(3));

    for change in ["MOVE k 3", "COPY k k2 DB 3", "SWAPDB 0 3"] {
        let output = follow(&fixture, &[], &["SELECT 1", change, "SET behind it"], &["--db", "3"]);
        assert!(output.contains("which isn't copied"), "{change}: {output}");
    }
}

#[test]
fn flushdb_of_one_source_does_not_empty_a_merged_database() {
    let fixture = Fixture::new("follow-merged");
    let keys = [key(0, "zero", string("0")), key(1, "one", string("1"))];
    let changes = ["SELECT 0", "MOVE zero 2", "SWAPDB 0 1", "SET new 1", "FLUSHDB"];
    let output = follow(&fixture, &keys, &changes, &["--into", "0"]);
    assert_eq!(fixture.call(&["DBSIZE"]), Frame::Integer(3), "{output}");
    assert!(output.contains("--into has put the keys of several databases"), "{output}");
}
