//! The FILE argument: an RDB file, an append-only file or directory, or `-` for standard input; each may be
//! compressed with gzip.
//!
//! Every input is presented as the bytes of one RDB file, so that all are sent and resumed in the same way.

use super::DbMapping;
use super::aof::{self, Part, manifest};
use super::state::State;
use crate::temporary;
use client::errln;
use client::uninterrupted::Uninterrupted;
use flate2::bufread::MultiGzDecoder;
use keyspace::rdb::file::Reader;
use std::fs::File;
use std::io::{self, BufReader, Cursor, Read, Seek};
use std::path::{Path, PathBuf};

/// The format is recognized within this many bytes.
const HEAD_BYTES: u64 = 4096;
const GZIP_MAGIC: &[u8] = b"\x1f\x8b";

/// The bytes of an RDB file.
pub struct Input {
    /// The RDB data.
    pub bytes: Box<dyn Read>,
    /// The length of `bytes`, if it is known in advance.
    pub total_bytes: Option<u64>,
    /// The size on disk, by which a state file recognizes its input; 0 for a pipe.
    pub stored_bytes: u64,
    /// Whether the input is an RDB file on disk, which is cheap to open again.
    pub is_stored_rdb: bool,
    /// Where progress is saved; nowhere for a pipe, unless `--state` names a place.
    pub state_path: Option<PathBuf>,
    /// One message for each item that was skipped.
    pub skipped: Vec<String>,
}

impl Input {
    /// Opens `path`. An append-only file is replayed here, before anything is sent.
    pub fn open(path: &Path, state_path: Option<&Path>, mapping: DbMapping) -> Result<Self, String> {
        let manifest = if is_standard_input(path) { None } else { manifest::find(path)? };
        let paths = match &manifest {
            Some(manifest) => {
                let paths = manifest::files(manifest)?;
                errln!("importing all files that {} lists", manifest.display());
                paths
            }
            None => vec![path.to_path_buf()],
        };
        // All files are opened before any is read, because a running Redis deletes them when it rewrites its
        // log.
        let mut files = paths.iter().map(|path| Opened::new(path)).collect::<Result<Vec<_>, _>>()?;
        let stored_bytes: Option<u64> = files.iter().map(|file| file.stored_bytes).sum();
        let own_state =
            stored_bytes.map(|_| manifest.as_deref().unwrap_or(path).with_added_extension("sihai-import"));
        let state_path = state_path.map(Path::to_path_buf).or(own_state);
        let total_bytes = stored_bytes.filter(|_| !files.iter().any(|file| file.is_compressed));
        let stored_bytes = stored_bytes.unwrap_or(0);
        if manifest.is_none()
            && let Some(file) = files.pop_if(|file| !aof::is_aof(&file.head))
        {
            let (bytes, is_stored_rdb) = (file.part.bytes, file.stored_bytes.is_some());
            return Ok(Self {
                bytes,
                total_bytes,
                stored_bytes,
                is_stored_rdb,
                state_path,
                skipped: Vec::new(),
            });
        }
        let parts = files.into_iter().map(|file| file.part).collect();
        let (bytes, skipped) = aof::replay(parts, manifest.is_some(), total_bytes, mapping)?;
        Ok(Self { bytes, total_bytes: None, stored_bytes, is_stored_rdb: false, state_path, skipped })
    }

    /// Lets `read` see the whole input before the import does. The input is copied to a temporary file for
    /// that.
    pub fn preview(&mut self, read: impl FnOnce(&mut dyn Read) -> Result<(), String>) -> Result<(), String> {
        let failed = |error| temporary::failed("a copy of the input", &error);
        let mut copy = temporary::file().map_err(failed)?;
        io::copy(&mut self.bytes, &mut copy).and_then(|_| copy.rewind()).map_err(failed)?;
        read(&mut copy)?;
        copy.rewind().map_err(failed)?;
        self.bytes = Box::new(copy);
        Ok(())
    }

    /// An RDB parser that starts at the beginning, or resumes at `state`. Resuming fails unless the input's
    /// earlier bytes are those that the interrupted import has read.
    pub fn reader(&mut self, state: Option<&State>) -> Result<Reader, String> {
        let (Some(state), Some(path)) = (state, &self.state_path) else { return Ok(Reader::new()) };
        let resumed = state.resume(&mut self.bytes, self.stored_bytes);
        match resumed.map_err(|error| format!("the file can't be read: {error}"))? {
            Some(reader) => Ok(reader),
            None => Err(format!(
                "{} is of an import of another file than this: the beginning isn't the same. Give --restart to start over, or the original file",
                path.display()
            )),
        }
    }
}

fn is_standard_input(path: &Path) -> bool {
    path.as_os_str() == "-"
}

/// One file or pipe, decompressed.
struct Opened {
    part: Part,
    /// A copy of the first decompressed bytes.
    head: Vec<u8>,
    /// The size on disk, or `None` for a pipe.
    stored_bytes: Option<u64>,
    is_compressed: bool,
}

impl Opened {
    fn new(path: &Path) -> Result<Self, String> {
        let name = if is_standard_input(path) { "standard input".into() } else { path.display().to_string() };
        let unreadable = |error: io::Error| format!("{name} can't be read: {error}");
        let (raw, metadata): (Box<dyn Read>, _) = if is_standard_input(path) {
            (Box::new(io::stdin()), None)
        } else {
            let file = File::open(path).map_err(unreadable)?;
            let metadata = file.metadata().map_err(unreadable)?;
            // /dev/stdin may be a regular file, but no state can be kept beside it.
            let is_stored =
                metadata.is_file() && !path.starts_with("/dev/stdin") && !path.starts_with("/dev/fd");
            (Box::new(file), is_stored.then_some(metadata))
        };
        let (mut head, mut bytes) = peek(Box::new(Uninterrupted(raw))).map_err(unreadable)?;
        let is_compressed = head.starts_with(GZIP_MAGIC);
        if is_compressed {
            (head, bytes) = peek(Box::new(MultiGzDecoder::new(BufReader::new(bytes)))).map_err(unreadable)?;
        }
        let modified = metadata.as_ref().and_then(|metadata| metadata.modified().ok());
        let stored_bytes = metadata.map(|metadata| metadata.len());
        Ok(Self { part: Part { name, bytes, modified }, head, stored_bytes, is_compressed })
    }
}

/// The first bytes of `source`, and a reader that still yields all of it.
fn peek(mut source: Box<dyn Read>) -> io::Result<(Vec<u8>, Box<dyn Read>)> {
    let mut head = Vec::new();
    source.by_ref().take(HEAD_BYTES).read_to_end(&mut head)?;
    Ok((head.clone(), Box::new(Cursor::new(head).chain(source))))
}
