//! Outbound links to the other nodes.
//!
//! Each pair of nodes has two connections: each node dials the other and sends only on the connection it
//! dialed, so they needn't agree on which of them dials. A broken link is redialed with backoff, up to about
//! once a second. Messages in flight are lost; the protocols above retry.
//!
//! On a silent link, a busy peer looks the same as a dead connection (one that a firewall has dropped, say).
//! So a second connection is dialed, and replaces the first only if the peer is still silent once it is
//! established.
//!
//! Heartbeats wait neither for large messages (`send_queue`) nor for a stalled engine (`keepalive`).
//!
//! No message is read before both ends have proved that they know the cluster secret. Without a secret, only
//! processes of this user on this machine are peers (`crate::local_peers`).

use crate::clock;
use crate::engine::InputSink;
use crate::frame;
use crate::handshake::{self, Claim, DialRequest, HandshakeError, Identity, OtherClusters, Secret};
use crate::inbound::Incoming;
use crate::random;
use crate::stream::{ReadHalf, Stream, WriteHalf, poll_send};
use crate::tls::NodeTls;
use base::{Duration, NodeId, OrdMap, Rng, Time};
use bytes::Bytes;
use keepalive::Keepalive;
use node::api::{Input, PeerAddress};
use send_queue::{SendQueue, Written};
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::sync::{Notify, watch};
use tokio::task::AbortHandle;
use tokio::time::timeout;

mod connect;
mod keepalive;
mod send_queue;

pub(crate) use connect::{connect, resolve};
pub(crate) use keepalive::KEEPALIVE_INTERVAL;

/// The backoff after the first failure.
const RETRY_MIN: Duration = Duration::from_millis(50);
/// The maximum backoff.
const RETRY_MAX: Duration = Duration::from_secs(1);

/// A process exits over a duplicate node id only during this period after its start.
const STARTUP_PERIOD: Duration = Duration::from_secs(30);

/// All links of a node.
pub struct Links {
    me: Identity,
    secret: Secret,
    tls: Option<Arc<NodeTls>>,
    rng: RefCell<Rng>,
    outgoing: RefCell<OrdMap<NodeId, Rc<Link>>>,
    /// The random id of this process, and when it started.
    process: (u64, Time),
    /// Accepted connections.
    pub(crate) incoming: RefCell<OrdMap<NodeId, Rc<Incoming>>>,
    /// The removed members from which the cluster needs nothing more.
    removed: RefCell<Vec<NodeId>>,
    /// Links with output queued in this round.
    dirty: RefCell<Vec<Rc<Link>>>,
    /// This node's peer address, for a node that has taken a member's address and must rejoin.
    pub(crate) address: Rc<RefCell<String>>,
    /// How the members of other clusters are treated.
    pub(crate) other_clusters: RefCell<OtherClusters>,
    /// The latest claim of another cluster on this node's address.
    pub(crate) claim: watch::Sender<Option<Claim>>,
    /// Sends keepalives for the engine while the engine is stalled.
    pub(crate) keepalive: Arc<Keepalive>,
}

/// The socket and the queue of a link that is up. The keepalive thread takes the lock only while the engine
/// is stalled.
#[derive(Default)]
struct Output(Mutex<Option<(WriteHalf, SendQueue)>>);

