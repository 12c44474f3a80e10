//! Builds, forks, pins, memory, and the cost of a search.

use super::{Cluster, DATABASE, INDEX, output, parse, slot, text, words};
use base::codec::Encode;
use base::text::hex;
use base::{Duration, Time};
use bytes::Bytes;
use resp::Protocol;
use search::replica::Pin;
use search::task::{Task, Work};
use search::wire::{Answer, Question, Statistics, Subject};
use search::{Edition, Request};
use std::sync::Arc;

fn numbered(count: usize) -> Cluster {
    let mut cluster = Cluster::new(1, "SCHEMA id TAG n NUMERIC body TEXT");
    (0..count).for_each(|n| cluster.run(&format!("HSET k{n} id {n} n {n} body `common word{n}`")));
    cluster
}

/// A search on forks of this moment.
fn begin(cluster: &mut Cluster, command: &str) -> Work {
    let request = Request::parse(&cluster.schema, &words(command), cluster.edition).expect("it is valid");
    let forks =
        cluster.shards.iter_mut().filter_map(|it| it.indexes.fork(INDEX, &mut it.keyspace, cluster.now));
    Work::Whole(Arc::new(request), Protocol::Resp2, forks.collect::<Vec<_>>().into())
}

#[test]
fn a_build_takes_slices_and_gives_no_partial_answer() {
    let mut cluster = numbered(1000);
    cluster.restart();
    let (mut slices, mut progress) = (0, 0.0);
    while cluster.status().is_building() {
        let shard = &mut cluster.shards[0];
        assert!(shard.indexes.fork(INDEX, &mut shard.keyspace, cluster.now).is_none());
        assert!((progress..1.0).contains(&cluster.status().progress()));
        progress = cluster.status().progress();
        cluster.run(&format!("HSET k{slices} body changed; HSET new{slices} body changed"));
        cluster.work(20_000);
        slices += 1;
    }
    assert!(slices > 10, "{slices}");
    assert_eq!(cluster.search("changed", "LIMIT 0 0"), format!("[{}]", 2 * slices));
    assert_eq!(cluster.search("common", "LIMIT 0 0"), format!("[{}]", 1000 - slices));
}

#[test]
fn a_fork_keeps_the_contents_of_its_moment() {
    let mut cluster = numbered(3);
    cluster.run(&format!("HSET k1 long {}", "x".repeat(100)));
    let search = begin(&mut cluster, "FT.SEARCH index common RETURN 1 n");
    cluster.run("HSET k0 n 7; HSET k1 n 8; DEL k2; HSET k3 body common");
    assert_eq!(cluster.search("common", "RETURN 1 n"), "[3 k3 [] k0 [n 7] k1 [n 8]]");
    assert_eq!(text(&parse(&output(search))), "[3 k0 [n 0] k1 [n 1] k2 [n 2]]");
}

#[test]
fn a_pin_serves_only_its_own_attempt_and_expires() {
    let (mut cluster, pin) = (numbered(1), Pin { token: 1, stamp: 2 });
    let args: Vec<Bytes> = ["FT.SEARCH", "index", "*"].map(Bytes::from).into();
    let is_served = |cluster: &mut Cluster, pin| {
        cluster.ask(&Subject::Statistics(pin, args.clone(), Edition::V27)) != [Answer::Retry]
    };
    let shard = &mut cluster.shards[0];
    shard.indexes.pin(INDEX, pin, &mut shard.keyspace, cluster.now);
    assert!(is_served(&mut cluster, pin) && !is_served(&mut cluster, Pin { stamp: 3, ..pin }));
    assert!(cluster.shards[0].indexes.expire_pins(Time::default()));
    assert!(!cluster.shards[0].indexes.expire_pins(Time::default() + Duration::from_secs(21)));
    assert!(!is_served(&mut cluster, pin));
}

#[test]
fn an_oversized_document_is_reported() {
    let mut cluster = numbered(1);
    cluster.run_args(&[b"HSET", b"k0", b"body", &vec![b'x'; search::limits::DOCUMENT_BYTES_MAX]]);
    let status = cluster.status();
    assert!(status.documents == 0 && status.failures.error.contains("search-document-bytes-max"));
}

#[test]
fn prefixes_may_contain_each_other() {
    let mut cluster = Cluster::new(1, "PREFIX 4 ab c a abd SCHEMA n NUMERIC");
    for key in ["0", "a", "abc", "ac", "b", "c", "d"] {
        cluster.run(&format!("HSET {key} n 1"));
    }
    assert_eq!(cluster.keys("*", ""), "a abc ac c");
}

