//! A start reports damage, and never makes it worse.

use super::recovery::{expect, exported_keys, start, succeed};
use crate::common::timing::Timing;
use crate::common::{
    Dir, Node, Ports, RunOutput, bulk, cluster_with, copy_directory, error_code, exclusive, run, run_command,
    sihai, wait_for, wait_voters,
};
use resp::Frame;
use std::fs;
use std::path::PathBuf;

/// The files of a directory whose names have this prefix.
fn files(dir: &str, prefix: &str) -> impl Iterator<Item = PathBuf> {
    let all = fs::read_dir(dir).expect("it exists").map(|file| file.expect("it exists"));
    all.filter(move |file| file.file_name().to_string_lossy().starts_with(prefix)).map(|file| file.path())
}

/// A file with this prefix that has `text`, and the text's offset.
fn find_text(dir: &str, prefix: &str, text: &str) -> Option<(PathBuf, usize)> {
    files(dir, prefix).find_map(|path| {
        let at = fs::read(&path).ok()?.windows(text.len()).position(|window| window == text.as_bytes())?;
        Some((path, at))
    })
}

/// Flips one bit of `text` in a stopped node's file.
pub(super) fn corrupt(dir: &str, prefix: &str, text: &str) {
    let (path, at) = find_text(dir, prefix, text).expect("the text is stored");
    let mut content = fs::read(&path).expect("it can be read");
    content[at] ^= 1;
    fs::write(path, content).expect("it can be written");
}

/// Writes twenty keys to a database, each by a command of its own.
fn write_keys(node: &Node, database: &str) {
    let mut client = node.client();
    succeed(&mut client, &[&format!("SELECT {database}")]);
    wait_for("the database serves", || client.call(&["GET", "key-0"]).error().is_none().then_some(()));
    for number in 0..20 {
        succeed(&mut client, &[&format!("SET key-{number} {database}-{number}.")]);
    }
}

/// Writes to the selected database until a snapshot in `dir` has `text`.
fn await_snapshot(node: &Node, database: &str, dir: &str, text: &str) {
    let (mut client, filler) = (node.client(), format!("SET filler {}", "x".repeat(20_000)));
    succeed(&mut client, &[&format!("SELECT {database}")]);
    wait_for("a snapshot has the text", || {
        succeed(&mut client, &[&filler]);
        find_text(dir, "snapshot-", text)
    });
    succeed(&mut client, &["DEL filler"]);
    // The older snapshot is deleted once the log refers to the new one. Each of the three groups keeps one.
    wait_for("the snapshot is complete", || (files(dir, "snapshot-").count() == 3).then_some(()));
}

/// Runs a subcommand against a node.
fn ask(node: &Node, arguments: &[&str]) -> RunOutput {
    run(&[arguments, &["--addr", &format!("127.0.0.1:{}", node.ports.client)]].concat())
}

/// Waits until `sihai status --check` has this exit status, and prints `part`.
fn await_status(node: &Node, code: i32, part: &str) {
    wait_for(part, || {
        let output = ask(node, &["status", "--check"]);
        (output.code == Some(code) && output.out.contains(part)).then_some(())
    });
}

/// The reply to a read of the last key in a database.
fn read_last_key(node: &Node, database: &str) -> Frame {
    let mut client = node.client();
    succeed(&mut client, &[&format!("SELECT {database}")]);
    client.call(&["GET", "key-19"])
}

#[track_caller]
fn assert_damaged(reply: &Frame) {
    let error = format!("{:?}", reply.error());
    assert!(error.contains("not executed") && error.contains("damaged"), "{reply:?}");
}

