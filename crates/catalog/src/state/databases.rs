//! The life cycle of databases: create, change mode, drop.
//!
//! A drop or mode change takes three steps:
//! 1. The catalog marks the database as closing.
//! 2. Every holder logs a fence and reports how many keys it had.
//! 3. The catalog installs the successor, if any, under a new id.
//!
//! So a node with a stale catalog can't write into the successor. If keys were found that must not be lost,
//! the database is reopened by the same protocol.

use super::Catalog;
use crate::command::CatalogOutcome;
use base::{DatabaseId, DatabaseIndex, GroupId, NodeId, OrdMap, OrdSet};
use std::fmt;

mod options;
#[cfg(test)]
mod tests;

pub use options::{DatabaseOptions, OptionChange};

/// The number of databases that exist without being declared, as in Redis's default configuration.
/// Automatically assigned indexes start after these databases.
pub const DATABASES: u32 = 16;

/// Indexes are below this (`databases-max`), because each node looks them up in an array.
pub(crate) const DATABASES_MAX: u32 = 1024;

/// The longest name of a database, in bytes (`database-name-bytes-max`).
pub(crate) const NAME_BYTES_MAX: usize = 64;

/// `LOCAL` is the id bit of local databases, and `AVAILABLE` the id bit of available databases. An id with
/// neither bit is consistent. So an id alone determines the group and the allowed commands, even after the
/// catalog has dropped the database.
const LOCAL: u64 = 1 << 26;

const AVAILABLE: u64 = 1 << 27;

/// Whether a database is consistent, i.e. stored in the shards.
#[inline]
pub fn is_consistent(id: DatabaseId) -> bool {
    id.0 < LOCAL
}

/// Whether a database is available.
#[inline]
pub fn is_available(id: DatabaseId) -> bool {
    id.0 & AVAILABLE != 0
}

/// Whether a database is local.
#[inline]
pub fn is_local(id: DatabaseId) -> bool {
    !is_consistent(id) && !is_available(id)
}

/// The name of a database's mode.
pub fn mode_name(id: DatabaseId) -> &'static str {
    match (is_consistent(id), is_available(id)) {
        (true, _) => "consistent",
        (_, true) => "available",
        _ => "local",
    }
}

/// Whether two databases have the same mode, so that keys may move between them.
pub fn have_same_mode(a: DatabaseId, b: DatabaseId) -> bool {
    (is_consistent(a), is_available(a)) == (is_consistent(b), is_available(b))
}

/// One incarnation of a database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DatabaseRecord {
    /// The incarnation's id, which is never reused.
    pub id: DatabaseId,
    /// The database's consistency mode.
    pub mode: Mode,
    /// The database's name; `None` if the database was never declared.
    pub name: Option<String>,
    /// Whether the database is open or closing.
    pub state: DatabaseState,
    /// The database's options. They are empty in a record from before cluster version 22.
    pub options: DatabaseOptions,
}

/// A database's consistency mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Replicated by Raft; strictly serializable.
    Consistent,
    /// Replicated as CRDTs on every node; stays writable during partitions and converges afterwards.
    Available,
    /// Not replicated. The node is the first that has the database; see [`DatabaseRecord::homes`].
    Local(NodeId),
}

/// Whether a database accepts operations.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DatabaseState {
    /// The database accepts operations.
    Open,
    /// The database rejects all operations while it is dropped or changes its mode.
    Closing(Closing),
}

/// The progress of a drop or mode change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Closing {
    /// A fencing token: a later closing has a higher number, so holders can ignore stale requests.
    pub number: u64,
    /// The database that replaces the closing database, if any.
    pub next: Option<Successor>,
    /// Whether the database is dropped even if it has keys.
    pub force: bool,
    /// Whether keys were found, so that the database is being reopened.
    pub reopens: bool,
    /// The holders that have acknowledged the current phase.
    pub acked: OrdSet<Holder>,
}

/// The database that takes over a closing database's index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Successor {
    /// The successor's mode.
    pub mode: Mode,
    /// The successor's name.
    pub name: Option<String>,
}

