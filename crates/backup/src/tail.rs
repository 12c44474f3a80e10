//! Collects the applied entries of all groups for the next segment. The entries come from this node's own
//! backlogs where possible, and otherwise from the backlog of any other replica.

use crate::available_log::AvailableLog;
use crate::context::Context;
use crate::format::{Mark, Segment};
use crate::participant::read_range;
use base::codec::{Decode, Encode, Encoder};
use base::{Duration, Entry, GroupId, Index, NodeId, OrdMap, Payload, Time, UnixMillis};
use bytes::Bytes;
use catalog::backup::BackupChange;
use catalog::command::CatalogCommand;
use env::wire::backup::{BackupMessage, EntryRange};
use shard::op::{BadBatch, BatchReader, Op};
use std::collections::VecDeque;

/// Collecting stops at this many objects' worth of bytes. The replicas' backlogs hold the rest.
const OBJECTS_MAX: usize = 8;
/// The most marks that wait for a store that is down.
const MARKS_MAX: usize = 256;
/// The interval at which another node is asked for entries while it has few to send.
pub(crate) const FETCH_INTERVAL: Duration = Duration::from_millis(100);
/// A request for entries counts as lost after this long.
pub(crate) const FETCH_TIMEOUT: Duration = Duration::from_secs(1);
/// Entries are given up after this many refusals in a row from each voter, counting at least three voters.
const MISSES_PER_VOTER: u32 = 2;

/// The entries and marks that aren't in a segment yet.
#[derive(Debug)]
pub(crate) struct Tail {
    /// The collected entries, indexed by group id.
    logs: Vec<Log>,
    /// The collected log of the available databases, if they have a source.
    pub(crate) available: Option<AvailableLog>,
    marks: VecDeque<Mark>,
    /// When each node may be asked again.
    fetch_at: OrdMap<NodeId, Time>,
    /// When the groups without another reachable replica count their next miss.
    miss_at: Time,
}

/// The collected entries of one group.
#[derive(Debug)]
pub(crate) struct Log {
    /// The last collected entry.
    last: Index,
    range: Vec<u8>,
    /// The last collected entry that changes the result of a restore.
    changed: Index,
    /// The group's position at the last mark that a segment has taken.
    marked: Option<Index>,
    /// Counts the requests that have brought no entries. The count selects the replica to ask next.
    turn: usize,
    misses: u32,
}

impl Tail {
    /// Begins to collect after `shipped`, the last stored entry of each group.
    pub(crate) fn new(shipped: &[Index]) -> Self {
        let logs = shipped.iter().copied().map(Log::after).collect();
        Self { logs, available: None, marks: VecDeque::new(), fetch_at: OrdMap::new(), miss_at: Time::ZERO }
    }

    /// The last collected entry of each group.
    pub(crate) fn collected(&self) -> Vec<Index> {
        self.logs.iter().map(|log| log.last).collect()
    }

    pub(crate) fn has_room_for_mark(&self) -> bool {
        self.marks.len() < MARKS_MAX
    }

    pub(crate) fn push_mark(&mut self, mark: Mark) {
        self.marks.push_back(mark);
    }

    /// Handles a message, if it brings entries.
    pub(crate) fn handle_message(&mut self, cx: &Context, from: NodeId, message: &BackupMessage) {
        let BackupMessage::Fetched(ranges) = message else { return };
        if ranges.iter().any(|range| range.group == cx.raft.view().local_group) {
            return self.available.iter_mut().for_each(|log| log.handle_ranges(cx, from, ranges));
        }
        let before = self.bytes();
        for range in ranges {
            let is_overdue = self.is_awaited(range.group);
            let Some(log) = self.logs.get_mut(range.group.0 as usize) else { continue };
            if range.first == log.last.next() && !log.append(range) {
                log.turn += usize::from(is_overdue || range.entries.is_none());
                log.misses = if range.entries.is_none() { log.misses + 1 } else { 0 };
            }
        }
        let has_more = self.bytes() - before >= cx.object_bytes();
        self.fetch_at.insert(from, cx.io.env.now() + if has_more { Duration::ZERO } else { FETCH_INTERVAL });
    }

