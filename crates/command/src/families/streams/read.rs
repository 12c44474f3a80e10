//! Stream reads: XLEN, XRANGE, XREVRANGE, XREAD, and XREADGROUP's delivery to consumers.

use super::counters::Counters;
use super::{claims, groups, ids};
use crate::Dialect;
use crate::args::{at_least, integer, is};
use crate::blocking::WaitCondition;
use crate::charges::{PENDING_ENTRY_BYTES, entry_bytes};
use crate::error::{Error, NilReply};
use crate::execute::Context;
use base::UnixMillis;
use base::database::streams::{Fields, PendingEntry};
use base::database::{Database, Direction, Stream, StreamId};
use resp::{Protocol, Writer};
use std::collections::BTreeSet;

pub(super) fn xlen(c: &mut Context<'_>) -> Result<(), Error> {
    let length = c.db.stream(c.args[1])?.map_or(0, Stream::len);
    c.reply.count(length as u64);
    Ok(())
}

pub(super) fn xrange(c: &mut Context<'_>) -> Result<(), Error> {
    range(c, c.args[2], c.args[3], Direction::Forward)
}

pub(super) fn xrevrange(c: &mut Context<'_>) -> Result<(), Error> {
    range(c, c.args[3], c.args[2], Direction::Backward)
}

fn range(c: &mut Context<'_>, from: &[u8], to: &[u8], direction: Direction) -> Result<(), Error> {
    let (from, to) = (ids::range_start(from)?, ids::range_end(to)?);
    let mut count = None;
    let (options, rest) = c.args[4..].as_chunks::<2>();
    for [option, value] in options {
        if !is(option, "count") {
            return Err(Error::Syntax);
        }
        count = Some(usize::try_from(integer(value)?).unwrap_or(0));
    }
    if !rest.is_empty() {
        return Err(Error::Syntax);
    }
    match c.db.stream(c.args[1])? {
        None => c.reply.array(0),
        Some(_) if count == Some(0) => c.reply.null_array(),
        Some(stream) => {
            let count = count.unwrap_or(usize::MAX).min(ids::count_within(stream, from, to));
            let first = if direction == Direction::Forward { from } else { to };
            write_entries(&mut c.reply, stream, first, direction, count);
        }
    }
    Ok(())
}

/// Writes `count` entries starting at `from`. That many must exist.
pub(super) fn write_entries(
    reply: &mut Writer<'_>,
    stream: &dyn Stream,
    from: StreamId,
    direction: Direction,
    count: usize,
) {
    reply.array(count);
    let mut left = count;
    if left == 0 {
        return;
    }
    stream.walk(from, direction, &mut |id, fields| {
        ids::write_entry(reply, id, fields);
        left -= 1;
        left > 0
    });
}

/// The options of XREAD and XREADGROUP.
struct Options<'a> {
    /// The value of BLOCK.
    block_ms: Option<u64>,
    /// COUNT: the limit on entries per stream.
    count: usize,
    /// GROUP with its consumer.
    group: Option<(&'a [u8], &'a [u8])>,
    no_ack: bool,
    /// CLAIM: pending entries that have been idle for this many milliseconds are delivered first.
    claim: Option<u64>,
    dialect: Dialect,
    /// The argument index of the first key. The keys are followed by as many ids.
    keys_at: usize,
}

