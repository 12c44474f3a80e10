//! Conversion of a script's result to a reply, by the rules that Redis documents for RESP2 and RESP3.

use crate::error::stop;
use crate::limits::Meter;
use crate::numbers::truncated;
use mlua::{Table, Value};
use resp::{Protocol, Writer};

/// The maximum nesting depth of a table converted to a reply. It also ends the conversion of a cyclic table.
const DEPTH_MAX: usize = 1000;

/// The cost, in instructions, of finding a table's reply type.
const TABLE_COST: u64 = 100;

/// Encodes a script's return value as a reply.
pub(crate) struct ReplyEncoder<'a> {
    /// The budget that the conversion is charged to.
    pub meter: &'a Meter,
    /// The version that the script chose with `redis.setresp`. It determines how booleans are encoded.
    pub script_protocol: Protocol,
}

impl ReplyEncoder<'_> {
    /// Appends the reply for `value`.
    pub fn write(&self, value: &Value, to: &mut Vec<u8>, protocol: Protocol) -> mlua::Result<()> {
        self.write_at(value, to, protocol, DEPTH_MAX)
    }

    fn write_at(
        &self,
        value: &Value,
        to: &mut Vec<u8>,
        protocol: Protocol,
        depth: usize,
    ) -> mlua::Result<()> {
        self.meter.charge_value().map_err(stop)?;
        let before = to.len();
        let mut writer = Writer::new(to, protocol);
        match value {
            _ if depth == 0 => writer.error("ERR reached lua stack limit"),
            Value::String(text) => {
                let text = text.as_bytes();
                self.meter.charge_growth(before + text.len(), text.len()).map_err(stop)?;
                writer.bulk(&text);
                return Ok(());
            }
            Value::Boolean(boolean) if self.script_protocol == Protocol::Resp3 => writer.bool(*boolean),
            Value::Boolean(true) => writer.integer(1),
            Value::Integer(number) => writer.integer(*number),
            Value::Number(number) => writer.integer(truncated(*number)),
            Value::Table(table) => {
                self.meter.charge(TABLE_COST).map_err(stop)?;
                self.meter.check_depth(DEPTH_MAX - depth).map_err(stop)?;
                if !write_tagged(table, &mut writer)? {
                    return self.write_collection(table, to, protocol, depth - 1);
                }
            }
            _ => writer.null(),
        }
        self.meter.charge_growth(to.len(), to.len() - before).map_err(stop)
    }

    /// Writes a map, a set or an array.
    fn write_collection(
        &self,
        table: &Table,
        to: &mut Vec<u8>,
        protocol: Protocol,
        depth: usize,
    ) -> mlua::Result<()> {
        // Iterate twice instead of collecting: Rust can hold only a limited number of Lua values.
        if let Value::Table(map) = table.raw_get("map")? {
            Writer::new(to, protocol).map(self.count(&map)?);
            for pair in map.pairs::<Value, Value>() {
                let (key, value) = pair?;
                self.write_at(&key, to, protocol, depth)?;
                self.write_at(&value, to, protocol, depth)?;
            }
        } else if let Value::Table(set) = table.raw_get("set")? {
            Writer::new(to, protocol).set(self.count(&set)?);
            for pair in set.pairs::<Value, Value>() {
                self.write_at(&pair?.0, to, protocol, depth)?;
            }
        } else {
            let (mut count, mut bytes) = (0, 0);
            loop {
                match table.raw_get::<Value>(count + 1)? {
                    Value::Nil => break,
                    Value::String(text) => bytes += text.as_bytes().len(),
                    _ => {}
                }
                self.meter.charge(1).map_err(stop)?;
                count += 1;
            }
            self.meter.check_size(to.len() + bytes).map_err(stop)?;
            let mut writer = Writer::new(to, protocol);
            writer.reserve_strings(count, bytes);
            writer.array(count);
            for at in 1..=count {
                self.write_at(&table.raw_get::<Value>(at)?, to, protocol, depth)?;
            }
        }
        Ok(())
    }

    fn count(&self, table: &Table) -> mlua::Result<usize> {
        let mut count = 0;
        for pair in table.pairs::<Value, Value>() {
            pair?;
            self.meter.charge(1).map_err(stop)?;
            count += 1;
        }
        Ok(count)
    }
}

/// Writes a table tagged `err`, `ok`, `double`, `big_number` or `verbatim_string`. Returns false for any
/// other table.
fn write_tagged(table: &Table, writer: &mut Writer<'_>) -> mlua::Result<bool> {
    if let Value::String(error) = table.raw_get("err")? {
        writer.error(error.to_string_lossy());
        return Ok(true);
    }
    if let Value::String(status) = table.raw_get("ok")? {
        writer.raw(b"+");
        writer.raw(&one_line(&status.as_bytes()));
        writer.raw(b"\r\n");
        return Ok(true);
    }
    match table.raw_get("double")? {
        Value::Number(number) => {
            writer.double(number);
            return Ok(true);
        }
        Value::Integer(number) => {
            // The integer came from a Lua number, so the conversion is exact.
            writer.double(number as f64);
            return Ok(true);
        }
        _ => {}
    }
    if let Value::String(digits) = table.raw_get("big_number")? {
        writer.big_number(&String::from_utf8_lossy(&one_line(&digits.as_bytes())));
        return Ok(true);
    }
    if let Value::Table(verbatim) = table.raw_get("verbatim_string")?
        && let (Value::String(format), Value::String(text)) =
            (verbatim.raw_get("format")?, verbatim.raw_get("string")?)
    {
        let mut kind = *b"   ";
        for (to, from) in kind.iter_mut().zip(format.as_bytes().iter()) {
            *to = *from;
        }
        writer.verbatim(kind, &text.as_bytes());
        return Ok(true);
    }
    Ok(false)
}

/// Replaces CR and LF with spaces.
fn one_line(text: &[u8]) -> Vec<u8> {
    text.iter().map(|byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { *byte }).collect()
}
