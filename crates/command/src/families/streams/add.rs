//! Commands that modify a stream's entries or metadata: XADD, XTRIM, XDEL and XSETID.

use super::idempotence::{self, Producer};
use super::ids::{self, NewId};
use super::references::{self, References};
use crate::Dialect;
use crate::args::{integer, is};
use crate::error::Error;
use crate::execute::Context;
use base::database::streams::{DeduplicationEdit, Fields};
use base::database::{Direction, EventClass, Stream, StreamId};

/// Approximate trimming removes either all entries, or whole blocks of up to this many entries. The blocks
/// are counted from the first entry ever added.
const APPROXIMATE_STEP: u64 = 100;
/// A small MAXLEN shortens the blocks to its own length, but not below this many entries.
const APPROXIMATE_STEP_MIN: u64 = 10;
/// A block has about this many bytes at most, like a node in Redis.
const APPROXIMATE_STEP_BYTES: usize = 4096;
/// The default LIMIT of approximate trimming.
const APPROXIMATE_MAX: u64 = 100 * APPROXIMATE_STEP;

/// The trimming strategy.
#[derive(Clone, Copy)]
enum Keep {
    /// MAXLEN: keep this many entries.
    Newest(u64),
    /// MINID: keep the entries from this id on.
    From(StreamId),
}

/// The options of XTRIM, and of XADD before the id.
#[derive(Default)]
struct Options<'a> {
    keep: Option<Keep>,
    /// `~`: the trimming is approximate.
    approximate: bool,
    limit: Option<u64>,
    /// NOMKSTREAM.
    existing_only: bool,
    references: Option<References>,
    producer: Option<Producer<'a>>,
}

impl<'a> Options<'a> {
    /// Parses options starting at argument 2. Also returns the index of the first argument that isn't an
    /// option.
    fn parse(c: &Context<'a>, adds: bool) -> Result<(Self, usize), Error> {
        let (args, mut options) = (c.args, Self::default());
        let mut at = 2;
        while let Some(&arg) = args.get(at) {
            let more = args.len() - at - 1;
            if adds && arg == b"*" {
                break;
            } else if more > 0 && (is(arg, "maxlen") || is(arg, "minid")) {
                at = options.take_strategy(args, at)?;
            } else if more > 0 && is(arg, "limit") {
                let limit = integer(args[at + 1])?;
                let limit = u64::try_from(limit);
                options.limit =
                    Some(limit.map_err(|_| Error::Other("ERR The LIMIT argument must be >= 0."))?);
                at += 1;
            } else if adds && is(arg, "nomkstream") {
                options.existing_only = true;
            } else if c.has(Dialect::Redis8)
                && options.references.is_none()
                && References::parse(arg).is_some()
            {
                options.references = References::parse(arg);
            } else if adds
                && c.has(Dialect::Redis8Types)
                && let Some((producer, length)) = Producer::parse(&args[at..])
            {
                if options.producer.replace(producer).is_some() {
                    return Err(Error::Other("ERR syntax error, IDMP/IDMPAUTO specified multiple times"));
                }
                at += length - 1;
            } else if adds {
                // This argument must be the id. The id is validated before the combination of options is.
                NewId::parse(arg)?;
                break;
            } else {
                return Err(Error::Syntax);
            }
            at += 1;
        }
        options.check(adds)?;
        Ok((options, at))
    }

    /// Parses MAXLEN or MINID at `at`. Returns the index of its last argument.
    fn take_strategy(&mut self, args: &[&[u8]], at: usize) -> Result<usize, Error> {
        if self.keep.is_some() {
            return Err(Error::Other(
                "ERR syntax error, MAXLEN and MINID options at the same time are not compatible",
            ));
        }
        let mode = if args.len() > at + 2 { args[at + 1] } else { b"" };
        self.approximate = mode == b"~";
        let value = at + if matches!(mode, b"~" | b"=") { 2 } else { 1 };
        let keep = if is(args[at], "maxlen") {
            let length = u64::try_from(integer(args[value])?);
            Keep::Newest(length.map_err(|_| Error::Other("ERR The MAXLEN argument must be >= 0."))?)
        } else {
            Keep::From(ids::exact(args[value], 0)?)
        };
        self.keep = Some(keep);
        Ok(value)
    }

