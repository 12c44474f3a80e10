//! Small files that people write with any editor: configuration, secrets and passwords. They may have a byte
//! order mark, Windows line ends, or be UTF-16, as the `>` of Windows PowerShell writes.

use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// The most bytes that are read from a file with a password or a secret.
pub const SECRET_BYTES_MAX: u64 = 64 * 1024;
/// The longest password that a password file may hold.
const PASSWORD_BYTES_MAX: usize = 4096;

/// Reads a file of at most `bytes_max` bytes. The bound also ends the reading of a device that was named by
/// mistake.
pub fn read(path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)?.take(bytes_max + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > bytes_max {
        return Err(io::Error::other(format!("it is longer than {bytes_max} bytes")));
    }
    Ok(bytes)
}

/// The text in these bytes, without a byte order mark and with `\n` for every line end; `None` if they aren't
/// text.
pub fn decode(bytes: &[u8]) -> Option<String> {
    let text = utf16(bytes).or_else(|| String::from_utf8(bytes.to_vec()).ok())?;
    Some(text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n"))
}

/// Like [`decode`], for a secret, which may also be random bytes.
pub fn decode_secret(bytes: &[u8]) -> Option<String> {
    // Random bytes that begin like a byte order mark are mostly valid UTF-16, but hardly ever ASCII.
    let has_little_ascii =
        |text: &str| text.chars().filter(char::is_ascii).count() * 4 < text.chars().count();
    match utf16(bytes) {
        Some(text) if has_little_ascii(&text) => None,
        _ => decode(bytes),
    }
}

/// The text after a UTF-16 byte order mark.
fn utf16(bytes: &[u8]) -> Option<String> {
    let (rest, unit): (_, fn([u8; 2]) -> u16) = match bytes {
        [0xff, 0xfe, rest @ ..] => (rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => (rest, u16::from_be_bytes),
        _ => return None,
    };
    let (pairs, []) = rest.as_chunks::<2>() else { return None };
    String::from_utf16(&pairs.iter().copied().map(unit).collect::<Vec<_>>()).ok()
}

/// Reads a password, without trailing white space.
pub fn read_password(path: &Path) -> Result<Vec<u8>, String> {
    let shown = path.display();
    let bytes = read(path, SECRET_BYTES_MAX)
        .map_err(|error| format!("the password file {shown} can't be read: {error}"))?;
    let bytes = decode_secret(&bytes).map_or(bytes, String::into_bytes);
    let password = bytes.trim_ascii_end();
    if password.is_empty() || password.len() > PASSWORD_BYTES_MAX {
        return Err(format!("the password file {shown} must have one password, and nothing else"));
    }
    Ok(password.to_vec())
}

/// Cleans up a path that a person has written: removes white space around it, and expands `~/`, which no
/// shell does inside a file. A path that exists as it is written is left alone, because it may hold a node's
/// data.
pub fn path(written: PathBuf) -> PathBuf {
    let Some(text) = written.to_str().map(str::trim).filter(|text| !text.is_empty() && !written.exists())
    else {
        return written;
    };
    match (text.strip_prefix("~/"), std::env::home_dir()) {
        (Some(rest), Some(home)) => home.join(rest),
        _ => text.into(),
    }
}
