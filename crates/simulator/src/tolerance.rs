//! Checks the status's claims of fault tolerance at the end of a run. While the status says that a node may
//! fail, a node is killed, and every shard must go on serving. Otherwise a dead node is removed, as an
//! operator would do.

use crate::checkers::Violation;
use crate::world::{OWN_DATABASE, Program, SECOND, World};
use base::Rng;
use status::health::{Assessment, PeerReports};
use status::json::Report;

const STEPS: usize = 5;
/// Within this time, the cluster notices a kill and rebuilds a small replica.
const SETTLE: u64 = 3 * SECOND;
const FAILOVER_MAX: u64 = 20 * SECOND;

/// The phrases with which the status promises that a node may fail.
const PROMISES: [&str; 2] = ["may fail", "could still lose one more"];

/// Runs the check. It leaves some hosts dead.
pub(crate) fn check<P: Program>(world: &mut World<P>) {
    let rng = &mut Rng::new(world.settings().seed ^ 0x701e);
    let (mut alive, mut dead) = (Vec::from_iter(0..world.host_count()), Vec::new());
    for _ in 0..STEPS {
        let mut reports =
            Vec::from_iter(alive.iter().filter_map(|it| Some(Report::of(&world.status_of(*it)?))));
        let asked = reports.swap_remove(rng.below(reports.len() as u64) as usize);
        let Assessment { headline, details, .. } =
            Assessment::of(&asked, &PeerReports { reports, failed: Vec::new() });
        let promises = |line: &&String| PROMISES.iter().any(|words| line.contains(words));
        if let Some(claim) = details.iter().chain([&headline]).find(promises) {
            base::mark!("promised_failure_is_tried");
            let victim = alive.swap_remove(rng.below(alive.len() as u64) as usize);
            world.kill(victim);
            dead.push(victim);
            // FLUSHDB writes to every shard.
            let commands = [format!("SELECT {OWN_DATABASE}"), "FLUSHDB".into()];
            if !world.wait(FAILOVER_MAX, SECOND, |world| world.call(alive[0], &commands).is_ok()) {
                let text =
                    format!("the status said \"{claim}\", but the kill of host {victim} has stopped a shard");
                return world.report(Violation::new("status", text));
            }
        } else {
            let Some(host) = dead.pop() else { return };
            // The removal is refused if too few nodes would remain.
            let _ = world.call(alive[0], &[format!("SIHAI REMOVE NODE {}", world.node_on(host).0)]);
        }
        world.run_until(world.now() + SETTLE);
    }
}
