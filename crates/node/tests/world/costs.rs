//! The cost of a command follows its change, and not the size of the data. Work is counted, never timed: as
//! allocated bytes, written bytes and log entries.

use crate::allocations::allocated_bytes;
use crate::common::{Connection, World, config, request};
use base::Duration;
use node::Config;
use resp::Frame;

fn cluster(nodes: u64, config: Config) -> World {
    let mut world = World::cluster_with(nodes, config);
    world.skips_checks = true;
    world
}

/// Sends commands at once, and returns their replies.
fn pipeline(world: &mut World, client: Connection, commands: &[Vec<&str>]) -> Vec<Frame> {
    world.send(client, &commands.iter().flat_map(|args| request(args)).collect::<Vec<_>>());
    let (mut bytes, mut replies) = (Vec::new(), Vec::new());
    while replies.len() < commands.len() {
        world.run_until_idle();
        if world.client(client).bytes.is_empty() {
            world.run_for(Duration::from_millis(1));
        }
        bytes.append(&mut world.client(client).bytes);
        let mut parsed = 0;
        while let Some((frame, length)) = Frame::parse(&bytes[parsed..]).expect("a valid reply") {
            assert!(!matches!(frame, Frame::Error(_)), "{:?}: {frame:?}", commands[replies.len()].first());
            replies.push(frame);
            parsed += length;
        }
        bytes.drain(..parsed);
    }
    replies
}

fn written_bytes(world: &World) -> u64 {
    world.members.values().map(|member| member.disk.written_bytes()).sum()
}

/// A key on another shard than `key`.
fn key_apart_from(world: &World, key: &str) -> String {
    let mut others = (0..).map(|number| format!("other{number}"));
    others.find(|other| world.shard_of(other).0 != world.shard_of(key).0).expect("there are several shards")
}

/// For each type: the Lua that adds element `i` to `KEYS[1]`, and commands that touch little of it.
const TYPES: &[(&str, &[&str])] = &[
    (
        "'APPEND', KEYS[1], string.rep('x', 100)",
        &[
            "BITFIELD @ INCRBY u8 0 1",
            "SETBIT @ 9 1",
            "GETBIT @ 9",
            "SETRANGE @ 3 abc",
            "GETRANGE @ 3 9",
            "APPEND @ x",
            "STRLEN @",
            "BITCOUNT @ 0 9",
            "BITPOS @ 1",
            "EXPIRE @ 1000000",
            "PERSIST @",
            "SET @ x NX",
            "DELEX @ IFEQ x",
            "MEMORY USAGE @",
            "COPY @ {@}copy REPLACE",
        ],
    ),
    (
        "'RPUSH', KEYS[1], i .. string.rep('x', 40)",
        &[
            "LPUSH @ x",
            "LPOP @",
            "LINDEX @ 5",
            "LSET @ 5 x",
            "LRANGE @ 0 3",
            "LMOVE @ @ LEFT RIGHT",
            "LTRIM @ 0 -1",
        ],
    ),
    (
        "'SADD', KEYS[1], i .. string.rep('x', 40)",
        &["SADD @ x", "SREM @ x", "SISMEMBER @ x", "SRANDMEMBER @ 3", "SSCAN @ 0", "SPOP @"],
    ),
    (
        "'HSET', KEYS[1], i, string.rep('x', 40)",
        &[
            "HINCRBY @ n 1",
            "HGET @ 5",
            "HSET @ 5 x",
            "HRANDFIELD @ 3",
            "HSCAN @ 0",
            "HEXPIRE @ 1000000 FIELDS 1 5",
            "HLEN @",
        ],
    ),
    (
        "'ZADD', KEYS[1], i, i .. string.rep('x', 40)",
        &[
            "ZINCRBY @ 1 x",
            "ZRANK @ x",
            "ZRANGE @ 0 3",
            "ZCOUNT @ -inf +inf",
            "ZRANGEBYSCORE @ 0 +inf LIMIT 5 3",
            "ZPOPMIN @",
        ],
    ),
    (
        "'XADD', KEYS[1], '*', 'f', string.rep('x', 80)",
        &["XADD @ * f v", "XRANGE @ - + COUNT 3", "XLEN @", "XTRIM @ MAXLEN 1000000", "XINFO STREAM @"],
    ),
    (
        "'JSON.SET', KEYS[1], i == 1 and '$' or '$.f' .. i, i == 1 and '{\"n\":1}' or '\"' .. string.rep('x', 40) .. '\"'",
        &["JSON.NUMINCRBY @ $.n 1", "JSON.GET @ $.f5", "JSON.SET @ $.f5 1", "JSON.OBJLEN @"],
    ),
];

