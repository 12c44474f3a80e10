//! The journal: a shard's writes, recorded as the commands that repeat them on an attached Redis.
//!
//! Every mutator of a [`View`] translates its own change, so commands, scripts, transactions, expiry and
//! merged updates all reach the journal in one way. Nothing is translated while the journal is off. A
//! prepared transaction keeps its records in its undo log until it commits. A fork keeps its records until it
//! is joined.
//!
//! Invariants:
//! - A server that executes the records holds the same data as the keyspace, including the expired keys and
//!   fields that aren't removed yet. A Redis replica expires nothing by itself, so every removal is recorded.
//! - A record doesn't depend on the time at which it is executed.
//! - Redis 7.0 knows every command, unless the command names an [`Extension`](base::database::Extension).

use crate::keyspace::Keyspace;
use crate::shared::SharedValue;
use crate::view::View;
use base::database::Kind;
use base::{DatabaseId, UnixMillis};
pub use command::Command;
use std::collections::BTreeSet;

/// Lists, sets, sorted sets and hashes.
pub(crate) mod collections;
/// One encoded command.
mod command;
/// JSON documents and Bloom filters.
pub(crate) mod modules;
/// Streams and consumer groups.
pub(crate) mod streams;
/// Whole values, strings and expiry times.
pub(crate) mod values;

/// One change of a database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// A command.
    Command(Command),
    /// A COPY of a key. The journal can't encode this command, because it doesn't know the numbers of
    /// databases.
    Copy {
        /// The source key.
        from: Box<[u8]>,
        /// The database of the target key.
        into: DatabaseId,
        /// The target key, which is overwritten.
        to: Box<[u8]>,
    },
    /// The shard's part of the database was emptied.
    Flush,
    /// Changes are missing here, because they were made before the journal was turned on.
    Gap,
    /// Changes are missing here, because their commands would have taken too much memory.
    Overflow,
}

/// Records in the order of their writes.
#[derive(Debug, Default)]
pub struct Journal {
    records: Vec<(DatabaseId, Record)>,
    /// The approximate memory of the records.
    bytes: usize,
    /// A key's whole value, which follows `records`. The value is serialized only when another key is
    /// written, so a series of changes that no command can express costs one serialization.
    value: Option<WholeValue>,
}

#[derive(Debug)]
struct WholeValue {
    database: DatabaseId,
    key: Box<[u8]>,
    value: SharedValue,
    expires_at: Option<UnixMillis>,
}

/// How the change of one key reaches the journal.
#[derive(Debug)]
pub(crate) enum Translation {
    /// These commands repeat the change.
    Commands(Vec<Command>),
    /// No command repeats the change, so the key's new value is recorded.
    WholeValue,
}

impl Translation {
    /// The translation of a change that a Redis replica doesn't store.
    pub(crate) const NONE: Self = Self::Commands(Vec::new());
}

impl From<Command> for Translation {
    fn from(command: Command) -> Self {
        Self::Commands(vec![command])
    }
}

impl Journal {
    /// Whether nothing was recorded.
    pub fn is_empty(&self) -> bool {
        self.records.is_empty() && self.value.is_none()
    }

    /// Appends a record. A variadic command is merged into the previous command if both have the same head.
    pub fn push(&mut self, database: DatabaseId, record: Record) {
        self.serialize_value();
        self.bytes += if let Record::Command(command) = &record { command.bytes() } else { 0 };
        if let (Some((last_database, Record::Command(last))), Record::Command(next)) =
            (self.records.last_mut(), &record)
            && *last_database == database
            && last.merge(next)
        {
            return;
        }
        self.bytes += size_of::<(DatabaseId, Record)>();
        self.records.push((database, record));
    }

    /// Appends all records of a later journal.
    pub fn append(&mut self, mut later: Self) {
        if self.is_empty() {
            *self = later;
        } else if !later.is_empty() {
            self.serialize_value();
            self.records.append(&mut later.records);
            self.bytes += later.bytes;
            self.value = later.value;
        }
    }

    /// The records, each with its database.
    pub fn into_records(mut self) -> Vec<(DatabaseId, Record)> {
        self.serialize_value();
        self.records
    }

    /// Records the removal of a stored key.
    pub(crate) fn push_removal(&mut self, database: DatabaseId, key: &[u8]) {
        self.value.take_if(|value| value.is_of(database, key));
        self.push(database, Record::Command(Command::variadic(&[b"DEL"], [key])));
    }

    fn serialize_value(&mut self) {
        let Some(WholeValue { database, key, value, expires_at }) = self.value.take() else { return };
        let commands = values::whole_value(&key, &value, expires_at);
        self.bytes += commands.iter().map(Command::bytes).sum::<usize>();
        self.records.extend(commands.into_iter().map(|command| (database, Record::Command(command))));
    }

