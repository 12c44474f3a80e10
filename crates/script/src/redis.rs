//! The `redis` table (commands, reply helpers, logging and legacy no-ops), and Redis's `math.random`.

use crate::arguments::{Arguments, add};
use crate::error::{Error, Result, ScriptError, error_reply, error_table, raise, stop};
use crate::host::{DataUnavailable, Host, LogLevel, NOT_IN_A_JOB, ReplyKind};
use crate::library::{Function, read_registration};
use crate::limits::{COMMAND_COST, HEAP_BYTES_PER_INPUT_BYTE, Meter, StopReason, VALUE_COST};
use crate::lua::{Lua, Root, Table, Value};
use crate::numbers::as_integer;
use crate::replies;
use crate::sha::Sha;
use resp::Protocol;
use resp::number::{push_double, push_integer};
use smallvec::SmallVec;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;

/// The Redis version reported to scripts.
pub(crate) const VERSION: (&str, u32) = ("8.8.0", 0x0008_0800);

/// The most capacity that a buffer keeps for the next command.
const BUFFER_BYTES_MAX: usize = 64 << 10;

/// The state of the current run, shared with the functions that Lua calls.
#[derive(Debug)]
pub(crate) struct ExecutionState<H> {
    /// The host, during an execution.
    pub host: RefCell<Option<H>>,
    /// The protocol version of replies to the script, set by `redis.setresp`.
    pub protocol: Cell<Protocol>,
    /// The registrations so far, while a library is loading.
    pub loading: RefCell<Option<Loading>>,
    /// Whether `redis.log` was called since the flag was cleared.
    pub has_logged: Cell<bool>,
    /// The buffer for the texts of a command's numbers, reused by the next command.
    digits: RefCell<Vec<u8>>,
    /// The buffer for a command's reply, reused by the next command.
    reply: RefCell<Vec<u8>>,
}

impl<H> Default for ExecutionState<H> {
    fn default() -> Self {
        Self {
            host: RefCell::new(None),
            protocol: Cell::new(Protocol::Resp2),
            loading: RefCell::new(None),
            has_logged: Cell::new(false),
            digits: RefCell::default(),
            reply: RefCell::default(),
        }
    }
}

/// A library that is being loaded.
#[derive(Debug)]
pub(crate) enum Loading {
    /// Loading for `FUNCTION LOAD`, which validates and lists all the library's functions.
    All {
        /// The library's functions, in registration order.
        functions: Vec<Function>,
        /// The functions' names.
        names: BTreeSet<String>,
        /// The total length of the functions' names and descriptions, which lie outside Lua's heap.
        bytes: usize,
    },
    /// Loading for a call, which needs only one callback of a library that is known to be valid.
    One {
        /// The function's name.
        name: String,
        /// The place for the function's callback, which holds `false` until the callback is registered.
        callback: Root,
    },
}

/// The `redis` table of scripts and functions.
pub(crate) fn table<'l, H: Host + 'static>(
    lua: &'l Lua<'_>,
    meter: &Rc<Meter>,
    execution: &Rc<ExecutionState<H>>,
) -> Result<Table<'l>> {
    let redis = lua.new_table(0, 0)?;
    add_version_and_log(lua, redis, meter, execution)?;
    for (name, raises) in [("call", true), ("pcall", false)] {
        let execution = Rc::clone(execution);
        add(lua, redis, meter, name, move |args| match call(args, &execution, raises) {
            Err(error) if !raises => match &*error {
                ScriptError::Reply(reply) => args.push(error_table(&args.lua, reply)?),
                _ => Err(error),
            },
            called => called,
        })?;
    }
    let shared = Rc::clone(execution);
    add(lua, redis, meter, "setresp", move |args| set_protocol(args, &shared))?;
    let shared = Rc::clone(execution);
    add(lua, redis, meter, "acl_check_cmd", move |args| args.push(may_call(args, &shared)?))?;
    let shared = Rc::clone(execution);
    add(lua, redis, meter, "emit", move |args| emit(args, &shared))?;
    add(lua, redis, meter, "sha1hex", sha1hex)?;
    add(lua, redis, meter, "error_reply", |args| args.push(reply_table(args, true)?))?;
    add(lua, redis, meter, "status_reply", |args| args.push(reply_table(args, false)?))?;
    // A script's effects always reach all replicas or none, so the replication settings do nothing.
    add(lua, redis, meter, "set_repl", set_repl)?;
    add(lua, redis, meter, "replicate_commands", |args| args.push(true))?;
    add(lua, redis, meter, "breakpoint", |args| args.push(false))?;
    add(lua, redis, meter, "debug", |_| Ok(()))?;
    for (name, number) in [("NONE", 0), ("AOF", 1), ("SLAVE", 2), ("REPLICA", 2), ("ALL", 3)] {
        redis.set(lua, &*format!("REPL_{name}"), f64::from(number))?;
    }
    Ok(redis)
}

