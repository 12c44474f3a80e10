//! A file that holds cold values: a snapshot or a spill file.

use alloc::string::String;

/// An open file, on every mirror. It stays readable for as long as a handle exists, even if it is deleted.
///
/// The methods block. So a sans-IO core only passes handles around, and its driver's threads call the
/// methods.
pub trait ValueFile: core::fmt::Debug + Send + Sync {
    /// The number of mirrors that have the file.
    fn copies(&self) -> usize;
    /// Fills `buffer` from one copy. The caller verifies the bytes.
    fn read(&self, copy: usize, address: u64, buffer: &mut [u8]) -> Result<(), String>;
    /// Asks the disk for a range of the first copy, without waiting for it. This is only a hint.
    fn prefetch(&self, _address: u64, _length: u64) {}
    /// Writes to a spill file, whose addresses are offsets. Nothing is synced.
    fn write(&self, address: u64, bytes: &[u8]) -> Result<(), String>;
}

/// The address of a byte in a snapshot.
pub fn address_in_chunk(chunk: u32, offset: usize) -> u64 {
    u64::from(chunk) << 32 | offset as u64
}

/// Splits an address from `address_in_chunk` into the chunk number and the offset in that chunk.
pub fn chunk_and_offset(address: u64) -> (usize, u64) {
    ((address >> 32) as usize, address & u64::from(u32::MAX))
}
