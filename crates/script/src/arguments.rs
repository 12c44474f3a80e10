//! Arguments of library functions written in Rust. They are checked and converted as by Lua's own functions,
//! with the same errors. `metered` creates such a function.

use crate::error::{raise, stop};
use crate::limits::{BYTES_PER_INSTRUCTION, Meter};
use crate::numbers;
use mlua::{Error, Function, IntoLuaMulti, Lua, LuaString, MultiValue, Table, Value};
use std::rc::Rc;

/// Creates a library function. Each call checks the kill flag and charges the script's instruction budget for
/// its argument count. `body` must charge that budget for any other work that grows with its input.
pub(crate) fn metered<R: IntoLuaMulti>(
    lua: &Lua,
    meter: &Rc<Meter>,
    name: &'static str,
    body: impl Fn(&Arguments<'_>) -> mlua::Result<R> + 'static,
) -> mlua::Result<Function> {
    let meter = Rc::clone(meter);
    lua.create_function(move |lua, values: MultiValue| {
        meter.charge(1 + values.len() as u64).map_err(stop)?;
        body(&Arguments { lua, meter: &meter, name, values })
    })
}

/// Adds a [`metered`] function to a library.
pub(crate) fn add<R: IntoLuaMulti>(
    lua: &Lua,
    library: &Table,
    meter: &Rc<Meter>,
    name: &'static str,
    body: impl Fn(&Arguments<'_>) -> mlua::Result<R> + 'static,
) -> mlua::Result<()> {
    library.raw_set(name, metered(lua, meter, name, body)?)
}

/// The arguments of one call.
pub(crate) struct Arguments<'a> {
    /// The Lua state.
    pub lua: &'a Lua,
    /// The budget of the execution.
    pub meter: &'a Meter,
    name: &'static str,
    values: MultiValue,
}

impl Arguments<'_> {
    /// Deducts `instructions` from the script's instruction budget.
    pub fn charge(&self, instructions: u64) -> Result<(), Error> {
        self.meter.charge(instructions).map_err(stop)
    }

    /// Charges the script's instruction budget for one pass over `bytes` bytes.
    pub fn charge_bytes(&self, bytes: usize) -> Result<(), Error> {
        self.charge((bytes / BYTES_PER_INSTRUCTION) as u64)
    }

    /// The total length of the string arguments.
    pub fn string_bytes(&self) -> usize {
        self.values.iter().filter_map(Value::as_string).map(|text| text.as_bytes().len()).sum()
    }

    /// The number of arguments.
    pub fn len(&self) -> usize {
        self.values.len()
    }

    /// The argument at `at`, counted from 1; nil past the last.
    pub fn value(&self, at: usize) -> &Value {
        self.values.get(at - 1).unwrap_or(&Value::Nil)
    }

    /// All arguments.
    pub fn all(&self) -> &MultiValue {
        &self.values
    }

    /// True if the argument at `at` is missing or nil.
    pub fn is_absent(&self, at: usize) -> bool {
        self.value(at).is_nil()
    }

    /// The argument as a number. Numeric strings are converted.
    pub fn number(&self, at: usize) -> Result<f64, Error> {
        self.optional_number(at)?.ok_or_else(|| self.wrong_type(at, "number"))
    }

    /// Like `number`, but returns `None` for other types.
    pub fn optional_number(&self, at: usize) -> Result<Option<f64>, Error> {
        if let Value::String(text) = self.value(at) {
            self.charge_bytes(text.as_bytes().len())?;
        }
        Ok(as_number(self.value(at)))
    }

    /// The argument as an integer.
    pub fn integer(&self, at: usize) -> Result<i64, Error> {
        // Truncates, as C does.
        self.number(at).map(|number| number as i64)
    }

    /// The argument as an integer, or `default` if it is absent.
    pub fn integer_or(&self, at: usize, default: i64) -> Result<i64, Error> {
        if self.is_absent(at) { Ok(default) } else { self.integer(at) }
    }

    /// The argument as a string. Numbers are converted.
    pub fn text(&self, at: usize) -> Result<LuaString, Error> {
        match self.value(at) {
            Value::String(text) => Ok(text.clone()),
            value => match as_number(value) {
                Some(number) => self.lua.create_string(numbers::format_general(number, 14)),
                None => Err(self.wrong_type(at, "string")),
            },
        }
    }

    /// The error for an argument of the wrong type.
    pub fn wrong_type(&self, at: usize, wanted: &str) -> Error {
        let found = if at > self.values.len() { "no value" } else { type_name(self.value(at)) };
        self.bad_argument(at, &format!("{wanted} expected, got {found}"))
    }

    /// Lua's "bad argument" error for the argument at `at`.
    pub fn bad_argument(&self, at: usize, reason: &str) -> Error {
        raise(self.lua, format!("bad argument #{at} to '{}' ({reason})", self.name))
    }

    /// Fails with a "bad argument" error unless `holds`.
    pub fn check(&self, holds: bool, at: usize, reason: &str) -> Result<(), Error> {
        if holds { Ok(()) } else { Err(self.bad_argument(at, reason)) }
    }
}

/// The value's type, as Lua's `type` names it.
pub(crate) fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Nil => "nil",
        Value::Boolean(_) => "boolean",
        Value::Integer(_) | Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Table(_) => "table",
        Value::Function(_) => "function",
        Value::Thread(_) => "thread",
        _ => "userdata",
    }
}

/// The value as a number. Numeric strings are converted.
pub(crate) fn as_number(value: &Value) -> Option<f64> {
    match value {
        Value::Integer(number) => Some(*number as f64),
        Value::Number(number) => Some(*number),
        Value::String(text) => numbers::parse(&text.as_bytes()),
        _ => None,
    }
}
