//! Versions detect every change of a key: also of one that is missing, and after a restore.

use crate::common::{World, config, converse, pipeline, receive, receive_line};
use base::Duration;
use node::Config;
use node::wire::PeerMessage;

/// Transactions on one shard, on several, read-only, and optimistic.
const BODIES: [&str; 4] = ["SET {k}t 1", "MSET a 1 b 1", "EXISTS a b", "EVAL return·redis.call('GET','k') 0"];

#[test]
fn exec_aborts_exactly_if_a_missing_key_was_created_meanwhile() {
    let mut world = World::cluster(3);
    let (client, other) = (world.connect(2), world.connect(3));
    for (meanwhile, aborts) in [
        ("SET k 1; DEL k", true),
        ("SET k 1; DEL k; WATCH k; UNWATCH", true),
        ("RPUSH k 1; LPOP k", true),
        ("SET k 1 PX 10", true),
        ("MSET k 1 a 1 b 1; FLUSHDB", true),
        ("SET a 1; RENAME a k; RENAME k a", true),
        ("EVAL redis.call('RPUSH','k',string.rep('x',40000))redis.call('DEL','k') 0", true),
        ("DEL k; LPOP k; EXPIRE k 1; SET k 1 XX; WATCH k; UNWATCH", false),
        ("SET a 1; MSETNX k 1 a 1", false),
        ("MSET {k}1 1 {k}2 2; DEL {k}1; FLUSHALL", false),
        ("SELECT 1; SET k 1; DEL k; SELECT 0", false),
    ] {
        for body in BODIES {
            assert_eq!(world.call(client, "WATCH k"), "+OK\r\n");
            converse(&mut world, other, meanwhile);
            let reply = converse(&mut world, client, &format!("MULTI; {body}; EXEC"));
            assert!(
                reply.starts_with(if aborts { "+OK *-1" } else { "+OK *1" }),
                "{meanwhile}, {body}: {reply}"
            );
        }
    }
}

#[test]
fn a_watch_on_a_missing_key_outlives_a_split_and_its_leader() {
    let mut world = World::cluster_with(3, Config { shards: 1, ..config() });
    let leader = world.leader_of("a");
    let [calm, disturbed, other] = [(); 3].map(|()| world.connect(leader % 3 + 1));
    converse(&mut world, calm, "WATCH a b");
    converse(&mut world, disturbed, "WATCH {a}2");
    converse(&mut world, other, "SIHAI SPLIT 1");
    world.until("the split is finished", |world| world.status(1).shards == 2);
    world.crash(leader);
    world.run_for(base::Duration::from_secs(2));
    assert_eq!(converse(&mut world, other, "SET {a}2 1; DEL {a}2"), "+OK :1");
    assert_eq!(converse(&mut world, calm, "MULTI; INCR n; EXEC"), "+OK *1 :1");
    assert_eq!(converse(&mut world, disturbed, "MULTI; INCR n; EXEC"), "+OK *-1");
}

#[test]
fn a_script_loses_no_update_of_its_log_entry_after_revisions_were_raised() {
    let mut world = World::cluster_with(3, Config { shards: 1, ..config() });
    let leader = world.leader_of("k");
    let [before, script, after] = [(); 3].map(|()| world.connect(leader % 3 + 1));
    assert_eq!(converse(&mut world, script, "SIHAI RESTORE REVISIONS 1 1000000; WATCH other"), "+OK +OK");
    world.member(leader).paused = true;
    for (client, commands) in [
        (before, "INCR k"),
        (script, "MULTI; EVAL return·redis.call('INCR',KEYS[1]) 1 k; EXEC"),
        (after, "INCR k"),
    ] {
        world.send(client, &pipeline(commands));
        world.run_until_idle();
    }
    world.member(leader).paused = false;
    assert_eq!(
        [before, after, script].map(|client| receive_line(&mut world, client)),
        [":1", ":2", "+OK *1 :3"]
    );
}

#[test]
fn concurrent_holders_of_a_lock_get_different_fencing_tokens() {
    for nodes in [1, 3] {
        let mut world = World::cluster(nodes);
        for commands in [
            "MULTI; SET a v; OBJECT REVISION a; EXEC",
            "MULTI; MSET a v b v; OBJECT REVISION a; EXEC",
            "SET a v; OBJECT REVISION a; SET a v; OBJECT REVISION a",
        ] {
            let count = if commands.starts_with("MULTI") { 8 } else { 1 };
            let clients = Vec::from_iter((0..count).map(|nth| world.connect(1 + nth % nodes as u32)));
            clients.iter().for_each(|client| world.send(*client, &crate::common::pipeline(commands)));
            world.run_for(base::Duration::from_secs(1));
            let replies: String = clients.iter().map(|client| world.take(*client)).collect();
            let tokens = base::OrdSet::from_iter(replies.lines().filter(|it| it.starts_with(':')));
            assert_eq!(tokens.len(), clients.len().max(2), "{commands} on {nodes} nodes: {replies}");
        }
    }
}

#[test]
fn uploaded_transactions_get_different_fencing_tokens() {
    let mut world = World::cluster_with(3, node::Config { shards: 1, piece_bytes: 64, ..config() });
    let follower = 1 + world.leader_of("a") % 3;
    let clients = [(); 4].map(|()| world.connect(follower));
    let uploaded = format!("MULTI; SET a {}; OBJECT REVISION a; EXEC", "x".repeat(400));
    clients.iter().for_each(|client| world.send(*client, &pipeline(&uploaded)));
    world.run_for(base::Duration::from_secs(1));
    let replies = clients.map(|client| receive_line(&mut world, client));
    assert_eq!(base::OrdSet::from(replies.clone()).len(), 4, "{replies:?}");
}

