//! Files of cold values. The last handle of a deleted file may be dropped on an engine's thread, which must
//! not wait while the file system frees gigabytes.

use super::RealFile;
use std::io;
use storage::{DetachedFile, DiskFile};

/// A file that another thread closes.
#[derive(Debug)]
pub(super) struct Detached(Option<RealFile>);

impl Detached {
    pub(super) fn new(file: RealFile) -> Self {
        // Reading ahead would push useful pages out of the page cache.
        #[cfg(target_os = "linux")]
        let _ = rustix::fs::fadvise(&file.file, 0, None, rustix::fs::Advice::Random);
        Self(Some(file))
    }

    fn file(&self) -> &RealFile {
        self.0.as_ref().expect("only `drop` takes it")
    }
}

impl Drop for Detached {
    fn drop(&mut self) {
        let file = self.0.take();
        // If no thread can be started, the file is closed on this thread.
        let _ = std::thread::Builder::new().name("close".into()).spawn(move || drop(file));
    }
}

impl DetachedFile for Detached {
    fn read(&self, offset: u64, buffer: &mut [u8]) -> io::Result<usize> {
        self.file().read_at(offset, buffer)
    }

    #[cfg(target_os = "linux")]
    fn prefetch(&self, offset: u64, length: u64) {
        // Without a length, the advice would be for the rest of the file.
        if let length @ Some(_) = std::num::NonZero::new(length) {
            let _ = rustix::fs::fadvise(&self.file().file, offset, length, rustix::fs::Advice::WillNeed);
        }
    }

    fn write(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.file().write_at(offset, bytes)
    }
}
