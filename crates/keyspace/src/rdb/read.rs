//! Decoding of values, in every encoding that Redis 2.8 to 8.4 writes.

use super::listpack::Element;
use super::string::{read_number, read_owned, read_string, take_array, take_byte};
use super::value::{HashField, Value};
use super::{BadValue, NODE_ELEMENT, NODE_PACKED, intset, listpack, module, stream, types, ziplist};
use base::UnixMillis;
use std::cmp::Ordering;
use twox_hash::XxHash3_64;

/// The most elements that are preallocated, whatever count is declared.
const PREALLOCATE_MAX: usize = 4096;

/// Takes a type and a value of it from the front of `from`.
pub fn read_typed(from: &mut &[u8]) -> Result<Value, BadValue> {
    let kind = take_byte(from)?;
    read_value(kind, from)
}

/// Takes a value of type `kind` from the front of `from`. After `BadValue::Truncated`, more bytes may
/// complete it. After `BadValue::Empty`, `from` is past the value. After other errors, `from` is unspecified.
pub fn read_value(kind: u8, from: &mut &[u8]) -> Result<Value, BadValue> {
    match kind {
        types::STRING => read_owned(from).map(Value::String),
        types::LIST => repeated(from, read_owned).and_then(list),
        types::LIST_ZIPLIST => owned_all(&ziplist::read(&read_string(from)?)?).and_then(list),
        types::LIST_ZIPLISTS => list_of_nodes(from, false),
        types::LIST_LISTPACKS => list_of_nodes(from, true),
        types::SET => repeated(from, read_owned).and_then(set),
        types::SET_INTSET => set(intset::read(&read_string(from)?)?
            .iter()
            .map(|integer| integer.to_string().into_bytes())
            .collect()),
        types::SET_LISTPACK => owned_all(&listpack::read(&read_string(from)?)?).and_then(set),
        types::SORTED_SET_TEXT => {
            repeated(from, |from| Ok((read_owned(from)?, text_score(from)?))).and_then(sorted_set)
        }
        types::SORTED_SET => {
            repeated(from, |from| Ok((read_owned(from)?, f64::from_le_bytes(take_array(from)?))))
                .and_then(sorted_set)
        }
        types::SORTED_SET_ZIPLIST => packed_scores(&ziplist::read(&read_string(from)?)?).and_then(sorted_set),
        types::SORTED_SET_LISTPACK => {
            packed_scores(&listpack::read(&read_string(from)?)?).and_then(sorted_set)
        }
        types::HASH => {
            repeated(from, |from| Ok(field(read_owned(from)?, read_owned(from)?, None))).and_then(hash)
        }
        types::HASH_ZIPMAP => {
            let packed = read_string(from)?;
            let pairs = ziplist::read_map(&packed)?;
            hash(pairs.into_iter().map(|(name, value)| field(name.to_vec(), value.to_vec(), None)).collect())
        }
        types::HASH_ZIPLIST => packed_fields(&ziplist::read(&read_string(from)?)?).and_then(hash),
        types::HASH_LISTPACK => packed_fields(&listpack::read(&read_string(from)?)?).and_then(hash),
        types::HASH_EXPIRY_ABSOLUTE => repeated(from, |from| expiring(from, 1)).and_then(hash),
        types::HASH_EXPIRY => {
            let first = u64::from_le_bytes(take_array(from)?);
            repeated(from, |from| expiring(from, first)).and_then(hash)
        }
        types::HASH_EXPIRY_LISTPACK_BARE => {
            packed_expiring(&listpack::read(&read_string(from)?)?).and_then(hash)
        }
        types::HASH_EXPIRY_LISTPACK => {
            // The earliest expiry time is redundant: the listpack has all of them.
            take_array::<8>(from)?;
            packed_expiring(&listpack::read(&read_string(from)?)?).and_then(hash)
        }
        types::STREAM_1 | types::STREAM_2 | types::STREAM_3 | types::STREAM_5 => {
            stream::read(kind, from).map(Value::Stream)
        }
        types::MODULE => module::read(from),
        types::MODULE_WITHOUT_END => Err(BadValue::Module),
        unknown => Err(BadValue::Type(unknown)),
    }
}

