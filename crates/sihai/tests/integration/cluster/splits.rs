//! Splits beside work that takes real time.

use crate::common::{Dir, Node, Ports, ok, request, wait_for};
use std::io::{BufRead, BufReader, Read};
use std::time::Duration;

#[test]
fn a_split_waits_for_an_export_that_is_read_slowly() {
    let dir = Dir::new("split-export");
    let mut node = Node::start(Ports::free(), &["--dir", &dir.at("data"), "--shards", "1"]);
    node.wait_ready();
    let (mut client, mut exporter, value) = (node.client(), node.client(), "v".repeat(100_000));
    (0..300).for_each(|key| assert_eq!(client.call(&["SET", &key.to_string(), &value]), ok()));
    assert_eq!(exporter.call(&["REPLCONF", "rdb-only", "1"]), ok());
    exporter.send(&request(&["SYNC"])).unwrap();
    let mut file = BufReader::new(exporter.stream());
    let header = file.by_ref().lines().map(Result::unwrap).find(|line| !line.is_empty()).unwrap();
    let length: u64 = header[1..].parse().expect("it is the file's length");

    assert_eq!(client.call(&["SIHAI", "SPLIT", "1"]), resp::Frame::Integer(3));
    std::thread::sleep(Duration::from_secs(1));

    assert_eq!(std::io::copy(&mut file.take(length), &mut std::io::sink()).unwrap(), length);
    wait_for("the split is finished", || (node.status()?["shards"] == 2).then_some(()));
}
