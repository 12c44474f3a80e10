//! Values that are read from disk: replies, waiting and limits.

mod capacity;
mod catching_up;
mod counterexamples;
mod cross_shard_reads;
mod damage;
mod large_reads;
mod leader_changes;
mod scripts;

use crate::common::{Connection, World, converse, pipeline, receive, receive_line};
use base::Duration;
use node::api::{LongWork, SystemStats, ValueCache, ValueTask};
use node::{Config, Input};
use status::value_cache::ValueCacheStatus;

pub const DROPS_AT_ONCE: ValueCache = ValueCache { bytes: 0, value_bytes_min: 1, queue_bytes: 1 << 20 };

const SECOND: Duration = Duration::from_secs(1);
const LOG_BYTES: usize = 64 << 10;

fn config(shards: u32) -> Config {
    Config {
        shards,
        value_cache: Some(DROPS_AT_ONCE),
        log_bytes_max: LOG_BYTES as u64,
        snapshot_chunk_bytes: 300,
        ..crate::common::config()
    }
}

/// A world with a client of node 1.
struct Cluster {
    world: World,
    client: Connection,
}

impl Cluster {
    fn new(nodes: u64, config: Config) -> Self {
        let mut world = World::cluster_with(nodes, config);
        Self { client: world.connect(1), world }
    }

    fn ask(&mut self, commands: &str) -> String {
        converse(&mut self.world, self.client, commands)
    }

    /// Sends commands on a new connection, without waiting for their replies.
    fn begin(&mut self, commands: &str) -> Connection {
        let client = self.world.connect(self.client.node());
        self.world.send(client, &pipeline(commands));
        self.world.run_for(Duration::from_millis(5));
        client
    }

    /// Keeps the results of node 1's tasks from it.
    fn hold(&mut self) {
        self.world.member(1).held_operations = Some(Vec::new());
    }

    /// Ends that, and returns them.
    fn take_held(&mut self, node: u32) -> Vec<Input> {
        let held = self.world.member(node).held_operations.take().unwrap();
        assert!(!held.is_empty(), "no task has run");
        held
    }

    fn deliver(&mut self, node: u32, held: Vec<Input>) {
        for result in held.into_iter().rev() {
            self.world.inject(node, result);
            self.world.run_until_idle();
        }
    }

    fn release(&mut self) {
        self.release_at(1);
    }

    fn release_at(&mut self, node: u32) {
        let held = self.take_held(node);
        self.deliver(node, held);
    }

    /// Delivers the results so far, and holds the next.
    fn release_round(&mut self, node: u32) {
        let held = self.world.member(node).held_operations.replace(Vec::new()).unwrap();
        self.deliver(node, held);
    }

    /// Makes a snapshot of the only shard due.
    fn fill_log(&mut self) {
        assert_eq!(self.ask(&format!("RPUSH filler {}; DEL filler", "x".repeat(2 * LOG_BYTES))), ":1 :1");
    }

    fn snapshot(&mut self) {
        self.fill_log();
        self.world.run_for(3 * SECOND);
        assert_eq!(self.cache(self.client.node()).spill_bytes, 0, "a snapshot releases the spill files");
    }

    fn restart(&mut self, node: u32) {
        self.world.kill(node);
        self.world.restart(node);
        self.world.until_ready();
        self.client = self.world.connect(node);
    }

    fn cache(&self, node: u32) -> ValueCacheStatus {
        status::json::Report::of(&self.world.status(node)).value_cache.unwrap()
    }

    fn assert_converged(&mut self) {
        self.world.run_for(3 * SECOND);
        let all = Vec::from_iter(self.world.members.keys().map(|node| self.world.node(node.0).digests()));
        assert!(all.iter().all(|digests| *digests == all[0]), "{all:?}");
    }
}

fn task(result: &Input) -> &ValueTask {
    match result {
        Input::LongOperationDone(operation) if let LongWork::Values(_, task) = &operation.work => task,
        other => panic!("{other:?}"),
    }
}

const VALUES: &str = "FLUSHALL; MSET a alpha b beta n 12 w_x 2 w_y 1; HSET h f one g 2; HSET o_x f ox; \
    JSON.SET j $ {\"k\":[1,2.50],\"s\":\"t\"}; RPUSH l x y; PFADD p x y; SETRANGE long 100000 end";

