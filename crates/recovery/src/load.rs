//! Loads one replica: the readable chunks of its snapshot, then its whole log, committed or not. An entry
//! that this replica didn't know to be committed may have been acknowledged all the same.
//!
//! Invariant: loading is deterministic, so the second load, for the output, gives the state that was planned.

use crate::splits::LoggedSplit;
use crate::survivors::Survivor;
use crate::transactions::History;
use crate::{Error, Progress};
use base::database::Database;
use base::{DatabaseId, Entry, GroupId, Index, NodeId, OrdMap, Payload, Revision, Term, UnixMillis};
use keyspace::{Completeness, Keyspace, SplitValues};
use routing::SlotRange;
use shard::StateMachine;
use shard::state_machine::State;
use shard::state_machine::crdt::CRDT_CHUNK;
use shard::state_machine::split::Half;
use shard::state_machine::uploads::UPLOAD_CHUNK;
use storage::Disk;
use twophase::{Decision, TxId};

/// Added to the cause when data with a valid checksum can't be decoded.
const NEWER_RELEASE: &str = "was it written by a newer release?";

/// A summary of a loaded replica's contents and damage.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaReport {
    /// The replica's node.
    pub node: NodeId,
    /// The directory of the replica's node.
    pub dir: String,
    /// The last entry that is applied.
    pub last: (Term, Index),
    /// The last entry that the replica knew to be committed.
    pub commit: Index,
    /// The group's time at the last entry; 0 if it never had one.
    pub time: UnixMillis,
    /// The revision of the last entry.
    pub revision: Revision,
    /// The number of keys in each database.
    pub keys: OrdMap<DatabaseId, u64>,
    /// Whether the replica was its group's only voter, so that no other log can be longer.
    pub is_sole_voter: bool,
    /// Whether the end of the replica's log is unreadable.
    pub has_uncertain_tail: bool,
    /// Why a node wouldn't trust the replica's log, if it is damaged.
    pub damaged: Option<String>,
    /// The ranges of unreadable entries that the replay has skipped, each as its first and last index.
    pub gaps: Vec<(Index, Index)>,
    /// The number of readable entries that aren't applied, because earlier data is missing.
    pub unapplied: u64,
    /// If all replicas of the shard are lost: the shard from which it was split, whose replica is used
    /// instead. The shard then lacks all writes since that split.
    pub ancestor: Option<GroupId>,
    /// The damage to the replica's snapshot.
    pub snapshot: SnapshotDamage,
}

/// The unreadable part of a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotDamage {
    /// The number of chunks.
    pub chunks: usize,
    /// The numbers of the unreadable chunks. Chunk 0 is the header.
    pub lost: Vec<usize>,
    /// Keys whose values are readable only in part. They are dropped.
    pub dropped_keys: Vec<(DatabaseId, Vec<u8>)>,
    /// Large collections that are kept, but may lack elements.
    pub doubtful_keys: Vec<(DatabaseId, Vec<u8>)>,
}

impl ReplicaReport {
    /// Whether some of the replica's data is known to be unreadable.
    pub fn is_damaged(&self) -> bool {
        self.damaged.is_some() || !self.snapshot.lost.is_empty()
    }

    /// Whether the replica certainly has every acknowledged write of its group.
    pub fn is_complete(&self) -> bool {
        self.is_sole_voter && !self.has_uncertain_tail && !self.is_damaged()
    }
}

/// How to load a replica.
pub(crate) struct Load<'a> {
    pub group: GroupId,
    /// The cluster's hash key, for a snapshot without a readable header.
    pub hash_key: [u64; 2],
    /// The slots that are wanted, if the cluster has had a split. If a split in the log gives the first of
    /// these slots to a child shard, the replay ends there and yields the child's half.
    pub slots: Option<SlotRange>,
    /// Whether the replay goes on after unreadable entries.
    pub skips_gaps: bool,
    /// Looks up the outcome of a transaction that is prepared at a gap in the log, if another shard knows it.
    /// The entry that resolved the transaction may be lost, and the transaction's locks would then reject all
    /// later writes to its keys.
    pub outcome_at_gap: &'a mut dyn FnMut(TxId) -> Option<Decision>,
}

/// A replica in memory.
pub(crate) struct Loaded {
    pub machine: StateMachine,
    pub report: ReplicaReport,
    pub history: History,
}

