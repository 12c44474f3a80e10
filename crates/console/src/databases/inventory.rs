//! The cluster's databases and their sizes, merged from the nodes' reports.
//!
//! A node counts only the keys of its own replicas. `DBSIZE` would be exact, but locks every shard.

use crate::cluster::model::Cluster;
use base::OrdMap;
use status::json::{self, Report};

/// A database's mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Mode {
    Consistent,
    Available,
    Local,
}

/// One database.
pub(super) struct Database {
    pub(super) index: u32,
    /// The database's name, or empty if it has none.
    pub(super) name: String,
    pub(super) mode: Mode,
    /// The nodes of a local database.
    pub(super) homes: Vec<u32>,
    /// The database's own memory limit, if it has one.
    pub(super) limit: Option<Limit>,
    /// Whether the database is being dropped, or is changing its mode.
    pub(super) is_closing: bool,
    pub(super) keys: KeyCount,
}

/// A database's memory limit on each node.
pub(super) struct Limit {
    pub(super) bytes: u64,
    /// The most memory that the database takes on one node.
    pub(super) used_bytes: u64,
    pub(super) policy: String,
}

/// A database's key count, according to the reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyCount {
    Exact(u64),
    /// Extrapolated from the replicas that have reported.
    About(u64),
    /// The least and the most that a replica holds.
    Between(u64, u64),
    Unknown,
}

/// Lists database 0 and all databases that are declared or have keys, by index.
pub(super) fn list(cluster: &Cluster) -> Vec<Database> {
    // Only the nodes with keys of an undeclared database list it. The base report overrides the other
    // reports.
    let listed = cluster.fresh().chain(cluster.base()).flat_map(|report| &report.databases);
    let listed: OrdMap<u32, &json::Database> = listed.map(|database| (database.index, database)).collect();
    let replicas = ShardReplicas::of(cluster);
    let describe = |index: u32| {
        let known = listed.get(&index);
        let homes = known.map(|database| database.nodes.clone()).unwrap_or_default();

        let copies = cluster.fresh().flat_map(|report| &report.databases).filter(|it| it.index == index);
        let limit = known.filter(|database| database.maxmemory > 0).map(|database| Limit {
            bytes: database.maxmemory,
            used_bytes: copies.map(|copy| copy.memory_bytes).max().unwrap_or(0),
            policy: database.maxmemory_policy.clone(),
        });
        let counts = cluster.fresh().map(|report| keys_on(report, index));
        let (mode, keys) = match known.map(|database| database.mode.as_str()) {
            Some("available") => (Mode::Available, range(counts)),
            Some("local") => {
                let reports = cluster.fresh().filter(|report| homes.contains(&report.node));
                // Each node has keys of its own, so they add up.
                let counts: Vec<u64> = reports.map(|report| keys_on(report, index)).collect();
                let keys = match counts.len() {
                    0 => KeyCount::Unknown,
                    reported if reported < homes.len() => KeyCount::About(counts.iter().sum()),
                    _ => KeyCount::Exact(counts.iter().sum()),
                };
                (Mode::Local, keys)
            }
            _ => (Mode::Consistent, replicas.count(counts.sum())),
        };
        let name = known.map(|database| database.name.clone()).unwrap_or_default();
        let is_closing = known.is_some_and(|database| database.state == "closing");
        Database { index, name, mode, homes, limit, is_closing, keys }
    };
    [0].into_iter().chain(listed.keys().copied().filter(|index| *index != 0)).map(describe).collect()
}

fn keys_on(report: &Report, index: u32) -> u64 {
    let position = report.databases.binary_search_by_key(&index, |database| database.index);
    position.map_or(0, |position| report.databases[position].keys)
}

fn range(counts: impl IntoIterator<Item = u64>) -> KeyCount {
    let counts: Vec<u64> = counts.into_iter().collect();
    match counts.iter().min().zip(counts.iter().max()) {
        Some((least, most)) if least == most => KeyCount::Exact(*most),
        Some((least, most)) => KeyCount::Between(*least, *most),
        None => KeyCount::Unknown,
    }
}

/// The keys of all consistent databases in each shard, if any replica of it has reported.
struct ShardReplicas(Vec<Option<ShardKeys>>);

struct ShardKeys {
    /// The leader's count, or else another replica's.
    best: u64,
    /// The count of each replica that has reported.
    replicas: Vec<u64>,
}

impl ShardReplicas {
    fn of(cluster: &Cluster) -> Self {
        let own_keys = |report: &Report, shard: u32| {
            let position = report.groups.binary_search_by_key(&shard, |group| group.group).ok()?;
            Some(report.groups[position].own.as_ref()?.keys)
        };
        let shards = cluster.shards().map(|shard| {
            let replicas = cluster.fresh().filter_map(|report| own_keys(report, shard.id)).collect();
            Some(ShardKeys { best: shard.keys?, replicas })
        });
        Self(shards.collect())
    }

    /// The keys of a consistent database, given their `sum` over all replicas that have reported.
    fn count(&self, sum: u64) -> KeyCount {
        let known: Vec<&ShardKeys> = self.0.iter().flatten().collect();
        let Some(first) = known.first() else { return KeyCount::Unknown };
        let distinct: u64 = known.iter().map(|shard| shard.best).sum();
        let replicated: u64 = known.iter().flat_map(|shard| &shard.replicas).sum();
        // The database's share of all keys, extended to the shards that nobody has reported.
        let share = sum as f64 / replicated.max(1) as f64;
        let count = (share * distinct as f64 * self.0.len() as f64 / known.len() as f64).round() as u64;
        let is_even = known.iter().all(|shard| {
            shard.replicas.len() == first.replicas.len()
                && shard.replicas.iter().all(|keys| *keys == shard.best)
        });
        match known.len() == self.0.len() && (is_even || sum == 0 || sum == replicated) {
            true => KeyCount::Exact(count),
            false => KeyCount::About(count.max(sum.min(1))),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shards(replicas: &[&[u64]]) -> ShardReplicas {
        let shard = |keys: &&[u64]| Some(ShardKeys { best: *keys.first()?, replicas: keys.to_vec() });
        ShardReplicas(replicas.iter().map(shard).collect())
    }

    #[test]
    fn a_key_counts_once_however_many_replicas_report_it() {
        assert_eq!(shards(&[&[10, 10, 10], &[5, 5, 5]]).count(12), KeyCount::Exact(4));
        assert_eq!(shards(&[&[10, 9], &[5, 5, 5]]).count(34), KeyCount::Exact(15), "the only database");
        assert_eq!(shards(&[&[0], &[0]]).count(0), KeyCount::Exact(0));
    }

    #[test]
    fn a_count_from_uneven_reports_is_an_estimate() {
        assert_eq!(shards(&[&[10, 10], &[10, 10, 10]]).count(25), KeyCount::About(10));
        assert_eq!(shards(&[&[10], &[]]).count(10), KeyCount::About(20));
        assert_eq!(shards(&[&[], &[]]).count(0), KeyCount::Unknown);
    }
}
