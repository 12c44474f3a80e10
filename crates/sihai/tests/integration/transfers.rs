//! A bank workload: money moves between accounts on different shards while nodes are killed and paused. The
//! total is always right, no acknowledged transfer is lost, none is applied partly or twice, and a dead
//! coordinator's locks are released without it.

use crate::common;
use crate::common::{Client, Dir, Node, Ports, cluster, exclusive, request, run, wait_for};
use base::Rng;
use resp::Frame;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// The number of accounts. Without hash tags they are on different shards.
const ACCOUNTS: usize = 12;
/// The initial balance of each.
const CAPITAL: i64 = 1_000;
/// Clients that transfer money, two per node.
const TELLERS: usize = 6;
/// Clients that check the total, one per node.
const AUDITORS: usize = 3;
/// How long a paused node stays paused, so that the others have given up on it when it comes back.
const PAUSE: Duration = Duration::from_secs(4);

fn account(number: usize) -> String {
    format!("account:{number}")
}

fn accounts() -> Vec<String> {
    (0..ACCOUNTS).map(account).collect()
}

/// The key that counts a teller's transfers. Each transfer increments it, on one more shard.
fn journal(teller: usize) -> String {
    format!("journal:{teller}")
}

/// A worker's outcome counts.
#[derive(Debug, Default)]
struct Outcomes {
    done: AtomicU64,
    unknown: AtomicU64,
    rejected: AtomicU64,
    /// Transfers that WATCH aborted.
    conflicts: AtomicU64,
}

struct Worker {
    outcomes: Arc<Outcomes>,
    thread: JoinHandle<()>,
}

/// The outcome of one attempt.
enum Attempt {
    Done,
    Conflict,
    Rejected,
    /// The transaction may have been executed.
    Unknown,
}

fn work(
    ports: &[u16],
    home: usize,
    stop: &Arc<AtomicBool>,
    mut step: impl FnMut(&mut Client) -> std::io::Result<Attempt> + Send + 'static,
) -> Worker {
    let (ports, stop) = (ports.to_vec(), stop.clone());
    let outcomes = Arc::new(Outcomes::default());
    let kept = outcomes.clone();
    let thread = std::thread::spawn(move || {
        let (mut host, mut client) = (home, None);
        while !stop.load(Ordering::Relaxed) {
            let Some(connected) = &mut client else {
                client = Client::try_connect(ports[host]).ok();
                match &client {
                    Some(client) => client.set_timeout(Duration::from_secs(8)),
                    None => {
                        host = (host + 1) % ports.len();
                        std::thread::yield_now();
                    }
                }
                continue;
            };
            let count = match step(connected) {
                Ok(Attempt::Done) => &outcomes.done,
                Ok(Attempt::Conflict) => &outcomes.conflicts,
                Ok(Attempt::Rejected) => &outcomes.rejected,
                Ok(Attempt::Unknown) => &outcomes.unknown,
                Err(_) => {
                    client = None;
                    host = (host + 1) % ports.len();
                    &outcomes.unknown
                }
            };
            count.fetch_add(1, Ordering::Relaxed);
        }
    });
    Worker { outcomes: kept, thread }
}

/// Sends these commands as a pipeline and waits for all replies.
fn call_all(client: &mut Client, commands: &[Vec<String>]) -> std::io::Result<Vec<Frame>> {
    let bytes =
        commands.iter().flat_map(|args| request(&args.iter().map(String::as_str).collect::<Vec<_>>()));
    client.send(&bytes.collect::<Vec<u8>>())?;
    let reply = |_| client.reply()?.ok_or_else(|| std::io::ErrorKind::UnexpectedEof.into());
    commands.iter().map(reply).collect()
}

fn to_command(of: &[&str]) -> Vec<String> {
    of.iter().map(|word| (*word).to_string()).collect()
}

/// Classifies a transaction by the reply to its EXEC.
fn classify_exec(replies: &[Frame], commands: usize) -> Attempt {
    match replies.last() {
        Some(Frame::Array(done)) => {
            assert_eq!(done.len(), commands, "a transaction was answered by half: {replies:?}");
            let failed = done.iter().find(|reply| matches!(reply, Frame::Error(_)));
            assert!(failed.is_none(), "a command failed in a transaction: {failed:?}");
            Attempt::Done
        }
        Some(Frame::Null | Frame::NullArray) => Attempt::Conflict,
        Some(Frame::Error(text)) if text.starts_with(b"UNKNOWN") => Attempt::Unknown,
        Some(Frame::Error(text)) => {
            let known = [&b"TRYAGAIN"[..], b"NOQUORUM", b"LOADING", b"EXECABORT", b"ERR EXEC without MULTI"];
            let text_shown = String::from_utf8_lossy(text);
            assert!(known.iter().any(|word| text.starts_with(word)), "EXEC was answered {text_shown}");
            Attempt::Rejected
        }
        other => panic!("EXEC was answered {other:?}"),
    }
}

