//! The script host behind `redis.call`: runs commands in a workspace, under the ACL of the calling user.

use super::effects::{Published, ScriptEffects};
use super::execute::Place;
use super::flush::run_flush;
use super::read_ahead::ReadAhead;
use super::step::{CallGuard, Script};
use crate::errors::{NO_REPLICAS, OUT_OF_MEMORY};
use crate::op::{Args, Invocation};
use crate::scripting::call_log::CallObservers;
use crate::workspace::needs::{Needs, Question};
use crate::workspace::{Halt, OwnedInvocation, Workspace};
use base::meter::Allowance;
use base::{DatabaseId, DatabaseIndex, UnixMillis};
use bytes::Bytes;
use catalog::acl::permissions::Access;
use catalog::modes::CROSS_MODE;
use command::families::sentinel::{RESERVED_CHANNEL, is_sentinel_channel};
use command::families::server::{check_waitaof, write_waitaof_reply};
use command::scatter::slots::{SLOTS_NOT_ATOMIC, has_slots_option};
use command::{Flags, Scope, Spec, id};
use resp::{Protocol, Writer};
use script::host::{LogLevel, NOT_IN_A_JOB};
use script::{DataUnavailable, Host, ReplyKind};
use std::sync::Arc;

/// The most bytes that a script may publish. The script's messages are held until its commit.
const PUBLISHED_BYTES_MAX: usize = 32 << 20;

/// The most bytes that one page of a job may emit.
const EMITTED_BYTES_MAX: usize = 64 << 20;

/// A speculative execution ends if it finds fewer than one missing key in this many calls.
const SPECULATIVE_CALLS_PER_KEY: usize = 32;

/// A script's log output beyond this is dropped.
const LOGGED_BYTES_MAX: usize = 1 << 20;

/// Denied commands beyond this many bytes don't reach `ACL LOG`.
const DENIED_BYTES_MAX: usize = 16 << 20;

/// The approximate memory overhead of one argument.
const ARG_OVERHEAD_BYTES: usize = 32;

/// The context shared by all scripts of one execution.
#[derive(Debug)]
pub struct ScriptContext {
    /// The approximate execution time, by which keys expire.
    pub time: UnixMillis,
    /// The time that TIME returns to the first step, in microseconds. Each further step is one microsecond
    /// later: scripts derive names from the time, and rely on no two script calls seeing the same time.
    pub script_micros: u64,
    /// Whether the steps are separate requests, so that the execution may end after any request.
    pub is_batch: bool,
    /// Whether to fill `Execution::step_needs`.
    pub reports_step_needs: bool,
    /// Under a memory limit, a batch takes no further request once its writes are larger than this.
    pub batch_write_bytes_max: Option<u64>,
    /// A script's instruction budget on the engine's thread.
    pub inline_instructions_max: u64,
    /// The memory that the script may use, if the node has a cap.
    pub allowance: Option<Allowance>,
    /// The databases by index, each with whether it has the mode that the execution began in.
    pub databases: Vec<Option<(DatabaseId, bool)>>,
    /// Whether memory was full when the execution began.
    pub memory_is_full: bool,
    /// The number of other nodes guaranteed to have all earlier acknowledged writes; the reply to WAIT.
    pub acked_replicas: usize,
    /// The number of disks that are guaranteed to have all earlier acknowledged writes, for WAITAOF.
    pub acked_disks: u64,
    /// Whether there are fewer replicas than `min-replicas-to-write` requires.
    pub lacks_replicas: bool,

    /// The features that need a record of the calls.
    pub observers: CallObservers,
}

impl ScriptContext {
    /// The database at an index, or the error if a script can't use it.
    fn database(&self, DatabaseIndex(at): DatabaseIndex) -> Result<DatabaseId, &'static str> {
        match self.databases.get(at as usize).copied().flatten() {
            Some((database, true)) => Ok(database),
            Some((_, false)) => Err(CROSS_MODE),
            None => Err("ERR DB index is out of range"),
        }
    }
}