impl Output {
    fn lock(&self) -> MutexGuard<'_, Option<(WriteHalf, SendQueue)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The outbound connection to one node.
struct Link {
    node: NodeId,
    address: String,
    output: Arc<Output>,
    dirty: Cell<bool>,
    /// The last write has left a backlog, which the link's task writes.
    full: Cell<bool>,
    broken: Cell<bool>,
    /// Messages were dropped since the link came up.
    dropped: Cell<bool>,
    /// When data was last received from the node.
    last_received: Cell<Time>,
    /// When this node last sent the peer a keepalive to acknowledge that the peer's long frame is arriving.
    acknowledged_at: Cell<Time>,
    /// Requests a second connection.
    second_wanted: Notify,
    /// The node has reported that it receives nothing on this link.
    peer_reports_silence: Cell<bool>,
    /// When a second connection last replaced the link's connection.
    replaced: Cell<Option<Time>>,
    /// Whether the link is connected, and waits for the result of its handshake.
    is_shaking_hands: Cell<bool>,
    retry: Notify,
    waker: RefCell<Option<Waker>>,
    task: RefCell<Option<AbortHandle>>,
}

impl Links {
    /// Creates the links of a node with this identity. `set_peers` says which nodes to dial.
    pub fn new(me: Identity, secret: Secret, tls: Option<Arc<NodeTls>>) -> Self {
        Self {
            me,
            secret,
            tls,
            rng: RefCell::new(Rng::new(random::u64())),
            outgoing: RefCell::default(),
            process: (random::u64(), clock::now()),
            incoming: RefCell::default(),
            removed: RefCell::default(),
            dirty: RefCell::default(),
            address: Rc::default(),
            other_clusters: RefCell::default(),
            claim: watch::Sender::new(None),
            keepalive: Arc::default(),
        }
    }

    /// Keeps links to exactly these nodes. Returns the nodes whose connected links were closed.
    pub fn set_peers(&self, peers: Vec<PeerAddress>, sink: &Rc<dyn InputSink>) -> Vec<NodeId> {
        let mut down = Vec::new();
        let mut links = self.outgoing.borrow_mut();
        links.retain(|node, link| {
            let keep = peers.iter().any(|peer| peer.node == *node && peer.address == link.address);
            if !keep {
                if let Some(task) = link.task.take() {
                    task.abort();
                }
                if link.output.lock().take().is_some() {
                    down.push(*node);
                }
            }
            keep
        });
        for peer in peers.into_iter().filter(|peer| peer.node != self.me.node) {
            links.entry(peer.node).or_insert_with(|| {
                let link = Rc::new(Link::new(peer.node, peer.address));
                let dialer = Dialer {
                    me: self.me.clone(),
                    process: self.process,
                    address: self.address.clone(),
                    secret: self.secret.clone(),
                    tls: self.tls.clone(),
                    rng: self.rng.borrow_mut().fork(),
                };
                let task = tokio::task::spawn_local(dialer.maintain(link.clone(), sink.clone()));
                *link.task.borrow_mut() = Some(task.abort_handle());
                link
            });
        }
        self.keepalive.set_outputs(links.values().map(|link| Arc::downgrade(&link.output)).collect());
        down
    }

    /// Queues one frame until the end of the round; drops it if there is no link.
    pub fn send(&self, to: NodeId, body: Bytes) {
        let links = self.outgoing.borrow();
        let Some(link) = links.get(&to) else { return };
        let mut output = link.output.lock();
        let Some((_, queue)) = &mut *output else { return };
        if !queue.push(body) && !link.dropped.replace(true) {
            tracing::warn!(
                "node {to} reads too slowly: {} MiB wait for it, and messages are dropped",
                queue.bytes() >> 20
            );
        }
        self.mark_dirty(link);
    }

    /// Makes a link's task report `Input::LinkDrained` once it has sent as many bytes as are queued now.
    pub fn drain(&self, node: NodeId) {
        if let Some(link) = self.outgoing.borrow().get(&node)
            && let Some((_, queue)) = &mut *link.output.lock()
        {
            queue.await_drain();
            self.mark_dirty(link);
        }
    }

    /// Tells a peer that its long frame is arriving, so that the peer neither suspects this node nor resends.
    pub(crate) fn acknowledge_long_frame(&self, from: NodeId, now: Time) {
        if let Some(link) = self.outgoing.borrow().get(&from)
            && now.since(link.acknowledged_at.get()) >= KEEPALIVE_INTERVAL
            && let Some((_, queue)) = &mut *link.output.lock()
        {
            link.acknowledged_at.set(now);
            queue.push_keepalive();
            self.mark_dirty(link);
        }
    }

