//! What scripts have called, for those who want to know: MONITOR, CLIENT TRACKING and the counts of commands. Like all that scripts say,
//! it is told once what they did has taken effect.

use crate::api::ClientId;
use crate::clients::{add_errors, count_error, error_name};
use crate::node::Node;
use base::DatabaseId;
use bytes::Bytes;
use command::{CommandId, Spec};
use std::collections::{BTreeMap, BTreeSet};

/// MONITOR shows no more of what one run has called.
const SHOWN_BYTES_MAX: usize = 16 << 20;

/// Who wants to know more than the counts.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Audience {
    /// Somebody is shown every command.
    pub monitors: bool,
    /// The client keeps what it reads.
    pub keeps: bool,
}

/// What was called.
#[derive(Debug, Default)]
pub(crate) struct Called {
    counts: BTreeMap<CommandId, Count>,
    /// The errors that scripts have heard and not passed on, by name.
    errors: BTreeMap<String, u64>,
    /// The last one that the present script has heard. If it ends with that, it is counted as its reply.
    last_error: Vec<u8>,
    shown: Vec<(DatabaseId, &'static Spec, Vec<Bytes>)>,
    shown_bytes: usize,
    read: BTreeSet<Bytes>,
    written: BTreeSet<Bytes>,
}

/// How often one command was.
#[derive(Clone, Copy, Debug, Default)]
struct Count {
    calls: u64,
    failed: u64,
    rejected: u64,
}

impl Called {
    /// A command was refused before it could be carried out.
    pub fn refused(&mut self, spec: &Spec) {
        self.counts.entry(spec.id).or_default().rejected += 1;
    }

    /// A script has got this answer.
    pub fn heard(&mut self, reply: &[u8]) {
        if error_name(reply).is_some() {
            count_error(&mut self.errors, &std::mem::replace(&mut self.last_error, reply.to_vec()));
        }
    }

    /// A script has ended with this reply.
    pub fn ended(&mut self, reply: &[u8]) {
        let last = std::mem::take(&mut self.last_error);
        if error_name(&last) != error_name(reply) {
            count_error(&mut self.errors, &last);
        }
    }

    /// A command was carried out.
    pub fn done(
        &mut self,
        audience: Audience,
        database: DatabaseId,
        spec: &'static Spec,
        words: &[&[u8]],
        failed: bool,
    ) {
        let count = self.counts.entry(spec.id).or_default();
        count.calls += 1;
        count.failed += u64::from(failed);
        if audience.monitors && self.shown_bytes <= SHOWN_BYTES_MAX {
            self.shown_bytes += words.iter().map(|word| size_of::<Bytes>() + word.len()).sum::<usize>();
            let words = words.iter().map(|word| Bytes::copy_from_slice(word)).collect();
            self.shown.push((database, spec, words));
        }
        if audience.keeps {
            let keys = if spec.is_readonly() { &mut self.read } else { &mut self.written };
            for key in spec.keys(words) {
                if !keys.contains(key) {
                    keys.insert(Bytes::copy_from_slice(key));
                }
            }
        }
    }
}

impl Node {
    /// A client keeps what its scripts have read. Whether there is any: then it must be looked at once more, for it may have changed
    /// before this was noted.
    pub(crate) fn keep_called(&mut self, client: ClientId, called: &Called) -> bool {
        let Some(tracker) = self.tracking.of(client) else { return false };
        let broadcast = tracker.broadcast;
        let mut keys = called.read.clone();
        if broadcast {
            keys.extend(called.written.iter().cloned());
        } else {
            self.make_room();
            keys.iter().for_each(|key| self.tracking.mark(client, key));
        }
        let slot = self.hub.clients.slot(client);
        let index = slot.and_then(|slot| Some(self.hub.clients.get(slot)?.database)).unwrap_or_default();
        for key in &keys {
            if !self.hears_changes(self.group_at(index, key)) {
                self.invalidate(client, Some(&[key]));
            }
        }
        !keys.is_empty() && !broadcast
    }

    /// Counts and shows what scripts have called.
    pub(super) fn tell_called(&mut self, called: Called) {
        for (id, count) in called.counts {
            let Some(spec) = command::by_id(id) else { continue };
            self.hub.clients.timings.note_called(spec, count.calls, count.failed, count.rejected);
        }
        for (name, count) in called.errors {
            add_errors(&mut self.hub.clients.errors, &name, count);
        }
        for (database, spec, words) in called.shown {
            let words: Vec<&[u8]> = words.iter().map(|word| &word[..]).collect();
            let index = self.view.databases.iter().position(|known| *known == Some(database));
            self.show_called(index.unwrap_or_default(), spec, &words);
        }
    }
}
