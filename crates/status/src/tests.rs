//! Exact output for one small cluster. Tools parse it, so it must not change by accident.

use crate::cluster::{ClusterCommand, ClusterMap};
use crate::format::{node_name, split_address};
use crate::info::info;
use crate::json::{Report, status_json};
use crate::model::{DatabaseStatus, GroupStatus, LocalReplica, NodeStatus, ReplicaStatus, Status};
use crate::prometheus::metrics;
use base::{GroupId, Index, NodeId, OrdMap, ReplicaId, Slot, Term, UnixMillis};
use catalog::member::Addresses;
use catalog::settings::failover::ClusterEmulation;
use env::api::{Config, SystemStats};
use env::stats::{Counters, ScriptStats};
use resp::{Protocol, Writer};

fn node(id: u32, connected: bool, leads: usize) -> NodeStatus {
    NodeStatus {
        sentinel_port: None,
        memory: None,
        planned_bytes: None,
        is_at_maxmemory: false,
        full_databases: Vec::new(),
        id: NodeId(id),
        not_serving: false,
        zone: None,
        host: None,
        addresses: Addresses {
            client: format!("10.0.0.{id}:6379"),
            peer: format!("10.0.0.{id}:16379"),
            http: format!("10.0.0.{id}:8379"),
        },
        connected,
        silent_ms: if id == 1 { 0 } else { 40 },
        leads,
        replicas: 3,
        clock_ahead_ms: (id != 1).then_some(-2),
        rtt_us: (id != 1 && connected).then_some(250),
        health: Default::default(),
        faults: Vec::new(),
    }
}

fn shard(group: u32, slots: &[(u16, u16)], leader: Option<u32>) -> GroupStatus {
    let replica = |node: u32| ReplicaStatus {
        id: ReplicaId::new(node, 4),
        voter: true,
        durable: (leader == Some(1)).then_some(Index(if node == 3 { 7 } else { 9 })),
    };
    GroupStatus {
        group: GroupId(group),
        slots: slots.to_vec(),
        leader: leader.map(NodeId),
        term: Term(2),
        replicas: (1..=3).map(replica).collect(),
        local: Some(LocalReplica {
            leads: leader == Some(1),
            last: Index(9),
            committed: Index(9),
            applied: Index(8),
            keys: 2,
            evicted: 0,
            memory_bytes: 1000,
            log_bytes: 300,
            requests: 12,
        }),
        ..GroupStatus::default()
    }
}

/// Three nodes, of which the third can't be reached; two shards, led by the first and the second.
fn sample_status() -> Status {
    let catalog = GroupStatus { local: None, ..shard(0, &[], Some(2)) };
    Status {
        value_cache: None,
        key_sizes: Default::default(),
        notes: Vec::new(),
        auto_balance: true,
        is_balancing: false,
        backup: None,
        stopped_backup: None,
        comparison: None,
        incarnation: 9,
        changes: Vec::new(),
        not_serving: None,
        not_serving_available: None,
        draining: false,
        removed: false,
        primary: Some(NodeId(1)),
        emulation: Default::default(),
        replication: Default::default(),
        available: None,
        cluster: 0xabc,
        me: NodeId(1),
        epoch: 3,
        shards: 2,
        replicas_wanted: 3,
        nodes: vec![node(1, true, 1), node(2, true, 2), node(3, false, 0)],
        groups: vec![catalog, shard(1, &[(0, 8191)], Some(1)), shard(2, &[(8192, 16_383)], Some(2))],
        scripts: ScriptStats { scripts: 3, functions: 2, libraries: 1 },
        databases: vec![DatabaseStatus {
            index: 0,
            mode: "consistent",
            state: "open",
            keys: 4,
            volatile: 1,
            ..Default::default()
        }],
        ready: false,
        not_ready: vec!["node 3 can't be \"reached\"".to_string()],
        warnings: Vec::new(),
        dropped_peers: Vec::new(),
        link_delay_ms: 0,
        cluster_version: 9,
        cluster_version_hold: false,
        memory_limit_bytes: None,
        memory_shares: Vec::new(),
        is_empty: false,
        loading: false,
        loading_bytes: (0, 0),
        counters: Counters {
            clients: 1,
            connections: 5,
            commands: 70,
            errors: OrdMap::from([("ERR".to_string(), 2), ("NOQUORUM".to_string(), 1)]),
            keyspace_hits: 6,
            ..Counters::default()
        },
        memory: Default::default(),
        system: SystemStats {
            process_id: 4711,
            memory_bytes: 3_500_000,
            memory_total_bytes: 8 << 30,
            cpu_us: (1_500_000, 250_001),
            disk_free_bytes: Some(77),
            ..SystemStats::default()
        },
        log_bytes: 4096,
        mirrors_degraded: vec!["second".to_string()],
        wall: UnixMillis(1_700_000_000_000),
        uptime_ms: 90_061_500,
        version: "0.1.0",
    }
}

