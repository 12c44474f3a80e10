//! The data in the recorded directories and backups.

use crate::common::{Client, ok, wait_for};
use crate::compatibility::data_directory::{JOB_KEYS, SCRIPT, SETTINGS};
use crate::compatibility::{Release, call, succeed, text};
use resp::Frame;

/// Commands for a database of any mode; `@` stands for the prefix of the keys.
const ANY_MODE: [&str; 15] = [
    "SET @:string héllo",
    "SET @:string-with-ttl value PXAT 4102444800001",
    "INCRBY @:counter 41",
    "INCR @:counter",
    "SET @:deleted value",
    "DEL @:deleted",
    "SADD @:set a b c removed",
    "SREM @:set removed",
    "SADD @:set-of-integers 1 -2 3000000000",
    "PEXPIREAT @:set-of-integers 4102444800002",
    "HSET @:hash field value other 1 removed 1",
    "HDEL @:hash removed",
    "HINCRBY @:hash visits 3",
    "ZADD @:zset 1.5 a -inf b 1e100 c",
    "PFADD @:hyperloglog a b c",
];

/// Commands for consistent and local databases.
const NOT_AVAILABLE: [&str; 20] = [
    "SETBIT @:bitmap 77 1",
    "INCRBYFLOAT @:float 0.25",
    "RPUSH @:list first a b c",
    "LPOP @:list",
    "HSET @:hash-with-ttls expiring 1 lasting 2",
    "HPEXPIREAT @:hash-with-ttls 4102444800003 FIELDS 1 expiring",
    "GEOADD @:geo 116.39 39.91 beijing 13.40 52.52 berlin",
    "XADD @:stream 1-1 field one",
    "XADD @:stream 2-1 field two other 2",
    "XADD @:stream 3-1 field three",
    "XADD @:stream 4-1 field four",
    "XGROUP CREATE @:stream workers 0",
    "XREADGROUP GROUP workers ann COUNT 3 STREAMS @:stream >",
    "XACK @:stream workers 1-1",
    "XCLAIM @:stream workers bob 0 3-1",
    "XDEL @:stream 4-1",
    "SADD @:popped a b c d",
    "SPOP @:popped",
    "COPY @:hash @:copied",
    "EVAL redis.call('SET',KEYS[1],'by-a-script') 1 @:scripted",
];

/// The same, from 0.2.0. The stream's ids are in the year 2100, so its producers' messages don't expire.
const SINCE_0_2_0: [&str; 21] = [
    r#"JSON.SET @:document $ {"z":1,"a":[1.5,-2,1e100,18446744073709551615,null,true],"o":{"s":"héllo"},"x":0}"#,
    "JSON.NUMINCRBY @:document $.z 0.1",
    "JSON.ARRAPPEND @:document $.a {} []",
    "JSON.DEL @:document $.x",
    r#"JSON.SET @:document-with-ttl $ "scalar""#,
    "PEXPIREAT @:document-with-ttl 4102444800004",
    r#"EVAL redis.call('JSON.MERGE',KEYS[1],'$.o','{"scripted":1}') 1 @:document"#,
    "BF.RESERVE @:filter 0.01 2 EXPANSION 3",
    "BF.MADD @:filter a b c d e f g h i j",
    "BF.INSERT @:fixed-filter CAPACITY 20 ERROR 0.001 NONSCALING ITEMS a b",
    "EVAL redis.call('BF.ADD',KEYS[1],'c') 1 @:fixed-filter",
    "XADD @:produced 4102444800000-1 n 1",
    "XCFGSET @:produced IDMP-DURATION 3600 IDMP-MAXSIZE 50",
    "XADD @:produced IDMP ann first * n 2",
    "XADD @:produced IDMP ann first * n 2",
    "XADD @:produced IDMPAUTO bob * n 3",
    "XIDMPRECORD @:produced ann earlier 4102444800000-1",
    "XGROUP CREATE @:produced workers 0",
    "XREADGROUP GROUP workers ann STREAMS @:produced >",
    "XNACK @:produced workers FAIL IDS 1 4102444800000-2",
    "INCREX @:bounded BYINT 9 UBOUND 5 SATURATE PXAT 4102444800005",
];

