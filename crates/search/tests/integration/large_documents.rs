//! Documents that are indexed in pieces.

use super::{Cluster, INDEX};
use base::Rng;

const DEFINITION: &str = "ON JSON SCHEMA $.title AS title TEXT WEIGHT 2 $.lines[*] AS body TEXT INDEXEMPTY \
    $.tags AS tags TAG SEPARATOR , $.numbers[*] AS numbers NUMERIC";
const PARTS: [&str; 12] = ["red", "Running", "the", " ", " ", "\n", "\\", ",", "，", "é", "地", "球"];

fn text(rng: &mut Rng, parts: &[&str], count: u64) -> String {
    (0..rng.below(count)).map(|_| parts[rng.below(parts.len() as u64) as usize]).collect()
}

fn document(rng: &mut Rng) -> String {
    let size = if rng.chance(1, 3) { 5 } else { 5000 };
    let lines = [text(rng, &PARTS, size), text(rng, &PARTS[10..], size), text(rng, &PARTS, 2)];
    let (title, tags) = (text(rng, &PARTS, 5), text(rng, &["a", "b", ",", ", "], size));
    let numbers: Vec<u64> = (0..rng.below(size / 3)).map(|_| rng.below(3000)).collect();
    format!(r#"{{"title":{title:?},"lines":{lines:?},"tags":{tags:?},"numbers":{numbers:?}}}"#)
}

#[test]
fn pieces_give_the_same_results_as_one_step() {
    let mut both = [100, usize::MAX].map(|bytes| Cluster::with_inline_bytes_max(1, DEFINITION, bytes));
    let rng = &mut Rng::new(1);
    for round in 0..80 {
        let (key, whole, title) = (format!("k{}", rng.below(4)), document(rng), format!(r#""red{round}""#));
        let command = match rng.below(6) {
            0 => vec!["DEL", &key],
            1 => vec!["JSON.SET", &key, "$.title", &title],
            2 => vec!["JSON.SET", &key, "$.numbers", "[7]"],
            _ => vec!["JSON.SET", &key, "$", &whole],
        };
        let steps = rng.below(400_000) as usize;
        let query = ["run*", "red | 地球", "@tags:{aba|bbbbb}", "@numbers:[5 7]", "-red*"][round % 5];
        let scorer = ["BM25", "TFIDF"][round % 2];
        let [sliced, inline] = both.each_mut().map(|cluster| {
            cluster.run_args(&command.iter().map(|arg| arg.as_bytes()).collect::<Vec<_>>());
            cluster.work(steps);
            cluster.search(query, &format!("NOCONTENT WITHSCORES SCORER {scorer} DIALECT 2"))
        });
        assert!(sliced == inline && sliced.starts_with('['), "round {round}: {sliced} {inline}");
    }
    let [sliced, inline] = both.each_mut().map(|cluster| {
        cluster.finish_work();
        cluster.status()
    });
    assert_eq!(sliced, inline);
    both[0].run("DEL k0; DEL k1; DEL k2; DEL k3");
    both[0].finish_work();
    assert_eq!(both[0].status().memory_bytes, 0);
}

#[test]
fn a_write_leaves_a_long_text_to_the_slices() {
    let mut cluster = Cluster::new(1, "SCHEMA body TEXT NOSTEM views NUMERIC");
    let body: String = (0..30_000).map(|n| format!("w{n} ")).collect();
    cluster.run_args(&[b"HSET", b"k", b"body", body.as_bytes()]);
    assert_eq!((cluster.status().documents, cluster.status().terms), (1, 0));
    assert_eq!(cluster.keys("w29999", ""), "k");
    cluster.work(100_000);
    assert!((1..3000).contains(&cluster.status().terms));
    cluster.finish_work();
    cluster.run("HINCRBY k views 1");
    assert_eq!(cluster.status().terms, 30_000);
    assert!(!cluster.shards[0].indexes.has_work(), "its text is the same");
    cluster.run("DEL k");
    assert_eq!((cluster.status().documents, cluster.status().terms), (0, 30_000));
    assert_eq!(cluster.keys("w29999", ""), "");
}

#[test]
fn one_step_indexes_only_some_of_many_texts() {
    let mut cluster = Cluster::with_inline_bytes_max(1, "SCHEMA body TEXT NOSTEM", 10_000);
    for key in 0..40 {
        let body: String = (0..1000).map(|n| format!("k{key:02}w{n:03} ")).collect();
        cluster.run_args(&[b"HSET", format!("k{key}").as_bytes(), b"body", body.as_bytes()]);
    }
    assert_eq!(cluster.status().terms, 19_000);
    cluster.restart();
    cluster.work(1);
    while cluster.status().is_listing() {
        cluster.work(1);
    }
    assert_eq!((cluster.status().documents, cluster.status().terms), (40, 0));
    cluster.work(1);
    assert!((1..=8000).contains(&cluster.status().terms));
    cluster.finish_work();
    let whole = cluster.status().memory_bytes;
    (0..39).for_each(|key| cluster.run(&format!("DEL k{key}")));
    assert_eq!(cluster.status().terms, 39_000);
    assert!(
        cluster.status().memory_bytes.abs_diff(whole / 40) < whole / 400,
        "eviction sees the memory as freed"
    );
    assert_eq!(cluster.keys("k00w000 | k38w000 | k39w000", ""), "k39");
}

#[test]
fn searches_wait_for_a_large_backlog() {
    let mut cluster = Cluster::new(1, "SCHEMA body TEXT");
    cluster.run_args(&[b"HSET", b"k", b"body", "something ".repeat(250_000).as_bytes()]);
    assert!(cluster.status().is_building() && cluster.status().progress() < 1.0);
    let shard = &mut cluster.shards[0];
    assert!(shard.indexes.fork(INDEX, &mut shard.keyspace, cluster.now).is_none());
    cluster.finish_work();
    assert_eq!(cluster.keys("something", ""), "k");
}

#[test]
fn a_cut_loses_no_word_and_no_pair() {
    let ideographs: String = (0x4e00..0x6000).filter_map(char::from_u32).collect();
    let mut cluster = Cluster::new(1, "SCHEMA body TEXT");
    cluster.run_args(&[b"HSET", b"k", b"body", ideographs.as_bytes()]);
    assert_eq!(cluster.status().terms, 2 * 0x1200 - 1);
}

#[test]
fn a_very_long_word_is_not_stemmed() {
    let (mut cluster, long) = (Cluster::new(1, "SCHEMA body TEXT"), "ay".repeat(70));
    cluster.run(&format!("HSET k body {long}books,notebooks"));
    assert_eq!(cluster.keys(&format!("{long}books notebook"), ""), "k");
    assert_eq!(cluster.keys(&format!("{long}book"), ""), "");
}
