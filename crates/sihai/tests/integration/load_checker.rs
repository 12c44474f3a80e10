//! Tests of the checker in `common::load`: it detects and names each injected violation, and passes a correct
//! server.

use crate::common;
use crate::common::load::Load;
use base::OrdMap;
use resp::{Limits, Progress, Reader};
use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex};

/// The violation that the server commits once, after some correct replies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// No violation.
    None,
    /// A write is acknowledged but not executed.
    LosesWrite,
    /// A write is rejected as not executed, but executed.
    ExecutesRejectedWrite,
    /// A read returns a stale value.
    ReadsStale,
    /// An increment repeats an earlier result.
    RepeatsCount,
    /// An increment is acknowledged, then lost.
    LosesCount,
    /// An increment is applied twice and acknowledged once.
    CountsTwice,
    /// An error with an unexpected code.
    InventsError,
    /// A command never gets a reply.
    Hangs,
}

/// A single-node mock server, with a thread for each client.
struct FaultyServer {
    port: u16,
    data: Arc<Mutex<Data>>,
}

struct Data {
    fault: Fault,
    values: OrdMap<Vec<u8>, i64>,
    counts: OrdMap<Vec<u8>, u32>,
    /// The number of injected faults.
    injected: u32,
    /// The number of commands since the fault, or since the start.
    commands_since: u32,
}

/// The number of correct replies to a command before the fault, so that there is a history to violate.
const CORRECT_REPLIES: u32 = 20;
/// How many commands the clients get to notice the fault, before they are stopped for the final check.
const COMMANDS_TO_NOTICE: u32 = 300;

impl FaultyServer {
    fn start(fault: Fault) -> Self {
        let listener = TcpListener::bind(("127.0.0.1", 0)).expect("there is a free port");
        let port = listener.local_addr().expect("it has an address").port();
        let data =
            Data { fault, values: OrdMap::new(), counts: OrdMap::new(), injected: 0, commands_since: 0 };
        let data = Arc::new(Mutex::new(data));
        let shared = data.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let (stream, data) = (stream.expect("it can be accepted"), shared.clone());
                std::thread::spawn(move || serve(stream, &data));
            }
        });
        Self { port, data }
    }

    fn injected(&self) -> u32 {
        self.data.lock().expect("nobody panics with it").injected
    }
}

/// Serves one client until it disconnects.
fn serve(mut stream: TcpStream, data: &Mutex<Data>) {
    let mut reader = Reader::new(Limits::default());
    let (mut input, mut chunk) = (Vec::new(), [0; 4096]);
    loop {
        while let Ok(Progress::Command { consumed }) = reader.next(&input) {
            let args: Vec<Vec<u8>> = reader.args(&input).map(<[u8]>::to_vec).collect();
            input.drain(..consumed);
            let reply = data.lock().expect("nobody panics with it").handle_command(&args);
            if reply.is_some_and(|reply| stream.write_all(reply.as_bytes()).is_err()) {
                return;
            }
        }
        match stream.read(&mut chunk) {
            Ok(0) | Err(_) => return,
            Ok(count) => input.extend_from_slice(&chunk[..count]),
        }
    }
}

