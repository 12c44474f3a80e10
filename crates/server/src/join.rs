//! The join protocol: a new node dials a member's peer port, sends a request, and receives its node id.
//!
//! The request carries a random nonce, which is stored in the node's first directory until the node belongs
//! to a cluster. The nonce makes joining idempotent: a crash or a lost reply doesn't create two members.

pub(crate) mod credential;
pub mod survey;

use crate::config::Settings;
use crate::handshake::{self, DialRequest, HandshakeError, Identity, Secret};
use crate::inbound::{read_frame, write_frame};
use crate::peers;
use crate::random;
use crate::stream::Stream;
use crate::tls::NodeTls;
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::{Duration, NodeId, OrdMap};
use bytes::Bytes;
use node::api::{Addresses, JoinReply, JoinRequest, PeerAddress};
use std::cell::{Cell, RefCell};
use std::io;
use std::net::IpAddr;
use std::path::Path;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

/// The longest request or reply.
pub const BYTES_MAX: usize = 1 << 20;
/// How long to wait for one member before trying the next.
const REPLY_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause after all targets have failed.
const ROUND_PAUSE: Duration = Duration::from_millis(200);
/// The number of rounds after which an unchanged error is logged again.
const REMINDER_ROUNDS: u32 = 20;
/// The hint for a port that accepts connections but doesn't complete the handshake.
const PORT_HINT: &str =
    "is that a peer port (by default the client port + 10000), and not the one for clients?";
/// The error for a join target that has no cluster either.
const NO_CLUSTER: &str = "it has no cluster either. For a new cluster, start one node without --join, or all with --initial-members";
/// The rejection of a node whose release is older than the cluster's, or doesn't tell its cluster version.
pub(crate) const TOO_OLD: &str =
    "its release is too old. Start it with the release that the upgraded members run; nothing was joined";
/// The file that stores the nonce.
const NONCE_FILE: &str = "joining";

/// The result of a successful join.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Admission {
    /// The cluster's id.
    pub cluster: u128,
    /// The new member's id.
    pub node: NodeId,
    /// The other members.
    pub peers: Vec<PeerAddress>,
}

/// Why joining failed.
#[derive(Debug)]
pub enum JoinError {
    /// The cluster rejected the request, with the reason.
    Rejected(String),
    /// A member rejected this node's secret.
    Secret {
        /// That member's address, as it was given.
        target: String,
        /// Whether this node was given a secret at all.
        given: bool,
    },
    /// The nonce file can't be read or written.
    Nonce(io::Error),
}

impl std::fmt::Display for JoinError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            JoinError::Rejected(why) => write!(f, "the cluster refuses this node: {why}"),
            JoinError::Secret { target, given } => {
                let which = if *given { "has another cluster secret" } else { "was given no cluster secret" };
                write!(
                    f,
                    "{target} refuses this node, which {which}: give it the file that the members have \
                     (--cluster-secret-file); nothing was joined, and the data directory can be used again"
                )
            }
            JoinError::Nonce(error) => {
                write!(f, "the file `{NONCE_FILE}` in the data directory can't be read or written: {error}")
            }
        }
    }
}

/// Tries the targets in turn, repeatedly, until a target replies. Unreachable targets are retried. A rejected
/// secret is permanent, so it fails the join once no other target has succeeded in that round. `request`
/// builds the request from the connection's local address, at which the other nodes can reach this machine.
pub async fn join_cluster(
    targets: &[String],
    settings: &Settings,
    request: impl Fn(IpAddr) -> JoinRequest,
) -> Result<(Admission, Addresses), JoinError> {
    let secret = &settings.secret;
    let mut last_errors = OrdMap::new();
    let mut rounds = 0;
    loop {
        let mut rejected_by = None;
        for target in targets {
            let error = match try_member(target, settings, &request).await {
                Ok((JoinReply::Accepted { cluster, node, peers }, addresses)) => {
                    return Ok((Admission { cluster, node, peers }, addresses));
                }
                Ok((JoinReply::Rejected(why), _)) => return Err(JoinError::Rejected(why)),
                Err(AttemptError::ProofRejected(message)) => {
                    rejected_by = Some(target);
                    message
                }
                Err(AttemptError::Transient(error)) => error,
            };
            if last_errors.insert(target, error.clone()).as_ref() != Some(&error)
                || rounds % REMINDER_ROUNDS == 0
            {
                tracing::warn!("{target} hasn't let this node join yet: {error}; trying again");
            }
        }
        if let Some(target) = rejected_by.filter(|_| rounds as usize + 1 >= secret.key_count()) {
            return Err(JoinError::Secret { target: target.clone(), given: secret.is_some() });
        }
        rounds += 1;
        sleep(ROUND_PAUSE).await;
    }
}

