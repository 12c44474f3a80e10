//! The HyperLogLog string format: a header, then the registers in dense or sparse encoding.
//!
//! ```text
//! 0       4          5        8                        16
//! "HYLL"  encoding   zeros    cardinality, or unknown  registers
//! ```
//!
//! The encoding is 0 or 1. The cached cardinality is little-endian; the highest bit of its last byte marks it
//! as invalid.
//!
//! Dense (0): 16,384 registers of six bits, least significant bits first. Sparse (1): run-length encoded,
//! with runs that total 16,384 registers:
//!
//! ```text
//! 00nnnnnn             n+1 registers are zero
//! 01nnnnnn nnnnnnnn    n+1 registers are zero
//! 1vvvvvnn             n+1 registers are v+1
//! ```
//!
//! A sketch stays sparse until it would exceed [`SPARSE_BYTES_MAX`] or a register exceeds the largest value
//! of a run, and is dense from then on. Runs are split and merged exactly as in Redis, so equal histories
//! give equal bytes.

use super::registers::{self, Histogram, INDEX_BITS, PACKED_BYTES, REGISTERS, Registers, ZERO_REGISTERS};
use crate::error::Error;
use std::borrow::Cow;

/// The remaining hash bits, which determine the register's value.
pub(super) const HASH_BITS: usize = 64 - INDEX_BITS;
/// Redis's default for `hll-sparse-max-bytes`. It is a constant here, because all replicas must agree on it.
pub const SPARSE_BYTES_MAX: usize = 3000;

const MAGIC: &[u8] = b"HYLL";
const HEADER_BYTES: usize = 16;
/// The length of a dense sketch.
pub(super) const DENSE_BYTES: usize = HEADER_BYTES + PACKED_BYTES;
/// The header offset of the encoding byte, and its two values.
const ENCODING_AT: usize = 4;
const DENSE: u8 = 0;
const SPARSE: u8 = 1;
/// The header offset of the cached cardinality, and the bit that marks it as invalid.
const CARDINALITY_AT: usize = 8;
const UNKNOWN: u8 = 0x80;

/// The maximum length of each kind of run, and the maximum value of a run.
const SHORT_ZEROS_MAX: usize = 64;
const ZEROS_MAX: usize = REGISTERS;
const VALUES_MAX: usize = 4;
const VALUE_MAX: u8 = 32;

/// The number of runs that `merge_runs` examines, starting with the run before the change.
const MERGE_WINDOW_RUNS: usize = 5;

const NOT_HLL: Error = Error::Other("WRONGTYPE Key is not a valid HyperLogLog string value.");
const CORRUPT: Error = Error::Other("INVALIDOBJ Corrupted HLL object detected");

/// The element's register and its value: one more than the number of trailing zeros in the rest of its hash.
pub(super) fn register_and_value(element: &[u8]) -> (usize, u8) {
    let hash = base::murmur::hash64(element, 0xadc8_3b19);
    let register = hash as usize % REGISTERS;
    let rest = hash >> INDEX_BITS | 1 << HASH_BITS;
    (register, rest.trailing_zeros() as u8 + 1)
}

/// Raises registers of a dense sketch to these values where they are lower, and marks the cached cardinality
/// as invalid.
pub(super) fn raise_in_place(dense: &mut [u8], updates: impl Iterator<Item = (usize, u8)>) {
    updates.for_each(|(register, value)| raise_register(dense, register, value));
    invalidate_cardinality(dense);
}

fn invalidate_cardinality(sketch: &mut [u8]) {
    sketch[CARDINALITY_AT + 7] |= UNKNOWN;
}

/// The offset and value of the two bytes that contain a register, and the register's shift within them.
fn register_pair(dense: &[u8], register: usize) -> (usize, u16, usize) {
    let at = HEADER_BYTES + register * 6 / 8;
    let high = dense.get(at + 1).copied().unwrap_or(0);
    (at, u16::from_le_bytes([dense[at], high]), register * 6 % 8)
}

/// Raises a register of a dense sketch to `value` if it is lower.
fn raise_register(dense: &mut [u8], register: usize, value: u8) {
    let (at, pair, shift) = register_pair(dense, register);
    let value = (pair >> shift & 0x3f).max(u16::from(value & 0x3f));
    let [low, high] = (pair & !(0x3f << shift) | value << shift).to_le_bytes();
    dense[at] = low;
    // The last register has no second byte.
    if let Some(byte) = dense.get_mut(at + 1) {
        *byte = high;
    }
}

/// Consecutive registers with the same value.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Run {
    /// The registers' value, which is 0 in a run of zeros.
    value: u8,
    length: usize,
}

