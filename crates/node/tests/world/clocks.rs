//! Wall clocks that are wrong, and the keys of consistent databases: none ends before its time (decision 4).

use crate::common::World;
use base::Duration;

/// Seed 201739. The clock of a node jumped by hours when it had heard only a few beats since its start, and was cut off. It took those for too
/// few to judge by, was elected when the cut healed, and moved its shard's time on by all those hours.
#[test]
fn a_few_beats_are_enough_to_see_that_a_clock_has_jumped_by_hours() {
    let mut world = World::cluster(3);
    world.crash(2);
    world.restart(2);
    world.pass(Duration::from_millis(150));
    world.isolate(2);
    world.member(2).clock_ahead_ms = 6 * 3_600_000;
    world.pass(Duration::from_secs(2));
    let notes = format!("{:?}", world.member(2).notes);
    assert!(notes.contains("ahead of the majority"), "{notes}");
}

/// The same where a node starts with such a clock, and only one other is there to compare it with.
#[test]
fn of_two_clocks_that_are_hours_apart_the_later_ends_no_key() {
    let mut world = World::cluster(3);
    let (client, key) = (world.connect(1), world.key_led_by(2));
    assert_eq!(world.call(client, &format!("SET {key} v EX 3600")), "+OK\r\n");
    world.crash(3);
    world.crash(2);
    world.member(2).clock_ahead_ms = 6 * 3_600_000;
    world.restart(2);
    world.pass(Duration::from_secs(10));
    assert_eq!(world.call(client, &format!("GET {key}")), "$1\r\nv\r\n");
}

/// The same where it stands still right after its start, so that it wakes ready to campaign, and with no beat that it could believe.
#[test]
fn who_has_heard_no_other_clock_is_not_elected() {
    let _mark = base::marks::expect("a_vote_comes_before_any_beat");
    let mut world = World::cluster(3);
    let client = world.connect(1);
    let keys: Vec<String> = (0..100).map(|number| format!("key:{number}")).collect();
    for key in &keys {
        assert_eq!(world.call(client, &format!("SET {key} v EX 3600")), "+OK\r\n");
    }
    world.crash(3);
    world.crash(2);
    world.pass(Duration::from_secs(2));
    world.member(2).clock_ahead_ms = 6 * 3_600_000;
    world.isolate(2);
    world.restart(2);
    world.pass(Duration::from_secs(1));
    world.member(2).paused = true;
    world.heal();
    world.pass(Duration::from_secs(1));
    world.member(2).paused = false;
    world.pass(Duration::from_secs(10));
    assert_eq!(world.call(client, &format!("EXISTS {}", keys.join(" "))), ":100\r\n");
}

const DAY_MS: u64 = 86_400_000;

/// Whether a node has ever taken its clock for wrong.
fn was_off(world: &mut World, node: u32) -> bool {
    world.member(node).notes.iter().any(|(_, text)| text.contains("hands its leaderships over"))
}

/// Seed 3000177: a machine with a clock years ahead was replaced, and the removed node, whose copies were still needed, counted as a witness beside
/// the new one. The two right clocks were taken for wrong, no shard's time went on, and keys that were written meanwhile ended too early.
#[test]
fn the_clock_of_a_removed_node_outvotes_nobody() {
    for wrong_ms in [2 * DAY_MS, 0] {
        let mut world = World::cluster_with(4, node::Config { shards: 4, ..crate::common::config() });
        (1..=4).for_each(|node| world.member(node).clock_ahead_ms = DAY_MS);
        world.pass(Duration::from_secs(3));
        world.member(3).clock_ahead_ms = wrong_ms;
        world.pass(Duration::from_secs(3));
        world.crash(3);
        world.pass(Duration::from_secs(2));
        // So it can't take the other's copies over.
        world.member(4).disk_hangs = true;
        world.pass(Duration::from_secs(2));
        let client = world.connect(1);
        assert_eq!(world.call(client, "SIHAI REMOVE NODE 3"), "+OK\r\n");
        (1..=2).for_each(|node| world.member(node).notes.clear());
        world.member(4).clock_ahead_ms = wrong_ms;
        world.pass(Duration::from_secs(3));
        assert_eq!([1, 2].map(|node| was_off(&mut world, node)), [false; 2], "{wrong_ms}");
    }
}

/// The same seed showed who gave way in a tie: those that were behind. But a shard's time never goes back, and what has expired is gone.
#[test]
fn where_half_of_the_clocks_are_ahead_those_give_way() {
    let mut world = World::cluster_with(4, node::Config { shards: 4, ..crate::common::config() });
    let client = world.connect(1);
    for key in 0..20 {
        assert_eq!(world.call(client, &format!("SET k{key} v EX 3600")), "+OK\r\n");
    }
    world.pass(Duration::from_secs(3));
    for node in [3, 4] {
        world.member(node).clock_ahead_ms = DAY_MS;
        world.pass(Duration::from_secs(3));
    }
    assert_eq!([1, 2, 3, 4].map(|node| was_off(&mut world, node)), [false, false, true, true]);
    assert_eq!(world.call(client, "DBSIZE"), ":20\r\n");
}

