//! The ways in which a simpler protocol fails. Each scenario also runs with the rule removed that it needs.

use super::{Cluster, MS, is_grant};
use crate::common::{World, config, pipeline, receive_line};
use base::{GroupId, NodeId};
use node::Config;
use node::wire::reads::ReadMessage;
use node::wire::{PeerMessage, TxnMessage};
use shard::bugs::ReadBugs;

const OLD: &str = "$3 old";
const NEW: &str = "$3 new";

#[track_caller]
fn check(
    shards: u32,
    bug: fn(&mut ReadBugs),
    [right, wrong]: [&str; 2],
    scenario: fn(&mut Cluster) -> String,
) {
    let mut config = Config { shards, ..config() };
    assert_eq!(scenario(&mut Cluster::with(config.clone())), right);
    bug(&mut config.bugs.reads);
    assert_eq!(scenario(&mut Cluster::with(config)), wrong, "with the bug");
}

fn is_for_follower(to: NodeId, _: &PeerMessage) -> bool {
    to == NodeId(3)
}

#[test]
fn a_read_does_not_join_a_request_that_was_sent() {
    check(
        1,
        |it| it.joins_sent_request = true,
        [NEW, OLD],
        |it| {
            it.world.holds = Some(is_for_follower);
            it.begin("GET a");
            it.write("SET a new");
            it.reader = it.world.connect(3);
            it.begin("GET a");
            it.finish()
        },
    );
}

#[test]
fn a_grant_does_not_outlive_a_restart() {
    check(
        1,
        |it| it.ignores_incarnation = true,
        [NEW, OLD],
        |it| {
            it.world.holds = Some(is_grant);
            it.begin("GET a");
            it.world.kill(3);
            it.world.restart(3);
            it.world.run_for(MS * 2_000);
            it.world.holds = Some(is_for_follower);
            it.write("SET a new");
            it.reader = it.world.connect(3);
            it.begin("GET a");
            it.finish()
        },
    );
}

#[test]
fn a_new_leader_grants_nothing_before_its_first_entry() {
    check(
        1,
        |it| it.grants_unconfirmed = true,
        [NEW, OLD],
        |it| {
            it.write("SET a new");
            it.world.kill(1);
            it.world.holds = Some(|_, message| format!("{message:?}").contains("AppendReply"));
            let is_first_append =
                |it: &(_, _, PeerMessage)| matches!(it.2, PeerMessage::Raft { group: GroupId(1), .. });
            it.world.until("it has a follower", |world| world.held.iter().any(is_first_append));
            let follower = it.world.held.iter().find(|it| is_first_append(it)).unwrap().0;
            it.reader = it.world.connect(follower.0);
            it.begin("GET a");
            it.finish()
        },
    );
}

#[test]
fn a_deposed_leader_grants_nothing_after_a_pause() {
    check(
        1,
        |it| it.grants_unconfirmed = true,
        [NEW, OLD],
        |it| {
            (0..2).for_each(|_| _ = it.world.join_ready());
            it.write("CONFIG SET replication-factor 5");
            it.world.run_for(MS * 5_000);
            assert_eq!(it.world.leader_of("a"), 1);
            let pause = |world: &mut World, paused| [1, 3].map(|node| world.member(node).paused = paused);
            pause(&mut it.world, true);
            it.world.holds = Some(|to, _| [1, 3].contains(&to.0));
            it.world.run_for(MS * 600);
            it.writer = it.world.connect(2);
            it.write("SET a new");
            it.world.member(3).paused = false;
            it.world.holds =
                Some(|to, message| [1, 3].contains(&to.0) && !matches!(message, PeerMessage::Read(_)));
            it.begin("GET a");
            pause(&mut it.world, false);
            it.world.run_until_idle();
            it.finish()
        },
    );
}

#[test]
fn a_followers_fast_clock_hides_no_key() {
    check(
        1,
        |it| it.uses_own_clock = true,
        [NEW, "$-1"],
        |it| {
            it.world.member(3).clock_ahead_ms = 400;
            it.world.run_for(MS * 2_000);
            it.write("SET a new PX 300");
            it.read("GET a")
        },
    );
}

#[test]
fn a_follower_shows_nothing_beyond_its_point() {
    check(
        2,
        |it| it.reads_past_point = true,
        ["*2 $3 new $3 new", "*2 $3 old $3 new"],
        |it| {
            it.world.holds = Some(|to, message| {
                to == NodeId(3)
                    && matches!(message, PeerMessage::Read(_) | PeerMessage::Raft { group: GroupId(2), .. })
            });
            it.begin("MGET a b");
            it.write("MSET a new b new");
            it.world.run_for(MS * 100);
            it.finish()
        },
    );
}

