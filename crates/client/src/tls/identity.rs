//! The certificate and key that one side presents, and the rustls configuration of the side that dials.

use super::pem::PemFile;
use super::{Verifier, ecdsa, errors, provider};
use rustls::client::Resumption;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, Error, SupportedProtocolVersion};
use std::sync::Arc;

/// Pairs a key with its certificate chain. The key's own certificate is put first, wherever the file has it.
pub fn identity(cert: &PemFile, key: &PemFile) -> Result<Arc<CertifiedKey>, String> {
    let mut chain = cert.certificates()?;
    let (der, keys) = (key.private_key()?, provider().key_provider);
    let completed = chain.iter().filter_map(|certificate| ecdsa::complete(&der, certificate));
    let signer =
        std::iter::once(der.clone_key()).chain(completed).find_map(|der| keys.load_private_key(der).ok());
    let mut fault = format!("doesn't match {key}");
    let Some(signer) = signer else {
        return Err(match ecdsa::has_supported_curve(&der) {
            true => format!("the certificate in {cert} {fault}"),
            false => format!(
                "{key} has an unsupported key: use ECDSA with P-256 or P-384, Ed25519, or RSA of 2048 to 4096 bits"
            ),
        });
    };
    for index in 0..chain.len() {
        match CertifiedKey::new(vec![chain[index].clone()], signer.clone()).keys_match() {
            Ok(()) => {
                chain[..=index].reverse();
                return Ok(Arc::new(CertifiedKey::new(chain, signer)));
            }
            Err(Error::InconsistentKeys(_)) => {}
            Err(error) => fault = errors::certificate_fault(&error),
        }
    }
    Err(format!("the certificate in {cert} {fault}"))
}

/// The configuration for dialing, without session resumption.
pub fn client_config(
    versions: &[&'static SupportedProtocolVersion],
    verifier: Verifier,
    identity: Option<Arc<CertifiedKey>>,
) -> Arc<ClientConfig> {
    let builder = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(versions)
        .expect("the provider has every version")
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier));
    let mut config = match identity {
        Some(identity) => builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(identity))),
        None => builder.with_no_client_auth(),
    };
    config.resumption = Resumption::disabled();
    Arc::new(config)
}
