//! The translation of changes to streams and their consumer groups. Each function sees the state before its
//! change. A Redis replica sets the times of consumers by its own clock, so these times aren't translated.

use super::{Command, Translation};
use crate::view::View;
use base::database::streams::{Fields, GroupInfo, PendingEntry, StreamInfo};
use base::database::{Stream, StreamId, Streams};

fn text(id: StreamId) -> String {
    format!("{}-{}", id.ms, id.sequence)
}

fn stream<'a>(view: &'a View<'_>, key: &[u8]) -> Option<&'a dyn Stream> {
    view.stream(key).ok().flatten()
}

/// The command that appends an entry.
pub(crate) fn append(key: &[u8], id: StreamId, fields: Fields<'_>) -> Command {
    Command::new(&[b"XADD", key, text(id).as_bytes()]).with(fields.items())
}

/// The command that deletes entries.
pub(crate) fn remove(key: &[u8], ids: &[StreamId]) -> Command {
    Command::variadic(&[b"XDEL", key], ids.iter().copied().map(text))
}

/// The command that deletes the `count` oldest entries.
pub(crate) fn trim(view: &View<'_>, key: &[u8], count: usize) -> Command {
    let length = stream(view, key).map_or(0, |stream| stream.len()).saturating_sub(count);
    Command::new(&[b"XTRIM", key, b"MAXLEN", b"=", length.to_string().as_bytes()])
}

/// The command that sets a stream's metadata.
pub(crate) fn set_info(view: &View<'_>, key: &[u8], info: StreamInfo) -> Command {
    // XSETID can't lower the highest deleted id to 0-0. With 0-1, Redis computes the same lag.
    let was_set = stream(view, key).is_some_and(|stream| stream.info().max_deleted_id != StreamId::MIN);
    let deleted = info.max_deleted_id.max(StreamId { ms: 0, sequence: u64::from(was_set) });
    let (last, added) = (text(info.last_id), info.entries_added.to_string());
    Command::new(&[b"XSETID", key]).with([&last, "ENTRIESADDED", &added, "MAXDELETEDID", &text(deleted)])
}

/// Translates the creation of a group, or the change of its position.
pub(crate) fn put_group(view: &View<'_>, key: &[u8], group: &[u8], info: GroupInfo) -> Translation {
    let action: &[u8] = match stream(view, key).and_then(|stream| stream.group(group)) {
        Some(before) if before == info => return Translation::NONE,
        Some(_) => b"SETID",
        None => b"CREATE",
    };
    let read = info.entries_read.map_or_else(|| "-1".into(), |read| read.to_string());
    Command::new(&[b"XGROUP", action, key, group])
        .with([&text(info.last_delivered), "ENTRIESREAD", &read])
        .into()
}

/// Translates the creation or update of a consumer.
pub(crate) fn put_consumer(view: &View<'_>, key: &[u8], group: &[u8], consumer: &[u8]) -> Translation {
    match stream(view, key).and_then(|stream| stream.consumer(group, consumer)) {
        Some(_) => Translation::NONE,
        None => Command::new(&[b"XGROUP", b"CREATECONSUMER", key, group, consumer]).into(),
    }
}

/// Translates the delivery or release of an entry. A released entry gets a consumer with an empty name, as in
/// the RDB formats that lack XNACK.
pub(crate) fn put_pending(
    view: &View<'_>,
    key: &[u8],
    group: &[u8],
    id: StreamId,
    pending: &PendingEntry,
) -> Translation {
    let has_entry = |stream: &dyn Stream| {
        id.next().map_or(stream.len(), |next| stream.count_below(next)) > stream.count_below(id)
    };
    // XCLAIM would remove a deleted entry from the pending entries list.
    if !stream(view, key).is_some_and(has_entry) {
        return Translation::WholeValue;
    }
    let consumer = pending.consumer.as_deref().unwrap_or_default();
    let (at, count) = (pending.delivered_at.0.to_string(), pending.deliveries.to_string());
    let claim = Command::new(&[b"XCLAIM", key, group, consumer, b"0"]);
    claim.with([&text(id), "TIME", &at, "RETRYCOUNT", &count, "FORCE", "JUSTID"]).into()
}

/// The command that acknowledges an entry.
pub(crate) fn remove_pending(key: &[u8], group: &[u8], id: StreamId) -> Command {
    Command::variadic(&[b"XACK", key, group], [text(id)])
}
