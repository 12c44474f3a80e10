//! Finds out when a certificate chain stops being valid, by asking rustls to verify it at future times.
//!
//! So only the certificates on the best path that rustls finds count: an expired cross-certificate or CA
//! doesn't matter if a renewed certificate replaces it.
//!
//! rustls trusts every certificate of a CA file as it is, and ignores its dates. Clients that use OpenSSL
//! follow the chain on to its root, and check all dates. To predict what those clients will decide, rustls is
//! given only the unexpired roots of the CA file to trust, and the file's other certificates as
//! intermediates.

use super::Verifier;
use super::validity::{Validity, now_s, parse};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::{CertificateError, Error};
use std::time::Duration;

/// The validity period of the certificate whose expiry makes `chain` invalid, or already has. `verifier` must
/// accept the chain now. `None` if the dates of the chain can't be read.
pub fn limiting_period(chain: &[CertificateDer<'static>], verifier: &Verifier) -> Option<Validity> {
    let (now_s, trusted) = (now_s(), verifier.trusted());
    let mut periods: Vec<Validity> = chain.iter().map(Validity::of).collect::<Option<_>>()?;
    periods.extend(trusted.iter().filter_map(Validity::of));
    periods.sort_by_key(|period| period.not_after_s);

    let intermediates = [&chain[1..], trusted].concat();
    // Verifies the chain at `time_s`, or now if that time has passed, against the `anchors` that last so
    // long.
    let verify = |anchors: &[CertificateDer<'static>], time_s: u64| {
        let lasts =
            |anchor: &&CertificateDer<'_>| Validity::of(anchor).is_none_or(|it| it.not_after_s >= time_s);
        let verifier = Verifier::trusting(anchors.iter().filter(lasts).cloned().collect());
        let time = UnixTime::since_unix_epoch(Duration::from_secs(time_s.max(now_s)));
        verifier.ok_or(CertificateError::UnknownIssuer)?.verify_server_chain(&chain[0], &intermediates, time)
    };
    let roots = roots(trusted);
    let anchors = match verify(&roots, 0) {
        Ok(()) => &roots,
        Err(Error::InvalidCertificate(CertificateError::ExpiredContext { not_after, .. })) => {
            return periods.into_iter().find(|period| period.not_after_s == not_after.as_secs());
        }
        // rustls can't follow the chain to a root, as when the root has signed with an unsupported algorithm.
        Err(_) => trusted,
    };
    let outlived = periods.partition_point(|period| verify(anchors, period.not_after_s + 1).is_ok());
    periods.get(outlived).copied()
}

/// The certificates of a CA file that are self-issued, or whose issuer the file lacks.
fn roots(trusted: &[CertificateDer<'static>]) -> Vec<CertificateDer<'static>> {
    let subjects: Vec<Vec<u8>> = trusted.iter().filter_map(parse).map(|fields| fields.subject).collect();
    let is_root = |certificate: &&CertificateDer<'_>| {
        parse(certificate).is_none_or(|it| it.issuer == it.subject || !subjects.contains(&it.issuer))
    };
    trusted.iter().filter(is_root).cloned().collect()
}
