//! `sihai backup prune`: deletes old backups. Each cluster's newest full backup is verified before any older
//! backup is deleted.

use super::moment::format;
use super::size_of_all;
use super::span::Keep;
use crate::Exit;
use crate::progress::Progress;
use backup::inventory::{Condition, Inventory, Listed, Scope, StoredFull};
use base::{OrdMap, OrdSet, UnixMillis};
use catalog::backup::Location;
use client::human::{agreeing, bytes, plural, printable};
use client::outln;
use server::archive::store::Store;
use server::clock;

/// Deletes the objects that `keep` doesn't require. Returns `Exit::WithExceptions` if a backup is damaged, or
/// can't be checked without its key.
pub(super) fn run(location: &Location, keep: Keep, is_dry_run: bool) -> Result<Exit, String> {
    let (store, now) = (Store::open(location)?, clock::wall());
    let cutoff = UnixMillis(now.0.saturating_sub(keep.millis()));
    let mut inventory = store.inventory()?;
    match keep.0 {
        Some(span) => outln!(
            "Keeping every moment since {} ({span} ago), and the newest sound backup of each cluster.",
            format(cutoff)
        ),
        None => outln!("Keeping every complete backup."),
    }
    if !inventory.expired(Scope::All, cutoff, now).is_empty() {
        check_newest(&store, &mut inventory, now)?;
    }
    let expired = inventory.expired(Scope::All, cutoff, now);
    let mut folders: OrdMap<&str, Vec<&Listed>> = OrdMap::new();
    for object in &expired {
        folders.entry(object.name.rsplit_once('/').unwrap_or_default().0).or_default().push(object);
    }
    let mut is_clean = true;
    for full in inventory.series.iter().flat_map(|series| &series.fulls) {
        let remark = match &full.condition {
            _ if folders.contains_key(full.name.as_str()) => continue,
            Condition::Incomplete => {
                outln!("{} has no manifest, and is kept for an hour: it may be in progress.", full.name);
                continue;
            }
            Condition::Faulty(fault) => format!("{fault}, so that backup doesn't count as sound"),
            Condition::Unchecked if full.time < cutoff => {
                format!("{} is kept: it can't be judged without its key (--key-file)", full.name)
            }
            _ => continue,
        };
        outln!("{}", printable(&remark));
        is_clean = false;
    }
    for (folder, objects) in &folders {
        let verb = if is_dry_run { "Would delete" } else { "Deleting" };
        outln!("{verb} {} from {}", amount(objects), printable(folder));
    }
    if !is_dry_run {
        store.delete(expired.iter().map(|object| object.name.as_str()))?;
    }
    outln!(
        "{} {}.",
        amount(&expired),
        if is_dry_run {
            "would be deleted"
        } else {
            agreeing(expired.len() as u64, "was deleted", "were deleted")
        }
    );
    Ok(Exit::complete_if(is_clean))
}

fn amount(objects: &[&Listed]) -> String {
    format!("{} ({})", plural(objects.len() as u64, "object"), bytes(size_of_all(objects.iter().copied())))
}

/// Reads each cluster's full backups from the newest down, until one has the right checksums, and marks the
/// damaged backups as faulty. Single and continuous backups are checked separately.
fn check_newest(store: &Store, inventory: &mut Inventory, now: UnixMillis) -> Result<(), String> {
    let mut fulls = Vec::new();
    for series in inventory.series.iter_mut().filter(|series| !series.is_ahead_of(now)) {
        let sound = series.fulls.iter_mut().filter(|full| full.condition == Condition::Sound);
        fulls.extend(sound.map(|full| ((series.cluster, series.is_continuous), full)));
    }
    fulls.sort_by_key(|(_, full)| std::cmp::Reverse(full.time));
    let mut checked = OrdSet::new();
    for (kind, full) in fulls {
        if checked.contains(&kind) {
            continue;
        }
        match first_fault(store, full)? {
            Some(fault) => full.condition = Condition::Faulty(fault),
            None => _ = checked.insert(kind),
        }
    }
    Ok(())
}

fn first_fault(store: &Store, full: &StoredFull) -> Result<Option<String>, String> {
    let names: Vec<String> = full.objects.iter().map(|object| object.name.clone()).collect();
    let (mut progress, mut sizes) = (Progress::new(0, None), full.objects.iter().map(|object| object.bytes));
    let (total, mut done, mut first) = (size_of_all(&full.objects), 0, None);
    let checked = store.check_each(&names, |_, fault| {
        done += sizes.next().unwrap_or(0);
        progress.show_bytes("checking the newest backup", done, total);
        first = first.take().or(fault);
    });
    progress.end();
    checked.map(|()| first)
}
