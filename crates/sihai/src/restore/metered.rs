//! The progress of a restore, measured by the objects that it has read.

use crate::progress::Progress;
use backup::inventory::Point;
use backup::restore::Archive;
use bytes::Bytes;
use server::archive::store::Store;
use std::cell::{Cell, RefCell};
use std::collections::HashMap;

/// If the memory holds this many objects, the store's reading ahead isn't limited.
const AMPLE_READS: usize = 6;

/// A store that shows how much of a moment has been read.
pub(super) struct Metered<'a> {
    store: &'a Store,
    sizes: HashMap<&'a str, u64>,
    pub(super) progress: RefCell<Progress>,
    read_bytes: Cell<u64>,
    keys: Cell<u64>,
    activity: Cell<&'static str>,
}

impl<'a> Metered<'a> {
    pub(super) fn new(store: &'a Store, point: Point<'a>) -> Self {
        let objects = point.full.objects.iter().chain(point.segments.iter().map(|segment| &segment.object));
        let sizes: HashMap<_, _> = objects.map(|object| (object.name.as_str(), object.bytes)).collect();
        let progress = RefCell::new(Progress::new(0, Some(sizes.values().sum())));
        Self {
            store,
            sizes,
            progress,
            read_bytes: Cell::new(0),
            keys: Cell::new(0),
            activity: Cell::new("restoring"),
        }
    }

    /// Runs a pass over objects that will be read again, and shows it as this `activity`.
    pub(super) fn extra_pass<T>(&self, activity: &'static str, pass: impl FnOnce() -> T) -> T {
        let (activity, position) = (self.activity.replace(activity), self.position());
        let result = pass();
        self.activity.set(activity);
        self.rewind(position);
        result
    }

    /// The bytes and the keys that have been read.
    pub(super) fn position(&self) -> (u64, u64) {
        (self.read_bytes.get(), self.keys.get())
    }

    /// Goes back to an earlier [`Self::position`].
    pub(super) fn rewind(&self, (read_bytes, keys): (u64, u64)) {
        self.read_bytes.set(read_bytes);
        self.keys.set(keys);
        self.progress.borrow_mut().begin_pass(read_bytes);
    }

    /// Counts an object as read.
    pub(super) fn count(&self, name: &str) {
        self.read_bytes.update(|bytes| bytes + self.sizes.get(name).unwrap_or(&0));
        self.show();
    }

    pub(super) fn count_key(&self) {
        self.keys.update(|keys| keys + 1);
        if self.keys.get().is_multiple_of(1024) {
            self.show();
        }
    }

    fn show(&self) {
        self.progress.borrow_mut().show(self.activity.get(), self.keys.get(), self.read_bytes.get());
    }
}

impl Archive for Metered<'_> {
    fn read(
        &self,
        names: &[String],
        visit: &mut dyn FnMut(&str, Bytes) -> Result<(), String>,
    ) -> Result<(), String> {
        // The store reads ahead only among the names of one call.
        let at_once = match crate::buffers::transfers_max(AMPLE_READS) {
            AMPLE_READS => usize::MAX,
            fewer => fewer,
        };
        names.chunks(at_once).try_for_each(|names| {
            self.store.read(names, &mut |name, content| visit(name, content).inspect(|()| self.count(name)))
        })
    }
}
