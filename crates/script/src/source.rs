//! `Source`: the text of a script or library, with its SHA-1.

use crate::sha::Sha;
use bytes::Bytes;
use std::fmt;

/// The text of a script or library, with its SHA-1, so that a call doesn't hash it again. Cheap to clone.
#[derive(Clone)]
pub struct Source {
    text: Bytes,
    sha: Sha,
}

impl Source {
    /// Hashes `text`.
    pub fn new(text: Bytes) -> Self {
        Self { sha: Sha::of(&text), text }
    }

    /// Trusts that `sha` is the SHA-1 of `text`. An interpreter finds compiled code by the hash alone, so a
    /// wrong hash makes it run another script.
    pub fn with_sha(text: Bytes, sha: Sha) -> Self {
        Self { text, sha }
    }

    /// The text, including its shebang line.
    pub fn text(&self) -> &Bytes {
        &self.text
    }

    /// The SHA-1 of the text.
    pub fn sha(&self) -> Sha {
        self.sha
    }
}

impl fmt::Debug for Source {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Source").field("sha", &self.sha).field("bytes", &self.text.len()).finish()
    }
}
