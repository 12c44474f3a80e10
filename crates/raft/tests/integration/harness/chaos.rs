//! One chaos run: random load, faults and membership changes, followed by recovery.

use super::{World, ms};
use base::log::ConfigStep;
use base::{ConfigChange, ReplicaId, Rng};
use raft::Config;

/// One seed: ten seconds of faults, then a heal.
pub fn run_chaos(seed: u64, adjust: impl Fn(&mut Config)) -> u64 {
    let mut rng = Rng::new(seed ^ 0x5eed);
    let count = [1, 3, 3, 3, 5][rng.below(5) as usize];
    let mut world = World::with_config(seed, count, adjust);
    world.snapshot_every = [u64::MAX, 20, 50][rng.below(3) as usize];
    world.loss_permille = [0, 10, 100][rng.below(3) as usize];
    world.duplicate_permille = rng.below(50);
    world.delay_max = ms([2, 10, 80][rng.below(3) as usize]);
    world.is_restore_failing = rng.chance(1, 2);
    for node in world.nodes.values_mut() {
        node.clock_speed = rng.between(995_000, 1_005_000);
        node.disk_delay = ms(rng.between(1, 20));
    }
    let mut generation = 1;
    for _ in 0..200 {
        world.run(ms(rng.between(1, 100)));
        world.check_all_leases();
        load(&mut world, &mut rng);
        if rng.chance(1, 6) {
            fault(&mut world, &mut rng);
        }
        if count > 1 && rng.chance(1, 25) {
            change_members(&mut world, &mut rng, &mut generation);
        }
    }
    world.heal_and_converge();
    world.trace
}

pub fn random_replica(world: &World, rng: &mut Rng) -> ReplicaId {
    *rng.pick(&world.nodes.keys().copied().collect::<Vec<_>>()).expect("there are replicas")
}

pub fn load(world: &mut World, rng: &mut Rng) {
    for id in world.nodes.keys().copied().collect::<Vec<_>>() {
        if world.is_up(id) && world.raft(id).is_leader() && !world.nodes[&id].is_paused {
            for _ in 0..rng.below(4) {
                let size = rng.below(40) as usize;
                world.propose(id, vec![b'x'; size]);
            }
            world.read(id, world.commit_max.0);
            check_reads(world, id);
        }
    }
}

/// Each ticket is the highest commit index in the group at the time of the request.
fn check_reads(world: &mut World, id: ReplicaId) {
    for (ticket, index) in world.nodes.get_mut(&id).expect("known").reads.drain(..) {
        assert!(index.is_none_or(|index| index.0 >= ticket), "a read missed what was committed before it");
    }
}

fn fault(world: &mut World, rng: &mut Rng) {
    let id = random_replica(world, rng);
    match rng.below(12) {
        0 | 1 if world.is_up(id) => world.crash(id),
        2..=4 => {
            for id in world.nodes.keys().copied().collect::<Vec<_>>() {
                if !world.is_up(id) {
                    world.start(id, None);
                }
            }
        }
        5 => world.isolate(id),
        6 => {
            let other = random_replica(world, rng);
            world.blocked_links.insert((id, other));
        }
        7 => world.heal(),
        8 if world.is_up(id) => world.nodes.get_mut(&id).expect("known").is_paused = true,
        9 => {
            for id in world.nodes.keys().copied().collect::<Vec<_>>() {
                world.resume(id);
                world.unhang(id);
            }
        }
        10 => world.nodes.get_mut(&id).expect("known").is_disk_hung = true,
        _ => {
            if let Some(leader) = world.leader().filter(|leader| !world.nodes[leader].is_paused) {
                world.with(leader, |raft, now| raft.transfer(now, id));
            }
        }
    }
}

/// Replaces a member by a new replica of its node, adds one, or removes one.
fn change_members(world: &mut World, rng: &mut Rng, generation: &mut u32) {
    let Some(leader) = world.leader().filter(|leader| !world.nodes[leader].is_paused) else { return };
    let members = world.raft(leader).membership().clone();
    let steps = match rng.below(4) {
        0 if members.voters.len() > 2 => {
            let leaving = *rng.pick(&members.voters.iter().copied().collect::<Vec<_>>()).expect("some");
            vec![ConfigStep::Remove(leaving)]
        }
        1 => members.learners.iter().map(|id| ConfigStep::AddVoter(*id)).collect(),
        _ if members.members().len() < 6 => {
            *generation += 1;
            let joiner = ReplicaId::new(rng.between(1, 7) as u32, *generation);
            let old = members.on_node(joiner.node);
            if old == Some(leader) {
                return;
            }
            world.join(joiner);
            let remove = old.map(ConfigStep::Remove);
            remove.into_iter().chain([ConfigStep::AddLearner(joiner)]).collect()
        }
        _ => return,
    };
    if !steps.is_empty() {
        let change = ConfigChange { steps, ..ConfigChange::default() };
        let _ = world.with(leader, |raft, _| raft.propose_config(change));
    }
}
