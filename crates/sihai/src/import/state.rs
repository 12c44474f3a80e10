//! The saved progress of an import, in a JSON file next to the dump, so that an interrupted import can
//! resume. Everything recorded there was acknowledged; more may have been imported.

use super::DbMapping;
use crate::load::Counts;
use crate::load::held::HeldValue;
use client::connection::Connection;
use keyspace::rdb::file::{Checkpoint, Key, Reader};
use resp::Frame;
use serde::{Deserialize, Serialize};
use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, Read, Write};
use std::path::Path;

/// The version of the file format.
const VERSION: u32 = 1;
/// The read size when the checksum is verified.
const CHUNK_BYTES: usize = 1 << 20;
/// The number of sample keys, and their maximum length.
const SAMPLES: usize = 16;
const SAMPLE_BYTES_MAX: usize = 256;

/// The saved progress of an import.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct State {
    version: u32,
    /// The size of the dump.
    file_bytes: u64,
    /// The target's address, as it was given.
    pub target: String,
    /// The database mapping.
    pub choice: DbMapping,
    position: u64,
    rdb_version: u16,
    database: u64,
    /// The checksum of the input before `position`.
    checksum: u64,
    /// The counts so far.
    pub counts: Counts,
    /// The fingerprint of the target.
    #[serde(default)]
    pub traces: Fingerprint,
}

/// Evidence for checking that a cluster still holds the imported data: it may have been flushed since, or
/// replaced by another at the same address.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fingerprint {
    /// The cluster id, if this user may read it.
    cluster: Option<String>,
    /// Some recently acknowledged keys without a TTL, each with its database.
    keys: VecDeque<(u64, Vec<u8>)>,
}

impl Fingerprint {
    /// The target's fingerprint before anything is imported.
    pub fn of(connection: &mut Connection) -> io::Result<Self> {
        let reply = connection.call(&[b"INFO", b"sihai"])?;
        let text = String::from_utf8_lossy(reply.as_bytes().unwrap_or_default()).into_owned();
        let cluster = text.lines().find_map(|line| line.strip_prefix("cluster_id:")).map(str::to_string);
        Ok(Self { cluster, keys: VecDeque::new() })
    }

    /// Picks the key of a batch to use as a sample once the batch is acknowledged.
    pub fn choose_sample(database: u64, keys: &[Key<HeldValue>]) -> Option<(u64, Vec<u8>)> {
        let is_suitable =
            |key: &&Key<HeldValue>| key.expires_at.is_none() && key.key.len() <= SAMPLE_BYTES_MAX;
        keys.iter().find(is_suitable).map(|key| (database, key.key.clone()))
    }

    /// Adds a sample key, dropping the oldest.
    pub fn add_sample(&mut self, sample: (u64, Vec<u8>)) {
        self.keys.truncate(SAMPLES - 1);
        self.keys.push_front(sample);
    }

    /// Whether the target still seems to hold the imported data. One surviving sample is enough: clients may
    /// have deleted some keys, but hardly all.
    pub fn matches(&self, connection: &mut Connection) -> io::Result<bool> {
        let now = Self::of(connection)?;
        if self.cluster.is_some() && now.cluster.is_some() && self.cluster != now.cluster {
            return Ok(false);
        }
        for (database, key) in &self.keys {
            connection.call(&[b"SELECT", database.to_string().as_bytes()])?;
            let reply = connection.call(&[b"EXISTS", key])?;
            match reply.error() {
                None if reply == Frame::Integer(0) => {}
                None => return Ok(true),
                // This user may write but not read.
                Some(error) if resp::ErrorKind::of(&error).is_denied() => return Ok(true),
                Some(error) => return Err(io::Error::other(error.into_owned())),
            }
        }
        Ok(self.keys.is_empty())
    }
}

impl State {
    /// The state after everything before `mark` was processed, in a file of `file_bytes`.
    pub fn new(
        mark: Checkpoint,
        file_bytes: u64,
        target: &str,
        choice: DbMapping,
        counts: Counts,
        traces: &Fingerprint,
    ) -> Self {
        Self {
            version: VERSION,
            file_bytes,
            target: target.into(),
            choice,
            position: mark.position,
            rdb_version: mark.version,
            database: mark.database,
            checksum: mark.checksum,
            counts,
            traces: traces.clone(),
        }
    }

    /// The position at which to resume.
    fn mark(&self) -> Checkpoint {
        Checkpoint {
            position: self.position,
            version: self.rdb_version,
            database: self.database,
            checksum: self.checksum,
        }
    }

    /// Reads the state file, if it exists.
    pub fn read(path: &Path) -> Result<Option<Self>, String> {
        let text = match std::fs::read(path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(format!("the state file {} can't be read: {error}", path.display())),
        };
        let state: Option<Self> = serde_json::from_slice(&text).ok();
        state.filter(|state| state.version == VERSION).map(Some).ok_or_else(|| {
            format!(
                "{} isn't the state of an import that this release knows: give --restart to start over",
                path.display()
            )
        })
    }

    /// Atomically and durably replaces the state file.
    pub fn write(&self, path: &Path) -> io::Result<()> {
        let text = serde_json::to_vec(self).map_err(io::Error::other)?;
        let temporary = path.with_added_extension("new");
        let mut file = File::create(&temporary)?;
        file.write_all(&text)?;
        file.sync_all()?;
        server::disk::rename_durably(&temporary, path)
    }

    /// A reader for the rest of `file`, if that has the size and prefix that this state was saved for. Leaves
    /// `file` at the resume position.
    pub fn resume(&self, file: &mut dyn Read, file_bytes: u64) -> io::Result<Option<Reader>> {
        if file_bytes != self.file_bytes {
            return Ok(None);
        }
        let mut prefix = Reader::new();
        let mut checksum = keyspace::rdb::Checksum::default();
        let mut left = self.position;
        let mut chunk = vec![0; CHUNK_BYTES];
        while left > 0 {
            let wanted = left.min(CHUNK_BYTES as u64) as usize;
            match file.read_exact(&mut chunk[..wanted]) {
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
                read => read?,
            }
            checksum.update(&chunk[..wanted]);
            if self.mark().depends_on_prefix() {
                prefix.feed(&chunk[..wanted]);
                // The earlier import has parsed this prefix without an error, so an error shows that this is
                // another file.
                if std::iter::from_fn(|| prefix.next_piece().transpose()).any(|item| item.is_err()) {
                    return Ok(None);
                }
            }
            left -= wanted as u64;
        }
        Ok((checksum.finish() == self.checksum).then(|| Reader::resume(self.mark()).inherit(prefix)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saving_syncs_the_directory() {
        let dir = server::test_dir("import-state");
        let path = dir.join("dump.rdb.sihai-import");
        let checkpoint = Checkpoint { position: 9, version: 12, database: 3, checksum: 7 };
        let state = State::new(
            checkpoint,
            99,
            "db:1",
            DbMapping::default(),
            Counts::default(),
            &Fingerprint::default(),
        );
        let _mark = base::marks::expect("server: a directory is synced");
        state.write(&path).unwrap();
        assert_eq!(State::read(&path), Ok(Some(state)));
        std::fs::remove_dir_all(dir).unwrap();
    }
}
