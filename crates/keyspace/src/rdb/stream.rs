//! The RDB encoding of streams. Entries are stored in nodes. A node has a base id, to which the ids of its
//! entries are relative, and a listpack. The listpack begins with the field names of the first entry, so that
//! entries with the same fields needn't repeat them:
//!
//! ```text
//! node   := live, deleted, field count, fields…, 0, entries…
//! entry  := flags, ms delta, sequence delta, (values… | field count, (field, value)…),
//!           number of preceding elements in this entry
//! ```
//!
//! The stream's metadata, its consumer groups and its idempotent producers follow the nodes.

use super::listpack::{self, Element, Writer};
use super::read::{distinct, repeated};
use super::string::{read_number, read_owned, read_string, take_array, write_number, write_string};
use super::value::{ConsumerValue, GroupValue, RecordedMessage, StreamValue};
use super::{BadValue, types};
use base::UnixMillis;
use base::database::streams::{
    Deduplication, Fields, GroupInfo, PRODUCER_BYTES_MAX, PendingEntry, StreamId, StreamInfo,
};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

/// The most entries of a node, and its approximate size limit. Both are Redis's defaults.
const NODE_ENTRIES_MAX: usize = 100;
const NODE_BYTES_MAX: usize = 4096;

const DELETED: i64 = 1;
const SAME_FIELDS: i64 = 2;

/// The listpack elements before an entry's fields: the flags, and the two parts of the id.
const ENTRY_HEAD_ELEMENTS: usize = 3;

/// Expanding shared field names makes entries larger than their node. Growth beyond this factor is rejected
/// as malformed.
const GROWTH_MAX: usize = 256;

/// An unknown number or time: -1.
const UNKNOWN: u64 = u64::MAX;

/// The length of an id in a pending entries list.
pub(super) const ID_BYTES: usize = 16;

/// The ids of a group's pending entries, by their consumer.
pub(super) type Owners = BTreeMap<Option<Arc<[u8]>>, Vec<StreamId>>;

/// The number of a stream's entries so far, and their first and last id.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Extent {
    count: u64,
    first_id: Option<StreamId>,
    pub(super) last_id: Option<StreamId>,
}

impl Extent {
    /// Counts the next entries, whose ids must ascend.
    pub(super) fn add(&mut self, entries: &[(StreamId, Vec<u8>)]) -> Result<(), BadValue> {
        for (id, _) in entries {
            if self.last_id.replace(*id).is_some_and(|last| last >= *id) {
                return Err(BadValue::Malformed("a stream whose ids don't ascend"));
            }
            self.first_id.get_or_insert(*id);
            self.count += 1;
        }
        Ok(())
    }
}

/// Takes a stream from the front.
pub fn read(kind: u8, from: &mut &[u8]) -> Result<StreamValue, BadValue> {
    let (mut entries, mut extent) = (Vec::new(), Extent::default());
    for _ in 0..read_number(from)? {
        read_node(from, &mut entries)?;
    }
    extent.add(&entries)?;
    let info = read_counters(kind, extent, from)?;
    let groups = repeated(from, |from| read_group(kind, extent, info, from))?;
    check_groups(&groups)?;
    let mut stream = StreamValue { entries, info, groups, ..StreamValue::default() };
    if kind >= types::STREAM_4 {
        read_producers(&mut stream, from)?;
    }
    Ok(stream)
}

/// Takes the counters that follow the nodes, and checks them against the entries.
pub(super) fn read_counters(kind: u8, extent: Extent, from: &mut &[u8]) -> Result<StreamInfo, BadValue> {
    if read_number(from)? != extent.count {
        return Err(BadValue::Malformed("a stream whose entry count doesn't match its nodes"));
    }
    let mut info =
        StreamInfo { last_id: read_id(from)?, entries_added: extent.count, ..StreamInfo::default() };
    if extent.last_id.is_some_and(|id| id > info.last_id) {
        return Err(BadValue::Malformed("a stream with an entry above its last id"));
    }
    if kind != types::STREAM_1 {
        // The first id follows from the entries.
        read_id(from)?;
        info.max_deleted_id = read_id(from)?;
        info.entries_added = read_number(from)?;
    }
    Ok(info)
}

/// Fails if two groups have one name.
pub(super) fn check_groups(groups: &[GroupValue]) -> Result<(), BadValue> {
    let are_distinct = distinct(groups.iter().map(|group| group.name.as_slice()));
    if are_distinct { Ok(()) } else { Err(BadValue::Malformed("a stream with a group twice")) }
}

