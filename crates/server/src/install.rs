//! Replaces a node's files by the files that a recovery has written. The new files are written into a
//! subdirectory of each mirror, and the subdirectory's name records the stage. Every later step is one
//! rename, chosen from the file names alone, so the next run can finish an interrupted run.
//! `docs/formats/log.md` specifies the names.
//!
//! Invariants: no old file is deleted. From the commit until the last step, no node starts in the directory.
//! The format file is moved out first and moved in last, which also keeps older releases from starting.

use crate::host;
use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

/// The directory of the new files while they are written. They are discarded after a crash.
const WRITING: &str = "recovery-writing";
/// The directory of the new files once they are complete on every mirror, while the old files move into
/// `OLD`.
const WRITTEN: &str = "recovery-written";
/// The directory of the new files once the old files are gone, while the new files move into place.
const INSTALLING: &str = "recovery-installing";
/// The directory of the old files while they are moved.
const OLD: &str = "recovery-old";
/// The final directory of the old files. A number is appended if the name is taken.
const KEPT: &str = "before-recovery";
/// The text of the plan, which ends up with the old files.
const PLAN: &str = "recovery-plan.txt";
const FORMAT: &str = "sihai";

/// Whether a recovery was interrupted after its commit.
pub fn is_pending(dirs: &[PathBuf]) -> bool {
    dirs.iter().any(|dir| dir.join(WRITTEN).exists() || dir.join(INSTALLING).exists())
}

/// An error with instructions, if a recovery is pending.
pub fn refuse_if_pending(dirs: &[PathBuf]) -> Result<(), String> {
    if !is_pending(dirs) {
        return Ok(());
    }
    let flags: String = dirs.iter().map(|dir| format!(" --dir {}", dir.display())).collect();
    Err(format!(
        "a recovery was interrupted, and all its data is safe; finish it with `sihai recover{flags} \
         --accept-data-loss`"
    ))
}

/// Removes the remains of an earlier attempt. Returns the directories for the new files.
pub fn begin(dirs: &[PathBuf]) -> Result<Vec<PathBuf>, String> {
    let clear = |dir: &PathBuf| match fs::remove_dir_all(dir.join(WRITING)) {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(format!("{} can't be removed: {error}", dir.join(WRITING).display()))
        }
        _ => Ok(dir.join(WRITING)),
    };
    dirs.iter().map(clear).collect()
}

/// Removes the new files of a recovery that has failed before its commit.
pub fn discard(dirs: &[PathBuf]) {
    // The next attempt removes what is left.
    let _ = begin(dirs);
}

/// Declares the new files complete. They must be durable on every mirror.
pub fn commit(dirs: &[PathBuf], plan: &str) -> Result<(), String> {
    let first = &dirs[0];
    // The plan may hold the only copy of a new password, if nobody has read the command's output.
    let path = first.join(WRITING).join(PLAN);
    fs::write(&path, format!("{plan}\n")).and_then(|()| File::open(&path)?.sync_all()).map_err(|error| {
        discard(dirs);
        format!("{} can't be written: {error}\nThe node's files are as they were.", path.display())
    })?;
    rename(&first.join(WRITING), &first.join(WRITTEN)).map_err(|error| failure(first, &error))
}

/// Takes the remaining steps after a commit. Returns the directories with the old files.
pub fn finish(dirs: &[PathBuf]) -> Result<Vec<PathBuf>, String> {
    let mut kept = Vec::new();
    while step(dirs, &mut kept)? {}
    Ok(kept)
}

/// Takes the next step, if there is one.
fn step(dirs: &[PathBuf], kept: &mut Vec<PathBuf>) -> Result<bool, String> {
    // Every mirror is committed before any is finished, or the commit could be forgotten.
    if let Some(dir) = dirs.iter().find(|dir| dir.join(WRITING).exists()) {
        return rename(&dir.join(WRITING), &dir.join(WRITTEN))
            .map(|()| true)
            .map_err(|error| failure(dir, &error));
    }
    let written = dirs.iter().find(|dir| dir.join(WRITTEN).exists());
    let (dir, result) = match (written, dirs.iter().find(|dir| dir.join(INSTALLING).exists())) {
        (Some(dir), _) => (dir, move_old_file(dir)),
        (None, Some(dir)) => (dir, move_new_file(dir, kept)),
        (None, None) => return Ok(false),
    };
    result.map(|()| true).map_err(|error| failure(dir, &error))
}

