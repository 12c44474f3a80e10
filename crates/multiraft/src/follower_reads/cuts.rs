//! Cuts: reads and searches over several shards, executed at this node's followers.
//!
//! One node must lead all the shards, and takes their points in one step. If nothing is locked at any point,
//! the parts show each transaction whole or not at all, as in a split local read. If one part fails, the
//! whole cut fails.

use super::queue::permits_read;
use super::{Follower, Followers, is_locked, suits_followers};
use crate::indexes::ForkRequest;
use crate::shared::Context;
use base::{GroupId, MappingEpoch, OrdMap};
use bytes::Bytes;
use catalog::Feature;
use env::Env;
use env::request::Waiter;
use env::trace::record::Kind;
use env::wire::reads::Point;
use search::{Definition, Fork};
use shard::op::Op;
use shard::{StateMachine, lock_set};
use std::collections::VecDeque;
use twophase::Part as TxnPart;

/// The results of the parts of a cut.
#[derive(Debug, Default)]
pub struct CutResult {
    /// The outcome of each shard's operations.
    pub outcomes: Vec<(GroupId, Bytes)>,
    /// The forks, by their position among the parts.
    pub forks: OrdMap<usize, Fork>,
}

/// A node's cuts.
#[derive(Debug, Default)]
pub(crate) struct Cuts {
    last_id: u64,
    active: OrdMap<u64, Cut>,
    finished: VecDeque<(Waiter, Option<CutResult>)>,
}

#[derive(Debug)]
struct Cut {
    waiter: Waiter,
    parts: usize,
    result: CutResult,
}

/// One shard's part of a cut.
#[derive(Debug)]
pub(super) struct Part {
    pub(super) cut: u64,
    position: usize,
    work: Work,
}

#[derive(Debug)]
enum Work {
    Operations(Bytes),
    Fork(ForkRequest),
}

impl Work {
    /// Whether the work could be done in the replica's present state, which the granted state probably
    /// resembles.
    fn is_possible(&self, machine: &StateMachine) -> bool {
        match self {
            Self::Operations(operations) => {
                machine.txns().locks().is_empty() && !machine.may_have_cold_values()
                    || decode(operations).is_some_and(|op| !is_locked(machine, &op) && !is_cold(machine, &op))
            }
            Self::Fork(request) => request.is_possible(machine),
        }
    }
}

impl Cuts {
    pub(super) fn has_finished(&self) -> bool {
        !self.finished.is_empty()
    }

    pub(super) fn waiter_of(&self, part: &Part) -> Option<Waiter> {
        self.active.get(&part.cut).map(|cut| cut.waiter)
    }

    /// Fails the cuts that a grant covers only in part. `covered` has the number of covered parts of each
    /// cut. A search also fails unless this node `has_catalog`, that is, the leader's definitions of the
    /// indexes.
    pub(super) fn check_grant(&mut self, env: &mut Env, covered: OrdMap<u64, usize>, has_catalog: bool) {
        for (id, parts) in covered {
            let Some(cut) = self.active.get(&id) else { continue };
            let is_whole = parts == cut.parts || base::bug!(env.config().bugs.reads.cut_mixes_grants);
            if !is_whole || matches!(cut.waiter, Waiter::Search { .. }) && !has_catalog {
                self.finish(env, id, false);
            }
        }
    }

    fn finish(&mut self, env: &mut Env, id: u64, is_read: bool) {
        let Some(Cut { waiter, result, .. }) = self.active.remove(&id) else { return };
        if is_read {
            base::mark!("cut_read_at_followers");
            env.counters_mut().follower_reads += 1;
        } else {
            env.counters_mut().follower_read_fallbacks += 1;
        }
        self.report(waiter, is_read.then_some(result));
    }

    /// Queues the end of a cut for `Followers::poll_cut`.
    pub(crate) fn report(&mut self, waiter: Waiter, result: Option<CutResult>) {
        self.finished.push_back((waiter, result));
    }
}