#[test]
fn a_single_node_keeps_its_damaged_local_and_available_databases_for_a_recovery() {
    let (dir, ports) = (Dir::new("damaged-own"), Ports::free());
    let (data, file) = (dir.at("data"), dir.at("dump.rdb"));
    let flags = ["--dir", &data, "--shards", "1"];
    let mut node = start(ports, &flags);
    succeed(&mut node.client(), &["DATABASE CREATE own MODE local", "DATABASE CREATE carts MODE available"]);
    ["0", "carts", "own"].iter().for_each(|database| write_keys(&node, database));
    succeed(&mut node.client(), &["SET last write"]);
    assert!(node.terminate().success());
    corrupt(&data, "log-", "own-19.");
    let export = || {
        expect(run(&["export", "--dir", &data, "--overwrite", &file]), 3, "are lost");
        exported_keys(&file).len()
    };
    assert_eq!(export(), 60);

    for _ in 0..2 {
        node = Node::start(ports, &flags);
        await_status(&node, 3, "the local and available databases of node 1 are damaged");
        assert_eq!(read_last_key(&node, "0"), bulk("0-19."));
        ["carts", "own"].iter().for_each(|database| assert_damaged(&read_last_key(&node, database)));
        expect(ask(&node, &["export", &dir.at("live.rdb")]), 1, "databases are damaged");
        assert!(node.terminate().success());
        assert_eq!(export(), 60);
    }
    expect(run(&["recover", "--dir", &data, "--accept-data-loss"]), 0, "Any writes after entry");
    node = start(ports, &flags);
    assert_eq!(succeed(&mut node.client(), &["SELECT own", "DBSIZE"]), Frame::Integer(19));
    assert_eq!(read_last_key(&node, "carts"), bulk("carts-19."));
}

#[test]
fn a_single_node_names_its_damaged_shard_or_catalog() {
    let (dir, ports) = (Dir::new("damaged-shard"), Ports::free());
    let data = dir.at("data");
    let flags = ["--dir", &data, "--shards", "1"];
    let mut node = start(ports, &flags);
    succeed(&mut node.client(), &["ACL SETUSER someone-or-other"]);
    write_keys(&node, "0");
    assert!(node.terminate().success());

    // The last write before a stop isn't taken for one that a power failure has torn.
    corrupt(&data, "log-", "0-19.");
    node = Node::start(ports, &flags);
    await_status(&node, 1, "the replica of shard 1 on node 1 is damaged on its disk");
    assert_damaged(&read_last_key(&node, "0"));
    node.kill();

    corrupt(&data, "log-", "someone-or-other");
    node = Node::start(ports, &flags);
    node.wait_log("this node's catalog can't be trusted");
    assert_eq!(node.wait_exit().code(), Some(1));
}

#[test]
fn a_recovery_from_a_damaged_catalog_lets_in_only_the_operator() {
    let (dir, ports) = (Dir::new("damaged-users"), Ports::free());
    let data = dir.at("data");
    let flags = ["--dir", &data, "--shards", "1"];
    let mut node = start(ports, &flags);
    let before = ["SET secret kept", "ACL SETUSER former on >known ~* +@all", "ACL SETUSER someone-or-other"];
    succeed(
        &mut node.client(),
        &[&before[..], &["ACL DELUSER former", "CONFIG SET requirepass set"]].concat(),
    );
    assert!(node.terminate().success());
    corrupt(&data, "log-", "someone-or-other");

    let printed = run(&["recover", "--dir", &data, "--accept-data-loss"]).out;
    node = start(ports, &flags);
    let mut client = node.client();
    assert_eq!(error_code(&client.call(&["GET", "secret"])).as_deref(), Some("NOAUTH"));
    assert_eq!(error_code(&client.call(&["AUTH", "former", "known"])).as_deref(), Some("WRONGPASS"));
    let password = printed.lines().find_map(|line| line.strip_prefix("The default user's new password is "));
    let login = format!("AUTH {}", password.expect("the password is printed"));
    assert_eq!(succeed(&mut client, &[&login, "GET secret"]), bulk("kept"));
}

