//! Runs the continuous backup on the meta group's leader: it takes marks, stores segments and full backups,
//! and records its progress in the catalog, from where the next leader continues.
//!
//! Invariant: a segment is stored only once the catalog has recorded the previous segment. So a deposed
//! leader leaves at most one segment that its successor doesn't know, and both leaders continue the same log.
//!
//! A moment is reported as restorable only after the store has been seen to hold the preceding segment. While
//! nothing changes, most marks aren't stored, because the last stored mark has the same data.

use crate::access::Access;
use crate::available_log::AvailableLog;
use crate::barrier::{Barrier, Cut, NO_SNAPSHOT, Snapshots};
use crate::context::{Archived, Context};
use crate::format::{CONTINUOUS, Owner, full_name, segment_name, series_name};
use crate::full::Full;
use crate::maintenance::Maintenance;
use crate::tail::Tail;
use base::codec::Encode;
use base::{Duration, GroupId, Index, NodeId, Term, Time, UnixMillis};
use bytes::Bytes;
use catalog::backup::{
    AvailableSource, BackupChange, BackupPlan, BackupProgress, ContinuousBackup, SeriesProgress,
};
use catalog::command::CatalogCommand;
use catalog::state::databases::Mode;
use env::api::{ArchiveError, Level, Object};
use env::request::Waiter;
use env::wire::ChunkId;
use env::wire::backup::BackupMessage;
use shard::op::Op;

/// The time between two marks.
const MARK_INTERVAL: Duration = Duration::from_secs(2);
/// The pause after a void mark, before the next barrier.
const MARK_RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// Void marks are reported as an error once no mark has succeeded for this long.
const MARK_OVERDUE: Duration = Duration::from_secs(8);
/// A full backup is given up if storing a block still fails after this long, because the backup's pinned
/// snapshots keep the nodes' WALs from being compacted.
const BLOCK_TIMEOUT: Duration = Duration::from_secs(120);
/// The first and the longest pause after a full backup was given up. The pause doubles with every failure.
const FULL_BACKOFF: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(64));
/// A full backup is due early once the log since the last full backup exceeds both twice that backup's size
/// and this many bytes.
const LOG_BYTES_MIN: u64 = 4 << 30;
/// The longest error that the catalog keeps.
const ERROR_CHARS_MAX: usize = 400;
/// The most problems that the catalog keeps.
const PROBLEMS_MAX: usize = 16;

/// The continuous backup, as this leader runs it.
#[derive(Debug)]
pub(crate) struct Shipper {
    plan: BackupPlan,
    term: Term,
    progress: BackupProgress,
    /// The progress that the catalog has, and the report in flight with its deadline.
    recorded: BackupProgress,
    report: Option<(BackupProgress, Time)>,
    access: Access,
    maintenance: Maintenance,
    barrier: Option<(Barrier, Option<Position>)>,
    mark_at: Time,
    marked_at: Time,
    last_mark: UnixMillis,
    tail: Option<Tail>,
    segment: Option<Upload>,
    full: Option<FullUpload>,
    full_at: Time,
    /// Whether the last barrier took a mark, and found all groups able to take snapshots. A full backup is
    /// tried only then, because its barrier makes the groups abandon their routine snapshots.
    may_begin_full: bool,
    /// The consecutive failures of full backups, and how many of these failures came after the barrier.
    full_failures: u32,
    fulls_given_up: u32,
    errors: Errors,
}

/// The place in a series at which the barrier of a full backup began.
#[derive(Debug)]
struct Position {
    series: String,
    segment: u64,
    collected: Vec<Index>,
}

/// A segment on its way to the store.
#[derive(Debug)]
struct Upload {
    /// The segment's object; `None` for a mark that needn't be stored.
    object: Option<Object>,
    request: Option<u64>,
    mark: Option<UnixMillis>,
    shipped: Vec<Index>,
    /// The position of the available databases' source after this segment, and whether the segment's mark
    /// covers the available databases.
    source: Option<AvailableSource>,
    has_available: bool,
}

#[derive(Debug)]
struct FullUpload {
    full: Full,
    series: String,
    began: Time,
    block: Option<Block>,
}

