//! The event loop: one thread that owns a node and the sockets of its clients and peers.
//!
//! In each round, every ready socket is read and its input is stepped into the core. Then the core is flushed
//! once, its effects are applied in order, and each socket gets its output in one write.
//!
//! Tokio's run queue provides that order: ready sockets are queued tasks, and the first step of a round wakes
//! the flusher, which goes to the back. A round therefore costs one wake-up, plus one read and one write per
//! client, however many commands arrived.
//!
//! The engine must never borrow the core across an await, block (disk I/O and HTTP have their own threads),
//! or sample the time before the input that it timestamps was received.

mod former_clusters;

use crate::clients::{Client, ClientCounts};
use crate::clock::{self, ClockJumpDetector};
use crate::inbound::PeerAcceptor;
use crate::join::PendingJoins;
use crate::migrate::send_migration;
use crate::peers::Links;
use base::{Core, Outbox, Time};
use bytes::BytesMut;
use node::api::{ClientId, Effect, Input, Level, MigrateOutcome};
use shard::scripting::ScriptTask;
use status::Status;
use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::future::poll_fn;
use std::hash::{BuildHasherDefault, Hasher};
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use storage::DiskRequest;
use tokio::sync::oneshot;
use tokio::time::{Instant, Sleep};

/// The size of the shared read chunk.
const CHUNK_BYTES: usize = 64 * 1024;
/// A chunk with less free space than this is replaced.
const CHUNK_ROOM_MIN: usize = 16 * 1024;

/// The core that an engine drives: the node, or a test double.
pub trait NodeCore: Core<Input = Input, Effect = Effect> + 'static {
    /// The node's current status.
    fn status(&self, now: Time) -> Status;
}

/// A type-erased engine, for inputs that don't come from clients.
pub trait InputSink {
    /// Steps the node with one input. `now` was sampled after the input arrived.
    fn input(&self, now: Time, input: Input);

    /// The node's current status.
    fn status(&self) -> Status;

    /// Makes the process exit with this error.
    fn stop(&self, why: String);
}

