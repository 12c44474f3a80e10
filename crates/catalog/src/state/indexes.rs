//! The definitions of search indexes, and their aliases. A definition is the arguments of `FT.CREATE`, which
//! the gateway has checked. The catalog never parses them, so its state doesn't depend on a release's parser.

use super::Catalog;
use super::codec::decode_map_with;
use crate::command::CatalogOutcome;
use crate::rejection::Rejection;
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::{DatabaseId, OrdMap, OrdSet};
use bytes::Bytes;

/// The limits on all indexes and aliases of a cluster, on a name, and on one definition.
const INDEXES_MAX: usize = 4096;
const NAME_BYTES_MAX: usize = 1024;
const DEFINITION_BYTES_MAX: usize = 128 << 10;

/// All indexes.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct IndexTable {
    records: OrdMap<(DatabaseId, Bytes), IndexRecord>,
    /// The name of the index that each alias stands for.
    aliases: OrdMap<(DatabaseId, Bytes), Bytes>,
    last_id: u64,
}

/// The definition of one index.
#[derive(Clone, Debug, PartialEq)]
pub struct IndexRecord {
    /// The definition's id, which is never reused. A changed definition gets a new id.
    pub id: u64,
    /// The arguments of `FT.CREATE` after the name, and then the fields that `FT.ALTER` has added.
    pub arguments: Vec<Bytes>,
}

/// A change of the indexes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IndexChange {
    /// Creates an index with this name and these arguments.
    Create(DatabaseId, Bytes, Vec<Bytes>),
    /// Gives the index with this id new arguments.
    Alter(u64, Vec<Bytes>),
    /// Deletes the index with this id, and its aliases.
    Drop(u64),
    /// Deletes all indexes of these databases.
    Clear(Vec<u64>),
    /// Makes a name an alias of the index with this id. If the flag is set, the name may already be an alias.
    SetAlias(u64, Bytes, bool),
    /// Deletes an alias.
    DeleteAlias(DatabaseId, Bytes),
}

/// The error for a name that is neither an index nor an alias. Libraries look for either of Redis's wordings.
pub fn unknown_index(name: &str) -> String {
    format!("Unknown index name '{name}' (no such index): not found")
}

impl IndexTable {
    /// All indexes, with their databases and names.
    pub fn all(&self) -> impl Iterator<Item = (DatabaseId, &Bytes, &IndexRecord)> {
        self.records.iter().map(|((database, name), record)| (*database, name, record))
    }

    /// All aliases, with their databases and the names of their indexes.
    pub fn aliases(&self) -> impl Iterator<Item = (DatabaseId, &Bytes, &Bytes)> {
        self.aliases.iter().map(|((database, alias), name)| (*database, alias, name))
    }

    /// The index with this name or alias, together with the index's own name.
    pub fn find(&self, database: DatabaseId, name: &[u8]) -> Option<(&Bytes, &IndexRecord)> {
        let key = (database, Bytes::copy_from_slice(name.get(..=NAME_BYTES_MAX).unwrap_or(name)));
        let key = self.aliases.get(&key).map_or(key, |name| (database, name.clone()));
        self.records.get_key_value(&key).map(|((_, name), record)| (name, record))
    }

    /// Whether there has ever been an index.
    pub(super) fn was_used(&self) -> bool {
        self.last_id > 0
    }

    fn key_of(&self, id: u64) -> Result<(DatabaseId, Bytes), Rejection> {
        let found = self.records.iter().find(|(_, record)| record.id == id).map(|(key, _)| key.clone());
        found.ok_or(Rejection::IndexChanged)
    }

    fn put(&mut self, key: (DatabaseId, Bytes), arguments: &[Bytes]) -> Result<(), String> {
        if arguments.iter().map(|argument| 4 + argument.len()).sum::<usize>() > DEFINITION_BYTES_MAX {
            return Err(format!(
                "an index's definition takes at most {DEFINITION_BYTES_MAX} bytes (search-definition-bytes-max)"
            ));
        }
        self.last_id += 1;
        self.records.insert(
            key,
            IndexRecord { id: self.last_id, arguments: arguments.iter().map(|it| owned(it)).collect() },
        );
        Ok(())
    }

