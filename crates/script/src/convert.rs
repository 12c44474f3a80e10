//! Conversion of a script's result to a reply, by the rules that Redis documents for RESP2 and RESP3.

use crate::error::{Result, stop};
use crate::limits::Meter;
use crate::lua::{Lua, Table, Value};
use crate::numbers::truncated;
use resp::{Protocol, Writer};

/// The maximum nesting depth of a table converted to a reply. It also ends the conversion of a cyclic table.
const DEPTH_MAX: usize = 1000;

/// The cost, in instructions, of finding a table's reply type.
const TABLE_COST: u64 = 100;

/// Encodes a script's return value as a reply.
pub(crate) struct ReplyEncoder<'a> {
    /// The frame that holds the value.
    pub lua: &'a Lua<'a>,
    /// The budget that the conversion is charged to.
    pub meter: &'a Meter,
    /// The version that the script chose with `redis.setresp`. It determines how booleans are encoded.
    pub script_protocol: Protocol,
}

impl ReplyEncoder<'_> {
    /// Appends the reply for `value`.
    pub fn write(&self, value: Value<'_>, to: &mut Vec<u8>, protocol: Protocol) -> Result<()> {
        self.write_at(value, to, protocol, DEPTH_MAX)
    }

    fn write_at(&self, value: Value<'_>, to: &mut Vec<u8>, protocol: Protocol, depth: usize) -> Result<()> {
        self.meter.charge_value().map_err(stop)?;
        let before = to.len();
        let mut writer = Writer::new(to, protocol);
        match value {
            _ if depth == 0 => writer.error("ERR reached lua stack limit"),
            Value::String(text) => {
                let text = text.as_bytes();
                self.meter.charge_growth(before + text.len(), text.len()).map_err(stop)?;
                writer.bulk(text);
                return Ok(());
            }
            Value::Boolean(boolean) if self.script_protocol == Protocol::Resp3 => writer.bool(boolean),
            Value::Boolean(true) => writer.integer(1),
            Value::Number(number) => writer.integer(truncated(number)),
            Value::Table(table) => {
                self.meter.charge(TABLE_COST).map_err(stop)?;
                self.meter.check_depth(DEPTH_MAX - depth).map_err(stop)?;
                if !write_tagged(self.lua, table, &mut writer)? {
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
        table: Table<'_>,
        to: &mut Vec<u8>,
        protocol: Protocol,
        depth: usize,
    ) -> Result<()> {
        let lua = self.lua;
        if let Value::Table(map) = table.field(lua, "map")? {
            Writer::new(to, protocol).map(self.count(map)?);
            for (key, value) in map.pairs(lua) {
                self.write_at(key, to, protocol, depth)?;
                self.write_at(value, to, protocol, depth)?;
            }
        } else if let Value::Table(set) = table.field(lua, "set")? {
            Writer::new(to, protocol).set(self.count(set)?);
            for (member, _) in set.pairs(lua) {
                self.write_at(member, to, protocol, depth)?;
            }
        } else {
            let (mut count, mut bytes) = (0, 0);
            loop {
                match table.at(lua, count + 1) {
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
                self.write_at(table.at(lua, at), to, protocol, depth)?;
            }
        }
        Ok(())
    }

    fn count(&self, table: Table<'_>) -> Result<usize> {
        let mut count = 0;
        for _ in table.pairs(self.lua) {
            self.meter.charge(1).map_err(stop)?;
            count += 1;
        }
        Ok(count)
    }
}

/// Writes a table tagged `err`, `ok`, `double`, `big_number` or `verbatim_string`. Returns false for any
/// other table.
fn write_tagged(lua: &Lua<'_>, table: Table<'_>, writer: &mut Writer<'_>) -> Result<bool> {
    if let Value::String(error) = table.field(lua, "err")? {
        writer.error(String::from_utf8_lossy(error.as_bytes()));
        return Ok(true);
    }
    if let Value::String(status) = table.field(lua, "ok")? {
        writer.raw(b"+");
        writer.raw(&one_line(status.as_bytes()));
        writer.raw(b"\r\n");
        return Ok(true);
    }
    if let Value::Number(number) = table.field(lua, "double")? {
        writer.double(number);
        return Ok(true);
    }
    if let Value::String(digits) = table.field(lua, "big_number")? {
        writer.big_number(&String::from_utf8_lossy(&one_line(digits.as_bytes())));
        return Ok(true);
    }
    if let Value::Table(verbatim) = table.field(lua, "verbatim_string")?
        && let (Value::String(format), Value::String(text)) =
            (verbatim.field(lua, "format")?, verbatim.field(lua, "string")?)
    {
        let mut kind = *b"   ";
        for (to, from) in kind.iter_mut().zip(format.as_bytes().iter()) {
            *to = *from;
        }
        writer.verbatim(kind, text.as_bytes());
        return Ok(true);
    }
    Ok(false)
}

/// Replaces CR and LF with spaces.
fn one_line(text: &[u8]) -> Vec<u8> {
    text.iter().map(|byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { *byte }).collect()
}