/// An object of a full backup on its way to the store.
#[derive(Debug)]
struct Block {
    object: Object,
    is_manifest: bool,
    since: Time,
    request: Option<u64>,
}

/// The last failure of marks and of full backups, each kept until the next success.
#[derive(Debug, Default)]
struct Errors {
    mark: Option<String>,
    full: Option<String>,
    /// One sentence for each database that the newest full backup lacks.
    omissions: Vec<String>,
}

impl Shipper {
    pub(crate) fn new(backup: &ContinuousBackup, term: Term, now: Time) -> Self {
        let series = backup.progress.series.as_ref();
        Self {
            plan: backup.plan.clone(),
            term,
            progress: backup.progress.clone(),
            recorded: backup.progress.clone(),
            report: None,
            access: Access::new(&backup.plan, backup.progress.error.clone()),
            maintenance: Maintenance::new(backup.progress.findings.retention.clone()),
            barrier: None,
            mark_at: now,
            marked_at: now,
            last_mark: series.map_or(UnixMillis(0), |series| {
                series.mark_at.max(
                    series.full_at.map_or(UnixMillis(0), |at| {
                        at.max(backup.progress.restorable_at.unwrap_or_default())
                    }),
                )
            }),
            tail: series.map(|series| {
                let mut tail = Tail::new(&series.shipped);
                tail.available = backup.progress.coverage.source.map(|source| AvailableLog::new(source, now));
                tail
            }),
            segment: None,
            full: None,
            full_at: now,
            may_begin_full: false,
            full_failures: 0,
            fulls_given_up: 0,
            errors: Errors::default(),
        }
    }

    /// Updates the shipper from the catalog's state. Returns false if the plan, the term or the recorded
    /// progress isn't this shipper's, or if a report is overdue. The shipper must then be replaced.
    pub(crate) fn follow(&mut self, backup: &ContinuousBackup, term: Term, now: Time) -> bool {
        if let Some((reported, _)) = self.report.take_if(|(reported, _)| *reported == backup.progress) {
            self.recorded = reported;
        }
        (self.plan.full_every_ms, self.plan.keep_ms) = (backup.plan.full_every_ms, backup.plan.keep_ms);
        let is_late = self.report.as_ref().is_some_and(|(_, deadline)| now >= *deadline);
        (self.plan.id, self.term) == (backup.plan.id, term) && self.recorded == backup.progress && !is_late
    }

    /// The time of the mark that is being confirmed.
    pub(crate) fn pending_mark(&self) -> Option<UnixMillis> {
        self.barrier.as_ref()?.0.time()
    }

    pub(crate) fn handle_message(&mut self, cx: &Context, from: NodeId, message: &BackupMessage) {
        self.barrier.iter_mut().for_each(|(barrier, _)| barrier.handle_message(cx, from, message));
        self.tail.iter_mut().for_each(|tail| tail.handle_message(cx, from, message));
        self.full.iter_mut().for_each(|upload| upload.full.handle_message(cx, from, message));
    }

    pub(crate) fn handle_chunk(&mut self, from: NodeId, id: ChunkId, bytes: Option<&Bytes>) {
        self.full.iter_mut().for_each(|upload| upload.full.handle_chunk(from, id, bytes));
    }

    pub(crate) fn handle_archived(&mut self, cx: &mut Context, id: u64, result: &Archived) {
        self.access.handle_archived(cx, id, result);
        if let Some((series, what)) = self.maintenance.handle_archived(cx, id, result) {
            self.handle_loss(cx, &series, what);
        }
        let is_mine = |request: &mut Option<u64>| request.take_if(|request| *request == id).is_some();
        if self.segment.as_mut().is_some_and(|upload| is_mine(&mut upload.request)) {
            match result {
                Ok(()) => self.record_segment(),
                Err(ArchiveError::Missing(_)) => self.maintenance.request_audit(),
                Err(ArchiveError::Failed(_)) => {}
            }
        }
        let Some(FullUpload { block, .. }) = &mut self.full else { return };
        let Some(Block { request, is_manifest, since, .. }) = block else { return };
        match result {
            _ if !is_mine(request) => {}
            Ok(()) if *is_manifest => self.record_full(cx),
            Ok(()) => *block = None,
            Err(ArchiveError::Failed(_)) if cx.io.env.now().since(*since) < BLOCK_TIMEOUT => {
                base::mark!("backup_block_is_retried")
            }
            Err(error) => self.fail_full(cx, error.to_string()),
        }
    }

