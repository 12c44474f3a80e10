//! The TLS code that clients and nodes share, built on rustls.
//!
//! `pem` reads certificates and keys, a `Verifier` checks the other side's certificate, and a `Session`
//! encrypts one connection. `Connector` puts them together for a client.

mod connector;
mod ecdsa;
pub mod errors;
pub mod expiry;
mod identity;
pub mod pem;
mod session;
pub mod validity;
mod verifier;

pub use connector::{Connector, ConnectorOptions};
pub use identity::{client_config, identity};
pub use session::Session;
pub use validity::format_date;
pub use verifier::{Verifier, server_name, verify_name};

use rustls::CipherSuite::{
    TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256, TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
};
use rustls::crypto::CryptoProvider;
use std::sync::Arc;
use std::time::Duration;

/// How long a node lets a TLS handshake take.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// The cryptography of all connections.
#[expect(deprecated, reason = "ring has no post-quantum key exchange, but a far shorter build than aws-lc")]
pub fn provider() -> Arc<CryptoProvider> {
    let mut provider = rustls::crypto::ring::default_provider();
    // Prefer ChaCha20 in TLS 1.2, which can't change keys: rustls closes an AES-GCM connection after 2^24
    // records.
    provider.cipher_suites.sort_by_key(|suite| match suite.suite() {
        _ if suite.tls13().is_some() => 0,
        TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256 | TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256 => 1,
        _ => 2,
    });
    Arc::new(provider)
}
