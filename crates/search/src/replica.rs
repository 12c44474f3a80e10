//! The indexes of one replica. They are local state: nothing in the log, a snapshot or a digest depends on
//! them.
//!
//! The indexes mirror the keyspace as it is stored, including the writes of prepared transactions and the
//! keys whose expiry isn't logged yet. So the caller may fork an index only while no transaction holds a
//! write lock in its database. A fork hides the keys and fields that have expired.

use crate::index::Index;
use crate::index::array::Id;
use crate::request::Request;
use crate::schema::Schema;
use crate::task::Work;
use crate::wire::{Answer, Question, Subject};
use base::{DatabaseId, Duration, Slot, Time, UnixMillis};
use following::Ceiling;
use keyspace::Keyspace;
use local::LocalIndex;
use routing::SlotRange;
use std::collections::BTreeMap;
use std::sync::Arc;

mod compaction;
mod following;
mod local;

pub use compaction::CompactionCursor;
pub use following::Room;

/// A pin first spends this many steps on building an incomplete index, so that a search never finds a small
/// index incomplete.
const PIN_BUILD_STEPS: usize = 200_000;
/// A pin is dropped after this long, because its gateway must have given up.
const PIN_LIFETIME: Duration = Duration::from_secs(20);
/// A pin delays the end of its replica or node for this long.
const PIN_AWAITED_FOR: Duration = Duration::from_secs(1);
/// An index up to this size is freed at once. A larger index is freed on another thread.
const FREED_AT_ONCE_BYTES_MAX: u64 = 256 << 10;

/// The reply to a search whose index doesn't fit.
const BUILD_PAUSED: &str = "OOM the index is incomplete, because a node's memory cap leaves no room for the rest of it. \
    Drop an index, delete keys, or raise the cap";

/// A paused index is built anew once the entries of removed documents exceed its memory divided by this
/// number.
const DOOMED_PARTS: u64 = 8;

/// An index as the catalog defines it.
#[derive(Clone, Debug)]
pub struct Definition {
    /// The index's id. Ids are never reused, and `FT.ALTER` gives the index a new id.
    pub id: u64,
    /// The database whose keys the index covers.
    pub database: DatabaseId,
    /// The index's prefixes, options and fields.
    pub schema: Arc<Schema>,
}

/// All indexes of a replica.
#[derive(Debug, Default)]
pub struct Indexes {
    definitions: Arc<[Definition]>,
    /// One index for each definition, from the oldest to the newest.
    locals: Vec<LocalIndex>,
    /// The forks that wait for their gateways, by token.
    pins: BTreeMap<u64, Pinned>,
    ignores_pins: bool,
    /// Whether the node has no memory for the builds to go on.
    is_paused: bool,
    /// The limits that follow from the node's memory cap, if it has one.
    ceiling: Option<Ceiling>,
    inline_bytes_max: usize,
    discarded: Discarded,
}

/// A copy-on-write copy of an index at one moment, on which a search runs.
#[derive(Clone, Debug)]
pub struct Fork {
    pub(crate) index: Index,
    /// The shard's time when the fork was made.
    pub(crate) now: UnixMillis,
    /// The shard's slots, if the index still has documents of other slots after a split.
    pub(crate) slots: Option<SlotRange>,
}

/// Names a fork that a shard keeps for a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pin {
    /// Chosen by the search's gateway. A further attempt with the same token replaces the fork.
    pub token: u64,
    /// Chosen by the shard, to tell this attempt from others with the same token.
    pub stamp: u64,
}

/// Indexes that are no longer used, and take long to free.
#[derive(Debug, Default)]
pub struct Discarded(Vec<Index>);

#[derive(Debug)]
struct Pinned {
    index: u64,
    stamp: u64,
    fork: Fork,
    /// When `expire_pins` first saw the pin.
    since: Option<Time>,
}

impl Indexes {
    /// Sets the definitions. Returns whether they have changed. A write that changes more than
    /// `inline_bytes_max` of a document is indexed by [`Indexes::work`].
    pub fn define(
        &mut self,
        definitions: &Arc<[Definition]>,
        keyspace: &mut Keyspace,
        inline_bytes_max: usize,
    ) -> bool {
        if Arc::ptr_eq(&self.definitions, definitions) || self.locals.len() + definitions.len() == 0 {
            return false;
        }
        self.follow(keyspace);
        let mut old: BTreeMap<u64, _> = self.locals.drain(..).map(|local| (local.id, local)).collect();
        let local = |it: &Definition| old.remove(&it.id).unwrap_or_else(|| LocalIndex::new(it, keyspace));
        self.locals = definitions.iter().map(local).collect();
        for old in old.into_values() {
            self.locals.iter_mut().filter(|new| new.succeeds(&old)).for_each(|new| new.count_by(&old));
            self.discarded.push(old.index);
        }
        (self.definitions, self.inline_bytes_max) = (Arc::clone(definitions), inline_bytes_max);
        self.watch(keyspace);
        true
    }

