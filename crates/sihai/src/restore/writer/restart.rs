//! Starts a restore again with its longest elements, after the filled nodes have refused one of them.

use super::Writer;
use crate::restore::cluster::Cluster;
use crate::restore::databases::Destination;
use crate::restore::keys::KeySender;
use crate::restore::long_elements::{LongElements, round_of};

/// One DEL has names of about this many bytes.
const DELETION_BYTES: usize = 32 << 10;

impl Writer<'_> {
    /// Deletes the keys that this restore has written, and writes those with long elements. Returns the
    /// lowest round that it has written. If that order can't help, this function changes nothing and
    /// returns `None`.
    pub(super) fn restart_with_long_elements(
        &mut self,
        destinations: &[Destination],
        cluster: &mut Cluster,
    ) -> Result<Option<u32>, String> {
        let mut long = LongElements::default();
        self.read_all(destinations, cluster.now(), |part, destination, key| {
            long.add(part, (destination.number(), cluster.mode_of(destination)), key.value.longest_element());
            Ok(())
        })?;
        if !long.can_order_help(cluster)? {
            return Ok(None);
        }
        self.archive.progress.borrow_mut().end();
        eprintln!("An element is too long for the filled nodes. Starting again with the longest elements.");
        self.delete_keys(destinations, cluster)?;
        for (round, parts) in long.rounds() {
            for number in parts {
                let part = &self.restore.manifest().parts[*number];
                let held = destinations.iter().filter(|it| self.restore.holds(part, it.mode)).collect();
                let mut sender = KeySender::new(cluster.credentials());
                self.read_part(part, held, cluster.now(), &mut |writer, destination, key| {
                    if round_of(key.value.longest_element()) != round {
                        return Ok(());
                    }
                    writer.begin(destination, cluster)?;
                    sender.push(destination, key)
                })?;
                sender.flush()?;
            }
        }
        Ok(long.rounds().last().map(|(round, _)| round))
    }

    /// Deletes all keys that the backup has, and resets the records. The keys that clients have added stay.
    fn delete_keys(&mut self, destinations: &[Destination], cluster: &mut Cluster) -> Result<(), String> {
        for destination in destinations {
            if !self.records.contains_key(&destination.number()) {
                continue;
            }
            self.reset(destination, cluster)?;
            let (now, mut names, mut bytes) = (cluster.now(), Vec::new(), 0);
            let mut delete = |names: Vec<Vec<u8>>| {
                let words = Vec::from_iter([&b"DEL"[..]].into_iter().chain(names.iter().map(Vec::as_slice)));
                cluster.call_in(&destination.gateways, destination.number(), &[&words]).map(drop)
            };
            self.read_all(std::slice::from_ref(destination), now, |_, _, key| {
                if bytes >= DELETION_BYTES {
                    bytes = 0;
                    delete(std::mem::take(&mut names))?;
                }
                bytes += key.key.len() + 1;
                names.push(key.key);
                Ok(())
            })?;
            if !names.is_empty() {
                delete(names)?;
            }
            // A full cluster may have refused the first attempt to store the record.
            self.save(destination, cluster)?;
        }
        Ok(())
    }
}
