//! Scripts on cold values: what they load, and who waits for that.

use super::capacity::{CAP_BYTES, capped_cluster};
use super::{Cluster, DROPS_AT_ONCE, SECOND, config};
use crate::common::{Connection, receive_line};
use base::NodeId;
use node::Config;
use node::api::ValueCache;
use node::wire::PeerMessage;

#[test]
fn scripts_take_turns_to_load_their_values() {
    let _mark = base::marks::expect("occ_waits_to_load_values");
    let mut it = capped_cluster(1, 1);
    let reads_before = it.cache(1).misses;
    it.hold();
    let script = "for·i=0,9·do·redis.call('HINCRBY',ARGV[1]..i,'n',1)·end·return·1";
    let clients =
        Vec::from_iter((0..10).map(|n| it.begin(&format!("MULTI; EVAL {script} 0 h{n}; PING; EXEC"))));
    let reads = it.cache(1).misses - reads_before;
    assert!((10..=30).contains(&reads), "{reads}");
    assert_eq!(it.ask("EVAL return·redis.call('LLEN','l') 0"), ":0");
    it.release();
    it.world.run_for(SECOND);
    for client in clients {
        assert_eq!(receive_line(&mut it.world, client), "+OK *2 :1 +PONG");
    }
    assert_eq!(it.ask("HGET h00 n; HGET h99 n"), "$1 1 $1 1");
}

#[test]
fn a_script_whose_loads_advance_outlasts_the_request_timeout() {
    let mut it = capped_cluster(1, 1);
    it.hold();
    let script = "for·i=10,21·do·assert(redis.call('HGET','h'..i,'n'))·end·return·1";
    let client = it.begin(&format!("EVAL {script} 0"));
    for _ in 0..40 {
        it.world.run_for(SECOND / 2);
        it.release_round(1);
    }
    assert_eq!(receive_line(&mut it.world, client), ":1");
}

#[test]
fn a_script_with_few_small_loads_keeps_its_timeout() {
    let mut it = capped_cluster(1, 1);
    it.hold();
    let client = it.begin("EVAL local·n=0·for·i=1,3·do·n=redis.call('HGET','h'..i..n,'n')·end·return·n 0");
    for _ in 0..2 {
        it.world.run_for(3 * SECOND);
        it.release_round(1);
    }
    it.world.run_for(SECOND / 10);
    let reply = it.world.take(client);
    assert!(reply.starts_with("-TRYAGAIN"), "{reply}");
}

#[test]
fn a_script_on_resident_values_passes_those_that_load() {
    let _mark = base::marks::expect("occ_waits_to_load_values");
    let value_cache = Some(ValueCache { value_bytes_min: 1500, ..DROPS_AT_ONCE });
    let mut it = Cluster::new(4, Config { value_cache, memory_cap_bytes: Some(CAP_BYTES), ..config(1) });
    let leader = it.world.leader_of("a");
    let gateway = (1..=4).find(|node| it.world.status(*node).groups[1].local.is_none()).unwrap();
    it.client = it.world.connect(gateway);
    let sum = "local·n=0·for·_,v·in·ipairs(redis.call('MGET',unpack(ARGV)))·do·n=n+#v·end·\
        return·n+#redis.call('GET',ARGV[1]..'x')";
    let mut script = |prefix: &str, keys: usize, bytes: usize| {
        (0..keys).for_each(|key| drop(it.ask(&format!("SET {prefix}{key} {}", "v".repeat(bytes)))));
        it.ask(&format!("SET {prefix}0x {}", "v".repeat(bytes)));
        let names = String::from_iter((0..keys).map(|key| format!(" {prefix}{key}")));
        format!("MULTI; EVAL {sum} 0{names}; PING; EXEC")
    };
    let (cold, resident) = (script("cold", 40, 2000), script("resident", 100, 1000));
    it.world.run_for(SECOND);
    it.world.member(leader).held_operations = Some(Vec::new());
    for _ in 0..10 {
        it.begin(&cold);
    }
    // They keep these values while they wait for their last.
    it.release_round(leader);
    let client = it.begin(&resident);
    assert_eq!(receive_line(&mut it.world, client), "+OK *2 :101000 +PONG");
}

