//! Lua's own C functions whose work grows with their input. The instruction hook sees such a call as one
//! instruction, so each is wrapped: the wrapper charges the script's instruction budget, checks the kill flag
//! and the ranges that the C code doesn't, and then calls the original. For the most common arguments, a
//! wrapper computes the result itself.
//!
//! The wrappers are Rust, not Lua, because a tail call to a Lua function drops the caller's frame, and with
//! it the line that an error names. The C functions left unwrapped do constant work, or as much as an
//! operator does (`string.byte` no more than `...`).

use crate::arguments::{Arguments, add, metered};
use crate::error::{Result, ScriptError, call_or_rethrow, raise, rethrow, stop};
use crate::limits::{COPIED_BYTES_PER_INSTRUCTION, Meter, SOURCE_BYTES_MAX, VALUE_COST};
use crate::lua::{Function, Lua, Root, Table, Value};
use crate::numbers::{self, LUA_DIGITS, as_integer};
use crate::stdlib::{BUFFER_BYTES, compare};
use resp::number::push_integer;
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

/// The longest result that is built outside Lua's heap, without calling the C function.
const SHORT_RESULT_BYTES_MAX: usize = 16 << 10;

/// Wraps `string.upper` and the others that build a string.
pub(crate) fn wrap_string(lua: &Lua<'_>, string: Table<'_>, meter: &Rc<Meter>) -> Result<()> {
    let changes = [
        ("upper", <[u8]>::make_ascii_uppercase as fn(&mut [u8])),
        ("lower", <[u8]>::make_ascii_lowercase),
        ("reverse", <[u8]>::reverse),
    ];
    for (name, change) in changes {
        wrap(lua, string, meter, name, move |args, native| {
            args.charge_bytes(args.string_bytes())?;
            let Some(mut text) = args.value(1).as_bytes().map(<[u8]>::to_vec) else {
                return forward(args, native);
            };
            change(&mut text);
            args.push(&text[..])
        })?;
    }
    wrap(lua, string, meter, "dump", |args, native| {
        forward(args, native)?;
        args.charge_bytes(result_bytes(args))
    })?;
    wrap(lua, string, meter, "sub", |args, native| {
        let integer = |at| if let Value::Number(number) = args.value(at) { as_integer(number) } else { None };
        let last = if args.is_absent(3) { Some(-1) } else { integer(3) };
        let (Some(text), Some(first), Some(last)) = (args.value(1).as_bytes(), integer(2), last) else {
            return copying(args, native, |_| None);
        };
        let length = text.len() as i64;
        let position = |at: i64| if at < 0 { at + length + 1 } else { at };
        let (first, last) = (position(first).max(1), position(last).min(length));
        let part = if first <= last { &text[first as usize - 1..last as usize] } else { &[] };
        args.charge((part.len() / COPIED_BYTES_PER_INSTRUCTION) as u64)?;
        args.push(part)
    })?;
    wrap(lua, string, meter, "format", |args, native| {
        args.charge((args.string_bytes() / COPIED_BYTES_PER_INSTRUCTION) as u64)?;
        copying(args, native, plain_format)
    })?;
    add(lua, string, meter, "rep", |args| {
        let (text, count) = (args.text(1)?, usize::try_from(args.integer(2)?).unwrap_or(0));
        let bytes = text.len().saturating_mul(count);
        args.meter.charge_growth(bytes, bytes).map_err(stop)?;
        args.lua.collect_before(bytes);
        args.push(&text.repeat(if bytes == 0 { 0 } else { count })[..])
    })
}

/// The result of `string.format`, if the result is short and the format has only `%s`, `%d` and `%%`.
fn plain_format(args: &Arguments<'_>) -> Option<Vec<u8>> {
    let format = args.value(1).as_bytes().filter(|_| args.string_bytes() <= SHORT_RESULT_BYTES_MAX)?;
    let (mut bytes, mut values) = (format.iter(), args.all().skip(1));
    let mut result = Vec::with_capacity(BUFFER_BYTES);
    while let Some(&byte) = bytes.next() {
        if byte != b'%' {
            result.push(byte);
            continue;
        }
        match bytes.next()? {
            b'%' => result.push(b'%'),
            // C's `%s` may end a string at a NUL.
            b's' => push_text(&mut result, values.next().filter(|value| !has_nul(*value))?)?,
            b'd' => {
                let Value::Number(number) = values.next()? else { return None };
                push_integer(&mut result, as_integer(number)?);
            }
            _ => return None,
        }
    }
    Some(result)
}

