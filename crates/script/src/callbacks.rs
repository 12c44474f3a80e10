//! The reuse of a function's callback, which spares running the function's library again for each call.
//!
//! Every call must see the library's variables as the library's code left them. A callback reaches these
//! variables only through upvalues: its own, and those of the functions in them. So a callback is reused only
//! if none of these upvalues holds a table that can change, and only as long as each upvalue keeps its value.
//! A *snapshot* lists the upvalues with their values, and is compared with them after each call.
//!
//! Invariant: nothing that a call can observe or is charged for depends on whether its callback was reused.

use crate::error::Result;
use crate::lua::{Function, Lua, Table, Value};

/// The most upvalues in a snapshot. The bound limits the uncharged work of taking and comparing it.
const UPVALUES_MAX: usize = 256;

/// The most bytes of strings in a snapshot. They stay in the heap, where no call's memory limit counts them.
const STRING_BYTES_MAX: usize = 64 << 10;

/// A Lua array: a callback, the instructions that its library was charged, the number of upvalues, and then
/// for each upvalue its function, its position in that function, and its value.
#[derive(Clone, Copy)]
pub(crate) struct Snapshot<'l>(pub Table<'l>);

/// The number of elements before the first upvalue.
const HEADER_LENGTH: usize = 3;

impl<'l> Snapshot<'l> {
    /// The snapshot of a callback that was just registered, or `None` if the callback can't be reused.
    pub fn take(
        lua: &'l Lua<'_>,
        callback: Function<'l>,
        instructions: u64,
        is_read_only: impl Fn(Table<'_>) -> bool,
    ) -> Result<Option<Self>> {
        let (mut functions, mut upvalues) = (vec![callback], Vec::new());
        let (mut visited, mut string_bytes) = (0, 0);
        while let Some(&function) = functions.get(visited) {
            visited += 1;
            for at in 1..=u8::MAX {
                let Some(value) = function.upvalue(lua, at)? else { break };
                match value {
                    Value::Table(table) if !is_read_only(table) => return Ok(None),
                    Value::Thread(_) => return Ok(None),
                    Value::Function(inner) if !functions.contains(&inner) => functions.push(inner),
                    Value::String(text) => string_bytes += text.as_bytes().len(),
                    _ => {}
                }
                upvalues.push([Value::Function(function), Value::Number(at.into()), value]);
            }
            if upvalues.len() > UPVALUES_MAX || string_bytes > STRING_BYTES_MAX {
                return Ok(None);
            }
        }
        let header: [_; HEADER_LENGTH] = [
            Value::Function(callback),
            Value::Number(instructions as f64),
            Value::Number(upvalues.len() as f64),
        ];
        let table = lua.new_table(HEADER_LENGTH + upvalues.as_flattened().len(), 0)?;
        for (at, value) in (1..).zip(header.iter().chain(upvalues.as_flattened())) {
            table.set_at(lua, at, *value)?;
        }
        Ok(Some(Self(table)))
    }

    /// The callback.
    pub fn callback(self, lua: &'l Lua<'_>) -> Value<'l> {
        self.0.at(lua, 1)
    }

    /// The instructions that running the library has cost.
    pub fn instructions(self, lua: &Lua<'_>) -> u64 {
        self.number(lua, 2) as u64
    }

    /// True if every upvalue still has its value.
    pub fn is_current(self, lua: &Lua<'_>) -> Result<bool> {
        for first in (HEADER_LENGTH + 1..).step_by(3).take(self.number(lua, 3) as usize) {
            let Value::Function(function) = self.0.at(lua, first) else { return Ok(false) };
            let is_same = match (
                function.upvalue(lua, self.number(lua, first + 1) as u8)?,
                self.0.at(lua, first + 2),
            ) {
                // A script can tell zero from negative zero.
                (Some(Value::Number(number)), Value::Number(old)) => number.to_bits() == old.to_bits(),
                (value, old) => value == Some(old),
            };
            if !is_same {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn number(self, lua: &Lua<'_>, at: usize) -> f64 {
        let Value::Number(number) = self.0.at(lua, at) else {
            unreachable!("no script can reach a snapshot")
        };
        number
    }
}
