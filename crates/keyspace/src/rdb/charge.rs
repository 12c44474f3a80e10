//! Charges a command's meter for the memory of a dump's value, before the value is decoded. A compressed
//! string or a packed element takes far more memory than its bytes in the dump.
//!
//! The walk over the dump holds one string at a time. It ends at the first refused charge or malformed byte,
//! and leaves the reporting of malformed input to the decoder.

use super::foreign::{is_of_valkey, without_key_metadata};
use super::read::text_score;
use super::string::{compressed_length, read_number, read_string, take, take_byte};
use super::{VERSION_FIELD_EXPIRY, module, split_footer, stream, types};
use base::meter::{Account, Allowance, Meter, Overdraft};
use std::borrow::Cow;

/// Counts the elements that are packed into one string of a dump.
type CountElements = fn(&[u8]) -> usize;

/// Each element that follows a stream's nodes, such as a pending entry or a consumer, has at least this many
/// bytes in a dump.
const STREAM_METADATA_BYTES_MIN: usize = 16;

/// Charges the value in a dump of any known version to the request's memory allowance. The stored value
/// counts as growth, and its decoded form as working memory.
pub fn charge_dump(dump: &[u8], meter: Meter<'_>) -> Result<(), Overdraft> {
    if let Some((version, typed)) = split_footer(dump) {
        _ = without_key_metadata(version, typed).map(|mut typed| charge_value(version, &mut typed, meter));
    }
    meter.check()
}

/// Charges the string at the front of `from` to the request's memory allowance, as `charge_dump` would.
pub fn charge_first_string(mut from: &[u8], meter: Meter<'_>) -> Result<(), Overdraft> {
    charge_string(&mut from, |_| 1, meter);
    meter.check()
}

/// The logical size of a serialized value once it is stored, plus the size of its decoded form. Both are in
/// memory during a restore.
pub fn restored_bytes(mut typed: &[u8]) -> usize {
    let account = Some(Account::new(Allowance { growth_bytes: usize::MAX, work_bytes: usize::MAX }));
    let meter = Meter::of(&account);
    charge_value(VERSION_FIELD_EXPIRY, &mut typed, meter);
    meter.work_bytes() + account.map_or(0, |account| account.needed().growth_bytes)
}

fn charge_value(version: u16, from: &mut &[u8], meter: Meter<'_>) -> Option<()> {
    let string = |from: &mut &[u8], count: CountElements| charge_string(from, count, meter).map(drop);
    let (one, none): (CountElements, CountElements) = (|_| 1, |_| 0);
    let kind = take_byte(from).ok()?;
    if matches!(kind, types::HASH_EXPIRY | types::HASH_EXPIRY_LISTPACK) {
        take(from, 8).ok()?;
    }
    match kind {
        types::STRING => return string(from, one),
        types::SET_INTSET => return string(from, intset_len),
        types::HASH_ZIPMAP => return string(from, |packed| packed.len() / 4),
        types::LIST_ZIPLIST | types::SORTED_SET_ZIPLIST | types::HASH_ZIPLIST => {
            return string(from, ziplist_len);
        }
        types::SET_LISTPACK
        | types::SORTED_SET_LISTPACK
        | types::HASH_LISTPACK
        | types::HASH_EXPIRY_LISTPACK
        | types::HASH_EXPIRY_LISTPACK_BARE => return string(from, listpack_len),
        types::MODULE => return module::walk(from, |from| string(from, document_len)),
        types::STREAM_1 | types::STREAM_2 | types::STREAM_3 | types::STREAM_4 | types::STREAM_5 => {
            return charge_stream(from, meter);
        }
        // A number says whether the template's names are a listpack (0) or a counted list. Only strings
        // follow.
        types::TEMPLATE_LISTPACK | types::TEMPLATE_STRINGS => {
            match read_number(from).ok()? {
                0 => string(from, listpack_len)?,
                _ => (0..read_number(from).ok()?).try_for_each(|_| string(from, one))?,
            }
            let count = if kind == types::TEMPLATE_LISTPACK { listpack_len } else { none };
            loop {
                string(from, count)?;
            }
        }
        _ => {}
    }
    (0..read_number(from).ok()?).try_for_each(|_| match kind {
        types::LIST | types::SET => string(from, one),
        types::SORTED_SET => string(from, one).and_then(|()| take(from, 8).ok().map(drop)),
        types::SORTED_SET_TEXT => string(from, one).and_then(|()| text_score(from).ok().map(drop)),
        types::HASH => string(from, one).and_then(|()| string(from, none)),
        types::VALKEY_HASH_EXPIRY if is_of_valkey(version) => {
            string(from, one).and_then(|()| string(from, none)).and_then(|()| take(from, 8).ok().map(drop))
        }
        types::HASH_EXPIRY | types::HASH_EXPIRY_ABSOLUTE => {
            read_number(from).ok().and_then(|_| string(from, one)).and_then(|()| string(from, none))
        }
        types::LIST_ZIPLISTS => string(from, ziplist_len),
        types::LIST_LISTPACKS => {
            let is_one_element = read_number(from).ok()? == 1;
            string(from, if is_one_element { one } else { listpack_len })
        }
        _ => None,
    })
}

