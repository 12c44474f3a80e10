//! Map-reduce over all shards: `FCALL_RO function ALLSHARDS merge [argument …]`. The first function runs at
//! every shard's leader, one page of keys at a time; a second function of the same library merges the results
//! into one reply.
//!
//! The coordinator requests the first page from all leaders at once, and each shard's next page when the
//! previous result arrives. A leader keeps no state after it has answered, and pages are read-only, so losing
//! a leader costs one page, which is requested again from its successor. Each page is a point-in-time read;
//! the call as a whole is not.

use crate::coordinator::Coordinator;
use crate::scripts::tasks::FunctionCall;
use base::database::ScanPosition;
use base::meter::check_request_bytes;
use base::{DatabaseId, GroupId, NodeId, OrdMap, Slot, Time};
use bytes::Bytes;
use env::request::ReplyTicket;
use env::wire::PeerMessage;
use env::wire::page::{PageId, PageRequest, PageResult};
use env::{Env, Io};
use multiraft::MultiRaft;
use pages::PageTask;
use resp::Protocol;
use script::CallMode;
use shard::errors::RequestError;
use shard::scripting::execute::Execution;

mod pages;

/// The limit on the total size of a call's page results. The results are collected on the coordinator and
/// passed to the merge function at once.
pub const RESULTS_BYTES_MAX: usize = 64 << 20;

/// Fails if a node's memory cap leaves no room for `needed_bytes` of partial results. All partial results
/// must fit into one request: the call of a merge function, or the entry that logs a job's result.
pub(crate) fn check_room_for_results(
    env: &Env,
    raft: &MultiRaft,
    needed_bytes: usize,
) -> Result<(), RequestError> {
    check_request_bytes(raft.memory().least_allowance(env), needed_bytes).map_err(RequestError::of_overdraft)
}

/// This node's map-reduce state.
#[derive(Debug, Default)]
pub(crate) struct MapReduce {
    /// Calls that this node coordinates.
    calls: OrdMap<u64, Call>,
    /// Pages that this node processes as a shard's leader.
    pages: OrdMap<u64, PageTask>,
    /// Running merge functions: the call id and start time, by script task id.
    merging: OrdMap<u64, (u64, Time)>,
    /// Results of pages that this node requested from itself.
    local_results: Vec<(PageId, PageResult)>,
    last_id: u64,
}

/// A client's ALLSHARDS command.
#[derive(Debug)]
pub struct MapReduceCall {
    /// The client's place for the reply.
    pub ticket: ReplyTicket,
    /// The client's protocol.
    pub protocol: Protocol,
    /// The database whose keys are mapped.
    pub database: DatabaseId,
    /// The source of the library that has both functions.
    pub library: Bytes,
    /// The name of the map function.
    pub function: String,
    /// The name of the merge function.
    pub merge: String,
    /// The arguments for both functions.
    pub arguments: Vec<Bytes>,
}

/// A call in progress.
#[derive(Debug)]
struct Call {
    request: MapReduceCall,
    /// The ranges of slots that have pages left, by the shard that had them when the call began.
    shards: OrdMap<GroupId, ShardProgress>,
    /// The map function's results, by page.
    results: OrdMap<ScanPosition, Bytes>,
    bytes: usize,
}

/// The scan state of one range. A split may spread it over several shards.
#[derive(Debug)]
struct ShardProgress {
    /// The range's last slot.
    last: Slot,
    /// The start of the current page.
    from: ScanPosition,
    /// When this page became the current one.
    since: Time,
    /// The leader that the page was requested from, and when.
    requested: Option<(NodeId, Time)>,
}

impl MapReduce {
    /// Whether a script task runs a map or merge function.
    pub(crate) fn has_task(&self, task: u64) -> bool {
        self.merging.contains_key(&task) || self.pages.values().any(|page| page.has_task(task))
    }

    /// Whether local page results wait for delivery.
    pub(crate) fn has_local_results(&self) -> bool {
        !self.local_results.is_empty()
    }

    fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }
}

impl Coordinator {
    /// Starts an ALLSHARDS call. The reply goes directly to the client, not through an `Event`.
    pub fn start_map_reduce(&mut self, io: &mut Io, raft: &mut MultiRaft, request: MapReduceCall) {
        let since = io.env.now();
        let begin = |(range, group): (routing::SlotRange, GroupId)| {
            let from = ScanPosition { slot: range.first, hash: 0 };
            (group, ShardProgress { last: range.last, from, since, requested: None })
        };
        let shards = raft.view().slots_of(request.database).ranges().map(begin).collect();
        let id = self.map_reduce.next_id();
        self.map_reduce.calls.insert(id, Call { request, shards, results: OrdMap::new(), bytes: 0 });
        self.request_pages(io, raft, id);
    }

    /// Delivers the results of pages that this node requested from itself.
    pub fn flush_local_pages(&mut self, io: &mut Io, raft: &mut MultiRaft) {
        for (page, result) in std::mem::take(&mut self.map_reduce.local_results) {
            self.handle_page_result(io, raft, page, result);
        }
    }

    /// Requests the current page of each shard, unless the shard's leader is already working on that page.
    fn request_pages(&mut self, io: &mut Io, raft: &mut MultiRaft, id: u64) {
        let (now, timeout) = (io.env.now(), io.env.config().request_timeout);
        let Some(call) = self.map_reduce.calls.get(&id) else { return };
        if !io.replies.is_connected(call.request.ticket) {
            self.map_reduce.calls.remove(&id);
            return self.kill_map_reduce_tasks(io.env, id);
        }
        let mut due = Vec::new();
        for (range, shard) in &call.shards {
            let local = raft.view().local_group_of(call.request.database);
            let group = local.unwrap_or_else(|| raft.view().slots.group_of(shard.from.slot));
            let leader = raft.leader_of(io.env, group);
            let waited = now.since(shard.since);
            match (leader, shard.requested) {
                (None, _) if raft.leaders().lacks_majority(io.env, group) => {
                    return self.finish_map_reduce(io, id, &RequestError::NoQuorum(group).to_resp());
                }
                // A leader enforces the request timeout itself, so after twice the timeout no result will
                // come.
                _ if waited > timeout * 2 => {
                    return self.finish_map_reduce(io, id, &RequestError::TimedOut.to_resp());
                }
                (None, _) => {}
                (Some(leader), Some((target, at))) if leader == target && now.since(at) <= timeout => {}
                (Some(leader), _) => due.push((*range, group, leader, shard.from)),
            }
        }
        for (range, group, leader, from) in due {
            let Some(call) = self.map_reduce.calls.get_mut(&id) else { return };
            if let Some(shard) = call.shards.get_mut(&range) {
                shard.requested = Some((leader, now));
            }
            let request = PageRequest {
                page: PageId { session: io.env.session(), id, group, from },
                database: call.request.database,
                library: call.request.library.clone(),
                function: call.request.function.clone(),
                arguments: call.request.arguments.clone(),
            };
            if leader == io.env.me() {
                self.handle_page_request(io, raft, request);
            } else {
                io.env.send(leader, &PeerMessage::PageRequest(request));
            }
        }
    }

