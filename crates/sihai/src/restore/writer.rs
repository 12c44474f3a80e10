//! Writes the keys of all parts, keeps each database's record, and counts the keys at the end.

use super::cluster::Cluster;
use super::databases::{Contents, Destination};
use super::fit::Fit;
use super::keys::KeySender;
use super::long_elements::round_of;
use super::metered::Metered;
use super::record::{Record, Source, Tally};
use crate::gateways::Gateways;
use crate::load::available;
use crate::load::held::HeldValue;
use backup::AssembledKey;
use backup::format::Part;
use backup::restore::Restore;
use base::{DatabaseId, OrdMap, OrdSet, UnixMillis};
use catalog::Catalog;
use catalog::backup::RESTORE_KEY;
use catalog::state::databases::Mode;
use client::human::{self, grouped, plural};
use keyspace::rdb::Piece;
use resp::{ErrorKind, Frame};
use shard::state_machine::revisions::revision_floor;

mod restart;

/// The advice after a failure.
pub(super) const RESUME: &str = "The restore is NOT complete: the same command resumes it, and may overwrite what clients have written to its keys";
const START_AGAIN: &str = "The restore is NOT complete: empty the database, and repeat it";

/// The nodes' clocks may differ by this much.
const CLOCK_MARGIN_MS: u64 = 2000;

/// A key of the backup, with all pieces of its value.
type HeldKey = AssembledKey<HeldValue>;

/// The numbers of keys in a restore.
#[derive(Debug, Default)]
pub(super) struct Totals {
    pub(super) keys: u64,
    /// The number of keys that were left out because they had expired.
    pub(super) expired: u64,
    /// The number of additional keys in the destinations, which clients have written meanwhile.
    pub(super) others: u64,
    /// The databases that were being restored when the backup was taken.
    pub(super) unfinished: OrdSet<DatabaseId>,
}

/// One run of a restore.
pub(super) struct Writer<'a> {
    restore: &'a Restore<'a>,
    archive: &'a Metered<'a>,
    source: Source,
    /// This restore's records, by their databases' numbers.
    records: OrdMap<u32, Record>,
    /// The databases that hold a record. The record is this restore's, or is all that an earlier restore has
    /// left.
    holders: OrdMap<u32, Gateways>,
    totals: Totals,
    /// The memory that the keys need, if they must fit beside live data.
    fit: Option<Fit>,
    /// Whether a record has disappeared, so that repeating the command would be refused instead of resuming.
    has_lost_record: bool,
    /// Whether a request has been too large for a node's memory cap.
    was_too_large: bool,
}

impl<'a> Writer<'a> {
    pub(super) fn new(
        restore: &'a Restore<'a>,
        archive: &'a Metered<'a>,
        source: Source,
        contents: &[Contents],
    ) -> Self {
        let held = || contents.iter().filter_map(|database| Some((database, database.record.as_ref()?)));
        let resumed =
            held().filter(|(_, record)| record.source == source && record.full == restore.full_name());
        Self {
            restore,
            archive,
            records: resumed.map(|(database, record)| (database.index, record.clone())).collect(),
            holders: held().map(|(database, _)| (database.index, database.gateways.clone())).collect(),
            source,
            totals: Totals::default(),
            fit: None,
            has_lost_record: false,
            was_too_large: false,
        }
    }

    /// Fails if an available database would get a value that it can't hold. That takes a pass over the keys
    /// that come from a database of another mode.
    pub(super) fn check_types(
        &mut self,
        destinations: &[Destination],
        cluster: &Cluster,
    ) -> Result<(), String> {
        let (restore, archive) = (self.restore, self.archive);
        for destination in destinations.iter().filter(|it| it.is_available && it.mode != Mode::Available) {
            let mut parts =
                restore.manifest().parts.iter().filter(|part| restore.holds(part, destination.mode));
            archive.extra_pass("checking", || {
                parts.try_for_each(|part| {
                    self.read_part(part, vec![destination], cluster.now(), &mut |_, _, key| {
                        key.value.visit(|piece| available::check(&destination.name, &key.key, piece))
                    })
                })
            })?;
        }
        self.totals = Totals::default();
        Ok(())
    }

    /// Fails unless the keys fit beside the cluster's live data. That takes a pass over all of them.
    pub(super) fn check_fit(
        &mut self,
        catalog: &Catalog,
        destinations: &[Destination],
        contents: &[Contents],
        cluster: &mut Cluster,
    ) -> Result<(), String> {
        let (archive, mut fit) = (self.archive, Fit::new(catalog));
        // Skip as many keys as an interrupted restore has written to each database: they take no more memory.
        let mut written = OrdMap::from_iter(contents.iter().map(|it| (Some(it.index), it.keys)));
        archive.extra_pass("checking", || {
            self.read_all(destinations, cluster.now(), |_, destination, key| {
                match written.get_mut(&destination.index) {
                    Some(count @ 1..) => *count -= 1,
                    _ => fit.add(destination, cluster, key)?,
                }
                Ok(())
            })
        })?;
        self.fit.insert(fit).check_all(cluster)
    }

