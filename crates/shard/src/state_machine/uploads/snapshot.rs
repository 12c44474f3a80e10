//! Writes and loads the uploads in a snapshot. The header lists the uploads, and the next chunks hold their
//! contents. An upload only grows, so no copy is needed: the snapshot writes the prefix that the upload had
//! when the snapshot began.

use super::{Upload, Uploads};
use crate::op::upload::UploadId;
use base::codec::{DecodeError, Decoder, Encoder};
use base::{NodeId, SessionId, UnixMillis};
use bytes::Bytes;
use std::ops::Range;

/// The first byte of a snapshot chunk that holds the content of an upload.
pub const UPLOAD_CHUNK: u8 = 0xfe;

/// The part of an upload that a snapshot has yet to write.
#[derive(Debug)]
pub(super) struct Unwritten {
    id: UploadId,
    range: Range<usize>,
    /// The content, if the upload was removed meanwhile.
    preserved: Option<Bytes>,
}

impl Uploads {
    /// Appends the list of uploads to the snapshot's header, and queues their contents for `next_chunk`.
    pub(in crate::state_machine) fn begin_snapshot(&mut self, to: &mut Encoder<'_>) {
        to.u32(self.held.len() as u32);
        self.held.iter().for_each(|(id, upload)| encode_upload(to, *id, upload));
        let all = self.held.iter().map(|(id, upload)| Unwritten {
            id: *id,
            range: 0..upload.received().len(),
            preserved: None,
        });
        self.unwritten = all.filter(|unwritten| !unwritten.range.is_empty()).collect();
    }

    /// The next chunk, of about `bytes` bytes; `None` when all contents are written.
    pub(in crate::state_machine) fn next_chunk(&mut self, bytes: usize) -> Option<Vec<u8>> {
        let Unwritten { id, range, preserved } = self.unwritten.front_mut()?;
        let content = preserved.as_deref().unwrap_or_else(|| self.held[id].received());
        let end = range.start + range.len().min(bytes.max(1));
        let chunk = [&[UPLOAD_CHUNK], &content[range.start..end]].concat();
        range.start = end;
        if end == range.end {
            self.unwritten.pop_front();
        }
        Some(chunk)
    }

    pub(in crate::state_machine) fn abandon_snapshot(&mut self) {
        self.unwritten.clear();
    }

    /// Keeps the content of a removed upload if the snapshot needs it.
    pub(super) fn preserve(&mut self, id: UploadId, content: &Bytes) {
        if let Some(unwritten) = self.unwritten.iter_mut().find(|unwritten| unwritten.id == id) {
            base::mark!("upload_preserved_for_snapshot");
            unwritten.preserved.get_or_insert_with(|| content.clone());
        }
    }

    /// Reads the list of uploads from a snapshot's header.
    pub(in crate::state_machine) fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let mut uploads = Self::default();
        for _ in 0..from.u32()? {
            let session = SessionId { node: NodeId(from.u32()?), incarnation: from.u64()? };
            let id = UploadId { session, number: from.u64()? };
            let (active_at, total_bytes, received) = (UnixMillis(from.u64()?), from.u32()?, from.u32()?);
            let is_new = uploads.held.insert(id, Upload::new(total_bytes as usize, active_at)).is_none();
            if !is_new || received > total_bytes || total_bytes == 0 {
                return Err(DecodeError::Invalid("an upload"));
            }
            uploads.unloaded.extend((received > 0).then_some((id, received as usize)));
        }
        Ok(uploads)
    }

    /// Loads a chunk, which continues the first upload whose content isn't fully loaded.
    pub(in crate::state_machine) fn load_chunk(&mut self, content: &[u8]) -> Result<(), DecodeError> {
        let invalid = DecodeError::Invalid("a chunk of an upload");
        let Some((id, length)) = self.unloaded.front().copied() else { return Err(invalid) };
        let fits = |upload: &&mut Upload| upload.received().len() + content.len() <= length;
        let upload = self.held.get_mut(&id).filter(fits).ok_or(invalid)?;
        upload.append(content);
        if upload.received().len() == length {
            self.unloaded.pop_front();
        }
        Ok(())
    }

    /// Adds the uploads to the state's digest, whose value so far is `seed`.
    pub(in crate::state_machine) fn digest(&self, seed: u64) -> u64 {
        self.held.iter().fold(seed, |digest, (id, upload)| {
            let mut header = Vec::new();
            encode_upload(&mut Encoder::new(&mut header), *id, upload);
            catalog::digest::fnv1a(catalog::digest::fnv1a(digest, &header), upload.received())
        })
    }
}

fn encode_upload(to: &mut Encoder<'_>, id: UploadId, upload: &Upload) {
    to.u32(id.session.node.0);
    to.u64(id.session.incarnation);
    to.u64(id.number);
    to.u64(upload.active_at.0);
    to.u32(upload.total_bytes as u32);
    to.u32(upload.received().len() as u32);
}
