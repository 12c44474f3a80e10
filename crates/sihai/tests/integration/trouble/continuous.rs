//! `sihai backup start`, and restores to a point in time. `.ci/long backup` runs the ignored tests, with an
//! S3 server at `SIHAI_TEST_S3` whose credentials are in the file `SIHAI_TEST_S3_CREDENTIALS`.

use super::backups::{addr, ask, expect, single};
use super::{now, wait_backed_up};
use crate::common::eventually;
use crate::common::{Client, Dir, Node, Ports, cluster_with, exclusive, request, wait_for, wait_voters};
use base::{Rng, UnixMillis};
use resp::Frame;
use sihai::backup::moment::{self, Moment};
use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const ACCOUNTS: u64 = 32;

/// A transfer that was acknowledged: when it was sent and answered, and its serial number.
type Acknowledged = (UnixMillis, UnixMillis, i64);

/// Transfers through one node until told to stop.
fn transfer(port: u16, stop: &AtomicBool) -> Vec<Acknowledged> {
    let (mut rng, mut acknowledged, mut client) = (Rng::new(port.into()), Vec::new(), None);
    while !stop.load(Ordering::Relaxed) {
        std::thread::sleep(Duration::from_millis(2));
        let Some(mut connection) = client.take().or_else(|| Client::try_connect(port).ok()) else { continue };
        let [from, to] = [(); 2].map(|()| format!("account:{}", rng.below(ACCOUNTS)));
        let (amount, sent) = (rng.below(1000).to_string(), now());
        let commands: [&[&str]; 5] = [
            &["MULTI"],
            &["INCR", "serial"],
            &["DECRBY", &from, &amount],
            &["INCRBY", &to, &amount],
            &["EXEC"],
        ];
        // A node that is loading rejects MULTI, and might then execute the rest one by one.
        if connection.try_call(commands[0]).is_ok_and(|reply| reply.error().is_none())
            && connection
                .send(&commands[1..].iter().flat_map(|args| request(args)).collect::<Vec<_>>())
                .is_ok()
            && let Some(Ok(Some(Frame::Array(replies)))) =
                (0..4).map(|_| connection.reply()).reduce(|_, it| it)
            && let Frame::Integer(serial) = replies[0]
        {
            acknowledged.push((sent, now(), serial));
            client = Some(connection);
        }
    }
    acknowledged
}

/// Stops the transfers when a test fails, too.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Backs up transfers while nodes are killed and the `shards` grow from the first number to the second,
/// flushes everything, and restores to times spread over the transfers. Returns the longest distance from a
/// time that was asked for to the restored moment.
fn restore_transfers(dir: &Dir, store: &str, shards: (u32, u32), kills: usize, restores: u64) -> Duration {
    let mut nodes = cluster_with(dir, 3, &["--shards", &shards.0.to_string()], |_| {});
    wait_voters(&nodes[0], 3);
    expect(0, &format!("backup start {store} --full-every 20s {}", addr(&nodes[1])));
    wait_backed_up(&nodes[1]);
    let (began, stop) = (now(), &AtomicBool::new(false));
    let acknowledged: Vec<Acknowledged> = std::thread::scope(|scope| {
        let stopper = StopOnDrop(stop);
        let ports = nodes.iter().map(|node| node.ports.client);
        let clients: Vec<_> = ports.map(|port| scope.spawn(move || transfer(port, stop))).collect();
        let grow = format!("shard grow {} {}", shards.1, addr(&nodes[2]));
        let growing = scope.spawn(move || expect(0, &grow));
        for victim in (0..kills).map(|kill| kill % 3) {
            wait_backed_up(&nodes[victim]);
            nodes[victim].kill();
            wait_backed_up(&nodes[(victim + 1) % 3]);
            nodes[victim] = Node::start(nodes[victim].ports, &["--dir", &dir.at(&victim.to_string())]);
            nodes[victim].wait_ready();
        }
        let grown = growing.join().expect("it doesn't fail");
        assert!(grown.contains(&format!("has {} shards", shards.1)), "{grown}");
        drop(stopper);
        clients.into_iter().flat_map(|client| client.join().expect("it doesn't fail")).collect()
    });
    assert!(acknowledged.len() > 100, "only {} transfers", acknowledged.len());
    let duration_ms = began.until(now());
    eventually(&nodes[0], &["FLUSHALL"]);
    wait_backed_up(&nodes[0]);
    expect(0, &format!("backup stop {}", addr(&nodes[2])));
    drop(nodes);
    // A full backup may have been interrupted.
    let verified = crate::common::run(&format!("backup verify {store}").split(' ').collect::<Vec<_>>());
    assert!(matches!(verified.code, Some(0 | 3)), "{}{}", verified.out, verified.err);

    let gaps = (1..=restores).map(|number| {
        let asked = began.plus(duration_ms * number / restores);
        let target = single(dir, &format!("target-{number}"), 1 + number as u32 % 5);
        let output = expect(0, &format!("restore {store} --at {} {}", moment::format(asked), addr(&target)));
        let named = output.split([' ', ',']).find_map(|word| word.parse().ok());
        let Some(Moment::At(restored)) = named else { panic!("no moment in {output}") };
        assert!(restored <= asked, "{output}");
        assert_whole(&target, restored, &acknowledged);
        Duration::from_millis(restored.until(asked))
    });
    gaps.max().unwrap_or_default()
}

