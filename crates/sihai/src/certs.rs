//! `sihai certs`: a private CA, and certificates that it signs. An existing CA is reused, and never replaced.

use clap::{Args, ValueEnum};
use client::tls::pem::{self, PemFile};
use client::tls::{Verifier, format_date};
use client::{files, outln};
use rcgen::{
    BasicConstraints, Certificate, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use rustls::pki_types::ServerName;
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use time::{Duration, OffsetDateTime};

const CA_DAYS: u16 = 3650;
/// Certificates begin this much earlier, for machines whose clocks are behind.
const BACKDATING: Duration = Duration::HOUR;

const EXAMPLES: &str = "\
Examples:
  sihai certs --out tls --host localhost 127.0.0.1
  sihai certs --out tls --name db2 --host db2.example.net 10.0.0.2
  sihai certs --out tls --name shop --client";

/// Writes TLS certificates: ca.crt, node.crt and node.key.
///
/// The CA's key stays in the directory as ca.key, and signs the certificates of later runs. Nodes and clients
/// don't need it.
#[derive(Args, Debug)]
#[command(after_help = EXAMPLES)]
pub struct Certs {
    /// The directory for the files.
    #[arg(long, value_name = "DIR")]
    pub out: PathBuf,
    /// The host names and IP addresses by which clients reach the node; *.example.net covers several.
    #[arg(long, value_name = "NAME", num_args = 1.., value_delimiter = ',', value_parser = parse_host, required_unless_present = "client")]
    pub host: Vec<String>,
    /// Make a certificate for a client, which no server can use.
    #[arg(long, conflicts_with = "host")]
    pub client: bool,
    /// The name of the two files [default: node, or client].
    #[arg(long, value_name = "NAME", value_parser = parse_name)]
    pub name: Option<String>,
    /// For how many days the certificate is valid.
    #[arg(long, value_name = "N", default_value_t = 730, value_parser = clap::value_parser!(u16).range(1..=i64::from(CA_DAYS)))]
    pub days: u16,
    /// Replace the certificate and key of that name, to renew them.
    #[arg(long)]
    pub overwrite: bool,
    /// The curve of the new keys.
    #[arg(long, value_name = "CURVE", default_value = "p256")]
    pub curve: Curve,
}

/// The curve of an ECDSA key.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub enum Curve {
    /// Fast handshakes.
    P256,
    /// Stronger, at several times the cost of a handshake.
    P384,
}

impl Curve {
    fn generate(self) -> Result<KeyPair, String> {
        let algorithm = match self {
            Self::P256 => &rcgen::PKCS_ECDSA_P256_SHA256,
            Self::P384 => &rcgen::PKCS_ECDSA_P384_SHA384,
        };
        KeyPair::generate_for(algorithm).map_err(failed)
    }
}

/// Writes the files, and prints their names.
pub fn run(arguments: &Certs) -> Result<(), String> {
    let dir = files::path(arguments.out.clone());
    let name = arguments.name.as_deref().unwrap_or(if arguments.client { "client" } else { "node" });
    let (ca, pair) = (Pair::at(&dir, "ca"), Pair::at(&dir, name));
    if let Some(path) = pair.existing().filter(|_| !arguments.overwrite) {
        return Err(format!(
            "{} exists: renew it with --overwrite, or choose another --name",
            path.display()
        ));
    }
    std::fs::create_dir_all(&dir).map_err(|error| format!("{} can't be created: {error}", dir.display()))?;
    if ca.existing().is_none() {
        let key = arguments.curve.generate()?;
        ca.write(&ca_params(&key).self_signed(&key).map_err(failed)?, &key)?;
        outln!("{}: a new CA, for every node and client", ca.cert.display());
        outln!("{}: signs further certificates; keep it off the nodes", ca.key.display());
    }
    let issuer = read_issuer(&ca)?;
    let mut params = params(name, arguments.days);
    params.subject_alt_names =
        CertificateParams::new(arguments.host.clone()).map_err(failed)?.subject_alt_names;
    params.is_ca = IsCa::ExplicitNoCa;
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    // A node is a client of its peers.
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
    params.extended_key_usages.extend((!arguments.client).then_some(ExtendedKeyUsagePurpose::ServerAuth));
    let key = arguments.curve.generate()?;
    let certificate = params.signed_by(&key, &issuer).map_err(failed)?;
    let verifier = Verifier::new(&PemFile::read("CA", &ca.cert)?)?;
    verifier.check_client(std::slice::from_ref(certificate.der())).map_err(|_| foreign_ca(&ca))?;
    pair.write(&certificate, &key)?;
    let holder = if arguments.client { "a client".into() } else { arguments.host.join(", ") };
    let until = format_date(params.not_after.unix_timestamp().cast_unsigned());
    outln!("{} and {}: for {holder}, valid until {until}", pair.cert.display(), pair.key.display());
    Ok(())
}

