//! The simulated clients, which record their operations in the `History`. Base clients send string commands
//! on shared and private keys through any node, some pipelined; each optional workload has a `Pool` of its
//! own. Clients get `handle_*` calls, return `ClientEffect`s, and see only their connection.

/// Transfers between accounts.
pub mod accounts;
/// Counters and sets in available databases.
pub mod available;
/// Backups.
pub mod backups;
/// Atomic multi-key writes in an available database.
pub mod batches;
/// The state of one client.
pub mod client;
/// Key names, command encoding and reply decoding.
pub mod codec;
/// All commands, in all forms.
pub mod commands;
/// The actions that clients ask the simulation to perform.
mod effect;
/// Flushes of databases with a search index.
pub mod flushes;
/// Consoles that poll with SIHAI GATHER.
pub mod gathers;
/// Generates random string commands.
pub mod generator;
/// Producers and a pool of workers on job queues.
pub mod jobs;
/// Jobs over a database.
pub mod keyspace_jobs;
/// Locks with a TTL.
pub mod leases;
/// List-append transactions.
pub mod list_append;
/// Locks without a TTL.
pub mod locks;
pub mod long_scripts;
/// Everyday patterns in an available database.
pub mod patterns;
/// Pipelines across shards.
pub mod pipelines;
/// The client pool that runs an optional workload.
pub mod pool;
/// Queues with blocking pops.
pub mod queues;
/// Searches, beside transactions on their documents.
pub mod searches;
/// The selection of optional workloads.
mod set;
pub mod short_ttls;
pub mod stale_reads;
/// Pub/sub and client-side caching.
pub mod subscribers;
/// Counters in databases that are swapped.
pub mod swaps;
/// ACL users.
pub mod users;

pub use effect::ClientEffect;
pub use set::WorkloadSet;

use crate::checkers::{Violation, durability, progress};
use crate::history::{
    Action, DbSize, FAMILY_KEYS, History, KeyIndex, Operation, Outcome, QUEUES, Reply, Scan, TtlKey,
    WriteOnceKey,
};
use base::Rng;
use client::{Client, Final, Pending, Purpose, ScanState};
use codec::{COUNTER, FRAGMENTS, KeyKind};
use generator::{Generator, Kind};
use pool::{Context, Pool};
use resp::Frame;

/// The longest allowed wait for a reply: the 5 s request timeout, plus clock drift and the round trip.
pub const REPLY_MAX: u64 = 6_000 * MILLI;

/// The longest allowed wait for a reply in runs with uploads, which don't time out while they progress.
pub const SPLIT_REPLY_MAX: u64 = 30_000 * MILLI;

const MILLI: u64 = 1_000_000;
/// The number of key families in use at a time.
const FAMILIES: usize = 5;
/// The commands per family. With the final reads, they stay below the checker's `CALLS_MAX`.
const FAMILY_CALLS: usize = 100;
/// A family is retired at this many unknown outcomes, because each doubles the checker's work.
const FAMILY_UNKNOWN: usize = 7;

/// All clients.
#[derive(Debug)]
pub struct Workload {
    /// The longest allowed wait for a reply.
    pub reply_max: u64,
    clients: Vec<Client<Purpose>>,
    /// Each base client's SCAN in progress.
    scans: Vec<Option<ScanState>>,
    /// The optional workloads. Their clients are numbered after the base clients.
    pools: Vec<Pool>,
    generator: Generator,
    rng: Rng,
    hosts: usize,
    families: Vec<Family>,
    /// The remaining final reads, once they have started.
    final_reads: Option<Vec<Final>>,
    stopped: bool,
    /// While this is set, the base clients stay connected but send no new commands.
    pub is_quiet: bool,
    /// The record of all operations.
    pub history: History,
    /// The violations that clients detected themselves.
    pub violations: Vec<Violation>,
}

#[derive(Clone, Copy, Debug)]
struct Family {
    number: usize,
    kind: Kind,
    calls: usize,
    unknown: usize,
}

