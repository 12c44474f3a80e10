//! Keyspace notifications: events for applied changes and key misses, published to subscribers on all nodes.
//!
//! An entry's events are emitted when it is applied, and only by the replica that has proposed it.

use crate::op::Invocation;
use base::UnixMillis;
use base::database::{Database, EventClass, EventClasses};
use bytes::Bytes;
use command::{Spec, id};
use keyspace::{Event, Keyspace, View};

/// Counts hits and misses for the keys of a read-only command, and updates their LRU/LFU data.
#[inline]
pub(crate) fn record_lookups(view: &mut View<'_>, spec: &Spec, args: &[&[u8]]) {
    let is_used = spec.touches_on_read();
    // MEMORY USAGE doesn't count as a lookup in Redis either. PEXPIRETIME doesn't count because the node
    // itself issues it before every blocking pop.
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
    // Redis emits no `keymiss` for OBJECT and MEMORY either.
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

/// The beginnings of the channels on which events are published.
pub const CHANNEL_PREFIXES: [&[u8]; 6] = [
    b"__keyspace@",
    b"__keyevent@",
    b"__subkeyspace@",
    b"__subkeyevent@",
    b"__subkeyspaceitem@",
    b"__subkeyspaceevent@",
];

/// The channels and messages, in Redis's formats, for an event in the database at `index`.
pub fn messages(enabled: EventClasses, index: usize, event: &Event) -> Vec<(Bytes, Bytes)> {
    let [keyspace, keyevent, subkeyspace, subkeyevent, item, subkeyspace_event] = CHANNEL_PREFIXES;
    let (name, key, database) = (event.event.as_bytes(), &event.key[..], format!("{index}__:"));
    let mut messages = Vec::new();
    let mut add = |flag, prefix: &[u8], suffix: &[&[u8]], message: &[&[u8]]| {
        if enabled.has_any(flag) {
            let channel = [prefix, database.as_bytes()].into_iter().chain(suffix.iter().copied());
            messages.push((channel.collect::<Vec<_>>().concat().into(), message.concat().into()));
        }
    };
    if event.class != EventClass::Fields {
        add(EventClasses::KEYSPACE, keyspace, &[key], &[name]);
        add(EventClasses::KEYEVENT, keyevent, &[name], &[key]);
        return messages;
    }
    let with_length = |text: &[u8]| [format!("{}:", text.len()).as_bytes(), text].concat();
    let fields = event.fields.iter().map(|field| with_length(field)).collect::<Vec<_>>().join(&b',');
    add(EventClasses::SUBKEYSPACE, subkeyspace, &[key], &[name, b"|", &fields]);
    add(EventClasses::SUBKEYEVENT, subkeyevent, &[name], &[&with_length(key), b"|", &fields]);
    // In this channel's name, a line break ends the key. So keys that contain a line break are left out.
    for field in event.fields.iter().filter(|_| !key.contains(&b'\n')) {
        add(EventClasses::SUBKEYSPACE_ITEM, item, &[key, b"\n", field], &[name]);
    }
    add(EventClasses::SUBKEYSPACE_EVENT, subkeyspace_event, &[name, b"|", key], &[&fields]);
    messages
}
