//! TLS on real processes. `.ci/long tls` adds other programs' clients and certificates.

use crate::common::load::Load;
use crate::common::timing::Timing;
use crate::common::tls::Certificates;
use crate::common::{Dir, Node, Ports, bulk, error_code, ok, run, sihai_at, wait_for, wait_voters};
use resp::Frame;
use std::path::Path;

#[test]
fn a_running_cluster_moves_to_tls_and_a_new_secret_node_by_node() {
    move_to_tls(Path::new(env!("CARGO_BIN_EXE_sihai")));
}

#[test]
#[ignore = "needs 0.4.0: run .ci/long upgrade"]
fn a_cluster_of_the_previous_release_moves_to_tls_with_its_upgrade() {
    move_to_tls(Path::new(&std::env::var_os("OLD_SIHAI_0_4_0").expect("OLD_SIHAI_0_4_0 is set")));
}

/// The two rounds of `docs/tls.md`, from a plain cluster of `binary`.
fn move_to_tls(binary: &Path) {
    let dir = Dir::new("tls-move");
    let (tls, old, new) = (Certificates::new(&dir, "tls"), dir.at("old"), dir.at("new"));
    std::fs::write(&old, "the secret before the move").expect("it can be written");
    std::fs::write(&new, "the secret after the move").expect("it can be written");
    let data = ["0", "1", "2"].map(|name| dir.at(name));
    let mut nodes: Vec<Node> = Vec::new();
    for data in &data {
        let mut command = sihai_at(binary, &["serve", "--shards", "2", "--cluster-secret-file", &old]);
        command.args(nodes.first().map(|first| format!("--join=127.0.0.1:{}", first.ports.peer)));
        let mut node = Node::start_by(command, Ports::free(), &["--dir", data]);
        node.wait_ready();
        nodes.push(node);
    }
    nodes.iter().for_each(|node| wait_voters(node, 3));
    let restart = |node: &mut Node, data: &str, flags: &[&str]| {
        assert!(node.terminate().success());
        *node = Node::start(
            node.ports,
            &[&["--dir", data, "--cluster-secret-file", &new], flags, &tls.flags()].concat(),
        );
        tls.wait_ready(node);
    };

    let load = Load::start(&nodes, 1);
    for (node, data) in nodes.iter_mut().zip(&data) {
        restart(node, data, &["--tls-mode", "optional", "--previous-cluster-secret-file", &old]);
        load.next_round();
    }
    nodes[0].wait_log("is up, without TLS");
    nodes[0].wait_log("is up, with TLS");
    let counters = load.seen();
    load.finish(&nodes);

    for (node, data) in nodes.iter_mut().zip(&data) {
        restart(node, data, &[]);
        let mut client = tls.connect(node.ports.client);
        for (key, seen) in &counters {
            // Leaderships are still moving back to this node.
            let value = wait_for("a write", || match client.call(&[b"INCRBY", key.as_bytes(), b"0"]) {
                Ok(Frame::Integer(value)) => Some(value),
                _ => None,
            });
            assert!(value >= *seen, "{key} is {value}, and was {seen}");
        }
        assert!(node.client().call(&["PING"]).error().is_some_and(|error| error.contains("requires TLS")));
        assert_eq!(node.http("/readyz").map(|(status, _)| status), Some(400));
    }
    let joining = [
        "--dir",
        &dir.at("3"),
        "--cluster-secret-file",
        &old,
        "--join",
        &format!("127.0.0.1:{}", nodes[0].ports.peer),
    ];
    Node::start(Ports::free(), &[joining, tls.flags()].concat()).wait_log("has another cluster secret");
}

