//! Finds where two copies differ, and fetches what lies there. The idea is that of Merkle trees, but the ranges are cut as the data lie, not
//! by a tree that both have to keep, and whoever answers keeps nothing in mind.
//!
//! What another node says about a range rests on what it had seen. So does what this node may claim to have seen once every range is equal
//! or taken; the data take care of that, because whether a range is equal must be decided where it can't change in between: in the
//! log of this node ([`Effect::Compare`]).

use super::Known;
use crate::config::Config;
use crate::gossip::{Effect, send};
use crate::message::{Division, Repair};
use crate::seen::lacking;
use crate::source::Source;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use base::{Context, Digest, Duration, NodeId, Outbox, Range, Time};
use bytes::Bytes;

/// While too much waits to be applied, it is looked again after so long.
const BACKLOG_EVERY: Duration = Duration::from_millis(20);

/// While changes are still to come that the ranges need, it is looked again after so long.
const WHOLE_EVERY: Duration = Duration::from_millis(20);

/// Who lacks a change for so many entries, and differs wherever it looks, is better off with all of them than with looking further.
const ENTRIES_OF_A_CHANGE: u64 = 100;

/// How far fetching is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// How many entries the first source has.
    pub entries: u64,
    /// How many of them are equal here, or fetched.
    pub done: u64,
    /// How many bytes were fetched.
    pub bytes: u64,
    /// From how many nodes.
    pub sources: usize,
}

/// Why a repair is over.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Over {
    /// All ranges are equal, or have come.
    Whole,
    /// They have, but not the changes that some of them have seen and others haven't.
    Uneven,
    /// Nobody is left to ask, or this node's log takes nothing.
    Stuck,
}

/// One repair: from everything down to what differs.
#[derive(Debug)]
pub(crate) struct Fetching {
    /// Who is asked.
    sources: Vec<NodeId>,
    /// Whether other nodes may help.
    lacks_much: bool,
    /// Whether so many changes were missed that nearly all small ranges may differ.
    missed_many: bool,
    /// What all sources had seen in the beginning.
    target: Context,
    to_divide: VecDeque<Range>,
    /// With the number of entries.
    to_fetch: VecDeque<(Range, u64)>,
    /// Requests under way.
    asked: BTreeMap<u64, Asked>,
    /// Parts that are being compared in this node's log.
    comparing: BTreeMap<u64, Comparing>,
    /// When more can be asked for.
    next: Option<Time>,
    /// Once all has come: until when it may take to become whole.
    whole_by: Option<Time>,
    progress: Progress,
}

#[derive(Debug)]
struct Asked {
    whom: NodeId,
    until: Time,
    what: Wanted,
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
    /// Whether it can't be divided.
    is_single: bool,
}

/// What lies in the parts of a range.
pub(super) fn divide(config: &Config, range: &Range, source: &dyn Source) -> Division {
    let parts = source.split(range, config.parts);
    let parts = parts.into_iter().map(|part| (part.to.clone(), source.digest(&part))).collect();
    Division { from: range.from.clone(), parts }
}

/// The parts of `division`, if together they are `range`.
fn parts_of(range: &Range, division: Division) -> Option<Vec<Part>> {
    let is_single = division.parts.len() == 1;
    let ranges = division.into_ranges()?;
    let (first, last) = (ranges.first()?, ranges.last()?);
    (first.0.from == range.from && last.0.to == range.to)
        .then(|| ranges.into_iter().map(|(range, digest)| Part { range, digest, is_single }).collect())
}

/// How many of `theirs` aren't among `ours`.
fn lag(ours: &Context, theirs: &Context) -> u64 {
    lacking(ours, theirs).iter().map(|dots| dots.count()).fold(0, u64::saturating_add)
}