/// A client whose master is node 1 in the sample.
const CLIENT: &str = "10.1.0.1:50000";

fn cluster_reply(command: &[&str], protocol: Protocol) -> String {
    reply_for(&sample_status(), CLIENT, command, protocol)
}

fn reply_for(status: &Status, client: &str, command: &[&str], protocol: Protocol) -> String {
    let command = ClusterCommand::parse(command).expect("a command of CLUSTER");
    let mut bytes = Vec::new();
    assert!(
        command.write_reply(&ClusterMap::new(status, client, true), &mut Writer::new(&mut bytes, protocol))
    );
    String::from_utf8(bytes).expect("text")
}

#[test]
fn info_output_is_stable() {
    let expected = "\
        # Server|redis_version:8.8.0|redis_git_sha1:00000000|redis_git_dirty:0|redis_mode:standalone|os:|arch_bits:64|process_id:4711|\
        run_id:0000000000000abc000000010000000000000009|tcp_port:6379|\
        server_time_usec:1700000000000000|uptime_in_seconds:90061|uptime_in_days:1||\
        # Clients|connected_clients:1|maxclients:10000|blocked_clients:0|tracking_clients:0|pubsub_clients:0|total_blocking_keys:0|total_blocking_keys_on_nokey:0|\
        admission_waiting_clients:0|admission_wait_ms:0|admission_load:0|admission_limit:0||\
        # Memory|used_memory:10192|used_memory_human:9.95K|used_memory_rss:3500000|used_memory_rss_human:3.34M|\
        used_memory_peak:10192|used_memory_peak_human:9.95K|used_memory_peak_perc:100.00%|used_memory_overhead:8192|used_memory_dataset:2000|\
        total_system_memory:8589934592|total_system_memory_human:8.00G|maxmemory:0|maxmemory_human:0B|\
        maxmemory_policy:noeviction|node_memory_limit:0|node_memory_limit_human:0B|number_of_cached_scripts:3|number_of_functions:2|number_of_libraries:1|\
        mem_fragmentation_ratio:343.41|mem_fragmentation_bytes:3489808|mem_not_counted_for_evict:8192|lazyfree_pending_objects:0|lazyfreed_objects:0||\
        # Persistence|loading:0|async_loading:0|rdb_changes_since_last_save:0|rdb_bgsave_in_progress:0|rdb_last_save_time:1700000000|\
        rdb_last_bgsave_status:ok|rdb_last_bgsave_time_sec:-1|rdb_current_bgsave_time_sec:-1|aof_enabled:1|aof_rewrite_in_progress:0|\
        aof_rewrite_scheduled:0|aof_last_bgrewrite_status:ok|aof_last_write_status:ok|aof_current_size:4096||\
        # Stats|total_connections_received:5|total_commands_processed:70|total_net_input_bytes:0|\
        total_net_output_bytes:0|instantaneous_ops_per_sec:0|instantaneous_input_kbps:0.00|instantaneous_output_kbps:0.00|\
        rejected_connections:0|expired_keys:0|evicted_keys:0|evicted_clients:0|keyspace_hits:6|\
        keyspace_misses:0|pubsub_channels:0|pubsub_patterns:0|pubsubshard_channels:0|pubsub_messages_fetched:0|missed_message_disconnections:0|\
        acl_access_denied_auth:0|acl_access_denied_cmd:0|acl_access_denied_key:0|acl_access_denied_channel:0|tracking_total_keys:0|tracking_total_items:0|tracking_total_prefixes:0|migrate_cached_sockets:0|total_error_replies:3||\
        # Replication|role:master|connected_slaves:0|master_replid:0000000000000abc000000010000000000000009|\
        master_replid2:0000000000000000000000000000000000000000|master_repl_offset:16||\
        # CPU|used_cpu_sys:0.250001|used_cpu_user:1.500000|used_cpu_engine:0.000000|engine_flushes:0|commands_per_flush:70.00||\
        # Modules|\
        module:name=ReJSON,ver=80800,api=1,filters=0,usedby=[],using=[],options=[]|\
        module:name=bf,ver=80800,api=1,filters=0,usedby=[],using=[],options=[]|\
        module:name=search,ver=80800,api=1,filters=0,usedby=[],using=[],options=[]||\
        # Errorstats|errorstat_ERR:count=2|errorstat_NOQUORUM:count=1||\
        # Cluster|cluster_enabled:0||\
        # Keyspace|db0:keys=4,expires=1,avg_ttl=0||\
        # Transactions|transactions_in_flight:0|transactions_prepared:0|transactions_waiting:0|\
        transactions_commands_waiting:0|transactions_begun:0|transactions_committed:0|transactions_not_executed:0|\
        transactions_unknown:0|transactions_in_one_phase:0|transactions_retries:0|transactions_rounds:0|transactions_reads:0|\
        transactions_read_retries:0|transactions_prepares:0|transactions_waits:0|transactions_refused:0|\
        transactions_recoveries:0|transactions_commands_waited:0||\
        # Sihai|sihai_version:0.1.0|cluster_id:00000000000000000000000000000abc|cluster_version:9|cluster_version_hold:0|node_id:1|ready:0|nodes_refusing_writes:0|\
        not_ready_0:node 3 can't be \"reached\"|nodes:3|nodes_linked:2|placement_epoch:3|shards:2|\
        shards_without_leader:0|shards_kept_here:2|copies_wanted:3|copies_held:3|copies_voting:3|acknowledged_on_disks:2|\
        durability:an acknowledged write is on 2 nodes' disks|db0_mode:consistent|\
        node1:client=10.0.0.1:6379,linked=1,leads=1,copies=3|\
        node2:client=10.0.0.2:6379,linked=1,leads=2,copies=3,clock_ahead_ms=-2|\
        node3:client=10.0.0.3:6379,linked=0,leads=0,copies=3,clock_ahead_ms=-2|lease_reads:0|\
        follower_reads:0|follower_read_fallbacks:0|stale_reads:0|\
        disk_full:0|disk_free_bytes:77|mirrors_degraded:1|mirror_degraded_0:second|";
    let text = info::<&str>(&sample_status(), &Config::default(), &[]);
    assert_eq!(text.replace("\r\n", "|"), expected);
    assert_eq!(info(&sample_status(), &Config::default(), &["default"]), text);
    let with_details = text
        .replace("# Errorstats", "# Commandstats\r\n\r\n# Errorstats")
        .replace(
            "# Transactions",
            "# Keysizes\r\n\r\n# Search\r\nsearch_number_of_indexes:0\r\n\
             search_number_of_active_indexes_indexing:0\r\nsearch_number_of_indexes_rebuilding:0\r\n\
             search_total_num_docs_in_indexes:0\r\nsearch_used_memory_indexes:0\r\n\
             search_errors_indexing_failures:0\r\nsearch_global_total_user:0\r\n\r\n# Transactions",
        )
        .replace("# Cluster", "# Latencystats\r\n\r\n# Cluster");
    for all in ["ALL", "everything"] {
        assert_eq!(info(&sample_status(), &Config::default(), &[all]), with_details);
    }
}

