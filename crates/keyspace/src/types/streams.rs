//! Streams: entries by id, consumer groups with their pending entries, and idempotent producers.

use super::{COLLECTION_BYTES, Collection, Contents, Typed};
use crate::compaction::MovedRange;
use crate::encodings::Encodings;
use crate::journal::{Command, Translation, streams};
use crate::part::Cursor;
use crate::position::MemberOrder;
use crate::rdb::Value;
use crate::tree::Tree;
use crate::view::View;
use base::database::streams::{
    ConsumerInfo, Deduplication, DeduplicationEdit, Fields, GroupInfo, MessageKey, PendingEntry, Stream,
    StreamId, StreamInfo, Streams,
};
use base::database::{Direction, WrongType};
use entries::Entries;
use groups::Group;
use producers::Producers;
use siphasher::sip::SipHasher13;

/// The encoding of consecutive entries.
mod block;
/// The entries by id.
mod entries;
/// Consumer groups and pending entries lists.
mod groups;
/// Splitting streams into snapshot parts, and digests.
mod parts;
/// The messages that idempotent XADD remembers.
mod producers;

#[derive(Clone, Debug, Default)]
pub(crate) struct StreamValue {
    entries: Entries,
    info: StreamInfo,
    /// The consumer groups, sorted by name.
    groups: Tree<Group>,
    /// The state of idempotent XADD; `None` until the stream first uses it.
    producers: Option<Box<Producers>>,
}

impl StreamValue {
    /// The rank of a group (`Ok`), or its insertion rank (`Err`).
    fn locate_group(&self, name: &[u8]) -> Result<usize, usize> {
        let rank = self.groups.search((), |group| group.name() < name);
        if self.groups.get(rank).is_some_and(|group| group.name() == name) { Ok(rank) } else { Err(rank) }
    }

    fn find_group(&self, name: &[u8]) -> Option<&Group> {
        self.groups.get(self.locate_group(name).ok()?)
    }

    /// Changes a group, if it exists.
    fn with_group<R>(&mut self, name: &[u8], change: impl FnOnce(&mut Group) -> R) -> Option<R> {
        let rank = self.locate_group(name).ok()?;
        Some(self.groups.update(rank, change))
    }

    fn put_group(&mut self, name: &[u8], info: GroupInfo) {
        match self.locate_group(name) {
            Ok(rank) => self.groups.update(rank, |group| group.info = info),
            Err(rank) => self.groups.insert(rank, Group::new(name, info)),
        }
    }

    /// Deletes an entry. Returns whether it existed.
    fn remove(&mut self, id: StreamId) -> bool {
        let exists = self.entries.remove(id);
        if exists {
            self.info.max_deleted_id = self.info.max_deleted_id.max(id);
        }
        exists
    }
}

impl Typed for StreamValue {
    fn of(collection: &Collection) -> Option<&Self> {
        if let Collection::Stream(stream) = collection { Some(stream) } else { None }
    }

    fn of_mut(collection: &mut Collection) -> Option<&mut Self> {
        if let Collection::Stream(stream) = collection { Some(stream) } else { None }
    }

    fn into_collection(self) -> Collection {
        Collection::Stream(Box::new(self))
    }
}

impl Contents for StreamValue {
    fn count(&self) -> usize {
        self.entries.len()
    }

    fn cost(&self) -> u64 {
        let producers = self.producers.as_ref().map_or(0, |producers| producers.bytes());
        COLLECTION_BYTES + size_of::<Self>() as u64 + self.entries.bytes() + self.groups.bytes() + producers
    }

    fn normalize(&mut self) {}

    fn encoding(&self, _: &Encodings) -> &'static str {
        "stream"
    }

    fn digest(&self, hasher: &mut SipHasher13) {
        self.digest_all(hasher);
    }

    fn part(&self, cursor: Cursor, budget_bytes: usize) -> (Value, Option<Cursor>) {
        let (part, next) = self.part_from(cursor, budget_bytes);
        (Value::Stream(part), next)
    }

    fn relocate(&mut self, range: MovedRange) {
        self.entries.relocate(range);
        self.groups.relocate(range);
    }

    fn free_some(&mut self, limit: usize) -> bool {
        if self.entries.free_some(limit) || self.producers.as_mut().is_some_and(|all| all.free_some(limit)) {
            return true;
        }
        if self.groups.is_shared() {
            self.groups = Tree::default();
        }
        let mut left = limit;
        while left > 0
            && let Some(size) = self.groups.last().map(Group::elements)
        {
            let last = self.groups.len() - 1;
            if self.groups.update(last, |group| group.free_some(left)) {
                return true;
            }
            self.groups.remove(last);
            left = left.saturating_sub(size);
        }
        !self.groups.is_empty()
    }

    fn check(&self, _: MemberOrder) {
        self.entries.check();
        let last = self.entries.last_id();
        base::invariant!(
            "no stream entry is above the last id",
            last.is_none_or(|id| id <= self.info.last_id)
        );
        self.groups.check(|a, b| a.name() < b.name());
        self.groups.iter().for_each(Group::check);
        self.producers.iter().for_each(|producers| producers.check());
    }
}