const COMMANDS: [&str; 45] = [
    "GET a",
    "MGET a b h none n",
    "GETRANGE long -3 -1",
    "APPEND long x",
    "APPEND a x",
    "INCR n",
    "SET a x GET",
    "SET a x IFEQ alpha",
    "SET h x KEEPTTL",
    "GETDEL a",
    "GETEX a EXAT 4000000000",
    "EXPIREAT h 4000000000",
    "RENAME a b",
    "RENAME h j",
    "COPY j b REPLACE",
    "MOVE a 1",
    "DUMP h",
    "DUMP n",
    "RESTORE a 0 bad REPLACE",
    "OBJECT ENCODING n",
    "OBJECT ENCODING h",
    "MEMORY USAGE a",
    "MEMORY USAGE h",
    "MEMORY USAGE j",
    "MEMORY USAGE long",
    "LCS a b",
    "BITOP OR n a b",
    "PFCOUNT p",
    "HINCRBY h g 1",
    "HSCAN h 0",
    "HEXPIREAT h 4000000000 FIELDS 1 f",
    "HDEL h f g",
    "JSON.ARRAPPEND j $.k 3",
    "JSON.MGET j a $.s",
    "SORT l BY w_* GET o_*->f",
    "SORT l BY w_* STORE a",
    "LPUSH a x",
    "SMEMBERS h",
    "SUNIONSTORE a none",
    "ZUNIONSTORE z 1 a",
    "RPOPLPUSH l a",
    "GET h",
    "HGET a f",
    "UNLINK a h j long",
    "MSETNX a x z y",
];

#[test]
fn replies_do_not_depend_on_where_values_reside() {
    assert_same_replies(1, 1);
}

#[test]
#[ignore = "second tier"]
fn replies_over_several_shards_do_not_either() {
    assert_same_replies(3, 3);
}

fn assert_same_replies(nodes: u64, shards: u32) {
    const ALL: &str = "MGET a b n; HGETALL h; JSON.GET j; STRLEN long; DBSIZE";
    let mut both = [None, Some(DROPS_AT_ONCE)]
        .map(|value_cache| Cluster::new(nodes, Config { value_cache, ..config(shards) }));
    for command in COMMANDS {
        for form in ["#", "MULTI; #; EXEC", "SET z 1; #; DEL z", "EVAL return·redis.pcall(unpack(ARGV)) 0 #"]
        {
            let form = form.replace('#', command);
            let [resident, cold] = both.each_mut().map(|it| [VALUES, &form, ALL].map(|text| it.ask(text)));
            assert_eq!(cold, resident, "{form} on {shards} shards");
        }
    }
    assert!(both[1].cache(1).loads > 200 && both[1].cache(1).resident_bytes == 0);
}

#[test]
fn a_cold_read_holds_up_no_other_client_and_keeps_its_place() {
    let mut it = Cluster::new(1, config(1));
    it.ask("SET a old; RPUSH l x");
    it.hold();
    let readers = Vec::from_iter((0..200).map(|_| it.world.connect(1)));
    readers.iter().for_each(|reader| it.world.send(*reader, &pipeline("GET a; LLEN l")));
    it.world.run_until_idle();
    assert_eq!(it.ask("LLEN l; EXISTS a; SET a new; RPUSH l y"), ":1 :1 +OK :2");
    assert_eq!(it.world.take(readers[0]), "");
    it.release();
    assert!(readers.iter().all(|reader| it.world.take(*reader).starts_with("$3\r\nold\r\n:")));
}

#[test]
fn forwarded_cold_reads_hold_up_no_other_client() {
    let admission = node::api::AdmissionLimits { min: 2, idle: 4, max: 8 };
    let mut it = Cluster::new(3, Config { admission, ..config(1) });
    it.world.forward_reads();
    it.ask("SET a old; RPUSH l x");
    let leader = it.world.leader_of("a");
    it.client = it.world.connect(leader % 3 + 1);
    it.world.member(leader).held_operations = Some(Vec::new());
    let readers = Vec::from_iter((0..50).map(|_| it.world.connect(it.client.node())));
    readers.iter().for_each(|reader| it.world.send(*reader, &pipeline("GET a")));
    let other = it.begin("LLEN l");
    assert_eq!([other, readers[0]].map(|client| it.world.take(client)), [":1\r\n", ""]);
}