    /// Collects more entries. The error is a group whose next entries no replica has.
    pub(crate) fn collect(&mut self, cx: &mut Context) -> Result<(), GroupId> {
        for (child, origin) in cx.raft.catalog().into_iter().flat_map(|catalog| catalog.split_origins()) {
            if child.0 as usize >= self.logs.len() {
                self.logs.resize_with(child.0 as usize, || Log::after(Index::ZERO));
                self.logs.push(Log::after(origin));
            }
        }
        if self.bytes() >= OBJECTS_MAX * cx.object_bytes() {
            return Ok(());
        }
        self.available.iter_mut().for_each(|log| log.collect(cx));
        let now = cx.io.env.now();
        let counts_misses = now >= self.miss_at;
        if counts_misses {
            self.miss_at = now + FETCH_INTERVAL;
        }
        let mut requests: OrdMap<NodeId, Vec<EntryRange>> = OrdMap::new();
        for group in (0..self.logs.len() as u32).map(GroupId) {
            let is_awaited = self.is_awaited(group);
            let log = &mut self.logs[group.0 as usize];
            if log.last == Index::ZERO {
                continue;
            }
            let own = read_range(cx, group, log.last.next());
            if log.append(&own) || own.entries.is_some() && !is_awaited {
                continue;
            }
            let sources = sources_of(cx, group);
            if log.misses >= MISSES_PER_VOTER * sources.len().max(3) as u32 {
                return Err(group);
            }
            match sources.get(log.turn % sources.len().max(1)) {
                Some(node) if self.fetch_at.get(node).is_some_and(|at| now < *at) => {}
                Some(node) => requests.entry(*node).or_default().push(EntryRange { entries: None, ..own }),
                // A miss counts only at the leader: a group without a leader may yet get its replicas back.
                None => {
                    log.misses +=
                        u32::from(counts_misses && own.entries.is_none() && cx.raft.is_serving(group))
                }
            }
        }
        for (node, ranges) in requests {
            self.fetch_at.insert(node, now + FETCH_TIMEOUT);
            cx.send(node, BackupMessage::Fetch(ranges));
        }
        Ok(())
    }

    /// Takes the next mark, if it is before `until` and the last segment's mark has the same data. Returns
    /// the mark's time, and whether the mark covers the available databases.
    pub(crate) fn poll_idle_mark(&mut self, cx: &Context, until: UnixMillis) -> Option<(UnixMillis, bool)> {
        let is_idle = self.logs.iter().all(Log::is_idle) && self.available.iter().all(AvailableLog::is_idle);
        let is_idle = is_idle || base::bug!(cx.io.env.config().bugs.backup_misses_changes);
        let time = self.complete_mark(cx).filter(|time| is_idle && *time < until)?;
        self.marks.pop_front();
        let has_available = self.available.as_ref().is_some_and(|log| log.index_at(time).is_some());
        self.available.iter_mut().for_each(|log| log.pop_mark(time));
        Some((time, has_available))
    }

    /// Takes a segment, if a mark is complete or there are enough entries to fill a segment.
    pub(crate) fn poll_segment(&mut self, cx: &Context, previous: &str) -> Option<Segment> {
        let time = self.complete_mark(cx);
        let mark = self.marks.pop_front_if(|_| time.is_some());
        if mark.is_none() && self.bytes() < cx.object_bytes() {
            return None;
        }
        for (log, index) in self.logs.iter_mut().zip(mark.iter().flat_map(|mark| &mark.indexes)) {
            log.set_marked(*index);
        }
        let logs = (0..).map(GroupId).zip(&mut self.logs).filter(|(_, log)| !log.range.is_empty());
        let ranges = logs.map(|(group, log)| (group, log.take())).collect();
        let available = self.available.as_mut().map(|log| log.take(time));
        self.available.iter_mut().zip(time).for_each(|(log, time)| log.pop_mark(time));
        Some(Segment { previous: previous.into(), mark, ranges, available })
    }

