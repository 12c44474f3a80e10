//! The `redis` table (commands, reply helpers, logging and legacy no-ops), and Redis's `math.random`.

use crate::arguments::{Arguments, add, metered};
use crate::error::{ScriptError, error_reply, error_table, raise, stop};
use crate::host::{DataUnavailable, Host, LogLevel, NOT_IN_A_JOB, ReplyKind};
use crate::library::{Function, read_registration};
use crate::limits::{COMMAND_COST, Meter, StopReason, VALUE_COST};
use crate::replies;
use crate::sha::Sha;
use mlua::{BorrowedBytes, Error, Lua, Table, Value};
use resp::Protocol;
use resp::number::IntegerText;
use smallvec::SmallVec;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::rc::Rc;

/// The Redis version reported to scripts.
pub(crate) const VERSION: (&str, u32) = ("8.8.0", 0x0008_0800);

/// A reply buffer with more capacity than this is freed after its command.
const REPLY_BUFFER_BYTES_MAX: usize = 64 << 10;

/// The state of the current run, shared with the functions that Lua calls.
#[derive(Debug)]
pub(crate) struct ExecutionState<H> {
    /// The host, during an execution.
    pub host: RefCell<Option<H>>,
    /// The protocol version of replies to the script, set by `redis.setresp`.
    pub protocol: Cell<Protocol>,
    /// The registrations so far, while a library is loading.
    pub loading: RefCell<Option<Loading>>,
    /// A Lua error value that is propagating through Rust as `ScriptError::Stashed`.
    pub stashed_error: RefCell<Option<Value>>,
    /// The buffer for a command's reply, reused by the next command.
    reply: RefCell<Vec<u8>>,
}

impl<H> Default for ExecutionState<H> {
    fn default() -> Self {
        Self {
            host: RefCell::new(None),
            protocol: Cell::new(Protocol::Resp2),
            loading: RefCell::new(None),
            stashed_error: RefCell::new(None),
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
        name: mlua::LuaString,
        /// The function's callback, once it is registered.
        callback: Option<mlua::Function>,
    },
}

/// The `redis` table of scripts and functions.
pub(crate) fn table<H: Host + 'static>(
    lua: &Lua,
    meter: &Rc<Meter>,
    execution: &Rc<ExecutionState<H>>,
) -> mlua::Result<Table> {
    let redis = lua.create_table()?;
    add_version_and_log(lua, &redis, meter, execution)?;
    for (name, raises) in [("call", true), ("pcall", false)] {
        let execution = Rc::clone(execution);
        let call = metered(lua, meter, name, move |args| match call(args, &execution, raises) {
            Err(error) if !raises => match ScriptError::find_in(&error) {
                Some(ScriptError::Reply(reply)) => error_table(args.lua, reply).map(Value::Table),
                _ => Err(error),
            },
            called => called,
        })?;
        redis.raw_set(name, call)?;
    }
    let shared = Rc::clone(execution);
    add(lua, &redis, meter, "setresp", move |args| set_protocol(args, &shared))?;
    let shared = Rc::clone(execution);
    add(lua, &redis, meter, "acl_check_cmd", move |args| may_call(args, &shared))?;
    let shared = Rc::clone(execution);
    add(lua, &redis, meter, "emit", move |args| emit(args, &shared))?;
    add(lua, &redis, meter, "sha1hex", sha1hex)?;
    add(lua, &redis, meter, "error_reply", |args| reply_table(args, true))?;
    add(lua, &redis, meter, "status_reply", |args| reply_table(args, false))?;
    // A script's effects always reach all replicas or none, so the replication settings do nothing.
    add(lua, &redis, meter, "set_repl", set_repl)?;
    add(lua, &redis, meter, "replicate_commands", |_| Ok(true))?;
    add(lua, &redis, meter, "breakpoint", |_| Ok(false))?;
    add(lua, &redis, meter, "debug", |_| Ok(()))?;
    for (name, number) in [("NONE", 0), ("AOF", 1), ("SLAVE", 2), ("REPLICA", 2), ("ALL", 3)] {
        redis.raw_set(format!("REPL_{name}"), number)?;
    }
    Ok(redis)
}

