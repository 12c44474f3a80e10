//! Script tasks that the driver's workers finish: the validation for SCRIPT LOAD, FUNCTION LOAD and FUNCTION
//! RESTORE, and executions, which go back to the coordinator.

use crate::catalog_change::{CatalogChanger, CatalogChanges};
use crate::connection::Connections;
use crate::connection::oversized::NO_ROOM;
use crate::connection::reply::Reply;
use crate::diagnostics::slowlog::SlowLog;
use crate::frontend::Frontend;
use base::{OrdMap, Time};
use bytes::Bytes;
use catalog::command::CatalogCommand;
use catalog::jobs::{JobChange, JobSpec};
use catalog::state::scripts::{LibraryRecord, RestorePolicy};
use coordinator::Coordinator;
use env::api::Effect;
use env::request::{ConnectionId, ReplyTicket};
use env::wire::run::RunRequest;
use env::{Env, Io};
use multiraft::MultiRaft;
use script::{Library, Sha};
use shard::errors::{OUT_OF_MEMORY, RequestError};
use shard::scripting::{ScriptTask, Work};
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

pub(crate) mod dump;
mod effects;
pub(crate) mod map_reduce;
mod questions;

/// SCRIPT LOAD, FUNCTION LOAD and FUNCTION RESTORE tasks at the driver.
#[derive(Debug, Default)]
pub(crate) struct ScriptLoads {
    pending: OrdMap<u64, PendingLoad>,
    last_id: u64,
    /// The tasks that the driver hasn't received yet. Under a memory cap, the driver gets one task at a time,
    /// because each may use a request's whole allowance. The waiting sources may fill half of the request
    /// budget.
    waiting: VecDeque<ScriptTask>,
}

#[derive(Debug)]
struct PendingLoad {
    ticket: ReplyTicket,
    purpose: Purpose,
    since: Time,
    killed: Arc<AtomicBool>,
}

/// What to do with a source once it has been validated.
#[derive(Debug)]
pub(crate) enum Purpose {
    /// Store the source as a script.
    Script,
    /// Store the sources as libraries.
    Libraries {
        /// How to treat libraries that already exist.
        policy: RestorePolicy,
        /// Whether the reply is the library's name instead of OK.
        replies_name: bool,
    },
    /// Start this job, with the source as its private library.
    Job { name: String, spec: Box<JobSpec> },
    /// Start this job and, if it starts, load the source in place of any library of the same name.
    LoadForJob { name: String, spec: Box<JobSpec> },
}

impl ScriptLoads {
    /// Kills load tasks at the request timeout. Unlike executions, they have no transaction to do so.
    pub(crate) fn tick(&self, env: &Env) {
        let is_late = |load: &&PendingLoad| env.now().since(load.since) >= env.config().request_timeout;
        self.pending.values().filter(is_late).for_each(|load| load.killed.store(true, Ordering::Relaxed));
    }
}

/// A handle that runs SCRIPT and FUNCTION, and has their sources validated before they reach the catalog.
#[derive(Debug)]
pub struct ScriptLoader<'a> {
    pub(crate) script_loads: &'a mut ScriptLoads,
    pub(crate) catalog_changes: &'a mut CatalogChanges,
    pub(crate) slow_log: &'a mut SlowLog,
    pub(crate) connections: &'a mut Connections,
    pub(crate) env: &'a mut Env,
    pub(crate) raft: &'a mut MultiRaft,
    pub(crate) coordinator: &'a mut Coordinator,
}

