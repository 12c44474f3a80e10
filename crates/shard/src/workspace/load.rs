//! Brings keys into a workspace: from this node's replicas, from supplies, or as guesses.
//!
//! Invariant: an execution sees each key in one version, and never sees a key expired that its shard has
//! reported alive.

use super::keys::LoadedKey;
use super::needs::{Needs, Replicas, Supplies};
use super::read_plan::NamedKey;
use super::read_set::{self, Content, FetchedKey, WORKSPACE_BYTES_MAX};
use super::{ExecutionState, Halt, Workspace};
use crate::errors::RequestError;
use crate::op::{FetchKey, FetchLevel};
use base::database::Kind;
use base::database::documents::Json;
use base::database::filters::{FilterInfo, LayerInfo};
use base::{Revision, UnixMillis};
use bytes::Bytes;
use keyspace::View;
use keyspace::rdb::{self, Value};

/// A speculative execution ends once it has found this many missing keys.
const MISSING_MAX: usize = 1 << 20;

/// Guessed keys take memory that isn't reserved. So an execution may guess `Layout::keys_max` divided by this
/// number, or as many keys as it had already loaded, whichever is more.
const GUESSES_PER_KEYS_MAX: usize = 8;

impl Workspace {
    /// Whether a speculative execution that has found this many missing keys must end.
    pub(crate) fn has_guessed_enough(&self, missing: usize) -> bool {
        let (keys, keys_max) = (self.key_count(), self.layout.keys_max);
        let missing_max =
            (keys_max / GUESSES_PER_KEYS_MAX).max(keys.saturating_sub(missing)).min(MISSING_MAX);
        missing > 0 && (missing >= missing_max || keys >= keys_max)
    }

    /// Begins an execution on the loaded keys at `time`. The time is lowered if necessary, so that nothing
    /// loaded has expired.
    pub fn begin(&mut self, time: UnixMillis) -> Result<(), Halt> {
        let fetched: Vec<FetchedKey> = self.keys.drain().collect();
        let first = fetched.iter().filter_map(|fetched| fetched.content.as_ref()?.first_expiry).min();
        let now = first.map_or(time, |first| time.min(UnixMillis(first.0.saturating_sub(1))));
        // Further executions keep the values that they read, so that they agree on the keys that they need.
        self.layout.reads_in_place &= !self.has_begun;
        (self.execution, self.has_begun) = (ExecutionState::new(&self.layout, now), true);
        self.keys.reserve(fetched.len());
        for fetched in fetched {
            self.store(&fetched)?;
            self.keys.insert(LoadedKey::new(fetched));
        }
        Ok(())
    }

    /// Adds the keys and answers that a command has lacked. The execution can continue with that command,
    /// unless the new keys have spoiled the execution.
    pub fn supply(&mut self, supplies: Supplies) -> Result<(), Halt> {
        self.answers.extend(supplies.answers);
        supplies.keys.into_iter().try_for_each(|fetched| self.insert(fetched, false))
    }

    /// Spoils the execution, and assumes that the needed keys are absent. Commands can then continue, and
    /// reveal which further keys they need.
    pub(crate) fn guess(&mut self, needs: &Needs) {
        self.spoil();
        for (database, key) in needs.keys.keys() {
            match self.keys.get(*database, key) {
                Some(loaded) => loaded.is_placeholder.set(false),
                None => {
                    let absent = FetchedKey {
                        database: *database,
                        key: key.clone(),
                        version: Revision::NONE,
                        content: None,
                    };
                    self.keys.insert(LoadedKey { is_guess: true, ..LoadedKey::new(absent) });
                }
            }
        }
    }

