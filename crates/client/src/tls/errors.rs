//! Error messages for TLS failures, worded for an operator. In the messages, "it" is the other side of the
//! connection.

use super::{HANDSHAKE_TIMEOUT, format_date};
use rustls::{AlertDescription, CertificateError, Error, InvalidMessage};
use std::io::{self, ErrorKind};

/// Whether connecting has failed as it does at a node without TLS, which closes the connection without a
/// reply.
pub fn is_not_tls(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::Unsupported | ErrorKind::ConnectionReset)
}

/// The error for a connection that the other side has closed during the handshake.
pub fn disconnected(has_sent_anything: bool) -> io::Error {
    match has_sent_anything {
        true => io::Error::other("it disconnected during the TLS handshake"),
        false => {
            io::Error::new(ErrorKind::Unsupported, "it disconnected at the start of TLS: is TLS on there?")
        }
    }
}

/// The error for a handshake that has taken longer than [`HANDSHAKE_TIMEOUT`].
pub fn timed_out() -> io::Error {
    let seconds = HANDSHAKE_TIMEOUT.as_secs();
    io::Error::new(ErrorKind::TimedOut, format!("the TLS handshake wasn't done within {seconds} s"))
}

/// Explains an error of rustls.
pub fn to_io(error: Error) -> io::Error {
    let message = match &error {
        Error::InvalidCertificate(_) => format!("its TLS certificate {}", certificate_fault(&error)),
        Error::NoCertificatesPresented => "it has presented no TLS certificate, and one is required".into(),
        Error::AlertReceived(alert) => describe_alert(*alert),
        Error::InvalidMessage(InvalidMessage::InvalidContentType) => "it doesn't speak TLS".into(),
        Error::PeerIncompatible(why) => {
            format!("it offers neither TLS 1.3 nor TLS 1.2 with a modern cipher ({why:?})")
        }
        _ => format!("TLS has failed: {error}"),
    };
    io::Error::new(ErrorKind::InvalidData, message)
}

/// Completes a sentence that begins with "the certificate".
pub fn certificate_fault(error: &Error) -> String {
    let Error::InvalidCertificate(error) = error else { return format!("can't be used: {error}") };
    match error {
        CertificateError::ExpiredContext { not_after, .. } => {
            format!("expired on {}", format_date(not_after.as_secs()))
        }
        CertificateError::NotValidYetContext { not_before, .. } => {
            format!("isn't valid before {}", format_date(not_before.as_secs()))
        }
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "isn't signed by a trusted CA".into()
        }
        CertificateError::NotValidForNameContext { expected, presented } => {
            let names = if presented.is_empty() { "no host".into() } else { presented.join(", ") };
            format!("isn't valid for {}: its subjectAltName has {names}", expected.to_str())
        }
        CertificateError::InvalidPurposeContext { required, .. } => {
            format!("doesn't allow {required} (extendedKeyUsage)")
        }
        CertificateError::UnsupportedSignatureAlgorithmContext { .. }
        | CertificateError::UnsupportedSignatureAlgorithmForPublicKeyContext { .. } => {
            "is signed in an unsupported way, or its chain is: have it signed by ECDSA (P-256, P-384) with SHA-256 or \
             SHA-384, by Ed25519, or by RSA with SHA-256 to SHA-512"
                .into()
        }
        // rustls passes these errors on from its verifier without a variant of their own.
        CertificateError::Other(other) => match other.to_string().as_str() {
            "CaUsedAsEndEntity" => "is self-signed or a CA's own, and isn't in the CA file".into(),
            "UnsupportedCertVersion" => "is of X.509 version 1: issue it with a subjectAltName".into(),
            other => format!("is invalid: {other}"),
        },
        other => format!("is invalid: {other}"),
    }
}

fn describe_alert(alert: AlertDescription) -> String {
    let meaning = match alert {
        AlertDescription::UnknownCA => "it doesn't trust the CA of the certificate that it was shown",
        AlertDescription::CertificateExpired => "it finds the certificate that it was shown expired",
        AlertDescription::CertificateRequired => "it requires a client certificate",
        AlertDescription::BadCertificate
        | AlertDescription::CertificateUnknown
        | AlertDescription::UnsupportedCertificate => "it rejects the certificate that it was shown",
        _ => "it has ended the connection",
    };
    format!("{meaning} (TLS alert {alert:?})")
}