impl ScriptLoader<'_> {
    /// Handles a task that the driver has finished.
    pub fn handle_script_task(&mut self, task: ScriptTask) {
        match task.work {
            Work::Execute(task) => self.coordinator.handle_execution_task(
                &mut Io::new(self.env, self.connections),
                self.raft,
                *task,
            ),
            Work::Check { id, text, result, .. } => self.handle_script_checked(id, text, result),
            Work::Load { id, result, .. } => self.handle_libraries_loaded(id, result),
        }
        self.start_script_load();
    }

    /// Submits a script for validation, for SCRIPT LOAD.
    pub(crate) fn check_script(&mut self, connection: ConnectionId, text: Bytes) {
        self.begin_script_load(connection, Purpose::Script, |id| Work::Check {
            id,
            text,
            allowance: None,
            result: None,
        });
    }

    /// Submits libraries for validation, for FUNCTION LOAD and RESTORE, and JOB START.
    pub(crate) fn load_libraries(&mut self, connection: ConnectionId, texts: Vec<Bytes>, purpose: Purpose) {
        self.begin_script_load(connection, purpose, |id| Work::Load {
            id,
            texts,
            allowance: None,
            result: None,
        });
    }

    fn begin_script_load(
        &mut self,
        connection: ConnectionId,
        purpose: Purpose,
        work: impl FnOnce(u64) -> Work,
    ) {
        let waiting_bytes: usize = self.script_loads.waiting.iter().map(source_bytes).sum();
        if self.env.config().budget_bytes().is_some_and(|budget| waiting_bytes as u64 > budget / 2) {
            base::mark!("script_load_has_no_room");
            return self.connections.reply_error(connection, NO_ROOM);
        }
        // The client's later commands depend on the loaded source.
        let ticket = self.connections.suspend_for_reply(connection);
        self.script_loads.last_id += 1;
        let task = ScriptTask { work: work(self.script_loads.last_id), killed: Arc::default() };
        let load = PendingLoad { ticket, purpose, since: self.env.now(), killed: task.kill_flag() };
        self.script_loads.pending.insert(self.script_loads.last_id, load);
        self.script_loads.waiting.push_back(task);
        self.start_script_load();
    }

    /// Gives the driver the next waiting task with the current allowance, unless a memory cap makes it wait.
    fn start_script_load(&mut self) {
        let ScriptLoads { pending, waiting, .. } = &mut *self.script_loads;
        let is_next = self.env.config().memory_cap_bytes.is_none() || pending.len() == waiting.len();
        let Some(mut task) = waiting.pop_front_if(|_| is_next) else { return };
        if let Work::Check { allowance, .. } | Work::Load { allowance, .. } = &mut task.work {
            *allowance = self.raft.memory().fit_to_resident(self.env, self.raft.memory().allowance(self.env));
        }
        self.env.emit(Effect::ScriptTask(Box::new(task)));
    }

    /// Takes the load of a task that has ended. After a failure, answers the client and returns `None`.
    fn end_load<T>(&mut self, id: u64, result: Option<Result<T, String>>) -> Option<(PendingLoad, T)> {
        let load = self.script_loads.pending.remove(&id)?;
        let error: Bytes = match result {
            Some(Ok(value)) => return Some((load, value)),
            Some(Err(error)) => format!("-{}\r\n", one_line(&error)).into(),
            None => RequestError::Interrupted.to_resp(),
        };
        self.connections.reply(load.ticket, &error);
        None
    }

    fn handle_script_checked(&mut self, id: u64, text: Bytes, result: Option<Result<Sha, String>>) {
        let Some((load, sha)) = self.end_load(id, result) else { return };
        let mut reply = Vec::new();
        resp::Writer::new(&mut reply, resp::Protocol::Resp2).text(&sha.to_string());
        self.changer().propose_for(load.ticket, &CatalogCommand::LoadScript { text }, Some(reply.into()));
    }

    fn handle_libraries_loaded(&mut self, id: u64, result: Option<Result<Vec<(Library, Bytes)>, String>>) {
        let Some((load, libraries)) = self.end_load(id, result) else { return };
        let mut libraries: Vec<LibraryRecord> = libraries.into_iter().map(Into::into).collect();
        let mut reply = Vec::new();
        resp::Writer::new(&mut reply, resp::Protocol::Resp2)
            .text(libraries.first().map_or("", |library| &library.name));
        let (command, reply) = match load.purpose {
            Purpose::Libraries { policy, replies_name } => {
                (CatalogCommand::PutLibraries { libraries, policy }, replies_name.then(|| reply.into()))
            }
            Purpose::Job { name, spec } => {
                let (gateway, library) = (self.env.me(), libraries.pop().map(Box::new));
                (CatalogCommand::Job(JobChange::Start { name, spec, gateway, library }), None)
            }
            Purpose::LoadForJob { name, spec } => {
                let (gateway, library) =
                    (self.env.me(), Box::new(libraries.pop().expect("one source was submitted")));
                (CatalogCommand::Job(JobChange::LoadAndStart { name, spec, gateway, library }), None)
            }
            Purpose::Script => return,
        };
        self.changer().propose_for(load.ticket, &command, reply);
    }

    pub(crate) fn changer(&mut self) -> CatalogChanger<'_> {
        let Self { catalog_changes, slow_log, connections, env, raft, .. } = self;
        CatalogChanger { catalog_changes, slow_log, connections, env, raft }
    }

    pub(crate) fn reply(&mut self, connection: ConnectionId) -> Reply<'_> {
        Reply { connection, connections: self.connections, env: self.env, raft: self.raft }
    }
}

impl Frontend<'_> {
    /// Handles scripts that another node has forwarded, with the current rules of their user.
    pub fn handle_run_request(&mut self, request: RunRequest) {
        let user = request.user.as_ref().and_then(|name| self.state.users.get(name)).cloned();
        self.coordinator.handle_run_request(self.env, self.raft, request, user);
    }
}

/// Fails with OOM if memory is still full after eviction, since libraries take memory too.
pub(crate) fn check_library_memory(
    connections: &mut Connections,
    env: &mut Env,
    raft: &mut MultiRaft,
) -> Result<(), std::borrow::Cow<'static, str>> {
    raft.evictor().free_memory(&mut Io::new(env, connections));
    if raft.memory_view().is_out_of_memory() { Err(OUT_OF_MEMORY.into()) } else { Ok(()) }
}

/// The size of the code that a task checks or loads.
fn source_bytes(task: &ScriptTask) -> usize {
    match &task.work {
        Work::Check { text, .. } => text.len(),
        Work::Load { texts, .. } => texts.iter().map(Bytes::len).sum(),
        Work::Execute(_) => 0,
    }
}

fn one_line(text: &str) -> String {
    text.replace(['\r', '\n'], " ")
}