/// Why an attempt at one member failed, as a message.
pub(crate) enum AttemptError {
    /// A retry may succeed.
    Transient(String),
    /// The member rejected this node's secret.
    ProofRejected(String),
}

impl From<String> for AttemptError {
    fn from(message: String) -> Self {
        AttemptError::Transient(message)
    }
}

/// Asks one member for admission.
pub(crate) async fn try_member(
    target: &str,
    settings: &Settings,
    request: impl Fn(IpAddr) -> JoinRequest,
) -> Result<(JoinReply, Addresses), AttemptError> {
    let (mut stream, found) = dial(target, &settings.secret, settings.tls.as_deref()).await?;
    if found.node == NodeId::NONE {
        return Err(AttemptError::Transient(NO_CLUSTER.into()));
    }
    let local = stream.local_addr().map_err(|error| error.to_string())?.ip().to_canonical();
    let request = Request(request(local));
    let mut reply = exchange(&mut stream, &request.to_bytes()).await;
    if reply.as_deref() == Ok(credential::CHALLENGE) {
        reply = exchange(&mut stream, &credential::encode(&request.0, settings.node.seeds.password)).await;
    }
    let reply = reply.map_err(|error| {
        format!("{error} (does the cluster have a majority, and is its upgrade complete?)")
    })?;
    let Reply(reply) =
        Reply::from_bytes(reply).map_err(|error| format!("its answer can't be read: {error}"))?;
    Ok((reply, request.0.addresses))
}

/// Connects to a peer port as a node without a cluster. Also returns the identity of the node there.
pub(crate) async fn dial(
    target: &str,
    secret: &Secret,
    tls: Option<&NodeTls>,
) -> Result<(Stream, Identity), AttemptError> {
    let mut stream = peers::connect(target, secret, tls).await.map_err(|error| error.to_string())?;
    let secret = &secret.bound_to(&stream);
    let nonce = handshake::nonce_of_joiner(catalog::CLUSTER_VERSION, random::bytes());
    match handshake::dial(&mut stream, &DialRequest::Joiner, secret, nonce).await {
        Ok(found) => Ok((stream, found)),
        Err(error @ HandshakeError::ProofRejected(_)) => Err(AttemptError::ProofRejected(error.to_string())),
        Err(error @ (HandshakeError::NotSihai | HandshakeError::Timeout)) => {
            Err(format!("{error}; {PORT_HINT}").into())
        }
        Err(error) => Err(error.to_string().into()),
    }
}

/// Sends a frame, and reads the frame that answers it.
pub(crate) async fn exchange(stream: &mut Stream, request: &[u8]) -> Result<Bytes, String> {
    let exchange = async {
        write_frame(stream, request).await?;
        read_frame(stream).await.map_err(|error| error.to_string())
    };
    timeout(REPLY_TIMEOUT, exchange).await.map_err(|_| "it hasn't replied yet".to_string())?
}

