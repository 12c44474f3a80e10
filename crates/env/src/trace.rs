//! Per-request tracing, shown by DEBUG JOURNEY, the slow log and the node's log.
//!
//! Tracing is normally off, and then costs one branch per event site: `Tracer::is_on`. Tracing changes the
//! path of no command: a traced command shares batches like any other. For a traced command, the client's
//! node begins a trace, and each layer records events under the `TraceKey` by which the layer knows the work.
//! A remote node is told to trace just before it gets the request, and returns its events just before the
//! reply. The remote node's times are relative to the request's arrival: clocks of different nodes are never
//! compared.

use crate::api::ClientId;
use crate::environment::Env;
use crate::request::Waiter;
use base::{Duration, GroupId, Index, NodeId, Time};
use propagation::SpanId;
use record::{Kind, TraceEvent};
use std::collections::{BTreeMap, BTreeSet};

pub mod propagation;
pub mod record;
#[cfg(test)]
mod tests;

/// The maximum number of events in a trace. Later events are dropped.
const EVENTS_MAX: usize = 1000;

/// The maximum number of traces that a node records for other nodes.
const REMOTE_TRACES_MAX: usize = 100;

/// The id under which a layer knows some work for a traced command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TraceKey {
    /// The client. A traced client has no other command in flight.
    Client(ClientId),
    /// A command over all shards, or a search.
    Scatter(u64),
    /// A blocking command.
    Blocked(u64),
    /// An atomic commit over several shards.
    Commit(u64),
    /// An optimistic transaction that executes on this node.
    Optimistic(u64),
    /// A gateway's request to a group's leader.
    Span(GroupId, SpanId),
    /// A proposal of a group's 2PC participant, by token.
    Proposal(GroupId, u64),
}

impl TraceKey {
    /// The key for a waiter at a group, if that kind of waiter is traced.
    pub(crate) fn of(group: GroupId, waiter: &Waiter) -> Option<Self> {
        Some(match waiter {
            Waiter::Client(ticket)
            | Waiter::Catalog(ticket)
            | Waiter::Watch(ticket)
            | Waiter::Exec(ticket) => TraceKey::Client(ticket.client()),
            Waiter::Scatter { id, .. } | Waiter::Search { id, .. } => TraceKey::Scatter(*id),
            Waiter::Blocked { id, .. } => TraceKey::Blocked(*id),
            Waiter::Commit { id, .. } => TraceKey::Commit(*id),
            Waiter::Fetch { txn, .. } => TraceKey::Optimistic(*txn),
            Waiter::Participant(token) => TraceKey::Proposal(group, *token),
            Waiter::Forwarded { session, id } => {
                TraceKey::Span(group, SpanId::Request { session: *session, id: *id })
            }
            Waiter::Join(_)
            | Waiter::Migrate { .. }
            | Waiter::Page { .. }
            | Waiter::Settle { .. }
            | Waiter::CatalogSync(_)
            | Waiter::StartupBarrier
            | Waiter::Requeue(_)
            | Waiter::Fence { .. }
            | Waiter::Swap { .. }
            | Waiter::Jobs
            | Waiter::JobResult { .. }
            | Waiter::Piece { .. }
            | Waiter::Upload { .. }
            | Waiter::None => return None,
        })
    }
}

/// The traces that this node is recording.
#[derive(Debug)]
pub struct Tracer {
    me: NodeId,
    active: BTreeMap<u64, ActiveTrace>,
    /// Each key with the traces that it belongs to. The key of a batch's work belongs to several traces.
    keys: BTreeSet<(TraceKey, u64)>,
    /// Traced log entries, each with its traces and the nodes that have persisted the entry.
    entries: BTreeMap<(GroupId, Index), (BTreeSet<u64>, BTreeSet<NodeId>)>,
    next: u64,
}

#[derive(Debug)]
struct ActiveTrace {
    since: Time,
    /// Whether the trace is recorded for another node, which may have abandoned the trace.
    is_remote: bool,
    events: Vec<TraceEvent>,
}

impl Tracer {
    /// A tracer without active traces.
    pub(crate) fn new(me: NodeId) -> Self {
        Self { me, active: BTreeMap::new(), keys: BTreeSet::new(), entries: BTreeMap::new(), next: 0 }
    }

    /// Whether any trace is active.
    #[inline]
    pub fn is_on(&self) -> bool {
        !self.active.is_empty()
    }

