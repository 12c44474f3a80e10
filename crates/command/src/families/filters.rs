//! Bloom filters: the `BF.*` commands of Redis 8.

use crate::args::{float, integer, is};
use crate::error::Error;
use crate::execute::Context;
use crate::spec::{self, Flags as F, Group, Scope, Spec};
use base::database::filters::CHUNK_BYTES_MAX;
use base::database::filters::FilterInfo;
use base::database::filters::{FILTER_BYTES_MAX, FilterEdit, FilterError, FilterOptions};
use base::database::{Database, Filter};
use resp::{Protocol, Writer};

const READS: &[F] = &[F::READONLY, F::FAST];
const WRITES: &[F] = &[F::WRITE, F::DENYOOM];

const fn filter(id: u16, name: &'static str, arity: i32, summary: &'static str) -> Spec {
    let complexity = "O(K) for each item, with K hash functions in all layers";
    Spec::new(id, name, arity, Group::Bloom, Scope::Keys).docs("8.0.0", complexity, summary)
}

pub(crate) const SPECS: &[Spec] = &[
    filter(800, "bf.reserve", -4, "Creates an empty filter.")
        .flags(WRITES)
        .keys_at(spec::KEY_ADDED_TO)
        .handler(reserve),
    filter(801, "bf.add", 3, "Adds an item, and returns whether it is new.")
        .flags(WRITES)
        .keys_at(spec::KEY_ADDED_TO)
        .handler(add),
    filter(802, "bf.madd", -3, "Adds items, and returns which are new.")
        .flags(WRITES)
        .keys_at(spec::KEY_ADDED_TO)
        .handler(add_many),
    filter(803, "bf.insert", -4, "Adds items, to a filter with these parameters if there is none.")
        .flags(WRITES)
        .keys_at(spec::KEY_ADDED_TO)
        .handler(insert),
    filter(804, "bf.exists", 3, "Returns whether an item may have been added.")
        .flags(READS)
        .keys_at(spec::KEY_READ)
        .handler(exists),
    filter(805, "bf.mexists", -3, "Returns which items may have been added.")
        .flags(READS)
        .keys_at(spec::KEY_READ)
        .handler(exist),
    filter(806, "bf.info", -2, "Returns a filter's capacity, size and counts.")
        .flags(READS)
        .keys_at(spec::KEY_INSPECTED)
        .handler(info),
    filter(807, "bf.card", 2, "Returns how many items were added.")
        .flags(READS)
        .keys_at(spec::KEY_INSPECTED)
        .handler(cardinality),
    filter(808, "bf.debug", 2, "Describes a filter's layers.")
        .flags(READS)
        .keys_at(spec::KEY_INSPECTED)
        .handler(debug),
    filter(809, "bf.scandump", 3, "Returns the next chunk of a filter, for BF.LOADCHUNK.")
        .flags(READS)
        .keys_at(spec::KEY_READ)
        .handler(scan_dump),
    filter(810, "bf.loadchunk", 4, "Restores a chunk of a filter from BF.SCANDUMP.")
        .flags(WRITES)
        .keys_at(spec::KEY_UPDATED)
        .handler(load_chunk),
];

/// The options of a filter that is created by adding an item. These are Redis's defaults.
const DEFAULTS: FilterOptions =
    FilterOptions { error_rate: 0.01, capacity: 100, expansion: 2, is_scaling: true };
/// A higher error rate is lowered to this, as in Redis.
const ERROR_RATE_MAX: f64 = 0.25;
const CAPACITY_MAX: i64 = 1 << 30;
const EXPANSION_MAX: i64 = 1 << 15;

impl From<FilterError> for Error {
    fn from(error: FilterError) -> Self {
        match error {
            FilterError::Missing => Error::Other("ERR not found"),
            FilterError::Exists => Error::Other("ERR item exists"),
            FilterError::Full => Error::Other("ERR non scaling filter is full"),
            FilterError::BadChunk => Error::Other("ERR received bad data"),
            FilterError::TooLarge => Error::Formatted(
                format!("ERR the filter would take more than {FILTER_BYTES_MAX} bytes (bloom-bytes-max)")
                    .into(),
            ),
        }
    }
}

fn error_rate(arg: &[u8]) -> Result<f64, Error> {
    let rate = float(arg).ok_or(Error::Other("ERR bad error rate"))?;
    let is_valid = rate > 0.0 && rate < 1.0;
    is_valid
        .then_some(rate.min(ERROR_RATE_MAX))
        .ok_or(Error::Other("ERR error rate must be in the range (0.000000, 1.000000)"))
}

/// Parses the integer parameter `name`.
fn parameter(arg: &[u8], name: &str, min: i64, max: i64) -> Result<u64, Error> {
    let text = match integer(arg) {
        Ok(number) if (min..=max).contains(&number) => return Ok(number as u64),
        Ok(_) => format!("ERR {name} must be in the range [{min}, {max}]"),
        Err(_) => format!("ERR bad {name}"),
    };
    Err(Error::Formatted(text.into()))
}