impl Workload {
    /// Creates `clients` base clients spread over `hosts` hosts, and a pool per optional workload.
    pub fn new(mut rng: Rng, clients: usize, hosts: usize, set: WorkloadSet) -> Self {
        let mut workload = Self {
            clients: (0..clients).map(|client| Client::new(rng.fork(), client % hosts)).collect(),
            reply_max: REPLY_MAX,
            scans: (0..clients).map(|_| None).collect(),
            pools: Vec::new(),
            generator: Generator::new(rng.fork()),
            rng: rng.fork(),
            hosts,
            families: Vec::new(),
            final_reads: None,
            stopped: false,
            is_quiet: false,
            history: History::default(),
            violations: Vec::new(),
        };
        (0..FAMILIES).for_each(|_| workload.add_family());
        for kind in set.workloads(hosts) {
            let pool = Pool::new(kind, workload.clients(), hosts, &mut rng);
            workload.pools.push(pool);
        }
        workload
    }

    /// The total number of clients.
    pub fn clients(&self) -> usize {
        self.clients.len() + self.pools.iter().map(Pool::len).sum::<usize>()
    }

    /// The pool that a client belongs to, if any, and its context.
    fn pool_of<'a>(
        &'a mut self,
        client: usize,
        now: u64,
        out: &'a mut Vec<ClientEffect>,
    ) -> Option<(&'a mut Pool, Context<'a>)> {
        let pool = self.pools.iter_mut().find(|pool| pool.contains(client))?;
        let Self { history, violations, .. } = self;
        Some((pool, Context { now, reply_max: self.reply_max, history, violations, effects: out }))
    }

    /// Starts all clients within the first second.
    pub fn begin(&mut self, out: &mut Vec<ClientEffect>) {
        for client in 0..self.clients.len() {
            let at = self.rng.below(1_000) * MILLI;
            self.set_timer(client, at, out);
        }
        self.pools.iter_mut().for_each(|pool| pool.begin(out));
    }

    /// Records that all faults and their after-effects are over.
    pub fn set_healthy(&mut self, now: u64) {
        self.history.healthy_since = Some(now);
    }

    /// Stops sending new commands.
    pub fn stop(&mut self) {
        self.stopped = true;
        self.pools.iter_mut().for_each(Pool::stop);
    }

    /// Stops all but the workloads whose wake-ups are timed.
    pub fn stop_untimed(&mut self) {
        self.stopped = true;
        self.pools.iter_mut().filter(|pool| !pool.times_wakeups()).for_each(Pool::stop);
    }

    /// True if no command is in flight.
    pub fn is_idle(&self) -> bool {
        self.clients.iter().all(|client| client.pending.is_empty()) && self.pools.iter().all(Pool::is_idle)
    }

    /// Starts the final reads of all keys.
    pub fn start_final_reads(&mut self, now: u64, out: &mut Vec<ClientEffect>) {
        let families = (0..self.history.families.len()).map(Final::Family);
        let write_once = (0..self.history.write_once.len() as u32).map(Final::WriteOnce);
        let mut last: Vec<Final> =
            families.chain([Final::Counter, Final::Fragments]).chain(write_once).collect();
        last.retain(|_| !self.clients.is_empty());
        last.reverse();
        self.final_reads = Some(last);
        self.stopped = false;
        for client in 0..self.clients.len() {
            self.set_timer(client, now, out);
        }
        self.pools.iter_mut().for_each(|pool| pool.start_final_reads(now, out));
    }

    /// True once all final reads have completed.
    pub fn final_reads_done(&self) -> bool {
        self.final_reads.as_ref().is_some_and(Vec::is_empty)
            && self.pools.iter().all(|pool| pool.final_reads_done(&self.history))
            && self.is_idle()
    }

    /// The clients that have had no successful command since `time`.
    pub fn without_success_since(&self, time: u64) -> Vec<usize> {
        let late = |&client: &usize| self.clients[client].succeeded.is_none_or(|at| at < time);
        let pools = self.pools.iter().flat_map(|pool| pool.without_success_since(time));
        (0..self.clients.len()).filter(late).chain(pools).collect()
    }

    /// Describes a client's state, for diagnostics.
    pub fn describe(&self, client: usize) -> String {
        if let Some(pool) = self.pools.iter().find(|pool| pool.contains(client)) {
            return pool.describe(client);
        }
        let Client { host, connected, pending, timeout, .. } = &self.clients[client];
        let waits =
            pending.front().map(|pending| format!("{:?} since {} ms", pending.purpose, pending.sent / MILLI));
        format!(
            "client {client} of host {host}: connected {connected}, {} in flight, the first {waits:?}, timeout {} ms, scanning {}",
            pending.len(),
            timeout / MILLI,
            self.scans[client].is_some()
        )
    }

    /// Handles an established connection.
    pub fn handle_connected(&mut self, client: usize, now: u64, out: &mut Vec<ClientEffect>) {
        if let Some((pool, mut cx)) = self.pool_of(client, now, out) {
            return pool.handle_connected(client, &mut cx);
        }
        self.clients[client].connected = true;
        self.send_more(client, now, out);
    }

    /// Handles a broken or refused connection.
    pub fn handle_closed(&mut self, client: usize, now: u64, out: &mut Vec<ClientEffect>) {
        if let Some((pool, mut cx)) = self.pool_of(client, now, out) {
            return pool.handle_closed(client, &mut cx);
        }
        self.abandon(client, now);
        let this = &mut self.clients[client];
        // Usually reconnect to a random host.
        if this.rng.chance(3, 4) {
            this.host = this.rng.below(self.hosts as u64) as usize;
        }
        let at = now + this.rng.between(5, 60) * MILLI;
        self.set_timer(client, at, out);
    }

    /// Handles received bytes.
    pub fn handle_received(&mut self, client: usize, bytes: &[u8], now: u64, out: &mut Vec<ClientEffect>) {
        if let Some((pool, mut cx)) = self.pool_of(client, now, out) {
            return pool.handle_received(client, bytes, &mut cx);
        }
        self.clients[client].receive(bytes);
        loop {
            match self.clients[client].reply() {
                Ok(None) => break,
                Ok(Some(frame)) => match self.clients[client].pop_pending(now) {
                    Some(pending) => self.handle_reply(client, pending, frame, now),
                    None => self.report(now, client, &format!("a reply without a command: {frame:?}")),
                },
                Err(error) => {
                    self.report(now, client, &error.to_string());
                    out.push(ClientEffect::Disconnect { client });
                    return self.handle_closed(client, now, out);
                }
            }
        }
        if self.clients[client].pending.is_empty() {
            let pause = self.think_time(client);
            self.set_timer(client, now + pause, out);
        }
    }

    /// Handles a timer. `stalled` is the time until which the client's host was paused or down.
    pub fn handle_timer(
        &mut self,
        client: usize,
        token: u64,
        now: u64,
        stalled: u64,
        out: &mut Vec<ClientEffect>,
    ) {
        if let Some((pool, mut cx)) = self.pool_of(client, now, out) {
            return pool.handle_timer(client, token, stalled, &mut cx);
        }
        let this = &mut self.clients[client];
        if token != this.timer {
            return;
        }
        if let (Some(oldest), Some(since)) = (this.pending.front(), this.waits_since()) {
            if this.timeout == self.reply_max && now - since < self.reply_max {
                return self.set_timer(client, since + self.reply_max, out);
            }
            if now - since >= self.reply_max && stalled < since {
                let text =
                    format!("no reply to {:?}, awaited for {} ms", oldest.purpose, (now - since) / MILLI);
                self.report(now, client, &text);
            }
            out.push(ClientEffect::Disconnect { client });
            self.handle_closed(client, now, out);
        } else if !this.connected {
            if !self.stopped {
                out.push(ClientEffect::Connect { client, host: this.host });
            }
        } else if this.wants_to_leave(self.final_reads.is_none()) {
            // Clients reconnect from time to time.
            out.push(ClientEffect::Disconnect { client });
            self.handle_closed(client, now, out);
        } else {
            self.send_more(client, now, out);
        }
    }

    /// Handles bytes that a node sent to a client that had already disconnected.
    pub fn handle_undelivered(&mut self, client: usize, bytes: &[u8]) {
        if let Some(pool) = self.pools.iter_mut().find(|pool| pool.contains(client)) {
            pool.handle_undelivered(bytes, &mut self.history);
        }
    }

    fn report(&mut self, now: u64, client: usize, text: &str) {
        let text = format!("client {client} at {} ms: {text}", now / MILLI);
        self.violations.push(Violation::new("replies", text));
    }

    fn think_time(&mut self, client: usize) -> u64 {
        if self.final_reads.is_some() { MILLI } else { self.clients[client].draw_think_time() }
    }

    fn set_timer(&mut self, client: usize, at: u64, out: &mut Vec<ClientEffect>) {
        let this = &mut self.clients[client];
        this.timer += 1;
        out.push(ClientEffect::Timer { client, at, token: this.timer });
    }

    fn send_more(&mut self, client: usize, now: u64, out: &mut Vec<ClientEffect>) {
        if self.stopped || !self.clients[client].pending.is_empty() {
            return;
        }
        if self.is_quiet {
            return self.set_timer(client, now + 100 * MILLI, out);
        }
        let mut bytes = Vec::new();
        if self.final_reads.is_some() {
            (0..16).for_each(|_| self.put_final_read(client, now, &mut bytes));
        } else {
            let rng = &mut self.clients[client].rng;
            let commands = if rng.chance(1, 4) { rng.between(2, 7) } else { 1 };
            (0..commands).for_each(|_| self.put_command(client, now, &mut bytes));
        }
        if bytes.is_empty() {
            return;
        }
        let this = &mut self.clients[client];
        let short = self.final_reads.is_none() && this.rng.chance(1, 10);
        this.timeout = if short { this.rng.between(100, 3_000) * MILLI } else { self.reply_max };
        let at = now + this.timeout;
        out.push(ClientEffect::Send { client, bytes, may_split: true });
        self.set_timer(client, at, out);
    }

    fn put_command(&mut self, client: usize, now: u64, bytes: &mut Vec<u8>) {
        let scanning = self.scans[client].is_some();
        let purpose = match self.rng.below(106) {
            0..=69 if scanning => self.put_scan(client, now, bytes),
            0..=69 => self.put_family(client, now, bytes),
            70..=77 => {
                codec::put(bytes, &[b"INCR", COUNTER]);
                self.history.counter.push(operation(client, (), now));
                Purpose::Counter(self.history.counter.len() - 1)
            }
            78..=85 => {
                let fragment = format!("{}.{client};", self.history.fragments.len()).into_bytes();
                codec::put(bytes, &[b"APPEND", FRAGMENTS, &fragment]);
                self.history.fragments.push(operation(client, fragment, now));
                Purpose::Fragment(self.history.fragments.len() - 1)
            }
            86..=95 => {
                let number = self.history.write_once.len() as u32;
                codec::put(bytes, &[b"SET", &codec::write_once_key(number), &durability::value(number)]);
                let outcome = Outcome::Pending;
                self.history.write_once.push(WriteOnceKey { called: now, returned: 0, outcome, read: None });
                Purpose::WriteOnce(number)
            }
            100..=101 => self.put_ttl_write(now, bytes),
            102..=105 if !self.history.ttl_keys.is_empty() => self.put_ttl_read(bytes),
            96 => {
                codec::put(bytes, &[b"DBSIZE"]);
                Purpose::DbSize
            }
            97 => {
                codec::put(bytes, &[b"KEYS", b"*"]);
                Purpose::Keys
            }
            _ => self.put_scan(client, now, bytes),
        };
        self.track(client, purpose, now);
    }

    fn put_ttl_write(&mut self, now: u64, bytes: &mut Vec<u8>) -> Purpose {
        let number = self.history.ttl_keys.len();
        let millis = self.rng.between(1_500, 7_000);
        let text = millis.to_string();
        codec::put(bytes, &[b"SET", &codec::ttl_key(number), b"alive", b"PX", text.as_bytes()]);
        let outcome = Outcome::Pending;
        self.history.ttl_keys.push(TtlKey { called: now, returned: 0, outcome, millis, reads: Vec::new() });
        Purpose::TtlWrite(number)
    }

    /// Reads one of the newest TTL keys: some are still live, some have just expired.
    fn put_ttl_read(&mut self, bytes: &mut Vec<u8>) -> Purpose {
        let count = self.history.ttl_keys.len();
        let number = count - 1 - self.rng.below(count.min(12) as u64) as usize;
        codec::put(bytes, &[b"GET", &codec::ttl_key(number)]);
        Purpose::TtlRead(number)
    }

    fn track(&mut self, client: usize, purpose: Purpose, now: u64) {
        self.history.commands += 1;
        self.clients[client].pending.push_back(Pending { purpose, sent: now });
    }

    fn put_family(&mut self, client: usize, now: u64, bytes: &mut Vec<u8>) -> Purpose {
        let which = self.rng.below(self.families.len() as u64) as usize;
        if self.families[which].calls >= FAMILY_CALLS || self.families[which].unknown >= FAMILY_UNKNOWN {
            self.families.swap_remove(which);
            self.add_family();
            return self.put_family(client, now, bytes);
        }
        let family = &mut self.families[which];
        family.calls += 1;
        let number = family.number;
        let action = self.generator.action(family.kind);
        codec::put_action(bytes, number, &action, &mut self.rng);
        self.record_family(client, number, action, now)
    }

    fn record_family(&mut self, client: usize, family: usize, action: Action, now: u64) -> Purpose {
        let before = self.clients[client].pending.iter().rev().find_map(|pending| match pending.purpose {
            Purpose::Family(other, index) if other == family => Some(index),
            _ => None,
        });
        let operations = &mut self.history.families[family];
        operations.push(Operation { after: before, ..operation(client, action, now) });
        Purpose::Family(family, operations.len() - 1)
    }

    fn add_family(&mut self) {
        let number = self.history.families.len();
        self.history.families.push(Vec::new());
        self.families.push(Family { number, kind: Kind::any(&mut self.rng), calls: 0, unknown: 0 });
    }

    fn put_scan(&mut self, client: usize, now: u64, bytes: &mut Vec<u8>) -> Purpose {
        let in_flight = self.clients[client].pending.iter().any(|p| matches!(p.purpose, Purpose::Scan));
        if in_flight {
            // The next SCAN needs the cursor from the pending reply.
            return self.put_family(client, now, bytes);
        }
        let state = self.scans[client].get_or_insert_with(|| ScanState {
            cursor: b"0".to_vec(),
            scan: Scan {
                began: now,
                ended: 0,
                write_once: Vec::new(),
                unexpected: Vec::new(),
                is_keys: false,
            },
        });
        let count = self.rng.between(3, 60).to_string();
        codec::put(bytes, &[b"SCAN", &state.cursor, b"COUNT", count.as_bytes()]);
        Purpose::Scan
    }

    fn put_final_read(&mut self, client: usize, now: u64, bytes: &mut Vec<u8>) {
        let Some(last) = self.final_reads.as_mut().and_then(Vec::pop) else { return };
        match last {
            Final::Family(family) => {
                let action = Action::GetMany((0..FAMILY_KEYS as KeyIndex).collect());
                codec::put_action(bytes, family, &action, &mut self.rng);
            }
            Final::Counter => codec::put(bytes, &[b"GET", COUNTER]),
            Final::Fragments => codec::put(bytes, &[b"GET", FRAGMENTS]),
            Final::WriteOnce(number) => codec::put(bytes, &[b"GET", &codec::write_once_key(number)]),
        }
        self.track(client, Purpose::Final(last), now);
    }

    fn handle_reply(&mut self, client: usize, pending: Pending<Purpose>, frame: Frame, now: u64) {
        progress::observe(&mut self.history, client, pending.sent, &frame);
        match pending.purpose {
            Purpose::Scan if frame.error().is_none() => self.handle_scan(client, &frame, now),
            Purpose::Keys if frame.error().is_none() => self.handle_keys(client, &pending, &frame, now),
            purpose => {
                let outcome = codec::outcome_of(frame);
                let pending = Pending { purpose, sent: pending.sent };
                self.complete(client, &pending, outcome, now);
            }
        }
    }

    /// Disconnects a client, and records its commands in flight as unknown.
    fn abandon(&mut self, client: usize, now: u64) {
        for pending in self.clients[client].disconnect() {
            self.complete(client, &pending, Outcome::Unknown, now);
        }
    }

    /// Records a command's outcome.
    fn complete(&mut self, client: usize, pending: &Pending<Purpose>, outcome: Outcome, now: u64) {
        match &outcome {
            Outcome::Done(_) => {
                self.history.answered += 1;
                self.clients[client].succeeded = Some(now);
            }
            Outcome::Rejected => self.history.rejected += 1,
            Outcome::Unknown | Outcome::Pending => self.history.unknown += 1,
        }
        if let Outcome::Done(Reply::Error(text)) = &outcome
            && !matches!(pending.purpose, Purpose::Family(..))
        {
            self.report(now, client, &format!("{:?} was answered {text:?}", pending.purpose));
        }
        let history = &mut self.history;
        match pending.purpose {
            Purpose::Family(family, index) => self.complete_family(family, index, outcome, now),
            Purpose::Counter(index) => finish(&mut history.counter[index], outcome, now),
            Purpose::Fragment(index) => finish(&mut history.fragments[index], outcome, now),
            Purpose::WriteOnce(number) => {
                let key = &mut history.write_once[number as usize];
                (key.returned, key.outcome) = (now, outcome);
            }
            Purpose::TtlWrite(number) => {
                let key = &mut history.ttl_keys[number];
                (key.returned, key.outcome) = (now, outcome);
            }
            Purpose::TtlRead(number) => {
                if let Outcome::Done(reply) = outcome {
                    history.ttl_keys[number].reads.push((pending.sent, now, reply != Reply::Nil));
                }
            }
            Purpose::DbSize => {
                if let Outcome::Done(Reply::Integer(keys)) = outcome {
                    // All keys ever written, plus the two shared keys, the lease and its count, and the
                    // queues.
                    let pairs = history.accounts.len() + history.cross_shard.len();
                    let others = history.write_once.len()
                        + history.ttl_keys.len()
                        + history.short_ttl_keys.len()
                        + 2 * pairs
                        + history.lists
                        + if history.pipelines.sent.is_empty() { 0 } else { pipelines::KEYS.len() }
                        + history.searches.keys_max
                        + history.long_scripts.keys_max
                        + history.stale_reads.len().min(stale_reads::KEYS.len())
                        + 3 * history.locks
                        + if history.jobs.calls.is_empty() { 0 } else { jobs::QUEUES };
                    let keys_max = (others + FAMILY_KEYS * history.families.len() + 4 + QUEUES) as i64;
                    history.sizes.push(DbSize { called: pending.sent, returned: now, keys, keys_max });
                }
            }
            Purpose::Final(last) => self.complete_final_read(client, pending, last, outcome, now),
            Purpose::Scan | Purpose::Keys => {}
        }
    }

    fn complete_family(&mut self, family: usize, index: usize, outcome: Outcome, now: u64) {
        let operation = &mut self.history.families[family][index];
        if let Some(active) = self.families.iter_mut().find(|active| active.number == family) {
            match outcome {
                Outcome::Rejected => active.calls -= 1,
                Outcome::Unknown if operation.action.is_read() => active.calls -= 1,
                Outcome::Unknown => active.unknown += 1,
                _ => {}
            }
        }
        finish(operation, outcome, now);
    }

    fn complete_final_read(
        &mut self,
        client: usize,
        pending: &Pending<Purpose>,
        last: Final,
        outcome: Outcome,
        now: u64,
    ) {
        let Outcome::Done(reply) = outcome else {
            self.final_reads.as_mut().expect("final reads have started").push(last);
            return;
        };
        let history = &mut self.history;
        match last {
            Final::Family(family) => {
                let action = Action::GetMany((0..FAMILY_KEYS as KeyIndex).collect());
                let mut read = operation(client, action, pending.sent);
                finish(&mut read, Outcome::Done(reply), now);
                history.families[family].push(read);
            }
            Final::Counter => history.counter_read = Some(reply),
            Final::Fragments => history.fragments_read = Some(reply),
            Final::WriteOnce(number) => history.write_once[number as usize].read = Some(reply),
        }
    }

    fn handle_scan(&mut self, client: usize, frame: &Frame, now: u64) {
        self.history.answered += 1;
        self.clients[client].succeeded = Some(now);
        let (Some((cursor, keys)), Some(mut state)) = (codec::scan_reply(frame), self.scans[client].take())
        else {
            return self.report(now, client, &format!("SCAN was answered {frame:?}"));
        };
        self.record_keys(&mut state.scan, keys);
        if cursor == b"0" {
            state.scan.ended = now;
            self.history.scans.push(state.scan);
        } else {
            state.cursor = cursor;
            self.scans[client] = Some(state);
        }
    }

    fn handle_keys(&mut self, client: usize, pending: &Pending<Purpose>, frame: &Frame, now: u64) {
        self.history.answered += 1;
        self.clients[client].succeeded = Some(now);
        let Some(keys) = codec::keys_reply(frame) else {
            return self.report(now, client, &format!("KEYS was answered {frame:?}"));
        };
        let mut scan = Scan {
            began: pending.sent,
            ended: now,
            write_once: Vec::new(),
            unexpected: Vec::new(),
            is_keys: true,
        };
        self.record_keys(&mut scan, keys);
        self.history.scans.push(scan);
    }

    fn record_keys(&self, scan: &mut Scan, keys: Vec<Vec<u8>>) {
        for key in keys {
            match codec::classify(&key) {
                KeyKind::WriteOnce(number) => scan.write_once.push(number),
                KeyKind::Family(family) if family < self.history.families.len() => {}
                KeyKind::Ttl(number) if number < self.history.ttl_keys.len() => {}
                KeyKind::Account(pair) if pair < self.history.accounts.len() => {}
                KeyKind::List(list) if list < self.history.lists => {}
                KeyKind::CrossShard(pair) if pair < self.history.cross_shard.len() => {}
                KeyKind::Lock(lock) if lock < self.history.locks => {}
                KeyKind::Shared => {}
                KeyKind::Family(_)
                | KeyKind::Ttl(_)
                | KeyKind::Account(_)
                | KeyKind::List(_)
                | KeyKind::CrossShard(_)
                | KeyKind::Lock(_)
                | KeyKind::Unexpected => scan.unexpected.push(key),
            }
        }
    }
}

impl Client<Purpose> {
    /// Decides at random whether to reconnect, if that is `allowed`.
    fn wants_to_leave(&mut self, allowed: bool) -> bool {
        allowed && self.rng.chance(1, 60)
    }
}

fn operation<A>(client: usize, action: A, now: u64) -> Operation<A> {
    Operation { client, action, called: now, returned: 0, outcome: Outcome::Pending, after: None }
}

fn finish<A>(operation: &mut Operation<A>, outcome: Outcome, now: u64) {
    (operation.returned, operation.outcome) = (now, outcome);
}
