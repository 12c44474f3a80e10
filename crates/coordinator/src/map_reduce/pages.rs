//! The leader's side of map-reduce: reads one page of a shard's keys, runs the function on it in a script
//! worker, and returns the result with the start of the next page.

use super::MapReduce;
use crate::coordinator::Coordinator;
use crate::scripts::tasks::FunctionCall;
use base::database::ScanPosition;
use base::{SessionId, Time};
use bytes::Bytes;
use env::request::Waiter;
use env::wire::PeerMessage;
use env::wire::page::{PageId, PageRequest, PageResult};
use env::{Env, Io};
use multiraft::MultiRaft;
use resp::Protocol;
use script::CallMode;
use script::partial::PARTIAL_TAG;
use shard::errors::RequestError;
use shard::op::{Op, encode_op};
use shard::page::{PAGE_BYTES, decode_page};
use shard::scripting::execute::Execution;
use shard::workspace::needs::Supplies;
use shard::workspace::read_set::ReadSet;
use shard::workspace::{Halt, Workspace};

/// The maximum number of pages that a node processes at once. Further requests get `PageResult::Retry`.
const PAGES_MAX: usize = 1000;

/// A page that is being processed.
#[derive(Debug)]
pub(super) struct PageTask {
    request: PageRequest,
    since: Time,
    /// The size of the page's keys and values, or the usual page size until they are read.
    bytes: u64,
    /// The script task's id, and the start of the next page.
    running: Option<(u64, Option<ScanPosition>)>,
}

impl PageTask {
    /// Whether the script task `task` runs this page's function.
    pub(super) fn has_task(&self, task: u64) -> bool {
        self.running.is_some_and(|(of, _)| of == task)
    }

    /// The id of the page's script task, if that has started and the page belongs to call `id` of `session`.
    pub(super) fn task_for(&self, session: SessionId, id: u64) -> Option<u64> {
        let (task, _) = self.running?;
        (self.request.page.session == session && self.request.page.id == id).then_some(task)
    }
}

impl MapReduce {
    /// Whether page `id` fits into the node's memory budget beside the other pages, if it takes `bytes`. A
    /// page always fits if there is no other.
    fn has_room_for_page(&self, env: &Env, id: u64, bytes: u64) -> bool {
        env.config().budget_bytes().is_none_or(|budget| {
            let others = self.pages.iter().filter(|(other, _)| **other != id);
            let held: u64 = others.map(|(_, page)| page.bytes).sum();
            held == 0 || (held + bytes) * env::REPLY_COPIES <= budget
        })
    }
}

impl Coordinator {
    /// Starts processing a page for a coordinator.
    pub fn handle_page_request(&mut self, io: &mut Io, raft: &mut MultiRaft, request: PageRequest) {
        let (name, database) = (request.page, request.database);
        let pages = &mut self.map_reduce.pages;
        if pages.values().any(|page| page.request.page == name) {
            return;
        }
        let full = pages.len() >= PAGES_MAX;
        let id = self.map_reduce.next_id();
        if full || !self.map_reduce.has_room_for_page(io.env, id, PAGE_BYTES) || !raft.is_serving(name.group)
        {
            return self.send_page_result(io.env, name, PageResult::Retry);
        }
        self.map_reduce
            .pages
            .insert(id, PageTask { request, since: io.env.now(), bytes: PAGE_BYTES, running: None });
        let mut query = Vec::new();
        encode_op(&mut query, &Op::Scan { database, from: name.from });
        raft.read_local(io, name.group, Waiter::Page { id, since: io.env.now() }, query.into());
    }

