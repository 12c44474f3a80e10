//! Splits multi-key commands (MSET, MGET, DEL and the like) by shard. Each shard executes the arguments for
//! its own keys, atomically with the others. `merge` combines the shards' replies into one, for these and all
//! other multi-shard commands.

use base::database::ScanPosition;
use base::{GroupId, OrdMap};
use bytes::Bytes;
use command::{Spec, id};
use resp::{Protocol, Writer};
use routing::SlotMap;
use shard::errors::UNKNOWN_REPLY;
use shard::lock_set::CommitCondition;
use shard::op::{Args, Invocation, Transaction};
use smallvec::SmallVec;

/// A command, split by shard.
#[derive(Debug)]
pub struct Split<'a> {
    /// The original command.
    args: Args<'a>,
    /// Each key's shard and position in `args`, sorted by shard and then by position.
    keys: SmallVec<(GroupId, u32), 16>,
    /// The number of arguments per key, including the key.
    step: usize,
    /// For MSETEX, each shard's `numkeys` argument.
    counts: Vec<String>,
    /// How the shards' replies are combined.
    pub merge: Merge,
}

/// How the replies of several shards are combined.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Merge {
    /// All replies are equal, or one is an error.
    Same,
    /// The replies are counts, to be added.
    Sum,
    /// The replies are arrays. This lists the shard of each element of the result.
    Elements(Vec<GroupId>),
    /// The replies are parts of a command over all shards. For SCAN, this is where the scan continues after
    /// the queried shard.
    Scattered(Option<ScanPosition>),
}

/// A cursor over each shard's unconsumed replies, in shard order.
#[derive(Debug, Default)]
pub struct Replies<'a>(SmallVec<(GroupId, &'a [u8]), 16>);

impl<'a> Split<'a> {
    /// Splits a command. Returns `None` if the command isn't splittable or is malformed. A shard rejects a
    /// malformed command.
    pub fn of(spec: &Spec, args: &[&'a [u8]], slots: &SlotMap) -> Option<Self> {
        let (positions, step) = match spec.id {
            id::MSET | id::MSETNX if args.len() % 2 == 1 => (1..args.len(), 2),
            id::MSETEX => {
                let count = resp::number::parse_integer(args[1]).and_then(|n| usize::try_from(n).ok())?;
                (2..count.checked_mul(2)?.checked_add(2).filter(|end| *end <= args.len())?, 2)
            }
            id::MGET | id::DEL | id::UNLINK | id::EXISTS | id::TOUCH => (1..args.len(), 1),
            _ => return None,
        };
        // A request has far fewer than 4 Gi arguments.
        let keys = positions.step_by(step).map(|pos| (slots.group_of_key(args[pos]), pos as u32));
        let mut keys: SmallVec<_, _> = keys.collect();
        let merge = match spec.id {
            id::MGET => Merge::Elements(keys.iter().map(|(group, _)| *group).collect()),
            _ if step == 1 => Merge::Sum,
            _ => Merge::Same,
        };
        keys.sort_unstable();
        let mut split = Self { args: Args::from(args), keys, step, counts: Vec::new(), merge };
        if spec.id == id::MSETEX {
            split.counts = split.keys_by_shard().map(|keys| keys.len().to_string()).collect();
        }
        Some(split)
    }

    /// The keys, grouped by shard.
    fn keys_by_shard(&self) -> impl Iterator<Item = &[(GroupId, u32)]> {
        self.keys.chunk_by(|one, other| one.0 == other.0)
    }

    /// The command's shards, in order.
    pub fn groups(&self) -> impl Iterator<Item = GroupId> {
        self.keys_by_shard().map(|keys| keys[0].0)
    }

    /// Each shard's part of the command, in shard order.
    pub fn parts(&self, invocation: &Invocation<'_>) -> impl Iterator<Item = (GroupId, Invocation<'_>)> {
        let Invocation { spec, database, target, epoch, protocol, dialect, .. } = *invocation;
        self.keys_by_shard().enumerate().map(move |(nth, keys)| {
            let (count, mut args) = (self.counts.get(nth), Args::new());
            args.push(self.args[0]);
            args.extend(count.map(String::as_bytes));
            for (_, pos) in keys {
                self.args[*pos as usize..][..self.step].iter().for_each(|arg| args.push(arg));
            }
            if count.is_some() {
                args.extend(&self.args[2 + 2 * self.keys.len()..]);
            }
            (keys[0].0, Invocation { spec, database, target, epoch, protocol, dialect, args })
        })
    }

    /// Whether the whole command fails if one shard can't execute its part.
    pub fn condition(spec: &Spec) -> CommitCondition {
        if matches!(spec.id, id::MSETNX | id::MSETEX) {
            CommitCondition::AllOrNone
        } else {
            CommitCondition::Always
        }
    }

    /// Whether a command is a splittable write whose part on each shard doesn't depend on the other shards.
    pub fn is_unconditional_write(spec: &Spec, args: &[&[u8]]) -> bool {
        matches!((spec.id, args.len() % 2), (id::MSET, 1) | (id::DEL | id::UNLINK, _))
    }

    /// Whether commands of this name can be split by shard.
    pub fn is_splittable(spec: &Spec) -> bool {
        matches!(
            spec.id,
            id::MSET | id::MSETNX | id::MSETEX | id::MGET | id::DEL | id::UNLINK | id::EXISTS | id::TOUCH
        )
    }

    /// Appends each part to its shard's transaction.
    pub fn add_to<'b>(
        &'b self,
        invocation: &Invocation<'_>,
        transactions: &mut OrdMap<GroupId, Transaction<'b>>,
    ) {
        for (group, part) in self.parts(invocation) {
            transactions.entry(group).or_default().commands.push(part);
        }
    }
}