/// The restricted `redis` table that a library sees while it loads.
pub(crate) fn table_for_loading<'l, H: Host + 'static>(
    lua: &'l Lua<'_>,
    meter: &Rc<Meter>,
    execution: &Rc<ExecutionState<H>>,
) -> Result<Table<'l>> {
    let redis = lua.new_table(0, 0)?;
    add_version_and_log(lua, redis, meter, execution)?;
    let shared = Rc::clone(execution);
    add(lua, redis, meter, "register_function", move |args| match &mut *shared.loading.borrow_mut() {
        None => Err(reply_error("redis.register_function can only be called on FUNCTION LOAD command")),
        Some(Loading::One { name, callback }) => match args.lua.get(*callback) {
            Value::Function(_) => Ok(()),
            _ => callback_named(args, name)?.map_or(Ok(()), |found| args.lua.set_root(*callback, found)),
        },
        Some(Loading::All { functions, names, bytes }) => {
            let (function, _) = registration(args)?;
            *bytes += function.name.len() + function.description.as_ref().map_or(0, Vec::len);
            args.meter.charge_growth(*bytes, function.name.len()).map_err(stop)?;
            if !names.insert(function.name.clone()) {
                return Err(reply_error("Function already exists in the library"));
            }
            functions.push(function);
            Ok(())
        }
    })?;
    Ok(redis)
}

/// Parses and validates the arguments of `redis.register_function`.
fn registration<'a>(args: &'a Arguments<'_>) -> Result<(Function, Value<'a>)> {
    if let Value::Table(named) = args.value(1) {
        for (_, value) in named.pairs(&args.lua) {
            args.charge_bytes(value.as_bytes().map_or(0, <[u8]>::len))?;
            args.charge(VALUE_COST + value.as_table().map_or(0, |flags| flags.len() as u64))?;
        }
    }
    read_registration(args).map_err(|reason| reply_error(&reason))
}

/// The callback in the arguments of `redis.register_function`, if they register the function `wanted`.
fn callback_named<'a>(args: &'a Arguments<'_>, wanted: &str) -> Result<Option<Value<'a>>> {
    let name = match args.value(1) {
        Value::Table(named) => named.field(&args.lua, "function_name")?,
        name => name,
    };
    if name.as_bytes().is_some_and(|name| name != wanted.as_bytes()) {
        return Ok(None);
    }
    let (function, callback) = registration(args)?;
    Ok((function.name == wanted).then_some(callback))
}

fn add_version_and_log<H: Host + 'static>(
    lua: &Lua<'_>,
    redis: Table<'_>,
    meter: &Rc<Meter>,
    execution: &Rc<ExecutionState<H>>,
) -> Result<()> {
    redis.set(lua, "REDIS_VERSION", VERSION.0)?;
    redis.set(lua, "REDIS_VERSION_NUM", f64::from(VERSION.1))?;
    for level in [LogLevel::Debug, LogLevel::Verbose, LogLevel::Notice, LogLevel::Warning] {
        redis.set(lua, &*format!("LOG_{level:?}").to_uppercase(), level as i64)?;
    }
    let shared = Rc::clone(execution);
    add(lua, redis, meter, "log", move |args| log(args, &shared))
}

/// `redis.call` and `redis.pcall`.
fn call<H: Host>(args: &mut Arguments<'_>, execution: &ExecutionState<H>, raises: bool) -> Result<()> {
    let meter = args.meter;
    args.charge(COMMAND_COST)?;
    let protocol = execution.protocol.get();
    let mut reply = execution.reply.take();
    reply.clear();
    let called = with_command(args, execution, |command| {
        execution.host.borrow_mut().as_mut().map(|host| host.call(command, protocol, &mut reply))
    })?;
    match called {
        None => return Err(reply_error("redis.call/pcall can only be called inside a script invocation")),
        Some(Ok(kind)) => meter.after_command(kind == ReplyKind::Speculative),
        Some(Err(DataUnavailable)) => return Err(stop(meter.stop(StopReason::DataUnavailable))),
    }
    args.lua.collect_before(reply.len() * HEAP_BYTES_PER_INPUT_BYTE);
    let pushed =
        replies::to_lua(&args.lua, meter, &reply, protocol, raises).and_then(|value| args.push(value));
    if reply.capacity() <= BUFFER_BYTES_MAX {
        execution.reply.replace(reply);
    }
    pushed
}

