//! Finds the values that a snapshot with unreadable chunks holds only in part. Long values span chunks, and
//! loading accepts whatever parts it is given.

use crate::chunk::{BadChunk, Body, Reader};
use crate::rdb::Value;
use base::DatabaseId;
use std::collections::BTreeMap;

/// Follows the long values through a snapshot's chunks, in the order in which they were written.
#[derive(Debug, Default)]
pub struct SplitValues {
    values: BTreeMap<(DatabaseId, Vec<u8>), Progress>,
    has_skipped: bool,
}

/// How much of a long value was in the readable chunks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Completeness {
    /// All of it.
    Complete,
    /// Its last part. Only strings and lists store their length, so an earlier part may be missing.
    Unknown,
    /// Not all of it.
    Incomplete,
}

#[derive(Debug)]
struct Progress {
    /// The bytes of a string, or the elements of a list, so far.
    count: u64,
    completeness: Completeness,
}

impl SplitValues {
    /// Takes the next chunk.
    pub fn push_chunk(&mut self, chunk: &[u8]) -> Result<(), BadChunk> {
        let mut reader = Reader::new(chunk)?;
        while let Some((head, body)) = reader.next_item()? {
            let (count, total, whole) = match body {
                Body::Whole(_) | Body::Annotated(..) => continue,
                Body::Fragment { length, bytes, .. } => (bytes.len(), length as u64, Completeness::Complete),
                Body::Part(part, Value::List(list)) => (list.len(), part.total, Completeness::Complete),
                // `total` is 1 in the last part, and 0 before.
                Body::Part(part, _) if self.has_skipped => (part.total as usize, 1, Completeness::Unknown),
                Body::Part(part, _) => (part.total as usize, 1, Completeness::Complete),
            };
            let progress = self.values.entry((head.database, head.key.to_vec()));
            let progress = progress.or_insert(Progress { count: 0, completeness: Completeness::Incomplete });
            progress.count += count as u64;
            if progress.count == total {
                progress.completeness = whole;
            }
        }
        Ok(())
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