/// A group that holds a part of a database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Holder {
    /// A shard.
    Shard(GroupId),
    /// A node's local group.
    Node(NodeId),
}

impl Mode {
    /// The id of an incarnation in this mode.
    const fn id_of(self, number: u64) -> DatabaseId {
        DatabaseId(match self {
            Mode::Consistent => number,
            Mode::Available => number | AVAILABLE,
            Mode::Local(_) => number | LOCAL,
        })
    }

    /// The mode's name, as users see it.
    pub const fn name(self) -> &'static str {
        match self {
            Mode::Consistent => "consistent",
            Mode::Available => "available",
            Mode::Local(_) => "local",
        }
    }

    /// Parses a mode name, ignoring case. A local database is placed on `me`.
    pub fn parse(name: &[u8], me: NodeId) -> Option<Self> {
        let all = [Mode::Consistent, Mode::Available, Mode::Local(me)];
        all.into_iter().find(|mode| name.eq_ignore_ascii_case(mode.name().as_bytes()))
    }
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Holder::Shard(group) => group.fmt(f),
            Holder::Node(node) => write!(f, "node {node}"),
        }
    }
}

impl DatabaseRecord {
    /// A default database: consistent and unnamed.
    pub(crate) fn undeclared(id: DatabaseId) -> Self {
        Self {
            id,
            mode: Mode::Consistent,
            name: None,
            state: DatabaseState::Open,
            options: DatabaseOptions::default(),
        }
    }

    /// The closing in progress, if any.
    pub fn closing(&self) -> Option<&Closing> {
        match &self.state {
            DatabaseState::Open => None,
            DatabaseState::Closing(closing) => Some(closing),
        }
    }
}

impl Catalog {
    /// All databases, by the index that clients SELECT.
    pub fn databases(&self) -> &OrdMap<DatabaseIndex, DatabaseRecord> {
        &self.databases
    }

    /// The incarnation and mode of the database at an index, if it is open.
    pub fn database(&self, index: DatabaseIndex) -> Option<(DatabaseId, Mode)> {
        let record = self.databases.get(&index)?;
        (record.state == DatabaseState::Open).then_some((record.id, record.mode))
    }

    /// The index and record of an incarnation, if it still exists.
    pub fn database_by_id(&self, id: DatabaseId) -> Option<(DatabaseIndex, &DatabaseRecord)> {
        self.databases.iter().find(|(_, record)| record.id == id).map(|(&index, record)| (index, record))
    }

    /// The index and record of the database with this name.
    pub fn database_by_name(&self, name: &[u8]) -> Option<(DatabaseIndex, &DatabaseRecord)> {
        let matches_name = |record: &DatabaseRecord| record.name.as_deref().map(str::as_bytes) == Some(name);
        self.databases.iter().find(|(_, record)| matches_name(record)).map(|(&index, record)| (index, record))
    }

    /// The holders that must acknowledge the closing of a database.
    pub fn holders(&self, record: &DatabaseRecord) -> OrdSet<Holder> {
        match record.mode {
            Mode::Consistent => self.slots.groups().into_iter().map(Holder::Shard).collect(),
            Mode::Available => self.active().map(|(node, _)| Holder::Node(node)).collect(),
            // The data of a removed node is gone.
            Mode::Local(_) => {
                record.homes().filter(|node| self.active_member(*node).is_some()).map(Holder::Node).collect()
            }
        }
    }