/// Reads the state of idempotent XADD.
pub(super) fn read_producers(stream: &mut StreamValue, from: &mut &[u8]) -> Result<(), BadValue> {
    let state = &mut stream.deduplication;
    (state.duration_s, state.messages_max) = (read_number(from)?, read_number(from)?);
    for _ in 0..read_number(from)? {
        let producer = read_owned(from)?;
        if producer.len() > PRODUCER_BYTES_MAX {
            return Err(BadValue::Malformed("a stream with a producer whose id is too long"));
        }
        for _ in 0..read_number(from)? {
            let (message, id) = (read_owned(from)?, read_id(from)?);
            stream.recorded.push(RecordedMessage { producer: producer.clone(), id, message });
        }
    }
    (state.added, state.duplicates) = (read_number(from)?, read_number(from)?);
    stream.recorded.sort_unstable_by(|one, other| one.key().cmp(&other.key()));
    if !stream.recorded.is_sorted_by(|one, next| one.key() < next.key()) {
        return Err(BadValue::Malformed("a stream with a message that is recorded twice"));
    }
    stream.recorded.sort_unstable();
    Ok(())
}

/// Appends the state of idempotent XADD.
pub(super) fn write_producers(to: &mut Vec<u8>, state: Deduplication, recorded: &[RecordedMessage]) {
    write_number(to, state.duration_s);
    write_number(to, state.messages_max);
    let producers = || recorded.chunk_by(|one, next| one.producer == next.producer);
    write_number(to, producers().count() as u64);
    for messages in producers() {
        write_string(to, &messages[0].producer);
        write_number(to, messages.len() as u64);
        for recorded in messages {
            write_string(to, &recorded.message);
            write_id(to, recorded.id);
        }
    }
    write_number(to, state.added);
    write_number(to, state.duplicates);
}

/// A cursor over listpack elements.
struct Elements<'a>(std::vec::IntoIter<Element<'a>>);

impl<'a> Elements<'a> {
    fn next(&mut self) -> Result<Element<'a>, BadValue> {
        self.0.next().ok_or(BadValue::Malformed("a stream with a truncated node"))
    }

    fn integer(&mut self) -> Result<i64, BadValue> {
        self.next()?.integer().ok_or(BadValue::Malformed("a stream with bytes where a number should be"))
    }

    fn count(&mut self) -> Result<usize, BadValue> {
        usize::try_from(self.integer()?).map_err(|_| BadValue::Malformed("a stream with a count below zero"))
    }

    /// Appends the next element to `packed`, and deducts the appended bytes from `budget`.
    fn pack(&mut self, packed: &mut Vec<u8>, budget: &mut usize) -> Result<(), BadValue> {
        pack(self.next()?, packed, budget)
    }

    fn is_at_end(&self) -> bool {
        self.0.as_slice().is_empty()
    }
}

fn pack(element: Element<'_>, packed: &mut Vec<u8>, budget: &mut usize) -> Result<(), BadValue> {
    let before = packed.len();
    match element {
        Element::Bytes(bytes) => pack_item(bytes, packed),
        Element::Integer(integer) => pack_item(integer.to_string().as_bytes(), packed),
    }
    *budget = budget
        .checked_sub(packed.len() - before)
        .ok_or(BadValue::Malformed("a stream with entries that are too long for their node"))?;
    Ok(())
}

fn pack_item(item: &[u8], packed: &mut Vec<u8>) {
    // Strings are bounded far below 4 GiB.
    packed.extend_from_slice(&(item.len() as u32).to_le_bytes());
    packed.extend_from_slice(item);
}

/// Takes a node from the front, and appends its entries.
pub(super) fn read_node(from: &mut &[u8], entries: &mut Vec<(StreamId, Vec<u8>)>) -> Result<(), BadValue> {
    let base = read_string(from)?.as_ref().try_into().map(|id| id_of(&id));
    let base = base.map_err(|_| BadValue::Malformed("a stream with an invalid node id"))?;
    let packed = read_string(from)?;
    let mut elements = Elements(listpack::read(&packed)?.into_iter());
    let mut budget = packed.len().saturating_mul(GROWTH_MAX);
    let (live, deleted, count) = (elements.count()?, elements.count()?, elements.count()?);
    let mut fields = Vec::new();
    for _ in 0..count {
        fields.push(elements.next()?);
    }
    if elements.integer()? != 0 {
        return Err(BadValue::Malformed("a stream with a node whose fields don't end"));
    }
    let (before, mut skipped) = (entries.len(), 0);
    while !elements.is_at_end() {
        match read_entry(base, &fields, &mut elements, &mut budget)? {
            Some(entry) => entries.push(entry),
            None => skipped += 1,
        }
    }
    if (entries.len() - before, skipped) != (live, deleted) {
        return Err(BadValue::Malformed("a stream with a node whose count doesn't match its header"));
    }
    Ok(())
}