#[test]
fn a_node_opts_in_and_out_at_a_restart() {
    let mut it = Cluster::new(1, Config { value_cache: None, ..config(1) });
    it.ask("SET a alpha; HSET h f one");
    it.fill_log();
    it.world.run_for(3 * SECOND);
    it.ask("APPEND a 1");
    it.world.member(1).config.value_cache = Some(DROPS_AT_ONCE);
    it.restart(1);
    assert_eq!(it.cache(1).cold_keys, 2);
    it.snapshot();
    it.ask("APPEND a 2");
    it.world.member(1).config.value_cache = None;
    it.restart(1);
    assert_eq!(it.ask("GET a; HGET h f"), "$7 alpha12 $3 one");
}

#[test]
fn values_in_use_stay_resident_and_are_reported() {
    let mut it = Cluster::new(1, Config { value_cache: Some(ValueCache::of(20_000)), ..config(2) });
    let value = "v".repeat(1000);
    (0..100).for_each(|key| drop(it.world.call(it.client, &format!("SET k{key} {value}"))));
    for key in 1..100 {
        it.world.call(it.client, &format!("GET k{key}"));
        it.world.call(it.client, "GET k0");
    }
    let cache = it.cache(1);
    assert_eq!((cache.resident_bytes + cache.cold_bytes, cache.hits + cache.misses), (100_000, 198));
    assert!((15_000..=20_000).contains(&cache.resident_bytes) && cache.hits >= 95, "{cache:?}");
    assert!(it.ask("INFO memory").contains(&format!("value_cache_cold_bytes:{} ", cache.cold_bytes)));
    let metrics = status::prometheus::metrics(&it.world.status(1));
    assert!(metrics.contains(&format!("\nsihai_value_cache_load_duration_seconds_count {}\n", cache.misses)));
}

#[test]
fn an_index_loads_what_it_covers_and_lets_it_go_when_dropped() {
    let mut it = Cluster::new(3, config(2));
    it.ask("HSET d:1 t red; HSET d:2 t red; HSET other t red");
    assert_eq!(it.cache(1).cold_keys, 3);
    assert_eq!(it.ask("FT.CREATE i PREFIX 1 d: SCHEMA t TAG"), "+OK");
    it.world.run_for(SECOND);
    assert_eq!((&it.ask("FT.SEARCH i @t:{red} LIMIT 0 0")[..], it.cache(1).cold_keys), ("*1 :2", 1));
    it.restart(1);
    it.world.run_for(SECOND);
    assert_eq!((&it.ask("FT.SEARCH i @t:{red} LIMIT 0 0")[..], it.cache(1).cold_keys), ("*1 :2", 1));
    it.ask("FT.DROPINDEX i");
    it.world.run_for(SECOND);
    assert_eq!(it.cache(1).cold_keys, 3);
}

#[test]
fn a_memory_cap_counts_only_what_cannot_leave_memory() {
    let mut it = Cluster::new(
        1,
        Config { memory_cap_bytes: Some(4 << 20), snapshot_chunk_bytes: 64 << 10, ..config(1) },
    );
    let value = "v".repeat(20_000);
    for key in 0..200 {
        assert_eq!(it.world.call(it.client, &format!("HSET d:{key} t {value}")), ":1\r\n");
    }
    let refusal = it.ask("FT.CREATE i PREFIX 1 d: SCHEMA t TAG");
    assert!(refusal.starts_with("-OOM") && refusal.contains("need about 4"), "{refusal}");
    assert!((0..100).any(|_| it.ask(&format!("RPUSH l {value}")).starts_with("-OOM")));
}

#[test]
fn what_one_operation_loads_is_bounded_by_the_memory_cap() {
    for (nodes, shards) in [(1, 1), (3, 2)] {
        let mut it = Cluster::new(
            nodes,
            Config { memory_cap_bytes: Some(4 << 20), snapshot_chunk_bytes: 64 << 10, ..config(shards) },
        );
        let each = |text: &str| String::from_iter((0..40).map(|key| text.replace('#', &key.to_string())));
        (0..40).for_each(|key| drop(it.ask(&format!("SET k{key} {}", "v".repeat(20_000)))));
        for command in [
            format!("MGET{}", each(" k#")),
            format!("MULTI; {}EXEC", each("STRLEN k#; ")),
            format!("MULTI; {}EXEC", each("APPEND k# x; ")),
            "EVAL for·i=0,39·do·redis.call('GET','k'..i)·end 0".into(),
        ] {
            let reply = it.ask(&command);
            assert!(reply.contains("(loaded-bytes-max)"), "{command:.30}: {reply:.500}");
        }
        for command in ["APPEND k# x; ", "STRLEN k#; ", "EXISTS k0 k1 k2 k#; STRLEN k#; "] {
            assert_eq!(it.ask(&(each(command) + "PING")).matches(":20001").count(), 40, "{command}");
        }
    }
}

