//! Reads depend on no clock, and those of a connection take effect in their order.

use crate::common::network::{self, Network};
use crate::common::timing::Timing;
use crate::common::{Dir, bulk, cluster_with, eventually, ok, request, wait_for, wait_voters};
use std::time::Duration;

/// How long the tests keep a node or a link silent.
const SILENCE: Duration = Duration::from_millis(150);

#[test]
fn a_leader_answers_a_read_without_its_followers_only_under_a_lease() {
    let dir = Dir::in_memory("leases");
    let nodes = Timing::NoElections.cluster(&dir, 3);
    nodes.iter().for_each(|node| wait_voters(node, 3));
    let mut client = nodes[0].client();
    assert_eq!(client.call(&["SET", "k", "v"]), ok());

    nodes[1..].iter().for_each(|node| node.pause());
    client.send(&request(&["GET", "k"])).expect("it is open");
    client.set_timeout(SILENCE);
    assert!(client.reply().is_err(), "the leader can't know that it still leads");
    nodes[1..].iter().for_each(|node| node.resume());
    client.set_timeout(Duration::from_secs(30));
    assert_eq!(client.reply().expect("a majority answers"), Some(bulk("v")));

    assert_eq!(client.call(&["CONFIG", "SET", "lease-reads", "yes"]), ok());
    assert_eq!(client.call(&["SET", "k", "w"]), ok());
    nodes[1..].iter().for_each(|node| node.pause());
    assert_eq!(client.call(&["GET", "k"]), bulk("w"));
}

#[test]
fn a_reader_that_sees_the_flag_sees_the_data_although_one_link_stalls() {
    let (network, dir) = (Network::default(), Dir::in_memory("order"));
    let flags =
        [&["--advertise", network::HOST, "--shards", "2"], &Timing::SlowElections.flags()[..]].concat();
    let nodes = cluster_with(&dir, 3, &flags, |ports| network.serve(ports.peer));
    nodes.iter().for_each(|node| wait_voters(node, 3));
    // The hash tags put the flag on shard 1 and the data on shard 2.
    let (flag, data) = ("{b}flag", "{a}data");
    eventually(&nodes[0], &["CONFIG", "SET", "auto-balance", "no"]);
    for id in [1, 2] {
        eventually(&nodes[0], &["SIHAI", "LEADER", &id.to_string(), &id.to_string()]);
        wait_for("the shard has its leader", || {
            (nodes[2].status()?["groups"][id]["leader"] == id).then_some(())
        });
    }
    let (mut writer, mut reader) = (nodes[1].client(), nodes[2].client());
    assert_eq!(writer.call(&["MSET", flag, "old", data, "old"]), ok());

    network.hold_link(3, 1);
    reader.send(&[request(&["GET", flag]), request(&["GET", data])].concat()).expect("it is open");
    std::thread::sleep(SILENCE);
    for key in [data, flag] {
        assert_eq!(writer.call(&["SET", key, "new"]), ok());
    }
    network.heal();
    let replies = [(); 2].map(|()| reader.reply().expect("the link has healed"));
    assert_eq!(replies, [Some(bulk("new")), Some(bulk("new"))]);
}
