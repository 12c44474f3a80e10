//! `Interpreter`: a Lua state, its cache of compiled scripts, and the host of the current run.
//!
//! `eval` runs a script and `fcall` a function; `check` and `load` validate a script or a library. The state
//! outlives an execution, even a stopped one, unless the execution left it modified or large.

use crate::callbacks::Snapshot;
use crate::convert::ReplyEncoder;
use crate::error::{Error, Result, ScriptError, error_reply, rethrow, stop, to_script_value};
use crate::handler::error_of;
use crate::header::Header;
use crate::host::Host;
use crate::library::Library;
use crate::limits::{
    BYTES_PER_INSTRUCTION, COMPILED_MAX, HOOK_INTERVAL, LOAD_INSTRUCTIONS_MAX, Limits, Meter,
    SOURCE_BYTES_MAX, StopReason,
};
use crate::lua::{Lua, Root, State, Value};
use crate::partial::PARTIAL_TAG;
use crate::redis::{ExecutionState, Loading, rand48_state};
use crate::sandbox::Sandbox;
use crate::sha::Sha;
use crate::source::Source;
use crate::stdlib::msgpack;
use bytes::Bytes;
use resp::{Protocol, Writer};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ffi::CStr;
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
    /// The Lua state, which is created on demand.
    runtime: Option<Runtime>,
}

/// A Lua state, with the script API and the code that it has compiled.
#[derive(Debug)]
struct Runtime {
    state: State,
    sandbox: Sandbox,
    compiled: CompileCache,
}

/// The scripts and libraries compiled in a Lua state. When the cache is full, the oldest entry is evicted.
#[derive(Debug, Default)]
struct CompileCache {
    entries: BTreeMap<(Kind, Sha), Compiled>,
    order: VecDeque<(Kind, Sha)>,
}

/// An entry of the cache. A new entry reuses the roots of the entry that it evicts.
#[derive(Clone, Copy, Debug)]
struct Compiled {
    code: Root,
    /// A map from the names of a library's functions to their snapshots. A function whose callback can't be
    /// reused has `false`, and a function that was never called has no entry.
    snapshots: Root,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Script,
    Library,
}

