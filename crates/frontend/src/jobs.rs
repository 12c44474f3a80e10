//! The JOB commands. They read and change the catalog; `coordinator` runs the jobs. `start` parses JOB START,
//! and `describe` writes the replies.
//!
//! Every subcommand that names a job has passed a catalog read barrier, so all nodes give the same answer.

use crate::catalog_change::{CatalogChanger, CatalogChanges};
use crate::connection::Connections;
use crate::connection::reply::{CommandResult, Reply};
use crate::diagnostics::slowlog::SlowLog;
use crate::scripts::{ScriptLoader, ScriptLoads};
use available::Replicator;
use base::{Duration, Index, JobId, Time};
use catalog::command::CatalogCommand;
use catalog::jobs::{Control, Job, JobChange, Phase};
use command::Spec;
use coordinator::Coordinator;
use env::request::{ConnectionId, ReplyTicket};
use env::{Env, ReplySink};
use multiraft::MultiRaft;
use resp::{Frame, Writer};
use std::borrow::Cow;

mod describe;
mod start;

/// The clients that wait for a job.
#[derive(Debug, Default)]
pub(crate) struct JobWaiters {
    waiters: Vec<JobWaiter>,
    /// The catalog's log index when the waiters were last checked.
    checked: Index,
}

#[derive(Debug)]
struct JobWaiter {
    ticket: ReplyTicket,
    job: JobId,
    deadline: Option<Time>,
    /// For JOB PAUSE and JOB CANCEL, the change's log index. The client waits until all shards have a fence.
    stop: Option<Index>,
}

/// A handle that runs the JOB commands, and answers the clients that wait for a job.
#[derive(Debug)]
pub(crate) struct JobCommands<'a> {
    pub(crate) job_waiters: &'a mut JobWaiters,
    pub(crate) catalog_changes: &'a mut CatalogChanges,
    pub(crate) script_loads: &'a mut ScriptLoads,
    pub(crate) slow_log: &'a mut SlowLog,
    pub(crate) connections: &'a mut Connections,
    pub(crate) env: &'a mut Env,
    pub(crate) raft: &'a mut MultiRaft,
    pub(crate) coordinator: &'a mut Coordinator,
    pub(crate) available: &'a Replicator,
}