impl<'a> Replies<'a> {
    /// A cursor at the first reply of each shard.
    pub fn of(parts: &'a OrdMap<GroupId, Bytes>) -> Self {
        Self(parts.iter().map(|(group, bytes)| (*group, &bytes[..])).collect())
    }

    /// The next reply of a shard.
    pub fn next(&mut self, group: GroupId) -> &'a [u8] {
        let Some(rest) = self.rest_of(group) else { return UNKNOWN_REPLY };
        let (reply, after) = next_reply(rest);
        *rest = after;
        reply
    }

    /// A copy of the replies that are left.
    pub fn to_parts(&self) -> OrdMap<GroupId, Bytes> {
        self.0.iter().map(|(group, rest)| (*group, Bytes::copy_from_slice(rest))).collect()
    }

    /// Splits off the next `count` replies of each listed shard. `counts` must be in shard order.
    pub(crate) fn take(&mut self, counts: impl Iterator<Item = (GroupId, usize)>) -> Self {
        let take = |(group, count)| {
            let all = self.rest_of(group)?;
            let after = (0..count).fold(*all, |rest, _| next_reply(rest).1);
            let taken = &all[..all.len() - after.len()];
            *all = after;
            Some((group, taken))
        };
        Self(counts.filter_map(take).collect())
    }

    fn rest_of(&mut self, group: GroupId) -> Option<&mut &'a [u8]> {
        let pos = self.0.binary_search_by_key(&group, |(group, _)| *group).ok()?;
        Some(&mut self.0[pos].1)
    }
}

/// Splits a transaction's outcome into its first length-prefixed reply and the rest.
pub fn next_reply(outcome: &[u8]) -> (&[u8], &[u8]) {
    let split = outcome
        .split_first_chunk::<4>()
        .and_then(|(length, rest)| rest.split_at_checked(u32::from_le_bytes(*length) as usize));
    // A shard of another release might return fewer replies than expected.
    split.unwrap_or((UNKNOWN_REPLY, b""))
}

/// Combines the replies of several shards, given in request order, into one.
pub fn merge(
    merge: &Merge,
    spec: &Spec,
    protocol: Protocol,
    replies: &[(GroupId, &[u8])],
    seed: u64,
    to: &mut Vec<u8>,
) {
    let is_scattered = matches!(merge, Merge::Scattered(_));
    if let Some((_, error)) = replies.iter().find(|(_, reply)| !is_scattered && reply.first() == Some(&b'-'))
    {
        to.extend_from_slice(error);
        return;
    }
    let start = to.len();
    let merged = match merge {
        Merge::Same => replies.first().map(|(_, reply)| to.extend_from_slice(reply)),
        Merge::Sum => {
            let sum: Option<i64> = replies.iter().map(|(_, reply)| integer(reply)).sum();
            sum.map(|sum| Writer::new(to, protocol).integer(sum))
        }
        Merge::Elements(positions) => elements(positions, replies, to),
        Merge::Scattered(after) => crate::merge::merge_parts(spec, protocol, replies, *after, seed, to),
    };
    if merged.is_none() {
        to.truncate(start);
        to.extend_from_slice(UNKNOWN_REPLY);
    }
}

fn integer(reply: &[u8]) -> Option<i64> {
    let digits = reply.strip_prefix(b":")?.strip_suffix(b"\r\n")?;
    resp::number::parse_integer(digits)
}

