//! Streams: append-only logs with increasing ids, and consumer groups that share the entries among their
//! consumers.
//!
//! A blocking read makes one attempt; the node waits and retries with the same arguments. `$` and `+` must
//! keep their original meaning on a retry, so `blocking_args` replaces them with concrete ids when the wait
//! begins.

use crate::error::Error;
use crate::spec::{self, Begin, Find, Flags as F, Group, KeyFlags as K, KeySpec, Scope, Spec};

/// XADD, XDEL, XTRIM and XSETID.
mod add;
/// XCLAIM, XAUTOCLAIM and XPENDING.
mod claims;
/// A group's read counter and lag.
mod counters;
/// XGROUP and XACK.
mod groups;
/// Idempotent XADD.
mod idempotence;
/// Parsing and writing of ids and entries.
mod ids;
/// XINFO.
mod info;
/// XLEN, XRANGE, XREAD and XREADGROUP.
mod read;
/// XDELEX and XACKDEL, and the references of groups to entries.
mod references;
/// XNACK.
mod release;

pub use read::blocking_args;
pub(crate) use read::{block_ms, claim_idle_ms, wait_conditions};

const fn stream(id: u16, name: &'static str, arity: i32) -> Spec {
    Spec::new(id, name, arity, Group::Stream, Scope::Keys)
}

/// The one key of a subcommand.
const fn second_key(flags: &[K]) -> KeySpec {
    spec::at(2, 0, 1, flags)
}

/// The keys after STREAMS: the first half of the remaining arguments. The second half are ids.
const fn keys_before_ids(from: usize) -> KeySpec {
    KeySpec {
        flags: K::RO.with(K::ACCESS),
        begin: Begin::Keyword { keyword: "STREAMS", from },
        find: Find::Range { last: -1, step: 1, limit: 2 },
    }
}

const KEY_TRIMMED: &[KeySpec] = &[spec::at(1, 0, 1, &[K::RW, K::DELETE])];
const VARYING: &[&str] = &["nondeterministic_output"];

/// This family's entries in the command table.
pub(crate) const SPECS: &[Spec] = &[
    stream(672, "xadd", -5)
        .flags(&[F::WRITE, F::DENYOOM, F::FAST])
        .keys_at(spec::KEY_UPDATED)
        .docs("5.0.0", "O(1), and O(N) for N entries trimmed", "Adds an entry, and may trim the stream.")
        .tips(VARYING)
        .handler(add::xadd),
    stream(673, "xlen", 2)
        .flags(&[F::READONLY, F::FAST])
        .keys_at(spec::KEY_INSPECTED)
        .docs("5.0.0", "O(1)", "Counts the entries.")
        .handler(read::xlen),
    stream(674, "xrange", -4)
        .flags(&[F::READONLY])
        .keys_at(spec::KEY_READ)
        .docs("5.0.0", "O(log(N)+M) for M entries returned", "Returns entries between two ids.")
        .handler(read::xrange),
    stream(675, "xrevrange", -4)
        .flags(&[F::READONLY])
        .keys_at(spec::KEY_READ)
        .docs(
            "5.0.0",
            "O(log(N)+M) for M entries returned",
            "Returns entries between two ids, the newest first.",
        )
        .handler(read::xrevrange),
    stream(676, "xdel", -3)
        .flags(&[F::WRITE, F::FAST])
        .keys_at(KEY_TRIMMED)
        .docs(
            "5.0.0",
            "O(log(N)) for each id",
            "Deletes entries by their ids, and counts those that existed.",
        )
        .handler(add::xdel),
    stream(677, "xtrim", -4)
        .flags(&[F::WRITE])
        .keys_at(KEY_TRIMMED)
        .docs("5.0.0", "O(N) for N entries trimmed", "Deletes the oldest entries, and counts them.")
        .tips(VARYING)
        .handler(add::xtrim),
    stream(678, "xsetid", -3)
        .flags(&[F::WRITE, F::DENYOOM, F::FAST])
        .keys_at(spec::KEY_UPDATED)
        .docs("5.0.0", "O(1)", "Sets a stream's last id and counters; meant for replication.")
        .handler(add::xsetid),
    stream(679, "xread", -4)
        .flags(&[F::READONLY, F::BLOCKING, F::MOVABLEKEYS])
        .keys_at(&[keys_before_ids(1)])
        .docs(
            "5.0.0",
            "O(log(N)+M) for M entries returned",
            "Returns the entries after given ids, and may block.",
        )
        .handler(read::xread),
    stream(680, "xreadgroup", -7)
        .flags(&[F::WRITE, F::BLOCKING, F::MOVABLEKEYS])
        .keys_at(&[keys_before_ids(4)])
        .docs(
            "5.0.0",
            "O(log(N)+M) for M entries returned",
            "Delivers entries to a consumer of a group, and may block.",
        )
        .handler(read::xreadgroup),
    stream(681, "xgroup", -2)
        .docs("5.0.0", "Depends on the subcommand.", "Manages consumer groups.")
        .at_node()
        .with_subcommands(XGROUP),
    stream(689, "xack", -4)
        .flags(&[F::WRITE, F::FAST])
        .keys_at(spec::KEY_UPDATED)
        .docs("5.0.0", "O(log(N)) for each id", "Acknowledges entries, and counts those that were pending.")
        .handler(groups::xack),
    stream(690, "xclaim", -6)
        .flags(&[F::WRITE, F::FAST])
        .keys_at(spec::KEY_UPDATED)
        .docs("5.0.0", "O(log(N)) for each id", "Transfers pending entries to another consumer.")
        .tips(VARYING)
        .handler(claims::xclaim),
    stream(691, "xautoclaim", -6)
        .flags(&[F::WRITE, F::FAST])
        .keys_at(KEY_TRIMMED)
        .docs("6.2.0", "O(1) for a small COUNT", "Transfers idle pending entries to another consumer.")
        .tips(VARYING)
        .handler(claims::xautoclaim),
    stream(692, "xpending", -3)
        .flags(&[F::READONLY])
        .keys_at(spec::KEY_READ)
        .docs("5.0.0", "O(N) for N entries looked at", "Lists a group's pending entries.")
        .tips(VARYING)
        .handler(claims::xpending),
    stream(698, "xdelex", -5)
        .flags(&[F::WRITE, F::FAST])
        .keys_at(KEY_TRIMMED)
        .docs("8.2.0", "O(log(N)) for each id and group", "Deletes entries, with regard to the groups.")
        .handler(references::xdelex),
    stream(699, "xackdel", -6)
        .flags(&[F::WRITE, F::FAST])
        .keys_at(&[spec::at(1, 0, 1, &[K::RW, K::UPDATE, K::DELETE])])
        .docs("8.2.0", "O(log(N)) for each id and group", "Acknowledges entries, and deletes them.")
        .handler(references::xackdel),
    stream(700, "xnack", -7)
        .flags(&[F::WRITE, F::FAST])
        .keys_at(spec::KEY_UPDATED)
        .docs(
            "8.8.0",
            "O(log(N)) for each id",
            "Releases pending entries, so that any consumer can claim them at once.",
        )
        .handler(release::xnack),
    stream(701, "xcfgset", -2)
        .flags(&[F::WRITE, F::FAST])
        .keys_at(spec::KEY_UPDATED)
        .docs(
            "8.6.0",
            "O(N) for N forgotten messages",
            "Sets how long idempotent XADD remembers messages, and how many.",
        )
        .handler(idempotence::xcfgset),
    stream(702, "xidmprecord", 5)
        .flags(&[F::WRITE, F::DENYOOM, F::FAST])
        .keys_at(spec::KEY_UPDATED)
        .docs("8.6.2", "O(log(N))", "Records an existing entry as a message of idempotent XADD.")
        .handler(idempotence::xidmprecord),
    stream(693, "xinfo", -2)
        .docs("5.0.0", "Depends on the subcommand.", "Inspects a stream, its groups and their consumers.")
        .at_node()
        .with_subcommands(XINFO),
];

