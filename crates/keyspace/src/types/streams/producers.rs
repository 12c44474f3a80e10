//! The messages that idempotent XADD remembers. The messages are stored in three orders: to look up a
//! message, to find a producer's oldest message, and to find the oldest message of all.

use crate::blob::Blob;
use crate::tree::{Element, Tree, slot_bytes};
use base::database::streams::{Deduplication, DeduplicationEdit, MessageKey, StreamId};
use std::cmp::Ordering;
use std::ops::Range;

#[derive(Clone, Debug, Default)]
pub(super) struct Producers {
    pub(super) state: Deduplication,
    /// One tree for each of `ORDERS`.
    trees: [Tree<Message>; 3],
}

#[derive(Clone, Debug)]
struct Message {
    producer: Blob,
    name: Blob,
    id: StreamId,
}

const BY_KEY: usize = 0;
const BY_PRODUCER: usize = 1;
const BY_AGE: usize = 2;
const ORDERS: [fn(&Message, &Message) -> Ordering; 3] = [
    |one, other| one.name().cmp(&other.name()),
    |one, other| {
        (one.producer.bytes(), one.id, one.name()).cmp(&(other.producer.bytes(), other.id, other.name()))
    },
    |one, other| (one.id, one.name()).cmp(&(other.id, other.name())),
];

impl Message {
    fn name(&self) -> MessageKey<'_> {
        MessageKey { producer: self.producer.bytes(), message: self.name.bytes() }
    }
}

impl Element for Message {
    type Key = ();

    fn key(&self) {}

    /// The message's memory in all three trees, which share its producer id and message id.
    fn bytes(&self) -> u64 {
        ORDERS.len() as u64 * slot_bytes::<Self>() + self.producer.heap_bytes() + self.name.heap_bytes()
    }
}

impl Producers {
    /// The memory of the messages.
    pub(super) fn bytes(&self) -> u64 {
        self.trees[BY_KEY].bytes()
    }

    pub(super) fn get(&self, key: MessageKey<'_>) -> Option<StreamId> {
        self.find(key).map(|message| message.id)
    }

    fn find(&self, key: MessageKey<'_>) -> Option<&Message> {
        self.trees[BY_KEY]
            .search_last((), |message| message.name() <= key)
            .1
            .filter(|found| found.name() == key)
    }

    /// The ranks of a producer's messages in `Producers::iter_from`.
    pub(super) fn ranks_of(&self, producer: &[u8]) -> Range<usize> {
        let tree = &self.trees[BY_PRODUCER];
        let start = tree.search((), |message| message.producer.bytes() < producer);
        start..tree.search((), |message| message.producer.bytes() <= producer)
    }

    /// The messages by producer and age, from `rank` on.
    pub(super) fn iter_from(&self, rank: usize) -> impl Iterator<Item = (MessageKey<'_>, StreamId)> {
        self.trees[BY_PRODUCER].iter_from(rank).map(|message| (message.name(), message.id))
    }

    pub(super) fn walk(
        &self,
        producer: Option<&[u8]>,
        visit: &mut dyn FnMut(MessageKey<'_>, StreamId) -> bool,
    ) {
        let _ = match producer.map(|producer| self.ranks_of(producer)) {
            Some(ranks) => self.iter_from(ranks.start).take(ranks.len()).all(|(key, id)| visit(key, id)),
            None => self.trees[BY_AGE].iter().all(|message| visit(message.name(), message.id)),
        };
    }

    pub(super) fn edit(&mut self, edit: DeduplicationEdit<'_>) {
        match edit {
            DeduplicationEdit::Configure(duration_s, messages_max) => {
                self.state = Deduplication { duration_s, messages_max, ..self.state };
                self.trees = Default::default();
            }
            DeduplicationEdit::Record(key, id) => {
                self.put(key, id);
                self.state.added = self.state.added.saturating_add(1);
            }
            DeduplicationEdit::Forget(key) => self.remove(key),
            DeduplicationEdit::CountDuplicate(_) => {
                self.state.duplicates = self.state.duplicates.saturating_add(1);
            }
        }
    }

    /// Adds or replaces a message.
    pub(super) fn put(&mut self, key: MessageKey<'_>, id: StreamId) {
        self.remove(key);
        let message = Message { producer: Blob::new(key.producer), name: Blob::new(key.message), id };
        for (tree, order) in self.trees.iter_mut().zip(ORDERS) {
            tree.insert(tree.search((), |other| order(other, &message).is_lt()), message.clone());
        }
    }

    fn remove(&mut self, key: MessageKey<'_>) {
        let Some(message) = self.find(key).cloned() else { return };
        for (tree, order) in self.trees.iter_mut().zip(ORDERS) {
            tree.remove(tree.search((), |other| order(other, &message).is_lt()));
        }
    }

    /// Frees about `limit` messages. Returns whether any are left.
    pub(super) fn free_some(&mut self, limit: usize) -> bool {
        self.trees.iter_mut().any(|tree| tree.free_some(limit))
    }

    pub(super) fn check(&self) {
        for (tree, order) in self.trees.iter().zip(ORDERS) {
            tree.check(|one, next| order(one, next).is_lt());
            let is_same = tree.iter().all(|message| self.get(message.name()) == Some(message.id));
            base::invariant!(
                "every order has the same messages",
                is_same && tree.len() == self.trees[BY_KEY].len()
            );
        }
    }
}