fn emit<H: Host>(args: &Arguments<'_>, execution: &ExecutionState<H>) -> Result<()> {
    args.charge(COMMAND_COST)?;
    let queued = with_command(args, execution, |command| {
        execution.host.borrow_mut().as_mut().map(|host| host.emit(command))
    })?;
    let queued = queued.unwrap_or_else(|| Err(NOT_IN_A_JOB.into()));
    queued.map_err(|error| ScriptError::Reply(error.into_bytes()).into())
}

#[cold]
fn reply_error(reason: &str) -> Error {
    ScriptError::Reply(error_reply(reason.as_bytes())).into()
}

/// Appends a number as Redis 7.2 passes it to a command: an integer without a fraction, and zero without a
/// sign.
fn push_number(to: &mut Vec<u8>, number: f64) {
    // Adding zero turns a negative zero into zero.
    match as_integer(number + 0.0).filter(|integer| integer.unsigned_abs() <= 1 << 53) {
        Some(integer) => push_integer(to, integer),
        None => push_double(to, number),
    }
}

/// Converts a script's values to a command, as Redis does, and passes it to `use_command`.
fn with_command<H, T>(
    args: &Arguments<'_>,
    execution: &ExecutionState<H>,
    use_command: impl FnOnce(&[&[u8]]) -> T,
) -> Result<T> {
    if args.len() == 0 {
        return Err(reply_error("Please specify at least one argument for this redis lib call"));
    }
    // Strings stay in Lua's heap. The texts of the numbers lie in `digits`, one after another.
    let (mut digits, mut numbers) = (execution.digits.borrow_mut(), SmallVec::<_, 8>::new());
    digits.clear();
    digits.shrink_to(BUFFER_BYTES_MAX);
    let mut command = SmallVec::<&[u8], 16>::new();
    for value in args.all() {
        match value {
            Value::String(text) => command.push(text.as_bytes()),
            Value::Number(number) => {
                let start = digits.len();
                push_number(&mut digits, number);
                numbers.push((command.len(), start, digits.len()));
                command.push(&[]);
            }
            _ => return Err(reply_error("Lua redis lib command arguments must be strings or integers")),
        }
    }
    for &(at, start, end) in &numbers {
        command[at] = &digits[start..end];
    }
    // The host may copy the arguments, so charge the instruction budget for their size.
    let bytes = command.iter().map(|arg| arg.len()).sum();
    args.meter.charge_growth(bytes, bytes).map_err(stop)?;
    Ok(use_command(&command))
}

/// Charges the script's instruction budget for copying the string arguments out of Lua's heap. One string may
/// be passed thousands of times, so the copies can be far larger than the heap.
fn charge_for_copying(args: &Arguments<'_>) -> Result<()> {
    let bytes = args.string_bytes();
    args.meter.charge_growth(bytes, bytes).map_err(stop)
}

fn may_call<H: Host>(args: &Arguments<'_>, execution: &ExecutionState<H>) -> Result<bool> {
    let asked = with_command(args, execution, |command| {
        execution.host.borrow_mut().as_mut().map(|host| host.may_call(command))
    })?;
    let Some(allowed) = asked else {
        return Err(reply_error("redis.acl_check_cmd can only be called inside a script invocation"));
    };
    allowed.ok_or_else(|| reply_error("Invalid command passed to redis.acl_check_cmd()"))
}

fn set_protocol<H>(args: &Arguments<'_>, execution: &ExecutionState<H>) -> Result<()> {
    if execution.host.borrow().is_none() {
        return Err(reply_error("redis.setresp can only be called inside a script invocation"));
    }
    if args.len() != 1 {
        return Err(reply_error("redis.setresp() requires one argument."));
    }
    // As in C, this truncates, and a non-number counts as 0.
    match args.optional_number(1)?.unwrap_or(0.0) as i64 {
        2 => execution.protocol.set(Protocol::Resp2),
        3 => execution.protocol.set(Protocol::Resp3),
        _ => return Err(reply_error("RESP version must be 2 or 3.")),
    }
    Ok(())
}

