//! The record of all client operations and their outcomes, which the checkers read. Times are simulated
//! nanoseconds.
//!
//! A *key family* is a small set of string keys that share a slot, so that commands can combine them.
//! Families are independent of each other and are checked separately.

use crate::checkers::linearizability::Call;
use base::{OrdMap, OrdSet};
use std::fmt;

/// The continuous backup.
pub mod backups;
pub mod clock_errors;
/// Requests from the command table.
pub mod commands;
/// Exports.
pub mod exports;
/// Flushes of databases with a search index.
pub mod flushes;
/// SIHAI GATHER.
pub mod gathers;
/// Job queues.
pub mod jobs;
/// Jobs over a database.
pub mod keyspace_jobs;
pub mod long_scripts;
/// Everyday patterns in an available database.
pub mod patterns;
/// Pipelines across shards.
pub mod pipelines;
/// Searches, and the transactions on their documents.
pub mod searches;
pub mod stale_reads;
/// Counters in databases that are swapped.
pub mod swaps;
/// ACL users.
pub mod users;

/// The number of keys in a family.
pub const FAMILY_KEYS: usize = 3;

/// The index of a key within its family.
pub type KeyIndex = u8;

/// The condition of a SET.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// None.
    Always,
    /// NX.
    Absent,
    /// XX.
    Present,
}

/// The TTL option of a SET.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lifetime {
    /// No TTL.
    Forever,
    /// KEEPTTL.
    Keep,
    /// PX, in milliseconds.
    Millis(u64),
}

/// A command on the keys of one family.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// GET.
    Get(KeyIndex),
    /// SET with its options.
    Set {
        /// The key.
        key: KeyIndex,
        /// The key's new value.
        value: Vec<u8>,
        /// NX or XX.
        condition: Condition,
        /// True to return the old value.
        get: bool,
        /// EX, PX, KEEPTTL or nothing.
        lifetime: Lifetime,
    },
    /// APPEND.
    Append(KeyIndex, Vec<u8>),
    /// STRLEN.
    Length(KeyIndex),
    /// INCRBY or DECRBY.
    Increment(KeyIndex, i64),
    /// DEL or UNLINK.
    Delete(Vec<KeyIndex>),
    /// EXISTS or TOUCH.
    Exists(Vec<KeyIndex>),
    /// GETDEL.
    GetDelete(KeyIndex),
    /// GETEX: PERSIST with `None`.
    GetExpire(KeyIndex, Option<u64>),
    /// MGET.
    GetMany(Vec<KeyIndex>),
    /// MSET.
    SetMany(Vec<(KeyIndex, Vec<u8>)>),
    /// MSETNX.
    SetManyAbsent(Vec<(KeyIndex, Vec<u8>)>),
    /// RENAME.
    Rename(KeyIndex, KeyIndex),
    /// COPY, with or without REPLACE.
    Copy(KeyIndex, KeyIndex, bool),
    /// PEXPIRE.
    Expire(KeyIndex, u64),
    /// PERSIST.
    Persist(KeyIndex),
    /// PTTL.
    TimeToLive(KeyIndex),
}

impl Action {
    /// True if the command changes nothing, so that it doesn't matter whether it took effect.
    pub fn is_read(&self) -> bool {
        matches!(
            self,
            Action::Get(_)
                | Action::Length(_)
                | Action::Exists(_)
                | Action::GetMany(_)
                | Action::TimeToLive(_)
        )
    }
}

/// The reply of an executed command.
#[derive(Clone, PartialEq, Eq)]
pub enum Reply {
    /// OK.
    Ok,
    /// Nil.
    Nil,
    /// An integer.
    Integer(i64),
    /// A string.
    Value(Vec<u8>),
    /// An array of strings, some of which may be nil.
    Values(Vec<Option<Vec<u8>>>),
    /// An error that is the command's regular result, with its text.
    Error(String),
}

impl fmt::Debug for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Reply::Ok => write!(f, "OK"),
            Reply::Nil => write!(f, "nil"),
            Reply::Integer(number) => write!(f, "{number}"),
            Reply::Value(value) => write!(f, "\"{}\"", String::from_utf8_lossy(value)),
            Reply::Values(values) => {
                let shown = values.iter().map(|value| value.as_deref().map(String::from_utf8_lossy));
                f.debug_list().entries(shown).finish()
            }
            Reply::Error(text) => write!(f, "error {text}"),
        }
    }
}

/// The outcome of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// No reply yet.
    Pending,
    /// The command was executed, with this reply.
    Done(Reply),
    /// The command was not executed: NOQUORUM, TRYAGAIN, LOADING, or it never left the client.
    Rejected,
    /// The command may or may not have been executed: UNKNOWN, a broken connection, or a client timeout.
    Unknown,
}