/// Charges a stream's entries, and then its groups and producers, to the request's memory allowance.
fn charge_stream(from: &mut &[u8], meter: Meter<'_>) -> Option<()> {
    for _ in 0..read_number(from).ok()? {
        charge_string(from, |_| 0, meter)?;
        // An entry takes at least four listpack elements, and is stored as two: its id and its fields.
        let node = charge_string(from, |node| listpack_len(node) / 2, meter)?;
        charge(stream::repeated_name_bytes(&node)?, meter)?;
    }
    charge(from.len() + from.len() / STREAM_METADATA_BYTES_MIN * meter.element_bytes(), meter)
}

/// Takes a string from the front, and charges its bytes and packed elements to the memory allowance.
fn charge_string<'a>(from: &mut &'a [u8], count: CountElements, meter: Meter<'_>) -> Option<Cow<'a, [u8]>> {
    let unpacked_bytes = compressed_length(from).unwrap_or(0);
    charge(unpacked_bytes, meter)?;
    let string = read_string(from).ok()?;
    charge(string.len() - unpacked_bytes + count(&string) * meter.element_bytes(), meter)?;
    Some(string)
}

/// Charges `bytes` of the value to the memory allowance as growth, and half as much for their decoded form.
fn charge(bytes: usize, meter: Meter<'_>) -> Option<()> {
    meter.charge_growth(bytes).and_then(|()| meter.charge_work(bytes / 2)).ok()
}

/// The element count in the header of a packed collection, at offset `at`. The highest count means unknown,
/// and is replaced by an upper bound.
fn packed_len(packed: &[u8], at: usize) -> usize {
    match packed.get(at..).and_then(<[u8]>::first_chunk).map(|count| u16::from_le_bytes(*count)) {
        Some(count) if count < u16::MAX => count.into(),
        _ => packed.len() / 2,
    }
}

fn listpack_len(packed: &[u8]) -> usize {
    packed_len(packed, 4)
}

fn ziplist_len(packed: &[u8]) -> usize {
    packed_len(packed, 8)
}

/// The number of integers in an intset, whose first byte is the size of one integer.
fn intset_len(packed: &[u8]) -> usize {
    packed.len() / packed.first().map_or(2, |bytes| usize::from(*bytes).max(2))
}

/// Estimates the number of values in a module's string, if the string is the text of a JSON array or object.
fn document_len(text: &[u8]) -> usize {
    match text.first() {
        Some(b'[' | b'{') => text.iter().filter(|byte| matches!(byte, b',' | b'[' | b'{')).count(),
        _ => 0,
    }
}
