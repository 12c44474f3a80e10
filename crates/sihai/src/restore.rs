//! `sihai restore`: reads one moment of a backup, and writes it into a running cluster as an ordinary client.
//! So that cluster may have any size and number of shards.
//!
//! Revisions are raised first. Then come the databases and the `keys`, part by part, with a note in the
//! cluster's catalog after each, from which an interrupted restore resumes. Users and settings come last,
//! because they may change who can connect.

/// The command line.
pub mod arguments;
/// Commands to the cluster.
mod cluster;
/// The databases that are restored, and where.
mod databases;
/// Sends keys.
mod keys;
/// Shows the progress.
mod metered;
/// The log in a temporary file.
mod spool;

use self::arguments::Arguments;
use self::cluster::Cluster;
use self::databases::Destination;
use self::keys::KeySender;
use self::metered::Metered;
use self::spool::FileSpool;
use crate::Exit;
use crate::backup::moment::{self, Moment};
use backup::inventory::{Inventory, Point};
use backup::restore::Restore;
use base::{DatabaseIndex, UnixMillis};
use catalog::Catalog;
use catalog::backup::BackupChange;
use catalog::state::databases::Mode;
use client::human::{self, duration, printable};
use serde::{Deserialize, Serialize};
use server::archive::store::Store;
use server::clock;
use shard::state_machine::revisions::revision_floor;
use std::time::Duration;

/// How far a restore has come.
#[derive(Clone, Debug, Serialize, Deserialize)]
struct Note {
    series: String,
    time_ms: u64,
    /// `--db` and `--into`.
    selection: (Option<String>, Option<String>),
    /// The parts whose keys are all in.
    done: Vec<String>,
}

/// Runs the restore. An exception is that it lacks the data of the databases that were reported.
pub fn run(arguments: &Arguments) -> Result<Exit, String> {
    let location = arguments.store.location()?;
    let store = Store::open(&location)?;
    let inventory = store.inventory()?;
    let mut cluster = Cluster::connect(&arguments.node)?;
    let (point, mut note) = choose(arguments, &inventory, &location.url, &mut cluster)?;
    if arguments.dry_run {
        return Ok(Exit::Success);
    }
    let (archive, mut spool) = (Metered::new(&store, point), FileSpool::create()?);
    let restored = Restore::open(&archive, &mut spool, point).and_then(|restore| {
        let catalog = restore.catalog()?;
        let destinations = databases::prepare(arguments, &catalog, &mut cluster)?;
        write(&restore, &catalog, &destinations, &archive, &mut cluster, &mut note)
            .map_err(|why| format!("{why}. The restore is NOT complete: the same command resumes it"))?;
        Ok(Exit::complete_if(report(&restore, &destinations)))
    });
    archive.progress.borrow_mut().end();
    restored
}

/// Chooses the moment, and says which.
fn choose<'a>(
    arguments: &Arguments,
    inventory: &'a Inventory,
    url: &str,
    cluster: &mut Cluster,
) -> Result<(Point<'a>, Note), String> {
    let selection = (arguments.db.clone(), arguments.into.clone());
    let wanted = arguments.at.map(|at| at.resolve(clock::wall()));
    let point = inventory.point(wanted.unwrap_or(UnixMillis(u64::MAX)));
    let note = cluster.restore_note()?.and_then(|text| serde_json::from_str::<Note>(&text).ok());
    let Some(occupied) = databases::occupied(arguments, cluster)? else {
        let point = point.ok_or_else(|| no_moment(inventory, url))?;
        let before = wanted.map_or(String::new(), |wanted| {
            let gap = duration(Duration::from_millis(point.time.until(wanted)));
            format!(", {gap} before the time asked for")
        });
        let verb = if arguments.dry_run { "Would restore" } else { "Restoring" };
        println!("{verb} the moment {}{before}, from {}.", moment::format(point.time), point.full.name);
        return Ok((
            point,
            Note { series: point.series.name.clone(), time_ms: point.time.0, selection, done: Vec::new() },
        ));
    };
    let Some(note) = note.filter(|note| note.selection == selection) else { return Err(occupied) };
    // A relative time has moved on since the first attempt.
    let time = UnixMillis(note.time_ms);
    let is_meant =
        !matches!(arguments.at, Some(Moment::At(_))) || point.is_some_and(|point| point.time == time);
    let series = inventory.series.iter().find(|series| series.name == note.series);
    match series.and_then(|series| series.point(time)).filter(|point| point.time == time && is_meant) {
        Some(point) => {
            let verb = if arguments.dry_run { "Would resume" } else { "Resuming" };
            println!("{verb} the interrupted restore of the moment {}.", moment::format(time));
            Ok((point, note))
        }
        None => Err(format!(
            "the keys that are there come from an interrupted restore of the moment {} of {}: resume that, or delete them",
            moment::format(time),
            note.series
        )),
    }
}