#[test]
fn a_forwarded_pipeline_gets_a_revision_for_each_write() {
    let mut world = World::cluster(3);
    let client = world.connect(1 + world.leader_of("a") % 3);
    world.send(client, &pipeline(&["SET a v; OBJECT REVISION a"; 4].join("; ")));
    world.run_for(base::Duration::from_secs(1));
    let replies = world.take(client);
    let revisions =
        Vec::from_iter(replies.lines().filter_map(|it| it.strip_prefix(':')?.parse::<u64>().ok()));
    assert!(revisions.len() == 4 && revisions.is_sorted_by(|one, next| one < next), "{replies}");
}

#[test]
fn a_watch_that_a_starting_node_holds_is_answered_within_its_request_timeout() {
    let mut world = World::cluster_with(3, Config { request_timeout: Duration::from_secs(3), ..config() });
    world.crash(1);
    world.run_for(Duration::from_secs(5));
    world.restart(1);
    world.isolate(1);
    let client = world.connect(1);
    world.send(client, &pipeline("WATCH missing"));
    world.run_for(Duration::from_secs(1));
    assert_eq!(world.take(client), "");
    // The node finishes its start, but the leader never gets the watch.
    world.holds = Some(|_, message| matches!(message, PeerMessage::Request(it) if !it.group.is_meta()));
    world.heal();
    world.run_for(Duration::from_millis(2_100));
    let reply = world.take(client);
    assert!(!world.status(1).loading);
    assert!(reply.starts_with("-TRYAGAIN"), "{reply:?}");
}

#[test]
fn transactions_that_arrive_with_their_watches_share_one_entry() {
    let _mark = base::marks::expect("watch_deferred");
    let mut world = World::cluster_with(3, Config { shards: 1, ..config() });
    world.run_for(Duration::from_secs(10));
    let leader = world.leader_of("a");
    for node in 1..=3 {
        let (client, before) = (world.connect(node), world.status(leader).counters.proposals);
        let commands =
            "DEL a b; WATCH a; MULTI; INCR a; EXEC; WATCH a; UNWATCH; WATCH a b; MULTI; INCR a; INCR b; EXEC";
        world.send(client, &pipeline(commands));
        let replies = receive(&mut world, client).replace("\r\n", " ");
        assert!(
            replies.ends_with(" +OK +OK +QUEUED *1 :1 +OK +OK +OK +OK +QUEUED +QUEUED *2 :2 :1 "),
            "{replies}"
        );
        assert_eq!(world.status(leader).counters.proposals, before + 1);
    }
}

/// Another client that learned of the OK could change the key, and the EXEC wouldn't notice.
#[test]
fn a_deferred_watch_is_answered_only_with_its_exec() {
    let mut world = World::cluster(3);
    let (client, admin) = (world.connect(1), world.connect(1));
    world.run_for(Duration::from_secs(10));
    world.link_delay = Duration::from_millis(30);
    for body in ["SET k 1", "SET k 1; PING", "MSET k 1 a 1 b 1", "EVAL return·redis.call('SET','k',1) 0"] {
        assert_eq!(world.call(admin, "CLIENT PAUSE 100000 WRITE"), "+OK\r\n");
        assert_eq!(converse(&mut world, client, &format!("PING; WATCH k; MULTI; {body}; EXEC")), "+PONG");
        world.send(admin, &pipeline("CLIENT UNPAUSE"));
        world.run_for(Duration::from_millis(40));
        assert_eq!(world.take(client), "", "{body}");
        world.run_for(Duration::from_secs(1));
        let replies = receive_line(&mut world, client);
        assert!(replies.starts_with("+OK +OK *") && !replies.contains("*-1"), "{body}: {replies}");
        world.take(admin);
    }
}

#[test]
fn a_watch_is_deferred_only_if_nothing_can_change_its_key() {
    let mut world = World::single();
    let (client, other) = (world.connect(1), world.connect(1));
    assert_eq!(converse(&mut world, client, "WATCH k; SET k 1; MULTI; INCR k; EXEC"), "+OK +OK +OK *-1");
    // The EXEC hasn't arrived yet.
    assert_eq!(converse(&mut world, client, "WATCH k; MULTI; INCR k"), "+OK +OK");
    converse(&mut world, other, "SET k 1");
    assert_eq!(converse(&mut world, client, "EXEC"), "*-1");
    // An earlier watch still counts.
    converse(&mut world, client, "WATCH k");
    converse(&mut world, other, "SET k 1");
    assert_eq!(converse(&mut world, client, "WATCH j; MULTI; INCR k; EXEC"), "+OK +OK *-1");
    assert_eq!(converse(&mut world, client, "WATCH k; MULTI; INCR k; EXEC"), "+OK +OK *1 :2");
}

#[test]
fn a_deferred_watch_whose_multi_is_denied_still_guards_the_next_exec() {
    let mut world = World::single();
    let (client, admin) = (world.connect(1), world.connect(1));
    converse(&mut world, admin, "ACL SETUSER u on nopass ~* +@all -multi");
    let replies = converse(&mut world, client, "AUTH u x; WATCH k; MULTI; SET k 1; EXEC");
    assert!(replies.starts_with("+OK +OK -NOPERM") && replies.ends_with("EXEC without MULTI"), "{replies}");
    converse(&mut world, admin, "ACL SETUSER u +multi");
    assert_eq!(converse(&mut world, client, "WATCH j; MULTI; INCR k; EXEC"), "+OK +OK *-1");
}
