//! One shard's part of a command that concerns all keys, such as `DBSIZE`, `KEYS` or `SCAN`.

use crate::op::Invocation;
use base::Slot;
use base::codec::{DecodeError, Decoder, Encode, Encoder};
use base::database::{Database, ScanPosition};
use bytes::Bytes;
use catalog::digest::fnv1a;
use command::{id, scatter};
use keyspace::View;
use resp::Writer;

/// One shard's result, as encoded between nodes.
pub struct Part {
    /// The number of keys in its part of the database.
    pub count: u64,
    /// The keys that the command selected.
    pub keys: Vec<Bytes>,
    /// Where a SCAN continues in this shard, if it does.
    pub next: Option<ScanPosition>,
}

impl Part {
    /// Equal for equal results of one command. KEYS and SCAN don't depend on the number of keys.
    pub(crate) fn digest(&self, spec: &command::Spec) -> u64 {
        if matches!(spec.id, id::DBSIZE | id::EXISTS) {
            return self.count;
        }
        let next = self.next.map_or(0, |next| scatter::Cursor::of(next).0);
        self.keys
            .iter()
            .fold(next, |digest, key| fnv1a(fnv1a(digest, &(key.len() as u64).to_le_bytes()), key))
    }
}

base::codec!(Part { count, keys, next });

/// Runs one shard's part of a read-only command. The gateway merges the parts. A SCAN that reaches the
/// end of the shard continues at `after`.
pub(crate) fn run_part(
    invocation: &Invocation<'_>,
    db: &dyn Database,
    seed: u64,
    after: Option<ScanPosition>,
    to: &mut Vec<u8>,
) {
    let part = part_of(invocation, db, seed);
    let next = part.next.or(after.filter(|_| invocation.spec.id == id::SCAN));
    Part { next, ..part }.encode(&mut Encoder::new(to));
}

/// One shard's part of CLUSTER SLOT-STATS: for each slot with keys, its number and their count.
pub(crate) fn count_slots(db: &View<'_>, to: &mut Vec<u8>) {
    let counts: Vec<_> = db.slot_lengths().collect();
    let mut to = Encoder::new(to);
    to.u32(counts.len() as u32);
    for (slot, count) in counts {
        to.u32(slot.number().into());
        to.u64(count);
    }
}

/// Decodes a shard's part of CLUSTER SLOT-STATS.
pub fn decode_slot_counts(part: Bytes) -> Result<Vec<(Slot, u64)>, DecodeError> {
    let mut from = Decoder::new(part);
    (0..from.u32()?).map(|_| Ok((Slot::of_hash(from.u32()? as u16), from.u64()?))).collect()
}

/// One shard's part of a read-only command.
pub(crate) fn part_of(invocation: &Invocation<'_>, db: &dyn Database, seed: u64) -> Part {
    let args = &invocation.args;
    let mut part = Part { count: db.len(), keys: Vec::new(), next: None };
    match invocation.spec.id {
        id::SCAN => {
            if let Ok(scan) = scatter::Scan::parse(args) {
                let page = scatter::scan_page(db, scan.cursor.position(), &scan, invocation.dialect);
                part.keys = page.keys.into_iter().map(Bytes::from).collect();
                part.next = page.next;
            }
        }
        id::KEYS => {
            part.keys = scatter::keys_matching(db, args[1]).into_iter().map(Bytes::from).collect();
        }
        id::EXISTS => part.count = args[1..].iter().filter(|key| db.kind(key).is_some()).count() as u64,
        id::RANDOMKEY => part.keys = db.pick(seed).into_iter().map(Bytes::from).collect(),
        _ => {}
    }
    part
}

/// Runs a scatter-gather command on the only shard, as in a transaction, and writes the client's reply.
pub(crate) fn run_alone(invocation: &Invocation<'_>, db: &dyn Database, seed: u64, to: &mut Vec<u8>) {
    let mut writer = Writer::new(to, invocation.protocol);
    let args = &invocation.args;
    match invocation.spec.id {
        id::SCAN => match scatter::Scan::parse(args) {
            Ok(scan) => {
                let page = scatter::scan_page(db, scan.cursor.position(), &scan, invocation.dialect);
                scatter::reply_page(&mut writer, page.next, &page.keys);
            }
            Err(error) => writer.error(error),
        },
        id::KEYS => scatter::reply_keys(&mut writer, &scatter::keys_matching(db, args[1])),
        id::RANDOMKEY => writer.bulk_or_null(db.pick(seed).as_deref()),
        _ => writer.count(db.len()),
    }
}
