//! Command handlers, one file per family. Each file also holds the family's entries in the command table, so
//! that a command's metadata and its implementation are read together.

use crate::spec::Spec;

/// ACL.
pub mod acl;
/// Administration: SAVE, SHUTDOWN, REPLICAOF, MODULE and others.
pub mod admin;
/// BITFIELD.
pub mod bitfields;
/// Bit operations on strings.
pub mod bitmaps;
/// INCREX.
pub mod bounded_counters;
/// MSETEX, DELEX, DELIFEQ and DIGEST.
pub mod conditional;
/// Connection commands: PING, HELLO, CLIENT and others.
pub mod connection;
/// INCR, DECR and their variants.
pub mod counters;
/// JSON documents.
pub mod documents;
/// Key expiry.
pub mod expiry;
/// Hash field expiry.
pub mod field_expiry;
/// Bloom filters.
pub mod filters;
/// Commands on keys of any type: DEL, RENAME and others.
pub mod generic;
/// GEOADD, GEOPOS, GEODIST and GEOHASH.
pub mod geo;
/// GEOSEARCH and GEORADIUS.
pub mod geo_search;
/// Hashes.
pub mod hashes;
/// HyperLogLog.
pub mod hyperloglog;
/// Jobs.
pub mod jobs;
/// LCS.
pub mod lcs;
/// Lists.
pub mod lists;
/// MIGRATE.
pub mod migrate;
/// Pub/sub.
pub mod pubsub;
/// Random sampling from a collection.
pub(crate) mod sampling;
/// The shared parts of HSCAN, SSCAN and ZSCAN.
pub(crate) mod scans;
/// Scripts and functions.
pub mod scripting;
/// Search.
pub mod search;
/// SENTINEL.
pub mod sentinel;
/// Node and cluster commands.
pub mod server;
/// Sets.
pub mod sets;
/// SORT.
pub mod sort;
/// Unions, intersections and differences of sorted sets.
pub mod sorted_algebra;
/// Pops from sorted sets.
pub mod sorted_pops;
/// Ranges of sorted sets.
pub mod sorted_ranges;
/// Sorted sets: commands on individual members.
pub mod sorted_sets;
/// Streams and consumer groups.
pub mod streams;
/// Strings: SET, GET, and range commands.
pub mod strings;
/// COMMANDLOG and HOTKEYS.
pub mod traffic;
/// MULTI, EXEC, DISCARD, WATCH and UNWATCH.
pub mod transactions;

/// The specs of all families.
pub(crate) const FAMILIES: &[&[Spec]] = &[
    strings::SPECS,
    conditional::SPECS,
    counters::SPECS,
    bounded_counters::SPECS,
    lcs::SPECS,
    bitmaps::SPECS,
    bitfields::SPECS,
    generic::SPECS,
    migrate::SPECS,
    expiry::SPECS,
    hashes::SPECS,
    field_expiry::SPECS,
    sorted_sets::SPECS,
    sorted_ranges::SPECS,
    sorted_pops::SPECS,
    sorted_algebra::SPECS,
    geo::SPECS,
    geo_search::SPECS,
    lists::SPECS,
    sets::SPECS,
    sort::SPECS,
    crate::scatter::SPECS,
    connection::SPECS,
    server::SPECS,
    transactions::SPECS,
    pubsub::SPECS,
    streams::SPECS,
    hyperloglog::SPECS,
    documents::SPECS,
    filters::SPECS,
    search::SPECS,
    admin::SPECS,
    acl::SPECS,
    scripting::SPECS,
    jobs::SPECS,
    sentinel::SPECS,
    traffic::SPECS,
];

/// The number of commands in each family.
pub(crate) const FAMILY_COUNTS: [usize; FAMILIES.len()] = {
    let mut counts = [0; FAMILIES.len()];
    let mut family = 0;
    while family < FAMILIES.len() {
        counts[family] = FAMILIES[family].len();
        family += 1;
    }
    counts
};
