//! Scripted faults on three hosts, for the bugs that random plans seldom expose. A script chooses its targets
//! and moments by the cluster's state, so it works for most seeds and outlives changes of the protocols.
//!
//! The same script runs without the bug, where the state that it waits for may never come. So a wait gives up
//! after a while, and only the checkers judge.

use base::{GroupId, Index};
use node::Node;
use simulator::checkers::Violation;
use simulator::checkers::status::DETECTION_TIME;
use simulator::faults::Fault;
use simulator::workload::swaps::BURST_INTERVAL;
use simulator::world::{MILLI, SECOND, World};

type Cluster = World<Node>;

/// The cluster has formed by this time.
pub const START: u64 = 3 * SECOND;

const META: GroupId = GroupId(0);
const SHARD: GroupId = GroupId(1);
/// The duration of a fault that the script or the final healing ends.
const UNTIL_ENDED: u64 = 60 * SECOND;
const WAIT_MAX: u64 = 3 * SECOND;
/// Shorter than a message takes, so that a fault can fall between its sending and its arrival.
const POLL_INTERVAL: u64 = MILLI / 25;

/// Only in a healthy cluster do the checkers excuse no loss.
pub fn no_faults(world: &mut Cluster) {
    world.workload.set_healthy(world.now());
    run_for(world, 8_000);
}

/// A transaction reaches its shards at different times.
pub fn delay_one_host(world: &mut Cluster) {
    world.start_fault(Fault::SlowLinks(0, 40), UNTIL_ENDED);
    run_for(world, 40_000);
}

/// Each follower in turn gets its grants late and is then cut off, while the other two go on committing.
pub fn delay_the_followers(world: &mut Cluster) {
    for round in 0..8 {
        let Some(follower) = wait_for(world, leader).map(|it| (it + 1 + round % 2) % 3) else { return };
        world.start_fault(Fault::SlowLinks(follower, 100), 1_500 * MILLI);
        run_for(world, 1_500);
        let cut = isolate(world, follower);
        run_for(world, 300);
        world.end_fault(cut);
    }
}

/// Every connection ends, and the next snapshots take long.
pub fn restart_all_on_slow_disks(world: &mut Cluster) {
    (0..3).for_each(|host| _ = world.start_fault(Fault::SlowDisk(host, 50), UNTIL_ENDED));
    world.start_fault(Fault::Kill(vec![0, 1, 2]), 50 * MILLI);
    run_for(world, 4_000);
}

/// One mirror of a single node fails, and the other goes on alone. At the next start, only the first works.
pub fn fail_the_mirrors_in_turn(world: &mut Cluster) {
    world.start_fault(Fault::FailedDisk(0, 1), 500 * MILLI);
    // The mirror that fails alternates with each millisecond.
    run_for(world, 1_001);
    world.start_fault(Fault::Kill(vec![0]), 50 * MILLI);
    world.start_fault(Fault::FailedDisk(0, 1), 3 * SECOND);
    run_for(world, 5_000);
}

/// Bits flip in the files of one host at a time, and the cluster repairs it before the next.
pub fn corrupt_each_disk_in_turn(world: &mut Cluster) {
    for host in 0..3 {
        world.start_fault(Fault::Corrupt(host, 8), 50 * MILLI);
        run_for(world, 6_000);
    }
}

/// One fault lasts until well after it must have been reported.
pub fn outlast_detection(world: &mut Cluster, fault: Fault) {
    world.start_fault(fault, DETECTION_TIME + 4 * SECOND);
    world.run_until(world.now() + DETECTION_TIME + 6 * SECOND);
}

/// That follower's requests arrive, and their replies don't.
pub fn drop_the_leaders_frames_to_a_follower(world: &mut Cluster) {
    let Some((leader, _)) = wait_for(world, |world| world.leader_of(SHARD)) else { return };
    world.start_fault(Fault::OneWayLink(leader, (leader + 1) % 3), UNTIL_ENDED);
    world.run_until(world.now() + DETECTION_TIME + 9 * SECOND);
}

