//! The snapshot and spill files that hold a keyspace's clean and cold values. Loads and the new shard of a
//! split share the files' handles, so no file disappears while it has a reader.

use super::location::{Location, Place};
use crate::keyspace::Keyspace;
use base::value_file::ValueFile;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The number of a file within one keyspace. Numbers are never reused, so the places of values in an
/// abandoned snapshot never become valid.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct FileId(pub(super) u32);

#[derive(Debug, Default)]
pub(super) struct Files {
    open: BTreeMap<FileId, OpenFile>,
    last_id: FileId,
    /// The spill file that is being appended to.
    spill: Option<FileId>,
    /// Whether a write to the spill file is in flight.
    is_spilling: bool,
    /// The last snapshot that was begun.
    snapshot: Option<FileId>,
}

#[derive(Clone, Debug)]
pub(super) struct OpenFile {
    pub(super) handle: Arc<dyn ValueFile>,
    /// The length of a spill file; `None` for a snapshot.
    pub(super) spilled_bytes: Option<u64>,
}

impl Files {
    pub(super) fn for_reading(&self) -> Self {
        Self { open: self.open.clone(), last_id: self.last_id, ..Self::default() }
    }

    /// Whether `file` is open here. Handles are compared, because a keyspace that replaces another reuses the
    /// file ids.
    pub(super) fn contains(&self, file: &OpenFile) -> bool {
        self.open.values().any(|open| Arc::ptr_eq(&open.handle, &file.handle))
    }

    fn next_id(&mut self) -> FileId {
        self.last_id.0 += 1;
        self.last_id
    }

    /// A value's newest valid place, and its file.
    pub(super) fn source(&self, location: &Location) -> (Place, &OpenFile) {
        let valid = location.places.iter().filter_map(|place| Some((*place, self.open.get(&place.file)?)));
        valid.max_by_key(|(place, _)| *place).expect("a value with a location is in an open file")
    }

    /// Assigns the id of a new snapshot. Values that are spilled from now on may be missing from the
    /// snapshot, so they must go to a new spill file.
    pub(super) fn begin_snapshot(&mut self) -> FileId {
        let id = self.next_id();
        (self.snapshot, self.spill, self.is_spilling) = (Some(id), None, false);
        id
    }

    /// Makes the values' places in a snapshot valid, and releases the older files. Does nothing if a later
    /// snapshot has begun, because that snapshot may have overwritten the places in the records.
    pub(super) fn adopt_snapshot(&mut self, id: FileId, handle: Arc<dyn ValueFile>) {
        if self.snapshot.take_if(|last| *last == id).is_some() {
            self.open = self.open.split_off(&id);
            self.open.insert(id, OpenFile { handle, spilled_bytes: None });
        }
    }

    pub(super) fn can_spill(&self) -> bool {
        self.spill.is_some() && !self.is_spilling
    }

    /// Begins a write at the end of the spill file.
    pub(super) fn begin_spill(&mut self) -> Option<(Place, Arc<dyn ValueFile>)> {
        let (file, open) = self.open.get_key_value(&self.spill?)?;
        self.is_spilling = true;
        Some((Place { file: *file, address: open.spilled_bytes? }, Arc::clone(&open.handle)))
    }

    /// Ends a write of `bytes` to a spill file. Returns false if that file is no longer the current spill
    /// file.
    pub(super) fn end_spill(&mut self, handle: &Arc<dyn ValueFile>, bytes: u64) -> bool {
        let current = self.spill.and_then(|id| self.open.get_mut(&id));
        let Some(open) = current.filter(|open| Arc::ptr_eq(&open.handle, handle)) else { return false };
        open.spilled_bytes = open.spilled_bytes.map(|before| before + bytes);
        self.is_spilling = false;
        true
    }
}

impl Keyspace {
    /// Whether the value cache has an open file. Without a file, no value is cold.
    #[inline]
    pub fn may_have_cold_values(&self) -> bool {
        self.cache.as_ref().is_some_and(|cache| !cache.files.open.is_empty())
    }

    /// Whether values wait for [`Keyspace::add_spill_file`].
    pub fn needs_spill_file(&self) -> bool {
        self.cache.as_ref().is_some_and(|cache| cache.files.spill.is_none())
            && self.value_sizes().leaving_bytes > 0
    }

    /// Gives the keyspace an empty spill file, unless it already has a current spill file.
    pub fn add_spill_file(&mut self, handle: Arc<dyn ValueFile>) {
        if let Some(files) = self.cache.as_mut().map(|cache| &mut cache.files).filter(|it| it.spill.is_none())
        {
            let id = files.next_id();
            files.open.insert(id, OpenFile { handle, spilled_bytes: Some(0) });
            files.spill = Some(id);
        }
    }

    /// The total size of the keyspace's spill files. Only a new snapshot frees them.
    pub fn spilled_bytes(&self) -> u64 {
        self.cache.iter().flat_map(|cache| cache.files.open.values()).filter_map(|it| it.spilled_bytes).sum()
    }
}
