//! The Redis replication stream (SYNC, PSYNC): a snapshot followed by changes as commands. Replaying both
//! must reproduce the data, whichever command or node made the changes.

/// The size of small changes to large values.
mod capacity;
mod costs;
/// Exports that meet a full disk or a shard that can't serve.
mod exports;
/// Replicas that continue after an interruption.
mod interruptions;
/// Clients that attach as Redis and Valkey servers do.
mod servers;

use crate::common::{Connection, World, converse, request};
use base::{Duration, Rng};

/// The start and end of the length-prefixed snapshot in `bytes`, once it is complete.
fn snapshot_range(bytes: &[u8]) -> Option<(usize, usize)> {
    // Keep-alive newlines may precede it.
    let at = bytes.iter().position(|byte| *byte == b'$')?;
    let begin = at + bytes[at..].iter().position(|byte| *byte == b'\n')? + 1;
    let length: usize = String::from_utf8_lossy(&bytes[at + 1..begin - 2]).parse().expect("a length");
    (bytes.len() >= begin + length).then_some((begin, begin + length))
}

/// Sends SYNC and consumes the snapshot. Later changes may already be in the connection's buffer.
fn attach_replica(world: &mut World, node: u32) -> Connection {
    let client = world.connect(node);
    world.send(client, &request(&["SYNC"]));
    for _ in 0..60_000 {
        let bytes = &mut world.client(client).bytes;
        if let Some((begin, end)) = snapshot_range(bytes) {
            assert!(bytes[begin..].starts_with(b"REDIS0010"));
            bytes.drain(..end);
            return client;
        }
        world.run_for(Duration::from_millis(1));
    }
    panic!("not all data are there within a minute");
}

/// Runs for a moment and returns the streamed commands, one string each.
fn streamed_commands(world: &mut World, client: Connection) -> Vec<String> {
    world.run_for(Duration::from_millis(500));
    let text = world.take(client);
    let commands = text.split('*').skip(1);
    let args = |command: &str| {
        let args: Vec<&str> = command.split("\r\n").skip(2).step_by(2).collect();
        args.join(" ")
    };
    commands.map(args).map(|line| line.trim_end().to_string()).collect()
}

#[test]
fn changes_are_streamed_as_deterministic_commands() {
    let mut world = World::single();
    let client = world.connect(1);
    world.call(client, "SET old 1");
    let replica = attach_replica(&mut world, 1);
    for (command, line) in [
        ("SET a 1", "SET a 1"),
        ("GETEX a", ""),
        ("DEL none", ""),
        ("SETEX a 100 v", "SET a v PXAT *"),
        ("GETEX a PERSIST", "PERSIST a"),
        ("INCRBYFLOAT n 1.5", "SET n 1.5 KEEPTTL"),
        ("SADD s x", "SADD s x"),
        ("SADD s y", "SADD s y"),
        ("SREM s y", "SREM s y"),
        ("SPOP s", "DEL s"),
        ("RPUSH l 1 2 3", "RPUSH l 1 2 3"),
        ("LMPOP 2 {l}none l RIGHT COUNT 2", "RPOP l 2"),
        ("BLPOP l 0", "DEL l"),
        ("XADD x 5-1 f v", "XADD x 5-1 f v"),
        ("EVAL redis.call('INCR',KEYS[1]) 1 i", "SET i 1 KEEPTTL"),
        ("EVAL redis.call('HSET',KEYS[1],'f','v') 1 h", "HSET h f v"),
        ("EVAL redis.call('ZADD',KEYS[1],'-inf','m') 1 z", "ZADD z -inf m"),
        ("PUBLISH news it", "PUBLISH news it"),
    ] {
        world.call(client, command);
        let streamed = streamed_commands(&mut world, replica).join("; ").replace("SELECT 0; ", "");
        match line.split_once('*') {
            Some((begin, _)) => assert!(streamed.starts_with(begin), "{command}: {streamed}"),
            None => assert_eq!(streamed, line, "{command}"),
        }
    }
    for command in ["MULTI", "SET a 1", "GET a", "SELECT 3", "SET a 2", "EXEC"] {
        world.call(client, command);
    }
    assert_eq!(streamed_commands(&mut world, replica), ["MULTI", "SET a 1", "SELECT 3", "SET a 2", "EXEC"]);
    world.call(client, "SWAPDB 0 1");
    world.until_closed(replica);
}

