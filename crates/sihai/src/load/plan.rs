//! Turns a key into the commands that restore it on a node.
//!
//! Most keys are one RESTORE. A value that is too large for one write is assembled in chunks under a staging
//! key in the same slot, and renamed when it is complete, so no client sees a partial value even if the
//! import is interrupted. A value is assembled under its own name only if an available database refuses an
//! append or the rename for lack of memory.

use super::held::{ELEMENT_BYTES, HeldValue, WHOLE_BYTES_MAX, longest_element};
use base::database::Kind;
use base::{OrdMap, UnixMillis};
use keyspace::rdb::file::Key;
use keyspace::rdb::{Checksum, FilterPart, HashField, Outline, Value, seal, write_dump, write_typed};
use std::fmt::NumBuffer;
use std::ops::RangeInclusive;
use streams::StreamPlan;

mod documents;
mod streams;
mod strings;

/// A large value is sent in chunks of at most about this size, which a node with a small memory cap still
/// takes.
pub(crate) const CHUNK_BYTES: usize = 512 << 10;

/// A command's name and arguments.
pub type Command = Vec<Vec<u8>>;

/// A callback that takes the next command, and can stop its caller with an error.
pub type Emit<'a, E> = &'a mut dyn FnMut(Command) -> Result<(), E>;

/// The commands that restore one key.
#[derive(Debug)]
pub struct RestorePlan<'a> {
    first: FirstCommand<'a>,
    /// The remaining commands of a chunked value.
    pub assembly: Option<Box<Assembly<'a>>>,
}

#[derive(Debug)]
enum FirstCommand<'a> {
    /// A RESTORE of the whole value, which is encoded only when it is sent.
    Whole { key: &'a Key<HeldValue>, value: &'a Value, replace: bool },
    /// The command that resets the staging key of a chunked value.
    Staging(Command),
}

/// The commands that complete a staging key. They are generated as they are sent.
#[derive(Debug)]
pub struct Assembly<'a> {
    /// The staging key.
    pub name: Vec<u8>,
    key: &'a Key<HeldValue>,
    replace: bool,
    chunk_bytes: usize,
    stream: Option<StreamPlan>,
    /// Whether the plan's first command has written the first chunk. Otherwise it has deleted the key.
    has_first_chunk: bool,
}

/// A command that returns the length of a staging key, and the replies that show the key to be complete.
#[derive(Debug, PartialEq, Eq)]
pub struct LengthCheck {
    /// The command.
    pub command: Command,
    /// The right lengths. Only a hash has several, since its fields may expire meanwhile.
    pub lengths: RangeInclusive<u64>,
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

impl<'a> RestorePlan<'a> {
    /// Plans the restore of `key`. With `replace`, an existing key is overwritten.
    pub fn new(key: &'a Key<HeldValue>, replace: bool) -> Result<Self, String> {
        let value = match &key.value {
            HeldValue::Whole(value) if key.value.approximate_bytes() <= WHOLE_BYTES_MAX => value,
            _ => {
                return Self::chunked(
                    key,
                    staging_key(&key.key),
                    replace,
                    CHUNK_BYTES,
                    streams::FRAME_BYTES_MAX,
                );
            }
        };
        Ok(Self { first: FirstCommand::Whole { key, value, replace }, assembly: None })
    }

    /// A RESTORE of the key. If the value is chunked, the command that resets its staging key.
    pub fn first(&self) -> Command {
        self.with_first(&mut Vec::new(), to_command)
    }

    /// Passes the arguments of [`RestorePlan::first`] to `take`, without an allocation for each argument. The
    /// caller can reuse `dump`, the buffer for the value, for many keys.
    pub fn with_first<T>(&self, dump: &mut Vec<u8>, take: impl FnOnce(&[&[u8]]) -> T) -> T {
        let (key, value, replace) = match &self.first {
            FirstCommand::Whole { key, value, replace } => (key, value, *replace),
            FirstCommand::Staging(command) => {
                return take(&Vec::from_iter(command.iter().map(Vec::as_slice)));
            }
        };
        dump.clear();
        write_typed(dump, value);
        *dump = seal(std::mem::take(dump));
        let (mut digits, eviction) = (NumBuffer::new(), eviction_options(key));
        let ttl = key.expires_at.map_or(0, absolute_ttl).format_into(&mut digits);
        let mut args: Vec<&[u8]> = Vec::with_capacity(6 + eviction.len());
        args.extend_from_slice(&[b"RESTORE", &key.key, ttl.as_bytes(), dump, b"ABSTTL"]);
        if replace {
            args.push(b"REPLACE");
        }
        args.extend(eviction.iter().map(Vec::as_slice));
        take(&args)
    }