#[test]
fn nodes_name_their_damage_while_no_other_can_repair_it() {
    let (_exclusive, dir) = (exclusive(), Dir::new("damaged-everywhere"));
    let flags = [&Timing::SlowElections.flags()[..], &["--shards", "1", "--segment-bytes", "1mb"]].concat();
    let mut nodes = cluster_with(&dir, 3, &flags, |_| {});
    nodes.iter().for_each(|node| wait_voters(node, 3));
    succeed(
        &mut nodes[0].client(),
        &["ACL SETUSER someone-or-other", "DATABASE CREATE carts MODE available"],
    );
    write_keys(&nodes[0], "carts");
    for node in &nodes {
        wait_for("it has the keys", || (read_last_key(node, "carts") == bulk("carts-19.")).then_some(()));
    }
    nodes.iter_mut().for_each(|node| assert!(node.terminate().success()));
    let dirs = ["0", "1", "2"].map(|name| dir.at(name));
    dirs.iter().for_each(|data| corrupt(data, "log-", "carts-10."));
    corrupt(&dirs[0], "log-", "someone-or-other");

    for (at, data) in dirs.iter().enumerate() {
        nodes[at] = Node::start(nodes[at].ports, &["--dir", data, "--segment-bytes", "1mb"]);
        if at == 0 {
            wait_for("the probe names it", || {
                nodes[0].http("/readyz").filter(|it| it.1.contains("is damaged"))
            });
            expect(ask(&nodes[0], &["status"]), 1, "catalog is damaged");
        }
    }
    for node in &nodes {
        wait_for("it has started", || node.client().call(&["DBSIZE"]).error().is_none().then_some(()));
    }
    for (at, node) in nodes.iter().enumerate() {
        await_status(node, 3, &format!("the local and available databases of node {} are damaged", at + 1));
        assert_damaged(&read_last_key(node, "carts"));
        expect(ask(node, &["database", "list"]), 0, "damaged");
    }
}

#[test]
fn a_cluster_restores_available_databases_and_leaves_local_ones_to_the_operator() {
    let (_exclusive, dir) = (exclusive(), Dir::new("damaged-member"));
    let (data, file) = (dir.at("2"), dir.at("dump.rdb"));
    let flags = [&Timing::SlowElections.flags()[..], &["--shards", "1", "--segment-bytes", "1mb"]].concat();
    let mut nodes = cluster_with(&dir, 3, &flags, |_| {});
    nodes.iter().for_each(|node| wait_voters(node, 3));
    let restart_damaged = |node: &mut Node, text| {
        node.kill();
        corrupt(&data, "log-", text);
        *node = Node::start(node.ports, &["--dir", &data, "--segment-bytes", "1mb"]);
    };
    let export_and_delete = |first: &Node, key: &str| {
        await_status(first, 3, "may hold the only copy of some of their writes");
        let kept = files(&data, "set-aside-local-").next().expect("the files are kept");
        expect(run(&["export", "--dir", &kept.to_string_lossy(), "--overwrite", &file]), 3, "are lost");
        assert!(exported_keys(&file).contains(key), "{key}");
        fs::remove_dir_all(kept).expect("it is ours");
        await_status(first, 0, "All is well");
    };

    succeed(&mut nodes[2].client(), &["DATABASE CREATE carts MODE available INDEX 20"]);
    write_keys(&nodes[2], "carts");
    let has_last_key = |node: &Node| (read_last_key(node, "carts") == bulk("carts-19.")).then_some(());
    wait_for("another node has the keys", || has_last_key(&nodes[0]));
    succeed(
        &mut nodes[2].client(),
        &["DEBUG ISOLATE 1", "SELECT carts", "SET unsent 1", "SET a corrupt.", "SET b 1"],
    );
    restart_damaged(&mut nodes[2], "corrupt.");
    export_and_delete(&nodes[0], "20 unsent");
    assert_eq!(has_last_key(&nodes[2]), Some(()));

    succeed(&mut nodes[2].client(), &["DATABASE CREATE own MODE local INDEX 21"]);
    write_keys(&nodes[2], "own");
    let rebuild = ["rebuild", "--local", "--node", "3"];
    expect(ask(&nodes[0], &rebuild), 1, "aren't damaged");
    restart_damaged(&mut nodes[2], "own-18.");
    await_status(&nodes[0], 3, "the local and available databases of node 3 are damaged");
    wait_for("it has started", || nodes[2].client().call(&["DBSIZE"]).error().is_none().then_some(()));
    assert_damaged(&read_last_key(&nodes[2], "own"));
    expect(ask(&nodes[0], &rebuild), 0, "set-aside-local-");
    expect(ask(&nodes[0], &["status", "--check"]), 3, "node 3");
    export_and_delete(&nodes[0], "21 key-17");
    assert_eq!((read_last_key(&nodes[2], "own"), has_last_key(&nodes[2])), (Frame::Null, Some(())));
}

