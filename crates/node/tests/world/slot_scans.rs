//! SCAN with SLOTS, and CLUSTERSCAN.

use crate::common::{Connection, World};
use base::{Duration, OrdSet};
use resp::Frame;
use std::ops::RangeInclusive;

fn keys(slots: RangeInclusive<u16>) -> OrdSet<String> {
    let all =
        (0..500).map(|number| format!("k{number}")).chain((0..30).map(|number| format!("{{a}}{number}")));
    all.filter(|key| slots.contains(&base::slot_of(key.as_bytes()).number())).collect()
}

fn fill(world: &mut World, client: Connection) {
    let pairs: String = keys(0..=16383).iter().map(|key| format!(" {key} v")).collect();
    assert_eq!(world.call(client, &format!("MSET{pairs}")), "+OK\r\n");
}

/// Scans to the end, through each client in turn. Returns the keys and the number of pages.
fn scan(world: &mut World, clients: &[Connection], command: &str, options: &str) -> (OrdSet<String>, usize) {
    let text = |frame: &Frame| String::from_utf8_lossy(frame.as_bytes().expect("it is text")).into_owned();
    let (mut cursor, mut keys) = ("0".to_string(), OrdSet::new());
    for (pages, client) in (1..).zip(clients.iter().cycle()) {
        let reply = world.call(*client, &format!("{command} {cursor} {options}"));
        let Ok(Some((Frame::Array(page), _))) = Frame::parse(reply.as_bytes()) else { panic!("{reply}") };
        keys.extend(page[1].elements().expect("it is a list").iter().map(text));
        cursor = text(&page[0]);
        if cursor == "0" {
            return (keys, pages);
        }
    }
    unreachable!("the clients never run out")
}

#[test]
fn a_scan_of_some_slots_returns_their_keys_and_visits_no_others() {
    let mut world = World::cluster(3);
    let clients = [1, 2, 3].map(|node| world.connect(node));
    fill(&mut world, clients[0]);
    for (from, to) in [(0, 16383), (0, 99), (4000, 9000), (15495, 15495), (16383, 16383)] {
        let (found, pages) =
            scan(&mut world, &clients, "SCAN", &format!("COUNT 10 SLOTS {from} {to} MATCH *"));
        assert_eq!(found, keys(from..=to));
        assert!(pages <= found.len() / 9 + 2, "{pages} pages for {} keys", found.len());
    }
    assert_eq!(scan(&mut world, &clients, "CLUSTERSCAN", "TYPE string").0, keys(0..=16383));
    assert_eq!(scan(&mut world, &clients, "CLUSTERSCAN", "SLOT 15495").0, keys(15495..=15495));
    assert_eq!(scan(&mut world, &clients, "CLUSTERSCAN", "MATCH slot").0, OrdSet::new());

    world.call(clients[0], "DATABASE CREATE cache MODE local");
    world.run_for(Duration::from_secs(1));
    assert_eq!(world.call(clients[0], "SELECT cache"), "+OK\r\n");
    fill(&mut world, clients[0]);
    assert_eq!(scan(&mut world, &clients[..1], "SCAN", "SLOTS 4000 9000").0, keys(4000..=9000));
}

#[test]
fn bad_slots_and_cursors_are_rejected() {
    let mut world = World::single();
    let client = world.connect(1);
    for (command, error) in [
        ("SCAN 0 SLOTS 5", "ERR syntax error"),
        ("SCAN 0 SLOTS 5 4", "ERR SLOTS takes the first slot and then the last"),
        ("SCAN 0 SLOTS 0 16384", "ERR Invalid or out of range slot"),
        ("EVAL return(redis.call('SCAN',0,'SLOTS',0,1)) 0", "ERR SCAN can't take SLOTS"),
        ("CLUSTERSCAN 5", "ERR Invalid cursor"),
        ("CLUSTERSCAN 0 SLOT 1 SLOT 2", "ERR SLOT option can only be specified once"),
        ("CLUSTERSCAN 0 TYPE text", "ERR unknown type name"),
        ("CLUSTERSCAN 0 COUNT 0", "ERR syntax error"),
    ] {
        let reply = world.call(client, command);
        assert!(reply.starts_with(&format!("-{error}")), "{command}: {reply}");
    }
    world.call(client, "MULTI");
    assert!(world.call(client, "SCAN 0 SLOTS 0 1").starts_with("-ERR SCAN can't take SLOTS"));
}