/// The sum is zero, and the transfers are exactly those of the moment.
fn assert_whole(node: &Node, moment: UnixMillis, acknowledged: &[Acknowledged]) {
    let mut client = node.client();
    let mut number = |key: &str| {
        let reply = client.call(&["GET", key]);
        reply.as_bytes().map_or(0, |digits| String::from_utf8_lossy(digits).parse::<i64>().expect("a number"))
    };
    assert_eq!((0..ACCOUNTS).map(|account| number(&format!("account:{account}"))).sum::<i64>(), 0);
    // A node derives the time from a reading of the clock that may be a little old.
    let (restored, tolerance_ms) = (number("serial"), 100);
    for &(sent, answered, serial) in acknowledged {
        assert!(serial <= restored || answered.plus(tolerance_ms) >= moment, "transfer {serial} is lost");
        assert!(serial > restored || sent <= moment.plus(tolerance_ms), "transfer {serial} is too new");
    }
}

#[test]
#[ignore = "second tier"]
fn transfers_are_whole_at_every_moment_although_shards_split_and_a_node_is_killed() {
    let (_exclusive, dir) = (exclusive(), Dir::new("continuous"));
    restore_transfers(&dir, &dir.at("backups"), (2, 5), 1, 3);
}

#[test]
fn a_store_that_is_gone_is_reported_and_writes_go_on() {
    let dir = Dir::new("continuous-gone");
    let (node, url) = (single(&dir, "node", 2), dir.at("backups"));
    fs::write(dir.at("file"), "").expect("it can be written");
    let refusal = expect(1, &format!("backup start {} {}", dir.at("file/backups"), addr(&node)));
    assert!(refusal.contains("can't be made"), "{refusal}");
    expect(0, &format!("backup start {url} {}", addr(&node)));
    wait_backed_up(&node);

    // Another cluster's start, or a late request of one that has failed, doesn't disturb it.
    let other = single(&dir, "other", 1);
    expect(0, &format!("backup start {url} {}", addr(&other)));
    drop(other);

    // As when a share is unmounted.
    fs::rename(&url, dir.at("away")).expect("it is ours");
    fs::write(&url, "").expect("it can be written");
    wait_for("it is behind", || (node.status()?["backup"]["behind"] == true).then_some(()));
    ask(&mut node.client(), "SET during outage");
    assert!(node.http("/metrics").expect("it serves").1.contains("sihai_backup_behind 1"));
    assert!(ask(&mut node.client(), "INFO sihai").contains("is behind"));

    fs::remove_file(&url).and_then(|()| fs::rename(dir.at("away"), &url)).expect("it is ours");
    wait_backed_up(&node);
    let cluster =
        node.status().expect("it serves")["cluster"].as_str().map(String::from).expect("it has one");
    expect(0, &format!("restore {url} --cluster {cluster} --db 0 --into 1 {}", addr(&node)));
    assert_eq!(ask(&mut node.client(), "SELECT 1; GET during"), "OK\n\"outage\"");
}

