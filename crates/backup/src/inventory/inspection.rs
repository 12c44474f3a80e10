//! Lists a location, and checks its full backups against their manifests. No block or segment is read.

use super::{Condition, Inventory, Listed, Series, StoredFull};
use crate::format::{BLOCK_COUNT, CONTINUOUS, MANIFEST, Manifest, ONCE};
use base::OrdSet;
use base::codec::Decode;
use bytes::Bytes;
use env::api::{ArchiveError, Extent};

/// A store whose objects can be listed. An error means that the request to the store has failed.
pub trait Browse {
    /// The objects of series whose names begin with `prefix`, and sort after `after`.
    fn list(&self, prefix: &str, after: &str) -> Result<Vec<Listed>, String>;
    /// Reads objects as far as possible, also if their encryption key is missing.
    fn probe(&self, names: &[String]) -> Result<Vec<Probe>, String>;
}

/// An object, as far as it can be read.
#[derive(Debug)]
pub struct Probe {
    /// Whether the object is encrypted; `None` if the object is faulty.
    pub is_encrypted: Option<bool>,
    /// The object's content, or the reason why it can't be read.
    pub content: Content,
}

/// The content of an object.
#[derive(Debug)]
pub enum Content {
    /// The object's bytes.
    Readable(Bytes),
    /// The checksum is right, but reading the object needs another key or a later release.
    Locked,
    /// The object is missing or damaged. The sentence names the object.
    Faulty(String),
}

impl Inventory {
    /// The backups in a store.
    pub fn read(store: &dyn Browse) -> Result<Self, String> {
        let list = || Ok::<_, String>([store.list(CONTINUOUS, "")?, store.list(ONCE, "")?].concat());
        let listing = list()?;
        let newest = listing.iter().map(|object| object.stored_at).max();
        let inventory = Self::inspect(store, listing)?;
        if !inventory.series.iter().any(Series::has_fault) {
            return Ok(inventory);
        }
        // List again: a listing may miss an object that is stored meanwhile, and still show a later object.
        Self::inspect(store, list()?.into_iter().filter(|object| Some(object.stored_at) <= newest).collect())
    }

    fn inspect(store: &dyn Browse, listing: Vec<Listed>) -> Result<Self, String> {
        let mut inventory = Self::new(listing);
        let fulls =
            inventory.series.iter().flat_map(|series| &series.fulls).filter(|full| full.is_complete());
        let manifests: Vec<String> = fulls.map(|full| format!("{}/{MANIFEST}", full.name)).collect();
        let mut probes = store.probe(&manifests)?.into_iter();
        for series in &mut inventory.series {
            for (full, probe) in series.fulls.iter_mut().filter(|full| full.is_complete()).zip(&mut probes) {
                series.cluster = series.cluster.or(full.inspect(probe));
            }
        }
        Ok(inventory)
    }
}

/// Checks that the newest moment of a series has all its objects. Older objects aren't listed.
pub fn audit(store: &dyn Browse, extent: &Extent) -> Result<(), ArchiveError> {
    let name = &extent.series;
    let fulls = |at: base::UnixMillis| store.list(&format!("{name}/full-"), &format!("{name}/full-{}", at.0));
    let mut series = Series { name: name.clone(), ..Series::default() };
    let mut first = extent.segments.saturating_sub(1);
    if let Some(full_at) = extent.full_at {
        series = Inventory::inspect(store, fulls(full_at)?)?.series.pop().unwrap_or(series);
        // A deposed leader may have stored a later full backup, and retention may then have deleted the
        // backup that the catalog records.
        let Some(base) = series.fulls.iter().find(|full| full.is_usable()) else {
            return Err(ArchiveError::Missing(match series.fulls.first().map(|full| &full.condition) {
                Some(Condition::Faulty(fault)) => fault.clone(),
                _ => format!("{name}/full-{}-*/{MANIFEST} is missing", full_at.0),
            }));
        };
        first = first.min(base.first_segment);
    }
    let log = Inventory::new(store.list(&format!("{name}/log/"), &format!("{name}/log/{first:010}"))?);
    let stored = log.series.iter().flat_map(|it| &it.segments).filter(|it| it.object.bytes > 0);
    let stored: OrdSet<u64> = stored.map(|it| it.number).collect();
    match (first..extent.segments).find(|number| !stored.contains(number)) {
        Some(number) => Err(ArchiveError::Missing(series.missing_segment(number))),
        None => Ok(()),
    }
}

impl Series {
    fn has_fault(&self) -> bool {
        let is_faulty = |full: &StoredFull| matches!(full.condition, Condition::Faulty(_));
        self.fulls.iter().any(is_faulty) || self.fulls.first().and_then(|full| self.gap_after(full)).is_some()
    }
}

impl StoredFull {
    /// Sets the backup's condition from its manifest, and returns the id of the cluster that was backed up.
    fn inspect(&mut self, Probe { is_encrypted, content }: Probe) -> Option<u128> {
        let mut cluster = None;
        self.is_encrypted = is_encrypted;
        self.condition = match content {
            Content::Faulty(fault) => Condition::Faulty(fault),
            Content::Locked => self.count_blocks(),
            Content::Readable(bytes) => match Manifest::from_bytes(bytes) {
                Ok(manifest) => {
                    (cluster, self.omitted) = (Some(manifest.cluster), manifest.omitted.clone());
                    self.find_blocks(&manifest)
                }
                Err(error) => {
                    Condition::Faulty(format!("{}/{MANIFEST} can't be decoded: {error}", self.name))
                }
            },
        };
        cluster
    }

    fn find_blocks(&self, manifest: &Manifest) -> Condition {
        let stored = self.objects.iter().filter(|object| object.bytes > 0).map(|object| object.name.as_str());
        let stored: OrdSet<&str> = stored.collect();
        let mut blocks = manifest.parts.iter().flat_map(|part| part.block_names(&self.name));
        match blocks.find(|block| !stored.contains(block.as_str())) {
            Some(block) => Condition::Faulty(format!("{block} is missing")),
            None => Condition::Sound,
        }
    }

    fn count_blocks(&self) -> Condition {
        let files = || self.objects.iter().filter_map(|object| object.name.rsplit('/').next());
        let is_block = |file: &&str| {
            let is_numbered = |(_, number): (&str, &str)| number.len() == 6 && number.parse::<u32>().is_ok();
            !file.starts_with(BLOCK_COUNT) && file.rsplit_once('-').is_some_and(is_numbered)
        };
        match files().find_map(|file| file.strip_prefix(BLOCK_COUNT)?.parse::<usize>().ok()) {
            None => Condition::Unchecked,
            Some(count) if files().filter(is_block).count() >= count => Condition::Sound,
            Some(_) => Condition::Faulty(format!("a block of {} is missing", self.name)),
        }
    }
}
