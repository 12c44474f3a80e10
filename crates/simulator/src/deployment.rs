//! Draws the world of a seed: its hosts, their past and distance, and its workloads. Scenarios choose those
//! themselves, and start from `run::settings`.

use crate::faults::Style;
use crate::run::{settings, with_balancer};
use crate::workload::WorkloadSet;
use crate::world::{Distance, MILLI, Past, Settings};
use base::Rng;
use node::api::{AdmissionLimits, Config, PipelineOrder, ValueCache};

/// Most users have one node or three.
const HOSTS: [usize; 16] = [1, 1, 1, 2, 3, 3, 3, 3, 3, 3, 4, 4, 5, 5, 6, 7];

/// The settings of a seed.
pub fn draw(seed: u64) -> Settings {
    let (mut settings, rng) = (settings(seed), &mut Rng::new(seed ^ 0x0de9_107e));
    (settings.hosts, settings.clients) = (pick(rng, &HOSTS), rng.between(2, 5) as usize);
    (settings.inspects, settings.engines) = (true, [].into());
    if matches!(settings.hosts, 1 | 3) && rng.chance(1, 2) {
        // Use the default configuration. Only the times that would outlast a run stay short.
        let Config { delta_lifetime_max, handover_time_max, backup_idle_interval, version, .. } =
            settings.config;
        settings.config = Config {
            shards: 1,
            delta_lifetime_max,
            handover_time_max,
            backup_idle_interval,
            version,
            ..Config::default()
        };
        (settings.mirrors, settings.lossy, settings.segment_bytes) = (1, false, 64 << 10);
    } else {
        settings = with_unusual_settings(settings, rng);
    }
    settings.past = match rng.below(8) {
        0 => Past::Restored,
        1 => Past::RestoredBesideLiveData,
        2 => Past::Recovered,
        // The previous release doesn't withstand these faults.
        3 | 4 if !matches!(settings.style, Style::GreyFailures | Style::AllClocks) => {
            Past::Release(catalog::OLDEST_SERVED_VERSION)
        }
        5 => Past::Split,
        _ => Past::None,
    };
    if settings.engines.is_empty() && settings.hosts > 1 {
        settings.zones = pick(rng, &["", "", "abcabca", "aabbbab", "abccccc"]);
        if !settings.zones.is_empty() {
            settings.distance = pick(rng, &[Distance::ZONES, Distance::ZONES, Distance::REGIONS]);
        }
        if settings.past == Past::None && rng.chance(1, 2) {
            settings = settings.with_initial_members();
        }
    }
    settings.disk_slowness = pick(rng, &[1, 1, 1, 10]);
    // A leader reads four appends from its log at a time. If those are tiny, no follower catches up.
    if settings.disk_slowness > 1 {
        settings.config.append_bytes_max = settings.config.append_bytes_max.max(4_000);
    }
    // A gateway's clients share three upload pieces per round trip. With tiny pieces, a write would take a
    // minute.
    if settings.distance == Distance::REGIONS {
        settings.config.piece_bytes = settings.config.piece_bytes.max(32);
    }
    settings.turn_period = pick(rng, &[1, MILLI / 2, MILLI, MILLI]);
    settings.config.log_start_max = pick(rng, &[1, 1 << 10, 1 << 20, 1 << 34]);
    settings.workloads = WorkloadSet::draw(rng);
    settings.workloads.attached &= settings.hosts <= 3;
    if settings.workloads.maxmemory {
        settings.clients = 0;
    }
    // Nodes aren't replaced in runs with local databases, which would be lost with their node.
    settings.config.seeds.dead_node_timeout_ms.take_if(|_| settings.workloads.local);
    if settings.config.pipeline_order == PipelineOrder::Shard
        && (settings.workloads.pipelines || settings.workloads.commands)
    {
        settings.config.pipeline_order = PipelineOrder::Connection;
    }
    settings.config.value_cache = rng.chance(1, 2).then(|| ValueCache {
        bytes: pick(rng, &[0, 0, 300, 4_000]),
        value_bytes_min: pick(rng, &[1, 1, 12]),
        queue_bytes: pick(rng, &[16 << 10, 4 << 20]),
    });
    // These limits delay replies, so they are set only in lossy runs, which the checkers of reply times skip.
    if settings.lossy && settings.config.value_cache.is_some() {
        settings.config.reserved_value_bytes_max = pick(rng, &[4, 100, u64::MAX]);
    }
    if settings.lossy && rng.chance(1, 4) {
        settings.config.reserved_copy_bytes_max = pick(rng, &[40, 2_000, 20_000]);
    }
    if settings.lossy && rng.chance(1, 3) {
        settings.config.budget_bytes = Some(pick(rng, &[32, 240, 16_000]));
    }
    // Under `pipeline-order shard`, a starved command can't be repeated once later commands follow it.
    settings.config.starves_entries =
        settings.lossy && settings.config.pipeline_order != PipelineOrder::Shard && rng.chance(1, 3);
    settings
}

fn with_unusual_settings(mut settings: Settings, rng: &mut Rng) -> Settings {
    // Commands then often wait for admission. The checkers of prompt replies and wake-ups skip lossy runs.
    if settings.lossy && rng.chance(1, 2) {
        settings.config.admission = AdmissionLimits { min: 2, idle: 4, max: 8 };
    }
    // With the shortest logs, snapshots take much of the time, and few replicas catch up from a log.
    let scale = pick(rng, &[1, 8, 16]);
    settings.config.log_bytes_max *= scale;
    settings.segment_bytes *= scale;
    // The timeout for dead nodes is short enough for most faults to outlast it.
    settings.config.seeds.dead_node_timeout_ms = rng.chance(1, 3).then(|| rng.between(1_000, 2_500));
    // With 0, a node never visits an idle group, so a missing wake-up shows.
    if rng.chance(3, 5) {
        settings.config.idle_groups_per_tick = 0;
    }
    if rng.chance(1, 3) {
        settings = with_balancer(settings);
        settings.config.shards = rng.between(1, 4) as u32;
    }
    settings.config.seeds.leader_placement = pick(rng, &[None, Some("primary"), Some("spread")]);
    if settings.hosts >= 5 && rng.chance(1, 4) {
        settings.engines = [(3, 0), (4, rng.below(2) as usize)].into();
    }
    settings
}

fn pick<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.below(choices.len() as u64) as usize]
}