#[test]
fn info_returns_requested_sections_in_order() {
    let sections = ["keyspace", "CLUSTER", "nonsense"];
    let text = info(&sample_status(), &Config::default(), &sections);
    assert_eq!(
        text,
        "# Cluster\r\ncluster_enabled:0\r\n\r\n# Keyspace\r\ndb0:keys=4,expires=1,avg_ttl=0\r\n"
    );
    assert_eq!(info(&sample_status(), &Config::default(), &["nonsense"]), "");
}

#[test]
fn info_reports_durability() {
    let durability = |voters: u32| {
        let mut status = sample_status();
        for (replica, number) in status.groups[1].replicas.iter_mut().zip(1..) {
            replica.voter = number <= voters;
        }
        let text = info(&status, &Config::default(), &["sihai"]);
        text.lines().find_map(|line| line.strip_prefix("durability:")).expect("the field").to_string()
    };
    assert_eq!(durability(3), "an acknowledged write is on 2 nodes' disks");
    assert_eq!(durability(1), "an acknowledged write is on 1 disk");
    assert_eq!(durability(0), "not known: no copy is known that votes");
}

#[test]
fn line_breaks_cannot_inject_info_fields() {
    let mut status = sample_status();
    status.nodes[1].addresses.client = "x\r\nrole:slave".to_string();
    let text = info::<&str>(&status, &Config::default(), &[]);
    assert!(!text.lines().any(|line| line == "role:slave"));
}

