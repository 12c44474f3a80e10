//! Reads certificate and key files as editors, templates and other tools leave them. A file may be in any
//! encoding of `files::decode`, indented, on one line, with `\n` spelled out, among other text, with several
//! kinds of section, or in DER. No error message shows a file's content.

use super::validity::Validity;
use crate::files;
use base64::prelude::{BASE64_STANDARD, Engine};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use std::fmt;
use std::path::Path;

/// The largest file that is read: several times the size of a system's CA bundle.
const FILE_BYTES_MAX: u64 = 4 << 20;
/// The bytes that one line of 64 base64 characters encodes.
const LINE_BYTES: usize = 48;

/// The content of a file. It displays as the file's role and path.
#[derive(PartialEq, Eq)]
pub struct PemFile {
    name: String,
    bytes: Vec<u8>,
}

impl PemFile {
    /// Reads a file. `role` names it in error messages.
    pub fn read(role: &str, path: &Path) -> Result<Self, String> {
        // An environment variable may hold the key itself instead of a path, and a key must not reach a log.
        if path.to_string_lossy().contains("-----BEGIN") {
            return Err(format!("the TLS {role} was given as text: save it, and give the file's path"));
        }
        let name = format!("the TLS {role} file {}", path.display());
        let bytes =
            files::read(path, FILE_BYTES_MAX).map_err(|error| format!("{name} can't be read: {error}"))?;
        Ok(Self { name, bytes })
    }

    /// All certificates, at least one.
    pub fn certificates(&self) -> Result<Vec<CertificateDer<'static>>, String> {
        let whole = CertificateDer::from(self.bytes.clone());
        if Validity::of(&whole).is_some() {
            return Ok(vec![whole]);
        }
        let sections = self.sections("certificate", |label| label == "CERTIFICATE")?;
        Ok(sections.into_iter().map(CertificateDer::from).collect())
    }

    /// The only private key: PKCS #8, PKCS #1 or SEC 1.
    pub fn private_key(&self) -> Result<PrivateKeyDer<'static>, String> {
        if let Ok(key) = PrivateKeyDer::try_from(self.bytes.clone()) {
            return Ok(key);
        }
        let sections = self.sections("private key", |label| label.ends_with("PRIVATE KEY"))?;
        let [key] = <[_; 1]>::try_from(sections).map_err(|_| format!("{self} has several keys: keep one"))?;
        PrivateKeyDer::try_from(key)
            .map_err(|_| format!("{self} has a key that isn't PKCS #8, PKCS #1 or SEC 1"))
    }

    /// The decoded sections that have a wanted label, at least one.
    fn sections(&self, kind: &str, is_wanted: impl Fn(&str) -> bool) -> Result<Vec<Vec<u8>>, String> {
        let text =
            files::decode(&self.bytes).unwrap_or_else(|| String::from_utf8_lossy(&self.bytes).into_owned());
        let text = text.replace("\\n", "\n").replace("\\r", "");
        // A certificate that is commented out must not be trusted.
        let text: String =
            text.split_inclusive('\n').filter(|line| !line.trim_start().starts_with('#')).collect();
        let damaged = || format!("{self} has a {kind} that is cut off or damaged");
        let mut found = Vec::new();
        let mut hint = "it must be PEM, with a line that starts with -----BEGIN";
        for section in text.split("-----BEGIN ").skip(1) {
            let (label, rest) = section.split_once("-----").ok_or_else(damaged)?;
            if !is_wanted(label) {
                hint = describe_label(label);
                continue;
            }
            let (body, _) = rest.split_once("-----END ").ok_or_else(damaged)?;
            if label.starts_with("ENCRYPTED") || body.contains("Proc-Type:") {
                return Err(format!(
                    "{self} needs a passphrase: remove it with openssl pkey -in FILE -out NEW"
                ));
            }
            let body: String = body.split_whitespace().collect();
            found.push(BASE64_STANDARD.decode(body).map_err(|_| damaged())?);
        }
        if found.is_empty() { Err(format!("{self} has no {kind}: {hint}")) } else { Ok(found) }
    }
}

impl fmt::Display for PemFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)
    }
}

/// One PEM section.
pub fn encode(label: &str, der: &[u8]) -> String {
    let lines: String = der.chunks(LINE_BYTES).map(|line| BASE64_STANDARD.encode(line) + "\n").collect();
    format!("-----BEGIN {label}-----\n{lines}-----END {label}-----\n")
}

fn describe_label(label: &str) -> &'static str {
    match label {
        "CERTIFICATE" => "it holds a certificate",
        _ if label.ends_with("PRIVATE KEY") => "it holds a private key",
        _ if label.ends_with("PUBLIC KEY") => "it holds a public key",
        _ if label.ends_with("REQUEST") => "it holds a signing request, which a CA must sign first",
        _ => "it holds another kind of PEM section, which openssl may be able to convert",
    }
}