#[test]
fn memory_is_counted_and_returned() {
    let mut cluster = numbered(500);
    let bytes = |cluster: &mut Cluster| cluster.status().memory_bytes;
    let whole = bytes(&mut cluster);
    assert!(whole > 500 * 200, "{whole}");
    assert_eq!(cluster.shards[0].indexes.memory_bytes(Some(DATABASE)), whole);
    cluster.split(0);
    assert!(bytes(&mut cluster).abs_diff(whole) < whole / 20, "the halves share their memory");
    cluster.finish_work();
    assert!(bytes(&mut cluster).abs_diff(whole) < whole / 20);
    (0..500).for_each(|n| cluster.run(&format!("DEL k{n}")));
    assert_eq!(bytes(&mut cluster), 0);
}

#[test]
fn a_selective_search_takes_the_same_steps_in_a_large_index() {
    let steps = |count| {
        let mut cluster = numbered(count);
        let query = "FT.SEARCH index `common @n:[0 inf] -word8 @id:{7|8|9}` DIALECT 2";
        (1..)
            .map(|tens| 10 * tens)
            .find(|steps| begin(&mut cluster, query).try_within(*steps, usize::MAX).is_some())
    };
    assert_eq!(steps(200), steps(10_000));
}

#[test]
fn a_long_search_leaves_its_budget_and_can_be_cancelled() {
    let mut search = begin(&mut numbered(2000), "FT.SEARCH index word*");
    assert_eq!(search.try_within(10_000, usize::MAX), None);
    let mut task = Task::new(search);
    task.cancellation().cancel();
    task.run();
    assert!(task.into_output().starts_with(b"-ERR Timeout"));
}

#[test]
fn a_search_that_leaves_its_budget_keeps_the_shards_that_it_has_finished() {
    let mut cluster = numbered(400);
    (0..3).for_each(|shard| cluster.split(shard / 2));
    cluster.finish_work();
    let command = "FT.SEARCH index common WITHSCORES NOCONTENT";
    let is_enough = |steps: &u64| begin(&mut cluster, command).try_within(*steps, usize::MAX).is_some();
    let steps = (1..).map(|hundreds| 100 * hundreds).find(is_enough).expect("it ends");
    let mut search = begin(&mut cluster, command);
    assert_eq!(search.try_within(steps * 4 / 5, usize::MAX), None);
    assert_eq!(
        search.try_within(steps * 4 / 5, usize::MAX),
        begin(&mut cluster, command).try_within(steps, usize::MAX)
    );
}

/// Each question and its answer, as lines of hexadecimal digits. The questions are those of one command.
fn messages(mut cluster: Cluster, command: &str, edition: Edition) -> String {
    let (args, pin) =
        (Vec::from_iter(words(command).into_iter().map(Bytes::copy_from_slice)), Pin { token: 2, stamp: 3 });
    let shard = &mut cluster.shards[0];
    shard.indexes.pin(INDEX, pin, &mut shard.keyspace, cluster.now);
    let subjects = [
        Subject::Keys(slot(5)),
        Subject::Statistics(pin, args.clone(), edition),
        Subject::Rows(pin, args, edition, Statistics::default()),
    ];
    let lines = subjects.map(|subject| {
        let answer = cluster.ask(&subject).remove(0).to_bytes();
        format!("{}\n{}\n", hex(&Question { index: INDEX, subject }.to_bytes()), hex(&answer))
    });
    lines.concat()
}

#[test]
fn messages_keep_their_bytes() {
    let sorted = messages(numbered(1), "FT.SEARCH i * SORTBY n RETURN 1 id", Edition::V26);
    assert_eq!(sorted, include_str!("messages.hex"));
    let mut cluster = Cluster::new(1, "SCHEMA v VECTOR FLAT 6 TYPE FLOAT64 DIM 1 DISTANCE_METRIC IP");
    cluster.run("HSET k v @@@@@@@@");
    let nearest =
        messages(cluster, "FT.SEARCH i `*=>[KNN 1 @v $q]` NOCONTENT PARAMS 2 q @@@@@@@@", Edition::V27);
    assert_eq!(nearest, include_str!("messages-27.hex"));
}

/// Nodes of release 0.4.0 take part in the searches of edition 26, so the others must follow their rules.
#[test]
fn edition_26_keeps_the_rules_of_its_release() {
    let mut cluster = Cluster::new(3, "SCHEMA g TAG SORTABLE");
    cluster.edition = Edition::V26;
    cluster.run(r"HSET a g Zug; HSET b g aue; HSET c g zug; HSET d g x\-y");
    for (command, reply) in [
        ("FT.AGGREGATE index * SORTBY 1 @g MAX 2", "[4 [g Zug] [g aue]]"),
        ("FT.AGGREGATE index @g:{zug} GROUPBY 1 @g", "[1 [g zug]]"),
        ("FT.SEARCH index @g:{zug|aue} NOCONTENT", "[3 a b c]"),
        (r"FT.SEARCH index @g:{$p} NOCONTENT PARAMS 2 p x\-y", "[1 d]"),
    ] {
        assert_eq!(text(&cluster.call(Protocol::Resp2, &words(command))), reply, "{command}");
    }
}

