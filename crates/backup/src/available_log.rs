//! Collects the log of one node's local group, the *source*, so that a restore has the available databases as
//! that node had them at each mark.
//!
//! No other node has the source's log. If the log can't be continued, the marks go on without the available
//! databases, and the next full backup chooses another source.

use crate::context::Context;
use crate::format::AvailableRange;
use crate::participant::read_range;
use crate::tail::{FETCH_INTERVAL, FETCH_TIMEOUT, Log};
use base::{Duration, Entry, Index, NodeId, OrdMap, Time, UnixMillis};
use catalog::backup::AvailableSource;
use env::wire::backup::{BackupMessage, EntryRange};
use storage::SnapshotId;

/// The source is given up after this long without contact.
const SOURCE_TIMEOUT: Duration = Duration::from_secs(5);
/// A mark waits this long for the source's entries.
const MARK_TIMEOUT: Duration = Duration::from_secs(3);

/// The entries of the source that aren't in a segment yet.
#[derive(Debug)]
pub(crate) struct AvailableLog {
    source: AvailableSource,
    log: Log,
    /// For each waiting mark: the source's last applied entry, and how long the mark waits for it.
    marks: OrdMap<UnixMillis, (Index, Time)>,
    fetch_at: Time,
    reached_at: Time,
    is_broken: bool,
}

impl AvailableLog {
    /// Begins to collect after the source's entries that are already stored.
    pub(crate) fn new(source: AvailableSource, now: Time) -> Self {
        let log = Log::after(source.shipped);
        Self { source, log, marks: OrdMap::new(), fetch_at: now, reached_at: now, is_broken: false }
    }

    pub(crate) fn node(&self) -> NodeId {
        self.source.node
    }

    /// Whether the collected log is unbroken, and `applied` belongs to the source's node and term.
    pub(crate) fn leads_to(&self, node: NodeId, applied: SnapshotId) -> bool {
        !self.is_broken && (node, applied.term) == (self.source.node, self.source.term)
    }

    pub(crate) fn is_broken(&self) -> bool {
        self.is_broken
    }

    pub(crate) fn bytes(&self) -> usize {
        self.log.bytes()
    }

    /// Records the source's last applied entry at a mark.
    pub(crate) fn push_mark(&mut self, time: UnixMillis, applied: SnapshotId, now: Time) {
        self.is_broken |= applied.term != self.source.term;
        self.marks.insert(time, (applied.index, now + MARK_TIMEOUT));
    }

    /// Appends the fetched ranges that belong to the source's local group.
    pub(crate) fn handle_ranges(&mut self, cx: &Context, from: NodeId, ranges: &[EntryRange]) {
        let wanted = (self.source.node, cx.raft.view().local_group);
        for range in ranges.iter().filter(|range| (from, range.group) == wanted) {
            let before = self.bytes();
            self.append(range);
            let has_more = self.bytes() - before >= cx.object_bytes();
            self.fetch_at = cx.io.env.now() + if has_more { Duration::ZERO } else { FETCH_INTERVAL };
        }
    }

    /// Collects more entries.
    pub(crate) fn collect(&mut self, cx: &mut Context) {
        let (now, node) = (cx.io.env.now(), self.source.node);
        let (group, first) = (cx.raft.view().local_group, self.log.last().next());
        if cx.reaches(node) {
            self.reached_at = now;
        }
        self.is_broken |= now.since(self.reached_at) > SOURCE_TIMEOUT;
        if node == cx.io.env.me() {
            self.append(&read_range(cx, group, first));
        } else if now >= self.fetch_at {
            self.fetch_at = now + FETCH_TIMEOUT;
            cx.send(node, BackupMessage::Fetch(vec![EntryRange { group, first, entries: None }]));
        }
    }

    fn append(&mut self, range: &EntryRange) {
        if range.first == self.log.last().next() {
            let is_continued = |entries: &Vec<Entry>| entries.iter().all(|it| it.term == self.source.term);
            self.is_broken |= !range.entries.as_ref().is_some_and(is_continued);
            if !self.is_broken {
                self.log.append(range);
            }
        }
    }

    /// Whether a mark should wait for more entries.
    pub(crate) fn delays(&self, time: UnixMillis, now: Time) -> bool {
        self.marks
            .get(&time)
            .is_some_and(|(index, until)| !self.is_broken && self.log.last() < *index && now < *until)
    }

    /// The index of the source's last entry at a mark, if that entry has been collected.
    pub(crate) fn index_at(&self, time: UnixMillis) -> Option<Index> {
        self.marks
            .get(&time)
            .map(|(index, _)| *index)
            .filter(|index| !self.is_broken && *index <= self.log.last())
    }

    /// Whether the last stored mark covers all collected entries.
    pub(crate) fn is_idle(&self) -> bool {
        self.log.is_idle()
    }

    /// Forgets the marks up to and including `time`.
    pub(crate) fn pop_mark(&mut self, time: UnixMillis) {
        self.marks.retain(|other, _| *other > time);
    }

    /// Takes the entries for a segment with this mark.
    pub(crate) fn take(&mut self, mark: Option<UnixMillis>) -> AvailableRange {
        let marked = mark.and_then(|time| self.index_at(time));
        marked.into_iter().for_each(|index| self.log.set_marked(index));
        AvailableRange { node: self.source.node, term: self.source.term, marked, entries: self.log.take() }
    }

    /// The source's position for the catalog, which is valid once the taken entries are stored.
    pub(crate) fn source(&self) -> AvailableSource {
        AvailableSource { shipped: self.log.last(), ..self.source }
    }
}
