//! A node whose shard has outgrown its memory cap while it was down pauses that replica, and goes on once the
//! shard fits again.

use crate::common::{World, config, converse};
use base::Duration;
use node::Config;

/// A follower under this cap takes about 3 MiB of data.
const CAP_BYTES: u64 = 16 << 20;
const SECOND: Duration = Duration::from_secs(1);

/// A cluster whose capped follower has returned to a shard of 8 MB, with the leader and that follower.
fn outgrown(log_bytes_max: u64) -> (World, u32, u32) {
    let mut world = World::cluster_with(3, Config { shards: 1, log_bytes_max, ..config() });
    let small = world.leader_of("key") % 3 + 1;
    world.restart_with_cap(small, CAP_BYTES);
    world.kill(small);
    world.run_for(5 * SECOND);
    let leader = world.leader_of("key");
    let client = world.connect(leader);
    for number in 0..160 {
        assert_eq!(world.call(client, &format!("SET k{number} {}", "v".repeat(50_000))), "+OK\r\n");
    }
    world.run_for(SECOND);
    // A follower checks its memory at every heartbeat, so its log must not arrive at once.
    world.link_delay = Duration::from_millis(100);
    world.restart(small);
    world.run_for(10 * SECOND);
    world.link_delay = Duration::ZERO;
    (world, leader, small)
}

fn keys_on(world: &World, node: u32) -> u64 {
    world.status(node).groups.iter().filter_map(|group| group.local.as_ref()).map(|own| own.keys).sum()
}

#[test]
fn a_follower_takes_no_shard_that_exceeds_its_cap() {
    // With the short log, the leader offers a snapshot.
    for log_bytes_max in [1 << 20, 1 << 30] {
        let (mut world, leader, small) = outgrown(log_bytes_max);
        assert!(keys_on(&world, small) < 64, "{log_bytes_max}: {}", keys_on(&world, small));
        let client = world.connect(leader);
        let status = world.call(client, "SIHAI STATUS");
        assert!(status.contains("shard_stopped"), "{status}");
        assert_eq!(converse(&mut world, client, "FLUSHALL; SET key 1"), "+OK +OK");
        for _ in 0..200 {
            world.run_for(SECOND / 10);
            assert!(keys_on(&world, small) < 80, "{log_bytes_max}: {}", keys_on(&world, small));
        }
        assert_eq!(keys_on(&world, small), 1, "{log_bytes_max}");
        assert!(!world.call(client, "SIHAI STATUS").contains("shard_stopped"));
    }
}
