//! Turns a key into the commands that restore it on a node.
//!
//! Most keys are one RESTORE. A value that is too large for one write is assembled in chunks under a staging
//! key in the same slot, and renamed when it is complete, so no client sees a partial value even if the
//! import is interrupted.

use base::UnixMillis;
use base::database::documents::Node;
use base::database::streams::{Fields, StreamId};
use keyspace::rdb::file::Key;
use keyspace::rdb::{Checksum, FilterPart, HashField, StreamValue, Value, write_dump};
use std::collections::{BTreeMap, BTreeSet};

/// Larger values are sent in chunks of about this size, far below a node's limit for one write.
const CHUNK_BYTES: usize = 8 << 20;
/// The approximate overhead per element.
const ELEMENT_BYTES: usize = 16;
/// How many bytes of assembly commands are pipelined before their replies are read.
const PIPELINE_BYTES: usize = 256 << 10;
/// One XDEL removes at most this many placeholders.
const DELETED_IDS_MAX: usize = 4096;

/// A command's name and arguments.
pub type Command = Vec<Vec<u8>>;

/// The commands that restore one key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestorePlan {
    /// A RESTORE of the key, or of its staging key if the value is chunked.
    pub first: Command,
    /// For a chunked value, the remaining commands, ending with the rename.
    pub rest: Vec<Command>,
}

/// The TTL of a staging key in milliseconds, so that an interrupted import leaves nothing behind for good.
const STAGING_TTL_MS: &[u8] = b"86400000";

/// The staging key for `key`: deterministic, and in the same slot.
pub fn staging_key(key: &[u8]) -> Vec<u8> {
    let mut checksum = Checksum::default();
    checksum.update(key);
    let (sum, slot) = (checksum.finish(), base::slot_of(key));
    let mut names = (0u64..).map(|number| format!("sihai-import:{sum:016x}:{number}").into_bytes());
    names.find(|name| base::slot_of(name) == slot).expect("every slot has names without end")
}

impl RestorePlan {
    /// Plans the restore of `key`. With `replace`, an existing key is overwritten.
    pub fn new(key: &Key, replace: bool) -> Self {
        if approximate_bytes(&key.value) > CHUNK_BYTES {
            return Self::chunked(key, replace);
        }
        let mut command = to_command(&[b"RESTORE", &key.key]);
        command.push(key.expires_at.map_or(0, absolute_ttl).to_string().into_bytes());
        command.push(write_dump(&key.value));
        command.push(b"ABSTTL".to_vec());
        if replace {
            command.push(b"REPLACE".to_vec());
        }
        command.extend(eviction_options(key));
        Self { first: command, rest: Vec::new() }
    }

    fn chunked(key: &Key, replace: bool) -> Self {
        let name = staging_key(&key.key);
        let (first, chunks) = split_value(&name, &key.value, CHUNK_BYTES);
        let mut command = to_command(&[b"RESTORE", &name, STAGING_TTL_MS, &write_dump(&first), b"REPLACE"]);
        command.extend(eviction_options(key));
        // Check first, so that a large value isn't sent in vain.
        let mut rest = if replace { Vec::new() } else { vec![to_command(&[b"EXISTS", &key.key])] };
        rest.extend(chunks);
        rest.push(match key.expires_at {
            Some(at) => to_command(&[b"PEXPIREAT", &name, absolute_ttl(at).to_string().as_bytes()]),
            None => to_command(&[b"PERSIST", &name]),
        });
        rest.push(to_command(&[if replace { b"RENAME" } else { b"RENAMENX" }, &name, &key.key]));
        Self { first: command, rest }
    }
}

/// Splits assembly commands into pipelines. The existence check and the rename are sent alone, after all
/// earlier commands have succeeded.
pub fn pipelines(commands: &[Command]) -> impl Iterator<Item = &[Command]> {
    let is_barrier = |command: &Command| matches!(&command[0][..], b"EXISTS" | b"RENAME" | b"RENAMENX");
    let between = commands.chunk_by(move |one, next| !is_barrier(one) && !is_barrier(next));
    between.flat_map(|run| groups(run, PIPELINE_BYTES, |command| command.iter().map(Vec::len).sum()))
}

/// The key's LRU or LFU data, as options of RESTORE.
fn eviction_options(key: &Key) -> Command {
    match (key.idle_s, key.frequency) {
        (Some(idle_s), _) => {
            vec![b"IDLETIME".to_vec(), idle_s.min(i64::MAX as u64).to_string().into_bytes()]
        }
        (None, Some(frequency)) => vec![b"FREQ".to_vec(), frequency.to_string().into_bytes()],
        (None, None) => Vec::new(),
    }
}

/// The expiry time as RESTORE takes it: at least 1, since 0 means no expiry.
fn absolute_ttl(at: UnixMillis) -> u64 {
    at.0.clamp(1, i64::MAX as u64)
}

/// Builds a command from borrowed arguments.
pub fn to_command(args: &[&[u8]]) -> Command {
    args.iter().map(|arg| arg.to_vec()).collect()
}

