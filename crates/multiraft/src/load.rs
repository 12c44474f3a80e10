//! Measures this node and the shards that it leads, for the balancer.

use crate::groups::MultiRaft;
use crate::replica::Replica;
use base::{GroupId, Time};
use catalog::settings::balance;
use env::Env;
use env::wire::load::{LedShard, Load};
use std::collections::BTreeMap;

/// The keys from which a cut is estimated. Few, since that delays clients; each report draws others.
const CUT_SAMPLES: u64 = 256;

/// The counters at the last measurement.
#[derive(Debug, Default)]
pub(crate) struct LoadMeter {
    at: Time,
    cpu_us: Option<u64>,
    requests: BTreeMap<GroupId, u64>,
    last_sampled: GroupId,
    /// The placement epoch at which this node's balancer has last had nothing to do.
    balanced_epoch: u64,
}

impl MultiRaft {
    /// The load since the last call, without the clients' accesses.
    pub fn measure_load(&mut self, env: &mut Env) -> Option<Load> {
        let (catalog, before) = (self.catalog()?, &self.load);
        let (millis, settings) =
            (env.now().since(before.at).as_millis().max(1) as u64, balance::from_catalog(catalog));
        let led: Vec<&Replica> = self.replicas().filter(|it| it.is_serving() && it.is_shard()).collect();
        let largest = led.iter().map(|it| it.machine.memory_bytes()).max().unwrap_or(0);
        let is_large =
            |it: &&&Replica| it.machine.memory_bytes() >= settings.shard_bytes_max.min(largest / 2);
        let large = led.iter().filter(is_large).filter(|_| settings.splits).map(|it| it.group);
        let sampled = large.min_by_key(|group| (*group <= before.last_sampled, *group));
        let shards = led.iter().map(|replica| {
            let (shard, bytes, requests) =
                (replica.group, replica.machine.memory_bytes(), replica.requests());
            let growth = before.requests.get(&shard).map_or(0, |then| requests.saturating_sub(*then));
            let keyspace = replica.machine.keyspace().filter(|_| sampled == Some(shard));
            LedShard {
                shard,
                bytes,
                rate: (growth * 1000 / millis) as u32,
                is_settled: catalog.placement_of(shard).is_some_and(|wanted| replica.is_settled(wanted)),
                cut: keyspace
                    .and_then(|it| routing::median_cut(&it.sample_bytes(CUT_SAMPLES, env.rng()), bytes)),
            }
        });
        let shards = shards.collect();
        // I/O threads use other cores than the engine's.
        let stats = env.system_stats();
        let cpu_us = (stats.cpu_us.0 + stats.cpu_us.1)
            .saturating_sub(stats.io_threads.iter().map(|it| it.cpu_us).sum());
        let load = Load {
            epoch: catalog.epoch(),
            capacity_bytes: self.capacity_bytes(env),
            used_bytes: self.memory().used_bytes(),
            cpu_permille: (cpu_us.saturating_sub(before.cpu_us.unwrap_or(cpu_us)) / millis) as u32,
            accesses: Vec::new(),
            shards,
        };
        self.load = LoadMeter {
            at: env.now(),
            cpu_us: Some(cpu_us),
            requests: led.iter().map(|replica| (replica.group, replica.requests())).collect(),
            last_sampled: sampled.unwrap_or_default(),
            balanced_epoch: before.balanced_epoch,
        };
        Some(load)
    }

    /// Records that the balancer has nothing to do at this placement epoch.
    pub fn record_balanced(&mut self, epoch: u64) {
        self.load.balanced_epoch = epoch;
    }

    /// Whether this node runs the balancer, and that may yet move something.
    pub fn is_balancing(&self) -> bool {
        self.catalog().filter(|_| self.is_serving(GroupId::META)).is_some_and(|catalog| {
            catalog.is_weighted()
                && balance::from_catalog(catalog).moves
                && catalog.epoch() != self.load.balanced_epoch
        })
    }
}