/// An upper bound on the memory of a node's shared field names after decoding, when every entry has its own
/// copy of them. `None` if the node is malformed.
pub(super) fn repeated_name_bytes(node: &[u8]) -> Option<usize> {
    let mut elements = Elements(listpack::read(node).ok()?.into_iter());
    let (live, _deleted, count) = (elements.count().ok()?, elements.count().ok()?, elements.count().ok()?);
    let mut names = Vec::new();
    for _ in 0..count {
        pack_item(&elements.next().ok()?.to_bytes(), &mut names);
    }
    Some(live.saturating_mul(names.len()).min(node.len().saturating_mul(GROWTH_MAX)))
}

/// Reads an entry of a node. Returns `None` if the entry is marked as deleted.
fn read_entry(
    base: StreamId,
    shared: &[Element<'_>],
    elements: &mut Elements<'_>,
    budget: &mut usize,
) -> Result<Option<(StreamId, Vec<u8>)>, BadValue> {
    let flags = elements.integer()?;
    // Both parts of the id are deltas from the node's id, and may wrap.
    let ms = base.ms.wrapping_add(elements.integer()? as u64);
    let sequence = base.sequence.wrapping_add(elements.integer()? as u64);
    let mut packed = Vec::new();
    let count = if flags & SAME_FIELDS != 0 {
        for &field in shared {
            pack(field, &mut packed, budget)?;
            elements.pack(&mut packed, budget)?;
        }
        ENTRY_HEAD_ELEMENTS + shared.len()
    } else {
        let count = elements.count()?;
        for _ in 0..count {
            elements.pack(&mut packed, budget)?;
            elements.pack(&mut packed, budget)?;
        }
        ENTRY_HEAD_ELEMENTS + 1 + 2 * count
    };
    if elements.count()? != count {
        return Err(BadValue::Malformed("a stream with an entry that can't be walked backwards"));
    }
    if flags & DELETED != 0 {
        return Ok(None);
    }
    if packed.is_empty() {
        return Err(BadValue::Malformed("a stream with an entry without fields"));
    }
    packed.shrink_to_fit();
    Ok(Some((StreamId { ms, sequence }, packed)))
}

/// Takes a group from the front.
pub(super) fn read_group(
    kind: u8,
    extent: Extent,
    info: StreamInfo,
    from: &mut &[u8],
) -> Result<GroupValue, BadValue> {
    let name = read_owned(from)?;
    let last_delivered = read_id(from)?;
    let entries_read = match kind {
        types::STREAM_1 => entries_read_by(last_delivered, extent, info),
        _ => Some(read_number(from)?).filter(|&read| i64::try_from(read).is_ok()),
    };
    // The group's pending entries list (PEL) has no consumer names. Each consumer lists its ids afterwards.
    let mut pel = BTreeMap::new();
    for _ in 0..read_number(from)? {
        let id = id_of(&take_array(from)?);
        let (delivered_at, deliveries) = (read_time(from)?.unwrap_or(UnixMillis(0)), read_number(from)?);
        let entry = PendingEntry { consumer: None, delivered_at, deliveries };
        if pel.insert(id, (false, entry)).is_some() {
            return Err(BadValue::Malformed("a stream with an entry that is pending twice"));
        }
    }
    let consumers = repeated(from, |from| read_consumer(kind, &mut pel, from))?;
    if kind >= types::STREAM_5 {
        // The entries that XNACK has released.
        read_consumer_pel(None, &mut pel, from)?;
    }
    if !distinct(consumers.iter().map(|consumer| consumer.name.as_slice())) {
        return Err(BadValue::Malformed("a stream with a consumer twice"));
    }
    if pel.values().any(|(assigned, _)| !assigned) {
        return Err(BadValue::Malformed("a stream with a pending entry without a consumer"));
    }
    let pending = pel.into_iter().map(|(id, (_, entry))| (id, entry)).collect();
    Ok(GroupValue { name, info: GroupInfo { last_delivered, entries_read }, consumers, pending })
}

fn read_consumer(
    kind: u8,
    pel: &mut BTreeMap<StreamId, (bool, PendingEntry)>,
    from: &mut &[u8],
) -> Result<ConsumerValue, BadValue> {
    let name = read_owned(from)?;
    let seen_at = read_time(from)?.unwrap_or(UnixMillis(0));
    let active_at = if kind >= types::STREAM_3 { read_time(from)? } else { Some(seen_at) };
    read_consumer_pel(Some(&name), pel, from)?;
    Ok(ConsumerValue { name, seen_at, active_at })
}

/// Reads a consumer's pending ids and assigns them to it.
fn read_consumer_pel(
    consumer: Option<&[u8]>,
    pel: &mut BTreeMap<StreamId, (bool, PendingEntry)>,
    from: &mut &[u8],
) -> Result<(), BadValue> {
    let consumer = consumer.map(Arc::<[u8]>::from);
    for _ in 0..read_number(from)? {
        match pel.entry(id_of(&take_array(from)?)) {
            Entry::Occupied(mut entry) if !entry.get().0 => {
                let (assigned, pending) = entry.get_mut();
                *assigned = true;
                pending.consumer = consumer.clone();
            }
            _ => {
                return Err(BadValue::Malformed(
                    "a stream with a consumer's id that isn't pending in its group",
                ));
            }
        }
    }
    Ok(())
}

/// Derives a group's `entries_read` from its last delivered id, where that is possible.
fn entries_read_by(id: StreamId, extent: Extent, info: StreamInfo) -> Option<u64> {
    let StreamInfo { last_id, entries_added, .. } = info;
    if id == last_id || (extent.count == 0 && id < last_id) {
        return Some(entries_added);
    }
    let (first, count) = (extent.first_id.unwrap_or_default(), extent.count);
    match id.cmp(&first) {
        _ if id > last_id => None,
        std::cmp::Ordering::Less => Some(entries_added.saturating_sub(count)),
        std::cmp::Ordering::Equal => Some(entries_added.saturating_sub(count) + 1),
        std::cmp::Ordering::Greater => None,
    }
}

/// Decodes an id that is stored as big-endian milliseconds and sequence number.
fn id_of(bytes: &[u8; 16]) -> StreamId {
    let both = u128::from_be_bytes(*bytes);
    StreamId { ms: (both >> 64) as u64, sequence: both as u64 }
}

fn id_bytes(id: StreamId) -> [u8; 16] {
    (u128::from(id.ms) << 64 | u128::from(id.sequence)).to_be_bytes()
}

fn read_id(from: &mut &[u8]) -> Result<StreamId, BadValue> {
    Ok(StreamId { ms: read_number(from)?, sequence: read_number(from)? })
}

fn write_id(to: &mut Vec<u8>, id: StreamId) {
    write_number(to, id.ms);
    write_number(to, id.sequence);
}

/// Reads a time in milliseconds. A negative time gives `None`.
fn read_time(from: &mut &[u8]) -> Result<Option<UnixMillis>, BadValue> {
    let ms = i64::from_le_bytes(take_array(from)?);
    Ok(u64::try_from(ms).ok().map(UnixMillis))
}

/// Appends a stream of type `kind`, and returns `kind`. The types before `STREAM_5` lose the producers. They
/// store released entries under a consumer with an empty name, from which the entries can still be claimed.
///
/// # Panics
/// If a pending entry refers to an unknown consumer.
pub fn write(to: &mut Vec<u8>, stream: &StreamValue, kind: u8) -> u8 {
    write_number(to, nodes_of(&stream.entries).count() as u64);
    write_nodes(to, &stream.entries);
    write_counters(to, stream.entries.len() as u64, stream.first_id(), stream.info);
    write_number(to, stream.groups.len() as u64);
    for group in &stream.groups {
        let mut owners = Owners::new();
        write_group_head(to, group, group.pending.len() as u64);
        write_pending(to, group, kind, &mut owners);
        write_consumers(to, &group.consumers, kind, owners);
    }
    if kind == types::STREAM_5 {
        write_producers(to, stream.deduplication, &stream.recorded);
    }
    kind
}

/// Appends entries as nodes, without the number of nodes.
pub(super) fn write_nodes(to: &mut Vec<u8>, entries: &[(StreamId, Vec<u8>)]) {
    for node in nodes_of(entries) {
        let (base, _) = node[0];
        write_string(to, &id_bytes(base));
        write_string(to, &write_node(base, node));
    }
}

/// Appends the counters that follow the nodes.
pub(super) fn write_counters(to: &mut Vec<u8>, length: u64, first_id: StreamId, info: StreamInfo) {
    write_number(to, length);
    write_id(to, info.last_id);
    write_id(to, first_id);
    write_id(to, info.max_deleted_id);
    write_number(to, info.entries_added);
}

/// Divides entries into nodes. No node is empty.
pub(super) fn nodes_of(mut entries: &[(StreamId, Vec<u8>)]) -> impl Iterator<Item = &[(StreamId, Vec<u8>)]> {
    std::iter::from_fn(move || entries.split_off(..node_len(entries)))
}

/// The number of entries for the next node, at least one. Their size in memory approximates their size in the
/// listpack.
fn node_len(entries: &[(StreamId, Vec<u8>)]) -> usize {
    let mut bytes = 0;
    let fitting = entries.iter().take(NODE_ENTRIES_MAX).take_while(|(_, fields)| {
        bytes += fields.len();
        bytes <= NODE_BYTES_MAX
    });
    fitting.count().max(1)
}

/// Encodes a node with at least one entry.
fn write_node(base: StreamId, entries: &[(StreamId, Vec<u8>)]) -> Vec<u8> {
    let fields_of = |packed| Fields::packed(packed).items().step_by(2);
    let shared = entries.first().map_or(&[][..], |(_, packed)| packed);
    let shared_len = fields_of(shared).count();
    let mut node = Writer::new();
    node.push_integer(entries.len() as i64);
    node.push_integer(0);
    node.push_integer(shared_len as i64);
    fields_of(shared).for_each(|field| node.push(field));
    node.push_integer(0);
    for (id, packed) in entries {
        let same = fields_of(packed).eq(fields_of(shared));
        node.push_integer(if same { SAME_FIELDS } else { 0 });
        node.push_integer(id.ms.wrapping_sub(base.ms) as i64);
        node.push_integer(id.sequence.wrapping_sub(base.sequence) as i64);
        let elements = if same {
            Fields::packed(packed).items().skip(1).step_by(2).for_each(|value| node.push(value));
            shared_len
        } else {
            let count = fields_of(packed).count();
            node.push_integer(count as i64);
            Fields::packed(packed).items().for_each(|item| node.push(item));
            1 + 2 * count
        };
        node.push_integer((ENTRY_HEAD_ELEMENTS + elements) as i64);
    }
    node.finish()
}

/// Appends everything before a group's pending entries. `pending` is the number of these entries.
pub(super) fn write_group_head(to: &mut Vec<u8>, group: &GroupValue, pending: u64) {
    write_string(to, &group.name);
    write_id(to, group.info.last_delivered);
    write_number(to, group.info.entries_read.unwrap_or(UNKNOWN));
    write_number(to, pending);
}

/// Appends pending entries, and adds their ids to `owners`.
pub(super) fn write_pending(to: &mut Vec<u8>, group: &GroupValue, kind: u8, owners: &mut Owners) {
    let releaser = (kind != types::STREAM_5).then(Arc::default);
    for (id, pending) in &group.pending {
        to.extend_from_slice(&id_bytes(*id));
        to.extend_from_slice(&pending.delivered_at.0.to_le_bytes());
        write_number(to, pending.deliveries);
        let owner = if pending.consumer.is_some() { &pending.consumer } else { &releaser };
        match owners.get_mut(owner) {
            Some(ids) => ids.push(*id),
            None => _ = owners.insert(owner.clone(), vec![*id]),
        }
    }
}

/// Ends a group with its consumers, each with the ids that it owns.
pub(super) fn write_consumers(to: &mut Vec<u8>, consumers: &[ConsumerValue], kind: u8, mut owners: Owners) {
    let unnamed = ConsumerValue { name: Vec::new(), seen_at: UnixMillis(0), active_at: None };
    let lacks_unnamed = owners.contains_key(&Some(Arc::default()))
        && consumers.iter().all(|consumer| !consumer.name.is_empty());
    let write_ids = |to: &mut Vec<u8>, ids: Option<Vec<StreamId>>| {
        write_number(to, ids.as_ref().map_or(0, Vec::len) as u64);
        ids.into_iter().flatten().for_each(|id| to.extend_from_slice(&id_bytes(id)));
    };
    write_number(to, consumers.len() as u64 + u64::from(lacks_unnamed));
    for consumer in lacks_unnamed.then_some(&unnamed).into_iter().chain(consumers) {
        write_string(to, &consumer.name);
        to.extend_from_slice(&consumer.seen_at.0.to_le_bytes());
        if kind >= types::STREAM_3 {
            to.extend_from_slice(&consumer.active_at.map_or(UNKNOWN, |at| at.0).to_le_bytes());
        }
        write_ids(to, owners.remove(&Some(consumer.name[..].into())));
    }
    if kind == types::STREAM_5 {
        write_ids(to, owners.remove(&None));
    }
    base::invariant!("a pending entry belongs to a consumer of its group", owners.is_empty());
}
