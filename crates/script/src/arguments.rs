//! Arguments of library functions written in Rust. They are checked and converted as by Lua's own functions,
//! with the same errors. `metered` creates such a function.

use crate::error::{Error, Result, locate, raise, stop};
use crate::limits::{BYTES_PER_INSTRUCTION, Meter};
use crate::lua::{Function, Lua, Table, ToLua, Value};
use crate::numbers;
use std::borrow::Cow;
use std::rc::Rc;

/// Creates a library function, whose results are the values that `body` pushes. Each call checks the kill
/// flag and charges the script's instruction budget for its argument count. `body` must charge that budget
/// for any other work that grows with its input.
pub(crate) fn metered<'l>(
    lua: &'l Lua<'_>,
    meter: &Rc<Meter>,
    name: &'static str,
    body: impl Fn(&mut Arguments<'_>) -> Result<()> + 'static,
) -> Result<Function<'l>> {
    let meter = Rc::clone(meter);
    lua.new_function(move |lua| {
        meter.charge(1 + lua.argument_count() as u64).map_err(stop)?;
        let mut args = Arguments { lua, meter: &meter, name };
        body(&mut args).map_err(|error| locate(&args.lua, error))
    })
}

/// Adds a [`metered`] function to a library.
pub(crate) fn add(
    lua: &Lua<'_>,
    library: Table<'_>,
    meter: &Rc<Meter>,
    name: &'static str,
    body: impl Fn(&mut Arguments<'_>) -> Result<()> + 'static,
) -> Result<()> {
    library.set(lua, name, metered(lua, meter, name, body)?)
}

/// The arguments of one call.
pub(crate) struct Arguments<'a> {
    /// The call's frame.
    pub lua: Lua<'a>,
    /// The budget of the execution.
    pub meter: &'a Meter,
    name: &'static str,
}

impl<'a> Arguments<'a> {
    /// Adds a result.
    pub fn push(&self, value: impl ToLua) -> Result<()> {
        self.lua.push(value)
    }

    /// Deducts `instructions` from the script's instruction budget.
    #[inline]
    pub fn charge(&self, instructions: u64) -> Result<()> {
        self.meter.charge(instructions).map_err(stop)
    }

    /// Charges the script's instruction budget for one pass over `bytes` bytes.
    #[inline]
    pub fn charge_bytes(&self, bytes: usize) -> Result<()> {
        self.charge((bytes / BYTES_PER_INSTRUCTION) as u64)
    }

    /// The total length of the string arguments.
    pub fn string_bytes(&self) -> usize {
        self.all().filter_map(Value::as_bytes).map(<[u8]>::len).sum()
    }

    /// The number of arguments.
    #[inline]
    pub fn len(&self) -> usize {
        self.lua.argument_count()
    }

    /// The argument at `at`, counted from 1; nil past the last.
    #[inline]
    pub fn value(&self, at: usize) -> Value<'a> {
        self.lua.argument(at)
    }

    /// All arguments.
    pub fn all(&self) -> impl Iterator<Item = Value<'a>> {
        (1..=self.len()).map(|at| self.value(at))
    }

    /// The argument as a table.
    #[inline]
    pub fn table(&self, at: usize) -> Result<Table<'a>> {
        self.value(at).as_table().ok_or_else(|| self.wrong_type(at, "table"))
    }

    /// True if the argument at `at` is missing or nil.
    #[inline]
    pub fn is_absent(&self, at: usize) -> bool {
        self.value(at).is_nil()
    }

    /// The argument as a number. Numeric strings are converted.
    pub fn number(&self, at: usize) -> Result<f64> {
        self.optional_number(at)?.ok_or_else(|| self.wrong_type(at, "number"))
    }

    /// Like `number`, but returns `None` for other types.
    pub fn optional_number(&self, at: usize) -> Result<Option<f64>> {
        if let Value::String(text) = self.value(at) {
            self.charge_bytes(text.as_bytes().len())?;
        }
        Ok(as_number(self.value(at)))
    }

    /// The argument as an integer.
    pub fn integer(&self, at: usize) -> Result<i64> {
        // Truncates, as C does.
        self.number(at).map(|number| number as i64)
    }

    /// The argument as an integer, or `default` if it is absent.
    pub fn integer_or(&self, at: usize, default: i64) -> Result<i64> {
        if self.is_absent(at) { Ok(default) } else { self.integer(at) }
    }

    /// The argument as a string. Numbers are converted.
    #[inline]
    pub fn text(&self, at: usize) -> Result<Cow<'a, [u8]>> {
        as_text(self.value(at)).ok_or_else(|| self.wrong_type(at, "string"))
    }

    /// The error for an argument of the wrong type.
    pub fn wrong_type(&self, at: usize, wanted: &str) -> Error {
        let found = if at > self.len() { "no value" } else { type_name(self.value(at)) };
        self.bad_argument(at, &format!("{wanted} expected, got {found}"))
    }

    /// Lua's "bad argument" error for the argument at `at`.
    pub fn bad_argument(&self, at: usize, reason: &str) -> Error {
        raise(format!("bad argument #{at} to '{}' ({reason})", self.name))
    }

    /// Fails with a "bad argument" error unless `holds`.
    pub fn check(&self, holds: bool, at: usize, reason: &str) -> Result<()> {
        if holds { Ok(()) } else { Err(self.bad_argument(at, reason)) }
    }
}

/// The value's type, as Lua's `type` names it.
pub(crate) fn type_name(value: Value<'_>) -> &'static str {
    match value {
        Value::Nil => "nil",
        Value::Boolean(_) => "boolean",
        Value::Number(_) => "number",
        Value::String(_) => "string",
        Value::Table(_) => "table",
        Value::Function(_) => "function",
        Value::Thread(_) => "thread",
        Value::Null | Value::RustError => "userdata",
    }
}

/// The value as a number. Numeric strings are converted.
pub(crate) fn as_number(value: Value<'_>) -> Option<f64> {
    match value {
        Value::Number(number) => Some(number),
        Value::String(text) => numbers::parse(text.as_bytes()),
        _ => None,
    }
}

/// The value as a string. Numbers are converted.
#[inline]
pub(crate) fn as_text(value: Value<'_>) -> Option<Cow<'_, [u8]>> {
    match value {
        Value::String(text) => Some(text.as_bytes().into()),
        Value::Number(number) => Some(numbers::to_text(number).into()),
        _ => None,
    }
}

/// Like [`as_text`], but writes every integer in full.
pub(crate) fn as_full_text(value: Value<'_>) -> Option<Vec<u8>> {
    match value {
        Value::Number(number) => Some(numbers::to_full_text(number)),
        _ => value.as_bytes().map(<[u8]>::to_vec),
    }
}
