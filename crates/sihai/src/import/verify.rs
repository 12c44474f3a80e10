//! `--verify`: compares a running origin with the target, key by key, while both serve.
//!
//! One pass scans the origin and compares each key. A second pass scans the target for keys that the origin
//! lacks. A key that differs may only be waiting for `--follow`, so it becomes a *suspect*, which is compared
//! again in later rounds. A suspect counts as different once neither side has changed it for a while.

/// One side's connection, and its keys as they are read.
mod side;
/// Whether two versions of a key are equal.
mod values;

use super::{DbMapping, cluster, libraries};
use crate::Exit;
use crate::load::sender::Target;
use crate::origin::{self, Origin};
use crate::progress::Progress;
use base::{OrdMap, OrdSet};
use client::connection::Connection;
use client::human::{grouped, keys, quoted};
use client::outln;
use client::retry::Failure;
use side::Side;
use std::time::{Duration, Instant};
use values::Verdict;

/// The pause between two comparisons of the keys that differ.
const ROUND_INTERVAL: Duration = Duration::from_millis(100);
/// A key is different once both of its versions have stayed the same for this long.
const SETTLE_TIME: Duration = Duration::from_secs(2);
/// A key that keeps changing is reported as not compared after this long.
const ROUNDS_TIME_MAX: Duration = Duration::from_secs(10);
/// The rounds begin early once this many keys wait for them, which bounds the memory.
const SUSPECTS_MAX: usize = 100_000;
/// The number of keys that are read in one round trip.
const BATCH_KEYS: usize = 100;
/// The maximum number of differences that are printed.
const LINES_MAX: u64 = 50;

/// Why a key whose DUMP was refused isn't compared.
const TOO_LARGE: &str = "whose DUMP doesn't fit under a node's memory cap";

/// A key whose two versions have differed.
struct Suspect {
    /// A checksum of both versions. `since` is the time when this checksum was first seen.
    checksum: u32,
    since: Instant,
}

/// A server that has a part of the origin's keys.
struct Master {
    side: Side,
    /// The server's slots, if it belongs to a Redis Cluster.
    slots: Option<cluster::Slots>,
}

/// A comparison in progress.
struct Comparison {
    masters: Vec<Master>,
    target: Side,
    mapping: DbMapping,
    /// Whether an import follows the origin, and so postpones the target's expiry times.
    is_followed: bool,
    /// The suspects, by their master and their database at the origin.
    suspects: OrdMap<(usize, u64), OrdMap<Vec<u8>, Suspect>>,
    suspect_count: usize,
    compared: u64,
    compared_bytes: u64,
    different: u64,
    unsettled: u64,
    progress: Progress,
}

/// Compares all keys, and prints those that differ.
pub fn run(origin: &Origin, target: &Target, mapping: DbMapping) -> Result<Exit, String> {
    let mut connection = origin.connect()?;
    let is_followed = origin::is_followed(&mut connection)?;
    let cluster = cluster::masters(origin, &mut connection)?;
    let masters = match &cluster {
        Some(all) => {
            all.iter().map(|it| Master::open(&it.origin, Some(it.slots.clone()))).collect::<Result<_, _>>()?
        }
        None => vec![Master::open(origin, None)?],
    };
    let mut comparison = Comparison { is_followed, ..Comparison::new(masters, target, mapping)? };
    let result =
        comparison.compare_libraries(&mut connection, target).and_then(|()| comparison.compare_all());
    comparison.progress.end();
    result?;
    cluster::check(cluster.as_deref().unwrap_or_default())?;
    outln!("{}", comparison.summary());
    Ok(if comparison.different + comparison.unsettled == 0 { Exit::Success } else { Exit::WithExceptions })
}

/// Compares the keys with these names in all copied databases of one server, once following has ended. Prints
/// the keys that differ, and returns whether all are equal.
pub fn compare_keys(
    origin: &Origin,
    target: &Target,
    mapping: DbMapping,
    keys: &[Vec<u8>],
) -> Result<bool, String> {
    let mut comparison = Comparison::new(vec![Master::open(origin, None)?], target, mapping)?;
    for (database, _) in comparison.databases()? {
        comparison.compare((0, database), keys)?;
    }
    comparison.settle_suspects()?;
    comparison.progress.end();
    Ok(comparison.different + comparison.unsettled == 0)
}

