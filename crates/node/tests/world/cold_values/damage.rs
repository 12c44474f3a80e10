//! Cold values that have become corrupt on disk.

use super::{Cluster, SECOND, config};

const UNREADABLE: &str = "the value of key 'a' can't be read from the disk";

impl Cluster {
    pub(super) fn with_snapshot(nodes: u64) -> Self {
        let mut it = Self::new(nodes, config(1));
        it.ask("MSET a alpha b bravo c charlie");
        it.snapshot();
        it
    }

    pub(super) fn corrupt(&mut self, node: u32, value: &str) {
        assert_eq!(self.world.member(node).disk.corrupt_detached(value.as_bytes()), 1);
    }

    fn assert_healed(&mut self, values: &str) {
        self.world.run_for(5 * SECOND);
        self.assert_converged();
        for node in 1..=self.world.members.len() as u32 {
            assert_eq!(self.world.status(node).warnings, [""; 0]);
            self.restart(node);
            assert_eq!(self.ask("MGET a b c"), values);
        }
    }
}

#[test]
fn replicas_repair_each_other() {
    let mut it = Cluster::with_snapshot(3);
    [(1, "alpha"), (2, "bravo"), (3, "charlie"), (2, "alpha")]
        .into_iter()
        .for_each(|(node, value)| it.corrupt(node, value));
    for node in 1..=3 {
        it.client = it.world.connect(node);
        assert_eq!(it.ask("MGET a b c"), "*3 $5 alpha $5 bravo $7 charlie");
    }
    it.assert_healed("*3 $5 alpha $5 bravo $7 charlie");
}

#[test]
fn two_replicas_whose_writes_need_corrupt_values_recover_from_the_third() {
    for sound in 1..=3 {
        let mut it = Cluster::with_snapshot(3);
        it.corrupt(sound % 3 + 1, "alpha");
        it.corrupt((sound + 1) % 3 + 1, "bravo");
        it.begin("MULTI; APPEND a 1; APPEND b 2; EXEC");
        it.world.run_for(5 * SECOND);
        it.assert_healed("*3 $6 alpha1 $6 bravo2 $7 charlie");
    }
}

#[test]
fn a_replica_gets_a_snapshot_if_its_peers_have_changed_the_value() {
    let mut it = Cluster::with_snapshot(3);
    let leader = it.world.leader_of("a");
    let follower = leader % 3 + 1;
    it.corrupt(follower, "alpha");
    it.world.member(follower).paused = true;
    it.client = it.world.connect(leader);
    assert_eq!(it.ask("APPEND a 1"), ":6");
    it.world.member(follower).paused = false;
    it.assert_healed("*3 $6 alpha1 $5 bravo $7 charlie");
    assert!(it.world.member(follower).logs.iter().any(|(_, text)| text.contains("applies no more writes")));
}

#[test]
fn a_late_load_from_a_replaced_file_is_no_fault() {
    let mut it = Cluster::with_snapshot(3);
    let leader = it.world.leader_of("a");
    let follower = leader % 3 + 1;
    it.corrupt(follower, "alpha");
    it.client = it.world.connect(follower);
    it.world.member(follower).held_operations = Some(Vec::new());
    it.begin("GET a");
    let late = it.take_held(follower);
    it.world.member(follower).paused = true;
    it.client = it.world.connect(leader);
    assert_eq!(it.ask("APPEND a 1"), ":6");
    it.world.member(follower).paused = false;
    it.world.run_for(4 * SECOND);
    it.world.member(follower).logs.clear();
    it.deliver(follower, late);
    it.world.run_for(SECOND);
    let logs = &it.world.member(follower).logs;
    assert!(!logs.iter().any(|(_, text)| text.contains(UNREADABLE)), "{logs:?}");
    it.assert_healed("*3 $6 alpha1 $5 bravo $7 charlie");
}

#[test]
fn with_a_single_copy_errors_name_the_key_until_it_is_overwritten() {
    let mut it = Cluster::with_snapshot(1);
    it.corrupt(1, "alpha");
    for command in
        ["GET a", "MGET b a", "EVAL return·redis.call('GET','a') 0", "MULTI; GET a; EXEC", "APPEND a x"]
    {
        let reply = it.ask(command);
        assert!(reply.contains(UNREADABLE), "{command}: {reply}");
    }
    assert!(it.world.status(1).warnings.concat().contains("can't read a value"));
    assert!(it.ask("DEBUG JOURNEY GET a").contains("nothing: a cold value is unreadable"));
    assert_eq!(it.ask("GET b; SET a anew"), "$5 bravo +OK");
    it.assert_healed("*3 $4 anew $5 bravo $7 charlie");
}