#[test]
fn a_build_of_large_documents_lasts_until_it_can_be_searched() {
    let mut cluster = Cluster::new(1, "SCHEMA t TEXT");
    (0..30).for_each(|n| cluster.run(&format!("HSET k{n} t {}", "word,".repeat(10_000))));
    cluster.restart();
    while cluster.shards[0].indexes.built(true).count() == 0 {
        cluster.work(1);
    }
    assert!(!cluster.status().is_building());
}

#[test]
fn both_halves_of_a_split_count_only_their_own_documents() {
    let mut cluster = Cluster::new(1, "SCHEMA t TEXT");
    (0..40).for_each(|n| cluster.run(&format!("HSET k{n} t word; HSET e{n} t word; PEXPIRE e{n} 1")));
    cluster.split(0);
    cluster.now.0 += 10;
    for _ in 0..100 {
        let stored: u64 = cluster.shards.iter().map(|shard| shard.indexes.counts().0).sum();
        assert_eq!((stored, cluster.status().documents), (80, 40));
        cluster.work(1);
    }
}

#[test]
fn a_new_field_never_lowers_the_number_of_documents() {
    let mut cluster = Cluster::new(1, "SCHEMA t TEXT");
    (0..200).for_each(|n| cluster.run(&format!("HSET k{n} t word")));
    let bytes = cluster.status().memory_bytes;
    for (id, definition) in [(2, "SCHEMA t TEXT u TAG"), (1, "SCHEMA t TEXT u TAG v TAG")] {
        cluster.schema = super::schema(definition);
        cluster.define(id);
    }
    assert_eq!(cluster.status().memory_bytes, bytes, "the former index still takes its memory");
    for n in 200..300 {
        assert_eq!((cluster.status().documents, cluster.status().is_listing()), (n, false));
        cluster.run(&format!("HSET k{n} t word"));
        cluster.work(1);
    }
    cluster.finish_work();
}

#[test]
fn an_invalid_write_during_a_build_is_one_failure() {
    let mut cluster = Cluster::new(1, "SCHEMA n NUMERIC");
    cluster.run("HSET a n 1");
    cluster.restart();
    cluster.run("HSET b n text");
    cluster.finish_work();
    assert_eq!((cluster.status().documents, cluster.status().failures.count), (1, 1));
}

#[test]
fn compaction_moves_values_that_an_index_shares_and_changes_no_result() {
    use base::database::Hashes;
    let mut cluster = numbered(300);
    (0..300).for_each(|n| cluster.run(&format!("HSET k{n} long {}", "x".repeat(5000))));
    let addresses = |cluster: &mut Cluster| {
        let database = cluster.shards[0].keyspace.database(DATABASE, cluster.now);
        let hash = |n| database.hash(format!("k{n}").as_bytes()).unwrap().unwrap();
        Vec::from_iter((0..300).map(|n| hash(n).get(b"long", cluster.now).unwrap().as_ptr().addr()))
    };
    let results = |cluster: &mut Cluster| {
        let found = ["common", "word7*", "@id:{42}", "@n:[10 20]"].map(|it| cluster.search(it, "RETURN 1 n"));
        (found, cluster.shards[0].indexes.memory_bytes(None))
    };
    let before = results(&mut cluster);
    for has_fork in [true, false] {
        let fork = has_fork.then(|| begin(&mut cluster, "FT.SEARCH index common"));
        let (mut cursor, mut moved, mut has_ended) = (Default::default(), 0, false);
        while !has_ended {
            let (old, shard) = (addresses(&mut cluster), &mut cluster.shards[0]);
            has_ended = shard.indexes.compact(&mut shard.keyspace, &mut cursor, &mut 50_000);
            let count = old.iter().zip(addresses(&mut cluster)).filter(|(old, new)| *old != new).count();
            assert!(count <= 10, "{count} values in one step");
            moved += count;
        }
        assert_eq!(moved, if fork.is_some() { 0 } else { 300 }, "a copy beside a fork would add memory");
        assert_eq!(results(&mut cluster), before);
    }
    (0..300).for_each(|n| cluster.run(&format!("DEL k{n}")));
    assert_eq!(results(&mut cluster).1, 0);
}
