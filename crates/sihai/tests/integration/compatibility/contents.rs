//! The data of a node as text: a command and its reply on each line.

use super::data_directory::{PHASES, TRANSACTIONS_DATABASE, engine_clients};
use super::{Release, call, elements, render, succeed, text, texts};
use crate::common::{Client, Node, error_code, is_rejection, wait_for};
use resp::Frame;

/// A longer reply is recorded as its length and its checksum.
const REPLY_BYTES_MAX: usize = 32 << 10;

/// The last six of `STREAM_FIELDS` for a stream that has had no producers. Up to 0.2.0, it lacked them.
const NO_PRODUCERS: &str = "  idmp-duration: 100\n  idmp-maxsize: 100\n  pids-tracked: 0\n  iids-tracked: 0\n  iids-added: 0\n  iids-duplicates: 0\n";

/// The fields of XINFO STREAM.
const STREAM_FIELDS: [&str; 9] = [
    "last-generated-id",
    "max-deleted-entry-id",
    "entries-added",
    "idmp-duration",
    "idmp-maxsize",
    "pids-tracked",
    "iids-tracked",
    "iids-added",
    "iids-duplicates",
];
const FILTER_FIELDS: [&str; 4] =
    ["Capacity", "Number of filters", "Number of items inserted", "Expansion rate"];
const JOB_FIELDS: [&str; 7] = ["name", "function", "user", "state", "seen", "changed", "skipped"];

/// A query on each field of the recorded indexes.
const QUERIES: [&str; 6] = [
    "@title:run",
    "@genre:{Sport}",
    "@year:[2010 +inf]",
    "@place:[3 48 200 km]",
    "@note:the",
    "*=>[KNN 2 @vector $near]",
];

/// Queries on the index with a filter, and with vectors of the types FLOAT16 and FLOAT64.
const QUERIES_SINCE_0_4_0: [&str; 3] = ["@title:walk", "*=>[KNN 2 @half $near]", "*=>[KNN 2 @double $near]"];

#[track_caller]
pub fn assert_same_lines(found: &str, expected: &str) {
    for (number, (found, expected)) in (1..).zip(found.lines().zip(expected.lines())) {
        assert_eq!(found, expected, "line {number} of the recording");
    }
    assert_eq!(found.lines().count(), expected.lines().count());
}

/// All databases, keys, users, functions, indexes and finished jobs of a recording from this release.
pub fn contents(node: &Node, release: Release) -> String {
    let mut clients = engine_clients(node);
    let mut transcript = Transcript { client: &mut clients[0], text: String::new() };
    transcript.add("ACL LIST");
    for phase in PHASES {
        transcript.add(&format!("FCALL greet_{phase} 0 reader"));
        if release >= Release::V0_2_0 {
            let status = succeed(transcript.client, &format!("JOB STATUS done-{phase}"));
            transcript.add_fields(&status, &JOB_FIELDS);
            transcript.add(&format!("JOB RESULT done-{phase}"));
        }
    }
    if release >= Release::V0_3_0 {
        PHASES.iter().for_each(|phase| transcript.add_searches(release, phase));
        for database in ["orders", "cache"] {
            let info = succeed(transcript.client, &format!("DATABASE INFO {database}"));
            transcript.add_fields(&info, &["name", "maxmemory", "maxmemory-policy"]);
        }
    }
    let status = node.status().expect("it is served");
    for database in status["databases"].as_array().expect("it has databases") {
        let (index, name, mode) = (database["index"].to_string(), &database["name"], &database["mode"]);
        if index != TRANSACTIONS_DATABASE {
            transcript.text += &format!("database {index}: {name}, {mode}\n");
            transcript.add_database(&index);
        }
    }
    // Each engine has its own replica of an available database.
    let text = transcript.text + "the second engine\n";
    let mut transcript = Transcript { client: &mut clients[1], text };
    transcript.add_database("carts");
    transcript.text
}

/// The keys of one database.
pub fn database_contents(client: &mut Client, database: &str) -> String {
    let mut transcript = Transcript { client, text: String::new() };
    transcript.add_database(database);
    transcript.text
}

struct Transcript<'a> {
    client: &'a mut Client,
    text: String,
}

