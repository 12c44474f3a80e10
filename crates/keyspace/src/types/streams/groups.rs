//! Consumer groups. A group has a pending entries list (PEL) ordered by id, and each consumer has an index of
//! its own pending ids.

use crate::blob::Blob;
use crate::compaction::MovedRange;
use crate::tree::{Element, Tree, slot_bytes};
use base::UnixMillis;
use base::database::streams::{ConsumerInfo, GroupInfo, PendingEntry, StreamId};

/// An entry that was delivered and isn't acknowledged.
#[derive(Clone, Debug)]
pub(super) struct Pending {
    pub(super) id: StreamId,
    /// The consumer that owns the entry; `None` if XNACK has released the entry.
    consumer: Option<Blob>,
    pub(super) delivered_at: UnixMillis,
    pub(super) deliveries: u64,
}

/// An id in a consumer's index of pending entries.
#[derive(Clone, Copy, Debug)]
pub(super) struct PendingId(StreamId);

#[derive(Clone, Debug)]
pub(super) struct Consumer {
    pub(super) name: Blob,
    pub(super) seen_at: UnixMillis,
    pub(super) active_at: Option<UnixMillis>,
    pending_ids: Tree<PendingId>,
}

#[derive(Clone, Debug)]
pub(super) struct Group {
    name: Blob,
    pub(super) info: GroupInfo,
    /// The consumers, sorted by name.
    pub(super) consumers: Tree<Consumer>,
    pub(super) pending: Tree<Pending>,
}

impl Element for Pending {
    type Key = StreamId;

    fn key(&self) -> StreamId {
        self.id
    }

    /// A long consumer name is shared with the `Consumer`, and counted there.
    fn bytes(&self) -> u64 {
        slot_bytes::<Self>()
    }
}

impl Element for PendingId {
    type Key = StreamId;

    fn key(&self) -> StreamId {
        self.0
    }

    fn bytes(&self) -> u64 {
        slot_bytes::<Self>()
    }
}

impl Element for Consumer {
    type Key = ();

    fn key(&self) {}

    fn bytes(&self) -> u64 {
        slot_bytes::<Self>() + self.name.heap_bytes() + self.pending_ids.bytes()
    }

    fn relocate(&mut self, range: MovedRange) {
        self.pending_ids.relocate(range);
    }
}

impl Element for Group {
    type Key = ();

    fn key(&self) {}

    fn bytes(&self) -> u64 {
        slot_bytes::<Self>() + self.name.heap_bytes() + self.consumers.bytes() + self.pending.bytes()
    }

    fn relocate(&mut self, range: MovedRange) {
        self.consumers.relocate(range);
        self.pending.relocate(range);
    }
}

impl Consumer {
    fn info(&self) -> ConsumerInfo {
        ConsumerInfo { seen_at: self.seen_at, active_at: self.active_at, pending: self.pending_ids.len() }
    }

    fn add_pending(&mut self, id: StreamId) {
        let rank = self.pending_ids.search(id, |owned| owned.0 < id);
        self.pending_ids.insert(rank, PendingId(id));
    }

    fn remove_pending(&mut self, id: StreamId) {
        let rank = self.pending_ids.search(id, |owned| owned.0 < id);
        let owned = self.pending_ids.remove(rank);
        base::invariant!("a consumer's index has all its pending ids", owned.0 == id);
    }
}

impl Pending {
    pub(super) fn owner(&self) -> Option<&[u8]> {
        self.consumer.as_ref().map(Blob::bytes)
    }

    pub(super) fn entry(&self) -> PendingEntry {
        PendingEntry {
            consumer: self.consumer.as_ref().map(Blob::to_shared),
            delivered_at: self.delivered_at,
            deliveries: self.deliveries,
        }
    }
}

impl Group {
    pub(super) fn new(name: &[u8], info: GroupInfo) -> Self {
        Self { name: Blob::new(name), info, consumers: Tree::default(), pending: Tree::default() }
    }

    pub(super) fn name(&self) -> &[u8] {
        self.name.bytes()
    }

    /// The rank of a consumer (`Ok`), or its insertion rank (`Err`).
    fn locate(&self, name: &[u8]) -> Result<usize, usize> {
        let rank = self.consumers.search((), |consumer| consumer.name.bytes() < name);
        let found = self.consumers.get(rank).is_some_and(|consumer| consumer.name.bytes() == name);
        if found { Ok(rank) } else { Err(rank) }
    }

    /// Applies `change` to the consumer that owns a pending entry. Does nothing if `name` is `None`.
    fn with_consumer(&mut self, name: Option<&[u8]>, change: impl FnOnce(&mut Consumer)) {
        let Some(name) = name else { return };
        let rank = self.locate(name).ok();
        base::invariant!("the consumer of a pending entry exists", rank.is_some());
        if let Some(rank) = rank {
            self.consumers.update(rank, change);
        }
    }

    pub(super) fn find_consumer(&self, name: &[u8]) -> Option<&Consumer> {
        self.consumers.get(self.locate(name).ok()?)
    }

    pub(super) fn consumer(&self, name: &[u8]) -> Option<ConsumerInfo> {
        self.find_consumer(name).map(Consumer::info)
    }

    pub(super) fn walk_consumers(&self, visit: &mut dyn FnMut(&[u8], ConsumerInfo)) {
        self.consumers.iter().for_each(|consumer| visit(consumer.name.bytes(), consumer.info()));
    }

