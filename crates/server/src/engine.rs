//! The event loop: one thread that owns a node and the sockets of its peers. The thread also owns the
//! clients' sockets, unless there are I/O threads.
//!
//! In each round, every ready socket is read and its input is stepped into the core. Then the core is flushed
//! once, its effects are applied in order, and each socket gets its output in one write.
//!
//! Tokio's run queue provides that order: ready sockets are queued tasks, and the first step of a round wakes
//! the flusher, which goes to the back. A round therefore costs one wake-up, plus one read and one write per
//! client, however many commands arrived.
//!
//! The engine must never borrow the core across an await, and must never block (disk I/O and HTTP have their
//! own threads). It must read the time for an input only after that input has arrived.

mod former_clusters;

use crate::clients::{self, Arrival, Client, ClientCounts, ClientHost, Output, Sockets, Writer};
use crate::clock::{self, ClockJumpDetector};
use crate::inbound::PeerAcceptor;
use crate::io_threads::{Endpoint, IoThreads, ToEngine};
use crate::join::PendingJoins;
use crate::long_operations::{self, Batch};
use crate::migrate::send_migration;
use crate::peers::Links;
use crate::ports::Listener;
use crate::stream::{DetachedStream, Stream};
use base::{Core, Outbox, Time};
use bytes::Bytes;
use catalog::acl::password::PasswordDigest;
use node::api::{ClientId, Effect, Input, IoThreadStats, Level, MigrateOutcome};
use shard::scripting::ScriptTask;
use status::Status;
use status::sentinel::Port;
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use storage::DiskRequest;
use tokio::io::AsyncRead;
use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, Sleep};

/// The most inputs of clients that are collected before they are stepped.
const SHORT_INPUTS_MAX: usize = 16;

/// A longer input isn't collected: it has a pipeline, which is prefetched by itself, or a large value.
const SHORT_INPUT_BYTES_MAX: usize = 256;

/// The core that an engine drives: the node, or a test double.
pub trait NodeCore: Core<Input = Input, Effect = Effect> + 'static {
    /// The node's current status.
    fn status(&self, now: Time) -> Status;

    /// See [`node::Node::admits_joiner`].
    fn admits_joiner(&self, password: Option<PasswordDigest>) -> Option<bool>;

    /// See [`node::Node::prefetch`].
    fn prefetch<'a>(&self, _inputs: impl Iterator<Item = (ClientId, &'a [u8])>) {}
}

/// A type-erased engine, for inputs that don't come from clients.
pub trait InputSink {
    /// Steps the node with one input. `now` was sampled after the input arrived.
    fn input(&self, now: Time, input: Input);

    /// The node's current status.
    fn status(&self) -> Status;

    /// See [`node::Node::admits_joiner`].
    fn admits_joiner(&self, password: Option<PasswordDigest>) -> Option<bool>;

    /// Makes the process exit with this error.
    fn stop(&self, why: String);
}

/// Why the engine exited.
#[derive(Debug, PartialEq, Eq)]
pub enum ExitReason {
    /// Clean shutdown: leaderships are transferred and all writes are durable.
    Stopped,
    /// The node can't continue, with the reason.
    Fatal(node::api::Fatal),
}

/// I/O counts of an engine since the last `take_traffic`.
#[derive(Clone, Copy, Debug, Default)]
pub struct Traffic {
    /// Writes to sockets of clients on this machine.
    local: u64,
    /// Writes to remote clients, and messages to peers.
    remote: u64,
    /// Requests to the disk.
    disk: u64,
}

impl Traffic {
    /// Whether the disk is busy, each request serves several clients, and nearly all clients compete for this
    /// machine's cores.
    pub fn is_contended(self) -> bool {
        self.disk >= 20 && self.local >= 4 * self.disk && self.remote * 100 < self.local
    }
}

