//! An import goes on exactly after a broken connection to either side, or doesn't exit with status 0.

use super::following::{assert_stops_cleanly, spawn_follower, wait_stderr};
use super::{Fixture, encoded};
use crate::common::{bulk, sihai, wait_for};
use resp::Frame;
use rustix::process::{Pid, Signal, kill_process};
use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::{Child, Stdio};
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex};

/// What a proxy does with the next request that holds a certain command.
enum Fault {
    /// The node never gets it.
    LoseRequest,
    /// The node executes it, and its reply is lost.
    LoseReply,
    /// The request is handed to the test, which may deliver it later on the node's open connection.
    Delay(Sender<(TcpStream, Vec<u8>)>),
}

/// Forwards connections to `node`, and closes the client's side at each of the `faults`, which strike a
/// request with the command `name`. Returns its address.
fn proxy(node: String, name: &'static str, faults: Arc<Mutex<Option<Fault>>>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let address = listener.local_addr().expect("it is bound").to_string();
    let serve = move |mut client: TcpStream| {
        let (mut server, faults) = (TcpStream::connect(&node).expect("the node runs"), faults.clone());
        let (mut from, mut to) =
            (server.try_clone().expect("it is open"), client.try_clone().expect("it is open"));
        std::thread::spawn(move || std::io::copy(&mut from, &mut to));
        std::thread::spawn(move || {
            let mut chunk = vec![0; 1 << 16];
            while let Ok(count @ 1..) = client.read(&mut chunk) {
                let request = &chunk[..count];
                let has_name = request.windows(name.len()).any(|word| word == name.as_bytes());
                let fault = faults.lock().expect("nobody panics with it").take_if(|_| has_name);
                fault.iter().for_each(|_| _ = client.shutdown(Shutdown::Both));
                match fault {
                    None | Some(Fault::LoseReply) => server.write_all(request).expect("the node runs"),
                    Some(Fault::LoseRequest) => {}
                    Some(Fault::Delay(test)) => {
                        return test.send((server, request.to_vec())).expect("the test waits");
                    }
                }
            }
        });
    };
    std::thread::spawn(move || listener.incoming().flatten().for_each(serve));
    address
}

/// Follows `origin` through a proxy with these faults.
fn follow_through_proxy(
    origin: &Fixture,
    target: &Fixture,
    name: &'static str,
    faults: &Arc<Mutex<Option<Fault>>>,
) -> Child {
    let (address, url) =
        (proxy(target.address.clone(), name, faults.clone()), format!("redis://{}", origin.address));
    let mut command = sihai(&["import", "--addr", &address, "--from", &url, "--follow"]);
    let mut follower =
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the binary runs");
    wait_stderr(&mut follower, "caught up with the origin");
    follower
}

/// Delivers a delayed request, and waits until the node has executed it.
fn deliver(target: &Fixture, (mut server, request): (TcpStream, Vec<u8>)) {
    server.write_all(&[request, encoded(&["SELECT 0", "SET delivered 1"])].concat()).expect("the node runs");
    wait_for("the delayed request", || (target.call(&["GET", "delivered"]) == bulk("1")).then_some(()));
}

/// Stops following, which must then name `key` as different.
fn assert_names_difference(mut follower: Child, key: &str) {
    kill_process(Pid::from_child(&follower), Signal::TERM).expect("it is ours");
    wait_stderr(&mut follower, &format!("DIFFERENT: \"{key}\""));
    assert_eq!(follower.wait().expect("it is ours").code(), Some(3));
}

#[test]
fn each_write_is_applied_once_whatever_happens_to_its_connection() {
    let (origin, fixture) = (Fixture::new("once-origin"), Fixture::new("once-follower"));
    let faults = Arc::new(Mutex::new(None));
    let follower = follow_through_proxy(&origin, &fixture, "RPUSH", &faults);
    let (delay, delayed) = channel();
    for (fault, length) in [(Fault::LoseReply, 1), (Fault::LoseRequest, 2), (Fault::Delay(delay), 3)] {
        *faults.lock().expect("nobody panics with it") = Some(fault);
        origin.call(&["RPUSH", "list", "x"]);
        wait_for("the element", || (fixture.call(&["LLEN", "list"]) == Frame::Integer(length)).then_some(()));
    }
    assert!(faults.lock().expect("nobody panics with it").is_none(), "every fault has happened");
    deliver(&fixture, delayed.recv().expect("a request was delayed"));
    assert_stops_cleanly(follower, Signal::TERM);
    assert_eq!(fixture.call(&["LLEN", "list"]), Frame::Integer(3));
    assert_eq!(fixture.call_in(15, &["DBSIZE"]), Frame::Integer(0), "the marker is removed");
}

#[test]
fn a_write_that_failed_while_its_reply_was_lost_is_reported() {
    let (origin, fixture) = (Fixture::new("lost-error-origin"), Fixture::new("lost-error-follower"));
    let faults = Arc::new(Mutex::new(Some(Fault::LoseReply)));
    let follower = follow_through_proxy(&origin, &fixture, "RPUSH", &faults);
    fixture.call(&["SET", "list", "a string"]);
    origin.call(&["RPUSH", "list", "x"]);
    assert_names_difference(follower, "list");
}

#[test]
fn a_delayed_attempt_of_the_initial_copy_is_reported() {
    let (origin, fixture) = (Fixture::new("late-copy-origin"), Fixture::new("late-copy-follower"));
    origin.call(&["SADD", "session", "x"]);
    let (delay, delayed) = channel();
    let follower =
        follow_through_proxy(&origin, &fixture, "RESTORE", &Arc::new(Mutex::new(Some(Fault::Delay(delay)))));
    origin.call(&["DEL", "session"]);
    wait_for("the deletion", || (fixture.call(&["DBSIZE"]) == Frame::Integer(0)).then_some(()));
    deliver(&fixture, delayed.recv().expect("a request was delayed"));
    assert_names_difference(follower, "session");
}

#[test]
fn following_continues_after_the_origin_has_closed_the_link() {
    let (origin, fixture) = (Fixture::new("cut-origin"), Fixture::new("cut-follower"));
    let mut follower = spawn_follower(&fixture, &format!("redis://{}", origin.address));
    wait_stderr(&mut follower, "caught up with the origin");
    assert_eq!(origin.call(&["CLIENT", "KILL", "TYPE", "replica"]), Frame::Integer(1));
    origin.call(&["RPUSH", "list", "once"]);
    wait_stderr(&mut follower, "the origin continues");
    assert_stops_cleanly(follower, Signal::TERM);
    assert_eq!(fixture.call(&["LLEN", "list"]), Frame::Integer(1));
}

#[test]
fn an_import_over_an_interrupted_one_is_not_reported_as_exact() {
    let (origin, fixture) = (Fixture::new("stale-origin"), Fixture::new("stale-follower"));
    let url = format!("redis://{}", origin.address);
    origin.call(&["MSET", "session", "1", "kept", "1"]);
    for (is_emptied, status) in [(false, 3), (true, 0)] {
        fixture.call(&["FLUSHDB"]);
        let mut follower = spawn_follower(&fixture, &url);
        wait_stderr(&mut follower, "caught up with the origin");
        follower.kill().and_then(|()| follower.wait()).expect("it is ours");
        origin.call(&["DEL", "session"]);
        if is_emptied {
            fixture.call(&["FLUSHDB"]);
        }
        let output = fixture.import(&["--from", &url, "--replace"]);
        assert_eq!(
            (output.code, output.err.contains("NOT exact")),
            (Some(status), !is_emptied),
            "{}",
            output.err
        );
    }
}
