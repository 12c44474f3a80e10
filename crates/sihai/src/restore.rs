//! `sihai restore`: reads one moment of a backup, and writes it into a running cluster as an ordinary client.
//! The target cluster may therefore have any size and any number of shards.
//!
//! Everything that can be checked is checked before the first change. Then the revisions are raised, and
//! `writer` sends the keys part by part, and counts them at the end. Each database holds a `record`, from
//! which an interrupted restore resumes. The `metadata` comes last, because restoring the users may change
//! who can connect.

/// The command line.
pub mod arguments;
/// The cluster and the moment to restore.
mod choice;
/// Commands to the cluster.
mod cluster;
/// The databases that are restored, and where.
mod databases;
/// Whether the keys fit beside live data.
mod fit;
/// The definitions of search indexes.
mod indexes;
/// Sends keys.
mod keys;
/// The order of the keys that have long elements.
mod long_elements;
/// Functions, jobs, settings and users.
mod metadata;
/// Shows the progress.
mod metered;
/// The record of a restore in progress.
mod record;
/// The log in a temporary file.
mod spool;
/// Writes and counts the keys of all parts.
mod writer;

use self::arguments::Arguments;
use self::cluster::Cluster;
use self::databases::Destination;
use self::metered::Metered;
use self::record::Source;
use self::spool::FileSpool;
use self::writer::{Totals, Writer};
use crate::Exit;
use crate::backup::moment;
use backup::restore::{OpenError, Restore};
use catalog::state::databases::Mode;
use client::human::{self, duration, printable};
use client::{errln, outln};
use server::archive::store::Store;

/// Runs the restore. Returns `Exit::WithExceptions` if it has reported items that it has left out.
pub fn run(arguments: &Arguments) -> Result<Exit, String> {
    let location = arguments.store.location()?;
    let store = Store::open(&location)?;
    let mut inventory = store.inventory()?;
    choice::select_cluster(arguments, &mut inventory, &location.url)?;
    let mut cluster = Cluster::connect(&arguments.node)?;
    let contents = databases::survey(arguments, &mut cluster)?;
    let point = choice::choose(arguments, &inventory, &location.url, &contents)?;
    let source = Source::of(arguments, point);
    let is_own = point.series.cluster.is_some_and(|id| cluster.has_id(id));
    let spared = databases::check_empty(arguments, &contents, &source, is_own)?;
    choice::announce(arguments, point, &contents, &source);
    let (archive, mut spool) = (Metered::new(&store, point), FileSpool::create()?);
    let restored = Restore::open(&archive, &mut spool, point).map_err(explain).and_then(|mut restore| {
        restore.cache = crate::temporary::value_cache();
        let catalog = restore.catalog()?;
        let mut destinations = databases::plan(arguments, &catalog, &cluster)?;
        destinations.retain(|destination| destination.index.is_none_or(|index| !spared.contains(&index)));
        let mut writer = Writer::new(&restore, &archive, source, &contents);
        writer.check_types(&destinations, &cluster)?;
        if !arguments.overcommit && (arguments.dry_run || cluster.has_live_keys(&contents)) {
            writer.check_fit(&catalog, &destinations, &contents, &mut cluster)?;
        }
        if !arguments.dry_run {
            databases::declare(&mut destinations, &mut cluster)?;
            metadata::fail_jobs(&destinations, &mut cluster)?;
        }
        // Indexes are created before the keys are written. A later build of an index would take its memory
        // unchecked, and could evict the restored keys.
        archive.progress.borrow_mut().end();
        let has_indexes = indexes::restore(&catalog, &destinations, arguments.dry_run, &mut cluster);
        let totals = match arguments.dry_run {
            true => writer.read(&destinations, &cluster)?,
            false => writer.write(&destinations, &mut cluster)?,
        };
        archive.progress.borrow_mut().end();
        let remarks = metadata::restore(arguments, &catalog, is_own, &mut cluster)
            .map_err(|why| format!("{}. {}", why.trim_end_matches('.'), writer::RESUME))?;
        if !arguments.dry_run {
            writer.finish(&mut cluster)?;
            databases::restore_limits(&catalog, &destinations, is_own, &mut cluster)?;
        }
        report_keys(arguments, &totals, archive.progress.borrow().elapsed());
        let has_keys = report_databases(&restore, &destinations, &totals)?;
        for index in spared {
            outln!(
                "Database {index} has keys, and isn't consistent, so it is left as it is. --db restores it."
            );
        }
        Ok(Exit::complete_if(remarks.print() & has_keys & has_indexes))
    });
    archive.progress.borrow_mut().end();
    restored
}

fn explain(OpenError { cause, readable_until }: OpenError) -> String {
    match readable_until.map(moment::format) {
        Some(time) => {
            format!("{cause}. Nothing was changed. The last moment that doesn't need it is --at {time}")
        }
        None => cause,
    }
}

fn report_keys(
    arguments: &Arguments,
    Totals { keys, expired, others, .. }: &Totals,
    took: std::time::Duration,
) {
    let is_empty = keys + expired == 0;
    let keys = human::keys(*keys);
    let expired =
        if *expired > 0 { format!("; {} had expired since", human::keys(*expired)) } else { String::new() };
    match arguments.dry_run {
        true => outln!("All of it can be read: {keys}{expired}. Nothing was changed."),
        false => outln!("Restored {keys} in {}{expired}.", duration(took)),
    }
    if is_empty {
        outln!(
            "That moment has no keys to restore. Check --at and --db: 'sihai backup list' shows the moments."
        );
    }
    if *others > 0 {
        outln!("Clients have added {} meanwhile.", human::keys(*others));
    }
}

/// Prints the databases that are missing, or are of another time than the restored moment. Returns whether
/// all databases have their data.
fn report_databases(
    restore: &Restore<'_>,
    destinations: &[Destination],
    totals: &Totals,
) -> Result<bool, String> {
    let (manifest, mut is_complete) = (restore.manifest(), true);
    let (older, full_time) = (restore.catalog_of_full()?, moment::format(manifest.mark.time));
    for destination in destinations {
        let name = format!("'{}' ({})", printable(&destination.name), destination.mode.name());
        let lack = if totals.unfinished.contains(&destination.id) {
            format!("some keys of {name}, which was itself being restored at that moment")
        } else if destination.mode == Mode::Consistent {
            continue;
        } else if destination.mode == Mode::Available && restore.available_at() > manifest.mark.time {
            if restore.available_at() != restore.mark().time {
                outln!("{name} is as of {}.", moment::format(restore.available_at()));
            }
            continue;
        } else if !older.database_by_id(destination.id).is_some_and(|(_, it)| it.has_mode(destination.mode)) {
            format!("the keys of {name}, which is newer than the full backup of {full_time}")
        } else if !manifest.parts.iter().any(|part| restore.holds(part, destination.mode)) {
            format!("the keys of {name}, which aren't in that full backup")
        } else {
            if manifest.mark.time != restore.mark().time {
                let is_replayed = manifest.available_from.map(Mode::Local) == Some(destination.mode);
                match restore.available_at() {
                    at if is_replayed && at > manifest.mark.time => {
                        outln!("{name} is as of {}.", moment::format(at))
                    }
                    _ => outln!("{name} is as of the full backup of {full_time}."),
                }
            }
            if matches!(destination.mode, Mode::Local(_)) {
                outln!("{name} is on the node at {}.", destination.gateways.current().address);
            }
            continue;
        };
        errln!("NOT restored: {lack}");
        is_complete = false;
    }
    Ok(is_complete)
}
