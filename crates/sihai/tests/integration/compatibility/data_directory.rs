//! A data directory that a release wrote opens without loss. `recording` describes its contents.

use super::contents::{assert_same_lines, contents};
use super::{Binary, Release, addr_with_password, call, field, info_field, succeed, text, texts};
use crate::common::{Client, Dir, Node, Ports, bulk, copy_directory, error_code, ok, wait_for};
use crate::trouble::wait_backed_up;
use resp::Frame;
use std::path::Path;

/// Of the default user, in the recordings of all releases.
pub const PASSWORD: &str = "password-of-0.1.0";
/// Everything is recorded twice, under names that say where it is stored.
pub const PHASES: [&str; 2] = ["snapshot", "log"];
pub const ENGINES: u16 = 2;
/// Holds the keys of the undecided transactions, which `contents` leaves out.
pub const TRANSACTIONS_DATABASE: &str = "7";
/// Prepared on both shards, so it is committed.
pub const PREPARED_AT_BOTH: [&str; 2] = ["{b}committed", "{d}committed"];
/// Prepared on the second key's shard only, so it is undone.
pub const PREPARED_ONCE: [&str; 2] = ["{c}aborted", "{a}aborted"];
/// From 0.2.0: the keys of two large writes whose uploads are unfinished, in the log and in a snapshot.
pub const UPLOADING: [&str; 2] = ["{d}uploading", "{a}uploading"];
/// The size of their values, just above that from which a write is uploaded.
pub const UPLOAD_BYTES: usize = 1300 << 10;
/// From 0.2.0: the number of counters that a paused job increments. Counter 0 is no number.
pub const JOB_KEYS: usize = 12;
/// From 0.2.0: the zone of the node.
pub const ZONE: &str = "north";
/// From 0.3.0: a local database that both engines have. Its key `engine` has the engine's number.
pub const TWICE_LOCAL: &str = "scratch";
/// From 0.4.0: the flag of a value cache that is too small for the recorded values, so that they are cold.
pub const VALUE_CACHE: [&str; 2] = ["--value-cache-bytes", "2kb"];
/// From 0.4.0: the `election-timeout` that CONFIG SET has given the cluster, in milliseconds.
pub const CHANGED_ELECTION_TIMEOUT: &str = "1100";
/// Settings of the whole cluster that were changed, with their values.
pub const SETTINGS: [(&str, &str); 6] = [
    ("maxmemory", "1073741824"),
    ("maxmemory-policy", "volatile-ttl"),
    ("notify-keyspace-events", "xE"),
    ("hash-max-listpack-entries", "64"),
    ("appendfsync", "everysec"),
    ("maxmemory-samples", "7"),
];
/// Loaded with SCRIPT LOAD.
pub const SCRIPT: &str = "return 'a script of 0.1.0'";
const SCRIPT_SHA1: &str = "4ad389dc3307b1215d0fede626d6c9ebcbefd13b";

#[test]
fn a_data_directory_of_0_1_0_opens_without_loss() {
    check_opening(Release::V0_1_0);
}

#[test]
fn a_data_directory_of_0_2_0_opens_without_loss() {
    check_opening(Release::V0_2_0);
}

#[test]
fn a_data_directory_of_0_3_0_opens_without_loss() {
    check_opening(Release::V0_3_0);
}

#[test]
fn a_data_directory_of_0_4_0_opens_without_loss() {
    check_opening(Release::V0_4_0);
}

#[test]
fn a_data_directory_of_0_1_0_is_recovered_without_loss() {
    check_recovery(Release::V0_1_0);
}

#[test]
fn a_data_directory_of_0_2_0_is_recovered_without_loss() {
    check_recovery(Release::V0_2_0);
}

#[test]
fn a_data_directory_of_0_3_0_is_recovered_without_loss() {
    check_recovery(Release::V0_3_0);
}

#[test]
fn a_data_directory_of_0_4_0_is_recovered_without_loss() {
    check_recovery(Release::V0_4_0);
}