/// The host of one script.
#[derive(Debug)]
pub(crate) struct ScriptHost {
    workspace: Box<Workspace>,
    database: DatabaseId,
    dialect: command::Dialect,
    epoch: base::MappingEpoch,
    user: Option<Arc<Access>>,
    read_only: bool,
    allows_oom: bool,
    /// Whether the script has written. From then on, full memory doesn't reject the script's commands.
    has_written: bool,
    has_selected: bool,
    guard: Option<Arc<dyn CallGuard>>,
    context: Arc<ScriptContext>,
    place: Place,
    /// The time that TIME returns, in microseconds.
    micros: u64,
    effects: Box<ScriptEffects>,
    published_bytes: usize,
    logged_bytes: usize,
    denied_bytes: usize,
    /// The size of the emitted commands, if the script may emit any.
    emitted_bytes: Option<usize>,
    /// The keys and answers that the script has lacked. After the first guess the script runs speculatively,
    /// so that a loop over a thousand keys needs one fetch round instead of a thousand.
    missing: Needs,
    speculative_calls: usize,
    /// The read-ahead, which exists only if the script runs in a coroutine.
    read_ahead: Option<ReadAhead>,
    halt: Option<Halt>,
}

impl ScriptHost {
    /// The host for the `nth` step of an execution.
    pub(crate) fn new(
        mut workspace: Box<Workspace>,
        request: &OwnedInvocation,
        script: &Script,
        context: &Arc<ScriptContext>,
        place: &Place,
        nth: usize,
    ) -> Self {
        workspace.in_script = true;
        let read_ahead = matches!(place, Place::Coroutine(..))
            .then(|| ReadAhead::new(&script.call.arguments, workspace.predicts_sequences()));
        Self {
            workspace,
            database: request.database,
            dialect: request.dialect,
            epoch: request.epoch,
            user: script.user.clone(),
            read_only: script.code.is_read_only,
            allows_oom: script.code.allows_oom,
            has_written: false,
            has_selected: false,
            guard: script.guard.clone(),
            context: Arc::clone(context),
            place: place.clone(),
            micros: context.script_micros + nth as u64,
            effects: Box::default(),
            published_bytes: 0,
            logged_bytes: 0,
            denied_bytes: 0,
            emitted_bytes: None,
            missing: Needs::default(),
            speculative_calls: 0,
            read_ahead,
            halt: None,
        }
    }

    /// Enables `redis.emit`.
    pub(crate) fn for_job(self) -> Self {
        Self { emitted_bytes: Some(0), ..self }
    }

    /// Returns the workspace, the side effects, and the reason if the script was stopped. Adds the keys and
    /// answers that the script has lacked to `missing`.
    pub(super) fn into_parts(
        mut self,
        missing: &mut Needs,
    ) -> (Box<Workspace>, Box<ScriptEffects>, Option<Halt>) {
        self.workspace.in_script = false;
        missing.merge(self.missing);
        (self.workspace, self.effects, self.halt)
    }

