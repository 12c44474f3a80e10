//! Lists the keys that a command names, and how much of each key the command needs.

use crate::op::{FetchLevel, Invocation};
use crate::workspace::read_set::FetchedKey;
use base::{DatabaseId, OrdSet, Revision};
use bytes::Bytes;
use command::id;
use command::spec::KeyFlags;
use smallvec::SmallVec;

/// A key that a command names.
#[derive(Clone, Copy, Debug)]
pub struct NamedKey<'a> {
    /// The key's database.
    pub database: DatabaseId,
    /// The key.
    pub key: &'a [u8],
    /// How much of the key to fetch from another node.
    pub level: FetchLevel,
    /// Whether the command needs more than the key's type and expiry.
    pub needs_value: bool,
}

impl NamedKey<'_> {
    /// The fetch level that this command needs, without reading ahead for later commands.
    pub fn required_level(&self) -> FetchLevel {
        if self.needs_value { self.level } else { FetchLevel::Metadata }
    }
}

/// The keys that a command names.
pub type NamedKeys<'a> = SmallVec<NamedKey<'a>, 4>;

/// Lists the keys that a command names. For a script, those are its declared keys. A value of more than
/// `small_bytes_max` isn't fetched from another node.
pub fn named_keys<'a>(invocation: &Invocation<'a>, small_bytes_max: u32) -> NamedKeys<'a> {
    let Invocation { spec, database, target, args, .. } = invocation;
    // These commands need no value. A small value is fetched anyway, since a later command will probably read
    // it.
    let reads_metadata =
        matches!(
            spec.id,
            id::EXISTS | id::TYPE | id::TOUCH | id::TTL | id::PTTL | id::EXPIRETIME | id::PEXPIRETIME
        ) || matches!(spec.id, id::EXPIRE | id::PEXPIRE | id::EXPIREAT | id::PEXPIREAT | id::PERSIST);
    let compares = matches!(spec.id, id::DELEX | id::DELIFEQ) && args.len() > 2;
    let positions = spec.key_refs(args);
    let mut named = NamedKeys::new();
    for (nth, position) in positions.iter().enumerate() {
        let is_overwritten =
            position.flags.has(KeyFlags::OW) || position.flags.has(KeyFlags::RM) && !compares;
        let key = NamedKey {
            database: *database,
            key: args[position.index],
            level: if is_overwritten {
                FetchLevel::Metadata
            } else {
                FetchLevel::SmallValue(small_bytes_max)
            },
            needs_value: !is_overwritten && !reads_metadata,
        };
        // COPY and MOVE name the key in the target database last.
        let target = target.filter(|_| nth + 1 == positions.len());
        if target.is_none() || positions.len() == 1 {
            named.push(key);
        }
        named.extend(target.map(|database| NamedKey { database, ..key }));
    }
    named
}

/// Whether a fetched key is watched and has changed since.
pub fn violates_watch(watched: &OrdSet<(DatabaseId, Bytes, Revision)>, fetched: &FetchedKey) -> bool {
    let seen = |version: Revision| (fetched.database, fetched.key.clone(), version);
    let mut versions =
        watched.range(seen(Revision::NONE)..=seen(Revision::CHANGING)).map(|(.., version)| *version);
    versions.any(|version| !fetched.version.is_unchanged_since(version))
}
