//! Error propagation between Rust and Lua.
//!
//! Functions written in Rust raise a typed `ScriptError`. The prelude's `pcall` and other catchers pass it
//! through `to_script_value`, so a script sees the value that Redis would have raised: a message with its
//! location, or a table with `err`. A stop can't be caught.

use crate::limits::StopReason;
use mlua::{Error, Lua, Table, Value};
use std::fmt;

/// An error raised by a function written in Rust.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ScriptError {
    /// A message, prefixed with its location.
    Text(Vec<u8>),
    /// An error reply without the `-`. Scripts see it as a table with `err`.
    Reply(Vec<u8>),
    /// A value raised by Lua code and propagated through Rust. The value itself is in
    /// `ExecutionState::stashed_error`.
    Stashed,
    /// The execution must stop.
    Stop(StopReason),
}

impl fmt::Display for ScriptError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) | Self::Reply(text) => f.write_str(&String::from_utf8_lossy(text)),
            Self::Stashed => f.write_str("a script's own error"),
            Self::Stop(reason) => write!(f, "the run was stopped: {reason:?}"),
        }
    }
}

impl std::error::Error for ScriptError {}

impl From<ScriptError> for Error {
    fn from(fault: ScriptError) -> Self {
        Error::external(fault)
    }
}

impl ScriptError {
    /// Finds the `ScriptError` wrapped in an mlua error, if any.
    pub fn find_in(error: &Error) -> Option<&Self> {
        match error {
            Error::CallbackError { cause, .. } | Error::WithContext { cause, .. } => Self::find_in(cause),
            Error::BadArgument { cause, .. } => Self::find_in(cause),
            Error::ExternalError(error) => error.downcast_ref(),
            _ => None,
        }
    }
}

/// The error that stops the execution.
pub(crate) fn stop(reason: StopReason) -> Error {
    ScriptError::Stop(reason).into()
}

/// True if a Lua allocation failed.
pub(crate) fn is_memory(error: &Error) -> bool {
    match error {
        Error::CallbackError { cause, .. } | Error::WithContext { cause, .. } => is_memory(cause),
        Error::MemoryError(_) => true,
        _ => false,
    }
}

/// The error value that Lua raises when an allocation fails.
pub(crate) const OUT_OF_MEMORY: &[u8] = b"not enough memory";

/// Error messages of library functions are truncated to this length. They may quote a script's string, and
/// live outside Lua's heap until they are collected.
const MESSAGE_BYTES_MAX: usize = 4096;

/// The chunk name of the prelude.
pub(crate) const PRELUDE: &str = "=prelude";

/// An error prefixed with the location of the calling Lua code.
pub(crate) fn raise(lua: &Lua, text: impl AsRef<[u8]>) -> Error {
    let mut message = caller_location(lua);
    message.extend(text.as_ref().iter().take(MESSAGE_BYTES_MAX));
    ScriptError::Text(message).into()
}

/// The caller's location, as Lua prefixes it to errors; empty if the caller has no line numbers. The
/// prelude's functions replace C functions, so their frame is skipped.
fn caller_location(lua: &Lua) -> Vec<u8> {
    let is_prelude = lua.inspect_stack(1, |debug| debug.source().source.as_deref() == Some(PRELUDE));
    let location = lua.inspect_stack(if is_prelude == Some(true) { 2 } else { 1 }, |debug| {
        let line = debug.current_line()?;
        Some(format!("{}:{line}: ", debug.source().short_src?))
    });
    location.flatten().unwrap_or_default().into_bytes()
}

/// An error table, as `redis.error_reply` and `redis.pcall` return it.
pub(crate) fn error_table(lua: &Lua, reply: &[u8]) -> mlua::Result<Table> {
    let table = lua.create_table_with_capacity(0, 3)?;
    table.raw_set("err", lua.create_string(reply)?)?;
    Ok(table)
}

/// Normalizes an error reply: strips the leading `-`, and adds the code `ERR` if there is none.
pub(crate) fn error_reply(message: &[u8]) -> Vec<u8> {
    let (code, text) = match message.strip_prefix(b"-") {
        None => (&b"ERR"[..], message),
        Some(message) => match message.iter().position(|byte| *byte == b' ') {
            None => (&b"ERR"[..], message),
            Some(at) => (&message[..at], &message[at + 1..]),
        },
    };
    let is_end = |byte: &u8| matches!(byte, b'\r' | b'\n');
    let first = text.iter().position(|byte| !is_end(byte)).unwrap_or(text.len());
    let last = text.iter().rposition(|byte| !is_end(byte)).map_or(first, |at| at + 1);
    [code, b" ", &text[first..last]].concat()
}

/// Converts a caught error to the value that the script sees. Returns `Err` if the execution must stop
/// instead.
pub(crate) fn to_script_value(
    lua: &Lua,
    stash: &mut Option<Value>,
    value: Value,
) -> Result<mlua::Result<Value>, StopReason> {
    match &value {
        // `coroutine.wrap` prefixes a location, so compare the suffix.
        Value::String(text) if text.as_bytes().ends_with(OUT_OF_MEMORY) => return Err(StopReason::Memory),
        Value::Error(error) => match ScriptError::find_in(error) {
            Some(ScriptError::Stop(reason)) => return Err(*reason),
            Some(ScriptError::Text(text)) => return Ok(lua.create_string(text).map(Value::String)),
            Some(ScriptError::Reply(reply)) => return Ok(error_table(lua, reply).map(Value::Table)),
            Some(ScriptError::Stashed) => return Ok(Ok(stash.take().unwrap_or(Value::Nil))),
            None if is_memory(error) => return Err(StopReason::Memory),
            None => return Ok(lua.create_string(innermost(error)).map(Value::String)),
        },
        _ => {}
    }
    Ok(Ok(value))
}

/// The innermost message of an mlua error, without the traceback.
fn innermost(error: &Error) -> String {
    match error {
        Error::CallbackError { cause, .. } => innermost(cause),
        Error::RuntimeError(text) => text.lines().next().unwrap_or_default().to_string(),
        error => error.to_string(),
    }
}
