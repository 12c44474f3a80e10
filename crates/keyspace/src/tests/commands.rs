//! Commands that have a faster way for some forms of a value give the same results for all forms.

use super::{NOW, ONE, shard, write_during_snapshot};
use crate::Keyspace;
use base::Rng;
use base::database::{Database, Expiry};
use resp::{Protocol, Writer};
use std::collections::BTreeMap;

fn run(keyspace: &mut Keyspace, line: &str) -> String {
    let (args, mut reply) = (Vec::from_iter(line.split_whitespace().map(str::as_bytes)), Vec::new());
    let (spec, mut db) = (command::resolve(&args).expect("a command"), keyspace.database(ONE, NOW));
    let writer = Writer::new(&mut reply, Protocol::Resp2);
    command::run(spec, &mut command::Context::new(&mut db, ONE, &args, writer)).expect("it succeeds");
    String::from_utf8(reply).expect("the arguments are text")
}

#[test]
fn sorted_set_algebra_matches_a_map_for_every_pair_of_forms() {
    let (mut keyspace, mut rng) = (shard(), Rng::new(1));
    let (mut inputs, shapes) =
        (Vec::new(), [0, 2, 6, 30, 400].into_iter().flat_map(|n| [(n, true), (n, false)]));
    for (key, (count, is_sorted)) in shapes.enumerate() {
        let mut scores = BTreeMap::new();
        for _ in 0..count {
            let (member, score) =
                (rng.below(count + 3).to_string(), if is_sorted { rng.below(9) } else { 1 });
            let line = if is_sorted {
                format!("ZADD {key} {score} {member}")
            } else {
                format!("SADD {key} {member}")
            };
            run(&mut keyspace, &line);
            scores.insert(member, score);
        }
        inputs.push((key, scores));
    }
    for ((a, left), (b, right)) in inputs.iter().flat_map(|a| inputs.iter().map(move |b| (a, b))) {
        // Each operation says which members it keeps, by whether the two inputs have them.
        for (name, keeps) in
            [("ZUNION", [true; 3]), ("ZINTER", [false, false, true]), ("ZDIFF", [true, false, false])]
        {
            let kept = left.keys().chain(right.keys()).filter_map(|member| {
                let (left, right) = (left.get(member), right.get(member));
                let is_kept = keeps[usize::from(left.is_some()) + 2 * usize::from(right.is_some()) - 1];
                is_kept.then(|| (left.into_iter().chain(right).sum::<u64>(), member))
            });
            let mut kept = Vec::from_iter(kept);
            kept.sort();
            kept.dedup();
            let pairs = kept.iter().map(|(score, member)| format!("{member} {score}"));
            let expected = Vec::from_iter(pairs).join(" ");
            run(&mut keyspace, &format!("{name}STORE result 2 {a} {b}"));
            for line in [format!("{name} 2 {a} {b} WITHSCORES"), "ZRANGE result 0 -1 WITHSCORES".into()] {
                let reply = run(&mut keyspace, &line);
                let words = Vec::from_iter(reply.lines().skip(2).step_by(2));
                assert_eq!(words.join(" "), expected, "{name} {a} {b}");
            }
            if name == "ZINTER" {
                assert_eq!(
                    run(&mut keyspace, &format!("ZINTERCARD 2 {a} {b}")),
                    format!(":{}\r\n", kept.len())
                );
            }
            keyspace.check();
        }
    }
}

#[test]
fn editing_a_string_in_place_equals_storing_an_edited_copy() {
    for length in [1, 12_304, 100_000] {
        let (mut edited, mut stored, mut model) = (shard(), shard(), vec![7; length]);
        for keyspace in [&mut edited, &mut stored] {
            keyspace.database(ONE, NOW).put_string(b"k", &model, Expiry::At(NOW.plus(9)));
        }
        write_during_snapshot(&mut edited, |edited| {
            edited.database(ONE, NOW).edit_string(b"k", &mut |bytes| bytes[length / 2] += 1);
            edited.database(ONE, NOW).edit_string(b"missing", &mut |_| panic!("there is no string"));
            model[length / 2] += 1;
            stored.set_revision(edited.revision());
            stored.database(ONE, NOW).put_string(b"k", &model, Expiry::Keep);
            assert_eq!((edited.digest(), edited.memory_bytes()), (stored.digest(), stored.memory_bytes()));
        });
    }
}