    pub(crate) fn advance(&mut self, cx: &mut Context) {
        self.access.advance(cx);
        self.progress.restorable_at.take_if(|_| self.access.is_gone());
        if let Some(series) = &self.progress.series {
            self.maintenance.advance(cx, &self.access, series, self.plan.keep_ms);
        }
        self.advance_barrier(cx);
        self.advance_log(cx);
        self.advance_full(cx);
        self.report(cx);
    }

    /// Ends `series` so that a new series begins, because an audit has found some of its objects missing.
    fn handle_loss(&mut self, cx: &mut Context, series: &str, what: String) {
        if self.progress.series.as_ref().is_none_or(|current| current.name != series) {
            return;
        }
        base::mark!("backup_objects_are_lost");
        self.end_series(cx, &format!("{what} in {}", self.plan.location.url));
        (self.full, self.full_at, self.progress.restorable_at) = (None, cx.io.env.now(), None);
        self.progress.findings.loss = Some((cx.io.env.agreed_wall(), shorten(&what)));
    }

    fn advance_barrier(&mut self, cx: &mut Context) {
        if let Some(result) = self.barrier.as_mut().and_then(|(barrier, _)| barrier.poll(cx)) {
            let position = self.barrier.take().and_then(|(_, position)| position);
            self.end_barrier(cx, position, result);
        }
        // Marks must be in order of time, although the previous leader's clock may have been a little ahead.
        let ahead_ms = cx.io.env.agreed_wall().until(self.last_mark.plus(1));
        let is_early = (1..=2 * cx.io.env.config().clock_skew_max.as_millis() as u64).contains(&ahead_ms);
        if self.barrier.is_some() || self.report.is_some() || is_early {
            return;
        }
        if ahead_ms > 0 {
            self.end_series(cx, "the clock was set back");
            self.last_mark = UnixMillis(0);
        }
        let position = self.position_of_due_full(cx).filter(|_| self.may_begin_full);
        let has_room = self.tail.as_ref().map_or(self.access.is_ready(), Tail::has_room_for_mark);
        let snapshots = match position {
            Some(_) if self.full_failures < 4 => Snapshots::All,
            Some(_) => Snapshots::Possible,
            None if has_room && cx.io.env.now() >= self.mark_at => Snapshots::None,
            None => return,
        };
        match Barrier::begin(cx, snapshots, self.available_log().map(AvailableLog::node)) {
            Ok(barrier) => self.barrier = Some((barrier, position)),
            Err(why) => self.end_barrier(cx, None, Err(why)),
        }
    }

    /// Whether this node is the source of the available databases, or may become the source in the full
    /// backup whose barrier is running.
    pub(crate) fn may_read_local_log(&self, me: NodeId) -> bool {
        matches!(self.barrier, Some((_, Some(_)))) || self.available_log().is_some_and(|log| log.node() == me)
    }

    fn available_log(&self) -> Option<&AvailableLog> {
        self.tail.as_ref()?.available.as_ref()
    }

    /// Whether there are available databases, and no full backup that their log continues.
    fn lacks_available(&self, cx: &Context) -> bool {
        let mut databases = cx.raft.catalog().into_iter().flat_map(|catalog| catalog.databases().values());
        cx.has_available
            && self.progress.coverage.source.is_none_or(|source| !source.has_base)
            && databases.any(|database| database.mode == Mode::Available)
    }