/// The paths of a certificate and its key.
struct Pair {
    cert: PathBuf,
    key: PathBuf,
}

impl Pair {
    fn at(dir: &Path, name: &str) -> Self {
        Self { cert: dir.join(format!("{name}.crt")), key: dir.join(format!("{name}.key")) }
    }

    fn existing(&self) -> Option<&PathBuf> {
        [&self.cert, &self.key].into_iter().find(|path| path.exists())
    }

    fn write(&self, certificate: &Certificate, key: &KeyPair) -> Result<(), String> {
        let write = |path: &Path, text: String, mode| {
            replace_file(path, &text, mode)
                .map_err(|error| format!("{} can't be written: {error}", path.display()))
        };
        write(&self.key, pem::encode("PRIVATE KEY", key.serialized_der()), 0o600)?;
        write(&self.cert, pem::encode("CERTIFICATE", certificate.der()), 0o644)
    }
}

/// Atomically replaces a file. The file keeps its owner and mode, so that a running node can still read it.
fn replace_file(path: &Path, text: &str, mode: u32) -> io::Result<()> {
    let partial = path.with_added_extension(format!("{:016x}", server::random::u64()));
    let mut file = std::fs::File::options().write(true).create_new(true).mode(mode).open(&partial)?;
    let mut finish = || {
        if let Ok(old) = path.metadata() {
            std::os::unix::fs::fchown(&file, Some(old.uid()), Some(old.gid()))?;
            file.set_permissions(old.permissions())?;
        }
        file.write_all(text.as_bytes())?;
        file.sync_all()?;
        std::fs::rename(&partial, path)
    };
    finish().inspect_err(|_| _ = std::fs::remove_file(&partial))
}

fn read_issuer(ca: &Pair) -> Result<Issuer<'static, KeyPair>, String> {
    let key = PemFile::read("CA key", &ca.key)?.private_key()?;
    let key = KeyPair::try_from(&key).map_err(|_| foreign_ca(ca))?;
    Ok(Issuer::new(ca_params(&key), key))
}

/// The parameters of the CA's certificate. Its name is derived from its key, so two CAs can be trusted side
/// by side, and a later run can compute the name again.
fn ca_params(key: &KeyPair) -> CertificateParams {
    let mut params = params(&format!("Sihai CA {:08x}", storage::crc32c(key.public_key_raw())), CA_DAYS);
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
    params
}

fn params(name: &str, days: u16) -> CertificateParams {
    let (mut params, now) = (CertificateParams::default(), OffsetDateTime::now_utc());
    params.distinguished_name.push(DnType::CommonName, name);
    params.not_before = now - BACKDATING;
    params.not_after = now + Duration::days(days.into());
    params
}

fn parse_host(text: &str) -> Result<String, &'static str> {
    let host = text.trim().trim_matches(['[', ']']).trim_end_matches('.').to_ascii_lowercase();
    match ServerName::try_from(host.strip_prefix("*.").unwrap_or(&host)) {
        Ok(_) => Ok(host),
        Err(_) => Err("give an IP address or an ASCII host name, without a scheme or a port"),
    }
}

fn parse_name(text: &str) -> Result<String, &'static str> {
    if text.is_empty() || text.contains('/') || text.eq_ignore_ascii_case("ca") {
        return Err("give a file name without a directory, other than ca");
    }
    Ok(text.into())
}

fn foreign_ca(Pair { cert, key }: &Pair) -> String {
    format!(
        "{} and {} aren't a CA that sihai certs has made: sign with the tool that made them, or choose another --out",
        cert.display(),
        key.display()
    )
}

fn failed(error: rcgen::Error) -> String {
    format!("the certificate can't be made: {error}")
}