    fn mark_dirty(&self, link: &Rc<Link>) {
        if !link.dirty.replace(true) {
            self.dirty.borrow_mut().push(link.clone());
        }
    }

    /// Writes the queued output, as far as the sockets take it.
    pub fn write_now(&self, scratch: &mut Vec<u8>) {
        let mut dirty = self.dirty.take();
        for link in dirty.drain(..) {
            link.dirty.set(false);
            link.write_now(scratch);
        }
        self.dirty.replace(dirty);
    }

    /// Closes both connections with a node and redials it at once.
    pub fn reconnect(&self, node: NodeId) {
        if let Some(link) = self.outgoing.borrow().get(&node) {
            link.broken.set(true);
            link.wake();
            link.retry.notify_one();
        }
        if let Some(incoming) = self.incoming.borrow().get(&node) {
            incoming.ended.notify_one();
        }
    }

    /// Dials a second connection to a silent node. The link switches to that connection, unless data arrives
    /// from the node first.
    pub fn open_second(&self, node: NodeId) {
        if let Some(link) = self.outgoing.borrow().get(&node) {
            link.second_wanted.notify_one();
        }
    }

    /// Replaces the connection to a node that has reported that it receives nothing from this node.
    pub(crate) fn replace(&self, node: NodeId) {
        if let Some(link) = self.outgoing.borrow().get(&node) {
            link.peer_reports_silence.set(true);
            link.second_wanted.notify_one();
        }
    }

    /// Records that data has arrived from a node.
    pub(crate) fn record_received(&self, node: NodeId, now: Time) {
        if let Some(link) = self.outgoing.borrow().get(&node) {
            link.last_received.set(now);
        }
    }

    /// Sets the removed members. Their handshakes fail with `HandshakeError::Removed`.
    pub fn set_removed(&self, removed: Vec<NodeId>) {
        *self.removed.borrow_mut() = removed;
    }

    /// Whether `node` is one of the removed members.
    pub(crate) fn is_removed(&self, node: NodeId) -> bool {
        self.removed.borrow().contains(&node)
    }

    /// Whether there is a link to every member.
    pub(crate) fn are_all_up(&self) -> bool {
        self.outgoing.borrow().values().all(|link| link.output.lock().is_some())
    }

    /// Whether this process has just started, and a member that it has reached has yet to accept or refuse
    /// it.
    pub(crate) fn awaits_verdict(&self) -> bool {
        let is_waiting = |link: &Rc<Link>| link.is_shaking_hands.get() && link.output.lock().is_none();
        clock::now().since(self.process.1) < handshake::HANDSHAKE_TIMEOUT
            && self.outgoing.borrow().values().any(is_waiting)
    }

    /// This node's identity.
    pub fn me(&self) -> &Identity {
        &self.me
    }

    /// The cluster secret.
    pub fn secret(&self) -> &Secret {
        &self.secret
    }

    /// This node's certificate, if TLS is on.
    pub fn tls(&self) -> Option<&NodeTls> {
        self.tls.as_deref()
    }
}

impl Link {
    fn new(node: NodeId, address: String) -> Self {
        Self {
            node,
            address,
            output: Arc::default(),
            dirty: Cell::new(false),
            full: Cell::new(false),
            broken: Cell::new(false),
            dropped: Cell::new(false),
            last_received: Cell::default(),
            acknowledged_at: Cell::default(),
            second_wanted: Notify::new(),
            peer_reports_silence: Cell::new(false),
            replaced: Cell::new(None),
            is_shaking_hands: Cell::new(false),
            retry: Notify::new(),
            waker: RefCell::default(),
            task: RefCell::default(),
        }
    }

    fn write_now(&self, scratch: &mut Vec<u8>) {
        if self.full.get() || self.broken.get() {
            return;
        }
        let mut output = self.output.lock();
        let Some((socket, queue)) = &mut *output else { return };
        let written = queue.write(scratch, |slices| socket.try_write(slices));
        match written {
            Ok(Written::All) if !queue.is_drained() => return,
            Ok(Written::All) => {}
            Ok(Written::SocketFull | Written::Part) => self.full.set(true),
            Err(_) => self.broken.set(true),
        }
        self.wake();
    }

