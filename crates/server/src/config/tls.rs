//! Validation of the TLS settings.

use super::Tls;
use crate::tls::{Mode, NodeTls, TlsSettings};
use client::files;
use std::path::PathBuf;
use std::sync::Arc;

impl Tls {
    /// Loads the files; `None` if TLS is off.
    pub(super) fn load(&self) -> Result<Option<Arc<NodeTls>>, String> {
        let auth_clients = self.tls_auth_clients.is_some_and(|choice| choice.0);
        let files = [
            &self.tls_cert_file,
            &self.tls_key_file,
            &self.tls_ca_file,
            &self.tls_peer_cert_file,
            &self.tls_peer_key_file,
            &self.tls_peer_ca_file,
        ];
        if files.iter().all(|file| file.is_none()) && self.tls_mode.is_none() && !auth_clients {
            return Ok(None);
        }
        let mode = self.tls_mode.unwrap_or_default();
        if auth_clients && mode == Mode::Optional {
            return Err(
                "--tls-auth-clients needs --tls-mode required: a plain connection shows no certificate"
                    .into(),
            );
        }
        let path = |file: &Option<PathBuf>, flag| {
            file.clone().map(files::path).ok_or_else(|| {
                format!(
                    "{flag} is missing: TLS needs a certificate, its key and a CA, which sihai certs makes"
                )
            })
        };
        let settings = TlsSettings {
            cert_file: path(&self.tls_cert_file, "--tls-cert-file")?,
            key_file: path(&self.tls_key_file, "--tls-key-file")?,
            ca_file: path(&self.tls_ca_file, "--tls-ca-file")?,
            peer_identity: match (&self.tls_peer_cert_file, &self.tls_peer_key_file) {
                (None, None) => None,
                (cert, key) => Some((path(cert, "--tls-peer-cert-file")?, path(key, "--tls-peer-key-file")?)),
            },
            peer_ca_file: self.tls_peer_ca_file.clone().map(files::path),
            mode,
            auth_clients,
        };
        NodeTls::load(settings).map(Some)
    }
}
