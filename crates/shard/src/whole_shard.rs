//! One shard's part of a command that concerns all keys, such as `DBSIZE`, `KEYS` or `SCAN`.

use crate::op::Invocation;
use crate::spending::Spending;
use base::Slot;
use base::codec::{DecodeError, Decoder, Encode, Encoder};
use base::database::{Database, ScanPosition};
use base::meter::{Meter, Overdraft};
use bytes::Bytes;
use catalog::digest::fnv1a;
use command::{glob, id, scatter};
use keyspace::View;
use resp::Writer;

/// The memory charged for a listed key besides its name, for its entries in the shard's and gateway's lists.
const NAME_BYTES: usize = 32;

/// One shard's result, as encoded between nodes.
pub struct Part {
    /// The number of keys in the shard's part of the database.
    pub count: u64,
    /// The keys that the command selected.
    pub keys: Vec<Bytes>,
    /// Where a SCAN continues in this shard. `None` if the scan has reached the shard's end.
    pub next: Option<ScanPosition>,
}

impl Part {
    /// A hash of the result, by which a commit validates it. For KEYS and SCAN, the hash leaves out `count`.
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

/// Whether the keys that a command would list fit into the command's memory. If they don't fit, the error is
/// appended to `to`.
pub(crate) fn admit_listing(
    invocation: &Invocation<'_>,
    db: &dyn Database,
    spending: Option<&Spending>,
    to: &mut Vec<u8>,
) -> bool {
    let charge = |it: &Spending| {
        it.run(to, |meter, _| {
            let charged = charge_listing(invocation, db, it.shards, meter);
            // Only released work counts as needed, and a refusal must say how much the listing needs.
            meter.release_work_to(0);
            Ok(charged?)
        })
    };
    let Some(Err(error)) = spending.map(charge) else { return true };
    Writer::new(to, invocation.protocol).error(error);
    false
}

/// Charges the request's memory allowance for the key names that KEYS or SCAN would copy, without copying
/// them. The gateway of a KEYS holds the parts of all `shards` together, so each name is charged once per
/// shard.
fn charge_listing(
    invocation: &Invocation<'_>,
    db: &dyn Database,
    shards: usize,
    meter: Meter<'_>,
) -> Result<(), Overdraft> {
    let (args, mut bytes) = (&invocation.args, 0);
    if invocation.spec.id == id::KEYS {
        let all = glob::matches_all(args[1]);
        let mut visit = |key: &[u8], _| {
            bytes += if all || glob::matches(args[1], key) { (key.len() + NAME_BYTES) * shards } else { 0 };
        };
        let mut next = Some(ScanPosition::default());
        while let Some(from) = next {
            next = db.scan(from, scatter::SCAN_COUNT_MAX, &mut visit);
        }
    } else if invocation.spec.id == id::SCAN
        && let Ok(scan) = scatter::Scan::parse(args)
    {
        db.scan(scan.cursor.position(), scan.count.clamp(1, scatter::SCAN_COUNT_MAX), &mut |key, kind| {
            bytes += if scan.matches(key, kind) { key.len() + NAME_BYTES } else { 0 };
        });
    }
    meter.charge_work(bytes)
}

/// One shard's part of CLUSTER SLOT-STATS: the number and the key count of each slot that has keys.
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
            Ok(scan) => scatter::reply_sole_page(to, db, &scan, invocation.dialect),
            Err(error) => writer.error(error),
        },
        id::KEYS => scatter::reply_keys(&mut writer, &scatter::keys_matching(db, args[1])),
        id::RANDOMKEY => writer.bulk_or_null(db.pick(seed).as_deref()),
        _ => writer.count(db.len()),
    }
}
