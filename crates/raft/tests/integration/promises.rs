//! Scenario tests of Raft's guarantees in the simulated cluster, one test per guarantee.

use crate::harness::{self, World, ms, replica};
use base::log::ConfigStep;
use base::{ConfigChange, Core, Index, ReplicaId, Time};
use raft::message::{Body, Message};
use raft::{Config, Input, LeaseReadError, ProposeError, Role, UncertainTail};

fn others(world: &World, id: ReplicaId) -> Vec<ReplicaId> {
    world.nodes.keys().copied().filter(|other| *other != id).collect()
}

fn change(steps: impl IntoIterator<Item = ConfigStep>) -> ConfigChange {
    ConfigChange { steps: steps.into_iter().collect(), ..ConfigChange::default() }
}

#[test]
fn sole_voter_leads_and_commits_once_durable() {
    let mut world = World::new(1, 1);
    world.run(ms(5));
    let leader = world.leader().expect("it leads at once");
    let index = world.propose(leader, "x").expect("it takes proposals");
    assert!(world.raft(leader).commit_index() < index, "not before it is durable");
    world.run(ms(3));
    assert_eq!(world.raft(leader).commit_index(), index);
    let now = world.clock(leader);
    assert_eq!(world.raft(leader).lease_read(now), Ok(index));
}

#[test]
fn sole_voter_keeps_acknowledged_entries_across_restart() {
    let mut world = World::new(2, 1);
    world.run(ms(5));
    let index = world.propose(replica(1), "x").expect("it leads");
    world.run(ms(5));
    world.crash(replica(1));
    world.start(replica(1), None);
    world.run(ms(5));
    assert!(world.raft(replica(1)).applied_index() > index);
}

#[test]
fn a_dead_leader_is_replaced_in_less_than_a_second() {
    for seed in 0..30 {
        let mut world = World::new(seed, 3);
        let leader = world.elect();
        world.run(ms(200));
        world.crash(leader);
        world.run_until("another leader", ms(1_000), |world| world.leader().is_some());
    }
}

#[test]
fn no_vote_counts_before_it_is_durable() {
    let mut world = World::with_config(3, 3, |config| config.disk_timeout = ms(60_000));
    for id in [1, 2, 3].map(replica) {
        world.hang(id);
    }
    world.run(ms(3_000));
    assert_eq!(world.leader(), None);
    for id in [1, 2, 3].map(replica) {
        world.unhang(id);
    }
    world.elect();
}

#[test]
fn a_majority_commits_without_the_leaders_disk() {
    let mut world = World::new(4, 3);
    let leader = world.elect();
    world.hang(leader);
    let index = world.propose(leader, "x").expect("it leads");
    world.run(ms(20));
    assert_eq!(world.raft(leader).commit_index(), index);
    assert!(world.raft(leader).durable_index() < index);
}

#[test]
fn leader_counts_its_own_log_only_when_durable() {
    let mut world = World::new(5, 3);
    let leader = world.elect();
    world.hang(leader);
    world.hang(others(&world, leader)[0]);
    let index = world.propose(leader, "x").expect("it leads");
    world.run(ms(100));
    assert!(world.raft(leader).commit_index() < index, "one durable copy of three is no majority");
    world.unhang(leader);
    world.run(ms(20));
    assert_eq!(world.raft(leader).commit_index(), index);
}

/// Both followers' disks hang, and a crash then loses their pending writes.
fn lose_unsynced_appends(adjust: impl Fn(&mut Config)) {
    let mut world = World::with_config(6, 3, adjust);
    let leader = world.elect();
    let followers = others(&world, leader);
    followers.iter().for_each(|id| world.hang(*id));
    let index = world.propose(leader, "x").expect("it leads");
    world.run(ms(50));
    followers.iter().for_each(|id| world.crash_keeping(*id, 0));
    world.isolate(leader);
    followers.iter().for_each(|id| world.start(*id, None));
    world.run(ms(2_000));
    assert!(world.raft(leader).commit_index() < index);
}

#[test]
fn acks_wait_for_durability() {
    lose_unsynced_appends(|_| {});
}

#[test]
#[should_panic(expected = "leader completeness")]
fn checker_detects_ack_before_fsync() {
    lose_unsynced_appends(|config| config.bugs.acknowledge_before_fsync = true);
}

