//! The operations of an *upload*: a large operation, or a shard's part of a large transaction, that enters
//! the log in pieces (`docs/decisions/0034-large-operations.md`).

use super::codec::{narrow, slice};
use super::{BadBatch, Invocation, Op};
use crate::limits::UPLOAD_BYTES_MAX;
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::compact::{byte, put_slice, put_varint, varint};
use base::{NodeId, SessionId};
use bytes::Bytes;
use twophase::{Locks, Part};

const PIECE: u8 = 18;
const EXECUTE: u8 = 19;
const DISCARD: u8 = 20;

/// Identifies an upload in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct UploadId {
    /// The gateway's session.
    pub session: SessionId,
    /// The upload's number among that session's uploads.
    pub number: u64,
}

/// A step of an upload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UploadOp<'a> {
    /// Adds a piece to an upload. The reply is the number of bytes received so far, as a little-endian `u64`.
    Piece(Piece<'a>),
    /// Executes the operation that the complete upload holds.
    Execute(UploadId),
    /// Drops the upload.
    Discard(UploadId),
}

/// A piece of an upload. A piece has no effect unless it begins where the received bytes end, so sending it
/// twice is harmless.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Piece<'a> {
    /// The upload.
    pub id: UploadId,
    /// Whether the uploaded operation is rejected when memory or a disk is full.
    pub grows: bool,
    /// The size of the complete upload.
    pub total_bytes: usize,
    /// The position of this piece in the upload.
    pub offset: usize,
    /// The content.
    pub bytes: &'a [u8],
}

impl<'a> UploadOp<'a> {
    pub(super) fn encode(&self, to: &mut Vec<u8>) {
        let (kind, id) = match self {
            UploadOp::Piece(piece) => (PIECE, piece.id),
            UploadOp::Execute(id) => (EXECUTE, *id),
            UploadOp::Discard(id) => (DISCARD, *id),
        };
        to.push(kind);
        for number in [u64::from(id.session.node.0), id.session.incarnation, id.number] {
            put_varint(to, number);
        }
        if let UploadOp::Piece(piece) = self {
            to.push(u8::from(piece.grows));
            put_varint(to, piece.total_bytes as u64);
            put_varint(to, piece.offset as u64);
            put_slice(to, piece.bytes);
        }
    }

    /// Reads what follows the operation's kind.
    pub(super) fn decode(kind: u8, rest: &mut &'a [u8]) -> Result<Self, BadBatch> {
        let session = SessionId { node: NodeId(narrow(varint(rest)?)?), incarnation: varint(rest)? };
        let id = UploadId { session, number: varint(rest)? };
        match kind {
            PIECE => {}
            EXECUTE => return Ok(UploadOp::Execute(id)),
            DISCARD => return Ok(UploadOp::Discard(id)),
            _ => return Err(BadBatch("an operation's kind")),
        }
        let (flags, total_bytes, offset) = (byte(rest)?, varint(rest)?, varint(rest)?);
        let bytes = slice(rest)?;
        let end = offset.saturating_add(bytes.len() as u64);
        if flags > 1 || end > total_bytes || !(1..=UPLOAD_BYTES_MAX as u64).contains(&total_bytes) {
            return Err(BadBatch("a piece of an upload"));
        }
        let (total_bytes, offset) = (total_bytes as usize, offset as usize);
        Ok(UploadOp::Piece(Piece { id, grows: flags == 1, total_bytes, offset, bytes }))
    }
}

impl UploadId {
    /// A small placeholder that a Prepare carries instead of the uploaded part.
    pub fn to_part(self) -> Part {
        let mut operations = Vec::new();
        UploadOp::Execute(self).encode(&mut operations);
        Part { operations: operations.into(), ..Part::default() }
    }

    /// The id of the upload, if a Prepare's operations are a placeholder made by `to_part`.
    pub fn of_part(operations: &[u8]) -> Option<Self> {
        let mut rest = operations.strip_prefix(&[EXECUTE])?;
        match UploadOp::decode(EXECUTE, &mut rest) {
            Ok(UploadOp::Execute(id)) => Some(id),
            _ => None,
        }
    }
}

/// Encodes the locks and checks with which an uploaded part begins. The part's operations fill the rest.
pub fn encode_part_header(part: &Part) -> Bytes {
    let mut header = Vec::new();
    let mut to = Encoder::new(&mut header);
    part.locks.encode(&mut to);
    to.list(part.checks.iter());
    header.into()
}

/// Decodes an uploaded part, without copying its operations.
pub(crate) fn decode_part(content: Bytes) -> Result<Part, DecodeError> {
    let mut from = Decoder::new(content);
    let (locks, checks) = (Locks::decode(&mut from)?, from.list()?);
    Ok(Part { locks, checks, operations: from.take(from.remaining())? })
}

/// The size of a client's operation.
#[derive(Clone, Copy, Debug, Default)]
pub struct OpSize {
    /// The size of the operation's arguments and write set. `write-bytes-max` limits this size.
    pub data_bytes: usize,
    /// An estimate of the bytes that the encoding adds.
    pub overhead_bytes: usize,
}

impl OpSize {
    /// Measures an operation. The kinds of operation that are never uploaded in pieces have size zero.
    #[inline]
    pub fn of(op: &Op<'_>) -> Self {
        let mut size = Self::default();
        match op {
            Op::Command(invocation) | Op::Wakeup { invocation, .. } => size.add(invocation),
            Op::Transaction(transaction) => {
                transaction.commands.iter().for_each(|invocation| size.add(invocation));
                size.data_bytes += transaction.write_set.map_or(0, |write_set| write_set.len());
                size.data_bytes += transaction.checkpoint.map_or(0, <[u8]>::len);
                size.overhead_bytes +=
                    transaction.watched.iter().map(|watched| watched.key.len() + 8).sum::<usize>();
            }
            _ => {}
        }
        size
    }

    /// The approximate length of the encoded operation.
    #[inline]
    pub fn encoded_bytes(self) -> usize {
        self.data_bytes + self.overhead_bytes
    }

    #[inline]
    fn add(&mut self, invocation: &Invocation<'_>) {
        self.data_bytes += invocation.args.iter().map(|arg| arg.len()).sum::<usize>();
        self.overhead_bytes += 6 + 2 * invocation.args.len();
    }
}
