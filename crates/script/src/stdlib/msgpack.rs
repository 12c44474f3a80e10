//! `cmsgpack`: MessagePack.

use crate::arguments::{Arguments, add, metered};
use crate::error::{Result, raise, stop};
use crate::limits::{HEAP_BYTES_PER_INPUT_BYTE, Meter};
use crate::lua::{Lua, Table, Value};
use crate::numbers::as_integer;
use crate::stdlib::{BUFFER_BYTES, VALUES_MAX};
use smallvec::SmallVec;
use std::rc::Rc;

/// The maximum depth of packed tables. Deeper tables are packed as nil.
const DEPTH_MAX: usize = 16;

/// The maximum nesting depth when unpacking.
const UNPACK_DEPTH_MAX: usize = 1000;

/// The table `cmsgpack`.
pub(crate) fn table<'l>(lua: &'l Lua<'_>, meter: &Rc<Meter>) -> Result<Table<'l>> {
    let library = lua.new_table(0, 0)?;
    add(lua, library, meter, "pack", pack)?;
    for (name, kind) in [("unpack", Kind::All), ("unpack_one", Kind::One), ("unpack_limit", Kind::Limit)] {
        let function = metered(lua, meter, name, move |args| {
            let (limit, offset) = match kind {
                Kind::All => (0, 0),
                Kind::One => (1, args.integer_or(2, 0)?),
                Kind::Limit => (args.integer(2)?, args.integer_or(3, 0)?),
            };
            unpack(args, limit, offset)
        })?;
        library.set(lua, name, function)?;
    }
    library.set(lua, "_NAME", "cmsgpack")?;
    library.set(lua, "_VERSION", "lua-cmsgpack 0.4.0")?;
    library.set(lua, "_COPYRIGHT", "Copyright (C) 2012, Salvatore Sanfilippo")?;
    library.set(lua, "_DESCRIPTION", "MessagePack C implementation for Lua")?;
    Ok(library)
}

#[derive(Clone, Copy)]
enum Kind {
    All,
    One,
    Limit,
}

/// Packs one value, as a partial result for another run.
pub(crate) fn pack_value(lua: &Lua<'_>, meter: &Meter, value: Value<'_>, to: &mut Vec<u8>) -> Result<()> {
    push(lua, meter, value, 0, to)
}

/// The value that [`pack_value`] has written.
pub(crate) fn unpack_value<'a>(lua: &'a Lua<'_>, meter: &'a Meter, bytes: &'a [u8]) -> Result<Value<'a>> {
    Cursor { lua, meter, left: bytes }.value(UNPACK_DEPTH_MAX)
}

fn pack(args: &mut Arguments<'_>) -> Result<()> {
    if args.len() == 0 {
        return Err(args.bad_argument(0, "MessagePack pack needs input."));
    }
    let mut packed = Vec::with_capacity(BUFFER_BYTES);
    for value in args.all() {
        push(&args.lua, args.meter, value, 0, &mut packed)?;
    }
    args.push(&packed[..])
}

fn push(lua: &Lua<'_>, meter: &Meter, value: Value<'_>, depth: usize, to: &mut Vec<u8>) -> Result<()> {
    meter.charge_value().map_err(stop)?;
    meter.check_size(to.len()).map_err(stop)?;
    match value {
        Value::String(text) => {
            let text = text.as_bytes();
            push_length(to, text.len(), [0xa0, 31, 0xd9, 0xda, 0xdb]);
            meter.charge_growth(to.len() + text.len(), text.len()).map_err(stop)?;
            to.extend_from_slice(text);
        }
        Value::Boolean(boolean) => to.push(if boolean { 0xc3 } else { 0xc2 }),
        Value::Number(number) => push_number(to, number),
        Value::Table(table) if depth < DEPTH_MAX => push_table(lua, meter, table, depth, to)?,
        _ => to.push(0xc0),
    }
    Ok(())
}