impl<D: Disk> Survivor<D> {
    pub(crate) fn load(&self, load: Load<'_>, progress: Progress<'_>) -> Result<Loaded, Error> {
        let (group, replica) = (load.group, &self.reader.replicas[&load.group]);
        let record = replica.snapshot.as_ref().expect("only replicas with a snapshot are chosen");
        let (machine, snapshot) = match self.origin_of(group) {
            Some(origin) => self.load_inherited(&load, origin, progress)?,
            None => self.load_snapshot(&load, record.index, progress)?,
        };
        let history = History::of_snapshot(&machine, &snapshot, record.membership.members().len() == 1);
        // A local group's entries need the CRDT state, and the catalog's need the catalog.
        let can_replay = snapshot.lost.is_empty() || !(replica.id.is_local() || group.is_meta());
        let report = ReplicaReport {
            node: self.id,
            dir: self.reader.name(),
            last: (record.term, record.index),
            commit: replica.commit.max(record.index),
            is_sole_voter: record.membership.voters.iter().eq([&replica.id]) && !record.membership.is_joint(),
            has_uncertain_tail: replica.has_uncertain_tail,
            damaged: replica.damaged.clone(),
            snapshot,
            ..ReplicaReport::default()
        };
        let mut loaded = Loaded { machine, report, history };
        let slots = load.slots;
        self.replay(load, can_replay, &mut loaded, progress)?;
        let Loaded { machine, report, .. } = &mut loaded;
        (report.time, report.revision) = (machine.time(), machine.revision());
        if let Some(keyspace) = machine.keyspace_mut() {
            let ids = keyspace.database_ids();
            let mut count = |id| match slots {
                None => keyspace.len(id),
                Some(slots) => {
                    let view = keyspace.database(id, UnixMillis(0));
                    view.slot_lengths().filter(|(slot, _)| slots.contains(*slot)).map(|(_, keys)| keys).sum()
                }
            };
            report.keys = ids.into_iter().map(|id| (id, count(id))).filter(|(_, keys)| *keys > 0).collect();
        }
        Ok(loaded)
    }

    /// Replays the parent of a replica that has no snapshot of its own, up to their split.
    fn load_inherited(
        &self,
        load: &Load<'_>,
        origin: &LoggedSplit,
        progress: Progress<'_>,
    ) -> Result<(StateMachine, SnapshotDamage), Error> {
        let slots = Some(SlotRange { first: origin.split.at, last: origin.split.slots.last });
        let (hash_key, skips_gaps) = (load.hash_key, load.skips_gaps);
        let of_parent =
            Load { group: origin.parent, hash_key, slots, skips_gaps, outcome_at_gap: &mut |_| None };
        let Loaded { mut machine, mut report, .. } = self.load(of_parent, progress)?;
        let is_exact = machine.ownership().is_some_and(|own| own.origin == origin.entry.index);
        if !is_exact {
            machine = StateMachine::new(State::Shard(Keyspace::new(hash_key)));
            machine.set_applied(origin.entry.index);
            self.cache.attach(&mut machine);
        }
        // The parent's log takes the place of a snapshot, so report damage to it as a lost chunk.
        if !is_exact || !report.gaps.is_empty() {
            report.snapshot.chunks += 1;
            report.snapshot.lost.push(report.snapshot.chunks);
        }
        Ok((machine, report.snapshot))
    }

    fn load_snapshot(
        &self,
        load: &Load<'_>,
        index: Index,
        progress: Progress<'_>,
    ) -> Result<(StateMachine, SnapshotDamage), Error> {
        let group = load.group;
        let undecodable = |why: &dyn ToString| {
            self.unreadable(group, format!("{} in its snapshot; {NEWER_RELEASE}", why.to_string()))
        };
        let is_local = self.reader.replicas[&group].id.is_local();
        let is_intact = self.has_intact_snapshot(group);
        let mut machine = StateMachine::new(State::Shard(Keyspace::new(load.hash_key)));
        machine.set_applied(index);
        let cache = (!is_local).then_some(self.cache);
        cache.iter().for_each(|cache| cache.attach(&mut machine));
        let (mut damage, mut split) = (SnapshotDamage::default(), SplitValues::default());
        for (number, chunk) in self.reader.chunks(group).enumerate() {
            damage.chunks += 1;
            let Some(chunk) = chunk.map_err(|error| self.unreadable(group, error))? else {
                damage.lost.push(number);
                if number > 0 {
                    split.skip_chunk();
                }
                continue;
            };
            progress(group, chunk.len() as u64);
            if number == 0 {
                machine = StateMachine::from_header(chunk).map_err(|error| undecodable(&error))?;
                cache.iter().for_each(|cache| cache.attach(&mut machine));
                if is_local && is_intact {
                    machine.init_local_group();
                }
            } else if is_intact {
                machine.load_chunk(&chunk).map_err(|error| undecodable(&error))?;
            } else if !matches!(chunk.first(), Some(&(CRDT_CHUNK | UPLOAD_CHUNK)))
                && let Some(keyspace) = machine.keyspace_mut()
            {
                // Only the values are kept: metadata that doesn't match them would be worse than none.
                keyspace.salvage_chunk(&chunk, &mut split).map_err(|error| undecodable(&error))?;
            }
            self.cache.trim(&mut machine);
        }
        if let Some(keyspace) = machine.keyspace_mut().filter(|_| !is_intact) {
            damage.drop_partial_values(keyspace, split);
            // The base of the revisions is in the header, which may be lost.
            let revision = keyspace.revision();
            machine.raise_revisions(revision);
        }
        Ok((machine, damage))
    }

