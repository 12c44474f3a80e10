//! Temporary files. They have no name, so they go with the process.

use server::random;
use std::fs::File;
use std::io;
use std::os::unix::fs::OpenOptionsExt;

/// An empty file for reading and writing.
pub(crate) fn file() -> io::Result<File> {
    let path = std::env::temp_dir().join(format!("sihai-{:016x}", random::u64()));
    let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
    std::fs::remove_file(path)?;
    Ok(file)
}

/// The message for a failure to store `what` in one.
pub(crate) fn failed(what: &str, error: &io::Error) -> String {
    format!(
        "{what} can't be kept in {}: {error}. TMPDIR chooses another directory",
        std::env::temp_dir().display()
    )
}