impl Data {
    /// The reply, unless it is withheld.
    fn handle_command(&mut self, args: &[Vec<u8>]) -> Option<String> {
        let (name, key) = (&args[0][..], &args[1]);
        let count = self.counts.entry(name.to_vec()).or_default();
        *count += 1;
        let is_counter = key.starts_with(b"counter:");
        let concerned = match self.fault {
            Fault::None => false,
            Fault::LosesWrite | Fault::ExecutesRejectedWrite => name == b"SET",
            // The latest increments may still be unacknowledged, so go far enough back.
            Fault::ReadsStale => name == b"GET" && is_counter && self.values.get(key) > Some(&10),
            Fault::RepeatsCount | Fault::LosesCount | Fault::CountsTwice => name == b"INCR",
            Fault::InventsError | Fault::Hangs => true,
        };
        let fault = if concerned && *count > CORRECT_REPLIES && self.injected == 0 {
            self.fault
        } else {
            Fault::None
        };
        self.injected += u32::from(fault != Fault::None);
        self.commands_since = if fault == Fault::None { self.commands_since + 1 } else { 0 };
        let value = self.values.get(key).copied();
        let reply = match (name, fault) {
            (_, Fault::InventsError) => "-ERR something else\r\n".to_string(),
            (b"SET", _) => {
                let text = String::from_utf8_lossy(&args[2]);
                if fault != Fault::LosesWrite {
                    self.values.insert(key.clone(), text.parse().expect("the load writes numbers"));
                }
                let rejection = "-TRYAGAIN not executed\r\n";
                if fault == Fault::ExecutesRejectedWrite { rejection } else { "+OK\r\n" }.to_string()
            }
            (b"INCR", _) => {
                let before = value.unwrap_or(0);
                let (answered, after) = match fault {
                    Fault::RepeatsCount => (before, before),
                    Fault::LosesCount => (before + 1, before),
                    Fault::CountsTwice => (before + 1, before + 2),
                    _ => (before + 1, before + 1),
                };
                self.values.insert(key.clone(), after);
                format!(":{answered}\r\n")
            }
            (b"GET", Fault::ReadsStale) => bulk(1),
            (b"GET", _) => value.map_or("$-1\r\n".to_string(), bulk),
            (other, _) => panic!("the load sends no {}", String::from_utf8_lossy(other)),
        };
        (fault != Fault::Hangs).then_some(reply)
    }
}

fn bulk(value: i64) -> String {
    let text = value.to_string();
    format!("${}\r\n{text}\r\n", text.len())
}

/// The violation that the clients report for a server with this fault, if any.
fn violation_for(fault: Fault) -> Option<String> {
    let server = FaultyServer::start(fault);
    let result = catch_unwind(AssertUnwindSafe(|| {
        let load = Load::start_at(vec![server.port], 3);
        common::wait_for("something to judge", || {
            let data = server.data.lock().expect("nobody panics with it");
            let is_injected = fault == Fault::None || data.injected > 0;
            (load.has_failed() || (is_injected && data.commands_since >= COMMANDS_TO_NOTICE)).then_some(())
        });
        load.finish_at(&[server.port]);
    }));
    assert_eq!(server.injected() > 0, fault != Fault::None, "{fault:?} was told");
    let panic = result.err()?;
    let text = panic.downcast_ref::<String>().cloned();
    Some(
        text.or_else(|| panic.downcast_ref::<&str>().map(ToString::to_string))
            .expect("a panic says something"),
    )
}

#[test]
fn a_correct_server_passes() {
    assert_eq!(violation_for(Fault::None), None);
}

/// The clients must report one of these messages, depending on which check meets the fault first.
fn assert_detected(fault: Fault, messages: &[&str]) {
    let violation = violation_for(fault).unwrap_or_else(|| panic!("nobody noticed: {fault:?}"));
    assert!(messages.iter().any(|message| violation.contains(message)), "{fault:?}: {violation}");
}

#[test]
fn an_acknowledged_write_that_is_lost_is_noticed() {
    assert_detected(Fault::LosesWrite, &["acknowledged and lost"]);
}

#[test]
fn a_rejected_write_that_was_executed_is_noticed() {
    assert_detected(Fault::ExecutesRejectedWrite, &["refused and executed"]);
}

#[test]
fn a_stale_read_is_noticed() {
    assert_detected(Fault::ReadsStale, &["stale: port"]);
}

#[test]
fn a_count_that_is_repeated_is_noticed() {
    assert_detected(Fault::RepeatsCount, &["after somebody had seen", "twice"]);
}

#[test]
fn a_count_that_is_lost_is_noticed() {
    assert_detected(Fault::LosesCount, &["after somebody had seen", "stale: port", "twice"]);
}

#[test]
fn a_count_that_was_done_twice_is_noticed() {
    assert_detected(Fault::CountsTwice, &["acknowledged and 0 uncertain counts"]);
}

#[test]
fn an_unexpected_error_is_noticed() {
    assert_detected(Fault::InventsError, &["an unexpected error"]);
}

#[test]
fn a_missing_reply_is_noticed() {
    assert_detected(Fault::Hangs, &["no answer within"]);
}
