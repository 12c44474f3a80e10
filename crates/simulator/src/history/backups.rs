//! The continuous backup: what its store holds, and when its marks were taken.

use backup::inventory::{Browse, Content, Inventory, Listed, Probe};
use base::{OrdMap, UnixMillis};
use bytes::Bytes;
use std::ops::RangeInclusive;

/// The history of the continuous backup.
#[derive(Debug, Default)]
pub struct Backups {
    /// The stored objects by name, and when each was stored.
    pub objects: OrdMap<String, (Bytes, UnixMillis)>,
    /// When the barrier of each mark was released. That is one instant, unless two nodes have read the same
    /// time from their clocks.
    pub marks: OrdMap<UnixMillis, RangeInclusive<u64>>,
    /// Each time that the catalog has called restorable, with the stored moment that a restore would then
    /// have used. No claims are added after a loss of objects, because the nodes learn of a loss only later.
    pub claims: OrdMap<UnixMillis, Option<UnixMillis>>,
    /// Whether the store has lost objects.
    pub has_lost_objects: bool,
}

impl Backups {
    /// The backups in the store.
    pub fn inventory(&self) -> Inventory {
        Inventory::read(self).expect("it is in memory")
    }

    /// The simulated times of the moments that can be restored, in order.
    pub fn restorable(&self) -> Vec<u64> {
        let inventory = self.inventory();
        let is_stored = |time| inventory.point(time).is_some_and(|point| point.time == time);
        let marks = self.marks.iter().filter(|(time, _)| is_stored(**time));
        let mut times: Vec<u64> = marks.map(|(_, taken)| *taken.start()).collect();
        times.sort_unstable();
        times
    }
}

impl Browse for Backups {
    fn list(&self, prefix: &str, after: &str) -> Result<Vec<Listed>, String> {
        let objects =
            self.objects.iter().filter(|(name, _)| name.starts_with(prefix) && name.as_str() > after);
        let listed = objects.map(|(name, (content, stored_at))| Listed {
            name: name.clone(),
            bytes: content.len() as u64,
            stored_at: *stored_at,
        });
        Ok(listed.collect())
    }

    fn probe(&self, names: &[String]) -> Result<Vec<Probe>, String> {
        let probe = |name| Probe {
            is_encrypted: Some(false),
            content: Content::Readable(self.objects[name].0.clone()),
        };
        Ok(names.iter().map(probe).collect())
    }
}
