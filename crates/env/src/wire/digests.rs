//! A replica's answer to a request for digests in its log.

use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use keyspace::{DigestPage, KeyDigest};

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
        self.page.next.encode(to);
        to.u32(self.page.keys.len() as u32);
        for key in &self.page.keys {
            key.at.encode(to);
            to.bytes(&key.name);
            to.u64(key.digest);
        }
    }
}

impl Decode for Digests {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let id = from.u64()?;
        let next = from.option()?;
        let keys = (0..from.u32()?)
            .map(|_| Ok(KeyDigest { at: Decode::decode(from)?, name: from.bytes()?, digest: from.u64()? }));
        Ok(Self { id, page: DigestPage { keys: keys.collect::<Result<_, DecodeError>>()?, next } })
    }
}
