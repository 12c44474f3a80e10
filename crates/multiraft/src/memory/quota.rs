//! One memory limit of one node, as the leaders on this node enforce it.
//!
//! If only this node's leaders can evict for the limit, they evict exactly the excess. If leaders on several
//! nodes did that, they would together evict a multiple of the excess. So in that case each node immediately
//! evicts only what would exceed a *ceiling* above the limit, and evicts its share of the remaining excess
//! once in each period.

use super::OVERSHOOT_BYTES_MAX;
use super::budgets::Limit;
use super::floors::Floors;
use base::{Duration, GroupId, NodeId, Time};
use catalog::memory::KEY_OVERHEAD_BYTES;

/// With several evicting nodes, the ceiling exceeds the limit by `1 / MARGIN_SHARE`. Within that margin,
/// memory passes from shards with idle keys to shards that grow.
const MARGIN_SHARE: u64 = 25;

/// The part of the excess that is evicted in one period. It is less than 1 because the reports lag.
const GAIN: f64 = 0.5;

/// A change of more than `1 / REPORTED_SHARE` of a limit is reported at once.
const REPORTED_SHARE: u64 = 256;

/// A growth of more than `1 / JUMP_SHARE` of a limit is a jump: it can't come from the writes in flight.
const JUMP_SHARE: u64 = 16;

/// One limit of one node, and the data that counts against the limit.
#[derive(Debug)]
pub(super) struct Quota {
    pub(super) node: NodeId,
    pub(super) limit: Limit,
    pub(super) bytes: u64,
    /// The node's groups whose sizes are taken from the local replicas, in order.
    pub(super) groups: Vec<GroupId>,
    /// The size of `groups`, the bytes that their pending operations may add, and the bytes that these will
    /// free.
    pub(super) sums: [u64; 3],
    /// The size of `groups` according to this node's last report.
    pub(super) reported: u64,
    /// Whether this node's last report has promised keys to evict in `groups`.
    pub(super) has_reported_keys: bool,
    pub(super) others: Others,
    pub(super) floors: Floors,
    pub(super) state: EvictionState,
}

/// The node's groups that aren't in `Quota::groups`, as other nodes have reported them.
#[derive(Debug, Default)]
pub(super) struct Others {
    pub(super) count: usize,
    pub(super) bytes: u64,
    /// Whether a leader on another node has a key to evict.
    pub(super) can_evict: bool,
    /// The part of an excess that falls to the leaders on this node; `None` if no group has a key to evict.
    pub(super) own_share: Option<f64>,
}

/// The state that outlasts a new report.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct EvictionState {
    ceiling: u64,
    /// The bytes still to evict in this period. Negative if the last evicted key was larger than what was
    /// due.
    due: i64,
    /// When the other nodes have seen the effect of the last `take_small_share`.
    next_share: Time,
    /// Whether the last step of eviction found no key.
    pub(super) is_exhausted: bool,
}

impl Quota {
    /// The bytes that the node holds once it has caught up with its shards' leaders.
    pub(super) fn used(&self) -> u64 {
        self.others.bytes + self.sums[0]
    }

    #[inline]
    pub(super) fn covers(&self, group: GroupId) -> bool {
        self.groups.binary_search(&group).is_ok()
    }

    /// The bytes to evict before an operation that adds `next` beyond the size of its arguments.
    #[inline]
    pub(super) fn excess(&self, next: u64) -> u64 {
        let next = if matches!(self.limit, Limit::Database(_)) { 0 } else { next };
        let total = (self.used() + self.sums[1] + next).saturating_sub(self.sums[2]);
        let due = total.saturating_sub(self.bytes).min(self.state.due.max(0) as u64);
        total.saturating_sub(self.state.ceiling).max(due)
    }

    /// The part of `excess` that is caused by this node's pending operations and by the next operation.
    pub(super) fn own_excess(&self, next: u64) -> u64 {
        self.excess(next).min((self.sums[1] + next).saturating_sub(self.sums[2]))
    }