/// MULTI is sent alone first: if it were rejected, pipelined commands would run outside a transaction.
fn begin(client: &mut Client) -> std::io::Result<bool> {
    Ok(!matches!(client.try_call(&["MULTI"])?, Frame::Error(_)))
}

/// Moves a random amount between two accounts and increments the journal: blindly, or after a read under
/// WATCH.
fn transfer(client: &mut Client, teller: usize, rng: &mut Rng) -> std::io::Result<Attempt> {
    let from = rng.below(ACCOUNTS as u64) as usize;
    let to = (from + 1 + rng.below(ACCOUNTS as u64 - 1) as usize) % ACCOUNTS;
    let (from, to, amount) = (account(from), account(to), rng.between(1, 20) as i64);
    let mut commands = if rng.chance(1, 3) {
        let reads =
            call_all(client, &[to_command(&["WATCH", &from, &to]), to_command(&["MGET", &from, &to])])?;
        let balances = match &reads[..] {
            [Frame::Simple(_), Frame::Array(balances)] => numbers(balances),
            _ => None,
        };
        let Some([first, second]) = balances.as_deref() else {
            client.try_call(&["UNWATCH"])?;
            return Ok(Attempt::Rejected);
        };
        vec![
            to_command(&["SET", &from, &(first - amount).to_string()]),
            to_command(&["SET", &to, &(second + amount).to_string()]),
        ]
    } else {
        let amount = amount.to_string();
        vec![to_command(&["DECRBY", &from, &amount]), to_command(&["INCRBY", &to, &amount])]
    };
    if !begin(client)? {
        client.try_call(&["UNWATCH"])?;
        return Ok(Attempt::Rejected);
    }
    commands.extend([to_command(&["INCR", &journal(teller)]), to_command(&["EXEC"])]);
    let replies = call_all(client, &commands)?;
    Ok(classify_exec(&replies, commands.len() - 1))
}

/// Checks the total of all accounts, read by MGET or in a transaction.
fn audit(client: &mut Client, rng: &mut Rng) -> std::io::Result<Attempt> {
    let names = accounts();
    let seen = if rng.chance(1, 2) {
        let mut mget = vec!["MGET"];
        mget.extend(names.iter().map(String::as_str));
        client.try_call(&mget)?
    } else {
        if !begin(client)? {
            return Ok(Attempt::Rejected);
        }
        let mut gets: Vec<Vec<String>> = names.iter().map(|name| to_command(&["GET", name])).collect();
        gets.push(to_command(&["EXEC"]));
        let mut replies = call_all(client, &gets)?;
        replies.pop().unwrap_or(Frame::Null)
    };
    match seen {
        Frame::Array(balances) => {
            let balances =
                numbers(&balances).unwrap_or_else(|| panic!("an account holds no number: {balances:?}"));
            let sum: i64 = balances.iter().sum();
            assert_eq!(sum, ACCOUNTS as i64 * CAPITAL, "half a transfer was seen: {balances:?}");
            Ok(Attempt::Done)
        }
        Frame::Error(_) => Ok(Attempt::Rejected),
        other => panic!("the accounts were answered {other:?}"),
    }
}

fn numbers(frames: &[Frame]) -> Option<Vec<i64>> {
    let number = |frame: &Frame| match frame {
        Frame::Bulk(text) => std::str::from_utf8(text).ok()?.parse().ok(),
        _ => None,
    };
    frames.iter().map(number).collect()
}

/// Waits until every worker has had another success.
fn wait_success(workers: &[Worker]) {
    let before: Vec<u64> =
        workers.iter().map(|worker| worker.outcomes.done.load(Ordering::Relaxed)).collect();
    for (worker, before) in workers.iter().zip(before) {
        assert!(!worker.thread.is_finished(), "a worker has seen something that must not be");
        wait_for("a worker's success", || {
            (worker.thread.is_finished() || worker.outcomes.done.load(Ordering::Relaxed) > before)
                .then_some(())
        });
    }
}