/// Command templates for all data types. `K` stands for a key and `V` for a value.
const COMMANDS: &[&str] = &[
    "SET K V",
    "SET K V EX 1000",
    "SET K V KEEPTTL GET",
    "SETRANGE K 3 V",
    "APPEND K V",
    "INCR K",
    "INCRBYFLOAT K 0.1",
    "GETDEL K",
    "SET K V IFNE V",
    "DELIFEQ K V",
    "INCREX K UBOUND 3 EX 1000",
    "GETEX K PX 900000",
    "PERSIST K",
    "PEXPIRE K 700000",
    "EXPIREAT K 1",
    "MSET K V K V",
    "DEL K K",
    "RENAME K K",
    "COPY K K REPLACE",
    "SETBIT K 9 1",
    "PFADD K V V",
    "BITOP XOR K K K",
    "RPUSH K V V V",
    "LPUSH K V",
    "LPOP K",
    "LMPOP 2 K K LEFT COUNT 2",
    "LMOVE K K LEFT RIGHT",
    "LTRIM K 1 -2",
    "LINSERT K BEFORE V V",
    "SADD K V V V",
    "SPOP K 2",
    "SMOVE K K V",
    "SUNIONSTORE K K K",
    "HSET K V V V V",
    "HINCRBYFLOAT K V 1.25",
    "HDEL K V",
    "ZADD K 1 V 2 V",
    "ZINCRBY K 0.5 V",
    "ZPOPMIN K",
    "ZMPOP 1 K MAX",
    "ZUNIONSTORE K 2 K K",
    "GEOADD K 13.3 38.1 V",
    "XADD K * f V",
    "XADD K MAXLEN 3 * f V",
    "XGROUP CREATE K g 0 MKSTREAM",
    "XREADGROUP GROUP g V COUNT 2 STREAMS K >",
    "SORT K ALPHA STORE K",
    "EVAL redis.call('SET',KEYS[1],ARGV[1]) 1 K V",
    "EVAL return{redis.pcall('LPUSH',KEYS[1],1,2,3),redis.pcall('RPOP',KEYS[1]),redis.pcall('RPUSH',KEYS[1],4,5),redis.pcall('LPOP',KEYS[2])} 2 K K",
    "EVAL return{redis.pcall('RPUSH',KEYS[1],1,2,3),redis.pcall('LREM',KEYS[1],1,2),redis.pcall('RPOPLPUSH',KEYS[1],KEYS[2])} 2 K K",
    "EVAL return{redis.pcall('RPOP',KEYS[1],2),redis.pcall('RENAME',KEYS[1],KEYS[2]),redis.pcall('LSET',KEYS[2],0,7)} 2 K K",
    "EVAL return{redis.pcall('APPEND',KEYS[1],1),redis.pcall('COPY',KEYS[1],KEYS[2],'REPLACE'),redis.pcall('SETBIT',KEYS[1],9,1)} 2 K K",
    "EVAL return{redis.pcall('XADD',KEYS[1],'MAXLEN',2,'*','f',1),redis.pcall('XADD',KEYS[1],'*','f',2),redis.pcall('HINCRBY',KEYS[2],'n',1)} 2 K K",
    "EVAL return{redis.pcall('SPOP',KEYS[1]),redis.pcall('RPUSH',KEYS[2],1)} 2 K K",
    "EVAL return{redis.pcall('HSET',KEYS[1],ARGV[1],1),redis.pcall('INCR',KEYS[1])} 1 K V",
    "EVAL return{redis.pcall('ZADD',KEYS[1],0.1,ARGV[1]),redis.pcall('ZINCRBY',KEYS[1],0.2,ARGV[2])} 1 K V V",
    "HEXPIRE K 1000 FIELDS 1 V",
    "HSETEX K EX 1000 FIELDS 2 V 1 V 2",
    "HGETEX K PERSIST FIELDS 1 V",
    "HGETDEL K FIELDS 1 V",
    "HINCRBY K V 2",
    "HSETNX K V 3",
    "BITOP DIFF K K K",
    "XREADGROUP COUNT 1 GROUP g V NOACK STREAMS K >",
    "XREADGROUP GROUP g V STREAMS K 0",
    "XADD K IDMP p V * f V",
    r#"JSON.SET K $ {"a":[1,2],"b":{"a":[]},"n":1}"#,
    r#"JSON.MERGE K $ {"a":[3],"b":null,"n":0.1}"#,
    "JSON.MSET K $ [0] K $ {}",
    "JSON.ARRAPPEND K $..a 4",
    "JSON.ARRPOP K $.a 0",
    "JSON.NUMINCRBY K $..* 0.1",
    "JSON.DEL K $.b",
    "EVAL return{redis.pcall('JSON.NUMINCRBY',KEYS[1],'$.n',1),redis.pcall('BF.ADD',KEYS[2],1)} 2 K K",
    "BF.INSERT K CAPACITY 2 ITEMS V V V",
    "BF.ADD K V",
    "LREM K -1 V",
    "ZREMRANGEBYLEX K - [v3",
    "XAUTOCLAIM K g V 0 0 COUNT 2",
    "XTRIM K MAXLEN 1 ACKED",
    "XGROUP DELCONSUMER K g V",
    "HPERSIST K FIELDS 1 V",
    "JSON.ARRINSERT K $.a 1 5 6",
    "JSON.CLEAR K $.b",
];