/// The least that a command has allocated and written in three tries. Others include a tick or a snapshot.
fn cost_of(world: &mut World, client: Connection, commands: &[Vec<&str>]) -> [u64; 2] {
    let mut least = [u64::MAX; 2];
    for _ in 0..3 {
        let before = [allocated_bytes(), written_bytes(world)];
        pipeline(world, client, commands);
        world.run_until_idle();
        least = [least[0].min(allocated_bytes() - before[0]), least[1].min(written_bytes(world) - before[1])];
    }
    least
}

#[test]
fn a_small_change_of_a_large_value_costs_little_on_every_path() {
    // The large values have about 2 MB.
    const EXTRA_BYTES_MAX: [u64; 2] = [300_000, 20_000];
    let mut world = cluster(3, Config { log_segments_max: 1_000, ..config() });
    let (client, mut excesses) = (world.connect(1), Vec::new());
    for (element, commands) in TYPES {
        let fill =
            format!("redis.call('DEL', KEYS[1]) for i = 1, tonumber(ARGV[1]) do redis.call({element}) end");
        pipeline(
            &mut world,
            client,
            &[vec!["EVAL", &fill, "1", "small", "30"], vec!["EVAL", &fill, "1", "large", "20000"]],
        );
        for command in *commands {
            let [small, large] = ["small", "large"].map(|key| {
                let (command, other) = (command.replace('@', key), key_apart_from(&world, key));
                let (args, beside): (Vec<&str>, _) = (command.split(' ').collect(), vec!["INCR", &other]);
                let script = "redis.call('INCR', KEYS[1]) return redis.call(unpack(ARGV))";
                let paths = [
                    vec![args.clone()],
                    vec![beside.clone(), args.clone()],
                    vec![vec!["MULTI"], beside, args.clone(), vec!["EXEC"]],
                    vec![[vec!["EVAL", script, "1", &other], args].concat()],
                ];
                paths.map(|commands| cost_of(&mut world, client, &commands))
            });
            for (path, (small, large)) in
                ["alone", "pipeline", "MULTI", "script"].iter().zip(small.iter().zip(large))
            {
                if (0..2).any(|nth| large[nth] > small[nth] + EXTRA_BYTES_MAX[nth]) {
                    excesses.push(format!("{command}, {path}: allocated and wrote {large:?}, not {small:?}"));
                }
            }
        }
    }
    assert!(excesses.is_empty(), "{excesses:#?}");
}

#[test]
fn intermediate_values_are_not_logged() {
    let mut world = cluster(3, Config { log_segments_max: 1_000, ..config() });
    let (client, copy, value) = (world.connect(1), key_apart_from(&world, "a"), "v".repeat(12_000));
    pipeline(&mut world, client, &[vec!["SET", "a", &value]]);
    let pairs = [vec!["COPY", "a", &copy], vec!["UNLINK", &copy]].into_iter().cycle().take(2_001);
    let multi: Vec<_> = [vec!["MULTI"]].into_iter().chain(pairs).chain([vec!["EXEC"]]).collect();
    let script = "for i = 1, 1001 do redis.call('UNLINK', KEYS[2]) redis.call('COPY', KEYS[1], KEYS[2]) end";
    for commands in [multi, vec![vec!["EVAL", script, "2", "a", &copy]]] {
        pipeline(&mut world, client, &[vec!["DEL", &copy]]);
        let (before, tasks) = (written_bytes(&world), world.member(1).script_runs);
        pipeline(&mut world, client, &commands);
        let written = (written_bytes(&world) - before) / 3;
        assert!(written < 150_000, "{written} bytes on each node");
        assert!(world.member(1).script_runs > tasks, "12 MB were copied on the engine's thread");
        assert_eq!(world.call(client, &format!("STRLEN {copy}")), ":12000\r\n");
    }
}

#[test]
fn values_that_were_copied_on_survive_the_compaction_of_a_write_set() {
    let mut world = World::single();
    let client = world.connect(1);
    let script = "for i = 1, 100 do
        redis.call('SET', '{t}a', string.rep(i % 10, 2000), 'EX', 1000) redis.call('APPEND', '{t}a', i)
        redis.call(i % 2 == 0 and 'COPY' or 'RENAME', '{t}a', '{t}' .. i)
        redis.call('SET', '{t}a', 'x', 'KEEPTTL') redis.call('RPUSH', 'list', i) redis.call('DEL', 'gone')
        redis.call('SADD', 'gone', i) end";
    pipeline(&mut world, client, &[vec!["EVAL", script, "0"]]);
    for number in 1..=100 {
        let tail = format!("{}{number}", number % 10);
        let expected = format!("${}\r\n{tail}\r\n", tail.len());
        assert_eq!(world.call(client, &format!("GETRANGE {{t}}{number} 1999 -1")), expected);
    }
    let rest = ["TTL {t}a", "LLEN list", "SMEMBERS gone"].map(|command| world.call(client, command));
    assert_eq!(rest, [":1000\r\n", ":100\r\n", "*1\r\n$3\r\n100\r\n"]);
}

