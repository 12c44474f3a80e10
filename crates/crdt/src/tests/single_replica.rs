use super::*;
use base::Rng;

/// K stands for a key, V for a value, N for a number, F for a field or a member.
const COMMANDS: &str = "SET K V;SET K N;SET K N EX 1;SET K V KEEPTTL;SETEX K 1 V;MSET K V K N;GETSET K V;GETDEL K;GETEX K PX 700;GETEX K PERSIST;\
APPEND K V;SETRANGE K N V;INCR K;INCRBY K N;DECRBY K N;INCRBYFLOAT K 1.5;INCRBYFLOAT K -0.1;SETBIT K N 1;BITOP XOR K K K;\
BITFIELD K INCRBY u8 N N;PFADD K F F;PFMERGE K K K;DEL K;DEL K K;UNLINK K;EXPIRE K 1;PEXPIRE K 900;PEXPIRE K 0;PERSIST K;RENAME K K;\
RENAMENX K K;COPY K K;COPY K K REPLACE;SADD K F F F;SREM K F F;SPOP K;SPOP K 2;SMOVE K K F;SINTERSTORE K K K;SUNIONSTORE K K K;\
HSET K F V F V;HSET K F N;HSETNX K F V;HDEL K F F;HINCRBY K F 3;HINCRBYFLOAT K F 1.5;HPEXPIRE K 800 FIELDS 1 F;HPERSIST K FIELDS 1 F;\
ZADD K N F N F;ZADD K GT N F;ZADD K INCR N F;ZINCRBY K 2.5 F;ZINCRBY K 0.1 F;ZINCRBY K inf F;ZREM K F F;ZPOPMIN K;ZUNIONSTORE K 2 K K;\
ZREMRANGEBYRANK K 0 0;GEOADD K 13.3 38.1 F;FLUSHDB;GET K;TYPE K;TTL K;HGETALL K;SMEMBERS K;ZRANGE K 0 -1 WITHSCORES;\
PFCOUNT K K;HRANDFIELD K -3;SRANDMEMBER K 2;STRLEN K;EXISTS K K;OBJECT ENCODING K";

/// Few fields, so that their TTLs often meet other changes.
pub(super) const FIELD_TTLS: &str = "HSET k0 a N;HINCRBY k0 a 3;HINCRBY k0 a 1;HINCRBY k0 b 1;HDEL k0 a;HDEL k0 b;DEL K;\
HPEXPIRE k0 300 FIELDS 2 a b;HPEXPIRE k0 200 NX FIELDS 1 b;HGETEX k0 PX 900 FIELDS 1 a;HPERSIST k0 FIELDS 1 a;\
HSETEX k0 PX 400 FIELDS 1 a N;HSETEX K KEEPTTL FIELDS 1 a N;EXPIRE K 1;SADD K F;SET K V PX 300 NX";

pub(super) fn random_command(rng: &mut Rng, table: &str) -> String {
    let commands: Vec<&str> = table.split(';').collect();
    let args = rng.pick(&commands).expect("there are some").split(' ').map(|arg| match arg {
        "K" => format!("k{}", rng.below(5)),
        "V" => format!("v{}", rng.below(5)),
        "N" => rng.below(9).to_string(),
        "F" => rng.below(5).to_string(),
        arg => arg.to_string(),
    });
    args.collect::<Vec<_>>().join(" ")
}

#[test]
fn single_replica_matches_a_plain_keyspace() {
    for seed in 0..180 {
        let mut rng = Rng::new(seed);
        let mut replica =
            [Replica::new, Replica::with_generations, Replica::with_field_ttls][seed as usize % 3](1);
        let table = if seed < 120 { COMMANDS } else { FIELD_TTLS };
        let mut plain = Keyspace::new(HASH_KEY);
        for step in 0..400 {
            let line = random_command(&mut rng, table);
            // Make flushes rare.
            if line == "FLUSHDB" && rng.chance(9, 10) {
                continue;
            }
            let now = replica.materialized.now;
            let expected = if line == "FLUSHDB" {
                plain.database(DATABASE, now).clear();
                replica.clear();
                None
            } else {
                Some(run(&mut plain.database(DATABASE, now), &line, 7))
            };
            if let Some(expected) = expected {
                assert_eq!(replica.call(&line), expected, "{seed} {step}: {line}");
            }
            assert_eq!(replica.visible(), visible(&mut plain, now), "{seed} {step}: {line}");
            if rng.chance(1, 3) {
                replica.store.take_delta();
            }
            if rng.chance(1, 20) {
                replica.materialized.now = now.plus(rng.below(1_000));
                let now = replica.materialized.now;
                assert_eq!(replica.visible(), visible(&mut plain, now), "{seed} {step}: later");
                // Expired keys read the same before and after their removal.
                if rng.chance(1, 2) {
                    replica.remove_expired();
                    assert!(replica.materialized.keyspace.next_expiry().is_none_or(|next| next > now));
                    assert!(replica.store.next_expiry().is_none_or(|next| next > now));
                    replica.store.take_delta();
                    replica.collect(None);
                }
            }
        }
        replica.check();
    }
}

#[test]
fn local_deletes_leave_no_state() {
    let mut replica = Replica::new(1);
    replica.run_batch(&[
        "SET a 1",
        "INCR a",
        "INCR b",
        "HSET c f 1",
        "HINCRBY c f 2",
        "SADD d x y",
        "ZINCRBY e 1 x",
        "EXPIRE d 9",
    ]);
    assert_ne!(replica.store.stats().elements, 0);
    replica.run_batch(&["DEL a b c d", "ZREM e x"]);
    let stats = replica.store.stats();
    assert_eq!((stats.keys, stats.elements, stats.gaps, stats.conflicts), (0, 0, 0, 0));
    assert_eq!(replica.store.next_expiry(), None);
}

#[test]
fn compaction_takes_bounded_steps_and_changes_no_state() {
    let (mut rng, mut replica) = (Rng::new(1), Replica::new(1));
    (0..300).for_each(|_| _ = replica.call(&random_command(&mut rng, COMMANDS)));
    for number in 0..200 {
        replica.call(&format!("HSET large {number} {}", "v".repeat(1000)));
        replica.call(&format!("SADD set-{number} {}", "v".repeat(1000)));
    }
    replica.step();
    let (before, mut cursor) = (replica.state(), Default::default());
    let steps = (1..1000).find(|_| replica.store.compact(&mut cursor, &mut 10_000));
    assert!(steps.is_some_and(|steps| (35..60).contains(&steps)), "{steps:?}");
    assert_eq!(replica.state(), before);
    replica.check();
}
