//! XNACK releases pending entries. A released entry has no consumer, and counts as idle for an unlimited
//! time.

use super::claims::{DELIVERIES_MAX, expect_group};
use super::ids;
use crate::args::{at_least, integer, is};
use crate::error::Error;
use crate::execute::Context;
use base::UnixMillis;
use base::database::StreamId;
use base::database::streams::PendingEntry;

struct Options {
    ids: Vec<StreamId>,
    /// Computes the new delivery count from the old count.
    mode: fn(u64) -> u64,
    /// RETRYCOUNT, which overrides the mode.
    deliveries: Option<u64>,
    /// FORCE: an entry that isn't pending is added to the pending list.
    force: bool,
}

impl Options {
    fn parse(args: &[&[u8]]) -> Result<Self, Error> {
        let mode: fn(u64) -> u64 = match args[3] {
            mode if is(mode, "silent") => |deliveries| deliveries.saturating_sub(1),
            mode if is(mode, "fail") => |deliveries| deliveries,
            mode if is(mode, "fatal") => |_| DELIVERIES_MAX,
            _ => return Err(Error::Other("ERR mode must be SILENT, FAIL, or FATAL")),
        };
        let (mut options, mut rest) =
            (Self { ids: Vec::new(), mode, deliveries: None, force: false }, &args[4..]);
        loop {
            rest = match rest {
                [] if options.ids.is_empty() => {
                    return Err(Error::Other("ERR syntax error, expected IDS keyword"));
                }
                [] => return Ok(options),
                [option, count, tail @ ..] if is(option, "ids") => {
                    let count = at_least(count, 1, "ERR numids must be a positive integer")?;
                    let split = tail.split_at_checked(count);
                    let (all, tail) = split.ok_or(Error::Other("ERR number of IDs doesn't match numids"))?;
                    options.ids = all.iter().map(|id| ids::exact(id, 0)).collect::<Result<_, _>>()?;
                    tail
                }
                [option, count, tail @ ..] if is(option, "retrycount") => {
                    let count = u64::try_from(integer(count)?);
                    options.deliveries =
                        Some(count.map_err(|_| Error::Other("ERR Invalid RETRYCOUNT value, must be >= 0"))?);
                    tail
                }
                [option, tail @ ..] if is(option, "force") => {
                    options.force = true;
                    tail
                }
                [option, ..] => {
                    let shown = String::from_utf8_lossy(option);
                    return Err(Error::Formatted(format!("ERR Unrecognized XNACK option '{shown}'").into()));
                }
            };
        }
    }
}

pub(super) fn xnack(c: &mut Context<'_>) -> Result<(), Error> {
    let (key, group) = (c.args[1], c.args[2]);
    expect_group(c, key, group)?;
    let (options, mut released) = (Options::parse(c.args)?, 0);
    for id in options.ids {
        let stream = expect_group(c, key, group)?;
        let forced = || (options.force && ids::exists(stream, id)).then_some(0);
        let Some(before) = stream.pending(group, id).map(|pending| pending.deliveries).or_else(forced) else {
            continue;
        };
        let deliveries = options.deliveries.unwrap_or((options.mode)(before));
        c.db.pending_put(
            key,
            group,
            id,
            PendingEntry { consumer: None, delivered_at: UnixMillis(0), deliveries },
        )?;
        released += 1;
    }
    c.reply.count(released);
    Ok(())
}
