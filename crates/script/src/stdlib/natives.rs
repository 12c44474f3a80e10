//! Lua's own C functions whose work grows with their input. The instruction hook sees such a call as one
//! instruction, so each is wrapped: the wrapper charges the script's instruction budget, checks the kill flag
//! and the ranges that the C code doesn't, and then calls the original.
//!
//! The wrappers are Rust, not Lua, because a tail call to a Lua function drops the caller's frame, and with
//! it the line that an error names. The C functions left unwrapped do constant work, or as much as an
//! operator does (`string.byte` no more than `...`).

use crate::arguments::{Arguments, add, metered};
use crate::error::{ScriptError, raise, stop};
use crate::limits::{COPIED_BYTES_PER_INSTRUCTION, Meter, SOURCE_BYTES_MAX, VALUE_COST};
use crate::numbers;
use crate::redis::ExecutionState;
use crate::sandbox::pcall_result;
use crate::stdlib::compare;
use mlua::{Error, FromLuaMulti, Function, Lua, LuaString, MultiValue, Table, Value};
use std::cmp::Ordering;
use std::rc::Rc;

/// Stack slots of a C function, for its arguments and results together (`LUAI_MAXCSTACK`).
const STACK_SLOTS_MAX: i64 = 8000;

/// Elements that `table.insert` or `table.remove` may move. No array within the memory limit is longer, but
/// the C loop also walks over absent elements, and can't be interrupted.
const SHIFT_MAX: i64 = 1 << 23;

/// Elements moved per charged instruction.
const MOVES_PER_INSTRUCTION: i64 = 2;

/// The longest array that is sorted without interruption. A longer array gets a comparator that the hook
/// interrupts, because Lua's quicksort is quadratic on some inputs.
const UNINTERRUPTED_SORT_MAX: usize = 10_000;

/// The longest array that an interpreter for short scripts sorts without interruption.
const SHORT_SCRIPT_SORT_MAX: usize = 200;

/// An array with a longer string is sorted with a comparator that charges the script's instruction budget for
/// the bytes that it compares.
const SHORT_STRING_BYTES_MAX: usize = 256;

/// Wraps `string.upper` and the others that build a string.
pub(crate) fn wrap_string(lua: &Lua, string: &Table, meter: &Rc<Meter>) -> mlua::Result<()> {
    for name in ["upper", "lower", "reverse"] {
        wrap(lua, string, meter, name, |args, native| {
            args.charge_bytes(args.string_bytes())?;
            forward::<LuaString>(args, native)
        })?;
    }
    wrap(lua, string, meter, "dump", |args, native| {
        let result: LuaString = forward(args, native)?;
        args.charge_bytes(result.as_bytes().len())?;
        Ok(result)
    })?;
    wrap(lua, string, meter, "sub", |args, native| {
        let (text, first, last) = match (args.value(1), args.value(2), args.value(3)) {
            (Value::String(text), Value::Integer(first), Value::Integer(last)) => {
                (text.as_bytes(), *first, *last)
            }
            (Value::String(text), Value::Integer(first), Value::Nil) => (text.as_bytes(), *first, -1),
            _ => return copying(args, native),
        };
        let length = text.len() as i64;
        let position = |at: i64| if at < 0 { at + length + 1 } else { at };
        let (first, last) = (position(first).max(1), position(last).min(length));
        let part = if first <= last { &text[first as usize - 1..last as usize] } else { &[] };
        args.charge((part.len() / COPIED_BYTES_PER_INSTRUCTION) as u64)?;
        args.lua.create_string(part)
    })?;
    wrap(lua, string, meter, "format", |args, native| {
        args.charge((args.string_bytes() / COPIED_BYTES_PER_INSTRUCTION) as u64)?;
        copying(args, native)
    })?;
    add(lua, string, meter, "rep", |args| {
        let (text, count) = (args.text(1)?, usize::try_from(args.integer(2)?).unwrap_or(0));
        let bytes = text.as_bytes().len().saturating_mul(count);
        args.meter.charge_growth(bytes, bytes).map_err(stop)?;
        args.lua.create_string(text.as_bytes().repeat(if bytes == 0 { 0 } else { count }))
    })
}

