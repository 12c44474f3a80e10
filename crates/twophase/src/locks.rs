//! Shared and exclusive locks at two granularities: a key, or a whole database within this shard (for KEYS,
//! DBSIZE, SCAN, RANDOMKEY and FLUSHALL). A key lock implies an intention lock on its database (Gray and
//! others, "Granularity of Locks", 1975).

use alloc::sync::Arc;
use alloc::vec::Vec;
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::{DatabaseId, OrdMap};
use bytes::Bytes;

/// A set of at least this many key locks is searched in place. Indexing each key would cost more than the
/// write that it guards.
const UNINDEXED_LOCKS_MIN: usize = 8;

/// The most unindexed lock sets in a table, since every lookup searches them all.
const UNINDEXED_SETS_MAX: usize = 8;

/// Marks an update lock in `Lock::database`. No real database has this bit in its id.
const UPDATE_BIT: u64 = 1 << 63;

/// A lock mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mode {
    /// For reading. Compatible with other shared locks.
    Shared,
    /// For writing. Conflicts with every other lock.
    Exclusive,
}

/// A lock request.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lock {
    /// The database.
    pub database: DatabaseId,
    /// The key; `None` for the whole database in this shard.
    pub key: Option<Bytes>,
    /// The mode.
    pub mode: Mode,
}

/// A sorted set of locks. Each key or database appears once, in the strongest mode requested.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Locks(Arc<Vec<Lock>>);

/// Locks indexed by key and database, with their owners. Insertion doesn't check for conflicts; callers do.
#[derive(Clone, Debug)]
pub struct LockTable<O> {
    databases: OrdMap<DatabaseId, DatabaseLocks<O>>,
    /// Large sets of key locks, which aren't in `databases`.
    unindexed: Vec<(O, Locks)>,
}

#[derive(Clone, Debug)]
struct DatabaseLocks<O> {
    whole: OrdMap<O, Mode>,
    /// Holders are a `Vec` because nearly every key has just one, and a map would take ten times the memory.
    keys: OrdMap<Bytes, Vec<(O, Mode)>>,
    /// The strongest mode in which each owner holds some key.
    intentions: OrdMap<O, Mode>,
}

impl Mode {
    /// True if two owners can't hold the same lock in these modes.
    pub fn conflicts(self, other: Mode) -> bool {
        self == Mode::Exclusive || other == Mode::Exclusive
    }
}

impl Lock {
    /// Returns the update lock that accompanies this shared lock. In a `LockTable`, update locks conflict
    /// only with each other: plain readers pass, but of two transactions that mean to write, one waits before
    /// it reads.
    pub fn for_update(&self, mode: Mode) -> Self {
        Self { database: DatabaseId(self.database.0 | UPDATE_BIT), key: self.key.clone(), mode }
    }

    /// Whether this is an update lock, as `for_update` returns it.
    pub fn is_update(&self) -> bool {
        self.database.0 & UPDATE_BIT != 0
    }
}

impl Locks {
    /// The further locks that must be free before these locks are granted. They keep a reading transaction
    /// from sharing a key with a transaction that means to write it, which could then not upgrade its lock.
    pub(crate) fn implied(&self) -> Self {
        Self::new(self.iter().filter_map(|lock| match (lock.is_update(), lock.mode) {
            (true, Mode::Exclusive) => {
                Some(Lock { database: DatabaseId(lock.database.0 & !UPDATE_BIT), ..lock.clone() })
            }
            (false, Mode::Shared) => Some(lock.for_update(Mode::Shared)),
            _ => None,
        }))
    }

    /// Sorts and deduplicates `locks`.
    pub fn new(locks: impl IntoIterator<Item = Lock>) -> Self {
        let mut locks: Vec<Lock> = locks.into_iter().collect();
        locks.sort_unstable();
        // Duplicates are adjacent, with the stronger mode last.
        locks.dedup_by(|later, kept| {
            let same = later.database == kept.database && later.key == kept.key;
            if same {
                kept.mode = later.mode;
            }
            same
        });
        Self(Arc::new(locks))
    }

