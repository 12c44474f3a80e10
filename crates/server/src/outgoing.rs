//! The output queue of one socket. To save system calls, small buffers are coalesced into one write; large
//! ones are written in place with vectored I/O.
//!
//! Nothing here blocks: bytes that the socket doesn't take stay queued.

use bytes::{Buf, Bytes};
use std::collections::VecDeque;
use std::io::{self, IoSlice};

/// From this size on, a buffer is written in place instead of being copied.
const LARGE_BYTES: usize = 8 * 1024;
/// The limit for one coalesced write: about as much as a socket takes at once.
const COALESCE_BYTES: usize = 64 * 1024;
/// The number of buffers in one vectored write.
const SLICES_MAX: usize = 16;
/// The capacity, in buffers, that an empty queue may keep.
const IDLE_CAPACITY: usize = 8;

/// Bytes queued for one socket.
#[derive(Debug, Default)]
pub struct Outgoing {
    buffers: VecDeque<Bytes>,
    bytes: usize,
    written: u64,
}

impl Outgoing {
    /// Appends a buffer.
    pub fn push(&mut self, buffer: Bytes) {
        if !buffer.is_empty() {
            self.bytes += buffer.len();
            self.buffers.push_back(buffer);
        }
    }

    /// The number of queued bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The number of bytes written so far.
    pub fn written(&self) -> u64 {
        self.written
    }

    /// Whether the queue is empty.
    pub fn is_empty(&self) -> bool {
        self.buffers.is_empty()
    }

    /// Drops the queued bytes, but keeps the count of the bytes written.
    pub fn discard_queued(&mut self) {
        *self = Self { written: self.written, ..Self::default() };
    }

    /// Writes until the queue is empty or the socket is full (`WouldBlock` isn't an error; see
    /// [`Outgoing::is_empty`]). Small buffers are coalesced in `scratch`, which all sockets of a thread
    /// share.
    pub fn write(
        &mut self,
        scratch: &mut Vec<u8>,
        mut write: impl FnMut(&[IoSlice<'_>]) -> io::Result<usize>,
    ) -> io::Result<()> {
        while let Some(first) = self.buffers.front() {
            let written = if self.buffers.len() == 1 {
                write(&[IoSlice::new(first)])
            } else if first.len() >= LARGE_BYTES {
                let mut slices = [IoSlice::new(&[]); SLICES_MAX];
                let mut count = 0;
                for (slice, buffer) in slices.iter_mut().zip(&self.buffers) {
                    *slice = IoSlice::new(buffer);
                    count += 1;
                }
                write(&slices[..count])
            } else {
                self.coalesce(scratch);
                write(&[IoSlice::new(scratch)])
            };
            match written {
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                Ok(count) => self.advance(count),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return Ok(()),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Copies the small buffers at the front, at least one, into `scratch`.
    fn coalesce(&self, scratch: &mut Vec<u8>) {
        scratch.clear();
        for buffer in &self.buffers {
            if buffer.len() >= LARGE_BYTES || scratch.len() + buffer.len() > COALESCE_BYTES {
                break;
            }
            scratch.extend_from_slice(buffer);
        }
    }

    fn advance(&mut self, mut count: usize) {
        self.bytes -= count;
        self.written += count as u64;
        while count > 0 {
            let first = self.buffers.front_mut().expect("a socket takes no more than it was given");
            if first.len() > count {
                first.advance(count);
                return;
            }
            count -= first.len();
            self.buffers.pop_front();
        }
        if self.buffers.is_empty() && self.buffers.capacity() > IDLE_CAPACITY {
            self.buffers = VecDeque::new();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{COALESCE_BYTES, LARGE_BYTES, Outgoing};
    use base::Rng;
    use bytes::Bytes;
    use std::io;

    /// Drains `queue` into a mock socket that takes at most `room` bytes, and then blocks once.
    fn deliver(queue: &mut Outgoing, room: impl Fn() -> usize) -> Vec<u8> {
        let mut arrived = Vec::new();
        let mut scratch = Vec::new();
        while !queue.is_empty() {
            let mut blocked = false;
            queue
                .write(&mut scratch, |slices| {
                    if blocked {
                        return Err(io::ErrorKind::WouldBlock.into());
                    }
                    let mut left = room();
                    let before = arrived.len();
                    for slice in slices {
                        let taken = left.min(slice.len());
                        arrived.extend_from_slice(&slice[..taken]);
                        left -= taken;
                    }
                    blocked = left == 0;
                    Ok(arrived.len() - before)
                })
                .expect("the socket is fine");
        }
        arrived
    }

    #[test]
    fn short_writes_deliver_all_bytes_once_and_in_order() {
        let mut rng = Rng::new(7);
        let sizes = [
            0,
            1,
            5,
            100,
            LARGE_BYTES - 1,
            LARGE_BYTES,
            COALESCE_BYTES,
            COALESCE_BYTES + 1,
            3 * COALESCE_BYTES,
        ];
        for room in [1usize << 8, 1 << 12, 1 << 16, 1 << 30] {
            let mut queue = Outgoing::default();
            let mut wanted = Vec::new();
            for _ in 0..60 {
                let size = sizes[rng.next_u64() as usize % sizes.len()];
                let buffer: Vec<u8> = (0..size).map(|_| rng.next_u64() as u8).collect();
                wanted.extend_from_slice(&buffer);
                queue.push(Bytes::from(buffer));
                assert_eq!(queue.bytes(), wanted.len());
            }
            assert!(deliver(&mut queue, || room) == wanted, "with room for {room} bytes");
            assert_eq!(queue.bytes(), 0);
        }
    }

    #[test]
    fn small_replies_leave_in_one_write() {
        let mut queue = Outgoing::default();
        for _ in 0..100 {
            queue.push(Bytes::from_static(b"+PONG\r\n"));
        }
        let mut writes = 0;
        queue
            .write(&mut Vec::new(), |slices| {
                writes += 1;
                Ok(slices.iter().map(|slice| slice.len()).sum())
            })
            .expect("the socket is fine");
        assert_eq!((writes, queue.is_empty()), (1, true));
    }
}