/// The sample's reply to a subcommand under `cluster-emulation yes`, with `|` for line ends.
fn emulated_reply(command: &str) -> String {
    let status = Status { emulation: ClusterEmulation::Yes, ..sample_status() };
    reply_for(&status, CLIENT, &[command], Protocol::Resp2).replace("\r\n", "|")
}

#[test]
fn cluster_slots_lists_one_master_and_marks_the_other_leaders() {
    let one = "00000000000000000000000000000abc00000001";
    assert_eq!(node_name(0xabc, NodeId(1)), one);
    let node =
        |id: u32, end: &str| format!("*4|$8|10.0.0.{id}|:6379|$40|{}|{end}", node_name(0xabc, NodeId(id)));
    let expected = |end: &str, mark: &str| {
        let [first, second, third] = [1, 2, 3].map(|id| node(id, end));
        let leader = node(2, &format!("{mark}|$6|leader|$3|yes|"));
        format!("*2|*5|:0|:8191|{first}{second}{third}*5|:8192|:16383|{first}{leader}{third}")
    };
    assert_eq!(cluster_reply(&["SLOTS"], Protocol::Resp2).replace("\r\n", "|"), expected("*0|", "*2"));
    assert_eq!(cluster_reply(&["slots"], Protocol::Resp3).replace("\r\n", "|"), expected("%0|", "%1"));
    assert_eq!(
        emulated_reply("slots"),
        format!("*2|*3|:0|:8191|{}*3|:8192|:16383|{}", node(1, "*0|"), node(2, "*0|"))
    );
}

#[test]
fn cluster_shards_reports_roles_offsets_and_health() {
    let node = |id: u32, role: &str, offset: u32, health: &str| {
        format!(
            "%7|$2|id|$40|{}|$4|port|:6379|$2|ip|$8|10.0.0.{id}|$8|endpoint|$8|10.0.0.{id}|\
             $4|role|${}|{role}|$18|replication-offset|:{offset}|$6|health|$6|{health}|",
            node_name(0xabc, NodeId(id)),
            role.len()
        )
    };
    let shard = |first: u16, last: u16, [second, third]: [u32; 2]| {
        let nodes = [
            node(1, "master", 8, "online"),
            node(2, "replica", second, "online"),
            node(3, "replica", third, "failed"),
        ];
        format!("%2|$5|slots|*2|:{first}|:{last}|$5|nodes|*3|{}", nodes.concat())
    };
    let expected = format!("*2|{}{}", shard(0, 8191, [9, 7]), shard(8192, 16_383, [0, 0]));
    assert_eq!(cluster_reply(&["shards"], Protocol::Resp3).replace("\r\n", "|"), expected);
    let flat = expected.replace("%7", "*14").replace("%2", "*4");
    assert_eq!(cluster_reply(&["shards"], Protocol::Resp2).replace("\r\n", "|"), flat);
}

#[test]
fn cluster_nodes_lists_each_node_with_its_role_and_slots() {
    let [one, two, three] = [1, 2, 3].map(|id| node_name(0xabc, NodeId(id)));
    let replicas = [
        format!("{two} 10.0.0.2:6379@16379 slave {one} 0 1699999999960 3 connected"),
        format!("{three} 10.0.0.3:6379@16379 slave,fail? {one} 0 1699999999960 3 disconnected"),
    ];
    let expected = format!(
        "{one} 10.0.0.1:6379@16379 myself,master - 0 0 3 connected 0-16383\n{}\n",
        replicas.join("\n")
    );
    assert_eq!(cluster_reply(&["nodes"], Protocol::Resp2), format!("${}\r\n{expected}\r\n", expected.len()));
    let listed = replicas.map(|line| format!("${}\r\n{line}\r\n", line.len())).concat();
    assert_eq!(cluster_reply(&["replicas", &one], Protocol::Resp2), format!("*2\r\n{listed}"));

    let expected = format!(
        "{one} 10.0.0.1:6379@16379 myself,master - 0 0 3 connected 0-8191\n\
         {two} 10.0.0.2:6379@16379 master - 0 1699999999960 3 connected 8192-16383\n\
         {three} 10.0.0.3:6379@16379 master,fail? - 0 1699999999960 3 disconnected\n"
    );
    assert_eq!(emulated_reply("nodes"), format!("${}|{expected}|", expected.len()));
}