    /// All commands at once, for a caller that can't act on their replies one by one.
    pub fn into_commands(self) -> Result<Vec<Command>, String> {
        let mut commands = vec![self.first()];
        if let Some(assembly) = self.assembly {
            assembly.emit_chunks(&mut |command| {
                commands.push(command);
                Ok::<_, String>(())
            })?;
            commands.extend([assembly.expiry(), assembly.rename()]);
        }
        Ok(commands)
    }

    fn chunked(
        key: &'a Key<HeldValue>,
        name: Vec<u8>,
        replace: bool,
        chunk_bytes: usize,
        frame_bytes: usize,
    ) -> Result<Self, String> {
        let (first, stream) = match &key.value {
            value if value.kind() == Kind::Stream => {
                let (frame, plan) = StreamPlan::new(value, frame_bytes)?;
                (Value::Stream(frame), Some(plan))
            }
            HeldValue::Whole(Value::Json(document)) => (Value::Json(documents::first_chunk(document)), None),
            value => (first_chunk(value.first_piece()?, chunk_bytes), None),
        };
        // Under a memory cap, RESTORE has a lower limit on elements than commands such as HSET. So a first
        // chunk with a long element isn't sent by RESTORE.
        let has_first_chunk = first.kind() == Kind::Json || longest_element(&first) <= chunk_bytes;
        let command = if has_first_chunk {
            let restore = to_command(&[b"RESTORE", &name, STAGING_TTL_MS, &write_dump(&first), b"REPLACE"]);
            restore.into_iter().chain(eviction_options(key)).collect()
        } else {
            to_command(&[b"DEL", &name])
        };
        let assembly = Assembly { name, key, replace, chunk_bytes, stream, has_first_chunk };
        Ok(Self { first: FirstCommand::Staging(command), assembly: Some(Box::new(assembly)) })
    }
}

impl<'a> Assembly<'a> {
    /// The plan that assembles the value under its own name, which makes the key its own staging key.
    pub fn plan_in_place(&self) -> Result<RestorePlan<'a>, String> {
        RestorePlan::chunked(self.key, self.key.key.clone(), true, self.chunk_bytes, streams::FRAME_BYTES_MAX)
    }

    /// Whether the value is a string.
    pub fn is_string(&self) -> bool {
        self.key.value.kind() == Kind::String
    }

    /// Emits the bytes of one SET that writes a string under its own name.
    pub fn emit_set<E: From<String>>(&self, emit: &mut dyn FnMut(&[u8]) -> Result<(), E>) -> Result<(), E> {
        strings::emit_set(self.key, emit)
    }

    /// Emits the commands that add everything after the first chunk, and returns the check of the result.
    ///
    /// If the staging key is evicted or deleted meanwhile, the next command creates it again, and only the
    /// length check notices the loss. Filters and documents need no check, since their commands fail without
    /// the key.
    pub fn emit_chunks<E: From<String>>(&self, emit: Emit<'_, E>) -> Result<Option<LengthCheck>, E> {
        let (mut outline, mut expiring, mut skipped) =
            (Outline::default(), 0, usize::from(self.has_first_chunk));
        // A staging key that its first chunk creates gets its TTL directly afterwards.
        let mut ttl = (!self.has_first_chunk).then(|| to_command(&[b"PEXPIRE", &self.name, STAGING_TTL_MS]));
        let emit: Emit<'_, E> =
            &mut |command| [command].into_iter().chain(ttl.take()).try_for_each(&mut *emit);
        self.key.value.visit(|piece| {
            let offset = outline.length();
            outline.add(piece);
            if let Value::Hash(fields) = piece {
                expiring += fields.iter().filter(|field| field.expires_at.is_some()).count() as u64;
            }
            let skipped = std::mem::take(&mut skipped);
            match piece {
                Value::String(bytes) if self.name == self.key.key => {
                    let chunks = (offset..).step_by(self.chunk_bytes).zip(bytes.chunks(self.chunk_bytes));
                    chunks
                        .skip(skipped)
                        .try_for_each(|(offset, chunk)| strings::emit_bits(&self.name, offset, chunk, emit))
                }
                _ => emit_piece(&self.name, piece, self.chunk_bytes, skipped, emit),
            }
        })?;
        if let Some(stream) = &self.stream {
            stream.emit_rest(&self.name, &self.key.value, emit)?;
        }
        let name: &[u8] = match self.key.value.kind() {
            Kind::String => b"STRLEN",
            Kind::List => b"LLEN",
            Kind::Set => b"SCARD",
            Kind::Hash => b"HLEN",
            Kind::SortedSet => b"ZCARD",
            Kind::Stream => b"XLEN",
            Kind::Json | Kind::Bloom => return Ok(None),
        };
        let lengths = outline.length() - expiring..=outline.length();
        Ok(Some(LengthCheck { command: to_command(&[name, &self.name]), lengths }))
    }

