//! A replica's answer to a request for digests in its log.

use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::database::ScanPosition;
use base::{DatabaseId, Slot};
use keyspace::{DigestPage, KeyCursor, KeyDigest};

/// The digests of a page of keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Digests {
    /// The request's id.
    pub id: u64,
    /// The page.
    pub page: DigestPage,
}

impl Encode for Digests {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u64(self.id);
        to.bool(self.page.next.is_some());
        self.page.next.iter().for_each(|next| encode_cursor(*next, to));
        to.u32(self.page.keys.len() as u32);
        for key in &self.page.keys {
            encode_cursor(key.at, to);
            to.bytes(&key.name);
            to.u64(key.digest);
        }
    }
}

impl Decode for Digests {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let id = from.u64()?;
        let next = from.bool()?.then(|| decode_cursor(from)).transpose()?;
        let keys = (0..from.u32()?)
            .map(|_| Ok(KeyDigest { at: decode_cursor(from)?, name: from.bytes()?, digest: from.u64()? }));
        Ok(Self { id, page: DigestPage { keys: keys.collect::<Result<_, DecodeError>>()?, next } })
    }
}

fn encode_cursor((database, position): KeyCursor, to: &mut Encoder<'_>) {
    to.u64(database.0);
    to.u16(position.slot.number());
    to.u64(position.hash);
}

fn decode_cursor(from: &mut Decoder) -> Result<KeyCursor, DecodeError> {
    let database = DatabaseId(from.u64()?);
    let slot = Slot::new(from.u16()?).ok_or(DecodeError::Invalid("a slot"))?;
    Ok((database, ScanPosition { slot, hash: from.u64()? }))
}
