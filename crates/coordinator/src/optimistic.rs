//! Optimistic (OCC) transactions, for scripts and for cross-shard commands that can't be split by key:
//! RENAME, SUNIONSTORE, SORT … BY, and a MULTI that contains one
//! (`docs/decisions/0011-computing-over-shards.md`, `docs/decisions/0031-scripts-at-the-leader.md`).
//!
//! An attempt executes the commands on a `Workspace`, and commits the write set as one transaction that
//! validates the versions of all keys read. If the commands wrote nothing, that transaction is read-only. On
//! a conflict the attempt is repeated. Everything else here only makes conflicts and round trips rare.
//!
//! | module | role |
//! |---|---|
//! | `step_queue` | keeps a connection's requests in order, and chooses where they run |
//! | `pipeline` | makes steps of the requests that a connection has sent together |
//! | `forward`, `receive` | send them to the leader of their first key's shard, exactly once |
//! | `batch`, `footprint` | combine the short requests that meet at a node into one transaction |
//! | `cold_runs` | keeps those that need cold values in batches of their own |
//! | `key_queue` | orders the transactions that run alone |
//! | `txn` | begins and ends a transaction |
//! | `pending` | runs a batch again on its leader's writes in flight |
//! | `read_phase`, `local_read` | fetch what the local replicas can't supply |
//! | `copies`, `memory_queue` | count and bound the values that they hold together |
//! | `execute` | runs the commands, on the engine's thread or on a worker |
//! | `commit_phase` | validates and writes |
//! | `retry`, `lock_fallback`, `swaps` | handle conflicts and timeouts |
//! | `page` | runs a page of a job as such a transaction |
//! | `blocking` | withdraws attempts of blocking commands |

use crate::coordinator::Coordinator;
use base::{DatabaseId, GroupId, Revision, Time};
use batch::BatchQueues;
use bytes::Bytes;
use catalog::acl::permissions::Access;
use catalog::state::databases::is_available;
use env::api::ClientId;
use env::request::ReplyTicket;
use env::trace::TraceKey;
use env::{Env, Io};
use forward::Forwards;
use key_queue::KeyQueues;
use multiraft::MultiRaft;
use shard::op::RequestId;
use shard::scripting::step::CallGuard;
use shard::workspace::{FieldChecks, Layout, OwnedInvocation};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use step_queue::{Requests, StepQueues};
use txn::OccTxn;

mod batch;
mod blocking;
mod cold_needs;
mod cold_runs;
mod commit_phase;
mod copies;
mod execute;
mod footprint;
mod forward;
mod key_queue;
mod local_read;
mod lock_fallback;
mod memory_queue;
mod page;
mod pending;
mod pipeline;
mod read_phase;
mod receive;
mod retry;
mod rounds;
mod step_queue;
mod swaps;
mod txn;

/// The recipient of an optimistic transaction's result.
#[derive(Clone, Copy, Debug)]
pub enum OccOwner {
    /// A client's command.
    Client(ReplyTicket),
    /// A client's EXEC.
    Exec(ReplyTicket),
    /// An attempt of a blocking command.
    Blocked {
        /// The blocked command's id.
        id: u64,
        /// Its client.
        client: ClientId,
        /// Whether the command has already blocked.
        waited: bool,
    },
}

/// The description of a request.
#[derive(Debug)]
pub struct Plan {
    /// The recipient of the result.
    pub owner: OccOwner,
    /// When its timeout has begun.
    pub since: Time,
    /// The commands, in order.
    pub requests: Vec<OwnedInvocation>,
    /// WATCHed keys and their versions. Nothing is executed if one differs.
    pub watched: Vec<(DatabaseId, Bytes, Revision)>,
    /// The ACL that restricts scripts, unless the user is unrestricted.
    pub user: Option<Arc<Access>>,
    /// Whether the client caches what its scripts read (CLIENT TRACKING).
    pub is_tracking: bool,
    /// Whether this is a single command that may share a transaction with others, on any node.
    pub can_batch: bool,
    /// The guards of its scripts, by their position in `requests`. They stay on this node, so it can't be
    /// batched.
    pub guards: BTreeMap<usize, Arc<dyn CallGuard>>,
    /// A receipt that a shard records if it commits, even without writes. It can't be batched either.
    pub receipt: Option<(GroupId, RequestId)>,
}

/// Identifies a question of a transaction's execution, for its answer.
#[derive(Clone, Copy, Debug)]
pub struct QuestionId {
    /// The transaction.
    pub txn: u64,
    /// Its round.
    pub round: u32,
    /// The question's number in that round.
    pub part: u32,
}