    fn check(&self, adds: bool) -> Result<(), Error> {
        if self.keep.is_none() && self.limit.is_some_and(|limit| limit > 0) {
            return Err(Error::Other(
                "ERR syntax error, LIMIT cannot be used without specifying a trimming strategy",
            ));
        }
        if self.keep.is_none() && !adds {
            return Err(Error::Other("ERR syntax error, XTRIM must be called with a trimming strategy"));
        }
        if self.limit.is_some() && !self.approximate {
            return Err(Error::Other("ERR syntax error, LIMIT cannot be used without the special ~ option"));
        }
        Ok(())
    }

    /// The number of entries beyond the threshold.
    fn excess(&self, stream: &dyn Stream) -> u64 {
        match self.keep {
            None => 0,
            Some(Keep::Newest(length)) => (stream.len() as u64).saturating_sub(length),
            Some(Keep::From(id)) => stream.count_below(id) as u64,
        }
    }

    /// The most entries that may be removed.
    fn limit(&self) -> u64 {
        match self.limit {
            None if self.approximate => APPROXIMATE_MAX,
            None | Some(0) => u64::MAX,
            Some(limit) => limit,
        }
    }

    /// The number of entries in a block of approximate trimming. The oldest entry is the sample for their
    /// sizes.
    fn step(&self, stream: &dyn Stream) -> u64 {
        let mut step = match self.keep {
            Some(Keep::Newest(length)) => length.clamp(APPROXIMATE_STEP_MIN, APPROXIMATE_STEP),
            _ => APPROXIMATE_STEP,
        };
        stream.walk(StreamId::MIN, Direction::Forward, &mut |_, fields| {
            // Only the values count, because Redis stores the names of the fields once for each node.
            let bytes: usize = fields.items().skip(1).step_by(2).map(<[u8]>::len).sum();
            step = step.min(APPROXIMATE_STEP_BYTES.div_ceil(bytes.max(1)) as u64);
            false
        });
        step
    }

    /// The number of oldest entries to remove, regardless of the groups.
    fn trim_count(&self, stream: &dyn Stream, dialect: Dialect) -> usize {
        let (len, excess, limit) = (stream.len() as u64, self.excess(stream), self.limit());
        if !self.approximate || excess == 0 {
            return excess as usize;
        }
        // Redis removes whole radix-tree nodes, of 100 entries by default. There are no such nodes here, but
        // trimming in the same steps gives the lengths that its users expect.
        if excess == len && len <= limit {
            return excess as usize;
        }
        let removed = stream.info().entries_added.saturating_sub(len);
        let step = if dialect >= Dialect::Redis8Types { self.step(stream) } else { APPROXIMATE_STEP };
        let end = removed.saturating_add(excess.min(limit)) / step * step;
        end.saturating_sub(removed) as usize
    }
}

/// Charges the request's memory allowance for the list of ids that trimming with DELREF or ACKED needs.
fn charge_trim(c: &Context<'_>, key: &[u8], options: &Options<'_>) -> Result<(), Error> {
    if !c.meter.is_on() || matches!(options.references, None | Some(References::Keep)) {
        return Ok(());
    }
    let count = c.db.stream(key)?.map_or(0, |stream| options.excess(stream).min(options.limit()));
    Ok(c.meter.charge_elements(count as usize)?)
}

/// Trims the stream and emits the keyspace event. Returns the number of entries removed.
fn trim(c: &mut Context<'_>, key: &[u8], options: &Options<'_>) -> Result<usize, Error> {
    let Some(stream) = c.db.stream(key)? else { return Ok(0) };
    let removed = match options.references {
        None | Some(References::Keep) => {
            let count = options.trim_count(stream, c.dialect);
            if count > 0 {
                c.db.stream_trim(key, count)?;
            }
            count
        }
        Some(references) => {
            let count = options.excess(stream).min(options.limit()) as usize;
            let end = if let Some(Keep::From(id)) = options.keep { Some(id) } else { None };
            references::trim(c.db, key, references, (count, end))?
        }
    };
    if removed > 0 {
        c.db.notify(EventClass::Stream, "xtrim", key);
    }
    Ok(removed)
}

