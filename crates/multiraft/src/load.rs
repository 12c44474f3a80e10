//! Measures this node and the shards that it leads, for the balancer.

use crate::groups::MultiRaft;
use crate::replica::Replica;
use base::{GroupId, OrdMap, Slot, Time};
use catalog::settings::balance;
use env::Env;
use env::wire::load::{LedShard, Load};

/// The counters at the last measurement.
#[derive(Debug, Default)]
pub(crate) struct LoadMeter {
    at: Time,
    cpu_us: Option<u64>,
    requests: OrdMap<GroupId, u64>,
    last_sampled: GroupId,
    /// The split points found by sampling keys, by shard and by the child that the shard had split off last.
    cuts: OrdMap<(GroupId, Option<GroupId>), Slot>,
    /// The placement epoch at which this node's balancer has last had nothing to do.
    balanced_epoch: u64,
    /// Why the balancer did nothing at `balanced_epoch`, if something needed doing.
    obstacle: Option<String>,
}

impl MultiRaft {
    /// The load since the last call, without the clients' accesses.
    pub fn measure_load(&mut self, env: &mut Env) -> Option<Load> {
        let (catalog, before) = (self.catalog()?, &self.load);
        let (millis, settings) =
            (env.now().since(before.at).as_millis().max(1) as u64, balance::from_catalog(catalog));
        let led: Vec<&Replica> = self.replicas.iter().filter(|it| it.is_serving() && it.is_shard()).collect();
        let led_keys =
            led.iter().filter(|_| settings.splits).filter_map(|it| Some((*it, it.machine.keyspace()?)));
        // Sampling a shard's keys delays clients, so each report samples only one shard.
        let uncut =
            led_keys.filter(|(_, keys)| keys.memory_bytes() > 0 && cut_of(&keys.bytes_by_page()).is_none());
        let sampled = uncut.min_by_key(|(it, _)| (it.group <= before.last_sampled, it.group));
        let range_of = |it: &Replica| (it.group, it.machine.ownership().and_then(|own| own.last_child));
        let cuts = OrdMap::from_iter(led.iter().filter_map(|replica| {
            let cut = match sampled.filter(|(it, _)| it.group == replica.group) {
                Some((_, keys)) => cut_of(&keys.bytes_by_slot(env.rng())),
                None => before.cuts.get(&range_of(replica)).copied(),
            };
            Some((range_of(replica), cut?))
        }));
        let shards = led.iter().map(|replica| {
            let (shard, bytes, requests) = (replica.group, replica.machine.data_bytes(), replica.requests());
            let growth = before.requests.get(&shard).map_or(0, |then| requests.saturating_sub(*then));
            let keyspace = replica.machine.keyspace().filter(|it| settings.splits && it.memory_bytes() > 0);
            LedShard {
                shard,
                bytes,
                rate: (growth * 1000 / millis) as u32,
                is_settled: catalog.placement_of(shard).is_some_and(|wanted| replica.is_settled(wanted)),
                cut: keyspace
                    .and_then(|it| cut_of(&it.bytes_by_page()).or(cuts.get(&range_of(replica)).copied())),
            }
        });
        let shards = shards.collect();
        // I/O threads use other cores than the engine's.
        let stats = env.system_stats();
        let cpu_us = (stats.cpu_us.0 + stats.cpu_us.1)
            .saturating_sub(stats.io_threads.iter().map(|it| it.cpu_us).sum());
        let load = Load {
            epoch: catalog.epoch(),
            capacity_bytes: self.memory_view().capacity_bytes(env),
            used_bytes: self.memory().used_bytes(),
            cpu_permille: (cpu_us.saturating_sub(before.cpu_us.unwrap_or(cpu_us)) / millis) as u32,
            accesses: Vec::new(),
            shards,
        };
        self.load = LoadMeter {
            at: env.now(),
            cpu_us: Some(cpu_us),
            requests: led.iter().map(|replica| (replica.group, replica.requests())).collect(),
            last_sampled: sampled.map(|(it, _)| it.group).unwrap_or_default(),
            cuts,
            obstacle: before.obstacle.clone(),
            balanced_epoch: before.balanced_epoch,
        };
        Some(load)
    }

    /// Records that the balancer does nothing at this placement epoch. `obstacle` says why, if it should act.
    pub fn record_balanced(&mut self, epoch: u64, obstacle: Option<String>) {
        (self.load.balanced_epoch, self.load.obstacle) = (epoch, obstacle);
    }

    /// Why the balancer can't act although it should, if this node runs the balancer.
    pub fn balancer_obstacle(&self) -> Option<&str> {
        let is_current =
            self.is_serving(GroupId::META) && self.catalog()?.epoch() == self.load.balanced_epoch;
        self.load.obstacle.as_deref().filter(|_| is_current)
    }

    /// Whether this node runs the balancer, and the balancer may still move something.
    pub fn is_balancing(&self) -> bool {
        self.catalog().filter(|_| self.is_serving(GroupId::META)).is_some_and(|catalog| {
            catalog.is_weighted()
                && balance::from_catalog(catalog).moves
                && catalog.epoch() != self.load.balanced_epoch
        })
    }
}

fn cut_of(weights: &[(Slot, u64)]) -> Option<Slot> {
    routing::median_cut(weights, weights.iter().map(|(_, bytes)| bytes).sum())
}
