//! Committed entries are applied in order, and whoever waits for their operations is told.

use super::Replica;
use super::reading::{PlacedRead, read_now};
use crate::blocking::is_nothing;
use crate::feed::{Fed, Reteller};
use crate::hub::{Hub, Verdict, Waiter};
use crate::invalidations::note_changes;
use crate::journey::Kind;
use crate::machine::Outcome;
use base::{Core, Entry, Index, Payload};
use bytes::Bytes;
use keyspace::Keyspace;
use raft::Input;
use std::collections::VecDeque;

impl Replica {
    /// Whether there is more to apply at the next flush.
    #[inline]
    pub(crate) fn is_applying(&self) -> bool {
        !self.unapplied.is_empty()
    }

    /// Does the next part of that.
    pub(crate) fn go_on_applying(&mut self, hub: &mut Hub) {
        let entries = std::mem::take(&mut self.unapplied);
        self.apply(hub, entries);
        hub.dirty.push(self.group);
    }

    pub(super) fn apply(&mut self, hub: &mut Hub, mut entries: VecDeque<Entry>) {
        // Events are the cluster's: the leader tells them, and only those of its own term. What is older, the one before may have told.
        let told_term = self.raft.is_leader().then(|| self.raft.term());
        let serves = self.serves();
        if let Some(keyspace) = self.machine.keyspace_mut() {
            keyspace.set_encodings(hub.encodings);
            keyspace.watch_changes(hub.tracks || hub.feeds);
            keyspace.set_counting(hub.memory.limits.counting);
        }
        // Who starts without having heard of the new members may need votes of the old ones, who are gone.
        let are_members_new = entries.iter().any(|entry| matches!(entry.payload, Payload::Config(_)));
        while let Some(entry) = entries.pop_front() {
            if !self.machine.prepare(&entry) {
                entries.push_front(entry);
                self.unapplied = entries;
                break;
            }
            if let Some(keyspace) = self.machine.keyspace_mut() {
                let is_told = told_term == Some(entry.term);
                keyspace.listen(if is_told { hub.listening } else { Default::default() });
            }
            let (waiters, reads, barriers) = self.claim(hub, &entry);
            if hub.journeys.is_on() {
                hub.journeys.committed(hub.now, self.group, entry.index);
            }
            match &entry.payload {
                Payload::Empty => {
                    self.machine.apply_empty(entry.index);
                    if self.raft.is_leader() && entry.term == self.raft.term() {
                        self.serving_term = entry.term;
                        self.last_time = self.last_time.max(self.machine.time);
                        if !self.group.is_meta() {
                            self.begin_participating(hub);
                        }
                    }
                }
                Payload::Config(_) => self.machine.skip(entry.index),
                Payload::Command(batch) => self.apply_batch(hub, entry.index, batch, &waiters, reads),
            }
            for token in barriers {
                self.passed(hub, token);
            }
            self.applied_term = entry.term;
            self.raft.step(hub.now, Input::Applied { index: entry.index }, &mut self.effects);
            while let Some(first) = self.reads.first_entry() {
                if *first.key() > entry.index {
                    break;
                }
                // A majority was asked already; to ask again would let what came behind it in its lane overtake it.
                for read in first.remove() {
                    self.answer(hub, read);
                }
            }
        }
        // And a node that starts alone still knows its databases and their modes (COUNTEREXAMPLES.md, 17).
        if self.group.is_meta() || are_members_new {
            self.raft.keep_commit();
        }
        self.count_evicted(hub);
        if !serves && let Some(keyspace) = self.machine.keyspace_mut() {
            // Who served then has counted them.
            keyspace.take_lookups();
        }
        if told_term.is_some() {
            hub.hear(&mut self.machine);
        }
    }

    fn apply_batch(
        &mut self,
        hub: &mut Hub,
        index: Index,
        batch: &[u8],
        waiters: &[Waiter],
        reads: Vec<PlacedRead>,
    ) {
        let group = self.group;
        let mut reads = reads.into_iter().peekable();
        let awaited = !self.waitlist.is_empty();
        let transactions = &mut self.transactions;
        let mut nothing = Vec::new();
        let mut reteller = if hub.feeds { Reteller::new(batch) } else { None };
        let applied = self.machine.apply(index, batch, |machine, place, from, outcome| {
            let waiter = waiters.get(place).copied().unwrap_or(Waiter::Nobody);
            if hub.tracks || hub.feeds {
                let changed = machine.keyspace_mut().map(Keyspace::take_changed).unwrap_or_default();
                if let Some(reteller) = &mut reteller {
                    hub.fed.extend(Fed::of(reteller, group, machine, &changed, &outcome));
                }
                if hub.tracks {
                    note_changes(hub, group, from, waiter, changed);
                }
            }
            if hub.journeys.is_on() {
                hub.journeys.note_for(hub.now, &waiter, group, Kind::Applied, 0);
            }
            if awaited && matches!(outcome, Outcome::Done(reply) if is_nothing(reply)) {
                nothing.push(place);
            }
            match outcome {
                Outcome::Done(reply) => hub.tell_done(group, waiter, reply),
                Outcome::Repeated(Some(reply)) => hub.tell_done(group, waiter, &reply),
                Outcome::Repeated(None) | Outcome::Stale => hub.tell(group, waiter, Verdict::Unknown),
                Outcome::Gap => hub.tell(group, waiter, Verdict::Gap),
                Outcome::Barred(error) => {
                    hub.tell(group, waiter, Verdict::Refused(Bytes::from_static(error)))
                }
                Outcome::Found(finding) => {
                    if let Waiter::Participant(token) = waiter {
                        transactions.applied(hub, machine, group, token, finding);
                    }
                }
            }
            while let Some((_, read)) = reads.next_if(|(behind, _)| *behind == place + 1) {
                if read.turns > 0 {
                    hub.reads_again.push((group, (read.waiter, read.query, read.turns - 1)));
                    continue;
                }
                let time = machine.time;
                machine.in_entry = true;
                read_now(machine, hub, group, read, time);
                machine.in_entry = false;
            }
        });
        self.note_quiet();
        if let Err(bad) = applied {
            let what = bad.0;
            hub.fatal(format!(
                "{group}'s log says something that this release can't read ({what}): start a release that can; \
                 nothing is lost"
            ));
        }
        let changed = std::mem::take(&mut self.machine.stirred);
        let emptied = std::mem::take(&mut self.machine.emptied);
        if awaited {
            let mut stirred = self.stirred(batch, &nothing);
            stirred.keys.extend(changed);
            stirred.databases.extend(emptied);
            self.offer_stirred(hub, stirred);
        }
        if self.machine.keyspace_mut().is_some_and(Keyspace::take_spoiled_snapshot) {
            self.abandon_taking(hub);
            self.snapshot_asked = true;
        }
    }
}