/// One node on one thread. Shared by the tasks of that thread.
pub struct Engine<C> {
    core: RefCell<C>,
    out: RefCell<Outbox<Effect>>,
    /// An empty outbox with capacity, which replaces `out` while the effects in `out` are applied.
    spare: RefCell<Outbox<Effect>>,
    /// The clients that this thread serves itself.
    sockets: Sockets,
    io_threads: RefCell<Option<IoThreads>>,
    last_client: Cell<u64>,
    /// The clients' short inputs of this round that aren't stepped yet, each with the time of its arrival.
    short_inputs: RefCell<Vec<(Time, ClientId, Bytes)>>,
    /// Inputs produced while applying effects, stepped after the flush.
    deferred: RefCell<Vec<Input>>,
    links: Rc<Links>,
    pending_joins: Rc<PendingJoins>,
    disk: Box<dyn Fn(DiskRequest)>,
    workers: Box<dyn Fn(Box<ScriptTask>)>,
    clock_jumps: ClockJumpDetector,
    traffic: RefCell<Traffic>,
    /// Notified by each request to the disk.
    disk_used: Notify,
    flusher: Cell<Option<Waker>>,
    flush_wanted: Cell<bool>,
    /// The task that waits for the next flush.
    watcher: Cell<Option<Waker>>,
    exit_sender: Cell<Option<oneshot::Sender<ExitReason>>>,
    /// The number of connections, and its limit.
    pub counts: ClientCounts,
}

impl<C: NodeCore> Engine<C> {
    /// Runs a node on this thread. `disk` and `workers` must accept requests without blocking. The receiver
    /// gets the exit reason.
    pub fn new(
        core: C,
        links: Rc<Links>,
        disk: Box<dyn Fn(DiskRequest)>,
        workers: Box<dyn Fn(Box<ScriptTask>)>,
        counts: ClientCounts,
    ) -> (Rc<Self>, oneshot::Receiver<ExitReason>) {
        let (exit, exited) = oneshot::channel();
        let engine = Rc::new(Self {
            core: RefCell::new(core),
            out: RefCell::default(),
            spare: RefCell::default(),
            sockets: Sockets::default(),
            io_threads: RefCell::default(),
            last_client: Cell::new(0),
            short_inputs: RefCell::default(),
            deferred: RefCell::default(),
            links,
            pending_joins: Rc::default(),
            disk,
            workers,
            clock_jumps: ClockJumpDetector::default(),
            traffic: RefCell::default(),
            disk_used: Notify::new(),
            flusher: Cell::new(None),
            flush_wanted: Cell::new(false),
            watcher: Cell::new(None),
            exit_sender: Cell::new(Some(exit)),
            counts,
        });
        tokio::task::spawn_local(engine.clone().run_flusher());
        (engine, exited)
    }

    /// Steps the core and asks for a flush at the end of this round. The short inputs of several clients are
    /// collected first, so that the cache misses of their keys overlap. All inputs keep their order.
    pub fn step(&self, now: Time, input: Input) {
        self.check_wall_clock(now);
        match input {
            Input::Received { client, bytes } if bytes.len() <= SHORT_INPUT_BYTES_MAX => {
                self.short_inputs.borrow_mut().push((now, client, bytes));
                if self.short_inputs.borrow().len() == SHORT_INPUTS_MAX {
                    self.step_short_inputs();
                }
            }
            input => {
                self.step_short_inputs();
                self.core.borrow_mut().step(now, input, &mut self.out.borrow_mut());
            }
        }
        self.want_flush();
    }

    fn step_short_inputs(&self) {
        let (mut inputs, mut core) = (self.short_inputs.borrow_mut(), self.core.borrow_mut());
        if inputs.len() > 1 {
            core.prefetch(inputs.iter().map(|(_, client, bytes)| (*client, &bytes[..])));
        }
        for (now, client, bytes) in inputs.drain(..) {
            core.step(now, Input::Received { client, bytes }, &mut self.out.borrow_mut());
        }
    }

    /// Tells the core at the start of a round if the wall clock has jumped. After a machine was suspended,
    /// the core must know that before it sees the requests that have waited.
    fn check_wall_clock(&self, now: Time) {
        if !self.flush_wanted.get()
            && let Some((now, wall)) = self.clock_jumps.poll(now)
        {
            self.core.borrow_mut().step(now, Input::WallClock(wall), &mut self.out.borrow_mut());
        }
    }

    /// The node's current status.
    pub fn status(&self) -> Status {
        self.core.borrow().status(clock::now())
    }

    /// Reads the core.
    pub(crate) fn inspect<T>(&self, read: impl FnOnce(&C) -> T) -> T {
        read(&self.core.borrow())
    }

    /// Returns and resets the I/O counts.
    pub fn take_traffic(&self) -> Traffic {
        self.traffic.take()
    }