fn push_table(lua: &Lua<'_>, meter: &Meter, table: Table<'_>, depth: usize, to: &mut Vec<u8>) -> Result<()> {
    let (mut is_array, mut highest, mut count) = (true, 0.0f64, 0);
    for (key, _) in table.pairs(lua) {
        match key {
            Value::Number(number) if as_integer(number) > Some(0) => highest = highest.max(number),
            _ => is_array = false,
        }
        meter.charge(1).map_err(stop)?;
        count += 1;
    }
    if is_array && highest == count as f64 {
        push_length(to, count, [0x90, 15, 0, 0xdc, 0xdd]);
        for at in 1..=count {
            push(lua, meter, table.at(lua, at), depth + 1, to)?;
        }
    } else {
        push_length(to, count, [0x80, 15, 0, 0xde, 0xdf]);
        for (key, value) in table.pairs(lua) {
            push(lua, meter, key, depth + 1, to)?;
            push(lua, meter, value, depth + 1, to)?;
        }
    }
    Ok(())
}

/// Writes a length in its shortest form: within the tag byte up to `bound`, or else in one, two or four bytes
/// after a tag. `one` is 0 for types without a one-byte form.
fn push_length(to: &mut Vec<u8>, length: usize, [within, bound, one, two, four]: [u8; 5]) {
    if length <= usize::from(bound) {
        to.push(within | length as u8);
    } else if one != 0 && length <= 0xff {
        to.extend([one, length as u8]);
    } else if length <= 0xffff {
        to.push(two);
        to.extend((length as u16).to_be_bytes());
    } else {
        to.push(four);
        to.extend((length as u32).to_be_bytes());
    }
}

fn push_number(to: &mut Vec<u8>, number: f64) {
    // Adding zero turns a negative zero into zero.
    if let Some(integer) = as_integer(number + 0.0) {
        push_integer(to, integer);
    } else if f64::from(number as f32) == number {
        to.push(0xca);
        to.extend((number as f32).to_be_bytes());
    } else {
        to.push(0xcb);
        to.extend(number.to_be_bytes());
    }
}

fn push_integer(to: &mut Vec<u8>, number: i64) {
    let (first, bytes) = match number {
        -32..=127 => return to.push(number as u8),
        128..=0xff => (0xcc, 1),
        0x100..=0xffff => (0xcd, 2),
        0x1_0000..=0xffff_ffff => (0xce, 4),
        0x1_0000_0000.. => (0xcf, 8),
        -128..=-33 => (0xd0, 1),
        -32_768..=-129 => (0xd1, 2),
        -2_147_483_648..=-32_769 => (0xd2, 4),
        ..=-2_147_483_649 => (0xd3, 8),
    };
    to.push(first);
    to.extend_from_slice(&number.to_be_bytes()[8 - bytes..]);
}

/// The decoder's remaining input.
struct Cursor<'a> {
    lua: &'a Lua<'a>,
    meter: &'a Meter,
    left: &'a [u8],
}

