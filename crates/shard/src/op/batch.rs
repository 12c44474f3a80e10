//! A batch, the payload of one Raft entry: a header, then each operation with its request id, and last the
//! leader's grant of memory, if there is one.

use super::codec::{decode_op, decode_request_id, encode_op, encode_request_id};
use super::{BadBatch, Op, RequestId};
use crate::spending::Grant;
use base::UnixMillis;
use base::codec::{Decode, Encode, Encoder};
use base::compact::byte;
use bytes::Bytes;

/// The format versions of a batch without a grant of memory, and of a batch with a grant.
const VERSION: u8 = 1;
const VERSION_WITH_GRANT: u8 = 2;

/// The size of an encoded [`Grant`].
const GRANT_BYTES: usize = 44;

/// The size of a batch's header, which holds the version, the time and the seed.
pub(super) const HEADER_BYTES: usize = 17;

/// A batch begins with more room than this only after two larger batches in a row.
const SMALL_BATCH_BYTES_MAX: usize = 64 << 10;

/// Builds a batch.
#[derive(Debug, Default)]
pub struct BatchWriter {
    bytes: Vec<u8>,
    /// The sizes of the last two batches, the last one first.
    recent_bytes: [usize; 2],
}

impl BatchWriter {
    /// Whether nothing was added.
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// The number of bytes in the batch so far.
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Reads the operations added so far, if there are any.
    pub fn reader(&self) -> Option<BatchReader<'_>> {
        Some(BatchReader { rest: self.bytes.get(HEADER_BYTES..)?, time: UnixMillis(0), seed: 0, grant: None })
    }

    /// Adds an operation.
    pub fn push(&mut self, request_id: Option<RequestId>, op: &Op<'_>) {
        self.begin(request_id);
        encode_op(&mut self.bytes, op);
    }

    /// Adds an operation that [`encode_op`] wrote.
    pub fn push_encoded(&mut self, request_id: Option<RequestId>, op: &[u8]) {
        self.begin(request_id);
        self.bytes.extend_from_slice(op);
    }

    fn begin(&mut self, request_id: Option<RequestId>) {
        if self.bytes.is_empty() {
            // Growing would copy the batch. One large batch is no sign that the next batch is large too.
            let [last, earlier] = self.recent_bytes;
            let expected = last.min(earlier.max(SMALL_BATCH_BYTES_MAX));
            self.bytes.reserve(expected + expected / 4);
            self.bytes.resize(HEADER_BYTES, 0);
        }
        match request_id {
            None => self.bytes.push(0),
            Some(from) => {
                self.bytes.push(1);
                encode_request_id(&mut self.bytes, from);
            }
        }
    }

    /// Finishes the batch with the leader's time and the seed of its random choices, and starts an empty one.
    pub fn finish(&mut self, time: UnixMillis, seed: u64) -> Vec<u8> {
        let mut bytes = std::mem::take(&mut self.bytes);
        if bytes.is_empty() {
            bytes.resize(HEADER_BYTES, 0);
        }
        self.recent_bytes = [bytes.len(), self.recent_bytes[0]];
        // The log's cache counts only an entry's length.
        if bytes.capacity() > 2 * bytes.len() + GRANT_BYTES {
            bytes = bytes.as_slice().to_vec();
        }
        bytes[0] = VERSION;
        bytes[1..9].copy_from_slice(&time.0.to_le_bytes());
        bytes[9..17].copy_from_slice(&seed.to_le_bytes());
        bytes
    }

    /// Like `finish`, and limits the memory of the batch's operations.
    pub fn finish_with_grant(&mut self, time: UnixMillis, seed: u64, grant: Option<Grant>) -> Vec<u8> {
        let mut bytes = self.finish(time, seed);
        if let Some(grant) = grant {
            bytes[0] = VERSION_WITH_GRANT;
            bytes.reserve_exact(GRANT_BYTES);
            grant.encode(&mut Encoder::new(&mut bytes));
        }
        bytes
    }
}

/// Reads a batch.
#[derive(Debug)]
pub struct BatchReader<'a> {
    rest: &'a [u8],
    /// The leader's time when it proposed the batch.
    pub time: UnixMillis,
    /// The seed of the batch's random choices.
    pub seed: u64,
    /// The memory that the batch's operations may use. Without a grant, they may use any amount.
    pub grant: Option<Grant>,
}

impl<'a> BatchReader<'a> {
    /// Opens a batch.
    pub fn new(bytes: &'a [u8]) -> Result<Self, BadBatch> {
        let (header, rest) = bytes.split_first_chunk::<HEADER_BYTES>().ok_or(BadBatch("a batch's header"))?;
        let (rest, grant) = match header[0] {
            VERSION => (rest, None),
            VERSION_WITH_GRANT => {
                let (rest, grant) =
                    rest.split_last_chunk::<GRANT_BYTES>().ok_or(BadBatch("a batch's grant"))?;
                (rest, Some(Grant::from_bytes(Bytes::copy_from_slice(grant))?))
            }
            _ => return Err(BadBatch("a batch of another version")),
        };
        let number =
            |from: usize| u64::from_le_bytes(header[from..from + 8].try_into().expect("eight bytes"));
        Ok(Self { rest, time: UnixMillis(number(1)), seed: number(9), grant })
    }

    /// The unread remainder.
    pub(crate) fn rest(&self) -> &'a [u8] {
        self.rest
    }

    /// The next operation, or `None` at the end.
    #[expect(
        clippy::should_implement_trait,
        reason = "it is an iterator that can fail, and what fails must be looked at"
    )]
    pub fn next(&mut self) -> Result<Option<(Option<RequestId>, Op<'a>)>, BadBatch> {
        if self.rest.is_empty() {
            return Ok(None);
        }
        let request_id = self.take_request_id()?;
        let op = decode_op(&mut self.rest)?;
        Ok(Some((request_id, op)))
    }

    /// The next operation as [`encode_op`] wrote it. Fails at the end.
    pub fn next_encoded(&mut self) -> Result<&'a [u8], BadBatch> {
        self.take_request_id()?;
        let start = self.rest;
        decode_op(&mut self.rest)?;
        Ok(&start[..start.len() - self.rest.len()])
    }

    #[inline]
    fn take_request_id(&mut self) -> Result<Option<RequestId>, BadBatch> {
        match byte(&mut self.rest)? {
            0 => Ok(None),
            1 => Ok(Some(decode_request_id(&mut self.rest)?)),
            _ => Err(BadBatch("an operation's request id")),
        }
    }
}

/// The seed of the operation at this position in a batch.
pub fn seed_of(batch_seed: u64, position: u64) -> u64 {
    // The odd constant spreads neighbours over the whole range (Knuth's multiplicative hashing).
    batch_seed ^ position.wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_batch_after_a_long_one_keeps_no_spare_memory() {
        let mut writer = BatchWriter::default();
        for length in [1 << 20, 10, 100_000, 1 << 20] {
            let command = vec![7; length];
            writer.push(None, &Op::Catalog(&command));
            let batch = writer.finish(UnixMillis(1), 2);
            assert!(batch.capacity() <= 2 * batch.len() + GRANT_BYTES);
            let mut reader = BatchReader::new(&batch).expect("the batch is valid");
            assert_eq!(reader.next_encoded().ok(), Some(&batch[HEADER_BYTES + 1..]));
            assert!(reader.next_encoded().is_err());
        }
    }
}
