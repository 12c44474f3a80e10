//! After a recovery, the plan accounts for every torn transfer, and no shard holds a part of an entry.
//!
//! Each half of a transfer changes an account's balance and writes a receipt in the same slot, so the
//! receipts show which halves have survived.

use super::Violation;
use base::{GroupId, NodeId, OrdMap, UnixMillis};
use recovery::{Plan, ReplicaReport, TornTransaction, Unchecked};

const CHECKER: &str = "recovery";

/// A transfer that was sent before the disaster.
#[derive(Clone, Debug)]
pub struct Transfer {
    /// The transfer's number, which names its receipts.
    pub number: usize,
    /// The two accounts, and the change of each balance.
    pub halves: [(u64, i64); 2],
    /// The node that the transfer was sent to.
    pub gateway: NodeId,
    /// A lower bound on the gateway's time when the transfer was sent.
    pub sent: UnixMillis,
    /// An upper bound on the gateway's time when the reply arrived, if it did.
    pub answered: Option<UnixMillis>,
    /// Whether the transfer was acknowledged so early that the survivors must have it.
    pub must_survive: bool,
}

impl Transfer {
    /// Whether the transfer's transaction can have this coordinator and timestamp.
    fn may_have_id(&self, coordinator: NodeId, at: UnixMillis) -> bool {
        let is_in_time = self.answered.is_none_or(|answered| at <= answered);
        coordinator == self.gateway && self.sent <= at && is_in_time
    }
}

/// The torn transfers that a plan has accounted for.
#[derive(Clone, Copy, Debug, Default)]
pub struct Torn {
    /// The number of torn transfers that the plan names.
    pub named: usize,
    /// The number of torn transfers that the plan covers only by a warning about transactions that it can't
    /// name.
    pub unnamed: usize,
}

/// The key of an account's balance.
pub fn balance_key(account: u64) -> String {
    format!("{{{account}}}balance")
}

/// The key of an account's receipt for a transfer.
pub fn receipt_key(account: u64, transfer: usize) -> String {
    format!("{{{account}}}receipt-{transfer}")
}

/// Checks the keys of the recovered cluster, `found`, against the transfers and the plan.
pub fn check(transfers: &[Transfer], found: &OrdMap<String, i64>, plan: &Plan) -> (Vec<Violation>, Torn) {
    let shard_of = |account: u64| plan.catalog.slots().group_of_key(balance_key(account).as_bytes());
    let report_of = |account: u64| plan.shards[&shard_of(account)].as_ref();
    let (mut violations, mut torn, mut sums) = (Vec::new(), Torn::default(), OrdMap::new());
    for transfer in transfers {
        let Transfer { number, halves, sent, must_survive, .. } = transfer;
        let (kept, lost): (Vec<_>, Vec<_>) =
            halves.iter().partition(|(account, _)| found.contains_key(&receipt_key(*account, *number)));
        for (account, change) in &kept {
            *sums.entry(*account).or_insert(0) += change;
        }
        let is_sound = |(account, _): &(u64, i64)| report_of(*account).is_some_and(|one| !one.is_damaged());
        if *must_survive && !lost.is_empty() && halves.iter().all(is_sound) {
            violations
                .push(Violation::new(CHECKER, format!("transfer {number} was on every disk, and is lost")));
        }
        let (&[(kept, _)], &[(lost, _)]) = (&kept[..], &lost[..]) else { continue };
        let key = Some(receipt_key(kept, *number).into_bytes());
        // A transaction from before a split names the parent shard.
        let is_among = |shards: &[GroupId], account: u64| {
            lineage(plan, shard_of(account)).any(|shard| shards.contains(&shard))
        };
        let fits = |named: &TornTransaction| {
            (is_among(&named.kept, kept) || is_among(&named.missing, kept)) && is_among(&named.missing, lost)
        };
        // A transaction that only a snapshot remembers has no keys, and may be a batch of several transfers.
        let is_it = |named: &TornTransaction| match is_among(&named.without_keys, kept) {
            true => transfer.may_have_id(named.id.session.node, named.id.timestamp.millis()),
            false => named.keys.iter().any(|(_, written)| *written == key),
        };
        if plan.torn.iter().any(|named| fits(named) && is_it(named)) {
            torn.named += 1;
        } else if is_covered(plan, shard_of(lost), *sent) || lacks_undo_logs(report_of(kept)) {
            torn.unnamed += 1;
        } else {
            let text =
                format!("transfer {number} is missing on {}, and the plan doesn't say so", shard_of(lost));
            violations.push(Violation::new(CHECKER, text));
        }
    }
    for account in transfers.iter().flat_map(|transfer| transfer.halves).map(|(account, _)| account) {
        sums.entry(account).or_insert(0);
    }
    for (account, sum) in sums {
        let balance = found.get(&balance_key(account)).copied().unwrap_or(0);
        if balance != sum && report_of(account).is_none_or(|report| report.snapshot.lost.is_empty()) {
            let text = format!("account {account} has {balance}, but its receipts add up to {sum}");
            violations.push(Violation::new(CHECKER, text));
        }
    }
    (violations, torn)
}

/// Whether the plan says that a snapshot's header is lost, so that its open transactions can't be undone.
fn lacks_undo_logs(report: Option<&ReplicaReport>) -> bool {
    report.is_some_and(|report| report.snapshot.lost.contains(&0))
}

/// A shard and its ancestors by splits. A child takes the upper slots of its parent, and all shards between
/// the two in slot order are younger than the child.
fn lineage(plan: &Plan, shard: GroupId) -> impl Iterator<Item = GroupId> {
    std::iter::successors(Some(shard), |child| {
        let before = plan.catalog.slots().ranges().map(|(_, group)| group).take_while(|group| group != child);
        before.filter(|group| group < child && *child > plan.local_group()).last()
    })
}

/// Whether the plan says that `shard` may lack unnamed transactions of this time.
fn is_covered(plan: &Plan, shard: GroupId, sent: UnixMillis) -> bool {
    match plan.unchecked.get(&shard) {
        Some(Unchecked::Forgotten { until, .. }) => sent <= *until,
        Some(Unchecked::Lost | Unchecked::Damaged | Unchecked::OnePhase) => true,
        None => false,
    }
}
