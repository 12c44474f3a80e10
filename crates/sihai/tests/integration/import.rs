//! `sihai import` from files and from a Redis: everything arrives, nothing is overwritten unasked, and
//! interrupted imports resume.

mod clusters;
mod files;
mod following;
mod interruptions;
mod large_keys;
mod newest;
mod own_keys;
mod planning;
mod restoring;
mod sending;
mod verifying;

use crate::common;
use crate::common::{Dir, Node, Ports, RunOutput, run};
use keyspace::rdb::file::{Key, Writer};
use keyspace::rdb::{HashField, Value};
use resp::Frame;

fn key(database: u64, name: &str, value: Value) -> Key {
    Key { database, key: name.into(), value, expires_at: None, idle_s: None, frequency: None }
}

fn string(text: &str) -> Value {
    Value::String(text.into())
}

fn file_of(keys: &[Key]) -> Vec<u8> {
    let mut writer = Writer::with_field_expiry();
    for key in keys {
        writer.key(key).expect("such a file can hold everything");
    }
    writer.finish()
}

/// Encodes commands, given with space-separated arguments, as RESP.
fn encoded(commands: &[impl AsRef<str>]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for command in commands {
        resp::push_command(&mut bytes, &command.as_ref().split(' ').collect::<Vec<_>>());
    }
    bytes
}

/// A little of everything, in two databases.
fn mixed() -> Vec<Key> {
    let bytes = |args: &[&str]| args.iter().map(|word| word.as_bytes().to_vec()).collect::<Vec<_>>();
    let far = Some(base::UnixMillis(33_318_451_200_000));
    let field = HashField { field: b"f".to_vec(), value: b"v".to_vec(), expires_at: far };
    let long = key(3, "long", Value::List(vec![vec![b'x'; 1 << 20]; 12]));
    vec![
        key(0, "string", string("1")),
        Key { expires_at: far, ..key(0, "volatile", string("2")) },
        Key { expires_at: Some(base::UnixMillis(1000)), ..key(0, "over", string("3")) },
        key(0, "list", Value::List(bytes(&["a", "b"]))),
        key(0, "set", Value::Set(bytes(&["a", "1"]))),
        key(3, "hash", Value::Hash(vec![field])),
        key(3, "zset", Value::SortedSet(vec![(b"m".to_vec(), 1.5)])),
        Key { expires_at: far, ..long },
    ]
}

struct Fixture {
    dir: Dir,
    node: Node,
    address: String,
}

impl Fixture {
    fn new(name: &str) -> Self {
        let dir = Dir::new(name);
        let ports = Ports::free();
        let mut node = Node::start(ports, &["--dir", &dir.at("data")]);
        node.wait_ready();
        Self { dir, node, address: format!("127.0.0.1:{}", ports.client) }
    }

    fn file(&self, name: &str, bytes: &[u8]) -> String {
        let path = self.dir.at(name);
        std::fs::write(&path, bytes).expect("the directory can be written");
        path
    }

    fn import(&self, arguments: &[&str]) -> RunOutput {
        run(&[&["import", "--addr", &self.address], arguments].concat())
    }

    fn call(&self, args: &[&str]) -> Frame {
        self.call_in(0, args)
    }

    fn call_in(&self, database: u64, args: &[&str]) -> Frame {
        let mut client = self.node.client();
        client.call(&["SELECT", &database.to_string()]);
        client.call(args)
    }
}