/// Sends a random one of `commands`, on a small set of keys.
fn send_one_of(world: &mut World, client: Connection, commands: &[&str], rng: &mut Rng) {
    let mut command = commands[rng.below(commands.len() as u64) as usize].to_string();
    if !command.starts_with("EVAL") && command != "FLUSHDB" && rng.chance(1, 3) {
        command = format!("EVAL return{{redis.pcall(unpack(ARGV))}} 0 {command}");
    }
    let mut arg = |arg: &str| match arg {
        "K" => format!("k{}", rng.below(9)),
        "V" => format!("v{}", rng.below(5)),
        arg => arg.to_string(),
    };
    let args: Vec<String> = command.split(' ').map(&mut arg).collect();
    world.send(client, &request(&args.iter().map(String::as_str).collect::<Vec<_>>()));
}

/// A key's type, value and expiry, in a form that doesn't depend on the cluster's hash order.
fn describe_key(world: &mut World, client: Connection, key: &str) -> String {
    let kind = world.call(client, &format!("TYPE {key}"));
    let (command, unordered) = match kind.trim_end() {
        "+string" => (format!("GET {key}"), false),
        "+list" => (format!("LRANGE {key} 0 -1"), false),
        "+set" => (format!("SMEMBERS {key}"), true),
        "+hash" => (format!("HGETALL {key}"), true),
        "+zset" => (format!("ZRANGE {key} 0 -1 WITHSCORES"), false),
        "+stream" => (format!("XRANGE {key} - +"), false),
        "+ReJSON-RL" => (format!("JSON.GET {key}"), false),
        "+MBbloom--" => (format!("DUMP {key}"), false),
        _ => return kind,
    };
    let value = world.call(client, &command);
    let mut args: Vec<&str> = value.split("\r\n").collect();
    if unordered {
        args.sort_unstable();
    }
    let extra = match kind.trim_end() {
        "+stream" => ["XPENDING {} g", "XINFO GROUPS {}"]
            .map(|command| world.call(client, &command.replace("{}", key)))
            .concat(),
        "+hash" => world.call(client, &format!("HPEXPIRETIME {key} FIELDS 5 v0 v1 v2 v3 v4")),
        _ => String::new(),
    };
    kind + &args.join(" ") + &world.call(client, &format!("PEXPIRETIME {key}")) + &extra
}

