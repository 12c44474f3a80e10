//! The handshake between nodes. Before any message, both sides check the protocol version, the cluster id,
//! the node id and the shared secret. Entry points: `dial` and `accept`. Both are bounded in bytes and in
//! time.
//!
//! ```text
//! dialer                                            acceptor
//!   hello   "SIHAI" version:u16 kind:u8
//!           cluster:u128 from:u32 to:u32 nonce:[32] ->
//!           <- response "SIHAI" version:u16 1:u8 cluster:u128 node:u32 nonce:[32]
//!   proof   [32]                                    ->
//!           <- result   1:u8 proof:[32]   or 2:u8 proof:[32], if the dialer was removed
//! ```
//!
//! Instead of the response or the result, the acceptor may send a rejection: `0:u8`, `length:u16`, a message.
//! A rejection in place of the response is preceded by `"SIHAI" version:u16`, so that incompatible releases
//! can report the mismatch. Integers are little-endian. The kind is 1 for a member, 2 for a joining node
//! (cluster, from and to are 0), and 3 for a member that receives nothing from the node it dials.
//!
//! A node that is alone may be a member of another cluster that has lost its data. Such a node responds to
//! that cluster's hello as the expected member, only to see the dialer's proof. The node ends with `3:u8`, a
//! message as in a rejection, and its own proof. The dialer then sends its peer address, encoded like that
//! message.
//!
//! A member's nonce begins with `"SIHAIPID"` and a random id of its process. If the acceptor still hears
//! another process of that member, the acceptor ends with `4:u8`, a message and its proof.
//!
//! A joining node's nonce begins with `"SIHAIVER"` and the newest cluster version of its release, as a `u32`.
//! Release 0.4.0 sends no version, and ignores a version that it receives.
//!
//! A proof is HMAC-SHA256, under the cluster secret, of the prover's role and the transcript so far,
//! including both nonces. So a proof can't be replayed, reflected or moved to another handshake. The dialer
//! proves first, so an unauthenticated party gets no proof to attack. Without a secret the key is empty, and
//! only this user's processes are served; see `crate::local_peers`.

use crate::stream::Stream;
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::{Duration, NodeId};
use bytes::Bytes;
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// How long a handshake may take.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

const MAGIC: &[u8; 5] = b"SIHAI";
/// The version of the peer protocol, including the messages after the handshake.
pub const VERSION: u16 = 1;
const PREFACE_BYTES: usize = 7;
const HELLO_BYTES: usize = PREFACE_BYTES + 1 + 16 + 4 + 4 + NONCE_BYTES;
const RESPONSE_BYTES: usize = 16 + 4 + NONCE_BYTES;
const NONCE_BYTES: usize = 32;
const PROCESS_MARK: &[u8; 8] = b"SIHAIPID";
const VERSION_MARK: &[u8; 8] = b"SIHAIVER";
const PROOF_BYTES: usize = 32;
const TEXT_BYTES_MAX: usize = 512;

const REJECTED: u8 = 0;
const ACCEPTED: u8 = 1;
const REMOVED: u8 = 2;
const DISPLACED: u8 = 3;
const DUPLICATE: u8 = 4;
const MEMBER: u8 = 1;
const JOINER: u8 = 2;
const SILENT_LINK: u8 = 3;

/// The secret that the members of a cluster share.
#[derive(Clone)]
pub struct Secret {
    /// The accepted keys, at least one. A proof under any of the keys is valid.
    keys: Vec<Bytes>,
    /// The index of the key to dial with. The index advances when a peer rejects that key.
    dialing: Arc<AtomicUsize>,
}

impl Secret {
    /// A secret with one key.
    pub fn new(bytes: impl Into<Bytes>) -> Self {
        Self { keys: vec![bytes.into()], dialing: Arc::default() }
    }

    /// Also accepts the key of `previous`, the secret that this secret replaces.
    pub fn with_previous(mut self, previous: Self) -> Self {
        self.keys.extend(previous.keys);
        self.keys.dedup();
        self
    }

    /// The secret for a handshake on `stream`. Under TLS its keys are valid on that connection only, so the
    /// holder of a certificate can't relay the proofs of two members and sit between them.
    pub fn bound_to(&self, stream: &Stream) -> Self {
        stream.tls().map_or_else(|| self.clone(), |tls| self.with_binding(&tls.channel_binding()))
    }

    /// The empty secret, for loopback-only clusters.
    pub fn none() -> Self {
        Self::new(Bytes::new())
    }

