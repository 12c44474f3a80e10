//! The dates of certificates, which rustls checks but doesn't reveal. Only local files are parsed here.

use crate::human::{self, DateStyle};
use base::UnixMillis;
use rustls::pki_types::{CertificateDer, UnixTime};
use yasna::{ASN1Result, BERReader, BERReaderSeq, Tag};

/// The seconds of a day.
pub const DAY_S: u64 = 86_400;
/// The warning begins this long before the expiry, but only in the last quarter of a certificate's lifetime,
/// because automatic renewal usually comes when a third is left.
const WARNING_S: u64 = 30 * DAY_S;

/// A validity period, in Unix seconds.
#[derive(Clone, Copy, Debug)]
pub struct Validity {
    /// The first second of the period.
    pub not_before_s: u64,
    /// The last second of the period.
    pub not_after_s: u64,
}

impl Validity {
    pub(super) fn of(certificate: &CertificateDer<'_>) -> Option<Self> {
        parse(certificate).map(|fields| fields.validity)
    }

    pub(super) fn contains(self, now_s: u64) -> bool {
        (self.not_before_s..=self.not_after_s).contains(&now_s)
    }

    /// A warning for the operator, if the period ends soon or has ended.
    pub fn warning(self, now_s: u64) -> Option<String> {
        let date = format_date(self.not_after_s);
        let notice_s = WARNING_S.min(self.not_after_s.saturating_sub(self.not_before_s) / 4);
        let problem = match self.not_after_s.checked_sub(now_s) {
            None => format!("expired on {date}, and new connections fail"),
            Some(left_s) if left_s <= notice_s => format!("expires on {date}"),
            Some(_) => return None,
        };
        Some(format!("the TLS certificate or its CA {problem}: replace the files, which needs no restart"))
    }
}

/// The wall clock, as rustls reads it.
pub fn now_s() -> u64 {
    UnixTime::now().as_secs()
}

/// A certificate's date: `2030-01-31 12:00 UTC`.
pub fn format_date(unix_s: u64) -> String {
    human::date(UnixMillis(unix_s.saturating_mul(1000)), DateStyle::Minutes)
}

/// The fields of a certificate that matter for its expiry. `issuer` and `subject` are encoded in DER.
pub(super) struct Fields {
    pub issuer: Vec<u8>,
    pub validity: Validity,
    pub subject: Vec<u8>,
}

pub(super) fn parse(certificate: &CertificateDer<'_>) -> Option<Fields> {
    let parsed = yasna::parse_der(certificate, |reader| {
        reader.read_sequence(|parts| {
            let fields = parts.next().read_sequence(read_signed_part)?;
            skip_rest(parts).map(|()| fields)
        })
    });
    parsed.ok()
}

/// `TBSCertificate` of RFC 5280, section 4.1.
fn read_signed_part(fields: &mut BERReaderSeq<'_, '_>) -> ASN1Result<Fields> {
    let _version = fields.read_optional(|field| field.read_tagged(Tag::context(0), |it| it.read_der()))?;
    let _serial = fields.next().read_der()?;
    let _algorithm = fields.next().read_der()?;
    let issuer = fields.next().read_der()?;
    let validity = fields.next().read_sequence(|times| {
        Ok(Validity { not_before_s: read_time(times.next())?, not_after_s: read_time(times.next())? })
    })?;
    let subject = fields.next().read_der()?;
    skip_rest(fields).map(|()| Fields { issuer, validity, subject })
}

fn read_time(reader: BERReader<'_, '_>) -> ASN1Result<u64> {
    let time = match reader.lookahead_tag()? {
        yasna::tags::TAG_UTCTIME => *reader.read_utctime()?.datetime(),
        _ => *reader.read_generalized_time()?.datetime(),
    };
    Ok(u64::try_from(time.unix_timestamp()).unwrap_or(0))
}

fn skip_rest(fields: &mut BERReaderSeq<'_, '_>) -> ASN1Result<()> {
    while fields.read_optional(|field| field.read_der())?.is_some() {}
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_expiry_warning_leaves_time_for_automatic_renewal() {
        let warning =
            |days, day| Validity { not_before_s: 0, not_after_s: days * DAY_S }.warning(day * DAY_S);
        assert_eq!((warning(365, 334), warning(90, 60)), (None, None));
        assert!(warning(365, 335).is_some_and(|text| text.contains("expires on 1971-01-01 00:00 UTC")));
        assert!(warning(90, 68).is_some());
        assert!(warning(90, 91).is_some_and(|text| text.contains("expired on")));
    }
}
