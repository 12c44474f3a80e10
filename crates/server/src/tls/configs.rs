//! Checks a node's files against each other, and builds the rustls configurations from them.

use super::Service;
use super::key_exchange::PortConfigs;
use client::tls::pem::PemFile;
use client::tls::validity::Validity;
use client::tls::{Verifier, client_config, expiry, identity};
use rustls::pki_types::CertificateDer;
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoClientAuth, NoServerSessionStorage};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ServerConfig, SupportedProtocolVersion};
use std::sync::Arc;

/// Peers use only TLS 1.3. No node needs an older version, and the peers' channel binding is defined for 1.3.
const PEER_VERSIONS: &[&SupportedProtocolVersion] = &[&rustls::version::TLS13];

#[derive(PartialEq, Eq)]
pub(super) struct Files {
    pub cert: PemFile,
    pub key: PemFile,
    pub ca: PemFile,
    pub peer_identity: Option<(PemFile, PemFile)>,
    pub peer_ca: Option<PemFile>,
}

/// Everything that a reload replaces.
pub(super) struct Configs {
    pub files: Files,
    pub certificate: CertificateDer<'static>,
    pub validity: Validity,
    /// Why peers would refuse this node's outbound connections. This is no error, since a single node has no
    /// peers.
    pub dialing_fault: Option<String>,
    pub dialer: Arc<ClientConfig>,
    client: PortConfigs,
    peer: PortConfigs,
    http: PortConfigs,
}

impl Configs {
    pub(super) fn new(files: Files, auth_clients: bool) -> Result<Self, String> {
        let Files { cert, key, ca, peer_identity, peer_ca } = &files;
        let (identity, verifier, validity) = check(cert, key, ca)?;
        let (peer_cert, peer_key) = peer_identity.as_ref().map_or((cert, key), |(cert, key)| (cert, key));
        let (peer_identity, peer_verifier, peer_validity) =
            check(peer_cert, peer_key, peer_ca.as_ref().unwrap_or(ca))?;
        let asking = |is_mandatory| Arc::new(verifier.clone().with_mandatory_certificate(is_mandatory));
        // Ask for a certificate only if required, since a browser then prompts its user. Probes have no
        // certificate, so the handshake succeeds without one, and each route decides.
        let http: Arc<dyn ClientCertVerifier> =
            if auth_clients { asking(false) } else { Arc::new(NoClientAuth) };
        Ok(Self {
            certificate: identity.cert[0].clone(),
            validity: std::cmp::min_by_key(validity, peer_validity, |validity| validity.not_after_s),
            dialing_fault: peer_verifier.check_client(&peer_identity.cert).err().map(|fault| {
                format!(
                    "the certificate in {peer_cert} {fault}, so other nodes and engines refuse this one. \
                     --tls-peer-cert-file gives it another for them"
                )
            }),
            client: port_configs(rustls::ALL_VERSIONS, asking(auth_clients), &identity),
            peer: port_configs(PEER_VERSIONS, Arc::new(peer_verifier.clone()), &peer_identity),
            http: port_configs(rustls::ALL_VERSIONS, http, &identity),
            // Names aren't checked, since members move to new addresses. The cluster secret identifies them.
            dialer: client_config(PEER_VERSIONS, peer_verifier.with_name_check(false), Some(peer_identity)),
            files,
        })
    }

    pub(super) fn server(&self, service: Service) -> &PortConfigs {
        match service {
            Service::Client => &self.client,
            Service::Peer => &self.peer,
            Service::Http => &self.http,
        }
    }
}

/// Checks that a certificate has this key, and is signed by this CA.
fn check(
    cert: &PemFile,
    key: &PemFile,
    ca: &PemFile,
) -> Result<(Arc<CertifiedKey>, Verifier, Validity), String> {
    let (identity, verifier) = (identity(cert, key)?, Verifier::new(ca)?);
    verifier
        .check_server(&identity.cert)
        .map_err(|fault| format!("the certificate in {cert} {fault} (checked with {ca})"))?;
    let validity = expiry::limiting_period(&identity.cert, &verifier)
        .ok_or_else(|| format!("{cert} has a certificate whose dates can't be read"))?;
    Ok((identity, verifier, validity))
}

fn port_configs(
    versions: &[&'static SupportedProtocolVersion],
    verifier: Arc<dyn ClientCertVerifier>,
    identity: &Arc<CertifiedKey>,
) -> PortConfigs {
    PortConfigs::new(|provider| {
        let mut config = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(versions)
            .expect("the provider has every version")
            .with_client_cert_verifier(verifier.clone())
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(identity.clone())));
        // A resumed session would skip the check of a certificate that has expired since.
        config.session_storage = Arc::new(NoServerSessionStorage {});
        config.send_tls13_tickets = 0;
        // Most clients prefer AES-GCM, which limits a TLS 1.2 connection's life.
        config.ignore_client_order = true;
        Arc::new(config)
    })
}