/// Generations, TTLs of fields and bits in an available database, from 0.3.0. `#` stands for the engine.
const AVAILABLE_SINCE_0_3_0: [&str; 17] = [
    "SADD @:extended before-#",
    "PEXPIREAT @:extended 410244480001#",
    "SADD @:extended after-#",
    "SET @:persisted-# value PXAT 4102444800006",
    "PERSIST @:persisted-#",
    "SADD @:recreated-# old",
    "PEXPIREAT @:recreated-# 4102444800007",
    "DEL @:recreated-#",
    "SADD @:recreated-# new",
    "SET @:expired-# value PX 1",
    "HSET @:#:hash-with-ttls expiring 1 lasting 2 removed 3",
    "HPEXPIREAT @:#:hash-with-ttls 4102444800003 FIELDS 3 expiring lasting removed",
    "HPERSIST @:#:hash-with-ttls FIELDS 1 lasting",
    "HDEL @:#:hash-with-ttls removed",
    "SETBIT @:bitmap # 1",
    "SETBIT @:bitmap 103# 1",
    "BITFIELD @:bitmap SET u8 #0 255",
];

/// Indexes with every type of field, from 0.3.0.
const INDEXES: [&str; 6] = [
    "FT.CREATE books-@ PREFIX 1 @:book: STOPWORDS 1 with SCHEMA title TEXT WEIGHT 2 genre TAG SEPARATOR ; \
     CASESENSITIVE year NUMERIC SORTABLE place GEO vector VECTOR HNSW 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2",
    "FT.ALTER books-@ SCHEMA ADD note TEXT NOSTEM",
    "FT.ALIASADD alias-@ books-@",
    "FT.CREATE documents-@ ON JSON SCHEMA $.z AS z NUMERIC",
    "FT.CREATE dropped-@ SCHEMA title TEXT",
    "FT.DROPINDEX dropped-@",
];

/// An index with the options that 0.4.0 has added. `#` stands for the phase.
const INDEX_SINCE_0_4_0: &str = "FT.CREATE recent-# PREFIX 1 #:book: FILTER @year>2007 TOKENIZER unicode SCHEMA title TEXT year NUMERIC \
     area GEOSHAPE vector AS half VECTOR FLAT 6 TYPE FLOAT16 DIM 4 DISTANCE_METRIC L2 \
     wide AS double VECTOR FLAT 6 TYPE FLOAT64 DIM 1 DISTANCE_METRIC L2";

/// From 0.4.0: a plain swap and one that a transaction decides, with writes before and behind them.
const SWAPS: [&str; 11] = [
    "SELECT 4",
    "MSET {a}@:swapped 1 {b}@:swapped 2 {c}@:swapped 3 {d}@:swapped 4",
    "SWAPDB 4 5",
    "SET @:behind-swap 1",
    "SELECT 5",
    "MULTI",
    "INCR {a}@:swapped",
    "SWAPDB 5 6",
    "EXEC",
    "SET @:behind-transaction 1",
    "SELECT 0",
];

/// From 0.4.0: a watch on a missing key of each shard, and a transaction that depends on them.
const WATCHES: [&str; 4] =
    ["WATCH {a}@:missing {b}@:missing {c}@:missing {d}@:missing", "MULTI", "SET @:watched 1", "EXEC"];

/// The functions of the jobs.
const JOBS_LIBRARY: &str = "#!lua name=jobs
redis.register_function('increment', function(keys)
  for _, key in ipairs(keys) do redis.call('INCR', key) end
  return #keys
end)
redis.register_function('sum', function(counts)
  local sum = 0
  for _, count in ipairs(counts) do sum = sum + count end
  return sum
end)";

/// One of the two halves of the data.
#[derive(Clone, Copy)]
pub struct Phase {
    name: &'static str,
    /// The hash tag of most of its keys.
    tag: &'static str,
    settings: &'static [(&'static str, &'static str)],
    /// A database and its options.
    options: &'static str,
}