impl Run {
    /// Decodes the first run of `bytes`, which must not be empty. Also returns its encoded size.
    fn read(bytes: &[u8]) -> (Self, usize) {
        let first = bytes[0];
        let low = usize::from(first & 0x3f);
        match first >> 6 {
            0 => (Self { value: 0, length: low + 1 }, 1),
            // A truncated run at the end decodes to a wrong length, which marks the string as corrupt.
            1 => (
                Self { value: 0, length: (low << 8 | usize::from(bytes.get(1).copied().unwrap_or(0))) + 1 },
                2,
            ),
            _ => (Self { value: (first >> 2 & 0x1f) + 1, length: usize::from(first & 3) + 1 }, 1),
        }
    }

    /// Appends the encoded run, unless it is empty.
    fn write(self, to: &mut Vec<u8>) {
        let Some(length) = self.length.checked_sub(1) else { return };
        if self.value > 0 {
            to.push(0x80 | (self.value - 1) << 2 | length as u8);
        } else if self.length <= SHORT_ZEROS_MAX {
            to.push(length as u8);
        } else {
            to.extend_from_slice(&[0x40 | (length >> 8) as u8, length as u8]);
        }
    }
}

/// The place of a run in a sparse sketch.
#[derive(Clone, Copy)]
struct RunCursor {
    /// The offset of the previous run, or of this run if it is the first.
    before: usize,
    /// The offset of the run.
    at: usize,
    /// The run's first register.
    first: usize,
}

impl RunCursor {
    const START: Self = Self { before: HEADER_BYTES, at: HEADER_BYTES, first: 0 };
}

/// An encoded HyperLogLog. A stored sketch is only copied when it changes.
pub(super) struct Sketch<'a>(Cow<'a, [u8]>);

impl<'a> Sketch<'a> {
    pub(super) fn empty() -> Self {
        let mut bytes = MAGIC.to_vec();
        bytes.resize(HEADER_BYTES, 0);
        bytes[ENCODING_AT] = SPARSE;
        Run { value: 0, length: ZEROS_MAX }.write(&mut bytes);
        Self(bytes.into())
    }

    /// Validates the header and, if dense, the length. Sparse runs are validated when they are traversed.
    pub(super) fn read(string: Cow<'a, [u8]>) -> Result<Self, Error> {
        let looks_right = string.len() >= HEADER_BYTES
            && string.starts_with(MAGIC)
            && match string[ENCODING_AT] {
                DENSE => string.len() == DENSE_BYTES,
                encoding => encoding == SPARSE,
            };
        if looks_right { Ok(Self(string)) } else { Err(NOT_HLL) }
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.0
    }

    pub(super) fn into_bytes(self) -> Vec<u8> {
        self.0.into_owned()
    }

    pub(super) fn is_dense(&self) -> bool {
        self.0[ENCODING_AT] == DENSE
    }

    /// The cached cardinality, if it is valid.
    pub(super) fn cardinality(&self) -> Option<u64> {
        let bytes = self.0[CARDINALITY_AT..].first_chunk::<8>()?;
        (bytes[7] & UNKNOWN == 0).then(|| u64::from_le_bytes(*bytes))
    }

    /// Marks the cached cardinality as invalid.
    pub(super) fn invalidate_cardinality(&mut self) {
        invalidate_cardinality(self.0.to_mut());
    }

    /// The values of all registers.
    pub(super) fn registers(&self) -> Result<Registers, Error> {
        let mut all = ZERO_REGISTERS;
        self.merge_into(&mut all)?;
        Ok(all)
    }

    /// Raises each of `all` to the value of this sketch's register, if that value is higher.
    pub(super) fn merge_into(&self, all: &mut Registers) -> Result<(), Error> {
        if self.is_dense() {
            registers::raise_unpacked(all, &self.0[HEADER_BYTES..]);
            return Ok(());
        }
        self.for_each_run(|first, run| {
            if run.value > 0 {
                all[first..][..run.length].iter_mut().for_each(|value| *value = run.value.max(*value));
            }
        })
    }

    /// The number of registers with each value.
    pub(super) fn histogram(&self) -> Result<Histogram, Error> {
        if self.is_dense() {
            return Ok(registers::histogram(&self.registers()?));
        }
        let mut histogram = [0; _];
        self.for_each_run(|_, run| histogram[usize::from(run.value)] += run.length as u32)?;
        Ok(histogram)
    }

    /// Visits each run of a sparse sketch with its first register. Fails unless the runs cover all registers.
    fn for_each_run(&self, mut visit: impl FnMut(usize, Run)) -> Result<(), Error> {
        let (bytes, mut at, mut first) = (self.bytes(), HEADER_BYTES, 0);
        while at < bytes.len() {
            let (run, run_bytes) = Run::read(&bytes[at..]);
            if first + run.length > REGISTERS {
                return Err(CORRUPT);
            }
            visit(first, run);
            first += run.length;
            at += run_bytes;
        }
        if first == REGISTERS { Ok(()) } else { Err(CORRUPT) }
    }

    /// Raises a register to `value` if it is lower. Returns true if it changed.
    pub(super) fn raise(&mut self, register: usize, value: u8) -> Result<bool, Error> {
        if self.is_dense() {
            Ok(self.raise_dense(register, value))
        } else {
            self.raise_sparse(&mut { RunCursor::START }, register, value)
        }
    }

