//! The peer port: inbound connections from members and joining nodes. A connection must prove the cluster
//! secret before its messages are read. A connection that fails gets a rejection and a rate-limited log line.

/// Tells a congested link from a silent peer.
mod congestion;
/// A member's accepted connection.
mod incoming;

pub(crate) use incoming::Incoming;

use crate::clock;
use crate::engine::InputSink;
use crate::frame::{self, FrameError, FrameReader};
use crate::handshake::{self, HANDSHAKE_TIMEOUT, HandshakeError, InboundPeer, Verdict};
use crate::join::{self, PendingJoins, credential, survey};
use crate::local_peers;
use crate::peers::{KEEPALIVE_INTERVAL, Links};
use crate::ports::Listener;
use crate::random;
use crate::refusal_log::RefusalLog;
use crate::stream::Stream;
use crate::tls::Establishing;
use base::codec::{Decode, Encode};
use base::{Duration, NodeId, Time};
use bytes::Bytes;
use congestion::Congestion;
use node::api::{Input, JoinReply, JoinRequest};
use node::formation::Answer;
use std::cell::Cell;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};

/// The limit on concurrent handshakes and join requests.
pub(crate) const HANDSHAKES_MAX: usize = 64;
/// How long a rejected peer may take to read the rejection.
const REJECT_LINGER: Duration = Duration::from_millis(500);
/// How long a join request waits for the node's reply. The joiner tries elsewhere much earlier.
const JOIN_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a join request checks whether a starting node knows the cluster's users.
const USERS_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// A connection lets other tasks run after reading this much.
const TURN_BYTES: u64 = 2 << 20;
/// How long accepting pauses when the system has no more file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_secs(1);

/// Accepts connections on the peer port.
pub struct PeerAcceptor {
    links: Rc<Links>,
    pending_joins: Rc<PendingJoins>,
    sink: Rc<dyn InputSink>,
    handshakes: Cell<usize>,
    log: RefusalLog,
}

impl PeerAcceptor {
    /// Creates the acceptor for the node behind `sink`.
    pub fn new(links: Rc<Links>, pending_joins: Rc<PendingJoins>, sink: Rc<dyn InputSink>) -> Rc<Self> {
        Rc::new(Self { links, pending_joins, sink, handshakes: Cell::new(0), log: RefusalLog::new("peer") })
    }

