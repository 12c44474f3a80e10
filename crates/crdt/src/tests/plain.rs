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

pub(super) fn chosen(rng: &mut Rng, table: &str) -> String {
    let commands: Vec<&str> = table.split(';').collect();
    let words = rng.pick(&commands).expect("there are some").split(' ').map(|word| match word {
        "K" => format!("k{}", rng.below(5)),
        "V" => format!("v{}", rng.below(5)),
        "N" => rng.below(9).to_string(),
        "F" => rng.below(5).to_string(),
        word => word.to_string(),
    });
    words.collect::<Vec<_>>().join(" ")
}

#[test]
fn a_copy_alone_answers_and_keeps_what_any_database_does() {
    for seed in 0..60 {
        let mut rng = Rng::new(seed);
        let (mut copy, mut plain) = (Copy::new(1), Keyspace::new(HASH_KEY));
        for step in 0..400 {
            let words = chosen(&mut rng, COMMANDS);
            // What is cleared is rarely all there is.
            if words == "FLUSHDB" && rng.chance(9, 10) {
                continue;
            }
            let now = copy.shown.now;
            let expected = if words == "FLUSHDB" {
                plain.database(DATABASE, now).clear();
                copy.clear();
                None
            } else {
                Some(run(&mut plain.database(DATABASE, now), &words, 7))
            };
            if let Some(expected) = expected {
                assert_eq!(copy.ask(&words), expected, "{seed} {step}: {words}");
            }
            assert_eq!(copy.visible(), visible(&mut plain, now), "{seed} {step}: {words}");
            if rng.chance(1, 3) {
                copy.store.take_delta();
            }
            if rng.chance(1, 20) {
                copy.shown.now = now.plus(rng.below(1_000));
                let now = copy.shown.now;
                assert_eq!(copy.visible(), visible(&mut plain, now), "{seed} {step}: later");
                // Hidden is as good as removed, until it is.
                if rng.chance(1, 2) {
                    copy.remove_expired();
                    assert!(copy.shown.keyspace.next_expiry().is_none_or(|next| next > now));
                    assert!(copy.store.next_expiry().is_none_or(|next| next > now));
                }
            }
        }
        copy.check();
    }
}

#[test]
fn nothing_is_left_of_what_was_deleted_here() {
    let mut copy = Copy::new(1);
    copy.does(&[
        "SET a 1",
        "INCR a",
        "INCR b",
        "HSET c f 1",
        "HINCRBY c f 2",
        "SADD d x y",
        "ZINCRBY e 1 x",
        "EXPIRE d 9",
    ]);
    assert_ne!(copy.store.census().elements, 0);
    copy.does(&["DEL a b c d", "ZREM e x"]);
    let census = copy.store.census();
    assert_eq!((census.keys, census.elements, census.gaps, census.conflicts), (0, 0, 0, 0));
    assert_eq!(copy.store.next_expiry(), None);
}
