//! Sending keys, also to nodes that are slow or fail transiently.

use super::following::{Replica, in_a_minute, origin};
use super::{Fixture, file_of, key, string};
use crate::common::{run, sihai, wait_for};
use base::UnixMillis;
use base::database::streams::{Fields, GroupInfo, PendingEntry, StreamId, StreamInfo};
use keyspace::rdb::file::Key;
use keyspace::rdb::{ConsumerValue, GroupValue, StreamValue, Value};
use rustix::process::{Pid, Signal, kill_process};
use sihai::endpoint::Endpoint;
use sihai::gateways::Gateways;
use sihai::load::Counts;
use sihai::load::held::HeldValue;
use sihai::load::sender::{Batch, Existing, SenderPool, Target, normalize};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::Stdio;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The next command of a client; `None` after a disconnect.
pub fn command(reader: &mut BufReader<TcpStream>) -> Option<Vec<String>> {
    let mut line = String::new();
    reader.read_line(&mut line).ok().filter(|count| *count > 0)?;
    let count: usize = line.trim().strip_prefix('*').and_then(|count| count.parse().ok()).expect("a command");
    let mut args = Vec::new();
    for _ in 0..count {
        line.clear();
        reader.read_line(&mut line).ok()?;
        let length: usize = line.trim()[1..].parse().expect("a length");
        let mut word = vec![0; length + 2];
        reader.read_exact(&mut word).ok()?;
        args.push(String::from_utf8_lossy(&word[..length]).into_owned());
    }
    Some(args)
}

/// Serves every connection with `handler`, each on its own thread, until the test ends.
pub fn serve_others(listener: TcpListener, handler: impl Fn(&[String]) -> String + Send + Sync + 'static) {
    let handler = Arc::new(handler);
    std::thread::spawn(move || {
        for stream in listener.incoming().map_while(Result::ok) {
            let handler = handler.clone();
            std::thread::spawn(move || {
                let mut reader = BufReader::new(stream.try_clone().expect("it is open"));
                let mut stream = stream;
                while let Some(args) = command(&mut reader) {
                    if stream.write_all(handler(&args).as_bytes()).is_err() {
                        return;
                    }
                }
            });
        }
    });
}

/// Starts a mock node and returns its address.
fn mock_node(handler: impl Fn(&[String]) -> String + Send + Sync + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let address = listener.local_addr().expect("it is bound").to_string();
    serve_others(listener, handler);
    address
}

/// Sends one key to a node.
fn send(address: &str, key: &Key, resumed: bool) -> Result<Counts, String> {
    let (gateways, credentials) = (Gateways::only(Endpoint::unchecked(address)), Default::default());
    let target = Target { address: address.into(), gateways, credentials, existing: Existing::Fail, resumed };
    let mut pool = SenderPool::new(&target, 1).expect("a thread begins");
    assert!(pool.send(Batch { number: 0, database: 0, keys: vec![key.clone().map(HeldValue::Whole)] }));
    pool.finish();
    pool.wait_result().expect("something comes of it").outcome.map_err(String::from)
}

/// A stream of more than one chunk, with this many entries after the first.
fn long_stream(entries: u64) -> Key {
    let id = |ms| StreamId { ms, sequence: 0 };
    let long = vec![b'x'; 8 << 20];
    let short = (2..entries + 2).map(|ms| (id(ms), Fields::pack(&[b"f", b"v"])));
    let pending =
        PendingEntry { consumer: Some(b"c"[..].into()), delivered_at: UnixMillis(5), deliveries: 3 };
    let group = GroupValue {
        name: b"g".to_vec(),
        info: GroupInfo { last_delivered: id(2), entries_read: Some(2) },
        consumers: vec![ConsumerValue { name: b"c".to_vec(), seen_at: UnixMillis(7), active_at: None }],
        pending: vec![(id(2), pending)],
    };
    let stream = StreamValue {
        entries: std::iter::once((id(1), Fields::pack(&[b"f", &long]))).chain(short).collect(),
        info: StreamInfo { last_id: id(entries + 1), max_deleted_id: id(0), entries_added: entries + 1 },
        groups: vec![group],
        ..StreamValue::default()
    };
    key(0, "stream", Value::Stream(stream))
}

#[test]
fn entries_of_a_long_stream_are_pipelined() {
    let entries = 100;
    let waiting = AtomicU64::new(0);
    let address = mock_node(move |args| match &args[0][..] {
        // The long first entry is sent alone. No other gets a reply until all have arrived.
        "XADD" if args[2] == "1-0" => "+OK\r\n".into(),
        "XLEN" => format!(":{}\r\n", entries + 1),
        "XADD" if waiting.fetch_add(1, Ordering::SeqCst) + 1 < entries => String::new(),
        "XADD" => "+OK\r\n".repeat(entries as usize),
        _ => "+OK\r\n".into(),
    });
    assert_eq!(send(&address, &long_stream(entries), false).map(|counts| counts.imported), Ok(1));
}

