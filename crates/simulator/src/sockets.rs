//! Runs the simulated clients against real nodes, so that the same checkers judge real processes. The caller
//! injects the faults, and says when they are over.
#![expect(clippy::disallowed_methods, reason = "this driver has real sockets and a real clock")]

use crate::checkers::{self, Violation};
use crate::workload::{ClientEffect, Workload, WorkloadSet};
use crate::world::{MILLI, SECOND};
use base::{OrdMap, OrdSet, Rng};
use std::io::{ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::time::{Duration, Instant};

const BASE_CLIENTS: usize = 8;
const CONNECT_TIMEOUT: Duration = Duration::from_millis(100);
/// The time allowed for every client to succeed after the faults, and for the final reads.
const PHASE_MAX: u64 = 60 * SECOND;
/// The time allowed for commands from before the recovery to complete. `HEALTHY_LOAD` is the load after that.
const DRAIN: u64 = 6 * SECOND;
const HEALTHY_LOAD: u64 = 3 * SECOND;

/// The clients and their sockets.
#[derive(Debug)]
pub struct Clients {
    /// The clients.
    pub workload: Workload,
    addresses: Vec<SocketAddr>,
    started: Instant,
    open: OrdMap<usize, TcpStream>,
    /// Connections that their clients have closed, with the bytes that have arrived on them since.
    abandoned: Vec<(usize, TcpStream, Vec<u8>)>,
    /// The time, the client and the token of each timer.
    timers: OrdSet<(u64, usize, u64)>,
    effects: Vec<ClientEffect>,
}

impl Clients {
    /// Clients of transactions, queues, jobs and searches, for an empty cluster.
    pub fn new(seed: u64, addresses: Vec<SocketAddr>) -> Self {
        let set = WorkloadSet {
            queues: true,
            cross_shard_queues: true,
            accounts: true,
            cross_shard_accounts: true,
            list_append: true,
            locks: true,
            jobs: true,
            pipelines: true,
            keyspace_jobs: true,
            searches: true,
            stale_reads: true,
            ..WorkloadSet::default()
        };
        let (mut workload, mut effects) =
            (Workload::new(Rng::new(seed), BASE_CLIENTS, addresses.len(), set), Vec::new());
        workload.begin(&mut effects);
        let (open, abandoned, timers) = Default::default();
        Self { workload, addresses, started: Instant::now(), open, abandoned, timers, effects }
    }

    /// Runs the load until `is_healed`, then the final reads, and checks the history.
    pub fn run(&mut self, is_healed: impl Fn() -> bool, is_distant: bool) -> Vec<Violation> {
        self.run_until(u64::MAX, |_| is_healed());
        let healed = self.now();
        let mut is_live =
            self.run_until(PHASE_MAX, |workload| workload.without_success_since(healed).is_empty());
        self.run_until(DRAIN, |_| false);
        self.workload.set_healthy(self.now());
        self.run_until(HEALTHY_LOAD, |_| false);
        if is_distant {
            // Over long links, a woken pop can queue for seconds behind locks on its whole database.
            self.workload.stop_untimed();
            self.run_until(HEALTHY_LOAD, |_| false);
            self.workload.history.wakeups_timed_since = self.now();
            self.run_until(2 * HEALTHY_LOAD, |_| false);
        }
        self.workload.stop();
        is_live &= self.run_until(PHASE_MAX, Workload::is_idle);
        self.workload.start_final_reads(self.now(), &mut self.effects);
        is_live &= self.run_until(PHASE_MAX, Workload::final_reads_done);
        match &self.workload.violations[..] {
            [] if is_live => checkers::check_history(&self.workload.history),
            [] => vec![Violation::new("progress", "some clients don't succeed after the faults")],
            violations => violations.to_vec(),
        }
    }

    fn now(&self) -> u64 {
        self.started.elapsed().as_nanos() as u64
    }

    /// Runs the clients until `done` holds. Returns false if that takes longer than `at_most`.
    fn run_until(&mut self, at_most: u64, done: impl Fn(&Workload) -> bool) -> bool {
        let end = self.now().saturating_add(at_most);
        while !done(&self.workload) && self.workload.violations.is_empty() {
            if self.now() > end {
                return false;
            }
            self.read_all();
            while let Some((_, client, token)) =
                self.timers.first().copied().filter(|timer| timer.0 <= self.now())
            {
                self.timers.pop_first();
                // Any node may be stalled until the faults are over.
                let stalled = self.workload.history.healthy_since.unwrap_or(u64::MAX);
                self.workload.handle_timer(client, token, self.now(), stalled, &mut self.effects);
                self.perform_effects();
            }
            self.perform_effects();
            std::thread::sleep(Duration::from_nanos(MILLI));
        }
        true
    }

    fn read_all(&mut self) {
        for client in self.open.keys().copied().collect::<Vec<_>>() {
            let mut bytes = Vec::new();
            let is_open = self.open.get(&client).is_some_and(|stream| read_available(stream, &mut bytes));
            if !bytes.is_empty() {
                self.workload.handle_received(client, &bytes, self.now(), &mut self.effects);
            }
            if !is_open && self.open.remove(&client).is_some() {
                self.workload.handle_closed(client, self.now(), &mut self.effects);
            }
        }
        let ended = self.abandoned.extract_if(.., |(_, stream, bytes)| !read_available(stream, bytes));
        ended.for_each(|(client, _, bytes)| self.workload.handle_undelivered(client, &bytes));
    }

    fn perform_effects(&mut self) {
        while !self.effects.is_empty() {
            for effect in std::mem::take(&mut self.effects) {
                match effect {
                    ClientEffect::Connect { client, host } => self.connect(client, host),
                    // Requests fit into the socket's buffer. After a failed write, the next read notices the
                    // shutdown.
                    ClientEffect::Send { client, bytes, .. } => {
                        if let Some(mut stream) = self.open.get(&client)
                            && stream.write_all(&bytes).is_err()
                        {
                            let _ = stream.shutdown(Shutdown::Both);
                        }
                    }
                    // The checkers need the replies that the node sends before it sees the close.
                    ClientEffect::Disconnect { client } => {
                        if let Some(stream) = self.open.remove(&client) {
                            let _ = stream.shutdown(Shutdown::Write);
                            self.abandoned.push((client, stream, Vec::new()));
                        }
                    }
                    ClientEffect::Timer { client, at, token } => _ = self.timers.insert((at, client, token)),
                }
            }
        }
    }

    fn connect(&mut self, client: usize, host: usize) {
        let stream = TcpStream::connect_timeout(&self.addresses[host], CONNECT_TIMEOUT);
        match stream.and_then(|it| it.set_nodelay(true).and(it.set_nonblocking(true)).map(|()| it)) {
            Ok(stream) => {
                self.open.insert(client, stream);
                self.workload.handle_connected(client, self.now(), &mut self.effects);
            }
            Err(_) => self.workload.handle_closed(client, self.now(), &mut self.effects),
        }
    }
}

/// Appends what has arrived, and returns whether the connection is still open.
fn read_available(mut stream: &TcpStream, bytes: &mut Vec<u8>) -> bool {
    stream.read_to_end(bytes).is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
}
