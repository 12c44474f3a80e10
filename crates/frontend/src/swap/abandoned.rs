//! Ends the catalog's open swap if its gateway has given it up, is unreachable, or has stopped renewing it.
//! Both the gateway and the meta group's leader watch for this.
//!
//! Invariant: a bound swap is committed if its transaction's receipt exists, and is aborted only after the
//! shard has promised never to record the receipt.

use super::{RESEND_INTERVAL, Stage, Swap, Swapper};
use base::codec::Decode;
use base::{Duration, GroupId, MappingEpoch, Time};
use bytes::Bytes;
use catalog::state::swaps::SwapStep;
use env::request::Waiter;
use env::{Env, Io};
use multiraft::MultiRaft;
use shard::errors::RequestError;
use shard::op::Op;
use shard::state_machine::mapping::{swap_receipt, swap_receipt_slot};
use shard::state_machine::receipts::Settlement;

/// The interval at which the shard is asked for the receipt while the transaction is still prepared.
const PREPARED_INTERVAL: Duration = Duration::from_millis(20);

/// This node's view of the open swap.
#[derive(Debug, Default)]
pub(super) struct Watchdog {
    fence: MappingEpoch,
    /// Whether the swap is bound, and the number of its renewals.
    progress: (bool, u32),
    /// When this node first saw the current `progress`.
    progressed_at: Time,
    /// The operation id of the requests for the swap's receipt.
    id: u64,
    next_attempt: Time,
    /// The fence of the last swap that this node has committed. The view may still show that swap as open.
    ended: MappingEpoch,
}

impl Watchdog {
    /// Records that the swap with this fence is over.
    pub(super) fn record_end(&mut self, fence: MappingEpoch) {
        self.ended = self.ended.max(fence);
    }
}

/// The interval at which a gateway renews the swap of a running transaction.
pub(super) fn renewal_interval(env: &Env) -> Duration {
    env.config().request_timeout / 5
}

impl Swapper<'_> {
    pub(super) fn end_abandoned_swap(&mut self) {
        let (swaps, now) = (&self.raft.view().swaps, self.env.now());
        let Some((fence, open)) = swaps.fence().zip(swaps.open()) else { return };
        let progress = (open.is_bound, open.renewals);
        if (self.swaps.watchdog.fence, self.swaps.watchdog.progress) != (fence, progress) {
            let (id, ended) = (self.operation_ids.allocate(), self.swaps.watchdog.ended);
            self.swaps.watchdog =
                Watchdog { fence, progress, progressed_at: now, id, next_attempt: now, ended };
        }
        let own = &mut *self.swaps;
        let is_late = now.since(own.watchdog.progressed_at) >= 3 * renewal_interval(self.env);
        let is_driven =
            |swap: &Swap| !matches!(swap.stage, Stage::Waiting(_) | Stage::Done | Stage::Failed(_));
        let is_abandoned = match open.gateway == self.env.me() {
            true => is_late || !own.by_client.values().any(is_driven),
            false => {
                self.raft.is_serving(GroupId::META) && (is_late || !self.env.is_in_contact(open.gateway))
            }
        };
        if !is_abandoned || fence <= own.watchdog.ended || now < own.watchdog.next_attempt {
            return;
        }
        own.watchdog.next_attempt = now + RESEND_INTERVAL;
        if base::bug!(self.env.config().bugs.swap_ignores_receipt) {
            return self.write_step(Waiter::None, SwapStep::Abort(fence));
        }
        if open.is_bound {
            let waiter = Waiter::Swap { id: own.watchdog.id, since: now };
            let io = &mut Io::new(self.env, self.connections);
            self.raft.write(io, swap_receipt_shard(self.raft), waiter, &Op::Settle(swap_receipt(fence).id));
        } else {
            base::mark!("swap_cancelled");
            self.write_step(Waiter::None, SwapStep::Cancel(fence));
        }
    }

    /// Commits or aborts a bound swap according to its transaction's outcome. While the outcome is unknown,
    /// the shard is asked again.
    pub(super) fn handle_settlement(&mut self, id: u64, reply: Result<Bytes, RequestError>) {
        let Watchdog { fence, id: awaited, .. } = self.swaps.watchdog;
        let step = match reply.ok().filter(|_| id == awaited).map(Settlement::from_bytes) {
            Some(Ok(Settlement::Executed(_))) => {
                base::mark!("swap_committed_by_receipt");
                SwapStep::Commit(fence, u32::MAX)
            }
            Some(Ok(Settlement::NotExecuted)) => {
                base::mark!("swap_aborted_by_receipt");
                SwapStep::Abort(fence)
            }
            // The transaction will probably end soon, and other clients are waiting, so ask again early.
            Some(Ok(Settlement::Prepared)) => {
                self.swaps.watchdog.next_attempt = self.env.now() + PREPARED_INTERVAL;
                return;
            }
            _ => return,
        };
        self.write_step(Waiter::None, step);
    }
}

/// The shard with the receipts of swaps. A split leaves the first slot and the receipts with the parent.
pub(super) fn swap_receipt_shard(raft: &MultiRaft) -> GroupId {
    raft.view().slots.group_of(swap_receipt_slot())
}