fn set_repl(args: &mut Arguments<'_>) -> Result<()> {
    if args.len() != 1 {
        return Err(reply_error("redis.set_repl() requires two arguments."));
    }
    let flags = args.optional_number(1)?.unwrap_or(0.0) as i64;
    if flags & !3 != 0 {
        return Err(reply_error(
            "Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.",
        ));
    }
    Ok(())
}

fn sha1hex(args: &mut Arguments<'_>) -> Result<()> {
    if args.len() != 1 {
        return Err(reply_error("wrong number of arguments"));
    }
    args.charge_bytes(args.string_bytes())?;
    // As in C, a non-string hashes as the empty string.
    args.push(&*Sha::of(&args.text(1).unwrap_or_default()).to_string())
}

/// `redis.error_reply` and `redis.status_reply`: a table with the field `err` or `ok`.
fn reply_table<'a>(args: &'a Arguments<'_>, is_error: bool) -> Result<Table<'a>> {
    let lua = &args.lua;
    let (1, Value::String(text)) = (args.len(), args.value(1)) else {
        return error_table(lua, &error_reply(b"wrong number or type of arguments"));
    };
    if is_error {
        charge_for_copying(args)?;
        let text = text.as_bytes();
        let dashed = if text.starts_with(b"-") { text.to_vec() } else { [b"-", text].concat() };
        return error_table(lua, &error_reply(&dashed));
    }
    let table = lua.new_table(0, 1)?;
    table.set(lua, "ok", text)?;
    Ok(table)
}

fn log<H: Host>(args: &Arguments<'_>, execution: &ExecutionState<H>) -> Result<()> {
    if args.len() < 2 {
        return Err(reply_error("redis.log() requires two arguments or more."));
    }
    let Some(level) = args.optional_number(1)? else {
        return Err(reply_error("First argument must be a number (log level)."));
    };
    let Some(level) = LogLevel::from_number(level) else { return Err(reply_error("Invalid debug level.")) };
    charge_for_copying(args)?;
    let mut message = Vec::new();
    for at in 2..=args.len() {
        // Non-strings are skipped, as in C.
        if let Ok(text) = args.text(at) {
            if at > 2 {
                message.push(b' ');
            }
            message.extend_from_slice(&text);
        }
    }
    execution.has_logged.set(true);
    if let Some(host) = &mut *execution.host.borrow_mut() {
        host.log(level, &message);
    }
    Ok(())
}

/// Replaces `math.random` and `math.randomseed` with Redis's generator (POSIX `lrand48`), which gives the
/// same numbers on every machine.
pub(crate) fn add_random<H: 'static>(
    lua: &Lua<'_>,
    math: Table<'_>,
    meter: &Rc<Meter>,
    execution: &Rc<ExecutionState<H>>,
) -> Result<()> {
    let shared = Rc::clone(execution);
    add(lua, math, meter, "random", move |args| {
        let run_meter = args.meter;
        if shared.host.borrow().is_none() {
            return Err(raise("math.random can only be called inside a script invocation"));
        }
        let state = run_meter.random.get().wrapping_mul(0x5_DEEC_E66D).wrapping_add(0xB) & ((1 << 48) - 1);
        run_meter.random.set(state);
        let uniform = ((state >> 17) % 0x7fff_ffff) as f64 / 2_147_483_647.0;
        // The bounds are C `int`s.
        let (low, high) = match args.len() {
            0 => return args.push(uniform),
            1 => (1, args.integer(1)? as i32),
            2 => (args.integer(1)? as i32, args.integer(2)? as i32),
            _ => return Err(raise("wrong number of arguments")),
        };
        args.check(low <= high, args.len(), "interval is empty")?;
        let width = f64::from(high) - f64::from(low) + 1.0;
        args.push((uniform * width).floor() + f64::from(low))
    })?;
    let shared = Rc::clone(execution);
    add(lua, math, meter, "randomseed", move |args| {
        if shared.host.borrow().is_none() {
            return Err(raise("math.randomseed can only be called inside a script invocation"));
        }
        let seed = args.integer(1)? as u32;
        args.meter.random.set(rand48_state(u64::from(seed)));
        Ok(())
    })
}

/// The generator's initial state for a 32-bit seed.
pub(crate) fn rand48_state(seed: u64) -> u64 {
    ((seed & 0xffff_ffff) << 16) | 0x330E
}
