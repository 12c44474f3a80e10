//! `Interpreter`: a Lua state, its cache of compiled scripts, and the host of the current run.
//!
//! `eval` runs a script and `fcall` a function; `check` and `load` validate a script or a library. The state
//! outlives an execution, even a stopped one, unless the execution left it modified or large.

use crate::convert::ReplyEncoder;
use crate::error::{ScriptError, error_reply, is_memory, stop, to_script_value};
use crate::handler::error_of;
use crate::header::Header;
use crate::host::Host;
use crate::library::Library;
use crate::limits::{
    BYTES_PER_INSTRUCTION, COMPILED_MAX, LOAD_INSTRUCTIONS_MAX, Limits, Meter, SOURCE_BYTES_MAX, StopReason,
};
use crate::partial::PARTIAL_TAG;
use crate::redis::{ExecutionState, Loading, rand48_state};
use crate::sandbox::Sandbox;
use crate::sha::Sha;
use crate::source::Source;
use crate::stdlib::msgpack;
use bytes::Bytes;
use mlua::chunk::ChunkMode;
use mlua::{Error, Function, Lua, Table, Value};
use resp::{Protocol, Writer};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Display;
use std::rc::Rc;

/// The inputs of one execution of a script or function.
#[derive(Clone, Debug, Default)]
pub struct Call {
    /// The keys: `KEYS` of a script, or the first argument of a function.
    pub keys: Vec<Bytes>,
    /// The other arguments: `ARGV` of a script, or the second argument of a function.
    pub arguments: Vec<Bytes>,
    /// Seeds `math.random`.
    pub seed: u64,
    /// The client's protocol version, for the reply.
    pub protocol: Protocol,
    /// The function's role; see `CallMode`.
    pub mode: CallMode,
    /// The execution's resource limits.
    pub limits: Limits,
}

/// A function's role, which determines its first argument and the encoding of its result.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum CallMode {
    /// An ordinary call: the function gets keys and returns a reply.
    #[default]
    Client,
    /// The map step before a [`CallMode::Merge`]: the function gets keys and may return any value, which is
    /// passed on unchanged. The output starts with [`PARTIAL_TAG`], or is an error reply.
    Partial,
    /// A fold: the function gets the list of non-nil partial results and returns a new partial result.
    Combine(Vec<Bytes>),
    /// The reduce step: the function gets the list of non-nil partial results and returns a reply.
    Merge(Vec<Bytes>),
}

/// The outcome of an execution.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The reply for the client. The script's effects stand even if the reply is an error, because Redis
    /// doesn't roll back.
    Replied(Vec<u8>),
    /// The execution was stopped early, and all its effects must be discarded.
    Stopped(StopReason),
}

/// Runs scripts and functions, one at a time. An interpreter belongs to one thread.
#[derive(Debug)]
pub struct Interpreter<H: Host + 'static> {
    meter: Rc<Meter>,
    execution: Rc<ExecutionState<H>>,
    sandbox: Option<Rc<Sandbox>>,
    compiled: CompileCache,
}

/// The scripts and libraries compiled in a Lua state. When the cache is full, the oldest entry is evicted.
#[derive(Debug, Default)]
struct CompileCache {
    functions: BTreeMap<(Kind, Sha), Function>,
    order: VecDeque<(Kind, Sha)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Script,
    Library,
}

impl Kind {
    /// The chunk name, which appears in error locations.
    fn source(self) -> &'static str {
        match self {
            Kind::Script => "@user_script",
            Kind::Library => "@user_function",
        }
    }
}

impl<H: Host + 'static> Default for Interpreter<H> {
    fn default() -> Self {
        Self::new()
    }
}

/// The reason for a failure: an error for the client, or a stopped run.
enum Failure {
    Rejected(Vec<u8>),
    Stopped(StopReason),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match ScriptError::find_in(&error) {
            Some(ScriptError::Stop(reason)) => Self::Stopped(*reason),
            _ if is_memory(&error) => Self::Stopped(StopReason::Memory),
            _ => Self::Rejected(format!("ERR the script can't be run: {error}").into_bytes()),
        }
    }
}

