//! `sihai backup verify`: reads every object at a location.

use super::moment::format;
use super::{print_omissions, size_of_all};
use crate::Exit;
use crate::progress::Progress;
use backup::inventory::{Inventory, Listed, Series, StoredFull, StoredSegment};
use backup::restore::{LogReader, read_manifest};
use base::UnixMillis;
use catalog::backup::Location;
use client::human::{bytes, printable};
use client::outln;
use server::archive::store::Store;

/// Reads and checks every object. Returns `Exit::WithExceptions` if no object is damaged, but a backup is
/// incomplete or needs another key.
pub(super) fn run(location: &Location) -> Result<Exit, String> {
    let store = Store::open(location)?;
    let inventory = store.inventory()?;
    let mut verifier = Verifier::new(&store, &inventory);
    for series in &inventory.series {
        for full in series.fulls.iter().filter(|full| full.is_complete()) {
            verifier.full(series, full)?;
        }
    }
    verifier.progress.end();
    let fulls = || inventory.series.iter().flat_map(|series| &series.fulls);
    for full in fulls().filter(|full| !full.is_complete()) {
        outln!("{} has no manifest: it is being written, was interrupted, or has lost it", full.name);
    }
    let has_all = print_omissions(&inventory);
    let (unread, all) = (verifier.with_other_key, fulls().filter(|full| full.is_complete()).count());
    match (verifier.faults, inventory.point(UnixMillis(u64::MAX))) {
        (0, Some(_)) if unread == all => Err(format!("all backups in {} need another key", location.url)),
        (0, Some(_)) if unread > 0 => {
            outln!(
                "Not read, for lack of their key: {unread} of {all} full backups. The rest is as it was written."
            );
            Ok(Exit::complete_if(false))
        }
        (0, None) => Err(format!("there is no complete backup in {}", location.url)),
        (0, Some(newest)) => {
            let (read, newest) = (bytes(verifier.read_bytes), format(newest.time));
            outln!("Everything is as it was written: {read}, restorable up to {newest}.");
            Ok(Exit::complete_if(has_all && fulls().all(|full| full.is_complete())))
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
    /// The number of full backups that need another key.
    with_other_key: usize,
}

impl<'a> Verifier<'a> {
    fn new(store: &'a Store, inventory: &Inventory) -> Self {
        let size = |series: &Series| {
            let log = series.segments.iter().map(|segment| &segment.object);
            size_of_all(series.fulls.iter().flat_map(|full| &full.objects).chain(log))
        };
        let total_bytes = inventory.series.iter().map(size).sum();
        Self {
            store,
            progress: Progress::new(0, None),
            read_bytes: 0,
            total_bytes,
            faults: 0,
            with_other_key: 0,
        }
    }

    /// Verifies a full backup, and the log segments from there to the next full backup.
    fn full(&mut self, series: &Series, full: &StoredFull) -> Result<(), String> {
        let manifest = read_manifest(self.store, &full.name);
        if let Err(why) = &manifest
            && self.store.needs_other_key(&full.objects[0].name)
        {
            self.progress.end();
            outln!("{}", printable(why));
            self.with_other_key += 1;
            return Ok(());
        }
        let manifest = manifest.inspect_err(|why| self.report(why)).ok();
        let blocks: Vec<String> = match &manifest {
            Some(manifest) => manifest.parts.iter().flat_map(|part| part.block_names(&full.name)).collect(),
            None => full.objects[1..].iter().map(|object| object.name.clone()).collect(),
        };
        self.store.get_each(&blocks, |name, content| {
            self.count(full.objects.iter().find(|object| object.name == name), content.err());
            Ok(())
        })?;
        // A mark from before the next full backup may lie in a later segment than that backup's first
        // segment.
        let next = series.fulls.iter().find(|next| next.is_complete() && next.time > full.time);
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
        let faults = self.faults;
        self.store.get_each(&names, |_, content| {
            let Some(segment) = segments.next() else { return Ok(()) };
            let read = content.and_then(|content| match &mut reader {
                Some(reader) => reader.read(segment, content, |_, _| Ok(())).map(drop),
                None => Ok(()),
            });
            // After an unreadable segment, the log can't be followed. Only the envelopes of the later
            // segments can be verified.
            reader.take_if(|_| read.is_err());
            self.count(Some(&segment.object), read.err());
            Ok(())
        })?;
        // A restore requires every segment number, even if the first segment has no entry that it needs.
        let gap = series.gap_after(full).filter(|gap| log.last().is_some_and(|last| *gap < last.number));
        gap.filter(|_| self.faults == faults)
            .iter()
            .for_each(|gap| self.report(&series.missing_segment(*gap)));
        Ok(())
    }

    fn count(&mut self, object: Option<&Listed>, fault: Option<String>) {
        self.read_bytes += size_of_all(object);
        self.progress.show_bytes("verifying", self.read_bytes, self.total_bytes.max(self.read_bytes));
        fault.iter().for_each(|why| self.report(why));
    }

    fn report(&mut self, fault: &str) {
        self.progress.end();
        outln!("{}", printable(fault));
        self.faults += 1;
    }
}
