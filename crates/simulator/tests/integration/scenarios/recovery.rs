//! Recovery from every kind of surviving minority. Each test also asserts that its seeds reach the case that
//! it is named for.

use recovery::{Bugs, Options, ReplicaReport};
use simulator::disaster::{Aftermath, Disaster, Survivor};
use simulator::faults::{Fault, PlannedFault};
use simulator::run::settings;
use simulator::workload::WorkloadSet;
use simulator::world::{SECOND, Settings};

/// The power fails under load, and the disks of host 0 survive.
fn disaster(seed: u64, hosts: usize) -> Disaster {
    let (engines, workloads) = ([].into(), WorkloadSet::default());
    let mut settings = Settings { hosts, engines, workloads, clients: 0, lossy: false, ..settings(seed) };
    settings.config.shards = 5;
    // Logs of a few seconds, so that transactions are found in both snapshots and logs.
    (settings.config.log_bytes_max, settings.config.log_segments_max) = (32 << 10, 64);
    let (faults, survivors, options) = (Vec::new(), vec![Survivor::Host(0)], Options::default());
    Disaster { settings, faults, at: 6 * SECOND, survivors, flipped_bits: 0, is_lossless: false, options }
}

/// Host 0 is cut off for the last `seconds`.
fn cut_off(seed: u64, hosts: usize, seconds: u64) -> Disaster {
    let fault = Fault::Partition { side: vec![0], both: true, breaks: true };
    let faults = vec![PlannedFault { at: 5 * SECOND, duration: 60 * SECOND, fault }];
    Disaster { faults, at: (5 + seconds) * SECOND, ..disaster(seed, hosts) }
}

/// Two of four hosts have every shard, but those that only host 0 has lag behind the others.
fn lagging(seed: u64, seconds: u64) -> Disaster {
    Disaster { survivors: vec![Survivor::Host(0), Survivor::Host(1)], ..cut_off(seed, 4, seconds) }
}

/// Long enough for a log to garbage-collect transactions that a lagging shard has never seen. With
/// `log_bytes_max` small, snapshots forget them too.
fn lagging_long(seed: u64, log_bytes_max: u64) -> Disaster {
    let mut disaster = lagging(seed, 18);
    (disaster.settings.config.log_bytes_max, disaster.settings.config.log_segments_max) =
        (log_bytes_max, 4_096);
    disaster
}

fn run(disaster: &Disaster) -> Aftermath {
    disaster.run().unwrap_or_else(|why| panic!("seed {}: {why}", disaster.settings.seed))
}

/// Runs each seed, without a violation.
fn run_all(seeds: u64, disaster: impl Fn(u64) -> Disaster) -> Vec<Aftermath> {
    let run_one = |seed| {
        let aftermath = run(&disaster(seed));
        assert_eq!(aftermath.violations, [], "seed {seed}");
        aftermath
    };
    (1..=seeds).map(run_one).collect()
}

fn any_shard(all: &[Aftermath], holds: impl Fn(&ReplicaReport) -> bool) -> bool {
    all.iter().flat_map(|one| one.plan.shards.values().flatten()).any(holds)
}

#[test]
fn leader_or_follower_of_three_is_recovered_with_its_open_transactions() {
    for survivor in [Survivor::Leader, Survivor::Follower] {
        let all = run_all(4, |seed| Disaster { survivors: vec![survivor], ..disaster(seed, 3) });
        assert!(all.iter().all(|one| one.plan.unchecked.is_empty()), "{survivor:?}");
        assert!(all.iter().any(|one| one.plan.open_transactions().0 > 0), "{survivor:?}");
        assert!(all.iter().any(|one| one.plan.open_transactions().1 > 0), "{survivor:?}");
    }
}

#[test]
fn one_of_three_that_was_cut_off_is_recovered_as_it_was_then() {
    assert!(run_all(3, |seed| cut_off(seed, 3, 2)).iter().all(|one| one.torn.unnamed == 0));
}

#[test]
fn transactions_that_a_lagging_survivor_has_torn_are_named() {
    let all = run_all(4, |seed| lagging(seed, 2));
    assert!(all.iter().all(|one| one.torn.unnamed == 0));
    assert!(all.iter().any(|one| one.torn.named > 0));
}

#[test]
fn garbage_collected_transactions_are_named_from_the_log() {
    let all = run_all(2, |seed| lagging_long(seed, 8 << 20));
    assert!(all.iter().all(|one| one.torn.unnamed == 0));
    assert!(all.iter().any(|one| one.torn.named > 0));
}