fn set_expansion(options: &mut FilterOptions, arg: &[u8]) -> Result<(), Error> {
    options.expansion = parameter(arg, "expansion", 0, EXPANSION_MAX)? as u32;
    options.is_scaling &= options.expansion > 0;
    Ok(())
}

fn reserve(c: &mut Context<'_>) -> Result<(), Error> {
    if c.args.len() > 7 {
        return Err(Error::Arity("bf.reserve"));
    }
    let (error_rate, capacity) = (error_rate(c.args[2])?, parameter(c.args[3], "capacity", 1, CAPACITY_MAX)?);
    // As in Redis, unknown options are ignored.
    let position = |name| (4..c.args.len()).find(|index| is(c.args[*index], name));
    let is_scaling = position("nonscaling").is_none();
    let mut options = FilterOptions { error_rate, capacity, is_scaling, ..DEFAULTS };
    if let Some(index) = position("expansion") {
        set_expansion(&mut options, c.args.get(index + 1).ok_or(Error::Other("ERR no expansion"))?)?;
        if options.expansion > 0 && !is_scaling {
            return Err(Error::Other("ERR Nonscaling filters cannot expand"));
        }
    }
    charge_layers(c, Some(options), 0)?;
    c.db.filter_edit(c.args[1], FilterEdit::Create(options))??;
    c.reply.ok();
    Ok(())
}

fn write_bool(reply: &mut Writer<'_>, value: bool) {
    match reply.protocol() {
        Protocol::Resp2 => reply.integer(value.into()),
        Protocol::Resp3 => reply.bool(value),
    }
}

/// Creates the filter with `options` if the key is missing. Without options, a missing key is an error.
fn open(db: &mut dyn Database, key: &[u8], options: Option<FilterOptions>) -> Result<(), Error> {
    if db.filter(key)?.is_none() {
        db.filter_edit(key, FilterEdit::Create(options.ok_or(FilterError::Missing)?))??;
    }
    Ok(())
}

/// Adds an item to an existing filter. Returns whether the item is new.
fn add_item(db: &mut dyn Database, key: &[u8], item: &[u8]) -> Result<bool, Error> {
    match db.filter_edit(key, FilterEdit::Add(item))? {
        Err(FilterError::Exists) => Ok(false),
        result => Ok(result.map(|()| true)?),
    }
}

/// Charges the request's memory allowance for the layers that the command's filter would gain from this many
/// new items. A missing filter would be created with `options`.
fn charge_layers(c: &Context<'_>, options: Option<FilterOptions>, items: usize) -> Result<(), Error> {
    if !c.meter.is_on() {
        return Ok(());
    }
    let charge = |layer: &FilterOptions| c.meter.charge_growth(layer.layer_bytes() as usize);
    let info = c.db.filter(c.args[1])?.map(Filter::info);
    let (mut layer, count) = match (info.zip(info.and_then(|info| info.layers.last())), options) {
        (Some((&FilterInfo { expansion, is_scaling, .. }, last)), _) => (
            FilterOptions { error_rate: last.error_rate, capacity: last.capacity, expansion, is_scaling },
            last.count,
        ),
        (None, Some(options)) => charge(&options).map(|()| (options, 0))?,
        (None, None) => return Ok(()),
    };
    let mut room = layer.capacity.saturating_sub(count);
    while layer.is_scaling && room < items as u64 {
        layer.capacity = layer.capacity.saturating_mul(layer.expansion.into()).max(1);
        layer.error_rate /= 2.0;
        charge(&layer)?;
        room = room.saturating_add(layer.capacity);
    }
    Ok(())
}

fn add(c: &mut Context<'_>) -> Result<(), Error> {
    charge_layers(c, Some(DEFAULTS), 1)?;
    open(c.db, c.args[1], Some(DEFAULTS))?;
    let is_new = add_item(c.db, c.args[1], c.args[2])?;
    write_bool(&mut c.reply, is_new);
    Ok(())
}

fn add_many(c: &mut Context<'_>) -> Result<(), Error> {
    add_items(c, Some(DEFAULTS), &c.args[2..])
}

/// Adds items until an item doesn't fit. That item's error is the last element of the reply.
fn add_items(c: &mut Context<'_>, options: Option<FilterOptions>, items: &[&[u8]]) -> Result<(), Error> {
    charge_layers(c, options, items.len())?;
    open(c.db, c.args[1], options)?;
    let mut results = Vec::with_capacity(items.len());
    let error =
        items.iter().try_for_each(|item| add_item(c.db, c.args[1], item).map(|is_new| results.push(is_new)));
    c.reply.array(results.len() + usize::from(error.is_err()));
    results.into_iter().for_each(|is_new| write_bool(&mut c.reply, is_new));
    error.unwrap_or_else(|error| c.reply.error(error));
    Ok(())
}

