//! A directory of backups. The directory may be the root of a volume with unrelated files, so a listing
//! enters only the folders of backup series.

use backup::format::is_series;
use backup::inventory::Listed;
use base::UnixMillis;
use node::api::ArchiveError;
use object_store::local::LocalFileSystem;
use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::time::UNIX_EPOCH;

/// The number of `/` in the name of an object of a series.
const DEPTH: usize = 2;

/// Opens a directory of backups. If `creates` is true, a missing directory is created first.
pub(super) fn open(path: &Path, creates: bool) -> Result<LocalFileSystem, ArchiveError> {
    let shown = path.display();
    if !path.is_absolute() {
        return Err(format!("{shown} is neither an absolute path nor an s3:// URL").into());
    }
    if creates {
        // A backup holds all data, so it is as private as a data directory.
        let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(path);
        created.map_err(|error| format!("the directory {shown} can't be made: {error}"))?;
    }
    match fs::metadata(path) {
        Ok(found) if found.is_dir() => {}
        Err(error) if !is_absent(&error) => return Err(format!("{shown} can't be opened: {error}").into()),
        _ => return Err(ArchiveError::Missing(format!("there is no directory {shown}"))),
    }
    let files = LocalFileSystem::new_with_prefix(path).map_err(|error| format!("{shown}: {error}"))?;
    Ok(files.with_fsync(true).with_automatic_cleanup(true))
}

/// The objects of series whose names begin with `prefix`, and sort after `after`.
pub(super) fn list(root: &Path, prefix: &str, after: &str) -> Result<Vec<Listed>, String> {
    let (mut listed, mut folders) = (Vec::new(), vec![String::new()]);
    while let Some(folder) = folders.pop() {
        let failed = |error: io::Error| format!("{}: {error}", root.join(&folder).display());
        let entries = match fs::read_dir(root.join(&folder)) {
            // The removal of expired backups has just deleted the folder.
            Err(error) if is_absent(&error) && !folder.is_empty() => continue,
            entries => entries.map_err(failed)?,
        };
        for entry in entries {
            let entry = entry.map_err(failed)?;
            let Ok(file) = entry.file_name().into_string() else { continue };
            let name = format!("{folder}{file}");
            if folder.matches('/').count() < DEPTH {
                let may_match = name.starts_with(prefix) || prefix.starts_with(&format!("{name}/"));
                let is_ours = if folder.is_empty() {
                    is_series(&file)
                } else {
                    file == "log" || file.starts_with("full-")
                };
                folders.extend((may_match && is_ours).then(|| name + "/"));
            // A file with `#` is still being written.
            } else if name.starts_with(prefix) && name.as_str() > after && !file.contains('#') {
                match fs::metadata(entry.path()) {
                    Ok(found) => listed.extend(found.is_file().then(|| describe(name, &found))),
                    Err(error) if is_absent(&error) => {}
                    Err(error) => return Err(failed(error)),
                }
            }
        }
    }
    Ok(listed)
}

fn describe(name: String, file: &fs::Metadata) -> Listed {
    let age = file.modified().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok()).unwrap_or_default();
    Listed { name, bytes: file.len(), stored_at: UnixMillis(age.as_millis() as u64) }
}

fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory)
}
