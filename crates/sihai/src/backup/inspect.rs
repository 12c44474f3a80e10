//! `sihai backup list`, `verify` and `prune`, which need no cluster.

use super::arguments::Keep;
use super::moment::format;
use crate::Exit;
use crate::progress::Progress;
use backup::inventory::{Inventory, Listed, Series, StoredFull, StoredSegment};
use backup::restore::{LogReader, read_manifest};
use base::UnixMillis;
use catalog::backup::Location;
use client::human::table;
use client::human::{bytes, grouped, printable};
use server::archive::envelope::blames_key;
use server::archive::store::Store;
use server::clock;

/// Prints one row for each full backup.
pub(super) fn list(location: &Location) -> Result<(), String> {
    let inventory = Store::open(location)?.inventory()?;
    let rows =
        inventory.series.iter().flat_map(|series| series.fulls.iter().map(move |full| row(series, full)));
    let rows: Vec<_> = rows.collect();
    match rows.is_empty() {
        true => println!("There is no backup in {}.", location.url),
        false => print!(
            "{}",
            table(["FULL BACKUP OF", "RESTORABLE UP TO", "SIZE", "LOG", "FOLDER"], rows.into_iter())
        ),
    }
    Ok(())
}

fn row(series: &Series, full: &StoredFull) -> [String; 5] {
    let next = series.fulls.iter().find(|next| next.is_complete && next.time > full.time);
    let last =
        series.point(UnixMillis(next.map_or(u64::MAX, |next| next.time.0 - 1))).filter(|_| full.is_complete);
    let log = last.iter().flat_map(|last| last.segments).map(|segment| &segment.object);
    [
        format(full.time),
        last.map_or("incomplete".into(), |last| format(last.time)),
        bytes(size_of_all(&full.objects)),
        if series.is_continuous && full.is_complete { bytes(size_of_all(log)) } else { "-".into() },
        full.name.clone(),
    ]
}

fn size_of_all<'a>(objects: impl IntoIterator<Item = &'a Listed>) -> u64 {
    objects.into_iter().map(|object| object.bytes).sum()
}

/// Deletes what retention doesn't keep.
pub(super) fn prune(location: &Location, keep: Keep, is_dry_run: bool) -> Result<(), String> {
    let (store, now) = (Store::open(location)?, clock::wall());
    let inventory = store.inventory()?;
    let expired = inventory.expired(UnixMillis(now.0.saturating_sub(keep.millis())), now, true);
    if !is_dry_run {
        store.delete(&expired)?;
    }
    println!(
        "{} objects ({}) {}.",
        grouped(expired.len() as u64),
        bytes(size_of_all(expired)),
        if is_dry_run { "would be deleted" } else { "were deleted" }
    );
    Ok(())
}

/// Reads everything. An exception is that all is sound, but a backup is incomplete.
pub(super) fn verify(location: &Location) -> Result<Exit, String> {
    let store = Store::open(location)?;
    let inventory = store.inventory()?;
    let mut verifier = Verifier::new(&store, &inventory);
    for series in &inventory.series {
        for full in series.fulls.iter().filter(|full| full.is_complete) {
            verifier.full(series, full)?;
        }
    }
    verifier.progress.end();
    let fulls = || inventory.series.iter().flat_map(|series| &series.fulls);
    for full in fulls().filter(|full| !full.is_complete) {
        println!("{} has no manifest: it is being written, was interrupted, or has lost it", full.name);
    }
    match (verifier.faults, inventory.point(UnixMillis(u64::MAX))) {
        (0, None) => Err(format!("there is no complete backup in {}", location.url)),
        (0, Some(newest)) => {
            let (read, newest) = (bytes(verifier.read_bytes), format(newest.time));
            println!("Everything is as it was written: {read}, restorable up to {newest}.");
            Ok(Exit::complete_if(fulls().all(|full| full.is_complete)))
        }
        (1, _) => Err(format!("1 fault was found in {}", location.url)),
        (faults, _) => Err(format!("{faults} faults were found in {}", location.url)),
    }
}

struct Verifier<'a> {
    store: &'a Store,
    progress: Progress,
    read_bytes: u64,
    total_bytes: u64,
    faults: u64,
}

impl<'a> Verifier<'a> {
    fn new(store: &'a Store, inventory: &Inventory) -> Self {
        let size = |series: &Series| {
            let log = series.segments.iter().map(|segment| &segment.object);
            size_of_all(series.fulls.iter().flat_map(|full| &full.objects).chain(log))
        };
        let total_bytes = inventory.series.iter().map(size).sum();
        Self { store, progress: Progress::new(0, None), read_bytes: 0, total_bytes, faults: 0 }
    }

    /// Verifies a full backup, and the log up to where the next one's begins.
    fn full(&mut self, series: &Series, full: &StoredFull) -> Result<(), String> {
        let manifest = read_manifest(self.store, &full.name).inspect_err(|why| self.report(why));
        // All its objects would fail alike.
        if manifest.as_ref().is_err_and(|why| blames_key(why)) {
            return Ok(());
        }
        let manifest = manifest.ok();
        let blocks: Vec<String> = match &manifest {
            Some(manifest) => manifest.parts.iter().flat_map(|part| part.block_names(&full.name)).collect(),
            None => full.objects[1..].iter().map(|object| object.name.clone()).collect(),
        };
        self.store.get_each(&blocks, |name, content| {
            self.count(full.objects.iter().find(|object| object.name == name), content.err());
            Ok(())
        })?;
        // The marks before the next full backup may lie in segments after its first.
        let next = series.fulls.iter().find(|next| next.is_complete && next.time > full.time);
        let log = series.log_of(full);
        let is_needed = |segment: &StoredSegment| {
            next.is_none_or(|next| {
                segment.number <= next.first_segment || segment.mark.is_some_and(|at| at <= next.time)
            })
        };
        let log = &log[..log.iter().rposition(is_needed).map_or(0, |last| last + 1)];
        let names: Vec<String> = log.iter().map(|segment| segment.object.name.clone()).collect();
        let (mut reader, mut segments) =
            (manifest.map(|manifest| LogReader::new(full, &manifest)), log.iter());
        self.store.get_each(&names, |_, content| {
            let Some(segment) = segments.next() else { return Ok(()) };
            let read = content.and_then(|content| match &mut reader {
                Some(reader) => reader.read(segment, content, |_, _| Ok(())).map(drop),
                None => Ok(()),
            });
            // After a gap, only the envelopes can be verified.
            reader.take_if(|_| read.is_err());
            self.count(Some(&segment.object), read.err());
            Ok(())
        })
    }

    fn count(&mut self, object: Option<&Listed>, fault: Option<String>) {
        self.read_bytes += size_of_all(object);
        self.progress.show_bytes("verifying", self.read_bytes, self.total_bytes.max(self.read_bytes));
        fault.iter().for_each(|why| self.report(why));
    }

    fn report(&mut self, fault: &str) {
        self.progress.end();
        println!("{}", printable(fault));
        self.faults += 1;
    }
}