fn insert(c: &mut Context<'_>) -> Result<(), Error> {
    let (mut options, mut creates, mut rest) = (DEFAULTS, true, c.args[2..].iter());
    while let Some(option) = rest.next().filter(|option| !is(option, "items")) {
        let mut value = || rest.next().ok_or(Error::Arity("bf.insert"));
        match option {
            _ if is(option, "error") => options.error_rate = error_rate(value()?)?,
            _ if is(option, "capacity") => {
                options.capacity = parameter(value()?, "capacity", 1, CAPACITY_MAX)?
            }
            _ if is(option, "expansion") => set_expansion(&mut options, value()?)?,
            _ if is(option, "nocreate") => creates = false,
            _ if is(option, "nonscaling") => options.is_scaling = false,
            _ => return Err(Error::Other("ERR Unknown argument received")),
        }
    }
    match rest.as_slice() {
        [] => Err(Error::Arity("bf.insert")),
        items => add_items(c, creates.then_some(options), items),
    }
}

/// As in Redis, a key of another type contains no item.
fn exists(c: &mut Context<'_>) -> Result<(), Error> {
    let filter = c.db.filter(c.args[1]).ok().flatten();
    for item in &c.args[2..] {
        write_bool(&mut c.reply, filter.is_some_and(|filter| filter.contains(item)));
    }
    Ok(())
}

fn exist(c: &mut Context<'_>) -> Result<(), Error> {
    c.reply.array(c.args.len() - 2);
    exists(c)
}

fn existing<'a>(db: &'a dyn Database, key: &[u8]) -> Result<&'a dyn Filter, Error> {
    Ok(db.filter(key)?.ok_or(FilterError::Missing)?)
}

fn info(c: &mut Context<'_>) -> Result<(), Error> {
    /// The overhead that Redis reports, for the filter and for each layer.
    const OVERHEAD_BYTES: (u64, u64) = (32, 64);
    if c.args.len() > 3 {
        return Err(Error::Arity("bf.info"));
    }
    let info = existing(c.db, c.args[1])?.info();
    let layers = info.layers.len() as u64;
    let mut fields = vec![
        ("capacity", "Capacity", Some(info.layers.iter().map(|layer| layer.capacity).sum())),
        ("size", "Size", Some(info.bytes() + OVERHEAD_BYTES.0 + OVERHEAD_BYTES.1 * layers)),
        ("filters", "Number of filters", Some(layers)),
        ("items", "Number of items inserted", Some(info.count())),
        ("expansion", "Expansion rate", info.is_scaling.then_some(info.expansion.into())),
    ];
    fields.retain(|(option, ..)| c.args.get(2).is_none_or(|wanted| is(wanted, option)));
    let has_labels = c.args.len() == 2 || c.reply.protocol() == Protocol::Resp3;
    match fields.len() {
        0 => return Err(Error::Other("ERR Invalid information value")),
        count if has_labels => c.reply.map(count),
        count => c.reply.array(count),
    }
    for (_, label, value) in fields {
        if has_labels {
            c.reply.simple(label);
        }
        match value {
            Some(value) => c.reply.count(value),
            None => c.reply.null(),
        }
    }
    Ok(())
}

fn cardinality(c: &mut Context<'_>) -> Result<(), Error> {
    c.reply.count(c.db.filter(c.args[1])?.map_or(0, |filter| filter.info().count()));
    Ok(())
}

fn debug(c: &mut Context<'_>) -> Result<(), Error> {
    let info = existing(c.db, c.args[1])?.info();
    c.reply.array(1 + info.layers.len());
    c.reply.text(&format!("size:{}", info.count()));
    for layer in &info.layers {
        let (bytes, bits, hashes, capacity) = (layer.bytes, layer.bytes * 8, layer.hashes, layer.capacity);
        let (count, rate) = (layer.count, layer.error_rate);
        c.reply.text(&format!(
            "bytes:{bytes} bits:{bits} hashes:{hashes} hashwidth:64 capacity:{capacity} size:{count} ratio:{rate:?}"
        ));
    }
    Ok(())
}

/// Parses the cursor of a chunk. A negative cursor points beyond the end of every filter.
fn chunk_cursor(arg: &[u8]) -> Result<u64, Error> {
    integer(arg).map(i64::cast_unsigned).map_err(|_| Error::Other("ERR Second argument must be numeric"))
}

fn scan_dump(c: &mut Context<'_>) -> Result<(), Error> {
    let (filter, cursor) = (existing(c.db, c.args[1])?, chunk_cursor(c.args[2])?);
    c.meter.within(|| c.meter.charge_work(filter.info().bytes().min(CHUNK_BYTES_MAX) as usize))?;
    let (next, chunk) = filter.chunk(cursor);
    c.reply.array(2);
    c.reply.count(next);
    c.reply.bulk(&chunk);
    Ok(())
}

fn load_chunk(c: &mut Context<'_>) -> Result<(), Error> {
    let (cursor, chunk) = (chunk_cursor(c.args[2])?, c.args[3]);
    if cursor == 1 && c.meter.is_on() {
        c.meter.charge_growth(c.db.bytes_of_header(chunk).unwrap_or(0) as usize)?;
    }
    c.db.filter_edit(c.args[1], FilterEdit::Load(cursor, chunk))??;
    c.reply.ok();
    Ok(())
}
