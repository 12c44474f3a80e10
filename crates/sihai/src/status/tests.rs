use super::{Assessment, Health, PeerReports, Report, bytes, ranges, render};
use base::{GroupId, Index, NodeId, ReplicaId};
use status::Status;
use status::health::Problem;
use status::model::{AvailableStatus, GroupStatus, LocalReplica, NodeStatus, PeerLag, ReplicaStatus};

/// Three nodes with six shards, as node `me` sees them: it knows the replicas' lag only for the groups it
/// leads.
fn seen_by(me: u32) -> Status {
    let nodes = (1..=3).map(|id| NodeStatus {
        id: NodeId(id),
        connected: true,
        leads: 2,
        replicas: 7,
        clock_ahead_ms: (id != me).then_some(-3),
        rtt_us: None,
        memory: Some((1 << 20, 8 << 20)),
        addresses: node::api::Addresses { client: format!("10.0.0.{id}:6379"), ..Default::default() },
        ..Default::default()
    });
    let leader_of = |group: u32| group.div_ceil(2).max(1);
    let groups = (0..=6).map(|group| GroupStatus {
        group: GroupId(group),
        leader: Some(NodeId(leader_of(group))),
        replicas: (1..=3)
            .map(|node| ReplicaStatus {
                id: ReplicaId::new(node, 0),
                voter: true,
                durable: (leader_of(group) == me).then_some(Index(if node == 3 { 90 } else { 100 })),
            })
            .collect(),
        local: Some(LocalReplica { last: Index(100), ..LocalReplica::default() }),
        ..Default::default()
    });
    Status {
        cluster: 0xabc,
        me: NodeId(me),
        shards: 6,
        replicas_wanted: 3,
        nodes: nodes.collect(),
        groups: groups.collect(),
        ready: true,
        uptime_ms: 61_000,
        version: "0.1.0",
        log_bytes: 64 << 20,
        ..Default::default()
    }
}

fn report(status: &Status) -> Report {
    let json = status::json::status_json(status);
    serde_json::from_str(&json).expect("the node's report is understood")
}

fn others(overviews: [Status; 2]) -> PeerReports {
    PeerReports { reports: overviews.iter().map(report).collect(), failed: Vec::new() }
}

fn rendered(status: &Status) -> String {
    render(report(status), &PeerReports::default())
}

#[test]
fn a_healthy_cluster_is_shown_as_one() {
    let text = render(report(&seen_by(1)), &others([seen_by(2), seen_by(3)]));
    let wanted = "\
All is well: 6 shards serve with 3 copies each, and an acknowledged write is on the disks of 2 nodes. Any one node may fail.

NODE  STATE       CLIENTS        LEADS  COPIES  LAG         CLOCK  VERSION  DATA                RTT
1     up (asked)  10.0.0.1:6379  2      7       none        -      0.1.0    1.0 MiB of 8.0 MiB  -
2     up          10.0.0.2:6379  2      7       none        -3 ms  0.1.0    1.0 MiB of 8.0 MiB  -
3     up          10.0.0.3:6379  2      7       10 entries  -3 ms  0.1.0    1.0 MiB of 8.0 MiB  -

SHARDS  LED BY  COPIES ON  CATCHING UP
1-2     node 1  1 2 3      -
3-4     node 2  1 2 3      -
5-6     node 3  1 2 3      -

Node 1: log 64.0 MiB, 0 B free on its disk, 0 B of memory
Node 2: log 64.0 MiB, 0 B free on its disk, 0 B of memory
Node 3: log 64.0 MiB, 0 B free on its disk, 0 B of memory
Cluster 00000000000000000000000000000abc · sihai 0.1.0 · seen from node 1, up 61 s
";
    assert_eq!(text, wanted);
}

#[test]
fn each_node_is_shown_with_its_own_version() {
    let upgraded = Status { version: "0.3.0-dev+1a2b3c4d", cluster_version: 16, ..seen_by(1) };
    let second = Status { version: "0.2.0", ..seen_by(2) };
    let versions = |peers| -> Vec<String> {
        let table = super::nodes(&report(&upgraded), &peers);
        table
            .lines()
            .filter_map(|row| row.rsplit("  ").map(str::trim).filter(|cell| !cell.is_empty()).nth(2))
            .map(String::from)
            .collect()
    };
    assert_eq!(versions(others([second, seen_by(3)])), ["VERSION", "0.3.0-dev+1a2b3c4d", "0.2.0", "0.1.0"]);
    assert_eq!(versions(PeerReports::default()), ["VERSION", "0.3.0-dev+1a2b3c4d", "?", "?"]);
}

