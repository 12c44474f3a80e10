//! One error type per operation. Each message says what happened, what it means for the data, and what to do.

use std::fmt;
use std::io;

/// Why a store could not be opened. Nothing was changed.
#[derive(Debug)]
pub enum OpenError {
    /// No directory was given.
    NoDisk,
    /// Another process holds the directory's lock.
    Locked {
        /// The directory.
        disk: String,
    },
    /// An I/O error.
    Io {
        /// The directory.
        disk: String,
        /// The operation that failed.
        doing: &'static str,
        /// The underlying error.
        error: io::Error,
    },
    /// No space for a new log segment.
    Full {
        /// The directory.
        disk: String,
    },
    /// The directory has files, but no format file.
    Foreign {
        /// The directory.
        disk: String,
        /// One of the files.
        file: String,
    },
    /// A newer release wrote the directory.
    Version {
        /// The directory.
        disk: String,
        /// The directory's format version.
        found: u32,
        /// The newest version that this release reads.
        known: u32,
    },
    /// The directories belong to different clusters or nodes.
    Identities {
        /// One directory's newest segment, and its owner.
        one: (String, String),
        /// Another directory's newest segment, and its different owner.
        other: (String, String),
    },
    /// Each directory was used without the other, so both may hold acknowledged writes.
    Diverged {
        /// One directory.
        one: String,
        /// The other directory.
        other: String,
    },
    /// An active mirror is missing or unreadable. It may have taken writes alone, so the other mirrors may be
    /// stale.
    MirrorMissing {
        /// The directories that hold a readable log.
        present: Vec<String>,
        /// The given directories that hold no readable log.
        absent: Vec<String>,
    },
    /// The mirrors disagree about a segment in a way that no repair can decide.
    Mismatch {
        /// The segment's file.
        file: String,
        /// How the mirrors disagree, and the remedy.
        why: String,
    },
    /// Not even the beginning of the log is readable in any directory.
    Unreadable {
        /// The directories.
        disks: String,
        /// The cause.
        why: String,
    },
}

impl fmt::Display for OpenError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoDisk => write!(f, "no data directory was given; name at least one"),
            Self::Locked { disk } => write!(
                f,
                "{disk} is in use by another process, so nothing was touched; stop that process or choose another directory"
            ),
            Self::Io { disk, doing, error } => write!(
                f,
                "{disk}: {doing} failed ({error}); no data was changed; check the disk and the directory's permissions"
            ),
            Self::Full { disk } => write!(
                f,
                "{disk} has no room for the next segment of the log; what it holds is safe; free some space and start again"
            ),
            Self::Foreign { disk, file } => write!(
                f,
                "{disk} has a file {file:?} but isn't a data directory of Sihai, so nothing was touched; choose an empty or \
                 new directory"
            ),
            Self::Version { disk, found, known } => write!(
                f,
                "{disk} has format version {found}, and this release reads up to version {known}; nothing was touched; \
                 start the release that wrote it, or a newer one"
            ),
            Self::Identities { one, other } => write!(
                f,
                "{} belongs to {}, but {} belongs to {}; nothing was touched; give only directories of one node, \
                 or move away a file that was put there by mistake",
                one.0, one.1, other.0, other.1
            ),
            Self::Diverged { one, other } => write!(
                f,
                "{one} and {other} were each used without the other, so both may hold writes that the other lacks; nothing was \
                 touched; decide which one to keep and start with the other emptied"
            ),
            Self::MirrorMissing { present, absent } => {
                let cause = match absent.is_empty() {
                    true => "wasn't given with --dir".to_string(),
                    false => format!("isn't readable in {}", absent.join(" or ")),
                };
                write!(
                    f,
                    "a mirror of {} {cause}, and it may have newer writes; nothing was touched; mount that disk and \
                     start again with all mirrors; if it is gone for good, run `sihai trust-mirror --dir {}` first",
                    present.join(" and "),
                    present.join(",")
                )
            }
            Self::Mismatch { file, why } => write!(f, "{file} {why}; nothing was touched"),
            Self::Unreadable { disks, why } => write!(
                f,
                "the log in {disks} can't be read ({why}); if no mirror or backup of it exists, empty the directory and let \
                 the node join its cluster again as a new one"
            ),
        }
    }
}

impl std::error::Error for OpenError {}

/// Why a write failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WriteError {
    /// No space. The write had no effect and the store stays usable; writes succeed again when space is
    /// freed.
    Full(String),
    /// The last good disk failed. It is unknown how much of the write is durable: stop the process, and let
    /// recovery find out.
    Fatal(String),
}

impl fmt::Display for WriteError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Full(what) | Self::Fatal(what) => f.write_str(what),
        }
    }
}

impl std::error::Error for WriteError {}

/// Why a read failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadError {
    /// The data was never written, or a newer snapshot has replaced it.
    Absent,
    /// The data is corrupt on every mirror. Only another replica can restore it.
    Corrupt(String),
    /// An I/O error, and no other mirror has the data. It may still be intact.
    Failed(String),
}

impl fmt::Display for ReadError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Absent => write!(f, "it isn't here, or a newer snapshot has taken its place"),
            Self::Corrupt(what) | Self::Failed(what) => f.write_str(what),
        }
    }
}

impl std::error::Error for ReadError {}