/// One command, with its times and outcome.
#[derive(Clone, Debug)]
pub struct Operation<A> {
    /// The client that sent the command.
    pub client: usize,
    /// The command.
    pub action: A,
    /// When the command was sent.
    pub called: u64,
    /// When the outcome was recorded.
    pub returned: u64,
    /// The command's outcome.
    pub outcome: Outcome,
    /// The index, in the same list, of the previous command on the same keys in the same pipeline.
    pub after: Option<usize>,
}

/// A key that is written once and never changed.
#[derive(Clone, Debug)]
pub struct WriteOnceKey {
    /// When the key's SET was sent.
    pub called: u64,
    /// When the outcome was recorded.
    pub returned: u64,
    /// The outcome of the SET.
    pub outcome: Outcome,
    /// The result of the final read, if there was one.
    pub read: Option<Reply>,
}

/// A key that is written once with a TTL, and read from time to time.
#[derive(Clone, Debug)]
pub struct TtlKey {
    /// When the key's SET was sent.
    pub called: u64,
    /// When the outcome was recorded.
    pub returned: u64,
    /// The outcome of the SET.
    pub outcome: Outcome,
    /// The key's TTL, in milliseconds.
    pub millis: u64,
    /// The reads of the key, as (called, returned, key existed).
    pub reads: Vec<(u64, u64, bool)>,
}

/// A completed iteration over all keys, by SCAN or KEYS.
#[derive(Clone, Debug)]
pub struct Scan {
    /// When the iteration's first command was sent.
    pub began: u64,
    /// When the iteration's last reply arrived.
    pub ended: u64,
    /// The numbers of the write-once keys that it returned.
    pub write_once: Vec<u32>,
    /// The returned keys that were never written.
    pub unexpected: Vec<Vec<u8>>,
    /// True for KEYS, false for SCAN.
    pub is_keys: bool,
}

/// A reply to DBSIZE.
#[derive(Clone, Debug)]
pub struct DbSize {
    /// When the command was sent.
    pub called: u64,
    /// When the reply arrived.
    pub returned: u64,
    /// The reply.
    pub keys: i64,
    /// An upper bound on the number of distinct keys written by then.
    pub keys_max: i64,
}

/// The number of queues.
pub const QUEUES: usize = 5;
/// The queue with one producer and one consumer, whose FIFO order is checked.
pub const ORDERED: QueueIndex = 0;

/// A queue, by its number.
pub type QueueIndex = u8;

/// A queue command. An element's value is the index of its push in the history, so elements are unique.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueueAction {
    /// RPUSH of this command's own index.
    Push(QueueIndex),
    /// BLPOP (`left`) or BRPOP.
    Pop {
        /// The queues, in the order of preference.
        queues: Vec<QueueIndex>,
        /// True to pop from the left.
        left: bool,
    },
    /// LMOVE or BLMOVE, from the left of the first queue to the right of the second.
    Move(QueueIndex, QueueIndex),
    /// The final LRANGE of the whole queue.
    Remaining(QueueIndex),
}

/// The history of the queues.
#[derive(Debug, Default)]
pub struct Queues {
    /// All commands.
    pub calls: Vec<Operation<QueueAction>>,
    /// The calls whose client disconnected while they were in flight.
    pub abandoned: OrdSet<usize>,
    /// The replies that nodes sent to clients that had already disconnected.
    pub undelivered: Vec<Reply>,
}

/// A lock holder's read of the count that the lock guards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LockHold {
    /// The lock.
    pub lock: usize,
    /// The count that was read.
    pub count: u64,
    /// The holder.
    pub worker: usize,
    /// When the reply arrived.
    pub at: u64,
}

/// The balances of two accounts.
pub type Pair = (i64, i64);

/// A transaction on two accounts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AccountAction {
    /// Reads both balances.
    Read,
    /// Transfers this amount from the first to the second.
    Transfer(i64),
    /// Transfers this amount if the balances are still the ones read under WATCH.
    WatchedTransfer(Pair, i64),
    /// Adds this amount to the first account with a single-key command. Only the first balance of the reply
    /// is meaningful.
    Add(i64),
    /// Reads the first account only. Only the first balance of the reply is meaningful.
    ReadFirst,
}

/// One operation of a list-append transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MicroOp {
    /// RPUSH of a unique element.
    Append {
        /// The list.
        key: usize,
        /// The element.
        element: u64,
    },
    /// LRANGE of the whole list.
    Read {
        /// The list.
        key: usize,
        /// The elements returned, if there was a reply.
        seen: Vec<u64>,
    },
}

