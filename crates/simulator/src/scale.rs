//! A large cluster without faults: it forms and serves, and then the traffic between its idle nodes is
//! counted.

use crate::checkers::Violation;
use crate::run::{self, Outcome};
use crate::workload::WorkloadSet;
use crate::world::{SECOND, Settings, World};
use node::{Config, Node};

/// The time allowed for all nodes to join and to get their replicas.
const FORMATION_MAX: u64 = 300 * SECOND;
/// The time over which the traffic is counted.
const MEASURED_SECONDS: u64 = 2;
/// The number of turns between two checks of a node's invariants. It is high, because a check walks all
/// shards.
const CHECKED_TURNS: u64 = 100_000;

/// Runs the cluster. Also returns the messages and bytes that each idle host sends in a second.
pub fn run(hosts: usize, shards: u32, verbose: bool) -> (Outcome, Vec<(u64, u64)>) {
    let settings = Settings {
        hosts,
        config: Config { shards, version: "simulated", ..Config::default() },
        workloads: WorkloadSet { cross_shard_accounts: true, ..WorkloadSet::default() },
        segment_bytes: 1 << 20,
        engines: [].into(),
        mirrors: 1,
        lossy: false,
        verbose,
        ..run::settings(1)
    };
    let mut traffic = Vec::new();
    let outcome = run::run_to_end(settings.with_initial_members(), |world: &mut World<Node>| {
        world.checked_turns = CHECKED_TURNS;
        let is_settled = |world: &mut World<Node>| {
            (0..hosts).all(|host| world.status_of(host).is_some_and(|it| it.is_settled()))
        };
        if !world.wait(FORMATION_MAX, SECOND, is_settled) {
            return world.report(Violation::new("progress", "the cluster doesn't settle"));
        }
        run::check_recovery(world);
        run::check_final_reads(world);
        world.traffic = Some(vec![(0, 0); hosts]);
        world.run_until(world.now() + MEASURED_SECONDS * SECOND);
        let counts = world.traffic.take().into_iter().flatten();
        traffic =
            counts.map(|(messages, bytes)| (messages / MEASURED_SECONDS, bytes / MEASURED_SECONDS)).collect();
    });
    (outcome, traffic)
}