    /// Handles the result of reading a page from the replica.
    pub fn handle_page_read(
        &mut self,
        env: &mut Env,
        raft: &MultiRaft,
        id: u64,
        result: Result<Bytes, RequestError>,
    ) {
        let Some(page) = self.map_reduce.pages.get_mut(&id) else { return };
        page.bytes = result.as_ref().map_or(0, |bytes| bytes.len() as u64);
        let (name, database, bytes) = (page.request.page, page.request.database, page.bytes);
        // A page ends after the value that fills it, and that value may be large.
        let has_room = bytes <= 2 * PAGE_BYTES || self.map_reduce.has_room_for_page(env, id, bytes);
        let outcome = match result.map(|bytes| decode_page(&bytes, database)) {
            Ok(_) if !has_room => PageResult::Retry,
            Ok(Ok((next, keys, values))) => match self.run_on_page(env, raft, id, keys, values) {
                Some(task) => {
                    if let Some(page) = self.map_reduce.pages.get_mut(&id) {
                        page.running = Some((task, next));
                    }
                    return;
                }
                None => PageResult::Retry,
            },
            Ok(Err(_)) => PageResult::Failed(RequestError::UnknownReply.to_resp()),
            Err(error) if error.is_retryable() => PageResult::Retry,
            Err(error) => PageResult::Failed(error.to_resp()),
        };
        self.map_reduce.pages.remove(&id);
        self.send_page_result(env, name, outcome);
    }

    /// Submits the function to a worker and returns the task's id, or `None` if that isn't possible now.
    fn run_on_page(
        &mut self,
        env: &mut Env,
        raft: &MultiRaft,
        id: u64,
        keys: Vec<Bytes>,
        values: ReadSet,
    ) -> Option<u64> {
        let page = self.map_reduce.pages.get(&id)?;
        let PageRequest { library, function, arguments, database, .. } = page.request.clone();
        let mut workspace = Box::new(Workspace::new(self.workspace_layout(env, raft, database)?, 0));
        let time = values.time;
        workspace.supply(Supplies { keys: values.keys, ..Supplies::default() }).ok()?;
        let map = FunctionCall {
            library,
            function,
            database,
            protocol: Protocol::Resp3,
            keys,
            arguments,
            mode: CallMode::Partial,
        };
        self.submit_function_task(env, raft, map, Some((workspace, time)))
    }

    /// Handles the reply of a page's function.
    pub(super) fn handle_page_task(&mut self, env: &mut Env, task: u64, reply: Bytes) {
        let page = self.map_reduce.pages.extract_if(.., |_, page| page.has_task(task)).next();
        let Some((_, PageTask { request, since, running: Some((_, next)), .. })) = page else { return };
        let outcome = if reply.first() == Some(&PARTIAL_TAG) {
            PageResult::Done { value: reply, next }
        } else if env.now().since(since) >= env.config().request_timeout {
            PageResult::Failed(RequestError::MapReduceTimedOut.to_resp())
        } else {
            PageResult::Failed(reply)
        };
        self.send_page_result(env, request.page, outcome);
    }

    fn send_page_result(&mut self, env: &mut Env, name: PageId, outcome: PageResult) {
        if name.session == env.session() {
            // Queued rather than delivered: the caller may not have recorded its request yet.
            self.map_reduce.local_results.push((name, outcome));
        } else {
            env.send(name.session.node, &PeerMessage::PageReply { name, outcome });
        }
    }

    /// Kills functions that have reached the request timeout.
    pub(super) fn tick_pages(&mut self, env: &Env) {
        let (now, timeout) = (env.now(), env.config().request_timeout);
        for page in self.map_reduce.pages.values().filter(|page| now.since(page.since) >= timeout) {
            if let Some((task, _)) = page.running {
                self.scripts.cancel(task);
            }
        }
    }
}

/// Converts a worker's outcome to a reply.
pub(super) fn reply_of(execution: &Execution) -> Bytes {
    match &execution.halt {
        None => Bytes::copy_from_slice(execution.results.first().map_or(&[][..], |result| &result.reply)),
        Some(Halt::Failed(error)) => error.clone(),
        Some(Halt::Missing(_) | Halt::Conflict | Halt::TooLong) => Bytes::from_static(
            b"-ERR a function at all shards may only read the keys that it is given, and the merge function may read none\r\n",
        ),
    }
}