    /// Reads and counts all keys, without writing any.
    pub(super) fn read(&mut self, destinations: &[Destination], cluster: &Cluster) -> Result<Totals, String> {
        self.read_all(destinations, cluster.now(), |_, _, _| Ok(()))
    }

    /// Writes all keys, and fails unless the cluster has them then.
    pub(super) fn write(
        &mut self,
        destinations: &[Destination],
        cluster: &mut Cluster,
    ) -> Result<Totals, String> {
        let written = self
            .write_keys(destinations, cluster)
            .and_then(|()| destinations.iter().try_for_each(|destination| self.count(destination, cluster)));
        written
            .map_err(|why| format!("{why}. {}", if self.has_lost_record { START_AGAIN } else { RESUME }))?;
        Ok(std::mem::take(&mut self.totals))
    }

    /// Ends the restore by deleting its records.
    pub(super) fn finish(self, cluster: &mut Cluster) -> Result<(), String> {
        self.holders.iter().try_for_each(|(index, gateways)| {
            cluster.call_in(gateways, *index, &[&[b"DEL", RESTORE_KEY]]).map(drop).map_err(|why| {
                let key = human::quoted(RESTORE_KEY);
                format!("{why}. All is restored, but the key {key} is left in database {index} and perhaps others: delete it")
            })
        })
    }

    /// Writes all keys, and starts again with the long elements if one of them came too late.
    fn write_keys(&mut self, destinations: &[Destination], cluster: &mut Cluster) -> Result<(), String> {
        let (archive, mark) = (self.archive, self.restore.mark());
        cluster.raise_revisions(revision_floor((mark.revision, mark.time), cluster.now()).0, destinations)?;
        let start = archive.position();
        let Err(why) = self.write_parts(destinations, cluster, u32::MAX) else { return Ok(()) };
        if !self.was_too_large {
            return Err(why);
        }
        archive.rewind(start);
        let restarted = self.restart_with_long_elements(destinations, cluster)?;
        self.totals = Totals::default();
        self.write_parts(destinations, cluster, restarted.ok_or(why)?)
    }

    /// Writes the keys of the parts that the records lack. The keys of `written_round` and of all higher
    /// rounds are in the cluster already, and are only counted.
    fn write_parts(
        &mut self,
        destinations: &[Destination],
        cluster: &mut Cluster,
        written_round: u32,
    ) -> Result<(), String> {
        let mut sent = 0u64;
        for (number, part) in self.restore.manifest().parts.iter().enumerate().skip(1) {
            let is_due = |destination: &&Destination| {
                self.restore.holds(part, destination.mode)
                    && self.records.get(&destination.number()).is_none_or(|record| record.parts <= number)
            };
            let due: Vec<&Destination> = destinations.iter().filter(is_due).collect();
            let mut sender = KeySender::new(cluster.credentials());
            let read = self.read_part(part, due.clone(), cluster.now(), &mut |writer, destination, key| {
                if let Some(fit) = writer.fit.as_ref().filter(|it| it.is_slice_end(sent)) {
                    // The earlier keys must have arrived, or the cluster wouldn't count their memory.
                    sender.flush()?;
                    fit.check_slice(cluster)?;
                }
                sent += 1;
                writer.begin(destination, cluster)?;
                writer
                    .records
                    .entry(destination.number())
                    .and_modify(|record| record.keys.add(deadline_of(&key)));
                if round_of(key.value.longest_element()) >= written_round {
                    return Ok(());
                }
                sender.push(destination, key)
            });
            read.and_then(|()| sender.flush()).inspect_err(|_| self.was_too_large = sender.was_too_large)?;
            for destination in due {
                self.records.entry(destination.number()).and_modify(|record| record.parts = number + 1);
                self.save(destination, cluster)?;
            }
        }
        Ok(())
    }

    /// Calls `visit` with all keys that belong to these databases and haven't expired, each with the
    /// number of its part, and counts them.
    fn read_all(
        &mut self,
        destinations: &[Destination],
        now: UnixMillis,
        mut visit: impl FnMut(usize, &Destination, HeldKey) -> Result<(), String>,
    ) -> Result<Totals, String> {
        // The first part is the catalog.
        for (number, part) in self.restore.manifest().parts.iter().enumerate().skip(1) {
            let held = destinations.iter().filter(|destination| self.restore.holds(part, destination.mode));
            self.read_part(part, held.collect(), now, &mut |writer, destination, key| {
                writer.totals.keys += 1;
                visit(number, destination, key)
            })?;
        }
        Ok(std::mem::take(&mut self.totals))
    }

