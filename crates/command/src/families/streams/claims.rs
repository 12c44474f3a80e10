//! A group's pending entries list: XPENDING inspects it, and XCLAIM and XAUTOCLAIM transfer entries to
//! another consumer.

use super::{groups, ids};
use crate::Dialect;
use crate::args::{integer, is};
use crate::error::Error;
use crate::execute::Context;
use base::UnixMillis;
use base::database::streams::PendingEntry;
use base::database::{Stream, StreamId};
use base::meter::Meter;
use std::collections::BinaryHeap;

/// The delivery count with which XNACK marks an entry that can't be processed.
pub(super) const DELIVERIES_MAX: u64 = i64::MAX as u64;

/// The delivery count after one more delivery.
pub(super) fn count_delivery(deliveries: u64, dialect: Dialect) -> u64 {
    let max = if dialect >= Dialect::Redis8Types { DELIVERIES_MAX } else { u64::MAX };
    deliveries.saturating_add(1).min(max)
}

/// Milliseconds since the entry was last delivered. An entry that XNACK has released gets the maximum.
fn idle_ms(now: UnixMillis, pending: &PendingEntry) -> i64 {
    if pending.consumer.is_none() {
        return i64::MAX;
    }
    now.0.cast_signed().saturating_sub(pending.delivered_at.0.cast_signed())
}

/// Parses min-idle-time. Entries delivered more recently than that aren't claimed.
fn min_idle(arg: &[u8], otherwise: &'static str) -> Result<i64, Error> {
    integer(arg).map(|idle| idle.max(0)).map_err(|_| Error::Other(otherwise))
}

/// The stream under `key`, if it has this group.
pub(super) fn expect_group<'a>(
    c: &'a Context<'_>,
    key: &[u8],
    group: &[u8],
) -> Result<&'a dyn Stream, Error> {
    c.db.stream(key)?
        .filter(|stream| stream.group(group).is_some())
        .ok_or_else(|| groups::no_key_or_group(key, group))
}

/// Up to `count` pending entries that were last delivered at `since` or earlier, the oldest delivery first.
/// Each result is the time of the entry's last delivery, its id, and its number of deliveries.
pub(super) fn longest_idle(
    stream: &dyn Stream,
    group: &[u8],
    since: UnixMillis,
    count: usize,
) -> Vec<(UnixMillis, StreamId, u64)> {
    let mut found = BinaryHeap::new();
    stream.walk_pending(group, None, StreamId::MIN, &mut |id, pending| {
        if pending.delivered_at <= since && ids::exists(stream, id) {
            found.push((pending.delivered_at, id, pending.deliveries));
            if found.len() > count {
                found.pop();
            }
        }
        true
    });
    found.into_sorted_vec()
}

/// The options of XCLAIM.
#[derive(Default)]
struct ClaimOptions {
    /// IDLE or TIME: the delivery time to record instead of now.
    delivered_at: Option<i64>,
    /// RETRYCOUNT.
    deliveries: Option<u64>,
    force: bool,
    just_ids: bool,
    /// LASTID.
    last_delivered: StreamId,
}

impl ClaimOptions {
    fn parse(args: &[&[u8]], now: i64) -> Result<Self, Error> {
        let mut options = Self::default();
        let mut rest = args;
        loop {
            rest = match rest {
                [] => return Ok(options),
                [arg, tail @ ..] if is(arg, "force") => {
                    options.force = true;
                    tail
                }
                [arg, tail @ ..] if is(arg, "justid") => {
                    options.just_ids = true;
                    tail
                }
                [arg, value, tail @ ..] if is(arg, "idle") => {
                    let idle = integer(value)
                        .map_err(|_| Error::Other("ERR Invalid IDLE option argument for XCLAIM"))?;
                    options.delivered_at = Some(now.saturating_sub(idle));
                    tail
                }
                [arg, value, tail @ ..] if is(arg, "time") => {
                    let time = integer(value)
                        .map_err(|_| Error::Other("ERR Invalid TIME option argument for XCLAIM"))?;
                    options.delivered_at = Some(time);
                    tail
                }
                [arg, value, tail @ ..] if is(arg, "retrycount") => {
                    let count = integer(value)
                        .map_err(|_| Error::Other("ERR Invalid RETRYCOUNT option argument for XCLAIM"))?;
                    options.deliveries = u64::try_from(count).ok();
                    tail
                }
                [arg, value, tail @ ..] if is(arg, "lastid") => {
                    options.last_delivered = ids::exact(value, 0)?;
                    tail
                }
                [arg, ..] => {
                    let shown = String::from_utf8_lossy(arg);
                    return Err(Error::Formatted(format!("ERR Unrecognized XCLAIM option '{shown}'").into()));
                }
            };
        }
    }