pub(super) fn xadd(c: &mut Context<'_>) -> Result<(), Error> {
    let key = c.args[1];
    let (options, at) = Options::parse(c, true)?;
    let fields = c.args.get(at + 1..).unwrap_or_default();
    if fields.is_empty() || fields.len() % 2 == 1 {
        return Err(Error::Arity("xadd"));
    }
    let id = NewId::parse(c.args[at])?;
    if id == NewId::Exact(StreamId::MIN) {
        return Err(Error::Other("ERR The ID specified in XADD must be greater than 0-0"));
    }
    if options.producer.is_some() && c.args[at] != b"*" {
        return Err(Error::Other("ERR syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs"));
    }
    let mut digest = [0; 16];
    let message = options.producer.map(|producer| producer.key(fields, &mut digest)).transpose()?;
    let stream = c.db.stream(key)?;
    if let Some(id) =
        stream.zip(message).and_then(|(stream, message)| idempotence::find(stream, message, c.db.now()))
    {
        c.db.stream_deduplicate(key, DeduplicationEdit::CountDuplicate(id))?;
        ids::write(&mut c.reply, id);
        return Ok(());
    }
    let last = match stream {
        None if options.existing_only => {
            c.reply.null();
            return Ok(());
        }
        None => StreamId::MIN,
        Some(stream) => stream.info().last_id,
    };
    if last == StreamId::MAX {
        return Err(Error::Other(
            "ERR The stream has exhausted the last possible ID, unable to add more items",
        ));
    }
    let id = id.resolve(last, c.db.now().0).ok_or(Error::Other(
        "ERR The ID specified in XADD is equal or smaller than the target stream top item",
    ))?;
    charge_trim(c, key, &options)?;
    c.db.stream_append(key, id, Fields::packed(&Fields::pack(fields)))?;
    message.map(|message| idempotence::record(c.db, key, message, id)).transpose()?;
    c.db.notify(EventClass::Stream, "xadd", key);
    trim(c, key, &options)?;
    ids::write(&mut c.reply, id);
    Ok(())
}

pub(super) fn xtrim(c: &mut Context<'_>) -> Result<(), Error> {
    let (options, _) = Options::parse(c, false)?;
    charge_trim(c, c.args[1], &options)?;
    let removed = trim(c, c.args[1], &options)?;
    c.reply.count(removed as u64);
    Ok(())
}

pub(super) fn xdel(c: &mut Context<'_>) -> Result<(), Error> {
    let key = c.args[1];
    if c.db.stream(key)?.is_none() {
        c.reply.integer(0);
        return Ok(());
    }
    let all: Vec<StreamId> = c.args[2..].iter().map(|arg| ids::exact(arg, 0)).collect::<Result<_, _>>()?;
    let removed = c.db.stream_remove(key, &all)?;
    if removed > 0 {
        c.db.notify(EventClass::Stream, "xdel", key);
    }
    c.reply.count(removed as u64);
    Ok(())
}

pub(super) fn xsetid(c: &mut Context<'_>) -> Result<(), Error> {
    let key = c.args[1];
    let id = ids::exact(c.args[2], 0)?;
    let mut added = None;
    let mut deleted = StreamId::MIN;
    let (options, rest) = c.args[3..].as_chunks::<2>();
    for [option, value] in options {
        if is(option, "entriesadded") {
            let count = u64::try_from(integer(value)?);
            added = Some(count.map_err(|_| Error::Other("ERR entries_added must be positive"))?);
        } else if is(option, "maxdeletedid") {
            deleted = ids::exact(value, 0)?;
            if id < deleted {
                return Err(Error::Other(
                    "ERR The ID specified in XSETID is smaller than the provided max_deleted_entry_id",
                ));
            }
        } else {
            return Err(Error::Syntax);
        }
    }
    if !rest.is_empty() {
        return Err(Error::Syntax);
    }
    let stream = ids::expect(c, key)?;
    let mut info = stream.info();
    if id < info.max_deleted_id {
        return Err(Error::Other(
            "ERR The ID specified in XSETID is smaller than current max_deleted_entry_id",
        ));
    }
    if stream.newest_id().is_some_and(|newest| id < newest) {
        return Err(Error::Other(
            "ERR The ID specified in XSETID is smaller than the target stream top item",
        ));
    }
    if added.is_some_and(|added| added < stream.len() as u64) {
        return Err(Error::Other(
            "ERR The entries_added specified in XSETID is smaller than the target stream length",
        ));
    }
    info.last_id = id;
    info.entries_added = added.unwrap_or(info.entries_added);
    if deleted != StreamId::MIN {
        info.max_deleted_id = deleted;
    }
    c.db.stream_set_info(key, info)?;
    c.db.notify(EventClass::Stream, "xsetid", key);
    c.reply.ok();
    Ok(())
}
