//! Errors keep the codes that they had in a release, since clients branch on them. `DENIED` (a client on
//! another machine) and `READONLY` (a node that is being removed) are tested in `crates/node/tests/world`.

use super::{Binary, call, render, succeed};
use crate::common::timing::Timing;
use crate::common::{Client, Dir, Ports, error_code, request, wait_for};
use resp::Frame;

/// Commands that succeed, then one that fails, and its error code.
const CASES: [(&[&str], &str, &str); 14] = [
    (&[], "NOSUCHCOMMAND", "ERR"),
    (&["SET string 1"], "LPUSH string a", "WRONGTYPE"),
    (&[], "RESTORE string 0 payload", "BUSYKEY"),
    (&[], "HELLO 4", "NOPROTO"),
    (&[], "EVALSHA 0000000000000000000000000000000000000000 0", "NOSCRIPT"),
    (&[], "SCRIPT KILL", "NOTBUSY"),
    (&["XGROUP CREATE stream group $ MKSTREAM"], "XGROUP CREATE stream group $", "BUSYGROUP"),
    (&[], "XPENDING stream other", "NOGROUP"),
    (&["PFADD hll a b c", "APPEND hll garbage"], "PFCOUNT hll", "INVALIDOBJ"),
    (&["CONFIG SET min-replicas-to-write 1"], "SET string 2", "NOREPLICAS"),
    (&["CONFIG SET min-replicas-to-write 0", "CONFIG SET maxmemory 1"], "SET string 2", "OOM"),
    (&["CONFIG SET maxmemory 0"], "AUTH nobody wrong", "WRONGPASS"),
    (&["ACL SETUSER reader on >secret +get ~*", "AUTH reader secret"], "SET string 2", "NOPERM"),
    (&["AUTH default none", "CONFIG SET requirepass secret", "RESET"], "GET string", "NOAUTH"),
];

/// The same for commands that 0.2.0 has added.
const CASES_0_2_0: [(&[&str], &str, &str); 8] = [
    (&["SET string 1"], "JSON.GET string", "WRONGTYPE"),
    (&[], "BF.ADD string a", "WRONGTYPE"),
    (&["JSON.SET document $ {}"], "GET document", "WRONGTYPE"),
    (&[], "JSON.SET document $ {", "ERR"),
    (&["BF.RESERVE filter 0.01 10"], "BF.RESERVE filter 0.01 10", "ERR"),
    (&["XADD stream 1-1 a b"], "XNACK stream other FAIL IDS 1 1-1", "NOGROUP"),
    (&[], "JOB STATUS none", "ERR"),
    (&["CONFIG SET maxmemory 1"], "JSON.SET document $.a 1", "OOM"),
];

#[track_caller]
fn assert_error(reply: &Frame, code: &str) {
    assert_eq!(error_code(reply).as_deref(), Some(code), "{}", render(reply));
}

fn assert_cases(client: &mut Client, cases: &[(&[&str], &str, &str)]) {
    for (setup, command, code) in cases {
        setup.iter().for_each(|command| _ = succeed(client, command));
        assert_error(&call(client, command), code);
    }
}

fn wait_error(client: &mut Client, command: &str, code: &str) {
    wait_for(code, || (error_code(&call(client, command))? == code).then_some(()));
}

#[test]
fn command_errors_keep_their_codes() {
    let dir = Dir::new("errors");
    let node = Binary::current().single(&dir);
    let mut client = node.client();
    assert_cases(&mut client, &CASES);
    succeed(&mut client, "AUTH secret");
    let nobody = Ports::free().client;
    assert_error(&call(&mut client, &format!("MIGRATE 127.0.0.1 {nobody} string 0 1000")), "IOERR");
    succeed(&mut client, "MULTI");
    assert_error(&call(&mut client, "GET"), "ERR");
    assert_error(&call(&mut client, "EXEC"), "EXECABORT");
}

#[test]
fn command_errors_of_0_2_0_keep_their_codes() {
    let dir = Dir::new("new-errors");
    let node = Binary::current().single(&dir);
    assert_cases(&mut node.client(), &CASES_0_2_0);
}

#[test]
fn errors_caused_by_other_clients_keep_their_codes() {
    let dir = Dir::new("interrupted");
    let node = Binary::current().single(&dir);
    let (mut client, mut other) = (node.client(), node.client());
    let id = render(&call(&mut other, "CLIENT ID"));
    other.send(&request(&["BLPOP", "empty", "0"])).expect("it is open");
    let unblock = format!("CLIENT UNBLOCK {id} ERROR");
    wait_for("it is blocked", || (call(&mut client, &unblock) == Frame::Integer(1)).then_some(()));
    assert_error(&other.reply().expect("it is answered").expect("it is answered"), "UNBLOCKED");

    other.send(&request(&["EVAL", "while true do end", "0"])).expect("it is open");
    wait_error(&mut client, "FUNCTION KILL", "BUSY");
}

#[test]
fn a_node_that_has_not_joined_replies_loading() {
    let dir = Dir::new("loading");
    let nobody = format!("127.0.0.1:{}", Ports::free().peer);
    let node = Binary::current().start(Ports::free(), &["--dir", &dir.at("data"), "--join", &nobody]);
    let mut client = wait_for("its port", || Client::try_connect(node.ports.client).ok());
    assert_error(&call(&mut client, "GET key"), "LOADING");
}

#[test]
fn a_silent_leader_makes_a_write_unknown_and_a_read_tryagain() {
    let dir = Dir::new("silent");
    let nodes = Binary::current().cluster(&dir, 2, &Timing::NoElections.flags());
    let mut client = nodes[1].client();
    succeed(&mut client, "SET key 1");
    succeed(&mut client, "CONFIG SET request-timeout 200");
    nodes[0].pause();
    // The signal takes a moment.
    wait_error(&mut client, "GET key", "TRYAGAIN");
    assert_error(&call(&mut client, "SET key 2"), "UNKNOWN");
}

#[test]
fn a_node_without_a_majority_replies_noquorum() {
    let dir = Dir::new("minority");
    let mut nodes = Binary::current().cluster(&dir, 2, &[]);
    nodes[0].kill();
    wait_error(&mut nodes[1].client(), "GET key", "NOQUORUM");
}

#[test]
fn a_node_without_a_majority_refuses_its_slots_with_clusterdown_like_0_2_0() {
    let dir = Dir::new("cluster-down");
    let mut nodes = Binary::current().cluster(&dir, 2, &[]);
    nodes[0].kill();
    wait_error(&mut nodes[1].client(), "CLUSTER SLOTS", "CLUSTERDOWN");
}