fn has_nul(value: Value<'_>) -> bool {
    value.as_bytes().is_some_and(|text| text.contains(&0))
}

/// The result of `table.concat` without a range, if the result is short.
fn plain_concat(args: &Arguments<'_>) -> Option<Vec<u8>> {
    let list = args.value(1).as_table().filter(|_| args.len() <= 2)?;
    let mut result = Vec::with_capacity(BUFFER_BYTES);
    let separator = if args.is_absent(2) { None } else { Some(args.value(2)) };
    if separator.is_some_and(|separator| separator.as_bytes().is_none()) {
        return None;
    }
    for at in 1..=list.len() {
        if let (2.., Some(separator)) = (at, separator) {
            push_text(&mut result, separator)?;
        }
        push_text(&mut result, list.at(&args.lua, at))?;
    }
    Some(result)
}

/// Appends a string or a finite number. `None` for another value, or if the result would no longer be short.
fn push_text(to: &mut Vec<u8>, value: Value<'_>) -> Option<()> {
    let room = SHORT_RESULT_BYTES_MAX.checked_sub(to.len())?;
    match value {
        Value::String(text) if text.as_bytes().len() <= room => to.extend_from_slice(text.as_bytes()),
        Value::Number(number) if number.is_finite() => numbers::push_general(to, number, LUA_DIGITS),
        _ => return None,
    }
    Some(())
}

/// Wraps the functions of `table` that take no callback.
pub(crate) fn wrap_table(lua: &Lua<'_>, table: Table<'_>, meter: &Rc<Meter>) -> Result<()> {
    wrap(lua, table, meter, "concat", |args, native| {
        if let Value::Table(list) = args.value(1) {
            let length = list.len() as i64;
            let (first, last) = (c_int(args, 3)?.unwrap_or(1), c_int(args, 4)?.unwrap_or(length));
            // `table.concat` fails at the first absent element, however far the range goes.
            args.charge((last - first + 1).clamp(0, length) as u64)?;
        }
        copying(args, native, plain_concat)
    })?;
    wrap(lua, table, meter, "insert", |args, native| {
        if let (2, Value::Table(list)) = (args.len(), args.value(1)) {
            return list.set_at(&args.lua, list.len() + 1, args.value(2));
        }
        if let (3, Value::Table(list)) = (args.len(), args.value(1))
            && let Some(position) = c_int(args, 2)?
        {
            shift(args, list.len() as i64 + 1 - position)?;
        }
        forward(args, native)
    })?;
    wrap(lua, table, meter, "remove", |args, native| {
        if let (Value::Table(list), Some(position @ 1..)) = (args.value(1), c_int(args, 2)?) {
            shift(args, list.len() as i64 - position)?;
        }
        forward(args, native)
    })?;
    wrap(lua, table, meter, "maxn", |args, native| {
        if let Value::Table(entries) = args.value(1) {
            entries.pairs(&args.lua).try_for_each(|_| args.charge(1))?;
        }
        forward(args, native)
    })
}

/// Wraps the functions of `table` that take a callback. The instruction hook can interrupt them only inside
/// the callback, so the callback must be a Lua function. `prelude` has the prelude's functions.
pub(crate) fn wrap_callbacks(
    lua: &Lua<'_>,
    table: Table<'_>,
    meter: &Rc<Meter>,
    prelude: Table<'_>,
) -> Result<()> {
    let by_bytes = lua.root(metered(lua, meter, "sort", |args| {
        args.push(compare(args.meter, &args.text(1)?, &args.text(2)?)? == Ordering::Less)
    })?)?;
    let (less, hooked) = (lua.root(prelude.field(lua, "less")?)?, lua.root(prelude.field(lua, "hooked")?)?);
    for name in ["sort", "foreach", "foreachi"] {
        wrap(lua, table, meter, name, move |args, native| {
            let (Value::Table(list), callback) = (args.value(1), args.value(2)) else {
                return forward(args, native);
            };
            if !(matches!(callback, Value::Function(_)) || callback.is_nil() && name == "sort") {
                // The original raises the error.
                return forward(args, native);
            }
            args.push(args.lua.get(native))?;
            args.push(list)?;
            match callback {
                Value::Function(function) if function.is_native() => {
                    args.push(args.lua.get(hooked))?;
                    args.push(function)?;
                    call_or_rethrow(&mut args.lua, 2)?;
                }
                Value::Function(function) => args.push(function)?,
                _ => {
                    let order = default_order(args, list, less, by_bytes)?;
                    args.push(order.map_or(Value::Nil, |order| args.lua.get(order)))?;
                }
            }
            call_with_callback(&mut args.lua)
        })?;
    }
    Ok(())
}

