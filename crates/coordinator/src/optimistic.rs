//! Optimistic transactions (OCC, for optimistic concurrency control). They run scripts, and the cross-shard
//! commands that can't be split by key: RENAME, SUNIONSTORE, SORT … BY, and a MULTI that contains such a
//! command (`docs/decisions/0011-computing-over-shards.md`, `docs/decisions/0031-scripts-at-the-leader.md`).
//!
//! An *attempt* executes the commands on a `Workspace`, and commits the write set as one transaction that
//! validates the versions of all keys read. If the commands wrote nothing, that transaction is read-only. On
//! a conflict the attempt is repeated. The rest of this module mostly makes conflicts and round trips rare.
//!
//! A *step* is one script or command. A *run* is consecutive steps of one connection, which travel together.
//! A *batch* is a transaction that executes the runs of several connections. A request that can't share a
//! batch *runs alone*, in a transaction of its own.
//!
//! # The path of a script
//!
//! 1. The gateway checks the command, and syncs the catalog if the script is unknown
//!    (`frontend/src/dispatch.rs`, `frontend/src/catalog_sync.rs`).
//! 2. The script is queued with the requests that its connection has sent together with it (`pipeline`,
//!    `step_queue`).
//! 3. The gateway forwards the script to the leader of its first key's shard, unless the gateway is that
//!    leader (`forward`, `receive`).
//! 4. The leader combines the scripts that arrive together into one transaction (`batch`).
//! 5. The scripts execute in a workspace, on the engine's thread. A long script goes back to its gateway, and
//!    runs alone on a worker (`execute`, `shard/src/scripting/execute.rs`).
//! 6. The keys that the local replicas lack are fetched, and the scripts execute again (`read_phase`).
//! 7. If a write to the scripts' keys is in flight, the scripts execute again on the result of that write
//!    (`pending`, `shard/src/state_machine/pending.rs`, `docs/decisions/0056-pending-state.md`).
//! 8. One commit validates the versions that were read and applies the write set. The commit also stores a
//!    receipt for each forwarded run that has written (`commit_phase`, `crate::commit`).
//! 9. On a conflict the transaction is repeated, with a backoff from the third retry on. After two conflicts,
//!    or after one conflict of a long script, the transaction locks its keys first (`retry`,
//!    `lock_fallback`).
//! 10. The results return to the gateway, which replies (`txn`, `frontend/src/cross_shard/events.rs`).
//!
//! # Modules
//!
//! | module | role |
//! |---|---|
//! | `step_queue` | keeps a connection's requests in order, and chooses where they run |
//! | `pipeline` | makes steps of the requests that a connection has sent together |
//! | `forward`, `receive` | send a run to the leader of its first key's shard, exactly once |
//! | `batch`, `footprint` | combine the short requests that meet at a node into one transaction |
//! | `cold_runs`, `cold_needs` | batch the runs that need cold values separately, and load the values |
//! | `key_queue` | orders the transactions that run alone |
//! | `txn` | begins and ends a transaction |
//! | `pending` | executes a batch again on the results of its leader's writes in flight |
//! | `read_phase`, `local_read`, `rounds` | fetch the keys that the local replicas can't supply |
//! | `copies`, `memory_queue` | count and bound the memory of the values that transactions hold |
//! | `execute` | runs the commands, on the engine's thread or on a worker |
//! | `commit_phase` | validates and writes |
//! | `retry`, `lock_fallback`, `swaps` | handle conflicts and timeouts |
//! | `page` | runs a page of a job as an optimistic transaction |
//! | `blocking` | withdraws attempts of blocking commands |

use crate::coordinator::Coordinator;
use base::{DatabaseId, GroupId, OrdMap, OrdSet, Revision, Time};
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
use std::collections::VecDeque;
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
        /// The blocked command's client.
        client: ClientId,
        /// Whether the command has already blocked.
        waited: bool,
    },
}

/// A request for an optimistic transaction, as the front end passes it to `Coordinator::start_occ`.
#[derive(Debug)]
pub struct Plan {
    /// The recipient of the result.
    pub owner: OccOwner,
    /// The time from which the request's timeout counts.
    pub since: Time,
    /// The commands, in order.
    pub requests: Vec<OwnedInvocation>,
    /// WATCHed keys and their versions. Nothing is executed if a key has another version.
    pub watched: Vec<(DatabaseId, Bytes, Revision)>,
    /// The ACL that restricts scripts, unless the user is unrestricted.
    pub user: Option<Arc<Access>>,
    /// Whether the client caches what its scripts read (CLIENT TRACKING).
    pub is_tracking: bool,
    /// Whether this is a single command that may share a transaction with others, on any node.
    pub can_batch: bool,
    /// The guards of the request's scripts, by the scripts' positions in `requests`. Guards stay on this
    /// node, so a request with guards can't be batched.
    pub guards: OrdMap<usize, Arc<dyn CallGuard>>,
    /// A receipt that the given shard records if the request commits, even without writes. A request with a
    /// receipt can't be batched.
    pub receipt: Option<(GroupId, RequestId)>,
}

/// Identifies a query that a transaction has sent, so that the answer can be matched to the query.
#[derive(Clone, Copy, Debug)]
pub struct QuestionId {
    /// The transaction's id.
    pub txn: u64,
    /// The transaction's round of queries.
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
    received: OrdMap<base::NodeId, (u64, u64)>,
    batch_queues: BatchQueues,
    /// The transactions are boxed, because the map moves its entries at each insertion and removal.
    txns: OrdMap<u64, Box<OccTxn>>,
    /// The ids of the transactions that are pages of jobs.
    pages: OrdSet<u64>,
    last_id: u64,
    key_queues: KeyQueues,
    memory_queues: memory_queue::MemoryQueues,
    swap_aborts: swaps::SwapAborts,
    /// The transactions that are ready to execute.
    runnable: VecDeque<u64>,
    /// When this flush began, and the instructions that the engine had spent on scripts by then.
    flush_began: (Time, u64),
    /// The next free microsecond for TIME in scripts. Scripts have only been given earlier values.
    next_script_micros: u64,
    backoffs: OrdSet<(Time, u64)>,
    /// Until this time, short pipelines with scripts are divided without first being tried as a whole.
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

    /// Whether the owner's client has disconnected. False for a blocking command, which checks that itself.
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
    /// Starts an optimistic request, and returns an id for withdrawing the request. `Event::Executed`
    /// follows.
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
    /// the same mode, so `database` may be any of them.
    pub fn workspace_layout(&self, env: &Env, raft: &MultiRaft, database: DatabaseId) -> Option<Layout> {
        Some(Layout {
            hash_key: raft.catalog()?.hash_key(),
            slots: raft.view().slots_of(database),
            encodings: raft.encodings(),
            event_classes: raft.observers().event_classes(),
            write_bytes_max: env.config().write_bytes_max,
            round_trip_bytes: env.config().round_trip_bytes,
            small_bytes_max: env.config().round_trip_bytes,
            peeked_bytes_max: None,
            inline_bytes_max: u64::MAX,
            keys_max: usize::MAX,
            allowance: raft.memory().fit_to_resident(env, raft.memory().least_allowance(env)),
            reads_ahead: true,
            reads_in_place: false,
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
