//! The values of Redis modules. A module value is a module id followed by fields. Each field begins with its
//! type, so that a reader can skip a value that it doesn't know.

use super::string::{read_number, read_string, take, take_array, write_number, write_string};
use super::{BadValue, Value, filter};
use base::database::Kind;
use base::database::documents::Json;
use json::BadJson;
use std::borrow::Cow;

const END: u64 = 0;
const SIGNED: u64 = 1;
const UNSIGNED: u64 = 2;
const FLOAT: u64 = 3;
const DOUBLE: u64 = 4;
const STRING: u64 = 5;

const MALFORMED: BadValue = BadValue::Malformed("data of a module in a form that doesn't exist");

/// A module id is a name of nine of these characters, six bits each, and then ten bits of version.
const CHARACTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
const VERSION_BITS: u32 = 10;

/// The module version that stores a JSON document as text, with an optional index after it.
const JSON_INDEXED: u64 = 2;
/// The module version that stores a JSON document as text. Redis 8, Redis Stack and Valkey's module all read
/// it.
const JSON_TEXT: u64 = 3;
/// The module version that stores a JSON document as CBOR, since Redis 8.8.
const JSON_CBOR: u64 = 4;

/// The type's name in a module id.
pub(super) fn name(id: u64) -> String {
    (0..9)
        .rev()
        .map(|place| char::from(CHARACTERS[(id >> (VERSION_BITS + 6 * place)) as usize & 63]))
        .collect()
}

/// Takes a value from the front.
pub(super) fn read(from: &mut &[u8]) -> Result<Value, BadValue> {
    let id = read_number(from)?;
    let (name, version) = (name(id), id % (1 << VERSION_BITS));
    let value = match Kind::named(name.as_bytes()).filter(|kind| kind.name() == name) {
        Some(Kind::Json) => Value::Json(read_document(version, from)?),
        Some(Kind::Bloom) => Value::Bloom(filter::read(version, from)?),
        _ if (&name[..], version) == filter::PART_TYPE => Value::Bloom(filter::read_part(from)?),
        _ => return Err(BadValue::Module),
    };
    expect(END, from).map(|()| value)
}

/// Passes over a value of any module. `take_string` must consume each of the value's strings.
pub(super) fn walk(from: &mut &[u8], mut take_string: impl FnMut(&mut &[u8]) -> Option<()>) -> Option<()> {
    read_number(from).ok()?;
    loop {
        match read_number(from).ok()? {
            SIGNED | UNSIGNED => _ = read_number(from).ok()?,
            FLOAT => _ = take(from, 4).ok()?,
            DOUBLE => _ = take(from, 8).ok()?,
            STRING => take_string(from)?,
            kind => return (kind == END).then_some(()),
        }
    }
}

fn read_document(version: u64, from: &mut &[u8]) -> Result<Json, BadValue> {
    let document = match version {
        JSON_INDEXED | JSON_TEXT => json::parse(&read_bytes(from)?),
        JSON_CBOR => json::cbor::decode(&read_bytes(from)?),
        _ => return Err(BadValue::Module),
    };
    if version == JSON_INDEXED && read_unsigned(from)? > 0 {
        read_bytes(from)?;
        read_bytes(from)?;
    }
    document.map_err(|error| match error {
        BadJson::Syntax(_) => BadValue::Malformed("a document that isn't JSON"),
        BadJson::TooDeep | BadJson::TooLarge | BadJson::Overdraft(_) => BadValue::Module,
    })
}

/// Appends a document.
pub(super) fn write_document(to: &mut Vec<u8>, document: &Json) {
    write(to, (Kind::Json.name(), JSON_TEXT), |to| write_bytes(to, &json::to_text(document)));
}

/// Begins a document whose text has this length. The caller appends the text, and ends the value.
pub(super) fn write_document_head(to: &mut Vec<u8>, length: u64) {
    write_id(to, (Kind::Json.name(), JSON_TEXT));
    write_bytes_length(to, length);
}

/// Appends a value of this type and version, whose fields `write_fields` appends.
pub(super) fn write(to: &mut Vec<u8>, module: (&str, u64), write_fields: impl FnOnce(&mut Vec<u8>)) {
    write_id(to, module);
    write_fields(to);
    write_end(to);
}

/// Appends the module id of this type and version.
pub(super) fn write_id(to: &mut Vec<u8>, (name, version): (&str, u64)) {
    let digit = |character| CHARACTERS.iter().position(|known| *known == character).unwrap_or(0) as u64;
    write_number(
        to,
        name.bytes().fold(0, |id, character| id << 6 | digit(character)) << VERSION_BITS | version,
    );
}

/// Ends a value.
pub(super) fn write_end(to: &mut Vec<u8>) {
    write_number(to, END);
}

/// Skips the fields that follow a module id.
pub(super) fn skip_fields(from: &mut &[u8]) -> Result<(), BadValue> {
    loop {
        match read_number(from)? {
            END => return Ok(()),
            SIGNED | UNSIGNED => _ = read_number(from)?,
            FLOAT => _ = take(from, 4)?,
            DOUBLE => _ = take(from, 8)?,
            STRING => _ = read_string(from)?,
            _ => return Err(MALFORMED),
        }
    }
}

fn expect(field_type: u64, from: &mut &[u8]) -> Result<(), BadValue> {
    if read_number(from)? == field_type { Ok(()) } else { Err(MALFORMED) }
}

pub(super) fn read_unsigned(from: &mut &[u8]) -> Result<u64, BadValue> {
    expect(UNSIGNED, from).and_then(|()| read_number(from))
}

pub(super) fn read_double(from: &mut &[u8]) -> Result<f64, BadValue> {
    expect(DOUBLE, from).and_then(|()| take_array(from)).map(f64::from_le_bytes)
}

pub(super) fn read_bytes<'a>(from: &mut &'a [u8]) -> Result<Cow<'a, [u8]>, BadValue> {
    expect(STRING, from).and_then(|()| read_string(from))
}

pub(super) fn write_unsigned(to: &mut Vec<u8>, number: u64) {
    write_number(to, UNSIGNED);
    write_number(to, number);
}

pub(super) fn write_double(to: &mut Vec<u8>, number: f64) {
    write_number(to, DOUBLE);
    to.extend_from_slice(&number.to_le_bytes());
}

pub(super) fn write_bytes(to: &mut Vec<u8>, bytes: &[u8]) {
    write_number(to, STRING);
    write_string(to, bytes);
}

/// Begins a string field. The caller appends its bytes.
pub(super) fn write_bytes_length(to: &mut Vec<u8>, length: u64) {
    write_number(to, STRING);
    write_number(to, length);
}