#[test]
fn a_large_document_arrives_unchanged_in_chunks() {
    let numbers = "1,2.0,-0.0,1e300,0.1,18446744073709551615,-9223372036854775808,null,true,".repeat(4_000);
    let names = [r#""""#, r#""a\"b""#, r#""c\\""#, r#""\n\u0000é中""#, r#""*""#, r#""']['""#, r#""0""#];
    let members = names.map(|name| format!("{name}:[{numbers}{{}},[],[[{numbers}0]]]")).join(",");
    let many = String::from_iter((0..20_000).rev().map(|number| format!(r#""{number}":null,"#)));
    let long = "x".repeat(1_100_000);
    let documents = [
        format!(r#"{{{members},"many":{{{many}"last":"{long}"}},"end":1}}"#),
        format!(r#"[{{"{long}":[{numbers}0]}},"{long}"]"#),
        format!(r#"{{"{long}":1}}"#),
        format!(r#""{long}""#),
    ];
    let fixture = Fixture::new("import-documents");
    for text in documents {
        let document = Value::Json(json::parse(text.as_bytes()).expect("it is JSON"));
        let path = fixture.file("dump.rdb", &file_of(&[key(0, "document", document.clone())]));
        let output = fixture.import(&[&path, "--replace"]);
        assert_eq!(output.code, Some(0), "{}", output.err);
        let dump = fixture.call(&["DUMP", "document"]);
        assert!(dump.as_bytes() == Some(&keyspace::rdb::write_dump(&document)), "{text:.40}");
        assert_eq!(
            [fixture.call(&["TTL", "document"]), fixture.call(&["DBSIZE"])],
            [-1, 1].map(Frame::Integer)
        );
    }
}

#[test]
fn everything_in_a_file_arrives() {
    let fixture = Fixture::new("import-file");
    let path = fixture.file("dump.rdb", &file_of(&mixed()));
    let dry = fixture.import(&[&path, "--dry-run"]);
    assert_eq!((dry.code, fixture.call(&["DBSIZE"])), (Some(0), Frame::Integer(0)), "{}", dry.err);
    let output = fixture.import(&[&path]);
    assert_eq!(output.code, Some(0), "{}", output.err);
    assert!(output.out.starts_with("7 of 8 keys are in, 1 had expired, in "), "{}", output.out);
    assert_eq!(fixture.call(&["DBSIZE"]), Frame::Integer(4));
    assert_eq!(fixture.call(&["PEXPIRETIME", "volatile"]), Frame::Integer(33_318_451_200_000));
    assert_eq!(fixture.call(&["LRANGE", "list", "0", "-1"]).elements().map(<[_]>::len), Some(2));
    let in_three = |args: &[&str]| fixture.call_in(3, args);
    assert_eq!(in_three(&["LLEN", "long"]), Frame::Integer(12));
    assert_eq!(in_three(&["PEXPIRETIME", "long"]), Frame::Integer(33_318_451_200_000));
    let times = in_three(&["HPEXPIRETIME", "hash", "FIELDS", "1", "f"]);
    assert_eq!(times, Frame::Array(vec![Frame::Integer(33_318_451_200_000)]));
    assert!(!std::path::Path::new(&format!("{path}.sihai-import")).exists(), "nothing is left of it");

    let one = fixture.import(&[&path, "--db", "3", "--into", "5", "--replace"]);
    assert!(one.out.starts_with("3 of 8 keys are in, 5 are of other databases, in "), "{}", one.out);
    assert_eq!(fixture.call_in(5, &["DBSIZE"]), Frame::Integer(3));
}

#[test]
fn a_key_that_exists_is_overwritten_only_if_that_is_asked_for() {
    let fixture = Fixture::new("import-existing");
    let keys: Vec<Key> = (0..2000).map(|n| key(0, &format!("k{n}"), string("new"))).collect();
    let path = fixture.file("dump.rdb", &file_of(&keys));
    fixture.call(&["SET", "k1500", "old"]);
    let rejected = fixture.import(&[&path]);
    assert_eq!(rejected.code, Some(1));
    assert!(rejected.err.contains("\"k1500\" exists already in database 0"), "{}", rejected.err);
    assert_eq!(fixture.call(&["GET", "k1500"]), Frame::Bulk(b"old".to_vec()));

    // Keys from the first run, before or after the saved position, don't block the resume.
    let kept = fixture.import(&[&path, "--skip-existing"]);
    assert_eq!(kept.code, Some(0), "{}", kept.err);
    assert!(kept.err.contains("going on where an earlier import stopped"), "{}", kept.err);
    assert!(kept.out.starts_with("1,999 of 2,000 keys are in, 1 existed already"), "{}", kept.out);
    assert_eq!(fixture.call(&["GET", "k1500"]), Frame::Bulk(b"old".to_vec()));
    assert_eq!(fixture.call(&["DBSIZE"]), Frame::Integer(2000));

    let replaced = fixture.import(&[&path, "--replace"]);
    assert_eq!(replaced.code, Some(0), "{}", replaced.err);
    assert_eq!(fixture.call(&["GET", "k1500"]), Frame::Bulk(b"new".to_vec()));
}

#[test]
fn a_corrupt_file_reports_the_offset_and_another_file_does_not_resume() {
    let fixture = Fixture::new("import-damaged");
    let keys: Vec<Key> = (0..2000).map(|n| key(0, &format!("k{n}"), string("value"))).collect();
    let whole = file_of(&keys);
    let path = fixture.file("dump.rdb", &whole[..whole.len() - 20]);
    let cut = fixture.import(&[&path]);
    assert_eq!(cut.code, Some(1));
    assert!(cut.err.contains("truncated: what begins at byte "), "{}", cut.err);
    let Frame::Integer(there) = fixture.call(&["DBSIZE"]) else { panic!("a number") };
    assert!(there >= 1998, "what could be read is in: {there}");

    let again = fixture.file("dump.rdb", &whole);
    let other = fixture.import(&[&again]);
    assert_eq!(other.code, Some(1));
    assert!(other.err.contains("another file than this"), "{}", other.err);
    let restarted = fixture.import(&[&again, "--restart", "--replace"]);
    assert_eq!(restarted.code, Some(0), "{}", restarted.err);
    assert_eq!(fixture.call(&["DBSIZE"]), Frame::Integer(2000));

    let mut corrupt = whole.clone();
    let at = corrupt.len() - 30;
    corrupt[at] ^= 1;
    let path = fixture.file("rotten.rdb", &corrupt);
    let output = fixture.import(&[&path, "--dry-run"]);
    assert_eq!(output.code, Some(1));
    assert!(output.err.contains("byte "), "{}", output.err);
}

/// Resuming after a flush would report success although the earlier keys are gone.
#[test]
fn an_import_does_not_resume_into_an_emptied_target() {
    let fixture = Fixture::new("import-emptied");
    let keys: Vec<Key> = (0..2000).map(|n| key(0, &format!("k{n}"), string("new"))).collect();
    let path = fixture.file("dump.rdb", &file_of(&keys));
    fixture.call(&["SET", "k1500", "old"]);
    assert_eq!(fixture.import(&[&path]).code, Some(1));
    fixture.call(&["FLUSHALL"]);
    let emptied = fixture.import(&[&path]);
    assert_eq!(emptied.code, Some(1), "{}", emptied.out);
    assert!(
        emptied.err.contains("was emptied since then, or is another cluster. Give --restart"),
        "{}",
        emptied.err
    );
    assert_eq!(fixture.call(&["DBSIZE"]), Frame::Integer(0));
    assert_eq!(fixture.import(&[&path, "--restart"]).code, Some(0));
    assert_eq!(fixture.call(&["DBSIZE"]), Frame::Integer(2000));
}

#[test]
fn a_non_redis_file_is_rejected() {
    let fixture = Fixture::new("import-text");
    for bytes in [&b"hello, I am a text"[..], b"* a list of things", b"REDIS????????"] {
        let output = fixture.import(&[&fixture.file("text", bytes)]);
        assert_eq!(output.code, Some(1));
        assert!(output.err.contains("this is no file of Redis (dump.rdb)"), "{}", output.err);
    }
}

#[test]
fn unsupported_values_are_reported_and_the_rest_is_imported() {
    let fixture = Fixture::new("import-modules");
    let mut file = file_of(&[key(0, "k", string("v"))]);
    // Insert an empty set before the end marker; a checksum of zero disables the check.
    file.truncate(file.len() - 9);
    file.extend_from_slice(b"\x02\x05empty\x00\xff\0\0\0\0\0\0\0\0");
    let output = fixture.import(&[&fixture.file("dump.rdb", &file)]);
    assert_eq!(output.code, Some(3), "{}", output.err);
    assert!(output.err.contains("NOT taken: \"empty\" of database 0"), "{}", output.err);
    assert!(output.out.contains("1 of 2 keys is in, 1 could NOT be read"), "{}", output.out);
}

/// All keys of a file, sorted, with normalized values.
fn keys_of(path: &str) -> Vec<Key> {
    let mut reader = keyspace::rdb::file::Reader::new();
    reader.feed(&std::fs::read(path).expect("it was written"));
    reader.finish();
    let mut keys = Vec::new();
    while let Some(item) = reader.next_item().expect("it is whole") {
        if let keyspace::rdb::file::Item::Key(mut key) = item {
            key.value = sihai::load::sender::normalize(key.value);
            keys.push(key);
        }
    }
    keys.sort_by(|a, b| (a.database, &a.key).cmp(&(b.database, &b.key)));
    keys
}

#[test]
fn import_and_export_round_trip() {
    let fixture = Fixture::new("export");
    let mut keys = mixed();
    keys.retain(|key| key.key != b"over");
    keys.extend((0..3000).map(|n| key(n % 3, &format!("k{n}"), string(&"v".repeat(n as usize)))));
    let members = |count: usize| (0..count).map(|n| format!("member {n}").into_bytes()).collect::<Vec<_>>();
    keys.push(key(1, "large set", Value::Set(members(30_000))));
    keys.push(key(1, "large list", Value::List(members(30_000))));
    let scored = members(30_000).into_iter().zip(0..).map(|(member, n)| (member, f64::from(n)));
    keys.push(key(1, "large zset", Value::SortedSet(scored.collect())));
    keys.push(key(1, "large string", Value::String(vec![b'x'; 3 << 20])));
    let path = fixture.file("in.rdb", &file_of(&keys));
    assert_eq!(fixture.import(&[&path]).code, Some(0));
    let library = "#!lua name=l\nredis.register_function('f', function() return 1 end)";
    assert_eq!(fixture.call(&["FUNCTION", "LOAD", library]), common::bulk("l"));

    let out = fixture.dir.at("out.rdb");
    let too_old = run(&["export", "--addr", &fixture.address, "--rdb-version", "11", &out]);
    assert_eq!(too_old.code, Some(1));
    assert!(too_old.err.contains("fields of hashes expire"), "{}", too_old.err);
    assert!(!std::path::Path::new(&out).exists(), "no half file");
    let output = run(&["export", "--addr", &fixture.address, "--rdb-version", "12", &out]);
    assert_eq!(output.code, Some(0), "{}", output.err);
    assert!(output.out.starts_with("3,011 keys are in "), "{}", output.out);
    assert!(output.out.contains("Users (ACL LIST), and names"), "{}", output.out);
    assert_eq!(keys_of(&out), keys_of(&path));
    fixture.call(&["FUNCTION", "FLUSH"]);
    assert_eq!(fixture.import(&[&out, "--replace"]).code, Some(0));
    assert_eq!(fixture.call(&["FCALL", "f", "0"]), Frame::Integer(1));
    let again = run(&["export", "--addr", &fixture.address, "--rdb-version", "12", &out]);
    assert!(again.err.contains("exists already"), "{}", again.err);
    fixture.call_in(3, &["DEL", "hash"]);
    let older = run(&["export", "--addr", &fixture.address, "--rdb-version", "10", "--overwrite", &out]);
    assert_eq!(older.code, Some(0), "{}", older.err);
    assert!(std::fs::read(&out).expect("it is there").starts_with(b"REDIS0010"));
    assert_eq!(keys_of(&out).len(), 3010);
}