    /// Returns once the disk has had a request since the previous call.
    pub async fn disk_used(&self) {
        self.disk_used.notified().await;
    }

    /// Returns after the next flush. Only one task at a time may wait.
    pub async fn flushed(&self) {
        let mut waits = true;
        poll_fn(|context| {
            if std::mem::take(&mut waits) {
                self.watcher.set(Some(context.waker().clone()));
                return Poll::Pending;
            }
            Poll::Ready(())
        })
        .await;
    }

    /// Creates the acceptor for this node's peer port.
    pub fn peer_acceptor(self: &Rc<Self>) -> Rc<PeerAcceptor> {
        PeerAcceptor::new(self.links.clone(), self.pending_joins.clone(), self.clone())
    }

    /// The node's links to other nodes.
    pub(crate) fn links(&self) -> &Links {
        &self.links
    }

    /// Starts `count` I/O threads, each running `body`. They serve the sockets of all later clients.
    pub fn start_io_threads(&self, count: usize, body: fn(Endpoint)) -> io::Result<()> {
        self.io_threads.replace(Some(IoThreads::spawn(count, body)?));
        self.want_flush();
        Ok(())
    }

    /// Accepts the clients of these ports from now on.
    pub fn accept(self: &Rc<Self>, listeners: Vec<(Listener, Port)>) -> io::Result<()> {
        if let Some(threads) = &mut *self.io_threads.borrow_mut() {
            return threads.accept(listeners, self.counts.clone());
        }
        for (listener, port) in listeners {
            let engine = self.clone();
            let adopt = move |stream, arrival| engine.adopt(stream, arrival, Bytes::new());
            tokio::task::spawn_local(clients::accept(listener, port, self.counts.clone(), adopt));
        }
        Ok(())
    }

    /// Serves a connection of this thread's runtime, here or on an I/O thread. `early` holds input that was
    /// already read.
    pub(crate) fn adopt(self: &Rc<Self>, stream: Stream, arrival: Arrival, early: Bytes) {
        if self.io_threads.borrow().is_none() {
            self.serve_client((stream.read, Writer::Tcp(stream.write)), arrival, early);
        } else if let Ok(stream) = stream.detach() {
            self.assign_to_thread(stream, arrival, early);
        }
    }