/// The comparator that replaces `<`, or `None` if the sort is short enough to be charged in advance. `less`
/// is the operator as a Lua function, and `by_bytes` compares two strings and charges for their bytes.
fn default_order(args: &Arguments<'_>, list: Table<'_>, less: Root, by_bytes: Root) -> Result<Option<Root>> {
    let length = list.len();
    let (mut strings, mut longest) = (0, 0);
    while strings < length
        && let Value::String(text) = list.at(&args.lua, strings + 1)
    {
        args.charge(1)?;
        strings += 1;
        longest = longest.max(text.as_bytes().len());
    }
    if strings == length && longest > SHORT_STRING_BYTES_MAX {
        return Ok(Some(by_bytes));
    }
    let length_max = if args.meter.short_scripts { SHORT_SCRIPT_SORT_MAX } else { UNINTERRUPTED_SORT_MAX };
    if length > length_max || (0 < strings && strings < length) {
        return Ok(Some(less));
    }
    args.charge(length as u64 * u64::from(length.max(1).ilog2()) * 2)?;
    Ok(None)
}

/// Calls the pushed C function with the pushed table and callback. Passes on an error as the script would
/// have seen it without the wrapper.
fn call_with_callback(lua: &mut Lua<'_>) -> Result<()> {
    if lua.call(0, None) {
        return Ok(());
    }
    let raised = lua.pop();
    let message = raised.as_bytes().unwrap_or_default();
    if message == b"invalid order function for sorting" {
        return Err(raise(message));
    }
    if message.starts_with(b"prelude:")
        && let Some(space) = message.iter().position(|byte| *byte == b' ')
    {
        return Err(ScriptError::Text(message[space + 1..].to_vec()).into());
    }
    Err(rethrow(lua, raised))
}

/// `tonumber`, charged for the length of its string.
pub(crate) fn tonumber<'l>(lua: &'l Lua<'_>, meter: &Rc<Meter>) -> Result<Function<'l>> {
    let native = lua.root(lua.globals().field(lua, "tonumber")?)?;
    metered(lua, meter, "tonumber", move |args| {
        args.charge_bytes(args.string_bytes())?;
        if args.len() != 1 {
            return forward(args, native);
        }
        let number = match args.value(1).as_bytes().and_then(numbers::parse_digits) {
            None => args.lua.coerce_number(args.value(1))?,
            number => number,
        };
        args.push(number.map_or(Value::Nil, Value::Number))
    })
}

/// Charges the instruction budget for the source and the name that `loadstring` is about to compile.
pub(crate) fn before_compiling<'l>(lua: &'l Lua<'_>, meter: &Rc<Meter>) -> Result<Function<'l>> {
    metered(lua, meter, "loadstring", |args| {
        let bytes = args.text(1)?.len();
        args.check(bytes <= SOURCE_BYTES_MAX, 1, "too long to be compiled")?;
        args.charge(VALUE_COST + args.meter.compile_cost(bytes))?;
        args.charge_bytes(args.string_bytes())
    })
}