/// Interleaves the elements of several arrays, given in shard order, in the order of their keys.
fn elements(positions: &[GroupId], replies: &[(GroupId, &[u8])], to: &mut Vec<u8>) -> Option<()> {
    let mut unread = Replies::default();
    for (group, reply) in replies {
        let (count, elements) = line(reply)?;
        count.strip_prefix(b"*")?;
        unread.0.push((*group, elements));
    }
    Writer::new(to, Protocol::Resp2).array(positions.len());
    for group in positions {
        let rest = unread.rest_of(*group)?;
        let (element, after) = element(rest)?;
        to.extend_from_slice(element);
        *rest = after;
    }
    Some(())
}

/// Splits off the first element, a bulk string or null.
fn element(reply: &[u8]) -> Option<(&[u8], &[u8])> {
    let (head, _) = line(reply)?;
    let length = match head.strip_prefix(b"$").and_then(resp::number::parse_integer) {
        Some(length) if length >= 0 => head.len() + 2 + usize::try_from(length).ok()? + 2,
        _ => head.len() + 2,
    };
    reply.split_at_checked(length)
}

fn line(reply: &[u8]) -> Option<(&[u8], &[u8])> {
    let end = reply.windows(2).position(|bytes| bytes == b"\r\n")?;
    Some((&reply[..end], &reply[end + 2..]))
}

#[cfg(test)]
mod tests {
    use super::{Merge, Split, UNKNOWN_REPLY, elements, merge};
    use base::GroupId;
    use resp::Protocol;
    use routing::SlotMap;
    use shard::op::{Args, Invocation};

    fn slots() -> SlotMap {
        SlotMap::even(1, 4)
    }

    fn split(args: &[&str]) -> Option<Vec<String>> {
        let args: Vec<&[u8]> = args.iter().map(|arg| arg.as_bytes()).collect();
        let spec = command::resolve(&args).expect("there is such a command");
        let slots = slots();
        let split = Split::of(spec, &args, &slots)?;
        let (database, protocol) = (base::DatabaseId(1), Protocol::Resp2);
        let invocation = Invocation {
            spec,
            database,
            target: None,
            epoch: base::MappingEpoch::FIRST,
            protocol,
            dialect: command::Dialect::LATEST,
            args: Args::new(),
        };
        let text = |(_, part): (_, Invocation<'_>)| String::from_utf8_lossy(&part.args.join(&b' ')).into();
        Some(split.parts(&invocation).map(text).collect())
    }

    #[test]
    fn each_shard_gets_the_args_for_its_keys() {
        let parts = split(&["MSETEX", "3", "a", "1", "b", "2", "{a}c", "3", "NX", "EX", "9"]);
        let parts = parts.expect("it is split");
        assert!(parts.contains(&"MSETEX 2 a 1 {a}c 3 NX EX 9".to_string()), "{parts:?}");
        assert!(parts.contains(&"MSETEX 1 b 2 NX EX 9".to_string()), "{parts:?}");
        assert_eq!(split(&["MSET", "a", "1", "b"]), None, "a shard refuses it");
        assert_eq!(split(&["MSETEX", "9", "a", "1"]), None);
        assert_eq!(split(&["RENAME", "a", "b"]), None);
        let parts = split(&["DEL", "a", "b", "a"]).expect("it is split");
        assert!(parts.contains(&"DEL a a".to_string()), "{parts:?}");
    }

    #[test]
    fn merged_elements_follow_key_order() {
        let (a, b) = (GroupId(1), GroupId(2));
        let replies: [(GroupId, &[u8]); 2] =
            [(a, b"*2\r\n$4\r\n\r\n$1\r\n$-1\r\n"), (b, b"*1\r\n$0\r\n\r\n")];
        let mut merged = Vec::new();
        elements(&[a, b, a], &replies, &mut merged).expect("they can be merged");
        assert_eq!(merged, b"*3\r\n$4\r\n\r\n$1\r\n$0\r\n\r\n$-1\r\n");
        assert_eq!(elements(&[a, b, b], &replies, &mut merged), None, "there is one too few");
        assert_eq!(elements(&[a], &[(a, b"*1\r\n$9\r\nshort\r\n")], &mut merged), None);
    }

    #[test]
    fn error_from_one_shard_becomes_the_reply() {
        let spec = command::lookup(b"del").expect("there is DEL");
        let answer = |replies: &[(GroupId, &[u8])]| {
            let mut to = Vec::new();
            merge(&Merge::Sum, spec, Protocol::Resp2, replies, 0, &mut to);
            String::from_utf8(to).expect("text")
        };
        assert_eq!(answer(&[(GroupId(1), b":2\r\n"), (GroupId(2), b":3\r\n")]), ":5\r\n");
        assert_eq!(answer(&[(GroupId(1), b":2\r\n"), (GroupId(2), b"-ERR no\r\n")]), "-ERR no\r\n");
        assert_eq!(answer(&[(GroupId(1), b"+what\r\n")]).as_bytes(), UNKNOWN_REPLY, "nothing is made up");
    }
}