impl Fetching {
    pub fn new(node: NodeId, theirs: &Known, lacks_much: bool, ours: &Context) -> Self {
        Self {
            sources: Vec::from([node]),
            lacks_much,
            missed_many: lag(ours, &theirs.seen) > theirs.all.entries / ENTRIES_OF_A_CHANGE,
            target: theirs.seen.clone(),
            to_divide: VecDeque::from([Range::WHOLE]),
            to_fetch: VecDeque::new(),
            asked: BTreeMap::new(),
            comparing: BTreeMap::new(),
            next: Some(Time::ZERO),
            whole_by: None,
            progress: Progress { entries: theirs.all.entries, ..Progress::default() },
        }
    }

    pub fn progress(&self) -> Progress {
        Progress { sources: self.sources.len(), ..self.progress }
    }

    pub fn target(&self) -> &Context {
        &self.target
    }

    /// Who is asked.
    pub fn sources(&self) -> &[NodeId] {
        &self.sources
    }

    /// Another node has seen this: it helps if it has about as much.
    pub fn offer(&mut self, config: &Config, node: NodeId, seen: &Context) {
        let is_wanted = self.lacks_much && self.sources.len() < config.sources_max;
        let lag_max = config.source_lag_max.min(self.progress.entries / ENTRIES_OF_A_CHANGE);
        // What only one of them has seen must come as changes, before the ranges can be taken in.
        let is_near = lag(seen, &self.target).max(lag(&self.target, seen)) <= lag_max;
        if is_wanted && is_near && !self.sources.contains(&node) {
            self.sources.push(node);
            self.target = self.target.minimum(seen);
        }
    }

    /// Parts of what was asked for. They are compared where nothing changes in between.
    pub fn parts(
        &mut self,
        config: &Config,
        (from, number): (NodeId, u64),
        seen: Context,
        divisions: Vec<Division>,
        source: &dyn Source,
        out: &mut Outbox<Effect>,
    ) {
        let Some(Asked { what: Wanted::Parts(ranges), until, .. }) = self.answered(from, number) else {
            return;
        };
        let wanted = ranges.len() == divisions.len();
        let parts = ranges.iter().zip(divisions).map(|(range, division)| parts_of(range, division));
        let Some(parts) = parts.collect::<Option<Vec<_>>>().filter(|_| wanted) else {
            self.to_divide.extend(ranges);
            self.sources.retain(|node| *node != from);
            out.push(Effect::Note { from, what: "has divided ranges into something else" });
            return;
        };
        let mut unclear = Vec::new();
        for part in parts.into_iter().flatten() {
            if part.digest.entries > 0 && source.digest(&part.range).entries == 0 {
                self.differs(config, part, false, source);
            } else {
                unclear.push(part);
            }
        }
        if !unclear.is_empty() {
            let parts = unclear.iter().map(|part| (part.range.clone(), part.digest)).collect();
            out.push(Effect::Compare { number, parts, seen });
            self.comparing
                .insert(number, Comparing { until: until + config.range_answer_max, parts: unclear });
        }
    }

    /// The node has compared them in its log.
    pub fn compared(&mut self, config: &Config, number: u64, differing: &[Range], source: &dyn Source) {
        let Some(comparing) = self.comparing.remove(&number) else { return };
        self.next = Some(Time::ZERO);
        // Many changes may all be of a few keys: then some ranges are equal.
        let is_dense = self.missed_many && differing.len() == comparing.parts.len();
        for part in comparing.parts {
            if differing.contains(&part.range) {
                self.differs(config, part, is_dense, source);
            } else {
                self.progress.done = self.progress.done.saturating_add(part.digest.entries);
            }
        }
    }