impl<'a> Options<'a> {
    fn parse(args: &[&'a [u8]], grouped: bool, dialect: Dialect) -> Result<Self, Error> {
        let mut options = Self {
            block_ms: None,
            count: usize::MAX,
            group: None,
            no_ack: false,
            claim: None,
            dialect,
            keys_at: 0,
        };
        let mut at = 1;
        while let Some(&arg) = args.get(at) {
            let more = args.len() - at - 1;
            if is(arg, "block") && more > 0 {
                options.block_ms = Some(parse_block(args[at + 1])?);
                at += 1;
            } else if is(arg, "count") && more > 0 {
                options.count = match usize::try_from(integer(args[at + 1])?) {
                    Ok(count) if count > 0 => count,
                    _ => usize::MAX,
                };
                at += 1;
            } else if is(arg, "streams") && more > 0 {
                options.keys_at = at + 1;
                break;
            } else if is(arg, "group") && more >= 2 {
                options.group = Some((args[at + 1], args[at + 2]));
                at += 2;
            } else if is(arg, "claim") && more > 0 && grouped && dialect >= Dialect::Redis8 {
                let idle_ms = at_least(args[at + 1], 0, "ERR min-idle-time must be a positive integer")?;
                options.claim = Some(idle_ms as u64);
                at += 1;
            } else if is(arg, "noack") {
                options.no_ack = true;
            } else {
                return Err(Error::Syntax);
            }
            if !grouped && (options.group.is_some() || options.no_ack) {
                let option = if options.no_ack { "NOACK" } else { "GROUP" };
                let text = format!(
                    "ERR The {option} option is only supported by XREADGROUP. You called XREAD instead."
                );
                return Err(Error::Formatted(text.into()));
            }
            at += 1;
        }
        if options.keys_at == 0 {
            return Err(Error::Syntax);
        }
        if !(args.len() - options.keys_at).is_multiple_of(2) {
            let (name, symbol) = if grouped { ("xreadgroup", '>') } else { ("xread", '$') };
            let text = format!(
                "ERR Unbalanced '{name}' list of streams: for each stream key an ID or '{symbol}' must be specified."
            );
            return Err(Error::Formatted(text.into()));
        }
        if grouped && options.group.is_none() {
            return Err(Error::Other("ERR Missing GROUP option for XREADGROUP"));
        }
        Ok(options)
    }

    /// The argument index of the first id.
    fn ids_at(&self, args: &[&[u8]]) -> usize {
        self.keys_at + (args.len() - self.keys_at) / 2
    }

    /// Each key with its unparsed id.
    fn pairs<'w>(&self, args: &'w [&'a [u8]]) -> impl Iterator<Item = (&'a [u8], &'a [u8])> + use<'w, 'a> {
        let (keys, ids) = args[self.keys_at..].split_at((args.len() - self.keys_at) / 2);
        keys.iter().copied().zip(ids.iter().copied())
    }

    /// Handles an empty result: blocks if BLOCK was given, and replies nil otherwise.
    fn block_or_nil(&self, reply: &mut Writer<'_>) -> Result<(), Error> {
        if self.block_ms.is_some() {
            return Err(Error::WouldBlock(NilReply::NullArray));
        }
        reply.null_array();
        Ok(())
    }
}

/// Validates the BLOCK timeout, in milliseconds.
fn parse_block(arg: &[u8]) -> Result<u64, Error> {
    let millis = resp::number::parse_integer(arg);
    match millis.ok_or(Error::Other("ERR timeout is not an integer or out of range"))? {
        // A larger deadline would be indistinguishable from no deadline.
        millis if millis > i64::MAX / 2 => Err(Error::Other("ERR timeout is out of range")),
        millis if millis < 0 => Err(Error::Other("ERR timeout is negative")),
        millis => Ok(millis.unsigned_abs()),
    }
}

/// The id after which XREAD reads: the given id, or the current meaning of `$` or `+`.
fn resolve_start_id(stream: Option<&dyn Stream>, arg: &[u8]) -> Result<StreamId, Error> {
    let last = stream.map_or(StreamId::MIN, |stream| stream.info().last_id);
    match arg {
        b"$" => Ok(last),
        // Just before the newest entry; like `$` if the stream is empty.
        b"+" => Ok(stream.and_then(Stream::newest_id).and_then(StreamId::previous).unwrap_or(last)),
        b">" => Err(Error::Other(
            "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.",
        )),
        _ => ids::exact(arg, 0),
    }
}

/// The arguments of an XREAD that starts to block, with `$` and `+` replaced by concrete ids so that retries
/// keep their original meaning. `None` if there is nothing to replace.
pub fn blocking_args(db: &dyn Database, args: &[&[u8]]) -> Option<Vec<Vec<u8>>> {
    let options = Options::parse(args, false, Dialect::LATEST).ok()?;
    let mut replaced = false;
    let mut all: Vec<Vec<u8>> = args.iter().map(|arg| arg.to_vec()).collect();
    for (at, (key, arg)) in (options.ids_at(args)..).zip(options.pairs(args)) {
        if matches!(arg, b"$" | b"+") {
            let id = resolve_start_id(db.stream(key).ok()?, arg).ok()?;
            all[at] = ids::text(id);
            replaced = true;
        }
    }
    replaced.then_some(all)
}

/// The wait condition of XREAD or XREADGROUP for each stream. `None` if the arguments are malformed.
pub(crate) fn wait_conditions(args: &[&[u8]], grouped: bool) -> Option<Vec<WaitCondition>> {
    let options = Options::parse(args, grouped, Dialect::LATEST).ok()?;
    let condition = |(_, arg): (&[u8], &[u8])| match options.group {
        Some((group, _)) if arg == b">" => Some(WaitCondition::Undelivered(group.to_vec())),
        _ => ids::exact(arg, 0).ok().map(WaitCondition::EntryAfter),
    };
    options.pairs(args).map(condition).collect()
}

/// The value of the option BLOCK. A read of pending entries never blocks.
pub(crate) fn block_ms(args: &[&[u8]], grouped: bool) -> Option<u64> {
    let options = Options::parse(args, grouped, Dialect::LATEST).ok()?;
    options.block_ms.filter(|_| !grouped || options.pairs(args).all(|(_, id)| id == b">"))
}

/// The value of XREADGROUP's option CLAIM.
pub(crate) fn claim_idle_ms(args: &[&[u8]]) -> Option<u64> {
    Options::parse(args, true, Dialect::LATEST).ok()?.claim
}

pub(super) fn xread(c: &mut Context<'_>) -> Result<(), Error> {
    let options = Options::parse(c.args, false, c.dialect)?;
    let mut ready = Vec::new();
    for (key, arg) in options.pairs(c.args) {
        let stream = match c.db.stream(key) {
            // A blocked client keeps waiting until the key holds a stream.
            Err(_) if c.has_waited => continue,
            stream => stream?,
        };
        let after = resolve_start_id(stream, arg)?;
        if let (Some(stream), Some(from)) = (stream, after.next()) {
            let count = ids::count_within(stream, from, StreamId::MAX).min(options.count);
            if count > 0 {
                ready.push((key, stream, from, count));
            }
        }
    }
    if ready.is_empty() {
        return options.block_or_nil(&mut c.reply);
    }
    begin_streams(&mut c.reply, ready.len());
    for (key, stream, from, count) in ready {
        begin_stream(&mut c.reply, key);
        write_entries(&mut c.reply, stream, from, Direction::Forward, count);
    }
    Ok(())
}

fn begin_streams(reply: &mut Writer<'_>, count: usize) {
    match reply.protocol() {
        Protocol::Resp2 => reply.array(count),
        Protocol::Resp3 => reply.map(count),
    }
}

fn begin_stream(reply: &mut Writer<'_>, key: &[u8]) {
    if reply.protocol() == Protocol::Resp2 {
        reply.array(2);
    }
    reply.bulk(key);
}

/// The kind of read that XREADGROUP requests from one stream.
#[derive(Clone, Copy)]
enum GroupRead {
    /// `>`: entries not yet delivered to the group.
    New,
    /// The consumer's own pending entries after this id.
    Pending(StreamId),
}

fn parse_group_read(c: &Context<'_>, key: &[u8], group: &[u8], arg: &[u8]) -> Result<GroupRead, Error> {
    let stream = c.db.stream(key).map_err(|error| stream_deleted(c, error.into()))?;
    if stream.and_then(|stream| stream.group(group)).is_none() {
        let exists = stream.is_some();
        let (key, group) = (String::from_utf8_lossy(key), String::from_utf8_lossy(group));
        let text = format!(
            "NOGROUP No such key '{key}' or consumer group '{group}' in XREADGROUP with GROUP option"
        );
        let error = Error::Formatted(text.into());
        return Err(if exists { error } else { stream_deleted(c, error) });
    }
    match arg {
        b">" => Ok(GroupRead::New),
        b"$" => Err(Error::Other(
            "ERR The $ ID is meaningless in the context of XREADGROUP: use the > ID for new entries, or a proper ID for this consumer's pending entries",
        )),
        b"+" => Err(Error::Other(
            "ERR The + ID is meaningless in the context of XREADGROUP: use the > ID for new entries, or a proper ID for this consumer's pending entries",
        )),
        _ => ids::exact(arg, 0).map(GroupRead::Pending),
    }
}

/// The error for a blocked client whose stream was deleted: Redis 7.2's message, followed by Redis 7.0's.
fn stream_deleted(c: &Context<'_>, error: Error) -> Error {
    if c.has_waited {
        Error::Formatted(format!("{}: the stream key no longer exists", error.text()).into())
    } else {
        error
    }
}

/// XREADGROUP creates the consumer and updates its seen time, whether it gets entries or blocks.
pub(super) fn xreadgroup(c: &mut Context<'_>) -> Result<(), Error> {
    let options = Options::parse(c.args, true, c.dialect)?;
    let Some((group, consumer)) = options.group else { return Err(Error::Syntax) };
    let reads: Vec<(&[u8], GroupRead)> = options
        .pairs(c.args)
        .map(|(key, arg)| Ok((key, parse_group_read(c, key, group, arg)?)))
        .collect::<Result<_, Error>>()?;
    if c.meter.is_on() {
        charge_reads(c, &reads, (group, consumer), &options)?;
    }
    let mut served = 0;
    let mut body = Vec::new();
    for (key, read) in reads {
        groups::touch_consumer(c, key, group, consumer)?;
        let mut out = Writer::new(&mut body, c.reply.protocol());
        served += usize::from(match read {
            GroupRead::New => deliver_new(c.db, &mut out, key, (group, consumer), &options)?,
            GroupRead::Pending(after) => {
                redeliver_pending(c.db, &mut out, key, (group, consumer), after, &options)?
            }
        });
    }
    if served == 0 {
        return options.block_or_nil(&mut c.reply);
    }
    begin_streams(&mut c.reply, served);
    c.reply.raw(&body);
    Ok(())
}

/// Delivers to a consumer the idle entries that it claims, and then new entries. Returns true if it got any.
fn deliver_new(
    db: &mut dyn Database,
    out: &mut Writer<'_>,
    key: &[u8],
    (group, consumer): (&[u8], &[u8]),
    options: &Options<'_>,
) -> Result<bool, Error> {
    let now = db.now();
    let Some(stream) = db.stream(key)? else { return Ok(false) };
    let Some(mut info) = stream.group(group) else { return Ok(false) };
    let idle_since = options.claim.and_then(|idle_ms| now.0.checked_sub(idle_ms));
    let claimed =
        idle_since.map(|since| claims::longest_idle(stream, group, UnixMillis(since), options.count));
    let claimed = claimed.unwrap_or_default();
    let from = info.last_delivered.next();
    let unread = from.map_or(0, |from| ids::count_within(stream, from, StreamId::MAX));
    let count = unread.min(options.count - claimed.len());
    if count + claimed.len() == 0 {
        return Ok(false);
    }
    begin_stream(out, key);
    out.array(count + claimed.len());
    let mut write = |id, fields: Fields<'_>, idle_ms, deliveries| match options.claim {
        None => ids::write_entry(out, id, fields),
        Some(_) => ids::write_entry_with(out, id, fields, &[idle_ms, deliveries]),
    };
    for &(delivered_at, id, deliveries) in &claimed {
        stream.walk(id, Direction::Forward, &mut |id, fields| {
            write(id, fields, delivered_at.until(now), deliveries);
            false
        });
    }
    let mut delivered: Vec<_> = claimed
        .iter()
        .map(|(_, id, before)| (*id, claims::count_delivery(*before, options.dialect)))
        .collect();
    if let Some(from) = from.filter(|_| count > 0) {
        let (counters, mut left) = (Counters::of(stream, options.dialect), count);
        stream.walk(from, Direction::Forward, &mut |id, fields| {
            write(id, fields, 0, 0);
            delivered.extend((!options.no_ack).then_some((id, 1)));
            counters.advance(&mut info, id);
            left -= 1;
            left > 0
        });
        db.group_put(key, group, info)?;
    }
    let owner = (!delivered.is_empty()).then(|| consumer.into());
    for &(id, deliveries) in &delivered {
        let pending = PendingEntry { consumer: owner.clone(), delivered_at: now, deliveries };
        db.pending_put(key, group, id, pending)?;
    }
    if !delivered.is_empty() {
        groups::mark_active(db, key, group, consumer)?;
    }
    Ok(true)
}

