//! A blocked command as its shard sees it: its token, the keys that it waits for, and how much it takes.

use crate::lock_set::DatabaseKey;
use base::database::Database;
use base::{DatabaseId, SessionId, UnixMillis};
use bytes::Bytes;
use command::args::{integer, is};
use command::blocking::WaitCondition;
use command::spec::Keys;
use command::{Spec, id};

/// Identifies a blocked command across the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WaitToken {
    /// The gateway's session.
    pub session: SessionId,
    /// The command's id at the gateway.
    pub id: u64,
}

/// A waiter's position in a queue: earliest first.
pub type Position = (UnixMillis, WaitToken);

/// A gateway's registration of a blocked command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WaitRequest {
    /// The keys that the command waits for, each with its condition.
    pub keys: Vec<(DatabaseKey, WaitCondition)>,
    /// When the command blocked, by the gateway's clock.
    pub since: UnixMillis,
    /// Whether the command consumes elements. The leader wakes only as many consumers as it has elements for.
    pub exclusive: bool,
}

impl WaitRequest {
    /// The keys without their conditions.
    pub fn key_names(&self) -> impl Iterator<Item = &DatabaseKey> {
        self.keys.iter().map(|(key, _)| key)
    }
}

/// The elements that a blocked consumer will take when it is served, and where it will put them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Demand {
    /// The most elements that the consumer takes; at least 1.
    pub count: u32,
    /// The list to which the consumer moves its element, if that list is on the same shard.
    pub destination: Option<DatabaseKey>,
    /// Whether the consumer's keys span several shards, so that each attempt is a transaction.
    pub cross_shard: bool,
}

impl Demand {
    /// The demand of a blocking command on one shard.
    pub fn of(spec: &Spec, database: DatabaseId, args: &[&[u8]]) -> Self {
        let limit = |arg: &&[u8]| u32::try_from(integer(arg).ok()?).ok().filter(|count| *count > 0);
        let count = match spec.id {
            // The arguments are: name, timeout, numkeys, the keys, the end to pop from, COUNT, count.
            id::BLMPOP | id::BZMPOP => args.get(5 + spec.keys(args).len()).map_or(Some(1), limit),
            id::XREADGROUP => stream_count(args).and_then(limit),
            _ => Some(1),
        };
        let destination = args.get(2).filter(|_| is_move(spec));
        Self {
            count: count.unwrap_or(u32::MAX),
            destination: destination.map(|key| (database, Bytes::copy_from_slice(key))),
            cross_shard: false,
        }
    }
}

/// The value of XREADGROUP's last COUNT option.
fn stream_count<'a, 'b>(args: &'a [&'b [u8]]) -> Option<&'a &'b [u8]> {
    let (mut at, mut count) = (1, None);
    while let Some(option) = args.get(at).filter(|option| !is(option, "streams")) {
        if is(option, "count") {
            count = args.get(at + 1);
        }
        // The names of the group and the consumer may look like options.
        at += if is(option, "group") { 3 } else { 1 };
    }
    count
}

fn is_move(spec: &Spec) -> bool {
    matches!(spec.id, id::BLMOVE | id::BRPOPLPUSH)
}

/// The keys that a blocking command waits for: its sources, not its destination.
pub fn awaited_keys<'a>(spec: &Spec, args: &[&'a [u8]]) -> Keys<'a> {
    let mut keys = spec.keys(args);
    if is_move(spec) {
        keys.truncate(1);
    }
    keys
}

/// A command's wait condition for each of its keys, in order, followed by `KeyExists` without end.
pub fn wait_conditions(spec: &Spec, args: &[&[u8]]) -> impl Iterator<Item = WaitCondition> + use<> {
    command::blocking::wait_conditions(spec, args)
        .into_iter()
        .chain(std::iter::repeat(WaitCondition::KeyExists))
}

/// The number of elements that `key` has for the consumers with this condition. The number is at least 1 if
/// the condition is met.
pub fn available(db: &dyn Database, key: &[u8], condition: &WaitCondition) -> u64 {
    if !condition.is_met(db, key) {
        return 0;
    }
    let count = match condition {
        WaitCondition::KeyExists => match (db.list(key), db.sorted_set(key)) {
            (Ok(Some(list)), _) => list.len(),
            (_, Ok(Some(members))) => members.len(),
            _ => 1,
        },
        WaitCondition::Undelivered(group) => {
            let stream = db.stream(key).ok().flatten();
            // If the group is gone, all its consumers are woken so that each gets an error.
            let Some((stream, group)) = stream.and_then(|stream| Some((stream, stream.group(group)?))) else {
                return u64::MAX;
            };
            group.last_delivered.next().map_or(0, |first| stream.len() - stream.count_below(first))
        }
        WaitCondition::EntryAfter(_) => 1,
    };
    count.max(1) as u64
}

/// A checksum of the wait ids that a gateway has registered with a leader, independent of their order. The
/// gateway and the leader each keep a checksum, so a single message shows whether they agree. Specified in
/// `docs/formats/wire.md`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct WaitDigest(pub u64);

impl WaitDigest {
    /// Adds an id that isn't in the set, or removes an id that is in the set.
    pub fn toggle(&mut self, id: u64) {
        const ODD: u64 = 0x9e37_79b9_7f4a_7c15;
        self.0 ^= id.wrapping_mul(ODD).rotate_left(32).wrapping_mul(ODD);
    }
}

#[cfg(test)]
mod tests {
    use super::{Demand, WaitDigest};
    use base::DatabaseId;

    #[test]
    fn demand_follows_the_count_option_and_the_destination() {
        for (command, count, destination) in [
            ("BRPOP a b count 5", 1, None),
            ("BLMOVE a b LEFT LEFT 0", 1, Some("b")),
            ("BRPOPLPUSH a b 0", 1, Some("b")),
            ("BLMPOP 0 2 count 7 LEFT", 1, None),
            ("BZMPOP 0 2 a b MIN COUNT 7", 7, None),
            ("BLMPOP 0 1 a LEFT COUNT 99999999999", u32::MAX, None),
            ("XREADGROUP GROUP count 3 BLOCK 0 STREAMS count >", u32::MAX, None),
            ("XREADGROUP GROUP g streams COUNT 4 BLOCK 0 STREAMS s >", 4, None),
            ("XREADGROUP GROUP g c COUNT 0 BLOCK 0 STREAMS s >", u32::MAX, None),
        ] {
            let args: Vec<&[u8]> = command.split(' ').map(str::as_bytes).collect();
            let spec = command::resolve(&args).expect("a known command");
            let destination = destination.map(|key: &'static str| (DatabaseId(1), key.into()));
            let demand = Demand::of(spec, DatabaseId(1), &args);
            assert_eq!((demand.count, demand.destination), (count, destination), "{command}");
        }
    }

    #[test]
    fn digest_is_stable_and_depends_only_on_the_set() {
        let digest_of = |ids: &[u64]| {
            let mut digest = WaitDigest::default();
            ids.iter().for_each(|id| digest.toggle(*id));
            digest.0
        };
        assert_eq!(digest_of(&[1, 2, 3]), 0x9eeb_8146_bf45_eceb);
        assert_eq!(digest_of(&[3, 9, 1, 2, 9]), digest_of(&[1, 2, 3]));
        assert_eq!(digest_of(&[5, 5]), 0);
    }
}
