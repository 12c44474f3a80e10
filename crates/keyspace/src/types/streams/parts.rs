//! Splitting streams into snapshot parts, and their digests. Entries come first, then each group with its
//! consumers and pending entries, and then the recorded messages. Every part repeats the stream's metadata. A
//! part of a group repeats the group's metadata and the consumers of the pending entries in that part.

use super::StreamValue;
use super::groups::{Consumer, Group, Pending};
use crate::chunk::BadChunk;
use crate::part::{Budget, Cursor};
use crate::rdb;
use crate::types::digest_bytes;
use base::database::streams::{ConsumerInfo, Deduplication, Fields, GroupInfo, Stream, StreamId, StreamInfo};
use siphasher::sip::SipHasher13;
use std::hash::Hasher;

impl Consumer {
    fn value(&self) -> rdb::ConsumerValue {
        let name = self.name.bytes().to_vec();
        rdb::ConsumerValue { name, seen_at: self.seen_at, active_at: self.active_at }
    }
}

impl Group {
    /// A part with the consumers and then the pending entries from `rank` on, and the next rank if more
    /// remain.
    fn part(&self, rank: usize, budget: &mut Budget) -> (rdb::GroupValue, Option<usize>) {
        let consumers: Vec<rdb::ConsumerValue> = self
            .consumers
            .iter_from(rank)
            .take_while(|consumer| budget.take(consumer.name.bytes().len()))
            .map(Consumer::value)
            .collect();
        let mut at = rank + consumers.len();
        let mut part =
            rdb::GroupValue { name: self.name().to_vec(), info: self.info, consumers, pending: Vec::new() };
        if at < self.consumers.len() {
            return (part, Some(at));
        }
        let pending = self.pending.iter_from(at - self.consumers.len());
        let taken: Vec<&Pending> =
            pending.take_while(|pending| budget.take(16 + pending.owner().map_or(0, <[u8]>::len))).collect();
        at += taken.len();
        part.pending = taken.iter().map(|pending| (pending.id, pending.entry())).collect();
        if rank > 0 {
            let mut owners: Vec<&[u8]> = taken.iter().filter_map(|pending| pending.owner()).collect();
            owners.sort_unstable();
            owners.dedup();
            let is_absent = |name: &&[u8]| part.consumers.iter().all(|consumer| consumer.name != *name);
            let absent: Vec<_> = owners.into_iter().filter(is_absent).collect();
            part.consumers
                .extend(absent.into_iter().filter_map(|name| self.find_consumer(name)).map(Consumer::value));
        }
        (part, (at < self.consumers.len() + self.pending.len()).then_some(at))
    }

    fn load_part(&mut self, part: rdb::GroupValue) -> Result<(), BadChunk> {
        for consumer in part.consumers {
            let (seen_at, active_at) = (consumer.seen_at, consumer.active_at);
            self.put_consumer(&consumer.name, ConsumerInfo { seen_at, active_at, pending: 0 });
        }
        for (id, entry) in part.pending {
            if self.pending(id).is_some() {
                return Err(BadChunk("a duplicate pending entry"));
            }
            if !self.put_pending(id, &entry) {
                return Err(BadChunk("a pending entry without its consumer"));
            }
        }
        Ok(())
    }

    fn digest(&self, hasher: &mut SipHasher13) {
        let GroupInfo { last_delivered, entries_read } = self.info;
        digest_bytes(hasher, self.name());
        digest_id(hasher, last_delivered);
        hasher.write(&[u8::from(entries_read.is_some())]);
        digest_numbers(hasher, &[entries_read.unwrap_or(0), self.consumers.len() as u64]);
        for consumer in self.consumers.iter() {
            digest_bytes(hasher, consumer.name.bytes());
            hasher.write(&[u8::from(consumer.active_at.is_some())]);
            digest_numbers(hasher, &[consumer.seen_at.0, consumer.active_at.map_or(0, |at| at.0)]);
        }
        digest_numbers(hasher, &[self.pending.len() as u64]);
        for pending in self.pending.iter() {
            digest_id(hasher, pending.id);
            match pending.owner() {
                Some(owner) => digest_bytes(hasher, owner),
                None => digest_numbers(hasher, &[u64::MAX]),
            }
            digest_numbers(hasher, &[pending.delivered_at.0, pending.deliveries]);
        }
    }
}