    /// Records a mark in the log of the available databases. The mark of a full backup begins a new log if
    /// the current log can't be continued.
    fn mark_available(&mut self, cx: &Context, cut: &Cut, is_full: bool) {
        let (Some(tail), Some(node), now) = (&mut self.tail, cut.source, cx.io.env.now()) else { return };
        let applied = cut.held[&Owner::Node(node)].1.applied;
        let is_continued = tail.available.as_ref().is_some_and(|log| log.leads_to(node, applied));
        if is_full && !is_continued {
            let source =
                AvailableSource { node, term: applied.term, shipped: applied.index, has_base: false };
            (tail.available, self.progress.coverage.source) =
                (Some(AvailableLog::new(source, now)), Some(source));
        }
        tail.available.iter_mut().for_each(|log| log.push_mark(cut.mark.time, applied, now));
    }

    fn position_of_due_full(&self, cx: &Context) -> Option<Position> {
        let (series, tail) = (self.progress.series.as_ref()?, self.tail.as_ref()?);
        let is_old = |at: UnixMillis| at.until(cx.io.env.agreed_wall()) >= self.plan.full_every_ms;
        let is_due = self.lacks_available(cx)
            || series.full_at.is_none_or(is_old)
            || series.log_bytes > LOG_BYTES_MIN.max(2 * series.full_bytes);
        // A store that takes no segments would take no blocks either.
        let is_possible = self.access.is_ready() && self.access.error().is_none();
        (is_due && is_possible && self.full.is_none() && cx.io.env.now() >= self.full_at).then(|| Position {
            series: series.name.clone(),
            segment: self
                .recorded
                .series
                .as_ref()
                .filter(|it| it.name == series.name)
                .map_or(0, |it| it.segments),
            collected: tail.collected(),
        })
    }

    fn end_barrier(&mut self, cx: &mut Context, position: Option<Position>, result: Result<Cut, String>) {
        let now = cx.io.env.now();
        self.may_begin_full = false;
        let cut = match (result, &position) {
            (Ok(cut), _) => cut,
            (Err(why), Some(_)) => return self.fail_full(cx, why),
            (Err(why), None) => {
                self.mark_at = now + MARK_RETRY_INTERVAL;
                self.errors.mark = (now.since(self.marked_at) >= MARK_OVERDUE).then_some(why);
                return;
            }
        };
        let Cut { mark, .. } = &cut;
        (self.mark_at, self.marked_at, self.last_mark) = (now + MARK_INTERVAL, now, mark.time);
        self.errors.mark = None;
        let tail = self.tail.get_or_insert_with(|| {
            let name = series_name(CONTINUOUS, mark.time, cx.io.env.rng().next_u64(), cx.cluster());
            let shipped = mark.indexes.clone();
            self.progress.series = Some(SeriesProgress { name, shipped, ..SeriesProgress::default() });
            Tail::new(&mark.indexes)
        });
        tail.push_mark(mark.clone());
        self.mark_available(cx, &cut, position.is_some());
        let Some(Position { series, segment, collected }) = position else {
            let unable = cut.held.values().find(|(_, held)| !held.can_snapshot);
            self.may_begin_full = unable.is_none();
            if let Some((_, held)) = unable.filter(|_| self.position_of_due_full(cx).is_some()) {
                self.fail_full(cx, format!("{} {NO_SNAPSHOT}", held.group));
            }
            return;
        };
        // The entries after the snapshots must all be in `segment` or later.
        if collected.iter().zip(&mark.indexes).any(|(collected, index)| collected > index) {
            return self.fail_full(cx, "a shard's leader lags behind its followers".into());
        }
        let full = Full::new(cx, full_name(&series, mark.time, segment), cut, self.available_log().is_some());
        self.full = Some(FullUpload { full, series, began: now, block: None });
    }