impl Kind {
    /// The chunk name, which appears in error locations.
    fn source(self) -> &'static CStr {
        match self {
            Kind::Script => c"@user_script",
            Kind::Library => c"@user_function",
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
        match *error {
            ScriptError::Stop(reason) => Self::Stopped(reason),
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
        Self { meter: Rc::new(meter), execution: Rc::default(), runtime: None }
    }

    /// Checks that a script compiles within the limits, and returns its SHA-1. The error is a message for the
    /// client.
    pub fn check(&mut self, text: &[u8], limits: &Limits) -> Result<Sha, String> {
        check_length(text).map_err(failure_message)?;
        let sha = Sha::of(text);
        self.meter.begin(limits, 0);
        let compiled = self.prepare(Kind::Script, text, sha).map(|_| sha);
        self.clean_up();
        compiled.map_err(failure_message)
    }

    /// Runs a script. Returns the host too, with whatever it has recorded.
    pub fn eval(&mut self, source: &Source, call: &Call, host: H) -> (Outcome, H) {
        self.run(call, host, |this| {
            this.prepare(Kind::Script, source.text(), source.sha())?.eval(source, call)
        })
    }

    /// Runs a function of a library that [`Interpreter::load`] has accepted. Each call sees the library's
    /// variables as the library's code left them, so a change of them lasts for one call only.
    pub fn fcall(&mut self, library: &Source, function: &str, call: &Call, host: H) -> (Outcome, H) {
        self.run(call, host, |this| {
            this.prepare(Kind::Library, library.text(), library.sha())?.fcall(function, call)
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
        let all = Loading::All { functions: Vec::new(), names: BTreeSet::new(), bytes: 0 };
        let registered =
            self.prepare(Kind::Library, text, Sha::of(text)).and_then(|mut run| run.register(all));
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

    /// Compiles a source unless it is cached, and puts the memory limit of a new run in force.
    fn prepare(&mut self, kind: Kind, text: &[u8], sha: Sha) -> Result<Run<'_, H>, Failure> {
        let (meter, execution) = (&self.meter, &self.execution);
        check_length(text)?;
        meter.check_source(text.len()).map_err(Failure::Stopped)?;
        let Runtime { state, sandbox, compiled } = match &mut self.runtime {
            Some(runtime) => runtime,
            none => {
                let (state, sandbox) = Sandbox::new(meter, execution)?;
                none.insert(Runtime { state, sandbox, compiled: CompileCache::default() })
            }
        };
        let mut lua = state.enter();
        // Chunks that are loaded during the execution get these globals too.
        match kind {
            Kind::Script => sandbox.use_script_globals(&lua)?,
            Kind::Library => sandbox.use_function_globals(&lua)?,
        }
        let compiled = match compiled.entries.get(&(kind, sha)) {
            Some(entry) => *entry,
            None => compiled.compile(&mut lua, meter, (kind, sha), text)?,
        };
        meter.limit_heap(&lua);
        Ok(Run { lua, sandbox, meter, execution, compiled })
    }

    /// Resets the per-execution state. Discards the Lua state if the execution left it modified or large.
    fn clean_up(&mut self) {
        if let Some(Runtime { state, sandbox, .. }) = &mut self.runtime
            && !matches!(sandbox.reset(&mut state.enter(), &self.meter), Ok(true))
        {
            self.runtime = None;
        }
    }
}

impl CompileCache {
    /// Compiles a source within the memory limit, and adds it to the cache.
    fn compile(
        &mut self,
        lua: &mut Lua<'_>,
        meter: &Meter,
        key: (Kind, Sha),
        text: &[u8],
    ) -> Result<Compiled, Failure> {
        meter.note_compiling(text.len());
        let (header, what) = match key.0 {
            Kind::Script => (Header::of_script(text), "script (new function)"),
            Kind::Library => (Header::of_library(text), "function"),
        };
        let code = &text[header.map_err(|error| Failure::Rejected(as_error(&error.0)))?.code_at..];
        meter.limit_heap(lua);
        if !lua.compile(code, key.0.source())? {
            let message = String::from_utf8_lossy(lua.pop().as_bytes().unwrap_or_default());
            return Err(Failure::Rejected(as_error(&format!("Error compiling {what}: {message}"))));
        }
        lua.limit_heap(usize::MAX);
        let oldest = if self.order.len() >= COMPILED_MAX { self.order.pop_front() } else { None };
        let entry = match oldest.and_then(|oldest| self.entries.remove(&oldest)) {
            Some(evicted) => evicted,
            None => Compiled { code: lua.root(false)?, snapshots: lua.root(false)? },
        };
        lua.set_root(entry.code, lua.pop())?;
        lua.set_root(entry.snapshots, lua.new_table(0, 0)?)?;
        self.order.push_back(key);
        self.entries.insert(key, entry);
        Ok(entry)
    }
}

/// One run of compiled code, under the memory limit.
struct Run<'a, H> {
    lua: Lua<'a>,
    sandbox: &'a Sandbox,
    meter: &'a Meter,
    execution: &'a ExecutionState<H>,
    compiled: Compiled,
}

impl<H> Run<'_, H> {
    /// Runs a script.
    fn eval(mut self, source: &Source, call: &Call) -> Result<Vec<u8>, Failure> {
        let lua = &self.lua;
        self.sandbox.set_variables(lua, self.list(&call.keys)?, self.list(&call.arguments)?)?;
        self.sandbox.push_handler(lua)?;
        lua.push(lua.get(self.compiled.code))?;
        self.finish(1, &source.sha(), call)
    }

    /// Runs a function of a library.
    fn fcall(mut self, function: &str, call: &Call) -> Result<Vec<u8>, Failure> {
        // The stack holds the function's name, its snapshot or `false`, the error handler and the callback.
        self.lua.push(function)?;
        self.push_snapshot(function)?;
        let lua = &self.lua;
        self.sandbox.push_handler(lua)?;
        lua.push(lua.get(self.sandbox.callback))?;
        let arguments = self.list(&call.arguments)?;
        lua.push(match &call.mode {
            CallMode::Combine(parts) | CallMode::Merge(parts) => self.unpack_partials(parts)?,
            CallMode::Client | CallMode::Partial => self.list(&call.keys)?,
        })?;
        lua.push(arguments)?;
        // The callback counts as changed until the comparison below says otherwise.
        lua.table(self.compiled.snapshots).set(lua, lua.pushed(0), false)?;
        let reply = self.finish(3, &function, call);
        let lua = &self.lua;
        if let Value::Table(snapshot) = lua.pushed(1)
            && Snapshot(snapshot).is_current(lua)?
        {
            lua.table(self.compiled.snapshots).set(lua, lua.pushed(0), snapshot)?;
        }
        reply
    }

    /// Puts a function's callback in its root, and pushes its snapshot, or `false` if it can't be reused.
    /// Runs the library unless there is a snapshot already. Either way, the library's instructions are
    /// charged.
    fn push_snapshot(&mut self, function: &str) -> Result<(), Failure> {
        let (lua, root) = (&self.lua, self.sandbox.callback);
        let known = lua.table(self.compiled.snapshots).get(lua, lua.pushed(0));
        if let Value::Table(snapshot) = known {
            self.meter.charge(Snapshot(snapshot).instructions(lua)).map_err(stop)?;
            lua.set_root(root, Snapshot(snapshot).callback(lua))?;
            return Ok(lua.push(snapshot)?);
        }
        let is_first_call = known.is_nil();
        self.execution.has_logged.set(false);
        self.register(Loading::One { name: function.into(), callback: root })?;
        let lua = &self.lua;
        let Value::Function(callback) = lua.get(root) else {
            return Err(Failure::Rejected(as_error("Function not found")));
        };
        // A library that logs must do so for each call.
        let snapshot = if is_first_call && !self.execution.has_logged.get() {
            Snapshot::take(lua, callback, self.meter.spent(), |table| self.sandbox.is_read_only(lua, table))?
        } else {
            None
        };
        Ok(lua.push(snapshot.map_or(Value::Boolean(false), |snapshot| Value::Table(snapshot.0)))?)
    }

    /// Runs a library's code, and returns `loading` with its registrations.
    fn register(&mut self, loading: Loading) -> Result<Loading, Failure> {
        self.execution.loading.replace(Some(loading));
        let has_succeeded = self.sandbox.run_library(&mut self.lua, self.compiled.code);
        let loading = self.execution.loading.take().expect("only this function removes the registrations");
        if let Some(reason) = self.meter.stopped() {
            return Err(Failure::Stopped(reason));
        }
        if has_succeeded? {
            return Ok(loading);
        }
        let raised = self.lua.pop();
        let message = match (*rethrow(&self.lua, raised), raised.as_bytes()) {
            (ScriptError::Stop(reason), _) => return Err(Failure::Stopped(reason)),
            (ScriptError::Reply(reply), _) => String::from_utf8_lossy(&reply).into_owned(),
            (_, Some(text)) => {
                format!("ERR {}", String::from_utf8_lossy(text).lines().next().unwrap_or_default())
            }
            (error, None) => format!("ERR {error}"),
        };
        Err(Failure::Rejected(as_error(&format!("Error registering functions: {message}"))))
    }

    /// Builds a Lua array of strings.
    fn list(&self, args: &[Bytes]) -> Result<Value<'_>> {
        let bytes: usize = args.iter().map(Bytes::len).sum();
        self.meter.check_size(bytes).map_err(stop)?;
        self.meter.charge((args.len() + bytes / BYTES_PER_INSTRUCTION) as u64).map_err(stop)?;
        let table = self.lua.new_table(args.len(), 0)?;
        for (at, arg) in (1..).zip(args) {
            table.set_at(&self.lua, at, &arg[..])?;
        }
        Ok(Value::Table(table))
    }

