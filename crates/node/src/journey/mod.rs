//! What happened on one command's way, hop by hop: the one record of it, which DEBUG JOURNEY answers, the slow log keeps and the node's log
//! tells.
//!
//! Most of the time nobody looks, and then all of this costs one branch wherever something happens: `Journeys::is_on`. If a client wants to
//! know, its node begins a journey, and whoever does something for the client notes it there, under the `Name` by which it knows what it
//! does. Another node is asked to take notes of its own just before it is asked for the thing itself, and gives them back just before its
//! answer. Its times count from when it was asked: the clocks of two nodes are never compared.

/// The record, and how it reads.
mod record;
/// What nodes say to each other about it.
mod told;

pub use record::{Hop, Journey, Kind, Taken};
pub use told::Errand;

use crate::api::ClientId;
use crate::hub::Waiter;
use base::{Duration, GroupId, Index, NodeId, Time};
use std::collections::{BTreeMap, BTreeSet};

/// A journey has so many hops at most; what comes behind them is left out, and counted.
const HOPS_MAX: usize = 1000;
/// A node takes notes for so many commands of other nodes at most.
const FOLLOWED_MAX: usize = 100;

/// By what something that is done for a client is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Name {
    /// Whose command it is: a client on a journey has nothing else under way.
    Client(ClientId),
    /// A command over all shards.
    Job(u64),
    /// A command that waits for something to come.
    Blocked(u64),
    /// Parts of several shards that take effect together.
    Commit(u64),
    /// A command that runs here, over keys of several shards.
    Run(u64),
    /// What a gateway asks of a group's leader.
    Errand(GroupId, Errand),
    /// What a group's participant has proposed under this number.
    Proposal(GroupId, u64),
}

impl Name {
    /// What somebody waits for at a group.
    pub fn of(group: GroupId, waiter: &Waiter) -> Option<Self> {
        Some(match waiter {
            Waiter::Client(ticket) | Waiter::Meta(ticket) | Waiter::Watch(ticket) | Waiter::Exec(ticket) => {
                Name::Client(ticket.client())
            }
            Waiter::Scatter { job, .. } => Name::Job(*job),
            Waiter::Blocked(id) => Name::Blocked(*id),
            Waiter::Commit(id) => Name::Commit(*id),
            Waiter::Run { run, .. } => Name::Run(*run),
            Waiter::Participant(token) => Name::Proposal(group, *token),
            Waiter::Remote { session, id } => {
                Name::Errand(group, Errand::Request { session: *session, id: *id })
            }
            Waiter::Join(_)
            | Waiter::Migrate { .. }
            | Waiter::Page(_)
            | Waiter::Learner(_)
            | Waiter::PutBack(_)
            | Waiter::Gate { .. }
            | Waiter::Nobody => return None,
        })
    }
}

/// The journeys of which this node takes notes at the moment.
#[derive(Debug)]
pub struct Journeys {
    me: NodeId,
    live: BTreeMap<u64, Live>,
    names: BTreeMap<Name, u64>,
    /// Entries of logs in which something of them stands, and on whose disks those are.
    entries: BTreeMap<(GroupId, Index), (BTreeSet<u64>, BTreeSet<NodeId>)>,
    next: u64,
}

#[derive(Debug)]
struct Live {
    since: Time,
    /// Whether it is another node's, and so may be forgotten there.
    followed: bool,
    hops: Vec<Hop>,
}

impl Journeys {
    /// None, on this node.
    pub fn new(me: NodeId) -> Self {
        Self { me, live: BTreeMap::new(), names: BTreeMap::new(), entries: BTreeMap::new(), next: 0 }
    }

    /// Whether anybody looks.
    #[inline]
    pub fn is_on(&self) -> bool {
        !self.live.is_empty()
    }

    /// Begins to take notes of what is known by this name. `since`: when it came.
    pub fn begin(&mut self, since: Time, name: Name) {
        self.next += 1;
        self.live.insert(self.next, Live { since, followed: false, hops: Vec::new() });
        self.names.insert(name, self.next);
    }

    /// The same for another node; false if there are too many.
    pub fn follow(&mut self, now: Time, group: GroupId, errand: Errand) -> bool {
        let name = Name::Errand(group, errand);
        if self.live.values().filter(|live| live.followed).count() >= FOLLOWED_MAX {
            return false;
        }
        // Asked twice, it begins anew.
        self.end(name);
        self.begin(now, name);
        if let Some(live) = self.live.get_mut(&self.next) {
            live.followed = true;
        }
        self.note(now, name, group, Kind::Reached, 0);
        true
    }

    /// What is known by the first name is known by the second, too.
    pub fn also(&mut self, known: Name, other: Name) {
        if let Some(id) = self.names.get(&known).copied() {
            self.names.insert(other, id);
        }
    }

    /// Something has happened, at a group or at none.
    pub fn note(
        &mut self,
        now: Time,
        name: Name,
        group: impl Into<Option<GroupId>>,
        kind: Kind,
        number: u64,
    ) {
        if let Some(id) = self.names.get(&name).copied() {
            self.note_of(now, id, group.into(), kind, number);
        }
    }