/// The restricted `redis` table that a library sees while it loads.
pub(crate) fn table_for_loading<H: Host + 'static>(
    lua: &Lua,
    meter: &Rc<Meter>,
    execution: &Rc<ExecutionState<H>>,
) -> mlua::Result<Table> {
    let redis = lua.create_table()?;
    add_version_and_log(lua, &redis, meter, execution)?;
    let shared = Rc::clone(execution);
    add(lua, &redis, meter, "register_function", move |args| match &mut *shared.loading.borrow_mut() {
        None => Err(reply_error("redis.register_function can only be called on FUNCTION LOAD command")),
        Some(Loading::One { callback: Some(_), .. }) => Ok(()),
        Some(Loading::One { name, callback }) => {
            *callback = callback_named(args, name)?;
            Ok(())
        }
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
fn registration(args: &Arguments<'_>) -> mlua::Result<(Function, mlua::Function)> {
    if let Value::Table(named) = args.value(1) {
        named.for_each(|_: Value, value: Value| {
            args.charge_bytes(value.as_string().map_or(0, |text| text.as_bytes().len()))?;
            args.charge(VALUE_COST + value.as_table().map_or(0, |flags| flags.raw_len() as u64))
        })?;
    }
    read_registration(args.all()).map_err(|reason| reply_error(&reason))
}

/// The callback in the arguments of `redis.register_function`, if they register the function `wanted`.
fn callback_named(args: &Arguments<'_>, wanted: &mlua::LuaString) -> mlua::Result<Option<mlua::Function>> {
    // Lua interns strings, so equal strings have the same address.
    let is_other = |name: &Value| name.is_string() && name.to_pointer() != wanted.to_pointer();
    let skips = match args.value(1) {
        Value::Table(named) => is_other(&named.raw_get("function_name")?),
        name => is_other(name),
    };
    if skips {
        return Ok(None);
    }
    let (function, callback) = registration(args)?;
    Ok((*wanted == function.name).then_some(callback))
}

fn add_version_and_log<H: Host + 'static>(
    lua: &Lua,
    redis: &Table,
    meter: &Rc<Meter>,
    execution: &Rc<ExecutionState<H>>,
) -> mlua::Result<()> {
    redis.raw_set("REDIS_VERSION", VERSION.0)?;
    redis.raw_set("REDIS_VERSION_NUM", VERSION.1)?;
    for level in [LogLevel::Debug, LogLevel::Verbose, LogLevel::Notice, LogLevel::Warning] {
        redis.raw_set(format!("LOG_{level:?}").to_uppercase(), level as i64)?;
    }
    let shared = Rc::clone(execution);
    add(lua, redis, meter, "log", move |args| log(args, &shared))
}

/// `redis.call` and `redis.pcall`.
fn call<H: Host>(args: &Arguments<'_>, execution: &ExecutionState<H>, raises: bool) -> mlua::Result<Value> {
    let meter = args.meter;
    args.charge(COMMAND_COST)?;
    let protocol = execution.protocol.get();
    let mut reply = execution.reply.take();
    reply.clear();
    let called = with_command(args, |command| {
        execution.host.borrow_mut().as_mut().map(|host| host.call(command, protocol, &mut reply))
    })?;
    match called {
        None => return Err(reply_error("redis.call/pcall can only be called inside a script invocation")),
        Some(Ok(kind)) => meter.after_command(kind == ReplyKind::Speculative),
        Some(Err(DataUnavailable)) => return Err(stop(meter.stop(StopReason::DataUnavailable))),
    }
    let value = replies::to_lua(args.lua, meter, &reply, protocol, raises);
    if reply.capacity() <= REPLY_BUFFER_BYTES_MAX {
        execution.reply.replace(reply);
    }
    value
}

fn emit<H: Host>(args: &Arguments<'_>, execution: &ExecutionState<H>) -> mlua::Result<()> {
    args.charge(COMMAND_COST)?;
    let queued =
        with_command(args, |command| execution.host.borrow_mut().as_mut().map(|host| host.emit(command)))?;
    let queued = queued.unwrap_or_else(|| Err(NOT_IN_A_JOB.into()));
    queued.map_err(|error| ScriptError::Reply(error.into_bytes()).into())
}

fn reply_error(reason: &str) -> Error {
    ScriptError::Reply(error_reply(reason.as_bytes())).into()
}

/// An argument of a command. A string stays in Lua's heap.
enum CommandArg {
    Text(BorrowedBytes),
    Integer(IntegerText),
    Fraction(Vec<u8>),
}

impl CommandArg {
    /// Formats numbers as Redis 7.2 does: integers without a fraction, and zero without a sign.
    fn of(value: &Value) -> Option<Self> {
        let number = match value {
            Value::String(text) => return Some(Self::Text(text.as_bytes())),
            Value::Integer(number) if number.unsigned_abs() <= 1 << 53 => {
                return Some(Self::Integer(IntegerText::new(*number)));
            }
            Value::Integer(number) => *number as f64,
            Value::Number(number) => *number,
            _ => return None,
        };
        let mut text = Vec::new();
        resp::number::push_double(&mut text, if number == 0.0 { 0.0 } else { number });
        Some(Self::Fraction(text))
    }

    fn bytes(&self) -> &[u8] {
        match self {
            Self::Text(text) => text,
            Self::Integer(digits) => digits.as_bytes(),
            Self::Fraction(text) => text,
        }
    }
}

/// Converts a script's values to a command, as Redis does, and passes it to `use_command`.
fn with_command<T>(args: &Arguments<'_>, use_command: impl FnOnce(&[&[u8]]) -> T) -> mlua::Result<T> {
    if args.len() == 0 {
        return Err(reply_error("Please specify at least one argument for this redis lib call"));
    }
    let mut converted = SmallVec::<_, 8>::with_capacity(args.len());
    for value in args.all() {
        let Some(arg) = CommandArg::of(value) else {
            return Err(reply_error("Lua redis lib command arguments must be strings or integers"));
        };
        converted.push(arg);
    }
    let command: SmallVec<&[u8], 16> = converted.iter().map(CommandArg::bytes).collect();
    // The host may copy the arguments, so charge the instruction budget for their size.
    let bytes = command.iter().map(|arg| arg.len()).sum();
    args.meter.charge_growth(bytes, bytes).map_err(stop)?;
    Ok(use_command(&command))
}

/// Charges the script's instruction budget for copying the string arguments out of Lua's heap. One string may
/// be passed thousands of times, so the copies can be far larger than the heap.
fn charge_for_copying(args: &Arguments<'_>) -> mlua::Result<()> {
    let bytes = args.string_bytes();
    args.meter.charge_growth(bytes, bytes).map_err(stop)
}

fn may_call<H: Host>(args: &Arguments<'_>, execution: &ExecutionState<H>) -> mlua::Result<bool> {
    let asked = with_command(args, |command| {
        execution.host.borrow_mut().as_mut().map(|host| host.may_call(command))
    })?;
    let Some(allowed) = asked else {
        return Err(reply_error("redis.acl_check_cmd can only be called inside a script invocation"));
    };
    allowed.ok_or_else(|| reply_error("Invalid command passed to redis.acl_check_cmd()"))
}

fn set_protocol<H>(args: &Arguments<'_>, execution: &ExecutionState<H>) -> mlua::Result<()> {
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

fn set_repl(args: &Arguments<'_>) -> mlua::Result<()> {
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

fn sha1hex(args: &Arguments<'_>) -> mlua::Result<String> {
    if args.len() != 1 {
        return Err(reply_error("wrong number of arguments"));
    }
    args.charge_bytes(args.string_bytes())?;
    // As in C, a non-string hashes as the empty string.
    Ok(args.text(1).map_or_else(|_| Sha::of(b""), |text| Sha::of(&text.as_bytes())).to_string())
}

/// `redis.error_reply` and `redis.status_reply`: a table with the field `err` or `ok`.
fn reply_table(args: &Arguments<'_>, is_error: bool) -> mlua::Result<Table> {
    let lua = args.lua;
    let (1, Value::String(text)) = (args.len(), args.value(1)) else {
        return error_table(lua, &error_reply(b"wrong number or type of arguments"));
    };
    if is_error {
        charge_for_copying(args)?;
        let text = text.as_bytes();
        let dashed = if text.starts_with(b"-") { text.to_vec() } else { [b"-", &text[..]].concat() };
        return error_table(lua, &error_reply(&dashed));
    }
    let table = lua.create_table_with_capacity(0, 1)?;
    table.raw_set("ok", text)?;
    Ok(table)
}

fn log<H: Host>(args: &Arguments<'_>, execution: &ExecutionState<H>) -> mlua::Result<()> {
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
            message.extend_from_slice(&text.as_bytes());
        }
    }
    if let Some(host) = &mut *execution.host.borrow_mut() {
        host.log(level, &message);
    }
    Ok(())
}

/// Replaces `math.random` and `math.randomseed` with Redis's generator (POSIX `lrand48`), which gives the
/// same numbers on every machine.
pub(crate) fn add_random<H: 'static>(
    lua: &Lua,
    math: &Table,
    meter: &Rc<Meter>,
    execution: &Rc<ExecutionState<H>>,
) -> mlua::Result<()> {
    let shared = Rc::clone(execution);
    add(lua, math, meter, "random", move |args| {
        let (lua, run_meter) = (args.lua, args.meter);
        if shared.host.borrow().is_none() {
            return Err(raise(lua, "math.random can only be called inside a script invocation"));
        }
        let state = run_meter.random.get().wrapping_mul(0x5_DEEC_E66D).wrapping_add(0xB) & ((1 << 48) - 1);
        run_meter.random.set(state);
        let uniform = ((state >> 17) % 0x7fff_ffff) as f64 / 2_147_483_647.0;
        // The bounds are C `int`s.
        let (low, high) = match args.len() {
            0 => return Ok(uniform),
            1 => (1, args.integer(1)? as i32),
            2 => (args.integer(1)? as i32, args.integer(2)? as i32),
            _ => return Err(raise(lua, "wrong number of arguments")),
        };
        args.check(low <= high, args.len(), "interval is empty")?;
        let width = f64::from(high) - f64::from(low) + 1.0;
        Ok((uniform * width).floor() + f64::from(low))
    })?;
    let shared = Rc::clone(execution);
    add(lua, math, meter, "randomseed", move |args| {
        if shared.host.borrow().is_none() {
            return Err(raise(args.lua, "math.randomseed can only be called inside a script invocation"));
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