    /// The locks, in order.
    pub fn iter(&self) -> core::slice::Iter<'_, Lock> {
        self.0.iter()
    }

    /// The number of locks.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether the set has no locks.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// True if any of these locks conflicts with one of `others`. Compares all pairs, so one set should be
    /// small.
    pub fn conflict_with(&self, others: &Locks) -> bool {
        let conflict = |one: &Lock, other: &Lock| {
            one.database == other.database
                && one.mode.conflicts(other.mode)
                && (one.key.is_none() || other.key.is_none() || one.key == other.key)
        };
        self.iter().any(|one| others.iter().any(|other| conflict(one, other)))
    }

    /// True if one of these locks, which must all be on keys, conflicts with the given one.
    fn blocks(&self, database: DatabaseId, key: Option<&[u8]>, mode: Mode) -> bool {
        if key.is_none() {
            return self.iter().any(|lock| lock.database == database && lock.mode.conflicts(mode));
        }
        let found =
            self.0.binary_search_by(|lock| (lock.database, lock.key.as_deref()).cmp(&(database, key)));
        found.is_ok_and(|pos| self.0[pos].mode.conflicts(mode))
    }

    /// Only the exclusive locks.
    pub(crate) fn exclusive_only(&self) -> Self {
        Self::new(self.iter().filter(|lock| lock.mode == Mode::Exclusive).cloned())
    }
}

impl<O> Default for LockTable<O> {
    fn default() -> Self {
        Self { databases: OrdMap::new(), unindexed: Vec::new() }
    }
}

impl<O> Default for DatabaseLocks<O> {
    fn default() -> Self {
        Self { whole: OrdMap::new(), keys: OrdMap::new(), intentions: OrdMap::new() }
    }
}