/// The outcome of a transaction or PUBLISH, without its reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    /// The request was executed and acknowledged.
    Done,
    /// The request was not executed, or never started.
    Rejected,
    /// The request may or may not have been executed.
    Unknown,
}

/// A list-append transaction.
#[derive(Clone, Debug)]
pub struct ListTxn {
    /// The transaction's operations, in order.
    pub ops: Vec<MicroOp>,
    /// When the transaction was sent.
    pub called: u64,
    /// When the reply arrived, if the transaction committed.
    pub returned: Option<u64>,
    /// The transaction's outcome.
    pub status: Status,
}

/// A checked write to an available database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AvailableAction {
    /// Increments one of the counters.
    Increment {
        /// The counter.
        counter: usize,
        /// The amount.
        by: i64,
    },
    /// Adds a unique member to the set.
    Add(u64),
    /// Removes a member that the client has added through the same node.
    Remove(u64),
}

/// A checked write to an available database, with its outcome.
#[derive(Clone, Debug)]
pub struct AvailableOp {
    /// The write.
    pub action: AvailableAction,
    /// The host that it was sent to.
    pub host: usize,
    /// When the write was sent.
    pub called: u64,
    /// The write's outcome.
    pub outcome: Outcome,
}

/// One client's final read of the available database.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FinalRead {
    /// The counters' values.
    pub counts: Option<Vec<i64>>,
    /// The set's members.
    pub members: Option<OrdSet<u64>>,
}

/// The history of the available database.
#[derive(Clone, Debug, Default)]
pub struct AvailableHistory {
    /// The checked writes, in the order in which they were sent.
    pub ops: Vec<AvailableOp>,
    /// The final reads, one per checked worker.
    pub final_reads: Vec<FinalRead>,
    /// The windows in which a host may have lost acknowledged writes.
    pub losses: Vec<LossWindow>,
    /// True once a client has requested `appendfsync everysec`.
    pub every_second: bool,
    /// For each host: the time until which its disk hangs.
    pub hung_until: OrdMap<usize, u64>,
    /// The hosts whose node was removed, until their disks are erased.
    pub removed_hosts: OrdSet<usize>,
}

impl AvailableHistory {
    /// Whether a write that was sent to this host at this time may have been lost.
    pub fn may_have_lost(&self, host: usize, called: u64) -> bool {
        self.losses.iter().any(|loss| loss.host == host && (loss.from..=loss.until).contains(&called))
    }
}

/// A window of time in which writes acknowledged by one host may have been lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LossWindow {
    /// The host.
    pub host: usize,
    /// The earliest call time affected.
    pub from: u64,
    /// The latest call time affected.
    pub until: u64,
}

/// A period in which all wall clocks were wrong.
#[derive(Clone, Copy, Debug)]
pub struct WrongClocks {
    /// The end of the period.
    pub until: u64,
    /// True if the clocks were ahead, false if they were behind.
    pub are_ahead: bool,
    /// The start of the period, if the shards believed the wrong clocks. They do so if the clocks were behind
    /// by less than the cluster was once down, because that looks like the correction of clocks that were
    /// ahead since the restart (decision 4).
    pub believed_since: Option<u64>,
}

