//! Files with the cluster secret or a password. No error message shows their content.

use crate::handshake::Secret;
use client::files::{self, SECRET_BYTES_MAX, read_password};
use std::path::Path;

/// The shortest cluster secret. A shorter secret could be guessed.
const SECRET_BYTES_MIN: usize = 16;

/// Reads the cluster secret, which is text or random bytes.
pub(super) fn read_secret(path: &Path) -> Result<Secret, String> {
    let shown = path.display();
    let bytes = files::read(path, SECRET_BYTES_MAX)
        .map_err(|error| format!("the cluster secret {shown} can't be read: {error}"))?;
    let as_written = bytes.trim_ascii();
    if as_written.len() < SECRET_BYTES_MIN {
        return Err(format!(
            "the cluster secret {shown} has {} bytes; it must have {SECRET_BYTES_MIN} to {SECRET_BYTES_MAX} and be unguessable (head -c 32 /dev/urandom | base64)",
            as_written.len()
        ));
    }
    let decoded = files::decode_secret(&bytes);
    let secret = decoded.as_deref().map_or(as_written, |text| text.as_bytes().trim_ascii());
    if secret.is_empty() {
        return Err(format!("the cluster secret {shown} holds only white space"));
    }
    Ok(Secret::new(secret.to_vec()))
}

/// Reads a password that is to be set, and rejects a file with several lines. A comment or a second line
/// would silently become a part of the password, and lock everybody out.
pub(super) fn read_new_password(path: &Path) -> Result<Vec<u8>, String> {
    let password = read_password(path)?;
    if password.contains(&b'\n') {
        return Err(format!(
            "the password file {} has several lines: it must have one password, and nothing else",
            path.display()
        ));
    }
    Ok(password)
}
