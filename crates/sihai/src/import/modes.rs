//! The modes of the target's databases. An available database can't hold every type of value. So before any
//! key is sent to such a database, an import checks the source's keys in a separate pass.

use super::DbMapping;
use crate::load::available;
use crate::load::sender::Target;
use crate::progress::Progress;
use crate::query::field;
use catalog::state::databases::{DATABASES, Mode};

use base::{OrdMap, OrdSet};
use client::uninterrupted::Uninterrupted;
use keyspace::rdb::Piece;
use keyspace::rdb::file::{Item, Key, Reader};
use resp::{ErrorKind, Frame};
use server::clock;
use std::io::Read;

/// The read buffer size.
const CHUNK_BYTES: usize = 1 << 20;

/// The databases that the target lists, as far as the user may ask for them.
#[derive(Debug, Default)]
pub struct Databases {
    /// The name and the mode of each database, by number. `None` if they aren't known.
    listed: Option<OrdMap<u64, (String, String)>>,
}

impl Databases {
    /// Fetches the target's databases. Fails if the target isn't a Sihai node.
    pub fn of(target: &Target) -> Result<Self, String> {
        let entry = |database: &Frame| {
            let text = |name| Some(String::from_utf8_lossy(field(database, name)?.as_bytes()?).into_owned());
            let Frame::Integer(index) = *field(database, "index")? else { return None };
            Some((index as u64, (text("name").unwrap_or_default(), text("mode")?)))
        };
        let list = target.connect()?.call(&[b"DATABASE", b"LIST"]).map_err(|error| target.failed(&error))?;
        if list.error_kind() == Some(ErrorKind::Unsupported) {
            return Err(format!(
                "{} is no Sihai node: --addr names the target, and --from the Redis",
                target.address
            ));
        }
        Ok(Self { listed: list.elements().map(|all| all.iter().filter_map(entry).collect()) })
    }

    /// The numbers of the available and the local databases.
    pub fn not_consistent(&self) -> OrdSet<u64> {
        let all = self.listed.iter().flatten();
        all.filter(|(_, (_, mode))| mode != Mode::Consistent.name()).map(|(index, _)| *index).collect()
    }

    /// The consistent database with the highest number below 16.
    pub fn last_consistent(&self) -> Option<u64> {
        let others = self.not_consistent();
        (0..DATABASES.into()).rfind(|index| self.listed.is_some() && !others.contains(index))
    }

    /// The databases that an import with this mapping may write to.
    pub fn written_by(&self, mapping: DbMapping) -> Vec<u64> {
        let all = (0..DATABASES.into()).chain(self.listed.iter().flatten().map(|(index, _)| *index));
        let named = mapping.into.or(mapping.only);
        named.map_or_else(|| OrdSet::from_iter(all).into_iter().collect(), |index| vec![index])
    }

    /// Whether the import may continue through any node, because all databases that it may write are
    /// consistent.
    pub fn allow_any_node(&self, mapping: DbMapping) -> bool {
        let others = self.not_consistent();
        self.listed.is_some() && self.written_by(mapping).iter().all(|index| !others.contains(index))
    }
}

/// The available databases that an import may write to.
pub(super) struct AvailableTargets {
    mapping: DbMapping,
    /// The databases' names, by number.
    names: OrdMap<u64, String>,
}

impl AvailableTargets {
    /// Finds the available databases that `mapping` may write to. `None` if there are none, or if the user
    /// may not list the databases.
    pub(super) fn of(databases: &Databases, mapping: DbMapping) -> Option<Self> {
        let written = databases.written_by(mapping);
        let all = databases.listed.iter().flatten();
        let available =
            all.filter(|(index, (_, mode))| mode == Mode::Available.name() && written.contains(index));
        let names = OrdMap::from_iter(available.map(|(index, (name, _))| (*index, name.clone())));
        (!names.is_empty()).then_some(Self { mapping, names })
    }

    /// Whether the import is likely to write to an available database: the flags name it, or its number is
    /// one that Redis has by default. Only then is the check worth a second full sync, or a copy of a pipe.
    pub(super) fn are_likely(&self) -> bool {
        self.mapping != DbMapping::default() || self.names.keys().any(|index| *index < DATABASES.into())
    }

    /// Checks the keys of an RDB stream, as far as it is readable. The import itself reports any damage.
    pub(super) fn check(&self, source: &mut dyn Read, total_bytes: Option<u64>) -> Result<(), String> {
        let (mut reader, mut chunk) = (Reader::new(), vec![0; CHUNK_BYTES]);
        let (mut progress, mut keys) = (Progress::new(0, total_bytes), 0);
        while !reader.is_complete() {
            match reader.next_piece() {
                Ok(Some(Piece { item: Item::Key(key), is_last, .. })) => {
                    self.check_key(&key).inspect_err(|_| progress.end())?;
                    keys += u64::from(is_last);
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
        // Expired keys and long elements need no check here, because the import skips them.
        let is_due = !key.value.kind().is_mergeable() && key.expires_at.is_none_or(|at| at > clock::wall());
        match self.mapping.target_of(key.database).and_then(|index| self.names.get(&index)) {
            Some(name) if is_due => available::check(name, &key.key, &key.value),
            _ => Ok(()),
        }
    }
}