    fn advance_log(&mut self, cx: &mut Context) {
        if let Some(Err(group)) = self.tail.as_mut().map(|tail| tail.collect(cx)) {
            base::mark!("backup_log_has_a_gap");
            self.end_series(
                cx,
                &format!("the nodes have dropped entries of {group} before they were stored"),
            );
        }
        if let Some(lost) = self.tail.as_mut().and_then(|tail| tail.available.take_if(|log| log.is_broken()))
        {
            base::mark!("backup_source_is_lost");
            let why =
                format!("node {} has restarted, is unreachable, or has dropped its log of them", lost.node());
            cx.io.env.log(Level::Warn, format!("the available databases need a new full backup: {why}"));
            self.progress.coverage.source = None;
        }
        let (Some(series), Some(tail), true) =
            (&self.progress.series, &mut self.tail, self.access.is_ready())
        else {
            return;
        };
        let is_recorded = |it: &SeriesProgress| it.name == series.name && it.segments == series.segments;
        if self.segment.is_none() && self.recorded.series.as_ref().is_some_and(is_recorded) {
            let idle_until = series.mark_at.plus(cx.io.env.config().backup_idle_interval.as_millis() as u64);
            if let Some((time, has_available)) = tail.poll_idle_mark(cx, idle_until) {
                let (source, mark) = (self.progress.coverage.source, Some(time));
                self.segment = Some(Upload {
                    object: None,
                    request: None,
                    mark,
                    shipped: Vec::new(),
                    source,
                    has_available,
                });
            } else if let Some(segment) = tail.poll_segment(cx, &series.last_segment) {
                let mark = segment.mark.as_ref().map(|mark| mark.time);
                let has_available = segment.available.as_ref().is_some_and(|range| range.marked.is_some());
                let (shipped, source) = (tail.collected(), tail.available.as_ref().map(AvailableLog::source));
                let name = segment_name(&series.name, series.segments, mark, self.term);
                let object = Some(Object { name, pieces: segment.into_pieces() });
                self.segment = Some(Upload { object, request: None, mark, shipped, source, has_available });
            }
        }
        if let Some(upload) = self.segment.as_mut().filter(|upload| upload.request.is_none()) {
            let after = Some(series.last_segment.as_str()).filter(|name| !name.is_empty());
            upload.request = self.access.append(cx, after, upload.object.as_ref());
        }
    }

    fn record_segment(&mut self) {
        let (Some(upload), Some(series)) = (self.segment.take(), &mut self.progress.series) else { return };
        if let Some(object) = upload.object {
            series.segments += 1;
            series.log_bytes += object.bytes() as u64;
            (series.last_segment, series.shipped) = (object.name, upload.shipped);
            series.mark_at = upload.mark.unwrap_or(series.mark_at);
        }
        if let Some((full_at, mark)) = series.full_at.zip(upload.mark) {
            self.progress.restorable_at = Some(full_at.max(mark));
        }
        let coverage = &mut self.progress.coverage;
        if let Some((source, stored)) = coverage.source.as_mut().zip(upload.source)
            && (source.node, source.term) == (stored.node, stored.term)
        {
            source.shipped = source.shipped.max(stored.shipped);
            let mark = upload.mark.filter(|_| source.has_base && upload.has_available);
            coverage.available_at = coverage.available_at.max(mark);
        }
    }

    /// Gives up the log. The next mark begins another series; a full backup in progress is still completed.
    fn end_series(&mut self, cx: &mut Context, why: &str) {
        if self.progress.series.take().is_some() {
            cx.io.env.log(Level::Warn, format!("the continuous backup starts from a new full backup: {why}"));
        }
        (self.tail, self.segment, self.mark_at) = (None, None, cx.io.env.now());
        self.progress.coverage.source = None;
    }

    fn advance_full(&mut self, cx: &mut Context) {
        let Some(upload) = &mut self.full else { return };
        if let Err(why) = upload.full.advance(cx) {
            return self.fail_full(cx, why);
        }
        let now = cx.io.env.now();
        if upload.block.is_none() {
            let block = upload.full.poll_block().map(|block| (block, false));
            let next = block.or_else(|| Some((upload.full.manifest_object()?, true)));
            upload.block =
                next.map(|(object, is_manifest)| Block { object, is_manifest, since: now, request: None });
        }
        let Some(block) = upload.block.as_mut().filter(|block| block.request.is_none()) else { return };
        block.request = self.access.append(cx, None, Some(&block.object));
        if block.request.is_none() && now.since(block.since) >= BLOCK_TIMEOUT {
            self.fail_full(cx, "no node reaches the location".into());
        }
    }

