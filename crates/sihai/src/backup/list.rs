//! `sihai backup list`: one row for each full backup, with the last moment that it and its log restore.

use super::moment::format;
use super::{print_omissions, size_of_all};
use crate::Exit;
use backup::inventory::{Condition, Series, StoredFull};
use base::UnixMillis;
use catalog::backup::Location;
use client::human::{bytes, printable, table};
use client::{out, outln};
use server::archive::store::Store;

/// Prints the table of backups. Returns `Exit::WithExceptions` if objects are missing.
pub(super) fn run(location: &Location) -> Result<Exit, String> {
    let inventory = Store::open(location)?.inventory()?;
    let fulls =
        || inventory.series.iter().flat_map(|series| series.fulls.iter().map(move |full| (series, full)));
    if fulls().next().is_none() {
        outln!("There is no backup in {}.", location.url);
        return Ok(Exit::Success);
    }
    let head = ["FULL BACKUP OF", "RESTORABLE UP TO", "SIZE", "LOG", "ENCRYPTED", "CLUSTER", "FOLDER"];
    out!("{}", table(head, fulls().map(|(series, full)| row(series, full))));
    let faults: Vec<String> = fulls().filter_map(|(series, full)| fault(series, full)).collect();
    faults.iter().for_each(|fault| outln!("{}", printable(fault)));
    print_omissions(&inventory);
    if fulls().any(|(_, full)| full.condition == Condition::Unchecked) {
        outln!(
            "Without their key, it can't be told whether all of these have their blocks: give --key-file."
        );
    }
    Ok(Exit::complete_if(faults.is_empty()))
}

/// The last time for which a restore starts from `full`, which is just before the next usable full backup.
fn end_of(series: &Series, full: &StoredFull) -> UnixMillis {
    let next = series.fulls.iter().find(|next| next.is_usable() && next.time > full.time);
    UnixMillis(next.map_or(u64::MAX, |next| next.time.0 - 1))
}

fn row(series: &Series, full: &StoredFull) -> [String; 7] {
    let last = series.point(end_of(series, full)).filter(|_| full.is_usable());
    let log = last.iter().flat_map(|last| last.segments).map(|segment| &segment.object);
    let unusable = if full.is_complete() { "DAMAGED" } else { "incomplete" };
    [
        format(full.time),
        last.map_or(unusable.into(), |last| format(last.time)),
        bytes(size_of_all(&full.objects)),
        if series.is_continuous && full.is_usable() { bytes(size_of_all(log)) } else { "-".into() },
        full.is_encrypted.map_or("-", |is_encrypted| if is_encrypted { "yes" } else { "no" }).into(),
        series.cluster.map_or("?".into(), |cluster| format!("{:08x}", cluster >> 96)),
        full.name.clone(),
    ]
}

fn fault(series: &Series, full: &StoredFull) -> Option<String> {
    if let Condition::Faulty(fault) = &full.condition {
        return Some(format!("{fault}, so that full backup can't be restored"));
    }
    let (gap, end) = (series.gap_after(full).filter(|_| full.is_usable())?, end_of(series, full));
    let is_lost = |at: UnixMillis| full.time < at && at <= end;
    let marks = series.log_of(full).iter().filter(|segment| segment.number > gap).filter_map(|it| it.mark);
    let last = marks.filter(|at| is_lost(*at)).max()?;
    let works = format(series.point(end)?.time);
    Some(format!(
        "{}, so the moments after {works} up to {} can't be restored",
        series.missing_segment(gap),
        format(last)
    ))
}
