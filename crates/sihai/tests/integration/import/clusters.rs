//! `--from` a node of a Redis Cluster, played by mocks.

use super::following::{assert_stops_cleanly, spawn_follower};
use super::sending::command;
use super::{Fixture, encoded, key, string};
use crate::common::{bulk, wait_for};
use keyspace::rdb::file::Writer;
use resp::Frame;
use rustix::process::Signal;
use std::io::{BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};

const KEYS: usize = 300;
const LIBRARY: &[u8] = b"#!lua name=l\nredis.register_function('f', function() return 1 end)";

/// Two masters with half of the slots each, and a replica.
#[derive(Clone)]
struct Cluster(Arc<Mutex<Vec<Member>>>);

struct Member {
    address: String,
    /// As CLUSTER NODES lists them; none for the replica.
    slots: &'static str,
    follower: Option<TcpStream>,
}

fn owner(key: &str) -> usize {
    usize::from(base::slot_of(key.as_bytes()).number() >= 8192)
}

impl Cluster {
    fn start() -> Self {
        let cluster = Self(Arc::default());
        for (index, slots) in ["0-8191", "8192-16383", ""].into_iter().enumerate() {
            let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
            let address = listener.local_addr().expect("it is bound").to_string();
            cluster.members().push(Member { address, slots, follower: None });
            let cluster = cluster.clone();
            std::thread::spawn(move || {
                for stream in listener.incoming().map_while(Result::ok) {
                    let cluster = cluster.clone();
                    std::thread::spawn(move || cluster.serve(index, stream));
                }
            });
        }
        cluster
    }

    fn members(&self) -> MutexGuard<'_, Vec<Member>> {
        self.0.lock().expect("nobody panics with it")
    }

    fn url(&self, index: usize) -> String {
        format!("redis://{}", self.members()[index].address)
    }

    fn serve(&self, index: usize, mut stream: TcpStream) -> Option<()> {
        let mut reader = BufReader::new(stream.try_clone().ok()?);
        loop {
            let args = command(&mut reader)?;
            let reply = match &args[0][..] {
                "HELLO" => encoded(&["mode cluster"]),
                "CLUSTER" => self.nodes(index),
                "PSYNC" => snapshot(index),
                "REPLCONF" if args[1] == "ACK" => {
                    self.members()[index].follower = stream.try_clone().ok();
                    Vec::new()
                }
                _ => b"+OK\r\n".to_vec(),
            };
            stream.write_all(&reply).ok()?;
        }
    }

    fn nodes(&self, asked: usize) -> Vec<u8> {
        let mut text = String::new();
        for (index, Member { address, slots, .. }) in self.members().iter().enumerate() {
            let myself = if index == asked { "myself," } else { "" };
            let role = if slots.is_empty() { "slave" } else { "master" };
            text += &format!("id{index} {address}@1 {myself}{role} - 0 0 1 connected {slots}\n");
        }
        format!("${}\r\n{text}\r\n", text.len()).into_bytes()
    }

    fn replicate(&self, master: usize, commands: &[&str]) {
        let mut follower =
            wait_for("a follower", || self.members()[master].follower.as_ref()?.try_clone().ok());
        follower.write_all(&encoded(commands)).expect("it is open");
    }
}

fn snapshot(master: usize) -> Vec<u8> {
    let mut writer = Writer::with_field_expiry();
    writer.function(LIBRARY);
    for name in (0..KEYS).map(|n| format!("k{n}")).filter(|name| owner(name) == master) {
        writer.key(&key(0, &name, string("v"))).expect("no field expires");
    }
    let file = writer.finish();
    [format!("+FULLRESYNC id 0\r\n${}\r\n", file.len()).into_bytes(), file].concat()
}

#[test]
fn import_from_any_node_copies_all_masters_or_reports_why_not() {
    let (fixture, cluster) = (Fixture::new("import-cluster"), Cluster::start());
    for node in [0, 2] {
        let output = fixture.import(&["--from", &cluster.url(node)]);
        assert_eq!(output.code, Some(0), "{}", output.err);
        assert!(output.out.starts_with("300 of 300 keys are in"), "{}", output.out);
        assert_eq!(fixture.call(&["DBSIZE"]), Frame::Integer(KEYS as i64));
        assert_eq!(fixture.call(&["FCALL", "f", "0"]), Frame::Integer(1));
        fixture.call(&["FLUSHALL"]);
        fixture.call(&["FUNCTION", "FLUSH"]);
    }
    cluster.members()[1].slots = "8192-16383 [9000->-id0]";
    let output = fixture.import(&["--from", &cluster.url(0)]);
    assert!(output.code == Some(1) && output.err.contains("are moving"), "{}", output.err);
    assert_eq!(fixture.call(&["DBSIZE"]), Frame::Integer(0));
    cluster.members()[1].slots = "8192-16000";
    let output = fixture.import(&["--from", &cluster.url(0)]);
    assert!(output.code == Some(3) && output.err.contains("383 slots"), "{}", output.err);
}

#[test]
fn all_masters_are_followed_and_a_flush_of_one_leaves_the_keys_of_the_other() {
    let (fixture, cluster) = (Fixture::new("follow-cluster"), Cluster::start());
    let follower = spawn_follower(&fixture, &cluster.url(1));
    assert_eq!((owner("b"), owner("a")), (0, 1));
    cluster.replicate(0, &["FUNCTION DELETE l", "FLUSHALL", "SET b 1"]);
    cluster.replicate(1, &["FUNCTION DELETE l", "SET a 1"]);
    wait_for("both changes", || {
        (fixture.call(&["MGET", "a", "b"]) == Frame::Array(vec![bulk("1"); 2])).then_some(())
    });
    assert_stops_cleanly(follower, Signal::TERM);
    let left = (0..KEYS).filter(|n| owner(&format!("k{n}")) == 1).count();
    assert_eq!(fixture.call(&["DBSIZE"]), Frame::Integer(left as i64 + 2));
}

#[test]
fn following_fails_when_slots_move() {
    let (fixture, cluster) = (Fixture::new("follow-resharded"), Cluster::start());
    let follower = spawn_follower(&fixture, &cluster.url(0));
    cluster.replicate(0, &["PING"]);
    cluster.members()[0].slots = "0-8000";
    let output = follower.wait_with_output().expect("it is ours");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(1) && stderr.contains("are moving"), "{stderr}");
}