#[test]
fn the_hosts_of_clients_are_spread_over_the_leaders() {
    let master = |status: &Status, address: String| {
        let nodes = reply_for(status, &address, &["nodes"], Protocol::Resp2);
        nodes.lines().skip(1).position(|line| line.ends_with(" 0-16383")).expect("one node has all slots") + 1
    };
    let masters = |status: &Status, port: u16| {
        Vec::from_iter((0..100).map(|host| master(status, format!("10.1.0.{host}:{port}"))))
    };
    let mut status = sample_status();
    let spread = masters(&status, 1000);
    assert_eq!(spread, masters(&status, 2000), "all connections of a host get one master");
    assert!(
        !spread.contains(&3) && (35..=65).contains(&spread.iter().filter(|it| **it == 1).count()),
        "{spread:?}"
    );
    status.nodes[0].not_serving = true;
    assert_eq!(masters(&status, 1000), [2; 100]);
}

#[test]
fn cluster_info_counts_leaderless_slots() {
    let text = |status: &Status| reply_for(status, CLIENT, &["info"], Protocol::Resp3).replace("\r\n", "|");
    let mut status = sample_status();
    assert_eq!(
        text(&status),
        "=205|txt:cluster_state:ok|cluster_slots_assigned:16384|cluster_slots_ok:16384|cluster_slots_pfail:0|\
         cluster_slots_fail:0|cluster_known_nodes:3|cluster_size:1|cluster_current_epoch:3|cluster_my_epoch:3||"
    );
    status.groups[1].leader = None;
    let cut = text(&status);
    for field in ["cluster_state:fail|", "cluster_slots_ok:8192|", "cluster_slots_fail:8192|"] {
        assert!(cut.contains(field), "{cut}");
    }
}

#[test]
fn cluster_commands_parse_as_in_redis() {
    assert_eq!(
        cluster_reply(&["myid"], Protocol::Resp2),
        format!("$40\r\n{}\r\n", node_name(0xabc, NodeId(1)))
    );
    assert_eq!(cluster_reply(&["KeySlot", "foo"], Protocol::Resp2), ":12182\r\n");
    let parse = |args: &[&str]| ClusterCommand::parse(args);
    let slot = Slot::new(5).expect("a slot");
    assert_eq!(parse(&["countkeysinslot", "5"]), Ok(ClusterCommand::CountKeysInSlot(slot)));
    assert_eq!(parse(&["getkeysinslot", "5", "10"]), Ok(ClusterCommand::GetKeysInSlot { slot, count: 10 }));
    for (args, error) in [
        (&["keyslot"][..], "ERR wrong number of arguments for 'cluster|keyslot' command"),
        (&["countkeysinslot", "16384"], "ERR Invalid slot"),
        (&["countkeysinslot", "x"], "ERR value is not an integer or out of range"),
        (&["getkeysinslot", "1", "-1"], "ERR Invalid slot or number of keys"),
        (&["nope", "a", "1"], "ERR unknown subcommand 'nope'. Try CLUSTER HELP."),
    ] {
        assert_eq!(parse(args), Err(error.to_string()), "{args:?}");
    }
}