impl JobCommands<'_> {
    pub(crate) fn run(&mut self, connection: ConnectionId, spec: &Spec, args: &[&[u8]]) -> CommandResult {
        let control = match spec.short_name() {
            "start" => return self.start_job(connection, args),
            "help" => return self.reply(connection).help("job"),
            "list" => return self.list_jobs(connection),
            "status" | "result" | "errors" => {
                return self.describe_job(connection, spec.short_name(), args[2]);
            }
            "wait" => return self.wait_for_job(connection, args[2], args[3]),
            "pause" => Control::Pause,
            "resume" => Control::Resume,
            "cancel" => Control::Cancel,
            "delete" => Control::Delete,
            _ => Control::Rate(start::count(args[3], "RATE")?),
        };
        let id = self.find_job(connection, args[2])?;
        self.changer().propose(connection, args, &CatalogCommand::Job(JobChange::Control(id, control)));
        Ok(())
    }

    /// The job of this name, if the client may see it.
    fn find_job(&mut self, connection: ConnectionId, name: &[u8]) -> Result<JobId, Cow<'static, str>> {
        let user = self.connections.restricted_user(connection);
        let shown = name[..name.len().min(catalog::jobs::NAME_BYTES_MAX)].escape_ascii();
        match self.raft.catalog().and_then(|catalog| catalog.jobs().named(name)) {
            None => Err(format!("ERR no such job '{shown}'").into()),
            Some(job) if user.is_some_and(|user| *user.name() != job.definition.spec.user) => {
                Err(format!("NOPERM job '{shown}' belongs to another user").into())
            }
            Some(job) => Ok(job.id),
        }
    }

    fn list_jobs(&mut self, connection: ConnectionId) -> CommandResult {
        let user = self.connections.restricted_user(connection);
        let Some(catalog) = self.raft.catalog() else {
            return Err("ERR this node has no catalog yet".into());
        };
        let is_visible =
            |job: &&Job| user.as_ref().is_none_or(|user| *user.name() == job.definition.spec.user);
        let jobs = catalog.jobs().all().filter(is_visible);
        let reply = Frame::Array(jobs.map(|job| Frame::Map(describe::summary(catalog, job))).collect());
        self.reply(connection).with(|to| to.frame(&reply));
        Ok(())
    }

    fn describe_job(&mut self, connection: ConnectionId, subcommand: &str, name: &[u8]) -> CommandResult {
        let id = self.find_job(connection, name)?;
        let catalog = self.raft.catalog().expect("it has the job");
        let job = catalog.jobs().get(id).expect("it was just found");
        let reply = match (subcommand, &job.result) {
            ("status", _) => describe::status(self.env, self.raft, catalog, job),
            ("errors", _) => describe::errors(job),
            (_, Some(result)) => {
                let parsed = Frame::parse(result).map_err(|error| format!("ERR {error}"))?;
                parsed.map_or(Frame::Null, |(frame, _)| frame)
            }
            (_, None) => {
                let cause = job.error.as_ref().map(|error| format!(": {error}")).unwrap_or_default();
                let (name, state) = (&job.name, job.phase.name());
                return Err(format!("ERR job '{name}' has no result, because it is {state}{cause}").into());
            }
        };
        self.reply(connection).with(|to| to.frame(&reply));
        Ok(())
    }

    fn wait_for_job(&mut self, connection: ConnectionId, name: &[u8], seconds: &[u8]) -> CommandResult {
        let millis = command::args::block_seconds(seconds).map_err(|error| error.text().into_owned())?;
        let job = self.find_job(connection, name)?;
        // Cap the timeout at about 35 years, so that the deadline can't overflow.
        let deadline = millis.map(|millis| self.env.now() + Duration::from_millis(millis.min(1 << 40)));
        let ticket = self.connections.suspend_for_reply(connection);
        self.job_waiters.waiters.push(JobWaiter { ticket, job, deadline, stop: None });
        self.tick();
        Ok(())
    }

    /// Holds the reply to PAUSE or CANCEL, which the catalog has logged at `as_of`, until the job has
    /// stopped.
    pub(crate) fn await_job_stop(&mut self, ticket: ReplyTicket, job: JobId, as_of: Index) {
        if base::bug!(self.env.config().bugs.job_stop_skips_fences) {
            return self.changer().finish(ticket, b"+OK\r\n");
        }
        let deadline = Some(ticket.since() + self.env.config().request_timeout);
        self.job_waiters.waiters.push(JobWaiter { ticket, job, deadline, stop: Some(as_of) });
        self.tick();
    }

    /// Answers the waiting clients, if the catalog has changed.
    #[inline]
    pub(crate) fn poll(&mut self) {
        if !self.job_waiters.waiters.is_empty() && self.job_waiters.checked != self.raft.view().as_of {
            self.tick();
        }
    }

    /// Answers the clients whose job has stopped or whose time is up, and forgets disconnected clients.
    pub(crate) fn tick(&mut self) {
        self.job_waiters.checked = self.raft.view().as_of;
        for waiter in std::mem::take(&mut self.job_waiters.waiters) {
            match reply_for(self.env, self.raft, &waiter) {
                Some(reply) => self.changer().finish(waiter.ticket, &reply),
                None if waiter.stop.is_some() || self.connections.is_connected(waiter.ticket) => {
                    self.job_waiters.waiters.push(waiter)
                }
                None => {}
            }
        }
    }

    fn changer(&mut self) -> CatalogChanger<'_> {
        let Self { catalog_changes, slow_log, connections, env, raft, .. } = self;
        CatalogChanger { catalog_changes, slow_log, connections, env, raft }
    }

    fn loader(&mut self) -> ScriptLoader<'_> {
        let Self { script_loads, catalog_changes, slow_log, connections, env, raft, coordinator, .. } = self;
        ScriptLoader { script_loads, catalog_changes, slow_log, connections, env, raft, coordinator }
    }

    fn reply(&mut self, connection: ConnectionId) -> Reply<'_> {
        Reply { connection, connections: self.connections, env: self.env, raft: self.raft }
    }
}

/// The reply to a waiting client, unless it must wait longer.
fn reply_for(env: &Env, raft: &MultiRaft, waiter: &JobWaiter) -> Option<Vec<u8>> {
    let job = raft.catalog()?.jobs().get(waiter.job);
    let is_late = waiter.deadline.is_some_and(|at| at <= env.now());
    let mut reply = Vec::new();
    let mut to = Writer::new(&mut reply, resp::Protocol::Resp2);
    match (waiter.stop, job) {
        // A job leaves a stopping phase only after all fences are logged, even if it was resumed since.
        (Some(as_of), _) if as_of <= raft.view().as_of && job.is_none_or(|job| !job.phase.is_stopping()) => {
            to.ok()
        }
        (Some(_), _) if is_late => to.error(
            "UNKNOWN the job is being stopped, but not all its shards have confirmed that, so it may still \
             write there. There is no need to retry; JOB WAIT returns once it has stopped",
        ),
        (None, None) => to.error("ERR the job was deleted"),
        (None, Some(job)) if is_late || job.phase == Phase::Paused || job.phase.has_ended() => {
            to.text(job.phase.name())
        }
        _ => return None,
    }
    Some(reply)
}
