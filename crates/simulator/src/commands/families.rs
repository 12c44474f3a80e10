//! Which commands are drawn, and how the keys of each family are filled and read.

use command::spec::Group;
use command::{Scope, Spec, id};

/// The commands on data that aren't drawn, each with the reason. `*` ends a prefix.
pub const EXCUSED: &[(&str, &str)] = &[
    ("flushall", "it would empty the other workloads' databases; it has FLUSHDB's path"),
    ("migrate", "the simulation has no second server"),
    ("scan", "it isn't atomic; the base workload checks its guarantee"),
    ("clusterscan", "as SCAN"),
    ("bf.loadchunk", "it needs the replies of BF.SCANDUMP, and requests are drawn before any reply"),
    ("object|freq", "it depends on the eviction policy, and on reads at one replica"),
    ("object|idletime", "it depends on reads at one replica"),
    ("object|revision", "it depends on the log, which the model lacks"),
    ("lolwut", "it reads no key"),
    ("ft.*", "the model has no indexes; the workload of searches has its own"),
    ("function|*", "the model has no libraries"),
    ("evalsha", "it has EVAL's path once its script is found"),
    ("evalsha_ro", "as EVALSHA"),
    ("fcall", "as EVALSHA"),
    ("fcall_ro", "as EVALSHA"),
];

/// A kind of value.
#[derive(Debug)]
pub(super) struct Family {
    pub(super) group: Group,
    /// Commands that fill the key `@`. `#` is a digit that differs between keys.
    pub(super) fill: &'static [&'static str],
    /// The commands that read the whole value of the key `@`, besides GET and LRANGE.
    pub(super) read: &'static [&'static str],
}

const SORTED: &[&str] = &["ZRANGE @ 0 -1 WITHSCORES"];

pub(super) const FAMILIES: &[Family] = &[
    Family { group: Group::String, fill: &["SET @ #"], read: &[] },
    Family { group: Group::Bitmap, fill: &["SET @ bits#"], read: &[] },
    Family { group: Group::HyperLogLog, fill: &["PFADD @ 1 #"], read: &[] },
    Family { group: Group::List, fill: &["RPUSH @ # 1"], read: &[] },
    Family { group: Group::Set, fill: &["SADD @ 1 #"], read: &["SMEMBERS @"] },
    Family {
        group: Group::Hash,
        fill: &["HSET @ 1 1 # 2"],
        read: &["HGETALL @", "HPTTL @ FIELDS 4 1 2 3 4"],
    },
    Family { group: Group::SortedSet, fill: &["ZADD @ 1 1 1 #"], read: SORTED },
    Family { group: Group::Geo, fill: &["GEOADD @ 1 1 1 # 2 #"], read: SORTED },
    Family {
        group: Group::Stream,
        fill: &[
            "XADD @ 1-0 f #",
            "XADD @ 2-0 f #",
            "XGROUP CREATE @ g 0",
            "XREADGROUP GROUP g 1 COUNT 1 STREAMS @ >",
        ],
        read: &["XINFO STREAM @ FULL", "XRANGE @ - +", "XINFO GROUPS @"],
    },
    Family {
        group: Group::Json,
        fill: &[r#"JSON.SET @ $ {"a":[1,#],"n":#,"s":"x","b":true}"#],
        read: &["JSON.GET @"],
    },
    Family { group: Group::Bloom, fill: &["BF.MADD @ 1 #"], read: &["BF.INFO @", "BF.MEXISTS @ 1 2 3 4"] },
];

/// Whether the generator sends this command.
pub fn is_drawn(spec: &Spec) -> bool {
    is_data_command(spec) || matches!(spec.id, id::EVAL | id::EVAL_RO | id::WATCH)
}

/// The commands of a family, or with `None` the commands that belong to no family.
pub(super) fn commands_of(group: Option<Group>) -> Vec<&'static Spec> {
    let all = command::table::COMMANDS.iter().flat_map(|spec| spec.subcommands.iter().chain([spec]));
    let family_of = |spec: &Spec| FAMILIES.iter().map(|it| it.group).find(|it| *it == spec.group);
    all.filter(|spec| is_data_command(spec) && family_of(spec) == group).collect()
}

fn is_data_command(spec: &Spec) -> bool {
    let is_modelled = spec.scope == Scope::Keys && spec.execute.is_some()
        || matches!(spec.id, id::SWAPDB | id::FLUSHDB | id::KEYS | id::DBSIZE | id::RANDOMKEY);
    is_modelled && EXCUSED.iter().all(|(name, _)| *name != spec.name)
}