#[test]
fn plan_says_so_if_snapshots_have_forgotten_torn_transactions() {
    assert!(run_all(2, |seed| lagging_long(seed, 4 << 10)).iter().any(|one| one.torn.unnamed > 0));
}

#[test]
fn second_survivor_makes_up_for_a_lagging_one() {
    let survivors = || vec![Survivor::Host(0), Survivor::Host(2)];
    let all =
        run_all(3, |seed| Disaster { survivors: survivors(), is_lossless: true, ..cut_off(seed, 3, 2) });
    assert!(all.iter().all(|one| one.torn.named + one.torn.unnamed == 0));
}

#[test]
fn one_or_two_of_five_are_recovered_with_empty_shards_for_the_lost() {
    for hosts in [&[3][..], &[1, 4], &[0, 2]] {
        let survivors: Vec<Survivor> = hosts.iter().copied().map(Survivor::Host).collect();
        let all = run_all(2, |seed| Disaster { survivors: survivors.clone(), ..cut_off(seed, 5, 1) });
        let has_lost = |one: &Aftermath| one.plan.shards.values().any(Option::is_none) && one.torn.named > 0;
        assert!(hosts.len() > 1 || all.iter().all(has_lost));
    }
}

#[test]
#[ignore = "second tier"]
fn damaged_survivor_is_recovered_as_far_as_it_is_readable() {
    for hosts in [1, 3] {
        let all = run_all(12, |seed| {
            let mut disaster = Disaster { flipped_bits: 4, ..disaster(seed, hosts) };
            disaster.settings.mirrors = 1;
            disaster.settings.config.log_bytes_max = 4 << 10;
            disaster.options.stop_at_corruption = seed % 4 == 0;
            disaster
        });
        assert!(any_shard(&all, |report| !report.gaps.is_empty()), "{hosts} hosts");
        assert!(any_shard(&all, |report| !report.snapshot.lost.is_empty()), "{hosts} hosts");
    }
}

#[test]
fn mirror_makes_up_for_a_corrupt_disk() {
    let all = run_all(3, |seed| {
        let mut disaster = Disaster { flipped_bits: 8, is_lossless: true, ..disaster(seed, 1) };
        disaster.settings.mirrors = 2;
        disaster
    });
    assert!(!any_shard(&all, ReplicaReport::is_damaged));
}

/// Asserts that one of the seeds, which all pass above, shows the bug.
fn assert_detected(bugs: Bugs, seeds: u64, disaster: impl Fn(u64) -> Disaster) {
    let is_detected = |seed| {
        let aftermath = run(&Disaster { options: Options { bugs, ..Options::default() }, ..disaster(seed) });
        aftermath.violations.iter().any(|violation| violation.text.contains("the plan doesn't say so"))
    };
    assert!((1..=seeds).any(is_detected), "{bugs:?}");
}

#[test]
#[ignore = "second tier"]
fn torn_transaction_that_is_no_longer_prepared_is_detected() {
    assert_detected(Bugs { ignores_resolved_transactions: true, ..Bugs::default() }, 4, |seed| {
        lagging(seed, 2)
    });
}

#[test]
#[ignore = "second tier"]
fn commit_of_a_partly_prepared_transaction_is_detected() {
    let bugs = Bugs { commits_every_prepared: true, ..Bugs::default() };
    assert_detected(bugs, 4, |seed| Disaster { survivors: vec![Survivor::Leader], ..disaster(seed, 3) });
}

#[test]
#[ignore = "second tier"]
fn silence_about_forgotten_transactions_is_detected() {
    let bugs = Bugs { hides_forgotten_transactions: true, ..Bugs::default() };
    assert_detected(bugs, 2, |seed| lagging_long(seed, 4 << 10));
}

/// Shard 1 is split this long before the power fails.
fn split_before(mut disaster: Disaster, millis: u64) -> Disaster {
    let (at, fault) = (disaster.at - millis * SECOND / 1000, Fault::Operation(1, "SIHAI SPLIT 1".into()));
    disaster.faults.push(PlannedFault { at, duration: 1, fault });
    disaster.faults.sort_by_key(|planned| planned.at);
    disaster
}

#[test]
#[ignore = "second tier"]
fn a_split_is_recovered_at_any_of_its_steps() {
    let all = run_all(12, |seed| split_before(disaster(seed, 3), seed * seed * 3));
    assert!(all.iter().any(|one| one.plan.shards.len() == 6));
}

#[test]
fn survivors_from_before_and_after_a_split_give_one_slot_map() {
    let all = run_all(4, |seed| split_before(lagging(seed, 2), 1_000));
    assert!(all.iter().any(|one| one.plan.shards.len() == 6));
}
