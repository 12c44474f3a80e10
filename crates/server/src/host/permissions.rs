//! Keeps a node's data from other users of the machine: the log holds every value and the digests of the
//! passwords.

use rustix::fs::Mode;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

const GROUP_AND_OTHERS: u32 = 0o077;
const OTHERS: u32 = 0o007;
/// Marks a directory that all users share.
const STICKY: u32 = 0o1000;

/// From now on, only this user can open the files and directories that the process creates.
pub fn restrict_new_files() {
    rustix::process::umask(Mode::RWXG | Mode::RWXO);
}

/// Closes an existing data directory and Sihai's files in it to other users. A failure is only a warning: a
/// volume may belong to another user, or have no modes.
pub(super) fn restrict_existing(dir: &Path) {
    if let Err(error) = restrict_directory(dir) {
        tracing::warn!(
            "other users of this machine may be able to read the data in {}: {error}",
            dir.display()
        );
    }
}

fn restrict_directory(dir: &Path) -> io::Result<()> {
    // Storage will report an error for a path that isn't a directory.
    if !dir.is_dir() {
        return Ok(());
    }
    let mut is_shared = fs::metadata(dir)?.permissions().mode() & STICKY != 0;
    // Without the format file, these files aren't Sihai's, whatever their names.
    let has_format = dir.join("sihai").is_file();
    for entry in fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        let name = name.to_string_lossy();
        if has_format && is_data_file(&name) && entry.file_type()?.is_file() {
            restrict(&entry.path())?;
        } else if name != "lost+found" && !name.starts_with("engine-") && !name.starts_with("before-recovery")
        {
            is_shared = true;
        }
    }
    if !is_shared {
        // The files are restricted already, so a mount point that belongs to root exposes only their names.
        let _ = restrict(dir);
    }
    Ok(())
}

/// Whether a data directory's file of this name is Sihai's.
pub(crate) fn is_data_file(name: &str) -> bool {
    ["sihai", "sihai-new", "lock", "joining", "claimed", "spare", "ahead", "reserve"].contains(&name)
        || name.starts_with("log-")
        || name.starts_with("snapshot-")
}

/// Removes the permissions of the group and of others. A mode that already keeps others out is left alone,
/// because the operator has chosen it, perhaps to let a backup group read.
fn restrict(path: &Path) -> io::Result<()> {
    let mode = fs::metadata(path)?.permissions().mode();
    if mode & OTHERS == 0 {
        return Ok(());
    }
    fs::set_permissions(path, Permissions::from_mode(mode & !GROUP_AND_OTHERS))
}