    /// Serves a connection on this thread.
    pub(crate) fn serve_client(
        self: &Rc<Self>,
        halves: (impl AsyncRead + Unpin + 'static, Writer),
        arrival: Arrival,
        early: Bytes,
    ) {
        clients::spawn(self, self.announce(&arrival, early), halves, arrival.permit);
    }

    fn assign_to_thread(&self, stream: DetachedStream, arrival: Arrival, early: Bytes) {
        let (id, _) = self.announce(&arrival, early);
        if let Some(threads) = &mut *self.io_threads.borrow_mut() {
            threads.assign(id, stream, arrival.permit);
        }
    }

    /// Tells the node of a new client. Returns its id, and whether it is on this machine.
    fn announce(&self, Arrival { address, port, .. }: &Arrival, early: Bytes) -> (ClientId, bool) {
        self.last_client.update(|last| last + 1);
        let (client, now) = (ClientId(self.last_client.get()), clock::now());
        let (loopback, is_sentinel) = (address.ip().to_canonical().is_loopback(), *port == Port::Sentinel);
        self.step(now, Input::Connected { client, address: address.to_string(), loopback, is_sentinel });
        if !early.is_empty() {
            self.step(now, Input::Received { client, bytes: early });
        }
        (client, loopback)
    }

    /// The load of the engine's I/O threads.
    pub fn io_thread_stats(&self) -> Vec<IoThreadStats> {
        self.io_threads.borrow().as_ref().map(IoThreads::stats).unwrap_or_default()
    }

    /// Passes the node all input that the I/O threads have read. The node must learn of a disconnection
    /// before the flush that would hand the disconnected client a popped element.
    fn take_thread_inputs(&self) {
        let Some(mut messages) = self.io_threads.borrow_mut().as_mut().map(IoThreads::take) else { return };
        let now = clock::now();
        for message in messages.drain(..) {
            if let ToEngine::Accepted(accepted) = message {
                self.assign_to_thread(accepted.0, accepted.1, Bytes::new());
            } else if let Some(input) =
                self.io_threads.borrow_mut().as_mut().and_then(|it| it.receive(message))
            {
                self.step(now, input);
            }
        }
        if let Some(threads) = &mut *self.io_threads.borrow_mut() {
            threads.recycle(messages);
        }
    }

    fn has_thread_inputs(&self, waker: Option<&Waker>) -> bool {
        self.io_threads.borrow().as_ref().is_some_and(|threads| threads.has_input(waker))
    }

    fn want_flush(&self) {
        if !self.flush_wanted.replace(true)
            && let Some(waker) = self.flusher.take()
        {
            waker.wake();
        }
    }

    /// Flushes at the end of every round that stepped the core, and at the core's deadline.
    async fn run_flusher(self: Rc<Self>) {
        let mut timer = Timer::default();
        loop {
            poll_fn(|context| self.poll_due(&mut timer, context)).await;
            self.take_thread_inputs();
            self.step_short_inputs();
            let now = clock::now();
            self.flush(now);
            let again = self.core.borrow().deadline().is_some_and(|deadline| deadline <= now);
            if again || self.flush_wanted.get() || self.has_thread_inputs(None) {
                // Yield, so that the next round starts with the sockets.
                tokio::task::yield_now().await;
            }
        }
    }

    fn poll_due(&self, timer: &mut Timer, context: &mut Context<'_>) -> Poll<()> {
        if self.flush_wanted.get() || self.has_thread_inputs(Some(context.waker())) {
            return Poll::Ready(());
        }
        if timer.poll(self.core.borrow().deadline(), context).is_ready() {
            return Poll::Ready(());
        }
        self.flusher.set(Some(context.waker().clone()));
        Poll::Pending
    }

    fn flush(self: &Rc<Self>, now: Time) {
        self.check_wall_clock(now);
        self.flush_wanted.set(false);
        self.links.keepalive.record_flush(now);
        self.core.borrow_mut().flush(now, &mut self.out.borrow_mut());
        let mut effects = self.out.replace(self.spare.take());
        let mut batches = Vec::new();
        for effect in effects.drain() {
            self.apply_effect(effect, &mut batches);
        }
        for batch in batches {
            tokio::task::spawn_local(self.clone().run_batch(batch));
        }
        self.spare.replace(effects);
        // Write to peers first, because the next replies to clients depend on the peers' answers.
        self.sockets.with_scratch(|scratch| self.links.write_now(scratch));
        self.write_to_clients();
        if let Some(watcher) = self.watcher.take() {
            watcher.wake();
        }

        let deferred = self.deferred.take();
        if !deferred.is_empty() {
            let now = clock::now();
            for input in deferred {
                self.step(now, input);
            }
        }
    }

    async fn run_batch(self: Rc<Self>, batch: Batch) {
        for operation in long_operations::run(batch).await {
            self.step(clock::now(), Input::LongOperationDone(operation));
        }
    }

    fn apply_effect(self: &Rc<Self>, effect: Effect, batches: &mut Vec<Batch>) {
        match effect {
            Effect::Send { client, bytes } => self.output(client, Output::Send(bytes)),
            Effect::Finish { client } => self.output(client, Output::Finish),
            Effect::Close { client } => self.output(client, Output::Close),
            Effect::Abort { client } => self.output(client, Output::Abort),
            Effect::SetReading { client, on } => self.output(client, Output::SetReading(on)),
            Effect::Peer { to, bytes } => {
                self.traffic.borrow_mut().remote += 1;
                self.links.send(to, bytes);
            }
            Effect::DrainLink { node } => self.links.drain(node),
            Effect::SetPeers(peers) => {
                let sink: Rc<dyn InputSink> = self.clone();
                let down = self.links.set_peers(peers, &sink);
                self.deferred.borrow_mut().extend(down.into_iter().map(|node| Input::PeerDown { node }));
            }
            Effect::SetRemovedPeers(removed) => self.links.set_removed(removed),
            Effect::Reconnect { node } => self.links.reconnect(node),
            Effect::SecondLink { node } => self.links.open_second(node),
            Effect::JoinReply { ticket, reply } => self.pending_joins.complete(ticket, reply),
            Effect::Disk(request) => {
                self.traffic.borrow_mut().disk += 1;
                self.disk_used.notify_one();
                (self.disk)(request);
            }
            Effect::Migrate { id, address, timeout, bytes, replies } => {
                let engine = self.clone();
                tokio::task::spawn_local(async move {
                    let migrate = move || send_migration(&address, timeout, &bytes, replies);
                    let outcome =
                        tokio::task::spawn_blocking(migrate).await.unwrap_or(MigrateOutcome::Unreachable);
                    engine.step(clock::now(), Input::Migrated { id, outcome });
                });
            }
            Effect::ScriptTask(work) => (self.workers)(work),
            Effect::LongOperation(operation) => long_operations::add_to_batches(batches, operation),
            Effect::Archive(request) => {
                let (engine, id) = (self.clone(), request.id);
                tokio::task::spawn_local(async move {
                    let result = crate::archive::driver::run(request).await;
                    engine.step(clock::now(), Input::Archived { id, result });
                });
            }
            Effect::PurgeMemory => crate::allocator::purge(),
            Effect::Log(level, text) => match level {
                Level::Info => tracing::info!("{text}"),
                Level::Warn => tracing::warn!("{text}"),
                Level::Error => tracing::error!("{text}"),
            },
            Effect::Stopped => {
                let engine = self.clone();
                tokio::task::spawn_local(async move {
                    let written = engine.io_threads.borrow_mut().as_mut().map(IoThreads::write_all);
                    futures_util::future::join_all(written.unwrap_or_default()).await;
                    engine.exit(ExitReason::Stopped);
                });
            }
            Effect::Fatal(why) => self.exit(ExitReason::Fatal(why)),
        }
    }

    fn output(&self, client: ClientId, output: Output) {
        match self.io_threads.borrow_mut().as_mut().filter(|threads| threads.serves(client)) {
            Some(threads) => self.deferred.borrow_mut().extend(threads.output(client, output)),
            None => self.sockets.apply(client, output),
        }
    }

    fn write_to_clients(&self) {
        if let Some(threads) = &mut *self.io_threads.borrow_mut() {
            threads.hand_over();
        }
        self.sockets.write(|client| {
            let mut traffic = self.traffic.borrow_mut();
            if client.loopback {
                traffic.local += 1;
            } else {
                traffic.remote += 1;
            }
            if let Some(bytes) = client.backlog_change() {
                self.deferred.borrow_mut().push(Input::Backlog { client: client.id, bytes });
            }
        });
    }

    pub(crate) fn exit(&self, exit: ExitReason) {
        if let Some(sender) = self.exit_sender.take() {
            // The receiver is gone only in tests.
            let _ = sender.send(exit);
        }
    }
}

impl<C: NodeCore> ClientHost for Engine<C> {
    fn sockets(&self) -> &Sockets {
        &self.sockets
    }