impl<H: Host + 'static> Interpreter<H> {
    /// An interpreter with an empty cache.
    pub fn new() -> Self {
        Self::with_meter(Meter::new(false))
    }

    /// An interpreter for a thread that must not stall, whose caller repeats a stopped run elsewhere. It
    /// stops some runs that [`Interpreter::new`] would finish:
    ///
    /// - It estimates the work of operators on very long strings, which are charged only in part.
    /// - Compiling costs ten times as much.
    /// - Garbage counts against the memory limit, because it is collected only between executions.
    /// - It converts no deeply nested values, so that 2 MiB of stack suffice instead of 16.
    pub fn for_short_scripts() -> Self {
        Self::with_meter(Meter::new(true))
    }

    fn with_meter(meter: Meter) -> Self {
        Self {
            meter: Rc::new(meter),
            execution: Rc::default(),
            sandbox: None,
            compiled: CompileCache::default(),
        }
    }

    /// Checks that a script compiles within the limits, and returns its SHA-1. The error is a message for the
    /// client.
    pub fn check(&mut self, text: &[u8], limits: &Limits) -> Result<Sha, String> {
        check_length(text).map_err(failure_message)?;
        let sha = Sha::of(text);
        self.meter.begin(limits, 0);
        let compiled = self.compile(Kind::Script, text, sha).map(|_| sha);
        self.clean_up();
        compiled.map_err(failure_message)
    }

    /// Runs a script. Returns the host too, with whatever it has recorded.
    pub fn eval(&mut self, source: &Source, call: &Call, host: H) -> (Outcome, H) {
        self.run(call, host, |this| {
            let script = this.compile(Kind::Script, source.text(), source.sha())?;
            let sandbox = this.begin()?;
            let (keys, arguments) =
                (this.list(&sandbox.lua, &call.keys)?, this.list(&sandbox.lua, &call.arguments)?);
            let returned = sandbox.run_script(&script, keys, arguments)?;
            this.encode(&sandbox.lua, returned, &source.sha(), call)
        })
    }

    /// Runs a function of a library that [`Interpreter::load`] has accepted. The library's compiled code runs
    /// again for each call, so its variables last for one call only.
    pub fn fcall(&mut self, library: &Source, function: &str, call: &Call, host: H) -> (Outcome, H) {
        self.run(call, host, |this| {
            let code = this.compile(Kind::Library, library.text(), library.sha())?;
            let sandbox = this.begin()?;
            let lua = &sandbox.lua;
            let wanted = Loading::One { name: lua.create_string(function)?, callback: None };
            let Loading::One { callback: Some(callback), .. } = this.register(&sandbox, &code, wanted)?
            else {
                return Err(Failure::Rejected(as_error("Function not found")));
            };
            let arguments = this.list(lua, &call.arguments)?;
            let first = match &call.mode {
                CallMode::Combine(parts) | CallMode::Merge(parts) => this.unpack_partials(lua, parts)?,
                CallMode::Client | CallMode::Partial => this.list(lua, &call.keys)?,
            };
            let returned = sandbox.run_function(&callback, first, arguments)?;
            this.encode(lua, returned, &function, call)
        })
    }

    /// The instructions charged to the last execution. Lua's own instructions are counted in whole thousands.
    /// Compiling is included if the source wasn't cached.
    pub fn spent(&self) -> u64 {
        self.meter.spent_with_compiling()
    }

    /// Runs a library's source to find the functions that it registers. The instruction budget is always
    /// `LOAD_INSTRUCTIONS_MAX`, whatever `limits` says. The error is a message for the client.
    pub fn load(&mut self, text: &[u8], limits: &Limits) -> Result<Library, String> {
        check_length(text).map_err(failure_message)?;
        let header = Header::of_library(text).map_err(|error| format!("ERR {error}"))?;
        self.meter.begin(&Limits { instructions: LOAD_INSTRUCTIONS_MAX, ..limits.clone() }, 0);
        self.execution.protocol.set(Protocol::Resp2);
        let registered = self.compile(Kind::Library, text, Sha::of(text)).and_then(|code| {
            let sandbox = self.begin()?;
            self.register(
                &sandbox,
                &code,
                Loading::All { functions: Vec::new(), names: BTreeSet::new(), bytes: 0 },
            )
        });
        self.clean_up();
        match registered {
            Ok(Loading::All { functions, .. }) if !functions.is_empty() => {
                Ok(Library { name: header.name, functions })
            }
            Ok(_) => Err("ERR No functions registered".into()),
            Err(Failure::Stopped(StopReason::Instructions | StopReason::Killed)) => {
                Err("ERR FUNCTION LOAD timeout".into())
            }
            Err(failure) => Err(failure_message(failure)),
        }
    }

    /// Runs a library's code, and returns `loading` with its registrations.
    fn register(&self, sandbox: &Sandbox, code: &Function, loading: Loading) -> Result<Loading, Failure> {
        *self.execution.loading.borrow_mut() = Some(loading);
        let loaded = sandbox.run_library(code);
        let loading = self.execution.loading.borrow_mut().take();
        if let Some(reason) = self.meter.stopped() {
            return Err(Failure::Stopped(reason));
        }
        match (loaded, loading) {
            (Ok(()), Some(loading)) => Ok(loading),
            (Ok(()), None) => Err(Failure::Rejected(as_error("No functions registered"))),
            (Err(error), _) if is_memory(&error) => Err(Failure::Stopped(StopReason::Memory)),
            (Err(error), _) => {
                let message = match ScriptError::find_in(&error) {
                    Some(ScriptError::Reply(reply)) => String::from_utf8_lossy(reply).into_owned(),
                    Some(fault) => format!("ERR {fault}"),
                    None => format!("ERR {}", first_line(&error)),
                };
                Err(Failure::Rejected(as_error(&format!("Error registering functions: {message}"))))
            }
        }
    }

    /// Builds a Lua array of strings.
    fn list(&self, lua: &Lua, args: &[Bytes]) -> mlua::Result<Table> {
        let bytes: usize = args.iter().map(Bytes::len).sum();
        self.meter.check_size(bytes).map_err(stop)?;
        self.meter.charge((args.len() + bytes / BYTES_PER_INSTRUCTION) as u64).map_err(stop)?;
        self.meter.allocating(lua, args.len() + bytes, || {
            let table = lua.create_table_with_capacity(args.len(), 0)?;
            for (at, arg) in (1..).zip(args) {
                table.raw_seti(at, lua.create_string(arg)?)?;
            }
            Ok(table)
        })
    }

    /// Decodes partial results into a Lua array, skipping nils.
    fn unpack_partials(&self, lua: &Lua, parts: &[Bytes]) -> Result<Table, Failure> {
        let table = lua.create_table()?;
        for part in parts {
            let value = msgpack::unpack_value(
                lua,
                &self.meter,
                part.strip_prefix(&[PARTIAL_TAG]).unwrap_or_default(),
            )?;
            if !value.is_nil() {
                table.raw_push(value)?;
            }
        }
        Ok(table)
    }

    /// Installs the host, runs `body`, and takes the host back.
    fn run(
        &mut self,
        call: &Call,
        host: H,
        body: impl FnOnce(&mut Self) -> Result<Vec<u8>, Failure>,
    ) -> (Outcome, H) {
        self.meter.begin(&call.limits, rand48_state(call.seed));
        // The script may have been killed while it waited for a worker.
        if let Err(reason) = self.meter.charge(0) {
            return (Outcome::Stopped(reason), host);
        }
        self.execution.protocol.set(Protocol::Resp2);
        *self.execution.host.borrow_mut() = Some(host);
        let done = body(self);
        let outcome = match (self.meter.stopped(), done) {
            (Some(reason), _) | (None, Err(Failure::Stopped(reason))) => Outcome::Stopped(reason),
            (None, Ok(reply)) => Outcome::Replied(reply),
            (None, Err(Failure::Rejected(message))) => {
                let mut reply = Vec::new();
                Writer::new(&mut reply, call.protocol).error(String::from_utf8_lossy(&message));
                Outcome::Replied(reply)
            }
        };
        self.clean_up();
        let Some(host) = self.execution.host.borrow_mut().take() else {
            unreachable!("the host was installed above, and only this function removes it");
        };
        (outcome, host)
    }

    /// Encodes the result of the script or function `name`, or the error that ended it.
    fn encode(
        &self,
        lua: &Lua,
        (ok, value): (bool, Value),
        name: &dyn Display,
        call: &Call,
    ) -> Result<Vec<u8>, Failure> {
        if let Some(reason) = self.meter.stopped() {
            return Err(Failure::Stopped(reason));
        }
        // Lift the memory limit: no more Lua code runs, and tables are read faster without a limit.
        lua.set_memory_limit(0)?;
        let (mut reply, protocol) = (Vec::new(), call.protocol);
        if ok && matches!(call.mode, CallMode::Partial | CallMode::Combine(_)) {
            reply.push(PARTIAL_TAG);
            msgpack::pack_value(&self.meter, &value, &mut reply)?;
        } else if ok {
            let encoder = ReplyEncoder { meter: &self.meter, script_protocol: self.execution.protocol.get() };
            encoder.write(&value, &mut reply, protocol)?;
        } else if let Err(reason) = to_script_value(lua, &mut None, value.clone()) {
            // The meter doesn't know of an allocation that has failed, in Lua or in a callback.
            return Err(Failure::Stopped(self.meter.stop(reason)));
        } else {
            let message = error_of(&value, name)?;
            Writer::new(&mut reply, protocol).error(String::from_utf8_lossy(&message));
        }
        Ok(reply)
    }

    /// The compiled code of a source, from the cache if possible.
    fn compile(&mut self, kind: Kind, text: &[u8], sha: Sha) -> Result<Function, Failure> {
        check_length(text)?;
        self.meter.check_source(text.len()).map_err(Failure::Stopped)?;
        if let Some(function) = self.compiled.functions.get(&(kind, sha)) {
            return Ok(function.clone());
        }
        self.meter.note_compiling(text.len());
        let sandbox = self.sandbox()?;
        let (header, globals) = match kind {
            Kind::Script => (Header::of_script(text), sandbox.script_globals()),
            Kind::Library => (Header::of_library(text), sandbox.function_globals()),
        };
        let code = &text[header.map_err(|error| Failure::Rejected(as_error(&error.0)))?.code_at..];
        self.meter.limit_heap(&sandbox.lua)?;
        let chunk = sandbox.lua.load(code).set_name(kind.source()).set_mode(ChunkMode::Text);
        let function = chunk.into_function().map_err(|error| match &error {
            error if is_memory(error) => Failure::Stopped(StopReason::Memory),
            Error::SyntaxError { message, .. } => Failure::Rejected(match kind {
                Kind::Script => as_error(&format!("Error compiling script (new function): {message}")),
                Kind::Library => as_error(&format!("Error compiling function: {message}")),
            }),
            _ => Failure::from(error),
        })?;
        function.set_environment(globals.clone())?;
        if self.compiled.order.len() >= COMPILED_MAX
            && let Some(oldest) = self.compiled.order.pop_front()
        {
            self.compiled.functions.remove(&oldest);
        }
        self.compiled.order.push_back((kind, sha));
        self.compiled.functions.insert((kind, sha), function.clone());
        Ok(function)
    }

    /// The Lua state, created on demand.
    fn sandbox(&mut self) -> Result<Rc<Sandbox>, Failure> {
        if let Some(sandbox) = &self.sandbox {
            return Ok(Rc::clone(sandbox));
        }
        let sandbox = Rc::new(Sandbox::new(&self.meter, &self.execution)?);
        Ok(Rc::clone(self.sandbox.insert(sandbox)))
    }

    /// The Lua state, with the limits of a new run in force.
    fn begin(&mut self) -> Result<Rc<Sandbox>, Failure> {
        let sandbox = self.sandbox()?;
        sandbox.begin(&self.meter)?;
        Ok(sandbox)
    }

    /// Resets the per-execution state. Discards the Lua state if the execution left it modified or large.
    fn clean_up(&mut self) {
        *self.execution.loading.borrow_mut() = None;
        *self.execution.stashed_error.borrow_mut() = None;
        if self.sandbox.as_ref().is_some_and(|sandbox| !matches!(sandbox.reset(&self.meter), Ok(true))) {
            self.compiled = CompileCache::default();
            self.sandbox = None;
        }
    }
}