    /// The time of the next mark, if all its entries have been collected.
    fn complete_mark(&self, cx: &Context) -> Option<UnixMillis> {
        let mark = self.marks.front()?;
        let is_complete = mark.indexes.iter().zip(&self.logs).all(|(index, log)| log.last >= *index);
        (is_complete && !self.available.iter().any(|log| log.delays(mark.time, cx.io.env.now())))
            .then_some(mark.time)
    }

    fn bytes(&self) -> usize {
        self.logs.iter().map(Log::bytes).chain(self.available.iter().map(AvailableLog::bytes)).sum()
    }

    /// Whether a mark needs entries of a group that haven't been collected.
    fn is_awaited(&self, group: GroupId) -> bool {
        let needed = self.marks.back().and_then(|mark| mark.indexes.get(group.0 as usize));
        needed.zip(self.logs.get(group.0 as usize)).is_some_and(|(needed, log)| log.last < *needed)
    }
}

impl Log {
    /// A log that continues after `last`. If `last` is 0, the log is a placeholder for an id that no shard
    /// has.
    pub(crate) fn after(last: Index) -> Self {
        Self { last, range: Vec::new(), changed: last, marked: None, turn: 0, misses: 0 }
    }

    pub(crate) fn last(&self) -> Index {
        self.last
    }

    pub(crate) fn bytes(&self) -> usize {
        self.range.len()
    }

    pub(crate) fn take(&mut self) -> Bytes {
        std::mem::take(&mut self.range).into()
    }

    pub(crate) fn set_marked(&mut self, index: Index) {
        self.marked = Some(index);
    }

    /// Whether the last mark that a segment has taken covers all collected changes.
    pub(crate) fn is_idle(&self) -> bool {
        self.marked.is_some_and(|marked| self.changed <= marked)
    }

    /// Appends a range that continues the log, and returns whether it had any entries.
    pub(crate) fn append(&mut self, range: &EntryRange) -> bool {
        let before = self.last;
        for entry in range.entries.iter().flatten() {
            if entry.index == self.last.next() {
                entry.encode(&mut Encoder::new(&mut self.range));
                (self.last, self.misses) = (entry.index, 0);
                if changes_data(entry).unwrap_or(true) {
                    self.changed = entry.index;
                }
            }
        }
        self.last > before
    }
}

/// Whether an entry changes the result of a restore. False for elections, ticks, digests, and the backup's
/// own progress reports.
fn changes_data(entry: &Entry) -> Result<bool, BadBatch> {
    let Payload::Command(batch) = &entry.payload else { return Ok(false) };
    let is_report = |command: &[u8]| {
        let command = CatalogCommand::from_bytes(Bytes::copy_from_slice(command));
        matches!(command, Ok(CatalogCommand::Backup(BackupChange::Report(..))))
    };
    let mut batch = BatchReader::new(batch)?;
    while let Some((_, op)) = batch.next()? {
        match op {
            Op::Tick | Op::Digest(_) => {}
            Op::Catalog(command) if is_report(command) => {}
            _ => return Ok(true),
        }
    }
    Ok(false)
}

/// The other nodes that may have a group's entries, its leader first.
fn sources_of(cx: &Context, group: GroupId) -> Vec<NodeId> {
    let leader = cx.raft.leader_of(cx.io.env, group);
    let placed = cx.raft.catalog().and_then(|catalog| catalog.placement_of(group));
    let others = placed.into_iter().flat_map(|placed| &placed.replicas).map(|replica| replica.node);
    let all = leader.into_iter().chain(others.filter(|node| Some(*node) != leader));
    all.filter(|node| *node != cx.io.env.me() && cx.reaches(*node)).collect()
}
