//! Completes ECDSA keys whose public part is compressed or, as Java writes them, missing. `ring` needs the
//! full public part, so it is taken from the certificate. `ring` then checks that the two parts belong
//! together.

use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::ParsedCertificate;
use yasna::Tag;

/// The object identifiers of P-256 and P-384, in DER.
const CURVES: [&[u8]; 2] = [b"\x06\x08\x2a\x86\x48\xce\x3d\x03\x01\x07", b"\x06\x05\x2b\x81\x04\x00\x22"];

/// Whether a key names one of the supported curves.
pub(super) fn has_supported_curve(key: &PrivateKeyDer<'_>) -> bool {
    CURVES.iter().any(|curve| key.secret_der().windows(curve.len()).any(|bytes| bytes == *curve))
}

/// The secret of `key` with the curve and the public key of `certificate`, as PKCS #8 (RFC 5208 and 5915).
pub(super) fn complete(
    key: &PrivateKeyDer<'_>,
    certificate: &CertificateDer<'_>,
) -> Option<PrivateKeyDer<'static>> {
    let sec1 = match key {
        PrivateKeyDer::Pkcs8(_) => {
            yasna::parse_der(fields(key.secret_der())?.get(2)?, |it| it.read_bytes()).ok()?
        }
        PrivateKeyDer::Sec1(_) => key.secret_der().to_vec(),
        _ => return None,
    };
    let secret = fields(&sec1)?.into_iter().nth(1)?;
    let public = ParsedCertificate::try_from(certificate).ok()?.subject_public_key_info();
    let [algorithm, point] = <[_; 2]>::try_from(fields(&public)?).ok()?;
    let sec1 = yasna::construct_der(|writer| {
        writer.write_sequence(|parts| {
            parts.next().write_u8(1);
            parts.next().write_der(&secret);
            parts.next().write_tagged(Tag::context(1), |writer| writer.write_der(&point));
        });
    });
    let pkcs8 = yasna::construct_der(|writer| {
        writer.write_sequence(|parts| {
            parts.next().write_u8(0);
            parts.next().write_der(&algorithm);
            parts.next().write_bytes(&sec1);
        });
    });
    Some(PrivateKeyDer::Pkcs8(pkcs8.into()))
}

/// The fields of a sequence, each still in DER.
fn fields(sequence: &[u8]) -> Option<Vec<Vec<u8>>> {
    yasna::parse_der(sequence, |reader| reader.collect_sequence_of(|field| field.read_der())).ok()
}