/// The messages that a host has accepted while it was cut off are lost with its process.
pub fn kill_isolated_publishers(world: &mut Cluster) {
    for host in 0..3 {
        let partition = isolate(world, host);
        run_for(world, 1_000);
        world.start_fault(Fault::Kill(vec![host]), 100 * MILLI);
        world.end_fault(partition);
        run_for(world, 2_000);
    }
}

/// The leader's entries still arrive, and are committed by its successor.
pub fn drop_the_replies_to_leaders(world: &mut Cluster) {
    for _ in 0..4 {
        let Some(leader) = wait_for(world, leader) else { return };
        for follower in (0..3).filter(|host| *host != leader) {
            world.start_fault(Fault::OneWayLink(follower, leader), 1_500 * MILLI);
        }
        run_for(world, 2_500);
    }
}

/// Its original runs undisturbed.
pub fn start_a_copy(world: &mut Cluster) {
    world.start_fault(Fault::Copy(0), UNTIL_ENDED);
    run_for(world, 3_000);
}

/// All clients take their replies slowly.
pub fn read_slowly(world: &mut Cluster) {
    for host in 0..world.settings().hosts {
        world.start_fault(Fault::SlowReaders(host), UNTIL_ENDED);
    }
    run_for(world, 10_000);
}

/// An overload of a settled cluster must cause no election.
pub fn overload(world: &mut Cluster) {
    let terms = |world: &Cluster| [0, 1, 2].map(|group| world.leader_of(GroupId(group)));
    run_for(world, 3_000);
    let before = terms(world);
    world.start_fault(Fault::Overload(0), UNTIL_ENDED);
    run_for(world, 6_000);
    if terms(world) != before {
        world.report(Violation::new(
            "overload",
            format!("the leaders were {before:?}, and are {:?}", terms(world)),
        ));
    }
}

/// A transaction whose coordinator dies between its prepares holds its locks for long, and is then aborted.
pub fn kill_coordinators_amid_prepares(world: &mut Cluster) {
    delay_messages(world, 20);
    for host in (0..3).cycle().take(12) {
        run_for(world, 2_000);
        world.start_fault(Fault::PowerLoss(vec![host]), 300 * MILLI);
    }
}

/// A split meets the transactions of a coordinator that has died, which are then aborted.
pub fn split_amid_abandoned_prepares(world: &mut Cluster) {
    for (parent, other) in [(1, 2), (2, 1)].into_iter().cycle().take(4) {
        run_for(world, 3_000);
        let [Some((splitter, _)), Some((unreached, _))] =
            [parent, other].map(|shard| world.leader_of(GroupId(shard)))
        else {
            continue;
        };
        let coordinator = (0..3).find(|host| ![splitter, unreached].contains(host)).expect("there are three");
        // Its transactions are prepared at the parent alone.
        world.start_fault(Fault::OneWayLink(coordinator, unreached), 400 * MILLI);
        run_for(world, 200);
        // The split must begin first: the coordinator's host may lead the catalog.
        world.start_fault(Fault::Operation(splitter, format!("SIHAI SPLIT {parent}")), MILLI);
        run_for(world, 150);
        world.start_fault(Fault::Kill(vec![coordinator]), SECOND);
    }
    run_for(world, 2_000);
}

/// Each step of a split takes long, since one host's disk is far ahead of the others, and one lags behind.
pub fn split_on_slow_disks(world: &mut Cluster) {
    for (host, factor) in [(1, 100), (2, 250)] {
        world.start_fault(Fault::SlowDisk(host, factor), UNTIL_ENDED);
    }
    for round in 0..6 {
        world.start_fault(Fault::Operation(round % 3, format!("SIHAI SPLIT {}", 1 + round % 2)), MILLI);
        run_for(world, 1_700);
    }
}

