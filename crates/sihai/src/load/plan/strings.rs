//! Writes a large string without APPEND, which an available database sends to its peers as the whole value.
//!
//! A string that an available database has held was written by one command, or grown bit by bit. It is
//! restored in the same ways: by one SET if a node accepts the size, and otherwise by BITFIELD.

use super::{Emit, absolute_ttl, to_command};
use crate::load::held::HeldValue;
use keyspace::rdb::Value;
use keyspace::rdb::file::Key;

/// The number of words that one BITFIELD sets.
const WORDS_MAX: usize = 1_000;

/// Emits the bytes of a SET of `key`, which must be a string, piece by piece.
pub(super) fn emit_set<E: From<String>>(
    key: &Key<HeldValue>,
    emit: &mut dyn FnMut(&[u8]) -> Result<(), E>,
) -> Result<(), E> {
    let visit = |visit: &mut dyn FnMut(&[u8]) -> Result<(), E>| {
        key.value.visit(|piece| if let Value::String(bytes) = piece { visit(bytes) } else { Ok(()) })
    };
    let mut length = 0;
    visit(&mut |bytes| {
        length += bytes.len();
        Ok(())
    })?;
    let deadline = key.expires_at.map(|at| absolute_ttl(at).to_string());
    let count = if deadline.is_some() { 5 } else { 3 };
    emit(format!("*{count}\r\n$3\r\nSET\r\n${}\r\n", key.key.len()).as_bytes())?;
    emit(&key.key)?;
    emit(format!("\r\n${length}\r\n").as_bytes())?;
    visit(emit)?;
    let options = deadline.map(|at| format!("$4\r\nPXAT\r\n${}\r\n{at}\r\n", at.len()));
    emit(format!("\r\n{}", options.unwrap_or_default()).as_bytes())
}

/// Emits the commands that extend the string at `name`, which has `offset` bytes, by `chunk`.
pub(super) fn emit_bits<E>(name: &[u8], offset: u64, chunk: &[u8], emit: Emit<'_, E>) -> Result<(), E> {
    let (words, rest) = chunk.as_chunks::<8>();
    let words = words.iter().map(|word| (8, i64::from_be_bytes(*word)));
    let fields = words.chain(rest.iter().map(|byte| (1, i64::from(byte.cast_signed()))));
    let (mut command, mut at, end) = (Vec::new(), offset, offset + chunk.len() as u64);
    for (bytes, number) in fields {
        // BITFIELD pads the string with zeros, so a zero field is skipped unless it is the last.
        if number != 0 || at + bytes == end {
            let field = ["SET".into(), format!("i{}", bytes * 8), (at * 8).to_string(), number.to_string()];
            command.extend(field.map(String::into_bytes));
        }
        at += bytes;
        if command.len() == 4 * WORDS_MAX || at == end {
            emit([to_command(&[b"BITFIELD", name]), std::mem::take(&mut command)].concat())?;
        }
    }
    Ok(())
}