    /// Whether a secret is set.
    pub fn is_some(&self) -> bool {
        !self.keys[0].is_empty()
    }

    /// The number of keys. A peer is known to have a different secret only after this many rejections.
    pub fn key_count(&self) -> usize {
        self.keys.len()
    }

    fn with_binding(&self, binding: &[u8]) -> Self {
        let keys = self.keys.iter().map(|key| Bytes::copy_from_slice(&prove(key, b"tls", binding)));
        Self { keys: keys.collect(), dialing: self.dialing.clone() }
    }

    /// The key under which a dialer's `proof` of `transcript` is valid.
    fn key_of(&self, transcript: &[u8], proof: &[u8]) -> Option<&Bytes> {
        self.keys.iter().find(|key| verify(key, b"dialer", transcript, proof).is_ok())
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Secret({})", if self.is_some() { "…" } else { "none" })
    }
}

/// A node's identity on the peer network.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The cluster id.
    pub cluster: u128,
    /// The node id.
    pub node: NodeId,
}

/// Another cluster's claim on this node's address: an authenticated member of that cluster has dialed, and
/// expects another member here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The dialer's cluster.
    pub cluster: u128,
    /// The dialer.
    pub from: NodeId,
    /// The member that had this address.
    pub wanted: NodeId,
    /// The dialer's peer address, if the dialer has sent it.
    pub address: Option<String>,
}

/// An authenticated dialer, as the acceptor sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InboundPeer {
    /// A member of the cluster.
    Member(NodeId),
    /// A member that receives nothing on this node's outbound link to that member.
    SilentLink(NodeId),
    /// A node that knows the secret and wants to join, with the newest cluster version that it supports.
    Joiner(Option<u32>),
    /// A member of another cluster. The connection carries nothing further.
    Claimant(Claim),
}

/// An acceptor's decision about an authenticated member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The member gets a link.
    Accepted,
    /// The member was removed from the cluster.
    Removed,
    /// Another process of that member is still heard, from this address.
    Duplicate(String),
}

/// How an acceptor treats the members of other clusters.
#[derive(Clone, Debug, Default)]
pub struct OtherClusters {
    /// Whether hellos from other clusters are examined as claims on this address, instead of being rejected
    /// at once.
    pub may_claim: bool,
    /// The clusters that the acceptor's cluster was recovered from. Their members are rejected with an
    /// explanation.
    pub former: Vec<u128>,
}

/// Why a handshake failed.
#[derive(Debug)]
pub enum HandshakeError {
    /// The connection broke, or was closed.
    Io(std::io::Error),
    /// The handshake timed out.
    Timeout,
    /// The peer doesn't speak Sihai's peer protocol.
    NotSihai,
    /// The peer begins TLS, and this node has no certificate.
    UnexpectedTls,
    /// The peer speaks another protocol version.
    Version(u16),
    /// The peer belongs to another cluster.
    OtherCluster {
        /// The peer's cluster.
        theirs: u128,
        /// This node's cluster.
        ours: u128,
    },
    /// The dialer belongs to the given cluster, from which the acceptor's cluster was recovered.
    FormerCluster(u128),
    /// The acceptor isn't the node that the dialer expects.
    OtherNode {
        /// The expected node.
        wanted: NodeId,
        /// The actual node.
        found: NodeId,
    },
    /// The peer claims this node's own id.
    Myself(NodeId),
    /// The peer's proof is invalid.
    Secret,
    /// The dialer was removed from the cluster.
    Removed,
    /// The peer's message can't be decoded.
    Malformed(DecodeError),
    /// The acceptor rejected the hello, with its message.
    Rejected(String),
    /// The acceptor rejected this node's proof, with its message.
    ProofRejected(String),
    /// The acceptor knows the secret, but doesn't belong to the dialer's cluster. The acceptor waits for
    /// [`send_address`].
    Displaced(String),
    /// The acceptor still hears another process with the dialer's id, as its message says.
    Duplicate(String),
}