#[test]
fn a_large_key_that_has_lost_chunks_does_not_get_its_name() {
    let received = Arc::new(Mutex::new(Vec::new()));
    let recorded = received.clone();
    let address = mock_node(move |args| {
        recorded.lock().expect("nobody panics with it").push(args[0].clone());
        if args[0] == "LLEN" { ":2\r\n".into() } else { "+OK\r\n".into() }
    });
    let list = key(0, "list", Value::List(vec![vec![b'x'; 1 << 20]; 9]));
    let error = send(&address, &list, false).expect_err("the list is incomplete");
    assert!(error.contains("has arrived with a length of 2 instead of 9"), "{error}");
    let mut received = received.lock().expect("nobody panics with it").clone();
    received.dedup();
    let staged = received.split_off(received.len() - 7);
    assert_eq!(staged, ["DEL", "EXISTS", "RPUSH", "PEXPIRE", "RPUSH", "LLEN", "DEL"]);
}

#[test]
fn a_resumed_import_recognizes_a_long_stream() {
    let fixture = Fixture::new("import-stream");
    let stream = long_stream(5000);
    for resumed in [false, true] {
        assert_eq!(send(&fixture.address, &stream, resumed).map(|counts| counts.imported), Ok(1));
    }
    assert!(send(&fixture.address, &long_stream(4999), true).is_err(), "another one is there");
}

#[test]
fn a_long_stream_keeps_pending_entries_that_were_trimmed_or_deleted() {
    let fixture = Fixture::new("import-trimmed");
    let id = |ms| StreamId { ms, sequence: 0 };
    // A consumer with a name of 9 MB leaves no room for the pending entries in the stream's first command.
    for (name, deleted, consumer_bytes) in
        [("trimmed", vec![], 9 << 20), ("deleted", vec![3, 6], 9 << 20), ("framed", vec![3, 6], 2)]
    {
        let Value::Stream(mut stream) = long_stream(5).value else { panic!("it is a stream") };
        stream.entries.retain(|(at, _)| !deleted.contains(&at.ms));
        stream.info.max_deleted_id = id(deleted.last().copied().unwrap_or(0));
        stream.info.entries_added += 2;
        let idle =
            ConsumerValue { name: vec![b'd'; consumer_bytes], seen_at: UnixMillis(7), active_at: None };
        stream.groups[0].consumers.push(idle);
        let pending = stream.groups[0].pending[0].1.clone();
        let trimmed = [1, 2].map(|sequence| StreamId { ms: 0, sequence });
        stream.groups[0].pending =
            trimmed.into_iter().chain((2..=6).map(id)).map(|at| (at, pending.clone())).collect();
        let key = key(0, name, Value::Stream(stream));
        assert_eq!(send(&fixture.address, &key, false).map(|counts| counts.imported), Ok(1));
        let dump = fixture.call(&["DUMP", name]);
        let copy = keyspace::rdb::read_dump(dump.as_bytes().expect("it is there")).expect("it is a dump");
        let (Value::Stream(copy), Value::Stream(stream)) = (normalize(copy), normalize(key.value)) else {
            panic!("they are streams")
        };
        assert_eq!((copy.info, &copy.groups[0].pending), (stream.info, &stream.groups[0].pending), "{name}");
        assert!(copy.groups == stream.groups, "{name}: the groups differ");
        assert!(copy.entries == stream.entries, "{name}: the entries differ");
    }
}

#[test]
fn transient_errors_do_not_end_following() {
    let received = Arc::new(Mutex::new(Vec::new()));
    let (recorded, failures) = (received.clone(), AtomicU64::new(0));
    let address = mock_node(move |args| {
        recorded.lock().expect("nobody panics with it").push(args.join(" "));
        match &args[0][..] {
            "PEXPIREAT" if failures.fetch_add(1, Ordering::SeqCst) == 0 => {
                return "-TRYAGAIN the shard has just got another leader\r\n".into();
            }
            _ => {}
        }
        "+OK\r\n".into()
    });
    let soon = in_a_minute();
    let file = file_of(&[Key { expires_at: Some(soon), ..key(0, "lock", string("v")) }]);
    let (url, served) = origin(|| file, |_| {}, None);
    let output = run(&["import", "--addr", &address, "--from", &url, "--follow"]);
    served.join().expect("it served");
    let received = received.lock().expect("nobody panics with it");
    let given = format!("PEXPIREAT lock {} XX", soon.0);
    assert_eq!(received.iter().filter(|it| **it == given).count(), 2, "{received:?}\n{}", output.err);
}

