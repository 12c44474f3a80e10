//! Decides which batch a transaction joins, when a batch is sent, and when it counts as stalled.

use super::{BYTES_MAX, BatchedTxn};
use crate::commit::pipeline::SHARDS_MAX;
use base::{Duration, GroupId, OrdMap, OrdSet, Time};
use env::Env;
use env::linger::Linger;
use smallvec::SmallVec;

/// The longest time that an open batch waits for earlier batches.
const LINGER_MAX: Duration = Duration::from_millis(10);

/// A batch in flight for this long is cancelled and split, unless it turns out to have committed.
const SPLIT_AFTER: Duration = Duration::from_millis(100);

/// Where commits are slow, a batch is split only after this many times the usual commit latency, up to
/// `SPLIT_AFTER_MAX`. Under load, splitting would only multiply the work.
const SPLIT_LATENCIES: u32 = 5;
const SPLIT_AFTER_MAX: Duration = Duration::from_secs(1);

/// In a cluster of more than `SHARDS_MAX` shards, a batch is full once it touches this many shards. Further
/// members would hardly share a shard with the batch.
const SPARSE_SHARDS_MAX: usize = 16;

/// The quorums that a transaction needs, sorted. A quorum is a set of voter nodes, and is identified by the
/// first group that has these voters.
pub(super) type Quorums = SmallVec<GroupId, 2>;

/// The properties that the members of a batch share.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Class {
    pub(super) quorums: Quorums,
    pub(super) contention: Contention,
}

/// The locks that a batch expects to meet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Contention {
    None,
    /// The locks of other batches. Such a batch stays open until the previous contended batch has ended,
    /// since it would only wait for the locks.
    Batches,
    LongScript,
}

/// A coordinator's open and in-flight batches.
#[derive(Debug, Default)]
pub(in crate::commit) struct Batches {
    /// Batches not yet sent, oldest first.
    open: Vec<OpenBatch>,
    /// When each in-flight batch was sent, and its class, by commit id.
    in_flight: OrdMap<u64, (Time, Class)>,
    /// Holds the next batch open for the clients that the previous batch answered.
    linger: Linger,
    /// Batching is off until this time after a split: the cause would probably stall the next batch too.
    disabled_until: Time,
    /// The moving average of the time from a transaction's arrival to its commit.
    latency: Duration,
    /// The round trip to the farthest node.
    round_trip: Duration,
    lock_wait_max: Duration,
    has_many_shards: bool,
}

#[derive(Debug)]
struct OpenBatch {
    class: Class,
    since: Time,
    bytes: usize,
    /// The batch's shards. They are recorded only in a cluster of more than `SHARDS_MAX` shards.
    shards: OrdSet<GroupId>,
    members: Vec<BatchedTxn>,
}

impl Class {
    /// The class of a transaction. Transactions on contended keys share a batch even if their quorums differ.
    pub(super) fn of(quorums: Quorums, is_contended: bool) -> Self {
        match is_contended {
            true => Self { quorums: Quorums::new(), contention: Contention::Batches },
            false => Self { quorums, contention: Contention::None },
        }
    }

    fn is_contended(&self) -> bool {
        self.contention == Contention::Batches
    }
}

impl OpenBatch {
    fn is_full(&self) -> bool {
        self.bytes >= BYTES_MAX
            || self.shards.len() >= SPARSE_SHARDS_MAX && !self.class.is_contended()
            || self.shards.len() > SHARDS_MAX
    }
}

impl Batches {
    /// Updates the limits that depend on the cluster's size and round-trip times.
    pub(super) fn adapt(&mut self, env: &Env, shards: usize, lock_wait_max: Duration) {
        self.lock_wait_max = lock_wait_max;
        self.round_trip = env.round_trips().max().unwrap_or_default();
        self.has_many_shards = shards > SHARDS_MAX && !env.peers().is_empty();
    }