impl fmt::Display for HandshakeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            HandshakeError::Io(error) if error.kind() == std::io::ErrorKind::UnexpectedEof => {
                write!(f, "it disconnected during the handshake")
            }
            HandshakeError::Io(error) => write!(f, "{error}"),
            HandshakeError::Timeout => {
                write!(f, "the handshake wasn't done within {} s", HANDSHAKE_TIMEOUT.as_secs())
            }
            HandshakeError::NotSihai => write!(f, "it doesn't speak Sihai's protocol between nodes"),
            HandshakeError::UnexpectedTls => write!(f, "it tries TLS, which is off here (--tls-cert-file)"),
            HandshakeError::Version(version) => write!(
                f,
                "it speaks version {version} of the protocol between nodes, and this release version {VERSION}"
            ),
            HandshakeError::OtherCluster { theirs, ours } => {
                write!(f, "it belongs to cluster {theirs:032x}, and this node to cluster {ours:032x}")
            }
            HandshakeError::FormerCluster(cluster) => write!(
                f,
                "cluster {cluster:032x} was replaced by `sihai recover`, and its members can't rejoin. Stop the old \
                 node, so that no client uses it. `sihai export --dir` saves its data; then start it with an empty \
                 directory and --join"
            ),
            HandshakeError::OtherNode { wanted, found } => {
                write!(f, "node {wanted} was expected, but this address has node {found}")
            }
            HandshakeError::Myself(node) => {
                write!(
                    f,
                    "it says that it is node {node}, which is this node: is a data directory used twice, or does an \
                     address lead back to its own node?"
                )
            }
            HandshakeError::Secret => {
                write!(f, "it doesn't know this cluster's secret (--cluster-secret-file)")
            }
            HandshakeError::Removed => write!(f, "the dialing node was removed from the cluster"),
            HandshakeError::Malformed(error) => write!(f, "its handshake can't be read: {error}"),
            HandshakeError::Rejected(message)
            | HandshakeError::ProofRejected(message)
            | HandshakeError::Duplicate(message)
            | HandshakeError::Displaced(message) => {
                write!(f, "it refuses: {message}")
            }
        }
    }
}

impl From<std::io::Error> for HandshakeError {
    fn from(error: std::io::Error) -> Self {
        HandshakeError::Io(error)
    }
}

impl From<DecodeError> for HandshakeError {
    fn from(error: DecodeError) -> Self {
        HandshakeError::Malformed(error)
    }
}

/// The dialer's role.
#[derive(Clone, Debug)]
pub enum DialRequest {
    /// A member dials a member.
    Member {
        /// The dialer.
        me: Identity,
        /// The expected acceptor.
        to: NodeId,
        /// Whether the dialer has lately received nothing from that node on a link that should be up.
        link_silent: bool,
    },
    /// A node that wants to join.
    Joiner,
}

/// The dialer's side of the handshake. Returns the acceptor's identity. `nonce` must be random.
pub async fn dial(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    request: &DialRequest,
    secret: &Secret,
    nonce: [u8; NONCE_BYTES],
) -> Result<Identity, HandshakeError> {
    with_timeout(async {
        let hello = encode_hello(request, &nonce);
        stream.write_all(&hello).await?;
        let mut preface = [0; PREFACE_BYTES + 1];
        stream.read_exact(&mut preface).await?;
        let version = version_of(&preface)?;
        if preface[PREFACE_BYTES] != ACCEPTED {
            return Err(HandshakeError::Rejected(read_text(stream).await?));
        }
        if version != VERSION {
            return Err(HandshakeError::Version(version));
        }
        let mut response = [0; RESPONSE_BYTES];
        stream.read_exact(&mut response).await?;
        let mut fields = Decoder::new(Bytes::copy_from_slice(&response));
        let found = Identity { cluster: u128::decode(&mut fields)?, node: NodeId(fields.u32()?) };
        if let DialRequest::Member { me, to, .. } = request {
            check_cluster(found.cluster, me.cluster)?;
            if found.node != *to {
                return Err(HandshakeError::OtherNode { wanted: *to, found: found.node });
            }
        }
        let transcript = [&hello[..], &preface, &response].concat();
        let key_index = secret.dialing.load(Ordering::Relaxed);
        let key = &secret.keys[key_index];
        let proof = prove(key, b"dialer", &transcript);
        stream.write_all(&proof).await?;
        let code = stream.read_u8().await?;
        let outcome = match code {
            ACCEPTED => Ok(found),
            REMOVED => Err(HandshakeError::Removed),
            DISPLACED => Err(HandshakeError::Displaced(read_text(stream).await?)),
            DUPLICATE => Err(HandshakeError::Duplicate(read_text(stream).await?)),
            _ => {
                secret.dialing.store((key_index + 1) % secret.key_count(), Ordering::Relaxed);
                // All other rejections come before the proof.
                return Err(HandshakeError::ProofRejected(read_text(stream).await?));
            }
        };
        let mut theirs = [0; PROOF_BYTES];
        stream.read_exact(&mut theirs).await?;
        // The result is authenticated, so that only a member can report a removal.
        verify(key, role_of(code), &[&transcript[..], &proof].concat(), &theirs)?;
        outcome
    })
    .await
}