#[test]
fn problems_come_first() {
    let mut status = seen_by(1);
    status.ready = false;
    status.not_ready = vec!["node 3 can't be reached".into()];
    status.nodes[2].connected = false;
    status.nodes[2].silent_ms = 9_500;
    let text = rendered(&status);
    assert!(
        text.starts_with(
            "Every shard serves, but not all is as it should be:\n  - node 3 isn't linked: if one more is lost, \
             shards stop\n  - node 3 can't"
        ),
        "{text}"
    );
    assert!(text.contains("not linked for 9.5 s"), "{text}");
    assert!(text.contains("7       ?    -3 ms"), "how far the others' copies are isn't known: {text}");
    status.groups[4].leader = None;
    let text = rendered(&status);
    assert!(text.starts_with("1 of 6 shards has no leader"), "{text}");
    assert!(text.contains("nobody"), "{text}");
}

#[test]
fn a_missing_node_is_reported_first_even_if_all_shards_serve() {
    let mut status = seen_by(1);
    status.nodes[2].connected = false;
    let text = rendered(&status);
    assert!(
        text.starts_with("Every shard serves, but node 3 isn't linked: if one more is lost, shards stop.\n"),
        "{text}"
    );
}

#[test]
fn a_problem_on_another_node_degrades_health() {
    let full = Status { ready: false, not_ready: vec!["its disk is full\x1b[2J".into()], ..seen_by(3) };
    let mirror = Status { mirrors_degraded: vec!["disk2".into()], ..seen_by(3) };
    for (third, line) in [
        (full, r"  - node 3: its disk is full\u{1b}[2J"),
        (mirror, "  - node 3: the mirror disk2 has failed"),
    ] {
        let others = others([seen_by(2), third]);
        assert_eq!(Assessment::of(&report(&seen_by(1)), &others).health, Health::Degraded);
        let text = render(report(&seen_by(1)), &others);
        assert!(
            text.starts_with(&format!("Every shard serves, but not all is as it should be:\n{line}")),
            "{text}"
        );
    }
}

#[test]
fn a_warning_is_shown_once_however_many_nodes_repeat_it() {
    let warning = "the disk of node 3 is full";
    let warned = |me| Report { warnings: vec![warning.into()], ..report(&seen_by(me)) };
    let assessment =
        Assessment::of(&warned(1), &PeerReports { reports: vec![warned(2)], failed: Vec::new() });
    assert_eq!((assessment.health, assessment.details), (Health::Degraded, vec![warning.to_string()]));
    let full = Report { ready: false, not_ready: vec![warning.into()], ..warned(3) };
    let assessment = Assessment::of(&warned(1), &PeerReports { reports: vec![full], failed: Vec::new() });
    assert_eq!(assessment.details, [format!("node 3: {warning}")]);
}

#[test]
fn health_falls_with_a_missing_node_and_again_with_a_leaderless_shard() {
    let health = |status: &Status| Assessment::of(&report(status), &PeerReports::default()).health;
    let mut status = seen_by(1);
    assert_eq!(health(&status), Health::Healthy);
    status.nodes[2].connected = false;
    assert_eq!(health(&status), Health::Degraded);
    status.groups[4].leader = None;
    assert_eq!(health(&status), Health::Down);
}

#[test]
fn a_node_that_gave_no_report_is_named() {
    let assessment = |is_starting| {
        Assessment::of(
            &report(&seen_by(1)),
            &PeerReports {
                reports: Vec::new(),
                failed: vec![status::health::MissingReport { node: 2, is_starting, why: "refused".into() }],
            },
        )
    };
    assert_eq!(assessment(false).details, ["node 2 is linked, but gave no report of its own: refused"]);
    assert_eq!(assessment(false).health, Health::Healthy);
    assert_eq!(assessment(true).health, Health::Degraded);
}

