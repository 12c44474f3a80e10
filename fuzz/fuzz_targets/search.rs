//! The arguments of `FT.SEARCH`, `FT.AGGREGATE` or `FT.CREATE`, one on each line. What parses is run on a few
//! documents, and its reply must be one whole frame.
#![no_main]

use base::{DatabaseId, UnixMillis};
use keyspace::Keyspace;
use libfuzzer_sys::fuzz_target;
use resp::{Frame, Protocol, Writer};
use search::task::Work;
use search::{Definition, Indexes, Request, Schema};
use std::sync::Arc;

const DATABASE: DatabaseId = DatabaseId(1);
const NOW: UnixMillis = UnixMillis(1);
const STEPS: u64 = 1_000_000;
const SCHEMA: &str = "SCHEMA t TEXT INDEXEMPTY g TAG INDEXMISSING n NUMERIC SORTABLE p GEO \
    v VECTOR HNSW 6 TYPE FLOAT32 DIM 1 DISTANCE_METRIC COSINE";
const WRITES: [&str; 3] = [
    "HSET a t red,running,地球 g x,y n 1 p 2,48 v abcd",
    "HSET b t red n -2.5 v dcba",
    r#"JSON.SET c $ {"t":["red"],"n":[1,2],"v":[1]}"#,
];

fn words(text: &str) -> Vec<&[u8]> {
    text.split(' ').map(str::as_bytes).collect()
}

fuzz_target!(|bytes: &[u8]| {
    let Some((kind, rest)) = bytes.split_first() else { return };
    let lines: Vec<&[u8]> = rest.split(|byte| *byte == b'\n').collect();
    let (definition, args) = match kind % 3 {
        0 => (words(SCHEMA), [words("FT.SEARCH i"), lines].concat()),
        1 => (words(SCHEMA), [words("FT.AGGREGATE i"), lines].concat()),
        _ => (lines, words("FT.SEARCH i red|*")),
    };
    let Ok(schema) = Schema::parse(&definition).map(Arc::new) else { return };
    let Ok(request) = Request::parse(&schema, &args, search::Edition::V27) else { return };

    let (mut keyspace, mut indexes) = (Keyspace::new([1, 2]), Indexes::default());
    indexes.define(&[Definition { id: 1, database: DATABASE, schema }].into(), &mut keyspace, 16);
    for args in WRITES.map(words) {
        let (mut db, mut reply) = (keyspace.database(DATABASE, NOW), Vec::new());
        let context =
            &mut command::Context::new(&mut db, DATABASE, &args, Writer::new(&mut reply, Protocol::Resp2));
        command::run(command::resolve(&args).expect("the command exists"), context).expect("it is valid");
    }
    indexes.work(&mut keyspace, usize::MAX);
    let fork = indexes.fork(1, &mut keyspace, NOW).expect("the index is complete");
    let protocol = if kind % 2 == 0 { Protocol::Resp2 } else { Protocol::Resp3 };
    let mut work = Work::Whole(Arc::new(request), protocol, vec![fork].into());
    if let Some(reply) = work.try_within(STEPS, usize::MAX) {
        assert!(matches!(Frame::parse(&reply), Ok(Some((_, length))) if length == reply.len()));
    }
});