#[test]
fn an_import_survives_sigstop_while_awaiting_a_reply() {
    let (suspend, suspended) = std::sync::mpsc::channel();
    let suspended = Mutex::new(suspended);
    let address = mock_node(move |args| {
        if args[0] == "SET" {
            let importer = suspended.lock().expect("nobody panics with it").recv().expect("it has begun");
            for _ in 0..5 {
                for signal in [Signal::STOP, Signal::CONT] {
                    std::thread::sleep(Duration::from_millis(20));
                    kill_process(importer, signal).expect("it is ours");
                }
            }
        }
        "+OK\r\n".into()
    });
    let then = |replica: &mut Replica| replica.send(&["SET k v"]);
    let (url, _) = origin(|| file_of(&[]), then, None);
    let mut command = sihai(&["import", "--addr", &address, "--from", &url, "--follow"]);
    let importer = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("the binary runs");
    suspend.send(Pid::from_child(&importer)).expect("the node waits");
    let output = importer.wait_with_output().expect("it is ours").stderr;
    let output = String::from_utf8_lossy(&output);
    assert!(output.contains("its complete transactions are applied (1 command)"), "{output}");
}

/// A Redis disconnects a replica that is silent for a minute.
#[test]
fn the_origin_gets_acks_while_keys_are_in_flight() {
    let acked = Arc::new(AtomicBool::new(false));
    let observed_ack = acked.clone();
    let address = mock_node(move |args| {
        if args[0] == "RESTORE" {
            wait_for("word to the origin", || observed_ack.load(Ordering::SeqCst).then_some(()));
        }
        "+OK\r\n".into()
    });
    let then = move |replica: &mut Replica| {
        replica.receive();
        acked.store(true, Ordering::SeqCst);
    };
    let (url, served) = origin(|| file_of(&[key(0, "k", string("v"))]), then, None);
    let output = run(&["import", "--addr", &address, "--from", &url, "--follow"]);
    assert!(output.err.contains("hung up at offset 100"), "{}", output.err);
    served.join().expect("it served");
}

/// Imports these strings into a mock node that answers MSETNX with `reply`, and says that the key `b` exists.
/// Returns the result, and the names of the writes that the node has received.
fn send_strings(
    names: &[&str],
    existing: Existing,
    reply: &'static str,
) -> (Result<Counts, String>, Vec<String>) {
    let writes = Arc::new(Mutex::new(Vec::new()));
    let received = writes.clone();
    let address = mock_node(move |args| {
        if args[0].starts_with("MSET") || args[0] == "RESTORE" {
            received.lock().expect("nobody panics with it").push(args[0].clone());
        }
        match args[0].as_str() {
            "MSETNX" => reply.into(),
            "RESTORE" if args[1] == "b" => "-BUSYKEY Target key name already exists.\r\n".into(),
            "DUMP" => "-ERR the key is compared\r\n".into(),
            _ => "+OK\r\n".into(),
        }
    });
    let (gateways, credentials) = (Gateways::only(Endpoint::unchecked(&address)), Default::default());
    let target = Target { address, gateways, credentials, existing, resumed: false };
    let mut pool = SenderPool::new(&target, 1).expect("a thread begins");
    let keys = names.iter().map(|name| key(0, name, string("v")).map(HeldValue::Whole)).collect();
    assert!(pool.send(Batch { number: 0, database: 0, keys }));
    pool.finish();
    let outcome = pool.wait_result().expect("something comes of it").outcome.map_err(String::from);
    let writes = writes.lock().expect("nobody panics with it").clone();
    (outcome, writes)
}

#[test]
fn strings_are_written_together_and_restored_one_by_one_if_that_fails() {
    let counts = |(outcome, writes): (Result<Counts, String>, Vec<String>)| {
        let counts = outcome.expect("the batch succeeds");
        (counts.imported, counts.kept, writes.join(" "))
    };
    assert_eq!(counts(send_strings(&["a", "b"], Existing::Fail, ":1\r\n")), (2, 0, "MSETNX".into()));
    assert_eq!(counts(send_strings(&["a", "b"], Existing::Replace, "")), (2, 0, "MSET".into()));
    for refusal in [":0\r\n", "-NOPERM no\r\n", "-TRYAGAIN later\r\n"] {
        let sent = send_strings(&["a", "b"], Existing::Keep, refusal);
        assert_eq!(counts(sent), (1, 1, "MSETNX RESTORE RESTORE".into()), "{refusal}");
    }
    let repeated = send_strings(&["a", "a"], Existing::Fail, ":1\r\n");
    assert_eq!(repeated.1, ["RESTORE", "RESTORE"]);
}

#[test]
fn strings_are_compared_only_if_their_write_has_an_unknown_outcome() {
    for (reply, phrase) in [("-UNKNOWN outcome\r\n", "the key is compared"), (":0\r\n", "exists already")] {
        let error = send_strings(&["a", "b"], Existing::Fail, reply).0.expect_err("the key b exists");
        assert!(error.contains(phrase), "{error}");
    }
}