    /// The error for a command that the script may not run. Records ACL denials.
    fn rejection(&mut self, spec: &'static Spec, args: &[&[u8]]) -> Option<String> {
        if spec.group == command::spec::Group::Search {
            let name = spec.name.to_ascii_uppercase();
            return Some(format!(
                "ERR This Redis command is not allowed from script: {name} needs all shards. Use MULTI"
            ));
        }
        if spec.flags.has(Flags::NOSCRIPT) {
            return Some("ERR This Redis command is not allowed from script".into());
        }
        if let Some(user) = &self.user
            && let Err(denied) = user.check(spec, args)
        {
            if self.denied_bytes <= DENIED_BYTES_MAX {
                self.denied_bytes += args.iter().map(|arg| arg.len() + ARG_OVERHEAD_BYTES).sum::<usize>();
                let owned = args.iter().map(|arg| Bytes::copy_from_slice(arg)).collect();
                self.effects.denied.push((spec, owned, denied));
            }
            return Some(denied.text_in_script(spec, user.name()));
        }
        if self.read_only && (spec.is_write() || spec.flags.has(Flags::MAY_REPLICATE)) {
            return Some("ERR Write commands are not allowed from read-only scripts.".into());
        }
        if spec.is_write() && self.context.lacks_replicas {
            return Some(NO_REPLICAS.into());
        }
        if spec.flags.has(Flags::DENYOOM)
            && self.context.memory_is_full
            && !self.allows_oom
            && !self.has_written
        {
            return Some(OUT_OF_MEMORY.into());
        }
        if spec.id == id::SCAN && has_slots_option(args) {
            return Some(SLOTS_NOT_ATOMIC.into());
        }
        (spec.id == id::PUBLISH && is_sentinel_channel(args[1])).then(|| RESERVED_CHANNEL.into())
    }

    /// Runs a command that needs no shard.
    fn run_local(
        &mut self,
        spec: &'static Spec,
        args: &[&[u8]],
        protocol: Protocol,
        reply: &mut Vec<u8>,
    ) -> Result<(), Halt> {
        let mut out = Writer::new(reply, protocol);
        match (spec.name, &args[1..]) {
            ("ping", []) => out.simple("PONG"),
            ("ping", [text]) | ("echo", [text]) => out.bulk(text),
            ("wait", _) => out.count(self.context.acked_replicas as u64),
            ("waitaof", [own, replicas, _]) => match check_waitaof(own, replicas) {
                Ok(()) => write_waitaof_reply(self.context.acked_disks, &mut out),
                Err(error) => out.error(error),
            },
            ("time", _) => {
                out.array(2);
                out.text(&(self.micros / 1_000_000).to_string());
                out.text(&(self.micros % 1_000_000).to_string());
            }
            ("select", [index]) => match command::args::database_index(index) {
                Ok(index) => match self.context.database(index) {
                    Ok(database) => {
                        (self.database, self.has_selected) = (database, true);
                        out.ok();
                    }
                    Err(why) => out.error(why),
                },
                Err(error) => out.error(error.text()),
            },
            ("publish" | "spublish", [channel, message]) => {
                self.published_bytes += channel.len() + message.len() + ARG_OVERHEAD_BYTES;
                if self.published_bytes > PUBLISHED_BYTES_MAX {
                    out.error(format_args!(
                        "ERR a script can't publish more than {PUBLISHED_BYTES_MAX} bytes"
                    ));
                    return Ok(());
                }
                self.workspace.hold_effect(channel.len() + message.len() + ARG_OVERHEAD_BYTES)?;
                // The message is sent after the commit, so the count of receivers is from just before the
                // sending.
                let count =
                    if self.workspace.can_ask() { self.ask_node(&args[..2], protocol)? } else { None };
                out.raw(count.as_deref().unwrap_or(b":0\r\n"));
                let (channel, message) = (Bytes::copy_from_slice(channel), Bytes::copy_from_slice(message));
                self.effects.published.push(Published {
                    is_sharded: spec.id == id::SPUBLISH,
                    channel,
                    message,
                });
            }
            (name, _) if name == "info" || name.starts_with("pubsub|") => {
                // A speculative execution goes on, so that one round answers all its questions.
                let guess: &[u8] = if name == "info" { b"$0\r\n\r\n" } else { b"*0\r\n" };
                out.raw(self.ask_node(args, protocol)?.as_deref().unwrap_or(guess));
            }
            ("command" | "command|count", []) | ("command|count", _) => {
                out.count(command::table::COUNT as u64);
            }
            _ => out.error(format_args!(
                "ERR '{}' can't be called by a script: it concerns the node or the connection",
                spec.name
            )),
        }
        Ok(())
    }

