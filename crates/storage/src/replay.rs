//! Replays the segments' records into the index, and classifies unreadable records.
//!
//! A batch is written only when the previous one is durable. So an unreadable record *before the last batch*
//! was once durable and is corrupt: the groups it concerns are damaged. The *last batch* is ambiguous: it may
//! be an unacknowledged write torn by a power loss, or an acknowledged one that is corrupt. The groups it
//! concerns get an uncertain tail.
//!
//! If even a header is unreadable, any group may be affected. Each group is then suspect until a later record
//! proves by its previous term, or a later segment by its checkpoint, that nothing is missing (Raft's log
//! matching property: logs that agree on the term at an index agree up to it).

use crate::disk::DiskFile;
use crate::index::{Contents, Group, Location};
use crate::op::Warning;
use crate::record::{Body, Copies, Kind, Seal};
use crate::salvage::Salvage;
use crate::scan::{Scan, ScannedRecord, Scanner, SegmentHead};
use base::{GroupId, Index, OrdMap, OrdSet, Term};

/// The state of a replay.
#[derive(Debug, Default)]
pub struct Replay {
    /// The index built so far.
    pub contents: Contents,
    /// The ids of the active mirrors.
    pub mirrors: Vec<u32>,
    /// The newest batch.
    pub batch: u64,
    /// Where the last segment ends.
    pub seal: Option<Seal>,
    /// The offset of the last batch, if it is intact.
    pub last_batch: Option<u64>,
    /// Messages for the operator.
    pub warnings: Vec<Warning>,
    /// Both copies of an identity record are unreadable.
    pub identity_lost: bool,
    /// The number of records read, not counting second copies.
    pub records: u64,
    /// The number of batches.
    pub batches: u64,
    /// The readable records of durable batches, if they are wanted.
    pub salvage: Option<Salvage>,
    /// See `Options::progress`.
    pub progress: Option<fn(usize, usize)>,
    /// Whether a segment has been replayed.
    has_started: bool,
}

/// One segment to be replayed.
#[derive(Debug)]
pub struct Segment<'s, F> {
    /// The segment's number.
    pub number: u32,
    /// The segment's contents; `None` if even its first record is unreadable.
    pub content: Option<(&'s SegmentHead, Scanner<'s, F>)>,
    /// The segment's end according to the next segment; `None` for the last segment.
    pub seal: Option<Seal>,
    /// Whether this is the last segment.
    pub is_last: bool,
}

/// The records of one batch.
struct BatchRecords {
    number: u64,
    /// The best copy of each record, by record number.
    by_order: OrdMap<u32, ScannedRecord>,
    count: u32,
    /// The batch's offset, as far as it can be determined.
    start: u64,
}

/// The losses found in the last batch.
#[derive(Default)]
struct Tail {
    /// Groups whose further entries are discarded.
    blocked: OrdSet<GroupId>,
    /// Further entries of all groups are discarded.
    all_blocked: bool,
    /// An atomic marker was seen. Since part of the batch is lost, all entries after it are discarded.
    after_atomic_marker: bool,
    /// The last entry that may be lost, by group.
    lost: OrdMap<GroupId, Option<(Term, Index)>>,
    /// Each group's commit index before this batch, kept until the entries that the new commit index refers
    /// to are replayed.
    commits: OrdMap<GroupId, Index>,
    /// An identity record in this batch is unreadable.
    identity_lost: bool,
}

impl Tail {
    fn block(&mut self, group: GroupId, last: Option<(Term, Index)>) {
        self.blocked.insert(group);
        let known = self.lost.entry(group).or_insert(last);
        *known = known.zip(last).map(|(one, other)| one.max(other));
    }

    fn blocks(&self, group: GroupId) -> bool {
        self.all_blocked || self.blocked.contains(&group)
    }
}

/// Sorts a segment's records into batches.
struct Batches<'s, F> {
    scanner: Scanner<'s, F>,
    /// The first record of the next batch.
    next: Option<ScannedRecord>,
    /// The number of the last batch, and the offset after it.
    last: (Option<u64>, u64),
}

