//! A pool of clients that runs one optional workload. `Pool` handles connections, timeouts and think time.
//! Its `PoolWorkload` chooses the commands, interprets the replies and records them in the history.

use super::client::{Client, Pending};
use super::{ClientEffect, MILLI};
use crate::checkers::Violation;
use crate::checkers::progress;
use crate::history::History;
use base::Rng;
use resp::Frame;
use std::fmt;

/// Whether a command succeeded, or the description of a violation.
pub type Handled = Result<bool, String>;

/// The commands of a pool and the meaning of their replies. The workload assigns each command an id.
pub trait PoolWorkload: fmt::Debug {
    /// Whether the workload waits for the end of a rolling upgrade, because the previous release fails it.
    fn needs_this_release(&self) -> bool {
        false
    }

    /// The number of clients that the workload needs.
    fn workers(&self) -> usize;
    /// True if a checker bounds the time in which the workload's blocked workers are served.
    fn times_wakeups(&self) -> bool {
        false
    }

    /// The number of clients, from the first, that are watchers. Each stays connected to the host with its
    /// index and sends nothing.
    fn watchers(&self) -> usize {
        0
    }

    /// Whether all clients of the workload must stay with the first host.
    fn needs_first_host(&self) -> bool {
        false
    }

    /// Called when a watcher's connection breaks or is refused, which means that the host's process has
    /// ended.
    fn handle_host_down(&mut self, _host: usize, _now: u64, _history: &mut History) {}

    /// Fills `out` with a worker's next commands, if any.
    fn next(&mut self, worker: usize, now: u64, history: &mut History, out: &mut Submission);

    /// Fills `out` with a worker's final reads. Adds none if they are done or another worker makes them.
    fn next_final(&mut self, _worker: usize, _now: u64, _history: &mut History, _out: &mut Submission) {}

    /// True once all final reads have completed. A workload that makes final reads must override this method.
    fn final_reads_done(&self, _history: &History) -> bool {
        true
    }

    /// Handles the reply to a command.
    fn handle_reply(&mut self, command: usize, frame: Frame, now: u64, history: &mut History) -> Handled;

    /// Handles a RESP3 push. Returns `false` if it is really the reply to a command, or the description of a
    /// violation.
    fn handle_push(
        &mut self,
        _worker: usize,
        _parts: &[Frame],
        _history: &mut History,
    ) -> Result<bool, String> {
        Ok(false)
    }

    /// Handles a command that will get no reply. `abandoned` is true if the client closed the connection
    /// itself.
    fn handle_no_reply(&mut self, _command: usize, _abandoned: bool, _now: u64, _history: &mut History) {}

    /// Handles the end of a worker's connection.
    fn handle_disconnect(&mut self, _worker: usize) {}

    /// Handles a reply that a node sent to a worker that had already disconnected.
    fn handle_undelivered(&mut self, _frame: Frame, _history: &mut History) {}
}

/// The commands that a worker is about to send, and how it waits for them.
#[derive(Debug)]
pub struct Submission {
    /// The worker's random number generator.
    pub rng: Rng,
    /// The host that the worker is connected to.
    pub host: usize,
    /// The encoded commands.
    pub bytes: Vec<u8>,
    /// Whether the bytes may arrive in two segments.
    pub may_split: bool,
    /// The ids of the commands.
    pub commands: Vec<usize>,
    /// The longest allowed wait for a reply.
    pub reply_max: u64,
    /// The time that the commands may block, in addition to `reply_max`.
    pub block_time: u64,
    /// True for a blocking command. The node awaits an attempt in flight for as long as faults delay it, so
    /// the reply time is bounded only in a healthy cluster.
    pub blocks: bool,
    /// If set, the worker disconnects after this long without a reply.
    pub timeout: Option<u64>,
    /// The pause after the last reply.
    pub think_time: u64,
    /// The pause if there are no commands.
    pub idle_time: u64,
    /// Another worker, and a delay after which it disconnects if it is still waiting.
    pub disconnect: Option<(usize, u64)>,
}

impl Submission {
    /// Appends a command. The workload gets `id` back with the command's reply.
    pub fn push(&mut self, id: usize, args: &[impl AsRef<[u8]>]) {
        resp::push_command(&mut self.bytes, args);
        self.commands.push(id);
    }

    /// Appends a command whose arguments are separated by spaces.
    pub fn push_line(&mut self, id: usize, line: &str) {
        self.push(id, &Vec::from_iter(line.split(' ')));
    }
}

/// The shared state that a pool reads and writes.
#[derive(Debug)]
pub struct Context<'a> {
    /// The current time.
    pub now: u64,
    /// The longest allowed wait for a reply.
    pub reply_max: u64,
    /// The record of all operations.
    pub history: &'a mut History,
    /// The violations detected.
    pub violations: &'a mut Vec<Violation>,
    /// The effects for the simulation to perform.
    pub effects: &'a mut Vec<ClientEffect>,
}

/// The clients of one optional workload.
#[derive(Debug)]
pub struct Pool {
    workload: Box<dyn PoolWorkload>,
    /// The number of the pool's first client.
    first: usize,
    hosts: usize,
    workers: Vec<Worker>,
    phase: Phase,
}