    fn input(&self, _: &Client, input: Input) {
        self.step(clock::now(), input);
    }

    fn report_output(&self, client: &Client) {
        if let Some(bytes) = client.backlog_change() {
            self.step(clock::now(), Input::Backlog { client: client.id, bytes });
        }
    }
}

impl<C: NodeCore> InputSink for Engine<C> {
    fn input(&self, now: Time, input: Input) {
        self.step(now, input);
    }

    fn status(&self) -> Status {
        Engine::status(self)
    }

    fn admits_joiner(&self, password: Option<PasswordDigest>) -> Option<bool> {
        self.core.borrow().admits_joiner(password)
    }

    fn stop(&self, why: String) {
        self.exit(ExitReason::Fatal(why.into()));
    }
}

/// Wakes the flusher at the core's deadline. If the deadline moves later the timer stays armed: an early
/// wake-up is cheaper than resetting it in every round.
#[derive(Default)]
struct Timer {
    armed: Option<(Time, Pin<Box<Sleep>>)>,
}

impl Timer {
    fn poll(&mut self, deadline: Option<Time>, context: &mut Context<'_>) -> Poll<()> {
        let Some(deadline) = deadline else { return Poll::Pending };
        loop {
            match &mut self.armed {
                Some((at, sleep)) if *at <= deadline => {
                    if sleep.as_mut().poll(context).is_pending() {
                        return Poll::Pending;
                    }
                    self.armed = None;
                }
                armed => {
                    let now = clock::now();
                    if deadline <= now {
                        return Poll::Ready(());
                    }
                    let at = Instant::now() + deadline.since(now);
                    match armed {
                        Some((time, sleep)) => {
                            *time = deadline;
                            sleep.as_mut().reset(at);
                        }
                        None => *armed = Some((deadline, Box::pin(tokio::time::sleep_until(at)))),
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