    /// Replaces everything with a [`Record::Overflow`] for each database, if the journal exceeds `bytes_max`.
    fn drop_beyond(&mut self, bytes_max: usize) {
        let value_bytes = self.value.as_ref().map_or(0, |whole| whole.value.memory_bytes() as usize);
        if self.bytes + value_bytes > bytes_max {
            let databases = self.records.iter().map(|(database, _)| *database);
            let databases =
                BTreeSet::from_iter(databases.chain(self.value.as_ref().map(|whole| whole.database)));
            let records = databases.into_iter().map(|database| (database, Record::Overflow)).collect();
            *self = Self { records, ..Self::default() };
        }
    }
}

impl WholeValue {
    fn is_of(&self, database: DatabaseId, key: &[u8]) -> bool {
        self.database == database && *self.key == *key
    }
}

impl Keyspace {
    /// Turns the journal on or off.
    pub fn set_journaled(&mut self, is_journaled: bool) {
        if is_journaled != self.is_journaled() {
            self.journal = is_journaled.then(Box::default);
        }
    }

    /// Limits the memory of the records that haven't been taken yet. A limit is needed because one write can
    /// record a whole large value, or any number of commands that each repeat a long name.
    pub fn limit_journal(&mut self, bytes_max: usize) {
        self.journal_bytes_max = bytes_max;
    }

    /// Makes a fork record its writes as its `shard` does.
    pub fn journal_like(&mut self, shard: &Self) {
        self.set_journaled(shard.is_journaled());
        self.limit_journal(shard.journal_bytes_max);
    }

    /// Whether the journal is on.
    #[inline]
    pub fn is_journaled(&self) -> bool {
        self.journal.is_some()
    }

    /// Takes the records of the writes since the last call.
    pub fn take_journal(&mut self) -> Journal {
        self.journal.as_deref_mut().map(std::mem::take).unwrap_or_default()
    }

    /// Appends records, if the journal is on.
    pub fn append_to_journal(&mut self, later: Journal) {
        if let Some(journal) = &mut self.journal {
            journal.append(later);
        }
    }

    /// Serializes the journal's pending whole value, if any. A fork calls this on its own thread, to spare
    /// the engine's thread.
    pub fn serialize_journal(&mut self) {
        self.journal.iter_mut().for_each(|journal| journal.serialize_value());
    }

    /// Appends the records of a transaction or a fork that has written to `database`. `later` is `None` if
    /// the writes ran before this journal was turned on, and a gap is then recorded.
    pub(crate) fn adopt_journal(&mut self, database: DatabaseId, later: Option<Box<Journal>>) {
        match later {
            Some(later) => self.append_to_journal(*later),
            None => self.record_in_journal(database, || Record::Gap),
        }
    }

    /// Appends a record, if the journal is on.
    #[inline]
    pub(crate) fn record_in_journal(&mut self, database: DatabaseId, record: impl FnOnce() -> Record) {
        if let Some(journal) = &mut self.journal {
            journal.push(database, record());
        }
    }
}

impl View<'_> {
    /// Translates a change, if the journal is on.
    #[inline]
    pub(crate) fn translate(&self, translate: impl FnOnce(&Self) -> Translation) -> Option<Translation> {
        self.keyspace().is_journaled().then(|| translate(self))
    }

    /// Records the translation of a change that `key` has just undergone.
    #[inline]
    pub(crate) fn record(&mut self, key: &[u8], translation: Option<Translation>) {
        if let Some(translation) = translation {
            self.record_translation(key, translation);
        }
    }

    /// Records the whole value of `key`, if the journal is on.
    #[inline]
    pub(crate) fn record_value(&mut self, key: &[u8]) {
        self.record(key, self.translate(|_| Translation::WholeValue));
    }

    fn record_translation(&mut self, key: &[u8], translation: Translation) {
        // If the change has deleted the key, its removal is recorded already.
        if self.live(key).is_none() {
            return;
        }
        let database = self.store().id;
        let mut journal = self.keyspace_mut().take_journal();
        let replaces_value = journal.value.take_if(|value| value.is_of(database, key)).is_some();
        match translation {
            Translation::Commands(commands) if !replaces_value => {
                commands.into_iter().for_each(|command| journal.push(database, Record::Command(command)));
            }
            _ => {
                journal.serialize_value();
                journal.value = self.share(key, |_, _| true).and_then(|shared| {
                    let (value, expires_at) = (shared.value?, shared.expires_at);
                    Some(WholeValue { database, key: key.into(), value, expires_at })
                });
            }
        }
        journal.drop_beyond(self.keyspace().journal_bytes_max);
        self.keyspace_mut().append_to_journal(journal);
    }

    /// Records that a live key of this type was copied.
    pub(crate) fn record_copy(&mut self, kind: Kind, from: &[u8], into: DatabaseId, to: &[u8]) {
        let (database, now) = (self.store().id, base::database::Database::now(self));
        let keyspace = self.keyspace_mut();
        match kind {
            // RedisBloom can't copy a filter.
            Kind::Bloom => keyspace.database(into, now).record_value(to),
            _ => keyspace.record_in_journal(database, || Record::Copy {
                from: from.into(),
                into,
                to: to.into(),
            }),
        }
    }
}
