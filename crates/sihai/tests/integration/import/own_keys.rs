//! An import beside the target's own keys and writes neither mixes values nor calls the copy exact wrongly.

use super::following::{assert_stops_cleanly, origin, wait_stderr};
use super::{Fixture, file_of, key, string};
use crate::common::{bulk, sihai, wait_for};
use resp::Frame;
use rustix::process::{Pid, Signal, kill_process};
use std::process::{Child, Stdio};

fn follow(target: &Fixture, url: &str, flags: &[&str]) -> Child {
    let mut command =
        sihai(&[&["import", "--addr", &target.address, "--from", url, "--follow"], flags].concat());
    command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("the binary runs")
}

#[test]
fn a_change_of_an_own_key_follows_the_policy_for_existing_keys() {
    let (origin, target) = (Fixture::new("own-origin"), Fixture::new("own-target"));
    let url = format!("redis://{}", origin.address);
    for (flag, length) in [("--skip-existing", 1), ("--connections=1", 1), ("--replace", 2)] {
        [&origin, &target].iter().for_each(|side| _ = side.call(&["FLUSHALL"]));
        target.call(&["RPUSH", "list", "own"]);
        let mut follower = follow(&target, &url, &[flag]);
        wait_stderr(&mut follower, "caught up with the origin");
        origin.call(&["RPUSH", "list", "a", "b"]);
        origin.call(&["SET", "later", "1"]);
        if flag == "--connections=1" {
            wait_stderr(&mut follower, "which the target had before the import");
            assert_eq!(follower.wait().expect("it is ours").code(), Some(1));
        } else {
            wait_for("the changes", || (target.call(&["GET", "later"]) == bulk("1")).then_some(()));
            assert_stops_cleanly(follower, Signal::TERM);
        }
        assert_eq!(target.call(&["LLEN", "list"]), Frame::Integer(length), "{flag}");
    }
}

#[test]
fn keys_that_stay_beside_replaced_ones_are_reported() {
    let (origin, target) = (Fixture::new("again-origin"), Fixture::new("again-target"));
    let import = || target.import(&["--from", &format!("redis://{}", origin.address), "--replace"]).code;
    origin.call(&["MSET", "session", "1", "kept", "1"]);
    assert_eq!([import(), import()], [Some(0); 2]);
    origin.call(&["DEL", "session"]);
    assert_eq!(import(), Some(3));
}

#[test]
fn following_the_target_itself_ends_before_a_change_is_repeated() {
    let target = Fixture::new("loop");
    let mut follower = follow(&target, &format!("redis://{}", target.address), &[]);
    wait_for("the end of the import", || follower.try_wait().expect("it is ours"));
    wait_stderr(&mut follower, "the origin is the target, or a replica of it");
}

#[test]
fn a_flush_of_the_target_is_reported() {
    let target = Fixture::new("flushed-target");
    let (_alive, ended) = std::sync::mpsc::channel::<()>();
    let (file, offset) = (file_of(&[key(0, "copied", string("v"))]), std::sync::Arc::new(100.into()));
    let (url, _) = origin(|| file, move |_| _ = ended.recv(), Some(offset));
    let mut follower = follow(&target, &url, &[]);
    wait_stderr(&mut follower, "caught up with the origin");
    target.call(&["FLUSHDB"]);
    kill_process(Pid::from_child(&follower), Signal::TERM).expect("it is ours");
    wait_stderr(&mut follower, "NOT exact: database 0 of the target has 0 keys");
    assert_eq!(follower.wait().expect("it is ours").code(), Some(3));
}
