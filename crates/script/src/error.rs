//! Error propagation between Rust and Lua.
//!
//! Functions written in Rust raise a typed `ScriptError`. The prelude's `pcall` and other catchers pass it
//! through `to_script_value`, so a script sees the value that Redis would have raised: a message with its
//! location, or a table with `err`. A stop can't be caught.

use crate::limits::{Meter, StopReason};
use crate::lua::{Lua, Root, Table, Value};
use std::ffi::CStr;
use std::fmt;

/// The error of every function that works on Lua values. It is boxed to keep results small.
pub(crate) type Error = Box<ScriptError>;

/// The result of every function that works on Lua values.
pub(crate) type Result<T, E = Error> = std::result::Result<T, E>;

/// An error raised by a function written in Rust.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ScriptError {
    /// A message, prefixed with its location.
    Text(Vec<u8>),
    /// A message that gets its location when the library function returns.
    Unlocated(Vec<u8>),
    /// An error reply without the `-`. Scripts see it as a table with `err`.
    Reply(Vec<u8>),
    /// A value raised by Lua code and propagated through Rust. The value itself is in `Root::STASH`.
    Stashed,
    /// The execution must stop.
    Stop(StopReason),
}

impl fmt::Display for ScriptError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Text(text) | Self::Unlocated(text) | Self::Reply(text) => {
                f.write_str(&String::from_utf8_lossy(text))
            }
            Self::Stashed => f.write_str("a script's own error"),
            Self::Stop(reason) => write!(f, "the run was stopped: {reason:?}"),
        }
    }
}

/// The error that stops the execution.
#[cold]
pub(crate) fn stop(reason: StopReason) -> Error {
    ScriptError::Stop(reason).into()
}

/// The error value that Lua raises when an allocation fails.
const OUT_OF_MEMORY: &[u8] = b"not enough memory";

/// Error messages of library functions are truncated to this length. They may quote a script's string, and
/// live outside Lua's heap.
const MESSAGE_BYTES_MAX: usize = 4096;

/// The chunk name of the prelude.
pub(crate) const PRELUDE: &CStr = c"=prelude";

/// An error of a library function, which will be prefixed with the location of the calling Lua code.
#[cold]
pub(crate) fn raise(text: impl AsRef<[u8]>) -> Error {
    ScriptError::Unlocated(text.as_ref().iter().take(MESSAGE_BYTES_MAX).copied().collect()).into()
}

/// Prefixes an error from [`raise`] with the caller's location, as Lua does, if the caller has line numbers.
/// The prelude's functions replace C functions, so their frame is skipped.
#[cold]
pub(crate) fn locate(lua: &Lua<'_>, error: Error) -> Error {
    let ScriptError::Unlocated(text) = &*error else { return error };
    let caller = lua.activation(1).filter(|caller| caller.source != PRELUDE.to_bytes());
    let location = caller
        .or_else(|| lua.activation(2))
        .and_then(|caller| Some(format!("{}:{}: ", caller.short_source, caller.line?)));
    ScriptError::Text([location.unwrap_or_default().as_bytes(), text].concat()).into()
}

/// An error table, as `redis.error_reply` and `redis.pcall` return it.
pub(crate) fn error_table<'l>(lua: &'l Lua<'_>, reply: &[u8]) -> Result<Table<'l>> {
    let table = lua.new_table(0, 3)?;
    table.set(lua, "err", reply)?;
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

/// The error for a value that a call from Rust has raised. Returning the error raises that value again.
pub(crate) fn rethrow(lua: &Lua<'_>, raised: Value<'_>) -> Error {
    match raised {
        // A catcher that has taken the error passes it on only if the meter has stopped, with its own reason.
        Value::RustError => lua.take_error().unwrap_or_else(|| stop(StopReason::Killed)),
        // If the stack can't grow, Lua's C functions raise an ordinary error, such as "too many results".
        _ if lua.has_hit_limit() => stop(StopReason::Memory),
        // `coroutine.wrap` prefixes a location, so compare the suffix.
        Value::String(text) if text.as_bytes().ends_with(OUT_OF_MEMORY) => stop(StopReason::Memory),
        _ => lua.set_root(Root::STASH, raised).err().unwrap_or_else(|| ScriptError::Stashed.into()),
    }
}

/// Calls the function pushed at `at` with the values above it, and passes on its error.
pub(crate) fn call_or_rethrow(lua: &mut Lua<'_>, at: usize) -> Result<()> {
    if lua.call(at, None) { Ok(()) } else { Err(rethrow(lua, lua.pop())) }
}

/// Converts a caught error to the value that the script sees. If the execution must stop instead, this stops
/// the meter, which doesn't know of a failed allocation.
pub(crate) fn to_script_value<'l>(
    lua: &'l Lua<'_>,
    meter: &Meter,
    raised: Value<'l>,
) -> Result<Value<'l>, StopReason> {
    let visible = match *rethrow(lua, raised) {
        ScriptError::Stop(reason) => return Err(meter.stop(reason)),
        ScriptError::Text(text) | ScriptError::Unlocated(text) => lua.string(&text),
        ScriptError::Reply(reply) => error_table(lua, &reply).map(Value::Table),
        ScriptError::Stashed => {
            let value = lua.get(Root::STASH);
            lua.set_root(Root::STASH, false).map(|()| value)
        }
    };
    visible.map_err(|_| meter.stop(StopReason::Memory))
}