/// Why the engine exited.
#[derive(Debug, PartialEq, Eq)]
pub enum ExitReason {
    /// Clean shutdown: leaderships are transferred and all writes are durable.
    Stopped,
    /// The node can't continue, with the reason.
    Fatal(String),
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
    /// An empty outbox with capacity, swapped in while the other one's effects are applied.
    spare: RefCell<Outbox<Effect>>,
    clients: RefCell<HashMap<u64, Rc<Client>, BuildHasherDefault<IdHasher>>>,
    /// Clients with output queued in this round.
    dirty: RefCell<Vec<Rc<Client>>>,
    /// Inputs produced while applying effects, stepped after the flush.
    deferred: RefCell<Vec<Input>>,
    chunk: RefCell<BytesMut>,
    scratch: RefCell<Vec<u8>>,
    links: Rc<Links>,
    pending_joins: Rc<PendingJoins>,
    disk: Box<dyn Fn(DiskRequest)>,
    workers: Box<dyn Fn(Box<ScriptTask>)>,
    clock_jumps: ClockJumpDetector,
    traffic: RefCell<Traffic>,
    flusher: Cell<Option<Waker>>,
    flush_wanted: Cell<bool>,
    /// The task that waits for the next flush.
    watcher: Cell<Option<Waker>>,
    exit_sender: Cell<Option<oneshot::Sender<ExitReason>>>,
    /// Connection ids, count and limit.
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
            clients: RefCell::default(),
            dirty: RefCell::default(),
            deferred: RefCell::default(),
            chunk: RefCell::default(),
            scratch: RefCell::default(),
            links,
            pending_joins: Rc::default(),
            disk,
            workers,
            clock_jumps: ClockJumpDetector::default(),
            traffic: RefCell::default(),
            flusher: Cell::new(None),
            flush_wanted: Cell::new(false),
            watcher: Cell::new(None),
            exit_sender: Cell::new(Some(exit)),
            counts,
        });
        tokio::task::spawn_local(engine.clone().run_flusher());
        (engine, exited)
    }

    /// Steps the core and asks for a flush at the end of this round.
    pub fn step(&self, now: Time, input: Input) {
        self.core.borrow_mut().step(now, input, &mut self.out.borrow_mut());
        self.want_flush();
    }

    /// The node's current status.
    pub fn status(&self) -> Status {
        self.core.borrow().status(clock::now())
    }

    /// Returns and resets the I/O counts.
    pub fn take_traffic(&self) -> Traffic {
        self.traffic.take()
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

    /// Its links to other nodes.
    pub(crate) fn links(&self) -> &Links {
        &self.links
    }

    /// Runs `read` on the shared chunk, which has at least `CHUNK_ROOM_MIN` free bytes.
    pub(crate) fn with_chunk<T>(&self, read: impl FnOnce(&mut BytesMut) -> T) -> T {
        let mut chunk = self.chunk.borrow_mut();
        if chunk.len() < CHUNK_ROOM_MIN {
            // The old allocation is reused unless a slice of it is still referenced.
            chunk.clear();
            if chunk.try_reclaim(CHUNK_BYTES) {
                chunk.resize(CHUNK_BYTES, 0);
            } else {
                *chunk = BytesMut::zeroed(CHUNK_BYTES);
            }
        }
        read(&mut chunk)
    }

    /// Runs `write` with the shared buffer in which small writes are coalesced.
    pub(crate) fn with_scratch<T>(&self, write: impl FnOnce(&mut Vec<u8>) -> T) -> T {
        write(&mut self.scratch.borrow_mut())
    }

    /// Registers a client.
    pub(crate) fn insert(&self, client: Rc<Client>) {
        self.clients.borrow_mut().insert(client.id.0, client);
    }

    /// Unregisters a client whose socket is closed.
    pub(crate) fn remove(&self, client: ClientId) {
        self.clients.borrow_mut().remove(&client.0);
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
            let now = clock::now();
            self.flush(now);
            let again = self.core.borrow().deadline().is_some_and(|deadline| deadline <= now);
            if again || self.flush_wanted.get() {
                // Yield, so that the next round starts with the sockets.
                tokio::task::yield_now().await;
            }
        }
    }

    fn poll_due(&self, timer: &mut Timer, context: &mut Context<'_>) -> Poll<()> {
        if self.flush_wanted.get() {
            return Poll::Ready(());
        }
        if timer.poll(self.core.borrow().deadline(), context).is_ready() {
            return Poll::Ready(());
        }
        self.flusher.set(Some(context.waker().clone()));
        Poll::Pending
    }

    fn flush(self: &Rc<Self>, now: Time) {
        if let Some(wall) = self.clock_jumps.poll(now) {
            self.step(now, Input::WallClock(wall));
        }
        self.flush_wanted.set(false);
        self.links.keepalive.record_flush(now);
        self.core.borrow_mut().flush(now, &mut self.out.borrow_mut());
        let mut effects = self.out.replace(self.spare.take());
        for effect in effects.drain() {
            self.apply_effect(effect);
        }
        self.spare.replace(effects);
        self.write_to_clients();
        if let Some(watcher) = self.watcher.take() {
            watcher.wake();
        }
        self.with_scratch(|scratch| self.links.write_now(scratch));
        let deferred = self.deferred.take();
        if !deferred.is_empty() {
            let now = clock::now();
            for input in deferred {
                self.step(now, input);
            }
        }
    }

    fn apply_effect(self: &Rc<Self>, effect: Effect) {
        match effect {
            Effect::Send { client, bytes } => {
                self.with_client(client, |client| client.send(bytes));
            }
            Effect::Close { client } => self.with_client(client, |client| client.close()),
            Effect::SetReading { client, on } => self.with_client(client, |client| client.set_reading(on)),
            Effect::Peer { to, bytes } => {
                self.traffic.borrow_mut().remote += 1;
                self.links.send(to, bytes);
            }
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
            Effect::LongOperation(operation) => {
                let engine = self.clone();
                tokio::task::spawn_local(async move {
                    let operation = crate::long_operations::run(operation).await;
                    engine.step(clock::now(), Input::LongOperationDone(operation));
                });
            }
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
            Effect::Stopped => self.exit(ExitReason::Stopped),
            Effect::Fatal(why) => self.exit(ExitReason::Fatal(why)),
        }
    }

    /// Does nothing if the client has disconnected meanwhile.
    fn with_client(&self, id: ClientId, act: impl FnOnce(&Client)) {
        if let Some(client) = self.clients.borrow().get(&id.0) {
            act(client);
            if !client.dirty.replace(true) {
                self.dirty.borrow_mut().push(client.clone());
            }
        }
    }

    fn write_to_clients(&self) {
        let mut dirty = self.dirty.take();
        for client in dirty.drain(..) {
            client.dirty.set(false);
            let mut traffic = self.traffic.borrow_mut();
            if client.loopback {
                traffic.local += 1;
            } else {
                traffic.remote += 1;
            }
            self.with_scratch(|scratch| client.write_now(scratch));
            if let Some(bytes) = client.backlog_change() {
                self.deferred.borrow_mut().push(Input::Backlog { client: client.id, bytes });
            }
        }
        self.dirty.replace(dirty);
    }

    pub(crate) fn exit(&self, exit: ExitReason) {
        if let Some(sender) = self.exit_sender.take() {
            // The receiver is gone only in tests.
            let _ = sender.send(exit);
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

    fn stop(&self, why: String) {
        self.exit(ExitReason::Fatal(why));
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

/// Hashes connection ids. They are sequential and assigned by the server, so one multiplication is enough.
#[derive(Default)]
struct IdHasher(u64);

impl Hasher for IdHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, _: &[u8]) {
        unreachable!("only numbers of connections are hashed");
    }

    fn write_u64(&mut self, number: u64) {
        self.0 = number.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    }
}

#[cfg(test)]
mod tests;
