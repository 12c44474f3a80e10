//! File descriptors in reserve, so that storage can open its files when the process has none left.
//!
//! Running out of descriptors says nothing about a disk's health, so it is never reported as an I/O error.
//! Storage uses a spare descriptor, and waits if no spare is left. To the node, the wait looks like a slow
//! disk.

use rustix::io::Errno;
use std::cell::RefCell;
use std::fs::{File, OpenOptions};
use std::io;
use std::path::Path;
use std::time::Duration;

/// How many spare descriptors are kept for each directory.
const SPARES: usize = 8;
/// The pause between two attempts without a spare, and the number of attempts between two log lines.
const RETRY: Duration = Duration::from_millis(20);
const ATTEMPTS_PER_LINE: u32 = 500;

/// The spare descriptors of one directory.
#[derive(Debug, Default)]
pub(super) struct Descriptors {
    spares: RefCell<Vec<File>>,
}

impl Descriptors {
    /// Opens a file. If the process is out of descriptors, closes a spare descriptor or waits, and tries
    /// again.
    pub(super) fn open(&self, path: &Path, options: &OpenOptions) -> io::Result<File> {
        self.open_by(|| options.open(path))
    }

    fn open_by(&self, mut open: impl FnMut() -> io::Result<File>) -> io::Result<File> {
        let mut spares = self.spares.borrow_mut();
        let mut attempts = 0;
        let file = loop {
            match open() {
                Err(error) if matches!(Errno::from_io_error(&error), Some(Errno::MFILE | Errno::NFILE)) => {
                    if spares.pop().is_none() {
                        if attempts % ATTEMPTS_PER_LINE == 0 {
                            tracing::error!(
                                "storage waits for a file descriptor ({error}): raise the limit with ulimit -n"
                            );
                        }
                        attempts += 1;
                        std::thread::sleep(RETRY);
                    }
                }
                opened => break opened?,
            }
        };
        let missing = SPARES - spares.len();
        spares.extend((0..missing).map_while(|_| File::open("/dev/null").ok()));
        Ok(file)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lack_of_descriptors_is_waited_out_and_other_errors_are_reported() {
        let descriptors = Descriptors::default();
        let mut failures = (0..SPARES + 2).map(|_| io::Error::from(Errno::MFILE));
        descriptors.open_by(|| File::open("/dev/null")).expect("it exists");
        descriptors
            .open_by(|| failures.next().map_or_else(|| File::open("/dev/null"), Err))
            .expect("it opens at last");
        assert_eq!(descriptors.spares.borrow().len(), SPARES);
        let error = descriptors.open_by(|| Err(Errno::IO.into())).expect_err("the disk has failed");
        assert_eq!(Errno::from_io_error(&error), Some(Errno::IO));
    }
}
