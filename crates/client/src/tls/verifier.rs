//! Verifies the other side's certificate. The check is rustls's own, with two differences. The check of the
//! host name can be left out. A self-signed certificate is accepted if the CA file holds that very
//! certificate. OpenSSL accepts such certificates too, and marks them as CAs by default, for which rustls
//! would refuse them.

use super::pem::PemFile;
use super::validity::Validity;
use super::{errors, provider};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{DigitallySignedStruct, DistinguishedName, Error, RootCertStore, SignatureScheme};
use std::sync::Arc;

/// Verifies servers and clients against one CA file.
#[derive(Clone, Debug)]
pub struct Verifier {
    trusted: Arc<[CertificateDer<'static>]>,
    roots: Arc<RootCertStore>,
    clients: Arc<dyn ClientCertVerifier>,
    algorithms: WebPkiSupportedAlgorithms,
    checks_name: bool,
    is_certificate_mandatory: bool,
}

impl Verifier {
    /// A verifier that trusts the certificates of a CA file, with all checks on.
    pub fn new(ca: &PemFile) -> Result<Self, String> {
        Self::trusting(ca.certificates()?).ok_or_else(|| format!("{ca} has no valid certificate"))
    }

    /// A verifier that trusts these certificates, with all checks on. `None` if none of them is valid.
    pub(super) fn trusting(trusted: Vec<CertificateDer<'static>>) -> Option<Self> {
        let mut roots = RootCertStore::empty();
        // A system's bundle may have certificates that can't be parsed.
        roots.add_parsable_certificates(trusted.iter().cloned());
        let roots = Arc::new(roots);
        let clients = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider()).build();
        Some(Self {
            trusted: trusted.into(),
            roots,
            clients: clients.ok()?,
            algorithms: provider().signature_verification_algorithms,
            checks_name: true,
            is_certificate_mandatory: true,
        })
    }

    /// Checks this side's own chain as a client would, except for the host name. The error completes a
    /// sentence that begins with "the certificate".
    pub fn check_server(&self, chain: &[CertificateDer<'_>]) -> Result<(), String> {
        self.verify_server_chain(&chain[0], &chain[1..], UnixTime::now())
            .map_err(|error| errors::certificate_fault(&error))
    }

    /// Checks this side's own chain as a server would.
    pub fn check_client(&self, chain: &[CertificateDer<'_>]) -> Result<(), String> {
        let verified = self.verify_client_cert(&chain[0], &chain[1..], UnixTime::now());
        verified.map(|_| ()).map_err(|error| errors::certificate_fault(&error))
    }

    /// Sets whether a server's certificate must name the host that was dialed.
    pub fn with_name_check(self, checks_name: bool) -> Self {
        Self { checks_name, ..self }
    }

    /// Sets whether a client must present a certificate.
    pub fn with_mandatory_certificate(self, is_certificate_mandatory: bool) -> Self {
        Self { is_certificate_mandatory, ..self }
    }

    /// The certificates of the CA file.
    pub(super) fn trusted(&self) -> &[CertificateDer<'static>] {
        &self.trusted
    }

    fn is_trusted_itself(&self, certificate: &CertificateDer<'_>, now: UnixTime) -> bool {
        self.trusted.contains(certificate)
            && Validity::of(certificate).is_some_and(|validity| validity.contains(now.as_secs()))
    }

    pub(super) fn verify_server_chain(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        if self.is_trusted_itself(certificate, now) {
            return Ok(());
        }
        let parsed = ParsedCertificate::try_from(certificate)?;
        verify_server_cert_signed_by_trust_anchor(
            &parsed,
            &self.roots,
            intermediates,
            now,
            self.algorithms.all,
        )
    }
}

/// Checks that a certificate is valid for a host.
pub fn verify_name(certificate: &CertificateDer<'_>, name: &ServerName<'_>) -> Result<(), Error> {
    verify_server_name(&ParsedCertificate::try_from(certificate)?, name)
}

/// The host of `HOST:PORT`, if a certificate can name it.
pub fn server_name(address: &str) -> Option<ServerName<'static>> {
    let (host, _) = address.rsplit_once(':')?;
    ServerName::try_from(host.trim_matches(['[', ']']).to_string()).ok()
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.verify_server_chain(certificate, intermediates, now)?;
        if self.checks_name {
            verify_name(certificate, name)?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

impl ClientCertVerifier for Verifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_certificate_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.clients.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        if self.is_trusted_itself(certificate, now) {
            return Ok(ClientCertVerified::assertion());
        }
        self.clients.verify_client_cert(certificate, intermediates, now)
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}
