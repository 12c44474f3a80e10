//! Finds the values that a snapshot with unreadable chunks holds only in part. Long values span chunks, and
//! loading accepts whatever parts it is given.

use crate::chunk::{BadChunk, Body, Reader};
use crate::rdb::Value;
use base::DatabaseId;
use std::collections::{BTreeMap, BTreeSet};

/// Follows the long values through a snapshot's chunks, in the order in which they were written.
#[derive(Debug, Default)]
pub struct SplitValues {
    values: BTreeMap<(DatabaseId, Vec<u8>), Progress>,
    /// The documents that lack a part. Their later parts can't be loaded, because the arrays and objects that
    /// those parts extend may be missing.
    broken_documents: BTreeSet<(DatabaseId, Vec<u8>)>,
    has_skipped: bool,
}

/// How much of a long value was in the readable chunks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Completeness {
    /// All parts were read.
    Complete,
    /// The last part was read, but an earlier part may be missing. Only the parts of strings, lists and
    /// documents can be counted.
    Unknown,
    /// A part is missing.
    Incomplete,
}

#[derive(Debug)]
struct Progress {
    /// The bytes of a string, the elements of a list, or the parts of a document so far.
    count: u64,
    completeness: Completeness,
}

impl SplitValues {
    /// Counts the parts in the next readable chunk.
    pub fn push_chunk(&mut self, chunk: &[u8]) -> Result<(), BadChunk> {
        let mut reader = Reader::new(chunk)?;
        while let Some((head, body)) = reader.next_item()? {
            let name = || (head.database, head.key.to_vec());
            let (count, total, whole) = match body {
                Body::Whole(_) | Body::Annotated(..) => continue,
                Body::Fragment { length, bytes, .. } => (bytes.len(), length as u64, Completeness::Complete),
                Body::Part(part, Value::List(list)) => (list.len(), part.total, Completeness::Complete),
                Body::Part(part, Value::Json(_)) => {
                    if part.offset != self.values.get(&name()).map_or(0, |progress| progress.count) {
                        self.broken_documents.insert(name());
                    }
                    (
                        1,
                        if part.total == 1 { part.offset.saturating_add(1) } else { 0 },
                        Completeness::Complete,
                    )
                }
                // `total` is 1 in the last part, and 0 before.
                Body::Part(part, _) if self.has_skipped => (part.total as usize, 1, Completeness::Unknown),
                Body::Part(part, _) => (part.total as usize, 1, Completeness::Complete),
            };
            let progress = self.values.entry(name());
            let progress = progress.or_insert(Progress { count: 0, completeness: Completeness::Incomplete });
            progress.count += count as u64;
            if progress.count == total {
                progress.completeness = whole;
            }
        }
        Ok(())
    }

    /// Whether the key is a document of which a part was missing so far.
    pub(crate) fn is_broken_document(&self, database: DatabaseId, key: &[u8]) -> bool {
        !self.broken_documents.is_empty() && self.broken_documents.contains(&(database, key.to_vec()))
    }

    /// Notes that the next chunk is unreadable.
    pub fn skip_chunk(&mut self) {
        self.has_skipped = true;
    }

    /// The long values that were seen, after the last chunk.
    pub fn finish(self) -> impl Iterator<Item = (DatabaseId, Vec<u8>, Completeness)> {
        self.values.into_iter().map(|((database, key), progress)| (database, key, progress.completeness))
    }
}