    /// The node's answer to a command; `None` if the execution can't wait for the answer, and is speculative
    /// now.
    fn ask_node(&mut self, args: &[&[u8]], protocol: Protocol) -> Result<Option<Bytes>, Halt> {
        let ask = |workspace: &mut Workspace| workspace.answer(Question::to_node(args, protocol));
        match self.place.satisfy(&mut self.workspace, &mut self.missing, |_| {}, ask) {
            Err(Halt::Missing(_)) => Ok(None),
            answer => answer.map(Some),
        }
    }

    /// Binds a command to the selected database.
    fn invocation<'a>(
        &self,
        spec: &'static Spec,
        args: &[&'a [u8]],
        protocol: Protocol,
    ) -> Result<Invocation<'a>, String> {
        let target = spec.target(args).map_err(|error| error.text().into_owned())?;
        let target = target.map(|index| self.context.database(index)).transpose()?;
        let target = target.filter(|target| *target != self.database);
        Ok(Invocation {
            spec,
            database: self.database,
            target,
            epoch: self.epoch,
            protocol,
            dialect: self.dialect,
            args: Args::from(args),
        })
    }

    /// Ends the transaction if a call depends on an earlier command that would run after the call.
    fn check_order(&self, call: &Invocation<'_>) -> Result<(), Halt> {
        let checked = self.guard.as_ref().map_or(Ok(()), |guard| guard.check(call, self.has_selected));
        checked.map_err(|error| Halt::Failed(format!("-{error}\r\n").into()))
    }

    /// Runs a command that has passed the checks.
    fn execute(
        &mut self,
        spec: &'static Spec,
        args: &[&[u8]],
        protocol: Protocol,
        reply: &mut Vec<u8>,
    ) -> Result<(), Halt> {
        if (spec.id == id::INFO || spec.group == command::spec::Group::PubSub)
            && let Ok(invocation) = self.invocation(spec, args, protocol)
        {
            self.check_order(&invocation)?;
        }
        if matches!(spec.scope, Scope::Connection | Scope::Node | Scope::Script) {
            return self.run_local(spec, args, protocol, reply);
        }
        let invocation = match self.invocation(spec, args, protocol) {
            Ok(invocation) => invocation,
            Err(error) => {
                Writer::new(reply, protocol).error(error);
                return Ok(());
            }
        };
        self.check_order(&invocation)?;
        // A job's page must not flush: the other shards' pages run beside it.
        if invocation.is_flush() && self.emitted_bytes.is_none() {
            self.effects.flushed.extend(run_flush(&mut self.workspace, &invocation, &self.context, reply)?);
            self.has_written = true;
            return Ok(());
        }
        let (grew, writes, reply_at) = (self.workspace.grows(), self.workspace.write_count(), reply.len());
        let reads_ahead = self.workspace.reads_ahead();
        let widen = |needs: &mut Needs| {
            if reads_ahead || needs.values().next().is_none() {
                self.read_ahead.iter_mut().for_each(|read_ahead| read_ahead.widen(needs));
            }
        };
        let run = |workspace: &mut Workspace| workspace.run(&invocation, false, self.place.replicas(), reply);
        match self.place.satisfy(&mut self.workspace, &mut self.missing, widen, run) {
            Err(Halt::Failed(error)) if spec.scope == Scope::Cluster => reply.extend_from_slice(&error),
            result => result?,
        }
        // A shard refuses a replayed command while memory is full, and a job's page inspects its mutations.
        if !self.allows_oom && self.emitted_bytes.is_none() {
            self.workspace.replay_if_cheaper(&invocation, writes);
        }
        // As in Redis, a script that has written continues: its next commands may free memory.
        if self.allows_oom || self.has_written {
            self.workspace.restore_grows(grew);
        }
        self.has_written |= spec.is_write();
        if let Some(read_ahead) = &mut self.read_ahead {
            read_ahead.record_reply(&reply[reply_at..]);
        }
        Ok(())
    }
}