    /// Calls `visit` with the keys of a part that belong to these databases, and haven't expired.
    fn read_part<'d>(
        &mut self,
        part: &Part,
        destinations: Vec<&'d Destination>,
        now: UnixMillis,
        visit: &mut dyn FnMut(&mut Self, &'d Destination, HeldKey) -> Result<(), String>,
    ) -> Result<(), String> {
        let (restore, archive) = (self.restore, self.archive);
        let destinations: OrdMap<_, _> = destinations.into_iter().map(|it| (it.id, it)).collect();
        if destinations.is_empty() {
            part.block_names(restore.full_name()).iter().for_each(|name| archive.count(name));
            return Ok(());
        }
        let mut incomplete = OrdMap::new();
        restore.read_pieces(part, &mut |Piece { item, is_last, .. }| {
            if is_last {
                archive.count_key();
            }
            let Some(destination) = destinations.get(&item.database) else { return Ok(()) };
            let name = (item.database, item.key);
            let value = HeldValue::extended(incomplete.remove(&name), item.value);
            if !is_last {
                incomplete.insert(name, value);
                return Ok(());
            }
            match (HeldKey { database: name.0, key: name.1, value, expires_at: item.expires_at }) {
                key if key.key == RESTORE_KEY => _ = self.totals.unfinished.insert(key.database),
                key if deadline_of(&key).is_some_and(|at| at <= now) => self.totals.expired += 1,
                key => visit(self, destination, key)?,
            }
            Ok(())
        })
    }

    /// Stores a database's first record if it has none. Fails if another restore has begun to fill the
    /// database.
    fn begin(&mut self, destination: &Destination, cluster: &mut Cluster) -> Result<(), String> {
        let (index, gateways) = (destination.number(), &destination.gateways);
        if self.records.contains_key(&index) {
            return Ok(());
        }
        let (source, full) = (self.source.clone(), self.restore.full_name().into());
        let record = Record { source, full, parts: 0, keys: Tally::new(cluster.now()) };
        let text = encode(&record);
        // An available database has no NX.
        let is_new = !self.holders.contains_key(&index) && destination.is_consistent;
        let set = [b"SET", RESTORE_KEY, &text, b"NX"];
        let stored = cluster.call_in(
            gateways,
            index,
            &[&set[..if is_new { 4 } else { 3 }], &[b"GET", RESTORE_KEY]],
        )?;
        if stored.as_bytes() != Some(&text) {
            return Err(format!("another restore has just begun to fill database {index}"));
        }
        self.holders.insert(index, gateways.clone());
        self.records.insert(index, record);
        Ok(())
    }

    /// Updates a database's record if it has one. Fails if the record has disappeared from the cluster.
    fn save(&mut self, destination: &Destination, cluster: &mut Cluster) -> Result<(), String> {
        let index = destination.number();
        let Some(text) = self.records.get(&index).map(encode) else { return Ok(()) };
        match cluster.call_in(&destination.gateways, index, &[&[b"SET", RESTORE_KEY, &text, b"XX"]]) {
            Ok(Frame::Null) => {}
            // The last keys may have filled the cluster. The earlier record is still valid for resuming.
            Err(failure) if failure.kind.is_some_and(ErrorKind::is_out_of_memory) => return Ok(()),
            stored => return Ok(stored.map(drop)?),
        }
        self.has_lost_record = true;
        Err(match cluster.has_evicted() {
            true => format!("keys of database {index} were evicted: {EVICTION_ADVICE}"),
            false => format!(
                "database {index} was flushed or swapped meanwhile, or another restore into it has ended"
            ),
        })
    }

    /// Resets a database's record to no keys written, so that the next attempt sends everything again.
    fn reset(&mut self, destination: &Destination, cluster: &mut Cluster) -> Result<(), String> {
        let began = Tally::new(cluster.now());
        self.records
            .entry(destination.number())
            .and_modify(|record| (record.parts, record.keys) = (0, began));
        self.save(destination, cluster)
    }

    /// Fails if a database has fewer keys than were sent to it, not counting the keys that have expired
    /// since.
    fn count(&mut self, destination: &Destination, cluster: &mut Cluster) -> Result<(), String> {
        let index = destination.number();
        let Some(sent) = self.records.get(&index).map(|record| record.keys.clone()) else { return Ok(()) };
        let found =
            cluster.count_keys(&destination.gateways, index, destination.is_consistent)?.saturating_sub(1);
        let alive = sent.alive_at(cluster.now().plus(CLOCK_MARGIN_MS));
        let was_evicted = found < *alive.end() && cluster.has_evicted();
        if found < *alive.start() || was_evicted {
            self.reset(destination, cluster)?;
            let cause = if was_evicted {
                format!("evicted: {EVICTION_ADVICE}")
            } else {
                "deleted or evicted meanwhile".into()
            };
            let (found, sent) = (grouped(found), plural(sent.total(), "key"));
            return Err(format!(
                "database {index} has only {found} of the {sent} sent to it. The rest was {cause}"
            ));
        }
        self.save(destination, cluster)?;
        self.totals.keys += sent.total();
        self.totals.others += found.saturating_sub(sent.total());
        Ok(())
    }
}

const EVICTION_ADVICE: &str = "the data doesn't fit into maxmemory, so raise that";

fn encode(record: &Record) -> Vec<u8> {
    serde_json::to_vec(record).expect("it has only texts and numbers")
}

/// The time at which a key expires: by its own TTL, or with the last field of a hash.
fn deadline_of(key: &HeldKey) -> Option<UnixMillis> {
    key.expires_at.into_iter().chain(key.value.fields_end()).min()
}
