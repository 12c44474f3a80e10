//! The uploads that a shard holds: large operations whose pieces are in the log, and which haven't been
//! executed (`docs/decisions/0034-large-operations.md`).
//!
//! Uploads are replicated state, so they survive a change of leader. No command sees an upload, and uploads
//! take no locks. The `snapshot` module writes and loads them.

use super::{State, StateMachine};
use crate::lock_set;
use crate::op::upload::{Piece, UploadId, UploadOp, decode_part};
use crate::op::{BadBatch, Op, decode_op};
use base::{OrdMap, UnixMillis};
use bytes::Bytes;
use std::collections::VecDeque;
use twophase::{Mode, Part, Prepare};

mod snapshot;
#[cfg(test)]
mod tests;

pub use snapshot::UPLOAD_CHUNK;

/// An upload is dropped when no piece has come for this long, by the shard's time.
pub const ABANDONED_AFTER_MS: u64 = 30_000;

/// The reply to an operation whose upload is gone. Gateways recognize it by its bytes.
pub const UPLOAD_LOST: &[u8] =
    b"-TRYAGAIN not executed: this large write made no progress for too long, and its data was dropped; retry\r\n";

/// A shard's uploads.
#[derive(Debug, Default)]
pub struct Uploads {
    held: OrdMap<UploadId, Upload>,
    /// The operations that the current entry has executed.
    executed: Vec<Bytes>,
    /// The parts of uploads that the snapshot in progress has yet to write.
    unwritten: VecDeque<snapshot::Unwritten>,
    /// The uploads whose content is yet to be loaded from a snapshot, each with its length in the snapshot.
    unloaded: VecDeque<(UploadId, usize)>,
}

#[derive(Debug)]
struct Upload {
    total_bytes: usize,
    /// The shard's time when the upload's last piece was applied.
    active_at: UnixMillis,
    content: Content,
}

#[derive(Debug)]
enum Content {
    Partial(Vec<u8>),
    Complete(Bytes),
}

/// The uploads that were complete when an entry began. The entry's operations borrow their bytes.
pub(super) type CompleteUploads = OrdMap<UploadId, Bytes>;

impl Uploads {
    /// Whether the shard holds no upload.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.held.is_empty()
    }

    /// The total size of the uploads once they are complete. An upload's first piece reserves its full size.
    pub fn memory_bytes(&self) -> u64 {
        self.held.values().map(|upload| upload.total_bytes as u64).sum()
    }

    /// Whether an entry with this time would drop an abandoned upload.
    pub fn has_abandoned(&self, now: UnixMillis) -> bool {
        self.held.values().any(|upload| upload.is_abandoned(now))
    }

    /// The content of a complete upload.
    pub fn content(&self, id: UploadId) -> Option<&Bytes> {
        match &self.held.get(&id)?.content {
            Content::Complete(content) => Some(content),
            Content::Partial(_) => None,
        }
    }

    /// The operation that a complete upload holds.
    pub fn operation(&self, id: UploadId) -> Option<Op<'_>> {
        decode_op(&mut &self.content(id)?[..]).ok()
    }

    /// The part of a transaction that a complete upload holds.
    pub fn part(&self, id: UploadId) -> Option<Part> {
        decode_part(self.content(id)?.clone()).ok()
    }

    /// Begins an entry: drops the abandoned uploads, and returns the complete uploads.
    #[inline]
    pub(super) fn begin_entry(&mut self, now: UnixMillis) -> CompleteUploads {
        if self.held.is_empty() {
            return CompleteUploads::new();
        }
        let abandoned = self.held.iter().filter(|(_, upload)| upload.is_abandoned(now));
        for id in abandoned.map(|(id, _)| *id).collect::<Vec<_>>() {
            base::mark!("abandoned_upload_dropped");
            self.remove(id);
        }
        self.held.keys().filter_map(|id| Some((*id, self.content(*id)?.clone()))).collect()
    }

    /// Lowers the uploads' timestamps after the shard's time has stepped back to `now`.
    pub(super) fn step_back(&mut self, now: UnixMillis) {
        self.held.values_mut().for_each(|upload| upload.active_at = upload.active_at.min(now));
    }

    /// Replaces an `Execute` with the uploaded operation, and returns the upload's id. The upload is kept
    /// until [`Self::mark_executed`], because an operation that meets a lock is tried again.
    #[inline]
    pub(super) fn resolve<'a>(
        &self,
        op: &mut Op<'a>,
        complete: &'a CompleteUploads,
    ) -> Result<Option<UploadId>, BadBatch> {
        let Op::Upload(UploadOp::Execute(id)) = *op else { return Ok(None) };
        let Some(content) = complete.get(&id).filter(|_| self.held.contains_key(&id)) else {
            base::mark!("upload_lost");
            *op = Op::Reject(UPLOAD_LOST);
            return Ok(None);
        };
        *op = decode_op(&mut &content[..])?;
        Ok(Some(id))
    }

    /// Removes the upload whose operation was just executed.
    pub(super) fn mark_executed(&mut self, id: UploadId) {
        let content = self.remove(id);
        self.executed.extend(content);
    }

    /// Replaces a Prepare's reference to an upload with the uploaded part. The upload stays until its gateway
    /// discards it, because the transaction may be retried under another id.
    pub(super) fn resolve_prepare(&self, prepare: &mut Prepare) {
        let Some(id) = UploadId::of_part(&prepare.operations) else { return };
        match self.part(id) {
            Some(Part { locks, checks, operations }) => {
                prepare.locks = twophase::Locks::new(locks.iter().chain(prepare.locks.iter()).cloned());
                prepare.checks.extend(checks);
                prepare.operations = operations;
            }
            None => prepare.operations = lock_set::rejection(UPLOAD_LOST),
        }
    }

    /// Adds a piece if it is the next piece of its upload. Returns the number of bytes received so far.
    fn add(&mut self, piece: &Piece<'_>, now: UnixMillis) -> usize {
        if piece.offset == 0 {
            self.held.entry(piece.id).or_insert_with(|| Upload::new(piece.total_bytes, now));
        }
        let Some(upload) = self.held.get_mut(&piece.id) else { return 0 };
        upload.active_at = now;
        if piece.offset == upload.received().len() && piece.total_bytes == upload.total_bytes {
            if let Content::Partial(received) = &mut upload.content {
                // Reserve the full size, since each reallocation would copy all earlier pieces. If the
                // reservation fails, the buffer grows in steps.
                _ = received.try_reserve_exact(piece.total_bytes - received.len());
            }
            upload.append(piece.bytes);
        }
        upload.received().len()
    }

    fn remove(&mut self, id: UploadId) -> Option<Bytes> {
        let content = match self.held.remove(&id)?.content {
            Content::Partial(received) => received.into(),
            Content::Complete(content) => content,
        };
        self.preserve(id, &content);
        Some(content)
    }
}