/// Finds a command, with Redis's errors for scripts.
fn resolve(args: &[&[u8]]) -> Result<&'static Spec, &'static str> {
    command::resolve(args).map_err(|error| match error {
        command::Error::Arity(_) => "ERR Wrong number of args calling Redis command from script",
        _ => "ERR Unknown Redis command called from script",
    })
}

impl Host for ScriptHost {
    fn call(
        &mut self,
        args: &[&[u8]],
        protocol: Protocol,
        reply: &mut Vec<u8>,
    ) -> Result<ReplyKind, DataUnavailable> {
        let before = reply.len();
        let mut out = Writer::new(reply, protocol);
        let spec = match resolve(args) {
            Ok(spec) => spec,
            Err(error) => {
                out.error(error);
                return Ok(ReplyKind::Actual);
            }
        };
        if let Some(error) = self.rejection(spec, args) {
            out.error(error);
            if self.context.is_batch && !self.effects.denied.is_empty() {
                // Only the script's own gateway can log the denial.
                self.halt = Some(Halt::TooLong);
                return Err(DataUnavailable);
            }
            self.effects.calls.record_rejection(spec);
            self.effects.calls.record_reply(&reply[before..]);
            return Ok(ReplyKind::Actual);
        }
        let database = self.database;
        if let Err(halt) = self.execute(spec, args, protocol, reply) {
            self.halt = Some(halt);
            return Err(DataUnavailable);
        }
        let failed = reply.get(before) == Some(&b'-');
        self.effects.calls.record_call(self.context.observers, database, spec, args, failed);
        self.effects.calls.record_reply(&reply[before..]);
        if !self.workspace.is_spoiled() {
            return Ok(ReplyKind::Actual);
        }
        // A script may poll a key that was only guessed to be absent.
        self.speculative_calls += 1;
        if self.speculative_calls > SPECULATIVE_CALLS_PER_KEY * (self.missing.keys.len() + 64) {
            self.halt = Some(Halt::Missing(Needs::default()));
            return Err(DataUnavailable);
        }
        Ok(ReplyKind::Speculative)
    }

    fn emit(&mut self, args: &[&[u8]]) -> Result<(), String> {
        let (before, spec) = (self.emitted_bytes.ok_or(NOT_IN_A_JOB)?, resolve(args)?);
        self.rejection(spec, args).map_or(Ok(()), Err)?;
        if spec.scope != Scope::Keys || !spec.is_write() {
            return Err(format!(
                "ERR redis.emit takes a command that writes keys, and '{}' is none",
                spec.name
            ));
        }
        let bytes = before + args.iter().map(|arg| arg.len() + ARG_OVERHEAD_BYTES).sum::<usize>();
        if bytes > EMITTED_BYTES_MAX {
            return Err(format!(
                "ERR a page can't emit more than {EMITTED_BYTES_MAX} bytes (job-emitted-bytes-max)"
            ));
        }
        if let Err(halt) = self.workspace.hold_effect(bytes - before) {
            // The page fails with `halt`, even if its function catches this error.
            self.halt = Some(halt);
            return Err(OUT_OF_MEMORY.into());
        }
        self.effects.emitted.push(OwnedInvocation::of(&self.invocation(spec, args, Protocol::Resp2)?));
        self.effects.calls.record_call(self.context.observers, self.database, spec, args, false);
        self.emitted_bytes = Some(bytes);
        Ok(())
    }

    fn may_call(&mut self, args: &[&[u8]]) -> Option<bool> {
        let spec = command::lookup(args.first()?)?;
        let spec = command::resolve(args).unwrap_or(spec);
        Some(self.user.as_ref().is_none_or(|user| user.check(spec, args).is_ok()))
    }

    fn log(&mut self, level: LogLevel, text: &[u8]) {
        self.logged_bytes += text.len() + ARG_OVERHEAD_BYTES;
        if self.logged_bytes <= LOGGED_BYTES_MAX {
            self.effects.logged.push((level, text.to_vec()));
        }
    }
}