impl Followers<'_> {
    /// Begins a cross-shard read at this node's followers, if that is likely to succeed. Returns whether the
    /// read has begun. The result comes from `poll_cut`.
    pub fn read_cut(&mut self, env: &mut Env, waiter: Waiter, parts: &OrdMap<GroupId, TxnPart>) -> bool {
        let is_plain = |part: &TxnPart| {
            lock_set::decode(&part.operations).is_some_and(|(_, it)| {
                it.watched.is_empty()
                    && it.listings.is_empty()
                    && it.commands.iter().all(|it| suits_followers(it.spec))
            })
        };
        let work = parts.iter().map(|(group, part)| (*group, Work::Operations(part.operations.clone())));
        let follows = |group| self.replicas.follower(self.view, group).is_some();
        parts.iter().all(|(group, part)| follows(*group) && is_plain(part))
            && self.begin_cut(env, waiter, work.collect())
    }

    /// Begins to fork `indexes` on all their shards at this node's followers, if that is likely to succeed.
    /// Returns whether the cut has begun. The forks come from `poll_cut`.
    pub fn fork_cut<'a>(
        &mut self,
        env: &mut Env,
        waiter: Waiter,
        indexes: impl Iterator<Item = (&'a Definition, MappingEpoch)>,
    ) -> bool {
        let forks = indexes.flat_map(|(definition, epoch)| ForkRequest::all(self.view, definition, epoch));
        let work: Option<Vec<_>> = forks
            .map(|(group, fork)| self.replicas.follower(self.view, group).map(|_| (group, Work::Fork(fork))))
            .collect();
        work.is_some_and(|work| self.begin_cut(env, waiter, work))
    }

    /// The next cut that has ended. A cut without a result must be read at the leaders instead.
    #[inline]
    pub fn poll_cut(&mut self) -> Option<(Waiter, Option<CutResult>)> {
        self.shared.follower_reads.cuts.finished.pop_front()
    }

    fn begin_cut(&mut self, env: &mut Env, waiter: Waiter, parts: Vec<(GroupId, Work)>) -> bool {
        let mut leaders = parts.iter().map(|(group, work)| {
            let (replica, leader) = self.granting_leader(env, *group)?;
            // A leader that needs a round of heartbeats grants each shard separately, which is of no use to a
            // cut.
            let is_granted_at_once = || {
                env.config().lease_reads
                    || env.supports(Feature::ClocklessReads)
                        && replica.raft.leader().is_some_and(|leader| replica.raft.is_quorum_with(leader))
            };
            let has_one_grant = *group == parts[0].0 || is_granted_at_once();
            (has_one_grant && work.is_possible(&replica.machine)).then_some(leader)
        });
        let may_differ = base::bug!(env.config().bugs.reads.cut_mixes_grants);
        let first = leaders.next().flatten();
        if first.is_none() || !leaders.all(|leader| leader == first || may_differ) {
            env.counters_mut().follower_read_fallbacks += 1;
            return false;
        }
        let cuts = &mut self.shared.follower_reads.cuts;
        cuts.last_id += 1;
        let cut = cuts.last_id;
        cuts.active.insert(cut, Cut { waiter, parts: parts.len(), result: CutResult::default() });
        for (position, (group, work)) in parts.into_iter().enumerate() {
            self.open_batch(env, group).parts.push(Part { cut, position, work });
        }
        true
    }
}

impl Follower<'_> {
    /// Reads one part of a cut at `point`, which this replica has reached. Fails the cut if that isn't
    /// possible.
    pub(super) fn end_part(&mut self, cx: &mut Context, part: Part, point: Option<Point>) {
        // This follower's request has confirmed the leader only up to the time of sending. If the follower
        // has voted since, a new leader may have changed this shard before the other shards' points were
        // taken.
        let point = point.filter(|point| point.term == self.raft.term());
        let point = point.filter(|point| match &part.work {
            Work::Operations(it) => decode(it).is_some_and(|op| {
                permits_read(self.machine, cx.shared, &op, point) && !is_cold(self.machine, &op)
            }),
            Work::Fork(_) => true,
        });
        let input = point.map(|Point { time, .. }| cx.shared.read_input(cx.env, time));
        let cuts = &mut cx.shared.follower_reads.cuts;
        let Some(Cut { waiter, parts, result }) = cuts.active.get_mut(&part.cut) else { return };
        let mut result_bytes = 0;
        let is_read = input.is_some_and(|input| match &part.work {
            Work::Operations(operations) => {
                let outcome = self.machine.read_part(operations, input).and_then(Result::ok);
                let outcome = outcome.inspect(|it| result_bytes = it.len());
                outcome.map(|it| result.outcomes.push((self.group, it))).is_some()
            }
            Work::Fork(request) => request
                .execute(self.machine, input.time)
                .map(|it| result.forks.insert(part.position, it))
                .is_some(),
        });
        if is_read {
            cx.env.trace_for(waiter, self.group, Kind::Read, cx.env.me().0.into());
        }
        if !is_read || result.outcomes.len() + result.forks.len() == *parts {
            cuts.finish(cx.env, part.cut, is_read);
        }
        cx.shared.memory.record_result(result_bytes);
        self.make_room_for_accesses(cx.env, cx.shared);
    }
}

fn is_cold(machine: &StateMachine, op: &Op<'_>) -> bool {
    op.commands().iter().any(|command| machine.is_cold_command(command))
}

fn decode(operations: &[u8]) -> Option<Op<'_>> {
    lock_set::decode(operations).map(|(_, transaction)| Op::Transaction(transaction))
}
