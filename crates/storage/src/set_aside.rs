//! Keeps a copy of the directory as it is now, in a subdirectory that the store never touches again.
//!
//! Files that no longer change are linked, so the copy takes no time and at first no space.

use crate::disk::Disk;
use crate::format::FORMAT;
use crate::mirror::segment_name;
use crate::snapshot;
use crate::store::Store;

impl<D: Disk> Store<D> {
    /// Copies the files of every good mirror into that mirror's subdirectory `directory`. All mirrors are
    /// copied, because each may have parts that are corrupt on the others. Returns the paths, separated by
    /// commas as for `--dir`.
    pub(crate) fn set_aside(&mut self, directory: &str) -> Result<String, String> {
        self.flush_unsynced().map_err(|error| error.to_string())?;
        let mut paths = Vec::new();
        for mirror in &self.mirrors.good {
            let path = format!("{}/{directory}", mirror.disk.name());
            let failed = |error| format!("{path} can't be written: {error}");
            let mut fixed = mirror.disk.list().map_err(failed)?;
            fixed.retain(|name| snapshot::of_file_name(name).is_some());
            fixed.extend(
                mirror.segments.range(..self.current.segment).map(|(number, _)| segment_name(*number)),
            );
            // The format file is copied last, so that an interrupted copy isn't taken for a data directory.
            let changing = [segment_name(self.current.segment), FORMAT.into()];
            mirror.disk.set_aside(directory, &fixed, &changing).map_err(failed)?;
            paths.push(path);
        }
        Ok(paths.join(","))
    }
}
