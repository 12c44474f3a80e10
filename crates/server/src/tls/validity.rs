//! The dates of certificates, which rustls checks but doesn't reveal. Only local files are parsed here.

use rustls::pki_types::CertificateDer;
use time::OffsetDateTime;
use yasna::{ASN1Result, BERReader, BERReaderSeq, Tag};

pub(super) const DAY_S: u64 = 86_400;
/// The warning begins this long before the expiry, but only in the last quarter of the lifetime: automatic
/// renewal usually comes with a third left.
const WARNING_S: u64 = 30 * DAY_S;

/// A validity period, in Unix seconds.
#[derive(Clone, Copy, Debug)]
pub(super) struct Validity {
    pub not_before_s: u64,
    pub not_after_s: u64,
}

impl Validity {
    pub(super) fn of(certificate: &CertificateDer<'_>) -> Option<Self> {
        parse(certificate).map(|fields| fields.validity)
    }

    /// The period that ends first, among a chain and its CA. Of a renewed CA, the latest counts.
    pub(super) fn of_chain(chain: &[CertificateDer<'_>], trusted: &[CertificateDer<'_>]) -> Option<Self> {
        let chain: Vec<Fields> = chain.iter().map(parse).collect::<Option<_>>()?;
        let issuers =
            trusted.iter().filter_map(parse).filter(|ca| chain.iter().any(|it| it.issuer == ca.subject));
        let ca = issuers.max_by_key(|ca| ca.validity.not_after_s);
        chain.iter().chain(&ca).map(|fields| fields.validity).min_by_key(|validity| validity.not_after_s)
    }

    pub(super) fn contains(self, now_s: u64) -> bool {
        (self.not_before_s..=self.not_after_s).contains(&now_s)
    }

    pub(super) fn warning(self, now_s: u64) -> Option<String> {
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

/// `2030-01-31 12:00 UTC`.
pub(crate) fn format_date(unix_s: u64) -> String {
    match OffsetDateTime::from_unix_timestamp(unix_s.cast_signed()) {
        Ok(time) => format!("{} {:02}:{:02} UTC", time.date(), time.hour(), time.minute()),
        Err(_) => format!("Unix time {unix_s}"),
    }
}

pub(super) fn now_s() -> u64 {
    crate::clock::wall().0 / 1000
}

struct Fields {
    issuer: Vec<u8>,
    validity: Validity,
    subject: Vec<u8>,
}

fn parse(certificate: &CertificateDer<'_>) -> Option<Fields> {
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
