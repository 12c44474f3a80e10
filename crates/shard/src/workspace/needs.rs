//! The keys and answers that a workspace lacks to run a command. The workspace gets them at once from this
//! node's `Replicas`, or later as `Supplies`.

use crate::StateMachine;
use crate::lock_set::DatabaseKey;
use crate::op::{FetchKey, FetchLevel};
use crate::workspace::read_set::FetchedKey;
use base::{DatabaseId, GroupId, OrdMap, OrdSet, UnixMillis};
use bytes::Bytes;
use resp::Protocol;
use std::cell::RefMut;

/// This node's replicas, while a workspace runs on the engine's thread.
pub trait Replicas: std::fmt::Debug {
    /// The local replica of `group`, if this node has a replica that may be read. The replica may be behind.
    fn machine(&self, group: GroupId) -> Option<RefMut<'_, StateMachine>>;

    /// Whether the local replica of `group` is its leader.
    fn leads(&self, group: GroupId) -> bool;

    /// Prefetches keys into the CPU cache.
    fn prefetch(&self, keys: &mut dyn Iterator<Item = (GroupId, DatabaseId, &[u8])>);

    /// Reads a key from the local replica of `group`. `None` if this node has no replica that can answer. The
    /// replica may be behind, so the key's version must be validated.
    fn peek(&self, group: GroupId, wanted: FetchKey<'_>, now: UnixMillis) -> Option<FetchedKey> {
        self.machine(group)?.peek(wanted, now)
    }
}

/// The keys and answers that an execution must be given before it can have a result.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Needs {
    /// The keys, and how much of each key is needed.
    pub keys: OrdMap<DatabaseKey, FetchLevel>,
    /// The questions.
    pub questions: OrdSet<Question>,
}

/// A request for a result that a workspace can't compute from its keys. The answer depends only on the
/// question and on the state of the shard or node asked, so the next execution of the same attempt can reuse
/// it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Question {
    /// An encoded `Op::Evaluate`, for a shard's leader.
    Shard(GroupId, Bytes),
    /// A command about the node or its subscribers, answered in RESP. A PUBLISH is sent without its message.
    Node {
        /// The command's name and arguments.
        args: Vec<Bytes>,
        /// Whether the answer is in RESP3.
        is_resp3: bool,
    },
}

/// The response to `Needs`.
#[derive(Debug, Default)]
pub struct Supplies {
    /// The keys.
    pub keys: Vec<FetchedKey>,
    /// The questions with their answers.
    pub answers: Vec<(Question, Bytes)>,
}

impl Needs {
    /// Whether nothing is needed.
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty() && self.questions.is_empty()
    }

    /// Whether a shard must evaluate a command. Unlike a missing key, the command's reply can't be guessed.
    pub fn has_evaluations(&self) -> bool {
        self.questions.iter().any(|question| matches!(question, Question::Shard(..)))
    }

    /// Whether these needs include a key that `known` lacks, or that `known` has at a lower fetch level.
    pub fn has_keys_beyond(&self, known: &Needs) -> bool {
        self.keys.iter().any(|(key, level)| known.keys.get(key).is_none_or(|known| known < level))
    }

    /// The keys whose values are needed.
    pub fn values(&self) -> impl Iterator<Item = &DatabaseKey> {
        self.keys.iter().filter(|(_, level)| **level > FetchLevel::Metadata).map(|(key, _)| key)
    }

    /// Adds a key, or raises its level.
    pub fn add_key(&mut self, key: DatabaseKey, level: FetchLevel) {
        let known = self.keys.entry(key).or_insert(level);
        *known = level.max(*known);
    }

    /// Adds other needs.
    pub fn merge(&mut self, other: Needs) {
        if self.is_empty() {
            return *self = other;
        }
        other.keys.into_iter().for_each(|(key, level)| self.add_key(key, level));
        self.questions.extend(other.questions);
    }
}

impl Question {
    /// A question to the node.
    pub(crate) fn to_node(args: &[&[u8]], protocol: Protocol) -> Self {
        let args = args.iter().map(|arg| Bytes::copy_from_slice(arg)).collect();
        Question::Node { args, is_resp3: protocol == Protocol::Resp3 }
    }
}