    fn wake(&self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    /// Runs an established connection. Returns its replacement, or the error that broke it.
    async fn run(
        &self,
        stream: Stream,
        sink: &Rc<dyn InputSink>,
        dialer: &mut Dialer,
    ) -> Result<Stream, io::Error> {
        // A heartbeat can't overtake data in the kernel's queue, so keep that queue short. This affects only
        // latency.
        #[cfg(target_os = "linux")]
        let _ =
            socket2::SockRef::from(stream.socket()).set_tcp_notsent_lowat(send_queue::FRAGMENT_BYTES as u32);
        let Stream { read, write } = stream;
        let mut queue = SendQueue::default();
        // An empty first frame offers to send large messages in fragments.
        queue.push_keepalive();
        self.full.set(true);
        self.broken.set(false);
        self.dropped.set(false);
        *self.output.lock() = Some((write, queue));
        sink.input(clock::now(), Input::PeerUp { node: self.node });
        self.peer_reports_silence.set(false);
        let ended = tokio::select! {
            why = self.pump(read, sink) => Err(why),
            second = dialer.dial_second(self) => Ok(second),
        };
        self.output.lock().take();
        sink.input(clock::now(), Input::PeerDown { node: self.node });
        ended
    }

    /// Writes the backlog and watches for EOF until the link breaks. Returns the cause.
    async fn pump(&self, mut read: ReadHalf, sink: &Rc<dyn InputSink>) -> io::Error {
        let mut scratch = Vec::new();
        loop {
            if let Err(why) = poll_fn(|context| self.poll_pump(&mut read, &mut scratch, context)).await {
                return why;
            }
            if self.output.lock().as_mut().is_some_and(|(_, queue)| queue.take_drained()) {
                sink.input(clock::now(), Input::LinkDrained { node: self.node });
            }
            tokio::task::yield_now().await;
        }
    }

    /// Ready with `Ok` if the link is drained, or if more can be written after other tasks' turns.
    fn poll_pump(
        &self,
        read: &mut ReadHalf,
        scratch: &mut Vec<u8>,
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        let mut output = self.output.lock();
        let Some((socket, queue)) = output.as_mut().filter(|_| !self.broken.get()) else {
            return Poll::Ready(Err(io::Error::other("this node closed it")));
        };
        while poll_acceptance(read, context)?.is_ready() {
            queue.allow_fragments();
        }
        if self.full.get() {
            let written = queue.write(scratch, |slices| poll_send(socket, context, slices))?;
            match written {
                Written::All => self.full.set(false),
                Written::SocketFull => {}
                Written::Part => return Poll::Ready(Ok(())),
            }
        }
        if queue.is_drained() {
            return Poll::Ready(Ok(()));
        }
        *self.waker.borrow_mut() = Some(context.waker().clone());
        Poll::Pending
    }
}

/// Reads the only byte that a peer sends on an outbound connection, which says that the peer accepts
/// fragments. Any other result ends the link.
fn poll_acceptance(read: &mut ReadHalf, context: &mut Context<'_>) -> Poll<io::Result<()>> {
    let mut byte = [0; 1];
    let mut buffer = ReadBuf::new(&mut byte);
    std::task::ready!(Pin::new(read).poll_read(context, &mut buffer))?;
    Poll::Ready(match buffer.filled() {
        [frame::FRAGMENTS_ACCEPTED] => Ok(()),
        [] => Err(io::Error::other("it was closed")),
        _ => Err(io::Error::other("the peer sent unexpected data")),
    })
}

/// The task that maintains one link.
struct Dialer {
    me: Identity,
    process: (u64, Time),
    address: Rc<RefCell<String>>,
    secret: Secret,
    tls: Option<Arc<NodeTls>>,
    rng: Rng,
}

impl Dialer {
    /// Dials, runs the link and redials, forever.
    async fn maintain(mut self, link: Rc<Link>, sink: Rc<dyn InputSink>) {
        let (node, address) = (link.node, &link.address);
        let mut wait = RETRY_MIN;
        let (mut last_error, mut was_up) = (String::new(), false);
        loop {
            match self.dial(&link, false).await {
                Ok(mut stream) => {
                    let transport = match (stream.tls(), &self.tls) {
                        (Some(_), _) => ", with TLS",
                        (None, Some(_)) => ", without TLS",
                        (None, None) => "",
                    };
                    tracing::info!("link to node {node} at {address} is up{transport}");
                    (last_error, was_up) = (String::new(), true);
                    let since = clock::now();
                    let why = loop {
                        match link.run(stream, &sink, &mut self).await {
                            Ok(second) => {
                                link.replaced.set(Some(clock::now()));
                                stream = second;
                            }
                            Err(why) => break why,
                        }
                        tracing::info!("link to node {node} at {address} had fallen silent and is replaced");
                    };
                    tracing::warn!("link to node {node} at {address} broke: {why}");
                    if clock::now().since(since) > RETRY_MAX {
                        wait = RETRY_MIN;
                        continue;
                    }
                }
                Err(HandshakeError::Duplicate(why))
                    if !was_up && clock::now().since(self.process.1) < STARTUP_PERIOD =>
                {
                    return sink.stop(format!(
                        "{why}: this directory is a copy of a running node's. To move that node, stop it first. To make \
                         a separate cluster of the copy, run `sihai recover --dir DIR` on it"
                    ));
                }
                Err(error) => {
                    if matches!(error, HandshakeError::Removed) {
                        sink.input(clock::now(), Input::Removed { by: node });
                    }
                    let error = error.to_string();
                    if error != last_error {
                        tracing::warn!("no link to node {node} at {address}: {error}; trying again");
                        last_error = error;
                    }
                }
            }
            let jitter = 0.5 + self.rng.below(1000) as f64 / 2000.0;
            // A requested reconnect skips the backoff.
            if timeout(wait.mul_f64(jitter), link.retry.notified()).await.is_ok() {
                wait = RETRY_MIN;
            } else {
                wait = (wait * 2).min(RETRY_MAX);
            }
        }
    }