    fn check_new_name(&self, name: &[u8]) -> Result<(), String> {
        if !(1..=NAME_BYTES_MAX).contains(&name.len()) {
            return Err(format!("the name of an index or an alias has 1 to {NAME_BYTES_MAX} bytes"));
        }
        match self.records.len() + self.aliases.len() < INDEXES_MAX {
            true => Ok(()),
            false => {
                Err(format!("there are {INDEXES_MAX} indexes and aliases (search-indexes-max): drop some"))
            }
        }
    }

    fn retain(&mut self, is_kept: impl Fn(DatabaseId, &IndexRecord) -> bool) {
        self.records.retain(|(database, _), record| is_kept(*database, record));
        self.aliases.retain(|(database, _), name| self.records.contains_key(&(*database, name.clone())));
    }
}

impl Catalog {
    /// The search indexes.
    pub fn indexes(&self) -> &IndexTable {
        &self.indexes
    }

    pub(super) fn change_indexes(&mut self, change: IndexChange) -> Result<CatalogOutcome, Rejection> {
        match change {
            IndexChange::Create(database, ..) if self.database_by_id(database).is_none() => {
                return Err("the selected database is gone".into());
            }
            IndexChange::Create(database, name, arguments) => {
                if self.indexes.find(database, &name).is_some() {
                    return Err(Rejection::IndexExists);
                }
                self.indexes.check_new_name(&name)?;
                self.indexes.put((database, owned(&name)), &arguments)?;
            }
            IndexChange::Alter(id, arguments) => self.indexes.put(self.indexes.key_of(id)?, &arguments)?,
            IndexChange::Drop(id) => {
                self.indexes.key_of(id).map(|_| self.indexes.retain(|_, it| it.id != id))?
            }
            IndexChange::Clear(databases) => {
                self.indexes.retain(|database, _| !databases.contains(&database.0))
            }
            IndexChange::SetAlias(id, alias, may_exist) => {
                let (database, name) = self.indexes.key_of(id)?;
                match self.indexes.find(database, &alias) {
                    Some((name, _)) if *name == alias => {
                        return Err("Alias conflicts with an existing index name".into());
                    }
                    Some(_) if !may_exist => return Err("Alias already exists".into()),
                    Some(_) => {}
                    None => self.indexes.check_new_name(&alias)?,
                }
                self.indexes.aliases.insert((database, owned(&alias)), name);
            }
            IndexChange::DeleteAlias(database, alias) => {
                self.indexes.aliases.remove(&(database, alias)).ok_or("Alias does not exist")?;
            }
        }
        Ok(CatalogOutcome::Done)
    }

    /// Deletes the indexes of databases that were dropped.
    pub(super) fn settle_indexes(&mut self) {
        if !self.indexes.records.is_empty() {
            let databases: OrdSet<DatabaseId> = self.databases.values().map(|record| record.id).collect();
            self.indexes.retain(|database, _| databases.contains(&database));
        }
    }
}

/// A copy that doesn't keep a large buffer alive.
fn owned(bytes: &[u8]) -> Bytes {
    Bytes::copy_from_slice(bytes)
}

fn decode_key(from: &mut Decoder) -> Result<(DatabaseId, Bytes), DecodeError> {
    Ok((DatabaseId(from.u64()?), owned(&from.bytes()?)))
}

impl Encode for IndexTable {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u32(self.records.len() as u32);
        for (key, record) in &self.records {
            (key, record.id).encode(to);
            to.list(record.arguments.iter());
        }
        self.aliases.encode(to);
        to.u64(self.last_id);
    }
}

impl Decode for IndexTable {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let records = decode_map_with(from, |from| {
            let (key, id, arguments) = (decode_key(from)?, from.u64()?, from.list::<Bytes>()?);
            Ok((key, IndexRecord { id, arguments: arguments.iter().map(|it| owned(it)).collect() }))
        })?;
        let aliases = decode_map_with(from, |from| Ok((decode_key(from)?, owned(&from.bytes()?))))?;
        let table = Self { records, aliases, last_id: from.u64()? };
        let is_valid =
            (1..u64::MAX / 2).contains(&table.last_id) && table.all().all(|(.., it)| it.id <= table.last_id);
        if is_valid { Ok(table) } else { Err(DecodeError::Invalid("the id of an index")) }
    }
}

base::enum_codec!(IndexChange, "a change of indexes", {
    1 => Create(database, name, arguments),
    2 => Alter(id, arguments),
    3 => Drop(id),
    4 => Clear(databases),
    5 => SetAlias(id, alias, may_exist),
    6 => DeleteAlias(database, alias),
});

#[cfg(test)]
mod tests;
