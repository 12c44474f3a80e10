//! Expiry times at the target while an origin is followed.
//!
//! The origin decides when a key or hash field expires, and then sends DEL or HDEL. Until then the origin may
//! extend the TTL, and the import may lag behind. So the target must never expire a key by itself.
//!
//! An expiry time that is near is therefore postponed at the target, and recorded here. Periodic *passes*
//! over the records postpone it again. When following ends, a last pass sets the origin's times. If the
//! importer is killed, keys outlive their time by no more than the postponement.
//!
//! Every command that sets an expiry time goes through this module. A command that clears an expiry time
//! needn't: a pass changes only a time that still exists, and otherwise drops its record.

use super::dialect::{field_args, pair_args, time_index};
use super::remap::number;
use crate::load::held::HeldValue;
use base::database::Kind;
use base::{OrdMap, UnixMillis};
use keyspace::rdb::Value;
use keyspace::rdb::file::Key;
use std::ops::Bound;

/// How far expiry times are postponed during the initial copy, when no pass runs.
pub const COPY_POSTPONE_MS: u64 = 24 * 3_600_000;
/// The minimum postponement of expiry times while changes are followed. Two thirds of it outlast the pause
/// between passes plus a reconnection. A longer time would leave more keys for the last pass, which delays
/// the switch to the target.
const POSTPONE_MS: u64 = 3 * 60_000;
/// A pass takes longer with more keys, so the postponement grows by a millisecond for this many keys.
const KEYS_PER_POSTPONED_MS: u64 = 50;
/// The pause between passes.
pub const PASS_EVERY_MS: u64 = 20_000;
/// One step of a pass ends after this many keys, or after it has found this many times to change.
const STEP_KEYS_MAX: usize = 65_536;
const STEP_CHANGES_MAX: usize = 8192;

/// A database of the target, and a key.
type DbKey = (u64, Vec<u8>);

/// The two expiry times of a key or field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deadline {
    /// The expiry time at the origin.
    pub origin: UnixMillis,
    /// The expiry time at the target, which may be postponed.
    pub target: UnixMillis,
}

/// A time at the target that a pass wants to change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    /// The target's database.
    pub database: u64,
    /// The key.
    pub key: Vec<u8>,
    /// The hash field that expires, or `None` for the key's own expiry time.
    pub field: Option<Vec<u8>>,
    /// The new expiry time.
    pub to: UnixMillis,
}

/// The purpose of a pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pass {
    /// Postpones near times, and shortens the postponement of the initial copy.
    Renew,
    /// Sets the origin's times.
    Release,
}

#[derive(Clone, Debug, Default)]
struct Record {
    key: Option<Deadline>,
    fields: OrdMap<Vec<u8>, Deadline>,
}

impl Record {
    fn deadlines(&self) -> impl Iterator<Item = (Option<&Vec<u8>>, Deadline)> {
        let fields = self.fields.iter().map(|(field, deadline)| (Some(field), *deadline));
        self.key.map(|deadline| (None, deadline)).into_iter().chain(fields)
    }
}

/// All expiry times that the import has set.
#[derive(Debug)]
pub struct Deadlines {
    records: OrdMap<DbKey, Record>,
    postpone_ms: u64,
    /// The running pass, and the last key that it has visited.
    pass: Option<(Pass, Bound<DbKey>)>,
    /// A lower bound on all expiry times at the target.
    earliest: UnixMillis,
    /// A lower bound on the expiry times that were visited or set since the running pass began.
    earliest_in_pass: UnixMillis,
}

const NEVER: UnixMillis = UnixMillis(u64::MAX);

impl Default for Deadlines {
    fn default() -> Self {
        let records = OrdMap::new();
        Self { records, postpone_ms: COPY_POSTPONE_MS, pass: None, earliest: NEVER, earliest_in_pass: NEVER }
    }
}

impl Deadlines {
    /// Switches to the short postponement, because the initial copy is done and passes will run from now on.
    pub fn begin_following(&mut self) {
        self.postpone_ms = self.needed_postponement_ms();
    }