#[derive(Debug)]
struct Worker {
    client: Client<usize>,
    /// The longest allowed wait for the reply to its commands in flight.
    reply_max: u64,
    blocks: bool,
    think_time: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Load,
    Stopped,
    FinalReads,
}

impl Pool {
    /// A pool whose clients are numbered from `first`.
    pub fn new(workload: Box<dyn PoolWorkload>, first: usize, hosts: usize, rng: &mut Rng) -> Self {
        let hosts = if workload.needs_first_host() { 1 } else { hosts };
        let worker = |nth| Worker {
            client: Client::new(rng.fork(), nth % hosts),
            reply_max: 0,
            blocks: false,
            think_time: 0,
        };
        let workers = (0..workload.workers()).map(worker).collect();
        Self { workload, first, hosts, workers, phase: Phase::Load }
    }

    /// The number of clients.
    pub fn len(&self) -> usize {
        self.workers.len()
    }

    /// True if the pool has no clients.
    pub fn is_empty(&self) -> bool {
        self.workers.is_empty()
    }

    /// True if `client` belongs to this pool.
    pub fn contains(&self, client: usize) -> bool {
        (self.first..self.first + self.workers.len()).contains(&client)
    }

    /// Starts all workers within the first second.
    pub fn begin(&mut self, effects: &mut Vec<ClientEffect>) {
        for worker in 0..self.workers.len() {
            let at = self.workers[worker].client.rng.below(1_000) * MILLI;
            self.set_timer(worker, at, effects);
        }
    }

    /// See [`PoolWorkload::times_wakeups`].
    pub fn times_wakeups(&self) -> bool {
        self.workload.times_wakeups()
    }

    /// Stops sending new commands.
    pub fn stop(&mut self) {
        self.phase = Phase::Stopped;
    }

    /// True if no command is in flight.
    pub fn is_idle(&self) -> bool {
        self.workers.iter().all(|worker| worker.client.pending.is_empty())
    }

    /// Starts the final reads after a second, when the commands of disconnected clients have completed.
    pub fn start_final_reads(&mut self, now: u64, effects: &mut Vec<ClientEffect>) {
        self.phase = Phase::FinalReads;
        for worker in 0..self.workers.len() {
            self.set_timer(worker, now + 1_000 * MILLI, effects);
        }
    }

    /// True once all final reads have completed.
    pub fn final_reads_done(&self, history: &History) -> bool {
        self.workload.final_reads_done(history)
    }

    /// The clients, except watchers, that have had no successful command since `time`.
    pub fn without_success_since(&self, time: u64) -> impl Iterator<Item = usize> {
        let late = move |worker: &Worker| worker.client.succeeded.is_none_or(|at| at < time);
        (self.first..)
            .zip(&self.workers)
            .skip(self.workload.watchers())
            .filter(move |(_, worker)| late(worker))
            .map(|(client, _)| client)
    }

    /// Describes a client's state, for diagnostics.
    pub fn describe(&self, client: usize) -> String {
        format!("client {client}, a worker: {:?} of {:?}", self.workers[client - self.first], self.workload)
    }

    /// Handles an established connection.
    pub fn handle_connected(&mut self, client: usize, cx: &mut Context<'_>) {
        self.workers[client - self.first].client.connected = true;
        self.send_next(client - self.first, cx);
    }

    /// Handles a broken or refused connection.
    pub fn handle_closed(&mut self, client: usize, cx: &mut Context<'_>) {
        let worker = client - self.first;
        if worker >= self.workload.watchers() {
            return self.reconnect(worker, false, cx);
        }
        self.workload.handle_host_down(worker, cx.now, cx.history);
        self.workers[worker].client.disconnect();
        self.set_timer(worker, cx.now + 10 * MILLI, cx.effects);
    }

    fn reconnect(&mut self, worker: usize, abandoned: bool, cx: &mut Context<'_>) {
        let client = &mut self.workers[worker].client;
        for Pending { purpose, .. } in client.disconnect() {
            cx.history.unknown += 1;
            self.workload.handle_no_reply(purpose, abandoned, cx.now, cx.history);
        }
        self.workload.handle_disconnect(worker);
        if client.rng.chance(3, 4) {
            client.host = client.rng.below(self.hosts as u64) as usize;
        }
        let at = cx.now + client.rng.between(5, 60) * MILLI;
        self.set_timer(worker, at, cx.effects);
    }

