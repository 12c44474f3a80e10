//! Fences: a group rejects all operations on a database that is closing or dropped.
//!
//! A fence is an entry in the group's log. So once the group has reported that the database is empty, not
//! even a gateway with a stale catalog can write to the database.

use super::{State, StateMachine};
use crate::lock_set;
use crate::op::Op;
use crate::state_machine::crdt::{CrdtState, remove_expired};
use base::{DatabaseId, OrdMap, UnixMillis};
use catalog::state::databases::is_available;
use keyspace::Keyspace;

/// The error for any operation on a closing or dropped database.
pub const DATABASE_GONE: &str = "ERR the selected database is gone or closing; SELECT another";

/// A change to a database's fence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FenceAction {
    /// Accept operations again.
    Open,
    /// Reject all operations.
    Close,
    /// Reject all operations, and delete the data.
    Clear,
}

impl FenceAction {
    /// The code in the log.
    pub const fn code(self) -> u8 {
        match self {
            FenceAction::Open => 0,
            FenceAction::Close => 1,
            FenceAction::Clear => 2,
        }
    }

    /// Decodes a code from the log.
    pub(crate) fn from_code(code: u8) -> Option<Self> {
        [FenceAction::Open, FenceAction::Close, FenceAction::Clear]
            .into_iter()
            .find(|action| action.code() == code)
    }
}

/// The fence of every database that ever had one, a few bytes each.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Fences(OrdMap<DatabaseId, Fence>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Fence {
    /// The number of the closing that last changed the fence. Changes with a lower number are ignored.
    number: u64,
    closed: bool,
}

impl Fences {
    /// Whether no fence was ever set.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether a database is fenced.
    pub(crate) fn is_closed(&self, database: DatabaseId) -> bool {
        self.0.get(&database).is_some_and(|fence| fence.closed)
    }

    /// Fences a dropped database permanently.
    pub(super) fn close_forever(&mut self, database: DatabaseId) {
        self.0.insert(database, Fence { number: u64::MAX, closed: true });
    }

    /// Databases that are fenced but not dropped, and so may still have data here.
    pub fn closed(&self) -> impl Iterator<Item = DatabaseId> + '_ {
        let closed = self.0.iter().filter(|(_, fence)| fence.closed && fence.number != u64::MAX);
        closed.map(|(database, _)| *database)
    }

    fn set(&mut self, database: DatabaseId, number: u64, closed: bool) {
        let fence = self.0.entry(database).or_insert(Fence { number, closed });
        if number >= fence.number {
            *fence = Fence { number, closed };
        }
    }
}

base::codec!(Fences { 0 }, Fence { number, closed });

impl StateMachine {
    /// Whether an operation touches a fenced database. An available database also counts as fenced until this
    /// incarnation has its CRDT origin.
    #[inline]
    pub(super) fn is_fenced(&self, op: &Op<'_>) -> bool {
        let has_origin = self.available.as_ref().is_none_or(|available| available.has_origin());
        (!self.fences.is_empty() || !has_origin)
            && !matches!(op, Op::Fence { .. } | Op::Drop(_) | Op::FenceMapping(..))
            && !lock_set::visit_locks(op, &mut |database, _, _| {
                !self.fences.is_closed(database) && (has_origin || !is_available(database))
            })
    }

    /// Applies a fence change and returns how many keys the database had.
    pub(super) fn apply_fence(&mut self, database: DatabaseId, number: u64, action: FenceAction) -> u64 {
        let State::Shard(keyspace) = &mut self.state else { return 0 };
        let keys = count_live_keys(keyspace, self.available.as_deref_mut(), database, self.time);
        self.fences.set(database, number, action != FenceAction::Open);
        // An available database keeps its data. Peers may still send changes, and those changes may cause the
        // database to be reopened.
        if self.fences.is_closed(database)
            && !is_available(database)
            && (action == FenceAction::Clear || keys == 0)
        {
            keyspace.drop_database(database);
        }
        keys
    }
}

/// Removes a database's expired keys and counts the rest.
fn count_live_keys(
    keyspace: &mut Keyspace,
    mut available: Option<&mut CrdtState>,
    database: DatabaseId,
    now: UnixMillis,
) -> u64 {
    for (of, key) in keyspace.expired(now, usize::MAX) {
        if of == database {
            remove_expired(keyspace, available.as_deref_mut(), of, &key, now);
        }
    }
    keyspace.len(database)
}

#[cfg(test)]
mod tests {
    use super::Fences;
    use base::DatabaseId;
    use base::codec::{Decode, Encode};

    const ONE: DatabaseId = DatabaseId(1);

    #[test]
    fn stale_fence_changes_are_ignored() {
        let mut fences = Fences::default();
        fences.set(ONE, 20, true);
        assert!(fences.is_closed(ONE) && !fences.is_closed(DatabaseId(2)));
        fences.set(ONE, 21, false);
        fences.set(ONE, 20, true);
        assert!(!fences.is_closed(ONE), "it was opened again since");
        fences.set(ONE, 22, true);
        fences.set(ONE, 21, false);
        assert!(fences.is_closed(ONE), "it was closed again since");
        assert_eq!(Fences::from_bytes(fences.to_bytes()), Ok(fences));
    }
}