    fn differs(&mut self, config: &Config, part: Part, is_dense: bool, source: &dyn Source) {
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

    /// Entries that were asked for.
    pub fn entries(
        &mut self,
        (from, number): (NodeId, u64),
        range: Range,
        bytes: Bytes,
        out: &mut Outbox<Effect>,
    ) {
        let Some(Asked { what: Wanted::Entries(wanted, entries), .. }) = self.answered(from, number) else {
            return;
        };
        if range.from != wanted.from || !wanted.covers(&range) {
            self.to_fetch.push_back((wanted, entries));
            self.sources.retain(|node| *node != from);
            out.push(Effect::Note { from, what: "has sent another range than it was asked for" });
            return;
        }
        self.progress.bytes += bytes.len() as u64;
        match wanted.behind(&range) {
            Some(rest) => self.to_fetch.push_front((rest, entries)),
            None => self.progress.done = self.progress.done.saturating_add(entries),
        }
        out.push(Effect::DeliverRange { range, bytes });
    }

    /// What was asked for under this number, if it was `from` who was asked.
    fn answered(&mut self, from: NodeId, number: u64) -> Option<Asked> {
        self.asked.get(&number).filter(|asked| asked.whom == from)?;
        self.next = Some(Time::ZERO);
        self.asked.remove(&number)
    }

    pub fn deadline(&self) -> Option<Time> {
        let asked = self.asked.values().map(|asked| asked.until);
        asked.chain(self.comparing.values().map(|comparing| comparing.until)).chain(self.next).min()
    }

    /// Asks for more, unless it is over.
    pub fn flush(
        &mut self,
        config: &Config,
        now: Time,
        number: &mut u64,
        source: &dyn Source,
        out: &mut Outbox<Effect>,
    ) -> Option<Over> {
        self.give_up_late(now);
        if self.sources.is_empty() || self.comparing.values().any(|comparing| comparing.until <= now) {
            return Some(Over::Stuck);
        }
        if let Some(by) = self.whole_by {
            return self.await_whole(now, by, source);
        }
        self.next = None;
        while let Some(node) = self.free_source(config) {
            if self.to_fetch.is_empty() && self.to_divide.is_empty() {
                break;
            }
            if source.backlog_bytes() > config.backlog_bytes_max {
                self.next = Some(now + BACKLOG_EVERY);
                break;
            }
            *number += 1;
            let what = if let Some((range, entries)) = self.to_fetch.pop_front() {
                send(out, node, Repair::Fetch { number: *number, range: range.clone() });
                Wanted::Entries(range, entries)
            } else {
                let count = self.to_divide.len().min(config.ranges_max);
                let ranges: Vec<Range> = self.to_divide.drain(..count).collect();
                send(out, node, Repair::Divide { number: *number, ranges: ranges.clone() });
                Wanted::Parts(ranges)
            };
            self.asked.insert(*number, Asked { whom: node, until: now + config.range_answer_max, what });
        }
        let has_come = self.asked.is_empty()
            && self.comparing.is_empty()
            && self.to_fetch.is_empty()
            && self.to_divide.is_empty();
        if has_come {
            // Not at once: the source doesn't know of the last ranges yet, and has nothing in part without them.
            (self.whole_by, self.next) = (Some(now + config.range_answer_max), Some(now + WHOLE_EVERY));
        }
        None
    }

    /// Changes that were made while ranges were on their way come as all others do.
    fn await_whole(&mut self, now: Time, by: Time, source: &dyn Source) -> Option<Over> {
        if self.next.is_some_and(|next| now < next) {
            return None;
        }
        self.next = Some(now + WHOLE_EVERY);
        if source.holds_whole() { Some(Over::Whole) } else { (by <= now).then_some(Over::Uneven) }
    }

    /// Who doesn't answer isn't asked again; others are.
    fn give_up_late(&mut self, now: Time) {
        while let Some(number) =
            self.asked.iter().find(|(_, asked)| asked.until <= now).map(|(number, _)| *number)
        {
            let Some(asked) = self.asked.remove(&number) else { return };
            self.sources.retain(|node| *node != asked.whom);
            match asked.what {
                Wanted::Parts(ranges) => self.to_divide.extend(ranges),
                Wanted::Entries(range, entries) => self.to_fetch.push_front((range, entries)),
            }
        }
    }

    /// Who has the least to do, unless all have enough.
    fn free_source(&self, config: &Config) -> Option<NodeId> {
        let load = |node: NodeId| self.asked.values().filter(|asked| asked.whom == node).count();
        let (load, node) = self.sources.iter().map(|node| (load(*node), *node)).min()?;
        (load < config.requests_to_one_max && self.asked.len() < config.requests_max).then_some(node)
    }
}