/// Replays a replica's whole stream on a fresh node, and asserts that `databases` then match the cluster's.
fn assert_replay_matches(world: &mut World, replica: Connection, databases: &[u32], seed: u64) {
    assert!(!world.client(replica).closed, "seed {seed}");
    let commands = std::mem::take(&mut world.client(replica).bytes);
    let mut target = World::single();
    let target_client = target.connect(1);
    target.send(target_client, &commands);
    target.run_for(Duration::from_secs(5));
    let replies = target.take(target_client);
    let failed = replies.lines().find(|line| line.starts_with('-'));
    assert_eq!(failed, None, "seed {seed}");
    // The other connections have unread replies.
    let reader = world.connect(1);
    for database in databases {
        world.call(reader, &format!("SELECT {database}"));
        target.call(target_client, &format!("SELECT {database}"));
        for key in 0..9 {
            let key = format!("k{key}");
            let (here, there) =
                (describe_key(world, reader, &key), describe_key(&mut target, target_client, &key));
            assert_eq!(here, there, "seed {seed}: {key} in {database}");
        }
    }
}

#[test]
fn replaying_the_stream_reproduces_the_data() {
    for seed in 0..6 {
        let mut rng = Rng::new(seed);
        let value_cache = (seed % 2 == 1).then_some(crate::cold_values::DROPS_AT_ONCE);
        let mut world = World::cluster_with(3, node::Config { value_cache, ..crate::common::config() });
        let clients: Vec<Connection> = (1..=3).map(|node| world.connect(node)).collect();
        let replica = attach_replica(&mut world, seed as u32 % 3 + 1);
        for _ in 0..250 {
            let client = clients[rng.below(3) as usize];
            let count = if rng.chance(1, 4) { 1 + rng.below(4) } else { 0 };
            if count > 0 {
                world.send(client, &request(&["MULTI"]));
            }
            for _ in 0..count.max(1) {
                send_one_of(&mut world, client, COMMANDS, &mut rng);
            }
            if count > 0 {
                world.send(client, &request(&["EXEC"]));
            }
            if rng.chance(1, 3) {
                world.run_for(Duration::from_millis(rng.below(20)));
            }
        }
        world.run_for(Duration::from_secs(5));
        assert_replay_matches(&mut world, replica, &[0], seed);
    }
}

#[test]
fn functions_can_be_fetched_without_the_keys() {
    let mut world = World::single();
    let client = world.connect(1);
    let library = "#!lua name=lib\nredis.register_function('f', function() end)";
    world.send(client, &request(&["FUNCTION", "LOAD", library]));
    world.run_for(Duration::from_secs(1));
    world.take(client);
    for command in ["SET secret v", "REPLCONF rdb-only 1 rdb-filter-only functions"] {
        assert_eq!(world.call(client, command), "+OK\r\n");
    }
    world.send(client, &request(&["SYNC"]));
    world.run_for(Duration::from_secs(1));
    let bytes = &world.client(client).bytes;
    let (begin, end) = snapshot_range(bytes).expect("the file is complete");
    let file = String::from_utf8_lossy(&bytes[begin..end]);
    assert!(file.starts_with("REDIS") && file.contains("name=lib") && !file.contains("secret"), "{file}");
}

#[test]
fn stream_commands_of_redis_8_are_sent_in_forms_that_redis_7_knows() {
    let mut world = World::cluster(3);
    let (client, replica) = (world.connect(1), attach_replica(&mut world, 2));
    let adds = (1..=6).map(|id| format!("XADD k0 KEEPREF {id} f v;")).collect::<String>();
    let others = "XGROUP CREATE k0 g 0;XREADGROUP GROUP g c COUNT 4 STREAMS k0 >;XACKDEL k0 g IDS 2 2 6;\
                  XDELEX k0 DELREF IDS 1 3;XREADGROUP GROUP g d CLAIM 0 COUNT 3 STREAMS k0 >;\
                  XACKDEL k0 g ACKED IDS 1 4";
    for command in (adds + others).split(';') {
        assert!(!world.call(client, command).starts_with('-'), "{command}");
    }
    world.run_for(Duration::from_secs(1));
    let sent = String::from_utf8_lossy(&world.client(replica).bytes).into_owned();
    for word in ["KEEPREF", "XACKDEL", "XDELEX", "RESTORE"] {
        assert!(!sent.contains(word), "{word} in {sent}");
    }
    world.call(client, "XACK k0 g 5");
    assert_eq!(world.call(client, "XTRIM k0 MAXLEN 0 ACKED"), ":1\r\n");
    world.run_for(Duration::from_secs(1));
    assert_replay_matches(&mut world, replica, &[0], 0);
}