#[test]
fn a_node_joins_and_keeps_the_clients_that_it_had_while_loading() {
    let dir = Dir::new("tls-join");
    let (tls, first_ports) = (Certificates::new(&dir, "tls"), Ports::free());
    let flags = ["--dir", &dir.at("second"), "--join", &format!("127.0.0.1:{}", first_ports.peer)];
    let second = Timing::NoElections.start(Ports::free(), &[&flags[..], &tls.flags()].concat());
    let mut client = tls.connect(second.ports.client);
    assert_eq!(error_code(&client.call(&[b"PING"]).expect("it answers")).as_deref(), Some("LOADING"));
    let flags = ["--dir", &dir.at("first"), "--shards", "2"];
    let _first = Timing::NoElections.start(first_ports, &[&flags[..], &tls.flags()].concat());
    tls.wait_ready(&second);
    let value: String = (0..500_000).map(|number| number.to_string()).collect();
    assert_eq!(client.call(&[b"SET", b"key", value.as_bytes()]).ok(), Some(ok()));
    assert!(client.call(&[b"GET", b"key"]).ok() == Some(bulk(&value)));
    let port = Frame::Array(vec![bulk("tls-port"), bulk(&second.ports.client.to_string())]);
    assert_eq!(client.call(&[b"CONFIG", b"GET", b"tls-port"]).ok(), Some(port));
}

#[test]
fn a_bad_pair_is_a_warning_and_a_good_one_is_reloaded() {
    let dir = Dir::new("tls-reload");
    let (tls, foreign) = (Certificates::new(&dir, "tls"), Certificates::new(&dir, "foreign"));
    let node =
        Timing::NoElections.start(Ports::free(), &[&["--dir", &dir.at("data")][..], &tls.flags()].concat());
    let expiry_s = || {
        let metrics = tls.get(&node, "/metrics");
        let mut lines = metrics.lines();
        lines.find_map(|line| {
            line.strip_prefix("sihai_tls_certificate_expiry_timestamp_seconds ")?.parse::<u64>().ok()
        })
    };
    let (before, mut client) = (wait_for("the metric", expiry_s), tls.connect(node.ports.client));
    let has_warning = || tls.get(&node, "/readyz").contains("node 1: the TLS files aren't reloaded");
    std::fs::copy(&foreign.key, &tls.key).expect("it can be written");
    node.wait_log("doesn't match the TLS key file");
    wait_for("the warning", || has_warning().then_some(()));
    assert_eq!(expiry_s(), Some(before));
    tls.renew("200");
    wait_for("the renewal", || (expiry_s() >= Some(before + 100 * 86_400) && !has_warning()).then_some(()));
    assert_eq!(client.call(&[b"SET", b"key", b"1"]).ok(), Some(ok()), "older connections stay open");
}

#[test]
fn subcommands_take_rediss_and_a_node_can_require_their_certificate() {
    let dir = Dir::new("tls-clients");
    let (tls, foreign) = (Certificates::new(&dir, "tls"), Certificates::new(&dir, "foreign"));
    let flags = ["--dir", &dir.at("data"), "--shards", "2", "--tls-auth-clients"];
    let node = Timing::NoElections.start(Ports::free(), &[&flags[..], &tls.flags()].concat());
    tls.wait_ready(&node);
    for path in ["/", "/status", "/metrics", "/no-such-page"] {
        assert!(tls.get(&node, path).starts_with("HTTP/1.1 403"), "{path}");
    }
    let (url, dump) = (format!("rediss://127.0.0.1:{}", node.ports.client), dir.at("dump.rdb"));
    let copy = [
        "import",
        "--dry-run",
        "--from",
        &url,
        "--from-tls-ca-file",
        &tls.ca,
        "--from-tls-cert-file",
        &tls.cert,
        "--from-tls-key-file",
        &tls.key,
    ];
    for command in [
        &["status"][..],
        &["database", "list"],
        &["job", "list"],
        &["export", &dump],
        &["import", &dump],
        &copy,
    ] {
        let output = run(&[command, &["--addr", &url], &tls.flags()].concat());
        assert_eq!(output.code, Some(0), "{command:?}: {}", output.err);
    }
    for (url, flags, cause) in [
        (url.clone(), &tls.flags()[..2], "requires a client certificate"),
        (url.clone(), &foreign.flags(), "isn't signed by a trusted CA"),
        (url.replace("127.0.0.1", "localhost"), &tls.flags(), "isn't valid for localhost"),
        (url.replace("rediss", "redis"), &tls.flags(), "need a rediss:// URL"),
        (url.replace("rediss", "redis"), &[], "requires TLS"),
    ] {
        let output = run(&[&["status", "--addr", &url], flags].concat());
        assert!(output.code != Some(0) && output.err.contains(cause), "{cause}: {}", output.err);
    }
    node.wait_log("it has presented no TLS certificate");
}