impl Stream for StreamValue {
    fn len(&self) -> usize {
        self.entries.len()
    }

    fn info(&self) -> StreamInfo {
        self.info
    }

    fn walk(
        &self,
        from: StreamId,
        direction: Direction,
        visit: &mut dyn FnMut(StreamId, Fields<'_>) -> bool,
    ) {
        match direction {
            Direction::Forward => self.entries.walk(from, visit),
            Direction::Backward => self.entries.walk_back(from, visit),
        }
    }

    fn count_below(&self, id: StreamId) -> usize {
        self.entries.count_below(id)
    }

    fn newest_id(&self) -> Option<StreamId> {
        self.entries.last_id()
    }

    fn group(&self, group: &[u8]) -> Option<GroupInfo> {
        self.find_group(group).map(|group| group.info)
    }

    fn walk_groups(&self, visit: &mut dyn FnMut(&[u8], GroupInfo)) {
        self.groups.iter().for_each(|group| visit(group.name(), group.info));
    }

    fn consumer(&self, group: &[u8], consumer: &[u8]) -> Option<ConsumerInfo> {
        self.find_group(group)?.consumer(consumer)
    }

    fn walk_consumers(&self, group: &[u8], visit: &mut dyn FnMut(&[u8], ConsumerInfo)) {
        if let Some(group) = self.find_group(group) {
            group.walk_consumers(visit);
        }
    }

    fn pending_len(&self, group: &[u8]) -> usize {
        self.find_group(group).map_or(0, Group::pending_len)
    }

    fn pending_ends(&self, group: &[u8]) -> Option<(StreamId, StreamId)> {
        self.find_group(group).and_then(Group::pending_ends)
    }

    fn pending(&self, group: &[u8], id: StreamId) -> Option<PendingEntry> {
        self.find_group(group)?.pending(id)
    }

    fn walk_pending(
        &self,
        group: &[u8],
        consumer: Option<&[u8]>,
        from: StreamId,
        visit: &mut dyn FnMut(StreamId, &PendingEntry) -> bool,
    ) {
        if let Some(group) = self.find_group(group) {
            group.walk_pending(consumer, from, visit);
        }
    }

    fn deduplication(&self) -> Deduplication {
        self.producers.as_ref().map(|producers| producers.state).unwrap_or_default()
    }

    fn recorded(&self, message: MessageKey<'_>) -> Option<StreamId> {
        self.producers.as_ref()?.get(message)
    }

    fn recorded_len(&self, producer: &[u8]) -> usize {
        self.producers.as_ref().map_or(0, |producers| producers.ranks_of(producer).len())
    }

    fn walk_recorded(
        &self,
        producer: Option<&[u8]>,
        visit: &mut dyn FnMut(MessageKey<'_>, StreamId) -> bool,
    ) {
        self.producers.iter().for_each(|producers| producers.walk(producer, visit));
    }
}

impl View<'_> {
    fn edit_group<R: Default, D: Into<Translation>>(
        &mut self,
        key: &[u8],
        group: &[u8],
        translate: impl FnOnce(&Self) -> D,
        change: impl FnOnce(&mut Group) -> (R, bool),
    ) -> Result<R, WrongType> {
        let changed = self.edit(key, false, translate, |stream: &mut StreamValue, _, _| {
            stream.with_group(group, change).unwrap_or_default()
        })?;
        Ok(changed.unwrap_or_default())
    }
}

impl Streams for View<'_> {
    fn stream(&self, key: &[u8]) -> Result<Option<&dyn Stream>, WrongType> {
        Ok(self.typed::<StreamValue>(key)?.map(|stream| stream as &dyn Stream))
    }

    fn stream_create(&mut self, key: &[u8]) -> Result<bool, WrongType> {
        if self.stream(key)?.is_some() {
            return Ok(false);
        }
        let translate = |_: &Self| Translation::WholeValue;
        self.edit(key, true, translate, |_: &mut StreamValue, _, _| ((), true))?;
        Ok(true)
    }

    fn stream_append(&mut self, key: &[u8], id: StreamId, fields: Fields<'_>) -> Result<(), WrongType> {
        let translate = |_: &Self| streams::append(key, id, fields);
        self.edit(key, true, translate, |stream: &mut StreamValue, _, _| {
            assert!(id > stream.info.last_id, "ids only grow");
            stream.entries.insert(id, fields);
            stream.info.last_id = id;
            stream.info.entries_added += 1;
            ((), true)
        })?;
        Ok(())
    }