/// Keys on all shards are written together repeatedly while a snapshot is taken. In the snapshot, all must be
/// from the same round.
#[test]
fn snapshot_is_a_consistent_cut_of_all_shards() {
    let mut world = World::cluster(3);
    let keys: Vec<String> = (0..12).map(|number| format!("round:of:{number:02}")).collect();
    let writer = world.connect(2);
    let mut round = 0;
    let mut write = |world: &mut World| {
        if world.client(writer).bytes.is_empty() && round > 0 {
            return;
        }
        world.take(writer);
        round += 1;
        let value = format!("r{round:06}");
        let mut args = vec!["MSET"];
        args.extend(keys.iter().flat_map(|key| [key.as_str(), value.as_str()]));
        world.send(writer, &request(&args));
    };
    for node in [1, 2, 3, 1] {
        (0..50).for_each(|_| {
            write(&mut world);
            world.run_for(Duration::from_millis(1));
        });
        let client = world.connect(node);
        world.send(client, &request(&["SYNC"]));
        let file = loop {
            write(&mut world);
            world.run_for(Duration::from_millis(1));
            let bytes = &world.client(client).bytes;
            if let Some((begin, end)) = snapshot_range(bytes) {
                break bytes[begin..end].to_vec();
            }
        };
        let value_of = |key: &String| {
            let at = file
                .windows(key.len())
                .position(|window| window == key.as_bytes())
                .expect("every key is there");
            // Skip the key and the length byte of the value.
            file[at + key.len() + 1..][..7].to_vec()
        };
        let mut values: Vec<Vec<u8>> = keys.iter().map(value_of).collect();
        values.dedup();
        assert_eq!(values.len(), 1, "keys are of several rounds");
        assert_eq!(values[0][0], b'r');
    }
}

/// A Redis replica never expires a key by itself, so a write that replaces an expired key must delete it
/// first.
#[test]
fn write_over_an_expired_key_deletes_it_first() {
    let mut world = World::single();
    let client = world.connect(1);
    world.call(client, "DEBUG SET-ACTIVE-EXPIRE 0");
    let replica = attach_replica(&mut world, 1);
    for command in ["SET {t}n 100 PX 50", "SADD {t}s x", "PEXPIRE {t}s 50"] {
        world.call(client, command);
    }
    world.run_for(Duration::from_millis(100));
    streamed_commands(&mut world, replica);
    assert_eq!(world.call(client, "INCR {t}n"), ":1\r\n");
    assert_eq!(world.call(client, "SUNIONSTORE {t}to {t}s"), ":0\r\n");
    assert_eq!(world.call(client, "SADD {t}s y"), ":1\r\n");
    let lines = streamed_commands(&mut world, replica).join("; ");
    assert_eq!(lines, "MULTI; DEL {t}n; SET {t}n 1 KEEPTTL; EXEC; MULTI; DEL {t}s; SADD {t}s y; EXEC");
}

/// A replica needn't send anything, and doesn't count as an idle client.
#[test]
fn silent_replica_is_exempt_from_the_idle_timeout() {
    let mut world = World::single();
    let client = world.connect(1);
    let replica = attach_replica(&mut world, 1);
    assert_eq!(world.call(client, "CONFIG SET timeout 2"), "+OK\r\n");
    world.run_for(Duration::from_secs(5));
    assert!(world.client(client).closed && !world.client(replica).closed);
}