#[test]
fn a_batch_of_scripts_does_not_wait_for_the_loads_of_others() {
    for cold in ["(KEYS[1])) 1 h00", "(ARGV[1])) 1 other h00"] {
        let mut it = capped_cluster(3, 1);
        let leader = it.world.leader_of("a");
        it.world.member(leader).held_operations = Some(Vec::new());
        let resident = "EVAL return·redis.call('RPUSH',KEYS[1],1) 1 l";
        let cold = format!("EVAL return·redis.call('HLEN',{cold}");
        let [first, waiting, last] = [resident, &cold, resident].map(|script| {
            let client = it.world.connect(leader % 3 + 1);
            it.world.send(client, &crate::common::pipeline(script));
            client
        });
        it.world.run_for(SECOND / 50);
        let clients = [first, waiting, last, it.begin(resident)];
        assert_eq!(clients.map(|client| it.world.take(client)), [":1\r\n", "", ":2\r\n", ":3\r\n"]);
        it.release_at(leader);
        assert_eq!(receive_line(&mut it.world, waiting), ":2");
    }
}

#[test]
fn a_script_loads_its_declared_values_together() {
    let mut it = capped_cluster(1, 1);
    it.hold();
    let script = "for·_,key·in·ipairs(KEYS)·do·assert(redis.call('HGET',key,'n'))·end·return·1";
    let client = it.begin(&format!("EVAL {script} 3 h01 h02 h03"));
    it.release_round(1);
    assert_eq!(receive_line(&mut it.world, client), ":1");
}

#[test]
fn scripts_that_wait_for_the_disk_leave_admission_open_to_others() {
    for script in [
        "EVAL_RO return·redis.call('HLEN',KEYS[1]) 1 h01",
        "EVAL_RO return·redis.call('HLEN','h01') 0",
        "MULTI; PING; EVAL_RO return·redis.call('HLEN','h01') 0; EXEC",
    ] {
        let mut it = capped_cluster(1, 1);
        it.hold();
        // Only declared keys are known before a connection's first script has run.
        let _mark = script.contains("KEYS").then(|| base::marks::expect("command_waits_for_admission"));
        for _ in 0..1000 {
            let client = it.world.connect(1);
            it.world.send(client, &crate::common::pipeline(script));
        }
        it.world.run_until_idle();
        for resident in ["LLEN l", "EVAL return·redis.call('LLEN','l') 0"] {
            let client = it.begin(resident);
            assert_eq!(it.world.take(client), ":0\r\n", "{resident} beside {script}");
        }
    }
}

#[test]
fn the_next_scripts_of_their_connections_wait_for_admission() {
    let mut it = capped_cluster(1, 1);
    let script = "EVAL_RO return·redis.call('HLEN','h01') 0";
    let clients = Vec::from_iter((0..1000).map(|_| it.begin(script)));
    it.hold();
    let _mark = base::marks::expect("command_waits_for_admission");
    clients.into_iter().for_each(|client| it.world.send(client, &crate::common::pipeline(script)));
    let client = it.begin("LLEN l");
    assert_eq!(it.world.take(client), ":0\r\n");
}

#[test]
fn a_cold_transaction_does_not_make_the_next_script_wait() {
    let mut it = capped_cluster(1, 1);
    let replies = it.ask("MULTI; PING; EVAL_RO return·redis.call('HLEN','h02') 0; EXEC");
    assert!(replies.ends_with(":2"), "{replies}");
    it.hold();
    for _ in 0..1000 {
        let client = it.world.connect(1);
        it.world.send(client, &crate::common::pipeline("EVAL_RO return·redis.call('HLEN',KEYS[1]) 1 h01"));
    }
    it.world.run_until_idle();
    it.world.send(it.client, &crate::common::pipeline("EVAL return·redis.call('LLEN','l') 0"));
    it.world.run_for(SECOND / 50);
    assert_eq!(it.world.take(it.client), ":0\r\n");
}