/// Pauses the leader while its heartbeat replies are in flight, and delivers them when it resumes.
fn pause_with_replies_in_flight(adjust: impl Fn(&mut Config)) {
    let mut world = World::with_config(7, 3, adjust);
    let leader = world.elect();
    world.run(ms(200));
    let beat = world.now.as_nanos() / 50_000_000 * 50_000_000 + 50_000_000;
    let wait = Time::from_nanos(beat).since(world.now) + ms(1) / 4;
    world.run(wait);
    world.nodes.get_mut(&leader).expect("known").is_paused = true;
    world.run(ms(10));
    for other in others(&world, leader) {
        world.blocked_links.insert((other, leader));
    }
    world.run_until("a new leader that has committed", ms(2_000), |world| {
        let is_new = |id: &ReplicaId| *id != leader && world.raft(*id).is_leader();
        world.leader().filter(is_new).is_some_and(|id| world.commit_max == world.raft(id).last_index())
    });
    world.resume(leader);
    world.check_all_leases();
    world.run(ms(500));
}

#[test]
fn a_lease_doesnt_outlive_a_pause_of_its_holder() {
    pause_with_replies_in_flight(|_| {});
}

#[test]
#[should_panic(expected = "a lease read")]
fn checker_detects_lease_extended_by_pause() {
    pause_with_replies_in_flight(|config| config.bugs.lease_over_pause = true);
}

#[test]
fn isolated_leader_loses_lease_and_steps_down() {
    let _mark = base::marks::expect("raft: a leader that hears no majority steps down");
    let mut world = World::new(8, 3);
    let leader = world.elect();
    world.run(ms(100));
    let now = world.clock(leader);
    assert!(world.raft(leader).lease_read(now).is_ok());
    world.isolate(leader);
    world.run(ms(300));
    let now = world.clock(leader);
    assert_eq!(world.raft(leader).lease_read(now), Err(LeaseReadError::NeedsReadIndex));
    world.run_until("it steps down", ms(200), |world| !world.raft(leader).is_leader());
}

#[test]
fn rejoining_follower_does_not_disrupt_leader() {
    let mut world = World::new(9, 3);
    let leader = world.elect();
    let away = others(&world, leader)[0];
    world.isolate(away);
    world.run(ms(3_000));
    assert_eq!(world.raft(away).term(), world.raft(leader).term(), "a pre-vote changes no term");
    world.heal();
    world.run(ms(500));
    assert_eq!(world.leader(), Some(leader));
    assert_eq!(world.raft(away).leader(), Some(leader));
}

#[test]
fn a_transfer_ends_the_lease_first_and_takes_one_round_trip() {
    let mut world = World::new(10, 3);
    let leader = world.elect();
    world.run(ms(100));
    let successor = others(&world, leader)[0];
    assert!(world.with(leader, |raft, now| raft.transfer(now, successor)));
    let now = world.clock(leader);
    assert_eq!(world.raft(leader).lease_read(now), Err(LeaseReadError::NeedsReadIndex));
    let payload = bytes::Bytes::new();
    assert_eq!(world.with(leader, |raft, _| raft.propose(payload)), Err(ProposeError::Transferring));
    world.run(ms(30));
    assert_eq!(world.leader(), Some(successor));
}

#[test]
fn failed_transfer_leaves_leader_without_lease() {
    let mut world = World::new(11, 3);
    let leader = world.elect();
    world.run(ms(100));
    let successor = others(&world, leader)[0];
    world.crash(successor);
    assert!(world.with(leader, |raft, now| raft.transfer(now, successor)));
    world.run(ms(400));
    let index = world.propose(leader, "x").expect("it takes proposals again");
    world.run(ms(50));
    assert_eq!(world.raft(leader).commit_index(), index);
    let now = world.clock(leader);
    assert_eq!(world.raft(leader).lease_read(now), Err(LeaseReadError::NeedsReadIndex));
    world.read(leader, 5);
    world.run(ms(20));
    assert_eq!(world.nodes[&leader].reads, [(5, Some(index))], "a round of messages still serves reads");
}

#[test]
fn leader_lost_hint_skips_jitter_but_respects_lease() {
    let mut world = World::new(12, 3);
    let leader = world.elect();
    world.run(ms(200));
    let follower = others(&world, leader)[0];
    world.crash(leader);
    let last_contact = world.now;
    world.with(follower, |raft, now| raft.hint_leader_lost(now));
    world.run(ms(200));
    assert_eq!(world.raft(follower).role(), Role::Follower);
    world.run_until("it campaigns when its promise ends", ms(150), |world| {
        world.raft(follower).role() != Role::Follower
    });
    assert!(world.now.since(last_contact) <= ms(310));
}

