//! Large values needn't travel to a node that has a copy of their shard. The leader is only asked for their version; if the copy here has that
//! very version, it has that value, and shares it as a leader would. So a small script on a long list is cheap through every node.
//!
//! What it must never do: believe the copy. Only the leader says what is the newest.

use crate::machine::Machine;
use crate::node::Copy;
use crate::op::{Wanted, What};
use crate::scratch::fetch::Fetched;
use base::{DatabaseId, GroupId, UnixMillis};
use twophase::Mode;

/// After so many tries in which a copy here had another version, a run has the leaders send their values.
pub(super) const MISSES_MAX: u32 = 6;

/// Whether a copy here that follows has so many bytes under this key, or more.
pub(super) fn has_large(
    copies: &mut [Copy],
    group: GroupId,
    key: (DatabaseId, &[u8]),
    bytes_min: u64,
) -> bool {
    let Some(machine) = follower(copies, group) else { return false };
    let found = machine.keyspace().and_then(|keyspace| keyspace.candidate(key.0, key.1, machine.time));
    found.is_some_and(|found| found.memory_bytes >= bytes_min)
}

/// The value that belongs to what a leader has said of a key at `time`, if the copy here has it.
pub(super) fn value_of(
    copies: &mut [Copy],
    group: GroupId,
    said: &Fetched,
    time: UnixMillis,
) -> Option<Fetched> {
    let Fetched { database, ref key, version, .. } = *said;
    // What a prepared transaction has made of a key may have the version of what it replaces, if one entry holds both.
    let machine =
        follower(copies, group).filter(|machine| machine.ledger.allows(database, Some(key), Mode::Shared))?;
    let here = machine.fetch(&[Wanted { database, key, what: What::Value }], time)?.keys.pop()?;
    (here.version == version).then_some(here)
}

fn follower(copies: &mut [Copy], group: GroupId) -> Option<&mut Machine> {
    let replica = copies.get_mut(group.0 as usize)?.live()?;
    (!replica.serves() && !replica.is_loading()).then_some(&mut replica.machine)
}