#[test]
fn status_json_is_stable() {
    let mut status = sample_status();
    status.nodes.truncate(1);
    status.groups.truncate(2);
    status.groups[1].replicas.truncate(1);
    let expected = "{\"version\":\"0.1.0\",\"cluster\":\"00000000000000000000000000000abc\",\"node\":1,\"epoch\":3,\
        \"wall_ms\":1700000000000,\"uptime_ms\":90061500,\"ready\":false,\
        \"not_ready\":[\"node 3 can't be \\\"reached\\\"\"],\"changes\":[],\"draining\":false,\"primary\":1,\"zones\":[],\
        \"warnings\":[],\"backup\":null,\"stopped_backup\":null,\"cluster_version\":9,\"cluster_version_hold\":false,\
        \"auto_balance\":true,\"balancing\":false,\
        \"loading\":false,\"shards\":2,\"copies_wanted\":3,\
        \"copies_held\":1,\"copies_voting\":1,\"acknowledged_on_disks\":1,\
        \"nodes\":[{\"id\":1,\"host\":1,\"me\":true,\"client\":\"10.0.0.1:6379\",\"peer\":\"10.0.0.1:16379\",\
        \"http\":\"10.0.0.1:8379\",\"linked\":true,\"silent_ms\":0,\"leads\":1,\"copies\":3,\"clock_ahead_ms\":null,\
        \"disk_full\":false,\"memory_full\":false,\"refusing_writes\":false,\"data_bytes\":null,\"capacity_bytes\":null,\
        \"rtt_us\":null,\"zone\":null,\"serving\":true,\"faults\":[]}],\
        \"groups\":[{\"group\":0,\"name\":\"meta\",\"slots\":[],\"leader\":2,\"term\":2,\"copies\":[\
        {\"node\":1,\"generation\":4,\"voter\":true,\"durable\":null,\"lag\":null},\
        {\"node\":2,\"generation\":4,\"voter\":true,\"durable\":null,\"lag\":null},\
        {\"node\":3,\"generation\":4,\"voter\":true,\"durable\":null,\"lag\":null}],\"own\":null,\"settled\":false},\
        {\"group\":1,\"name\":\"shard 1\",\"slots\":[[0,8191]],\"leader\":1,\"term\":2,\"copies\":[\
        {\"node\":1,\"generation\":4,\"voter\":true,\"durable\":9,\"lag\":0}],\"own\":{\"leads\":true,\"last\":9,\
        \"committed\":9,\"applied\":8,\"keys\":2,\"memory_bytes\":1000,\"log_bytes\":300,\"requests\":12},\"settled\":false}],\
        \"databases\":[{\"index\":0,\"name\":\"\",\"mode\":\"consistent\",\"state\":\"open\",\"node\":null,\"keys\":4,\"volatile\":1,\
        \"nodes\":[],\"memory_bytes\":0,\"maxmemory\":0,\"maxmemory_policy\":\"\"}],\"available\":null,\
        \"disk\":{\"log_bytes\":4096,\"free_bytes\":77,\"degraded\":[\"second\"]},\
        \"machine\":{\"memory_bytes\":3500000,\"memory_total_bytes\":8589934592,\"memory_limit_bytes\":null,\"keyspace_bytes\":1000,\
        \"cpu_user_us\":1500000,\"cpu_system_us\":250001},\
        \"counters\":{\"connections\":5,\"connections_refused\":0,\"commands\":70,\"forwarded\":0,\"bytes_in\":0,\
        \"bytes_out\":0,\"keyspace_hits\":6,\"keyspace_misses\":0,\"expired\":0,\"evicted\":0,\"proposals\":0,\"disk_writes\":0,\
        \"lease_reads\":0,\"round_reads\":0,\"follower_reads\":0,\"follower_read_fallbacks\":0,\"stale_reads\":0,\
        \"elections_won\":0,\"snapshots_taken\":0,\"snapshots_installed\":0,\
        \"errors_total\":3,\"clients\":1,\"admission_waiting\":0,\"admission_wait_ms\":0,\"errors\":{\"ERR\":2,\"NOQUORUM\":1}}}";
    assert_eq!(status_json(&status), expected);
}

#[test]
fn status_json_round_trips_control_characters() {
    let text = "c\\d\"\n\r\t\u{1}\u{7f}é海";
    let json = status_json(&Status { warnings: vec![text.into()], ..sample_status() });
    assert!(!json.contains(|c| c < ' '), "{json}");
    let report: Report = serde_json::from_str(&json).expect("a report");
    assert_eq!(report.warnings, [text]);
    assert_eq!(serde_json::to_string(&report).expect("JSON"), json);
}