#[test]
fn a_held_data_directory_of_0_3_0_is_served_once_the_hold_is_lifted() {
    let (binary, dir) = (Binary::current(), Dir::new("old-held"));
    let data = dir.at("data");
    copy_directory(&Release::V0_3_0.recorded("data"), Path::new(&data));
    let flags = ["--dir", &data, "--segment-bytes", "1mb", "--cluster-version-hold"];
    let mut node = binary.start_in(&dir, Ports::for_engines(ENGINES), &flags);
    let address = addr_with_password(&node);
    wait_for("the obstacle", || {
        binary.run(&["status", &address]).out.contains("the hold is on").then_some(())
    });
    // An engine that is still starting would set the hold again.
    let mut clients = Vec::from_iter((node.ports.client..).take(ENGINES.into()).map(|port| {
        wait_for("the engine knows the hold", || {
            let mut client = Client::try_connect(port).ok()?;
            let is_known = client.try_call(&["AUTH", PASSWORD]).ok()? == ok()
                && texts(&call(&mut client, "CONFIG GET cluster-version-hold"))[1] == "yes";
            is_known.then_some(client)
        })
    }));
    let client = &mut clients[0];
    assert_eq!(error_code(&call(client, "GET key")).as_deref(), Some("LOADING"));
    succeed(client, "CONFIG SET cluster-version-hold no");
    node.wait_ready();
    assert_contents(&node, Release::V0_3_0);
}

fn check_opening(release: Release) {
    let (binary, dir) = (Binary::current(), Dir::new("old-data"));
    let data = dir.at("data");
    copy_directory(&release.recorded("data"), Path::new(&data));
    if release >= Release::V0_2_0 {
        copy_directory(&release.recorded("running-backup"), &dir.path().join("continuous"));
    }
    let check = || binary.succeed(&["check", "--dir", &data]);
    check();

    // A value cache reads its cold values straight from the release's snapshots.
    let mut node = open(&binary, &dir, if release >= Release::V0_4_0 { &VALUE_CACHE } else { &[] });
    assert_contents(&node, release);
    // Had an outcome been in the directory, there would have been nothing to recover.
    let recoveries = engine_clients(&node).into_iter().map(|mut client| {
        let count = info_field(&mut client, "transactions_recoveries").expect("INFO has it");
        count.parse::<u32>().expect("it is a number")
    });
    assert!(recoveries.sum::<u32>() >= 2, "both transactions were undecided");
    let mut client = authenticated(node.ports.client);
    succeed(&mut client, &format!("SELECT {TRANSACTIONS_DATABASE}"));
    succeed(&mut client, "MSET {a}new 1 {b}new 2");
    node.kill();

    // Now with what this release has written to it.
    let mut node = open(&binary, &dir, &[]);
    assert_contents(&node, release);
    let mut client = authenticated(node.ports.client);
    succeed(&mut client, &format!("SELECT {TRANSACTIONS_DATABASE}"));
    assert_eq!(texts(&call(&mut client, "MGET {a}new {b}new")), ["1", "2"]);
    if release >= Release::V0_2_0 {
        assert_eq!(node.status().expect("it is served")["zones"][0]["name"], ZONE);
        wait_for("the uploads are dropped", || (uploading_shards(&node)? == 0).then_some(()));
        assert_producers_are_remembered(&node);
        finish_paused_jobs(&node);
        wait_backed_up(&node);
    }
    if release >= Release::V0_3_0 {
        assert_eq!(node.status().expect("it is served")["shards"], 6);
        for (number, mut client) in (1..).zip(engine_clients(&node)) {
            succeed(&mut client, &format!("SELECT {TWICE_LOCAL}"));
            assert_eq!(call(&mut client, "GET engine"), bulk(&number.to_string()));
        }
    }
    if release >= Release::V0_4_0 {
        assert_eq!(texts(&call(&mut client, "CONFIG GET election-timeout"))[1], CHANGED_ELECTION_TIMEOUT);
        // The shards' fences accept a further swap, and the commands behind it.
        succeed(&mut client, "SWAPDB 7 8");
        succeed(&mut client, "SELECT 8");
        assert_eq!(texts(&call(&mut client, "MGET {a}new {b}new")), ["1", "2"]);
    }
    assert!(node.terminate().success());
    check();
}

fn check_recovery(release: Release) {
    let (binary, dir) = (Binary::current(), Dir::new("old-recovered"));
    let data = dir.at("data");
    copy_directory(&release.recorded("data"), Path::new(&data));
    let output = binary.run(&["recover", "--dir", &data, "--accept-data-loss"]);
    assert_eq!(output.code, Some(0), "{}{}", output.out, output.err);
    assert!(output.out.contains("1 are committed and 1 rolled back"), "{}", output.out);

    let mut node = binary.start_in(&dir, Ports::for_engines(ENGINES), &["--dir", &data, "--engines", "2"]);
    node.wait_ready();
    assert_contents(&node, release);
}

