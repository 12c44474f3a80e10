//! Scans of a range of slots: SCAN's option SLOTS, and Valkey's CLUSTERSCAN. The gateway turns both into
//! plain SCANs of the shards that have those slots, so that readers can divide a database among themselves.

use super::slot_stats::slot;
use super::{Cursor, Scan};
use crate::args::is;
use crate::error::Error;
use base::Slot;
use base::database::Kind;
use std::ops::RangeInclusive;

/// The error for SLOTS in a transaction or a script, where the gateway can't turn it into plain SCANs.
pub const SLOTS_NOT_ATOMIC: &str = "ERR SCAN can't take SLOTS in a transaction or a script";

/// The first field of a CLUSTERSCAN cursor. Valkey uses it to detect a new scan order, which never happens
/// here.
const FINGERPRINT: &str = "0";

/// A scan as the gateway runs it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SlotScan<'a> {
    /// The arguments of the plain SCAN.
    pub args: Vec<&'a [u8]>,
    /// The slots whose keys are returned.
    pub slots: RangeInclusive<Slot>,
}

impl<'a> SlotScan<'a> {
    /// Parses `SCAN cursor [SLOTS from to] …`.
    pub fn parse(args: &[&'a [u8]]) -> Result<Self, Error> {
        let mut scan = Self { args: args.to_vec(), slots: all_slots() };
        if let Some(at) = position_of(args, "slots") {
            let [from, to] = *args[at + 1..].first_chunk().ok_or(Error::Syntax)?;
            scan.slots = slot(from)?..=slot(to)?;
            scan.args.drain(at..at + 3);
        }
        if scan.slots.is_empty() {
            return Err(Error::Other("ERR SLOTS takes the first slot and then the last"));
        }
        Scan::parse(&scan.args).map(|_| scan)
    }

    /// Parses `CLUSTERSCAN cursor [MATCH pattern] [COUNT count] [TYPE type] [SLOT slot]`.
    pub fn parse_cluster_scan(args: &[&'a [u8]]) -> Result<Self, Error> {
        let mut scan = Self { args: args.to_vec(), slots: all_slots() };
        scan.args[0] = b"scan";
        scan.args[1] = plain_cursor(args[1]).ok_or(Error::Other("ERR Invalid cursor"))?;
        if let Some(at) = position_of(args, "slot") {
            let only = slot(args.get(at + 1).ok_or(Error::Syntax)?)?;
            scan.slots = only..=only;
            scan.args.drain(at..at + 2);
        }
        if position_of(&scan.args, "slot").is_some() {
            return Err(Error::Other("ERR SLOT option can only be specified once"));
        }
        match Scan::parse(&scan.args)?.kind {
            Some(name) if Kind::named(name).is_none() => Err(Error::Other("ERR unknown type name")),
            _ => Ok(scan),
        }
    }
}

/// Whether the arguments of a SCAN have the option SLOTS.
pub fn has_slots_option(args: &[&[u8]]) -> bool {
    position_of(args, "slots").is_some()
}

/// The text of a CLUSTERSCAN cursor. Cluster clients route the cursor like a key, by its hash tag. The tag is
/// the first number whose slot satisfies `is_accepted`.
pub fn cluster_cursor(cursor: Cursor, is_accepted: impl Fn(Slot) -> bool) -> String {
    let tag =
        (0..1 << 20).map(|tag: u32| tag.to_string()).find(|tag| is_accepted(base::slot_of(tag.as_bytes())));
    format!("{FINGERPRINT}-{{{}}}-{}", tag.unwrap_or_default(), cursor.0)
}

fn plain_cursor(cursor: &[u8]) -> Option<&[u8]> {
    let (_, number) =
        str::from_utf8(cursor).ok()?.rsplit_once("}-").or((cursor == b"0").then_some(("", "0")))?;
    Cursor::parse(number.as_bytes()).is_ok().then_some(number.as_bytes())
}

/// The argument index of an option. Every option before it is assumed to have one value.
fn position_of(args: &[&[u8]], option: &str) -> Option<usize> {
    (2..args.len()).step_by(2).find(|at| is(args[*at], option))
}

fn all_slots() -> RangeInclusive<Slot> {
    Slot::of_hash(0)..=Slot::of_hash(Slot::COUNT - 1)
}
