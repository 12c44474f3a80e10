//! Encoding of values. Small collections are written as one packed string, as Redis stores them, and others
//! element by element. Most functions append a value without its type byte, and return the type.

use super::listpack::Writer;
use super::read::in_order;
use super::string::{integer, write_number, write_string};
use super::value::{HashField, StreamValue, Value};
use super::{NODE_ELEMENT, NODE_PACKED, VERSION, VERSION_REDIS_8_8, filter, intset, module, stream, types};
use base::UnixMillis;
use resp::number::IntegerText;

/// Collections within these limits on count and member size are packed. They are Redis's defaults, so Redis
/// needn't convert what it loads.
const PACKED_MEMBERS_MAX: usize = 128;
const PACKED_MEMBER_BYTES_MAX: usize = 64;
/// The most members of a set that is written as an intset. This is Redis's default too.
const INTEGERS_MAX: usize = 512;
/// The size of a list's nodes; longer elements are nodes of their own.
const NODE_BYTES_MAX: usize = 8192;
/// The longest result of `short_scientific`: a sign, 15 digits, a point and an exponent such as `e-6`.
const SCIENTIFIC_BYTES_MAX: usize = 20;

/// Appends a value with its type.
pub fn write_typed(to: &mut Vec<u8>, value: &Value) {
    let at = to.len();
    to.push(0);
    to[at] = write_value(to, value);
}

/// Appends a value without its type byte, and returns the type.
pub fn write_value(to: &mut Vec<u8>, value: &Value) -> u8 {
    match value {
        Value::String(bytes) => {
            write_string(to, bytes);
            types::STRING
        }
        Value::List(elements) => write_list(to, elements.iter().map(Vec::as_slice)),
        Value::Set(members) => write_set(to, members.iter().map(Vec::as_slice)),
        Value::Hash(fields) => write_hash(to, fields.iter().map(HashField::parts)),
        Value::SortedSet(members) => {
            write_sorted_set(to, members.iter().map(|(member, score)| (member.as_slice(), *score)))
        }
        Value::Stream(value) => write_stream(to, value),
        Value::Json(document) => {
            module::write_document(to, document);
            types::MODULE
        }
        Value::Bloom(part) => {
            filter::write(to, part);
            types::MODULE
        }
    }
}

/// Like `write_value`, for a file of this version. Before version 11 there are no listpack sets, and no
/// active times of stream consumers. Only version 14 has idempotent producers and released entries.
pub fn write_value_for(version: u16, to: &mut Vec<u8>, value: &Value) -> u8 {
    match value {
        Value::Set(members) if version < VERSION && !is_intset(members.iter().map(Vec::as_slice)) => {
            write_number(to, members.len() as u64);
            members.iter().for_each(|member| write_string(to, member));
            types::SET
        }
        Value::Stream(value) if version != VERSION_REDIS_8_8 => {
            stream::write(to, value, if version < VERSION { types::STREAM_2 } else { types::STREAM_3 })
        }
        value => write_value(to, value),
    }
}

fn is_intset<'a>(members: impl ExactSizeIterator<Item = &'a [u8]>) -> bool {
    members.len() <= INTEGERS_MAX && members.into_iter().all(|member| integer(member).is_some())
}

/// Appends a string with its type.
pub fn write_string_value(to: &mut Vec<u8>, value: &[u8]) {
    to.push(types::STRING);
    write_string(to, value);
}

/// Appends a list, and returns its type.
pub fn write_list<'a>(to: &mut Vec<u8>, elements: impl Iterator<Item = &'a [u8]> + Clone) -> u8 {
    let mut nodes: u64 = 0;
    let start = to.len();
    let mut node = Writer::new();
    let flush = |node: &mut Writer, body: &mut Vec<u8>, nodes: &mut u64| {
        if !node.is_empty() {
            *nodes += 1;
            write_number(body, NODE_PACKED);
            write_string(body, &std::mem::replace(node, Writer::new()).finish());
        }
    };
    for element in elements {
        if node.len_bytes() + element.len() > NODE_BYTES_MAX {
            flush(&mut node, to, &mut nodes);
        }
        if element.len() > NODE_BYTES_MAX {
            nodes += 1;
            write_number(to, NODE_ELEMENT);
            write_string(to, element);
        } else {
            node.push(element);
        }
    }
    flush(&mut node, to, &mut nodes);
    // The number of nodes precedes the nodes.
    let end = to.len();
    write_number(to, nodes);
    let count_bytes = to.len() - end;
    to[start..].rotate_right(count_bytes);
    types::LIST_LISTPACKS
}

/// Appends a set, and returns its type.
pub fn write_set<'a>(to: &mut Vec<u8>, members: impl Iterator<Item = &'a [u8]> + Clone) -> u8 {
    let count = members.clone().count();
    if count <= INTEGERS_MAX
        && let Some(mut integers) = members.clone().map(integer).collect::<Option<Vec<i64>>>()
    {
        integers.sort_unstable();
        write_string(to, &intset::write(&integers));
        return types::SET_INTSET;
    }
    if is_small(count, members.clone()) {
        write_packed(to, members);
        return types::SET_LISTPACK;
    }
    write_number(to, count as u64);
    members.for_each(|member| write_string(to, member));
    types::SET
}

/// Appends a hash given as (field, value, expiry time), and returns its type.
pub fn write_hash<'a>(
    to: &mut Vec<u8>,
    fields: impl Iterator<Item = (&'a [u8], &'a [u8], Option<UnixMillis>)> + Clone,
) -> u8 {
    let count = fields.clone().count();
    if let Some(first) = fields.clone().filter_map(|(_, _, expires_at)| expires_at).min() {
        to.extend_from_slice(&first.0.to_le_bytes());
        write_number(to, count as u64);
        fields.for_each(|field| write_expiring_field(to, first, field));
        return types::HASH_EXPIRY;
    }
    let items = fields.flat_map(|(field, value, _)| [field, value]);
    if is_small(count, items.clone()) {
        write_packed(to, items);
        return types::HASH_LISTPACK;
    }
    write_number(to, count as u64);
    items.for_each(|item| write_string(to, item));
    types::HASH
}