/// Reads a count, and then that many items with `read`.
pub fn repeated<'a, T>(
    from: &mut &'a [u8],
    mut read: impl FnMut(&mut &'a [u8]) -> Result<T, BadValue>,
) -> Result<Vec<T>, BadValue> {
    let count = read_number(from)?;
    // Every item takes at least one byte, so an excessive count ends in `Truncated`.
    let mut all = Vec::with_capacity(usize::try_from(count).unwrap_or(usize::MAX).min(PREALLOCATE_MAX));
    for _ in 0..count {
        all.push(read(from)?);
    }
    Ok(all)
}

/// Whether all names differ from each other.
pub fn distinct<'a>(names: impl Iterator<Item = &'a [u8]>) -> bool {
    // Comparing hashes first spares most comparisons of bytes.
    let mut sorted: Vec<_> = names.map(|name| (XxHash3_64::oneshot(name), name)).collect();
    sorted.sort_unstable();
    sorted.is_sorted_by(|a, b| a < b)
}

fn owned_all(elements: &[Element<'_>]) -> Result<Vec<Vec<u8>>, BadValue> {
    Ok(elements.iter().map(|element| element.to_bytes()).collect())
}

pub(super) fn list(elements: Vec<Vec<u8>>) -> Result<Value, BadValue> {
    if elements.is_empty() { Err(BadValue::Empty) } else { Ok(Value::List(elements)) }
}

pub(super) fn set(members: Vec<Vec<u8>>) -> Result<Value, BadValue> {
    if members.is_empty() {
        return Err(BadValue::Empty);
    }
    if !distinct(members.iter().map(Vec::as_slice)) {
        return Err(BadValue::Malformed("a set with a member twice"));
    }
    Ok(Value::Set(members))
}

pub fn hash(fields: Vec<HashField>) -> Result<Value, BadValue> {
    if fields.is_empty() {
        return Err(BadValue::Empty);
    }
    if !distinct(fields.iter().map(|field| field.field.as_slice())) {
        return Err(BadValue::Malformed("a hash with a field twice"));
    }
    Ok(Value::Hash(fields))
}

pub(super) fn sorted_set(mut members: Vec<(Vec<u8>, f64)>) -> Result<Value, BadValue> {
    if members.is_empty() {
        return Err(BadValue::Empty);
    }
    if members.iter().any(|(_, score)| score.is_nan()) {
        return Err(BadValue::Malformed("a sorted set with a score that is not a number"));
    }
    if !distinct(members.iter().map(|(member, _)| member.as_slice())) {
        return Err(BadValue::Malformed("a sorted set with a member twice"));
    }
    // Redis writes a large sorted set from the highest score down.
    members.sort_by(|(a, a_score), (b, b_score)| in_order((a, *a_score), (b, *b_score)));
    Ok(Value::SortedSet(members))
}

/// The order of sorted-set members. Neither score may be NaN.
pub fn in_order((a, a_score): (&[u8], f64), (b, b_score): (&[u8], f64)) -> Ordering {
    a_score.partial_cmp(&b_score).unwrap_or(Ordering::Equal).then_with(|| a.cmp(b))
}

/// A quicklist. The newer encoding also has nodes that hold one long element.
fn list_of_nodes(from: &mut &[u8], newer: bool) -> Result<Value, BadValue> {
    let mut elements = Vec::new();
    for _ in 0..read_number(from)? {
        list_node(from, newer, &mut elements)?;
    }
    list(elements)
}

/// Takes one node of a quicklist, and appends its elements.
pub(super) fn list_node(from: &mut &[u8], newer: bool, elements: &mut Vec<Vec<u8>>) -> Result<(), BadValue> {
    visit_list_node(from, newer, |element| elements.push(element.to_vec()))
}

/// Takes one node of a quicklist, and calls `visit` with each element. An error may follow some calls.
pub(super) fn visit_list_node(
    from: &mut &[u8],
    newer: bool,
    mut visit: impl FnMut(&[u8]),
) -> Result<(), BadValue> {
    let container = if newer { read_number(from)? } else { NODE_PACKED };
    let node = read_string(from)?;
    match container {
        NODE_ELEMENT => visit(&node),
        NODE_PACKED if newer => listpack::walk(&node, |element| visit(&element.text()))?,
        NODE_PACKED => ziplist::read(&node)?.into_iter().for_each(|element| visit(&element.text())),
        _ => return Err(BadValue::Malformed("a list with a node in a form that doesn't exist")),
    }
    Ok(())
}

pub(super) fn text_score(from: &mut &[u8]) -> Result<f64, BadValue> {
    match take_byte(from)? {
        255 => Ok(f64::NEG_INFINITY),
        254 => Ok(f64::INFINITY),
        253 => Ok(f64::NAN),
        length => parse_score(super::string::take(from, usize::from(length))?),
    }
}

fn parse_score(text: &[u8]) -> Result<f64, BadValue> {
    std::str::from_utf8(text)
        .ok()
        .and_then(|text| text.parse().ok())
        .ok_or(BadValue::Malformed("a sorted set with a score that is not a number"))
}

/// Alternating members and scores.
fn packed_scores(elements: &[Element<'_>]) -> Result<Vec<(Vec<u8>, f64)>, BadValue> {
    let (pairs, []) = elements.as_chunks::<2>() else {
        return Err(BadValue::Malformed("a sorted set with a member without a score"));
    };
    pairs.iter().map(|&[member, score]| Ok((member.to_bytes(), packed_score(score)?))).collect()
}

pub(super) fn packed_score(element: Element<'_>) -> Result<f64, BadValue> {
    match element {
        Element::Integer(integer) => Ok(integer as f64),
        Element::Bytes(text) => parse_score(text),
    }
}

pub(super) fn field(field: Vec<u8>, value: Vec<u8>, expires_at: Option<UnixMillis>) -> HashField {
    HashField { field, value, expires_at }
}

/// Alternating fields and values.
fn packed_fields(elements: &[Element<'_>]) -> Result<Vec<HashField>, BadValue> {
    let (pairs, []) = elements.as_chunks::<2>() else {
        return Err(BadValue::Malformed("a hash with a field without a value"));
    };
    Ok(pairs.iter().map(|[name, value]| field(name.to_bytes(), value.to_bytes(), None)).collect())
}

/// Triples of field, value and expiry time (0 for none).
fn packed_expiring(elements: &[Element<'_>]) -> Result<Vec<HashField>, BadValue> {
    let (triples, []) = elements.as_chunks::<3>() else {
        return Err(BadValue::Malformed("a hash with a field without a value or a time"));
    };
    let expires_at = |time: Element<'_>| match time.integer().map(u64::try_from) {
        Some(Ok(0)) => Ok(None),
        Some(Ok(at)) => Ok(Some(UnixMillis(at))),
        _ => Err(BadValue::Malformed("a hash with an invalid field expiry time")),
    };
    triples
        .iter()
        .map(|&[name, value, time]| Ok(field(name.to_bytes(), value.to_bytes(), expires_at(time)?)))
        .collect()
}

/// Reads an expiry time (0 for none, otherwise the offset from `first` plus one), a field and its value.
pub(super) fn expiring(from: &mut &[u8], first: u64) -> Result<HashField, BadValue> {
    let expires_at = match read_number(from)? {
        0 => None,
        later => {
            let at = first.checked_add(later - 1);
            Some(UnixMillis(at.ok_or(BadValue::Malformed("a hash with an invalid field expiry time"))?))
        }
    };
    Ok(field(read_owned(from)?, read_owned(from)?, expires_at))
}
