//! The destination of an export. A regular file is written under a temporary name in the same directory, and
//! renamed when it is complete and synced. Standard output, a pipe or a device is written directly.

use std::fs::{File, OpenOptions};
use std::io::{self, IsTerminal, Seek, Write};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

/// The file name that stands for standard output.
const STANDARD_OUTPUT: &str = "-";

/// An open destination. Dropping it before [`Destination::finish`] removes the temporary file.
pub(super) struct Destination {
    path: PathBuf,
    /// The temporary name of a regular file.
    partial: Option<PathBuf>,
    /// The open file. A regular file is created only at the first write, so that an export that is
    /// interrupted while it waits for the snapshots leaves nothing behind.
    file: Option<File>,
}

impl Destination {
    /// Checks and opens the destination.
    pub fn open(path: &Path, overwrite: bool) -> Result<Self, String> {
        let mut destination = Self { path: path.to_path_buf(), partial: None, file: None };
        let stream = match std::fs::metadata(path) {
            _ if path == Path::new(STANDARD_OUTPUT) => {
                io::stdout().as_fd().try_clone_to_owned().map(File::from)
            }
            Ok(found) if found.is_dir() => {
                return Err(format!("{} is a directory; name a file in it", path.display()));
            }
            // A rename would replace the pipe or the device itself.
            Ok(found) if !found.is_file() => OpenOptions::new().write(true).open(path),
            Ok(_) if !overwrite => {
                return Err(format!(
                    "{} exists already, and was left as it is; --overwrite replaces it",
                    path.display()
                ));
            }
            _ => {
                destination.partial =
                    Some(path.with_added_extension(format!("{}.partial", std::process::id())));
                return Ok(destination);
            }
        };
        let stream = stream.map_err(|error| destination.unwritable(&error))?;
        if stream.is_terminal() {
            return Err(format!(
                "{} is a terminal, and the data are binary: redirect it, or name a file",
                destination.name()
            ));
        }
        destination.file = Some(stream);
        Ok(destination)
    }

    /// The destination's name in messages.
    pub fn name(&self) -> String {
        match self.path == Path::new(STANDARD_OUTPUT) {
            true => "standard output".into(),
            false => self.path.display().to_string(),
        }
    }

    /// Whether the destination is written directly, without a temporary file. It may then be standard output,
    /// which must carry nothing but the data.
    pub fn is_stream(&self) -> bool {
        self.partial.is_none()
    }

    /// Appends bytes.
    pub fn write(&mut self, bytes: &[u8]) -> Result<(), String> {
        self.file().and_then(|file| file.write_all(bytes)).map_err(|error| self.unwritable(&error))
    }

    /// Discards what was written, and returns whether that was possible.
    pub fn rewind(&mut self) -> bool {
        !self.is_stream()
            && self.file.as_mut().is_none_or(|file| file.set_len(0).and_then(|()| file.rewind()).is_ok())
    }

    /// Syncs a regular file and durably renames it to its final name.
    pub fn finish(&mut self) -> Result<(), String> {
        self.put_in_place().map_err(|error| self.unwritable(&error))
    }

    /// Describes the output that a failed export leaves behind.
    pub fn after_failure(&self) -> String {
        match self.is_stream() {
            true => format!("What was written to {} is incomplete", self.name()),
            false => format!("Nothing was written to {}", self.name()),
        }
    }

    fn file(&mut self) -> io::Result<&mut File> {
        let file = match self.file.take() {
            Some(file) => file,
            None => File::create_new(self.partial.as_ref().unwrap_or(&self.path))?,
        };
        Ok(self.file.insert(file))
    }

    fn put_in_place(&mut self) -> io::Result<()> {
        let Some(partial) = self.partial.clone() else { return Ok(()) };
        self.file()?.sync_all()?;
        server::disk::rename_durably(&partial, &self.path)
    }

    fn unwritable(&self, error: &io::Error) -> String {
        format!("{} can't be written: {error}", self.name())
    }
}

impl Drop for Destination {
    fn drop(&mut self) {
        if let Some(partial) = self.partial.as_ref().filter(|_| self.file.is_some()) {
            // The temporary file no longer exists if `finish` has renamed it.
            let _ = std::fs::remove_file(partial);
        }
    }
}