/// Redelivers a consumer's pending entries and increments their delivery counts. A deleted entry is returned
/// without fields. Always writes a reply for the stream, even if there is no entry.
fn redeliver_pending(
    db: &mut dyn Database,
    out: &mut Writer<'_>,
    key: &[u8],
    (group, consumer): (&[u8], &[u8]),
    after: StreamId,
    options: &Options<'_>,
) -> Result<bool, Error> {
    let now = db.now();
    let mut entries = Vec::new();
    let Some(stream) = db.stream(key)? else { return Ok(false) };
    if let Some(from) = after.next() {
        stream.walk_pending(group, Some(consumer), from, &mut |id, pending| {
            entries.push((id, pending.deliveries));
            entries.len() < options.count
        });
    }
    begin_stream(out, key);
    out.array(entries.len());
    entries.retain(|(id, _)| {
        let exists = ids::write_entry_at(out, stream, *id);
        if !exists {
            out.array(2);
            ids::write(out, *id);
            out.null_array();
        }
        exists
    });
    for (id, deliveries) in entries {
        let deliveries = claims::count_delivery(deliveries, options.dialect);
        let pending = PendingEntry { consumer: Some(consumer.into()), delivered_at: now, deliveries };
        db.pending_put(key, group, id, pending)?;
    }
    Ok(true)
}

