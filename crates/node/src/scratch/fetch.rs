//! What keys hold, from the leaders of their shards: the first half of a command over several shards. A question names keys, and how much
//! of each; the answer of a shard is of one moment. A leader on the same node shares the values themselves; one elsewhere writes them down.

use crate::op::{BadBatch, Wanted, What, byte, put_slice, put_varint, slice, varint};
use base::database::{Database, Kind};
use base::{DatabaseId, UnixMillis};
use bytes::Bytes;
use keyspace::{Shared, View};

/// The most memory that may be copied of the values which one command reads over several shards, or a script: what other nodes send of them,
/// and strings.
pub const SCRATCH_BYTES_MAX: u64 = 64 << 20;

/// The error where that isn't enough.
pub fn too_large() -> Bytes {
    Bytes::from(format!(
        "-ERR not executed: more than {SCRATCH_BYTES_MAX} bytes of the values that it reads would have to be copied (scratch-bytes-max): \
         strings are, and all of which this node has no copy that is up to date. Send it to the node that leads the shards of its keys (CLUSTER SLOTS names it); a \
         plain command has no such limit where its keys share a {{tag}}\r\n"
    ))
}

/// What a shard says of one key.
#[derive(Clone, Debug)]
pub struct Fetched {
    /// Its database.
    pub database: DatabaseId,
    /// The key.
    pub key: Bytes,
    /// The shard revision of its last change; 0 if it isn't there; `CHANGING` if it is just being changed.
    pub version: u64,
    /// What it holds, if it is there and that was asked.
    pub content: Option<Content>,
}

/// What a key holds.
#[derive(Clone, Debug)]
pub struct Content {
    /// The type.
    pub kind: Kind,
    /// When the key expires.
    pub expires_at: Option<UnixMillis>,
    /// Until when nothing of it expires.
    pub lives_until: Option<UnixMillis>,
    /// The value; `None` if only its shape was asked for.
    pub value: Option<Value>,
}

/// A value on its way to a scratch.
#[derive(Clone, Debug)]
pub enum Value {
    /// From a leader on this node.
    Shared(Shared),
    /// From another node, as `rdb::write_typed` writes it.
    Written(Bytes),
}

impl Value {
    /// How many bytes of memory were copied for it.
    pub fn copied_bytes(&self) -> u64 {
        match self {
            Value::Shared(shared) => shared.copied_bytes(),
            Value::Written(bytes) => bytes.len() as u64,
        }
    }
}

/// A shard's answer: when, and what to each question.
#[derive(Clone, Debug)]
pub struct Answer {
    /// The shard's time.
    pub time: UnixMillis,
    /// In the order of the questions.
    pub keys: Vec<Fetched>,
}

/// A shard's answer about a key, whose version is known.
pub fn look(db: &mut View<'_>, wanted: &Wanted<'_>, version: u64) -> Fetched {
    let Wanted { database, key, what } = *wanted;
    let content = db.kind(key).filter(|_| what != What::Version).map(|kind| {
        db.touch(key);
        let value = if what == What::Value { db.share(key).map(Value::Shared) } else { None };
        let (expires_at, lives_until) = (db.expires_at(key).flatten(), db.lives_until(key));
        Content { kind, expires_at, lives_until, value }
    });
    Fetched { database, key: Bytes::copy_from_slice(key), version, content }
}

impl Answer {
    /// As it travels to another node; nothing if that is more than anybody may fetch.
    pub fn write(&self) -> Option<Vec<u8>> {
        let mut to = self.time.0.to_le_bytes().to_vec();
        let mut bytes = 0;
        for fetched in &self.keys {
            put_varint(&mut to, fetched.version);
            let Some(content) = &fetched.content else {
                to.push(NOTHING);
                continue;
            };
            to.push(content.kind as u8 + 1);
            let maybe = |at: Option<UnixMillis>| at.map_or(0, |at| at.0.saturating_add(1));
            put_varint(&mut to, maybe(content.expires_at));
            put_varint(&mut to, maybe(content.lives_until));
            match &content.value {
                Some(Value::Shared(shared)) => {
                    bytes += shared.memory_bytes();
                    if bytes > SCRATCH_BYTES_MAX {
                        return None;
                    }
                    put_slice(&mut to, &shared.typed());
                }
                Some(Value::Written(bytes)) => put_slice(&mut to, bytes),
                None => {}
            }
        }
        Some(to)
    }
}

const NOTHING: u8 = 0;

/// Reads a shard's answer to these questions.
pub fn read<'q>(
    answer: &Bytes,
    questions: impl IntoIterator<Item = &'q (DatabaseId, Bytes, What)>,
) -> Result<Answer, BadBatch> {
    let mut rest = &answer[..];
    let (time, after) = rest.split_first_chunk::<8>().ok_or(BadBatch("a shard's time"))?;
    rest = after;
    let mut keys = Vec::new();
    for (database, key, what) in questions {
        let version = varint(&mut rest)?;
        let content = match byte(&mut rest)? {
            NOTHING => None,
            kind => {
                let kind = kind_of(kind - 1).ok_or(BadBatch("a type of value"))?;
                let maybe = |number: u64| number.checked_sub(1).map(UnixMillis);
                let (expires_at, lives_until) = (maybe(varint(&mut rest)?), maybe(varint(&mut rest)?));
                let value = match what {
                    What::Value => Some(Value::Written(answer.slice_ref(slice(&mut rest)?))),
                    What::Shape | What::Version => None,
                };
                Some(Content { kind, expires_at, lives_until, value })
            }
        };
        keys.push(Fetched { database: *database, key: key.clone(), version, content });
    }
    if rest.is_empty() {
        Ok(Answer { time: UnixMillis(u64::from_le_bytes(*time)), keys })
    } else {
        Err(BadBatch("the end"))
    }
}

fn kind_of(code: u8) -> Option<Kind> {
    [Kind::String, Kind::List, Kind::Set, Kind::Hash, Kind::SortedSet, Kind::Stream]
        .into_iter()
        .find(|kind| *kind as u8 == code)
}
