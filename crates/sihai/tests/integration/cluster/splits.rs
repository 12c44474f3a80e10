//! Splits beside work that takes real time.

use crate::common::{Dir, Node, Ports, ok, request, run, serve_with_defaults, wait_for};
use std::io::{BufRead, BufReader, Read};

#[test]
fn a_split_waits_for_an_export_that_is_read_slowly() {
    let dir = Dir::new("split-export");
    let mut node = Node::start(Ports::free(), &["--dir", &dir.at("data"), "--shards", "1"]);
    node.wait_ready();
    let (mut client, mut exporter, value) = (node.client(), node.client(), "v".repeat(100_000));
    (0..300).for_each(|key| assert_eq!(client.call(&["SET", &key.to_string(), &value]), ok()));
    assert_eq!(exporter.call(&["REPLCONF", "rdb-only", "1"]), ok());
    // A file with its length in front is made at once.
    assert_eq!(exporter.call(&["REPLCONF", "capa", "eof"]), ok());
    exporter.send(&request(&["SYNC"])).unwrap();
    let mut file = BufReader::new(exporter.stream());
    let header = file.by_ref().lines().map(Result::unwrap).find(|line| !line.is_empty()).unwrap();
    let end = header.strip_prefix("$EOF:").expect("it is the mark at the file's end").as_bytes();

    assert_eq!(client.call(&["SIHAI", "SPLIT", "1"]), resp::Frame::Integer(3));
    let address = format!("--addr=127.0.0.1:{}", node.ports.client);
    assert!(run(&["status", &address]).out.contains("shard 1 is being split"));
    let grown = run(&["shard", "grow", "2", "--timeout=1s", &address]);
    assert!(grown.code == Some(1) && grown.err.contains("after any running export"), "{}", grown.err);

    let mut content = Vec::new();
    while !content.ends_with(end) {
        assert_ne!(file.read_until(end[end.len() - 1], &mut content).unwrap(), 0, "the export was cut off");
    }
    assert!(content.len() > 300 * value.len());
    wait_for("the split is finished", || (node.status()?["shards"] == 2).then_some(()));
}

#[test]
fn a_new_cluster_has_one_shard_and_names_the_node_that_holds_nothing() {
    let (dir, mut nodes) = (Dir::in_memory("one-shard"), Vec::<Node>::new());
    for number in 0..4 {
        let mut command = serve_with_defaults();
        command.args(nodes.first().map(|first| format!("--join=127.0.0.1:{}", first.ports.peer)));
        nodes.push(Node::start_by(command, Ports::free(), &["--dir", &dir.at(&number.to_string())]));
        nodes[number].wait_ready();
    }
    let address = format!("--addr=127.0.0.1:{}", nodes[0].ports.client);
    let status = || {
        wait_for("all is well", || {
            Some(run(&["status", "--check", &address])).filter(|it| it.code == Some(0))
        })
    };
    let before = status().out;
    assert!(
        before.contains("1 shard serves with 3 copies") && before.contains("'sihai shard grow 3'"),
        "{before}"
    );
    assert_eq!(run(&["shard", "grow", "3", &address]).code, Some(0));
    let after = status().out;
    assert!(after.contains("3 shards serve") && !after.contains("no shard"), "{after}");
}