const XGROUP: &[Spec] = &[
    stream(682, "xgroup|create", -5)
        .flags(&[F::WRITE, F::DENYOOM])
        .keys_at(&[second_key(&[K::RW, K::INSERT])])
        .docs("5.0.0", "O(1)", "Creates a group.")
        .handler(groups::create),
    stream(683, "xgroup|setid", -5)
        .flags(&[F::WRITE])
        .keys_at(&[second_key(&[K::RW, K::UPDATE])])
        .docs("5.0.0", "O(1)", "Sets a group's last delivered id.")
        .handler(groups::setid),
    stream(684, "xgroup|destroy", 4)
        .flags(&[F::WRITE])
        .keys_at(&[second_key(&[K::RW, K::DELETE])])
        .docs("5.0.0", "O(N) for N pending entries", "Deletes a group.")
        .handler(groups::destroy),
    stream(685, "xgroup|createconsumer", 5)
        .flags(&[F::WRITE, F::DENYOOM])
        .keys_at(&[second_key(&[K::RW, K::INSERT])])
        .docs("6.2.0", "O(1)", "Creates a consumer.")
        .handler(groups::create_consumer),
    stream(686, "xgroup|delconsumer", 5)
        .flags(&[F::WRITE])
        .keys_at(&[second_key(&[K::RW, K::DELETE])])
        .docs("5.0.0", "O(N) for N pending entries", "Deletes a consumer, and counts its pending entries.")
        .handler(groups::delete_consumer),
    stream(687, "xgroup|help", 2).at_node().flags(&[F::LOADING, F::STALE]).docs(
        "5.0.0",
        "O(1)",
        "Explains the subcommands.",
    ),
];

const XINFO: &[Spec] = &[
    stream(694, "xinfo|consumers", 4)
        .flags(&[F::READONLY])
        .keys_at(&[second_key(&[K::RO, K::ACCESS])])
        .docs("5.0.0", "O(N) for N consumers", "Describes the consumers of a group.")
        .tips(VARYING)
        .handler(info::consumers),
    stream(695, "xinfo|groups", 3)
        .flags(&[F::READONLY])
        .keys_at(&[second_key(&[K::RO, K::ACCESS])])
        .docs("5.0.0", "O(N) for N groups", "Describes the groups of a stream.")
        .handler(info::groups),
    stream(696, "xinfo|stream", -3)
        .flags(&[F::READONLY])
        .keys_at(&[second_key(&[K::RO, K::ACCESS])])
        .docs("5.0.0", "O(1), and O(N) for N entries with FULL", "Describes a stream.")
        .handler(info::stream),
    stream(697, "xinfo|help", 2).at_node().flags(&[F::LOADING, F::STALE]).docs(
        "5.0.0",
        "O(1)",
        "Explains the subcommands.",
    ),
];

/// The error for a subcommand with unknown options.
fn wrong_options(arg: &[u8], container: &str) -> Error {
    let shown = String::from_utf8_lossy(arg);
    Error::Formatted(
        format!("ERR unknown subcommand or wrong number of arguments for '{shown}'. Try {container} HELP.")
            .into(),
    )
}