#[test]
fn leader_with_hung_disk_transfers_leadership() {
    let _mark = base::marks::expect("raft: leadership flees a hung disk");
    let mut world = World::new(13, 3);
    let leader = world.elect();
    world.hang(leader);
    world.propose(leader, "x");
    world.run_until("another leads", ms(1_000), |world| world.leader().is_some_and(|id| id != leader));
    world.run(ms(2_000));
    assert_ne!(world.leader(), Some(leader), "it doesn't campaign while its disk hangs");
}

#[test]
fn an_idle_group_writes_nothing() {
    let mut world = World::new(14, 3);
    world.elect();
    world.run(ms(300));
    let before: Vec<u64> = world.nodes.values().map(|node| node.persists).collect();
    world.run(ms(5_000));
    let after: Vec<u64> = world.nodes.values().map(|node| node.persists).collect();
    assert_eq!(before, after);
}

#[test]
fn many_proposals_become_one_write() {
    let mut world = World::new(15, 3);
    let leader = world.elect();
    world.run(ms(100));
    let before = world.nodes[&leader].persists;
    world.with(leader, |raft, _| {
        for _ in 0..100 {
            raft.propose(bytes::Bytes::from_static(b"x")).expect("it leads");
        }
    });
    world.run(ms(50));
    assert_eq!(world.nodes[&leader].persists, before + 1);
    assert_eq!(world.raft(leader).commit_index(), world.raft(leader).last_index());
}

#[test]
fn heartbeats_align_to_the_interval() {
    let mut world = World::new(16, 3);
    let leader = world.elect();
    for _ in 0..20 {
        world.run(ms(7));
        let deadline = world.raft(leader).deadline().expect("a leader beats");
        assert_eq!(deadline.as_nanos() % 50_000_000, 0);
    }
}

#[test]
fn uncommitted_limit_rejects_all_but_a_single_large_command() {
    let mut world = World::with_config(17, 3, |config| config.uncommitted_bytes_max = 1_000);
    let leader = world.elect();
    world.isolate(leader);
    assert!(world.propose(leader, vec![0; 5_000]).is_some());
    let payload = bytes::Bytes::from_static(b"x");
    let rejected = world.with(leader, |raft, _| raft.propose(payload));
    assert_eq!(rejected, Err(ProposeError::TooMuchUncommitted));
}

#[test]
fn one_becomes_three_by_one_joint_step_from_learners() {
    let mut world = World::new(18, 1);
    world.run(ms(10));
    let first = replica(1);
    for id in [replica(2), replica(3)] {
        world.join(id);
        let add = change([ConfigStep::AddLearner(id)]);
        world.with(first, |raft, _| raft.propose_config(add)).expect("no other change is under way");
        world.run(ms(300));
        assert_eq!(world.raft(id).applied_index(), world.raft(first).applied_index(), "it is caught up");
    }
    let promote = change([ConfigStep::AddVoter(replica(2)), ConfigStep::AddVoter(replica(3))]);
    world.with(first, |raft, _| raft.propose_config(promote.clone())).expect("no other change is under way");
    let again = world.with(first, |raft, _| raft.propose_config(promote));
    assert_eq!(again, Err(ProposeError::AlreadyChanging));
    world.run(ms(300));
    for id in [1, 2, 3].map(replica) {
        let members = world.raft(id).membership();
        assert!(members.voters.len() == 3 && !members.is_joint(), "{id} has {members:?}");
    }
    world.crash(first);
    world.elect();
}

#[test]
fn removed_leader_steps_down_and_is_replaced() {
    let mut world = World::new(19, 3);
    let leader = world.elect();
    let remove = change([ConfigStep::Remove(leader)]);
    world.with(leader, |raft, _| raft.propose_config(remove)).expect("it leads");
    world.run(ms(50));
    assert!(!world.raft(leader).is_leader());
    world.run(ms(2_000));
    let successor = world.leader().expect("somebody else leads");
    assert!(!world.raft(successor).membership().contains(leader));
    assert!(!world.raft(leader).is_leader());
}

#[test]
fn lagging_follower_catches_up_by_snapshot() {
    let mut world = World::new(20, 3);
    let leader = world.elect();
    let behind = others(&world, leader)[0];
    world.crash(behind);
    for _ in 0..50 {
        world.propose(leader, "x");
    }
    world.run(ms(100));
    world.snapshot_soon(leader);
    assert!(world.raft(leader).first_index() > Index(40));
    world.is_restore_failing = true;
    world.start(behind, None);
    world.run(ms(3_000));
    assert_eq!(world.raft(behind).applied_index(), world.raft(leader).applied_index());
    assert!(world.nodes[&behind].disk.snapshot.index > Index(40));
}

