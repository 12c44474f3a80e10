//! Large keys of every type pass through `export`, `import` and `restore` in pieces, and arrive unchanged.

use crate::common::{Client, Dir, Node};
use crate::trouble::backups::{addr, ask, assert_says, expect, single};
use keyspace::rdb::{Value, read_dump};
use resp::Frame;

const KEYS: [&str; 7] = ["string", "list", "set", "hash", "zset", "stream", "filter"];
const FAR_FUTURE: &str = "4000000000000";

/// Writes keys of about 3 MB, and a stream of 9 MB.
fn fill(client: &mut Client) {
    let mut call = |words: &[&str]| assert_eq!(client.call(words).error(), None, "{}", words[0]);
    for number in 1..=60 {
        let (element, id) = (format!("{number:050000}"), format!("{number}-0"));
        call(&["APPEND", "string", &element]);
        call(&["RPUSH", "list", &element]);
        call(&["SADD", "set", &element]);
        call(&["HSET", "hash", &id, &element]);
        call(&["ZADD", "zset", &format!("0.{number}"), &element]);
        call(&["XADD", "stream", &id, "a", &element, "b", &element, "c", &element]);
    }
    ask(client, "XGROUP CREATE stream group 0; XGROUP CREATE stream unused $");
    client.call(&["XREADGROUP", "GROUP", "group", "worker", "COUNT", "40", "STREAMS", "stream", ">"]);
    ask(
        client,
        &format!(
            "XGROUP CREATECONSUMER stream group idle; XNACK stream group FAIL IDS 1 7-0; XDEL stream 20-0 60-0;
             XTRIM stream MINID 3; HPEXPIREAT hash {FAR_FUTURE} FIELDS 2 1-0 59-0; PEXPIREAT list {FAR_FUTURE};
             BF.RESERVE filter 0.0001 1000000; BF.MADD filter a b c"
        ),
    );
}

/// Each key's value and expiry time.
fn contents(node: &Node) -> Vec<(Value, Frame)> {
    let mut client = node.client();
    assert_eq!(client.call(&["DBSIZE"]), Frame::Integer(KEYS.len() as i64), "no staging key is left");
    let read = |key| {
        let mut value = read_dump(client.call(&["DUMP", key]).as_bytes().expect(key)).expect("it is a dump");
        match &mut value {
            Value::Set(members) => members.sort(),
            Value::Hash(fields) => fields.sort_by(|a, b| a.field.cmp(&b.field)),
            _ => {}
        }
        (value, client.call(&["PEXPIRETIME", key]))
    };
    KEYS.map(read).into()
}

#[track_caller]
fn assert_has(node: &Node, expected: &[(Value, Frame)]) {
    for ((key, found), expected) in KEYS.iter().zip(contents(node)).zip(expected) {
        assert!(found == *expected, "{key} has changed");
    }
}

#[test]
fn large_keys_are_exported_imported_and_restored_unchanged() {
    let dir = Dir::new("large-keys");
    let node = single(&dir, "node", 2);
    let (at, file, backups) = (addr(&node), dir.at("dump.rdb"), dir.at("backups"));
    fill(&mut node.client());
    let expected = contents(&node);
    assert_says(&expect(0, &format!("export {file} --rdb-version 14 {at}")), "7 keys are in");
    expect(0, &format!("backup create {backups} {at}"));

    ask(&mut node.client(), "FLUSHALL");
    expect(0, &format!("import {file} {at}"));
    assert_has(&node, &expected);

    ask(&mut node.client(), "FLUSHALL");
    assert_says(&expect(0, &format!("restore {backups} {at}")), "Restored 7 keys");
    assert_has(&node, &expected);

    // All pieces count towards the memory that a restore beside live keys needs.
    ask(&mut node.client(), "CONFIG SET maxmemory 45mb");
    assert_says(
        &expect(1, &format!("restore {backups} --db 0 --into 1 {at}")),
        "don't fit beside the live ones",
    );
}