/// The names of the origin's libraries that the copy lacks, or has with other code.
fn missing_libraries(origin: &mut Connection, copy: &mut Connection) -> Result<Vec<Vec<u8>>, Failure> {
    let (wanted, present) = (libraries::sources(origin)?, libraries::sources(copy)?);
    Ok(wanted.difference(&present).map(|source| libraries::name(source)).collect())
}

impl Master {
    fn open(origin: &Origin, slots: Option<cluster::Slots>) -> Result<Self, String> {
        Ok(Self { side: Side::new(origin.connect()?, &origin.address), slots })
    }
}

impl Comparison {
    fn new(masters: Vec<Master>, target: &Target, mapping: DbMapping) -> Result<Self, String> {
        Ok(Self {
            masters,
            target: Side::new(target.connect()?, &target.address),
            mapping,
            is_followed: false,
            suspects: OrdMap::new(),
            suspect_count: 0,
            compared: 0,
            compared_bytes: 0,
            different: 0,
            unsettled: 0,
            progress: Progress::new(0, None),
        })
    }

    /// Compares the origin's function libraries with the target's. A difference is reported only after
    /// `SETTLE_TIME`, because `--follow` may be about to apply it.
    fn compare_libraries(&mut self, origin: &mut Connection, target: &Target) -> Result<(), String> {
        let (began, mut copy) = (Instant::now(), target.connect()?);
        loop {
            match missing_libraries(origin, &mut copy) {
                Ok(missing) if !missing.is_empty() && began.elapsed() < SETTLE_TIME => {
                    std::thread::sleep(ROUND_INTERVAL)
                }
                Ok(missing) => {
                    for name in missing {
                        self.different += 1;
                        self.print(&format!(
                            "DIFFERENT: the library {}, which the target lacks or has with other code",
                            quoted(&name)
                        ));
                    }
                    return Ok(());
                }
                Err(failure) => {
                    self.unsettled += 1;
                    self.print(&format!("NOT compared: the libraries, because {}", failure.message));
                    return Ok(());
                }
            }
        }
    }

    fn compare_all(&mut self) -> Result<(), String> {
        for (database, copy) in self.databases()? {
            for master in 0..self.masters.len() {
                let mut cursor = Some(b"0".to_vec());
                while let Some(at) = cursor {
                    let page;
                    (cursor, page) = self.masters[master].side.scan(database, &at, &[])?;
                    self.compared += page.len() as u64;
                    self.compare((master, database), &page)?;
                }
            }
            self.find_extra_keys(database, copy)?;
        }
        self.settle_suspects()
    }

    /// The origin's databases that have keys on either side, each with its database at the target.
    fn databases(&mut self) -> Result<Vec<(u64, u64)>, String> {
        let mut all = OrdSet::from_iter(self.mapping.only);
        for master in &mut self.masters {
            all.extend(master.side.used_databases()?);
        }
        if self.mapping.merges() {
            if all.len() > 1 {
                return Err(
                    "--verify compares one database with one other: give --db together with --into".into()
                );
            }
            all.insert(all.first().copied().unwrap_or(0));
        } else if self.mapping.only.is_none() {
            for database in self.target.used_databases()? {
                // A database that the origin can't have is the target's own.
                all.extend(self.masters[0].side.has_database(database)?.then_some(database));
            }
        }
        Ok(all
            .into_iter()
            .filter_map(|database| Some((database, self.mapping.target_of(database)?)))
            .collect())
    }

    /// Makes suspects of the keys in the target's database `copy` that the origin's `database` lacks.
    fn find_extra_keys(&mut self, database: u64, copy: u64) -> Result<(), String> {
        let mut cursor = Some(b"0".to_vec());
        while let Some(at) = cursor {
            let mut page;
            // With SLOTS, a scan covers all shards under any `cluster-emulation`.
            (cursor, page) = self.target.scan(copy, &at, &[b"SLOTS", b"0", b"16383"])?;
            page.retain(|key| !super::marker::is_marker(key));
            for master in 0..self.masters.len() {
                let Master { side, slots } = &mut self.masters[master];
                let is_own =
                    |key: &mut Vec<u8>| slots.as_ref().is_none_or(|it| it.contains(base::slot_of(key)));
                let extra = side.missing_keys(database, page.extract_if(.., is_own).collect())?;
                self.compare((master, database), &extra)?;
            }
            page.iter().for_each(|key| {
                self.record_difference(database, key, "no master of the origin has its slot")
            });
        }
        Ok(())
    }

