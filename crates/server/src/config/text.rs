//! Small files that people write with any editor: configuration, secrets and passwords. They may have a byte
//! order mark, Windows line ends, or be UTF-16, as the `>` of Windows PowerShell writes.

use std::io::{self, Read};
use std::path::Path;

/// Reads a file of at most `bytes_max` bytes. The bound also ends the reading of a device that was named by
/// mistake.
pub(crate) fn read(path: &Path, bytes_max: u64) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    std::fs::File::open(path)?.take(bytes_max + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > bytes_max {
        return Err(io::Error::other(format!("it is longer than {bytes_max} bytes")));
    }
    Ok(bytes)
}

/// The text in these bytes, without a byte order mark and with `\n` for every line end; `None` if they aren't
/// text.
pub(crate) fn decode(bytes: &[u8]) -> Option<String> {
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let (pairs, []) = bytes.as_chunks::<2>() else { return None };
        let text = String::from_utf16(&pairs.iter().copied().map(unit).collect::<Vec<_>>()).ok()?;
        // Random bytes that begin like a byte order mark are mostly valid UTF-16, but hardly ever ASCII.
        (text.chars().filter(char::is_ascii).count() * 4 >= text.chars().count()).then_some(text)
    };
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes)?,
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes)?,
        _ => std::str::from_utf8(bytes).ok()?.to_string(),
    };
    Some(text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n"))
}