/// This node's optimistic transactions, and the requests that wait for one.
#[derive(Debug, Default)]
pub(crate) struct OccTable {
    step_queues: StepQueues,
    forwards: Forwards,
    /// The highest sequence that each gateway's current incarnation has forwarded here.
    received: BTreeMap<base::NodeId, (u64, u64)>,
    batch_queues: BatchQueues,
    txns: BTreeMap<u64, OccTxn>,
    /// Those that are pages of jobs.
    pages: BTreeSet<u64>,
    last_id: u64,
    key_queues: KeyQueues,
    memory_queues: memory_queue::MemoryQueues,
    swap_aborts: swaps::SwapAborts,
    /// The transactions that are ready to execute.
    runnable: VecDeque<u64>,
    /// When this flush began, and the instructions that the engine had spent on scripts by then.
    flush_began: (Time, u64),
    /// TIME has returned only earlier microseconds to scripts.
    next_script_micros: u64,
    backoffs: BTreeSet<(Time, u64)>,
    /// Until then, short pipelines with scripts are divided from the start.
    divides_until: Time,
}

impl OccOwner {
    fn client(self) -> ClientId {
        match self {
            OccOwner::Client(ticket) | OccOwner::Exec(ticket) => ticket.client(),
            OccOwner::Blocked { client, .. } => client,
        }
    }

    fn trace_key(self) -> TraceKey {
        match self {
            OccOwner::Client(ticket) | OccOwner::Exec(ticket) => TraceKey::Client(ticket.client()),
            OccOwner::Blocked { id, .. } => TraceKey::Blocked(id),
        }
    }

    fn is_blocked(self) -> bool {
        matches!(self, OccOwner::Blocked { .. })
    }

    /// Whether its client has disconnected. A blocking command sees to that itself.
    fn is_gone(self, io: &Io) -> bool {
        match self {
            OccOwner::Client(ticket) | OccOwner::Exec(ticket) => !io.replies.is_connected(ticket),
            OccOwner::Blocked { .. } => false,
        }
    }
}

impl OccTable {
    /// When a backoff ends or a batch is due, or now if the last flush has left transactions to execute.
    pub(crate) fn deadline(&self) -> Option<Time> {
        let left_over = (!self.runnable.is_empty()).then_some(self.flush_began.0);
        left_over.or(self
            .backoffs
            .first()
            .map(|(at, _)| *at)
            .into_iter()
            .chain(self.batch_queues.deadline())
            .chain(self.step_queues.deadline())
            .min())
    }

    /// Allocates an id. Script tasks outside a transaction take theirs from the same sequence.
    pub(crate) fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }
}

impl Coordinator {
    /// Starts a request. Returns an id for withdrawing it; `Event::Executed` follows.
    pub fn start_occ(&mut self, io: &mut Io, raft: &mut MultiRaft, plan: Plan) -> Option<u64> {
        let Plan { owner, since, requests, watched, user, is_tracking, can_batch, guards, receipt } = plan;
        let steps = requests.into_iter().map(|request| self.step_of(io.env, raft, request, owner, &user));
        let mut steps: Vec<_> = steps.collect();
        guards.into_iter().for_each(|(position, guard)| steps[position].set_guard(guard));
        let id = self.occ.next_id();
        let conditions = txn::Conditions { watched, is_tracking, receipt };
        let requests = if can_batch { Requests::Single } else { Requests::Alone(conditions) };
        self.occ.step_queues.push(id, since, owner, steps, requests);
        Some(id)
    }

    /// Dispatches, batches and executes the requests that have arrived or resumed in this flush iteration.
    pub fn flush_occ(&mut self, io: &mut Io, raft: &mut MultiRaft) {
        self.release_step_queues_behind_output(io);
        while self.has_occ_work() {
            self.resume_waiting_for_memory(io, raft);
            self.dispatch_step_queues(io, raft);
            self.start_batches(io, raft);
            while self.has_engine_budget()
                && let Some(id) = self.occ.runnable.pop_front()
            {
                self.execute_occ(io, raft, id);
            }
        }
    }

    /// Whether `flush_occ` has anything to do.
    pub(crate) fn has_occ_work(&self) -> bool {
        self.occ.step_queues.has_ready()
            || self.occ.batch_queues.is_due()
            || self.occ.memory_queues.is_due()
            || !self.occ.runnable.is_empty() && self.has_engine_budget()
    }

    /// The parameters of a new workspace, if this node has the catalog. All databases of a transaction have
    /// the same mode, so any of them will do.
    pub fn workspace_layout(&self, env: &Env, raft: &MultiRaft, database: DatabaseId) -> Option<Layout> {
        Some(Layout {
            hash_key: raft.catalog()?.hash_key(),
            slots: raft.view().slots_of(database),
            encodings: raft.encodings(),
            event_classes: raft.event_classes(),
            write_bytes_max: env.config().write_bytes_max,
            round_trip_bytes: env.config().round_trip_bytes,
            small_bytes_max: env.config().round_trip_bytes,
            peeked_bytes_max: None,
            inline_bytes_max: u64::MAX,
            keys_max: usize::MAX,
            allowance: raft.fit_to_resident(env, raft.least_allowance(env)),
            reads_ahead: true,
            predicts_sequences: raft.has_value_caches(),
            can_ask: true,
            records_bits: is_available(database),
            locked_hashes: Default::default(),
            field_checks: match !is_available(database) {
                true => FieldChecks::All,
                false => FieldChecks::None,
            },
        })
    }
}