/// The disks hang between a split and its record in the catalog, until a backup has taken its next mark.
pub fn split_before_marks(world: &mut Cluster) {
    (0..3).for_each(|host| _ = world.start_fault(Fault::SlowDisk(host, 10), UNTIL_ENDED));
    let marks = |world: &Cluster| world.workload.history.backups.marks.len();
    // Group 3 is the local one.
    for (parent, child) in [(1, 4), (2, 5), (1, 6)] {
        let before = marks(world);
        wait_for(world, |world| (marks(world) > before).then_some(()));
        run_for(world, 1_750);
        world.start_fault(Fault::Operation(0, format!("SIHAI SPLIT {parent}")), MILLI);
        wait_for(world, |world| world.leader_of(GroupId(child)));
        (0..3).for_each(|host| _ = world.start_fault(Fault::HungDisk(host), 300 * MILLI));
        run_for(world, 1_000);
    }
    run_for(world, 2_000);
}

/// Commits take long, so that several writes to one key are in flight.
pub fn slow_all_disks(world: &mut Cluster) {
    (0..3).for_each(|host| _ = world.start_fault(Fault::SlowDisk(host, 60), UNTIL_ENDED));
    run_for(world, 10_000);
}

/// Each host misses some deletions, and then offers the deleted elements in anti-entropy.
pub fn partition_each_host(world: &mut Cluster) {
    for host in 0..3 {
        let cut = isolate(world, host);
        run_for(world, 500);
        world.end_fault(cut);
        run_for(world, 500);
    }
}

/// Each host in turn misses some TTLs, and goes on writing beyond their deadlines.
pub fn isolate_each_host_for_long(world: &mut Cluster) {
    for host in (0..3).cycle().take(6) {
        // The workloads take a new key every three seconds, and give it a TTL a moment after its first write.
        world.run_until(world.now().next_multiple_of(3 * SECOND) + 100 * MILLI);
        let cut = isolate(world, host);
        run_for(world, 2_200);
        world.end_fault(cut);
    }
}

/// All clocks are right, and the shard's leadership is transferred again and again.
pub fn pass_the_leadership_around(world: &mut Cluster) {
    (0..3).for_each(|host| _ = world.start_fault(Fault::WallClock(host, 0), UNTIL_ENDED));
    run_for(world, 2_500);
    for _ in 0..6 {
        let Some(leader) = wait_for(world, leader) else { return };
        let Some((_, next)) = world.replicas_of(SHARD).find(|(host, _)| *host == (leader + 1) % 3) else {
            return;
        };
        world.start_fault(Fault::Operation(leader, format!("SIHAI LEADER 1 {}", next.replica.node)), MILLI);
        run_for(world, 1_200);
    }
}

/// Two of three clocks are years ahead, and the hosts hear late of each other when they are corrected.
pub fn set_most_clocks_ahead(world: &mut Cluster) {
    const YEAR_MS: i64 = 365 * 86_400_000;
    delay_messages(world, 40);
    for _ in 0..5 {
        world.start_fault(Fault::WallClock(1, 3 * YEAR_MS), 1_500 * MILLI);
        world.start_fault(Fault::WallClock(2, 4 * YEAR_MS), 1_500 * MILLI);
        run_for(world, 3_000);
    }
}

/// Replies to forwarded requests are lost.
pub fn break_slow_links(world: &mut Cluster) {
    delay_messages(world, 10);
    for host in (0..3).cycle().take(40) {
        world.start_fault(Fault::BreakLinks(host), MILLI);
        run_for(world, 200);
    }
}

/// Some pop is in flight when all nodes are partitioned from each other for longer than the request timeout.
pub fn outlast_the_request_timeout(world: &mut Cluster) {
    delay_messages(world, 20);
    for _ in 0..3 {
        run_for(world, 2_000);
        let cuts = [0, 1].map(|host| isolate(world, host));
        run_for(world, 5_000);
        cuts.into_iter().for_each(|cut| world.end_fault(cut));
    }
}

