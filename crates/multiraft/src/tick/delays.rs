//! Keeps this node's own delays from starting elections: a stall of the engine, and a long disk write.

use super::Ticks;
use crate::faults::starvation::Starvation;
use crate::groups::Replicas;
use base::Duration;
use env::Env;

/// A longer gap between two ticks is a stall, unless the node has planned to sleep longer. This much of every
/// gap still counts towards timeouts, so that even a node that stalls all the time detects a dead leader.
const TICK_GAP_MAX: Duration = Duration::from_millis(50);

impl Ticks {
    /// Discounts this node's own delays from its timeouts. This must run before the replicas check their
    /// timers. After a stall, a tick is the first work of a flush.
    pub(super) fn discount_delays(
        &mut self,
        replicas: &mut Replicas,
        starvation: &mut Starvation,
        env: &mut Env,
        planned_delay: Duration,
    ) {
        let now = env.now();
        let gap = self.last_at.replace(now).map_or(Duration::ZERO, |last| now.since(last));
        let stall = gap.saturating_sub(TICK_GAP_MAX + planned_delay);
        self.has_stalled = !stall.is_zero();
        let (user_us, system_us) = env.system_stats().cpu_us;
        starvation.record_tick(now, gap, stall, Duration::from_micros(user_us + system_us));
        if !stall.is_zero() {
            env.peers_mut().values_mut().for_each(|peer| peer.discount_stall(stall));
        }
        self.disk_busy_until = self.disk_busy_until.max(env.disk().busy_until().unwrap_or_default());
        if stall.is_zero() && now >= self.disk_busy_until {
            return;
        }
        for replica in replicas.iter_mut() {
            if !stall.is_zero() {
                replica.raft.discount_stall(now, stall);
            }
            if now < self.disk_busy_until {
                replica.raft.hint_disk_busy(now);
            }
        }
    }
}
