//! The TLS of the subcommands, as clients of a node or of a Redis.

use super::identity::{client_config, identity};
use super::pem::PemFile;
use super::verifier::server_name;
use super::{Session, Verifier, errors};
use crate::files;
use rustls::{ClientConfig, ClientConnection};
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

/// Where Debian, Red Hat, SUSE, and Alpine or macOS keep the public CAs.
const SYSTEM_BUNDLES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// The TLS flags of a subcommand, for one server.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct ConnectorOptions {
    /// The file of trusted CAs; `None` for the system's CAs.
    pub ca_file: Option<PathBuf>,
    /// The client certificate.
    pub cert_file: Option<PathBuf>,
    /// The client certificate's key; `None` if the certificate's file holds the key too.
    pub key_file: Option<PathBuf>,
    /// Whether the server's certificate may name any host.
    pub any_name: bool,
}

/// Opens TLS sessions to servers.
#[derive(Clone, Debug)]
pub struct Connector(Arc<ClientConfig>);

impl Connector {
    /// Reads the certificate and key files. The error is a message for the user.
    pub fn new(options: &ConnectorOptions) -> Result<Self, String> {
        let read = |role, path: &PathBuf| PemFile::read(role, &files::path(path.clone()));
        let ca_file = options.ca_file.clone().or_else(system_bundle);
        let ca = read("CA", &ca_file.ok_or("this system has no list of CAs: give a TLS CA file")?)?;
        let verifier = Verifier::new(&ca)?.with_name_check(!options.any_name);
        let identity = options.cert_file.as_ref().map(|cert| {
            identity(&read("certificate", cert)?, &read("key", options.key_file.as_ref().unwrap_or(cert))?)
        });
        Ok(Self(client_config(rustls::ALL_VERSIONS, verifier, identity.transpose()?)))
    }

    /// A new session with the server at `HOST:PORT`.
    pub(crate) fn session(&self, address: &str) -> io::Result<Session> {
        let name =
            server_name(address).ok_or_else(|| io::Error::other("no certificate can name this host"))?;
        ClientConnection::new(self.0.clone(), name).map(Session::new).map_err(errors::to_io)
    }
}

fn system_bundle() -> Option<PathBuf> {
    let given = std::env::var_os("SSL_CERT_FILE").filter(|path| !path.is_empty()).map(PathBuf::from);
    given.or_else(|| SYSTEM_BUNDLES.into_iter().map(PathBuf::from).find(|path| path.exists()))
}
