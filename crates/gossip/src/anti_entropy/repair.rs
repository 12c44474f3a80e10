//! Range repair: finds the ranges in which two replicas differ, and fetches them. It works like a Merkle tree
//! comparison, but ranges are split on demand according to the data, so there is no shared tree and the
//! responder is stateless.
//!
//! A peer's digests are valid for its causal context at that time. This node may adopt that context only once
//! every range is equal or merged. The data layer handles this, because equality must be decided atomically
//! with its consequence: in this node's log ([`Effect::Compare`]).

use super::PeerState;
use crate::config::Config;
use crate::contexts::missing_from;
use crate::gossip::{Effect, send};
use crate::message::{Division, Repair};
use crate::source::Source;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use base::{Context, Digest, Duration, NodeId, OrdMap, Outbox, Range, Time};
use bytes::Bytes;

/// The polling interval while the apply backlog is too large.
const BACKLOG_POLL: Duration = Duration::from_millis(20);

/// The polling interval while the fetched ranges wait for concurrent deltas.
const CONSISTENCY_POLL: Duration = Duration::from_millis(20);

/// With more than one missing change per this many entries, and differences in every part, fetching
/// everything is cheaper than dividing further.
const ENTRIES_PER_CHANGE: u64 = 100;

/// The progress of a range repair.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The number of entries at the first source.
    pub entries: u64,
    /// The number of those entries that were found equal or fetched.
    pub done: u64,
    /// The number of sources.
    pub sources: usize,
}

/// The result of a repair.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RepairEnd {
    /// All ranges are equal or fetched, and mutually consistent.
    Complete,
    /// All ranges arrived, but the deltas that only some of them include didn't.
    Inconsistent,
    /// No source is left, or the local log isn't accepting entries.
    Stuck,
}

/// One repair, which narrows the whole keyspace down to the differing ranges.
#[derive(Debug)]
pub(crate) struct RangeRepair {
    /// The peers to fetch from.
    sources: Vec<NodeId>,
    /// This node lacks most of the data, so more sources may join.
    is_bulk: bool,
    /// Whether a source gets one request at a time. On a narrow link, concurrent replies would time out.
    pub is_serial: bool,
    /// Whether so many changes were missed that nearly all small ranges may differ.
    missed_many: bool,
    /// The dots that all sources had at the start.
    target: Context,
    to_divide: VecDeque<Range>,
    /// Ranges to fetch, with their entry counts.
    to_fetch: VecDeque<(Range, u64)>,
    /// Requests in flight, by id.
    requests: OrdMap<u64, Request>,
    /// Parts that are being compared in this node's log.
    comparing: OrdMap<u64, Comparing>,
    /// The next time to send requests or poll.
    next: Option<Time>,
    /// Once all ranges have arrived: the deadline for them to become consistent.
    consistent_by: Option<Time>,
    progress: Progress,
}

#[derive(Debug)]
struct Request {
    peer: NodeId,
    until: Time,
    wanted: Wanted,
}

#[derive(Debug)]
enum Wanted {
    Parts(Vec<Range>),
    Entries(Range, u64),
}

#[derive(Debug)]
struct Comparing {
    until: Time,
    parts: Vec<Part>,
}

#[derive(Debug)]
struct Part {
    range: Range,
    digest: Digest,
    /// The range can't be divided further.
    is_single: bool,
}

/// Divides a range and computes the digest of each part.
pub(super) fn divide(config: &Config, range: &Range, source: &dyn Source) -> Division {
    let parts = source.split(range, config.parts);
    let parts = parts.into_iter().map(|part| (part.to.clone(), source.digest(&part))).collect();
    Division { from: range.from.clone(), parts }
}

/// The parts of `division`, if they exactly cover `range`.
fn parts_of(range: &Range, division: Division) -> Option<Vec<Part>> {
    let is_single = division.parts.len() == 1;
    let ranges = division.into_ranges()?;
    let (first, last) = (ranges.first()?, ranges.last()?);
    (first.0.from == range.from && last.0.to == range.to)
        .then(|| ranges.into_iter().map(|(range, digest)| Part { range, digest, is_single }).collect())
}

/// The number of dots in `theirs` that aren't in `ours`.
fn lag(ours: &Context, theirs: &Context) -> u64 {
    missing_from(ours, theirs).iter().map(|dots| dots.count()).fold(0, u64::saturating_add)
}

