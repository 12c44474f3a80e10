//! The encodings of Bloom filters: Redis's module value, the header of its BF.SCANDUMP, and a module value of
//! our own for a part of a filter. They are specified in docs/formats/keyspace.md.

use super::module::{
    self, read_bytes, read_double, read_unsigned, write_bytes, write_double, write_unsigned,
};
use super::string::take_array;
use super::{BadValue, FilterPart};
use base::database::Kind;
use base::database::filters::{FILTER_BYTES_MAX, FilterInfo, LayerInfo};

/// The name and version of the module value for a part.
pub(super) const PART_TYPE: (&str, u64) = ("sihai-bfp", 0);
/// The version of Redis's module value.
const VERSION: u64 = 4;

/// Option flag: the number of bits isn't rounded to a power of two.
const UNROUNDED: u64 = 1;
/// Option flag: hashes have 64 bits. Only filters from before 2018 lack this flag.
const WIDE_HASHES: u64 = 4;
const NON_SCALING: u64 = 8;

/// The most layers of a filter. Each layer halves the error rate, and no double can be halved this often.
pub(crate) const LAYERS_MAX: usize = 1100;
/// The limit of a layer's capacity and item count. It exceeds any count that a filter's bits allow, and the
/// sum of the counts can't overflow.
const COUNT_MAX: u64 = 1 << 48;

const MALFORMED: BadValue = BadValue::Malformed("a Bloom filter with impossible parameters");

/// The best number of hashes, with the digits of ln 2 that Redis uses.
#[allow(clippy::approx_constant, reason = "Redis refuses a filter if it computes another number")]
pub(crate) fn hashes_for(bits_per_item: f64) -> u32 {
    (0.693_147_180_559_945 * bits_per_item).ceil() as u32
}

/// Whether a layer is consistent, and within the limits.
pub(crate) fn is_valid_layer(layer: &LayerInfo) -> bool {
    layer.error_rate > 0.0
        && layer.error_rate < 1.0
        && layer.hashes == hashes_for(layer.bits_per_item)
        && (1..=LAYERS_MAX).contains(&(layer.hashes as usize))
        && (1..=FILTER_BYTES_MAX).contains(&layer.bytes)
        && (1..=COUNT_MAX).contains(&layer.capacity)
        && layer.count <= COUNT_MAX
}

fn options_of(info: &FilterInfo) -> u64 {
    UNROUNDED | WIDE_HASHES | if info.is_scaling { 0 } else { NON_SCALING }
}

/// Checks a layer against the redundant fields that are stored with it.
fn checked_layer(layer: LayerInfo, bits: u64, power: u64) -> Result<LayerInfo, BadValue> {
    let is_power = power == 0 || bits.is_power_of_two() && u64::from(bits.trailing_zeros()) == power;
    if is_valid_layer(&layer) && bits == layer.bytes * 8 && is_power { Ok(layer) } else { Err(MALFORMED) }
}

fn checked_info(options: u64, expansion: u64, layers: Vec<LayerInfo>) -> Result<FilterInfo, BadValue> {
    let expansion = u32::try_from(expansion).map_err(|_| MALFORMED)?;
    let info = FilterInfo { expansion, is_scaling: options & NON_SCALING == 0, layers };
    if !(1..=LAYERS_MAX).contains(&info.layers.len()) {
        return Err(MALFORMED);
    }
    if options & WIDE_HASHES == 0 || info.bytes() > FILTER_BYTES_MAX {
        Err(BadValue::Module)
    } else {
        Ok(info)
    }
}

/// Takes the fields of Redis's module value from the front.
pub(super) fn read(version: u64, from: &mut &[u8]) -> Result<FilterPart, BadValue> {
    if !(2..=VERSION).contains(&version) {
        return Err(BadValue::Module);
    }
    let (_total, layer_count, options) = (read_unsigned(from)?, read_unsigned(from)?, read_unsigned(from)?);
    let expansion = if version == VERSION { read_unsigned(from)? } else { 2 };
    let (mut layers, mut all_bits) = (Vec::new(), Vec::new());
    for _ in 0..layer_count {
        let (capacity, error_rate) = (read_unsigned(from)?, read_double(from)?);
        let hashes = u32::try_from(read_unsigned(from)?).map_err(|_| MALFORMED)?;
        let (bits_per_item, bits, power) = (read_double(from)?, read_unsigned(from)?, read_unsigned(from)?);
        let own_bits = read_bytes(from)?;
        let (bytes, count) = (own_bits.len() as u64, read_unsigned(from)?);
        let layer = LayerInfo { capacity, count, error_rate, bits_per_item, hashes, bytes };
        layers.push(checked_layer(layer, bits, power)?);
        all_bits.extend_from_slice(&own_bits);
    }
    Ok(FilterPart { info: checked_info(options, expansion, layers)?, offset: 0, bits: all_bits })
}