/// Replaces Lua's `unpack`, whose count of results overflows an `int` on a wide range (CVE-2025-46817).
pub(crate) fn unpack<'l>(lua: &'l Lua<'_>, meter: &Rc<Meter>) -> Result<Function<'l>> {
    metered(lua, meter, "unpack", |args| {
        let list = args.table(1)?;
        let index = |at: usize, default: i64| match args.is_absent(at) {
            true => Ok(default),
            false => args.number(at).map(as_c_int),
        };
        let (first, last) = (index(2, 1)?, index(3, list.len() as i64)?);
        let count = (last - first + 1).max(0);
        if count + args.len().min(3) as i64 > STACK_SLOTS_MAX {
            return Err(raise("too many results to unpack"));
        }
        args.charge(count as u64)?;
        (first..=last).try_for_each(|at| match usize::try_from(at) {
            Ok(at) => args.push(list.at(&args.lua, at)),
            Err(_) => args.push(list.get(&args.lua, Value::Number(at as f64))),
        })
    })
}

/// Replaces the function `name` of `library` by `wrapper`, which gets the arguments and the original.
fn wrap(
    lua: &Lua<'_>,
    library: Table<'_>,
    meter: &Rc<Meter>,
    name: &'static str,
    wrapper: impl Fn(&mut Arguments<'_>, Root) -> Result<()> + 'static,
) -> Result<()> {
    let native = lua.root(library.field(lua, name)?)?;
    add(lua, library, meter, name, move |args| wrapper(args, native))
}

/// Calls a function that builds its result by copying strings, unless `shortcut` finds the same result
/// sooner. Charges the script's instruction budget for the result's length. The length isn't known in
/// advance, but the memory limit bounds it.
fn copying(
    args: &mut Arguments<'_>,
    native: Root,
    shortcut: impl Fn(&Arguments<'_>) -> Option<Vec<u8>>,
) -> Result<()> {
    match shortcut(args) {
        Some(result) => args.push(&result[..])?,
        None => forward(args, native)?,
    }
    args.charge((result_bytes(args) / COPIED_BYTES_PER_INSTRUCTION) as u64)
}

/// The length of the string that is the first result.
fn result_bytes(args: &Arguments<'_>) -> usize {
    args.lua.pushed(0).as_bytes().map_or(0, <[u8]>::len)
}

/// Charges the script's instruction budget for moving `count` elements by one place.
fn shift(args: &Arguments<'_>, count: i64) -> Result<()> {
    args.check(count <= SHIFT_MAX, 2, "position out of bounds")?;
    args.charge((count.max(0) / MOVES_PER_INSTRUCTION) as u64)
}

/// The argument at `at` as the C code will read it, or `None` if the argument isn't a number.
fn c_int(args: &Arguments<'_>, at: usize) -> Result<Option<i64>> {
    Ok(match args.value(at) {
        Value::Number(number) => Some(as_c_int(number)),
        value @ Value::String(text) => {
            args.charge_bytes(text.as_bytes().len())?;
            args.lua.coerce_number(value)?.map(as_c_int)
        }
        _ => None,
    })
}

fn as_c_int(number: f64) -> i64 {
    i64::from(numbers::truncated(number) as i32)
}

/// Calls a C function that takes no callback, with the wrapper's arguments. Its results become the wrapper's.
fn forward(args: &mut Arguments<'_>, native: Root) -> Result<()> {
    args.push(args.lua.get(native))?;
    args.all().try_for_each(|value| args.push(value))?;
    if args.lua.call(0, None) {
        return Ok(());
    }
    let raised = args.lua.pop();
    let error = rethrow(&args.lua, raised);
    let (ScriptError::Stashed, Some(message)) = (&*error, raised.as_bytes()) else { return Err(error) };
    let message = String::from_utf8_lossy(message);
    Err(raise(with_callee_name(&args.lua, &message).as_deref().unwrap_or(&message)))
}

/// Rewrites an error about an argument as Lua words it for a direct call: with the name by which the script
/// called the wrapper, and without counting `self`.
fn with_callee_name(lua: &Lua<'_>, message: &str) -> Option<String> {
    let (position, reason) = message.strip_prefix("bad argument #")?.split_once(" to '?' ")?;
    let wrapper = lua.activation(0)?;
    let name = wrapper.name?;
    Some(match position.parse::<usize>().ok()?.checked_sub(usize::from(wrapper.is_method))? {
        0 => format!("calling '{name}' on bad self {reason}"),
        position => format!("bad argument #{position} to '{name}' {reason}"),
    })
}