/// A voter elects one leader, restarts, and is asked for its vote in the same term by another candidate.
pub fn restart_a_voter_between_two_candidates(world: &mut Cluster) {
    let Some(Rivals { voter, first_cut, .. }) = isolate_two_leaders(world) else { return };
    world.start_fault(Fault::Kill(vec![voter]), MILLI);
    world.end_fault(first_cut);
    run_for(world, 2_000);
}

/// Figure 8 of the Raft paper. The first leader returns and copies an entry of its old term to a majority,
/// but none of its new term. Then the second leader returns, and overwrites that entry.
pub fn figure_8(world: &mut Cluster) {
    let Some(Rivals { first, first_cut, second_cut, .. }) = isolate_two_leaders(world) else { return };
    let before = committed(world, first);
    world.end_fault(first_cut);
    wait_for(world, |world| (committed(world, first) > before).then_some(()));
    isolate(world, first);
    world.end_fault(second_cut);
    run_for(world, 2_000);
}

/// The leader gets each burst of the swap workload at once, and so puts it into one entry.
pub fn pause_the_leader_at_each_burst(world: &mut Cluster) {
    for _ in 0..100 {
        world.run_until((world.now() + 2 * MILLI).next_multiple_of(BURST_INTERVAL) - MILLI);
        let Some(leader) = wait_for(world, leader) else { return };
        world.start_fault(Fault::Pause(vec![leader], false), 10 * MILLI);
    }
}

/// Another node has to end a swap, just before or after its transaction has committed.
pub fn pause_the_gateways_of_bound_swaps(world: &mut Cluster) {
    for round in 0..6 {
        let Some(gateway) = wait_for(world, Cluster::gateway_of_bound_swap) else { continue };
        world.run_until(world.now() + round % 3 * MILLI / 2);
        world.start_fault(Fault::Pause(vec![gateway], false), 2 * SECOND);
        run_for(world, 2_500);
    }
}

/// A host has acknowledged writes to available databases that no other has when its node is removed.
pub fn remove_an_isolated_node(world: &mut Cluster) {
    run_for(world, 2_000);
    let host = (world.settings().seed % 3) as usize;
    let cut = isolate(world, host);
    run_for(world, 3_000);
    world.remove_node(host, (host + 1) % 3);
    run_for(world, 3_000);
    world.end_fault(cut);
    world.finish_removal(host);
    run_for(world, 2_000);
}

/// The leader reads old replies to its heartbeats when it resumes, and knows nothing of its successor.
pub fn pause_the_leader_with_replies_in_flight(world: &mut Cluster) {
    delay_messages(world, 20);
    for _ in 0..6 {
        let Some(leader) = wait_for(world, leader) else { return };
        world.start_fault(Fault::Pause(vec![leader], false), 1_500 * MILLI);
        run_for(world, 45);
        world.start_fault(Fault::Partition { side: vec![leader], both: true, breaks: false }, 1_900 * MILLI);
        run_for(world, 3_000);
    }
}

/// Like `pause_the_leader_with_replies_in_flight`, but the script itself reads from the leader when that
/// resumes. The clients are quiet meanwhile, because a read waits behind any write that the leader can't
/// commit, and would then never show a stale value.
pub fn read_from_a_leader_after_its_pause(world: &mut Cluster) {
    read_after_a_pause(world, 0);
}