/// Writes every account through this node. How soon that succeeds is checked in virtual time, by `node`'s
/// tests in `world/recovery.rs`.
fn wait_unlocked(node: &Node) {
    let mut client = node.client();
    for name in accounts() {
        wait_for("an account can be changed", || {
            matches!(client.call(&["INCRBY", &name, "0"]), Frame::Integer(_)).then_some(())
        });
    }
}

#[test]
fn cross_shard_transfers_stay_atomic_under_kills_and_pauses() {
    let _exclusive = exclusive();
    let dir = Dir::new("transfers");
    let mut nodes = cluster(&dir, 3);
    let mut first_node = nodes[0].client();
    let capital = CAPITAL.to_string();
    let mut mset = vec!["MSET"];
    let names = accounts();
    mset.extend(names.iter().flat_map(|name| [name.as_str(), capital.as_str()]));
    assert_eq!(first_node.call(&mset), common::ok());

    let ports: Vec<u16> = nodes.iter().map(|node| node.ports.client).collect();
    let stop = Arc::new(AtomicBool::new(false));
    let tellers: Vec<Worker> = (0..TELLERS)
        .map(|teller| {
            let mut rng = Rng::new(teller as u64 + 1);
            work(&ports, teller % 3, &stop, move |client| transfer(client, teller, &mut rng))
        })
        .collect();
    let auditors: Vec<Worker> = (0..AUDITORS)
        .map(|auditor| {
            let mut rng = Rng::new(auditor as u64 + 100);
            work(&ports, auditor % 3, &stop, move |client| audit(client, &mut rng))
        })
        .collect();
    wait_success(&tellers);
    wait_success(&auditors);

    for victim in 0..3 {
        let other = (victim + 1) % 3;
        nodes[victim].kill();
        wait_unlocked(&nodes[other]);
        wait_success(&tellers);
        nodes[victim] = Node::start(nodes[victim].ports, &["--dir", &dir.at(&victim.to_string())]);
        nodes[victim].wait_ready();
        wait_success(&auditors);
    }
    for victim in [0, 2] {
        let since = Instant::now();
        nodes[victim].pause();
        wait_unlocked(&nodes[(victim + 1) % 3]);
        std::thread::sleep(PAUSE.saturating_sub(since.elapsed()));
        nodes[victim].resume();
        wait_success(&tellers);
        wait_success(&auditors);
    }
    stop.store(true, Ordering::Relaxed);
    let outcomes: Vec<Arc<Outcomes>> = tellers.iter().map(|worker| worker.outcomes.clone()).collect();
    let audits: u64 = auditors.iter().map(|worker| worker.outcomes.done.load(Ordering::Relaxed)).sum();
    for worker in tellers.into_iter().chain(auditors) {
        worker.thread.join().expect("it has seen nothing that must not be");
    }

    for node in &nodes {
        let mut client = node.client();
        wait_for("the last sum", || {
            audit(&mut client, &mut Rng::new(7))
                .is_ok_and(|attempt| matches!(attempt, Attempt::Done))
                .then_some(())
        });
        for (teller, outcomes) in outcomes.iter().enumerate() {
            let count = |of: &AtomicU64| of.load(Ordering::Relaxed);
            let (done, unknown) = (count(&outcomes.done), count(&outcomes.unknown));
            let Frame::Bulk(text) = client.call(&["GET", &journal(teller)]) else { panic!("no journal") };
            let written: u64 = String::from_utf8_lossy(&text).parse().expect("it is a number");
            assert!(
                (done..=done + unknown).contains(&written),
                "teller {teller} was told of {done} transfers, doesn't know of {unknown}, and {written} were made"
            );
        }
    }
    let total = |of: fn(&Outcomes) -> &AtomicU64| -> u64 {
        outcomes.iter().map(|outcomes| of(outcomes).load(Ordering::Relaxed)).sum()
    };
    println!(
        "{} transfers, {} stopped by others' changes, {} refused, {} of unknown fate; {audits} sums, all right",
        total(|outcomes| &outcomes.done),
        total(|outcomes| &outcomes.conflicts),
        total(|outcomes| &outcomes.rejected),
        total(|outcomes| &outcomes.unknown),
    );
}

