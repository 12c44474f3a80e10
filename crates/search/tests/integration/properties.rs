//! Compares searches with a scan of all documents, after random writes, rollbacks, expiries and splits.

use super::{Cluster, DATABASE, words};
use proptest::prelude::*;
use resp::Protocol;
use std::collections::BTreeMap;

const DEFINITION: &str = "PREFIX 1 {k SCHEMA text TEXT NOSTEM tag TAG number NUMERIC";
const WORDS: [&str; 6] = ["red", "rest", "green", "grey", "blue", "the"];
const KEYS: usize = 24;

#[derive(Clone, Debug)]
enum Step {
    Write(Write),
    Aborted(Vec<Write>),
    Flush,
    Wait(u64),
    Split(usize),
    Work(usize),
    Restart,
    Compact(u64),
}

/// A command, with `%` for its key.
type Write = (usize, String);

#[derive(Clone, Debug)]
enum Query {
    Word(&'static str),
    Prefix(&'static str),
    Phrase(&'static str, &'static str),
    Tag(&'static str),
    Range(i32, i32),
    Not(Box<Query>),
    And(Box<Query>, Box<Query>),
    Or(Box<Query>, Box<Query>),
}

type Hash = BTreeMap<String, String>;

impl Query {
    fn text(&self) -> String {
        match self {
            Query::Word(word) => word.to_string(),
            Query::Prefix(word) => format!("@text:{}*", &word[..2]),
            Query::Phrase(first, second) => format!("\"{first} {second}\""),
            Query::Tag(tag) => format!("@tag:{{{tag}}}"),
            Query::Range(min, max) => format!("@number:[{min} ({max}]"),
            Query::Not(part) => format!("-({})", part.text()),
            Query::And(one, other) => format!("({} {})", one.text(), other.text()),
            Query::Or(one, other) => format!("({} | {})", one.text(), other.text()),
        }
    }

    fn matches(&self, hash: &Hash) -> bool {
        let parts = |field: &str| -> Vec<&str> {
            hash.get(field).into_iter().flat_map(|text| text.split(',')).collect()
        };
        let words: Vec<&str> = parts("text").into_iter().filter(|word| *word != "the").collect();
        match self {
            Query::Word(word) => words.contains(word),
            Query::Prefix(word) => words.iter().any(|own| own[..2] == word[..2]),
            Query::Phrase(first, second) => words.windows(2).any(|pair| pair == [*first, *second]),
            Query::Tag(tag) => parts("tag").contains(tag),
            Query::Range(min, max) => number_of(hash).flatten().is_some_and(|it| (*min..*max).contains(&it)),
            Query::Not(part) => !part.matches(hash),
            Query::And(one, other) => one.matches(hash) && other.matches(hash),
            Query::Or(one, other) => one.matches(hash) || other.matches(hash),
        }
    }
}

/// `Some(None)` if it is invalid.
fn number_of(hash: &Hash) -> Option<Option<i32>> {
    hash.get("number").map(|text| text.parse().ok())
}

fn queries() -> impl Strategy<Value = Query> {
    let word = || prop::sample::select(&WORDS[..5]);
    let leaf = prop_oneof![
        word().prop_map(Query::Word),
        word().prop_map(Query::Prefix),
        (word(), word()).prop_map(|(first, second)| Query::Phrase(first, second)),
        word().prop_map(Query::Tag),
        (-5..5, -5..9).prop_map(|(min, max)| Query::Range(min, max)),
    ];
    leaf.prop_recursive(3, 12, 2, |part| {
        let part = move || part.clone().prop_map(Box::new);
        prop_oneof![
            part().prop_map(Query::Not),
            (part(), part()).prop_map(|(one, other)| Query::And(one, other)),
            (part(), part()).prop_map(|(one, other)| Query::Or(one, other)),
        ]
    })
}

fn writes() -> impl Strategy<Value = Write> {
    let list = || prop::collection::vec(prop::sample::select(&WORDS[..]), 1..5).prop_map(|all| all.join(","));
    let others = [
        "HDEL % text",
        "HINCRBY % number 2",
        "HSET % number invalid",
        "HSET % padding `a value so long that the hash is no longer packed: ................................`",
        "DEL %",
        "SET % text",
        "PEXPIRE % 20",
        "PERSIST %",
        "HPEXPIRE % 10 FIELDS 1 tag",
        "RENAME % %x",
        "RENAME %x %",
        "COPY % %x REPLACE",
    ];
    let command = prop_oneof![
        (list(), list(), -5..5)
            .prop_map(|(text, tag, number)| format!("HSET % text {text} tag {tag} number {number}")),
        list().prop_map(|text| format!("HSET % text {text}")),
        prop::sample::select(others.to_vec()).prop_map(String::from),
    ];
    (0..KEYS, command)
}

fn steps() -> impl Strategy<Value = Step> {
    prop_oneof![
        80 => writes().prop_map(Step::Write),
        8 => prop::collection::vec(writes(), 1..4).prop_map(Step::Aborted),
        1 => Just(Step::Flush),
        5 => (1..15u64).prop_map(Step::Wait),
        2 => (0..9usize).prop_map(Step::Split),
        3 => (0..5000usize).prop_map(Step::Work),
        10 => (0..500usize).prop_map(Step::Work),
        1 => Just(Step::Restart),
        3 => (1..2000u64).prop_map(Step::Compact),
    ]
}

fn all_keys() -> Vec<String> {
    let mut keys: Vec<_> =
        (0..KEYS).flat_map(|key| ["", "x"].map(|end| format!("{{k{key}}}{end}"))).collect();
    keys.sort();
    keys
}

impl Cluster {
    fn take(&mut self, step: &Step) {
        match step {
            Step::Write((key, command)) => self.run(&command.replace('%', &format!("{{k{key}}}"))),
            Step::Aborted(writes) => {
                let keys = all_keys();
                let keys = || keys.iter().map(|key| (DATABASE, key.as_bytes()));
                self.shards.iter_mut().for_each(|shard| shard.keyspace.begin_undoable(keys()));
                writes.iter().for_each(|write| self.take(&Step::Write(write.clone())));
                for shard in &mut self.shards {
                    let undo = shard.keyspace.end_undoable();
                    shard.indexes.follow(&mut shard.keyspace);
                    shard.keyspace.rollback(undo);
                }
            }
            Step::Flush => {
                for shard in &mut self.shards {
                    base::database::Database::clear(&mut shard.keyspace.database(DATABASE, self.now));
                }
            }
            Step::Wait(millis) => self.now.0 += millis,
            Step::Split(shard) => self.split(shard % self.shards.len()),
            Step::Work(steps) => self.work(*steps),
            Step::Restart => self.restart(),
            Step::Compact(step_bytes) => {
                for shard in &mut self.shards {
                    let mut cursor = Default::default();
                    while !shard.indexes.compact(&mut shard.keyspace, &mut cursor, &mut { *step_bytes }) {}
                }
            }
        }
    }

    /// The hashes that belong into the index, read from the keyspaces.
    fn scan(&mut self) -> Vec<(String, Hash)> {
        let mut all = Vec::new();
        for key in all_keys() {
            for shard in &mut self.shards {
                let (mut db, mut reply) = (shard.keyspace.database(DATABASE, self.now), Vec::new());
                let (args, writer) =
                    ([b"HGETALL", key.as_bytes()], resp::Writer::new(&mut reply, Protocol::Resp2));
                let context = &mut command::Context::new(&mut db, DATABASE, &args, writer);
                _ = command::run(command::resolve(&args).expect("the command exists"), context);
                let reply = super::parse(&reply);
                let pairs = reply.elements().unwrap_or_default().chunks(2);
                let hash: Hash = pairs.map(|pair| (super::text(&pair[0]), super::text(&pair[1]))).collect();
                all.extend((!hash.is_empty() && number_of(&hash) != Some(None)).then(|| (key.clone(), hash)));
            }
        }
        all
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 128, ..ProptestConfig::default() })]

    #[test]
    fn searches_agree_with_a_scan(rounds in prop::collection::vec((prop::collection::vec(steps(), 0..40), queries()), 1..6), inline_bytes_max in prop::sample::select(&[0, 30, 1000][..])) {
        let mut cluster = Cluster::with_inline_bytes_max(1, DEFINITION, inline_bytes_max);
        let mut alone = Cluster::new(1, DEFINITION);
        for (steps, query) in rounds {
            steps.iter().for_each(|step| cluster.take(step));
            steps.iter().filter(|step| !matches!(step, Step::Split(_))).for_each(|step| alone.take(step));
            while cluster.status().is_building() {
                cluster.work(1);
            }
            let matches = cluster.scan().into_iter().filter(|(_, hash)| query.matches(hash));
            let expected: Vec<String> = matches.map(|(key, _)| key).collect();
            prop_assert_eq!(cluster.keys(&query.text(), "DIALECT 2"), expected.join(" "), "{}", query.text());

            // Scores and their order depend neither on the shards nor on the index's past.
            alone.restart();
            alone.finish_work();
            let options = "WITHSCORES RETURN 3 text tag number LIMIT 1 5 DIALECT 2";
            prop_assert_eq!(cluster.search(&query.text(), options), alone.search(&query.text(), options));
        }
    }

    #[test]
    fn no_query_panics(query in r#"([-~|(){}\[\]"'*%\\:;$@= ]|@text:|@tag:\{|@number:\[|=>|w'|red|1|地){0,12}"#, dialect in 1..3) {
        let mut cluster = Cluster::new(1, DEFINITION);
        cluster.run("HSET {k} text red,地 tag red number 1");
        let options = format!("PARAMS 2 red 1 DIALECT {dialect}");
        let reply = cluster.call(Protocol::Resp3, &[&[&b"FT.SEARCH"[..], b"index", query.as_bytes()], &words(&options)[..]].concat());
        prop_assert!(matches!(reply, resp::Frame::Map(_)) || reply.error().is_some_and(|it| it.starts_with("ERR ")));
    }
}