#[test]
fn a_read_of_several_shards_names_the_key_too() {
    let mut it = Cluster::new(1, config(4));
    it.ask("MSET a alpha b bravo c charlie");
    it.corrupt(1, "alpha");
    for command in ["MGET b a c", "LCS b a", "GET b; GET a"] {
        let reply = it.ask(command);
        assert!(reply.contains(UNREADABLE), "{command}: {reply}");
    }
    // It was in a spill file.
    it.restart(1);
    assert_eq!(it.ask("GET a"), "$5 alpha");
}

#[test]
fn a_logged_write_that_needs_the_only_copy_stops_its_shard() {
    let mut it = Cluster::with_snapshot(1);
    it.corrupt(1, "alpha");
    assert!(it.world.call(it.client, "APPEND a x").starts_with('-'));
    for command in ["GET b", "SET d x"] {
        let reply = it.world.call(it.client, command);
        assert!(reply.contains("has stopped") && reply.contains(UNREADABLE), "{command}: {reply}");
    }
    let status = it.world.status(1);
    assert!(!status.ready && status.not_serving.is_some());
    let verdict = status::health::Assessment::of(&status::json::Report::of(&status), &Default::default());
    assert_eq!(verdict.headline, "Shard 1 has stopped: its keys can't be used.");
}

#[test]
fn a_comparison_finds_the_damage_of_a_single_copy() {
    let mut it = Cluster::with_snapshot(1);
    it.corrupt(1, "alpha");
    it.ask("SIHAI VERIFY");
    it.world.run_for(3 * SECOND);
    let expected = format!("database 0: {UNREADABLE}");
    assert!(it.world.member(1).logs.iter().any(|(_, text)| text.contains(&expected)));
    it.world.run_for(30 * SECOND);
    let omissions = it.world.status(1).comparison.unwrap().omissions;
    assert_eq!(omissions, ["node 1 can't read a value of shard 1, and its log names the key"]);
}

#[test]
fn many_corrupt_values_can_be_deleted_beside_an_attached_redis() {
    let mut it = Cluster::new(1, config(1));
    it.fill();
    it.begin("SYNC");
    it.snapshot();
    assert_eq!(it.world.member(1).disk.corrupt_detached(b"value-of"), 300);
    for command in ["GET k#", "APPEND k# x"] {
        let replies = it.each(command);
        assert!(
            replies.matches("can't be read").count() == 300 && !replies.contains("stopped"),
            "{replies:.300}"
        );
    }
    assert_eq!(it.each("DEL k#").matches(":1").count(), 300);
    it.world.until("the fault ends", |world| world.status(1).warnings.is_empty());
    it.restart(1);
    assert_eq!(it.ask("DBSIZE"), ":0");
}

#[test]
fn a_shutdown_waits_for_the_snapshot_that_replaces_the_only_copy() {
    let mut it = Cluster::with_snapshot(1);
    it.corrupt(1, "alpha");
    assert!(it.ask("GET a").contains(UNREADABLE));
    it.world.run_for(SECOND / 10);
    it.hold();
    it.ask("DEL a");
    it.world.inject(1, node::Input::Shutdown);
    it.world.run_for(SECOND);
    assert!(!it.world.is_stopped(1));
    it.release();
    it.world.until("it has stopped", |world| world.is_stopped(1));
    it.restart(1);
    assert_eq!(it.ask("GET b"), "$5 bravo");
}

#[test]
fn a_shutdown_says_that_the_only_copy_is_still_corrupt() {
    let mut it = Cluster::with_snapshot(1);
    it.corrupt(1, "alpha");
    assert!(it.ask("GET a").contains(UNREADABLE));
    it.world.inject(1, node::Input::Shutdown);
    it.world.until("it has stopped", |world| world.is_stopped(1));
    assert!(it.world.member(1).logs.iter().any(|(_, text)| text.contains("the next start")));
}