/// Charges the request's memory allowance for the entries that XREADGROUP may deliver, and the pending
/// entries that they become.
fn charge_reads(
    c: &Context<'_>,
    reads: &[(&[u8], GroupRead)],
    (group, consumer): (&[u8], &[u8]),
    options: &Options<'_>,
) -> Result<(), Error> {
    let (mut seen, meter) = (BTreeSet::new(), c.meter);
    for (key, read) in reads {
        let Some(stream) = c.db.stream(key)? else { continue };
        groups::charge_consumer(stream, group, consumer, meter)?;
        let (mut left, mut first_new) =
            (options.count, stream.group(group).and_then(|it| it.last_delivered.next()));
        match (read, options.claim) {
            // If a stream is named twice, its first read changes what the second read gets. So the second
            // read is charged for all entries.
            _ if !seen.insert(key) => {
                (left, first_new) = (usize::MAX, Some(StreamId::MIN));
                meter.charge_elements(stream.pending_len(group))?;
            }
            (GroupRead::Pending(after), _) => {
                first_new = None;
                stream.walk_pending(
                    group,
                    Some(consumer),
                    after.next().unwrap_or(StreamId::MAX),
                    &mut |id, _| {
                        left -= 1;
                        ids::charge_entry(stream, id, meter).is_ok() && left > 0
                    },
                );
            }
            (GroupRead::New, Some(idle_ms)) => {
                meter.charge_elements(left.min(stream.pending_len(group)))?;
                let since = UnixMillis(c.db.now().0.saturating_sub(idle_ms));
                let claimed = claims::longest_idle(stream, group, since, left);
                claimed.iter().try_for_each(|(_, id, _)| ids::charge_entry(stream, *id, meter))?;
            }
            (GroupRead::New, None) => {}
        }
        let pending_bytes = if options.no_ack { 0 } else { PENDING_ENTRY_BYTES };
        first_new.into_iter().for_each(|from| {
            stream.walk(from, Direction::Forward, &mut |_, fields| {
                left -= 1;
                _ = (meter.charge_work(entry_bytes(fields)), meter.charge_growth(pending_bytes));
                left > 0
            })
        });
    }
    Ok(meter.check()?)
}
