//! A reader that leaves, as `head` does, stops neither a subcommand nor a node.

use crate::common::timing::Timing;
use crate::common::{Dir, Node, Ports, RunOutput, ok, run, run_command, sihai};
use std::io::PipeWriter;
use std::process::Command;

/// A pipe whose reader has left.
fn closed_pipe() -> PipeWriter {
    std::io::pipe().expect("a pipe can be made").1
}

fn assert_quiet(arguments: &[&str]) {
    let RunOutput { code, err, .. } = run_command(sihai(arguments).stdout(closed_pipe()));
    assert_eq!((code, err.as_str()), (Some(0), ""), "{arguments:?}");
}

#[test]
fn subcommands_finish_their_work_quietly_when_their_output_is_closed() {
    assert_quiet(&["version"]);
    assert_quiet(&["completions", "bash"]);

    let dir = Dir::new("closed-output");
    let (data, file) = (dir.at("data"), dir.at("dump.rdb"));
    let mut node = Timing::SlowElections.start(Ports::free(), &["--dir", &data, "--shards", "1"]);
    node.wait_ready();
    let address = format!("--addr=127.0.0.1:{}", node.ports.client);
    assert_quiet(&["status", &address]);
    assert_quiet(&["shard", "list", &address]);
    assert_quiet(&["export", &file, &address]);
    // An export to a closed pipe has lost data, and not just messages.
    let export = run_command(sihai(&["export", "-", &address]).stdout(closed_pipe()));
    assert_eq!(export.code, Some(1), "{}", export.err);
    assert!(node.terminate().success());

    assert_quiet(&["check", "--dir", &data]);
    let recover = ["recover", "--dir", &data, "--accept-data-loss"];
    assert_eq!(run_command(sihai(&recover).stdout(closed_pipe()).stderr(closed_pipe())).code, Some(0));
    let again = run(&recover);
    assert!(again.out.contains("recovered already"), "{}{}", again.out, again.err);
}

#[test]
#[cfg(target_os = "linux")]
fn output_that_is_lost_to_a_full_disk_is_a_failure() {
    for argument in ["version", "--version", "--help"] {
        let full = std::fs::File::options().write(true).open("/dev/full").expect("Linux has the device");
        let RunOutput { code, err, .. } = run_command(sihai(&[argument]).stdout(full));
        assert_eq!(code, Some(1), "{err}");
        assert!(err.contains("its output can't be written"), "{err}");
    }
}

#[test]
fn a_node_serves_without_a_reader_of_its_log() {
    let dir = Dir::new("closed-log");
    // `Node` sets the child's output itself, so a shell puts the closed pipe in its place.
    let mut command = Command::new("sh");
    command.args(["-c", "exec \"$0\" serve \"$@\" >&0 2>&0 </dev/null", env!("CARGO_BIN_EXE_sihai")]);
    command.stdin(closed_pipe());
    let mut node = Node::start_by(command, Ports::free(), &["--dir", &dir.at("data"), "--shards", "1"]);
    node.wait_ready();
    assert_eq!(node.client().call(&["SET", "key", "value"]), ok());
    assert!(node.terminate().success());
    assert_eq!(node.log(), "");
}
