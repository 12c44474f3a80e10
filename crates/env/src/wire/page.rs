//! The request to run a map function on one page of a shard's keys, and its result.

use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::database::ScanPosition;
use base::{DatabaseId, GroupId, NodeId, SessionId};
use bytes::Bytes;

/// Identifies one page of one call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PageId {
    /// The coordinator's session.
    pub session: SessionId,
    /// The coordinator's id for the call.
    pub id: u64,
    /// The shard.
    pub group: GroupId,
    /// The start of the page.
    pub from: ScanPosition,
}

/// A request to run a function on a page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PageRequest {
    /// The page.
    pub page: PageId,
    /// The database to scan.
    pub database: DatabaseId,
    /// The source of the function's library.
    pub library: Bytes,
    /// The function's name.
    pub function: String,
    /// The function's arguments, besides the keys.
    pub arguments: Vec<Bytes>,
}

/// The result of a `PageRequest`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PageResult {
    /// The function has run.
    Done {
        /// Its return value.
        value: Bytes,
        /// The start of the shard's next page, if there is one.
        next: Option<ScanPosition>,
    },
    /// An error reply for the client.
    Failed(Bytes),
    /// Not executed; the page may be requested again, possibly from another node.
    Retry,
}

impl Encode for PageId {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u32(self.session.node.0);
        to.u64(self.session.incarnation);
        to.u64(self.id);
        to.u32(self.group.0);
        self.from.encode(to);
    }
}

impl Decode for PageId {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let session = SessionId { node: NodeId(from.u32()?), incarnation: from.u64()? };
        let (id, group) = (from.u64()?, GroupId(from.u32()?));
        Ok(Self { session, id, group, from: ScanPosition::decode(from)? })
    }
}

impl Encode for PageRequest {
    fn encode(&self, to: &mut Encoder<'_>) {
        self.page.encode(to);
        to.u64(self.database.0);
        to.bytes(&self.library);
        to.bytes(self.function.as_bytes());
        to.list(self.arguments.iter());
    }
}

impl Decode for PageRequest {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let (page, database) = (PageId::decode(from)?, DatabaseId(from.u64()?));
        let (library, function) = (from.bytes()?, from.bytes()?);
        let function = str::from_utf8(&function).map_err(|_| DecodeError::Invalid("a function's name"))?;
        Ok(Self { page, database, library, function: function.into(), arguments: from.list()? })
    }
}

impl Encode for PageResult {
    fn encode(&self, to: &mut Encoder<'_>) {
        match self {
            PageResult::Done { value, next } => {
                to.u8(1);
                to.bytes(value);
                to.bool(next.is_some());
                if let Some(next) = next {
                    next.encode(to);
                }
            }
            PageResult::Failed(error) => {
                to.u8(2);
                to.bytes(error);
            }
            PageResult::Retry => to.u8(3),
        }
    }
}

impl Decode for PageResult {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(match from.u8()? {
            1 => {
                let value = from.bytes()?;
                let next = from.option()?;
                PageResult::Done { value, next }
            }
            2 => PageResult::Failed(from.bytes()?),
            3 => PageResult::Retry,
            _ => return Err(DecodeError::Invalid("a page result")),
        })
    }
}