    /// Begins a trace under `key`. `since` is the command's arrival time.
    pub fn begin(&mut self, since: Time, key: TraceKey) {
        self.next += 1;
        self.active.insert(self.next, ActiveTrace { since, is_remote: false, events: Vec::new() });
        self.keys.insert((key, self.next));
    }

    /// Begins a trace for another node. Returns false if too many such traces are active.
    pub fn begin_remote(&mut self, now: Time, group: GroupId, span: SpanId) -> bool {
        let key = TraceKey::Span(group, span);
        if self.active.values().filter(|trace| trace.is_remote).count() >= REMOTE_TRACES_MAX {
            return false;
        }
        // A repeated request restarts the trace.
        self.end(key);
        self.begin(now, key);
        if let Some(trace) = self.active.get_mut(&self.next) {
            trace.is_remote = true;
        }
        self.record(now, key, group, Kind::Reached, 0);
        true
    }

    /// The traces that a key belongs to.
    fn traces_of(&self, key: TraceKey) -> impl Iterator<Item = u64> {
        self.keys.range((key, 0)..=(key, u64::MAX)).map(|(_, id)| *id)
    }

    /// Makes `other` a further key of the traces of `known`.
    pub fn alias(&mut self, known: TraceKey, other: TraceKey) {
        let ids: Vec<u64> = self.traces_of(known).collect();
        self.keys.extend(ids.into_iter().map(|id| (other, id)));
    }

    /// Records an event, optionally at a group.
    pub fn record(
        &mut self,
        now: Time,
        key: TraceKey,
        group: impl Into<Option<GroupId>>,
        kind: Kind,
        number: u64,
    ) {
        let group = group.into();
        for id in self.traces_of(key).collect::<Vec<_>>() {
            self.record_by_id(now, id, group, kind, number);
        }
    }

    /// Records an event for a waiter at a group.
    fn record_for(&mut self, now: Time, waiter: &Waiter, group: GroupId, kind: Kind, number: u64) {
        if let Some(key) = TraceKey::of(group, waiter) {
            self.record(now, key, group, kind, number);
        }
    }

    fn record_by_id(&mut self, now: Time, id: u64, group: Option<GroupId>, kind: Kind, number: u64) {
        let Some(trace) = self.active.get_mut(&id) else { return };
        let event = TraceEvent { after: now.since(trace.since), node: self.me, group, kind, number };
        // Repeated polls of the same wait count as one event.
        let still_waiting = kind == Kind::Waits
            && trace
                .events
                .iter()
                .rev()
                .find(|last| last.group == group)
                .is_some_and(|last| last.kind == kind);
        if !still_waiting && trace.events.len() < EVENTS_MAX {
            trace.events.push(event);
        }
    }

    /// Whether `key` is being traced.
    pub fn has(&self, key: TraceKey) -> bool {
        self.traces_of(key).next().is_some()
    }

    /// The local clients that are being traced.
    pub fn clients(&self) -> Vec<ClientId> {
        let of = |key: &TraceKey| if let TraceKey::Client(id) = key { Some(*id) } else { None };
        self.keys.iter().filter_map(|(key, _)| of(key)).collect()
    }

    /// The events recorded so far, if `key` is being traced.
    pub fn events(&self, key: TraceKey) -> Option<Vec<TraceEvent>> {
        Some(self.active.get(&self.traces_of(key).next()?)?.events.clone())
    }

    /// The number of events recorded so far.
    pub fn event_count(&self, key: TraceKey) -> usize {
        self.traces_of(key).next().and_then(|id| self.active.get(&id)).map_or(0, |trace| trace.events.len())
    }

    /// Adds the events that another node has recorded for a span.
    pub fn add_remote(&mut self, from: NodeId, group: GroupId, span: SpanId, events: Vec<TraceEvent>) {
        let placed = |event: &TraceEvent| match span {
            SpanId::Run { .. } => *event,
            _ => TraceEvent { node: from, group: Some(group), ..*event },
        };
        for id in self.traces_of(TraceKey::Span(group, span)).collect::<Vec<_>>() {
            let Some(trace) = self.active.get_mut(&id) else { continue };
            let room = EVENTS_MAX.saturating_sub(trace.events.len());
            trace.events.extend(events.iter().take(room).map(placed));
        }
    }

