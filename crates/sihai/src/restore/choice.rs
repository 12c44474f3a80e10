//! Chooses the cluster and the moment to restore. If the request is ambiguous or its moment is damaged, the
//! restore fails instead of choosing a substitute.

use super::arguments::Arguments;
use super::databases::Contents;
use super::record::Source;
use crate::backup::moment::{self, Moment};
use backup::inventory::{Inventory, Point};
use base::UnixMillis;
use client::human::duration;
use client::outln;
use server::clock;
use std::time::Duration;

/// Keeps only the chosen cluster's backups in `inventory`. If there are several clusters, the operator must
/// name one, because the newest may be an empty replacement.
pub(super) fn select_cluster(
    arguments: &Arguments,
    inventory: &mut Inventory,
    url: &str,
) -> Result<(), String> {
    let name = |cluster: Option<u128>| cluster.map_or("unknown".into(), |id| format!("{id:032x}"));
    let (all, given) = (inventory.clusters(), arguments.cluster.as_ref().map(|id| id.trim().to_lowercase()));
    let is_meant =
        |cluster: &&Option<u128>| given.as_ref().is_none_or(|given| name(**cluster).starts_with(given));
    let problem = match (&all.iter().filter(is_meant).collect::<Vec<_>>()[..], &given) {
        ([cluster], _) => {
            inventory.series.retain(|series| series.cluster == **cluster);
            return Ok(());
        }
        ([], Some(given)) if !all.is_empty() => format!("{url} has no backup of cluster '{given}'"),
        ([], _) => return Err(format!("there is no complete backup in {url}")),
        _ => format!("{url} has backups of several clusters"),
    };
    let rows = all.iter().map(|cluster| {
        let series = || inventory.series.iter().filter(|series| series.cluster == *cluster);
        let newest = series().filter_map(|series| series.newest()).max_by_key(|point| point.time);
        let extent = newest.map_or("nothing can be restored".into(), |newest| {
            let size = client::human::bytes(newest.full.objects.iter().map(|object| object.bytes).sum());
            format!("restorable up to {}, from a full backup of {size}", moment::format(newest.time))
        });
        let remark = if cluster.is_none() { " (its key would tell)" } else { "" };
        format!("\n  {}{remark}: {extent}", name(*cluster))
    });
    Err(format!("{problem}. Choose one with --cluster ID:{}", rows.collect::<String>()))
}

/// Chooses the moment to restore: the moment of an interrupted restore whose keys are in the cluster, or else
/// the moment that the arguments ask for.
pub(super) fn choose<'a>(
    arguments: &Arguments,
    inventory: &'a Inventory,
    url: &str,
    contents: &[Contents],
) -> Result<Point<'a>, String> {
    let wanted = arguments.at.map_or(UnixMillis(u64::MAX), |at| at.resolve(clock::wall()));
    let point = inventory.point(wanted);
    // Without an absolute `--at`, the arguments now mean a later moment than at the first attempt.
    if !matches!(arguments.at, Some(Moment::At(_)))
        && let Some(resumed) =
            contents.iter().filter_map(Contents::source).find_map(|it| it.find(arguments, inventory))
    {
        return Ok(resumed);
    }
    if arguments.at.is_none() {
        check_dates(inventory, clock::wall())?;
    }
    match (inventory.fault_at(wanted), point) {
        (None, Some(point)) => Ok(point),
        (Some(fault), Some(point)) => Err(format!(
            "{fault}. Nothing was changed. The last moment before it that can be restored is --at {}",
            moment::format(point.time)
        )),
        (Some(fault), None) => Err(format!("{fault}, and no earlier moment can be restored")),
        (None, None) => {
            let usable =
                inventory.series.iter().flat_map(|series| &series.fulls).filter(|full| full.is_usable());
            Err(match usable.map(|full| full.time).min() {
                Some(first) => format!("the oldest moment in {url} is {}", moment::format(first)),
                None => format!("there is no complete backup in {url}"),
            })
        }
    }
}

/// Fails if a wrong clock makes it unclear which series is the newest.
fn check_dates(inventory: &Inventory, now: UnixMillis) -> Result<(), String> {
    let Some(moments) = inventory.ambiguous_newest(now) else { return Ok(()) };
    let [future, past] = moments.map(moment::format);
    Err(format!(
        "a backup is dated in the future, so a clock is or was wrong, and it may not be the newest. Nothing was \
         changed. Choose it with --at {future}, or the newest other one with --at {past}"
    ))
}

/// Says which moment is restored.
pub(super) fn announce(arguments: &Arguments, point: Point<'_>, contents: &[Contents], source: &Source) {
    let time = moment::format(point.time);
    if contents.iter().any(|database| database.source() == Some(source)) {
        let verb = if arguments.dry_run { "Would resume" } else { "Resuming" };
        return outln!("{verb} the interrupted restore of the moment {time}.");
    }
    let before = arguments.at.map_or(String::new(), |at| {
        let gap = duration(Duration::from_millis(point.time.until(at.resolve(clock::wall()))));
        format!(", {gap} before the time asked for")
    });
    let verb = if arguments.dry_run { "Would restore" } else { "Restoring" };
    outln!("{verb} the moment {time}{before}, from {}.", point.full.name);
}
