//! The option parsing and reply format shared by HSCAN, SSCAN and ZSCAN.

use crate::args::{integer, is};
use crate::error::Error;
use crate::glob;
use crate::scatter::{SCAN_COUNT, SCAN_COUNT_MAX, reply_keys};
use base::meter::Meter;
use resp::Writer;
use resp::number::IntegerText;

/// The options of one scan call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ElementScan<'a> {
    /// COUNT: the approximate number of elements to examine.
    pub(crate) count: usize,
    /// MATCH: the filter on returned elements.
    pattern: Option<&'a [u8]>,
}

impl<'a> ElementScan<'a> {
    /// Parses the cursor. Redis parses it before it looks up the key, and the options afterwards.
    pub(crate) fn cursor(arg: &[u8]) -> Result<u64, Error> {
        crate::args::cursor(arg)
    }

    /// Parses the options.
    pub(crate) fn parse(args: &[&'a [u8]]) -> Result<Self, Error> {
        Self::parse_any(args, None).map(|(scan, _)| scan)
    }

    /// Parses the options, also accepting `flag`, which takes no value. Returns whether it was given.
    pub(crate) fn parse_with(args: &[&'a [u8]], flag: &str) -> Result<(Self, bool), Error> {
        Self::parse_any(args, Some(flag))
    }

    fn parse_any(args: &[&'a [u8]], flag: Option<&str>) -> Result<(Self, bool), Error> {
        let mut scan = Self { count: SCAN_COUNT, pattern: None };
        let mut flagged = false;
        let mut rest = args;
        loop {
            rest = match rest {
                [] => return Ok((scan, flagged)),
                [arg, tail @ ..] if flag.is_some_and(|flag| is(arg, flag)) => {
                    flagged = true;
                    tail
                }
                [arg, count, tail @ ..] if is(arg, "count") => {
                    let count = integer(count)?;
                    if count < 1 {
                        return Err(Error::Syntax);
                    }
                    scan.count = usize::try_from(count).unwrap_or(usize::MAX).min(SCAN_COUNT_MAX);
                    tail
                }
                [arg, pattern, tail @ ..] if is(arg, "match") => {
                    scan.pattern = Some(*pattern).filter(|pattern| !glob::matches_all(pattern));
                    tail
                }
                _ => return Err(Error::Syntax),
            };
        }
    }

    /// Whether an element passes MATCH, and `meter` allows a copy of the element and of its value.
    pub(crate) fn takes(&self, element: &[u8], value: &[u8], meter: Meter<'_>) -> bool {
        self.pattern.is_none_or(|pattern| glob::matches(pattern, element))
            && meter.charge_copy(element.len() + value.len()).is_ok()
    }
}

/// Writes a page: the next cursor (0 at the end) and the items.
pub(crate) fn reply_page(reply: &mut Writer<'_>, next: Option<u64>, items: &[Vec<u8>]) {
    reply.array(2);
    reply.bulk(IntegerText::unsigned(next.unwrap_or(0)).as_bytes());
    reply_keys(reply, items);
}
