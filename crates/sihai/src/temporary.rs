//! Temporary files. They are unlinked at once, so they disappear when the process ends.

use node::api::ValueCache;
use server::disk::RealFile;
use server::{machine, random};
use shard::state_machine::cold::offline::OfflineCache;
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

/// The cache for reading a shard offline. It takes an eighth of the memory, since a node may run beside this
/// process.
pub(crate) fn value_cache() -> OfflineCache {
    let ValueCache { bytes, value_bytes_min, .. } =
        ValueCache::of(machine::memory_cap(1).unwrap_or_else(machine::total_bytes) / 8);
    let create_file = || {
        let file = file().map_err(|error| failed("values", &error))?;
        Ok(storage::value_files::spill_file(vec![Box::new(RealFile::from(file))]))
    };
    OfflineCache { bytes, value_bytes_min, create_file }
}

/// The message for a failure to store `what` in a temporary file.
pub(crate) fn failed(what: &str, error: &io::Error) -> String {
    format!(
        "{what} can't be kept in {}: {error}. TMPDIR chooses another directory",
        std::env::temp_dir().display()
    )
}