    /// Records the times of a whole key that goes to `database`, and postpones the near ones.
    pub fn postpone_key(
        &mut self,
        now: UnixMillis,
        database: u64,
        mut key: Key<HeldValue>,
    ) -> Result<Key<HeldValue>, String> {
        if let Some(at) = &mut key.expires_at {
            *at = self.postpone(now, database, &key.key, None, *at);
        }
        if key.value.kind() == Kind::Hash {
            key.value = key.value.edited(|piece| {
                let Value::Hash(fields) = piece else { return };
                for field in fields {
                    if let Some(at) = &mut field.expires_at {
                        *at = self.postpone(now, database, &key.key, Some(&field.field), *at);
                    }
                }
            })?;
        }
        Ok(key)
    }

    /// Records the expiry time in a translated command, and postpones the time if it is near. Conditions such
    /// as GT must be resolved already. Also tracks the keys that a command moves or deletes.
    pub fn postpone_command(&mut self, now: UnixMillis, database: u64, command: &mut [Vec<u8>]) {
        let time = time_index(command).and_then(|index| Some((index, UnixMillis(number(&command[index])?))));
        let Some((index, at)) = time else { return self.track(database, command) };
        let mut postponed = at;
        match &command[0][..] {
            b"MSETEX" => {
                for key in command[pair_args(command).unwrap_or_default()].iter().step_by(2) {
                    postponed = self.postpone(now, database, key, None, at);
                }
            }
            name @ [b'H', ..] => {
                let step = if name == b"HSETEX" { 2 } else { 1 };
                for field in command[field_args(command).unwrap_or_default()].iter().step_by(step) {
                    postponed = self.postpone(now, database, &command[1], Some(field), at);
                }
            }
            _ => postponed = self.postpone(now, database, &command[1], None, at),
        }
        command[index] = postponed.0.to_string().into_bytes();
    }

    /// The origin's time for a field that expires at `target` in the copy.
    pub fn origin_time(&self, database: u64, key: &[u8], field: &[u8], target: UnixMillis) -> UnixMillis {
        let deadline =
            self.records.get(&(database, key.to_vec())).and_then(|record| record.fields.get(field));
        deadline.filter(|deadline| deadline.target == target).map_or(target, |deadline| deadline.origin)
    }

    /// Whether the target may have expired something by itself, because no pass ran in time.
    pub fn has_lapsed(&self, now: UnixMillis) -> bool {
        self.earliest <= now
    }

    /// Starts a pass over all times, in place of a running one.
    pub fn begin_pass(&mut self, pass: Pass) {
        self.pass = Some((pass, Bound::Unbounded));
        self.postpone_ms = self.postpone_ms.max(self.needed_postponement_ms());
        self.earliest_in_pass = NEVER;
    }

    /// Whether a pass is running.
    pub fn is_in_pass(&self) -> bool {
        self.pass.is_some()
    }

    /// Advances the running pass. The caller reports the outcome of each change with
    /// [`Deadlines::complete_change`] before the next step.
    pub fn step(&mut self, now: UnixMillis) -> Vec<Change> {
        let Some((pass, from)) = self.pass.take() else { return Vec::new() };
        let mut changes = Vec::new();
        let (mut last, near) = (None, now.plus(self.postpone_ms / 3 * 2));
        for (db_key, record) in self.records.range((from, Bound::Unbounded)).take(STEP_KEYS_MAX) {
            for (field, Deadline { origin, target }) in record.deadlines() {
                let postponed = origin.max(now.plus(self.postpone_ms));
                let to = match pass {
                    Pass::Release => origin,
                    Pass::Renew if target > postponed || target < near => postponed,
                    Pass::Renew => target,
                };
                self.earliest_in_pass = self.earliest_in_pass.min(to);
                if to != target {
                    let (database, key) = db_key.clone();
                    changes.push(Change { database, key, field: field.cloned(), to });
                }
            }
            last = Some(db_key);
            if changes.len() >= STEP_CHANGES_MAX {
                break;
            }
        }
        match last {
            Some(db_key) => self.pass = Some((pass, Bound::Excluded(db_key.clone()))),
            None => self.earliest = self.earliest_in_pass,
        }
        changes
    }