    /// Decodes partial results into a Lua array, skipping nils.
    fn unpack_partials(&self, parts: &[Bytes]) -> Result<Value<'_>> {
        let (lua, table) = (&self.lua, self.lua.new_table(0, 0)?);
        for part in parts {
            let packed = part.strip_prefix(&[PARTIAL_TAG]).unwrap_or_default();
            let value = msgpack::unpack_value(lua, self.meter, packed)?;
            if !value.is_nil() {
                table.set_at(lua, table.len() + 1, value)?;
            }
        }
        Ok(Value::Table(table))
    }

    /// Calls the script or function `name`, which is pushed at `at` with its arguments above it and the error
    /// handler below it. Encodes its result, or the error that ended it.
    fn finish(&mut self, at: usize, name: &dyn Display, call: &Call) -> Result<Vec<u8>, Failure> {
        // Starting the hook restarts its count, which would otherwise carry over from earlier code.
        self.lua.start_hook(HOOK_INTERVAL);
        let has_succeeded = self.lua.call(at, Some(at - 1));
        let (lua, meter, value) = (&self.lua, self.meter, self.lua.pushed(at));
        // No more Lua code runs, and looking up a field may allocate its name.
        lua.limit_heap(usize::MAX);
        if let Some(reason) = meter.stopped() {
            return Err(Failure::Stopped(reason));
        }
        meter.check_heap(lua).map_err(Failure::Stopped)?;
        let (mut reply, protocol) = (Vec::new(), call.protocol);
        if !has_succeeded {
            to_script_value(lua, meter, value).map_err(Failure::Stopped)?;
            Writer::new(&mut reply, protocol).error(String::from_utf8_lossy(&error_of(lua, value, name)?));
        } else if matches!(call.mode, CallMode::Partial | CallMode::Combine(_)) {
            reply.push(PARTIAL_TAG);
            msgpack::pack_value(lua, meter, value, &mut reply)?;
        } else {
            let encoder = ReplyEncoder { lua, meter, script_protocol: self.execution.protocol.get() };
            encoder.write(value, &mut reply, protocol)?;
        }
        Ok(reply)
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