/// The dialer's last message after [`HandshakeError::Displaced`]: the address at which the other node can
/// join.
pub async fn send_address(stream: &mut (impl AsyncWrite + Unpin), address: &str) -> std::io::Result<()> {
    stream.write_all(&encode_text(address)).await?;
    stream.shutdown().await
}

/// The acceptor's side of the handshake. Returns the authenticated peer, and sends the reason to a rejected
/// peer. `nonce` must be random, and `judge` decides about a member, given the id of the member's process.
pub async fn accept(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    me: &Identity,
    secret: &Secret,
    nonce: [u8; NONCE_BYTES],
    others: &OtherClusters,
    judge: impl AsyncFnOnce(NodeId, Option<u64>) -> Verdict,
) -> Result<InboundPeer, HandshakeError> {
    with_timeout(async {
        let mut hello = [0; HELLO_BYTES];
        // Check the preface first, so that other protocols fail without sending a full hello.
        stream.read_exact(&mut hello[..PREFACE_BYTES]).await?;
        let version = version_of(&hello)?;
        let checked = if version == VERSION {
            stream.read_exact(&mut hello[PREFACE_BYTES..]).await?;
            check_hello(&hello, me).map_err(|error| match error {
                HandshakeError::OtherCluster { theirs, .. } if others.former.contains(&theirs) => {
                    HandshakeError::FormerCluster(theirs)
                }
                error => error,
            })
        } else {
            Err(HandshakeError::Version(version))
        };
        let peer = match checked {
            Ok(peer) => peer,
            Err(HandshakeError::OtherCluster { .. }) if others.may_claim => {
                return examine_claim(stream, &hello, me, secret, &nonce).await.map(InboundPeer::Claimant);
            }
            Err(error) => {
                let mut preface = Vec::new();
                put_preface(&mut preface);
                stream.write_all(&preface).await?;
                reject(stream, &error, me).await?;
                return Err(error);
            }
        };
        let response = encode_response(me, &nonce);
        stream.write_all(&response).await?;
        let mut theirs = [0; PROOF_BYTES];
        stream.read_exact(&mut theirs).await?;
        let transcript = [&hello[..], &response].concat();
        let Some(key) = secret.key_of(&transcript, &theirs) else {
            reject(stream, &HandshakeError::Secret, me).await?;
            return Err(HandshakeError::Secret);
        };
        let (code, message, result) = match peer {
            InboundPeer::Member(node) | InboundPeer::SilentLink(node) => {
                match judge(node, marked_value(&hello, PROCESS_MARK).map(u64::from_le_bytes)).await {
                    Verdict::Accepted => (ACCEPTED, Vec::new(), Ok(peer)),
                    Verdict::Removed => (REMOVED, Vec::new(), Err(HandshakeError::Removed)),
                    Verdict::Duplicate(address) => {
                        let text = format!(
                            "node {} still hears another process of node {node}, from {address}",
                            me.node
                        );
                        (DUPLICATE, encode_text(&text), Err(HandshakeError::Duplicate(text)))
                    }
                }
            }
            _ => (ACCEPTED, Vec::new(), Ok(peer)),
        };
        let proof = prove(key, role_of(code), &[&transcript[..], &theirs].concat());
        stream.write_all(&[&[code][..], &message, &proof].concat()).await?;
        result
    })
    .await
}

/// The judge of an acceptor that knows no members.
pub async fn accept_any(_: NodeId, _: Option<u64>) -> Verdict {
    Verdict::Accepted
}

/// Puts the id of this process into a random nonce.
pub fn nonce_of_process(process: u64, mut nonce: [u8; NONCE_BYTES]) -> [u8; NONCE_BYTES] {
    nonce[..16].copy_from_slice(&[*PROCESS_MARK, process.to_le_bytes()].concat());
    nonce
}

/// Puts the newest cluster version of a joining node's release into a random nonce.
pub fn nonce_of_joiner(version: u32, mut nonce: [u8; NONCE_BYTES]) -> [u8; NONCE_BYTES] {
    nonce[..12].copy_from_slice(&[&VERSION_MARK[..], &version.to_le_bytes()].concat());
    nonce
}