    /// Handles received bytes.
    pub fn handle_received(&mut self, client: usize, bytes: &[u8], cx: &mut Context<'_>) {
        let worker = client - self.first;
        let has_waited = !self.workers[worker].client.pending.is_empty();
        self.workers[worker].client.receive(bytes);
        loop {
            let this = &mut self.workers[worker].client;
            let reply = this.reply();
            if let Ok(Some(Frame::Push(parts))) = &reply {
                match self.workload.handle_push(worker, parts, cx.history) {
                    Ok(true) => continue,
                    Ok(false) => {}
                    Err(wrong) => return Self::report(client, &wrong, cx),
                }
            }
            let wrong = match reply {
                Ok(None) => break,
                Ok(Some(frame)) => match this.pop_pending(cx.now) {
                    None => format!("a reply without a command: {frame:?}"),
                    Some(pending) => {
                        progress::observe(cx.history, client, pending.sent, &frame);
                        let rejected = matches!(frame, Frame::Error(_));
                        match self.workload.handle_reply(pending.purpose, frame, cx.now, cx.history) {
                            Ok(true) => {
                                cx.history.answered += 1;
                                this.succeeded = Some(cx.now);
                                continue;
                            }
                            Ok(false) => {
                                cx.history.rejected += u64::from(rejected);
                                continue;
                            }
                            Err(wrong) => wrong,
                        }
                    }
                },
                Err(error) => error.to_string(),
            };
            return Self::report(client, &wrong, cx);
        }
        let this = &self.workers[worker];
        if has_waited && this.client.pending.is_empty() {
            let at = cx.now + this.think_time;
            self.set_timer(worker, at, cx.effects);
        }
    }

    /// Handles a timer. `stalled` is as in `Workload::handle_timer`.
    pub fn handle_timer(&mut self, client: usize, token: u64, stalled: u64, cx: &mut Context<'_>) {
        let worker = client - self.first;
        let Worker { client: this, reply_max, blocks, .. } = &self.workers[worker];
        let reply_max = *reply_max;
        if token != this.timer {
            return;
        }
        if let (Some(oldest), Some(since)) = (this.pending.front(), this.waits_since()) {
            let waited = cx.now - since;
            if this.timeout == reply_max && waited < reply_max {
                return self.set_timer(worker, since + reply_max, cx.effects);
            }
            let is_bounded = !blocks || cx.history.healthy_since.is_some_and(|quiet| quiet <= since);
            if waited >= reply_max && stalled < since && is_bounded {
                let text =
                    format!("no reply to command {}, awaited for {} ms", oldest.purpose, waited / MILLI);
                Self::report(client, &text, cx);
            }
            cx.effects.push(ClientEffect::Disconnect { client });
            self.reconnect(worker, true, cx);
        } else if this.connected {
            self.send_next(worker, cx);
        } else if self.phase != Phase::Stopped {
            cx.effects.push(ClientEffect::Connect { client, host: this.host });
        }
    }

    /// Handles bytes that a node sent to a client that had already disconnected.
    pub fn handle_undelivered(&mut self, bytes: &[u8], history: &mut History) {
        let mut bytes = bytes;
        while let Ok(Some((frame, used))) = Frame::parse(bytes) {
            self.workload.handle_undelivered(frame, history);
            bytes = &bytes[used..];
            if bytes.is_empty() {
                break;
            }
        }
    }

    fn report(client: usize, text: &str, cx: &mut Context<'_>) {
        let text = format!("client {client} at {} ms: {text}", cx.now / MILLI);
        cx.violations.push(Violation::new("replies", text));
    }

    fn send_next(&mut self, worker: usize, cx: &mut Context<'_>) {
        let this = &mut self.workers[worker];
        if self.phase == Phase::Stopped
            || !this.client.pending.is_empty()
            || worker < self.workload.watchers()
        {
            return;
        }
        let mut out = Submission {
            rng: this.client.rng.fork(),
            host: this.client.host,
            bytes: Vec::new(),
            may_split: true,
            commands: Vec::new(),
            reply_max: cx.reply_max,
            block_time: 0,
            blocks: false,
            timeout: None,
            think_time: MILLI,
            idle_time: 50 * MILLI,
            disconnect: None,
        };
        match self.phase {
            _ if cx.history.old_version.is_some() && self.workload.needs_this_release() => {}
            Phase::Load => self.workload.next(worker, cx.now, cx.history, &mut out),
            _ => self.workload.next_final(worker, cx.now, cx.history, &mut out),
        }
        if out.commands.is_empty() {
            // Poll again: another worker's final read may fail and need a retry.
            return self.set_timer(worker, cx.now + out.idle_time, cx.effects);
        }
        cx.history.commands += out.commands.len() as u64;
        let pending = out.commands.into_iter().map(|purpose| Pending { purpose, sent: cx.now });
        this.client.pending.extend(pending);
        this.reply_max = out.block_time + out.reply_max;
        (this.think_time, this.blocks) = (out.think_time, out.blocks);
        this.client.timeout = out.timeout.unwrap_or(this.reply_max);
        let at = cx.now + this.client.timeout;
        cx.effects.push(ClientEffect::Send {
            client: self.first + worker,
            bytes: out.bytes,
            may_split: out.may_split,
        });
        self.set_timer(worker, at, cx.effects);
        if let Some((other, later)) = out.disconnect
            && !self.workers[other].client.pending.is_empty()
        {
            self.set_timer(other, cx.now + later, cx.effects);
        }
    }

    fn set_timer(&mut self, worker: usize, at: u64, effects: &mut Vec<ClientEffect>) {
        let this = &mut self.workers[worker].client;
        this.timer += 1;
        effects.push(ClientEffect::Timer { client: self.first + worker, at, token: this.timer });
    }
}
