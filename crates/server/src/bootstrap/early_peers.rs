//! The peer port of a node that has no cluster yet.

use crate::config::Settings;
use crate::handshake::{self, Claim, HANDSHAKE_TIMEOUT, Identity, InboundPeer, OtherClusters};
use crate::inbound::{HANDSHAKES_MAX, read_frame};
use crate::join::survey;
use crate::local_peers;
use crate::random;
use crate::serve::Ports;
use crate::stream::Stream;
use base::{Duration, NodeId};
use node::formation::Query;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

/// How long accepting pauses after an error.
const ACCEPT_PAUSE: Duration = Duration::from_millis(20);

/// A peer that knows the cluster secret.
pub(super) enum EarlyPeer {
    /// A member that expects another member at this address.
    Claimant(Claim),
    /// An initial member, with the connection for the answer.
    Surveyor(Query, Stream),
}

/// The handshakes in progress. A joining node learns from the handshake that there is no cluster here.
#[derive(Default)]
pub(super) struct EarlyPeers {
    handshakes: JoinSet<Option<EarlyPeer>>,
}

impl EarlyPeers {
    pub(super) async fn next(&mut self, settings: &Settings, ports: &Ports) -> EarlyPeer {
        loop {
            let (socket, address) = tokio::select! {
                Ok(accepted) = ports.peer.accept(), if self.handshakes.len() < HANDSHAKES_MAX => accepted,
                Some(peer) = self.handshakes.join_next() => match peer {
                    Ok(Some(peer)) => return peer,
                    _ => continue,
                },
                else => {
                    sleep(ACCEPT_PAUSE).await;
                    continue;
                }
            };
            let Ok(own) = socket.local_addr() else { continue };
            let (stream, secret) = (ports.peer.establish(socket, address), settings.secret.clone());
            self.handshakes.spawn_local(async move {
                local_peers::check_dialer(&secret, own, address).ok()?;
                let mut stream = stream.await?;
                let (nobody, secret) =
                    (Identity { cluster: 0, node: NodeId::NONE }, secret.bound_to(&stream));
                let others = OtherClusters { may_claim: true, former: Vec::new() };
                let peer = handshake::accept(
                    &mut stream,
                    &nobody,
                    &secret,
                    random::bytes(),
                    &others,
                    handshake::accept_any,
                )
                .await;
                if let InboundPeer::Claimant(claim) = peer.ok()? {
                    return Some(EarlyPeer::Claimant(claim));
                }
                let request = timeout(HANDSHAKE_TIMEOUT, read_frame(&mut stream)).await.ok()?.ok()?;
                Some(EarlyPeer::Surveyor(survey::decode_query(request).ok()?, stream))
            });
        }
    }
}
