//! Why a plan, a recovery or an export has failed. The survivors' directories are unchanged in every case.

use base::{GroupId, NodeId};
use std::fmt;
use storage::{OpenError, WriteError};

/// The error of this crate's operations.
#[derive(Debug)]
pub enum Error {
    /// A directory can't be opened.
    Open(OpenError),
    /// The directories hold no replica.
    Empty(String),
    /// Two directories belong to different clusters. Holds each directory with its cluster id.
    Clusters([(String, u128); 2]),
    /// Two directories that were given as different nodes both belong to this node.
    SameNode([String; 2], NodeId),
    /// Data with a valid checksum can't be decoded, or the disk has failed.
    Unreadable {
        /// The directory.
        dir: String,
        /// The group.
        group: GroupId,
        /// The cause.
        why: String,
    },
    /// The cluster is at this version, which this release doesn't support.
    Version(u32),
    /// The new cluster can't be written.
    Write(WriteError),
    /// The RDB file can't be written.
    Export(String),
    /// A temporary file is unreadable.
    Temporary(String),
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Open(OpenError::Locked { disk }) => {
                write!(f, "{disk} is in use by another process, or was named twice; stop its node first")
            }
            Self::Open(OpenError::Unreadable { disks, why }) => write!(
                f,
                "the log in {disks} can't be read ({why}); use a mirror, another node's directory or a backup"
            ),
            Self::Open(error) => error.fmt(f),
            Self::Empty(dir) => write!(f, "{dir} holds no data: its node never received a replica"),
            Self::Clusters([(one, its), (other, theirs)]) => write!(
                f,
                "{one} belongs to cluster {its:032x}, but {other} to cluster {theirs:032x}; give only \
                 directories of one cluster"
            ),
            Self::SameNode([one, other], node) => write!(
                f,
                "{one} and {other} both belong to node {node}; give a node's mirrors together, separated by \
                 commas"
            ),
            Self::Unreadable { dir, group, why } => write!(f, "{group} in {dir} can't be read: {why}"),
            Self::Version(version) => write!(
                f,
                "the cluster is at version {version}, which is too new for this release; use the release \
                 that it ran"
            ),
            Self::Write(error) => error.fmt(f),
            Self::Temporary(why) => write!(f, "{why}"),
            Self::Export(why) => f.write_str(why),
        }
    }
}

impl std::error::Error for Error {}
