//! The function libraries of a server, and the names in their source code.

use crate::query::field;
use base::OrdSet;
use client::connection::Connection;
use client::retry::Failure;
use resp::{ErrorKind, Frame};

/// The source code of each library. A server without the command FUNCTION, such as Redis 6, has none.
pub fn sources(connection: &mut Connection) -> Result<OrdSet<Vec<u8>>, Failure> {
    let list = match connection.execute(&[b"FUNCTION", b"LIST", b"WITHCODE"]) {
        Err(failure) if failure.is(ErrorKind::Unsupported) => return Ok(OrdSet::new()),
        list => list?,
    };
    let source = |library: &Frame| Some(field(library, "library_code")?.as_bytes()?.to_vec());
    list.elements()
        .and_then(|libraries| libraries.iter().map(source).collect())
        .ok_or_else(|| Failure::permanent("the reply to FUNCTION LIST has no source code".into()))
}

/// The name in a library's first line, `#!lua name=NAME`, or the whole line if it has none.
pub fn name(source: &[u8]) -> Vec<u8> {
    let first_line = source.split(|byte| *byte == b'\n').next().unwrap_or_default();
    let name = first_line.split(u8::is_ascii_whitespace).find_map(|arg| {
        arg.split_at_checked(5)
            .filter(|(label, _)| label.eq_ignore_ascii_case(b"name="))
            .map(|(_, name)| name)
    });
    name.unwrap_or(first_line).iter().copied().filter(|byte| !b"\"'".contains(byte)).collect()
}