/// Regression: every change from another node disconnected all replicas, including those still syncing.
#[test]
fn remote_changes_to_available_databases_are_streamed() {
    const COMMANDS: [&str; 13] = [
        "SET K V",
        "FLUSHDB",
        "SET K V PX 900000",
        "APPEND K V",
        "DEL K",
        "INCR K",
        "SADD K V V",
        "SREM K V",
        "HSET K V V",
        "HDEL K V",
        "ZADD K 1 V",
        "PEXPIRE K 700000",
        "PERSIST K",
    ];
    for seed in 0..4 {
        let mut rng = Rng::new(seed);
        let mut world = World::cluster(3);
        let clients: Vec<Connection> = (1..=3).map(|node| world.connect(node)).collect();
        for name in ["one MODE available INDEX 3", "other MODE available INDEX 4"] {
            assert!(world.call(clients[0], &format!("DATABASE CREATE {name}")).starts_with(':'));
        }
        world.run_for(Duration::from_secs(1));
        let node = seed as u32 % 3 + 1;
        let replica = attach_replica(&mut world, node);
        let mut write = |world: &mut World| {
            let client = clients[rng.below(3) as usize];
            let database = if rng.chance(1, 2) { "3" } else { "4" };
            world.send(client, &request(&["SELECT", database]));
            send_one_of(world, client, &COMMANDS, &mut rng);
        };
        (0..50).for_each(|_| write(&mut world));
        let late = attach_replica(&mut world, node);
        for pause in 0..200 {
            write(&mut world);
            world.run_for(Duration::from_millis(pause % 20));
        }
        world.run_for(Duration::from_secs(5));
        assert!(!world.client(late).closed, "seed {seed}");
        assert_replay_matches(&mut world, replica, &[3, 4], seed);
    }
}

/// Monitoring tools find a Redis server's replicas in INFO and CLIENT LIST.
#[test]
fn replica_is_listed_and_can_be_killed() {
    let mut world = World::single();
    let client = world.connect(1);
    assert!(world.call(client, "INFO replication").contains("connected_slaves:0\r\n"));
    let replica = attach_replica(&mut world, 1);
    world.call(replica, "REPLCONF listening-port 6380");
    let info = world.call(client, "INFO replication");
    assert!(info.contains("connected_slaves:1\r\n") && info.contains("\r\nslave0:ip="), "{info}");
    assert!(info.contains(",port=6380,state=online,offset="), "{info}");
    assert!(world.call(client, "CLIENT LIST TYPE replica").contains(" flags=S "));
    assert_eq!(world.call(client, "CLIENT KILL TYPE replica"), ":1\r\n");
    world.until_closed(replica);
    assert!(world.call(client, "INFO replication").contains("connected_slaves:0\r\n"));
}

#[test]
fn replica_that_does_not_read_is_disconnected_at_the_limit_of_its_class() {
    let mut world = World::single();
    let admin = world.connect(1);
    let replica = attach_replica(&mut world, 1);
    let set = ["CONFIG", "SET", "client-output-buffer-limit", "replica 100kb 0 0"];
    assert_eq!(world.call_args(admin, &set), "+OK\r\n");
    for (client, bytes, is_closed) in
        [(admin, 102_401, false), (replica, 102_400, false), (replica, 102_401, true)]
    {
        world.inject(1, node::Input::Backlog { client: client.id(), bytes });
        world.run_until_idle();
        assert_eq!(world.client(client).closed, is_closed, "{bytes} bytes");
    }
}

#[test]
fn xreadgroup_is_streamed_beside_a_command_without_effect() {
    let mut world = World::single();
    let client = world.connect(1);
    converse(&mut world, client, "XADD {k}s 1-0 f v; XGROUP CREATE {k}s g 0");
    let replica = attach_replica(&mut world, 1);
    converse(
        &mut world,
        client,
        "MULTI; XREADGROUP GROUP g c STREAMS {k}s >; XADD {k}x NOMKSTREAM * f v; EXEC",
    );
    let streamed = streamed_commands(&mut world, replica).join("; ");
    assert!(streamed.contains("{k}s"), "{streamed}");
}
