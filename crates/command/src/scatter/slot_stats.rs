//! The arguments and the reply of CLUSTER SLOT-STATS. Its only metric is the number of keys, as in Redis and
//! Valkey by default.

use crate::args::{integer, is};
use crate::error::Error;
use base::Slot;
use resp::Writer;
use std::cmp::Reverse;
use std::ops::RangeInclusive;

/// The default LIMIT.
const LIMIT: usize = 16;

/// The slots that a request selects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SlotStats {
    /// SLOTSRANGE.
    Range(RangeInclusive<Slot>),
    /// ORDERBY: the slots with the most keys, or with the fewest.
    Top {
        /// LIMIT: the number of slots.
        limit: usize,
        /// ASC: the slots with the fewest keys come first.
        is_ascending: bool,
    },
}

/// Parses a slot's number.
pub fn slot(arg: &[u8]) -> Result<Slot, Error> {
    let number = integer(arg).ok().and_then(|number| u16::try_from(number).ok());
    number.and_then(Slot::new).ok_or(Error::Other("ERR Invalid or out of range slot"))
}

impl SlotStats {
    /// Parses the whole command.
    pub fn parse(args: &[&[u8]]) -> Result<Self, Error> {
        match &args[2..] {
            [by, first, last] if is(by, "slotsrange") => {
                let range = Some(slot(first)?..=slot(last)?).filter(|range| !range.is_empty());
                range
                    .map(Self::Range)
                    .ok_or(Error::Other("ERR Start slot number is greater than end slot number"))
            }
            [by, metric, options @ ..] if is(by, "orderby") && is(metric, "key-count") => {
                Self::parse_top(options)
            }
            [by, ..] if is(by, "orderby") => {
                Err(Error::Other("ERR Unrecognized sort metric for ORDERBY: there is only KEY-COUNT"))
            }
            _ => Err(Error::Syntax),
        }
    }

    fn parse_top(mut options: &[&[u8]]) -> Result<Self, Error> {
        let (mut limit, mut is_ascending) = (LIMIT, false);
        loop {
            options = match options {
                [] => return Ok(Self::Top { limit, is_ascending }),
                [option, count, rest @ ..] if is(option, "limit") => {
                    let count =
                        Some(integer(count)?).filter(|count| (1..=Slot::COUNT.into()).contains(count));
                    limit =
                        count.ok_or(Error::Other("ERR Limit has to lie in between 1 and 16384"))? as usize;
                    rest
                }
                [order, rest @ ..] if is(order, "asc") || is(order, "desc") => {
                    is_ascending = is(order, "asc");
                    rest
                }
                _ => return Err(Error::Syntax),
            };
        }
    }

    /// Writes the slots that the request selects. `slots` lists the slots in order, each with its number of
    /// keys.
    pub fn reply(&self, mut slots: Vec<(Slot, u64)>, reply: &mut Writer<'_>) {
        match *self {
            Self::Range(ref range) => slots.retain(|(slot, _)| range.contains(slot)),
            Self::Top { limit, is_ascending } => {
                if is_ascending {
                    slots.sort_by_key(|(_, keys)| *keys)
                } else {
                    slots.sort_by_key(|(_, keys)| Reverse(*keys))
                }
                slots.truncate(limit);
            }
        }
        reply.array(slots.len());
        for (slot, keys) in slots {
            reply.array(2);
            reply.count(slot.number().into());
            reply.map(1);
            reply.text("key-count");
            reply.count(keys);
        }
    }
}
