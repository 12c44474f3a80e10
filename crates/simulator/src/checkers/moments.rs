//! Checks that a backup or an export holds the cluster's state at one moment. Its pairs of accounts are added
//! to the history as reads at that moment, which must be linearizable. So the copy can't split a transfer.
//! The counters of swapped databases are checked in the same way. The copy must have each write-once key that
//! was acknowledged before the moment, and no key that was sent after it.

use super::linearizability::Call;
use super::{swaps, transactions};
use crate::history::swaps::{Outcome as SwapOutcome, Request, Step};
use crate::history::{AccountAction, History, Outcome, Pair};
use crate::workload::codec;
use crate::workload::swaps::{DATABASES, counter_keys};
use base::OrdMap;
use keyspace::rdb::Value;
use std::ops::RangeInclusive;

/// The reads that are added to a pair's calls at a time, to stay below the linearizability checker's limit.
const READS_MAX: usize = 16;

/// The strings of one database.
type Strings = OrdMap<Vec<u8>, Vec<u8>>;

/// The strings of database 0 and of the two swapped databases at one moment.
#[derive(Clone)]
pub(super) struct Moment {
    /// The moment lies within this time.
    pub(super) taken: RangeInclusive<u64>,
    strings: Strings,
    swapped: [Strings; 2],
}

impl Moment {
    /// Extracts the strings from `keys`. `database_at` maps a database's number to its id in `keys`.
    pub(super) fn new<D: Copy + Eq>(
        taken: RangeInclusive<u64>,
        keys: &OrdMap<(D, Vec<u8>), Value>,
        database_at: impl Fn(u32) -> Option<D>,
    ) -> Self {
        let strings_at = |index| {
            let wanted = database_at(index);
            let strings = keys.iter().filter_map(|((database, key), value)| match value {
                Value::String(string) if Some(*database) == wanted => Some((key.clone(), string.clone())),
                _ => None,
            });
            strings.collect()
        };
        let swapped = DATABASES.map(|index| strings_at(index.parse().expect("it is a number")));
        Self { taken, strings: strings_at(0), swapped }
    }
}

pub(super) fn check(history: &History, moments: &[Moment]) -> Result<(), String> {
    moments.iter().try_for_each(|moment| check_write_once(history, moment))?;
    check_swapped(history, moments)?;
    check_pairs(&history.accounts, codec::account_keys, moments)?;
    check_pairs(&history.cross_shard, codec::cross_shard_keys, moments)
}

fn check_write_once(history: &History, Moment { taken, strings, .. }: &Moment) -> Result<(), String> {
    for (number, key) in (0..).zip(&history.write_once) {
        let is_wrong = match strings.contains_key(&codec::write_once_key(number)) {
            true => key.called > *taken.end() || key.outcome == Outcome::Rejected,
            false => matches!(key.outcome, Outcome::Done(_)) && key.returned < *taken.start(),
        };
        if is_wrong {
            return Err(format!("the state at {taken:?} ns is wrong about write-once key {number}: {key:?}"));
        }
    }
    Ok(())
}

fn check_swapped(history: &History, moments: &[Moment]) -> Result<(), String> {
    for round in 0..swaps::rounds(history) {
        let read = |Moment { taken, swapped, .. }: &Moment| {
            let (counters, keys) = ([(0, 0), (0, 1), (1, 0), (1, 1)], counter_keys(round));
            let values = counters.map(|(db, counter)| number_at(&swapped[db], keys[counter].as_bytes()));
            let steps = counters.map(|(db, counter)| Step::Get(db, counter)).into();
            Request {
                round,
                steps,
                called: *taken.start(),
                outcome: SwapOutcome::Done(*taken.end(), values.into()),
            }
        };
        let Some(span) = swaps::span_of(&history.swaps, round) else { continue };
        // Only moments within the round are checked: a later read could see swaps that the round's check
        // leaves out.
        let is_within = |it: &&Moment| span.contains(it.taken.start()) && span.contains(it.taken.end());
        for moments in moments.iter().filter(is_within).collect::<Vec<_>>().chunks(READS_MAX) {
            let reads: Vec<_> = moments.iter().copied().map(read).collect();
            if let Some(text) = swaps::check_round(&history.swaps, round, &reads) {
                return Err(format!("restored counters of swapped databases, {text}"));
            }
        }
    }
    Ok(())
}

/// The number in a string, or 0 if the key is missing.
fn number_at(strings: &Strings, key: &[u8]) -> i64 {
    strings.get(key).and_then(|it| resp::number::parse_integer(it)).unwrap_or(0)
}

fn check_pairs(
    pairs: &[Vec<Call<AccountAction, Pair>>],
    keys: fn(usize) -> [Vec<u8>; 2],
    moments: &[Moment],
) -> Result<(), String> {
    for (pair, calls) in pairs.iter().enumerate() {
        let read = |Moment { taken, strings, .. }: &Moment| {
            let reply = Some(keys(pair).map(|key| number_at(strings, &key)).into());
            let (called, returned) = (*taken.start(), Some(*taken.end()));
            Call { called, returned, action: AccountAction::Read, reply, after: None }
        };
        for moments in moments.chunks(READS_MAX) {
            let calls: Vec<_> = calls.iter().cloned().chain(moments.iter().map(read)).collect();
            if let Some(violation) = transactions::check_pair("restored accounts", pair, &calls) {
                return Err(violation.text);
            }
        }
    }
    Ok(())
}
