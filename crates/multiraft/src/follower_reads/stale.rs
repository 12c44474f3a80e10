//! Reads with bounded staleness. A follower answers at once if it has reached a grant that it requested
//! within the last `stale-read-ms`. While such reads arrive, the follower keeps renewing its grant.

use super::Followers;
use super::queue::permits_read;
use crate::indexes::ForkRequest;
use base::{Duration, GroupId, MappingEpoch, OrdMap, Time};
use env::Env;
use env::wire::reads::Point;
use search::{Definition, Fork};
use shard::op::{Invocation, Op};

/// Grants are renewed for this long after the last read.
const RENEWAL_TIME: Duration = Duration::from_secs(10);
/// Grants are renewed after a third of `stale-read-ms`, but at least at this interval, so that keys also
/// expire in good time.
const RENEWAL_INTERVAL_MAX: Duration = Duration::from_secs(1);

/// The followers that renew their grants.
#[derive(Debug, Default)]
pub(super) struct Renewals {
    until: OrdMap<GroupId, Time>,
    next_at: Time,
}

impl Renewals {
    pub(super) fn deadline(&self) -> Option<Time> {
        (!self.until.is_empty()).then_some(self.next_at)
    }
}

/// Permission to read a follower's state now.
#[derive(Clone, Copy, Debug)]
pub struct StaleGrant {
    /// The number of the grant's request. A connection that has had a reply since then needs a later grant.
    pub request: u64,
    group: GroupId,
    point: Point,
    age: Duration,
}

impl StaleGrant {
    /// How old the follower's state may be, in milliseconds, rounded up.
    pub fn age_ms(&self) -> u64 {
        self.age.as_micros().div_ceil(1000) as u64
    }
}

impl Followers<'_> {
    /// The local follower's grant for stale reads, if it is valid. Either way, the grant will be renewed.
    #[inline]
    pub fn stale_grant(&mut self, env: &Env, group: GroupId) -> Option<StaleGrant> {
        self.replicas.follower(self.view, group)?;
        self.shared.follower_reads.renewals.until.insert(group, env.now() + RENEWAL_TIME);
        let replica = self.replicas.follower(self.view, group).filter(|it| it.is_between_entries())?;
        let (grant, machine, config) = (replica.read_queue.reached?, &replica.machine, env.config());
        let since = if base::bug!(config.bugs.reads.age_from_arrival) {
            grant.arrived_at
        } else {
            grant.request.sent_at
        };
        let age = env.now().since(since);
        // After SWAPDB, an earlier state would belong to another database. The grant must also be of the
        // applied term, because a new leader's first entry may move the shard's time ahead of the clocks.
        let is_valid = age
            < self.view.reads.staleness_max * 1000u32.saturating_sub(config.clock_drift_permille) / 1000
            && grant.request.epoch == self.view.swaps.epoch()
            && grant.point.index <= machine.applied()
            && grant.point.term == replica.applied_term
            && grant.point.time <= machine.time_bound()
            && !self.forwarders[group.0 as usize].has_write_in_doubt();
        let point = Point { time: grant.point.time.max(machine.time()), ..grant.point };
        is_valid.then_some(StaleGrant { request: grant.request.number, group, point, age })
    }

    /// Whether a read can be executed at the local follower under `grant`.
    #[inline]
    pub fn permits_stale_read(&mut self, env: &Env, grant: &StaleGrant, read: &Invocation<'_>) -> bool {
        self.replicas.get_mut(grant.group).is_some_and(|replica| {
            permits_read(&replica.machine, self.shared, &Op::Command(read.clone()), &grant.point)
                && !replica.machine.is_cold_command(read)
                && !replica.machine.is_long_command(read, env.config().inline_work_bytes_max)
        })
    }

    /// Executes a read that `permits_stale_read` has just accepted, and appends the reply to `out`.
    #[inline]
    pub fn run_stale(&mut self, env: &mut Env, grant: &StaleGrant, read: &Invocation<'_>, out: &mut Vec<u8>) {
        base::mark!("stale_read");
        let replica = self.replicas.get_mut(grant.group).expect("it has permitted the read");
        env.counters_mut().stale_reads += 1;
        self.shared.follower_reads.busy.insert(grant.group);
        replica.follower().begin_reads(env, self.shared);
        replica.machine.read(read, self.shared.read_input(env, grant.point.time), out);
        replica.follower().end_reads(env, self.shared);
    }

    /// Forks an index under a stale grant. Returns `None` unless the grant's shard is the index's only shard.
    pub fn fork_stale(
        &mut self,
        env: &mut Env,
        grant: &StaleGrant,
        index: &Definition,
        epoch: MappingEpoch,
    ) -> Option<Fork> {
        let [(group, request)] = ForkRequest::all(self.view, index, epoch)[..] else { return None };
        let replica = self.replicas.wake(self.shared, group).filter(|_| group == grant.group)?;
        let fork = request.execute(&mut replica.machine, grant.point.time);
        fork.inspect(|_| env.counters_mut().stale_reads += 1)
    }

    /// Opens an empty batch at each follower whose grant is due for renewal.
    #[inline]
    pub(super) fn renew_grants(&mut self, env: &Env) {
        let (renewals, now) = (&mut self.shared.follower_reads.renewals, env.now());
        if renewals.deadline().is_none_or(|at| now < at) {
            return;
        }
        renewals.next_at = now + (self.view.reads.staleness_max / 3).min(RENEWAL_INTERVAL_MAX);
        renewals.until.retain(|_, until| now < *until);
        for group in Vec::from_iter(renewals.until.keys().copied()) {
            if self.granting_leader(env, group).is_some() {
                self.open_batch(env, group);
            }
        }
    }
}