    /// Something has happened at a group for whoever waits.
    pub fn note_for(&mut self, now: Time, waiter: &Waiter, group: GroupId, kind: Kind, number: u64) {
        if let Some(name) = Name::of(group, waiter) {
            self.note(now, name, group, kind, number);
        }
    }

    fn note_of(&mut self, now: Time, id: u64, group: Option<GroupId>, kind: Kind, number: u64) {
        let Some(live) = self.live.get_mut(&id) else { return };
        let hop = Hop { after: now.since(live.since), node: self.me, group, kind, number };
        // Who looks again and again whether it may go on waits once.
        let waits_on = kind == Kind::Waits
            && live.hops.iter().rev().find(|last| last.group == group).is_some_and(|last| last.kind == kind);
        if !waits_on && live.hops.len() < HOPS_MAX {
            live.hops.push(hop);
        }
    }

    /// Whether somebody looks at what is known by this name.
    pub fn has(&self, name: Name) -> bool {
        self.names.contains_key(&name)
    }

    /// The clients of this node that look.
    pub fn clients(&self) -> Vec<ClientId> {
        let of = |name: &Name| if let Name::Client(id) = name { Some(*id) } else { None };
        self.names.keys().filter_map(of).collect()
    }

    /// What was noted so far, if anybody looks.
    pub fn so_far(&self, name: Name) -> Option<Vec<Hop>> {
        let id = self.names.get(&name)?;
        Some(self.live.get(id)?.hops.clone())
    }

    /// How many notes there are of it.
    pub fn len_of(&self, name: Name) -> usize {
        self.names.get(&name).and_then(|id| self.live.get(id)).map_or(0, |live| live.hops.len())
    }

    /// What another node has noted about an errand.
    pub fn add(&mut self, from: NodeId, group: GroupId, errand: Errand, hops: Vec<Hop>) {
        let live = self.names.get(&Name::Errand(group, errand)).and_then(|id| self.live.get_mut(id));
        let Some(live) = live else { return };
        let room = HOPS_MAX.saturating_sub(live.hops.len());
        live.hops.extend(hops.into_iter().take(room).map(|hop| Hop {
            node: from,
            group: Some(group),
            ..hop
        }));
    }

    /// Gives away what was noted so far, and goes on.
    pub fn take(&mut self, name: Name) -> Vec<Hop> {
        let live = self.names.get(&name).and_then(|id| self.live.get_mut(id));
        live.map(|live| std::mem::take(&mut live.hops)).unwrap_or_default()
    }

    /// Takes no more notes of it, and answers all there are.
    pub fn end(&mut self, name: Name) -> Option<Vec<Hop>> {
        let id = self.names.get(&name).copied()?;
        let live = self.live.remove(&id);
        self.names.retain(|_, of| *of != id);
        self.entries.retain(|_, (of, _)| !of.remove(&id) || !of.is_empty());
        live.map(|live| live.hops)
    }

    /// Forgets what was noted for other nodes that have lost interest.
    pub fn tend(&mut self, now: Time, limit: Duration) {
        let is_old = |live: &Live| live.followed && now.since(live.since) > limit;
        let old: Vec<u64> = self.live.iter().filter(|(_, live)| is_old(live)).map(|(id, _)| *id).collect();
        let old: Vec<Name> = old
            .iter()
            .filter_map(|id| self.names.iter().find(|(_, of)| *of == id))
            .map(|(name, _)| *name)
            .collect();
        old.into_iter().for_each(|name| _ = self.end(name));
    }

    // Entries of logs.

    /// What these wait for was proposed as one entry.
    pub fn proposed(&mut self, now: Time, group: GroupId, index: Index, waiters: &[Waiter]) {
        let named = waiters.iter().filter_map(|waiter| Name::of(group, waiter));
        let of: BTreeSet<u64> = named.filter_map(|name| self.names.get(&name).copied()).collect();
        if of.is_empty() {
            return;
        }
        of.iter().for_each(|id| self.note_of(now, *id, Some(group), Kind::Proposed, index.0));
        self.entries.insert((group, index), (of, BTreeSet::new()));
    }

    /// Up to here, a group's log is on a node's disk.
    pub fn stored(&mut self, now: Time, group: GroupId, node: NodeId, through: Index) {
        let entries = self.entries.range_mut((group, Index::ZERO)..=(group, through));
        let new: Vec<u64> =
            entries.filter_map(|(_, (of, nodes))| nodes.insert(node).then(|| of.clone())).flatten().collect();
        new.into_iter().for_each(|id| self.note_of(now, id, Some(group), Kind::Stored, node.0.into()));
    }

    /// An entry is committed, and about to be applied.
    pub fn committed(&mut self, now: Time, group: GroupId, index: Index) {
        let Some((of, _)) = self.entries.remove(&(group, index)) else { return };
        of.into_iter().for_each(|id| self.note_of(now, id, Some(group), Kind::Committed, index.0));
    }
}

#[cfg(test)]
mod tests;