/// Takes the fields of a part from the front.
pub(super) fn read_part(from: &mut &[u8]) -> Result<FilterPart, BadValue> {
    let info = read_header(&read_bytes(from)?)?;
    let (offset, bits) = (read_unsigned(from)?, read_bytes(from)?.into_owned());
    let fits = offset.saturating_add(bits.len() as u64) <= info.bytes();
    if fits { Ok(FilterPart { info, offset, bits }) } else { Err(MALFORMED) }
}

/// Appends a whole filter as Redis's module value, or a part of a filter as Sihai's own module value.
pub(super) fn write(to: &mut Vec<u8>, FilterPart { info, offset, bits }: &FilterPart) {
    if bits.len() as u64 != info.bytes() {
        return module::write(to, PART_TYPE, |to| {
            write_bytes(to, &write_header(info));
            write_unsigned(to, *offset);
            write_bytes(to, bits);
        });
    }
    write_filter_head(to, info);
    let mut rest = &bits[..];
    for layer in &info.layers {
        write_layer_head(to, layer);
        write_bytes(to, rest.split_off(..layer.bytes as usize).unwrap_or_default());
        write_unsigned(to, layer.count);
    }
    module::write_end(to);
}

/// Appends the stretch of Redis's module value that holds the bits of one piece of a filter. No piece may be
/// empty.
pub(super) fn write_piece(to: &mut Vec<u8>, FilterPart { info, offset, bits }: &FilterPart) {
    let (start, end) = (*offset, offset + bits.len() as u64);
    if start == 0 {
        write_filter_head(to, info);
    }
    let mut layer_start = 0;
    for layer in &info.layers {
        let layer_end = layer_start + layer.bytes;
        let (from, until) = (start.max(layer_start), end.min(layer_end));
        if from < until {
            if from == layer_start {
                write_layer_head(to, layer);
                module::write_bytes_length(to, layer.bytes);
            }
            to.extend_from_slice(&bits[(from - start) as usize..(until - start) as usize]);
            if until == layer_end {
                write_unsigned(to, layer.count);
            }
        }
        layer_start = layer_end;
    }
    if end == info.bytes() {
        module::write_end(to);
    }
}

fn write_filter_head(to: &mut Vec<u8>, info: &FilterInfo) {
    module::write_id(to, (Kind::Bloom.name(), VERSION));
    let head = [info.count(), info.layers.len() as u64, options_of(info), info.expansion.into()];
    head.into_iter().for_each(|number| write_unsigned(to, number));
}

fn write_layer_head(to: &mut Vec<u8>, layer: &LayerInfo) {
    write_unsigned(to, layer.capacity);
    write_double(to, layer.error_rate);
    write_unsigned(to, layer.hashes.into());
    write_double(to, layer.bits_per_item);
    write_unsigned(to, layer.bytes * 8);
    write_unsigned(to, 0);
}

/// Decodes the first chunk of BF.SCANDUMP.
pub(crate) fn read_header(mut from: &[u8]) -> Result<FilterInfo, BadValue> {
    let long = |from: &mut &[u8]| take_array(from).map(u64::from_le_bytes).map_err(|_| MALFORMED);
    let short = |from: &mut &[u8]| take_array(from).map(u32::from_le_bytes).map_err(|_| MALFORMED);
    let from = &mut from;
    let (_total, layer_count, options, expansion) = (long(from)?, short(from)?, short(from)?, short(from)?);
    let mut layers = Vec::new();
    for _ in 0..layer_count {
        let (bytes, bits, count) = (long(from)?, long(from)?, long(from)?);
        let (error_rate, bits_per_item) = (f64::from_bits(long(from)?), f64::from_bits(long(from)?));
        let (hashes, capacity) = (short(from)?, long(from)?);
        let power = *from.split_off_first().ok_or(MALFORMED)?;
        let layer = LayerInfo { capacity, count, error_rate, bits_per_item, hashes, bytes };
        layers.push(checked_layer(layer, bits, power.into())?);
    }
    if from.is_empty() { checked_info(options.into(), expansion.into(), layers) } else { Err(MALFORMED) }
}

/// The first chunk of BF.SCANDUMP.
pub(crate) fn write_header(info: &FilterInfo) -> Vec<u8> {
    let mut to = info.count().to_le_bytes().to_vec();
    let head = [info.layers.len() as u32, options_of(info) as u32, info.expansion];
    to.extend(head.into_iter().flat_map(u32::to_le_bytes));
    for layer in &info.layers {
        let (error_rate, bits_per_item) = (layer.error_rate.to_bits(), layer.bits_per_item.to_bits());
        let sizes = [layer.bytes, layer.bytes * 8, layer.count, error_rate, bits_per_item];
        to.extend(sizes.into_iter().flat_map(u64::to_le_bytes));
        to.extend(layer.hashes.to_le_bytes());
        to.extend(layer.capacity.to_le_bytes());
        to.push(0);
    }
    to
}
