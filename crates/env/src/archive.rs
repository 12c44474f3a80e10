//! The requests to the store of a continuous backup, and their encodings for a node that relays them
//! (`docs/formats/backup.md`). The driver compresses, encrypts and checksums the objects.

use base::UnixMillis;
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use bytes::Bytes;
use catalog::backup::Location;
use std::fmt;

/// A request to the store.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArchiveRequest {
    /// The request's id, a random number.
    pub id: u64,
    /// The store.
    pub location: Location,
    /// The operation.
    pub action: ArchiveAction,
}

/// An operation on the store. Every operation is idempotent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ArchiveAction {
    /// Store an empty object of this name, and make the directory if necessary.
    Create(String),
    /// Fail unless an object of this name is stored, and opens with this node's key. The other operations use
    /// the key that has last passed this check.
    Expect(String),
    /// Store an object durably and atomically, unless an earlier object has gone.
    Append {
        /// The name of the earlier object, which must still exist.
        after: String,
        /// The object to store. With `None`, the request only checks that `after` exists.
        object: Option<Object>,
    },
    /// Fail unless everything is stored that the newest moment of a series needs.
    Audit(Extent),
    /// Delete the continuous backups of a cluster that only a restore to an earlier moment would need.
    Prune {
        /// The cluster's id.
        cluster: u128,
        /// The oldest moment to keep.
        cutoff: UnixMillis,
    },
}

/// The stored part of a series, according to the catalog.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Extent {
    /// The series' name.
    pub series: String,
    /// The time of the series' newest full backup.
    pub full_at: Option<UnixMillis>,
    /// The number of the series' segments.
    pub segments: u64,
}

/// An object of a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Object {
    /// The object's name, relative to the location.
    pub name: String,
    /// The object's content, in several buffers so that the node needn't copy the bytes.
    pub pieces: Vec<Bytes>,
}

/// Why an operation has failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ArchiveError {
    /// The store has answered that an expected object is missing.
    Missing(String),
    /// Any other cause, which says nothing about what is stored.
    Failed(String),
}

impl Object {
    /// The size of the object's content.
    pub fn bytes(&self) -> usize {
        self.pieces.iter().map(Bytes::len).sum()
    }
}

impl From<String> for ArchiveError {
    fn from(cause: String) -> Self {
        Self::Failed(cause)
    }
}

impl fmt::Display for ArchiveError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Missing(cause) | Self::Failed(cause)) = self;
        f.write_str(cause)
    }
}

base::enum_codec!(ArchiveAction, "the kind of a request to a store", {
    1 => Create(name),
    2 => Expect(name),
    3 => Append { after, object },
    4 => Audit(extent),
    5 => Prune { cluster, cutoff },
});

base::codec!(ArchiveRequest { id, location, action }, Object { name, pieces });
base::codec!(Extent { series, full_at, segments });

impl Encode for ArchiveError {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.bool(matches!(self, Self::Missing(_)));
        to.str(&self.to_string());
    }
}

impl Decode for ArchiveError {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(if from.bool()? { Self::Missing(from.string()?) } else { Self::Failed(from.string()?) })
    }
}
