//! Replays the committed entries that were left on disk at startup, so that a long log needn't fit into
//! memory. The next entries are loaded only when the previous ones are applied.
//!
//! Until the replay ends, a replica acts as if it were still down, because it doesn't know its membership.

use crate::log::Log;
use crate::raft::{Effect, Raft};
use alloc::vec::Vec;
use base::{Entry, Index, Outbox, Term};

/// The minimum size of one load, even if `append_bytes_max` is smaller.
const LOAD_BYTES_MIN: usize = 1 << 10;

/// The load in progress.
#[derive(Debug, Default)]
pub(crate) enum Replay {
    #[default]
    Idle,
    Requested,
    Loaded(Vec<Entry>),
}

impl Raft {
    /// Whether committed entries have yet to be loaded from disk. An [`Effect::LoadEntries`] must then
    /// succeed, because nothing else can supply these entries.
    #[inline]
    pub fn is_replaying(&self) -> bool {
        self.emitted.next() < self.log.cached_from()
    }

    /// The entries to apply next, if they are loaded.
    pub(crate) fn poll_replay(&mut self, out: &mut Outbox<Effect>) -> Option<Vec<Entry>> {
        match core::mem::replace(&mut self.replay, Replay::Requested) {
            Replay::Idle if self.applied == self.emitted => {
                let (first, through) = (self.emitted.next(), self.log.cached_from().prev());
                let bytes_max = self.config.append_bytes_max.max(LOAD_BYTES_MIN);
                out.push(Effect::LoadEntries { first, through, bytes_max });
            }
            Replay::Loaded(entries) => {
                self.replay = Replay::Idle;
                return Some(entries);
            }
            unchanged => self.replay = unchanged,
        }
        None
    }

    pub(crate) fn handle_replay_loaded(&mut self, entries: Vec<Entry>) {
        base::mark!("raft: entries replayed from disk");
        base::invariant!("a replay gets the next entries", self.log.matches(self.emitted.next(), &entries));
        self.replay = Replay::Loaded(entries);
    }
}

/// Builds the usable log from recovered entries: contiguous, and consistent with the snapshot.
pub(crate) fn recovered_log(
    (snapshot_index, snapshot_term): (Index, Term),
    on_disk: &[(Index, Term)],
    entries: Vec<Entry>,
) -> Log {
    let mut log = Log::new(snapshot_index, snapshot_term);
    on_disk.iter().for_each(|(last, term)| log.extend_on_disk(*last, *term));
    if let Some(first) = entries.first() {
        let reaches = entries.last().is_some_and(|last| last.index >= snapshot_index);
        if first.index <= snapshot_index && reaches {
            // The term before the first entry is unknown, so the first entry becomes the base.
            log = Log::new(first.index, first.term);
        }
    }
    let from = log.last_index();
    for entry in entries.into_iter().skip_while(|entry| entry.index <= from) {
        if entry.index != log.last_index().next() || entry.term < log.last_term() {
            break;
        }
        log.push(entry);
    }
    if log.last_index() < snapshot_index || log.term(snapshot_index) != Some(snapshot_term) {
        return Log::new(snapshot_index, snapshot_term);
    }
    log
}