/// The bytes that follow `mark` in the dialer's nonce, if the nonce begins with that mark.
fn marked_value<const N: usize>(hello: &[u8; HELLO_BYTES], mark: &[u8]) -> Option<[u8; N]> {
    hello[HELLO_BYTES - NONCE_BYTES..].strip_prefix(mark)?.first_chunk().copied()
}

/// A rejection in place of the response.
pub(crate) fn encode_refusal(message: &str) -> Vec<u8> {
    let mut preface = Vec::new();
    put_preface(&mut preface);
    [preface, vec![REJECTED], encode_text(message)].concat()
}

/// Authenticates a member of another cluster, and learns its address.
async fn examine_claim(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    hello: &[u8; HELLO_BYTES],
    me: &Identity,
    secret: &Secret,
    nonce: &[u8; NONCE_BYTES],
) -> Result<Claim, HandshakeError> {
    let (_, cluster, from, wanted) = decode_hello(hello)?;
    // A dialer sends its proof only to the member that it expects.
    let response = encode_response(&Identity { cluster, node: wanted }, nonce);
    stream.write_all(&response).await?;
    let mut theirs = [0; PROOF_BYTES];
    stream.read_exact(&mut theirs).await?;
    let transcript = [&hello[..], &response].concat();
    let Some(key) = secret.key_of(&transcript, &theirs) else {
        let error = HandshakeError::OtherCluster { theirs: cluster, ours: me.cluster };
        reject(stream, &error, me).await?;
        return Err(error);
    };
    let message = encode_text(&format!("the node at this address doesn't have the data of node {wanted}"));
    let proof = prove(key, role_of(DISPLACED), &[&transcript[..], &theirs].concat());
    stream.write_all(&[&[DISPLACED][..], &message, &proof].concat()).await?;
    let address = read_text(stream).await.ok().filter(|address| !address.is_empty());
    Ok(Claim { cluster, from, wanted, address })
}

async fn with_timeout<T>(
    handshake: impl Future<Output = Result<T, HandshakeError>>,
) -> Result<T, HandshakeError> {
    tokio::time::timeout(HANDSHAKE_TIMEOUT, handshake).await.unwrap_or(Err(HandshakeError::Timeout))
}

fn put_preface(to: &mut Vec<u8>) {
    to.extend_from_slice(MAGIC);
    Encoder::new(to).u16(VERSION);
}

fn encode_hello(request: &DialRequest, nonce: &[u8; NONCE_BYTES]) -> Vec<u8> {
    let mut hello = Vec::with_capacity(HELLO_BYTES);
    put_preface(&mut hello);
    let mut to = Encoder::new(&mut hello);
    let (kind, cluster, from, node) = match request {
        DialRequest::Member { me, to, link_silent } => {
            (if *link_silent { SILENT_LINK } else { MEMBER }, me.cluster, me.node, *to)
        }
        DialRequest::Joiner => (JOINER, 0, NodeId::NONE, NodeId::NONE),
    };
    to.u8(kind);
    cluster.encode(&mut to);
    to.u32(from.0);
    to.u32(node.0);
    hello.extend_from_slice(nonce);
    hello
}

fn encode_response(me: &Identity, nonce: &[u8; NONCE_BYTES]) -> Vec<u8> {
    let mut response = Vec::with_capacity(PREFACE_BYTES + 1 + RESPONSE_BYTES);
    put_preface(&mut response);
    let mut to = Encoder::new(&mut response);
    to.u8(ACCEPTED);
    me.cluster.encode(&mut to);
    to.u32(me.node.0);
    response.extend_from_slice(nonce);
    response
}

fn version_of(preface: &[u8]) -> Result<u16, HandshakeError> {
    match preface.strip_prefix(MAGIC) {
        Some([low, high, ..]) => Ok(u16::from_le_bytes([*low, *high])),
        _ if preface.starts_with(&[crate::tls::FIRST_BYTE]) => Err(HandshakeError::UnexpectedTls),
        _ => Err(HandshakeError::NotSihai),
    }
}

/// Returns the kind, the cluster, the dialer and the expected acceptor.
fn decode_hello(hello: &[u8; HELLO_BYTES]) -> Result<(u8, u128, NodeId, NodeId), DecodeError> {
    let mut fields = Decoder::new(Bytes::copy_from_slice(&hello[PREFACE_BYTES..]));
    Ok((fields.u8()?, u128::decode(&mut fields)?, NodeId(fields.u32()?), NodeId(fields.u32()?)))
}

