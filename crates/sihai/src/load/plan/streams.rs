//! The commands that assemble a large stream.
//!
//! Only RESTORE can set the times of consumers, or make an entry pending that doesn't exist. So a stream
//! begins as a *frame*: its groups, consumers, pending entries and producers, without any entry. XADD then
//! adds the entries, and XSETID sets the counters.
//!
//! The groups, consumers and pending entries that exceed the frame's size follow as commands, and their
//! consumers then count as active. XCLAIM can make only an existing entry pending. So if such a pending entry
//! was trimmed or deleted, it is added as a placeholder, claimed, and removed again.

use super::{Command, Emit, command, to_command};
use crate::load::held::{ELEMENT_BYTES, HeldValue, PENDING_BYTES};
use base::OrdSet;
use base::database::streams::{Fields, PendingEntry, StreamId, StreamInfo};
use keyspace::rdb::{ConsumerValue, GroupValue, StreamValue, Value};

/// The approximate maximum size of a frame. That is room for about 130,000 pending entries.
pub(super) const FRAME_BYTES_MAX: usize = 8 << 20;
/// One XDEL removes at most this many placeholders.
const DELETED_IDS_MAX: usize = 4096;
/// One pass over the entries looks for at most this many pending ids.
const SOUGHT_IDS_MAX: usize = 1 << 19;

/// The rest of a stream after its frame.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct StreamPlan {
    info: StreamInfo,
    /// The number of [`GroupItem`]s in the frame. `items` is their number in the whole stream.
    framed_items: usize,
    items: usize,
}