/// Returns this directory's join nonce, generating and durably storing one if there is none.
pub fn nonce(dir: &Path) -> Result<u128, JoinError> {
    let path = dir.join(NONCE_FILE);
    match std::fs::read_to_string(&path) {
        Ok(text) => {
            if let Ok(nonce) = u128::from_str_radix(text.trim(), 16) {
                return Ok(nonce);
            }
            // The file was torn before its nonce was ever sent.
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(JoinError::Nonce(error)),
    }
    let nonce = random::u128();
    write_durably(dir, &path, &format!("{nonce:032x}\n")).map_err(JoinError::Nonce)?;
    Ok(nonce)
}

/// Removes the nonce once the directory belongs to a cluster.
pub fn remove_nonce(dir: &Path) {
    // A leftover file is never read again.
    let _ = std::fs::remove_file(dir.join(NONCE_FILE));
}

pub(crate) fn write_durably(dir: &Path, path: &Path, text: &str) -> io::Result<()> {
    use std::io::Write;
    // A crash leaves the old content or the new.
    let new = path.with_extension("new");
    let mut file = std::fs::File::create(&new)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()?;
    std::fs::rename(new, path)?;
    std::fs::File::open(dir)?.sync_all()
}

/// The wire form of a [`JoinRequest`].
///
/// ```text
/// 1:u8 | nonce:u128 | client, peer, http: address
/// 2:u8 | the same | host:u32                       from a secondary engine
/// 3:u8 | the same | zone:text
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request(pub JoinRequest);

const REQUEST: u8 = 1;
const REQUEST_OF_ENGINE: u8 = 2;
const REQUEST_WITH_ZONE: u8 = 3;
const WELCOME: u8 = 1;
const REJECTED: u8 = 2;

impl From<Request> for JoinRequest {
    fn from(request: Request) -> Self {
        request.0
    }
}

impl Encode for Request {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u8(match (self.0.host, &self.0.zone) {
            (Some(_), _) => REQUEST_OF_ENGINE,
            (None, Some(_)) => REQUEST_WITH_ZONE,
            (None, None) => REQUEST,
        });
        self.0.encode(to);
    }
}

impl Decode for Request {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        match from.u8()? {
            kind @ (REQUEST | REQUEST_OF_ENGINE | REQUEST_WITH_ZONE) => {
                JoinRequest::read(from, kind == REQUEST_OF_ENGINE, kind == REQUEST_WITH_ZONE).map(Self)
            }
            _ => Err(DecodeError::Invalid("this kind of request to join")),
        }
    }
}

/// The wire form of a [`JoinReply`].
///
/// ```text
/// 1:u8 | cluster:u128 | node:u32 | count:u32 | (node:u32 | address)...      admitted
/// 2:u8 | message                                                            rejected
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reply(pub JoinReply);

impl Encode for Reply {
    fn encode(&self, to: &mut Encoder<'_>) {
        match &self.0 {
            JoinReply::Accepted { cluster, node, peers } => {
                to.u8(WELCOME);
                cluster.encode(to);
                to.u32(node.0);
                to.u32(u32::try_from(peers.len()).expect("clusters are far smaller"));
                for peer in peers {
                    to.u32(peer.node.0);
                    to.str(&peer.address);
                }
            }
            JoinReply::Rejected(why) => {
                to.u8(REJECTED);
                to.str(why);
            }
        }
    }
}

impl Decode for Reply {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        match from.u8()? {
            WELCOME => {
                let (cluster, node) = (u128::decode(from)?, NodeId(from.u32()?));
                let mut peers = Vec::new();
                for _ in 0..from.u32()? {
                    peers.push(PeerAddress { node: NodeId(from.u32()?), address: from.string()? });
                }
                Ok(Self(JoinReply::Accepted { cluster, node, peers }))
            }
            REJECTED => Ok(Self(JoinReply::Rejected(from.string()?))),
            _ => Err(DecodeError::Invalid("this kind of answer to a request to join")),
        }
    }
}

/// Join requests that await the node's reply.
#[derive(Debug, Default)]
pub struct PendingJoins {
    last: Cell<u64>,
    waiting: RefCell<OrdMap<u64, oneshot::Sender<JoinReply>>>,
}

/// An entry in `PendingJoins`, removed on drop.
#[derive(Debug)]
pub struct JoinTicket<'a> {
    number: u64,
    pending: &'a PendingJoins,
}

