//! Backups: every moment that the store offers can be restored, and is the cluster's state at the instant of
//! its mark.
//!
//! A restore to any time that the catalog calls restorable must also give the state at that time, even if the
//! mark of that time isn't stored.

use super::Violation;
use super::moments::{self, Moment};
use crate::history::History;
use crate::history::backups::Backups;
use backup::format::Owner;
use backup::inventory::Point;
use backup::restore::{Archive, Restore, Spool, Visit};
use base::{DatabaseId, DatabaseIndex, GroupId, OrdMap, UnixMillis};
use bytes::Bytes;
use keyspace::rdb::Value;

/// The shards' keys at one moment.
type Keys = OrdMap<(DatabaseId, Vec<u8>), Value>;

/// Restores every moment, and compares it with the history.
pub fn check(history: &History) -> Vec<Violation> {
    let checked = restore_all(&history.backups).and_then(|all| moments::check(history, &all));
    checked.err().map(|text| Violation::new("backups", text)).into_iter().collect()
}

fn restore_all(backups: &Backups) -> Result<Vec<Moment>, String> {
    let mut moments = Vec::new();
    for series in &backups.inventory().series {
        let mut next = series.newest();
        while let Some(point) = next {
            let failed = |why| format!("{} at {}: {why}", series.name, point.time.0);
            moments.push((point.time, restore(backups, point).map_err(failed)?));
            next = series.point(UnixMillis(point.time.0 - 1));
        }
    }
    for (claimed, stored) in backups.claims.iter().filter(|(claimed, stored)| Some(**claimed) != **stored) {
        let stored = stored.ok_or(format!("{} was called restorable, and nothing was", claimed.0))?;
        // Retention may have deleted the stored moment since the claim.
        if let Some((_, mut moment)) = moments.iter().find(|(time, _)| *time == stored).cloned() {
            moment.taken =
                backups.marks.get(claimed).ok_or("no node has taken a mark that was reported")?.clone();
            moments.push((stored, moment));
        }
    }
    Ok(moments.into_iter().map(|(_, moment)| moment).collect())
}

fn restore(backups: &Backups, point: Point<'_>) -> Result<Moment, String> {
    let taken = backups.marks.get(&point.time).ok_or("no node has taken this mark")?.clone();
    let mut spool = MemorySpool::default();
    let mut restore = Restore::open(backups, &mut spool, point).map_err(|error| error.cause)?;
    let catalog = restore.catalog()?;
    let keys = read_shards(&restore)?;
    (restore.loads_everything, restore.cache) = (true, crate::world::OFFLINE_CACHE);
    if keys != read_shards(&restore)? {
        return Err("replaying the log on the keys that it touches gives another result than on all".into());
    }
    Ok(Moment::new(taken, &keys, |index| catalog.database(DatabaseIndex(index)).map(|(id, _)| id)))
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

/// The log of a backup that is being read.
#[derive(Default)]
pub(crate) struct MemorySpool(OrdMap<GroupId, Vec<Bytes>>);

impl Spool for MemorySpool {
    fn push(&mut self, group: GroupId, run: &[u8]) -> Result<(), String> {
        self.0.entry(group).or_default().push(Bytes::copy_from_slice(run));
        Ok(())
    }

    fn read(&self, group: GroupId, visit: Visit<'_, Bytes>) -> Result<(), String> {
        self.0.get(&group).into_iter().flatten().cloned().try_for_each(visit)
    }
}
