//! Backups: every moment that the store offers can be restored, and is the cluster's state at the instant of
//! its mark. A restored pair of accounts counts as a read at that instant, which must be linearizable, so it
//! splits no transfer. So do the counters of swapped databases. A write-once key is restored if it was
//! acknowledged before, and not if sent after.
//!
//! The same must hold for every time that the catalog calls restorable, although its mark may not be stored.

use super::linearizability::Call;
use super::{Violation, swaps, transactions};
use crate::history::backups::Backups;
use crate::history::swaps::{Outcome as SwapOutcome, Request, Step};
use crate::history::{AccountAction, History, Outcome, Pair};
use crate::workload::codec;
use crate::workload::swaps::{DATABASES, counter_keys};
use backup::format::Owner;
use backup::inventory::Point;
use backup::restore::{Archive, Restore, Spool, Visit};
use base::{DatabaseId, DatabaseIndex, GroupId, UnixMillis};
use bytes::Bytes;
use keyspace::rdb::Value;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// The reads that are added to a pair's calls at a time, to stay below the linearizability checker's limit.
const READS_MAX: usize = 16;

/// The shards' keys at one moment.
type Keys = BTreeMap<(DatabaseId, Vec<u8>), Value>;

/// The strings of one database.
type Strings = BTreeMap<Vec<u8>, Vec<u8>>;

/// The strings of database 0 at one moment, those of the swapped databases, and when its mark was taken.
#[derive(Clone)]
struct Moment {
    time: UnixMillis,
    taken: RangeInclusive<u64>,
    strings: Strings,
    swapped: [Strings; 2],
}

/// Restores every moment, and compares it with the history.
pub fn check(history: &History) -> Vec<Violation> {
    let checked = restore_all(&history.backups).and_then(|moments| {
        moments.iter().try_for_each(|moment| check_write_once(history, moment))?;
        check_swapped(history, &moments)?;
        check_pairs(&history.accounts, codec::account_keys, &moments)?;
        check_pairs(&history.cross_shard, codec::cross_shard_keys, &moments)
    });
    checked.err().map(|text| Violation::new("backups", text)).into_iter().collect()
}

fn restore_all(backups: &Backups) -> Result<Vec<Moment>, String> {
    let mut moments = Vec::new();
    for series in &backups.inventory().series {
        let mut next = series.newest();
        while let Some(point) = next {
            let failed = |why| format!("{} at {}: {why}", series.name, point.time.0);
            moments.push(restore(backups, point).map_err(failed)?);
            next = series.point(UnixMillis(point.time.0 - 1));
        }
    }
    for (claimed, stored) in backups.claims.iter().filter(|(claimed, stored)| Some(**claimed) != **stored) {
        let stored = stored.ok_or(format!("{} was called restorable, and nothing was", claimed.0))?;
        // Retention may have deleted it since.
        if let Some(moment) = moments.iter().find(|moment| moment.time == stored) {
            let taken =
                backups.marks.get(claimed).ok_or("no node has taken a mark that was reported")?.clone();
            moments.push(Moment { taken, ..moment.clone() });
        }
    }
    Ok(moments)
}

fn restore(backups: &Backups, point: Point<'_>) -> Result<Moment, String> {
    let taken = backups.marks.get(&point.time).ok_or("no node has taken this mark")?.clone();
    let mut spool = MemorySpool::default();
    let mut restore = Restore::open(backups, &mut spool, point).map_err(|error| error.cause)?;
    let catalog = restore.catalog()?;
    let keys = read_shards(&restore)?;
    restore.loads_everything = true;
    if keys != read_shards(&restore)? {
        return Err("replaying the log on the keys that it touches gives another result than on all".into());
    }
    let strings_at = |index| {
        let wanted = catalog.database(DatabaseIndex(index)).map(|(id, _)| id);
        let strings = keys.iter().filter_map(|((database, key), value)| match value {
            Value::String(string) if Some(*database) == wanted => Some((key.clone(), string.clone())),
            _ => None,
        });
        strings.collect()
    };
    let swapped = DATABASES.map(|index| strings_at(index.parse().expect("it is a number")));
    Ok(Moment { time: point.time, taken, strings: strings_at(0), swapped })
}

fn read_shards(restore: &Restore<'_>) -> Result<Keys, String> {
    let mut keys = Keys::new();
    let parts = restore.manifest().parts.iter();
    for part in parts.filter(|part| matches!(part.owner, Owner::Group(group) if !group.is_meta())) {
        restore.read_keys(part, &mut |mut key| {
            match &mut key.value {
                Value::Set(members) => members.sort(),
                Value::Hash(fields) => fields.sort_by(|a, b| a.field.cmp(&b.field)),
                _ => {}
            }
            let twice = keys.insert((key.database, key.key), key.value);
            twice.map_or(Ok(()), |value| Err(format!("a key is restored twice, first as {value:?}")))
        })?;
    }
    Ok(keys)
}

fn check_write_once(history: &History, Moment { taken, strings, .. }: &Moment) -> Result<(), String> {
    for (number, key) in (0..).zip(&history.write_once) {
        let is_wrong = match strings.contains_key(&codec::write_once_key(number)) {
            true => key.called > *taken.end() || key.outcome == Outcome::Rejected,
            false => matches!(key.outcome, Outcome::Done(_)) && key.returned < *taken.start(),
        };
        if is_wrong {
            return Err(format!("the mark at {taken:?} ns is wrong about write-once key {number}: {key:?}"));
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
        // A read beyond the round could see swaps that are left out.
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

impl Archive for Backups {
    fn read(
        &self,
        names: &[String],
        visit: &mut dyn FnMut(&str, Bytes) -> Result<(), String>,
    ) -> Result<(), String> {
        names.iter().try_for_each(|name| {
            let (content, _) = self.objects.get(name).ok_or_else(|| format!("{name} is missing"))?;
            visit(name, content.clone())
        })
    }
}

#[derive(Default)]
struct MemorySpool(BTreeMap<GroupId, Vec<Bytes>>);

impl Spool for MemorySpool {
    fn push(&mut self, group: GroupId, run: &[u8]) -> Result<(), String> {
        self.0.entry(group).or_default().push(Bytes::copy_from_slice(run));
        Ok(())
    }

    fn read(&self, group: GroupId, visit: Visit<'_, Bytes>) -> Result<(), String> {
        self.0.get(&group).into_iter().flatten().cloned().try_for_each(visit)
    }
}
