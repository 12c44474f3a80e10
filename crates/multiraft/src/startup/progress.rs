//! How much of its snapshots and its log a starting node has loaded.

use crate::groups::{MultiRaft, ReplicaState, Replicas};
use base::{Duration, Time};
use env::Env;
use env::api::Level;
use keyspace::cold::VALUE_BYTES_MIN;
use storage::RecoveredGroup;

/// The interval between two progress reports in the node's log.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);

/// The progress of a start.
#[derive(Debug, Default)]
pub(crate) struct StartProgress {
    total_bytes: u64,
    loaded_bytes: u64,
    report_at: Time,
}

impl StartProgress {
    pub(super) fn new<'a>(now: Time, groups: impl Iterator<Item = &'a RecoveredGroup>) -> Self {
        let total_bytes = groups.map(|group| snapshot_bytes(group) + group.on_disk.bytes).sum();
        Self { total_bytes, loaded_bytes: 0, report_at: now + REPORT_INTERVAL }
    }

    /// Fails if the snapshots can't fit under the memory cap. The log isn't counted, because it is unknown
    /// whether its entries add data.
    pub(super) fn check_memory<'a>(
        &self,
        env: &mut Env,
        groups: impl Iterator<Item = &'a RecoveredGroup>,
    ) -> Result<(), String> {
        let keeps_more = env.config().value_cache.is_some_and(|it| it.value_bytes_min > VALUE_BYTES_MIN);
        if keeps_more && env.config().memory_cap_bytes.is_some_and(|cap| self.total_bytes > cap) {
            let text =
                "if this node runs out of memory while it loads its data, lower --cold-value-bytes-min";
            env.log(Level::Info, text);
        }
        let config = env.config();
        let limits = config.memory_cap_bytes.zip(config.data_bytes_max());
        let Some((cap, usual)) = limits.filter(|_| config.value_cache.is_none()) else { return Ok(()) };
        // With `maxmemory`, data may take all that the process doesn't need for itself.
        let (bytes, bytes_max) = (groups.map(snapshot_bytes).sum::<u64>(), (2 * usual).max(cap / 4 * 3));
        let advice = "start it with --value-cache-bytes, or with more memory; nothing is lost";
        if bytes > bytes_max {
            return Err(format!(
                "this node's snapshots have {bytes} bytes, and its {cap} bytes of memory have room for {bytes_max}: {advice}"
            ));
        }
        if self.total_bytes > bytes_max {
            let text = format!("if this node runs out of memory while it loads its data, {advice}");
            env.log(Level::Info, text);
        }
        Ok(())
    }

    pub(crate) fn add(&mut self, bytes: usize) {
        self.loaded_bytes = self.total_bytes.min(self.loaded_bytes + bytes as u64);
    }

    pub(crate) fn report(&mut self, replicas: &Replicas, is_loaded: bool, env: &mut Env) {
        if env.now() < self.report_at {
            return;
        }
        self.report_at = env.now() + REPORT_INTERVAL;
        let (loaded, total) = (self.loaded_bytes, self.total_bytes);
        if !is_loaded && replicas.states().iter().any(ReplicaState::is_starting) {
            let percent = loaded * 100 / total.max(1);
            let text = format!("loading the snapshots and the log: {percent} % of {} MiB", total >> 20);
            env.log(Level::Info, text);
        } else if env.config().value_cache.is_some() {
            let late =
                replicas.iter().filter(|it| it.is_slow_to_take_over(env.now()) && !it.values.is_stopped());
            if let count @ 1.. = late.map(|it| it.unapplied_entries()).sum::<u64>() {
                let text = format!("catching up with writes to cold values: {count} log entries to apply");
                env.log(Level::Info, text);
            }
        }
    }
}

fn snapshot_bytes(group: &RecoveredGroup) -> u64 {
    group.snapshot.iter().flat_map(|record| &record.chunks).map(|chunk| chunk.bytes).sum()
}

impl MultiRaft {
    /// The bytes that the starting node has loaded, and the total bytes that it must load.
    pub fn start_progress(&self) -> (u64, u64) {
        (self.start_progress.loaded_bytes, self.start_progress.total_bytes)
    }
}
