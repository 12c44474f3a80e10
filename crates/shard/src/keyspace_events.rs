//! Keyspace notifications: events for applied changes and key misses, published to subscribers on all nodes.
//!
//! A leader emits events in log order, and only for committed entries that it proposed during its current
//! leadership. Delivery is therefore at most once: events not yet published at a leader change are lost, like
//! any PUBLISH.

use crate::op::Invocation;
use base::UnixMillis;
use base::database::{Database, EventClass};
use bytes::Bytes;
use command::{Spec, id};
use keyspace::{Event, Keyspace, View};

/// Counts hits and misses for the keys of a read-only command, and updates their LRU/LFU data.
#[inline]
pub(crate) fn record_lookups(view: &mut View<'_>, spec: &Spec, args: &[&[u8]]) {
    let is_used = spec.touches_on_read();
    // MEMORY USAGE doesn't count in Redis either. The node itself issues PEXPIRETIME before every blocking
    // pop.
    if !is_used && matches!(spec.id, id::MEMORY_USAGE | id::PEXPIRETIME) {
        return;
    }
    let mut record = |key| {
        let exists = if is_used { view.touch(key) } else { view.kind(key).is_some() };
        view.count_lookup(exists);
    };
    match spec.only_key(args) {
        Some(key) => record(key),
        None => spec.keys(args).into_iter().for_each(record),
    }
}

/// Emits `keymiss` events for reads that were just served. Commands that go through the log emit only change
/// events.
#[inline]
pub(crate) fn notify_misses(keyspace: &mut Keyspace, reads: &[Invocation<'_>], now: UnixMillis) {
    if !keyspace.listening().has(EventClass::KeyMiss) {
        return;
    }
    // Redis emits no `keymiss` for these either.
    let notifies = |read: &&Invocation<'_>| !matches!(read.spec.container(), id::OBJECT | id::MEMORY);
    for read in reads.iter().filter(notifies) {
        let mut view = keyspace.database(read.database, now);
        for key in read.spec.keys(&read.args) {
            if view.kind(key).is_none() {
                view.notify(EventClass::KeyMiss, "keymiss", key);
            }
        }
    }
}

/// The two channel families on which an event is published.
#[derive(Clone, Copy)]
pub enum ChannelKind {
    /// `__keyspace@<db>__:<key>`, with the event as the message.
    Keyspace,
    /// `__keyevent@<db>__:<event>`, with the key as the message.
    Keyevent,
}

impl ChannelKind {
    /// The channel and the message for an event in the database at `index`.
    pub fn message(self, index: usize, event: &Event) -> (Bytes, Bytes) {
        let (kind, suffix, message) = match self {
            ChannelKind::Keyspace => ("keyspace", &event.key[..], event.event.as_bytes()),
            ChannelKind::Keyevent => ("keyevent", event.event.as_bytes(), &event.key[..]),
        };
        let mut channel = format!("__{kind}@{index}__:").into_bytes();
        channel.extend_from_slice(suffix);
        (channel.into(), Bytes::copy_from_slice(message))
    }
}