impl StreamValue {
    pub(super) fn part_from(
        &self,
        cursor: Cursor,
        budget_bytes: usize,
    ) -> (rdb::StreamValue, Option<Cursor>) {
        let mut budget = Budget::new(budget_bytes);
        let (info, deduplication) = (self.info, self.deduplication());
        let mut part = rdb::StreamValue { info, deduplication, ..rdb::StreamValue::default() };
        let Cursor { mut group, mut rank, .. } = cursor;
        if group == 0 {
            let entries = self.entries.iter_from(rank);
            let taken = entries.take_while(|(_, fields)| budget.take(16 + fields.packed_len()));
            part.entries = taken.map(|(id, fields)| (id, fields.bytes().into_owned())).collect();
            rank += part.entries.len();
            if rank < self.entries.len() {
                return (part, Some(Cursor { group, rank, ..cursor }));
            }
            (group, rank) = (1, 0);
        }
        for found in self.groups.iter_from(group - 1) {
            if !budget.take(found.name().len()) {
                return (part, Some(Cursor { group, rank, ..cursor }));
            }
            let (value, next) = found.part(rank, &mut budget);
            part.groups.push(value);
            if let Some(rank) = next {
                return (part, Some(Cursor { group, rank, ..cursor }));
            }
            (group, rank) = (group + 1, 0);
        }
        for (key, id) in self.producers.iter().flat_map(|producers| producers.iter_from(rank)) {
            if !budget.take(16 + key.producer.len() + key.message.len()) {
                let rank = rank + part.recorded.len();
                return (part, Some(Cursor { group, rank, ..cursor }));
            }
            let (producer, message) = (key.producer.to_vec(), key.message.to_vec());
            part.recorded.push(rdb::RecordedMessage { producer, id, message });
        }
        (part, None)
    }

    pub(crate) fn load_stream_part(&mut self, part: rdb::StreamValue) -> Result<(), BadChunk> {
        self.info = part.info;
        if part.deduplication != Deduplication::default() || !part.recorded.is_empty() {
            let producers = self.producers.get_or_insert_default();
            producers.state = part.deduplication;
            part.recorded.iter().for_each(|recorded| producers.put(recorded.key(), recorded.id));
        }
        for (id, fields) in part.entries {
            if !self.entries.insert(id, Fields::packed(&fields)) {
                return Err(BadChunk("a duplicate stream entry"));
            }
        }
        if self.entries.last_id().is_some_and(|last| last > self.info.last_id) {
            return Err(BadChunk("an entry above its stream's last id"));
        }
        for group in part.groups {
            self.put_group(&group.name, group.info);
            let name = group.name.clone();
            self.with_group(&name, |found| found.load_part(group)).unwrap_or(Ok(()))?;
        }
        Ok(())
    }

    pub(super) fn digest_all(&self, hasher: &mut SipHasher13) {
        let StreamInfo { last_id, max_deleted_id, entries_added } = self.info;
        digest_id(hasher, last_id);
        digest_id(hasher, max_deleted_id);
        digest_numbers(hasher, &[entries_added, self.groups.len() as u64]);
        let mut packed = Vec::new();
        for (id, fields) in self.entries.iter_from(0) {
            digest_id(hasher, id);
            packed.clear();
            fields.pack_into(&mut packed);
            digest_bytes(hasher, &packed);
        }
        self.groups.iter().for_each(|group| group.digest(hasher));
        if self.deduplication() != Deduplication::default() {
            let Deduplication { duration_s, messages_max, added, duplicates } = self.deduplication();
            digest_numbers(hasher, &[duration_s, messages_max, added, duplicates]);
        }
        for (key, id) in self.producers.iter().flat_map(|producers| producers.iter_from(0)) {
            digest_bytes(hasher, key.producer);
            digest_bytes(hasher, key.message);
            digest_id(hasher, id);
        }
    }
}

fn digest_numbers(hasher: &mut SipHasher13, numbers: &[u64]) {
    numbers.iter().for_each(|number| hasher.write(&number.to_le_bytes()));
}

fn digest_id(hasher: &mut SipHasher13, id: StreamId) {
    digest_numbers(hasher, &[id.ms, id.sequence]);
}
