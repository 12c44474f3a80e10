//! Clients that write, increment and read through all nodes during faults, and check every reply:
//!
//! - Acknowledged writes are present at the end; writes rejected as not executed are absent.
//! - A counter never repeats a value, and no read or increment returns less than any client had seen before
//!   it was sent. (INCR only grows, so this also holds for commands that were executed late.)
//! - A counter's final value is its acknowledged increments, plus at most the uncertain ones.
//! - Every command gets a reply: none hangs.

use super::{Client, Node, WAIT_TIMEOUT, bulk, is_rejection, ok, request, wait_for};
use base::{OrdMap, OrdSet};
use resp::Frame;
use std::panic::resume_unwind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU32, AtomicU64, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// The hang timeout for a mock server in the test's own process, which has no disk or peers.
pub const MOCK_REPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// The number of shared counters. Their keys are on different shards.
const COUNTERS: usize = 6;
/// The pause between a client's commands, so that the load doesn't overload the nodes.
const PAUSE: Duration = Duration::from_millis(2);
/// The backoff after an error or a failed connection.
const RETRY: Duration = Duration::from_millis(10);

fn ports_of(nodes: &[Node]) -> Vec<u16> {
    nodes.iter().map(|node| node.ports.client).collect()
}

fn counter_name(counter: usize) -> String {
    format!("counter:{counter}")
}

/// State shared by all clients.
struct Shared {
    ports: Vec<u16>,
    /// When a command counts as hung.
    deadline: Duration,
    stop: AtomicBool,
    /// Incremented to send every client back to its home node.
    round: AtomicU32,
    /// The highest value of each counter that any client has seen.
    seen: [AtomicI64; COUNTERS],
    /// Successes of each client.
    successes: Vec<AtomicU64>,
}

/// The running clients.
pub struct Load {
    shared: Arc<Shared>,
    clients: Vec<JoinHandle<Record>>,
}

/// One client's history.
#[derive(Default)]
struct Record {
    home: usize,
    successes: usize,
    acknowledged: Vec<u32>,
    rejected: Vec<u32>,
    counted: Vec<(usize, i64)>,
    /// Increments that may have been executed, by counter.
    uncertain: [i64; COUNTERS],
    /// The highest latency of a command that got a reply.
    slowest: Duration,
    /// Error counts by error code.
    errors: OrdMap<String, u32>,
}

/// The histories of all clients.
pub struct History {
    records: Vec<Record>,
}

/// The outcome of one command.
enum Outcome {
    Done(Frame),
    /// Not executed, according to the reply.
    Rejected,
    /// Perhaps executed.
    Uncertain,
}

impl Load {
    /// Starts `each` clients through every node.
    pub fn start(nodes: &[Node], each: usize) -> Self {
        let load = Self::spawn(ports_of(nodes), each, WAIT_TIMEOUT);
        load.wait_success(|_| true);
        load
    }

    /// The same against mock servers at these ports, without waiting for a success.
    pub fn start_at(ports: Vec<u16>, each: usize) -> Self {
        Self::spawn(ports, each, MOCK_REPLY_TIMEOUT)
    }

    fn spawn(ports: Vec<u16>, each: usize, deadline: Duration) -> Self {
        let count = ports.len() * each;
        let shared = Arc::new(Shared {
            ports,
            deadline,
            stop: AtomicBool::new(false),
            round: AtomicU32::new(0),
            seen: std::array::from_fn(|_| AtomicI64::new(0)),
            successes: (0..count).map(|_| AtomicU64::new(0)).collect(),
        });
        let clients = (0..count)
            .map(|number| {
                let shared = shared.clone();
                std::thread::spawn(move || Worker::new(shared, number).work())
            })
            .collect();
        Self { shared, clients }
    }

    /// Waits until each client whose node is `concerned` has had a success from now on.
    pub fn wait_success(&self, concerned: impl Fn(usize) -> bool) {
        // One reply may already have been in flight.
        self.wait_successes(2, concerned);
    }

    /// Waits until each client whose node is `concerned` has worked for a while, on all counters.
    pub fn wait_progress(&self, concerned: impl Fn(usize) -> bool) {
        self.wait_successes(100, concerned);
    }

    fn wait_successes(&self, wanted: u64, concerned: impl Fn(usize) -> bool) {
        let count = |number: usize| self.shared.successes[number].load(Ordering::SeqCst);
        let before: Vec<u64> = (0..self.shared.successes.len()).map(count).collect();
        let homes = self.shared.ports.len();
        wait_for("successes of all clients", || {
            self.assert_running();
            let has_enough = |(number, before): (usize, &u64)| {
                !concerned(number % homes) || count(number) >= before + wanted
            };
            before.iter().enumerate().all(has_enough).then_some(())
        });
    }

    /// Sends every client back to its home node, and waits for progress.
    pub fn next_round(&self) {
        self.shared.round.fetch_add(1, Ordering::SeqCst);
        self.wait_progress(|_| true);
    }