    /// Raises all registers to `values`. The bytes are the same as after `raise` for each register in order.
    pub(super) fn raise_all(&mut self, values: &Registers) -> Result<(), Error> {
        let mut cursor = RunCursor::START;
        // Most registers of a sparse sketch are zero, so zeros are skipped in blocks.
        let blocks =
            (0..).step_by(16).zip(values.as_chunks::<16>().0).filter(|(_, block)| **block != [0; 16]);
        let mut rest =
            blocks.flat_map(|(first, block)| (first..).zip(block)).filter(|(_, value)| **value > 0);
        while !self.is_dense() {
            let Some((register, value)) = rest.next() else { return Ok(()) };
            self.raise_sparse(&mut cursor, register, *value)?;
        }
        registers::raise_packed(&mut self.0.to_mut()[HEADER_BYTES..], values);
        Ok(())
    }

    /// The runs in the format of PFDEBUG DECODE, or `None` if dense.
    pub(super) fn describe(&self) -> Option<String> {
        if self.is_dense() {
            return None;
        }
        let (mut at, mut runs) = (HEADER_BYTES, Vec::new());
        while at < self.0.len() {
            let (run, bytes) = Run::read(&self.0[at..]);
            runs.push(match (run.value, bytes) {
                (0, 1) => format!("z:{}", run.length),
                (0, _) => format!("Z:{}", run.length),
                (value, _) => format!("v:{value},{}", run.length),
            });
            at += bytes;
        }
        Some(runs.join(" "))
    }

    /// Converts to the dense encoding.
    pub(super) fn make_dense(&mut self) -> Result<(), Error> {
        if self.is_dense() {
            return Ok(());
        }
        let registers = self.registers()?;
        let bytes = self.0.to_mut();
        bytes.truncate(HEADER_BYTES);
        bytes.resize(DENSE_BYTES, 0);
        bytes[ENCODING_AT] = DENSE;
        self.raise_all(&registers)
    }

    /// The value of a register of a dense sketch.
    pub(super) fn dense(&self, register: usize) -> u8 {
        let (_, pair, shift) = register_pair(&self.0, register);
        (pair >> shift) as u8 & 0x3f
    }

    fn raise_dense(&mut self, register: usize, value: u8) -> bool {
        let raises = self.dense(register) < value;
        if raises {
            raise_register(self.0.to_mut(), register, value);
        }
        raises
    }

    /// Raises a register of a sparse sketch. The search for the register starts at `cursor`, which is then
    /// moved to a run from which any later register can be found.
    fn raise_sparse(&mut self, cursor: &mut RunCursor, register: usize, value: u8) -> Result<bool, Error> {
        if value > VALUE_MAX {
            self.make_dense()?;
            return Ok(self.raise_dense(register, value));
        }
        // Find the run that contains the register, and the start of the previous run.
        let RunCursor { mut before, mut at, mut first } = std::mem::replace(cursor, RunCursor::START);
        let (run, bytes) = loop {
            if at >= self.0.len() {
                return Err(CORRUPT);
            }
            let (run, bytes) = Run::read(&self.0[at..]);
            if register < first + run.length {
                break (run, bytes);
            }
            // The cursor stays one run behind, because no earlier run can move when runs are merged.
            *cursor = RunCursor { before, at, first };
            before = at;
            at += bytes;
            first += run.length;
        };
        if run.value >= value {
            return Ok(false);
        }
        let end = at + bytes;
        if end > self.0.len() {
            return Err(CORRUPT);
        }
        // Split the run into up to three runs: before the register, the register itself, and after the
        // register.
        let mut runs = Vec::with_capacity(5);
        Run { length: register - first, ..run }.write(&mut runs);
        Run { value, length: 1 }.write(&mut runs);
        Run { length: first + run.length - register - 1, ..run }.write(&mut runs);
        if runs.len() > bytes && self.0.len() + runs.len() - bytes > SPARSE_BYTES_MAX {
            self.make_dense()?;
            return Ok(self.raise_dense(register, value));
        }
        self.0.to_mut().splice(at..end, runs);
        self.merge_runs(before);
        Ok(true)
    }

    /// Merges adjacent runs of equal value, among a few runs starting at `at`.
    fn merge_runs(&mut self, mut at: usize) {
        let mut left = MERGE_WINDOW_RUNS;
        while left > 0 && at < self.0.len() {
            left -= 1;
            let (run, bytes) = Run::read(&self.0[at..]);
            if run.value > 0 && at + 1 < self.0.len() {
                let (next, _) = Run::read(&self.0[at + 1..]);
                let length = run.length + next.length;
                if next.value == run.value && length <= VALUES_MAX {
                    let mut joined = Vec::with_capacity(1);
                    Run { length, ..run }.write(&mut joined);
                    self.0.to_mut().splice(at..at + 2, joined);
                    // The merged run may merge with the next one too.
                    continue;
                }
            }
            at += bytes;
        }
    }
}
