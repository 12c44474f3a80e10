//! The Lua libraries that Redis provides to scripts. Their behaviour and errors match Redis's C libraries,
//! but they are reimplemented so that their work is metered.

/// `bit`: 32-bit operations.
pub(crate) mod bits;
/// `cjson`: JSON.
pub(crate) mod json;
/// `cmsgpack`: MessagePack.
pub(crate) mod msgpack;
/// Metered wrappers of Lua's own C functions.
pub(crate) mod natives;
/// Lua's string patterns.
pub(crate) mod patterns;
/// `struct`: binary records.
pub(crate) mod structs;

use crate::error::{Result, stop};
use crate::limits::{COPIED_BYTES_PER_INSTRUCTION, Meter};
use std::cmp::Ordering;

/// How many values a function may return at once: more don't fit on Lua's stack.
pub(crate) const VALUES_MAX: usize = 7000;

/// The initial capacity of a buffer in which a string is built. Most strings never outgrow it.
const BUFFER_BYTES: usize = 256;

/// Compares two strings bytewise. The bytes up to the first difference count against the instruction budget.
fn compare(meter: &Meter, left: &[u8], right: &[u8]) -> Result<Ordering> {
    let blocks = left.chunks(COPIED_BYTES_PER_INSTRUCTION).zip(right.chunks(COPIED_BYTES_PER_INSTRUCTION));
    for (left, right) in blocks {
        meter.charge(1).map_err(stop)?;
        if left != right {
            return Ok(left.cmp(right));
        }
    }
    Ok(left.len().cmp(&right.len()))
}