/// Pauses the leader and this many followers, cuts them off, and reads through the last of them afterwards.
fn read_after_a_pause(world: &mut Cluster, followers: usize) {
    let call =
        |world: &mut Cluster, host, command: String| world.open_session(host, &["SELECT 12".into(), command]);
    delay_messages(world, 20);
    world.workload.is_quiet = true;
    for round in 0..4 {
        run_for(world, 2_000);
        let Some(leader) = wait_for(world, leader) else { break };
        let hosts = world.settings().hosts;
        let side = Vec::from_iter((0..=followers).map(|nth| (leader + nth) % hosts));
        let reader = side[followers];
        call(world, reader, "SET probe old".into());
        run_for(world, 100 + 13 * round);
        let resumes_at = world.now() + 3 * SECOND;
        world.start_fault(Fault::Pause(side.clone(), false), 3 * SECOND);
        if !world.settings().config.lease_reads {
            // Both clocks stand still. A jump of the wall clock would make the leader log the time first.
            for host in &side {
                world.start_fault(Fault::WallClock(*host, -3_000), 3_400 * MILLI);
            }
        }
        run_for(world, 45);
        world.start_fault(Fault::Partition { side, both: true, breaks: false }, 3_400 * MILLI);
        run_for(world, 1_500);
        let is_written =
            call(world, (reader + 1) % hosts, "SET probe new".into()).is_some_and(|it| it.error().is_none());
        world.run_until(resumes_at.max(world.now()) + MILLI);
        if is_written
            && call(world, reader, "GET probe".into()).is_some_and(|it| it.as_bytes() == Some(b"old"))
        {
            return world
                .report(Violation::new("linearizability", "a former leader has served a stale value"));
        }
    }
    world.workload.is_quiet = false;
}

/// The leader and one follower are cut off from three other voters, and both miss their election.
pub fn pause_the_leader_of_five_beside_one_follower(world: &mut Cluster) {
    run_for(world, 2_000);
    world.start_fault(Fault::Operation(0, "CONFIG SET replication-factor 5".into()), MILLI);
    run_for(world, 4_000);
    read_after_a_pause(world, 1);
}

/// A flush's gateway is killed at ever later moments, one of which falls between the keys and the indexes.
pub fn kill_the_gateways_of_flushes(world: &mut Cluster) {
    for delay_ms in 1..=8 {
        let Some(gateway) = wait_for(world, |world| world.workload.history.flushes.gateway) else { return };
        run_for(world, delay_ms);
        world.start_fault(Fault::Kill(vec![gateway]), 100 * MILLI);
        run_for(world, 1_500);
    }
}

/// Requests reach one shard's leader much later than the other's.
pub fn slow_down_one_leader(world: &mut Cluster) {
    for _ in 0..4 {
        let Some(leader) = wait_for(world, leader) else { return };
        world.start_fault(Fault::SlowLinks(leader, 60), 4 * SECOND);
        run_for(world, 4_500);
    }
}

/// The isolated leader has a long lease, and doesn't learn of the lower timeout.
pub fn lower_the_timeout_behind_a_leaders_back(world: &mut Cluster) {
    for _ in 0..3 {
        let Some((meta, _)) = wait_for(world, |world| world.leader_of(META)) else { return };
        let (other, set) = ((meta + 1) % 3, |it| Fault::Operation(meta, format!("CONFIG SET {it}")));
        let Some((_, probe)) = world.replicas_of(SHARD).find(|(host, _)| *host == other) else { return };
        world.start_fault(Fault::Operation(meta, format!("SIHAI LEADER 1 {}", probe.replica.node)), MILLI);
        run_for(world, 500);
        world.start_fault(set("election-timeout 4000"), MILLI);
        run_for(world, 1_500);
        world.start_fault(Fault::Partition { side: vec![other], both: true, breaks: true }, 4 * SECOND);
        world.start_fault(set("election-timeout 300"), MILLI);
        for _ in 0..90 {
            run_for(world, 100);
            if world.replicas_of(SHARD).filter(|(_, probe)| probe.split.serves_through.is_some()).count() > 1
            {
                return world.report(Violation::new("elections", "two replicas hold a lease"));
            }
        }
    }
}

/// A slow disk has a batch in flight whenever the power fails.
pub fn cut_the_power_of_slow_disks(world: &mut Cluster) {
    for host in 0..3 {
        world.start_fault(Fault::SlowDisk(host, 100), UNTIL_ENDED);
    }
    for _ in 0..6 {
        run_for(world, 1_500);
        world.start_fault(Fault::PowerLossOfReplicas(SHARD), 20 * MILLI);
    }
}