    /// Fails if a client has found a violation; that client has printed it.
    fn assert_running(&self) {
        assert!(!self.has_failed(), "a client gave up; it says why above");
    }

    /// Whether a client has found a violation.
    pub fn has_failed(&self) -> bool {
        self.clients.iter().any(JoinHandle::is_finished)
    }

    /// The highest value of each counter that any client has seen, with its key.
    pub fn seen(&self) -> Vec<(String, i64)> {
        let seen = self.shared.seen.iter().map(|seen| seen.load(Ordering::SeqCst));
        seen.enumerate().map(|(counter, seen)| (counter_name(counter), seen)).collect()
    }

    /// Stops the load, and checks the cluster's final state against the history through each of `nodes`.
    pub fn finish(self, nodes: &[Node]) -> History {
        self.finish_at(&ports_of(nodes))
    }

    /// The same through the servers at `ports`.
    pub fn finish_at(self, ports: &[u16]) -> History {
        self.shared.stop.store(true, Ordering::SeqCst);
        let results: Vec<_> = self.clients.into_iter().map(JoinHandle::join).collect();
        // Propagate a client's own panic message.
        let records =
            results.into_iter().map(|record| record.unwrap_or_else(|panic| resume_unwind(panic))).collect();
        let history = History { records };
        history.check(ports);
        history
    }
}

impl History {
    fn check(&self, ports: &[u16]) {
        let mut clients: Vec<Client> = ports.iter().map(|port| Client::connect(*port)).collect();
        for (number, record) in self.records.iter().enumerate() {
            let client = &mut clients[number % ports.len()];
            check_keys(
                client,
                number,
                &record.acknowledged,
                |n| bulk(&n.to_string()),
                "acknowledged and lost",
            );
            check_keys(client, number, &record.rejected, |_| Frame::Null, "refused and executed");
        }
        for counter in 0..COUNTERS {
            let mut values = OrdSet::new();
            for (_, value) in
                self.records.iter().flat_map(|record| &record.counted).filter(|(at, _)| *at == counter)
            {
                assert!(values.insert(*value), "counter {counter} has answered {value} twice");
            }
            let acknowledged = values.len() as i64;
            let uncertain: i64 = self.records.iter().map(|record| record.uncertain[counter]).sum();
            for client in &mut clients {
                let replies = read_all(client, &[counter_name(counter)]);
                let [Frame::Bulk(text)] = &replies[..] else { panic!("counter {counter} is {replies:?}") };
                let now: i64 = String::from_utf8_lossy(text).parse().expect("it is a number");
                assert!(
                    (acknowledged..=acknowledged + uncertain).contains(&now),
                    "counter {counter} is {now} after {acknowledged} acknowledged and {uncertain} uncertain counts"
                );
            }
        }
    }

    /// A one-line summary.
    pub fn summary(&self) -> String {
        let sum = |count: fn(&Record) -> usize| self.records.iter().map(count).sum::<usize>();
        let mut errors: OrdMap<&str, u32> = OrdMap::new();
        for (error, count) in self.records.iter().flat_map(|record| &record.errors) {
            *errors.entry(error).or_default() += count;
        }
        let slowest = self.records.iter().map(|record| record.slowest).max().unwrap_or_default();
        format!(
            "{} clients, {} successes ({} writes and {} counts acknowledged, {} writes refused), errors {errors:?}, slowest \
             answer {} ms",
            self.records.len(),
            sum(|record| record.successes),
            sum(|record| record.acknowledged.len()),
            sum(|record| record.counted.len()),
            sum(|record| record.rejected.len()),
            slowest.as_millis()
        )
    }
}

/// Reads keys of a client's writes in batches, and compares.
fn check_keys(
    client: &mut Client,
    number: usize,
    keys: &[u32],
    wanted: impl Fn(u32) -> Frame,
    otherwise: &str,
) {
    for part in keys.chunks(200) {
        let names: Vec<String> = part.iter().map(|n| write_name(number, *n)).collect();
        for (n, found) in part.iter().zip(read_all(client, &names)) {
            assert_eq!(found, wanted(*n), "{otherwise}: {}", write_name(number, *n));
        }
    }
}

/// The values of these keys. A rejection says nothing about a key and can come with any stall of the machine,
/// so the keys are read until each has a value; the first value is final.
fn read_all(client: &mut Client, keys: &[String]) -> Vec<Frame> {
    let mut values: Vec<Option<Frame>> = vec![None; keys.len()];
    let batch: Vec<u8> = keys.iter().flat_map(|key| request(&["GET", key])).collect();
    wait_for("the keys can be read", || {
        client.send(&batch).expect("the node answers");
        for result in &mut values {
            let reply = client.reply().expect("the node answers").expect("the node answers");
            if result.is_none() && !is_rejection(&reply) {
                *result = Some(reply);
            }
        }
        values.iter().cloned().collect()
    })
}

