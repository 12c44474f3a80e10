//! Mirrored directories. Every file operation goes to all of them. A mirror that fails is dropped, as long as
//! another is good.

use crate::disk::{Disk, DiskFile};
use crate::error::WriteError;
use crate::op::{SnapshotId, Warning};
use crate::record::SANE_NUMBER_MAX;
use base::{GroupId, OrdMap};
use std::io;

/// One directory.
#[derive(Debug)]
pub struct Mirror<D: Disk> {
    /// The directory.
    pub disk: D,
    /// The directory's mirror id, which is never reused.
    pub id: u32,
    /// The open log segments. A segment without any intact record may exist only on other mirrors, because
    /// copying it here could make this mirror unreadable too.
    pub segments: OrdMap<u32, D::File>,
    /// The open snapshot files.
    pub snapshots: OrdMap<(GroupId, SnapshotId), D::File>,
    /// The side file for unsynced writes, once there has been one.
    pub unsynced: Option<D::File>,
}

impl<D: Disk> Mirror<D> {
    /// The file of a segment.
    pub fn segment(&self, number: u32) -> io::Result<&D::File> {
        self.segments.get(&number).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    /// The file of a snapshot.
    pub fn snapshot(&self, key: (GroupId, SnapshotId)) -> io::Result<&D::File> {
        self.snapshots.get(&key).ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

/// The set of mirrors.
#[derive(Debug)]
pub struct Mirrors<D: Disk> {
    /// The active mirrors.
    pub good: Vec<Mirror<D>>,
    /// The names of failed or missing mirrors.
    pub degraded: Vec<String>,
    /// Warnings since the last report.
    pub warnings: Vec<Warning>,
    /// A mirror was dropped, and the log doesn't record that yet.
    pub changed: bool,
}

/// Whether the error means that the disk or the quota is full.
pub fn is_full(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Wraps a sync error so that it never counts as a full disk. Even a sync that fails for lack of space may
/// drop the dirty pages; a retry, as after a full disk, would then succeed without them.
pub fn as_sync_failure(error: io::Error) -> io::Error {
    io::Error::other(error)
}

/// The file name of a segment.
pub fn segment_name(number: u32) -> String {
    format!("log-{number:08x}")
}

/// Parses a segment's file name into its number.
pub fn segment_of_name(name: &str) -> Option<u32> {
    let number = u32::from_str_radix(name.strip_prefix("log-")?, 16).ok()?;
    (number < SANE_NUMBER_MAX && segment_name(number) == name).then_some(number)
}

impl<D: Disk> Mirrors<D> {
    /// Runs `act` on every good mirror, and drops those on which it fails. If it fails on all, returns `Full`
    /// or `Fatal`.
    pub fn each(
        &mut self,
        doing: &str,
        mut act: impl FnMut(&mut Mirror<D>) -> io::Result<()>,
    ) -> Result<(), WriteError> {
        let mut failures: Vec<(usize, io::Error)> = Vec::new();
        for (nth, mirror) in self.good.iter_mut().enumerate() {
            if let Err(error) = act(mirror) {
                failures.push((nth, error));
            }
        }
        self.handle_failures(doing, failures)
    }

    /// Syncs a file on every good mirror concurrently. Failures are handled as in [`Mirrors::each`], but
    /// never reported as `Full`.
    pub fn sync_each(
        &mut self,
        doing: &str,
        file: impl Fn(&Mirror<D>) -> &D::File,
    ) -> Result<(), WriteError> {
        let files: Vec<&D::File> = self.good.iter().map(file).collect();
        let results = D::sync_files(&files);
        self.handle_sync_results(doing, results)
    }

    /// Writes a batch into a segment of every good mirror, and makes it durable. The write can't be told from
    /// the sync, so every failure is handled as in [`Mirrors::sync_each`].
    pub fn write_batch(&mut self, segment: u32, offset: u64, bytes: &[u8]) -> Result<(), WriteError> {
        let files: Vec<&D::File> = self.good.iter().map(|mirror| &mirror.segments[&segment]).collect();
        let results = D::write_batch(&files, offset, bytes);
        self.handle_sync_results("writing and syncing the log", results)
    }

    /// Handles one result for each good mirror. No failure counts as a full disk.
    fn handle_sync_results(&mut self, doing: &str, results: Vec<io::Result<()>>) -> Result<(), WriteError> {
        let results = results.into_iter().enumerate();
        let failures =
            results.filter_map(|(nth, result)| Some((nth, as_sync_failure(result.err()?)))).collect();
        self.handle_failures(doing, failures)
    }

    /// Syncs the directory of every good mirror. Failures are handled as in [`Mirrors::sync_each`].
    pub fn sync_directories(&mut self, doing: &str) -> Result<(), WriteError> {
        self.each(doing, |mirror| mirror.disk.sync_directory().map_err(as_sync_failure))
    }

    /// Drops the failed mirrors or returns the error. `failures` holds indexes into `good`.
    fn handle_failures(&mut self, doing: &str, failures: Vec<(usize, io::Error)>) -> Result<(), WriteError> {
        if failures.is_empty() {
            return Ok(());
        }
        let all_failed = failures.len() == self.good.len();
        let full = all_failed && failures.iter().any(|(_, error)| is_full(error));
        let names: Vec<String> = self.good.iter().map(|mirror| mirror.disk.name()).collect();
        if all_failed && !full {
            let errors: Vec<String> =
                failures.iter().map(|(nth, error)| format!("{}: {error}", names[*nth])).collect();
            return Err(WriteError::Fatal(format!(
                "{doing} failed on every disk that was left ({}); it is unknown how much of it is durable, so this node stops; \
                 check the disk, then start it again",
                errors.join("; ")
            )));
        }
        for (nth, error) in failures.into_iter().rev() {
            if !(full && is_full(&error)) {
                self.drop_mirror(nth, doing, &error);
            }
        }
        if full {
            return Err(WriteError::Full(format!(
                "{} has no room left ({doing}); the write had no effect, and reads continue; free some space",
                names.join(", ")
            )));
        }
        Ok(())
    }

    fn drop_mirror(&mut self, nth: usize, doing: &str, error: &io::Error) {
        let mirror = self.good.remove(nth);
        let name = mirror.disk.name();
        self.warnings.push(Warning(format!(
            "{name} is no longer used as a mirror: {doing} failed ({error}); the data is safe on the other mirrors; replace the disk \
             and start the node again, which copies everything back"
        )));
        self.degraded.push(name);
        self.changed = true;
    }

    /// The ids of the good mirrors.
    pub fn ids(&self) -> Vec<u32> {
        self.good.iter().map(|mirror| mirror.id).collect()
    }
}

/// Creates an empty file, replacing any existing one.
pub fn recreate<D: Disk>(disk: &D, name: &str) -> io::Result<D::File> {
    match disk.remove(name) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => disk.create(name),
    }
}

/// Reads a whole file.
pub fn read_all(file: &impl DiskFile) -> io::Result<Vec<u8>> {
    crate::copies::read(file, 0, file.len()? as usize)
}
