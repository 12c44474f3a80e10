//! The mutations that make up a write set. Each records one call that a command made to change a workspace.
//! The mutations depend on the values that were read, so they travel with the versions of those values.
//!
//! The format is specified in `docs/formats/operations.md` and pinned by golden tests. Mutations are
//! validated when applied: a mutation that doesn't match the state of its key is a no-op on every replica.

use crate::op::{BadBatch, slice};
use base::compact::{byte, put_slice, put_varint, varint};
use base::database::filters::FilterEdit;
use base::database::streams::{ConsumerInfo, DeduplicationEdit, Fields, GroupInfo, PendingEntry, StreamInfo};
use base::database::{EventClass, Expiry, StreamId};
use base::{DatabaseId, UnixMillis};

pub mod edits;
#[cfg(test)]
mod tests;

/// One call of a mutator.
#[derive(Clone, Debug, PartialEq)]
pub struct Mutation<'a> {
    /// The database of the key.
    pub database: DatabaseId,
    /// The key.
    pub key: &'a [u8],
    /// The change to the key.
    pub action: Action<'a>,
}

/// A change to a key, named after the mutators of [`base::database`], or a keyspace event for it.
#[derive(Clone, Debug, PartialEq)]
pub enum Action<'a> {
    /// Stores a value of any type, as [`keyspace::rdb::write_typed`] writes it.
    Put { value: &'a [u8], expires_at: Option<UnixMillis> },
    /// Stores a string.
    PutString { value: &'a [u8], expiry: Expiry },
    /// Overwrites a part of a string.
    Splice { offset: u64, part: &'a [u8] },
    /// Like `Splice`, but writes only the bits that are set in `mask`, which is as long as `part`.
    SetBits { offset: u64, part: &'a [u8], mask: &'a [u8] },
    /// Deletes the key.
    Remove,
    /// Sets or clears the key's expiry.
    SetExpiry { at: Option<UnixMillis> },
    /// Sets the key's LRU/LFU data.
    SetUsage { idle_ms: Option<u64>, frequency: Option<u8> },
    /// Moves the value to another key of the shard.
    Rename { to: &'a [u8] },
    /// Copies the value to another key of the shard, possibly in another database.
    Copy { into: DatabaseId, to: &'a [u8] },
    /// Inserts elements into a list.
    ListInsert { at: u64, elements: Vec<&'a [u8]> },
    /// Removes elements from a list.
    ListRemove { from: u64, count: u64 },
    /// Replaces an element of a list.
    ListReplace { at: u64, element: &'a [u8] },
    /// Adds members to a set.
    SetAdd { members: Vec<&'a [u8]> },
    /// Removes members from a set.
    SetRemove { members: Vec<&'a [u8]> },
    /// Sets fields of a hash.
    HashSet { fields: Vec<(&'a [u8], &'a [u8])>, expiry: Expiry },
    /// Removes fields from a hash.
    HashRemove { fields: Vec<&'a [u8]> },
    /// Sets or clears the expiry of a hash field.
    HashSetExpiry { field: &'a [u8], at: Option<UnixMillis> },
    /// Sets the scores of sorted set members.
    SortedSetPut { members: Vec<(&'a [u8], f64)> },
    /// Removes members from a sorted set.
    SortedSetRemove { members: Vec<&'a [u8]> },
    /// Creates an empty stream.
    StreamCreate,
    /// Appends a stream entry, with its fields packed.
    StreamAppend { id: StreamId, fields: Fields<'a> },
    /// Deletes stream entries.
    StreamRemove { ids: Vec<StreamId> },
    /// Deletes the oldest entries of a stream.
    StreamTrim { count: u64 },
    /// Sets a stream's metadata.
    StreamSetInfo { info: StreamInfo },
    /// Creates or updates a consumer group.
    GroupPut { group: &'a [u8], info: GroupInfo },
    /// Deletes a consumer group.
    GroupRemove { group: &'a [u8] },
    /// Creates or updates a consumer. The stream maintains its pending count.
    ConsumerPut { group: &'a [u8], consumer: &'a [u8], info: ConsumerInfo },
    /// Deletes a consumer.
    ConsumerRemove { group: &'a [u8], consumer: &'a [u8] },
    /// Adds or updates an entry of the pending entries list.
    PendingPut { group: &'a [u8], id: StreamId, pending: PendingEntry },
    /// Acknowledges a pending entry.
    PendingRemove { group: &'a [u8], id: StreamId },
    /// Stores the result of incrementing a string.
    AddToString { sum: &'a [u8] },
    /// Stores the result of incrementing a hash field.
    HashAdd { field: &'a [u8], sum: &'a [u8] },
    /// Stores the result of incrementing a member's score.
    SortedSetAdd { member: &'a [u8], sum: f64 },
    /// Changes the state of idempotent XADD.
    StreamDeduplicate { edit: DeduplicationEdit<'a> },
    /// Changes a document. The edit stays encoded, so that its values are parsed only when it is applied.
    DocumentEdit { edit: &'a [u8] },
    /// Creates or changes a filter.
    FilterEdit { edit: FilterEdit<'a> },
    /// Emits a keyspace event. Only class `Fields` has fields.
    Notify { class: EventClass, event: &'a str, fields: Vec<&'a [u8]> },
}

impl<'a> Mutation<'a> {
    /// Whether the mutation sets an expiry time.
    pub fn sets_expiry(&self) -> bool {
        matches!(
            self.action,
            Action::Put { expires_at: Some(_), .. }
                | Action::PutString { expiry: Expiry::At(_), .. }
                | Action::HashSet { expiry: Expiry::At(_), .. }
                | Action::SetExpiry { at: Some(_) }
                | Action::HashSetExpiry { at: Some(_), .. }
        )
    }

    /// The number of values or elements that the mutation may add. That is 0 for a removal.
    pub(crate) fn stored_elements(&self) -> usize {
        match &self.action {
            Action::Remove
            | Action::SetExpiry { .. }
            | Action::SetUsage { .. }
            | Action::ListRemove { .. }
            | Action::SetRemove { .. }
            | Action::HashRemove { .. }
            | Action::HashSetExpiry { .. }
            | Action::SortedSetRemove { .. }
            | Action::StreamRemove { .. }
            | Action::StreamTrim { .. }
            | Action::StreamSetInfo { .. }
            | Action::GroupRemove { .. }
            | Action::ConsumerRemove { .. }
            | Action::PendingRemove { .. }
            | Action::Notify { .. } => 0,
            Action::ListInsert { elements, .. } | Action::SetAdd { members: elements } => elements.len(),
            Action::HashSet { fields, .. } => fields.len(),
            Action::SortedSetPut { members } => members.len(),
            _ => 1,
        }
    }

    /// Whether the mutation replaces its key completely, so that the key's earlier state doesn't matter.
    pub(super) fn overwrites(&self) -> bool {
        match self.action {
            Action::Put { .. } | Action::Remove => true,
            Action::PutString { expiry, .. } => expiry != Expiry::Keep,
            _ => false,
        }
    }

    /// The keys that the mutation changes, each with its database. A keyspace event changes no key.
    pub fn written_keys(&self) -> impl Iterator<Item = (DatabaseId, &'a [u8])> + use<'a> {
        let own = (!matches!(self.action, Action::Notify { .. } | Action::Copy { .. }))
            .then_some((self.database, self.key));
        let other = match self.action {
            Action::Rename { to } => Some((self.database, to)),
            Action::Copy { into, to } => Some((into, to)),
            _ => None,
        };
        own.into_iter().chain(other)
    }

    /// Decodes one mutation from the front of `rest`.
    pub fn decode(rest: &mut &'a [u8]) -> Result<Self, BadBatch> {
        let database = DatabaseId(varint(rest)?);
        let key = slice(rest)?;
        Ok(Self { database, key, action: Action::decode(rest)? })
    }

    /// Appends the encoded mutation.
    pub fn encode(&self, to: &mut Vec<u8>) {
        put_varint(to, self.database.0);
        put_slice(to, self.key);
        self.action.encode(to);
    }
}

impl<'a> Action<'a> {
    fn encode(&self, to: &mut Vec<u8>) {
        match self {
            Action::Put { .. }
            | Action::PutString { .. }
            | Action::Splice { .. }
            | Action::SetBits { .. }
            | Action::Remove
            | Action::SetExpiry { .. }
            | Action::SetUsage { .. }
            | Action::Rename { .. }
            | Action::Copy { .. }
            | Action::AddToString { .. }
            | Action::Notify { .. } => self.encode_generic(to),
            Action::ListInsert { at, elements } => {
                to.push(9);
                put_varint(to, *at);
                put_slices(to, elements);
            }
            Action::ListRemove { from, count } => {
                to.push(10);
                put_varint(to, *from);
                put_varint(to, *count);
            }
            Action::ListReplace { at, element } => {
                to.push(11);
                put_varint(to, *at);
                put_slice(to, element);
            }
            Action::SetAdd { members } => {
                to.push(12);
                put_slices(to, members);
            }
            Action::SetRemove { members } => {
                to.push(13);
                put_slices(to, members);
            }
            Action::HashSet { fields, expiry } => {
                to.push(14);
                put_expiry(to, *expiry);
                put_varint(to, fields.len() as u64);
                for (field, value) in fields {
                    put_slice(to, field);
                    put_slice(to, value);
                }
            }
            Action::HashRemove { fields } => {
                to.push(15);
                put_slices(to, fields);
            }
            Action::HashSetExpiry { field, at } => {
                to.push(16);
                put_slice(to, field);
                put_optional(to, at.map(|at| at.0));
            }
            Action::SortedSetPut { members } => {
                to.push(17);
                put_varint(to, members.len() as u64);
                for (member, score) in members {
                    put_slice(to, member);
                    to.extend_from_slice(&score.to_bits().to_le_bytes());
                }
            }
            Action::SortedSetRemove { members } => {
                to.push(18);
                put_slices(to, members);
            }
            Action::HashAdd { field, sum } => {
                to.push(32);
                put_slice(to, field);
                put_slice(to, sum);
            }
            Action::SortedSetAdd { member, sum } => {
                to.push(33);
                put_slice(to, member);
                to.extend_from_slice(&sum.to_bits().to_le_bytes());
            }
            Action::DocumentEdit { edit } => {
                to.push(36);
                put_slice(to, edit);
            }
            Action::FilterEdit { edit } => {
                to.push(37);
                edits::put_of_filter(to, edit);
            }
            _ => self.encode_of_stream(to),
        }
    }

    fn encode_generic(&self, to: &mut Vec<u8>) {
        match self {
            Action::Put { value, expires_at } => {
                to.push(1);
                put_optional(to, expires_at.map(|at| at.0));
                put_slice(to, value);
            }
            Action::PutString { value, expiry } => {
                to.push(2);
                put_expiry(to, *expiry);
                put_slice(to, value);
            }
            Action::Splice { offset, part } => {
                to.push(3);
                put_varint(to, *offset);
                put_slice(to, part);
            }
            Action::SetBits { offset, part, mask } => {
                to.push(38);
                put_varint(to, *offset);
                put_slice(to, part);
                put_slice(to, mask);
            }
            Action::Remove => to.push(4),
            Action::SetExpiry { at } => {
                to.push(5);
                put_optional(to, at.map(|at| at.0));
            }
            Action::SetUsage { idle_ms, frequency } => {
                to.push(6);
                put_optional(to, *idle_ms);
                put_optional(to, frequency.map(u64::from));
            }
            Action::Rename { to: key } => {
                to.push(7);
                put_slice(to, key);
            }
            Action::Copy { into, to: key } => {
                to.push(8);
                put_varint(to, into.0);
                put_slice(to, key);
            }
            Action::AddToString { sum } => {
                to.push(31);
                put_slice(to, sum);
            }
            Action::Notify { class, event, fields } => {
                to.push(30);
                put_varint(to, u64::from(*class as u32));
                put_slice(to, event.as_bytes());
                if *class == EventClass::Fields {
                    put_slices(to, fields);
                }
            }
            _ => unreachable!("the other actions are specific to one value type"),
        }
    }

    fn encode_of_stream(&self, to: &mut Vec<u8>) {
        match self {
            Action::StreamCreate => to.push(19),
            Action::StreamAppend { id, fields } => {
                to.push(20);
                put_id(to, *id);
                put_slice(to, &fields.bytes());
            }
            Action::StreamRemove { ids } => {
                to.push(21);
                put_varint(to, ids.len() as u64);
                ids.iter().for_each(|id| put_id(to, *id));
            }
            Action::StreamTrim { count } => {
                to.push(22);
                put_varint(to, *count);
            }
            Action::StreamSetInfo { info } => {
                to.push(23);
                put_id(to, info.last_id);
                put_id(to, info.max_deleted_id);
                put_varint(to, info.entries_added);
            }
            Action::GroupPut { group, info } => {
                to.push(24);
                put_slice(to, group);
                put_id(to, info.last_delivered);
                put_optional(to, info.entries_read);
            }
            Action::GroupRemove { group } => {
                to.push(25);
                put_slice(to, group);
            }
            Action::ConsumerPut { group, consumer, info } => {
                to.push(26);
                put_slice(to, group);
                put_slice(to, consumer);
                put_varint(to, info.seen_at.0);
                put_optional(to, info.active_at.map(|at| at.0));
            }
            Action::ConsumerRemove { group, consumer } => {
                to.push(27);
                put_slice(to, group);
                put_slice(to, consumer);
            }
            Action::PendingPut { group, id, pending } => {
                to.push(if pending.consumer.is_some() { 28 } else { 34 });
                put_slice(to, group);
                put_id(to, *id);
                pending.consumer.iter().for_each(|consumer| put_slice(to, consumer));
                put_varint(to, pending.delivered_at.0);
                put_varint(to, pending.deliveries);
            }
            Action::PendingRemove { group, id } => {
                to.push(29);
                put_slice(to, group);
                put_id(to, *id);
            }
            Action::StreamDeduplicate { edit } => {
                to.push(35);
                edits::put_of_producers(to, edit);
            }
            _ => unreachable!("the other actions don't concern streams"),
        }
    }

    fn decode(rest: &mut &'a [u8]) -> Result<Self, BadBatch> {
        Ok(match byte(rest)? {
            1 => Action::Put { expires_at: optional(rest)?.map(UnixMillis), value: slice(rest)? },
            2 => Action::PutString { expiry: expiry(rest)?, value: slice(rest)? },
            3 => Action::Splice { offset: varint(rest)?, part: slice(rest)? },
            4 => Action::Remove,
            5 => Action::SetExpiry { at: optional(rest)?.map(UnixMillis) },
            6 => {
                let idle_ms = optional(rest)?;
                let frequency = optional(rest)?.map(u8::try_from).transpose();
                Action::SetUsage { idle_ms, frequency: frequency.map_err(|_| BadBatch("a frequency"))? }
            }
            7 => Action::Rename { to: slice(rest)? },
            8 => Action::Copy { into: DatabaseId(varint(rest)?), to: slice(rest)? },
            9 => Action::ListInsert { at: varint(rest)?, elements: slices(rest)? },
            10 => Action::ListRemove { from: varint(rest)?, count: varint(rest)? },
            11 => Action::ListReplace { at: varint(rest)?, element: slice(rest)? },
            12 => Action::SetAdd { members: slices(rest)? },
            13 => Action::SetRemove { members: slices(rest)? },
            14 => Action::HashSet {
                expiry: expiry(rest)?,
                fields: many(rest, |rest| Ok((slice(rest)?, slice(rest)?)))?,
            },
            15 => Action::HashRemove { fields: slices(rest)? },
            16 => Action::HashSetExpiry { field: slice(rest)?, at: optional(rest)?.map(UnixMillis) },
            17 => Action::SortedSetPut { members: many(rest, |rest| Ok((slice(rest)?, score(rest)?)))? },
            18 => Action::SortedSetRemove { members: slices(rest)? },
            30 => {
                let class = u32::try_from(varint(rest)?).ok().and_then(EventClass::of_bit);
                let class = class.ok_or(BadBatch("a class of events"))?;
                let event = std::str::from_utf8(slice(rest)?).map_err(|_| BadBatch("an event's name"))?;
                let fields = if class == EventClass::Fields { slices(rest)? } else { Vec::new() };
                Action::Notify { class, event, fields }
            }
            31 => Action::AddToString { sum: slice(rest)? },
            32 => Action::HashAdd { field: slice(rest)?, sum: slice(rest)? },
            33 => Action::SortedSetAdd { member: slice(rest)?, sum: score(rest)? },
            36 => Action::DocumentEdit { edit: slice(rest)? },
            37 => Action::FilterEdit { edit: edits::of_filter(rest)? },
            38 => Action::SetBits { offset: varint(rest)?, part: slice(rest)?, mask: slice(rest)? },
            kind => Self::decode_of_stream(kind, rest)?,
        })
    }

    fn decode_of_stream(kind: u8, rest: &mut &'a [u8]) -> Result<Self, BadBatch> {
        Ok(match kind {
            19 => Action::StreamCreate,
            20 => Action::StreamAppend { id: id(rest)?, fields: Fields::packed(slice(rest)?) },
            21 => Action::StreamRemove { ids: many(rest, id)? },
            22 => Action::StreamTrim { count: varint(rest)? },
            23 => {
                let (last_id, max_deleted_id) = (id(rest)?, id(rest)?);
                let info = StreamInfo { last_id, max_deleted_id, entries_added: varint(rest)? };
                Action::StreamSetInfo { info }
            }
            24 => {
                let group = slice(rest)?;
                let info = GroupInfo { last_delivered: id(rest)?, entries_read: optional(rest)? };
                Action::GroupPut { group, info }
            }
            25 => Action::GroupRemove { group: slice(rest)? },
            26 => {
                let (group, consumer) = (slice(rest)?, slice(rest)?);
                let seen_at = UnixMillis(varint(rest)?);
                let active_at = optional(rest)?.map(UnixMillis);
                Action::ConsumerPut { group, consumer, info: ConsumerInfo { seen_at, active_at, pending: 0 } }
            }
            27 => Action::ConsumerRemove { group: slice(rest)?, consumer: slice(rest)? },
            28 | 34 => {
                let (group, id) = (slice(rest)?, id(rest)?);
                let consumer = if kind == 28 { Some(slice(rest)?.into()) } else { None };
                let delivered_at = UnixMillis(varint(rest)?);
                let pending = PendingEntry { consumer, delivered_at, deliveries: varint(rest)? };
                Action::PendingPut { group, id, pending }
            }
            29 => Action::PendingRemove { group: slice(rest)?, id: id(rest)? },
            35 => Action::StreamDeduplicate { edit: edits::of_producers(rest)? },
            _ => return Err(BadBatch("an effect's kind")),
        })
    }
}

fn put_slices(to: &mut Vec<u8>, slices: &[&[u8]]) {
    put_varint(to, slices.len() as u64);
    slices.iter().for_each(|slice| put_slice(to, slice));
}

fn put_id(to: &mut Vec<u8>, id: StreamId) {
    put_varint(to, id.ms);
    put_varint(to, id.sequence);
}

/// Encodes `None` as 0 and a number as itself plus one. The two greatest numbers collide, but no time is that
/// late.
fn put_optional(to: &mut Vec<u8>, number: Option<u64>) {
    put_varint(to, number.map_or(0, |number| number.saturating_add(1)));
}

/// Encodes `Keep` as 0, `Clear` as 1, and a time as itself plus two.
fn put_expiry(to: &mut Vec<u8>, expiry: Expiry) {
    put_varint(
        to,
        match expiry {
            Expiry::Keep => 0,
            Expiry::Clear => 1,
            Expiry::At(at) => at.0.saturating_add(2),
        },
    );
}

fn many<'a, T>(
    rest: &mut &'a [u8],
    mut one: impl FnMut(&mut &'a [u8]) -> Result<T, BadBatch>,
) -> Result<Vec<T>, BadBatch> {
    let count = varint(rest)?;
    let mut all = Vec::new();
    for _ in 0..count {
        all.push(one(rest)?);
    }
    Ok(all)
}

fn slices<'a>(rest: &mut &'a [u8]) -> Result<Vec<&'a [u8]>, BadBatch> {
    many(rest, slice)
}

fn optional(rest: &mut &[u8]) -> Result<Option<u64>, BadBatch> {
    Ok(varint(rest)?.checked_sub(1))
}

fn expiry(rest: &mut &[u8]) -> Result<Expiry, BadBatch> {
    Ok(match varint(rest)? {
        0 => Expiry::Keep,
        1 => Expiry::Clear,
        at => Expiry::At(UnixMillis(at - 2)),
    })
}

fn id(rest: &mut &[u8]) -> Result<StreamId, BadBatch> {
    Ok(StreamId { ms: varint(rest)?, sequence: varint(rest)? })
}

fn score(rest: &mut &[u8]) -> Result<f64, BadBatch> {
    let (bits, after) = rest.split_first_chunk::<8>().ok_or(BadBatch("a score"))?;
    *rest = after;
    let score = f64::from_bits(u64::from_le_bytes(*bits));
    if score.is_nan() { Err(BadBatch("a score that is no number")) } else { Ok(score) }
}