fn write_name(client: usize, n: u32) -> String {
    format!("write:{client}:{n}")
}

/// One client.
struct Worker {
    shared: Arc<Shared>,
    number: usize,
    at: usize,
    round: u32,
    connection: Option<Client>,
    record: Record,
}

impl Worker {
    fn new(shared: Arc<Shared>, number: usize) -> Self {
        let home = number % shared.ports.len();
        let record = Record { home, ..Record::default() };
        Self { shared, number, at: home, round: 0, connection: None, record }
    }

    fn work(mut self) -> Record {
        for n in 0u32.. {
            if self.shared.stop.load(Ordering::SeqCst) {
                break;
            }
            self.return_to_home_node();
            match n % 3 {
                0 => self.write(n),
                1 => self.count((n as usize / 3 + self.number) % COUNTERS),
                _ => self.read((n as usize / 3 + self.number) % COUNTERS),
            }
            std::thread::sleep(PAUSE);
        }
        self.record
    }

    /// Each round starts at the client's home node.
    fn return_to_home_node(&mut self) {
        let round = self.shared.round.load(Ordering::SeqCst);
        if self.round != round {
            self.round = round;
            self.at = self.record.home;
            self.connection = None;
        }
    }

    fn write(&mut self, n: u32) {
        let outcome = self.call(&["SET", &write_name(self.number, n), &n.to_string()]);
        match outcome {
            Outcome::Done(reply) => {
                assert_eq!(reply, ok());
                self.record.acknowledged.push(n);
            }
            Outcome::Rejected => self.record.rejected.push(n),
            Outcome::Uncertain => {}
        }
    }

    fn count(&mut self, counter: usize) {
        let before = self.shared.seen[counter].load(Ordering::SeqCst);
        match self.call(&["INCR", &counter_name(counter)]) {
            Outcome::Done(Frame::Integer(value)) => {
                assert!(
                    value > before,
                    "counter {counter} answered {value} after somebody had seen {before}"
                );
                self.shared.seen[counter].fetch_max(value, Ordering::SeqCst);
                self.record.counted.push((counter, value));
            }
            Outcome::Done(other) => panic!("INCR answered {other:?}"),
            Outcome::Rejected => {}
            Outcome::Uncertain => self.record.uncertain[counter] += 1,
        }
    }

    fn read(&mut self, counter: usize) {
        let before = self.shared.seen[counter].load(Ordering::SeqCst);
        let value = match self.call(&["GET", &counter_name(counter)]) {
            Outcome::Done(Frame::Bulk(text)) => {
                String::from_utf8_lossy(&text).parse().expect("it is a number")
            }
            Outcome::Done(Frame::Null) => 0,
            Outcome::Done(other) => panic!("GET answered {other:?}"),
            Outcome::Rejected | Outcome::Uncertain => return,
        };
        let port = self.shared.ports[self.at];
        assert!(
            value >= before,
            "stale: port {port} read {value} of counter {counter}, and {before} had been seen"
        );
        self.shared.seen[counter].fetch_max(value, Ordering::SeqCst);
    }

    fn call(&mut self, args: &[&str]) -> Outcome {
        if self.connection.is_none() {
            match Client::try_connect(self.shared.ports[self.at]) {
                Ok(client) => {
                    client.set_timeout(self.shared.deadline);
                    self.connection = Some(client);
                }
                Err(_) => {
                    self.switch_node();
                    return Outcome::Rejected;
                }
            }
        }
        let connection = self.connection.as_mut().expect("it was just made");
        let begun = Instant::now();
        let result = connection.try_call(args);
        let took = begun.elapsed();
        match result {
            Ok(reply) => {
                self.record.slowest = self.record.slowest.max(took);
                self.classify(reply)
            }
            Err(error) => {
                assert!(took < self.shared.deadline, "{args:?}: no answer within {took:?}: {error}");
                self.switch_node();
                Outcome::Uncertain
            }
        }
    }

    fn classify(&mut self, reply: Frame) -> Outcome {
        let Some(error) = reply.error() else {
            self.record.successes += 1;
            self.shared.successes[self.number].fetch_add(1, Ordering::SeqCst);
            return Outcome::Done(reply);
        };
        let code = error.split(' ').next().unwrap_or_default().to_string();
        *self.record.errors.entry(code.clone()).or_default() += 1;
        std::thread::sleep(RETRY);
        match code.as_str() {
            "NOQUORUM" | "TRYAGAIN" | "LOADING" => Outcome::Rejected,
            "UNKNOWN" => Outcome::Uncertain,
            _ => panic!("an unexpected error: {error}"),
        }
    }

    fn switch_node(&mut self) {
        self.connection = None;
        self.at = (self.at + 1) % self.shared.ports.len();
        std::thread::sleep(RETRY);
    }
}
