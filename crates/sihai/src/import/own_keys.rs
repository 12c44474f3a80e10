//! The target's *own keys*: the keys that it had before the import of a running server began. The origin's
//! changes assume that the target has only the origin's keys. So a change to an own key follows the policy
//! for existing keys (`Existing`).

use super::imported_keys::ImportedKeys;
use super::link::Link;
use super::marker::is_marker;
use super::remap::number;
use crate::load::plan::{Command, to_command};
use crate::load::sender::{Existing, Target};
use base::OrdMap;
use client::human::quoted;
use command::spec::KeyFlags;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

/// The target's own keys. The threads of all origins share them.
#[derive(Debug)]
pub struct OwnKeys {
    /// The own keys that haven't been replaced.
    keys: Mutex<ImportedKeys>,
    /// For each database with own keys: their number, and how many of them the initial copy has too.
    counts: OrdMap<u64, (u64, AtomicU64)>,
    policy: Existing,
}

impl OwnKeys {
    /// Scans these databases of the target. A database that the user may not scan counts as empty.
    pub fn scan(target: &Target, databases: &[u64]) -> Self {
        let (mut link, mut keys, mut counts) = (Link::new(target), ImportedKeys::default(), OrdMap::new());
        for database in databases {
            _ = link.scan(*database, |page| {
                for key in page.iter().filter(|key| !is_marker(key)) {
                    keys.insert(*database, key);
                    counts.entry(*database).or_insert((0, AtomicU64::new(0))).0 += 1;
                }
            });
        }
        Self { keys: Mutex::new(keys), counts, policy: target.existing }
    }

    /// Notes a key of the initial copy. Returns whether the target keeps its own key of that name instead.
    pub fn keeps(&self, database: u64, key: &[u8]) -> bool {
        let Some((_, met)) = self.counts.get(&database) else { return false };
        let mut keys = self.keys.lock().unwrap_or_else(PoisonError::into_inner);
        let is_own = keys.contains(database, key);
        met.fetch_add(is_own.into(), Ordering::Relaxed);
        if self.policy == Existing::Replace {
            keys.remove(database, key);
        }
        is_own && self.policy == Existing::Keep
    }

    /// The number of own keys that remain in databases where the initial copy has replaced other own keys.
    /// They are probably left from an earlier import.
    pub fn left_beside_replaced(&self) -> u64 {
        let counts = self.counts.values().map(|(count, met)| (*count, met.load(Ordering::Relaxed)));
        let replaced = counts.filter(|(_, met)| *met > 0 && self.policy == Existing::Replace);
        replaced.map(|(count, met)| count.saturating_sub(met)).sum()
    }

    /// Rewrites one of the origin's changes so that it follows the policy for the target's own keys. Fails
    /// with the reason if no rewrite is possible.
    pub fn guard(&self, database: u64, mut command: Command) -> Result<Vec<Command>, String> {
        if self.counts.is_empty() {
            return Ok(vec![command]);
        }
        let mut own_keys = self.keys.lock().unwrap_or_else(PoisonError::into_inner);
        let is_own = |database: u64, key: &[u8]| own_keys.contains(database, key);
        let refusal = |what: String| {
            Err(format!(
                "the origin's {} concerns {what}, which the target had before the import. Import into empty databases",
                quoted(&command[0])
            ))
        };
        let args = Vec::from_iter(command.iter().map(Vec::as_slice));
        let Ok(spec) = command::resolve(&args) else { return Ok(vec![command]) };
        let keys = spec.key_refs(&args);
        let own = Vec::from_iter(keys.iter().filter(|key| is_own(database, args[key.index])));
        match (&args[..], self.policy) {
            ([b"SWAPDB", both @ ..], _)
                if both.iter().any(|it| number(it).is_some_and(|it| self.counts.contains_key(&it))) =>
            {
                refusal("keys".into())
            }
            ([b"MOVE", key, into] | [b"COPY", _, key, b"DB" | b"db", into, ..], _)
                if number(into).is_some_and(|into| is_own(into, key)) =>
            {
                refusal(format!("the key {}", quoted(key)))
            }
            _ if own.is_empty() => Ok(vec![command]),
            (_, Existing::Keep) if own.len() == keys.len() => Ok(Vec::new()),
            ([b"DEL" | b"UNLINK", ..], Existing::Keep) => {
                let others = command.split_off(1).into_iter().filter(|key| !is_own(database, key));
                Ok(vec![command.into_iter().chain(others).collect()])
            }
            (_, Existing::Replace) if own.iter().all(|key| !key.flags.has(KeyFlags::RO)) => {
                own.iter().for_each(|key| own_keys.remove(database, args[key.index]));
                let deletions = Vec::from_iter(own.iter().map(|key| to_command(&[b"DEL", args[key.index]])));
                Ok(deletions.into_iter().chain([command]).collect())
            }
            _ => refusal(format!("the key {}", quoted(args[own[0].index]))),
        }
    }
}