pub const SNAPSHOT: Phase = Phase {
    name: "snapshot",
    tag: "{b}",
    settings: SETTINGS.split_at(3).0,
    options: "cache MAXMEMORY 64mb MAXMEMORY-POLICY allkeys-lru",
};
pub const LOG: Phase = Phase {
    name: "log",
    tag: "{d}",
    settings: SETTINGS.split_at(3).1,
    options: "orders MAXMEMORY 32mb MAXMEMORY-POLICY noeviction",
};

/// Creates the databases, and loads the script.
pub fn prepare(client: &mut Client, release: Release) {
    for command in [
        "DATABASE CREATE dropped MODE consistent",
        "DATABASE CREATE carts MODE available",
        "DATABASE CREATE cache MODE local",
        "DATABASE CREATE orders MODE consistent INDEX 40",
        "SELECT dropped",
        "SET key value",
        "SELECT 0",
        "DATABASE DROP dropped FORCE",
    ] {
        succeed(client, command);
    }
    assert!(client.call(&["SCRIPT", "LOAD", SCRIPT]).error().is_none());
    if release >= Release::V0_2_0 {
        assert!(client.call(&["FUNCTION", "LOAD", JOBS_LIBRARY]).error().is_none());
    }
}

fn run(client: &mut Client, prefix: &str, commands: &[&str]) {
    commands.iter().for_each(|command| _ = succeed(client, &command.replace('@', prefix)));
}

fn write_every_type(client: &mut Client, release: Release, database: &str, prefix: &str) {
    succeed(client, &format!("SELECT {database}"));
    run(client, prefix, &ANY_MODE);
    run(client, prefix, &NOT_AVAILABLE);
    if release >= Release::V0_2_0 {
        run(client, prefix, &SINCE_0_2_0);
    }
}

/// Writes to the available database and to the local one.
pub fn write_local_groups(clients: &mut [Client], release: Release, phase: Phase) {
    write_available(clients, release, phase);
    write_every_type(&mut clients[0], release, "cache", &format!("{}{}", phase.tag, phase.name));
}

/// Writes to the available database at both engines.
pub fn write_available(clients: &mut [Client], release: Release, phase: Phase) {
    let prefix = format!("{}{}", phase.tag, phase.name);
    for (engine, client) in (1..).zip(clients.iter_mut()) {
        succeed(client, "SELECT carts");
        wait_for("the initial sync", || matches!(call(client, "DBSIZE"), Frame::Integer(_)).then_some(()));
        if release >= Release::V0_3_0 {
            for command in AVAILABLE_SINCE_0_3_0 {
                run(client, &prefix, &[&command.replace('#', &engine.to_string())]);
            }
        }
        run(client, &prefix, &ANY_MODE);
    }
    wait_for("both engines have both counts", || {
        let counter = format!("GET {prefix}:counter");
        let hash = format!("HGET {prefix}:hash visits");
        let has_all = |client: &mut Client| {
            call(client, &counter).as_bytes() == Some(b"84") && call(client, &hash).as_bytes() == Some(b"6")
        };
        clients.iter_mut().all(has_all).then_some(())
    });
}

/// Writes to the consistent databases and to the catalog.
pub fn write_replicated_groups(client: &mut Client, release: Release, phase: Phase) {
    let Phase { name: phase, tag, settings, options } = phase;
    write_every_type(client, release, "0", &format!("{tag}{phase}"));
    if release >= Release::V0_2_0 {
        run_jobs(client, phase);
    }
    if release >= Release::V0_3_0 {
        write_indexed(client, release, phase);
        succeed(client, &format!("DATABASE SET {options}"));
    }
    if release >= Release::V0_4_0 {
        write_cold_values(client, &format!("{tag}{phase}"));
        run(client, phase, &SWAPS);
        run(client, phase, &WATCHES);
        run_job_with_its_library(client, phase);
    }
    // Transactions over several shards, and other databases.
    run(client, phase, &["MSET @:spread:0 0 @:spread:1 1 @:spread:2 2 @:spread:3 3", "SET {a}@ moves"]);
    run(client, phase, &["RENAME {a}@ {c}@", "SELECT orders", "SET @ 40", "SELECT 3", "SET @ 3"]);
    run(client, phase, &["ACL SETUSER reader-@ on >secret-@ ~@:* &news +get"]);
    let library = format!(
        "#!lua name=library_{phase}\n\
         redis.register_function('greet_{phase}', function(keys, args) return '{phase} greets ' .. args[1] end)"
    );
    assert!(client.call(&["FUNCTION", "LOAD", &library]).error().is_none());
    for (name, value) in settings {
        assert_eq!(client.call(&["CONFIG", "SET", name, value]), ok());
    }
}

