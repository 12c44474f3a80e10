//! DEBUG DROP, and what the status shows of a cut link.

use super::{gather, links, run_ms};
use crate::available::{assert_converges, world};
use crate::common::{World, assert_replies};
use status::json::Report;

/// Cuts (1) or heals (0) both directions of the links between node 3 and the others.
fn cut_third(world: &mut World, switch: u8) {
    for (node, peer) in [(1, 3), (2, 3), (3, 1), (3, 2)] {
        let client = world.connect(node);
        assert_eq!(world.call(client, &format!("DEBUG DROP {peer} {switch}")), "+OK\r\n");
    }
}

#[test]
fn only_the_messages_from_that_peer_are_dropped_until_a_restart() {
    let mut world = World::cluster(3);
    let client = world.connect(1);
    let usage = "-ERR DEBUG DROP takes a node's id, and 1 to drop its messages or 0 to accept them";
    assert_replies(
        &mut world,
        client,
        &[
            ("DEBUG DROP 3", usage),
            ("DEBUG DROP 3 2", usage),
            ("DEBUG DROP x 1", "-ERR 'x' is no node's id: ids are the numbers of SIHAI STATUS"),
            ("DEBUG DROP 1 1", "-ERR node 1 is not a peer of this node"),
            ("DEBUG DROP 9 1", "-ERR node 9 is not a peer of this node"),
            ("DEBUG DROP 3 1", "+OK"),
            ("DEBUG DROP 3 1", "+OK"),
        ],
    );
    assert_eq!(world.member(1).logs.iter().filter(|(_, line)| line.contains("DEBUG DROP")).count(), 1);
    assert!(world.call(client, "INFO sihai").contains("\r\ndebug_drop_from:3\r\n"));
    let relinks = world.relinks;
    for _ in 0..5 {
        run_ms(&mut world, 700);
        assert_eq!([links(&world, 1), links(&world, 3)], [[true, true, false], [true; 3]]);
    }
    assert_eq!(world.relinks, relinks, "the other direction is never interrupted");

    world.kill(1);
    world.restart(1);
    world.until_ready();
    let client = world.connect(1);
    assert_eq!(links(&world, 1), [true; 3]);
    assert!(!world.call(client, "INFO sihai").contains("debug_drop_from"));
}

#[test]
fn the_majority_serves_during_a_cut_and_the_minority_after_it() {
    let mut world = World::cluster(3);
    let key = world.key_led_by(3);
    let (majority, minority) = (world.connect(1), world.connect(3));
    cut_third(&mut world, 1);
    assert_eq!(world.call(majority, &format!("INCR {key}")), ":1\r\n");
    run_ms(&mut world, 2_000);
    assert!(world.call(minority, &format!("GET {key}")).starts_with("-NOQUORUM"));
    cut_third(&mut world, 0);
    world.until_ready();
    assert_eq!(world.call(minority, &format!("INCR {key}")), ":2\r\n");
}

#[test]
fn a_cut_off_peer_lags_in_available_databases_until_it_is_healed() {
    let (mut world, clients) = world(3);
    assert_eq!(world.call(clients[0], "SET a 0"), "+OK\r\n");
    let lag = |world: &World| {
        let peer = world.status(1).available.expect("there is one").peers.remove(1);
        (peer.missing, peer.age_ms)
    };
    world.until("it has reported", |world| lag(world) == (Some(0), None));
    cut_third(&mut world, 1);
    let mut missing_before = Some(0);
    for second in 1..=3 {
        assert_eq!(world.call(clients[0], &format!("SET k{second} v")), "+OK\r\n");
        run_ms(&mut world, 1_000);
        let (missing, age_ms) = lag(&world);
        assert!(missing > missing_before, "{missing:?}");
        assert_eq!(age_ms, Some(second * 1_000));
        missing_before = missing;
    }
    cut_third(&mut world, 0);
    assert_converges(&mut world, &clients, "EXISTS k1 k2 k3", ":3\r\n");
    world.until("it has caught up", |world| lag(world) == (Some(0), None));
}

#[test]
fn a_peer_that_has_a_write_is_not_shown_as_lagging_at_the_next_poll() {
    let (mut world, clients) = world(5);
    run_ms(&mut world, 3_000);
    for _ in 0..5 {
        assert_eq!(world.call(clients[0], "SET a 1"), "+OK\r\n");
        run_ms(&mut world, 600);
        gather::<Report>(&mut world, clients[1], "STATUS");
        for it in gather::<Report>(&mut world, clients[1], "STATUS").reports {
            let copies = it.report.available.expect("there is one").copies;
            assert_eq!(copies.iter().map(|copy| copy.missing).collect::<Vec<_>>(), [Some(0); 4]);
        }
    }
}