impl<O: Ord + Copy> LockTable<O> {
    /// True if no lock is held. This is every command's fast path.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.databases.is_empty() && self.unindexed.is_empty()
    }

    /// Records that `owner` holds `locks`.
    pub fn insert(&mut self, owner: O, locks: &Locks) {
        if locks.len() >= UNINDEXED_LOCKS_MIN
            && self.unindexed.len() < UNINDEXED_SETS_MAX
            && locks.iter().all(|lock| lock.key.is_some())
        {
            return self.unindexed.push((owner, locks.clone()));
        }
        for lock in locks.iter() {
            let database = self.databases.entry(lock.database).or_default();
            match &lock.key {
                None => raise(&mut database.whole, owner, lock.mode),
                Some(key) => {
                    let holders = database.keys.entry(key.clone()).or_insert_with(|| Vec::with_capacity(1));
                    holders.push((owner, lock.mode));
                    raise(&mut database.intentions, owner, lock.mode);
                }
            }
        }
    }

    /// Releases `locks`, which must be all the locks of `owner`.
    pub fn remove(&mut self, owner: O, locks: &Locks) {
        if let Some(pos) = self.unindexed.iter().position(|(holder, _)| *holder == owner) {
            self.unindexed.swap_remove(pos);
            return;
        }
        for lock in locks.iter() {
            let Some(database) = self.databases.get_mut(&lock.database) else { continue };
            match &lock.key {
                None => {
                    database.whole.remove(&owner);
                }
                Some(key) => {
                    database.intentions.remove(&owner);
                    if let Some((key, mut holders)) = database.keys.remove_entry(key.as_ref()) {
                        holders.retain(|(holder, _)| *holder != owner);
                        if !holders.is_empty() {
                            database.keys.insert(key, holders);
                        }
                    }
                }
            }
            if database.whole.is_empty() && database.keys.is_empty() {
                self.databases.remove(&lock.database);
            }
        }
    }

    /// The greatest owner that passes `filter` and conflicts with `locks`. For transaction ids, that is the
    /// youngest.
    pub fn last_conflicting(&self, locks: &Locks, filter: impl Fn(O) -> bool) -> Option<O> {
        if self.is_empty() {
            return None;
        }
        let holders = |lock: &'_ Lock| {
            self.holders(lock.database, lock.key.as_deref(), lock.mode).filter(|o| filter(*o)).max()
        };
        locks.iter().filter_map(holders).max()
    }

    /// True if an owner that passes `filter` conflicts with any of `locks`.
    pub fn conflicts_with(&self, locks: &Locks, filter: impl Fn(O) -> bool) -> bool {
        !self.is_empty()
            && locks.iter().any(|lock| self.is_held(lock.database, lock.key.as_deref(), lock.mode, &filter))
    }

    /// True if an owner that passes `filter` conflicts with this one lock.
    #[inline]
    pub fn conflicts_with_key(
        &self,
        database: DatabaseId,
        key: Option<&[u8]>,
        mode: Mode,
        filter: impl Fn(O) -> bool,
    ) -> bool {
        !self.is_empty() && self.is_held(database, key, mode, &filter)
    }

    /// All owners that conflict with this one lock.
    pub fn conflicting_owners<'a>(
        &'a self,
        database: DatabaseId,
        key: Option<&'a [u8]>,
        mode: Mode,
    ) -> impl Iterator<Item = O> + 'a {
        self.holders(database, key, mode)
    }

    fn is_held(
        &self,
        database: DatabaseId,
        key: Option<&[u8]>,
        mode: Mode,
        filter: &impl Fn(O) -> bool,
    ) -> bool {
        self.holders(database, key, mode).any(filter)
    }

    fn holders<'a>(
        &'a self,
        database: DatabaseId,
        key: Option<&'a [u8]>,
        mode: Mode,
    ) -> impl Iterator<Item = O> + 'a {
        let unindexed = self.unindexed.iter().filter(move |(_, locks)| locks.blocks(database, key, mode));
        let database = self.databases.get(&database);
        let whole = database.map(|database| &database.whole);
        // A database lock also conflicts with intention locks.
        let intentions = database.filter(|_| key.is_none()).map(|database| &database.intentions);
        let of_database = whole.into_iter().chain(intentions).flatten().map(|(owner, held)| (*owner, *held));
        let of_key = database.and_then(|database| database.keys.get(key?)).into_iter().flatten().copied();
        let indexed = of_database.chain(of_key).filter(move |(_, held)| held.conflicts(mode));
        indexed.map(|(owner, _)| owner).chain(unindexed.map(|(owner, _)| *owner))
    }
}

fn raise<O: Ord>(holders: &mut OrdMap<O, Mode>, owner: O, mode: Mode) {
    let held = holders.entry(owner).or_insert(mode);
    *held = (*held).max(mode);
}

impl Encode for Lock {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u64(self.database.0);
        to.u8(u8::from(self.mode == Mode::Exclusive) | u8::from(self.key.is_none()) << 1);
        if let Some(key) = &self.key {
            to.bytes(key);
        }
    }
}

impl Decode for Lock {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let database = DatabaseId(from.u64()?);
        let flags = from.u8()?;
        if flags > 3 {
            return Err(DecodeError::Invalid("a lock"));
        }
        let mode = if flags & 1 == 0 { Mode::Shared } else { Mode::Exclusive };
        let key = if flags & 2 == 0 { Some(from.bytes()?) } else { None };
        Ok(Self { database, key, mode })
    }
}

impl Encode for Locks {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.list(self.0.iter());
    }
}

impl Decode for Locks {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let locks: Vec<Lock> = from.list()?;
        let ordered = |pair: &[Lock]| (pair[0].database, &pair[0].key) < (pair[1].database, &pair[1].key);
        if !locks.windows(2).all(ordered) {
            return Err(DecodeError::Invalid("locks out of order"));
        }
        Ok(Self(Arc::new(locks)))
    }
}

#[cfg(test)]
mod tests;