/// Creates the indexes, and enough of their keys that every shard has some.
fn write_indexed(client: &mut Client, release: Release, phase: &str) {
    run(client, phase, &INDEXES);
    if release >= Release::V0_4_0 {
        succeed(client, &INDEX_SINCE_0_4_0.replace('#', phase));
    }
    for (number, letter) in ('A'..='P').enumerate() {
        let title = ["running", "walking"][number % 2];
        let (genre, note) = [("Sport;memoir", "a"), ("sport", "the"), ("novel", "a")][number % 3];
        let fields = format!("title {title} genre {genre} year 20{number:02} place {number},48 note {note}");
        succeed(client, &format!("HSET {phase}:book:{number} {fields} vector AAAAAA{letter}A"));
        if release >= Release::V0_4_0 {
            succeed(client, &format!("HSET {phase}:book:{number} wide AAAAAA{letter}A"));
        }
    }
}

/// Writes a value of each type that can be cold, and changes some. A snapshot holds a long cold value whole,
/// where it has a resident one in pieces.
fn write_cold_values(client: &mut Client, prefix: &str) {
    let (short, long) = ("0123456789".repeat(30), "0123456789".repeat(7000));
    let commands = [
        format!("SET @:cold-string {short} PXAT 4102444800008"),
        format!(r#"JSON.SET @:cold-document $ {{"text":"{short}","n":1}}"#),
        format!("SET @:cold-long-string {long}"),
        format!("HSET @:cold-hash long {long} short {short}"),
        "APPEND @:cold-string appended".into(),
        "JSON.NUMINCRBY @:cold-document $.n 1".into(),
    ];
    run(client, prefix, &commands.each_ref().map(String::as_str));
}

/// Runs a job with the option LOAD, which writes the key `loaded` beside the one that it gets.
fn run_job_with_its_library(client: &mut Client, phase: &str) {
    let library = format!(
        "#!lua name=loaded_{phase}\n\
         redis.register_function('mark_{phase}', function() redis.call('SET', '{phase}:loaded', 1) end)"
    );
    let start = format!("JOB START loading-{phase} mark_{phase} MATCH {phase}:watched LOAD");
    assert_eq!(client.call(&start.split(' ').chain([library.as_str()]).collect::<Vec<_>>()), ok());
    assert_eq!(text(&succeed(client, &format!("JOB WAIT loading-{phase} 0"))), "done");
}

/// Leaves a job that is done and has skipped a key, and one that such a key has paused.
fn run_jobs(client: &mut Client, phase: &str) {
    for (state, keys, options) in
        [("done", "counted", "SKIP 1 COMBINE sum"), ("paused", "job", "COMBINE sum")]
    {
        (1..JOB_KEYS).for_each(|number| _ = succeed(client, &format!("SET {phase}:{keys}:{number} 0")));
        succeed(client, &format!("SET {phase}:{keys}:0 no-number"));
        succeed(client, &format!("JOB START {state}-{phase} increment MATCH {phase}:{keys}:* {options}"));
        assert_eq!(text(&succeed(client, &format!("JOB WAIT {state}-{phase} 0"))), state);
    }
}

/// Collections beyond the compact encodings.
pub fn write_large_collections(client: &mut Client) {
    succeed(client, "SELECT 0");
    let singles: String = (0..600).map(|number| format!(" m{number}")).collect();
    let pairs: String = (0..600).map(|number| format!(" {number} m{number}")).collect();
    for (command, arguments) in [("RPUSH", &singles), ("SADD", &singles), ("HSET", &pairs), ("ZADD", &pairs)]
    {
        succeed(client, &format!("{command} {{c}}snapshot:large-{}{arguments}", command.to_lowercase()));
    }
}