/// Appends a field of a hash whose earliest expiry time is `first`.
pub(super) fn write_expiring_field(
    to: &mut Vec<u8>,
    first: UnixMillis,
    (field, value, expires_at): (&[u8], &[u8], Option<UnixMillis>),
) {
    write_number(to, expires_at.map_or(0, |at| at.0.saturating_sub(first.0).saturating_add(1)));
    write_string(to, field);
    write_string(to, value);
}

/// Appends a field as Valkey does when fields expire: with its value and its expiry time, or -1.
pub(super) fn write_valkey_field(to: &mut Vec<u8>, field: &HashField) {
    write_string(to, &field.field);
    write_string(to, &field.value);
    to.extend_from_slice(&field.expires_at.map_or(u64::MAX, |at| at.0).to_le_bytes());
}

/// Appends a sorted set whose members are given in order, and returns its type.
pub fn write_sorted_set<'a>(to: &mut Vec<u8>, members: impl Iterator<Item = (&'a [u8], f64)> + Clone) -> u8 {
    let count = members.clone().count();
    // Redis relies on the order within a listpack.
    let ordered = || members.clone().is_sorted_by(|&a, &b| in_order(a, b).is_lt());
    if is_small(count, members.clone().map(|(member, _)| member)) && ordered() {
        let mut packed = Writer::new();
        for (member, score) in members {
            packed.push(member);
            push_score(&mut packed, score);
        }
        write_string(to, &packed.finish());
        return types::SORTED_SET_LISTPACK;
    }
    write_number(to, count as u64);
    for (member, score) in members {
        write_string(to, member);
        to.extend_from_slice(&score.to_le_bytes());
    }
    types::SORTED_SET
}

/// Appends a stream, and returns its type.
///
/// # Panics
/// If a pending entry refers to an unknown consumer.
pub fn write_stream(to: &mut Vec<u8>, value: &StreamValue) -> u8 {
    stream::write(to, value, if value.needs_redis_8_8() { types::STREAM_5 } else { types::STREAM_3 })
}

fn is_small<'a>(count: usize, mut items: impl Iterator<Item = &'a [u8]>) -> bool {
    count <= PACKED_MEMBERS_MAX && items.all(|item| item.len() <= PACKED_MEMBER_BYTES_MAX)
}

fn write_packed<'a>(to: &mut Vec<u8>, items: impl Iterator<Item = &'a [u8]>) {
    let mut packed = Writer::new();
    items.for_each(|item| packed.push(item));
    write_string(to, &packed.finish());
}

/// Adds a score as an integer, or as the shortest decimal that Redis parses to the same double.
fn push_score(packed: &mut Writer, score: f64) {
    let whole = score as i64;
    // Integers up to 2^53 are exact as doubles. Negative zero has no integer form.
    if whole as f64 == score && whole.unsigned_abs() <= 1 << 53 && (whole != 0 || score.is_sign_positive()) {
        packed.push_integer(whole);
    } else if score.is_infinite() {
        packed.push(if score > 0.0 { b"inf" } else { b"-inf" });
    } else if let Some(text) = short_scientific(score, &mut [0; SCIENTIFIC_BYTES_MAX]) {
        packed.push(text);
    } else {
        packed.push(format!("{score:e}").as_bytes());
    }
}

/// Formats a score as `{:e}` does, but several times faster, if the score has only a few decimal places.
/// Decimals of up to 15 digits all parse to different doubles, so such a decimal is the shortest one for its
/// double.
fn short_scientific(score: f64, buffer: &mut [u8; SCIENTIFIC_BYTES_MAX]) -> Option<&[u8]> {
    let (scaled, places) = [(1e3, 3), (1e6, 6)].into_iter().find_map(|(scale, places)| {
        let scaled = (score.abs() * scale + 0.5) as i64;
        let is_exact = (1..10_i64.pow(15)).contains(&scaled) && scaled as f64 / scale == score.abs();
        is_exact.then_some((scaled, places))
    })?;
    let digits = IntegerText::new(scaled);
    let exponent = IntegerText::new(digits.as_bytes().len() as i64 - 1 - places);
    let (first, fraction) = digits.as_bytes().split_first()?;
    let fraction = &fraction[..fraction.iter().rposition(|digit| *digit != b'0').map_or(0, |last| last + 1)];
    let mut length = 0;
    let mut push = |byte: &u8| {
        buffer[length] = *byte;
        length += 1;
    };
    if score < 0.0 {
        push(&b'-');
    }
    push(first);
    if !fraction.is_empty() {
        push(&b'.');
    }
    fraction.iter().for_each(&mut push);
    push(&b'e');
    exponent.as_bytes().iter().for_each(push);
    Some(&buffer[..length])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_scores_are_formatted_like_all_others() {
        let (mut rng, mut formatted) = (base::Rng::new(1), 0);
        for _ in 0..200_000 {
            let digits = 10_u64.pow(1 + rng.below(17) as u32);
            let decimal = rng.below(digits) as f64 / 10_u64.pow(rng.below(9) as u32) as f64;
            for score in [decimal, -decimal, decimal.next_up()] {
                if let Some(text) = short_scientific(score, &mut [0; SCIENTIFIC_BYTES_MAX]) {
                    assert_eq!(String::from_utf8_lossy(text), format!("{score:e}"));
                    formatted += 1;
                }
            }
        }
        assert!(formatted > 100_000);
    }
}