    /// Records that a change was made, or that the target no longer has the time.
    pub fn complete_change(&mut self, change: Change, is_made: bool) {
        let db_key = (change.database, change.key);
        if !is_made {
            return self.forget(&db_key, change.field.as_deref());
        }
        let deadline = self.records.get_mut(&db_key).and_then(|record| match &change.field {
            Some(field) => record.fields.get_mut(field),
            None => record.key.as_mut(),
        });
        if let Some(deadline) = deadline {
            deadline.target = change.to;
        }
        self.update_earliest(change.to);
    }

    fn needed_postponement_ms(&self) -> u64 {
        POSTPONE_MS + self.records.len() as u64 / KEYS_PER_POSTPONED_MS
    }

    fn postpone(
        &mut self,
        now: UnixMillis,
        database: u64,
        key: &[u8],
        field: Option<&[u8]>,
        origin: UnixMillis,
    ) -> UnixMillis {
        let deadline = Deadline { origin, target: origin.max(now.plus(self.postpone_ms)) };
        let record = self.records.entry((database, key.to_vec())).or_default();
        match field {
            Some(field) => _ = record.fields.insert(field.to_vec(), deadline),
            None => record.key = Some(deadline),
        }
        self.update_earliest(deadline.target);
        deadline.target
    }

    fn update_earliest(&mut self, target: UnixMillis) {
        self.earliest = self.earliest.min(target);
        self.earliest_in_pass = self.earliest_in_pass.min(target);
    }

    fn forget(&mut self, db_key: &DbKey, field: Option<&[u8]>) {
        let Some(record) = self.records.get_mut(db_key) else { return };
        match field {
            Some(field) => _ = record.fields.remove(field),
            None => record.key = None,
        }
        if record.key.is_none() && record.fields.is_empty() {
            self.records.remove(db_key);
        }
    }

    /// Updates the records when keys are deleted, renamed, copied or moved to other databases.
    fn track(&mut self, database: u64, command: &[Vec<u8>]) {
        if self.records.is_empty() {
            return;
        }
        let here = |key: &Vec<u8>| (database, key.clone());
        match (&command[0][..], &command[1..]) {
            (b"DEL" | b"UNLINK", keys) => keys.iter().for_each(|key| _ = self.records.remove(&here(key))),
            (b"HDEL", [key, fields @ ..]) => {
                let db_key = here(key);
                fields.iter().for_each(|field| self.forget(&db_key, Some(field)));
            }
            (b"RENAME" | b"RENAMENX", [from, to]) => self.transfer(&here(from), here(to), false),
            (b"COPY", [from, to, options @ ..]) => {
                let named = options.iter().position(|arg| arg.eq_ignore_ascii_case(b"db"));
                let into = named.and_then(|at| number(options.get(at + 1)?)).unwrap_or(database);
                self.transfer(&here(from), (into, to.clone()), true);
            }
            (b"MOVE", [key, into]) => {
                self.transfer(&here(key), (number(into).unwrap_or(database), key.clone()), false)
            }
            (b"SWAPDB", [one, other]) => {
                let (Some(one), Some(other)) = (number(one), number(other)) else { return };
                let swapped = |of: u64| {
                    [(one, other), (other, one)].iter().find(|pair| pair.0 == of).map_or(of, |pair| pair.1)
                };
                let all = std::mem::take(&mut self.records).into_iter();
                self.records = all.map(|((of, key), record)| ((swapped(of), key), record)).collect();
                if let Some((pass, _)) = self.pass {
                    self.begin_pass(pass);
                }
            }
            _ => {}
        }
    }

    fn transfer(&mut self, from: &DbKey, to: DbKey, keep_source: bool) {
        let found = if keep_source { self.records.get(from).cloned() } else { self.records.remove(from) };
        let Some(record) = found else { return };
        // The running pass may be past the new name.
        record.deadlines().for_each(|(_, deadline)| self.update_earliest(deadline.target));
        self.records.insert(to, record);
    }
}

#[cfg(test)]
mod tests;
