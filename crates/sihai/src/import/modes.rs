//! Finds a key that its available database can't hold, before any key is sent. That takes a pass of its own
//! over the source.

use super::DbMapping;
use crate::load::available;
use crate::load::sender::Target;
use crate::progress::Progress;
use crate::query::field;
use catalog::state::databases::{DATABASES, Mode};
use client::uninterrupted::Uninterrupted;
use keyspace::rdb::file::{Item, Key, Reader};
use resp::Frame;
use server::clock;
use std::collections::BTreeMap;
use std::io::Read;

/// The read buffer size.
const CHUNK_BYTES: usize = 1 << 20;

/// The available databases that an import may write to.
pub(super) struct AvailableTargets {
    mapping: DbMapping,
    /// Their names, by number.
    names: BTreeMap<u64, String>,
}

impl AvailableTargets {
    /// `None` if there are none, or if the user may not list them.
    pub(super) fn of(target: &Target, mapping: DbMapping) -> Result<Option<Self>, String> {
        let list = target.connect()?.call(&[b"DATABASE", b"LIST"]).map_err(|error| target.failed(&error))?;
        let available = |database: &Frame| {
            let text = |name| Some(String::from_utf8_lossy(field(database, name)?.as_bytes()?).into_owned());
            let Frame::Integer(index) = *field(database, "index")? else { return None };
            (text("mode")? == Mode::Available.name()).then_some((index as u64, text("name")?))
        };
        let mut names: BTreeMap<_, _> =
            list.elements().unwrap_or_default().iter().filter_map(available).collect();
        names.retain(|index, _| mapping.into.or(mapping.only).is_none_or(|only| only == *index));
        Ok((!names.is_empty()).then_some(Self { mapping, names }))
    }

    /// Whether one was named, or has a number that Redis has by default. Only then is the pass worth a second
    /// full sync, or a copy of a pipe.
    pub(super) fn are_likely(&self) -> bool {
        self.mapping != DbMapping::default() || self.names.keys().any(|index| *index < DATABASES.into())
    }

    /// Checks the keys of an RDB stream, as far as it is readable. The import itself reports any damage.
    pub(super) fn check(&self, source: &mut dyn Read, total_bytes: Option<u64>) -> Result<(), String> {
        let (mut reader, mut chunk) = (Reader::new(), vec![0; CHUNK_BYTES]);
        let (mut progress, mut keys) = (Progress::new(0, total_bytes), 0);
        while !reader.is_complete() {
            match reader.next_item() {
                Ok(Some(Item::Key(key))) => {
                    self.check_key(&key).inspect_err(|_| progress.end())?;
                    keys += 1;
                }
                Ok(None) if !reader.is_complete() => {
                    progress.show("checking", keys, reader.position());
                    match Uninterrupted(&mut *source).read(&mut chunk) {
                        Ok(0) | Err(_) => reader.finish(),
                        Ok(count) => reader.feed(&chunk[..count]),
                    }
                }
                Ok(_) => {}
                Err(_) => break,
            }
        }
        progress.end();
        Ok(())
    }

    fn check_key(&self, key: &Key) -> Result<(), String> {
        // The import leaves out expired keys, and those whose only fault is a long element.
        let is_due = !key.value.kind().is_mergeable() && key.expires_at.is_none_or(|at| at > clock::wall());
        match self.mapping.target_of(key.database).and_then(|index| self.names.get(&index)) {
            Some(name) if is_due => available::check(name, &key.key, &key.value),
            _ => Ok(()),
        }
    }
}
