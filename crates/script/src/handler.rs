//! The report of an error that ends an execution: its location in the script, and its text for the client.

use crate::arguments::{as_full_text, type_name};
use crate::error::{PRELUDE, Result, to_script_value};
use crate::limits::Meter;
use crate::lua::{Lua, Value};
use std::fmt::Display;

/// The error handler of an execution. As in Redis, it turns the error into a table with the message and its
/// location.
pub(crate) fn error_with_location(lua: &Lua<'_>, meter: &Meter) -> Result<()> {
    let raised = lua.argument(1);
    let Ok(visible) = to_script_value(lua, meter, raised) else { return lua.push(raised) };
    let table = match visible {
        Value::Table(table) => table,
        value => {
            let table = lua.new_table(0, 0)?;
            let message = match value {
                Value::Boolean(boolean) => boolean.to_string().into_bytes(),
                _ => as_full_text(value).unwrap_or_else(|| type_name(value).into()),
            };
            table.set(lua, "err", &[b"ERR ", &message[..]].concat()[..])?;
            table
        }
    };
    // Report the innermost frame that is the user's Lua code.
    let mut callers = (1..GLUE_FRAMES_MAX).map_while(|level| lua.activation(level));
    if let Some(caller) = callers.find(|caller| !caller.is_native && caller.source != PRELUDE.to_bytes())
        && let Some(line) = caller.line
    {
        table.set(lua, "source", &*String::from_utf8_lossy(caller.source))?;
        table.set(lua, "line", line)?;
    }
    lua.push(table)
}

/// The most C and prelude frames that may lie between an error and the user's code.
const GLUE_FRAMES_MAX: u8 = 8;

/// Formats an execution's error for the client.
pub(crate) fn error_of(lua: &Lua<'_>, value: Value<'_>, name: &dyn Display) -> Result<Vec<u8>> {
    let Value::Table(table) = value else {
        let message = match value {
            Value::String(text) => text.as_bytes().iter().take(100).copied().collect(),
            _ => b"execution failure".to_vec(),
        };
        return Ok([format!("ERR Error running script {name}, ").as_bytes(), &message].concat());
    };
    let text = |name: &str| table.field(lua, name).map(as_full_text);
    let mut message = text("err")?.unwrap_or_else(|| b"ERR unknown error".to_vec());
    if let (Some(line), Some(source)) = (text("line")?, text("source")?) {
        message.extend_from_slice(format!(" script: {name}, on ").as_bytes());
        message.extend_from_slice(&source);
        message.push(b':');
        message.extend_from_slice(&line);
        message.push(b'.');
    }
    Ok(message)
}