    /// The delivery time to record. A time before 1970 or in the future is a client's miscalculation, and is
    /// replaced by now.
    fn delivered_at(&self, now: UnixMillis) -> UnixMillis {
        let at = self.delivered_at.and_then(|at| u64::try_from(at).ok());
        at.map(UnixMillis).filter(|at| *at <= now).unwrap_or(now)
    }
}

pub(super) fn xclaim(c: &mut Context<'_>) -> Result<(), Error> {
    let (key, group, consumer) = (c.args[1], c.args[2], c.args[3]);
    let now = c.db.now();
    let stream = expect_group(c, key, group)?;
    let min_idle = min_idle(c.args[4], "ERR Invalid min-idle-time argument for XCLAIM")?;
    let all: Vec<StreamId> = c.args[5..].iter().map_while(|arg| ids::exact(arg, 0).ok()).collect();
    let options = ClaimOptions::parse(&c.args[5 + all.len()..], now.0.cast_signed())?;
    if c.meter.is_on() && !options.just_ids {
        all.iter().try_for_each(|id| ids::charge_entry(stream, *id, c.meter))?;
    }
    groups::charge_consumer(stream, group, consumer, c.meter)?;
    if let Some(mut info) = stream.group(group)
        && options.last_delivered > info.last_delivered
    {
        info.last_delivered = options.last_delivered;
        c.db.group_put(key, group, info)?;
    }
    groups::touch_consumer(c, key, group, consumer)?;
    let mut claimed = Vec::new();
    for id in all {
        let Some(stream) = c.db.stream(key)? else { break };
        let pending = stream.pending(group, id);
        if !ids::exists(stream, id) {
            // A deleted entry can't be claimed: drop it from the pending list.
            c.db.pending_remove(key, group, id)?;
            continue;
        }
        let deliveries = match pending {
            Some(pending) if min_idle > 0 && idle_ms(now, &pending) < min_idle => continue,
            Some(pending) => pending.deliveries,
            None if options.force => 1,
            None => continue,
        };
        let counted = if options.just_ids { deliveries } else { count_delivery(deliveries, c.dialect) };
        let deliveries = options.deliveries.unwrap_or(counted);
        let delivered_at = options.delivered_at(now);
        c.db.pending_put(
            key,
            group,
            id,
            PendingEntry { consumer: Some(consumer.into()), delivered_at, deliveries },
        )?;
        claimed.push(id);
    }
    if !claimed.is_empty() {
        groups::mark_active(c.db, key, group, consumer)?;
    }
    write_claimed(c, key, &claimed, options.just_ids)
}

/// Writes the claimed entries, or only their ids.
fn write_claimed(c: &mut Context<'_>, key: &[u8], claimed: &[StreamId], just_ids: bool) -> Result<(), Error> {
    c.reply.array(claimed.len());
    let stream = c.db.stream(key)?;
    for id in claimed {
        if just_ids {
            ids::write(&mut c.reply, *id);
        } else if !stream.is_some_and(|stream| ids::write_entry_at(&mut c.reply, stream, *id)) {
            c.reply.null();
        }
    }
    Ok(())
}

/// XAUTOCLAIM examines at most this many pending entries per entry that it may claim.
const ATTEMPTS_PER_CLAIM: usize = 10;
/// The largest COUNT of XAUTOCLAIM.
const CLAIMS_MAX: i64 = i64::MAX / 16;

/// The result of XAUTOCLAIM's scan of the pending list.
#[derive(Default)]
struct AutoclaimScan {
    /// Entries to claim, with their delivery counts.
    stale: Vec<(StreamId, u64)>,
    /// Pending ids whose entries were deleted.
    deleted: Vec<StreamId>,
    /// The cursor for the next call; zero at the end.
    next: StreamId,
}

fn find_stale(
    stream: &dyn Stream,
    group: &[u8],
    from: StreamId,
    count: usize,
    meter: Meter<'_>,
    is_stale: impl Fn(&PendingEntry) -> bool,
) -> AutoclaimScan {
    let mut found = AutoclaimScan::default();
    let mut attempts = count.saturating_mul(ATTEMPTS_PER_CLAIM);
    stream.walk_pending(group, None, from, &mut |id, pending| {
        if attempts == 0
            || meter.charge_elements(1).is_err()
            || found.stale.len() + found.deleted.len() == count
        {
            found.next = id;
            return false;
        }
        attempts -= 1;
        if !ids::exists(stream, id) {
            found.deleted.push(id);
        } else if is_stale(pending) {
            found.stale.push((id, pending.deliveries));
        }
        true
    });
    found
}

