//! Script jobs that the driver's workers finish: the validation for SCRIPT LOAD, FUNCTION LOAD and FUNCTION
//! RESTORE, and runs, which go back to the coordinator.

use crate::frontend::Frontend;
use base::Time;
use bytes::Bytes;
use catalog::command::CatalogCommand;
use catalog::state::scripts::RestorePolicy;
use env::Io;
use env::api::Effect;
use env::request::{ConnectionId, ReplyTicket};
use env::wire::run::RunRequest;
use script::{Library, Sha};
use shard::errors::RequestError;
use shard::scripting::{ScriptJob, Task};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

mod effects;
pub(crate) mod map_reduce;
mod questions;

/// SCRIPT LOAD, FUNCTION LOAD and FUNCTION RESTORE jobs at the driver.
#[derive(Debug, Default)]
pub(crate) struct ScriptLoads {
    pending: BTreeMap<u64, PendingLoad>,
    last_id: u64,
}

#[derive(Debug)]
struct PendingLoad {
    ticket: ReplyTicket,
    /// How to treat libraries that already exist.
    policy: RestorePolicy,
    /// Whether the reply is the library's name instead of OK.
    replies_name: bool,
    since: Time,
    killed: Arc<AtomicBool>,
}

impl Frontend<'_> {
    /// Handles a job that the driver has finished.
    pub fn handle_script_job(&mut self, job: ScriptJob) {
        match job.task {
            Task::Run(task) => {
                self.coordinator.handle_script_run(&mut Io::new(self.env, self.connections), self.raft, *task)
            }
            Task::Check { job, text, result } => self.handle_script_checked(job, text, result),
            Task::Load { job, result, .. } => self.handle_libraries_loaded(job, result),
        }
    }

    /// Handles scripts that another node has forwarded, with the current rules of their user.
    pub fn handle_run_request(&mut self, request: RunRequest) {
        let user = request.user.as_ref().and_then(|name| self.state.users.get(name)).cloned();
        self.coordinator.handle_run_request(self.env, self.raft, request, user);
    }

    /// Kills load jobs at the request timeout: they belong to no transaction that would.
    pub(crate) fn tick_script_loads(&mut self) {
        let is_late =
            |job: &&PendingLoad| self.env.now().since(job.since) >= self.env.config().request_timeout;
        self.state
            .script_loads
            .pending
            .values()
            .filter(is_late)
            .for_each(|job| job.killed.store(true, Ordering::Relaxed));
    }

    /// Submits a script for validation, for SCRIPT LOAD.
    pub(crate) fn check_script(&mut self, connection: ConnectionId, text: Bytes) {
        self.begin_script_load(connection, RestorePolicy::Replace, false, |job| Task::Check {
            job,
            text,
            result: None,
        });
    }

    /// Submits libraries for validation, for FUNCTION LOAD and RESTORE.
    pub(crate) fn load_libraries(
        &mut self,
        connection: ConnectionId,
        texts: Vec<Bytes>,
        policy: RestorePolicy,
        replies_name: bool,
    ) {
        self.begin_script_load(connection, policy, replies_name, |job| Task::Load {
            job,
            texts,
            result: None,
        });
    }

    fn begin_script_load(
        &mut self,
        connection: ConnectionId,
        policy: RestorePolicy,
        replies_name: bool,
        task: impl FnOnce(u64) -> Task,
    ) {
        let ticket = self.connections.ticket(connection, None);
        // The client's later commands depend on it.
        self.connections.suspend(connection);
        self.state.script_loads.last_id += 1;
        let work = ScriptJob { task: task(self.state.script_loads.last_id), killed: Arc::default() };
        let job =
            PendingLoad { ticket, policy, replies_name, since: self.env.now(), killed: work.kill_flag() };
        self.state.script_loads.pending.insert(self.state.script_loads.last_id, job);
        self.env.emit(Effect::ScriptJob(Box::new(work)));
    }

    fn handle_script_checked(&mut self, job: u64, text: Bytes, result: Option<Result<Sha, String>>) {
        let Some(job) = self.state.script_loads.pending.remove(&job) else { return };
        match result {
            Some(Ok(sha)) => {
                let mut reply = Vec::new();
                resp::Writer::new(&mut reply, resp::Protocol::Resp2).text(&sha.to_string());
                self.change_catalog_for(job.ticket, &CatalogCommand::LoadScript { text }, Some(reply.into()));
            }
            Some(Err(error)) => {
                self.connections.reply(job.ticket, format!("-{}\r\n", one_line(&error)).as_bytes())
            }
            None => self.connections.reply(job.ticket, &RequestError::LeaderChanged.to_resp()),
        }
    }

    fn handle_libraries_loaded(&mut self, job: u64, result: Option<Result<Vec<(Library, Bytes)>, String>>) {
        let Some(job) = self.state.script_loads.pending.remove(&job) else { return };
        match result {
            Some(Ok(libraries)) => {
                let name = libraries.first().map(|(library, _)| library.name.clone()).unwrap_or_default();
                let libraries = libraries.into_iter().map(|(library, code)| (library, code).into()).collect();
                let mut reply = Vec::new();
                resp::Writer::new(&mut reply, resp::Protocol::Resp2).text(&name);
                let reply = job.replies_name.then(|| reply.into());
                self.change_catalog_for(
                    job.ticket,
                    &CatalogCommand::PutLibraries { libraries, policy: job.policy },
                    reply,
                );
            }
            Some(Err(error)) => {
                self.connections.reply(job.ticket, format!("-{}\r\n", one_line(&error)).as_bytes())
            }
            None => self.connections.reply(job.ticket, &RequestError::LeaderChanged.to_resp()),
        }
    }
}

fn one_line(text: &str) -> String {
    text.replace(['\r', '\n'], " ")
}