#[test]
fn entries_that_left_memory_reach_followers_from_disk() {
    let mut world = World::new(21, 3);
    let leader = world.elect();
    let behind = others(&world, leader)[0];
    world.crash(behind);
    for _ in 0..50 {
        world.propose(leader, "x");
    }
    world.run(ms(100));
    let all = world.raft(leader).last_index();
    world.with(leader, |raft, _| raft.release_cached(all));
    assert_eq!(world.raft(leader).log_bytes(), 0);
    world.start(behind, None);
    world.run(ms(1_000));
    assert_eq!(world.raft(behind).applied_index(), all);
    assert_eq!(world.nodes[&behind].disk.snapshot.index, Index(1), "no snapshot was needed");
}

#[test]
fn read_index_requires_a_quorum() {
    let mut world = World::with_config(22, 3, |config| config.lease_reads = false);
    let leader = world.elect();
    let now = world.clock(leader);
    assert_eq!(world.raft(leader).lease_read(now), Err(LeaseReadError::NeedsReadIndex));
    for ticket in 0..10 {
        world.read(leader, ticket);
    }
    world.run(ms(20));
    let index = world.raft(leader).commit_index();
    assert_eq!(world.nodes[&leader].reads, (0..10).map(|ticket| (ticket, Some(index))).collect::<Vec<_>>());
    world.isolate(leader);
    world.read(leader, 10);
    world.run(ms(1_000));
    assert_eq!(world.nodes[&leader].reads.last(), Some(&(10, None)), "refused when it steps down");
}

/// Entry e is durable on A and B. B's copy is corrupted and truncated, and A is isolated. B must not help
/// elect C, which lacks e.
fn run_corrupt_tail(adjust: impl Fn(&mut Config), is_known: bool) {
    let mut world = World::with_config(23, 3, adjust);
    let a = world.elect();
    let (b, c) = (others(&world, a)[0], others(&world, a)[1]);
    world.run(ms(100));
    world.isolate(c);
    let e = world.propose(a, "e").expect("it leads");
    world.run(ms(20));
    assert_eq!(world.raft(a).commit_index(), e);
    world.crash(b);
    let last = world.corrupt_tail(b);
    assert_eq!(last.map(|(_, index)| index), Some(e));
    world.heal();
    world.isolate(a);
    world.start(b, Some(UncertainTail { last: last.filter(|_| is_known) }));
    world.run(ms(3_000));
    assert!(!world.raft(b).is_leader() && !world.raft(c).is_leader(), "neither has e");
    world.heal();
    world.run(ms(2_000));
    assert!(world.raft(c).applied_index() >= e && world.raft(b).applied_index() >= e);
    assert!(world.nodes[&b].is_tail_resolved && !world.raft(b).is_tail_uncertain());
}

#[test]
fn corrupt_tail_of_unknown_length_blocks_unsafe_election() {
    run_corrupt_tail(|_| {}, false);
}

#[test]
fn corrupt_tail_of_known_length_blocks_unsafe_election() {
    run_corrupt_tail(|_| {}, true);
}

#[test]
#[should_panic(expected = "leader completeness")]
fn checker_detects_corrupt_tail_treated_as_torn() {
    run_corrupt_tail(|config| config.bugs.ignore_uncertain_tail = true, false);
}

#[test]
fn unanimous_vote_resolves_all_torn_tails() {
    let _mark = base::marks::expect("raft: all voters settle a doubtful tail");
    let mut world = World::new(24, 3);
    world.elect();
    world.run(ms(100));
    for id in [1, 2, 3].map(replica) {
        world.crash(id);
    }
    let uncertain = Some(UncertainTail { last: None });
    world.start(replica(1), uncertain);
    world.start(replica(2), uncertain);
    world.run(ms(3_000));
    assert_eq!(world.leader(), None, "the third may have what they lost");
    world.start(replica(3), uncertain);
    world.elect();
    world.run(ms(500));
    assert!(world.nodes.values().all(|node| node.is_tail_resolved));
}

#[test]
fn same_leader_resends_entries_lost_by_follower() {
    let _mark = base::marks::expect("raft: a follower lost what it had acknowledged");
    for last_is_known in [false, true] {
        let mut world = World::new(25, 3);
        let leader = world.elect();
        let follower = others(&world, leader)[0];
        world.propose(leader, "x");
        world.run(ms(100));
        world.crash(follower);
        let last = world.corrupt_tail(follower).filter(|_| last_is_known);
        world.start(follower, Some(UncertainTail { last }));
        world.run(ms(500));
        assert_eq!(world.leader(), Some(leader));
        assert_eq!(world.raft(follower).last_index(), world.raft(leader).last_index());
        assert!(!world.raft(follower).is_tail_uncertain());
    }
}