#[test]
fn metrics_are_valid_prometheus_text() {
    let text = metrics(&sample_status());
    for line in [
        "sihai_info{version=\"0.1.0\",cluster=\"00000000000000000000000000000abc\",node=\"1\"} 1",
        "sihai_ready 0",
        "sihai_uptime_seconds 90061.500",
        "sihai_acknowledged_on_disks 2",
        "sihai_node_linked{node=\"3\"} 0",
        "sihai_node_clock_ahead_seconds{node=\"2\"} -0.002",
        "sihai_node_rtt_seconds{node=\"2\"} 0.000250",
        "sihai_group_leads{group=\"1\"} 1",
        "sihai_copy_lag_entries{group=\"1\",node=\"3\"} 2",
        "sihai_database_keys{db=\"0\",mode=\"consistent\"} 4",
        "sihai_commands_total 70",
        "sihai_errors_total{code=\"NOQUORUM\"} 1",
        "sihai_cpu_seconds_total{mode=\"system\"} 0.250001",
    ] {
        assert!(text.lines().any(|found| found == line), "{line} is missing in\n{text}");
    }
    assert!(!text.contains("sihai_copy_lag_entries{group=\"2\""), "only a leader knows");
    let mut typed = OrdMap::new();
    for line in text.lines() {
        if let Some(rest) = line.strip_prefix("# TYPE ") {
            let (name, kind) = rest.split_once(' ').expect("a kind");
            assert_eq!(kind == "counter", name.ends_with("_total"), "{line}");
            assert!(typed.insert(name.to_string(), false).is_none(), "{name} is declared twice");
        } else if !line.starts_with('#') {
            let name = line.split(['{', ' ']).next().expect("a name");
            let histogram = ["_bucket", "_sum", "_count"].iter().find_map(|end| name.strip_suffix(end));
            *typed.get_mut(histogram.unwrap_or(name)).expect("declared before it is given") = true;
            assert!(line.rsplit(' ').next().is_some_and(|value| value.parse::<f64>().is_ok()), "{line}");
        }
    }
    assert!(typed.values().all(|given| *given), "{typed:?}");
    let mut odd = sample_status();
    odd.counters.errors = OrdMap::from([("a\"\\\n".to_string(), 1)]);
    assert!(metrics(&odd).contains("sihai_errors_total{code=\"a\\\"\\\\\\n\"} 1\n"));
}

#[test]
fn histograms_are_cumulative_with_fixed_bounds() {
    let mut status = sample_status();
    [0, 16, 17, 60_000_000].into_iter().for_each(|us| status.counters.fsync_latency.record(us));
    let text = metrics(&status);
    let of = |name| text.lines().filter_map(|line| line.strip_prefix(name)).collect::<Vec<_>>();
    let lines = of("sihai_fsync_duration_seconds_");
    assert_eq!(lines[..2], ["bucket{le=\"0.000016\"} 2", "bucket{le=\"0.000032\"} 3"]);
    assert_eq!(
        lines[20..],
        ["bucket{le=\"16.777216\"} 3", "bucket{le=\"+Inf\"} 4", "sum 60.000033", "count 4"]
    );
    assert_eq!(of("sihai_command_duration_seconds_").len(), lines.len(), "also when it is empty");
}

#[test]
fn split_address_handles_all_forms() {
    assert_eq!(split_address("10.0.0.1:6379"), ("10.0.0.1", 6379));
    assert_eq!(split_address("[::1]:6379"), ("::1", 6379));
    assert_eq!(split_address("db.example:1"), ("db.example", 1));
    assert_eq!(split_address(""), ("", 0));
}

#[test]
fn a_drain_counts_on_no_node_that_is_contradicted_or_cut_from_a_third() {
    use env::faults::Fault::{Contradicted, Slow, Unheard};
    for (fault, is_fit) in [
        (Slow, true),
        (Unheard(NodeId(1)), true),
        (Unheard(NodeId(3)), false),
        (Contradicted(GroupId(1)), false),
    ] {
        let node = NodeStatus { id: NodeId(2), connected: true, faults: vec![fault], ..Default::default() };
        let json = crate::json::status_json(&Status { nodes: vec![node], ..Default::default() });
        let report: crate::json::Report = serde_json::from_str(&json).expect("it is a report");
        assert_eq!(report.nodes[0].is_fit_without(1), is_fit, "{fault:?}");
    }
}