impl<F: DiskFile> Iterator for Batches<'_, F> {
    type Item = BatchRecords;

    fn next(&mut self) -> Option<BatchRecords> {
        // An end mark may name a batch of which no record is readable.
        let mark = self.scanner.scan.mark.filter(|mark| Some(mark.batch) > self.last.0);
        let first = self.next.as_ref().map(|item| item.header).or(mark)?;
        let mut batch = BatchRecords {
            number: first.batch,
            by_order: OrdMap::new(),
            count: first.count,
            start: self.last.1,
        };
        self.last.0 = Some(batch.number);
        while let Some(item) = self.next.take_if(|item| item.header.batch == batch.number) {
            (self.last.1, self.next) = (item.end, self.scanner.next());
            let is_better = |known: &ScannedRecord| known.body.is_none() && item.body.is_some();
            // End marks and plain padding have no record number.
            if item.header.order < batch.count && batch.by_order.get(&item.header.order).is_none_or(is_better)
            {
                batch.by_order.insert(item.header.order, item);
            }
        }
        Some(batch)
    }
}

impl BatchRecords {
    /// Whether no record is missing. `count` is untrusted, so no work may be proportional to it.
    fn is_complete(&self) -> bool {
        self.by_order.len() == self.count as usize
    }

    /// Whether a record is missing, or a record that is more than a hint is unreadable.
    fn is_faulty(&self) -> bool {
        !self.is_complete() || self.by_order.values().any(is_fault)
    }
}

/// Whether a record is unreadable and matters. A record that is written once and isn't an Append is only a
/// hint.
fn is_fault(item: &ScannedRecord) -> bool {
    item.body.is_none() && (item.header.copy != Copies::Only || item.header.kind == Kind::Append)
}

impl Replay {
    /// A replay that also collects the records of damaged groups.
    pub fn with_salvage() -> Self {
        Self { salvage: Some(Salvage::default()), ..Self::default() }
    }

    /// A replay that reports its progress.
    pub fn with_progress(progress: Option<fn(usize, usize)>) -> Self {
        Self { progress, ..Self::default() }
    }

    fn warn(&mut self, text: String) {
        self.warnings.push(Warning(text));
    }

    /// Replays one segment. Segments must come in order.
    pub fn segment<F: DiskFile>(&mut self, segment: Segment<'_, F>) {
        let Some((head, mut scanner)) = segment.content else {
            self.warn(format!(
                "segment {} of the log can't be read at all; its state is recovered from later segments where possible",
                segment.number
            ));
            self.contents.suspect_all();
            if segment.is_last {
                self.seal = Some(Seal { segment: segment.number, offset: 0, batch: self.batch });
            }
            return;
        };
        let mut batches = Batches { next: scanner.next(), scanner, last: (None, 0) };
        let (mut expected, mut last_start, mut next) = (head.batch, None, batches.next());
        while let Some(batch) = next {
            next = batches.next();
            self.report_gaps(segment.number, &mut batches.scanner.scan);
            if batch.number > expected {
                self.lost_batches(segment.number, expected, batch.number - 1);
            }
            (expected, last_start) = (batch.number + 1, Some(batch.start));
            self.batches += 1;
            let is_checkpoint = batch.number == head.batch;
            if segment.is_last && next.is_none() && !is_checkpoint && batch.is_faulty() {
                return self.last_batch(segment.number, &batch, &batches.scanner.scan);
            }
            self.durable_batch(segment.number, &batch, is_checkpoint);
        }
        let scan = batches.scanner.scan;
        match segment.seal {
            Some(seal) if seal.segment == segment.number && seal.batch >= expected => {
                self.lost_batches(segment.number, expected, seal.batch);
            }
            _ => {}
        }
        self.batch = self.batch.max(expected - 1);
        self.has_started = true;
        if segment.is_last {
            self.seal = Some(Seal { segment: segment.number, offset: scan.end, batch: self.batch });
            self.last_batch = last_start;
            if !scan.clean {
                self.unclean_end(segment.number, scan.end);
            }
        }
    }

    fn report_gaps(&mut self, segment: u32, scan: &mut Scan) {
        for (from, to) in scan.gaps.drain(..) {
            self.warn(format!("segment {segment} of the log can't be read from byte {from} to {to}"));
        }
    }

    fn lost_batches(&mut self, segment: u32, from: u64, to: u64) {
        self.warn(format!(
            "batches {from} to {to} in segment {segment} of the log were durable and can't be read any more"
        ));
        self.contents.suspect_all();
    }

    fn unclean_end(&mut self, segment: u32, offset: u64) {
        self.warn(format!(
            "the log's end at byte {offset} of segment {segment} can't be read: either a write torn by a power loss, or corrupt acknowledged data; until the other replicas have resolved which, this node doesn't vote for \
             logs that may lack it"
        ));
        for group in self.contents.groups.values_mut() {
            group.mark_tail_uncertain(None);
        }
    }

    fn mark_damaged(&mut self, group: GroupId, why: impl FnOnce() -> String) {
        self.contents.groups.entry(group).or_default().mark_damaged(why);
    }