#[test]
fn a_node_does_not_start_without_a_mirror_that_may_be_newer() {
    let (dir, ports) = (Dir::new("stale-mirror"), Ports::free());
    let [first, second, stale, away] = ["a", "b", "stale", "away"].map(|name| dir.at(name));
    let both = ["--dir", &first, "--dir", &second];
    let mut node = start(ports, &both);
    succeed(&mut node.client(), &["SET balance 100"]);
    node.kill();
    // This is what a disk holds that has taken no write since.
    copy_directory(second.as_ref(), stale.as_ref());
    node = start(ports, &both);
    succeed(&mut node.client(), &["SET balance 0"]);
    node.kill();
    fs::remove_dir_all(&second).and_then(|()| fs::rename(&stale, &second)).expect("it is ours");

    fs::rename(&first, &away).expect("it is ours");
    for dirs in [&both[..], &both[2..]] {
        let mut refused = Node::start(ports, dirs);
        refused.wait_log(&format!("run `sihai trust-mirror --dir {second}`"));
        assert_eq!(refused.wait_exit().code(), Some(1));
    }
    fs::remove_dir_all(&first).and_then(|()| fs::rename(&away, &first)).expect("it is ours");
    node = start(ports, &both);
    assert_eq!(node.client().call(&["GET", "balance"]), bulk("0"));
    expect(run(&["trust-mirror", "--dir", &second]), 1, "is in use by another process");
    node.kill();

    fs::remove_dir_all(&first).expect("it is ours");
    expect(run_command(sihai(&["serve"]).args(both).args(ports.flags())), 1, "nothing was touched");
    expect(run(&["trust-mirror", "--dir", &second]), 0, "can start from these mirrors");
    node = start(ports, &both);
    assert_eq!(node.client().call(&["GET", "balance"]), bulk("0"));
    node.wait_log("is a new mirror");
}

#[test]
fn two_mirrors_with_different_corrupt_values_in_one_chunk_lose_nothing() {
    let (dir, ports) = (Dir::new("two-corrupt-mirrors"), Ports::free());
    let [first, second] = ["a", "b"].map(|name| dir.at(name));
    let flags = ["--dir", &first, "--dir", &second, "--shards", "1", "--log-bytes-max", "64kb"];
    let mut node = start(ports, &flags);
    write_keys(&node, "0");
    await_snapshot(&node, "0", &first, "0-19.");
    assert!(node.terminate().success());
    corrupt(&first, "snapshot-", "0-3.");
    corrupt(&second, "snapshot-", "0-12.");

    node = start(ports, &flags);
    let values = succeed(&mut node.client(), &["MGET key-3 key-12"]);
    assert_eq!(values, Frame::Array(vec![bulk("0-3."), bulk("0-12.")]));
    assert_eq!(succeed(&mut node.client(), &["DBSIZE"]), Frame::Integer(20));
    assert!(node.terminate().success());
    expect(run(&["check", "--dir", &first, "--dir", &second]), 0, "Everything is as it was written");
}