fn check_length(source: &[u8]) -> Result<(), Failure> {
    if source.len() <= SOURCE_BYTES_MAX {
        return Ok(());
    }
    let reason = format!("the source is longer than {SOURCE_BYTES_MAX} bytes (script-source-bytes-max)");
    Err(Failure::Rejected(as_error(&reason)))
}

fn as_error(text: &str) -> Vec<u8> {
    if text.starts_with("ERR ") { text.as_bytes().to_vec() } else { error_reply(text.as_bytes()) }
}

/// The client's error message for a failure.
fn failure_message(failure: Failure) -> String {
    match failure {
        Failure::Rejected(message) => String::from_utf8_lossy(&message).into_owned(),
        Failure::Stopped(reason) => stop_message(reason),
    }
}

/// The client's error message for a stopped run, whose effects are discarded.
pub fn stop_message(reason: StopReason) -> String {
    let resource = match reason {
        StopReason::DataUnavailable => {
            return "TRYAGAIN the script was not executed: the data that it needs can't be fetched now"
                .into();
        }
        StopReason::Killed => {
            return "ERR Script killed by user with SCRIPT KILL. Nothing that it did took effect".into();
        }
        StopReason::Instructions => "instructions (script-instructions-max)",
        StopReason::Memory => "memory (script-memory-bytes-max, or what the node's memory cap leaves)",
    };
    format!(
        "ERR the script was ended, and nothing that it did took effect: it has used all its {resource}. Do less in one script"
    )
}

fn first_line(error: &Error) -> String {
    match error {
        Error::CallbackError { cause, .. } => first_line(cause),
        Error::RuntimeError(text) => text.lines().next().unwrap_or_default().into(),
        error => error.to_string(),
    }
}