impl RangeRepair {
    pub fn new(node: NodeId, theirs: &PeerState, is_bulk: bool, ours: &Context) -> Self {
        Self {
            sources: Vec::from([node]),
            is_bulk,
            is_serial: false,
            missed_many: lag(ours, &theirs.context) > theirs.digest.entries / ENTRIES_PER_CHANGE,
            target: theirs.context.clone(),
            to_divide: VecDeque::from([Range::ALL]),
            to_fetch: VecDeque::new(),
            requests: OrdMap::new(),
            comparing: OrdMap::new(),
            next: Some(Time::ZERO),
            consistent_by: None,
            progress: Progress { entries: theirs.digest.entries, ..Progress::default() },
        }
    }

    pub fn progress(&self) -> Progress {
        Progress { sources: self.sources.len(), ..self.progress }
    }

    pub fn target(&self) -> &Context {
        &self.target
    }

    /// The peers being fetched from.
    pub fn sources(&self) -> &[NodeId] {
        &self.sources
    }

    /// Adds a peer as a source if its context is close to the target.
    pub fn offer_source(&mut self, config: &Config, node: NodeId, context: &Context) {
        let is_wanted = self.is_bulk && self.sources.len() < config.sources_max;
        let lag_max = config.source_lag_max.min(self.progress.entries / ENTRIES_PER_CHANGE);
        // Dots that only some sources have must arrive as deltas before the ranges can be merged.
        let is_near = lag(context, &self.target).max(lag(&self.target, context)) <= lag_max;
        if is_wanted && is_near && !self.sources.contains(&node) {
            self.sources.push(node);
            self.target = self.target.intersection(context);
        }
    }

    /// Handles a `Parts` reply. Parts that aren't empty locally are compared in the log.
    pub fn handle_parts(
        &mut self,
        config: &Config,
        (from, request_id): (NodeId, u64),
        context: Context,
        divisions: Vec<Division>,
        source: &dyn Source,
        out: &mut Outbox<Effect>,
    ) {
        let Some(Request { wanted: Wanted::Parts(ranges), until, .. }) = self.take_request(from, request_id)
        else {
            return;
        };
        let wanted = ranges.len() == divisions.len();
        let parts = ranges.iter().zip(divisions).map(|(range, division)| parts_of(range, division));
        let Some(parts) = parts.collect::<Option<Vec<_>>>().filter(|_| wanted) else {
            self.to_divide.extend(ranges);
            self.sources.retain(|node| *node != from);
            out.push(Effect::Warning { from, what: "sent parts that don't cover the requested ranges" });
            return;
        };
        let mut to_compare = Vec::new();
        for part in parts.into_iter().flatten() {
            if part.digest.entries > 0 && source.digest(&part.range).entries == 0 {
                self.queue_differing(config, part, false, source);
            } else {
                to_compare.push(part);
            }
        }
        if !to_compare.is_empty() {
            let parts = to_compare.iter().map(|part| (part.range.clone(), part.digest)).collect();
            out.push(Effect::Compare { request_id, parts, context });
            self.comparing
                .insert(request_id, Comparing { until: until + config.range_timeout, parts: to_compare });
        }
    }

    /// Queues the parts that the comparison in the log found different.
    pub fn handle_compared(
        &mut self,
        config: &Config,
        request_id: u64,
        differing: &[Range],
        source: &dyn Source,
    ) {
        let Some(comparing) = self.comparing.remove(&request_id) else { return };
        self.next = Some(Time::ZERO);
        // Many changes may concern only a few keys, in which case some parts are equal.
        let is_dense = self.missed_many && differing.len() == comparing.parts.len();
        for part in comparing.parts {
            if differing.contains(&part.range) {
                self.queue_differing(config, part, is_dense, source);
            } else {
                self.progress.done = self.progress.done.saturating_add(part.digest.entries);
            }
        }
    }

    fn queue_differing(&mut self, config: &Config, part: Part, is_dense: bool, source: &dyn Source) {
        let entries = part.digest.entries;
        let is_small = entries <= config.small_range_entries
            || (entries <= config.fresh_range_entries
                && (is_dense || source.digest(&part.range).entries == 0));
        if is_small || part.is_single {
            self.to_fetch.push_back((part.range, entries));
        } else {
            self.to_divide.push_back(part.range);
        }
    }