pub(super) fn xautoclaim(c: &mut Context<'_>) -> Result<(), Error> {
    let (key, group, consumer) = (c.args[1], c.args[2], c.args[3]);
    let min_idle = min_idle(c.args[4], "ERR Invalid min-idle-time argument for XAUTOCLAIM")?;
    let from = ids::range_start(c.args[5])?;
    let (mut count, mut just_ids) = (100, false);
    let mut rest = &c.args[6..];
    loop {
        rest = match rest {
            [] => break,
            [arg, value, tail @ ..] if is(arg, "count") => {
                let value = integer(value).ok().filter(|value| (1..=CLAIMS_MAX).contains(value));
                count = value.ok_or(Error::Other("ERR COUNT must be > 0"))? as usize;
                tail
            }
            [arg, tail @ ..] if is(arg, "justid") => {
                just_ids = true;
                tail
            }
            _ => return Err(Error::Syntax),
        };
    }
    let now = c.db.now();
    let stream = expect_group(c, key, group)?;
    let found = find_stale(stream, group, from, count, c.meter, |pending| {
        min_idle == 0 || idle_ms(now, pending) >= min_idle
    });
    if c.meter.is_on() && !just_ids {
        found.stale.iter().try_for_each(|(id, _)| ids::charge_entry(stream, *id, c.meter))?;
    }
    groups::charge_consumer(stream, group, consumer, c.meter)?;
    c.meter.check()?;
    groups::touch_consumer(c, key, group, consumer)?;
    for id in &found.deleted {
        c.db.pending_remove(key, group, *id)?;
    }
    for (id, deliveries) in &found.stale {
        let deliveries = if just_ids { *deliveries } else { count_delivery(*deliveries, c.dialect) };
        let pending = PendingEntry { consumer: Some(consumer.into()), delivered_at: now, deliveries };
        c.db.pending_put(key, group, *id, pending)?;
    }
    if !found.stale.is_empty() {
        groups::mark_active(c.db, key, group, consumer)?;
    }
    c.reply.array(3);
    ids::write(&mut c.reply, found.next);
    let claimed: Vec<StreamId> = found.stale.iter().map(|(id, _)| *id).collect();
    write_claimed(c, key, &claimed, just_ids)?;
    c.reply.array(found.deleted.len());
    found.deleted.iter().for_each(|id| ids::write(&mut c.reply, *id));
    Ok(())
}

pub(super) fn xpending(c: &mut Context<'_>) -> Result<(), Error> {
    let (key, group) = (c.args[1], c.args[2]);
    let args = &c.args[3..];
    if args.is_empty() {
        return summarize(c, key, group);
    }
    if !(3..=6).contains(&args.len()) {
        return Err(Error::Syntax);
    }
    let (min_idle, args) = match args {
        [option, idle, rest @ ..] if is(option, "idle") => (integer(idle)?, rest),
        _ => (0, args),
    };
    let (from, to, count, consumer) = match args {
        [from, to, count] => (from, to, count, None),
        // Redis ignores any arguments after the consumer.
        [from, to, count, consumer, ..] => (from, to, count, Some(*consumer)),
        _ => return Err(Error::Syntax),
    };
    let count = usize::try_from(integer(count)?).unwrap_or(0);
    let (from, to) = (ids::range_start(from)?, ids::range_end(to)?);
    let now = c.db.now();
    let stream = expect_group(c, key, group)?;
    let mut found = Vec::new();
    if count > 0 {
        stream.walk_pending(group, consumer, from, &mut |id, pending| {
            if id > to {
                return false;
            }
            if min_idle == 0 || idle_ms(now, pending) >= min_idle {
                if c.meter.charge_copy(pending.consumer.as_deref().map_or(0, <[u8]>::len)).is_err() {
                    return false;
                }
                found.push((id, pending.clone()));
            }
            found.len() < count
        });
    }
    c.reply.array(found.len());
    for (id, pending) in found {
        c.reply.array(4);
        ids::write(&mut c.reply, id);
        c.reply.bulk(pending.consumer.as_deref().unwrap_or_default());
        c.reply.integer(if pending.consumer.is_some() { idle_ms(now, &pending).max(0) } else { -1 });
        c.reply.count(pending.deliveries);
    }
    Ok(())
}

/// XPENDING without a range: the number of pending entries, the first and last id, and the count per
/// consumer.
fn summarize(c: &mut Context<'_>, key: &[u8], group: &[u8]) -> Result<(), Error> {
    let stream = expect_group(c, key, group)?;
    let ends = stream.pending_ends(group);
    let mut consumers = Vec::new();
    stream.walk_consumers(group, &mut |name, info| {
        if info.pending > 0 && c.meter.charge_copy(name.len()).is_ok() {
            consumers.push((name.to_vec(), info.pending));
        }
    });
    let total = stream.pending_len(group);
    c.reply.array(4);
    c.reply.count(total as u64);
    let Some((first, last)) = ends else {
        c.reply.null();
        c.reply.null();
        c.reply.null_array();
        return Ok(());
    };
    ids::write(&mut c.reply, first);
    ids::write(&mut c.reply, last);
    c.reply.array(consumers.len());
    for (name, pending) in consumers {
        c.reply.array(2);
        c.reply.bulk(&name);
        c.reply.text(&pending.to_string());
    }
    Ok(())
}