fn open(binary: &Binary, dir: &Dir, further_flags: &[&str]) -> Node {
    let data = dir.at("data");
    let flags = [&["--dir", &data, "--segment-bytes", "1mb"], further_flags].concat();
    let mut node = binary.start_in(dir, Ports::for_engines(ENGINES), &flags);
    node.wait_ready();
    node
}

fn assert_contents(node: &Node, release: Release) {
    assert_same_lines(&contents(node, release), &release.recorded_text("contents.txt"));
    assert_settings_and_users(node);
    let mut client = authenticated(node.ports.client);
    succeed(&mut client, &format!("SELECT {TRANSACTIONS_DATABASE}"));
    for (keys, value) in [(PREPARED_AT_BOTH, "new"), (PREPARED_ONCE, "old")] {
        assert_eq!(texts(&client.call(&["MGET", keys[0], keys[1]])), [value, value], "{keys:?}");
    }
    assert_eq!(client.call(&["EXISTS", UPLOADING[0], UPLOADING[1]]), Frame::Integer(0));
}

/// The settings, the script and the users of a recording are in effect.
pub fn assert_settings_and_users(node: &Node) {
    let mut client = authenticated(node.ports.client);
    for (name, value) in SETTINGS {
        assert_eq!(texts(&client.call(&["CONFIG", "GET", name])), [name, value]);
    }
    assert_eq!(client.call(&["EVALSHA", SCRIPT_SHA1, "0"]), bulk("a script of 0.1.0"));

    let mut client = node.client();
    assert_eq!(error_code(&call(&mut client, "GET key")).as_deref(), Some("NOAUTH"));
    for phase in PHASES {
        succeed(&mut client, &format!("AUTH reader-{phase} secret-{phase}"));
        assert_eq!(call(&mut client, &format!("GET {phase}:spread:0")), bulk("0"));
        assert_eq!(error_code(&call(&mut client, "GET other")).as_deref(), Some("NOPERM"));
    }
}

/// A message that is sent again gets the id of its entry, and adds none.
pub fn assert_producers_are_remembered(node: &Node) {
    let mut client = authenticated(node.ports.client);
    for key in ["{b}snapshot:produced", "{d}log:produced"] {
        assert_eq!(call(&mut client, &format!("XADD {key} IDMP ann first * n 2")), bulk("4102444800000-2"));
        assert_eq!(call(&mut client, &format!("XADD {key} IDMPAUTO bob * n 3")), bulk("4102444800000-3"));
    }
}

/// The jobs continue at their cursors: no counter is left out, and none is incremented again.
fn finish_paused_jobs(node: &Node) {
    let mut client = authenticated(node.ports.client);
    for phase in PHASES {
        assert_eq!(job_state(&mut client, &format!("paused-{phase}")), "paused");
        succeed(&mut client, &format!("SET {phase}:job:0 0"));
        succeed(&mut client, &format!("JOB RESUME paused-{phase}"));
        assert_eq!(text(&succeed(&mut client, &format!("JOB WAIT paused-{phase} 0"))), "done");
        for key in (0..JOB_KEYS).map(|number| format!("{phase}:job:{number}")) {
            assert_eq!(client.call(&["GET", &key]), bulk("1"), "{key}");
        }
    }
}

pub fn job_state(client: &mut Client, job: &str) -> String {
    text(field(&succeed(client, &format!("JOB STATUS {job}")), "state"))
}

/// The number of the first engine's shards that have reserved the memory for an upload.
pub fn uploading_shards(node: &Node) -> Option<usize> {
    let status = node.status()?;
    let sizes = status["groups"].as_array()?.iter().filter_map(|group| group["own"]["memory_bytes"].as_u64());
    Some(sizes.filter(|bytes| *bytes >= UPLOAD_BYTES as u64).count())
}

/// A client of a node that has finished loading.
pub fn authenticated(port: u16) -> Client {
    let mut client = Client::connect(port);
    wait_for("it has loaded", || (client.call(&["AUTH", PASSWORD]) == ok()).then_some(()));
    wait_for("it serves", || matches!(call(&mut client, "DBSIZE"), Frame::Integer(_)).then_some(()));
    client
}

pub fn engine_clients(node: &Node) -> Vec<Client> {
    (node.ports.client..).take(ENGINES.into()).map(authenticated).collect()
}