/// The approximate size of a value.
pub fn approximate_bytes(value: &Value) -> usize {
    let sum = |lengths: &mut dyn Iterator<Item = usize>| lengths.map(|length| length + ELEMENT_BYTES).sum();
    match value {
        Value::String(bytes) => bytes.len(),
        Value::List(elements) | Value::Set(elements) => sum(&mut elements.iter().map(Vec::len)),
        Value::Hash(fields) => sum(&mut fields.iter().map(|field| field.field.len() + field.value.len())),
        Value::SortedSet(members) => sum(&mut members.iter().map(|(member, _)| member.len())),
        Value::Stream(stream) => {
            let pending: usize = stream.groups.iter().map(|group| group.pending.len() * 64).sum();
            let entries: usize = sum(&mut stream.entries.iter().map(|(_, fields)| fields.len()));
            entries + pending
        }
        Value::Json(document) => document.size() as usize,
        Value::Bloom(filter) => filter.bits.len(),
    }
}

/// The length of a value's longest element, which can't be split into chunks.
pub fn longest_element(value: &Value) -> usize {
    let longest = match value {
        Value::String(_) | Value::Bloom(_) => None,
        Value::Json(document) => Some(document.size() as usize),
        Value::List(elements) | Value::Set(elements) => elements.iter().map(Vec::len).max(),
        Value::Hash(fields) => fields.iter().map(|field| field.field.len() + field.value.len()).max(),
        Value::SortedSet(members) => members.iter().map(|(member, _)| member.len()).max(),
        Value::Stream(stream) => stream.entries.iter().map(|(_, fields)| fields.len()).max(),
    };
    longest.unwrap_or(0)
}

/// Splits a value into its first chunk and the commands that add the rest.
fn split_value(key: &[u8], value: &Value, chunk_bytes: usize) -> (Value, Vec<Command>) {
    match value {
        Value::String(bytes) => {
            let mut chunks = bytes.chunks(chunk_bytes);
            let first = Value::String(chunks.next().unwrap_or_default().to_vec());
            (first, chunks.map(|chunk| to_command(&[b"APPEND", key, chunk])).collect())
        }
        Value::List(elements) => {
            let mut groups = groups(elements, chunk_bytes, Vec::len);
            let first = Value::List(groups.next().unwrap_or_default().to_vec());
            (first, groups.map(|group| command(b"RPUSH", key, group.iter().cloned())).collect())
        }
        Value::Set(members) => {
            let mut groups = groups(members, chunk_bytes, Vec::len);
            let first = Value::Set(groups.next().unwrap_or_default().to_vec());
            (first, groups.map(|group| command(b"SADD", key, group.iter().cloned())).collect())
        }
        Value::SortedSet(members) => {
            let mut groups = groups(members, chunk_bytes, |(member, _)| member.len());
            let first = Value::SortedSet(groups.next().unwrap_or_default().to_vec());
            let scored = |(member, score): &(Vec<u8>, f64)| [format_score(*score), member.clone()];
            let adds = groups.map(|group| command(b"ZADD", key, group.iter().flat_map(scored)));
            (first, adds.collect())
        }
        Value::Hash(fields) => {
            let mut groups = groups(fields, chunk_bytes, |field| field.field.len() + field.value.len());
            let first = Value::Hash(groups.next().unwrap_or_default().to_vec());
            (first, groups.flat_map(|group| hash_commands(key, group)).collect())
        }
        Value::Stream(stream) => split_stream(key, stream, chunk_bytes),
        Value::Json(_) => (value.clone(), Vec::new()),
        Value::Bloom(FilterPart { info, offset, bits }) => {
            let first = Value::Bloom(FilterPart { info: info.clone(), offset: 0, bits: Vec::new() });
            // A chunk's cursor is one more than the offset of its end.
            let mut cursor = offset + 1;
            let load = |chunk: &[u8]| {
                cursor += chunk.len() as u64;
                to_command(&[b"BF.LOADCHUNK", key, cursor.to_string().as_bytes(), chunk])
            };
            (first, bits.chunks(chunk_bytes).map(load).collect())
        }
    }
}

/// Formats a score so that a server parses it back exactly.
fn format_score(score: f64) -> Vec<u8> {
    if score.is_infinite() {
        return if score > 0.0 { b"inf".to_vec() } else { b"-inf".to_vec() };
    }
    format!("{score:e}").into_bytes()
}

fn command(name: &[u8], key: &[u8], arguments: impl Iterator<Item = Vec<u8>>) -> Command {
    [name.to_vec(), key.to_vec()].into_iter().chain(arguments).collect()
}

fn hash_commands(key: &[u8], fields: &[HashField]) -> Vec<Command> {
    let pairs = fields.iter().flat_map(|field| [field.field.clone(), field.value.clone()]);
    let mut commands = vec![command(b"HSET", key, pairs)];
    let mut due: BTreeMap<UnixMillis, Vec<&HashField>> = BTreeMap::new();
    for field in fields {
        if let Some(at) = field.expires_at {
            due.entry(at).or_default().push(field);
        }
    }
    for (at, fields) in due {
        let mut args = to_command(&[
            b"HPEXPIREAT",
            key,
            at.0.to_string().as_bytes(),
            b"FIELDS",
            fields.len().to_string().as_bytes(),
        ]);
        args.extend(fields.into_iter().map(|field| field.field.clone()));
        commands.push(args);
    }
    commands
}