#[test]
fn only_the_values_that_a_script_uses_count_against_the_limit() {
    let names = |keys: std::ops::Range<usize>| String::from_iter(keys.map(|key| format!(" h{key:02}")));
    let count =
        |keys| format!("local·n=0·for·i=1,{keys}·do·n=n+#redis.call('HGET',ARGV[i],'n')·end·return·n");
    let fallback = "if·redis.call('HGET','h99','n')·then·return·1·end·\
        for·_,key·in·ipairs(ARGV)·do·redis.call('HGET',key,'n')·end";
    let each = "local·n=0·for·_,key·in·ipairs(ARGV)·do·\
        n=n+redis.call('EXISTS',key)+redis.call('EXPIRE',key,9999)·end·return·n";
    let cases = [
        ("metadata", format!("EVAL {each} 0{}", names(0..90)), ":180"),
        ("declared", format!("EVAL {} 40{}{}", count(18), names(50..90), names(0..18)), ":18"),
        ("read ahead", format!("EVAL {} 0{}", count(18), names(0..90)), ":18"),
        ("after a guess", format!("EVAL {fallback} 0{}", names(0..90)), ":1"),
        ("used", format!("EVAL {} 0{}", count(30), names(0..30)), "(loaded-bytes-max)."),
    ];
    // One of the nodes has no replica.
    let (mut it, mut wrong) = (capped_cluster(4, 1), Vec::new());
    for node in 1..=4 {
        it.client = it.world.connect(node);
        for (name, script, expected) in &cases {
            for command in [script.clone(), format!("MULTI; {script}; PING; EXEC")] {
                let reply = it.ask(&command);
                let is_right = reply.split(' ').any(|word| word == *expected);
                wrong.extend((!is_right).then(|| format!("{name} at {node}: {reply}")));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn shards_load_nothing_for_a_script_that_exceeds_the_limit_on_all_together() {
    let mut it = capped_cluster(1, 16);
    let before = it.cache(1).misses;
    it.hold();
    let client = it.begin("EVAL for·i=10,99·do·redis.call('HLEN','h'..i)·end 0");
    it.world.run_for(SECOND / 10);
    // Its second run pauses for each key.
    assert!(it.cache(1).misses - before <= 1);
    it.release();
    it.world.run_for(SECOND);
    assert!(it.world.take(client).contains("(loaded-bytes-max)"));
}

/// With 23 resident strings of 20 kB from `s10` on, and ten cold hashes from `h10` on.
fn cluster_with_resident_strings() -> Cluster {
    let value_cache = Some(ValueCache { value_bytes_min: 25_000, ..DROPS_AT_ONCE });
    let limits = Config { memory_cap_bytes: Some(CAP_BYTES), snapshot_chunk_bytes: 64 << 10, ..config(1) };
    let mut it = Cluster::new(1, Config { value_cache, ..limits });
    (10..33).for_each(|n| assert_eq!(it.ask(&format!("SET s{n} {}", "v".repeat(20_000))), "+OK"));
    (10..20).for_each(|n| assert_eq!(it.ask(&format!("HSET h{n} v {}", "v".repeat(30_000))), ":1"));
    it.world.run_for(SECOND);
    it
}

#[test]
fn resident_values_count_against_the_limit() {
    let mut it = cluster_with_resident_strings();
    // The long one runs on a worker.
    for start in ["", "for·i=1,3000000·do·end·"] {
        let script = |last| {
            format!("EVAL {start}local·n=0·for·i=10,{last}·do·n=n+#redis.call('GET','s'..i)·end·return·n 0")
        };
        let clients = [24, 32].map(|last| it.begin(&script(last)));
        it.world.run_for(SECOND);
        let [within, beyond] = clients.map(|client| it.world.take(client));
        assert_eq!(within, ":300000\r\n");
        assert!(beyond.contains("(loaded-bytes-max)"), "{beyond}");
    }
}

#[test]
fn so_do_those_that_a_script_shares_without_a_copy() {
    let value_cache = Some(ValueCache { value_bytes_min: 200_000, ..DROPS_AT_ONCE });
    let mut it = Cluster::new(1, Config { value_cache, memory_cap_bytes: Some(CAP_BYTES), ..config(1) });
    assert_eq!(it.ask("SETRANGE s1 149999 x; COPY s1 s2; COPY s1 s3"), ":150000 :1 :1");
    let reply = it.ask("EVAL for·i=1,3·do·redis.call('STRLEN','s'..i)·end 0");
    assert!(reply.contains("(loaded-bytes-max)"), "{reply}");
}

#[test]
fn scripts_that_keep_resident_values_while_they_load_take_turns() {
    let mut it = cluster_with_resident_strings();
    let before = it.cache(1).misses;
    it.hold();
    // So that only the disk is held, and not the workers.
    it.world.script_time = SECOND / 1000;
    let script = "for·i=10,24·do·redis.call('STRLEN','s'..i)·end·return·redis.call('HLEN',ARGV[1])";
    let clients =
        Vec::from_iter((10..20).map(|n| it.begin(&format!("MULTI; EVAL {script} 0 h{n}; PING; EXEC"))));
    it.world.run_for(SECOND);
    assert_eq!(it.cache(1).misses - before, 1);
    it.release();
    it.world.run_for(SECOND);
    for client in clients {
        assert_eq!(receive_line(&mut it.world, client), "+OK *2 :1 +PONG");
    }
}

#[test]
fn a_script_may_declare_a_corrupt_value_that_it_does_not_use() {
    let mut it = Cluster::with_snapshot(1);
    it.corrupt(1, "alpha");
    assert_eq!(it.ask("EVAL return·redis.call('APPEND',KEYS[2],'x') 2 a b; GET b"), ":6 $6 bravox");
    assert_eq!(it.ask("EVAL return·redis.call('TTL',KEYS[1]) 1 a"), ":-1");
    let replies = it.ask("WATCH a; MULTI; EXISTS a; EXPIRE a 99; EVAL return·7 0; EXEC");
    assert!(replies.ends_with("*3 :1 :1 :7"), "{replies}");
}

#[test]
fn more_such_scripts_than_may_pause_take_turns() {
    let mut it = Cluster::with_snapshot(1);
    it.corrupt(1, "alpha");
    it.hold();
    let script = "MULTI; EVAL return·redis.call('GET','b')or·redis.call('GET','a') 0; PING; EXEC";
    let clients = Vec::from_iter((0..100).map(|_| it.world.connect(1)));
    clients.iter().for_each(|client| it.world.send(*client, &crate::common::pipeline(script)));
    for _ in 0..100 {
        it.world.run_for(SECOND / 50);
        it.release_round(1);
    }
    for client in clients {
        assert_eq!(receive_line(&mut it.world, client), "+OK *2 $5 bravo +PONG");
    }
}

#[test]
fn a_pipeline_of_scripts_asks_for_each_value_once() {
    let mut it = capped_cluster(1, 1);
    let scripts = (0..100).map(|key| format!("EVAL return·redis.call('HLEN',KEYS[1]) 1 h{key:02}"));
    let before = it.cache(1).misses;
    let client = it.begin(&Vec::from_iter(scripts).join("; "));
    it.world.run_for(SECOND);
    assert_eq!((it.cache(1).misses - before, it.world.take(client)), (100, ":2\r\n".repeat(100)));
}

#[test]
fn a_script_whose_load_is_late_names_the_disk() {
    let mut it = Cluster::with_snapshot(1);
    it.hold();
    let client = it.begin("MULTI; EVAL return·redis.call('GET','a') 0; PING; EXEC");
    it.world.run_for(7 * SECOND);
    let reply = receive_line(&mut it.world, client);
    assert!(reply.contains("-TRYAGAIN") && reply.contains("disk"), "{reply}");
}

#[test]
fn scripts_that_time_out_in_their_queue_blame_no_transaction() {
    let mut it = capped_cluster(1, 1);
    it.hold();
    let script = |key| format!("EVAL return·redis.call('HLEN',KEYS[1]) 1 h{key:02}");
    let readers = (0..400).map(|key| script(key % 90).replace("EVAL", "EVAL_RO"));
    let clients = Vec::from_iter(readers.chain((90..100).map(script)).map(|script| it.begin(&script)));
    it.world.run_for(30 * SECOND);
    for client in clients {
        let reply = it.world.take(client);
        assert!(reply.starts_with("-TRYAGAIN") && !reply.contains("transaction"), "{reply}");
    }
}

#[test]
fn numbered_keys_take_few_round_trips_from_a_node_without_a_replica() {
    let mut it = Cluster::new(4, config(1));
    (0..200).for_each(|n| drop(it.ask(&format!("MSET hits:{0} alpha misses:{0} bravo", n * 60))));
    it.world.run_for(SECOND);
    let gateway = (1..=4).find(|node| it.world.status(*node).groups[1].local.is_none()).unwrap();
    it.client = it.world.connect(gateway);
    it.world.link_delay = SECOND / 50;
    let sum = "local·n=0·for·i=0,199*60,60·do·\
        n=n+#redis.call('GET','hits:'..i)+#redis.call('GET','misses:'..i)·end·return·n";
    let client = it.begin(&format!("EVAL {sum} 1 hits:0"));
    it.world.run_for(30 * 2 * it.world.link_delay);
    assert_eq!(it.world.take(client), ":2000\r\n");
}

#[test]
fn numbered_keys_are_predicted_only_with_a_value_cache() {
    for (value_cache, expected) in [(None, ":20\r\n"), (Some(DROPS_AT_ONCE), "")] {
        let mut it = Cluster::new(4, Config { value_cache, ..config(1) });
        (1..=20).for_each(|n| drop(it.ask(&format!("SET hits:{n} a"))));
        it.world.run_for(SECOND);
        let gateway = (1..=4).find(|node| it.world.status(*node).groups[1].local.is_none()).unwrap();
        it.client = it.world.connect(gateway);
        // As if that key were locked. Only a script that predicts it has to wait.
        it.world.holds = Some(|_, message| format!("{message:?}").contains("hits:21"));
        let client =
            it.begin("EVAL local·n=0·for·i=1,20·do·n=n+#redis.call('GET','hits:'..i)·end·return·n 0");
        it.world.run_for(SECOND);
        assert_eq!(it.world.take(client), expected);
    }
}

#[test]
fn scripts_that_follow_chains_leave_their_batch_together() {
    let (mut it, chains, links) = (Cluster::new(1, config(1)), 'a'..='t', 8);
    for (chain, link) in chains.clone().flat_map(|chain| (1..=links).map(move |link| (chain, link))) {
        let key = chain.to_string().repeat(link);
        assert_eq!(it.ask(&format!("SET link-{key} link-{key}{chain}")), "+OK");
    }
    it.snapshot();
    let before = it.cache(1).misses;
    let script = format!("local·key=KEYS[1]·for·i=1,{links}·do·key=redis.call('GET',key)·end·return·#key");
    it.hold();
    let clients = Vec::from_iter(chains.map(|chain| it.begin(&format!("EVAL {script} 1 link-{chain}"))));
    it.release();
    it.world.run_for(SECOND);
    clients.iter().for_each(|client| assert_eq!(it.world.take(*client), ":14\r\n"));
    let loads = it.cache(1).misses - before;
    assert!((160..=220).contains(&loads), "each loads three values in a batch at most: {loads}");
}

/// Follows the keys from `link-0` on, and returns the first value that names none.
const FOLLOW_CHAIN: &str =
    "EVAL_RO local·key='link-0'·while·key:sub(1,4)=='link'·do·key=redis.call('GET',key)·end·return·key 0";

/// With a client at a follower, and one at the leader.
fn cluster_with_chain(config: Config) -> (Cluster, Connection) {
    let mut it = Cluster::new(3, config);
    // Keys at equal intervals would be read ahead.
    (0..40).for_each(|n| drop(it.ask(&format!("SET link-{} link-{}", n * n, (n + 1) * (n + 1)))));
    it.ask("SET link-1600 alpha");
    it.snapshot();
    let leader = it.world.leader_of("a");
    it.client = it.world.connect(leader % 3 + 1);
    let writer = it.world.connect(leader);
    (it, writer)
}

#[test]
fn a_script_loads_dependent_values_at_its_own_follower() {
    let (mut it, _) = cluster_with_chain(config(1));
    it.world.link_delay = SECOND / 50;
    let client = it.begin(FOLLOW_CHAIN);
    it.world.run_for(10 * 2 * it.world.link_delay);
    assert_eq!(it.world.take(client), "$5\r\nalpha\r\n");
}

#[test]
fn a_script_loads_at_its_follower_after_a_conflict_too() {
    let (mut it, writer) = cluster_with_chain(config(1));
    assert_eq!(it.world.call(writer, "SET link-0 link-1600"), "+OK\r\n");
    it.world.run_for(SECOND);
    let _mark = base::marks::expect("occ_retried");
    it.world.link_delay = SECOND / 50;
    let client = it.begin(&format!("MULTI; {FOLLOW_CHAIN}; PING; EXEC"));
    // The script has read the short chain, and has yet to validate it.
    it.world.run_for(it.world.link_delay / 2);
    it.world.send(writer, &crate::common::pipeline("SET link-0 link-1"));
    it.world.run_for(15 * 2 * it.world.link_delay);
    assert!(it.world.take(client).ends_with("$5\r\nalpha\r\n+PONG\r\n"));
}

#[test]
fn a_stale_or_corrupt_value_at_that_follower_changes_no_reply() {
    for (is_corrupt, has_bug) in [(false, false), (true, false), (false, true)] {
        let _mark = base::marks::expect("script_loads_at_a_follower");
        let mut config = config(1);
        config.bugs.peeks_skip_validation = has_bug;
        let (mut it, writer) = cluster_with_chain(config);
        let follower = it.client.node();
        if is_corrupt {
            it.corrupt(follower, "alpha");
        }
        fn is_raft_to<const NODE: u32>(to: NodeId, message: &PeerMessage) -> bool {
            to == NodeId(NODE) && matches!(message, PeerMessage::Raft { .. })
        }
        it.world.holds = Some([is_raft_to::<1>, is_raft_to::<2>, is_raft_to::<3>][follower as usize - 1]);
        assert_eq!(it.world.call(writer, "SET link-1600 bravo"), "+OK\r\n");
        assert_eq!(it.ask(FOLLOW_CHAIN), if has_bug { "$5 alpha" } else { "$5 bravo" });
    }
}
