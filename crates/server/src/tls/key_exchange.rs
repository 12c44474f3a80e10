//! Lets a client's preference choose the key exchange.
//!
//! rustls insists on P-384 if both sides support it. Most clients have sent a key share for X25519, so P-384
//! costs them another round trip, and costs the engine several times the work. Among the other groups, rustls
//! follows the client. So a connection's configuration includes P-384 only if the ClientHello prefers P-384.

use client::tls::provider;
use rustls::crypto::CryptoProvider;
use rustls::{NamedGroup, ServerConfig};
use std::io;
use std::sync::Arc;
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;

/// The size of a read, which holds a usual ClientHello.
const READ_BYTES: usize = 2 << 10;
/// The longest handshake message that rustls accepts.
const HELLO_BYTES_MAX: usize = 64 << 10;

/// The first input of a connection.
#[derive(Default)]
pub(super) struct Hello {
    /// The bytes that were read, which the handshake has yet to process.
    pub bytes: Vec<u8>,
    /// The client's key exchange groups, in order of preference.
    pub groups: Vec<NamedGroup>,
}

impl Hello {
    /// Reads up to the end of the ClientHello. Invalid input gives no groups, and the handshake reports the
    /// error.
    pub(super) async fn read(socket: &mut TcpStream) -> io::Result<Self> {
        let (mut hello, mut parser) = (Self::default(), rustls::server::Acceptor::default());
        let mut parsed = 0;
        while parsed < HELLO_BYTES_MAX {
            if parsed == hello.bytes.len() {
                hello.bytes.reserve(READ_BYTES);
                socket.read_buf(&mut hello.bytes).await?;
            }
            let Ok(count @ 1..) = parser.read_tls(&mut &hello.bytes[parsed..]) else { break };
            parsed += count;
            let Ok(accepted) = parser.accept() else { break };
            if let Some(accepted) = accepted {
                hello.groups = accepted.client_hello().named_groups().unwrap_or_default().to_vec();
                break;
            }
        }
        Ok(hello)
    }
}

/// The configurations of one port.
pub(super) struct PortConfigs {
    with_p384: Arc<ServerConfig>,
    without_p384: Arc<ServerConfig>,
}

impl PortConfigs {
    pub(super) fn new(build: impl Fn(Arc<CryptoProvider>) -> Arc<ServerConfig>) -> Self {
        let mut reduced = Arc::unwrap_or_clone(provider());
        reduced.kx_groups.retain(|group| group.name() != NamedGroup::secp384r1);
        Self { with_p384: build(provider()), without_p384: build(reduced.into()) }
    }

    /// Returns the configuration that selects the first supported group among a client's `groups`.
    pub(super) fn choose(&self, groups: &[NamedGroup]) -> Arc<ServerConfig> {
        let supported = &self.with_p384.crypto_provider().kx_groups;
        match groups.iter().find(|group| supported.iter().any(|ours| ours.name() == **group)) {
            Some(NamedGroup::secp384r1) | None => self.with_p384.clone(),
            Some(_) => self.without_p384.clone(),
        }
    }
}
