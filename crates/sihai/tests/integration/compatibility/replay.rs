//! A release and the binary under test apply one log alike. If they didn't, an upgrade would change
//! acknowledged data, or make replicas diverge. With the previous release, both binaries write the log.

use super::contents::database_contents;
use super::requests::{SINCE_0_1_0, SINCE_0_2_0, SINCE_0_3_0, SINCE_0_4_0, fill, prepare_0_2_0};
use super::{Binary, Release, call, elements, render, text, texts};
use crate::common::{Client, Dir, Node, exclusive, is_rejection, wait_for, wait_voters};
use base::{OrdMap, Rng};
use resp::Frame;

const CLIENTS_PER_NODE: u64 = 16;
const REQUESTS_PER_CLIENT: usize = 400;
const FLAGS: [&str; 2] = ["--shards", "4"];

#[test]
#[ignore = "needs 0.1.0: run .ci/long upgrade"]
fn the_logs_of_0_1_0_give_both_binaries_the_same_data() {
    check_replay(Release::V0_1_0);
}

#[test]
#[ignore = "needs 0.2.0: run .ci/long upgrade"]
fn the_logs_of_0_2_0_give_both_binaries_the_same_data() {
    check_replay(Release::V0_2_0);
}

#[test]
#[ignore = "needs 0.3.0: run .ci/long upgrade"]
fn the_logs_of_0_3_0_give_both_binaries_the_same_data() {
    check_replay(Release::V0_3_0);
}

#[test]
#[ignore = "needs 0.4.0: run .ci/long upgrade"]
fn the_logs_of_a_cluster_mixed_with_0_4_0_give_both_binaries_the_same_data() {
    check_replay(Release::V0_4_0);
}

fn check_replay(release: Release) {
    let _exclusive = exclusive();
    let dir = Dir::new("replay");
    let mut nodes = release.binary().cluster(&dir, 3, &FLAGS);
    nodes.iter().for_each(|node| wait_voters(node, 3));
    if release.cluster_version() >= catalog::OLDEST_SERVED_VERSION {
        restart(&dir, &mut nodes, &[Binary::current(), release.binary(), Binary::current()]);
    }
    let mut templates = SINCE_0_1_0.to_vec();
    if release >= Release::V0_2_0 {
        templates.extend(SINCE_0_2_0);
        let mut client = nodes[0].client();
        prepare_0_2_0().for_each(|command| _ = retry(&mut client, &command));
    }
    if release >= Release::V0_3_0 {
        templates.extend(SINCE_0_3_0);
        for command in
            ["DATABASE CREATE carts MODE available", "FT.CREATE hashes SCHEMA 1 NUMERIC", "SIHAI SPLIT 1"]
        {
            retry(&mut nodes[0].client(), command);
        }
    }
    if release >= Release::V0_4_0 {
        templates.extend(SINCE_0_4_0);
    }
    std::thread::scope(|scope| {
        for (seed, node) in (0..CLIENTS_PER_NODE * 3).zip(nodes.iter().cycle()) {
            let (client, templates) = (node.client(), &templates);
            scope.spawn(move || send_requests(client, templates, Rng::new(seed)));
        }
    });
    let all_contents = |nodes: &[Node]| {
        let available = (release >= Release::V0_3_0).then(|| available_contents(nodes));
        ([0, 1, 2].map(|database| contents(&nodes[0], database)), available)
    };
    let before = all_contents(&nodes);
    assert!(before.0[0].len() > 20, "the clients have written: {before:?}");
    // A killed node takes no snapshot, so each start applies the whole log.
    for binary in [release.binary(), Binary::current()] {
        restart(&dir, &mut nodes, &[binary.clone(), binary.clone(), binary.clone()]);
        assert_eq!(all_contents(&nodes), before, "as {:?} applies the log", binary.0);
    }
}

fn restart(dir: &Dir, nodes: &mut [Node], binaries: &[Binary]) {
    nodes.iter_mut().for_each(Node::kill);
    for (number, (node, binary)) in nodes.iter_mut().zip(binaries).enumerate() {
        *node = binary.start(node.ports, &[&["--dir", &dir.at(&number.to_string())][..], &FLAGS].concat());
    }
    nodes.iter_mut().for_each(Node::wait_ready);
}

/// Any reply will do: only the logs count.
fn send_requests(mut client: Client, templates: &[&str], mut rng: Rng) {
    for _ in 0..REQUESTS_PER_CLIENT {
        let template = rng.pick(templates).expect("there are some");
        fill(template, &mut rng).iter().for_each(|command| _ = call(&mut client, command));
    }
}

/// The reply to a command that must not fail, retried while it is rejected.
fn retry(client: &mut Client, command: &str) -> Frame {
    let reply = wait_for(command, || Some(call(client, command)).filter(|reply| !is_rejection(reply)));
    assert_eq!(reply.error(), None, "{command}");
    reply
}

fn available_contents(nodes: &[Node]) -> String {
    wait_for("equal replicas of the available database", || {
        let mut all: Vec<_> =
            nodes.iter().map(|node| database_contents(&mut node.client(), "carts")).collect();
        all.dedup();
        all.pop().filter(|_| all.is_empty())
    })
}

/// Each key's revision, expiry time and value.
fn contents(node: &Node, database: u32) -> OrdMap<String, Vec<String>> {
    let mut client = node.client();
    let mut read = |command: &str| retry(&mut client, command);
    read(&format!("SELECT {database}"));
    let mut contents = OrdMap::new();
    for key in texts(&read("KEYS *")) {
        let mut lines = vec![render(&read(&format!("OBJECT REVISION {key}")))];
        lines.push(render(&read(&format!("PEXPIRETIME {key}"))));
        match text(&read(&format!("TYPE {key}"))).as_str() {
            "stream" => {
                lines.push(render(&read(&format!("XRANGE {key} - +"))));
                lines.extend(elements(&read(&format!("XINFO GROUPS {key}"))).iter().map(render));
            }
            "list" => lines.push(render(&read(&format!("LRANGE {key} 0 -1")))),
            "set" => lines.push(render(&read(&format!("SORT {key}")))),
            "hash" => lines.push(render(&read(&format!("HGETALL {key}")))),
            "zset" => lines.push(render(&read(&format!("ZRANGE {key} 0 -1 WITHSCORES")))),
            "ReJSON-RL" => lines.push(render(&read(&format!("JSON.GET {key}")))),
            "MBbloom--" => lines.push(render(&read(&format!("DUMP {key}")))),
            _ => lines.push(render(&read(&format!("GET {key}")))),
        }
        contents.insert(key, lines);
    }
    contents
}
