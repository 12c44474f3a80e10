//! As many clients as `maxclients` allows.

use crate::common::timing::Timing::SlowElections;
use crate::common::{Client, Dir, Ports, bulk, exclusive, ok, wait_for};
use resp::Frame;

#[test]
#[ignore = "needs a hard limit of more than 10,500 open files"]
fn ten_thousand_idle_clients_are_cheap_and_one_more_is_rejected() {
    const CLIENTS: usize = 10_000;
    /// One source address may not have enough ephemeral ports for all clients.
    const EACH_ADDRESS: usize = 1_000;
    let _exclusive = exclusive();
    allow_open_files(CLIENTS as u64 + 500).expect("the test may open that many files");
    let dir = Dir::new("idle");
    let mut node = SlowElections.start(Ports::free(), &["--dir", &dir.at("data")]);
    node.wait_ready();
    assert!(!node.log().contains("leaves room for"), "the node may not open that many files");
    let before = node.memory_bytes();
    let from = |number: usize| [127, 0, 0, 1 + (number / EACH_ADDRESS) as u8];
    let mut clients: Vec<Client> =
        (0..CLIENTS).map(|number| Client::connect_from(from(number), node.ports.client)).collect();
    // The kernel completes connections before the node accepts them.
    wait_for("all are taken in", || {
        let Frame::Bulk(text) = clients[0].call(&["INFO", "clients"]) else { panic!("INFO is a text") };
        let count = format!("connected_clients:{CLIENTS}\r\n");
        String::from_utf8_lossy(&text).contains(&count).then_some(())
    });

    let mut rejected = Client::connect_from([127, 0, 0, 20], node.ports.client);
    let message = rejected.reply().expect("it is told").expect("it is told");
    assert_eq!(message, Frame::Error(b"ERR max number of clients reached".to_vec()));
    assert_eq!(rejected.reply().expect("it is hung up on"), None);
    let grown = node.memory_bytes().saturating_sub(before);
    println!("they take {} KiB", grown >> 10);
    assert!(grown < 64 << 20, "{grown} bytes");
    assert_eq!(clients[0].call(&["SET", "a", "b"]), ok());
    assert_eq!(clients[CLIENTS - 1].call(&["GET", "a"]), bulk("b"));

    // A disconnect frees a slot.
    clients.truncate(CLIENTS - 1);
    wait_for("there is room again", || {
        let mut client = Client::connect_from([127, 0, 0, 20], node.ports.client);
        client.try_call(&["GET", "a"]).is_ok_and(|reply| reply == bulk("b")).then_some(())
    });
}

/// Raises this process's limit on open files, if needed.
fn allow_open_files(needed: u64) -> Result<(), String> {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    if limit.current.is_none_or(|current| current >= needed) {
        return Ok(());
    }
    if let Some(maximum) = limit.maximum.filter(|maximum| *maximum < needed) {
        return Err(format!("{needed} open files are needed, and the hard limit is {maximum}"));
    }
    setrlimit(Resource::Nofile, Rlimit { current: Some(needed), ..limit })
        .map_err(|error| format!("the limit of open files can't be raised to {needed}: {error}"))
}