    pub(super) fn create_database(
        &mut self,
        name: String,
        mode: Mode,
        index: Option<DatabaseIndex>,
    ) -> Result<CatalogOutcome, String> {
        check_name(&name)?;
        self.check_mode(mode)?;
        if let Some((index, record)) = self.database_by_name(name.as_bytes()) {
            if record.closing().is_some() {
                return Err(format!("database {}, '{name}', is being closed: retry in a moment", index.0));
            }
            return Err(format!(
                "there is a database '{name}' already: number {}, {}",
                index.0,
                record.mode.name()
            ));
        }
        let index = match index {
            Some(index) if index.0 < DATABASES_MAX => index,
            Some(index) => {
                return Err(format!(
                    "{} is no number for a database: they are below {DATABASES_MAX} (databases-max)",
                    index.0
                ));
            }
            None => self.free_index().ok_or_else(|| {
                format!("all {DATABASES_MAX} numbers of databases are taken (databases-max): drop one")
            })?,
        };
        let Some(record) = self.databases.get_mut(&index) else {
            let id = self.next_database_id(mode);
            self.databases
                .insert(index, DatabaseRecord { mode, name: Some(name), ..DatabaseRecord::undeclared(id) });
            return Ok(CatalogOutcome::Database { index, id, complete: true });
        };
        if let Some(other) = &record.name {
            return Err(format!(
                "database {} is '{other}': choose another number, or drop it first",
                index.0
            ));
        }
        if record.state != DatabaseState::Open {
            return Err(format!("database {} is being closed: retry in a moment", index.0));
        }
        if record.mode == mode {
            record.name = Some(name);
            return Ok(CatalogOutcome::Database { index, id: record.id, complete: true });
        }
        let next = Successor { mode, name: Some(name) };
        Ok(self.close(index, Some(next), false))
    }

    pub(super) fn drop_database(&mut self, id: DatabaseId, force: bool) -> Result<CatalogOutcome, String> {
        let index = self.open_database(id)?;
        if index.0 < DATABASES && self.databases[&index].name.is_none() {
            return Err(format!(
                "database {} was never declared, and is always there: FLUSHDB empties it",
                index.0
            ));
        }
        // The default indexes always exist, as Redis clients expect.
        let next = (index.0 < DATABASES).then_some(Successor { mode: Mode::Consistent, name: None });
        Ok(self.close(index, next, force))
    }

    pub(super) fn change_mode(&mut self, id: DatabaseId, mode: Mode) -> Result<CatalogOutcome, String> {
        self.check_mode(mode)?;
        let index = self.open_database(id)?;
        let record = &self.databases[&index];
        if record.has_mode(mode) {
            return Ok(CatalogOutcome::Database { index, id, complete: true });
        }
        if record.name.is_none() {
            return Err(format!(
                "database {} was never declared: DATABASE CREATE name MODE {} INDEX {} gives it a name and a mode",
                index.0,
                mode.name(),
                index.0
            ));
        }
        let next = Successor { mode, name: record.name.clone() };
        Ok(self.close(index, Some(next), false))
    }

    /// Handles a holder's acknowledgement of a fence change. `keys` is the number of keys that the holder
    /// found.
    pub(super) fn handle_fenced(
        &mut self,
        id: DatabaseId,
        number: u64,
        holder: Holder,
        keys: u64,
    ) -> CatalogOutcome {
        let Some(index) = self.database_by_id(id).map(|(index, _)| index) else {
            return CatalogOutcome::Done;
        };
        let next_number = self.next_database;
        let Some(record) = self.databases.get_mut(&index) else { return CatalogOutcome::Done };
        let DatabaseState::Closing(closing) = &mut record.state else { return CatalogOutcome::Done };
        if closing.number != number {
            return CatalogOutcome::Done;
        }
        if keys > 0 && !closing.force && !closing.reopens {
            closing.reopens = true;
            closing.acked = OrdSet::new();
            // Acknowledgements of the fence must not count for the reopening.
            closing.number = next_number;
            self.next_database += 1;
        } else {
            closing.acked.insert(holder);
        }
        CatalogOutcome::Done
    }