    fn replay(
        &self,
        mut load: Load<'_>,
        mut can_replay: bool,
        loaded: &mut Loaded,
        progress: Progress<'_>,
    ) -> Result<(), Error> {
        let group = load.group;
        for extent in self.reader.entries(group) {
            let extent = extent.map_err(|error| self.unreadable(group, error))?;
            let mut previous_term = extent.previous_term;
            for entry in extent.entries {
                let (term, last) = loaded.report.last;
                let is_of_this_log = previous_term.replace(entry.term).is_none_or(|before| before == term);
                if entry.index <= last {
                    continue;
                }
                progress(group, entry.weight() as u64);
                let follows = entry.index == last.next();
                can_replay &= if follows { is_of_this_log } else { load.skips_gaps && entry.term >= term };
                if !can_replay {
                    loaded.report.unapplied += 1;
                    continue;
                }
                if !follows {
                    loaded.skip_to(entry.index, &mut load);
                }
                self.cache.prepare(&mut loaded.machine, &entry).map_err(Error::Temporary)?;
                match loaded.apply(&entry) {
                    Ok(()) => {
                        let first = load.slots.map(|slots| slots.first);
                        let is_wanted = |half: &Half| {
                            first >= Some(half.split.at) && first <= Some(half.split.slots.last)
                        };
                        if let Some(half) = loaded.machine.take_half().filter(|half| is_wanted(half)) {
                            loaded.machine = half.machine;
                            return Ok(());
                        }
                    }
                    // The entry needs data that is lost, such as the pieces of a large write.
                    Err(_) if loaded.report.is_damaged() => {
                        can_replay = false;
                        loaded.report.unapplied += 1;
                    }
                    Err(why) => {
                        let why = format!("entry {} holds {why}; {NEWER_RELEASE}", entry.index.0);
                        return Err(self.unreadable(group, why));
                    }
                }
            }
        }
        Ok(())
    }
}

impl Loaded {
    fn skip_to(&mut self, index: Index, load: &mut Load<'_>) {
        self.report.gaps.push((self.machine.applied().next(), index.prev()));
        for id in self.machine.txns().all_prepared().collect::<Vec<_>>() {
            if let Some(decision) = (load.outcome_at_gap)(id) {
                self.machine.resolve_prepared(id, decision);
                self.history.update(id, &self.machine);
            }
        }
        self.machine.set_applied(index.prev());
    }

    fn apply(&mut self, entry: &Entry) -> Result<(), &'static str> {
        self.history.apply(entry, &mut self.machine).map_err(|bad| bad.0)?;
        self.report.last = (entry.term, entry.index);
        let is_config = matches!(entry.payload, Payload::Config(_));
        self.report.is_sole_voter &= !is_config;
        if self.report.gaps.is_empty() {
            self.history.was_alone &= !is_config;
            if entry.index <= self.report.commit {
                self.history.seen_through = self.machine.txns().low_watermark();
            }
        }
        Ok(())
    }
}

impl SnapshotDamage {
    fn drop_partial_values(&mut self, keyspace: &mut Keyspace, split: SplitValues) {
        for (database, key, completeness) in split.finish() {
            match completeness {
                Completeness::Complete => {}
                Completeness::Unknown => self.doubtful_keys.push((database, key)),
                Completeness::Incomplete => {
                    keyspace.database(database, UnixMillis(0)).remove(&key);
                    self.dropped_keys.push((database, key));
                }
            }
        }
    }
}