    /// Returns a second connection once it has been requested and established, if it is still needed then.
    async fn dial_second(&mut self, link: &Link) -> Stream {
        loop {
            link.second_wanted.notified().await;
            let (peer_reports_silence, requested_at) = (link.peer_reports_silence.take(), clock::now());
            if !peer_reports_silence
                && link.replaced.get().is_some_and(|at| requested_at.since(at) < RETRY_MAX)
            {
                // The current connection is itself a fresh replacement, so another replacement won't help.
                continue;
            }
            match self.dial(link, !peer_reports_silence).await {
                Ok(stream) if peer_reports_silence || link.last_received.get() <= requested_at => {
                    return stream;
                }
                // The peer was only busy. Keep the current connection and the messages in flight on it.
                Ok(_) => {}
                Err(error) => {
                    tracing::debug!("no second link to node {} at {}: {error}", link.node, link.address);
                }
            }
        }
    }

    async fn dial(&mut self, link: &Link, link_silent: bool) -> Result<Stream, HandshakeError> {
        let mut stream = connect(&link.address, &self.secret, self.tls.as_deref()).await?;
        let secret = self.secret.bound_to(&stream);
        let request = DialRequest::Member { me: self.me.clone(), to: link.node, link_silent };
        let nonce = handshake::nonce_of_process(self.process.0, random::bytes());
        link.is_shaking_hands.set(true);
        let dialed = handshake::dial(&mut stream, &request, &secret, nonce).await;
        link.is_shaking_hands.set(false);
        if let Err(HandshakeError::Displaced(_)) = dialed {
            let address = self.address.borrow().clone();
            handshake::send_address(&mut stream, &address).await?;
        }
        dialed.map(|_| stream)
    }
}
