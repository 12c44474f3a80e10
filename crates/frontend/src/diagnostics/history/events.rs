//! A ring buffer of the node's events. This module detects changes of members and links, by comparing them at
//! every tick with their previous state. The other layers report all other events.

use base::{GroupId, Index, NodeId, OrdMap, OrdSet, UnixMillis};
use env::Env;
use multiraft::MultiRaft;
use status::gather::{EVENTS_MAX, Event, EventKind};
use std::collections::VecDeque;

/// At most one transaction recovery per shard is recorded in this interval. A dead coordinator may leave
/// thousands of transactions at once.
const RECOVERY_INTERVAL_MS: u64 = 1_000;

/// The events, oldest first.
#[derive(Debug)]
pub(super) struct EventLog {
    events: VecDeque<Event>,
    members: OrdSet<NodeId>,
    /// The catalog index that `members` reflects.
    members_as_of: Index,
    /// The end of the catalog's log at startup. Entries up to this index are replayed, and cause no events.
    replay_end: Option<Index>,
    /// Whether each member is in contact, from the first contact on.
    links: OrdMap<NodeId, bool>,
}

impl EventLog {
    pub(super) fn new(wall: UnixMillis) -> Self {
        Self {
            events: VecDeque::from([Event { at_ms: wall.0, kind: EventKind::Started }]),
            members: OrdSet::new(),
            members_as_of: Index(0),
            replay_end: None,
            links: OrdMap::new(),
        }
    }

    pub(super) fn record(&mut self, wall: UnixMillis, kind: EventKind) {
        // A small correction of the clock must not break the order.
        let at_ms = self.events.back().map_or(wall.0, |last| last.at_ms.max(wall.0));
        let mut recent = self.events.iter().rev().take_while(|it| at_ms - it.at_ms < RECOVERY_INTERVAL_MS);
        if matches!(kind, EventKind::TransactionRecovery { .. }) && recent.any(|event| event.kind == kind) {
            return;
        }
        if self.events.len() == EVENTS_MAX {
            self.events.pop_front();
        }
        self.events.push_back(Event { at_ms, kind });
    }

    /// Records the members that have joined or were removed.
    pub(super) fn observe_members(&mut self, env: &Env, raft: &MultiRaft, is_loading: bool) {
        let (Some(meta), Some(catalog)) = (raft.replica(GroupId::META), raft.catalog()) else { return };
        let replay_end = *self.replay_end.get_or_insert(meta.raft().last_index());
        let was_as_of = std::mem::replace(&mut self.members_as_of, meta.applied());
        if was_as_of == self.members_as_of && !self.members.is_empty() {
            return;
        }
        let members: OrdSet<NodeId> = catalog.active().map(|(node, _)| node).collect();
        let before = std::mem::replace(&mut self.members, members.clone());
        self.links.retain(|node, _| members.contains(node));
        // A new node replays the catalog's history from its peers. States before it joined cause no events.
        if is_loading || was_as_of < replay_end || !before.contains(&env.me()) {
            return;
        }
        for member in members.difference(&before) {
            self.record(env.wall(), EventKind::Joined { member: member.0 });
        }
        for member in before.difference(&members) {
            self.record(env.wall(), EventKind::Removed { member: member.0 });
        }
    }

    /// Records the members with which contact was lost or regained.
    pub(super) fn observe_links(&mut self, env: &Env) {
        // After a stall of this process all peers seem silent, until their messages have been read.
        if env.just_resumed() {
            return;
        }
        for node in env.peers().keys() {
            let is_up = env.is_in_contact(*node);
            if !self.members.contains(node) || !(is_up || self.links.contains_key(node)) {
                continue;
            }
            match (self.links.insert(*node, is_up), is_up) {
                (Some(true), false) => self.record(env.wall(), EventKind::LinkDown { peer: node.0 }),
                (Some(false), true) => self.record(env.wall(), EventKind::LinkUp { peer: node.0 }),
                _ => {}
            }
        }
    }

    /// Shifts all events by a jump of the wall clock.
    pub(super) fn shift(&mut self, jump_ms: i64) {
        for event in &mut self.events {
            event.at_ms = event.at_ms.saturating_add_signed(jump_ms);
        }
    }

    pub(super) fn since(&self, since_ms: u64) -> Vec<Event> {
        let first = self.events.partition_point(|event| event.at_ms < since_ms);
        self.events.range(first..).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::{EVENTS_MAX, EventKind, EventLog};
    use base::UnixMillis;

    #[test]
    fn the_newest_events_are_kept_in_order() {
        let mut log = EventLog::new(UnixMillis(0));
        for term in 1..=3_000 {
            log.record(UnixMillis(term), EventKind::Elected { group: 1, term });
        }
        log.record(UnixMillis(2_990), EventKind::Repaired);
        assert_eq!(log.since(0).len(), EVENTS_MAX);
        let kinds: Vec<EventKind> = log.since(3_000).iter().map(|event| event.kind).collect();
        assert_eq!(kinds, [EventKind::Elected { group: 1, term: 3_000 }, EventKind::Repaired]);
    }

    #[test]
    fn a_burst_of_recoveries_is_one_event_per_shard() {
        let mut log = EventLog::new(UnixMillis(0));
        for (at_ms, group) in [(10, 1), (11, 2), (12, 1), (900, 2), (1_010, 1)] {
            log.record(UnixMillis(at_ms), EventKind::TransactionRecovery { group });
        }
        assert_eq!(log.since(1).iter().map(|event| event.at_ms).collect::<Vec<_>>(), [10, 11, 1_010]);
    }
}