impl<'a> Cursor<'a> {
    fn take(&mut self, count: usize) -> Result<&'a [u8]> {
        let Some((taken, left)) = self.left.split_at_checked(count) else {
            return Err(raise("Missing bytes in input."));
        };
        self.left = left;
        Ok(taken)
    }

    fn unsigned(&mut self, bytes: usize) -> Result<u64> {
        Ok(self.take(bytes)?.iter().fold(0, |number, byte| (number << 8) | u64::from(*byte)))
    }

    fn signed(&mut self, bytes: usize) -> Result<i64> {
        let unused = 64 - 8 * bytes as u32;
        Ok((self.unsigned(bytes)? << unused).cast_signed() >> unused)
    }

    fn text(&mut self, length: u64) -> Result<Value<'a>> {
        let bytes = self.take(length as usize)?;
        self.meter.charge_growth(bytes.len(), bytes.len()).map_err(stop)?;
        self.lua.string(bytes)
    }

    fn array(&mut self, length: u64, depth: usize) -> Result<Value<'a>> {
        let table = self.lua.new_table(0, 0)?;
        for at in 1..=length {
            let value = self.value(depth)?;
            table.set_at(self.lua, at as usize, value)?;
        }
        Ok(Value::Table(table))
    }

    fn map(&mut self, length: u64, depth: usize) -> Result<Value<'a>> {
        let table = self.lua.new_table(0, 0)?;
        for _ in 0..length {
            let (key, value) = (self.value(depth)?, self.value(depth)?);
            match &key {
                Value::Nil => return Err(raise("table index is nil")),
                Value::Number(number) if number.is_nan() => {
                    return Err(raise("table index is NaN"));
                }
                _ => table.set(self.lua, key, value)?,
            }
        }
        Ok(Value::Table(table))
    }

    fn value(&mut self, depth: usize) -> Result<Value<'a>> {
        self.meter.charge_value().map_err(stop)?;
        self.meter.check_depth(UNPACK_DEPTH_MAX - depth).map_err(stop)?;
        let Some(depth) = depth.checked_sub(1) else {
            return Err(raise("too many nested values in input."));
        };
        let first = self.take(1)?[0];
        Ok(match first {
            0x00..=0x7f => Value::Number(f64::from(first)),
            0xe0..=0xff => Value::Number(f64::from(first.cast_signed())),
            0xa0..=0xbf => self.text(u64::from(first & 0x1f))?,
            0x90..=0x9f => self.array(u64::from(first & 0xf), depth)?,
            0x80..=0x8f => self.map(u64::from(first & 0xf), depth)?,
            0xc0 => Value::Nil,
            0xc2 => Value::Boolean(false),
            0xc3 => Value::Boolean(true),
            0xca => Value::Number(f64::from(f32::from_bits(self.unsigned(4)? as u32))),
            0xcb => Value::Number(f64::from_bits(self.unsigned(8)?)),
            0xcc => Value::Number(self.unsigned(1)? as f64),
            0xcd => Value::Number(self.unsigned(2)? as f64),
            0xce => Value::Number(self.unsigned(4)? as f64),
            0xcf => Value::Number(self.unsigned(8)? as f64),
            0xd0 => Value::Number(self.signed(1)? as f64),
            0xd1 => Value::Number(self.signed(2)? as f64),
            0xd2 => Value::Number(self.signed(4)? as f64),
            0xd3 => Value::Number(self.signed(8)? as f64),
            0xd9 => {
                let length = self.unsigned(1)?;
                self.text(length)?
            }
            0xda => {
                let length = self.unsigned(2)?;
                self.text(length)?
            }
            0xdb => {
                let length = self.unsigned(4)?;
                self.text(length)?
            }
            0xdc => {
                let length = self.unsigned(2)?;
                self.array(length, depth)?
            }
            0xdd => {
                let length = self.unsigned(4)?;
                self.array(length, depth)?
            }
            0xde => {
                let length = self.unsigned(2)?;
                self.map(length, depth)?
            }
            0xdf => {
                let length = self.unsigned(4)?;
                self.map(length, depth)?
            }
            _ => return Err(raise("Bad data format in input.")),
        })
    }
}

fn unpack(args: &mut Arguments<'_>, limit: i64, offset: i64) -> Result<()> {
    let input = args.text(1)?;
    let all = limit == 0 && offset == 0;
    if offset < 0 || limit < 0 {
        let length = input.len();
        let reason = format!("Invalid request to unpack with offset of {offset} and limit of {length}.");
        return Err(raise(reason));
    }
    let Some(rest) = input.get(offset as usize..) else {
        let reason = format!("Start offset {offset} greater than input length {}.", input.len());
        return Err(raise(reason));
    };
    let limit = if all { i64::MAX } else { limit };
    if all {
        // The input's length pays for the collection, even if the decoder fails at the first byte.
        args.charge_bytes(rest.len())?;
        args.lua.collect_before(rest.len() * HEAP_BYTES_PER_INPUT_BYTE);
    }
    let mut cursor = Cursor { lua: &args.lua, meter: args.meter, left: rest };
    let mut values = SmallVec::<_, 4>::new();
    while !cursor.left.is_empty() && (values.len() as i64) < limit {
        if values.len() >= VALUES_MAX {
            let reason =
                "stack overflow (too many return values at once; use unpack_one or unpack_limit instead.)";
            return Err(raise(reason));
        }
        values.push(cursor.value(UNPACK_DEPTH_MAX)?);
    }
    if !all {
        args.push(if cursor.left.is_empty() { -1 } else { (input.len() - cursor.left.len()) as i64 })?;
    }
    values.into_iter().try_for_each(|value| args.push(value))
}