impl Upload {
    fn new(total_bytes: usize, active_at: UnixMillis) -> Self {
        Self { total_bytes, active_at, content: Content::Partial(Vec::new()) }
    }

    fn received(&self) -> &[u8] {
        match &self.content {
            Content::Partial(received) => received,
            Content::Complete(content) => content,
        }
    }

    fn append(&mut self, bytes: &[u8]) {
        let Content::Partial(received) = &mut self.content else { return };
        received.extend_from_slice(bytes);
        if received.len() == self.total_bytes {
            self.content = Content::Complete(std::mem::take(received).into());
        }
    }

    /// Whether no piece of the upload has come for too long. The difference is absolute, because the local
    /// group's time can be set back.
    fn is_abandoned(&self, now: UnixMillis) -> bool {
        now.0.abs_diff(self.active_at.0) > ABANDONED_AFTER_MS
    }
}

impl StateMachine {
    /// The large operations that are in the log in part or in whole, and haven't been executed.
    #[inline]
    pub fn uploads(&self) -> &Uploads {
        &self.uploads
    }

    /// Applies a piece of an upload, or the discard of an upload, and appends its reply to `self.reply`.
    pub(super) fn run_upload_op(&mut self, op: &UploadOp<'_>) {
        match (&self.state, op) {
            (State::Shard(_), UploadOp::Piece(piece)) => {
                let received = self.uploads.add(piece, self.time);
                self.reply.extend_from_slice(&(received as u64).to_le_bytes());
            }
            (_, UploadOp::Discard(id)) => _ = self.uploads.remove(*id),
            (_, UploadOp::Piece(_) | UploadOp::Execute(_)) => {}
        }
    }

    /// Ends an entry by recording the keys that its uploaded operations have written. Those keys may wake
    /// blocked clients, and the entry itself doesn't name the keys.
    #[inline]
    pub(super) fn end_uploads(&mut self) {
        while let Some(content) = self.uploads.executed.pop() {
            let Ok(op) = decode_op(&mut &content[..]) else { continue };
            lock_set::visit_locks(&op, &mut |database, key, mode| {
                match (key, mode) {
                    (Some(key), Mode::Exclusive) => {
                        self.ready_keys.push((database, Bytes::copy_from_slice(key)))
                    }
                    (None, Mode::Exclusive) => self.flushed.push(database),
                    (_, Mode::Shared) => {}
                }
                true
            });
        }
    }
}