/// One step in the building of a stream's groups.
enum GroupItem<'a> {
    Group,
    Consumer(&'a ConsumerValue),
    Pending(StreamId, &'a PendingEntry),
}

impl StreamPlan {
    /// Returns a stream's frame of at most about `frame_bytes_max`, and the plan for the rest.
    pub(super) fn new(stream: &HeldValue, frame_bytes_max: usize) -> Result<(StreamValue, Self), String> {
        let (mut frame, mut plan, mut bytes) = (StreamValue::default(), Self::default(), 0);
        let mut items = GroupItems::default();
        visit_pieces(stream, |piece| {
            (plan.info, frame.deduplication) = (piece.info, piece.deduplication);
            frame.recorded.extend_from_slice(&piece.recorded);
            items.visit(piece, |group, item| {
                plan.items += 1;
                bytes += item.approximate_bytes(group);
                if bytes <= frame_bytes_max {
                    plan.framed_items += 1;
                    item.add_to(&mut frame.groups, group);
                }
                Ok::<_, String>(())
            })
        })?;
        // An attached Redis may check that no group has read more entries than were added.
        frame.info.entries_added = plan.info.entries_added;
        Ok((frame, plan))
    }

    /// Emits the commands that complete the frame under `key`.
    pub(super) fn emit_rest<E: From<String>>(
        &self,
        key: &[u8],
        stream: &HeldValue,
        emit: Emit<'_, E>,
    ) -> Result<(), E> {
        let gone = self.gone_ids(stream)?;
        let (mut placeholders, mut first_id, mut length) = (gone.iter().peekable(), None, 0u64);
        let placeholder = |id: &StreamId| to_command(&[b"XADD", key, &format_id(*id), b"", b""]);
        visit_pieces(stream, |piece| {
            for (id, fields) in &piece.entries {
                while let Some(earlier) = placeholders.next_if(|gone| *gone < id) {
                    emit(placeholder(earlier))?;
                }
                let fields = Fields::packed(fields).items().map(<[u8]>::to_vec);
                emit(command(b"XADD", key, std::iter::once(format_id(*id)).chain(fields)))?;
                (first_id, length) = (first_id.or(Some(*id)), length + 1);
            }
            Ok::<_, E>(())
        })?;
        placeholders.try_for_each(|id| emit(placeholder(id)))?;
        self.visit_unframed(stream, |group, item| emit(item.command(key, group)))?;
        // The placeholders before the first entry are trimmed, because XDEL would record them as deleted.
        let trimmed = gone.partition_point(|id| first_id.is_none_or(|first| *id < first));
        for ids in gone[trimmed..].chunks(DELETED_IDS_MAX) {
            emit(command(b"XDEL", key, ids.iter().copied().map(format_id)))?;
        }
        if trimmed > 0 {
            emit(to_command(&[b"XTRIM", key, b"MAXLEN", length.to_string().as_bytes()]))?;
        }
        let (last, deleted) = (format_id(self.info.last_id), format_id(self.info.max_deleted_id));
        let added = self.info.entries_added.to_string();
        emit(to_command(&[
            b"XSETID",
            key,
            &last,
            b"ENTRIESADDED",
            added.as_bytes(),
            b"MAXDELETEDID",
            &deleted,
        ]))
    }

    /// The ids of the pending entries outside the frame that the stream no longer has, in ascending order.
    fn gone_ids(&self, stream: &HeldValue) -> Result<Vec<StreamId>, String> {
        let (mut gone, mut sought) = (Vec::new(), OrdSet::new());
        let mut search = |sought: &mut OrdSet<StreamId>| {
            if !sought.is_empty() {
                visit_pieces(stream, |piece| {
                    piece.entries.iter().for_each(|(id, _)| _ = sought.remove(id));
                    Ok::<_, String>(())
                })?;
            }
            gone.extend(std::mem::take(sought));
            Ok::<_, String>(())
        };
        self.visit_unframed(stream, |_, item| {
            if let GroupItem::Pending(id, _) = item {
                sought.insert(id);
            }
            if sought.len() < SOUGHT_IDS_MAX { Ok(()) } else { search(&mut sought) }
        })?;
        search(&mut sought)?;
        gone.sort_unstable();
        gone.dedup();
        Ok(gone)
    }

    /// Calls `visit` with each item that isn't in the frame.
    fn visit_unframed<E: From<String>>(
        &self,
        stream: &HeldValue,
        mut visit: impl FnMut(&GroupValue, GroupItem<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        if self.framed_items == self.items {
            return Ok(());
        }
        let (mut items, mut count) = (GroupItems::default(), 0);
        visit_pieces(stream, |piece| {
            items.visit(piece, |group, item| {
                count += 1;
                if count > self.framed_items { visit(group, item) } else { Ok(()) }
            })
        })
    }
}

/// Lists the items of a large stream's consecutive pieces, without the groups and consumers that a piece
/// repeats.
#[derive(Default)]
struct GroupItems {
    group: Option<Vec<u8>>,
    consumers: OrdSet<Vec<u8>>,
}

impl GroupItems {
    fn visit<E>(
        &mut self,
        piece: &StreamValue,
        mut visit: impl FnMut(&GroupValue, GroupItem<'_>) -> Result<(), E>,
    ) -> Result<(), E> {
        for group in &piece.groups {
            if self.group.as_ref() != Some(&group.name) {
                *self = Self { group: Some(group.name.clone()), consumers: OrdSet::new() };
                visit(group, GroupItem::Group)?;
            }
            for consumer in group.consumers.iter().filter(|it| self.consumers.insert(it.name.clone())) {
                visit(group, GroupItem::Consumer(consumer))?;
            }
            group.pending.iter().try_for_each(|(id, entry)| visit(group, GroupItem::Pending(*id, entry)))?;
        }
        Ok(())
    }
}

impl GroupItem<'_> {
    fn approximate_bytes(&self, group: &GroupValue) -> usize {
        match self {
            Self::Group => group.name.len() + ELEMENT_BYTES,
            Self::Consumer(consumer) => consumer.name.len() + ELEMENT_BYTES,
            Self::Pending(..) => PENDING_BYTES,
        }
    }

    /// Adds this item of `group` to the `groups` of a frame, which have all earlier items.
    fn add_to(self, groups: &mut Vec<GroupValue>, group: &GroupValue) {
        match (self, groups.last_mut()) {
            (Self::Consumer(consumer), Some(last)) => last.consumers.push(consumer.clone()),
            (Self::Pending(id, entry), Some(last)) => last.pending.push((id, entry.clone())),
            _ => groups.push(GroupValue {
                name: group.name.clone(),
                info: group.info,
                ..GroupValue::default()
            }),
        }
    }

    /// The command that adds this item of `group` to the stream under `key`.
    fn command(self, key: &[u8], group: &GroupValue) -> Command {
        let name = &group.name;
        match self {
            Self::Group => {
                let mut create =
                    to_command(&[b"XGROUP", b"CREATE", key, name, &format_id(group.info.last_delivered)]);
                if let Some(read) = group.info.entries_read {
                    create.extend([b"ENTRIESREAD".to_vec(), read.to_string().into_bytes()]);
                }
                create
            }
            Self::Consumer(consumer) => {
                to_command(&[b"XGROUP", b"CREATECONSUMER", key, name, &consumer.name])
            }
            Self::Pending(id, PendingEntry { consumer, delivered_at, deliveries }) => {
                let (id, time, count) = (format_id(id), delivered_at.0.to_string(), deliveries.to_string());
                let mut command = match consumer {
                    Some(owner) => to_command(&[
                        b"XCLAIM",
                        key,
                        name,
                        owner,
                        b"0",
                        &id,
                        b"TIME",
                        time.as_bytes(),
                        b"JUSTID",
                    ]),
                    None => to_command(&[b"XNACK", key, name, b"FAIL", b"IDS", b"1", &id]),
                };
                command.extend(to_command(&[b"RETRYCOUNT", count.as_bytes(), b"FORCE"]));
                command
            }
        }
    }
}

fn visit_pieces<E: From<String>>(
    stream: &HeldValue,
    mut visit: impl FnMut(&StreamValue) -> Result<(), E>,
) -> Result<(), E> {
    stream.visit(|piece| if let Value::Stream(piece) = piece { visit(piece) } else { Ok(()) })
}

fn format_id(id: StreamId) -> Vec<u8> {
    format!("{}-{}", id.ms, id.sequence).into_bytes()
}