    /// Accepts connections forever.
    pub async fn accept(self: Rc<Self>, listener: impl Into<Listener>) {
        let listener = listener.into();
        loop {
            match listener.accept().await {
                Ok((_, address)) if self.handshakes.get() >= HANDSHAKES_MAX => {
                    self.log.warn(format_args!(
                        "peer {address} was rejected: too many handshakes are in progress"
                    ));
                }
                Ok((stream, address)) => {
                    let Ok(own) = stream.local_addr() else { continue };
                    tokio::task::spawn_local(self.clone().receive(
                        listener.establish(stream, address),
                        own,
                        address,
                    ));
                }
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => {}
                Err(error) => {
                    tracing::warn!("no peer can be accepted at the moment: {error}; trying again");
                    sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    async fn receive(self: Rc<Self>, stream: Establishing, own: SocketAddr, address: SocketAddr) {
        let slot = HandshakeSlot::acquire(&self);
        match local_peers::check_dialer(self.links.secret(), own, address) {
            Ok(()) => {}
            // Normal for port probes, and for a node that abandons a dial.
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return tracing::debug!("peer {address} was refused: {error}");
            }
            Err(error) => return self.log.warn(format_args!("peer {address} was refused: {error}")),
        }
        let Some(mut stream) = stream.await else { return };
        let (me, secret) = (self.links.me(), &self.links.secret().bound_to(&stream));
        let mut process = None;
        let judge = async |node, its_process| {
            process = its_process;
            self.judge(node, process).await
        };
        let others = self.links.other_clusters.borrow().clone();
        let accepted = handshake::accept(&mut stream, me, secret, random::bytes(), &others, judge).await;
        let incoming = Rc::new(Incoming::new(address, process));
        match accepted {
            Ok(InboundPeer::Member(node)) => {
                drop(slot);
                self.serve_member(stream, &[], node, incoming).await;
            }
            Ok(InboundPeer::SilentLink(node)) => {
                drop(slot);
                // The peer has dialed this second connection because it hears nothing from this node, and
                // closes it if that changes. So data on this connection means that the peer still hears
                // nothing.
                if let Ok(Ok(first)) = timeout(HANDSHAKE_TIMEOUT, stream.read_u8()).await {
                    self.links.replace(node);
                    self.serve_member(stream, &[first], node, incoming).await;
                }
            }
            Ok(InboundPeer::Joiner(version)) => {
                if let Err(error) = self.serve_joiner(&mut stream, version).await {
                    self.log.warn(format_args!("the request of {address} to join was not answered: {error}"));
                }
            }
            Ok(InboundPeer::Claimant(claim)) => _ = self.links.claim.send_replace(Some(claim)),
            // Normal for port probes, and for a node that abandons a dial.
            Err(HandshakeError::Io(error)) if error.kind() == io::ErrorKind::UnexpectedEof => {
                tracing::debug!("{address} disconnected during the handshake");
            }
            Err(HandshakeError::Duplicate(why)) => {
                self.log.warn(format_args!(
                    "peer {address} was refused: {why}. Does it run on a copy of a directory?"
                ));
            }
            Err(error) => {
                self.log.warn(format_args!("peer {address} was refused: {error}"));
                // Closing a socket with unread input sends a reset, which would discard the rejection.
                let mut rest = [0; 1024];
                let _ = timeout(REJECT_LINGER, stream.read(&mut rest)).await;
            }
        }
    }

    /// Decides whether to accept a member's process. The process is refused if the member was removed, or if
    /// another process with the same node id is still sending.
    async fn judge(&self, node: NodeId, process: Option<u64>) -> Verdict {
        if self.links.is_removed(node) {
            self.sink.input(clock::now(), Input::RemovedPeerCalled(node));
            return Verdict::Removed;
        }
        loop {
            let current = self.links.incoming.borrow().get(&node).cloned();
            let Some(other) = current.filter(|it| it.process != process) else {
                return Verdict::Accepted;
            };
            if other.keeps_answering().await {
                return Verdict::Duplicate(other.address.ip().to_string());
            }
            // The other process may have reconnected meanwhile, and must then be checked again.
            if self.links.incoming.borrow().get(&node).is_none_or(|newest| Rc::ptr_eq(newest, &other)) {
                return Verdict::Accepted;
            }
        }
    }

    /// Forwards a member's messages until its connection breaks or a newer connection replaces it. `early`
    /// holds input that was already read.
    async fn serve_member(&self, mut stream: Stream, early: &[u8], node: NodeId, own: Rc<Incoming>) {
        let address = own.address;
        tracing::info!("node {node} has linked up from {address}");
        if let Some(older) = self.links.incoming.borrow_mut().insert(node, own.clone()) {
            older.ended.notify_one();
        }
        let why = tokio::select! {
            // Once a newer connection exists, this connection's unread messages are dropped, so that they
            // can't arrive after later messages.
            biased;
            () = own.ended.notified() => "this node closed it".to_string(),
            why = self.forward_frames(&mut stream, early, node, &own) => why,
        };
        own.record_end();
        let mut incoming = self.links.incoming.borrow_mut();
        if incoming.get(&node).is_some_and(|newest| Rc::ptr_eq(newest, &own)) {
            incoming.remove(&node);
        }
        tracing::info!("the link of node {node} from {address} ended: {why}");
    }

    async fn forward_frames(
        &self,
        stream: &mut Stream,
        early: &[u8],
        node: NodeId,
        own: &Incoming,
    ) -> String {
        let (mut read, write) = (early.chain(&mut stream.read), &mut stream.write);
        let mut frames = FrameReader::new(frame::BYTES_MAX);
        let (mut is_first, mut turn_end, mut congestion) = (true, TURN_BYTES, Congestion::default());
        loop {
            if frames.bytes_read() >= turn_end {
                turn_end = frames.bytes_read() + TURN_BYTES;
                tokio::task::yield_now().await;
            }
            let filled = match congestion.expects_data(clock::now()) {
                true => timeout(KEEPALIVE_INTERVAL, frames.fill(&mut read)).await,
                false => Ok(frames.fill(&mut read).await),
            };
            let Ok(filled) = filled else {
                self.report_congestion(node, clock::now());
                continue;
            };
            match filled {
                Ok(true) => {}
                Ok(false) => return "it was closed".to_string(),
                Err(error) => return error.to_string(),
            }
            let now = clock::now();
            self.links.record_received(node, now);
            own.record_read();
            loop {
                match frames.next_frame() {
                    // Answer only a dialer that offers fragments, which it does with an empty first frame.
                    // Any other dialer would close the link on receiving this byte.
                    Ok(Some(bytes)) if is_first && bytes.is_empty() => {
                        if let Err(error) = write.write_u8(frame::FRAGMENTS_ACCEPTED).await {
                            return error.to_string();
                        }
                    }
                    Ok(Some(bytes)) => self.sink.input(now, Input::Peer { from: node, bytes }),
                    Ok(None) => {
                        congestion.record_read(now, frames.has_partial_frame());
                        if frames.has_large_partial_frame() || congestion.delays_heartbeats(now) {
                            self.report_congestion(node, now);
                        }
                        break;
                    }
                    Err(error) => {
                        tracing::error!("node {node} sent an invalid frame: {error}; closing its link");
                        return error.to_string();
                    }
                }
                is_first = false;
            }
        }
    }

    /// Sends an empty message to this node and to the peer. Each then knows that the other is alive, although
    /// congestion delays the heartbeats.
    fn report_congestion(&self, node: NodeId, now: Time) {
        self.links.record_received(node, now);
        self.sink.input(now, Input::Peer { from: node, bytes: Bytes::new() });
        self.links.acknowledge_long_frame(node, now);
    }

    /// Serves one join request, or an initial member's query. `version` is the newest cluster version that
    /// the dialer supports.
    async fn serve_joiner(&self, stream: &mut Stream, version: Option<u32>) -> Result<(), String> {
        let request = timeout(HANDSHAKE_TIMEOUT, read_frame(stream))
            .await
            .map_err(|_| "it sent no request".to_string())?;
        let request = match request {
            // The peer only wanted this node's identity; see `bootstrap::discovery`.
            Err(FrameError::Io(error)) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
            request => request.map_err(|error| error.to_string())?,
        };
        if survey::decode_query(request.clone()).is_ok() {
            let answer = Answer::of_member(self.links.me().cluster, &self.sink.status());
            return write_frame(stream, &survey::encode_answer(answer)).await;
        }
        let request = JoinRequest::from(
            join::Request::from_bytes(request).map_err(|error| format!("it can't be read: {error}"))?,
        );
        let refusal = if version.is_none_or(|version| version < self.sink.status().cluster_version) {
            // As a member, the node would exit at once, and still hold back the next rise of the version.
            Some((join::TOO_OLD, "its release is too old"))
        } else if !self.links.secret().is_some() && !self.check_credential(stream).await? {
            Some((credential::REJECTION, "it lacks an administrator's password"))
        } else {
            None
        };
        if let Some((rejection, cause)) = refusal {
            self.log.warn(format_args!("the node at {} may not join: {cause}", request.addresses.peer));
            return write_frame(stream, &join::Reply(JoinReply::Rejected(rejection.into())).to_bytes()).await;
        }
        let Stream { read, write } = stream;
        let (ticket, receiver) = self.pending_joins.register();
        self.sink.input(clock::now(), Input::Join { ticket: ticket.number(), request });
        let reply = tokio::select! {
            reply = timeout(JOIN_TIMEOUT, receiver) => reply,
            _ = read.read_u8() => return Err("it disconnected before the reply".to_string()),
        };
        let Ok(Ok(reply)) = reply else { return Err("no reply is available yet; it will retry".to_string()) };
        write_frame(write, &join::Reply(reply).to_bytes()).await?;
        write.shutdown().await.map_err(|error| error.to_string())
    }

    /// Returns whether a node may join without a cluster secret. Asks the node for its credential if
    /// necessary.
    async fn check_credential(&self, stream: &mut Stream) -> Result<bool, String> {
        let users_are_known = async {
            while self.sink.admits_joiner(None).is_none() {
                sleep(USERS_POLL_INTERVAL).await;
            }
        };
        timeout(JOIN_TIMEOUT, users_are_known).await.map_err(|_| "this node is starting; it will retry")?;
        let admits = |password| self.sink.admits_joiner(password) == Some(true);
        if admits(None) {
            return Ok(true);
        }
        let answer = join::exchange(stream, credential::CHALLENGE).await?;
        let given = credential::decode(&answer);
        Ok(given.as_ref().is_some_and(credential::is_of_own_engine) || admits(given))
    }
}

/// Counts a handshake or join request towards `HANDSHAKES_MAX` until dropped.
struct HandshakeSlot<'a>(&'a PeerAcceptor);

impl<'a> HandshakeSlot<'a> {
    fn acquire(acceptor: &'a PeerAcceptor) -> Self {
        acceptor.handshakes.set(acceptor.handshakes.get() + 1);
        Self(acceptor)
    }
}

impl Drop for HandshakeSlot<'_> {
    fn drop(&mut self) {
        self.0.handshakes.set(self.0.handshakes.get() - 1);
    }
}

/// Writes the single frame of a join request or reply.
pub(crate) async fn write_frame(
    write: &mut (impl tokio::io::AsyncWrite + Unpin),
    body: &[u8],
) -> Result<(), String> {
    write.write_all(&[&frame::header(body)[..], body].concat()).await.map_err(|error| error.to_string())?;
    write.flush().await.map_err(|error| error.to_string())
}

/// Reads the single frame of a join request or reply.
pub(crate) async fn read_frame(read: &mut (impl tokio::io::AsyncRead + Unpin)) -> Result<Bytes, FrameError> {
    let mut frames = FrameReader::new(join::BYTES_MAX);
    loop {
        if let Some(frame) = frames.next_frame()? {
            return Ok(frame);
        }
        if !frames.fill(read).await? {
            return Err(FrameError::Io(io::ErrorKind::UnexpectedEof.into()));
        }
    }
}