/// Wraps the functions of `table` that take no callback.
pub(crate) fn wrap_table(lua: &Lua, table: &Table, meter: &Rc<Meter>) -> mlua::Result<()> {
    wrap(lua, table, meter, "concat", |args, native| {
        if let Value::Table(list) = args.value(1) {
            let length = list.raw_len() as i64;
            let (first, last) = (c_int(args, 3)?.unwrap_or(1), c_int(args, 4)?.unwrap_or(length));
            // `table.concat` fails at the first absent element, however far the range goes.
            args.charge((last - first + 1).clamp(0, length) as u64)?;
        }
        copying(args, native)
    })?;
    wrap(lua, table, meter, "insert", |args, native| {
        if let (2, Value::Table(list)) = (args.len(), args.value(1)) {
            return list.raw_push(args.value(2));
        }
        if let (3, Value::Table(list)) = (args.len(), args.value(1))
            && let Some(position) = c_int(args, 2)?
        {
            shift(args, list.raw_len() as i64 + 1 - position)?;
        }
        forward::<()>(args, native)
    })?;
    wrap(lua, table, meter, "remove", |args, native| {
        if let (Value::Table(list), Some(position @ 1..)) = (args.value(1), c_int(args, 2)?) {
            shift(args, list.raw_len() as i64 - position)?;
        }
        forward::<MultiValue>(args, native)
    })?;
    wrap(lua, table, meter, "maxn", |args, native| {
        if let Value::Table(entries) = args.value(1) {
            entries.for_each(|_: Value, _: Value| args.charge(1))?;
        }
        forward::<Value>(args, native)
    })
}

/// The prelude's functions that the wrappers of `table.sort`, `foreach` and `foreachi` use.
#[derive(Clone)]
pub(crate) struct Callbacks {
    /// Lua's `pcall`, which preserves the error value.
    pub pcall: Function,
    /// The operator `<` as a Lua function.
    pub less: Function,
    /// Wraps a C function in a Lua function, so that the instruction hook runs.
    pub hooked: Function,
}