    /// Handles a leader's result for a page.
    pub fn handle_page_result(
        &mut self,
        io: &mut Io,
        raft: &mut MultiRaft,
        name: PageId,
        outcome: PageResult,
    ) {
        let now = io.env.now();
        if name.session != io.env.session() {
            return;
        }
        let Some(call) = self.map_reduce.calls.get_mut(&name.id) else { return };
        let Some((&range, shard)) = call.shards.iter_mut().find(|(_, shard)| shard.from == name.from) else {
            return;
        };
        match outcome {
            // The leader has changed or is busy. The next tick requests the page again.
            PageResult::Retry => shard.requested = None,
            PageResult::Failed(error) => self.finish_map_reduce(io, name.id, &error),
            PageResult::Done { value, next } => {
                call.bytes += value.len();
                call.results.insert(name.from, value);
                match next.filter(|next| next.slot <= shard.last) {
                    Some(from) => {
                        *shard = ShardProgress { last: shard.last, from, since: now, requested: None }
                    }
                    None => _ = call.shards.remove(&range),
                }
                let (own_bytes, is_complete) = (call.bytes, call.shards.is_empty());
                let all_bytes = self.map_reduce.calls.values().map(|call| call.bytes).sum();
                if own_bytes > RESULTS_BYTES_MAX {
                    let error = format!(
                        "-ERR the function's answers take more than {RESULTS_BYTES_MAX} bytes together (answers-bytes-max): have it \
                         answer less\r\n"
                    );
                    self.finish_map_reduce(io, name.id, error.as_bytes());
                } else if let Err(error) = check_room_for_results(io.env, raft, all_bytes) {
                    self.finish_map_reduce(io, name.id, &error.to_resp());
                } else if is_complete {
                    self.begin_reduce(io, raft, name.id);
                } else {
                    self.request_pages(io, raft, name.id);
                }
            }
        }
    }

    /// Runs the merge function, once all page results have arrived.
    fn begin_reduce(&mut self, io: &mut Io, raft: &MultiRaft, id: u64) {
        let Some(call) = self.map_reduce.calls.get_mut(&id) else { return };
        let results = std::mem::take(&mut call.results).into_values().collect();
        let merge = FunctionCall {
            library: call.request.library.clone(),
            function: call.request.merge.clone(),
            database: call.request.database,
            protocol: call.request.protocol,
            keys: Vec::new(),
            arguments: call.request.arguments.clone(),
            mode: CallMode::Merge(results),
        };
        match self.submit_function_task(io.env, raft, merge, None) {
            Some(task) => _ = self.map_reduce.merging.insert(task, (id, io.env.now())),
            None => self.finish_map_reduce(io, id, &RequestError::NoCatalog.to_resp()),
        }
    }

    /// Handles the end of a map or merge function.
    pub(crate) fn handle_map_reduce_task(&mut self, io: &mut Io, task: u64, execution: &Execution) {
        let reply = pages::reply_of(execution);
        match self.map_reduce.merging.remove(&task) {
            Some((id, _)) => self.finish_map_reduce(io, id, &reply),
            None => self.handle_page_task(io.env, task, reply),
        }
    }

    fn finish_map_reduce(&mut self, io: &mut Io, id: u64, reply: &[u8]) {
        if let Some(call) = self.map_reduce.calls.remove(&id) {
            io.replies.reply(call.request.ticket, reply);
            self.kill_map_reduce_tasks(io.env, id);
        }
    }

    /// Kills the functions that run on this node for a call that has ended. The call's functions on other
    /// nodes stop at their own limits.
    fn kill_map_reduce_tasks(&self, env: &Env, id: u64) {
        let merging = self.map_reduce.merging.iter().filter(|(_, (call, _))| *call == id);
        let pages = self.map_reduce.pages.values().filter_map(|page| page.task_for(env.session(), id));
        merging.map(|(task, _)| *task).chain(pages).for_each(|task| self.scripts.cancel(task));
    }

    /// Requests pages again after leader changes, and enforces timeouts.
    pub(crate) fn tick_map_reduce(&mut self, io: &mut Io, raft: &mut MultiRaft) {
        for id in self.map_reduce.calls.keys().copied().collect::<Vec<u64>>() {
            self.request_pages(io, raft, id);
        }
        self.tick_pages(io.env);
        let (now, timeout) = (io.env.now(), io.env.config().request_timeout);
        let late = self.map_reduce.merging.values().filter(|(_, since)| now.since(*since) >= timeout);
        for id in late.map(|(id, _)| *id).collect::<Vec<u64>>() {
            self.finish_map_reduce(io, id, &RequestError::MapReduceTimedOut.to_resp());
        }
    }
}