/// Seed 7700558: two clocks were ahead at once, by different amounts. The one in the middle took itself for the majority's.
#[test]
fn a_clock_is_not_right_for_lying_between_two_others() {
    let mut world = World::cluster(3);
    let (client, key) = (world.connect(3), world.key_led_by(1));
    assert_eq!(world.call(client, &format!("SET {key} v EX 3600")), "+OK\r\n");
    for (node, days) in [(2, 2), (1, 1)] {
        world.member(node).clock_ahead_ms = days * DAY_MS;
        world.pass(Duration::from_secs(3));
    }
    assert_eq!(world.call(client, &format!("GET {key}")), "$1\r\nv\r\n");
}

/// Seed 7600419: no node with a right clock could lead, so the shard's time stood still. A time to live was counted from there, and most of it was
/// over when the time went on.
#[test]
fn no_time_to_live_is_counted_from_a_time_that_stands_still() {
    let mut world = World::cluster(3);
    let (key, other) = (world.key_led_by(1), world.key_led_by(2));
    world.member(2).clock_ahead_ms = 10_000;
    world.member(3).clock_ahead_ms = 5_000;
    world.pass(Duration::from_secs(3));
    world.crash(3);
    world.pass(Duration::from_secs(10));
    for node in [1, 2] {
        let client = world.connect(node);
        assert_eq!(world.call(client, &format!("SET {key} px")), "+OK\r\n");
        for command in ["SET _ v PX 3000", "SET _ v nx ex 3", "PEXPIRE _ 3000", "SETEX _ 3 v", "GETEX _ EX 3"]
        {
            let reply = world.call(client, &command.replace('_', &key));
            assert!(reply.starts_with("-TRYAGAIN") && reply.contains("clock"), "{command}: {reply}");
        }
        for command in ["MULTI".to_string(), format!("SET {other} v"), format!("EXPIRE {key} 3")] {
            world.call(client, &command);
        }
        let reply = world.call(client, "EXEC");
        assert!(reply.starts_with("-TRYAGAIN") && reply.contains("clock"), "{reply}");
        assert_eq!(world.call(client, &format!("EXISTS {other}")), ":0\r\n");
        assert_eq!(world.call(client, &format!("TTL {key}")), ":-1\r\n");
    }
    world.member(1).clock_ahead_ms = 5_000;
    world.pass(Duration::from_secs(3));
    let client = world.connect(2);
    assert_eq!(world.call(client, &format!("SET {key} v EX 100")), "+OK\r\n");
    assert_eq!(world.call(client, &format!("TTL {key}")), ":100\r\n");
}

const LOCK: &str = "return redis.call('SET', KEYS[1], 'v', 'EX', 100)";

/// Scripts run at the node that is asked. One with a wrong clock went by the time of the shard's last entry, however long ago that was.
#[test]
fn a_script_at_a_node_with_a_wrong_clock_gives_a_whole_time_to_live() {
    let mut world = World::cluster(3);
    let key = world.key_led_by(1);
    world.member(2).clock_ahead_ms = DAY_MS;
    world.pass(Duration::from_secs(20));
    let client = world.connect(2);
    assert_eq!(world.call_words(client, &["EVAL", LOCK, "1", &key]), "+OK\r\n");
    assert_eq!(world.call(client, &format!("TTL {key}")), ":100\r\n");
}

#[test]
fn a_script_at_a_node_that_knows_no_right_time_gives_none() {
    let mut world = World::cluster(3);
    let key = world.key_led_by(1);
    world.crash(3);
    world.crash(2);
    world.member(2).clock_ahead_ms = DAY_MS;
    world.restart(2);
    world.pass(Duration::from_secs(10));
    let client = world.connect(2);
    let reply = world.call_words(client, &["EVAL", LOCK, "1", &key]);
    assert!(reply.starts_with("-TRYAGAIN") && reply.contains("clock"), "{reply}");
    assert_eq!(
        world.call_words(client, &["EVAL", "return redis.call('INCR', KEYS[1])", "1", &key]),
        ":1\r\n"
    );
}

#[test]
fn a_clock_that_is_beyond_both_halves_goes_by_the_nearer() {
    let mut world = World::cluster_with(4, node::Config { shards: 4, ..crate::common::config() });
    for (node, days) in [(2, 1), (3, 2), (4, 5)] {
        world.member(node).clock_ahead_ms = days * DAY_MS;
    }
    world.pass(Duration::from_secs(3));
    for (node, days) in [(1, 1), (4, 2)] {
        let client = world.connect(node);
        let seconds = world.call_words(client, &["EVAL", "return tonumber(redis.call('TIME')[1])", "0"]);
        assert_eq!(seconds, format!(":{}\r\n", world.wall().plus(days * DAY_MS).0 / 1000), "node {node}");
    }
}
