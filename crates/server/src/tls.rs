//! TLS for a node's client, peer and HTTP ports. It builds on `client::tls`, which the clients use too.
//!
//! `NodeTls` holds a process's certificate, and `reload` keeps the certificate current. `Acceptor` secures
//! inbound connections, and `NodeTls::dial` secures outbound connections.
//!
//! Invariant: files that fail a check are never used, at the start or at a reload.

mod acceptor;
mod configs;
mod key_exchange;
mod reload;
#[cfg(test)]
pub(crate) mod tests;

pub use acceptor::{Acceptor, Establishing, Service};

use crate::stream::Stream;
use client::tls::pem::PemFile;
use client::tls::{HANDSHAKE_TIMEOUT, Session, errors, validity};
use configs::Configs;
use rustls::ClientConnection;
use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::net::TcpStream;

/// The first byte of every TLS connection. No command, HTTP request or peer handshake begins with it.
pub(crate) const FIRST_BYTE: u8 = 0x16;

/// Whether a node with a certificate also allows plain connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Mode {
    /// Only TLS.
    #[default]
    Required,
    /// TLS and plain connections on the same ports, while a cluster moves to TLS.
    Optional,
}

/// The TLS settings of a node.
#[derive(Clone, Debug)]
pub struct TlsSettings {
    /// The node's certificate, with any intermediate certificates.
    pub cert_file: PathBuf,
    /// The node's private key.
    pub key_file: PathBuf,
    /// The CAs of peers and clients.
    pub ca_file: PathBuf,
    /// The certificate and the key that the node uses with peers, if they differ from `cert_file` and
    /// `key_file`.
    pub peer_identity: Option<(PathBuf, PathBuf)>,
    /// The CAs of peers, if they differ from `ca_file`.
    pub peer_ca_file: Option<PathBuf>,
    /// Whether plain connections are allowed.
    pub mode: Mode,
    /// Whether clients need a certificate.
    pub auth_clients: bool,
}

/// The TLS state of a process, shared by its engines and their HTTP threads.
pub struct NodeTls {
    settings: TlsSettings,
    state: Mutex<State>,
}

struct State {
    configs: Arc<Configs>,
    /// The reason why the files on disk couldn't be reloaded.
    reload_error: Option<String>,
    /// The address that clients are given, once it is known.
    advertised: Option<String>,
}

impl NodeTls {
    /// Reads and checks the files. The error is a message for the operator.
    pub fn load(settings: TlsSettings) -> Result<Arc<Self>, String> {
        let configs = Arc::new(Configs::new(settings.read_files()?, settings.auth_clients)?);
        let state = Mutex::new(State { configs, reload_error: None, advertised: None });
        Ok(Arc::new(Self { settings, state }))
    }

    /// The settings from which the TLS state was loaded.
    pub fn settings(&self) -> &TlsSettings {
        &self.settings
    }

    /// The earliest expiry of a certificate in use or in its chain, in Unix seconds.
    pub fn expiry_s(&self) -> u64 {
        self.configs().validity.not_after_s
    }

    /// The problems that an operator must act on.
    pub fn warnings(&self) -> Vec<String> {
        let state = self.state();
        let expiry = state.configs.validity.warning(validity::now_s());
        expiry.into_iter().chain(state.reload_error.clone()).collect()
    }

    /// Records the `HOST:PORT` that clients are given, so that a certificate without that name causes a
    /// warning.
    pub(crate) fn set_advertised(&self, address: &str) {
        self.state().advertised = Some(address.into());
    }

    /// Secures a connection to a peer.
    pub(crate) async fn dial(&self, socket: TcpStream) -> io::Result<Stream> {
        let connection =
            ClientConnection::new(self.configs().dialer.clone(), socket.peer_addr()?.ip().into());
        let mut stream = Stream::new(socket, Some(Session::new(connection.map_err(errors::to_io)?)));
        let done = tokio::time::timeout(HANDSHAKE_TIMEOUT, stream.handshake()).await;
        done.unwrap_or_else(|_| Err(errors::timed_out())).map(|()| stream)
    }

    fn configs(&self) -> Arc<Configs> {
        self.state().configs.clone()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Leaves out the state, which holds the private key.
impl std::fmt::Debug for NodeTls {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.settings.fmt(f)
    }
}

impl TlsSettings {
    fn read_files(&self) -> Result<configs::Files, String> {
        let read_peer = |(cert, key): &(PathBuf, PathBuf)| {
            Ok::<_, String>((PemFile::read("peer certificate", cert)?, PemFile::read("peer key", key)?))
        };
        Ok(configs::Files {
            cert: PemFile::read("certificate", &self.cert_file)?,
            key: PemFile::read("key", &self.key_file)?,
            ca: PemFile::read("CA", &self.ca_file)?,
            peer_identity: self.peer_identity.as_ref().map(read_peer).transpose()?,
            peer_ca: self.peer_ca_file.as_ref().map(|ca| PemFile::read("peer CA", ca)).transpose()?,
        })
    }
}