    /// Handles an `Entries` reply.
    pub fn handle_entries(
        &mut self,
        (from, request_id): (NodeId, u64),
        range: Range,
        bytes: Bytes,
        out: &mut Outbox<Effect>,
    ) {
        let Some(Request { wanted: Wanted::Entries(wanted, entries), .. }) =
            self.take_request(from, request_id)
        else {
            return;
        };
        if range.from != wanted.from || !wanted.covers(&range) {
            self.to_fetch.push_back((wanted, entries));
            self.sources.retain(|node| *node != from);
            out.push(Effect::Warning { from, what: "sent a different range than requested" });
            return;
        }
        match wanted.after(&range) {
            Some(rest) => self.to_fetch.push_front((rest, entries)),
            None => self.progress.done = self.progress.done.saturating_add(entries),
        }
        out.push(Effect::DeliverRange { range, bytes });
    }

    /// Removes and returns the request with this id, if it was sent to `from`.
    fn take_request(&mut self, from: NodeId, request_id: u64) -> Option<Request> {
        self.requests.get(&request_id).filter(|request| request.peer == from)?;
        self.next = Some(Time::ZERO);
        self.requests.remove(&request_id)
    }

    pub fn deadline(&self) -> Option<Time> {
        let request = self.requests.values().map(|request| request.until);
        request.chain(self.comparing.values().map(|comparing| comparing.until)).chain(self.next).min()
    }

    /// Sends more requests. Returns the result if the repair has ended.
    pub fn flush(
        &mut self,
        config: &Config,
        now: Time,
        request_id: &mut u64,
        source: &dyn Source,
        out: &mut Outbox<Effect>,
    ) -> Option<RepairEnd> {
        self.expire_requests(now);
        if self.sources.is_empty() || self.comparing.values().any(|comparing| comparing.until <= now) {
            return Some(RepairEnd::Stuck);
        }
        if let Some(by) = self.consistent_by {
            return self.poll_consistent(now, by, source);
        }
        self.next = None;
        while let Some(node) = self.free_source(config) {
            if self.to_fetch.is_empty() && self.to_divide.is_empty() {
                break;
            }
            if source.backlog_bytes() > config.backlog_bytes_max {
                self.next = Some(now + BACKLOG_POLL);
                break;
            }
            *request_id += 1;
            let wanted = if let Some((range, entries)) = self.to_fetch.pop_front() {
                send(out, node, Repair::Fetch { request_id: *request_id, range: range.clone() });
                Wanted::Entries(range, entries)
            } else {
                let count = self.to_divide.len().min(config.ranges_max);
                let ranges: Vec<Range> = self.to_divide.drain(..count).collect();
                send(out, node, Repair::Divide { request_id: *request_id, ranges: ranges.clone() });
                Wanted::Parts(ranges)
            };
            self.requests
                .insert(*request_id, Request { peer: node, until: now + config.range_timeout, wanted });
        }
        let all_received = self.requests.is_empty()
            && self.comparing.is_empty()
            && self.to_fetch.is_empty()
            && self.to_divide.is_empty();
        if all_received {
            // Check later: the last ranges haven't reached `Source` yet, so it would report being consistent.
            (self.consistent_by, self.next) =
                (Some(now + config.range_timeout), Some(now + CONSISTENCY_POLL));
        }
        None
    }

    /// Waits for the deltas that were written during the repair, which arrive by normal broadcast.
    fn poll_consistent(&mut self, now: Time, by: Time, source: &dyn Source) -> Option<RepairEnd> {
        if self.next.is_some_and(|next| now < next) {
            return None;
        }
        self.next = Some(now + CONSISTENCY_POLL);
        if source.is_repair_consistent() {
            Some(RepairEnd::Complete)
        } else {
            (by <= now).then_some(RepairEnd::Inconsistent)
        }
    }

    /// Drops sources whose requests timed out, and requeues their ranges.
    fn expire_requests(&mut self, now: Time) {
        while let Some(request_id) =
            self.requests.iter().find(|(_, request)| request.until <= now).map(|(request_id, _)| *request_id)
        {
            let Some(request) = self.requests.remove(&request_id) else { return };
            self.sources.retain(|node| *node != request.peer);
            match request.wanted {
                Wanted::Parts(ranges) => self.to_divide.extend(ranges),
                Wanted::Entries(range, entries) => self.to_fetch.push_front((range, entries)),
            }
        }
    }

    /// The least loaded source, unless the request limits are reached.
    fn free_source(&self, config: &Config) -> Option<NodeId> {
        let load = |node: NodeId| self.requests.values().filter(|request| request.peer == node).count();
        let (load, node) = self.sources.iter().map(|node| (load(*node), *node)).min()?;
        let load_max = if self.is_serial { 1 } else { config.requests_to_one_max };
        (load < load_max && self.requests.len() < config.requests_max).then_some(node)
    }
}