impl Callbacks {
    /// Wraps the functions of `table` that take a callback. The instruction hook can interrupt them only
    /// inside the callback, so the callback must be a Lua function.
    pub fn wrap_table<H: 'static>(
        &self,
        lua: &Lua,
        table: &Table,
        meter: &Rc<Meter>,
        execution: &Rc<ExecutionState<H>>,
    ) -> mlua::Result<()> {
        let by_bytes = metered(lua, meter, "sort", |args| {
            let (left, right) = (args.text(1)?, args.text(2)?);
            Ok(compare(args.meter, &left.as_bytes(), &right.as_bytes())? == Ordering::Less)
        })?;
        for name in ["sort", "foreach", "foreachi"] {
            let (callbacks, execution, by_bytes) = (self.clone(), Rc::clone(execution), by_bytes.clone());
            wrap(lua, table, meter, name, move |args, native| {
                let callback = match (args.value(1), args.value(2)) {
                    (Value::Table(_), Value::Function(callback)) if callback.environment().is_some() => {
                        Some(callback.clone())
                    }
                    (Value::Table(_), Value::Function(callback)) => Some(callbacks.hooked.call(callback)?),
                    (Value::Table(list), Value::Nil) if name == "sort" => {
                        callbacks.default_order(args, list, &by_bytes)?
                    }
                    // Invalid arguments: let the original raise the error.
                    _ => return forward(args, native),
                };
                callbacks.call(args, &execution, native, callback)
            })?;
        }
        Ok(())
    }

    /// The comparator that replaces `<`, or `None` if the sort is short enough to be charged in advance.
    fn default_order(
        &self,
        args: &Arguments<'_>,
        list: &Table,
        by_bytes: &Function,
    ) -> mlua::Result<Option<Function>> {
        let length = list.raw_len();
        let (mut strings, mut longest) = (0, 0);
        while strings < length
            && let Value::String(text) = list.raw_get(strings + 1)?
        {
            args.charge(1)?;
            strings += 1;
            longest = longest.max(text.as_bytes().len());
        }
        if strings == length && longest > SHORT_STRING_BYTES_MAX {
            return Ok(Some(by_bytes.clone()));
        }
        let length_max =
            if args.meter.short_scripts { SHORT_SCRIPT_SORT_MAX } else { UNINTERRUPTED_SORT_MAX };
        if length > length_max || (0 < strings && strings < length) {
            return Ok(Some(self.less.clone()));
        }
        args.charge(length as u64 * u64::from(length.max(1).ilog2()) * 2)?;
        Ok(None)
    }

    /// Calls `native` with the table and `callback`, and passes on an error as the script would have seen it
    /// without the wrapper.
    fn call<H>(
        &self,
        args: &Arguments<'_>,
        execution: &ExecutionState<H>,
        native: &Function,
        callback: Option<Function>,
    ) -> mlua::Result<MultiValue> {
        let mut results: MultiValue = self.pcall.call((native, args.value(1), callback))?;
        if results.pop_front() == Some(Value::Boolean(true)) {
            return Ok(results);
        }
        let raised = results.pop_front().unwrap_or(Value::Nil);
        if let Value::String(message) = &raised {
            let message = message.as_bytes();
            if message == b"invalid order function for sorting" {
                return Err(raise(args.lua, message));
            }
            if message.starts_with(b"prelude:")
                && let Some(space) = message.iter().position(|byte| *byte == b' ')
            {
                return Err(ScriptError::Text(message[space + 1..].to_vec()).into());
            }
        }
        pcall_result(execution, (false, raised)).map(|_| results)
    }
}

/// `tonumber`, charged for the length of its string.
pub(crate) fn tonumber(lua: &Lua, meter: &Rc<Meter>) -> mlua::Result<Function> {
    let native: Function = lua.globals().raw_get("tonumber")?;
    metered(lua, meter, "tonumber", move |args| {
        args.charge_bytes(args.string_bytes())?;
        if args.len() == 1 { args.lua.coerce_number(args.value(1).clone()) } else { forward(args, &native) }
    })
}

/// Charges the instruction budget for the source and the name that `loadstring` is about to compile.
pub(crate) fn before_compiling(lua: &Lua, meter: &Rc<Meter>) -> mlua::Result<Function> {
    metered(lua, meter, "loadstring", |args| {
        let bytes = args.text(1)?.as_bytes().len();
        args.check(bytes <= SOURCE_BYTES_MAX, 1, "too long to be compiled")?;
        args.charge(VALUE_COST + args.meter.compile_cost(bytes))?;
        args.charge_bytes(args.string_bytes())
    })
}

/// Takes the arguments of `unpack`, and returns arguments that are safe for Lua's own `unpack`, whose count
/// of results overflows an `int` on a wide range (CVE-2025-46817). The prelude makes the call, because fewer
/// strings can pass through Rust at once than `unpack` may return.
pub(crate) fn unpack_range(lua: &Lua, meter: &Rc<Meter>) -> mlua::Result<Function> {
    metered(lua, meter, "unpack", |args| {
        let Value::Table(list) = args.value(1) else { return Err(args.wrong_type(1, "table")) };
        let index = |at: usize, default: i64| match args.is_absent(at) {
            true => Ok(default),
            false => args.number(at).map(as_c_int),
        };
        let (first, last) = (index(2, 1)?, index(3, list.raw_len() as i64)?);
        let count = (last - first + 1).max(0);
        let passed = args.len().min(3);
        if count + passed as i64 > STACK_SLOTS_MAX {
            return Err(raise(args.lua, "too many results to unpack"));
        }
        args.charge(count as u64)?;
        let safe = if first == i64::from(i32::MIN) || last == i64::from(i32::MAX) {
            // The C code would overflow in `first - 1` or `last + 1`, so it gets a copy of the range that
            // begins at index 1.
            let copy = args.lua.create_table()?;
            for (to, from) in (1..).zip(first..=last) {
                copy.raw_set(to, list.raw_get::<Value>(from)?)?;
            }
            vec![Value::Table(copy), Value::Integer(1), Value::Integer(count)]
        } else {
            let range = [Value::Table(list.clone()), Value::Integer(first), Value::Integer(last)];
            range.into_iter().take(passed).collect()
        };
        Ok(MultiValue::from_vec(safe))
    })
}