fn problems(asked: &Status, peers: &PeerReports) -> Vec<Problem> {
    Assessment::of(&report(asked), peers).findings.into_iter().map(|finding| finding.problem).collect()
}

/// The view of node `me`, which has heard nothing from the nodes `silent` for `silent_ms`.
fn without(me: u32, silent: &[u32], silent_ms: u64) -> Status {
    let mut status = seen_by(me);
    for node in status.nodes.iter_mut().filter(|node| silent.contains(&node.id.0)) {
        (node.connected, node.silent_ms) = (false, silent_ms);
    }
    status
}

#[test]
fn a_leader_is_not_blamed_for_the_follower_that_it_reports() {
    let changes = vec!["the replica of shard 1 on node 3 is behind by about a second or more".into()];
    let leader = Status { changes, ..seen_by(1) };
    assert_eq!(problems(&leader, &others([seen_by(2), seen_by(3)])), [Problem::Change]);
    let restarted = Status { ready: false, uptime_ms: 900, ..seen_by(3) };
    let waiting = Status { ready: false, ..seen_by(2) };
    assert_eq!(
        problems(&leader, &others([waiting, restarted])),
        [Problem::NotReady(3), Problem::NotReady(2), Problem::Change]
    );
}

#[test]
fn a_difference_is_shown_once_although_its_warning_names_no_key() {
    let warning = "the replicas of shard 1 DIFFER: node 1 and 2 against node 3";
    let differences = vec![format!("{warning}, first at 'a' in database 0")];
    let comparison = Some(status::comparison::ComparisonStatus { differences, ..Default::default() });
    let status = Status { warnings: vec![warning.into()], comparison, ..seen_by(1) };
    assert_eq!(problems(&status, &PeerReports::default()), [Problem::ReplicasDiffer]);
}

#[test]
fn a_dead_node_comes_before_full_memory() {
    let mut status = without(1, &[3], 5_000);
    status.nodes[0].is_at_maxmemory = true;
    let found = problems(&status, &PeerReports::default());
    assert_eq!(found, [Problem::Missing(vec![3]), Problem::MemoryFull(vec![1])]);
}

#[test]
fn a_partition_and_a_broken_link_are_no_dead_node() {
    let asked = without(1, &[3], 5_000);
    let cut = others([seen_by(2), without(3, &[1], 5_000)]);
    assert_eq!(problems(&asked, &cut), [Problem::BrokenLink(1, 3)]);
    let isolated = others([without(2, &[3], 5_000), without(3, &[1, 2], 5_000)]);
    assert_eq!(problems(&asked, &isolated), [Problem::Partition(vec![vec![1, 2], vec![3]])]);
}

#[test]
fn the_silence_of_a_node_outlasts_the_restart_of_another() {
    let restarted = Status { uptime_ms: 2_000, ..without(1, &[3], 1_900) };
    let peers = PeerReports { reports: vec![report(&without(2, &[3], 40_000))], failed: Vec::new() };
    let text = render(report(&restarted), &peers);
    assert!(text.contains("not linked for 40 s"), "{text}");
}

#[test]
fn numbers_are_formatted_readably() {
    assert_eq!(ranges(&[1, 2, 3, 5, 7, 8]), "1-3 5 7-8");
    assert_eq!(ranges(&[]), "");
    assert_eq!((bytes(17), bytes(1536), bytes(3 << 40)), ("17 B".into(), "1.5 KiB".into(), "3.0 TiB".into()));
}

#[test]
fn lag_and_sync_progress_of_available_databases_are_shown() {
    let lag = PeerLag {
        node: NodeId(3),
        missing: Some(12),
        age_ms: Some(7_000),
        report_age_ms: Some(5_000),
        ..PeerLag::default()
    };
    let available =
        AvailableStatus { peers: vec![lag], fetching: Some((250, 1_000, 2)), ..Default::default() };
    let text = rendered(&Status { available: Some(available), ..seen_by(1) });
    assert!(text.contains("fetching what this node has missed from 2 nodes, 25% done\n"), "{text}");
    assert!(text.contains("node 3 lacks 12 changes, the first 7 s old, by what it said 5 s ago\n"), "{text}");
}