/// A replica that lost its disk comes back under its old id.
#[test]
#[should_panic(expected = "leader completeness")]
fn checker_detects_wiped_replica_reusing_its_id() {
    let mut world = World::new(26, 3);
    let a = world.elect();
    let (b, c) = (others(&world, a)[0], others(&world, a)[1]);
    world.isolate(c);
    world.propose(a, "e");
    world.run(ms(20));
    world.crash(b);
    let members = world.nodes[&a].disk.snapshot.membership.clone();
    world.nodes.get_mut(&b).expect("known").disk = harness::Disk {
        snapshot: harness::Snapshot { index: Index(1), term: base::Term(1), membership: members, digest: 0 },
        ..harness::Disk::default()
    };
    world.heal();
    world.isolate(a);
    world.start(b, None);
    world.run(ms(3_000));
}

/// A leader that has guaranteed a coordinator that no other replica leads for some time must not vote for a
/// successor within that time, even after stepping down.
#[test]
fn leadership_pin_outlives_step_down() {
    let mut world = World::new(12, 3);
    let leader = world.elect();
    world.run(ms(100));
    let candidate = others(&world, leader)[0];
    let (term, last) = (world.raft(leader).term(), world.raft(leader).last_index());
    // All entries so far are of the current term.
    let term_of_last = term;
    let ask = |term| {
        let body = Body::Vote { last_index: last, last_term: term_of_last, transfer: false };
        Input::Message(Message { from: candidate, to: leader, term, body })
    };
    let until = world.clock(leader) + ms(1_000);
    world.with(leader, |raft, _| raft.pin_leadership_until(until));
    world.isolate(leader);
    world.run_until("it steps down", ms(900), |world| !world.raft(leader).is_leader());
    world.step(leader, Some(ask(term.next())));
    assert_eq!(world.raft(leader).term(), term, "it was promised that nobody else leads");
    world.run(ms(700));
    world.step(leader, Some(ask(term.next())));
    assert_eq!(world.raft(leader).term(), term.next(), "now it votes");
}

#[test]
fn simultaneous_hints_do_not_split_the_vote() {
    for seed in 0..50 {
        let mut world = World::new(seed, 5);
        let leader = world.elect();
        world.run(ms(200));
        let (followers, term) = (others(&world, leader), world.raft(leader).term());
        world.crash(leader);
        followers.iter().for_each(|id| world.with(*id, |raft, now| raft.hint_leader_lost(now)));
        world.run(ms(380));
        let successor = followers.iter().map(|id| world.raft(*id)).find(|raft| raft.is_leader());
        assert_eq!(successor.map(|raft| raft.term()), Some(term.next()), "seed {seed}");
    }
}

#[test]
fn false_hint_does_not_depose_leader() {
    let mut world = World::new(12, 3);
    let leader = world.elect();
    world.run(ms(200));
    let followers = others(&world, leader);
    followers.iter().for_each(|id| world.with(*id, |raft, now| raft.hint_leader_lost(now)));
    for _ in 0..200 {
        world.run(ms(5));
        assert!(followers.iter().all(|id| world.raft(*id).leader() == Some(leader)));
    }
}

/// The followers have lowered their election timeout, and their isolated leader hasn't.
fn isolate_a_leader_with_a_longer_timeout(adjust: impl Fn(&mut Config)) {
    let mut world = World::with_config(7, 3, |config| {
        config.election_timeout = ms(1_000);
        adjust(config);
    });
    let leader = world.elect();
    for timeout in [ms(1_000), ms(200)] {
        for follower in others(&world, leader) {
            let promises = raft::Promises { implied: ms(1_000), own: ms(200) };
            world.with(follower, |raft, _| raft.set_election_timeout(timeout, ms(50), promises));
        }
        world.run(ms(1_000));
    }
    assert!(world.raft(leader).lease_read(world.clock(leader)).is_ok());
    world.isolate(leader);
    for _ in 0..90 {
        world.run(ms(10));
        world.check_all_leases();
    }
    assert!(others(&world, leader).iter().any(|id| world.raft(*id).is_leader()));
}

#[test]
fn a_lease_lasts_as_long_as_the_followers_have_promised() {
    isolate_a_leader_with_a_longer_timeout(|_| {});
}

#[test]
#[should_panic(expected = "a lease")]
fn checker_detects_a_promise_that_is_only_implied() {
    isolate_a_leader_with_a_longer_timeout(|config| config.bugs.implies_any_promise = true);
}