    fn stream_remove(&mut self, key: &[u8], ids: &[StreamId]) -> Result<usize, WrongType> {
        let translate = |_: &Self| streams::remove(key, ids);
        let removed = self.edit(key, false, translate, |stream: &mut StreamValue, _, _| {
            let gone = ids.iter().filter(|id| stream.remove(**id)).count();
            (gone, gone > 0)
        })?;
        Ok(removed.unwrap_or(0))
    }

    fn stream_trim(&mut self, key: &[u8], count: usize) -> Result<(), WrongType> {
        let translate = |view: &Self| streams::trim(view, key, count);
        self.edit(key, false, translate, |stream: &mut StreamValue, _, lazy_free| {
            let changed = count.min(stream.entries.len()) > 0;
            let entries = stream.entries.trim(count);
            if entries.len() > 0 {
                StreamValue { entries, ..StreamValue::default() }.into_collection().release(lazy_free);
            }
            ((), changed)
        })?;
        Ok(())
    }

    fn stream_set_info(&mut self, key: &[u8], info: StreamInfo) -> Result<bool, WrongType> {
        let translate = |view: &Self| streams::set_info(view, key, info);
        let set = self.edit(key, false, translate, |stream: &mut StreamValue, _, _| {
            // The last id never falls below that of an existing entry.
            let newest = stream.entries.last_id().unwrap_or(StreamId::MIN);
            stream.info = StreamInfo { last_id: info.last_id.max(newest), ..info };
            (true, true)
        })?;
        Ok(set.unwrap_or(false))
    }

    fn stream_deduplicate(&mut self, key: &[u8], edit: DeduplicationEdit<'_>) -> Result<bool, WrongType> {
        // Redis 7.0 and Valkey don't know idempotent XADD.
        let translate = |_: &Self| Translation::NONE;
        let exists = self.edit(key, false, translate, |stream: &mut StreamValue, _, _| {
            stream.producers.get_or_insert_default().edit(edit);
            ((), true)
        })?;
        Ok(exists.is_some())
    }

    fn group_put(&mut self, key: &[u8], group: &[u8], info: GroupInfo) -> Result<bool, WrongType> {
        let translate = |view: &Self| streams::put_group(view, key, group, info);
        let put = self.edit(key, false, translate, |stream: &mut StreamValue, _, _| {
            stream.put_group(group, info);
            (true, true)
        })?;
        Ok(put.unwrap_or(false))
    }

    fn group_remove(&mut self, key: &[u8], group: &[u8]) -> Result<bool, WrongType> {
        let translate = |_: &Self| Command::new(&[b"XGROUP", b"DESTROY", key, group]);
        let removed = self.edit(key, false, translate, |stream: &mut StreamValue, _, lazy_free| {
            let Ok(rank) = stream.locate_group(group) else { return (false, false) };
            let groups = stream.groups.remove_range(rank, 1);
            StreamValue { groups, ..StreamValue::default() }.into_collection().release(lazy_free);
            (true, true)
        })?;
        Ok(removed.unwrap_or(false))
    }

    fn consumer_put(
        &mut self,
        key: &[u8],
        group: &[u8],
        consumer: &[u8],
        info: ConsumerInfo,
    ) -> Result<bool, WrongType> {
        let translate = |view: &Self| streams::put_consumer(view, key, group, consumer);
        self.edit_group(key, group, translate, |group| {
            group.put_consumer(consumer, info);
            (true, true)
        })
    }

    fn consumer_remove(
        &mut self,
        key: &[u8],
        group: &[u8],
        consumer: &[u8],
    ) -> Result<Option<usize>, WrongType> {
        let translate = |_: &Self| Command::new(&[b"XGROUP", b"DELCONSUMER", key, group, consumer]);
        self.edit_group(key, group, translate, |group| {
            let pending = group.remove_consumer(consumer);
            (pending, pending.is_some())
        })
    }

    fn pending_put(
        &mut self,
        key: &[u8],
        group: &[u8],
        id: StreamId,
        pending: PendingEntry,
    ) -> Result<bool, WrongType> {
        let translate = |view: &Self| streams::put_pending(view, key, group, id, &pending);
        self.edit_group(key, group, translate, |group| {
            let added = group.put_pending(id, &pending);
            (added, added)
        })
    }

    fn pending_remove(&mut self, key: &[u8], group: &[u8], id: StreamId) -> Result<bool, WrongType> {
        let translate = |_: &Self| streams::remove_pending(key, group, id);
        self.edit_group(key, group, translate, |group| {
            let removed = group.remove_pending(id);
            (removed, removed)
        })
    }
}