impl Transcript<'_> {
    fn add(&mut self, command: &str) {
        let reply = render(&succeed(self.client, command));
        self.add_line(command, &reply);
    }

    /// For replies in no defined order, whose entries are `width` elements each.
    fn add_sorted(&mut self, command: &str, width: usize) {
        let reply = succeed(self.client, command);
        let entry = |entry: &[Frame]| entry.iter().map(render).collect::<Vec<_>>().join(": ");
        let mut entries: Vec<String> = elements(&reply).chunks(width).map(entry).collect();
        entries.sort();
        self.add_line(command, &format!("{{{}}}", entries.join(", ")));
    }

    fn add_line(&mut self, command: &str, reply: &str) {
        self.text += &match reply.len() {
            ..=REPLY_BYTES_MAX => format!("{command} -> {reply}\n"),
            length => format!("{command} -> {length} bytes, CRC {:08x}\n", storage::crc32c(reply.as_bytes())),
        };
    }

    fn add_searches(&mut self, release: Release, phase: &str) {
        self.add_sorted("FT._LIST", 1);
        let of_books = QUERIES.map(|query| (format!("alias-{phase}"), query));
        let mut searches = [&of_books[..], &[(format!("documents-{phase}"), "@z:[1 2]")]].concat();
        if release >= Release::V0_4_0 {
            searches.extend(QUERIES_SINCE_0_4_0.map(|query| (format!("recent-{phase}"), query)));
        }
        for (index, query) in searches {
            let mut command = vec!["FT.SEARCH", &index, query];
            command.extend("NOCONTENT PARAMS 2 near AAAAAAAA DIALECT 2".split(' '));
            let reply = wait_for("the index is built", || {
                Some(self.client.call(&command)).filter(|reply| !is_rejection(reply))
            });
            self.text += &format!("FT.SEARCH {index} {query} -> {}\n", render(&reply));
        }
    }

    fn add_database(&mut self, database: &str) {
        succeed(self.client, &format!("SELECT {database}"));
        let keys = wait_for("the initial sync", || {
            Some(call(self.client, "KEYS *")).filter(|reply| error_code(reply).as_deref() != Some("LOADING"))
        });
        let mut keys = texts(&keys);
        keys.sort();
        keys.iter().for_each(|key| self.add_key(key));
    }

    fn add_key(&mut self, key: &str) {
        match text(&self.client.call(&["TYPE", key])).as_str() {
            "string" => self.add(&format!("GET {key}")),
            "list" => self.add(&format!("LRANGE {key} 0 -1")),
            "set" => self.add_sorted(&format!("SMEMBERS {key}"), 1),
            "zset" => self.add(&format!("ZRANGE {key} 0 -1 WITHSCORES")),
            "hash" => self.add_sorted(&format!("HGETALL {key}"), 2),
            "stream" => self.add_stream(key),
            "ReJSON-RL" => self.add(&format!("JSON.GET {key}")),
            "MBbloom--" => self.add_filter(key),
            other => panic!("{key} is of the type {other}"),
        }
        if self.client.call(&["PEXPIRETIME", key]) != Frame::Integer(-1) {
            self.add(&format!("PEXPIRETIME {key}"));
        }
        if key.ends_with(":hash-with-ttls") {
            self.add(&format!("HPEXPIRETIME {key} FIELDS 2 expiring lasting"));
        }
    }

    fn add_stream(&mut self, key: &str) {
        self.add(&format!("XRANGE {key} - +"));
        let groups = succeed(self.client, &format!("XINFO GROUPS {key}"));
        let stream = succeed(self.client, &format!("XINFO STREAM {key}"));
        self.add_fields(&stream, &STREAM_FIELDS);
        self.text.truncate(self.text.trim_end_matches(NO_PRODUCERS).len());
        for group in elements(&groups) {
            self.add_fields(group, &["name", "consumers", "last-delivered-id", "entries-read"]);
            self.add(&format!("XPENDING {key} {}", text(&elements(group)[1])));
        }
    }

    fn add_filter(&mut self, key: &str) {
        self.add(&format!("BF.MEXISTS {key} a b c absent"));
        let info = succeed(self.client, &format!("BF.INFO {key}"));
        self.add_fields(&info, &FILTER_FIELDS);
        for (_, chunk) in filter_chunks(self.client, key) {
            self.text += &format!("  chunk: {}\n", chunk.escape_ascii());
        }
    }

    /// Only these fields of a reply, to which a later release may add others.
    fn add_fields(&mut self, reply: &Frame, names: &[&str]) {
        for pair in elements(reply).chunks(2).filter(|pair| names.contains(&text(&pair[0]).as_str())) {
            self.text += &format!("  {}: {}\n", text(&pair[0]), render(&pair[1]));
        }
    }
}

/// The chunks of a Bloom filter, each with the cursor that BF.LOADCHUNK needs.
pub fn filter_chunks(client: &mut Client, key: &str) -> Vec<(String, Vec<u8>)> {
    let (mut chunks, mut cursor) = (Vec::new(), "0".to_string());
    loop {
        let reply = succeed(client, &format!("BF.SCANDUMP {key} {cursor}"));
        cursor = render(&elements(&reply)[0]);
        if cursor == "0" {
            return chunks;
        }
        chunks.push((cursor.clone(), elements(&reply)[1].as_bytes().expect("it is a string").to_vec()));
    }
}
