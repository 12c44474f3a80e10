//! Reads one page of a shard's keys with their values, for a map-reduce function.

use crate::op::{BadBatch, FetchKey, FetchLevel, slice};
use crate::state_machine::StateMachine;
use crate::workspace::read_set::{self, ReadSet};
use base::compact::{byte, put_slice, put_varint, varint};
use base::database::{Database, ScanPosition};
use base::{DatabaseId, Slot, UnixMillis};
use bytes::Bytes;
use keyspace::View;

/// The maximum number of keys in a page.
const PAGE_KEYS: usize = 1000;

/// A page ends after the key with which it reaches this size, because copying a page blocks the shard.
pub const PAGE_BYTES: u64 = 1 << 20;

impl StateMachine {
    /// Encodes a page of this shard's keys and their values, or returns `None` if they exceed the fetch
    /// limit.
    pub fn read_page(
        &mut self,
        database: DatabaseId,
        from: ScanPosition,
        now: UnixMillis,
    ) -> Option<Vec<u8>> {
        let (mut page, keys) = self.begin_page(database, from, now)?;
        let wanted: Vec<FetchKey<'_>> =
            keys.iter().map(|key| FetchKey { database, key, level: FetchLevel::Value }).collect();
        page.extend(self.fetch(&wanted, now)?.encode()?);
        Some(page)
    }

    /// Scans a page. Returns the encoded page without its values, and the keys whose values must follow.
    pub(crate) fn begin_page(
        &mut self,
        database: DatabaseId,
        from: ScanPosition,
        now: UnixMillis,
    ) -> Option<(Vec<u8>, Vec<Vec<u8>>)> {
        let (mut page, after) = (Vec::new(), self.position_after());
        let keys = encode_page_keys(&self.keyspace_mut()?.database(database, now), from, after, &mut page);
        Some((page, keys))
    }
}

/// Decodes a page: the start of the next one, the keys, and their values.
pub fn decode_page(
    bytes: &Bytes,
    database: DatabaseId,
) -> Result<(Option<ScanPosition>, Vec<Bytes>, ReadSet), BadBatch> {
    let mut rest = &bytes[..];
    let next = match byte(&mut rest)? {
        0 => None,
        _ => {
            let slot = u16::try_from(varint(&mut rest)?).ok().and_then(Slot::new);
            Some(ScanPosition { slot: slot.ok_or(BadBatch("a slot"))?, hash: varint(&mut rest)? })
        }
    };
    let mut keys = Vec::new();
    for _ in 0..varint(&mut rest)? {
        keys.push(bytes.slice_ref(slice(&mut rest)?));
    }
    let wanted: Vec<_> = keys.iter().map(|key| (database, key.clone(), FetchLevel::Value)).collect();
    let values = read_set::decode(&bytes.slice_ref(rest), &wanted)?;
    Ok((next, keys, values))
}

/// Scans one page, and encodes the start of the next page and the keys. Returns the keys. If the scan reaches
/// the end of the shard, the next page starts at `after`.
fn encode_page_keys(
    view: &View<'_>,
    from: ScanPosition,
    after: Option<ScanPosition>,
    to: &mut Vec<u8>,
) -> Vec<Vec<u8>> {
    let (mut keys, mut bytes, mut at) = (Vec::<Vec<u8>>::new(), 0, Some(from));
    while let Some(position) = at.filter(|_| keys.len() < PAGE_KEYS && bytes < PAGE_BYTES) {
        let before = keys.len();
        at = view.scan(position, 1, &mut |key, _| keys.push(key.to_vec()));
        let info = keys[before..].iter().filter_map(|key| view.key_info(key));
        bytes += info.map(|info| info.unpacked_bytes).sum::<u64>();
    }
    let at = at.or(after);
    to.push(u8::from(at.is_some()));
    if let Some(next) = at {
        put_varint(to, next.slot.number().into());
        put_varint(to, next.hash);
    }
    put_varint(to, keys.len() as u64);
    keys.iter().for_each(|key| put_slice(to, key));
    keys
}