/// A shard's leader goes on with a job, because it doesn't learn that the catalog has stopped it.
pub fn separate_shard_leaders_from_the_catalog(world: &mut Cluster) {
    for _ in 0..60 {
        if let Some((meta, _)) = world.leader_of(META) {
            let other = (meta + 1 + world.faults() % 2) % 3;
            world.start_fault(Fault::PartitionPair(meta, other), 600 * MILLI);
        }
        run_for(world, 700);
    }
}

/// Two successive leaders, each isolated by the fault with that number, and the host that elected both.
struct Rivals {
    first: usize,
    first_cut: usize,
    second_cut: usize,
    voter: usize,
}

/// Isolates the leader, and then its successor before any of its entries has arrived.
fn isolate_two_leaders(world: &mut Cluster) -> Option<Rivals> {
    let first = wait_for(world, leader)?;
    // The newest entry is the first leader's alone.
    wait_for(world, |world| {
        let (own, others): (Vec<_>, Vec<_>) = world.replicas_of(SHARD).partition(|(host, _)| *host == first);
        others.iter().all(|(_, other)| own.iter().any(|(_, own)| own.last > other.last)).then_some(())
    })?;
    let first_cut = isolate(world, first);
    let second = wait_for(world, |world| leader(world).filter(|host| *host != first))?;
    let second_cut = isolate(world, second);
    Some(Rivals { first, first_cut, second_cut, voter: 3 - first - second })
}

fn leader(world: &Cluster) -> Option<usize> {
    world.leader_of(SHARD).map(|(host, _)| host)
}

fn committed(world: &Cluster, host: usize) -> Option<Index> {
    world.replicas_of(SHARD).find(|(other, _)| *other == host).map(|(_, probe)| probe.committed)
}

/// Partitions a host from the others, which drops the messages in flight. Returns the fault's number.
fn isolate(world: &mut Cluster, host: usize) -> usize {
    world.start_fault(Fault::Partition { side: vec![host], both: true, breaks: true }, UNTIL_ENDED)
}

fn delay_messages(world: &mut Cluster, extra_ms_max: u64) {
    for host in 0..3 {
        world.start_fault(Fault::SlowLinks(host, extra_ms_max), UNTIL_ENDED);
    }
}

fn run_for(world: &mut Cluster, duration_ms: u64) {
    world.run_until(world.now() + duration_ms * MILLI);
}

/// Runs until `find` finds something, but at most for `WAIT_MAX`.
fn wait_for<T>(world: &mut Cluster, find: impl Fn(&Cluster) -> Option<T>) -> Option<T> {
    let start = world.now();
    (0..WAIT_MAX / POLL_INTERVAL).find_map(|step| {
        world.run_until(start + step * POLL_INTERVAL);
        find(world)
    })
}

/// The leaders must leave a primary that has one lasting fault, and then stay away.
pub fn trouble_the_primary(world: &mut Cluster) {
    let fault = match world.settings().seed % 3 {
        0 => Fault::FullDisk(0, 0),
        1 => Fault::WallClock(0, 5_000),
        _ => Fault::PartitionPair(0, 1),
    };
    world.start_fault(fault, UNTIL_ENDED);
    run_for(world, 2_000);
    simulator::run::check_leaders_rest(world);
}

/// Some groups elect another leader, and drop the primary's last entries. The others keep both.
pub fn isolate_the_primary_for_an_election_timeout(world: &mut Cluster) {
    let timeout = world.settings().config.election_timeout.as_nanos() as u64;
    for _ in 0..6 {
        let Some((leader, _)) = wait_for(world, |world| world.leader_of(SHARD)) else { return };
        world
            .start_fault(Fault::Partition { side: vec![leader], both: true, breaks: false }, timeout * 4 / 3);
        run_for(world, 3_000);
    }
}
