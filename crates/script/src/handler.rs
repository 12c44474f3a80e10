//! The report of an error that ends an execution: its location in the script, and its text for the client.

use crate::error::{PRELUDE, to_script_value};
use crate::redis::ExecutionState;
use mlua::{Lua, Value};
use std::fmt::Display;

/// The error handler of an execution. As in Redis, it turns the error into a table with the message and its
/// location.
pub(crate) fn error_with_location<H>(
    lua: &Lua,
    execution: &ExecutionState<H>,
    raised: Value,
) -> mlua::Result<Value> {
    let Ok(visible) = to_script_value(lua, &mut execution.stashed_error.borrow_mut(), raised.clone()) else {
        return Ok(raised);
    };
    let table = match visible? {
        Value::Table(table) => table,
        value => {
            let table = lua.create_table()?;
            let message = match &value {
                Value::String(text) => text.as_bytes().to_vec(),
                Value::Integer(number) => number.to_string().into_bytes(),
                Value::Number(number) => crate::numbers::format_general(*number, 14).into_bytes(),
                Value::Nil => b"nil".to_vec(),
                Value::Boolean(boolean) => boolean.to_string().into_bytes(),
                other => crate::arguments::type_name(other).as_bytes().to_vec(),
            };
            table.raw_set("err", lua.create_string([b"ERR ", &message[..]].concat())?)?;
            table
        }
    };
    // Report the innermost frame that is the user's Lua code.
    for level in 1..GLUE_FRAMES_MAX {
        let found = lua.inspect_stack(level, |debug| {
            let source = debug.source();
            let name = source.source.map(|name| name.into_owned()).unwrap_or_default();
            let is_users = source.what != "C" && name != PRELUDE;
            (is_users, name, debug.current_line())
        });
        let Some((is_users, name, line)) = found else { break };
        if is_users {
            if let Some(line) = line {
                table.raw_set("source", name)?;
                table.raw_set("line", line)?;
            }
            break;
        }
    }
    Ok(Value::Table(table))
}

/// The most C and prelude frames that may lie between an error and the user's code.
const GLUE_FRAMES_MAX: usize = 8;

/// Formats an execution's error for the client.
pub(crate) fn error_of(value: &Value, name: &dyn Display) -> mlua::Result<Vec<u8>> {
    let Value::Table(table) = value else {
        let message = match value {
            Value::String(text) => text.as_bytes().iter().take(100).copied().collect(),
            _ => b"execution failure".to_vec(),
        };
        return Ok([format!("ERR Error running script {name}, ").as_bytes(), &message].concat());
    };
    let text = |field: &str| -> mlua::Result<Option<Vec<u8>>> {
        Ok(match table.raw_get(field)? {
            Value::String(text) => Some(text.as_bytes().to_vec()),
            Value::Integer(number) => Some(number.to_string().into_bytes()),
            Value::Number(number) => Some(crate::numbers::format_general(number, 14).into_bytes()),
            _ => None,
        })
    };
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