    /// Whether the replica has no index.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.locals.is_empty()
    }

    /// Whether [`Indexes::work`] has anything to do.
    pub fn has_work(&self) -> bool {
        !self.is_paused && self.locals.iter().any(|local| !local.is_held && local.has_work())
    }

    /// Applies the node's decision on the memory of its indexes. While the indexes are paused, nothing is
    /// built, and a search of an incomplete index gets OOM. An index with an id above `turn` stays empty.
    ///
    /// A paused index removes no entries either. So it is emptied once many of its keys have been deleted.
    /// Otherwise deletions would never make the room that the index needs.
    pub fn ration(&mut self, is_paused: bool, turn: Option<u64>, keyspace: &Keyspace) {
        self.is_paused = is_paused;
        for local in &mut self.locals {
            let must_wait = turn.is_some_and(|turn| local.id > turn) && keyspace.len(local.database) > 0;
            if must_wait && !local.is_held {
                self.discarded.push(local.reset(keyspace));
            } else if is_paused
                && local.is_behind()
                && local.index.doomed_bytes() > local.memory_bytes() / DOOMED_PARTS
            {
                base::mark!("paused_index_emptied_after_deletions");
                self.discarded.push(local.reset(keyspace));
            }
            local.is_held = must_wait;
        }
    }

    /// The id of the oldest index that needs more memory to have all its entries.
    pub fn oldest_behind(&self) -> Option<u64> {
        self.locals.iter().find(|local| local.is_behind()).map(|local| local.id)
    }

    /// Spends about `steps` on building, and returns the steps spent. Incomplete indexes come first, because
    /// searches wait for them.
    pub fn work(&mut self, keyspace: &mut Keyspace, steps: usize) -> usize {
        self.follow(keyspace);
        let (mut spent, is_building) = (0, self.is_building());
        let mut spend = |step: &mut dyn FnMut(&mut LocalIndex) -> Option<usize>| {
            for local in self.locals.iter_mut().filter(|local| !local.is_held) {
                while let Some(cost) = (spent < steps).then(|| step(local)).flatten() {
                    spent += cost;
                }
            }
        };
        spend(&mut |local| local.scan_step(keyspace));
        spend(&mut LocalIndex::backlog_step);
        if !is_building {
            spend(&mut LocalIndex::purge_step);
            spend(&mut |local| local.index.build_graph());
        }
        self.locals.iter_mut().filter_map(LocalIndex::take_previous).for_each(|it| self.discarded.push(it));
        spent
    }

    /// Whether searches must wait for an index.
    pub fn is_building(&self) -> bool {
        !self.locals.iter().all(LocalIndex::is_complete)
    }

    /// The ids of the indexes that can be searched.
    pub fn complete(&self) -> impl Iterator<Item = u64> {
        self.built(false)
    }

    /// The ids of the complete indexes, in order. With `allows_backlog`, also the ids of built indexes that
    /// are incomplete only because of a large backlog.
    pub fn built(&self, allows_backlog: bool) -> impl Iterator<Item = u64> {
        self.locals
            .iter()
            .filter(move |it| it.is_complete() || allows_backlog && it.is_built())
            .map(|it| it.id)
    }

    /// The number of documents in all indexes, and the number of writes that couldn't be indexed.
    pub fn counts(&self) -> (u64, u64) {
        self.locals.iter().map(LocalIndex::counts).fold((0, 0), |sum, it| (sum.0 + it.0, sum.1 + it.1))
    }

    /// Gives both halves of a split shard the whole indexes, each filtered by the half's slots. Returns the
    /// indexes of the upper half. `follow` must have seen all earlier changes.
    #[must_use]
    pub fn split_off(&mut self, [lower, upper]: [SlotRange; 2], upper_keyspace: &mut Keyspace) -> Self {
        let (definitions, locals) = (Arc::clone(&self.definitions), self.locals.clone());
        let mut other =
            Self { definitions, locals, inline_bytes_max: self.inline_bytes_max, ..Self::default() };
        self.locals.iter_mut().for_each(|local| local.restrict(lower));
        other.locals.iter_mut().for_each(|local| local.restrict(upper));
        other.watch(upper_keyspace);
        other
    }

    /// The memory of the indexes of one database, or of all.
    pub fn memory_bytes(&self, database: Option<DatabaseId>) -> u64 {
        let locals = self.locals.iter().filter(|local| database.is_none_or(|it| it == local.database));
        locals.map(LocalIndex::memory_bytes).sum()
    }

    /// About the memory that the removal of a key frees in the indexes.
    pub fn memory_bytes_of_key(&self, database: DatabaseId, key: &[u8]) -> u64 {
        let indexes = self.locals.iter().filter(|local| local.database == database).map(|local| &local.index);
        indexes.filter_map(|index| Some(index.memory_bytes_of(index.document(index.find(key)?)))).sum()
    }

    /// Forks an index at shard time `now`, if it is complete.
    pub fn fork(&mut self, id: u64, keyspace: &mut Keyspace, now: UnixMillis) -> Option<Fork> {
        self.follow(keyspace);
        let local = self.local(id).filter(|local| local.is_complete())?;
        Some(Fork { index: local.index.clone(), now, slots: local.slots() })
    }

    /// Sets whether pins are ignored, and keep no forks. No gateway would ask for a follower's forks.
    #[inline]
    pub fn ignore_pins(&mut self, ignores_pins: bool) {
        self.ignores_pins = ignores_pins;
    }

    /// Keeps a fork for [`Indexes::answer`], if the index is complete.
    pub fn pin(&mut self, id: u64, pin: Pin, keyspace: &mut Keyspace, now: UnixMillis) {
        if self.ignores_pins {
            return;
        }
        self.follow(keyspace);
        let (mut spent, may_build) = (0, self.is_building() && self.has_room(keyspace));
        if let Some(local) = self.locals.iter_mut().find(|it| may_build && it.id == id && !it.is_held) {
            while let Some(cost) = (spent < PIN_BUILD_STEPS).then(|| local.build_step(keyspace)).flatten() {
                spent += cost;
            }
        }
        if let Some(fork) = self.fork(id, keyspace, now) {
            self.pins.insert(pin.token, Pinned { index: id, stamp: pin.stamp, fork, since: None });
        }
    }

    /// Answers a gateway's question. If the answer must be computed, returns the `Work` for it as `Err`.
    /// `last` is the shard's last slot, if a split has changed it.
    pub fn answer(
        &mut self,
        question: Question,
        last: Option<Slot>,
        keyspace: &mut Keyspace,
        now: UnixMillis,
    ) -> Result<Answer, Box<Work>> {
        self.follow(keyspace);
        let local = self.local(question.index);
        let (pin, args, edition, statistics) = match (question.subject, local) {
            (Subject::Statistics(pin, args, edition), _) => (pin, args, edition, None),
            (Subject::Rows(pin, args, edition, statistics), _) => (pin, args, edition, Some(statistics)),
            (_, None) => return Ok(Answer::Retry),
            (Subject::Status(expected) | Subject::Keys(expected), _)
                if last.is_some_and(|last| last != expected) =>
            {
                return Ok(Answer::Retry);
            }
            (Subject::Keys(_), Some(local)) if local.has_all_keys() => {
                return Ok(Answer::Keys(local.some_keys()));
            }
            (_, Some(local)) => {
                let mut status = local.status(keyspace, now);
                status.is_building |= self.is_paused && local.is_behind();
                return Ok(Answer::Status(status));
            }
        };
        // A pinned fork stays valid even if its index has since been altered or dropped.
        let pinned =
            self.pins.get(&pin.token).filter(|it| it.stamp == pin.stamp && it.index == question.index);
        let Some(fork) = pinned.map(|pinned| pinned.fork.clone()) else {
            let building = local.filter(|local| !local.is_complete());
            if building.is_some() && self.is_paused {
                return Ok(Answer::Failed(BUILD_PAUSED.into()));
            }
            return Ok(building.map_or(Answer::Retry, |local| Answer::Status(local.status(keyspace, now))));
        };
        let args = Vec::from_iter(args.iter().map(|arg| &arg[..]));
        let request = match Request::parse(&fork.index.schema, &args, edition) {
            Ok(request) => Arc::new(request),
            Err(error) => return Ok(Answer::Failed(error.to_string())),
        };
        Err(Box::new(match statistics {
            None => Work::Statistics(request, fork),
            Some(statistics) => {
                self.pins.remove(&pin.token);
                Work::Rows(request, fork, statistics)
            }
        }))
    }

    /// Whether a gateway is likely to ask for one of the pins.
    pub fn has_recent_pins(&self, now: Time) -> bool {
        self.pins.values().any(|pinned| pinned.since.is_none_or(|since| now.since(since) < PIN_AWAITED_FOR))
    }

    /// Drops the pins that were abandoned. Returns whether any are left.
    pub fn expire_pins(&mut self, now: Time) -> bool {
        let is_old =
            |_: &u64, pinned: &mut Pinned| now.since(*pinned.since.get_or_insert(now)) > PIN_LIFETIME;
        self.pins.extract_if(.., is_old).for_each(|(_, pinned)| self.discarded.push(pinned.fork.index));
        !self.pins.is_empty()
    }

    /// Takes the indexes that should be freed on another thread.
    pub fn take_discarded(&mut self) -> Option<Discarded> {
        (!self.discarded.0.is_empty()).then(|| std::mem::take(&mut self.discarded))
    }

    fn local(&self, id: u64) -> Option<&LocalIndex> {
        self.locals.iter().find(|local| local.id == id)
    }

    fn watch(&self, keyspace: &mut Keyspace) {
        let of = |it: &Definition| {
            it.schema.prefixes().iter().map(|prefix| (it.database, prefix.clone())).collect::<Vec<_>>()
        };
        keyspace.watch_prefixes(self.definitions.iter().flat_map(of).collect());
    }
}

impl Fork {
    /// Whether a document is in the shard's slots.
    pub(crate) fn owns(&self, id: Id) -> bool {
        self.slots.is_none_or(|slots| slots.contains(self.index.document(id).slot))
    }
}

impl Discarded {
    fn push(&mut self, index: Index) {
        if index.memory_bytes() + index.doomed_bytes() > FREED_AT_ONCE_BYTES_MAX {
            self.0.push(index);
        }
    }
}