    /// The command that gives the complete staging key the TTL of the key.
    pub fn expiry(&self) -> Command {
        match self.key.expires_at {
            Some(at) => to_command(&[b"PEXPIREAT", &self.name, absolute_ttl(at).to_string().as_bytes()]),
            None => to_command(&[b"PERSIST", &self.name]),
        }
    }

    /// The last command, which must be sent only after all others have succeeded.
    pub fn rename(&self) -> Command {
        to_command(&[if self.replace { b"RENAME" } else { b"RENAMENX" }, &self.name, &self.key.key])
    }
}

/// The key's LRU or LFU data, as options of RESTORE.
fn eviction_options(key: &Key<HeldValue>) -> Command {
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

/// The chunk with which a value other than a stream begins, from the value's first piece.
fn first_chunk(mut piece: Value, chunk_bytes: usize) -> Value {
    fn keep_first<T>(elements: &mut Vec<T>, chunk_bytes: usize, length: fn(&T) -> usize) {
        let count = groups(elements, chunk_bytes, length).next().map_or(0, <[T]>::len);
        elements.truncate(count);
    }
    match &mut piece {
        Value::String(bytes) => bytes.truncate(chunk_bytes),
        Value::List(elements) | Value::Set(elements) => keep_first(elements, chunk_bytes, Vec::len),
        Value::SortedSet(members) => keep_first(members, chunk_bytes, scored_bytes),
        Value::Hash(fields) => keep_first(fields, chunk_bytes, field_bytes),
        Value::Bloom(filter) => filter.bits.clear(),
        Value::Stream(_) | Value::Json(_) => {}
    }
    piece
}

/// Emits the commands that add a piece of a value other than a stream, without its first `skipped` chunks.
fn emit_piece<E>(
    key: &[u8],
    piece: &Value,
    chunk_bytes: usize,
    skipped: usize,
    emit: Emit<'_, E>,
) -> Result<(), E> {
    match piece {
        Value::String(bytes) => {
            bytes.chunks(chunk_bytes).skip(skipped).try_for_each(|it| emit(to_command(&[b"APPEND", key, it])))
        }
        Value::List(elements) | Value::Set(elements) => {
            let name: &[u8] = if piece.kind() == Kind::List { b"RPUSH" } else { b"SADD" };
            let mut groups = groups(elements, chunk_bytes, Vec::len).skip(skipped);
            groups.try_for_each(|group| emit(command(name, key, group.iter().cloned())))
        }
        Value::SortedSet(members) => {
            let scored = |(member, score): &(Vec<u8>, f64)| [format_score(*score), member.clone()];
            let mut groups = groups(members, chunk_bytes, scored_bytes).skip(skipped);
            groups.try_for_each(|group| emit(command(b"ZADD", key, group.iter().flat_map(scored))))
        }
        Value::Hash(fields) => {
            let groups = groups(fields, chunk_bytes, field_bytes).skip(skipped);
            groups.flat_map(|group| hash_commands(key, group)).try_for_each(emit)
        }
        // The first chunk of a filter has no bits, so none are skipped.
        Value::Bloom(FilterPart { offset, bits, .. }) => {
            // A chunk's cursor is one more than the offset of its end.
            let mut cursor = offset + 1;
            bits.chunks(chunk_bytes).try_for_each(|chunk| {
                cursor += chunk.len() as u64;
                emit(to_command(&[b"BF.LOADCHUNK", key, cursor.to_string().as_bytes(), chunk]))
            })
        }
        Value::Json(document) => documents::emit_children(key, (b"$", document), chunk_bytes, emit),
        Value::Stream(_) => Ok(()),
    }
}

fn scored_bytes((member, _): &(Vec<u8>, f64)) -> usize {
    member.len()
}

fn field_bytes(field: &HashField) -> usize {
    field.field.len() + field.value.len()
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
    let mut due: OrdMap<UnixMillis, Vec<&HashField>> = OrdMap::new();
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
