//! Measures the memory that keys will take in a cluster, and builds the commands that ask whether they fit.

use super::held::HeldValue;
use super::plan::{Command, to_command};
use base::codec::Encode;
use base::{DatabaseId, DatabaseIndex, OrdMap};
use catalog::forecast::Addition;
use catalog::state::databases::Mode;
use client::human::printable;
use keyspace::AssembledKey;
use keyspace::rdb::Value;
use resp::Frame;
use shard::sizing::{AVAILABLE_DATABASE_BYTES, Sizer, available_bytes_of};

/// One part in this many is added to the measured size: a leader also makes room for the writes in flight.
const MARGIN_SHARE: u64 = 10;

/// The memory that a set of keys needs.
#[derive(Debug)]
pub(crate) struct Demand {
    sizer: Sizer,
    /// The size that each database gains, by its id in the source. The sizes include the margin.
    pub(crate) additions: OrdMap<DatabaseId, Addition>,
    pub(crate) keys: u64,
    /// The size of all keys, without the margin.
    pub(crate) bytes: u64,
    /// The length of each addition's longest element, which can't be divided among requests.
    pub(crate) longest_elements: OrdMap<DatabaseId, usize>,
}

/// The longest element that one request can write into a database under the nodes' memory caps.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ElementLimits {
    /// The limit on a node without data. A longer element can't be written in any order of the keys.
    pub(crate) when_empty: u64,
    /// The limit once the nodes hold the additions that were passed to `element_limits_command`.
    pub(crate) afterwards: u64,
}

impl Demand {
    /// An empty demand.
    pub(crate) fn new(sizer: Sizer) -> Self {
        Self { sizer, additions: OrdMap::new(), keys: 0, bytes: 0, longest_elements: OrdMap::new() }
    }

    /// Measures a key that will be written to a database with this number and mode.
    pub(crate) fn add(
        &mut self,
        database: Option<DatabaseIndex>,
        mode: Mode,
        key: AssembledKey<HeldValue>,
    ) -> Result<(), String> {
        let (source, slot) = (key.database, base::slot_of(&key.key));
        let longest = self.longest_elements.entry(source).or_default();
        *longest = key.value.longest_element().max(*longest);
        let bytes = self.measure(mode, key)?;
        let addition = self.additions.entry(source).or_insert_with(|| Addition {
            database,
            mode,
            slot_bytes: OrdMap::from_iter(
                (mode == Mode::Available).then_some((slot, AVAILABLE_DATABASE_BYTES)),
            ),
        });
        *addition.slot_bytes.entry(slot).or_default() += bytes + bytes / MARGIN_SHARE;
        (self.keys, self.bytes) = (self.keys + 1, self.bytes + bytes);
        Ok(())
    }

    /// The command that asks whether the fraction `1 / parts` of the keys fits.
    pub(crate) fn fit_command(&self, parts: u64) -> Command {
        let mut additions = Vec::from_iter(self.additions.values().cloned());
        for bytes in additions.iter_mut().flat_map(|addition| addition.slot_bytes.values_mut()) {
            *bytes = bytes.div_ceil(parts);
        }
        to_command(&[b"SIHAI", b"RESTORE", b"FIT", &additions.to_bytes()])
    }

    /// Measures the memory of a key. A value in a temporary file counts as the sum of its pieces.
    fn measure(&mut self, mode: Mode, key: AssembledKey<HeldValue>) -> Result<u64, String> {
        let AssembledKey { database, key, value, expires_at } = key;
        let bytes_of = |sizer: &mut Sizer, key, value| match mode {
            Mode::Available => available_bytes_of(AssembledKey { database, key, value, expires_at }),
            Mode::Consistent | Mode::Local(_) => {
                sizer.bytes_of(AssembledKey { database, key, value, expires_at })
            }
        };
        if let HeldValue::Whole(value) = value {
            return Ok(bytes_of(&mut self.sizer, key, value));
        }
        let mut bytes = 0;
        value.visit(|piece| {
            self.sizer.forget_keys();
            bytes += match piece {
                // A filter takes little more than its bits, and a piece of it can't be stored alone.
                Value::Bloom(filter) => filter.bits.len() as u64,
                _ => bytes_of(&mut self.sizer, key.clone(), piece.clone()),
            };
            Ok::<_, String>(())
        })?;
        Ok(bytes)
    }
}

/// The command that asks for the [`ElementLimits`] of each addition's database.
pub(crate) fn element_limits_command(additions: Vec<Addition>) -> Command {
    to_command(&[b"SIHAI", b"RESTORE", b"ELEMENTS", &additions.to_bytes()])
}

/// The limits in the reply to [`element_limits_command`]. There are none unless a node has a memory cap.
pub(crate) fn element_limits_in(reply: &Frame) -> impl Iterator<Item = ElementLimits> {
    reply.elements().unwrap_or_default().chunks(2).filter_map(|pair| match *pair {
        [Frame::Integer(when_empty), Frame::Integer(afterwards)] => {
            Some(ElementLimits { when_empty: when_empty as u64, afterwards: afterwards as u64 })
        }
        _ => None,
    })
}

/// The limits that the keys would exceed, from the reply to [`Demand::fit_command`]. `None` if the keys fit.
pub(crate) fn shortage_in(reply: &Frame) -> Option<String> {
    reply.as_bytes().map(|figures| printable(&String::from_utf8_lossy(figures)).into_owned())
}
