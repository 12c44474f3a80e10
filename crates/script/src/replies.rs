//! Conversion of a command's RESP reply to a Lua value, by the rules that Redis documents for RESP2 and
//! RESP3. The reply is read in place, without an intermediate copy.

use crate::error::{Error, Result, ScriptError, error_reply, error_table, stop};
use crate::limits::Meter;
use crate::lua::{Lua, Value};
use resp::Protocol;
use resp::number::parse_integer;

/// The maximum nesting depth of a reply.
const DEPTH_MAX: usize = 64;

/// Converts a reply. Null becomes `false` in RESP2 and nil in RESP3. An error reply is raised if `raises`,
/// and otherwise becomes a table with `err`.
pub(crate) fn to_lua<'a>(
    lua: &'a Lua<'_>,
    meter: &'a Meter,
    reply: &'a [u8],
    protocol: Protocol,
    raises: bool,
) -> Result<Value<'a>> {
    meter.charge_growth(reply.len(), reply.len()).map_err(stop)?;
    let mut reader = Reader { lua, meter, protocol, left: reply };
    match reply.first() {
        Some(b'-' | b'!') if raises => {
            let (kind, line) = reader.line()?;
            Err(ScriptError::Reply(reader.error(kind, line)?).into())
        }
        _ => reader.value(DEPTH_MAX),
    }
}

/// The unread part of a reply.
struct Reader<'a> {
    lua: &'a Lua<'a>,
    meter: &'a Meter,
    protocol: Protocol,
    left: &'a [u8],
}

impl<'a> Reader<'a> {
    fn value(&mut self, depth: usize) -> Result<Value<'a>> {
        self.meter.charge_value().map_err(stop)?;
        let depth = depth.checked_sub(1).ok_or_else(malformed)?;
        match self.line()? {
            // Lua 5.1 has only doubles.
            (b':', line) => Ok(Value::Number(parse_integer(line).ok_or_else(malformed)? as f64)),
            (b'_', _) | (b'$' | b'*', b"-1") => {
                Ok(if self.protocol == Protocol::Resp2 { Value::Boolean(false) } else { Value::Nil })
            }
            (b'$', line) => self.body(line).and_then(|body| self.text(body)),
            (b'+', line) => self.tagged("ok", self.text(line)?),
            (b'*' | b'>', line) => {
                let count = self.count(line)?;
                let table = self.lua.new_table(count, 0)?;
                for at in 1..=count {
                    table.set_at(self.lua, at, self.value(depth)?)?;
                }
                Ok(Value::Table(table))
            }
            (b'%', line) => self.entries("map", line, depth),
            (b'~', line) => self.entries("set", line, depth),
            (b'|', line) => {
                // Scripts don't see attributes.
                self.entries("map", line, depth)?;
                self.value(depth)
            }
            (kind, line) => self.rare_scalar(kind, line),
        }
    }

    #[cold]
    fn rare_scalar(&mut self, kind: u8, line: &'a [u8]) -> Result<Value<'a>> {
        match (kind, line) {
            (b'-' | b'!', _) => error_table(self.lua, &self.error(kind, line)?).map(Value::Table),
            (b'#', b"t" | b"f") => Ok(Value::Boolean(line == b"t")),
            (b',', _) => {
                let number = str::from_utf8(line).ok().and_then(|text| text.parse().ok());
                self.tagged("double", Value::Number(number.ok_or_else(malformed)?))
            }
            (b'(', _) => self.tagged("big_number", self.text(line)?),
            (b'=', _) => {
                let Some((format, [b':', text @ ..])) = self.body(line)?.split_at_checked(3) else {
                    return Err(malformed());
                };
                let verbatim = self.lua.new_table(0, 2)?;
                verbatim.set(self.lua, "string", self.text(text)?)?;
                verbatim.set(self.lua, "format", self.text(format)?)?;
                self.tagged("verbatim_string", Value::Table(verbatim))
            }
            _ => Err(malformed()),
        }
    }

    /// Reads a map or a set, as `tag` says.
    fn entries(&mut self, tag: &str, line: &[u8], depth: usize) -> Result<Value<'a>> {
        let count = self.count(line)?;
        let table = self.lua.new_table(0, count)?;
        for _ in 0..count {
            let key = self.value(depth)?;
            let value = if tag == "set" { Value::Boolean(true) } else { self.value(depth)? };
            // Lua forbids nil as a key.
            if !key.is_nil() {
                table.set(self.lua, key, value)?;
            }
        }
        self.tagged(tag, Value::Table(table))
    }

    /// The normalized text of a simple or bulk error.
    fn error(&mut self, kind: u8, line: &'a [u8]) -> Result<Vec<u8>> {
        let message = if kind == b'!' { self.body(line)? } else { line };
        Ok(error_reply(&[b"-", message].concat()))
    }

    /// The next line's type byte and its text.
    #[inline(always)]
    fn line(&mut self) -> Result<(u8, &'a [u8])> {
        let end = self.left.iter().position(|byte| *byte == b'\r').ok_or_else(malformed)?;
        let (kind, line) = self.take(end)?.split_first().ok_or_else(malformed)?;
        Ok((*kind, line))
    }

    fn body(&mut self, line: &[u8]) -> Result<&'a [u8]> {
        self.take(self.count(line)?)
    }

    /// Takes `length` bytes and the line end after them.
    #[inline(always)]
    fn take(&mut self, length: usize) -> Result<&'a [u8]> {
        let Some((taken, [b'\r', b'\n', left @ ..])) = self.left.split_at_checked(length) else {
            return Err(malformed());
        };
        self.left = left;
        Ok(taken)
    }

    /// A number of bytes or elements, which the rest of the reply must be able to hold.
    fn count(&self, line: &[u8]) -> Result<usize> {
        let count = parse_integer(line).and_then(|count| usize::try_from(count).ok());
        count.filter(|count| *count <= self.left.len()).ok_or_else(malformed)
    }

    fn text(&self, bytes: &[u8]) -> Result<Value<'a>> {
        self.lua.string(bytes)
    }

    fn tagged(&self, tag: &str, value: Value<'_>) -> Result<Value<'a>> {
        let table = self.lua.new_table(0, 1)?;
        table.set(self.lua, tag, value)?;
        Ok(Value::Table(table))
    }
}

#[cold]
fn malformed() -> Error {
    ScriptError::Reply(error_reply(b"the command's reply can't be shown to a script")).into()
}