fn no_moment(inventory: &Inventory, url: &str) -> String {
    let complete = inventory.series.iter().flat_map(|series| &series.fulls).filter(|full| full.is_complete);
    match complete.map(|full| full.time).min() {
        Some(first) => format!("the oldest moment in {url} is {}", moment::format(first)),
        None => format!("there is no complete backup in {url}"),
    }
}

fn write(
    restore: &Restore<'_>,
    catalog: &Catalog,
    destinations: &[Destination],
    archive: &Metered<'_>,
    cluster: &mut Cluster,
    note: &mut Note,
) -> Result<(), String> {
    let save = |cluster: &mut Cluster, note: &Note| {
        cluster.change(&BackupChange::RestoreNote(serde_json::to_string(note).ok()))
    };
    cluster.raise_revisions(revision_floor(restore.mark().revision, clock::wall()), destinations)?;
    save(cluster, note)?;
    let (mut sent, mut expired) = (0, 0);
    // The first part is the catalog.
    for part in restore.manifest().parts.iter().skip(1) {
        let held = destinations.iter().filter(|destination| restore.holds(part, destination.mode));
        let mut sender = KeySender::new(held, cluster.credentials());
        if sender.is_empty() || note.done.contains(&part.owner.to_string()) {
            part.block_names(restore.full_name()).iter().for_each(|name| archive.count(name));
            continue;
        }
        restore.read_keys(part, &mut |key| {
            archive.count_key();
            sender.push(key)
        })?;
        let counts = sender.finish()?;
        (sent, expired) = (sent + counts.imported, expired + counts.expired);
        note.done.push(part.owner.to_string());
        save(cluster, note)?;
    }
    match note.selection {
        (None, _) => write_catalog(catalog, cluster)?,
        (Some(_), _) => cluster.change(&BackupChange::RestoreNote(None))?,
    }
    let mut progress = archive.progress.borrow_mut();
    progress.end();
    let expired =
        if expired > 0 { format!("; {} had expired since", human::keys(expired)) } else { String::new() };
    println!("Restored {} in {}{expired}.", human::keys(sent), duration(progress.elapsed()));
    if note.selection.0.is_none() {
        println!(
            "Functions, scripts, jobs, settings and users are restored, too. A password that this cluster had stays valid."
        );
    }
    Ok(())
}

fn write_catalog(catalog: &Catalog, cluster: &mut Cluster) -> Result<(), String> {
    for library in catalog.scripts().libraries() {
        cluster.call(&[b"FUNCTION", b"LOAD", b"REPLACE", &library.code])?;
    }
    for text in catalog.scripts().texts() {
        cluster.call(&[b"SCRIPT", b"LOAD", text])?;
    }
    for job in catalog.jobs().all() {
        let database = catalog.database_by_id(job.definition.spec.database);
        let index = database.map_or(DatabaseIndex(u32::MAX), |(index, _)| index);
        cluster.change(&BackupChange::RestoreJob(index, Box::new(job.clone())))?;
    }
    cluster.change(&BackupChange::RestoreAccess(catalog.portable_settings(), catalog.users().clone()))
}

/// Names the databases that aren't of the restored moment. Returns whether all have their data.
fn report(restore: &Restore<'_>, destinations: &[Destination]) -> bool {
    let (manifest, mut is_complete) = (restore.manifest(), true);
    for destination in destinations.iter().filter(|destination| destination.mode != Mode::Consistent) {
        let name = format!("'{}' ({})", printable(&destination.name), destination.mode.name());
        if !manifest.parts.iter().any(|part| restore.holds(part, destination.mode)) {
            eprintln!("NOT restored: the keys of {name}, which aren't in that full backup");
            is_complete = false;
        } else if manifest.mark.time != restore.mark().time {
            println!("{name} is as of the full backup of {}.", moment::format(manifest.mark.time));
        }
        if matches!(destination.mode, Mode::Local(_)) {
            println!("{name} is on the node at {}.", destination.address);
        }
    }
    is_complete
}