/// The bytes on the disk for each byte that clients send, while they overwrite 12 MB three times.
fn write_amplification(config: Config) -> f64 {
    let mut world = cluster(1, Config { log_bytes_max: 256 << 10, ..config });
    let (client, value) = (world.connect(1), "v".repeat(1_000));
    let keys: Vec<String> = (0..12_000).map(|number| format!("key:{number}")).collect();
    let mut loaded = 0;
    for pass in 0..4 {
        loaded = if pass == 1 { written_bytes(&world) } else { loaded };
        for keys in keys.chunks(100) {
            pipeline(
                &mut world,
                client,
                &keys.iter().map(|key| vec!["SET", key, &value]).collect::<Vec<_>>(),
            );
            world.run_for(Duration::from_millis(25));
        }
    }
    assert!(world.status(1).log_bytes < 12_000_000, "the log stays shorter than the data");
    (written_bytes(&world) - loaded) as f64 / 36_000_000.0
}

#[test]
#[ignore = "second tier"]
fn snapshots_are_as_rare_as_the_data_is_large_unless_the_log_is_limited() {
    let grown = write_amplification(config());
    let limited = write_amplification(Config { log_grows_with_data: false, ..config() });
    assert!(grown <= 4.0 && limited > 7.0, "{grown} and {limited}");
}

#[test]
fn a_waiting_trace_leaves_other_clients_their_batches() {
    let mut world = World::cluster(3);
    let clients: Vec<Connection> = (0..40).map(|_| world.connect(1)).collect();
    let (tracer, other) = (world.connect(1), key_apart_from(&world, "a"));
    let entries = |world: &mut World| {
        let count = |world: &World| (1..=3).map(|node| world.status(node).counters.proposals).sum::<u64>();
        let before = count(world);
        for command in
            [&["EVAL", "return redis.call('INCR', KEYS[1])", "1", "n"][..], &["MSET", "a", "1", &other, "1"]]
        {
            clients.iter().for_each(|client| world.send(*client, &request(command)));
            world.run_for(Duration::from_millis(50));
            assert!(clients.iter().all(|client| world.take(*client).starts_with([':', '+'])));
        }
        count(world) - before
    };
    entries(&mut world);
    let untraced = entries(&mut world);
    world.send(tracer, &request(&["DEBUG", "JOURNEY", "BLPOP", "nothing", "0"]));
    world.run_for(Duration::from_millis(50));
    assert!(untraced < 10 && entries(&mut world) == untraced);
}

#[test]
fn a_job_does_equal_work_for_each_key_and_little_in_one_flush() {
    let library = "#!lua name=jobs
        redis.register_function('add', function(keys) for _, key in ipairs(keys) do redis.call('INCR', key) end end)";
    let [few, many] = [6_000, 60_000].map(|count| {
        let mut world = cluster(1, Config { shards: 1, log_bytes_max: 256 << 10, ..config() });
        let client = world.connect(1);
        let fill = "for i = ARGV[1], ARGV[1] + 1999 do redis.call('SET', 'counter:' .. i, 0) end";
        for first in (0..count).step_by(2_000) {
            pipeline(&mut world, client, &[vec!["EVAL", fill, "0", &first.to_string()]]);
        }
        pipeline(&mut world, client, &[vec!["FUNCTION", "LOAD", library]]);
        world.run_for(Duration::from_secs(1));
        let (before, mut largest) = ([allocated_bytes(), written_bytes(&world)], 0);
        world.send(
            client,
            &[request(&["JOB", "START", "j", "add"]), request(&["JOB", "WAIT", "j", "0"])].concat(),
        );
        while !world.client(client).bytes.ends_with(b"done\r\n") {
            let before = allocated_bytes();
            if !world.round() {
                world.now = world.now + Duration::from_millis(1);
            }
            largest = largest.max(allocated_bytes() - before);
        }
        [(allocated_bytes() - before[0]) / count, (written_bytes(&world) - before[1]) / count, largest]
    });
    assert!((0..3).all(|nth| many[nth] <= 2 * few[nth]), "{many:?} against {few:?}");
}