    fn fail_full(&mut self, cx: &Context, why: String) {
        let had_begun = self.full.take().is_some();
        if had_begun {
            let backoff = FULL_BACKOFF.0.saturating_mul(1 << self.fulls_given_up.min(16)).min(FULL_BACKOFF.1);
            (self.full_at, self.fulls_given_up) = (cx.io.env.now() + backoff, self.fulls_given_up + 1);
        }
        self.full_failures += 1;
        // A few barriers fail in normal operation, so only repeated failures are reported.
        if had_begun || self.full_failures > 4 {
            self.errors.full = Some(format!("a full backup has failed: {why}"));
        }
    }

    fn record_full(&mut self, cx: &mut Context) {
        let Some(FullUpload { full, series, began, .. }) = self.full.take() else { return };
        let (time, now) = (full.manifest().mark.time, cx.io.env.now());
        let mut restorable_at = time;
        if let Some(series) = self.progress.series.as_mut().filter(|current| current.name == series) {
            (series.full_at, series.full_bytes, series.log_bytes) = (Some(time), full.progress().0, 0);
            restorable_at = time.max(series.mark_at);
        }
        self.progress.restorable_at = Some(restorable_at);
        self.record_coverage(&full);
        // Pause for as long as this backup took, so that a slow store doesn't cause full backups back to
        // back.
        self.full_at = now + now.since(began);
        (self.full_failures, self.fulls_given_up, self.errors.full) = (0, 0, None);
        let omitted = full.manifest().omitted.iter();
        self.errors.omissions = omitted.map(|it| format!("its newest full backup leaves out {it}")).collect();
        self.maintenance.handle_full_stored();
    }

    /// Records which available and local databases a new full backup covers.
    fn record_coverage(&mut self, full: &Full) {
        let (manifest, coverage) = (full.manifest(), &mut self.progress.coverage);
        // A restore takes the newest full backup, even if that backup lacks the available databases.
        coverage.available_at = manifest.available_from.map(|_| manifest.mark.time);
        if let Some(source) = &mut coverage.source {
            source.has_base = full.is_replayed(source.node);
        }
        coverage.local = full.local_databases().to_vec();
    }

    fn report(&mut self, cx: &mut Context) {
        let Errors { mark, full, .. } = &self.errors;
        let error = self.access.error().or(mark.as_ref()).or(full.as_ref()).map(|error| shorten(error));
        match (&self.progress.error, &error) {
            (None, Some(error)) => {
                cx.io.env.log(Level::Warn, format!("the continuous backup is failing: {error}"))
            }
            (Some(_), None) => cx.io.env.log(Level::Info, "the continuous backup works again"),
            _ => {}
        }
        self.progress.error = error;
        self.update_findings(cx);
        // A change of the catalog would void the barrier.
        if self.report.is_some() || self.barrier.is_some() || self.progress == self.recorded {
            return;
        }
        self.progress.version = self.recorded.version + 1;
        let report =
            CatalogCommand::Backup(BackupChange::Report(self.plan.id, Box::new(self.progress.clone())));
        cx.raft.write(cx.io, GroupId::META, Waiter::None, &Op::Catalog(&report.to_bytes()));
        self.report = Some((self.progress.clone(), cx.io.env.now() + cx.io.env.config().request_timeout));
    }

    fn update_findings(&mut self, cx: &mut Context) {
        let findings = &mut self.progress.findings;
        let audits = self.maintenance.problem();
        let problems = self.errors.full.iter().chain(&audits).chain(self.access.problems());
        let problems = problems.chain(&self.errors.omissions);
        let problems: Vec<String> = problems.take(PROBLEMS_MAX).map(|problem| shorten(problem)).collect();
        for problem in problems.iter().filter(|problem| !findings.problems.contains(problem)) {
            cx.io.env.log(Level::Warn, format!("the continuous backup: {problem}"));
        }
        (findings.problems, findings.retention) =
            (problems, self.maintenance.prune_error().map(|it| shorten(it)));
    }
}

fn shorten(text: &str) -> String {
    text.chars().take(ERROR_CHARS_MAX).collect()
}
