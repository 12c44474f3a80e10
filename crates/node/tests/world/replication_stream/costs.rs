//! A small change to a large value is streamed as small commands: alone, in a script, and in a transaction
//! over several shards.

use super::{assert_replay_matches, attach_replica};
use crate::common::{Connection, World, request};
use base::Duration;

/// The elements of each value. Even the smallest of these values takes ten times `BYTES_MAX`.
const ELEMENTS: usize = 3000;
const BYTES_MAX: usize = 600;

/// A command that makes `k0` large, with `@` for each number; and small changes of that value.
const CASES: &[(&str, &str)] = &[
    (
        "APPEND k0 @-@-@",
        "APPEND k0 x; SETRANGE k0 9 x; SETBIT k0 99 1; BITFIELD k0 OVERFLOW SAT INCRBY i64 64 1",
    ),
    (
        "APPEND k0 @-@-@",
        "PEXPIRE k0 9000000; GETEX k0 PERSIST; COPY k0 {k0}b REPLACE; COPY k0 k0 DB 1 REPLACE",
    ),
    ("PFADD k0 @ a@ b@", "PFADD k0 one two three; PFMERGE k0 {k0}none"),
    (
        "RPUSH k0 @",
        "LINSERT k0 AFTER 700 x; LINSERT k0 BEFORE 1000 x; LREM k0 -1 x; LTRIM k0 2 -3; LMOVE k0 k1 RIGHT LEFT",
    ),
    ("SADD k0 m@", "SPOP k0 2; SMOVE k0 k1 m7"),
    (
        "HSET k0 @ 1",
        "HINCRBYFLOAT k0 1 0.5; HEXPIRE k0 9000 FIELDS 1 v0; HSETEX k0 EX 9000 FIELDS 1 v1 1; HINCRBY k0 v1 1",
    ),
    ("ZADD k0 0 m@", "ZREMRANGEBYLEX k0 [m1 (m2; ZPOPMAX k0 100; ZINCRBY k0 1 m5"),
    (
        "XADD k0 1-@ f v",
        "XGROUP CREATE k0 g 0; XREADGROUP GROUP g c COUNT 1 STREAMS k0 >; XCLAIM k0 g d 0 1-1; XAUTOCLAIM k0 g c 0 0 COUNT 1; \
         XNACK k0 g FAIL IDS 1 1-9; XACK k0 g 1-1 1-2; XTRIM k0 MAXLEN 1 ACKED; XSETID k0 5-0; XGROUP DELCONSUMER k0 g c",
    ),
    (
        r#"JSON.MERGE k0 $ {"m@":[1,2],"n":{"a":[1,2,3,4,5,6,7,8,9],"x":1,"s":""}}"#,
        r#"JSON.NUMINCRBY k0 $..x 1; JSON.ARRPOP k0 $.n.a 2; JSON.STRAPPEND k0 $..s "z"; JSON.MERGE k0 $ {"m7":null,"new":1}"#,
    ),
    ("BF.ADD k0 @", "BF.MADD k0 one two three; BF.INSERT k0 ITEMS four"),
];

/// The ways to send the command `@`.
const WAYS: [&str; 3] =
    ["@", "EVAL return{redis.pcall(unpack(ARGV))} 0 @", "MULTI; MSET a 1 b 1 c 1; @; EXEC"];

fn send(world: &mut World, client: Connection, command: &str) {
    world.send(client, &request(&Vec::from_iter(command.split(' '))));
}

#[test]
fn small_changes_of_large_values_are_streamed_as_small_commands() {
    for ((fill, changes), way) in CASES.iter().flat_map(|case| WAYS.map(|way| (case, way))) {
        let mut world = World::cluster(3);
        let (client, replica) = (world.connect(1), attach_replica(&mut world, 2));
        (1..=ELEMENTS).for_each(|number| send(&mut world, client, &fill.replace('@', &number.to_string())));
        world.run_for(Duration::from_secs(3));
        assert!(!world.take(client).contains("-ERR"), "{fill}");
        for change in changes.split("; ") {
            let before = world.client(replica).bytes.len();
            way.split("; ").for_each(|command| send(&mut world, client, &command.replace('@', change)));
            world.run_for(Duration::from_millis(300));
            let (replies, bytes) = (world.take(client), world.client(replica).bytes.len() - before);
            assert!(
                !replies.contains("-ERR") && bytes <= BYTES_MAX,
                "{way}: {change} sends {bytes} bytes: {replies:.99}"
            );
        }
        assert_replay_matches(&mut world, replica, &[0, 1], 0);
    }
}