/// All client operations of a run.
#[derive(Debug, Default)]
pub struct History {
    /// String commands, by key family.
    pub families: Vec<Vec<Operation<Action>>>,
    /// The INCRs of the counter that all clients share.
    pub counter: Vec<Operation<()>>,
    /// The final GET of the counter.
    pub counter_read: Option<Reply>,
    /// The APPENDs of unique fragments to the key that all clients share.
    pub fragments: Vec<Operation<Vec<u8>>>,
    /// The final GET of the key with the fragments.
    pub fragments_read: Option<Reply>,
    /// The write-once keys, indexed by their number.
    pub write_once: Vec<WriteOnceKey>,
    /// The keys with a TTL, indexed by their number.
    pub ttl_keys: Vec<TtlKey>,
    /// The keys and hash fields of the workload of short TTLs, indexed by their number.
    pub short_ttl_keys: Vec<TtlKey>,
    /// The errors of the nodes' wall clocks.
    pub clock_errors: clock_errors::ClockErrors,
    /// The pauses in which a host's monotonic clock may have stood still, in the order of their beginnings.
    pub still_clocks: Vec<std::ops::Range<u64>>,
    /// Whether a node's budget for input is so small that a few bytes fill it. Any command that arrives in
    /// two segments may then wait for other clients' commands.
    pub has_tiny_windows: bool,
    /// The completed SCAN and KEYS iterations.
    pub scans: Vec<Scan>,
    /// The replies to DBSIZE.
    pub sizes: Vec<DbSize>,
    /// The queues.
    pub queues: Queues,
    /// The job queues.
    pub jobs: jobs::Jobs,
    /// Transactions by pair of accounts. A reply is the pair's balances after the transaction. Rejected
    /// transactions are left out.
    pub accounts: Vec<Vec<Call<AccountAction, Pair>>>,
    /// The list-append transactions.
    pub list_txns: Vec<ListTxn>,
    /// The number of lists.
    pub lists: usize,
    /// Like `accounts`, for pairs that span two shards.
    pub cross_shard: Vec<Vec<Call<AccountAction, Pair>>>,
    /// The lock holders, in the order in which they read the count.
    pub lock_holds: Vec<LockHold>,
    /// Locks that were already gone when their holder released them, as (lock, worker).
    pub stolen: Vec<(usize, usize)>,
    /// The number of locks.
    pub locks: usize,
    /// Counts that a worker overwrote while it held the lease, as (count, worker).
    pub leased: Vec<(u64, usize)>,
    /// The available database.
    pub available: AvailableHistory,
    /// The everyday patterns in an available database.
    pub patterns: patterns::Patterns,
    /// Pub/sub and client-side caching.
    pub pubsub: PubSubHistory,
    /// The replies to SIHAI GATHER, in the order of their arrival.
    pub gathers: Vec<gathers::Gather>,
    /// The flushes of databases with a search index.
    pub flushes: flushes::Flushes,
    /// The jobs over a database.
    pub keyspace_jobs: keyspace_jobs::KeyspaceJobs,
    /// The pipelines across shards.
    pub pipelines: pipelines::Pipelines,
    /// The searches, and their documents' transactions.
    pub searches: searches::Searches,
    /// The requests to databases that are swapped.
    pub swaps: Vec<swaps::Request>,
    /// The rounds of requests from the command table.
    pub rounds: Vec<commands::Round>,
    /// The exports that gave a file.
    pub exports: Vec<exports::Export>,
    /// The ACL users.
    pub users: users::Users,
    /// The commands of a user with bounded staleness.
    pub stale_reads: Vec<stale_reads::Operation>,
    /// The long scripts, and the writers beside them.
    pub long_scripts: long_scripts::LongScripts,
    /// The stream of an attached Redis, and the export that it must match.
    pub replication: Option<exports::Replication>,
    /// When a shard last got a new leader.
    pub elected_at: u64,
    /// The previous release's cluster version, until every node has the current version.
    pub old_version: Option<u32>,
    /// The continuous backup.
    pub backups: backups::Backups,
    /// The time in which all clocks were wrong, if there was one.
    pub wrong_clocks: Option<WrongClocks>,
    /// The time since which all faults and their after-effects are over.
    pub healthy_since: Option<u64>,
    /// Wake-ups of blocked clients aren't timed before this time, even in a healthy cluster.
    pub wakeups_timed_since: u64,
    /// When shards were split, in order.
    pub split_times: Vec<u64>,
    /// The first error since `healthy_since` that only faults would excuse.
    pub unexcused_error: Option<String>,
    /// The number of commands sent.
    pub commands: u64,
    /// The number of commands that were executed and answered.
    pub answered: u64,
    /// The number of rejected commands.
    pub rejected: u64,
    /// The number of commands with an unknown outcome.
    pub unknown: u64,
}

/// The history of pub/sub and client-side caching.
#[derive(Clone, Debug, Default)]
pub struct PubSubHistory {
    /// True if links drop frames without breaking, even after healing.
    pub is_lossy: bool,
    /// All messages. A message's payload is its index here.
    pub published: Vec<Published>,
    /// Every connection that has subscribed.
    pub subscribers: Vec<Subscriber>,
    /// The highest acknowledged value of each counter.
    pub counts: OrdMap<u64, u64>,
}

/// A published message.
#[derive(Clone, Copy, Debug)]
pub struct Published {
    /// The index of the subscriber that published it; `None` for a keyspace event.
    pub by: Option<usize>,
    /// When the message was sent.
    pub called: u64,
    /// The outcome of the command that published the message.
    pub status: Status,
}

/// A connection that is subscribed, and caches the values it reads.
#[derive(Clone, Debug, Default)]
pub struct Subscriber {
    /// When the subscription was confirmed.
    pub since: u64,
    /// True if the subscriber was still connected at the end of the run.
    pub stayed: bool,
    /// The messages, in order of arrival.
    pub received: Vec<usize>,
    /// The counter values that it has read and that haven't been invalidated.
    pub cached: OrdMap<u64, u64>,
}