    /// Replays a batch that was durable, so any unreadable record in it is corrupt.
    fn durable_batch(&mut self, segment: u32, batch: &BatchRecords, is_checkpoint: bool) {
        for item in batch.by_order.values() {
            if let (Some(salvage), Some(body)) = (&mut self.salvage, &item.body) {
                salvage.observe(item.header.group, body, location(segment, item));
            }
            match &item.body {
                Some(Body::Append(append)) => self.durable_append(segment, item, append),
                Some(body) => self.control(item.header.group, body),
                None if is_fault(item) => self.handle_corrupt(segment, item),
                None => self.handle_corrupt_hint(item),
            }
            self.records += 1;
        }
        if !batch.is_complete() {
            self.warn(format!(
                "records of batch {} in segment {segment} of the log are corrupt, and their groups are unknown",
                batch.number
            ));
            self.contents.suspect_all();
        } else if is_checkpoint {
            let mut named = OrdSet::new();
            for item in batch.by_order.values() {
                if item.header.kind == Kind::Group {
                    named.insert(item.header.group);
                }
            }
            let gone: Vec<GroupId> =
                self.contents.groups.keys().copied().filter(|group| !named.contains(group)).collect();
            for group in gone {
                self.contents.remove(group);
            }
        }
    }

    fn durable_append(&mut self, segment: u32, item: &ScannedRecord, append: &crate::record::Append) {
        let group = item.header.group;
        if self.contents.groups.get(&group).is_some_and(|group| group.damaged.is_some()) {
            return;
        }
        if self.contents.replay_append(group, append, location(segment, item)).is_err() {
            let first = item.header.first().0;
            self.mark_damaged(group, || format!("entries before {first} of its log have rotted"));
        }
    }

    /// Handles a corrupt hint. Its header still has the commit index, which determines the membership.
    fn handle_corrupt_hint(&mut self, item: &ScannedRecord) {
        if item.header.kind == Kind::HardState
            && let Some(group) = self.contents.groups.get_mut(&item.header.group)
        {
            group.hard_state.commit = group.hard_state.commit.max(item.header.index);
        }
    }

    fn handle_corrupt(&mut self, segment: u32, item: &ScannedRecord) {
        let header = &item.header;
        let offset = item.offset;
        match header.kind {
            Kind::Identity => self.identity_lost = true,
            Kind::Segment | Kind::Mirrors | Kind::Padding | Kind::End => self.warn(format!(
                "a record at byte {offset} of segment {segment} of the log is corrupt; no data is affected"
            )),
            Kind::Append => {
                let (first, last) = (header.first().0, header.index.0);
                self.mark_damaged(header.group, || {
                    format!(
                        "entries {first} to {last} of its log have rotted (segment {segment}, byte {offset})"
                    )
                });
            }
            kind => self.mark_damaged(header.group, || {
                format!("both copies of its {kind:?} record have rotted (segment {segment}, byte {offset})")
            }),
        }
    }

    /// Applies a valid record other than an Append.
    fn control(&mut self, id: GroupId, body: &Body) {
        match body {
            Body::Segment(start) => self.mirrors.clone_from(&start.mirrors),
            Body::Mirrors(mirrors) => self.mirrors.clone_from(mirrors),
            Body::Identity(identity) => self.contents.identity = Some(identity.clone()),
            Body::Group(start) => {
                if self.contents.checkpoint(id, start, !self.has_started).is_err() {
                    let last = start.last.0.0;
                    self.mark_damaged(id, || format!("entries up to {last} of its log have rotted"));
                }
            }
            Body::Create(replica) => self.contents.create(id, *replica),
            Body::Drop => self.contents.remove(id),
            Body::HardState(replica, state) => {
                if let Some(group) = self.of_replica(id, *replica) {
                    group.hard_state = *state;
                }
            }
            Body::Snapshot { record, reset_log } => {
                let damaged = self.contents.groups.get(&id).is_some_and(|group| group.damaged.is_some());
                if !damaged && self.contents.snapshot(id, (**record).clone(), *reset_log).is_err() {
                    let index = record.index.0;
                    self.mark_damaged(id, || format!("entries before its snapshot at {index} have rotted"));
                }
            }
            Body::Settled => {
                if let Some(group) = self.contents.groups.get_mut(&id) {
                    group.uncertain_tail = None;
                }
            }
            Body::Append(_) | Body::Nothing => {}
        }
    }

