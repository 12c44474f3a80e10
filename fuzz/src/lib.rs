//! Helpers shared by the fuzz targets: valid checksums for arbitrary input, so that the fuzzer gets past
//! them, and a way to run a future without a runtime.

pub mod commands;

use std::pin::pin;
use std::task::{Context, Poll, Waker};

/// Polls a future once and returns its output.
///
/// # Panics
/// If the future isn't ready.
pub fn now<T>(future: impl Future<Output = T>) -> T {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(value) => value,
        Poll::Pending => panic!("nothing here may wait: all bytes are in memory"),
    }
}

/// Replaces the last eight bytes with the CRC-64 of the preceding ones, as in a DUMP payload and a keyspace
/// chunk.
pub fn seal_crc64(bytes: &mut [u8]) {
    if let Some((checked, checksum)) = bytes.split_last_chunk_mut::<8>() {
        *checksum = keyspace::rdb::crc64(checked).to_le_bytes();
    }
}

/// A keyspace chunk with the given revision and content, and a valid header and checksum.
pub fn keyspace_chunk(revision: u8, content: &[u8]) -> Vec<u8> {
    let revision = u64::from(revision).to_le_bytes();
    let mut chunk = [b"SHKC", &1u16.to_le_bytes()[..], &revision, content, &[0; 8]].concat();
    seal_crc64(&mut chunk);
    chunk
}