fn move_old_file(dir: &Path) -> io::Result<()> {
    let mut old = names(dir)?;
    old.retain(|name| host::is_data_file(name) || name == "promised" || name.starts_with("engine-"));
    fs::create_dir_all(dir.join(OLD))?;
    match old.iter().min_by_key(|name| *name != FORMAT) {
        Some(name) => rename(&dir.join(name), &dir.join(OLD).join(name)),
        None => rename(&dir.join(WRITTEN), &dir.join(INSTALLING)),
    }
}

fn move_new_file(dir: &Path, kept: &mut Vec<PathBuf>) -> io::Result<()> {
    let new = dir.join(INSTALLING);
    if let Some(name) = names(&new)?.iter().min_by_key(|name| *name == FORMAT) {
        let to = if name == PLAN { dir.join(OLD) } else { dir.into() };
        return rename(&new.join(name), &to.join(name));
    }
    if dir.join(OLD).exists() {
        let numbered = (2..).map(|number| dir.join(format!("{KEPT}-{number}")));
        let free = [dir.join(KEPT)].into_iter().chain(numbered).find(|path| !path.exists());
        let free = free.expect("there are more numbers than files");
        kept.push(free.clone());
        return rename(&dir.join(OLD), &free);
    }
    fs::remove_dir_all(&new)?;
    File::open(dir)?.sync_all()
}

/// The names in a directory. The lock file stays where it is, since this process holds it.
fn names(dir: &Path) -> io::Result<Vec<String>> {
    storage::Disk::list(&crate::disk::RealDisk::new(dir))
}

/// Renames durably, also between two directories.
fn rename(from: &Path, to: &Path) -> io::Result<()> {
    crate::disk::rename_durably(from, to)?;
    from.parent().map_or(Ok(()), |parent| File::open(parent)?.sync_all())
}

fn failure(dir: &Path, error: &io::Error) -> String {
    format!(
        "the files in {} can't be moved ({error}); none is lost; remove the cause, and run this command again",
        dir.display()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    const FILES: [&str; 3] = ["sihai", "log-00000001", "snapshot-1-1-1"];

    fn fill(dir: &Path, content: &str) {
        fs::create_dir_all(dir).unwrap();
        FILES.iter().for_each(|name| fs::write(dir.join(name), content).unwrap());
    }

    fn holds(dir: &Path, content: &str) -> bool {
        FILES.iter().all(|name| fs::read_to_string(dir.join(name)).is_ok_and(|found| found == content))
    }

    /// Each step reads nothing but the disk, so every state between two steps is one that a crash leaves.
    #[test]
    fn no_node_starts_between_two_steps_and_the_old_files_are_kept() {
        let root = crate::test_dir("install");
        let dirs = [root.join("a"), root.join("b")];
        for dir in &dirs {
            fill(dir, "old");
            fill(&dir.join("engine-2"), "old engine");
            fill(&dir.join(KEPT), "older");
            fill(&dir.join(WRITING), "torn");
            fs::write(dir.join("notes"), "").unwrap();
        }
        assert!(!is_pending(&dirs));
        for new in begin(&dirs).unwrap() {
            assert!(!new.exists());
            fill(&new, "new");
        }
        commit(&dirs, "the plan").unwrap();
        while is_pending(&dirs) {
            assert!(refuse_if_pending(&dirs).is_err());
            for dir in dirs.iter().filter(|dir| dir.join(FORMAT).exists()) {
                assert!(holds(dir, "old") || holds(dir, "new"), "an older release would start on a mixture");
            }
            assert!(step(&dirs, &mut Vec::new()).unwrap());
        }
        for dir in &dirs {
            let kept = dir.join("before-recovery-2");
            assert!(holds(dir, "new") && holds(&kept, "old") && holds(&kept.join("engine-2"), "old engine"));
            assert!(holds(&dir.join(KEPT), "older") && dir.join("notes").exists());
            assert_eq!(names(dir).unwrap().len(), FILES.len() + 3);
        }
        assert_eq!(fs::read_to_string(dirs[0].join("before-recovery-2").join(PLAN)).unwrap(), "the plan\n");
        fs::remove_dir_all(root).unwrap();
    }
}