    /// Whether nothing more fits without an eviction.
    #[inline]
    pub(super) fn is_reached(&self) -> bool {
        let kept = self.used().saturating_sub(self.sums[2]);
        kept + KEY_OVERHEAD_BYTES > self.bytes
            || kept + self.sums[1] > self.bytes.saturating_add(OVERSHOOT_BYTES_MAX)
    }

    /// Whether the limit is reached, and no key may be evicted for it.
    pub(super) fn refuses_writes(&self) -> bool {
        self.is_reached() && self.others.own_share.is_none()
    }

    /// Whether the other nodes must learn of this node's changes now.
    pub(super) fn has_news(&self) -> bool {
        let is_full = |own: u64| self.others.bytes + own + KEY_OVERHEAD_BYTES > self.bytes;
        self.sums[0].abs_diff(self.reported) > self.bytes / REPORTED_SHARE
            || self.state.is_exhausted && self.has_reported_keys && self.sums[0] != self.reported
            || self.others.own_share.is_none() && is_full(self.sums[0]) != is_full(self.reported)
    }

    /// Counts the bytes that a pending operation adds and frees.
    pub(super) fn add_pending(&mut self, growth: u64, freed: u64) {
        (self.sums[1], self.sums[2]) = (self.sums[1] + growth, self.sums[2] + freed);
        if self.state.due > 0 {
            self.state.due -= freed as i64;
        }
    }

    /// Sets new sums. The ceiling follows the node's usage down towards the limit, so that no write refills
    /// the memory that was freed.
    pub(super) fn set_sums(&mut self, sums: [u64; 3]) {
        self.sums = sums;
        self.state.ceiling = self.state.ceiling.min(self.shared_ceiling());
    }

    /// Continues from the state of the `former` quota. If the limit, the node's shards or their sizes have
    /// jumped, there may be a large excess, whose shares are known only in the next period.
    pub(super) fn resume(&mut self, former: Option<&Self>) {
        let shape = |it: &Self| (it.bytes, it.groups.len() + it.others.count);
        let is_close = |former: &Self| {
            self.used() <= former.used().max(self.bytes).saturating_add(self.bytes / JUMP_SHARE)
        };
        match former.filter(|former| shape(former) == shape(self) && is_close(former)) {
            Some(former) => self.state = former.state,
            None if self.others.bytes > 0 && self.limit != Limit::Local => {
                self.state.ceiling = self.shared_ceiling()
            }
            None => self.state.ceiling = self.bytes,
        }
    }

    /// Decides what the leaders on this node evict in the next period.
    pub(super) fn begin_period(&mut self) {
        (self.state.ceiling, self.state.due) =
            self.own_due().map_or((self.bytes, 0), |due| (self.shared_ceiling(), due));
    }

    /// Takes this node's share of a small excess without waiting for the next period. Otherwise a shard that
    /// grows fast would reach the ceiling, and its leader would empty its other shards for it.
    pub(super) fn take_small_share(&mut self, now: Time, round_trip: Duration) {
        let is_small = (1..=self.bytes / JUMP_SHARE).contains(&self.used().saturating_sub(self.bytes));
        if let Some(due) =
            self.own_due().filter(|_| is_small && self.sums[2] == 0 && now >= self.state.next_share)
        {
            (self.state.due, self.state.next_share) = (due, now + round_trip);
        }
    }

    /// The bytes that the leaders on this node must evict, if they share the eviction with other nodes.
    fn own_due(&self) -> Option<i64> {
        let excess = self.used().saturating_sub(self.sums[2]).saturating_sub(self.bytes);
        let share = self.others.own_share.filter(|share| *share < 1.0)?;
        Some(self.state.due.min(0) + (excess as f64 * share * GAIN).ceil() as i64)
    }

    fn shared_ceiling(&self) -> u64 {
        self.used().max(self.bytes.saturating_add(self.bytes / MARGIN_SHARE))
    }
}