#[test]
fn a_prepared_value_is_not_read() {
    check(
        2,
        |it| it.ignores_locks = true,
        [OLD, NEW],
        |it| {
            it.world.holds =
                Some(|_, it| matches!(it, PeerMessage::Txn(TxnMessage::Request { to: GroupId(1), .. })));
            let coordinator = it.world.connect(2);
            it.world.send(coordinator, &pipeline("MSET a new b new"));
            it.world.until("one shard has prepared", |world| !world.held.is_empty());
            it.begin("GET a");
            it.world.kill(2);
            it.world.run_for(MS * 4_000);
            receive_line(&mut it.world, it.reader)
        },
    );
}

#[test]
fn two_leaders_grants_make_no_cut() {
    check(
        2,
        |it| it.cut_mixes_grants = true,
        ["*2 $3 old $3 old", "*2 $3 new $3 old"],
        |it| {
            it.write("SIHAI LEADER 2 2");
            it.world.run_for(MS * 3_000);
            it.world.holds = Some(|to, it| {
                to == NodeId(2) && matches!(it, PeerMessage::Read(ReadMessage::AcknowledgingRequest(..)))
            });
            it.begin("MGET a b");
            it.write("MSET a new b new");
            it.world.run_for(MS * 100);
            it.finish()
        },
    );
}

#[test]
fn a_parent_does_not_answer_for_its_childs_slots() {
    check(
        1,
        |it| it.ignores_routing = true,
        ["-TRYAGAIN", "$-1"],
        |it| {
            it.world.holds = Some(|to, it| {
                to == NodeId(3)
                    && matches!(it, PeerMessage::Raft { group: GroupId(0), .. } | PeerMessage::Split(_))
            });
            it.write("SIHAI SPLIT 1");
            it.world.until("it is split", |world| world.shard_of("a").0 != GroupId(1));
            it.write("SET a new");
            it.read("GET a").split(' ').next().unwrap().into()
        },
    );
}

#[test]
fn the_reads_behind_a_forwarded_one_follow_it() {
    check(
        1,
        |it| it.successors_stay = true,
        ["*2 $3 new $-1 $3 new $3 new", "*2 $3 new $-1 $3 old $3 old"],
        |it| {
            it.write("CONFIG SET maxmemory 100mb maxmemory-policy allkeys-lru");
            it.world.run_for(MS * 100);
            it.world.holds = Some(is_for_follower);
            // The access to so long a key can't be reported.
            it.begin(&format!("MGET a {}; GET a", "k".repeat(2_000)));
            it.begin("GET a");
            it.write("SET a new");
            it.finish()
        },
    );
}

#[test]
fn a_grants_age_counts_from_its_request() {
    check(
        1,
        |it| it.age_from_arrival = true,
        [NEW, OLD],
        |it| {
            it.write("CONFIG SET stale-read-users default stale-read-ms 100");
            it.world.holds = Some(is_for_follower);
            it.begin("GET a");
            it.write("SET a new");
            it.world.run_for(MS * 150);
            it.world.held.retain(|(_, to, message)| is_grant(*to, message));
            it.world.release_held();
            it.reader = it.world.connect(3);
            it.read("GET a")
        },
    );
}

#[test]
fn a_stale_read_sees_what_watch_has_seen() {
    check(
        1,
        |it| it.stale_ignores_replies = true,
        ["+OK $3 new", "+OK $3 old"],
        |it| {
            it.write("CONFIG SET stale-read-users default");
            it.read("GET a");
            it.world.holds = Some(|to, it| to == NodeId(3) && matches!(it, PeerMessage::Raft { .. }));
            it.write("SET a new");
            it.begin("WATCH a; GET a");
            it.finish()
        },
    );
}

#[test]
fn keys_that_only_followers_read_are_not_evicted_first() {
    for users in ["nobody", "default"] {
        let mut it = Cluster::new(1);
        it.write(&format!("CONFIG SET maxmemory 1mb maxmemory-policy allkeys-lru stale-read-users {users}"));
        for round in 0..12 {
            (0..20).for_each(|key| it.write(&format!("SET {round}:{key} {}", "v".repeat(10_000))));
            it.world.run_for(MS * 700);
            assert_eq!(it.read("GET a"), OLD, "{users}, round {round}");
        }
        assert_eq!(it.read("GET b"), "$-1");
        assert_eq!(it.counts()[1], 0);
    }
}