    pub(super) fn put_consumer(&mut self, name: &[u8], info: ConsumerInfo) {
        let (seen_at, active_at) = (info.seen_at, info.active_at);
        match self.locate(name) {
            Ok(rank) => self.consumers.update(rank, |consumer| {
                consumer.seen_at = seen_at;
                consumer.active_at = active_at;
            }),
            Err(rank) => {
                let name = Blob::new(name);
                self.consumers
                    .insert(rank, Consumer { name, seen_at, active_at, pending_ids: Tree::default() });
            }
        }
    }

    /// Deletes a consumer and its pending entries, and returns the number of these entries.
    pub(super) fn remove_consumer(&mut self, name: &[u8]) -> Option<usize> {
        let rank = self.locate(name).ok()?;
        let consumer = self.consumers.remove(rank);
        for owned in consumer.pending_ids.iter() {
            let rank = self.rank(owned.0);
            self.pending.remove(rank);
        }
        Some(consumer.pending_ids.len())
    }

    fn rank(&self, id: StreamId) -> usize {
        self.pending.search(id, |pending| pending.id < id)
    }

    fn find(&self, id: StreamId) -> Option<(usize, &Pending)> {
        let rank = self.rank(id);
        self.pending.get(rank).filter(|pending| pending.id == id).map(|pending| (rank, pending))
    }

    pub(super) fn pending_len(&self) -> usize {
        self.pending.len()
    }

    pub(super) fn pending_ends(&self) -> Option<(StreamId, StreamId)> {
        let id = |rank: usize| self.pending.get(rank).map(|pending| pending.id);
        Some((id(0)?, id(self.pending.len() - 1)?))
    }

    pub(super) fn pending(&self, id: StreamId) -> Option<PendingEntry> {
        self.find(id).map(|(_, pending)| pending.entry())
    }

    pub(super) fn walk_pending(
        &self,
        consumer: Option<&[u8]>,
        from: StreamId,
        visit: &mut dyn FnMut(StreamId, &PendingEntry) -> bool,
    ) {
        let mut visit = |pending: &Pending| visit(pending.id, &pending.entry());
        let Some(name) = consumer else {
            let _ = self.pending.iter_from(self.rank(from)).all(visit);
            return;
        };
        let Ok(rank) = self.locate(name) else { return };
        let Some(consumer) = self.consumers.get(rank) else { return };
        let first = consumer.pending_ids.search(from, |owned| owned.0 < from);
        let mut owned = consumer.pending_ids.iter_from(first);
        let _ = owned.all(|owned| self.find(owned.0).is_some_and(|(_, pending)| visit(pending)));
    }

    /// Records the delivery or release of an entry. Returns false if the consumer doesn't exist.
    pub(super) fn put_pending(&mut self, id: StreamId, entry: &PendingEntry) -> bool {
        let owner = entry.consumer.as_deref();
        let name = owner.and_then(|owner| self.find_consumer(owner)).map(|consumer| consumer.name.clone());
        if name.is_none() && owner.is_some() {
            return false;
        }
        let pending =
            Pending { id, consumer: name, delivered_at: entry.delivered_at, deliveries: entry.deliveries };
        match self.find(id).map(|(rank, _)| rank) {
            Some(at) => {
                let before = self.pending.update(at, |found| std::mem::replace(found, pending));
                if before.owner() == owner {
                    return true;
                }
                self.with_consumer(before.owner(), |consumer| consumer.remove_pending(id));
            }
            None => {
                let at = self.rank(id);
                self.pending.insert(at, pending);
            }
        }
        self.with_consumer(owner, |consumer| consumer.add_pending(id));
        true
    }

    /// Acknowledges an entry. Returns whether it was pending.
    pub(super) fn remove_pending(&mut self, id: StreamId) -> bool {
        let Some(rank) = self.find(id).map(|(rank, _)| rank) else { return false };
        let pending = self.pending.remove(rank);
        self.with_consumer(pending.owner(), |consumer| consumer.remove_pending(id));
        true
    }

    /// The approximate number of elements to free.
    pub(super) fn elements(&self) -> usize {
        1 + self.consumers.len() + self.pending.len()
    }

    /// Frees about `limit` pending entries and consumers. Returns whether any are left.
    pub(super) fn free_some(&mut self, limit: usize) -> bool {
        if self.pending.free_some(limit) {
            return true;
        }
        if self.consumers.is_shared() {
            self.consumers = Tree::default();
        }
        let mut left = limit;
        while left > 0
            && let Some(owned) = self.consumers.last().map(|consumer| consumer.pending_ids.len())
        {
            let last = self.consumers.len() - 1;
            if self.consumers.update(last, |consumer| consumer.pending_ids.free_some(left)) {
                return true;
            }
            self.consumers.remove(last);
            left = left.saturating_sub(1 + owned);
        }
        !self.consumers.is_empty()
    }

    pub(super) fn check(&self) {
        self.pending.check(|a, b| a.id < b.id);
        self.consumers.check(|a, b| a.name.bytes() < b.name.bytes());
        let mut owned = self.pending.iter().filter(|pending| pending.owner().is_none()).count();
        for consumer in self.consumers.iter() {
            consumer.pending_ids.check(|a, b| a.0 < b.0);
            owned += consumer.pending_ids.len();
            for id in consumer.pending_ids.iter().map(|owned| owned.0) {
                let pending = self.find(id).and_then(|(_, pending)| pending.owner());
                base::invariant!(
                    "a consumer's ids are pending under its name",
                    pending == Some(consumer.name.bytes())
                );
            }
        }
        base::invariant!("every pending entry is in its consumer's index", owned == self.pending.len());
    }
}