#[test]
fn writers_wait_for_a_slow_disk_and_a_replay_does_too() {
    const QUEUE_BYTES: u64 = 20_000;
    let value_cache = Some(ValueCache { queue_bytes: QUEUE_BYTES, ..DROPS_AT_ONCE });
    let mut it =
        Cluster::new(1, Config { value_cache, log_bytes_max: 1 << 20, append_bytes_max: 4000, ..config(1) });
    it.hold();
    let writers = Vec::from_iter((0..60).map(|key| it.begin(&format!("SET k{key} {}", "v".repeat(2000)))));
    assert!(it.cache(1).resident_bytes < 2 * QUEUE_BYTES);
    it.release();
    assert!(writers.iter().all(|writer| receive_line(&mut it.world, *writer) == "+OK"));

    (60..200).for_each(|key| drop(it.ask(&format!("SET k{key} {}", "v".repeat(2000)))));
    it.world.kill(1);
    it.hold();
    it.world.restart(1);
    it.world.run_for(SECOND / 2);
    assert!(it.cache(1).resident_bytes < 8 * QUEUE_BYTES && it.world.status(1).loading);
    it.release();
    it.world.until_ready();
    assert_eq!(it.cache(1).cold_keys, 200);
}

#[test]
fn a_disk_is_full_before_no_snapshot_fits_and_still_allows_reads_and_deletions() {
    let mut it = Cluster::new(1, config(1));
    it.ask(&format!("SET a alpha; SET big {}", "v".repeat(50_000)));
    it.world.inject(
        1,
        Input::SystemStats(SystemStats { disk_free_bytes: Some(40_000), ..SystemStats::default() }),
    );
    it.world.run_for(SECOND);
    let refusal = it.ask("SET b beta");
    assert!(refusal.starts_with('-') && refusal.contains("disk"), "{refusal}");
    assert_eq!(it.ask("GET a; DEL big"), "$5 alpha :1");
    it.world.run_for(3 * SECOND);
    assert_eq!(it.ask("SET b beta"), "+OK");
}

#[test]
fn clients_get_replies_while_loads_hang() {
    let mut it = Cluster::new(1, config(1));
    it.ask("SET a alpha; SET b beta");
    it.hold();
    let clients = ["GET a", "APPEND b x", "EXISTS a", "SET c x"].map(|command| it.begin(command));
    it.world.run_for(6 * SECOND);
    let replies = clients.map(|client| receive(&mut it.world, client));
    assert!(replies.iter().all(|reply| reply.starts_with(['-', ':'])), "{replies:?}");
    assert!(!it.world.status(1).ready);
    it.release();
    it.world.until_ready();
    assert_eq!(it.ask("GET b"), "$5 betax");
}

#[test]
fn a_leader_whose_loads_hang_is_replaced() {
    let mut it = Cluster::new(3, config(1));
    let leader = it.world.leader_of("a");
    it.client = it.world.connect(leader % 3 + 1);
    it.ask("SET a alpha");
    it.world.member(leader).held_operations = Some(Vec::new());
    assert_eq!(it.world.call(it.client, "APPEND a x"), ":6\r\n");
}

#[test]
fn a_pipeline_of_small_writes_to_large_cold_values_is_slowed_and_does_not_time_out() {
    let admission = node::api::AdmissionLimits { min: 8, idle: 16, max: 64 };
    let memory_cap_bytes = Some(4 << 20);
    let mut it = Cluster::new(1, Config { admission, memory_cap_bytes, log_bytes_max: 1 << 30, ..config(1) });
    (0..50).for_each(|key| drop(it.ask(&format!("SETRANGE k{key} 109999 x"))));
    it.hold();
    let writer = it.begin(&Vec::from_iter((0..50).map(|key| format!("APPEND k{key} y"))).join("; "));
    for _ in 0..60 {
        it.world.run_for(SECOND / 5);
        it.release_round(1);
    }
    assert_eq!(it.world.take(writer), ":110001\r\n".repeat(50));
}

