//! Checks that SIHAI VERIFY finds silently diverged replicas, and that SIHAI REBUILD repairs them. The check
//! changes a value on its way to one host, which no checksum of Raft or storage can notice.

use crate::checkers::Violation;
use crate::world::{MILLI, OWN_DATABASE, Program, SECOND, World};
use base::GroupId;
use resp::Frame;

/// The value that is written, and the value that it becomes on its way to the victim.
const TAMPERING: (&str, &str) = ("sent-as-this", "read-as-that");
/// The time allowed for each step.
const STEP_MAX: u64 = 30 * SECOND;

/// Runs the check against the host `victim`. The cluster must be healthy and without load.
pub fn check<P: Program>(world: &mut World<P>, victim: usize) {
    if let Err(text) = diverge_and_repair(world, victim) {
        world.report(Violation::new("comparison", text));
    }
}

fn diverge_and_repair<P: Program>(world: &mut World<P>, victim: usize) -> Result<(), String> {
    world.set_tampering(Some((victim, TAMPERING)));
    for key in 0..8 {
        // The write goes through the victim, so that only the entries that it receives as a follower are
        // changed.
        world.call(
            victim,
            &[format!("SELECT {OWN_DATABASE}"), format!("SET tampered{key} {}", TAMPERING.0)],
        )?;
    }
    let diverged = compare(world, victim)?;
    world.set_tampering(None);
    for group in diverged {
        let others = || world.replicas_of(group).map(|(host, _)| host).filter(|host| *host != victim);
        let source = others().next().ok_or("there is no second replica")?;
        world.call(source, &[format!("SIHAI LEADER {} {}", group.0, world.node_on(source))])?;
        let leader = Some(world.node_on(source));
        wait(world, "the source leads", |world| {
            world
                .status_of(victim)
                .is_some_and(|it| it.groups.iter().any(|it| (it.group, it.leader) == (group, leader)))
        })?;
        let replica_there = |world: &World<P>| world.replicas_of(group).find(|(host, _)| *host == victim);
        let old = replica_there(world).map(|(_, probe)| probe.replica);
        world.call(victim, &[format!("SIHAI REBUILD {}", group.0)])?;
        wait(world, "the replica is rebuilt", |world| {
            replica_there(world).is_some_and(|(_, new)| Some(new.replica) != old)
                && world.not_ready().is_empty()
        })?;
        base::mark!("diverged_replica_rebuilt");
    }
    match &compare(world, victim)?[..] {
        [] => Ok(()),
        groups => Err(format!("the replicas of {groups:?} still differ after a rebuild")),
    }
}

/// Runs SIHAI VERIFY, and checks its result. Returns the groups whose replicas really differ.
fn compare<P: Program>(world: &mut World<P>, host: usize) -> Result<Vec<GroupId>, String> {
    wait(world, "the replicas converge", |world| world.unconverged().is_empty())?;
    let diverged = world.diverged_groups();
    let Frame::Integer(request) = world.call(host, &["SIHAI VERIFY".into()])? else {
        return Err("SIHAI VERIFY has returned no number".into());
    };
    let result = |world: &World<P>| {
        let status = world.status_of(host)?;
        let ended =
            status.comparison.filter(|it| it.request == request as u64 && it.finished_ms.is_some())?;
        Some((ended, status.warnings))
    };
    wait(world, "the comparison ends", |world| result(world).is_some())?;
    let (found, warnings) = result(world).unwrap_or_default();
    let listed: Vec<&str> = (warnings.iter().filter_map(|text| text.split_once("more shards DIFFER: ")))
        .flat_map(|(_, numbers)| numbers.split(", "))
        .collect();
    let is_named = |group: &GroupId| {
        warnings.iter().any(|text| text.contains(&format!("of {group} DIFFER")))
            || listed.contains(&&*group.0.to_string())
    };
    let described = found.differences.len() - usize::from(!listed.is_empty());
    if described + listed.len() != diverged.len()
        || !diverged.iter().all(is_named)
        || !found.omissions.is_empty()
    {
        return Err(format!("the replicas of {diverged:?} differ, but the comparison says {found:?}"));
    }
    Ok(diverged)
}

fn wait<P: Program>(
    world: &mut World<P>,
    what: &str,
    done: impl FnMut(&mut World<P>) -> bool,
) -> Result<(), String> {
    world.wait(STEP_MAX, 20 * MILLI, done).then_some(()).ok_or_else(|| format!("not in time: {what}"))
}
