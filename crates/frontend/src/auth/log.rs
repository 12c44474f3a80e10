//! ACL LOG: the latest denials at this node. Equal denials within a minute share one entry.

use crate::diagnostics::recent::{Measured, Recent};
use base::UnixMillis;
use env::api::Config;

#[cfg(test)]
mod tests;

/// Equal denials within this many milliseconds share one entry.
const GROUPING_MS: u64 = 60_000;

/// The number of latest entries searched for an equal denial.
const GROUPING_ENTRIES: usize = 10;

/// The reason for a denial.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Reason {
    /// Authentication failed.
    Auth,
    /// The command isn't allowed.
    Command,
    /// A key isn't allowed.
    Key,
    /// A channel isn't allowed.
    Channel,
}

/// The context of a denial.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Context {
    /// A standalone command.
    Toplevel,
    /// Between MULTI and EXEC, or by EXEC.
    Multi,
    /// In a script.
    Script,
}

impl Reason {
    /// The name that ACL LOG shows.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Reason::Auth => "auth",
            Reason::Command => "command",
            Reason::Key => "key",
            Reason::Channel => "channel",
        }
    }
}

impl Context {
    /// The name that ACL LOG shows.
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Context::Toplevel => "toplevel",
            Context::Multi => "multi",
            Context::Script => "lua",
        }
    }
}

/// A denied command or login.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Denial {
    /// The reason.
    pub(crate) reason: Reason,
    /// The context.
    pub(crate) context: Context,
    /// The command, key or channel.
    pub(crate) object: Vec<u8>,
    /// The user, or the name used in a failed login.
    pub(crate) user: Vec<u8>,
}

/// An entry of ACL LOG.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    /// The entry id, unique within this incarnation of the node.
    pub(crate) id: u64,
    /// The denial.
    pub(crate) denial: Denial,
    /// The number of occurrences.
    pub(crate) count: u64,
    /// The client of the last occurrence, as CLIENT LIST describes it.
    pub(crate) client: String,
    /// The time of the first occurrence.
    pub(crate) created: UnixMillis,
    /// The time of the last occurrence.
    pub(crate) updated: UnixMillis,
}

/// This node's denials, latest first, with counts by reason.
#[derive(Debug, Default)]
pub(crate) struct AccessLog {
    entries: Recent<Entry>,
    next_id: u64,
    counts: [u64; 4],
}

impl Measured for Entry {
    fn heap_bytes(&self) -> usize {
        self.denial.object.len() + self.denial.user.len() + self.client.len()
    }
}

impl AccessLog {
    pub(crate) fn new(config: &Config) -> Self {
        Self { entries: Recent::new(config), ..Self::default() }
    }

    /// Records a denial, keeping at most `length_max` entries.
    pub(crate) fn record(&mut self, denial: Denial, client: String, now: UnixMillis, length_max: usize) {
        self.counts[denial.reason as usize] += 1;
        let same =
            self.entries.iter().take(GROUPING_ENTRIES).position(|entry| {
                entry.denial == denial && now.0.saturating_sub(entry.updated.0) <= GROUPING_MS
            });
        let entry = match same.and_then(|at| self.entries.remove(at)) {
            Some(entry) => Entry { count: entry.count + 1, client, updated: now, ..entry },
            None => {
                let id = self.next_id;
                self.next_id += 1;
                Entry { id, denial, count: 1, client, created: now, updated: now }
            }
        };
        self.entries.push(entry, length_max);
    }

    /// The entries, the latest first.
    pub(crate) fn entries(&self) -> impl ExactSizeIterator<Item = &Entry> {
        self.entries.iter()
    }

    /// Clears the entries but keeps the counts.
    pub(crate) fn clear(&mut self) {
        self.entries.clear();
    }

    /// The denials since startup or the last reset, indexed by [`Reason`].
    pub(crate) const fn counts(&self) -> [u64; 4] {
        self.counts
    }

    /// Sets the counters to zero.
    pub(crate) fn reset_counts(&mut self) {
        self.counts = [0; 4];
    }
}