    /// Takes the events recorded so far. The trace stays active.
    pub(crate) fn take(&mut self, key: TraceKey) -> Vec<TraceEvent> {
        let id = self.traces_of(key).next();
        let trace = id.and_then(|id| self.active.get_mut(&id));
        trace.map(|trace| std::mem::take(&mut trace.events)).unwrap_or_default()
    }

    /// Ends a trace and returns its events.
    pub fn end(&mut self, key: TraceKey) -> Option<Vec<TraceEvent>> {
        let id = self.traces_of(key).next()?;
        self.end_by_id(id)
    }

    fn end_by_id(&mut self, id: u64) -> Option<Vec<TraceEvent>> {
        let trace = self.active.remove(&id);
        self.keys.retain(|(_, of)| *of != id);
        self.entries.retain(|_, (of, _)| !of.remove(&id) || !of.is_empty());
        trace.map(|trace| trace.events)
    }

    /// Drops traces for other nodes that are older than `limit`.
    pub(crate) fn expire_remote(&mut self, now: Time, limit: Duration) {
        let is_old = |trace: &ActiveTrace| trace.is_remote && now.since(trace.since) > limit;
        let old: Vec<u64> =
            self.active.iter().filter(|(_, trace)| is_old(trace)).map(|(id, _)| *id).collect();
        old.into_iter().for_each(|id| _ = self.end_by_id(id));
    }

    // Log entries.

    /// Records that the operations of `waiters` were proposed as one entry.
    pub fn record_proposed(&mut self, now: Time, group: GroupId, index: Index, waiters: &[Waiter]) {
        let named = waiters.iter().filter_map(|waiter| TraceKey::of(group, waiter));
        let traces: BTreeSet<u64> = named.flat_map(|key| self.traces_of(key)).collect();
        if traces.is_empty() {
            return;
        }
        traces.iter().for_each(|id| self.record_by_id(now, *id, Some(group), Kind::Proposed, index.0));
        self.entries.insert((group, index), (traces, BTreeSet::new()));
    }

    /// Records that `node` has persisted the group's log up to `through`.
    fn record_stored(&mut self, now: Time, group: GroupId, node: NodeId, through: Index) {
        let entries = self.entries.range_mut((group, Index::ZERO)..=(group, through));
        let new: Vec<u64> = entries
            .filter_map(|(_, (traces, nodes))| nodes.insert(node).then(|| traces.clone()))
            .flatten()
            .collect();
        new.into_iter().for_each(|id| self.record_by_id(now, id, Some(group), Kind::Stored, node.0.into()));
    }

    /// Records that an entry is committed and about to be applied.
    fn record_committed(&mut self, now: Time, group: GroupId, index: Index) {
        let Some((traces, _)) = self.entries.remove(&(group, index)) else { return };
        traces.into_iter().for_each(|id| self.record_by_id(now, id, Some(group), Kind::Committed, index.0));
    }
}

/// Records events at the current time. Most inputs meet no active trace, so the test for one is inlined.
impl Env {
    /// Records an event of the trace behind `key`, if `key` is being traced.
    #[inline]
    pub fn trace(&mut self, key: TraceKey, group: impl Into<Option<GroupId>>, kind: Kind, number: u64) {
        if self.tracer.is_on() {
            self.tracer.record(self.now, key, group, kind, number);
        }
    }

    /// Records an event of the request that `waiter` waits for, if it is traced.
    #[inline]
    pub fn trace_for(&mut self, waiter: &Waiter, group: GroupId, kind: Kind, number: u64) {
        if self.tracer.is_on() {
            self.tracer.record_for(self.now, waiter, group, kind, number);
        }
    }

    /// Records that `node` has stored a group's entries up to `through`.
    pub fn trace_stored(&mut self, group: GroupId, node: NodeId, through: Index) {
        self.tracer.record_stored(self.now, group, node, through);
    }

    /// Makes `other` a further key of the traces of `known`.
    #[inline]
    pub fn alias_trace(&mut self, known: TraceKey, other: TraceKey) {
        if self.tracer.is_on() {
            self.tracer.alias(known, other);
        }
    }

    /// Records that an entry is committed.
    #[inline]
    pub fn trace_committed(&mut self, group: GroupId, index: Index) {
        if self.tracer.is_on() {
            self.tracer.record_committed(self.now, group, index);
        }
    }
}
