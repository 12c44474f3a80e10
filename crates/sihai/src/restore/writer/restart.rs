//! Starts a restore again with its longest elements, after the filled nodes have refused one of them.

use super::Writer;
use crate::restore::cluster::Cluster;
use crate::restore::databases::Destination;
use crate::restore::keys::KeySender;
use crate::restore::long_elements::{LongElements, round_of};
use base::OrdMap;

/// One DEL has about this many bytes of key names.
const DELETION_BYTES: usize = 32 << 10;

impl Writer<'_> {
    /// Deletes the backup's keys from the cluster, and writes those with long elements. Returns the
    /// lowest round that it has written. If that order can't help, this function changes nothing and
    /// returns `None`.
    pub(super) fn restart_with_long_elements(
        &mut self,
        destinations: &[Destination],
        cluster: &mut Cluster,
    ) -> Result<Option<u32>, String> {
        let (archive, mut long) = (self.archive, LongElements::default());
        archive.extra_pass("checking", || {
            self.read_all(destinations, cluster.now(), |part, destination, key| {
                let database = (destination.number(), cluster.mode_of(destination));
                long.add(part, database, key.value.longest_element());
                Ok(())
            })
        })?;
        if !long.can_order_help(cluster)? {
            return Ok(None);
        }
        let notice = "An element is too long for the filled nodes. Starting again with the longest elements.";
        archive.progress.borrow_mut().print_line(notice);
        archive.extra_pass("deleting", || self.delete_keys(destinations, cluster))?;
        for (round, parts) in long.rounds() {
            archive.extra_pass("restoring long elements", || {
                parts.iter().try_for_each(|part| self.write_round(round, *part, destinations, cluster))
            })?;
        }
        Ok(long.rounds().last().map(|(round, _)| round))
    }

    /// Writes the keys of one round that the part with this number has.
    fn write_round(
        &mut self,
        round: u32,
        number: usize,
        destinations: &[Destination],
        cluster: &mut Cluster,
    ) -> Result<(), String> {
        let part = &self.restore.manifest().parts[number];
        let held = destinations.iter().filter(|it| self.restore.holds(part, it.mode)).collect();
        let mut sender = KeySender::new(cluster.credentials());
        self.read_part(part, held, cluster.now(), &mut |writer, destination, key| {
            if round_of(key.value.longest_element()) != round {
                return Ok(());
            }
            writer.begin(destination, cluster)?;
            sender.push(destination, key)?;
            // Each of these keys needs most of the nodes' room for requests.
            sender.flush()
        })
    }

    /// Deletes all keys that the backup has, and resets the records. The keys that clients have added stay.
    fn delete_keys(&mut self, destinations: &[Destination], cluster: &mut Cluster) -> Result<(), String> {
        let begun = Vec::from_iter(destinations.iter().filter(|it| self.records.contains_key(&it.number())));
        begun.iter().try_for_each(|destination| self.reset(destination, cluster))?;
        let mut batches = OrdMap::<u32, (Vec<Vec<u8>>, usize)>::new();
        self.read_all(destinations, cluster.now(), |_, destination, key| {
            let (names, bytes) = batches.entry(destination.number()).or_default();
            *bytes += key.key.len() + 1;
            names.push(key.key);
            if *bytes < DELETION_BYTES {
                return Ok(());
            }
            *bytes = 0;
            delete(std::mem::take(names), destination, cluster)
        })?;
        for destination in destinations {
            let (names, _) = batches.remove(&destination.number()).unwrap_or_default();
            delete(names, destination, cluster)?;
        }
        // A full cluster may have refused the first attempt to store a record.
        begun.iter().try_for_each(|destination| self.save(destination, cluster))
    }
}

fn delete(names: Vec<Vec<u8>>, destination: &Destination, cluster: &mut Cluster) -> Result<(), String> {
    if !names.is_empty() {
        let words = Vec::from_iter([&b"DEL"[..]].into_iter().chain(names.iter().map(Vec::as_slice)));
        cluster.call_in(&destination.gateways, destination.number(), &[&words])?;
    }
    Ok(())
}