/// A stream is built in the order of its ids, and its counters are set at the end.
///
/// XCLAIM can make only an existing entry pending. So a pending entry that was trimmed or deleted is added as
/// a placeholder, claimed, and removed again.
fn split_stream(key: &[u8], stream: &StreamValue, chunk_bytes: usize) -> (Value, Vec<Command>) {
    let pending = stream.groups.iter().flat_map(|group| &group.pending).map(|(id, _)| *id);
    let gone: BTreeSet<StreamId> =
        pending.filter(|id| stream.entries.binary_search_by_key(id, |(id, _)| *id).is_err()).collect();
    let placeholder = Fields::pack(&[b"", b""]);
    let mut all: Vec<(StreamId, &[u8])> =
        stream.entries.iter().map(|(id, fields)| (*id, &fields[..])).collect();
    all.extend(gone.iter().map(|id| (*id, &placeholder[..])));
    all.sort_by_key(|(id, _)| *id);
    let mut groups = groups(&all, chunk_bytes, |(_, fields)| fields.len());
    let entries: Vec<_> =
        groups.next().unwrap_or_default().iter().map(|(id, fields)| (*id, fields.to_vec())).collect();
    let mut info = stream.info;
    if let Some((last, _)) = entries.last() {
        info.last_id = *last;
        info.entries_added = entries.len() as u64;
        info.max_deleted_id = Default::default();
    }
    let first = {
        let (deduplication, recorded) = (stream.deduplication, stream.recorded.clone());
        Value::Stream(StreamValue { entries, info, groups: Vec::new(), deduplication, recorded })
    };
    let id = |id: StreamId| format!("{}-{}", id.ms, id.sequence).into_bytes();
    let mut rest = Vec::new();
    for (at, fields) in groups.flatten() {
        let fields = Fields::packed(fields).items().map(<[u8]>::to_vec);
        rest.push(command(b"XADD", key, std::iter::once(id(*at)).chain(fields)));
    }
    for group in &stream.groups {
        let mut create =
            to_command(&[b"XGROUP", b"CREATE", key, &group.name, &id(group.info.last_delivered)]);
        if let Some(read) = group.info.entries_read {
            create.extend([b"ENTRIESREAD".to_vec(), read.to_string().into_bytes()]);
        }
        rest.push(create);
        for consumer in &group.consumers {
            rest.push(to_command(&[b"XGROUP", b"CREATECONSUMER", key, &group.name, &consumer.name]));
        }
        for (at, pending) in &group.pending {
            let time = pending.delivered_at.0.to_string();
            let count = pending.deliveries.to_string();
            let Some(consumer) = &pending.consumer else {
                let release = to_command(&[b"XNACK", key, &group.name, b"FAIL", b"IDS", b"1", &id(*at)]);
                rest.push([release, to_command(&[b"RETRYCOUNT", count.as_bytes(), b"FORCE"])].concat());
                continue;
            };
            let mut claim = to_command(&[b"XCLAIM", key, &group.name, consumer, b"0", &id(*at)]);
            claim.extend(to_command(&[
                b"TIME",
                time.as_bytes(),
                b"RETRYCOUNT",
                count.as_bytes(),
                b"FORCE",
                b"JUSTID",
            ]));
            rest.push(claim);
        }
    }
    // Those before the first entry are trimmed, because XDEL would record them as deleted.
    let inner: Vec<StreamId> = match stream.entries.first() {
        Some((first, _)) => gone.range(first..).copied().collect(),
        None => Vec::new(),
    };
    rest.extend(inner.chunks(DELETED_IDS_MAX).map(|ids| command(b"XDEL", key, ids.iter().map(|at| id(*at)))));
    if inner.len() < gone.len() {
        rest.push(to_command(&[b"XTRIM", key, b"MAXLEN", stream.entries.len().to_string().as_bytes()]));
    }
    let StreamValue { info, .. } = stream;
    let (last, deleted) = (id(info.last_id), id(info.max_deleted_id));
    let added = info.entries_added.to_string();
    rest.push(to_command(&[
        b"XSETID",
        key,
        &last,
        b"ENTRIESADDED",
        added.as_bytes(),
        b"MAXDELETEDID",
        &deleted,
    ]));
    (first, rest)
}

/// Splits elements into non-empty groups of about `chunk_bytes`.
fn groups<T>(
    elements: &[T],
    chunk_bytes: usize,
    length: impl Fn(&T) -> usize + Clone,
) -> impl Iterator<Item = &[T]> {
    let mut rest = elements;
    std::iter::from_fn(move || {
        let mut bytes = 0;
        let count = rest
            .iter()
            .take_while(|element| {
                let before = bytes;
                bytes += length(element) + ELEMENT_BYTES;
                before == 0 || bytes <= chunk_bytes
            })
            .count();
        let (group, behind) = rest.split_at(count);
        rest = behind;
        (!group.is_empty()).then_some(group)
    })
}

#[cfg(test)]
mod tests;