    /// Compares keys of one master's database for the first time.
    fn compare(&mut self, place: (usize, u64), keys: &[Vec<u8>]) -> Result<(), String> {
        for batch in keys.chunks(BATCH_KEYS) {
            for (key, verdict) in batch.iter().zip(self.read_verdicts(place, batch)?) {
                if matches!(verdict, Verdict::TooLarge) {
                    self.record_unsettled(place.1, key, TOO_LARGE);
                } else if let Verdict::Differs { checksum, .. } = verdict {
                    let suspect = Suspect { checksum, since: Instant::now() };
                    self.suspects.entry(place).or_default().insert(key.clone(), suspect);
                    self.suspect_count += 1;
                }
            }
            self.progress.show("comparing", self.compared, self.compared_bytes);
        }
        if self.suspect_count >= SUSPECTS_MAX { self.settle_suspects() } else { Ok(()) }
    }

    fn read_verdicts(
        &mut self,
        (master, database): (usize, u64),
        keys: &[Vec<u8>],
    ) -> Result<Vec<Verdict>, String> {
        let originals = self.masters[master].side.read(database, keys)?;
        self.compared_bytes +=
            originals.iter().flat_map(|it| &it.dump).map(|it| it.len() as u64).sum::<u64>();
        let copies = self.target.read(self.mapping.into.unwrap_or(database), keys)?;
        Ok(originals
            .iter()
            .zip(&copies)
            .map(|(one, other)| values::compare(one, other, self.is_followed))
            .collect())
    }

    /// Compares the suspects in rounds, until each is equal, is different, or has been given up.
    fn settle_suspects(&mut self) -> Result<(), String> {
        let began = Instant::now();
        while !self.suspects.is_empty() {
            std::thread::sleep(ROUND_INTERVAL);
            self.progress.show_waiting("comparing the keys that differ again");
            let is_last_round = began.elapsed() >= ROUNDS_TIME_MAX;
            for (place, suspects) in std::mem::take(&mut self.suspects) {
                let (keys, suspects): (Vec<_>, Vec<_>) = suspects.into_iter().unzip();
                for (keys, suspects) in keys.chunks(BATCH_KEYS).zip(suspects.chunks(BATCH_KEYS)) {
                    for ((key, suspect), verdict) in
                        keys.iter().zip(suspects).zip(self.read_verdicts(place, keys)?)
                    {
                        self.judge(place, (key, suspect), verdict, is_last_round);
                    }
                }
            }
        }
        self.suspect_count = 0;
        Ok(())
    }

    /// Decides on a suspect by its latest verdict, or keeps it for the next round.
    fn judge(
        &mut self,
        place: (usize, u64),
        (key, suspect): (&[u8], &Suspect),
        verdict: Verdict,
        is_last: bool,
    ) {
        let (checksum, reason) = match verdict {
            Verdict::Equal => return,
            Verdict::TooLarge => return self.record_unsettled(place.1, key, TOO_LARGE),
            Verdict::Differs { checksum, reason } => (checksum, reason),
        };
        let since = if checksum == suspect.checksum { suspect.since } else { Instant::now() };
        if since.elapsed() >= SETTLE_TIME {
            self.record_difference(place.1, key, reason);
        } else if is_last {
            self.record_unsettled(
                place.1,
                key,
                "which keeps changing. Verify again once the writers have stopped",
            );
        } else {
            self.suspects.entry(place).or_default().insert(key.to_vec(), Suspect { checksum, since });
        }
    }

    fn record_unsettled(&mut self, database: u64, key: &[u8], reason: &str) {
        self.unsettled += 1;
        self.print(&format!("NOT compared: {} of database {database}, {reason}", quoted(key)));
    }

    fn record_difference(&mut self, database: u64, key: &[u8], reason: &str) {
        self.different += 1;
        self.print(&format!("DIFFERENT: {} of database {database}, {reason}", quoted(key)));
    }

    fn print(&mut self, line: &str) {
        match self.different + self.unsettled {
            ..=LINES_MAX => self.progress.print_line(line),
            count if count == LINES_MAX + 1 => {
                self.progress.print_line("Further keys are counted, but not named.")
            }
            _ => {}
        }
    }

    fn summary(&self) -> String {
        let mut text = match self.different + self.unsettled {
            0 => format!("The copy equals the origin, which has {}.", keys(self.compared)),
            _ => format!("The origin has {}. Different: {}.", keys(self.compared), grouped(self.different)),
        };
        if self.unsettled > 0 {
            let count = grouped(self.unsettled);
            text += &format!(" Not compared: {count}.");
        }
        if self.is_followed {
            text +=
                " An import follows the origin, so expiry times may be later at the target until that ends.";
        }
        text
    }
}