impl PendingJoins {
    /// Registers a request. Returns its ticket and the receiver for its reply.
    pub fn register(&self) -> (JoinTicket<'_>, oneshot::Receiver<JoinReply>) {
        let number = self.last.get() + 1;
        self.last.set(number);
        let (sender, receiver) = oneshot::channel();
        self.waiting.borrow_mut().insert(number, sender);
        (JoinTicket { number, pending: self }, receiver)
    }

    /// Delivers a reply. If the joiner has disconnected, the reply is dropped and the joiner retries.
    pub fn complete(&self, ticket: u64, reply: JoinReply) {
        if let Some(joiner) = self.waiting.borrow_mut().remove(&ticket) {
            let _ = joiner.send(reply);
        }
    }
}

impl JoinTicket<'_> {
    /// The number by which the node refers to the request.
    pub fn number(&self) -> u64 {
        self.number
    }
}

impl Drop for JoinTicket<'_> {
    fn drop(&mut self) {
        self.pending.waiting.borrow_mut().remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses() -> Addresses {
        Addresses { client: "10.0.0.1:6379".into(), peer: "10.0.0.1:16379".into(), http: "[::1]:8379".into() }
    }

    #[test]
    fn requests_and_replies_round_trip() {
        let request = Request(JoinRequest {
            zone: None,
            nonce: 3 << 100 | 5,
            addresses: addresses(),
            host: Some(NodeId(4)),
        });
        assert_eq!(Request::from_bytes(request.to_bytes()), Ok(request));
        let peers = vec![
            PeerAddress { node: NodeId(1), address: "10.0.0.1:16379".into() },
            PeerAddress { node: NodeId(9), address: "host:1".into() },
        ];
        let welcome = Reply(JoinReply::Accepted { cluster: 7 << 90, node: NodeId(3), peers });
        assert_eq!(Reply::from_bytes(welcome.to_bytes()), Ok(welcome));
        let refused = Reply(JoinReply::Rejected("no".into()));
        assert_eq!(Reply::from_bytes(refused.to_bytes()), Ok(refused));
    }

    #[test]
    fn request_and_reply_bytes_match_version_1() {
        let request = Request(JoinRequest {
            zone: None,
            host: None,
            nonce: 0x0102,
            addresses: Addresses { client: "a".into(), peer: "b".into(), http: "c".into() },
        });
        let wanted = b"\x01\x02\x01\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x01\0\0\0a\x01\0\0\0b\x01\0\0\0c";
        assert_eq!(request.to_bytes(), &wanted[..]);
        let reply = Reply(JoinReply::Accepted {
            cluster: 1,
            node: NodeId(2),
            peers: vec![PeerAddress { node: NodeId(1), address: "x".into() }],
        });
        let wanted = b"\x01\x01\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\x02\0\0\0\x01\0\0\0\x01\0\0\0\x01\0\0\0x";
        assert_eq!(reply.to_bytes(), &wanted[..]);
    }

    #[test]
    fn malformed_messages_are_rejected_without_allocating() {
        for bytes in [&b""[..], b"\x07", b"\x01\x01\x01", b"\x02\xff\xff\xff\xffno"] {
            assert!(Request::from_bytes(bytes::Bytes::from_static(bytes)).is_err(), "{bytes:?}");
            assert!(Reply::from_bytes(bytes::Bytes::from_static(bytes)).is_err(), "{bytes:?}");
        }
    }

    #[test]
    fn nonce_is_stable_until_the_node_has_joined() {
        let dir = crate::test_dir("nonce");
        let first = nonce(&dir).expect("it can be written");
        assert_eq!(nonce(&dir).expect("it can be read"), first);
        remove_nonce(&dir);
        assert_ne!(nonce(&dir).expect("it can be written"), first);
        std::fs::write(dir.join(NONCE_FILE), "torn").expect("it can be written");
        assert_ne!(nonce(&dir).expect("it is drawn anew"), first);
    }
}
