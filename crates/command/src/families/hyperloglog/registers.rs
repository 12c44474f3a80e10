//! The registers of a HyperLogLog as an array, and the loops over all of them. Each loop is compiled for
//! several sets of vector instructions, and the processor's best set is chosen at run time (decision 65). The
//! loops use only integers, so their results are equal on every processor.

use multiversion::multiversion;

/// The hash bits that select the register.
pub(super) const INDEX_BITS: usize = 14;
/// The number of registers.
pub(super) const REGISTERS: usize = 1 << INDEX_BITS;
/// The size of all registers in the dense encoding, which packs four registers into three bytes.
pub(super) const PACKED_BYTES: usize = REGISTERS / 4 * 3;

/// The value of each register. A value has six bits.
pub(super) type Registers = [u8; REGISTERS];
pub(super) const ZERO_REGISTERS: Registers = [0; REGISTERS];

/// The number of registers with each value.
pub(super) type Histogram = [u32; 64];

/// The maximum of each of four packed registers and the corresponding one of `values`.
#[inline(always)]
fn maxima(packed: &[u8; 3], values: &[u8; 4]) -> [u8; 4] {
    [
        values[0].max(packed[0] & 63),
        values[1].max((packed[0] >> 6 | packed[1] << 2) & 63),
        values[2].max((packed[1] >> 4 | packed[2] << 4) & 63),
        values[3].max(packed[2] >> 2),
    ]
}

/// Raises each of `registers` to the value of the corresponding packed register.
#[multiversion(targets = "simd")]
pub(super) fn raise_unpacked(registers: &mut Registers, packed: &[u8]) {
    for (values, packed) in registers.as_chunks_mut().0.iter_mut().zip(packed.as_chunks().0) {
        let [a, b, c, d] = maxima(packed, values);
        (values[0], values[1], values[2], values[3]) = (a, b, c, d);
    }
}

/// Raises each packed register to the corresponding value of `registers`.
#[multiversion(targets = "simd")]
pub(super) fn raise_packed(packed: &mut [u8], registers: &Registers) {
    for (packed, values) in packed.as_chunks_mut().0.iter_mut().zip(registers.as_chunks().0) {
        let [a, b, c, d] = maxima(packed, values);
        (packed[0], packed[1], packed[2]) = (a | b << 6, b >> 2 | c << 4, c >> 4 | d << 2);
    }
}

/// The number of registers with each value. Few values occur, and they are small, so one pass of vector
/// comparisons for each value is faster than one pass that increments a counter for each register.
pub(super) fn histogram(registers: &Registers) -> Histogram {
    let mut uncounted = REGISTERS as u32;
    std::array::from_fn(|value| {
        let count = if uncounted > 0 { count_equal(registers, value as u8) } else { 0 };
        uncounted -= count;
        count
    })
}

/// The number of registers that have `value`.
#[multiversion(targets = "simd")]
fn count_equal(registers: &Registers, value: u8) -> u32 {
    /// With this many columns, the count of a column fits a byte.
    const COLUMNS: usize = 128;
    let mut counts = [0u8; COLUMNS];
    for row in registers.as_chunks::<COLUMNS>().0 {
        for column in 0..COLUMNS {
            counts[column] += u8::from(row[column] == value);
        }
    }
    counts.iter().map(|count| u32::from(*count)).sum()
}