#[test]
fn keys_count_once_on_a_node_that_has_the_child_of_a_split_before_it_applies_that() {
    let mut it = Cluster::new(
        3,
        Config { memory_cap_bytes: Some(4 << 20), snapshot_chunk_bytes: 64 << 10, ..config(1) },
    );
    let leader = it.world.leader_of("a");
    let late = leader % 3 + 1;
    it.client = it.world.connect(leader);
    it.each(&format!("RPUSH l# {}", "v".repeat(1200)));
    it.ask("SET a alpha");
    it.world.run_for(SECOND);
    let before = it.cache(late).fixed_bytes;
    it.world.member(late).held_operations = Some(Vec::new());
    it.ask("APPEND a x; SIHAI SPLIT 1");
    it.world.run_for(5 * SECOND);
    assert!(it.cache(late).fixed_bytes > before / 3 * 4);
    assert_eq!(it.ask("SET b x; SET a y"), "+OK +OK");
}

#[test]
fn a_trace_shows_the_load() {
    let mut it = Cluster::new(3, config(1));
    it.ask("SET a alpha");
    for forwards in [false, true] {
        forwards.then(|| it.world.forward_reads());
        for node in 1..=3 {
            it.client = it.world.connect(node);
            let trace = it.ask("DEBUG JOURNEY GET a");
            assert!(trace.contains("its keys from") && trace.contains("values from the disk"), "{trace}");
        }
    }
    let mut it = Cluster::new(1, config(4));
    it.ask("MSET a alpha b bravo c charlie");
    let trace = it.ask("DEBUG JOURNEY MGET a b c");
    assert!(trace.contains("values from the disk"), "{trace}");
}

#[test]
fn reads_do_not_time_out_in_a_queue_that_moves() {
    let mut it = Cluster::new(3, config(1));
    it.world.forward_reads();
    it.ask("SET a alpha");
    let leader = it.world.leader_of("a");
    for gateway in [leader, leader % 3 + 1] {
        it.client = it.world.connect(gateway);
        it.world.member(leader).held_operations = Some(Vec::new());
        let reader = it.begin(&["STRLEN a"; 20].join("; "));
        for result in it.world.member(leader).held_operations.take().unwrap() {
            it.world.inject(leader, result);
            it.world.run_for(SECOND / 2);
        }
        assert_eq!(it.world.take(reader), ":5\r\n".repeat(20));
    }
}

#[test]
fn a_backup_lets_a_new_shard_finish_its_first_snapshot() {
    let mut it = capacity::capped_cluster(1, 1);
    it.hold();
    it.begin("SIHAI SPLIT 1");
    it.world.run_for(SECOND / 5);
    let backup = it.begin("SIHAI BACKUP OPEN");
    // That snapshot takes longer than the pause between two barriers.
    for _ in 0..100 {
        it.world.run_for(SECOND / 5);
        it.release_round(1);
    }
    assert_eq!(receive_line(&mut it.world, backup), "+OK");
    let objects = it.world.call(backup, "SIHAI BACKUP READ");
    assert!(objects.starts_with('*') && !objects.starts_with("*0"), "{:.200}", objects);
}

#[test]
fn a_backup_does_not_interrupt_a_split_that_a_database_command_waits_for() {
    let mut it = Cluster::new(1, config(1));
    it.ask("MSET a alpha b bravo; DATABASE CREATE old MODE consistent");
    it.hold();
    // The split waits for this read.
    it.begin("GET a");
    let read = it.take_held(1);
    it.begin("SIHAI SPLIT 1");
    let dropper = it.begin("DATABASE DROP old");
    it.world.run_for(SECOND / 5);
    let backup = it.begin("SIHAI BACKUP OPEN");
    it.world.run_for(SECOND / 5);
    it.deliver(1, read);
    it.world.run_for(SECOND / 2);
    assert_eq!(receive_line(&mut it.world, dropper), "+OK");
    assert_eq!(receive_line(&mut it.world, backup), "+OK");
    it.world.run_for(SECOND);
    let objects = it.world.call(backup, "SIHAI BACKUP READ");
    assert!(objects.starts_with('*') && !objects.starts_with("*0"), "{objects}");
}