fn check_hello(hello: &[u8; HELLO_BYTES], me: &Identity) -> Result<InboundPeer, HandshakeError> {
    let (kind, cluster, from, to) = decode_hello(hello)?;
    match kind {
        JOINER => Ok(InboundPeer::Joiner(marked_value(hello, VERSION_MARK).map(u32::from_le_bytes))),
        MEMBER | SILENT_LINK => {
            check_cluster(cluster, me.cluster)?;
            // Checked before the target: two nodes with one id are worse than a wrong address.
            if from == me.node {
                return Err(HandshakeError::Myself(from));
            }
            if to != me.node {
                return Err(HandshakeError::OtherNode { wanted: to, found: me.node });
            }
            if from == NodeId::NONE {
                return Err(HandshakeError::Malformed(DecodeError::Invalid("a member without a number")));
            }
            Ok(if kind == SILENT_LINK { InboundPeer::SilentLink(from) } else { InboundPeer::Member(from) })
        }
        _ => Err(HandshakeError::Malformed(DecodeError::Invalid("this kind of caller"))),
    }
}

fn check_cluster(theirs: u128, ours: u128) -> Result<(), HandshakeError> {
    if theirs == ours { Ok(()) } else { Err(HandshakeError::OtherCluster { theirs, ours }) }
}

/// Sends a rejection, worded from the other side's point of view.
async fn reject(
    stream: &mut (impl AsyncWrite + Unpin),
    error: &HandshakeError,
    me: &Identity,
) -> Result<(), HandshakeError> {
    let message = match error {
        HandshakeError::OtherCluster { theirs, ours } => {
            format!("this node belongs to cluster {ours:032x}, and you to cluster {theirs:032x}")
        }
        HandshakeError::OtherNode { wanted, found } => format!("this is node {found}, not node {wanted}"),
        HandshakeError::Myself(node) => {
            format!(
                "this is node {node}, as you say you are: is a data directory used twice, or does an address lead back \
                 to its own node?"
            )
        }
        HandshakeError::Secret => "the cluster secret differs (--cluster-secret-file)".to_string(),
        HandshakeError::Version(version) => {
            format!("this node ({}) speaks version {VERSION} of the protocol, and you {version}", me.node)
        }
        other => other.to_string(),
    };
    stream.write_all(&[&[REJECTED][..], &encode_text(&message)].concat()).await?;
    stream.shutdown().await?;
    Ok(())
}

fn encode_text(text: &str) -> Vec<u8> {
    let text = &text.as_bytes()[..text.len().min(TEXT_BYTES_MAX)];
    [&(text.len() as u16).to_le_bytes()[..], text].concat()
}

/// Reads a rejection message or an address. The text isn't authenticated, so control characters are removed.
async fn read_text(stream: &mut (impl AsyncRead + Unpin)) -> Result<String, HandshakeError> {
    let length = usize::from(stream.read_u16_le().await?);
    let mut message = vec![0; length.min(TEXT_BYTES_MAX)];
    stream.read_exact(&mut message).await?;
    let message = String::from_utf8_lossy(&message);
    Ok(message.chars().filter(|character| !character.is_control()).collect())
}

/// The role in the acceptor's proof. The role depends on the result code, so the code can't be altered in
/// transit.
fn role_of(code: u8) -> &'static [u8] {
    match code {
        REMOVED => b"remover",
        DISPLACED => b"displacer",
        DUPLICATE => b"duplicate",
        _ => b"acceptor",
    }
}

fn prove(key: &[u8], role: &[u8], transcript: &[u8]) -> [u8; PROOF_BYTES] {
    mac(key, role, transcript).finalize().into_bytes().into()
}

fn verify(key: &[u8], role: &[u8], transcript: &[u8], proof: &[u8]) -> Result<(), HandshakeError> {
    // In constant time.
    mac(key, role, transcript).verify_slice(proof).map_err(|_| HandshakeError::Secret)
}

fn mac(key: &[u8], role: &[u8], transcript: &[u8]) -> Hmac<Sha256> {
    let mut mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes keys of any length");
    for part in [&b"sihai peer 1 "[..], role, &[0], transcript] {
        mac.update(part);
    }
    mac
}

#[cfg(test)]
mod tests;