    /// Whether a transaction that arrived at `since` may be batched. An old transaction may not, because a
    /// batch has the deadline of its oldest member.
    pub(super) fn accepts(&self, now: Time, since: Time) -> bool {
        now >= self.disabled_until && now.since(since) <= self.split_after()
    }

    /// Adds a transaction to an open batch of its class.
    pub(super) fn add(&mut self, now: Time, class: Class, member: BatchedTxn) {
        let found = self.open.iter().rposition(|open| open.class == class && !open.is_full());
        let position = found.unwrap_or_else(|| {
            self.open.push(OpenBatch {
                class,
                since: now,
                bytes: 0,
                shards: OrdSet::new(),
                members: Vec::new(),
            });
            self.open.len() - 1
        });
        let open = &mut self.open[position];
        open.bytes += member.commands().bytes.len();
        open.shards.extend(member.groups().take_while(|_| self.has_many_shards));
        open.members.push(member);
    }

    /// When the open batches must be sent.
    pub(in crate::commit) fn deadline(&self) -> Option<Time> {
        let first = self.open.iter().find(|open| !open.class.is_contended() || !self.is_contended())?;
        let latest = first.since + LINGER_MAX;
        Some(match self.linger.deadline() {
            _ if first.is_full() => first.since,
            _ if !self.in_flight.is_empty() => latest,
            Some(until) => until.min(latest),
            None => first.since,
        })
    }

    /// Takes the batches that are due.
    pub(super) fn take_due(&mut self, now: Time) -> Vec<(Class, Vec<BatchedTxn>)> {
        self.linger.poll(now, self.open_len());
        if self.deadline().is_none_or(|at| at > now) {
            return Vec::new();
        }
        self.linger.cancel();
        let is_contended = self.is_contended();
        let due = self.open.extract_if(.., |open| !open.class.is_contended() || !is_contended);
        due.map(|open| (open.class, open.members)).collect()
    }

    pub(super) fn record_sent(&mut self, now: Time, id: u64, class: Class) {
        self.in_flight.insert(id, (now, class));
    }

    pub(super) fn class_in_flight(&self, id: u64) -> Option<&Class> {
        self.in_flight.get(&id).map(|(_, class)| class)
    }

    /// Takes the commit ids of the batches that have been in flight for too long.
    pub(super) fn take_stalled(&mut self, now: Time) -> Vec<u64> {
        let usual = self.split_after();
        let stalled = self.in_flight.extract_if(.., |_, (sent_at, class)| {
            now.since(*sent_at)
                >= if class.contention == Contention::None { usual } else { self.lock_wait_max }
        });
        stalled.map(|(id, _)| id).collect()
    }

    /// Records that commit `id` ended and answered `answered` clients. Ignores commits that aren't in-flight
    /// batches.
    pub(super) fn record_completion(&mut self, now: Time, id: u64, answered: usize) {
        if let Some((sent_at, _)) = self.in_flight.remove(&id) {
            let answered = if self.in_flight.is_empty() { answered } else { 0 };
            self.linger.handle_round(now, now.since(sent_at), answered, self.open_len());
        }
    }

    pub(super) fn record_latency(&mut self, latency: Duration) {
        self.latency = (self.latency * 7 + latency.min(SPLIT_AFTER * 4)) / 8;
    }

    pub(super) fn record_split(&mut self, now: Time) {
        self.disabled_until = now + SPLIT_AFTER_MAX;
    }

    fn is_contended(&self) -> bool {
        self.in_flight.values().any(|(_, class)| class.is_contended())
    }

    fn split_after(&self) -> Duration {
        // A commit takes two round trips, and may wait for two other commits.
        (self.latency.max(self.round_trip * 6) * SPLIT_LATENCIES).clamp(SPLIT_AFTER, SPLIT_AFTER_MAX)
    }

    /// The number of transactions in open batches.
    fn open_len(&self) -> usize {
        self.open.iter().map(|open| open.members.len()).sum()
    }
}