    fn of_replica(&mut self, id: GroupId, replica: base::ReplicaId) -> Option<&mut Group> {
        self.contents.groups.get_mut(&id).filter(|group| group.replica == replica)
    }

    /// Replays a partly unreadable last batch. A duplicated record counts if either copy is readable: it is
    /// always safe to keep a term, vote or snapshot that was never acknowledged. Entries count unless an
    /// unreadable record that may concern their group precedes them.
    fn last_batch(&mut self, segment: u32, batch: &BatchRecords, scan: &Scan) {
        let mut tail = Tail::default();
        for (order, (found, item)) in (0..).zip(&batch.by_order) {
            // A gap in the record numbers means that a record is missing.
            tail.all_blocked |= *found != order;
            self.records += 1;
            self.last_record(segment, item, &mut tail);
        }
        tail.all_blocked |= !batch.is_complete();
        for (id, commit) in &tail.commits {
            // The commit index came with entries that are lost, so it must not cover the entries that they
            // were to overwrite.
            if tail.blocks(*id)
                && let Some(group) = self.contents.groups.get_mut(id)
            {
                group.hard_state.commit = group.hard_state.commit.min(*commit);
            }
        }
        self.batch = batch.number;
        self.has_started = true;
        self.seal = Some(Seal { segment, offset: batch.start, batch: batch.number - 1 });
        self.warn(format!(
            "the last batch, at byte {} of segment {segment} of the log, is partly unreadable: either a write torn by a power loss, or corrupt acknowledged data; until the other replicas have resolved which, this node doesn't \
             vote for logs that may lack it",
            batch.start
        ));
        for (id, last) in &tail.lost {
            if let Some(group) = self.contents.groups.get_mut(id) {
                group.mark_tail_uncertain(*last);
            }
        }
        if tail.all_blocked || !scan.clean {
            for group in self.contents.groups.values_mut() {
                group.mark_tail_uncertain(None);
            }
        }
    }

    fn last_record(&mut self, segment: u32, item: &ScannedRecord, tail: &mut Tail) {
        let header = &item.header;
        let last = Some((header.term, header.index));
        match &item.body {
            Some(Body::Append(append)) => {
                let group = self.contents.groups.get(&header.group);
                let counts = group.is_some_and(|group| group.damaged.is_none())
                    && !tail.blocks(header.group)
                    && !tail.after_atomic_marker
                    && self.contents.replay_append(header.group, append, location(segment, item)).is_ok();
                if counts {
                    tail.commits.remove(&header.group);
                } else {
                    tail.block(header.group, last);
                }
            }
            Some(Body::Nothing) => tail.after_atomic_marker = true,
            // The identity records which replicas this node has had, so a drop must not be applied without
            // it.
            Some(Body::Drop) if tail.identity_lost || tail.all_blocked => {}
            Some(Body::Settled) if tail.blocks(header.group) => {}
            // The record that created the snapshot's replica is lost, so there is no replica to mark as
            // damaged.
            Some(Body::Snapshot { .. }) if !self.contents.groups.contains_key(&header.group) => {}
            Some(Body::Snapshot { reset_log: false, .. }) if tail.blocks(header.group) => {
                tail.block(header.group, last);
            }
            Some(body) => {
                if let Body::HardState(replica, _) = body
                    && let Some(group) = self.of_replica(header.group, *replica)
                {
                    tail.commits.entry(header.group).or_insert(group.hard_state.commit);
                }
                self.control(header.group, body);
            }
            None if is_fault(item) => match header.kind {
                Kind::Append | Kind::Snapshot => tail.block(header.group, last),
                Kind::Identity => tail.identity_lost = true,
                Kind::Mirrors => {}
                _ => tail.block(header.group, None),
            },
            None => {}
        }
    }

    /// Ends the replay. Groups that are still suspect, or whose log has a gap, are marked as damaged.
    pub fn finish(&mut self) {
        for group in self.contents.groups.values_mut() {
            if group.suspect {
                group.mark_damaged(|| {
                    "a part of the log that may have held something of it has rotted".into()
                });
            } else if !group.is_contiguous() {
                let (from, to) =
                    (group.base().0.0, group.snapshot.as_ref().map_or(0, |record| record.index.0));
                group.mark_damaged(|| {
                    format!("its log begins behind entry {from}, but its snapshot ends at {to}")
                });
            }
            group.suspect = false;
            let last = group.last().0;
            group.hard_state.commit = group.hard_state.commit.min(last);
        }
    }
}

fn location(segment: u32, item: &ScannedRecord) -> Location {
    Location { segment, offset: item.offset, payload_bytes: item.header.payload_bytes }
}
