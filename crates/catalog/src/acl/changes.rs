//! The names of the users that have changed lately, so that a node compiles only those users again.

use bytes::Bytes;
use std::collections::VecDeque;

/// The number of names that are kept. A node that is further behind compiles all users.
const NAMES_MAX: usize = 1024;

/// The epoch of the users, and their latest changes. Only the epoch is replicated state: the names are
/// neither encoded nor compared.
#[derive(Clone, Debug)]
pub(crate) struct UserChanges {
    epoch: u64,
    /// Each changed name with the epoch that its change began, oldest first.
    names: VecDeque<(u64, Bytes)>,
    /// `names` has all changes after this epoch.
    complete_after: u64,
}

impl UserChanges {
    /// The users at `epoch`, whose earlier changes aren't known.
    pub(crate) fn at(epoch: u64) -> Self {
        Self { epoch, names: VecDeque::new(), complete_after: epoch }
    }

    pub(crate) fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Begins a new epoch, in which these users were created, changed or deleted.
    pub(crate) fn record<'a>(&mut self, names: impl IntoIterator<Item = &'a [u8]>) {
        self.epoch += 1;
        for name in names {
            if self.names.len() == NAMES_MAX
                && let Some((forgotten, _)) = self.names.pop_front()
            {
                self.complete_after = forgotten;
            }
            self.names.push_back((self.epoch, Bytes::copy_from_slice(name)));
        }
    }

    /// The users that have changed after `epoch`, or `None` if they aren't known.
    pub(crate) fn since(&self, epoch: u64) -> Option<impl Iterator<Item = &Bytes>> {
        let first = self.names.partition_point(|(changed_in, _)| *changed_in <= epoch);
        let names = self.names.range(first..).map(|(_, name)| name);
        (self.complete_after..=self.epoch).contains(&epoch).then_some(names)
    }
}

impl PartialEq for UserChanges {
    fn eq(&self, other: &Self) -> bool {
        self.epoch == other.epoch
    }
}