/// An export during transfers contains each transfer atomically: the total is right, whichever node it came
/// from. With four nodes, none has every shard.
#[test]
fn an_export_is_a_point_in_time_snapshot_of_all_shards() {
    let _exclusive = exclusive();
    let dir = Dir::new("one-moment");
    let nodes = cluster(&dir, 4);
    for node in &nodes[..3] {
        common::wait_for("it has given up a quarter of its copies", || {
            (node.log().matches("is wanted no longer and was removed").count() == 4).then_some(())
        });
    }
    let (names, capital) = (accounts(), CAPITAL.to_string());
    let mut mset = vec!["MSET"];
    mset.extend(names.iter().flat_map(|name| [name.as_str(), capital.as_str()]));
    assert_eq!(nodes[0].client().call(&mset), common::ok());
    let ports: Vec<u16> = nodes.iter().map(|node| node.ports.client).collect();
    let stop = Arc::new(AtomicBool::new(false));
    let tellers: Vec<Worker> = (0..TELLERS)
        .map(|teller| {
            let mut rng = Rng::new(teller as u64 + 1);
            work(&ports, teller % 3, &stop, move |client| transfer(client, teller, &mut rng))
        })
        .collect();

    let mut reader = Node::start(Ports::free(), &["--dir", &dir.at("reader")]);
    reader.wait_ready();
    let address = |node: &Node| format!("127.0.0.1:{}", node.ports.client);
    let mut seen = Vec::new();
    for round in 0..9 {
        wait_success(&tellers);
        let file = dir.at(&format!("{round}.rdb"));
        let output = run(&["export", "--addr", &address(&nodes[round % 3]), &file]);
        assert_eq!(output.code, Some(0), "{}", output.err);
        let output = run(&["import", "--addr", &address(&reader), "--replace", &file]);
        assert_eq!(output.code, Some(0), "{}", output.err);
        let mut mget = vec!["MGET"];
        mget.extend(names.iter().map(String::as_str));
        let Frame::Array(balances) = reader.client().call(&mget) else { panic!("they were imported") };
        let balances = numbers(&balances).expect("accounts hold numbers");
        assert_eq!(
            balances.iter().sum::<i64>(),
            ACCOUNTS as i64 * CAPITAL,
            "half a transfer is in the file: {balances:?}"
        );
        seen.push(balances);
    }
    seen.dedup();
    assert_eq!(seen.len(), 9, "money was moved between any two files");
    stop.store(true, Ordering::Relaxed);
    for teller in tellers {
        teller.thread.join().expect("it saw nothing wrong");
    }
}

#[test]
fn export_names_what_it_leaves_out_picks_its_version_and_writes_to_standard_output() {
    let _exclusive = exclusive();
    let dir = Dir::new("export-command");
    let nodes = common::cluster_with(&dir, 2, &["--shards", "2"], |_| {});
    let address = |node: &Node| format!("127.0.0.1:{}", node.ports.client);
    let (first, second) = (address(&nodes[0]), address(&nodes[1]));
    let mut client = nodes[1].client();
    assert_eq!(client.call(&["HSET", "hash", "field", "value"]), Frame::Integer(1));
    client.call(&["HEXPIRE", "hash", "3600", "FIELDS", "1", "field"]);
    assert_eq!(client.call(&["DATABASE", "CREATE", "cache", "MODE", "local"]), Frame::Integer(16));
    assert_eq!(client.call(&["SELECT", "cache"]), common::ok());
    assert_eq!(client.call(&["SET", "private", "1"]), common::ok());

    let whole = common::sihai(&["export", "--addr", &second, "-"]).output().expect("it runs");
    let report = String::from_utf8_lossy(&whole.stderr);
    assert_eq!(whole.status.code(), Some(0), "{report}");
    assert!(report.starts_with("2 keys are in standard output"), "{report}");
    let (data, checksum) = whole.stdout.split_last_chunk::<8>().expect("there is a file");
    assert!(data.starts_with(b"REDIS0012"));
    assert_eq!(keyspace::rdb::crc64(data), u64::from_le_bytes(*checksum), "nothing but the file is written");

    let file = dir.at("partial.rdb");
    let partial = run(&["export", "--addr", &first, &file]);
    assert_eq!(partial.code, Some(3), "{}", partial.err);
    assert!(partial.out.starts_with("1 key is in "), "{}", partial.out);
    let named = format!("database 16 ('cache'), which is local to node 2 ({second})");
    assert!(partial.err.contains(&named), "{}", partial.err);

    let too_old = run(&["export", "--addr", &second, "--rdb-version", "11", &dir.at("old.rdb")]);
    assert_eq!(too_old.code, Some(1));
    assert!(too_old.err.contains("fields of hashes expire"), "{}", too_old.err);
}
