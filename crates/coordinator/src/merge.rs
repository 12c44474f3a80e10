//! Merges the shards' parts of a command that concerns all keys into one reply.

use base::GroupId;
use base::codec::Decode;
use base::database::ScanPosition;
use bytes::Bytes;
use command::{Spec, id, scatter};
use resp::{Protocol, Writer};
use shard::errors::RequestError;
use shard::whole_shard::Part;

/// Merges the shards' results of a single-round command into the client's reply. Returns `None` if they can't
/// be decoded. `after` is the position at which a SCAN continues after its shard.
pub(crate) fn merge_parts(
    spec: &Spec,
    protocol: Protocol,
    parts: &[(GroupId, &[u8])],
    after: Option<ScanPosition>,
    seed: u64,
    to: &mut Vec<u8>,
) -> Option<()> {
    if let Some((_, error)) = parts.iter().find(|(_, part)| RequestError::is_overdraft_reply(part)) {
        to.extend_from_slice(error);
        return Some(());
    }
    let read = |(group, bytes): &(GroupId, &[u8])| {
        Some((*group, Part::from_bytes(Bytes::copy_from_slice(bytes)).ok()?))
    };
    let parts = parts.iter().map(read).collect::<Option<_>>()?;
    reply_of_parts(spec, &mut Writer::new(to, protocol), parts, after, seed)
}

/// Writes the client's reply from the shards' decoded parts. Returns `None` if a SCAN has no part. `seed`
/// chooses the shard for RANDOMKEY.
pub fn reply_of_parts(
    spec: &Spec,
    writer: &mut Writer<'_>,
    mut parts: Vec<(GroupId, Part)>,
    after: Option<ScanPosition>,
    seed: u64,
) -> Option<()> {
    match spec.id {
        id::SCAN => {
            let (_, page) = parts.pop()?;
            // At the end of this shard, the scan continues at the next slot of another shard.
            scatter::reply_page(writer, page.next.or(after), &page.keys);
        }
        id::RANDOMKEY => {
            let sizes: Vec<u64> = parts.iter().map(|(_, part)| part.count).collect();
            // Each shard sent a random key along with its size.
            let chosen = scatter::random_shard(&sizes, seed).and_then(|chosen| parts[chosen].1.keys.first());
            writer.bulk_or_null(chosen.map(|key| &key[..]));
        }
        id::KEYS => {
            let keys = Vec::from_iter(parts.iter().flat_map(|(_, part)| &part.keys));
            scatter::reply_keys(writer, &keys);
        }
        _ => writer.count(parts.iter().map(|(_, part)| part.count).sum()),
    }
    Some(())
}
