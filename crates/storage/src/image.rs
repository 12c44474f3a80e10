//! One mirror's copy of a segment, read in pieces, because a segment may be larger than the node's memory.

use crate::copies;
use crate::disk::DiskFile;
use std::cell::RefCell;
use std::io;
use std::ops::Range;

/// The size of one read, unless a record is larger.
pub const WINDOW_BYTES: usize = 1 << 20;

const PAGE_BYTES: usize = 4096;

/// The bytes of a file. A missing file counts as empty, and so does a file after a read of it has failed.
#[derive(Debug)]
pub struct Image<F> {
    file: Option<F>,
    len: usize,
    window: RefCell<Window>,
}

/// The range of the segment's bytes that was read last.
#[derive(Debug, Default)]
struct Window {
    start: usize,
    bytes: Vec<u8>,
    error: Option<io::Error>,
}

impl<F: DiskFile> Image<F> {
    /// The image of a file that doesn't exist.
    pub fn missing() -> Self {
        Self { file: None, len: 0, window: RefCell::default() }
    }

    /// The image of a file, given the result of opening it.
    pub fn new(file: io::Result<F>) -> Self {
        match file.and_then(|file| Ok((file.len()? as usize, file))) {
            Ok((len, file)) => Self { file: Some(file), len, window: RefCell::default() },
            Err(error) => Self {
                window: RefCell::new(Window { error: Some(error), ..Window::default() }),
                ..Self::missing()
            },
        }
    }

    /// The image of only the file's first page.
    #[must_use]
    pub fn first_page(self) -> Self {
        Self { len: self.len.min(PAGE_BYTES), ..self }
    }

    /// The file's length.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Calls `look` with a range of the bytes, if the file has all of them.
    pub fn with<R>(&self, range: Range<usize>, look: impl FnOnce(&[u8]) -> R) -> Option<R> {
        let mut window = self.window.borrow_mut();
        let file = self.file.as_ref().filter(|_| range.end <= self.len && window.error.is_none())?;
        if range.start < window.start || range.end > window.start + window.bytes.len() {
            let length = range.len().max(WINDOW_BYTES).min(self.len - range.start);
            *window = match copies::read(file, range.start as u64, length) {
                Ok(bytes) => Window { start: range.start, bytes, error: None },
                Err(error) => Window { error: Some(error), ..Window::default() },
            };
        }
        window.bytes.get(range.start - window.start..range.end - window.start).map(look)
    }

    /// The error that has ended the reading, if there was one.
    pub fn into_error(self) -> Option<io::Error> {
        self.window.into_inner().error
    }
}