    /// Completes the closings that all holders have acknowledged.
    pub(super) fn finish_closings(&mut self) {
        let is_finished = |record: &DatabaseRecord| {
            // The shard that a split creates must confirm too.
            let awaits_split = record.mode == Mode::Consistent && self.open_split().is_some();
            !awaits_split
                && record.closing().is_some_and(|closing| self.holders(record).is_subset(&closing.acked))
        };
        let finished =
            self.databases.iter().filter(|(_, record)| is_finished(record)).map(|(&index, _)| index);
        for index in finished.collect::<Vec<_>>() {
            let Some(record) = self.databases.get_mut(&index) else { continue };
            let DatabaseState::Closing(closing) = std::mem::replace(&mut record.state, DatabaseState::Open)
            else {
                continue;
            };
            if closing.reopens {
                continue;
            }
            let limits = DatabaseOptions { other_homes: OrdSet::new(), ..record.options.clone() };
            self.databases.remove(&index);
            if let Some(Successor { mode, name }) = closing.next {
                // A change of the mode keeps the limits, and a drop doesn't.
                let options = if name.is_some() { limits } else { DatabaseOptions::default() };
                let id = self.next_database_id(mode);
                self.databases
                    .insert(index, DatabaseRecord { mode, name, options, ..DatabaseRecord::undeclared(id) });
            }
        }
    }

    /// Whether an incarnation once existed and has been dropped.
    pub fn is_dropped(&self, id: DatabaseId) -> bool {
        number_of(id) < self.next_database && self.database_by_id(id).is_none()
    }

    /// The index for a new database if none was given. Indexes are assigned round-robin, so that a client
    /// that still has a dropped database selected doesn't write into a new database.
    pub(super) fn free_index(&self) -> Option<DatabaseIndex> {
        // Every create and every closing advances the counter. The first index follows the default databases.
        let from = (self.next_database.saturating_sub(1) % u64::from(DATABASES_MAX)) as u32;
        let mut all = (from..DATABASES_MAX).chain(0..from).map(DatabaseIndex);
        all.find(|index| !self.databases.contains_key(index))
    }

    fn next_database_id(&mut self, mode: Mode) -> DatabaseId {
        self.next_database += 1;
        mode.id_of(self.next_database - 1)
    }

    fn close(&mut self, index: DatabaseIndex, next: Option<Successor>, force: bool) -> CatalogOutcome {
        if self.swaps.needs(index) {
            return CatalogOutcome::SwapConflict;
        }
        let number = self.next_database;
        self.next_database += 1;
        let Some(record) = self.databases.get_mut(&index) else { return CatalogOutcome::Done };
        let closing = Closing { number, next, force, reopens: false, acked: OrdSet::new() };
        record.state = DatabaseState::Closing(closing);
        CatalogOutcome::Database { index, id: record.id, complete: false }
    }

    /// The index of an incarnation, if it is open.
    fn open_database(&self, id: DatabaseId) -> Result<DatabaseIndex, String> {
        let (index, record) = self.database_by_id(id).ok_or("the database is gone")?;
        match record.state {
            DatabaseState::Open => Ok(index),
            DatabaseState::Closing(_) => Err(format!("database {} is being closed already", index.0)),
        }
    }

    fn check_mode(&self, mode: Mode) -> Result<(), String> {
        match mode {
            // Keep a reserve: closings take numbers from the same counter.
            _ if self.next_database + u64::from(DATABASES_MAX) * 4 > LOCAL => {
                Err("this cluster has used up all ids of databases that it can give out".to_string())
            }
            Mode::Local(node) if self.active_member(node).is_none() => {
                Err(format!("node {node} isn't a member"))
            }
            _ => Ok(()),
        }
    }
}

/// An incarnation's id without the mode bits.
pub(super) fn number_of(id: DatabaseId) -> u64 {
    id.0 & (LOCAL - 1)
}

/// Checks that a name is a single word that can't be mistaken for an index.
fn check_name(name: &str) -> Result<(), String> {
    if name.is_empty() || name.len() > NAME_BYTES_MAX {
        return Err(format!(
            "a database's name takes from 1 to {NAME_BYTES_MAX} bytes (database-name-bytes-max)"
        ));
    }
    let is_word = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:".contains(&byte));
    if !is_word || !name.bytes().any(|byte| byte.is_ascii_alphabetic()) {
        return Err(format!(
            "'{}' is no name for a database: it is made of letters, digits and - _ . : with one letter at least, so that \
             SELECT takes it for no number",
            name.escape_debug()
        ));
    }
    Ok(())
}
