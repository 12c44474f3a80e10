//! Injects a failure at each step of the protocol in turn: a coordinator crash, a leader crash, or a deposed
//! leader that keeps running.

use crate::harness::store::{Action, key};
use crate::harness::{World, ms, shard};
use base::{NodeId, OrdMap};
use twophase::bugs::Bugs;

#[derive(Clone, Copy, Debug)]
enum Victim {
    Coordinator,
    Leader { of: u32, stays_alive: bool },
    AllLeaders,
}

/// Two transactions contend for two lists, one of them over three shards, along with a reader. The victim
/// fails after `at` events.
fn run(victim: Victim, at: u64, rejects: bool) -> (World, bool) {
    let mut world = World::with(7, 3, 2, Bugs::default(), |_| {}, |_| {});
    let append = |name: &str, value| vec![Action::Read(key(name)), Action::Append(key(name), value)];
    let last = if rejects { vec![Action::Reject] } else { append("z", 1) };
    world.begin(1, OrdMap::from([(shard(1), append("x", 1)), (shard(2), append("y", 1)), (shard(3), last)]));
    world.begin(2, OrdMap::from([(shard(1), append("x", 2)), (shard(2), append("y", 2))]));
    world.read(
        2,
        OrdMap::from([(shard(1), vec![Action::Read(key("x"))]), (shard(2), vec![Action::Read(key("y"))])]),
    );
    let end = world.now + ms(3_000);
    let began = world.steps;
    let mut died = false;
    loop {
        if world.steps - began == at {
            died = true;
            match victim {
                Victim::Coordinator => world.kill_coordinator(NodeId(1)),
                Victim::Leader { of, stays_alive } => world.lose_leader(shard(of), stays_alive),
                Victim::AllLeaders => {
                    [1, 2, 3].map(shard).into_iter().for_each(|group| world.lose_leader(group, false))
                }
            }
        }
        if !world.step_until(end) {
            break;
        }
    }
    world.now = end;
    // All shards have a quorum, so every lock must be released within five seconds.
    world.run(ms(2_000));
    for (group, shard) in &world.shards {
        assert!(shard.table.locks().is_empty(), "{victim:?} died at step {at}: locks of {group} are held");
    }
    world.drain_and_check();
    (world, died)
}

fn at_every_step(victim: Victim) {
    for rejects in [false, true] {
        let mut steps = 0;
        while run(victim, steps, rejects).1 {
            steps += 1;
        }
        println!("{victim:?} died at each of {steps} steps");
        assert!(steps > 40, "the protocol has more steps than {steps}");
    }
}

#[test]
fn coordinator_may_crash_at_every_step() {
    at_every_step(Victim::Coordinator);
}

#[test]
fn leader_may_crash_at_every_step() {
    for of in [1, 2, 3] {
        at_every_step(Victim::Leader { of, stays_alive: false });
    }
}

#[test]
fn leader_may_be_deposed_at_every_step() {
    for of in [1, 2, 3] {
        at_every_step(Victim::Leader { of, stays_alive: true });
    }
}

#[test]
fn all_leaders_may_crash_at_every_step() {
    at_every_step(Victim::AllLeaders);
}