#[test]
fn available_writes_are_restored_to_each_moment_and_local_databases_by_node() {
    let dir = Dir::new("continuous-available");
    let (mut nodes, url) = (cluster_with(&dir, 3, &[], |_| {}), dir.at("store"));
    wait_voters(&nodes[0], 3);
    ask(
        &mut nodes[0].client(),
        "DATABASE CREATE carts MODE available INDEX 1; DATABASE SET carts MAXMEMORY 1gb",
    );
    for (number, node) in nodes.iter().enumerate().skip(1) {
        ask(
            &mut node.client(),
            &format!("DATABASE CREATE cache MODE local INDEX 2; SELECT 2; SET node {number}"),
        );
    }
    expect(0, &format!("backup start {url} {}", addr(&nodes[1])));
    let wait_available = |node: &Node| {
        let since = now().0;
        wait_for("the available databases are backed up", || {
            let age = node.status()?["backup"]["databases"][0]["age_ms"].as_u64()?;
            (now().0 - age > since + 500).then_some(())
        });
        node.status().unwrap()["backup"]["restorable_ms"].as_u64().unwrap()
    };
    let mut moments = Vec::new();
    for round in 0..3 {
        wait_available(&nodes[round]);
        ask(
            &mut nodes[round].client(),
            &format!("SELECT 1; INCR count; SADD cart {round}; EXPIRE cart 999; WAIT 2 9000"),
        );
        moments.push(wait_available(&nodes[round]));
        if round == 1 {
            let has_lost_log = |node: &Node| node.log().contains("need a new full backup");
            assert!(!nodes.iter().any(has_lost_log), "the log has the writes");
            // The source of the log is among them.
            nodes.iter_mut().for_each(Node::kill);
            let restart = |(number, old): (usize, &Node)| {
                Node::start(old.ports, &["--dir", &dir.at(&number.to_string())])
            };
            nodes = nodes.iter().enumerate().map(restart).collect();
            nodes.iter_mut().for_each(Node::wait_ready);
        }
    }
    let status = expect(0, &format!("backup status {}", addr(&nodes[0])));
    assert!(
        status.contains("'carts' (available) is ") && status.contains("'cache' (local to node 3) is "),
        "{status}"
    );
    let target = single(&dir, "target", 1);
    for (round, moment) in moments.iter().enumerate() {
        let at = moment::format(UnixMillis(*moment));
        expect(0, &format!("restore {url} --at {at} --db carts --into at{round} {}", addr(&target)));
        let restored = ask(&mut target.client(), &format!("SELECT at{round}; GET count; SCARD cart"));
        assert_eq!(restored, format!("OK\n\"{0}\"\n(integer) {0}", round + 1));
    }
    assert!(ask(&mut target.client(), "DATABASE INFO at0").contains("1073741824"));
    let restore = format!("restore {url} --db cache {}", addr(&target));
    assert!(expect(1, &restore).contains("--local-from"));
    expect(0, &format!("{restore} --local-from 3"));
    assert_eq!(ask(&mut target.client(), "SELECT cache; GET node"), "OK\n\"2\"");
}

/// The URL of a prefix in the test's bucket, and the flags to reach it.
fn bucket(prefix: &str) -> String {
    let variable = |name| std::env::var(name).expect("`.ci/long backup` sets it");
    let (endpoint, credentials) = (variable("SIHAI_TEST_S3"), variable("SIHAI_TEST_S3_CREDENTIALS"));
    format!("s3://backups/{prefix} --endpoint {endpoint} --credentials-file {credentials}")
}

#[test]
#[ignore = "needs an S3 server"]
fn s3_restores_twenty_times_within_ten_seconds_each() {
    let (_exclusive, dir) = (exclusive(), Dir::new("continuous-s3"));
    fs::write(dir.at("key"), "5a".repeat(32)).expect("it can be written");
    let gap =
        restore_transfers(&dir, &format!("{} --key-file {}", bucket("twenty"), dir.at("key")), (1, 8), 9, 20);
    println!("at most {gap:?} lay between a time and the restored moment");
    assert!(gap <= Duration::from_secs(10));
}

#[test]
#[ignore = "needs an S3 server"]
fn s3_takes_single_backups_and_names_what_it_refuses() {
    let dir = Dir::new("single-s3");
    let (node, store) = (single(&dir, "node", 2), bucket("single"));
    for value in ["old", "new"] {
        ask(&mut node.client(), &format!("SET key {value}"));
        expect(0, &format!("backup create {store} {}", addr(&node)));
    }
    expect(0, &format!("backup prune {store} --keep 1ms"));
    assert_eq!(expect(0, &format!("backup list {store}")).matches("once-").count(), 1);
    expect(0, &format!("restore {store} --db 0 --into 1 {}", addr(&node)));
    assert_eq!(ask(&mut node.client(), "SELECT 1; GET key"), "OK\n\"new\"");

    fs::write(dir.at("wrong"), "aws_access_key_id=nobody\naws_secret_access_key=wrong").expect("it is ours");
    let (reachable, _) = store.rsplit_once(' ').expect("the file is last");
    let refusal = expect(1, &format!("backup start {reachable} {} {}", dir.at("wrong"), addr(&node)));
    assert!(refusal.contains("InvalidAccessKeyId"), "{refusal}");
}

#[test]
fn the_server_refuses_the_plans_that_the_subcommand_refuses() {
    let dir = Dir::new("refused-plans");
    let (node, url) = (single(&dir, "node", 1), dir.at("backups"));
    // Nothing listens at this endpoint, and the node must not try it.
    let endpoint = format!("endpoint http://127.0.0.1:{}", Ports::free().client);
    for (plan, phrase) in [
        (format!("{url} 0 60000"), "at least 1s"),
        (format!("{url} 60000 60000 keyfile {url}.key"), "no option 'keyfile'"),
        (format!("{url} 60000 60000 region north"), "is a directory"),
        (format!("s3://id:secret@bucket 60000 60000 {endpoint}"), "holds no credentials"),
        (
            format!("s3://bucket 60000 60000 {}", endpoint.replace("//", "//id:secret@")),
            "holds no credentials",
        ),
    ] {
        let reply = node
            .client()
            .call(&Vec::from_iter(["SIHAI", "BACKUP", "START"].into_iter().chain(plan.split(' '))));
        assert!(reply.error().is_some_and(|error| error.contains(phrase)), "{plan}: {reply:?}");
    }
}