/// Replaces the function `name` of `library` by `wrapper`, which gets the arguments and the original.
fn wrap<R: mlua::IntoLuaMulti>(
    lua: &Lua,
    library: &Table,
    meter: &Rc<Meter>,
    name: &'static str,
    wrapper: impl Fn(&Arguments<'_>, &Function) -> mlua::Result<R> + 'static,
) -> mlua::Result<()> {
    let native: Function = library.raw_get(name)?;
    add(lua, library, meter, name, move |args| wrapper(args, &native))
}

/// Calls a function that builds its result by copying strings, and charges the script's instruction budget
/// for the result's length. The length isn't known in advance, but the memory limit bounds it.
fn copying(args: &Arguments<'_>, native: &Function) -> mlua::Result<LuaString> {
    let result: LuaString = forward(args, native)?;
    args.charge((result.as_bytes().len() / COPIED_BYTES_PER_INSTRUCTION) as u64)?;
    Ok(result)
}

/// Charges the script's instruction budget for moving `count` elements by one place.
fn shift(args: &Arguments<'_>, count: i64) -> mlua::Result<()> {
    args.check(count <= SHIFT_MAX, 2, "position out of bounds")?;
    args.charge((count.max(0) / MOVES_PER_INSTRUCTION) as u64)
}

/// The argument at `at` as the C code will read it, or `None` if the argument isn't a number.
fn c_int(args: &Arguments<'_>, at: usize) -> mlua::Result<Option<i64>> {
    Ok(match args.value(at) {
        Value::Integer(number) => Some(i64::from(*number as i32)),
        Value::Number(number) => Some(as_c_int(*number)),
        value @ Value::String(text) => {
            args.charge_bytes(text.as_bytes().len())?;
            args.lua.coerce_number(value.clone())?.map(as_c_int)
        }
        _ => None,
    })
}

fn as_c_int(number: f64) -> i64 {
    i64::from(numbers::truncated(number) as i32)
}

/// Calls a C function that takes no callback, with the wrapper's arguments.
fn forward<R: FromLuaMulti>(args: &Arguments<'_>, native: &Function) -> mlua::Result<R> {
    native.call(args.all()).map_err(|error| match error {
        Error::RuntimeError(message) => {
            let message = message.split("\nstack traceback:").next().unwrap_or_default();
            raise(args.lua, with_callee_name(args.lua, message).as_deref().unwrap_or(message))
        }
        error => error,
    })
}

/// Rewrites an error about an argument as Lua words it for a direct call: with the name by which the script
/// called the wrapper, and without counting `self`.
fn with_callee_name(lua: &Lua, message: &str) -> Option<String> {
    let (position, reason) = message.strip_prefix("bad argument #")?.split_once(" to '?' ")?;
    let position: usize = position.parse().ok()?;
    lua.inspect_stack(0, |debug| {
        let names = debug.names();
        let name = names.name?;
        Some(match position.checked_sub(usize::from(names.name_what == Some("method")))? {
            0 => format!("calling '{name}' on bad self {reason}"),
            position => format!("bad argument #{position} to '{name}' {reason}"),
        })
    })?
}