    /// Loads as much of each named key as the command needs, except for values that the shards withhold.
    /// Returns true if none of the keys is left as a placeholder.
    pub(super) fn load_named(
        &mut self,
        named: &[NamedKey<'_>],
        replicas: Option<&dyn Replicas>,
    ) -> Result<bool, Halt> {
        let (mut needs, mut has_values) = (Needs::default(), true);
        for &NamedKey { database, key, level, needs_value } in named {
            if let Some(loaded) = self.keys.get(database, key) {
                let is_reused =
                    loaded.is_touched.replace(true) && !self.in_script && level != FetchLevel::Metadata;
                if !loaded.is_placeholder.get() || !needs_value || loaded.withheld_bytes.is_some() {
                    // For eviction, every command counts as a use of its key, even if the key is already
                    // loaded.
                    if is_reused {
                        self.peek(FetchKey { database, key, level: FetchLevel::SmallValue(0) }, replicas);
                    }
                    has_values &= !loaded.is_placeholder.get();
                    continue;
                }
            }
            // A local value costs at most a copy, so there is no reason to withhold it.
            let wanted =
                FetchKey { database, key, level: if needs_value { FetchLevel::Value } else { level } };
            match self.peek(wanted, replicas) {
                Some(fetched) => {
                    has_values &= fetched.content.as_ref().is_none_or(|content| content.value.is_some());
                    self.insert_peeked(fetched)?;
                }
                None => needs.add_key((database, Bytes::copy_from_slice(key)), level),
            }
        }
        if needs.is_empty() { Ok(has_values) } else { Err(Halt::Missing(needs)) }
    }

    /// Loads keys from the local replicas, and returns the needs that the replicas couldn't satisfy.
    pub(super) fn load_missing(
        &mut self,
        mut needs: Needs,
        replicas: Option<&dyn Replicas>,
    ) -> Result<Needs, Halt> {
        for ((database, key), level) in std::mem::take(&mut needs.keys) {
            match self.peek(FetchKey { database, key: &key, level }, replicas) {
                Some(fetched) => self.insert_peeked(fetched)?,
                None => needs.add_key((database, key), level),
            }
        }
        Ok(needs)
    }

    fn peek(&self, wanted: FetchKey<'_>, replicas: Option<&dyn Replicas>) -> Option<FetchedKey> {
        replicas?.peek(self.layout.slots.group_of_key(wanted.key), wanted, self.execution.now)
    }

    fn insert_peeked(&mut self, fetched: FetchedKey) -> Result<(), Halt> {
        let peeked_max = self.layout.peeked_bytes_max;
        self.peeked.extend(peeked_max.and_then(|_| fetched.loaded_bytes()));
        self.insert(fetched, true)?;
        let is_large = self.bytes > self.layout.inline_bytes_max
            || peeked_max.is_some_and(|max| self.peeked.bytes > max);
        if is_large { Err(Halt::TooLong) } else { Ok(()) }
    }

    /// Adds a key, or adds the value of a key that was loaded without its value.
    fn insert(&mut self, fetched: FetchedKey, is_touched: bool) -> Result<(), Halt> {
        if fetched.version == Revision::CHANGING {
            return Err(Halt::Conflict);
        }
        let content = fetched.content.as_ref();
        let (mut is_touched, mut is_current) = (is_touched, true);
        if let Some(known) = self.keys.get(fetched.database, &fetched.key).filter(|known| !known.is_guess) {
            if known.fetched.version != fetched.version {
                return Err(Halt::Conflict);
            }
            if known.fetched.content.as_ref().is_none_or(|content| content.value.is_some()) {
                return Ok(());
            }
            is_touched |= known.is_touched.get();
            is_current = known.is_placeholder.get() && !known.has_diverged;
        }
        let has_expired =
            content.and_then(|content| content.first_expiry).is_some_and(|at| at <= self.execution.now);
        self.execution.is_spoiled |= has_expired || !is_current;
        let value = content.and_then(|content| content.value.as_ref());
        self.bytes += fetched.copied_bytes();
        if self.bytes > WORKSPACE_BYTES_MAX {
            return Err(Halt::Failed(read_set::too_large()));
        }
        // The next execution stores all keys anyway. A spoiled execution needs the key only to discover
        // further keys, which isn't worth decoding a serialized value.
        if self.has_begun
            && (!self.execution.is_spoiled || !matches!(value, Some(read_set::Value::Serialized(_))))
        {
            self.store(&fetched)?;
        }
        self.has_expiring_fields |= content.is_some_and(|content| content.field_expiry().is_some());
        let known = self.has_expiring_fields.then(|| self.keys.get_mut(fetched.database, &fetched.key));
        let fields = known.flatten().and_then(|known| known.fields.take());
        let loaded = LoadedKey { fields, ..LoadedKey::new(fetched) };
        loaded.is_touched.set(is_touched);
        self.keys.insert(loaded);
        Ok(())
    }

    /// Puts a key into the keyspace, if it exists and the execution hasn't flushed its database.
    pub(super) fn store(&mut self, fetched: &FetchedKey) -> Result<(), Halt> {
        let is_flushed = self.execution.writes.has_flushed(fetched.database);
        let Some(content) = fetched.content.as_ref().filter(|_| !is_flushed) else { return Ok(()) };
        let mut db = self.execution.keyspace.database(fetched.database, self.execution.now);
        // Only a shard of another release could send a value that can't be decoded.
        put(&mut db, &fetched.key, content).ok_or_else(|| Halt::Failed(RequestError::UnknownReply.to_resp()))
    }
}

fn put(db: &mut View<'_>, key: &[u8], content: &Content) -> Option<()> {
    match &content.value {
        Some(read_set::Value::Shared(shared)) => db.put_shared(key, shared, content.expires_at),
        Some(read_set::Value::Serialized(bytes)) => db.put_typed(key, bytes, content.expires_at).ok()?,
        None => db.put_value(key, placeholder(content.kind), content.expires_at).ok()?,
    }
    Some(())
}

/// An arbitrary value of this type, for a key whose value wasn't fetched.
fn placeholder(kind: Kind) -> Value {
    let element = || vec![b"?".to_vec()];
    match kind {
        Kind::String => Value::String(b"?".to_vec()),
        Kind::List => Value::List(element()),
        Kind::Set => Value::Set(element()),
        Kind::Hash => {
            let (field, value) = (b"?".to_vec(), b"?".to_vec());
            Value::Hash(vec![rdb::HashField { field, value, expires_at: None }])
        }
        Kind::SortedSet => Value::SortedSet(vec![(b"?".to_vec(), 0.0)]),
        Kind::Stream => Value::Stream(rdb::StreamValue::default()),
        Kind::Json => Value::Json(Json::Null),
        Kind::Bloom => {
            let layer =
                LayerInfo { capacity: 1, count: 0, error_rate: 0.5, bits_per_item: 1.0, hashes: 1, bytes: 8 };
            let info = FilterInfo { layers: vec![layer], ..FilterInfo::default() };
            Value::Bloom(rdb::FilterPart { info, offset: 0, bits: Vec::new() })
        }
    }
}
